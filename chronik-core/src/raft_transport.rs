//! The transport between nodes for metadata: Raft messages, and requests from brokers to the controller.
//!
//! **Best effort.** Messages may be lost, duplicated or reordered, without an error. Raft tolerates this, and requests
//! to the controller are retried. A node ignores copies of a forwarded request, and refuses a transaction marker whose retry
//! it has received. An implementation must never wait for a peer: it drops messages for peers that are slow or unreachable.
//!
//! **Peers are authenticated.** An implementation delivers only messages from peers of this cluster whose identity it
//! has verified. [`Event::Message::from`] is the verified identity, never a value from the message.

use crate::ids::NodeId;
use crate::metadata::raft::MemberDirectories;
use async_trait::async_trait;
use bytes::Bytes;
use raft::eraftpb;
use std::collections::BTreeMap;
use std::fmt;

/// A node and its address for metadata messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    pub node: NodeId,
    /// `host:port`.
    pub address: String,
}

/// A node and its address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub node: NodeId,
    pub host: String,
    pub port: u16,
}

impl Endpoint {
    /// Parses `host:port`, with an IPv6 address in brackets.
    pub fn parse(node: NodeId, address: &str) -> Option<Self> {
        let (host, port) = address.rsplit_once(':')?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let port = port.parse().ok().filter(|port| *port != 0)?;
        (!host.is_empty()).then(|| Self { node, host: host.to_owned(), port })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// A message between nodes about metadata.
#[derive(Clone, Debug, PartialEq)]
pub enum Message {
    /// Between members of the Raft group.
    Raft(Box<eraftpb::Message>),
    /// A request. Its [`Message::Answer`] carries the same number. The callers define the encoding of both bodies.
    Ask {
        number: u64,
        body: Bytes,
    },
    Answer {
        number: u64,
        body: Bytes,
    },
}

/// What a transport reports. Events go to a bounded inbox that is set at construction.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    Message {
        from: NodeId,
        message: Message,
    },
    /// Recent messages to this peer were probably lost.
    Unreachable {
        peer: NodeId,
    },
    /// The peer's machine refused the connection, so the peer's process has probably exited. Not every transport can
    /// detect this.
    Gone {
        peer: NodeId,
    },
}

pub trait RaftTransport: Send + Sync {
    fn send(&self, to: NodeId, message: Message);
    /// Sends a request or a response that may hold records. It must not delay heartbeats, so later messages may overtake it.
    fn send_bulk(&self, to: NodeId, message: Message) {
        self.send(to, message);
    }
    /// Sets all other nodes of the cluster, voters or not. Sessions with all other peers end. A node with several
    /// possible addresses is listed once for each.
    fn set_peers(&self, peers: Vec<Peer>);
}

/// This node's data directory was replaced by another one in the quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replaced {
    pub directory_id: [u8; 16],
    pub reported_by: NodeId,
}

/// The transport of the Raft group with the information that nodes exchange when they connect.
#[async_trait]
pub trait RaftNetwork: RaftTransport {
    /// Whether there is a session with this node.
    fn is_up(&self, node: NodeId) -> bool;
    /// The running nodes of earlier releases, with their versions: those with a session, and those that were just refused.
    fn earlier_releases(&self) -> BTreeMap<NodeId, String>;
    /// The address announced by the node with this data directory; `None` without a session.
    fn announced(&self, node: NodeId, directory_id: &[u8; 16]) -> Option<String>;
    /// The node id and data directory of the node at an address; `None` if there is none.
    async fn identify_node(&self, at: &Peer) -> Option<(NodeId, [u8; 16])>;
    /// Updates the known data directories of the group's members. Nodes are informed about their own.
    fn set_member_directories(&self, member_directories: MemberDirectories);
    /// The id of the cluster that this node announces; empty if it is not known.
    fn cluster_id(&self) -> String;
    fn set_cluster_id(&self, id: &str);
    /// Another data directory has replaced this node's one.
    fn replaced(&self) -> Option<Replaced>;
    /// The group has no member with this node's id any more.
    fn is_removed(&self) -> bool;
    /// A node that has refused this process, because another running process has the same data directory.
    fn found_original(&self) -> Option<NodeId> {
        None
    }
}
