//! Decides whether the default admin port may answer for a cluster that a variable names and that cannot be reached.
//!
//! Earlier releases asked that port whatever the variables said, and probes of a node that is not ready rely on it.

use crate::cluster_choice::addresses;
use chronik_admin::failure::Failure;
use chronik_wire::printable;
use chronik_wire::status::Status;
use std::net::{IpAddr, ToSocketAddrs, UdpSocket};

/// A cluster that cannot be reached.
pub(super) struct Unreached {
    /// Its addresses, separated by commas.
    pub bootstrap: String,
    pub why: Failure,
}

impl Unreached {
    /// Fails unless `status`, which the port `admin` has sent, can be of this cluster.
    pub fn check(&self, admin: &str, status: &Status) -> Result<(), Failure> {
        if can_be_of(&self.bootstrap, status, resolve, is_local) {
            return Ok(());
        }
        let text = format!(
            "{}\n  The admin port at {admin} answers for cluster {}, which has no node at {}.\n  Start the named cluster, or \
             correct its address. To ask that admin port, add --admin {admin}.",
            self.why.text(),
            printable(status.cluster_id.as_deref().unwrap_or("-")),
            self.bootstrap
        );
        // A command that waits goes on waiting for the named cluster.
        Err(if matches!(self.why, Failure::Unavailable(_)) {
            Failure::Unavailable(text)
        } else {
            Failure::Failed(text)
        })
    }
}

fn can_be_of(
    bootstrap: &str,
    status: &Status,
    resolve: impl Fn(&str) -> Vec<IpAddr>,
    is_local: impl Fn(IpAddr) -> bool,
) -> bool {
    // A node that waits for its cluster knows no other nodes, and never reports that it is healthy.
    if status.cluster_id.is_none() {
        return true;
    }
    addresses(bootstrap).any(|named| {
        let (host, port) = host_and_port(&named);
        let ips = resolve(host);
        let is_this_machine = ips.iter().any(|ip| is_local(*ip));
        let is_same_host = |other: &str| {
            other.eq_ignore_ascii_case(host)
                || resolve(other).iter().any(|ip| ips.contains(ip) || (ip.is_unspecified() && is_this_machine))
        };
        // A node of an earlier release reports no ports for clients.
        if status.client_addresses.is_empty() {
            let mut members = status.cluster.raft.iter();
            return is_this_machine || members.any(|member| is_same_host(host_and_port(&member.address).0));
        }
        let mut known = status.client_addresses.iter().map(|address| host_and_port(address));
        known.any(|(known_host, known_port)| known_port == port && is_same_host(known_host))
    })
}

fn host_and_port(address: &str) -> (&str, &str) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.trim_matches(['[', ']']), port)
}

fn resolve(host: &str) -> Vec<IpAddr> {
    (host, 0).to_socket_addrs().into_iter().flatten().map(|address| address.ip()).collect()
}

/// Only an address of this machine can be bound. Nothing is sent.
fn is_local(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn status(fields: Value) -> Status {
        serde_json::from_value(fields).expect("a status")
    }

    /// On the machine `here`.
    fn accepts(bootstrap: &str, status: &Status) -> bool {
        let resolve = |host: &str| {
            let ip = match host {
                "localhost" => "127.0.0.1",
                "here" => "10.0.0.1",
                "peer" => "10.0.0.2",
                other => other,
            };
            Vec::from_iter(ip.parse::<IpAddr>().ok())
        };
        can_be_of(bootstrap, status, resolve, |ip| ip.is_loopback() || ip == IpAddr::from([10, 0, 0, 1]))
    }

    #[test]
    fn the_admin_port_answers_only_for_a_cluster_with_a_named_address() {
        let known = ["0.0.0.0:9092", "127.0.0.1:9102", "peer:9093", "gone:9094", "[fd00::2]:9095"];
        let status = status(json!({ "cluster_id": "c", "client_addresses": known }));
        for named in ["here", "localhost:9102", "10.0.0.2:9093", "prod:1,SSL://GONE:9094", "[fd00:0::2]:9095"] {
            assert!(accepts(named, &status), "{named}");
        }
        for named in ["prod:9092", "peer:9092", "localhost:9101", "here:9102", "here:9093"] {
            assert!(!accepts(named, &status), "{named}");
        }
    }

    #[test]
    fn a_node_that_reports_no_addresses_is_judged_by_what_it_knows() {
        assert!(accepts("prod:9092", &status(json!({ "cluster_id": null }))), "it waits for its cluster");
        let earlier = status(json!({ "cluster_id": "c", "raft": [{ "address": "peer:7000" }] }));
        assert_eq!(["localhost:1", "peer:1", "prod:1"].map(|named| accepts(named, &earlier)), [true, true, false]);
    }

    #[test]
    fn a_refusal_names_both_clusters_and_the_remedy() {
        let unreached = Unreached { bootstrap: "127.0.0.1:1".into(), why: Failure::Unavailable("no answer".into()) };
        let listening_at = |address: &str| status(json!({ "cluster_id": "c", "client_addresses": [address] }));
        assert!(unreached.check("a:3", &listening_at("0.0.0.0:1")).is_ok());
        let Err(Failure::Unavailable(text)) = unreached.check("a:3", &listening_at("0.0.0.0:2")) else {
            panic!("a command that waits must try again")
        };
        for part in ["no answer", "cluster c, which has no node at 127.0.0.1:1", "--admin a:3"] {
            assert!(text.contains(part), "{text}");
        }
    }
}
