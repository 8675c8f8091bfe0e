//! Turns JSON into keys and values of a registered schema, and text into what the serializers of Java write.

use crate::failure::Failure;
use crate::java_types::JavaType;
use crate::schema::registry::failure;
use chronik_core::batch::RecordOut;
use chronik_wire::schemas::decoder::{self, Format, Part, SchemaId};
use chronik_wire::schemas::encoder::{self, Edit};
use chronik_wire::schemas::{self, Answer, LATEST, Request, Source, subject};
use std::borrow::Cow;

/// The schema with which keys or values are encoded.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SchemaChoice {
    /// The default is that of the topic.
    pub subject: Option<String>,
    /// The default is the latest.
    pub version: Option<i32>,
    /// Of a Protobuf schema. The default is its first.
    pub message: Option<String>,
    pub id_in_header: bool,
    #[serde(skip)]
    pub avro_json: bool,
}

/// Why a [`SchemaChoice`] has no encoder.
pub enum Unloaded {
    Registry { subject: String, why: schemas::Error },
    Other(Failure),
}

impl From<Unloaded> for Failure {
    fn from(unloaded: Unloaded) -> Self {
        match unloaded {
            Unloaded::Registry { subject, why } => failure(format!("loading the schema of subject {subject}"))(why),
            Unloaded::Other(failure) => failure,
        }
    }
}

impl SchemaChoice {
    /// `context` is that of the topic's subjects.
    pub fn load(&self, registry: &mut dyn Source, context: &str, topic: &str, part: Part) -> Result<Encoder, Unloaded> {
        let subject = subject::referenced(context, &self.subject.clone().unwrap_or_else(|| part.subject(topic)));
        let version = self.version.unwrap_or(LATEST);
        let failed = |why| Unloaded::Registry { subject: subject.clone(), why };
        let request = Request::Version { subject: subject.clone(), version, deleted: false, serialized: false };
        let Answer::Schema(stored @ schemas::Schema { id: Some(number), .. }) =
            registry.ask(&request).map_err(failed)?
        else {
            return Err(Unloaded::Other(Failure::failed("the registry's answer has no id")));
        };
        let (_, schema) = decoder::load(registry, &subject, SchemaId::Number(number)).map_err(failed)?;
        let name = format!("version {} of {subject}", stored.version.unwrap_or(version));
        if self.message.is_some() && schema.format() != Format::Protobuf {
            let why = format!("{name} is {}, and only Protobuf has messages", schema.format());
            return Err(Unloaded::Other(Failure::usage(why)));
        }
        // Some registries have no guids.
        let guid = stored.guid.filter(|_| self.id_in_header).and_then(|guid| guid.parse().ok());
        let id = guid.map_or(SchemaId::Number(number), SchemaId::Guid);
        let encoder =
            encoder::Encoder { part, name, id, schema, message: self.message.clone(), takes_avro_json: self.avro_json };
        Ok(Encoder::Schema(Box::new(SchemaEncoder { encoder, is_in_header: self.id_in_header })))
    }
}

pub enum Encoder {
    Schema(Box<SchemaEncoder>),
    Type(JavaType),
}

impl Encoder {
    /// See [`encoder::Encoder::edit`]. An id that moves to or from the header counts as another schema.
    pub(super) fn edit(&self, stored: &[u8], header: Option<&[u8]>, edited: &[u8]) -> Result<Edit, String> {
        let edit = match self {
            Self::Schema(it) if it.is_in_header == header.is_some() => it.encoder.edit(stored, header, edited),
            Self::Schema(_) => Edit::OtherSchema,
            Self::Type(_) => Edit::Changed { drops_unknown_fields: false },
        };
        match self {
            Self::Schema(it) if edit != Edit::None => it.encoder.check_message(stored, header).map(|()| edit),
            _ => Ok(edit),
        }
    }
}

pub struct SchemaEncoder {
    encoder: encoder::Encoder,
    is_in_header: bool,
}

impl SchemaEncoder {
    pub fn format(&self) -> Format {
        self.encoder.schema.format()
    }

    /// Returns the key or value, and the value of its header.
    fn encode(&self, json: &[u8]) -> Result<(Vec<u8>, Option<Vec<u8>>), String> {
        let encoded = if self.is_in_header {
            self.encoder.encode_with_header(json).map(|(bytes, header)| (bytes, Some(header)))
        } else {
            self.encoder.encode(json).map(|bytes| (bytes, None))
        };
        let is_beginning = matches!(json.trim_ascii_end().last(), Some(b'{' | b'[' | b','));
        let hint = if is_beginning { "\n  Write each record on one line, as `jq -c` does." } else { "" };
        encoded.map_err(|why| why + hint)
    }
}

/// Bytes of the line, encoded ones, or null.
type Field<'r> = Option<Cow<'r, [u8]>>;

/// The parts of a record that encoders change.
pub struct Encoded<'r> {
    parts: [Field<'r>; 2],
    headers: Vec<(&'r [u8], Field<'r>)>,
}

impl Encoded<'_> {
    /// The key and the value.
    pub fn parts(&self) -> [Option<&[u8]>; 2] {
        self.parts.each_ref().map(Option::as_deref)
    }

    pub fn headers(&self) -> Vec<(&[u8], Option<&[u8]>)> {
        self.headers.iter().map(|(name, value)| (*name, value.as_deref())).collect()
    }
}

/// Encodes the key and the value, if they have an encoder. Null stays null. The error is a message for users.
pub fn record<'r>(encoders: [Option<&Encoder>; 2], record: &RecordOut<'r>) -> Result<Encoded<'r>, String> {
    let mut parts = [record.key, record.value].map(|part| part.map(Cow::Borrowed));
    let mut headers: Vec<_> = record.headers.iter().map(|(name, value)| (*name, value.map(Cow::Borrowed))).collect();
    for part in [Part::Key, Part::Value] {
        let Some(encoder) = encoders[part as usize] else { continue };
        // The header of a record that was read before would win over the new id.
        let name = part.header().as_bytes();
        headers.retain(|(other, _)| *other != name);
        let Some(text) = &parts[part as usize] else { continue };
        let (bytes, header) = match encoder {
            Encoder::Schema(encoder) => encoder.encode(text)?,
            Encoder::Type(of_type) => (of_type.write(text).map_err(|why| format!("its {} {why}", part.name()))?, None),
        };
        parts[part as usize] = Some(bytes.into());
        headers.extend(header.map(|value| (name, Some(value.into()))));
    }
    Ok(Encoded { parts, headers })
}
