//! The kinds of frames between nodes, and the kinds of requests in them. A number is never used for anything else.
//!
//! A lane carries frames: a kind, a number, and a body. The transports add the length.
//!
//! | Kinds | Plane | Body |
//! |---|---|---|
//! | [`HELLO`], [`WELCOME`] | both | [`crate::greeting`] |
//! | [`PING`], [`PONG`] | both | empty; a pong has the number of its ping |
//! | [`ANNOUNCEMENT`], [`CHECK`], [`CHECKED`] | both | [`crate::transports`] |
//! | [`RAFT`] | Raft | [`crate::raft`] |
//! | [`ASK`], [`ANSWER`] | Raft | a byte for the kind of the request ([`ASK_IDENTITY`], [`ASK_CONTROLLER`], [`ASK_TO_JOIN`], [`ASK_REGISTRATION`], [`ASK_VITALS`]), and the request or its answer in Protocol Buffers |
//! | [`ATTACH`], [`ATTACHED`], [`RECORDS`], [`PROGRESS`] | replication | topic id (16 bytes), partition (4), fixed fields in network byte order, and for records the batches as they are stored |
//! | [`FILE_PART`] | replication | the same beginning, and bytes of a segment's file |
//! | `STORED`, `UNREAD` | replication | the same beginning, and a reference to batches in the object store, or why they were not read |
//! | `CALL`, `CALLED`, `ABANDON` | replication | a caller and a Kafka request; a result and the response; empty |
//!
//! New kinds are only sent to nodes that know them: see [`crate::greeting::PROTOCOL_REVISION`], and the feature `chronik.release`.

/// The first frame of a lane, and its answer.
pub const HELLO: u8 = 1;
pub const WELCOME: u8 = 2;
/// Checks whether the peer still answers. On other lanes than the first, a ping is only a sign of life and gets no pong.
pub const PING: u8 = 3;
pub const PONG: u8 = 4;
/// The transports that a node accepts, and the state of its links.
pub const ANNOUNCEMENT: u8 = 5;
/// Asks a node to test all transports to all of its peers, without a body, and the results with the same number.
pub const CHECK: u8 = 6;
pub const CHECKED: u8 = 7;

/// A Raft message.
pub const RAFT: u8 = 16;
/// A request, and the answer with the same number.
pub const ASK: u8 = 17;
pub const ANSWER: u8 = 18;

/// A follower begins to replicate a partition, and its leader answers where.
pub const ATTACH: u8 = 32;
pub const ATTACHED: u8 = 33;
/// Records for a follower, with the leader's offsets.
pub const RECORDS: u8 = 34;
/// The offsets of a follower.
pub const PROGRESS: u8 = 35;
/// A part of a sealed segment, for a follower that has asked for files.
pub const FILE_PART: u8 = 36;
/// Records for a follower that are in the object store, and why a follower could not read such records.
pub const STORED: u8 = 37;
pub const UNREAD: u8 = 38;
/// A Kafka request for a caller, its answer with the same number, and the notice that the caller no longer waits for it.
pub const CALL: u8 = 39;
pub const CALLED: u8 = 40;
pub const ABANDON: u8 = 41;

/// Requests the node's id, its data directory and what it knows of the cluster. This request and the next one are valid
/// before the nodes are in the same cluster.
pub const ASK_IDENTITY: u8 = 0;
/// A request for the controller.
pub const ASK_CONTROLLER: u8 = 1;
/// A node asks to join the Raft group.
pub const ASK_TO_JOIN: u8 = 2;
/// Requests the last registration of the sender that the receiver knows: its directory id and its incarnation, 16 bytes each, or
/// nothing.
pub const ASK_REGISTRATION: u8 = 3;
/// Requests the receiver's clock and its longest wait for storage. With the byte 1, the receiver also tests its disk.
pub const ASK_VITALS: u8 = 4;
