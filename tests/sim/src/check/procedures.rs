//! Rules about growth, moves of replicas and upgrades.

use super::cluster_state::ClusterState;
use super::{Rule, Violation, violation};
use crate::facts::{ALONE, Fact};
use chronik_core::metadata::{Image, Partition};
use std::sync::Arc;

/// A cluster continues the metadata of the broker that it has grown from, and that broker never runs alone again.
#[derive(Default)]
pub struct NoFork {
    /// The last image of the single broker, with its index.
    alone: Option<(u64, Arc<Image>)>,
    is_cluster: bool,
}

impl Rule for NoFork {
    fn observe(&mut self, fact: &Fact, _: &ClusterState) -> Result<(), Violation> {
        const RULE: &str = "the metadata has one history";
        let Fact::Applied { node, index, term, image, .. } = fact else { return Ok(()) };
        if *term == ALONE {
            self.alone = Some((*index, image.clone()));
            return if self.is_cluster {
                violation(RULE, format!("n{node} runs alone after its cluster has run"))
            } else {
                Ok(())
            };
        }
        self.is_cluster = true;
        let Some((last, alone)) = self.alone.take() else { return Ok(()) };
        // The first entry of a controller is empty. The broker may have written changes that it had no time to apply.
        if *index <= last
            || image.cluster_id() != alone.cluster_id()
            || *index == last + 1 && !image.has_same_content(&alone)
        {
            return violation(
                RULE,
                format!("the cluster begins at {index} without what the single broker had at {last}"),
            );
        }
        Ok(())
    }
}

/// All registered brokers support the finalized levels, and none registers before the migration.
pub struct Levels;

impl Rule for Levels {
    fn observe(&mut self, fact: &Fact, cluster: &ClusterState) -> Result<(), Violation> {
        let Fact::Applied { index, image, .. } = fact else { return Ok(()) };
        if *index != cluster.image_index {
            return Ok(());
        }
        for broker in image.brokers().values() {
            let supports = |(name, level)| broker.features.get(name).is_some_and(|levels| levels.contains(level));
            if !image.is_migrated() || !image.features().iter().all(supports) {
                let what =
                    format!("n{} supports {:?}, and the levels are {:?}", broker.id, broker.features, image.features());
                return violation("all nodes support the finalized levels", what);
            }
        }
        Ok(())
    }
}

/// What the controller's own moves promise. An operator's reassignments may remove replicas, and put them anywhere.
#[derive(Default)]
pub struct Moves {
    last: Option<(u64, Arc<Image>)>,
}

/// The number of replicas that are not being copied.
fn complete(partition: &Partition) -> usize {
    partition.replicas.len() - partition.adding.len()
}

impl Rule for Moves {
    fn observe(&mut self, fact: &Fact, cluster: &ClusterState) -> Result<(), Violation> {
        let Fact::Applied { index, image, .. } = fact else { return Ok(()) };
        if self.last.as_ref().is_some_and(|(last, _)| last >= index) {
            return Ok(());
        }
        let Some((_, before)) = self.last.replace((*index, image.clone())) else { return Ok(()) };
        // A recovery gives up the replicas of the lost nodes.
        for topic in image.topics().filter(|_| image.history() == before.history()) {
            let was_wanted = before.topic_by_id(topic.id).and_then(|was| was.config.replicas);
            for (number, is) in (0..).zip(&topic.partitions) {
                let was = before.partition(topic.id, number);
                let broken = |rule| violation(rule, format!("{}-{number} was {was:?} and is {is:?}", topic.name));
                if is.replicas.iter().any(|node| image.broker(*node).is_none()) {
                    return broken("a node leaves only when it is empty");
                }
                // A restored topic has the replicas that it had when it was deleted. Drains move them afterwards.
                if cluster.is_reassigned || before.soft_deleted_topic(topic.id).is_some() {
                    continue;
                }
                // The copy of a cancelled move stays until the other replicas are checked.
                if was.is_some_and(|was| complete(is) < complete(was).min(was.staying().count())) {
                    return broken("moves keep the number of replicas");
                }
                if topic.config.replicas.is_none() && was_wanted.is_some_and(|wanted| complete(is) < wanted) {
                    return broken("a request for replicas ends when they exist");
                }
                let mut new = is.replicas.iter().filter(|node| was.is_none_or(|was| !was.replicas.contains(node)));
                // A new partition prefers a drained node to one without a usable disk. The drain moves it afterwards.
                let with_disk = || image.staying_brokers().filter(|node| !cluster.had_disk_fault.contains(node));
                if was.is_none() && with_disk().all(|node| is.replicas.contains(&node)) {
                    continue;
                }
                // It also needs an active leader.
                let any_stays = || with_disk().any(|node| image.is_active(node));
                let only_choice = is.leader.filter(|_| was.is_none() && !any_stays());
                if new.any(|node| before.is_drained(*node) && image.is_drained(*node) && Some(*node) != only_choice) {
                    return broken("drained nodes get no replicas");
                }
            }
        }
        Ok(())
    }
}
