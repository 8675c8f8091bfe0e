//! Selects brokers for the replicas of new partitions (KIP-36).
//!
//! Leaders are distributed evenly over all active brokers. The other replicas of a partition are placed in the racks
//! with the fewest of its replicas, so that a rack may fail. Brokers that are fenced or shutting down only get replicas
//! if there are too few active ones, and are never the first leader. Drained brokers come after these, and then
//! those without a usable disk. Cordoned brokers get none (KIP-1066).
//!
//! If the topic prefers racks for its leaders, these are distributed over the brokers there, unless none of them can take records.

use super::invariants::assert_placed;
use super::moves::can_receive;
use crate::ids::{NodeId, TopicId};
use crate::metadata::TopicConfig;
use crate::metadata::image::{Broker, Image, Partition};
use crate::metadata::leader_racks::LeaderRacks;
use std::collections::BTreeMap;

/// Why a partition cannot be replicated as requested.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadReplication {
    #[error("Replication factor must be larger than 0, or -1 to use the default value.")]
    NotPositive,
    #[error(
        "Unable to replicate the partition {wanted} time(s): The target replication factor of {wanted} cannot be reached \
         because only {brokers} broker(s) are registered."
    )]
    TooFewBrokers { wanted: i16, brokers: usize },
    #[error("Unable to replicate the partition {wanted} time(s): All brokers are currently fenced.")]
    NoneActive { wanted: i16 },
    #[error(
        "Unable to replicate the partition {wanted} time(s): only {brokers} broker(s) have a disk that is not cordoned. See \
         cordoned.log.dirs of the others."
    )]
    Cordoned { wanted: i16, brokers: usize },
}

/// Why a manual assignment is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadAssignment {
    #[error("The manual partition assignment includes an empty replica list.")]
    Empty,
    #[error("The manual partition assignment includes the broker {0} more than once.")]
    Repeated(NodeId),
    #[error("The manual partition assignment includes broker {0}, but no such broker is registered.")]
    NoSuchBroker(NodeId),
    #[error(
        "The manual partition assignment includes a partition with {has} replica(s), but this is not consistent with \
         previous partitions, which have {had} replica(s)."
    )]
    Uneven { has: usize, had: usize },
    #[error(
        "All brokers specified in the manual partition assignment for partition {0} are fenced or in controlled shutdown."
    )]
    NoneActive(i32),
    #[error("Found multiple manual partition assignments for partition {0}")]
    RepeatedPartition(i32),
    #[error("partitions should be a consecutive 0-based integer sequence")]
    NotConsecutive,
    #[error("Attempted to add {added} additional partition(s), but only {given} assignment(s) were specified.")]
    WrongCount { added: usize, given: usize },
    #[error("The manual partition assignment includes broker {0}, whose disks are all in its cordoned.log.dirs.")]
    Cordoned(NodeId),
}

/// Selects replicas for the partitions `from..from + count` of a topic.
///
/// The first broker is derived from the topic id, which is random. So the leaders of different topics are distributed
/// without a random source here.
pub(super) fn place(
    image: &Image,
    topic: TopicId,
    racks: &LeaderRacks,
    from: usize,
    count: usize,
    replication_factor: i16,
) -> Result<Vec<Vec<NodeId>>, BadReplication> {
    let usable = Vec::from_iter(image.brokers().values().map(|it| &**it).filter(|it| !image.is_cordoned(it.id)));
    let drawbacks = |broker: &Broker| (image.demotion_reasons().lacks_disk(broker.id), image.is_drained(broker.id));
    let fewest = usable.iter().filter(|broker| broker.is_active()).map(|broker| drawbacks(broker)).min();
    let is_first_choice = |broker: &Broker| broker.is_active() && Some(drawbacks(broker)) == fewest;
    let (active, others): (Vec<&Broker>, Vec<&Broker>) =
        usable.iter().copied().partition(|broker| is_first_choice(broker));
    let replicas = usize::try_from(replication_factor).ok().filter(|&count| count > 0);
    let replicas = replicas.ok_or(BadReplication::NotPositive)?;
    if replicas > image.brokers().len() {
        return Err(BadReplication::TooFewBrokers { wanted: replication_factor, brokers: image.brokers().len() });
    }
    if replicas > usable.len() {
        return Err(BadReplication::Cordoned { wanted: replication_factor, brokers: usable.len() });
    }
    if active.is_empty() {
        return Err(BadReplication::NoneActive { wanted: replication_factor });
    }
    let active = racks_in_turn(active);
    let is_preferred = |at: &usize| racks.contains(image, active[*at].id) && can_receive(image, active[*at].id);
    // The indexes of the leaders in `active`.
    let mut leaders: Vec<usize> = (0..active.len()).filter(is_preferred).collect();
    if leaders.is_empty() {
        leaders.extend(0..active.len());
    }
    let first = usize::from(topic.0[14]) * 256 + usize::from(topic.0[15]);
    let on = |partition: usize| {
        // In each round of leaders, the order of the followers is shifted, so that partitions with the same leader have
        // different followers.
        let (turn, round) = (first + partition, partition / leaders.len());
        let leader = leaders[turn % leaders.len()];
        let mut chosen = vec![active[leader]];
        // The other active brokers, starting at a different one in each round, followed by the inactive ones.
        let rest = active.len() - 1;
        let mut candidates: Vec<&Broker> =
            (0..rest).map(|step| active[(leader + 1 + (round + step) % rest) % active.len()]).collect();
        candidates.extend((0..others.len()).map(|step| others[(turn + step) % others.len()]));
        while chosen.len() < replicas {
            let of_rack = |broker: &Broker| chosen.iter().filter(|has| has.rack == broker.rack).count();
            // `min_by_key` returns the first of several minima.
            let next = (0..candidates.len())
                .min_by_key(|&at| (drawbacks(candidates[at]), !candidates[at].is_active(), of_rack(candidates[at])))
                .expect("there are as many brokers as replicas, as checked above");
            chosen.push(candidates.remove(next));
        }
        assert_placed(image, &chosen);
        chosen.into_iter().map(|broker| broker.id).collect()
    };
    Ok((from..from + count).map(on).collect())
}

/// Orders the brokers by taking one from each rack in turn. So neighbours are in different racks if possible.
fn racks_in_turn(brokers: Vec<&Broker>) -> Vec<&Broker> {
    let mut taken: BTreeMap<Option<&str>, usize> = BTreeMap::new();
    let mut in_turn: Vec<(usize, &Broker)> = Vec::new();
    for broker in brokers {
        let rank = taken.entry(broker.rack.as_deref()).or_default();
        in_turn.push((*rank, broker));
        *rank += 1;
    }
    in_turn.sort_by_key(|(rank, broker)| (*rank, broker.rack.clone(), broker.id));
    in_turn.into_iter().map(|(_, broker)| broker).collect()
}

/// Validates the manually assigned replicas of a partition.
pub(super) fn check_replicas(image: &Image, replicas: &[NodeId], had: Option<usize>) -> Result<(), BadAssignment> {
    if replicas.is_empty() {
        return Err(BadAssignment::Empty);
    }
    for (index, replica) in replicas.iter().enumerate() {
        if replicas[..index].contains(replica) {
            return Err(BadAssignment::Repeated(*replica));
        }
        if image.broker(*replica).is_none() {
            return Err(BadAssignment::NoSuchBroker(*replica));
        }
    }
    match had {
        Some(had) if had != replicas.len() => Err(BadAssignment::Uneven { has: replicas.len(), had }),
        _ => Ok(()),
    }
}

/// Refuses to give one of these brokers a replica if it is cordoned.
pub(super) fn check_cordons<'a>(image: &Image, new: impl IntoIterator<Item = &'a NodeId>) -> Result<(), BadAssignment> {
    match new.into_iter().find(|node| image.is_cordoned(**node)) {
        Some(node) => Err(BadAssignment::Cordoned(*node)),
        None => Ok(()),
    }
}

/// Creates new partitions on these replicas, numbered from `first`. All active replicas are in sync, because there are
/// no records yet, except those that would delay acknowledgements. The first one whose broker is not drained and has no
/// demotion reason is the leader, preferably in the leader racks, or else the first one with a usable disk, or else the first one.
pub(super) fn all_fresh(
    image: &Image,
    config: &TopicConfig,
    first: i32,
    placed: Vec<Vec<NodeId>>,
) -> Result<Vec<(i32, Partition)>, BadAssignment> {
    let fresh = |(number, replicas): (i32, Vec<NodeId>)| {
        let isr = replicas.iter().copied().filter(|node| image.is_active(*node)).collect();
        let mut state = Partition { isr, replicas, ..Partition::default() };
        image.demotion_reasons().shrink_in_sync(&mut state, config);
        let isr = &state.isr;
        let fit = isr.iter().filter(|node| !image.is_drained(**node) && image.demotion_reasons().permit(**node, isr));
        let best = fit.min_by_key(|node| !config.leader_racks.contains(image, **node));
        let with_disk = isr.iter().min_by_key(|node| image.demotion_reasons().lacks_disk(**node));
        let leader = Some(*best.or(with_disk).ok_or(BadAssignment::NoneActive(number))?);
        Ok((number, Partition { leader, ..state }))
    };
    (first..).zip(placed).map(fresh).collect()
}
