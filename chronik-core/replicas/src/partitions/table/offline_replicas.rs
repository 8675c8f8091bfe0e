//! Why replicas are offline, when their logs are tried again, and what the controller knows of that. It opens no log.
//!
//! It holds one of its locks at a time.

use super::former_end::{FormerEnd, leads};
use super::offline_reports::OfflineReports;
use super::{Assignment, OpenError};
use crate::engines::LogError;
use chronik_core::ids::{LeaderEpoch, LogId, Offset};
use chronik_core::problems::Unusable;
use chronik_core::time::{Backoff, Monotonic};
use chronik_core::wal::EngineError;
use chronik_runtime::{Runtime, lock};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;
use std::sync::Mutex;
use std::time::Duration;

/// The pauses between attempts to open the same log.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(30));

/// The kind and the text of a failure that no retry ends.
pub(super) type Refusal = (Unusable, String);

pub struct OfflineReplicas {
    runtime: Runtime,
    /// Logs that were opened without records that had been committed.
    damaged: Mutex<Vec<LogId>>,
    /// Assigned logs that are missing and were not to be created.
    missing: Mutex<BTreeSet<LogId>>,
    /// Assigned logs that could not be opened, with the reason if a retry is pointless.
    unopened: Mutex<BTreeMap<LogId, Option<Refusal>>>,
    reports: Mutex<OfflineReports>,
    retries: Mutex<Retries>,
}

/// When each log is retried.
#[derive(Debug, Default)]
struct Retries {
    at: BTreeMap<LogId, (Monotonic, Backoff)>,
    /// Logs that were reopened without records that other replicas rely on.
    lacking: BTreeSet<LogId>,
    /// Logs whose engine or disk was missing at the start, with the engine's name. The registration has not reported whether they are lost.
    unreported: BTreeMap<LogId, String>,
    /// Only copies that have failed, and whose logs cannot be opened again until an operator acts.
    refused: BTreeMap<LogId, Refusal>,
    /// Replicas that get new logs in the place of those on offline disks.
    refilling: BTreeSet<LogId>,
    /// Logs with intact records before their damage, which is probably at their end.
    damaged_ends: BTreeSet<LogId>,
    /// Only copies that have yet to fill their lost offsets.
    former_ends: BTreeMap<LogId, FormerEnd>,
    /// For damaged logs: whether the leader of this epoch has an intact log, and otherwise when it is asked again.
    leaders: BTreeMap<LogId, (LeaderEpoch, bool, Monotonic)>,
}

impl OfflineReplicas {
    pub(super) fn new(runtime: Runtime) -> Self {
        let (damaged, missing, unopened, reports, retries) = Default::default();
        Self { runtime, damaged, missing, unopened, reports, retries }
    }

    /// The log is open, or its replica is gone.
    pub(super) fn forget(&self, id: LogId) {
        lock(&self.unopened).remove(&id);
        self.forget_retries(id);
    }

    pub(super) fn forget_retries(&self, id: LogId) {
        let mut retries = lock(&self.retries);
        retries.at.remove(&id);
        retries.lacking.remove(&id);
        retries.unreported.remove(&id);
        retries.refilling.remove(&id);
        retries.refused.remove(&id);
        retries.leaders.remove(&id);
        retries.damaged_ends.remove(&id);
        retries.former_ends.remove(&id);
    }

    /// The assigned logs that could not be opened.
    pub(super) fn unopened(&self) -> Vec<LogId> {
        lock(&self.unopened).keys().copied().collect()
    }

    /// Those of them that no retry opens.
    pub(super) fn unusable(&self) -> Vec<LogId> {
        lock(&self.unopened).iter().filter(|(_, why)| why.is_some()).map(|(id, _)| *id).collect()
    }

    pub(super) fn is_unopened(&self, id: LogId) -> bool {
        self.is_unusable(id).is_some()
    }

    /// Whether no retry opens the log. `None` unless it is unopened.
    pub(super) fn is_unusable(&self, id: LogId) -> Option<bool> {
        lock(&self.unopened).get(&id).map(Option::is_some)
    }

    pub(super) fn add_unopened(&self, id: LogId, refusal: Option<Refusal>) {
        lock(&self.unopened).insert(id, refusal);
    }

    /// Records an only copy that has failed, and whose log cannot be opened again.
    pub(super) fn add_refused(&self, id: LogId, refusal: Refusal) {
        lock(&self.retries).refused.insert(id, refusal);
    }

    /// The logs in this range that no retry can open.
    pub(super) fn refusals(&self, range: impl RangeBounds<LogId>) -> BTreeMap<LogId, Refusal> {
        let mut refused = lock(&self.retries).refused.clone();
        refused.retain(|id, _| range.contains(id));
        refused.extend(lock(&self.unopened).range(range).filter_map(|(id, why)| Some((*id, why.clone()?))));
        refused
    }

    /// Schedules the next attempt. `storage_at_start` is the engine of a log that the start has tried to open.
    pub(super) fn record_failure(&self, id: LogId, failure: &OpenError, storage_at_start: Option<String>) {
        let mut retries = lock(&self.retries);
        if let (OpenError::Engine { source, .. }, Some(storage)) = (failure, storage_at_start) {
            let missing = match source {
                LogError::NotConfigured { name, .. } | LogError::Unusable { name, .. } => Some(name.clone()),
                LogError::DiskOffline(_) => Some(storage),
                _ => None,
            };
            retries.unreported.extend(missing.map(|name| (id, name)));
        }
        // Damage before the end was passed over, and a damaged control file is reported at offset 0.
        if let OpenError::Engine {
            source: LogError::Engine(EngineError::Corrupt { offset: Offset(1..), .. }), ..
        } = failure
        {
            retries.damaged_ends.insert(id);
        }
        match failure {
            OpenError::Lost { .. } => drop(retries.lacking.insert(id)),
            _ => {
                let now = self.runtime.monotonic();
                let (at, backoff) = retries.at.entry(id).or_insert((now, BACKOFF));
                *at = now + backoff.pause();
            }
        }
    }

    pub(super) fn is_due(&self, id: LogId, now: Monotonic) -> bool {
        lock(&self.retries).at.get(&id).is_none_or(|(at, _)| *at <= now)
    }

    /// Ends the pause before the next attempt.
    pub(super) fn end_pause(&self, id: LogId) {
        lock(&self.retries).at.remove(&id);
    }

    pub(super) fn awaits_engine(&self, id: LogId) -> bool {
        lock(&self.retries).unreported.contains_key(&id)
    }

    pub(super) fn add_damaged(&self, id: LogId) {
        lock(&self.damaged).push(id);
    }

    pub(super) fn is_damaged(&self, id: LogId) -> bool {
        lock(&self.damaged).contains(&id)
    }

    pub(super) fn add_missing(&self, id: LogId) {
        lock(&self.missing).insert(id);
    }

    pub(super) fn begin_refill(&self, id: LogId) {
        self.add_unopened(id, None);
        lock(&self.retries).refilling.insert(id);
    }

    pub(super) fn is_refilling(&self, id: LogId) -> bool {
        lock(&self.retries).refilling.contains(&id)
    }

    pub(super) fn lacking(&self) -> BTreeSet<LogId> {
        lock(&self.retries).lacking.clone()
    }

    pub(super) fn is_lacking(&self, id: LogId) -> bool {
        lock(&self.retries).lacking.contains(&id)
    }

    pub(super) fn has_damaged_end(&self, id: LogId) -> bool {
        lock(&self.retries).damaged_ends.contains(&id)
    }

    pub(super) fn former_end(&self, id: LogId) -> Option<FormerEnd> {
        lock(&self.retries).former_ends.get(&id).copied()
    }

    pub(super) fn add_former_end(&self, id: LogId, end: FormerEnd) {
        lock(&self.retries).former_ends.insert(id, end);
    }

    pub(super) fn add_leader(&self, id: LogId, epoch: LeaderEpoch, is_intact: bool, until: Monotonic) {
        lock(&self.retries).leaders.insert(id, (epoch, is_intact, until));
    }

    /// See [`OfflineReports::report`].
    pub(super) fn report(&self, offline: Vec<LogId>) -> Vec<LogId> {
        lock(&self.reports).report(offline)
    }

    pub(super) fn is_withdrawn(&self, id: LogId) -> bool {
        lock(&self.reports).is_withdrawn(id)
    }

    /// Logs that were opened without records that had been committed.
    pub fn damaged(&self) -> Vec<LogId> {
        lock(&self.damaged).clone()
    }

    /// Assigned logs that are missing.
    pub fn missing(&self) -> Vec<LogId> {
        lock(&self.missing).iter().copied().collect()
    }

    /// Replaces the set of logs that the controller has recorded as offline on this broker.
    pub fn set_known_offline(&self, logs: impl IntoIterator<Item = LogId>) {
        lock(&self.reports).set_recorded(logs.into_iter().collect());
    }

    /// Another replica is the leader, and this one is neither in sync nor eligible, and cannot become so while the
    /// controller has recorded it as offline.
    pub(super) fn is_replaced(&self, wanted: &Assignment) -> bool {
        wanted.is_replaceable && lock(&self.reports).is_known_offline(wanted.id)
    }

    /// Whether the log has yet to reach its former end.
    pub(in crate::partitions) fn has_former_end(&self, id: LogId) -> bool {
        lock(&self.retries).former_ends.contains_key(&id)
    }

    /// Whether the replica must be opened again before it gets this role.
    pub(super) fn must_reach_former_end(&self, wanted: &Assignment) -> bool {
        let mut retries = lock(&self.retries);
        if !wanted.is_only_copy {
            // The metadata of the start was outdated. Other replicas may have the records.
            retries.former_ends.remove(&wanted.id);
        }
        leads(wanted) && retries.former_ends.get(&wanted.id).is_some_and(|it| it.epoch < wanted.role_change.epoch)
    }

    /// `None` if the leader of this epoch is to be asked.
    pub fn is_leader_intact(&self, id: LogId, epoch: LeaderEpoch) -> Option<bool> {
        let (asked_in, is_intact, until) = *lock(&self.retries).leaders.get(&id)?;
        (asked_in == epoch && (is_intact || self.runtime.monotonic() < until)).then_some(is_intact)
    }

    pub(super) fn has_damaged_leader(&self, wanted: &Assignment) -> bool {
        let known = lock(&self.retries).leaders.get(&wanted.id).copied();
        known.is_some_and(|(epoch, is_intact, _)| epoch == wanted.role_change.epoch && !is_intact)
    }

    /// Tries at once to open a log whose damage was repaired, or that may be replaced now.
    pub fn retry_now(&self, id: LogId) {
        lock(&self.retries).at.remove(&id);
        lock(&self.unopened).entry(id).and_modify(|is_permanent| *is_permanent = None);
    }

    /// Whether other replicas would take a new, empty log for one that has all records. Its engine was added after the start.
    pub(super) fn may_hide_loss(&self, wanted: &Assignment) -> bool {
        let is_unreported = lock(&self.retries).unreported.get(&wanted.id) == Some(&wanted.storage);
        is_unreported && !wanted.is_only_copy && !self.is_replaced(wanted)
    }
}
