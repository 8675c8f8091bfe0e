//! Truncating, trimming and rolling a partition's log, and the checkpoints that go with it.

use super::{Partition, Unreadable};
use crate::partitions::recovery::{self, RecoverError};
use crate::partitions::removed::Keeper;
use bytes::Bytes;
use chronik_core::compaction::{Progress, progress};
use chronik_core::driver::Cut;
use chronik_core::ids::Offset;
use chronik_core::partition::checkpoint::Checkpoint;
use chronik_core::partition::recovery::Recovered;
use chronik_core::partition::removed::{DIRECTORY, NODE_BYTES_MAX, RemovedRange, UNEXAMINED_BYTES_MAX};
use chronik_core::pending::Pending;
use chronik_core::repair::in_words;
use chronik_core::wal::{Cause, ReadRange, WalError};
use chronik_runtime::lock;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Pause before a truncation is tried again that failed because the disk is full.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl Partition {
    /// Truncates a follower's log and recovers it.
    pub(in crate::partitions) async fn cut(self: &Arc<Self>, cut: Cut) {
        if let Err(cause) = self.keep_aside(&cut).await {
            return self.fail_cut(cause);
        }
        let outcome = loop {
            match self.cut_and_recover(cut.clone()).await {
                // The log is unchanged. It is truncated when the disk has space; until then this replica does not
                // follow.
                Err(RecoverError::Log(WalError::Full)) if !self.is_closed() => {
                    self.warn(&WalError::Full, "the log cannot be truncated to its leader's: retrying");
                    self.context.runtime.sleep(RETRY_PAUSE).await;
                }
                outcome => break outcome,
            }
        };
        match outcome {
            Ok(recovered) => {
                tracing::info!(
                    topic = self.topic,
                    partition = self.id.partition,
                    log_end = recovered.log.end.0,
                    "the log was truncated to match its leader"
                );
                self.change(|driver, now| driver.cut(recovered, now));
                self.write();
            }
            Err(RecoverError::Log(cause)) => self.fail_cut(cause),
            Err(RecoverError::NotBatches(what)) => {
                let cause = WalError::Failed(chronik_core::wal::Cause::new(what));
                self.change(|driver, now| driver.log_failed(cause, now));
            }
        }
    }

    fn fail_cut(self: &Arc<Self>, cause: WalError) {
        if let WalError::Corrupt { offset } = cause {
            self.context.totals.damage.report(self.id, offset, true);
        }
        self.change(|driver, now| driver.log_failed(cause, now));
    }

    /// Copies the records of the next truncation if they may have been acknowledged, or if the object store has lost them.
    async fn keep_aside(&self, cut: &Cut) -> Result<(), WalError> {
        let offsets = {
            let driver = lock(&self.driver);
            // A failed replica may have another role by now, which does not know these records.
            if driver.has_failed() {
                return Err(WalError::Closed);
            }
            driver.follower().and_then(|follower| follower.to_keep_aside())
        };
        if let Cut::All { start, .. } = cut {
            let upto = offsets.as_ref().map_or(*start, |kept| kept.start);
            let Unreadable { lost, unexamined } = self.not_redundant_below(upto).await;
            for offsets in lost {
                self.copy_aside(offsets, "the leader lacks them, and the object store has lost them", NODE_BYTES_MAX)
                    .await?;
            }
            if let Some(offsets) = unexamined {
                let reason = "the leader lacks them, and the object store cannot be examined";
                self.copy_aside(offsets, reason, UNEXAMINED_BYTES_MAX).await?;
            }
        }
        let Some(offsets) = offsets else { return Ok(()) };
        self.copy_aside(offsets.clone(), "the leader lacks them", NODE_BYTES_MAX).await?;
        if let Some(observer) = &self.observer {
            observer.kept_aside(offsets);
        }
        Ok(())
    }

    async fn copy_aside(&self, offsets: Range<Offset>, reason: &str, node_bytes_max: u64) -> Result<(), WalError> {
        let epoch = self.log.state().last_epoch;
        let range = RemovedRange {
            log: self.id,
            epoch,
            from: offsets.start,
            upto: offsets.end,
            is_kept: true,
            has_markers: false,
        };
        let engines = self.totals().engines();
        let keeper = engines.as_ref().and_then(|engines| Keeper::new(&self.context.totals.removed, engines));
        let copy = match keeper {
            Some(_) => format!("they are copied to a folder {DIRECTORY} first"),
            None => "no copy is kept, which needs a data directory".to_owned(),
        };
        tracing::warn!(
            topic = self.topic,
            partition = self.id.partition,
            log = %self.id,
            "{} may have been acknowledged, and are removed because {reason}: {copy}",
            in_words(&[range.offsets()])
        );
        if let Some(keeper) = keeper {
            keeper.within(node_bytes_max).keep(&*self.log, range).await?;
        }
        Ok(())
    }

    async fn cut_and_recover(&self, cut: Cut) -> Result<Recovered, RecoverError> {
        let _guard = self.checkpointer.saving.lock().await;
        if self.is_closed() {
            // The log was reopened, and belongs to another `Partition` now.
            return Err(RecoverError::Log(WalError::Closed));
        }
        let log = &self.log;
        self.checkpointer.truncations.fetch_add(1, Ordering::Release);
        let cut = self.at_boundary(cut).await;
        let engines = self.totals().engines();
        let (saved, mut entries) = (self.checkpointer.saved(engines.as_deref()), Vec::new());
        let stored = saved.load().await.map_err(RecoverError::Log)?;
        let mut checkpoint = cut.checkpoint(stored.as_deref());
        let (Cut::From(end) | Cut::All { start: end, .. }) = &cut;
        let compacted =
            Pending::start(|done| log.meta_get(progress::META_KEY, done)).await.map_err(RecoverError::Log)?;
        let progress = Progress::cut(compacted.as_deref(), *end);
        entries.extend(progress.map(|it| (progress::META_KEY.to_owned(), Some(Bytes::from(it.encode())))));
        let may_be_compacted = progress.is_some() || self.may_be_compacted_beyond(*end);
        if matches!(cut, Cut::From(_)) && may_be_compacted && self.records_tombstone_removals() {
            // The values that the truncated records had replaced are gone, so the log is stale.
            let unchanged = || stored.as_deref().and_then(Checkpoint::decode).unwrap_or_default();
            let removed_end = &mut checkpoint.get_or_insert_with(unchanged).removed_tombstones_end;
            *removed_end = (*end + 1).max(*removed_end);
        }
        if let Some(checkpoint) = checkpoint {
            saved.store(&checkpoint, entries).await.map_err(RecoverError::Log)?;
        } else if !entries.is_empty() {
            Pending::start(|done| log.meta_put(entries, done)).await.map_err(RecoverError::Log)?;
        }
        let cut = match cut {
            Cut::From(from) => Pending::start(|done| log.truncate_suffix(from, done)),
            Cut::All { start, .. } => Pending::start(|done| log.reset(start, done)),
        };
        cut.await.map_err(RecoverError::Log)?;
        let recovering = recovery::recover_from(saved).await?;
        self.add_uncheckpointed(recovering.replayed_bytes().saturating_sub(self.checkpointer.uncheckpointed_bytes()));
        Ok(recovering.finish(self.context.runtime.wall()))
    }

    /// After a compaction, a batch without records may stand for several batches of the leader. If the log must be
    /// truncated inside such a batch, the whole batch is removed.
    async fn at_boundary(&self, cut: Cut) -> Cut {
        let (Cut::From(from), state) = (cut.clone(), self.log.state()) else { return cut };
        if from <= state.start || from >= state.end {
            return cut;
        }
        let range = ReadRange { from, upto: state.end, max_bytes: 0, min_one: true };
        // If the batch is damaged, the truncation itself decides.
        let chunk = Pending::start(|done| self.log.read(range, done)).await;
        chunk.map_or(cut, |chunk| Cut::From(chunk.base.min(from).max(state.start)))
    }

    /// Deletes all records below `upto`. Saves a checkpoint first, since it contains state of the deleted records.
    pub async fn trim(self: &Arc<Self>, upto: Offset) -> Result<Offset, WalError> {
        match self.save_checkpoint().await {
            Ok(true) => self.trim_saved(upto).await,
            Ok(false) => Err(WalError::Failed(Cause::new(
                "the log's state is unknown during a truncation, so nothing is deleted",
            ))),
            // The records that the last checkpoint covers can still be deleted to free space.
            Err(WalError::Full) => {
                let _guard = self.checkpointer.saving.lock().await;
                let last = self.checkpointer.saved(self.totals().engines().as_deref()).load().await?;
                let covered = last.as_deref().and_then(Checkpoint::decode).map_or(Offset::ZERO, |last| last.upto);
                if covered > self.log.state().start {
                    self.trim_saved(upto.min(covered)).await?;
                }
                Some(self.log.state().start).filter(|start| *start >= upto).ok_or(WalError::Full)
            }
            Err(why) => Err(why),
        }
    }

    async fn trim_saved(self: &Arc<Self>, upto: Offset) -> Result<Offset, WalError> {
        let before = self.log.state().start;
        let trimmed = {
            let _serialised = lock(&self.driver);
            Pending::start(|done| self.log.truncate_prefix(upto, done))
        };
        let trimmed = trimmed.await;
        // Also after an error: the records may be deleted although the engine had no space to record that.
        let start = self.log.state().start;
        self.change(|driver, now| driver.trimmed(start, now));
        self.warn_of_open_transactions(before, start);
        self.wake_watchers();
        trimmed.map(|()| start)
    }

    /// As in Kafka, retention and DeleteRecords do not wait for open transactions.
    fn warn_of_open_transactions(&self, from: Offset, upto: Offset) {
        let open = {
            let driver = lock(&self.driver);
            let mut open = driver.producers().transactions().open();
            open.find(|(first, _)| (from..upto).contains(first)).filter(|_| driver.status().leads)
        };
        if let Some((first, producer)) = open {
            tracing::warn!(
                topic = self.topic,
                partition = self.index(),
                producer = producer.0,
                first_offset = first.0,
                "records of an open transaction were deleted: consumers will get only the rest of it if it is committed"
            );
        }
    }

    /// Saves producer state and leader epochs next to the log. Returns `false` if they are unknown, as during a
    /// truncation.
    pub async fn save_checkpoint(&self) -> Result<bool, WalError> {
        let _guard = self.checkpointer.saving.lock().await;
        let covered = self.checkpointer.uncheckpointed_bytes();
        let Some(checkpoint) = lock(&self.driver).checkpoint() else { return Ok(false) };
        // Sync first: the log must contain all records that the checkpoint covers.
        Pending::start(|done| self.log.sync(checkpoint.upto, done)).await?;
        self.checkpointer.saved(self.totals().engines().as_deref()).store(&checkpoint, Vec::new()).await?;
        self.checkpointer.uncheckpointed_bytes.fetch_sub(covered, Ordering::Relaxed);
        Ok(true)
    }

    /// Finds out whether the log has failed. A replica without appends would not notice, and its log would not be reopened.
    pub async fn check_log(self: &Arc<Self>) {
        let synced = Pending::start(|done| self.log.sync(self.log.state().end, done)).await;
        if let Err(cause @ WalError::Failed(_)) = synced {
            self.change(|driver, now| driver.log_failed(cause, now));
        }
    }

    #[inline]
    pub(in crate::partitions) fn add_uncheckpointed(&self, bytes: u64) {
        if bytes > 0 {
            self.checkpointer.uncheckpointed_bytes.fetch_add(bytes, Ordering::SeqCst);
            self.listed.wake_maintenance();
        }
    }

    /// Starts a new segment with the next append.
    pub async fn roll(&self) {
        // The guards exclude truncations and appends.
        let _guard = self.checkpointer.saving.lock().await;
        let _serialised = lock(&self.driver);
        if let Some(segmented) = self.log.segmented() {
            segmented.roll();
        }
    }
}
