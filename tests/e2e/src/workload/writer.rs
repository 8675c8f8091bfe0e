//! A librdkafka producer that writes until it is stopped.

use super::{Acknowledged, KEYS, PARTITIONS, RecordPosition, TOPIC, Written, client, partition_of};
use crate::cluster::{Cluster, TIMEOUT};
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, ClientContext, Message};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The most values in flight. If the machine is so slow that the cluster falls behind, further values would wait in the
/// client's queue until they expire. The limit is high enough that a partition without a leader for half a minute does
/// not block the others.
const IN_FLIGHT_MAX: u64 = 20_000;
const LAG_PAUSE: Duration = Duration::from_millis(200);
/// The writer's name in its values.
pub const NAME: &str = "librdkafka";

#[derive(Clone, Default)]
pub(super) struct DeliveryLog {
    /// Each value's position, and the time of its acknowledgement.
    acknowledged: Arc<Mutex<BTreeMap<u64, (RecordPosition, Instant)>>>,
    refused: Arc<AtomicU64>,
    /// See [`super::Written::renumbered`].
    renumbered: Arc<AtomicU64>,
}

impl DeliveryLog {
    /// An idempotent producer that reports to this log.
    pub(super) fn producer(&self, mut config: ClientConfig) -> ThreadedProducer<Self> {
        config.set("enable.idempotence", "true").set("acks", "all");
        config.set("message.timeout.ms", TIMEOUT.as_millis().to_string());
        config.set("linger.ms", "2").set("retry.backoff.ms", "50").set("debug", "eos");
        config.set_log_level(RDKafkaLogLevel::Debug);
        config.create_with_context(self.clone()).expect("a producer")
    }

    /// The result after so many values, which must all be acknowledged.
    pub(super) fn written(&self, name: &'static str, sent: u64) -> Written {
        assert_eq!(self.refused.load(Ordering::SeqCst), 0, "values were refused");
        let deliveries = self.acknowledged.lock().expect("no callback panics");
        assert_eq!(deliveries.len() as u64, sent, "every value is acknowledged");
        let renumbered = self.renumbered.load(Ordering::SeqCst);
        let acknowledged = deliveries.iter().map(|(value, (position, _))| (*value, *position)).collect();
        Written { name, acknowledged, renumbered }
    }
}

impl ClientContext for DeliveryLog {
    /// Counts restarts of the sequence numbers, and prints them and the refusals that caused them.
    fn log(&self, _: RDKafkaLogLevel, facility: &str, message: &str) {
        let renumbers = message.contains("epoch bump");
        if renumbers {
            self.renumbered.fetch_add(1, Ordering::SeqCst);
        }
        if renumbers || facility == "ERRSEQ" {
            eprintln!("{NAME}: {facility}: {message}");
        }
    }
}

impl ProducerContext for DeliveryLog {
    type DeliveryOpaque = Box<u64>;
    fn delivery(&self, result: &DeliveryResult<'_>, value: Box<u64>) {
        match result {
            Ok(message) => {
                let position = (message.partition(), message.offset());
                self.acknowledged.lock().expect("no callback panics").insert(*value, (position, Instant::now()));
            }
            Err((why, _)) => {
                eprintln!("{NAME}: {value} was refused: {why}");
                self.refused.fetch_add(1, Ordering::SeqCst);
            }
        }
    }
}

/// A running producer.
pub struct Writer {
    deliveries: DeliveryLog,
    /// The next value.
    next: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    thread: std::thread::JoinHandle<u64>,
}

impl Writer {
    /// Starts a writer that keeps every partition busy.
    pub fn start(cluster: &Cluster) -> Self {
        Self::start_with_pause(cluster, Duration::from_millis(4))
    }

    /// Starts a writer that pauses this long after each round over all keys. This limits the number of values in long
    /// tests, because each value is checked at the end.
    pub fn start_with_pause(cluster: &Cluster, pause: Duration) -> Self {
        Self::start_with_config(client(cluster), pause)
    }

    /// The same with other addresses and time-outs.
    pub fn start_with_config(config: ClientConfig, pause: Duration) -> Self {
        let deliveries = DeliveryLog::default();
        let producer = deliveries.producer(config);
        let stop = Arc::new(AtomicBool::new(false));
        let next = Arc::new(AtomicU64::new(0));
        let (until, now, answered) = (stop.clone(), next.clone(), deliveries.clone());
        let thread = std::thread::spawn(move || {
            let mut value = 0u64;
            while !until.load(Ordering::SeqCst) {
                let (key, text) = (format!("{NAME}-{}", value % KEYS), format!("{NAME}:{value}"));
                let record = BaseRecord::with_opaque_to(TOPIC, Box::new(value));
                match producer.send(record.key(&key).payload(&text).partition(partition_of(value))) {
                    Ok(()) => {
                        value += 1;
                        now.store(value, Ordering::SeqCst);
                    }
                    // The queue is full, because the cluster is not available.
                    Err(_) => std::thread::sleep(Duration::from_millis(5)),
                }
                if value.is_multiple_of(KEYS) {
                    let answered = answered.acknowledged.lock().expect("no callback panics").len() as u64;
                    let is_behind = value > answered + IN_FLIGHT_MAX;
                    std::thread::sleep(if is_behind { LAG_PAUSE } else { pause });
                }
            }
            producer.flush(TIMEOUT).expect("every value is acknowledged or refused");
            value
        });
        Self { deliveries, next, stop, thread }
    }

    /// For each partition, the time from now to the first acknowledgement of a value that was written after now.
    pub fn pauses(&self, what: &str) -> BTreeMap<i32, Duration> {
        let (began, from) = (Instant::now(), self.next.load(Ordering::SeqCst));
        let mut pauses: BTreeMap<i32, Duration> = BTreeMap::new();
        let mut late: BTreeSet<i32> = (0..PARTITIONS).collect();
        while !late.is_empty() {
            for ((partition, _), at) in
                self.deliveries.acknowledged.lock().expect("no callback panics").range(from..).map(|of| of.1)
            {
                let pause = at.saturating_duration_since(began);
                let first = pauses.entry(*partition).or_insert(pause);
                *first = pause.min(*first);
                late.remove(partition);
            }
            assert!(began.elapsed() < TIMEOUT, "{what}: partitions {late:?} acknowledge nothing");
            std::thread::sleep(Duration::from_millis(5));
        }
        pauses
    }

    /// For each partition, the longest time without an acknowledgement since `from`.
    pub fn gaps(&self, from: Instant) -> BTreeMap<i32, Duration> {
        let deliveries = self.deliveries.acknowledged.lock().expect("no callback panics");
        let events = deliveries.values().map(|((partition, _), at)| (*at, *partition)).collect();
        drop(deliveries);
        super::gaps(from, events)
    }

    /// Waits until every partition has acknowledged a value that was written after this call. Returns the time that
    /// this took.
    pub fn goes_on(&self, what: &str) -> Duration {
        self.pauses(what).into_values().max().unwrap_or_default()
    }

    /// The values acknowledged so far.
    pub fn acknowledged(&self) -> Acknowledged {
        let deliveries = self.deliveries.acknowledged.lock().expect("no callback panics");
        deliveries.iter().map(|(value, (position, _))| (*value, *position)).collect()
    }

    /// Stops writing and waits until every value is acknowledged.
    pub fn finish(self) -> Written {
        self.stop.store(true, Ordering::SeqCst);
        let sent = self.thread.join().expect("the writer ends");
        self.deliveries.written(NAME, sent)
    }
}
