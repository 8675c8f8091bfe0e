//! The Raft log in memory: all entries since the last truncation, and the snapshot that replaces the removed ones.
//!
//! Its size is limited, because a snapshot is requested after a few megabytes of entries, and the uncommitted entries
//! are limited as well. Entries may not be durable yet; the node sends no messages about them before they are.

use super::configuration::Configuration;
use super::snapshot::Snapshot;
use bytes::Bytes;
use raft::eraftpb::{self, EntryType};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use std::cell::Cell;
use std::collections::VecDeque;

/// The size of a snapshot for which the times and intervals of [`super::Settings`] hold.
const SNAPSHOT_UNIT_BYTES: usize = 8 << 20;

/// The position of an entry: its index and the term in which it was written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryId {
    pub index: u64,
    pub term: u64,
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// The first entry of a new leader, or an entry whose content Raft has refused.
    Empty,
    /// The bytes of a proposal; never empty.
    Data(Bytes),
    /// A configuration change. Empty for leaving a joint configuration.
    Membership(Bytes),
}

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub at: EntryId,
    pub content: Content,
}

impl Entry {
    pub(super) fn to_raft(&self) -> eraftpb::Entry {
        let mut entry = eraftpb::Entry { index: self.at.index, term: self.at.term, ..eraftpb::Entry::default() };
        match &self.content {
            Content::Empty => {}
            Content::Data(bytes) => entry.data = bytes.clone(),
            Content::Membership(bytes) => {
                entry.set_entry_type(EntryType::EntryConfChangeV2);
                entry.data = bytes.clone();
            }
        }
        entry
    }

    /// All other content of Raft entries was refused when it was received (see `check`).
    pub(super) fn from_raft(entry: &eraftpb::Entry) -> Entry {
        let content = match entry.get_entry_type() {
            EntryType::EntryNormal if entry.data.is_empty() => Content::Empty,
            EntryType::EntryNormal => Content::Data(entry.data.clone()),
            EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => Content::Membership(entry.data.clone()),
        };
        Entry { at: EntryId { index: entry.index, term: entry.term }, content }
    }
}

/// The size of an entry including its fields.
pub(super) fn cost_bytes(entry: &eraftpb::Entry) -> usize {
    // Two numbers, lengths and tags.
    entry.data.len() + entry.context.len() + 32
}

/// The log in memory, with the interface that Raft reads.
pub(super) struct Entries {
    /// The last removed entry; index zero if there is none.
    cut: EntryId,
    entries: VecDeque<eraftpb::Entry>,
    bytes: usize,
    snapshot: Option<Snapshot>,
    initial: RaftState,
    /// A member needs a snapshot whose configuration includes it, and the current one does not.
    wanted: Cell<bool>,
}

impl Entries {
    /// The caller must check that the entries follow the truncation without gaps and reach at least to the snapshot.
    pub(super) fn new(
        hard_state: eraftpb::HardState,
        snapshot: Option<Snapshot>,
        cut: EntryId,
        entries: impl IntoIterator<Item = eraftpb::Entry>,
    ) -> Self {
        let configuration = snapshot.as_ref().map(|snapshot| snapshot.configuration.clone()).unwrap_or_default();
        let entries: VecDeque<_> = entries.into_iter().collect();
        let bytes = entries.iter().map(cost_bytes).sum();
        let initial = RaftState { hard_state, conf_state: configuration.to_raft() };
        Self { cut, entries, bytes, snapshot, initial, wanted: Cell::new(false) }
    }

    pub(super) fn cut(&self) -> EntryId {
        self.cut
    }

    pub(super) fn last_index(&self) -> u64 {
        self.cut.index + self.entries.len() as u64
    }

    pub(super) fn snapshot_index(&self) -> u64 {
        self.snapshot.as_ref().map_or(0, |snapshot| snapshot.at.index)
    }

    /// The factor by which a large snapshot may take longer to send, and is written less often. At least one.
    pub(super) fn snapshot_units(&self) -> usize {
        self.snapshot.as_ref().map_or(0, |snapshot| snapshot.image.len()).div_ceil(SNAPSHOT_UNIT_BYTES).max(1)
    }

    /// Size and number of all entries.
    pub(super) fn held(&self) -> (usize, usize) {
        (self.bytes, self.entries.len())
    }

    /// The proposals after this index, the last one first.
    pub(super) fn proposals_after(&self, index: u64) -> impl Iterator<Item = &[u8]> {
        let after = self.entries.iter().rev().take_while(move |entry| entry.index > index);
        after.filter(|entry| entry.get_entry_type() == EntryType::EntryNormal).map(|entry| &entry.data[..])
    }

    pub(super) fn take_wanted(&self) -> bool {
        self.wanted.take()
    }

    pub(super) fn term_at(&self, index: u64) -> Option<u64> {
        match index.checked_sub(self.cut.index)? {
            0 => Some(self.cut.term),
            distance => self.entries.get(distance as usize - 1).map(|entry| entry.term),
        }
    }

    /// Appends entries and replaces existing ones from the first index on. Raft passes them in order and without gaps.
    pub(super) fn append(&mut self, entries: &[eraftpb::Entry]) {
        let Some(first) = entries.first() else { return };
        while self.last_index() >= first.index {
            let Some(last) = self.entries.pop_back() else { break };
            self.bytes -= cost_bytes(&last);
        }
        for entry in entries {
            self.bytes += cost_bytes(entry);
            self.entries.push_back(entry.clone());
        }
    }

    /// Replaces everything with a leader's snapshot.
    pub(super) fn restore(&mut self, snapshot: Snapshot) {
        self.entries.clear();
        self.bytes = 0;
        self.cut = snapshot.at;
        self.snapshot = Some(snapshot);
    }

    /// Stores this node's own snapshot and removes the entries up to `cut`.
    pub(super) fn compact(&mut self, snapshot: Snapshot, cut: EntryId) {
        if snapshot.at.index <= self.snapshot_index() {
            return;
        }
        while self.cut.index < cut.index.min(snapshot.at.index) {
            let Some(first) = self.entries.pop_front() else { break };
            self.bytes -= cost_bytes(&first);
            self.cut = EntryId { index: first.index, term: first.term };
        }
        self.snapshot = Some(snapshot);
    }
}

impl Storage for Entries {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(self.initial.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<eraftpb::Entry>> {
        if low <= self.cut.index {
            return Err(StorageError::Compacted.into());
        }
        if high > self.last_index() + 1 {
            return Err(StorageError::Unavailable.into());
        }
        let max_bytes = max_size.into().unwrap_or(u64::MAX);
        let mut bytes = 0u64;
        let range = (low - self.cut.index - 1) as usize..(high.max(low) - self.cut.index - 1) as usize;
        let fits = |entry: &&eraftpb::Entry| {
            let first = bytes == 0;
            bytes += cost_bytes(entry) as u64;
            first || bytes <= max_bytes
        };
        Ok(self.entries.range(range).take_while(fits).cloned().collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match self.term_at(index) {
            Some(term) => Ok(term),
            None if index < self.cut.index => Err(StorageError::Compacted.into()),
            None => Err(StorageError::Unavailable.into()),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.cut.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last_index())
    }

    /// A member drops a snapshot whose configuration does not include it, and asks again. In this case a new snapshot
    /// is requested.
    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<eraftpb::Snapshot> {
        let names = |configuration: &Configuration| configuration.all().iter().any(|id| id.get() == to);
        match &self.snapshot {
            Some(snapshot) if snapshot.at.index >= request_index && names(&snapshot.configuration) => {
                Ok(snapshot.to_raft())
            }
            _ => {
                self.wanted.set(true);
                Err(StorageError::SnapshotTemporarilyUnavailable.into())
            }
        }
    }
}
