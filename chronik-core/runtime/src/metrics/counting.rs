//! Counters for the request paths: relaxed atomics without labels or lookups.
//!
//! Each counter is exact, but a reader may see one counter of a request before another.

use super::stages::AckStages;
use chronik_proto_kafka::Request;
use chronik_proto_kafka::api::chronik_backup::ChronikBackupRequest;
use chronik_proto_kafka::api::chronik_mirror::ChronikMirrorRequest;
use chronik_proto_kafka::api::chronik_operation::ChronikOperationRequest;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};
use std::time::Duration;

/// A counter.
#[derive(Debug, Default)]
pub struct Count(AtomicU64);

impl Count {
    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    pub fn one(&self) {
        self.add(1);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A gauge.
#[derive(Debug, Default)]
pub struct Gauge(AtomicI64);

impl Gauge {
    pub fn add(&self, amount: i64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    pub fn set(&self, value: i64) {
        self.0.store(value, Ordering::Relaxed);
    }

    pub fn get(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The upper bounds of all latency buckets, in microseconds: from a loopback request to a typical client timeout.
pub(crate) const LATENCY_BOUNDS_US: [u64; 19] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    5_000_000, 10_000_000, 30_000_000, 60_000_000,
];

/// A histogram of durations.
#[derive(Debug, Default)]
pub struct Latency {
    /// One bucket per bound, and one for larger values. The counts are not cumulative.
    buckets: [AtomicU64; LATENCY_BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
}

impl Latency {
    pub fn observe(&self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let bucket = LATENCY_BOUNDS_US.partition_point(|bound| *bound < us);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(us, Ordering::Relaxed);
    }

    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).sum()
    }

    pub fn sum_seconds(&self) -> f64 {
        self.sum_us.load(Ordering::Relaxed) as f64 / 1e6
    }

    /// The upper bound of each bucket in seconds, with its count. The last bound is infinity.
    pub fn buckets(&self) -> Vec<(f64, u64)> {
        let bounds = LATENCY_BOUNDS_US.iter().map(|us| *us as f64 / 1e6).chain([f64::INFINITY]);
        bounds.zip(self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed))).collect()
    }
}

/// Kafka's error codes range from −1 to about 130. Other codes are counted as −1, the unknown server error.
const ERROR_CODES: usize = 160;

/// The metrics of one API.
#[derive(Debug, Default)]
pub struct ApiMetrics {
    pub requests: Count,
    /// From the last byte of the request until the response is passed to the socket. A waiting fetch includes its wait.
    pub latency: Latency,
    pub request_bytes: Count,
    pub response_bytes: Count,
    /// Allocated at the first error, since most APIs return none.
    errors: OnceLock<Box<[Count]>>,
}

impl ApiMetrics {
    /// Counts a response, or a part of one, with this error code. Code 0 means no error and is not counted.
    pub fn error(&self, code: i16) {
        if code != 0 {
            let errors = self.errors.get_or_init(|| (0..ERROR_CODES).map(|_| Count::default()).collect());
            let slot = usize::try_from(i32::from(code) + 1).unwrap_or(0);
            if let Some(count) = errors.get(slot).or_else(|| errors.first()) {
                count.one();
            }
        }
    }

    /// The error codes that occurred, with their counts.
    pub fn errors(&self) -> impl Iterator<Item = (i16, u64)> + '_ {
        let counts = self.errors.get().map_or(&[][..], |counts| counts);
        (-1i16..).zip(counts.iter().map(Count::get)).filter(|(_, count)| *count > 0)
    }
}

/// Pauses that a kind of quota has imposed on clients.
#[derive(Debug, Default)]
pub struct ThrottleCounts {
    pub pauses: Count,
    pub milliseconds: Count,
}

impl ThrottleCounts {
    pub fn add(&self, pause: Duration) {
        self.pauses.one();
        self.milliseconds.add(u64::try_from(pause.as_millis()).unwrap_or(u64::MAX));
    }
}

/// Pauses of clients, by the quota that they have exceeded.
#[derive(Debug, Default)]
pub struct Throttled {
    pub produce: ThrottleCounts,
    pub fetch: ThrottleCounts,
    pub request: ThrottleCounts,
    pub controller_mutation: ThrottleCounts,
    /// New connections that had to wait, or were refused.
    pub connection: ThrottleCounts,
}

impl Throttled {
    /// The counters, with Kafka's names of the quotas.
    pub fn by_quota(&self) -> [(&'static str, &ThrottleCounts); 5] {
        [
            ("produce", &self.produce),
            ("fetch", &self.fetch),
            ("request", &self.request),
            ("controller_mutation", &self.controller_mutation),
            ("connection", &self.connection),
        ]
    }
}

/// The counters of one topic. Its partitions hold references to them.
#[derive(Debug, Default)]
pub struct TopicMetrics {
    pub produced_records: Count,
    pub produced_bytes: Count,
    pub produced_batches: Count,
    pub fetched_bytes: Count,
    pub validation: ValidationCounts,
}

/// The records of a topic that validates schemas. A batch that is sent again is counted again.
#[derive(Debug, Default)]
pub struct ValidationCounts {
    pub valid: Count,
    pub invalid: Count,
    /// Without a result, mostly because the registry did not answer.
    pub unchecked: Count,
    pub refused_batches: Count,
    /// When the log may have the next warning about them, on the monotonic clock.
    pub next_warning_ms: AtomicU64,
}

/// The maximum number of topics with their own counters. Each has five series.
const TOPICS_MAX: usize = 5_000;

/// The name for the counters of all other topics. It is not a valid topic name.
pub const OTHER_TOPICS: &str = "(other)";

/// The number of API keys with their own metrics. Kafka's highest key is below 100.
const API_KEYS: usize = 128;
/// The APIs that Kafka does not have. Their keys are far beyond its own.
const OWN_APIS: [i16; 3] = [ChronikMirrorRequest::KEY, ChronikOperationRequest::KEY, ChronikBackupRequest::KEY];
const KAFKA_KEYS: usize = API_KEYS - OWN_APIS.len();

/// TLS handshakes with clients.
#[derive(Debug, Default)]
pub struct TlsHandshakes {
    pub completed: Count,
    pub failed: Count,
    /// Given up, because they took too long or too many others were in progress.
    pub unfinished: Count,
}

/// The metrics of each API.
#[derive(Debug)]
struct Apis(Box<[ApiMetrics]>);

impl Default for Apis {
    fn default() -> Self {
        Self((0..API_KEYS).map(|_| ApiMetrics::default()).collect())
    }
}

/// All metrics of a broker.
#[derive(Debug, Default)]
pub struct Metrics {
    apis: Apis,
    topics: RwLock<BTreeMap<String, Arc<TopicMetrics>>>,
    other_topics: Arc<TopicMetrics>,

    pub connections: Gauge,
    pub connections_accepted: Count,
    /// Refused because of `limits.connections`.
    pub connections_refused_total_limit: Count,
    /// Refused because of `limits.connections_per_ip`.
    pub connections_refused_address_limit: Count,
    /// Refused because of `kafka.listeners[].connections`.
    pub connections_refused_listener_limit: Count,
    /// Refused because of `limits.connections_per_user`.
    pub connections_refused_user_limit: Count,
    /// Closed because the client sent an invalid request, or was too slow in sending requests or receiving responses.
    pub connections_broken: Count,
    /// Closed after `limits.connection_idle_ms` without input.
    pub connections_idle: Count,
    pub tls_handshakes: TlsHandshakes,
    /// Clients that have authenticated with SASL, and attempts that have failed.
    pub authentications: Count,
    pub authentication_failures: Count,
    /// Closed because the client has not authenticated again in time (KIP-368).
    pub sessions_expired: Count,
    /// Keys that recent Kerberos tickets have asked for, and that the keytabs lack.
    pub lacking_keys: Gauge,
    pub received_bytes: Count,
    pub sent_bytes: Count,
    /// The part of these that the kernel sent directly from log files.
    pub sent_from_files_bytes: Count,
    pub audit_written: Count,
    /// Events that could not be written fast enough, or not at all.
    pub audit_dropped: Count,
    pub groups_expired_offsets: Count,
    pub fetch_sessions: Gauge,
    pub throttled: Throttled,
    /// Replicas that joined in-sync sets by decisions of this node, as the partition's leader or as the controller.
    pub in_sync_joined: Count,
    pub in_sync_left: Count,
    /// Leaders that were elected although they may lack committed records, by this node as the controller.
    pub unclean_elections: Count,
    /// Partitions hold references to the histograms of their engines.
    pub ack_stages: Arc<AckStages>,
    /// Empty without `http.listen`.
    pub http: OnceLock<Arc<super::http::HttpMetrics>>,
}

impl Metrics {
    /// The metrics of an API. The last entries are for [`OWN_APIS`].
    pub fn api(&self, key: i16) -> &ApiMetrics {
        let of_kafka = usize::try_from(key).ok().filter(|key| *key < KAFKA_KEYS);
        let own = || OWN_APIS.iter().position(|own| *own == key).map_or(API_KEYS - 1, |nth| KAFKA_KEYS + nth);
        &self.apis.0[of_kafka.unwrap_or_else(own)]
    }

    /// The APIs that have received requests.
    pub fn apis(&self) -> impl Iterator<Item = (i16, &ApiMetrics)> {
        (0..KAFKA_KEYS as i16).chain(OWN_APIS).zip(self.apis.0.iter()).filter(|(_, api)| api.requests.get() > 0)
    }

    /// The counters of a topic, to be kept by the caller. Above the limit, the shared counters of all other topics.
    pub fn topic(&self, name: &str) -> Arc<TopicMetrics> {
        if let Some(known) = self.topics.read().unwrap_or_else(PoisonError::into_inner).get(name) {
            return known.clone();
        }
        let mut topics = self.topics.write().unwrap_or_else(PoisonError::into_inner);
        if topics.len() >= TOPICS_MAX && !topics.contains_key(name) {
            return self.other_topics.clone();
        }
        topics.entry(name.to_owned()).or_default().clone()
    }

    /// Removes the counters of a deleted topic.
    pub fn forget_topic(&self, name: &str) {
        self.topics.write().unwrap_or_else(PoisonError::into_inner).remove(name);
    }

    /// All topics with their counters, and the shared counters if the limit is reached.
    pub fn topics(&self) -> Vec<(String, Arc<TopicMetrics>)> {
        let topics = self.topics.read().unwrap_or_else(PoisonError::into_inner);
        let mut all: Vec<_> = topics.iter().map(|(name, totals)| (name.clone(), totals.clone())).collect();
        if topics.len() >= TOPICS_MAX {
            all.push((OTHER_TOPICS.to_owned(), self.other_topics.clone()));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_latency_is_counted_in_the_first_bucket_with_a_sufficient_bound() {
        let latency = Latency::default();
        for us in [0, 50, 51, 1_000, 120_000_000] {
            latency.observe(Duration::from_micros(us));
        }
        let counts: Vec<u64> = latency.buckets().into_iter().map(|(_, count)| count).collect();
        assert_eq!((counts[0], counts[1], counts[4], counts[19]), (2, 1, 1, 1));
        assert_eq!(latency.count(), 5);
    }

    #[test]
    fn errors_are_counted_by_code_and_unknown_codes_as_server_errors() {
        let api = ApiMetrics::default();
        for code in [0, 3, 3, -1, 30_000, -20_000] {
            api.error(code);
        }
        assert_eq!(api.errors().collect::<Vec<_>>(), [(-1, 3), (3, 2)]);
    }

    #[test]
    fn topics_above_the_limit_share_their_counters() {
        let metrics = Metrics::default();
        for index in 0..TOPICS_MAX {
            metrics.topic(&format!("topic-{index}"));
        }
        metrics.topic("one-too-many").produced_records.add(7);
        metrics.topic("topic-0").produced_records.add(1);
        let topics = metrics.topics();
        assert_eq!(topics.len(), TOPICS_MAX + 1);
        let other = topics.iter().find(|(name, _)| name == OTHER_TOPICS).expect("the shared counters exist");
        assert_eq!(other.1.produced_records.get(), 7);
        metrics.forget_topic("topic-0");
        assert!(metrics.topics().iter().all(|(name, _)| name != "topic-0"));
    }

    #[test]
    fn any_api_key_has_metrics() {
        let metrics = Metrics::default();
        for key in [0, 18, 127, 5_000, -3, ChronikOperationRequest::KEY] {
            metrics.api(key).requests.one();
        }
        assert_eq!(
            metrics.apis().map(|(key, api)| (key, api.requests.get())).collect::<Vec<_>>(),
            [(0, 1), (18, 1), (ChronikOperationRequest::KEY, 1), (ChronikBackupRequest::KEY, 3)]
        );
    }
}
