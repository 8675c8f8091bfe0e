//! Uncut records by their offsets, as the lines of `chronik consume --json`.
//!
//! A request names offsets of one partition. The response has the records at the first few of them, and [`DONE`] says how many
//! offsets that are. The browser asks again for the others. An offset without a record has no line.

use super::decoding::Decoding;
use super::records::{FETCH_BYTES, FETCH_WAIT, INFLATED_BYTES_MAX, READ_FOR};
use super::schemas::Registry;
use super::search::RECORDS_TIMEOUT;
use super::{Page, decoding, no_topic};
use crate::http::{Answer, Error, protected, refuse};
use bytes::Bytes;
use chronik_client::compression::records::{StampedRecord, inflate_batch, stamped_records};
use chronik_client::fetcher::{Fetcher, Position, batches, not_now, unreadable};
use chronik_client::leaders::Led;
use chronik_client::schemas::decoder::{Decoded, Part};
use chronik_client::{Client, ClientError, EARLIEST, Isolation, LATEST, check};
use chronik_commands::consume::filter::Types;
use chronik_commands::consume::json_line;
use chronik_commands::java_types::JavaType;
use chronik_core::batch::Batch;
use chronik_core::ids::LogId;
use chronik_host::kafka::broker::Broker;
use hyper::StatusCode;
use hyper::header::{CONTENT_DISPOSITION, HeaderValue};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::sync::OwnedSemaphorePermit;

/// The header with the number of offsets that a response has dealt with, from the lowest.
const DONE: &str = "x-chronik-offsets";
/// The offsets of one request: as many as the page keeps records.
const OFFSETS_MAX: usize = 500;
/// A response ends with the line that reaches this size.
const ANSWER_BYTES: usize = 2 << 20;
/// The largest record: its key, value and headers. With escapes, its line can be six times as long.
const RECORD_BYTES_MAX: usize = 8 << 20;
/// The memory that a header takes while its line is built: a JSON object with two names.
const HEADER_BYTES: usize = 768;
/// The responses that a node prepares or sends at a time. It bounds their memory.
pub(super) const DOWNLOADS_MAX: usize = 4;
/// How long a further request waits. With [`RECORDS_TIMEOUT`], it is below the timeout of the browser.
const TURN_TIMEOUT: Duration = Duration::from_secs(4);

/// The parameters of a request.
#[derive(Default)]
struct Asked {
    partition: i32,
    offsets: BTreeSet<i64>,
    decodes: bool,
    types: Types,
}

impl Asked {
    fn parse(query: &str) -> Result<Self, String> {
        let mut asked = Self::default();
        for (name, value) in form_urlencoded::parse(query.as_bytes()).filter(|(_, value)| !value.is_empty()) {
            let wrong = |right: &str| format!("`{name}` is {value:?}, but must be {right}");
            match &*name {
                "partition" => asked.partition = value.parse().map_err(|_| wrong("a number"))?,
                "offsets" => {
                    let offsets: Result<_, _> = value.split(',').map(str::parse).collect();
                    asked.offsets = offsets.map_err(|_| wrong("a list of numbers"))?;
                }
                "decode" => asked.decodes = value.parse().map_err(|_| wrong("true or false"))?,
                "key_type" | "value_type" => {
                    let part = if name == "key_type" { Part::Key } else { Part::Value };
                    let named = JavaType::named(&value).ok_or_else(|| wrong("long, integer, double or uuid"))?;
                    asked.types[part as usize] = Some(named);
                }
                _ => {}
            }
        }
        if !(1..=OFFSETS_MAX).contains(&asked.offsets.len()) {
            return Err(format!("it names {} offsets, but must name 1 to {OFFSETS_MAX}", asked.offsets.len()));
        }
        Ok(asked)
    }
}

/// The body of a response. Its turn ends when it has been sent.
struct Lines {
    text: String,
    _turn: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Lines {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

/// One request, in the thread that reads.
struct Download {
    led: Led,
    /// The offsets that are not dealt with yet.
    left: BTreeSet<i64>,
    types: Types,
    decoding: Option<Decoding>,
    lines: Lines,
    deadline: Instant,
}

impl Download {
    fn is_full(&self) -> bool {
        self.lines.text.len() >= ANSWER_BYTES || Instant::now() >= self.deadline
    }

    /// Deals with at least one offset. The inner error is a message for users.
    fn read(&mut self, client: &mut Client) -> Result<Result<(), String>, ClientError> {
        let led = self.led.clone();
        let mut offset_at =
            |at: i64| client.retry(|client| client.offsets_at(&[&led], at, Isolation::ReadUncommitted)?.remove(0));
        let start = offset_at(EARLIEST)?;
        let end = offset_at(LATEST)?;
        self.left = self.left.split_off(&start);
        let fetcher =
            Fetcher { isolation: Isolation::ReadUncommitted, wait: FETCH_WAIT, ..Fetcher::up_to(FETCH_BYTES) };
        while let Some(&offset) = self.left.first() {
            if offset >= end {
                self.left.clear();
                break;
            }
            let position = Position { partition: &led, offset, last_epoch: -1 };
            let data = fetcher.fetch(client, &[position])?.pop().unwrap_or_default();
            check(data.error_code, None, || format!("reading {led}"))?;
            for batch in batches(data.records.as_ref()) {
                let batch = match batch {
                    Ok(batch) => batch,
                    Err(why) if self.left.contains(&offset) => return Err(unreadable(&led, why)),
                    Err(_) => break,
                };
                if let Err(why) = self.take(&batch) {
                    return Ok(Err(why));
                }
                if self.is_full() && !self.left.contains(&offset) {
                    return Ok(Ok(()));
                }
            }
            if self.left.contains(&offset) {
                return Err(not_now(
                    format!("reading {led}"),
                    format!("the broker sends no records at offset {offset}"),
                ));
            }
        }
        Ok(Ok(()))
    }

    /// Deals with the offsets up to the end of a batch, or until the response is full.
    fn take(&mut self, batch: &Batch) -> Result<(), String> {
        let next = batch.header.next_offset().0;
        if self.left.first().is_some_and(|first| *first < next) && !batch.header.attributes.is_control() {
            let body = inflate_batch(batch, INFLATED_BYTES_MAX)?;
            for read in stamped_records(&batch.header, &body) {
                let read = read?;
                if !self.left.contains(&read.offset) {
                    continue;
                }
                self.add_line(&read)?;
                self.left = self.left.split_off(&read.offset.saturating_add(1));
                if self.is_full() {
                    return Ok(());
                }
            }
        }
        self.left = self.left.split_off(&next);
        Ok(())
    }

    fn add_line(&mut self, read: &StampedRecord<'_>) -> Result<(), String> {
        let StampedRecord { offset, record, .. } = read;
        let length = |bytes: Option<&[u8]>| bytes.unwrap_or_default().len();
        let headers = record.headers().map(|header| header.key.len() + length(header.value) + HEADER_BYTES);
        let bytes = length(record.key) + length(record.value) + headers.sum::<usize>();
        let too_large = || format!("the record at offset {offset} needs more than {} MiB", RECORD_BYTES_MAX >> 20);
        if bytes > RECORD_BYTES_MAX {
            return Err(too_large());
        }
        let mut decoded_bytes = 0;
        let line = json_line(&self.led, read, self.types, |part| {
            let Some(decoding) = &mut self.decoding else { return Decoded::Plain };
            let decoded = decoding.decode(record, part, &[]);
            if let Decoded::Json { json, .. } = &decoded {
                decoded_bytes += json.len();
            }
            if decoded_bytes > RECORD_BYTES_MAX { Decoded::Plain } else { decoded }
        });
        if decoded_bytes > RECORD_BYTES_MAX {
            return Err(too_large());
        }
        if let Some(why) = self.decoding.as_ref().and_then(|decoding| decoding.hindrance.as_ref()) {
            return Err(format!("the record at offset {offset} was not decoded: {}", why.trim_end_matches('.')));
        }
        self.lines.text.extend([&line, "\n"]);
        Ok(())
    }
}

impl Page {
    pub(super) async fn download(&self, broker: &Broker, registry: &Registry, name: &str, query: &str) -> Answer {
        let image = broker.metadata.image();
        let Some(topic) = image.topic(name) else { return no_topic(name) };
        let Asked { partition, offsets, decodes, types } = Asked::parse(query)
            .map_err(|why| Error(StatusCode::BAD_REQUEST, format!("This download is not possible: {why}.")))?;
        let Some(facts) = topic.partition(partition) else {
            return refuse(StatusCode::NOT_FOUND, format!("Topic {name} has no partition {partition}."));
        };
        let unavailable = |why: String| {
            let why = format!("Partition {partition} was not read: {why}. Try again in a moment.");
            Error(StatusCode::SERVICE_UNAVAILABLE, why)
        };
        let found = facts.leader.and_then(|leader| Some((leader, self.address(broker, &image, leader)?)));
        let (leader, address) = found.ok_or_else(|| unavailable("it has no leader".into()))?;
        let Ok(Ok(turn)) = tokio::time::timeout(TURN_TIMEOUT, self.downloads.clone().acquire_owned()).await else {
            return Err(unavailable(format!("this node is busy with {DOWNLOADS_MAX} other downloads")));
        };
        let led =
            Led { id: LogId { topic: topic.id, partition }, topic: topic.name.clone(), leader: leader.0, epoch: -1 };
        let decoded = decoding::qualified(&image, topic).filter(|_| decodes).map(|topic| (registry.clone(), topic));
        let asked = offsets.len();
        let read = move |client: &mut Client| {
            let mut download = Download {
                led,
                left: offsets,
                types,
                decoding: decoded.map(|(registry, topic)| Decoding::new(registry, topic)),
                lines: Lines { text: String::new(), _turn: turn },
                deadline: Instant::now() + READ_FOR,
            };
            Ok(download.read(client)?.map(|()| (asked - download.left.len(), download.lines)))
        };
        let read = self.sampler.readers.ask(leader, &address, RECORDS_TIMEOUT, read).await.map_err(unavailable)?;
        let (done, lines) = read.map_err(|why| {
            let why =
                format!("Partition {partition} was not read: {why}. `chronik consume --json` prints its records.");
            Error(StatusCode::UNPROCESSABLE_ENTITY, why)
        })?;
        let mut response = protected(StatusCode::OK, "application/x-ndjson", String::new());
        *response.body_mut() = Bytes::from_owner(lines).into();
        response.headers_mut().insert(CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
        response.headers_mut().insert(DONE, done.into());
        Ok(response)
    }
}
