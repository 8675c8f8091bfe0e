//! `chronik schema delete|configure`.

use super::registry::Registry;
use super::{RegistryArgs, subject, version};
use crate::announce::DryRun;
use crate::output::{self, Table};
use chronik_admin::failure::Failure;
use chronik_admin::schema::registry::{failure, found, is_gone};
use chronik_admin::text::{self, counted};
use chronik_wire::schemas::{self, Answer, Config, Error, LATEST, Request, Source, code};
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use serde_json::json;

const LEVELS: [&str; 7] =
    ["BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE"];

#[derive(Args, Debug)]
pub struct DeleteArgs {
    /// The subject, like orders-value
    #[arg(value_parser = subject)]
    subject: String,
    /// Only this version
    #[arg(long, value_name = "NUMBER", value_parser = version)]
    version: Option<i32>,
    /// Also remove the schemas that no other subject has. Records that name them can no longer be decoded
    #[arg(long)]
    permanent: bool,
    /// Succeed if there is nothing to delete
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    registry: RegistryArgs,
}

#[derive(Args, Debug)]
pub struct ConfigureArgs {
    /// A subject, or a context like :.NAME:. Without it, the global settings
    #[arg(value_parser = subject)]
    subject: Option<String>,
    /// What new versions must be compatible with
    #[arg(long, value_name = "LEVEL", ignore_case = true, value_parser = one_of(&LEVELS))]
    compatibility: Option<String>,
    /// Whether schemas can be registered, and with IMPORT only under given ids
    #[arg(long, ignore_case = true, value_parser = one_of(&["READWRITE", "READONLY", "IMPORT"]))]
    mode: Option<String>,
    /// Set the mode IMPORT although there are schemas
    #[arg(long, requires = "mode")]
    force: bool,
    /// Remove this setting, so that the one of the context or the global one applies; repeatable
    #[arg(long, value_name = "SETTING", requires = "subject", value_parser = ["compatibility", "mode"])]
    reset: Vec<String>,
    /// Give new schemas of the context only ids above this one, since records may name lower ones. This cannot be undone
    #[arg(long, value_name = "ID", conflicts_with = "registry", value_parser = clap::value_parser!(i32).range(1..))]
    reserve_ids: Option<i32>,
    #[command(flatten)]
    registry: RegistryArgs,
}

fn one_of(names: &'static [&'static str]) -> impl TypedValueParser<Value = String> {
    PossibleValuesParser::new(names).map(|name| name.to_uppercase())
}

pub(super) fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    let DeleteArgs { subject, permanent, dry_run, .. } = args;
    let (mut registry, client) = (args.registry.open()?, &args.registry.client);
    let failed = failure(format!("deleting in subject {subject}"));
    let all = registry.versions(subject).map_err(&failed)?;
    let latest = || all.iter().rev().find(|(_, is_deleted)| !is_deleted).map(|(version, _)| *version);
    // The number is sent, so that a repeated request does not delete a second version.
    let only = args.version.map(|version| if version == LATEST { latest().unwrap_or(0) } else { version });
    let named: Vec<_> = all.iter().filter(|(version, _)| only.is_none_or(|only| only == *version)).collect();
    let versions: Vec<i32> = named.iter().filter(|(_, is_deleted)| *permanent || !is_deleted).map(|it| it.0).collect();
    let mut object = json!({ "subject": subject, "versions": versions, "permanent": permanent, "deleted": false });
    if versions.is_empty() {
        let (code, why) = match (all.is_empty(), named.is_empty()) {
            (true, _) => (code::SUBJECT_NOT_FOUND, "the subject does not exist"),
            (_, true) => (code::VERSION_NOT_FOUND, "the version does not exist"),
            _ => (code::VERSION_SOFT_DELETED, "it is soft-deleted already"),
        };
        return if args.if_exists { dry_run.print(client, object) } else { Err(failed(Error::new(code, why))) };
    }
    let what = match only {
        Some(version) => format!("version {version} of subject {subject}"),
        None => format!("subject {subject} with {}", counted(versions.len(), "version")),
    };
    let for_good = if *permanent { " for good" } else { "" };
    registry.announce(*dry_run, &format!("delete {what}{for_good}"))?;
    if dry_run.is_on {
        return dry_run.print(client, object);
    }
    // A registry removes only what is soft-deleted.
    let steps = [(false, named.iter().any(|(_, is_deleted)| !is_deleted)), (true, *permanent)];
    for (permanent, _) in steps.into_iter().filter(|(_, is_needed)| *is_needed) {
        let request = match (subject.clone(), only) {
            (subject, Some(version)) => Request::DeleteVersion { subject, version, permanent },
            (subject, None) => Request::DeleteSubject { subject, permanent },
        };
        match registry.ask(&request) {
            // An earlier attempt has succeeded, and its answer was lost.
            Err(why) if is_gone(&why) => {}
            answer => drop(answer.map_err(&failed)?),
        }
    }
    object["deleted"] = true.into();
    if client.json { dry_run.print(client, object) } else { output::line(&format!("{what} deleted{for_good}")) }
}

/// Where the settings of a subject come from, in their order: itself, its context, and the global ones.
pub(super) fn scopes(subject: &str) -> Vec<String> {
    let context = schemas::subject::join(schemas::subject::split(subject).0, "");
    let mut scopes = vec![subject.to_owned(), context, String::new()];
    scopes.dedup();
    scopes
}

pub(super) fn configure(args: &ConfigureArgs) -> Result<(), Failure> {
    let resets = |name: &str| args.reset.iter().any(|it| it == name);
    for (name, value) in [("compatibility", &args.compatibility), ("mode", &args.mode)] {
        if value.is_some() && resets(name) {
            return Err(Failure::usage(format!("--{name} and --reset {name} contradict each other: leave out one")));
        }
    }
    let (mut registry, subject) = (args.registry.open()?, args.subject.clone().unwrap_or_default());
    let failed =
        failure(if subject.is_empty() { "the global settings".into() } else { format!("the settings of {subject}") });
    let mode = match args.mode.clone() {
        Some(mode) => Some(Request::SetMode { subject: subject.clone(), mode, force: args.force }),
        None => resets("mode").then(|| Request::DeleteMode { subject: subject.clone() }),
    };
    let change_mode = |registry: &mut Registry| match mode.as_ref().map(|request| registry.ask(request)) {
        Some(Err(why)) if resets("mode") && matches!(why.error_code, code::NO_OWN_MODE | code::SUBJECT_NOT_FOUND) => {
            Ok(())
        }
        answer => answer.transpose().map(drop),
    };
    let change_level = |registry: &mut Registry| match args.compatibility.clone() {
        None if resets("compatibility") => reset_level(registry, &subject),
        None => Ok(()),
        compatibility => {
            let config = Config { compatibility, ..Config::default() };
            registry.ask(&Request::SetConfig { subject: subject.clone(), config }).map(drop)
        }
    };
    // The level cannot change in the mode READONLY.
    let changed = match args.mode.as_deref() {
        Some("READONLY") => change_level(&mut registry).and_then(|()| change_mode(&mut registry)),
        _ => change_mode(&mut registry).and_then(|()| change_level(&mut registry)),
    };
    changed.map_err(&failed)?;
    if let Some(upto) = args.reserve_ids {
        registry.ask(&Request::ReserveIds { subject: subject.clone(), upto }).map_err(&failed)?;
        let (context, name) = schemas::subject::split(&subject);
        if !name.is_empty() {
            let context = super::ids::named(&schemas::subject::join(context, ""));
            chronik_admin::failure::note(&format!(
                "The ids are reserved in {context}, since {name} is a subject. Write a context as :.NAME:"
            ));
        }
    }

    let (mut level, mut mode) = (None, None);
    for scope in scopes(&subject) {
        let source = match schemas::subject::split(&scope) {
            ("", "") => "global",
            (_, "") => "context",
            _ => "subject",
        };
        let own_level = registry.own_config(&scope).map_err(&failed)?.and_then(|config| config.compatibility);
        level = level.or(own_level.map(|level| (level, source)));
        mode = mode.or(registry.own_mode(&scope).map_err(&failed)?.map(|mode| (mode, source)));
    }
    let (mut object, mut table) = (json!({ "subject": args.subject }), Table::new(&["SETTING", "VALUE", "SOURCE"]));
    for (name, setting) in [("compatibility", level), ("mode", mode)] {
        let (value, source) = setting.unzip();
        table.row([&name, &text::or_dash(value.as_ref()), &text::or_dash(source)]);
        object[name] = json!({ "value": value, "source": source });
    }
    // Only chronik answers this, and only to administrators.
    if let Ok(Answer::Number(id)) = registry.ask(&Request::ReserveIds { subject, upto: 0 }) {
        table.row([&"highest id", &id, &"context"]);
        object["highest_id"] = id.into();
    }
    args.registry.client.show(object, &table)
}

/// A registry removes only a whole configuration, so its other fields are set again.
fn reset_level(registry: &mut Registry, subject: &str) -> Result<(), Error> {
    let Some(own) = registry.own_config(subject)?.filter(|own| own.compatibility.is_some()) else { return Ok(()) };
    // If the registry refuses one of the stored fields now, it must do so before the deletion.
    registry.ask(&Request::SetConfig { subject: subject.into(), config: own.clone() })?;
    found(registry.ask(&Request::DeleteConfig { subject: subject.into() }))?;
    let config = Config { compatibility: None, ..own };
    if config != Config::default() {
        registry.ask(&Request::SetConfig { subject: subject.into(), config })?;
    }
    Ok(())
}
