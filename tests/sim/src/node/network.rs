//! The connections of a node, as its host sees them.

use super::observed::Reporter;
use crate::net::{Outgoing, Reachable};
use async_trait::async_trait;
use chronik_cluster::quorum::network::RaftNetwork;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::raft::{Member, MemberDirectories};
use chronik_core::pending::{Done, Started};
use chronik_core::raft_transport::{Message, Peer, RaftTransport};
use chronik_core::replication::{self, ReplicationChannel};
use chronik_link::handshake::Replaced;
use chronik_runtime::{Runtime, lock};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Time to connect to a node and to learn who it is.
const IDENTIFIES_WITHIN: Duration = Duration::from_millis(5);

/// The connections for metadata.
pub struct SimNetwork {
    reporter: Reporter,
    reachable: Arc<Reachable>,
    runtime: Runtime,
    own: Member,
    member_directories: Mutex<MemberDirectories>,
    replaced: Mutex<Option<Replaced>>,
    is_removed: AtomicBool,
    cluster_id: Mutex<String>,
}

impl SimNetwork {
    pub fn new(reporter: Reporter, reachable: Arc<Reachable>, runtime: Runtime, own: Member) -> Arc<Self> {
        Arc::new(Self {
            reporter,
            reachable,
            runtime,
            own,
            member_directories: Mutex::default(),
            replaced: Mutex::default(),
            is_removed: AtomicBool::new(false),
            cluster_id: Mutex::default(),
        })
    }

    pub fn own(&self) -> &Member {
        &self.own
    }

    /// The data directories that this node knows.
    pub fn member_directories(&self) -> MemberDirectories {
        lock(&self.member_directories).clone()
    }

    /// Receives what another node knows about this node's data directory.
    pub fn inform(&self, from: NodeId, known: &MemberDirectories) -> bool {
        let (node, directory) = (self.own.node(), self.own.directory_id());
        let (member_directories, told) = (self.member_directories(), known.told(node));
        self.is_removed.fetch_or(member_directories.is_removed(&told), Ordering::Relaxed);
        let replaced = member_directories.replaced_by(node, directory, &told);
        if let Some(directory_id) = replaced {
            lock(&self.replaced).get_or_insert(Replaced { directory_id, reported_by: from });
        }
        replaced.is_some()
    }
}

impl RaftTransport for SimNetwork {
    fn send(&self, to: NodeId, message: Message) {
        if !self.reporter.is_former.load(Ordering::Relaxed) {
            self.reachable.send(Outgoing::Raft { from: self.own.node(), to, message });
        }
    }

    /// All nodes know each other.
    fn set_peers(&self, _: Vec<Peer>) {}
}

#[async_trait]
impl RaftNetwork for SimNetwork {
    fn is_up(&self, node: NodeId) -> bool {
        self.reachable.is_up(self.own.node(), node)
    }

    fn earlier_releases(&self) -> BTreeMap<NodeId, String> {
        BTreeMap::new()
    }

    fn announced(&self, _: NodeId, _: &[u8; 16]) -> Option<String> {
        None
    }

    async fn identify_node(&self, at: &Peer) -> Option<(NodeId, [u8; 16])> {
        self.runtime.sleep(IDENTIFIES_WITHIN).await;
        self.reachable.at(&at.address)
    }

    fn set_member_directories(&self, member_directories: MemberDirectories) {
        *lock(&self.member_directories) = member_directories;
    }

    fn cluster_id(&self) -> String {
        lock(&self.cluster_id).clone()
    }

    fn set_cluster_id(&self, id: &str) {
        *lock(&self.cluster_id) = id.to_owned();
    }

    fn replaced(&self) -> Option<Replaced> {
        lock(&self.replaced).clone()
    }

    fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Relaxed)
    }
}

/// The connections for records.
pub struct SimChannel {
    pub reporter: Reporter,
    pub reachable: Arc<Reachable>,
    /// Set if lanes are slow.
    pub runtime: Option<chronik_runtime::Runtime>,
}

/// How long a slow lane keeps the permit of a message.
const LANE_DELAY: std::time::Duration = std::time::Duration::from_micros(300);

impl ReplicationChannel for SimChannel {
    fn send(&self, to: NodeId, log: LogId, message: replication::Message) {
        if !self.reporter.is_former.load(Ordering::Relaxed) {
            self.reachable.send(Outgoing::Replication { from: self.reporter.node, to, log, message });
        }
    }

    fn passes_large_packets(&self, to: NodeId, _: Done<Option<bool>>) -> Started<Option<bool>> {
        let (net, from) = (&self.reachable, self.reporter.node);
        Started::Now(net.is_up(from, to).then(|| !net.loses_large_packets(from, to)))
    }

    fn send_with_permit(&self, to: NodeId, log: LogId, message: replication::Message, permit: replication::Permit) {
        self.send(to, log, message);
        if let Some(runtime) = self.runtime.clone() {
            runtime.clone().spawn(async move {
                runtime.sleep(LANE_DELAY).await;
                drop(permit);
            });
        }
    }
}
