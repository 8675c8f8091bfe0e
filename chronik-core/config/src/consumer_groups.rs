//! Settings of consumer groups of the new protocol (KIP-848).

use super::group_times::group_section;
use super::setting::{I32_MAX, Leaf, choice};
use super::units::Millis;
use std::fmt;

group_section! {
    /// Consumer groups of the new protocol, `group.protocol=consumer` (KIP-848). `kafka-configs.sh --entity-type groups` sets
    /// the time-out and the intervals for single groups, within the limits.
    pub struct ConsumerGroups {
        /// Members of a group. Kafka's default: no limit.
        max_size: i32 = i32::MAX, 1..=I32_MAX;
        /// How partitions are assigned to members. Members may choose one of the list. The first one applies if they do not.
        /// Kafka's default.
        assignors: Assignors = Assignors::default();
        /// Whether groups with members may change between the classic protocol and the new one, so that consumers can be
        /// restarted one by one with another `group.protocol`: "upgrade" and "downgrade" allow one direction. Kafka's default.
        migration_policy: MigrationPolicy = MigrationPolicy::Bidirectional;
        /// How often the topics of subscriptions by regular expression are looked up again. New topics are found sooner.
        /// Kafka's default.
        regex_refresh_interval_ms: Millis = Millis::minutes(10), 10_000..=I32_MAX;
    }
}

choice! {
    /// Which groups with members may change their protocol.
    pub enum MigrationPolicy {
        /// None.
        Disabled = "disabled",
        /// Classic groups become groups of the new protocol.
        Upgrade = "upgrade",
        /// Groups of the new protocol become classic ones.
        Downgrade = "downgrade",
        /// Both.
        Bidirectional = "bidirectional",
    }
}

choice! {
    /// How the partitions of a group's topics are assigned to its members.
    pub enum Assignor {
        /// The members' numbers of partitions differ by at most one, and as few partitions as possible move.
        Uniform = "uniform",
        /// The same partitions of all topics to the same member.
        Range = "range",
    }
}

/// A list of assignors without duplicates. It has at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignors(pub Vec<Assignor>);

impl Default for Assignors {
    fn default() -> Self {
        Self(vec![Assignor::Uniform, Assignor::Range])
    }
}

impl fmt::Display for Assignors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words: Vec<&str> = self.0.iter().map(|assignor| assignor.word()).collect();
        f.write_str(&words.join(","))
    }
}

impl Leaf for Assignors {
    const IS_LIST: bool = true;
    fn wanted() -> String {
        format!("a list of {}", Assignor::wanted())
    }
    fn parse(text: &str) -> Result<Self, Option<String>> {
        Self::of_items(&Vec::from_iter(text.split(',')))
    }
    fn of_items(names: &[&str]) -> Result<Self, Option<String>> {
        if names.is_empty() {
            return Err(None);
        }
        let mut assignors = Vec::new();
        for name in names {
            let assignor = Assignor::parse(name)?;
            if !assignors.contains(&assignor) {
                assignors.push(assignor);
            }
        }
        Ok(Self(assignors))
    }
    fn json(&self) -> serde_json::Value {
        self.0.iter().map(|assignor| assignor.word()).collect()
    }
}
