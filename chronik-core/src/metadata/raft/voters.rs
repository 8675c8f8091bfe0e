//! Adds and removes voters at the request of an operator (KIP-853).
//!
//! The change needs several entries, and the leader may change in between. So the request is repeated until it is
//! complete, and each time the next step is determined from the current state. **Repeated requests have no further
//! effect.**
//!
//! **The group can always decide.** A member only becomes a voter if it has nearly all entries and is reachable, and no
//! change is started after which the reachable voters would not be a majority. A removed voter remains as a learner,
//! because its broker still needs the metadata. It is only removed completely if its node has joined with another disk.

use super::Membership;
use super::configuration::Change;
use super::members::{Members, RaftId};
use super::node::{MetadataRaft, Progress};
use crate::ids::NodeId;

/// Maximum number of committed entries that a learner may lack when it becomes a voter, because new entries are always
/// in transit.
pub const CAUGHT_UP_ENTRIES: u64 = 10;

/// The change that an operator requests for a node with this data directory. With another directory it would be another
/// member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoterChange {
    pub node: NodeId,
    pub directory_id: [u8; 16],
    /// Whether the node should be a voter.
    pub votes: bool,
}

/// The progress of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoterStep {
    /// The change is complete and committed.
    Holds,
    /// A step of the change has been started.
    UnderWay,
    /// The change cannot be started now, but possibly later.
    NotYet(VoterDelay),
    Refused(VoterChangeError),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VoterDelay {
    #[error("no node with this id and directory is a member of the quorum; start it first")]
    Absent,
    #[error("it has not caught up with the metadata, or is not reachable")]
    Behind,
    #[error("another change of the voters is not finished")]
    Busy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VoterChangeError {
    #[error("the node already has a vote, with another directory")]
    OtherDirectory,
    #[error("it is the last voter")]
    LastVoter,
    /// Currently too few voters are reachable. The change may be possible later.
    #[error("too few of the remaining voters are reachable: they would not be a majority")]
    NoMajority,
}

/// The next action of the leader for a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VoterNext {
    /// Only report the progress.
    Say(VoterStep),
    /// Propose this configuration change.
    Change(Change),
    /// The leader itself should lose its vote: transfer the leadership to this node, which then continues.
    HandOver(NodeId),
}

impl MetadataRaft {
    /// Determines the next step. Only meaningful on the leader.
    pub fn voter_next(&self, wish: &VoterChange) -> VoterNext {
        next(self.membership(), &self.progress(), self.own().id(), self.committed(), wish)
    }

    /// The node that should lead in place of this one. `None` if this node does not lead, or if the other voters that are
    /// reachable are no majority.
    pub fn successor(&self) -> Option<NodeId> {
        self.successor_among(&|_| true)
    }

    /// Like [`Self::successor`], among the nodes that are fit.
    pub fn successor_among(&self, is_fit: &dyn Fn(NodeId) -> bool) -> Option<NodeId> {
        let membership = self.membership();
        let mut others = self.other_active_voters();
        let is_majority = others.len() > membership.configuration.voters.len() / 2;
        others.retain(|progress| membership.members.get(progress.id).is_some_and(|member| is_fit(member.node())));
        most_complete(&membership.members, &others).filter(|_| is_majority)
    }

    /// Like [`Self::successor`], also if this node reaches no majority of other voters. The successor may reach more.
    pub fn successor_without_majority(&self) -> Option<NodeId> {
        most_complete(&self.membership().members, &self.other_active_voters())
    }

    fn other_active_voters(&self) -> Vec<Progress> {
        let mut others = self.progress();
        others.retain(|progress| progress.is_voter && progress.is_active && progress.id != self.own().id());
        others
    }
}

fn most_complete<'a>(members: &Members, among: impl IntoIterator<Item = &'a Progress>) -> Option<NodeId> {
    let best = among.into_iter().max_by_key(|progress| (progress.matched, progress.id))?;
    Some(members.get(best.id)?.node())
}

fn next(membership: &Membership, progress: &[Progress], own: RaftId, committed: u64, wish: &VoterChange) -> VoterNext {
    let Membership { configuration, members } = membership;
    let say = |step| VoterNext::Say(step);
    let id = members.iter().find(|member| member.node() == wish.node && *member.directory_id() == wish.directory_id);
    let id = id.map(super::Member::id).filter(|id| configuration.contains(*id));
    if configuration.is_joint() {
        return say(VoterStep::NotYet(VoterDelay::Busy));
    }
    let votes = id.is_some_and(|id| configuration.is_voter(id));
    if votes == wish.votes {
        return say(VoterStep::Holds);
    }
    let Some(id) = id else { return say(VoterStep::NotYet(VoterDelay::Absent)) };
    let of = |id: &RaftId| progress.iter().find(|progress| progress.id == *id);
    let mut voters = configuration.voters.clone();
    let change = if wish.votes {
        if members.ids_of(wish.node).any(|id| configuration.is_voter(id)) {
            return say(VoterStep::Refused(VoterChangeError::OtherDirectory));
        }
        let near = |progress: &Progress| progress.matched.saturating_add(CAUGHT_UP_ENTRIES) >= committed;
        if !of(&id).is_some_and(|progress| progress.is_active && near(progress)) {
            return say(VoterStep::NotYet(VoterDelay::Behind));
        }
        voters.insert(id);
        Change { promote: vec![id], ..Change::default() }
    } else {
        voters.remove(&id);
        if voters.is_empty() {
            return say(VoterStep::Refused(VoterChangeError::LastVoter));
        }
        match members.ids_of(wish.node).any(|other| other != id && configuration.contains(other)) {
            true => Change { remove: vec![id], ..Change::default() },
            false => Change { demote: vec![id], ..Change::default() },
        }
    };
    let at_work: Vec<&Progress> = voters.iter().filter_map(of).filter(|progress| progress.is_active).collect();
    if at_work.len() <= voters.len() / 2 {
        return say(VoterStep::Refused(VoterChangeError::NoMajority));
    }
    if id == own && !wish.votes {
        return most_complete(members, at_work).map_or(say(VoterStep::NotYet(VoterDelay::Behind)), VoterNext::HandOver);
    }
    VoterNext::Change(change)
}

#[cfg(test)]
mod tests {
    use super::super::{Configuration, Member};
    use super::*;

    const COMMITTED: u64 = 1_000;

    fn member(node: i32, disk: u8) -> Member {
        Member::new(NodeId(node), [disk; 16], "host:1").expect("well formed")
    }

    fn id(disk: u8) -> RaftId {
        RaftId::of(&[disk; 16]).expect("not zero")
    }

    /// Each node has the directory with its own number.
    fn group(voters: &[u8], learners: &[u8]) -> Membership {
        let ids = |disks: &[u8]| disks.iter().map(|disk| id(*disk)).collect();
        Membership {
            configuration: Configuration { voters: ids(voters), learners: ids(learners), ..Configuration::default() },
            members: voters.iter().chain(learners).map(|disk| member((*disk).into(), *disk)).collect(),
        }
    }

    /// All members are active and up to date, except the given ones.
    fn progress(membership: &Membership, silent: &[u8], behind: &[u8]) -> Vec<Progress> {
        let one = |each: RaftId| Progress {
            id: each,
            is_voter: membership.configuration.is_voter(each),
            matched: if behind.iter().any(|disk| id(*disk) == each) { 1 } else { COMMITTED },
            is_active: silent.iter().all(|disk| id(*disk) != each),
            heard_at: None,
            caught_up_at: None,
        };
        membership.configuration.all().into_iter().map(one).collect()
    }

    fn wish(node: i32, disk: u8, votes: bool) -> VoterChange {
        VoterChange { node: NodeId(node), directory_id: [disk; 16], votes }
    }

    /// The next step of node 1, the leader.
    fn asked(membership: &Membership, silent: &[u8], behind: &[u8], wish: VoterChange) -> VoterNext {
        next(membership, &progress(membership, silent, behind), id(1), COMMITTED, &wish)
    }

    fn refused(why: VoterChangeError) -> VoterNext {
        VoterNext::Say(VoterStep::Refused(why))
    }

    fn not_yet(why: VoterDelay) -> VoterNext {
        VoterNext::Say(VoterStep::NotYet(why))
    }

    #[test]
    fn a_learner_gets_a_vote_when_it_has_caught_up() {
        let now = group(&[1, 2, 3], &[4]);
        let change = Change { promote: vec![id(4)], ..Change::default() };
        assert_eq!(asked(&now, &[], &[], wish(4, 4, true)), VoterNext::Change(change));
        assert_eq!(asked(&now, &[], &[4], wish(4, 4, true)), not_yet(VoterDelay::Behind));
        assert_eq!(asked(&now, &[4], &[], wish(4, 4, true)), not_yet(VoterDelay::Behind), "4 is not active");
        assert_eq!(asked(&now, &[], &[], wish(4, 9, true)), not_yet(VoterDelay::Absent), "another disk");
        assert_eq!(asked(&now, &[], &[], wish(5, 4, true)), not_yet(VoterDelay::Absent), "the disk of another node");
    }

    #[test]
    fn completed_changes_are_reported() {
        let now = group(&[1, 2, 3], &[4]);
        assert_eq!(asked(&now, &[], &[], wish(2, 2, true)), VoterNext::Say(VoterStep::Holds));
        assert_eq!(asked(&now, &[], &[], wish(4, 4, false)), VoterNext::Say(VoterStep::Holds));
        assert_eq!(
            asked(&now, &[], &[], wish(9, 9, false)),
            VoterNext::Say(VoterStep::Holds),
            "an unknown node is not a voter"
        );
    }

    #[test]
    fn removed_voters_become_learners() {
        let change = Change { demote: vec![id(3)], ..Change::default() };
        assert_eq!(asked(&group(&[1, 2, 3], &[]), &[], &[], wish(3, 3, false)), VoterNext::Change(change.clone()));
        assert_eq!(
            asked(&group(&[1, 2, 3], &[]), &[3], &[], wish(3, 3, false)),
            VoterNext::Change(change),
            "also if it is not active"
        );
    }

    #[test]
    fn replaced_disks_are_removed_and_do_not_pass_on_their_vote() {
        let mut now = group(&[1, 2, 3], &[]);
        now.configuration.learners.insert(id(7));
        now.members.insert(member(3, 7));
        let change = Change { remove: vec![id(3)], ..Change::default() };
        assert_eq!(asked(&now, &[3], &[], wish(3, 3, false)), VoterNext::Change(change));
        assert_eq!(asked(&now, &[], &[], wish(3, 7, true)), refused(VoterChangeError::OtherDirectory));
    }

    #[test]
    fn a_majority_of_the_voters_must_remain_active() {
        assert_eq!(asked(&group(&[1], &[2]), &[], &[], wish(1, 1, false)), refused(VoterChangeError::LastVoter));
        let now = group(&[1, 2, 3], &[4]);
        assert_eq!(
            asked(&now, &[3], &[], wish(2, 2, false)),
            refused(VoterChangeError::NoMajority),
            "one of two is no majority"
        );
        let even = group(&[1, 2], &[3]);
        assert_eq!(
            asked(&even, &[2], &[], wish(2, 2, false)),
            VoterNext::Change(Change { demote: vec![id(2)], ..Change::default() })
        );
        let promote = Change { promote: vec![id(4)], ..Change::default() };
        assert_eq!(
            asked(&now, &[3], &[], wish(4, 4, true)),
            VoterNext::Change(promote),
            "three of four are a majority"
        );
    }

    #[test]
    fn a_leader_transfers_the_leadership_before_it_is_removed() {
        let now = group(&[1, 2, 3], &[]);
        assert_eq!(
            asked(&now, &[], &[3], wish(1, 1, false)),
            VoterNext::HandOver(NodeId(2)),
            "the voter with the most entries"
        );
        assert_eq!(asked(&now, &[2], &[], wish(1, 1, false)), refused(VoterChangeError::NoMajority));
    }

    #[test]
    fn changes_are_made_one_at_a_time() {
        let mut now = group(&[1, 2, 3], &[4]);
        now.configuration.outgoing = [id(1), id(2)].into();
        assert_eq!(asked(&now, &[], &[], wish(4, 4, true)), not_yet(VoterDelay::Busy));
        assert_eq!(
            asked(&now, &[], &[], wish(3, 3, true)),
            not_yet(VoterDelay::Busy),
            "the joint configuration is not final"
        );
    }
}
