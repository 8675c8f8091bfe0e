//! What a replica knows of its partition's remote tier ([`chronik_core::remote`]).

use super::Partition;
use bytes::Bytes;
use chronik_core::driver::ReplicaStatus;
use chronik_core::ids::{LeaderEpoch, LogId, Offset};
use chronik_core::metadata::remote::{Head, Pointer};
use chronik_core::remote::redundancy::Redundancy;
use chronik_core::wal::Wal;
use chronik_runtime::lock;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use tokio::sync::Notify;

/// Where a record is read from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The local log, which also reports records that do not exist.
    Local,
    Remote(Head),
    /// The leader has uploaded it and trimmed the logs, and this node has not applied that yet.
    NotYet,
}

/// Uploaded offsets without records, which a consumer has passed before it had to wait for a download. Its next attempt
/// begins after them, because their chunks may have been evicted for that download.
struct UploadedGap {
    /// See [`Head::generation`].
    generation: i64,
    offsets: Range<Offset>,
}

/// Connects the maintenance, which trims the local log, with the leader's task that reads objects back before.
#[derive(Default)]
pub struct Trims {
    /// Locked during a trim, and while objects are read.
    pub redundancy: tokio::sync::Mutex<Redundancy>,
    /// The generation of the store when the maintenance last got its rules.
    pub generation: AtomicU32,
    /// The end of a trim that waits for its redundancy check.
    pub waiting: Mutex<Option<Offset>>,
    /// Notified when `waiting` is set.
    pub asked: Notify,
    /// A follower's task of [`Partition::trim_after_leader`] runs.
    pub(super) reads_missed: AtomicBool,
}

/// Local records that count as uploaded, but may have no other copy.
#[derive(Default)]
pub struct Unreadable {
    /// Their objects are missing or damaged.
    pub lost: Vec<Range<Offset>>,
    /// The store fails, or is not that of the cluster.
    pub unexamined: Option<Range<Offset>>,
}

/// The uploaded records of all partitions.
#[async_trait::async_trait]
pub trait Uploaded: Send + Sync {
    /// Those of these offsets that count as uploaded, and whose objects the store does not return.
    async fn unreadable(&self, log: LogId, offsets: Range<Offset>) -> Unreadable;

    /// The offset below which a follower may delete these local records. A failure is reported in the status.
    async fn redundant_end(&self, log: LogId, topic: &str, offsets: Range<Offset>) -> Offset;

    /// Ends the report of such a failure.
    fn forget_missed_trim(&self, log: LogId);
}

/// Where the records of a replica are. No lock is taken under `pointer` or `uploaded_gap`.
pub struct TierState {
    log: Arc<dyn Wal>,
    pointer: Mutex<Option<Pointer>>,
    /// Whether there is a pointer. Readable without a lock.
    is_tiered: AtomicBool,
    uploaded_gap: Mutex<Option<UploadedGap>>,
    trims: OnceLock<Arc<Trims>>,
}

impl TierState {
    pub(super) fn new(log: Arc<dyn Wal>) -> Self {
        let (pointer, is_tiered, uploaded_gap, trims) = Default::default();
        Self { log, pointer, is_tiered, uploaded_gap, trims }
    }

    fn replace(&self, pointer: Option<Pointer>) -> Option<Pointer> {
        let before = std::mem::replace(&mut *lock(&self.pointer), pointer);
        self.is_tiered.store(pointer.is_some(), Ordering::Release);
        before
    }

    /// Only partitions with a remote tier allocate it.
    pub fn trims(&self) -> &Arc<Trims> {
        self.trims.get_or_init(Arc::default)
    }

    /// See [`chronik_core::metadata::Image::tier`]. Takes no lock without a remote tier.
    pub fn pointer(&self) -> Option<Pointer> {
        if self.is_tiered.load(Ordering::Acquire) { *lock(&self.pointer) } else { None }
    }

    /// A read from the local log must ask again when it has the aborted transactions: a trim removes them, too.
    pub fn source(&self, offset: Offset) -> Source {
        if !self.is_tiered.load(Ordering::Acquire) || offset >= self.log.state().start {
            return Source::Local;
        }
        match self.pointer().filter(|pointer| offset >= pointer.start) {
            Some(Pointer { head, .. }) if offset < head.end => Source::Remote(head),
            Some(_) => Source::NotYet,
            None => Source::Local,
        }
    }

    /// Extends or replaces the [`UploadedGap`].
    pub fn record_uploaded_gap(&self, offsets: Range<Offset>) {
        let Source::Remote(Head { generation, .. }) = self.source(offsets.end) else { return };
        match &mut *lock(&self.uploaded_gap) {
            Some(gap) if gap.generation == generation && gap.offsets.end == offsets.start => {
                gap.offsets.end = offsets.end
            }
            other => *other = Some(UploadedGap { generation, offsets }),
        }
    }

    /// The end of the [`UploadedGap`], if it contains this offset.
    pub fn end_of_uploaded_gap(&self, offset: Offset) -> Option<Offset> {
        let Source::Remote(head) = self.source(offset) else { return None };
        match &*lock(&self.uploaded_gap) {
            Some(gap) if gap.generation == head.generation && gap.offsets.contains(&offset) => Some(gap.offsets.end),
            _ => None,
        }
    }
}

impl Partition {
    pub(super) async fn not_redundant_below(&self, upto: Offset) -> Unreadable {
        let Some(uploads) = self.context.totals.uploads.get().and_then(Weak::upgrade) else {
            return Unreadable::default();
        };
        let state = self.log.state();
        uploads.unreadable(self.id, state.start..state.end.min(upto)).await
    }

    pub(crate) fn set_tier(&self, tier: Option<Pointer>) {
        if self.tier.replace(tier) != tier {
            self.wake_watchers();
        }
    }

    /// Like [`Partition::stored_status`], with the records in the remote tier.
    pub fn whole_status(&self) -> ReplicaStatus {
        let local = self.stored_status();
        let Some(pointer) = self.tier.pointer() else { return local };
        // Only the leader knows that nothing was uploaded below its local start.
        let is_all_local = local.leads && !pointer.has_records();
        let log_start = if is_all_local { pointer.start.max(local.log_start) } else { pointer.start };
        let [log_end, high_watermark, last_stable_offset] =
            [local.log_end, local.high_watermark, local.last_stable_offset].map(|end| end.max(log_start));
        ReplicaStatus { log_start, log_end, high_watermark, last_stable_offset, ..local }
    }

    /// See [`chronik_core::driver::PartitionDriver::awaits_repair`].
    pub fn awaits_repair(&self) -> Option<LeaderEpoch> {
        lock(&self.driver).awaits_repair()
    }

    pub fn repair(self: &Arc<Self>, epoch: LeaderEpoch, producers: Bytes) {
        self.change(|driver, now| driver.repair(epoch, producers, now));
    }
}
