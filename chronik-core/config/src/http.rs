//! The configuration of the listener for records over HTTP.

use super::address::ListenAddress;
use super::http_listeners::HttpKeys;
use super::sasl::Names;
use super::setting::{I32_MAX, choice, section};
use super::tls::{ClientAuth, HostCertificate};
use super::units::{ByteSize, Millis};
use super::validate::Conflict;
use super::{Config, Listener};
use std::path::PathBuf;

/// Headers with the caller's credentials. Everyone who may read the topic would get them.
const SECRET_HEADERS: [&str; 3] = ["authorization", "proxy-authorization", "cookie"];

section! {
    /// Writing and reading records over HTTP.
    pub struct Http {
        /// The address for records over HTTP, like "127.0.0.1:8082". It switches the listener on. Port 0 takes a free port.
        listen: Option<ListenAddress> = None;
        /// The name of the Kafka listener whose TLS and login it takes. Default: the first one that needs a login, or else
        /// the first one with TLS.
        listener: Option<String> = None;
        /// A certificate instead of those of that listener. With it, clients must use TLS.
        tls: HostCertificate = HostCertificate::default();
        /// Allows an address beyond loopback although clients need no login. Everyone who reaches it is then the anonymous
        /// user, who may write and read all topics unless authorization is on.
        unsafe_without_login: bool = false;
        /// Allows logins beyond loopback although the listener has no TLS. Everyone on the network can then read passwords
        /// and tokens, unless a proxy in front of the listener adds TLS.
        unsafe_login_without_tls: bool = false;
        /// Further host names under which a listener without TLS and login answers, for example that of a proxy.
        hosts: Names = Names::default();
        /// The maximum number of connections. Each stream of events has one.
        connections: u32 = 10_000, 1..=1_000_000;
        /// The maximum number of connections from one address. Default: half of http.connections. Raise it behind a proxy.
        connections_per_address: Option<u32> = None, 1..=1_000_000;
        /// The largest body of a request. Log shippers send several MiB. A lower limits.request_bytes applies instead.
        body_bytes: ByteSize = ByteSize::mib(16), ByteSize::KIB..=I32_MAX;
        /// Further headers of a request that `POST /topics/TOPIC/records` stores with the record, like "x-github-event".
        stored_headers: Names = Names::default();
        /// Parameters that senders add to the URL of a webhook, like Twilio's "bodySHA256". Other unknown ones are refused.
        ignored_parameters: Names = Names::default();
        /// The longest time that a read may wait for records.
        wait_ms: Millis = Millis::seconds(60), 0..=300_000;
        /// Routes for senders that sign their requests instead of logging in.
        webhooks: Vec<Webhook> = Vec::new();
    }
}

choice! {
    /// How a sender signs its requests.
    pub enum SignatureScheme {
        GitHub = "github",
        Stripe = "stripe",
        Standard = "standard",
    }
}

section! {
    /// The route `POST /webhooks/NAME`.
    pub struct Webhook {
        /// The last part of the route: letters, digits, hyphens and underscores.
        name: String = String::new();
        /// The topic that gets the body of each request.
        topic: String = String::new();
        /// The user whose rights and quotas a signed request has. It needs no password.
        user: String = String::new();
        /// How the sender signs: as GitHub, as Stripe, or by the specification Standard Webhooks.
        scheme: Option<SignatureScheme> = None;
        /// A file with the secret, as the sender shows it. It is read for each request.
        secret_file: Option<PathBuf> = None;
    }
}

impl Http {
    /// The maximum number of connections from one address.
    pub fn connections_of_address(&self) -> u32 {
        self.connections_per_address.unwrap_or(self.connections.div_ceil(2))
    }

    fn keys(&self) -> Option<HttpKeys<'_>> {
        Some(HttpKeys {
            section: "http",
            service: "the listener for HTTP",
            listen: self.listen.as_ref()?,
            listener: self.listener.as_ref(),
            tls: &self.tls,
            hosts: &self.hosts,
            connections: self.connections,
        })
    }
}

impl Config {
    /// The listener for records: its address, with the name, the TLS and the SASL of a Kafka listener. `None` if it is off.
    #[doc(hidden)]
    pub fn http_listener(&self) -> Option<Listener> {
        self.http.keys()?.listener(self)
    }

    /// The largest body of a request to that listener.
    #[doc(hidden)]
    pub fn http_body_bytes(&self) -> usize {
        self.http.body_bytes.min(self.limits.request_bytes).as_usize()
    }

    fn webhook_conflicts(&self, found: &mut Vec<Conflict>) {
        let all = &self.http.webhooks;
        for (index, Webhook { name, topic, user, scheme, secret_file }) in all.iter().enumerate() {
            let is_name = |text: &str, others: &str| {
                !text.is_empty() && text.chars().all(|char| char.is_ascii_alphanumeric() || others.contains(char))
            };
            let is_user = !user.is_empty() && user.trim() == user && !user.starts_with("User:") && user != "*";
            let checks = [
                (
                    is_name(name, "-_"),
                    "name",
                    "is missing or invalid",
                    "Write letters, digits, hyphens and underscores.",
                ),
                (
                    all[..index].iter().all(|it| it.name != *name),
                    "name",
                    "names a second webhook",
                    "Choose another name.",
                ),
                (
                    is_name(topic, "-_."),
                    "topic",
                    "is missing, or is no name of a topic",
                    "Write the name of one topic.",
                ),
                (is_user, "user", "is missing, or is no name of a user", "Write the name alone, like \"github\"."),
                (scheme.is_some(), "scheme", "is missing", "Write \"github\", \"stripe\" or \"standard\"."),
                (secret_file.is_some(), "secret_file", "is missing", "Write the path of a file with the secret."),
            ];
            for (_, key, what, suggestion) in checks.into_iter().filter(|(holds, ..)| !holds) {
                found.push(Conflict::new(&[&format!("http.webhooks[{index}].{key}")], what, suggestion));
            }
        }
    }

    pub(super) fn http_conflicts(&self, found: &mut Vec<Conflict>) {
        let http = &self.http;
        if http.listen.is_none() && !http.webhooks.is_empty() {
            let keys = ["http.webhooks[0].name", "http.listen"];
            found.push(Conflict::new(&keys, "has no effect without http.listen", "Set that, or remove the webhooks."));
        }
        let (Some(keys), Some(own)) = (http.keys(), self.http_listener()) else { return };
        if let Some(conflict) = keys.unusable(self, &own) {
            return found.push(conflict);
        }
        let needs_login = own.sasl.is_on() || own.tls.client_auth == ClientAuth::Required;
        if !needs_login && !own.listen.is_loopback() && !http.unsafe_without_login {
            found.push(Conflict::new(
                &["http.listen", "http.listener"],
                format!(
                    "is {}, where everyone on the network could send requests: the listener {:?} needs no login",
                    own.listen, own.name
                ),
                "Give that listener SASL or required client certificates, or listen on loopback. If everyone who reaches the \
                 port may use it, set http.unsafe_without_login.",
            ));
        }
        let registry = self.registry.listen.as_ref().map(|listen| ("registry", listen));
        keys.conflicts(self, &own, http.unsafe_login_without_tls, registry, found);
        self.webhook_conflicts(found);
        for name in &http.stored_headers.0 {
            let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
            let (what, suggestion) = if SECRET_HEADERS.iter().any(|secret| name.eq_ignore_ascii_case(secret)) {
                ("which would show the credentials of writers to all readers", "Remove it.")
            } else if !name.bytes().all(is_token) {
                ("which is not the name of a header", "Write names like \"x-github-event\".")
            } else {
                continue;
            };
            found.push(Conflict::new(&["http.stored_headers"], format!("has {name:?}, {what}"), suggestion));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{Config, Sources, load_text};

    const OPEN: &str = "";
    const USERS: &str = "[kafka]\nsasl.mechanisms = ['SCRAM-SHA-512']";
    const PLAIN: &str = "[kafka]\nsasl = { mechanisms = ['PLAIN'], unsafe_plain_without_tls = true }";
    const ENCRYPTED: &str = "[kafka]\ntls = { cert = 'c', key = 'k' }";
    const CERTIFIED: &str = "[kafka]\ntls = { cert = 'c', key = 'k', ca = 'a', client_auth = 'required' }";

    fn read(http: &str, rest: &str) -> Result<Config, String> {
        let loaded = load_text("f", &format!("[http]\n{http}\n{rest}"), &Sources::default());
        loaded.map(|it| it.config).map_err(|why| why.to_string())
    }

    #[test]
    fn the_listener_is_off_or_as_protected_as_its_model() {
        assert_eq!(Config::default().http_listener(), None);
        for (http, rest, has_tls, has_sasl) in [
            ("listen = '127.0.0.1:9'", OPEN, false, false),
            ("listen = '127.0.0.1:9'", USERS, false, true),
            ("listen = '0.0.0.0:9'", CERTIFIED, true, false),
            ("listen = '0.0.0.0:9'\nunsafe_without_login = true", OPEN, false, false),
            ("listen = '0.0.0.0:9'\nunsafe_login_without_tls = true", USERS, false, true),
            ("listen = '0.0.0.0:9'\ntls = { cert = 'd', key = 'l' }", USERS, true, true),
        ] {
            let own = read(http, rest).expect(http).http_listener().expect("it is on");
            assert_eq!((own.listen.port, own.tls.is_on(), own.sasl.is_on()), (9, has_tls, has_sasl), "{http} {rest}");
        }
    }

    #[test]
    fn mistakes_are_refused_with_their_remedy() {
        for (http, rest, said) in [
            ("listen = '0.0.0.0:9'", OPEN, "set http.unsafe_without_login"),
            ("listen = '0.0.0.0:9'", ENCRYPTED, "set http.unsafe_without_login"),
            ("listen = '0.0.0.0:9'", USERS, "set http.unsafe_login_without_tls"),
            ("listen = '0.0.0.0:9'", PLAIN, "set http.unsafe_login_without_tls"),
            ("listen = '0.0.0.0:9'\nunsafe_without_login = true", USERS, "set http.unsafe_login_without_tls"),
            ("listen = '127.0.0.1:9644'", OPEN, "same port as admin.listen"),
            ("listen = '127.0.0.1:9'", "[registry]\nlisten = '127.0.0.1:9'", "same port as registry.listen"),
            ("listen = '127.0.0.1:9'\nlistener = 'other'", OPEN, "no Kafka listener has that name"),
            ("listen = '127.0.0.1:9'\ntls.cert = 'd'", OPEN, "http.tls.key"),
            ("listen = '127.0.0.1:9'\nhosts = ['a.example:1']", OPEN, "no host name"),
            ("listen = '127.0.0.1:9'\nstored_headers = ['Cookie']", OPEN, "credentials of writers"),
            ("listen = '127.0.0.1:9'\nstored_headers = ['a: b']", OPEN, "not the name of a header"),
            ("webhooks = [{ name = 'a' }]", OPEN, "has no effect without http.listen"),
            (
                "listen = '127.0.0.1:9'\nwebhooks = [{ name = 'a', topic = 't', user = 'User:a', scheme = 'github', secret_file = '/a' }]",
                OPEN,
                "is no name of a user",
            ),
        ] {
            let refusal = read(http, rest).expect_err(http);
            assert!(refusal.contains(said), "{http} {rest}: {refusal}");
        }
    }

    #[test]
    fn limits_follow_other_keys_unless_they_are_set() {
        let config = read("connections = 7", "[limits]\nrequest_bytes = '2MiB'").expect("valid");
        assert_eq!((config.http.connections_of_address(), config.http_body_bytes()), (4, 2 << 20));
        let config = read("connections_per_address = 9\nbody_bytes = '1KiB'", OPEN).expect("valid");
        assert_eq!((config.http.connections_of_address(), config.http_body_bytes()), (9, 1 << 10));
    }
}
