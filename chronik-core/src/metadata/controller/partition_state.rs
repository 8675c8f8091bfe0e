//! Determines the state of a partition from the state of its brokers: the in-sync set, the leader, and the eligible
//! leader replicas.
//!
//! This function is used for all events: a broker is fenced, unfenced, shut down, or loses a log; a leader requests
//! another in-sync set; replicas are reassigned. The caller first changes the brokers or the partition's sets. All
//! further rules are implemented here:
//!
//! - **In-sync set.** Brokers that cannot serve the partition leave the set. A broker that is shutting down also
//!   leaves, unless the set would then have no active member. So does one that is impaired, while
//!   `min.insync.replicas` others remain.
//! - **Eligible leader replicas** (KIP-966). While the in-sync set is smaller than `min.insync.replicas`, nothing is
//!   committed. So all replicas that were in sync when this began have all committed records and may become leader.
//!   When there are enough in-sync replicas again, no others are eligible. A replica that has lost records is removed
//!   from both sets.
//! - **Leader.** The leader stays if it can. Otherwise an in-sync replica is elected, or an eligible one, which is then
//!   the only one in sync; neither loses records. Replicas on brokers without demotion reasons ([`DemotionReasons`]) are
//!   preferred: a leader with one hands over to such an in-sync replica, and stays if there is none. So does one that
//!   is drained. A leader with a demotion reason other than a wrong clock also hands over to a replica that has only
//!   that one. A leader that its followers cannot reach also hands over to a verified eligible replica, because none
//!   can be in sync with it. Otherwise, if the configuration or the request prefers lost records to an offline
//!   partition, any available replica is elected: preferably the last leader, and last one that is being added. This is
//!   recorded as an unclean election ([`Partition::unclean_epoch`]). With `chronik.durability=replicated`, the last
//!   leader is elected in this way automatically, when both sets are empty.
//! - **Racks.** Among candidates without demotion reasons, those in the topic's [racks](crate::metadata::leader_racks)
//!   come first.
//! - **Lost logs.** The other replicas truncate their logs to the leader's. If the last leader's whole log is lost and
//!   no replica has all committed records, the next best replica is elected automatically, which is unclean: one of the
//!   last eligible ones ([`Partition::last_known_elr`]), or else any other. The replica that lost its log only leads
//!   again if it is the only one, or with a stale copy.
//! - **Comparisons.** After an unclean stop, and in unclean elections, the candidate with the best log leads. See
//!   [`super::election`].
//! - **Epochs.** The partition epoch increases with each change. The leader epoch increases when the leader changes or
//!   is lost, and when a replica is removed. A removed replica deletes its log. If it were added again in the same
//!   leader epoch, a leader that has not seen the removal would still count on its records.
//!   It also increases when a replica is no longer awaited, because a follower gets its leader only with a new epoch.

use super::election::{Elected, Election};
use super::invariants::{assert_elected, assert_epochs, assert_sets};
use crate::ids::{LeaderEpoch, LogId, NodeId};
use crate::metadata::demotion_reasons::DemotionReasons;
use crate::metadata::image::{Image, Partition};
use crate::metadata::log_comparison::LogEnd;
use crate::metadata::replication_defaults::MinInSync;
use std::collections::BTreeMap;

/// How a leader is selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lead<'a> {
    /// Keep the leader if possible.
    Keep,
    /// Elect the preferred replica if it is in sync and active, and its broker has no demotion reason.
    Prefer,
    /// Elect this replica, under the same conditions.
    To(NodeId),
    /// Elect any available replica if there is no other.
    AnyReplica,
    /// The node of the [`Loss`] has a stale copy. It and all other logs are the candidates of an unclean election.
    WithStaleCopy,
    /// The node of the [`Loss`] has given its log up, and stays without one.
    WithoutStaleCopy,
    /// The node of the [`Loss`] has a new data directory, and its log on a further disk. That log is not eligible, and the node does
    /// not count as the last leader. The log takes part in an unclean election.
    WithFormerLog,
    /// Complete a comparison with the answers of these candidates.
    Best(&'a BTreeMap<NodeId, LogEnd>),
}

impl<'a> Lead<'a> {
    /// The answers of the candidates, if there are any.
    pub fn log_ends(self) -> &'a BTreeMap<NodeId, LogEnd> {
        static NONE: BTreeMap<NodeId, LogEnd> = BTreeMap::new();
        if let Lead::Best(ends) = self { ends } else { &NONE }
    }
}

/// A broker's log that has lost records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Loss {
    pub node: NodeId,
    /// Nothing of the log is left.
    pub whole: bool,
}

/// Determines the new state of a partition, starting from `target`, which contains the changed replicas and sets.
/// `None` if the state stays the same.
pub(super) fn choose_leader_and_isr(
    image: &Image,
    log: LogId,
    target: Partition,
    loss: Option<Loss>,
    lead: Lead<'_>,
) -> Option<Partition> {
    let topic = image.existing_or_soft_deleted(log.topic)?;
    let was = topic.partition(log.partition)?;
    let config = &topic.config;
    // No broker serves a deleted topic.
    let serves =
        |node: &NodeId| topic.undo.deleted.is_none() && image.broker(*node).is_some_and(|broker| broker.serves(log));
    let active = |node: &NodeId| serves(node) && image.is_active(*node);
    let is_complete = |node: &NodeId| loss.is_none_or(|loss| loss.node != *node);
    let has_log = |node: &NodeId| is_complete(node) || loss.is_some_and(|loss| !loss.whole);

    let available: Vec<NodeId> = target.replicas.iter().copied().filter(active).collect();
    let demotion_reasons: &DemotionReasons = image.demotion_reasons();
    let fit = |node: &NodeId| active(node) && !image.is_drained(*node) && demotion_reasons.permit(*node, &available);

    let is_demoted = |node: NodeId| demotion_reasons.prevent_leading(node);
    let can_lead = |node: &NodeId| active(node) && !image.is_drained(*node) && !is_demoted(*node);

    let mut is = target;
    is.isr.retain(|node| is.replicas.contains(node) && serves(node) && is_complete(node));
    if is.isr.iter().any(active) {
        is.isr.retain(active);
    }
    demotion_reasons.shrink_in_sync(&mut is, config);
    is.comparison.retained.retain(|node| !is.isr.contains(node) && has_log(node) && image.broker(*node).is_some());
    // Without a new copy, the remaining replicas must be checked for damage first: see `super::removals`.
    let awaits_check = was.is_reassigning() && is.adding.is_empty();
    if !awaits_check {
        complete_reassignment(&mut is, config.min_insync_replicas);
        demotion_reasons.shrink_in_sync(&mut is, config);
    }

    // Replicas that had all committed records and still have them.
    let mut eligible: Vec<NodeId> = [&was.isr[..], &was.elr].concat();
    eligible.retain(|node| is.replicas.contains(node) && is_complete(node));
    let mut verified = eligible.clone();
    verified.retain(|node| !is.comparison.unverified.contains(node));
    // Nothing was committed since the election that an awaited replica has missed, so its return repeats that election.
    if was.comparison.awaited.iter().any(|node| eligible.contains(node) && serves(node)) {
        is.isr.clear();
    }
    let first = |from: &[NodeId]| {
        let among = |fit: &dyn Fn(&NodeId) -> bool| is.replicas.iter().copied().find(|n| from.contains(n) && fit(n));
        let in_racks = |node: &NodeId| config.leader_racks.contains(image, *node) && !is.removing.contains(node);
        let best = |node: &NodeId| in_racks(node) && fit(node);
        among(&best).or_else(|| among(&fit)).or_else(|| among(&active)).or_else(|| among(&serves))
    };
    let preferred = match lead {
        Lead::Prefer => config.leader_racks.preferred(image, &is).next(),
        Lead::To(wanted) => is.staying().find(|node| *node == wanted),
        Lead::Keep
        | Lead::AnyReplica
        | Lead::WithStaleCopy
        | Lead::WithoutStaleCopy
        | Lead::WithFormerLog
        | Lead::Best(_) => None,
    };
    let preferred = preferred.filter(|node| is.isr.contains(node) && fit(node));
    let stays = was.leader.filter(|leader| is.isr.contains(leader));
    let mut leader = preferred.or_else(|| stays.filter(fit)).or_else(|| first(&is.isr).filter(fit));
    if leader.is_none()
        && stays.is_some_and(|leader| active(&leader) && demotion_reasons.is_cut_off(leader, &available))
    {
        // The replica with the most links may lack records. It gets them from an eligible one with more links than the leader.
        let reached = |node: NodeId| demotion_reasons.reached(node, &available);
        let is_better = |node: &NodeId| {
            can_lead(node) && was.elr.contains(node) && stays.is_some_and(|leader| reached(*node) > reached(leader))
        };
        leader = first(&verified).filter(fit).or_else(|| verified.iter().copied().find(is_better));
        if leader.is_some() {
            is.isr.clear();
            is.isr.extend(leader);
        }
    }
    if leader.is_none() && stays.is_some_and(is_demoted) {
        leader = is.isr.iter().copied().find(|node| can_lead(node) && !demotion_reasons.is_cut_off(*node, &available));
    }
    let mut leader = leader
        .or_else(|| stays.filter(active))
        .or_else(|| first(&is.isr).filter(active))
        .or(stays)
        .or_else(|| first(&is.isr));
    let replaced = loss.filter(|_| lead == Lead::WithFormerLog).map(|loss| loss.node);
    let last_leader = was.leader.or(was.last_known_leader).filter(|node| has_log(node) && Some(*node) != replaced);
    // A replica that is being added may still be empty.
    let is_older = |node: &NodeId| !is.adding.contains(node) && has_log(node);
    let mut fallbacks = was.last_known_elr.clone();
    fallbacks.retain(|node| is.replicas.contains(node) && has_log(node) && Some(*node) != replaced);
    let with_stale_copy = loss.filter(|_| lead == Lead::WithStaleCopy).map(|loss| loss.node);
    let was_first = loss.is_some_and(|loss| was.elr.contains(&loss.node) || was.last_known_leader == Some(loss.node));
    // Otherwise replicas that were given up would make each other fallbacks again and again.
    let needs_fallbacks = fallbacks.is_empty() && (was_first || lead != Lead::WithoutStaleCopy);
    if with_stale_copy.is_some() || last_leader.is_none() && eligible.is_empty() && needs_fallbacks {
        let others = is.replicas.iter().copied().filter(is_older);
        fallbacks.extend(others.filter(|_| loss.is_some()));
    } else if lead == Lead::WithoutStaleCopy && was_first && last_leader.is_none() && eligible.is_empty() {
        // An offline replica that is no fallback counts as given up, although its disk may return.
        let is_offline = |node: &NodeId| image.broker(*node).is_some_and(|it| !it.fenced && !it.serves(log));
        fallbacks.extend(is.replicas.iter().copied().filter(|node| is_older(node) && is_offline(node)));
    }
    fallbacks.extend(with_stale_copy.or(replaced.filter(|node| was.depends_on(*node))));
    let mut elected = Elected::default();
    if leader.is_none() {
        let older: Vec<NodeId> = is.replicas.iter().copied().filter(is_older).collect();
        let election = Election {
            was,
            config,
            lead,
            replicas: &is.replicas,
            eligible: &eligible,
            verified: &verified,
            expects_records: is.comparison.committed.is_some(),
            lacking: &is.comparison.lacking,
            may_be_complete: &image.may_be_complete(&eligible, &is.comparison.lacking),
            last_leader,
            fallbacks: &fallbacks,
            older: &older,
            first: &first,
        };
        elected = election.decide();
        assert_elected(&elected, &eligible, &is.comparison.lacking, lead);
        leader = elected.leader;
        is.isr.extend(leader);
    }
    let unclean = elected.is_unclean;

    // Determined again below.
    is.elr.clear();
    let enough = is.isr.len() >= is.in_sync_min(config);
    let in_sync = |node: &NodeId| is.isr.contains(node);
    if enough {
        // Other replicas may lack committed records.
        is.elr.clear();
        is.last_known_elr.clear();
    } else {
        // After an unclean election, no other replica has all committed records.
        eligible.retain(|node| !in_sync(node) && !unclean);
        eligible.sort_unstable();
        fallbacks.extend(was.isr.iter().chain(&was.elr).filter(|node| is.replicas.contains(node) && has_log(node)));
        fallbacks.retain(|node| !in_sync(node) && !eligible.contains(node));
        fallbacks.sort_unstable();
        fallbacks.dedup();
        is.elr = eligible;
        is.last_known_elr = fallbacks;
    }
    is.last_known_leader = if leader.is_none() { last_leader } else { None };
    is.leader = leader;
    is.leader_epoch = was.leader_epoch;
    is.partition_epoch = was.partition_epoch;
    let removed = was.replicas.iter().any(|node| !is.replicas.contains(node));
    let next_epoch = LeaderEpoch(was.leader_epoch.0.saturating_add(1));
    elected.record(&mut is, next_epoch, lead, serves);
    let ends_wait = leader.is_some() && is.comparison.awaited != was.comparison.awaited;
    if is.leader != was.leader || removed || ends_wait {
        is.leader_epoch = next_epoch;
    }
    if unclean {
        is.unclean_epoch = Some(is.leader_epoch);
    }
    // A log from before this epoch is not that of the added replica.
    is.adding_since.retain(|node, _| is.adding.contains(node));
    let added = is.adding.iter().filter(|node| !was.replicas.contains(node));
    is.adding_since.extend(added.map(|node| (*node, was.partition_epoch.saturating_add(1))));
    debug_assert!(is.isr.iter().all(serves), "one of {:?} is in sync, but cannot serve {log}", is.isr);
    assert_sets(was, &is, config, loss, unclean);
    assert_epochs(was, &is, unclean);
    if is == *was {
        return None;
    }
    is.partition_epoch = was.partition_epoch.saturating_add(1);
    Some(is)
}

/// Removes the old replicas when all new ones are in sync and there are enough in-sync replicas among the remaining
/// ones. So a reassignment cannot leave a partition with fewer in-sync replicas than required (KIP-455). Nor does it
/// leave a single in-sync replica to a partition that is meant to have several.
pub(super) fn complete_reassignment(partition: &mut Partition, min: MinInSync) {
    if !partition.is_reassigning() || partition.retained_removals().next().is_some() {
        return;
    }
    let staying: Vec<NodeId> = partition.staying().collect();
    let in_sync: Vec<NodeId> = partition.isr.iter().copied().filter(|node| staying.contains(node)).collect();
    let in_sync_min = min.of(staying.len());
    let enough = in_sync.len() >= in_sync_min.max(2).min(staying.len()).max(1);
    if enough && partition.adding.iter().all(|node| in_sync.contains(node)) {
        partition.replicas = staying;
        partition.isr = in_sync;
        partition.adding.clear();
        partition.removing.clear();
    }
}
