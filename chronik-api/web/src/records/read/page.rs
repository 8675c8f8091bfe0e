//! Turns fetched batches into the text of one answer, or of one run of events, and moves the cursor over them.
//!
//! Batches are decompressed one record at a time. The cursor passes a record only when the text
//! has it. A page that has begun never waits for memory: it ends earlier.

use super::cursor::{Cursor, Position, read_length};
use super::shown::Show;
use crate::records::refusal::{Refusal, code};
use chronik_client::fetcher::batches;
use chronik_client::records::Aborted;
use chronik_core::batch::{Batch, Compression, put_varint};
use chronik_proto_kafka::api::fetch::PartitionData;
use chronik_runtime::memory_budget::{MemoryBudget, MemoryPermit};
use chronik_wire::compression::records::stamped_records;
use chronik_wire::compression::with_decompressor;
use std::collections::BTreeSet;
use std::error::Error;
use std::io::{self, BufRead, ErrorKind, Read, Write};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::timeout;

/// A page of this size takes nothing from a budget, so that readers continue when others hold all of it. The number of
/// connections bounds such pages.
pub const SMALL_BYTES: usize = 16 << 10;
/// The memory for each byte of the record that is being shown: its copy, and its text.
const MEMORY_PER_BYTE: usize = 3;
/// First records have this part of `limits.memory_bytes`, at least enough for one of 4 MiB. Polls and streams have half
/// as much each.
const MEMORY_PART: usize = 8;
const MEMORY_BYTES_MIN: usize = 16 << 20;
/// A block of snappy or the window of zstd can be as large as the batch. Up to this size, which is that of lz4's
/// largest block, the permits of the readers bound their memory.
const ORDINARY_BATCH_BYTES: usize = 4 << 20;
const LARGE_RECORD_REMEDY: &str = "Raise limits.memory_bytes, or use a Kafka client";
/// How long a fetch waits for its memory budget, and how long it holds that budget without an answer. So a leader that
/// hangs stops no other reader.
const BUDGET_WITHIN: Duration = Duration::from_millis(500);

/// The memory of the node's pages. Writers have their own.
#[derive(Clone)]
pub struct Memory {
    /// For the first record of each page, without which its reader cannot continue.
    first: MemoryBudget,
    /// For the other records. Nobody waits for it, since a slow client holds it for long.
    polls: MemoryBudget,
    /// The same for streams. They wait for it, since a stream with a slow client returns it soon.
    streams: MemoryBudget,
    record_bytes_max: usize,
    /// Held while a batch above [`ORDINARY_BATCH_BYTES`] is decompressed with snappy or zstd.
    large_batch: Arc<Mutex<()>>,
    /// The size of such a batch after decompression.
    batch_bytes_max: usize,
}

impl Memory {
    pub fn new(node_bytes: usize) -> Self {
        let bytes = (node_bytes / MEMORY_PART).max(MEMORY_BYTES_MIN);
        let [first, polls, streams] = [bytes, bytes / 2, bytes / 2].map(MemoryBudget::new);
        Self {
            first,
            polls,
            streams,
            record_bytes_max: bytes / 4,
            large_batch: Arc::default(),
            batch_bytes_max: 2 * bytes,
        }
    }

    /// The text of one record has at most this size, which `first` can hold.
    pub(crate) fn text_bytes_max(&self) -> usize {
        2 * self.record_bytes_max + SMALL_BYTES
    }

    pub fn further(&self, is_stream: bool) -> &MemoryBudget {
        if is_stream { &self.streams } else { &self.polls }
    }
}

/// The memory for the text of one fetch, and its size. A large fetch takes it first, so that not all readers fetch at once.
pub type TextBudget = Option<(MemoryPermit, usize)>;

pub(crate) async fn wait_for_budget(budget: &MemoryBudget, bytes: usize) -> Option<MemoryPermit> {
    timeout(BUDGET_WITHIN, budget.take(bytes)).await.ok()?
}

/// Waits for the answer to a fetch. It keeps its memory budget only if that comes soon.
pub async fn holding<T>(
    text_budget: Option<MemoryPermit>,
    mut answer: Pin<&mut impl Future<Output = T>>,
) -> (Option<MemoryPermit>, T) {
    if text_budget.is_some()
        && let Ok(answered) = timeout(BUDGET_WITHIN, answer.as_mut()).await
    {
        return (text_budget, answered);
    }
    drop(text_budget);
    (None, answer.await)
}

#[derive(Default)]
pub struct Page {
    pub text: Vec<u8>,
    pub is_full: bool,
    permits: Vec<MemoryPermit>,
    reserved_bytes: usize,
}

impl Page {
    pub fn holds_memory(&self) -> bool {
        self.reserved_bytes > 0
    }

    /// Keeps only the rest of the event that is being sent, and returns the cursor after it. `None` if that needs memory that is in use.
    pub fn cut(&mut self, sent: usize, memory: &Memory) -> Option<Cursor> {
        // Only the end of an event has an empty line, and each event of a large page begins with its id.
        let is_end = |pair: &[u8]| pair == b"\n\n";
        let start = self.text[..sent].windows(2).rposition(is_end).map_or(0, |end| end + 2);
        let end = start + self.text[start..].windows(2).position(is_end)? + 2;
        let id = self.text[start..].strip_prefix(b"id: ")?.split(|byte| *byte == b'\n').next()?;
        let cursor = Cursor::parse(str::from_utf8(id).ok()?).ok()?;
        *self = Self { text: self.text[sent..end].to_vec(), ..Self::default() };
        self.reserve(&memory.first).ok()?;
        Some(cursor)
    }

    /// Takes the memory that the text lacks.
    fn reserve(&mut self, budget: &MemoryBudget) -> Result<(), Stop> {
        let missing = self.text.len().saturating_sub(SMALL_BYTES + self.reserved_bytes).next_multiple_of(SMALL_BYTES);
        if missing > 0 {
            self.permits.push(take(budget, missing)?);
            self.reserved_bytes += missing;
        }
        Ok(())
    }
}

/// Why a record is not added.
enum Stop {
    Full,
    NoMemory,
    /// Another attempt may succeed.
    NotNow(String),
    Unreadable(Box<dyn Error>),
    /// The record at this offset, or its text, is too large.
    TooLarge(i64, String),
}

impl<E: Into<Box<dyn Error>>> From<E> for Stop {
    fn from(why: E) -> Self {
        Self::Unreadable(why.into())
    }
}

fn take(budget: &MemoryBudget, bytes: usize) -> Result<MemoryPermit, Stop> {
    budget.try_take(bytes).ok_or(Stop::NoMemory)
}

/// Passes a record of this size without keeping it. Returns its offset within the batch.
fn skip_record(input: &mut impl BufRead, bytes: usize) -> io::Result<i64> {
    let mut record = input.take(bytes as u64);
    // Its attributes, and the bytes of its timestamp.
    let mut byte = [0];
    record.read_exact(&mut byte)?;
    while record.read_exact(&mut byte).map(|()| byte[0] >= 0x80)? {}
    let delta = read_length(&mut record)?;
    io::copy(&mut record, &mut io::sink()).map(|_| delta)
}

/// What a reader has read.
#[derive(Default)]
pub struct Progress {
    pub cursor: Cursor,
    pub page: Page,
    /// The partitions that are not known to be read up to their end.
    pub behind: BTreeSet<i32>,
    pub is_stream: bool,
    pub bytes_max: usize,
    /// A record was not added, because other readers hold the memory or the processors.
    pub has_met_shortage: bool,
}

impl Progress {
    /// Adds records until the page is full. With records in the page, a failure only ends it: the next page meets it again.
    pub fn add(
        &mut self,
        fetched: &[PartitionData],
        text_budget: TextBudget,
        show: &mut Show,
        memory: &Memory,
    ) -> Result<(), Refusal> {
        self.page.reserved_bytes += text_budget.as_ref().map_or(0, |(_, bytes)| *bytes);
        let mut served = BTreeSet::new();
        let mut result = Ok(());
        for data in fetched {
            let Some(index) = self.cursor.index(data.partition_index) else { continue };
            let is_first = self.page.text.is_empty();
            if !self.page.is_full
                && let Err(why) = self.add_partition(index, data, show, memory)
            {
                self.page.is_full = !self.page.text.is_empty();
                if !self.page.is_full {
                    result = result.and(Err(why));
                }
            }
            let is_refused = data.error_code != 0 || data.diverging_epoch.end_offset >= 0;
            let is_behind = is_refused || self.cursor.positions[index].offset < data.last_stable_offset;
            if is_behind {
                self.behind.insert(data.partition_index)
            } else {
                self.behind.remove(&data.partition_index)
            };
            // A partition that got only the rest of a page keeps its position in the fetch order.
            if is_first || !is_behind {
                served.insert(data.partition_index);
            }
        }
        self.page.text.shrink_to_fit();
        if let Some((mut permit, bytes)) = text_budget {
            let spare = (SMALL_BYTES + self.page.reserved_bytes).saturating_sub(self.page.text.len()).min(bytes);
            self.page.reserved_bytes -= spare;
            permit.shrink_to(bytes - spare);
            self.page.permits.extend((spare < bytes).then_some(permit));
        }
        self.cursor.positions.sort_by_key(|position| served.contains(&position.partition));
        result
    }

    fn add_partition(
        &mut self,
        index: usize,
        data: &PartitionData,
        show: &mut Show,
        memory: &Memory,
    ) -> Result<(), Refusal> {
        let reading = |offset| format!("Offset {offset} of partition {} cannot be read", data.partition_index);
        let mut aborted = Aborted::new(data.aborted_transactions.as_deref().unwrap_or_default());
        for batch in batches(data.records.as_ref()) {
            let offset = self.cursor.positions[index].offset;
            let batch = batch.map_err(|why| {
                Refusal::new(code::KAFKA, format!("{}: {why}. Run chronik cluster scrub.", reading(offset)))
            })?;
            let next = batch.header.next_offset().0;
            let epoch = batch.header.leader_epoch.0;
            if next <= offset {
                continue;
            }
            if !aborted.contains(&batch) && !batch.header.attributes.is_control() {
                let unreadable = |why: &str, offset: i64, next: i64, cursor: &Cursor| {
                    let remedy = format!("To skip to offset {next}, use from={}", cursor.moved(index, next, epoch));
                    Refusal::new(code::KAFKA, format!("{}: {why}. {remedy}", reading(offset)))
                };
                match self.add_batch(index, &batch, show, memory) {
                    Ok(()) => {}
                    Err(Stop::Full) => {
                        self.page.is_full = true;
                        return Ok(());
                    }
                    Err(Stop::NoMemory) => {
                        self.has_met_shortage = true;
                        let why = "the memory for large records is in use. Raise limits.memory_bytes";
                        return Err(Refusal::new(code::RETRY, format!("{} now: {why}.", reading(offset))));
                    }
                    Err(Stop::NotNow(why)) => {
                        return Err(Refusal::new(code::RETRY, format!("{} now: {why}.", reading(offset))));
                    }
                    Err(Stop::Unreadable(why)) => return Err(unreadable(&why.to_string(), offset, next, &self.cursor)),
                    Err(Stop::TooLarge(offset, why)) => {
                        let why = format!("{why}. {LARGE_RECORD_REMEDY}");
                        return Err(unreadable(&why, offset, offset.saturating_add(1), &self.cursor));
                    }
                }
            }
            // Compaction may have removed the last records of the batch.
            self.cursor.positions[index] = Position { partition: data.partition_index, offset: next, epoch };
        }
        Ok(())
    }

    fn add_batch(&mut self, index: usize, batch: &Batch, show: &mut Show, memory: &Memory) -> Result<(), Stop> {
        let codec = batch.header.attributes.compression().ok_or("its compression is unknown")?;
        // `None` if the batch is larger. The cursor has passed the records that were added.
        let mut add_within = |bytes_max: usize| {
            with_decompressor(|decompressor| {
                let mut input = decompressor.open(codec, &batch.records, bytes_max);
                let added = self.add_records(index, batch, &mut input, show, memory);
                (!input.is_too_large()).then_some(added)
            })
        };
        let may_keep_whole_batch = matches!(codec, Compression::Snappy | Compression::Zstd);
        if may_keep_whole_batch && let Some(added) = add_within(ORDINARY_BATCH_BYTES) {
            return added;
        }
        let limit = if may_keep_whole_batch { memory.batch_bytes_max } else { i32::MAX as usize };
        let _guard = may_keep_whole_batch.then(|| memory.large_batch.lock().unwrap_or_else(PoisonError::into_inner));
        add_within(limit).unwrap_or_else(|| {
            Err(format!("its batch has more than {limit} bytes after decompression. {LARGE_RECORD_REMEDY}").into())
        })
    }

    fn add_records(
        &mut self,
        index: usize,
        batch: &Batch,
        input: &mut impl BufRead,
        show: &mut Show,
        memory: &Memory,
    ) -> Result<(), Stop> {
        let mut record = Vec::new();
        while batch.header.records_count > 0 && !input.fill_buf()?.is_empty() {
            let length = read_length(input)?;
            let bytes = usize::try_from(length)?;
            if bytes > memory.record_bytes_max {
                let (limit, offset) =
                    (memory.record_bytes_max, batch.header.base_offset.0.saturating_add(skip_record(input, bytes)?));
                if offset < self.cursor.positions[index].offset {
                    continue;
                }
                return Err(Stop::TooLarge(
                    offset,
                    format!("a record has {bytes} bytes, and HTTP readers get {limit}"),
                ));
            }
            let working = (bytes > SMALL_BYTES).then(|| take(&memory.first, bytes * MEMORY_PER_BYTE)).transpose()?;
            record.clear();
            record.shrink_to(SMALL_BYTES);
            put_varint(&mut record, length);
            let start = record.len();
            record.resize(start + bytes, 0);
            input.read_exact(&mut record[start..])?;
            let stamped = stamped_records(&batch.header, &record).next().ok_or("a record is empty")??;
            let position = self.cursor.positions[index];
            if stamped.offset < position.offset {
                continue;
            }
            let before = self.page.text.len();
            let offset = stamped.offset.saturating_add(1);
            self.cursor.positions[index] = Position { offset, epoch: batch.header.leader_epoch.0, ..position };
            let shown = self.frame(|text| show.record(text, memory.text_bytes_max(), position.partition, &stamped));
            drop(working);
            let shown = shown.map_err(|why| match why.kind() {
                ErrorKind::FileTooLarge => {
                    Stop::TooLarge(stamped.offset, format!("its text has more than {} bytes", memory.text_bytes_max()))
                }
                _ => Stop::NotNow(why.to_string()),
            });
            if let Err(stop) = shown.and_then(|()| self.reserve(before, memory)) {
                self.cursor.positions[index] = position;
                self.page.text.truncate(before);
                return Err(stop);
            }
        }
        Ok(())
    }

    /// Writes a record as an event, or as an element of a list.
    fn frame(&mut self, record: impl FnOnce(&mut Vec<u8>) -> std::io::Result<()>) -> std::io::Result<()> {
        let text = &mut self.page.text;
        if self.is_stream {
            write!(text, "id: {}\ndata: ", self.cursor)?;
        } else if !text.is_empty() {
            text.extend_from_slice(b",\n");
        }
        record(text)?;
        text.write_all(if self.is_stream { b"\n\n" } else { b"" })
    }

    /// Takes memory for the text, which had this size before its last record.
    fn reserve(&mut self, before: usize, memory: &Memory) -> Result<(), Stop> {
        if before > 0 && self.page.text.len() > self.bytes_max {
            return Err(Stop::Full);
        }
        self.page.reserve(if before == 0 { &memory.first } else { memory.further(self.is_stream) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use tokio::time::sleep;

    const BYTES: usize = 1 << 20;

    #[tokio::test(start_paused = true)]
    async fn a_fetch_without_an_answer_returns_its_budget_and_nobody_waits_for_budget_for_ever() {
        let budget = MemoryBudget::new(BYTES);
        let (kept, ()) = holding(budget.try_take(BYTES), pin!(sleep(BUDGET_WITHIN / 2))).await;
        assert!(kept.is_some() && wait_for_budget(&budget, BYTES).await.is_none());
        let late = pin!(async {
            sleep(BUDGET_WITHIN * 2).await;
            budget.try_take(BYTES).is_some()
        });
        let (kept, was_free) = holding(kept, late).await;
        assert!(kept.is_none() && was_free);
    }
}
