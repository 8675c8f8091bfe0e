//! The bodies of requests and answers, with the JSON of Confluent's API. Unknown fields are ignored, and `null` is like an absent
//! field.

use super::{Request, subject};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::{BTreeMap, BTreeSet};

fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(input: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or_default())
}

/// An integer, also in quotes. Confluent's servers take both, and scripts rely on that.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected an integer")]
enum Integer {
    Plain(i64),
    Quoted(String),
}

/// Reads an [`Integer`] or `null`.
pub fn optional_integer<'de, D: Deserializer<'de>, T: TryFrom<i64>>(input: D) -> Result<Option<T>, D::Error> {
    let read = |integer| {
        let number = match integer {
            Integer::Plain(number) => Some(number),
            Integer::Quoted(text) => text.parse().ok(),
        };
        let unfit = || serde::de::Error::custom(format_args!("expected an integer of {} bits", 8 * size_of::<T>()));
        number.and_then(|number| T::try_from(number).ok()).ok_or_else(unfit)
    };
    Option::deserialize(input)?.map(read).transpose()
}

fn integer<'de, D: Deserializer<'de>>(input: D) -> Result<i32, D::Error> {
    optional_integer(input).map(Option::unwrap_or_default)
}

/// A schema in a request or an answer. An answer about a guid has no subject and no version.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Schema {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "optional_integer")]
    pub version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "optional_integer")]
    pub id: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    /// `AVRO`, which is the default, `PROTOBUF` or `JSON`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_type: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "or_default")]
    pub references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<RuleSet>,
    /// The text.
    #[serde(deserialize_with = "or_default")]
    pub schema: String,
    /// The version is soft-deleted.
    #[serde(skip_serializing_if = "std::ops::Not::not", deserialize_with = "or_default")]
    pub deleted: bool,
    /// The highest id of the context, if it was requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_id: Option<i32>,
}

impl Schema {
    /// Puts this context before the subjects of its references that name none.
    pub fn qualify_references(&mut self, context: &str) {
        for reference in self.references.iter_mut().filter(|it| !it.subject.starts_with(":.")) {
            reference.subject = subject::join(context, &reference.subject);
        }
    }
}

/// A version that a schema needs. A subject without a context is in the context of that schema.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reference {
    /// What the text calls it: the name of a type, of a file, or a URL.
    pub name: String,
    pub subject: String,
    #[serde(deserialize_with = "integer")]
    pub version: i32,
}

/// What users say about a schema.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Metadata {
    /// By the paths of fields.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "or_default")]
    pub tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "properties")]
    pub properties: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty", deserialize_with = "or_default")]
    pub sensitive: BTreeSet<String>,
}

/// Numbers and booleans become text.
fn properties<'de, D: Deserializer<'de>>(input: D) -> Result<BTreeMap<String, String>, D::Error> {
    use serde_json::Value;
    let as_text = |(key, value)| match value {
        Value::Null => None,
        Value::String(text) => Some((key, text)),
        other => Some((key, other.to_string())),
    };
    Ok(or_default::<D, serde_json::Map<String, Value>>(input)?.into_iter().filter_map(as_text).collect())
}

/// Lists of rules, such as `domainRules`. The registry stores them, and clients run them.
pub type RuleSet = serde_json::Map<String, serde_json::Value>;

/// The configuration of a subject, of a context, or the global one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Config {
    /// The level, in `PUT` and its answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility: Option<String>,
    /// The level, in other answers. The registry accepts it in `PUT`, too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility_level: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub normalize: Option<bool>,
    /// Only versions with the same value of this property are compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility_group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_metadata: Option<Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub override_metadata: Option<Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_rule_set: Option<RuleSet>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub override_rule_set: Option<RuleSet>,
    /// Other registries let a subject stand for another one. This one refuses that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alias: Option<String>,
}

/// `READWRITE`, `READONLY` or `IMPORT`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Mode {
    pub mode: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectVersion {
    pub subject: String,
    pub version: i32,
}

/// The result of a check of compatibility.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    pub is_compatible: bool,
    /// Only with `verbose`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub messages: Option<Vec<String>>,
}

/// What a node caches about a schema.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Resolved {
    pub schema: Schema,
    /// Subjects with a version of it that is not deleted. If there are many, these are only some, and the requested one is among
    /// them if it has such a version.
    pub subjects: Vec<String>,
    /// A subject whose right Describe has let the client read the schema.
    pub granted_by: Option<String>,
    /// The names and texts of all schemas that it needs, dependencies first, or why they are not there.
    pub references: Result<Vec<(String, String)>, String>,
}

/// The answer to a [`Request`]. Its serde form is for the Kafka listener: [`Answer::to_json`] is the body in HTTP.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Answer {
    Schema(Schema),
    Schemas(Vec<Schema>),
    Names(Vec<String>),
    Number(i32),
    Numbers(Vec<i32>),
    SubjectVersions(Vec<SubjectVersion>),
    Verdict(Verdict),
    Config(Config),
    Mode(Mode),
    Resolved(Resolved),
}

impl Answer {
    /// The body in Confluent's API.
    pub fn to_json(&self) -> Vec<u8> {
        use serde_json::to_vec;
        let json = match self {
            Self::Schema(it) => to_vec(it),
            Self::Schemas(it) => to_vec(it),
            Self::Names(it) => to_vec(it),
            Self::Number(it) => to_vec(it),
            Self::Numbers(it) => to_vec(it),
            Self::SubjectVersions(it) => to_vec(it),
            Self::Verdict(it) => to_vec(it),
            Self::Config(it) => to_vec(it),
            Self::Mode(it) => to_vec(it),
            Self::Resolved(it) => to_vec(it),
        };
        // All keys are strings, so this cannot fail.
        json.unwrap_or_default()
    }

    /// Reads the body that a registry has returned for this request.
    pub fn from_json(request: &Request, body: &[u8]) -> serde_json::Result<Self> {
        use Request::*;
        use serde_json::from_slice;
        match request {
            Register { .. } | Find { .. } | Version { .. } | WithMetadata { .. } | ById { .. } | ByGuid { .. } => {
                from_slice(body).map(Self::Schema)
            }
            Schemas { .. } => from_slice(body).map(Self::Schemas),
            SubjectsOfId { .. } | Subjects { .. } | Contexts { .. } | WithSettings { .. } => {
                from_slice(body).map(Self::Names)
            }
            DeleteVersion { .. } | ReserveIds { .. } => from_slice(body).map(Self::Number),
            ReferencedBy { .. } | Versions { .. } | DeleteSubject { .. } => from_slice(body).map(Self::Numbers),
            VersionsOfId { .. } => from_slice(body).map(Self::SubjectVersions),
            Check { .. } => from_slice(body).map(Self::Verdict),
            Request::Config { .. } | SetConfig { .. } | DeleteConfig { .. } => from_slice(body).map(Self::Config),
            Request::Mode { .. } | SetMode { .. } | DeleteMode { .. } => from_slice(body).map(Self::Mode),
            Resolve { .. } => from_slice(body).map(Self::Resolved),
        }
    }
}
