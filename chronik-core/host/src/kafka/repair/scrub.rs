//! Checks all stored records of this node, one log after the other.
//!
//! The background pass has a limited rate, and continues after a restart. For `chronik cluster scrub`, the command keeps the
//! position and asks for one step at a time. So it needs no state here, and ends when the command ends.

use super::inspecting::Stored;
use crate::engines::notes::SCRUB;
use crate::error_codes::with_message;
use crate::kafka::broker::Broker;
use crate::kafka::handler::Call;
use crate::kafka::operations::Outcome;
use crate::partitions::damage::PLACES_MAX;
use crate::runtime::lock;
use chronik_client::operations::Scrub;
use chronik_client::operations::repair::{Damaged, Position, Step};
use chronik_core::causes::with_causes;
use chronik_core::ids::{LogId, Offset, TopicId};
use chronik_core::time::{Monotonic, Timestamp};
use chronik_core::wal::repair::{Inspected, Remains};
use chronik_core::wal::{Cause, Survives, WalError};
use chronik_proto_kafka::ErrorCode;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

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

/// Runs forever.
pub(crate) async fn run(broker: Arc<Broker>) {
    let (engines, list, config) =
        (broker.partitions.engines(), &broker.partitions.totals().damage, &broker.config.storage);
    let mut saved: Saved = engines.read_note(SCRUB).await.unwrap_or_default();
    if engines.is_note_damaged(SCRUB) {
        // A new pass begins, and finds the damaged records again.
        let _is_repeated_below = engines.write_note(SCRUB, &saved).await;
    }
    *lock(&broker.repairs.checked_at) = saved.checked_at_ms.map(Timestamp);
    saved.damaged.iter().for_each(|at| list.report(at.log(), Offset(at.offset), false));
    let (mut written, rate) = (serde_json::to_value(&saved).ok(), config.scrub_bytes_per_second.as_u64());
    let mut continues = false;
    loop {
        if !continues {
            broker.runtime.sleep(BACKGROUND_STEP.min(config.scrub_interval_ms.duration())).await;
        }
        let is_old =
            |at: Timestamp| at.0.abs_diff(broker.runtime.wall().0) >= config.scrub_interval_ms.0.unsigned_abs();
        if rate > 0 && (saved.position.is_some() || lock(&broker.repairs.checked_at).is_none_or(is_old)) {
            let check = Check {
                broker: &broker,
                topic: None,
                rate: Some(rate),
                until: broker.runtime.monotonic() + BACKGROUND_STEP,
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
        saved.checked_at_ms = lock(&broker.repairs.checked_at).map(|at| at.0);
        saved.damaged.clear();
        for (id, entry) in &*lock(&list.entries) {
            saved.damaged.extend(entry.ranges.iter().map(|range| Position::new(*id, range.start)));
            saved.damaged.truncate(PLACES_MAX);
        }
        // After a failure, the next start repeats a part of the pass.
        let present = serde_json::to_value(&saved).ok();
        if (present != written || engines.is_note_damaged(SCRUB)) && engines.write_note(SCRUB, &saved).await.is_ok() {
            written = present;
        }
    }
}

pub(in crate::kafka) async fn step(call: Call, Scrub { topic, from }: Scrub) -> Outcome<Step> {
    let (broker, image) = (&*call.broker, call.broker.metadata.image());
    let unknown = || with_message(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "the topic does not exist");
    let topic = topic.map(|name| image.topic(&name).map(|topic| topic.id).ok_or_else(unknown)).transpose()?;
    Ok(Check { broker, topic, rate: None, until: broker.runtime.monotonic() + STEP }.step(from).await)
}

struct Check<'a> {
    broker: &'a Broker,
    topic: Option<TopicId>,
    /// Bytes per second, in the background.
    rate: Option<u64>,
    until: Monotonic,
}

impl Check<'_> {
    async fn step(&self, from: Option<Position>) -> Step {
        let (table, mut step) = (&self.broker.partitions, Step::default());
        let mut replicas = table.assigned(|id| self.topic.is_none_or(|topic| topic == id.topic));
        replicas.retain(|it| table.engines().stored(&it.storage).is_none_or(|it| it.survives != Survives::Nothing));
        step.total_bytes =
            replicas.iter().filter_map(|it| Stored::of(self.broker, it.id)).map(|it| it.log.state().bytes).sum();
        for replica in replicas.iter().filter(|it| from.as_ref().is_none_or(|from| from.log() <= it.id)) {
            let at = from.clone().filter(|from| from.log() == replica.id);
            match self.check(replica.id, &replica.topic, at, &mut step).await {
                Ok(()) if step.next.is_some() => return step,
                Err(why) if table.is_assigned(replica.id) => {
                    step.unchecked.push(format!("{}-{}: {}", replica.topic, replica.id.partition, with_causes(&why)));
                }
                Ok(()) | Err(_) => {}
            }
        }
        if self.topic.is_none() {
            *lock(&self.broker.repairs.checked_at) = Some(self.broker.runtime.wall());
            // The operator has followed the remedy.
            if self.rate.is_none() {
                table.engines().forget_replaced_notes();
            }
        }
        step
    }

    /// Sets [`Step::next`] if the time is over before the end of the log.
    async fn check(&self, id: LogId, topic: &str, at: Option<Position>, step: &mut Step) -> Result<(), WalError> {
        let (broker, at) = (self.broker, at.unwrap_or_default());
        let offline = || WalError::Io(Cause::new("the replica is offline: see the log of its node"));
        let is_served =
            broker.partitions.get(id.topic, id.partition).is_some() || broker.partitions.totals().damage.holds(id);
        let stored = Stored::of(broker, id).filter(|_| is_served).ok_or_else(offline)?;
        let stored = Stored { is_background: self.rate.is_some(), ..stored };
        // The log may grow faster than it is checked.
        let mut left = Offset(at.offset)..at.end.map_or(stored.log.state().written_end, Offset);
        while let Some(piece) = stored.next(&mut left).await? {
            let bytes = match piece {
                Inspected::Intact(chunk) => chunk.bytes.len() as u64,
                Inspected::Damaged(damage) => {
                    broker.partitions.totals().damage.report(
                        id,
                        damage.offsets.start,
                        damage.remains != Remains::Unreadable,
                    );
                    step.found.push(Damaged::new(topic, id.partition, &[damage.offsets]));
                    0
                }
            };
            step.checked_bytes += bytes;
            broker.repairs.checked_bytes.add(bytes);
            if let Some(rate) = self.rate {
                broker.runtime.sleep(Duration::from_secs_f64(bytes.max(COST_BYTES_MIN) as f64 / rate as f64)).await;
            }
            if self.until <= broker.runtime.monotonic() || step.found.len() >= PLACES_MAX {
                step.next = Some(Position { end: Some(left.end.0), ..Position::new(id, left.start) });
                break;
            }
        }
        Ok(())
    }
}
