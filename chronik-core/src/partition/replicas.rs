//! The leader's view of its followers: their progress, which replicas the high watermark waits for, and which belong in
//! the in-sync set.
//!
//! **Maximal in-sync set.** The leader requests a change of the in-sync set from the controller. Until an applied
//! metadata record decides the request, the next leader may be elected from either the current or the requested set.
//! The high watermark therefore waits for the union of both ([`Replicas::committed`]). An unanswered request stays open
//! and never times out (KIP-497 calls the union the maximal ISR).
//!
//! **The known progress of a follower outlives its session,** because durable records stay on its disk. It only
//! increases after the follower attaches again, from the state that it then reports.
//!
//! **Throttling.** [`Replicas::hold`] delays records only for followers outside the maximal in-sync set. The delay ends
//! when a follower joins that set. Each follower has a [`Stream`], which determines what is sent and when.
//!
//! **Lagging followers leave the in-sync set** after `replica.lag.time.max.ms`, measured from the last time at which
//! the follower had all records. That time is updated even if there are no new records
//! (`Replicas::update_caught_up`). Otherwise the first record after an idle period, or a briefly interrupted session,
//! would look like a lag as long as the idle period. Time in which the leader's process did not run is not counted.
//!
//! **Hindered followers leave earlier,** after [`LAG_MAX_IF_BLOCKED`], and do not join: those that are known to have
//! no space for records, or no connection to the leader. Acknowledgements would wait for them in vain.
//!
//! **The leader requests only followers that the controller would accept** (KIP-841). A fenced broker may still replicate. The
//! controller refuses each set with it, so no other follower could join or leave either.
//!
//! **`min.insync.replicas`.** The high watermark does not advance while the applied in-sync set is smaller.

mod invariants;
mod joining;
mod tombstones;

use super::checkpoint::Checkpoint;
use super::epochs::Epochs;
use super::in_sync::{InSyncCause, InSyncMove};
use super::leader::Durability;
use super::producers::Producers;
use super::stream::{Due, Source, Stream};
use crate::ids::{LeaderEpoch, NodeId, Offset};
use crate::replication::{Attach, Attached, Progress};
use crate::time::{Monotonic, PauseDetector};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A leader checks unsettled followers every 50 ms, and less often while the controller decides its request. Longer gaps
/// between two checks do not count as lag of the followers.
const CHECK_GAP_MAX: Duration = Duration::from_millis(500);

/// How long a hindered in-sync replica may lack records. One that can still write what it gets stays in sync.
const LAG_MAX_IF_BLOCKED: Duration = Duration::from_millis(500);

/// A follower is late when it has lagged for this part of the time that it may. The rest is for catching up over the link.
const LATE_AFTER_PART: u32 = 3;

/// The current state of the leader's log.
#[derive(Clone, Copy, Debug)]
pub struct LeaderLog<'a> {
    pub epochs: &'a Epochs,
    pub producers: &'a Producers,
    pub start: Offset,
    pub end: Offset,
    pub high_watermark: Offset,
    /// See [`Checkpoint::removed_tombstones_end`].
    pub removed_tombstones_end: Offset,
}

impl LeaderLog<'_> {
    /// The answer to a follower that cannot continue at the end of its log.
    fn reset(&self, epoch: LeaderEpoch) -> Attached {
        let producers = self.producers.before(self.start);
        let known = Checkpoint { upto: self.start, producers, ..Checkpoint::default() };
        Attached::Reset { epoch, start: self.start, known: known.encode().into() }
    }
}

#[derive(Clone, Copy, Debug)]
struct Replica {
    stream: Option<Stream>,
    log_start: Offset,
    written_end: Offset,
    durable_end: Offset,
    /// When the replica last had all records of the leader.
    caught_up_at: Monotonic,
    /// When the replica last reported, and the end of the leader's log at that time. If the replica later reaches that
    /// end, it was caught up then.
    reported: Option<(Monotonic, Offset)>,
    /// See [`LATE_AFTER_PART`]. As of the last check.
    is_late: bool,
    /// As of the last check. The store would take longer than [`LAG_MAX_IF_BLOCKED`] allows.
    is_blocked: bool,
    /// When `written_end` last increased.
    advanced_at: Monotonic,
    /// It has reported progress since it was last in sync.
    is_copying: bool,
    /// See [`crate::replication::RemovedTombstones::end_since_empty`]. `None` until it attaches with an empty log.
    removed_since_empty: Option<Offset>,
}

impl Replica {
    /// The end of the replica's log that counts for the topic's durability.
    fn end(&self, durability: Durability) -> Offset {
        match durability {
            Durability::Fsync => self.durable_end,
            Durability::Replicated => self.written_end,
        }
    }
}

/// The state of all replicas of a partition, as known to its leader.
#[derive(Debug)]
pub struct Replicas {
    me: NodeId,
    epoch: LeaderEpoch,
    /// The offset at which this leader's epoch began. Replicas with less cannot join the in-sync set.
    epoch_start: Offset,
    lag_max: Duration,
    in_sync_min: usize,
    in_sync: BTreeSet<NodeId>,
    partition_epoch: i32,
    /// The requested in-sync set that the controller has not decided yet.
    asked: Option<BTreeSet<NodeId>>,
    /// That request reports that all committed records are synced.
    asked_as_synced: bool,
    joining: Option<joining::Joining>,
    followers: BTreeMap<NodeId, Replica>,
    pauses: PauseDetector,
    /// The last check has found the replicas settled, and no check was needed until shortly before the next one.
    was_settled: bool,
}

/// The replicas of a partition according to the metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    pub replicas: BTreeSet<NodeId>,
    pub in_sync: BTreeSet<NodeId>,
    /// `min.insync.replicas`
    pub in_sync_min: usize,
    /// Increases with every change of the partition.
    pub partition_epoch: i32,
}

/// A request to the controller to change the in-sync set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InSyncRequest {
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the request is based on. The controller refuses the request if it has changed.
    pub partition_epoch: i32,
    pub in_sync: BTreeSet<NodeId>,
    /// The differences from the current set.
    pub moves: Vec<InSyncMove>,
}

impl Replicas {
    /// Starts leading in `epoch`. `epoch_start` is the end of the log at that time. `lag_max` is how long an in-sync
    /// replica may lack records (`replica.lag.time.max.ms`).
    pub fn new(
        me: NodeId,
        epoch: LeaderEpoch,
        epoch_start: Offset,
        lag_max: Duration,
        membership: Membership,
        now: Monotonic,
    ) -> Self {
        let mut replicas = Self {
            me,
            epoch,
            epoch_start,
            lag_max,
            in_sync_min: 0,
            in_sync: BTreeSet::new(),
            partition_epoch: 0,
            asked: None,
            asked_as_synced: false,
            joining: None,
            followers: BTreeMap::new(),
            pauses: PauseDetector::default(),
            was_settled: false,
        };
        replicas.applied(membership, now);
        replicas
    }

    /// Applies a change of the partition's metadata, which also decides an open request.
    pub fn applied(&mut self, membership: Membership, now: Monotonic) {
        let Membership { replicas, in_sync, in_sync_min, partition_epoch } = membership;
        if partition_epoch != self.partition_epoch {
            // The partition has changed, so a request based on the old state is void.
            (self.asked, self.joining) = (None, None);
        }
        self.partition_epoch = partition_epoch;
        self.followers.retain(|node, _| replicas.contains(node));
        for node in replicas.into_iter().filter(|node| *node != self.me) {
            self.followers.entry(node).or_insert(Replica {
                stream: None,
                log_start: Offset::ZERO,
                written_end: Offset::ZERO,
                durable_end: Offset::ZERO,
                // After an election, every replica gets the full time.
                caught_up_at: now,
                reported: None,
                is_late: false,
                is_blocked: false,
                advanced_at: now,
                is_copying: false,
                removed_since_empty: None,
            });
        }
        self.followers.iter_mut().for_each(|(node, replica)| replica.is_copying &= !in_sync.contains(node));
        self.in_sync = in_sync;
        self.in_sync_min = in_sync_min;
    }

    pub fn in_sync(&self) -> &BTreeSet<NodeId> {
        &self.in_sync
    }

    /// Returns an error with the size of the in-sync set and `min.insync.replicas` if there are too few in-sync
    /// replicas. Then acks=all is refused, and the high watermark does not advance.
    pub fn check_min_in_sync(&self) -> Result<(), (usize, usize)> {
        // If `min.insync.replicas` exceeds the number of replicas, all replicas are enough, as in Kafka.
        let wanted = self.in_sync_min.min(self.followers.len() + 1);
        if self.in_sync.len() < wanted { Err((self.in_sync.len(), self.in_sync_min)) } else { Ok(()) }
    }

    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// The end of the log when this leader epoch began.
    pub fn epoch_start(&self) -> Offset {
        self.epoch_start
    }

    /// The known written and durable end of each follower, and whether it has a stream. For status output.
    pub fn followers(&self) -> impl Iterator<Item = (NodeId, Offset, Offset, bool)> {
        let one = |(node, replica): (&NodeId, &Replica)| {
            (*node, replica.written_end, replica.durable_end, replica.stream.is_some())
        };
        self.followers.iter().map(one)
    }

    /// The requested in-sync set that the controller has not decided yet.
    pub fn asked(&self) -> Option<&BTreeSet<NodeId>> {
        self.asked.as_ref()
    }

    /// The log no longer has the next records for this follower. The follower must attach again.
    pub fn end_stream(&mut self, node: NodeId) {
        self.session_down(node);
    }

    /// Handles a follower's request to attach. If the answer is [`Attached::Stream`], records follow.
    pub fn attach(&mut self, now: Monotonic, from: NodeId, attach: Attach, log: LeaderLog<'_>) -> Attached {
        let Some(replica) = self.followers.get_mut(&from) else {
            // The local metadata does not, or not yet, list this node as a replica.
            return Attached::NotYet { epoch: self.epoch };
        };
        replica.stream = None;
        if attach.epoch != self.epoch {
            return if attach.epoch < self.epoch {
                Attached::Fenced { current: self.epoch }
            } else {
                Attached::NotYet { epoch: self.epoch }
            };
        }
        let epoch = self.epoch;
        if attach.log_end < log.start {
            return log.reset(epoch);
        }
        match attach.last_epoch {
            // The follower has no records, so the leader's records can start at any offset.
            None if attach.log_end <= log.end => {}
            None => return log.reset(epoch),
            Some(last) => match log.epochs.end_of(last, log.end) {
                Some((ours, end)) if ours == last && attach.log_end <= end => {}
                Some((last_epoch, end)) => return Attached::Diverged { epoch, last_epoch, end },
                // The follower's last epoch is older than all that the leader knows.
                None => return log.reset(epoch),
            },
        }
        replica.stream = Some(Stream::new(now, &attach, log.end, log.high_watermark));
        replica.log_start = attach.log_start;
        // The follower may have lost unsynced records or its disk, so its own report is the upper limit.
        replica.written_end = replica.written_end.min(attach.log_end);
        replica.durable_end = replica.durable_end.min(attach.log_end);
        replica.reported = Some((now, log.end));
        let removed = replica.removed_tombstones(&attach, log.removed_tombstones_end);
        Attached::Stream { epoch, high_watermark: log.high_watermark, removed }
    }

    /// Handles a follower's progress report.
    pub fn progress(&mut self, now: Monotonic, from: NodeId, progress: Progress, leader_end: Offset) {
        let Some(replica) = self.followers.get_mut(&from) else { return };
        // The follower has another leader now.
        replica.stream.take_if(|_| progress.epoch > self.epoch);
        let Some(stream) = &mut replica.stream else { return };
        if progress.epoch != self.epoch || !stream.answered(&progress) {
            return;
        }
        stream.measure(now);
        let is_via_store = stream.is_via_store();
        replica.log_start = progress.log_start;
        if progress.written_end > replica.written_end {
            replica.advanced_at = now;
            replica.is_copying = !self.in_sync.contains(&from);
        }
        replica.written_end = replica.written_end.max(progress.written_end);
        replica.durable_end = replica.durable_end.max(progress.durable_end.min(progress.written_end));
        if replica.written_end >= leader_end {
            replica.caught_up_at = now;
        } else if let Some((then, end_then)) = replica.reported
            && replica.written_end >= end_then
        {
            replica.caught_up_at = replica.caught_up_at.max(then);
        } else if is_via_store {
            // Reports may follow each other faster than records arrive. The follower would then never reach the end of the last one.
            return;
        }
        replica.reported = Some((now, leader_end));
    }

    /// See [`crate::replication::ReplicationChannel::round_trip`].
    pub fn set_round_trip(&mut self, node: NodeId, round_trip: Duration) {
        if let Some(stream) = self.stream_mut(node) {
            stream.set_round_trip(round_trip);
        }
    }

    /// See [`crate::replication::ReplicationChannel::is_via_store`]. A follower that catches up uses the link.
    pub(crate) fn set_via_store(&mut self, node: NodeId, is_via_store: bool) {
        let is_via_store = is_via_store && !self.is_catching_up(node);
        if let Some(stream) = self.stream_mut(node) {
            stream.set_via_store(is_via_store);
        }
    }

    pub(crate) fn streams_via_store(&self) -> impl Iterator<Item = NodeId> {
        self.followers
            .iter()
            .filter(|(_, it)| it.stream.as_ref().is_some_and(Stream::is_via_store))
            .map(|(node, _)| *node)
    }

    pub(crate) fn is_late(&self, node: NodeId) -> bool {
        self.followers.get(&node).is_some_and(|replica| replica.is_late || replica.is_blocked)
    }

    /// The session with a follower ended.
    pub fn session_down(&mut self, node: NodeId) {
        if let Some(replica) = self.followers.get_mut(&node) {
            replica.stream = None;
        }
    }

    /// The leader's log has grown by this many bytes.
    pub fn ordered(&mut self, bytes: u64) {
        for stream in self.followers.values_mut().filter_map(|replica| replica.stream.as_mut()) {
            stream.ordered(bytes);
        }
    }

    /// What must be sent to a follower now: records, or updated bounds. `None` without a stream, if everything was
    /// sent, or if it must be sent later ([`Replicas::due_at`]).
    pub fn due(&self, now: Monotonic, node: NodeId, source: Source) -> Option<Due> {
        let stream = self.followers.get(&node)?.stream?;
        stream.due(now, source, self.held_until(node, &stream))
    }

    /// See [`Stream::read_bytes`].
    pub(crate) fn read_bytes(&self, node: NodeId) -> u64 {
        self.followers.get(&node).and_then(|it| it.stream.as_ref()).map_or(u64::MAX, Stream::read_bytes)
    }

    /// The latest time at which [`Replicas::due`] returns something for a follower if no records are appended before.
    /// Excludes followers whose next message is already being prepared: it includes the bounds, and they are checked
    /// when it is sent.
    pub fn due_at(&self, source: Source, is_being_made: impl Fn(NodeId) -> bool) -> Option<Monotonic> {
        let streams = self.followers.iter().filter(|(node, _)| !is_being_made(**node));
        let due_at = |(node, replica): (&NodeId, &Replica)| {
            let stream = replica.stream?;
            stream.due_at(source, self.held_until(*node, &stream))
        };
        streams.filter_map(due_at).min()
    }

    /// Whether the replica is in neither the current nor the requested in-sync set, so that the high watermark does not
    /// wait for it.
    pub fn is_catching_up(&self, node: NodeId) -> bool {
        !self.in_sync.contains(&node) && !self.asked.as_ref().is_some_and(|asked| asked.contains(&node))
    }

    /// Delays records for this follower until then, unless the high watermark begins to wait for it.
    pub fn hold(&mut self, node: NodeId, until: Monotonic) {
        if let Some(stream) = self.stream_mut(node) {
            stream.hold(until);
        }
    }

    /// Ends all delays by the throttle.
    pub fn release(&mut self) {
        for stream in self.followers.values_mut().filter_map(|replica| replica.stream.as_mut()) {
            stream.release();
        }
    }

    fn held_until(&self, node: NodeId, stream: &Stream) -> Option<Monotonic> {
        stream.held_until().filter(|_| self.is_catching_up(node))
    }

    /// Records up to `next`, and the current bounds, were sent.
    pub fn sent(&mut self, now: Monotonic, node: NodeId, next: Offset, bytes: u64, source: Source) {
        if let Some(stream) = self.stream_mut(node) {
            stream.sent(now, next, bytes, source);
        }
    }

    /// See [`Stream::sent_file_part`].
    pub fn sent_file_part(&mut self, now: Monotonic, node: NodeId, bytes: u64) {
        if let Some(stream) = self.stream_mut(node) {
            stream.sent_file_part(now, bytes);
        }
    }

    fn stream_mut(&mut self, node: NodeId) -> Option<&mut Stream> {
        self.followers.get_mut(&node)?.stream.as_mut()
    }

    /// The followers that have a stream.
    pub fn streams(&self) -> impl Iterator<Item = NodeId> {
        self.followers.iter().filter(|(_, replica)| replica.stream.is_some()).map(|(node, _)| *node)
    }

    /// The end offset that all replicas that count have reached, given the leader's own end. `None` while there are too
    /// few in-sync replicas.
    pub fn committed(&self, durability: Durability, own_end: Offset) -> Option<Offset> {
        if self.check_min_in_sync().is_err() {
            return None;
        }
        let awaited = self.awaited().map(|(node, _)| node);
        let others = self.asked.iter().flatten().chain(&awaited);
        let counted = self.in_sync.iter().chain(others).filter(|node| **node != self.me);
        let end_of = |node: &NodeId| Some(self.followers.get(node)?.end(durability));
        // A replica that counts but is unknown has reported no records.
        Some(counted.map(|node| end_of(node).unwrap_or(Offset::ZERO)).min().map_or(own_end, |least| least.min(own_end)))
    }

    /// Whether no time that passes can change the in-sync set: its followers have all records, and no other one has a stream.
    pub(crate) fn is_settled(&self, log_end: Offset) -> bool {
        let is_settled = |(node, replica): (&NodeId, &Replica)| match self.in_sync.contains(node) {
            true => replica.stream.is_some() && replica.written_end >= log_end,
            false => replica.stream.is_none(),
        };
        self.asked.is_none() && self.followers.iter().all(is_settled)
    }

    /// The in-sync followers that have lacked records for so long, as of the last check.
    pub fn lagging(&self, now: Monotonic, lag: Duration) -> impl Iterator<Item = NodeId> {
        let lags = move |node: &NodeId| self.followers.get(node).is_some_and(|it| it.caught_up_at + lag <= now);
        self.in_sync.iter().copied().filter(lags)
    }

    /// The replicas are settled, and the time until the next check does not count as lag.
    pub(crate) fn pause_checks(&mut self) {
        self.was_settled = true;
        // Over the link, each later check may find the replicas settled, too.
        for replica in self.followers.values_mut() {
            replica.is_late = false;
            replica.is_blocked = false;
        }
    }

    /// Updates when each follower was last caught up. A follower without missing records sends no reports, however long
    /// ago it caught up.
    fn update_caught_up(&mut self, now: Monotonic, log_end: Offset) {
        if std::mem::take(&mut self.was_settled) {
            self.followers.values_mut().for_each(|replica| replica.caught_up_at = now);
        }
        let missed = self.pauses.missed(now, CHECK_GAP_MAX);
        for replica in self.followers.values_mut() {
            let has_everything = replica.stream.is_some() && replica.written_end >= log_end;
            replica.caught_up_at = if has_everything { now } else { now.min(replica.caught_up_at + missed) };
            replica.is_late = replica.caught_up_at + self.lag_max / LATE_AFTER_PART < now;
        }
    }

    /// The shorter limit of a newly hindered follower does not count the time that its records have spent in the store.
    fn update_blocked(&mut self, now: Monotonic, blocked: &BTreeSet<NodeId>) {
        for (node, replica) in &mut self.followers {
            let is_blocked = blocked.contains(node);
            let is_via_store = replica.stream.as_ref().is_some_and(Stream::is_via_store);
            if is_blocked && is_via_store && !replica.is_blocked && !replica.is_late {
                replica.caught_up_at = now;
            }
            replica.is_blocked = is_blocked;
        }
    }

    /// The in-sync set to request from the controller. `None` if it equals the current one or a request is open. It
    /// excludes replicas that have lacked records for too long, and includes those that have all committed records and
    /// have reached the start of this leader epoch. `hindered` and `may_join`: see the module documentation.
    pub fn wanted_in_sync(
        &mut self,
        now: Monotonic,
        log: LeaderLog<'_>,
        durability: Durability,
        blocked: &BTreeSet<NodeId>,
        may_join: impl Fn(NodeId) -> bool,
    ) -> Option<BTreeSet<NodeId>> {
        self.update_caught_up(now, log.end);
        self.update_blocked(now, blocked);
        if self.asked.is_some() {
            return None;
        }
        let needed = log.high_watermark.max(self.epoch_start);
        let lacks_sync = |(node, it): &(&NodeId, &Replica)| {
            let is_candidate = !self.in_sync.contains(node) && it.stream.is_some() && !blocked.contains(node);
            is_candidate && it.end(durability) < needed && needed <= it.written_end && may_join(**node)
        };
        if let Some(node) = self.followers.iter().find(lacks_sync).map(|(node, _)| *node) {
            self.observe_joining(now, node, needed);
        }
        let belongs = |node: &NodeId, replica: &Replica| {
            let is_blocked = blocked.contains(node);
            if self.in_sync.contains(node) {
                let lag_max = if is_blocked { self.lag_max.min(LAG_MAX_IF_BLOCKED) } else { self.lag_max };
                now.0.saturating_sub(replica.caught_up_at.0) <= lag_max
            } else {
                let is_complete = replica.end(durability) >= needed;
                replica.stream.is_some() && is_complete && !is_blocked && may_join(*node)
            }
        };
        let followers = self.followers.iter().filter(|(node, replica)| belongs(node, replica)).map(|(node, _)| *node);
        // The set rarely changes, and this comparison allocates nothing.
        if self.in_sync.contains(&self.me)
            && followers.clone().eq(self.in_sync.iter().copied().filter(|node| *node != self.me))
        {
            return None;
        }
        let mut wanted: BTreeSet<NodeId> = followers.collect();
        wanted.insert(self.me);
        self.assert_wanted(&wanted, log.high_watermark, durability);
        Some(wanted)
    }

    /// Creates the request for a new in-sync set. From now on the high watermark waits for both sets.
    pub fn ask(&mut self, wanted: BTreeSet<NodeId>, blocked: &BTreeSet<NodeId>) -> InSyncRequest {
        debug_assert_eq!(self.asked, None, "the request for {wanted:?} replaces an open one");
        (self.asked, self.asked_as_synced) = (Some(wanted.clone()), false);
        let joins = wanted.difference(&self.in_sync).map(|node| (*node, true, InSyncCause::CaughtUp));
        let leaves = self.in_sync.difference(&wanted).map(|node| {
            let streams = self.followers.get(node).is_some_and(|replica| replica.stream.is_some());
            let cause = match (blocked.contains(node), streams) {
                (true, true) => InSyncCause::NoSpace,
                (true, false) => InSyncCause::Unreachable,
                (false, true) => InSyncCause::Lags,
                (false, false) => InSyncCause::Detached,
            };
            (*node, false, cause)
        });
        let moves = joins.chain(leaves).map(|(node, joins, cause)| InSyncMove { node, joins, cause }).collect();
        let (leader_epoch, partition_epoch) = (self.epoch, self.partition_epoch);
        InSyncRequest { leader_epoch, partition_epoch, in_sync: wanted, moves }
    }

    /// Creates a request for the current in-sync set, if its members have synced all records that any leader may have committed.
    pub(super) fn ask_as_synced(&mut self, high_watermark: Offset, own_durable_end: Offset) -> Option<InSyncRequest> {
        let synced_end = self.committed(Durability::Fsync, own_durable_end)?;
        if self.asked.is_some() || synced_end < high_watermark.max(self.epoch_start) {
            return None;
        }
        let request = self.ask(self.in_sync.clone(), &BTreeSet::new());
        self.asked_as_synced = true;
        Some(request)
    }

    /// The durability that commits require. The controller may have accepted an open request already.
    pub(super) fn required(&self, configured: Durability) -> Durability {
        if self.asked_as_synced && self.asked.is_some() { Durability::Fsync } else { configured }
    }

    /// The controller has finally refused a request.
    pub fn refused(&mut self, request: &InSyncRequest) {
        if request.partition_epoch == self.partition_epoch && self.asked.as_ref() == Some(&request.in_sync) {
            self.asked = None;
        }
    }
}

#[cfg(test)]
mod tests;
