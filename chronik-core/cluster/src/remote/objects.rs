//! Requests for the objects of one cluster. Each has a deadline and is counted, and all that is read is verified.

use super::RemoteError;
use super::pace::Pace;
use bytes::Bytes;
use chronik_core::ids::LogId;
use chronik_core::record_fields::Field;
use chronik_core::remote::keys::{self, Kind, Name};
use chronik_core::remote::manifest::{Entry, Manifest, from_offset};
use chronik_core::remote::object::{Batches, ChunkInfo, Footer};
use chronik_core::remote::store::{Listing, RemoteStore, StoreError};
use chronik_core::remote::{Damage, unseal};
use chronik_runtime::metrics::{Count, RemoteRequests};
use chronik_runtime::{Runtime, lock};
use futures_util::future::try_join_all;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;

/// Requests of each kind at the same time. Each needs a connection.
pub(super) const REQUESTS_MAX: usize = 32;
/// How long a request may take while it makes progress.
const TRANSFER_MAX: Duration = Duration::from_secs(6 * 3_600);

/// One kind of requests.
struct Operation {
    verb: &'static str,
    permits: Semaphore,
    pace: Pace,
    /// How long the last request that failed has taken, up to the time limit.
    waited: Mutex<Duration>,
    requests: Count,
    errors: Count,
    bytes: Count,
}

/// The objects of a cluster. Keys are those of [`chronik_core::remote::keys`].
pub struct Objects {
    store: Option<Arc<dyn RemoteStore>>,
    prefix: String,
    timeout: Duration,
    is_patient: bool,
    pub(super) runtime: Runtime,
    write: Operation,
    read: Operation,
    delete: Operation,
    list: Operation,
    /// The generation and the content of the state that replaces the present one.
    pub(super) earlier: Option<(u32, super::earlier::State)>,
}

impl Objects {
    pub fn new(
        store: Option<Arc<dyn RemoteStore>>,
        cluster_id: &str,
        config: &chronik_config::Remote,
        runtime: Runtime,
    ) -> Self {
        let [write, read, delete, list] = ["write", "read", "delete", "list"].map(|verb| {
            let (pace, waited, requests, errors, bytes) = Default::default();
            Operation { verb, permits: Semaphore::new(REQUESTS_MAX), pace, waited, requests, errors, bytes }
        });
        let (prefix, timeout) = (format!("{cluster_id}/"), config.request_timeout_ms.duration());
        Self { store, prefix, timeout, is_patient: false, runtime, write, read, delete, list, earlier: None }
    }

    pub(super) fn has_store(&self) -> bool {
        self.store.is_some()
    }

    pub(super) fn store(&self) -> Result<&dyn RemoteStore, RemoteError> {
        self.store.as_deref().ok_or(RemoteError::NoStore)
    }

    pub(super) fn damaged(&self, key: &str, why: Damage) -> RemoteError {
        RemoteError::Damaged { key: self.full(key), why }
    }

    fn full(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }

    /// For a command, which no task repeats: requests that the store refuses as too many are repeated, for the time-out of a request.
    #[must_use]
    pub fn patient(self) -> Self {
        Self { is_patient: true, ..self }
    }

    async fn request<T, F: Future<Output = Result<T, StoreError>>>(
        &self,
        operation: &Operation,
        key: &str,
        request: impl Fn() -> F,
    ) -> Result<T, RemoteError> {
        let mut deadline = None;
        loop {
            let outcome = self.request_once(operation, key, request()).await;
            // The pace spaces the attempts.
            let repeats = self.is_patient && matches!(&outcome, Err(RemoteError::Store { why, .. }) if why.is_busy());
            if !repeats || self.runtime.monotonic() >= *deadline.get_or_insert(self.runtime.monotonic() + self.timeout)
            {
                return outcome;
            }
        }
    }

    async fn request_once<T>(
        &self,
        operation: &Operation,
        key: &str,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, RemoteError> {
        let _permit = operation.permits.acquire().await;
        let failed = |why| RemoteError::Store { verb: operation.verb, key: key.to_owned(), why };
        // The wait has a limit, since callers have checked a moment ago that they may change the store.
        let Ok(round) = self.runtime.timeout(self.timeout, operation.pace.begin(&self.runtime)).await else {
            return Err(failed(StoreError::Failed("the store asks for fewer requests (status 503 or 429)".into())));
        };
        operation.requests.one();
        let late = |limit: Duration| {
            let ms = limit.as_millis();
            Err(StoreError::Failed(format!("the store has not answered in {ms} ms (remote.request_timeout_ms)")))
        };
        let limit = if self.store()?.has_time_limit() { TRANSFER_MAX.max(self.timeout) } else { self.timeout };
        let began = self.runtime.monotonic();
        let outcome = self.runtime.timeout(limit, request).await.unwrap_or_else(|_| late(limit));
        operation.pace.end(round, outcome.as_ref().is_err_and(StoreError::is_busy));
        outcome.map_err(|why| {
            operation.errors.one();
            if why != StoreError::NotFound {
                *lock(&operation.waited) = self.runtime.monotonic().0.saturating_sub(began.0).min(self.timeout);
            }
            failed(why)
        })
    }

    fn operations(&self) -> [&Operation; 4] {
        [&self.write, &self.read, &self.delete, &self.list]
    }

    /// For how long the store has hung before a failure that has just happened.
    pub(super) fn waited_for(&self, failure: &RemoteError) -> Duration {
        let RemoteError::Store { verb, why: StoreError::Failed(_) | StoreError::Refused { .. }, .. } = failure else {
            return Duration::ZERO;
        };
        self.operations().into_iter().find(|it| it.verb == *verb).map_or(Duration::ZERO, |it| *lock(&it.waited))
    }

    pub(super) async fn put(&self, key: &str, content: Bytes) -> Result<(), RemoteError> {
        let (key, bytes) = (self.full(key), content.len() as u64);
        let store = self.store()?;
        self.request(&self.write, &key, || store.put(&key, content.clone())).await?;
        self.write.bytes.add(bytes);
        Ok(())
    }

    pub(super) async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, RemoteError> {
        let key = self.full(key);
        let store = self.store()?;
        let bytes = self.request(&self.read, &key, || store.get(&key, range.clone())).await?;
        self.read.bytes.add(bytes.len() as u64);
        Ok(bytes)
    }

    pub(super) async fn delete(&self, keys: &[String]) -> Result<(), RemoteError> {
        let store = self.store()?;
        for some in keys.chunks(REQUESTS_MAX) {
            let keys: Vec<_> = some.iter().map(|key| self.full(key)).collect();
            try_join_all(keys.iter().map(|key| self.request_once(&self.delete, key, store.delete(key)))).await?;
        }
        Ok(())
    }

    /// Deletes the objects of the tier that are listed below a folder. Returns whether there were any.
    pub(super) async fn delete_folder(&self, folder: &str) -> Result<bool, RemoteError> {
        let (mut last, mut has_deleted) = (None, false);
        loop {
            // A listing may still have deleted keys, so the next one begins after them.
            let Listing { mut keys, has_more } = self.list(folder, last.as_deref()).await?;
            let own: Vec<_> = keys.iter().filter(|key| keys::is_own(key)).cloned().collect();
            self.delete(&own).await?;
            has_deleted |= !own.is_empty();
            if !has_more || keys.is_empty() {
                return Ok(has_deleted);
            }
            last = keys.pop();
        }
    }

    /// Whether a folder has an object of the tier.
    pub(super) async fn has_own(&self, folder: &str) -> Result<bool, RemoteError> {
        let mut last = None;
        loop {
            let Listing { mut keys, has_more } = self.list(folder, last.as_deref()).await?;
            let has_own = keys.iter().any(|key| keys::is_own(key));
            last = keys.pop();
            if has_own || !has_more || last.is_none() {
                return Ok(has_own);
            }
        }
    }

    pub(super) async fn list(&self, folder: &str, after: Option<&str>) -> Result<Listing, RemoteError> {
        let (folder, after) = (self.full(folder), after.map(|key| self.full(key)));
        let store = self.store()?;
        let listing = self.request(&self.list, &folder, || store.list(&folder, after.as_deref())).await?;
        let keys = listing.keys.iter().filter_map(|key| key.strip_prefix(&self.prefix)).map(str::to_owned);
        Ok(Listing { keys: keys.collect(), ..listing })
    }

    /// All keys below a folder.
    pub(super) async fn keys(&self, folder: &str) -> Result<Vec<String>, RemoteError> {
        let mut all = Vec::<String>::new();
        loop {
            let Listing { keys, has_more } = self.list(folder, all.last().map(String::as_str)).await?;
            let is_last = !has_more || keys.is_empty();
            all.extend(keys);
            if is_last {
                return Ok(all);
            }
        }
    }

    /// Whether a small object exists.
    pub(super) async fn has(&self, key: &str) -> Result<bool, RemoteError> {
        match self.get(key, None).await {
            Err(why) if why.is_missing() => Ok(false),
            outcome => outcome.map(|_| true),
        }
    }

    /// The error for an object that does not exist.
    pub(super) fn missing(&self, key: &str) -> RemoteError {
        RemoteError::Store { verb: self.read.verb, key: self.full(key), why: StoreError::NotFound }
    }

    /// The objects of this kind, up to one for which `is_enough` holds.
    pub(super) async fn names(
        &self,
        log: LogId,
        kind: Kind,
        is_enough: impl Fn(&Name) -> bool,
    ) -> Result<Vec<Name>, RemoteError> {
        let (mut names, mut after) = (Vec::new(), None);
        loop {
            let Listing { mut keys, has_more } = self.list(&kind.folder(log), after.as_deref()).await?;
            names.extend(keys.iter().filter_map(|key| Name::parse(log, kind, key)));
            after = keys.pop();
            if !has_more || after.is_none() || names.last().is_some_and(&is_enough) {
                return Ok(names);
            }
        }
    }

    /// Reads a value of [`chronik_core::remote::seal`].
    pub(super) async fn sealed<T: Field>(&self, key: &str, range: Option<Range<u64>>) -> Result<T, RemoteError> {
        unseal(&self.get(key, range).await?).map_err(|why| self.damaged(key, why))
    }

    pub async fn manifest(&self, log: LogId, name: Name) -> Result<Manifest, RemoteError> {
        self.sealed(&name.key(log), None).await
    }

    pub(super) async fn page(&self, log: LogId, page: &Entry) -> Result<Vec<Entry>, RemoteError> {
        self.sealed(&page.name(Kind::Page).key(log), None).await
    }

    /// All objects of records that a manifest names.
    pub async fn entries(&self, log: LogId, manifest: &Manifest) -> Result<Vec<Entry>, RemoteError> {
        let mut all = Vec::new();
        for page in &manifest.pages {
            all.extend(from_offset(&self.page(log, page).await?, manifest.start));
        }
        all.extend(&manifest.objects);
        Ok(all)
    }

    pub async fn footer(&self, log: LogId, object: &Entry) -> Result<Footer, RemoteError> {
        let key = object.name(Kind::Records).key(log);
        let footer: Footer = self.sealed(&key, Some(object.bytes..object.bytes + object.footer_bytes)).await?;
        if footer.matches(object) { Ok(footer) } else { Err(self.damaged(&key, Damage::Mismatch)) }
    }

    pub async fn chunk(
        &self,
        FilePosition { log, object, footer, chunk }: FilePosition,
    ) -> Result<Batches, RemoteError> {
        let (key, range) = (self.full(&object.key(log)), chunk.position..chunk.position + chunk.bytes);
        let bytes = self.request_once(&self.read, &key, self.store()?.get_chunk(&key, range, chunk.crc)).await?;
        self.read.bytes.add(bytes.len() as u64);
        let verified = self.runtime.blocking(move || Batches::new(&chunk, bytes, &footer.aborted)).await;
        verified.map_err(|why| RemoteError::Damaged { key, why })
    }

    pub(super) fn samples(&self) -> [RemoteRequests; 4] {
        self.operations().map(|operation| RemoteRequests {
            operation: operation.verb,
            requests: operation.requests.get(),
            errors: operation.errors.get(),
            bytes: operation.bytes.get(),
        })
    }
}

/// Where a chunk is stored.
#[derive(Clone, Debug)]
pub struct FilePosition {
    pub log: LogId,
    pub object: Name,
    pub footer: Arc<Footer>,
    pub chunk: ChunkInfo,
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_runtime::clock::Clock;

    /// Lists two keys at a time, also those that were deleted.
    struct Lagging {
        listed: Vec<String>,
        deleted: Mutex<Vec<String>>,
    }

    #[async_trait::async_trait]
    impl RemoteStore for Lagging {
        async fn put(&self, key: &str, _: Bytes) -> Result<(), StoreError> {
            panic!("{key} is written")
        }

        async fn get(&self, key: &str, _: Option<Range<u64>>) -> Result<Bytes, StoreError> {
            panic!("{key} is read")
        }

        async fn delete(&self, key: &str) -> Result<(), StoreError> {
            let mut deleted = lock(&self.deleted);
            assert!(!deleted.iter().any(|it| it == key), "{key} is deleted again");
            deleted.push(key.to_owned());
            Ok(())
        }

        async fn list(&self, folder: &str, after: Option<&str>) -> Result<Listing, StoreError> {
            let all = self.listed.iter().filter(|key| key.starts_with(folder) && Some(key.as_str()) > after);
            let keys: Vec<_> = all.take(2).cloned().collect();
            Ok(Listing { has_more: keys.len() == 2, keys })
        }
    }

    #[tokio::test]
    async fn one_call_deletes_all_own_objects_of_a_folder_and_no_others() {
        for count in 0..6 {
            let own: Vec<_> = (0..count).map(|nth| format!("cluster/state/offsets/{nth}")).collect();
            let listed = (0..3).map(|nth| format!("cluster/state/backup/{nth}")).chain(own.clone()).collect();
            let store = Arc::new(Lagging { listed, deleted: Mutex::default() });
            let runtime = Runtime::tokio_without_writes(Clock::start());
            let objects = Objects::new(Some(store.clone()), "cluster", &Default::default(), runtime);
            assert_eq!(objects.delete_folder(keys::STATE).await, Ok(count > 0));
            assert_eq!(*lock(&store.deleted), own);
        }
    }
}
