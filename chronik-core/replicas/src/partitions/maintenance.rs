//! Periodic maintenance of partitions: retention, segment rolling, checkpoints, and expiry of producers.
//!
//! [`chronik_core::partition::retention`] decides what to do; this module carries it out.
//! Retention runs at the configured interval, so that records with old timestamps can be read for at least that long
//! after they were written. It also runs within a second when a topic's limits change, and when a follower is elected after
//! such a change. The other tasks follow changes and deadlines: see [`schedule`] and [`visit`].
//!
//! An engine in memory is small compared with a segment and with what is written in an interval. So its segments cover only a part of
//! the retention time, and retention runs every second while more than half of the engine is used.
//!
//! With a remote tier, only the local limits apply here, and also after each upload. `chronik_cluster::remote` applies
//! the others.

mod schedule;
mod visit;

pub use schedule::run;
pub(crate) use visit::Failures;

pub use schedule::TASK;

use super::table::soft_deleted::SoftDeletedLogs;
use super::{Partition, PartitionTable};
use chronik_core::driver::ReplicaStatus;
use chronik_core::ids::{LogId, Offset};
use chronik_core::metadata::Image;
use chronik_core::metadata::remote::Pointer;
use chronik_core::metadata::topic_config::Tiering;
use chronik_core::metadata::undo::{Hidden, Lowered};
use chronik_core::partition::retention::{AppendTimes, Retention, Rolling, drop_old, is_outgrown, keep_newest};
use chronik_core::partition::saving::Unsaved;
use chronik_core::pending::Pending;
use chronik_core::remote::redundancy::Term;
use chronik_core::time::{Monotonic, Timestamp};
use chronik_core::wal::{SegmentInfo, SegmentTimes, Segmented, Survives, WalError};
use chronik_runtime::lock;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use visit::Visit;

/// The first retention run after a start is not later than this, whatever the interval: otherwise a broker that is
/// restarted often would never delete anything. Equal to Kafka's default interval.
pub const FIRST_RETENTION_WITHIN: Duration = Duration::from_secs(5 * 60);

/// In an engine in memory, the retention time is spread over at least this many segments.
const SEGMENTS_IN_MEMORY_MIN: i64 = 8;

/// The relevant metadata of a partition. All parts are from the same image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    pub retention: Retention,
    pub rolling: Rolling,
    /// Whether age and size delete records.
    pub deletes: bool,
    /// The former limits, while they can be restored.
    pub lowered: Option<Lowered>,
    pub hidden: Option<Hidden>,
    pub tiering: Option<Tiering>,
    pub tier: Option<Pointer>,
}

impl Rules {
    /// `None` if the topic does not exist.
    pub fn of(image: &Image, log: LogId) -> Option<Self> {
        let topic = image.topic_by_id(log.topic)?;
        let config = &topic.config;
        // Only sealed segments are compacted.
        let segment_ms = match config.cleanup_policy.compact {
            true => config.segment_ms.min(config.max_compaction_lag_ms),
            false => config.segment_ms,
        };
        let engine = image.defaults().storage.traits(&config.storage);
        let is_in_memory = engine.is_some_and(|engine| engine.survives == Survives::Nothing);
        let local = config.tiering.map_or(config.retention(), |tiering| tiering.local);
        let segment_ms = match local.age_ms_max.filter(|_| is_in_memory && config.cleanup_policy.delete) {
            Some(age_ms) => segment_ms.min((age_ms / SEGMENTS_IN_MEMORY_MIN).max(1)),
            None => segment_ms,
        };
        let limits = image.limits_in_effect(topic);
        Some(Self {
            retention: limits.retention,
            rolling: Rolling { segment_ms, jitter_ms: config.segment_jitter_ms },
            // The oldest record of a coordinator may be the only one of its key. Snapshots trim these logs.
            deletes: limits.policy.delete && !topic.internal,
            lowered: topic.undo.lowered,
            hidden: topic.undo.state_of(log.partition).hidden,
            tiering: config.tiering,
            tier: image.tier(topic, log.partition),
        })
    }

    /// The limits that remove records, and the former ones. The default stands for none.
    pub fn limits(&self) -> [Retention; 2] {
        [self.deletes.then_some(self.retention), self.lowered.map(|lowered| lowered.limits.deleting())]
            .map(Option::unwrap_or_default)
    }

    /// Whether the replica was created with other limits.
    pub fn have_changed_for(&self, partition: &Partition) -> bool {
        partition.first_limits.get().is_some_and(|first| *first != self.limits())
    }

    /// Returns the offset below which records are deleted, given those below which they exceed [`Rules::limits`]. While a lower
    /// retention can be undone, the records that only it removes are hidden instead.
    pub fn hide_or_delete(
        &self,
        (partition, soft_deleted): (&Arc<Partition>, &SoftDeletedLogs),
        status: &ReplicaStatus,
        [expired, formerly_expired]: [Offset; 2],
    ) -> Offset {
        let shown = partition.start_after(self.hidden, status);
        let start = shown.max(partition.mirrored().map_or(expired, |log| log.expiring(expired)));
        let deleted = if self.lowered.is_some() { start.min(formerly_expired) } else { start };
        if start > shown.max(deleted) {
            soft_deleted.hide(partition.id(), Hidden { epoch: status.epoch, below: start });
        }
        deleted
    }
}

/// How long producer state is kept, and for how many producers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    pub producer_expiration_ms: i64,
    pub producers_per_partition_max: usize,
}

/// State that is kept between runs for each log.
#[derive(Debug, Default)]
struct Known {
    /// The base offset of the last segment, and the time of its first append.
    last_segment: Option<(Offset, Timestamp)>,
    appends: AppendTimes,
    /// The same by the monotonic clock, while expiry ignores a downtime.
    appends_in_hold: AppendTimes,
    /// The limits of the last run of retention, or those that the log had at first.
    limits: Option<(Retention, bool, Option<Lowered>, Option<Tiering>)>,
    /// The pointer by which the local log was last trimmed.
    tier: Option<Pointer>,
    /// The limits have changed since the last successful run of retention.
    is_outdated: bool,
    /// That run was a follower's. The leader may have failed before it applied the limits.
    is_outdated_as_leader: bool,
    /// The interval has passed since that run.
    is_retention_due: bool,
    unsaved: Unsaved,
    /// The earliest time of the next search for producers to forget.
    producers_at: Monotonic,
    /// The last visit has failed. Nothing is deleted or saved before this time.
    retry_at: Option<Monotonic>,
}

impl Known {
    /// Records the topic's limits.
    fn record_limits(&mut self, partition: &Partition, rules: &Rules) {
        let limits = (rules.retention, rules.deletes, rules.lowered, rules.tiering);
        self.is_outdated |= match self.limits.replace(limits) {
            Some(before) => before != limits,
            None => rules.lowered.is_some() || rules.have_changed_for(partition),
        };
    }
}

/// The logs of the engines in memory of which more than half is used.
fn logs_in_half_full_memory(table: &PartitionTable) -> BTreeSet<LogId> {
    let engines = table.engines();
    let mut names = engines.registry.names();
    names.retain(|name| {
        engines.registry.stored(name).is_some_and(|stored| stored.survives == Survives::Nothing)
            && engines.device(name).is_some_and(|(total, free)| free < total / 2)
    });
    let assigned = if names.is_empty() { Vec::new() } else { table.assignments.filter(|_| true) };
    assigned.into_iter().filter(|replica| names.contains(&replica.storage.as_str())).map(|replica| replica.id).collect()
}

/// Applies the limits if they have changed, or if the interval has passed.
async fn retain_if_outdated(
    replica @ (partition, _): (&Arc<Partition>, &SoftDeletedLogs),
    rules: &Rules,
    known: &mut Known,
    now: Timestamp,
) -> Result<(), WalError> {
    known.record_limits(partition, rules);
    known.is_outdated |= known.is_outdated_as_leader && partition.stored_status().leads;
    known.is_outdated |= has_erased_records(partition, rules);
    if known.is_outdated {
        known.is_outdated_as_leader = !partition.stored_status().leads;
    }
    if known.is_outdated || known.is_retention_due {
        // The next call retries after an error: a full disk may have space in a moment.
        retain(replica, rules, known, now).await?;
        (known.is_outdated, known.is_retention_due) = (false, false);
    } else if let Some(pointer) = rules.tier.filter(|pointer| known.tier != Some(*pointer)) {
        // Rolls nothing, or each upload could cause the next one.
        let status = partition.stored_status();
        let uploaded = ReplicaStatus { high_watermark: status.high_watermark.min(pointer.floor()), ..status };
        trim_uploaded(partition, &uploaded, rules, pointer, known, now).await?;
    }
    Ok(())
}

/// Deletes the records that have expired. Only on the leader: followers delete what their leader has deleted, if they have
/// rolled their last segment, too.
async fn retain(
    (partition, soft_deleted): (&Arc<Partition>, &SoftDeletedLogs),
    rules: &Rules,
    known: &mut Known,
    now: Timestamp,
) -> Result<(), WalError> {
    let local = rules.tiering.map_or(rules.limits()[0], |tiering| tiering.local);
    let is_outgrown = |segmented: &dyn Segmented| is_outgrown(&segmented.segments(), &local);
    if local.bytes_max.is_some() && partition.log().segmented().is_some_and(is_outgrown) {
        partition.roll().await;
    }
    let status = partition.stored_status();
    if let Some(pointer) = rules.tier {
        return trim_uploaded(partition, &status, rules, pointer, known, now).await;
    }
    if !status.leads {
        return Ok(());
    }
    // The search would roll the old records of a copy into segments of their own, which expire before those of the source.
    let is_copy = partition.mirrored().is_some_and(|log| log.is_copy());
    let mut expired = [Offset::ZERO; 2];
    for (below, limits) in expired.iter_mut().zip(rules.limits()) {
        if limits != Retention::default() && !is_copy {
            *below = expired_below(partition, &status, &limits, known, now).await?;
        }
    }
    let start = rules.hide_or_delete((partition, soft_deleted), &status, expired);
    if start > status.log_start {
        partition.trim(start).await?;
        log_removal(partition, start);
    }
    Ok(())
}

pub fn log_removal(partition: &Partition, start: Offset) {
    let (topic, partition) = (partition.topic(), partition.index());
    tracing::info!(topic, partition, log_start = start.0, "retention removed old records");
}

/// On the leader, deletes the local records below the log start, and the uploaded ones that exceed the local limits. Those
/// wait until `chronik_cluster::remote` has read their objects back, which causes another visit.
async fn trim_uploaded(
    partition: &Arc<Partition>,
    status: &ReplicaStatus,
    rules: &Rules,
    pointer: Pointer,
    known: &mut Known,
    now: Timestamp,
) -> Result<(), WalError> {
    if !status.leads {
        return Ok(());
    }
    let local = rules.tiering.map(|tiering| tiering.local).unwrap_or_default();
    let expired = expired_below(partition, status, &local, known, now).await?;
    let wanted = expired.clamp(pointer.start, pointer.floor()).min(status.high_watermark);
    let trims = partition.tier.trims();
    let term = Term { epoch: status.epoch, generation: trims.generation.load(Ordering::Relaxed) };
    // A visit never waits for the store.
    let redundancy = trims.redundancy.try_lock();
    let allowed = match &redundancy {
        Ok(redundancy) => redundancy.allows(pointer.start, term, partition.runtime().monotonic()),
        Err(_) => pointer.start,
    };
    let start = wanted.min(allowed);
    let waits = wanted > start.max(status.log_start);
    *lock(&trims.waiting) = waits.then_some(wanted);
    if waits {
        trims.asked.notify_one();
    }
    if start > status.log_start {
        partition.trim(start).await?;
    }
    // The high watermark of a new leader may still be below the floor.
    known.tier = Some(pointer).filter(|pointer| !waits && status.high_watermark >= pointer.floor());
    Ok(())
}

/// The offset below which records exceed these limits.
async fn expired_below(
    partition: &Arc<Partition>,
    status: &ReplicaStatus,
    retention: &Retention,
    known: &mut Known,
    now: Timestamp,
) -> Result<Offset, WalError> {
    let log = partition.log();
    let aged = aged_in_hold(partition, retention, known).map(|(end, time)| (end.min(status.high_watermark), time));
    // Records below each offset expire by its time.
    let bounds = [(status.high_watermark, partition.runtime().expiry_time())].into_iter().chain(aged);
    let Some(segmented) = log.segmented() else {
        let mut start = Offset::ZERO;
        for (end, time) in bounds {
            start = start.max(expired_by_age(partition, retention, known, now, time).await?.min(end));
        }
        return Ok(start);
    };
    let mut segments = segmented.segments();
    if retention.age_ms_max.is_some() {
        set_append_times(partition, &mut segments, known, now).await;
    }
    let whole =
        bounds.filter_map(|(end, time)| drop_old(&segments, end, retention, time)).max_by_key(|trim| trim.start);
    if whole.is_some_and(|trim| trim.rolls) {
        partition.roll().await;
    }
    let mut start = whole.map_or(status.log_start, |trim| trim.start);
    if let Some(bytes) = keep_newest(&segments, start, retention) {
        let log = log.clone();
        let find = move || log.segmented().and_then(|segmented| segmented.start_of_last(bytes));
        let newest = partition.unless_disk_fails(partition.runtime().blocking(find)).await?;
        start = start.max(newest.unwrap_or(start).min(status.high_watermark));
    }
    Ok(start)
}

/// While expiry ignores a downtime: the end of the records that this process has had for their whole retention, and the time by
/// which they expire. They are old enough with any date. Without this, topics with a short retention would grow for the whole hold.
fn aged_in_hold(partition: &Partition, retention: &Retention, known: &mut Known) -> Option<(Offset, Timestamp)> {
    let runtime = partition.runtime();
    let age_ms_max = retention.age_ms_max.filter(|_| runtime.holds_expiry())?;
    let now_ms = i64::try_from(runtime.monotonic().0.as_millis()).ok()?;
    known.appends_in_hold.record(Timestamp(now_ms), partition.log_state().end);
    let end = known.appends_in_hold.end_before(Timestamp(now_ms.saturating_sub(age_ms_max)))?;
    Some((end, runtime.expiry_time_without_holds()))
}

/// Whether the leader still stores hidden records that cannot be restored any more.
fn has_erased_records(partition: &Partition, rules: &Rules) -> bool {
    rules.hidden.is_some() && rules.lowered.is_none() && rules.tier.is_none() && {
        let status = partition.stored_status();
        status.leads && partition.start_after(rules.hidden, &status) > status.log_start
    }
}

/// Segments whose records have no timestamps are as old as their last append, as in Kafka.
async fn set_append_times(partition: &Partition, segments: &mut [SegmentInfo], known: &mut Known, now: Timestamp) {
    let has_no_time =
        |segment: &&mut SegmentInfo| segment.max_timestamp == Timestamp::NONE && segment.end > segment.base;
    for segment in segments.iter_mut().filter(has_no_time) {
        let written =
            times(partition, segment.base).await.last_append.map(|time| time.max(partition.clock_behind_until()));
        segment.max_timestamp = written.unwrap_or_else(|| {
            known.appends.record(now, partition.log_state().end);
            known.appends.all_below(segment.end).unwrap_or(now)
        });
    }
}

/// Retention in a log without segments, by age only: the size of single batches is unknown. A broker with such an
/// engine does not start if a size limit is configured.
async fn expired_by_age(
    partition: &Arc<Partition>,
    retention: &Retention,
    known: &mut Known,
    now: Timestamp,
    expiry_time: Timestamp,
) -> Result<Offset, WalError> {
    let state = partition.log().state();
    let Some(age_ms_max) = retention.age_ms_max else { return Ok(state.start) };
    let horizon = Timestamp(expiry_time.0.saturating_sub(age_ms_max));
    if state.max_timestamp == Timestamp::NONE {
        known.appends.record(now, state.end);
        return Ok(known.appends.end_before(horizon).unwrap_or(state.start));
    }
    let young = Pending::start(|done| partition.log().offset_for_timestamp(horizon, done)).await?;
    Ok(young.unwrap_or(state.end))
}

/// Runs on every replica, since followers delete whole segments, too. Returns when the last segment will be due.
async fn roll_if_due(partition: &Partition, rolling: &Rolling, known: &mut Known, now: Timestamp) -> Option<Timestamp> {
    if let Some((_, first_append)) = known.last_segment.filter(|(_, first)| !rolling.can_be_due(*first, now)) {
        return Some(rolling.earliest(first_append));
    }
    let last = partition.log().segmented()?.segments().pop().filter(|last| last.end > last.base)?;
    let first_append = match known.last_segment {
        Some((base, first_append)) if base == last.base => first_append,
        // The segment may have been started by a previous process.
        _ => times(partition, last.base).await.first_append.unwrap_or(now),
    };
    known.last_segment = Some((last.base, first_append));
    if !rolling.is_due(partition.id(), last.base, first_append, now) {
        return Some(rolling.deadline(partition.id(), last.base, first_append));
    }
    partition.roll().await;
    None
}

pub async fn times(partition: &Partition, base: Offset) -> SegmentTimes {
    let log = partition.log().clone();
    let look = move || log.segmented().map_or_else(SegmentTimes::default, |segmented| segmented.times(base));
    let found = partition.unless_disk_fails(partition.runtime().blocking(look)).await;
    let SegmentTimes { first_append, last_append } = found.unwrap_or_default();
    let corrected = |time| partition.runtime().corrected_file_time(time);
    SegmentTimes { first_append: first_append.map(corrected), last_append: last_append.map(corrected) }
}
