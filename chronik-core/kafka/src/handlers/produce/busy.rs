//! Batches whose engine is busy: too many bytes wait to be written.
//!
//! Such a batch waits, and later batches of its connection or its transaction wait behind it. A refusal would make the
//! producer send the bytes again, and would lose records with acks=0. A log does not report when it accepts appends
//! again, so the append is repeated.

use super::transactional::Transaction;
use super::{Entry, PartitionError, Slot, Stored, refused, try_append};
use crate::handler::Call;
use chronik_core::batch::CheckedBatch;
use chronik_core::driver::AppendError;
use chronik_core::partition::leader::Acks;
use chronik_core::time::{Backoff, Monotonic, Now};
use chronik_core::wal::Refused;
use chronik_replicas::engines::hung::{HUNG_AFTER, HungEngines};
use chronik_replicas::partitions::Partition;
use chronik_replicas::partitions::ack_latency::AckSampleSlot;
use chronik_replicas::partitions::partition::AppendOptions;
use chronik_runtime::Runtime;
use std::sync::Arc;
use std::time::Duration;

/// A healthy disk takes a large write within the first pauses.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(16));

/// The time for which the batches of a request may wait together.
#[derive(Clone, Copy)]
pub struct Wait {
    began: Monotonic,
    /// That of the request.
    timeout: Duration,
}

impl Wait {
    pub fn new(began: Monotonic, timeout: Duration) -> Self {
        Self { began, timeout }
    }

    /// Calls `attempt` until it has a result. The second call has no pause, because the first one may have freed
    /// capacity. `engine` returns the name of the batch's engine.
    async fn repeat<T, E>(
        self,
        runtime: &Runtime,
        hung: &HungEngines,
        engine: impl FnOnce() -> String,
        mut attempt: impl FnMut(Now) -> Option<Result<T, E>>,
    ) -> Option<Result<T, E>> {
        if let Some(result) = attempt(runtime.now()) {
            return Some(result);
        }
        let engine = engine();
        let mut pauses = PAUSES;
        // Counts only pauses, and not the time in which the connection sends a response. Each batch of a request has its own sum.
        let mut paused = Duration::ZERO;
        loop {
            let now = runtime.now();
            let may_wait = hung.may_wait(&engine, now.monotonic);
            if let Some(result) = attempt(now) {
                // A refusal for another reason does not show that the engine has capacity.
                if result.is_ok() {
                    hung.wait_succeeded(&engine);
                }
                return Some(result);
            }
            if !may_wait {
                return None;
            }
            if paused >= HUNG_AFTER || now.monotonic >= self.began + self.timeout {
                hung.wait_expired(&engine, now.monotonic);
                return None;
            }
            let pause = pauses.pause();
            paused += pause;
            runtime.sleep(pause).await;
        }
    }
}

/// Whether [`super::append`] has left batches.
pub fn has_batches(entries: &[Entry]) -> bool {
    entries.iter().any(|entry| matches!(entry.slot, Slot::Ready(..)))
}

/// Appends and writes the batches that [`super::append`] has left, in their order.
pub(crate) async fn append_when_room(
    call: &Call,
    transaction: Option<&Transaction>,
    entries: &mut [Entry],
    acks: Acks,
    wait: Wait,
) {
    for entry in entries {
        if let Slot::Ready(partition, batch) = &entry.slot {
            entry.slot = Slot::Done(append_and_write(call, transaction, partition, batch, acks.into(), wait).await);
        }
    }
}

/// The batch is refused if its engine is still busy at the end of the wait.
pub(crate) async fn append_and_write(
    call: &Call,
    transaction: Option<&Transaction>,
    partition: &Arc<Partition>,
    batch: &CheckedBatch,
    options: AppendOptions,
    wait: Wait,
) -> Result<Stored, PartitionError> {
    let broker = &*call.broker;
    let attempt = |now| {
        if let Some(Err(late)) = transaction.map(|transaction| transaction.check_connection(batch.header(), call)) {
            return Some(Err(late));
        }
        // The node may have become impaired during the wait.
        if partition.listed.is_released() {
            return Some(Err(refused(broker, partition, batch.header(), PartitionError::released())));
        }
        let outcome = try_append(broker, partition, &AckSampleSlot::default(), batch, options, now);
        partition.write();
        outcome
    };
    let engine = || {
        let log = broker.replicas.partitions.engines().paired_log(partition.id());
        log.map(|log| log.serving().engine).unwrap_or_default()
    };
    match wait.repeat(&broker.runtime, &broker.replicas.hung_engines, engine, attempt).await {
        Some(outcome) => outcome,
        None => Err(refused(broker, partition, batch.header(), AppendError::Log(Refused::Busy).into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_replicas::engines::hung::HUNG_FOR;
    use chronik_runtime::clock::Clock;

    type Outcome = Result<(), ()>;
    const APPENDED: Outcome = Ok(());
    const REFUSED: Outcome = Err(());

    #[tokio::test(start_paused = true)]
    async fn a_batch_waits_within_its_time_out_and_not_soon_after_an_engine_has_hung() {
        let runtime = Runtime::tokio_without_writes(Clock::start());
        let hung = HungEngines::default();
        // Returns whether the batch is appended, and the whole seconds of its wait.
        let append = async |engine: &str, busy_seconds: u64, timeout_seconds: u64| {
            let began = runtime.monotonic();
            let attempt = |now: Now| (now.monotonic >= began + Duration::from_secs(busy_seconds)).then_some(APPENDED);
            let wait = Wait::new(began, Duration::from_secs(timeout_seconds));
            let is_appended = wait.repeat(&runtime, &hung, || engine.to_owned(), attempt).await.is_some();
            (is_appended, (runtime.monotonic().0 - began.0).as_secs())
        };
        assert_eq!(append("a", 4, 2).await, (false, 2));
        assert_eq!(append("a", 4, 30).await, (true, 4));
        assert_eq!(append("a", 60, 30).await, (false, 5));
        assert_eq!(append("a", 1, 30).await, (false, 0));
        assert_eq!(append("a", 0, 30).await, (true, 0));
        assert_eq!(append("b", 1, 30).await, (true, 1));
        runtime.sleep(HUNG_FOR).await;
        assert_eq!(append("a", 1, 30).await, (true, 1));

        // Short time-outs add up.
        assert_eq!(append("c", 60, 3).await, (false, 3));
        assert_eq!(append("c", 60, 3).await, (false, 3));
        assert_eq!(append("c", 60, 3).await, (false, 0));

        // Those with a long time between them do not.
        assert_eq!(append("e", 60, 3).await, (false, 3));
        runtime.sleep(HUNG_AFTER).await;
        assert_eq!(append("e", 60, 3).await, (false, 3));
        assert_eq!(append("e", 1, 30).await, (true, 1));

        // An engine that takes other batches meanwhile does not hang.
        let (starved, served) = tokio::join!(append("d", 60, 30), append("d", 2, 30));
        assert_eq!([starved, served], [(false, 5), (true, 2)]);
        assert_eq!(append("d", 1, 30).await, (true, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_for_a_hung_engine_does_not_count_against_the_next_one() {
        let runtime = Runtime::tokio_without_writes(Clock::start());
        let hung = HungEngines::default();
        let wait = Wait::new(runtime.monotonic(), Duration::from_secs(30));
        assert_eq!(wait.repeat(&runtime, &hung, || "a".to_owned(), |_| None::<Outcome>).await, None);
        let has_room_at = runtime.monotonic() + Duration::from_secs(1);
        let attempt = |now: Now| (now.monotonic >= has_room_at).then_some(APPENDED);
        assert_eq!(wait.repeat(&runtime, &hung, || "b".to_owned(), attempt).await, Some(APPENDED));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_for_another_reason_leaves_an_engine_hung() {
        let runtime = Runtime::tokio_without_writes(Clock::start());
        let hung = HungEngines::default();
        let wait = Wait::new(runtime.monotonic(), Duration::from_secs(30));
        assert_eq!(wait.repeat(&runtime, &hung, || "a".to_owned(), |_| None::<Outcome>).await, None);
        let mut outcomes = [None, Some(REFUSED)].into_iter();
        assert_eq!(wait.repeat(&runtime, &hung, || "a".to_owned(), |_| outcomes.next()?).await, Some(REFUSED));
        assert!(!hung.may_wait("a", runtime.monotonic()));
    }
}
