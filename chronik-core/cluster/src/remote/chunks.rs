//! The cache of downloaded chunks. It assigns each chunk to a reader, and chooses the chunks to evict.
//!
//! A reader **holds** a chunk until it has read it to its end. All readers have the same share of the memory, and one whose
//! share is full gets no further downloads. So a consumer with more partitions than chunks fit reads them in turns, and nothing
//! is downloaded twice, however slow it is. One share stays free for the next reader and for searches.
//!
//! A chunk that no reader holds stays until its memory is needed. A held one is dropped only if its reader is above its
//! share, or if the held ones leave no memory for a download.

use chronik_core::ids::{LogId, Offset};
use chronik_core::time::Monotonic;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;

/// The read-ahead in a partition is this many times what the reader has taken there. So a short read costs little.
const AHEAD_FACTOR: usize = 3;
/// A reader above its share keeps a new chunk for this long. So it advances also if there are more readers than chunks fit.
const PROTECTED: Duration = Duration::from_secs(3);
/// A chunk that no reader holds is dropped after this time without a read. A reader's progress in a partition is forgotten.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// A held chunk is dropped after this time without a read in its partition. Idle connections are closed after this time by default.
const HELD_MAX: Duration = Duration::from_secs(600);
/// A reader that gets only refusals in this many ticks no longer wants its chunks: it has paused or left their partitions.
const REFUSALS_MAX: u8 = 3;
/// The partitions of a reader that have a read-ahead. With more, its share is too small for one.
const CURSORS_MAX: usize = 256;
/// The tasks of one reader, so that the requests of others do not wait behind thousands. Twice those that a node has under way.
const TASKS_MAX: usize = 64;

/// A partition, the [`chronik_core::metadata::remote::Head::generation`] of its objects, and the end of a chunk.
pub(super) type Key = (LogId, i64, Offset);

/// It is filled by the first download that succeeds.
pub(super) type Content<T> = Arc<OnceCell<T>>;

/// A client's connection. The default stands for all callers without one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReaderId(pub(super) u64);

/// What a reader needs a task for.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    NewChunk,
    /// Its download has begun, or has failed.
    KnownChunk,
    Ahead,
}

/// A chunk that is in memory, or is being downloaded.
struct Slot<T> {
    base: Offset,
    bytes: usize,
    content: Content<T>,
    holder: Option<ReaderId>,
    loaded_at: Monotonic,
    used_at: Monotonic,
    /// The last read has reached its end.
    is_finished: bool,
}

/// The progress of a reader in a partition.
#[derive(Default)]
struct Cursor {
    next: Offset,
    /// Since its last jump.
    taken_bytes: usize,
    asked_at: Monotonic,
}

#[derive(Default)]
struct Share {
    held: BTreeSet<Key>,
    held_bytes: usize,
    /// The size of the last chunk that did not fit.
    lacking_bytes: usize,
    tasks: usize,
    /// Ticks with a refusal since the last read or download.
    refusals: u8,
    cursors: BTreeMap<LogId, Cursor>,
}

pub(super) struct Chunks<T> {
    memory_bytes: usize,
    slots: BTreeMap<Key, Slot<T>>,
    readers: BTreeMap<ReaderId, Share>,
}

impl<T> Chunks<T> {
    pub fn new(memory_bytes: usize) -> Self {
        Self { memory_bytes, slots: BTreeMap::new(), readers: BTreeMap::new() }
    }

    fn share_bytes(&self) -> usize {
        self.memory_bytes / (self.readers.len() + 1)
    }

    /// The first chunk of a reader always fits, and none of one that has left.
    fn fits(&self, reader: ReaderId, bytes: usize) -> bool {
        self.readers.get(&reader).is_some_and(|it| it.held.is_empty() || it.held_bytes + bytes <= self.share_bytes())
    }

    fn set_holder(&mut self, key: Key, holder: Option<ReaderId>) {
        let Some(slot) = self.slots.get_mut(&key).filter(|slot| slot.holder != holder) else { return };
        if let Some(former) = slot.holder.take().and_then(|former| self.readers.get_mut(&former)) {
            former.held.remove(&key);
            former.held_bytes -= slot.bytes;
        }
        if let Some(share) = holder.and_then(|holder| self.readers.get_mut(&holder)) {
            share.held.insert(key);
            share.held_bytes += slot.bytes;
            slot.holder = holder;
        }
    }

    fn release(&mut self, reader: ReaderId, keys: impl RangeBounds<Key>) {
        let Some(share) = self.readers.get(&reader) else { return };
        for key in share.held.range(keys).copied().collect::<Vec<_>>() {
            self.set_holder(key, None);
        }
    }

    fn remove(&mut self, key: Key) {
        self.set_holder(key, None);
        self.slots.remove(&key);
    }

    fn containing(&self, (log, generation, offset): Key) -> Option<(Key, &Slot<T>)> {
        let (key, slot) =
            self.slots.range((log, generation, offset + 1)..=(log, generation, Offset(i64::MAX))).next()?;
        (slot.base <= offset).then_some((*key, slot))
    }

    /// The chunk with the offset that a reader asks for. The reader gives up the chunks that it has passed or left.
    pub fn ask(&mut self, reader: ReaderId, at: Key, now: Monotonic) -> Option<(Key, Content<T>)> {
        let (log, generation, from) = at;
        let found = self.containing(at).map(|(key, slot)| (key, slot.content.clone()));
        let cursors = &mut self.readers.entry(reader).or_default().cursors;
        if cursors.len() < CURSORS_MAX || cursors.contains_key(&log) {
            let cursor = cursors.entry(log).or_default();
            cursor.asked_at = now;
            if found.is_none() && cursor.next != from {
                cursor.taken_bytes = 0;
            }
        }
        let unwanted_upto = if found.is_some() { from } else { Offset(i64::MAX) };
        self.release(reader, (log, generation, Offset(i64::MIN))..=(log, generation, unwanted_upto));
        found
    }

    /// Records a read of these bytes that has ended at `next`. Returns how many bytes after the chunk should be
    /// downloaded now.
    pub fn took(&mut self, reader: ReaderId, key: Key, next: Offset, bytes: usize, now: Monotonic) -> usize {
        let (log, generation, end) = key;
        let is_finished = next == end;
        self.set_holder(key, (!is_finished).then_some(reader));
        // The reader is on its way to these.
        let later = key..=(log, generation, Offset(i64::MAX));
        for later in self.readers.get(&reader).map(|share| share.held.range(later)).into_iter().flatten() {
            self.slots.entry(*later).and_modify(|slot| slot.used_at = now);
        }
        let (share_bytes, has_successor) = (self.share_bytes(), self.containing(key).is_some());
        let (Some(slot), Some(share)) = (self.slots.get_mut(&key), self.readers.get_mut(&reader)) else { return 0 };
        slot.used_at = now;
        slot.is_finished = is_finished;
        share.refusals = 0;
        let of_partition = share_bytes / share.cursors.len().max(1);
        let Some(cursor) = share.cursors.get_mut(&log) else { return 0 };
        // A fetch that waits for more records repeats its read.
        if std::mem::replace(&mut cursor.next, next) != next {
            cursor.taken_bytes = cursor.taken_bytes.saturating_add(bytes);
        }
        let earned = cursor.taken_bytes.saturating_mul(AHEAD_FACTOR);
        if is_finished {
            return earned.min(of_partition);
        }
        // Most reads inside a chunk start no task.
        let ahead = earned.min(of_partition.saturating_sub(slot.bytes));
        if has_successor || ahead < slot.bytes { 0 } else { ahead }
    }

    /// Counts a task of the reader, unless it has too many, or the task would find no budget for its download.
    pub(crate) fn begin_task(&mut self, reader: ReaderId, purpose: Purpose) -> bool {
        let Some(share) = self.readers.get(&reader) else { return false };
        let may_begin = match purpose {
            Purpose::NewChunk => share.tasks < TASKS_MAX && self.fits(reader, share.lacking_bytes),
            Purpose::KnownChunk => share.tasks < TASKS_MAX,
            Purpose::Ahead => share.tasks < TASKS_MAX / 2,
        };
        self.readers.entry(reader).and_modify(|share| share.tasks += usize::from(may_begin));
        may_begin
    }

    pub(crate) fn end_task(&mut self, reader: ReaderId) {
        if let Some(share) = self.readers.get_mut(&reader) {
            share.tasks -= 1;
        }
    }

    /// The slot for a download, and whether it is new. `None` if the chunk does not fit into the reader's share.
    pub fn admit(
        &mut self,
        reader: Option<ReaderId>,
        key: Key,
        base: Offset,
        bytes: usize,
    ) -> Option<(Content<T>, bool)> {
        let is_new = !self.slots.contains_key(&key);
        let holder = reader.filter(|reader| self.fits(*reader, bytes));
        if let Some(reader) = reader.filter(|_| is_new && holder.is_none()) {
            self.readers.get_mut(&reader)?.lacking_bytes = bytes;
            return None;
        }
        let slot = self.slots.entry(key).or_insert_with(|| Slot {
            base,
            bytes,
            content: Content::default(),
            holder: None,
            loaded_at: Monotonic::default(),
            used_at: Monotonic::default(),
            is_finished: false,
        });
        let content = slot.content.clone();
        if slot.holder.is_none() && !slot.is_finished {
            self.set_holder(key, holder);
        }
        Some((content, is_new))
    }

    /// Records the end of a download.
    pub fn loaded(&mut self, key: Key, now: Monotonic) {
        let Some(slot) = self.slots.get_mut(&key) else { return };
        slot.loaded_at = now;
        slot.used_at = now;
        if let Some(share) = slot.holder.and_then(|holder| self.readers.get_mut(&holder)) {
            share.refusals = 0;
        }
    }

    /// Drops the chunk that is least likely to be read, for a download of this size. Returns whether one could be dropped.
    pub(crate) fn drop_one(&mut self, wanted_bytes: usize, now: Monotonic) -> bool {
        let loaded = || self.slots.iter().filter(|(_, slot)| slot.content.initialized());
        let held_bytes: usize = loaded().filter(|(_, slot)| slot.holder.is_some()).map(|(_, slot)| slot.bytes).sum();
        let is_crowded_out = held_bytes + wanted_bytes > self.memory_bytes;
        let is_within_share = |slot: &Slot<T>| {
            let share = slot.holder.and_then(|holder| self.readers.get(&holder));
            share.is_some_and(|share| share.held_bytes <= self.share_bytes())
        };
        let candidates = loaded().filter(|(_, slot)| {
            slot.holder.is_none() || slot.loaded_at + PROTECTED <= now && (is_crowded_out || !is_within_share(slot))
        });
        let least = candidates
            .clone()
            .min_by_key(|(_, slot)| (slot.holder.is_some(), is_within_share(slot), !slot.is_finished, slot.used_at));
        let Some((&least, Slot { holder, .. })) = least else { return false };
        // Of the chunks that a reader holds in a partition, it needs the last one last.
        let mut held_with_it = candidates.filter(|((log, generation, _), slot)| {
            holder.is_some() && slot.holder == *holder && (*log, *generation) == (least.0, least.1)
        });
        let key = held_with_it.next_back().map_or(least, |(key, _)| *key);
        self.remove(key);
        true
    }

    pub fn close(&mut self, reader: ReaderId) {
        self.release(reader, ..);
        self.readers.remove(&reader);
    }

    /// To be called each second, with the readers that were refused a task meanwhile. Drops unused chunks and failed downloads.
    pub fn tick(&mut self, refused: impl IntoIterator<Item = ReaderId>, now: Monotonic) {
        for reader in refused {
            let Some(share) = self.readers.get_mut(&reader) else { continue };
            share.refusals += 1;
            if share.refusals == REFUSALS_MAX {
                share.refusals = 0;
                // It still waits for those that are being downloaded.
                let is_loaded = |key: &Key| self.slots.get(key).is_some_and(|slot| slot.content.initialized());
                for key in share.held.iter().copied().filter(is_loaded).collect::<Vec<_>>() {
                    self.set_holder(key, None);
                }
            }
        }
        let is_unused = |slot: &Slot<T>| match slot.content.initialized() {
            true if slot.holder.is_some() => slot.used_at + HELD_MAX <= now,
            true => slot.used_at + IDLE_MAX <= now,
            false => Arc::strong_count(&slot.content) == 1,
        };
        for key in self.slots.iter().filter(|(_, slot)| is_unused(slot)).map(|(key, _)| *key).collect::<Vec<_>>() {
            self.remove(key);
        }
        self.readers.retain(|_, share| {
            share.cursors.retain(|_, cursor| now < cursor.asked_at + IDLE_MAX);
            !share.cursors.is_empty() || !share.held.is_empty() || share.tasks > 0
        });
    }
}

#[cfg(test)]
mod tests;
