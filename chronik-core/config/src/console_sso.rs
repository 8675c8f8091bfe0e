//! The configuration of the console's single sign-on.

use super::Config;
use super::address::AdvertisedAddress;
use super::is_loopback;
use super::remote::proxy_conflict;
use super::sasl::Names;
use super::setting::section;
use super::validate::Conflict;
use std::path::PathBuf;

section! {
    /// Single sign-on by OpenID Connect. The provider redirects to `/sso/callback` of console.url.
    pub struct ConsoleSso {
        /// The provider, as the claim `iss` names it, like "https://login.example.org". It switches single sign-on on.
        issuer: Option<String> = None;
        /// The id of the console at the provider.
        client_id: Option<String> = None;
        /// A file with the console's secret at the provider. Without it, the console is a public client.
        client_secret_file: Option<PathBuf> = None;
        /// The certificate authority of the provider (PEM), if the system does not trust it.
        ca_file: Option<PathBuf> = None;
        /// The HTTP proxy for the provider, written like `remote.proxy`.
        proxy: Option<String> = None;
        /// The scopes that the console asks for.
        scope: Names = Names(["openid", "email", "profile"].map(String::from).to_vec());
        /// The claim that names the person. In ACLs, the person is `User:sso:NAME`.
        user_claim: String = "sub".into();
        /// The claim that decides who may log in, like "groups". Dots name a nested one: "realm_access.roles".
        required_claim: Option<String> = None;
        /// That claim must have one of these values.
        allowed_values: Names = Names::default();
    }
}

impl ConsoleSso {
    pub fn is_on(&self) -> bool {
        self.issuer.is_some()
    }
}

impl Config {
    pub(super) fn sso_conflicts(&self, found: &mut Vec<Conflict>) {
        const ISSUER: &str = "console.sso.issuer";
        let sso = &self.console.sso;
        let Some(issuer) = &sso.issuer else {
            if *sso != ConsoleSso::default() {
                let what = "is missing, so the other keys of single sign-on have no effect";
                found.push(Conflict::new(&[ISSUER], what, "Set it, or remove them."));
            }
            return;
        };
        if !is_protected(issuer) {
            let what = "must be an https:// URL, or an http:// URL on loopback";
            found.push(Conflict::new(&[ISSUER], what, "Write it as the claim `iss` has it."));
        }
        let everybody = "Otherwise rules for User:* would apply to everybody at the provider.";
        for (key, is_missing, suggestion) in [
            ("client_id", sso.client_id.is_none(), "Register the console at the provider, and write its id.".into()),
            ("required_claim", sso.required_claim.is_none(), format!("Name a claim, like \"groups\". {everybody}")),
            ("allowed_values", sso.allowed_values.0.is_empty(), format!("List values of the claim. {everybody}")),
        ] {
            if is_missing {
                found.push(Conflict::new(&[&format!("console.sso.{key}"), ISSUER], "is missing", suggestion));
            }
        }
        if !sso.scope.0.iter().any(|scope| scope == "openid") {
            let what = "lacks \"openid\", without which the provider sends no ID token";
            found.push(Conflict::new(&["console.sso.scope"], what, "Add it."));
        }
        if !self.authorization.enabled || self.authorization.allow_everyone_if_no_acl_found {
            found.push(Conflict::new(
                &[ISSUER],
                "is set, but people from the provider would have rights without any ACL",
                "Set authorization.enabled, and leave authorization.allow_everyone_if_no_acl_found off.",
            ));
        }
        found.extend(proxy_conflict("console.sso.proxy", sso.proxy.as_deref()));
    }
}

/// Whether requests to this URL use TLS or stay on loopback.
fn is_protected(url: &str) -> bool {
    let Some((scheme, rest)) = url.split_once("://") else { return false };
    let authority = rest.split('/').next().unwrap_or_default();
    let Ok(address) = authority.parse::<AdvertisedAddress>() else { return false };
    scheme == "https" || (scheme == "http" && is_loopback(&address.host))
}

#[cfg(test)]
mod tests {
    use crate::{Sources, load_text};

    const VALID: &str = "
        authorization.enabled = true
        console.listen = '127.0.0.1:9'
        console.url = 'https://c.example'
        console.sso.issuer = 'https://login.example/realm'
        console.sso.client_id = 'chronik'
        console.sso.required_claim = 'groups'
        console.sso.allowed_values = ['kafka']
    ";

    fn wrong_keys(text: &str) -> Vec<String> {
        let problems = load_text("f", text, &Sources::default()).err().map(|why| why.problems);
        problems.into_iter().flatten().map(|problem| problem.key).collect()
    }

    #[test]
    fn a_super_user_of_single_sign_on_needs_the_type_user() {
        let with = |name: &str| wrong_keys(&format!("{VALID}\nauthorization.super_users = ['{name}']"));
        assert_eq!(with("User:sso:ann"), [""; 0]);
        assert_eq!(with("sso:ann"), ["authorization.super_users"]);
    }

    #[test]
    fn each_text_of_a_list_is_one_value() {
        let text = VALID.replace("['kafka']", "['Sales, EMEA', 'CN=kafka,OU=Groups']") + "storage.disks = ['/a,b']";
        let config = load_text("f", &text, &Sources::default()).expect("it is valid").config;
        assert_eq!(config.console.sso.allowed_values.0, ["Sales, EMEA", "CN=kafka,OU=Groups"]);
        assert_eq!(config.storage.disks.0, [std::path::Path::new("/a,b")]);
        for name in ["User:ops;User:eve", "user:admin", "User: admin"] {
            assert_eq!(wrong_keys(&format!("authorization.super_users = ['{name}']")), ["authorization.super_users"]);
        }
    }

    #[test]
    fn a_key_in_place_of_a_path_is_not_printed() {
        let key = "MC4CAQAwBQYDK2VwBCIEIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
        let refusal = load_text("f", &format!("{VALID}console.sso.ca_file = '{key}'"), &Sources::default());
        assert!(
            refusal.is_err_and(|why| why.to_string().contains("a path is needed") && !why.to_string().contains(key))
        );
    }

    #[test]
    fn single_sign_on_needs_authorization_and_a_claim_with_its_values() {
        assert_eq!(wrong_keys(VALID), [""; 0]);
        assert_eq!(wrong_keys(&VALID.replace("https://login.example", "http://127.0.0.1:7")), [""; 0]);
        for (old, new, key) in [
            ("https://login", "http://login", "issuer"),
            ("enabled = true", "enabled = false", "issuer"),
            ("enabled = true", "enabled = true\nauthorization.allow_everyone_if_no_acl_found = true", "issuer"),
            ("console.sso.client_id", "#", "client_id"),
            ("console.sso.required_claim", "#", "required_claim"),
            ("['kafka']", "[]", "allowed_values"),
            ("['kafka']", "['kafka']\nconsole.sso.scope = ['email']", "scope"),
        ] {
            assert_eq!(wrong_keys(&VALID.replace(old, new)), [format!("console.sso.{key}")], "{new}");
        }
    }
}
