//! Requests of the node's own driver: proposals, configuration changes, reads, and transfers of the leadership.

use super::configuration::{self, Change};
use super::entries::EntryId;
use super::members::RaftId;
use super::node::MetadataRaft;
use super::{BadChange, Effect, Membership, RaftError};
use crate::ids::NodeId;
use bytes::Bytes;
use raft::eraftpb::{self, EntryType, MessageType};

/// A read that waits for a majority.
#[derive(Debug)]
pub(super) struct Read {
    pub(super) number: u64,
    pub(super) ticks_left: usize,
}

impl MetadataRaft {
    pub(super) fn propose(&mut self, number: u64, data: Bytes) {
        let refusal = match data.len() {
            _ if !self.is_leader() => Some(RaftError::NotLeader { leader: self.leader() }),
            0 => Some(RaftError::Empty),
            _ if self.raft.raft.lead_transferee.is_some() => Some(RaftError::HandingOver),
            bytes if bytes > self.settings.entry_bytes_max => {
                Some(RaftError::TooLarge { bytes, max: self.settings.entry_bytes_max })
            }
            _ => None,
        };
        if let Some(why) = refusal {
            return self.out.refuse(number, why);
        }
        let entry = eraftpb::Entry { data, ..eraftpb::Entry::default() };
        match self.step_proposal(entry) {
            Some(at) => self.out.effects.push_back(Effect::Proposed { number, at }),
            None => self.out.refuse(number, RaftError::Busy),
        }
    }

    /// Only called on the leader. `None` if Raft accepts no proposals now.
    fn step_proposal(&mut self, entry: eraftpb::Entry) -> Option<EntryId> {
        let mut message = eraftpb::Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.own.id().get();
        message.mut_entries().push(entry);
        self.raft.step(message).ok()?;
        Some(EntryId { index: self.last_index(), term: self.raft.raft.term })
    }

    pub(super) fn change(&mut self, number: u64, change: &Change) {
        match self.try_change(change) {
            Ok(at) => self.out.effects.push_back(Effect::Proposed { number, at }),
            Err(why) => self.out.refuse(number, why),
        }
    }

    fn try_change(&mut self, change: &Change) -> Result<EntryId, RaftError> {
        if !self.is_leader() {
            return Err(RaftError::NotLeader { leader: self.leader() });
        }
        if !self.raft.raft.apply_to_current_term() {
            return Err(RaftError::NotReady);
        }
        let now = &self.membership.configuration;
        if now.is_joint() || self.raft.raft.has_pending_conf() {
            return Err(RaftError::ChangePending);
        }
        let bytes = change.encode(self.own.id(), now).map_err(RaftError::BadChange)?;
        for member in &change.learners {
            if !self.known.insert(member.clone()) {
                return Err(RaftError::BadChange(BadChange::Present(member.id())));
            }
        }
        self.propose_membership(bytes.into())
    }

    /// Raft replaces a refused configuration change by an empty entry without reporting it.
    fn propose_membership(&mut self, data: Bytes) -> Result<EntryId, RaftError> {
        let mut entry = eraftpb::Entry::default();
        entry.set_entry_type(EntryType::EntryConfChangeV2);
        entry.data = data;
        let at = self.step_proposal(entry).ok_or(RaftError::Busy)?;
        let taken = self.raft.raft.raft_log.unstable_entries().last();
        match taken.map(eraftpb::Entry::get_entry_type) {
            Some(EntryType::EntryConfChangeV2) => Ok(at),
            _ => Err(RaftError::ChangePending),
        }
    }

    /// One entry enters a joint configuration and another one leaves it. If the leader fails in between, the next
    /// leader must write the second one.
    pub(super) fn leave_joint(&mut self) {
        let raft = &self.raft.raft;
        if self.membership.configuration.is_joint() && !raft.has_pending_conf() && raft.apply_to_current_term() {
            // Refused during a transfer of the leadership. The next tick tries again on the current leader.
            let _ = self.propose_membership(Bytes::new());
        }
    }

    pub(super) fn read(&mut self, number: u64) {
        if !self.is_leader() {
            return self.out.refuse(number, RaftError::NotLeader { leader: self.leader() });
        }
        if !self.raft.raft.commit_to_current_term() {
            return self.out.refuse(number, RaftError::NotReady);
        }
        if self.reads.len() >= self.settings.reads_max {
            return self.out.refuse(number, RaftError::Busy);
        }
        // The context must be unique among all leaders. Each term has only one leader.
        let context = self.next_read;
        self.next_read += 1;
        self.reads.insert(context, Read { number, ticks_left: self.settings.election_ticks });
        let bytes = [self.raft.raft.term.to_be_bytes(), context.to_be_bytes()].concat();
        self.raft.read_index(bytes);
    }

    /// A majority has confirmed that this node was still the leader when the read arrived.
    pub(super) fn read_confirmed(&mut self, context: &[u8], index: u64) {
        let Some((term, context)) = context.split_first_chunk::<8>() else { return };
        let Ok(context) = context.try_into().map(u64::from_be_bytes) else { return };
        if u64::from_be_bytes(*term) != self.raft.raft.term {
            return;
        }
        if let Some(read) = self.reads.remove(&context) {
            self.out.effects.push_back(Effect::ReadReady { number: read.number, index });
        }
    }

    pub(super) fn transfer(&mut self, to: NodeId) {
        let configuration = &self.membership.configuration;
        let id = self.known.ids_of(to).find(|id| configuration.voters.contains(id));
        if let Some(id) = id.filter(|_| self.is_leader()) {
            self.raft.transfer_leader(id.get());
        }
    }
}

/// Decodes a change and validates it against the current configuration. The result is the same on all nodes.
pub(super) fn read_change(bytes: &[u8], now: &Membership) -> Option<configuration::Decoded> {
    let decoded = configuration::decode(bytes)?;
    let is_known =
        |id: u64| RaftId::new(id).is_some_and(|id| decoded.joining.get(id).is_some() || now.members.get(id).is_some());
    decoded.change.changes.iter().all(|single| is_known(single.node_id)).then_some(decoded)
}
