//! Writes the next version of a partition's remote tier: objects of records, pages, the manifest, and then the pointer.
//!
//! An object is small enough for a single request. So an interrupted upload leaves no invisible parts in the store.

use super::health::Activity;
use super::leader::Leading;
use super::log_reader::{LogReader, ReadError};
use super::{PAUSE, RemoteError};
use bytes::{Buf, Bytes, BytesMut};
use chronik_core::causes::with_causes;
use chronik_core::ids::Offset;
use chronik_core::metadata::remote::{Pointer, Stamp};
use chronik_core::remote::keys::{Kind, Name};
use chronik_core::remote::manifest::{Entry, Manifest};
use chronik_core::remote::object::{Builder, producers_at};
use chronik_core::remote::seal;
use chronik_core::remote::store::ALIGNMENT;
use chronik_core::time::Monotonic;
use chronik_core::wal::{SegmentInfo, WalError};
use chronik_replicas::partitions::Partition;
use chronik_runtime::{Runtime, lock};
use futures_util::{FutureExt, TryStreamExt, stream};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;

/// Larger objects save few requests, and take longer to repeat.
const OBJECT_BYTES_MAX: usize = 32 << 20;
/// With little memory the objects get smaller, so that this many are still written at the same time.
const CONCURRENT_MIN: usize = 4;
const CHUNKS_PER_OBJECT: usize = 8;
/// One read of the log. It stays in the processor's cache while it is verified.
const READ_BYTES: usize = 448 << 10;
/// An object ends when a batch of the default maximum size may not fit.
const MARGIN_BYTES: usize = 1 << 20;
/// A buffer that is not used for this long is dropped.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// Objects in one version. A failure repeats all of them, and their local copies stay until the commit.
const VERSION_OBJECTS_MAX: usize = 16;
/// Attempts to write one object before its version is given up.
const ATTEMPTS: usize = 3;
/// A page has one entry for this much of an object's size: 256 entries, or 19 KiB, by default.
const OBJECT_BYTES_PER_ENTRY: usize = 128 << 10;
const PAGE_ENTRIES_MIN: usize = 4;

/// The limits that the uploads of all partitions share.
pub(super) struct Uploads {
    object_bytes: usize,
    /// One permit for each object in memory.
    memory: Semaphore,
    /// The buffers of written objects, at most one for each permit. New memory costs as much processor time as all the rest.
    buffers: Mutex<Vec<(Monotonic, Bytes)>>,
    bytes_per_second: Option<u64>,
    /// When the rate allows the next read.
    next_read: Mutex<Monotonic>,
}

impl Uploads {
    pub fn new(memory_bytes: usize, bytes_per_second: Option<u64>) -> Self {
        let object_bytes = (memory_bytes / CONCURRENT_MIN).clamp(1, OBJECT_BYTES_MAX);
        Self {
            object_bytes,
            memory: Semaphore::new(memory_bytes / object_bytes),
            buffers: Mutex::default(),
            bytes_per_second,
            next_read: Mutex::default(),
        }
    }

    fn buffer(&self) -> BytesMut {
        let used = lock(&self.buffers).pop().and_then(|(_, used)| used.try_into_mut().ok());
        let mut buffer = used.unwrap_or_else(|| {
            let mut new = BytesMut::with_capacity(ALIGNMENT + self.object_bytes);
            new.resize(ALIGNMENT, 0);
            new.advance(new.as_ptr().align_offset(ALIGNMENT));
            new
        });
        buffer.clear();
        buffer
    }

    pub(crate) fn release_idle(&self, now: Monotonic) {
        lock(&self.buffers).retain(|(used_at, _)| now < *used_at + IDLE_MAX);
    }

    /// Waits as long as the rate requires for a read of these bytes that began at `began`.
    async fn pace(&self, runtime: &Runtime, began: Monotonic, bytes: usize) {
        let Some(rate) = self.bytes_per_second else { return };
        let until = {
            let mut next = lock(&self.next_read);
            *next = began.max(*next) + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
            *next
        };
        runtime.sleep_until(until).await;
    }
}

impl Leading {
    /// Commits a manifest that has the first of these segments, and no objects below the log start.
    pub(super) async fn upload(
        &self,
        partition: &Arc<Partition>,
        pointer: &Pointer,
        stamp: Stamp,
        due: &[SegmentInfo],
    ) -> Result<(), RemoteError> {
        let mut manifest = Manifest { stamp, ..self.committed_manifest(pointer).await? };
        let epochs = partition.with_leader(|leader| leader.epochs().clone()).ok_or(RemoteError::Outdated)?;
        let ends: Vec<_> = due.iter().map(|segment| segment.end).collect();
        let objects = self.put_records(partition, stamp, manifest.end(), &ends).await?;
        manifest.append(objects, &epochs);
        self.publish(manifest).await
    }

    /// Writes a manifest whose objects of records are in the store, and commits it.
    pub(super) async fn publish(&self, mut manifest: Manifest) -> Result<(), RemoteError> {
        let page_entries = (self.remote.uploads.object_bytes / OBJECT_BYTES_PER_ENTRY).max(PAGE_ENTRIES_MIN);
        while let Some((name, page)) = manifest.take_page(page_entries) {
            self.put(name, seal(&page)).await?;
        }
        let head = manifest.head();
        if let Some(name) = head.manifest() {
            self.put(name, seal(&manifest)).await?;
            self.remote.index.add_manifest(self.log, name, manifest);
        }
        loop {
            let commit = async {
                // The commit allows the local copies to be deleted.
                self.remote.check_still_owns().await?;
                self.commit(head.start, Some(head)).await
            };
            match commit.await {
                // Another attempt would write the same records again.
                unknown @ Err(RemoteError::Metadata(_) | RemoteError::Store { .. }) => {
                    self.record(Activity::Upload, &unknown)
                }
                outcome => return outcome,
            }
            self.remote.runtime.sleep(PAUSE).await;
        }
    }

    /// Writes objects while it reads the next ones. None spans one of the `ends` of segments, so retention is as exact as on the disk.
    pub(super) async fn put_records(
        &self,
        partition: &Arc<Partition>,
        stamp: Stamp,
        from: Offset,
        ends: &[Offset],
    ) -> Result<Vec<Entry>, RemoteError> {
        let next_end = |from, count| ends.iter().copied().find(|end| *end > from && count < VERSION_OBJECTS_MAX);
        let writes = stream::try_unfold((from, 0), |(from, count)| async move {
            let Some(upto) = next_end(from, count) else { return Ok(None) };
            let memory = self.remote.uploads.memory.acquire().await;
            let builder = self.read(partition, from, upto).await?;
            let end = builder.end();
            let is_last = next_end(end, count + 1).is_none();
            let producers = partition.with_leader(|leader| is_last.then(|| leader.producers().clone())).flatten();
            let producers = producers.map(|producers| producers_at(&producers, end)).unwrap_or_default();
            let (entry, content) =
                builder.finish(stamp, partition.aborted(from, end), producers, self.remote.runtime.wall());
            self.check_leads(partition)?;
            let write = async move {
                let _memory = memory;
                self.put(entry.name(Kind::Records), content.clone()).await?;
                lock(&self.remote.uploads.buffers).push((self.remote.runtime.monotonic(), content));
                Ok(entry)
            };
            Ok(Some((write.boxed(), (end, count + 1))))
        });
        writes.try_buffered(VERSION_OBJECTS_MAX).try_collect().boxed().await
    }

    /// Reads the batches of one object.
    async fn read(&self, partition: &Arc<Partition>, from: Offset, upto: Offset) -> Result<Builder, RemoteError> {
        let (runtime, uploads) = (&self.remote.runtime, &self.remote.uploads);
        let (chunk_bytes, began) = (uploads.object_bytes / CHUNKS_PER_OBJECT, runtime.monotonic());
        let (builder, full) =
            (Builder::new(from, chunk_bytes, uploads.buffer()), uploads.object_bytes - chunk_bytes.min(MARGIN_BYTES));
        let mut reader =
            LogReader { partition: partition.clone(), builder, from, upto, max_bytes: chunk_bytes.min(READ_BYTES) };
        while reader.lacks(full) {
            let before = reader.bytes();
            let enough = full.min(before + chunk_bytes);
            // An engine reads from the page cache in its caller's thread, which would delay requests.
            let waiting;
            let cached = runtime.background(move || (reader.read_cached(enough), reader));
            (waiting, reader) = partition.unless_disk_fails(cached).await.map_err(|_| RemoteError::Outdated)?;
            if let Some(read) = waiting.map_err(|why| self.unreadable(partition, why))? {
                let read = read.await;
                let added = runtime.background(move || reader.copy(&read?).map(|()| reader)).await;
                reader = added.map_err(|why| self.unreadable(partition, why))?;
            }
            uploads.pace(runtime, began, reader.bytes() - before).await;
        }
        Ok(reader.builder)
    }

    fn unreadable(&self, partition: &Arc<Partition>, why: ReadError) -> RemoteError {
        match why {
            ReadError::Deleted | ReadError::Log(WalError::OutOfRange { .. } | WalError::Closed) => {
                RemoteError::Outdated
            }
            // The file may have been truncated during the read.
            _ if self.check_leads(partition).is_err() => RemoteError::Outdated,
            ReadError::Log(WalError::Corrupt { offset }) => {
                partition.found_damaged(offset);
                RemoteError::DamagedLog(offset)
            }
            _ => RemoteError::Log(with_causes(&why)),
        }
    }

    pub(super) async fn put(&self, name: Name, content: Bytes) -> Result<(), RemoteError> {
        let mut attempts_left = ATTEMPTS;
        loop {
            // Changes nothing. A node with outdated metadata would otherwise write to a topic whose objects were all deleted.
            self.commit(Offset::ZERO, None).await?;
            attempts_left -= 1;
            let write = async {
                self.remote.check_owns().await?;
                self.remote.objects.put(&name.key(self.log), content.clone()).await
            };
            match write.await {
                failed @ Err(RemoteError::Store { .. }) if attempts_left > 0 => self.record(Activity::Upload, &failed),
                outcome => return outcome,
            }
            self.remote.runtime.sleep(PAUSE).await;
        }
    }
}
