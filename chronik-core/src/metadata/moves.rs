//! The configurations that make the controller move replicas ([`super::controller::plan_moves`]).
//!
//! | Configuration | Of | Meaning |
//! |---|---|---|
//! | [`DRAIN`] | all brokers | The nodes to empty. The controller removes a node from the list when it has left the cluster. |
//! | [`DEPARTED`] | all brokers | The data directories of drained nodes that have left. A node that returns with its directory is drained again. |
//! | [`REPLICAS`] | a topic | The number of replicas to reach. The controller removes it when all partitions have them. |
//! | [`super::rebalancing::PLAN`] | all brokers | The steps of a rebalance. The controller removes it when they are done. |
//! | [`super::rebalancing::DONE`] | all brokers | The steps of recent rebalances, whose partitions rest. |
//! | [`MOVE_RATE`] | all brokers | The limit for the copies. |
//! | [`MOVE_RATE_NEEDED`] | all brokers | A higher limit, which only the controller sets, while producers are too fast for the other. |
//! | [`DISK_PERCENT`] | all brokers | How full the copies may make a disk ([`super::cluster_space`]). |
//!
//! These and the partitions are the whole state, so a new controller continues where the last one has stopped. Earlier
//! releases store configurations that they do not know, and ignore them.

use super::dynamic_broker_config::definition;
use super::image::{ConfigResource, Image, Partition, Topic};
use super::rebalancing;
use super::topic_config::split_list;
use crate::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};

pub const DRAIN: &str = "chronik.drain";
pub const DEPARTED: &str = "chronik.drain.departed";
pub const DISK_PERCENT: &str = "chronik.move.disk.percent";
pub const REPLICAS: &str = "chronik.replicas";
pub const MOVE_RATE: &str = "chronik.move.rate";
pub const MOVE_RATE_NEEDED: &str = "chronik.move.rate.needed";
pub const DEFAULT_REPLICAS: &str = "default.replication.factor";

/// The configurations that need the same right as reassignments do.
pub const NEED_ALTER: [&str; 3] = [DRAIN, rebalancing::MODE, rebalancing::PLAN];

/// The nodes in a value of [`DRAIN`].
pub(super) fn drained_nodes(text: Option<&str>) -> BTreeSet<NodeId> {
    split_list(text.unwrap_or_default()).iter().filter_map(|id| id.parse().ok().map(NodeId)).collect()
}

impl Image {
    /// The nodes that are being emptied, or are empty and have not stopped yet.
    pub fn drained(&self) -> &BTreeSet<NodeId> {
        &self.drained
    }

    pub fn is_drained(&self, node: NodeId) -> bool {
        self.drained.contains(&node)
    }

    pub(super) fn has_drained_replicas(&self) -> bool {
        self.drained.iter().any(|node| self.topics.has_replicas_on(*node))
    }

    /// The drained nodes that have left the cluster, with their data directories.
    pub fn departed(&self) -> BTreeMap<NodeId, [u8; 16]> {
        self.departures().into_iter().collect()
    }

    /// The value of [`DEPARTED`], the oldest first. Each item is `NODE:DIRECTORY`, with hexadecimal digits for the directory.
    pub(super) fn departures(&self) -> Vec<(NodeId, [u8; 16])> {
        let parse = |item: &String| {
            let (node, directory) = item.split_once(':')?;
            Some((NodeId(node.parse().ok()?), u128::from_str_radix(directory, 16).ok()?.to_be_bytes()))
        };
        let text = self.overrides(&ConfigResource::AllBrokers).get(DEPARTED);
        split_list(text.map_or("", String::as_str)).iter().filter_map(parse).collect()
    }

    /// The registered brokers that are not drained.
    pub fn staying_brokers(&self) -> impl Iterator<Item = NodeId> {
        self.brokers().keys().copied().filter(|node| !self.is_drained(*node))
    }

    /// The number of replicas of new topics, if it was set for the cluster.
    pub fn cluster_replication_factor(&self) -> Option<i16> {
        self.overrides(&ConfigResource::AllBrokers).get(DEFAULT_REPLICAS)?.trim().parse().ok()
    }

    pub fn needed_move_rate(&self) -> Option<u64> {
        self.overrides(&ConfigResource::AllBrokers).get(MOVE_RATE_NEEDED)?.parse().ok()
    }

    /// The limit for the copies, in bytes per second.
    pub fn move_rate(&self) -> Option<u64> {
        let def = definition(MOVE_RATE)?;
        let set = self.overrides(&ConfigResource::AllBrokers).get(MOVE_RATE);
        let value = set.and_then(|text| def.parse(text).ok()).or_else(|| def.parse(def.default).ok())?;
        u64::try_from(value.as_i64()).ok().max(self.needed_move_rate())
    }

    /// Whether a node is drained, a topic gets more replicas, or a rebalance runs.
    pub fn has_moves(&self) -> bool {
        let grows = || self.topics.growing().next().is_some();
        !self.drained.is_empty() || !self.rebalancing.is_empty() || grows()
    }

    /// The limits of a broker for throttled replicas, as a leader and as a follower. [`MOVE_RATE`] applies only while
    /// [`Self::has_moves`].
    pub fn throttled_rates(&self, broker: NodeId) -> [Option<u64>; 2] {
        let (config, of_moves) = (self.broker_config(broker), self.move_rate().filter(|_| self.has_moves()));
        [config.leader_throttled_rate, config.follower_throttled_rate].map(|own| own.into_iter().chain(of_moves).min())
    }

    /// Whether the replicas that are being added to this partition are limited by [`MOVE_RATE`].
    pub fn throttles_move(&self, topic: &Topic, partition: &Partition) -> bool {
        let drains = || partition.removing.iter().any(|node| self.is_drained(*node));
        let rebalances =
            || self.rebalancing.0.iter().any(|(log, step)| log.topic == topic.id && step.is_running(partition));
        !partition.adding.is_empty() && (topic.config.replicas.is_some() || drains() || rebalances())
    }
}
