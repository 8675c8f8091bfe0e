//! All that a registry has, in memory.

use super::super::change::scopes;
use super::super::registry::Registry;
use super::super::show::format_of;
use chronik_admin::schema::references;
use chronik_wire::schemas::{Answer, Config, Deleted, Error, Request, Schema, Source, code, decoder, subject};
use std::collections::{BTreeMap, BTreeSet};

/// A subject and a version.
pub(super) type Key = (String, i32);
/// A context as in `:.name:`, and an id.
pub(super) type Id = (String, i32);

#[derive(Debug, Default)]
pub(super) struct Catalog {
    /// Each has its id, and says whether it is soft-deleted.
    pub versions: BTreeMap<Key, Schema>,
    /// For an id with several contents, a version with the one that the registry returns.
    pub preferred: BTreeMap<Id, Key>,
    /// By subject or context. The global ones have the empty name.
    pub configs: BTreeMap<String, Config>,
    pub modes: BTreeMap<String, String>,
    /// The highest id that each context has given out, as far as it is known.
    pub highest: BTreeMap<String, i32>,
    /// What could not be read.
    pub problems: Vec<String>,
    pub warnings: Vec<String>,
}

/// The one spelling of a subject or a context.
pub(super) fn canonical(name: &str) -> String {
    let (context, rest) = subject::split(name);
    if name == subject::CONFLUENT_GLOBAL { String::new() } else { subject::join(context, rest) }
}

pub(super) fn context_of(name: &str) -> String {
    subject::join(subject::split(name).0, "")
}

pub(super) fn id_of(subject: &str, schema: &Schema) -> Id {
    (context_of(subject), schema.id.unwrap_or_default())
}

/// The versions that a schema in this subject refers to.
pub(super) fn needs(subject: &str, schema: &Schema) -> Vec<Key> {
    schema.references.iter().map(|it| (references::subject_of(it, subject), it.version)).collect()
}

pub(super) fn named((subject, version): &Key) -> String {
    format!("version {version} of {subject}")
}

impl Catalog {
    /// Reads a registry. At a URL, settings cannot be listed: those of its own subjects and of `other`'s are asked for.
    pub fn read(registry: &mut Registry, other: &Self) -> Result<Self, Error> {
        let mut catalog = Self::default();
        catalog.read_versions(registry)?;
        let scopes: BTreeSet<String> = match registry {
            Registry::Cluster(_) => registry.names(&|page| Request::WithSettings { page })?,
            Registry::Http(_) => {
                let subjects = catalog.versions.keys().chain(other.versions.keys()).map(|(subject, _)| subject);
                subjects.chain(other.configs.keys()).flat_map(|subject| scopes(subject)).collect()
            }
        };
        // An earlier release has stored settings under Confluent's global name. They have no effect.
        for scope in scopes.into_iter().filter(|scope| scope != subject::CONFLUENT_GLOBAL).chain([String::new()]) {
            // A name of the other registry may be invalid in this one.
            let (config, mode) = match registry.own_config(&scope) {
                Err(why) if why.error_code == code::INVALID_SUBJECT => continue,
                config => (config?, registry.own_mode(&scope)?),
            };
            catalog.configs.extend(config.map(|config| (scope.clone(), config)));
            catalog.modes.extend(mode.map(|mode| (scope, mode)));
        }
        catalog.read_ids(registry)?;
        Ok(catalog)
    }

    fn read_versions(&mut self, registry: &mut Registry) -> Result<(), Error> {
        if let Some(all) = registry.all_versions(true, false)? {
            all.into_iter().for_each(|schema| drop(self.add(schema)));
            return Ok(());
        }
        for subject in registry.subjects(Deleted::With)? {
            let versions = registry.versions(&subject)?;
            self.problems.extend(versions.is_empty().then(|| format!("subject {subject} is listed without versions")));
            for version in versions {
                let what = named(&(subject.clone(), version.0));
                match registry.listed(&subject, version) {
                    Ok(Some(schema)) => drop(self.add(schema)),
                    Ok(None) => self.problems.push(format!("{what} is listed, but cannot be read")),
                    // Some registries do not return what they cannot parse any more.
                    Err(why) if matches!(why.status(), 422 | 500) => {
                        self.problems
                            .push(format!("{what} cannot be read: {why}. Its topic may have it: --from-topic"));
                    }
                    Err(why) => return Err(why),
                }
            }
        }
        Ok(())
    }

    /// Adds a version, and returns the one that it replaces.
    pub fn add(&mut self, schema: Schema) -> Option<Schema> {
        let key = (canonical(schema.subject.as_deref().unwrap_or_default()), schema.version.unwrap_or_default());
        let Some(id) = schema.id else {
            self.problems.push(format!("{} has no id", named(&key)));
            return None;
        };
        self.raise(context_of(&key.0), id);
        self.versions.insert(key, schema)
    }

    fn raise(&mut self, context: String, id: i32) {
        let highest = self.highest.entry(context).or_default();
        *highest = id.max(*highest);
    }

    /// Asks for the highest ids, which may be those of removed schemas, and for the content of ids that have several.
    fn read_ids(&mut self, registry: &mut Registry) -> Result<(), Error> {
        let mut ask = |request| match registry.ask(&request) {
            Err(why) if why.is_transient() => Err(why),
            // Not every registry, and not every user, can answer this.
            answer => Ok(answer.ok()),
        };
        let by_id = |(subject, id): Id| Request::ById { id, subject, serialized: false, max_id: true };
        let mut contexts: BTreeSet<String> = self.highest.keys().cloned().chain([String::new()]).collect();
        if let Some(Answer::Names(names)) = ask(Request::Contexts { page: Default::default() })? {
            contexts.extend(names.iter().map(|name| super::in_context(Some(name))));
        }
        for context in contexts {
            let answer =
                match (ask(Request::ReserveIds { subject: context.clone(), upto: 0 })?, self.highest.get(&context)) {
                    (None, Some(id)) => ask(by_id((context.clone(), *id)))?,
                    (answer, _) => answer,
                };
            if let Some(Answer::Number(id) | Answer::Schema(Schema { max_id: Some(id), .. })) = answer {
                self.raise(context, id);
            }
        }
        let mut preferred = BTreeMap::new();
        for (id, keys) in self.by_id() {
            if keys.iter().any(|key| self.versions[*key].schema != self.versions[keys[0]].schema)
                && let Some(Answer::Schema(served)) = ask(by_id(id.clone()))?
                && let Some(key) = keys.into_iter().find(|key| self.versions[*key].schema == served.schema)
            {
                preferred.insert(id, key.clone());
            }
        }
        self.preferred = preferred;
        Ok(())
    }

    /// The versions with each id. The first one has the content that counts.
    pub fn by_id(&self) -> BTreeMap<Id, Vec<&Key>> {
        let mut all = BTreeMap::<Id, Vec<&Key>>::new();
        for (key, schema) in &self.versions {
            let id = id_of(&key.0, schema);
            let is_preferred = self.preferred.get(&id) == Some(key);
            let keys = all.entry(id).or_default();
            keys.insert(if is_preferred { 0 } else { keys.len() }, key);
        }
        all
    }

    /// Whether a version of this registry has the content of a schema of another, or of the same one. Registries print schemas
    /// differently, and some keep no metadata and no rules.
    pub fn has_content(&self, key: &Key, other: &Self, subject: &str, schema: &Schema) -> bool {
        let own = &self.versions[key];
        let references = |subject: &str, schema: &Schema| -> BTreeSet<(String, Key)> {
            schema.references.iter().map(|it| it.name.clone()).zip(needs(subject, schema)).collect()
        };
        let is_equivalent = || self.identity(&key.0, own).is_some_and(|it| Some(it) == other.identity(subject, schema));
        format_of(own).eq_ignore_ascii_case(format_of(schema))
            && references(&key.0, own) == references(subject, schema)
            && (!has_additions(own) || (&own.metadata, &own.rule_set) == (&schema.metadata, &schema.rule_set))
            && (own.schema == schema.schema || is_equivalent())
    }

    /// `None` if the schema cannot be parsed.
    fn identity(&self, subject: &str, schema: &Schema) -> Option<String> {
        let mut load = |subject: &str, version| {
            let found = self.versions.get(&(subject.to_owned(), version)).cloned();
            found.ok_or_else(|| Error::new(code::VERSION_NOT_FOUND, "it is missing"))
        };
        let texts = references::all(schema, subject, &mut load).ok()?;
        Some(decoder::parse(schema, &texts).ok()?.identity(true))
    }

    /// The mode that a subject has if it has none of its own.
    pub fn inherited_mode(&self, subject: &str) -> &str {
        scopes(subject).iter().skip(1).find_map(|scope| self.modes.get(scope)).map_or("READWRITE", String::as_str)
    }

    /// Moves the default context, with the global settings, to another one.
    pub fn moved_to(mut self, context: &str) -> Result<Self, String> {
        if context.is_empty() {
            return Ok(self);
        }
        if self.versions.keys().any(|(subject, _)| subject.starts_with(context)) {
            return Err(format!("the source has subjects in {context} itself: choose another --context"));
        }
        let moved = |name: String| if context_of(&name).is_empty() { format!("{context}{name}") } else { name };
        for schema in self.versions.values_mut() {
            for reference in &mut schema.references {
                if let Some(name) = reference.subject.strip_prefix(":.:") {
                    // The guid depends on the references.
                    (reference.subject, schema.guid) = (format!("{context}{name}"), None);
                }
            }
        }
        let key = |(name, number): Key| (moved(name), number);
        Ok(Self {
            versions: self.versions.into_iter().map(|(at, schema)| (key(at), schema)).collect(),
            preferred: self.preferred.into_iter().map(|(id, at)| (key(id), key(at))).collect(),
            configs: self.configs.into_iter().map(|(name, config)| (moved(name), config)).collect(),
            modes: self.modes.into_iter().map(|(name, mode)| (moved(name), mode)).collect(),
            highest: self.highest.into_iter().map(|(name, id)| (moved(name), id)).collect(),
            ..self
        })
    }
}

/// Whether a schema has metadata or rules.
pub(super) fn has_additions(schema: &Schema) -> bool {
    schema.metadata.as_ref().is_some_and(|it| *it != Default::default())
        || schema.rule_set.as_ref().is_some_and(|it| !it.is_empty())
}
