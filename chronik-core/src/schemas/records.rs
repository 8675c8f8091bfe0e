//! The records of `__chronik_schemas`. Keys and values are Protobuf messages.
//!
//! | kind | name, number | value |
//! |---|---|---|
//! | 1 | context | [`Ids`]: its highest id |
//! | 2 | context, id | [`Content`] |
//! | 3 | subject, version | [`Version`] |
//! | 4 | subject, context or nothing | [`Config`] |
//! | 5 | subject, context or nothing | the name of a [`Mode`] |
//! | 6 | nothing | never has one: it only fills a batch |
//!
//! Only the last value of each key counts, and the order of different keys does not matter. A record of another kind stops the
//! loading: without it an id might be given out twice.

use super::{Level, Mode};
use crate::coordinator::{NotARecord, RawRecord, journal};
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;

pub(super) const IDS: u32 = 1;
pub(super) const SCHEMA: u32 = 2;
pub(super) const VERSION: u32 = 3;
pub(super) const CONFIG: u32 = 4;
pub(super) const MODE: u32 = 5;
const FILLER: u32 = 6;

/// What a record or a reference takes in memory beside its texts, roughly.
const FIXED_BYTES: usize = 100;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Key {
    #[prost(uint32, tag = 1)]
    pub kind: u32,
    #[prost(string, tag = 2)]
    pub name: String,
    #[prost(int32, tag = 3)]
    pub number: i32,
}

/// Whether a record with this key changes nothing.
pub fn is_filler(key: &[u8]) -> bool {
    Key::decode(key).is_ok_and(|key| key.kind == FILLER)
}

/// The ids that a context has used.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Ids {
    #[prost(int32, tag = 1)]
    pub highest: i32,
    /// How many ids restores and recoveries had skipped in all when this was written.
    #[prost(int32, tag = 2)]
    pub skipped: i32,
}

/// 128 bits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Hash {
    #[prost(fixed64, tag = 1)]
    high: u64,
    #[prost(fixed64, tag = 2)]
    low: u64,
}

impl Hash {
    pub fn of_bytes(bytes: [u8; 16]) -> Self {
        let bits = u128::from_be_bytes(bytes);
        Self { high: (bits >> 64) as u64, low: bits as u64 }
    }

    pub fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.high) << 64 | u128::from(self.low)).to_be_bytes()
    }
}

/// A schema. After its permanent deletion only the digest remains.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Content {
    /// Differs for schemas that differ in their context or in a field below, other than the guid.
    #[prost(message, required, tag = 1)]
    pub digest: Hash,
    #[prost(message, required, tag = 2)]
    pub guid: Hash,
    /// `AVRO`, `PROTOBUF` or `JSON`.
    #[prost(string, tag = 3)]
    pub format: String,
    #[prost(string, tag = 4)]
    pub text: String,
    #[prost(message, repeated, tag = 5)]
    pub references: Vec<Reference>,
    /// JSON, or empty.
    #[prost(string, tag = 6)]
    pub metadata: String,
    /// JSON, or empty.
    #[prost(string, tag = 7)]
    pub rules: String,
}

impl Content {
    pub(super) fn erased(&self) -> Self {
        Self { digest: self.digest, ..Self::default() }
    }

    pub(super) fn is_erased(&self) -> bool {
        self.format.is_empty()
    }

    /// Whether both are the same schema, in whatever context.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        (&self.format, &self.text, &self.references) == (&other.format, &other.text, &other.references)
            && (&self.metadata, &self.rules) == (&other.metadata, &other.rules)
    }
}

/// A version that a schema needs. See [`super::subject::referenced`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Reference {
    #[prost(string, tag = 1)]
    pub name: String,
    #[prost(string, tag = 2)]
    pub subject: String,
    #[prost(int32, tag = 3)]
    pub version: i32,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Version {
    /// In the context of the subject.
    #[prost(int32, tag = 1)]
    pub id: i32,
    /// Soft-deleted.
    #[prost(bool, tag = 2)]
    pub is_deleted: bool,
}

/// An absent field has the value of the context, or else the global one. Metadata and rules are JSON, or empty.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Config {
    /// The name of a [`Level`].
    #[prost(string, optional, tag = 1)]
    pub compatibility: Option<String>,
    #[prost(bool, optional, tag = 2)]
    pub normalizes: Option<bool>,
    /// Only versions with the same value of this property are compared.
    #[prost(string, optional, tag = 3)]
    pub group: Option<String>,
    #[prost(string, optional, tag = 4)]
    pub default_metadata: Option<String>,
    #[prost(string, optional, tag = 5)]
    pub override_metadata: Option<String>,
    #[prost(string, optional, tag = 6)]
    pub default_rules: Option<String>,
    #[prost(string, optional, tag = 7)]
    pub override_rules: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Ids(Ids),
    Schema(Arc<Content>),
    Version(Version),
    Config(Arc<Config>),
    Mode(Mode),
}

/// The change of a record. Without a value it is deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub key: Key,
    pub value: Option<Value>,
}

impl Change {
    pub(super) fn set(name: &str, number: i32, value: Value) -> Self {
        let kind = match value {
            Value::Ids(_) => IDS,
            Value::Schema(_) => SCHEMA,
            Value::Version(_) => VERSION,
            Value::Config(_) => CONFIG,
            Value::Mode(_) => MODE,
        };
        Self { value: Some(value), ..Self::delete(kind, name, number) }
    }

    pub(super) fn delete(kind: u32, name: &str, number: i32) -> Self {
        Self { key: Key { kind, name: name.to_owned(), number }, value: None }
    }

    pub(super) fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Self, NotARecord> {
        fn read<M: Message + Default>(bytes: &[u8]) -> Result<M, NotARecord> {
            M::decode(bytes).map_err(|_| NotARecord::Truncated)
        }
        let key: Key = read(key)?;
        let value = match (key.kind, value) {
            (IDS..=FILLER, None) => None,
            (IDS, Some(bytes)) => Some(Value::Ids(read(bytes)?)),
            (SCHEMA, Some(bytes)) => Some(Value::Schema(Arc::new(read(bytes)?))),
            (VERSION, Some(bytes)) => Some(Value::Version(read(bytes)?)),
            (CONFIG, Some(bytes)) => {
                let config: Config = read(bytes)?;
                config.compatibility.as_deref().map(Level::named).transpose().map_err(|_| NotARecord::Later)?;
                Some(Value::Config(Arc::new(config)))
            }
            (MODE, Some(bytes)) => {
                Some(Value::Mode(Mode::named(&read::<String>(bytes)?).map_err(|_| NotARecord::Later)?))
            }
            _ => return Err(NotARecord::Later),
        };
        Ok(Self { key, value })
    }
}

impl journal::Change for Change {
    type Key = Key;

    fn key(&self) -> Key {
        self.key.clone()
    }

    fn is_deletion(&self) -> bool {
        self.value.is_none()
    }

    fn weight_bytes(&self) -> u64 {
        let value = match &self.value {
            Some(Value::Schema(content)) => content.encoded_len() + FIXED_BYTES * content.references.len(),
            Some(Value::Config(config)) => config.encoded_len(),
            _ => 0,
        };
        (FIXED_BYTES + self.key.name.len() + value) as u64
    }

    fn encode(&self) -> RawRecord {
        let value = self.value.as_ref().map(|value| match value {
            Value::Ids(ids) => ids.encode_to_vec(),
            Value::Schema(content) => content.encode_to_vec(),
            Value::Version(version) => version.encode_to_vec(),
            Value::Config(config) => config.encode_to_vec(),
            Value::Mode(mode) => mode.name().to_owned().encode_to_vec(),
        });
        (self.key.encode_to_vec().into(), value.map(Bytes::from))
    }

    fn filler() -> Self {
        Self::delete(FILLER, "", 0)
    }
}
