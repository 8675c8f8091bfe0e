//! `chronik schema register|check`, and the files that they read.

use super::http::NO_ROUTE;
use super::registry::{Registry, failure, found, is_gone};
use super::show::summary;
use super::{RegistryArgs, references, subject, version};
use crate::output::{self, Failure};
use chronik_client::schemas::decoder::{self, Format};
use chronik_client::schemas::{Answer, Error, LATEST, Reference, Request, Schema, Source, Verdict, code};
use chronik_core::text;
use chronik_schema::json::{self, Value};
use clap::Args;
use serde_json::json;
use std::fs::File;
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
pub struct FileArgs {
    /// Like orders-value for the values of topic orders, or :.CONTEXT:orders-value
    #[arg(value_parser = subject)]
    subject: String,
    /// The schema; - is standard input
    file: PathBuf,
    /// avro, protobuf or json. By default, the name of the file or its text tell it
    #[arg(long, value_name = "NAME", value_parser = |name: &str| Format::from_name(name).ok_or("write avro, protobuf or json"))]
    format: Option<Format>,
    /// A schema that this one needs. NAME is the type, import or $ref in the text, and the version is the latest if it is left
    /// out; repeatable
    #[arg(long, value_name = "NAME=SUBJECT[@VERSION]", value_parser = reference)]
    reference: Vec<Reference>,
    /// Normalize the schema, so that an order without meaning makes no new version
    #[arg(long)]
    normalize: bool,
    #[command(flatten)]
    registry: RegistryArgs,
}

#[derive(Args, Debug)]
pub struct CheckArgs {
    /// Compare only with this version, instead of those that the subject's level names
    #[arg(long, value_name = "NUMBER", value_parser = version)]
    version: Option<i32>,
    #[command(flatten)]
    file: FileArgs,
}

fn reference(text: &str) -> Result<Reference, &'static str> {
    let pair = text.rsplit_once('=').filter(|(name, subject)| !name.is_empty() && !subject.is_empty());
    let (name, rest) = pair.ok_or("write it like money.proto=money@1")?;
    let with_version = rest.rsplit_once('@').and_then(|(subject, number)| Some((subject, version(number).ok()?)));
    let (subject, version) = with_version.unwrap_or((rest, LATEST));
    Ok(Reference { name: name.into(), subject: subject.into(), version })
}

/// The format of a file. Avro and JSON Schema both come in files that end with `.json`.
fn guess_format(file: &Path, text: &str) -> Option<Format> {
    match file.extension().map(|it| it.to_string_lossy().to_lowercase()).as_deref() {
        Some("avsc") => return Some(Format::Avro),
        Some("proto") => return Some(Format::Protobuf),
        _ => {}
    }
    let Ok(document) = json::parse_with(text, json::Options { comments: true, ..Default::default() }) else {
        let begins = |word: &&str| text.lines().any(|line| line.trim_start().starts_with(word));
        return ["syntax", "edition", "message "].iter().any(begins).then_some(Format::Protobuf);
    };
    let has_keyword =
        ["$schema", "$ref", "properties", "oneOf", "anyOf", "allOf"].iter().any(|it| document.get(it).is_some());
    match document.get("type").and_then(Value::as_str) {
        Some("record" | "enum" | "fixed" | "map" | "int" | "long" | "float" | "double" | "bytes") => Some(Format::Avro),
        Some("object" | "number" | "integer") => Some(Format::Json),
        _ if has_keyword => Some(Format::Json),
        _ => (document.as_str().is_some() || document.as_array().is_some()).then_some(Format::Avro),
    }
}

impl FileArgs {
    /// The schema in the file. Its references may still be to the latest versions.
    fn read(&self) -> Result<Schema, Failure> {
        let (name, content) = match self.file == Path::new("-") {
            true => ("standard input".to_owned(), text::read_file(std::io::stdin())),
            false => (self.file.display().to_string(), File::open(&self.file).and_then(text::read_file)),
        };
        let failed = |why: &dyn std::fmt::Display| Failure::usage(format!("cannot read the schema in {name}: {why}"));
        let text =
            chronik_schema::text::from_file(&content.map_err(|why| failed(&why))?).map_err(|why| failed(&why))?;
        // Confluent would take the previous version for an empty text.
        if text.trim().is_empty() {
            return Err(failed(&"it is empty"));
        }
        if text::is_utf16(text.as_bytes()) {
            return Err(failed(&text::NotText::Utf16));
        }
        let format = self.format.or_else(|| guess_format(&self.file, &text)).ok_or_else(|| {
            let invalid = json::parse(&text).err().map(|why| format!(" It is not valid JSON: {why}."));
            failed(&format!(
                "its format is not clear.{} Add --format avro, protobuf or json",
                invalid.unwrap_or_default()
            ))
        })?;
        let (schema_type, references) = (Some(format.name().to_owned()), self.reference.clone());
        Ok(Schema { schema: text, schema_type, references, ..Schema::default() })
    }

    /// Replaces "latest" by numbers, which all registries accept.
    fn pin_references(&self, registry: &mut Registry, schema: &mut Schema) -> Result<(), Failure> {
        for reference in schema.references.iter_mut().filter(|it| it.version == LATEST) {
            let subject = references::subject_of(reference, &self.subject);
            let latest = registry.version(&subject, LATEST, false);
            let failed = failure(format!("looking up the reference to subject {subject}"));
            reference.version = latest.map_err(failed)?.version.unwrap_or(LATEST);
        }
        Ok(())
    }

    /// The version of the subject that has this schema.
    fn find(&self, registry: &mut Registry, schema: &Schema) -> Result<Option<Schema>, Error> {
        let (subject, schema, normalize) = (self.subject.clone(), schema.clone(), self.normalize);
        found(registry.schema(&Request::Find { subject, schema, normalize, deleted: false, serialized: false }))
    }
}

pub(super) fn register(args: &FileArgs) -> Result<(), Failure> {
    let (mut schema, mut registry, subject) = (args.read()?, args.registry.open()?, &args.subject);
    args.pin_references(&mut registry, &mut schema)?;
    let failed = failure(format!("registering {} in subject {subject}", args.file.display()));
    let before = found(registry.version(subject, LATEST, false)).map_err(&failed)?.and_then(|it| it.version);
    let (normalize, serialized, force) = (args.normalize, false, false);
    let request = Request::Register { subject: subject.clone(), schema: schema.clone(), normalize, serialized, force };
    let mut stored = registry.schema(&request).map_err(&failed)?;
    // Some registries answer only with the id.
    if stored.version.is_none() {
        stored = args.find(&mut registry, &schema).map_err(&failed)?.unwrap_or(stored);
    }
    let is_new = stored.version > before;
    let stored = Schema { subject: Some(subject.clone()), schema_type: schema.schema_type, ..stored };
    let (version, id, mut object) = (output::or_dash(stored.version), output::or_dash(stored.id), summary(&stored));
    object["created"] = is_new.into();
    let what = if is_new { "registered" } else { "exists already" };
    args.registry.client.say(object, &format!("version {version} of subject {subject} {what}, id {id}"))
}

/// What a check has found.
enum Finding {
    /// A registration would return this version, without any check.
    Registered(Option<i32>),
    NewSubject,
    Compatible,
    Incompatible(Vec<String>),
    Invalid(String),
}

pub(super) fn check(args: &CheckArgs) -> Result<(), Failure> {
    let FileArgs { subject, file, registry: place, .. } = &args.file;
    let (mut schema, mut registry, file) = (args.file.read()?, place.open()?, file.display());
    args.file.pin_references(&mut registry, &mut schema)?;
    let finding = match judge(args, &mut registry, &schema) {
        Err(why) if matches!(why.error_code, code::INVALID_SCHEMA | code::TOO_LARGE) => Finding::Invalid(why.message),
        finding => finding.map_err(failure(format!("checking {file} for subject {subject}")))?,
    };
    let version = if let Finding::Registered(version) = finding { version } else { None };
    let (result, line, reasons) = match finding {
        Finding::Registered(_) => ("registered", format!("is version {} of", output::or_dash(version)), None),
        Finding::NewSubject => ("new_subject", "is valid, and would be the first version of".into(), None),
        Finding::Compatible => ("compatible", "is compatible with".into(), None),
        Finding::Incompatible(reasons) => ("incompatible", "is incompatible with".into(), Some(reasons)),
        Finding::Invalid(why) => ("invalid", "is no valid schema for".into(), Some(vec![why])),
    };
    let (is_accepted, reasons) = (reasons.is_none(), reasons.unwrap_or_default());
    let object = json!({ "subject": subject, "accepted": is_accepted, "result": result, "version": version, "reasons": reasons });
    let said = place.client.say(object, &format!("{file} {line} subject {subject}")).and_then(|()| {
        reasons.iter().filter(|_| !place.client.json).try_for_each(|reason| output::line(&format!("  {reason}")))
    });
    // A reader that has ended must not turn a no into a success.
    if is_accepted { said } else { Err(Failure::No) }
}

fn judge(args: &CheckArgs, registry: &mut Registry, schema: &Schema) -> Result<Finding, Error> {
    let FileArgs { subject, normalize, .. } = &args.file;
    if args.version.is_none() {
        match registry.version(subject, LATEST, false) {
            Err(why) if is_gone(&why) => {
                return check_first(args, registry, schema);
            }
            latest => drop(latest?),
        }
        if let Some(stored) = args.file.find(registry, schema)? {
            return Ok(Finding::Registered(stored.version));
        }
    }
    let mut compare = |version| {
        let (subject, schema) = (subject.clone(), schema.clone());
        registry.ask(&Request::Check { subject, version, schema, normalize: *normalize, verbose: true })
    };
    let answer = match compare(args.version) {
        // Some registries have only the route with a version, and apply the level there.
        Err(why) if args.version.is_none() && matches!(why.error_code, NO_ROUTE | 405) => compare(Some(LATEST)),
        answer => answer,
    };
    match answer? {
        Answer::Verdict(Verdict { is_compatible: true, .. }) => Ok(Finding::Compatible),
        Answer::Verdict(verdict) => Ok(Finding::Incompatible(verdict.messages.unwrap_or_default())),
        _ => Err(Error::new(code::INTERNAL, "the registry's answer is no verdict")),
    }
}

/// Registries differ in what they answer for a subject without versions, so the schema is parsed here.
fn check_first(args: &CheckArgs, registry: &mut Registry, schema: &Schema) -> Result<Finding, Error> {
    let mut load = |subject: &str, version| registry.version(subject, version, false);
    let parsed = match references::all(schema, &args.file.subject, &mut load) {
        Err(why) if why.status() != 404 => return Err(why),
        texts => texts.map_err(|why| why.message).and_then(|texts| decoder::parse(schema, &texts)),
    };
    let checked = parsed.and_then(|parsed| parsed.check_new().map_err(|why| why.to_string()));
    Ok(checked.map_or_else(Finding::Invalid, |()| Finding::NewSubject))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_follows_from_the_name_or_the_text_and_is_not_guessed_in_doubt() {
        for (file, text, expected) in [
            ("a.AVSC", r#"{"type":"string"}"#, Some(Format::Avro)),
            ("a.proto", "", Some(Format::Protobuf)),
            ("-", "// money\nsyntax = \"proto3\";", Some(Format::Protobuf)),
            ("a.json", r#"{"type":"record","name":"A","fields":[],"properties":{}}"#, Some(Format::Avro)),
            ("a.json", r#"["null","string"]"#, Some(Format::Avro)),
            ("a.json", r#"{"type":"object"}"#, Some(Format::Json)),
            ("a.json", r#"{"$schema":"x","type":"string"}"#, Some(Format::Json)),
            ("a.json", r#"{"type":"string"}"#, None),
            ("a.json", r#"{"schema":"\"string\""}"#, None),
            ("a.json", r#"{"type":"record",}"#, None),
        ] {
            assert_eq!(guess_format(Path::new(file), text), expected, "{file}: {text}");
        }
    }

    #[test]
    fn a_reference_has_a_name_a_subject_and_perhaps_a_version() {
        let parsed = |text| reference(text).map(|it| format!("{} {} {}", it.name, it.subject, it.version)).ok();
        assert_eq!(parsed("http://a/b?c=d=:.x:e/f.json@3").as_deref(), Some("http://a/b?c=d :.x:e/f.json 3"));
        assert_eq!(parsed("a=b@c").as_deref(), Some("a b@c -1"));
        assert_eq!(parsed("a=b@latest").as_deref(), Some("a b -1"));
        assert_eq!([parsed("a"), parsed("a="), parsed("=b")], [None, None, None]);
    }
}
