//! What is stored beside the log of a replica: its checkpoint, and the progress of its compaction.

use crate::engines::Engines;
use crate::engines::checkpoints::Saved;
use crate::partitions::totals::Totals;
use chronik_core::compaction::{Progress, progress};
use chronik_core::ids::LogId;
use chronik_core::partition::checkpoint::Checkpoint;
use chronik_core::pending::Pending;
use chronik_core::wal::{Wal, WalError};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub struct Checkpointer {
    id: LogId,
    log: Arc<dyn Wal>,
    totals: Arc<Totals>,
    /// Held while a checkpoint is saved and while the log is truncated: a checkpoint from before a truncation must not
    /// be saved after it. It is taken before the driver's lock.
    pub(super) saving: tokio::sync::Mutex<()>,
    /// Bytes appended since the last checkpoint.
    pub(super) uncheckpointed_bytes: AtomicU64,
    pub(super) truncations: AtomicU64,
}

impl Checkpointer {
    pub(super) fn new(id: LogId, log: Arc<dyn Wal>, totals: Arc<Totals>) -> Self {
        Self { id, log, totals, saving: Default::default(), uncheckpointed_bytes: 0.into(), truncations: 0.into() }
    }

    /// Bytes appended since the last checkpoint.
    pub fn uncheckpointed_bytes(&self) -> u64 {
        self.uncheckpointed_bytes.load(Ordering::Relaxed)
    }

    /// The number of truncations of the log's end since it was opened.
    pub fn truncations(&self) -> u64 {
        self.truncations.load(Ordering::Acquire)
    }

    /// Up to where the log was compacted; `None` if it was truncated since [`Self::truncations`] had this value.
    pub async fn compacted(&self, truncations: u64) -> Result<Option<Progress>, WalError> {
        // A truncation changes the stored value.
        let _guard = self.saving.lock().await;
        if self.truncations() != truncations {
            return Ok(None);
        }
        let saved = Pending::start(|done| self.log.meta_get(progress::META_KEY, done)).await?;
        Ok(Some(saved.as_deref().and_then(Progress::decode).unwrap_or_default()))
    }

    pub(super) fn saved<'a>(&'a self, engines: Option<&'a Engines>) -> Saved<'a> {
        Saved { log: &*self.log, of: engines.map(|engines| (engines, self.id)) }
    }

    /// Syncs and closes the log of a closed replica.
    pub(in crate::partitions) async fn close_log(&self, checkpoint: Option<Checkpoint>) -> Result<(), WalError> {
        let _guard = self.saving.lock().await;
        if let Some(checkpoint) = checkpoint
            && Pending::start(|done| self.log.sync(checkpoint.upto, done)).await.is_ok()
        {
            // Without it, the next opening only takes longer.
            let _ = self.saved(self.totals.engines().as_deref()).store(&checkpoint, Vec::new()).await;
        }
        Pending::start(|done| self.log.close(done)).await
    }
}
