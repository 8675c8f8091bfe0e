//! Checks all stored records of this node, one log after the other.
//!
//! The background pass has a limited rate, and continues after a restart. For `chronik cluster scrub`, the command keeps the
//! position and asks for one step at a time. So it needs no state here, and ends when the command ends.

use super::Repairs;
use chronik_core::causes::with_causes;
use chronik_core::ids::{LogId, Offset, TopicId};
use chronik_core::time::{Monotonic, Timestamp};
use chronik_core::wal::repair::{CorruptData, Inspected};
use chronik_core::wal::{Cause, Survives, WalError};
use chronik_replicas::engines::state_files::SCRUB;
use chronik_replicas::partitions::damage::DAMAGED_RANGES_MAX;
use chronik_replicas::partitions::inspecting::StoredLog;
use chronik_runtime::lock;
use chronik_wire::operations::repair::{Damaged, Position, Step};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The name of this task in the status.
pub const TASK: &str = "scrub";
/// The length of a step for a command.
const STEP: Duration = Duration::from_secs(1);
/// The length of a step in the background, after which the position is saved. A node that has just started waits as long.
const BACKGROUND_STEP: Duration = Duration::from_secs(30);
/// A piece counts at least so much, which limits the rate of small reads.
const COST_BYTES_MIN: u64 = 256 << 10;

/// What survives a restart.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Saved {
    /// `None` between two passes.
    position: Option<Position>,
    checked_at_ms: Option<i64>,
    damaged: Vec<Position>,
}

/// Runs forever. `rate` is in bytes per second, and `interval` is the pause between two passes.
pub async fn run(repairs: Arc<Repairs>, rate: u64, interval: Duration) {
    let engines = repairs.partitions.engines();
    let list = repairs.list();
    let mut saved: Saved = engines.state_files.read(SCRUB).await.unwrap_or_default();
    if engines.state_files.is_damaged(SCRUB) {
        // A new pass begins, and finds the damaged records again.
        let _is_repeated_below = engines.state_files.write(SCRUB, &saved).await;
    }
    *lock(&repairs.checked_at) = saved.checked_at_ms.map(Timestamp);
    saved.damaged.iter().for_each(|at| list.report(at.log(), Offset(at.offset), false));
    let mut written = serde_json::to_value(&saved).ok();
    let mut continues = false;
    loop {
        if !continues {
            repairs.runtime.sleep(BACKGROUND_STEP.min(interval)).await;
        }
        let is_old = |at: Timestamp| Duration::from_millis(at.0.abs_diff(repairs.runtime.wall().0)) >= interval;
        if rate > 0 && (saved.position.is_some() || lock(&repairs.checked_at).is_none_or(is_old)) {
            // A log that is still being opened would count as offline.
            let _may_expire = repairs.runtime.timeout(BACKGROUND_STEP, repairs.partitions.wait_for_backlog()).await;
            let check = Check {
                repairs: &repairs,
                topic: None,
                rate: Some(rate),
                until: repairs.runtime.monotonic() + BACKGROUND_STEP,
            };
            let Step { next, unchecked, .. } = check.step(saved.position).await;
            if let Some(first) = unchecked.first() {
                tracing::warn!(
                    "the background check has left out {} logs, such as {first}. Run `chronik cluster scrub` later",
                    unchecked.len()
                );
            }
            saved.position = next;
            continues = saved.position.is_some();
        }
        saved.checked_at_ms = lock(&repairs.checked_at).map(|at| at.0);
        saved.damaged.clear();
        for (id, entry) in &*lock(&list.entries) {
            saved.damaged.extend(entry.ranges.iter().map(|range| Position::new(*id, range.start)));
            saved.damaged.truncate(DAMAGED_RANGES_MAX);
        }
        // After a failure, the next start repeats a part of the pass.
        let present = serde_json::to_value(&saved).ok();
        if (present != written || engines.state_files.is_damaged(SCRUB))
            && engines.state_files.write(SCRUB, &saved).await.is_ok()
        {
            written = present;
        }
    }
}

/// One step for a command.
pub async fn step(repairs: &Repairs, topic: Option<TopicId>, from: Option<Position>) -> Step {
    Check { repairs, topic, rate: None, until: repairs.runtime.monotonic() + STEP }.step(from).await
}

struct Check<'a> {
    repairs: &'a Repairs,
    topic: Option<TopicId>,
    /// Bytes per second, in the background.
    rate: Option<u64>,
    until: Monotonic,
}

impl Check<'_> {
    async fn step(&self, from: Option<Position>) -> Step {
        let (table, mut step) = (&self.repairs.partitions, Step::default());
        let mut replicas = table.assignments.filter(|id| self.topic.is_none_or(|topic| topic == id.topic));
        replicas.retain(|it| {
            table.engines().registry.stored(&it.storage).is_none_or(|it| it.survives != Survives::Nothing)
        });
        step.total_bytes =
            replicas.iter().filter_map(|it| self.repairs.stored(it.id)).map(|it| it.log.state().bytes).sum();
        for replica in replicas.iter().filter(|it| from.as_ref().is_none_or(|from| from.log() <= it.id)) {
            let at = from.clone().filter(|from| from.log() == replica.id);
            let task = self.repairs.runtime.tasks().named(TASK).on(&replica.topic, replica.id.partition);
            let outcome = task.attempt(self.check(replica.id, &replica.topic, at, &mut step)).await;
            match outcome.unwrap_or_else(|panicked| Err(WalError::Io(Cause::new(panicked)))) {
                Ok(()) if step.next.is_some() => return step,
                Err(why) if table.assignments.contains(replica.id) => {
                    step.unchecked.push(format!("{}-{}: {}", replica.topic, replica.id.partition, with_causes(&why)));
                }
                Ok(()) | Err(_) => {}
            }
        }
        if self.topic.is_none() {
            *lock(&self.repairs.checked_at) = Some(self.repairs.runtime.wall());
            // The operator has followed the remedy.
            if self.rate.is_none() {
                table.engines().state_files.forget_replaced();
                table.forget_lost_records().await;
                table.totals().aborted.change(table.engines(), Vec::clear).await;
            }
        }
        step
    }

    /// Sets [`Step::next`] if the time is over before the end of the log.
    async fn check(&self, id: LogId, topic: &str, at: Option<Position>, step: &mut Step) -> Result<(), WalError> {
        let (repairs, at) = (self.repairs, at.unwrap_or_default());
        let offline = || WalError::Io(Cause::new("the replica is offline: see the log of its node"));
        let is_served = repairs.partitions.get(id.topic, id.partition).is_some() || repairs.list().holds(id);
        let stored = repairs.stored(id).filter(|_| is_served).ok_or_else(offline)?;
        let stored = StoredLog { is_background: self.rate.is_some(), ..stored };
        // The log may grow faster than it is checked.
        let mut left = Offset(at.offset)..at.end.map_or(stored.log.state().written_end, Offset);
        while let Some(piece) = stored.next(&mut left).await? {
            let bytes = match piece {
                Inspected::Intact(chunk) => chunk.bytes.len() as u64,
                Inspected::Damaged(damage) => {
                    repairs.list().report(id, damage.offsets.start, damage.corrupt_data != CorruptData::Unreadable);
                    step.found.push(Damaged::new(topic, id.partition, &[damage.offsets]));
                    0
                }
            };
            step.checked_bytes += bytes;
            repairs.checked_bytes.add(bytes);
            if let Some(rate) = self.rate {
                repairs.runtime.sleep(Duration::from_secs_f64(bytes.max(COST_BYTES_MIN) as f64 / rate as f64)).await;
            }
            if self.until <= repairs.runtime.monotonic() || step.found.len() >= DAMAGED_RANGES_MAX {
                step.next = Some(Position { end: Some(left.end.0), ..Position::new(id, left.start) });
                break;
            }
        }
        Ok(())
    }
}
