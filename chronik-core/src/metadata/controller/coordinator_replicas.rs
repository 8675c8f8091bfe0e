//! The number of replicas of `__consumer_offsets`, `__transaction_state` and `__share_group_state`.
//!
//! The broker creates these topics automatically, so it also maintains the configured replication factor. A group or
//! transactional id has no coordinator while no replica of its partition is available. Without this, a topic that was created when few brokers
//! were registered would keep its low replication factor.

use super::Decision;
use super::draft::Draft;
use super::partition_state::Lead;
use super::reassign::moving;
use crate::ids::{LogId, NodeId};
use crate::metadata::image::{Broker, Image, Topic};
use std::collections::BTreeMap;

/// Maximum number of partitions that get replicas in one round, so that entries have a limited size.
const PARTITIONS_PER_ROUND: usize = 1_000;

/// The configuration that determines the number of replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CoordinatorReplicas {
    pub topic: &'static str,
    /// The key in the configuration that sets `factor`.
    pub key: &'static str,
    pub factor: usize,
    /// The number of nodes in `cluster.voters`; 1 for a single broker.
    pub cluster_size: usize,
}

impl CoordinatorReplicas {
    /// The configured number, limited by the size of the cluster. Brokers that joined later are included.
    pub fn wanted(&self, image: &Image) -> usize {
        self.factor.min(self.cluster_size.max(image.brokers().len())).max(1)
    }
}

/// Reassigns partitions of the topic that have too few replicas, with additional replicas on active brokers.
/// If there are too few active brokers, the remaining replicas are added in a later round. Returns the number of
/// changed partitions.
///
/// Replicas on unregistered brokers do not count and are removed when they have been replaced.
pub fn add_coordinator_replicas(image: &Image, replicas: CoordinatorReplicas) -> Decision<usize> {
    let Some(topic) = image.topic(replicas.topic) else { return Decision::new(Vec::new(), 0) };
    let wanted = replicas.wanted(image);
    let mut load = replicas_by_broker(topic);
    let mut draft = Draft::new(image);
    let mut changed = 0;
    for (number, partition) in (0..).zip(&topic.partitions).filter(|(_, partition)| !partition.is_reassigning()) {
        let mut goal = partition.replicas.clone();
        goal.retain(|node| image.broker(*node).is_some());
        let has = goal.len();
        while goal.len() < wanted
            && let Some(next) = next_replica(image, &goal, &load)
        {
            *load.entry(next).or_default() += 1;
            goal.push(next);
        }
        // If none of the remaining replicas may have the committed records, an operator must decide.
        if goal.len() > has
            && let Ok(target) = moving(partition, goal)
        {
            let log = LogId { topic: topic.id, partition: number };
            changed += usize::from(draft.update_from(log, target, None, Lead::Keep));
        }
        if changed == PARTITIONS_PER_ROUND {
            break;
        }
    }
    draft.decide(changed)
}

fn replicas_by_broker(topic: &Topic) -> BTreeMap<NodeId, usize> {
    let mut load = BTreeMap::new();
    for node in topic.partitions.iter().flat_map(|partition| &partition.replicas) {
        *load.entry(*node).or_default() += 1;
    }
    load
}

/// The active broker in the rack with the fewest of these replicas. If there are several, the one with the fewest
/// replicas of the topic.
fn next_replica(image: &Image, has: &[NodeId], load: &BTreeMap<NodeId, usize>) -> Option<NodeId> {
    let in_rack = |broker: &Broker| {
        has.iter().filter(|node| image.broker(**node).is_some_and(|other| other.rack == broker.rack)).count()
    };
    let able = image.brokers().values().filter(|broker| broker.is_active() && !has.contains(&broker.id));
    able.min_by_key(|broker| (in_rack(broker), load.get(&broker.id).copied().unwrap_or(0))).map(|broker| broker.id)
}
