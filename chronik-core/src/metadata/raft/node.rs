//! The inputs of the Raft node. The module `outgoing` creates the effects.

use super::check::{self, Dropped, INDEX_MAX, TERM_MAX, View};
use super::configuration::Configuration;
use super::directories::MemberDirectories;
use super::entries::{Entries, Entry, EntryId};
use super::members::{Member, Members, RaftId};
use super::outgoing::Outgoing;
use super::requests::Read;
use super::snapshot::Snapshot;
use super::store::Recovered;
use super::timeouts::Timeouts;
use super::{Effect, Input, Membership, RaftError, Role, Settings};
use crate::ids::NodeId;
use crate::time::Monotonic;
use bytes::Bytes;
use raft::{ProgressState, RawNode, SnapshotStatus, StateRole, eraftpb};
use slog::Logger;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum size of a leader's uncommitted entries. Further proposals are refused.
const UNCOMMITTED_BYTES_MAX: u64 = 64 << 20;
/// Maximum size of the entries in a message, except for a single larger one.
const MESSAGE_BYTES_MAX: u64 = 1 << 20;
/// Maximum number of messages with entries in transit to one follower.
const INFLIGHT_MAX: usize = 256;
/// Maximum size of the entries that are applied at once.
const APPLY_BYTES_MAX: u64 = 16 << 20;
/// Number of ticks after which a failed snapshot is requested again.
const SNAPSHOT_RETRY_TICKS: u32 = 100;

/// A leader is stalled if it commits none of its entries for so many election time-outs.
const STALLED_TIMEOUTS: u64 = 4;

/// Why a node cannot start from its disk. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    #[error("invalid settings: {0}")]
    Settings(String),
    /// More data is missing than a crash can explain.
    #[error("the Raft log is damaged: {0}")]
    Damaged(&'static str),
}

/// The progress of a member, as known to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    pub id: RaftId,
    pub is_voter: bool,
    /// Entries up to this index are durable on the member.
    pub matched: u64,
    /// Whether the leader has received a message from it within the last election time-out.
    pub is_active: bool,
    /// When the leader last received a message from it, and when it last had all committed entries. `None` if not since
    /// this process started, and for the leader itself.
    pub heard_at: Option<Monotonic>,
    pub caught_up_at: Option<Monotonic>,
}

/// When a member last sent a message. Raft's own flag (`recent_active`) is cleared at each quorum check and is wrong
/// until the next message arrives.
#[derive(Clone, Copy, Debug)]
struct Heard {
    at: Monotonic,
    /// In ticks of this node, which do not advance while its process is not running.
    tick: u64,
    caught_up_at: Option<Monotonic>,
}

/// A member of the metadata's Raft group. The parent module describes the duties of the driver.
pub struct MetadataRaft {
    pub(super) raft: RawNode<Entries>,
    pub(super) own: Member,
    pub(super) settings: Settings,
    /// All known nodes, whether or not they are members.
    pub(super) known: Members,
    /// The configuration in effect, with its members.
    pub(super) membership: Membership,
    /// The configurations since the last snapshot, by the index at which each took effect.
    pub(super) memberships: BTreeMap<u64, Membership>,
    pub(super) out: Outgoing,
    timeouts: Timeouts,
    next_tick: Monotonic,
    pub(super) reads: BTreeMap<u64, Read>,
    pub(super) next_read: u64,
    /// The number of ticks since a snapshot was sent, by member.
    snapshots_sent: BTreeMap<u64, u32>,
    ticks: u64,
    /// The term and the commit index, and the tick since which this node has waited for them to advance.
    stalled_since: ((u64, u64), u64),
    /// The voters that have asked for a pre-vote since then.
    without_leader: BTreeSet<RaftId>,
    heard: BTreeMap<RaftId, Heard>,
    pub(super) snapshot_hold_ticks: u32,
    pub(super) dropped: BTreeMap<Dropped, u64>,
}

impl MetadataRaft {
    /// Starts from the recovered state. The image of [`Recovered::snapshot`] is the applied state. Without a snapshot,
    /// the node is blank and waits for one. `known` are further nodes that the driver knows.
    pub fn open(
        now: Monotonic,
        own: Member,
        settings: Settings,
        seed: u64,
        recovered: Recovered,
        known: Members,
    ) -> Result<MetadataRaft, OpenError> {
        let Recovered { hard_state, snapshot, cut, entries } = recovered;
        let applied = check_recovered(&hard_state, snapshot.as_ref(), cut, &entries)?;
        // Plug-ins in Rust build this crate outside the workspace, with the original `raft-proto`, which has more fields.
        #[allow(clippy::needless_update)]
        let state = eraftpb::HardState {
            term: hard_state.term,
            vote: hard_state.vote.map_or(0, RaftId::get),
            commit: hard_state.commit.max(applied),
            ..eraftpb::HardState::default()
        };
        let membership = snapshot.as_ref().map(membership_of).unwrap_or_default();
        let mut known = known;
        membership.members.iter().chain([&own]).for_each(|member| {
            known.insert(member.clone());
        });
        let saved = super::HardState { commit: state.commit, ..hard_state };
        let entries = Entries::new(state, snapshot, cut, entries.iter().map(Entry::to_raft));
        let config = raft::Config {
            id: own.id().get(),
            election_tick: settings.election_ticks,
            heartbeat_tick: settings.heartbeat_ticks,
            applied,
            max_size_per_msg: MESSAGE_BYTES_MAX,
            max_inflight_msgs: INFLIGHT_MAX,
            check_quorum: true,
            pre_vote: true,
            max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
            max_committed_size_per_ready: APPLY_BYTES_MAX,
            ..raft::Config::default()
        };
        // The crate's log output is discarded; this module reports everything by effects.
        let logger = Logger::root(slog::Discard, slog::o!());
        let raft = RawNode::new(&config, entries, &logger).map_err(|why| OpenError::Settings(why.to_string()))?;
        let timeouts = Timeouts::new(seed, own.id(), settings.election_ticks);
        let mut node = MetadataRaft {
            raft,
            memberships: BTreeMap::from([(applied, membership.clone())]),
            membership,
            known,
            out: Outgoing::new(saved, applied),
            timeouts,
            next_tick: now + settings.tick,
            reads: BTreeMap::new(),
            next_read: 0,
            snapshots_sent: BTreeMap::new(),
            ticks: 0,
            stalled_since: ((0, 0), 0),
            without_leader: BTreeSet::new(),
            heard: BTreeMap::new(),
            snapshot_hold_ticks: 0,
            dropped: BTreeMap::new(),
            own,
            settings,
        };
        node.process_effects();
        Ok(node)
    }

    /// When [`Input::Tick`] must be sent.
    pub fn deadline(&self) -> Monotonic {
        self.next_tick
    }

    /// Returns the next effect.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        self.out.effects.pop_front()
    }

    pub fn own(&self) -> &Member {
        &self.own
    }

    pub fn role(&self) -> Role {
        self.out.role
    }

    /// The configuration in effect, with its members.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// The data directories of the members in the current configuration.
    pub fn member_directories(&self) -> MemberDirectories {
        MemberDirectories::new(self.memberships.keys().next_back().copied().unwrap_or(0), &self.membership)
    }

    /// All known nodes.
    pub fn known(&self) -> &Members {
        &self.known
    }

    /// Index of the last entry, whether or not it is durable.
    pub fn last_index(&self) -> u64 {
        self.raft.raft.raft_log.last_index()
    }

    pub fn committed(&self) -> u64 {
        self.raft.raft.raft_log.committed
    }

    /// The proposals after this index, committed or not, the last one first.
    pub fn proposals_after(&self, index: u64) -> impl Iterator<Item = &[u8]> {
        self.raft.store().proposals_after(index)
    }

    /// Whether the input shows that this log has lost entries that were durable. A leader's heartbeat names only committed
    /// entries that its receiver has confirmed, and these are never truncated.
    pub fn has_lost_confirmed(&self, input: &Input) -> bool {
        let Input::Message { message, .. } = input else { return false };
        let is_heartbeat = message.get_msg_type() == eraftpb::MessageType::MsgHeartbeat;
        is_heartbeat && message.to == self.own.id().get() && message.commit > self.last_index()
    }

    /// The index of the latest snapshot, and the size and number of the entries in memory.
    pub fn held(&self) -> (u64, usize, usize) {
        let (bytes, entries) = self.raft.store().held();
        (self.raft.store().snapshot_index(), bytes, entries)
    }

    /// The number of dropped messages, by reason.
    pub fn dropped(&self) -> &BTreeMap<Dropped, u64> {
        &self.dropped
    }

    /// The progress of all members. Empty if this node is not the leader.
    pub fn progress(&self) -> Vec<Progress> {
        if !self.is_leader() {
            return Vec::new();
        }
        let mut all: Vec<Progress> = (self.raft.raft.prs().iter())
            .filter_map(|(id, progress)| {
                let id = RaftId::new(*id)?;
                let heard = self.heard.get(&id).filter(|_| id != self.own.id());
                let is_recent = |heard: &Heard| self.ticks - heard.tick <= self.settings.election_ticks as u64;
                Some(Progress {
                    id,
                    is_voter: self.membership.configuration.is_voter(id),
                    matched: progress.matched,
                    is_active: id == self.own.id() || heard.is_some_and(is_recent),
                    heard_at: heard.map(|heard| heard.at),
                    caught_up_at: heard.and_then(|heard| heard.caught_up_at),
                })
            })
            .collect();
        all.sort_by_key(|progress| progress.id);
        all
    }

    pub(super) fn is_leader(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    pub fn handle(&mut self, now: Monotonic, input: Input) {
        match input {
            Input::Tick => self.tick(now),
            Input::Message { from, message } => self.message(now, from, *message),
            Input::Introduced(member) => {
                self.known.insert(member);
            }
            Input::Unreachable { node } => self.unreachable(node),
            Input::Gone { node } => self.gone(node),
            Input::Propose { number, data } => self.propose(number, data),
            Input::Change { number, change } => self.change(number, &change),
            Input::Read { number } => self.read(number),
            Input::Persisted { number } => self.persisted(number),
            Input::Applied { index } => self.applied(index),
            Input::SnapshotTaken { index, image } => self.snapshot_taken(index, image),
            Input::SnapshotFailed => {
                self.out.snapshot_asked = false;
                self.snapshot_hold_ticks = SNAPSHOT_RETRY_TICKS;
            }
            Input::TransferLeader { to } => self.transfer(to),
            Input::Campaign => {
                if !self.is_leader() && self.raft.raft.promotable() && self.may_campaign() {
                    // Raft may refuse to campaign at this time.
                    let _ = self.raft.campaign();
                }
            }
        }
        self.process_effects();
    }

    /// Processes everything that follows from an input.
    fn process_effects(&mut self) {
        self.pump();
        let raft = &self.raft.raft;
        self.timeouts.observe(raft.term, raft.state, raft.leader_id);
        if !self.is_leader() && !self.reads.is_empty() {
            let why = RaftError::NotLeader { leader: self.leader() };
            for read in std::mem::take(&mut self.reads).into_values() {
                self.out.refuse(read.number, why);
            }
        }
    }

    /// Processes at most one tick, so that a delayed driver does not cause an election.
    fn tick(&mut self, now: Monotonic) {
        if now < self.next_tick {
            return;
        }
        self.save_commit_if_idle();
        let next = self.next_tick + self.settings.tick;
        self.next_tick = if next > now { next } else { now + self.settings.tick };
        self.ticks += 1;
        if !self.waits_for_commit() {
            self.stalled_since = ((self.raft.raft.term, self.committed()), self.ticks);
            self.without_leader.clear();
        }
        if self.ticks.is_multiple_of(self.settings.election_ticks as u64) {
            self.out.forget_requested_identities();
        }
        let ticks = self.timeouts.ticks();
        let raft = &mut self.raft.raft;
        raft.set_randomized_election_timeout(ticks);
        let would_campaign = raft.state != StateRole::Leader && raft.election_elapsed + 1 >= ticks;
        if !would_campaign || self.may_campaign() {
            self.raft.tick();
        }
        self.snapshot_hold_ticks = self.snapshot_hold_ticks.saturating_sub(1);
        if self.is_leader() {
            self.leave_joint();
            self.watch_snapshots();
        }
        let late: Vec<u64> = (self.reads.iter_mut())
            .filter_map(|(context, read)| {
                read.ticks_left = read.ticks_left.saturating_sub(1);
                (read.ticks_left == 0).then_some(*context)
            })
            .collect();
        for read in late.into_iter().filter_map(|context| self.reads.remove(&context)) {
            self.out.refuse(read.number, RaftError::TimedOut);
        }
    }

    /// Raft assumes that a candidate has a durable log and has applied all known configuration changes. With
    /// asynchronous disks and snapshots this is not always true.
    pub(super) fn may_campaign(&self) -> bool {
        let log = &self.raft.raft.raft_log;
        log.persisted == log.last_index()
            && !self.out.is_vote_pending()
            && log.applied + 1 >= log.first_index()
            && self.raft.raft.term < TERM_MAX
    }

    fn message(&mut self, now: Monotonic, from: NodeId, message: eraftpb::Message) {
        let Some(sender) = RaftId::new(message.from).filter(|id| self.known.belongs(*id, from)) else {
            self.count(Dropped::UnknownSender);
            // A message to this node's previous id is not answered: the sender will learn the new id.
            if message.to == self.own.id().get() {
                self.out.request_identity(from);
            }
            return;
        };
        let view = View {
            id: self.own.id(),
            term: self.raft.raft.term,
            leader: self.raft.raft.leader_id,
            last_index: self.last_index(),
            entry_bytes_max: self.settings.entry_bytes_max + 1_024,
            // The image is sent together with the members.
            snapshot_bytes_max: self.settings.snapshot_bytes_max + (1 << 20),
            may_campaign: self.may_campaign(),
            is_full: self.out.unpersisted_bytes >= self.settings.unpersisted_bytes_max,
        };
        let lacks_leader = message.get_msg_type() == eraftpb::MessageType::MsgRequestPreVote
            && self.membership.configuration.is_voter(sender);
        let checked = check::check(&view, &message);
        let lacks_leader = lacks_leader && checked.is_ok();
        match checked {
            // Raft itself only refuses messages of nodes that are no longer members.
            Ok(()) => drop(self.raft.step(message)),
            Err(why) => self.count(why),
        }
        self.record_heard(now, sender);
        if lacks_leader {
            self.without_leader.insert(sender);
            self.replace_stalled_leader();
        }
    }

    /// Whether this follower has entries that its leader has not committed since [`Self::stalled_since`].
    fn waits_for_commit(&self) -> bool {
        let raft = &self.raft.raft;
        let is_led = raft.state == StateRole::Follower && raft.leader_id != 0;
        is_led && self.stalled_since.0 == (raft.term, self.committed()) && self.committed() < self.last_index()
    }

    /// A leader with a full disk commits nothing if it is cut off from one of two other voters. Its heartbeats keep this node
    /// from an election. The leader cannot tell that from a voter that is down, but this node has just heard from that voter.
    fn replace_stalled_leader(&mut self) {
        let is_overdue = self.ticks - self.stalled_since.1 >= STALLED_TIMEOUTS * self.settings.election_ticks as u64;
        // If fewer lack the leader, its other followers are a majority without it.
        let voters = self.membership.configuration.voters.len();
        let is_blocked = self.without_leader.len() >= voters.saturating_sub(1) / 2;
        if is_overdue && is_blocked && self.waits_for_commit() && self.may_campaign() {
            // As in a transfer of the leadership, voters then vote although they have a leader.
            let raft = &self.raft.raft;
            let mut order =
                eraftpb::Message { from: raft.leader_id, to: raft.id, term: raft.term, ..Default::default() };
            order.set_msg_type(eraftpb::MessageType::MsgTimeoutNow);
            let _ = self.raft.step(order);
        }
    }

    fn record_heard(&mut self, now: Monotonic, sender: RaftId) {
        let matched = self.raft.raft.prs().get(sender.get()).map(|progress| progress.matched);
        let has_all = self.is_leader() && matched.is_some_and(|matched| matched >= self.committed());
        let before = self.heard.get(&sender).and_then(|heard| heard.caught_up_at);
        let caught_up_at = if has_all { Some(now) } else { before };
        self.heard.insert(sender, Heard { at: now, tick: self.ticks, caught_up_at });
    }

    pub(super) fn count(&mut self, why: Dropped) {
        *self.dropped.entry(why).or_default() += 1;
    }

    fn unreachable(&mut self, node: NodeId) {
        let ids: Vec<RaftId> = self.known.ids_of(node).collect();
        for id in ids {
            self.raft.report_unreachable(id.get());
            if self.snapshots_sent.remove(&id.get()).is_some() {
                self.raft.report_snapshot(id.get(), SnapshotStatus::Failure);
            }
        }
    }

    fn gone(&mut self, node: NodeId) {
        let led = self.role().leader == Some(node) && !self.is_leader();
        let raft = &mut self.raft.raft;
        if led {
            raft.election_elapsed = raft.election_elapsed.max(raft.election_timeout());
            let voters = raft.prs().conf().voters().ids();
            self.timeouts.take_turn(voters.iter().filter(|id| *id < raft.id && *id != raft.leader_id).count());
        }
    }

    /// A snapshot is sent only once. If it is lost, Raft would wait for an answer for ever.
    fn watch_snapshots(&mut self) {
        let under_way: Vec<u64> = (self.raft.raft.prs().iter())
            .filter(|(_, progress)| progress.state == ProgressState::Snapshot)
            .map(|(id, _)| *id)
            .collect();
        self.snapshots_sent.retain(|id, _| under_way.contains(id));
        for id in under_way {
            let ticks = self.snapshots_sent.entry(id).or_default();
            *ticks += 1;
            if *ticks > self.settings.snapshot_ticks.saturating_mul(self.raft.store().snapshot_units() as u32) {
                self.snapshots_sent.remove(&id);
                self.raft.report_snapshot(id, SnapshotStatus::Failure);
            }
        }
    }

    fn applied(&mut self, index: u64) {
        // Accept only indexes that were handed out, in ascending order. Otherwise Raft ends the process.
        if index <= self.raft.raft.raft_log.applied || index > self.out.handed_out {
            return;
        }
        self.raft.advance_apply_to(index);
        if self.is_leader() {
            self.leave_joint();
        }
    }

    fn snapshot_taken(&mut self, index: u64, image: Bytes) {
        self.out.snapshot_asked = false;
        if image.len() > self.settings.snapshot_bytes_max {
            self.snapshot_hold_ticks = SNAPSHOT_RETRY_TICKS;
            let (bytes, max) = (image.len(), self.settings.snapshot_bytes_max);
            self.out.effects.push_back(Effect::SnapshotTooLarge { bytes, max });
            return;
        }
        let store = self.raft.store();
        let is_news = index > store.snapshot_index() && index <= self.raft.raft.raft_log.applied;
        let membership = self.memberships.range(..=index).next_back().map(|(_, membership)| membership.clone());
        let (true, Some(term), Some(membership)) = (is_news, store.term_at(index), membership) else { return };
        let snapshot = Snapshot {
            at: EntryId { index, term },
            configuration: membership.configuration,
            members: membership.members,
            image,
        };
        let cut = index.saturating_sub(self.settings.keep_entries as u64).max(store.cut().index);
        let Some(term) = store.term_at(cut) else { return };
        self.persist_snapshot(snapshot, EntryId { index: cut, term });
    }

    pub(super) fn leader(&self) -> Option<NodeId> {
        let id = RaftId::new(self.raft.raft.leader_id)?;
        Some(self.known.get(id)?.node())
    }
}

/// The configuration of a snapshot, with its members only.
pub(super) fn membership_of(snapshot: &Snapshot) -> Membership {
    Membership { configuration: snapshot.configuration.clone(), members: snapshot.members.clone() }
}

/// Checks the conditions that Raft relies on. Returns the applied index.
fn check_recovered(
    hard_state: &super::HardState,
    snapshot: Option<&Snapshot>,
    cut: EntryId,
    entries: &[Entry],
) -> Result<u64, OpenError> {
    let damaged = |what| Err(OpenError::Damaged(what));
    let mut last = cut;
    for entry in entries {
        if entry.at.index != last.index + 1 {
            return damaged("its entries do not follow on each other");
        }
        if entry.at.term < last.term || entry.at.term == 0 {
            return damaged("an entry's term is lower than that before it");
        }
        last = entry.at;
    }
    if last.index > INDEX_MAX || hard_state.term > TERM_MAX {
        return damaged("its numbers are impossible");
    }
    if last.term > hard_state.term {
        return damaged("it holds entries of a term that this node does not know of");
    }
    let at = match snapshot {
        None if cut != EntryId::default() || !entries.is_empty() => {
            return damaged("the snapshot before it is missing");
        }
        None if hard_state.commit > 0 => return damaged("the snapshot before it is missing"),
        None => return Ok(0),
        Some(snapshot) if !snapshot.is_sound() => return damaged("its snapshot makes no sense"),
        Some(snapshot) => snapshot.at,
    };
    let distance = at.index.checked_sub(cut.index);
    let term = match distance {
        Some(0) => Some(cut.term),
        Some(distance) => entries.get(distance as usize - 1).map(|entry| entry.at.term),
        None => None,
    };
    if term != Some(at.term) {
        return damaged("its entries do not reach to the snapshot");
    }
    if hard_state.commit > last.index {
        return damaged("it ends before an entry that is known to be committed");
    }
    Ok(at.index)
}

impl Configuration {
    /// Converts Raft's configuration.
    pub(super) fn in_effect(state: &eraftpb::ConfState) -> Configuration {
        Configuration::from_raft(state).unwrap_or_default()
    }
}
