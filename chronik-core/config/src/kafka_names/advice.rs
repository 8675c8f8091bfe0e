//! Builds the advice for a Kafka setting. It names chronik's key, the converted value, and the listeners that the setting affects.
//!
//! A prefix never changes the first of these.

use super::scope::{CLIENT_AUTH, Endpoint, Neighbours, Scope};
use super::values::{self, INLINE_PEM, Written};
use super::{BUILT_IN, Equivalent, KafkaName, applies_acls, logins};
use chronik_core::metadata::cordons;

const FROM_STORE: &str = "`keytool -importkeystore -srckeystore STORE -destkeystore store.p12 -deststoretype PKCS12` \
                          converts a JKS store to PKCS12. In that format, `openssl pkcs12 -nodes -in store.p12` writes \
                          the content of a store as PEM.";

impl KafkaName {
    /// Returns the advice for this Kafka setting and its `value`. `neighbours` are the other settings of the same configuration.
    pub fn advice(&self, value: &str, neighbours: &Neighbours) -> String {
        let name = &self.name;
        let value = value.trim();
        let scope = neighbours.scope(&self.prefix, name);
        let advice = match self.equivalent {
            _ if name == "authorizer.class.name" && !value.is_empty() && !applies_acls(value) => {
                return format!(
                    "A custom {name} is not supported: no Java classes are loaded. Write its rules as ACLs, and set \
                     authorization.enabled = true."
                );
            }
            _ if BUILT_IN.iter().any(|&(key, usual)| name == key && value.eq_ignore_ascii_case(usual)) => {
                return format!("Leave out Kafka's {name}: chronik always behaves as with {value}.");
            }
            Equivalent::Unsupported(instead) => return format!("Kafka's {name} is not supported: {instead}."),
            Equivalent::Nothing(why) => return format!("Leave out Kafka's {name}: {why}."),
            Equivalent::Login => match logins::of_setting(value) {
                logins::Login { advice, names_key: false } => return advice,
                logins::Login { advice, .. } => advice,
            },
            Equivalent::Key(key) | Equivalent::InUnit(key, _) if matches!(scope, Scope::Unneeded(_)) => {
                format!("Kafka's {name} is {key} here.")
            }
            Equivalent::Key(key) if name == CLIENT_AUTH => return self.of_client_auth(key, value, &scope),
            Equivalent::Key(key) if self.key_of_listener().is_some() => return self.of_limit(key, value, &scope),
            Equivalent::Key(key) => self.of_key(key, "", value, neighbours),
            Equivalent::InUnit(key, unit) => self.of_key(key, unit, value, neighbours),
            Equivalent::Addresses(key) => self.of_addresses(key, &neighbours.endpoints(value)),
            Equivalent::Dynamic(own) if self.is_own() => {
                format!("Set it while the cluster runs: `chronik broker configure {own}={value}`.")
            }
            Equivalent::Dynamic(cordons::CORDONED) => {
                format!("Kafka's {name} is set while the node runs: `chronik broker configure --node ID {name}=PATH`.")
            }
            Equivalent::Dynamic(default) => format!(
                "Kafka's {name} is altered while the cluster runs: kafka-configs.sh --alter --entity-type brokers \
                 --entity-default --add-config {default}=…"
            ),
        };
        advice + &self.of_scope(&scope)
    }

    fn of_key(&self, key: &str, unit: &str, value: &str, neighbours: &Neighbours) -> String {
        let name = self.name.as_str();
        let is = format!("Kafka's {name} is {key} here");
        let written = || values::convert(name, key, unit, value).ending();
        let is_pem = |kind: &str| neighbours.value(&self.prefix, kind).is_some_and(|it| it.eq_ignore_ascii_case("PEM"));
        match name {
            "log.dirs" => format!("Kafka's {name} is node.data_dir here; name several directories in {key}."),
            "log.message.timestamp.difference.max.ms" => {
                format!("{is}{} Give topics.message_timestamp_after_max_ms the same value.", written())
            }
            "ssl.keystore.location" if is_pem("ssl.keystore.type") => {
                format!(
                    "{is}{} kafka.tls.key names the file with the private key, which must have no password.",
                    written()
                )
            }
            "ssl.keystore.location" => format!("{is}, with the private key in kafka.tls.key. {FROM_STORE}"),
            "ssl.truststore.location" if !is_pem("ssl.truststore.type") => format!("{is}. {FROM_STORE}"),
            _ if INLINE_PEM.contains(&name) => format!("{is}: save the value as a PEM file, and write its path."),
            _ => format!("{is}{}", written()),
        }
    }

    /// Without a prefix, Kafka asks no client with SASL for a certificate. chronik's key applies to all clients of its listener.
    fn of_client_auth(&self, key: &str, value: &str, scope: &Scope) -> String {
        let is = format!("Kafka's {CLIENT_AUTH} is {key} here");
        let asks = !value.eq_ignore_ascii_case("none");
        if let (Scope::Ignored(why), true) = (scope, asks) {
            return format!(
                "{is}. Leave it out, since it asks clients for certificates. Kafka ignores this line: {why}."
            );
        }
        let caveat = match self.prefix.listener {
            None if asks && !matches!(scope, Scope::Controllers(_)) => {
                " Set it only for listeners without SASL: Kafka does not apply this line to those with SASL_SSL."
            }
            _ => "",
        };
        format!("{is}{}{caveat}{}", values::convert(CLIENT_AUTH, key, "", value).ending(), self.of_scope(scope))
    }

    /// The key in `[[kafka.listeners]]` for a limit that has the prefix of a listener. It applies besides the node's limit.
    fn key_of_listener(&self) -> Option<&'static str> {
        self.prefix.listener.as_ref()?;
        match self.name.as_str() {
            "max.connections" => Some("connections"),
            "max.connection.creation.rate" => Some("connections_per_second"),
            _ => None,
        }
    }

    fn of_limit(&self, key: &str, value: &str, scope: &Scope) -> String {
        let name = &self.name;
        let own = self.key_of_listener().unwrap_or(key);
        // Both keys take the same values.
        let written = values::convert(name, key, "", value).ending();
        let scope = if matches!(scope, Scope::Listener(_) | Scope::Listeners(_)) { &Scope::Node } else { scope };
        format!(
            "Kafka's {name} is {key} here. For one listener, it is `{own}` in its table [[kafka.listeners]]{written}{}",
            self.of_scope(scope)
        )
    }

    fn of_addresses(&self, key: &str, endpoints: &[Endpoint]) -> String {
        let name = &self.name;
        let is = format!("Kafka's {name} is {key} here");
        let listens = name == "listeners";
        let address = |endpoint: &Endpoint| match (endpoint.address.starts_with(':'), listens) {
            (true, true) => values::written(key, &format!("0.0.0.0{}", endpoint.address)),
            // Kafka advertises the name of its machine then.
            (true, false) => Written::Nothing,
            (false, _) => values::written(key, &endpoint.address),
        };
        let needs =
            |endpoint: &Endpoint| match endpoint.protocol.filter(|_| listens).map(|it| (it.has_tls, it.has_sasl)) {
                Some((true, true)) => " with tls and sasl",
                Some((true, false)) => " with tls",
                Some((false, true)) => " with sasl",
                Some((false, false)) | None => "",
            };
        match endpoints {
            [] => format!("{is}."),
            [one] if needs(one).is_empty() => format!("{is}{}", address(one).ending()),
            [one] => format!("{is}{} TLS also needs kafka.tls, and logins need kafka.sasl.", address(one).ending()),
            several => {
                let shown = |endpoint: &Endpoint| match address(endpoint) {
                    Written::Toml(address) => format!("{} at {address}{}", endpoint.name, needs(endpoint)),
                    _ => format!("{}{}", endpoint.name, needs(endpoint)),
                };
                let all: Vec<String> = several.iter().map(shown).collect();
                format!("{is}; for several write a table [[kafka.listeners]] for each: {}.", all.join(", "))
            }
        }
    }

    /// The sentence that follows a key, with a space before it. It may be empty.
    fn of_scope(&self, scope: &Scope) -> String {
        match scope {
            Scope::Ignored(why) => {
                format!(" But Kafka ignores this line: {why}. Copy it only if it should take effect.")
            }
            Scope::Unneeded(which) => format!(" Leave it out, since it applies to no listener {which}."),
            Scope::Controllers(listener) if self.prefix.listener.is_none() => format!(
                " But Kafka applies this line only to {listener}, a listener of controllers, so do not copy it. Nodes \
                 authenticate with the certificates in [cluster.tls]."
            ),
            Scope::Controllers(listener) => format!(
                " But {listener} is a listener of controllers, so do not copy this line. Nodes authenticate with the \
                 certificates in [cluster.tls]."
            ),
            Scope::Listener(_) | Scope::Listeners(_) if self.name == "num.network.threads" => {
                " All listeners share these threads.".into()
            }
            Scope::Listener(listener) => format!(" Set it only for the listener {listener}."),
            Scope::Listeners(listeners) => {
                format!(
                    " Write it without `kafka.` in the table [[kafka.listeners]] of {}.",
                    listeners.join(" and of ")
                )
            }
            Scope::Node => String::new(),
        }
    }
}
