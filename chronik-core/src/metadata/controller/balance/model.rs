//! The cluster as the planned steps leave it. Nodes, racks and partitions are indexes, so that plans for 100,000 partitions
//! take a fraction of a second.

use super::super::moves::can_receive;
use super::{Device, Loads, PROPOSED_MAX, Proposed, Reason, Share};
use crate::ids::{LogId, NodeId, TopicId};
use crate::metadata::image::{Image, Partition};
use crate::metadata::leader_racks::LeaderRacks;
use crate::metadata::rebalancing::Step;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Node {
    pub id: NodeId,
    pub rack: usize,
    pub device: Option<Device>,
    /// The used bytes if all copies to this node finish before any from it.
    pub peak: u64,
    pub traffic: u64,
    pub can_receive: bool,
    pub can_lead: bool,
    /// Its replicas as (bytes, partition), ascending. Not updated by steps, since a partition changes only once.
    pub replicas: Vec<(u64, usize)>,
}

pub(super) struct Part<'a> {
    pub log: LogId,
    pub topic: &'a str,
    pub state: &'a Partition,
    pub leader_racks: &'a LeaderRacks,
    /// The nodes of its replicas after a planned copy, the preferred leader first.
    pub nodes: Vec<usize>,
    /// The size of its largest replica.
    pub bytes: u64,
    pub traffic: u64,
    pub may_copy: bool,
    pub may_change_leader: bool,
}

pub(super) struct Model<'a> {
    image: &'a Image,
    pub nodes: Vec<Node>,
    pub parts: Vec<Part<'a>>,
    /// The number of racks; 1 unless all nodes name one.
    pub racks: usize,
    pub steps: Vec<Proposed>,
}

impl<'a> Model<'a> {
    pub fn new(image: &'a Image, loads: &Loads) -> Self {
        let resting = image.resting();
        let racks: Option<BTreeSet<&str>> = image.brokers().values().map(|broker| broker.rack.as_deref()).collect();
        let racks: Vec<&str> = racks.into_iter().flatten().collect();
        let nodes = image.brokers().values().map(|broker| Node {
            id: broker.id,
            rack: racks.binary_search(&broker.rack.as_deref().unwrap_or_default()).unwrap_or(0),
            device: loads.get(&broker.id).and_then(|load| load.device).filter(|device| device.total > 0),
            peak: 0,
            traffic: 0,
            can_receive: can_receive(image, broker.id) && !image.is_cordoned(broker.id),
            can_lead: broker.is_active() && !image.demotion_reasons().brokers.contains_key(&broker.id),
            replicas: Vec::new(),
        });
        let mut model =
            Self { image, nodes: nodes.collect(), parts: Vec::new(), racks: racks.len().max(1), steps: Vec::new() };
        let mut ranges: BTreeMap<TopicId, (usize, usize)> = BTreeMap::new();
        for topic in image.topics() {
            ranges.insert(topic.id, (model.parts.len(), topic.partitions.len()));
            for (partition, state) in (0..).zip(&topic.partitions) {
                let log = LogId { topic: topic.id, partition };
                let leader_racks = &topic.config.leader_racks;
                let nodes = model.by_preference(leader_racks, state.replicas.iter().copied());
                let is_steady =
                    state.leader.is_some() && nodes.len() == state.replicas.len() && !state.is_reassigning();
                model.parts.push(Part {
                    log,
                    topic: &topic.name,
                    state,
                    leader_racks,
                    nodes,
                    bytes: 0,
                    traffic: 0,
                    may_copy: is_steady && topic.config.second_engine.is_none() && !resting.contains(&(log, true)),
                    may_change_leader: is_steady && !resting.contains(&(log, false)),
                });
            }
        }
        model.add_loads(loads, &ranges);
        model
    }

    /// `ranges`: the first index and the number of each topic's partitions.
    fn add_loads(&mut self, loads: &Loads, ranges: &BTreeMap<TopicId, (usize, usize)>) {
        let find = |log: LogId| {
            let (first, count) = ranges.get(&log.topic)?;
            usize::try_from(log.partition).ok().filter(|number| number < count).map(|number| first + number)
        };
        for (index, node) in self.nodes.iter_mut().enumerate() {
            for replica in loads.get(&node.id).into_iter().flat_map(|load| &load.replicas) {
                match find(replica.log).filter(|part| self.parts[*part].nodes.contains(&index)) {
                    Some(at) => {
                        let part = &mut self.parts[at];
                        part.bytes = part.bytes.max(replica.bytes);
                        part.traffic = part.traffic.saturating_add(replica.written).saturating_add(replica.read);
                        node.replicas.push((replica.bytes, at));
                    }
                    // The node is about to delete this replica.
                    None => node.device.iter_mut().for_each(|it| it.used = it.used.saturating_sub(replica.bytes)),
                }
            }
            node.replicas.sort_unstable();
            node.peak = node.device.map_or(0, |device| device.used);
        }
        for part in &self.parts {
            if let Some(leader) = part.nodes.first() {
                self.nodes[*leader].traffic = self.nodes[*leader].traffic.saturating_add(part.traffic);
            }
        }
    }

    fn index(&self, id: NodeId) -> Option<usize> {
        self.nodes.binary_search_by_key(&id, |node| node.id).ok()
    }

    /// The nodes of these replicas, the preferred leader first.
    fn by_preference(&self, racks: &LeaderRacks, replicas: impl Iterator<Item = NodeId>) -> Vec<usize> {
        let mut nodes: Vec<usize> = replicas.filter_map(|id| self.index(id)).collect();
        nodes.sort_by_key(|node| !racks.contains(self.image, self.nodes[*node].id));
        nodes
    }

    /// Whether the node is in one of the racks that the partition prefers for its leader.
    pub fn suits_leader(&self, part: usize, node: usize) -> bool {
        self.parts[part].leader_racks.contains(self.image, self.nodes[node].id)
    }

    /// Whether a copy would move the partition's last replica out of these racks.
    pub fn leaves_leader_racks(&self, part: usize, from: usize, to: usize) -> bool {
        let mut others = self.parts[part].nodes.iter().copied().filter(|node| *node != from).chain([to]);
        self.suits_leader(part, from) && !others.any(|node| self.suits_leader(part, node))
    }

    pub fn shares(&self) -> Vec<Share> {
        self.nodes.iter().map(|node| Share { device: node.device, traffic: node.traffic }).collect()
    }

    pub fn takes_steps(&self) -> bool {
        self.steps.len() < PROPOSED_MAX
    }

    /// The number of the partition's replicas in a rack, without the one on `except`.
    pub fn in_rack(&self, part: usize, rack: usize, except: usize) -> usize {
        self.parts[part].nodes.iter().filter(|node| **node != except && self.nodes[**node].rack == rack).count()
    }

    /// Plans a copy. The new replica takes the place of the old one, also as the preferred leader if racks do not decide.
    pub fn copy(&mut self, part: usize, from: usize, to: usize, reason: Reason) {
        let bytes = self.parts[part].bytes;
        self.nodes[from].device.iter_mut().for_each(|device| device.used = device.used.saturating_sub(bytes));
        let target = &mut self.nodes[to];
        target.device.iter_mut().for_each(|device| device.used = device.used.saturating_add(bytes));
        target.peak = target.peak.saturating_add(bytes);
        let (old, new) = (self.nodes[from].id, self.nodes[to].id);
        let replicas = self.parts[part].state.replicas.iter().map(|id| if *id == old { new } else { *id });
        let nodes = self.by_preference(self.parts[part].leader_racks, replicas);
        self.add(part, [from, nodes[0]], Step::Copy { from: old, to: new }, bytes, reason);
        self.parts[part].nodes = nodes;
    }

    /// Plans another preferred leader.
    pub fn lead(&mut self, part: usize, from: usize, to: usize) {
        self.add(part, [from, to], Step::Lead { to: self.nodes[to].id }, 0, Reason::Traffic);
    }

    /// `leader`: the preferred one after the step.
    fn add(&mut self, part: usize, [from, leader]: [usize; 2], step: Step, bytes: u64, reason: Reason) {
        let part = &mut self.parts[part];
        (part.may_copy, part.may_change_leader) = (false, false);
        let before = part.nodes[0];
        let traffic = if before == leader { 0 } else { part.traffic };
        self.nodes[before].traffic = self.nodes[before].traffic.saturating_sub(traffic);
        self.nodes[leader].traffic = self.nodes[leader].traffic.saturating_add(traffic);
        self.steps.push(Proposed { log: part.log, step, from: self.nodes[from].id, bytes, traffic, reason });
    }
}
