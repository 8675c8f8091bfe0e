//! Replaces leaders that lack committed records, for example because their disk was put back to a snapshot.

use super::Decision;
use super::draft::Draft;
use super::partition_state::{Lead, Loss};
use crate::ids::{LeaderEpoch, LogId, NodeId};
use crate::metadata::image::{Image, Partition};
use crate::metadata::snapshot::partition_record;

/// Whether the leader of this epoch is replaced if `follower` has committed records that it lacks.
///
/// The follower must be in sync or eligible. Otherwise the leader may have committed other records without it, and an election
/// would lose these.
pub fn can_replace_leader(image: &Image, follower: NodeId, log: LogId, epoch: LeaderEpoch) -> bool {
    let has_all = |partition: &Partition| {
        let is_current = partition.leader_epoch == epoch && partition.leader.is_some_and(|leader| leader != follower);
        is_current && (partition.isr.contains(&follower) || partition.elr.contains(&follower))
    };
    image.partition(log.topic, log.partition).is_some_and(has_all)
        && image.broker(follower).is_some_and(|broker| broker.serves(log))
}

/// Elects `follower` for the partitions whose leaders lack its committed records in these epochs.
pub fn replace_lacking_leaders(image: &Image, follower: NodeId, lacking: &[(LogId, LeaderEpoch)]) -> Decision<()> {
    let mut draft = Draft::new(image);
    for &(log, epoch) in lacking {
        let was = draft.image().partition(log.topic, log.partition);
        let Some(was) = was.filter(|_| can_replace_leader(draft.image(), follower, log, epoch)) else { continue };
        let Some(leader) = was.leader else { continue };
        // A follower with a lower high watermark may have truncated its log to the leader's. It must not stay eligible.
        let partition_epoch = was.partition_epoch.saturating_add(1);
        let two = Partition { isr: vec![leader, follower], elr: Vec::new(), partition_epoch, ..was.clone() };
        draft.push(partition_record(log.topic, log.partition, &two));
        draft.update(log, Some(Loss { node: leader, whole: false }), Lead::Keep);
    }
    draft.decide(())
}
