//! The configuration of the console: the web page with personal logins.

use super::address::{AdvertisedAddress, ListenAddress};
use super::console_sso::ConsoleSso;
use super::http_listeners::HttpKeys;
use super::sasl::{Names, Sasl};
use super::setting::section;
use super::tls::{ClientAuth, HostCertificate};
use super::validate::Conflict;
use super::{AuditEvents, Config, Listener};
use std::net::IpAddr;

/// Browsers leave this port out of an origin.
const HTTPS_PORT: u16 = 443;
/// The console accepts requests by `console.url`, and not by their host.
static NO_HOSTS: Names = Names(Vec::new());

section! {
    /// The console: the web page for people who log in, and who have the rights of their users.
    pub struct Console {
        /// The address of the console, like "0.0.0.0:8443". It switches the console on.
        listen: Option<ListenAddress> = None;
        /// The address by which browsers reach the console, like "https://chronik.example.org:8443". Behind a proxy or a load
        /// balancer, it is theirs. Logins and changes are accepted only from pages at this address.
        url: Option<String> = None;
        /// The name of the Kafka listener whose TLS and login the console takes. Default: the first one that needs a login.
        listener: Option<String> = None;
        /// A certificate instead of those of that listener.
        tls: HostCertificate = HostCertificate::default();
        /// Lets people change what their ACLs allow. It needs an audit log that stores allowed requests.
        changes: bool = false;
        /// Logs in the user of a client certificate that the listener accepts. Leave it off behind a proxy that has such a
        /// certificate: every visitor would be the proxy's user.
        certificate_logins: bool = false;
        /// Allows an address beyond loopback although the console has no TLS. A proxy in front of it must add TLS. Everyone on
        /// the network between them can read passwords and cookies.
        unsafe_login_without_tls: bool = false;
        /// The maximum number of connections. A browser has up to six. One address may have half of them.
        connections: u32 = 2_000, 1..=1_000_000;
        /// Single sign-on by OpenID Connect.
        sso: ConsoleSso = ConsoleSso::default();
    }
}

impl Console {
    /// `url`, as browsers write it in the header `Origin`. `None` if it is missing or invalid.
    pub fn origin(&self) -> Option<String> {
        let url = self.url.as_ref()?.to_ascii_lowercase();
        let authority = url.strip_prefix("https://")?;
        let mut address: AdvertisedAddress = authority.strip_suffix('/').unwrap_or(authority).parse().ok()?;
        address.port = address.port.filter(|port| *port != HTTPS_PORT);
        if let Ok(ip) = address.host.parse::<IpAddr>() {
            address.host = ip.to_string();
        }
        Some(format!("https://{address}"))
    }

    fn keys(&self) -> Option<HttpKeys<'_>> {
        Some(HttpKeys {
            section: "console",
            service: "the console",
            listen: self.listen.as_ref()?,
            listener: self.listener.as_ref(),
            tls: &self.tls,
            hosts: &NO_HOSTS,
            connections: self.connections,
        })
    }
}

impl Config {
    /// The console's listener: its address, with the name and the TLS of a Kafka listener, and with its SASL if that has
    /// passwords. `None` if the console is off.
    #[doc(hidden)]
    pub fn console_listener(&self) -> Option<Listener> {
        let mut own = self.console.keys()?.listener(self)?;
        if !own.sasl.has_passwords() {
            own.sasl = Sasl::default();
        }
        Some(own)
    }

    pub(super) fn console_conflicts(&self, found: &mut Vec<Conflict>) {
        let (Some(keys), Some(own)) = (self.console.keys(), self.console_listener()) else {
            if self.console != Console::default() {
                let what = "is missing, so the other keys of the console have no effect";
                found.push(Conflict::new(&["console.listen"], what, "Set it, like \"0.0.0.0:8443\", or remove them."));
            }
            return;
        };
        if let Some(conflict) = keys.unusable(self, &own) {
            return found.push(conflict);
        }
        found.extend(self.console_url_conflict());
        found.extend(self.console_login_conflict(&own));
        found.extend(self.console_audit_conflict());
        if !(own.tls.is_on() || own.listen.is_loopback() || self.console.unsafe_login_without_tls) {
            found.push(Conflict::new(
                &["console.listen", "console.tls"],
                format!(
                    "is {}, where passwords and cookies would be sent without encryption: the listener {:?} has no TLS",
                    own.listen, own.name
                ),
                "Set console.tls.cert and key. Behind a proxy that adds TLS, listen on loopback, or set \
                 console.unsafe_login_without_tls.",
            ));
        }
        let further = [("registry", &self.registry.listen), ("http", &self.http.listen)];
        let further = further.into_iter().filter_map(|(section, listen)| Some((section, listen.as_ref()?)));
        found.extend(keys.port_conflict(self, further));
        self.sso_conflicts(found);
    }

    fn console_url_conflict(&self) -> Option<Conflict> {
        let what = match &self.console.url {
            None => "is missing",
            Some(_) if self.console.origin().is_none() => "must be https://HOST or https://HOST:PORT, without a path",
            Some(_) => return None,
        };
        let suggestion =
            "Write the address by which browsers reach the console, like \"https://chronik.example.org:8443\".";
        Some(Conflict::new(&["console.url", "console.listen"], what, suggestion))
    }

    fn console_login_conflict(&self, own: &Listener) -> Option<Conflict> {
        let name = &own.name;
        if self.console.certificate_logins {
            return (own.tls.client_auth == ClientAuth::None).then(|| {
                Conflict::new(
                    &["console.certificate_logins", "console.listener"],
                    format!("is set, but the listener {name:?} asks for no client certificates"),
                    "Set its tls.client_auth, or name another one in console.listener.",
                )
            });
        }
        (!own.sasl.is_on() && !self.console.sso.is_on()).then(|| {
            Conflict::new(
                &["console.listen", "console.listener"],
                format!("is set, but no login is possible: the listener {name:?} takes no passwords"),
                "Add \"SCRAM-SHA-512\" to its sasl.mechanisms, or name another one in console.listener. Other logins need \
                 console.certificate_logins or console.sso.issuer.",
            )
        })
    }

    fn console_audit_conflict(&self) -> Option<Conflict> {
        let (what, suggestion) = if self.audit.file.is_none() && self.audit.topic.is_none() {
            ("is set, but there is no audit log that would store who changed what", "Set audit.file or audit.topic.")
        } else if self.audit.events == AuditEvents::Denied {
            (
                "is set, but audit.events is \"denied\", so the audit log would not store who changed what",
                "Set audit.events to \"without-records\" or \"all\".",
            )
        } else {
            return None;
        };
        self.console.changes.then(|| Conflict::new(&["console.changes"], what, suggestion))
    }
}

#[cfg(test)]
mod tests {
    use crate::{Config, Sources, load_text};

    const URL: &str = "url = 'https://c.example'";
    const OPEN: &str = "";
    const USERS: &str = "[kafka]\nsasl.mechanisms = ['SCRAM-SHA-512']";
    const PLAIN: &str = "[kafka]\nsasl = { mechanisms = ['PLAIN'], unsafe_plain_without_tls = true }";
    const TOKENS: &str = "[kafka]\ntls = { cert = 'c', key = 'k' }\nsasl.mechanisms = ['OAUTHBEARER']\n\
                          sasl.oauthbearer = { jwks = 'keys', issuer = 'i', audience = ['a'] }";
    const CERTIFIED: &str = "[kafka]\ntls = { cert = 'c', key = 'k', ca = 'a', client_auth = 'required' }";

    fn read(console: &str, rest: &str) -> Result<Config, String> {
        let loaded = load_text("f", &format!("[console]\n{console}\n{rest}"), &Sources::default());
        loaded.map(|it| it.config).map_err(|why| why.to_string())
    }

    #[test]
    fn the_console_is_off_or_has_a_login_and_tls() {
        assert_eq!(read("", USERS).expect("valid").console_listener(), None);
        let audited = format!("{USERS}\n[audit]\ntopic = 'a'");
        for (console, rest, has_tls, has_passwords) in [
            ("listen = '127.0.0.1:9'", USERS, false, true),
            ("listen = '127.0.0.1:9'\nchanges = true", &audited, false, true),
            ("listen = '0.0.0.0:9'\ncertificate_logins = true", CERTIFIED, true, false),
            ("listen = '0.0.0.0:9'\nunsafe_login_without_tls = true", USERS, false, true),
            ("listen = '0.0.0.0:9'\ntls = { cert = 'd', key = 'l' }", USERS, true, true),
        ] {
            let own = read(&format!("{URL}\n{console}"), rest).expect(console).console_listener().expect("it is on");
            assert_eq!((own.listen.port, own.tls.is_on(), own.sasl.is_on()), (9, has_tls, has_passwords), "{console}");
        }
    }

    #[test]
    fn mistakes_are_refused_with_their_remedy() {
        let with = |section: &str| format!("{USERS}\n{section}");
        for (console, rest, said) in [
            ("changes = true", USERS, "have no effect"),
            ("listen = '127.0.0.1:9'", OPEN, "no login is possible"),
            ("listen = '127.0.0.1:9'", TOKENS, "no login is possible"),
            ("listen = '127.0.0.1:9'", CERTIFIED, "console.certificate_logins"),
            ("listen = '127.0.0.1:9'\ncertificate_logins = true", USERS, "asks for no client certificates"),
            ("listen = '0.0.0.0:9'", USERS, "console.unsafe_login_without_tls"),
            ("listen = '0.0.0.0:9'", PLAIN, "console.unsafe_login_without_tls"),
            ("listen = '127.0.0.1:9'\nchanges = true", USERS, "Set audit.file or audit.topic"),
            (
                "listen = '127.0.0.1:9'\nchanges = true",
                &with("[audit]\nfile = 'a'\nevents = 'denied'"),
                "Set audit.events",
            ),
            ("listen = '127.0.0.1:9644'", USERS, "same port as admin.listen"),
            ("listen = '127.0.0.1:9'", &with("[registry]\nlisten = '127.0.0.1:9'"), "same port as registry.listen"),
            ("listen = '127.0.0.1:9'", &with("[http]\nlisten = '127.0.0.1:9'"), "same port as http.listen"),
            ("listen = '127.0.0.1:9'\nlistener = 'other'", USERS, "no Kafka listener has that name"),
        ] {
            let refusal = read(&format!("{URL}\n{console}"), rest).expect_err(console);
            assert!(refusal.contains(said), "{console} {rest}: {refusal}");
        }
    }

    #[test]
    fn the_url_is_an_origin_with_https() {
        let origin = |url: &str| read(&format!("listen = '127.0.0.1:9'\n{url}"), USERS).map(|it| it.console.origin());
        for (url, expected) in [
            ("HTTPS://Chronik.example:443/", "https://chronik.example"),
            ("https://10.0.0.1:8443", "https://10.0.0.1:8443"),
            ("https://[0:0::1]:8443/", "https://[::1]:8443"),
        ] {
            assert_eq!(origin(&format!("url = '{url}'")), Ok(Some(expected.into())));
        }
        for url in
            ["c.example", "http://c.example", "https://c.example/a", "https://a@c.example", "https://c.example?a"]
        {
            assert!(origin(&format!("url = '{url}'")).expect_err(url).contains("without a path"), "{url}");
        }
        assert!(origin("").expect_err("it is needed").contains("console.url"));
    }
}
