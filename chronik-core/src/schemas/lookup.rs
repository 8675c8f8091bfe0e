//! Questions about the state. Subjects have their stored form ([`subject::scope`]).

use super::records::{Config, Content, Hash, Reference, Version};
use super::state::{State, Versions};
use super::{Mode, Refusal, code, refuse, subject};
use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

/// Stands for the highest version of a subject.
pub const LATEST: i32 = -1;
/// The direct and indirect references of a schema.
pub const REFERENCES_MAX: usize = 1_000;

/// A version with its schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    pub version: i32,
    pub id: i32,
    pub is_deleted: bool,
    pub content: Arc<Content>,
}

/// All that the checks of a new version depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Basis {
    pub versions: Arc<Versions>,
    pub config: Config,
    pub mode: Mode,
    /// What each direct reference names. Indirect ones cannot be erased while these exist.
    pub references: Vec<Option<Version>>,
}

/// The subject, its context and the global scope.
fn scopes(subject: &str) -> [String; 3] {
    [subject.to_owned(), subject::join(subject::split(subject).0, ""), String::new()]
}

impl State {
    /// The versions of a subject. Unless `with_deleted`, one of them must not be deleted.
    pub fn versions(&self, subject: &str, with_deleted: bool) -> Result<&Arc<Versions>, Refusal> {
        let remedy = match self.subjects.get(subject) {
            Some(versions) if with_deleted || versions.values().rev().any(|it| !it.is_deleted) => return Ok(versions),
            Some(_) => " It is soft-deleted: deleted=true shows it.",
            None => "",
        };
        refuse(code::SUBJECT_NOT_FOUND, format!("Subject '{subject}' not found.{remedy}"))
    }

    /// A version, which may be [`LATEST`].
    pub fn version(&self, subject: &str, number: i32, with_deleted: bool) -> Result<Found, Refusal> {
        if number < 1 && number != LATEST {
            return refuse(code::INVALID_VERSION, format!("{number} is not a version. Use one from 1, or 'latest'."));
        }
        let versions = self.versions(subject, with_deleted)?;
        let mut named = versions.range(if number == LATEST { 1..=i32::MAX } else { number..=number });
        let found = named.rfind(|(_, version)| with_deleted || !version.is_deleted);
        found.and_then(|(number, version)| self.found(subject, *number, *version)).ok_or_else(|| {
            let remedy =
                if versions.contains_key(&number) { " It is soft-deleted: deleted=true shows it." } else { "" };
            let message = format!("Version {number} of subject '{subject}' not found.{remedy}");
            Refusal { code: code::VERSION_NOT_FOUND, message }
        })
    }

    /// Adds the schema to a version of this subject. `None` if it has been erased since.
    pub fn found(&self, subject: &str, number: i32, Version { id, is_deleted }: Version) -> Option<Found> {
        let content = self.content(subject::split(subject).0, id)?.clone();
        Some(Found { version: number, id, is_deleted, content })
    }

    fn content(&self, context: &str, id: i32) -> Option<&Arc<Content>> {
        self.contexts.get(context)?.schemas.get(&id).filter(|content| !content.is_erased())
    }

    pub fn schema(&self, context: &str, id: i32) -> Result<&Arc<Content>, Refusal> {
        self.content(context, id).ok_or_else(|| {
            let in_context = if context.is_empty() { String::new() } else { format!(" in the context .{context}") };
            Refusal { code: code::SCHEMA_NOT_FOUND, message: format!("Schema {id} not found{in_context}.") }
        })
    }

    /// The contexts, ids and contents of the schemas with a guid. The default context is the first.
    pub fn with_guid(&self, guid: Hash) -> impl Iterator<Item = (&str, i32, &Arc<Content>)> {
        let all = self.guids.range((guid, Arc::<str>::default(), i32::MIN)..).take_while(move |it| it.0 == guid);
        all.filter_map(|(_, context, id)| Some((&**context, *id, self.content(context, *id)?)))
    }

    /// The subjects and numbers of the versions with this id, and whether they are deleted.
    pub fn uses(&self, context: &str, id: i32) -> impl Iterator<Item = (&str, i32, bool)> + use<'_> {
        let context = self.contexts.get(context).into_iter();
        let all = context.flat_map(move |context| context.uses.range((id, Arc::<str>::default(), i32::MIN)..));
        all.take_while(move |it| it.0 == id)
            .filter_map(|(_, subject, number)| Some((&**subject, *number, self.numbered(subject, *number)?.is_deleted)))
    }

    /// The newest version of a subject with this id. One that is not deleted is preferred.
    pub fn version_with_id(&self, subject: &str, id: i32) -> Option<i32> {
        let (name, versions) = self.subjects.get_key_value(subject)?;
        let uses = &self.contexts.get(subject::split(subject).0)?.uses;
        let numbers = uses.range((id, name.clone(), i32::MIN)..=(id, name.clone(), i32::MAX)).map(|it| it.2);
        numbers.max_by_key(|number| versions.get(number).is_some_and(|it| !it.is_deleted))
    }

    /// The contexts other than the default one.
    pub fn named_contexts(&self) -> impl Iterator<Item = &str> {
        self.contexts.keys().map(|name| &**name).filter(|name| !name.is_empty())
    }

    /// The contexts in which a subject with this name has this id, with the schemas. The default context is left out.
    pub fn namesakes_with_id(&self, name: &str, id: i32) -> Vec<(&str, &Arc<Content>)> {
        let with_id = self.named_contexts().filter_map(|context| Some((context, self.content(context, id)?)));
        with_id.filter(|(context, _)| self.version_with_id(&subject::join(context, name), id).is_some()).collect()
    }

    fn numbered(&self, subject: &str, number: i32) -> Option<Version> {
        self.subjects.get(subject)?.get(&number).copied()
    }

    /// The contexts and ids of the schemas that refer to a version.
    pub fn referrers(&self, subject: &str, number: i32) -> impl Iterator<Item = (&str, i32)> + use<'_> {
        let first = |number| (subject.to_owned(), number, Arc::<str>::default(), i32::MIN);
        let name = subject.to_owned();
        let all = self.referrers.range(first(number)..).take_while(move |it| it.0 == name && it.1 == number);
        all.map(|(_, _, context, id)| (&**context, *id))
    }

    /// The subjects that begin with a prefix, in its context or in [`subject::ALL_CONTEXTS`].
    pub fn subjects(&self, prefix: &str) -> Vec<(Arc<str>, Arc<Versions>)> {
        let (context, start) = match prefix.strip_prefix(subject::ALL_CONTEXTS) {
            Some(start) => (None, start),
            None => (Some(subject::split(prefix).0), subject::split(prefix).1),
        };
        let first = context.map(|context| subject::join(context, start)).unwrap_or_default();
        let candidates = self.subjects.range::<str, _>((Included(first.as_str()), Unbounded));
        let matches = |name: &str| {
            let (own, name) = subject::split(name);
            context.is_none_or(|context| context == own) && name.starts_with(start)
        };
        let found = candidates.take_while(|(name, _)| name.starts_with(&first)).filter(|(name, _)| matches(name));
        found.map(|(name, versions)| (name.clone(), versions.clone())).collect()
    }

    /// The subjects and contexts with a configuration or a mode of their own.
    pub fn with_settings(&self) -> BTreeSet<String> {
        self.configs.keys().chain(self.modes.keys()).filter(|name| !name.is_empty()).cloned().collect()
    }

    /// The configuration that applies to a subject or a context.
    pub fn config(&self, subject: &str) -> Config {
        let own = scopes(subject).into_iter().filter_map(|scope| self.configs.get(&scope));
        own.fold(Config::default(), |merged, config| merged.or(config))
    }

    /// What was set for this subject or context itself, with the level that applies.
    pub fn own_config(&self, subject: &str) -> Result<Config, Refusal> {
        let compatibility = Some(self.config(subject).level().name.to_owned());
        match self.configs.get(subject) {
            Some(own) => Ok(Config { compatibility, ..Config::clone(own) }),
            None if subject.is_empty() => Ok(Config { compatibility, ..Config::default() }),
            None => refuse(code::NO_OWN_CONFIG, without_own(subject, "configuration")),
        }
    }

    /// The mode that applies to a subject or a context.
    pub fn mode(&self, subject: &str) -> Mode {
        scopes(subject).iter().find_map(|scope| self.modes.get(scope)).copied().unwrap_or_default()
    }

    pub fn own_mode(&self, subject: &str) -> Result<Mode, Refusal> {
        match self.modes.contains_key(subject) || subject.is_empty() {
            true => Ok(self.mode(subject)),
            false => refuse(code::NO_OWN_MODE, without_own(subject, "mode")),
        }
    }

    /// New schemas of a context get ids above this one. `skipped` is how many ids restores and recoveries have skipped in all.
    pub fn highest_id(&self, context: &str, skipped: i32) -> i32 {
        let ids = self.contexts.get(context).and_then(|context| context.ids).unwrap_or_default();
        ids.highest.saturating_add(skipped.saturating_sub(ids.skipped).max(0))
    }

    pub fn basis(&self, subject: &str, references: &[Reference]) -> Basis {
        let (context, _) = subject::split(subject);
        let named = |it: &Reference| self.numbered(&subject::referenced(context, &it.subject), it.version);
        Basis {
            versions: self.subjects.get(subject).cloned().unwrap_or_default(),
            config: self.config(subject),
            mode: self.mode(subject),
            references: references.iter().map(named).collect(),
        }
    }

    /// The names and schemas of these references and of theirs, each before those that need it. If several have the same name, the
    /// first one that is reached counts. Soft-deleted versions are found, too.
    pub fn sources(&self, context: &str, references: &[Reference]) -> Result<Vec<(String, Arc<Content>)>, Refusal> {
        let (mut sources, mut names) = (Vec::new(), BTreeSet::new());
        // The schemas that are being visited: the context, the remaining references, and the entry for `sources`.
        let mut path = vec![(context.to_owned(), references.iter(), None)];
        while let Some((context, remaining, _)) = path.last_mut() {
            let Some(Reference { name, subject, version }) = remaining.next() else {
                sources.extend(path.pop().and_then(|(.., source)| source));
                continue;
            };
            if !names.insert(name) {
                continue;
            }
            if names.len() > REFERENCES_MAX {
                let why = format!("The schema has more than {REFERENCES_MAX} direct and indirect references.");
                return refuse(code::TOO_LARGE, format!("{why} Join some of them."));
            }
            let subject = subject::referenced(context, subject);
            let (context, _) = subject::split(&subject);
            let Some(content) = self.numbered(&subject, *version).and_then(|it| self.content(context, it.id)) else {
                let why = format!("version {version} of subject '{subject}' does not exist. Register it first");
                return refuse(code::INVALID_SCHEMA, format!("The reference '{name:.200}' is invalid: {why}."));
            };
            path.push((context.to_owned(), content.references.iter(), Some((name.clone(), content.clone()))));
        }
        Ok(sources)
    }
}

fn without_own(subject: &str, what: &str) -> String {
    format!("Subject '{subject}' has no {what} of its own. defaultToGlobal=true shows the one that applies.")
}
