//! The object stores of tiered storage, through the crate `object_store`.
//!
//! Requests run on threads of their own, so that TLS and copies of large objects do not delay clients. [`open`] reads only
//! local files: a broker starts while its store is away.
//!
//! `buckets`: S3, Google Cloud Storage and Azure, with `credentials` and an `http` client. `directory`: a local or mounted
//! directory. `cache`: a file for chunks that are read repeatedly.

mod buckets;
mod cache;
mod credentials;
mod directory;
mod http;
mod platform;
#[cfg(test)]
mod tests;

pub use credentials::Credentials;

use async_trait::async_trait;
use bytes::Bytes;
use cache::Cache;
use chronik_base::remote::store::{Listing, RemoteStore, StoreError};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt};
use std::error::Error;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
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
/// Errors contain the response of the store, which may be a whole web page.
const ERROR_BYTES_MAX: usize = 600;

/// A store. The fields are the keys of `[remote]` in the broker's configuration.
pub struct Options {
    pub url: String,
    pub region: Option<String>,
    pub account: Option<String>,
    pub endpoint: Option<String>,
    pub credentials: Credentials,
    pub tls: Arc<rustls::ClientConfig>,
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
    handle: Handle,
    threads: Option<Runtime>,
}

/// Prepares the use of a store, without a request to it.
pub fn open(options: &Options) -> Result<Arc<dyn RemoteStore>, OpenError> {
    let (scheme, path) = options.url.split_once("://").unwrap_or_default();
    let (backend, prefix, cache) = if scheme == "file" {
        (Backend::Directory(Arc::new(directory::Directory::new(path, options.request_timeout))), String::new(), None)
    } else {
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        let prefix = Path::parse(prefix).map_err(|why| OpenError::new("remote.url", why))?;
        let prefix = prefix.parts().map(|part| format!("{}/", part.as_ref())).collect();
        let cache = options.cache.clone().and_then(|(file, bytes)| Cache::new(file, bytes));
        (Backend::Bucket(buckets::open(scheme, bucket, options)?), prefix, cache)
    };
    let threads = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(std::thread::available_parallelism().map_or(1, |all| all.get().div_ceil(PROCESSORS_PER_THREAD)))
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .thread_name("remote")
        .on_thread_start(options.prepare_thread)
        .enable_all()
        .build()
        .map_err(|why| OpenError::new("remote.url", format!("a thread cannot be started: {why}")))?;
    Ok(Arc::new(Store { backend, prefix, cache, handle: threads.handle().clone(), threads: Some(threads) }))
}

impl Drop for Store {
    fn drop(&mut self) {
        self.threads.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

impl Store {
    fn path(&self, key: &str) -> Result<Path, StoreError> {
        Path::parse(format!("{}{key}", self.prefix)).map_err(|why| failed(&why))
    }

    /// Runs a job on a thread for files. Dropping the future cancels it, unless it has begun.
    async fn blocking<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let mut task = JoinSet::new();
        task.spawn_blocking_on(job, &self.handle);
        outcome(task).await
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
        let mut task = JoinSet::new();
        let work = async move {
            let store = match backend {
                Backend::Bucket(store) => store,
                Backend::Directory(directory) => directory.store()?,
            };
            request(store).await.map_err(|why| failed(&why))
        };
        task.spawn_on(work.boxed(), &self.handle);
        outcome(task).await
    }
}

async fn outcome<T: 'static>(mut task: JoinSet<Result<T, StoreError>>) -> Result<T, StoreError> {
    task.join_next()
        .await
        .and_then(Result::ok)
        .unwrap_or_else(|| Err(StoreError::Failed("the request was aborted".into())))
}

/// The message in one line, with the causes that it does not contain.
fn failed(error: &dyn Error) -> StoreError {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| (*cause).source()).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    let mut text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    text.truncate(text.floor_char_boundary(ERROR_BYTES_MAX));
    StoreError::Failed(text)
}

fn if_found<T>(outcome: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match outcome {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        outcome => outcome.map(Some),
    }
}

#[async_trait]
impl RemoteStore for Store {
    async fn put(&self, key: &str, content: Bytes) -> Result<(), StoreError> {
        let path = self.path(key)?;
        if let Backend::Directory(directory) = self.backend.clone() {
            return self.blocking(move || directory.put(path.as_ref(), &content)).await;
        }
        let content = content.chunks(PART_BYTES).map(|part| content.slice_ref(part)).collect();
        self.request(|store| async move { store.put(&path, content).await.map(drop) }).await
    }

    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let path = self.path(key)?;
        if let Backend::Directory(directory) = self.backend.clone() {
            return self.blocking(move || directory.get(path.as_ref(), range)).await;
        }
        let options = GetOptions::new().with_range(range);
        let read = self.request(|store| async move {
            let Some(found) = if_found(store.get_opts(&path, options).await)? else { return Ok(None) };
            found.bytes().await.map(Some)
        });
        read.await?.ok_or(StoreError::NotFound)
    }

    async fn get_chunk(&self, key: &str, range: Range<u64>, crc: u32) -> Result<Bytes, StoreError> {
        let Some(cache) = self.cache.clone() else { return self.get(key, Some(range)).await };
        let id = cache.id(key, range.start);
        if let Some(read) = cache.reader(id, crc)
            && let Ok(Some(bytes)) = self.handle.spawn_blocking(read).await
        {
            return Ok(bytes);
        }
        let bytes = self.get(key, Some(range)).await?;
        if let Some(write) = cache.writer(id, bytes.clone()) {
            self.handle.spawn_blocking(write);
        }
        Ok(bytes)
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
                let _is_tried_again = self.handle.spawn_blocking(move || directory.remove_unfinished(&folder)).await;
                // Its listing has no order.
                usize::MAX
            }
        };
        let (folder, after) = (self.path(folder)?, after.map(|key| self.path(key)).transpose()?);
        let listed = self.request(move |store| {
            let all =
                after.map_or_else(|| store.list(Some(&folder)), |after| store.list_with_offset(Some(&folder), &after));
            all.take(keys_max).map_ok(|object| String::from(object.location)).try_collect::<Vec<_>>()
        });
        let mut keys: Vec<_> =
            listed.await?.iter().filter_map(|key| key.strip_prefix(&self.prefix)).map(String::from).collect();
        keys.sort_unstable();
        Ok(Listing { has_more: keys.len() == keys_max, keys })
    }
}
