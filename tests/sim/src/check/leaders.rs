//! Rules about leaders: one per epoch, high watermarks that never decrease, and leaders that have all committed
//! records.

use super::cluster_state::{ClusterState, Epoch};
use super::{Rule, Violation, violation};
use crate::facts::Fact;
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset};
use std::collections::BTreeMap;

/// In an epoch of a partition only one process leads.
#[derive(Default)]
pub struct OneLeader {
    leaders: BTreeMap<Epoch, (NodeId, u64)>,
}

impl Rule for OneLeader {
    fn observe(&mut self, fact: &Fact, _: &ClusterState) -> Result<(), Violation> {
        let Fact::Stands { replica, status } = fact else { return Ok(()) };
        if !status.leads {
            return Ok(());
        }
        let own = (replica.node, replica.life);
        let known = *self.leaders.entry((replica.log, status.epoch)).or_insert(own);
        if known == own {
            return Ok(());
        }
        let (log, epoch) = (replica.log, status.epoch);
        violation("one leader per epoch", format!("{log} has the leaders {known:?} and {own:?} in epoch {epoch}"))
    }
}

/// While its process runs, a replica's high watermark and leader epoch never decrease.
#[derive(Default)]
pub struct Watermarks {
    known: BTreeMap<(NodeId, u64, LogId), (Offset, LeaderEpoch)>,
}

impl Rule for Watermarks {
    fn observe(&mut self, fact: &Fact, cluster: &ClusterState) -> Result<(), Violation> {
        match fact {
            Fact::Stands { replica, status } => {
                let key = (replica.node, replica.life, replica.log);
                let now = (status.high_watermark, status.epoch);
                let before = self.known.insert(key, now).unwrap_or((Offset(-1), LeaderEpoch(-1)));
                if now.0 < before.0 && !cluster.is_unsettled(replica) {
                    return violation(
                        "high watermarks never decrease",
                        format!("n{} {}: from {} to {}", replica.node, replica.log, before.0, now.0),
                    );
                }
                if now.1 < before.1 {
                    return violation(
                        "leader epochs never decrease",
                        format!("n{} {}: from {} to {}", replica.node, replica.log, before.1, now.1),
                    );
                }
                if status.high_watermark > status.log_end && status.epoch.0 >= 0 && status.leads {
                    return violation(
                        "a high watermark is within its log",
                        format!("n{} {}: {status:?}", replica.node, replica.log),
                    );
                }
            }
            // An unclean leader may discard its log and begin after the remote tier. It is settled at its next status.
            Fact::Reset { replica, start } if cluster.is_unsettled(replica) => {
                let known = self.known.entry((replica.node, replica.life, replica.log));
                known.and_modify(|(high_watermark, _)| *high_watermark = (*high_watermark).min(*start));
            }
            Fact::Deleted { replica } | Fact::Opened { replica, .. } => {
                self.known.remove(&(replica.node, replica.life, replica.log));
            }
            _ => {}
        }
        Ok(())
    }
}

/// A new leader has all records that were ever committed.
#[derive(Default)]
pub struct Complete {
    taken_up: BTreeMap<(NodeId, LogId), LeaderEpoch>,
}

impl Rule for Complete {
    fn observe(&mut self, fact: &Fact, cluster: &ClusterState) -> Result<(), Violation> {
        let Fact::Stands { replica, status } = fact else { return Ok(()) };
        let key = (replica.node, replica.log);
        if !status.leads || self.taken_up.insert(key, status.epoch) == Some(status.epoch) {
            return Ok(());
        }
        // The leader of an earlier epoch may learn of its election late, and may lack records committed in later
        // epochs.
        let is_late = cluster.image.as_ref().is_some_and(|image| {
            image
                .partition(replica.log.topic, replica.log.partition)
                .is_none_or(|partition| partition.leader_epoch > status.epoch)
        });
        let (Some(content), Some(history)) = (cluster.content(replica), cluster.histories.get(&replica.log)) else {
            return Ok(());
        };
        if is_late || history.is_void(status.epoch) {
            return Ok(());
        }
        for batch in history.batches.range(content.start.max(history.start)..) {
            if !content.batches.get(batch.base).is_some_and(|own| ClusterState::is_same(own, batch)) {
                return violation(
                    "leaders have all committed records",
                    format!(
                        "n{} leads {} in epoch {} from {} to {} and lacks {batch:?} of {} committed",
                        replica.node, replica.log, status.epoch, content.start, content.end, history.end
                    ),
                );
            }
        }
        Ok(())
    }
}
