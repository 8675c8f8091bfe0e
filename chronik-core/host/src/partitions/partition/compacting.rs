//! What compaction needs of a partition.

use super::Partition;
use crate::engines::paired_log::{Announced, PairedLog};
use crate::runtime::lock;
use bytes::Bytes;
use chronik_core::compaction::{ProducerHistory, Progress, progress};
use chronik_core::ids::Offset;
use chronik_core::pending::Pending;
use chronik_core::wal::WalError;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Partition {
    /// Up to where the log was compacted; `None` if it was truncated since [`Partition::truncations`] had this value.
    pub async fn compacted(&self, truncations: u64) -> Result<Option<Progress>, WalError> {
        // A truncation changes the stored value.
        let _guard = self.saving.lock().await;
        if self.truncations() != truncations {
            return Ok(None);
        }
        let saved = Pending::start(|done| self.log.meta_get(progress::META_KEY, done)).await?;
        Ok(Some(saved.as_deref().and_then(Progress::decode).unwrap_or_default()))
    }

    /// Stores up to where the log was compacted, unless it was truncated since [`Partition::truncations`] had this value.
    pub async fn save_compacted(&self, progress: Progress, truncations: u64) -> Result<(), WalError> {
        let _guard = self.saving.lock().await;
        if self.truncations() != truncations || self.is_closed() {
            return Ok(());
        }
        let entries = vec![(progress::META_KEY.to_owned(), Some(Bytes::from(progress.encode())))];
        Pending::start(|done| self.log.meta_put(entries, done)).await
    }

    /// Forgets the aborted transactions with these markers, which a compaction will remove, and stores that. If consumers got such
    /// a transaction without its marker, they would skip later records of its producer. Returns `false` if the log was
    /// truncated since [`Partition::truncations`] had this value: the markers must stay then.
    pub async fn forget_aborted(&self, markers: &[Offset], truncations: u64) -> Result<bool, WalError> {
        {
            let mut driver = lock(&self.driver);
            // After a truncation, other markers may have these offsets. The driver's state changes later than this number.
            if self.truncations() != truncations {
                return Ok(false);
            }
            driver.forget_aborted(markers);
        }
        // A truncation restores the transactions from the stored checkpoint.
        Ok(self.save_checkpoint().await? && self.truncations() == truncations && !self.is_closed())
    }

    /// The number of truncations of the log's end since it was opened.
    pub fn truncations(&self) -> u64 {
        self.truncations.load(Ordering::Acquire)
    }

    fn paired_log(&self) -> Option<Arc<PairedLog>> {
        self.engines()?.paired_log(self.id)
    }

    /// Changes when another storage engine begins to serve the log, whose segments end at other offsets.
    pub(crate) fn handovers(&self) -> u64 {
        self.paired_log().map_or(0, |log| log.handovers())
    }

    /// Whether no compaction may begin, because this replica is completing its copy in another storage engine.
    pub(crate) fn is_compaction_paused(&self) -> bool {
        self.paired_log().is_some_and(|log| log.is_compaction_paused())
    }

    /// Prepares the second log, if there is one, for a replacement. Keep the result until that is committed.
    pub(crate) async fn announce_replacement(&self) -> Result<Option<Announced>, WalError> {
        match self.paired_log() {
            Some(log) => Ok(Some(log.announce_replacement(self.runtime()).await?)),
            None => Ok(None),
        }
    }

    /// `None` while the log is being truncated.
    pub fn producer_history(&self) -> Option<ProducerHistory> {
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
