//! One replica of a partition: the driver behind its lock, the queue of its log's completions, and waiting requests.
//!
//! **Without contention no other task is involved.** The task that appends also writes ([`Wal::write_queued`]) and then
//! processes the log's completions, so the result of acks=1 is available when it returns. Completed syncs are reported
//! by the log's sync thread. They are queued, and one task processes those of a shared sync.
//!
//! **Order of effects.** The driver returns its effects in order, under its lock. They are carried out after the lock
//! is released, except messages to other nodes: these are sent under the lock, since receivers rely on their order.
//!
//! **Lock order.** The lock of the [`Checkpointer`] and that of [`append_queue`] are taken before the driver's. Under the driver's, one
//! of these may be taken: the watchers', those of the channel, those of the node's [`Totals`], or that of the [`AckSampler`].
//!
//! **Parts.** [`ReplicaHealth`], [`Listed`], [`TierState`] and [`Checkpointer`] never take the driver's lock. All that needs it is a
//! method of [`Partition`].
//!
//! - [`appending`]: batches and markers for the log of a leader.
//! - [`effects`]: the effects of the driver.
//! - [`checkpointer`]: what is stored beside the log. [`health`]: what is wrong with the log.
//! - [`compacting`]: what compaction needs.
//! - [`append_queue`]: the order of transactional batches while their transaction is being verified.
//! - [`completions`]: the queue of the log's completions.
//! - [`listing`]: the lists and totals of the node.
//! - [`mirrored`]: batches of another cluster, and the records that a return needs.
//! - [`offline`]: failed and damaged logs.
//! - [`receiving`]: sealed segments that a follower receives as files.
//! - [`tier`]: the records in an object store.
//! - [`truncation`]: truncating, trimming and rolling the log, and checkpoints.
//! - [`undo`]: hidden records, and closing the log of a deleted topic.

pub mod append_queue;
mod appending;
mod checkpointer;
mod compacting;
mod completions;
mod effects;
mod health;
mod listing;
mod mirrored;
mod missed_trims;
mod offline;
mod receiving;
mod tier;
mod truncation;
mod undo;

pub use self::appending::AppendOptions;
pub use self::checkpointer::Checkpointer;
pub use self::completions::complete_together;
pub use self::health::ReplicaHealth;
pub use self::listing::Listed;
pub use self::tier::{Source, TierState, Unreadable, Uploaded};

use self::append_queue::AppendQueue;
use self::completions::{Completions, DurableInbox, ReadInbox, WrittenInbox};
use super::ack_latency::{AckSampler, Sampling};
use super::throttle::Throttling;
use super::timer::Timer;
use super::totals::Totals;
use super::watch::Watchers;
use chronik_core::compaction::skipping::EMPTY_BATCH_BYTES;
use chronik_core::driver::{Environment, Inboxes, Part, PartitionDriver, ReplicaStatus, RoleChange};
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset};
use chronik_core::metadata::undo::UndoState;
use chronik_core::partition::epochs::Epochs;
use chronik_core::partition::flush::Flush;
use chronik_core::partition::follower::Phase;
use chronik_core::partition::leader::{Abandoned, Durability, Leader};
use chronik_core::partition::mirrored::{MirroredLog, is_copied};
use chronik_core::partition::outcomes::Outcomes;
use chronik_core::partition::recovery::Recovered;
use chronik_core::partition::replicas::{InSyncRequest, Membership};
use chronik_core::partition::retention::Retention;
use chronik_core::partition::transactions::AbortedTransaction;
use chronik_core::pending::Pending;
use chronik_core::replication::{Message, ReplicationChannel};
use chronik_core::time::{Monotonic, Now};
use chronik_core::wal::{Chunk, ChunkInFiles, LogState, ReadRange, Wal, WalError};
use chronik_runtime::metrics::{Count, TopicMetrics};
use chronik_runtime::observer::{Observer, ReplicaObserver};
use chronik_runtime::{Runtime, lock};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;
use tokio::sync::{Notify, oneshot};

/// The result of an append: stored as requested, or possibly not. A dropped sender means possibly not.
pub type AckReceiver = oneshot::Receiver<Result<(), Abandoned>>;
type Waiter = oneshot::Sender<Result<(), Abandoned>>;

/// What all partitions of a broker share.
#[derive(Clone)]
pub struct PartitionContext {
    pub node: NodeId,
    pub channel: Arc<dyn ReplicationChannel>,
    pub throttling: Throttling,
    pub totals: Arc<Totals>,
    pub sampling: Arc<Sampling>,
    pub runtime: Runtime,
    /// Notified when a log has refused records because there is no free space.
    pub no_space: Arc<Notify>,
    /// Observes the replicas, in the simulator.
    pub observer: Option<Arc<dyn Observer>>,
}

impl PartitionContext {
    /// A context with the default limits, and without an observer.
    pub fn new(node: NodeId, channel: Arc<dyn ReplicationChannel>, runtime: Runtime) -> Self {
        let (throttling, totals, sampling, no_space) = Default::default();
        Self { node, channel, throttling, totals, sampling, runtime, no_space, observer: None }
    }
}

/// A replica of a partition on this broker. It is the leader or a follower.
pub struct Partition {
    id: LogId,
    topic: String,
    metrics: Arc<TopicMetrics>,
    /// The bytes that producers have written, and that consumers have read.
    traffic: [Count; 2],
    ack_sampler: Arc<AckSampler>,
    log: Arc<dyn Wal>,
    driver: Mutex<PartitionDriver<Waiter>>,
    completions: Arc<Completions>,
    pub watchers: Watchers,
    pub health: ReplicaHealth,
    pub listed: Listed,
    pub tier: TierState,
    pub checkpointer: Checkpointer,
    /// The follower has gone offline at some time. Readable without the driver's lock.
    could_not_follow: AtomicBool,
    /// This broker is dropping the replica. Fetch requests must check the metadata for the reason.
    closed: AtomicBool,
    context: PartitionContext,
    observer: Option<Box<dyn ReplicaObserver>>,
    append_queue: AppendQueue,
    /// The timer of the driver's next deadline.
    timer: Timer,
    /// The file that is being received. Held while the steps of a transfer are carried out.
    incoming: tokio::sync::Mutex<receiving::Incoming>,
    undo_state: Mutex<UndoState>,
    outcomes: Mutex<Arc<Outcomes>>,
    /// `undo_state` hides records. Readable without a lock.
    hides: AtomicBool,
    mirrored: Mutex<Option<MirroredLog>>,
    /// The retention when the replica was created. The maintenance may look at it only after a change.
    pub(crate) first_limits: OnceLock<[Retention; 2]>,
}

impl Partition {
    /// Creates the replica with its first role. `topic` is the topic's name, its storage engine and its metrics.
    pub fn open(
        id: LogId,
        topic: (String, String, Arc<TopicMetrics>),
        log: Arc<dyn Wal>,
        recovered: Recovered,
        first: RoleChange,
        sessions: BTreeSet<NodeId>,
        context: PartitionContext,
    ) -> Arc<Self> {
        let (topic, storage, metrics) = topic;
        let ack_sampler = AckSampler::new(context.sampling.clone(), &storage);
        let (durability, flush) = (first.durability, first.flush);
        let completions = Arc::new(Completions {
            queue: Mutex::new(Vec::new()),
            scheduled: AtomicBool::new(false),
            partition: OnceLock::new(),
            runtime: context.runtime.clone(),
            ack_sampler: ack_sampler.clone(),
        });
        let inboxes = Inboxes {
            written: Arc::new(WrittenInbox(completions.clone())),
            durable: Arc::new(DurableInbox(completions.clone())),
            read: Arc::new(ReadInbox(completions.clone())),
        };
        let observer = context.observer.as_ref().map(|observer| observer.replica_opened(id));
        let now = context.runtime.now();
        let throttles = context.throttling.throttles();
        let environment = Environment { node: context.node, log: log.clone(), inboxes, throttles };
        let mut driver = PartitionDriver::new(environment, recovered, first, sessions, now);
        if context.totals.damage.is_served() {
            driver.leave_repairs_to_host();
        }
        let partition = Arc::new(Self {
            health: ReplicaHealth::new(id, context.totals.clone()),
            listed: Listed::new(id, context.totals.clone()),
            tier: TierState::new(log.clone()),
            checkpointer: Checkpointer::new(id, log.clone(), context.totals.clone()),
            id,
            topic,
            metrics,
            traffic: Default::default(),
            ack_sampler,
            log,
            driver: Mutex::new(driver),
            completions,
            watchers: Watchers::default(),
            could_not_follow: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            context,
            observer,
            append_queue: AppendQueue::default(),
            timer: Timer::default(),
            incoming: tokio::sync::Mutex::new(None),
            undo_state: Mutex::default(),
            outcomes: Mutex::default(),
            hides: AtomicBool::new(false),
            mirrored: Mutex::default(),
            first_limits: OnceLock::new(),
        });
        partition.record_durability(durability, flush);
        // Completions that arrived earlier are still in the queue.
        let _ = partition.completions.partition.set(Arc::downgrade(&partition));
        partition.completions.scheduled.store(false, Ordering::Release);
        let budget =
            partition.context.totals.sending.access(Arc::<Self>::downgrade(&partition), partition.runtime().clone());
        partition.change(|driver, _| driver.set_send_budget(budget));
        partition.drain();
        partition
    }

    pub fn runtime(&self) -> &Runtime {
        &self.context.runtime
    }

    pub(super) fn totals(&self) -> &Totals {
        &self.context.totals
    }

    pub fn id(&self) -> LogId {
        self.id
    }

    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// The metrics of its topic.
    pub fn metrics(&self) -> &TopicMetrics {
        &self.metrics
    }

    /// Counts bytes that are sent to a consumer.
    pub fn fetched(&self, bytes: usize) {
        self.metrics.fetched_bytes.add(bytes as u64);
        self.traffic[1].add(bytes as u64);
    }

    /// The bytes that producers have written and that consumers have read since the replica was opened.
    pub fn traffic(&self) -> [u64; 2] {
        self.traffic.each_ref().map(Count::get)
    }

    pub fn index(&self) -> i32 {
        self.id.partition
    }

    pub fn log(&self) -> &Arc<dyn Wal> {
        &self.log
    }

    /// The offsets and the role of the replica, as clients see them.
    pub fn status(&self) -> ReplicaStatus {
        let stored = self.health.without_missing(self.whole_status());
        if self.hides.load(Ordering::Acquire) { self.without_hidden(stored) } else { stored }
    }

    /// Those of the local log, with the records that a lower retention has hidden.
    pub fn stored_status(&self) -> ReplicaStatus {
        lock(&self.driver).status()
    }

    /// The follower's epoch and phase; `None` if this broker is the leader.
    pub fn phase(&self) -> Option<(LeaderEpoch, Phase)> {
        lock(&self.driver).follower().map(|follower| (follower.epoch(), follower.phase()))
    }

    /// See [`PartitionDriver::keeps_up`]. A change wakes the watchers.
    pub fn keeps_up(&self) -> bool {
        lock(&self.driver).keeps_up()
    }

    pub fn log_state(&self) -> LogState {
        self.log.state()
    }

    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Reads the leader's state under the lock: keep it short. `None` if this broker is not the leader.
    pub fn with_leader<R>(&self, look: impl FnOnce(&Leader<Waiter>) -> R) -> Option<R> {
        lock(&self.driver).leader().map(look)
    }

    /// Reads the leader epochs for responses to clients, and the log end.
    pub fn with_epochs<R>(&self, look: impl FnOnce(&Epochs, Offset) -> R) -> R {
        let driver = lock(&self.driver);
        match (driver.leader(), driver.follower()) {
            (Some(leader), _) => look(&leader.known_epochs(), leader.log_end()),
            (None, Some(follower)) => look(follower.epochs(), follower.log_end()),
            (None, None) => unreachable!("a partition leads or follows"),
        }
    }

    /// Changes the driver and carries out its effects.
    fn change<R>(self: &Arc<Self>, change: impl FnOnce(&mut PartitionDriver<Waiter>, Now) -> R) -> R {
        self.change_at(self.context.runtime.now(), change)
    }

    fn change_at<R>(self: &Arc<Self>, now: Now, change: impl FnOnce(&mut PartitionDriver<Waiter>, Now) -> R) -> R {
        let (result, outward, is_visible, deadline) = {
            let mut driver = lock(&self.driver);
            let before = driver.status();
            let kept_up = driver.keeps_up();
            let result = change(&mut driver, now);
            let after = driver.status();
            // Consumers do not see that the log grows.
            let is_visible = after != ReplicaStatus { log_end: before.log_end.max(after.log_end), ..before }
                || kept_up != driver.keeps_up();
            if self.ack_sampler.is_open()
                && let Some(leader) = driver.leader()
            {
                let passed = self.context.runtime.monotonic().0.saturating_sub(now.monotonic.0);
                let since = Instant::now();
                let since = since.checked_sub(passed).unwrap_or(since);
                self.ack_sampler.update(leader, self.context.node, since);
            }
            self.observe(&mut driver);
            (result, self.send(driver.take_host_effects()), is_visible, driver.deadline())
        };
        self.run_effects(outward, is_visible);
        self.set_timer(deadline);
        result
    }

    /// Called under the driver's lock.
    fn observe(&self, driver: &mut PartitionDriver<Waiter>) {
        self.listed.update(driver, &self.closed);
        if let Some(observer) = &self.observer {
            observer.changed(driver.status());
        }
    }

    fn record_durability(&self, durability: Durability, flush: Flush) {
        self.ack_sampler.set_durability(durability, flush);
        if let Some(segmented) = self.log.segmented() {
            segmented.set_syncs_each_append(durability == Durability::Fsync);
        }
        if let Some(observer) = &self.observer {
            observer.flush_set(flush);
        }
    }

    /// Gives this replica a role in a new epoch.
    pub fn become_role(self: &Arc<Self>, next: RoleChange) {
        self.record_durability(next.durability, next.flush);
        let is_via_store = |former| self.context.channel.is_via_store(former, self.id);
        self.change(|driver, now| driver.become_role_after_stream(next, now, is_via_store));
        self.write();
        // Fetch requests must check whether this broker is still the leader.
        self.wake_watchers();
    }

    /// Like [`Self::become_role`], and also applies what has changed within the epoch.
    pub(super) fn apply_role(self: &Arc<Self>, next: RoleChange) {
        let RoleChange { epoch, durability, flush, throttled, .. } = next;
        let membership = match &next.part {
            Part::Lead { membership, .. } => Some(membership.clone()),
            Part::Follow { .. } => None,
        };
        self.become_role(next);
        self.change(|driver, now| {
            driver.set_durability(durability, flush, now);
            driver.set_throttled(epoch, throttled, now);
            membership.into_iter().for_each(|membership| driver.applied(epoch, membership, now));
        });
    }

    /// The metadata has changed the replicas or in-sync replicas of this epoch.
    pub fn applied(self: &Arc<Self>, epoch: LeaderEpoch, membership: Membership) {
        self.change(|driver, now| driver.applied(epoch, membership, now));
    }

    pub fn set_durability(self: &Arc<Self>, durability: Durability, flush: Flush) {
        self.record_durability(durability, flush);
        self.change(|driver, now| driver.set_durability(durability, flush, now));
    }

    /// Sets whether replicas that are not in sync are throttled in this epoch.
    pub fn set_throttled(self: &Arc<Self>, epoch: LeaderEpoch, throttled: bool) {
        self.change(|driver, now| driver.set_throttled(epoch, throttled, now));
    }

    pub fn session_up(self: &Arc<Self>, peer: NodeId) {
        self.change(|driver, now| driver.session_up(peer, now));
    }

    pub fn session_down(self: &Arc<Self>, peer: NodeId) {
        self.change(|driver, now| driver.session_down(peer, now));
    }

    /// Handles a message of another replica.
    pub fn received(self: &Arc<Self>, from: NodeId, message: Message) {
        let mut record_bytes = 0;
        let now = self.context.runtime.now();
        if let Message::Records(records) = &message {
            self.ack_sampler.received(now.monotonic, &records.batches);
            let bytes: usize = records.batches.iter().map(|batch| batch.header.size_bytes()).sum();
            record_bytes = bytes as u64;
        }
        let channel = &self.context.channel;
        let path = matches!(message, Message::Progress(_))
            .then(|| (channel.round_trip(from), channel.is_via_store(from, self.id)));
        self.change_at(now, |driver, now| {
            if let Some((round_trip, is_via_store)) = path {
                driver.set_via_store(from, is_via_store);
                if let Some(round_trip) = round_trip {
                    driver.set_round_trip(from, round_trip);
                }
            }
            driver.received(from, message, now);
        });
        if record_bytes > 0 {
            self.add_uncheckpointed(record_bytes);
            self.write();
            if self.ack_sampler.awaits_frame() {
                // An engine that writes synchronously reports no completion.
                let log = self.log.state();
                self.ack_sampler.written(log.written_end);
                self.ack_sampler.durable(log.durable_end);
            }
        }
    }

    /// See [`PartitionDriver::missed_records`].
    pub fn missed_records(self: &Arc<Self>, from: NodeId) {
        self.change(|driver, now| driver.missed_records(from, now));
    }

    /// The in-sync set to request from the controller now; see [`PartitionDriver::next_in_sync_request`].
    pub fn next_in_sync_request(
        self: &Arc<Self>,
        blocked: &BTreeSet<NodeId>,
        may_join: impl Fn(NodeId) -> bool,
    ) -> Option<InSyncRequest> {
        self.change(|driver, now| driver.next_in_sync_request(now, blocked, may_join))
    }

    /// See [`PartitionDriver::next_synced_request`].
    pub fn next_synced_request(self: &Arc<Self>) -> Option<InSyncRequest> {
        self.change(|driver, _| driver.next_synced_request())
    }

    /// The controller has refused the requested in-sync set.
    pub fn in_sync_request_refused(self: &Arc<Self>, request: &InSyncRequest) {
        self.change(|driver, now| driver.in_sync_request_refused(request, now));
    }

    /// The first offsets and the producers of the oldest open transactions, without those that a mirror has copied.
    pub(super) fn open_transactions(&self, count_max: usize) -> Vec<(i64, i64)> {
        let driver = lock(&self.driver);
        let own = driver.producers().transactions().open().filter(|(_, producer)| !is_copied(*producer));
        own.take(count_max).map(|(first, producer)| (first.0, producer.0)).collect()
    }

    /// The aborted transactions with records in this range, for consumers of committed records.
    pub fn aborted(&self, from: Offset, upto: Offset) -> Vec<AbortedTransaction> {
        lock(&self.driver).producers().transactions().aborted.overlapping(from, upto)
    }

    /// Like [`Self::aborted`], for records that were read. Fails if they have been deleted since: their aborts may be unknown now.
    pub fn aborted_of_read(&self, from: Offset, upto: Offset) -> Result<Vec<AbortedTransaction>, WalError> {
        let aborted = self.aborted(from, upto);
        let LogState { start, end, .. } = self.log.state();
        if from < start { Err(WalError::OutOfRange { start, end }) } else { Ok(aborted) }
    }

    /// Processes the log's completions until the queue is empty.
    fn drain(self: &Arc<Self>) {
        while self.drain_once() {}
    }

    /// Returns whether the queue had completions. Later ones start another task.
    fn drain_once(self: &Arc<Self>) -> bool {
        self.completions.scheduled.store(false, Ordering::Release);
        let completions = std::mem::take(&mut *lock(&self.completions.queue));
        if completions.is_empty() {
            return false;
        }
        self.change(|driver, now| completions.into_iter().for_each(|completion| driver.complete(completion, now)));
        true
    }

    fn warn(&self, cause: &(dyn std::error::Error + 'static), what: &str) {
        tracing::warn!(topic = self.topic, partition = self.id.partition, error = cause, "{what}");
    }

    /// Sets the timer for the driver's next deadline.
    fn set_timer(self: &Arc<Self>, deadline: Option<Monotonic>) {
        let Some(at) = deadline else { return };
        self.timer.set(at, || {
            let partition = self.clone();
            let wait = async move {
                partition.context.runtime.sleep_until(at).await;
                partition.timer.fired(at);
                if !partition.is_closed() {
                    let _is_reported = partition.task().call(|| partition.change(|driver, now| driver.tick(now)));
                }
            };
            self.context.runtime.spawn_abortable(wait)
        });
    }

    /// Wakes a fetch request at the partition's next change. Register before reading the state, so that no change is
    /// missed.
    pub fn wake_on_change(&self, poll: &Arc<Notify>) {
        self.watchers.wake_on_change(poll);
    }

    /// Must follow each change of what consumers see: fetch sessions do not read an idle replica again without it.
    pub fn wake_watchers(&self) {
        self.watchers.wake();
    }

    /// Reads whole batches.
    pub fn read(&self, range: ReadRange) -> Pending<Result<Chunk, WalError>> {
        Pending::start(|done| self.log.read(range, done))
    }

    /// The file ranges that hold the requested batches, so that the kernel can send them; `None` if they must be read.
    pub fn in_files(&self, range: ReadRange) -> Option<ChunkInFiles> {
        self.log.in_files(range)
    }

    /// Like [`Self::in_files`], but `None` if one of the batches has no records.
    pub fn records_in_files(&self, range: ReadRange) -> Option<ChunkInFiles> {
        self.log.in_files_without_short_runs(range, EMPTY_BATCH_BYTES + 1)
    }

    /// Drops the replica: it accepts no more records, and fetch requests are woken. Called when the metadata that
    /// removes it has been published, so that requests find the reason there.
    pub fn close(self: &Arc<Self>) {
        self.closed.store(true, Ordering::Release);
        self.change(|driver, now| driver.close(now));
        self.wake_watchers();
    }
}
