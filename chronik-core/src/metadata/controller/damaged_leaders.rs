//! Replaces a leader that cannot read some of its records with a follower that it has found intact.

use super::Decision;
use super::draft::Draft;
use super::partition_state::{Lead, choose_leader_and_isr};
use crate::ids::{LogId, NodeId};
use crate::metadata::image::Image;
use crate::metadata::snapshot::partition_record;

/// Elects the successors for the partitions that `leader` leads, by the rules for a preferred replica. The former leader stays in
/// sync, so writes continue.
pub fn replace_damaged_leader(image: &Image, leader: NodeId, successors: &[(LogId, NodeId)]) -> Decision<()> {
    let mut draft = Draft::new(image);
    for &(log, successor) in successors {
        let was = draft.image().partition(log.topic, log.partition);
        let Some(was) = was.filter(|was| was.leader == Some(leader)) else { continue };
        let next = choose_leader_and_isr(draft.image(), log, was.clone(), None, Lead::To(successor));
        let Some(next) = next.filter(|next| next.leader == Some(successor)) else { continue };
        draft.push(partition_record(log.topic, log.partition, &next));
    }
    draft.decide(())
}
