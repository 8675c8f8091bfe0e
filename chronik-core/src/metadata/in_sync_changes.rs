//! Finds the changes of in-sync sets that the controller made by itself, with their reasons; used in log messages.
//!
//! Changes that a leader requested are excluded, because the leader knows the reason and logs it.

use super::apply::{Change, Delta};
use super::demotion_reasons::DemotionReason;
use super::image::{Image, Partition};
use crate::ids::{LogId, NodeId};
use crate::partition::in_sync::{InSyncCause, InSyncMove};
use std::collections::BTreeSet;

/// The changes that `delta` made between `before` and `after`.
pub fn in_sync_changes(before: &Image, after: &Image, delta: &Delta) -> Vec<(LogId, InSyncMove)> {
    let changed = |change: &Change| match *change {
        Change::PartitionChanged { topic, partition } => Some(LogId { topic, partition }),
        _ => None,
    };
    let changed: BTreeSet<LogId> = delta.changes.iter().filter_map(changed).collect();
    let mut found = Vec::new();
    for log in changed {
        let state = |image: &Image| image.partition(log.topic, log.partition).cloned();
        let (Some(was), Some(is)) = (state(before), state(after)) else { continue };
        let left = was.isr.iter().filter(|node| !is.isr.contains(node));
        let left = left.filter_map(|node| Some((*node, false, why_left(before, after, log, &is, *node)?)));
        let joined = is.isr.iter().filter(|node| !was.isr.contains(node));
        let joined = joined.filter(|_| !was.isr.iter().any(|node| serves(after, log, *node)));
        let is_unclean = is.unclean_epoch != was.unclean_epoch;
        let elected = if is_unclean { InSyncCause::ElectedUnclean } else { InSyncCause::Elected };
        let moves = left.chain(joined.map(|node| (*node, true, elected)));
        found.extend(moves.map(|(node, joins, cause)| (log, InSyncMove { node, joins, cause })));
    }
    found
}

fn serves(image: &Image, log: LogId, node: NodeId) -> bool {
    image.broker(node).is_some_and(|broker| broker.serves(log))
}

/// `None` if the leader requested the removal.
fn why_left(before: &Image, after: &Image, log: LogId, is: &Partition, node: NodeId) -> Option<InSyncCause> {
    if !is.replicas.contains(&node) {
        return Some(InSyncCause::Reassigned);
    }
    let Some(broker) = after.broker(node) else { return Some(InSyncCause::Unregistered) };
    if before.broker(node).is_some_and(|was| was.epoch != broker.epoch) {
        Some(InSyncCause::Restarted)
    } else if broker.in_controlled_shutdown {
        Some(InSyncCause::Stopping)
    } else if broker.fenced {
        Some(InSyncCause::Fenced)
    } else if !broker.serves(log) {
        Some(InSyncCause::LogFailed)
    } else {
        after.demotion_reasons().has(node, DemotionReason::delays_acknowledgements).then_some(InSyncCause::Impaired)
    }
}
