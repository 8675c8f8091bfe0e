//! The handshake of a lane: identifies the nodes and checks that they may connect.

use prost::Message;

/// The version of the protocol between nodes. Nodes of another version are refused.
pub const PROTOCOL_VERSION: u32 = 1;

/// The number of additions to this version of the protocol. An addition is a new kind of frame, or a new field in a frame
/// that does not belong to the handshake. Nodes refuse frames and fields that they do not know, so an addition is only sent to
/// nodes whose revision includes it.
pub const PROTOCOL_REVISION: u32 = 8;

/// The first frame of a lane, sent by the node that dialled.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Hello {
    #[prost(uint32, tag = "1")]
    pub protocol_version: u32,
    /// Empty if the node does not belong to a cluster yet.
    #[prost(string, tag = "2")]
    pub cluster_id: String,
    #[prost(int32, tag = "3")]
    pub node_id: i32,
    /// A random id of the node's data directory.
    #[prost(bytes = "vec", tag = "4")]
    pub directory_id: Vec<u8>,
    /// The offset of the node's registration; −1 if it is not registered yet.
    #[prost(sint64, tag = "5")]
    pub broker_epoch: i64,
    /// `raft` or `replication`.
    #[prost(string, tag = "6")]
    pub plane: String,
    /// The transport of this lane.
    #[prost(string, tag = "7")]
    pub transport: String,
    /// Identifies the session; the same on all of its lanes.
    #[prost(fixed64, tag = "8")]
    pub session: u64,
    /// The number of this lane within the session.
    #[prost(uint32, tag = "9")]
    pub lane: u32,
    /// The session's number of lanes.
    #[prost(uint32, tag = "10")]
    pub lanes: u32,
    /// The node that the sender wants to reach.
    #[prost(int32, tag = "11")]
    pub to: i32,
    /// The sender's address on this plane, as `host:port`; empty if not given.
    #[prost(string, tag = "13")]
    pub address: String,
    /// The receiver's data directories that are members of the metadata quorum, as far as the sender knows.
    #[prost(bytes = "vec", repeated, tag = "14")]
    pub your_directories: Vec<Vec<u8>>,
    /// The index of the metadata log to which `your_directories` corresponds. Zero if the sender knows nothing of the quorum.
    #[prost(uint64, tag = "15")]
    pub as_of: u64,
    /// The sender's [`PROTOCOL_REVISION`].
    #[prost(uint32, tag = "16")]
    pub protocol_revision: u32,
    /// The lane only tests the transport and belongs to no session. The receiver sends each ping back with its body.
    #[prost(bool, tag = "17")]
    pub is_probe: bool,
    /// The version of the sender's program. Releases that are too old are refused. The first ones send none.
    #[prost(string, tag = "18")]
    pub release: String,
    /// The commit of the sender's program, for operators; empty if it is unknown.
    #[prost(string, tag = "19")]
    pub commit: String,
    /// Random; differs between the processes that have used a data directory.
    #[prost(fixed64, tag = "20")]
    pub process: u64,
}

/// The reply to [`Hello`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Welcome {
    /// Why the lane is refused; empty if it is accepted.
    #[prost(string, tag = "1")]
    pub refusal: String,
    #[prost(uint32, tag = "2")]
    pub protocol_version: u32,
    #[prost(string, tag = "3")]
    pub cluster_id: String,
    #[prost(int32, tag = "4")]
    pub node_id: i32,
    #[prost(bytes = "vec", tag = "5")]
    pub directory_id: Vec<u8>,
    #[prost(sint64, tag = "6")]
    pub broker_epoch: i64,
    #[prost(string, tag = "7")]
    pub transport: String,
    /// The following fields are as in [`Hello`].
    #[prost(string, tag = "9")]
    pub address: String,
    #[prost(bytes = "vec", repeated, tag = "10")]
    pub your_directories: Vec<Vec<u8>>,
    #[prost(uint64, tag = "11")]
    pub as_of: u64,
    #[prost(uint32, tag = "12")]
    pub protocol_revision: u32,
    #[prost(string, tag = "13")]
    pub release: String,
    #[prost(string, tag = "14")]
    pub commit: String,
    #[prost(fixed64, tag = "15")]
    pub process: u64,
    /// The lane is refused, because another running process has the data directory of its sender.
    #[prost(bool, tag = "16")]
    pub is_clone: bool,
}
