//! Frees the space that a soft-deleted topic uses for records which the object store has, too. The topic can still be
//! restored whole.

use super::super::opening::{Opened, open_existing};
use super::super::{Assignment, PartitionTable};
use crate::engines::Engines;
use crate::engines::checkpoints::Saved;
use chronik_core::ids::{LogId, Offset};
use chronik_core::pending::Pending;
use chronik_core::time::Monotonic;
use chronik_core::wal::WalError;
use chronik_runtime::lock;
use std::sync::Mutex;
use std::time::Duration;

const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// How the log of a deleted topic is opened to trim it, and from when. `None` if there is nothing left to trim.
pub(super) struct Trimming(Mutex<Option<(Box<Assignment>, Option<Monotonic>)>>);

impl Trimming {
    pub fn new(replica: &Assignment) -> Self {
        let wanted = replica.tier.map(|_| Box::new(Assignment { may_create: false, ..replica.clone() }));
        Self(Mutex::new(wanted.map(|wanted| (wanted, None))))
    }
}

/// When a log is opened for its next trim.
#[derive(Clone, Copy)]
enum Next {
    Never,
    AtOnce,
    AfterPause,
}

impl PartitionTable {
    /// Deletes the local records of a soft-deleted topic below the end of its uploads. Returns whether that has freed
    /// space.
    pub async fn trim_soft_deleted(&self, id: LogId, uploaded: Offset) -> bool {
        self.open_and_trim(id, uploaded, Next::Never).await.is_some_and(|(_, has_freed)| has_freed)
    }

    /// Like [`PartitionTable::trim_soft_deleted`], if not all uploaded records were read back. After a failure, the rest is due after a pause.
    pub async fn trim_soft_deleted_in_part(&self, id: LogId, redundant_end: Offset, has_failed: bool) -> bool {
        let next = if has_failed { Next::AfterPause } else { Next::AtOnce };
        self.open_and_trim(id, redundant_end, next).await.is_some_and(|(_, has_freed)| has_freed)
    }

    /// The start of the log of a deleted topic, if its trim is due.
    pub async fn start_of_soft_deleted(&self, id: LogId) -> Option<Offset> {
        self.open_and_trim(id, Offset::ZERO, Next::AtOnce).await?.0
    }

    /// Returns the start of the log unless that has failed, and whether space was freed. `None` if no trim is due.
    async fn open_and_trim(&self, id: LogId, upto: Offset, next: Next) -> Option<(Option<Offset>, bool)> {
        let _guard = self.assigning.lock().await;
        let (runtime, is_restored) = (self.runtime(), self.assignments.contains(id));
        let soft_deleted = self.soft_deleted.get(id).filter(|_| !is_restored)?;
        let due =
            lock(&soft_deleted.trimming.0).take_if(|(_, from)| from.is_none_or(|from| from <= runtime.monotonic()));
        let (wanted, _) = due?;
        soft_deleted.settle(&self.engines, id, runtime.wall()).await;
        let before = lock(&soft_deleted.known).bytes;
        let outcome = match open_existing(&self.engines, Assignment::clone(&wanted), runtime.wall()).await {
            Ok(opened) => {
                let trimmed = trim(&self.engines, &opened, upto).await;
                let state = opened.log.state();
                lock(&soft_deleted.known).bytes = state.bytes;
                let closed = Pending::start(|done| opened.log.close(done)).await;
                trimmed.and(closed).map(|()| state.start).map_err(|why| why.to_string())
            }
            Err(why) => Err(why.to_string()),
        };
        self.engines.release(id);
        if let Err(why) = &outcome {
            let (topic, partition) = (&wanted.topic, id.partition);
            tracing::warn!(topic, partition, why, "the uploaded records of a deleted topic stay on the disk; retrying");
        }
        let next = if outcome.is_ok() { next } else { Next::AfterPause };
        *lock(&soft_deleted.trimming.0) = match next {
            Next::Never => None,
            Next::AtOnce => Some((wanted, None)),
            Next::AfterPause => Some((wanted, Some(runtime.monotonic() + RETRY_PAUSE))),
        };
        let has_freed = lock(&soft_deleted.known).bytes < before;
        Some((outcome.ok(), has_freed))
    }
}

async fn trim(
    engines: &Engines,
    Opened { wanted, log, recovered, .. }: &Opened,
    uploaded: Offset,
) -> Result<(), WalError> {
    let checkpoint = &recovered.checkpoint;
    // Later records of this replica may differ from the uploaded ones.
    let start = uploaded.min(checkpoint.high_watermark);
    if recovered.is_damaged() || start <= log.state().start {
        return Ok(());
    }
    // The checkpoint has the state of the producers of the deleted records.
    Pending::start(|done| log.sync(checkpoint.upto, done)).await?;
    Saved { log: &**log, of: Some((engines, wanted.id)) }.store(checkpoint, Vec::new()).await?;
    Pending::start(|done| log.truncate_prefix(start, done)).await
}
