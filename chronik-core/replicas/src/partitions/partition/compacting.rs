//! What compaction needs of a partition.

use super::Partition;
use crate::engines::paired_log::{Announced, PairedLog};
use bytes::Bytes;
use chronik_core::compaction::{ProducerHistory, Progress, progress};
use chronik_core::ids::Offset;
use chronik_core::metadata::features::RELEASE_0_6;
use chronik_core::partition::removal::Removal;
use chronik_core::pending::Pending;
use chronik_core::wal::WalError;
use chronik_runtime::lock;
use std::sync::Arc;

/// While this exists, followers that lack the tombstones cannot attach.
pub(crate) struct TombstoneRemoval(Arc<Partition>);

impl Drop for TombstoneRemoval {
    fn drop(&mut self) {
        lock(&self.0.driver).end_tombstone_removal();
    }
}

impl Partition {
    /// Stores up to where the log was compacted, unless it was truncated since [`super::Checkpointer::truncations`] had this value.
    pub(crate) async fn save_compacted(&self, progress: Progress, truncations: u64) -> Result<(), WalError> {
        let _guard = self.checkpointer.saving.lock().await;
        if self.checkpointer.truncations() != truncations || self.is_closed() {
            return Ok(());
        }
        let entries = vec![(progress::META_KEY.to_owned(), Some(Bytes::from(progress.encode())))];
        Pending::start(|done| self.log.meta_put(entries, done)).await
    }

    /// Whether the nodes store and exchange the end of the removed tombstones.
    pub(super) fn records_tombstone_removals(&self) -> bool {
        self.totals().engines().is_some_and(|engines| engines.owner.has_release(RELEASE_0_6))
    }

    /// Whether this log, or one of which it is a copy, may have removed records that those from this offset on replace.
    pub(super) fn may_be_compacted_beyond(&self, offset: Offset) -> bool {
        let image = self.totals().engines().and_then(|engines| engines.owner.metadata()).map(|(_, image)| image);
        let topic = image.as_ref().and_then(|image| image.topic_by_id(self.id.topic));
        topic.is_some_and(|topic| topic.config.cleanup_policy.compact) && offset < self.stored_status().high_watermark
    }

    /// Tombstones and markers from this offset on must stay for another replica.
    pub(crate) fn tombstones_needed_from(&self) -> Option<Offset> {
        let image = self.totals().engines().and_then(|engines| engines.owner.metadata()).map(|(_, image)| image);
        let state = image.as_ref().and_then(|image| image.partition(self.id.topic, self.id.partition));
        // Such a replica would not learn that it has missed one.
        if state.is_some_and(|state| state.isr.len() < state.replicas.len()) && !self.records_tombstone_removals() {
            return Some(Offset::ZERO);
        }
        lock(&self.driver).tombstones_needed_from(self.runtime().monotonic())
    }

    /// Stores what a compaction will remove. Keep the result until its segments are replaced. Returns `None` if the log was
    /// truncated since [`super::Checkpointer::truncations`] had this value: the tombstones and markers must stay then.
    pub(crate) async fn begin_tombstone_removal(
        self: &Arc<Self>,
        mut removal: Removal,
        truncations: u64,
    ) -> Result<Option<TombstoneRemoval>, WalError> {
        if !self.records_tombstone_removals() {
            removal.end = Offset::ZERO;
        }
        let guard = TombstoneRemoval(self.clone());
        // After a truncation, other markers may have these offsets. The driver's state changes later than this number.
        let begun = self.change(|driver, _| {
            (self.checkpointer.truncations() == truncations).then(|| driver.begin_tombstone_removal(&removal))
        });
        // A truncation restores the state from the stored checkpoint.
        let is_stored = begun.is_some() && self.save_checkpoint().await?;
        Ok((is_stored && self.checkpointer.truncations() == truncations && !self.is_closed()).then_some(guard))
    }

    fn paired_log(&self) -> Option<Arc<PairedLog>> {
        self.totals().engines()?.paired_log(self.id)
    }

    /// Changes when another storage engine begins to serve the log, whose segments end at other offsets.
    pub(crate) fn handovers(&self) -> u64 {
        self.paired_log().map_or(0, |log| log.handovers())
    }

    /// Whether no compaction may begin, because this replica is completing its copy in another storage engine.
    pub(crate) fn is_compaction_paused(&self) -> bool {
        self.paired_log().is_some_and(|log| log.is_compaction_paused())
    }

    /// Prepares the future or shadow log, if there is one, for a replacement. Keep the result until that is committed.
    pub(crate) async fn announce_replacement(&self) -> Result<Option<Announced>, WalError> {
        match self.paired_log() {
            Some(log) => Ok(Some(log.announce_replacement(self.runtime()).await?)),
            None => Ok(None),
        }
    }

    /// `None` while the log is being truncated.
    pub(crate) fn producer_history(&self) -> Option<ProducerHistory> {
        lock(&self.driver).settled_producers().map(ProducerHistory::of)
    }

    /// Whether this replica lacks committed records, or another replica gets records from it without being in sync.
    pub fn is_catching_up(&self) -> bool {
        let driver = lock(&self.driver);
        let replicas = driver.leader().map(|leader| leader.replicas());
        let sends = replicas.is_some_and(|all| all.streams().any(|node| all.is_catching_up(node)));
        sends || driver.follower().is_some_and(|follower| follower.lacks_committed())
    }
}
