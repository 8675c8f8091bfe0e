//! Connects a partition's role with its log: turns decisions into calls on the log, and passes completions to the role.
//!
//! The host keeps one driver per partition behind a lock that is only held briefly. Nothing blocks while it is held:
//! [`PartitionDriver::append`] only orders records, and the host calls [`Wal::write_queued`] after it has released the
//! lock. Completions arrive in the host's inbox from any thread and are passed to [`PartitionDriver::complete`].
//! The thread that holds the lock also drains the outward effects, in the order in which they were emitted.
//!
//! **One role at a time.** A partition leads or follows in one leader epoch. The next role starts from the state of the
//! previous one ([`PartitionDriver::become_role`]). While a follower's log is being truncated or gets a received file,
//! the next role waits until that is complete.

pub mod budget;
#[cfg(test)]
mod failed_log_tests;
mod files;
mod following;
mod in_sync;
mod invariants;
mod leading;
pub mod reopening;
mod repair;
mod succession;
mod tombstones;
mod waits;

use crate::ids::{LeaderEpoch, NodeId, Offset};
use crate::metadata::remote::Floor;
use crate::partition::checkpoint::Checkpoint;
use crate::partition::epochs::Epochs;
use crate::partition::flush::Flush;
use crate::partition::follower::files::FileStep;
use crate::partition::follower::{self, Follower};
use crate::partition::leader::{self, Abandoned, Durability, Leader};
use crate::partition::mirrored::State;
use crate::partition::producers::Producers;
use crate::partition::recovery::Recovered;
use crate::partition::replicas::{Membership, Replicas};
use crate::pending::Inbox;
use crate::replication::{Attached, Message, Permit};
use crate::throttle::Throttles;
use crate::time::{Monotonic, Now, Timestamp};
use crate::wal::{Appended, Chunk, Refused, Wal, WalError};
use bytes::Bytes;
use files::Sending;
use leading::Reading;
use reopening::OfflineUntil;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Completions of the driver's calls on the log, with the token of the call.
#[derive(Debug)]
pub enum Completion {
    Written(u64, Result<Appended, WalError>),
    Durable(u64, Result<Offset, WalError>),
    /// A read for a follower.
    Read(u64, Result<Chunk, WalError>),
}

/// Effects that the host must carry out.
#[derive(Debug)]
pub enum HostEffect<K> {
    Acknowledge {
        key: K,
    },
    Abandon {
        key: K,
        why: Abandoned,
    },
    WatermarkAdvanced {
        to: Offset,
    },
    /// Send to another replica's node, if there is a session with it.
    Send {
        to: NodeId,
        message: Message,
    },
    /// Like [`HostEffect::Send`], for the records of a driver with a budget.
    SendWithPermit {
        to: NodeId,
        message: Message,
        permit: Permit,
    },
    /// Truncate the follower's log, recover its state, and report with [`PartitionDriver::cut`].
    Cut(Cut),
    /// Steps of a file transfer wait: see [`PartitionDriver::next_file_step`].
    FileSteps,
    /// Delete records below `upto`, and report with [`PartitionDriver::trimmed`].
    Trim {
        upto: Offset,
    },
    /// The follower's log has refused records because there is no free space.
    NoSpace,
    /// The log has failed. Reported once.
    Failed {
        cause: WalError,
    },
    /// A read for a follower has failed. Its stream waits for [`PartitionDriver::retry_reads`].
    Unreadable {
        offset: Offset,
        is_corrupt: bool,
    },
    /// This replica cannot follow. Reported once. A stale one then counts as failed.
    Offline(follower::Offline),
}

/// A truncation of a follower's log. A saved checkpoint that includes truncated records must be replaced first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cut {
    /// Everything from this offset on.
    From(Offset),
    /// Everything. The log begins again at `start`. `known` is a checkpoint as of `start`, with the leader's state for
    /// earlier records.
    All { start: Offset, known: Option<Bytes> },
}

impl Cut {
    /// The checkpoint that must durably replace the saved one before the log is truncated. `None` if the saved one
    /// contains no truncated records. Other records will be appended at the truncated offsets, and the old checkpoint
    /// would then seem valid without including them.
    pub fn checkpoint(&self, saved: Option<&[u8]>) -> Option<Checkpoint> {
        let saved = saved.map(|bytes| Checkpoint::decode(bytes).unwrap_or_default());
        match self {
            Cut::From(end) => saved.and_then(|saved| {
                let stays = saved.clone().cut(*end);
                let high_watermark = saved.high_watermark.min(*end);
                (stays != saved).then_some(Checkpoint { high_watermark, ..stays })
            }),
            // This checkpoint is valid before and after the reset, because records after `start` are replayed.
            Cut::All { start, known } => {
                let known = known.as_deref().map(|bytes| Checkpoint::decode(bytes).unwrap_or_default());
                // The leader does not have the last epoch of this log, so the local epochs are discarded.
                let own = |saved: Checkpoint| Checkpoint { epochs: Epochs::default(), ..saved.cut(*start) };
                let known = known.or_else(|| saved.map(own)).unwrap_or_default();
                let (upto, high_watermark) = (*start, known.high_watermark.min(*start));
                Some(Checkpoint { upto, high_watermark, ..known })
            }
        }
    }
}

/// Whether a batch was appended or already present.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    New,
    /// The batch was already in the log; nothing was appended.
    Duplicate,
    /// Like [`Found::Duplicate`], but the offset of the original is no longer known.
    Forgotten,
}

/// The offsets of an appended or already present batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendInfo {
    /// −1 if the offset is no longer known.
    pub base_offset: Offset,
    /// The batch is committed when the high watermark reaches this offset. If its offset is no longer known, this is an
    /// upper bound.
    pub next_offset: Offset,
    pub found: Found,
}

/// Why a batch was not appended. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    #[error("this node does not lead the partition")]
    NotLeader,
    #[error(transparent)]
    Leader(#[from] leader::Refused),
    #[error(transparent)]
    Log(#[from] Refused),
}

/// The interfaces that a driver uses.
pub struct Environment {
    pub node: NodeId,
    pub log: Arc<dyn Wal>,
    pub inboxes: Inboxes,
    pub throttles: Throttles,
}

/// The inboxes for completions of the log.
pub struct Inboxes {
    pub written: Arc<dyn Inbox<Result<Appended, WalError>>>,
    pub durable: Arc<dyn Inbox<Result<Offset, WalError>>>,
    pub read: Arc<dyn Inbox<Result<Chunk, WalError>>>,
}

/// A role that the metadata assigns to a replica.
#[derive(Clone, Debug)]
pub struct RoleChange {
    pub epoch: LeaderEpoch,
    pub durability: Durability,
    pub flush: Flush,
    /// Whether replicas that are not in sync are throttled: for a leader, the followers that it sends to; for a
    /// follower, the replica itself.
    pub throttled: bool,
    pub part: Part,
}

/// The role itself: leader or follower.
#[derive(Clone, Debug)]
pub enum Part {
    Lead {
        membership: Membership,
        /// `replica.lag.time.max.ms`
        lag_max: Duration,
        floor: Floor,
        /// The state of a mirrored topic, if clients cannot write in it.
        read_only: Option<State>,
        /// The last epoch that began with an unclean election. `None` before level 3 of `chronik.release`, since nodes could not
        /// [resolve](crate::txn::resolution) the transactions that were open then.
        unclean_epoch: Option<LeaderEpoch>,
    },
    Follow {
        /// `None` while the partition has no leader.
        leader: Option<NodeId>,
        /// The last epoch that began with an unclean election, whose leader may have lacked committed records.
        unclean_epoch: Option<LeaderEpoch>,
        /// The epoch that began with an election that did not compare this replica's log.
        uncompared_epoch: Option<LeaderEpoch>,
    },
}

enum Role<K> {
    Leader(Box<Leader<K>>),
    Follower(Box<Follower>, Option<NodeId>),
}

/// The state of a replica, in either role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    pub epoch: LeaderEpoch,
    pub leads: bool,
    pub log_start: Offset,
    pub log_end: Offset,
    pub high_watermark: Offset,
    /// All transactions below this offset have ended.
    pub last_stable_offset: Offset,
}

impl ReplicaStatus {
    /// The offset up to which consumers can read: with `read_committed`, only records of ended transactions.
    pub fn readable_end(&self, read_committed: bool) -> Offset {
        if read_committed { self.last_stable_offset } else { self.high_watermark }
    }
}

/// A partition's role and its log.
pub struct PartitionDriver<K> {
    me: NodeId,
    role: Role<K>,
    /// See [`RoleChange::throttled`].
    throttled: bool,
    throttles: Throttles,
    permits: budget::Permits,
    log: Arc<dyn Wal>,
    failed: bool,
    offline_until: Option<OfflineUntil>,
    inboxes: Inboxes,
    outward: Vec<HostEffect<K>>,
    /// The nodes with which there is a session.
    sessions: BTreeSet<NodeId>,
    /// The read in progress for each follower; at most one each.
    reads: BTreeMap<NodeId, Reading>,
    /// The followers that take files.
    sending: BTreeMap<NodeId, Sending>,
    file_steps: VecDeque<FileStep>,
    next_token: u64,
    /// The number of truncations of the log, used as the token of appends and syncs. Completions of calls before the
    /// last truncation may refer to offsets that were truncated or used again.
    cuts: u64,
    /// The next role, which starts when the log is truncated or repaired, or has the received file.
    next: Option<RoleChange>,
    succession: succession::Succession,
    writes: waits::Calls,
    syncs: waits::Calls,
    /// The host repairs damaged records, so a failed read does not make the replica fail.
    is_repaired: bool,
    /// While a compaction replaces segments, the end of the tombstones that it removes. Otherwise zero.
    removing_tombstones_end: Offset,
}

impl<K> PartitionDriver<K> {
    /// Starts a role with the recovered state. `sessions` are the nodes with which there is a session.
    pub fn new(
        environment: Environment,
        recovered: Recovered,
        first: RoleChange,
        sessions: BTreeSet<NodeId>,
        now: Now,
    ) -> Self {
        let Environment { node: me, log, inboxes, throttles } = environment;
        let throttled = first.throttled;
        let (first, next) = repair::defer(first, &recovered, LeaderEpoch(-1));
        let role = role(me, recovered, first, &sessions, now.monotonic);
        let mut driver = Self {
            me,
            role,
            throttled,
            throttles,
            permits: budget::Permits::default(),
            log,
            failed: false,
            offline_until: None,
            inboxes,
            outward: Vec::new(),
            sessions,
            reads: BTreeMap::new(),
            sending: BTreeMap::new(),
            file_steps: VecDeque::new(),
            next_token: 0,
            cuts: 0,
            next,
            succession: Default::default(),
            writes: Default::default(),
            syncs: Default::default(),
            is_repaired: false,
            removing_tombstones_end: Offset::ZERO,
        };
        driver.run(now);
        driver
    }

    /// The leader's state; `None` if this node does not lead.
    pub fn leader(&self) -> Option<&Leader<K>> {
        match &self.role {
            Role::Leader(leader) => Some(leader),
            Role::Follower(..) => None,
        }
    }

    pub fn follower(&self) -> Option<&Follower> {
        match &self.role {
            Role::Follower(follower, _) => Some(follower),
            Role::Leader(_) => None,
        }
    }

    pub fn status(&self) -> ReplicaStatus {
        match &self.role {
            Role::Leader(leader) => ReplicaStatus {
                epoch: leader.epoch(),
                leads: true,
                log_start: leader.log_start(),
                log_end: leader.log_end(),
                high_watermark: leader.high_watermark(),
                last_stable_offset: leader.last_stable_offset(),
            },
            Role::Follower(follower, _) => ReplicaStatus {
                epoch: follower.epoch(),
                leads: false,
                log_start: follower.log_start(),
                log_end: follower.log_end(),
                high_watermark: follower.high_watermark(),
                last_stable_offset: follower.last_stable_offset(),
            },
        }
    }

    /// The state of the partition's producers and transactions.
    pub fn producers(&self) -> &Producers {
        match &self.role {
            Role::Leader(leader) => leader.producers(),
            Role::Follower(follower, _) => follower.producers(),
        }
    }

    pub fn log(&self) -> &Arc<dyn Wal> {
        &self.log
    }

    /// Whether the log failed. It must be opened again.
    pub fn has_failed(&self) -> bool {
        self.failed
    }

    /// Changes the role for a new leader epoch. Roles of the current or an earlier epoch are ignored.
    pub fn become_role(&mut self, next: RoleChange, now: Now) {
        if next.epoch <= self.status().epoch {
            return;
        }
        if let Role::Follower(follower, _) = &self.role
            && matches!(follower.phase(), follower::Phase::Cutting | follower::Phase::Installing)
        {
            self.next = Some(next);
            return;
        }
        self.change_role(next, now);
        self.run(now);
    }

    fn change_role(&mut self, next: RoleChange, now: Now) {
        self.assert_may_become(&next);
        self.succession.until = None;
        match &mut self.role {
            Role::Leader(leader) => leader.resign(),
            Role::Follower(follower, _) => follower.discard_file(),
        }
        self.run(now);
        self.leave_leader(&next);
        self.forget_reads();
        self.throttled = next.throttled;
        let epoch = self.status().epoch;
        // A placeholder while the old role is converted.
        let vacant = Follower::new(Recovered::empty(self.log.state()), next.epoch, next.durability, next.flush, None);
        let before = std::mem::replace(&mut self.role, Role::Follower(Box::new(vacant), None));
        let recovered = match before {
            Role::Leader(leader) => leader.into_recovered(),
            Role::Follower(follower, _) => follower.into_recovered(),
        };
        let (next, deferred) = repair::defer(next, &recovered, epoch);
        self.next = deferred;
        self.role = role(self.me, recovered, next, &self.sessions, now.monotonic);
        if self.failed {
            self.fail_role();
        }
    }

    /// Applies a change of the partition's replicas in this epoch.
    pub fn applied(&mut self, epoch: LeaderEpoch, membership: Membership, now: Now) {
        if let Role::Leader(leader) = &mut self.role
            && leader.epoch() == epoch
        {
            leader.applied(membership, now.monotonic);
            self.run(now);
        }
    }

    /// Sets whether replicas that are not in sync are throttled in this epoch; see [`RoleChange::throttled`].
    pub fn set_throttled(&mut self, epoch: LeaderEpoch, throttled: bool, now: Now) {
        if let Some(next) = &mut self.next
            && next.epoch == epoch
        {
            next.throttled = throttled;
        }
        if self.status().epoch != epoch || self.throttled == throttled {
            return;
        }
        self.throttled = throttled;
        match &mut self.role {
            Role::Leader(leader) => leader.release(),
            Role::Follower(follower, _) => follower.set_throttled(throttled),
        }
        self.run(now);
    }

    pub fn set_durability(&mut self, durability: Durability, flush: Flush, now: Now) {
        match &mut self.role {
            Role::Leader(leader) => leader.set_durability(durability, flush),
            Role::Follower(follower, _) => follower.set_durability(durability, flush),
        }
        self.run(now);
    }

    /// A session with a node began.
    pub fn session_up(&mut self, peer: NodeId, now: Now) {
        self.sessions.insert(peer);
        if let Role::Follower(follower, Some(leader)) = &mut self.role
            && *leader == peer
        {
            follower.session_up();
        }
        self.run(now);
    }

    /// The session with a node ended.
    pub fn session_down(&mut self, peer: NodeId, now: Now) {
        self.sessions.remove(&peer);
        match &mut self.role {
            Role::Leader(leader) => {
                leader.session_down(peer);
                self.forget_read(peer);
            }
            Role::Follower(follower, Some(leader)) if *leader == peer => follower.session_down(),
            Role::Follower(..) => {}
        }
        self.succeed_if_due(now);
        self.run(now);
    }

    /// Handles a message from another replica's node.
    pub fn received(&mut self, from: NodeId, message: Message, now: Now) {
        self.record_end_of_stream(from, &message);
        self.succeed_if_due(now);
        match (&mut self.role, message) {
            (Role::Leader(leader), Message::Attach(attach)) => {
                // Such a follower could read a key before the replacement, and the gap of its tombstone after it.
                let answer = if attach.log_end < self.removing_tombstones_end {
                    Attached::NotYet { epoch: leader.epoch() }
                } else {
                    leader.attach(now.monotonic, from, attach)
                };
                self.forget_read(from);
                self.sending.extend(attach.files_from.map(|offset| (from, Sending::new(offset))));
                self.outward.push(HostEffect::Send { to: from, message: Message::Attached(answer) });
            }
            (Role::Leader(leader), Message::Progress(progress)) => leader.progress(now.monotonic, from, progress),
            (Role::Follower(follower, Some(leader)), Message::Attached(answer)) if *leader == from => {
                follower.attached(now, answer);
            }
            (Role::Follower(follower, Some(leader)), Message::Records(records)) if *leader == from => {
                follower.records(now, records);
            }
            (Role::Follower(follower, Some(leader)), Message::FilePart(part)) if *leader == from => {
                follower.file_part(now, part);
            }
            (Role::Follower(follower, _), Message::Attach(_)) => {
                // The two nodes have not applied the same metadata yet.
                let answer = Attached::NotYet { epoch: follower.epoch() };
                self.outward.push(HostEffect::Send { to: from, message: Message::Attached(answer) });
            }
            // The message is for an earlier or later role of this replica.
            _ => {}
        }
        self.run(now);
    }

    pub fn deadline(&self) -> Option<Monotonic> {
        match &self.role {
            Role::Follower(follower, _) => follower.deadline().into_iter().chain(self.succession.until).min(),
            Role::Leader(leader) => {
                leader.deadline(|to| self.reads.contains_key(&to) || self.permits.is_awaited(leader.replicas(), to))
            }
        }
    }

    pub fn tick(&mut self, now: Now) {
        self.succeed_if_due(now);
        if let Role::Follower(follower, _) = &mut self.role {
            follower.tick(now);
        }
        self.run(now);
    }

    /// The log was truncated as requested by an [`HostEffect::Cut`], and its state recovered.
    pub fn cut(&mut self, recovered: Recovered, now: Now) {
        self.cuts += 1;
        // Earlier appends may have completed during the recovery. They are not reported again.
        let written_end = self.log.state().written_end.min(recovered.log.end).max(recovered.log.written_end);
        let recovered = Recovered { log: crate::wal::LogState { written_end, ..recovered.log }, ..recovered };
        self.log_changed(|follower| follower.cut(recovered), now);
    }

    /// Tells the follower that a change of its log has ended, and starts the role that has waited for that.
    fn log_changed(&mut self, tell: impl FnOnce(&mut Follower), now: Now) {
        if let Role::Follower(follower, _) = &mut self.role {
            if self.next.is_some() {
                // Prevents the old role from attaching to the old leader.
                follower.session_down();
            }
            tell(follower);
        }
        if let Some(next) = self.next.take() {
            self.change_role(next, now);
        }
        self.run(now);
    }

    /// A call of the host on the log has failed, such as a truncation or the recovery of its state.
    pub fn log_failed(&mut self, cause: WalError, now: Now) {
        self.fail(cause);
        self.run(now);
    }

    /// The log now starts at `start`.
    pub fn trimmed(&mut self, start: Offset, now: Now) {
        match &mut self.role {
            Role::Leader(leader) => leader.trimmed(start),
            Role::Follower(follower, _) => follower.trimmed(start),
        }
        self.run(now);
    }

    /// Handles a completion of the log.
    pub fn complete(&mut self, completion: Completion, now: Now) {
        self.handle_completion(completion, now);
        self.run(now);
    }

    /// The state to save, so that a restart does not need to read the log below its current end. The log must have made
    /// its records durable before the checkpoint is useful. `None` while the log is being truncated or has failed,
    /// because the state may then not match the log.
    pub fn checkpoint(&self) -> Option<Checkpoint> {
        match &self.role {
            _ if self.failed => None,
            Role::Leader(leader) => Some(leader.checkpoint()),
            Role::Follower(follower, _) => follower.checkpoint(),
        }
    }

    /// The producers of the log's content; `None` while it is being truncated.
    pub fn settled_producers(&self) -> Option<&Producers> {
        match &self.role {
            Role::Leader(leader) => Some(leader.producers()),
            Role::Follower(follower, _) => follower.settled_producers(),
        }
    }

    /// Removes producers that were not seen since `horizon`, and the longest inactive ones beyond `count_max`.
    pub fn expire_producers(&mut self, horizon: Timestamp, count_max: usize) {
        match &mut self.role {
            Role::Leader(leader) => leader.expire_producers(horizon, count_max),
            Role::Follower(follower, _) => follower.expire_producers(horizon, count_max),
        }
    }

    /// See [`Producers::evict`].
    pub fn evict_producers(&mut self, horizon: Timestamp) {
        match &mut self.role {
            Role::Leader(leader) => leader.evict_producers(horizon),
            Role::Follower(follower, _) => follower.evict_producers(horizon),
        }
    }

    /// Stops the replica on this node. Waiting produce requests are answered with an error that this node does not
    /// lead.
    pub fn close(&mut self, now: Now) {
        self.end_streams_via_store();
        if let Role::Leader(leader) = &mut self.role {
            leader.resign();
        }
        self.failed = true;
        self.fail_role();
        self.run(now);
    }

    /// Returns all outward effects since the last call, in order.
    pub fn take_host_effects(&mut self) -> Vec<HostEffect<K>> {
        std::mem::take(&mut self.outward)
    }

    fn handle_completion(&mut self, completion: Completion, now: Now) {
        self.end_wait(&completion, now.monotonic);
        match completion {
            Completion::Written(_, Err(cause)) | Completion::Durable(_, Err(cause)) => self.fail(cause),
            Completion::Written(cuts, _) | Completion::Durable(cuts, _) if cuts != self.cuts => {
                self.refresh_written_end()
            }
            Completion::Written(_, Ok(appended)) => match &mut self.role {
                Role::Leader(leader) => leader.written(appended.written_end),
                Role::Follower(follower, _) => follower.written(appended.written_end),
            },
            Completion::Durable(_, Ok(end)) => match &mut self.role {
                Role::Leader(leader) => leader.durable(end),
                Role::Follower(follower, _) => follower.durable(end),
            },
            Completion::Read(token, outcome) => self.has_read(token, outcome, now),
        }
    }

    /// Handles a completion of a call before the last truncation. Its offsets may have been truncated or used again, so
    /// they are ignored. But it may be the last completion for records that were not truncated, so the log is asked for
    /// its written end. During another truncation this is not necessary, because the state is recovered afterwards.
    fn refresh_written_end(&mut self) {
        let written_end = self.log.state().written_end;
        match &mut self.role {
            Role::Leader(leader) => leader.written(written_end),
            Role::Follower(follower, _) if !follower.is_cutting() => follower.written(written_end),
            Role::Follower(..) => {}
        }
    }

    fn fail(&mut self, cause: WalError) {
        if !self.failed {
            self.failed = true;
            self.fail_role();
            self.outward.push(HostEffect::Failed { cause });
        }
    }

    fn fail_role(&mut self) {
        match &mut self.role {
            Role::Leader(leader) => leader.fail(),
            Role::Follower(follower, _) => follower.fail(),
        }
    }

    /// Carries out the role's effects until there are no more.
    fn run(&mut self, now: Now) {
        loop {
            let busy = match &mut self.role {
                Role::Leader(leader) => {
                    leader.keep_time(now.monotonic);
                    self.run_leader(now)
                }
                Role::Follower(follower, _) => {
                    follower.keep_time(now.monotonic);
                    self.run_follower(now)
                }
            };
            if !busy {
                self.assert_invariants();
                return;
            }
        }
    }
}

fn role<K>(
    me: NodeId,
    recovered: Recovered,
    role_change: RoleChange,
    sessions: &BTreeSet<NodeId>,
    now: Monotonic,
) -> Role<K> {
    let RoleChange { epoch, durability, flush, throttled, part } = role_change;
    match part {
        Part::Lead { membership, lag_max, read_only, unclean_epoch, .. } => {
            let replicas = Replicas::new(me, epoch, recovered.log.end, lag_max, membership, now);
            let leader = Leader::new(recovered, replicas, durability, flush);
            Role::Leader(Box::new(leader.with_read_only(read_only).with_unclean_epoch(unclean_epoch)))
        }
        Part::Follow { leader, unclean_epoch, uncompared_epoch } => {
            let mut follower = Follower::new(recovered, epoch, durability, flush, unclean_epoch);
            follower.set_uncompared_epoch(uncompared_epoch);
            follower.set_throttled(throttled);
            if leader.is_some_and(|leader| sessions.contains(&leader)) {
                follower.session_up();
            }
            Role::Follower(Box::new(follower), leader)
        }
    }
}
