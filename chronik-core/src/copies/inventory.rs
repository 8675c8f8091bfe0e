//! What nodes tell each other about their copies before an operator accepts a loss. Offsets and epochs are numbers, as in the JSON.

use super::choice::{Facts, Step};
use super::{Copy, Kind, LogLocation};
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset};
use crate::metadata::controller::forecast::Order;
use crate::metadata::log_comparison::LogEnd;
use crate::metadata::{ConfigResource, Image, Partition, Topic};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

pub const UNCLEAN_ELECTIONS: &str = "unclean.leader.election.enable";

impl Order {
    /// The partitions that can lose records, as far as the metadata shows. It does not show which replicas are on a disk.
    fn concerns(&self, image: &Image) -> Vec<LogId> {
        let mut logs = Vec::new();
        for topic in image.topics().chain(image.soft_deleted_topics()) {
            let concerned = (0..).zip(&topic.partitions).filter(|(index, it)| self.is_for(image, topic, *index, it));
            logs.extend(concerned.map(|(partition, _)| LogId { topic: topic.id, partition }));
        }
        logs
    }

    fn is_for(&self, image: &Image, topic: &Topic, index: i32, state: &Partition) -> bool {
        let exists = topic.undo.deleted.is_none();
        let is_named = |name: &String| exists && **name == *topic.name;
        match self {
            Self::GiveUpDisk { node, .. } | Self::Unregister { node } | Self::ReplaceNode { node } => {
                let node = NodeId(*node);
                let has_other = state.isr.iter().any(|other| *other != node);
                state.replicas.contains(&node) && (!has_other || state.comparison.awaited.contains(&node))
            }
            Self::GiveUpDamage { topic, .. } => is_named(topic),
            Self::ElectUnclean { topic: Some(name) } => is_named(name) && state.leader.is_none(),
            Self::ElectUnclean { topic: None } => {
                let own = image.overrides(&ConfigResource::Topic(topic.name.to_string()));
                exists && state.leader.is_none() && !own.contains_key(UNCLEAN_ELECTIONS)
            }
            Self::Restore { topic_id } => topic.id.0 == *topic_id,
            Self::AdoptStore { lacking } => exists && lacking.contains_key(&format!("{}-{index}", topic.name)),
            Self::ServeCopy { node, topics } => topics.iter().any(is_named) && state.replicas.contains(&NodeId(*node)),
            Self::Recover { .. } => true,
        }
    }
}

/// The offsets of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    pub start: i64,
    pub end: i64,
    pub last_epoch: Option<i32>,
    /// The records below it are known to be committed.
    pub high_watermark: i64,
}

impl Extent {
    pub fn of(copy: &Copy) -> Option<Self> {
        (copy.is_readable && copy.is_own).then(|| Self {
            start: copy.start.0,
            end: copy.end.0,
            last_epoch: copy.last_epoch.map(|epoch| epoch.0),
            high_watermark: copy.high_watermark.0,
        })
    }

    pub fn log_end(self) -> LogEnd {
        LogEnd { last_epoch: self.last_epoch.map(LeaderEpoch), offset: Offset(self.end) }
    }
}

/// A copy that was examined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Examined {
    /// The path of its disk or folder, or the name of its engine.
    #[serde(rename = "place")]
    pub location: String,
    pub kind: Kind,
    /// `None` if it cannot be opened, or is not a log of this replica.
    pub extent: Option<Extent>,
    pub damaged: Vec<Range<i64>>,
    /// It is the stale copy that the node would promote.
    pub is_promotable: bool,
    /// It is the copy of a move, and `--serve-copy` can serve it.
    pub is_servable_copy: bool,
    /// The first offsets and the producers of its open transactions, without those that a mirror has copied. `None` if the log
    /// is not open.
    #[serde(default)]
    pub transactions: Option<Vec<(i64, i64)>>,
}

impl Examined {
    pub fn new(location: String, kind: Kind, extent: Option<Extent>) -> Self {
        Self {
            location,
            kind,
            extent,
            damaged: Vec::new(),
            is_promotable: false,
            is_servable_copy: false,
            transactions: None,
        }
    }
}

/// A location that may have a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unexamined {
    /// `None` for the whole node.
    #[serde(rename = "place")]
    pub location: Option<String>,
    pub why: String,
    /// The serving log was there when the disk failed, and the node has run since.
    pub had: Option<Extent>,
    /// What is mounted there has logs. They become stale copies if it replaces the disk.
    pub has_logs: bool,
    /// It is a disk that may have the serving log. The replica uses no other log instead, unless that disk is given up.
    #[serde(default)]
    pub is_awaited: bool,
}

/// What one node has of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holding {
    pub copies: Vec<Examined>,
    pub unexamined: Vec<Unexamined>,
    /// The epoch of the last accepted loss. A log that ends before it may have other records than the partition.
    pub lossy_epoch: Option<i32>,
    /// The start has taken another log for the serving one, which was missing. It may lack records.
    #[serde(default)]
    pub is_doubted: bool,
    /// Its disk was given up, and it has no other one yet. The replica of a deleted topic gets one only after a restore.
    #[serde(default)]
    pub is_given_up: bool,
}

impl Holding {
    /// `name` returns the name of a location for operators.
    pub fn of(facts: &Facts, name: impl Fn(&LogLocation) -> String) -> Self {
        let mut holding = Self { lossy_epoch: facts.replica.lossy_epoch.map(|epoch| epoch.0), ..Self::default() };
        let promotion = facts.promotion();
        for copy in &facts.copies {
            holding.copies.push(Examined {
                is_promotable: matches!(promotion, Some(Step::Promote(disk, _)) if copy.location == LogLocation::Disk(disk)),
                is_servable_copy: copy.kind == Kind::StaleCopy && copy.is_listed && copy.may_serve(),
                ..Examined::new(name(&copy.location), copy.kind, Extent::of(copy))
            });
        }
        if let Some((location, why)) = &facts.unexamined {
            holding.unexamined.push(Unexamined {
                location: Some(name(location)),
                why: why.clone(),
                ..Unexamined::default()
            });
        }
        holding
    }

    /// For a node that was not examined.
    pub fn unknown(why: impl Into<String>) -> Self {
        Self { unexamined: vec![Unexamined { why: why.into(), ..Unexamined::default() }], ..Self::default() }
    }

    pub fn is_unknown(&self) -> bool {
        self.unexamined.iter().any(|it| it.location.is_none())
    }

    pub fn serving(&self) -> Option<&Examined> {
        self.copies.iter().find(|copy| copy.kind == Kind::Serving)
    }
}

/// The holdings of the replicas of one partition.
pub type Holdings = BTreeMap<NodeId, Holding>;

/// All that is known before an order.
#[derive(Clone, Debug)]
pub struct Inventory<'a> {
    pub image: &'a Image,
    pub order: &'a Order,
    pub partitions: BTreeMap<LogId, Holdings>,
    /// Why the object store cannot be used now.
    pub store_failure: Option<String>,
}

impl<'a> Inventory<'a> {
    /// The partitions that the order concerns. All nodes count as not examined, for this reason.
    pub fn without_nodes(image: &'a Image, order: &'a Order, why: &str) -> Self {
        let holdings = |log: LogId| {
            let state = image.existing_or_soft_deleted(log.topic)?.partition(log.partition)?;
            Some((log, state.replicas.iter().map(|node| (*node, Holding::unknown(why))).collect()))
        };
        let partitions = order.concerns(image).into_iter().filter_map(holdings).collect();
        Self { image, order, partitions, store_failure: None }
    }

    /// Takes what a node has of these partitions.
    pub fn add(&mut self, node: NodeId, logs: &[LogId], holdings: Vec<Holding>) {
        for (log, holding) in logs.iter().zip(holdings) {
            self.partitions.entry(*log).or_default().insert(node, holding);
        }
    }
}
