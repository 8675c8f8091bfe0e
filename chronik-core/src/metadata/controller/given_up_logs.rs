//! Lets a replica on a failed disk leave the eligible replicas, so that it can be filled again.
//!
//! While a partition has too few in-sync replicas, an offline one stays eligible. It must not get an empty log then, and so the
//! partition would never have enough again.
//!
//! In a partition without a leader, a node asks for this only after the operator has given its disk up. If no other
//! replica is eligible, the best one is then elected, as after the loss of a data directory. A node that has a stale
//! copy stays a candidate.

use super::Decision;
use super::draft::Draft;
use super::partition_state::{Lead, Loss};
use crate::ids::{LeaderEpoch, LogId, NodeId};
use crate::metadata::image::{Image, Partition};

/// Counts the offline logs of `node` as lost, in the partitions that are still in these epochs. The loss of a leader begins a
/// new epoch, so a request that has relied on that leader is ignored.
pub(crate) fn give_up_logs(image: &Image, node: NodeId, logs: &[(LogId, LeaderEpoch)]) -> Decision<()> {
    count_as_lost(image, node, logs, Lead::WithoutStaleCopy)
}

/// Like [`give_up_logs`], and the node takes part in the elections with its stale copies.
pub(crate) fn offer_stale_copies(image: &Image, node: NodeId, logs: &[(LogId, LeaderEpoch)]) -> Decision<()> {
    count_as_lost(image, node, logs, Lead::WithStaleCopy)
}

fn count_as_lost(image: &Image, node: NodeId, logs: &[(LogId, LeaderEpoch)], lead: Lead<'_>) -> Decision<()> {
    let mut draft = Draft::new(image);
    for &(log, epoch) in logs {
        let is_offline = image.broker(node).is_some_and(|broker| broker.offline.binary_search(&log).is_ok());
        let is_as_seen = |state: &Partition| state.leader_epoch == epoch && state.leader != Some(node);
        if is_offline && draft.image().partition(log.topic, log.partition).is_some_and(is_as_seen) {
            draft.update(log, Some(Loss { node, whole: true }), lead);
        }
    }
    draft.decide(())
}
