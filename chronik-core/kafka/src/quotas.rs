//! Client quotas: what the clients of this broker use, and how long they must pause (KIP-13, KIP-124, KIP-219, KIP-599).
//!
//! A client that exceeds a quota gets its response at once, with the time that it should wait. The broker does not read
//! its connection during that time, so that a client that ignores the time is slowed down all the same. Quotas apply to
//! each broker on its own, as in Kafka.
//!
//! **Cost.** Without quotas, a request reads one flag. Otherwise each connection keeps the limits of its client, until
//! the quotas, its user or its client id change.
//!
//! **Memory.** What clients have used is kept as long as it matters and for a bounded number of clients, see
//! [`usage`].

mod mutations;
mod usage;

pub use mutations::{LimitedError, MutationQuota, decide_within};
pub use usage::UsageTable;

use crate::context::{ConnectionContext, RequestContext};
use async_trait::async_trait;
use chronik_core::metadata::client_quotas::{ClientQuotas, QuotaKey};
use chronik_core::metadata::{Change, Delta, Image};
use chronik_core::quota::{Rate, Tokens, largest_use};
use chronik_core::time::Monotonic;
use chronik_replicas::metadata::MetadataListener;
use chronik_runtime::metrics::{Metrics, ThrottleCounts};
use chronik_runtime::{Runtime, lock};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use usage::Usage;

/// The longest pause for using too much processing time, as in Kafka.
const REQUEST_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The quotas of users and client ids, and what was used of them.
pub struct Quotas {
    runtime: Runtime,
    metrics: Arc<Metrics>,
    are_set: AtomicBool,
    /// Changes with the quotas.
    generation: AtomicU64,
    quotas: Mutex<Arc<ClientQuotas>>,
    rates: UsageTable<UsageKey, Rate>,
    tokens: UsageTable<UsageKey, Tokens>,
}

/// The quota, its user and its client id; `None`: all users or client ids share it.
type UsageKey = (QuotaKey, Option<Arc<str>>, Option<Arc<str>>);

/// One quota of a client.
struct Limit<T> {
    per_second: f64,
    used: Usage<T>,
}

/// The quotas of a user with a client id.
struct ClientLimits {
    generation: u64,
    user: Arc<str>,
    client_id: Arc<str>,
    produce: Option<Limit<Rate>>,
    fetch: Option<Limit<Rate>>,
    request: Option<Limit<Rate>>,
    mutations: Option<Arc<Limit<Tokens>>>,
}

/// The part of a connection's state that concerns quotas.
#[derive(Default)]
pub struct ConnectionQuotas {
    limits: Mutex<Option<Arc<ClientLimits>>>,
    /// In nanoseconds of the monotonic clock. Zero if there was no pause yet.
    paused_until: AtomicU64,
    /// The length of all pauses, in nanoseconds.
    paused: AtomicU64,
    had_long_pause: AtomicBool,
}

impl std::fmt::Debug for ConnectionQuotas {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConnectionQuotas").field("paused_until", &self.paused_until).finish_non_exhaustive()
    }
}

impl ConnectionQuotas {
    /// How long the connection's requests are not read.
    pub(crate) fn pause_left(&self, now: impl FnOnce() -> Monotonic) -> Duration {
        match self.paused_until.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            until => Duration::from_nanos(until).saturating_sub(now().0),
        }
    }

    fn pause(&self, now: Monotonic, pause: Duration) {
        let until = u64::try_from((now + pause).0.as_nanos()).unwrap_or(u64::MAX);
        let before = self.paused_until.fetch_max(until, Ordering::Relaxed);
        // Pauses overlap, so only the part behind the end of the earlier ones counts.
        let added = pause.min(Duration::from_nanos(until.saturating_sub(before)));
        self.paused.fetch_add(added.as_nanos() as u64, Ordering::Relaxed);
        if pause > REQUEST_PAUSE_MAX {
            self.had_long_pause.store(true, Ordering::Relaxed);
        }
    }

    /// The length of all pauses, including the rest of the present one.
    pub(super) fn paused(&self) -> Duration {
        Duration::from_nanos(self.paused.load(Ordering::Relaxed))
    }

    /// Whether there was a pause since the last call in which the client may have given up a request. Pauses for processing
    /// time are too short to count, so a request that is repeated because of this does not cause another one.
    pub(crate) fn take_long_pause(&self) -> bool {
        self.had_long_pause.swap(false, Ordering::Relaxed)
    }
}

impl Quotas {
    pub fn new(runtime: Runtime, metrics: Arc<Metrics>) -> Arc<Self> {
        Arc::new(Self {
            runtime,
            metrics,
            are_set: AtomicBool::new(false),
            generation: AtomicU64::new(0),
            quotas: Mutex::default(),
            rates: UsageTable::default(),
            tokens: UsageTable::default(),
        })
    }

    fn replace(&self, quotas: &Arc<ClientQuotas>) {
        let mut present = lock(&self.quotas);
        *present = quotas.clone();
        self.generation.fetch_add(1, Ordering::Relaxed);
        let are_set = QuotaKey::ALL.iter().any(|key| !key.is_of_addresses() && quotas.has(*key));
        self.are_set.store(are_set, Ordering::Relaxed);
    }

    /// A number that changes with the quotas; `None` while there are none.
    pub(super) fn generation(&self) -> Option<u64> {
        self.are_set.load(Ordering::Relaxed).then(|| self.generation.load(Ordering::Relaxed))
    }

    /// The quotas of the client that has sent a request; `None` if there are none.
    pub fn of_client(self: &Arc<Self>, context: &RequestContext) -> Option<Client> {
        if !self.are_set.load(Ordering::Relaxed) {
            return None;
        }
        let (user, client_id) = (&context.identity.principal.name, context.client_id.as_deref().unwrap_or_default());
        let generation = self.generation.load(Ordering::Relaxed);
        let mut known = lock(&context.connection.quotas.limits);
        let is_current = |limits: &&Arc<ClientLimits>| {
            limits.generation == generation && limits.user == *user && *limits.client_id == *client_id
        };
        let limits = match known.as_ref().filter(is_current) {
            Some(limits) => limits.clone(),
            None => known.insert(Arc::new(self.limits(user, client_id))).clone(),
        };
        Some(Client { quotas: self.clone(), limits, connection: context.connection.clone() })
    }

    fn limits(&self, user: &Arc<str>, client_id: &str) -> ClientLimits {
        let (quotas, generation) = {
            let quotas = lock(&self.quotas);
            (quotas.clone(), self.generation.load(Ordering::Relaxed))
        };
        let (client_id, now) = (Arc::from(client_id), self.runtime.monotonic());
        let rate = |key| {
            let applied = quotas.of_client(key, user, &client_id)?;
            let per_second = applied.limit;
            Some(Limit { per_second, used: self.rates.of((key, applied.user, applied.client_id), now) })
        };
        let mutations = quotas.of_client(QuotaKey::ControllerMutationRate, user, &client_id).map(|applied| {
            let key = (QuotaKey::ControllerMutationRate, applied.user, applied.client_id);
            Arc::new(Limit { per_second: applied.limit, used: self.tokens.of(key, now) })
        });
        ClientLimits {
            generation,
            user: user.clone(),
            produce: rate(QuotaKey::ProducerByteRate),
            fetch: rate(QuotaKey::ConsumerByteRate),
            request: rate(QuotaKey::RequestPercentage),
            mutations,
            client_id,
        }
    }
}

#[async_trait]
impl MetadataListener for Quotas {
    async fn begin(&self, image: &Arc<Image>) {
        self.replace(image.client_quotas());
    }

    async fn applied(&self, image: &Arc<Image>, delta: &Delta) {
        if delta.changes.contains(&Change::ClientQuotas) {
            self.replace(image.client_quotas());
        }
    }
}

/// A client with quotas, and its connection.
#[derive(Clone)]
pub struct Client {
    quotas: Arc<Quotas>,
    limits: Arc<ClientLimits>,
    connection: Arc<ConnectionContext>,
}

impl Client {
    fn now(&self) -> Monotonic {
        self.quotas.runtime.monotonic()
    }

    fn pause(&self, now: Monotonic, pause: Duration, counts: impl Fn(&Metrics) -> &ThrottleCounts) {
        if !pause.is_zero() {
            self.connection.quotas.pause(now, pause);
            counts(&self.quotas.metrics).add(pause);
        }
    }

    /// The remaining pause, as responses state it. Rounded up, so that it is only zero without a pause.
    pub fn throttle_time_ms(&self) -> i32 {
        let left = self.connection.quotas.pause_left(|| self.now());
        i32::try_from(left.as_nanos().div_ceil(1_000_000)).unwrap_or(i32::MAX)
    }

    /// Counts the bytes of a produce request.
    pub fn produced(&self, bytes: usize) {
        let Some(limit) = &self.limits.produce else { return };
        let now = self.now();
        let pause = lock(&limit.used).add(now, bytes as f64, limit.per_second);
        self.pause(now, pause, |metrics| &metrics.throttled.produce);
    }

    /// The most bytes of records that a fetch can return without exceeding the quota.
    pub(crate) fn fetch_bytes_max(&self) -> usize {
        self.limits.fetch.as_ref().map_or(usize::MAX, |limit| largest_use(limit.per_second) as usize)
    }

    /// Counts the bytes of the records of a fetch. Returns `false` if the response must not contain them.
    pub(crate) fn may_fetch(&self, bytes: usize) -> bool {
        let Some(limit) = self.limits.fetch.as_ref().filter(|_| bytes > 0) else { return true };
        let now = self.now();
        let used = lock(&limit.used).try_add(now, bytes as f64, limit.per_second);
        self.pause(now, used.unwrap_or_else(|pause| pause), |metrics| &metrics.throttled.fetch);
        used.is_ok()
    }

    /// The clock that measures the processing time of requests, if there is a quota for it.
    pub(crate) fn request_clock(&self) -> Option<&Runtime> {
        self.limits.request.as_ref().map(|_| &self.quotas.runtime)
    }

    /// Counts the processing time of a request.
    pub fn processed(&self, time: Duration) {
        let Some(limit) = &self.limits.request else { return };
        let now = self.now();
        let pause = lock(&limit.used).add(now, time.as_secs_f64() * 100.0, limit.per_second);
        self.pause(now, pause.min(REQUEST_PAUSE_MAX), |metrics| &metrics.throttled.request);
    }

    /// The quota for created and deleted partitions. `strict`: the client knows the error for it.
    pub fn mutations(&self, strict: bool) -> Option<MutationQuota> {
        let limit = self.limits.mutations.clone()?;
        Some(MutationQuota { client: self.clone(), limit, strict })
    }

    /// Pauses the connection as the controller has asked for.
    pub(crate) fn pause_as_told(&self, throttle_time_ms: i32) {
        let pause = Duration::from_millis(u64::try_from(throttle_time_ms).unwrap_or(0));
        self.connection.quotas.pause(self.now(), pause);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_that_overlap_count_once() {
        let quotas = ConnectionQuotas::default();
        for (now, pause) in [(10, 4), (11, 1), (12, 3), (20, 2)] {
            quotas.pause(Monotonic(Duration::from_secs(now)), Duration::from_secs(pause));
        }
        assert_eq!(quotas.paused(), Duration::from_secs(7));
    }
}
