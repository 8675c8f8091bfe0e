//! Decides whether the schemas that one batch names belong to the topic's subjects.
//!
//! The registry's cache is read once for each schema of a batch. It can only say yes: a schema may have been registered a moment
//! ago. So every no comes from the registry's leader, and until then the question is open.

use super::Sources;
use super::flaw::{Flaw, Part};
use chronik_cluster::schemas::Known;
use chronik_core::metadata::topic_config::{SchemaLevel, SchemaRule, SchemaRules, SubjectStrategy};
use chronik_schema::framing::SchemaId;
use chronik_wire::schemas::subject;
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The different schemas and Protobuf messages of one batch. Each may be a question to the registry's leader.
const SCHEMAS_MAX: usize = 1_000;

/// A schema id, and the subject that it should belong to. While that is unknown, the subject has only its context.
pub type Question = (SchemaId, String);

/// Why a key or value is not accepted.
pub enum Failure {
    Invalid(Flaw),
    /// Only the registry's leader can decide.
    Open,
}

impl From<Flaw> for Failure {
    fn from(flaw: Flaw) -> Self {
        Failure::Invalid(flaw)
    }
}

/// What is asked about a key or value.
#[derive(Clone, Copy)]
pub struct Asked<'a> {
    pub topic: &'a str,
    pub rules: &'a SchemaRules,
    pub rule: SchemaRule,
    pub part: Part,
    pub id: SchemaId,
}

/// A schema that the batch names.
struct Seen {
    key: (Part, SchemaId),
    /// `None` while the question is open.
    known: Option<Option<Arc<Known>>>,
    /// Whether it belongs to the subject of each type that the batch uses, in the order of their names. The name is empty if the
    /// subject is named after the topic.
    types: SmallVec<[(String, Option<bool>); 1]>,
}

#[derive(Default)]
struct Leader {
    answers: BTreeMap<Question, Option<Arc<Known>>>,
    /// In the order of the records.
    wanted: Vec<Question>,
}

#[derive(Default)]
pub struct Subjects {
    /// In the order of their keys.
    seen: SmallVec<[Seen; 2]>,
    /// The schemas in `seen`, and their types beyond the first.
    count: usize,
    leader: Leader,
    /// Why a question has stayed open.
    pub unanswered: Option<String>,
}

impl Subjects {
    /// Prepares another pass over the batch. The leader's answers stay.
    pub fn restart(&mut self) {
        self.seen.clear();
        self.count = 0;
        self.leader.wanted.clear();
    }

    pub(crate) fn has_wanted(&self) -> bool {
        !self.leader.wanted.is_empty()
    }

    pub fn take_wanted(&mut self) -> Vec<Question> {
        std::mem::take(&mut self.leader.wanted)
    }

    pub fn learn(&mut self, question: Question, answer: Option<Arc<Known>>) {
        self.leader.answers.insert(question, answer);
    }

    /// How often the leader has said no.
    pub fn misses(&self) -> usize {
        let is_miss = |((_, subject), known): &(&Question, &Option<Arc<Known>>)| {
            known.as_ref().is_none_or(|known| !subject::split(subject).1.is_empty() && !known.belongs_to(subject))
        };
        self.leader.answers.iter().filter(is_miss).count()
    }

    /// Checks one key or value. It allocates and locks only for the first use of a schema or type in the batch.
    pub fn check(&mut self, asked: Asked<'_>, payload: &[u8], sources: &Sources<'_>) -> Result<(), Failure> {
        let Asked { topic, rules, rule, part, id } = asked;
        let by_topic = rule.strategy == SubjectStrategy::Topic;
        let at = match self.seen.binary_search_by_key(&(part, id), |seen| seen.key) {
            Ok(at) => at,
            Err(at) => {
                count_one(&mut self.count)?;
                let known = self.leader.find(asked, sources);
                self.seen.insert(at, Seen { key: (part, id), known, types: SmallVec::new() });
                at
            }
        };
        let Seen { known, types, .. } = &mut self.seen[at];
        let known = known.as_ref().ok_or(Failure::Open)?.as_deref().ok_or(Flaw::Unknown(id))?;
        let schema = || known.schema().map_err(|_| Flaw::Unparsable(id));
        let name = match by_topic {
            true => "",
            false => {
                let name =
                    schema()?.name(payload).filter(|name| (1..=subject::SUBJECT_BYTES_MAX).contains(&name.len()));
                name.ok_or(Flaw::Nameless(id))?
            }
        };
        let belongs = match types.binary_search_by(|(known, _)| known.as_str().cmp(name)) {
            Ok(at) => types[at].1,
            Err(at) => {
                if !types.is_empty() {
                    count_one(&mut self.count)?;
                }
                let belongs = self.leader.belongs(known, (id, part.subject(topic, rules, name)));
                types.insert(at, (name.to_owned(), belongs));
                belongs
            }
        };
        if !belongs.ok_or(Failure::Open)? {
            return Err(Flaw::Foreign(id).into());
        }
        if rule.level == SchemaLevel::Full {
            schema()?.check(payload).map_err(|error| Flaw::Payload(id, Box::new(error)))?;
        }
        Ok(())
    }
}

fn count_one(count: &mut usize) -> Result<(), Flaw> {
    *count += 1;
    if *count > SCHEMAS_MAX { Err(Flaw::TooManySchemas(SCHEMAS_MAX)) } else { Ok(()) }
}

impl Leader {
    /// The schema with this id, if it is known whether there is one.
    fn find(&mut self, asked: Asked<'_>, sources: &Sources<'_>) -> Option<Option<Arc<Known>>> {
        let Asked { topic, rules, rule, part, id } = asked;
        let cached = sources.broker.coordinators.schemas.cached(&rules.context, id, sources.now);
        if cached.is_some() && self.answers.is_empty() {
            return Some(cached);
        }
        let question = match rule.strategy {
            SubjectStrategy::Topic => (id, part.subject(topic, rules, "")),
            SubjectStrategy::Record | SubjectStrategy::TopicRecord => (id, subject::join(&rules.context, "")),
        };
        let known = self.answers.get(&question).cloned().or(cached.map(Some));
        if known.is_none() {
            self.wanted.push(question);
        }
        known
    }

    fn belongs(&mut self, known: &Known, question: Question) -> Option<bool> {
        match self.answers.get(&question) {
            Some(answer) => Some(answer.as_ref().is_some_and(|known| known.belongs_to(&question.1))),
            None if known.belongs_to(&question.1) => Some(true),
            None => {
                self.wanted.push(question);
                None
            }
        }
    }
}
