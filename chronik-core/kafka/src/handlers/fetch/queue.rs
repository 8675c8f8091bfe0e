//! Reads the records of a fetch's partitions. Reads that wait for a device run at the same time.
//!
//! **The response is the same as if the partitions were read one after the other.** While a read waits, the next
//! partitions are read ahead, if the budget of the fetch suffices for the limits of all of them. Results are taken in
//! order. A result is used only if its range is the one that the partition would get in a sequential read. Otherwise
//! the partition is read again.
//!
//! **Memory** is reserved before each read. Only the first partition with records waits for it, and all reads ahead end before that.

use super::gaps::{self, Found};
use super::partition::Readable;
use super::{Outcome, Parameters};
use crate::handler::Call;
use crate::reading::{self, Begun, ReadResult, sent_from_files, with_permit};
use chronik_core::compaction::skipping::may_have_empty;
use chronik_core::ids::Offset;
use chronik_core::partition::transactions::AbortedTransaction;
use chronik_core::wal::{Chunk, ReadRange};
use chronik_proto_kafka::{ErrorCode, Records};
use chronik_replicas::partitions::Partition;
use chronik_replicas::partitions::partition::Source;
use chronik_runtime::memory_budget::MemoryPermit;
use futures_util::future::BoxFuture;
use std::collections::VecDeque;

/// The partitions that one fetch reads at the same time: twice the least number of an engine's read threads. For all fetches
/// together, these threads and the memory for responses are the limit.
const READS_MAX: usize = 8;
/// After skipping this much, a fetch leaves its other partitions for the next one. Skipped batches do not count towards
/// `max_bytes`, so nothing else limits the work for a request that names a gap many times.
const SKIPPED_BYTES_MAX: usize = 64 << 20;

/// The reads of one pass over the partitions of a fetch.
pub(super) struct Queue<'a> {
    call: &'a Call,
    parameters: &'a Parameters,
    /// The partitions whose outcomes are not complete, in their order. Empty unless a read has to wait.
    entries: VecDeque<Entry<'a>>,
    /// Of the partitions with a complete outcome.
    sent_bytes: usize,
    skipped_bytes: usize,
}

struct Entry<'a> {
    readable: Readable,
    /// `None` if the partition is not read ahead.
    started: Option<Started<'a>>,
    outcome: &'a mut Outcome,
}

struct Started<'a> {
    range: ReadRange,
    state: State<'a>,
}

enum State<'a> {
    InFiles { records: Records, next: Offset, aborted: Vec<AbortedTransaction> },
    Waiting(MemoryPermit, BoxFuture<'a, ReadResult>),
    Read(MemoryPermit, ReadResult),
}

impl<'a> State<'a> {
    fn of(permit: MemoryPermit, begun: Begun<'a>) -> Self {
        match begun {
            Begun::Now(result) => Self::Read(permit, result),
            Begun::Later(read) => Self::Waiting(permit, read),
        }
    }
}

impl Started<'_> {
    /// Keeps the memory reserved for as long as the engine uses it.
    async fn discard(self) {
        if let State::Waiting(_permit, read) = self.state {
            let _unused = read.await;
        }
    }
}

impl<'a> Queue<'a> {
    pub fn new(call: &'a Call, parameters: &'a Parameters) -> Self {
        Self { call, parameters, entries: VecDeque::new(), sent_bytes: 0, skipped_bytes: 0 }
    }

    /// Waits until a partition with this limit can be added.
    pub async fn make_room(&mut self, limit: usize) {
        while !self.entries.is_empty() {
            let limits = self.entries.iter().map(|entry| entry.readable.limit);
            let bytes = limits.fold(self.sent_bytes.saturating_add(limit), usize::saturating_add);
            if self.entries.len() < READS_MAX && bytes <= self.parameters.max_bytes {
                return;
            }
            self.complete_first().await;
        }
    }

    /// Begins to read a partition, after [`Queue::make_room`]. The outcome is complete after [`Queue::finish`] at the latest.
    pub async fn add(&mut self, readable: Readable, outcome: &'a mut Outcome) {
        if !self.entries.is_empty() {
            let range =
                ReadRange { from: readable.from, upto: readable.upto, max_bytes: readable.limit, min_one: false };
            let started = self.start(&readable, range).await;
            self.entries.push_back(Entry { readable, started, outcome });
            return;
        }
        let Some(range) = self.range_in_order(&readable) else {
            outcome.available = readable.limit;
            return;
        };
        if let Some((records, next, aborted)) = self.in_files(&readable.partition, range) {
            self.sent_bytes += records.len();
            readable.fill(outcome, records, next, aborted);
            return;
        }
        let Some(permit) = self.reserve(range).await else {
            outcome.available = readable.limit;
            return;
        };
        self.read_in_order(readable, range, permit, outcome);
        // Only a read that waits is a reason to read ahead.
        if let Some(Entry { started: Some(Started { state: State::Read(..), .. }), .. }) = self.entries.front() {
            self.complete_first().await;
        }
    }

    /// Stores records that are returned at once, without moving them through an [`Entry`]. All other reads get one.
    fn read_in_order(&mut self, readable: Readable, range: ReadRange, permit: MemoryPermit, outcome: &'a mut Outcome) {
        match reading::begin_for(self.call, &readable.partition, range, self.parameters.read_committed) {
            Begun::Now(Ok(Some((chunk, aborted)))) if self.may_send(&chunk) => {
                self.sent_bytes += chunk.bytes.len();
                readable.fill(outcome, with_permit(chunk.bytes, permit), chunk.next_offset, aborted);
            }
            begun => {
                let started = Some(Started { range, state: State::of(permit, begun) });
                self.entries.push_back(Entry { readable, started, outcome });
            }
        }
    }

    pub async fn finish(mut self) {
        while !self.entries.is_empty() {
            self.complete_first().await;
        }
    }

    /// The range to read after all earlier partitions. `None` if the partition is left for the next fetch.
    fn range_in_order(&self, readable: &Readable) -> Option<ReadRange> {
        let budget = self.parameters.max_bytes.saturating_sub(self.sent_bytes);
        let min_one = self.sent_bytes == 0;
        if budget == 0 && !min_one || self.skipped_bytes > SKIPPED_BYTES_MAX {
            return None;
        }
        Some(ReadRange { from: readable.from, upto: readable.upto, max_bytes: readable.limit.min(budget), min_one })
    }

    /// `None` if there is no memory.
    async fn start(&mut self, readable: &Readable, range: ReadRange) -> Option<Started<'a>> {
        if let Some((records, next, aborted)) = self.in_files(&readable.partition, range) {
            return Some(Started { range, state: State::InFiles { records, next, aborted } });
        }
        let permit = self.reserve(range).await?;
        let begun = reading::begin_for(self.call, &readable.partition, range, self.parameters.read_committed);
        Some(Started { range, state: State::of(permit, begun) })
    }

    /// Waits only with `min_one`. The memory is released when the last slice has been sent.
    async fn reserve(&mut self, range: ReadRange) -> Option<MemoryPermit> {
        let memory = &self.call.broker.answer_memory;
        if range.min_one { memory.take(range.max_bytes).await } else { memory.try_take(range.max_bytes) }
    }

    /// Records that can be sent from files, with the next offset and their aborted transactions. They may be fewer than a read
    /// returns. They are used only if they have the bytes that the consumer requested, or half of the limit.
    fn in_files(&self, partition: &Partition, range: ReadRange) -> Option<(Records, Offset, Vec<AbortedTransaction>)> {
        let parameters = self.parameters;
        let chunk = if parameters.wants_empty_batches {
            partition.in_files(range)?
        } else {
            partition.records_in_files(range)?
        };
        let next = chunk.next_offset;
        let records = sent_from_files(chunk.parts);
        if records.len() < parameters.min_bytes.min(range.max_bytes / 2) && next < range.upto {
            return None;
        }
        let aborted =
            if parameters.read_committed { partition.aborted_of_read(range.from, next).ok()? } else { Vec::new() };
        (partition.tier.source(range.from) == Source::Local).then_some((records, next, aborted))
    }

    /// Whether the batches can be sent as they are. Otherwise [`gaps`] removes the empty ones.
    fn may_send(&self, chunk: &Chunk) -> bool {
        self.parameters.wants_empty_batches || !may_have_empty(&chunk.bytes)
    }

    async fn complete_first(&mut self) {
        let Some(mut entry) = self.entries.pop_front() else { return };
        let range = self.range_in_order(&entry.readable);
        if let Some(outdated) = entry.started.take_if(|started| Some(started.range) != range) {
            outdated.discard().await;
        }
        if entry.started.is_none()
            && let Some(range) = range
        {
            if range.min_one {
                for later in &mut self.entries {
                    if let Some(started) = later.started.take() {
                        started.discard().await;
                    }
                }
            }
            entry.started = self.start(&entry.readable, range).await;
        }
        self.conclude(entry).await;
    }

    /// Completes the outcome of the next partition in the order.
    async fn conclude(&mut self, Entry { readable, started, outcome }: Entry<'a>) {
        let Some(started) = started else {
            outcome.available = readable.limit;
            return;
        };
        if let Err(code) = self.fill(&readable, started, outcome).await {
            *outcome = Outcome::error(code);
        }
        if !outcome.ends_gap {
            self.sent_bytes += outcome.records.len();
        }
    }

    async fn fill(
        &mut self,
        readable: &Readable,
        Started { range, state }: Started<'a>,
        outcome: &mut Outcome,
    ) -> Result<(), ErrorCode> {
        let (permit, result) = match state {
            State::InFiles { records, next, aborted } => {
                readable.fill(outcome, records, next, aborted);
                return Ok(());
            }
            State::Waiting(permit, read) => (permit, read.await),
            State::Read(permit, result) => (permit, result),
        };
        let found = match result? {
            None => Found::Downloading,
            Some((chunk, aborted)) if self.may_send(&chunk) => {
                Found::Records { bytes: chunk.bytes, next: chunk.next_offset, aborted }
            }
            Some(first) => {
                let read_committed = self.parameters.read_committed;
                let skipped_bytes = &mut self.skipped_bytes;
                // In a box, so that other fetches need no memory for it.
                Box::pin(gaps::skip(self.call, &readable.partition, range, read_committed, first, skipped_bytes))
                    .await?
            }
        };
        match found {
            Found::Records { bytes, next, aborted } => {
                readable.fill(outcome, with_permit(bytes, permit), next, aborted)
            }
            Found::End(batch) => {
                outcome.records = batch.to_payload().to_bytes().into();
                outcome.ends_gap = true;
            }
            Found::Downloading => outcome.is_downloading = true,
        }
        Ok(())
    }
}
