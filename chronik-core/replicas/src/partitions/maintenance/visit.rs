//! One visit of a replica: does what is due, and finds the next deadline.

use super::{Known, Rules, Settings, retain_if_outdated, roll_if_due};
use crate::partitions::totals::PRODUCER_IDLE_MIN;
use crate::partitions::{Partition, PartitionTable};
use chronik_core::causes::with_causes;
use chronik_core::ids::LogId;
use chronik_core::partition::saving;
use chronik_core::problems::MAINTENANCE_FAILING_MAX;
use chronik_core::time::{Monotonic, Now, Timestamp};
use chronik_core::wal::WalError;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// After a failure, the pause is a tenth of the time since the first one, and at most this.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(10);

/// The replicas whose last visit has failed: since when, their names, and why.
#[derive(Default)]
pub struct Failures(Mutex<BTreeMap<LogId, (Monotonic, String, String)>>);

impl Failures {
    /// Logs a new reason, and returns the time of the first failure.
    pub(super) fn record(&self, partition: &Partition, why: String, now: Monotonic) -> Monotonic {
        let (topic, index, mut all) = (partition.topic(), partition.index(), lock(&self.0));
        let (since, _, last) =
            all.entry(partition.id()).or_insert_with(|| (now, format!("{topic}-{index}"), String::new()));
        if *last != why {
            tracing::warn!(topic, partition = index, error = why, "maintenance of a partition failed; retrying");
            *last = why;
        }
        *since
    }

    pub(super) fn end(&self, id: LogId) {
        lock(&self.0).remove(&id);
    }

    /// The names and reasons of those that keep failing.
    pub fn lasting(&self, now: Monotonic) -> Vec<(String, String)> {
        let all = lock(&self.0);
        let lasting = all.values().filter(|(since, ..)| *since + MAINTENANCE_FAILING_MAX <= now);
        lasting.map(|(_, name, why)| (name.clone(), why.clone())).collect()
    }
}

pub(super) struct Visit<'a> {
    pub table: &'a PartitionTable,
    pub partition: Arc<Partition>,
    pub rules: Rules,
    pub settings: Settings,
    /// The producers of the node are near their total.
    pub evicts: bool,
    pub producers_every: Duration,
    pub unsaved: saving::Total,
}

/// When the wall clock will have passed this time. If it jumps, the next run of retention corrects the deadline.
fn after(at: Timestamp, now: Now) -> Monotonic {
    now.monotonic + Duration::from_millis(at.0.saturating_sub(now.wall.0).max(0).unsigned_abs() + 1)
}

impl Visit<'_> {
    /// Returns when the replica needs the next visit if it does not change.
    pub async fn run(&self, known: &mut Known) -> Option<Monotonic> {
        let (partition, now) = (&self.partition, self.table.runtime().now());
        let rolls_at = roll_if_due(partition, &self.rules.rolling, known, now.wall).await.map(|at| after(at, now));
        // A full disk may have refused the markers.
        partition.end_after_restore();
        let expires_at = self.forget_producers(known, now);
        known.unsaved.record(partition.checkpointer.uncheckpointed_bytes(), now.monotonic);
        if known.retry_at.is_none_or(|at| at <= now.monotonic) {
            known.retry_at = self.report(self.trim_and_save(known, now).await, now.monotonic);
        }
        // Whether uploaded records may be deleted also depends on the object store. Until then, the rules keep all.
        let keeps_all = self.rules.tiering.is_some_and(|tiering| tiering.local == Default::default());
        let has_uploaded = self.rules.tier.is_some_and(|pointer| pointer.floor() > partition.log_state().start);
        let polls_at = (keeps_all && has_uploaded && partition.stored_status().leads).then_some(now.monotonic);
        let saves_at = known.retry_at.or(known.unsaved.due_at(self.unsaved));
        [rolls_at, expires_at, polls_at, saves_at].into_iter().flatten().min()
    }

    async fn trim_and_save(&self, known: &mut Known, now: Now) -> Result<(), WalError> {
        let partition = &self.partition;
        if let Some(start) = partition.take_failed_trim() {
            partition.trim_after_leader(start).await.inspect_err(|_| partition.listed.record_failed_trim())?;
        }
        let retained = retain_if_outdated((partition, &self.table.soft_deleted), &self.rules, known, now.wall).await;
        known.unsaved.record(partition.checkpointer.uncheckpointed_bytes(), now.monotonic);
        // A checkpoint also stores the high watermark: at the next start, a log that ends below it has lost committed records.
        if known.unsaved.due_at(self.unsaved).is_some_and(|at| at <= now.monotonic)
            && partition.save_checkpoint().await?
        {
            known.unsaved.saved(now.monotonic);
        }
        retained
    }

    /// Returns the time of the next attempt after a failure.
    fn report(&self, outcome: Result<(), WalError>, now: Monotonic) -> Option<Monotonic> {
        let failures = &self.table.totals().failures;
        // Errors of a replica that was closed in the meantime are expected.
        let Some(failure) = outcome.err().filter(|_| !self.partition.is_closed()) else {
            failures.end(self.partition.id());
            return None;
        };
        let since = failures.record(&self.partition, with_causes(&failure), now);
        Some(now + (now.0.saturating_sub(since.0) / 10).min(RETRY_PAUSE_MAX))
    }

    fn forget_producers(&self, known: &mut Known, now: Now) -> Option<Monotonic> {
        if now.monotonic < known.producers_at {
            return Some(known.producers_at);
        }
        known.producers_at = now.monotonic + self.producers_every;
        let ago = |ms| Timestamp(self.table.runtime().expiry_time().0.saturating_sub(ms));
        let mut kept_ms = self.settings.producer_expiration_ms;
        self.partition.expire_producers(ago(kept_ms), self.settings.producers_per_partition_max);
        if self.evicts {
            kept_ms = kept_ms.min(PRODUCER_IDLE_MIN.as_millis() as i64);
            self.partition.evict_producers(Timestamp(now.wall.0.saturating_sub(kept_ms)));
        }
        let oldest = self.partition.oldest_producer()?;
        Some(after(Timestamp(oldest.0.saturating_add(kept_ms)), now).max(known.producers_at))
    }
}
