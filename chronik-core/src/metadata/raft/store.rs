//! The format of Raft's state on disk, and an order of writing that leaves a valid state after a crash at any point.
//!
//! There are two logs. [`Log::Entries`] has one Kafka record batch per entry. Its base offset is the entry's index and
//! its leader epoch the term, so the log can be truncated at any entry and be read by all tools for logs.
//! [`Log::Snapshots`] has the image of the latest snapshot in pieces. Two values are stored with the entries:
//! [`HARD_STATE`], and [`SNAPSHOT`] with the position of the image and the first valid entry.
//!
//! **Order** ([`plan`]): hard state → image, synced → the value with the image's position → remove the replaced entries
//! → truncate → append → sync.
//!
//! - A term or vote is on disk before any entry of that term.
//! - A snapshot takes effect by a small atomic write. The data that it replaces is removed afterwards; [`survey`]
//!   completes this after a crash.
//! - Messages that depend on these steps are only sent after all of them, so a crash in between does not contradict any
//!   message.
//!
//! This module does no input or output. It converts effects to [`Step`]s, and the stored data to a [`Recovered`]. The
//! driver carries out the steps.

use super::configuration::{self, Configuration};
use super::entries::{Content, Entry, EntryId};
use super::members::{Member, Members, RaftId};
use super::snapshot::Snapshot;
use super::{HardState, Persist, SnapshotChange};
use crate::batch::{self, Batch, Builder, RecordOut, Records};
use crate::crc32c;
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset, TopicId};
use crate::payload::Payload;
use crate::time::Timestamp;
use crate::wal::{LogState, Run};
use bytes::Bytes;
use prost::Message;
use std::ops::Range;

/// The ids of the two logs. Partition 0 of the topic is used by brokers without a cluster and has another format.
pub const ENTRIES_LOG: LogId = LogId { topic: TopicId::METADATA, partition: 1 };
pub const SNAPSHOTS_LOG: LogId = LogId { topic: TopicId::METADATA, partition: 2 };
/// Keys of the values that are stored with the entries.
pub const HARD_STATE: &str = "raft.hard-state";
pub const SNAPSHOT: &str = "raft.snapshot";

/// Size of an image's pieces in bytes; well below the maximum size of a run in all engines.
const PIECE_BYTES: usize = 1 << 20;
/// All pieces have the same epoch, because the epochs of a log never decrease, and an incomplete image may be of a
/// later term than the next one.
const PIECE_EPOCH: LeaderEpoch = LeaderEpoch(0);
const MEMBERSHIP_KEY: &[u8] = b"raft.membership";
const PIECE_KEY: &[u8] = b"raft.snapshot";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Log {
    Entries,
    Snapshots,
}

/// An operation on the disk. Each one must be complete, and except for `Append` durable, before the next one starts.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Sets a value that is stored with [`Log::Entries`].
    Put { key: &'static str, value: Bytes },
    /// Orders a run. It is durable after the next `Sync` of that log.
    Append(Log, Run),
    /// Makes everything below this offset durable.
    Sync(Log, Offset),
    /// Removes everything from this offset on.
    CutSuffix(Log, Offset),
    /// Removes everything before this offset.
    CutPrefix(Log, Offset),
    /// Removes everything. The log begins again at this offset.
    Reset(Log, Offset),
}

/// The stored data is invalid, and a crash cannot be the reason. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the Raft log is damaged at offset {at}: {what}")]
pub struct Damage {
    pub at: Offset,
    pub what: String,
}

fn damage<T>(at: Offset, what: impl Into<String>) -> Result<T, Damage> {
    Err(Damage { at, what: what.into() })
}

#[derive(Clone, PartialEq, Eq, Message)]
struct HardStateRecord {
    #[prost(uint64, tag = "1")]
    term: u64,
    /// Zero if there was no vote.
    #[prost(uint64, tag = "2")]
    vote: u64,
    #[prost(uint64, tag = "3")]
    commit: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct SnapshotRecord {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(bytes = "vec", tag = "3")]
    configuration: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    members: Vec<u8>,
    /// The last removed entry.
    #[prost(uint64, tag = "5")]
    cut_index: u64,
    #[prost(uint64, tag = "6")]
    cut_term: u64,
    /// The snapshot was received from a leader. All entries from before it belong to a different history and are
    /// removed.
    #[prost(bool, tag = "7")]
    received: bool,
    /// The offsets of the image's pieces.
    #[prost(int64, tag = "8")]
    from: i64,
    #[prost(int64, tag = "9")]
    to: i64,
    #[prost(uint64, tag = "10")]
    image_bytes: u64,
    #[prost(uint32, tag = "11")]
    image_crc32c: u32,
}

/// The state from which a node starts. The default is that of a blank disk.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Recovered {
    pub hard_state: HardState,
    pub snapshot: Option<Snapshot>,
    /// The entry before the first one.
    pub cut: EntryId,
    pub entries: Vec<Entry>,
}

impl Recovered {
    /// The node id under which this data directory is a member, according to the log.
    pub fn node_of(&self, directory_id: &[u8; 16]) -> Option<NodeId> {
        Some(self.members().get(RaftId::of(directory_id)?)?.node())
    }

    /// The members of the snapshot and those that the entries add, with their latest addresses.
    pub fn members(&self) -> Members {
        let known = self.snapshot.iter().map(|snapshot| snapshot.members.clone());
        let joined = self.entries.iter().filter_map(|entry| match &entry.content {
            Content::Membership(bytes) => Some(configuration::decode(bytes)?.joining),
            Content::Empty | Content::Data(_) => None,
        });
        known.chain(joined).flat_map(|members| members.iter().cloned().collect::<Vec<_>>()).collect()
    }

    /// The first state of a cluster, the same on all voters.
    pub fn genesis(voters: &Members) -> Recovered {
        Recovered::beginning_with(Snapshot::genesis(voters))
    }

    /// Writes [`Recovered::genesis`] to a blank disk. Must be done first, and repeated if it was interrupted.
    pub fn genesis_persist(voters: &Members) -> Persist {
        Recovered::genesis(voters).first_persist()
    }

    /// Writes the first state of a cluster that a single broker grows into. `image` is its metadata after the record at
    /// `index`. The log continues after that index, so that broker epochs continue to increase.
    pub fn grown_persist(own: Member, index: u64, image: Bytes) -> Persist {
        let genesis = Snapshot::genesis(&[own].into_iter().collect());
        let at = EntryId { index: index.max(genesis.at.index), ..genesis.at };
        Recovered::beginning_with(Snapshot { at, image, ..genesis }).first_persist()
    }

    /// Replaces this state with that of a cluster whose only voter is `own`. `at` is beyond this state's indexes and terms.
    pub fn alone_persist(&self, own: Member, at: EntryId, image: Bytes) -> Persist {
        let mut alone =
            Recovered::beginning_with(Snapshot { at, image, ..Snapshot::genesis(&[own].into_iter().collect()) });
        // The hard state is written first, and must also be valid without the snapshot.
        alone.hard_state.commit = self.hard_state.commit;
        alone.first_persist()
    }

    fn beginning_with(snapshot: Snapshot) -> Recovered {
        Recovered {
            hard_state: HardState { term: snapshot.at.term, vote: None, commit: 0 },
            cut: snapshot.at,
            snapshot: Some(snapshot),
            entries: Vec::new(),
        }
    }

    fn first_persist(self) -> Persist {
        Persist {
            number: 0,
            hard_state: Some(self.hard_state),
            snapshot: self.snapshot.map(SnapshotChange::Received),
            truncate_from: None,
            entries: Vec::new(),
        }
    }
}

/// Reads the value of [`HARD_STATE`].
pub fn hard_state(value: Option<&[u8]>) -> Result<HardState, Damage> {
    match value.map(HardStateRecord::decode) {
        None => Ok(HardState::default()),
        Some(Ok(record)) => Ok(HardState { term: record.term, vote: RaftId::new(record.vote), commit: record.commit }),
        Some(Err(why)) => damage(Offset::ZERO, format!("its hard state cannot be read: {why}")),
    }
}

/// Converts a persist effect to steps, in order. `snapshots_end` is the end of the snapshots log, and `now` the
/// timestamp of the entries.
pub fn plan(persist: &Persist, snapshots_end: Offset, now: Timestamp) -> Vec<Step> {
    let mut steps = Vec::new();
    if let Some(state) = persist.hard_state {
        let vote = state.vote.map_or(0, RaftId::get);
        let record = HardStateRecord { term: state.term, vote, commit: state.commit };
        steps.push(Step::Put { key: HARD_STATE, value: record.encode_to_vec().into() });
    }
    match &persist.snapshot {
        None => {}
        Some(SnapshotChange::Received(snapshot)) => {
            let begins = offset_of(snapshot.at.index + 1);
            let from = put_snapshot(&mut steps, snapshot, snapshot.at, true, snapshots_end, now);
            steps.extend([Step::Reset(Log::Entries, begins), Step::CutPrefix(Log::Snapshots, from)]);
        }
        Some(SnapshotChange::Taken { snapshot, cut }) => {
            let from = put_snapshot(&mut steps, snapshot, *cut, false, snapshots_end, now);
            let begins = offset_of(cut.index + 1);
            steps.extend([Step::CutPrefix(Log::Entries, begins), Step::CutPrefix(Log::Snapshots, from)]);
        }
    }
    if let Some(from) = persist.truncate_from {
        steps.push(Step::CutSuffix(Log::Entries, offset_of(from)));
    }
    steps.extend(persist.entries.iter().map(|entry| Step::Append(Log::Entries, entry_run(entry, now))));
    if let Some(last) = persist.entries.last() {
        steps.push(Step::Sync(Log::Entries, offset_of(last.at.index + 1)));
    }
    steps
}

/// Some steps of `persist` have failed, and the logs were opened again. Returns the step that must precede the
/// repetition of all steps, or `None` if there is none. Returns an error if the entries log, which was durable up to
/// `durable_end` before the first attempt, has lost durable entries.
pub fn step_before_retry(persist: &Persist, durable_end: Offset, entries: &LogState) -> Result<Option<Step>, Damage> {
    let stays = match (&persist.snapshot, persist.truncate_from) {
        // All entries are removed.
        (Some(SnapshotChange::Received(_)), _) => Offset::ZERO,
        (_, Some(from)) => durable_end.min(offset_of(from)),
        (_, None) => durable_end,
    };
    if entries.end < stays {
        return damage(entries.end, format!("it was durable up to {stays}"));
    }
    // Some of the new entries may already be stored.
    let first = persist.entries.first().map(|entry| offset_of(entry.at.index));
    let is_there = |first: &Offset| entries.start <= *first && *first < entries.end;
    Ok(first.filter(is_there).map(|first| Step::CutSuffix(Log::Entries, first)))
}

/// Indexes are limited to values far below the maximum offset (`INDEX_MAX`).
fn offset_of(index: u64) -> Offset {
    Offset(i64::try_from(index).unwrap_or(i64::MAX))
}

/// Terms are limited to the range of leader epochs (`TERM_MAX`).
fn epoch(term: u64) -> LeaderEpoch {
    LeaderEpoch(i32::try_from(term).unwrap_or(i32::MAX))
}

/// Returns the offset at which the image begins.
fn put_snapshot(
    steps: &mut Vec<Step>,
    snapshot: &Snapshot,
    cut: EntryId,
    received: bool,
    from: Offset,
    now: Timestamp,
) -> Offset {
    let mut to = from;
    for piece in snapshot.image.chunks(PIECE_BYTES) {
        let record = RecordOut { key: Some(PIECE_KEY), value: Some(piece), ..RecordOut::default() };
        steps.push(Step::Append(Log::Snapshots, run(record, to, PIECE_EPOCH, now)));
        to = to + 1;
    }
    if to > from {
        steps.push(Step::Sync(Log::Snapshots, to));
    }
    let record = SnapshotRecord {
        index: snapshot.at.index,
        term: snapshot.at.term,
        configuration: snapshot.configuration.to_bytes(),
        members: snapshot.members.to_bytes(),
        cut_index: cut.index,
        cut_term: cut.term,
        received,
        from: from.0,
        to: to.0,
        image_bytes: snapshot.image.len() as u64,
        image_crc32c: crc32c::crc32c(&snapshot.image),
    };
    steps.push(Step::Put { key: SNAPSHOT, value: record.encode_to_vec().into() });
    from
}

fn entry_run(entry: &Entry, now: Timestamp) -> Run {
    let (key, value) = match &entry.content {
        Content::Empty => (None, None),
        Content::Data(bytes) => (None, Some(&bytes[..])),
        Content::Membership(bytes) => (Some(MEMBERSHIP_KEY), Some(&bytes[..])),
    };
    run(RecordOut { key, value, ..RecordOut::default() }, offset_of(entry.at.index), epoch(entry.at.term), now)
}

fn run(record: RecordOut<'_>, base: Offset, epoch: LeaderEpoch, now: Timestamp) -> Run {
    let mut builder = Builder::new(now);
    builder.push(&record);
    let mut batch = builder.build();
    batch.header.base_offset = base;
    batch.header.leader_epoch = epoch;
    Run { base, next_offset: base + 1, epoch, max_timestamp: now, bytes: batch.to_payload() }
}

/// The result of [`survey`]: what must be read to complete the recovery.
#[derive(Debug)]
pub struct Survey {
    hard_state: HardState,
    snapshot: Option<(SnapshotRecord, Configuration, Members)>,
    /// Steps that a crash has interrupted. Must be completed before anything is read.
    pub finish: Vec<Step>,
    /// The range of [`Log::Snapshots`] to read.
    pub image: Range<Offset>,
    /// The range of [`Log::Entries`] to read.
    pub entries: Range<Offset>,
}

/// The first part of recovery. Uses the values of [`HARD_STATE`] and [`SNAPSHOT`] and the state of both logs.
pub fn survey(
    hard_state: Option<&[u8]>,
    snapshot: Option<&[u8]>,
    entries: &LogState,
    snapshots: &LogState,
) -> Result<Survey, Damage> {
    let hard_state = self::hard_state(hard_state)?;
    let record = match snapshot.map(SnapshotRecord::decode) {
        None if entries.start < entries.end => {
            return damage(entries.start, "it has entries but no snapshot before them");
        }
        None => {
            let nothing = Offset::ZERO..Offset::ZERO;
            let (image, entries) = (nothing.clone(), nothing);
            return Ok(Survey { hard_state, snapshot: None, finish: Vec::new(), image, entries });
        }
        Some(Ok(record)) => record,
        Some(Err(why)) => return damage(entries.start, format!("the position of its snapshot cannot be read: {why}")),
    };
    let known = (Configuration::from_bytes(&record.configuration), Members::from_bytes(&record.members));
    let (Some(configuration), Some(members)) = known else {
        return damage(entries.start, "its snapshot's configuration cannot be read");
    };
    let mut finish = Vec::new();
    let first = offset_of(record.cut_index.saturating_add(1));
    let mut held = first..entries.end;
    if record.received && entries.start != first {
        finish.push(Step::Reset(Log::Entries, first));
        held = first..first;
    } else if entries.start > first || entries.end < first {
        return damage(entries.start, format!("it should begin at {first}"));
    } else if entries.start < first {
        finish.push(Step::CutPrefix(Log::Entries, first));
    }
    let image = Offset(record.from)..Offset(record.to);
    if image.start > image.end || image.start < snapshots.start || image.end > snapshots.end {
        return damage(image.start, "its snapshot's image is missing");
    }
    if snapshots.start < image.start {
        finish.push(Step::CutPrefix(Log::Snapshots, image.start));
    }
    Ok(Survey { hard_state, snapshot: Some((record, configuration, members)), finish, image, entries: held })
}

impl Survey {
    /// The second part of recovery. Uses the bytes of the two ranges.
    pub fn recover(self, image: &Payload, entries: &Payload) -> Result<Recovered, Damage> {
        let Some((record, configuration, members)) = self.snapshot else {
            return Ok(Recovered { hard_state: self.hard_state, ..Recovered::default() });
        };
        let mut pieces = Vec::with_capacity(image.len());
        read(image, self.image.clone(), |_, record| {
            pieces.extend_from_slice(record.value.unwrap_or_default());
            record.key == Some(PIECE_KEY)
        })?;
        if pieces.len() as u64 != record.image_bytes || crc32c::crc32c(&pieces) != record.image_crc32c {
            return damage(self.image.start, "the snapshot's image does not match its checksum");
        }
        let mut held = Vec::new();
        read(entries, self.entries, |batch, record| {
            let at = EntryId {
                index: batch.header.base_offset.0.unsigned_abs(),
                term: u64::try_from(batch.header.leader_epoch.0).unwrap_or(0),
            };
            let content = match (record.key, record.value) {
                (None, None) => Content::Empty,
                (None, Some(value)) => Content::Data(Bytes::copy_from_slice(value)),
                (Some(MEMBERSHIP_KEY), value) => Content::Membership(Bytes::copy_from_slice(value.unwrap_or_default())),
                (Some(_), _) => return false,
            };
            held.push(Entry { at, content });
            true
        })?;
        let at = EntryId { index: record.index, term: record.term };
        Ok(Recovered {
            hard_state: self.hard_state,
            snapshot: Some(Snapshot { at, configuration, members, image: pieces.into() }),
            cut: EntryId { index: record.cut_index, term: record.cut_term },
            entries: held,
        })
    }
}

/// Passes every record of a range to `take`, which returns whether the record is valid.
fn read(
    bytes: &Payload,
    range: Range<Offset>,
    mut take: impl FnMut(&Batch, &batch::Record<'_>) -> bool,
) -> Result<(), Damage> {
    let mut next = range.start;
    for batch in batch::batches(bytes) {
        let batch = match batch {
            Ok(batch) => batch,
            Err(why) => return damage(next, why.to_string()),
        };
        if batch.header.base_offset != next || !batch.is_intact() {
            return damage(next, "the record batch is damaged or has the wrong offset");
        }
        let mut records = Records::new(&batch.records);
        let taken = match (records.next(), records.next()) {
            (Some(Ok(record)), None) => take(&batch, &record),
            _ => false,
        };
        if !taken {
            return damage(next, "the record's format is not known to this release");
        }
        next = next + 1;
    }
    if next != range.end {
        return damage(next, format!("it should reach to {}", range.end));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
