//! Checks the records of a request, selects their partitions, and **copies** them into batches. Nothing is sent yet.

use super::body::Record;
use crate::http::body;
use crate::records::refusal::{Refusal, code};
use crate::records::topic::Topic;
use chronik_client::partitioner::partition_of_key;
use chronik_core::batch::{Builder, HEADER_BYTES, RecordOut, TimestampType};
use chronik_core::metadata::TopicConfig;
use chronik_core::outlier::clock::Leeway;
use chronik_core::time::Timestamp;
use chronik_runtime::memory_budget::{MemoryBudget, MemoryPermit};
use std::collections::BTreeMap;

/// The maximum size of a batch with several records: the default limit of a topic.
pub const BATCH_BYTES_MAX: usize = 1 << 20;
/// The most that the format adds to a record, and to each of its headers.
const RECORD_OVERHEAD_MAX: usize = 36;
const HEADER_OVERHEAD_MAX: usize = 10;
/// Schemas can make records larger than the body. Memory for that is taken in these steps.
const GROWTH_BYTES: usize = 16 << 10;

/// Records that are stored or refused together.
pub struct Unsent {
    pub builder: Builder,
    /// Their positions in the request.
    pub positions: Vec<usize>,
}

/// The records of a request.
pub struct Batches {
    /// In order.
    pub by_partition: BTreeMap<i32, Vec<Unsent>>,
    pub records: usize,
    /// For the bytes beyond those that the body has paid for.
    pub memory: Vec<MemoryPermit>,
}

/// Where the records of a request go.
pub struct Destination<'a> {
    pub topic: &'a Topic,
    pub config: &'a TopicConfig,
    /// The partition in the path.
    pub partition: Option<i32>,
    /// For records without a key and a partition.
    pub fallback_partition: i32,
    pub now: Timestamp,
    pub leeway: Leeway,
}

pub(crate) fn refuse_record(code: u32, position: usize, why: &str) -> Refusal {
    Refusal::new(code, format!("Nothing is stored, because of the record with index {position}: {why}."))
}

impl Destination<'_> {
    /// The batches may have `body_bytes` without further memory, and `bytes_max` in all.
    pub fn batches(
        &self,
        records: impl Iterator<Item = Result<Record, Refusal>>,
        body_bytes: usize,
        bytes_max: usize,
        memory: &MemoryBudget,
    ) -> Result<Batches, Refusal> {
        let mut batches = Batches { by_partition: BTreeMap::new(), records: 0, memory: Vec::new() };
        let mut total = 0;
        let mut covered = body_bytes + GROWTH_BYTES;
        for (position, record) in records.enumerate() {
            let record = record?;
            let bytes = size(&record);
            total += bytes;
            if total > covered {
                if total > bytes_max.max(covered) {
                    let why = "the encoded records up to it exceed http.body_bytes. Send smaller requests";
                    return Err(refuse_record(code::TOO_LARGE, position, why));
                }
                let more = (total - covered).next_multiple_of(GROWTH_BYTES);
                // A builder doubles its buffer.
                batches.memory.push(body::take(memory, 2 * more)?);
                covered += more;
            }
            let of_partition = batches.by_partition.entry(self.partition(position, &record)?).or_default();
            self.push(of_partition, position, &record, bytes)?;
            batches.records += 1;
        }
        Ok(batches)
    }

    fn partition(&self, position: usize, record: &Record) -> Result<i32, Refusal> {
        if record.key.is_none() && self.config.cleanup_policy.compact {
            let why = format!("it has no key, and topic {} is compacted. Give it a key", self.topic.name);
            return Err(refuse_record(code::INVALID, position, &why));
        }
        match (record.partition, self.partition, &record.key) {
            (Some(own), Some(in_path), _) if own != in_path => {
                let why = format!("it names partition {own}, and the path names {in_path}. Leave one of them out");
                Err(refuse_record(code::INVALID, position, &why))
            }
            (Some(named), ..) | (_, Some(named), _) => self.topic.partition(named).map(|_| named),
            (_, _, Some(key)) => Ok(partition_of_key(key, self.topic.partitions.len().max(1) as i32)),
            _ => Ok(self.fallback_partition),
        }
    }

    fn check_timestamp(&self, timestamp: Timestamp) -> Result<(), String> {
        if self.config.message_timestamp_type == TimestampType::LogAppendTime {
            return Ok(());
        }
        let (side, allowed_ms, leeway_ms) = if timestamp < self.now {
            ("before", self.config.message_timestamp_before_max_ms, self.leeway.before_ms)
        } else {
            ("after", self.config.message_timestamp_after_max_ms, self.leeway.after_ms)
        };
        if timestamp.0.abs_diff(self.now.0) <= allowed_ms.saturating_add(leeway_ms).unsigned_abs() {
            return Ok(());
        }
        Err(format!(
            "its timestamp {} is more than {allowed_ms} ms {side} this node's time. Send milliseconds since 1970, or raise \
             message.timestamp.{side}.max.ms of topic {}",
            timestamp.0, self.topic.name
        ))
    }

    fn push(&self, batches: &mut Vec<Unsent>, position: usize, record: &Record, bytes: usize) -> Result<(), Refusal> {
        let limit = self.config.max_message_bytes;
        let timestamp = record.timestamp.map_or(self.now, Timestamp);
        self.check_timestamp(timestamp).map_err(|why| refuse_record(code::INVALID, position, &why))?;
        let room = bytes + RECORD_OVERHEAD_MAX + HEADER_OVERHEAD_MAX * record.headers.len();
        let open = batches.pop_if(|last| last.builder.size_bytes() + room <= limit.min(BATCH_BYTES_MAX));
        let mut batch = open.unwrap_or_else(|| Unsent { builder: Builder::new(timestamp), positions: Vec::new() });
        let headers: Vec<_> = record.headers.iter().map(|(name, value)| (&name[..], value.as_deref())).collect();
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        batch.builder.push(&RecordOut { timestamp: Some(timestamp), key, value, headers: &headers });
        if batch.builder.size_bytes() > limit {
            let why = format!(
                "it takes {} bytes with the {HEADER_BYTES} of its batch, and topic {} allows {limit}. Raise the topic's \
                 max.message.bytes",
                batch.builder.size_bytes(),
                self.topic.name
            );
            return Err(refuse_record(code::TOO_LARGE, position, &why));
        }
        batch.positions.push(position);
        batches.push(batch);
        Ok(())
    }
}

fn size(record: &Record) -> usize {
    let of_headers = record.headers.iter().flat_map(|(name, value)| value.iter().chain([name]));
    record.key.iter().chain(&record.value).chain(of_headers).map(|bytes| bytes.len()).sum()
}
