//! Configurations of single groups, under Kafka's names.
//!
//! The configuration file has a default and limits for each ([`GroupDefaults`]). A value outside of the limits is refused. If
//! the limits change later, the nearest value within them applies.
//!
//! - [`table`]: the definitions. [`offset_reset`]: where a share group begins.

pub mod offset_reset;
pub mod table;

pub use self::table::{GROUP_CONFIGS, GroupConfigDef, definition};

use self::offset_reset::OffsetReset;
use self::table::*;
use super::features::{DEAD_LETTERS_SINCE, GROUP_VERSION, SHARE_VERSION, STREAMS_VERSION};
use super::image::{ConfigResource, Image};
use super::topic_config::InvalidConfig;
use crate::names;
use crate::share::partition::Limits;
use crate::share::waits::Waits;
use std::collections::BTreeMap;
use std::time::Duration;

/// The types of groups whose coordinator calculates the assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupType {
    Consumer,
    Share,
    Streams,
}

impl GroupType {
    pub const ALL: [Self; 3] = [Self::Consumer, Self::Share, Self::Streams];

    /// Kafka's name, which is also the protocol type, and the first part of the names of configurations.
    pub fn name(self) -> &'static str {
        ["consumer", "share", "streams"][self as usize]
    }

    /// The feature that enables it.
    pub fn feature(self) -> &'static str {
        [GROUP_VERSION, SHARE_VERSION, STREAMS_VERSION][self as usize]
    }
}

/// The value of groups that set none, and the limits for those that do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limited {
    pub default: i32,
    pub min: i32,
    pub max: i32,
}

impl Limited {
    fn contains(&self, value: i32) -> bool {
        (self.min..=self.max).contains(&value)
    }

    fn nearest(&self, value: i32) -> i32 {
        value.min(self.max).max(self.min)
    }
}

/// The times of a type of groups, or their defaults and limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Times<T = i32> {
    /// After this time without a heartbeat, a member is removed.
    pub session_timeout_ms: T,
    /// How often members send heartbeats.
    pub heartbeat_interval_ms: T,
    /// The shortest time between two computations of the assignment.
    pub assignment_interval_ms: T,
}

/// The settings for groups in this node's configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupDefaults {
    /// In the order of [`GroupType::ALL`].
    pub times: [Times<Limited>; 3],
    pub record_lock_duration_ms: Limited,
    pub delivery_count_limit: Limited,
    pub record_locks: Limited,
    pub standby_replicas: Limited,
    pub initial_rebalance_delay_ms: Limited,
}

impl Default for GroupDefaults {
    /// Kafka's values.
    fn default() -> Self {
        let times = Times {
            session_timeout_ms: Limited { default: 45_000, min: 45_000, max: 60_000 },
            heartbeat_interval_ms: Limited { default: 5_000, min: 5_000, max: 15_000 },
            assignment_interval_ms: Limited { default: 1_000, min: 0, max: 15_000 },
        };
        Self {
            times: [times; 3],
            record_lock_duration_ms: Limited { default: 30_000, min: 15_000, max: 60_000 },
            delivery_count_limit: Limited { default: 5, min: 2, max: 10 },
            record_locks: Limited { default: 2_000, min: 100, max: 4_000 },
            standby_replicas: Limited { default: 0, min: 0, max: 2 },
            initial_rebalance_delay_ms: Limited { default: 3_000, min: 0, max: i32::MAX },
        }
    }
}

/// What applies to the records of a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareGroupConfig {
    pub limits: Limits,
    pub offset_reset: OffsetReset,
    pub read_committed: bool,
    /// Empty if there is none.
    pub dead_letter_topic: String,
    /// Whether dead letters have the key, the value and the headers of their record.
    pub copies_records: bool,
}

/// What applies to the tasks of a streams group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamsGroupConfig {
    pub standby_replicas: i32,
    pub initial_rebalance_delay_ms: i32,
}

/// Text that follows "Unknown group config name: …"; may be empty.
pub fn advice(name: &str) -> &'static str {
    match name {
        "streams.num.warmup.replicas" | "streams.acceptable.recovery.lag" | "streams.task.offset.interval.ms" => {
            ". It belongs to warm-up tasks, which are never assigned"
        }
        "streams.rack.aware.assignment.tags" => ". The assignor does not use the tags of clients",
        _ => "",
    }
}

/// The values that a group has set, and the defaults for the others.
struct Values<'a> {
    defaults: &'a GroupDefaults,
    own: &'a BTreeMap<String, String>,
}

impl Values<'_> {
    fn number(&self, def: &GroupConfigDef) -> i32 {
        let Some(limits) = def.limits(self.defaults) else { return 0 };
        // A later release may have accepted a value that this one cannot parse.
        let set = self.own.get(def.name).and_then(|text| text.trim().parse().ok());
        set.map_or(limits.default, |value| limits.nearest(value))
    }

    fn text(&self, def: &GroupConfigDef) -> &str {
        self.own.get(def.name).map_or(def.fixed_default().unwrap_or_default(), |text| text.trim())
    }

    fn flag(&self, def: &GroupConfigDef) -> bool {
        self.text(def).eq_ignore_ascii_case("true")
    }

    fn millis(&self, def: &GroupConfigDef) -> Duration {
        Duration::from_millis(self.text(def).parse::<u32>().unwrap_or(0).into())
    }

    fn waits(&self) -> Waits {
        let backoff = self.millis(&BACKOFF);
        let backoff_max = if backoff.is_zero() { backoff } else { self.millis(&BACKOFF_MAX).max(backoff) };
        Waits { backoff, backoff_max, delay: self.millis(&DELAY), is_paused: self.flag(&PAUSED) }
    }

    fn times(&self, group_type: GroupType) -> Times {
        let defs = &TIMES[group_type as usize];
        Times {
            session_timeout_ms: self.number(&defs.session_timeout_ms),
            heartbeat_interval_ms: self.number(&defs.heartbeat_interval_ms),
            assignment_interval_ms: self.number(&defs.assignment_interval_ms),
        }
    }
}

/// Checks the values of a group that a change from `before` to `after` affects. A value that was set under other limits
/// does not prevent changes of others.
pub(super) fn check_change(
    defaults: &GroupDefaults,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), InvalidConfig> {
    let is_changed = |def: &GroupConfigDef| before.get(def.name) != after.get(def.name);
    let refuse = |why: String| Err(InvalidConfig::Conflict(why));
    for def in GROUP_CONFIGS.iter().filter(|def| is_changed(def)) {
        let (Some(limits), Some(text)) = (def.limits(defaults), after.get(def.name)) else { continue };
        if !text.trim().parse().is_ok_and(|value| limits.contains(value)) {
            let (name, Limited { min, max, .. }) = (def.name, limits);
            let section = name.split('.').next().unwrap_or_default();
            return refuse(format!(
                "{name} must be in the range {min} to {max} inclusive. [groups.{section}] in the configuration file sets the limits."
            ));
        }
    }
    let values = Values { defaults, own: after };
    for (group_type, defs) in GroupType::ALL.into_iter().zip(&TIMES) {
        let (times, session, heartbeat) =
            (values.times(group_type), &defs.session_timeout_ms, &defs.heartbeat_interval_ms);
        if (is_changed(session) || is_changed(heartbeat)) && times.session_timeout_ms <= times.heartbeat_interval_ms {
            return refuse(format!("{} must be greater than {}", session.name, heartbeat.name));
        }
    }
    let (reset, topic) = (values.text(&OFFSET_RESET), values.text(&DEAD_LETTER_TOPIC));
    if is_changed(&OFFSET_RESET) && OffsetReset::parse(reset).is_none() {
        let name = OFFSET_RESET.name;
        return refuse(format!(
            "{name} must be earliest, latest, or by_duration: and a time such as PT2H, not {reset}."
        ));
    }
    if is_changed(&DEAD_LETTER_TOPIC) && !topic.is_empty() {
        let name = DEAD_LETTER_TOPIC.name;
        if topic.starts_with("__") {
            return refuse(format!("{name} must not begin with __, but is {topic}."));
        }
        return names::check_topic_name(topic).or_else(|why| refuse(format!("{name} cannot be {topic}: {why}.")));
    }
    Ok(())
}

/// Checks the back-off, the delay and the pause of a group.
pub(super) fn check_waits(image: &Image, own: &BTreeMap<String, String>) -> Result<(), InvalidConfig> {
    let values = Values { defaults: &image.defaults().groups, own };
    let (first, max) = (values.millis(&BACKOFF).as_millis(), values.millis(&BACKOFF_MAX).as_millis());
    if own.contains_key(BACKOFF_MAX.name) && max < first {
        let (name, other) = (BACKOFF_MAX.name, BACKOFF.name);
        return Err(InvalidConfig::Conflict(format!(
            "{name} is {max}, but must be at least {other}, which is {first}."
        )));
    }
    Ok(())
}

impl Image {
    fn values(&self, group: &str) -> Values<'_> {
        Values { defaults: &self.defaults().groups, own: self.overrides(&ConfigResource::Group(group.to_owned())) }
    }

    /// Whether the feature is finalized that groups of this type need.
    pub fn has_groups_of(&self, group_type: GroupType) -> bool {
        self.feature_level(group_type.feature()) > 0
    }

    /// The times of a group: its own values within the limits, and the defaults.
    pub fn group_times(&self, group_type: GroupType, group: &str) -> Times {
        self.values(group).times(group_type)
    }

    pub fn share_group_config(&self, group: &str) -> ShareGroupConfig {
        let values = self.values(group);
        let is_enabled = self.feature_level(SHARE_VERSION) >= DEAD_LETTERS_SINCE;
        let dead_letter_topic = if is_enabled { values.text(&DEAD_LETTER_TOPIC) } else { "" };
        ShareGroupConfig {
            limits: Limits {
                lock: Duration::from_millis(values.number(&RECORD_LOCK_DURATION).unsigned_abs().into()),
                deliveries_max: i16::try_from(values.number(&DELIVERY_COUNT_LIMIT)).unwrap_or(i16::MAX),
                window_max: values.number(&RECORD_LOCKS).into(),
                may_renew: values.flag(&RENEW),
                has_dead_letters: !dead_letter_topic.is_empty(),
                waits: values.waits(),
            },
            // If a later release has accepted another value, no record is skipped.
            offset_reset: OffsetReset::parse(values.text(&OFFSET_RESET)).unwrap_or(OffsetReset::Earliest),
            read_committed: values.text(&ISOLATION_LEVEL) == "read_committed",
            dead_letter_topic: dead_letter_topic.to_owned(),
            copies_records: values.flag(&COPY_RECORD),
        }
    }

    pub fn streams_group_config(&self, group: &str) -> StreamsGroupConfig {
        let values = self.values(group);
        StreamsGroupConfig {
            standby_replicas: values.number(&STANDBY_REPLICAS),
            initial_rebalance_delay_ms: values.number(&INITIAL_REBALANCE_DELAY),
        }
    }

    /// The groups that have configurations of their own.
    pub fn configured_groups(&self) -> impl Iterator<Item = &str> {
        self.configs.keys().filter_map(|resource| match resource {
            ConfigResource::Group(name) => Some(name.as_str()),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::broker_config;
    use super::*;

    const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";
    const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";

    #[test]
    fn defaults_are_those_of_kafkas_brokers() {
        assert!(GROUP_CONFIGS.is_sorted_by_key(|def| def.name));
        for def in GROUP_CONFIGS {
            let default = def.limits(&GroupDefaults::default()).map(|limits| limits.default.to_string());
            let of_broker = def.synonym().and_then(broker_config::definition).and_then(|broker| broker.default);
            assert_eq!(of_broker, default.as_deref(), "{}", def.name);
            assert!(def.documentation.ends_with('.'), "{}", def.name);
        }
    }

    #[test]
    fn values_stay_within_limits_that_have_changed() {
        let own = |value: &str| BTreeMap::from([(SESSION_TIMEOUT.to_owned(), value.to_owned())]);
        let defaults = GroupDefaults::default();
        let session =
            |value| Values { defaults: &defaults, own: &own(value) }.times(GroupType::Consumer).session_timeout_ms;
        assert_eq!([" 50000 ", "1", "60001", "of a later release"].map(session), [50_000, 45_000, 60_000, 45_000]);

        let before = own("70000");
        let with = |name: &str, value: &str| {
            let mut after = before.clone();
            after.insert(name.to_owned(), value.to_owned());
            check_change(&defaults, &before, &after)
        };
        assert_eq!(with(HEARTBEAT_INTERVAL, "6000"), Ok(()), "the other value is not the reason to refuse this one");
        assert!(with(SESSION_TIMEOUT, "70001").is_err());
    }
}
