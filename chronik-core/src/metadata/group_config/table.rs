//! The definitions of the configurations of groups.

use super::{GroupDefaults, GroupType, Limited, Times};
use crate::metadata::topic_config::{Kind, Valid};

/// One configuration.
#[derive(Clone, Copy, Debug)]
pub struct GroupConfigDef {
    pub name: &'static str,
    pub kind: Kind,
    pub valid: Valid,
    pub documentation: &'static str,
    default: Source,
}

/// Where the default of a configuration comes from.
#[derive(Clone, Copy, Debug)]
enum Source {
    /// A number with limits in the configuration file, and Kafka's name for it among the configurations of brokers.
    File(&'static str, fn(&GroupDefaults) -> Limited),
    Fixed(&'static str),
}

impl GroupConfigDef {
    /// Kafka's name of the default among the configurations of brokers.
    pub fn synonym(&self) -> Option<&'static str> {
        if let Source::File(synonym, _) = self.default { Some(synonym) } else { None }
    }

    /// The default and the limits on this node, if the configuration file has them.
    pub fn limits(&self, defaults: &GroupDefaults) -> Option<Limited> {
        if let Source::File(_, limits) = self.default { Some(limits(defaults)) } else { None }
    }

    /// The default, unless the configuration file has it.
    pub fn fixed_default(&self) -> Option<&'static str> {
        if let Source::Fixed(text) = self.default { Some(text) } else { None }
    }

    /// The default on this node.
    pub fn default_text(&self, defaults: &GroupDefaults) -> String {
        match self.default {
            Source::File(_, limits) => limits(defaults).default.to_string(),
            Source::Fixed(text) => text.to_owned(),
        }
    }
}

macro_rules! number {
    ($name:expr, $min:literal, $limits:expr, $documentation:expr) => {
        GroupConfigDef {
            name: $name,
            kind: Kind::Int,
            valid: Valid::AtLeast($min),
            documentation: $documentation,
            default: Source::File(concat!("group.", $name), $limits),
        }
    };
}

macro_rules! times {
    ($type:ident, $name:literal) => {
        Times {
            session_timeout_ms: number!(
                concat!($name, ".session.timeout.ms"),
                1,
                |defaults| defaults.times[GroupType::$type as usize].session_timeout_ms,
                concat!("After how many milliseconds without a heartbeat a member leaves its ", $name, " group.")
            ),
            heartbeat_interval_ms: number!(
                concat!($name, ".heartbeat.interval.ms"),
                1,
                |defaults| defaults.times[GroupType::$type as usize].heartbeat_interval_ms,
                concat!("How often the members of a ", $name, " group send heartbeats, in milliseconds.")
            ),
            assignment_interval_ms: number!(
                concat!($name, ".assignment.interval.ms"),
                0,
                |defaults| defaults.times[GroupType::$type as usize].assignment_interval_ms,
                concat!(
                    "The shortest time between two computations of a ",
                    $name,
                    " group's assignment, in milliseconds."
                )
            ),
        }
    };
}

const fn text(name: &'static str, default: &'static str, valid: Valid, documentation: &'static str) -> GroupConfigDef {
    GroupConfigDef { name, kind: Kind::String, valid, documentation, default: Source::Fixed(default) }
}

const fn flag(name: &'static str, default: &'static str, documentation: &'static str) -> GroupConfigDef {
    GroupConfigDef { kind: Kind::Boolean, ..text(name, default, Valid::Any, documentation) }
}

const fn millis(name: &'static str, default: &'static str, documentation: &'static str) -> GroupConfigDef {
    GroupConfigDef { kind: Kind::Int, ..text(name, default, Valid::AtLeast(0), documentation) }
}

/// In the order of [`GroupType::ALL`].
pub(super) const TIMES: [Times<GroupConfigDef>; 3] =
    [times!(Consumer, "consumer"), times!(Share, "share"), times!(Streams, "streams")];

pub(super) const DELAY: GroupConfigDef = millis(
    "chronik.delivery.delay.ms",
    "0",
    "How many milliseconds after its timestamp a share group gets a record at the earliest.",
);
pub const PAUSED: GroupConfigDef = flag(
    "chronik.delivery.paused",
    "false",
    "Whether a share group gets no records. The commands that pause and resume a group set it.",
);
pub(super) const BACKOFF_MAX: GroupConfigDef = millis(
    "chronik.retry.backoff.max.ms",
    "3600000",
    "The longest wait before a further delivery, in milliseconds, without jitter. The default rises to a longer first wait.",
);
pub(super) const BACKOFF: GroupConfigDef = millis(
    "chronik.retry.backoff.ms",
    "0",
    "How many milliseconds a released or expired record waits before its second delivery. Each further wait is twice as long.",
);
pub(super) const COPY_RECORD: GroupConfigDef = flag(
    "errors.deadletterqueue.copy.record.enable",
    "false",
    "Whether dead letters have the key, the value and the headers of their record. Otherwise they have only headers that name it.",
);
pub(super) const DEAD_LETTER_TOPIC: GroupConfigDef = text(
    "errors.deadletterqueue.topic.name",
    "",
    Valid::Any,
    "The topic for the records that a share group has rejected or failed to process. Empty for none.",
);
pub(super) const OFFSET_RESET: GroupConfigDef = text(
    "share.auto.offset.reset",
    "latest",
    Valid::Any,
    "Where a share group begins in a partition: earliest, latest, or by_duration: and an age such as PT2H.",
);
pub(super) const DELIVERY_COUNT_LIMIT: GroupConfigDef = number!(
    "share.delivery.count.limit",
    2,
    |defaults| defaults.delivery_count_limit,
    "How often a record is delivered at most."
);
pub(super) const ISOLATION_LEVEL: GroupConfigDef = text(
    "share.isolation.level",
    "read_uncommitted",
    Valid::OneOf(&["read_committed", "read_uncommitted"]),
    "Whether a share group gets the records of open and aborted transactions.",
);
pub(super) const RECORD_LOCKS: GroupConfigDef = number!(
    "share.partition.max.record.locks",
    100,
    |defaults| defaults.record_locks,
    "How far a share group reads ahead of its first unfinished record in a partition, in records. With a back-off, only unfinished records count."
);
pub(super) const RECORD_LOCK_DURATION: GroupConfigDef = number!(
    "share.record.lock.duration.ms",
    1000,
    |defaults| defaults.record_lock_duration_ms,
    "After how many milliseconds a record without an acknowledgement is delivered again."
);
pub(super) const RENEW: GroupConfigDef =
    flag("share.renew.acknowledge.enable", "true", "Whether members may renew the locks of their records.");
const ASSIGNOR: GroupConfigDef =
    text("streams.assignor.name", "sticky", Valid::OneOf(&["sticky"]), "How tasks are assigned.");
pub(super) const INITIAL_REBALANCE_DELAY: GroupConfigDef = number!(
    "streams.initial.rebalance.delay.ms",
    0,
    |defaults| defaults.initial_rebalance_delay_ms,
    "How long the first assignment of a streams group waits for more members, in milliseconds."
);
pub(super) const STANDBY_REPLICAS: GroupConfigDef = number!(
    "streams.num.standby.replicas",
    0,
    |defaults| defaults.standby_replicas,
    "How many other processes keep a copy of each task's state."
);

/// Sorted by name.
pub static GROUP_CONFIGS: &[GroupConfigDef] = {
    let [consumer, share, streams] = TIMES;
    &[
        DELAY,
        PAUSED,
        BACKOFF_MAX,
        BACKOFF,
        consumer.assignment_interval_ms,
        consumer.heartbeat_interval_ms,
        consumer.session_timeout_ms,
        COPY_RECORD,
        DEAD_LETTER_TOPIC,
        share.assignment_interval_ms,
        OFFSET_RESET,
        DELIVERY_COUNT_LIMIT,
        share.heartbeat_interval_ms,
        ISOLATION_LEVEL,
        RECORD_LOCKS,
        RECORD_LOCK_DURATION,
        RENEW,
        share.session_timeout_ms,
        streams.assignment_interval_ms,
        ASSIGNOR,
        streams.heartbeat_interval_ms,
        INITIAL_REBALANCE_DELAY,
        STANDBY_REPLICAS,
        streams.session_timeout_ms,
    ]
};

/// Finds a definition by name.
pub fn definition(name: &str) -> Option<&'static GroupConfigDef> {
    GROUP_CONFIGS.iter().find(|def| def.name == name)
}
