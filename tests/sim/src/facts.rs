//! The events that nodes, clients and the simulation report to the rules.

use crate::keyed::KeyedRecord;
use chronik_core::driver::ReplicaStatus;
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset};
use chronik_core::metadata::Image;
use chronik_core::txn::Identity;
use chronik_runtime::lock;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

/// The term in the events of a single broker, which has no Raft group.
pub const ALONE: u64 = 0;

/// The events that the rules have not seen yet, in order.
#[derive(Clone, Debug, Default)]
pub struct FactQueue(Arc<Queued>);

#[derive(Debug, Default)]
struct Queued {
    facts: Mutex<Vec<Fact>>,
    is_any: AtomicBool,
    turn: AtomicU64,
}

impl FactQueue {
    pub fn push(&self, fact: Fact) {
        lock(&self.0.facts).push(fact);
        self.0.is_any.store(true, Ordering::Relaxed);
    }

    /// Moves all events to an empty list. Called after every step.
    pub fn take(&self, into: &mut Vec<Fact>) {
        self.0.turn.store(self.turn() + 1, Ordering::Relaxed);
        if self.0.is_any.load(Ordering::Relaxed) {
            self.0.is_any.store(false, Ordering::Relaxed);
            std::mem::swap(&mut *lock(&self.0.facts), into);
        }
    }

    /// The number of steps so far.
    pub fn turn(&self) -> u64 {
        self.0.turn.load(Ordering::Relaxed)
    }
}

/// A batch with its position in a log. The checksum identifies it, since all batches of a run are different.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoggedBatch {
    pub base: Offset,
    pub next: Offset,
    pub epoch: LeaderEpoch,
    /// The checksum of the batch, including its header.
    pub crc: u32,
    pub producer: i64,
    pub producer_epoch: i16,
    pub sequence: i32,
    pub last_sequence: i32,
    /// It has neither records nor a producer, and only stands for removed batches.
    pub is_filler: bool,
}

/// A replica during one run of its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Replica {
    pub node: NodeId,
    /// The run of the node's process.
    pub life: u64,
    pub log: LogId,
}

#[derive(Clone, Debug)]
pub enum Fact {
    /// A log was opened with this content. It may be unreadable from some offset on.
    Opened { replica: Replica, start: Offset, end: Offset, runs: Vec<LoggedBatch>, unreadable_from: Option<Offset> },
    /// A batch was appended.
    Appended { replica: Replica, run: LoggedBatch },
    /// The runs that reach past `from` were removed.
    Cut { replica: Replica, from: Offset },
    /// The log was emptied and starts at `start`.
    Reset { replica: Replica, start: Offset },
    /// Records below `start` may be gone.
    Trimmed { replica: Replica, start: Offset },
    /// The log was compacted from `from` up to `upto`: these batches and records take the place of those before.
    Compacted { replica: Replica, from: Offset, upto: Offset, batches: Vec<LoggedBatch>, records: Vec<KeyedRecord> },
    /// From `from` up to `upto`, the log durably has records at these offsets only, without markers.
    Holds { replica: Replica, from: Offset, upto: Offset, records: Vec<Offset> },
    /// The log's durable end.
    Durable { replica: Replica, end: Offset },
    /// Maximum number of unsynced records that the replica reports as written (`flush.messages`).
    Flushes { replica: Replica, messages: u64 },
    /// The replica has saved these removed records, or has named them as lost.
    KeptAside { replica: Replica, from: Offset, upto: Offset },
    /// The state of a replica after a change.
    Stands { replica: Replica, status: ReplicaStatus },
    /// The replica's log is deleted according to the metadata.
    Deleted { replica: Replica },
    /// Data of the log was removed or changed by a disk fault or an operator.
    Spoiled { node: NodeId, log: String },
    /// The disks of a node were copied. The copy may be put back.
    DisksCopied { node: NodeId },
    /// A node has changed an empty mount point, or a disk that is not its own and current one.
    WrongDisk { what: String },
    /// A node's process has ended. With `power`, unsynced data may be lost; with `disk`, all data is.
    Ended { node: NodeId, power: bool, disk: bool },
    /// A producer got an acknowledgement for acks=all with this offset. `epoch` is that of the leader when it appended
    /// the batch.
    Acknowledged { log: LogId, epoch: LeaderEpoch, producer: i64, sequence: i32, base: Offset, crc: u32 },
    /// A producer has retried a pending batch and learned that it is stored, but not at which offset.
    ToldNoOffset { log: LogId, producer: i64, sequence: i32 },
    /// A producer has given up a batch after an error, and does not use its sequence numbers again.
    GaveUpBatch { log: LogId, producer: Identity },
    /// A consumer got these committed batches. `from` is the requested offset.
    Read { consumer: u64, node: NodeId, epoch: LeaderEpoch, log: LogId, from: Offset, batches: Vec<LoggedBatch> },
    /// A leader that knows the previous high watermark has returned the end offset for consumers.
    Latest { node: NodeId, log: LogId, epoch: LeaderEpoch, high_watermark: Offset },
    /// A consumer gives up its position and begins at the log's start, because a broker's answer left no other choice.
    PositionReset { consumer: u64, log: LogId, position: Offset },
    /// A client got an answer that brokers never give in its situation.
    WrongAnswer { what: String },
    /// A node's image after an entry of the metadata log, with a hash of the entry.
    Applied { node: NodeId, index: u64, term: u64, content: u64, image: Arc<Image> },
    /// A node has installed a snapshot.
    Installed { node: NodeId, index: u64, image: Arc<Image> },
    /// A node has become the controller.
    Controls { node: NodeId, life: u64, term: u64 },
    /// A member of the group got its assignment.
    Assigned { generation: i32, member: String, logs: Vec<LogId> },
    /// The coordinator's members when it sent `to` its assignment. `of` and `epoch` as for [`Fact::OffsetCommitted`].
    Members { of: LogId, epoch: LeaderEpoch, to: String, members: BTreeSet<String> },
    /// From now on, the member reads these partitions and no others.
    Owned { member: String, logs: BTreeSet<LogId> },
    /// The partitions that a member begins to read after a heartbeat without them got no response. The coordinator may have
    /// given them to another member. The protocol cannot prevent that: the member is fenced at its next heartbeat.
    Unconfirmed { member: String, logs: BTreeSet<LogId> },
    /// A member has read up to here, and commits that.
    OffsetSent { log: LogId, offset: Offset },
    /// The group's offset was acknowledged to a member, or with a negative generation to another client. `of` and
    /// `epoch` identify the coordinator's log and leader epoch.
    OffsetCommitted { of: LogId, epoch: LeaderEpoch, generation: i32, log: LogId, offset: Offset },
    /// A client has fetched the group's offset.
    OffsetFetched { of: LogId, epoch: LeaderEpoch, log: LogId, offset: Option<i64> },
    /// A follower has added a segment of its leader to its log. Its batches are reported as appended.
    ReceivedFile,
    /// There are no faults from now on.
    Healed,
}
