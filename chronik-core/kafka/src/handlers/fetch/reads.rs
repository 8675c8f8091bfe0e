//! Decides which partitions a fetch reads, and when it ends its wait.
//!
//! A partition without records for the consumer is idle. It is read again only when its replica or the [`View`] has changed. In a
//! session, that also holds between requests. So a fetch costs in proportion to the partitions that have something for it.
//! If a request names a partition twice, only the last entry is watched.
//!
//! A consumer that has given up a request may send the next one of its session. The earlier one is then *superseded*: it ends
//! when it is woken, and leaves the changes and the order of the session to the later one.

use super::partition::{self, Examined};
use super::queue::Queue;
use super::{Outcome, Parameters, audited, replicas};
use crate::fetch_sessions::{InSession, PartitionResult, Partitions, Target, View};
use crate::handler::Call;
use chronik_proto_kafka::Records;
use chronik_replicas::partitions::Partition;
use chronik_replicas::partitions::watch::{Seen, Watch};
use chronik_runtime::lock;
use std::sync::Arc;
use std::time::Duration;

/// A fetch without records waits at least this long for a download, whatever it has asked for. Kafka's default.
const DOWNLOAD_WAIT: Duration = Duration::from_millis(500);
/// How long a fetch without records waits at most before a follower sends it to the leader. A follower that only attaches to a
/// new leader keeps its readers, and a reader that returns cannot keep it busy.
const REDIRECT_WAIT: Duration = Duration::from_secs(1);
/// A response with only an empty batch is this much later than requested. segmentio/kafka-go goes back to offset 1 after such
/// a response, unless its own wait is over, which it has rounded down for the request.
const EMPTY_BATCH_DELAY: Duration = Duration::from_millis(10);

/// The partitions that one request has read or must read.
pub(super) struct Reads {
    session: Option<InSession>,
    watch: Arc<Watch>,
    /// In fetch order.
    reads: Vec<Read>,
}

struct Read {
    rank: u64,
    target: Target,
    /// `None` if the partition must be read.
    outcome: Option<Outcome>,
    /// The replica, from a read until it is watched.
    unwatched: Option<(Arc<Partition>, Seen)>,
}

impl Read {
    fn new(rank: u64, target: Target) -> Self {
        Self { rank, target, outcome: None, unwatched: None }
    }

    fn watch(&mut self, watch: &Arc<Watch>) {
        if let Some((replica, seen)) = self.unwatched.take() {
            replica.watchers.watch(watch, self.rank, seen);
            // It may have been closed between its look-up and the read, and would never change again.
            if replica.is_closed() {
                replica.wake_watchers();
            }
        }
    }
}

impl Reads {
    /// Reads until there are enough records, a result must be sent immediately, or the deadline has passed.
    pub async fn collect(call: &Call, partitions: Partitions, parameters: &Parameters) -> Self {
        let (broker, mut reads) = (&call.broker, Self::new(partitions));
        let mut view = View::of(call, parameters.read_committed, parameters.rack.clone());
        let mut is_new_view = true;
        loop {
            let may_wait = reads.select(is_new_view.then_some(&view));
            reads.read(call, parameters).await;
            let outcomes = || reads.outcomes().map(|(_, outcome)| outcome);
            let bytes = outcomes().fold(0, |sum: usize, outcome| sum.saturating_add(outcome.available));
            let awaits_download = bytes == 0 && outcomes().any(|outcome| outcome.is_downloading);
            let is_enough = bytes >= parameters.min_bytes && !awaits_download || outcomes().any(Outcome::must_send_now);
            if is_enough || !may_wait {
                return reads;
            }
            let deadline = parameters.began + reads.wait(parameters.wait, awaits_download);
            if broker.runtime.monotonic() >= deadline {
                return reads;
            }
            if !broker.replicas.partitions.may_fetches_wait() {
                reads.drop_empty_batches();
                return reads;
            }
            for read in &mut reads.reads {
                read.watch(&reads.watch);
                // A waiting fetch must not hold reserved memory.
                read.outcome.take_if(|outcome| !outcome.is_idle && !outcome.ends_gap);
            }
            // The deadline is checked above.
            let _ = broker.runtime.timeout_at(deadline, reads.watch.wake.notified()).await;
            let position = broker.metadata.image().position();
            is_new_view = std::mem::replace(&mut view.metadata, position) != position;
        }
    }

    /// For a response that cannot wait for [`EMPTY_BATCH_DELAY`].
    fn drop_empty_batches(&mut self) {
        for outcome in self.reads.iter_mut().filter_map(|read| read.outcome.as_mut()) {
            if outcome.ends_gap {
                outcome.ends_gap = false;
                outcome.records = Records::default();
            }
        }
    }

    /// How long the fetch waits for more than it has.
    fn wait(&self, requested: Duration, awaits_download: bool) -> Duration {
        let wait = if awaits_download { requested.max(DOWNLOAD_WAIT) } else { requested };
        let mut delay = Duration::ZERO;
        for (_, outcome) in self.outcomes() {
            if outcome.leader.is_some() {
                return wait.min(REDIRECT_WAIT);
            }
            if outcome.ends_gap && !wait.is_zero() {
                delay = EMPTY_BATCH_DELAY;
            }
        }
        wait + delay
    }

    fn new(partitions: Partitions) -> Self {
        match partitions {
            Partitions::Named(targets) => {
                let reads = (0..).zip(targets).map(|(rank, target)| Read::new(rank, target)).collect();
                Self { session: None, watch: Arc::default(), reads }
            }
            Partitions::InSession(own) => {
                let watch = lock(&own.session).watch.clone();
                Self { session: Some(own), watch, reads: Vec::new() }
            }
        }
    }

    /// Finds the partitions that must be read. Returns whether the fetch may wait afterwards.
    fn select(&mut self, new_view: Option<&View>) -> bool {
        let reads = &mut self.reads;
        let Some(own) = &self.session else {
            // Without a session, the numbers in the fetch order are the indexes.
            self.watch.take().into_iter().for_each(|rank| reads[rank as usize].outcome = None);
            if new_view.is_some() {
                reads.iter_mut().for_each(|read| read.outcome = None);
            }
            return !reads.is_empty();
        };
        let mut session = lock(&own.session);
        let is_latest = session.epoch == own.epoch;
        let changed = if is_latest {
            new_view.into_iter().for_each(|view| session.set_view(view));
            session.take_changes()
        } else {
            // This request may have been woken in place of the later one.
            self.watch.wake.notify_one();
            Vec::new()
        };
        if new_view.is_some() {
            *reads = session.due().map(|(rank, target)| Read::new(rank, target.clone())).collect();
        } else if !changed.is_empty() {
            let known = reads.len();
            for rank in changed {
                match reads[..known].binary_search_by_key(&rank, |read| read.rank) {
                    Ok(index) => reads[index].outcome = None,
                    Err(_) => reads.extend(session.target(rank).map(|target| Read::new(rank, target.clone()))),
                }
            }
            reads.sort_by_key(|read| read.rank);
            reads.dedup_by_key(|read| read.rank);
        }
        is_latest && session.partitions() > 0
    }

    /// Reads the partitions without an outcome, in their order, within the limits of the fetch.
    async fn read(&mut self, call: &Call, parameters: &Parameters) {
        let mut queue = Queue::new(call, parameters);
        for read in &mut self.reads {
            if read.outcome.is_some() {
                continue;
            }
            queue.make_room(partition::limit(&read.target)).await;
            let examined = match partition::find(call, &read.target) {
                Ok(replica) => {
                    let seen = replica.watchers.seen();
                    let examined = partition::examine(call, &replica, &read.target, parameters);
                    read.unwatched = Some((replica, seen));
                    examined
                }
                Err(code) => replicas::without_replica(call, &read.target, &parameters.rack, code).map(Examined::Done),
            };
            match examined {
                Ok(Examined::Readable(readable, outcome)) => queue.add(readable, read.outcome.insert(outcome)).await,
                Ok(Examined::Done(outcome)) => read.outcome = Some(outcome),
                Err(code) => read.outcome = Some(Outcome::error(code)),
            }
        }
        queue.finish().await;
    }

    pub fn outcomes(&self) -> impl Iterator<Item = (&Target, &Outcome)> {
        self.reads.iter().filter_map(|read| Some((&read.target, read.outcome.as_ref()?)))
    }

    /// Ends a fetch whose response has no partitions. Returns its session id.
    pub(crate) fn finish_empty(self, call: &Call) -> i32 {
        self.session.map_or(0, |own| call.broker.sessions.finish_empty(&own))
    }

    /// Stores the results in the session. Returns its id, and the results that the response must contain.
    pub fn finish(mut self, call: &Call) -> (i32, impl Iterator<Item = (Target, Outcome)> + use<>) {
        if let Some(own) = &self.session {
            let (mut session, reads_all) = (lock(&own.session), audited::needs_all_partitions(call));
            let is_latest = session.epoch == own.epoch;
            self.reads.retain_mut(|read| {
                let Some(outcome) = &read.outcome else { return false };
                let (Outcome { high_watermark, log_start, is_idle, .. }, must_send) = (outcome, outcome.must_send());
                let result = PartitionResult { high_watermark: *high_watermark, log_start: *log_start, must_send };
                let has_changed = session.record_result(read.rank, result);
                if is_latest && must_send {
                    session.move_to_end(read.rank);
                } else if is_latest && *is_idle && !reads_all {
                    read.watch(&self.watch);
                    session.set_idle(read.rank);
                }
                has_changed || !own.incremental
            });
        }
        let results = self.reads.into_iter().filter_map(|read| Some((read.target, read.outcome?)));
        (self.session.map_or(0, |own| own.id), results)
    }
}
