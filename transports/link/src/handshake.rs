//! The handshake of a lane: identifies the nodes and checks that they may connect.
//!
//! The node that dialled sends its identity and the node that it wants to reach ([`Hello`]). The other node replies
//! with its own identity or the reason for a refusal. **Data from a peer is not trusted before the handshake is
//! complete.** Afterwards the peer's node id matches its certificate if TLS is used, and the peer belongs to the same
//! cluster or to none yet. The size of the messages is limited here, and the duration by the caller.

use crate::commit;
use crate::link::{Endpoint, Frame, Lane, LaneClass, LinkError};
use crate::lock;
pub use chronik_core::RELEASE;
use chronik_core::ids::{NodeId, Offset};
use chronik_core::metadata::raft::{MemberDirectories, Told};
pub use chronik_core::raft_transport::Replaced;
use chronik_core::{OLDEST_PEER_RELEASE, release_numbers};
pub use chronik_proto_cluster::frames::{HELLO, PING, PONG, WELCOME};
pub use chronik_proto_cluster::greeting::PROTOCOL_REVISION;
use chronik_proto_cluster::greeting::{Hello, PROTOCOL_VERSION, Welcome};
use prost::Message;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The number of the first frame, to detect connections that are not from a node.
const MAGIC: u64 = u64::from_be_bytes(*b"CHRONIK\x01");
/// Maximum number of nodes of other clusters that are remembered.
const STRANGERS_MAX: usize = 64;
/// How long a refused node counts as running. Nodes dial each other once a second.
const REFUSED_FOR: Duration = Duration::from_secs(10);
/// Maximum number of lanes of a session.
const LANES_MAX: u32 = 64;
/// The version that another node names is cut to this length.
const RELEASE_CHARS_MAX: usize = 64;

/// The two planes between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Plane {
    Raft,
    Replication,
}

impl Plane {
    pub fn name(self) -> &'static str {
        match self {
            Plane::Raft => "raft",
            Plane::Replication => "replication",
        }
    }

    /// The purpose of a lane, by its number.
    pub fn class(self, lane: u32) -> LaneClass {
        match (self, lane) {
            (Plane::Raft, 0) => LaneClass::Control,
            (Plane::Raft, 1) => LaneClass::Append,
            (Plane::Raft, _) => LaneClass::Bulk,
            (Plane::Replication, lane) => LaneClass::Replication(lane as u8),
        }
    }
}

/// This node's identity, and what is currently known about the cluster.
#[derive(Clone, Debug)]
pub struct Identity {
    pub node: NodeId,
    pub directory_id: [u8; 16],
    pub plane: Plane,
    /// The node's address on this plane; empty if not given.
    pub address: String,
    /// See [`Peer::process`].
    process: u64,
    known: Arc<Mutex<Known>>,
}

#[derive(Clone, Debug)]
struct Known {
    cluster_id: String,
    broker_epoch: Offset,
    member_directories: MemberDirectories,
    replaced: Option<Replaced>,
    /// This node was removed from the quorum and may join again.
    removed: bool,
    /// The node that has refused this one as a clone.
    found_original: Option<NodeId>,
    /// Nodes whose data directories belong to other clusters, with the cluster ids that they sent last.
    strangers: BTreeMap<NodeId, String>,
    /// Nodes whose releases are too old, with their versions and the time of the last refusal.
    too_old: BTreeMap<NodeId, (String, Instant)>,
}

impl Identity {
    /// `cluster_id` is empty if the node does not belong to a cluster yet.
    pub fn new(
        node: NodeId,
        directory_id: [u8; 16],
        plane: Plane,
        cluster_id: String,
        broker_epoch: Option<Offset>,
    ) -> Self {
        let broker_epoch = broker_epoch.unwrap_or(Offset(-1));
        let known = Known {
            cluster_id,
            broker_epoch,
            member_directories: MemberDirectories::default(),
            replaced: None,
            removed: false,
            found_original: None,
            strangers: BTreeMap::new(),
            too_old: BTreeMap::new(),
        };
        let process = crate::hub::random().max(1);
        Self { node, directory_id, plane, address: String::new(), process, known: Arc::new(Mutex::new(known)) }
    }

    /// Also sends the node's address on this plane.
    pub fn at(mut self, address: String) -> Self {
        self.address = address;
        self
    }

    fn known(&self) -> Known {
        lock(&self.known).clone()
    }

    pub fn cluster_id(&self) -> String {
        self.known().cluster_id
    }

    /// Sets the cluster id. Existing sessions continue.
    pub fn set_cluster_id(&self, cluster_id: &str) {
        lock(&self.known).cluster_id = cluster_id.to_owned();
    }

    /// Updates the known data directories of the quorum's members, which are sent to the nodes concerned.
    pub fn set_member_directories(&self, member_directories: MemberDirectories) {
        let mut known = lock(&self.known);
        known.removed &= !member_directories.has(self.node, &self.directory_id);
        known.member_directories = member_directories;
    }

    /// Whether a node is a member of the quorum, with any data directory.
    pub fn is_member(&self, node: NodeId) -> bool {
        lock(&self.known).member_directories.has_node(node)
    }

    /// Whether a node with this data directory is a member of the quorum, as far as this node knows.
    pub fn takes_part(&self, node: NodeId, directory: &[u8; 16]) -> bool {
        lock(&self.known).member_directories.has(node, directory)
    }

    /// The directory that has replaced this node's, as reported by another member.
    pub fn replaced(&self) -> Option<Replaced> {
        lock(&self.known).replaced.clone()
    }

    /// Nodes of other clusters that have connected, with their cluster ids.
    pub fn strangers(&self) -> BTreeMap<NodeId, String> {
        lock(&self.known).strangers.clone()
    }

    /// Whether the peer belongs to the same cluster, or one of the two belongs to none yet. Records nodes of other
    /// clusters.
    fn shares_cluster(&self, peer: &Peer) -> bool {
        let mut known = lock(&self.known);
        let shares = known.cluster_id.is_empty() || peer.cluster_id.is_empty() || known.cluster_id == peer.cluster_id;
        if shares {
            known.strangers.remove(&peer.node);
        } else if known.strangers.len() < STRANGERS_MAX {
            known.strangers.insert(peer.node, peer.cluster_id.clone());
        }
        shares
    }

    /// The nodes that were just refused because their releases are too old, with their versions.
    pub(crate) fn refused_releases(&self) -> BTreeMap<NodeId, String> {
        let recent = self.known().too_old.into_iter().filter(|(_, (_, at))| at.elapsed() < REFUSED_FOR);
        recent.map(|(node, (release, _))| (node, release)).collect()
    }

    /// Refuses a peer whose release is too old, and records it.
    fn check_release(&self, Peer { node, release, .. }: &Peer) -> Result<(), String> {
        let too_old = &mut lock(&self.known).too_old;
        too_old.retain(|other, (_, at)| other != node && at.elapsed() < REFUSED_FOR);
        if release_numbers(release) >= release_numbers(OLDEST_PEER_RELEASE) {
            return Ok(());
        }
        if too_old.len() < STRANGERS_MAX {
            too_old.insert(*node, (release.clone(), Instant::now()));
        }
        let theirs = if release.is_empty() { "an early release" } else { release };
        Err(format!(
            "node {node} runs {theirs}, and node {} runs {RELEASE}, which works only with {OLDEST_PEER_RELEASE} or later: stop \
             all nodes of earlier releases, and start them with {RELEASE}",
            self.node
        ))
    }

    /// Whether another member has reported that this node was removed from the quorum.
    pub fn is_removed(&self) -> bool {
        lock(&self.known).removed
    }

    /// A node that has refused this process, because another running process has the same data directory.
    pub fn found_original(&self) -> Option<NodeId> {
        lock(&self.known).found_original
    }

    fn learn_from(&self, by: NodeId, told: &Told) {
        let mut known = lock(&self.known);
        known.removed |= known.member_directories.is_removed(told);
        if let Some(directory_id) = known.member_directories.replaced_by(self.node, &self.directory_id, told) {
            known.replaced = Some(Replaced { directory_id, reported_by: by });
        }
    }
}

/// The node at the other end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub node: NodeId,
    pub directory_id: [u8; 16],
    /// The offset of the node's registration; −1 if it is not registered yet.
    pub broker_epoch: Offset,
    /// Empty if the node does not belong to a cluster yet.
    pub cluster_id: String,
    /// The address that the node announces; empty if not given.
    pub address: String,
    /// The additions to the protocol that the node knows: see [`PROTOCOL_REVISION`].
    pub protocol_revision: u32,
    /// Its [`RELEASE`]; empty if not given.
    pub release: String,
    /// Its [`commit`]; empty if not given.
    pub commit: String,
    /// Random; differs between the processes that have used the data directory. Zero if not given.
    pub process: u64,
}

/// The position of a lane within a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub session: u64,
    pub lane: u32,
    pub lanes: u32,
    /// The lane only tests the transport. No session begins.
    pub is_probe: bool,
}

/// Why a handshake has failed.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    #[error(transparent)]
    Link(#[from] LinkError),
    /// The peer is not a node of chronik, or has sent an invalid message.
    #[error("invalid handshake: {0}")]
    InvalidHandshake(String),
    /// This node refuses the peer.
    #[error("{0}")]
    Refused(String),
    /// This node refuses a peer that has dialled.
    #[error("node {node}: {words}")]
    RefusedPeer { node: NodeId, words: String },
    /// The peer refuses this node.
    #[error("node {by} refuses: {words}")]
    RefusedBy { by: NodeId, words: String },
    #[error("no answer in time")]
    TimedOut,
    /// This node refuses a lane without TLS.
    #[doc(hidden)]
    #[error("{}", crate::tls::REQUIRED)]
    Plaintext,
    /// The peer has the certificate of another node.
    #[doc(hidden)]
    #[error("it says it is node {node}, and its certificate is node {certified}'s")]
    OtherCertificate { node: NodeId, certified: NodeId },
}

/// Sends [`Hello`] and returns the reply, including a refusal.
async fn exchange(lane: &mut Lane, own: &Identity, to: NodeId, place: Place) -> Result<Welcome, HandshakeError> {
    let Known { cluster_id, broker_epoch, member_directories, .. } = own.known();
    let Told { as_of, directories } = member_directories.told(to);
    let hello = Hello {
        protocol_version: PROTOCOL_VERSION,
        cluster_id,
        node_id: own.node.0,
        directory_id: own.directory_id.to_vec(),
        broker_epoch: broker_epoch.0,
        plane: own.plane.name().into(),
        transport: lane.transport.into(),
        session: place.session,
        lane: place.lane,
        lanes: place.lanes,
        to: to.0,
        address: own.address.clone(),
        your_directories: directories.iter().map(|directory| directory.to_vec()).collect(),
        as_of,
        protocol_revision: PROTOCOL_REVISION,
        is_probe: place.is_probe,
        release: RELEASE.into(),
        commit: commit::own().into(),
        process: own.process,
    };
    send(lane, HELLO, hello.encode_to_vec()).await?;
    receive(lane, WELCOME).await
}

/// Returns the id and data directory of the node that replies, even if it refuses the lane.
pub async fn identify_node(
    lane: &mut Lane,
    own: &Identity,
    to: NodeId,
    place: Place,
) -> Result<(NodeId, [u8; 16]), HandshakeError> {
    identify(lane, own, to, place).await.map(|peer| (peer.node, peer.directory_id))
}

/// Returns the node that replies, even if it refuses the lane.
pub(crate) async fn identify(
    lane: &mut Lane,
    own: &Identity,
    to: NodeId,
    place: Place,
) -> Result<Peer, HandshakeError> {
    let welcome = exchange(lane, own, to, place).await?;
    let node = NodeId(welcome.node_id);
    if node_of(lane).is_some_and(|certified| certified != node) {
        return Err(HandshakeError::Refused(format!("it says it is node {node}, and its certificate says otherwise")));
    }
    peer_of_welcome(&welcome)
}

/// Performs the handshake with a node that was dialled.
pub async fn greet(lane: &mut Lane, own: &Identity, to: &Endpoint, place: Place) -> Result<Peer, HandshakeError> {
    let welcome = exchange(lane, own, to.node, place).await?;
    // A different version is reported first.
    if let Some(certified) = node_of(lane).filter(|_| welcome.protocol_version == PROTOCOL_VERSION)
        && certified.0 != welcome.node_id
    {
        return Err(HandshakeError::OtherCertificate { node: NodeId(welcome.node_id), certified });
    }
    let peer = peer_of_welcome(&welcome);
    let Welcome { refusal, protocol_version, node_id, your_directories, as_of, is_clone, .. } = welcome;
    let (cluster_id, told) = (own.cluster_id(), told(your_directories, as_of));
    let is_known = same_version(protocol_version, NodeId(node_id), own)
        .and_then(|()| check_peer(node_of(lane), own, &cluster_id, peer.as_ref().map_err(ToString::to_string)?));
    if is_known.is_ok() {
        // Also after a refusal: the reason may be that this node was replaced.
        own.learn_from(NodeId(node_id), &told);
        if is_clone {
            lock(&own.known).found_original = Some(NodeId(node_id));
        }
    }
    if !refusal.is_empty() {
        let words = refusal.chars().filter(|c| !c.is_control()).collect();
        return Err(HandshakeError::RefusedBy { by: to.node, words });
    }
    is_known.map_err(HandshakeError::Refused)?;
    let peer = peer?;
    if peer.node != to.node {
        return Err(HandshakeError::Refused(format!("node {} answers where node {} should", peer.node, to.node)));
    }
    Ok(peer)
}

/// Performs the handshake with a node that has dialled. `admits` may refuse the peer with a reason, which can only be
/// sent now.
pub async fn answer(
    lane: &mut Lane,
    own: &Identity,
    admits: impl FnOnce(&Peer, Place) -> Result<(), String>,
) -> Result<(Peer, Place), HandshakeError> {
    let hello = receive(lane, HELLO).await?;
    welcome(lane, own, hello, false, admits).await
}

/// The first part of [`answer`]. Also returns the sender if it wants a session and has passed the checks of the handshake.
pub(crate) async fn receive_hello(lane: &mut Lane, own: &Identity) -> Result<(Hello, Option<Peer>), HandshakeError> {
    let hello: Hello = receive(lane, HELLO).await?;
    let checked = check_hello(&hello, node_of(lane), own, &own.cluster_id(), |_, _| Ok(()));
    Ok((hello, checked.ok().filter(|(_, place)| !place.is_probe).map(|(peer, _)| peer)))
}

/// The second part of [`answer`]. See [`Welcome::is_clone`].
pub(crate) async fn welcome(
    lane: &mut Lane,
    own: &Identity,
    hello: Hello,
    is_clone: bool,
    admits: impl FnOnce(&Peer, Place) -> Result<(), String>,
) -> Result<(Peer, Place), HandshakeError> {
    let Known { cluster_id, broker_epoch, member_directories, .. } = own.known();
    let checked = check_hello(&hello, node_of(lane), own, &cluster_id, admits);
    let Told { as_of, directories } = member_directories.told(NodeId(hello.node_id));
    let welcome = Welcome {
        refusal: checked.as_ref().err().cloned().unwrap_or_default(),
        protocol_version: PROTOCOL_VERSION,
        cluster_id,
        node_id: own.node.0,
        directory_id: own.directory_id.to_vec(),
        broker_epoch: broker_epoch.0,
        transport: lane.transport.into(),
        address: own.address.clone(),
        your_directories: directories.iter().map(|directory| directory.to_vec()).collect(),
        as_of,
        protocol_revision: PROTOCOL_REVISION,
        release: RELEASE.into(),
        commit: commit::own().into(),
        process: own.process,
        is_clone: is_clone && checked.is_err(),
    };
    send(lane, WELCOME, welcome.encode_to_vec()).await?;
    if checked.is_err() {
        lane.sender.finish().await;
    }
    checked.map_err(|words| HandshakeError::RefusedPeer { node: NodeId(hello.node_id), words })
}

/// The node that the other end's certificate names.
fn node_of(lane: &Lane) -> Option<NodeId> {
    lane.certified.as_ref().map(|certified| certified.node)
}

fn check_hello(
    hello: &Hello,
    certified: Option<NodeId>,
    own: &Identity,
    cluster_id: &str,
    admits: impl FnOnce(&Peer, Place) -> Result<(), String>,
) -> Result<(Peer, Place), String> {
    // Checked first, because fields may have another meaning in another version.
    same_version(hello.protocol_version, NodeId(hello.node_id), own)?;
    let Hello { directory_id, cluster_id: theirs, address, .. } = hello.clone();
    let peer = peer(hello.node_id, directory_id, hello.broker_epoch, theirs, address, &hello.release, &hello.commit);
    let Hello { protocol_revision, process, .. } = *hello;
    let peer = Peer { protocol_revision, process, ..peer.map_err(|why| why.to_string())? };
    if hello.plane != own.plane.name() {
        let (theirs, ours) = (&hello.plane, own.plane.name());
        return Err(format!(
            "this is the address of {ours}, and not of {theirs:?}: the configured addresses are mixed up"
        ));
    }
    check_peer(certified, own, cluster_id, &peer)?;
    own.learn_from(peer.node, &told(hello.your_directories.clone(), hello.as_of));
    if NodeId(hello.to) != own.node {
        return Err(format!(
            "this is node {}, and not node {}: the configured addresses are mixed up",
            own.node, hello.to
        ));
    }
    if hello.lanes == 0 || hello.lanes > LANES_MAX || hello.lane >= hello.lanes {
        return Err(format!("there is no lane {} of {}", hello.lane, hello.lanes));
    }
    let place = Place { session: hello.session, lane: hello.lane, lanes: hello.lanes, is_probe: hello.is_probe };
    admits(&peer, place)?;
    Ok((peer, place))
}

fn same_version(theirs: u32, node: NodeId, own: &Identity) -> Result<(), String> {
    let ours = PROTOCOL_VERSION;
    if theirs == ours {
        return Ok(());
    }
    Err(format!("node {node} speaks version {theirs} between nodes, and node {} version {ours}", own.node))
}

/// The checks that both sides make.
fn check_peer(certified: Option<NodeId>, own: &Identity, cluster_id: &str, peer: &Peer) -> Result<(), String> {
    if let Some(certified) = certified
        && certified != peer.node
    {
        return Err(format!("it says it is node {}, and its certificate is node {certified}'s", peer.node));
    }
    if peer.node == own.node && peer.process == own.process {
        return Err(format!("the address leads back to node {}: the configured addresses are mixed up", own.node));
    }
    if peer.node == own.node {
        return Err(format!("it says it is node {}, which is this one: two nodes have the same node.id", peer.node));
    }
    if !own.shares_cluster(peer) {
        let (theirs, ours) = (&peer.cluster_id, cluster_id);
        return Err(format!(
            "the data directory of node {} belongs to cluster {theirs:?}, and that of node {} to cluster {ours:?}",
            peer.node, own.node
        ));
    }
    own.check_release(peer)
}

fn peer_of_welcome(welcome: &Welcome) -> Result<Peer, HandshakeError> {
    let Welcome { node_id, directory_id, broker_epoch, cluster_id, address, protocol_revision, process, .. } =
        welcome.clone();
    let peer = peer(node_id, directory_id, broker_epoch, cluster_id, address, &welcome.release, &welcome.commit)?;
    Ok(Peer { protocol_revision, process, ..peer })
}

fn peer(
    node: i32,
    directory_id: Vec<u8>,
    broker_epoch: i64,
    cluster_id: String,
    address: String,
    release: &str,
    commit: &str,
) -> Result<Peer, HandshakeError> {
    let (directory_id, broker_epoch) = (directory(directory_id)?, Offset(broker_epoch));
    let release = release.chars().filter(char::is_ascii_graphic).take(RELEASE_CHARS_MAX).collect();
    Ok(Peer {
        node: NodeId(node),
        directory_id,
        broker_epoch,
        cluster_id,
        address,
        protocol_revision: 0,
        release,
        commit: commit::short(commit),
        process: 0,
    })
}

fn directory(id: Vec<u8>) -> Result<[u8; 16], HandshakeError> {
    id.try_into().map_err(|_| HandshakeError::InvalidHandshake("a directory's id has 16 bytes".into()))
}

/// Ignores ids with a wrong length.
fn told(directories: Vec<Vec<u8>>, as_of: u64) -> Told {
    Told { as_of, directories: directories.into_iter().filter_map(|id| id.try_into().ok()).collect() }
}

async fn send(lane: &mut Lane, kind: u8, bytes: Vec<u8>) -> Result<(), LinkError> {
    let mut frames = VecDeque::from([Frame::new(kind, MAGIC).with(bytes.into())]);
    lane.sender.send(&mut frames).await
}

async fn receive<M: Message + Default>(lane: &mut Lane, kind: u8) -> Result<M, HandshakeError> {
    let frame = lane.receiver.receive().await?.ok_or(LinkError::Ended)?;
    let none = |why: String| HandshakeError::InvalidHandshake(why);
    if (frame.kind, frame.number) != (kind, MAGIC) {
        return Err(none(format!("a frame of kind {}", frame.kind)));
    }
    M::decode(frame.into_body()).map_err(|why| none(why.to_string()))
}

#[cfg(test)]
mod tests;
