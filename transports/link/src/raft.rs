//! The Raft transport. It has three lanes to each peer, so that long appends and snapshots do not delay heartbeats.

use crate::handshake::{Identity, Peer, Plane};
use crate::hub::Hub;
use crate::lane::{Bound, Order, SendError};
use crate::link::{Endpoint, Frame, Incoming, Link};
use crate::session::{Owner, PeerStatus, Session, Settings};
use ::raft::eraftpb::MessageType;
use async_trait::async_trait;
use chronik_core::ids::NodeId;
use chronik_core::metadata::raft::{MemberDirectories, Settings as RaftSettings};
use chronik_core::raft_transport::{Event, Message, Peer as RaftPeer, RaftNetwork, RaftTransport, Replaced};
use chronik_core::{RELEASE, release_numbers};
pub use chronik_proto_cluster::frames::{ANSWER, ASK, RAFT};
use chronik_proto_cluster::raft;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::mpsc;

/// The lane for heartbeats, votes, requests and responses.
const CONTROL: usize = 0;
/// The lane for entries.
const APPEND: usize = 1;
/// The lane for snapshots, and for Kafka requests and responses between nodes that are not small.
const BULK: usize = 2;
/// Up to this size such a request delays a heartbeat by at most 3 ms at 10 Mbit/s. Transaction markers are smaller, and must
/// not wait for a snapshot.
const SMALL_BYTES: usize = 4 << 10;
/// Enough for the members of a snapshot, and the other fields of its message.
const BESIDE_IMAGE_BYTES: usize = 2 << 20;

/// The settings of sessions on the Raft plane.
pub fn settings() -> Settings {
    Settings {
        lanes: 3,
        // A snapshot is sent as one frame. The receiver's buffer grows as the bytes arrive, and an empty queue takes
        // a frame of any size.
        frame_bytes_max: RaftSettings::default().snapshot_bytes_max + BESIDE_IMAGE_BYTES,
        bound: Bound { frames: 4_096, bytes: 64 << 20 },
        ..Settings::default()
    }
}

/// The lanes of the Raft plane.
pub struct RaftLanes {
    hub: Arc<Hub>,
}

impl RaftLanes {
    /// Starts the plane. Received messages are sent to `events`, and dropped if it is full. Must be called inside the
    /// plane's Tokio runtime.
    pub fn start(
        link: Arc<dyn Link>,
        incoming: Box<dyn Incoming>,
        own: Identity,
        settings: Settings,
        events: mpsc::Sender<Event>,
    ) -> Arc<Self> {
        debug_assert_eq!(own.plane, Plane::Raft);
        let hub = Hub::new(link, own, settings, Arc::new(Inbox(events)));
        hub.listen(incoming);
        Arc::new(Self { hub })
    }

    pub fn hub(&self) -> &Arc<Hub> {
        &self.hub
    }

    pub fn identity(&self) -> &Identity {
        self.hub.identity()
    }

    pub fn status(&self) -> Vec<PeerStatus> {
        self.hub.status()
    }

    /// Whether there is a session with this node.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.hub.session(node).is_some()
    }

    /// Updates the known data directories of the quorum's members. Nodes are informed about their own, and sessions
    /// with replaced directories end.
    pub fn set_member_directories(&self, member_directories: MemberDirectories) {
        self.hub.identity().set_member_directories(member_directories);
        self.hub.end_replaced();
    }

    /// The address announced by the node with this data directory; `None` without a session.
    pub fn announced(&self, node: NodeId, directory_id: &[u8; 16]) -> Option<String> {
        let session = self.hub.session(node).filter(|session| session.peer.directory_id == *directory_id)?;
        Some(session.peer.address.clone()).filter(|address| !address.is_empty())
    }

    /// Returns the node id and data directory of the node at an address, or `None` if there is none.
    pub async fn identify_node(&self, peer: &RaftPeer) -> Option<(NodeId, [u8; 16])> {
        self.hub.identify_node(&Endpoint::parse(peer.node, &peer.address)?).await
    }

    /// Raft's messages choose their own lane.
    fn enqueue(&self, to: NodeId, message: Message, request_lane: usize) {
        let Some(session) = self.hub.session(to) else { return };
        let (lane, frame) = match message {
            Message::Raft(message) => {
                let lane = match message.get_msg_type() {
                    MessageType::MsgSnapshot => BULK,
                    MessageType::MsgAppend if !message.entries.is_empty() => APPEND,
                    _ => CONTROL,
                };
                (lane, Frame::new(RAFT, 0).with(raft::encode(&message)))
            }
            Message::Ask { number, body } => (request_lane, Frame::new(ASK, number).with(body)),
            Message::Answer { number, body } => (request_lane, Frame::new(ANSWER, number).with(body)),
        };
        match session.send(lane, frame, Order::Alone) {
            // If a peer is slow, messages to it are dropped. Raft sends them again.
            Ok(()) | Err(SendError::Full) => {}
            Err(why) => tracing::error!(node = to.0, "a message for node {to} is dropped: {why}"),
        }
    }

    pub fn stop(&self) {
        self.hub.stop();
    }
}

impl Drop for RaftLanes {
    fn drop(&mut self) {
        self.hub.stop();
    }
}

#[async_trait]
impl RaftNetwork for RaftLanes {
    fn is_up(&self, node: NodeId) -> bool {
        self.is_up(node)
    }

    fn earlier_releases(&self) -> BTreeMap<NodeId, String> {
        let connected = self.status().into_iter().filter(|peer| peer.is_up).map(|peer| (peer.node, peer.release));
        let earlier = connected.filter(|(_, release)| release_numbers(release) < release_numbers(RELEASE));
        self.identity().refused_releases().into_iter().chain(earlier).collect()
    }

    fn announced(&self, node: NodeId, directory_id: &[u8; 16]) -> Option<String> {
        self.announced(node, directory_id)
    }

    async fn identify_node(&self, at: &RaftPeer) -> Option<(NodeId, [u8; 16])> {
        self.identify_node(at).await
    }

    fn set_member_directories(&self, member_directories: MemberDirectories) {
        self.set_member_directories(member_directories);
    }

    fn cluster_id(&self) -> String {
        self.identity().cluster_id()
    }

    fn set_cluster_id(&self, id: &str) {
        self.identity().set_cluster_id(id);
    }

    fn replaced(&self) -> Option<Replaced> {
        self.identity().replaced()
    }

    fn is_removed(&self) -> bool {
        self.identity().is_removed()
    }

    fn found_original(&self) -> Option<NodeId> {
        self.identity().found_original()
    }
}

impl RaftTransport for RaftLanes {
    fn send(&self, to: NodeId, message: Message) {
        self.enqueue(to, message, CONTROL);
    }

    fn send_bulk(&self, to: NodeId, message: Message) {
        let is_small =
            matches!(&message, Message::Ask { body, .. } | Message::Answer { body, .. } if body.len() <= SMALL_BYTES);
        self.enqueue(to, message, if is_small { CONTROL } else { BULK });
    }

    fn set_peers(&self, peers: Vec<RaftPeer>) {
        let endpoint = |peer: RaftPeer| {
            let endpoint = Endpoint::parse(peer.node, &peer.address);
            if endpoint.is_none() {
                tracing::error!(node = peer.node.0, address = peer.address, "a node's address cannot be dialled");
            }
            endpoint
        };
        self.hub.set_peers(peers.into_iter().filter_map(endpoint).collect());
    }
}

struct Inbox(mpsc::Sender<Event>);

impl Owner for Inbox {
    fn admits(&self, _: &Peer) -> Result<(), String> {
        Ok(())
    }

    fn up(&self, session: &Arc<Session>) {
        tracing::info!(
            plane = "raft",
            node = session.peer.node.0,
            transport = session.transport,
            "connected to node {}",
            session.peer.node
        );
    }

    fn frame(&self, session: &Arc<Session>, _: usize, frame: Frame) {
        let from = session.peer.node;
        let number = frame.number;
        let message = match frame.kind {
            RAFT => match raft::decode(frame.into_body()) {
                Ok(message) => Message::Raft(Box::new(message)),
                Err(why) => {
                    tracing::warn!(node = from.0, %why, "invalid Raft message; closing the connection");
                    return session.end();
                }
            },
            ASK => Message::Ask { number, body: frame.into_body() },
            ANSWER => Message::Answer { number, body: frame.into_body() },
            other => {
                tracing::warn!(node = from.0, kind = other, "unknown kind of frame; closing the connection");
                return session.end();
            }
        };
        let _ = self.0.try_send(Event::Message { from, message });
    }

    fn down(&self, session: &Arc<Session>) {
        let _ = self.0.try_send(Event::Unreachable { peer: session.peer.node });
    }

    fn unreachable(&self, peer: NodeId) {
        let _ = self.0.try_send(Event::Unreachable { peer });
    }

    fn gone(&self, peer: NodeId) {
        let _ = self.0.try_send(Event::Gone { peer });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lane::Outbox;
    use bytes::Bytes;

    #[test]
    fn a_lane_takes_one_snapshot_of_the_largest_size() {
        let outbox = Outbox::<()>::new(settings().bound, settings().frame_bytes_max);
        let parts = (RaftSettings::default().snapshot_bytes_max >> 20) + 1;
        let frame = std::iter::repeat_n(Bytes::from(vec![0; 1 << 20]), parts).fold(Frame::new(RAFT, 0), Frame::with);
        assert_eq!(outbox.push(frame.clone(), Order::Alone), Ok(()));
        assert_eq!(outbox.push(frame, Order::Alone), Err(SendError::Full));
    }
}
