//! Lets a replica whose log has lost records leave the eligible replicas, while its broker keeps running.
//!
//! A disk that fails can return without its unsynced records. The replica then stays offline while it is eligible, because it could
//! be elected. Its partition would wait for it, and it for the partition. So the broker reports the loss, with the same effect as
//! in a registration.

use super::Decision;
use super::draft::Draft;
use super::partition_state::{Lead, Loss};
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset};
use crate::metadata::image::{Image, Partition};
use crate::metadata::snapshot::partition_record;
use crate::partition::watermark::StoredWatermark;

/// An offline log that lacks records which its replica had confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShortenedLog {
    pub log: LogId,
    /// The epoch that the sender has seen. In a later one, the replica may have its records back.
    pub leader_epoch: LeaderEpoch,
    /// Nothing of the log is left.
    pub is_whole: bool,
    /// The last high watermark of the replica. The other eligible logs must reach it.
    pub stored: Option<StoredWatermark>,
}

/// Removes `node` from the eligible replicas of these partitions. One that it leads begins an unclean epoch instead:
/// it has the only copy. The request of a former process is ignored.
pub fn record_shortened_logs(image: &Image, node: NodeId, broker_epoch: Offset, logs: &[ShortenedLog]) -> Decision<()> {
    let mut draft = Draft::new(image);
    let Some(broker) = image.broker(node).filter(|broker| broker.epoch == broker_epoch) else {
        return draft.decide(());
    };
    for &ShortenedLog { log, leader_epoch, is_whole, stored } in logs {
        let Some(state) = draft.image().partition(log.topic, log.partition) else { continue };
        let is_offline = broker.offline.binary_search(&log).is_ok();
        if state.leader == Some(node) && state.leader_epoch == leader_epoch {
            let leader_epoch = LeaderEpoch(leader_epoch.0.saturating_add(1));
            let partition_epoch = state.partition_epoch.saturating_add(1);
            let next = Partition { leader_epoch, partition_epoch, unclean_epoch: Some(leader_epoch), ..state.clone() };
            draft.push(partition_record(log.topic, log.partition, &next));
            continue;
        }
        if !is_offline || state.leader_epoch != leader_epoch || !state.elr.contains(&node) {
            continue;
        }
        let mut target = state.clone();
        if let Some(stored) = stored.filter(|stored| image.expects_records(node, log, *stored)) {
            target.comparison.expect(node, stored);
        }
        draft.update_from(log, target, Some(Loss { node, whole: is_whole }), Lead::Keep);
    }
    draft.decide(())
}
