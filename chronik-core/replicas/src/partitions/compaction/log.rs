//! Compacts one log: reads the keys, then rewrites its segments.
//!
//! Reads, decompression, hashing and writes run on a thread with low priority, in pieces of about [`READ_BYTES`], so that
//! requests do not wait for them.

use super::codecs::Codecs;
use super::pace::Pace;
use super::{Rules, Settings};
use crate::partitions::Partition;
use chronik_core::batch::{Batch, NotABatch, batches};
use chronik_core::compaction::plan::{Extent, groups};
use chronik_core::compaction::rewrite::{Rewriter, Unreadable, read_keys};
use chronik_core::compaction::{Filter, KeyMap};
use chronik_core::ids::Offset;
use chronik_core::payload::Payload;
use chronik_core::pending::Pending;
use chronik_core::wal::{Cause, Chunk, ReadRange, Replacement, WalError};
use std::ops::Range;
use std::sync::Arc;

/// Bytes read at a time.
const READ_BYTES: usize = 1 << 20;

/// Why a log was not compacted. Segments that were already rewritten stay so.
#[derive(Debug, thiserror::Error)]
pub enum CompactError {
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
    #[error("the log does not hold record batches: {0}")]
    NotBatches(#[from] NotABatch),
    #[error("the log could not be read or written")]
    Log(#[from] WalError),
    /// Its offsets may belong to other records now.
    #[error("the log was truncated meanwhile")]
    Truncated,
    /// Its segments are others than those that were chosen.
    #[error("the log has moved to another storage engine meanwhile")]
    HandedOver,
    #[error("a replica has begun to copy the log meanwhile, and needs its tombstones")]
    TombstonesNeeded,
}

#[derive(Clone, Copy, Debug)]
pub struct Compacted {
    /// The end of what was compacted.
    pub upto: Offset,
    pub saved_bytes: u64,
}

/// The size of the segments in this range.
fn size(partition: &Partition, range: &Range<Offset>) -> u64 {
    let segments = partition.log().segmented().map(|segmented| segmented.segments()).unwrap_or_default();
    let inside = segments.iter().filter(|segment| range.start <= segment.base && segment.end <= range.end);
    inside.map(|segment| segment.bytes).sum()
}

/// Fails if the log was truncated since [`crate::partitions::partition::Checkpointer::truncations`] had this value.
fn check_truncations(partition: &Partition, truncations: u64) -> Result<(), CompactError> {
    if partition.checkpointer.truncations() == truncations { Ok(()) } else { Err(CompactError::Truncated) }
}

/// `extent` was determined when [`crate::partitions::partition::Checkpointer::truncations`] had the value `truncations`.
pub async fn compact(
    partition: &Arc<Partition>,
    extent: &Extent,
    truncations: u64,
    rules: &Rules,
    settings: &Settings,
    pace: &mut Pace<'_>,
) -> Result<Compacted, CompactError> {
    let runtime = partition.runtime();
    let codecs = Codecs { inflated_bytes_max: settings.inflated_bytes_max };
    // There is no history until a truncation is complete, so the truncations are checked afterwards.
    let history = Arc::new(partition.producer_history().ok_or(CompactError::Truncated)?);
    check_truncations(partition, truncations)?;
    // Only durable segments can be replaced.
    Pending::start(|done| partition.log().sync(extent.upto, done)).await?;

    let records = extent.upto.since(extent.from);
    let mut keys = KeyMap::new(extent.from, records, settings.memory_bytes, runtime.identity());
    let (mut from, mut has_room) = (extent.from, true);
    while has_room && from < extent.upto {
        let chunk = read(partition, from..extent.upto).await?;
        let (next, bytes) = (chunk.next_offset, chunk.bytes.len());
        let history = history.clone();
        let add = move || {
            for batch in intact_batches(&chunk.bytes) {
                if !read_keys(&mut keys, &batch?, &history, &codecs)? {
                    return Ok::<_, CompactError>((keys, false));
                }
            }
            Ok((keys, true))
        };
        (keys, has_room) = runtime.background(add).await?;
        from = next;
        pace.wait(bytes).await;
    }

    let end = keys.end();
    // New deadlines count from the wall clock, which may be later.
    let now = runtime.expiry_time();
    let delete_retention_ms = rules.delete_retention_ms.saturating_add(runtime.wall().0.saturating_sub(now.0).max(0));
    let filter = Filter::new(keys, now, delete_retention_ms);
    // Later records may still be truncated, or are hidden from consumers of committed records.
    let status = partition.stored_status();
    let readable_end = status.high_watermark.min(status.last_stable_offset).max(extent.upto);
    let mut rewriter = Rewriter::new(filter, history).keeping_last_before(readable_end);
    let segments = partition.log().segmented().map(|segmented| segmented.segments()).unwrap_or_default();
    let mut saved_bytes = 0;
    for range in groups(&segments, extent.upto, end, rules.segment_bytes) {
        let is_one = segments.iter().any(|segment| segment.base == range.start && segment.end == range.end);
        let before = size(partition, &range);
        rewriter = rewrite(partition, range.clone(), is_one, rewriter, codecs, truncations, pace).await?;
        saved_bytes += before.saturating_sub(size(partition, &range));
    }
    Ok(Compacted { upto: end, saved_bytes })
}

/// Replaces the segments of a range by one with their retained records.
async fn rewrite(
    partition: &Arc<Partition>,
    range: Range<Offset>,
    is_one: bool,
    mut rewriter: Rewriter,
    codecs: Codecs,
    truncations: u64,
    pace: &mut Pace<'_>,
) -> Result<Rewriter, CompactError> {
    let (runtime, log) = (partition.runtime(), partition.log().clone());
    let replaced = range.clone();
    let begin = move || match log.segmented() {
        Some(segmented) => segmented.replace(replaced),
        None => Err(WalError::Io(Cause::new("the storage engine keeps no segments"))),
    };
    let mut output = Output { replacement: runtime.background(begin).await?, end: range.start, bytes: 0 };
    // The keys were read from the log as it was before. Later truncations of these segments are noticed by the engine.
    check_truncations(partition, truncations)?;
    if let Some(needed) = partition.tombstones_needed_from() {
        rewriter.keep_tombstones_from(needed);
    }
    let mut from = range.start.max(partition.log_state().start);
    while from < range.end {
        let chunk = read(partition, from..range.end).await?;
        let (next, read_bytes) = (chunk.next_offset, chunk.bytes.len());
        let add = move || {
            let mut out = Vec::new();
            for batch in intact_batches(&chunk.bytes) {
                rewriter.add(batch?, &codecs, &mut out)?;
            }
            output.write(out)?;
            Ok::<_, CompactError>((rewriter, output))
        };
        (rewriter, output) = runtime.background(add).await?;
        from = next;
        pace.wait(read_bytes + std::mem::take(&mut output.bytes)).await;
    }
    let finish = move || {
        let mut out = Vec::new();
        let removes = rewriter.end_segment(&mut out);
        output.write(out)?;
        Ok::<_, CompactError>((rewriter, output, removes))
    };
    let (mut rewriter, output, removes) = runtime.background(finish).await?;
    let removal = match rewriter.take_removal() {
        None => None,
        Some(removal) if partition.tombstones_needed_from().is_some_and(|needed| needed < removal.end) => {
            return Err(CompactError::TombstonesNeeded);
        }
        Some(removal) => {
            Some(partition.begin_tombstone_removal(removal, truncations).await?.ok_or(CompactError::Truncated)?)
        }
    };
    if removes || !is_one {
        let announced = partition.announce_replacement().await?;
        // The last record of a key may have been truncated after these segments.
        check_truncations(partition, truncations)?;
        let commit = move || {
            let _until_committed = (announced, removal);
            output.replacement.commit()
        };
        runtime.background(commit).await?;
    }
    Ok(rewriter)
}

/// The new segment.
struct Output {
    replacement: Box<dyn Replacement>,
    end: Offset,
    /// Written since the last wait.
    bytes: usize,
}

impl Output {
    /// The batches were verified or created by the [`Rewriter`].
    fn write(&mut self, batches: Vec<Batch>) -> Result<(), WalError> {
        for batch in batches {
            let run = batch.to_run(self.end);
            self.end = run.next_offset;
            self.bytes += run.bytes.len();
            self.replacement.append(run)?;
        }
        Ok(())
    }
}

/// The batches of a chunk, up to the first damaged one. The engine calculates new checksums for what it stores, and would not
/// find the damage later.
fn intact_batches(bytes: &Payload) -> impl Iterator<Item = Result<Batch, CompactError>> {
    batches(bytes).map(|batch| {
        let batch = batch?;
        match batch.is_intact() {
            true => Ok(batch),
            false => Err(WalError::Corrupt { offset: batch.header.base_offset }.into()),
        }
    })
}

async fn read(partition: &Arc<Partition>, range: Range<Offset>) -> Result<Chunk, WalError> {
    let read = ReadRange { from: range.start, upto: range.end, max_bytes: READ_BYTES, min_one: true };
    // The engine may copy and verify the records on the thread that asks for them.
    let asked = partition.clone();
    let chunk = partition.runtime().background(move || asked.read(read)).await.await?;
    if chunk.next_offset <= range.start {
        return Err(WalError::Io(Cause::new("the log returned no records although it has some")));
    }
    Ok(chunk)
}
