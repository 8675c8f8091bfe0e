//! What a start and the clients would find on the listeners with GSSAPI.

use super::Finding;
use super::disks::existing;
use crate::config::{Config, Listener, reach};
use crate::server::kerberos::{self, Unusable, sasl_key};
use rustix::fs::Access;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// How long the names of one listener may take to resolve.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);

fn problem(Unusable { key, what }: Unusable) -> Finding {
    Finding { key, what, is_problem: true }
}

fn warning(key: String, what: String) -> Finding {
    Finding { key, what, is_problem: false }
}

pub(super) async fn check(config: &Config) -> Vec<Finding> {
    let mut found = Vec::new();
    for (section, listener) in kerberos::listeners(config) {
        let gssapi = &listener.sasl.gssapi;
        let mut own = Vec::new();
        match kerberos::load(config, &section, gssapi, &Arc::default()) {
            Ok(_) => {
                let keys = gssapi.keytab.as_deref().and_then(|keytab| chronik_gssapi::keytab_keys(keytab).ok());
                let principals: Vec<String> = keys.into_iter().flatten().map(|key| key.principal).collect();
                let hosts = hosts_of(&principals, &gssapi.service);
                let alias = with_same_address(&advertised_host(&listener), &hosts).await;
                own.extend(missing_host(&section, &listener, &hosts, alias));
                own.extend(shared_keys(config, &section, &listener, &hosts));
            }
            Err(why) => own.push(problem(why)),
        }
        if let Some(path) = config.replay_cache(gssapi)
            && let Err(why) = check_writable(&path)
        {
            own.push(problem(kerberos::unusable_cache(&section, &path, &why)));
        }
        let refusing = gssapi.principal_to_local_rules.never_giving_a_user();
        if !refusing.is_empty() {
            let what = format!(
                "has rules whose results always contain / or @, so their principals cannot log in: {}. Remove that part, \
                 like RULE:[1:$1@$0](.*@EXAMPLE\\.COM)s/@.*//",
                refusing.join(", ")
            );
            own.push(problem(Unusable { key: sasl_key(&section, "gssapi.principal_to_local_rules"), what }));
        }
        let ignoring = gssapi.principal_to_local_rules.ignoring_the_realm();
        if !ignoring.is_empty() {
            let what = format!(
                "has rules that ignore the realm, so a principal of any trusted realm can become the same user: {}. Match \
                 the realm, like RULE:[1:$1@$0](.*@EXAMPLE\\.COM)s/@.*//",
                ignoring.join(", ")
            );
            own.push(warning(sasl_key(&section, "gssapi.principal_to_local_rules"), what));
        }
        // The external listener has the same keys as the first one.
        own.retain(|finding| !found.contains(finding));
        found.extend(own);
    }
    found
}

fn check_writable(path: &Path) -> io::Result<()> {
    kerberos::open_existing(path)?;
    Ok(rustix::fs::access(existing(&std::path::absolute(path)?), Access::WRITE_OK)?)
}

/// The hosts of the principals `service/HOST@REALM`, in lower case.
fn hosts_of(principals: &[String], service: &str) -> BTreeSet<String> {
    let prefix = format!("{service}/");
    let hosts = principals.iter().filter_map(|principal| principal.strip_prefix(&prefix)?.split_once('@'));
    hosts.map(|(host, _realm)| host.to_ascii_lowercase()).collect()
}

fn advertised_host(listener: &Listener) -> String {
    let bound = SocketAddr::from((Ipv4Addr::UNSPECIFIED, listener.listen.port));
    reach::advertised(listener, bound).host.trim_end_matches('.').to_ascii_lowercase()
}

/// Whether two names are equal, or one is the other without its domain.
fn is_same_host(one: &str, other: &str) -> bool {
    let lacks_domain = |short: &str, full: &str| full.strip_prefix(short).is_some_and(|rest| rest.starts_with('.'));
    one == other || lacks_domain(one, other) || lacks_domain(other, one)
}

/// A host of the keytab that has an address of `host`. Nothing is resolved if the names show which host is meant.
async fn with_same_address<'a>(host: &str, hosts: &'a BTreeSet<String>) -> Option<&'a str> {
    async fn addresses(host: &str) -> BTreeSet<IpAddr> {
        tokio::net::lookup_host((host, 0)).await.into_iter().flatten().map(|address| address.ip()).collect()
    }
    if host.parse::<IpAddr>().is_ok() || hosts.iter().any(|known| is_same_host(host, known)) {
        return None;
    }
    let search = async {
        let own = Some(addresses(host).await).filter(|own| !own.is_empty())?;
        for known in hosts {
            if !own.is_disjoint(&addresses(known).await) {
                return Some(known.as_str());
            }
        }
        None
    };
    tokio::time::timeout(RESOLVE_TIMEOUT, search).await.ok()?
}

/// Clients ask for a ticket for the host that the listener advertises, or for the name that they resolve it to. `alias` is a host of
/// the keytab with the same address.
fn missing_host(section: &str, listener: &Listener, hosts: &BTreeSet<String>, alias: Option<&str>) -> Option<Finding> {
    let host = advertised_host(listener);
    if hosts.contains(&host) {
        return None;
    }
    let service = &listener.sasl.gssapi.service;
    let known = hosts.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
    // Some clients find a name by reverse DNS.
    if host.parse::<IpAddr>().is_ok() {
        let what = format!(
            "is an IP address, {host}, for which clients get no Kerberos ticket. Advertise a host of the keytab: {known}"
        );
        return Some(warning(format!("{section}.advertise"), what));
    }
    if let Some(other) = hosts.iter().map(String::as_str).find(|known| is_same_host(&host, known)).or(alias) {
        let what = format!(
            "has a key for {service}/{other}, and none for the advertised {host}. Only clients that resolve {host} to \
             {other} can log in. Set {section}.advertise to {other}, or add a key for {service}/{host}"
        );
        return Some(warning(sasl_key(section, "gssapi.keytab"), what));
    }
    let what = format!(
        "has no key for {service}/{host}, for which clients get their tickets. Add that key, or set {section}.advertise to \
         a host of the keytab: {known}"
    );
    Some(problem(Unusable { key: sasl_key(section, "gssapi.keytab"), what }))
}

/// Each node has its own replay cache. So a login that is read from the network is valid again on a node with the same key.
fn shared_keys(config: &Config, section: &str, listener: &Listener, hosts: &BTreeSet<String>) -> Option<Finding> {
    if !config.is_cluster() || listener.tls.is_on() {
        return None;
    }
    let own: Vec<String> = config.listeners().iter().map(advertised_host).collect();
    let is_of_other_voter = |host: &str| {
        let mut voters = config.cluster.voters.0.iter();
        voters.any(|voter| voter.node != config.node.id && is_same_host(&voter.address.host.to_ascii_lowercase(), host))
    };
    let shared: Vec<&str> = hosts
        .iter()
        .filter(|host| (hosts.len() > 1 && !own.iter().any(|own| is_same_host(own, host))) || is_of_other_voter(host))
        .map(String::as_str)
        .collect();
    if shared.is_empty() {
        return None;
    }
    let what = format!(
        "has keys that other nodes probably share ({}), and the listener {:?} has no TLS: a login that is read from the \
         network can be replayed on another node. Use TLS, or give each node only its own keys",
        shared.join(", "),
        listener.name
    );
    Some(warning(sasl_key(section, "gssapi.keytab"), what))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Voter;

    fn node(advertise: &str) -> Config {
        let mut config = Config::default();
        config.kafka.advertise = Some(advertise.parse().expect("an address"));
        config
    }

    fn hosts(principals: &[&str]) -> BTreeSet<String> {
        hosts_of(&principals.iter().copied().map(str::to_owned).collect::<Vec<_>>(), "kafka")
    }

    #[test]
    fn the_keytab_must_have_the_advertised_host() {
        let hosts = hosts(&["kafka/one.example@R", "HTTP/two.example@R"]);
        let found = |advertise| missing_host("kafka", &node(advertise).listeners()[0], &hosts, None);
        assert_eq!(found("One.example"), None);
        let other = found("two.example").expect("its key is of another service");
        assert!(other.is_problem && other.what.starts_with("has no key for kafka/two.example"), "{other:?}");
        let address = found("127.0.0.1").expect("it has no principal");
        assert!(!address.is_problem && address.key == "kafka.advertise", "{address:?}");
    }

    #[test]
    fn another_name_of_a_host_in_the_keytab_is_only_a_warning() {
        let hosts = hosts(&["kafka/b1.example.test@R", "kafka/short@R"]);
        let found =
            |advertise, alias| missing_host("kafka", &node(advertise).listeners()[0], &hosts, alias).expect("no key");
        for (advertise, alias, known) in [
            ("b1", None, "b1.example.test"),
            ("b1.example", None, "b1.example.test"),
            ("short.example.test", None, "short"),
            ("kafka.example.test", Some("b1.example.test"), "b1.example.test"),
        ] {
            let warning = found(advertise, alias);
            assert!(!warning.is_problem && warning.what.contains(&format!("advertise to {known},")), "{warning:?}");
        }
        for other in ["b", "b10", "b1.other.test"] {
            assert!(found(other, None).is_problem, "{other}");
        }
    }

    #[tokio::test]
    async fn a_host_with_the_same_address_is_found() {
        let hosts = hosts(&["kafka/127.0.0.0@R", "kafka/127.0.0.1@R"]);
        assert_eq!(with_same_address("localhost", &hosts).await, Some("127.0.0.1"));
        assert_eq!(with_same_address("localhost", &["127.0.0.9".to_owned()].into()).await, None);
    }

    #[test]
    fn keys_that_nodes_share_need_tls() {
        let mut config = node("one.example");
        config.cluster.voters.0 =
            ["1@one.example:9093", "2@localhost:9093"].map(|it| it.parse::<Voter>().expect("a voter")).into();
        let warns = |config: &Config, principals: &[&str]| {
            shared_keys(config, "kafka", &config.listeners()[0], &hosts(principals)).is_some()
        };
        let with_balancer = ["kafka/one.example@R", "kafka/balancer.example@R"];
        assert!(!warns(&config, &["kafka/one.example@R"]));
        assert!(warns(&config, &with_balancer));
        assert!(!warns(&config, &["kafka/one.example@R", "kafka/one@R"]), "both are names of this node");
        assert!(warns(&config, &["kafka/localhost@R"]), "node 2 is on that host");
        assert!(!warns(&node("one.example"), &with_balancer), "a single broker has one replay cache");
        (config.kafka.tls.cert, config.kafka.tls.key) = (Some("cert".into()), Some("key".into()));
        assert!(!warns(&config, &with_balancer));
    }
}
