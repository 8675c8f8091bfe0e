//! Whether the cluster has a controller, as this node sees it: for `/readyz`, the status, metrics and the log.
//!
//! A node without a controller has old metadata. It reports this, and for how long it has lasted.
//! It also reports why a node cannot join its cluster.

use super::status::numbers;
use chronik_cluster::quorum::node::QuorumStatus;
use chronik_config::Config;
use chronik_core::ids::NodeId;
use chronik_core::problems::Quorum;
use chronik_core::{OLDEST_PEER_RELEASE, RELEASE, release_numbers};
use chronik_link::raft::RaftLanes;
use chronik_runtime::clock::Clock;
use chronik_runtime::{lock, watch};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// The controller may be missing for this many election timeouts before the node reports a problem: an election takes
/// up to two of them.
const ELECTION_TIMEOUTS: u32 = 3;
/// How often the state is checked for the log.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

struct Sources {
    transport: Arc<RaftLanes>,
    status: watch::Receiver<QuorumStatus>,
}

/// Observes the Raft group from the start of the process, also before the node is in a cluster.
pub struct QuorumMonitor {
    own: NodeId,
    clock: Clock,
    /// How long the controller may be missing before the node reports a problem.
    grace: Duration,
    configured: BTreeSet<NodeId>,
    /// What the node waits for while it is not in a cluster yet.
    waits_for: Mutex<Option<String>>,
    sources: OnceLock<Sources>,
}

impl QuorumMonitor {
    pub fn new(config: &Config, clock: Clock) -> Self {
        Self {
            own: NodeId(config.node.id),
            clock,
            grace: config.raft.election_timeout_ms.duration() * ELECTION_TIMEOUTS,
            configured: config.cluster.voters.0.iter().map(|voter| NodeId(voter.node)).collect(),
            waits_for: Mutex::default(),
            sources: OnceLock::new(),
        }
    }

    /// Sets the sources of the state, which exist once the Raft transport runs.
    pub(super) fn set_sources(&self, transport: Arc<RaftLanes>, status: watch::Receiver<QuorumStatus>) {
        let _ = self.sources.set(Sources { transport, status });
    }

    pub(super) fn set_waits_for(&self, waits_for: Option<String>) {
        *lock(&self.waits_for) = waits_for;
    }

    pub fn quorum(&self) -> Quorum {
        let Some(Sources { transport, status }) = self.sources.get() else {
            return Quorum { voters: self.configured.clone(), ..Quorum::default() };
        };
        let status = status.borrow();
        let known: BTreeSet<NodeId> =
            status.members.iter().filter(|(_, votes)| *votes).map(|(member, _)| member.node()).collect();
        let voters = if known.is_empty() { self.configured.clone() } else { known };
        let directory = |node: &NodeId| match *node == self.own {
            true => Some(transport.identity().directory_id),
            false => transport.hub().session(*node).map(|session| session.peer.directory_id),
        };
        let has_vote = |directory: [u8; 16]| {
            let mut members = status.members.iter();
            status.members.is_empty() || members.any(|(member, votes)| *votes && *member.directory_id() == directory)
        };
        let has_new_directory = |node: &NodeId| {
            directory(node).is_some_and(|directory| !has_vote(directory))
                || status.members.iter().any(|(member, votes)| !votes && member.node() == *node)
        };
        let is_reached = |node: &NodeId| directory(node).is_some_and(has_vote);
        let now = self.clock.now().monotonic;
        Quorum {
            reachable: voters.iter().copied().filter(is_reached).collect(),
            without_new_vote: voters.iter().copied().filter(has_new_directory).collect(),
            voters,
            awaits_migration: !status.earlier_releases.is_empty(),
            kept_out: status.lacks_only_copy.then_some(self.own),
            controller: status.role.leader.filter(|_| status.silent_since.is_none()),
            without_controller: status.silent_since.map_or(Duration::ZERO, |since| now.0.saturating_sub(since.0)),
        }
    }

    /// Why this node is not ready as a member of the cluster, if so.
    pub fn trouble(&self) -> Option<String> {
        let waits_for = lock(&self.waits_for).clone();
        if let Some(waits_for) = waits_for {
            return Some(waits_for + &self.unreachable());
        }
        let (refusal, is_older_copy, is_blank) = self.sources.get().map_or((None, false, false), |seen| {
            let status = seen.status.borrow();
            (status.refusal.clone(), status.is_older_copy, status.members.is_empty())
        });
        let refusal = refusal.map(|why| format!("this node may not join the cluster: {why}"));
        if let Some(why) = self.other_cluster().or_else(|| self.earlier_releases()) {
            return Some(why);
        }
        if is_older_copy {
            return Some(format!(
                "the data directory is an older copy of that of node {0}, and has no vote. It joins when the other voters have a \
                 controller, and no other process runs as node {0}. A further node needs an empty data directory and its own \
                 node.id{1}",
                self.own,
                refusal.map_or_else(|| self.unreachable(), |why| format!("; {why}"))
            ));
        }
        if refusal.is_some() {
            return refusal;
        }
        let quorum = self.quorum();
        if quorum.controller.is_some() || quorum.without_controller < self.grace {
            return None;
        }
        if is_blank {
            return Some(format!(
                "no controller: this node has a new data directory, and joins when the other voters have a majority. Their status \
                 says more{}",
                self.unreachable()
            ));
        }
        let (reachable, voters) = (quorum.reachable.len(), quorum.voters.len());
        let what = if reachable < quorum.majority() { "no majority" } else { "no controller" };
        let new = quorum.without_new_vote.difference(&quorum.reachable);
        let new: Vec<_> =
            new.map(|node| format!("; node {node} runs with another data directory, which has no vote")).collect();
        let lost = if quorum.is_lost() { ". Waiting does not help: see `chronik cluster recover --help`" } else { "" };
        Some(format!("{what}: {reachable} of {voters} voters reachable{}{}{lost}", self.unreachable(), new.concat()))
    }

    /// This node was started with the data of an earlier release, while other nodes still run one.
    fn earlier_releases(&self) -> Option<String> {
        let earlier = self.sources.get()?.status.borrow().earlier_releases.clone();
        let oldest = earlier.values().map(|release| release_numbers(release)).min()?;
        let named = |(node, release): (&NodeId, &String)| match release.as_str() {
            "" => format!("node {node} runs an early release"),
            release => format!("node {node} runs {release}"),
        };
        let can_roll = oldest >= release_numbers(OLDEST_PEER_RELEASE);
        let then =
            if can_roll { ", run `chronik cluster upgrade --finalize` of that release, and upgrade again" } else { "" };
        Some(format!(
            "{}, and this cluster cannot be upgraded node by node: that needs a finalized {OLDEST_PEER_RELEASE}. Nothing was \
             migrated. Stop all nodes, and start them with {RELEASE}. Or return this node to its former release{then}",
            Vec::from_iter(earlier.iter().map(named)).join(", ")
        ))
    }

    /// Most of the configured voters belong to another cluster: this node has a data directory of the wrong cluster.
    fn other_cluster(&self) -> Option<String> {
        let identity = self.sources.get()?.transport.identity();
        let strangers = identity.strangers();
        let voters: Vec<&String> = self.configured.iter().filter_map(|node| strangers.get(node)).collect();
        // After a recovery, a single node of the same cluster has a later history.
        let own = identity.cluster_id();
        let recovered = voters.iter().find(|theirs| theirs.starts_with(&own) && self.quorum().controller.is_none());
        let theirs = recovered.or(voters.first().filter(|_| voters.len() > self.configured.len() / 2))?;
        Some(format!(
            "the data directory of this node belongs to cluster {own}, and the nodes of cluster.voters to cluster {theirs}: \
             set node.data_dir to a directory of that cluster, or to an empty one"
        ))
    }

    /// The other nodes without a connection and the reasons, in parentheses.
    fn unreachable(&self) -> String {
        let status = self.sources.get().map(|seen| seen.transport.status()).unwrap_or_default();
        // Nodes that were removed may still be in the configuration.
        let voters = self.quorum().voters;
        let down = status.into_iter().filter(|peer| !peer.is_up && voters.contains(&peer.node)).map(|peer| {
            let why = peer.trouble.unwrap_or_else(|| "not connected yet".into());
            format!("node {} at {}: {why}", peer.node, peer.address)
        });
        let down: Vec<String> = down.collect();
        if down.is_empty() { String::new() } else { format!(" ({})", down.join("; ")) }
    }

    /// The `quorum` part of `/cluster`, also before the node has joined.
    pub fn status(&self) -> Value {
        json!(self.report())
    }

    pub fn report(&self) -> chronik_wire::status::Quorum {
        let quorum = self.quorum();
        chronik_wire::status::Quorum {
            trouble: self.trouble(),
            voters: numbers(&quorum.voters),
            voters_reachable: numbers(&quorum.reachable),
            voters_to_spare: quorum.to_spare(),
            without_controller_ms: quorum.without_controller.as_millis() as u64,
        }
    }

    /// The trouble that the log reports. A node that has just started needs some time to find its cluster.
    fn trouble_to_log(&self, running_for: Duration) -> Option<String> {
        if running_for < self.grace && (lock(&self.waits_for).is_some() || self.earlier_releases().is_some()) {
            return None;
        }
        self.trouble()
    }

    /// Logs when a problem begins and when it ends.
    pub async fn watch(self: Arc<Self>) {
        let started = Instant::now();
        let mut began: Option<Instant> = None;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            match (self.trouble_to_log(started.elapsed()), began) {
                (Some(why), None) => {
                    tracing::warn!("{why}; meanwhile no topic, configuration or leader changes");
                    began = Some(Instant::now());
                }
                (None, Some(since)) if self.quorum().controller.is_some() => {
                    let controller = self.quorum().controller.map_or(-1, |node| node.0);
                    let seconds = since.elapsed().as_secs();
                    tracing::info!("node {controller} is the controller: there is a majority again after {seconds} s");
                    began = None;
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_time_to_find_its_cluster_before_it_warns() {
        let monitor = QuorumMonitor::new(&Config::default(), Clock::start());
        monitor.set_waits_for(Some("it waits".into()));
        assert_eq!(monitor.trouble().as_deref(), Some("it waits"), "it is not ready meanwhile");
        assert_eq!(monitor.trouble_to_log(CHECK_INTERVAL), None);
        assert_eq!(monitor.trouble_to_log(monitor.grace).as_deref(), Some("it waits"));
    }
}
