//! `chronik produce TOPIC`: writes one record for each line of standard input or of a file, or one for all of it.
//!
//! Lines end with LF or CRLF, which is not part of the record; nor is a byte order mark before the first line. With a key
//! separator, empty lines at the end are left out.
//!
//! Lines are collected until their batches are large enough or no more input is available. So a pipe is sent in large
//! requests, and typed lines are sent immediately.
//!
//! **The command ends at the first line that cannot be written,** with its number. All lines before it have been written.
//!
//! - [`chronik_admin::produce`]: parses JSON lines, and encodes keys and values.
//! - [`encode`]: the flags for schemas and Java types. [`letters`]: turns dead letters into their records.
//! - [`source`]: the input and its pauses. [`stop`]: signals.

mod encode;
pub mod letters;
mod source;
mod stop;

use super::{ClientArgs, output, unescaped};
use chronik_admin::failure::{self, Failure};
use chronik_admin::hints::explained;
use chronik_admin::produce::encode::Encoder;
use chronik_admin::produce::json;
use chronik_admin::values;
use chronik_client::Client;
use chronik_client::producer::{Acks, Origin, Producer, Unwritten};
use chronik_core::batch::{Compression, RecordOut};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::Uuid;
use chronik_wire::schemas::encoder::Edit;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use encode::SchemaArgs;
use serde_json::json;
use source::Source;
use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::path::PathBuf;
use std::rc::Rc;

/// The maximum length of a line or of a whole input, larger than brokers accept by default.
const LINE_BYTES_MAX: u64 = 64 << 20;

#[derive(Args, Debug)]
pub struct ProduceArgs {
    /// The topic to write to
    topic: String,
    /// Read from a file instead of standard input
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    /// What the input contains
    #[arg(long, value_name = "FORM", value_enum, ignore_case = true, default_value_t = Input::Text)]
    input: Input,
    /// Text between a record's key and its value, like : or \t; lines without it have no key
    #[arg(long, short, value_name = "TEXT", value_parser = unescaped)]
    key_separator: Option<String>,
    /// Give every record this key
    #[arg(long, value_name = "TEXT", conflicts_with = "key_separator")]
    record_key: Option<String>,
    /// Add a header to every record; without =VALUE its value is null; repeatable
    #[arg(long, short = 'H', value_name = "NAME=VALUE")]
    header: Vec<String>,
    /// Give every record this time, like now, 2026-05-01T08:00:00Z, 10m (ago) or milliseconds since 1970
    #[arg(long, value_name = "TIME")]
    timestamp: Option<String>,
    /// Write null for keys and values that are exactly this text. A null value deletes its key from a compacted topic
    #[arg(long, value_name = "TEXT")]
    null_marker: Option<String>,
    /// How to compress batches
    #[arg(long, short, ignore_case = true, default_value = "none", value_parser = codec())]
    compression: Compression,
    /// Which replicas must store a record before it counts as written
    #[arg(long, short, value_enum, ignore_case = true, default_value_t = Replicas::All)]
    acks: Replicas,
    /// Send everything to this partition
    #[arg(long, short, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// With --input json: send each record to the partition that its line names
    #[arg(long, conflicts_with = "partition")]
    keep_partitions: bool,
    /// With --input json: copy dead letters as they are. Otherwise each is replayed: the record that has failed is written
    #[arg(long)]
    keep_dead_letters: bool,
    /// With --input json: write the stored bytes of lines that also have key_decoded or value_decoded
    #[arg(long)]
    ignore_decoded: bool,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    schemas: SchemaArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Input {
    /// In each line a value, or a key and a value with --key-separator
    Text,
    /// In each line a record as `chronik consume --json` prints it
    Json,
    /// The value of one record, with all its bytes and line ends
    Whole,
}

fn codec() -> impl TypedValueParser<Value = Compression> {
    let known = |name: &str| Compression::ALL.into_iter().find(|codec| codec.name().eq_ignore_ascii_case(name));
    PossibleValuesParser::new(Compression::ALL.map(Compression::name))
        .try_map(move |name| known(&name).ok_or("no codec"))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Replicas {
    /// None: records may be lost without an error
    #[value(name = "0")]
    None,
    /// The leader
    #[value(name = "1")]
    Leader,
    /// All in-sync replicas
    #[value(name = "all")]
    All,
}

impl ProduceArgs {
    /// Refuses options that would have no effect on this form of input.
    fn check(&self) -> Result<(), Failure> {
        let wrong = match self.input {
            Input::Json if self.key_separator.is_some() => "--key-separator is for text. In JSON, write the field key",
            Input::Json if self.null_marker.is_some() => "--null-marker is for text. In JSON, write null",
            Input::Whole if self.key_separator.is_some() => "--key-separator is for lines. Use --record-key",
            Input::Whole if self.null_marker.is_some() => "--null-marker is for lines. Leave out --input whole",
            Input::Whole if self.schemas.has_key() && self.record_key.is_none() => {
                "--key-schema needs a key: add --record-key"
            }
            Input::Whole if self.schemas.has_key_type() && self.record_key.is_none() => {
                "--key-type needs a key: add --record-key"
            }
            Input::Text if self.schemas.has_key_type() && self.key_separator.is_none() && self.record_key.is_none() => {
                "--key-type needs keys: add --key-separator, --record-key or --input json"
            }
            Input::Text | Input::Whole if self.keep_partitions => {
                "--keep-partitions needs --input json: text names no partitions"
            }
            Input::Text | Input::Whole if self.ignore_decoded => "--ignore-decoded needs --input json",
            Input::Text | Input::Whole if self.keep_dead_letters => {
                "--keep-dead-letters needs --input json: text has no headers"
            }
            Input::Text if self.schemas.has_key() && self.key_separator.is_none() && self.record_key.is_none() => {
                "--key-schema needs keys: add --key-separator, --record-key or --input json"
            }
            _ => return Ok(()),
        };
        Err(Failure::usage(wrong))
    }

    fn producer(&self, client: &mut Client) -> Result<Producer, Failure> {
        let acks = match self.acks {
            Replicas::None => Acks::None,
            Replicas::Leader => Acks::Leader,
            Replicas::All => Acks::All,
        };
        let producer = Producer::new(client, &self.topic, true, self.compression, acks)?;
        producer.topic().clone().keep(self.partition.as_slice()).map_err(Failure::usage)?;
        Ok(producer)
    }
}

pub fn run(args: ProduceArgs) -> Result<(), Failure> {
    // The producer may create the topic, so everything else is checked before it.
    args.check()?;
    let time = args.timestamp.as_deref().map(|text| values::any_time(text, values::now_ms())).transpose();
    let timestamp = time.map_err(|why| Failure::usage(format!("--timestamp: {why}")))?.map(Timestamp);
    let headers: Vec<_> = args.header.iter().map(|text| header(text)).collect();
    let fixed =
        RecordOut { timestamp, key: args.record_key.as_deref().map(str::as_bytes), value: None, headers: &headers };
    let input = Source::open(args.file.as_deref())?;
    let encoders = Rc::new(args.schemas.encoders(&args.topic, &args.client)?);
    let mut client = args.client.connect_current_or_any()?;
    let is_whole = args.input == Input::Whole;
    if args.file.is_none() && io::stdin().is_terminal() {
        failure::note(&format!(
            "{} is a record; end with Ctrl-D.",
            if is_whole { "The whole text" } else { "Each line" }
        ));
    }
    let whole = is_whole.then(|| input.whole(LINE_BYTES_MAX)).transpose()?;
    let producer = args.producer(&mut client)?;
    let (topic_id, source) = (producer.topic().id, input.name.clone());
    let mut lines = Lines {
        args: &args,
        fixed,
        encoders,
        client,
        producer,
        source,
        topic_id,
        has_warned: false,
        has_new_key: false,
    };
    input.stop_at_signals()?;
    let done = match whole {
        Some(value) => lines.whole(&value),
        None => lines.read(BufReader::with_capacity(256 << 10, input)),
    };
    // After a failure, too: it says how much was written.
    let written = lines.producer.written();
    let printed = if args.client.json {
        let partitions = written.offsets.iter().map(|(partition, offset)| {
            let offset = (args.acks != Replicas::None).then_some(offset);
            json!({ "partition": partition, "last_base_offset": offset })
        });
        let summary = json!({
            "topic": args.topic,
            "records": written.records,
            "bytes": written.bytes,
            "batches": written.batches,
            "partitions": partitions.collect::<Vec<_>>(),
        });
        output::json(summary)
    } else {
        // Standard error, so that the output of a pipeline is not changed.
        failure::note(&format!("topic {}: records {}, batches {}", args.topic, written.records, written.batches));
        Ok(())
    };
    done?;
    stop::end_if_stopped();
    printed
}

/// The state of producing lines.
struct Lines<'a> {
    args: &'a ProduceArgs,
    /// The key, the time and the headers that the options give to every record.
    fixed: RecordOut<'a>,
    /// Of the key and of the value.
    encoders: Rc<[Option<Encoder>; 2]>,
    client: Client,
    producer: Producer,
    /// Where the lines come from, for errors.
    source: String,
    topic_id: Uuid,
    /// A line without the separator, or in JSON with an unlikely time, was reported.
    has_warned: bool,
    /// A key that gets another schema was reported.
    has_new_key: bool,
}

impl Lines<'_> {
    fn whole(&mut self, value: &[u8]) -> Result<(), Failure> {
        let value = if self.encoders[1].is_some() { chronik_core::text::without_bom(value) } else { value };
        self.record(1, value)?;
        self.flush()
    }

    fn read(&mut self, mut input: BufReader<Source>) -> Result<(), Failure> {
        let mut line = Vec::new();
        // Files often end with empty lines. Where lines have keys, these are no records.
        let mut empty = 0;
        for number in 1.. {
            line.clear();
            let read = loop {
                match Read::by_ref(&mut input).take(LINE_BYTES_MAX - line.len() as u64).read_until(b'\n', &mut line) {
                    // The rest of this line may take any time.
                    Err(why) if why.kind() == io::ErrorKind::WouldBlock => self.flush()?,
                    read => break read.map(|_| line.len()),
                }
            };
            let ended = line.last() == Some(&b'\n');
            match read {
                Ok(read) if !ended && stop::is_stopped() => {
                    self.flush()?;
                    let fate = if read == 0 { "was not read" } else { "was read only in part, and not written" };
                    failure::note(&format!("chronik: {}", self.describe(number, fate, "a signal stopped the command")));
                    break;
                }
                Ok(0) => break,
                Ok(read) if !ended && read as u64 == LINE_BYTES_MAX => {
                    return self.refuse(number, &format!("it is longer than {} MiB", LINE_BYTES_MAX >> 20));
                }
                Ok(_) if number == 1 && is_marked_utf16(&line) => {
                    return self.refuse(number, "the text is in UTF-16. Convert it to UTF-8: iconv -f UTF-16 -t UTF-8");
                }
                Ok(_) => {}
                Err(why) => return self.refuse(number, &format!("it cannot be read: {why}")),
            }
            if ended {
                line.pop();
                // Files from Windows end lines with CRLF.
                line.pop_if(|last| *last == b'\r');
            }
            let text = if number == 1 { chronik_core::text::without_bom(&line) } else { &line };
            if self.args.input == Input::Json {
                self.json_record(number, text)?;
            } else if text.trim_ascii().is_empty() && self.encoders[1].is_some() {
                // Empty text is neither JSON nor a number.
            } else if text.is_empty() && self.args.key_separator.is_some() {
                empty += 1;
            } else {
                (number - empty..number).try_for_each(|number| self.record(number, b""))?;
                empty = 0;
                self.record(number, text)?;
            }
        }
        self.flush()
    }

    fn record(&mut self, number: u64, line: &[u8]) -> Result<(), Failure> {
        let separator = self.args.key_separator.as_deref();
        let (key, value) = match separator.and_then(|separator| split_once(line, separator.as_bytes())) {
            Some((key, value)) => (Some(key), value),
            None => (None, line),
        };
        if let Some(separator) = separator.filter(|_| key.is_none() && !std::mem::replace(&mut self.has_warned, true)) {
            let source = &self.source;
            failure::note(&format!(
                "chronik: warning: line {number} of {source} lacks the separator {separator:?}, so its record has no key. \
                 Further such lines are not reported.\n  \
                 -k names the text between key and value. --record-key gives all records one key."
            ));
        }
        let is_null = |field: &&[u8]| self.args.null_marker.as_deref().map(str::as_bytes) == Some(field);
        let (key, value) = (key.filter(|key| !is_null(key)), Some(value).filter(|value| !is_null(value)));
        let record = RecordOut { key: self.fixed.key.or(key), value, ..self.fixed };
        let encoders = self.encoders.clone();
        let origin = Origin { number, bytes: line.len() };
        self.push(self.args.partition, &record, encoders.each_ref().map(Option::as_ref), origin)
    }

    fn json_record(&mut self, number: u64, line: &[u8]) -> Result<(), Failure> {
        if line.trim_ascii().is_empty() {
            return Ok(());
        }
        let encoders = self.encoders.clone();
        let mut read = json::Record::parse(line).and_then(|read| match self.args.ignore_decoded {
            true => read.without_decoded(),
            false => read.with_decoded(line, &encoders),
        });
        if !self.args.keep_dead_letters {
            let state_of = |original: &chronik_admin::produce::letters::Original| {
                original.state(&mut self.client, self.producer.topic())
            };
            read = read.and_then(|read| letters::replayed(read, &self.args.topic, state_of));
        }
        let read = match read {
            Ok(read) if self.args.keep_partitions && read.partition.is_none() => {
                return self.refuse(number, "it lacks the field partition, which --keep-partitions needs");
            }
            Ok(read) if read.edits.contains(&Some(Edit::Changed { drops_unknown_fields: true })) => {
                let why = "it has fields that its schema lacks, and the edited copy would lose them. To accept that, remove \
                           the stored bytes from the line: value or value_hex, or key or key_hex";
                return self.refuse(number, why);
            }
            Ok(read) => read,
            Err(why) => return self.refuse(number, &why),
        };
        if read.edits[0] == Some(Edit::OtherSchema) && !std::mem::replace(&mut self.has_new_key, true) {
            let source = &self.source;
            failure::note(&format!(
                "chronik: warning: line {number} of {source}: the key gets another schema id, so it is another key. Further \
                 such lines are not reported.\n  To keep its bytes, remove key_decoded, and leave out --key-schema."
            ));
        }
        if let (None, Some(Timestamp(time))) = (self.fixed.timestamp, read.timestamp)
            && let Some(doubt) = values::doubt_about_time(time)
            && !std::mem::replace(&mut self.has_warned, true)
        {
            let source = &self.source;
            failure::note(&format!(
                "chronik: warning: line {number} of {source}: timestamp_ms {time} {doubt}. Retention counts from this time. \
                 Further such lines are not reported.\n  \
                 Write milliseconds since 1970, or use --timestamp."
            ));
        }
        let own = read.headers.iter().map(|(name, value)| (&name[..], value.as_deref()));
        let headers: Vec<_> = own.chain(self.fixed.headers.iter().copied()).collect();
        let record = RecordOut {
            timestamp: self.fixed.timestamp.or(read.timestamp),
            key: self.fixed.key.or(read.key.as_deref()),
            value: read.value.as_deref(),
            headers: &headers,
        };
        let partition = if self.args.keep_partitions { read.partition } else { self.args.partition };
        let mut needed = read.needed(&encoders);
        if self.fixed.key.is_some() {
            needed[0] = encoders[0].as_ref();
        }
        self.push(partition, &record, needed, Origin { number, bytes: line.len() })
    }

    fn push(
        &mut self,
        partition: Option<i32>,
        record: &RecordOut<'_>,
        encoders: [Option<&Encoder>; 2],
        origin: Origin,
    ) -> Result<(), Failure> {
        let pushed = if encoders.iter().all(Option::is_none) {
            self.producer.push(&mut self.client, partition, record, origin)
        } else {
            let encoded = match chronik_admin::produce::encode::record(encoders, record) {
                Ok(encoded) => encoded,
                Err(why) => return self.refuse(origin.number, &why),
            };
            let ([key, value], headers) = (encoded.parts(), encoded.headers());
            let record = RecordOut { key, value, headers: &headers, ..*record };
            self.producer.push(&mut self.client, partition, &record, origin)
        };
        pushed.map_err(|unwritten| self.failure(&unwritten))
    }

    fn flush(&mut self) -> Result<(), Failure> {
        let flushed = self.producer.flush(&mut self.client);
        let topic = self.producer.topic();
        if std::mem::replace(&mut self.topic_id, topic.id) != topic.id {
            let name = &topic.name;
            failure::note(&format!(
                "chronik: warning: topic {name} was deleted and created again. Later lines go to the new topic."
            ));
        }
        flushed.map_err(|unwritten| self.failure(&unwritten))
    }

    /// Writes the lines before one that is no record, and fails.
    fn refuse(&mut self, number: u64, why: &str) -> Result<(), Failure> {
        self.flush()?;
        Err(Failure::failed(self.describe(number, "was not written", why)))
    }

    fn failure(&self, unwritten: &Unwritten) -> Failure {
        let fate = if unwritten.is_certain { "was not written" } else { "may not have been written" };
        let mut text = self.describe(unwritten.number, fate, &explained(&unwritten.why));
        if unwritten.later > 0 {
            let later = chronik_admin::text::counted(unwritten.later as usize, "later line");
            text.push_str(&format!("\n  {later} reached other partitions. Sending the rest again creates duplicates."));
        }
        Failure::failed(text)
    }

    fn describe(&self, number: u64, fate: &str, why: &str) -> String {
        if self.args.input == Input::Whole {
            return format!("{} {fate}: {why}", self.source);
        }
        let before = match self.args.acks {
            _ if number == 1 => "",
            Replicas::None => "\n  All lines before it were sent. With --acks 0, some of them may be lost.",
            _ => "\n  All lines before it were written.",
        };
        format!("line {number} of {} {fate}: {why}{before}", self.source)
    }
}

/// The name and the value of `NAME=VALUE` or `NAME`.
fn header(text: &str) -> (&[u8], Option<&[u8]>) {
    text.split_once('=').map_or((text.as_bytes(), None), |(name, value)| (name.as_bytes(), Some(value.as_bytes())))
}

/// Whether the text begins with the byte order mark of UTF-16. Other binary data may begin with the same two bytes.
fn is_marked_utf16(text: &[u8]) -> bool {
    let ([0xff, 0xfe, rest @ ..] | [0xfe, 0xff, rest @ ..]) = text.trim_ascii_end() else { return false };
    rest.iter().filter(|byte| **byte == 0).count() * 3 > rest.len()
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
