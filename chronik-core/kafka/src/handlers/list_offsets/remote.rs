//! The parts of ListOffsets that need the remote tier.

use super::{Found, first_in, inflated_max};
use crate::handler::Call;
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::remote::object::Batches;
use chronik_core::time::{Monotonic, Timestamp};
use chronik_core::wal::ReadRange;
use chronik_proto_kafka::ErrorCode;
use chronik_replicas::partitions::Partition;
use chronik_replicas::partitions::partition::Source;
use std::sync::Arc;
use std::time::Duration;

/// How long a request waits for the store. Kafka's default.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(30);

/// The leader epoch of an uploaded record, if it is known without waiting for the store. Clients do not need it.
pub(super) fn epoch_at(call: &Call, partition: &Arc<Partition>, offset: Offset) -> Option<LeaderEpoch> {
    let Source::Remote(head) = partition.tier.source(offset) else { return None };
    call.broker.replicas.remote.reads.try_manifest(partition, &head).ok()??.epochs.at(offset)
}

/// Like [`super::by_time`], in both tiers.
pub(super) async fn by_time(
    call: &Call,
    partition: &Arc<Partition>,
    upto: Offset,
    time: Timestamp,
    deadline: Monotonic,
) -> Result<Option<Found>, ErrorCode> {
    let (broker, mut from) = (&call.broker, Offset::ZERO);
    loop {
        from = from.max(partition.status().log_start);
        from = match partition.tier.source(from) {
            _ if from >= upto => return Ok(None),
            Source::NotYet => return Err(ErrorCode::LEADER_NOT_AVAILABLE),
            Source::Local => match super::by_time(call, partition, upto, time).await {
                found if partition.tier.source(from) == Source::Local => return found,
                // The search may have missed records that were trimmed meanwhile.
                _ => from,
            },
            Source::Remote(head) if head.max_timestamp < time => head.end,
            Source::Remote(_) if broker.runtime.monotonic() >= deadline => return Err(ErrorCode::REQUEST_TIMED_OUT),
            Source::Remote(head) => {
                let (range, inflated_max) =
                    (ReadRange { from, upto, max_bytes: usize::MAX, min_one: true }, inflated_max(call));
                let look = move |batches: Arc<Batches>| {
                    let (chunk, _) = batches.read(range);
                    (first_in(inflated_max, &chunk, from, time), chunk.next_offset)
                };
                let search = broker.replicas.remote.reads.search(partition.id(), head, from, Some(time), look);
                let search = broker.runtime.timeout_at(deadline, search).await.or(Err(ErrorCode::REQUEST_TIMED_OUT))?;
                match search.or(Err(ErrorCode::KAFKA_STORAGE_ERROR))? {
                    None => head.end,
                    Some((Ok(None), next)) if next > from => next,
                    Some((found, _)) => return found,
                }
            }
        };
    }
}
