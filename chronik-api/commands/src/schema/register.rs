//! `chronik schema register|check`, and the files that they read.

use super::registry::Registry;
use super::show::summary;
use super::{RegistryArgs, subject, version};
use crate::output;
use chronik_admin::failure::Failure;
use chronik_admin::schema::candidate::{Candidate, Finding};
use chronik_admin::schema::registry::failure;
use chronik_core::text;
use chronik_schema::json::{self, Value};
use chronik_wire::schemas::decoder::Format;
use chronik_wire::schemas::{LATEST, Reference, Schema};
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
    fn read(&self) -> Result<Candidate, Failure> {
        let (name, content) = match self.file == Path::new("-") {
            true => ("standard input".to_owned(), text::read_file(std::io::stdin())),
            false => (self.file.display().to_string(), File::open(&self.file).and_then(text::read_file)),
        };
        let failed = |why: &dyn std::fmt::Display| Failure::usage(format!("cannot read the schema in {name}: {why}"));
        let content = content.map_err(|why| failed(&why))?;
        // The registry stores comments, too.
        let text = text::decode(&content).and_then(|file| file.with_comments(&[])).map_err(|why| failed(&why))?;
        let text = text.replace("\r\n", "\n");
        // Confluent would take the previous version for an empty text.
        if text.trim().is_empty() {
            return Err(failed(&"it is empty"));
        }
        let format = self.format.or_else(|| guess_format(&self.file, &text)).ok_or_else(|| {
            let invalid = json::parse(&text).err().map(|why| format!(" It is not valid JSON: {why}."));
            failed(&format!(
                "its format is not clear.{} Add --format avro, protobuf or json",
                invalid.unwrap_or_default()
            ))
        })?;
        let (schema_type, references) = (Some(format.name().to_owned()), self.reference.clone());
        let schema = Schema { schema: text, schema_type, references, ..Schema::default() };
        Ok(Candidate { subject: self.subject.clone(), schema, normalize: self.normalize })
    }
}

pub(super) fn register(args: &FileArgs) -> Result<(), Failure> {
    let (mut candidate, mut registry) = (args.read()?, args.registry.open()?);
    resolve(&mut candidate, &mut registry)?;
    let subject = &candidate.subject;
    let failed = failure(format!("registering {} in subject {subject}", args.file.display()));
    let (stored, is_new) = candidate.register(&mut registry).map_err(failed)?;
    let (version, id, mut object) =
        (chronik_admin::text::or_dash(stored.version), chronik_admin::text::or_dash(stored.id), summary(&stored));
    object["created"] = is_new.into();
    let what = if is_new { "registered" } else { "exists already" };
    args.registry.client.say(object, &format!("version {version} of subject {subject} {what}, id {id}"))
}

/// Looks up the subject and the references.
fn resolve(candidate: &mut Candidate, registry: &mut Registry) -> Result<(), Failure> {
    let doing = format!("looking up subject {}", candidate.subject);
    candidate.resolve_subject(registry).map_err(failure(doing))?;
    let failed = |(subject, why)| failure(format!("looking up the reference to subject {subject}"))(why);
    candidate.pin_references(registry).map_err(failed)
}

pub(super) fn check(args: &CheckArgs) -> Result<(), Failure> {
    let FileArgs { file, registry: registry_args, .. } = &args.file;
    let (mut candidate, mut registry, file) = (args.file.read()?, registry_args.open()?, file.display());
    resolve(&mut candidate, &mut registry)?;
    let subject = &candidate.subject;
    let finding = candidate.check(&mut registry, args.version);
    let finding = finding.map_err(failure(format!("checking {file} for subject {subject}")))?;
    let version = if let Finding::Registered(version) = finding { version } else { None };
    let follows_level = matches!(finding, Finding::Compatible) && args.version.is_none() && !registry_args.client.json;
    let compared = follows_level.then(|| candidate.compared(&mut registry));
    let (result, line, reasons) = match finding {
        Finding::Registered(_) => {
            ("registered", format!("is version {} of", chronik_admin::text::or_dash(version)), None)
        }
        Finding::NewSubject => ("new_subject", "is valid, and would be the first version of".into(), None),
        Finding::Compatible => ("compatible", "is compatible with".into(), None),
        Finding::Incompatible(reasons) => ("incompatible", "is incompatible with".into(), Some(reasons)),
        Finding::Invalid(why) => ("invalid", "is no valid schema for".into(), Some(vec![why])),
        Finding::ReadOnly(why) => ("read_only", "cannot be registered under".into(), Some(vec![why])),
    };
    let (is_accepted, reasons) = (reasons.is_none(), reasons.unwrap_or_default());
    let object = json!({ "subject": subject, "accepted": is_accepted, "result": result, "version": version, "reasons": reasons });
    let said = registry_args.client.say(object, &format!("{file} {line} subject {subject}")).and_then(|()| {
        compared.iter().for_each(|sentence| chronik_admin::failure::note(&chronik_wire::printable(sentence)));
        reasons
            .iter()
            .filter(|_| !registry_args.client.json)
            .try_for_each(|reason| output::line(&format!("  {reason}")))
    });
    // A reader that has ended must not turn a no into a success.
    if is_accepted { said } else { Err(Failure::No) }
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
