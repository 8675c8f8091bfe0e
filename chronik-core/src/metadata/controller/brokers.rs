//! Registration, fencing, shutdown and removal of brokers, and the effects on their partitions.
//!
//! Unlike [`super::register_broker`], which is for a single node, registering a broker of a cluster fences it. It leads
//! no partition until the controller has received a heartbeat which shows that the broker has applied its registration.

use super::bootstrap::{Registration, levels, registration_record};
use super::draft::Draft;
use super::moves::continue_drain;
use super::partition_state::{Lead, Loss};
use super::{Decision, liveness::Verdict};
use crate::ids::{LogId, NodeId, Offset};
use crate::metadata::demotion_reasons::DemotionReason;
use crate::metadata::features::FEATURES;
use crate::metadata::image::{Image, Partition};
use crate::metadata::records::{BrokerUnregisteredRecord, Record, RegisterBrokerRecord};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of partitions per round whose leadership returns to the preferred replica (Kafka's number), or moves
/// away from a broker with a demotion reason. So a restarted broker does not get all its load at once, and entries have
/// a limited size.
pub const LEADER_MOVES_PER_ROUND: usize = 1_000;

/// Why a registration is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdmitError {
    /// Two machines are configured with the same broker id.
    #[error(
        "broker {0} is alive and has another data directory: stop it first, or give this one another node id if they are two"
    )]
    Duplicate(NodeId),
    #[error(
        "the cluster is at {name} {level}, and the broker's release works with {min} to {max}: install a newer release on the broker"
    )]
    UnsupportedVersion { name: &'static str, level: i16, min: i16, max: i16 },
    /// The request may be a late one from a process that has ended. A running process retries with the current epoch.
    #[error("the broker's current registration is not the expected previous one")]
    RegisteredSince { present: Option<Offset> },
}

/// Registers a new process of a broker, which is fenced. If its logs have lost records, the broker is removed from the
/// in-sync set and the eligible leader replicas of these partitions.
///
/// A repeated request of the same process writes no records; [`registered_epoch`] returns the same epoch both times. A
/// request is only accepted if it names the current registration as the previous one. Otherwise a late request of a
/// process that has ended could replace the registration of the running one, because it would look like a newer start.
pub fn admit_broker(image: &Image, registration: &Registration) -> Result<Decision<()>, AdmitError> {
    let node = registration.node;
    let was = image.broker(node);
    if was.is_some_and(|was| was.incarnation == registration.incarnation) {
        return Ok(Decision::new(Vec::new(), ()));
    }
    // A running process locks its directory. So a registration with the same directory means that the previous process
    // has ended.
    let directory = image.directory_of(node);
    let same_directory = directory == Some(registration.directory_id);
    if !same_directory && was.is_some_and(|was| !was.fenced) {
        return Err(AdmitError::Duplicate(node));
    }
    let present = was.map(|was| was.epoch);
    if registration.after != present {
        return Err(AdmitError::RegisteredSince { present });
    }
    for name in FEATURES.iter().map(|feature| feature.name) {
        let (level, supported) = (image.feature_level(name), levels(&registration.features, name));
        if !supported.contains(&level) {
            let (min, max) = supported.into_inner();
            return Err(AdmitError::UnsupportedVersion { name, level, min, max });
        }
    }
    let mut draft = Draft::new(image);
    draft.push(Record::RegisterBroker(RegisterBrokerRecord { fenced: true, ..registration_record(registration) }));
    continue_drain(image, node, registration.directory_id, &mut draft);
    let (all_damaged, all_missing): (BTreeSet<_>, BTreeSet<_>) =
        (registration.lost.damaged.iter().collect(), registration.lost.missing.iter().collect());
    let may_lack_ends = !registration.clean;
    let mut all_short = BTreeMap::from_iter(registration.lost.short.iter().copied());
    all_short.retain(|log, stored| image.expects_records(node, *log, *stored));
    let after_start = |log: LogId, state: &Partition| {
        let mut target = state.clone();
        // The operator may have put the files back.
        target.comparison.lacking.remove(&node);
        if let Some(stored) = all_short.get(&log).filter(|_| state.isr.contains(&node) || state.elr.contains(&node)) {
            target.comparison.expect(node, *stored);
        }
        if may_lack_ends && target.replicas.len() > 1 {
            target.comparison.unverified.insert(node);
        }
        target
    };
    // A directory that the controller does not know may be the former one of an unregistered broker.
    let is_replaced = !same_directory && directory.is_some();
    // A new directory may not know its replicas yet. It then registers again with the missing logs, before it is unfenced.
    let lead = |whole: bool| if is_replaced && !whole { Lead::WithFormerLog } else { Lead::Keep };
    for log in draft.partitions_on(&BTreeSet::from([node])) {
        // Without syncs on all replicas, a process that was not shut down cleanly may have lost acknowledged records.
        let unsynced = !registration.clean && is_unsynced(draft.image(), log);
        let damaged = all_damaged.contains(&log);
        // A missing log may never have been created before the process ended, or it was removed; this cannot be
        // distinguished here. It counts as lost if another replica may have records. Otherwise no replica would be left
        // to recover the partition.
        let whole =
            all_missing.contains(&log) && (damaged || is_replaced || others_may_have_records(draft.image(), log, node));
        let loss = (whole || !same_directory || unsynced || damaged).then_some(Loss { node, whole });
        if loss.is_none() && all_missing.contains(&log) {
            draft.record_data_loss(log);
        }
        let Some(state) = draft.image().partition(log.topic, log.partition) else { continue };
        let target = after_start(log, state);
        draft.update_from(log, target, loss, lead(whole));
    }
    // The same for deleted topics that can be restored. Their missing logs always count as lost: nothing is offline meanwhile,
    // and the operator decides at the restore.
    for topic in image.soft_deleted_topics() {
        for (partition, state) in (0..).zip(&topic.partitions).filter(|(_, state)| state.replicas.contains(&node)) {
            let log = LogId { topic: topic.id, partition };
            let whole = all_missing.contains(&log);
            if whole || !same_directory || all_damaged.contains(&log) || !registration.clean && state.unsynced {
                draft.update_from(log, state.clone(), Some(Loss { node, whole }), lead(whole));
            } else if may_lack_ends {
                draft.update_from(log, after_start(log, state), None, Lead::Keep);
            }
        }
    }
    Ok(draft.decide(()))
}

/// Whether another replica has all committed records, or had them when it was last in sync.
fn others_may_have_records(image: &Image, log: LogId, node: NodeId) -> bool {
    image.partition(log.topic, log.partition).is_some_and(|state| {
        [&state.isr, &state.elr, &state.last_known_elr].into_iter().flatten().any(|holder| *holder != node)
    })
}

/// The number of partitions whose committed records are completely available only on this broker. They would be lost
/// with its disk.
pub fn only_copies(image: &Image, node: NodeId) -> usize {
    let is_only = |partition: &&Partition| {
        let mut holders = partition.isr.iter().chain(&partition.elr).peekable();
        holders.peek().is_some() && holders.all(|holder| *holder == node)
    };
    image.topics().flat_map(|topic| &topic.partitions).filter(is_only).count()
}

fn is_unsynced(image: &Image, log: LogId) -> bool {
    let known = image.topic_by_id(log.topic).and_then(|topic| Some((topic.partition(log.partition)?, &topic.config)));
    known.is_some_and(|(partition, config)| partition.is_unsynced(config))
}

/// The broker epoch of this process, after its registration was applied.
pub fn registered_epoch(image: &Image, node: NodeId, incarnation: [u8; 16]) -> Option<Offset> {
    image.broker(node).filter(|broker| broker.incarnation == incarnation).map(|broker| broker.epoch)
}

/// No broker with this id is registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Broker ID {0} is not currently registered")]
pub struct NotRegistered(pub NodeId);

/// Removes a broker from the cluster (UnregisterBroker, 64), even if it is running. Other brokers take over its
/// partitions. Its process stays inactive until it is restarted and registers again. Its replicas stay assigned until
/// they are reassigned. If the controller no longer knows the broker's data directory when it returns, all its logs
/// count as lost: they are replicated again, and partitions without another replica are offline until an unclean
/// election.
pub fn unregister_broker(image: &Image, node: NodeId) -> Result<Decision<()>, NotRegistered> {
    let epoch = image.broker(node).ok_or(NotRegistered(node))?.epoch;
    let mut draft = Draft::new(image);
    draft.push(Record::BrokerUnregistered(BrokerUnregisteredRecord { node_id: node.0, broker_epoch: epoch.0 }));
    draft.update_all(&BTreeSet::from([node]));
    Ok(draft.decide(()))
}

/// Applies the results of the heartbeats. Results for another epoch of a broker are ignored.
///
/// A broker that may stop is fenced if it leads no partition that another in-sync replica could lead. Eligible replicas
/// then take over the remaining partitions without waiting for the end of the session.
pub fn update_broker_states(image: &Image, verdict: &Verdict) -> Decision<()> {
    let mut draft = Draft::new(image);
    let mut touched = BTreeSet::new();
    let current = |(node, epoch): &(NodeId, Offset)| image.broker(*node).is_some_and(|broker| broker.epoch == *epoch);
    for at in verdict.fence.iter().filter(|at| current(at)) {
        draft.set_state(at.0, |broker| broker.fenced = true);
        touched.insert(at.0);
    }
    for at in verdict.unfence.iter().filter(|at| current(at)) {
        draft.set_state(at.0, |broker| broker.fenced = false);
        touched.insert(at.0);
    }
    for (at, offline) in verdict.offline.iter().filter(|(at, _)| current(at)) {
        draft.set_state(at.0, |broker| broker.offline.clone_from(offline));
        touched.insert(at.0);
    }
    for at in verdict.stopping.iter().filter(|at| current(at)) {
        draft.set_state(at.0, |broker| broker.in_controlled_shutdown = true);
        touched.insert(at.0);
    }
    // Tries again to move partitions that could not be moved before. Only brokers without any left may stop.
    let (busy, ready): (BTreeSet<NodeId>, BTreeSet<NodeId>) = verdict
        .may_stop
        .iter()
        .filter(|at| current(at))
        .map(|at| at.0)
        .partition(|node| has_movable_leaders(image, *node));
    touched.extend(busy);
    for node in &ready {
        draft.set_state(*node, |broker| broker.fenced = true);
        touched.insert(*node);
    }
    draft.update_all(&touched);
    draft.decide(())
}

/// Whether the broker leads a partition that another active in-sync replica could lead.
fn has_movable_leaders(image: &Image, node: NodeId) -> bool {
    let could = |partition: &Partition| {
        let other = |member: &NodeId| *member != node && image.is_active(*member);
        partition.leader == Some(node) && partition.isr.iter().any(other)
    };
    image.topics().any(|topic| topic.partitions.iter().any(could))
}

/// Whether the broker is active and not drained, and should lead this partition as far as its demotion reasons are
/// concerned.
fn should_lead(image: &Image, partition: &Partition, node: NodeId) -> bool {
    let available: Vec<NodeId> = partition.replicas.iter().copied().filter(|node| image.is_active(*node)).collect();
    image.is_active(node) && !image.is_drained(node) && image.demotion_reasons().permit(node, &available)
}

/// Returns the leadership of partitions to their preferred replicas if these are in sync and active, and their brokers
/// have no demotion reason, for at most `moves_max` partitions. Replies with the number of changes.
pub fn balance_leaders(image: &Image, moves_max: usize) -> Decision<usize> {
    return_leaders(image, &image.brokers().keys().copied().collect(), moves_max)
}

/// Like [`balance_leaders`], for the preferred replicas on these brokers.
pub fn return_leaders(image: &Image, to: &BTreeSet<NodeId>, moves_max: usize) -> Decision<usize> {
    let returning = image.topics.returnable().filter_map(|(topic, number)| {
        let partition = topic.partition(number)?;
        let leader = partition.leader?;
        let mut better = topic.config.leader_racks.preferred(image, partition).take_while(|node| *node != leader);
        let is_able =
            |node: &NodeId| to.contains(node) && partition.isr.contains(node) && should_lead(image, partition, *node);
        Some((LogId { topic: topic.id, partition: number }, Lead::To(better.find(is_able)?)))
    });
    move_leaders(image, returning, moves_max)
}

/// Moves the leadership of partitions away from brokers with a demotion reason, if other replicas can lead without one,
/// for at most `moves_max` partitions. Replies with the number of changes.
pub fn hand_over_leaders(image: &Image, moves_max: usize) -> Decision<usize> {
    if image.demotion_reasons().is_empty() {
        return Decision::new(Vec::new(), 0);
    }
    let needs_handover = |partition: &Partition| {
        partition.leader.is_some_and(|leader| !should_lead(image, partition, leader))
            || partition
                .isr
                .iter()
                .any(|node| image.demotion_reasons().has(*node, DemotionReason::delays_acknowledgements))
    };
    move_leaders(image, image.partitions_where(needs_handover).into_iter().map(|log| (log, Lead::Keep)), moves_max)
}

fn move_leaders(
    image: &Image,
    moves: impl Iterator<Item = (LogId, Lead<'static>)>,
    moves_max: usize,
) -> Decision<usize> {
    let mut draft = Draft::new(image);
    let mut moved = 0;
    for (log, lead) in moves {
        if moved == moves_max {
            break;
        }
        moved += usize::from(draft.update(log, None, lead));
    }
    draft.decide(moved)
}
