//! The racks in which a topic wants its leaders, so that its producers need not write across racks.
//!
//! The racks only choose among replicas that could lead anyway. They do not change the order of a partition's replicas:
//! Kafka's tools compare it with the one that they have requested, and it applies again when the configuration is removed.

use super::image::{Image, Partition, Topic};
use super::topic_config::{self, InvalidConfig, split_list};
use crate::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A configuration of topics, and of all brokers for its default.
pub const LEADER_RACKS: &str = "chronik.leader.racks";

/// The value of [`LEADER_RACKS`]. All its racks are equally good.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderRacks(Vec<String>);

impl LeaderRacks {
    pub(super) fn parse(text: &str) -> Self {
        Self(split_list(text))
    }

    /// Those of a topic that is being created with these configurations. The last value of a name counts.
    pub(super) fn of_new_topic(image: &Image, configs: &[(String, Option<String>)]) -> Self {
        let own = configs.iter().rfind(|(name, _)| name == LEADER_RACKS).and_then(|(_, value)| value.clone());
        let text = own.or_else(|| topic_config::definition(LEADER_RACKS).map(|def| image.topic_default(def)));
        Self::parse(&text.unwrap_or_default())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn names(&self) -> &[String] {
        &self.0
    }

    /// Whether the broker is in one of the racks.
    pub fn contains(&self, image: &Image, node: NodeId) -> bool {
        !self.is_empty() && image.broker(node).and_then(|it| it.rack.as_ref()).is_some_and(|it| self.0.contains(it))
    }

    /// The replicas to which the leadership returns, the best first: those in the racks, and then the first replica.
    pub fn preferred(&self, image: &Image, partition: &Partition) -> impl Iterator<Item = NodeId> {
        let in_racks = partition.staying().filter(move |node| self.contains(image, *node));
        in_racks.chain(partition.staying().take(1))
    }
}

/// Refuses a rack that is added while no broker is in it. A rack whose
/// brokers have left since stays, so that it blocks no other change.
pub(super) fn check_change(
    image: &Image,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), InvalidConfig> {
    let Some(text) = after.get(LEADER_RACKS) else { return Ok(()) };
    let had = BTreeSet::from_iter(split_list(before.get(LEADER_RACKS).map_or("", String::as_str)));
    let known: BTreeSet<&str> = image.brokers().values().filter_map(|broker| broker.rack.as_deref()).collect();
    for rack in split_list(text).iter().filter(|rack| !had.contains(*rack)) {
        if !known.contains(rack.as_str()) {
            let remedy = if known.is_empty() {
                "Set node.rack on the nodes first".to_owned()
            } else {
                format!("The racks are: {}", Vec::from_iter(known.iter().copied()).join(", "))
            };
            return Err(InvalidConfig::Conflict(format!(
                "{LEADER_RACKS} names the rack '{rack:.100}', and no node is in it. {remedy}."
            )));
        }
    }
    Ok(())
}

impl Image {
    /// The number of partitions that this broker leads although their topics prefer other racks.
    pub fn led_outside_racks(&self, node: NodeId) -> usize {
        let topics = self.topics.with_leader_racks().filter(|topic| !topic.config.leader_racks.contains(self, node));
        topics.flat_map(|topic| &topic.partitions).filter(|partition| partition.leader == Some(node)).count()
    }

    /// The topics whose preferred racks have no broker, or only drained ones. A broker that is down stays in its rack.
    pub fn topics_with_empty_racks(&self) -> Vec<&Topic> {
        let has_broker = |racks: &LeaderRacks| self.staying_brokers().any(|node| racks.contains(self, node));
        self.topics
            .with_leader_racks()
            .filter(|topic| !has_broker(&topic.config.leader_racks))
            .map(Arc::as_ref)
            .collect()
    }
}
