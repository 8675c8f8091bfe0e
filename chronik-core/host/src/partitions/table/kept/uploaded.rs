//! Frees the room that a deleted topic uses for records which the object store has, too. The topic can still be restored whole.

use super::super::opening::{Opened, open_existing};
use super::super::{Assignment, PartitionTable};
use crate::engines::Engines;
use crate::engines::checkpoints::Saved;
use crate::runtime::lock;
use chronik_core::ids::{LogId, Offset};
use chronik_core::pending::Pending;
use chronik_core::time::Monotonic;
use chronik_core::wal::WalError;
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

impl PartitionTable {
    /// Deletes the local records of a deleted topic below the end of its uploads. Returns whether that has freed room.
    pub async fn trim_kept(&self, id: LogId, uploaded: Offset) -> bool {
        let _guard = self.assigning.lock().await;
        let (runtime, is_restored) = (self.runtime(), lock(&self.wanted).contains_key(&id));
        let Some(kept) = self.kept.get(id).filter(|_| !is_restored) else { return false };
        let due = lock(&kept.trimming.0).take_if(|(_, from)| from.is_none_or(|from| from <= runtime.monotonic()));
        let Some((wanted, _)) = due else { return false };
        kept.settle(&self.engines, id, runtime.wall()).await;
        let before = lock(&kept.known).bytes;
        let outcome = match open_existing(&self.engines, Assignment::clone(&wanted), runtime.wall()).await {
            Ok(opened) => {
                let trimmed = trim(&self.engines, &opened, uploaded).await;
                lock(&kept.known).bytes = opened.log.state().bytes;
                trimmed.and(Pending::start(|done| opened.log.close(done)).await).map_err(|why| why.to_string())
            }
            Err(why) => Err(why.to_string()),
        };
        self.engines.release(id);
        if let Err(why) = outcome {
            let (topic, partition) = (&wanted.topic, id.partition);
            tracing::warn!(topic, partition, why, "the uploaded records of a deleted topic stay on the disk; retrying");
            *lock(&kept.trimming.0) = Some((wanted, Some(runtime.monotonic() + RETRY_PAUSE)));
        }
        lock(&kept.known).bytes < before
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
