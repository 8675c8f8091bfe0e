//! The content of an object: record batches as they are stored, and nothing else.
//!
//! A batch that goes to several followers is in the object once. Partitions with the same followers are next to each other. A
//! follower reads one span, from its first byte to its last.

use super::StreamId;
use crate::batch::Batch;
use crate::ids::{LogId, NodeId};
use crate::replication::{Records, Span, Stored};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;

/// Where the batches of each stream are.
#[derive(Debug, Default)]
pub struct StreamPositions {
    spans: BTreeMap<NodeId, Span>,
    ranges: BTreeMap<StreamId, Range<u64>>,
}

impl StreamPositions {
    /// The span of the follower, and the range of the stream in the object.
    pub(super) fn of(&self, stream: StreamId) -> Option<(Span, Range<u64>)> {
        Some((self.spans.get(&stream.1)?.clone(), self.ranges.get(&stream)?.clone()))
    }
}

/// **Copies** the batches into an object.
pub fn pack(streams: &BTreeMap<StreamId, Vec<Batch>>, digest: impl Fn(&[u8]) -> [u8; 32]) -> (Bytes, StreamPositions) {
    let mut followers = BTreeMap::<LogId, Vec<NodeId>>::new();
    for (log, to) in streams.keys() {
        followers.entry(*log).or_default().push(*to);
    }
    let mut logs: Vec<(Vec<NodeId>, LogId)> = followers.into_iter().map(|(log, nodes)| (nodes, log)).collect();
    logs.sort_unstable();

    let mut packed = PackedBatches::default();
    let mut positions = StreamPositions::default();
    let mut spans = BTreeMap::<NodeId, Range<u64>>::new();
    for (mut nodes, log) in logs {
        let first_of_log = packed.batches.len();
        nodes.sort_by_key(|to| streams[&(log, *to)].first().map(|batch| batch.header.base_offset));
        for to in nodes {
            let range = packed.add(first_of_log, &streams[&(log, to)]);
            spans.entry(to).or_insert(range.clone()).end = range.end;
            positions.ranges.insert((log, to), range);
        }
    }

    let mut content = Vec::with_capacity(packed.bytes as usize);
    for (_, batch) in &packed.batches {
        content.extend_from_slice(&batch.header.to_bytes());
        content.extend_from_slice(&batch.records);
    }
    for (to, range) in spans {
        let same = positions.spans.values().find(|span| span.range == range).cloned();
        let span = same.unwrap_or_else(|| {
            let digest = digest(&content[range.start as usize..range.end as usize]);
            Span { range, digest }
        });
        positions.spans.insert(to, span);
    }
    (content.into(), positions)
}

/// The batches of an object, with their positions.
#[derive(Default)]
struct PackedBatches<'a> {
    batches: Vec<(u64, &'a Batch)>,
    bytes: u64,
}

impl<'a> PackedBatches<'a> {
    /// Returns the range of `wanted`. It shares the batches from index `from` on, if they are the same. Their headers tell that:
    /// a compaction between two reads changes the checksum.
    fn add(&mut self, from: usize, wanted: &'a [Batch]) -> Range<u64> {
        let known = &self.batches[from..];
        let first = known.iter().position(|(_, it)| wanted.first().is_some_and(|first| first.header == it.header));
        let mut shared = &known[first.unwrap_or(known.len())..];
        if !shared.iter().zip(wanted).all(|((_, one), other)| one.header == other.header) {
            shared = &[];
        }
        let start = shared.first().map_or(self.bytes, |(position, _)| *position);
        let shared_count = shared.len();
        for batch in wanted.iter().skip(shared_count) {
            self.batches.push((self.bytes, batch));
            self.bytes += batch.header.size_bytes() as u64;
        }
        start..start + wanted.iter().map(|batch| batch.header.size_bytes() as u64).sum::<u64>()
    }
}

/// The message that a reference stands for. `span` has the verified bytes of its span. `None` if the reference is invalid.
///
/// **Copies** batches that are less than half of the span: in a log's cache they would keep all of it in memory.
pub fn unpack(stored: &Stored, span: &Bytes) -> Option<Records> {
    let position = |at: u64| usize::try_from(at.checked_sub(stored.span.range.start)?).ok();
    let range = position(stored.range.start)?..position(stored.range.end)?;
    let part = span.get(range.clone())?;
    let mut bytes = if part.len() < span.len() / 2 { Bytes::copy_from_slice(part) } else { span.slice(range) };
    let mut batches = Vec::new();
    while !bytes.is_empty() {
        batches.push(Batch::split_from(&mut bytes).ok()?);
    }
    let Stored { epoch, high_watermark, log_start, .. } = *stored;
    Some(Records { epoch, high_watermark, log_start, batches })
}
