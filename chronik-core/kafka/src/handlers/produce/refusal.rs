//! Chooses the error of a batch that is not appended, and records it for the batches behind it.

use super::PartitionError;
use crate::broker::Broker;
use crate::first_batches::{self, Awaited};
use crate::resolve;
use chronik_core::batch::Header;
use chronik_core::driver::{AppendError, Found};
use chronik_core::partition::{leader, producers};
use chronik_proto_kafka::ErrorCode;
use chronik_replicas::partitions::Partition;
use std::fmt::Display;

/// Records that a batch was not appended, and returns its error.
pub fn refused(broker: &Broker, partition: &Partition, header: &Header, error: PartitionError) -> PartitionError {
    first_batches::record_refused(broker, partition, header, error.code);
    error
}

/// Like [`refused`], for an error of the partition's leader.
#[cold]
pub(crate) fn refused_by_leader(
    broker: &Broker,
    partition: &Partition,
    header: &Header,
    why: AppendError,
) -> PartitionError {
    let AppendError::Leader(leader::Refused::Producer(why)) = why else {
        return refused(broker, partition, header, why.into());
    };
    if let producers::Refused::OutOfOrder { last, .. } = why
        && broker.first_batches.grant_retry(partition.id(), header, last, broker.runtime.monotonic())
    {
        return behind_refused();
    }
    refused(broker, partition, header, from_log(broker, partition, why))
}

/// Refuses a transactional duplicate if another broker may lead the partition. This log may then lack the marker of the original's
/// transaction, and the batch may have the records of the next one.
#[inline]
pub(crate) fn check_duplicate(
    broker: &Broker,
    partition: &Partition,
    header: &Header,
    found: Found,
) -> Result<(), PartitionError> {
    let is_doubtful = found != Found::New && header.attributes.is_transactional();
    if is_doubtful && !resolve::is_confirmed_leader(broker, partition) {
        return Err(maybe_replaced("the batch looks like a retry"));
    }
    Ok(())
}

#[cold]
fn maybe_replaced(finding: impl Display) -> PartitionError {
    let words = format!("{finding}, but another broker may lead the partition by now: ask for its leader, and retry");
    PartitionError::new(ErrorCode::NOT_LEADER_OR_FOLLOWER, words)
}

/// The error of a batch that would overtake its producer's first one.
pub fn too_early(broker: &Broker, partition: &Partition, header: &Header, awaited: Awaited) -> PartitionError {
    match awaited {
        Awaited::Retry => behind_refused(),
        Awaited::Sequence(first) => {
            from_log(broker, partition, producers::Refused::OutOfOrder { sent: header.base_sequence, last: first - 1 })
        }
    }
}

/// All clients retry this error, and know that the batch was not stored.
fn behind_refused() -> PartitionError {
    let words = "an earlier batch of this producer was refused: send that one again, then this one";
    PartitionError::new(ErrorCode::NOT_ENOUGH_REPLICAS, words)
}

/// The error of a batch that does not fit its producer's state in this log.
fn from_log(broker: &Broker, partition: &Partition, why: producers::Refused) -> PartitionError {
    if !resolve::is_confirmed_leader(broker, partition) {
        return maybe_replaced(why);
    }
    let mut error = PartitionError::from(AppendError::Leader(why.into()));
    if let producers::Refused::SequenceReused { .. } = why {
        // Without it, Java's producer would repeat the batch until its time-out.
        error.log_start = Some(partition.status().log_start.0);
    }
    error
}
