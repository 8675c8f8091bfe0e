//! Checks the addresses that outgoing links leave from. Whether this machine has them shows only at the start.

use super::Config;
use super::validate::Conflict;
use std::net::IpAddr;

impl Config {
    pub(super) fn local_address_conflicts(&self, found: &mut Vec<Conflict>) {
        let keys = [
            ("raft.local_address", self.raft.local_address),
            ("replication.local_address", self.replication.local_address),
        ];
        for (key, local) in keys {
            if let Some(local) = local.filter(|local| local.is_unspecified() || local.is_multicast()) {
                let what = format!("is {local}, which is not the address of one machine");
                found.push(Conflict::new(&[key], what, "Write an address of this machine, or remove the key."));
            }
        }
        let Some(local) = self.raft.local_address else { return };
        let is_other_family =
            |host: &str| host.parse::<IpAddr>().is_ok_and(|address| address.is_ipv4() != local.is_ipv4());
        let mut others = self.cluster.voters.0.iter().filter(|voter| voter.node != self.node.id);
        if let Some(voter) = others.find(|voter| is_other_family(&voter.address.host)) {
            found.push(Conflict::new(
                &["raft.local_address", "cluster.voters"],
                format!("is {local}, from which the voter {voter} cannot be reached: one is IPv4, and the other IPv6"),
                "Write an address of the same kind as those of the voters.",
            ));
        }
    }
}
