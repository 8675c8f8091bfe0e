//! Trims a follower's log to the start of its leader's.
//!
//! The leader has read the objects back just before its own trim. That does not make the records redundant for a
//! follower that was away then: the store may have lost the objects since. Such a follower reads them itself, and keeps
//! the records that the store does not return.
//!
//! It does not wait for new metadata to learn whether the topic has a tier. A node with a full disk gets none until it has trimmed.

use super::Partition;
use chronik_core::ids::Offset;
use chronik_core::time::Backoff;
use chronik_core::wal::WalError;
use chronik_runtime::{Runtime, lock};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
/// An attempt reads the manifest and what has failed. The status forgets a failure that is not repeated within two minutes.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

impl Partition {
    pub(in crate::partitions) async fn trim_after_leader(self: &Arc<Self>, upto: Offset) -> Result<(), WalError> {
        let Some(pointer) = self.tier.pointer() else { return self.trim(upto).await.map(drop) };
        let starts = lock(&self.driver).follower().map(|follower| (follower.wanted_start(), follower.missed_start()));
        let (wanted, missed) = starts.unwrap_or_default();
        if wanted.is_none_or(|wanted| wanted < upto) {
            // After a truncation or in another role, it is unknown which part was missed. A follower asks again.
            return Ok(());
        }
        if missed.is_none_or(|missed| missed <= pointer.start) {
            return self.trim(upto).await.map(drop);
        }
        if !self.tier.trims().reads_missed.swap(true, Ordering::SeqCst) {
            self.runtime().spawn(trim_missed(Arc::downgrade(self), self.runtime().clone()));
        }
        // Records below the partition's start need no object.
        let deleted = upto.min(pointer.start);
        if deleted > self.log.state().start {
            self.trim(deleted).await?;
        }
        Ok(())
    }

    /// False if this replica may have records that the other replicas have deleted, and that the store has lost.
    pub(in crate::partitions) fn has_followed_trims(&self) -> bool {
        let is_trim_waiting = lock(&self.tier.trims().waiting).is_some();
        let driver = lock(&self.driver);
        match driver.follower() {
            Some(follower) => follower.has_followed_trims(),
            None => driver.status().leads && !is_trim_waiting,
        }
    }

    /// The local records that the leader has uploaded and deleted while this follower was away.
    fn missed_trim(&self) -> Option<Range<Offset>> {
        let tier = self.tier.pointer().filter(|_| !self.is_closed())?;
        let missed = lock(&self.driver).follower()?.missed_start()?;
        (missed > tier.start).then(|| self.log.state().start..missed)
    }
}

/// Does not keep a closed replica while it waits.
async fn trim_missed(replica: Weak<Partition>, runtime: Runtime) {
    let mut backoff = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
    while let Some(partition) = replica.upgrade() {
        let uploads = partition.context.totals.uploads.get().and_then(Weak::upgrade);
        let Some(missed) = partition.missed_trim() else {
            if let Some(uploads) = uploads {
                uploads.forget_missed_trim(partition.id);
            }
            partition.tier.trims().reads_missed.store(false, Ordering::SeqCst);
            // The maintenance makes the trims that the leader has asked for meanwhile.
            return partition.listed.record_failed_trim();
        };
        let (id, topic) = (partition.id, partition.topic().to_owned());
        drop(partition);
        let redundant_end = match uploads {
            Some(uploads) => uploads.redundant_end(id, &topic, missed.clone()).await,
            None => missed.start,
        };
        let mut has_advanced = false;
        if let Some(partition) = replica.upgrade().filter(|_| redundant_end > missed.start)
            && let Some(still_missed) = partition.missed_trim()
        {
            let trimmed = partition.trim(redundant_end.min(still_missed.end)).await;
            has_advanced = trimmed.is_ok_and(|start| start > missed.start);
        }
        if has_advanced {
            backoff.reset();
        } else {
            runtime.sleep(backoff.pause()).await;
        }
    }
}
