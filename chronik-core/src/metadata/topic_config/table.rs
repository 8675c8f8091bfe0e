//! The declarations of all topic configurations: those of Kafka 4.4, and those of this project, which begin with
//! `chronik.`.
//!
//! Names, types, defaults, limits and synonyms are those of Kafka's `TopicConfig`, `LogConfig` and
//! `ServerTopicConfigSynonyms`. The documentation describes the effect *in this broker*. Settings without an effect are
//! accepted as well, because tools set them. Their documentation says "Has no effect" and the reason.

use super::InvalidConfig;
use super::schemas::{CONTEXT, KEY, LEVELS, MODE, STRATEGIES, VALUE};
use super::value::{Kind, Valid, Value};
use super::via::REPLICATION_VIA;
use crate::metadata::config_roles::Role;
use crate::metadata::guards::DELETE_PROTECTION;
use crate::metadata::leader_racks::LEADER_RACKS;

/// A broker configuration that sets the default of a topic configuration, with its unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Synonym {
    pub name: &'static str,
    pub unit: Unit,
}

/// The unit of a synonym.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Same,
    Minutes,
    Hours,
}

impl Unit {
    /// The factor from this unit to that of the topic configuration.
    pub fn milliseconds(self) -> i64 {
        match self {
            Unit::Same => 1,
            Unit::Minutes => 60_000,
            Unit::Hours => 3_600_000,
        }
    }
}

/// One configuration.
#[derive(Clone, Copy, Debug)]
pub struct TopicConfigDef {
    pub name: &'static str,
    pub role: Role,
    pub kind: Kind,
    pub default: &'static str,
    pub valid: Valid,
    /// The first one can be changed at run time.
    pub synonyms: &'static [Synonym],
    pub documentation: &'static str,
    /// Accepted, but only listed if it is set. Kafka has such configurations for tests.
    pub internal: bool,
    /// Read-only for tools, and changed only by the rules of [`crate::metadata::second_engine`].
    pub fixed: bool,
    /// The default must be the same on all brokers and cannot be set for a single one.
    pub cluster_wide: bool,
    /// The key of the configuration file that sets the default.
    pub key: Option<&'static str>,
}

impl TopicConfigDef {
    pub fn parse(&self, text: &str) -> Result<Value, InvalidConfig> {
        super::parse(self.name, self.kind, self.valid, text)
    }

    const fn with_key(self, key: &'static str) -> Self {
        Self { key: Some(key), ..self }
    }

    const fn with_role(self, role: Role) -> Self {
        Self { role, ..self }
    }

    /// The broker configuration that changes and reports the default.
    pub fn synonym(&self) -> Option<&'static str> {
        self.synonyms.first().map(|synonym| synonym.name)
    }

    /// The broker configuration that has the default value in Kafka: for example `log.retention.hours` = 168, while
    /// `log.retention.ms` is not set.
    pub fn default_synonym(&self) -> Option<(&'static str, String)> {
        let synonym = self.synonyms.last()?;
        let factor = synonym.unit.milliseconds();
        let value = match self.parse(self.default) {
            Ok(Value::Number(number)) if factor > 1 => (number / factor).to_string(),
            _ => self.default.to_owned(),
        };
        Some((synonym.name, value))
    }
}

/// Finds a definition by the name of the topic configuration.
pub fn definition(name: &str) -> Option<&'static TopicConfigDef> {
    TOPIC_CONFIGS.binary_search_by(|def| def.name.cmp(name)).ok().map(|at| &TOPIC_CONFIGS[at])
}

/// Finds a definition by the broker configuration that sets its default at run time.
pub fn definition_by_synonym(broker_name: &str) -> Option<&'static TopicConfigDef> {
    TOPIC_CONFIGS.iter().find(|def| def.synonym() == Some(broker_name))
}

const fn same(name: &'static str) -> Synonym {
    Synonym { name, unit: Unit::Same }
}

const fn hours(name: &'static str) -> Synonym {
    Synonym { name, unit: Unit::Hours }
}

const fn minutes(name: &'static str) -> Synonym {
    Synonym { name, unit: Unit::Minutes }
}

const fn def(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    valid: Valid,
    synonyms: &'static [Synonym],
    documentation: &'static str,
) -> TopicConfigDef {
    let (role, internal, fixed, cluster_wide) = (Role::Setting, false, false, false);
    TopicConfigDef {
        name,
        role,
        kind,
        default,
        valid,
        synonyms,
        documentation,
        internal,
        fixed,
        cluster_wide,
        key: None,
    }
}

/// A configuration of Confluent's brokers. Tools that write back all listed values must not get its default, which may contradict
/// one of this project.
const fn confluent(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    valid: Valid,
    documentation: &'static str,
) -> TopicConfigDef {
    TopicConfigDef { internal: true, ..def(name, kind, default, valid, &[], documentation) }
}

const LONG_MAX: &str = "9223372036854775807";

/// The name of a topic configuration and of the broker configuration with its default.
pub const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
pub const COMPACT_REQUEST: &str = "chronik.compact.request";

/// Sorted by name.
pub static TOPIC_CONFIGS: &[TopicConfigDef] = &[
    def(
        COMPACT_REQUEST,
        Kind::Long,
        "0",
        Valid::Any,
        &[],
        "A request to compact the topic now: each new value makes every replica compact all committed records once, whatever \
         min.cleanable.dirty.ratio says. `chronik topic compact` sets it. Applies where cleanup.policy contains 'compact'.",
    )
    .with_role(Role::Private),
    TopicConfigDef {
        role: Role::KeptSetting,
        internal: true,
        ..def(DELETE_PROTECTION, Kind::Boolean, "false", Valid::Any, &[], "Whether the topic's deletion is refused.")
    },
    TopicConfigDef {
        cluster_wide: true,
        ..def(
            "chronik.durability",
            Kind::String,
            "fsync",
            Valid::OneOf(&["fsync", "replicated"]),
            &[same("chronik.durability")],
            "What a record must have reached before it counts as committed: 'fsync' the disks of all in-sync replicas, \
             'replicated' their operating systems, as in Kafka.",
        )
        .with_key("topics.durability")
    },
    def(
        KEY.level,
        Kind::String,
        "none",
        Valid::OneOf(LEVELS),
        &[],
        "Like chronik.value.schema.validation, for keys.",
    ),
    TopicConfigDef {
        role: Role::Goal,
        cluster_wide: true,
        ..def(
            LEADER_RACKS,
            Kind::List,
            "",
            Valid::Any,
            &[same(LEADER_RACKS)],
            "The racks whose replicas lead the topic's partitions, as values of node.rack. Other replicas lead while these \
             cannot.",
        )
    },
    TopicConfigDef {
        role: Role::Goal,
        internal: true,
        ..def(
            "chronik.replicas",
            Kind::Int,
            "1",
            Valid::Between(1, i16::MAX as i64),
            &[],
            "A request to add replicas until each partition has this many. The controller removes it then. `chronik topic \
             replicas` sets it, and a new topic has it while it lacks replicas of the default.",
        )
    },
    TopicConfigDef {
        role: Role::ReplicaSetting,
        internal: true,
        ..def(
            REPLICATION_VIA,
            Kind::String,
            "link",
            Valid::OneOf(&["link", "store"]),
            &[],
            "How records reach in-sync followers in other racks: over the 'link' between the nodes, or through the object 'store' \
             of remote.url, which is slower and avoids traffic between the racks.",
        )
    },
    def(
        MODE,
        Kind::String,
        "refuse",
        Valid::OneOf(&["refuse", "count"]),
        &[],
        "What happens to a batch with a record that fails the validation of schemas: 'refuse' answers INVALID_RECORD, 'count' \
         stores it and only counts the record.",
    ),
    TopicConfigDef {
        role: Role::Goal,
        fixed: true,
        ..def(
            "chronik.storage",
            Kind::String,
            "segment",
            Valid::EngineName,
            // The configuration file only affects new topics, because the value is stored with each topic.
            &[],
            "The topic's storage engine: 'segment', 'memory', or the configured name of a plug-in. It is chosen at the \
             topic's creation. Only `chronik topic move-storage` changes it.",
        )
    },
    TopicConfigDef {
        role: Role::Goal,
        fixed: true,
        internal: true,
        ..def(
            "chronik.storage.move",
            Kind::String,
            "",
            Valid::Any,
            &[],
            "The two storage engines that keep the topic's records during a move. `chronik topic move-storage` sets it.",
        )
    },
    TopicConfigDef {
        role: Role::Goal,
        fixed: true,
        internal: true,
        ..def(
            "chronik.storage.shadow",
            Kind::String,
            "",
            Valid::Any,
            &[],
            "The storage engine that receives a copy of the topic's records for a test. `chronik topic shadow` sets it.",
        )
    },
    TopicConfigDef {
        cluster_wide: true,
        ..def(
            "chronik.undo.ms",
            Kind::Long,
            "86400000",
            Valid::AtLeast(0),
            &[same("chronik.undo.ms")],
            "For how long `chronik topic restore` can undo the deletion of the topic, or a lower retention. A disk that needs the \
             space ends this earlier. With 0, both are final at once.",
        )
        .with_key("topics.undo_ms")
    },
    def(
        "chronik.validation",
        Kind::String,
        "records",
        Valid::OneOf(&["header", "records", "full"]),
        &[same("chronik.validation")],
        "How produced compressed batches are checked. 'records' checks each record and corrects offset deltas, as \
         Kafka does. 'full' refuses wrong deltas. 'header' checks only checksum and header, so it may store unreadable \
         batches.",
    ),
    def(
        VALUE.level,
        Kind::String,
        "none",
        Valid::OneOf(LEVELS),
        &[],
        "How values are validated against the schema registry: with 'id', a value must have the id of a schema in the topic's \
         subject; with 'full', it must also match that schema. Null is always valid.",
    ),
    def(
        "cleanup.policy",
        Kind::List,
        "delete",
        Valid::Subset(&["compact", "delete"]),
        &[same("log.cleanup.policy")],
        "'delete' drops segments beyond the retention time or size. 'compact' keeps the last record of each key, and \
         refuses records without a key. With neither, all records are kept.",
    )
    .with_key("topics.cleanup_policy"),
    def(
        "compression.gzip.level",
        Kind::Int,
        "-1",
        Valid::Level(1, 9),
        &[same("compression.gzip.level")],
        "The level at which the broker compresses where compression.type is gzip; -1 leaves it to the codec.",
    ),
    def(
        "compression.lz4.level",
        Kind::Int,
        "9",
        Valid::Between(1, 17),
        &[same("compression.lz4.level")],
        "The level at which Kafka compresses where compression.type is lz4. Has no effect: this broker has one level for lz4.",
    ),
    def(
        "compression.type",
        Kind::String,
        "producer",
        Valid::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]),
        &[same("compression.type")],
        "How batches are stored: 'producer' keeps them as they were sent, 'uncompressed' or a codec's name rewrites those \
         that differ.",
    )
    .with_key("topics.compression_type"),
    def(
        "compression.zstd.level",
        Kind::Int,
        "3",
        Valid::Between(-131_072, 22),
        &[same("compression.zstd.level")],
        "The level at which the broker compresses where compression.type is zstd.",
    ),
    confluent(KEY.switch, Kind::Boolean, "false", Valid::Any, "Like confluent.value.schema.validation, for keys."),
    confluent(
        KEY.strategy,
        Kind::String,
        "TopicNameStrategy",
        Valid::OneOf(STRATEGIES),
        "Like confluent.value.subject.name.strategy, for keys.",
    ),
    confluent(CONTEXT, Kind::String, "default", Valid::Any, "The context of the subjects that validation uses."),
    confluent(VALUE.switch, Kind::Boolean, "false", Valid::Any, "Whether chronik.value.schema.validation is at least 'id'."),
    confluent(
        VALUE.strategy,
        Kind::String,
        "TopicNameStrategy",
        Valid::OneOf(STRATEGIES),
        "The subject that the schema of a value must belong to: TOPIC-value, the name of its record, or TOPIC- and that name.",
    ),
    def(
        "delete.retention.ms",
        Kind::Long,
        "86400000",
        Valid::AtLeast(0),
        &[same("log.cleaner.delete.retention.ms")],
        "How long a compacted topic keeps the tombstone of a deleted key after it was first compacted, in milliseconds. A consumer \
         that takes longer to read the topic from its start may miss deletions.",
    ),
    def(
        "errors.deadletterqueue.group.enable",
        Kind::Boolean,
        "false",
        Valid::Any,
        &[],
        "Whether share groups may use the topic as their dead-letter topic.",
    ),
    def(
        "file.delete.delay.ms",
        Kind::Long,
        "60000",
        Valid::AtLeast(0),
        &[same("log.segment.delete.delay.ms")],
        "How long the file of a dropped segment stays on disk, in milliseconds. Has no effect: it is deleted at once, and reads \
         that have begun still finish.",
    ),
    def(
        "flush.messages",
        Kind::Long,
        LONG_MAX,
        Valid::AtLeast(1),
        &[same("log.flush.interval.messages")],
        "A replica syncs after this many records. The last of them is acknowledged, and counts as replicated, only \
         after the sync. With 1 or chronik.durability=fsync, every record is synced.",
    ),
    def(
        "flush.ms",
        Kind::Long,
        LONG_MAX,
        Valid::AtLeast(0),
        &[same("log.flush.interval.ms"), same("log.flush.scheduler.interval.ms")],
        "How many milliseconds a written record may stay unsynced; then its log is synced. No acknowledgement waits for that. \
         chronik.durability=fsync syncs all records at once, whatever is set here.",
    ),
    def(
        "follower.replication.throttled.replicas",
        Kind::List,
        "",
        Valid::ThrottledReplicas,
        &[],
        "Replicas whose replication is throttled at the follower: a list of [partition]:[broker], or '*' for all.",
    )
    .with_role(Role::ReplicaSetting),
    def(
        "index.interval.bytes",
        Kind::Int,
        "4096",
        Valid::AtLeast(0),
        &[same("log.index.interval.bytes")],
        "How many bytes of records lie between two entries of a segment's offset index. Has no effect: the storage engine \
         chooses the distance.",
    ),
    TopicConfigDef {
        internal: true,
        ..def(
            "internal.segment.bytes",
            Kind::Int,
            "1073741824",
            Valid::AtLeast(1),
            &[],
            "Overrides segment.bytes without its lower bound. For tests.",
        )
    },
    def(
        "leader.replication.throttled.replicas",
        Kind::List,
        "",
        Valid::ThrottledReplicas,
        &[],
        "Replicas whose replication is throttled at the leader: a list of [partition]:[broker], or '*' for all.",
    )
    .with_role(Role::ReplicaSetting),
    def(
        "local.retention.bytes",
        Kind::Long,
        "-2",
        Valid::AtLeast(-2),
        &[same("log.local.retention.bytes")],
        "How many bytes a partition with remote.storage.enable keeps on local disks. Only uploaded records are removed. -2 means \
         retention.bytes.",
    ),
    def(
        "local.retention.ms",
        Kind::Long,
        "-2",
        Valid::AtLeast(-2),
        &[same("log.local.retention.ms")],
        "How many milliseconds a partition with remote.storage.enable keeps records on local disks. Only uploaded records are \
         removed. -2 means retention.ms.",
    ),
    def(
        "max.compaction.lag.ms",
        Kind::Long,
        LONG_MAX,
        Valid::AtLeast(1),
        &[same("log.cleaner.max.compaction.lag.ms")],
        "After how many milliseconds a record of a compacted topic is compacted, whatever min.cleanable.dirty.ratio says. \
         Segments are rolled after this time, too.",
    ),
    def(
        "max.decompressed.message.bytes",
        Kind::Int,
        // The maximum length of a Java array.
        "2147483639",
        Valid::Between(1, 2_147_483_639),
        &[same("max.decompressed.message.bytes")],
        "The largest record that is accepted in a compressed batch, in bytes after decompression. Not applied where \
         chronik.validation is 'header'.",
    ),
    def(
        "max.message.bytes",
        Kind::Int,
        "1048588",
        Valid::AtLeast(0),
        &[same("message.max.bytes")],
        "The largest record batch that is accepted, in bytes as sent, compressed or not.",
    )
    .with_key("topics.max_message_bytes"),
    def(
        "message.timestamp.after.max.ms",
        Kind::Long,
        "3600000",
        Valid::AtLeast(0),
        &[same("log.message.timestamp.after.max.ms")],
        "How far, in milliseconds, a record's timestamp may lie after the broker's clock. Not applied to LogAppendTime.",
    )
    .with_key("topics.message_timestamp_after_max_ms"),
    def(
        "message.timestamp.before.max.ms",
        Kind::Long,
        LONG_MAX,
        Valid::AtLeast(0),
        &[same("log.message.timestamp.before.max.ms")],
        "How far, in milliseconds, a record's timestamp may lie before the broker's clock. Not applied to LogAppendTime.",
    )
    .with_key("topics.message_timestamp_before_max_ms"),
    def(
        "message.timestamp.type",
        Kind::String,
        "CreateTime",
        Valid::OneOf(&["CreateTime", "LogAppendTime"]),
        &[same("log.message.timestamp.type")],
        "Whose clock a record's timestamp comes from: the producer's (CreateTime) or the broker's (LogAppendTime).",
    )
    .with_key("topics.message_timestamp_type"),
    def(
        "min.cleanable.dirty.ratio",
        Kind::Double,
        "0.5",
        Valid::Fraction,
        &[same("log.cleaner.min.cleanable.ratio")],
        "Which part of a log must be uncompacted before it is compacted again, from 0 to 1. A lower value saves space and \
         costs more reading and writing.",
    ),
    def(
        "min.compaction.lag.ms",
        Kind::Long,
        "0",
        Valid::AtLeast(0),
        &[same("log.cleaner.min.compaction.lag.ms")],
        "The shortest time a record of a compacted topic stays uncompacted, in milliseconds.",
    ),
    TopicConfigDef {
        cluster_wide: true,
        ..def(
            MIN_INSYNC_REPLICAS,
            Kind::Int,
            "1",
            Valid::AtLeast(1),
            &[same(MIN_INSYNC_REPLICAS)],
            "How many in-sync replicas a partition must have for acks=all to be accepted and for records to become committed. \
             Unless it is configured, it is 2 for a partition with three or more replicas.",
        )
        .with_key("topics.min_insync_replicas")
    },
    def(
        "preallocate",
        Kind::Boolean,
        "false",
        Valid::Any,
        &[same("log.preallocate")],
        "Whether a new segment's file is given its full size at once. Has no effect: the storage engine reserves space as it is \
         needed.",
    ),
    def(
        "remote.copy.lag.bytes",
        Kind::Long,
        "-1",
        Valid::AtLeast(-1),
        &[same("log.remote.copy.lag.bytes")],
        "A sealed segment is uploaded when this many bytes follow it, or after remote.copy.lag.ms. -1 means \
         local.retention.bytes.",
    ),
    def(
        "remote.copy.lag.ms",
        Kind::Long,
        "0",
        Valid::AtLeast(-1),
        &[same("log.remote.copy.lag.ms")],
        "A sealed segment is uploaded when its newest record is this old, or after remote.copy.lag.bytes. -1 means \
         local.retention.ms.",
    ),
    def(
        "remote.log.copy.disable",
        Kind::Boolean,
        "false",
        Valid::Any,
        &[],
        "Whether uploads are stopped. Uploaded records can still be read, and expire as before.",
    ),
    def(
        "remote.log.delete.on.disable",
        Kind::Boolean,
        "false",
        Valid::Any,
        &[],
        "Whether remote.storage.enable may be turned off, which deletes the records that are only in the object store.",
    ),
    def(
        "remote.storage.enable",
        Kind::Boolean,
        "false",
        Valid::Any,
        &[],
        "Whether sealed segments are uploaded to the object store of remote.url. Clients read them as before.",
    ),
    def(
        "retention.bytes",
        Kind::Long,
        "-1",
        Valid::Any,
        &[same("log.retention.bytes")],
        "How large a partition may grow before its oldest segments are dropped, in bytes; -1 means no limit. Applies where \
         cleanup.policy contains 'delete'.",
    )
    .with_key("topics.retention_bytes"),
    def(
        "retention.ms",
        Kind::Long,
        "604800000",
        Valid::AtLeast(-1),
        &[same("log.retention.ms"), minutes("log.retention.minutes"), hours("log.retention.hours")],
        "How long records are kept, in milliseconds; -1 means forever. Applies where cleanup.policy contains 'delete'.",
    )
    .with_key("topics.retention_ms"),
    def(
        "segment.bytes",
        Kind::Int,
        "1073741824",
        Valid::AtLeast(1_048_576),
        &[same("log.segment.bytes")],
        "The size at which a partition's log begins another segment, in bytes; whole segments are what retention drops.",
    )
    .with_key("topics.segment_bytes"),
    def(
        "segment.index.bytes",
        Kind::Int,
        "10485760",
        Valid::AtLeast(4),
        &[same("log.index.size.max.bytes")],
        "The size an index may grow to, in bytes. Has no effect: indexes grow with their segments.",
    ),
    def(
        "segment.jitter.ms",
        Kind::Long,
        "0",
        Valid::AtLeast(0),
        &[same("log.roll.jitter.ms"), hours("log.roll.jitter.hours")],
        "By how many milliseconds at most a segment is rolled earlier than segment.ms says, so that not all partitions roll at \
         once. Each segment has its own share of it.",
    ),
    def(
        "segment.ms",
        Kind::Long,
        "604800000",
        Valid::AtLeast(1),
        &[same("log.roll.ms"), hours("log.roll.hours")],
        "How many milliseconds after its first record a segment is rolled even if it is not full, whatever the cleanup.policy.",
    )
    .with_key("topics.segment_ms"),
    def(
        "unclean.leader.election.enable",
        Kind::Boolean,
        "false",
        Valid::Any,
        &[same("unclean.leader.election.enable")],
        "Whether a replica that is not in sync may become leader when no other is left, at the price of lost records. Where it \
         is set for one broker, it counts while that broker is the controller, as in Kafka.",
    ),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_all_defaults_are_valid() {
        assert!(TOPIC_CONFIGS.is_sorted_by_key(|def| def.name), "required by binary search");
        for def in TOPIC_CONFIGS {
            def.parse(def.default).unwrap_or_else(|why| panic!("{}: {why}", def.name));
            assert!(def.documentation.ends_with('.'), "{}", def.name);
        }
    }

    #[test]
    fn all_topic_configs_of_kafka_4_4_are_declared() {
        let kafka = "cleanup.policy compression.gzip.level compression.lz4.level compression.type compression.zstd.level \
             delete.retention.ms errors.deadletterqueue.group.enable \
             file.delete.delay.ms flush.messages flush.ms follower.replication.throttled.replicas \
             index.interval.bytes leader.replication.throttled.replicas local.retention.bytes local.retention.ms \
             max.compaction.lag.ms max.decompressed.message.bytes max.message.bytes \
             message.timestamp.after.max.ms message.timestamp.before.max.ms \
             message.timestamp.type min.cleanable.dirty.ratio min.compaction.lag.ms min.insync.replicas preallocate \
             remote.copy.lag.bytes remote.copy.lag.ms \
             remote.log.copy.disable remote.log.delete.on.disable remote.storage.enable retention.bytes retention.ms \
             segment.bytes segment.index.bytes segment.jitter.ms segment.ms unclean.leader.election.enable";
        let ours: Vec<_> = TOPIC_CONFIGS
            .iter()
            .filter(|def| !def.internal && !def.name.starts_with("chronik."))
            .map(|def| def.name)
            .collect();
        assert_eq!(ours, kafka.split_whitespace().collect::<Vec<_>>());
    }

    #[test]
    fn settings_without_effect_are_documented_as_such() {
        let without = "compression.lz4.level file.delete.delay.ms index.interval.bytes preallocate segment.index.bytes";
        let says = |def: &&TopicConfigDef| def.documentation.contains("Has no effect: ");
        let ours: Vec<_> = TOPIC_CONFIGS.iter().filter(says).map(|def| def.name).collect();
        assert_eq!(ours, without.split_whitespace().collect::<Vec<_>>());
    }

    #[test]
    fn default_synonyms_match_kafka() {
        let of = |name: &str| definition(name).and_then(|def| def.default_synonym());
        assert_eq!(of("retention.ms"), Some(("log.retention.hours", "168".into())));
        assert_eq!(of("segment.jitter.ms"), Some(("log.roll.jitter.hours", "0".into())));
        assert_eq!(of("flush.ms"), Some(("log.flush.scheduler.interval.ms", LONG_MAX.into())));
        assert_eq!(of("max.message.bytes"), Some(("message.max.bytes", "1048588".into())));
        assert_eq!(of("remote.storage.enable"), None);
    }

    #[test]
    fn values_are_validated_by_type_and_limits() {
        let refused =
            |name: &str, text: &str| definition(name).expect("in the table").parse(text).expect_err(text).to_string();
        assert_eq!(
            refused("retention.ms", "soon"),
            "Invalid value soon for configuration retention.ms: Not a number of type LONG"
        );
        assert_eq!(
            refused("retention.ms", "-2"),
            "Invalid value -2 for configuration retention.ms: Value must be at least -1"
        );
        assert!(refused("max.message.bytes", "2147483648").contains("INT"));
        assert!(refused("compression.type", "brotli").contains("zstd, lz4"));
        assert!(refused("cleanup.policy", "delete,archive").contains("'archive'"));
        assert!(refused("preallocate", "yes").contains("true or false"));
        assert!(refused("min.cleanable.dirty.ratio", "1.5").contains("between 0 and 1"));
        assert!(refused("compression.gzip.level", "0").contains("between 1 and 9"));
        assert!(refused("leader.replication.throttled.replicas", "0-1").contains("[partition]:[broker]"));
        for (name, text) in [
            ("cleanup.policy", "compact, delete"),
            ("cleanup.policy", ""),
            ("compression.gzip.level", "-1"),
            ("preallocate", "TRUE"),
            ("leader.replication.throttled.replicas", "*"),
            ("follower.replication.throttled.replicas", "0:1,1:2"),
            ("retention.ms", " 1000 "),
        ] {
            assert!(definition(name).expect("in the table").parse(text).is_ok(), "{name}={text}");
        }
    }
}
