//! The newest records of a topic, and a search in them.
//!
//! Logs are read backwards from their end, in windows of offsets. The windows grow, so that the newest records need few
//! bytes and a search needs few requests. Bytes and time are limited. The response contains the offsets where reading
//! stopped, and the next request continues there.

use super::decoding::Decoding;
use chronik_client::compression::records::StampedRecord;
use chronik_client::fetcher::{Fetcher, Position, batches};
use chronik_client::leaders::Led;
use chronik_client::records::Unread;
use chronik_client::schemas::decoder::{Decoded, Part};
use chronik_client::{Client, ClientError, EARLIEST, LATEST, Topic, check};
use chronik_core::batch::Record;
use chronik_proto_kafka::{ErrorCode, Records};
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// The maximum number of records in a response.
pub(super) const SHOWN_MAX: usize = 50;
/// The maximum number of partitions in a response. In topics with more partitions, users choose one.
pub(super) const PARTITIONS_MAX: usize = 64;
/// The time after which reading from one broker stops.
const READ_FOR: Duration = Duration::from_secs(3);
/// The maximum number of bytes read from one broker: a few hundred thousand small records.
const READ_BYTES_MAX: usize = 32 << 20;
/// The maximum size of a fetch. A larger first batch is returned nevertheless.
const FETCH_BYTES: i32 = 1 << 20;
/// The maximum number of offsets in a window.
const WIDTH_MAX: i64 = 20_000;
/// The maximum decompressed size of a batch. Larger batches are reported as unreadable.
const INFLATED_BYTES_MAX: usize = 32 << 20;
/// The number of bytes that are shown of a key, value or header that is text.
const TEXT_BYTES_MAX: usize = 16 << 10;
/// The number of bytes that are shown of binary data.
const BINARY_BYTES_MAX: usize = 512;
/// The maximum number of headers that are shown of a record.
const HEADERS_MAX: usize = 50;

/// The filter of a request.
#[derive(Clone, Debug, Default)]
pub(super) struct Filter {
    /// Only records that contain this text in a key, value or header, ignoring case. Empty for all records.
    pub text: String,
    /// Only records before the first one with this timestamp or a later one, in milliseconds since 1970.
    pub until_ms: Option<i64>,
}

/// How the records of one broker are searched and shown.
pub(super) struct Reading {
    /// The text of the filter in lower case.
    needle: String,
    decoding: Option<Decoding>,
}

impl Reading {
    pub fn new(filter: &Filter, decoding: Option<Decoding>) -> Self {
        Self { needle: filter.text.to_lowercase(), decoding }
    }

    /// Why records with a schema may be shown and searched as bytes.
    pub fn hindrance(&self) -> Option<String> {
        Some(format!("Some records were not decoded. {}", self.decoding.as_ref()?.hindrance.as_ref()?))
    }

    /// The record as JSON, if it contains the text in a header, or in its key or value as they are stored or decoded.
    fn show(&mut self, record: &Record<'_>) -> Option<Value> {
        let decode = |part| (part, self.decoding.as_mut().map_or(Decoded::Plain, |it| it.decode(record, part)));
        let decoded = [Part::Key, Part::Value].map(decode);
        let has_text = |(_, it): &(Part, Decoded)| matches!(it, Decoded::Json { json, .. } if contains(json.as_bytes(), &self.needle));
        if !matches(record, &self.needle) && !decoded.iter().any(has_text) {
            return None;
        }
        let mut shown = record_json(record);
        for (part, decoded) in decoded {
            match decoded {
                Decoded::Plain => {}
                Decoded::Json { id, json, origin } => {
                    let (subject, version) = origin.version.as_ref().map(|it| (&it.subject, it.version)).unzip();
                    let schema = json!({ "id": id.to_string(), "subject": subject, "version": version });
                    let text = &json[..json.floor_char_boundary(TEXT_BYTES_MAX)];
                    shown[part.name()] = json!({ "text": text, "bytes": json.len(), "schema": schema });
                }
                Decoded::Failed { why, .. } => shown[part.name()]["undecoded"] = why.into(),
            }
        }
        Some(shown)
    }
}

/// One record as JSON.
#[derive(Clone, Debug)]
pub(super) struct FoundRecord {
    pub offset: i64,
    pub timestamp_ms: i64,
    shown: Value,
}

/// The records found in one partition.
#[derive(Clone, Debug, Default)]
pub(super) struct PartitionRecords {
    pub partition: i32,
    /// Newest first.
    pub found: Vec<FoundRecord>,
    /// All records from this offset on were read.
    pub from: i64,
    pub start: i64,
    pub read: u64,
    /// Messages about batches that cannot be decoded.
    pub unreadable: Vec<String>,
}

/// Reads partitions that one broker leads. `before` contains the offset at which a previous request stopped; without
/// it, reading begins at the end of the partition.
pub(super) fn read(
    client: &mut Client,
    topic: &Topic,
    before: &BTreeMap<i32, i64>,
    filter: &Filter,
    reading: &mut Reading,
) -> Result<Vec<PartitionRecords>, ClientError> {
    let (starts, mut ends) = (client.offsets(topic, EARLIEST)?, client.offsets(topic, LATEST)?);
    if let Some(until_ms) = filter.until_ms {
        // −1 means that all records are older.
        let found = client.offsets(topic, until_ms)?;
        ends.extend(found.into_iter().filter(|(_, offset)| *offset >= 0));
    }
    let deadline = Instant::now() + READ_FOR;
    let bytes_max = READ_BYTES_MAX / ends.len().max(1);
    let mut all = Vec::new();
    for (led, (partition, end)) in topic.partitions().iter().zip(ends) {
        let end = before.get(&partition).map_or(end, |before| end.min(*before));
        let start = starts.get(&partition).copied().unwrap_or(0);
        let mut records = PartitionRecords { partition, start, from: end, ..PartitionRecords::default() };
        records.read_backwards(client, led, reading, bytes_max, deadline)?;
        all.push(records);
    }
    Ok(all)
}

impl PartitionRecords {
    /// Finds the newest records before `from` that match the search. Moves `from` back over the records that were read.
    fn read_backwards(
        &mut self,
        client: &mut Client,
        led: &Led,
        reading: &mut Reading,
        bytes_max: usize,
        deadline: Instant,
    ) -> Result<(), ClientError> {
        let (end, mut bytes) = (self.from, 0);
        let mut width = SHOWN_MAX as i64;
        // Read at least one window of each partition, even after the deadline.
        let has_time = |from| from == end || Instant::now() < deadline;
        while self.from > self.start && self.found.len() < SHOWN_MAX && bytes < bytes_max && has_time(self.from) {
            let begin = self.from.saturating_sub(width).max(self.start);
            let position = Position { partition: led, offset: begin, last_epoch: -1 };
            let data = Fetcher::up_to(FETCH_BYTES).fetch(client, &[position])?.pop().unwrap_or_default();
            if ErrorCode(data.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE {
                // These records were deleted in the meantime, and so were all older ones.
                self.from = self.start;
                break;
            }
            check(data.error_code, None, || format!("reading {led}"))?;
            let records = data.records.unwrap_or_default();
            bytes += records.len();
            let Some(mut window) = self.window(&records, begin, reading) else {
                // The response does not reach the end of the window, so its newest records are missing. Retry with a
                // smaller window.
                width = (width / 8).max(1);
                continue;
            };
            // Matching records beyond the limit are returned by the next request.
            self.from = if window.is_cut { window.found.front().map_or(begin, |first| first.offset) } else { begin };
            self.found.extend(window.found.drain(..).rev());
            width = (width * 4).min(WIDTH_MAX);
        }
        Ok(())
    }

    /// The last matching records from `begin` up to `from` that there is room for; `None` if `records` ends before `from`.
    fn window(&mut self, records: &Records, begin: i64, reading: &mut Reading) -> Option<Window> {
        let (mut window, mut read, mut unreadable) = (Window::default(), 0, Vec::new());
        let (partition, end, room) = (self.partition, self.from, SHOWN_MAX - self.found.len());
        let mut take = |&StampedRecord { offset, timestamp_ms, ref record }: &StampedRecord<'_>| {
            read += 1;
            if let Some(shown) = reading.show(record) {
                window.found.push_back(FoundRecord { offset, timestamp_ms, shown });
                if window.found.len() > room {
                    window.found.pop_front();
                    window.is_cut = true;
                }
            }
            true
        };
        let mut unread = Unread { inflated_bytes_max: INFLATED_BYTES_MAX, ..Unread::new(begin, end) };
        let mut batches = batches(Some(records));
        while !unread.is_empty()
            && let Some(batch) = batches.next()
        {
            let (base, next) =
                batch.as_ref().map_or((unread.next, end), |it| (it.header.base_offset.0, it.header.next_offset().0));
            if let Err(why) = batch.and_then(|batch| unread.read_batch(&batch, false, &mut take)) {
                unreadable.push(format!("offset {base} of partition {partition}: {why}"));
                unread.next = next;
            }
        }
        if !unread.is_empty() && !records.is_empty() {
            return None;
        }
        self.read += read;
        self.unreadable.extend(unreadable);
        Some(window)
    }
}

#[derive(Default)]
struct Window {
    /// Oldest first.
    found: VecDeque<FoundRecord>,
    /// Whether older matching records were dropped.
    is_cut: bool,
}

/// Whether the bytes contain `needle`, which must be in lower case and not empty.
fn contains(bytes: &[u8], needle: &str) -> bool {
    match needle.is_ascii() {
        true => bytes.windows(needle.len()).any(|part| part.eq_ignore_ascii_case(needle.as_bytes())),
        false => String::from_utf8_lossy(bytes).to_lowercase().contains(needle),
    }
}

/// Whether a key, value or header contains `needle`, which must be in lower case.
fn matches(record: &Record<'_>, needle: &str) -> bool {
    let contains = |bytes: &[u8]| contains(bytes, needle);
    needle.is_empty()
        || [record.key, record.value].into_iter().flatten().any(contains)
        || record.headers().any(|header| contains(header.key) || header.value.is_some_and(contains))
}

fn record_json(record: &Record<'_>) -> Value {
    let header = |header: chronik_core::batch::RecordHeader<'_>| json!([bytes(Some(header.key)), bytes(header.value)]);
    json!({
        "key": bytes(record.key),
        "value": bytes(record.value),
        "headers": record.headers().take(HEADERS_MAX).map(header).collect::<Vec<_>>(),
        "headers_count": record.headers().count(),
    })
}

/// UTF-8 text as text and other bytes in hexadecimal, both with the full length. Null stays null.
fn bytes(bytes: Option<&[u8]>) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    let beginning = &bytes[..bytes.len().min(TEXT_BYTES_MAX)];
    let text = match std::str::from_utf8(beginning) {
        Ok(text) => Some(text),
        // The limit may split a character.
        Err(cut) if beginning.len() < bytes.len() && cut.error_len().is_none() => {
            std::str::from_utf8(&beginning[..cut.valid_up_to()]).ok()
        }
        Err(_) => None,
    };
    let is_text = |text: &&str| !text.chars().any(|c| c.is_control() && !"\n\r\t".contains(c));
    match text.filter(is_text) {
        Some(text) => json!({ "text": text, "bytes": bytes.len() }),
        None => {
            let hex: String = bytes.iter().take(BINARY_BYTES_MAX).map(|byte| format!("{byte:02x}")).collect();
            json!({ "hex": hex, "bytes": bytes.len() })
        }
    }
}

/// Merges the newest records of all partitions. The result also contains the offsets where the next request continues.
pub(super) fn merge_newest(reads: Vec<PartitionRecords>) -> Value {
    let mut records = Vec::new();
    let mut rests: Vec<(PartitionRecords, usize)> = reads.into_iter().map(|read| (read, 0)).collect();
    while records.len() < SHOWN_MAX {
        // Records of a partition stay in the order of their offsets, even if their timestamps are not.
        let next = rests.iter_mut().filter(|(read, taken)| *taken < read.found.len());
        let Some((read, taken)) = next.max_by_key(|(read, taken)| read.found[*taken].timestamp_ms) else { break };
        let found = &read.found[*taken];
        *taken += 1;
        let mut shown = found.shown.clone();
        shown["partition"] = read.partition.into();
        shown["offset"] = found.offset.into();
        shown["timestamp"] = found.timestamp_ms.into();
        records.push(shown);
    }
    let older = rests.iter().filter_map(|(read, taken)| {
        let before = read.found.get(*taken).map_or(read.from, |left| left.offset + 1);
        (before > read.start).then(|| format!("{}:{before}", read.partition))
    });
    json!({
        "records": records,
        "read": rests.iter().map(|(read, _)| read.read).sum::<u64>(),
        "older": older.collect::<Vec<_>>().join(","),
        "unreadable": rests.iter().flat_map(|(read, _)| &read.unreadable).take(SHOWN_MAX).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_shown_as_text_and_other_bytes_in_hexadecimal() {
        assert_eq!(bytes(None), Value::Null);
        assert_eq!(bytes(Some(b"")), json!({ "text": "", "bytes": 0 }));
        assert_eq!(bytes(Some("<b>Größe</b>\n".as_bytes())), json!({ "text": "<b>Größe</b>\n", "bytes": 15 }));
        assert_eq!(bytes(Some(b"\xff\x00")), json!({ "hex": "ff00", "bytes": 2 }));
        assert_eq!(bytes(Some(b"\x00\x00\x00\x00\x01abc")), json!({ "hex": "0000000001616263", "bytes": 8 }));
        let long = "ä".repeat(TEXT_BYTES_MAX);
        let shown = bytes(Some(&long.as_bytes()[1..]));
        assert!(shown["hex"].is_string(), "it begins within a character");
        let shown = bytes(Some(format!("a{long}").as_bytes()));
        assert_eq!(shown["text"].as_str().map(str::len), Some(TEXT_BYTES_MAX - 1));
        assert_eq!(shown["bytes"], 2 * TEXT_BYTES_MAX + 1);
    }

    #[test]
    fn the_newest_records_come_first_and_the_next_request_continues_after_them() {
        let read = |partition, times: &[i64], from, start| {
            let found = times.iter().enumerate().map(|(place, timestamp_ms)| FoundRecord {
                offset: from + (times.len() - 1 - place) as i64,
                timestamp_ms: *timestamp_ms,
                shown: json!({}),
            });
            PartitionRecords { partition, found: found.collect(), from, start, read: 9, unreadable: Vec::new() }
        };
        let many: Vec<i64> = (0..SHOWN_MAX as i64).map(|place| 1_000 - place).collect();
        let shown = merge_newest(vec![
            read(0, &many, 100, 0),
            read(1, &[2_000, 5], 7, 0),
            read(2, &[], 0, 0),
            read(3, &[3_000], 4, 4),
        ]);
        let records = shown["records"].as_array().expect("a list");
        assert_eq!(records.len(), SHOWN_MAX);
        assert_eq!((&records[0]["partition"], &records[1]["partition"]), (&json!(3), &json!(1)));
        // The limit left out two records of partition 0 and one of partition 1.
        assert_eq!(shown["older"], "0:102,1:8");
        assert_eq!(shown["read"], 36);
    }
}
