//! Continues the manifest of a former owner of the store.
//!
//! Metadata that was recovered or adopted may lack the last commits of a partition. Its manifest may then be deleted, and the
//! local log may begin after the records in it.

use super::RemoteError;
use super::leader::Leading;
use crate::partitions::Partition;
use chronik_core::remote::Pointer;
use chronik_core::remote::keys::Stamp;
use chronik_core::remote::manifest::{Entry, Manifest, from_offset};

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
        let Some(newest) = objects.newest_manifest(self.log, head).await?.0 else { return Ok(false) };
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
}
