//! Which replicas the maintenance visits: those that have changed, those whose deadline has come, and all when retention runs.

use super::{FIRST_RETENTION_WITHIN, Known, Rules, Settings, Visit, logs_in_half_full_memory};
use crate::partitions::PartitionTable;
use chronik_core::ids::LogId;
use chronik_core::partition::saving;
use chronik_core::time::Monotonic;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The name of this task in the status.
pub const TASK: &str = "retention";
/// The maximum delay of a visit, unless others wait for the disk.
const ROUND: Duration = Duration::from_secs(1);
/// Longer intervals have no practical effect, and timers cannot represent all of them.
const RETENTION_EVERY_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// How often a replica looks for producers to forget at most.
const PRODUCERS_EVERY: Duration = Duration::from_secs(10);
/// Clients cause the warning about producers.
const WARN_EVERY: Duration = Duration::from_mins(1);
/// Visits at a time. They leave half of the engine's threads to truncations and new logs.
const VISITS_MAX: usize = 4;
/// A visit that takes longer counts as a failure until it ends, and lets another one begin.
const VISIT_MAX: Duration = Duration::from_secs(30);

#[derive(Default)]
struct Entry {
    /// `None` during a visit.
    known: Option<Box<Known>>,
    /// Set if a visit is wanted: whether it applies retention.
    wanted: Option<bool>,
    deadline: Option<Monotonic>,
    /// Its part of [`Schedule::unsaved`].
    unsaved_bytes: u64,
}

#[derive(Default)]
struct Schedule {
    logs: BTreeMap<LogId, Entry>,
    /// The logs that want a visit and have none now.
    queue: VecDeque<LogId>,
    deadlines: BTreeSet<(Monotonic, LogId)>,
    unsaved: saving::Total,
}

impl Schedule {
    fn want(&mut self, ids: impl IntoIterator<Item = LogId>, retains: bool) {
        for id in ids {
            let entry =
                self.logs.entry(id).or_insert_with(|| Entry { known: Some(Box::default()), ..Entry::default() });
            if entry.wanted.is_none() && entry.known.is_some() {
                self.queue.push_back(id);
            }
            *entry.wanted.get_or_insert(false) |= retains;
        }
    }

    fn want_due(&mut self, now: Monotonic) {
        while let Some(&(_, id)) = self.deadlines.first().filter(|(at, _)| *at <= now) {
            self.deadlines.pop_first();
            self.want([id], false);
        }
    }

    fn begin(&mut self) -> Option<(LogId, Box<Known>, bool)> {
        let id = self.queue.pop_front()?;
        let entry = self.logs.get_mut(&id)?;
        if let Some(at) = entry.deadline.take() {
            self.deadlines.remove(&(at, id));
        }
        Some((id, entry.known.take()?, entry.wanted.take()?))
    }

    fn end(&mut self, id: LogId, known: Box<Known>, deadline: Option<Monotonic>) {
        let Some(entry) = self.logs.get_mut(&id) else { return };
        self.unsaved.replace(std::mem::replace(&mut entry.unsaved_bytes, known.unsaved.bytes()), known.unsaved.bytes());
        (entry.known, entry.deadline) = (Some(known), deadline);
        self.deadlines.extend(deadline.map(|at| (at, id)));
        self.queue.extend(entry.wanted.map(|_| id));
    }

    fn forget(&mut self, id: LogId) {
        self.unsaved.replace(self.logs.remove(&id).map_or(0, |entry| entry.unsaved_bytes), 0);
    }
}

/// Maintains all partitions, forever. `rules` returns `None` if the topic was deleted. It is asked when a replica has changed, and
/// when retention runs. `settings` may change.
pub async fn run(
    table: Arc<PartitionTable>,
    retention_every: Duration,
    settings: impl Fn() -> Settings,
    rules: impl Fn(LogId) -> Option<Rules>,
) {
    let retention_every = retention_every.min(RETENTION_EVERY_MAX);
    let producers_every = retention_every.min(PRODUCERS_EVERY);
    let (runtime, totals, now) = (table.runtime(), table.totals(), table.runtime().monotonic());
    let mut retention = runtime.interval(now + retention_every.min(FIRST_RETENTION_WITHIN), retention_every);
    let mut rounds = runtime.interval(now, retention_every.min(ROUND));
    let (mut schedule, mut visits) = (Schedule::default(), FuturesUnordered::new());
    let all = || table.all().into_iter().map(|partition| partition.id());
    let (mut current, mut evicts, mut warns_at) = (settings(), false, now);
    // The beginning of each visit that is not overdue.
    let mut running = BTreeMap::<LogId, Monotonic>::new();
    loop {
        tokio::select! {
            biased;
            Some((id, known, deadline)) = visits.next() => {
                running.remove(&id);
                schedule.end(id, known, deadline);
            }
            _ = retention.tick() => schedule.want(all(), true),
            _ = rounds.tick() => {
                for (id, began) in running.extract_if(.., |_, began| *began + VISIT_MAX <= runtime.monotonic()) {
                    if let Some(partition) = table.get(id.topic, id.partition) {
                        totals.failures.record(&partition, "its storage engine does not answer".to_owned(), began);
                    }
                }
                let (before, has_evicted) = (current, evicts);
                (current, evicts) = (settings(), totals.producers.is_nearly_full());
                if totals.producers.is_full() && warns_at <= runtime.monotonic() {
                    warns_at = runtime.monotonic() + WARN_EVERY;
                    tracing::warn!(
                        "new producers are refused: the known ones use all {} bytes of limits.producers_memory_bytes. Look for an \
                         application that creates a producer for each record, or raise the limit",
                        totals.producers.bytes_max
                    );
                }
                if current != before || (evicts && !has_evicted) {
                    schedule.want(all(), false);
                }
                schedule.want(totals.changed.take(), false);
                schedule.want_due(runtime.monotonic());
                schedule.want(logs_in_half_full_memory(&table), true);
            }
        }
        while running.len() < VISITS_MAX
            && let Some((id, mut known, retains)) = schedule.begin()
        {
            let partition = table.get(id.topic, id.partition).inspect(|partition| partition.listed.begin_maintenance());
            let Some(partition) = partition.filter(|partition| !partition.is_closed()) else {
                schedule.forget(id);
                totals.failures.end(id);
                continue;
            };
            // A panic of the loop would cancel the other visits in the middle of their writes.
            let of_topic = runtime.tasks().named(TASK).call(|| rules(id)).unwrap_or_default();
            let Some(rules) = of_topic.filter(|_| !partition.has_failed()) else {
                schedule.end(id, known, None);
                totals.failures.end(id);
                continue;
            };
            known.is_retention_due |= retains;
            let (table, unsaved) = (&*table, schedule.unsaved);
            let visit = Visit { table, partition, rules, settings: current, evicts, producers_every, unsaved };
            running.insert(id, runtime.monotonic());
            visits.push(async move {
                let task = runtime.tasks().named(TASK).on(visit.partition.topic(), id.partition);
                let outcome = task.attempt(visit.run(&mut known)).await;
                let deadline = outcome.unwrap_or_else(|panicked| {
                    known.retry_at = Some(runtime.monotonic() + panicked.pause);
                    known.retry_at
                });
                (id, known, deadline)
            });
        }
    }
}
