//! An object store in memory, with all faults that [`chronik_core::remote::store`] allows.

use super::owners::Accident;
use super::stream::{StreamFault, is_of_stream};
use crate::rng::Rng;
use async_trait::async_trait;
use bytes::Bytes;
use chronik_core::remote::store::{Listing, Refusal, RemoteStore, StoreError};
use chronik_runtime::{Runtime, lock};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// `remote.request_timeout_ms`.
pub const TIMEOUT: Duration = Duration::from_secs(1);
/// The most by which a change is late, and by which listings lag behind it. Brokers rely on a bound below two time-outs.
pub(super) const LATE_MAX: Duration = Duration::from_millis(600);
const LATENCY_MAX: Duration = Duration::from_millis(40);
const BURST_MAX: Duration = Duration::from_secs(6);
/// Small, so that most listings have several parts.
const LISTING_KEYS: usize = 20;

/// The objects, which outlive all nodes.
#[derive(Debug)]
pub struct Model {
    pub objects: BTreeMap<String, Bytes>,
    listed: BTreeSet<String>,
    /// Writes and deletions that take effect later.
    late: Vec<(Duration, String, Option<Bytes>)>,
    /// Keys whose change the listings will show later.
    lagging: Vec<(Duration, String)>,
    /// The share of requests with a fault, in thousandths.
    pub faults: u64,
    refuses_until: Duration,
    now: Duration,
    rng: Rng,
    pub deletions: u64,
    pub happened: Vec<&'static str>,
    pub accident: Option<Arc<Accident>>,
    pub stream_fault: Option<StreamFault>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Works,
    Refused,
    /// The request takes effect, and its reply is lost.
    Unanswered,
    /// The request fails, and takes effect afterwards.
    Late,
}

impl Model {
    pub fn new(faults: u64, rng: Rng) -> Self {
        let (objects, listed, late, lagging, refuses_until, now, deletions, happened) = Default::default();
        Self {
            objects,
            listed,
            late,
            lagging,
            faults,
            refuses_until,
            now,
            rng,
            deletions,
            happened,
            accident: None,
            stream_fault: None,
        }
    }

    /// Carries out what is due at this time.
    pub fn tick(&mut self, now: Duration) {
        self.now = now;
        for (_, key, content) in self.late.extract_if(.., |(at, ..)| *at <= now).collect::<Vec<_>>() {
            self.change(key, content);
        }
        for (_, key) in self.lagging.extract_if(.., |(at, _)| *at <= now).collect::<Vec<_>>() {
            self.show(key);
        }
        if self.rng.per_mille(self.faults / 10) {
            self.refuses_until = now + self.rng.span(Duration::ZERO, BURST_MAX);
            self.happened.push("object store refuses all requests");
        }
    }

    pub fn change(&mut self, key: String, content: Option<Bytes>) {
        self.happened.push(if content.is_some() { "object written" } else { "object deleted" });
        match content {
            Some(content) => drop(self.objects.insert(key.clone(), content)),
            None => self.deletions += u64::from(self.objects.remove(&key).is_some()),
        }
        match self.faults {
            0 => self.show(key),
            _ => self.lagging.push((self.now + self.rng.span(Duration::ZERO, LATE_MAX), key)),
        }
    }

    fn show(&mut self, key: String) {
        let _has_changed =
            if self.objects.contains_key(&key) { self.listed.insert(key) } else { self.listed.remove(&key) };
    }

    fn fate(&mut self, key: &str) -> Fate {
        match self.stream_fault.filter(|_| is_of_stream(key)) {
            Some(StreamFault::Refuses) => return Fate::Refused,
            Some(StreamFault::Hangs) => return Fate::Unanswered,
            _ => {}
        }
        if self.faults > 0 && self.now < self.refuses_until {
            return Fate::Refused;
        }
        let fault = self.rng.pick(&[Fate::Refused, Fate::Unanswered, Fate::Late]).copied();
        fault.filter(|_| self.rng.per_mille(self.faults)).unwrap_or(Fate::Works)
    }
}

/// The store, as one process reaches it.
pub struct SimStore {
    model: Arc<Mutex<Model>>,
    runtime: Runtime,
    /// The one during which the process has started.
    accident: Option<Arc<Accident>>,
}

impl SimStore {
    pub fn new(model: Arc<Mutex<Model>>, runtime: Runtime) -> Self {
        let mut locked = lock(&model);
        let accident = locked.accident.clone();
        locked.happened.extend(accident.is_some().then_some("node starts with a store that it does not own"));
        drop(locked);
        Self { model, runtime, accident }
    }

    /// The accident of this process, while it lasts.
    fn accident(&self) -> Option<&Arc<Accident>> {
        self.accident.as_ref().filter(|own| lock(&self.model).accident.as_ref().is_some_and(|it| Arc::ptr_eq(it, own)))
    }

    async fn request<T>(&self, key: &str, serve: impl FnOnce(&mut Model, Fate) -> T) -> Result<T, StoreError> {
        let (fate, result, latency) = {
            let mut model = lock(self.accident().and_then(|it| it.wrong.as_ref()).unwrap_or(&self.model));
            let fate = model.fate(key);
            (fate, serve(&mut model, fate), model.rng.span(Duration::ZERO, LATENCY_MAX))
        };
        self.runtime.sleep(latency).await;
        match fate {
            Fate::Works => Ok(result),
            Fate::Refused => Err(StoreError::Refused { kind: Refusal::Busy, why: "503 Slow Down".into() }),
            Fate::Late => Err(StoreError::Failed("connection reset".into())),
            Fate::Unanswered => std::future::pending().await,
        }
    }

    async fn change(&self, key: &str, content: Option<Bytes>) -> Result<(), StoreError> {
        // The objects of the stream belong to no owner.
        if let Some(accident) = self.accident().filter(|_| !is_of_stream(key)) {
            lock(&accident.changed).get_or_insert_with(|| key.to_owned());
        }
        let serve = |model: &mut Model, fate| match fate {
            Fate::Works | Fate::Unanswered => model.change(key.to_owned(), content),
            Fate::Late => {
                model.late.push((model.now + model.rng.span(Duration::ZERO, LATE_MAX), key.to_owned(), content))
            }
            Fate::Refused => {}
        };
        self.request(key, serve).await
    }
}

#[async_trait]
impl RemoteStore for SimStore {
    async fn put(&self, key: &str, content: Bytes) -> Result<(), StoreError> {
        self.change(key, Some(content)).await
    }

    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let object =
            self.request(key, |model, _| model.objects.get(key).cloned()).await?.ok_or(StoreError::NotFound)?;
        let bytes = range.map_or(object.clone(), |range| object.slice(range.start as usize..range.end as usize));
        if !is_of_stream(key) {
            return Ok(bytes);
        }
        let fault = lock(&self.model).stream_fault;
        match fault {
            Some(StreamFault::ReadsHang) => std::future::pending().await,
            Some(fault) => fault.spoil(bytes, &mut lock(&self.model).rng),
            None => {
                lock(&self.model).happened.push("records read from the store");
                Ok(bytes)
            }
        }
    }

    async fn get_chunk(&self, key: &str, range: Range<u64>, _: u32) -> Result<Bytes, StoreError> {
        lock(&self.model).happened.push("chunk downloaded");
        self.get(key, Some(range)).await
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.change(key, None).await
    }

    async fn list(&self, folder: &str, after: Option<&str>) -> Result<Listing, StoreError> {
        let folder = format!("{folder}/");
        let serve = |model: &mut Model, _| {
            let all = model.listed.range(folder.clone()..).take_while(|key| key.starts_with(&folder));
            let keys: Vec<_> = all.filter(|key| Some(key.as_str()) > after).take(LISTING_KEYS).cloned().collect();
            Listing { has_more: keys.len() == LISTING_KEYS, keys }
        };
        self.request(&folder, serve).await
    }
}
