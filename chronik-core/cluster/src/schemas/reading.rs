//! Requests that only read schemas and subjects.

use super::annotations;
use super::content::{self, json_bytes, text_bytes};
use super::leader::Work;
use chronik_core::metadata::requests::FORWARD_BYTES_MAX;
use chronik_core::schemas::{Content, Found, Hash, State, Version, Versions};
use chronik_core::security::Operation;
use chronik_wire::schemas::{Answer, Deleted, Error, Page, Request, Resolved, Schema, SubjectVersion, code, subject};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The size of a list. It must fit into a message between nodes.
const LIST_BYTES_MAX: usize = 7 << 20;
const _: () = assert!(LIST_BYTES_MAX < FORWARD_BYTES_MAX);
/// What an item of a list takes beside its texts.
const ITEM_BYTES: usize = 4;
/// The subjects in a [`Resolved`]. Thousands of topics may share a schema, such as that of a string.
pub(super) const SUBJECTS_MAX: usize = 200;
/// The versions that are read under the lock at a time.
const VERSIONS_PER_READ: usize = 1_000;

type Subject = (Arc<str>, Arc<Versions>);

/// One page of a list. `bytes` is the size of an item in JSON.
fn list<T>(items: impl IntoIterator<Item = T>, page: Page, bytes: impl Fn(&T) -> usize) -> Result<Vec<T>, Error> {
    let (mut list, mut list_bytes) = (Vec::new(), 0);
    for item in items.into_iter().skip(page.offset).take(page.limit.unwrap_or(usize::MAX)) {
        list_bytes += ITEM_BYTES + bytes(&item);
        if list_bytes > LIST_BYTES_MAX {
            let why = format!("The list has more than {LIST_BYTES_MAX} bytes.");
            let remedy = format!("Ask for parts of it, with offset and a limit of at most {}.", list.len());
            return Err(Error::new(code::TOO_LARGE, format!("{why} {remedy}")));
        }
        list.push(item);
    }
    Ok(list)
}

fn names(all: Vec<String>, page: Page) -> Result<Answer, Error> {
    list(all, page, |name| text_bytes(name)).map(Answer::Names)
}

fn numbers(all: Vec<i32>, page: Page) -> Result<Answer, Error> {
    list(all, page, |_| size_of::<i64>()).map(Answer::Numbers)
}

fn is_listed(deleted: Deleted, is_deleted: bool) -> bool {
    deleted == Deleted::With || (deleted == Deleted::Only) == is_deleted
}

/// Whether this schema was found by its id alone, although the request has a subject. A namesake of that may get the id later.
pub(super) fn is_fallback(request: &Request, found: &Schema) -> bool {
    let Request::ById { subject: requested, .. } = request else { return false };
    subject::is_unqualified(requested) && found.subject.as_deref().is_none_or(|it| subject::split(it).1 != requested)
}

/// A schema that the client may read.
struct Readable {
    context: String,
    id: i32,
    content: Arc<Content>,
    granted_by: Option<String>,
}

impl Work {
    pub fn look_up(&self) -> Result<Answer, Error> {
        let subject = self.subject.as_str();
        match &*self.request {
            &Request::Version { version, deleted, .. } => {
                self.answer_with(&self.read(|state| Ok(state.version(subject, version, deleted)?))?)
            }
            &Request::ReferencedBy { version, page, .. } => {
                let ids = self.read(|state| {
                    let number = state.version(subject, version, true)?.version;
                    let is_shown = |(name, _, is_deleted): (&str, i32, bool)| !is_deleted && self.access.shows(name);
                    let referrers = state.referrers(subject, number);
                    Ok(referrers
                        .filter(|(context, id)| state.uses(context, *id).any(is_shown))
                        .map(|it| it.1)
                        .collect())
                });
                numbers(ids?, page)
            }
            Request::WithMetadata { properties, deleted, .. } => {
                let versions = self.read(|state| Ok(state.versions(subject, *deleted)?.clone()))?;
                let has_all = |found: &&Found| {
                    let own = annotations::metadata_of(&found.content.metadata).unwrap_or_default().properties;
                    (*deleted || !found.is_deleted) && properties.iter().all(|(key, value)| own.get(key) == Some(value))
                };
                let message = format!("No version of subject '{subject}' has these properties in its metadata.");
                let all = self.newest_first(&versions)?;
                self.answer_with(all.iter().find(has_all).ok_or(Error::new(code::SCHEMA_NOT_FOUND, message))?)
            }
            &Request::ById { id, max_id, .. } => {
                let readable = self.readable(Some(id), None)?;
                let (mut schema, context) = (self.schema_of(&readable)?, readable.context.as_str());
                (schema.subject, schema.version) = self.read(|state| Ok(self.shown_use(state, context, id)))?.unzip();
                if context != self.context() {
                    // The client would look for them in the default context.
                    schema.qualify_references(context);
                }
                if max_id {
                    schema.max_id = Some(self.read(|state| Ok(state.highest_id(context, self.skipped)))?);
                }
                Ok(Answer::Schema(schema))
            }
            Request::ByGuid { guid, .. } => self.schema_of(&self.readable(None, Some(guid))?).map(Answer::Schema),
            Request::Resolve { id, guid, with_references, .. } => {
                self.resolve(self.readable(*id, guid.as_deref())?, *with_references)
            }
            &Request::SubjectsOfId { id, deleted, page, .. } => {
                let subjects: BTreeSet<String> = self.uses(id, deleted)?.into_iter().map(|it| it.subject).collect();
                names(subjects.into_iter().collect(), page)
            }
            &Request::VersionsOfId { id, deleted, page, .. } => {
                let bytes = |it: &SubjectVersion| text_bytes(&it.subject) + size_of::<SubjectVersion>();
                list(self.uses(id, deleted)?, page, bytes).map(Answer::SubjectVersions)
            }
            &Request::Versions { deleted, page, .. } => {
                let versions = self.read(|state| Ok(state.versions(subject, deleted != Deleted::Without)?.clone()))?;
                let listed = versions.iter().filter(|(_, version)| is_listed(deleted, version.is_deleted));
                numbers(listed.map(|(number, _)| *number).collect(), page)
            }
            Request::Subjects { prefix, deleted, page } => {
                let subjects = self.subjects(prefix)?.into_iter();
                let listed = subjects.filter(|(_, all)| is_listed(*deleted, all.values().all(|it| it.is_deleted)));
                names(listed.map(|(name, _)| name.to_string()).collect(), *page)
            }
            Request::Schemas { prefix, deleted, latest_only, page } => {
                self.schemas(prefix, *deleted, *latest_only, *page)
            }
            Request::Contexts { page } => {
                let subjects = self.subjects(subject::ALL_CONTEXTS)?;
                let contexts: BTreeSet<&str> =
                    subjects.iter().map(|(name, _)| subject::split(name).0).chain([""]).collect();
                names(contexts.into_iter().map(|context| format!(".{context}")).collect(), *page)
            }
            Request::WithSettings { page } => {
                let is_shown = |name: &String| match subject::split(name).1 {
                    "" => self.access.shows_defaults(),
                    _ => self.access.shows(name),
                };
                names(self.read(|state| Ok(state.with_settings()))?.into_iter().filter(is_shown).collect(), *page)
            }
            other => Err(Error::new(code::INTERNAL, format!("{} is no look-up.", other.name()))),
        }
    }

    /// The answer with a version of the request's subject.
    pub(crate) fn answer_with(&self, found: &Found) -> Result<Answer, Error> {
        let schema = self.in_requested_form(self.context(), found.id, &found.content)?;
        let subject = Some(self.subject.clone());
        Ok(Answer::Schema(Schema { subject, version: Some(found.version), deleted: found.is_deleted, ..schema }))
    }

    fn schema_of(&self, readable: &Readable) -> Result<Schema, Error> {
        self.in_requested_form(&readable.context, readable.id, &readable.content)
    }

    fn in_requested_form(&self, context: &str, id: i32, content: &Content) -> Result<Schema, Error> {
        let mut schema = content::to_schema(id, content);
        if self.request.is_serialized()
            && content::has_serialized_form(&content.format)
            && let Some(serialized) = self.parse_stored(context, content)?.ok().and_then(|parsed| parsed.serialized())
        {
            schema.schema = serialized;
        }
        Ok(schema)
    }

    /// The inner error says why the schema is invalid, which an imported one may be.
    pub(crate) fn parse_stored(
        &self,
        context: &str,
        content: &Content,
    ) -> Result<Result<chronik_schema::Schema, Error>, Error> {
        let sources = self.read(|state| Ok(state.sources(context, &content.references)))?;
        Ok(sources.map_err(Error::from).and_then(|sources| content::parse(&content.format, &content.text, &sources)))
    }

    /// These versions of the request's subject with their schemas.
    pub fn newest_first(&self, versions: &Versions) -> Result<Vec<Found>, Error> {
        let (mut all, mut left) = (Vec::with_capacity(versions.len()), versions.iter().rev());
        while left.len() > 0 {
            self.read(|state| {
                let part = left.by_ref().take(VERSIONS_PER_READ);
                all.extend(part.filter_map(|(number, version)| state.found(&self.subject, *number, *version)));
                Ok(())
            })?;
        }
        Ok(all)
    }

    /// Those that the client may see.
    fn subjects(&self, prefix: &str) -> Result<Vec<Subject>, Error> {
        let mut subjects = self.read(|state| Ok(state.subjects(prefix)))?;
        subjects.retain(|(name, _)| self.access.shows(name));
        Ok(subjects)
    }

    fn schemas(&self, prefix: &str, with_deleted: bool, is_latest_only: bool, page: Page) -> Result<Answer, Error> {
        let mut versions: Vec<(&str, i32, Version)> = Vec::new();
        let subjects = self.subjects(prefix)?;
        for (name, all) in &subjects {
            let mut listed =
                all.iter().filter(|(_, it)| with_deleted || !it.is_deleted).map(|it| (&**name, *it.0, *it.1));
            if is_latest_only { versions.extend(listed.next_back()) } else { versions.extend(listed) }
        }
        let mut failure = None;
        let schemas = versions.into_iter().skip(page.offset).filter_map(|(name, number, version)| {
            let found =
                self.read(|state| Ok(state.found(name, number, version))).map_err(|why| failure = Some(why)).ok()??;
            let schema = content::to_schema(found.id, &found.content);
            Some(Schema { subject: Some(name.to_owned()), version: Some(number), deleted: found.is_deleted, ..schema })
        });
        let schemas = list(schemas, Page { offset: 0, ..page }, json_bytes)?;
        failure.map_or(Ok(Answer::Schemas(schemas)), Err)
    }

    /// The versions with an id that the client may see.
    fn uses(&self, id: i32, with_deleted: bool) -> Result<Vec<SubjectVersion>, Error> {
        let Readable { context, .. } = self.readable(Some(id), None)?;
        self.read(|state| {
            let all = state.uses(&context, id);
            let shown = all.filter(|(name, _, is_deleted)| (with_deleted || !is_deleted) && self.access.shows(name));
            Ok(shown.map(|(name, version, _)| SubjectVersion { subject: name.to_owned(), version }).collect())
        })
    }

    /// Finds a schema by its id or its guid, and checks the client's right. Of several with a guid, one of the request's subject is
    /// preferred, and then one of its context.
    fn readable(&self, id: Option<i32>, guid: Option<&str>) -> Result<Readable, Error> {
        let (name, guid) = match (id, guid.map(content::guid).transpose()?) {
            (_, Some(guid)) => (guid.to_string(), Some(Hash::of_bytes(*guid.as_bytes()))),
            (id, None) => (id.unwrap_or_default().to_string(), None),
        };
        let readable = self.read(|state| {
            let mut candidates: Vec<_> = guid.into_iter().flat_map(|guid| state.with_guid(guid)).collect();
            match (guid, id) {
                (None, Some(id)) => {
                    let context = self.context_of_id(state, id)?;
                    candidates.push((context, id, state.schema(context, id)?));
                }
                _ if candidates.is_empty() => {
                    return Err(Error::new(code::SCHEMA_NOT_FOUND, format!("Schema {name} not found.")));
                }
                _ => candidates.sort_by_key(|&(context, id, _)| (context != self.context(), !self.has(state, id))),
            }
            Ok(candidates.into_iter().find_map(|(context, id, content)| {
                let granted_by = match self.access.rights {
                    Some(_) => Some(self.granting(state, context, id)?),
                    None => None,
                };
                Some(Readable { context: context.to_owned(), id, content: content.clone(), granted_by })
            }))
        })?;
        let needed = || format!("Describe on the topic of a subject that has the schema {name} or refers to it");
        self.access.decided(&self.request, Operation::Describe, ("Schema", &name), readable.is_some(), needed)?;
        readable.ok_or_else(|| Error::new(code::FORBIDDEN, needed()))
    }

    /// The context of the request's subject. If that names none and lacks the id, it is the context of a namesake with the id.
    ///
    /// [`Request::Resolve`] never leaves its context: nodes cache its answer under that context, and validate records with it.
    fn context_of_id<'a>(&'a self, state: &'a State, id: i32) -> Result<&'a str, Error> {
        let name = self.subject.as_str();
        if matches!(*self.request, Request::Resolve { .. })
            || !subject::is_unqualified(name)
            || matches!(&*self.request, Request::ById { subject, .. } if !subject::is_unqualified(subject))
            || state.version_with_id(name, id).is_some()
        {
            return Ok(self.context());
        }
        // The subject may have had the id before a loss or a permanent deletion. Its records must not get another schema.
        if id <= state.highest_id("", self.skipped) {
            state.schema("", id)?;
        }
        let namesakes = state.namesakes_with_id(name, id);
        let Some(&(context, first)) = namesakes.first() else { return Ok(self.context()) };
        // Equal references may name different schemas in each context.
        let guids = |context: &str, it: &Content| {
            let sources = state.sources(context, &it.references).unwrap_or_default();
            (it.guid, Vec::from_iter(sources.iter().map(|(_, source)| source.guid)))
        };
        let differing = namesakes[1..].iter().find(|(other, content)| guids(other, content) != guids(context, first));
        let Some((other, _)) = differing else { return Ok(context) };
        self.access.require(&self.request, Operation::Describe, name)?;
        let why = format!("Subject '{name}' has different schemas with the id {id} in .{context} and .{other}.");
        let remedy = format!("Name the context, as in :.{context}:{name} or with /contexts/.{context} in the URL.");
        Err(Error::new(code::INVALID_SUBJECT, format!("{why} {remedy}")))
    }

    /// A subject and a version with an id that the client may see. The subject with the requested name is preferred.
    fn shown_use(&self, state: &State, context: &str, id: i32) -> Option<(String, i32)> {
        let requested = subject::join(context, subject::split(&self.subject).1);
        if let Some(version) = state.version_with_id(&requested, id).filter(|_| self.access.shows(&requested)) {
            return Some((requested, version));
        }
        let shown = || state.uses(context, id).filter(|(name, ..)| self.access.shows(name));
        let (name, version, _) = shown().find(|(.., is_deleted)| !is_deleted).or_else(|| shown().next())?;
        Some((name.to_owned(), version))
    }

    /// Whether the request's subject has a version with this id that is not deleted.
    fn has(&self, state: &State, id: i32) -> bool {
        let version = Version { id, is_deleted: false };
        state.versions(&self.subject, true).is_ok_and(|versions| versions.values().rev().any(|it| *it == version))
    }

    /// A subject that the client may see, and that has a schema or refers to it.
    fn granting(&self, state: &State, context: &str, id: i32) -> Option<String> {
        if context == self.context() && self.has(state, id) && self.access.shows(&self.subject) {
            return Some(self.subject.clone());
        }
        let referrers = state.uses(context, id).flat_map(|(name, number, _)| state.referrers(name, number));
        let mut all = state.uses(context, id).chain(referrers.flat_map(|(context, id)| state.uses(context, id)));
        all.find(|(name, ..)| self.access.shows(name)).map(|(name, ..)| name.to_owned())
    }

    fn resolve(&self, readable: Readable, with_references: bool) -> Result<Answer, Error> {
        let Readable { context, id, content, granted_by } = readable;
        let (subjects, sources) = self.read(|state| {
            let requested = (context == self.context() && self.has(state, id)).then_some(self.subject.as_str());
            let live = state.uses(&context, id).filter(|(.., is_deleted)| !is_deleted).map(|(name, ..)| name);
            let mut subjects = BTreeSet::new();
            for name in requested.into_iter().chain(live).filter(|name| self.access.shows(name)) {
                if subjects.insert(name.to_owned()) && subjects.len() == SUBJECTS_MAX {
                    break;
                }
            }
            Ok((subjects, state.sources(&context, if with_references { &content.references } else { &[] })))
        })?;
        let references = sources.map_err(Error::from).and_then(|sources| {
            content::check_size(&content.text, &sources)?;
            Ok(sources.into_iter().map(|(name, content)| (name, content.text.clone())).collect())
        });
        let (schema, subjects) = (content::to_schema(id, &content), subjects.into_iter().collect());
        Ok(Answer::Resolved(Resolved {
            schema,
            subjects,
            granted_by,
            references: references.map_err(|why| why.message),
        }))
    }
}
