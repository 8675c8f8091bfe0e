//! Compacts a coordinator's log. When most of the log is outdated, all live records are appended again, and everything
//! before them is deleted.
//!
//! The records are copied in parts. Each part is written after the previous one was committed, so a snapshot neither
//! delays the requests nor fills the write queue of the log:
//!
//! ```text
//!            begins                                           the last part is committed: delete everything before `begins`
//!   ─ dead ─┬┴ part 1 ─ commit ─ part 2 ─ commit ─ commit ─ part 3 ┤
//! ```
//!
//! **No record is lost.** A part contains the latest decided value for each of its keys, including pending writes;
//! later changes follow it in the log. So the log from `begins` on has every key that was live when the snapshot began,
//! either in its part or in a later record, which may be a deletion. After a crash before the last part is committed,
//! the whole log is still there, and the parts only repeat its state. After that, the log has the same state with and
//! without the deleted records.
//!
//! **Records that an open transaction may change** are not copied while it is open: of several writes of a record the last one in
//! the log counts, and a copy would follow the transaction's record. They are copied when their transactions have ended,
//! and only then the log is trimmed. So the records of open transactions are never deleted.

use super::Effect;
use super::journal::{BATCH_BYTES, Change, Journal};
use crate::ids::Offset;
use std::collections::BTreeSet;

/// When snapshots are made, and the size of their parts.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Smaller logs are not compacted, because they are read in some ten milliseconds.
    pub log_bytes_min: u64,
    /// Approximate size of a part. Small enough to be held in memory twice for a short time.
    pub part_bytes: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Self { log_bytes_min: 4 << 20, part_bytes: BATCH_BYTES }
    }
}

/// A snapshot is made when the log has this many times the size of its live records. Copying then costs a quarter of
/// what was written since the last snapshot.
const LOG_PER_LIVE: u64 = 4;

/// The state of a coordinator, as records.
pub trait LiveRecords<C: Change> {
    /// The live records after a key, or all if `None`, in the order of their keys.
    fn after(&self, key: Option<&C::Key>) -> impl Iterator<Item = C>;

    fn get(&self, key: &C::Key) -> Option<C>;
}

#[derive(Debug)]
enum Phase<K> {
    /// A part that ends with this key is being written; `None` for the last part.
    Copying { upto: Option<K> },
    /// Only records with open transactions remain.
    Waiting,
    /// The records before the snapshot are being deleted.
    Trimming,
}

#[derive(Debug)]
pub(super) struct Snapshot<K> {
    phase: Phase<K>,
    /// The offset of the first part, once it is committed.
    begins: Option<Offset>,
    /// The records that were not copied because of open transactions.
    skipped: BTreeSet<K>,
    /// The size of the log when the snapshot began.
    bytes_before: u64,
}

impl<C: Change, F> Journal<C, F> {
    /// Whether most of the log is outdated, and no snapshot is being made.
    pub fn is_snapshot_due(&self) -> bool {
        let threshold = self.settings.log_bytes_min.max(self.live_bytes.saturating_mul(LOG_PER_LIVE));
        self.snapshot.is_none() && self.log_bytes > threshold.max(self.not_below_bytes)
    }

    /// Begins a snapshot. `unstable` are the records that open transactions may change. `follow_up` must lead to
    /// [`Journal::continue_snapshot`] or [`Journal::snapshot_failed`].
    pub fn begin_snapshot<K, R, A>(
        &mut self,
        live: &impl LiveRecords<C>,
        unstable: &BTreeSet<C::Key>,
        follow_up: F,
    ) -> Effect<K, R, A> {
        debug_assert!(self.snapshot.is_none(), "a snapshot begins during another one");
        self.snapshot = Some(Snapshot {
            phase: Phase::Waiting,
            begins: None,
            skipped: BTreeSet::new(),
            bytes_before: self.log_bytes,
        });
        self.copy_part(None, live, unstable, follow_up)
    }

    /// The current part is committed. `at` is the offset of its first record.
    pub fn continue_snapshot<K, R, A>(
        &mut self,
        at: Offset,
        live: &impl LiveRecords<C>,
        unstable: &BTreeSet<C::Key>,
        follow_up: F,
    ) -> Option<Effect<K, R, A>> {
        let snapshot = self.snapshot.as_mut()?;
        debug_assert!(matches!(snapshot.phase, Phase::Copying { .. }), "no part was pending at {at}");
        let begins = *snapshot.begins.get_or_insert(at);
        match std::mem::replace(&mut snapshot.phase, Phase::Trimming) {
            Phase::Copying { upto: Some(key) } => Some(self.copy_part(Some(key), live, unstable, follow_up)),
            Phase::Copying { upto: None } if !snapshot.skipped.is_empty() => {
                snapshot.phase = Phase::Waiting;
                self.copy_released(live, unstable, follow_up)
            }
            Phase::Copying { upto: None } | Phase::Waiting | Phase::Trimming => Some(Effect::Trim { upto: begins }),
        }
    }

    /// Whether everything is copied but records with open transactions.
    pub fn awaits_transactions(&self) -> bool {
        matches!(&self.snapshot, Some(Snapshot { phase: Phase::Waiting, .. }))
    }

    /// A transaction has ended: copies the skipped records that are stable now, if everything else is copied.
    pub fn copy_released<K, R, A>(
        &mut self,
        live: &impl LiveRecords<C>,
        unstable: &BTreeSet<C::Key>,
        follow_up: F,
    ) -> Option<Effect<K, R, A>> {
        let snapshot = self.snapshot.as_mut().filter(|snapshot| matches!(snapshot.phase, Phase::Waiting))?;
        let (mut part, mut bytes, mut is_released) = (Vec::new(), 0, false);
        // If some remain, the next part follows when this one is committed.
        for key in snapshot.skipped.extract_if(.., |key| !unstable.contains(key)) {
            is_released = true;
            if let Some(change) = live.get(&key) {
                bytes += change.weight_bytes();
                part.push(change);
            }
            if bytes >= self.settings.part_bytes {
                break;
            }
        }
        if !is_released {
            return None;
        }
        snapshot.phase = Phase::Copying { upto: None };
        Some(self.copy(part, follow_up))
    }

    /// Writes the part after the key `after`.
    fn copy_part<K, R, A>(
        &mut self,
        after: Option<C::Key>,
        live: &impl LiveRecords<C>,
        unstable: &BTreeSet<C::Key>,
        follow_up: F,
    ) -> Effect<K, R, A> {
        let (mut part, mut bytes, mut upto) = (Vec::new(), 0, None);
        for change in live.after(after.as_ref()) {
            let key = change.key();
            if unstable.contains(&key) {
                continue;
            }
            bytes += change.weight_bytes();
            part.push(change);
            if bytes >= self.settings.part_bytes {
                upto = Some(key);
                break;
            }
        }
        if let Some(snapshot) = &mut self.snapshot {
            let is_in_part = |key: &&C::Key| {
                after.as_ref().is_none_or(|after| *key > after) && upto.as_ref().is_none_or(|upto| *key <= upto)
            };
            snapshot.skipped.extend(unstable.iter().filter(is_in_part).cloned());
            snapshot.phase = Phase::Copying { upto };
        }
        self.copy(part, follow_up)
    }

    fn copy<K, R, A>(&mut self, mut part: Vec<C>, follow_up: F) -> Effect<K, R, A> {
        if part.is_empty() {
            part.push(C::filler());
        }
        let ticket = self.enqueue(None, part.iter().map(C::weight_bytes).sum(), follow_up);
        Effect::Write { ticket, records: part.iter().map(C::encode).collect() }
    }

    pub fn snapshot_failed(&mut self) {
        self.snapshot = None;
        self.not_below_bytes = self.log_bytes + self.settings.log_bytes_min;
    }

    /// The records before the snapshot were deleted, or could not be deleted.
    pub fn trimmed(&mut self, is_done: bool) {
        match self.snapshot.take() {
            Some(snapshot) if is_done => {
                self.log_bytes = self.log_bytes.saturating_sub(snapshot.bytes_before);
                self.not_below_bytes = 0;
            }
            _ => self.snapshot_failed(),
        }
    }
}
