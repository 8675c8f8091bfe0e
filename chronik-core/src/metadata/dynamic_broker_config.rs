//! Broker configurations that can be changed at run time, under Kafka's names, for one broker or as a default for all
//! brokers.
//!
//! [`DYNAMIC_BROKER_CONFIGS`] declares each name once, for validation, description and the typed view
//! ([`DynamicBrokerConfig`]). The cluster-wide defaults of topic configurations are changed in the same way and
//! declared in [`super::topic_config`]. Settings that only the configuration file can change are in
//! [`super::broker_config`].
//!
//! Settings without an effect are accepted if Kafka's tools change them and nothing depends on them. Their documentation says
//! "Has no effect" and the reason. Settings for security are never among them.
//!
//! **Precedence**, as in Kafka: the value for the broker, the value for all brokers, the configuration file, the
//! default.

use super::config_roles::Role;
use super::cordons::{CORDONED, DISK_MOVE_RATE};
use super::guards::MIN_REPLICAS;
use super::moves::{DEFAULT_REPLICAS, DISK_PERCENT, DRAIN, MOVE_RATE};
use super::rebalancing::{MODE, MODES, PLAN};
use super::topic_config::{InvalidConfig, Kind, Valid, Value, parse};
use super::transport_rules::{RAFT_TRANSPORT, REPLICATION_TRANSPORT};
use crate::security::SUPER_USERS;

/// One configuration.
#[derive(Clone, Copy, Debug)]
pub struct DynamicBrokerConfigDef {
    pub name: &'static str,
    pub role: Role,
    pub kind: Kind,
    /// Kafka's default.
    pub default: &'static str,
    pub valid: Valid,
    /// The key of the configuration file whose value is reported until another one is set.
    pub key: Option<&'static str>,
    pub documentation: &'static str,
}

impl DynamicBrokerConfigDef {
    pub fn parse(&self, text: &str) -> Result<Value, InvalidConfig> {
        parse(self.name, self.kind, self.valid, text)
    }

    /// Whether all brokers must have the same value.
    pub fn is_cluster_wide(&self) -> bool {
        !matches!(self.role, Role::Setting | Role::ReplicaSetting)
    }
}

/// Kafka's values for "no limit", by type.
const LONG_MAX: &str = "9223372036854775807";
const INT_MAX: &str = "2147483647";
const DOUBLE_MAX: &str = "1.7976931348623157E308";

/// A setting that Kafka's tools change, but that this broker does not need. The documentation says why.
const fn without_effect(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    valid: Valid,
    documentation: &'static str,
) -> DynamicBrokerConfigDef {
    DynamicBrokerConfigDef { name, role: Role::Setting, kind, default, valid, key: None, documentation }
}

/// Sorted by name.
pub static DYNAMIC_BROKER_CONFIGS: &[DynamicBrokerConfigDef] = &[
    without_effect(
        "background.threads",
        Kind::Int,
        "10",
        Valid::AtLeast(1),
        "Has no effect: the broker has no such threads. node.worker_threads sets how many serve requests.",
    ),
    DynamicBrokerConfigDef {
        name: DRAIN,
        key: None,
        role: Role::Goal,
        kind: Kind::List,
        default: "",
        valid: Valid::NodeIds,
        documentation: "The nodes that the controller empties, and removes from the cluster when they have stopped. \
                        `chronik cluster drain` sets it. For all brokers only.",
    },
    DynamicBrokerConfigDef {
        name: MIN_REPLICAS,
        key: None,
        role: Role::Goal,
        kind: Kind::Int,
        default: "1",
        valid: Valid::Between(1, i16::MAX as i64),
        documentation: "The fewest replicas of a new topic. A request for fewer is refused, and a lower \
                        topics.default_replication_factor is raised. For all brokers only.",
    },
    DynamicBrokerConfigDef {
        name: DISK_PERCENT,
        key: None,
        role: Role::KeptSetting,
        kind: Kind::Int,
        default: "85",
        valid: Valid::Between(1, 100),
        documentation: "How full the copies of `chronik cluster drain`, `chronik cluster rebalance` and `chronik topic \
                        replicas` may make a disk, in percent. 100 means no limit. For all brokers only.",
    },
    DynamicBrokerConfigDef {
        name: MOVE_RATE,
        key: None,
        role: Role::KeptSetting,
        kind: Kind::Long,
        default: "104857600",
        valid: Valid::AtLeast(1),
        documentation: "The bytes a second that a broker sends, and receives, for drains, rebalances and `chronik \
                        topic replicas`. It rises to twice the write rate of the moving partitions. For all brokers \
                        only.",
    },
    DynamicBrokerConfigDef {
        name: RAFT_TRANSPORT,
        key: None,
        role: Role::Goal,
        kind: Kind::String,
        default: "",
        valid: Valid::TransportRules,
        documentation: "The transport for metadata between nodes, instead of raft.transport, such as quic or \
                        tcp,between-racks=quic. `chronik cluster transport` sets it. For all brokers only.",
    },
    DynamicBrokerConfigDef {
        name: MODE,
        key: None,
        role: Role::KeptSetting,
        kind: Kind::String,
        default: "leaders",
        valid: Valid::OneOf(MODES),
        documentation: "What the controller balances by itself, instead of cluster.rebalance: off, leaders or auto. For all \
                        brokers only.",
    },
    DynamicBrokerConfigDef {
        name: PLAN,
        key: None,
        role: Role::Private,
        kind: Kind::String,
        default: "",
        valid: Valid::Any,
        documentation: "The steps of the running rebalance. `chronik cluster rebalance --execute` and the controller set it, \
                        and the controller removes it. For all brokers only.",
    },
    DynamicBrokerConfigDef {
        name: REPLICATION_TRANSPORT,
        key: None,
        role: Role::Goal,
        kind: Kind::String,
        default: "",
        valid: Valid::TransportRules,
        documentation: "The transport for records between nodes, instead of replication.transport, such as quic or \
                        tcp,between-racks=quic. `chronik cluster transport` sets it. For all brokers only.",
    },
    DynamicBrokerConfigDef {
        name: CORDONED,
        key: None,
        role: Role::ReplicaSetting,
        kind: Kind::List,
        default: "",
        valid: Valid::Any,
        documentation: "The paths of disks that get no new replicas, or * for all. A broker without another disk gets \
                        no new partitions, and no replicas from reassignments and rebalances. For one broker only.",
    },
    DynamicBrokerConfigDef {
        name: DEFAULT_REPLICAS,
        key: Some("topics.default_replication_factor"),
        role: Role::Goal,
        kind: Kind::Int,
        default: "1",
        valid: Valid::Between(1, i16::MAX as i64),
        documentation: "Replicas of a topic whose creator leaves their number to the broker, instead of \
                        topics.default_replication_factor. Internal topics get at least as many. Without both, a topic gets \
                        three, or one for each node of a smaller cluster. For all brokers only.",
    },
    DynamicBrokerConfigDef {
        name: "follower.replication.throttled.rate",
        key: None,
        role: Role::Setting,
        kind: Kind::Long,
        default: LONG_MAX,
        valid: Valid::AtLeast(0),
        documentation: "How many bytes a second this broker takes from leaders for replicas that are not in sync and that \
                        their topics name in follower.replication.throttled.replicas.",
    },
    DynamicBrokerConfigDef {
        name: "leader.replication.throttled.rate",
        key: None,
        role: Role::Setting,
        kind: Kind::Long,
        default: LONG_MAX,
        valid: Valid::AtLeast(0),
        documentation: "How many bytes a second this broker sends to replicas that are not in sync, of partitions that \
                        their topics name with it in leader.replication.throttled.replicas.",
    },
    without_effect(
        "log.cleaner.backoff.ms",
        Kind::Long,
        "15000",
        Valid::AtLeast(0),
        "Has no effect: the broker chooses when it looks for logs to compact.",
    ),
    DynamicBrokerConfigDef {
        name: "log.cleaner.dedupe.buffer.size",
        key: Some("limits.compaction_memory_bytes"),
        role: Role::Setting,
        kind: Kind::Long,
        default: "134217728",
        valid: Valid::AtLeast(1 << 20),
        documentation: "How much memory a compaction may use for keys, in bytes; 20 bytes a key, whatever its length. If a log has \
                        more keys, it is compacted in several passes.",
    },
    without_effect(
        "log.cleaner.io.buffer.load.factor",
        Kind::Double,
        "0.9",
        Valid::Any,
        "Has no effect: log.cleaner.dedupe.buffer.size limits all memory of a compaction.",
    ),
    without_effect(
        "log.cleaner.io.buffer.size",
        Kind::Int,
        "524288",
        Valid::AtLeast(0),
        "Has no effect: log.cleaner.dedupe.buffer.size limits all memory of a compaction.",
    ),
    DynamicBrokerConfigDef {
        name: "log.cleaner.io.max.bytes.per.second",
        key: Some("limits.compaction_bytes_per_second"),
        role: Role::Setting,
        kind: Kind::Double,
        default: DOUBLE_MAX,
        valid: Valid::Any,
        documentation: "How many bytes a second compaction reads and writes at most, in total.",
    },
    without_effect(
        "log.cleaner.threads",
        Kind::Int,
        "1",
        Valid::AtLeast(1),
        "Has no effect: the broker chooses how many logs it compacts at a time.",
    ),
    DynamicBrokerConfigDef {
        name: "max.connection.creation.rate",
        key: Some("limits.connections_per_second"),
        role: Role::Setting,
        kind: Kind::Int,
        default: INT_MAX,
        valid: Valid::AtLeast(1),
        documentation: "How many client connections a second are accepted. More wait.",
    },
    DynamicBrokerConfigDef {
        name: "max.connections",
        key: Some("limits.connections"),
        role: Role::Setting,
        kind: Kind::Int,
        default: INT_MAX,
        // With 0, no client could connect to change it back.
        valid: Valid::AtLeast(1),
        documentation: "How many client connections may be open. More are closed as they come in; those that are open stay.",
    },
    DynamicBrokerConfigDef {
        name: "max.connections.per.ip",
        key: Some("limits.connections_per_ip"),
        role: Role::Setting,
        kind: Kind::Int,
        default: INT_MAX,
        valid: Valid::AtLeast(1),
        documentation: "How many client connections one address may have open. More are closed as they come in; those that are \
                        open stay.",
    },
    without_effect(
        "num.recovery.threads.per.data.dir",
        Kind::Int,
        "2",
        Valid::AtLeast(1),
        "Has no effect: the broker chooses how many logs it opens at a time.",
    ),
    DynamicBrokerConfigDef {
        name: "producer.id.expiration.ms",
        key: Some("limits.producer_id_expiration_ms"),
        role: Role::Setting,
        kind: Kind::Int,
        default: "86400000",
        valid: Valid::AtLeast(1),
        documentation: "After how many milliseconds without a write an idempotent producer is forgotten.",
    },
    DynamicBrokerConfigDef {
        name: DISK_MOVE_RATE,
        key: None,
        role: Role::Setting,
        kind: Kind::Long,
        default: LONG_MAX,
        valid: Valid::AtLeast(0),
        documentation: "How many bytes a second this broker copies between its disks. While it is not set, \
                        storage.move_bytes_per_second applies.",
    },
    DynamicBrokerConfigDef {
        name: SUPER_USERS,
        key: Some("authorization.super_users"),
        role: Role::KeptSetting,
        kind: Kind::String,
        default: "",
        valid: Valid::Principals,
        documentation: "Users who may do everything, besides those in the configuration files, such as User:alice;User:bob. For all \
                        brokers only.",
    },
];

/// Finds a definition by name.
pub fn definition(name: &str) -> Option<&'static DynamicBrokerConfigDef> {
    DYNAMIC_BROKER_CONFIGS.binary_search_by(|def| def.name.cmp(name)).ok().map(|at| &DYNAMIC_BROKER_CONFIGS[at])
}

/// The values that were set for one broker at run time. `None` if there is no value, or one that this release cannot
/// parse because a later one has accepted it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DynamicBrokerConfig {
    /// Bytes per second; `None`: no limit.
    pub leader_throttled_rate: Option<u64>,
    pub follower_throttled_rate: Option<u64>,
    pub connections_max: Option<usize>,
    pub connections_per_ip_max: Option<usize>,
    pub connections_per_second_max: Option<usize>,
    pub producer_id_expiration_ms: Option<i64>,
    pub compaction_memory_bytes: Option<u64>,
    /// The outer `None`: not set. The inner one: no limit.
    pub compaction_rate: Option<Option<u64>>,
}

impl DynamicBrokerConfig {
    /// `text_of` returns the value that was set, if any.
    pub fn resolve(text_of: impl Fn(&DynamicBrokerConfigDef) -> Option<String>) -> Self {
        let value = |name: &str| {
            let def = definition(name)?;
            def.parse(&text_of(def)?).ok()
        };
        let number = |name: &str| value(name).map(|value| value.as_i64());
        let rate = |name: &str| number(name).filter(|rate| *rate < i64::MAX).and_then(|rate| u64::try_from(rate).ok());
        let count = |name: &str| number(name).and_then(|count| usize::try_from(count).ok());
        Self {
            leader_throttled_rate: rate("leader.replication.throttled.rate"),
            follower_throttled_rate: rate("follower.replication.throttled.rate"),
            connections_max: count("max.connections"),
            connections_per_ip_max: count("max.connections.per.ip"),
            connections_per_second_max: count("max.connection.creation.rate"),
            producer_id_expiration_ms: number("producer.id.expiration.ms"),
            compaction_memory_bytes: number("log.cleaner.dedupe.buffer.size")
                .and_then(|bytes| u64::try_from(bytes).ok()),
            // A rate that no disk reaches is no limit. The conversion saturates.
            compaction_rate: value("log.cleaner.io.max.bytes.per.second")
                .map(|value| value.as_f64())
                .map(|rate| (rate < u64::MAX as f64).then_some((rate as u64).max(1))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{broker_config, topic_config};
    use super::*;

    #[test]
    fn the_table_is_sorted_and_contains_no_other_configurations() {
        assert!(DYNAMIC_BROKER_CONFIGS.is_sorted_by_key(|def| def.name), "required by binary search");
        for def in DYNAMIC_BROKER_CONFIGS {
            assert!(def.parse(def.default).is_ok(), "{}", def.name);
            assert!(broker_config::definition(def.name).is_none(), "{}", def.name);
            assert!(topic_config::definition_by_synonym(def.name).is_none(), "{}", def.name);
            assert!(def.documentation.ends_with('.'), "{}", def.name);
        }
    }

    #[test]
    fn values_are_parsed() {
        assert_eq!(DynamicBrokerConfig::resolve(|_| None), DynamicBrokerConfig::default());
        let config = DynamicBrokerConfig::resolve(|def| match def.name {
            "leader.replication.throttled.rate" => Some(" 1000 ".into()),
            "follower.replication.throttled.rate" => Some(LONG_MAX.into()),
            "max.connections" => Some("7".into()),
            "log.cleaner.io.max.bytes.per.second" => Some("1e6".into()),
            _ => Some("a value of a later release".into()),
        });
        let expected = DynamicBrokerConfig {
            leader_throttled_rate: Some(1_000),
            connections_max: Some(7),
            compaction_rate: Some(Some(1_000_000)),
            ..DynamicBrokerConfig::default()
        };
        assert_eq!(config, expected);
        assert!(definition("leader.replication.throttled.rate").expect("there").parse("-1").is_err());
        let by_default = DynamicBrokerConfig::resolve(|def| Some(def.default.to_owned()));
        assert_eq!((by_default.compaction_rate, by_default.compaction_memory_bytes), (Some(None), Some(128 << 20)));
    }
}
