//! The status of a cluster as one node sees it: the JSON of `/cluster` and `/cluster/links`. Earlier releases lack some fields.

use crate::reports;
use serde_json::Value;
use std::collections::BTreeMap;

reports! {
    pub struct Status {
        /// `None` while the node waits for its cluster.
        pub cluster_id: Option<String>,
        pub node: i32,
        pub alone: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub quorum: Option<Quorum>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub upgrade: Option<Upgrade>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub problems: Option<Vec<Problem>>,
        /// The groups with the greatest lag, as the page gets them.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub groups: Option<Vec<Value>>,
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
        /// Details of this node's partitions, which no command interprets.
        pub waiting_to_be_committed: Vec<Value>,
        pub not_following: Vec<Value>,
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

impl Cluster {
    /// Every node of this release that has joined its cluster reports links.
    fn is_unknown(&self) -> bool {
        self.links.is_none()
    }
}
