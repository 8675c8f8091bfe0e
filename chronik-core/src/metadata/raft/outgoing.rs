//! Creates the effects of the Raft node, and determines which state must be durable first.
//!
//! Raft returns its output in batches ("Ready"). With asynchronous storage, the entries of a batch are in memory
//! immediately, the batch waits in a queue until its persist effect is durable, and only then are its messages created
//! as effects. Batches that write nothing wait behind earlier ones, because their messages may depend on them: for
//! example, a repeated entry must only be acknowledged when its first copy is durable. Heartbeat responses only depend
//! on the term, so they only wait until that is durable.

use super::check::Dropped;
use super::configuration::Configuration;
use super::entries::{Content, Entry, EntryId, cost_bytes};
use super::members::RaftId;
use super::node::{MetadataRaft, membership_of};
use super::requests::read_change;
use super::snapshot::Snapshot;
use super::{Committed, Effect, HardState, Kind, Membership, Persist, RaftError, Role, SnapshotChange};
use crate::ids::NodeId;
use raft::eraftpb;
use std::collections::{BTreeSet, VecDeque};

/// Maximum number of nodes that are being asked for their identity.
const STRANGERS_MAX: usize = 64;

/// A batch that waits for the disk, or behind one that does.
#[derive(Debug)]
struct Waiting {
    persist: Option<u64>,
    /// Raft's number of the batch.
    ready: Option<u64>,
    messages: Vec<eraftpb::Message>,
    then: AfterPersist,
    bytes: usize,
}

#[derive(Debug)]
enum AfterPersist {
    Nothing,
    Install(Box<Snapshot>),
    Compact { snapshot: Box<Snapshot>, cut: EntryId },
}

/// The effects for the driver, and what it has reported.
#[derive(Debug)]
pub(super) struct Outgoing {
    pub(super) effects: VecDeque<Effect>,
    pub(super) role: Role,
    waiting: VecDeque<Waiting>,
    /// The number of the last created and of the last durable persist effect.
    given: u64,
    durable: u64,
    /// The hard state when all persist effects are durable, and the number of the effect that contains it.
    saved: HardState,
    saved_by: u64,
    /// The last persist effect with a new term or vote.
    vote_by: u64,
    /// Committed entries that were not handed out yet.
    committed: VecDeque<eraftpb::Entry>,
    /// The last index that the driver was given to apply.
    pub(super) handed_out: u64,
    applied_bytes: usize,
    pub(super) unpersisted_bytes: usize,
    pub(super) snapshot_asked: bool,
    snapshot_wanted: bool,
    strangers: BTreeSet<NodeId>,
}

impl Outgoing {
    pub(super) fn new(saved: HardState, applied: u64) -> Self {
        Self {
            effects: VecDeque::new(),
            role: Role::default(),
            waiting: VecDeque::new(),
            given: 0,
            durable: 0,
            saved,
            saved_by: 0,
            vote_by: 0,
            committed: VecDeque::new(),
            handed_out: applied,
            applied_bytes: 0,
            unpersisted_bytes: 0,
            snapshot_asked: false,
            snapshot_wanted: false,
            strangers: BTreeSet::new(),
        }
    }

    pub(super) fn refuse(&mut self, number: u64, why: RaftError) {
        self.effects.push_back(Effect::Refused { number, why });
    }

    /// Asks a node for its identity, at most once per election time-out.
    pub(super) fn request_identity(&mut self, node: NodeId) {
        if self.strangers.len() >= STRANGERS_MAX {
            self.strangers.clear();
        }
        if self.strangers.insert(node) {
            self.effects.push_back(Effect::UnknownSender { node });
        }
    }

    pub(super) fn forget_requested_identities(&mut self) {
        self.strangers.clear();
    }

    /// Whether a term or vote is not durable yet.
    pub(super) fn is_vote_pending(&self) -> bool {
        self.vote_by > self.durable
    }

    fn is_commit_durable(&self, index: u64) -> bool {
        self.saved.commit >= index && self.saved_by <= self.durable
    }

    fn persist(&mut self, persist: Persist, waiting: Waiting) {
        self.given += 1;
        if let Some(hard_state) = persist.hard_state {
            if (hard_state.term, hard_state.vote) != (self.saved.term, self.saved.vote) {
                self.vote_by = self.given;
            }
            self.saved = hard_state;
            self.saved_by = self.given;
        }
        self.unpersisted_bytes += waiting.bytes;
        self.waiting.push_back(Waiting { persist: Some(self.given), ..waiting });
        self.effects.push_back(Effect::Persist(Box::new(Persist { number: self.given, ..persist })));
    }
}

fn nothing() -> Persist {
    Persist { number: 0, hard_state: None, snapshot: None, truncate_from: None, entries: Vec::new() }
}

fn waiting(then: AfterPersist) -> Waiting {
    Waiting { persist: None, ready: None, messages: Vec::new(), then, bytes: 0 }
}

/// Whether the message is a heartbeat response to a leader whose term is durable here. It makes no statement about the
/// log. If it waited for the disk, a leader would lose its followers when their disks are slow for longer than an
/// election time-out. No other leader could be elected then, because votes do wait for the disk.
fn is_heartbeat_response(message: &eraftpb::Message) -> bool {
    message.get_msg_type() == eraftpb::MessageType::MsgHeartbeatResponse
}

impl MetadataRaft {
    /// Processes Raft's output until there is no more.
    pub(super) fn pump(&mut self) {
        loop {
            while self.raft.has_ready() {
                self.take_ready();
            }
            self.release();
            if !self.raft.has_ready() && !self.hand_out() {
                break;
            }
        }
        self.report_role();
        self.request_snapshot_if_due();
    }

    fn take_ready(&mut self) {
        let mut ready = self.raft.ready();
        let mut persist = nothing();
        let mut portion = waiting(AfterPersist::Nothing);
        if !ready.snapshot().is_empty() {
            let snapshot =
                Snapshot::from_raft(ready.snapshot()).expect("Raft sees only snapshots that read back, see `check`");
            self.install_snapshot(&snapshot);
            portion.bytes += snapshot.image.len();
            portion.then = AfterPersist::Install(Box::new(snapshot.clone()));
            persist.snapshot = Some(SnapshotChange::Received(snapshot));
        }
        let entries = ready.take_entries();
        if let Some(first) = entries.first() {
            let store = self.raft.mut_store();
            persist.truncate_from = (first.index <= store.last_index()).then_some(first.index);
            store.append(&entries);
            portion.bytes += entries.iter().map(cost_bytes).sum::<usize>();
            persist.entries = entries.iter().map(Entry::from_raft).collect();
        }
        if let Some(state) = ready.hs() {
            let (term, vote) = (state.term, RaftId::new(state.vote));
            if (term, vote) != (self.out.saved.term, self.out.saved.vote) {
                persist.hard_state = Some(HardState { term, vote, commit: self.durable_commit() });
            }
        }
        for read in ready.take_read_states() {
            self.read_confirmed(&read.request_ctx, read.index);
        }
        self.out.committed.extend(ready.take_committed_entries());
        // A leader's entries can be sent before its own disk has written them. A follower's messages cannot.
        let free = ready.take_messages();
        portion.messages = ready.take_persisted_messages();
        portion.ready = Some(ready.number());
        self.raft.advance_append_async(ready);
        // This also applies to a leader. A single voter elects itself before its term is durable, and after a crash it
        // could write different entries in the same term.
        let is_held = persist.hard_state.is_some() || self.out.is_vote_pending();
        if is_held {
            portion.messages.extend(free);
        } else {
            let (heard, held) = std::mem::take(&mut portion.messages).into_iter().partition(is_heartbeat_response);
            portion.messages = held;
            free.into_iter().chain::<Vec<_>>(heard).for_each(|message| self.send(message));
        }
        if persist == nothing() {
            self.out.waiting.push_back(portion);
        } else {
            self.out.persist(persist, portion);
        }
    }

    /// The commit index, limited to the entries on this disk. It must not be restored without its entries.
    fn durable_commit(&self) -> u64 {
        let log = &self.raft.raft.raft_log;
        log.committed.min(log.persisted).max(self.out.saved.commit)
    }

    /// Replaces the log with a leader's snapshot.
    fn install_snapshot(&mut self, snapshot: &Snapshot) {
        // Entries that were not handed out yet are included in the snapshot.
        self.out.committed.clear();
        self.membership = membership_of(snapshot);
        self.memberships.clear();
        self.memberships.insert(snapshot.at.index, self.membership.clone());
        for member in snapshot.members.iter() {
            self.known.insert(member.clone());
        }
        self.raft.mut_store().restore(snapshot.clone());
    }

    /// Persists this node's own snapshot, which replaces the beginning of the log.
    pub(super) fn persist_snapshot(&mut self, snapshot: Snapshot, cut: EntryId) {
        let then = AfterPersist::Compact { snapshot: Box::new(snapshot.clone()), cut };
        // Prevents another request while this snapshot is being written.
        self.out.snapshot_asked = true;
        let persist = Persist { snapshot: Some(SnapshotChange::Taken { snapshot, cut }), ..nothing() };
        self.out.persist(persist, waiting(then));
    }

    pub(super) fn persisted(&mut self, number: u64) {
        if number <= self.out.given {
            self.out.durable = self.out.durable.max(number);
        }
    }

    /// Releases batches that are durable, and those that waited behind them.
    fn release(&mut self) {
        let is_free = |waiting: &mut Waiting, durable: u64| waiting.persist.is_none_or(|number| number <= durable);
        while let Some(portion) = self.out.waiting.pop_front_if(|waiting| is_free(waiting, self.out.durable)) {
            if portion.persist.is_some() {
                self.out.unpersisted_bytes -= portion.bytes;
            }
            if let Some(number) = portion.ready {
                self.raft.on_persist_ready(number);
            }
            match portion.then {
                AfterPersist::Nothing => {}
                AfterPersist::Install(snapshot) => {
                    self.out.handed_out = snapshot.at.index;
                    self.out.applied_bytes = 0;
                    self.out.effects.push_back(Effect::Install(snapshot));
                }
                AfterPersist::Compact { snapshot, cut } => {
                    self.out.snapshot_asked = false;
                    self.out.snapshot_wanted = false;
                    self.out.applied_bytes = 0;
                    let from = snapshot.at.index;
                    self.raft.mut_store().compact(*snapshot, cut);
                    // Keep the configuration that was in effect at the snapshot, and all later ones.
                    let before = self.memberships.range(..=from).next_back().map(|(index, _)| *index);
                    self.memberships.retain(|index, _| before.is_none_or(|before| *index >= before));
                }
            }
            portion.messages.into_iter().for_each(|message| self.send(message));
        }
    }

    fn send(&mut self, message: eraftpb::Message) {
        let to = RaftId::new(message.to).and_then(|id| self.known.get(id)).map(|member| member.node());
        match to {
            Some(to) => self.out.effects.push_back(Effect::Send { to, message: Box::new(message) }),
            None => self.count(Dropped::NoAddress),
        }
    }

    /// Hands out committed entries, up to a configuration change that the disk does not know as committed yet. Returns
    /// whether the configuration has changed, because further output may follow.
    fn hand_out(&mut self) -> bool {
        let mut batch = Vec::new();
        let mut changed = false;
        while let Some(entry) = self.out.committed.front().map(Entry::from_raft) {
            let kind = match entry.content {
                Content::Empty => Kind::Empty,
                Content::Data(data) => Kind::Data(data),
                Content::Membership(bytes) => {
                    if !self.out.is_commit_durable(entry.at.index) {
                        self.save_commit(entry.at.index);
                        break;
                    }
                    changed = true;
                    Kind::Membership(self.apply_change(entry.at.index, &bytes).map(Box::new))
                }
            };
            if let Some(entry) = self.out.committed.pop_front() {
                self.out.applied_bytes += cost_bytes(&entry);
            }
            self.out.handed_out = entry.at.index;
            batch.push(Committed { at: entry.at, kind });
            if changed {
                break;
            }
        }
        if !batch.is_empty() {
            self.out.effects.push_back(Effect::Apply(batch));
        }
        changed
    }

    /// With the stored commit index, a start can tell damage at the end of the log from a torn write. Otherwise this node could
    /// vote for a leader that lacks committed entries. Storing takes two syncs, so it is done at a tick and not for each entry.
    pub(super) fn save_commit_if_idle(&mut self) {
        if self.out.waiting.is_empty() {
            self.save_commit(self.durable_commit());
        }
    }

    fn save_commit(&mut self, index: u64) {
        // If it is already being written, it is only necessary to wait.
        if self.out.saved.commit < index {
            let commit = self.durable_commit();
            let hard_state = Some(HardState { commit, ..self.out.saved });
            self.out.persist(Persist { hard_state, ..nothing() }, waiting(AfterPersist::Nothing));
        }
    }

    fn apply_change(&mut self, index: u64, bytes: &[u8]) -> Option<Membership> {
        let decoded = read_change(bytes, &self.membership)?;
        let state = self.raft.apply_conf_change(&decoded.change).ok()?;
        let mut members = std::mem::take(&mut self.membership.members);
        for member in decoded.joining.iter() {
            members.insert(member.clone());
            self.known.insert(member.clone());
        }
        let configuration = Configuration::in_effect(&state);
        let all = configuration.all();
        let members = members.iter().filter(|member| all.contains(&member.id())).cloned().collect();
        self.membership = Membership { configuration, members };
        self.memberships.insert(index, self.membership.clone());
        let raft = &mut self.raft.raft;
        if raft.state == raft::StateRole::Leader && !self.membership.configuration.is_voter(self.own.id()) {
            // Otherwise Raft would remain leader and fail because the node is not among its own members.
            let term = raft.term;
            raft.become_follower(term, raft::INVALID_ID);
        }
        Some(self.membership.clone())
    }

    fn report_role(&mut self) {
        let raft = &self.raft.raft;
        let is_leader = self.is_leader();
        let role = Role {
            term: raft.term,
            leader: self.leader(),
            is_leader,
            applied_own_term: is_leader && raft.apply_to_current_term(),
        };
        if role != self.out.role {
            self.out.role = role;
            self.out.effects.push_back(Effect::Role(role));
        }
    }

    fn request_snapshot_if_due(&mut self) {
        self.out.snapshot_wanted |= self.raft.store().take_wanted();
        let applied = self.raft.raft.raft_log.applied;
        let since = applied.saturating_sub(self.raft.store().snapshot_index());
        let last_change = self.memberships.keys().next_back().copied().unwrap_or(0);
        let is_wanted = self.out.snapshot_wanted && applied >= last_change;
        let units = self.raft.store().snapshot_units();
        let is_long = self.out.applied_bytes / units >= self.settings.snapshot_after_bytes
            || since / units as u64 >= self.settings.snapshot_after_entries as u64;
        if since > 0 && (is_wanted || is_long) && !self.out.snapshot_asked && self.snapshot_hold_ticks == 0 {
            self.out.snapshot_asked = true;
            self.out.effects.push_back(Effect::TakeSnapshot);
        }
    }
}
