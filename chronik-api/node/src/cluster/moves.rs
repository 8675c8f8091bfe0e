//! What is left of drains, rebalances and requests for more replicas, for the metrics and the page.
//!
//! All counts come from the metadata, so every node has them, also after a restart.

use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::second_engine::{Move, SecondEngine};
use chronik_core::metadata::{Image, Topic, controller};
use chronik_core::problems::Quorum;
use chronik_kafka::broker::Broker;
use chronik_runtime::metrics::MovesSample;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of moves to another storage engine that are shown. Each needs a request to each node.
const STORAGE_MOVES_MAX: usize = 10;

/// The open part of one procedure.
#[derive(Debug, Default)]
pub struct Work {
    /// Replicas, or the steps of a rebalance.
    pub left: usize,
    /// The partitions that have to be copied, with the number of copies of each.
    pub copies: Vec<(LogId, usize)>,
}

impl Work {
    fn add(&mut self, log: LogId, copies: usize) {
        self.left += copies;
        self.copies.extend((copies > 0).then_some((log, copies)));
    }
}

/// The moves of replicas in the whole cluster.
#[derive(Debug, Default)]
pub struct Moves {
    /// By the drained node. A node that has left the cluster is omitted when no partition names it.
    pub drains: BTreeMap<NodeId, Work>,
    pub rebalance: Work,
    pub growth: Work,
    /// The topics that have requested more replicas, and the sum of these replicas over their partitions.
    pub growing: Vec<Arc<str>>,
    pub growth_total: usize,
    /// The partitions that are being reassigned, for any reason.
    pub moving: Vec<LogId>,
    /// Why moves cannot continue, with the remedies.
    pub blockers: Vec<String>,
}

impl Moves {
    /// `quorum` is `None` for a single broker.
    pub fn of(broker: &Broker, image: &Image, quorum: Option<&Quorum>) -> Self {
        let mut moves = Self::default();
        let registered = image.drained().iter().filter(|node| image.broker(**node).is_some());
        moves.drains.extend(registered.map(|node| (*node, Work::default())));
        for topic in image.topics() {
            let wanted = topic.config.replicas.unwrap_or(0);
            let lacked = moves.growth.left;
            for (number, partition) in (0..).zip(&topic.partitions) {
                let log = LogId { topic: topic.id, partition: number };
                for node in partition.replicas.iter().filter(|node| image.is_drained(**node)) {
                    moves.drains.entry(*node).or_default().add(log, 1);
                }
                let complete = partition.replicas.len().saturating_sub(partition.adding.len());
                moves.growth.add(log, wanted.saturating_sub(complete));
                moves.moving.extend(partition.is_reassigning().then_some(log));
            }
            moves.growing.extend((moves.growth.left > lacked).then(|| topic.name.clone()));
            moves.growth_total += wanted * topic.partitions.len();
        }
        for (log, step, partition) in image.rebalancing().steps(image) {
            if step.is_waiting(partition) || step.is_running(partition) {
                moves.rebalance.left += 1;
                moves.rebalance.copies.extend(step.is_copy().then_some((log, 1)));
            }
        }
        if let Some((cluster, quorum)) = broker.cluster.as_ref().zip(quorum).filter(|_| image.has_moves()) {
            let mut image = image.clone();
            image.set_demotion_reasons(cluster.controller_client.demotion_reasons());
            // Only the controller knows which disks are at their limit.
            image.set_cluster_space(cluster.controller_client.cluster_space());
            moves.blockers = controller::blockers(&image, &quorum.voters);
        }
        moves
    }

    pub fn sample(&self) -> MovesSample {
        MovesSample {
            brokers_drained: self.drains.len(),
            drain_replicas_left: self.drains.values().map(|drain| drain.left).sum(),
            rebalance_steps_left: self.rebalance.left,
            growth_replicas_left: self.growth.left,
            partitions_moving: self.moving.len(),
            blockers: self.blockers.len(),
        }
    }
}

/// The first topics that move to another storage engine.
pub fn storage_moves(image: &Image) -> impl Iterator<Item = (&Arc<Topic>, &Move)> {
    let moving = image.topics().filter_map(|topic| match &topic.config.second_engine {
        Some(SecondEngine::Move(moves)) => Some((topic, moves)),
        _ => None,
    });
    moving.take(STORAGE_MOVES_MAX)
}
