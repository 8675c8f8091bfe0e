//! The object stores of tiered storage, through the crate `object_store`.
//!
//! Requests run on threads of their own, so that TLS and copies of large objects do not delay clients. [`open`] reads only
//! local files: a broker starts while its store is away.
//!
//! `buckets`: S3, Google Cloud Storage and Azure, with `credentials` and an `http` client. `directory`: a local or mounted
//! directory. `cache`: a file for chunks that are read repeatedly. `progress`: the time limit. `errors`: what responses mean.
//! `backups`: what the commands of backups need of a bucket.

pub mod backups;
mod buckets;
mod cache;
mod credentials;
mod directory;
mod errors;
mod http;
mod platform;
mod progress;
#[cfg(test)]
mod tests;

pub use buckets::BucketOptions;
pub use credentials::Credentials;

use async_trait::async_trait;
use bytes::Bytes;
use cache::Cache;
use chronik_base::remote::store::{Listing, RemoteStore, StoreError};
use errors::{failed, if_found, is_beyond_end};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt, PutPayload, RetryConfig};
use progress::Progress;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime::{Handle, Runtime};
use tokio::task::JoinSet;

/// The keys in one response of S3.
const LISTING_KEYS: usize = 1_000;
/// One thread for this many processors. It carries about 1 GB/s.
const PROCESSORS_PER_THREAD: usize = 4;
/// Threads for files. Those that wait for an unreachable file server cannot be stopped.
const BLOCKING_THREADS_MAX: usize = 32;
/// Content is handed to a connection in parts of this size. Some kernels run no other thread on the processor during a send.
const PART_BYTES: usize = 64 << 10;
/// Garage keeps no versions, but answers each write with an id of so many hexadecimal digits.
const GARAGE_VERSION_DIGITS: usize = 64;

/// A store. The fields are the keys of `[remote]` in the broker's configuration.
pub struct Options {
    pub url: String,
    pub region: Option<String>,
    pub account: Option<String>,
    pub endpoint: Option<String>,
    pub credentials: Credentials,
    pub tls: Arc<rustls::ClientConfig>,
    /// How long a request may make no progress.
    pub request_timeout: Duration,
    /// The file of the cache and its size.
    pub cache: Option<(PathBuf, u64)>,
    /// Is called first in each thread of the store.
    pub prepare_thread: fn(),
}

/// Why a store cannot be used, whatever its server does.
#[derive(Debug, thiserror::Error)]
#[error("{key} cannot be used: {why}")]
pub struct OpenError {
    /// The key of the configuration.
    pub key: &'static str,
    pub why: String,
}

impl OpenError {
    pub fn new(key: &'static str, why: impl ToString) -> Self {
        Self { key, why: why.to_string() }
    }
}

#[derive(Clone)]
enum Backend {
    Bucket(Arc<dyn ObjectStore>),
    Directory(Arc<directory::Directory>),
}

struct Store {
    backend: Backend,
    /// Empty, or ends with `/`.
    prefix: String,
    cache: Option<Arc<Cache>>,
    timeout: Duration,
    /// Whether a version in the response to a write means that the bucket keeps versions. Google's store always has one.
    looks_for_versions: bool,
    keeps_versions: AtomicBool,
    handle: Handle,
    threads: Option<Runtime>,
}

/// Prepares the use of a store, without a request to it.
pub fn open(options: &Options) -> Result<Arc<dyn RemoteStore>, OpenError> {
    open_with(options, &BucketOptions::default())
}

/// Like [`open`], for a bucket with further requirements.
pub fn open_with(options: &Options, more: &BucketOptions) -> Result<Arc<dyn RemoteStore>, OpenError> {
    Ok(Arc::new(Store::open(options, more, buckets::RETRY)?))
}

fn in_parts(content: &Bytes) -> PutPayload {
    content.chunks(PART_BYTES).map(|part| content.slice_ref(part)).collect()
}

impl Drop for Store {
    fn drop(&mut self) {
        self.threads.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

impl Store {
    fn open(options: &Options, more: &BucketOptions, retry: RetryConfig) -> Result<Self, OpenError> {
        let (scheme, path) = options.url.split_once("://").unwrap_or_default();
        let (backend, prefix, cache) = if scheme == "file" {
            (
                Backend::Directory(Arc::new(directory::Directory::new(path, options.request_timeout))),
                String::new(),
                None,
            )
        } else {
            let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
            let prefix = Path::parse(prefix).map_err(|why| OpenError::new("remote.url", why))?;
            let prefix = prefix.parts().map(|part| format!("{}/", part.as_ref())).collect();
            let cache = options.cache.clone().and_then(|(file, bytes)| Cache::new(file, bytes));
            (Backend::Bucket(buckets::open(scheme, bucket, options, more, retry)?), prefix, cache)
        };
        let threads = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(
                std::thread::available_parallelism().map_or(1, |all| all.get().div_ceil(PROCESSORS_PER_THREAD)),
            )
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("remote")
            .on_thread_start(options.prepare_thread)
            .enable_all()
            .build()
            .map_err(|why| OpenError::new("remote.url", format!("a thread cannot be started: {why}")))?;
        Ok(Self {
            backend,
            prefix,
            cache,
            timeout: options.request_timeout,
            looks_for_versions: scheme != "gs",
            keeps_versions: AtomicBool::new(false),
            handle: threads.handle().clone(),
            threads: Some(threads),
        })
    }

    fn path(&self, key: &str) -> Result<Path, StoreError> {
        Path::parse(format!("{}{key}", self.prefix)).map_err(|why| failed(&why))
    }

    /// Runs a job on a thread for files. Dropping the future cancels it, unless it has begun.
    async fn blocking<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Progress) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (mut task, progress) = (JoinSet::new(), Progress::start());
        let of_job = progress.clone();
        task.spawn_blocking_on(move || job(&of_job), &self.handle);
        progress.watch(&self.handle, self.timeout, outcome(task)).await?
    }

    /// Runs a request on the threads of the store. Dropping the future cancels it.
    async fn request<T, F>(
        &self,
        request: impl FnOnce(Arc<dyn ObjectStore>) -> F + Send + 'static,
    ) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: Future<Output = object_store::Result<T>> + Send,
    {
        let backend = self.backend.clone();
        let (mut task, progress) = (JoinSet::new(), Progress::start());
        let work = async move {
            let store = match backend {
                Backend::Bucket(store) => store,
                Backend::Directory(directory) => directory.store()?,
            };
            request(store).await.map_err(|why| failed(&why))
        };
        task.spawn_on(progress.clone().within(work.boxed()), &self.handle);
        progress.watch(&self.handle, self.timeout, outcome(task)).await?
    }

    /// Takes the version in the response to a write. Returns whether it is the first sign that the bucket keeps deleted objects.
    fn record_object_version(&self, version: Option<&str>) -> bool {
        let is_of_garage = |id: &str| id.len() == GARAGE_VERSION_DIGITS && id.bytes().all(|it| it.is_ascii_hexdigit());
        let is_kept = self.looks_for_versions && version.is_some_and(|id| id != "null" && !is_of_garage(id));
        is_kept && !self.keeps_versions.swap(true, Ordering::Relaxed)
    }
}

async fn outcome<T: 'static>(mut task: JoinSet<Result<T, StoreError>>) -> Result<T, StoreError> {
    task.join_next()
        .await
        .and_then(Result::ok)
        .unwrap_or_else(|| Err(StoreError::Failed("the request was aborted".into())))
}

#[async_trait]
impl RemoteStore for Store {
    async fn put(&self, key: &str, content: Bytes) -> Result<(), StoreError> {
        let path = self.path(key)?;
        if let Backend::Directory(directory) = self.backend.clone() {
            return self.blocking(move |progress| directory.put(path.as_ref(), &content, progress)).await;
        }
        let content = in_parts(&content);
        let written = self.request(|store| async move { store.put(&path, content).await }).await?;
        if self.record_object_version(written.version.as_deref()) {
            tracing::warn!(
                "the bucket of remote.url keeps versions: expired records and erased topics stay there. Add a lifecycle rule \
                 that deletes noncurrent versions"
            );
        }
        Ok(())
    }

    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let path = self.path(key)?;
        if let Backend::Directory(directory) = self.backend.clone() {
            return self.blocking(move |_| directory.get(path.as_ref(), range)).await;
        }
        let options = GetOptions::new().with_range(range);
        let read = self.request(|store| async move {
            match if_found(store.get_opts(&path, options).await) {
                Ok(Some(found)) => found.bytes().await.map(Some),
                Ok(None) => Ok(None),
                // As in a directory. The caller finds the damage.
                Err(why) if is_beyond_end(&why) => Ok(Some(Bytes::new())),
                Err(why) => Err(why),
            }
        });
        read.await?.ok_or(StoreError::NotFound)
    }

    async fn get_chunk(&self, key: &str, range: Range<u64>, crc: u32) -> Result<Bytes, StoreError> {
        let Some(cache) = self.cache.clone() else { return self.get(key, Some(range)).await };
        let id = cache.id(key, range.start);
        if let Some(read) = cache.reader(id, crc)
            && let Ok(Some(bytes)) = self.blocking(|_| Ok(read())).await
        {
            return Ok(bytes);
        }
        let bytes = self.get(key, Some(range)).await?;
        if let Some(write) = cache.writer(id, bytes.clone()) {
            self.handle.spawn_blocking(write);
        }
        Ok(bytes)
    }

    async fn clear_cache(&self) -> Result<(), StoreError> {
        let Some(cache) = self.cache.clone() else { return Ok(()) };
        self.blocking(move |_| cache.clear().map_err(|why| failed(&why))).await
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        let path = self.path(key)?;
        self.request(|store| async move { if_found(store.delete(&path).await).map(drop) }).await
    }

    async fn list(&self, folder: &str, after: Option<&str>) -> Result<Listing, StoreError> {
        let keys_max = match self.backend.clone() {
            Backend::Bucket(_) => LISTING_KEYS,
            Backend::Directory(directory) => {
                let folder = folder.to_owned();
                // What cannot be removed is tried again at the next listing.
                self.blocking(move |_| Ok(directory.remove_unfinished(&folder).is_ok())).await?;
                // Its listing has no order.
                usize::MAX
            }
        };
        let (folder, after) = (self.path(folder)?, after.map(|key| self.path(key)).transpose()?);
        let listed = self.request(move |store| {
            let all = match &after {
                Some(after) => store.list_with_offset(Some(&folder), after),
                None => store.list(Some(&folder)),
            };
            // Some stores ignore the key at which a listing begins.
            let is_later = move |key: &Path| after.as_ref().is_none_or(|after| key > after);
            let all = all.try_filter(move |object| std::future::ready(is_later(&object.location)));
            all.take(keys_max).map_ok(|object| String::from(object.location)).try_collect::<Vec<_>>()
        });
        let mut keys: Vec<_> =
            listed.await?.iter().filter_map(|key| key.strip_prefix(&self.prefix)).map(String::from).collect();
        keys.sort_unstable();
        Ok(Listing { has_more: keys.len() == keys_max, keys })
    }

    fn has_time_limit(&self) -> bool {
        true
    }
}
