//! Translates keys of Kafka's `server.properties` to chronik's keys.
//!
//! A Kafka key such as `log.dirs` is not a typo, so the error names the corresponding key of chronik. Keys of earlier
//! Kafka releases are included, also with underscores instead of dots, as TOML and environment variables need them.

use super::problem::all_keys;
use chronik_core::metadata::{config_advice, dynamic_broker_config, topic_config};

/// A Kafka key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct KafkaName {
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
    /// None, for this reason.
    Nothing(&'static str),
}

use Equivalent::{Addresses, InUnit, Key, Nothing};

const PEM_FILES: Equivalent =
    Nothing("certificates and keys are PEM files here; `openssl pkcs12 -nodes -in STORE` writes them");
const PLAIN_KEY: Equivalent =
    Nothing("the files in kafka.tls have no passwords; let only the broker's user read the key");
const USERS: Equivalent = Nothing("`chronik user` and `kafka-configs.sh --entity-type users` manage the users");
const NO_SASL_CLASS: Equivalent = Nothing("authentication has no plug-ins in this version");
const NO_KERBEROS: Equivalent = Nothing("there is no Kerberos (GSSAPI) in this version");
const BUILT_IN_TIERS: Equivalent = Nothing("tiered storage is built in; remote.url names its store");
const METRICS: Equivalent = Nothing("metrics are served for Prometheus at /metrics of admin.listen");
const NO_ZOOKEEPER: Equivalent =
    Nothing("there is no ZooKeeper; cluster.voters names the nodes that keep the metadata");
const NOT_NEEDED: Equivalent = Nothing("chronik needs no such setting");

/// Looks up an exact key. Those that are not listed here have the key that [`config_advice::in_file`] names.
fn exact(name: &str) -> Option<Equivalent> {
    Some(match name {
        "metadata.log.dir" => Key("node.data_dir"),
        "listeners" => Addresses("kafka.listen"),
        "host.name" | "port" => Key("kafka.listen"),
        "advertised.listeners" => Addresses("kafka.advertise"),
        "advertised.host.name" | "advertised.port" => Key("kafka.advertise"),
        "controller.quorum.bootstrap.servers" => Key("cluster.voters"),
        "controller.listener.names" => Key("raft.listen"),
        "controller.quorum.election.timeout.ms" | "controller.quorum.fetch.timeout.ms" => {
            Key("raft.election_timeout_ms")
        }
        "inter.broker.listener.name" => Key("replication.listen"),
        "replica.socket.receive.buffer.bytes" => Key("replication.tcp.receive_buffer_bytes"),
        "default.replication.factor" => Key("topics.default_replication_factor"),
        "min.insync.replicas" => Key("topics.min_insync_replicas"),
        "log.flush.interval.messages" | "log.flush.interval.ms" | "log.flush.scheduler.interval.ms" => {
            Key("topics.durability")
        }
        "log.retention.ms" => Key("topics.retention_ms"),
        "log.retention.minutes" | "retention.minutes" => InUnit("topics.retention_ms", "m"),
        "log.retention.hours" | "retention.hours" => InUnit("topics.retention_ms", "h"),
        "log.retention.bytes" => Key("topics.retention_bytes"),
        "log.segment.bytes" => Key("topics.segment_bytes"),
        "log.roll.ms" => Key("topics.segment_ms"),
        "log.roll.hours" => InUnit("topics.segment_ms", "h"),
        "log.cleaner.dedupe.buffer.size" => Key("limits.compaction_memory_bytes"),
        "log.cleaner.io.max.bytes.per.second" => Key("limits.compaction_bytes_per_second"),
        "log.cleanup.policy" => Key("topics.cleanup_policy"),
        "log.message.timestamp.type" => Key("topics.message_timestamp_type"),
        "log.message.timestamp.before.max.ms" | "log.message.timestamp.difference.max.ms" => {
            Key("topics.message_timestamp_before_max_ms")
        }
        "log.message.timestamp.after.max.ms" => Key("topics.message_timestamp_after_max_ms"),
        "message.max.bytes" => Key("topics.max_message_bytes"),
        "compression.type" => Key("topics.compression_type"),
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
        "transaction.two.phase.commit.enable" => Nothing("there are no two-phase commits in this version"),
        "max.connections" => Key("limits.connections"),
        "max.connections.per.ip" => Key("limits.connections_per_ip"),
        "max.connection.creation.rate" => Key("limits.connections_per_second"),
        "producer.id.expiration.ms" => Key("limits.producer_id_expiration_ms"),

        "process.roles" => Nothing("every node is a broker, and a controller if cluster.voters names it"),
        "listener.security.protocol.map" => Nothing("a listener uses TLS if it has a certificate in tls.cert"),
        "security.inter.broker.protocol" => Nothing("nodes use TLS if cluster.tls names their certificates"),
        "ssl.keystore.type" | "ssl.truststore.type" => PEM_FILES,
        "ssl.key.password" | "ssl.keystore.password" | "ssl.truststore.password" => PLAIN_KEY,
        "sasl.oauthbearer.clock.skew.seconds" => InUnit("kafka.sasl.oauthbearer.clock_skew_ms", "s"),
        "sasl.jaas.config" => USERS,
        "principal.builder.class" | "security.providers" => NO_SASL_CLASS,
        "sasl.mechanism.inter.broker.protocol" => Nothing("nodes authenticate with the certificates in cluster.tls"),
        "delegation.token.secret.key" | "delegation.token.master.key" => {
            Nothing("the cluster makes this key itself; delegation_tokens.enabled = true allows tokens")
        }
        "super.users" => Key("authorization.super_users"),
        "allow.everyone.if.no.acl.found" => Key("authorization.allow_everyone_if_no_acl_found"),
        "early.start.listeners" => NOT_NEEDED,
        "client.quota.callback.class" => Nothing("quotas belong to users, client ids and addresses only"),
        "follower.fetch.last.tiered.offset.enable" => Nothing("new replicas copy the local log of their leader"),
        "remote.log.manager.copy.max.bytes.per.second" => Key("remote.upload_bytes_per_second"),
        "group.coordinator.rebalance.protocols" => {
            Nothing("`kafka-features.sh upgrade --feature group.version=1` enables the new protocol of consumer groups")
        }
        "metric.reporters" | "auto.include.jmx.reporter" => METRICS,
        "inter.broker.protocol.version" | "log.message.format.version" => {
            Nothing("nodes say to each other what they speak")
        }
        "remote.log.storage.system.enable" => BUILT_IN_TIERS,
        _ if name.starts_with("chronik.") => return None,
        _ => Key(config_advice::in_file(name)?),
    })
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
        ("add.partitions.to.txn.", NOT_NEEDED),
        ("alter.log.dirs.replication.quota.", NOT_NEEDED),
        ("confluent.", Nothing("it belongs to Confluent's own server")),
        ("controller.", NOT_NEEDED),
        ("group.consumer.", NOT_NEEDED),
        ("group.share.", NOT_NEEDED),
        ("group.streams.", NOT_NEEDED),
        ("kafka.metrics.", METRICS),
        ("log.cleaner.", NOT_NEEDED),
        ("metrics.", METRICS),
        ("quota.", NOT_NEEDED),
        ("remote.fetch.", BUILT_IN_TIERS),
        ("remote.list.", BUILT_IN_TIERS),
        ("remote.log.", BUILT_IN_TIERS),
        ("replica.", NOT_NEEDED),
        ("sasl.kerberos.", NO_KERBEROS),
        ("sasl.", NO_SASL_CLASS),
        ("share.", NOT_NEEDED),
        ("ssl.", NOT_NEEDED),
        ("transaction.", NOT_NEEDED),
        ("zookeeper.", NO_ZOOKEEPER),
    ];
    FAMILIES.iter().find(|(start, _)| name.starts_with(start)).map(|(_, equivalent)| *equivalent)
}

/// Other keys that chronik does not need.
const OTHERS: &[&str] = &[
    "alter.config.policy.class.name",
    "auto.leader.rebalance.enable",
    "background.threads",
    "broker.id.generation.enable",
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.zstd.level",
    "config.providers",
    "connection.failed.authentication.delay.ms",
    "controlled.shutdown.enable",
    "controlled.shutdown.max.retries",
    "controlled.shutdown.retry.backoff.ms",
    "cordoned.log.dirs",
    "create.topic.policy.class.name",
    "delete.records.purgatory.purge.interval.requests",
    "delete.topic.enable",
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
    "log.roll.jitter.hours",
    "max.connections.per.ip.overrides",
    "metadata.log.max.record.bytes.between.snapshots",
    "metadata.log.max.snapshot.interval.ms",
    "metadata.log.segment.bytes",
    "metadata.log.segment.ms",
    "metadata.max.idle.interval.ms",
    "metadata.max.retention.bytes",
    "metadata.max.retention.ms",
    "num.recovery.threads.per.data.dir",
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
    "unstable.api.versions.enable",
    "unstable.feature.versions.enable",
];

/// Looks up a key with dots.
fn equivalent(name: &str) -> Option<Equivalent> {
    // The settings of one listener: `listener.name.internal.ssl.client.auth`.
    if let Some((_, of_listener)) = name.strip_prefix("listener.name.").and_then(|rest| rest.split_once('.')) {
        return equivalent(of_listener).or(Some(Key("kafka.listeners")));
    }
    let of_topics = || {
        let topic = topic_config::definition(name).or_else(|| topic_config::definition_by_synonym(name))?;
        // The broker's default for a topic configuration may have another name.
        let Some(default) = topic.synonym() else {
            return Some(Nothing("each topic has its own; set it with `chronik topic create --config`"));
        };
        exact(default).or(Some(Equivalent::Dynamic(default)))
    };
    exact(name)
        .or_else(of_topics)
        .or_else(|| dynamic_broker_config::definition(name).map(|def| Equivalent::Dynamic(def.name)))
        .or_else(|| family(name))
        .or_else(|| OTHERS.contains(&name).then_some(NOT_NEEDED))
}

/// Looks up an unknown key as a Kafka key: alone, or inside a section of chronik's.
pub(super) fn find(key: &str) -> Option<KafkaName> {
    let name = key.to_ascii_lowercase().replace('_', ".");
    let in_section = key.split_once('.').filter(|(section, _)| {
        let is_section = |known: &String| known.split_once('.').is_some_and(|(first, _)| first == *section);
        all_keys().iter().any(is_section)
    });
    let in_section = in_section.map(|(_, rest)| rest.to_ascii_lowercase().replace('_', "."));
    [Some(name), in_section]
        .into_iter()
        .flatten()
        .find_map(|name| Some(KafkaName { equivalent: equivalent(&name)?, name }))
}

/// Like [`find`], for an environment variable without its prefix. Names of one word are ignored, since container
/// platforms set variables such as `…_PORT`.
pub(super) fn of_variable(rest: &str) -> Option<KafkaName> {
    if rest.contains('_') { find(rest) } else { None }
}

impl KafkaName {
    /// The advice for a user who has set this key to `value`.
    pub fn advice(&self, value: &str) -> String {
        let (name, value) = (&self.name, value.trim());
        match self.equivalent {
            InUnit(key, unit) if value.parse::<u32>().is_ok() => {
                format!("Kafka's {name} is {key} here: write \"{value}{unit}\".")
            }
            Key(key) | InUnit(key, _) => format!("Kafka's {name} is {key} here."),
            Addresses(key) => match addresses(value)[..] {
                [ref one] => format!("Kafka's {name} is {key} here: write \"{one}\"."),
                [] => format!("Kafka's {name} is {key} here."),
                _ => format!("Kafka's {name} is {key} here; for several write a table [[kafka.listeners]] for each."),
            },
            Equivalent::Dynamic(default) => format!(
                "Kafka's {name} is altered while the cluster runs: kafka-configs.sh --alter --entity-type brokers \
                 --entity-default --add-config {default}=…"
            ),
            Nothing(why) => format!("Leave out Kafka's {name}: {why}."),
        }
    }
}

/// Converts Kafka's `NAME://host:port,…` to `host:port`, without controller listeners, which correspond to
/// `raft.listen`.
fn addresses(listeners: &str) -> Vec<String> {
    let listeners = listeners.split(',').filter_map(|listener| listener.trim().split_once("://"));
    let of_clients = listeners.filter(|(name, _)| !name.to_ascii_lowercase().contains("controller"));
    let with_host = |(_, at): (&str, &str)| if at.starts_with(':') { format!("0.0.0.0{at}") } else { at.to_owned() };
    of_clients.map(with_host).collect()
}

#[cfg(test)]
mod tests;
