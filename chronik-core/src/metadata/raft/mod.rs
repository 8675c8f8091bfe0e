//! The Raft group that replicates the metadata to all brokers, as a state machine without sockets, disks or clocks.
//!
//! [`MetadataRaft`] wraps the `raft` crate. A driver outside this crate owns it. It calls [`MetadataRaft::handle`] with
//! each event, carries out all effects of [`MetadataRaft::poll_effect`] **in order**, and sends [`Input::Tick`] at
//! [`MetadataRaft::deadline`]. Nothing here blocks.
//!
//! **Duties of the driver.**
//! - [`Effect::Persist`]: carry out the steps of [`store::plan`] in order, and report [`Input::Persisted`] when all of
//!   them are durable. Process one such effect after the other, but do not delay other effects until then. If a step
//!   fails, the process must end, because the state of the disk is then unknown.
//! - [`Effect::Apply`] and [`Effect::Install`]: apply in order, then report [`Input::Applied`]. A proposer's entry has
//!   the term that [`Effect::Proposed`] returned. An entry with the same index but another term means that the proposal
//!   was lost.
//! - [`Effect::Send`]: best effort. Report [`Input::Unreachable`] if the transport reports an error.
//! - [`Effect::TakeSnapshot`]: answer with [`Input::SnapshotTaken`] and the image of the applied state, or with
//!   [`Input::SnapshotFailed`].
//! - [`Effect::UnknownSender`]: ask that node for its identity and report [`Input::Introduced`]. This is necessary if the
//!   log does not contain the configuration change yet with which the node has joined.
//!
//! **Invariants.**
//! - *Messages follow durability.* A message that depends on stored state (a vote, an acknowledgement, a candidacy) is
//!   only created after [`Input::Persisted`] for that state. The same applies to all other messages of a follower,
//!   except heartbeat responses, for which a durable term is enough. Only a leader's own entries are sent while its
//!   disk is still writing them, and the leader counts itself only when they are durable.
//! - *A configuration is only used when the disk knows that it is committed.* Otherwise a restarted node could use the
//!   previous configuration and decide with an invalid majority.
//! - *A node only campaigns if its log is durable and applied.* A node with another disk is another member.
//! - *The same inputs and seed produce the same effects.* Election time-outs are derived from the seed.
//! - *No message of a peer can end the process* (see `check` for the exceptions).

mod bootstrap;
mod check;
mod configuration;
mod directories;
mod entries;
mod first_voters;
mod joining;
mod members;
mod node;
mod outgoing;
mod requests;
mod snapshot;
pub mod store;
mod timeouts;
mod voters;

#[cfg(test)]
mod node_tests;
#[cfg(test)]
mod simulation;

pub use bootstrap::{
    BadBootstrap, Bootstrap, BootstrapEffect, BootstrapInput, Found, PREPARED, Plan, Report, directory_id,
};
pub use check::{Dropped, INDEX_MAX, TERM_MAX};
pub use configuration::{BadChange, CHANGES_MAX, Change, Configuration};
pub use directories::{MemberDirectories, Told};
pub use entries::{Content, Entry, EntryId};
pub use first_voters::first_voters;
pub use joining::{Answers, JoinContext, JoinError, JoinNext, Joining, join, superfluous};
pub use members::{ADDRESS_BYTES_MAX, MEMBERS_MAX, Member, Members, RaftId};
pub use node::{MetadataRaft, OpenError, Progress};
pub use snapshot::{FIRST_TERM, Snapshot};
pub use store::Recovered;
pub use voters::{CAUGHT_UP_ENTRIES, VoterChange, VoterChangeError, VoterDelay, VoterNext, VoterStep};

use crate::ids::NodeId;
use bytes::Bytes;
use raft::eraftpb;
use std::time::Duration;

/// The settings of a node. They should be the same on all nodes of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The unit of the other times. With a shorter tick, fewer nodes start an election at the same time.
    pub tick: Duration,
    /// Ticks between a leader's heartbeats.
    pub heartbeat_ticks: usize,
    /// Minimum number of ticks without a leader before an election. The maximum is twice as many. With the defaults, a
    /// new leader is elected within one to two seconds, which leaves three seconds for a broker's session.
    pub election_ticks: usize,
    /// Number of ticks after which an unanswered snapshot counts as lost, for each 8 MiB of it.
    pub snapshot_ticks: u32,
    /// Maximum size of a proposal.
    pub entry_bytes_max: usize,
    /// Maximum size of an image. A snapshot is sent in one message, and all nodes keep one in memory.
    pub snapshot_bytes_max: usize,
    /// A snapshot is requested when the entries since the last one have this size …
    pub snapshot_after_bytes: usize,
    /// … or this number. Both count for each 8 MiB of the last snapshot.
    pub snapshot_after_entries: usize,
    /// Number of entries that are kept before a snapshot, so that a slightly slower follower does not need the whole
    /// snapshot.
    pub keep_entries: usize,
    /// Maximum number of received bytes that wait for a follower's disk. Further entries are dropped, and the leader
    /// sends them again.
    pub unpersisted_bytes_max: usize,
    /// Maximum number of reads that wait for a majority.
    pub reads_max: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            tick: Duration::from_millis(50),
            heartbeat_ticks: 2,
            election_ticks: 20,
            // Enough for 8 MiB over a slow connection.
            snapshot_ticks: 200,
            // An entry is one run of the segment engine, which takes 256 MiB. This is a change of three million partitions.
            entry_bytes_max: 255 << 20,
            // Twice what ten million partitions need, the highest value of `limits.partitions`.
            snapshot_bytes_max: 1 << 30,
            snapshot_after_bytes: 16 << 20,
            snapshot_after_entries: 10_000,
            keep_entries: 1_000,
            unpersisted_bytes_max: 64 << 20,
            reads_max: 1_024,
        }
    }
}

/// Events. The caller chooses the numbers, which are returned in the answers.
#[derive(Clone, Debug)]
pub enum Input {
    /// The time of [`MetadataRaft::deadline`] was reached.
    Tick,
    /// A message from a node whose identity the transport has verified.
    Message {
        from: NodeId,
        message: Box<eraftpb::Message>,
    },
    /// The node has reported its data directory. The transport has verified its identity.
    Introduced(Member),
    Unreachable {
        node: NodeId,
    },
    /// The node's process has probably ended. This only shortens the time until an election: if the node was the
    /// leader, all nodes that get this input behave as if it had not responded for one election time-out, and may vote.
    /// The voters campaign in the order of their Raft ids. If the process is still running, the cost is one election.
    Gone {
        node: NodeId,
    },
    /// Appends an entry. Only accepted by the leader. Answered by `Proposed` or `Refused`.
    Propose {
        number: u64,
        data: Bytes,
    },
    /// Like `Propose`, but changes the configuration. Only one change at a time.
    Change {
        number: u64,
        change: Change,
    },
    /// Requests the index that must be applied so that a read includes everything committed before now. Only accepted
    /// by the leader. Answered by `ReadReady` or `Refused`.
    Read {
        number: u64,
    },
    /// This persist effect and all earlier ones are durable.
    Persisted {
        number: u64,
    },
    /// All entries up to this index are applied.
    Applied {
        index: u64,
    },
    /// The image after the entry at `index`, which was applied.
    SnapshotTaken {
        index: u64,
        image: Bytes,
    },
    /// No snapshot can be taken now. It is requested again later.
    SnapshotFailed,
    /// Transfers the leadership. The attempt ends after one election time-out. Proposals are refused in the meantime.
    TransferLeader {
        to: NodeId,
    },
    /// Starts an election immediately. Used by the only voter, which needs no other vote.
    Campaign,
}

/// Actions that the driver must carry out, in order.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    Send {
        to: NodeId,
        message: Box<eraftpb::Message>,
    },
    Persist(Box<Persist>),
    /// Replaces the complete applied state.
    Install(Box<Snapshot>),
    Apply(Vec<Committed>),
    /// The entry was appended at this position and is not committed yet.
    Proposed {
        number: u64,
        at: EntryId,
    },
    Refused {
        number: u64,
        why: RaftError,
    },
    ReadReady {
        number: u64,
        index: u64,
    },
    Role(Role),
    TakeSnapshot,
    /// The image exceeds the maximum size of a snapshot, so the log cannot be truncated.
    SnapshotTooLarge {
        bytes: usize,
        max: usize,
    },
    /// A message came from a node that is not known to have the Raft id in the message.
    UnknownSender {
        node: NodeId,
    },
}

/// State that must become durable. Parts that are `None` or empty do not change. [`store::plan`] defines the order:
/// hard state → snapshot → truncate → append → sync.
#[derive(Clone, Debug, PartialEq)]
pub struct Persist {
    pub number: u64,
    pub hard_state: Option<HardState>,
    pub snapshot: Option<SnapshotChange>,
    /// Entries from this index on are replaced by those of another leader.
    pub truncate_from: Option<u64>,
    pub entries: Vec<Entry>,
}

/// Raft's persistent state, apart from the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    pub term: u64,
    /// The candidate that got this node's vote in that term.
    pub vote: Option<RaftId>,
    /// A lower bound for the commit index. It is written together with the other two, before a configuration change
    /// is applied, and at a tick without other writes.
    pub commit: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub enum SnapshotChange {
    /// A snapshot of the leader, which replaces the whole log.
    Received(Snapshot),
    /// This node's own snapshot. Entries up to `cut` are removed.
    Taken { snapshot: Snapshot, cut: EntryId },
}

/// A committed entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    pub at: EntryId,
    pub kind: Kind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    Empty,
    Data(Bytes),
    /// The new configuration. `None` if the entry was invalid or not compatible with the current configuration, which
    /// then stays in effect on all nodes.
    Membership(Option<Box<Membership>>),
}

/// A configuration with its members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    pub configuration: Configuration,
    pub members: Members,
}

/// Why a request was refused. The request has no effect, except where noted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RaftError {
    #[error("another node is the leader")]
    NotLeader { leader: Option<NodeId> },
    #[error("the controller is handing over to another node")]
    HandingOver,
    /// There are too many uncommitted entries. Retry later.
    #[error("too many bytes wait to be committed")]
    Busy,
    #[error("a proposal has {bytes} bytes; the maximum is {max}")]
    TooLarge { bytes: usize, max: usize },
    #[error("a proposal is empty")]
    Empty,
    #[error("another change of the configuration is not finished")]
    ChangePending,
    #[error("{0}")]
    BadChange(BadChange),
    /// The leader is new and has not committed any entry yet. Retry later.
    #[error("the leader is not ready yet")]
    NotReady,
    /// No majority has answered in time.
    #[error("no majority has answered")]
    TimedOut,
}

/// The role of this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Role {
    pub term: u64,
    pub leader: Option<NodeId>,
    pub is_leader: bool,
    /// Whether the leader may act as the controller: all entries that earlier leaders have committed are applied.
    pub applied_own_term: bool,
}
