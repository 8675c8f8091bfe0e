//! Writes a record, sends a stored one again, and returns a dead letter.
//!
//! A stored record is named by its position, and read again as the same person. The browser may have seen only a part of it.
//! A record of an aborted or undecided transaction is not sent, because its copy would be committed.

use super::{Change, Done, Error, Work};
use crate::page::decoding::Blocking;
use crate::page::schemas::{Registry, context_of};
use crate::page::stored::{self, Taker};
use chronik_admin::failure::Failure;
use chronik_admin::java_types::JavaType;
use chronik_admin::produce::encode::{Encoder, SchemaChoice, Unloaded};
use chronik_admin::produce::letters::{Original, is_own_header};
use chronik_admin::produce::one::{Content, NotWritten};
use chronik_client::uncommitted::Uncommitted;
use chronik_client::{Client, Topic};
use chronik_core::batch::Batch;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::ErrorCode;
use chronik_wire::compression::records::StampedRecord;
use chronik_wire::schemas::decoder::Part;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fmt;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WriteRecord {
    topic: String,
    /// Without it, the key chooses one.
    partition: Option<i32>,
    /// A line of `chronik produce --input json`.
    line: String,
    key: Option<Encoding>,
    value: Option<Encoding>,
}

/// How the text of a key or a value becomes its bytes.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Encoding {
    Type(JavaType),
    Schema(SchemaChoice),
}

impl Change for WriteRecord {
    fn resource(&self) -> (&'static str, String) {
        Resource::Topic(&self.topic).type_and_name()
    }

    fn audited_error(&self, error: &Error) -> String {
        without_record(error)
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error> {
        let encoders = [self.encoder(work, Part::Key, &self.key)?, self.encoder(work, Part::Value, &self.value)?];
        let content = Content::of_line(self.line.as_bytes(), &encoders).map_err(invalid_record)?;
        write(work.client()?, &content, &self.topic, self.partition)
    }
}

impl WriteRecord {
    fn encoder(&self, work: &Work, part: Part, encoding: &Option<Encoding>) -> Result<Option<Encoder>, Error> {
        let choice = match encoding {
            None => return Ok(None),
            Some(Encoding::Type(of_type)) => return Ok(Some(Encoder::Type(*of_type))),
            Some(Encoding::Schema(choice)) => choice,
        };
        let image = work.broker.metadata.image();
        // An error names the context, which would tell of a topic that the person may not see.
        let topic = Resource::Topic(&self.topic);
        if work.person.as_ref().is_some_and(|person| !person.allows(&work.broker.security, Operation::Write, topic)) {
            return Err(Error::Denied(format!("You lack the right Write on topic {}.", self.topic)));
        }
        let mut registry = Blocking::new(Registry::of(&work.broker, work.asker()));
        match choice.load(&mut registry, context_of(&image, &self.topic), &self.topic, part) {
            Ok(encoder) => Ok(Some(encoder)),
            Err(Unloaded::Registry { why, .. }) if why.status() == 403 => Err(Error::Denied(why.message)),
            Err(unloaded) => Err(Failure::from(unloaded).into()),
        }
    }
}

fn invalid_record(why: impl fmt::Display) -> Error {
    Error::Invalid(format!("The record was not written: {why}"))
}

/// Messages about an invalid record may quote it.
fn without_record(error: &Error) -> String {
    if matches!(error, Error::Invalid(_)) { "the record is invalid".into() } else { error.to_string() }
}

fn write(client: &mut Client, content: &Content, topic: &str, partition: Option<i32>) -> Result<Done, Error> {
    match content.write(client, topic, partition) {
        Ok((partition, offset)) => {
            let done = Done::new(format!("The record has offset {offset} in partition {partition} of {topic}."));
            Ok(done.with_data(json!({ "partition": partition, "offset": offset })))
        }
        Err(NotWritten { why, is_certain: false }) => Err(Error::Unknown(why.to_string())),
        Err(NotWritten { why, .. }) if why.code() == Some(ErrorCode::INVALID_RECORD) => Err(invalid_record(why)),
        Err(NotWritten { why, .. }) => Err(why.into()),
    }
}

/// A record that the browser has shown.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Position {
    topic: String,
    partition: i32,
    offset: i64,
    /// As JavaScript has it. A topic that was created again has other records at the same offsets.
    timestamp: f64,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}:{}", self.topic, self.partition, self.offset)
    }
}

impl Position {
    fn read(&self, client: &mut Client) -> Result<Content, Error> {
        match find(client, &self.topic, self.partition, self.offset)? {
            Some(found) if found.timestamp_ms as f64 == self.timestamp => found.committed(),
            _ => Err(Error::Failed(format!("Nothing was sent: the record {self} has been deleted."))),
        }
    }
}

struct Found {
    content: Content,
    timestamp_ms: i64,
    /// Otherwise the producer has chosen the timestamp, and it proves nothing.
    is_append_time: bool,
    state: Option<Uncommitted>,
}

impl Found {
    fn committed(self) -> Result<Content, Error> {
        let why = match self.state {
            None => return Ok(self.content),
            Some(Uncommitted::Aborted) => {
                "The record's transaction was aborted, and a copy would be a committed record"
            }
            Some(Uncommitted::Undecided) => {
                "The record's transaction, or an earlier one, is open. Try again when it has ended"
            }
        };
        Err(Error::Failed(format!("Nothing was sent. {why}.")))
    }
}

#[derive(Default)]
struct Finder {
    is_append_time: bool,
    found: Option<Found>,
}

impl Taker for Finder {
    fn begin(&mut self, batch: &Batch) {
        self.is_append_time = batch.header.attributes.is_log_append_time();
    }

    fn take(&mut self, read: &StampedRecord<'_>, state: Option<Uncommitted>) -> Result<(), String> {
        let content = Content::of_stored(&read.record);
        self.found =
            Some(Found { content, timestamp_ms: read.timestamp_ms, is_append_time: self.is_append_time, state });
        Ok(())
    }
}

fn find(client: &mut Client, topic: &str, partition: i32, offset: i64) -> Result<Option<Found>, Error> {
    let mut described = Topic::new(topic, &client.describe_topic(topic, false)?);
    described.keep(&[partition]).map_err(Error::Failed)?;
    let mut finder = Finder::default();
    for led in described.partitions() {
        stored::read(client, &led, &mut BTreeSet::from([offset]), &mut finder)?
            .map_err(|why| Error::Failed(format!("Nothing was sent: {why}. The command can send it.")))?;
    }
    Ok(finder.found)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SendRecord {
    record: Position,
    topic: String,
    /// Without it, the key chooses one.
    partition: Option<i32>,
}

impl Change for SendRecord {
    fn resource(&self) -> (&'static str, String) {
        Resource::Topic(&self.topic).type_and_name()
    }

    fn target(&self) -> String {
        format!("{} to {}", self.record, self.topic)
    }

    fn audited_error(&self, error: &Error) -> String {
        without_record(error)
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error> {
        let client = work.client()?;
        let content = self.record.read(client)?;
        write(client, &content, &self.topic, self.partition)
    }
}

/// Sends the record of a dead letter to the partition that the letter names.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReturnLetter {
    letter: Position,
    /// The target that the user has seen. Every writer of the letter's topic can name any topic in a letter.
    topic: String,
    /// As the preview has said.
    is_original: Option<bool>,
}

/// What is sent for a letter.
struct Returned {
    content: Content,
    partition: i32,
    /// Otherwise it is the copy in the letter.
    is_original: bool,
    warnings: Vec<String>,
}

const NOT_COMPARED: &str =
    "The letter has no copy of the value to compare. If its topic was created again, this may be another record.";
const LATER: &str = "The record's timestamp is later than the letter. Either its producer's clock was ahead, or it is another \
                     record. Look at the record before you return it.";
const NULL_VALUE: &str = "Its value is null. In a compacted topic, that deletes the records of its key.";

impl ReturnLetter {
    fn plan(&self, client: &mut Client) -> Result<Returned, Error> {
        let mut letter = self.letter.read(client)?;
        let Some(Original { topic, partition, offset }) = Original::named_by(&letter.headers) else {
            return Err(Error::Failed(format!("{} is no dead letter: its headers name no record.", self.letter)));
        };
        if topic != self.topic {
            return Err(Error::Failed(format!("Nothing was sent: the letter does not name topic {}.", self.topic)));
        }
        // Without the topic, the copy cannot be returned either.
        client.describe_topic(&topic, false)?;
        // A letter without a time has -1.
        let is_later =
            |found: &Found| letter.value.is_none() && (0.0..found.timestamp_ms as f64).contains(&self.letter.timestamp);
        let blocker = match find(client, &topic, partition, offset) {
            Ok(Some(found)) if !is_letter_of(&letter, &found.content) => "Another record is at the original's offset",
            Ok(Some(found)) if found.is_append_time && is_later(&found) => {
                "The record at the original's offset is later than the letter"
            }
            Ok(Some(found)) => {
                let warnings = [
                    (is_later(&found), LATER),
                    (letter.value.is_none(), NOT_COMPARED),
                    (found.content.value.is_none(), NULL_VALUE),
                ];
                let warnings = warnings.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned());
                return Ok(Returned {
                    content: found.committed()?,
                    partition,
                    is_original: true,
                    warnings: warnings.collect(),
                });
            }
            Ok(None) => "The original record has been deleted",
            Err(Error::Denied(_)) => "You lack the right Read for the original record",
            Err(other) => return Err(other),
        };
        // A letter with only a key may be that of a record that was too large.
        if letter.value.is_none() {
            return Err(Error::Failed(format!(
                "This letter cannot be returned. {blocker}, and the letter has no copy of its value. Letters have copies if \
                 their group has errors.deadletterqueue.copy.record.enable=true."
            )));
        }
        letter.headers.retain(|(name, _)| !is_own_header(name));
        let warnings =
            vec![format!("{blocker}. The copy lacks the original's headers if a release before 0.6.0 has written it.")];
        Ok(Returned { content: letter, partition, is_original: false, warnings })
    }
}

/// Whether a record has what the letter has copied. A topic that was created again has other records at the same offsets.
fn is_letter_of(letter: &Content, record: &Content) -> bool {
    (letter.key.is_none() || letter.key == record.key) && (letter.value.is_none() || letter.value == record.value)
}

impl Change for ReturnLetter {
    fn resource(&self) -> (&'static str, String) {
        Resource::Topic(&self.topic).type_and_name()
    }

    fn target(&self) -> String {
        let sent = if self.is_original == Some(true) { "the original" } else { "the copy" };
        format!("{sent} of {} to {}", self.letter, self.topic)
    }

    fn audited_error(&self, error: &Error) -> String {
        without_record(error)
    }

    fn preview(&self, work: &mut Work) -> Result<Value, Error> {
        let Returned { is_original, warnings, .. } = self.plan(work.client()?)?;
        Ok(json!({ "is_original": is_original, "warnings": warnings }))
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error> {
        let client = work.client()?;
        let Returned { content, partition, is_original, .. } = self.plan(client)?;
        if self.is_original != Some(is_original) {
            let why = "Nothing was sent: the record to send is not that of the preview. Open the dialog again.";
            return Err(Error::Failed(why.into()));
        }
        let written = write(client, &content, &self.topic, Some(partition))?;
        Ok(Done { done: format!("{} The letter stays in {}.", written.done, self.letter.topic), ..written })
    }
}
