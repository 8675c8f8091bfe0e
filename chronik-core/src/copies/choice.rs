//! Chooses the next step for the logs of one replica. The host collects the [`Facts`], carries out the step, and asks again.
//!
//! | Order | Case | Steps |
//! |---|---|---|
//! | 1 | a stale copy was promoted | [`Step::Demote`] if another node leads |
//! | 2 | a loss is accepted | [`Step::Promote`] for the best log |
//! | 3 | a disk of the replica is lost | [`Step::Leave`] or [`Step::Offer`], the removal of a stale copy that is in the way, [`Step::Refill`] |
//! | 4 | there is a stale copy | [`Step::Verify`], and then [`Step::Delete`] or [`Step::SetAside`] |
//! | 5 | the replica moves | [`Step::Truncate`] for a copy that differs, [`Step::Copy`] |

use super::redundancy::{Basis, NotRedundant, Redundant};
use super::role::CopyRole;
use super::{Copy, Kind, LogLocation, best};
use crate::disks::Number;
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset};
use crate::metadata::Image;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Leader {
    None,
    #[default]
    This,
    Other(NodeId),
}

/// What the metadata says about the replica.
#[derive(Clone, Debug, Default)]
pub struct Replica {
    pub leader: Leader,
    pub leader_epoch: LeaderEpoch,
    /// See [`Basis::lossy_epoch`].
    pub lossy_epoch: Option<LeaderEpoch>,
    pub is_only_copy: bool,
    pub is_in_sync: bool,
    pub is_eligible: bool,
    /// An election may still choose it.
    pub is_counted_on: bool,
    /// All replicas would take part in an unclean election, and this one is not preferred.
    pub is_among_all: bool,
    /// The partition counts on no replica any more. Each other one is offline on a node that runs, or was unregistered.
    pub are_all_given_up: bool,
    /// It may have records that its leader lacks.
    pub is_awaited: bool,
    /// Its topic is deleted and can be restored, so it cannot catch up.
    pub is_soft_deleted: bool,
    pub is_registry: bool,
    pub compacts: bool,
    /// The store has records, so the start of a log is not that of the partition.
    pub has_uploads: bool,
}

impl Replica {
    pub fn of(image: &Image, node: NodeId, log: LogId) -> Option<Self> {
        let state = image.replica_of(node, log)?;
        let is_offline =
            |other: NodeId| image.broker(other).is_none_or(|it| !it.fenced && it.offline.binary_search(&log).is_ok());
        Some(Self {
            leader: match state.leader {
                None => Leader::None,
                Some(leader) if leader == node => Leader::This,
                Some(leader) => Leader::Other(leader),
            },
            leader_epoch: state.leader_epoch,
            lossy_epoch: state.unclean_epoch.max(state.uncompared.get(&node).copied()),
            is_only_copy: state.is_only_copy(node),
            is_in_sync: state.isr.contains(&node),
            is_eligible: state.elr.contains(&node),
            is_counted_on: state.depends_on(node),
            is_among_all: state.last_known_elr.contains(&node)
                && state.last_known_leader != Some(node)
                && state.replicas.iter().all(|other| state.depends_on(*other) || state.adding.contains(other)),
            are_all_given_up: state
                .replicas
                .iter()
                .all(|it| !state.depends_on(*it) && (*it == node || is_offline(*it))),
            is_awaited: state.comparison.awaited.contains(&node),
            is_soft_deleted: image.soft_deleted_topic(log.topic).is_some(),
            is_registry: image.schemas_log() == Some(log),
            compacts: image.existing_or_soft_deleted(log.topic)?.config.cleanup_policy.compact,
            has_uploads: image.pointer(log).is_some_and(|pointer| pointer.has_records()),
        })
    }
}

/// A replica that is out of service, and whose disk has been offline for long enough.
#[derive(Clone, Copy, Debug)]
pub struct Lost {
    pub is_given_up: bool,
    /// Its topic has the built-in engine.
    pub needs_disk: bool,
    /// The disk with space for a new log. One without a stale copy is preferred.
    pub target: Option<Number>,
}

/// What the task of a replica's moves wants. Only that task removes listed stale copies of an open replica.
#[derive(Clone, Debug, Default)]
pub struct Moving {
    pub to: Option<LogLocation>,
    /// The log in that location is not that of the serving log from this offset on.
    pub differs_from: Option<Offset>,
}

#[derive(Clone, Debug, Default)]
pub struct Facts {
    pub replica: Replica,
    pub copies: Vec<Copy>,
    /// The locations that are recorded for the replica, and have no log or are offline.
    pub gone: Vec<LogLocation>,
    /// Why another of its locations could not be examined.
    pub unexamined: Option<(LogLocation, String)>,
    /// The disks that lack space.
    pub full: Vec<LogLocation>,
    /// The serving log is open, and its replica is not offline.
    pub works: bool,
    /// The serving log has known damage.
    pub has_damage: bool,
    pub lost: Option<Lost>,
    pub moving: Option<Moving>,
    /// An operator accepts a loss. It has the highest start that the other nodes know.
    pub order: Option<Offset>,
    /// The listed log is a promoted stale copy, and has not led yet.
    pub is_promoted: bool,
}

/// A redundancy check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Test {
    pub location: LogLocation,
    pub from: Offset,
    /// The node that is read. `None` for the serving log.
    pub peer: Option<NodeId>,
    pub basis: Basis,
}

/// The results of recent steps.
#[derive(Clone, Debug, Default)]
pub struct Tried {
    pub tests: Vec<(Test, Result<Redundant, NotRedundant>)>,
    /// A move has just compared the log in this location with the serving log, in this epoch.
    pub compared: Option<(LogLocation, LeaderEpoch)>,
    /// The engines that cannot quarantine a log.
    pub without_quarantine: Vec<LogLocation>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Wait {
    #[error("has no other replica. It waits for its disk, unless that is given up")]
    OnlyCopy,
    #[error("is the log of the schema registry, which gets a new one when the node restarts")]
    Registry,
    #[error("has no leader to fill it")]
    NoLeader,
    #[error("may have records that its leader lacks. It waits for its disk, unless that is given up")]
    MayBeAhead,
    #[error("fits on no other disk: each is offline, cordoned, or would be fuller than chronik.move.disk.percent")]
    NoSpace,
    #[error("keeps its stale copy in {0} until it is in sync")]
    NotInSync(LogLocation),
    #[error("keeps its stale copy in {0} until the damage of the partition is repaired")]
    Repair(LogLocation),
    #[error(
        "has a stale copy in {0} with records that the partition lacks, and that engine cannot quarantine it. To give them up, \
         start the node with --delete-log and the id of that log"
    )]
    CannotSetAside(LogLocation),
    #[error("has a log in {0} that cannot be used: {1}")]
    Failed(LogLocation, String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing is left to do.
    Serve,
    /// Let the controller stop counting on the replica, unless the partition has left this epoch.
    Leave(LeaderEpoch),
    /// Like [`Self::Leave`], but the election compares all logs, and waits for the stale copy that is promoted next.
    Offer(LeaderEpoch),
    /// Continue with only these disks, which have no stale copy. The logs on others become former ones.
    Refill(Vec<Number>),
    /// Let the stale copy on this disk serve, without its records below the offset. Without a stale copy, the replica
    /// gets an empty log.
    Promote(Number, Offset),
    /// Return to the logs from before the promotion.
    Demote,
    /// The promoted log stays.
    Confirm,
    /// Stop looking for the replica in this location.
    Unlist(LogLocation),
    Verify(Test),
    Delete(Redundant),
    /// Remove the redundant end of a move's copy.
    Truncate(Redundant),
    /// Quarantine the stale copy.
    SetAside(LogLocation),
    /// Copy the serving log to this location, and hand over.
    Copy(LogLocation),
    Wait(Wait),
}

impl Facts {
    fn stale_copies(&self) -> impl Iterator<Item = &Copy> {
        self.copies.iter().filter(|copy| copy.kind == Kind::StaleCopy)
    }

    fn serving(&self) -> Option<&Copy> {
        self.copies.iter().find(|copy| copy.kind == Kind::Serving)
    }

    /// Then the copy roles decide, since a former log can have a higher number in its role than a newer log in that
    /// engine.
    fn is_in_other_engine(&self) -> bool {
        let locations =
            self.copies.iter().map(|copy| &copy.location).chain(self.unexamined.iter().map(|(location, _)| location));
        locations.chain(&self.gone).any(|location| location.disk().is_none())
    }

    /// The offset below which records are known to be deleted.
    pub fn start(&self) -> Offset {
        let known = self.copies.iter().filter(|copy| copy.is_own).map(|copy| copy.start).chain(self.order);
        known.max().filter(|_| !self.replica.has_uploads).unwrap_or_default()
    }

    /// `None` unless a stale copy is the best log.
    pub(super) fn promotion(&self) -> Option<Step> {
        // A damaged log may open after it was salvaged.
        let damaged = || self.copies.iter().find(|copy| !copy.is_readable);
        let copy = best(&self.copies).or_else(damaged).filter(|copy| copy.kind == Kind::StaleCopy)?;
        let disk = copy.location.disk().filter(|_| !self.is_in_other_engine())?;
        Some(Step::Promote(disk, self.start().min(copy.end)))
    }
}

pub fn next_step(facts: &Facts, tried: &Tried) -> Step {
    let replica = &facts.replica;
    let is_complete = replica.is_in_sync || replica.is_eligible;
    if facts.is_promoted && (is_complete || replica.leader != Leader::None) {
        return if is_complete || replica.leader == Leader::This { Step::Confirm } else { Step::Demote };
    }
    let accepts_loss = facts.order.is_some() && replica.leader == Leader::None && !is_complete && !replica.is_only_copy;
    if accepts_loss && let Some(step) = facts.promotion() {
        return step;
    }
    match (facts.lost, &facts.moving) {
        (Some(lost), _) => after_loss(facts, tried, lost),
        (None, Some(moving)) => during_move(facts, tried, moving),
        (None, None) => {
            let former = facts.stale_copies().filter(|copy| !copy.is_listed);
            let steps = Vec::from_iter(former.map(|copy| removal(facts, tried, copy, copy.start)));
            let is_ready = |step: &&Step| !matches!(step, Step::Wait(_));
            steps.iter().find(is_ready).or(steps.first()).cloned().unwrap_or(Step::Serve)
        }
    }
}

/// A replica gets an empty log only if another node leads, and nothing depends on its records. An only copy waits for its disk,
/// until the operator gives that up.
fn after_loss(facts: &Facts, tried: &Tried, Lost { is_given_up, needs_disk, target }: Lost) -> Step {
    let replica = &facts.replica;
    let has_leader = matches!(replica.leader, Leader::Other(_));
    if replica.is_only_copy && !is_given_up {
        return Step::Wait(Wait::OnlyCopy);
    }
    if replica.is_only_copy && replica.is_registry {
        return Step::Wait(Wait::Registry);
    }
    if let Some((location @ LogLocation::Disk(_), why)) = &facts.unexamined {
        return Step::Wait(Wait::Failed(location.clone(), why.clone()));
    }
    if replica.is_only_copy {
        if let Some(step) = facts.promotion() {
            return step;
        }
    } else if is_given_up && replica.leader == Leader::None {
        return before_election(facts, target);
    } else if !has_leader {
        return Step::Wait(Wait::NoLeader);
    } else if !is_given_up && replica.is_awaited {
        return Step::Wait(Wait::MayBeAhead);
    }
    let is_in_other_engine = facts.is_in_other_engine();
    let stays = |copy: &&Copy| copy.kind == Kind::Serving || copy.is_listed && is_in_other_engine;
    let disks = Vec::from_iter(facts.copies.iter().filter(stays).filter_map(|copy| copy.location.disk()));
    let needs_target = disks.is_empty() && needs_disk && facts.serving().is_none();
    let mut on_disks = facts.stale_copies().filter(|copy| copy.location.disk().is_some());
    let in_the_way = match target {
        _ if !needs_target => None,
        Some(target) => on_disks.find(|copy| copy.location == LogLocation::Disk(target)),
        None => on_disks.next(),
    };
    match in_the_way {
        None if needs_target && target.is_none() => Step::Wait(Wait::NoSpace),
        _ if !replica.is_only_copy && replica.is_counted_on => Step::Leave(replica.leader_epoch),
        Some(copy) if replica.is_only_copy => Step::SetAside(copy.location.clone()),
        Some(copy) => removal(facts, tried, copy, copy.start),
        None if disks.is_empty() && !is_in_other_engine => Step::Refill(Vec::from_iter(target)),
        None => Step::Refill(disks),
    }
}

/// The operator has given up the disk, and the other replicas may wait for this one. A stale copy must not win a clean
/// election, so it is promoted only after the controller has stopped to count on the records.
fn before_election(facts: &Facts, target: Option<Number>) -> Step {
    let replica = &facts.replica;
    match facts.promotion() {
        Some(_) if !replica.is_among_all => Step::Offer(replica.leader_epoch),
        Some(step) => step,
        _ if replica.is_counted_on => Step::Leave(replica.leader_epoch),
        _ if !replica.are_all_given_up || facts.is_in_other_engine() => Step::Wait(Wait::NoLeader),
        // The partition continues with an empty log.
        _ => match target {
            Some(disk) if facts.stale_copies().any(|copy| copy.location == LogLocation::Disk(disk)) => {
                Step::SetAside(LogLocation::Disk(disk))
            }
            Some(disk) => Step::Promote(disk, Offset::ZERO),
            None => Step::Wait(Wait::NoSpace),
        },
    }
}

fn during_move(facts: &Facts, tried: &Tried, Moving { to, differs_from }: &Moving) -> Step {
    let is_other = |location: &LogLocation| Some(location) != to.as_ref();
    if let Some(location) = facts.gone.iter().find(|location| is_other(location)) {
        return Step::Unlist(location.clone());
    }
    if let Some((location, why)) = facts.unexamined.clone() {
        return Step::Wait(Wait::Failed(location, why));
    }
    if let Some(copy) = facts.stale_copies().find(|copy| copy.is_listed && is_other(&copy.location)) {
        // No move has created that log.
        let is_unrelated = facts.serving().is_some_and(|log| log.role == CopyRole::None);
        return if is_unrelated {
            Step::Unlist(copy.location.clone())
        } else {
            removal(facts, tried, copy, copy.start)
        };
    }
    let Some(to) = to else { return Step::Serve };
    match (facts.stale_copies().find(|copy| copy.location == *to), differs_from) {
        (Some(copy), _) if !copy.is_listed || !copy.is_readable => removal(facts, tried, copy, copy.start),
        (Some(copy), Some(from)) => match removal(facts, tried, copy, *from) {
            Step::Delete(redundant) => Step::Truncate(redundant),
            step => step,
        },
        _ => Step::Copy(to.clone()),
    }
}

/// The next step towards the removal of a stale copy's records from this offset on.
fn removal(facts: &Facts, tried: &Tried, copy: &Copy, from: Offset) -> Step {
    let (replica, location) = (&facts.replica, copy.location.clone());
    let has_local_redundancy = facts.works && (replica.is_in_sync || replica.is_soft_deleted);
    // Otherwise the stale copy stays until the serving log has its records, because the other replicas may still be
    // lost.
    let is_in_the_way = facts.lost.is_some() || facts.full.contains(&location);
    let peer = match replica.leader {
        _ if has_local_redundancy => None,
        Leader::Other(leader) if is_in_the_way && !replica.is_awaited => Some(leader),
        _ if facts.works && copy.is_listed => None,
        _ => return Step::Wait(Wait::NotInSync(location)),
    };
    if facts.has_damage {
        return Step::Wait(Wait::Repair(location));
    }
    if tried.compared == Some((location.clone(), replica.leader_epoch)) {
        return Step::Delete(Redundant::by_comparison(copy, replica.leader_epoch));
    }
    let can_quarantine = !tried.without_quarantine.contains(&location);
    let has_all =
        peer.is_some() || replica.is_in_sync && has_local_redundancy || replica.is_soft_deleted && replica.is_eligible;
    // No other replica shows whether an only copy has lost its end.
    let may_have_lost_end = replica.is_only_copy && (can_quarantine || !copy.is_listed);
    let was_replaced = facts.serving().is_some_and(|log| log.role.has_replaced(copy.role));
    let basis = Basis {
        leader_epoch: replica.leader_epoch,
        lossy_epoch: replica.lossy_epoch,
        is_complete: has_all && !may_have_lost_end && !was_replaced,
        compacts: replica.compacts,
    };
    let test = Test { location: location.clone(), from, peer, basis };
    match tried.tests.iter().find(|(earlier, _)| *earlier == test).map(|(_, result)| result) {
        Some(Ok(redundant)) if redundant.holds(copy, replica.leader_epoch) => Step::Delete(redundant.clone()),
        None | Some(Ok(_)) => Step::Verify(test),
        Some(Err(not_redundant)) if not_redundant.awaits_repair && !replica.is_soft_deleted => {
            Step::Wait(Wait::Repair(location))
        }
        // An operator can discard a quarantined log, and so free space.
        Some(Err(_)) if !has_local_redundancy && facts.lost.is_none() && peer.is_none() => {
            Step::Wait(Wait::NotInSync(location))
        }
        Some(Err(_)) if can_quarantine => Step::SetAside(location),
        Some(Err(_)) => Step::Wait(Wait::CannotSetAside(location)),
    }
}
