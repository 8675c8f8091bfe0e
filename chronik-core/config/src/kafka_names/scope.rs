//! Where Kafka applies a setting: to which listeners, or nowhere.
//!
//! That depends on the prefix and on other settings of the same file. A line that Kafka ignores is harmless there, but its key in
//! chronik has an effect. The rules are those of Kafka's `ChannelBuilders` and `JaasContext`.

use super::prefix::{LISTENER, Prefix};
use super::values::is_reference;
use crate::sasl::items;
use crate::setting::text_of;
use figment::value::{Dict, Value};
use std::collections::BTreeMap;

pub(super) const CLIENT_AUTH: &str = "ssl.client.auth";
pub(super) const JAAS: &str = "sasl.jaas.config";
const REAUTHENTICATION: &str = "connections.max.reauth.ms";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const DEFAULT_MECHANISM: &str = "GSSAPI";

/// A setting, and one that Kafka prefers to it.
const OVERRIDDEN: [(&str, &str); 6] = [
    ("log.dir", "log.dirs"),
    ("log.retention.hours", "log.retention.ms"),
    ("log.retention.hours", "log.retention.minutes"),
    ("log.retention.minutes", "log.retention.ms"),
    ("log.roll.hours", "log.roll.ms"),
    ("log.roll.jitter.hours", "log.roll.jitter.ms"),
];

/// The settings beside the one that gets advice. It has no `Debug`, since they contain passwords.
#[derive(Default)]
pub struct Neighbours {
    values: BTreeMap<String, String>,
}

/// An item of `listeners` or `advertised.listeners`.
pub(super) struct Endpoint {
    /// In lower case.
    pub name: String,
    pub address: String,
    /// `None` if no setting says it.
    pub protocol: Option<Protocol>,
}

#[derive(Clone, Copy)]
pub(super) struct Protocol {
    pub has_tls: bool,
    pub has_sasl: bool,
}

impl Protocol {
    fn parse(name: &str) -> Option<Self> {
        let (has_tls, has_sasl) = match name.to_ascii_uppercase().as_str() {
            "PLAINTEXT" => (false, false),
            "SSL" => (true, false),
            "SASL_PLAINTEXT" => (false, true),
            "SASL_SSL" => (true, true),
            _ => return None,
        };
        Some(Self { has_tls, has_sasl })
    }

    /// What the protocol lacks for this setting to apply.
    fn lacks(self, setting: &str) -> Option<&'static str> {
        if setting.starts_with("ssl.") {
            (!self.has_tls).then_some("TLS")
        } else {
            (is_of_protocol(setting) && !self.has_sasl).then_some("SASL")
        }
    }
}

/// Where Kafka applies a setting.
pub(super) enum Scope {
    /// The whole node, or its only listener.
    Node,
    /// This listener, of which nothing else is known.
    Listener(String),
    /// These of several listeners for clients.
    Listeners(Vec<String>),
    /// This listener of controllers.
    Controllers(String),
    /// Nowhere, for this reason.
    Ignored(String),
    /// Only to listeners for which chronik refuses its key. The text describes the others, and follows "no listener".
    Unneeded(&'static str),
}

impl Scope {
    /// Keeps the listeners that need the setting. `which` describes them.
    fn only(self, all: &[Endpoint], which: &'static str, needs_it: impl Fn(&str) -> bool) -> Self {
        match (self, all) {
            (Self::Node, [only]) if !needs_it(&only.name) => Self::Unneeded(which),
            (Self::Listeners(mut names), _) => {
                names.retain(|name| needs_it(name));
                if names.is_empty() { Self::Unneeded(which) } else { Self::Listeners(names) }
            }
            (scope, _) => scope,
        }
    }
}

/// Whether it is a setting of TLS or SASL.
fn is_of_protocol(setting: &str) -> bool {
    setting.starts_with("ssl.") || setting.starts_with("sasl.") || setting == REAUTHENTICATION
}

fn is_for_each_listener(setting: &str) -> bool {
    is_of_protocol(setting)
        || ["max.connection.creation.rate", "max.connections", "num.network.threads"].contains(&setting)
}

/// Of the settings that chronik has a key for.
fn is_for_mechanism(setting: &str, mechanism: &str) -> bool {
    [JAAS, REAUTHENTICATION].contains(&setting)
        || (mechanism == "oauthbearer" && setting.starts_with("sasl.oauthbearer."))
}

impl Neighbours {
    /// Keys with dots are nested tables here.
    pub fn of(table: &Dict) -> Self {
        let mut neighbours = Self::default();
        table.iter().for_each(|(name, value)| neighbours.add(name, value));
        neighbours
    }

    fn add(&mut self, key: &str, value: &Value) {
        match value {
            Value::Dict(_, table) => table.iter().for_each(|(name, value)| self.add(&format!("{key}.{name}"), value)),
            _ => self.values.extend(text_of(value).map(|text| (key.to_owned(), text))),
        }
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|value| value.trim())
    }

    fn own(&self, listener: &str, setting: &str) -> Option<&str> {
        self.get(&format!("{LISTENER}{listener}.{setting}"))
    }

    /// The value of a setting for the listener of this prefix.
    pub(super) fn value(&self, prefix: &Prefix, setting: &str) -> Option<&str> {
        prefix.listener.as_ref().and_then(|listener| self.own(listener, setting)).or_else(|| self.get(setting))
    }

    fn is_for_controllers(&self, listener: &str) -> bool {
        match self.get("controller.listener.names") {
            Some(names) => items(names).any(|name| name.eq_ignore_ascii_case(listener)),
            None => listener.contains("controller"),
        }
    }

    fn protocol(&self, listener: &str) -> Option<Protocol> {
        let map = self.get("listener.security.protocol.map").unwrap_or_default();
        let mut pairs = items(map).filter_map(|pair| pair.split_once(':'));
        let mapped = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(listener));
        Protocol::parse(mapped.map_or(listener, |(_, protocol)| protocol.trim()))
    }

    /// The listeners for clients in `NAME://HOST:PORT,…`.
    pub(super) fn endpoints(&self, list: &str) -> Vec<Endpoint> {
        let mut endpoints = Vec::new();
        for (name, address) in items(list).filter_map(|item| item.split_once("://")) {
            let name = name.to_ascii_lowercase();
            if !self.is_for_controllers(&name) {
                endpoints.push(Endpoint { protocol: self.protocol(&name), name, address: address.to_owned() });
            }
        }
        endpoints
    }

    /// The names of the controllers' listeners for which this node reads a setting, in lower case.
    fn listeners_of_controllers(&self, setting: &str) -> Vec<String> {
        let own = items(self.get("listeners").unwrap_or_default()).filter_map(|item| Some(item.split_once("://")?.0));
        // A broker connects to the controllers with the settings of their listener, but accepts no client there.
        let connected = self.get("controller.listener.names").filter(|_| setting != CLIENT_AUTH).unwrap_or_default();
        let names = own.chain(items(connected)).map(str::to_ascii_lowercase);
        names.filter(|name| self.is_for_controllers(name)).collect()
    }

    pub(super) fn scope(&self, prefix: &Prefix, setting: &str) -> Scope {
        if let Some(why) = wrong_prefix(prefix, setting) {
            return Scope::Ignored(why);
        }
        let listeners = self.endpoints(self.get("listeners").unwrap_or_default());
        let scope = match &prefix.listener {
            Some(listener) => self.scope_with_prefix(listener, prefix.mechanism.as_deref(), setting, &listeners),
            None => self.scope_without_prefix(setting, &listeners),
        };
        if setting.starts_with("ssl.truststore.") {
            scope.only(&listeners, "that asks clients for certificates", |name| self.asks_for_certificates(name))
        } else if setting.starts_with("sasl.oauthbearer.") {
            scope.only(&listeners, "with OAUTHBEARER", |name| self.may_have_mechanism(name, "OAUTHBEARER"))
        } else if setting.starts_with("sasl.kerberos.") {
            scope.only(&listeners, "with GSSAPI", |name| self.may_have_mechanism(name, "GSSAPI"))
        } else {
            scope
        }
    }

    fn asks_for_certificates(&self, listener: &str) -> bool {
        let has_sasl = self.protocol(listener).is_some_and(|protocol| protocol.has_sasl);
        let client_auth = self.own(listener, CLIENT_AUTH).or_else(|| self.get(CLIENT_AUTH).filter(|_| !has_sasl));
        client_auth.is_some_and(|value| !value.eq_ignore_ascii_case("none"))
    }

    fn may_have_mechanism(&self, listener: &str, mechanism: &str) -> bool {
        let enabled = self.own(listener, MECHANISMS).or_else(|| self.get(MECHANISMS)).unwrap_or(DEFAULT_MECHANISM);
        is_reference(enabled) || items(enabled).any(|it| it.eq_ignore_ascii_case(mechanism))
    }

    fn scope_with_prefix(&self, listener: &str, mechanism: Option<&str>, setting: &str, all: &[Endpoint]) -> Scope {
        if self.is_for_controllers(listener) {
            return Scope::Controllers(listener.to_owned());
        }
        if !all.is_empty() && all.iter().all(|it| it.name != listener) {
            return Scope::Ignored(format!("listeners has no {listener}"));
        }
        if let Some(lacking) = self.protocol(listener).and_then(|protocol| protocol.lacks(setting)) {
            return Scope::Ignored(format!("the listener {listener} has no {lacking}"));
        }
        if let Some(mechanism) = mechanism
            && let Some(enabled) = self.own(listener, MECHANISMS).or_else(|| self.get(MECHANISMS))
            && !items(enabled).any(|it| it.eq_ignore_ascii_case(mechanism))
        {
            return Scope::Ignored(format!("{mechanism} is not among the mechanisms of the listener {listener}"));
        }
        match all.len() {
            0 => Scope::Listener(listener.to_owned()),
            1 => Scope::Node,
            _ => Scope::Listeners(vec![listener.to_owned()]),
        }
    }

    fn scope_without_prefix(&self, setting: &str, all: &[Endpoint]) -> Scope {
        let preferred = OVERRIDDEN.iter().find(|(name, preferred)| *name == setting && self.get(preferred).is_some());
        if let Some((_, preferred)) = preferred {
            return Scope::Ignored(format!("{preferred} overrides it"));
        }
        if !is_of_protocol(setting) || self.get("listeners").is_none() {
            return Scope::Node;
        }
        let suits =
            |protocol: Protocol| protocol.lacks(setting).is_none() && !(setting == CLIENT_AUTH && protocol.has_sasl);
        let takes_it = |name: &String| self.protocol(name).is_some_and(suits) && self.own(name, setting).is_none();
        let of_controllers = self.listeners_of_controllers(setting).into_iter().find(takes_it).map(Scope::Controllers);
        if all.is_empty() {
            return of_controllers.unwrap_or(Scope::Node);
        }
        let suited: Vec<&Endpoint> = all.iter().filter(|it| it.protocol.is_none_or(suits)).collect();
        if suited.is_empty() {
            let needed = match setting {
                CLIENT_AUTH => "TLS without SASL",
                _ if setting.starts_with("ssl.") => "TLS",
                _ => "SASL",
            };
            return of_controllers.unwrap_or_else(|| Scope::Ignored(format!("no listener for clients has {needed}")));
        }
        let names = suited.into_iter().map(|it| it.name.clone());
        let names: Vec<String> = names.filter(|name| self.own(name, setting).is_none()).collect();
        match (names.len(), all.len()) {
            (0, _) => of_controllers
                .unwrap_or_else(|| Scope::Ignored("each listener for clients that could use it has its own".into())),
            (_, 1) => Scope::Node,
            _ => Scope::Listeners(names),
        }
    }
}

/// Why Kafka does not read the setting with this prefix.
fn wrong_prefix(prefix: &Prefix, setting: &str) -> Option<String> {
    let why = match (&prefix.listener, &prefix.mechanism) {
        (_, None) if setting == JAAS => "it needs the prefix of a listener and a mechanism",
        (None, None) => return None,
        (None, Some(_)) => "a mechanism needs the prefix of a listener before it",
        _ if prefix.has_capitals => "its prefix has capital letters",
        _ if !is_for_each_listener(setting) => "it is no setting of a single listener",
        (_, Some(mechanism)) if !is_for_mechanism(setting, mechanism) => {
            return Some(format!("it is no setting of the mechanism {mechanism}"));
        }
        _ => return None,
    };
    Some(why.to_owned())
}
