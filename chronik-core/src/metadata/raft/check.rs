//! Validates messages of peers before they are passed to Raft.
//!
//! The `raft` crate trusts its peers. A commit index beyond the log, an entry at the wrong position or an invalid
//! configuration ends the process ("fatal"). With one such message per node, a peer could stop a majority. So
//! everything that can be validated is validated here. Invalid messages are dropped and counted; for Raft they are lost
//! messages.
//!
//! **Not detected:** valid messages with false content. A peer that acknowledges entries which it has not stored, votes
//! twice, or reports other entries as committed violates Raft's guarantees but does not end the process. Raft assumes
//! that members are not malicious.

use super::entries::cost_bytes;
use super::members::RaftId;
use super::snapshot::Snapshot;
use raft::eraftpb::{EntryType, Message, MessageType};

/// Terms are stored as leader epochs, which have 32 bits. This is enough for 68 years with one election per second.
pub const TERM_MAX: u64 = i32::MAX as u64;
/// Higher than any real log, and low enough that small additions do not overflow.
pub const INDEX_MAX: u64 = 1 << 62;

/// Why a message was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dropped {
    /// The sender's node is not known to have this Raft id.
    UnknownSender,
    /// The message is for another member, probably for this node with its former disk.
    Misaddressed,
    /// A type of message that members do not exchange here. Proposals and reads are sent to the leader as requests.
    Kind,
    /// Impossible numbers, entries at wrong positions, or a snapshot that cannot be restored.
    Malformed,
    /// Refers to entries that this log does not have.
    OutOfRange,
    /// The sender claims to lead a term in which another member is the leader.
    SecondLeader,
    /// The message is valid, but this node's disk is too slow to accept more entries or to act on it.
    DiskBehind,
    /// The address of the recipient is unknown.
    NoAddress,
}

/// The state of this node that a message is validated against.
pub(super) struct View {
    pub(super) id: RaftId,
    pub(super) term: u64,
    /// Zero if unknown.
    pub(super) leader: u64,
    pub(super) last_index: u64,
    pub(super) entry_bytes_max: usize,
    pub(super) snapshot_bytes_max: usize,
    /// Whether the log is durable and applied as far as an election requires.
    pub(super) may_campaign: bool,
    /// Whether too many bytes are waiting to become durable.
    pub(super) is_full: bool,
}

/// Whether the message may be passed to Raft. The identity of the sender was verified before.
pub(super) fn check(view: &View, message: &Message) -> Result<(), Dropped> {
    if message.to != view.id.get() {
        return Err(Dropped::Misaddressed);
    }
    let numbers = [message.index, message.commit, message.reject_hint];
    let terms = [message.term, message.log_term, message.commit_term];
    let in_range = numbers.iter().all(|n| *n <= INDEX_MAX) && terms.iter().all(|term| *term <= TERM_MAX);
    // Raft would treat term zero as a local message. Snapshot requests are not used here.
    if message.term == 0 || !in_range || message.request_snapshot != 0 {
        return Err(Dropped::Malformed);
    }
    let kind = message.get_msg_type();
    if kind != MessageType::MsgSnapshot && message.snapshot.is_some()
        || kind != MessageType::MsgAppend && !message.entries.is_empty()
    {
        return Err(Dropped::Malformed);
    }
    match kind {
        MessageType::MsgAppend => {
            check_leader(view, message)?;
            check_append(view, message)
        }
        MessageType::MsgHeartbeat => {
            check_leader(view, message)?;
            in_log(message.commit <= view.last_index)
        }
        MessageType::MsgSnapshot => {
            check_leader(view, message)?;
            check_snapshot(view, message)
        }
        MessageType::MsgAppendResponse => {
            // A follower's log may be longer than the leader's, but the answered index cannot be beyond the leader's
            // log.
            let hint = !message.reject || message.reject_hint <= message.index;
            in_log(message.index <= view.last_index && hint)
        }
        MessageType::MsgHeartbeatResponse => Ok(()),
        MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => Ok(()),
        // A vote is only expected after a request, which is only sent when everything before it is durable. A refusal
        // can contain a later term, so it is always accepted.
        MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse => {
            if view.may_campaign || message.reject { Ok(()) } else { Err(Dropped::DiskBehind) }
        }
        MessageType::MsgTimeoutNow => {
            check_leader(view, message)?;
            if view.may_campaign { Ok(()) } else { Err(Dropped::DiskBehind) }
        }
        MessageType::MsgHup
        | MessageType::MsgBeat
        | MessageType::MsgPropose
        | MessageType::MsgUnreachable
        | MessageType::MsgSnapStatus
        | MessageType::MsgCheckQuorum
        | MessageType::MsgTransferLeader
        | MessageType::MsgReadIndex
        | MessageType::MsgReadIndexResp => Err(Dropped::Kind),
    }
}

fn in_log(is_in: bool) -> Result<(), Dropped> {
    if is_in { Ok(()) } else { Err(Dropped::OutOfRange) }
}

/// Each term has only one leader.
fn check_leader(view: &View, message: &Message) -> Result<(), Dropped> {
    if message.term == view.term && view.leader != 0 && view.leader != message.from {
        return Err(Dropped::SecondLeader);
    }
    Ok(())
}

fn check_append(view: &View, message: &Message) -> Result<(), Dropped> {
    // Only the position before the first entry has no term. Otherwise a position without a term would seem to match
    // beyond the end of the log, where Raft also has no term.
    let has_valid_predecessor = (message.index == 0) == (message.log_term == 0) && message.log_term <= message.term;
    let mut before = (message.index, message.log_term);
    let in_order = message.entries.iter().all(|entry| {
        let follows = entry.index == before.0 + 1 && entry.term >= before.1.max(1) && entry.term <= message.term;
        before = (entry.index, entry.term);
        // Refuse content that the stored log could not reproduce, and the older type of configuration changes, which is
        // not used here.
        let plain = entry.context.is_empty() && entry.get_entry_type() != EntryType::EntryConfChange;
        follows && plain && cost_bytes(entry) <= view.entry_bytes_max
    });
    match (has_valid_predecessor && in_order, view.is_full && !message.entries.is_empty()) {
        (false, _) => Err(Dropped::Malformed),
        (true, true) => Err(Dropped::DiskBehind),
        (true, false) => Ok(()),
    }
}

fn check_snapshot(view: &View, message: &Message) -> Result<(), Dropped> {
    let snapshot = message.get_snapshot();
    let metadata = snapshot.get_metadata();
    let in_range = metadata.index <= INDEX_MAX && metadata.term <= message.term;
    if !in_range || snapshot.data.len() > view.snapshot_bytes_max || Snapshot::from_raft(snapshot).is_none() {
        return Err(Dropped::Malformed);
    }
    if view.is_full { Err(Dropped::DiskBehind) } else { Ok(()) }
}
