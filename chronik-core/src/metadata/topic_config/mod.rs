//! Topic configurations: Kafka's names, types, defaults and limits, and their meaning in this broker.
//!
//! [`table::TOPIC_CONFIGS`] declares each name once, for parsing, validation, description and the typed view
//! ([`TopicConfig`]). As in Kafka, a value is stored as the text that was entered. It is parsed when it is used, and
//! shown in Kafka's format ([`normalised`]).
//!
//! **Precedence**, as in Kafka: the topic's own value, the run-time value for this broker, the run-time value for all
//! brokers, the configuration file, the default.

mod effective;
mod schemas;
mod table;
mod tiering;
mod value;
mod via;

pub use effective::{CleanupPolicy, CompressionPolicy, Durability, ThrottledReplicas, TopicConfig};
pub(super) use schemas::level_of_switch;
pub use schemas::{CONTEXT as SCHEMA_CONTEXT, schema_context};
pub use schemas::{SchemaLevel, SchemaRule, SchemaRules, SubjectStrategy, check_schemas};
pub use table::{
    COMPACT_REQUEST, MIN_INSYNC_REPLICAS, Synonym, TOPIC_CONFIGS, TopicConfigDef, Unit, definition,
    definition_by_synonym,
};
pub use tiering::{REMOTE_ENABLE, Tiering, check_tiering};
pub use value::{Kind, Valid, Value, is_engine_name, normalised, split_list};
pub use via::{REPLICATION_VIA, check_via};

use std::collections::BTreeMap;

/// An unknown name or an invalid value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidConfig {
    #[error("Unknown topic config name: {0}{advice}", advice = super::config_advice::for_topic(.0))]
    UnknownName(String),
    #[error("Invalid value {value} for configuration {name}: {why}")]
    BadValue { name: String, value: String, why: String },
    #[error("The value of {name} has {bytes} bytes, more than the {VALUE_BYTES_MAX} that a configuration may have")]
    TooLong { name: String, bytes: usize },
    /// Two values that cannot be combined, or one that is not supported.
    #[error("{0}")]
    Conflict(String),
    #[error(
        "{name} is set when a topic is created and cannot be altered: it is {value}. Use `chronik topic move-storage`"
    )]
    Fixed { name: &'static str, value: String },
    #[error("Null value not supported for topic configs: {0}")]
    NullValue(String),
}

/// The maximum length in older versions of DescribeConfigs. Kafka has the same limit.
const VALUE_BYTES_MAX: usize = i16::MAX as usize;

/// Checks that a value can be returned to all clients.
pub fn check_length(name: &str, text: &str) -> Result<(), InvalidConfig> {
    if text.len() <= VALUE_BYTES_MAX {
        return Ok(());
    }
    Err(InvalidConfig::TooLong { name: name.to_owned(), bytes: text.len() })
}

/// Parses the value of a configuration with this type and these limits.
pub fn parse(name: &str, kind: Kind, valid: Valid, text: &str) -> Result<Value, InvalidConfig> {
    value::parse(kind, valid, text).map_err(|why| InvalidConfig::BadValue {
        name: name.to_owned(),
        value: text.to_owned(),
        why,
    })
}

/// Checks a topic's own configurations, individually and combined with the defaults.
///
/// `fallback` returns the value that applies if the topic does not set one ([`super::Image::topic_default`]).
pub fn check(
    overrides: &BTreeMap<String, String>,
    fallback: impl Fn(&TopicConfigDef) -> String,
) -> Result<(), InvalidConfig> {
    for (name, text) in overrides {
        check_one(name, text)?;
    }
    check_together(|def| overrides.get(def.name).cloned().unwrap_or_else(|| fallback(def)))
}

/// Checks a name and its value.
pub fn check_one(name: &str, text: &str) -> Result<(), InvalidConfig> {
    let def = definition(name).ok_or_else(|| InvalidConfig::UnknownName(name.to_owned()))?;
    check_length(name, text)?;
    def.parse(text).map(drop)
}

/// Checks the rules between configurations. They are Kafka's.
pub fn check_together(text_of: impl Fn(&TopicConfigDef) -> String) -> Result<(), InvalidConfig> {
    let read = |name: &str| {
        let def = definition(name).expect("the names below are in the table, which a test proves");
        def.parse(&text_of(def))
    };
    let (min_lag, max_lag) = (read("min.compaction.lag.ms")?.as_i64(), read("max.compaction.lag.ms")?.as_i64());
    if min_lag > max_lag {
        return Err(InvalidConfig::Conflict(format!(
            "conflict topic config setting min.compaction.lag.ms ({min_lag}) > max.compaction.lag.ms ({max_lag})"
        )));
    }
    Ok(())
}

/// The default if none was set. Internal configurations are then absent, which is an empty text.
pub fn table_default(def: &TopicConfigDef) -> String {
    if def.internal { String::new() } else { def.default.to_owned() }
}
