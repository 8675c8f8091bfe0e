//! Turns fetched batches into the text of one answer, or of one run of events, and moves the cursor over them.
//!
//! Batches are decompressed one record at a time, so their size does not matter. The cursor passes a record only when the text
//! has it. A page never waits for memory: it ends earlier.

use super::cursor::{Cursor, read_length};
use super::shown::Show;
use crate::records::refusal::{Refusal, code};
use chronik_client::compression::records::stamped_records;
use chronik_client::compression::with_decompressor;
use chronik_client::fetcher::batches;
use chronik_client::records::Aborted;
use chronik_core::batch::{Batch, put_varint};
use chronik_host::runtime::memory_budget::{MemoryBudget, MemoryPermit};
use chronik_proto_kafka::api::fetch::PartitionData;
use std::collections::BTreeSet;
use std::error::Error;
use std::io::{BufRead, Read, Write};

/// A page of this size takes nothing from a budget, so that readers continue when others hold all of it. The number of
/// connections bounds such pages.
pub const SMALL_BYTES: usize = 16 << 10;
/// The memory for each byte of the record that is being shown: its copy, and its text.
const MEMORY_PER_BYTE: usize = 3;
/// Each of the two budgets is this part of `limits.memory_bytes`, and has room for a record of 4 MiB.
const MEMORY_PART: usize = 8;
const MEMORY_BYTES_MIN: usize = 16 << 20;

/// The memory of the node's pages. Writers have their own.
#[derive(Clone)]
pub struct Memory {
    /// For the first record of each page, without which its reader cannot continue.
    first: MemoryBudget,
    /// For the other records.
    further: MemoryBudget,
    record_bytes_max: usize,
}

impl Memory {
    pub fn new(node_bytes: usize) -> Self {
        let bytes = (node_bytes / MEMORY_PART).max(MEMORY_BYTES_MIN);
        Self { first: MemoryBudget::new(bytes), further: MemoryBudget::new(bytes), record_bytes_max: bytes / 4 }
    }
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
}

/// Why a record is not added.
enum Stop {
    Full,
    /// Another attempt may succeed.
    NotNow(String),
    Unreadable(Box<dyn Error>),
}

impl<E: Into<Box<dyn Error>>> From<E> for Stop {
    fn from(why: E) -> Self {
        Self::Unreadable(why.into())
    }
}

fn take(budget: &MemoryBudget, bytes: usize) -> Result<MemoryPermit, Stop> {
    budget
        .try_take(bytes)
        .ok_or_else(|| Stop::NotNow("the memory for large records is in use. Raise limits.memory_bytes".into()))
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
}

impl Progress {
    /// Adds records until the page is full. With records in the page, a failure only ends it: the next page meets it again.
    pub fn add(&mut self, fetched: &[PartitionData], show: &mut Show, memory: &Memory) -> Result<(), Refusal> {
        let mut served = BTreeSet::new();
        let mut result = Ok(());
        for data in fetched {
            let Some(place) = self.cursor.place(data.partition_index) else { continue };
            let is_first = self.page.text.is_empty();
            if !self.page.is_full
                && let Err(why) = self.add_partition(place, data, show, memory)
            {
                self.page.is_full = !self.page.text.is_empty();
                if !self.page.is_full {
                    result = result.and(Err(why));
                }
            }
            let is_behind = data.error_code != 0 || self.cursor.positions[place].1 < data.last_stable_offset;
            if is_behind {
                self.behind.insert(data.partition_index)
            } else {
                self.behind.remove(&data.partition_index)
            };
            // A partition that got only the rest of a page keeps its place.
            if is_first || !is_behind {
                served.insert(data.partition_index);
            }
        }
        self.page.text.shrink_to_fit();
        self.cursor.positions.sort_by_key(|(partition, _)| served.contains(partition));
        result
    }

    fn add_partition(
        &mut self,
        place: usize,
        data: &PartitionData,
        show: &mut Show,
        memory: &Memory,
    ) -> Result<(), Refusal> {
        let reading = |offset| format!("Offset {offset} of partition {} cannot be read", data.partition_index);
        let mut aborted = Aborted::new(data.aborted_transactions.as_deref().unwrap_or_default());
        for batch in batches(data.records.as_ref()) {
            let offset = self.cursor.positions[place].1;
            let batch = batch.map_err(|why| {
                Refusal::new(code::KAFKA, format!("{}: {why}. Run chronik cluster scrub.", reading(offset)))
            })?;
            let next = batch.header.next_offset().0.max(offset);
            if !aborted.contains(&batch) && !batch.header.attributes.is_control() && next > offset {
                match self.add_batch(place, &batch, show, memory) {
                    Ok(()) => {}
                    Err(Stop::Full) => {
                        self.page.is_full = true;
                        return Ok(());
                    }
                    Err(Stop::NotNow(why)) => {
                        return Err(Refusal::new(code::RETRY, format!("{} now: {why}.", reading(offset))));
                    }
                    Err(Stop::Unreadable(why)) => {
                        let remedy = format!("To skip to offset {next}, use from={}", self.cursor.moved(place, next));
                        return Err(Refusal::new(code::KAFKA, format!("{}: {why}. {remedy}", reading(offset))));
                    }
                }
            }
            // Compaction may have removed the last records of the batch.
            self.cursor.positions[place].1 = next;
        }
        Ok(())
    }

    fn add_batch(&mut self, place: usize, batch: &Batch, show: &mut Show, memory: &Memory) -> Result<(), Stop> {
        let codec = batch.header.attributes.compression().ok_or("its compression is unknown")?;
        with_decompressor(|decompressor| {
            let mut input = decompressor.open(codec, &batch.records, i32::MAX as usize);
            let mut record = Vec::new();
            while batch.header.records_count > 0 && !input.fill_buf()?.is_empty() {
                let length = read_length(&mut input)?;
                let bytes = usize::try_from(length)?;
                if bytes > memory.record_bytes_max {
                    let limit = memory.record_bytes_max;
                    Err(format!(
                        "a record has {bytes} bytes, and HTTP readers get {limit}. Raise limits.memory_bytes, or use a Kafka client"
                    ))?;
                }
                let working =
                    (bytes > SMALL_BYTES).then(|| take(&memory.first, bytes * MEMORY_PER_BYTE)).transpose()?;
                record.clear();
                record.shrink_to(SMALL_BYTES);
                put_varint(&mut record, length);
                let start = record.len();
                record.resize(start + bytes, 0);
                input.read_exact(&mut record[start..])?;
                let stamped = stamped_records(&batch.header, &record).next().ok_or("a record is empty")??;
                let (partition, offset) = self.cursor.positions[place];
                if stamped.offset < offset {
                    continue;
                }
                let before = self.page.text.len();
                self.cursor.positions[place].1 = stamped.offset.saturating_add(1);
                let shown = self.frame(|text| show.record(text, partition, &stamped));
                drop(working);
                if let Err(stop) =
                    shown.map_err(|why| Stop::NotNow(why.to_string())).and_then(|()| self.reserve(before, memory))
                {
                    self.cursor.positions[place].1 = offset;
                    self.page.text.truncate(before);
                    return Err(stop);
                }
            }
            Ok(())
        })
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
        let page = &mut self.page;
        if before > 0 && page.text.len() > self.bytes_max {
            return Err(Stop::Full);
        }
        let missing = page.text.len().saturating_sub(SMALL_BYTES + page.reserved_bytes).next_multiple_of(SMALL_BYTES);
        if missing > 0 {
            page.permits.push(take(if before == 0 { &memory.first } else { &memory.further }, missing)?);
            page.reserved_bytes += missing;
        }
        Ok(())
    }
}
