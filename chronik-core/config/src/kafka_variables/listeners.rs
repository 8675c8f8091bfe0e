//! Translates the variables for listeners.

use super::{NO_SECURITY, Translation, Variable};
use crate::{AdvertisedAddress, ListenAddress};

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
    let origin = listen.as_ref().or(advertise.as_ref()).map_or("the default of the image".into(), Variable::origin);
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
        return set(translation, origin, &listening, &advertised);
    };
    if listening.is_empty() && translation.result.problems.is_empty() {
        translation.refuse(variable, "no listener is for clients. Add one like PLAINTEXT://:9092");
    }
    for Endpoint { name, .. } in &advertised {
        if !listening.iter().any(|endpoint| endpoint.name == *name) {
            translation.refuse(variable, format!("listener {name} is advertised, too. Add it here"));
        }
    }
    refuse_security(translation, variable, &listening);
    set(translation, origin, &listening, &advertised);
}

/// The advertised addresses according to the variables from before `advertised.listeners`. Without them, clients on the
/// container's host can connect, as with Apache's image.
fn without_advertised_listeners(
    translation: &mut Translation<'_>,
    listening: &mut Option<Vec<Endpoint>>,
) -> Vec<Endpoint> {
    let host = translation.get("advertised.host.name").map(|host| host.value);
    let (own_port, advertised_port) = (port(translation, "port"), port(translation, "advertised.port"));
    let listening = listening.get_or_insert_with(|| {
        let address = ListenAddress { host: EVERY_ADDRESS.into(), port: own_port.unwrap_or(DEFAULT_PORT) };
        vec![Endpoint { name: DEFAULT_NAME.into(), address }]
    });
    let advertised = |Endpoint { name, address }: &Endpoint| {
        let own = if address.is_wildcard() { "localhost" } else { &address.host };
        let port = advertised_port.filter(|_| name == DEFAULT_NAME).unwrap_or(address.port);
        Endpoint { name: name.clone(), address: ListenAddress { host: host.clone().unwrap_or(own.into()), port } }
    };
    listening.iter().map(advertised).collect()
}

/// A listener has the protocol that the map gives it, or that of its name.
fn refuse_security(translation: &mut Translation<'_>, listeners: &Variable, listening: &[Endpoint]) {
    let map = translation.get("listener.security.protocol.map");
    for Endpoint { name, .. } in listening {
        let mapped = map.as_ref().and_then(|map| {
            let mut pairs = map.items().filter_map(|pair| pair.split_once(':'));
            Some((map, pairs.find(|(mapped, _)| mapped.trim().eq_ignore_ascii_case(name))?.1.trim()))
        });
        let (variable, protocol) = mapped.unwrap_or((listeners, name));
        if ["SSL", "SASL_PLAINTEXT", "SASL_SSL"].iter().any(|secure| protocol.eq_ignore_ascii_case(secure)) {
            translation.refuse(variable, format!("listener {name} cannot use {protocol}: {NO_SECURITY}"));
        }
    }
}

/// One listener uses the short keys, so that `CHRONIK_KAFKA__ADVERTISE` can override its address.
fn set(translation: &mut Translation<'_>, origin: String, listening: &[Endpoint], advertised: &[Endpoint]) {
    let advertised = |name: &str| {
        let ListenAddress { host, port } = advertised.iter().find(|endpoint| endpoint.name == name)?.address.clone();
        Some(AdvertisedAddress { host, port: Some(port).filter(|port| *port != 0) }.to_string())
    };
    if let [Endpoint { name, address }] = listening {
        translation.set(origin.clone(), "kafka.listen", address);
        if let Some(address) = advertised(name) {
            let origin = translation.get("advertised.listeners").map_or(origin, |variable| variable.origin());
            translation.set(origin, "kafka.advertise", address);
        }
        return;
    }
    let table = |Endpoint { name, address }: &Endpoint| {
        let keys =
            [("name", Some(name.clone())), ("listen", Some(address.to_string())), ("advertise", advertised(name))];
        let keys = keys.into_iter().filter_map(|(key, value)| Some((key.to_owned(), toml::Value::String(value?))));
        toml::Value::Table(keys.collect())
    };
    translation.set(origin, "kafka.listeners", toml::Value::Array(listening.iter().map(table).collect()));
}
