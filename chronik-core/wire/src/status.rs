//! The status of a cluster as one node sees it: the JSON of `/cluster` and `/cluster/links`. Earlier releases lack some fields.

use crate::reports;
use chronik_core::metadata::Image;
use chronik_core::partition::mirrored::State;
use chronik_core::problems::{MirrorFacts, Remedy};
use chronik_core::time::Timestamp;
use serde_json::Value;
use std::collections::BTreeMap;

reports! {
    pub struct Status {
        /// `None` while the node waits for its cluster.
        pub cluster_id: Option<String>,
        pub node: i32,
        pub alone: bool,
        /// The addresses at which this node listens for clients, and those that all nodes advertise.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub client_addresses: Vec<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub quorum: Option<Quorum>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub upgrade: Option<Upgrade>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub problems: Option<Vec<Problem>>,
        /// The nodes whose own problems are missing in `problems`.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub not_asked: Vec<NotAsked>,
        /// The disks of the nodes that have answered.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub disks: Vec<crate::operations::disks::Disk>,
        /// The groups with the greatest lag, as the page gets them.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub groups: Option<Vec<Value>>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub mirrors: Vec<MirrorStatus>,
        #[serde(flatten, skip_serializing_if = "Cluster::is_unknown")]
        pub cluster: Cluster,
    }

    /// What a node knows when it has joined its cluster.
    pub struct Cluster {
        pub controller: Option<i32>,
        pub term: u64,
        pub committed: u64,
        pub nodes: Vec<Node>,
        pub raft: Vec<Member>,
        pub raft_peers: Vec<Peer>,
        pub replication_peers: Vec<Peer>,
        /// By plane.
        pub transport_rules: BTreeMap<String, Option<String>>,
        pub links: Option<Vec<Link>>,
        pub protocol_revision: u32,
        pub cut_links: Vec<[i32; 2]>,
        pub partitions: usize,
        pub not_in_sync: Vec<NotInSync>,
        /// The number of topics that have a partition with one replica.
        pub unreplicated_topics: usize,
        /// The names of the first ones.
        pub unreplicated_examples: Vec<String>,
        /// Details of this node's partitions, which no command interprets.
        pub waiting_to_be_committed: Vec<Value>,
        pub not_following: Vec<Value>,
    }

    /// A mirrored topic.
    pub struct MirrorStatus {
        pub topic: String,
        pub state: String,
        pub since_ms: i64,
        /// Why it has stopped.
        pub reason: Option<String>,
        /// Why copying fails now.
        pub trouble: Option<String>,
        pub source: String,
        pub source_cluster_id: String,
        pub source_changes: Vec<String>,
        /// The time of the copier's last report.
        pub reported_ms: Option<i64>,
        /// The offsets that were not copied then. `None` after a switch.
        pub lag: Option<u64>,
        /// For these four, see [`MirrorFacts`]. They are zero in the states that they do not concern.
        pub lag_seconds: u64,
        pub silent_seconds: u64,
        pub paused_seconds: u64,
        pub written_at_source: u64,
        pub groups_on_both_sides: Vec<String>,
    }

    pub struct Quorum {
        pub trouble: Option<String>,
        pub voters: Vec<i32>,
        pub voters_reachable: Vec<i32>,
        pub voters_to_spare: usize,
        pub without_controller_ms: u64,
    }

    pub struct Problem {
        pub problem: String,
        pub alert: Option<String>,
        pub urgent: bool,
        pub what: String,
        pub todo: String,
        pub command: Option<String>,
        /// Each is a [`Remedy`] of the node that has found the problem, which may run a later release.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub remedies: Vec<Value>,
    }

    pub struct NotAsked {
        pub node: i32,
        pub why: String,
    }

    pub struct Node {
        pub node: i32,
        pub epoch: i64,
        pub fenced: bool,
        pub stopping: bool,
        pub drained: bool,
        pub rack: Option<String>,
        pub failed_logs: usize,
        /// Why it should not lead.
        pub obstacles: Vec<String>,
    }

    /// A data directory in Raft.
    pub struct Member {
        pub node: i32,
        pub address: String,
        pub role: String,
        pub former_disk: bool,
        pub lag: Option<u64>,
        pub active: Option<bool>,
    }

    pub struct Peer {
        pub node: i32,
        pub address: String,
        pub transport: String,
        pub encrypted: bool,
        pub up: bool,
        pub round_trip_us: Option<u64>,
        pub trouble: Option<String>,
        pub protocol_revision: Option<u32>,
        pub path: Option<Path>,
    }

    /// What the transport reports about a session, in the direction to the peer.
    #[derive(Copy, PartialEq, Eq)]
    pub struct Path {
        pub round_trip_us: u64,
        pub window_bytes: u64,
        pub sent_packets: u64,
        pub lost_packets: u64,
        pub sent_bytes: u64,
        pub retransmitted_bytes: u64,
    }

    pub struct Link {
        pub plane: String,
        pub nodes: [i32; 2],
        pub transport: String,
        pub encrypted: bool,
        pub wanted: String,
        /// Why it cannot change.
        pub why: Option<String>,
        pub changing: bool,
        /// Why the transport in the file of one of its nodes has no effect.
        pub ignored: Option<String>,
    }

    pub struct NotInSync {
        pub topic: String,
        pub internal: Option<bool>,
        pub partition: i32,
        pub leader: Option<i32>,
        pub replicas: Vec<i32>,
        pub adding: Vec<i32>,
        pub in_sync: Vec<i32>,
        pub eligible: Vec<i32>,
    }

    pub struct Upgrade {
        pub nodes: Vec<Release>,
        pub unfinalized: Vec<Feature>,
        pub since_ms: Option<i64>,
        pub summary: String,
        pub todo: Option<String>,
    }

    pub struct Release {
        pub node: i32,
        pub release: Option<String>,
        pub commit: Option<String>,
        pub protocol_revision: Option<u32>,
    }

    pub struct Feature {
        pub feature: String,
        pub level: i16,
        pub latest: i16,
        pub enables: String,
        pub permanent: bool,
        /// The nodes whose releases lack the latest level.
        pub lacking: Vec<i32>,
    }

    /// The tests of all transports on one plane.
    pub struct Probes {
        pub plane: String,
        pub probes: Vec<Probe>,
        pub not_checked_from: Vec<i32>,
    }

    pub struct Probe {
        pub from: i32,
        pub to: i32,
        pub transport: String,
        pub round_trip_us: Option<u64>,
        pub mtu_bytes: Option<u32>,
        pub failure: Option<String>,
    }
}

impl Problem {
    /// The remedies that this release knows, in their order.
    pub fn known_remedies(&self) -> Vec<Remedy> {
        self.remedies.iter().filter_map(|remedy| serde::Deserialize::deserialize(remedy).ok()).collect()
    }
}

impl Cluster {
    /// Every node of this release that has joined its cluster reports links.
    fn is_unknown(&self) -> bool {
        self.links.is_none()
    }
}

impl MirrorStatus {
    pub fn of(facts: &MirrorFacts<'_>, now: Timestamp) -> Self {
        let mirror = facts.mirror;
        Self {
            topic: facts.name.to_owned(),
            state: mirror.state.to_string(),
            since_ms: mirror.since.0,
            reason: (mirror.state == State::Stopped).then(|| mirror.reason.clone()),
            trouble: facts.trouble(now).map(str::to_owned),
            source: mirror.source.addresses.clone(),
            source_cluster_id: mirror.source.cluster_id.clone(),
            source_changes: mirror.source_changes.iter().map(ToString::to_string).collect(),
            reported_ms: facts.seen.map(|seen| seen.at.0),
            lag: facts.seen.filter(|_| mirror.state.is_before_switch()).map(|seen| seen.lag()),
            lag_seconds: facts.behind_for().as_secs(),
            silent_seconds: facts.silent_for(now).as_secs(),
            paused_seconds: facts.paused_for(now).as_secs(),
            written_at_source: facts.written_at_source(),
            groups_on_both_sides: facts.groups_on_both_sides(now).to_vec(),
        }
    }

    /// All mirrored topics by name; those that never follow again come last.
    pub fn all(image: &Image, now: Timestamp) -> Vec<Self> {
        let mut all = MirrorFacts::all(image);
        all.sort_by_key(|it| it.mirror.state.is_final());
        all.iter().map(|it| Self::of(it, now)).collect()
    }
}
