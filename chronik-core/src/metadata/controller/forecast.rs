//! Carries out an operator's order and the elections after it on a copy of the metadata, for [`crate::copies::loss`].

use super::draft::Draft;
use super::partition_state::Lead;
use super::{Comparisons, LEADER_MOVES_PER_ROUND, give_up_logs, offer_stale_copies, undo, unregister_broker};
use crate::ids::{LogId, NodeId, TopicId};
use crate::metadata::Image;
use crate::metadata::log_comparison::{LogEnd, ReportedEnd};
use crate::metadata::undo::{Command, Restore};
use crate::time::{Monotonic, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

/// Between two rounds. No election waits that long for an absent replica, unless it has no time limit.
const ROUND: Duration = Duration::from_secs(60);
/// An election takes at most half as many: it marks the lacking replicas, adds candidates, waits for them, and elects.
const ROUNDS_MAX: usize = 8;

/// The log with which a replica takes part.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub end: LogEnd,
    pub is_promoted: bool,
}

type Candidates = BTreeMap<LogId, BTreeMap<NodeId, Candidate>>;

pub(crate) fn after_order(image: &Image, order: &Order, candidates: &Candidates) -> Image {
    let mut draft = Draft::new(image);
    let records = match order {
        Order::GiveUpDisk { node, .. } => {
            give_up_disk(&mut draft, NodeId(*node), candidates);
            Vec::new()
        }
        Order::ElectUnclean { .. } => {
            for log in candidates.keys() {
                draft.update(*log, None, Lead::AnyReplica);
            }
            Vec::new()
        }
        Order::Restore { topic_id } => {
            let command = Command::Restore(TopicId(*topic_id), Restore { replaces: true, allows_loss: true });
            let named = image.soft_deleted_topic(TopicId(*topic_id)).map(|topic| (topic.name.to_string(), command));
            undo(image, named.as_slice(), Timestamp::default()).records
        }
        Order::Unregister { node } => unregister_broker(image, NodeId(*node)).map(|it| it.records).unwrap_or_default(),
        _ => return image.clone(),
    };
    records.into_iter().for_each(|record| draft.push(record));
    compare(&mut draft, candidates);
    draft.image().clone()
}

/// The other nodes promote their stale copies first.
fn give_up_disk(draft: &mut Draft, node: NodeId, candidates: &Candidates) {
    let is_on_disk = |log: &&LogId| candidates[*log].get(&node).is_none_or(|it| it.is_promoted);
    let on_disk = Vec::from_iter(candidates.keys().filter(is_on_disk).copied());
    draft.set_state(node, |broker| broker.offline.extend(&on_disk));
    let others = Vec::from_iter(draft.image().brokers().keys().copied().filter(|other| *other != node));
    promote(draft, &others, candidates);
    let mut offered = Vec::new();
    let mut counted_on = Vec::new();
    for log in on_disk {
        let Some(state) = draft.image().partition(log.topic, log.partition) else { continue };
        if state.leader.is_none() && candidates[&log].contains_key(&node) {
            offered.push((log, state.leader_epoch));
        } else if state.depends_on(node) {
            counted_on.push((log, state.leader_epoch));
        }
    }
    give_up_logs(draft.image(), node, &counted_on).records.into_iter().for_each(|record| draft.push(record));
    offer_stale_copies(draft.image(), node, &offered).records.into_iter().for_each(|record| draft.push(record));
    promote(draft, &[node], candidates);
}

fn promote(draft: &mut Draft, nodes: &[NodeId], candidates: &Candidates) {
    for node in nodes {
        let is_promoted =
            |log: &LogId| candidates.get(log).and_then(|it| it.get(node)).is_some_and(|it| it.is_promoted);
        draft.set_state(*node, |broker| broker.offline.retain(|log| !is_promoted(log)));
    }
    for log in candidates.keys() {
        draft.update(*log, None, Lead::Keep);
    }
}

/// Ends when two rounds in a row change nothing. The first one after a change may only begin a wait.
fn compare(draft: &mut Draft, candidates: &Candidates) {
    let mut comparisons = Comparisons::new(Duration::ZERO);
    let mut now = Monotonic::default();
    let mut idle_rounds = 0;
    let nodes = BTreeSet::from_iter(candidates.values().flat_map(BTreeMap::keys).copied());
    for _ in 0..ROUNDS_MAX * (1 + candidates.len() / LEADER_MOVES_PER_ROUND) {
        let image = draft.image();
        for broker in nodes.iter().filter_map(|node| image.broker(*node)) {
            let ends = Vec::from_iter(image.pending_comparisons().filter_map(|(log, state)| {
                Some(ReportedEnd {
                    log,
                    leader_epoch: state.leader_epoch,
                    end: candidates.get(&log)?.get(&broker.id)?.end,
                })
            }));
            comparisons.report(now, image, broker.id, broker.epoch, &ends);
        }
        now = now + ROUND;
        let records = comparisons.elect(now, image).records;
        idle_rounds = if records.is_empty() { idle_rounds + 1 } else { 0 };
        if idle_rounds == 2 {
            return;
        }
        records.into_iter().for_each(|record| draft.push(record));
    }
}

/// A command that accepts a loss.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// `chronik disk replace` if `is_replaced`, and otherwise `chronik disk forget`.
    GiveUpDisk {
        node: i32,
        path: String,
        is_replaced: bool,
    },
    /// `found` has the partitions and offsets that the command knows to be damaged, also on nodes that are not examined.
    GiveUpDamage {
        topic: String,
        found: Vec<(i32, Range<i64>)>,
    },
    /// Without a topic, for all that do not have their own setting.
    ElectUnclean {
        topic: Option<String>,
    },
    Restore {
        topic_id: [u8; 16],
    },
    Unregister {
        node: i32,
    },
    /// The offsets that the object store lacks, by the names of their partitions.
    AdoptStore {
        lacking: BTreeMap<String, Vec<Range<i64>>>,
    },
    ServeCopy {
        node: i32,
        topics: Vec<String>,
    },
    ReplaceNode {
        node: i32,
    },
    Recover {
        node: i32,
    },
}
