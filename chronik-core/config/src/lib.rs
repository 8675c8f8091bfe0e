//! Configuration: defaults, overridden by a TOML file, by `CHRONIK_…` environment variables, and by `--set key=value`.
//!
//! The sections are plain structs ([`Config`]) that can also be filled in code. [`load`] reads them from [`Sources`]
//! and reports all unknown keys and invalid combinations together, each with its key, origin and a suggestion. This
//! module does not access the network: [`reach`] checks at startup whether addresses resolve. Some defaults depend on the
//! available memory.

mod address;
mod audit;
mod authorization;
mod cluster;
mod console;
mod console_sso;
mod consumer_groups;
mod delegation_tokens;
mod disks;
pub mod expressions;
mod file;
mod group_times;
mod http;
mod http_listeners;
pub mod jaas;
mod kafka_names;
pub mod kafka_variables;
mod kerberos;
mod kerberos_rules;
mod later;
mod listeners;
mod local_address;
mod memory;
pub mod memory_limit;
mod name_patterns;
mod platform;
mod principal_rules;
mod problem;
mod processors;
pub mod properties;
pub mod reach;
mod registry;
mod remote;
mod sasl;
mod sections;
mod setting;
mod share_groups;
pub mod shareable;
mod sources;
mod storage;
#[cfg(test)]
mod tests;
mod tls;
mod topics_at_start;
pub mod units;
mod validate;

pub use address::{AdvertisedAddress, ListenAddress, NotAnAddress, is_loopback};
pub use audit::*;
pub use authorization::*;
pub use cluster::*;
#[doc(hidden)]
pub use console::Console;
#[doc(hidden)]
pub use console_sso::ConsoleSso;
pub use consumer_groups::*;
pub use delegation_tokens::*;
pub use disks::Disks;
#[doc(hidden)]
pub use file::decode as decode_toml;
pub use group_times::{Bounded, GroupTimes};
#[doc(hidden)]
pub use http::{Http, SignatureScheme, Webhook};
#[doc(hidden)]
pub use kafka_names::applies_acls;
#[doc(hidden)]
pub use kerberos::Gssapi;
#[doc(hidden)]
pub use kerberos_rules::{KerberosRules, NoUser};
pub use memory::warning as memory_warning;
pub use platform::host_name;
pub use principal_rules::PrincipalRules;
pub use problem::{ConfigError, Problem};
pub use registry::*;
pub use remote::*;
pub use sasl::*;
pub use sections::*;
pub use setting::Secret;
pub use share_groups::*;
pub use sources::{ENVIRONMENT_PREFIX, Sources};
pub use storage::*;
pub use tls::*;
pub use topics_at_start::{TopicAtStart, TopicsAtStart};
pub use units::{ByteSize, Millis, Minutes, NotAQuantity};

use crate::memory_limit::Memory;
use setting::Setting;
use std::collections::BTreeMap;

/// A loaded configuration, with the origins of its values.
#[derive(Clone, Debug)]
pub struct Loaded {
    pub config: Config,
    /// The memory to which it was adapted.
    pub memory: Option<Memory>,
    /// Lines for the log, about variables of Kafka's images.
    pub notes: Vec<String>,
    /// What these variables ask for besides keys.
    pub additions: kafka_variables::Additions,
    /// Values that are valid, but probably not meant.
    pub warnings: Vec<Problem>,
    origins: BTreeMap<String, String>,
}

/// One effective setting.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// Full path, like `kafka.listen`.
    pub key: String,
    /// A number in the key's unit, a string, or null if unset.
    pub value: serde_json::Value,
    /// The value in TOML syntax; `None` if unset.
    pub toml: Option<String>,
    /// Whether the value may contain a password.
    pub is_secret: bool,
    /// `default`, `chronik.toml:4`, `environment variable CHRONIK_…`, `--set …`.
    pub origin: String,
    pub documentation: String,
    /// A description of the accepted values.
    pub accepts: String,
    /// A description of the limits; `None` if the type already implies them.
    pub limits: Option<String>,
}

/// Loads and checks the configuration.
pub fn load(sources: &Sources) -> Result<Loaded, ConfigError> {
    read(sources.layers(), sources.memory)
}

/// Like [`load`], with a given text instead of the file in `sources`. `name` is its name in messages.
pub fn load_text(name: &str, text: &str, sources: &Sources) -> Result<Loaded, ConfigError> {
    read(sources.layers_over(Some((name.to_owned(), Ok(text.to_owned())))), sources.memory)
}

fn read(layers: sources::Layers, memory: Option<Memory>) -> Result<Loaded, ConfigError> {
    let sources::Layers { figment, lines, mut problems, incomplete, notes, additions } = layers;
    let mut report = problem::Report::new(&figment, &lines);
    let mut config = Config::default();
    let values = figment::Provider::data(&figment)
        .map_err(|why| ConfigError {
            problems: vec![sources::unreadable("the configuration".into(), format!("cannot be put together: {why}"))],
        })?
        .remove(&figment::Profile::Default)
        .unwrap_or_default();
    config.merge("", &figment::value::Value::from(values), None, &mut report);
    problems.append(&mut report.problems);
    let mut origins = report.origins;
    let warnings = Vec::from_iter(warning_of_rack(&config, &origins));
    if config.storage.engine == Engine::Memory && !origins.contains_key("topics.durability") {
        config.topics.durability = Durability::Replicated;
        origins.insert("topics.durability".into(), "follows from storage.engine".into());
    }
    let wrong: Vec<String> = problems.iter().map(|problem| problem.key.clone()).collect();
    // If some lines cannot be parsed, missing keys must not be reported as conflicts.
    let conflicts = if incomplete { Vec::new() } else { config.conflicts(&|key| origins.contains_key(key)) };
    for conflict in conflicts {
        // If a key is invalid, its default is still in place, so conflicts with it are not reported.
        let concerns = |wrong: &String| conflict.keys.iter().any(|key| wrong == key || is_inside(wrong, key));
        if !wrong.iter().any(concerns) {
            problems.push(conflict.into_problem(&origins));
        }
    }
    if let Some(memory) = memory {
        let raised = processors::adapt(&mut config, &origins);
        memory::adapt(&mut config, memory, &mut origins);
        // The memory may have lowered a value again.
        origins = raised.into_iter().chain(origins).collect();
    }
    if problems.is_empty() {
        Ok(Loaded { config, memory, notes, additions, warnings, origins })
    } else {
        Err(ConfigError { problems })
    }
}

/// Lists of racks are split at commas, and their items are trimmed.
fn warning_of_rack(config: &Config, origins: &BTreeMap<String, String>) -> Option<Problem> {
    const KEY: &str = "node.rack";
    let rack = config.node.rack.as_deref().filter(|rack| rack.contains(',') || rack.trim() != *rack)?;
    let what = format!("is {rack:?}, which chronik.leader.racks cannot name. Remove commas and outer spaces");
    Some(Problem { key: KEY.to_owned(), origin: origins.get(KEY).cloned().unwrap_or_default(), what, suggestion: None })
}

/// Whether the key belongs to the table or list `outer`.
fn is_inside(key: &str, outer: &str) -> bool {
    key.strip_prefix(outer).is_some_and(|rest| rest.starts_with(['.', '[']))
}

impl Loaded {
    /// Whether authorization is off by choice, and not only by default.
    pub fn ignores_acls(&self) -> bool {
        !self.config.authorization.enabled && self.origins.contains_key("authorization.enabled")
    }

    /// A problem with a key or a table that was found by a check outside of this crate.
    pub fn problem(&self, key: &str, what: String) -> Problem {
        let origin = self.origins.iter().find(|(known, _)| *known == key || is_inside(known, key));
        let origin = origin.map(|(_, origin)| origin.clone()).unwrap_or_default();
        Problem { key: key.to_owned(), origin, what, suggestion: None }
    }

    /// All keys with their effective values, in the order of the documentation.
    pub fn entries(&self) -> Vec<Entry> {
        self.config.entries(|key| self.origins.get(key).cloned().unwrap_or_else(|| "default".into()))
    }
}

/// All keys with their defaults, for the documentation. Lists of tables have one example: `kafka.listeners[0].name`.
pub fn reference() -> Vec<Entry> {
    let mut config = Config::default();
    config.kafka.tls.certificates.push(HostCertificate::default());
    config.admin.tls.certificates.push(HostCertificate::default());
    let mut listener = Listener::default();
    listener.tls.certificates.push(HostCertificate::default());
    config.kafka.listeners.push(listener);
    config.storage.plugins.push(NamedPlugin::default());
    config.http.webhooks.push(Webhook::default());
    config.entries(|_| "default".into())
}

impl Config {
    fn entries(&self, origin_of: impl Fn(&str) -> String) -> Vec<Entry> {
        let mut entries = Vec::new();
        self.visit("", setting::Declared::default(), &mut |shown| {
            entries.push(Entry {
                key: shown.key.to_owned(),
                value: shown.json,
                toml: shown.toml,
                is_secret: shown.is_secret,
                origin: origin_of(shown.key),
                documentation: shown.doc.iter().map(|line| line.trim()).collect::<Vec<_>>().join(" "),
                accepts: shown.wanted,
                limits: shown.limits,
            });
        });
        entries
    }

    /// The keys that have a value. Numbers are in the key's unit, and commas separate the items of lists.
    pub fn values(&self) -> BTreeMap<String, String> {
        fn text(value: &serde_json::Value) -> String {
            match value {
                serde_json::Value::String(text) => text.clone(),
                serde_json::Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(","),
                other => other.to_string(),
            }
        }
        let set = self.entries(|_| String::new()).into_iter().filter(|entry| !entry.value.is_null());
        set.map(|entry| (entry.key, text(&entry.value))).collect()
    }

    /// Whether this node belongs to a cluster.
    pub fn is_cluster(&self) -> bool {
        !self.cluster.voters.0.is_empty()
    }

    /// Whether the broker uses `node.data_dir`. One that is alone and keeps its topics in memory does not.
    pub fn has_data_dir(&self) -> bool {
        self.storage.engine != Engine::Memory || self.is_cluster()
    }

    /// Checks a configuration that was filled in code, like [`load`] does.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let none = BTreeMap::new();
        let problems: Vec<_> = self.conflicts(&|_| true).into_iter().map(|found| found.into_problem(&none)).collect();
        if problems.is_empty() { Ok(()) } else { Err(ConfigError { problems }) }
    }
}
