//! `chronik schema list|get`.

use super::registry::Registry;
use super::{RegistryArgs, in_context, subject, version};
use crate::output::{self, Table};
use chronik_admin::failure::Failure;
use chronik_admin::schema::registry::failure;
use chronik_admin::text;
use chronik_wire::printable;
use chronik_wire::schemas::decoder::Format;
use chronik_wire::schemas::{Error, LATEST, Request, Schema, code};
use clap::{ArgGroup, Args};
use serde_json::{Value, json};
use std::io::{self, IsTerminal, Write};

#[derive(Args, Debug)]
pub struct ListArgs {
    /// List the versions of this subject
    #[arg(value_parser = subject)]
    subject: Option<String>,
    /// Also what is soft-deleted
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    pub(super) registry: RegistryArgs,
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("schema").required(true).args(["subject", "id", "guid"])))]
pub struct GetArgs {
    /// The subject, like orders-value
    #[arg(value_parser = subject)]
    subject: Option<String>,
    /// The version of the subject [default: latest]
    #[arg(long, value_name = "NUMBER", conflicts_with_all = ["id", "guid"], value_parser = version)]
    version: Option<i32>,
    /// The version may be soft-deleted
    #[arg(long, conflicts_with_all = ["id", "guid"])]
    deleted: bool,
    /// The schema with this id, instead of a subject
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i32).range(0..))]
    id: Option<i32>,
    /// The context of the id
    #[arg(long, value_name = "NAME", conflicts_with_all = ["subject", "guid"])]
    context: Option<String>,
    /// The schema with this guid, instead of a subject
    #[arg(long)]
    guid: Option<String>,
    #[command(flatten)]
    pub(super) registry: RegistryArgs,
}

pub(super) fn format_of(schema: &Schema) -> &str {
    schema.schema_type.as_deref().unwrap_or(Format::Avro.name())
}

/// The fields that all commands print about a schema.
pub(super) fn summary(schema: &Schema) -> Value {
    let Schema { subject, version, id, guid, deleted, .. } = schema;
    json!({ "subject": subject, "version": version, "id": id, "guid": guid, "format": format_of(schema), "deleted": deleted })
}

pub(super) fn list(mut registry: Registry, args: &ListArgs) -> Result<(), Failure> {
    let client = &args.registry.client;
    let schemas = match &args.subject {
        None => registry.latest_versions(args.deleted).map_err(failure("listing subjects"))?,
        Some(subject) => {
            let failed = failure(format!("listing subject {subject}"));
            let (versions, mut schemas) = (registry.versions(subject).map_err(&failed)?, Vec::new());
            for version in versions.iter().filter(|(_, is_deleted)| args.deleted || !is_deleted) {
                schemas.extend(registry.listed(subject, *version).map_err(&failed)?);
            }
            match (versions.is_empty(), schemas.is_empty()) {
                (true, _) => return Err(failed(Error::new(code::SUBJECT_NOT_FOUND, "it does not exist"))),
                (_, true) => return Err(failed(Error::new(code::VERSION_NOT_FOUND, "it is soft-deleted"))),
                _ => schemas,
            }
        }
    };
    if schemas.is_empty() && !client.json {
        chronik_admin::failure::note(
            "There are no subjects that you may see. `chronik schema register SUBJECT FILE` makes one.",
        );
        return Ok(());
    }
    let rows: Vec<Value> = schemas.iter().map(summary).collect();
    let columns =
        [("SUBJECT", "subject"), ("#VERSION", "version"), ("#ID", "id"), ("FORMAT", "format"), ("DELETED", "deleted")];
    client.show(json!(rows), &Table::of(&rows, &columns[..columns.len() - usize::from(!args.deleted)]))
}

pub(super) fn get(mut registry: Registry, args: &GetArgs) -> Result<(), Failure> {
    let (serialized, deleted) = (false, args.deleted);
    let (request, what) = match (args.subject.clone(), args.id, args.guid.clone()) {
        (Some(subject), ..) => {
            let what = format!("subject {subject}");
            (Request::Version { subject, version: args.version.unwrap_or(LATEST), deleted, serialized }, what)
        }
        (None, Some(id), _) => {
            let subject = in_context(args.context.as_deref());
            (Request::ById { id, subject, serialized, max_id: false }, format!("schema {id}"))
        }
        (None, None, guid) => (Request::ByGuid { guid: guid.unwrap_or_default(), serialized }, "the schema".into()),
    };
    let schema = registry.schema(&request).map_err(failure(format!("asking for {what}")))?;
    let schema = Schema { id: schema.id.or(args.id), guid: schema.guid.or(args.guid.clone()), ..schema };
    if args.registry.client.json {
        let mut object = summary(&schema);
        (object["schema"], object["references"]) = (json!(schema.schema), json!(schema.references));
        (object["metadata"], object["rule_set"]) = (json!(schema.metadata), json!(schema.rule_set));
        return output::json(object);
    }
    // Standard output has only the text, so that it can be saved and registered again.
    let what = schema.subject.as_ref().map_or(what, |subject| format!("subject {subject}"));
    let version = schema.version.map(|version| format!("{what}, version {version}, ")).unwrap_or_default();
    chronik_admin::failure::note(&printable(&format!(
        "{version}id {}, {}",
        text::or_dash(schema.id),
        format_of(&schema)
    )));
    for it in &schema.references {
        chronik_admin::failure::note(&printable(&format!("  --reference {}={}@{}", it.name, it.subject, it.version)));
    }
    let (text, mut out) = (schema.schema.trim_end(), io::stdout());
    if !out.is_terminal() {
        return Ok(writeln!(out, "{text}")?);
    }
    text.lines().try_for_each(|line| output::line(&line.replace('\t', "    ")))
}
