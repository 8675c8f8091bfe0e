//! Continues a consumer's read that has met batches without records ([`chronik_core::compaction::skipping`]).
//!
//! The records of a response come from one read, and so does its list of aborted transactions. The earlier reads have found no
//! marker. So each of their transactions either reaches into the last read, or has lost its marker and must not be listed: the
//! consumer would skip the next transaction of that producer.

use crate::handler::Call;
use crate::reading;
use chronik_core::batch::Batch;
use chronik_core::compaction::skipping::{Selected, end_of_gap, select};
use chronik_core::ids::Offset;
use chronik_core::partition::transactions::AbortedTransaction;
use chronik_core::payload::Payload;
use chronik_core::wal::{Chunk, ReadRange, WalError};
use chronik_proto_kafka::ErrorCode;
use chronik_replicas::partitions::Partition;
use chronik_runtime::yield_now;
use std::sync::Arc;

/// The least size of a further read, so that a consumer with a small limit does not need a read for each empty batch.
const READ_BYTES_MIN: usize = 16 << 10;

/// The result of reading for a consumer.
pub(super) enum Found {
    /// Without bytes if the next batch with records does not fit.
    Records {
        bytes: Payload,
        next: Offset,
        aborted: Vec<AbortedTransaction>,
    },
    /// Only empty batches are left. This one brings the consumer to their end.
    End(Batch),
    Downloading,
}

/// `first` is the result of reading `range`. Adds the size of the batches that are read and not sent to `skipped_bytes`.
pub(super) async fn skip(
    call: &Call,
    partition: &Arc<Partition>,
    range: ReadRange,
    read_committed: bool,
    first: (Chunk, Vec<AbortedTransaction>),
    skipped_bytes: &mut usize,
) -> Result<Found, ErrorCode> {
    let (mut chunk, mut aborted) = first;
    let mut last_empty = None;
    loop {
        let damaged = |_| reading::read_error(&call.broker, partition, WalError::Corrupt { offset: chunk.base });
        let selected = select(&chunk.bytes, range.max_bytes, range.min_one).map_err(damaged)?;
        *skipped_bytes += chunk.bytes.len();
        match selected {
            Selected::Records { bytes, next } => {
                *skipped_bytes -= bytes.len();
                aborted.retain(|it| it.first < next);
                return Ok(Found::Records { bytes: bytes.into(), next, aborted });
            }
            Selected::OnlyEmpty { last } if chunk.next_offset >= range.upto => {
                return Ok(Found::End(end_of_gap(&last)));
            }
            Selected::OnlyEmpty { last } => last_empty = Some(last),
            Selected::Nothing => {
                return Ok(match last_empty {
                    // The size is not the reason, so the next batch ends above what the consumer may read.
                    Some(last) if range.min_one => Found::End(end_of_gap(&last)),
                    _ => Found::Records { bytes: Payload::new(), next: range.from, aborted: Vec::new() },
                });
            }
        }
        let rest = ReadRange { from: chunk.next_offset, max_bytes: range.max_bytes.max(READ_BYTES_MIN), ..range };
        // Memory is reserved for one read.
        drop(chunk);
        yield_now().await;
        let Some(read) = reading::read_for(call, partition, rest, read_committed).await? else {
            partition.tier.record_uploaded_gap(range.from..rest.from);
            return Ok(Found::Downloading);
        };
        (chunk, aborted) = read;
    }
}
