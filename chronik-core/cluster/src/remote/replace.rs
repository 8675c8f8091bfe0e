//! Searches for lost objects whose records the leader's log has, and uploads them again ([`chronik_core::remote::replace`]).

use super::RemoteError;
use super::leader::Leading;
use chronik_core::ids::Offset;
use chronik_core::metadata::remote::{Pointer, Stamp};
use chronik_core::remote::manifest::{Entry, Manifest, from_offset};
use chronik_core::remote::replace::{Facts, Search, Step, replace};
use chronik_core::remote::seal;
use chronik_replicas::partitions::Partition;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Leading {
    /// Returns whether it has committed a manifest. The search then continues with the next call.
    pub(super) async fn replace_lost(
        &self,
        partition: &Arc<Partition>,
        pointer: &Pointer,
        version: i64,
        search: &mut Search,
    ) -> Result<bool, RemoteError> {
        let (image, runtime) = (self.remote.metadata.image(), &self.remote.runtime);
        let facts = Facts {
            generation: image.ownership().generation(),
            is_inherited: image.may_lack_versions(&pointer.head),
            has_met_loss: self.has_met_loss.swap(false, Ordering::Relaxed),
            log_start: pointer.start,
        };
        drop(image);
        if !search.is_due(facts, runtime.monotonic()) {
            return Ok(false);
        }
        while let Some((offsets, why)) = self.next_lost(partition, pointer, search).await? {
            match Box::pin(self.upload_again(partition, pointer, version, &offsets, search)).await {
                // The store has lost the new objects, too.
                Err(why) if why.is_loss() => {
                    search.leave_lost_again(offsets.end);
                    continue;
                }
                outcome => outcome?,
            }
            search.record_replaced(&offsets, runtime.monotonic());
            tracing::warn!(
                topic = partition.topic(),
                partition = partition.index(),
                first_offset = offsets.start.0,
                last_offset = offsets.end.0 - 1,
                %why,
                "the store had lost records that the local log has: they were uploaded again"
            );
            return Ok(true);
        }
        search.end(runtime.monotonic());
        Ok(false)
    }

    /// The next offsets to upload again, and why.
    async fn next_lost(
        &self,
        partition: &Partition,
        pointer: &Pointer,
        search: &mut Search,
    ) -> Result<Option<(Range<Offset>, RemoteError)>, RemoteError> {
        loop {
            let local_start = partition.log_state().start;
            let mut unread = search.read_below.max(pointer.start).max(local_start)..pointer.head.end;
            if unread.is_empty() {
                return Ok(None);
            }
            self.remote.check_owns().await?;
            let outcome = self.remote.read_back_with_permit(self.log, &pointer.head, &mut unread).await;
            search.read_below = unread.start;
            let Err(RemoteError::Lost { offsets, why }) = outcome else {
                outcome?;
                continue;
            };
            match search.step(&offsets, pointer.start, local_start, self.remote.runtime.monotonic()) {
                Step::Replace(offsets) => return Ok(Some((offsets, *why))),
                Step::Skip => search.leave(offsets.end),
            }
        }
    }

    /// Writes new objects with these offsets, reads them back, and commits a manifest with them.
    async fn upload_again(
        &self,
        partition: &Arc<Partition>,
        pointer: &Pointer,
        version: i64,
        offsets: &Range<Offset>,
        search: &mut Search,
    ) -> Result<(), RemoteError> {
        // Each attempt has its own keys.
        let stamp = || Stamp { epoch: self.epoch, version, nonce: self.remote.runtime.seed() };
        let mut redundancy = partition.tier.trims().redundancy.lock().await;
        redundancy.end = redundancy.end.min(offsets.start);
        drop(redundancy);
        self.may_have_orphans.store(true, Ordering::Relaxed);
        let segments = partition.log().segmented().map(|log| log.segments()).unwrap_or_default();
        let mut ends: Vec<_> = segments.iter().map(|segment| segment.end).filter(|end| *end < offsets.end).collect();
        ends.push(offsets.end);
        let mut from = search.resume(offsets, version);
        while from < offsets.end {
            let objects = self.put_records(partition, stamp(), from, &ends).await?;
            // An upload leaves out the records that are trimmed meanwhile.
            let local_start = partition.log_state().start;
            if local_start > from.max(self.rules()?.tier.ok_or(RemoteError::Outdated)?.start) {
                return Err(RemoteError::Outdated);
            }
            for object in &objects {
                self.remote.objects.footer(self.log, object).await?;
            }
            from = objects.last().ok_or(RemoteError::Outdated)?.end;
            search.written.extend(objects);
        }
        let manifest = self.manifest_with(partition, pointer, stamp(), &search.written).await?;
        self.publish(manifest).await?;
        search.written.clear();
        Ok(())
    }

    /// The next manifest, with these objects in place of the lost ones. Stores the page that lists them.
    async fn manifest_with(
        &self,
        partition: &Partition,
        pointer: &Pointer,
        stamp: Stamp,
        objects: &[Entry],
    ) -> Result<Manifest, RemoteError> {
        let (first, last) = objects.first().zip(objects.last()).ok_or(RemoteError::Outdated)?;
        let replaces_all = |base: Offset, end| first.base <= base.max(pointer.start) && last.end >= end;
        if replaces_all(pointer.head.start, pointer.head.end) {
            let epochs = partition.with_leader(|leader| leader.epochs().clone()).ok_or(RemoteError::Outdated)?;
            let mut manifest = Manifest::empty(stamp, pointer.start);
            manifest.append(objects.to_vec(), &epochs);
            return Ok(manifest);
        }
        let mut manifest = Manifest::clone(&*self.remote.index.committed_manifest(self.log, &pointer.head).await?);
        let page = match from_offset(&manifest.pages, last.end + -1).first() {
            Some(page) if !replaces_all(page.base, page.end) => self.remote.index.page(self.log, page).await?,
            _ => Arc::default(),
        };
        // The new objects lack the records below the log start.
        if first.base <= pointer.start {
            manifest.trim(pointer.start, &page);
        }
        if let Some((name, page)) = replace(&mut manifest, stamp, objects, &page) {
            self.put(name, seal(&page)).await?;
        }
        Ok(manifest)
    }
}
