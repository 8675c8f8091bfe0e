//! Refuses the variables of a broker that is one of several. They would not know of each other here.

use super::{Translation, Variable};

const ONE_BROKER: &str = "this image runs one broker. Keep one service, or run a cluster with `chronik dev --nodes 3`";

pub(super) fn roles(translation: &mut Translation<'_>, variable: &Variable) {
    let has = |wanted: &str| variable.items().any(|role| role == wanted);
    match (has("broker"), has("controller")) {
        (true, true) => translation.ignore(variable),
        (true, false) => separate_controller(translation, variable),
        _ => translation.refuse(variable, "this broker needs no separate controller. Remove this service"),
    }
}

pub(super) fn voters(translation: &mut Translation<'_>, variable: &Variable) {
    match variable.items().count() {
        ..=1 => translation.ignore(variable),
        _ => translation.refuse(variable, ONE_BROKER),
    }
}

/// With ZooKeeper or a separate controller, no variable lists the brokers. Only numbers of replicas and numbered names show them.
pub(super) fn separate_controller(translation: &mut Translation<'_>, variable: &Variable) {
    translation.ignore(variable);
    let replicas = ["offsets.topic.replication.factor", "default.replication.factor"].map(|name| translation.get(name));
    if let Some(replicas) = replicas.iter().flatten().find(|it| it.value.parse().is_ok_and(|count: i32| count > 1)) {
        let why = format!("that many replicas need several brokers, and {ONE_BROKER}. With one service, write 1 here");
        return translation.refuse(replicas, why);
    }
    let Some(id) = translation.get("node.id").or_else(|| translation.get("broker.id")) else { return };
    // The ids 102 and 1002 also stand for a second broker.
    let Some(number) = id.value.parse::<u32>().ok().map(|id| id % 100).filter(|number| *number > 1) else { return };
    let hosts = |names: [&str; 2]| -> Vec<String> {
        let variables = names.map(|name| translation.get(name));
        variables.iter().flatten().flat_map(Variable::items).map(host).collect()
    };
    let has_number = |host: &String| number_of(host) == Some(number);
    // A file with several clusters numbers their controllers, too.
    let has_own_controller =
        matches!(&hosts(["zookeeper.connect", "controller.quorum.voters"])[..], [one] if has_number(one));
    let numbered = hosts(["advertised.listeners", "advertised.host.name"]).into_iter().find(has_number);
    if let Some(host) = numbered.filter(|_| !has_own_controller) {
        let why = format!(
            "with the name {host} that means one of several brokers, and {ONE_BROKER}. If it is the only one, write 1 here"
        );
        translation.refuse(&id, why);
    }
}

/// The first label of the host in `[NAME://|ID@]HOST[:PORT]`.
fn host(address: &str) -> String {
    let address = address.split_once("://").or_else(|| address.split_once('@')).map_or(address, |(_, rest)| rest);
    address.split([':', '.']).next().unwrap_or_default().to_owned()
}

/// The number at the end of a name like `kafka-2`.
fn number_of(host: &str) -> Option<u32> {
    let name = host.trim_end_matches(|c: char| c.is_ascii_digit());
    host[name.len()..].parse().ok().filter(|_| name.starts_with(char::is_alphabetic))
}
