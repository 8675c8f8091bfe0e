//! Moves of replicas that the controller makes by itself: it empties drained nodes, adds replicas to topics that
//! have too few, and carries out rebalances ([`crate::metadata::moves`]).
//!
//! [`plan_moves`] is called after each change of the metadata, and returns the next step. It keeps no state. This module
//! decides which partitions change; [`planner`] decides where their replicas go, and how many move at a time.
//!
//! **Each replica is copied once.** A move is only changed if a node that it would keep leaves, too. The other new
//! replicas of the move stay then.

mod blockers;
mod leaving;
mod planner;
mod rebalance;
mod reduce;
mod requests;

pub use blockers::blockers;
pub(super) use leaving::continue_drain;
pub use leaving::{VoteMove, cancel_drain, next_vote_move, remove_drained, remove_stopped};
pub(super) use planner::can_receive;
pub use planner::{MOVES_IN_MAX, MOVES_MAX, MOVES_OUT_MAX};
pub use rebalance::{NoRebalance, check_rebalance};
pub(super) use rebalance::{plan_record, without_waiting};
pub use reduce::{Reduced, Reduction, reduce_replicas};
pub(super) use requests::{cancel_withdrawn, check_cluster_change, check_replicas};

use super::draft::Draft;
use super::partition_state::Lead;
use super::{Decision, LEADER_MOVES_PER_ROUND};
use crate::ids::{LogId, NodeId};
use crate::metadata::image::{ConfigResource, Image, Partition, Topic};
use crate::metadata::moves::REPLICAS;
use crate::metadata::snapshot::config_record;
use planner::Planner;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum number of topics per round whose request for replicas is removed, so that entries have a limited size.
const COMPLETED_PER_ROUND: usize = 1_000;

/// The number of replicas of an internal topic, such as `__consumer_offsets`.
///
/// The broker creates these topics automatically, so it also maintains their replication factor. A group or
/// transactional id has no coordinator while no replica of its partition is available.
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
    /// The configured number, or the cluster's number for new topics if that is higher. It is limited by the size of the
    /// cluster. Brokers that joined later are included.
    pub fn wanted(&self, image: &Image) -> usize {
        let of_cluster = image.cluster_replication_factor().and_then(|factor| usize::try_from(factor).ok());
        let size = self.cluster_size.max(image.staying_brokers().count());
        self.factor.max(of_cluster.unwrap_or(0)).min(size).max(1)
    }
}

/// What a round has decided.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Planned {
    /// The number of partitions whose leadership leaves a drained node.
    pub leaders: usize,
    /// The number of partitions whose move begins or changes.
    pub moves: usize,
    /// The topics of these moves.
    pub topics: BTreeSet<Arc<str>>,
    /// Topics that have the requested number of replicas now.
    pub completed: Vec<Arc<str>>,
    /// The number of steps of a rebalance that begin.
    pub steps: usize,
    /// The rebalance has no steps left.
    pub ends_rebalance: bool,
    /// The waiting steps of the rebalance are given up.
    pub cuts_rebalance: bool,
}

/// Decides the next step. Leaders leave drained nodes first, because that copies nothing. Then replicas leave them. Then
/// topics get more replicas, those of the coordinators first. A rebalance comes last.
pub fn plan_moves(image: &Image, coordinators: &[CoordinatorReplicas]) -> Decision<Planned> {
    let handed_over = hand_over_drained(image);
    if handed_over.reply.leaders > 0 {
        return handed_over;
    }
    let wanted = |topic: &Topic| {
        let of_coordinators = coordinators.iter().find(|replicas| topic.internal && replicas.topic == &*topic.name);
        topic.config.replicas.max(of_coordinators.map(|replicas| replicas.wanted(image)))
    };
    let concerned: Vec<_> = if image.has_drained_replicas() {
        image.topics().collect()
    } else {
        coordinators.iter().filter_map(|replicas| image.topic(replicas.topic)).chain(image.topics.growing()).collect()
    };
    let mut topics: Vec<_> = concerned.into_iter().map(|topic| (topic, wanted(topic))).collect();
    topics.retain(|(_, wanted)| wanted.is_some() || !image.drained().is_empty());
    topics.sort_by_key(|&(topic, _)| (!topic.internal, &topic.name));
    topics.dedup_by_key(|(topic, _)| topic.id);
    let all = topics.iter().flat_map(|(topic, wanted)| {
        (0..).zip(&topic.partitions).map(move |(number, partition)| (*topic, number, partition, *wanted))
    });
    let drains = all.clone().filter(|(.., partition, _)| is_on_drained(image, partition));
    let grows = all.filter(|(.., partition, wanted)| wanted.is_some() && !is_on_drained(image, partition));
    let needs = drains.chain(grows).filter_map(|(topic, number, partition, wanted)| {
        Some((topic, number, partition, Need::of(image, partition, wanted)?))
    });
    let (mut draft, mut planned) = (Draft::new(image), Planned::default());
    // Reading all partitions is only worth it if one of them needs a change.
    let mut planner = None;
    for (topic, number, partition, need) in needs {
        let planner = planner.get_or_insert_with(|| Planner::new(image));
        if planner.is_exhausted() {
            break;
        }
        let log = LogId { topic: topic.id, partition: number };
        let Some(target) = planner.replace(log, topic, partition, &need.leaving, need.missing) else { continue };
        if draft.update_from(log, target, None, Lead::Keep) {
            planned.moves += 1;
            planned.topics.insert(topic.name.clone());
        }
    }
    for topic in image.topics.growing().filter(|topic| has_its_replicas(image, topic)).take(COMPLETED_PER_ROUND) {
        draft.push(config_record(&ConfigResource::Topic(topic.name.to_string()), REPLICAS, None));
        planned.completed.push(topic.name.clone());
    }
    if planned == Planned::default() { rebalance::continue_plan(image) } else { draft.decide(planned) }
}

fn hand_over_drained(image: &Image) -> Decision<Planned> {
    let mut draft = Draft::new(image);
    let mut planned = Planned::default();
    if image.has_drained_replicas() {
        let could = |partition: &Partition| {
            partition.leader.is_some_and(|leader| image.is_drained(leader)) && partition.isr.len() > 1
        };
        for log in draft.partitions(could) {
            planned.leaders += usize::from(draft.update(log, None, Lead::Keep));
            if planned.leaders == LEADER_MOVES_PER_ROUND {
                break;
            }
        }
    }
    draft.decide(planned)
}

fn is_on_drained(image: &Image, partition: &Partition) -> bool {
    partition.replicas.iter().any(|node| image.is_drained(*node))
}

/// Whether more replicas were requested for the topic, and all its partitions have them.
fn has_its_replicas(image: &Image, topic: &Topic) -> bool {
    let has = |partition: &Partition| {
        partition.staying().filter(|node| !partition.adding.contains(node) && image.broker(*node).is_some()).count()
    };
    topic.config.replicas.is_some_and(|wanted| topic.partitions.iter().all(|partition| has(partition) >= wanted))
}

/// The change that a partition needs now.
struct Need {
    /// Replicas to replace: those on nodes that are drained or no longer registered.
    leaving: Vec<NodeId>,
    /// The number of replicas to add besides.
    missing: usize,
}

impl Need {
    /// `wanted`: the number of replicas that the controller maintains for the topic, if any.
    fn of(image: &Image, partition: &Partition, wanted: Option<usize>) -> Option<Self> {
        let leaves = |node: &NodeId| image.is_drained(*node) || image.broker(*node).is_none();
        let leaving: Vec<NodeId> = partition.staying().filter(leaves).collect();
        let missing = wanted.unwrap_or(0).saturating_sub(partition.staying().count());
        (!leaving.is_empty() || missing > 0 && !partition.is_reassigning()).then_some(Self { leaving, missing })
    }
}
