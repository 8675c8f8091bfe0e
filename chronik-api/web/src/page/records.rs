//! Reads partitions for one step of a search, backwards or forwards.
//!
//! Brokers only send records forwards, so a log is read backwards in windows of offsets that fit into a fetch. Bytes and time are
//! limited, but every step advances. The response says where it has stopped. Only one fetch, one decompressed batch and twice
//! [`SHOWN_MAX`] records are in memory for each leader.

use super::shown::Reading;
use chronik_client::fetcher::{Fetcher, Position, batches, not_now, unreadable};
use chronik_client::leaders::Led;
use chronik_client::records::Aborted;
use chronik_client::uncommitted::Uncommitted;
use chronik_client::{Client, ClientError, EARLIEST, Isolation, LATEST, Topic, check};
use chronik_core::batch::Batch;
use chronik_proto_kafka::ErrorCode;
use chronik_wire::compression::records::{inflate_batch, stamped_records};
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

/// The maximum number of records in a response.
const SHOWN_MAX: usize = 50;
/// The time after which the reading for one request stops.
pub(super) const READ_FOR: Duration = Duration::from_secs(3);
/// The maximum number of bytes read from one broker: a few hundred thousand small records.
const READ_BYTES_MAX: usize = 32 << 20;
/// The maximum size of a fetch. A larger first batch is returned nevertheless.
const FETCH_BYTES: i32 = 1 << 20;
/// Only existing records are fetched, but those in a remote tier may not be ready at once.
const FETCH_WAIT: Duration = Duration::from_secs(2);
/// The maximum decompressed size of a batch. Larger batches are reported as unreadable.
pub(super) const INFLATED_BYTES_MAX: usize = 32 << 20;

/// Where a step begins.
#[derive(Clone, Debug, Default)]
pub(super) struct Step {
    pub is_forwards: bool,
    /// By partition. Reading backwards begins before this offset. Without one, or with a negative one, it begins at the first
    /// record that `until_ms` excludes, or else at the end.
    pub offsets: BTreeMap<i32, i64>,
    /// Only older records match. In milliseconds since 1970.
    pub until_ms: Option<i64>,
}

impl Step {
    fn offset(&self, partition: i32) -> Option<i64> {
        self.offsets.get(&partition).copied().filter(|offset| *offset >= 0)
    }
}

/// One record as JSON.
#[derive(Clone, Debug)]
struct FoundRecord {
    offset: i64,
    timestamp_ms: i64,
    shown: Value,
}

pub(super) struct Fetched {
    pub batch: Batch,
    /// The state of its transaction, unless that is committed.
    pub transaction: Option<Uncommitted>,
}

/// The batches from an offset on. All transactions before `stable` are decided.
pub(super) fn fetch(client: &mut Client, led: &Led, offset: i64, stable: i64) -> Result<Vec<Fetched>, ClientError> {
    // Only a fetch of committed records names the aborted transactions. It ends at the first open one.
    let is_decided = offset < stable;
    let isolation = if is_decided { Isolation::ReadCommitted } else { Isolation::ReadUncommitted };
    let fetcher = Fetcher { isolation, wait: FETCH_WAIT, ..Fetcher::up_to(FETCH_BYTES) };
    let data = fetcher.fetch(client, &[Position { partition: led, offset, last_epoch: -1 }])?.pop().unwrap_or_default();
    check(data.error_code, None, || format!("reading {led}"))?;
    let mut aborted = Aborted::new(data.aborted_transactions.as_deref().unwrap_or_default());
    let mut window = Vec::new();
    for batch in batches(data.records.as_ref()) {
        let batch = match batch {
            Ok(batch) => batch,
            Err(why) if window.is_empty() => return Err(unreadable(led, why)),
            Err(_) => break,
        };
        let transaction = match is_decided {
            true => aborted.contains(&batch).then_some(Uncommitted::Aborted),
            false => batch.header.attributes.is_transactional().then_some(Uncommitted::Undecided),
        };
        window.push(Fetched { batch, transaction });
    }
    Ok(window)
}

/// The records found in one partition.
#[derive(Clone, Debug, Default)]
pub(super) struct PartitionRecords {
    partition: i32,
    is_forwards: bool,
    until_ms: Option<i64>,
    start: i64,
    /// All transactions before this offset are decided.
    stable: i64,
    end: i64,
    /// `found` has all matches between `began` and `next`, in the order of reading.
    began: i64,
    next: i64,
    found: Vec<FoundRecord>,
    read: u64,
    /// No time was left for this partition.
    is_postponed: bool,
    /// Messages about batches that cannot be decoded.
    unreadable: Vec<String>,
    /// Why the leader has sent no more.
    failure: Option<String>,
}

/// Reads partitions that one broker leads.
pub(super) fn read(
    client: &mut Client,
    topic: &Topic,
    step: &Step,
    reading: &mut Reading,
    read_for: Duration,
) -> Result<Vec<PartitionRecords>, ClientError> {
    let partitions = topic.partitions();
    let asked: Vec<&Led> = partitions.iter().collect();
    let mut offsets = |at: i64, isolation: Isolation| -> Result<Vec<i64>, ClientError> {
        client.retry(|client| client.offsets_at(&asked, at, isolation)?.into_iter().collect())
    };
    let starts = offsets(EARLIEST, Isolation::ReadUncommitted)?;
    let ends = offsets(LATEST, Isolation::ReadUncommitted)?;
    let stables = offsets(LATEST, Isolation::ReadCommitted)?;
    let time = step.until_ms.filter(|_| partitions.iter().any(|led| step.offset(led.id.partition).is_none()));
    let limits = time.map(|at| offsets(at, Isolation::ReadUncommitted)).transpose()?.unwrap_or_default();
    let (deadline, is_forwards) = (Instant::now() + read_for, step.is_forwards);
    let mut all = Vec::new();
    for (index, led) in partitions.iter().enumerate() {
        let (partition, start, stable, end) = (led.id.partition, starts[index], stables[index], ends[index]);
        // −1 means that all records are older.
        let limit = limits.get(index).copied().filter(|offset| *offset >= 0);
        let began = step.offset(partition).or(limit).unwrap_or(end).min(end).max(start);
        let mut records =
            PartitionRecords { partition, is_forwards, start, stable, end, began, next: began, ..Default::default() };
        records.until_ms = step.until_ms;
        records.is_postponed = Instant::now() >= deadline;
        if !records.is_postponed {
            match records.scan(client, led, reading, READ_BYTES_MAX / partitions.len(), deadline) {
                Err(why) if why.code().is_some() => records.failure = Some(why.to_string()),
                other => other?,
            }
        }
        all.push(records);
        keep_first(&mut all);
    }
    Ok(all)
}

impl PartitionRecords {
    fn unread(&self) -> Range<i64> {
        if self.is_forwards { self.next..self.end } else { self.start..self.next }
    }

    /// Finds matches, and moves `next` over the records that were read: at least one batch, whatever the limits.
    fn scan(
        &mut self,
        client: &mut Client,
        led: &Led,
        reading: &mut Reading,
        bytes_max: usize,
        deadline: Instant,
    ) -> Result<(), ClientError> {
        let (mut width, mut bytes) = (SHOWN_MAX as i64, 0);
        while !self.unread().is_empty() && (bytes < bytes_max || self.next == self.began) {
            let begin = if self.is_forwards { self.next } else { self.next.saturating_sub(width).max(self.start) };
            let mut window = match fetch(client, led, begin, self.stable) {
                Err(why) if why.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE) => {
                    let start = client.offsets_at(&[led], EARLIEST, Isolation::ReadUncommitted)?.remove(0)?;
                    if start <= begin {
                        return Err(why);
                    }
                    // The oldest records were deleted in the meantime.
                    (self.start, self.next) = (start, self.next.max(start));
                    continue;
                }
                window => window?,
            };
            bytes += window.iter().map(|it| it.batch.header.size_bytes()).sum::<usize>();
            let first = window.first().map_or(begin, |it| it.batch.header.base_offset.0.min(begin));
            let reached = window.last().map_or(begin, |it| it.batch.header.next_offset().0);
            if reached <= begin {
                return Err(not_now(
                    format!("reading {led}"),
                    format!("the broker sends no records at offset {begin}"),
                ));
            }
            if !self.is_forwards {
                // A fetch that ends before the log does shows how many offsets fit. The next records may be a little larger.
                let covered = reached - first;
                width = if reached < self.end { covered - covered / 4 } else { covered.saturating_mul(4) };
                if reached < self.next {
                    // The newest records of the window are missing. The next attempt begins after this one.
                    width = width.min(self.next - reached);
                    continue;
                }
                window.retain(|it| it.batch.header.base_offset.0 < self.next);
                window.reverse();
            }
            for fetched in &window {
                self.take(fetched, reading);
                if self.found.len() == SHOWN_MAX || Instant::now() >= deadline {
                    return Ok(());
                }
            }
            if !self.is_forwards {
                // Compaction may have left no batch at the start of the window.
                self.next = self.next.min(begin);
            }
        }
        Ok(())
    }

    /// Moves over a batch, or up to the last match that fits.
    fn take(&mut self, fetched: &Fetched, reading: &mut Reading) {
        let header = &fetched.batch.header;
        if !header.attributes.is_control()
            && let Err(why) = self.find(fetched, reading)
            && self.unreadable.len() < SHOWN_MAX
        {
            self.unreadable.push(format!("offset {} of partition {}: {why}", header.base_offset.0, self.partition));
        }
        self.next = match self.found.get(SHOWN_MAX - 1) {
            Some(last) => last.offset + i64::from(self.is_forwards),
            None if self.is_forwards => header.next_offset().0.min(self.end),
            None => header.base_offset.0.max(self.start),
        };
    }

    fn find(&mut self, fetched: &Fetched, reading: &mut Reading) -> Result<(), String> {
        let body = inflate_batch(&fetched.batch, INFLATED_BYTES_MAX)?;
        let (unread, room, mut matches) = (self.unread(), SHOWN_MAX - self.found.len(), VecDeque::new());
        for stamped in stamped_records(&fetched.batch.header, &body) {
            let stamped = stamped?;
            if stamped.offset >= unread.end || (self.is_forwards && matches.len() == room) {
                break;
            }
            if stamped.offset < unread.start {
                continue;
            }
            self.read += 1;
            if self.until_ms.is_none_or(|until| stamped.timestamp_ms < until) && reading.matches(&stamped.record) {
                if self.is_forwards {
                    matches.push_back(stamped)
                } else {
                    matches.push_front(stamped)
                }
                matches.truncate(room);
            }
        }
        for stamped in matches {
            let mut shown = reading.show(&stamped.record);
            shown["partition"] = self.partition.into();
            shown["offset"] = stamped.offset.into();
            shown["timestamp"] = stamped.timestamp_ms.into();
            shown["transaction"] = json!(fetched.transaction.map(Uncommitted::name));
            self.found.push(FoundRecord { offset: stamped.offset, timestamp_ms: stamped.timestamp_ms, shown });
        }
        Ok(())
    }
}

/// Keeps the first [`SHOWN_MAX`] records of all partitions together, and leaves the others to the next step. Returns their order,
/// as indexes of the partition and of the record.
fn keep_first(reads: &mut [PartitionRecords]) -> Vec<(usize, usize)> {
    let (mut order, mut taken) = (Vec::new(), vec![0_usize; reads.len()]);
    while order.len() < SHOWN_MAX {
        // Records of a partition stay in the order of their offsets, even if their timestamps are not.
        let next = reads.iter().enumerate().filter_map(|(index, read)| {
            let time = read.found.get(taken[index])?.timestamp_ms;
            Some((if read.is_forwards { time.saturating_neg() } else { time }, index))
        });
        let Some((_, index)) = next.max() else { break };
        order.push((index, taken[index]));
        taken[index] += 1;
    }
    for (read, taken) in reads.iter_mut().zip(taken) {
        if let Some(left) = read.found.get(taken) {
            read.next = left.offset + i64::from(!read.is_forwards);
        }
        read.found.truncate(taken);
    }
    order
}

/// The response, with the offsets where the next step continues. `missing` says what else was not read.
pub(super) fn merge(mut reads: Vec<PartitionRecords>, mut missing: Vec<String>) -> Value {
    let order = keep_first(&mut reads);
    let records: Vec<Value> = order.into_iter().map(|(read, at)| reads[read].found[at].shown.take()).collect();
    missing.extend(reads.iter().filter_map(|read| read.failure.clone()));
    let older = reads.iter().filter(|read| !read.is_forwards && read.next > read.start);
    let partitions = reads.iter().map(|read| {
        json!({
            "partition": read.partition,
            "start": read.start,
            "stable": read.stable,
            "end": read.end,
            "began": read.began,
            "next": read.next,
            "postponed": read.is_postponed,
            "failed": read.failure.is_some(),
        })
    });
    json!({
        "records": records,
        "partitions": partitions.collect::<Vec<_>>(),
        "read": reads.iter().map(|read| read.read).sum::<u64>(),
        "older": older.map(|read| format!("{}:{}", read.partition, read.next)).collect::<Vec<_>>().join(","),
        "unreadable": reads.iter().flat_map(|read| &read.unreadable).take(SHOWN_MAX).collect::<Vec<_>>(),
        "missing": missing,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_records_come_first_and_the_next_request_continues_after_them() {
        let read = |partition: i32, times: &[i64], from, start| {
            let found = times.iter().enumerate().map(|(index, timestamp_ms)| FoundRecord {
                offset: from + (times.len() - 1 - index) as i64,
                timestamp_ms: *timestamp_ms,
                shown: json!({ "partition": partition }),
            });
            PartitionRecords { partition, found: found.collect(), next: from, start, read: 9, ..Default::default() }
        };
        let many: Vec<i64> = (0..SHOWN_MAX as i64).map(|index| 1_000 - index).collect();
        let reads =
            vec![read(0, &many, 100, 0), read(1, &[2_000, 5], 7, 0), read(2, &[], 0, 0), read(3, &[3_000], 4, 4)];
        let shown = merge(reads, Vec::new());
        let records = shown["records"].as_array().expect("a list");
        assert_eq!(records.len(), SHOWN_MAX);
        assert_eq!((&records[0]["partition"], &records[1]["partition"]), (&json!(3), &json!(1)));
        // The limit left out two records of partition 0 and one of partition 1.
        assert_eq!(shown["older"], "0:102,1:8");
        assert_eq!(shown["read"], 36);
    }
}
