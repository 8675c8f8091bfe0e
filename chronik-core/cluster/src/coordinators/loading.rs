//! Reads the records of a coordinator from its partition.

use chronik_core::batch::{Batch, EndMarker, NotABatch, Records, batches};
use chronik_core::coordinator::{NotARecord, StateMachine};
use chronik_core::driver::ReplicaStatus;
use chronik_core::ids::LogId;
use chronik_core::wal::{ReadRange, WalError};
use chronik_replicas::partitions::Partition;
use chronik_runtime::yield_now;
use std::sync::Arc;
use tokio::sync::Notify;

/// Bytes read at a time.
const READ_BYTES: usize = 1 << 20;

/// Why a partition could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("the log cannot be read")]
    Log(#[from] WalError),
    #[error("the log does not hold record batches: {0}")]
    Batch(#[from] NotABatch),
    #[error("a batch does not hold records: {0}")]
    Record(String),
    #[error("the partition has failed")]
    Failed,
}

/// Passes all records of the partition to the state machine that `with` gives access to, in order. Nothing else may append
/// to it in the meantime.
pub async fn load<M: StateMachine>(
    partition: &Arc<Partition>,
    with: impl Fn(&mut dyn FnMut(&mut M)),
) -> Result<(), LoadError> {
    // After a crash the end of the log must be synced before it can be read.
    let status = all_committed(partition).await?;
    let unclean_epoch = partition.with_leader(|leader| leader.unclean_epoch()).flatten();
    let mut from = status.log_start;
    while from < status.log_end {
        let range = ReadRange { from, upto: status.log_end, max_bytes: READ_BYTES, min_one: true };
        let chunk = partition.read(range).await?;
        if chunk.bytes.is_empty() {
            break;
        }
        for batch in batches(&chunk.bytes) {
            let batch = batch?;
            let mut outcome = Ok(());
            with(&mut |machine| {
                machine.replay_before_loss(Some(batch.header.leader_epoch) < unclean_epoch);
                outcome = replay(machine, &batch, partition.id());
            });
            outcome?;
        }
        from = chunk.next_offset;
        // Yield, since loading millions of records would block the thread.
        yield_now().await;
    }
    Ok(())
}

/// Waits until the partition's whole log is committed, and returns its status then.
pub(crate) async fn all_committed(partition: &Arc<Partition>) -> Result<ReplicaStatus, LoadError> {
    let wake = Arc::new(Notify::new());
    loop {
        partition.wake_on_change(&wake);
        let status = partition.status();
        if status.high_watermark == status.log_end {
            return Ok(status);
        }
        if partition.has_failed() {
            return Err(LoadError::Failed);
        }
        wake.notified().await;
    }
}

/// Passes the records of the next batch of this log to the state machine.
pub fn replay<M: StateMachine>(machine: &mut M, batch: &Batch, log: LogId) -> Result<(), LoadError> {
    let header = &batch.header;
    if header.attributes.is_control() {
        if let Some(marker) = EndMarker::of(batch) {
            machine.replay_marker(header.producer_id, marker.commits);
        }
        return Ok(());
    }
    for record in Records::new(&batch.records) {
        let record = record.map_err(|why| LoadError::Record(why.to_string()))?;
        let Some(key) = record.key else { continue };
        let key = batch.records.slice_ref(key);
        let value = record.value.map(|value| batch.records.slice_ref(value));
        let replayed = if header.attributes.is_transactional() {
            let at = header.base_offset + i64::from(record.offset_delta);
            machine.replay_in_transaction(header.producer_id, at, key, value)
        } else {
            machine.replay(key, value)
        };
        match replayed {
            Ok(()) => {}
            // A later release may store other records. Known records are still valid.
            Err(why @ NotARecord::Version(_)) => {
                tracing::warn!(%why, %log, "skipped a record of an internal topic");
            }
            Err(why) => return Err(LoadError::Record(why.to_string())),
        }
    }
    Ok(())
}
