//! Why a key or value is invalid, and the messages for the producer and the log.
//!
//! Clients show a record's message without the rest of the response, so each message names the topic. It never names another
//! subject of a schema, which the producer may have no right to see.

use chronik_core::batch::Record;
use chronik_core::metadata::topic_config::{SchemaRules, SubjectStrategy};
use chronik_schema::RecordError;
use chronik_schema::framing::{self, FramingError, KEY_HEADER, SchemaId, VALUE_HEADER};
use chronik_wire::schemas::subject;

/// The characters of a field's path and of a cause in a message. A response may have hundreds of messages.
const DETAIL_CHARS_MAX: usize = 300;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    pub fn name(self) -> &'static str {
        match self {
            Part::Key => "key",
            Part::Value => "value",
        }
    }

    /// The header that may hold its schema id.
    pub fn header(self) -> &'static [u8] {
        match self {
            Part::Key => KEY_HEADER.as_bytes(),
            Part::Value => VALUE_HEADER.as_bytes(),
        }
    }

    /// The subject with its context. `record` is the name of the record's type.
    pub fn subject(self, topic: &str, rules: &SchemaRules, record: &str) -> String {
        let rule = if self == Part::Key { rules.key } else { rules.value };
        let name = match rule.map(|rule| rule.strategy) {
            Some(SubjectStrategy::Record) => record.to_owned(),
            Some(SubjectStrategy::TopicRecord) => [topic, "-", record].concat(),
            Some(SubjectStrategy::Topic) | None => [topic, "-", self.name()].concat(),
        };
        subject::join(&rules.context, &name)
    }
}

#[derive(Debug)]
pub enum Flaw {
    Framing(FramingError),
    Unknown(SchemaId),
    /// No version of the topic's subject has the schema.
    Foreign(SchemaId),
    /// The strategy needs the name of the record's type.
    Nameless(SchemaId),
    /// The schema was imported, and this release cannot parse it.
    Unparsable(SchemaId),
    Payload(SchemaId, Box<RecordError>),
    /// The batch has more different schemas than this.
    TooManySchemas(usize),
    /// The record has more bytes than this after decompression.
    TooLarge(usize),
    /// A flaw with the id in the header, while the bytes begin like this id.
    TwoIds(Box<Flaw>, SchemaId),
}

impl Flaw {
    /// Records whether the header may be that of another record. Such a record stays invalid, because deserializers
    /// prefer the header.
    #[cold]
    pub(super) fn in_record(self, record: &Record<'_>, part: Part) -> Self {
        let header = record.headers().filter(|header| header.key == part.header()).last();
        let bytes = if part == Part::Key { record.key } else { record.value };
        match header.and_then(|header| header.value).and(bytes).map(framing::split) {
            Some(Ok((id, _))) => Flaw::TwoIds(Box::new(self), id),
            _ => self,
        }
    }

    /// The message for the producer.
    pub fn message(&self, part: Part, topic: &str, rules: &SchemaRules) -> String {
        format!("topic {topic} refuses the {}: {}", part.name(), self.cause(part, topic, rules))
    }

    /// The cause for the broker's log. Of a payload it has only the outermost field, since the rest may quote the record.
    pub(crate) fn for_log(&self, part: Part, topic: &str, rules: &SchemaRules) -> String {
        let cause = match self {
            Flaw::Payload(id, error) => match error.field.split(['.', '[']).next().unwrap_or_default() {
                "" => format!("it does not match schema {id}"),
                field => format!("it does not match schema {id} in field {field}"),
            },
            Flaw::TwoIds(flaw, _) => return format!("{}; {}", flaw.for_log(part, topic, rules), stale_header(part)),
            other => other.cause(part, topic, rules),
        };
        format!("a {} is invalid: {cause}", part.name())
    }

    fn cause(&self, part: Part, topic: &str, rules: &SchemaRules) -> String {
        let rule = if part == Part::Key { rules.key } else { rules.value };
        let subject = match rule.map(|rule| rule.strategy) {
            Some(SubjectStrategy::Topic) | None => format!("subject {}", part.subject(topic, rules, "")),
            Some(_) => format!("subject {}, where NAME is the name of its type", part.subject(topic, rules, "NAME")),
        };
        match self {
            Flaw::Framing(why) => format!("{why}; write it with a serializer that uses the schema registry"),
            Flaw::Unknown(id) => {
                format!("the registry has no schema {id}; use this cluster's registry, and a schema of {subject}")
            }
            Flaw::Foreign(id) => {
                format!("schema {id} is not a version of {subject}, or was deleted there; register it")
            }
            Flaw::Nameless(id) => format!(
                "schema {id} gives it no name, which the topic's subject strategy needs; use an Avro record, a Protobuf \
                 message that the schema has, or a JSON Schema with a title"
            ),
            Flaw::Unparsable(id) => format!("schema {id} was imported, and cannot be parsed; register a valid version"),
            Flaw::Payload(id, error) => {
                let field = if error.field.is_empty() { "" } else { " in field " };
                format!(
                    "it does not match schema {id}{field}{:.DETAIL_CHARS_MAX$}: {:.DETAIL_CHARS_MAX$}",
                    error.field, error.cause
                )
            }
            Flaw::TwoIds(flaw, id) => {
                format!("{}; it also begins like the id {id}: {}", flaw.cause(part, topic, rules), stale_header(part))
            }
            Flaw::TooManySchemas(max) => {
                format!("its batch has more than {max} different schemas; send smaller batches")
            }
            Flaw::TooLarge(max_bytes) => format!(
                "the record decompresses to more than limits.inflated_batch_bytes, which is {max_bytes}, so it cannot be validated"
            ),
        }
    }
}

fn stale_header(part: Part) -> String {
    format!("the header {} wins, so remove it if it was copied from another record", part.header().escape_ascii())
}
