//! The replicas whose logs were opened again without records that they had confirmed.
//!
//! | Step | The replica |
//! |---|---|
//! | 1. It is offline, and the controller has recorded that | may still be eligible, so it must not open its log |
//! | 2. The node reports the loss | is no longer eligible |
//! | 3. It opens its log as it is | follows its leader, or can win an unclean election |

use super::{Assignment, PartitionTable};
use chronik_core::ids::LogId;
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::ShortenedLog;

/// The logs of one report. Each takes at most 60 bytes, so the request stays small beside heartbeats.
const REPORTED_MAX: usize = 2_000;

impl PartitionTable {
    /// The shortened logs of eligible replicas. That of a restored topic may be missing altogether, and waits for an operator.
    fn eligible_shortened(&self, image: &Image) -> Vec<ShortenedLog> {
        let lacking = self.offline_replicas.lacking();
        let shortened = |log: LogId| {
            let state = image.partition(log.topic, log.partition)?;
            if !state.elr.contains(&self.context.node) || self.soft_deleted.contains(log) {
                return None;
            }
            let stored = self.totals().watermarks.get(log);
            Some(ShortenedLog { log, leader_epoch: state.leader_epoch, is_whole: !self.is_persistent(log), stored })
        };
        lacking.into_iter().filter_map(shortened).collect()
    }

    /// The losses that the controller must be told of now.
    pub fn losses_to_report(&self, image: &Image) -> Vec<ShortenedLog> {
        let mut logs = self.unrecorded_losses(image);
        logs.extend(self.eligible_shortened(image));
        logs.truncate(REPORTED_MAX);
        logs
    }

    /// Whether the replica has a shortened log, and the controller no longer counts that as complete. This cannot change while
    /// the replica is recorded as offline.
    pub(super) fn is_loss_known(&self, wanted: &Assignment) -> bool {
        let id = wanted.id;
        let is_lacking = self.offline_replicas.is_lacking(id);
        if !is_lacking || self.soft_deleted.contains(id) {
            return false;
        }
        let Some((node, image)) = self.engines.owner.metadata() else { return false };
        let Some(state) = image.partition(id.topic, id.partition) else { return false };
        let is_offline = image.broker(node).is_some_and(|broker| broker.offline.binary_search(&id).is_ok());
        let is_complete = state.isr.contains(&node) || state.elr.contains(&node);
        let is_current = !self.offline_replicas.is_withdrawn(id);
        is_offline && is_current && !is_complete && state.leader_epoch == wanted.role_change.epoch
    }
}
