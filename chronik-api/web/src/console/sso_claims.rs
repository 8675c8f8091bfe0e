//! Decides from a person's claims who they are, and whether they may log in.
//!
//! A claim is taken from the ID token, or else from the UserInfo endpoint (OpenID Connect Core, 5.4).

use chronik_config::ConsoleSso;
use serde_json::Value;

const EMAIL: &str = "email";
const EMAIL_VERIFIED: &str = "email_verified";

/// Why a login is refused because of its claims. The texts are for the log and the audit log.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BadClaims {
    #[error("the UserInfo endpoint has described another person than the ID token: check the provider")]
    OtherPerson,
    #[error(
        "the provider has sent no name in the claim {0}. Add its scope to console.sso.scope, or change console.sso.user_claim"
    )]
    NoName(String),
    #[error("email_verified is not true. Verify the address, or name another claim than email in console.sso")]
    Unverified,
    #[error(
        "the provider has not sent the claim {0} of console.sso.required_claim. Add its scope to console.sso.scope, or let the \
         provider send it"
    )]
    Missing(String),
    #[error(
        "the provider has replaced the claim {0} by a reference, as Entra ID does for more than 200 groups. Let it send only the \
         groups of this application, or use roles"
    )]
    Replaced(String),
    #[error(
        "the claim {0} has none of console.sso.allowed_values. Add the person to such a group, or list a further value"
    )]
    NotAllowed(String),
}

/// The claims of a valid ID token, and those of the UserInfo endpoint.
pub(super) struct Claims {
    token: Value,
    user_info: Value,
}

impl Claims {
    pub fn new(token: Value) -> Self {
        Self { token, user_info: Value::Null }
    }

    /// Whether these claims decide the login without the UserInfo endpoint.
    pub fn are_complete(&self, settings: &ConsoleSso) -> bool {
        let is_known = |name| self.get(name).is_some() && (name != EMAIL || self.verification().is_some());
        deciding(settings).all(|name| is_known(name) || self.is_replaced(name))
    }

    fn is_replaced(&self, name: &str) -> bool {
        self.get("_claim_names").is_some_and(|names| names.get(name).is_some())
    }

    pub(crate) fn add_user_info(&mut self, user_info: Value) -> Result<(), BadClaims> {
        if user_info["sub"] != self.token["sub"] {
            return Err(BadClaims::OtherPerson);
        }
        self.user_info = user_info;
        Ok(())
    }

    /// The person's name.
    pub fn name(&self, settings: &ConsoleSso) -> Result<&str, BadClaims> {
        // At many providers, people can enter any address.
        let is_verified = || self.verification().is_some_and(|claim| has_any(claim, &["true".into()]));
        if deciding(settings).any(|name| name == EMAIL) && self.get(EMAIL).is_some() && !is_verified() {
            return Err(BadClaims::Unverified);
        }
        let name = self.get(&settings.user_claim).and_then(Value::as_str).map(str::trim);
        name.filter(|name| !name.is_empty()).ok_or_else(|| BadClaims::NoName(settings.user_claim.clone()))
    }

    /// Checks the required claim.
    pub fn admit(&self, settings: &ConsoleSso) -> Result<(), BadClaims> {
        let name = settings.required_claim.clone().unwrap_or_default();
        match self.get(&name) {
            Some(claim) if has_any(claim, &settings.allowed_values.0) => Ok(()),
            Some(_) => Err(BadClaims::NotAllowed(name)),
            None if self.is_replaced(&name) => Err(BadClaims::Replaced(name)),
            None => Err(BadClaims::Missing(name)),
        }
    }

    fn get(&self, name: &str) -> Option<&Value> {
        claim(&self.token, name).or_else(|| claim(&self.user_info, name))
    }

    /// `email_verified` counts only beside the address that is used.
    fn verification(&self) -> Option<&Value> {
        let address = self.get(EMAIL);
        let mut sources = [&self.token, &self.user_info].into_iter();
        sources.find_map(|source| claim(source, EMAIL_VERIFIED).filter(|_| claim(source, EMAIL) == address))
    }
}

fn deciding(settings: &ConsoleSso) -> impl Iterator<Item = &str> {
    [settings.user_claim.as_str()].into_iter().chain(settings.required_claim.as_deref())
}

/// The claim with exactly this name, such as `https://example.org/roles`, or else the nested one at this path.
fn claim<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    let nested = || name.split('.').try_fold(claims, |outer, part| outer.get(part));
    claims.get(name).or_else(nested).filter(|value| !value.is_null())
}

/// Whether a claim is one of the values, or is a list with one of them.
fn has_any(claim: &Value, values: &[String]) -> bool {
    claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice).iter().any(|one| match one {
        Value::String(text) => values.contains(text),
        Value::Bool(_) | Value::Number(_) => values.contains(&one.to_string()),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_config::Names;
    use serde_json::json;

    fn settings(user_claim: &str, required: &str) -> ConsoleSso {
        let allowed_values = Names(["kafka", "true", "ann@example.org"].map(String::from).to_vec());
        let (user_claim, required_claim) = (user_claim.into(), Some(required.into()));
        ConsoleSso { user_claim, required_claim, allowed_values, ..Default::default() }
    }

    fn decide(settings: &ConsoleSso, token: Value, user_info: Value) -> Result<String, BadClaims> {
        let mut claims = Claims::new(token);
        if !claims.are_complete(settings) && !user_info.is_null() {
            claims.add_user_info(user_info)?;
        }
        let name = claims.name(settings)?.to_owned();
        claims.admit(settings).map(|()| name)
    }

    #[test]
    fn the_required_claim_is_a_value_or_a_list_and_matches_exactly() {
        let decide = |token| decide(&settings("sub", "groups"), token, Value::Null);
        for groups in [json!("kafka"), json!(true), json!(["staff", "kafka"])] {
            assert_eq!(decide(json!({"sub": "u", "groups": groups})), Ok("u".into()));
        }
        for groups in [json!(["kafkas", "Kafka", ["kafka"]]), json!("no kafka")] {
            assert_eq!(decide(json!({"sub": "u", "groups": groups})), Err(BadClaims::NotAllowed("groups".into())));
        }
        assert_eq!(decide(json!({"sub": "u", "groups": null})), Err(BadClaims::Missing("groups".into())));
        let replaced = json!({"sub": "u", "_claim_names": {"groups": "src1"}});
        assert_eq!(decide(replaced), Err(BadClaims::Replaced("groups".into())));
    }

    #[test]
    fn a_claim_is_found_by_its_exact_name_or_by_its_path() {
        let token = json!({"sub": "u", "realm_access": {"roles": ["kafka"]}, "https://a.example/roles": "kafka"});
        for name in ["realm_access.roles", "https://a.example/roles"] {
            assert_eq!(decide(&settings("sub", name), token.clone(), Value::Null), Ok("u".into()), "{name}");
        }
    }

    #[test]
    fn an_address_that_decides_a_login_is_verified_beside_that_address() {
        let ann = "ann@example.org";
        let verified = |address| json!({"sub": "u", "email": address, "email_verified": true, "groups": "kafka"});
        for settings in [settings("email", "groups"), settings("sub", "email")] {
            let is_verified = |token, user_info| decide(&settings, token, user_info) != Err(BadClaims::Unverified);
            assert!(decide(&settings, verified(ann), Value::Null).is_ok());
            assert!(decide(&settings, json!({"sub": "u", "email": ann}), verified(ann)).is_ok());
            assert!(!is_verified(json!({"sub": "u", "email": ann, "groups": "kafka"}), Value::Null));
            assert!(!is_verified(json!({"sub": "u", "email": ann, "email_verified": false}), verified(ann)));
            assert!(!is_verified(json!({"sub": "u", "email": ann}), verified("eve@example.org")));
            assert!(!is_verified(json!({"sub": "u", "email_verified": true}), json!({"sub": "u", "email": ann})));
            assert_eq!(decide(&settings, json!({"sub": "other"}), verified(ann)), Err(BadClaims::OtherPerson));
        }
    }
}
