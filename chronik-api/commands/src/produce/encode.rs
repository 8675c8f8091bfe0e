//! The flags of `chronik produce` for schemas and Java types, such as `--schema` and `--key-type`.
//! They select the encoders of [`chronik_admin::produce::encode`].

use crate::ClientArgs;
use crate::schema::address::{AddressArgs, REGISTRY};
use crate::schema::registry::Registry;
use crate::schema::{contexts, version};
use chronik_admin::failure::Failure;
use chronik_admin::java_types::JavaType;
use chronik_admin::produce::encode::{Encoder, SchemaChoice, Unloaded};
use chronik_wire::schemas::decoder::{Format, Part};
use chronik_wire::schemas::{code, subject};
use clap::Args;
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
    #[arg(long, value_name = "TYPE", ignore_case = true, conflicts_with = "key_schema", value_parser = crate::java_type())]
    key_type: Option<JavaType>,
    /// The same for values
    #[arg(long, value_name = "TYPE", ignore_case = true, conflicts_with = "schema", value_parser = crate::java_type())]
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
        let is_avro = |it: &Encoder| matches!(it, Encoder::Schema(it) if it.format() == Format::Avro);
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
