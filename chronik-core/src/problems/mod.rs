//! The problems of the cluster, each with a recommended action.
//!
//! Every node must give the same answer. So a problem is found in one of two places:
//!
//! - [`of_cluster`] finds what follows from the metadata, which all nodes have.
//! - [`of_node`] and [`findings::Findings`] find what only one node knows. The node that is asked for the status collects these
//!   from all nodes, so their texts name the node.
//!
//! [`Kind::alert`] names the alert rule for the same problem, and the constants here are the limits of these rules.
//!
//! Another problem needs a row in the table of [`Kind`], and a field in [`findings::Findings`] or a function that one of the two
//! functions calls. Tests then ask for its alert rule, its row in the manual, and a test that follows its remedy.
//!
//! Problems of disks, damage, missing logs, leaders and stores have typed remedies: create them with `Problem::with_remedies`.

mod brokers;
pub mod coordinators;
mod data_directory;
mod demotion_reasons;
pub mod disks;
pub mod findings;
mod kind;
mod lacking;
mod logs;
mod mirrors;
mod own;
mod partitions;
pub mod quarantine;
pub mod queues;
mod racks;
pub mod remedy;
mod remote;
pub mod security;
pub mod tasks;
#[cfg(test)]
mod tests;
mod transports;
mod upgrade;

pub use demotion_reasons::{remedy, remedy_in};
pub use kind::Kind;
pub use logs::{LogFacts, MissingPlugin};
pub use logs::{MAINTENANCE_FAILING_MAX, RefusedLog, Unusable};
pub use mirrors::{COPIER_SILENT_MAX, MIRROR_BEHIND_MAX, MirrorFacts, WRITES_PAUSED_MAX, of_mirrors};
pub use remedy::{Refused, Remedy};
pub use remote::LostObject;
pub use remote::{REMOTE_FAILING_MAX, RemoteFacts, UPLOAD_LAG_MAX};
pub use transports::OtherTransport;
pub use upgrade::{UNFINALIZED_MAX, upgrade_summary};

use crate::ids::{LogId, NodeId};
use crate::metadata::Image;
use crate::metadata::demotion_reasons::DemotionReasons;
use crate::time::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Less free space than this share of the device is reported.
pub const FREE_SHARE_MIN: f64 = 0.1;
/// More open file descriptors than this share of the limit are reported.
pub const DESCRIPTORS_SHARE_MAX: f64 = 0.8;
/// The number of days before the expiry of a certificate at which it is reported.
pub const CERTIFICATE_DAYS_MIN: i64 = 30;

/// A log that has been due for compaction for longer is reported.
pub const COMPACTION_DUE_MAX: Duration = Duration::from_secs(3_600);

/// A problem with a recommended action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: Kind,
    /// Clients are affected now.
    pub urgent: bool,
    pub what: String,
    pub todo: String,
    /// A command that shows more.
    pub command: Option<String>,
    /// The alternatives that `todo` describes, the safest one first. Empty if the problem has only a text.
    pub remedies: Vec<Remedy>,
}

impl Problem {
    fn new(kind: Kind, urgent: bool, what: String, todo: impl Into<String>) -> Self {
        Self { kind, urgent, what, todo: todo.into(), command: None, remedies: Vec::new() }
    }

    /// A problem whose `todo` describes these remedies.
    pub fn with_remedies(kind: Kind, urgent: bool, what: String, remedies: impl Into<Vec<Remedy>>) -> Self {
        let remedies = remedies.into();
        Self { kind, urgent, what, todo: remedy::in_words(&remedies), command: None, remedies }
    }

    /// A problem with the remedy of its kind.
    pub fn of(kind: Kind, urgent: bool, what: String) -> Self {
        Self::new(kind, urgent, what, kind.remedy())
    }

    pub fn with_command(self, command: impl Into<String>) -> Self {
        Self { command: Some(command.into()), ..self }
    }
}

/// The voters, and those that this node can reach.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quorum {
    pub voters: BTreeSet<NodeId>,
    /// Those that this node is connected to, and itself, if they run with the data directory that has the vote.
    pub reachable: BTreeSet<NodeId>,
    pub controller: Option<NodeId>,
    /// How long there has been no controller.
    pub without_controller: Duration,
    /// Nodes with a new data directory that has no vote yet. That of the former one still counts for the majority.
    pub without_new_vote: BTreeSet<NodeId>,
    /// This node, if it may not join because its former data directory has the only copy of records.
    pub kept_out: Option<NodeId>,
    /// Nodes of earlier releases keep this one from serving.
    pub awaits_migration: bool,
}

impl Quorum {
    pub fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// How many reachable voters may fail without loss of the majority.
    pub fn to_spare(&self) -> usize {
        self.reachable.len().saturating_sub(self.majority())
    }

    /// Whether so many voters run with other data directories that the remaining ones are no majority.
    pub fn is_lost(&self) -> bool {
        let replaced = self.without_new_vote.difference(&self.reachable).count();
        self.controller.is_none() && replaced > 0 && self.voters.len().saturating_sub(replaced) < self.majority()
    }

    fn missing(&self) -> BTreeSet<NodeId> {
        self.voters.difference(&self.reachable).copied().collect()
    }
}

/// A broker, as this node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeFacts {
    /// The address for clients.
    pub address: String,
    /// Why it does not answer, if so.
    pub silent: Option<String>,
    /// The total and the free bytes of its device, if known.
    pub device: Option<(u64, u64)>,
}

/// A node that this one has no connection to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unconnected {
    pub node: NodeId,
    /// What the connection is for: `raft` or `replication`.
    pub plane: &'static str,
    pub transport: &'static str,
    pub address: String,
    pub why: Option<String>,
    /// Whether `why` shows that the node runs, and that TLS fails.
    pub is_of_tls: bool,
}

/// A consumer group with a lag.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupFacts {
    pub name: String,
    pub has_members: bool,
    /// The number of records that it has not read.
    pub lag: i64,
    /// Earlier lags with their times, in milliseconds since 1970; `None` where it was not known.
    pub history: Vec<(i64, Option<i64>)>,
}

/// A compacted log of this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionFacts {
    /// The topic and the number of the partition, as in `orders-3`.
    pub partition: String,
    /// How long it has been due.
    pub due_for: Duration,
    /// It cannot be compacted.
    pub is_blocked: bool,
    /// The cause is a batch with a right checksum whose records cannot be decoded. No repair changes that.
    pub has_invalid_batch: bool,
}

/// A certificate of this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateFacts {
    /// The configuration key of its file.
    pub key: String,
    /// It is shown to clients, not to other nodes.
    pub for_clients: bool,
    /// Negative after the expiry.
    pub days_left: i64,
    /// What happens after the expiry.
    pub consequence: &'static str,
    /// If the file lists clients' certificates, the subject of the one that expires first.
    pub subject: Option<String>,
}

/// What a node knows about its cluster at one time.
#[derive(Debug)]
pub struct Facts<'a> {
    pub node: NodeId,
    pub now_ms: i64,
    pub image: &'a Image,
    /// Why this node does not serve clients, if so.
    pub not_ready: Option<String>,
    /// `None` for a single broker without a cluster.
    pub quorum: Option<Quorum>,
    pub nodes: BTreeMap<NodeId, NodeFacts>,
    pub unconnected: Vec<Unconnected>,
    pub other_transports: Vec<OtherTransport>,
    /// The transport of this node's replication links, or "mixed".
    pub replication_transport: &'static str,
    /// Why brokers should not lead.
    pub demotion_reasons: Arc<DemotionReasons>,
    pub logs: LogFacts,
    pub groups: Vec<GroupFacts>,
    pub compactions: Vec<CompactionFacts>,
    pub remote: RemoteFacts,
    pub certificates: Vec<CertificateFacts>,
    /// The age of the oldest open transaction that this node coordinates, and the longest that one may take.
    pub oldest_transaction: Duration,
    pub transaction_max: Duration,
    /// The addresses and users whose logins wait on this node, because many passwords were wrong. No user: all at the address.
    pub waiting_logins: Vec<(IpAddr, Option<String>)>,
    /// How long this node has supported levels of features that are not finalized.
    pub unfinalized_for: Duration,
    /// The open file descriptors of this process, and its limit.
    pub descriptors: Option<(u64, u64)>,
    /// With less free space, a broker refuses writes.
    pub free_bytes_min: u64,
    /// The command that shows the state of the cluster.
    pub status_command: String,
}

impl Facts<'_> {
    /// Without a controller, the metadata about replicas and brokers may be out of date.
    fn has_controller(&self) -> bool {
        self.quorum.as_ref().is_none_or(|quorum| quorum.controller.is_some())
    }

    fn is_down(&self, node: NodeId) -> bool {
        self.image.broker(node).is_some_and(|broker| broker.fenced)
    }

    /// Whether the node has reported that it cannot use this log.
    fn is_offline(&self, node: NodeId, log: LogId) -> bool {
        self.image.broker(node).is_some_and(|broker| broker.offline.binary_search(&log).is_ok())
    }
}

/// The problem that this node does not serve. Before the broker has started, no other problem can be found.
pub fn not_ready(why: &str, quorum: Option<&Quorum>, status_command: &str) -> Problem {
    let lacks = quorum.map_or(0, |quorum| quorum.majority().saturating_sub(quorum.reachable.len()));
    let kind = match quorum {
        Some(quorum) if quorum.controller.is_none() => Kind::NoController,
        _ => Kind::NotReady,
    };
    let remedies = match quorum {
        Some(quorum) if quorum.awaits_migration => {
            vec![Remedy::inspect(
                "Stop all nodes and start them with this release, or return this node to its former one.",
            )]
        }
        Some(&Quorum { kept_out: Some(node), .. }) => {
            vec![Remedy::StartWithFormerDirectory { nodes: [node].into() }, Remedy::ReplaceNode { node }]
        }
        Some(quorum) if quorum.is_lost() => {
            vec![Remedy::StartWithFormerDirectory { nodes: quorum.without_new_vote.clone() }, Remedy::Recover]
        }
        Some(quorum) if lacks > 0 => {
            vec![
                Remedy::StartVoters { nodes: &quorum.missing() - &quorum.without_new_vote, count: lacks },
                Remedy::Recover,
            ]
        }
        _ => vec![Remedy::wait(Kind::NotReady.remedy())],
    };
    Problem::with_remedies(kind, true, format!("This broker does not serve: {why}"), remedies)
        .with_command(status_command)
}

/// The problems that one node finds without asking the others for theirs, urgent ones first.
pub fn find(facts: &Facts<'_>) -> Vec<Problem> {
    let mut found = of_cluster(facts, &[facts.node].into());
    found.extend(of_node(facts));
    found.sort_by_key(|problem| (!problem.urgent, problem.kind));
    found
}

/// The problems that each node can find. The nodes in `reporting` have sent the result of [`of_node`]. For the others, their disks
/// and offline logs are judged from outside.
pub fn of_cluster(facts: &Facts<'_>, reporting: &BTreeSet<NodeId>) -> Vec<Problem> {
    let mut found = Vec::new();
    if facts.has_controller() {
        partitions::find(facts, &mut found);
        brokers::find(facts, &mut found);
        demotion_reasons::find(facts, &mut found);
        racks::find(facts, &mut found);
        found.extend(of_mirrors(&MirrorFacts::all(facts.image), Timestamp(facts.now_ms)));
        found.extend(mirrors::of_acls(facts.image));
        found.extend(mirrors::of_restores(facts.image));
    }
    transports::find(facts, &mut found);
    for node in facts.image.brokers().keys().filter(|node| !reporting.contains(node)) {
        logs::find_offline(facts, *node, &mut found);
        demotion_reasons::find_lack_of_space(facts, *node, &mut found);
    }
    found
}

/// The problems that only this node can find, or that it can describe best.
pub fn of_node(facts: &Facts<'_>) -> Vec<Problem> {
    let mut found = Vec::new();
    if let Some(why) = &facts.not_ready {
        let problem = not_ready(why, facts.quorum.as_ref(), &facts.status_command);
        found.push(Problem { what: format!("Node {} does not serve: {why}", facts.node), ..problem });
    }
    brokers::find_unconnected(facts, &mut found);
    logs::find_offline(facts, facts.node, &mut found);
    logs::find(facts, &mut found);
    demotion_reasons::find_lack_of_space(facts, facts.node, &mut found);
    own::find(facts, &mut found);
    remote::find(facts, &mut found);
    upgrade::find(facts, &mut found);
    found
}
