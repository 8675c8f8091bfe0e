//! Reads the objects of a cluster without its nodes, for a check or a restore. Nothing is changed.

use super::RemoteError;
use super::objects::{FilePosition, Objects};
use bytes::Bytes;
use chronik_core::batch::{self, Batch};
use chronik_core::ids::{LeaderEpoch, LogId, Offset};
use chronik_core::metadata::Image;
use chronik_core::metadata::remote::{Head, Pointer, Stamp};
use chronik_core::remote::keys::{self, Kind, Name};
use chronik_core::remote::manifest::{Entry, Manifest};
use chronik_core::remote::owner::generation_of;
use chronik_core::remote::{Damage, offsets, schemas, shares, unseal};
use chronik_core::wal::ReadRange;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The order in which attempts have begun.
fn rank(stamp: Stamp) -> (u32, LeaderEpoch, i64) {
    (generation_of(stamp.version), stamp.epoch, stamp.version)
}

impl Objects {
    /// The last result of [`Image::to_remote_backup`] that was uploaded.
    pub async fn metadata(&self) -> Result<Bytes, RemoteError> {
        unseal(&self.of_state(keys::METADATA).await?).map_err(|why| self.damaged(keys::METADATA, why))
    }

    async fn of_state(&self, key: &str) -> Result<Bytes, RemoteError> {
        let Some((_, state)) = &self.earlier else { return self.get(key, None).await };
        state.iter().find(|(of, _)| of == key).map(|(_, content)| content.clone()).ok_or_else(|| self.missing(key))
    }

    /// The pointer to the newest manifest in the store. `known` is that of [`Objects::metadata`], which may be older.
    ///
    /// The manifest may never have been committed. Its records were, and its objects were written before it. A sweep deletes it
    /// before them, so an object that it lacks is lost. Also returns why newer ones were skipped.
    pub async fn newest(&self, log: LogId, known: Pointer) -> Result<(Pointer, Vec<RemoteError>), RemoteError> {
        let (manifest, skipped) = self.newest_manifest(log, &known.head).await?;
        let head = manifest.map_or(known.head, |manifest| manifest.head());
        let skipped = skipped.into_iter().filter(|(end, _)| *end > head.end).map(|(end, why)| why.at(head.end..end));
        Ok((Pointer { start: known.start.max(head.start), head }, skipped.collect()))
    }

    /// Whether an object was written after this manifest, and not by a former leader.
    fn follows(&self, name: &Name, head: &Head) -> bool {
        let is_visible = self.earlier.as_ref().is_none_or(|(last, _)| generation_of(name.stamp.version) <= *last);
        is_visible && name.stamp.version > head.stamp.version && rank(name.stamp) > rank(head.stamp)
    }

    /// The newest manifest after this one, and the ends of newer ones that are damaged.
    pub(super) async fn newest_manifest(
        &self,
        log: LogId,
        known: &Head,
    ) -> Result<(Option<Manifest>, Vec<(Offset, RemoteError)>), RemoteError> {
        let (mut names, mut skipped) = (self.names(log, Kind::Manifest, |_| false).await?, Vec::new());
        let order = |name: &Name| (rank(name.stamp), name.end);
        names.retain(|name| self.follows(name, known));
        names.sort_by_key(order);
        while let Some(name) = names.pop() {
            match self.manifest(log, name).await {
                // The listing lags.
                Err(why) if why.is_missing() => {}
                Err(why) if why.is_loss() => skipped.push((name.end, why)),
                Err(why) => return Err(why),
                Ok(manifest) => {
                    // Two attempts have uploaded the same records, and one may have failed.
                    let has_twin = names.last().map(order) == Some(order(&name));
                    if !has_twin || self.lost(log, &manifest).await?.is_empty() {
                        return Ok((Some(manifest), skipped));
                    }
                }
            }
        }
        Ok((None, skipped))
    }

    /// Reads a manifest. If the owner of the store has replaced it, returns the part of the newest one that it had.
    pub async fn manifest_or_later(&self, log: LogId, name: Name) -> Result<Manifest, RemoteError> {
        let missing = match self.manifest(log, name).await {
            Err(why) if why.is_missing() => why,
            outcome => return outcome,
        };
        let head = Head { stamp: name.stamp, end: name.end, ..Head::default() };
        let Some(later) = self.newest_manifest(log, &head).await?.0 else { return Err(missing) };
        let entries = self.entries(log, &later).await?.into_iter().take_while(|entry| entry.is_part_of(&head));
        let part = later.with_only(entries.collect());
        if part.end() == name.end && !part.objects.is_empty() { Ok(part) } else { Err(missing) }
    }

    /// In an older copy of the store, the last manifest before this missing one. Those of other generations may have other
    /// records. `None` if the store has the last object of the missing one: then only that manifest is needed.
    pub async fn manifest_before(&self, log: LogId, missing: Name) -> Result<Option<Manifest>, RemoteError> {
        let is_of_generation = |name: &Name| generation_of(name.stamp.version) == generation_of(missing.stamp.version);
        let mut names = self.names(log, Kind::Manifest, |_| false).await?;
        names.retain(|it| is_of_generation(it) && it.stamp.version < missing.stamp.version && it.end <= missing.end);
        names.sort_by_key(|name| (rank(name.stamp), name.end));
        let records = self.names(log, Kind::Records, |_| false).await?;
        let has_last_object = records.iter().any(|name| is_of_generation(name) && name.end == missing.end);
        while let Some(name) = names.pop().filter(|name| name.end == missing.end || !has_last_object) {
            match self.manifest(log, name).await {
                Err(why) if why.is_loss() => {}
                outcome => return outcome.map(Some),
            }
        }
        Ok(None)
    }

    /// The objects of a manifest that are missing, and those of its own upload whose footers are damaged. Reads no records.
    pub async fn lost(&self, log: LogId, manifest: &Manifest) -> Result<Vec<RemoteError>, RemoteError> {
        let entries = match self.entries(log, manifest).await {
            Err(why) if why.is_loss() => return Ok(vec![why.at(manifest.start..manifest.end())]),
            entries => entries?,
        };
        let listed: BTreeSet<_> = self.names(log, Kind::Records, |_| false).await?.into_iter().collect();
        let mut lost = Vec::new();
        for entry in entries.iter().filter(|it| it.stamp == manifest.stamp || !listed.contains(&it.name(Kind::Records)))
        {
            match self.footer(log, entry).await {
                Err(why) if why.is_loss() => lost.push(why.at(entry.base..entry.end)),
                outcome => drop(outcome?),
            }
        }
        Ok(lost)
    }

    /// The end of later objects of records that no manifest names: of an upload that has not ended, or whose manifest is lost.
    pub async fn unnamed_end(&self, log: LogId, head: &Head) -> Result<Option<Offset>, RemoteError> {
        let names = self.names(log, Kind::Records, |_| false).await?;
        Ok(names.iter().filter(|name| self.follows(name, head) && name.end > head.end).map(|name| name.end).max())
    }

    /// The objects of records of a partition. Fails unless they follow each other from the start to the end.
    pub async fn checked_entries(&self, log: LogId, head: &Head) -> Result<Vec<Entry>, RemoteError> {
        let Some(name) = head.manifest() else { return Ok(Vec::new()) };
        let manifest = self.manifest(log, name).await?;
        let entries = self.entries(log, &manifest).await?;
        let is_whole = manifest.head() == *head
            && entries.len() as u64 == head.objects
            && entries.first().is_some_and(|first| first.base <= head.start)
            && entries.windows(2).all(|pair| pair[0].end == pair[1].base);
        if is_whole { Ok(entries) } else { Err(self.damaged(&name.key(log), Damage::Mismatch)) }
    }

    /// Reads an object, checks it, and passes each batch to `visit`.
    pub async fn check(&self, log: LogId, entry: &Entry, mut visit: impl FnMut(Batch)) -> Result<(), RemoteError> {
        let (object, footer) = (entry.name(Kind::Records), Arc::new(self.footer(log, entry).await?));
        let (damaged, mut end) = (|why| self.damaged(&object.key(log), why), entry.base);
        for &chunk in &footer.chunks {
            let batches = self.chunk(FilePosition { log, object, footer: footer.clone(), chunk }).await?;
            let all = ReadRange { from: chunk.base, upto: chunk.end, max_bytes: usize::MAX, min_one: true };
            for batch in batch::batches(&batches.read(all).0.bytes) {
                let batch = batch.ok().filter(Batch::is_intact).ok_or_else(|| damaged(Damage::Checksum))?;
                if std::mem::replace(&mut end, batch.header.next_offset()) >= end {
                    return Err(damaged(Damage::Mismatch));
                }
                visit(batch);
            }
        }
        if end == entry.end { Ok(()) } else { Err(damaged(Damage::Mismatch)) }
    }

    /// See [`offsets::restored`].
    pub async fn restored_offsets(&self, partition: i32, image: &Image) -> Result<Vec<Batch>, RemoteError> {
        let key = keys::offsets(partition);
        offsets::restored(&self.of_state(&key).await?, image, self.runtime.wall())
            .map_err(|why| self.damaged(&key, why))
    }

    /// The start offsets that this partition of `__share_group_state` has uploaded.
    pub async fn share_starts(&self, partition: i32) -> Result<Vec<shares::Start>, RemoteError> {
        let key = keys::shares(partition);
        shares::decode(&self.of_state(&key).await?).map_err(|why| self.damaged(&key, why))
    }

    /// See [`schemas::restored`].
    pub async fn restored_schemas(&self) -> Result<Vec<Batch>, RemoteError> {
        let object = self.of_state(keys::SCHEMAS).await?;
        schemas::restored(&object, self.runtime.wall()).map_err(|why| self.damaged(keys::SCHEMAS, why))
    }
}
