//! Schemas by id, on any node: parsed ones for the validation of records, and texts for clients.
//!
//! The content of an id never changes, but its versions can be deleted. So an entry is checked with the leader again after
//! [`FRESH_FOR`]. While no leader answers, it stays in use.

use super::cache::{Cache, Cached};
use super::content::{self, json_bytes};
use super::reading::{SUBJECTS_MAX, is_fallback};
use super::routing::PATIENCE;
use super::{Access, Registry, unavailable};
use chronik_core::security::Operation;
use chronik_core::time::Monotonic;
use chronik_schema::framing::SchemaId;
use chronik_wire::schemas::{Answer, Error, Request, Resolved, Schema, code, decoder, subject};
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The memory of the parsed schemas: thousands of usual ones.
pub(super) const PARSED_BYTES_MAX: usize = 64 << 20;
/// The memory of the texts. A miss costs only a request to the leader.
pub(super) const TEXT_BYTES_MAX: usize = 32 << 20;
/// How long other nodes may accept the id of a deleted version.
const FRESH_FOR: Duration = Duration::from_secs(30);
/// How long a node that has an expired entry waits for the leader.
const RENEWAL_PATIENCE: Duration = Duration::from_secs(1);

/// A schema for the validation of records.
pub struct Known {
    id: i32,
    guid: Option<String>,
    parsed: Result<Arc<chronik_schema::Schema>, String>,
    subjects: BTreeSet<String>,
}

impl Known {
    pub fn id(&self) -> i32 {
        self.id
    }

    /// The schema, or why it cannot be parsed. An import may have stored it nevertheless.
    pub fn schema(&self) -> Result<&chronik_schema::Schema, &str> {
        self.parsed.as_deref().map_err(String::as_str)
    }

    /// Whether a subject has a version with this schema that is not deleted. `false` is certain only in the result of
    /// [`Registry::fetch`] for that subject.
    pub fn belongs_to(&self, subject: &str) -> bool {
        self.subjects.contains(subject)
    }
}

/// A schema for clients.
pub(super) struct Text {
    schema: Schema,
    /// The right Describe on one of these subjects allows reading it. There may be others.
    granted_by: BTreeSet<String>,
}

fn names_bytes(names: &BTreeSet<String>) -> usize {
    names.iter().map(|name| name.len() + 2 * size_of::<String>()).sum()
}

/// The result of a request that fills a cache.
enum Asked<V> {
    Answered(Box<Resolved>),
    /// The leader has not answered, and the expired entry is used.
    Renewed(Arc<V>),
}

impl Registry {
    /// A schema that the leader has confirmed recently. `context` has no dot.
    pub fn cached(&self, context: &str, id: SchemaId, now: Monotonic) -> Option<Arc<Known>> {
        self.parsed.get(context, id).filter(|cached| now < cached.asks_at).map(|cached| cached.value)
    }

    /// Asks the leader for a schema, and whether it belongs to `subject`, which may be only a context. `None` if there is no such
    /// schema. After an error another attempt may succeed.
    pub fn fetch(
        self: &Arc<Self>,
        subject: &str,
        id: SchemaId,
    ) -> BoxFuture<'static, Result<Option<Arc<Known>>, Error>> {
        let (registry, subject) = (self.clone(), subject.to_owned());
        Box::pin(async move {
            let (cache, (context, name)) = (&registry.parsed, subject::split(&subject));
            let generation = cache.generation();
            let usable = cache.get(context, id).filter(|it| name.is_empty() || it.value.belongs_to(&subject));
            let (access, request) = (Arc::new(Access::of_node()), Arc::new(Request::resolve(&subject, id, true)));
            let resolved = match registry.ask_for(cache, usable, &access, &request, context, id).await {
                Ok(Asked::Answered(resolved)) => resolved,
                Ok(Asked::Renewed(known)) => return Ok(Some(known)),
                Err(why) if matches!(why.error_code, code::SCHEMA_NOT_FOUND | code::OFF) => return Ok(None),
                Err(why) => return Err(why),
            };
            let own = registry.clone();
            let job = Box::new(move || own.keep_parsed(generation, &subject, id, *resolved));
            Ok(Some(registry.compute(&registry.reads, job).await))
        })
    }

    fn keep_parsed(&self, generation: u64, subject: &str, id: SchemaId, resolved: Resolved) -> Arc<Known> {
        let Resolved { schema, subjects, references, .. } = resolved;
        let (now, (context, _)) = (self.runtime.monotonic(), subject::split(subject));
        let number = schema.id.unwrap_or_default();
        let before = self.parsed.get(context, id).filter(|it| (it.value.id, &it.value.guid) == (number, &schema.guid));
        let parsed = match before.as_ref().map(|before| &before.value.parsed) {
            Some(Ok(parsed)) => Ok(parsed.clone()),
            _ => references.and_then(|sources| decoder::parse(&schema, &sources)).map(Arc::new),
        };
        let is_part = subjects.len() >= SUBJECTS_MAX;
        let (mut subjects, mut expires) = (BTreeSet::from_iter(subjects), now + FRESH_FOR);
        // Otherwise the topics that share a schema would replace each other in its entry.
        if let Some(before) = before.filter(|before| is_part && now < before.expires) {
            subjects.extend(before.value.subjects.iter().filter(|other| *other != subject).cloned());
            expires = before.expires;
        }
        let bytes = parsed.as_ref().map_or_else(String::len, |parsed| parsed.memory_bytes()) + names_bytes(&subjects);
        let value = Arc::new(Known { id: number, guid: schema.guid, parsed, subjects });
        self.parsed.insert(generation, context, id, Cached::new(value.clone(), bytes, expires));
        value
    }

    /// Asks the leader. `usable` is an entry that serves if it does not answer.
    async fn ask_for<V>(
        self: &Arc<Self>,
        cache: &Cache<V>,
        usable: Option<Cached<V>>,
        access: &Arc<Access>,
        request: &Arc<Request>,
        context: &str,
        id: SchemaId,
    ) -> Result<Asked<V>, Error> {
        let mut patience = PATIENCE;
        if usable.is_some() {
            patience = RENEWAL_PATIENCE;
            // Other requests do not wait meanwhile, or soon again if there is no answer.
            cache.postpone(context, id, self.runtime.monotonic() + FRESH_FOR);
        }
        match (self.route(access, request, patience).await, usable) {
            (Ok(Answer::Resolved(resolved)), _) => Ok(Asked::Answered(Box::new(resolved))),
            (Ok(Answer::Schema(schema)), _) => {
                let (granted_by, subjects, references) = (schema.subject.clone(), Vec::new(), Ok(Vec::new()));
                Ok(Asked::Answered(Box::new(Resolved { schema, subjects, granted_by, references })))
            }
            (Ok(_), _) => Err(unavailable("its leader has sent another answer than a schema")),
            (Err(why), Some(usable)) if why.is_transient() => Ok(Asked::Renewed(usable.value)),
            (Err(why), usable) => {
                if why.error_code == code::SCHEMA_NOT_FOUND || usable.is_some() {
                    cache.remove(context, id);
                }
                Err(why)
            }
        }
    }

    /// Answers a client's request for an id or a guid on a node that does not have the state.
    ///
    /// The subject selects the context of an id, so each subject has its own entries.
    pub(super) async fn text_of(
        self: &Arc<Self>,
        access: &Arc<Access>,
        request: &Arc<Request>,
        id: SchemaId,
    ) -> Result<Answer, Error> {
        let (subject, is_guid) = (request.stored_subject()?, matches!(id, SchemaId::Guid(_)));
        // The stored form does not show whether the default context was named.
        let subject = if let Request::ById { subject, .. } = &**request { subject.clone() } else { subject };
        // No subject has a control character.
        let key = if request.is_serialized() && !is_guid { format!("{subject}\nserialized") } else { subject };
        let (generation, now) = (self.texts.generation(), self.runtime.monotonic());
        let before = self.texts.get(&key, id);
        let is_shown = |text: &Text| access.rights.is_none() || text.granted_by.iter().any(|it| access.shows(it));
        let asked = match before.clone().filter(|before| is_shown(&before.value)) {
            Some(usable) if now < usable.asks_at => Asked::Renewed(usable.value),
            usable => {
                // The answer about a guid would not name a subject that grants it.
                let request = if is_guid { Arc::new(Request::resolve("", id, false)) } else { request.clone() };
                self.ask_for(&self.texts, usable, access, &request, &key, id).await?
            }
        };
        let text = match asked {
            Asked::Renewed(text) => {
                access.decided(request, Operation::Describe, ("Schema", &id.to_string()), true, String::new)?;
                text
            }
            Asked::Answered(resolved) => {
                let fresh = before.filter(|it| now < it.expires && it.value.schema.guid == resolved.schema.guid);
                let mut granted_by = fresh.as_ref().map(|it| it.value.granted_by.clone()).unwrap_or_default();
                granted_by.extend(resolved.granted_by);
                let bytes = json_bytes(&resolved.schema) + names_bytes(&granted_by) + 2 * key.len();
                let value = Arc::new(Text { schema: resolved.schema, granted_by });
                let mut cached = Cached::new(value.clone(), bytes, fresh.map_or(now + FRESH_FOR, |it| it.expires));
                if is_fallback(request, &value.schema) {
                    // It serves only until the leader answers.
                    cached.asks_at = now;
                }
                self.texts.insert(generation, &key, id, cached);
                value
            }
        };
        let mut schema = text.schema.clone();
        if schema.subject.as_deref().is_some_and(|it| !access.shows(it)) {
            // The entry has the answer to a client with other rights.
            (schema.subject, schema.version) = (text.granted_by.iter().find(|it| access.shows(it)).cloned(), None);
        }
        let format = schema.schema_type.as_deref().unwrap_or_default();
        if is_guid && request.is_serialized() && content::has_serialized_form(format) {
            let known = match self.cached("", id, now) {
                Some(known) => Some(known),
                None => self.fetch("", id).await?,
            };
            let job = Box::new(move || known?.schema().ok()?.serialized());
            schema.schema = self.compute(&self.reads, job).await.unwrap_or(schema.schema);
        }
        Ok(Answer::Schema(schema))
    }

    /// Lets a deletion take effect on this node at once.
    pub(super) fn forget_after(&self, request: &Request) {
        if matches!(request, Request::DeleteSubject { .. } | Request::DeleteVersion { .. }) {
            self.parsed.clear();
            self.texts.clear();
        }
    }
}
