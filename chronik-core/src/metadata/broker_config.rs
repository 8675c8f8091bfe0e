//! Broker configurations under Kafka's names, which admin tools read.
//!
//! There are three kinds: the defaults of topic configurations, declared in [`super::topic_config`]; those declared in
//! [`super::dynamic_broker_config`]; and those below. The first two can be changed at run time, for all brokers or for
//! one. Those below and in [`listeners`] report settings of this broker that have an equivalent in Kafka, and are read-only.
//! Kafka's configurations without an equivalent are not reported, because any value would be misleading. Exceptions are a few
//! that tools expect; their documentation says "Has no effect" and the reason.
//!
//! Secrets have the type [`Kind::Password`]. Their values are never reported.

mod listeners;

use super::dynamic_broker_config;
use super::topic_config::Kind;
pub use listeners::{LISTENER_CONFIGS, of_listener};
use std::collections::BTreeMap;

/// A setting that is reported and cannot be changed at run time.
#[derive(Clone, Copy, Debug)]
pub struct BrokerConfigDef {
    pub name: &'static str,
    pub kind: Kind,
    /// Kafka's default; `None` if Kafka requires a value or does not have the setting.
    pub default: Option<&'static str>,
    /// The corresponding key in the configuration file; `None` if the value is fixed.
    pub key: Option<&'static str>,
    pub documentation: &'static str,
}

const fn def(
    name: &'static str,
    kind: Kind,
    default: Option<&'static str>,
    key: &'static str,
    documentation: &'static str,
) -> BrokerConfigDef {
    BrokerConfigDef { name, kind, default, key: Some(key), documentation }
}

const fn fixed(name: &'static str, kind: Kind, default: &'static str, documentation: &'static str) -> BrokerConfigDef {
    BrokerConfigDef { name, kind, default: Some(default), key: None, documentation }
}

/// Sorted by name.
pub static BROKER_CONFIGS: &[BrokerConfigDef] = &[
    def(
        "advertised.listeners",
        Kind::List,
        None,
        "kafka.advertise",
        "The addresses that clients are told to connect to.",
    ),
    def(
        "allow.everyone.if.no.acl.found",
        Kind::Boolean,
        Some("false"),
        "authorization.allow_everyone_if_no_acl_found",
        "Whether every client may use a resource to which no ACL applies.",
    ),
    def(
        "authorizer.class.name",
        Kind::String,
        Some(""),
        "authorization.enabled",
        "What decides what clients may do; empty if every client may do everything.",
    ),
    def(
        "auto.create.topics.enable",
        Kind::Boolean,
        Some("true"),
        "topics.auto_create",
        "Whether a topic that a client asks for is created if it is missing.",
    ),
    fixed(
        "auto.leader.rebalance.enable",
        Kind::Boolean,
        "true",
        "Whether the preferred replicas become leaders again when they are in sync.",
    ),
    def(
        "broker.heartbeat.interval.ms",
        Kind::Int,
        Some("2000"),
        "cluster.heartbeat_ms",
        "How often a broker of a cluster sends the controller a heartbeat, in milliseconds.",
    ),
    def("broker.id", Kind::Int, Some("-1"), "node.id", "This broker's number."),
    def(
        "broker.rack",
        Kind::String,
        None,
        "node.rack",
        "Where this broker stands, for placement and for clients that prefer near replicas.",
    ),
    def(
        "broker.session.timeout.ms",
        Kind::Int,
        Some("9000"),
        "cluster.session_timeout_ms",
        "After how many milliseconds without a heartbeat the controller fences a broker of a cluster.",
    ),
    def(
        "chronik.storage.engine",
        Kind::String,
        Some("segment"),
        "storage.engine",
        "What keeps the records of topics that do not choose: 'segment', 'memory', or a plug-in's name with what it calls \
         itself.",
    ),
    def(
        "chronik.storage.engines",
        Kind::List,
        Some("segment,memory"),
        "storage.plugins",
        "The storage engines that topics may choose with 'chronik.storage'; the first is the default.",
    ),
    def(
        "chronik.storage.survives",
        Kind::String,
        Some("power-loss"),
        "storage.engine",
        "What records outlive where they are kept: 'power-loss' once they are synced, 'process', or 'nothing'.",
    ),
    def(
        "connections.max.idle.ms",
        Kind::Long,
        Some("600000"),
        "limits.connection_idle_ms",
        "After how many milliseconds without a request a connection is closed.",
    ),
    fixed(
        "controlled.shutdown.enable",
        Kind::Boolean,
        "true",
        "Whether a stopping broker first hands over the partitions that it leads.",
    ),
    def(
        "controller.quorum.voters",
        Kind::List,
        Some(""),
        "cluster.voters",
        "The nodes that vote on the metadata, with the addresses that they use among themselves.",
    ),
    fixed(
        "controller.quota.window.num",
        Kind::Int,
        "11",
        "How many samples the controller's quotas are averaged over.",
    ),
    fixed("controller.quota.window.size.seconds", Kind::Int, "1", "The length of these samples in seconds."),
    def(
        "delegation.token.expiry.check.interval.ms",
        Kind::Long,
        Some("3600000"),
        "delegation_tokens.expiry_check_interval_ms",
        "How often expired delegation tokens are looked for, in milliseconds.",
    ),
    def(
        "delegation.token.expiry.time.ms",
        Kind::Long,
        Some("86400000"),
        "delegation_tokens.expiry_time_ms",
        "How long a delegation token is valid after its creation and after each renewal, in milliseconds.",
    ),
    def(
        "delegation.token.max.lifetime.ms",
        Kind::Long,
        Some("604800000"),
        "delegation_tokens.max_lifetime_ms",
        "How long a delegation token can be renewed after its creation, in milliseconds.",
    ),
    def(
        "delegation.token.secret.key",
        Kind::Password,
        None,
        "delegation_tokens.enabled",
        "The key of delegation tokens. The cluster makes it; it is never shown.",
    ),
    def("delete.topic.enable", Kind::Boolean, Some("true"), "topics.allow_delete", "Whether topics can be deleted."),
    def(
        "fetch.max.bytes",
        Kind::Int,
        Some("57671680"),
        "limits.fetch_bytes",
        "How many bytes one fetch is answered with at most, apart from a first batch that is larger.",
    ),
    def(
        "group.consumer.assignment.interval.ms",
        Kind::Int,
        Some("1000"),
        "groups.consumer.assignment_interval_ms",
        "The shortest time between two computations of a consumer group's assignment, in milliseconds.",
    ),
    def(
        "group.consumer.assignors",
        Kind::List,
        Some("uniform,range"),
        "groups.consumer.assignors",
        "How partitions may be assigned to the members of a consumer group; the first applies if they choose none.",
    ),
    def(
        "group.consumer.heartbeat.interval.ms",
        Kind::Int,
        Some("5000"),
        "groups.consumer.heartbeat_interval_ms",
        "How often the members of a consumer group send heartbeats, in milliseconds.",
    ),
    def(
        "group.consumer.max.assignment.interval.ms",
        Kind::Int,
        Some("15000"),
        "groups.consumer.max_assignment_interval_ms",
        "The longest assignment interval that a consumer group may have, in milliseconds.",
    ),
    def(
        "group.consumer.max.heartbeat.interval.ms",
        Kind::Int,
        Some("15000"),
        "groups.consumer.max_heartbeat_interval_ms",
        "The longest heartbeat interval that a consumer group may have, in milliseconds.",
    ),
    def(
        "group.consumer.max.session.timeout.ms",
        Kind::Int,
        Some("60000"),
        "groups.consumer.max_session_timeout_ms",
        "The longest session time-out that a consumer group may have, in milliseconds.",
    ),
    def(
        "group.consumer.max.size",
        Kind::Int,
        Some("2147483647"),
        "groups.consumer.max_size",
        "How many members a consumer group may have.",
    ),
    def(
        "group.consumer.migration.policy",
        Kind::String,
        Some("bidirectional"),
        "groups.consumer.migration_policy",
        "Which groups with members may change between the classic protocol and the new one.",
    ),
    def(
        "group.consumer.min.assignment.interval.ms",
        Kind::Int,
        Some("0"),
        "groups.consumer.min_assignment_interval_ms",
        "The shortest assignment interval that a consumer group may have, in milliseconds.",
    ),
    def(
        "group.consumer.min.heartbeat.interval.ms",
        Kind::Int,
        Some("5000"),
        "groups.consumer.min_heartbeat_interval_ms",
        "The shortest heartbeat interval that a consumer group may have, in milliseconds.",
    ),
    def(
        "group.consumer.min.session.timeout.ms",
        Kind::Int,
        Some("45000"),
        "groups.consumer.min_session_timeout_ms",
        "The shortest session time-out that a consumer group may have, in milliseconds.",
    ),
    def(
        "group.consumer.session.timeout.ms",
        Kind::Int,
        Some("45000"),
        "groups.consumer.session_timeout_ms",
        "After how many milliseconds without a heartbeat a member leaves its consumer group.",
    ),
    def(
        "group.initial.rebalance.delay.ms",
        Kind::Int,
        Some("3000"),
        "groups.initial_rebalance_delay_ms",
        "How long a new group waits for more members before its first rebalance, in milliseconds.",
    ),
    def(
        "group.max.session.timeout.ms",
        Kind::Int,
        Some("1800000"),
        "groups.max_session_timeout_ms",
        "The longest session time-out a group's member may ask for, in milliseconds.",
    ),
    def("group.max.size", Kind::Int, Some("2147483647"), "groups.max_size", "How many members a group may have."),
    def(
        "group.min.session.timeout.ms",
        Kind::Int,
        Some("6000"),
        "groups.min_session_timeout_ms",
        "The shortest session time-out a group's member may ask for, in milliseconds.",
    ),
    def(
        "group.share.assignment.interval.ms",
        Kind::Int,
        Some("1000"),
        "groups.share.assignment_interval_ms",
        "The shortest time between two computations of a share group's assignment, in milliseconds.",
    ),
    def(
        "group.share.delivery.count.limit",
        Kind::Int,
        Some("5"),
        "groups.share.delivery_count_limit",
        "How often a share group gets a record at most.",
    ),
    def(
        "group.share.heartbeat.interval.ms",
        Kind::Int,
        Some("5000"),
        "groups.share.heartbeat_interval_ms",
        "How often the members of a share group send heartbeats, in milliseconds.",
    ),
    def(
        "group.share.max.size",
        Kind::Int,
        Some("200"),
        "groups.share.max_size",
        "How many members a share group may have.",
    ),
    def(
        "group.share.partition.max.record.locks",
        Kind::Int,
        Some("2000"),
        "groups.share.record_locks",
        "How far a share group reads ahead of its first unfinished record in a partition, in records.",
    ),
    def(
        "group.share.record.lock.duration.ms",
        Kind::Int,
        Some("30000"),
        "groups.share.record_lock_duration_ms",
        "After how many milliseconds a share group gets a record again that it has not acknowledged.",
    ),
    def(
        "group.share.session.timeout.ms",
        Kind::Int,
        Some("45000"),
        "groups.share.session_timeout_ms",
        "After how many milliseconds without a heartbeat a member leaves its share group.",
    ),
    def(
        "group.streams.assignment.interval.ms",
        Kind::Int,
        Some("1000"),
        "groups.streams.assignment_interval_ms",
        "The shortest time between two computations of a streams group's assignment, in milliseconds.",
    ),
    def(
        "group.streams.heartbeat.interval.ms",
        Kind::Int,
        Some("5000"),
        "groups.streams.heartbeat_interval_ms",
        "How often the members of a streams group send heartbeats, in milliseconds.",
    ),
    def(
        "group.streams.initial.rebalance.delay.ms",
        Kind::Int,
        Some("3000"),
        "groups.streams.initial_rebalance_delay_ms",
        "How long the first assignment of a streams group waits for more members, in milliseconds.",
    ),
    def(
        "group.streams.max.size",
        Kind::Int,
        Some("2147483647"),
        "groups.streams.max_size",
        "How many members a streams group may have.",
    ),
    def(
        "group.streams.num.standby.replicas",
        Kind::Int,
        Some("0"),
        "groups.streams.standby_replicas",
        "How many other processes keep a copy of the state of a streams group's task.",
    ),
    def(
        "group.streams.session.timeout.ms",
        Kind::Int,
        Some("45000"),
        "groups.streams.session_timeout_ms",
        "After how many milliseconds without a heartbeat a member leaves its streams group.",
    ),
    def(
        "listener.security.protocol.map",
        Kind::String,
        Some("SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT"),
        "kafka.tls.cert",
        "The security protocol of each listener: it follows from the settings of TLS and SASL.",
    ),
    def("listeners", Kind::List, None, "kafka.listen", "The addresses that this broker listens on for clients."),
    fixed(
        "log.cleaner.enable",
        Kind::Boolean,
        "true",
        "Whether topics whose cleanup.policy contains 'compact' are compacted.",
    ),
    def("log.dir", Kind::String, None, "node.data_dir", "The directory that holds this broker's data."),
    def("log.dirs", Kind::List, None, "storage.disks", "The directories that hold this broker's data."),
    def(
        "log.retention.check.interval.ms",
        Kind::Long,
        Some("300000"),
        "topics.retention_check_interval_ms",
        "How often logs are checked for segments past the retention time or size, in milliseconds.",
    ),
    def(
        "max.incremental.fetch.session.cache.slots",
        Kind::Int,
        Some("1000"),
        "limits.fetch_sessions",
        "How many incremental fetch sessions are kept (KIP-227).",
    ),
    def(
        "max.request.partition.size.limit",
        Kind::Int,
        Some("2000"),
        "limits.request_partitions",
        "How many partitions one request may name.",
    ),
    def("node.id", Kind::Int, None, "node.id", "This node's number."),
    def(
        "num.network.threads",
        Kind::Int,
        Some("3"),
        "node.worker_threads",
        "How many threads serve requests, from reading them to answering.",
    ),
    def(
        "num.partitions",
        Kind::Int,
        Some("1"),
        "topics.default_partitions",
        "Partitions of a topic whose creator leaves their number to the broker.",
    ),
    def(
        "offset.metadata.max.bytes",
        Kind::Int,
        Some("4096"),
        "groups.offset_metadata_bytes",
        "The longest text that may be committed with an offset, in bytes.",
    ),
    def(
        "offsets.retention.check.interval.ms",
        Kind::Long,
        Some("600000"),
        "groups.offsets_retention_check_interval_ms",
        "How often expired offsets are looked for, in milliseconds.",
    ),
    def(
        "offsets.retention.minutes",
        Kind::Int,
        Some("10080"),
        "groups.offsets_retention_minutes",
        "How long the offsets of a group without members are kept, in minutes.",
    ),
    def(
        "offsets.topic.num.partitions",
        Kind::Int,
        Some("50"),
        "groups.offsets_partitions",
        "Partitions that the topic of committed offsets is created with.",
    ),
    def(
        "offsets.topic.replication.factor",
        Kind::Int,
        Some("3"),
        "groups.offsets_replication_factor",
        "Replicas that the topic of committed offsets is created with; fewer where there are fewer brokers.",
    ),
    def(
        "offsets.topic.segment.bytes",
        Kind::Int,
        Some("104857600"),
        "groups.offsets_segment_bytes",
        "Segment size that the topic of committed offsets is created with, in bytes.",
    ),
    def(
        "process.roles",
        Kind::List,
        None,
        "cluster.voters",
        "What this process is: a broker, and where it votes on the metadata also a controller.",
    ),
    fixed("quota.window.num", Kind::Int, "11", "How many samples the quotas of clients are averaged over."),
    fixed("quota.window.size.seconds", Kind::Int, "1", "The length of these samples in seconds."),
    def(
        "remote.log.storage.system.enable",
        Kind::Boolean,
        Some("false"),
        "remote.url",
        "Whether this broker has an object store for topics with remote.storage.enable.",
    ),
    def(
        "replica.lag.time.max.ms",
        Kind::Long,
        Some("30000"),
        "replication.replica_lag_max_ms",
        "How long an in-sync replica may lack records before it leaves the in-sync set, in milliseconds.",
    ),
    def(
        "security.inter.broker.protocol",
        Kind::String,
        Some("PLAINTEXT"),
        "cluster.tls.cert",
        "Whether connections between nodes are encrypted: 'SSL' or 'PLAINTEXT'.",
    ),
    def(
        "socket.request.max.bytes",
        Kind::Int,
        Some("104857600"),
        "limits.request_bytes",
        "The largest request that is read, in bytes.",
    ),
    def(
        "transaction.max.timeout.ms",
        Kind::Int,
        Some("900000"),
        "transactions.max_timeout_ms",
        "The longest time-out that a producer may request for its transactions, in milliseconds.",
    ),
    def(
        "transaction.state.log.min.isr",
        Kind::Int,
        Some("2"),
        "transactions.state_min_insync_replicas",
        "min.insync.replicas that the topic of transactions is created with.",
    ),
    def(
        "transaction.state.log.num.partitions",
        Kind::Int,
        Some("50"),
        "transactions.state_partitions",
        "Partitions that the topic of transactions is created with.",
    ),
    def(
        "transaction.state.log.replication.factor",
        Kind::Int,
        Some("3"),
        "transactions.state_replication_factor",
        "Replicas that the topic of transactions is created with; fewer where there are fewer brokers.",
    ),
    def(
        "transaction.state.log.segment.bytes",
        Kind::Int,
        Some("104857600"),
        "transactions.state_segment_bytes",
        "Segment size that the topic of transactions is created with, in bytes.",
    ),
    def(
        "transactional.id.expiration.ms",
        Kind::Int,
        Some("604800000"),
        "transactions.id_expiration_ms",
        "How long a transactional id without transactions is remembered, in milliseconds.",
    ),
];

/// Finds a definition by name, also for a single listener.
pub fn definition(name: &str) -> Option<&'static BrokerConfigDef> {
    let find = |table: &'static [BrokerConfigDef], name: &str| {
        table.binary_search_by(|def| def.name.cmp(name)).ok().map(|at| &table[at])
    };
    let config = of_listener(name).map_or(name, |(_, config)| config);
    find(BROKER_CONFIGS, name).or_else(|| find(LISTENER_CONFIGS, config))
}

/// The settings with which this broker was started, under Kafka's names: those of [`BROKER_CONFIGS`] and
/// [`LISTENER_CONFIGS`], and those that can be changed at run time. `None`: it has no value, which is reported as well.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerSettings(BTreeMap<String, Option<String>>);

/// The name is not declared.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} is not declared among the broker configurations")]
pub struct NotDeclared(pub String);

impl BrokerSettings {
    pub fn set(&mut self, name: &str, value: impl ToString) -> Result<(), NotDeclared> {
        self.set_optional(name, Some(value))
    }

    pub fn set_optional(&mut self, name: &str, value: Option<impl ToString>) -> Result<(), NotDeclared> {
        if definition(name).is_none() && dynamic_broker_config::definition(name).is_none() {
            return Err(NotDeclared(name.to_owned()));
        }
        self.0.insert(name.to_owned(), value.map(|value| value.to_string()));
        Ok(())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_deref()
    }

    /// All settings by name, also those without a value.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_deref()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_contains_no_topic_defaults() {
        for table in [BROKER_CONFIGS, LISTENER_CONFIGS] {
            assert!(table.is_sorted_by_key(|def| def.name), "required by binary search");
        }
        for def in BROKER_CONFIGS.iter().chain(LISTENER_CONFIGS) {
            assert!(super::super::topic_config::definition_by_synonym(def.name).is_none(), "{}", def.name);
            assert!(def.documentation.ends_with('.'), "{}", def.name);
        }
    }
    #[test]
    fn settings_of_a_listener_are_found_by_their_names_in_kafka() {
        let found = |name: &str| definition(name).map(|def| def.name);
        assert_eq!(found("listener.name.outside.ssl.client.auth"), Some("ssl.client.auth"));
        assert_eq!(found("listener.name.outside.plain.sasl.jaas.config"), Some("sasl.jaas.config"));
        assert_eq!(found("listener.name.outside.num.partitions"), None, "it is no setting of listeners");
        assert_eq!(found("listener.name.outside"), None);
    }
}
