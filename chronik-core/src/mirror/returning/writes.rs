//! What a return writes to the source, so that each offset there holds what it holds here.
//!
//! Committed records are written outside of transactions. Each other offset gets an abort marker, which applications do not see.
//!
//! **Each write names its offset.** A *run* is one marker, or consecutive records. The offset at which it starts gives the
//! producer id and the epoch, and the sequence counts from there. So:
//!
//! - the source recognises repeated records, also if another command sends them;
//! - the epoch grows with each run, and the source refuses a late write of an earlier run. Only the last run of a producer
//!   id lacks this protection;
//! - the source's last batch shows whether it is where it belongs. Nothing else records the progress of a return.

use crate::batch::{Batch, Builder, Compression, Header, Record, RecordOut};
use crate::ids::{Offset, ProducerId};
use crate::time::Timestamp;
use std::collections::VecDeque;

/// The first producer id of returns. No cluster counts this far, and copied ids do not reach it.
const FIRST_PRODUCER: i64 = 1 << 62;
/// The bits of a run's start that are its epoch. The source stores one producer for each 16,384 offsets.
const EPOCH_BITS: u32 = 14;
/// A longer run is followed by a new one, so that sequences never wrap around.
const RUN_MAX: i64 = 1 << 30;

/// The producer id and the epoch of the run that starts at this offset.
fn producer_of(run: Offset) -> (ProducerId, i16) {
    (ProducerId(FIRST_PRODUCER + (run.0 >> EPOCH_BITS)), (run.0 & ((1 << EPOCH_BITS) - 1)) as i16)
}

/// The start of the batch's run, if a return has written the batch for the offset that it has.
pub(super) fn run_of(header: &Header) -> Option<Offset> {
    let before = if header.attributes.is_control() { 0 } else { i64::from(header.base_sequence) };
    let run = Offset(header.base_offset.0.checked_sub(before)?);
    (run >= Offset::ZERO && producer_of(run) == (header.producer_id, header.producer_epoch)).then_some(run)
}

/// One request's content for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// For Produce. The batch is not compressed yet, and its base offset is zero.
    Records { offset: Offset, batch: Batch, codec: Compression },
    /// For WriteTxnMarkers: an abort, with the coordinator epoch zero.
    Marker { offset: Offset, producer: ProducerId, epoch: i16 },
}

/// Consecutive committed records.
#[derive(Clone, Debug)]
struct Piece {
    first: Offset,
    batch: Batch,
    codec: Compression,
}

/// Offsets that were read here and are not written yet. Those that belong to no piece need markers.
#[derive(Clone, Debug, Default)]
pub struct Backlog {
    next: Offset,
    end: Offset,
    pieces: VecDeque<Piece>,
}

impl Backlog {
    /// The offset of the next write, unless everything is written.
    pub(super) fn next(&self) -> Option<Offset> {
        (self.next < self.end).then_some(self.next)
    }

    pub(super) fn bytes(&self) -> usize {
        self.pieces.iter().map(|piece| piece.batch.header.size_bytes()).sum()
    }

    pub(super) fn begins_with_marker(&self) -> bool {
        self.pieces.front().is_none_or(|piece| piece.first != self.next)
    }

    /// The run that the next records belong to. `last` is the run of the records before them.
    fn run(&self, last: Option<Offset>) -> Offset {
        last.filter(|run| self.next.0 - run.0 < RUN_MAX).unwrap_or(self.next)
    }

    /// The next write. `last`: see [`Backlog::run`].
    pub(super) fn write(&self, last: Option<Offset>) -> Write {
        let offset = self.next;
        let Some(piece) = self.pieces.front().filter(|_| !self.begins_with_marker()) else {
            let (producer, epoch) = producer_of(offset);
            return Write::Marker { offset, producer, epoch };
        };
        let (run, mut batch) = (self.run(last), piece.batch.clone());
        (batch.header.producer_id, batch.header.producer_epoch) = producer_of(run);
        batch.header.base_sequence = (offset.0 - run.0) as i32;
        batch.header.crc = batch.header.checksum(&batch.records);
        Write::Records { offset, batch, codec: piece.codec }
    }

    /// Removes the next write. Returns the offset after it, and its run if it has records.
    pub(super) fn pop(&mut self, last: Option<Offset>) -> (Offset, Option<Offset>) {
        let (next, run) = (self.next, self.run(last));
        let piece = self.pieces.pop_front_if(|piece| piece.first == next);
        self.next = next + piece.as_ref().map_or(1, |piece| i64::from(piece.batch.header.records_count));
        (self.next, piece.map(|_| run))
    }
}

/// Collects the committed records of one fetch. It **copies** them into new batches: small ones are joined, since only one is
/// in flight, and each record gets its time as its own, also if a broker has set it.
#[derive(Debug)]
pub struct Reading {
    backlog: Backlog,
    filling: Option<(Offset, Builder, Compression)>,
    batch_bytes: usize,
}

impl Reading {
    /// Batches have about `batch_bytes` at most, before compression. A larger record is a batch by itself.
    pub fn new(from: Offset, batch_bytes: usize) -> Self {
        Self { backlog: Backlog { next: from, end: from, pieces: VecDeque::new() }, filling: None, batch_bytes }
    }

    /// Adds the next committed record. `codec` is that of its batch here: consumers may lack another one.
    pub fn push(&mut self, offset: Offset, time: Timestamp, codec: Compression, record: &Record<'_>) {
        let headers: Vec<_> = record.headers().map(|header| (header.key, header.value)).collect();
        let size =
            |(key, value): (Option<&[u8]>, Option<&[u8]>)| key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
        let of_headers: usize = headers.iter().map(|(key, value)| size((Some(key), *value))).sum();
        let bytes = size((record.key, record.value)) + of_headers;
        let fits = |(_, builder, own): &(Offset, Builder, Compression)| {
            *own == codec && builder.size_bytes() + bytes <= self.batch_bytes
        };
        if offset != self.backlog.end || !self.filling.as_ref().is_some_and(fits) {
            self.close();
        }
        let (_, builder, _) = self.filling.get_or_insert_with(|| (offset, Builder::new(time), codec));
        builder.push(&RecordOut { timestamp: Some(time), key: record.key, value: record.value, headers: &headers });
        self.backlog.end = offset + 1;
    }

    fn close(&mut self) {
        let piece = |(first, builder, codec): (Offset, Builder, _)| Piece { first, batch: builder.build(), codec };
        self.backlog.pieces.extend(self.filling.take().map(piece));
    }

    /// All committed records below `end` were added.
    pub fn finish(mut self, end: Offset) -> Backlog {
        self.close();
        Backlog { end: end.max(self.backlog.end), ..self.backlog }
    }
}
