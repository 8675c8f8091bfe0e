//! The configuration file under Kafka's names: topic defaults, and the broker settings that DescribeConfigs reports.

use crate::engines::Engines;
use chronik_config::{Bounded, Config, GroupTimes, Groups, Listener, TlsVersion};
use chronik_core::ids::NodeId;
use chronik_core::metadata::ClusterDefaults;
use chronik_core::metadata::broker_config::{BROKER_CONFIGS, BrokerSettings};
use chronik_core::metadata::controller::CoordinatorReplicas;
use chronik_core::metadata::dynamic_broker_config::DYNAMIC_BROKER_CONFIGS;
use chronik_core::metadata::group_config::{GroupDefaults, Limited, Times};
use chronik_core::metadata::topic_config::TOPIC_CONFIGS;
use chronik_core::names::{CONSUMER_OFFSETS, SCHEMAS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use std::fmt::Display;
use std::path::{Path, PathBuf};

/// Kafka's minimum of `segment.bytes`. The configuration file may set less, as Kafka's own tests do with
/// `internal.segment.bytes`.
const SEGMENT_BYTES_MIN: i64 = 1 << 20;

/// The settings that a single broker does not report.
const ONLY_IN_CLUSTERS: [&str; 3] =
    ["broker.heartbeat.interval.ms", "broker.session.timeout.ms", "replica.lag.time.max.ms"];

/// The defaults of `[topics]` that differ from Kafka's, and the available storage engines.
pub fn cluster_defaults(config: &Config, engines: &Engines) -> ClusterDefaults {
    let topics = &config.topics;
    let mut defaults = ClusterDefaults::default();
    defaults.node = Some(NodeId(config.node.id));
    defaults.partitions = topics.default_partitions;
    defaults.replication_factor =
        topics.default_replication_factor.map(|factor| i16::try_from(factor).unwrap_or(i16::MAX));
    defaults.voters = config.cluster.voters.0.iter().map(|voter| NodeId(voter.node)).collect();
    defaults.allows_deletion = topics.allow_delete;
    let (partitions, per_node) = config.limits.partitions_and_per_node();
    (defaults.partitions_max, defaults.partitions_per_broker) = (partitions as usize, per_node as usize);
    defaults.storage = engines.registry.traits();
    defaults.has_remote_store = config.remote.url.is_some();
    defaults.has_registry = config.registry.listen.is_some();
    defaults.groups = group_defaults(&config.groups);
    defaults.offsets_retention_ms = config.groups.offsets_retention_minutes.millis().0;
    let (values, standard) = (config.values(), Config::default().values());
    for def in TOPIC_CONFIGS {
        let Some(key) = def.key else { continue };
        let is_too_small = def.name == "segment.bytes" && topics.segment_bytes.0 < SEGMENT_BYTES_MIN;
        let name = if is_too_small { "internal.segment.bytes" } else { def.name };
        if let Some(value) = values.get(key).filter(|value| standard.get(key) != Some(*value))
            && let Err(why) = defaults.set(name, value)
        {
            // The file's limits were checked when it was read. If Kafka's are stricter, Kafka's default is used.
            tracing::warn!("a topic default of the configuration is not used: {why}");
        }
    }
    defaults
}

/// The settings that single groups can change, with their limits.
fn group_defaults(groups: &Groups) -> GroupDefaults {
    // The limits of the configuration file exclude larger numbers.
    let number = |value: i64| i32::try_from(value).unwrap_or(i32::MAX);
    let limited = |it: Bounded| Limited { default: number(it.default), min: number(it.min), max: number(it.max) };
    let times = |times: GroupTimes| Times {
        session_timeout_ms: limited(times.session_timeout),
        heartbeat_interval_ms: limited(times.heartbeat_interval),
        assignment_interval_ms: limited(times.assignment_interval),
    };
    let Groups { consumer, share, streams, .. } = groups;
    GroupDefaults {
        times: [consumer.times(), share.times(), streams.times()].map(times),
        record_lock_duration_ms: limited(share.lock_durations()),
        delivery_count_limit: limited(share.delivery_limits()),
        record_locks: limited(share.lock_limits()),
        standby_replicas: limited(streams.standby_limits()),
        initial_rebalance_delay_ms: Limited {
            default: streams.initial_rebalance_delay_ms.as_i32(),
            min: 0,
            max: i32::MAX,
        },
    }
}

/// The replication settings of `__consumer_offsets`, `__transaction_state` and `__share_group_state`.
pub fn coordinator_replicas(config: &Config) -> [CoordinatorReplicas; 3] {
    let [of_kafka @ .., _] = internal_replicas(config);
    of_kafka
}

/// [`coordinator_replicas`], and those of `__chronik_schemas`.
pub fn internal_replicas(config: &Config) -> [CoordinatorReplicas; 4] {
    let cluster_size = config.cluster.voters.0.len().max(1);
    let replicas = |topic, key, factor| CoordinatorReplicas {
        topic,
        key,
        factor: usize::try_from(factor).unwrap_or(1),
        cluster_size,
    };
    [
        replicas(CONSUMER_OFFSETS, "groups.offsets_replication_factor", config.groups.offsets_replication_factor),
        replicas(
            TRANSACTION_STATE,
            "transactions.state_replication_factor",
            config.transactions.state_replication_factor,
        ),
        replicas(
            SHARE_GROUP_STATE,
            "groups.share.state_replication_factor",
            config.groups.share.state_replication_factor,
        ),
        replicas(SCHEMAS, "registry.replication_factor", config.registry.replication_factor),
    ]
}

/// The settings that this broker was started with. `listeners` and `advertised` are the resulting addresses, as
/// `name://host:port`.
pub fn broker_settings(
    config: &Config,
    engines: &Engines,
    listeners: &[String],
    advertised: &[String],
) -> BrokerSettings {
    let mut settings = BrokerSettings::default();
    let mut set_optional = |name: &str, value: Option<String>| {
        let outcome = settings.set_optional(name, value);
        debug_assert!(outcome.is_ok(), "{name} is declared");
    };
    // Each setting has the value of its key, unless it gets another one below.
    let values = config.values();
    for def in BROKER_CONFIGS.iter().filter(|def| config.is_cluster() || !ONLY_IN_CLUSTERS.contains(&def.name)) {
        if let Some(key) = def.key {
            set_optional(def.name, values.get(key).cloned());
        }
    }
    for def in DYNAMIC_BROKER_CONFIGS {
        // An empty list and −1 for "no limit" both mean Kafka's default.
        let value = def.key.and_then(|key| values.get(key)).filter(|value| !["", "-1"].contains(&value.as_str()));
        if let Some(value) = value {
            set_optional(def.name, Some(value.clone()));
        }
    }
    security_settings(config, &mut set_optional);
    let mut set = |name: &str, value: &dyn Display| set_optional(name, Some(value.to_string()));
    // Equal to the path in DescribeLogDirs, since tools compare the two.
    let data_dir = absolute(&config.node.data_dir);
    let votes = config.cluster.voters.0.iter().any(|voter| voter.node == config.node.id);
    set("advertised.listeners", &advertised.join(","));
    // Kafka's name for the same rules, which tools look for.
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    set("authorizer.class.name", if config.authorization.enabled { &authorizer } else { &"" });
    set("auto.leader.rebalance.enable", &true);
    let stored = engines.registry.default_stored();
    set("chronik.storage.engine", &stored.engine);
    set("chronik.storage.engines", &engines.registry.names().join(","));
    set("chronik.storage.survives", &stored.survives());
    set("controlled.shutdown.enable", &true);
    set("listeners", &listeners.join(","));
    set("log.cleaner.enable", &true);
    set("log.dir", &data_dir);
    set("log.dirs", &Vec::from_iter(config.log_dirs().iter().map(|path| absolute(path))).join(","));
    set("num.network.threads", &config.worker_threads());
    set("process.roles", if votes || !config.is_cluster() { &"broker,controller" } else { &"broker" });
    set("remote.log.storage.system.enable", &config.remote.url.is_some());
    let super_users: Vec<String> = config.authorization.super_users.0.iter().map(ToString::to_string).collect();
    if !super_users.is_empty() {
        set("super.users", &super_users.join(";"));
    }
    settings
}

/// The settings that protect connections. Secrets are reported without their values, so the texts given for them only
/// say that they are set.
fn security_settings(config: &Config, set: &mut dyn FnMut(&str, Option<String>)) {
    set("delegation.token.secret.key", config.delegation_tokens.enabled.then(String::new));
    set(
        "security.inter.broker.protocol",
        Some(if config.cluster.tls.files().is_some() { "SSL" } else { "PLAINTEXT" }.into()),
    );
    let listeners = config.listeners();
    let protocol = |listener: &Listener| match (listener.sasl.is_on(), listener.tls.is_on()) {
        (false, false) => "PLAINTEXT",
        (false, true) => "SSL",
        (true, false) => "SASL_PLAINTEXT",
        (true, true) => "SASL_SSL",
    };
    let protocols: Vec<String> = listeners.iter().map(|it| format!("{}:{}", it.name, protocol(it))).collect();
    set("listener.security.protocol.map", Some(protocols.join(",")));
    for listener in &listeners {
        for (name, value) in listener_settings(listener) {
            if listener.name == listeners[0].name {
                set(name, value.clone());
            }
            if listeners.len() > 1 {
                set(&format!("listener.name.{}.{name}", listener.name.to_lowercase()), value);
            }
        }
    }
}

fn listener_settings(listener: &Listener) -> Vec<(&'static str, Option<String>)> {
    let (tls, sasl, oauth) = (&listener.tls, &listener.sasl, &listener.sasl.oauthbearer);
    let path = |path: &Option<PathBuf>| path.as_deref().map(absolute);
    let mechanisms: Vec<&str> = sasl.mechanisms.0.iter().map(|mechanism| mechanism.word()).collect();
    let versions = if tls.min_version == TlsVersion::V1_3 { "TLSv1.3" } else { "TLSv1.2,TLSv1.3" };
    vec![
        ("connections.max.reauth.ms", Some(sasl.session_lifetime_ms.0.to_string())),
        ("sasl.enabled.mechanisms", Some(mechanisms.join(","))),
        ("sasl.jaas.config", None),
        ("sasl.kerberos.principal.to.local.rules", Some(sasl.gssapi.principal_to_local_rules.to_string())),
        (
            "sasl.kerberos.service.name",
            sasl.has(chronik_config::SaslMechanism::Gssapi).then(|| sasl.gssapi.service.clone()),
        ),
        ("sasl.oauthbearer.clock.skew.seconds", Some((oauth.clock_skew_ms.0 / 1_000).to_string())),
        ("sasl.oauthbearer.expected.audience", Some(oauth.audience.0.join(","))),
        ("sasl.oauthbearer.expected.issuer", oauth.issuer.clone()),
        ("sasl.oauthbearer.jwks.endpoint.refresh.ms", Some(oauth.jwks_refresh_ms.0.to_string())),
        ("sasl.oauthbearer.jwks.endpoint.url", oauth.jwks.clone()),
        ("sasl.oauthbearer.scope.claim.name", Some(oauth.scope_claim.clone())),
        ("sasl.oauthbearer.sub.claim.name", Some(oauth.user_claim.clone())),
        ("ssl.client.auth", Some(tls.client_auth.to_string())),
        ("ssl.enabled.protocols", Some(versions.into())),
        ("ssl.key.password", None),
        ("ssl.keystore.certificate.chain", None),
        ("ssl.keystore.key", None),
        ("ssl.keystore.location", path(&tls.cert)),
        ("ssl.keystore.password", None),
        ("ssl.keystore.type", Some("PEM".into())),
        ("ssl.principal.mapping.rules", Some(tls.principal_mapping_rules.to_string())),
        ("ssl.protocol", Some("TLSv1.3".into())),
        ("ssl.truststore.certificates", None),
        ("ssl.truststore.location", path(&tls.ca)),
        ("ssl.truststore.password", None),
        ("ssl.truststore.type", Some("PEM".into())),
    ]
}

/// The absolute path of a directory, if the working directory is known.
pub fn absolute(directory: &Path) -> String {
    std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned()).display().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_config::{SaslMechanism, Sources, Voters};
    use chronik_core::metadata::Image;
    use chronik_core::metadata::broker_config::LISTENER_CONFIGS;
    use chronik_core::metadata::describe_config::{self, ConfigEntry, ConfigSource};
    use chronik_storage_memory::MemoryEngine;
    use std::sync::Arc;

    fn memory(name: &str) -> Engines {
        Engines::only(name, Arc::new(MemoryEngine::new(1 << 20)))
    }

    #[test]
    fn settings_of_the_file_take_effect_and_are_reported_as_static() {
        let mut config = Config::default();
        config.topics.default_partitions = 7;
        config.topics.retention_ms.0 = 5000;
        config.topics.segment_bytes.0 = 2048;
        config.groups.max_size = 9;
        let engines = memory("mine");
        let image = Image::empty(cluster_defaults(&config, &engines));
        assert_eq!(image.defaults().partitions, 7);
        let effective = image.effective_config(&Default::default());
        assert_eq!((effective.retention_ms, effective.segment_bytes), (Some(5000), 2048));

        let settings =
            broker_settings(&config, &engines, &["main://127.0.0.1:9092".into()], &["main://localhost:9092".into()]);
        let entries = describe_config::broker_entries(&image, NodeId(config.node.id), &settings);
        let entry = |name: &str| entries.iter().find(|entry| entry.name == name).expect("reported");
        let value = |name: &str| entry(name).value.as_deref();
        for (name, set) in [("num.partitions", "7"), ("group.max.size", "9"), ("log.retention.ms", "5000")] {
            assert_eq!((value(name), entry(name).source), (Some(set), ConfigSource::StaticBroker), "{name}");
        }
        assert_eq!(entry("delete.topic.enable").source, ConfigSource::Default);
        let survives = entry("chronik.storage.survives");
        assert_eq!((survives.value.as_deref(), survives.read_only), (Some("nothing"), true));
        assert_eq!(value("chronik.storage.engine"), Some("mine"));
        assert_eq!(value("chronik.storage.engines"), Some("mine"));
        assert_eq!(entry("message.max.bytes").source, ConfigSource::Default);
        assert_eq!((value("log.segment.bytes"), effective.segment_bytes), (Some("2048"), 2048));
    }

    #[test]
    fn settings_are_reported_with_their_values_and_sources() {
        let described = |config: &Config| {
            let settings = broker_settings(config, &memory("segment"), &[], &[]);
            let image = Image::empty(cluster_defaults(config, &memory("segment")));
            describe_config::broker_entries(&image, NodeId(config.node.id), &settings)
        };
        let mut config = Config::default();
        let entries = described(&config);
        let value = |entries: &[ConfigEntry], name: &str| {
            let entry = entries.iter().find(|entry| entry.name == name).unwrap_or_else(|| panic!("{name} is reported"));
            (entry.value.clone().unwrap_or_else(|| "null".into()), entry.source as i8)
        };
        for (name, kafkas) in
            [("offsets.topic.replication.factor", "3"), ("group.max.size", "2147483647"), ("max.connections", "10000")]
        {
            // The default of `max.connections` is lower than Kafka's, so it is reported as a static setting.
            let source = if name == "max.connections" { 4 } else { 5 };
            assert_eq!(value(&entries, name), (kafkas.to_owned(), source), "{name}");
        }
        assert_eq!(value(&entries, "process.roles"), ("broker,controller".to_owned(), 4));
        assert_eq!(value(&entries, "group.consumer.assignors"), ("uniform,range".to_owned(), 5));
        assert!(entries.iter().all(|entry| !ONLY_IN_CLUSTERS.contains(&&*entry.name)));
        // Without TLS and SASL.
        assert_eq!(value(&entries, "ssl.keystore.location"), ("null".to_owned(), 5));
        assert_eq!(value(&entries, "sasl.enabled.mechanisms"), (String::new(), 4));
        assert_eq!(value(&entries, "listener.security.protocol.map"), ("kafka:PLAINTEXT".to_owned(), 4));
        assert!(entries.iter().all(|entry| !entry.name.starts_with("listener.name.")));
        config.groups.offsets_replication_factor = 2;
        config.node.worker_threads = 7;
        config.cluster.voters = Voters(vec!["2@127.0.0.1:9093".parse().expect("a voter")]);
        let entries = described(&config);
        assert_eq!(value(&entries, "offsets.topic.replication.factor"), ("2".to_owned(), 4));
        assert_eq!(value(&entries, "controller.quorum.voters"), ("2@127.0.0.1:9093".to_owned(), 4));
        assert_eq!(value(&entries, "num.network.threads"), ("7".to_owned(), 4));
        assert_eq!(value(&entries, "process.roles"), ("broker".to_owned(), 4), "another node is the voter");
        assert_eq!(value(&entries, "replica.lag.time.max.ms"), ("10000".to_owned(), 4));

        let mut outside = Listener { name: "Outside".into(), ..Listener::default() };
        outside.tls.cert = Some("/etc/broker.pem".into());
        outside.sasl.mechanisms.0 = vec![SaslMechanism::ScramSha512, SaslMechanism::Plain];
        outside.sasl.session_lifetime_ms.0 = 9_000;
        config.kafka.listeners = vec![Listener { name: "inside".into(), ..Listener::default() }, outside];
        let entries = described(&config);
        let protocols = "inside:PLAINTEXT,Outside:SASL_SSL";
        assert_eq!(value(&entries, "listener.security.protocol.map"), (protocols.to_owned(), 4));
        for (name, of_inside, of_outside) in [
            ("ssl.keystore.location", "null", "/etc/broker.pem"),
            ("ssl.keystore.password", "null", "null"),
            ("sasl.enabled.mechanisms", "", "SCRAM-SHA-512,PLAIN"),
            ("connections.max.reauth.ms", "0", "9000"),
        ] {
            assert_eq!(value(&entries, name).0, of_inside, "the first listener's {name}");
            assert_eq!(value(&entries, &format!("listener.name.inside.{name}")).0, of_inside, "{name}");
            assert_eq!(value(&entries, &format!("listener.name.outside.{name}")).0, of_outside, "{name}");
        }
    }

    #[test]
    fn keys_of_read_only_settings_exist_in_the_configuration_file() {
        let loaded = chronik_config::load(&Sources::default()).expect("the defaults are valid");
        let keys: Vec<String> = loaded.entries().into_iter().map(|entry| entry.key).collect();
        for def in BROKER_CONFIGS.iter().chain(LISTENER_CONFIGS) {
            // A list of tables has keys only for its entries.
            let Some(key) = def.key.filter(|key| *key != "storage.plugins") else { continue };
            assert!(keys.iter().any(|known| known == key), "{}: {key}", def.name);
        }
    }

    #[test]
    fn dynamic_settings_have_the_values_of_their_keys() {
        let mut config = Config::default();
        let (rate, engines) = ("log.cleaner.io.max.bytes.per.second", memory("segment"));
        config.limits.compaction_bytes_per_second.0 = -1;
        let settings = broker_settings(&config, &engines, &[], &[]);
        assert_eq!([rate, "super.users"].map(|name| settings.get(name)), [None, None]);
        config.limits.compaction_bytes_per_second.0 = 2048;
        config.limits.producer_id_expiration_ms.0 = 60_000;
        config.limits.connections_per_ip = 7;
        config.topics.allow_delete = false;
        let settings = broker_settings(&config, &engines, &[], &[]);
        let names = [rate, "producer.id.expiration.ms", "max.connections.per.ip", "delete.topic.enable"];
        assert_eq!(names.map(|name| settings.get(name)), ["2048", "60000", "7", "false"].map(Some));
    }

    #[test]
    fn topic_defaults_equal_kafkas() {
        let plain = Image::empty(ClusterDefaults::default()).effective_config(&Default::default());
        let ours = Image::empty(cluster_defaults(&Config::default(), &memory("segment")))
            .effective_config(&Default::default());
        assert_eq!(plain, ours);
        // Defaults that are omitted because they equal Kafka's must really be equal.
        let topics = Config::default().topics;
        assert_eq!(plain.retention_ms, Some(topics.retention_ms.0));
        assert_eq!(plain.segment_ms, topics.segment_ms.0);
        assert_eq!(plain.segment_bytes as i64, topics.segment_bytes.0);
        assert_eq!(plain.max_message_bytes as i64, topics.max_message_bytes.0);
        assert_eq!(plain.message_timestamp_after_max_ms, topics.message_timestamp_after_max_ms.0);
    }
}
