//! What an operator's order loses.
//!
//! The node of each replica names the stale copy that it would promote, and the controller's own code elects the leader
//! on a copy of the metadata. So the result is that of the order, unless something changes in between.

mod words;

use super::Kind;
use super::inventory::{Examined, Extent, Holding, Holdings, Inventory};
use crate::ids::{LogId, NodeId};
use crate::metadata::controller::forecast::{Candidate, Order, after_order};
use crate::metadata::{Image, Partition, Topic};
use crate::names::{CONSUMER_OFFSETS, TRANSACTION_STATE, is_indispensable};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// The end of a range that has all later offsets.
pub const OPEN: i64 = i64::MAX;

/// The partitions of an inventory. Those that lose most are the first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    pub partitions: Vec<PartitionLoss>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionLoss {
    /// As in `orders-3`.
    pub name: String,
    /// By the ids of the nodes.
    pub holdings: Vec<(i32, Holding)>,
    /// What the metadata names in the object store, and why that cannot be used now.
    pub upload: Option<(Extent, Option<String>)>,
    pub continues: Continues,
    pub lost: Vec<Range<i64>>,
    /// Offsets at which acknowledged records may be lost, too. Only a location that was not examined could show that.
    pub doubtful: Vec<Range<i64>>,
    pub reuses_offsets: bool,
    pub deleted_can_return: bool,
    /// The first offsets and the producers of the transactions that are open in the log that continues.
    #[serde(default)]
    pub transactions: Vec<(i64, i64)>,
    /// That log is not open, so its transactions are unknown.
    #[serde(default)]
    pub may_have_transactions: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Continues {
    /// The order elects no leader.
    #[default]
    Undecided,
    Copy {
        node: i32,
        #[serde(rename = "place")]
        location: String,
        kind: Kind,
    },
    Empty {
        node: i32,
    },
    /// No log is left, and any of the nodes may lead.
    EmptyOnAnyNode,
    /// With the log of a node that was not examined.
    Unexamined {
        node: i32,
    },
    /// A log with unknown offsets takes part.
    Unknown,
    /// The replica that would lead stays offline if its log is on this disk.
    Waits {
        node: i32,
        #[serde(rename = "place")]
        location: String,
    },
}

impl PartitionLoss {
    pub fn is_harmless(&self) -> bool {
        self.lost.is_empty() && self.doubtful.is_empty() && !self.deleted_can_return
    }

    fn lost_offsets(&self) -> i64 {
        self.lost.iter().map(|range| range.end - range.start).fold(0, i64::saturating_add)
    }

    fn add(&mut self, range: Range<i64>, is_certain: bool) {
        if range.is_empty() {
            return;
        }
        let ranges = if is_certain { &mut self.lost } else { &mut self.doubtful };
        ranges.push(range);
        ranges.sort_unstable_by_key(|range| range.start);
        ranges.dedup_by(|next, last| {
            let touches = next.start <= last.end;
            last.end = if touches { last.end.max(next.end) } else { last.end };
            touches
        });
    }
}

pub fn loss(inventory: &Inventory<'_>) -> Loss {
    let image = inventory.image;
    let mut cases = Vec::new();
    for (log, holdings) in &inventory.partitions {
        let Some(topic) = image.existing_or_soft_deleted(log.topic) else { continue };
        let Some(state) = topic.partition(log.partition) else { continue };
        cases.push(Case { inventory, log: *log, topic, state, holdings });
    }
    let candidates = BTreeMap::from_iter(cases.iter().map(|case| (case.log, case.candidates())));
    let after = after_order(image, inventory.order, &candidates);
    let mut partitions = Vec::from_iter(cases.iter().map(|case| case.loss(&after)));
    partitions.sort_by_key(|it| (it.is_harmless(), -it.lost_offsets(), it.doubtful.first().map(|range| range.start)));
    Loss { partitions }
}

/// A mirror copies lost records again, and the coordinators of transactions and schemas need all of theirs. The end of a
/// deleted topic is forgotten with its disk.
fn fills_lost_end(topic: &Topic) -> bool {
    topic.mirror.is_none() && topic.undo.deleted.is_none() && !is_indispensable(&topic.name, topic.id)
}

/// One partition of an inventory.
struct Case<'a> {
    inventory: &'a Inventory<'a>,
    log: LogId,
    topic: &'a Topic,
    state: &'a Partition,
    holdings: &'a Holdings,
}

impl Case<'_> {
    fn is_eligible(&self, node: NodeId) -> bool {
        self.state.isr.contains(&node) || self.state.elr.contains(&node)
    }

    /// Whether the serving log of this replica has all committed records.
    fn is_complete(&self, node: NodeId) -> bool {
        let comparison = &self.state.comparison;
        // The metadata of a node that has stopped does not show what the others have done since.
        let is_current = !matches!(self.inventory.order, Order::Recover { .. } | Order::ServeCopy { .. });
        let is_verified = is_current && !comparison.unverified.contains(&node) && comparison.awaited.is_empty();
        let is_doubted = self.holdings.get(&node).is_some_and(|holding| holding.is_doubted);
        !is_doubted && self.is_eligible(node) && (is_verified || self.state.is_only_copy(node))
    }

    /// The log with which a replica would continue.
    fn log_of(&self, node: NodeId) -> Option<&Examined> {
        let holding = self.holdings.get(&node)?;
        let promotable = || holding.copies.iter().find(|copy| copy.is_promotable);
        match self.inventory.order {
            Order::GiveUpDisk { node: own, .. } if node.0 == *own => holding.serving().or_else(promotable),
            Order::GiveUpDisk { .. } => {
                let promotes = self.state.leader.is_none() && !self.is_eligible(node);
                promotable().filter(|_| promotes).or(holding.serving())
            }
            Order::Restore { .. } if self.resumes_without_disk(node) => holding.serving().or_else(promotable),
            Order::Unregister { node: own } if node.0 == *own => None,
            Order::ServeCopy { .. } => {
                let copies = holding.copies.iter().filter(|copy| copy.is_servable_copy);
                // The order lets a log with a damaged end be opened, so it may be the one that continues.
                let unopened = holding.copies.iter().find(|copy| copy.kind == Kind::StaleCopy && copy.extent.is_none());
                holding.serving().or(unopened).or(copies.max_by_key(|copy| copy.extent.map(|it| it.end)))
            }
            _ => holding.serving(),
        }
    }

    /// Whether it is an only copy whose disk was given up before this order.
    fn resumes_without_disk(&self, node: NodeId) -> bool {
        self.state.is_only_copy(node) && self.holdings.get(&node).is_some_and(|holding| holding.is_given_up)
    }

    /// A disk that may keep the replica offline after the order.
    fn awaited_disk(&self, node: NodeId) -> Option<&String> {
        let holding = self.holdings.get(&node).filter(|holding| holding.serving().is_none())?;
        let given_up = match self.inventory.order {
            Order::GiveUpDisk { node: own, path, .. } if node.0 == *own => Some(path),
            _ => None,
        };
        let awaited = holding.unexamined.iter().filter(|it| it.is_awaited);
        awaited.filter_map(|it| it.location.as_ref()).find(|location| Some(*location) != given_up)
    }

    fn candidates(&self) -> BTreeMap<NodeId, Candidate> {
        let candidate = |node: &NodeId| {
            let log = self.log_of(*node)?;
            Some((*node, Candidate { end: log.extent?.log_end(), is_promoted: log.kind == Kind::StaleCopy }))
        };
        self.holdings.keys().filter_map(candidate).collect()
    }

    fn loss(&self, after: &Image) -> PartitionLoss {
        let Inventory { image, order, store_failure, .. } = self.inventory;
        let upload = image.pointer(self.log).filter(|pointer| pointer.has_records()).map(|pointer| {
            let end = pointer.head.end.0;
            let last_epoch = Some(pointer.head.last_epoch.0);
            (Extent { start: pointer.start.0, end, last_epoch, high_watermark: end }, store_failure.clone())
        });
        let state =
            after.existing_or_soft_deleted(self.log.topic).and_then(|topic| topic.partition(self.log.partition));
        let state = state.unwrap_or(self.state);
        let leader = match order {
            Order::Recover { node } => Some(NodeId(*node)),
            Order::GiveUpDisk { node, .. } | Order::ServeCopy { node, .. } | Order::ReplaceNode { node }
                if self.state.is_only_copy(NodeId(*node)) =>
            {
                Some(NodeId(*node))
            }
            Order::ServeCopy { .. } | Order::ReplaceNode { .. } => None,
            Order::Restore { .. } => {
                state.leader.or(self.holdings.keys().copied().find(|node| self.resumes_without_disk(*node)))
            }
            _ => state.leader,
        };
        let mut loss = PartitionLoss {
            name: format!("{}-{}", self.topic.name, self.log.partition),
            holdings: self.holdings.iter().map(|(node, holding)| (node.0, holding.clone())).collect(),
            upload,
            continues: leader.map(|node| self.continues(node)).unwrap_or_default(),
            ..PartitionLoss::default()
        };
        if leader.is_none() && self.has_no_log_left(state) {
            loss.continues = Continues::EmptyOnAnyNode;
        }
        match order {
            Order::GiveUpDamage { found, .. } => self.add_damage(&mut loss, found),
            Order::AdoptStore { lacking } => {
                // The leader uploads its local records again.
                let local = leader.and_then(|node| self.log_of(node)?.extent);
                for range in lacking.get(&loss.name).into_iter().flatten() {
                    loss.add(range.start..range.end.min(local.map_or(OPEN, |it| it.start)), local.is_some());
                }
            }
            _ if leader.is_none() && self.waits_for_complete(after, state) => {}
            _ => self.add_end(&mut loss, leader),
        }
        // A lost record may be a tombstone.
        let loses_end = !matches!(order, Order::AdoptStore { .. });
        loss.deleted_can_return |= self.topic.config.cleanup_policy.compact && loses_end && !loss.is_harmless();
        loss
    }

    fn continues(&self, node: NodeId) -> Continues {
        if let Some(location) = self.awaited_disk(node) {
            return Continues::Waits { node: node.0, location: location.clone() };
        }
        match self.log_of(node) {
            Some(log) => Continues::Copy { node: node.0, location: log.location.clone(), kind: log.kind },
            None if self.holdings.get(&node).is_none_or(Holding::is_unknown) => Continues::Unexamined { node: node.0 },
            None => Continues::Empty { node: node.0 },
        }
    }

    /// Whether no replica is eligible after the order, and none has a log or waits for one.
    fn has_no_log_left(&self, after: &Partition) -> bool {
        let has_no_log = |(node, holding): (&NodeId, &Holding)| {
            !holding.is_unknown()
                && !after.elr.contains(node)
                && self.log_of(*node).is_none()
                && self.awaited_disk(*node).is_none()
        };
        matches!(self.inventory.order, Order::GiveUpDisk { .. })
            && !self.has_mounted_logs()
            && self.holdings.iter().all(has_no_log)
    }

    /// Whether the order may take the serving log of this node away.
    fn gives_up(&self, node: NodeId) -> bool {
        match self.inventory.order {
            Order::GiveUpDisk { node: own, .. } | Order::ReplaceNode { node: own } => node.0 == *own,
            Order::ServeCopy { node: own, .. } => node.0 == *own,
            _ => false,
        }
    }

    /// Whether the partition still waits for a replica that has all committed records.
    fn waits_for_complete(&self, after: &Image, state: &Partition) -> bool {
        let has_log = |node: NodeId| after.broker(node).is_some_and(|it| it.offline.binary_search(&self.log).is_err());
        let is_election = matches!(self.inventory.order, Order::ElectUnclean { .. } | Order::Restore { .. });
        !is_election && state.elr.iter().any(|node| !self.gives_up(*node) && self.is_complete(*node) && has_log(*node))
    }

    /// Damaged records are lost, unless another log has them in a form that a repair accepts.
    fn add_damage(&self, loss: &mut PartitionLoss, found: &[(i32, Range<i64>)]) {
        let is_all_known = self.holdings.values().all(|holding| holding.unexamined.is_empty());
        let serving = || self.holdings.values().filter_map(Holding::serving);
        let logs = || self.holdings.values().flat_map(|it| &it.copies).filter(|copy| copy.kind != Kind::Quarantined);
        let found = found.iter().filter(|(partition, _)| *partition == self.log.partition).map(|(_, range)| range);
        for range in serving().flat_map(|log| &log.damaged).chain(found) {
            let may_have_some = |log: &Examined| {
                let is_damaged = log.damaged.iter().any(|it| it.start <= range.start && range.end <= it.end);
                !is_damaged && log.extent.is_some_and(|it| it.start < range.end && range.start < it.end)
            };
            loss.add(range.clone(), is_all_known && !logs().any(may_have_some));
        }
    }

    /// What other copies have after the end of the log that continues.
    fn add_end(&self, loss: &mut PartitionLoss, leader: Option<NodeId>) {
        let best = || self.candidates().into_iter().max_by_key(|(_, it)| it.end).map(|(node, _)| node);
        let node = leader.or_else(best);
        let log = node.and_then(|node| self.log_of(node));
        let is_whole = |it: &Extent| it.high_watermark <= it.end;
        let is_intact = match log {
            Some(log) => log.kind == Kind::Serving && log.extent.as_ref().is_some_and(is_whole),
            None => matches!(loss.continues, Continues::Unexamined { node } if !self.gives_up(NodeId(node))),
        };
        if is_intact && leader.is_some_and(|node| self.is_complete(node)) {
            return;
        }
        let own = log.and_then(|log| log.extent).unwrap_or_default();
        let mut others = Vec::new();
        let mut is_end_known = false;
        for (node, holding) in self.holdings {
            let had = holding.unexamined.iter().find_map(|it| it.had);
            let serving = holding.serving().and_then(|log| log.extent).or(had);
            is_end_known |= self.is_complete(*node) && serving.as_ref().is_some_and(is_whole);
            let logs = holding.copies.iter().filter(|copy| copy.kind != Kind::Quarantined);
            others.extend(logs.filter_map(|copy| copy.extent).chain(had));
        }
        let has_mounted_logs = self.has_mounted_logs();
        let cannot_be_opened = log.is_some_and(|log| log.extent.is_none());
        let waits = matches!(loss.continues, Continues::Waits { .. });
        if leader.is_some() && !waits && (has_mounted_logs || cannot_be_opened || self.has_unexamined_candidate()) {
            loss.continues = Continues::Unknown;
        }
        let is_certain = !waits && !matches!(loss.continues, Continues::Undecided | Continues::Unknown);

        // A log that ends below the uploads continues after them.
        let uploaded_end = loss.upload.as_ref().map_or(0, |(upload, _)| upload.end);
        let deleted_end = others.iter().map(|it| it.start).max().filter(|_| loss.upload.is_none());
        let first = uploaded_end.max(deleted_end.unwrap_or(0));
        let end = own.end.max(first);
        let ends = others.iter().filter(|it| it.last_epoch >= own.last_epoch).map(|it| it.end.max(it.high_watermark));
        let known_end = ends.chain(self.state.comparison.committed.map(|it| it.offset.0)).fold(end, i64::max);
        loss.add(end..known_end, is_certain);
        if !is_end_known {
            loss.add(known_end..OPEN, false);
        }

        // A later leader may have replaced the records of this log that were not committed.
        let lossy_epoch = node.and_then(|node| self.holdings.get(&node)?.lossy_epoch);
        let may_have_later_epoch = !is_end_known || others.iter().any(|it| it.last_epoch > own.last_epoch);
        if may_have_later_epoch && own.last_epoch < lossy_epoch {
            loss.add(first..end, false);
        } else if may_have_later_epoch && self.state.replicas.len() > 1 {
            let earlier = others.iter().filter(|it| it.last_epoch <= own.last_epoch);
            loss.add(earlier.map(|it| it.high_watermark).fold(first, i64::max)..end, false);
        }
        // An only copy continues after the end that its node knows.
        let is_only_copy = node.is_some_and(|node| self.state.is_only_copy(node));
        let fills = is_only_copy && is_end_known && uploaded_end <= own.end && fills_lost_end(self.topic);
        loss.reuses_offsets = !loss.is_harmless() && !fills;
        loss.deleted_can_return = has_mounted_logs || log.is_some_and(|log| log.kind == Kind::StaleCopy);

        let is_copy = self.topic.mirror_state().is_some_and(|state| !state.accepts_writes());
        if self.inventory.image.topic(TRANSACTION_STATE).is_some() && !is_copy && !loss.is_harmless() {
            let known = log.and_then(|log| log.transactions.clone());
            let is_empty = matches!(loss.continues, Continues::Empty { .. } | Continues::EmptyOnAnyNode);
            let takes_transactions = !self.topic.internal || *self.topic.name == *CONSUMER_OFFSETS;
            loss.may_have_transactions = known.is_none() && !is_empty && takes_transactions;
            loss.transactions = known.unwrap_or_default();
        }
    }

    /// Whether the disk that replaces a lost one brings logs.
    fn has_mounted_logs(&self) -> bool {
        let Order::GiveUpDisk { node, path, is_replaced: true } = self.inventory.order else { return false };
        let mut locations = self.holdings.get(&NodeId(*node)).into_iter().flat_map(|holding| &holding.unexamined);
        locations.any(|it| it.has_logs && it.location.as_ref() == Some(path))
    }

    /// Whether a node takes part in the election that runs, and was not examined.
    fn has_unexamined_candidate(&self) -> bool {
        let serves = |node: NodeId| self.inventory.image.broker(node).is_some_and(|broker| broker.serves(self.log));
        let elects = !matches!(self.inventory.order, Order::Recover { .. });
        elects && self.holdings.iter().any(|(node, holding)| holding.is_unknown() && serves(*node))
    }
}
