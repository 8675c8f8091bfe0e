//! Batches whose engine is busy: too many bytes wait to be written.
//!
//! Such a batch waits, and so does the next request of its connection. A refusal would make the producer send the bytes again,
//! and would lose records with acks=0. A log does not report when it has room again, so the append is repeated.

use super::{Entry, PartitionError, Slot, Stored, refused, try_append};
use crate::kafka::broker::Broker;
use crate::partitions::Partition;
use crate::partitions::ack_latency::AckSampleSlot;
use crate::partitions::partition::AppendOptions;
use chronik_core::batch::CheckedBatch;
use chronik_core::driver::AppendError;
use chronik_core::partition::leader::Acks;
use chronik_core::time::{Backoff, Monotonic};
use chronik_core::wal::Refused;
use std::sync::Arc;
use std::time::Duration;

/// The longest wait of a request. If one engine hangs, the connection's later requests for other engines are delayed so long.
pub const WAIT_MAX: Duration = Duration::from_secs(5);
/// A healthy disk takes a large write within the first pauses.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(16));

/// Whether [`super::append`] has left batches.
pub fn has_batches(entries: &[Entry]) -> bool {
    entries.iter().any(|entry| matches!(entry.slot, Slot::Ready(..)))
}

/// Appends and writes the batches that [`super::append`] has left, in their order.
pub async fn append_rest(broker: &Broker, entries: &mut [Entry], acks: Acks, until: Monotonic) {
    for entry in entries {
        if let Slot::Ready(partition, batch) = &entry.slot {
            entry.slot = Slot::Done(append_and_write(broker, partition, batch, acks.into(), until).await);
        }
    }
}

/// Makes at least one attempt. The batch is refused if its engine is still busy at `until`.
pub async fn append_and_write(
    broker: &Broker,
    partition: &Arc<Partition>,
    batch: &CheckedBatch,
    options: AppendOptions,
    until: Monotonic,
) -> Result<Stored, PartitionError> {
    let mut pauses = PAUSES;
    loop {
        let now = broker.runtime.now();
        let outcome = try_append(broker, partition, &AckSampleSlot::default(), batch, options, now);
        partition.write();
        if let Some(outcome) = outcome {
            return outcome;
        }
        if now.monotonic >= until {
            return Err(refused(broker, partition, batch.header(), AppendError::Log(Refused::Busy).into()));
        }
        broker.runtime.sleep(pauses.pause()).await;
    }
}
