//! Reads batches for responses, from the local log or from the remote tier.

use crate::broker::Broker;
use crate::broker::BrokerReplicas;
use crate::handler::Call;
use crate::resolve;
use bytes::Bytes;
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::partition::epochs::Epochs;
use chronik_core::partition::mirrored::MirroredLog;
use chronik_core::partition::transactions::AbortedTransaction;
use chronik_core::payload::Payload;
use chronik_core::wal::{self, Chunk, ReadRange, WalError};
use chronik_proto_kafka::{ErrorCode, InFile, Records};
use chronik_replicas::partitions::Partition;
use chronik_replicas::partitions::partition::Source;
use chronik_runtime::memory_budget::MemoryPermit;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::sync::Arc;

pub(super) type ReadResult = Result<Option<(Chunk, Vec<AbortedTransaction>)>, ErrorCode>;

pub(super) enum Begun<'a> {
    Now(ReadResult),
    /// The engine works on the read without further polls.
    Later(BoxFuture<'a, ReadResult>),
}

/// Reads batches. With `read_committed`, also returns the aborted transactions in them, by their first offsets. `None` if they
/// are not on this node yet: [`Partition::wake_on_change`] reports when they may be.
/// Downloaded records stay in memory until this connection has read them.
pub(super) async fn read_for(
    call: &Call,
    partition: &Arc<Partition>,
    range: ReadRange,
    read_committed: bool,
) -> ReadResult {
    let broker = &call.broker;
    loop {
        match partition.tier.source(range.from) {
            Source::NotYet => return Ok(None),
            // All clients retry this error, and keep their offsets.
            Source::Remote(head) => {
                let reader = call.context.connection.cold_reader.get_or_init(|| broker.replicas.remote.reads.reader());
                let read = broker.replicas.remote.reads.try_read_for(reader.id, partition, &head, range);
                let read = read.or(Err(ErrorCode::KAFKA_STORAGE_ERROR))?;
                return Ok(read.map(|(chunk, aborted)| (chunk, if read_committed { aborted } else { Vec::new() })));
            }
            Source::Local => {
                let read = partition.read(range).await;
                if let Some(result) = local_result(broker, partition, range, read_committed, read) {
                    return result;
                }
            }
        }
    }
}

/// Like [`read_for`]. A local read that need not wait gets no future: building one costs a twentieth of a small read.
pub(super) fn begin_for<'a>(
    call: &'a Call,
    partition: &Arc<Partition>,
    range: ReadRange,
    read_committed: bool,
) -> Begun<'a> {
    let mut waiting = None;
    if partition.tier.source(range.from) == Source::Local {
        let mut pending = partition.read(range);
        match (&mut pending).now_or_never() {
            Some(read) => {
                if let Some(result) = local_result(&call.broker, partition, range, read_committed, read) {
                    return Begun::Now(result);
                }
            }
            None => waiting = Some(pending),
        }
    }
    let partition = partition.clone();
    let later = async move {
        if let Some(pending) = waiting
            && let Some(result) = local_result(&call.broker, &partition, range, read_committed, pending.await)
        {
            return result;
        }
        read_for(call, &partition, range, read_committed).await
    };
    let mut later = later.boxed();
    match later.as_mut().now_or_never() {
        Some(result) => Begun::Now(result),
        None => Begun::Later(later),
    }
}

/// `None` if the records have left the local log during the read.
#[inline]
fn local_result(
    broker: &Broker,
    partition: &Arc<Partition>,
    range: ReadRange,
    read_committed: bool,
    read: Result<Chunk, WalError>,
) -> Option<ReadResult> {
    let read = read.and_then(|chunk| {
        let aborted = read_committed.then(|| partition.aborted_of_read(range.from, chunk.next_offset));
        Ok(Some((chunk, aborted.transpose()?.unwrap_or_default())))
    });
    if partition.tier.source(range.from) != Source::Local {
        return None;
    }
    if let Err(WalError::Io(_)) = read {
        partition.health.report_unreadable(range.from);
    }
    Some(read.map_err(|failure| read_error(broker, partition, failure)))
}

/// The epochs of the local log, and those of the remote tier if `asked` may end there. `None` while they are being downloaded.
pub(crate) fn with_uploaded_epochs(
    replicas: &BrokerReplicas,
    partition: &Arc<Partition>,
    asked: LeaderEpoch,
    local: Epochs,
) -> Option<Epochs> {
    let is_local = local.starts().first().is_some_and(|(first, _)| *first <= asked);
    let tier = partition.tier.pointer().filter(|tier| tier.has_records() && tier.start < partition.log_state().start);
    let Some(tier) = tier.filter(|tier| !is_local && (LeaderEpoch(0)..tier.head.last_epoch).contains(&asked)) else {
        return Some(local);
    };
    match replicas.remote.reads.try_manifest(partition, &tier.head) {
        Ok(manifest) => manifest.map(|manifest| manifest.epochs_with(&local)),
        // The local epochs give a later end, so that the consumer keeps its position. It may not need the store.
        Err(_) => Some(local),
    }
}

/// Up to which offset the log of a mirrored topic has what a client has read from the source, or will get it. `None` while the
/// epochs of the remote tier are being downloaded.
pub(crate) fn end_of_source_epochs(broker: &Broker, partition: &Arc<Partition>, log: MirroredLog) -> Option<Offset> {
    let Some(common) = log.last_common_epoch() else { return Some(Offset(i64::MAX)) };
    let (local, log_end) = partition.with_epochs(|epochs, log_end| (epochs.clone(), log_end));
    let epochs = with_uploaded_epochs(&broker.replicas, partition, common, local)?;
    Some(epochs.end_for_client(common, log_end).map_or(log_end, |(_, end)| end))
}

/// The ranges of files as the records of a response.
pub(crate) fn sent_from_files(parts: Vec<wal::InFile>) -> Records {
    parts.into_iter().map(|wal::InFile { file, position, bytes }| InFile { file, position, bytes }).collect()
}

/// Attaches the memory permit to the last slice of the records.
pub fn with_permit(records: Payload, mut permit: MemoryPermit) -> Records {
    struct Owner {
        bytes: Bytes,
        /// Released when the last slice is dropped, which is after it was sent.
        _permit: MemoryPermit,
    }
    impl AsRef<[u8]> for Owner {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }
    permit.shrink_to(records.len());
    let last = records.slices_len().saturating_sub(1);
    let mut permit = Some(permit);
    let attach = |(at, part)| match permit.take_if(|_| at == last) {
        Some(permit) => Bytes::from_owner(Owner { bytes: part, _permit: permit }),
        None => part,
    };
    records.into_iter().enumerate().map(attach).collect()
}

/// The error code for a failed read. Errors that concern the operator are logged.
pub(crate) fn read_error(broker: &Broker, partition: &Arc<Partition>, failure: WalError) -> ErrorCode {
    if partition.is_closed() {
        return resolve::dropped_replica_error(broker, partition.id());
    }
    if let WalError::Corrupt { offset } = &failure {
        partition.found_damaged(*offset);
    }
    match failure {
        WalError::OutOfRange { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
        WalError::Closed => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        WalError::Corrupt { .. } | WalError::Failed(_) | WalError::Full | WalError::Io(_) => {
            tracing::error!(
                topic = partition.topic(),
                partition = partition.index(),
                error = &failure as &dyn std::error::Error,
                "records could not be read or deleted"
            );
            ErrorCode::KAFKA_STORAGE_ERROR
        }
    }
}
