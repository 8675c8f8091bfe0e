//! Translates the variables for listeners.

use super::{Translation, Variable, security};
use crate::{AdvertisedAddress, ListenAddress, SaslMechanism};
use toml::Value;

const DEFAULT_NAME: &str = "PLAINTEXT";
const DEFAULT_PORT: u16 = 9092;
const EVERY_ADDRESS: &str = "0.0.0.0";

/// An item of `listeners` or `advertised.listeners`.
struct Endpoint {
    /// In upper case.
    name: String,
    address: ListenAddress,
}

/// Reads `NAME://HOST:PORT,…`. `no_host` takes the place of an empty host.
fn endpoints(translation: &mut Translation<'_>, variable: &Variable, no_host: &str) -> Vec<Endpoint> {
    let read = |item: &str| {
        let (name, address) = item.split_once("://").ok_or("it does not have the form NAME://HOST:PORT".to_owned())?;
        let address = if address.starts_with(':') { format!("{no_host}{address}") } else { address.to_owned() };
        let address = address.parse::<ListenAddress>().map_err(|why| why.to_string())?;
        Ok::<_, String>(Endpoint { name: name.to_ascii_uppercase(), address })
    };
    let mut all = Vec::new();
    for item in variable.items() {
        match read(item) {
            Ok(endpoint) => all.push(endpoint),
            Err(why) => translation.refuse(variable, format!("{item:?} is no listener: {why}")),
        }
    }
    all
}

/// The port in a variable. Kubernetes sets `KAFKA_PORT=tcp://…` for a service with the name `kafka`.
fn port(translation: &mut Translation<'_>, name: &str) -> Option<u16> {
    let variable = translation.get(name)?;
    variable.value.parse().inspect_err(|_| translation.ignore(&variable)).ok()
}

pub(super) fn translate(translation: &mut Translation<'_>) {
    let (listen, advertise) = (translation.get("listeners"), translation.get("advertised.listeners"));
    let host_name = translation.container.host_name.clone();
    let mut listening = listen.as_ref().map(|variable| endpoints(translation, variable, EVERY_ADDRESS));
    let mut advertised = advertise.as_ref().map(|variable| endpoints(translation, variable, &host_name));
    if advertised.is_none() {
        advertised = Some(without_advertised_listeners(translation, &mut listening));
    } else {
        let older = ["advertised.host.name", "advertised.port", "port"].map(|name| translation.get(name));
        older.iter().flatten().for_each(|variable| translation.ignore(variable));
    }
    let mut advertised = advertised.unwrap_or_default();
    let on_every_address = |Endpoint { name, address }: &Endpoint| Endpoint {
        name: name.clone(),
        address: ListenAddress { host: EVERY_ADDRESS.into(), port: address.port },
    };
    let mut listening = listening.unwrap_or_else(|| advertised.iter().map(on_every_address).collect());
    let controllers = translation.get("controller.listener.names").map_or("CONTROLLER".into(), |names| names.value);
    let is_for_clients =
        |endpoint: &Endpoint| !controllers.split(',').any(|name| name.trim().eq_ignore_ascii_case(&endpoint.name));
    listening.retain(is_for_clients);
    advertised.retain(is_for_clients);

    let Some(variable) = listen.as_ref().or(advertise.as_ref()) else {
        return set(translation, None, &listening, &advertised);
    };
    if listening.is_empty() && translation.result.problems.is_empty() {
        translation.refuse(variable, "no listener is for clients. Add one like PLAINTEXT://:9092");
    }
    for Endpoint { name, .. } in &advertised {
        if !listening.iter().any(|endpoint| endpoint.name == *name) {
            translation.refuse(variable, format!("listener {name} is advertised, too. Add it here"));
        }
    }
    set(translation, Some(variable), &listening, &advertised);
}

/// The advertised addresses according to the variables from before `advertised.listeners`. Without them, a listener that names no
/// host advertises the container's name, as in Kafka. `localhost` remains for what Kafka refuses (`0.0.0.0`), and for a container without a
/// configuration of its own, as in Apache's image.
fn without_advertised_listeners(
    translation: &mut Translation<'_>,
    listening: &mut Option<Vec<Endpoint>>,
) -> Vec<Endpoint> {
    let host = translation.get("advertised.host.name").map(|host| host.value);
    let (own_port, advertised_port) = (port(translation, "port"), port(translation, "advertised.port"));
    let listeners = translation.get("listeners");
    let is_configured = ["zookeeper.connect", "process.roles"].iter().any(|name| translation.get(name).is_some());
    let names_no_host = |name: &str| match &listeners {
        Some(listeners) => listeners.items().any(|item| item.to_ascii_uppercase().starts_with(&format!("{name}://:"))),
        None => is_configured,
    };
    let host_name = translation.container.host_name.as_str();
    let listening = listening.get_or_insert_with(|| {
        let address = ListenAddress { host: EVERY_ADDRESS.into(), port: own_port.unwrap_or(DEFAULT_PORT) };
        vec![Endpoint { name: DEFAULT_NAME.into(), address }]
    });
    let advertised = |Endpoint { name, address }: &Endpoint| {
        let own = match address.is_wildcard() {
            true if names_no_host(name) && !host_name.is_empty() => host_name,
            true => "localhost",
            false => &address.host,
        };
        let port = advertised_port.filter(|_| name == DEFAULT_NAME).unwrap_or(address.port);
        Endpoint { name: name.clone(), address: ListenAddress { host: host.clone().unwrap_or(own.into()), port } }
    };
    listening.iter().map(advertised).collect()
}

/// One listener uses the short keys, so that `CHRONIK_KAFKA__ADVERTISE` can override its address.
fn set(
    translation: &mut Translation<'_>,
    variable: Option<&Variable>,
    listening: &[Endpoint],
    advertised: &[Endpoint],
) {
    let origin = variable.map_or("the default of the image".into(), Variable::origin);
    let advertised = |name: &str| {
        let ListenAddress { host, port } = advertised.iter().find(|endpoint| endpoint.name == name)?.address.clone();
        Some(AdvertisedAddress { host, port: Some(port).filter(|port| *port != 0) }.to_string())
    };
    let mut tables = Vec::new();
    for Endpoint { name, address } in listening {
        // Java opens a socket for IPv6 and IPv4 in place of one for all addresses of IPv4.
        let both = address.host == EVERY_ADDRESS && translation.container.has_dual_stack;
        let listen = if both { format!("[::]:{}", address.port) } else { address.to_string() };
        let mechanisms = security::mechanisms(translation, variable, name);
        let sasl = (!mechanisms.is_empty()).then(|| {
            let has_plain = mechanisms.contains(&SaslMechanism::Plain.word());
            let keys = [("mechanisms", Value::from(mechanisms)), ("unsafe_plain_without_tls", has_plain.into())];
            Value::Table(keys.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
        });
        if listening.len() == 1 {
            translation.set(origin.clone(), "kafka.listen", listen);
            if let Some(address) = advertised(name) {
                let named = translation.get("advertised.listeners").map(|variable| variable.origin());
                translation.set(named.unwrap_or(origin.clone()), "kafka.advertise", address);
            }
            if let Some(sasl) = sasl {
                translation.set(origin, "kafka.sasl", sasl);
            }
            return;
        }
        let keys = [
            ("name", Some(Value::from(name.as_str()))),
            ("listen", Some(listen.into())),
            ("advertise", advertised(name).map(Value::from)),
            ("sasl", sasl),
        ];
        tables.push(Value::Table(keys.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()));
    }
    translation.set(origin, "kafka.listeners", Value::Array(tables));
}
