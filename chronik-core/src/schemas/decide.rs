//! Decides which records a command changes. The changes of one command are one batch.

use super::lookup::{Basis, Found, LATEST};
use super::records::{self, Change, Config, Content, Ids, Value, Version};
use super::state::State;
use super::subject::{self, CONTEXT_BYTES_MAX, SUBJECT_BYTES_MAX};
use super::{Mode, Refusal, code, refuse};
use crate::coordinator::journal::{COMMAND_BYTES_MAX, Change as _};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The versions of a subject. A look-up may compare all of them.
const VERSIONS_MAX: usize = 10_000;
// The deletion of a subject changes two records for each version.
const _: () = assert!((VERSIONS_MAX * (SUBJECT_BYTES_MAX + 2 * CONTEXT_BYTES_MAX + 300)) as u64 <= COMMAND_BYTES_MAX);

/// How much the registry stores. Soft-deleted versions count.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// In one subject.
    pub versions_max: usize,
    /// All records. The leader keeps them in memory.
    pub bytes_max: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self { versions_max: VERSIONS_MAX, bytes_max: 256 << 20 }
    }
}

/// A change that a client asks for. Subjects have their stored form. For `skipped` see [`State::highest_id`].
#[derive(Clone, Debug)]
pub enum Command {
    /// Adds a version that the subject lacks, and that was checked against `basis`. A requested `version` must be the next one.
    Register { subject: String, content: Arc<Content>, version: Option<i32>, basis: Basis, skipped: i32 },
    /// Stores a version of another registry. It may be repeated.
    Import { subject: String, content: Arc<Content>, id: i32, version: Option<i32>, is_deleted: bool, skipped: i32 },
    /// Deletes one version, or all.
    Delete { subject: String, version: Option<i32>, is_permanent: bool },
    /// Changes the fields that `config` has, or deletes the configuration.
    Configure { subject: String, config: Option<Config> },
    /// Sets or deletes a mode.
    SetMode { subject: String, mode: Option<Mode>, is_forced: bool },
    /// New schemas get ids above `upto`.
    ReserveIds { context: String, upto: i32, skipped: i32 },
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    Registered(Found),
    /// The basis has changed. The checks must be repeated.
    Outdated,
    Deleted(Vec<i32>),
    /// The configuration before the command.
    Configured(Config),
    /// The mode before the command.
    ModeSet(Mode),
    HighestId(i32),
    /// See [`super::Coordinator::confirm`].
    Confirmed,
}

type Decision = Result<(Vec<Change>, Done), Refusal>;

pub fn decide(state: &State, limits: Limits, command: &Command) -> Decision {
    let (changes, done) = match command {
        Command::Register { subject, content, version, basis, skipped } => {
            if state.basis(subject, &content.references) != *basis {
                return Ok((Vec::new(), Done::Outdated));
            }
            register(state, limits, subject, content, *version, basis, *skipped)?
        }
        Command::Import { subject, content, id, version, is_deleted, skipped } => {
            import(state, limits, subject, content, *version, Version { id: *id, is_deleted: *is_deleted }, *skipped)?
        }
        Command::Delete { subject, version, is_permanent } => return delete(state, subject, *version, *is_permanent),
        Command::Configure { subject, config } => configure(state, subject, config.as_ref())?,
        Command::SetMode { subject, mode, is_forced } => set_mode(state, subject, *mode, *is_forced)?,
        Command::ReserveIds { context, upto, skipped } => {
            let highest = state.highest_id(context, *skipped).max(*upto);
            (vec![Change::set(context, 0, Value::Ids(Ids { highest, skipped: *skipped }))], Done::HighestId(highest))
        }
    };
    check_room(state, limits, &changes)?;
    Ok((changes, done))
}

/// Refuses changes that make a full registry larger.
fn check_room(state: &State, limits: Limits, changes: &[Change]) -> Result<(), Refusal> {
    use crate::coordinator::snapshot::LiveRecords;
    let added: u64 = changes.iter().filter(|it| !it.is_deletion()).map(Change::weight_bytes).sum();
    let replaced: u64 = changes.iter().filter_map(|it| state.get(&it.key)).map(|it| it.weight_bytes()).sum();
    // The global mode may forbid the deletions that free capacity.
    let is_global_mode = changes.iter().all(|it| it.key.kind == records::MODE && it.key.name.is_empty());
    let bytes = state.size().bytes;
    if added <= replaced || bytes + added - replaced <= limits.bytes_max || is_global_mode {
        return Ok(());
    }
    let why = format!("The registry holds {bytes} bytes, and the limit is {}.", limits.bytes_max);
    refuse(code::TOO_LARGE, format!("{why} Delete versions that no record needs, first softly and then permanently."))
}

fn in_mode<T>(subject: &str, mode: Mode, remedy: &str) -> Result<T, Refusal> {
    let what = if subject.is_empty() { "The registry".to_owned() } else { format!("Subject '{subject}'") };
    refuse(code::NOT_PERMITTED, format!("{what} is in the mode {}. {remedy}", mode.name()))
}

fn check_writable(subject: &str, mode: Mode) -> Result<(), Refusal> {
    if mode == Mode::ReadOnly { in_mode(subject, mode, "Set the mode READWRITE to change it.") } else { Ok(()) }
}

impl Basis {
    /// Whether the mode allows a new version without an id of its own.
    pub fn check_mode(&self, subject: &str) -> Result<(), Refusal> {
        match self.mode {
            Mode::Import => in_mode(subject, self.mode, "Send the schema with its id, or set the mode READWRITE."),
            mode => check_writable(subject, mode),
        }
    }
}

fn register(
    state: &State,
    limits: Limits,
    subject: &str,
    content: &Arc<Content>,
    requested: Option<i32>,
    basis: &Basis,
    skipped: i32,
) -> Decision {
    basis.check_mode(subject)?;
    let mut references = content.references.iter().zip(&basis.references);
    if let Some((it, _)) = references.find(|(_, version)| version.is_none_or(|version| version.is_deleted)) {
        let why = format!("version {} of subject '{}' is deleted. Refer to another one", it.version, it.subject);
        return refuse(code::INVALID_SCHEMA, format!("The reference '{:.200}' is invalid: {why}.", it.name));
    }
    let number = next_version(state, subject)?;
    if let Some(requested) = requested.filter(|requested| *requested != number) {
        let why = format!("The next version of subject '{subject}' is {number}, not {requested}.");
        return refuse(code::INVALID_SCHEMA, format!("{why} Leave the version out, or use the mode IMPORT."));
    }
    check_versions(state, limits, subject)?;
    let (context, _) = subject::split(subject);
    let digests =
        state.contexts.get(context).map(|it| it.digests.range((content.digest, 0)..=(content.digest, i32::MAX)));
    let equal = digests.into_iter().flatten().filter_map(|(_, id)| Some((*id, state.schema(context, *id).ok()?)));
    // An import may have given one schema several ids. The subject keeps the one that it had.
    let is_new_to_subject = |id: i32| !basis.versions.values().any(|version| version.id == id);
    let known = equal.filter(|(_, it)| it.is_same(content)).min_by_key(|(id, _)| is_new_to_subject(*id));
    let (mut changes, id, content) = match known {
        Some((id, known)) => (Vec::new(), id, known),
        None => {
            let Some(id) = state.highest_id(context, skipped).checked_add(1) else {
                let why = format!("The context of subject '{subject}' has used all ids up to {}.", i32::MAX);
                return refuse(code::TOO_LARGE, format!("{why} Use another context."));
            };
            (new_schema(state, context, id, content, skipped)?, id, content)
        }
    };
    changes.push(Change::set(subject, number, Value::Version(Version { id, is_deleted: false })));
    Ok((changes, Done::Registered(Found { version: number, id, is_deleted: false, content: content.clone() })))
}

fn next_version(state: &State, subject: &str) -> Result<i32, Refusal> {
    let last = state.subjects.get(subject).and_then(|versions| versions.last_key_value());
    last.map_or(Some(1), |(number, _)| number.checked_add(1)).ok_or_else(|| Refusal {
        code: code::TOO_LARGE,
        message: format!("Subject '{subject}' has the highest version that there can be. Use another subject."),
    })
}

fn check_versions(state: &State, limits: Limits, subject: &str) -> Result<(), Refusal> {
    if state.subjects.get(subject).is_none_or(|versions| versions.len() < limits.versions_max) {
        return Ok(());
    }
    let why = format!("Subject '{subject}' has {} versions, which is the limit.", limits.versions_max);
    refuse(code::TOO_LARGE, format!("{why} Delete versions that no record needs, first softly and then permanently."))
}

fn new_schema(
    state: &State,
    context: &str,
    id: i32,
    content: &Arc<Content>,
    skipped: i32,
) -> Result<Vec<Change>, Refusal> {
    // All schemas with one guid are the same, so the first one is enough.
    if let Some((_, other, _)) = state.with_guid(content.guid).next().filter(|(.., it)| !it.is_same(content)) {
        let why = format!("The schema has the guid of schema {other}, which is a different one.");
        return refuse(
            code::INVALID_SCHEMA,
            format!("{why} Change its text or its metadata, or import it without a guid."),
        );
    }
    let mut changes = vec![Change::set(context, id, Value::Schema(content.clone()))];
    if id > state.highest_id(context, skipped) {
        changes.push(Change::set(context, 0, Value::Ids(Ids { highest: id, skipped })));
    }
    Ok(changes)
}

fn import(
    state: &State,
    limits: Limits,
    subject: &str,
    content: &Arc<Content>,
    requested: Option<i32>,
    version: Version,
    skipped: i32,
) -> Decision {
    let (mode, id, (context, _)) = (state.mode(subject), version.id, subject::split(subject));
    if mode != Mode::Import {
        return in_mode(subject, mode, "Leave the id out, or set the mode IMPORT.");
    }
    let (mut changes, content) = match state.contexts.get(context).and_then(|context| context.schemas.get(&id)) {
        Some(known) if known.digest != content.digest => {
            let has = if known.is_erased() { "has had" } else { "has" };
            let why = format!("The id {id} {has} another schema, and records may still name it.");
            return refuse(code::NOT_PERMITTED, format!("{why} Import into another context."));
        }
        Some(known) if !known.is_erased() => (Vec::new(), known),
        _ => (new_schema(state, context, id, content, skipped)?, content),
    };
    let versions = state.subjects.get(subject).cloned().unwrap_or_default();
    let repeated = || versions.iter().rfind(|(_, it)| **it == version).map(|(number, _)| *number);
    let number = requested.or_else(repeated).map_or_else(|| next_version(state, subject), Ok)?;
    match versions.get(&number) {
        Some(known) if known.id != id => {
            let why = format!("Version {number} of subject '{subject}' has the id {}, not {id}.", known.id);
            return refuse(code::NOT_PERMITTED, format!("{why} Import into another context."));
        }
        Some(_) => {}
        None => check_versions(state, limits, subject)?,
    }
    if versions.get(&number) != Some(&version) {
        changes.push(Change::set(subject, number, Value::Version(version)));
    }
    let found = Found { version: number, id, is_deleted: version.is_deleted, content: content.clone() };
    Ok((changes, Done::Registered(found)))
}

/// The numbers of the versions that a deletion concerns.
fn to_delete(state: &State, subject: &str, version: Option<i32>, is_permanent: bool) -> Result<BTreeSet<i32>, Refusal> {
    const SOFT_FIRST: &str = "is not soft-deleted. Delete it without permanent=true first.";
    const SOFT_ALREADY: &str = "is soft-deleted already. permanent=true deletes it for good.";
    let Some(number) = version else {
        let versions = state.versions(subject, true)?;
        let live: BTreeSet<i32> = versions.iter().filter(|(_, it)| !it.is_deleted).map(|(number, _)| *number).collect();
        return match (is_permanent, live.is_empty()) {
            (true, true) => Ok(versions.keys().copied().collect()),
            (true, false) => refuse(code::SUBJECT_NOT_SOFT_DELETED, format!("Subject '{subject}' {SOFT_FIRST}")),
            (false, true) => refuse(code::SUBJECT_SOFT_DELETED, format!("Subject '{subject}' {SOFT_ALREADY}")),
            (false, false) => Ok(live),
        };
    };
    let Found { version, is_deleted, .. } = state.version(subject, number, is_permanent || number != LATEST)?;
    let what = format!("Version {version} of subject '{subject}'");
    match (is_permanent, is_deleted) {
        (true, false) => refuse(code::VERSION_NOT_SOFT_DELETED, format!("{what} {SOFT_FIRST}")),
        (false, true) => refuse(code::VERSION_SOFT_DELETED, format!("{what} {SOFT_ALREADY}")),
        _ => Ok([version].into()),
    }
}

fn delete(state: &State, subject: &str, version: Option<i32>, is_permanent: bool) -> Decision {
    let mode = state.mode(subject);
    check_writable(subject, mode)?;
    let numbers = to_delete(state, subject, version, is_permanent)?;
    let stays = |name: &str, number: i32| name != subject || !numbers.contains(&number);
    // An import repeats the deletions of another registry, in any order.
    for &number in numbers.iter().filter(|_| is_permanent || mode != Mode::Import) {
        // Records of a soft-deleted version can be read, so it needs its references.
        let needs =
            |(name, number, is_deleted): (&str, i32, bool)| (is_permanent || !is_deleted) && stays(name, number);
        if let Some((_, id)) =
            state.referrers(subject, number).find(|(context, id)| state.uses(context, *id).any(needs))
        {
            let how = if is_permanent { "permanently " } else { "" };
            let why = format!("Schema {id} refers to version {number} of subject '{subject}'.");
            return refuse(code::STILL_REFERENCED, format!("{why} Delete the versions with that id {how}first."));
        }
    }
    let (versions, (context, _)) = (state.versions(subject, true)?, subject::split(subject));
    let deleted = versions.iter().filter(|(number, _)| numbers.contains(number));
    let mut changes = Vec::new();
    if is_permanent {
        changes.extend(numbers.iter().map(|number| Change::delete(records::VERSION, subject, *number)));
        for id in deleted.map(|(_, version)| version.id).collect::<BTreeSet<_>>() {
            if let Ok(content) = state.schema(context, id)
                && !state.uses(context, id).any(|(name, number, _)| stays(name, number))
            {
                changes.push(Change::set(context, id, Value::Schema(Arc::new(content.erased()))));
            }
        }
        if numbers.len() == versions.len() {
            changes.extend([records::CONFIG, records::MODE].map(|kind| Change::delete(kind, subject, 0)));
        }
    } else {
        let soft = |version: &Version| Value::Version(Version { is_deleted: true, ..*version });
        changes.extend(deleted.map(|(number, version)| Change::set(subject, *number, soft(version))));
    }
    Ok((changes, Done::Deleted(numbers.into_iter().collect())))
}

fn configure(state: &State, subject: &str, config: Option<&Config>) -> Decision {
    check_writable(subject, state.mode(subject))?;
    let before = state.own_config(subject);
    let Some(config) = config else {
        let before = before.map_err(|why| Refusal { code: code::SUBJECT_NOT_FOUND, ..why })?;
        return Ok((vec![Change::delete(records::CONFIG, subject, 0)], Done::Configured(before)));
    };
    let merged = config.clone().or(&state.configs.get(subject).cloned().unwrap_or_default());
    Ok((vec![Change::set(subject, 0, Value::Config(Arc::new(merged)))], Done::Configured(before.unwrap_or_default())))
}

fn set_mode(state: &State, subject: &str, mode: Option<Mode>, is_forced: bool) -> Decision {
    let Some(mode) = mode else {
        let before = state.own_mode(subject).map_err(|why| Refusal { code: code::SUBJECT_NOT_FOUND, ..why })?;
        return Ok((vec![Change::delete(records::MODE, subject, 0)], Done::ModeSet(before)));
    };
    let before = state.mode(subject);
    if mode == Mode::Import && before != Mode::Import && !is_forced {
        let is_in_scope =
            |name: &str| name == subject || (subject::split(subject).1.is_empty() && name.starts_with(subject));
        let mut in_scope = state.subjects.iter().filter(|(name, _)| is_in_scope(name));
        if in_scope.any(|(_, versions)| versions.values().any(|version| !version.is_deleted)) {
            let what = if subject.is_empty() { "the registry".to_owned() } else { format!("'{subject}'") };
            let why = format!("The mode IMPORT needs an empty scope, and {what} has schemas.");
            return refuse(code::NOT_PERMITTED, format!("{why} Import into another context, or add force=true."));
        }
    }
    Ok((vec![Change::set(subject, 0, Value::Mode(mode))], Done::ModeSet(before)))
}
