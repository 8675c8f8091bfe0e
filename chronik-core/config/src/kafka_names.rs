//! Translates keys of Kafka's `server.properties` to chronik's keys.
//!
//! A Kafka key such as `log.dirs` is not a typo, so the error names the corresponding key of chronik. Keys of earlier
//! Kafka releases are included, also with underscores instead of dots, as TOML and environment variables need them.
//!
//! The tables here know settings without a prefix. [`prefix`] removes that of a listener, [`scope`] knows where Kafka applies a
//! setting, [`values`] and [`logins`] convert values, and [`advice`] writes the sentences.

mod advice;
mod logins;
mod prefix;
mod scope;
mod values;

pub(super) use logins::of_jaas_file;
pub(super) use scope::Neighbours;

use super::problem::all_keys;
use chronik_core::metadata::topic_config::{self, TOPIC_CONFIGS, Unit};
use chronik_core::metadata::{config_advice, dynamic_broker_config, guards, unsupported};
use prefix::Prefix;

/// A Kafka key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct KafkaName {
    prefix: Prefix,
    /// Without the prefix.
    name: String,
    equivalent: Equivalent,
}

/// The equivalent of a Kafka key in chronik.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Equivalent {
    /// This key, with the same values.
    Key(&'static str),
    /// This key. Kafka's number needs this unit.
    InUnit(&'static str, &'static str),
    /// This key, without the protocol that Kafka puts before addresses.
    Addresses(&'static str),
    /// A dynamic broker configuration with this name.
    Dynamic(&'static str),
    /// It depends on the login module in the value.
    Login,
    /// None, for this reason.
    Nothing(&'static str),
    /// The behaviour is missing, and this applies instead.
    Unsupported(&'static str),
}

use Equivalent::{Addresses, InUnit, Key, Nothing};

const PEM_FILES: Equivalent = Nothing(
    "certificates and keys are PEM files here; `keytool -importkeystore` converts a JKS store to PKCS12, which \
     `openssl pkcs12 -nodes -in STORE` writes as PEM",
);
const PLAIN_KEY: Equivalent =
    Nothing("the files in kafka.tls have no passwords; let only the broker's user read the key");
const BUILT_IN_TIERS: Equivalent = Nothing("tiered storage is built in; remote.url names its store");
const METRICS: Equivalent = Nothing("metrics are served for Prometheus at /metrics of admin.listen");
const NO_ZOOKEEPER: Equivalent =
    Nothing("there is no ZooKeeper; cluster.voters names the nodes that keep the metadata");
const UNKNOWN: Equivalent = Nothing("Kafka itself has no such setting, and no Java classes are loaded that read it");
const TUNING: Equivalent = Nothing("it tunes how Kafka works inside, and chronik needs no such setting");

/// Looks up an exact key. It lists only those that [`declared`] lacks, or that need other advice.
fn exact(name: &str) -> Option<Equivalent> {
    Some(match name {
        "metadata.log.dir" => Key("node.data_dir"),
        "log.dirs" => Key("storage.disks"),
        "listeners" => Addresses("kafka.listen"),
        "host.name" | "port" => Key("kafka.listen"),
        "advertised.listeners" => Addresses("kafka.advertise"),
        "advertised.host.name" | "advertised.port" => Key("kafka.advertise"),
        "controller.quorum.bootstrap.servers" => Key("cluster.voters"),
        "controller.listener.names" => Key("raft.listen"),
        "controller.quorum.election.timeout.ms" | "controller.quorum.fetch.timeout.ms" => {
            Key("raft.election_timeout_ms")
        }
        "auto.leader.rebalance.enable" => Key("cluster.rebalance"),
        "inter.broker.listener.name" => Key("replication.listen"),
        "replica.socket.receive.buffer.bytes" => Key("replication.tcp.receive_buffer_bytes"),
        "log.flush.interval.messages" | "log.flush.interval.ms" | "log.flush.scheduler.interval.ms" => {
            Key("topics.durability")
        }
        "retention.minutes" => InUnit("topics.retention_ms", "m"),
        "retention.hours" => InUnit("topics.retention_ms", "h"),
        "log.message.timestamp.difference.max.ms" => Key("topics.message_timestamp_before_max_ms"),
        "group.share.max.assignment.interval.ms" => Key("groups.share.max_assignment_interval_ms"),
        "group.share.max.delivery.count.limit" => Key("groups.share.max_delivery_count_limit"),
        "group.share.max.heartbeat.interval.ms" => Key("groups.share.max_heartbeat_interval_ms"),
        "group.share.max.partition.max.record.locks" => Key("groups.share.max_record_locks"),
        "group.share.max.record.lock.duration.ms" => Key("groups.share.max_record_lock_duration_ms"),
        "group.share.max.session.timeout.ms" => Key("groups.share.max_session_timeout_ms"),
        "group.share.max.share.sessions" => Key("groups.share.max_sessions"),
        "group.share.min.assignment.interval.ms" => Key("groups.share.min_assignment_interval_ms"),
        "group.share.min.delivery.count.limit" => Key("groups.share.min_delivery_count_limit"),
        "group.share.min.heartbeat.interval.ms" => Key("groups.share.min_heartbeat_interval_ms"),
        "group.share.min.partition.max.record.locks" => Key("groups.share.min_record_locks"),
        "group.share.min.record.lock.duration.ms" => Key("groups.share.min_record_lock_duration_ms"),
        "group.share.min.session.timeout.ms" => Key("groups.share.min_session_timeout_ms"),
        "group.streams.max.assignment.interval.ms" => Key("groups.streams.max_assignment_interval_ms"),
        "group.streams.max.heartbeat.interval.ms" => Key("groups.streams.max_heartbeat_interval_ms"),
        "group.streams.max.session.timeout.ms" => Key("groups.streams.max_session_timeout_ms"),
        "group.streams.max.standby.replicas" => Key("groups.streams.max_standby_replicas"),
        "group.streams.min.assignment.interval.ms" => Key("groups.streams.min_assignment_interval_ms"),
        "group.streams.min.heartbeat.interval.ms" => Key("groups.streams.min_heartbeat_interval_ms"),
        "group.streams.min.session.timeout.ms" => Key("groups.streams.min_session_timeout_ms"),
        "errors.deadletterqueue.auto.create.topics.enable" => Key("groups.share.create_dead_letter_topics"),
        "errors.deadletterqueue.topic.name.prefix" => Key("groups.share.dead_letter_prefix"),
        "share.coordinator.state.topic.min.isr" => Key("groups.share.state_min_insync_replicas"),
        "share.coordinator.state.topic.num.partitions" => Key("groups.share.state_partitions"),
        "share.coordinator.state.topic.replication.factor" => Key("groups.share.state_replication_factor"),
        "share.coordinator.state.topic.segment.bytes" => Key("groups.share.state_segment_bytes"),

        "min.replication.factor" => Equivalent::Dynamic(guards::MIN_REPLICAS),
        "process.roles" => Nothing("every node is a broker, and a controller if cluster.voters names it"),
        "listener.security.protocol.map" => Nothing("a listener uses TLS if it has a certificate in tls.cert"),
        "security.inter.broker.protocol" => Nothing("nodes use TLS if cluster.tls names their certificates"),
        "ssl.keystore.type" | "ssl.truststore.type" => PEM_FILES,
        "ssl.key.password" | "ssl.keystore.password" | "ssl.truststore.password" => PLAIN_KEY,
        "sasl.oauthbearer.clock.skew.seconds" => InUnit("kafka.sasl.oauthbearer.clock_skew_ms", "s"),
        "ssl.protocol" => Nothing("TLS 1.3 is always offered, and kafka.tls.min_version names the oldest version"),
        "sasl.jaas.config" => Equivalent::Login,
        "sasl.server.callback.handler.class" => Equivalent::Unsupported(
            "no Java classes are loaded. Passwords are those of `chronik user`, and kafka.sasl.oauthbearer checks tokens",
        ),
        "sasl.mechanism.inter.broker.protocol" | "sasl.mechanism.controller.protocol" => {
            Nothing("nodes authenticate with the certificates in cluster.tls")
        }
        "delegation.token.secret.key" | "delegation.token.master.key" => {
            Nothing("the cluster makes this key itself; delegation_tokens.enabled = true allows tokens")
        }
        "remote.log.manager.copy.max.bytes.per.second" => Key("remote.upload_bytes_per_second"),
        "group.coordinator.rebalance.protocols" => {
            Nothing("`kafka-features.sh upgrade --feature group.version=1` enables the new protocol of consumer groups")
        }
        "quota.producer.default" => Nothing("`chronik quota set client-id --produce BYTES` limits each client id"),
        "quota.consumer.default" => Nothing("`chronik quota set client-id --fetch BYTES` limits each client id"),
        "metric.reporters" | "auto.include.jmx.reporter" => METRICS,
        "inter.broker.protocol.version" | "log.message.format.version" => {
            Nothing("nodes say to each other what they speak")
        }
        "remote.log.storage.system.enable" => BUILT_IN_TIERS,
        _ => return declared(name),
    })
}

/// Looks up a key in the tables of topic defaults, of dynamic configurations and of read-only ones.
fn declared(name: &str) -> Option<Equivalent> {
    for def in TOPIC_CONFIGS {
        let Some(synonym) = def.synonyms.iter().find(|synonym| synonym.name == name) else { continue };
        return Some(match (def.key, synonym.unit) {
            (Some(key), Unit::Same) => Key(key),
            (Some(key), Unit::Minutes) => InUnit(key, "m"),
            (Some(key), Unit::Hours) => InUnit(key, "h"),
            (None, _) => Equivalent::Dynamic(def.synonym()?),
        });
    }
    match dynamic_broker_config::definition(name) {
        Some(def) if def.documentation.starts_with("Has no effect") => Some(TUNING),
        Some(def) => Some(def.key.map_or(Equivalent::Dynamic(def.name), Key)),
        None if name.starts_with("chronik.") => None,
        None => config_advice::in_file(name).map(Key),
    }
}

/// chronik's key for a Kafka key, and the unit that Kafka's number needs there. The values may differ in other ways.
pub(super) fn key_and_unit(name: &str) -> Option<(&'static str, &'static str)> {
    match exact(name)? {
        Key(key) => Some((key, "")),
        InUnit(key, unit) => Some((key, unit)),
        _ => None,
    }
}

/// Looks up a prefix.
fn family(name: &str) -> Option<Equivalent> {
    const FAMILIES: &[(&str, Equivalent)] = &[
        ("add.partitions.to.txn.", TUNING),
        ("alter.log.dirs.replication.quota.", TUNING),
        ("controller.", TUNING),
        ("group.consumer.", TUNING),
        ("group.share.", TUNING),
        ("group.streams.", TUNING),
        ("kafka.metrics.", METRICS),
        ("log.cleaner.", TUNING),
        ("metrics.", METRICS),
        ("quota.", TUNING),
        ("remote.fetch.", BUILT_IN_TIERS),
        ("remote.list.", BUILT_IN_TIERS),
        ("remote.log.", BUILT_IN_TIERS),
        ("replica.", TUNING),
        ("share.", TUNING),
        ("transaction.", TUNING),
        ("zookeeper.", NO_ZOOKEEPER),
    ];
    FAMILIES.iter().find(|(start, _)| name.starts_with(start)).map(|(_, equivalent)| *equivalent)
}

/// Other keys that only tune Kafka. One that forbids or enables something belongs in [`unsupported`].
const OTHER_TUNING: &[&str] = &[
    "broker.id.generation.enable",
    "controlled.shutdown.max.retries",
    "controlled.shutdown.retry.backoff.ms",
    "delete.records.purgatory.purge.interval.requests",
    "early.start.listeners",
    "fetch.purgatory.purge.interval.requests",
    "group.coordinator.append.linger.ms",
    "group.coordinator.background.threads",
    "group.coordinator.cached.buffer.max.bytes",
    "group.coordinator.threads",
    "initial.broker.registration.timeout.ms",
    "leader.imbalance.check.interval.seconds",
    "leader.imbalance.per.broker.percentage",
    "log.dir.failure.timeout.ms",
    "log.flush.offset.checkpoint.interval.ms",
    "log.flush.start.offset.checkpoint.interval.ms",
    "log.initial.task.delay.ms",
    "metadata.log.max.record.bytes.between.snapshots",
    "metadata.log.max.snapshot.interval.ms",
    "metadata.log.segment.bytes",
    "metadata.log.segment.ms",
    "metadata.max.idle.interval.ms",
    "metadata.max.retention.bytes",
    "metadata.max.retention.ms",
    "num.replica.alter.log.dirs.threads",
    "offsets.commit.required.acks",
    "offsets.commit.timeout.ms",
    "offsets.load.buffer.size",
    "offsets.topic.compression.codec",
    "producer.id.expiration.check.interval.ms",
    "producer.purgatory.purge.interval.requests",
    "replication.quota.window.num",
    "replication.quota.window.size.seconds",
    "request.timeout.ms",
    "reserved.broker.max.id",
    "server.max.startup.time.ms",
    "socket.connection.setup.timeout.max.ms",
    "socket.connection.setup.timeout.ms",
    "socket.listen.backlog.size",
    "socket.receive.buffer.bytes",
    "socket.send.buffer.bytes",
    "telemetry.max.bytes",
    "unclean.leader.election.interval.ms",
];

/// Values of unsupported keys that ask for what chronik does anyway.
const BUILT_IN: &[(&str, &str)] = &[
    ("controlled.shutdown.enable", "true"),
    ("follower.fetch.last.tiered.offset.enable", "false"),
    ("log.cleaner.enable", "true"),
    ("principal.builder.class", "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"),
    ("replica.selector.class", "org.apache.kafka.common.replica.RackAwareReplicaSelector"),
    (
        "sasl.server.callback.handler.class",
        "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
    ),
    (
        "sasl.server.callback.handler.class",
        "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
    ),
    ("transaction.partition.verification.enable", "true"),
    ("transaction.two.phase.commit.enable", "false"),
    ("unstable.api.versions.enable", "false"),
    ("unstable.feature.versions.enable", "false"),
];

/// Whether this value of `authorizer.class.name` is a class that applies Kafka's ACLs.
pub fn applies_acls(class: &str) -> bool {
    let known = ["StandardAuthorizer", "AclAuthorizer", "SimpleAclAuthorizer", "ConfluentServerAuthorizer"];
    class.rsplit('.').next().is_some_and(|name| known.contains(&name))
}

/// Looks up a key with dots and without a prefix.
fn equivalent(name: &str) -> Option<Equivalent> {
    // The tables of DescribeConfigs would remove a second prefix.
    if name.starts_with(prefix::LISTENER) {
        return None;
    }
    let of_topics = || {
        let topic = topic_config::definition(name)?;
        // The broker's default for a topic configuration may have another name.
        let Some(default) = topic.synonym() else {
            return Some(Nothing("each topic has its own; set it with `chronik topic create --config`"));
        };
        exact(default)
    };
    exact(name)
        .or_else(of_topics)
        .or_else(|| unsupported::instead_of(name).map(Equivalent::Unsupported))
        .or_else(|| family(name))
        .or_else(|| OTHER_TUNING.contains(&name).then_some(TUNING))
}

/// Looks up an unknown key as a Kafka key: alone, or inside a section of chronik's.
pub(super) fn find(key: &str) -> Option<KafkaName> {
    let in_section = key.split_once('.').filter(|(section, _)| {
        let is_section = |known: &String| known.split_once('.').is_some_and(|(first, _)| first == *section);
        all_keys().iter().any(is_section)
    });
    with_prefix(key).or_else(|| with_prefix(in_section?.1))
}

fn with_prefix(key: &str) -> Option<KafkaName> {
    let (prefix, name) = prefix::split(key, |name| equivalent(name).is_some());
    let equivalent = equivalent(&name).or(prefix.listener.is_some().then_some(UNKNOWN))?;
    Some(KafkaName { prefix, name, equivalent })
}

/// Like [`find`], for an environment variable without its prefix. Names of one word are ignored, since container
/// platforms set variables such as `…_PORT`.
pub(super) fn of_variable(rest: &str) -> Option<KafkaName> {
    if rest.contains('_') { find(rest) } else { None }
}

impl KafkaName {
    /// Whether it means a dynamic configuration that only chronik has.
    pub fn is_own(&self) -> bool {
        matches!(self.equivalent, Equivalent::Dynamic(name) if name.starts_with("chronik."))
    }
}

#[cfg(test)]
mod tests;
