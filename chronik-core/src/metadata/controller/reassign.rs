//! AlterPartitionReassignments and ListPartitionReassignments (45 and 46, KIP-455): changes the replicas of a partition
//! while it is in use.
//!
//! New replicas are added to the old ones. The old ones are removed in the same record that finds all new ones in sync
//! ([`super::partition_state`]). A reassignment in progress can get a new target or be cancelled. Its added replicas
//! are then removed immediately; this is refused if the partition needs one of them.

use super::Decision;
use super::draft::Draft;
use super::partition_state::Lead;
use super::placement::{self, BadAssignment};
use crate::ids::{LogId, NodeId};
use crate::metadata::image::{Image, Partition};
use std::collections::BTreeSet;

/// The new replicas of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    pub topic: String,
    pub partition: i32,
    /// In order of preference; `None` cancels the current reassignment.
    pub replicas: Option<Vec<NodeId>>,
}

/// Why a reassignment is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReassignError {
    #[error("This server does not host this topic-partition.")]
    UnknownTopicOrPartition,
    #[error("No partition reassignment is in progress.")]
    NoneInProgress,
    #[error("{0}")]
    BadAssignment(#[from] BadAssignment),
    /// KIP-860.
    #[error("The replication factor is changed from {has} to {wanted}")]
    ReplicationFactorChanged { has: usize, wanted: usize },
    #[error("None of the replicas that would stay is in sync: wait, or reassign to replicas that include one that is.")]
    NobodyInSync,
}

/// The result for each partition, in the order of the request. `allow_factor_change`: whether the number of replicas
/// may change (KIP-860).
pub type ReassignReply = Vec<(String, i32, Result<(), ReassignError>)>;

pub fn reassign_partitions(
    image: &Image,
    asked: &[Reassignment],
    allow_factor_change: bool,
) -> Decision<ReassignReply> {
    let mut draft = Draft::new(image);
    let mut outcome = |wanted: &Reassignment| {
        let known =
            draft.image().topic(&wanted.topic).map(|topic| LogId { topic: topic.id, partition: wanted.partition });
        let log = known.ok_or(ReassignError::UnknownTopicOrPartition)?;
        let was = draft.image().partition(log.topic, log.partition).ok_or(ReassignError::UnknownTopicOrPartition)?;
        let target = match &wanted.replicas {
            None if !was.is_reassigning() => return Err(ReassignError::NoneInProgress),
            None => moving(was, original(was))?,
            Some(replicas) => {
                placement::check_replicas(draft.image(), replicas, None)?;
                placement::check_cordons(draft.image(), replicas.iter().filter(|node| !was.replicas.contains(node)))?;
                let (has, wanted) = (original(was).len(), replicas.len());
                if has != wanted && !allow_factor_change {
                    return Err(ReassignError::ReplicationFactorChanged { has, wanted });
                }
                moving(was, replicas.clone())?
            }
        };
        draft.update_from(log, target, None, Lead::Keep);
        Ok(())
    };
    let reply = asked.iter().map(|wanted| (wanted.topic.clone(), wanted.partition, outcome(wanted))).collect();
    draft.decide(reply)
}

/// The replicas before the current reassignment. Their original order may be lost.
pub(super) fn original(was: &Partition) -> Vec<NodeId> {
    was.replicas.iter().copied().filter(|node| !was.adding.contains(node)).collect()
}

/// The state of the partition at the start of a reassignment to `goal`: the original and the new replicas, without
/// those that an earlier reassignment had added.
pub(super) fn moving(was: &Partition, goal: Vec<NodeId>) -> Result<Partition, ReassignError> {
    let had = original(was);
    let adding: Vec<NodeId> = goal.iter().copied().filter(|node| !had.contains(node)).collect();
    let retained = was.adding.iter().copied().filter(|node| was.comparison.retained.contains(node));
    let removing: Vec<NodeId> = had.into_iter().chain(retained).filter(|node| !goal.contains(node)).collect();
    let replicas: Vec<NodeId> = goal.into_iter().chain(removing.iter().copied()).collect();
    let isr: Vec<NodeId> = was.isr.iter().copied().filter(|node| replicas.contains(node)).collect();
    // If the partition has no leader, at least one of the replicas that can become leader must remain.
    let needed = if was.isr.is_empty() { &was.elr } else { &was.isr };
    if !needed.is_empty() && !needed.iter().any(|node| replicas.contains(node)) {
        return Err(ReassignError::NobodyInSync);
    }
    Ok(Partition { replicas, isr, adding, removing, ..was.clone() })
}

/// The state after the controller has cancelled a move. `None` if the move must finish, because without its new replicas too few
/// would have all committed records. New replicas that have caught up stay until the [check for damage](super::removals).
pub(super) fn taken_back(image: &Image, log: LogId) -> Option<Partition> {
    let topic = image.topic_by_id(log.topic)?;
    let was = topic.partition(log.partition)?;
    let mut target = moving(was, original(was)).ok()?;
    let complete = || was.isr.iter().chain(&was.elr);
    let remaining = complete().filter(|node| target.replicas.contains(node)).count();
    if remaining < target.in_sync_min(&topic.config).min(complete().count()) {
        return None;
    }
    let copies: Vec<NodeId> = complete().copied().filter(|node| !target.replicas.contains(node)).collect();
    target.removing.extend(&copies);
    target.replicas.extend(copies);
    target.isr.clone_from(&was.isr);
    Some(target)
}

/// A reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassigning {
    pub topic: String,
    pub partition: i32,
    pub replicas: Vec<NodeId>,
    pub adding: Vec<NodeId>,
    pub removing: Vec<NodeId>,
}

/// The current reassignments of these partitions, or of all partitions. Unknown partitions are ignored.
pub fn reassignments(image: &Image, of: Option<&[(String, i32)]>) -> Vec<Reassigning> {
    let under_way = |topic: &str, partition: i32, state: &Partition| {
        state.is_reassigning().then(|| Reassigning {
            topic: topic.to_owned(),
            partition,
            replicas: state.replicas.clone(),
            adding: state.adding.clone(),
            removing: state.removing.clone(),
        })
    };
    match of {
        Some(named) => {
            let named: BTreeSet<&(String, i32)> = named.iter().collect();
            let one =
                |(topic, number): &(String, i32)| under_way(topic, *number, image.topic(topic)?.partition(*number)?);
            named.into_iter().filter_map(one).collect()
        }
        None => image
            .topics()
            .flat_map(|topic| {
                (0..).zip(&topic.partitions).filter_map(|(number, state)| under_way(&topic.name, number, state))
            })
            .collect(),
    }
}
