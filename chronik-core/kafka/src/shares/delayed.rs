//! Removes the batches from a read whose delay is not over. Only their headers are examined.

use super::partition::Led;
use chronik_core::batch::{HEADER_BYTES, batches};
use chronik_core::ids::Offset;
use chronik_core::wal::Chunk;

/// The part of a chunk that is due. It may end inside its last batch. `None` if nothing is due from offset `from` on.
pub(super) fn due_part(led: &Led, chunk: Chunk, from: Offset) -> Option<Chunk> {
    let all: Vec<_> =
        batches(&chunk.bytes).flatten().map(|batch| (batch.header, HEADER_BYTES + batch.records.len())).collect();
    let with_records = all.iter().filter(|(it, _)| !it.attributes.is_control() && it.records_count > 0);
    let times: Vec<_> = with_records.map(|(it, _)| (it.base_offset.0..it.next_offset().0, it.max_timestamp)).collect();
    let now = led.replica.runtime().now();
    let Some(end) = led.change(|records| records.first_delayed(&times, now))? else { return Some(chunk) };
    let mut left: usize = all.iter().filter(|(it, _)| it.base_offset.0 < end).map(|(_, bytes)| bytes).sum();
    let parts = chunk.bytes.into_iter().map_while(|mut part| {
        (left > 0).then(|| {
            part.truncate(left);
            left -= part.len();
            part
        })
    });
    let due = Chunk { base: chunk.base, next_offset: Offset(end), bytes: parts.collect() };
    (end > from.0).then_some(due)
}
