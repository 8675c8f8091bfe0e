//! Validates the keys and values of produced batches against the schema registry.
//!
//! - [`scan`]: reads the records of one batch, without waiting. [`subjects`]: decides whether a schema belongs to the topic.
//!   [`flaw`]: why a record is invalid.
//! - This file: how much a request may do in its own task, the questions to the registry's leader, and the metrics.
//!
//! Only the handler of Produce validates. Followers, restores and the broker's own dead letters are never refused.

mod flaw;
mod scan;
mod subjects;

pub use scan::{Scan, Verdict};

use crate::broker::Broker;
use crate::handler::Call;
use chronik_cluster::schemas::Known;
use chronik_core::time::Monotonic;
use chronik_replicas::partitions::Partition;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use subjects::Question;

/// How long a request checks payloads in the task of its connection, which blocks other tasks. Typical payloads reach the limit
/// of bytes long before.
const AT_ONCE_FOR: Duration = Duration::from_millis(2);
/// The check of one payload cannot be interrupted, and a costly JSON Schema takes 100 times the usual time. So larger records are
/// checked in the blocking pool.
const AT_ONCE_RECORD_BYTES_MAX: usize = 16 << 10;
/// How long a request waits for the registry's leader. Clients wait 30 s for a response, and send five requests at once.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The same for topics that only count. They store the records without an answer.
const COUNTING_WAIT_MAX: Duration = Duration::from_millis(500);
/// After such a wait without an answer, these topics use only cached schemas for this time.
const COUNTING_PAUSE: Duration = Duration::from_secs(10);
/// How long a request checks payloads in the blocking pool, and the same for topics that only count.
const CHECK_MAX: Duration = Duration::from_secs(15);
const COUNTING_CHECK_MAX: Duration = Duration::from_secs(1);
/// A batch asks no further when this many of its ids do not belong to the topic: other bytes can look like thousands of ids.
const MISSES_MAX: usize = 8;
/// The time between two warnings about a topic.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// A time that all connections read and move without a lock.
#[derive(Debug, Default)]
pub struct NotBefore(AtomicU64);

fn millis(time: Monotonic) -> u64 {
    u64::try_from(time.0.as_millis()).unwrap_or(u64::MAX)
}

impl NotBefore {
    fn has_come(&self, now: Monotonic) -> bool {
        self.0.load(Ordering::Relaxed) <= millis(now)
    }

    fn set(&self, time: Monotonic) {
        self.0.fetch_max(millis(time), Ordering::Relaxed);
    }
}

/// What a scan needs from the broker.
#[derive(Clone, Copy)]
pub struct Sources<'a> {
    pub broker: &'a Broker,
    /// When the work has begun.
    now: Monotonic,
    /// How long payloads are checked from then on.
    time: Duration,
    /// The check of payloads stops at a larger record.
    record_bytes_max: usize,
}

impl<'a> Sources<'a> {
    /// For the task of a connection whose request has arrived at `now`.
    pub fn at_once(broker: &'a Broker, now: Monotonic) -> Self {
        Self { broker, now, time: AT_ONCE_FOR, record_bytes_max: AT_ONCE_RECORD_BYTES_MAX }
    }

    /// For work in the blocking pool that has begun at `now`.
    pub(crate) fn in_pool(broker: &'a Broker, now: Monotonic, scan: &Scan) -> Self {
        let time = if scan.only_counts() { COUNTING_CHECK_MAX } else { CHECK_MAX };
        Self { broker, now, time, record_bytes_max: usize::MAX }
    }

    pub fn is_late(&self) -> bool {
        self.broker.runtime.monotonic() > self.now + self.time
    }
}

/// The schema if there is one, or why the leader has not said that.
type Answer = Result<Option<Arc<Known>>, String>;

/// The questions of one request to the registry's leader.
pub struct Questions {
    began: Monotonic,
    answers: BTreeMap<Question, Answer>,
}

impl Questions {
    pub fn new(began: Monotonic) -> Self {
        Self { began, answers: BTreeMap::new() }
    }

    /// Asks for the schemas that a scan has missed. Returns whether it has learned anything, and must read its batch again.
    pub async fn ask(&mut self, broker: &Broker, scan: &mut Scan) -> bool {
        let mut has_learned = false;
        for question in scan.subjects.take_wanted() {
            if scan.subjects.misses() >= MISSES_MAX {
                break;
            }
            let answer = match self.answers.get(&question) {
                Some(answer) => answer.clone(),
                None => self.fetch(broker, &question, scan.only_counts()).await,
            };
            match &answer {
                Ok(known) => scan.subjects.learn(question.clone(), known.clone()),
                Err(why) => scan.subjects.unanswered = Some(why.clone()),
            }
            let is_answered = answer.is_ok();
            // A topic that refuses records waits longer than one that counts them.
            if is_answered || !scan.only_counts() {
                self.answers.insert(question, answer);
            }
            if !is_answered {
                break;
            }
            has_learned = true;
        }
        has_learned
    }

    async fn fetch(&self, broker: &Broker, (id, subject): &Question, only_counts: bool) -> Answer {
        let (runtime, now) = (&broker.runtime, broker.runtime.monotonic());
        let deadline = self.began + if only_counts { COUNTING_WAIT_MAX } else { WAIT_MAX };
        let late = || format!("the schema registry has not answered in time about schema {id}");
        if now >= deadline || (only_counts && !broker.counting_asks.has_come(now)) {
            return Err(late());
        }
        // A late answer still fills the cache.
        let fetched = runtime.spawn_with_result(broker.coordinators.schemas.fetch(subject, *id));
        let why = match runtime.timeout_at(deadline, fetched).await {
            Ok(Ok(Ok(known))) => return Ok(known),
            // No subject can have this name.
            Ok(Ok(Err(why))) if why.status() == 422 => return Ok(None),
            Ok(Ok(Err(why))) => format!("the schema registry has not answered about schema {id}: {why}"),
            Ok(Err(_)) | Err(_) => late(),
        };
        if only_counts {
            broker.counting_asks.set(runtime.monotonic() + COUNTING_PAUSE);
        }
        Err(why)
    }
}

/// Counts the records of a batch, and warns about invalid ones. The warning has no text of records.
pub fn report(call: &Call, partition: &Partition, scan: &Scan) {
    let (counts, counted) = (&partition.metrics().validation, scan.counts());
    counts.valid.add(counted.valid as u64);
    if counted.invalid == 0 && counted.unchecked == 0 {
        return;
    }
    counts.invalid.add(counted.invalid as u64);
    counts.unchecked.add(counted.unchecked as u64);
    if counted.invalid > 0 && !scan.only_counts() {
        counts.refused_batches.one();
    }
    let now = call.broker.runtime.monotonic();
    let is_due = |next| (next <= millis(now)).then(|| millis(now + WARN_EVERY));
    if counts.next_warning_ms.try_update(Ordering::Relaxed, Ordering::Relaxed, is_due).is_err() {
        return;
    }
    let outcome = match (scan.only_counts(), counted.invalid > 0) {
        (true, true) => "invalid records are stored, since the topic only counts them",
        (true, false) => "records are stored without validation, since the topic only counts",
        (false, true) => "a batch with invalid records is refused",
        (false, false) => "a batch cannot be validated now, and its producer must send it again",
    };
    let context = &call.context;
    tracing::warn!(
        topic = partition.topic(),
        partition = partition.index(),
        client = context.client_id.as_deref(),
        user = %context.identity.principal,
        peer = %context.connection.peer,
        "{outcome}: {}. chronik_schema_validation_records_total counts all; this warning comes at most once a minute",
        scan.reason_for_log()
    );
}
