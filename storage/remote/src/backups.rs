//! A bucket for the commands of backups. They need conditional writes, the sizes and times of objects, and no runtime.
//!
//! Each method begins a request on the threads of the store, and returns at once. The caller bounds their number.

use super::{BucketOptions, OpenError, Options, Store, in_parts};
use bytes::Bytes;
use chronik_base::remote::store::{RemoteStore, StoreError};
use futures_util::{StreamExt, TryStreamExt};
use object_store::{BackoffConfig, Error, PutMode, RetryConfig};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// How often a request begins. `object_store` repeats it after a 503, but not if it hangs.
const ATTEMPTS: usize = 3;
const BACKOFF: BackoffConfig =
    BackoffConfig { init_backoff: Duration::from_millis(100), max_backoff: Duration::from_secs(2), base: 2.0 };

#[derive(Clone)]
pub struct Bucket(Arc<Store>);

/// A request that is under way.
#[must_use]
pub struct Pending<T>(mpsc::Receiver<Result<T, StoreError>>);

/// An object in a listing.
#[derive(Debug)]
pub struct Entry {
    pub key: String,
    pub bytes: u64,
    /// When it was written, by the clock of the store, in milliseconds since 1970.
    pub written_ms: i64,
}

impl<T> Pending<T> {
    pub fn wait(self) -> Result<T, StoreError> {
        self.0.recv().unwrap_or_else(|_| Err(StoreError::Failed("the request was aborted".into())))
    }
}

impl Bucket {
    /// Makes no request. The URL must be that of a bucket.
    pub fn open(options: &Options, more: &BucketOptions) -> Result<Self, OpenError> {
        // The repetitions end before the time limit, whose error would hide their cause.
        let retry = RetryConfig { backoff: BACKOFF, max_retries: 100, retry_timeout: options.request_timeout / 2 };
        Ok(Self(Arc::new(Store::open(options, more, retry)?)))
    }

    /// Whether a write has shown that the bucket keeps what is deleted.
    pub fn keeps_versions(&self) -> bool {
        self.0.keeps_versions.load(Ordering::Relaxed)
    }

    fn begin<T, F>(&self, request: impl Fn(Arc<Store>) -> F + Send + Sync + 'static) -> Pending<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        let (sender, receiver) = mpsc::channel();
        let store = self.0.clone();
        self.0.handle.spawn(async move {
            for attempt in 1..=ATTEMPTS {
                let outcome = request(store.clone()).await;
                let may_pass = outcome.as_ref().is_err_and(|why| *why != StoreError::NotFound && !why.is_lasting());
                if attempt == ATTEMPTS || !may_pass {
                    let _nobody_may_wait = sender.send(outcome);
                    return;
                }
            }
        });
        Pending(receiver)
    }

    /// See [`RemoteStore::get`].
    pub fn get(&self, key: String, range: Option<Range<u64>>) -> Pending<Bytes> {
        self.begin(move |store| {
            let key = key.clone();
            let range = range.clone();
            async move { store.get(&key, range).await }
        })
    }

    /// Writes an object unless it exists. Returns its content if it does. That may be the content of this very write, if the
    /// response to an earlier attempt was lost.
    pub fn create(&self, key: String, content: Bytes) -> Pending<Option<Bytes>> {
        self.begin(move |store| create(store, key.clone(), content.clone()))
    }

    pub fn delete(&self, key: String) -> Pending<()> {
        self.begin(move |store| {
            let key = key.clone();
            async move { store.delete(&key).await }
        })
    }

    /// The first objects below a folder, at any depth.
    pub fn list(&self, folder: &'static str, entries_max: usize) -> Pending<Vec<Entry>> {
        self.begin(move |store| list(store, folder, entries_max))
    }
}

async fn create(store: Arc<Store>, key: String, content: Bytes) -> Result<Option<Bytes>, StoreError> {
    let path = store.path(&key)?;
    let written = store.request(|bucket| async move {
        match bucket.put_opts(&path, in_parts(&content), PutMode::Create.into()).await {
            Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => Ok(None),
            outcome => outcome.map(Some),
        }
    });
    if let Some(written) = written.await? {
        store.record_object_version(written.version.as_deref());
        return Ok(None);
    }
    match store.get(&key, None).await {
        // A conflict with another request is reported in the same way.
        Err(StoreError::NotFound) => Err(StoreError::Failed("the store refuses to create it, and lacks it".into())),
        found => found.map(Some),
    }
}

async fn list(store: Arc<Store>, folder: &'static str, entries_max: usize) -> Result<Vec<Entry>, StoreError> {
    let folder = store.path(folder)?;
    let prefix = store.prefix.clone();
    let listed = store.request(move |bucket| {
        // Consoles create an object for the prefix itself. It must not count as an entry.
        let is_below = move |key: &str| key.starts_with(&prefix);
        let below =
            bucket.list(Some(&folder)).try_filter(move |object| std::future::ready(is_below(object.location.as_ref())));
        below.take(entries_max).try_collect::<Vec<_>>()
    });
    let mut entries = Vec::new();
    for object in listed.await? {
        if let Some(key) = String::from(object.location).strip_prefix(&store.prefix) {
            let written_ms = object.last_modified.timestamp_millis();
            entries.push(Entry { key: key.to_owned(), bytes: object.size, written_ms });
        }
    }
    Ok(entries)
}
