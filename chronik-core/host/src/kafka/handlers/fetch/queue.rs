//! Reads the records of a fetch's partitions. Reads that wait for a device run at the same time.
//!
//! **The response is the same as if the partitions were read one after the other.** While a read waits, the next partitions are
//! read ahead of their turn, if the limit of the fetch has room for the limits of all of them. Results are taken in order. A result
//! is used only if its range is the one that the partition gets in its turn. Otherwise the partition is read again.
//!
//! **Memory** is reserved before each read. Only the first partition with records waits for it, and all reads ahead end before that.

use super::gaps::{self, Found};
use super::partition::Readable;
use super::{Outcome, Parameters};
use crate::kafka::handler::Call;
use crate::kafka::reading::{self, sent_from_files, with_permit};
use crate::partitions::Partition;
use crate::partitions::partition::Source;
use crate::runtime::memory_budget::MemoryPermit;
use chronik_core::compaction::skipping::may_have_empty;
use chronik_core::ids::Offset;
use chronik_core::partition::transactions::AbortedTransaction;
use chronik_core::wal::{Chunk, ReadRange};
use chronik_proto_kafka::{ErrorCode, Records};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::collections::VecDeque;

/// The partitions that one fetch reads at the same time: twice the least number of an engine's read threads. For all fetches
/// together, these threads and the memory for responses are the limit.
const READS_MAX: usize = 8;
/// After skipping this much, a fetch leaves its other partitions for the next one. Skipped batches do not count towards
/// `max_bytes`, so nothing else limits the work for a request that names a gap many times.
const SKIPPED_BYTES_MAX: usize = 64 << 20;

type ReadResult = Result<Option<(Chunk, Vec<AbortedTransaction>)>, ErrorCode>;

/// The reads of one pass over the partitions of a fetch.
pub(super) struct Queue<'a> {
    call: &'a Call,
    parameters: &'a Parameters,
    /// The partitions without an outcome, in their order. Empty unless a read has to wait.
    entries: VecDeque<Entry<'a>>,
    /// Of the partitions with an outcome.
    sent_bytes: usize,
    skipped_bytes: usize,
}

struct Entry<'a> {
    readable: Readable,
    /// `None` if the partition is read in its turn.
    started: Option<Started<'a>>,
    outcome: &'a mut Option<Outcome>,
}

struct Started<'a> {
    range: ReadRange,
    state: State<'a>,
}

enum State<'a> {
    InFiles {
        records: Records,
        next: Offset,
        aborted: Vec<AbortedTransaction>,
    },
    /// The engine works on the read without further polls.
    Waiting(MemoryPermit, BoxFuture<'a, ReadResult>),
    Read(MemoryPermit, ReadResult),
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

    /// Begins to read a partition, after [`Queue::make_room`]. The outcome is stored by [`Queue::finish`] at the latest.
    pub async fn add(&mut self, readable: Readable, outcome: &'a mut Option<Outcome>) {
        if !self.entries.is_empty() {
            let range =
                ReadRange { from: readable.from, upto: readable.upto, max_bytes: readable.limit, min_one: false };
            let started = self.start(&readable, range).await;
            self.entries.push_back(Entry { readable, started, outcome });
            return;
        }
        let started = match self.range_in_turn(&readable) {
            Some(range) => self.start(&readable, range).await,
            None => None,
        };
        let entry = Entry { readable, started, outcome };
        match entry.started {
            Some(Started { state: State::Waiting(..), .. }) => self.entries.push_back(entry),
            _ => self.conclude(entry).await,
        }
    }

    pub async fn finish(mut self) {
        while !self.entries.is_empty() {
            self.complete_first().await;
        }
    }

    /// The range to read after all earlier partitions. `None` if the partition is left for the next fetch.
    fn range_in_turn(&self, readable: &Readable) -> Option<ReadRange> {
        let room = self.parameters.max_bytes.saturating_sub(self.sent_bytes);
        let min_one = self.sent_bytes == 0;
        if room == 0 && !min_one || self.skipped_bytes > SKIPPED_BYTES_MAX {
            return None;
        }
        Some(ReadRange { from: readable.from, upto: readable.upto, max_bytes: readable.limit.min(room), min_one })
    }

    /// `None` if there is no memory. Waits for nothing but memory, and only with `min_one`.
    async fn start(&mut self, readable: &Readable, range: ReadRange) -> Option<Started<'a>> {
        let call = self.call;
        let read_committed = self.parameters.read_committed;
        let partition = &readable.partition;
        if let Some((records, next)) = in_files(partition, range, self.parameters)
            && let Ok(aborted) = read_committed.then(|| partition.aborted_of_read(range.from, next)).transpose()
            && partition.source(range.from) == Source::Local
        {
            let state = State::InFiles { records, next, aborted: aborted.unwrap_or_default() };
            return Some(Started { range, state });
        }
        // It is released when the last slice has been sent.
        let memory = &call.broker.answer_memory;
        let permit = if range.min_one { memory.take(range.max_bytes).await } else { memory.try_take(range.max_bytes) }?;
        let partition = partition.clone();
        let mut read = async move { reading::read_for(call, &partition, range, read_committed).await }.boxed();
        let state = match read.as_mut().now_or_never() {
            Some(result) => State::Read(permit, result),
            None => State::Waiting(permit, read),
        };
        Some(Started { range, state })
    }

    async fn complete_first(&mut self) {
        let Some(mut entry) = self.entries.pop_front() else { return };
        let range = self.range_in_turn(&entry.readable);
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

    /// Stores the outcome of the partition whose turn it is.
    async fn conclude(&mut self, Entry { readable, started, outcome }: Entry<'a>) {
        let concluded = match started {
            Some(started) => self.outcome(readable, started).await.unwrap_or_else(Outcome::error),
            None => Outcome { available: readable.limit, ..readable.outcome },
        };
        if !concluded.ends_gap {
            self.sent_bytes += concluded.records.len();
        }
        *outcome = Some(concluded);
    }

    async fn outcome(
        &mut self,
        readable: Readable,
        Started { range, state }: Started<'a>,
    ) -> Result<Outcome, ErrorCode> {
        let (permit, result) = match state {
            State::InFiles { records, next, aborted } => return Ok(readable.with_records(records, next, aborted)),
            State::Waiting(permit, read) => (permit, read.await),
            State::Read(permit, result) => (permit, result),
        };
        let found = match result? {
            None => Found::Downloading,
            Some((chunk, aborted)) if self.parameters.wants_empty_batches || !may_have_empty(&chunk.bytes) => {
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
        Ok(match found {
            Found::Records { bytes, next, aborted } => readable.with_records(with_permit(bytes, permit), next, aborted),
            Found::End(batch) => {
                Outcome { records: batch.to_payload().to_bytes().into(), ends_gap: true, ..readable.outcome }
            }
            Found::Downloading => Outcome { is_downloading: true, ..readable.outcome },
        })
    }
}

/// Records that can be sent from files, and the next offset. The result may be smaller than a read's. It is used only
/// if it has the bytes that the consumer requested or half of the limit.
fn in_files(partition: &Partition, range: ReadRange, parameters: &Parameters) -> Option<(Records, Offset)> {
    let chunk =
        if parameters.wants_empty_batches { partition.in_files(range)? } else { partition.records_in_files(range)? };
    let records = sent_from_files(chunk.parts);
    let is_enough = records.len() >= parameters.min_bytes.min(range.max_bytes / 2);
    (is_enough || chunk.next_offset >= range.upto).then_some((records, chunk.next_offset))
}
