//! Finds chunks through manifests, pages and footers. These never change, so the latest ones stay in memory. Each is
//! loaded by one task at a time, and the others wait for it.

use super::RemoteError;
use super::objects::{FilePosition, Objects};
use bytes::Bytes;
use chronik_core::ids::{LogId, Offset};
use chronik_core::metadata::remote::Head;
use chronik_core::remote::keys::{Kind, Name};
use chronik_core::remote::manifest::{Entry, Manifest, from_offset};
use chronik_core::remote::object::Footer;
use chronik_core::time::Timestamp;
use chronik_runtime::lock;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

/// The size of each of the three caches: the entries of 3 TB in objects of the default size.
const CACHE_BYTES: usize = 8 << 20;
/// What a cached value needs besides its lists.
const VALUE_BYTES: usize = 300;

/// Drops the values that were added first.
#[derive(Default)]
struct Cache<T> {
    values: BTreeMap<(LogId, Name), Arc<T>>,
    sizes: VecDeque<((LogId, Name), usize)>,
    bytes: usize,
}

impl<T> Cache<T> {
    fn get(&self, key: (LogId, Name)) -> Option<Arc<T>> {
        self.values.get(&key).cloned()
    }

    fn add(&mut self, key: (LogId, Name), list_bytes: usize, value: T) -> Arc<T> {
        self.bytes += VALUE_BYTES + list_bytes;
        while let Some((oldest, bytes)) = self.sizes.pop_front_if(|_| self.bytes > CACHE_BYTES) {
            self.values.remove(&oldest);
            self.bytes -= bytes;
        }
        self.sizes.push_back((key, VALUE_BYTES + list_bytes));
        self.values.entry(key).or_insert(Arc::new(value)).clone()
    }
}

/// The manifests, pages and footers of all partitions.
pub(super) struct Index {
    pub objects: Arc<Objects>,
    manifests: Mutex<Cache<Manifest>>,
    pages: Mutex<Cache<Vec<Entry>>>,
    footers: Mutex<Cache<Footer>>,
    /// The objects that are being loaded.
    loading: Mutex<BTreeSet<(LogId, Name)>>,
    load_has_ended: Notify,
}

/// The right to load an object.
struct LoadPermit<'a>(&'a Index, (LogId, Name));

impl Drop for LoadPermit<'_> {
    fn drop(&mut self) {
        lock(&self.0.loading).remove(&self.1);
        self.0.load_has_ended.notify_waiters();
    }
}

impl Index {
    pub fn new(objects: Arc<Objects>) -> Self {
        let (manifests, pages, footers, loading, load_has_ended) = Default::default();
        Self { objects, manifests, pages, footers, loading, load_has_ended }
    }

    /// Returns the cached value, or that of a load that is under way. Otherwise runs `load`, which adds it to the cache.
    async fn shared<T>(
        &self,
        cache: &Mutex<Cache<T>>,
        key: (LogId, Name),
        load: impl Future<Output = Result<Arc<T>, RemoteError>>,
    ) -> Result<Arc<T>, RemoteError> {
        let _permit = loop {
            let ended = self.load_has_ended.notified();
            {
                // A load fills the cache before it ends, and cannot end while this is locked.
                let mut loading = lock(&self.loading);
                if let Some(known) = lock(cache).get(key) {
                    return Ok(known);
                }
                if loading.insert(key) {
                    break LoadPermit(self, key);
                }
            }
            ended.await;
        };
        load.await
    }

    /// The manifest, if that needs no request.
    pub(crate) fn known_manifest(&self, log: LogId, head: &Head) -> Option<Arc<Manifest>> {
        lock(&self.manifests).get((log, head.manifest()?))
    }

    /// The manifest for reads. It has a later stamp if it stands in for a deleted one ([`Objects::manifest_or_later`]).
    pub async fn manifest(&self, log: LogId, head: &Head) -> Result<Arc<Manifest>, RemoteError> {
        let Some(name) = head.manifest() else { return Ok(Arc::new(Manifest::empty(head.stamp, head.end))) };
        let load = async { Ok(self.add_manifest(log, name, self.objects.manifest_or_later(log, name).await?)) };
        self.shared(&self.manifests, (log, name), load).await
    }

    /// The manifest that the next one and deletions are based on.
    pub(crate) async fn committed_manifest(&self, log: LogId, head: &Head) -> Result<Arc<Manifest>, RemoteError> {
        let manifest = self.manifest(log, head).await?;
        match head.manifest().filter(|name| name.stamp != manifest.stamp) {
            Some(name) => self.objects.manifest(log, name).await.map(Arc::new),
            None => Ok(manifest),
        }
    }

    pub(crate) fn add_manifest(&self, log: LogId, name: Name, manifest: Manifest) -> Arc<Manifest> {
        let Manifest { pages, objects, epochs, .. } = &manifest;
        let bytes = size_of_val(&pages[..]) + size_of_val(&objects[..]) + size_of_val(epochs.starts());
        lock(&self.manifests).add((log, name), bytes, manifest)
    }

    pub async fn page(&self, log: LogId, page: &Entry) -> Result<Arc<Vec<Entry>>, RemoteError> {
        let key = (log, page.name(Kind::Page));
        let load = async {
            let entries = self.objects.page(log, page).await?;
            Ok(lock(&self.pages).add(key, size_of_val(&entries[..]), entries))
        };
        self.shared(&self.pages, key, load).await
    }

    async fn footer(&self, log: LogId, object: &Entry) -> Result<Arc<Footer>, RemoteError> {
        let key = (log, object.name(Kind::Records));
        let load = async {
            let footer = Footer { producers: Bytes::new(), ..self.objects.footer(log, object).await? };
            let bytes = size_of_val(&footer.chunks[..]) + size_of_val(&footer.aborted[..]);
            Ok(lock(&self.footers).add(key, bytes, footer))
        };
        self.shared(&self.footers, key, load).await
    }

    /// The first chunks that begin in `offsets`, up to these bytes and this count, and up to a footer that cannot be read. The
    /// footers are loaded at the same time.
    pub(crate) async fn first_chunks(
        &self,
        log: LogId,
        head: &Head,
        offsets: Range<Offset>,
        bytes_max: u64,
        count_max: usize,
    ) -> Result<Vec<FilePosition>, RemoteError> {
        let manifest = self.manifest(log, head).await?;
        let (mut objects, mut bytes, mut from) = (Vec::new(), 0, offsets.start);
        while from < offsets.end && bytes < bytes_max && objects.len() < count_max {
            let object = match from_offset(&manifest.pages, from).first() {
                Some(page) => from_offset(&self.page(log, page).await?, from).first().copied(),
                None => from_offset(&manifest.objects, from).first().copied(),
            };
            let Some(object) = object else { break };
            // Only its footer tells how much of the first object is left.
            bytes += if object.base < from { 0 } else { object.bytes };
            from = object.end;
            objects.push(object);
        }
        let footers = join_all(objects.iter().map(|object| self.footer(log, object))).await;
        let (mut positions, mut bytes) = (Vec::new(), 0);
        for (object, footer) in objects.iter().zip(footers) {
            let footer = match footer {
                Err(_) if !positions.is_empty() => break,
                footer => footer?,
            };
            for &chunk in footer.chunks.iter().filter(|chunk| offsets.contains(&chunk.base)) {
                bytes += chunk.bytes;
                if bytes > bytes_max || positions.len() == count_max {
                    return Ok(positions);
                }
                positions.push(FilePosition { log, object: object.name(Kind::Records), footer: footer.clone(), chunk });
            }
        }
        Ok(positions)
    }

    /// The offsets of the object with this record. `None` if its manifest or page was not read.
    pub(super) async fn offsets_of_object(&self, log: LogId, head: &Head, offset: Offset) -> Option<Range<Offset>> {
        let manifest = self.known_manifest(log, head)?;
        let object = match from_offset(&manifest.pages, offset).first() {
            Some(page) => *from_offset(&self.page(log, page).await.ok()?, offset).first()?,
            None => *from_offset(&manifest.objects, offset).first()?,
        };
        Some(object.base..object.end).filter(|offsets| offsets.contains(&offset))
    }

    /// The first chunk that ends above `from`, and has a timestamp of at least `time` if that is given.
    pub async fn find(
        &self,
        log: LogId,
        head: &Head,
        mut from: Offset,
        time: Option<Timestamp>,
    ) -> Result<Option<FilePosition>, RemoteError> {
        let manifest = self.manifest(log, head).await?;
        // The owner of the store has deleted these records.
        let is_deleted = manifest.stamp != head.stamp && from < manifest.start && time.is_none();
        if let Some(name) = head.manifest().filter(|_| is_deleted) {
            return Err(self.objects.missing(&name.key(log)).at(head.start..manifest.start));
        }
        let is_recent = |max_timestamp| time.is_none_or(|time| max_timestamp >= time);
        let first =
            |entries: &[Entry], from| from_offset(entries, from).iter().find(|it| is_recent(it.max_timestamp)).copied();
        // The greatest timestamp of a page or an object may be below `from`. The search then continues after it.
        loop {
            let object = match first(&manifest.pages, from) {
                Some(page) => first(&self.page(log, &page).await?, from).ok_or(page.end),
                None => first(&manifest.objects, from).ok_or(head.end),
            };
            from = match object {
                Err(end) if end >= head.end => return Ok(None),
                Err(end) => end,
                Ok(object) => {
                    let footer = self.footer(log, &object).await?;
                    if let Some(&chunk) = footer.chunks.iter().find(|it| it.end > from && is_recent(it.max_timestamp)) {
                        return Ok(Some(FilePosition { log, object: object.name(Kind::Records), footer, chunk }));
                    }
                    object.end
                }
            };
        }
    }
}
