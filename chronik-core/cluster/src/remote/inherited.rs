//! Continues the manifest of a former owner of the store.
//!
//! Metadata that was recovered or adopted may lack the last commits of a partition. Its manifest may then be deleted, and the
//! local log may begin after the records in it. An older copy of the store has only an earlier manifest.

use super::RemoteError;
use super::leader::Leading;
use chronik_core::metadata::remote::{Pointer, Stamp};
use chronik_core::remote::manifest::{Entry, Manifest, from_offset};
use chronik_core::remote::owner::generation_of;
use chronik_core::remote::replace::extend_as_lost;
use chronik_replicas::partitions::Partition;
use std::sync::atomic::Ordering;

impl Leading {
    /// Commits the objects of the newest manifest that lie before the local log, if the partition needs them. Returns whether it
    /// has. Later objects are left out, because the local log may have other records at their offsets.
    pub(super) async fn inherit(
        &self,
        partition: &Partition,
        pointer: &Pointer,
        stamp: Stamp,
    ) -> Result<bool, RemoteError> {
        let (objects, local, head) = (&self.remote.objects, partition.log_state(), &pointer.head);
        if local.start <= pointer.floor() {
            if !pointer.has_records() {
                return Ok(false);
            }
            match self.remote.index.committed_manifest(self.log, head).await {
                Err(why) if why.is_missing() => {}
                outcome => return outcome.map(|_| false),
            }
        }
        self.remote.check_owns().await?;
        let Some(newest) = objects.newest_manifest(self.log, head).await?.0 else {
            return self.continue_earlier(partition, pointer, stamp).await;
        };
        let epochs = partition.with_leader(|leader| leader.epochs().clone()).ok_or(RemoteError::Outdated)?;
        let (upto, start) = (local.start.max(pointer.floor()), pointer.start.max(newest.start));
        let fits = |entry: &&Entry| {
            let is_local = entry.end <= local.end && epochs.at(entry.end + -1) == newest.epochs.at(entry.end + -1);
            match entry.base < head.end && pointer.has_records() {
                true => entry.is_part_of(head),
                false => entry.end <= upto || entry.base < upto && is_local,
            }
        };
        let entries = objects.entries(self.log, &newest).await?;
        let entries = from_offset(&entries, start).iter().take_while(fits).copied().collect();
        let mut manifest = Manifest { stamp, generation: head.generation, ..newest.with_only(entries) };
        if manifest.objects.is_empty() || manifest.end() < pointer.floor() {
            return Ok(false);
        }
        manifest.trim(start, &[]);
        tracing::warn!(
            topic = partition.topic(),
            partition = partition.index(),
            remote_end = manifest.end().0,
            "the metadata lacked uploads of the former owner of the store: the partition continues its last manifest"
        );
        self.publish(manifest).await.map(|()| true)
    }

    /// After the adoption of an older copy, commits the objects of its manifest in place of the missing one. Returns whether it has.
    async fn continue_earlier(
        &self,
        partition: &Partition,
        pointer: &Pointer,
        stamp: Stamp,
    ) -> Result<bool, RemoteError> {
        let (objects, local_start, head) = (&self.remote.objects, partition.log_state().start, &pointer.head);
        // A sweep keeps the objects of earlier generations, even if the new manifest does not name them.
        let is_adopted = generation_of(head.stamp.version) < generation_of(stamp.version);
        let needs_objects = pointer.start < local_start && local_start <= head.end;
        let Some(missing) = head.manifest().filter(|_| is_adopted && needs_objects) else { return Ok(false) };
        let Some(earlier) = objects.manifest_before(self.log, missing).await? else { return Ok(false) };
        let mut entries = from_offset(&objects.entries(self.log, &earlier).await?, pointer.start).to_vec();
        let state = self.remote.metadata.image().partition(self.log.topic, self.log.partition).cloned();
        if state.ok_or(RemoteError::Outdated)?.was_unclean_since(earlier.stamp.epoch) {
            // Its own upload may never have been committed, and the unclean leader may have had other records there.
            let committed = entries.iter().take_while(|entry| entry.stamp != earlier.stamp).count();
            entries.truncate(committed);
        }
        if entries.first().is_none_or(|first| first.base > pointer.start) {
            return Ok(false);
        }
        let mut manifest = Manifest { stamp, generation: stamp.version, ..earlier.with_only(entries) };
        manifest.trim(pointer.start, &[]);
        tracing::warn!(
            topic = partition.topic(),
            partition = partition.index(),
            remote_end = manifest.end().0,
            "the store lacks the partition's manifest: it continues an earlier one, and the later objects count as lost"
        );
        let epochs = partition.with_leader(|leader| leader.epochs().clone()).ok_or(RemoteError::Outdated)?;
        extend_as_lost(&mut manifest, head, local_start, &epochs, self.remote.runtime.wall());
        self.has_met_loss.store(true, Ordering::Relaxed);
        self.publish(manifest).await.map(|()| true)
    }
}
