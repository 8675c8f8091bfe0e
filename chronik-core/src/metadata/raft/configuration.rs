//! Voters and learners, and changes to them.
//!
//! Changes are entries of the log, so their bytes come from peers. They are decoded here with all limits checked, and
//! never by Raft's own codec. **An invalid change has no effect**, on all nodes alike.
//!
//! A node joins as a learner and becomes a voter when it has caught up, so that no majority depends on a member whose
//! log is still incomplete. Changes of several members use a joint configuration, which needs a majority of both the
//! old and the new voters (Ongaro, "Consensus: Bridging Theory and Practice", section 4.3). Leaving it is a separate
//! change.

use super::members::{Member, Members, RaftId};
use prost::Message;
use raft::eraftpb;
use std::collections::BTreeSet;

/// Maximum number of nodes in a change.
pub const CHANGES_MAX: usize = 32;
/// Maximum number of voters and learners, which is also the limit of the members table.
const PARTICIPANTS_MAX: usize = super::members::MEMBERS_MAX;

/// The voters and learners of the group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configuration {
    pub voters: BTreeSet<RaftId>,
    pub learners: BTreeSet<RaftId>,
    /// The previous voters in a joint configuration, in which both sets decide; otherwise empty.
    pub outgoing: BTreeSet<RaftId>,
    /// Previous voters that become learners when the joint configuration ends.
    pub learners_next: BTreeSet<RaftId>,
}

impl Configuration {
    pub fn of_voters(voters: impl IntoIterator<Item = RaftId>) -> Self {
        Self { voters: voters.into_iter().collect(), ..Self::default() }
    }

    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// The voter that decides alone, if there is only one.
    pub fn sole_voter(&self) -> Option<RaftId> {
        self.voters.first().copied().filter(|_| self.voters.len() == 1 && !self.is_joint())
    }

    /// Whether the member is in one of the deciding sets.
    pub fn is_voter(&self, id: RaftId) -> bool {
        self.voters.contains(&id) || self.outgoing.contains(&id)
    }

    pub fn contains(&self, id: RaftId) -> bool {
        self.is_voter(id) || self.learners.contains(&id)
    }

    /// All members.
    pub fn all(&self) -> BTreeSet<RaftId> {
        self.voters.iter().chain(&self.outgoing).chain(&self.learners).copied().collect()
    }

    /// Whether this is a valid configuration for Raft. Restoring an invalid one would end the process.
    pub fn is_sound(&self) -> bool {
        let apart = self.learners.is_disjoint(&self.voters) && self.learners.is_disjoint(&self.outgoing);
        let staged = self.learners_next.is_subset(&self.outgoing) && self.learners_next.is_disjoint(&self.voters);
        !self.voters.is_empty() && apart && staged && self.all().len() <= PARTICIPANTS_MAX
    }

    pub(super) fn to_raft(&self) -> eraftpb::ConfState {
        let numbers = |ids: &BTreeSet<RaftId>| ids.iter().map(|id| id.get()).collect();
        eraftpb::ConfState {
            voters: numbers(&self.voters),
            learners: numbers(&self.learners),
            voters_outgoing: numbers(&self.outgoing),
            learners_next: numbers(&self.learners_next),
            ..eraftpb::ConfState::default()
        }
    }

    /// `None` if the configuration is invalid, is left automatically (this project leaves joint configurations
    /// explicitly), or contains duplicate ids.
    pub(super) fn from_raft(state: &eraftpb::ConfState) -> Option<Self> {
        let set = |numbers: &[u64]| {
            let ids: Option<BTreeSet<RaftId>> = numbers.iter().map(|id| RaftId::new(*id)).collect();
            ids.filter(|ids| ids.len() == numbers.len())
        };
        let configuration = Configuration {
            voters: set(&state.voters)?,
            learners: set(&state.learners)?,
            outgoing: set(&state.voters_outgoing)?,
            learners_next: set(&state.learners_next)?,
        };
        (configuration.is_sound() && !state.auto_leave).then_some(configuration)
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let numbers = |ids: &BTreeSet<RaftId>| ids.iter().map(|id| id.get()).collect();
        ConfigurationRecord {
            voters: numbers(&self.voters),
            learners: numbers(&self.learners),
            outgoing: numbers(&self.outgoing),
            learners_next: numbers(&self.learners_next),
        }
        .encode_to_vec()
    }

    /// `None` if the bytes are not a valid configuration.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let record = ConfigurationRecord::decode(bytes).ok()?;
        Self::from_raft(&eraftpb::ConfState {
            voters: record.voters,
            learners: record.learners,
            voters_outgoing: record.outgoing,
            learners_next: record.learners_next,
            ..eraftpb::ConfState::default()
        })
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
struct ConfigurationRecord {
    #[prost(uint64, repeated, tag = "1")]
    voters: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    learners: Vec<u64>,
    #[prost(uint64, repeated, tag = "3")]
    outgoing: Vec<u64>,
    #[prost(uint64, repeated, tag = "4")]
    learners_next: Vec<u64>,
}

/// A change of the configuration, which takes effect completely or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// New members without a vote.
    pub learners: Vec<Member>,
    /// Learners that become voters.
    pub promote: Vec<RaftId>,
    /// Voters that become learners.
    pub demote: Vec<RaftId>,
    /// Members to remove.
    pub remove: Vec<RaftId>,
    /// Members with a new address.
    pub moved: Vec<Member>,
}

/// Why a configuration change is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadChange {
    #[error("the change contains no nodes")]
    Empty,
    #[error("the change contains more than {CHANGES_MAX} nodes, or the cluster would have too many")]
    TooLarge,
    #[error("{0} appears twice")]
    Twice(RaftId),
    #[error("{0} is already a member")]
    Present(RaftId),
    #[error("{0} is not a member")]
    Absent(RaftId),
    #[error("{0} is not a learner; a node joins as a learner first")]
    NotALearner(RaftId),
    #[error("{0} is not a voter")]
    NotAVoter(RaftId),
    #[error("{0} is the leader; transfer the leadership first")]
    Leads(RaftId),
    #[error("no voter would be left")]
    NoVoters,
}

impl Change {
    /// Encodes the change for an entry, given the leader and the current configuration.
    pub(super) fn encode(&self, leader: RaftId, now: &Configuration) -> Result<Vec<u8>, BadChange> {
        let mut seen = BTreeSet::new();
        let named = self.learners.iter().chain(&self.moved).map(Member::id);
        let named = named.chain(self.promote.iter().chain(&self.demote).chain(&self.remove).copied());
        for id in named {
            if !seen.insert(id) {
                return Err(BadChange::Twice(id));
            }
        }
        match seen.len() {
            0 => return Err(BadChange::Empty),
            len if len > CHANGES_MAX || now.all().len() + self.learners.len() > PARTICIPANTS_MAX => {
                return Err(BadChange::TooLarge);
            }
            _ => {}
        }
        if let Some(known) = self.learners.iter().find(|member| now.contains(member.id())) {
            return Err(BadChange::Present(known.id()));
        }
        if let Some(id) = self.promote.iter().find(|id| !now.learners.contains(id)) {
            return Err(BadChange::NotALearner(*id));
        }
        if let Some(id) = self.demote.iter().find(|id| !now.voters.contains(id)) {
            return Err(BadChange::NotAVoter(*id));
        }
        let moved = self.moved.iter().map(Member::id);
        if let Some(id) = self.remove.iter().copied().chain(moved).find(|id| !now.contains(*id)) {
            return Err(BadChange::Absent(id));
        }
        if self.demote.iter().chain(&self.remove).any(|id| *id == leader) {
            return Err(BadChange::Leads(leader));
        }
        let leave = |id: &&RaftId| now.voters.contains(id);
        let leaving = self.demote.iter().chain(&self.remove).filter(leave).count();
        if now.voters.len() + self.promote.len() <= leaving {
            return Err(BadChange::NoVoters);
        }
        let single = |kind: Kind| move |id: RaftId| SingleRecord { kind: kind as i32, id: id.get() };
        let changes: Vec<SingleRecord> = (self.learners.iter().map(|member| single(Kind::Learner)(member.id())))
            .chain(self.promote.iter().map(|id| single(Kind::Voter)(*id)))
            .chain(self.demote.iter().map(|id| single(Kind::Learner)(*id)))
            .chain(self.remove.iter().map(|id| single(Kind::Remove)(*id)))
            // They keep their role; the context contains the new address.
            .chain(self.moved.iter().map(|member| {
                let kind = if now.voters.contains(&member.id()) { Kind::Voter } else { Kind::Learner };
                single(kind)(member.id())
            }))
            .collect();
        let transition = if changes.len() > 1 { Transition::Explicit } else { Transition::Auto };
        let context = self.learners.iter().chain(&self.moved).cloned().collect::<Members>().to_bytes();
        Ok(ChangeRecord { transition: transition as i32, changes, context }.encode_to_vec())
    }
}

/// A decoded entry: Raft's `ConfChangeV2`, and the new members in its context.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Decoded {
    pub(super) change: eraftpb::ConfChangeV2,
    pub(super) joining: Members,
}

/// Decodes an entry. An empty one leaves a joint configuration.
pub(super) fn decode(bytes: &[u8]) -> Option<Decoded> {
    let record = ChangeRecord::decode(bytes).ok()?;
    // A different length means that unknown fields were skipped. A later release may intend more than this one would
    // do.
    if record.encoded_len() != bytes.len() || record.changes.len() > CHANGES_MAX {
        return None;
    }
    let transition = match record.transition {
        0 => eraftpb::ConfChangeTransition::Auto,
        // The leader ends the joint configuration explicitly, never automatically.
        2 => eraftpb::ConfChangeTransition::Explicit,
        _ => return None,
    };
    if (transition == eraftpb::ConfChangeTransition::Explicit) != (record.changes.len() > 1) {
        return None;
    }
    let mut change = eraftpb::ConfChangeV2::default();
    change.set_transition(transition);
    let joining = Members::from_bytes(&record.context)?;
    for single in record.changes {
        let id = RaftId::new(single.id)?;
        let kind = match single.kind {
            0 => eraftpb::ConfChangeType::AddNode,
            1 => eraftpb::ConfChangeType::RemoveNode,
            2 => eraftpb::ConfChangeType::AddLearnerNode,
            _ => return None,
        };
        let mut one = eraftpb::ConfChangeSingle::default();
        one.set_change_type(kind);
        one.node_id = id.get();
        change.mut_changes().push(one);
    }
    Some(Decoded { change, joining })
}

#[derive(Clone, Copy)]
enum Kind {
    Voter = 0,
    Remove = 1,
    Learner = 2,
}

#[derive(Clone, Copy)]
enum Transition {
    Auto = 0,
    Explicit = 2,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct SingleRecord {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(uint64, tag = "2")]
    id: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct ChangeRecord {
    #[prost(int32, tag = "1")]
    transition: i32,
    #[prost(message, repeated, tag = "2")]
    changes: Vec<SingleRecord>,
    #[prost(bytes = "vec", tag = "3")]
    context: Vec<u8>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::NodeId;

    fn id(number: u64) -> RaftId {
        RaftId::new(number).expect("not zero")
    }

    fn member(disk: u8) -> Member {
        Member::new(NodeId(disk.into()), [disk; 16], "host:1").expect("well formed")
    }

    #[test]
    fn configurations_round_trip_and_invalid_ones_are_refused() {
        let joint = Configuration {
            voters: [id(1), id(2), id(3)].into(),
            learners: [id(5)].into(),
            outgoing: [id(1), id(2), id(4)].into(),
            learners_next: [id(4)].into(),
        };
        assert_eq!(Configuration::from_bytes(&joint.to_bytes()), Some(joint.clone()));
        let both = Configuration { learners: [id(1)].into(), ..joint.clone() };
        assert_eq!(Configuration::from_bytes(&both.to_bytes()), None, "a voter that is a learner");
        let staged = Configuration { outgoing: [].into(), ..joint };
        assert_eq!(Configuration::from_bytes(&staged.to_bytes()), None, "staged outside a joint configuration");
        assert_eq!(Configuration::from_bytes(&[]), None, "no voters");
    }

    #[test]
    fn changes_round_trip_with_new_members() {
        let now = Configuration::of_voters([id(1), id(2), id(3)]);
        let change = Change { learners: vec![member(9)], remove: vec![id(3)], ..Change::default() };
        let bytes = change.encode(id(1), &now).expect("a valid change");
        let decoded = decode(&bytes).expect("can be decoded");
        assert_eq!(decoded.joining.iter().next(), Some(&member(9)));
        assert_eq!(decoded.change.changes.len(), 2);
        assert_eq!(decoded.change.enter_joint(), Some(false), "left explicitly");
        let leave = decode(&[]).expect("an empty change");
        assert!(leave.change.leave_joint());
    }

    #[test]
    fn invalid_changes_are_refused() {
        let now = Configuration { learners: [id(4)].into(), ..Configuration::of_voters([id(1), id(2)]) };
        let refusal = |change: Change| change.encode(id(1), &now).expect_err("refused");
        assert_eq!(refusal(Change::default()), BadChange::Empty);
        assert_eq!(refusal(Change { promote: vec![id(2)], ..Change::default() }), BadChange::NotALearner(id(2)));
        assert_eq!(refusal(Change { demote: vec![id(4)], ..Change::default() }), BadChange::NotAVoter(id(4)));
        assert_eq!(refusal(Change { remove: vec![id(1)], ..Change::default() }), BadChange::Leads(id(1)));
        assert_eq!(refusal(Change { remove: vec![id(7)], ..Change::default() }), BadChange::Absent(id(7)));
        let twice = Change { promote: vec![id(4)], remove: vec![id(4)], ..Change::default() };
        assert_eq!(refusal(twice), BadChange::Twice(id(4)));
    }

    #[test]
    fn invalid_bytes_are_refused() {
        // A node id of zero; an unknown kind; an unknown field; a joint change that ends automatically; invalid bytes.
        for bytes in [&[0x12, 0x00][..], &[0x12, 0x04, 0x08, 0x07, 0x10, 0x01], &[0x78, 0x01], &[0x08, 0x01], &[0xff]] {
            assert_eq!(decode(bytes), None, "{bytes:?}");
        }
    }
}
