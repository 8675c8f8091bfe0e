//! Elects a leader for a partition without an in-sync replica.
//! [`super::partition_state`] elects among in-sync replicas.
//!
//! | Running replicas | Candidates | Unclean |
//! |---|---|---|
//! | any, if eligible ones lack committed records, and no other eligible one is waited for | all | yes |
//! | an eligible one | the eligible ones | no |
//! | any, if the configuration or the request allows it | all | yes |
//! | a fallback, if none is eligible and the last leader's log is lost | the fallbacks, or else all | yes |
//! | the last leader, if none is eligible and records were not synced | the last leader | yes |
//!
//! The first row that applies decides. Several candidates [compare their logs](crate::metadata::log_comparison), unless an
//! eligible one is known to have all committed records.

use super::partition_state::Lead;
use crate::ids::{LeaderEpoch, NodeId};
use crate::metadata::image::Partition;
use crate::metadata::log_comparison::{Comparison, LogEnd};
use crate::metadata::topic_config::TopicConfig;
use std::collections::{BTreeMap, BTreeSet};

/// What an election depends on.
pub(super) struct Election<'a> {
    pub was: &'a Partition,
    pub config: &'a TopicConfig,
    pub lead: Lead<'a>,
    pub replicas: &'a [NodeId],
    pub eligible: &'a [NodeId],
    /// The eligible replicas that are not [`Comparison::unverified`].
    pub verified: &'a [NodeId],
    /// Whether [`Comparison::committed`] is set, also by the event that causes this election.
    pub expects_records: bool,
    /// See [`Comparison::lacking`].
    pub lacking: &'a BTreeSet<NodeId>,
    /// The other eligible replicas, if their brokers are registered.
    pub may_be_complete: &'a [NodeId],
    /// `None` if its log is lost.
    pub last_leader: Option<NodeId>,
    /// The next best replicas after the last leader.
    pub fallbacks: &'a [NodeId],
    /// The replicas that have a log, and are not being added.
    pub older: &'a [NodeId],
    /// Returns the preferred one of these replicas that can serve the partition.
    pub first: &'a dyn Fn(&[NodeId]) -> Option<NodeId>,
}

/// The result of an election.
#[derive(Debug, Default)]
pub(super) struct Elected {
    pub leader: Option<NodeId>,
    pub is_unclean: bool,
    /// The replicas whose logs had to be compared. Without a leader, the election waits for them.
    pub candidates: BTreeSet<NodeId>,
    /// See [`Comparison::is_among_running`].
    pub is_among_running: bool,
}

impl Election<'_> {
    pub fn decide(&self) -> Elected {
        let mut elected = self.without_comparison();
        let Some(preferred) = elected.leader else { return Elected::default() };
        let expects_records = self.expects_records;
        let checks_only_candidate = expects_records && !elected.is_unclean && elected.candidates.len() == 1;
        if !checks_only_candidate && elected.candidates.len() < 2 {
            elected.candidates.clear();
            return elected;
        }
        let mut ends = self.lead.log_ends().clone();
        if expects_records && !elected.is_unclean {
            ends.retain(|node, _| self.is_complete(*node));
        } else if expects_records && !elected.candidates.is_subset(&self.was.comparison.candidates) {
            // The new candidates have not been asked yet.
            ends.clear();
        }
        let best = best_logs(&ends);
        if !best.contains(&preferred) {
            elected.leader = (self.first)(&best);
        }
        elected.is_unclean &= elected.leader.is_some();
        elected
    }

    /// Whether a replica that has answered may lead after a clean election.
    fn is_complete(&self, node: NodeId) -> bool {
        self.eligible.contains(&node) && !self.lacking.contains(&node)
    }

    /// Whether eligible replicas lack committed records, and the election no longer waits for one that has them.
    fn accepts_loss(&self, may_be_unclean: bool) -> bool {
        let has_lacking = self.eligible.iter().any(|node| self.lacking.contains(node));
        let has_complete =
            (self.first)(self.verified).is_some() || self.lead.log_ends().keys().any(|node| self.is_complete(*node));
        has_lacking && !has_complete && (may_be_unclean || self.may_be_complete.is_empty())
    }

    /// The candidates, and the leader if their logs are equal.
    fn without_comparison(&self) -> Elected {
        let Self { was, first, .. } = *self;
        let serves = |node: &NodeId| first(&[*node]).is_some();
        let last = first(self.last_leader.as_slice());
        let is_requested = self.lead == Lead::AnyReplica || was.comparison.is_among_running;
        let may_be_unclean = is_requested || self.config.unclean_leader_election_enable;
        let accepts_loss = self.accepts_loss(may_be_unclean);
        if !accepts_loss && let Some(preferred) = first(self.eligible) {
            let is_awaited = |node: &NodeId| was.comparison.awaited.contains(node);
            let has_returned = self.eligible.iter().any(|node| is_awaited(node) && serves(node));
            if !has_returned && let Some(verified) = first(self.verified) {
                return Elected { leader: Some(verified), ..Elected::default() };
            }
            // No election waits a second time for the same replica.
            let candidates = self.eligible.iter().copied().filter(|node| !is_awaited(node) || serves(node)).collect();
            let leader = match last {
                Some(last) if has_returned && self.eligible.contains(&last) => last,
                _ => preferred,
            };
            return Elected { leader: Some(leader), is_unclean: false, candidates, is_among_running: is_requested };
        }
        let mut elected = Elected { is_unclean: true, ..Elected::default() };
        if may_be_unclean || accepts_loss {
            elected.leader = last.or_else(|| [self.fallbacks, self.older, self.replicas].into_iter().find_map(first));
            // A failover does not wait for the leader that has just failed.
            elected.is_among_running = is_requested || was.leader.is_some();
            elected.candidates.extend(self.replicas.iter().filter(|node| !elected.is_among_running || serves(node)));
        } else if self.eligible.is_empty() && self.last_leader.is_none() {
            let candidates = if self.fallbacks.is_empty() { self.replicas } else { self.fallbacks };
            elected.leader = first(candidates);
            elected.candidates.extend(candidates);
        } else if self.eligible.is_empty() && was.is_unsynced(self.config) {
            elected.leader = last;
        }
        elected
    }
}

/// The replicas with the highest last leader epoch, and among those with the highest end.
fn best_logs(ends: &BTreeMap<NodeId, LogEnd>) -> Vec<NodeId> {
    let best = ends.values().max();
    ends.iter().filter(|(_, end)| Some(*end) == best).map(|(node, _)| *node).collect()
}

impl Elected {
    /// Updates what `is` says about comparisons. It has its new leader and sets. `epoch` is that of a new leader.
    pub fn record(self, is: &mut Partition, epoch: LeaderEpoch, lead: Lead<'_>, serves: impl Fn(&NodeId) -> bool) {
        let Comparison { unverified, candidates, is_among_running, awaited, retained, committed, lacking } =
            &mut is.comparison;
        *is_among_running = is.leader.is_none() && self.is_among_running;
        candidates.clear();
        if let Some(leader) = is.leader {
            let ends = lead.log_ends();
            for node in self.candidates {
                let Some((end, best)) = ends.get(&node).zip(ends.get(&leader)) else {
                    is.uncompared.insert(node, epoch);
                    awaited.insert(node);
                    // An operator who requests an unclean election gives up the absent logs.
                    if ends.len() == 1 && !self.is_among_running {
                        retained.insert(node);
                    }
                    continue;
                };
                // A shorter log may lack committed records, so it is compared again if the new leader fails.
                if end == best {
                    unverified.remove(&node);
                } else {
                    unverified.insert(node);
                }
                // A leader that has written since the replica was passed over wins by its epoch, whatever it lacks.
                if best.last_epoch < is.uncompared.get(&node).copied() {
                    is.uncompared.remove(&node);
                }
            }
            awaited.retain(|node| !serves(node));
        } else {
            *candidates = self.candidates;
        }
        unverified.retain(|node| is.elr.contains(node));
        awaited.retain(|node| is.elr.contains(node));
        // A follower may get the records back.
        lacking.retain(|node| is.leader.is_none() && is.elr.contains(node));
        // No replica is eligible after an unclean election, so that ends the value, too.
        if is.leader.is_some() && unverified.is_empty() {
            *committed = None;
        }
        is.uncompared.retain(|node, _| is.replicas.contains(node) && !is.isr.contains(node));
        retained.retain(|node| is.uncompared.contains_key(node));
    }
}
