//! The page's data on subjects, their versions, and the validation of topics.
//!
//! The registry checks the visitor's rights, as for any of its clients.

use super::guard::Visitor;
use super::{Person, found};
use crate::http::{self, Answer, refuse};
use chronik_cluster::schemas::Caller;
use chronik_core::metadata::topic_config::{SCHEMA_CONTEXT, SchemaLevel, SchemaRule, SubjectStrategy, schema_context};
use chronik_core::metadata::{ConfigResource, Image, Topic};
use chronik_core::security::{Operation, Resource};
use chronik_kafka::broker::Broker;
use chronik_kafka::registry;
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use chronik_wire::schemas::{self, Deleted, Error, LATEST, Page, Request, Schema, code, parse_version, subject};
use hyper::StatusCode;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The timeout of one request to the registry. A view needs several, and browsers wait for 15 s.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of subjects in a response. The page can open others by name.
const SUBJECTS_MAX: usize = 1_000;
/// With more subjects the list has only their names, since the registry sends the texts of the versions, too.
const DESCRIBED_SUBJECTS_MAX: usize = 200;

/// The registry, as one visitor sees it.
#[derive(Clone)]
pub(super) struct Registry {
    broker: Arc<Broker>,
    caller: Caller,
    person: Option<Person>,
}

impl Registry {
    pub fn new(broker: &Arc<Broker>, visitor: &Visitor) -> Self {
        // The token of the admin endpoint belongs to no user, and gives access to all records.
        let has_token = visitor.identity.method == AuthenticationMethod::Token;
        let identity = Arc::new(if has_token { Identity::node() } else { visitor.identity.clone() });
        let caller = Caller { identity, peer: visitor.peer, listener: "admin".into(), client_id: None };
        Self { broker: broker.clone(), caller, person: None }
    }

    pub(crate) fn of_person(broker: &Arc<Broker>, person: &Person) -> Self {
        Self { broker: broker.clone(), caller: person.caller(), person: Some(person.clone()) }
    }

    pub fn of(broker: &Arc<Broker>, asker: super::Asker<'_>) -> Self {
        match asker {
            super::Asker::Admin(visitor) => Self::new(broker, visitor),
            super::Asker::Person(person) => Self::of_person(broker, person),
        }
    }

    pub async fn ask(&self, request: Request) -> Result<schemas::Answer, Error> {
        self.ask_within(request, TIMEOUT).await
    }

    pub async fn ask_within(&self, request: Request, timeout: Duration) -> Result<schemas::Answer, Error> {
        let late = if request.is_write() { code::OUTCOME_UNKNOWN } else { code::UNAVAILABLE };
        let asked = tokio::time::timeout(timeout, registry::ask(&self.broker, self.caller.clone(), request)).await;
        asked.unwrap_or_else(|_| {
            Err(Error::new(late, "The schema registry does not answer. The overview shows whether nodes are down."))
        })
    }

    /// The list of subjects.
    pub async fn subjects(&self) -> Answer {
        let (prefix, page) = (":*:".to_owned(), Page { offset: 0, limit: Some(SUBJECTS_MAX + 1) });
        let names = match self.ask(Request::Subjects { prefix: prefix.clone(), deleted: Deleted::Without, page }).await
        {
            Ok(schemas::Answer::Names(names)) => names,
            Err(off) if off.error_code == code::OFF => return found(json!({ "subjects": [], "off": off.message })),
            other => return failure(other.err()),
        };
        let mut latest = Vec::new();
        if (1..=DESCRIBED_SUBJECTS_MAX).contains(&names.len())
            && let Ok(schemas::Answer::Schemas(all)) =
                self.ask(Request::Schemas { prefix, deleted: false, latest_only: true, page }).await
        {
            latest = all;
        }
        let describe = |name: &String| {
            let latest = latest.iter().find(|schema| schema.subject.as_ref() == Some(name));
            json!({
                "subject": name,
                "topic": self.topic_of(name),
                "format": latest.map(format),
                "version": latest.and_then(|schema| schema.version),
                "id": latest.and_then(|schema| schema.id),
            })
        };
        let subjects: Vec<Value> = names.iter().take(SUBJECTS_MAX).map(describe).collect();
        found(json!({ "subjects": subjects, "has_more": names.len() > SUBJECTS_MAX }))
    }

    /// A version of a subject, by default the latest, and another one to compare it with, by default the one before it.
    pub async fn subject(&self, name: &str, asked: &BTreeMap<String, String>) -> Answer {
        self.require(Operation::Describe, name)?;
        let number = |key| asked.get(key).filter(|text| !text.is_empty()).map(|text| parse_version(text)).transpose();
        let (wanted, other) = match (number("version"), number("with")) {
            (Ok(version), Ok(other)) => (version.unwrap_or(LATEST), other),
            (Err(why), _) | (_, Err(why)) => return failure(Some(why)),
        };
        let list = |deleted| self.ask(Request::Versions { subject: name.to_owned(), deleted, page: Page::default() });
        let get = |version| {
            self.ask(Request::Version { subject: name.to_owned(), version, deleted: true, serialized: false })
        };
        let (all, deleted, config) = tokio::join!(
            list(Deleted::With),
            list(Deleted::Only),
            self.ask(Request::Config { subject: name.to_owned(), default_to_global: true }),
        );
        let Ok(schemas::Answer::Numbers(all)) = all else { return failure(all.err()) };
        let deleted = match deleted {
            Ok(schemas::Answer::Numbers(deleted)) => deleted,
            Err(why) if why.status() != 404 => return failure(Some(why)),
            _ => Vec::new(),
        };
        let latest = all.iter().rfind(|version| !deleted.contains(version)).or(all.last());
        let number = if wanted == LATEST { latest.copied().unwrap_or(LATEST) } else { wanted };
        let shown = match get(number).await {
            Ok(schemas::Answer::Schema(shown)) => shown,
            other => return failure(other.err()),
        };
        let previous = match other.or_else(|| all.iter().copied().rfind(|version| *version < number)) {
            Some(previous) => match get(previous).await {
                Ok(schemas::Answer::Schema(previous)) => Some(version_json(&previous, name)),
                other => return failure(other.err()),
            },
            None => None,
        };
        let compatibility = match config {
            Ok(schemas::Answer::Config(config)) => config.compatibility_level,
            _ => None,
        };
        found(json!({
            "subject": name,
            "topic": self.topic_of(name),
            "compatibility": compatibility,
            "versions": all,
            "deleted": deleted,
            "shown": version_json(&shown, name),
            "previous": previous,
            "rights": self.rights(name),
        }))
    }

    /// Those of a person on the topic whose rules apply to the subject.
    fn rights(&self, name: &str) -> Option<Value> {
        Some(self.person.as_ref()?.rights(&self.broker.security, Resource::Topic(subject::topic(name))))
    }

    /// Refuses a person as the registry would, but without an audit event, since browsers poll.
    pub fn require(&self, operation: Operation, name: &str) -> Result<(), http::Error> {
        let topic = subject::topic(name);
        match &self.person {
            Some(person) if !person.allows(&self.broker.security, operation, Resource::Topic(topic)) => {
                let user = &person.identity.principal;
                let why = format!(
                    "{user} lacks the right {operation:?} on the topic {topic}, whose rules apply to this subject."
                );
                refuse(StatusCode::FORBIDDEN, why)
            }
            _ => Ok(()),
        }
    }

    /// The topic that a subject is named after, if it exists.
    fn topic_of<'a>(&self, qualified: &'a str) -> Option<&'a str> {
        let name = subject::split(qualified).1;
        let topic = name.strip_suffix("-value").or_else(|| name.strip_suffix("-key"))?;
        self.broker.metadata.image().topic(topic).map(|_| topic)
    }
}

fn failure(why: Option<Error>) -> Answer {
    let why = why.unwrap_or_else(|| Error::new(code::INTERNAL, "The schema registry has answered another request."));
    refuse(StatusCode::from_u16(why.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), why.message)
}

fn format(schema: &Schema) -> &str {
    schema.schema_type.as_deref().unwrap_or("AVRO")
}

fn version_json(schema: &Schema, of: &str) -> Value {
    let references = schema.references.iter().map(|reference| {
        let subject = subject::referenced(subject::split(of).0, &reference.subject);
        json!({ "name": reference.name, "subject": subject, "written": reference.subject, "version": reference.version })
    });
    json!({
        "version": schema.version,
        "id": schema.id,
        "guid": schema.guid,
        "format": format(schema),
        "text": schema.schema,
        "references": references.collect::<Vec<_>>(),
        "metadata": schema.metadata,
        "rules": schema.rule_set,
    })
}

/// The context of a topic's subjects, also if the topic validates nothing.
pub(super) fn context_of<'a>(image: &'a Image, topic: &str) -> &'a str {
    let own = image.overrides(&ConfigResource::Topic(topic.to_owned()));
    own.get(SCHEMA_CONTEXT).map_or("", |value| schema_context(value))
}

/// What a topic validates, and what this node has counted. Null if it validates nothing.
pub(super) fn validation(broker: &Broker, topic: &Topic) -> Value {
    let Some(rules) = &topic.config.schemas else { return Value::Null };
    let rule = |part: &str, rule: Option<SchemaRule>| {
        let SchemaRule { level, strategy } = rule?;
        let subject = match strategy {
            SubjectStrategy::Topic => format!("{}-{part}", topic.name),
            SubjectStrategy::Record => "NAME".to_owned(),
            SubjectStrategy::TopicRecord => format!("{}-NAME", topic.name),
        };
        Some(json!({
            "level": if level == SchemaLevel::Full { "full" } else { "id" },
            "subject": subject::join(&rules.context, &subject),
            "by_type": strategy != SubjectStrategy::Topic,
        }))
    };
    let metrics = broker.metrics.topics().into_iter().find(|(name, _)| **name == *topic.name).unwrap_or_default().1;
    let counts = &metrics.validation;
    json!({
        "key": rule("key", rules.key),
        "value": rule("value", rules.value),
        "only_counts": rules.only_counts,
        "valid": counts.valid.get(),
        "invalid": counts.invalid.get(),
        "unchecked": counts.unchecked.get(),
    })
}
