//! Configurations as returned by DescribeConfigs and CreateTopics: value, source, and the values that it overrides.
//!
//! Values are shown in Kafka's format, no matter how they were entered. Sources and synonyms follow Kafka. The source
//! "default" means Kafka's default, so a setting with a different default here is reported as set in the configuration
//! file. The exception is `min.insync.replicas`: its default depends on the number of replicas, so tools must not copy it.

use super::broker_config::{self, BrokerSettings};
use super::config_roles::Role;
use super::dynamic_broker_config::DYNAMIC_BROKER_CONFIGS;
use super::group_config::{GROUP_CONFIGS, GroupConfigDef};
use super::image::{ConfigResource, Image};
use super::moves::DEFAULT_REPLICAS;
use super::topic_config::{Kind, MIN_INSYNC_REPLICAS, TOPIC_CONFIGS, TopicConfigDef, level_of_switch, normalised};
use crate::ids::NodeId;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The source of a value, with the numbers of DescribeConfigs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    Topic = 1,
    /// Set at run time for one broker.
    DynamicBroker = 2,
    /// Set at run time for all brokers.
    DynamicDefaultBroker = 3,
    /// The configuration file.
    StaticBroker = 4,
    Default = 5,
    Group = 8,
}

/// A value that would be effective without the ones before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    pub name: Cow<'static, str>,
    pub value: String,
    pub source: ConfigSource,
}

impl ConfigSynonym {
    fn new(name: impl Into<Cow<'static, str>>, kind: Kind, text: &str, source: ConfigSource) -> Self {
        Self { name: name.into(), value: normalised(kind, text), source }
    }
}

/// One configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    pub name: Cow<'static, str>,
    /// `None` if it has no value. Secrets never have one.
    pub value: Option<String>,
    pub source: ConfigSource,
    pub read_only: bool,
    pub kind: Kind,
    pub documentation: &'static str,
    /// The effective value first, followed by the values that it overrides.
    pub synonyms: Vec<ConfigSynonym>,
}

impl ConfigEntry {
    /// A text that the broker reports. Its source is the default, so that tools which copy all other settings ignore it.
    pub fn read_only(name: &'static str, value: String, documentation: &'static str) -> Self {
        let (name, value, source) = (name.into(), Some(value), ConfigSource::Default);
        Self { name, value, source, read_only: true, kind: Kind::String, documentation, synonyms: Vec::new() }
    }

    /// Whether a client gets it without naming it. Tools would copy private state to Kafka, which refuses it.
    pub fn is_listed(&self) -> bool {
        Role::of(&self.name) != Role::Private
    }

    /// Whether the value is a secret.
    pub fn is_sensitive(&self) -> bool {
        self.kind == Kind::Password
    }
}

/// The sources of broker configurations, in order of precedence.
struct Sources<'a> {
    image: &'a Image,
    /// `None` if the request is not for a single broker.
    broker: Option<NodeId>,
    /// The replicas of the described topic, or of a new one.
    replicas: usize,
}

impl<'a> Sources<'a> {
    fn of_brokers(image: &'a Image, broker: Option<NodeId>) -> Self {
        Self { image, broker, replicas: usize::try_from(image.default_replication_factor()).unwrap_or(1) }
    }

    fn synonyms(
        &self,
        name: &'static str,
        kind: Kind,
        in_file: Option<&str>,
        default: Option<(&'static str, &str)>,
    ) -> Vec<ConfigSynonym> {
        let synonym = |name: &'static str, text: &str, source| ConfigSynonym::new(name, kind, text, source);
        let set = |resource, source| Some(synonym(name, self.image.overrides(&resource).get(name)?, source));
        let sources = [
            self.broker.and_then(|broker| set(ConfigResource::Broker(broker), ConfigSource::DynamicBroker)),
            set(ConfigResource::AllBrokers, ConfigSource::DynamicDefaultBroker),
            in_file.map(|text| synonym(name, text, ConfigSource::StaticBroker)),
            default.map(|(name, text)| synonym(name, text, ConfigSource::Default)),
        ];
        sources.into_iter().flatten().collect()
    }

    /// The broker's values for the default of a topic configuration.
    fn of_topics(&self, def: &'static TopicConfigDef) -> Vec<ConfigSynonym> {
        let Some(name) = def.synonym() else { return Vec::new() };
        let defaults = self.image.defaults();
        let in_file = if def.name == "segment.bytes" { defaults.segment_bytes() } else { defaults.topic(def.name) };
        let default = match name {
            MIN_INSYNC_REPLICAS => Some((name, self.image.default_min_in_sync().of(self.replicas).to_string())),
            _ => def.default_synonym(),
        };
        let mut synonyms =
            self.synonyms(name, def.kind, in_file, default.as_ref().map(|(name, text)| (*name, text.as_str())));
        // Kafka's controller writes a value for all brokers when it creates a cluster. Here, the configuration file is
        // used until the value is changed. The default of several nodes is no value for all topics.
        let is_for_all = || in_file.is_some() || self.image.cluster_size() == 1;
        if name == MIN_INSYNC_REPLICAS
            && synonyms.first().is_some_and(|first| !first.source.is_dynamic())
            && is_for_all()
        {
            let value = synonyms[0].value.clone();
            synonyms.insert(0, ConfigSynonym { name: name.into(), value, source: ConfigSource::DynamicDefaultBroker });
        }
        // As in Kafka, a value for `log.retention.hours` alone is not reported for `log.retention.ms`.
        if synonyms.first().is_some_and(|first| first.name != name) { Vec::new() } else { synonyms }
    }
}

impl ConfigSource {
    fn is_dynamic(self) -> bool {
        matches!(self, ConfigSource::DynamicBroker | ConfigSource::DynamicDefaultBroker)
    }
}

/// All configurations of an existing or new topic with these overrides and this many replicas.
pub fn topic_entries(image: &Image, overrides: &BTreeMap<String, String>, replicas: usize) -> Vec<ConfigEntry> {
    let sources = Sources { image, broker: image.defaults().node, replicas };
    let listed = TOPIC_CONFIGS.iter().filter(|def| !def.internal || overrides.contains_key(def.name));
    let entry = |def: &'static TopicConfigDef| {
        let own = overrides.get(def.name).map(|text| ConfigSynonym::new(def.name, def.kind, text, ConfigSource::Topic));
        let synonyms = own.into_iter().chain(sources.of_topics(def)).collect();
        let default = || match level_of_switch(def.name, overrides) {
            Some(level) => Some(level.to_owned()),
            None => Some(image.topic_default(def)),
        };
        entry(def.name, def.kind, def.documentation, def.fixed, synonyms, default)
    };
    listed.map(entry).collect()
}

/// All configurations of the topic with this name.
pub fn entries_of_topic(image: &Image, name: &str) -> Vec<ConfigEntry> {
    let replicas = image.topic(name).map_or(1, |topic| topic.complete_replicas());
    topic_entries(image, image.overrides(&ConfigResource::Topic(name.to_owned())), replicas)
}

/// All configurations of a broker, sorted by name: its settings, those that can be changed at run time, and its topic
/// defaults.
pub fn broker_entries(image: &Image, broker: NodeId, settings: &BrokerSettings) -> Vec<ConfigEntry> {
    let sources = Sources::of_brokers(image, Some(broker));
    let own = settings.iter().filter_map(|(name, value)| {
        let def = broker_config::definition(name)?;
        let name = if name == def.name { Cow::Borrowed(def.name) } else { Cow::Owned(name.to_owned()) };
        // Read-only settings have no other sources.
        let in_file = value.filter(|value| def.default != Some(value)).map(|text| (text, ConfigSource::StaticBroker));
        let default = def.default.map(|text| (text, ConfigSource::Default));
        let synonym = |(text, source)| ConfigSynonym::new(name.clone(), def.kind, text, source);
        let synonyms = in_file.into_iter().chain(default).map(synonym).collect();
        Some(entry(name.clone(), def.kind, def.documentation, true, synonyms, || None))
    });
    let replicas = image.cluster_replication_factor().is_none().then(|| sources.replicas.to_string());
    let dynamic = DYNAMIC_BROKER_CONFIGS.iter().map(|def| {
        let in_effect = replicas.as_deref().filter(|_| def.name == DEFAULT_REPLICAS);
        let in_file = in_effect.or(settings.get(def.name)).filter(|value| *value != def.default);
        let synonyms = sources.synonyms(def.name, def.kind, in_file, Some((def.name, def.default)));
        entry(def.name, def.kind, def.documentation, false, synonyms, || Some(def.default.to_owned()))
    });
    let of_topics = TOPIC_CONFIGS.iter().filter_map(|def| {
        let name = def.synonym()?;
        let default = || Some(image.defaults().topic_or_table(def));
        Some(entry(name, def.kind, def.documentation, false, sources.of_topics(def), default))
    });
    let mut entries: Vec<_> = own.chain(dynamic).chain(of_topics).collect();
    entries.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    entries
}

/// All configurations of a group.
pub fn group_entries(image: &Image, group: &str) -> Vec<ConfigEntry> {
    let own = image.overrides(&ConfigResource::Group(group.to_owned()));
    let entry = |def: &'static GroupConfigDef| {
        let kind = def.kind;
        let synonym = |name: &'static str, text: &str, source| ConfigSynonym::new(name, kind, text, source);
        let (in_file, of_brokers) = (def.default_text(&image.defaults().groups), def.synonym().unwrap_or(def.name));
        let default = def.fixed_default().or_else(|| broker_config::definition(of_brokers)?.default);
        let synonyms = [
            own.get(def.name).map(|text| synonym(def.name, text, ConfigSource::Group)),
            (default != Some(&in_file)).then(|| synonym(of_brokers, &in_file, ConfigSource::StaticBroker)),
            default.map(|text| synonym(of_brokers, text, ConfigSource::Default)),
        ];
        entry(def.name, kind, def.documentation, false, synonyms.into_iter().flatten().collect(), || None)
    };
    GROUP_CONFIGS.iter().map(entry).collect()
}

/// Only the values that were set for all brokers at run time.
pub fn all_brokers_entries(image: &Image) -> Vec<ConfigEntry> {
    let sources = Sources::of_brokers(image, None);
    let of_topics = TOPIC_CONFIGS
        .iter()
        .filter_map(|def| Some((def.synonym()?, def.kind, def.documentation, sources.of_topics(def))));
    let dynamic = DYNAMIC_BROKER_CONFIGS
        .iter()
        .map(|def| (def.name, def.kind, def.documentation, sources.synonyms(def.name, def.kind, None, None)));
    let set = |(name, kind, documentation, mut synonyms): (_, _, _, Vec<ConfigSynonym>)| {
        synonyms.retain(|synonym| synonym.source == ConfigSource::DynamicDefaultBroker);
        (!synonyms.is_empty()).then(|| entry(name, kind, documentation, false, synonyms, || None))
    };
    let mut entries: Vec<_> = of_topics.chain(dynamic).filter_map(set).collect();
    entries.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    entries
}

/// For people: removes the value of `min.insync.replicas` for all brokers if nobody has set it. Other clients get it, as from
/// Kafka.
pub fn with_real_sources(image: &Image, mut entries: Vec<ConfigEntry>) -> Vec<ConfigEntry> {
    if image.overrides(&ConfigResource::AllBrokers).contains_key(MIN_INSYNC_REPLICAS) {
        return entries;
    }
    entries.retain_mut(|entry| {
        if entry.name != MIN_INSYNC_REPLICAS {
            return true;
        }
        entry.synonyms.retain(|synonym| synonym.source != ConfigSource::DynamicDefaultBroker);
        entry.source = entry.synonyms.first().map_or(entry.source, |first| first.source);
        !entry.synonyms.is_empty()
    });
    entries
}

/// Without synonyms, the value is the default, which Kafka does not list in this case.
fn entry(
    name: impl Into<Cow<'static, str>>,
    kind: Kind,
    documentation: &'static str,
    read_only: bool,
    synonyms: Vec<ConfigSynonym>,
    default: impl FnOnce() -> Option<String>,
) -> ConfigEntry {
    let (value, source) = match synonyms.first() {
        Some(first) => (Some(first.value.clone()), first.source),
        None => (default().map(|text| normalised(kind, &text)), ConfigSource::Default),
    };
    let value = value.filter(|_| kind != Kind::Password);
    ConfigEntry { name: name.into(), value, source, read_only, kind, documentation, synonyms }
}

#[cfg(test)]
mod tests {
    use super::super::ClusterDefaults;
    use super::*;
    use std::sync::Arc;

    /// The value of an entry, its source and its synonyms.
    fn described<'a>(entries: &'a [ConfigEntry], name: &str) -> (&'a str, i8, Vec<(&'a str, &'a str, i8)>) {
        let entry = entries.iter().find(|entry| entry.name == name).expect("listed");
        let synonyms = entry.synonyms.iter().map(|synonym| (&*synonym.name, &*synonym.value, synonym.source as i8));
        (entry.value.as_deref().unwrap_or("null"), entry.source as i8, synonyms.collect())
    }

    #[test]
    fn sources_and_synonyms_of_topics_match_kafka() {
        let mut defaults = ClusterDefaults::default();
        defaults.set("log.segment.bytes", " 2097152 ").expect("known");
        let image = Image::empty(defaults);
        let set = BTreeMap::from([("preallocate".into(), "TRUE".into()), ("segment.ms".into(), " 5 ".into())]);
        let entries = topic_entries(&image, &set, 1);
        let of = |name: &str| described(&entries, name);
        // The answers of Kafka 4.4.
        let log = "log.preallocate";
        assert_eq!(of("preallocate"), ("true", 1, vec![("preallocate", "true", 1), (log, "false", 5)]));
        assert_eq!(of("segment.ms"), ("5", 1, vec![("segment.ms", "5", 1)]));
        assert_eq!(of("retention.ms"), ("604800000", 5, vec![]));
        assert_eq!(of("flush.ms"), ("9223372036854775807", 5, vec![]));
        assert_eq!(of("remote.storage.enable"), ("false", 5, vec![]));
        assert_eq!(of("cleanup.policy"), ("delete", 5, vec![("log.cleanup.policy", "delete", 5)]));
        let segment = "log.segment.bytes";
        assert_eq!(of("segment.bytes"), ("2097152", 4, vec![(segment, "2097152", 4), (segment, "1073741824", 5)]));
        let replicas = MIN_INSYNC_REPLICAS;
        assert_eq!(of(replicas), ("1", 3, vec![(replicas, "1", 3), (replicas, "1", 5)]));
    }

    #[test]
    fn only_kafkas_defaults_are_reported_as_defaults() {
        let mut settings = BrokerSettings::default();
        for (name, value) in
            [("num.partitions", "1"), ("fetch.max.bytes", "1024"), ("max.connections", "10000"), ("node.id", "1")]
        {
            settings.set(name, value).expect("declared");
        }
        assert!(settings.set("num.io.threads", 8).is_err());
        let entries = broker_entries(&Image::empty(ClusterDefaults::default()), NodeId(1), &settings);
        let of = |name: &str| described(&entries, name).2;
        assert_eq!(of("num.partitions"), [("num.partitions", "1", 5)]);
        assert_eq!(of("fetch.max.bytes"), [("fetch.max.bytes", "1024", 4), ("fetch.max.bytes", "57671680", 5)]);
        assert_eq!(of("max.connections"), [("max.connections", "10000", 4), ("max.connections", "2147483647", 5)]);
        assert_eq!(of("node.id"), [("node.id", "1", 4)]);
        let alterable = |name: &str| entries.iter().any(|entry| entry.name == name && !entry.read_only);
        assert!(alterable("max.connections") && alterable("log.retention.ms") && !alterable("num.partitions"));
    }

    #[test]
    fn sources_and_synonyms_of_groups_match_kafka() {
        let mut defaults = ClusterDefaults::default();
        defaults.groups.times[0].heartbeat_interval_ms.default = 6_000;
        let mut image = Image::empty(defaults);
        let own = BTreeMap::from([("consumer.session.timeout.ms".into(), " 46000 ".into())]);
        image.configs.insert_mut(ConfigResource::Group("g".into()), Arc::new(own));
        let entries = group_entries(&image, "g");
        let of = |name: &str| described(&entries, name);
        // The answers of Kafka 4.4.
        let (session, default) = ("consumer.session.timeout.ms", "group.consumer.session.timeout.ms");
        assert_eq!(of(session), ("46000", 8, vec![(session, "46000", 8), (default, "45000", 5)]));
        let heartbeat = "group.consumer.heartbeat.interval.ms";
        assert_eq!(
            of("consumer.heartbeat.interval.ms"),
            ("6000", 4, vec![(heartbeat, "6000", 4), (heartbeat, "5000", 5)])
        );
        let assignment = "group.consumer.assignment.interval.ms";
        assert_eq!(of("consumer.assignment.interval.ms"), ("1000", 5, vec![(assignment, "1000", 5)]));
    }

    #[test]
    fn secrets_and_missing_values_are_reported_without_a_value() {
        let mut settings = BrokerSettings::default();
        settings.set("delegation.token.secret.key", "never shown").expect("declared");
        settings.set_optional("ssl.key.password", None::<&str>).expect("declared");
        settings.set_optional("broker.rack", None::<&str>).expect("declared");
        settings.set("listener.name.outside.ssl.client.auth", "required").expect("declared");
        let entries = broker_entries(&Image::empty(ClusterDefaults::default()), NodeId(1), &settings);
        let of = |name: &str| {
            let entry = entries.iter().find(|entry| entry.name == name).expect("listed");
            (entry.value.as_deref(), entry.source as i8, entry.is_sensitive())
        };
        assert_eq!(of("delegation.token.secret.key"), (None, 4, true));
        assert_eq!(of("ssl.key.password"), (None, 5, true));
        assert_eq!(of("broker.rack"), (None, 5, false));
        assert_eq!(of("listener.name.outside.ssl.client.auth"), (Some("required"), 4, false));
    }
}
