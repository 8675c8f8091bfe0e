//! Compacts the logs of topics with `cleanup.policy=compact` in the background, one at a time: always the one with the
//! largest part that was not compacted yet.
//!
//! [`chronik_core::compaction`] decides what to do; this module carries it out. Each replica compacts its own log, as in
//! Kafka.
//!
//! - [`log`]: compacts one log.
//! - [`pace`]: limits the rate, and delays compactions while replicas catch up.
//!
//! **A log that cannot be compacted** stays as it is and online. The reason is logged once and shown in the metrics.

mod codecs;
mod log;
mod pace;
#[cfg(test)]
mod tests;

use super::maintenance::times;
use super::{Partition, PartitionTable};
use chronik_core::causes::with_causes;
use chronik_core::compaction::Progress;
use chronik_core::compaction::plan::Extent;
use chronik_core::ids::{LogId, Offset, TopicId};
use chronik_core::metadata::Topic;
use chronik_core::time::{Monotonic, Timestamp};
use chronik_core::wal::{Cause, SegmentInfo, WalError};
use chronik_runtime::lock;
use chronik_runtime::metrics::{CompactionBlocker, CompactionSample};
use log::{CompactError, Compacted};
use pace::Pace;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::Notify;

/// The name of this task in the status.
pub const TASK: &str = "compaction";
/// Delay before a log is tried again after an error that may pass, such as a full disk.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// The relevant configuration of a compacted topic.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    pub min_dirty_ratio: f64,
    pub min_lag_ms: i64,
    /// `i64::MAX`: no limit.
    pub max_lag_ms: i64,
    pub delete_retention_ms: i64,
    pub segment_bytes: u64,
    /// `chronik.compact.request`: each new value is a request to compact the topic now.
    pub request: i64,
    /// Whether the topic's storage engine can replace segments.
    pub is_supported: bool,
}

/// The limits of this broker. They may change.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// For the keys of one log.
    pub memory_bytes: u64,
    /// Read and written; `None`: no limit.
    pub bytes_per_second: Option<u64>,
    /// The largest decompressed batch. Larger ones are kept as they are.
    pub inflated_bytes_max: usize,
}

/// When logs are compacted.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// The interval between searches for logs to compact.
    pub check_every: Duration,
    /// How long compactions are delayed at most, all together, because replicas catch up. Logs over their limits are not.
    pub patience: Duration,
}

impl Default for Timing {
    /// Kafka's interval.
    fn default() -> Self {
        Self { check_every: Duration::from_secs(15), patience: Duration::from_secs(600) }
    }
}

#[derive(Debug, Default)]
struct State {
    /// The replica, [`crate::partitions::partition::Checkpointer::truncations`] and [`Partition::handovers`] that `progress`, `requested` and `unreadable` belong to.
    replica: Weak<Partition>,
    truncations: u64,
    handovers: u64,
    /// `None` until it is read from the log.
    progress: Option<Progress>,
    sample: CompactionSample,
    due_since: Option<Monotonic>,
    /// When the oldest record that was not compacted is older than `max.compaction.lag.ms`.
    overdue_at: Option<Timestamp>,
    /// The unreadable batch. The log is tried again when it was deleted.
    unreadable: Option<Offset>,
    /// The last attempt has met damage, which is a blocker only until it is repaired.
    awaits_repair: bool,
    retry_at: Option<Monotonic>,
    /// The current request, and the end of the log when it was received.
    requested: Option<(i64, Offset)>,
}

impl State {
    /// Forgets what may be wrong if the log was truncated, handed over or opened again since.
    fn record_replica(&mut self, replica: &Arc<Partition>, truncations: u64, handovers: u64) {
        let is_same_replica = std::ptr::eq(self.replica.as_ptr(), Arc::as_ptr(replica));
        if !is_same_replica || self.truncations != truncations || self.handovers != handovers {
            (self.replica, self.truncations) = (Arc::downgrade(replica), truncations);
            if std::mem::replace(&mut self.handovers, handovers) != handovers {
                // A failure may have been that of the former engine.
                self.retry_at = None;
                self.sample.blocker = None;
            }
            (self.progress, self.requested, self.unreadable) = (None, None, None);
        }
    }
}

/// The state of all compacted logs on this broker.
#[derive(Debug, Default)]
pub struct Compactions {
    logs: Mutex<BTreeMap<LogId, State>>,
    configured: Notify,
    /// The logs whose topics were configured since the last search.
    changed: Mutex<BTreeSet<LogId>>,
    has_changed: Notify,
}

/// A log that is due.
struct Chosen {
    partition: Arc<Partition>,
    extent: Extent,
    rules: Rules,
    progress: Progress,
    /// It is over its limits, or its compaction was requested.
    is_urgent: bool,
    /// [`crate::partitions::partition::Checkpointer::truncations`] when the log was chosen.
    truncations: u64,
    /// [`Partition::handovers`] when the log was chosen.
    handovers: u64,
}

impl Compactions {
    fn logs(&self) -> MutexGuard<'_, BTreeMap<LogId, State>> {
        // Single fields are replaced, so the map is valid after a panic.
        self.logs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` if the log is not compacted.
    pub fn sample(&self, id: LogId, now: Monotonic) -> Option<CompactionSample> {
        let due_for = |since: Monotonic| now.0.saturating_sub(since.0);
        self.logs().get(&id).map(|state| CompactionSample { due_for: state.due_since.map(due_for), ..state.sample })
    }

    /// The configuration of a topic has changed, which may be a request to compact it now.
    pub fn configured(&self) {
        self.configured.notify_one();
    }

    /// Like [`Self::configured`], but only the logs of this topic are examined.
    pub fn topic_configured(&self, topic: &Topic) {
        let logs = (0..).zip(&topic.partitions).map(|(partition, _)| LogId { topic: topic.id, partition });
        lock(&self.changed).extend(logs);
        self.has_changed.notify_one();
    }

    fn with<R>(&self, id: LogId, act: impl FnOnce(&mut State) -> R) -> R {
        act(self.logs().entry(id).or_default())
    }

    /// Compacts logs, forever. `rules` returns the configuration of a compacted topic.
    pub async fn run(
        &self,
        table: Arc<PartitionTable>,
        timing: Timing,
        settings: impl Fn() -> Settings + Sync,
        rules: impl Fn(TopicId) -> Option<Rules>,
    ) {
        let rate = || settings().bytes_per_second;
        let is_any_overdue = || self.is_any_overdue(table.runtime().wall());
        let mut pace = Pace::new(&table, &rate, &is_any_overdue, timing.patience);
        let mut search_at = table.runtime().monotonic() + timing.check_every;
        loop {
            tokio::select! {
                biased;
                () = self.configured.notified() => {}
                () = table.runtime().sleep_until(search_at) => {}
                () = self.has_changed.notified() => {
                    if !self.is_changed_log_due(&table, &rules).await {
                        continue;
                    }
                }
            }
            while let Some(chosen) = self.choose(&table, &rules, pace.is_delayed()).await {
                pace.begin(chosen.is_urgent);
                let partition = chosen.partition.clone();
                self.watched(&partition, self.compact(chosen, &settings(), &mut pace)).await;
            }
            search_at = table.runtime().monotonic() + timing.check_every;
        }
    }

    /// Treats a panic as a failure of this log, so that the others are still compacted. `None` also if its disk fails.
    async fn watched<T>(&self, partition: &Arc<Partition>, work: impl Future<Output = T>) -> Option<T> {
        let runtime = partition.runtime();
        let work = partition.unless_disk_fails(work);
        match runtime.tasks().named(TASK).on(partition.topic(), partition.index()).attempt(work).await {
            Ok(result) => result.ok(),
            Err(panicked) => {
                self.record_failure(partition, &WalError::Io(Cause::new(panicked)).into(), runtime.monotonic());
                None
            }
        }
    }

    async fn is_changed_log_due(&self, table: &PartitionTable, rules: impl Fn(TopicId) -> Option<Rules>) -> bool {
        let changed = std::mem::take(&mut *lock(&self.changed));
        let partitions: Vec<_> = changed.into_iter().filter_map(|log| table.get(log.topic, log.partition)).collect();
        self.choose_among(&partitions, rules, false).await.is_some()
    }

    fn is_any_overdue(&self, now: Timestamp) -> bool {
        self.logs().values().any(|state| state.overdue_at.is_some_and(|at| at < now))
    }

    /// Of the logs that are due, the one with the largest part that was not compacted. Urgent ones come first.
    async fn choose(
        &self,
        table: &PartitionTable,
        rules: impl Fn(TopicId) -> Option<Rules>,
        only_urgent: bool,
    ) -> Option<Chosen> {
        lock(&self.changed).clear();
        let partitions = table.all();
        self.logs().retain(|id, _| partitions.binary_search_by_key(id, |partition| partition.id()).is_ok());
        self.choose_among(&partitions, rules, only_urgent).await
    }

    async fn choose_among(
        &self,
        partitions: &[Arc<Partition>],
        rules: impl Fn(TopicId) -> Option<Rules>,
        only_urgent: bool,
    ) -> Option<Chosen> {
        let order = |due: &Chosen| (due.is_urgent, due.extent.dirty_ratio());
        let mut chosen: Option<Chosen> = None;
        for partition in partitions {
            let Some(rules) = rules(partition.id().topic) else {
                self.logs().remove(&partition.id());
                continue;
            };
            if partition.is_closed() || partition.has_failed() {
                continue;
            }
            if !rules.is_supported {
                self.record_unsupported(partition);
                continue;
            }
            let Some(assessed) = self.watched(partition, self.assess(partition, rules)).await else { continue };
            match assessed {
                Ok(Some(due))
                    if (due.is_urgent || !only_urgent)
                        && chosen.as_ref().is_none_or(|best| order(&due) > order(best)) =>
                {
                    chosen = Some(due);
                }
                Ok(_) => {}
                Err(why) => self.record_failure(partition, &CompactError::Log(why), partition.runtime().monotonic()),
            }
        }
        chosen
    }

    fn record_unsupported(&self, partition: &Partition) {
        let is_new = self.with(partition.id(), |state| {
            state.sample.blocker.replace(CompactionBlocker::Engine) != Some(CompactionBlocker::Engine)
        });
        if is_new {
            tracing::warn!(
                topic = partition.topic(),
                partition = partition.index(),
                "cleanup.policy=compact has no effect here, because the topic's storage engine cannot replace segments: the log \
                 keeps all records. Move the topic to segment with `chronik topic move-storage`, or set cleanup.policy=delete"
            );
        }
    }

    /// Returns the log if it is due.
    async fn assess(&self, partition: &Arc<Partition>, rules: Rules) -> Result<Option<Chosen>, WalError> {
        let (id, truncations) = (partition.id(), partition.checkpointer.truncations());
        let handovers = partition.handovers();
        let known = self.with(id, |state| {
            state.record_replica(partition, truncations, handovers);
            state.progress
        });
        let mut progress = match known {
            Some(progress) => progress,
            None => match partition.checkpointer.compacted(truncations).await? {
                Some(progress) => progress,
                None => return Ok(None),
            },
        };
        let is_requested = rules.request != 0 && rules.request != progress.request;
        let requested_end = match self.with(id, |state| state.requested) {
            _ if !is_requested => None,
            Some((request, end)) if request == rules.request => Some(end),
            _ => {
                // The last segment is compacted, too. The others are compacted again, because their tombstones may be old
                // enough to be removed now.
                partition.roll().await;
                progress.upto = Offset::ZERO;
                let end = partition.log_state().end;
                self.with(id, |state| state.requested = Some((rules.request, end)));
                Some(end)
            }
        };
        let Some(segmented) = partition.log().segmented() else { return Ok(None) };
        let (segments, status, now) = (segmented.segments(), partition.stored_status(), partition.runtime().now());
        let committed_end = partition.sparing_way_back(status.high_watermark.min(status.last_stable_offset));
        let reached = if rules.min_lag_ms > 0 { partition.runtime().expiry_time() } else { now.wall };
        let extent = Extent::of(&segments, status.log_start, committed_end, progress.upto, rules.min_lag_ms, reached);
        // A request has rolled the last segment of the former log only.
        if partition.handovers() != handovers {
            return Ok(None);
        }
        let (is_paused, is_damaged) = (partition.is_compaction_paused(), partition.health.damage_list().holds(id));
        let may_try = self.with(id, |state| {
            if !is_damaged && std::mem::take(&mut state.awaits_repair) {
                (state.retry_at, state.sample.blocker) = (None, None);
            }
            state.progress = Some(progress);
            state.sample.dirty_ratio = extent.dirty_ratio();
            if state.unreadable.is_some_and(|at| at < status.log_start) {
                (state.unreadable, state.sample.blocker) = (None, None);
            }
            !is_paused && state.unreadable.is_none() && state.retry_at.is_none_or(|at| at <= now.monotonic)
        });
        if requested_end.is_some_and(|end| committed_end >= end) && extent.dirty_bytes == 0 {
            let progress = Progress { request: rules.request, ..progress };
            self.save(partition, progress, truncations).await?;
            return Ok(None);
        }
        let overdue_at = match extent.dirty_bytes {
            0 => None,
            _ => overdue_at(partition, &segments, extent.from, rules.max_lag_ms).await,
        };
        let is_requested = extent.dirty_bytes > 0 && requested_end.is_some();
        let is_urgent = is_requested || overdue_at.is_some_and(|at| at < now.wall);
        let is_due = extent.is_due(rules.min_dirty_ratio, is_urgent);
        self.with(id, |state| {
            // A log that cannot be compacted now is not waited for.
            state.overdue_at = overdue_at.filter(|_| may_try);
            state.due_since = is_due.then(|| state.due_since.unwrap_or(now.monotonic));
            if !is_due && may_try {
                // An earlier attempt may have failed, but there is nothing to repeat.
                state.sample.blocker = None;
            }
        });
        if !is_due || !may_try {
            return Ok(None);
        }
        Ok(Some(Chosen { partition: partition.clone(), extent, rules, progress, is_urgent, truncations, handovers }))
    }

    async fn save(&self, partition: &Partition, progress: Progress, truncations: u64) -> Result<(), WalError> {
        partition.save_compacted(progress, truncations).await?;
        // Read again, because it is not saved after a truncation.
        self.with(partition.id(), |state| state.progress = None);
        Ok(())
    }

    async fn compact(&self, chosen: Chosen, settings: &Settings, pace: &mut Pace<'_>) {
        let Chosen { partition, extent, rules, progress, truncations, handovers, .. } = chosen;
        let (id, since) = (partition.id(), partition.runtime().monotonic());
        let outcome = match log::compact(&partition, &extent, truncations, &rules, settings, pace).await {
            // The new log may have a segment that reaches beyond the extent. It was not rewritten, and would count as compacted.
            _ if partition.handovers() != handovers => Err(CompactError::HandedOver),
            Ok(compacted) => {
                let progress = Progress { upto: compacted.upto, ..progress };
                self.save(&partition, progress, truncations).await.map(|()| compacted).map_err(CompactError::from)
            }
            // The other errors may be consequences.
            Err(_) if partition.checkpointer.truncations() != truncations => Err(CompactError::Truncated),
            Err(why) => Err(why),
        };
        let now = partition.runtime().now();
        match outcome {
            Ok(Compacted { upto, saved_bytes }) => {
                self.with(id, |state| {
                    state.sample.last_run = Some(now.wall);
                    state.sample.saved_bytes += saved_bytes;
                    state.sample.blocker = None;
                    (state.retry_at, state.due_since, state.overdue_at) = (None, None, None);
                });
                tracing::info!(
                    topic = partition.topic(),
                    partition = partition.index(),
                    upto = upto.0,
                    saved_bytes,
                    seconds = now.monotonic.0.saturating_sub(since.0).as_secs(),
                    "the log was compacted"
                );
            }
            Err(why) => self.record_failure(&partition, &why, now.monotonic),
        }
    }

    fn record_failure(&self, partition: &Arc<Partition>, why: &CompactError, now: Monotonic) {
        // The topic is being deleted, or the log was reopened.
        if partition.is_closed() {
            return;
        }
        let unreadable = match why {
            // The next search chooses the log again.
            CompactError::HandedOver | CompactError::TombstonesNeeded => return,
            CompactError::Unreadable(unreadable) => Some(unreadable.at),
            CompactError::NotBatches(_) => Some(partition.stored_status().log_start),
            CompactError::Log(WalError::Corrupt { offset }) => {
                partition.found_damaged(*offset);
                None
            }
            CompactError::Log(_) | CompactError::Truncated => None,
        };
        let awaits_repair =
            matches!(why, CompactError::Log(WalError::Corrupt { .. })) && partition.health.damage_list().is_served();
        let blocker =
            if unreadable.is_some() { CompactionBlocker::UnreadableBatch } else { CompactionBlocker::Storage };
        let is_new = self.with(partition.id(), |state| {
            (state.unreadable, state.retry_at, state.overdue_at) = (unreadable, Some(now + RETRY_DELAY), None);
            // A request begins again.
            (state.progress, state.requested) = (None, None);
            state.awaits_repair = awaits_repair;
            // A truncation is no blocker.
            !matches!(why, CompactError::Truncated) && state.sample.blocker.replace(blocker) != Some(blocker)
        });
        if is_new {
            let what = match blocker {
                CompactionBlocker::UnreadableBatch => "the log is not compacted any more, and keeps all records",
                _ => "the log could not be compacted; retrying every minute",
            };
            let (topic, index, why) = (partition.topic(), partition.index(), with_causes(why));
            tracing::warn!(topic, partition = index, why, "{what}");
        }
    }
}

/// When the oldest record that was not compacted is older than `max.compaction.lag.ms`; `None` without this limit.
async fn overdue_at(
    partition: &Partition,
    segments: &[SegmentInfo],
    from: Offset,
    max_lag_ms: i64,
) -> Option<Timestamp> {
    let first = segments.iter().find(|segment| segment.end > from).filter(|_| max_lag_ms != i64::MAX)?;
    let first_append = times(partition, first.base).await.first_append.unwrap_or(first.max_timestamp);
    Some(Timestamp(first_append.0.saturating_add(max_lag_ms)))
}
