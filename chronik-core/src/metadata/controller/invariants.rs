//! The invariants of the controller's decisions about a partition, checked in debug builds.
//!
//! They hold for every image that records can produce. Applying a record checks others, also in release builds.

use super::election::Elected;
use super::partition_state::{Lead, Loss};
use crate::ids::NodeId;
use crate::metadata::image::{Broker, Image, Partition};
use crate::metadata::topic_config::TopicConfig;
use std::collections::BTreeSet;

/// Checks the result of an election among these eligible replicas, of which some may be `lacking` committed records.
pub(super) fn assert_elected(elected: &Elected, eligible: &[NodeId], lacking: &BTreeSet<NodeId>, lead: Lead<'_>) {
    let Some(leader) = elected.leader else {
        debug_assert!(!elected.is_unclean, "an election without a leader is unclean");
        return;
    };
    let ends = lead.log_ends();
    // Other replicas may have answered while the election could still become unclean.
    let may_lead = |node: &NodeId| elected.is_unclean || eligible.contains(node) && !lacking.contains(node);
    debug_assert!(
        may_lead(&leader),
        "node {leader} wins a clean election, but {eligible:?} are eligible, and {lacking:?} lack records"
    );
    let is_best = |best| ends.iter().all(|(node, end)| end <= best || !may_lead(node));
    debug_assert!(
        elected.candidates.is_empty() || ends.get(&leader).is_some_and(is_best),
        "node {leader} is elected without the best log of {ends:?}"
    );
}

/// Checks the in-sync set and the eligible leader replicas that follow the state `was`.
pub(super) fn assert_sets(was: &Partition, is: &Partition, config: &TopicConfig, loss: Option<Loss>, is_unclean: bool) {
    let Partition { leader, isr, elr, last_known_elr, comparison, uncompared, .. } = is;
    debug_assert!(leader.is_some() || isr.is_empty(), "there is no leader, but {isr:?} are in sync");
    debug_assert!(leader.is_none_or(|leader| isr.contains(&leader)), "leader {leader:?} is not in sync: {isr:?}");
    debug_assert!(
        elr.is_empty() || isr.len() < is.in_sync_min(config),
        "{elr:?} are eligible, but {isr:?} can commit without them"
    );
    debug_assert!(elr.is_empty() || !is_unclean, "{elr:?} are eligible after an unclean election");
    debug_assert!(
        elr.iter().all(|node| was.isr.contains(node) || was.elr.contains(node)),
        "{elr:?} are eligible, but {:?} were in sync and {:?} were eligible",
        was.isr,
        was.elr
    );
    debug_assert!(loss.is_none_or(|loss| !elr.contains(&loss.node)), "{elr:?} are eligible after {loss:?}");
    debug_assert!(
        last_known_elr.iter().all(|node| !isr.contains(node) && !elr.contains(node)),
        "{last_known_elr:?} are fallbacks, but {isr:?} are in sync and {elr:?} are eligible"
    );
    debug_assert!(
        comparison.awaited.iter().chain(&comparison.unverified).all(|node| elr.contains(node)),
        "{comparison:?} names a replica that is not eligible: {elr:?}"
    );
    debug_assert!(
        comparison.lacking.is_subset(&comparison.unverified),
        "{comparison:?} names a verified replica that lacks records"
    );
    debug_assert!(
        isr.iter().all(|node| !uncompared.contains_key(node)),
        "{uncompared:?} are uncompared, but {isr:?} are in sync"
    );
}

/// Checks the epochs that follow the state `was`.
pub(super) fn assert_epochs(was: &Partition, is: &Partition, is_unclean: bool) {
    let epoch = is.leader_epoch;
    debug_assert!(epoch >= was.leader_epoch, "leader epoch {epoch} follows {}", was.leader_epoch);
    debug_assert!(
        !is_unclean || is.unclean_epoch == Some(epoch),
        "the unclean election of epoch {epoch} is not recorded"
    );
    // The greatest epoch cannot increase.
    if epoch == was.leader_epoch && epoch.0 < i32::MAX {
        debug_assert_eq!(is.leader, was.leader, "the leader changes within epoch {epoch}");
        debug_assert!(
            was.replicas.iter().all(|node| is.replicas.contains(node)),
            "a replica of {:?} is removed within epoch {epoch}",
            was.replicas
        );
    }
}

/// Checks the brokers that get the replicas of a new partition, the leader first.
pub(super) fn assert_placed(image: &Image, chosen: &[&Broker]) {
    if !cfg!(debug_assertions) {
        return;
    }
    for (index, broker) in chosen.iter().enumerate() {
        let node = broker.id;
        debug_assert!(index > 0 || broker.is_active(), "node {node} is the first leader, but is not active");
        debug_assert!(!image.is_cordoned(node), "node {node} gets a replica, but is cordoned");
        debug_assert!(chosen[..index].iter().all(|other| other.id != node), "node {node} gets two replicas");
    }
}
