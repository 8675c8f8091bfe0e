//! Chooses the next step of one attempt to repair a replica. The host carries it out, adds the result to [`Tried`], and asks again
//! while damage is left.
//!
//! | Order | Step | Needs | Discards |
//! |---|---|---|---|
//! | 1 | [`Step::Copy`] | an engine that replaces ranges | nothing |
//! | 2 | [`Step::Refill`] | an in-sync replica that has just checked its whole log, and enough others in sync | this log |
//! | 2 | [`Step::HandOver`] | such a replica, while the repair has to wait | nothing |
//! | 3 | [`Step::Trim`] | the records intact in the object store | the local log up to the damage |
//! | 4 | [`Step::Rebuild`] | any other engine, and a copy of each damaged range | nothing |
//! | 5 | [`Step::GiveUp`] | the operator's order, and answers from all replicas | the records without a copy |

#[cfg(test)]
mod tests;

use crate::ids::NodeId;
use crate::metadata::Partition;
use crate::metadata::topic_config::TopicConfig;

/// A failure may pass, and other nodes may still be starting. So a log is filled again only after so many attempts.
pub const ATTEMPTS_BEFORE_REFILL: u32 = 2;
/// A leader that keeps a follower from catching up has so many attempts, about four seconds, to hand over. Then it goes offline
/// for the repair, although that interrupts writes.
const ATTEMPTS_TO_HAND_OVER: u32 = 4;

/// What the damaged replica can do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Condition {
    /// It leads or follows.
    #[default]
    Online,
    /// The damage has prevented its recovery. Its log can be read.
    Unrecovered,
    /// It has stopped because of the damage. Its log can be read.
    Stopped,
    /// Its log fails all calls, as that of a plug-in does that has returned wrong bytes.
    LogFailed,
}

/// What is known without I/O.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    pub condition: Condition,
    /// Its engine can replace a damaged range.
    pub replaces_ranges: bool,
    /// The device returns errors for a range, so its records may be intact.
    pub is_unreadable: bool,
    /// It leads, and its first damaged range was uploaded to the object store.
    pub is_uploaded: bool,
    /// No record of its topic can be given up safely.
    pub is_indispensable: bool,
    /// The operator has ordered to give up the records without a copy.
    pub may_give_up: bool,
    /// It is the leader, or the preferred one.
    pub may_lead: bool,
    /// Without it, fewer than `min.insync.replicas` would be in sync.
    pub is_needed_for_writes: bool,
    /// It leads, and a follower waits at the damage.
    pub stops_follower: bool,
    /// It leads, too few replicas are in sync, and damaged records are not committed. No follower gets past them.
    pub cannot_commit: bool,
    pub has_other_replicas: bool,
    /// A replica that has not answered in this attempt.
    pub away: Option<NodeId>,
    /// Why a stale copy may have been overlooked. `None` if the operator does not wait for it.
    pub awaited_stale_copy: Option<Unrepaired>,
    /// One of the other [`electable_out_of_sync`] replicas whose log is not offline.
    pub joining: Option<NodeId>,
    /// One of the other replicas that [`need_unclean_election`], whose log is not offline.
    pub fallback: Option<NodeId>,
    /// The number of earlier attempts, and the result of the last one.
    pub attempts: u32,
    pub last_result: Unrepaired,
}

/// The result of [`Step::Copy`] or [`Step::Rebuild`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Copied {
    /// All copies that other replicas have were written.
    All,
    /// A range without a copy has prevented that.
    NotAll,
    NoSpace(String),
    Failed(String),
}

/// The results of the steps so far. `None` for a step that has not been taken.
#[derive(Clone, Debug, Default)]
pub struct Tried {
    pub copied: Option<Copied>,
    pub has_copy: Option<bool>,
    /// The inner value is `None` if no in-sync replica is intact.
    pub intact: Option<Option<NodeId>>,
    /// [`Step::Trim`] has found the uploaded records damaged or missing.
    pub is_upload_lost: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Write the damaged segments again, with the copies of other replicas.
    Copy,
    /// Ask the other replicas for the first damaged range.
    FindCopy,
    /// Let the in-sync replicas check their whole logs, until one is intact.
    FindIntact,
    /// Go offline, quarantine the log, and replicate it again.
    Refill,
    /// Like [`Step::Wait`], and this intact replica leads meanwhile.
    HandOver(NodeId, Unrepaired),
    /// Delete the local records up to the end of the first damaged range, if the object store returns all of them.
    Trim,
    /// Write the whole log again, from its intact records and the copies of other replicas.
    Rebuild,
    GiveUp,
    /// End the attempt.
    Wait(Unrepaired),
}

/// The replicas that an election may choose although they are not in sync, as after a crash of all nodes. They may be intact, and
/// [`Step::FindIntact`] does not ask them.
pub fn electable_out_of_sync(state: &Partition) -> impl Iterator<Item = NodeId> {
    let catching_up = state.last_known_elr.iter().filter(|_| state.leader.is_some());
    state.elr.iter().chain(&state.comparison.candidates).chain(&state.last_known_leader).chain(catching_up).copied()
}

/// After a crash of all replicas without syncs, only the last leader is elected. These were in sync with it, and may be intact.
pub fn need_unclean_election<'a>(state: &'a Partition, config: &TopicConfig) -> &'a [NodeId] {
    let awaits_last_leader = state.leader.is_none() && state.elr.is_empty() && state.is_unsynced(config);
    if awaits_last_leader { &state.last_known_elr } else { &[] }
}

pub fn next_step(facts: &Facts, tried: &Tried) -> Step {
    let step = match facts.condition {
        Condition::Online | Condition::Unrecovered => without_loss(facts, tried),
        Condition::Stopped if facts.last_result == Unrepaired::Refilling => Some(Step::Wait(Unrepaired::Refilling)),
        // Until another replica is intact, it may need the other records of this one.
        Condition::Stopped => refill(facts, tried).or(Some(Step::Wait(Unrepaired::InProgress))),
        Condition::LogFailed => {
            refill(facts, tried).or(Some(Step::Wait(facts.away.map_or(Unrepaired::NoIntactLog, Unrepaired::NodeAway))))
        }
    };
    step.unwrap_or_else(|| without_copy(facts))
}

/// `None` if all steps that lose no record were tried.
fn without_loss(facts: &Facts, tried: &Tried) -> Option<Step> {
    // New files do not help if a disk fails all reads. A command resets the attempts.
    let is_copy_futile = facts.is_unreadable && facts.last_result == Unrepaired::ReadErrors && facts.attempts > 0;
    if facts.replaces_ranges && tried.copied.is_none() && !is_copy_futile {
        return Some(Step::Copy);
    }
    if facts.is_unreadable && facts.has_other_replicas && (is_copy_futile || tried.copied == Some(Copied::All)) {
        match tried.has_copy {
            None => return Some(Step::FindCopy),
            Some(true) => return Some(Step::Wait(Unrepaired::ReadErrors)),
            Some(false) => {}
        }
    }
    if may_refill(facts, tried)
        && let Some(step) = refill(facts, tried)
    {
        return Some(step);
    }
    if facts.is_uploaded && !tried.is_upload_lost {
        return Some(Step::Trim);
    }
    match &tried.copied {
        None if !facts.replaces_ranges && facts.condition == Condition::Online => Some(Step::Rebuild),
        Some(Copied::NoSpace(_)) if facts.may_lead && tried.intact.is_none() => Some(Step::FindIntact),
        Some(Copied::NoSpace(why) | Copied::Failed(why)) => Some(wait(facts, tried, Unrepaired::Failed(why.clone()))),
        // That replica was intact before the order, so the order has taken no records from it.
        _ if facts.may_give_up && matches!(facts.last_result, Unrepaired::TooFewInSync(_)) => refill(facts, tried),
        None | Some(Copied::All | Copied::NotAll) => None,
    }
}

fn may_refill(facts: &Facts, tried: &Tried) -> bool {
    let may_copy_later = match tried.copied {
        // A new log needs more space than a segment.
        Some(Copied::NoSpace(_)) => return false,
        Some(Copied::Failed(_)) => true,
        _ => facts.away.is_some(),
    };
    let is_too_early = facts.replaces_ranges && may_copy_later && facts.attempts < ATTEMPTS_BEFORE_REFILL;
    // Another replica may be intact only because it has given up records that this one has.
    !is_too_early && !facts.may_give_up
}

/// `None` if no in-sync replica is intact.
fn refill(facts: &Facts, tried: &Tried) -> Option<Step> {
    let Some(intact) = tried.intact else { return Some(Step::FindIntact) };
    let intact = intact?;
    let must_go_offline = facts.stops_follower && facts.attempts >= ATTEMPTS_TO_HAND_OVER;
    // A replica that could not be recovered takes no writes anyway.
    if facts.is_needed_for_writes && !must_go_offline && facts.condition != Condition::Unrecovered {
        return Some(wait(facts, tried, Unrepaired::TooFewInSync(intact)));
    }
    Some(Step::Refill)
}

fn wait(facts: &Facts, tried: &Tried, why: Unrepaired) -> Step {
    match tried.intact.flatten() {
        Some(intact) if facts.may_lead && facts.condition == Condition::Online => Step::HandOver(intact, why),
        _ => Step::Wait(why),
    }
}

/// Records are given up, or that is advised, only if nothing suggests that an intact copy exists.
fn without_copy(facts: &Facts) -> Step {
    // A follower that waits at the damage gets in sync only after the repair.
    if let Some(node) = facts.joining
        && facts.away.is_none()
        && !facts.stops_follower
    {
        return Step::Wait(Unrepaired::NotInSyncYet(node));
    }
    if let Some(node) = facts.fallback
        && facts.away.is_none()
    {
        // An online replica is about to be elected.
        let is_online = facts.condition == Condition::Online;
        return Step::Wait(if is_online { Unrepaired::NotInSyncYet(node) } else { Unrepaired::NeedsElection(node) });
    }
    Step::Wait(match (facts.away, facts.condition) {
        (Some(node), _) => Unrepaired::NodeAway(node),
        _ if facts.is_unreadable => Unrepaired::Unreadable,
        _ if facts.is_indispensable => Unrepaired::Indispensable,
        (_, Condition::Online) if facts.cannot_commit => Unrepaired::NotCommitted,
        (_, Condition::Online) => match facts.awaited_stale_copy.clone() {
            Some(why) => why,
            None if facts.may_give_up => return Step::GiveUp,
            None => Unrepaired::NoCopy,
        },
        _ if facts.replaces_ranges => Unrepaired::Offline,
        _ => Unrepaired::NoIntactLog,
    })
}

/// Why damaged records are not repaired yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, thiserror::Error)]
pub enum Unrepaired {
    #[default]
    #[error("The repair is in progress.")]
    InProgress,
    #[error("The log is being filled again from an intact replica.")]
    Refilling,
    #[error("Node {0} may have a copy, and does not send it.")]
    NodeAway(NodeId),
    #[error("Node {0} runs and may have a copy, but does not send it.")]
    NodeSilent(NodeId),
    #[error("Node {0} may have a copy, and is not in sync yet.")]
    NotInSyncYet(NodeId),
    #[error("Node {0} may have a copy, and can lead only after an unclean election.")]
    NeedsElection(NodeId),
    #[error("The log must be filled again from node {0}, and too few replicas would be in sync meanwhile.")]
    TooFewInSync(NodeId),
    #[error("No replica has a usable copy, and the disk {1} of node {0} is offline. That disk may have one.")]
    DiskOffline(NodeId, String),
    #[error("No replica has a usable copy, and node {0} cannot read or send a stale copy that may have one.")]
    StaleCopyUnread(NodeId),
    #[error("No replica has a usable copy.")]
    NoCopy,
    #[error("The storage plug-in cannot serve this log, and no in-sync replica is wholly intact.")]
    NoIntactLog,
    #[error(
        "No replica has a usable copy, and the replica is offline without these records. They cannot be skipped if they may \
         have the marker of an open transaction."
    )]
    Offline,
    #[error("No replica has a usable copy, and records of this topic cannot be given up safely.")]
    Indispensable,
    #[error("Records can be given up only when they are committed, and the transactions before them have ended.")]
    NotStable,
    #[error(
        "No replica has a usable copy. Records can be given up only when they are committed, and too few replicas are in sync."
    )]
    NotCommitted,
    #[error("The storage keeps returning errors for reads, so other replicas lead.")]
    ReadErrors,
    #[error("The storage returns errors for reads, and no other replica has a copy.")]
    Unreadable,
    #[error("The repair has failed, and is repeated: {0}.")]
    Failed(String),
}
