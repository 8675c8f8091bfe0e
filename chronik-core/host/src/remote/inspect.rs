//! Reads the objects of a cluster without its nodes, for a check or a restore. Nothing is changed.

use super::RemoteError;
use super::objects::{Objects, Place};
use bytes::Bytes;
use chronik_core::batch::{self, Batch};
use chronik_core::ids::LogId;
use chronik_core::metadata::Image;
use chronik_core::remote::keys::{self, Kind, Name};
use chronik_core::remote::manifest::Entry;
use chronik_core::remote::{Damage, Head, Pointer, offsets};
use chronik_core::wal::ReadRange;
use std::sync::Arc;

impl Objects {
    /// The last result of [`Image::to_remote_backup`] that was uploaded.
    pub async fn metadata(&self) -> Result<Bytes, RemoteError> {
        self.sealed(keys::METADATA, None).await
    }

    /// The pointer to the newest manifest in the store. `known` is that of [`Objects::metadata`], which may be older.
    ///
    /// The manifest may never have been committed. Its records were, and its objects were written before it. Also returns why
    /// newer ones were skipped.
    pub async fn newest(&self, log: LogId, known: Pointer) -> Result<(Pointer, Vec<RemoteError>), RemoteError> {
        let mut names = self.names(log, Kind::Manifest, |_| false).await?;
        let (was, mut skipped) = (known.head.stamp, Vec::new());
        names.retain(|name| name.stamp.version > was.version && name.stamp.epoch >= was.epoch);
        names.sort_by_key(|name| (name.stamp.epoch, name.stamp.version, name.end));
        while let Some(name) = names.pop() {
            match self.complete_head(log, name).await {
                Err(why) if why.is_loss() => skipped.push(why),
                head => return head.map(|head| (Pointer { start: known.start.max(head.start), head }, skipped)),
            }
        }
        Ok((known, skipped))
    }

    /// Fails if objects that were written with this manifest are missing, as after the sweep of a failed upload.
    async fn complete_head(&self, log: LogId, name: Name) -> Result<Head, RemoteError> {
        let manifest = self.manifest(log, name).await?;
        let mut objects = manifest.objects.clone();
        for page in manifest.pages.iter().filter(|page| page.stamp == name.stamp) {
            objects.extend(self.page(log, page).await?);
        }
        for object in objects.iter().filter(|object| object.stamp == name.stamp) {
            self.footer(log, object).await?;
        }
        Ok(manifest.head())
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
            let batches = self.chunk(Place { log, object, footer: footer.clone(), chunk }).await?;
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
        offsets::restored(&self.get(&key, None).await?, image, self.runtime.wall())
            .map_err(|why| self.damaged(&key, why))
    }
}
