//! Selects the brokers for new replicas of existing partitions, and limits how many move at a time. It does not know why
//! a replica moves.
//!
//! **Targets.** A replica goes to the rack with the fewest replicas of its partition, there to the broker with the fewest
//! replicas of its topic, and then to the one with the fewest replicas. Running moves count as finished. If that broker is
//! busy, the partition waits for it. So the result does not depend on which copies are fast. Within the rack, a replica that a
//! running move would remove comes first, since keeping it copies nothing. A partition without a replica in the preferred racks
//! of its leaders gets one there first.
//!
//! **Leaders.** If a partition gains replicas, a new one becomes its preferred leader if that spreads the leaders more evenly.
//! Otherwise the first broker of a grown cluster would lead all partitions, and its clients would not learn of the others.
//!
//! **Limits.** The limits include reassignments that an operator has started. They exclude reassignments whose target is down
//! or full, or that have no leader, so that such a node does not stop the moves between the others.
//! A broker whose disk would pass its limit is no target ([`crate::metadata::cluster_space`]). A cordoned one only gets a replica in place
//! of one that must leave its node.

use super::super::reassign::moving;
use crate::ids::{LogId, NodeId, TopicId};
use crate::metadata::cluster_space::{Budget, Fit};
use crate::metadata::demotion_reasons::DemotionReason;
use crate::metadata::image::{Image, Partition, Topic};
use std::collections::BTreeMap;

/// Maximum number of replicas that a broker receives at a time.
pub const MOVES_IN_MAX: usize = 4;
/// Maximum number of partitions that are copied from one leader at a time.
pub const MOVES_OUT_MAX: usize = 4;
/// Maximum number of partitions that move at a time in the cluster.
pub const MOVES_MAX: usize = 50;
/// Maximum number of partitions per round that find their target busy. Each costs a look at all brokers.
const BUSY_TARGETS_PER_ROUND: usize = 200;

type Counts = BTreeMap<NodeId, usize>;

/// The moves of one round.
pub(super) struct Planner<'a> {
    image: &'a Image,
    /// The brokers that can receive replicas, with their racks.
    targets: BTreeMap<NodeId, Option<&'a str>>,
    budget: Option<Budget<'a>>,
    moves: usize,
    incoming: Counts,
    outgoing: Counts,
    busy_targets: usize,
    /// The replicas of each broker, in total and by topic. They are counted when they are first needed.
    replicas: Option<Counts>,
    replicas_of_topics: BTreeMap<TopicId, Counts>,
    /// The partitions that prefer each broker as their leader, counted in the same way.
    preferred: Option<Counts>,
    preferred_of_topics: BTreeMap<TopicId, Counts>,
}

/// Whether the broker runs and has space for records.
pub fn can_receive(image: &Image, node: NodeId) -> bool {
    image.is_active(node)
        && !image.demotion_reasons().lacks_disk(node)
        && !image.demotion_reasons().has(node, DemotionReason::impairs)
}

/// The added replicas that are not in sync yet.
pub(super) fn incomplete(partition: &Partition) -> impl Iterator<Item = NodeId> {
    partition.adding.iter().copied().filter(|node| !partition.isr.contains(node))
}

/// Counts the first `places` replicas of each partition. The first one is its preferred leader.
fn count<'a>(topics: impl IntoIterator<Item = &'a Topic>, replicas_max: usize) -> Counts {
    let mut counts = Counts::new();
    let partitions = topics.into_iter().flat_map(|topic| &topic.partitions);
    partitions.flat_map(|partition| partition.staying().take(replicas_max)).for_each(|node| add(&mut counts, node));
    counts
}

/// Puts one of the `new` replicas first, if that spreads the preferred leaders of the topic more evenly. If it makes no
/// difference for the topic, the leaders of all topics decide.
fn prefer_idle(of_topic: &mut Counts, total: &mut Counts, replicas: &mut [NodeId], new: &[NodeId]) {
    let leads = |node: NodeId, more: usize| (of(of_topic, node) + more, of(total, node) + more);
    let candidates = replicas.iter().copied().enumerate().filter(|(_, node)| new.contains(node));
    let Some((at, idle)) = candidates.min_by_key(|(_, node)| leads(*node, 0)) else { return };
    let busy = replicas[0];
    if leads(idle, 1) < leads(busy, 0) {
        for counts in [of_topic, total] {
            add(counts, idle);
            counts.entry(busy).and_modify(|count| *count -= 1);
        }
        replicas[..=at].rotate_right(1);
    }
}

fn add(counts: &mut Counts, node: NodeId) {
    *counts.entry(node).or_default() += 1;
}

fn of(counts: &Counts, node: NodeId) -> usize {
    counts.get(&node).copied().unwrap_or(0)
}

fn rack(image: &Image, node: NodeId) -> Option<&str> {
    image.broker(node)?.rack.as_deref()
}

impl<'a> Planner<'a> {
    pub fn new(image: &'a Image) -> Self {
        let targets = image.staying_brokers().filter(|node| can_receive(image, *node));
        let mut planner = Self {
            image,
            targets: targets.map(|node| (node, rack(image, node))).collect(),
            budget: Budget::new(image),
            moves: 0,
            incoming: Counts::new(),
            outgoing: Counts::new(),
            busy_targets: 0,
            replicas: None,
            replicas_of_topics: BTreeMap::new(),
            preferred: None,
            preferred_of_topics: BTreeMap::new(),
        };
        for partition in image.topics().flat_map(|topic| &topic.partitions) {
            let Some(leader) = partition.leader.filter(|_| planner.is_copying(partition)) else { continue };
            planner.moves += 1;
            add(&mut planner.outgoing, leader);
            incomplete(partition).for_each(|node| add(&mut planner.incoming, node));
        }
        planner
    }

    fn is_copying(&self, partition: &Partition) -> bool {
        incomplete(partition).any(|node| can_receive(self.image, node))
    }

    /// Whether no further move begins in this round.
    pub fn is_exhausted(&self) -> bool {
        self.moves >= MOVES_MAX || self.busy_targets >= BUSY_TARGETS_PER_ROUND
    }

    /// Whether the disk of a broker has space for a copy.
    pub fn fit(&self, log: LogId, node: NodeId) -> Fit {
        self.budget.as_ref().map_or(Fit::Yes, |budget| budget.fit(log, node))
    }

    /// The brokers that could get a replica of the partition if their disks have space, or keep one that a running move
    /// would remove. `leaving` are the replicas that must be replaced.
    pub fn targets_for(&self, log: LogId, partition: &Partition, leaving: &[NodeId]) -> Vec<(NodeId, Fit)> {
        let free = self.targets.keys().copied().filter(|node| !partition.staying().any(|it| it == *node));
        let free = free.filter(|node| !leaving.is_empty() || !self.image.is_cordoned(*node));
        free.map(|node| (node, if partition.removing.contains(&node) { Fit::Yes } else { self.fit(log, node) }))
            .collect()
    }

    /// The state in which the partition begins to move a replica to a given broker. `None` if it cannot begin now.
    pub fn move_replica(&mut self, log: LogId, partition: &Partition, from: NodeId, to: NodeId) -> Option<Partition> {
        let leader = partition.leader.filter(|leader| of(&self.outgoing, *leader) < MOVES_OUT_MAX)?;
        let is_target = self.targets.contains_key(&to) && self.fit(log, to) == Fit::Yes;
        if self.moves >= MOVES_MAX || !is_target || of(&self.incoming, to) >= MOVES_IN_MAX {
            return None;
        }
        let goal = partition.staying().map(|node| if node == from { to } else { node });
        let target = moving(partition, goal.collect()).ok()?;
        self.moves += 1;
        add(&mut self.outgoing, leader);
        add(&mut self.incoming, to);
        self.budget.iter_mut().for_each(|budget| budget.take(log, to));
        Some(target)
    }

    /// The state in which the partition begins to replace the replicas `leaving`, and to add `more`. If there are too few
    /// targets, it does a part of this. `None` if it cannot begin now.
    ///
    /// A new replica takes the place of the one that it replaces, so that the preferred leaders stay evenly spread.
    pub fn replace(
        &mut self,
        log: LogId,
        topic: &Topic,
        partition: &Partition,
        leaving: &[NodeId],
        more: usize,
    ) -> Option<Partition> {
        let (image, leader) = (self.image, partition.leader?);
        let is_counted = self.is_copying(partition);
        if !is_counted && of(&self.outgoing, leader) >= MOVES_OUT_MAX {
            return None;
        }
        let mut free = self.targets_for(log, partition, leaving);
        free.retain(|(_, fit)| *fit != Fit::No);
        // The next round adds replicas, without cordoned brokers.
        let more = if free.iter().any(|(node, _)| image.is_cordoned(*node)) { 0 } else { more };
        let needed = free.len().min(leaving.len() + more);
        if needed == 0 || free.iter().any(|(_, fit)| *fit == Fit::NotMeasured) {
            return None;
        }
        let all = || image.topics().map(|topic| &**topic);
        let total = self.replicas.get_or_insert_with(|| count(all(), usize::MAX));
        let of_topic = self.replicas_of_topics.entry(topic.id).or_insert_with(|| count([topic], usize::MAX));
        let kept = partition.staying().filter(|node| !leaving.contains(node));
        let mut racks: Vec<Option<&str>> = kept.map(|node| rack(image, node)).collect();
        let mut chosen: Vec<NodeId> = Vec::new();
        let suits_leader = |node: NodeId| topic.config.leader_racks.contains(image, node);
        let keeps_leader = partition.staying().any(|node| !leaving.contains(&node) && suits_leader(node));
        while chosen.len() < needed {
            let lacks_leader = !keeps_leader && !chosen.iter().copied().any(suits_leader);
            let is_free =
                |id: &NodeId| free.binary_search_by_key(id, |(node, _)| *node).is_ok() && !chosen.contains(id);
            let (node, rack) = self.targets.iter().filter(|(id, _)| is_free(id)).min_by_key(|(node, rack)| {
                let (in_rack, needs_copy) =
                    (racks.iter().filter(|has| has == rack), !partition.removing.contains(node));
                (
                    in_rack.count(),
                    lacks_leader && !suits_leader(**node),
                    needs_copy,
                    of(of_topic, **node),
                    of(total, **node),
                )
            })?;
            if of(&self.incoming, *node) >= MOVES_IN_MAX {
                self.busy_targets += 1;
                return None;
            }
            chosen.push(*node);
            racks.push(*rack);
        }
        let mut new = chosen.iter().copied();
        let replaced = |node| if leaving.contains(&node) { new.next().unwrap_or(node) } else { node };
        let mut goal: Vec<NodeId> = partition.staying().map(replaced).collect();
        goal.extend(new);
        if leaving.is_empty() {
            let total = self.preferred.get_or_insert_with(|| count(all(), 1));
            let of_topic = self.preferred_of_topics.entry(topic.id).or_insert_with(|| count([topic], 1));
            prefer_idle(of_topic, total, &mut goal, &chosen);
        }
        let target = moving(partition, goal).ok()?;
        for node in chosen {
            for counts in [&mut *total, &mut *of_topic, &mut self.incoming] {
                add(counts, node);
            }
            if !partition.removing.contains(&node) {
                self.budget.iter_mut().for_each(|budget| budget.take(log, node));
            }
        }
        if !is_counted {
            self.moves += 1;
            add(&mut self.outgoing, leader);
        }
        Some(target)
    }
}
