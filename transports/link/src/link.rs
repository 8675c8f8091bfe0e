//! The trait that transports implement. A transport dials and listens, and creates lanes.
//!
//! A *lane* is an ordered, reliable stream of frames in both directions. The transport decides how lanes use connections: with
//! TCP and gRPC each lane has its own, with QUIC all lanes to a node share one.
//!
//! The conformance suite checks these requirements: frames arrive complete, unchanged and in order. A body longer than the
//! limit is refused before memory is allocated for it. If a receiver does not read, the sender waits, and neither side buffers
//! without limit. Invalid data sent to the port ends only the lane that it was sent on.

use crate::path::Path;
use crate::port::Protocol;
use crate::tls::{Certified, Credentials, TLS_HANDSHAKE};
use async_trait::async_trait;
use bytes::Bytes;
pub use chronik_core::raft_transport::Endpoint;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

/// Maximum length of a body before the handshake is complete, which is enough for its names and numbers.
pub const GREETING_BYTES_MAX: usize = 4 * 1024;
/// Length of a frame's header.
pub const HEAD_BYTES: usize = 16;

/// The header of a frame: 16 bytes, numbers in big-endian order.
///
/// ```text
/// 0 kind   1 flags   2 reserved (zero)   4 body length   8 number
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Head {
    pub kind: u8,
    pub flags: u8,
    pub body_bytes: u32,
    pub number: u64,
}

impl Head {
    pub fn to_bytes(self) -> [u8; HEAD_BYTES] {
        let mut bytes = [0; HEAD_BYTES];
        bytes[0] = self.kind;
        bytes[1] = self.flags;
        bytes[4..8].copy_from_slice(&self.body_bytes.to_be_bytes());
        bytes[8..].copy_from_slice(&self.number.to_be_bytes());
        bytes
    }

    /// The error for a header with a longer body than `max`. The first bytes of a TLS handshake look like one.
    pub fn refuse(bytes: &[u8; HEAD_BYTES], max: usize) -> LinkError {
        match Self::from_bytes(bytes) {
            Self { kind: TLS_HANDSHAKE, flags: 3, .. } => LinkError::TlsOnPlaintext,
            head => LinkError::TooLarge { bytes: head.body_bytes.into(), max },
        }
    }

    pub fn from_bytes(bytes: &[u8; HEAD_BYTES]) -> Self {
        let [kind, flags, _, _, a, b, c, d, number @ ..] = *bytes;
        Self { kind, flags, body_bytes: u32::from_be_bytes([a, b, c, d]), number: u64::from_be_bytes(number) }
    }
}

/// One message. The body is a list of shared slices, which are not copied when they are sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frame {
    pub kind: u8,
    pub flags: u8,
    pub number: u64,
    pub body: SmallVec<[Bytes; 4]>,
}

impl Frame {
    pub fn new(kind: u8, number: u64) -> Self {
        Self { kind, flags: 0, number, body: SmallVec::new() }
    }

    pub fn with(mut self, part: Bytes) -> Self {
        if !part.is_empty() {
            self.body.push(part);
        }
        self
    }

    pub fn body_bytes(&self) -> usize {
        self.body.iter().map(Bytes::len).sum()
    }

    /// The header for this frame.
    pub fn head(&self) -> Head {
        let body_bytes = u32::try_from(self.body_bytes()).unwrap_or(u32::MAX);
        Head { kind: self.kind, flags: self.flags, body_bytes, number: self.number }
    }

    /// Returns the body as one slice. **Copies** if there are several slices; a received frame has only one.
    pub fn into_body(self) -> Bytes {
        match self.body.as_slice() {
            [] => Bytes::new(),
            [only] => only.clone(),
            parts => parts.concat().into(),
        }
    }
}

/// The purpose of a lane. Transports that share a connection between lanes use it to prioritise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LaneClass {
    /// Heartbeats, votes, requests and responses: small, and urgent.
    Control,
    /// Entries of the Raft log.
    Append,
    /// Snapshots: large, and not urgent.
    Bulk,
    /// Records and offsets of partitions. The number distinguishes several equal lanes.
    Replication(u8),
}

/// An algorithm for congestion control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Congestion {
    Cubic,
    NewReno,
    Bbr,
}

/// Why a lane could not be created or has ended.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error("connection failed")]
    Unreachable(#[source] std::io::Error),
    #[error("its certificate is not trusted")]
    Untrusted(#[source] std::io::Error),
    #[error("it does not trust this node's certificate")]
    NotTrusted(#[source] std::io::Error),
    #[error("connection lost")]
    Broken(#[source] std::io::Error),
    #[error("a frame of {bytes} bytes is more than the {max} that are taken")]
    TooLarge { bytes: u64, max: usize },
    #[error("connection closed")]
    Ended,
    #[error(
        "a TLS client on a plaintext port: if it is a node, give all nodes certificates in cluster.tls, or none; other clients \
         need another port"
    )]
    TlsOnPlaintext,
    /// The transport's own message.
    #[error("{0}")]
    Layer(String),
}

/// A stream of frames from and to a peer.
pub struct Lane {
    /// The [`Link::name`] of its transport.
    pub transport: &'static str,
    pub remote: SocketAddr,
    /// The peer's certificate; `None` without TLS.
    pub certified: Option<Certified>,
    pub sender: Box<dyn LaneSender>,
    pub receiver: Box<dyn LaneReceiver>,
}

#[async_trait]
pub trait LaneSender: Send {
    /// Sends all frames with as few writes as possible. Waits while the peer does not read. Frames that were sent are
    /// removed from the queue.
    async fn send(&mut self, frames: &mut VecDeque<Frame>) -> Result<(), LinkError>;

    /// Signals the end of the stream to the peer.
    async fn finish(&mut self);

    /// The connection below the lane. Without it, the link has no statistics, and only whole frames are signs of life.
    fn path(&self) -> Option<Arc<dyn Path>> {
        None
    }
}

#[async_trait]
pub trait LaneReceiver: Send {
    /// Returns the next frame, or `None` when the peer has finished. If the future is dropped before it completes, the
    /// lane is no longer usable.
    async fn receive(&mut self) -> Result<Option<Frame>, LinkError>;

    /// Sets the maximum length of a body. The initial value is [`GREETING_BYTES_MAX`], because the peer is not
    /// identified yet.
    fn set_frame_bytes_max(&mut self, bytes: usize);
}

/// A transport between nodes.
#[async_trait]
pub trait Link: Send + Sync + 'static {
    /// The transport's name in the configuration.
    fn name(&self) -> &'static str;

    async fn listen(&self, at: SocketAddr) -> Result<Box<dyn Incoming>, LinkError>;

    /// Creates a lane. Transports that share a connection between lanes keep one for each endpoint and open a stream on
    /// it.
    async fn dial(&self, to: &Endpoint, class: LaneClass) -> Result<Lane, LinkError>;

    /// What its connections are encrypted with; `None` without TLS.
    fn credentials(&self) -> Option<&Credentials>;

    /// How a transport over TCP serves connections, so that it can share a port with others.
    fn over_tcp(&self) -> Option<Arc<dyn Protocol>> {
        None
    }
}

/// A listener for lanes.
#[async_trait]
pub trait Incoming: Send {
    fn local_address(&self) -> Result<SocketAddr, LinkError>;

    /// Returns the next lane that a peer has opened. Slow or invalid peers do not delay others.
    async fn accept(&mut self) -> Result<Lane, LinkError>;
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::ids::NodeId;

    #[test]
    fn a_header_is_decoded_unchanged() {
        let head = Head { kind: 7, flags: 1, body_bytes: 0x0102_0304, number: u64::MAX - 5 };
        assert_eq!(Head::from_bytes(&head.to_bytes()), head);
    }

    #[test]
    fn an_endpoint_is_parsed() {
        let read = |text| Endpoint::parse(NodeId(1), text).map(|endpoint| (endpoint.host, endpoint.port));
        assert_eq!(read("10.0.0.1:9093"), Some(("10.0.0.1".into(), 9093)));
        assert_eq!(read("[::1]:9093"), Some(("::1".into(), 9093)));
        assert_eq!(read("host"), None);
        assert_eq!(read("host:0"), None);
        assert_eq!(read(":9"), None);
    }
}
