//! `chronik produce --schema`: turns JSON into keys and values of a registered schema, with its id. `--key-type` and
//! `--value-type`: turn text into what the serializers of Java write.

use crate::ClientArgs;
use crate::java_types::JavaType;
use crate::output::Failure;
use crate::schema::address::{AddressArgs, REGISTRY};
use crate::schema::registry::{Registry, failure};
use crate::schema::{contexts, version};
use chronik_client::schemas::decoder::{self, Format, Part, SchemaId};
use chronik_client::schemas::encoder::Edit;
use chronik_client::schemas::{self, Answer, LATEST, Request, Source, code, encoder, subject};
use chronik_core::batch::RecordOut;
use clap::Args;
use std::borrow::Cow;
use std::path::Path;

#[derive(Args, Debug)]
#[command(next_help_heading = "Schemas and types")]
pub(super) struct SchemaArgs {
    /// Values are JSON: encode them with the schema of this subject [default: TOPIC-value]
    #[arg(long, value_name = "SUBJECT")]
    schema: Option<Option<String>>,
    /// The version of that subject [default: latest]
    #[arg(long, value_name = "NUMBER", requires = "schema", value_parser = version)]
    schema_version: Option<i32>,
    /// The message of a Protobuf schema [default: its first]
    #[arg(long, value_name = "NAME", requires = "schema")]
    message: Option<String>,
    /// The same for keys [default: TOPIC-key]
    #[arg(long, value_name = "SUBJECT")]
    key_schema: Option<Option<String>>,
    /// The version of the subject for keys [default: latest]
    #[arg(long, value_name = "NUMBER", requires = "key_schema", value_parser = version)]
    key_schema_version: Option<i32>,
    /// The message of a Protobuf schema for keys [default: its first]
    #[arg(long, value_name = "NAME", requires = "key_schema")]
    key_message: Option<String>,
    /// Name the schema in a header, by its guid, instead of before the key or value
    #[arg(long)]
    id_in_header: bool,
    /// The input is Avro's own JSON, as Avro's libraries write it: a text for a decimal holds its bytes, and no number
    #[arg(long)]
    avro_json: bool,
    /// Write keys as this type of Java's serializers
    #[arg(long, value_name = "TYPE", value_enum, ignore_case = true, conflicts_with = "key_schema")]
    key_type: Option<JavaType>,
    /// The same for values
    #[arg(long, value_name = "TYPE", value_enum, ignore_case = true, conflicts_with = "schema")]
    value_type: Option<JavaType>,
    #[command(flatten)]
    registry: AddressArgs<REGISTRY>,
}

impl SchemaArgs {
    pub fn has_key(&self) -> bool {
        self.key_schema.is_some()
    }

    pub fn has_key_type(&self) -> bool {
        self.key_type.is_some()
    }

    /// The encoders of the key and of the value.
    pub fn encoders(&self, topic: &str, client: &ClientArgs) -> Result<[Option<Encoder>; 2], Failure> {
        let [key_schema, value_schema] = self.schemas(topic, client)?;
        Ok([key_schema.or(self.key_type.map(Encoder::Type)), value_schema.or(self.value_type.map(Encoder::Type))])
    }

    /// Loads the schemas of the key and of the value.
    fn schemas(&self, topic: &str, client: &ClientArgs) -> Result<[Option<Encoder>; 2], Failure> {
        if self.schema.is_none() && self.key_schema.is_none() {
            if self.id_in_header || self.avro_json {
                let option = if self.avro_json { "--avro-json" } else { "--id-in-header" };
                return Err(Failure::usage(format!("{option} needs --schema or --key-schema")));
            }
            return self.registry.0.refuse_without("--schema or --key-schema").map(|()| [None, None]);
        }
        let mut registry = Registry::beside(&self.registry.0, client)?;
        let names_context = |subject: &Option<String>| subject.as_ref().is_some_and(|it| it.starts_with(":."));
        let mut context = String::new();
        if !self.schema.iter().chain(&self.key_schema).all(names_context) {
            let remedy = "Name one in the subject, as in --schema :.NAME:SUBJECT.";
            context = contexts::of_topics(&mut registry, client, &[topic.to_owned()], remedy)?.concat();
        }
        let mut load =
            |part: Part, subject: &Option<Option<String>>, version: Option<i32>, message: &Option<String>| {
                let Some(subject) = subject.clone() else { return Ok(None) };
                let choice = SchemaChoice {
                    subject,
                    version,
                    message: message.clone(),
                    id_in_header: self.id_in_header,
                    avro_json: self.avro_json,
                };
                choice.load(&mut registry, &context, topic, part).map(Some).map_err(with_hint_for_files)
            };
        let encoders = [
            load(Part::Key, &self.key_schema, self.key_schema_version, &self.key_message)?,
            load(Part::Value, &self.schema, self.schema_version, &self.message)?,
        ];
        let is_avro = |it: &Encoder| matches!(it, Encoder::Schema(it) if it.encoder.schema.format() == Format::Avro);
        if self.avro_json && !encoders.iter().flatten().any(is_avro) {
            return Err(Failure::usage("--avro-json needs an Avro schema. Leave it out"));
        }
        Ok(encoders)
    }
}

/// Users may name a file instead of a subject. Only the command looks for it: the console must not look at the node's files.
fn with_hint_for_files(unloaded: Unloaded) -> Failure {
    if let Unloaded::Registry { subject, why } = &unloaded
        && why.error_code == code::SUBJECT_NOT_FOUND
        && let (_, file) = subject::split(subject)
        && Path::new(file).is_file()
    {
        return Failure::usage(format!(
            "{file} is a file, and records need a subject: first run `chronik schema register SUBJECT {file}`"
        ));
    }
    unloaded.into()
}

/// The schema with which keys or values are encoded.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SchemaChoice {
    /// The default is that of the topic.
    subject: Option<String>,
    /// The default is the latest.
    version: Option<i32>,
    /// Of a Protobuf schema. The default is its first.
    message: Option<String>,
    id_in_header: bool,
    #[serde(skip)]
    avro_json: bool,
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
pub(super) struct Encoded<'r> {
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
pub(super) fn record<'r>(encoders: [Option<&Encoder>; 2], record: &RecordOut<'r>) -> Result<Encoded<'r>, String> {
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
