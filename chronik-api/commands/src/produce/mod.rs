//! `chronik produce TOPIC`: writes one record for each line of standard input or of a file.
//!
//! Lines end with LF or CRLF, which is not part of the record; nor is a byte order mark before the first line. With a key
//! separator, empty lines at the end are left out.
//!
//! Lines are collected in one batch per partition until it is large enough or no more input is available. So a pipe is
//! sent in large requests, and typed lines are sent immediately.
//!
//! **The command ends at the first line that cannot be written,** with its number. All lines before it have been written.
//!
//! - [`sender`]: sends batches, and finds the record because of which a broker refuses one.

mod sender;

use super::configs::{self, Owner};
use super::output::{Failure, print_json};
use super::{ClientArgs, unescaped};
use chronik_client::partitioner::partition_of_key;
use chronik_client::{To, Topic};
use chronik_core::batch::{Compression, HEADER_BYTES};
use chronik_core::text::is_utf16;
use clap::Args;
use sender::{Acks, Line, LineBatch, Sender};
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read, Write};
use std::path::PathBuf;

/// The uncompressed size at which a partition's batch is sent: much less than Kafka's default of `max.message.bytes`.
const BATCH_BYTES: usize = 512 << 10;

/// The size of all batches together at which they are sent, regardless of the number of partitions.
const REQUEST_BYTES: usize = 4 << 20;

/// The maximum length of a line, larger than brokers accept by default.
const LINE_BYTES_MAX: u64 = 64 << 20;

/// The maximum size of a record without its key and value.
const RECORD_OVERHEAD_BYTES: usize = 40;

#[derive(Args, Debug)]
pub struct ProduceArgs {
    topic: String,
    /// Read lines from a file instead of standard input
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Text between a record's key and its value, like : or \t; lines without it have no key
    #[arg(long, short, value_name = "TEXT", value_parser = unescaped)]
    key_separator: Option<String>,
    /// Write null for keys and values that are exactly this text. A null value deletes its key from a compacted topic
    #[arg(long, value_name = "TEXT")]
    null_marker: Option<String>,
    /// How to compress batches
    #[arg(long, short, value_enum, ignore_case = true, default_value_t = Codec::None)]
    compression: Codec,
    /// Which replicas must store a record before it counts as written
    #[arg(long, short, value_enum, ignore_case = true, default_value_t = Acks::All)]
    acks: Acks,
    /// Send everything to this partition
    #[arg(long, short)]
    partition: Option<i32>,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Codec {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl Codec {
    fn compression(self) -> Compression {
        match self {
            Self::None => Compression::None,
            Self::Gzip => Compression::Gzip,
            Self::Snappy => Compression::Snappy,
            Self::Lz4 => Compression::Lz4,
            Self::Zstd => Compression::Zstd,
        }
    }
}

pub fn run(args: ProduceArgs) -> Result<(), Failure> {
    let mut client = args.client.connect()?;
    let topic = Topic::new(&args.topic, &client.describe_topic(&args.topic, true)?);
    if let Some(partition) = args.partition.filter(|partition| !topic.leaders.contains_key(partition)) {
        let last = topic.leaders.len().saturating_sub(1);
        return Err(Failure::usage(format!("topic {} has no partition {partition}, only 0 to {last}", args.topic)));
    }
    // Without the right to ask for it, refused batches show what is too large.
    let names = Some(vec!["max.message.bytes".into()]);
    let limit = configs::describe(&mut client, To::Any, Owner::Topic(&args.topic), names, String::new);
    let limit = limit.ok().and_then(|configs| configs.first()?.value.as_ref()?.parse().ok());
    let (input, source): (Box<dyn Read>, String) = match &args.file {
        Some(path) => {
            let file =
                File::open(path).map_err(|why| Failure::failed(format!("cannot read {}: {why}", path.display())))?;
            (Box::new(file), path.display().to_string())
        }
        None => {
            if io::stdin().is_terminal() {
                writeln!(io::stderr(), "Each line is a record; end with Ctrl-D.")?;
            }
            (Box::new(io::stdin()), "standard input".into())
        }
    };
    let timeout = args.client.timeout;
    let sender = Sender::new(&mut client, topic, args.compression.compression(), args.acks, timeout);
    let mut producer = Producer {
        sender,
        source,
        separator: args.key_separator.map(String::into_bytes),
        null_marker: args.null_marker.map(String::into_bytes),
        batch_bytes: limit.unwrap_or(BATCH_BYTES).min(BATCH_BYTES),
        waiting: BTreeMap::new(),
        waiting_bytes: 0,
        fixed: args.partition,
        unkeyed_partition: 0,
        flushes: 0,
    };
    producer.choose_unkeyed_partition();
    let done = producer.lines(BufReader::with_capacity(256 << 10, input));
    // After a failure, too: it says how much was written.
    let written = &producer.sender.written;
    if args.client.json {
        let partitions = written.offsets.iter().map(|(partition, offset)| {
            let offset = (args.acks != Acks::None).then_some(offset);
            json!({ "partition": partition, "last_base_offset": offset })
        });
        let summary = json!({
            "topic": args.topic,
            "records": written.records,
            "bytes": written.bytes,
            "batches": written.batches,
            "partitions": partitions.collect::<Vec<_>>(),
        });
        print_json(&mut io::stdout().lock(), &summary)?;
    } else {
        // Standard error, so that the output of a pipeline is not changed.
        writeln!(io::stderr(), "topic {}: records {}, batches {}", args.topic, written.records, written.batches)?;
    }
    done
}

/// The state of producing lines.
struct Producer<'c> {
    sender: Sender<'c>,
    /// Where the lines come from, for errors.
    source: String,
    separator: Option<Vec<u8>>,
    null_marker: Option<Vec<u8>>,
    /// The size at which a batch is sent. A single longer line is a batch, too.
    batch_bytes: usize,
    /// The unsent batch of each partition.
    waiting: BTreeMap<i32, LineBatch>,
    waiting_bytes: usize,
    fixed: Option<i32>,
    /// The partition for records without a key, until the next batch: distributing single records would create batches
    /// with one record.
    unkeyed_partition: i32,
    flushes: usize,
}

impl Producer<'_> {
    fn lines(&mut self, mut input: BufReader<impl Read>) -> Result<(), Failure> {
        let mut line = Vec::new();
        // Files often end with empty lines. Where lines have keys, these are no records.
        let mut empty = 0;
        for number in 1.. {
            line.clear();
            let read = Read::by_ref(&mut input).take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
            let ended = line.last() == Some(&b'\n');
            let wrong = match read {
                Ok(0) => break,
                Ok(read) if !ended && read as u64 == LINE_BYTES_MAX => {
                    Some(format!("it is longer than {} MiB", LINE_BYTES_MAX >> 20))
                }
                Ok(_) if number == 1 && is_marked_utf16(&line) => {
                    Some("the text is in UTF-16. Convert it to UTF-8: iconv -f UTF-16 -t UTF-8".to_owned())
                }
                Ok(_) => None,
                Err(why) => Some(format!("it cannot be read: {why}")),
            };
            if let Some(why) = wrong {
                self.flush()?;
                return Err(Failure::failed(format!("line {number} of {} was not written: {why}", self.source)));
            }
            if ended {
                line.pop();
                // Files from Windows end lines with CRLF.
                line.pop_if(|last| *last == b'\r');
            }
            let text = if number == 1 { chronik_core::text::without_mark(&line) } else { &line };
            if text.is_empty() && self.separator.is_some() {
                empty += 1;
            } else {
                (number - empty..number).try_for_each(|number| self.record(number, b""))?;
                empty = 0;
                self.record(number, text)?;
            }
            if input.buffer().is_empty() {
                // The next read may block until the user types more.
                self.flush()?;
            }
        }
        self.flush()
    }

    fn record(&mut self, number: u64, line: &[u8]) -> Result<(), Failure> {
        let (key, value) = match self.separator.as_ref().and_then(|separator| split_once(line, separator)) {
            Some((key, value)) => (Some(key), value),
            None => (None, line),
        };
        let is_null = |field: &&[u8]| self.null_marker.as_deref() == Some(field);
        let (key, value) = (key.filter(|key| !is_null(key)), Some(value).filter(|value| !is_null(value)));
        let count = i32::try_from(self.sender.topic.leaders.len()).unwrap_or(i32::MAX).max(1);
        let partition = match (self.fixed, key) {
            (Some(fixed), _) => fixed,
            (None, Some(key)) => partition_of_key(key, count),
            (None, None) => self.unkeyed_partition,
        };
        let bytes = line.len() + RECORD_OVERHEAD_BYTES;
        let size = self.waiting.get(&partition).map_or(HEADER_BYTES, LineBatch::size_bytes);
        let is_full = size > HEADER_BYTES && size + bytes > self.batch_bytes;
        if is_full || self.waiting_bytes + bytes > REQUEST_BYTES {
            self.flush()?;
        }
        self.waiting.entry(partition).or_default().push(Line { number, bytes: line.len() }, key, value);
        self.waiting_bytes += bytes;
        Ok(())
    }

    fn flush(&mut self) -> Result<(), Failure> {
        if self.waiting.is_empty() {
            return Ok(());
        }
        self.waiting_bytes = 0;
        let sent = self.sender.send(std::mem::take(&mut self.waiting));
        if let Some(bytes) = self.sender.accepted_bytes {
            self.batch_bytes = self.batch_bytes.min(bytes);
        }
        self.flushes = self.flushes.wrapping_add(1);
        self.choose_unkeyed_partition();
        let Err(unwritten) = sent else { return Ok(()) };
        let (line, source) = (unwritten.line, &self.source);
        let fate = if unwritten.is_certain { "was not written" } else { "may not have been written" };
        let mut text = format!("line {line} of {source} {fate}: {}", unwritten.why);
        if line > 1 {
            text.push_str("\n  All lines before it were written.");
        }
        // Every line is a record.
        let later = self.sender.written.records.saturating_sub(line - 1);
        if later > 0 {
            text.push_str(&format!("\n  Lines after it that were written, to other partitions: {later}"));
        }
        Err(Failure::failed(text))
    }

    /// Partitions without a leader are left out, since they would have to be waited for.
    fn choose_unkeyed_partition(&mut self) {
        let leaders = &self.sender.topic.leaders;
        let led: Vec<i32> = leaders.iter().filter(|(_, leader)| **leader >= 0).map(|(at, _)| *at).collect();
        self.unkeyed_partition = led.get(self.flushes % led.len().max(1)).copied().unwrap_or(0);
    }
}

/// Whether the text begins with the byte order mark of UTF-16. Other binary data may begin with the same two bytes.
fn is_marked_utf16(text: &[u8]) -> bool {
    matches!(text.trim_ascii_end(), [0xff, 0xfe, rest @ ..] | [0xfe, 0xff, rest @ ..] if is_utf16(rest))
}

fn split_once<'l>(line: &'l [u8], separator: &[u8]) -> Option<(&'l [u8], &'l [u8])> {
    let at = line.windows(separator.len().max(1)).position(|window| window == separator)?;
    Some((&line[..at], &line[at + separator.len()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_split_at_the_first_separator() {
        assert_eq!(split_once(b"a::b::c", b"::"), Some((&b"a"[..], &b"b::c"[..])));
        assert_eq!(split_once(b"abc", b"::"), None);
        assert_eq!(split_once(b":", b":"), Some((&b""[..], &b""[..])));
    }
}
