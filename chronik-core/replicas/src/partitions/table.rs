//! All replicas on this broker, by log id.
//!
//! The metadata defines the replicas and their roles; [`PartitionTable::assign`] and [`PartitionTable::delete`] apply
//! it. Logs that the metadata does not name are deleted only if their identities prove a committed deletion: see
//! [`identities`].
//!
//! Failed logs, and logs that could not be opened, are reopened automatically: see [`reopening`]. Those of deleted
//! topics stay for some time: see [`soft_deleted`].
//!
//! **Sessions.** Each replica knows all sessions with other nodes from its creation: replicas are added and sessions
//! are reported under the same lock.
//!
//! **Lock order.** `assigning` is held while logs are opened and deleted. Then come `backlog`, which makes it one step to read an
//! assignment and to apply it, `sessions`, `replicas`, and the locks of a replica. The locks of [`Assignments`] and [`OfflineReplicas`]
//! come after these. Those of [`SoftDeletedLogs`] come before those of the engines.

mod assignments;
mod backlog;
mod disks;
mod former_end;
pub mod identities;
mod offline_replicas;
mod offline_reports;
mod open_replicas;
mod opening;
pub mod refused;
pub mod reopening;
mod shortened;
pub mod soft_deleted;
pub mod waits;

pub use self::assignments::Assignments;
pub use self::offline_replicas::OfflineReplicas;
use self::open_replicas::OpenReplicas;
use super::Partition;
use super::future_logs::FutureLogs;
use super::partition::PartitionContext;
use super::redundancy::RedundancyChecker;
use super::stale_copies::StaleCopies;
use super::throttle::Throttling;
use super::totals::Totals;
use crate::engines::{Engines, LogError};
use chronik_core::batch;
use chronik_core::driver::reopening::OfflineUntil;
use chronik_core::driver::{Part, RoleChange};
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset, ProducerId, TopicId};
use chronik_core::metadata::remote::Pointer;
use chronik_core::metadata::second_engine::SecondEngine;
use chronik_core::metadata::undo::UndoState;
use chronik_core::names::TRANSACTION_STATE;
use chronik_core::partition::mirrored::MirroredLog;
use chronik_core::partition::outcomes::Outcomes;
use chronik_core::problems::coordinators::AbortedTransaction;
use chronik_core::replication::Event;
use chronik_core::wal::{EngineError, Survives, WalError};
use chronik_runtime::metrics::TopicMetrics;
use chronik_runtime::{Runtime, lock};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use opening::{Opened, Opening, Terms, open_log};
use soft_deleted::SoftDeletedLogs;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

/// Logs that are opened concurrently: enough to keep a disk busy, and few enough to bound memory during recovery.
const OPENING_MAX: usize = 32;
/// Logs that save their checkpoints concurrently at a stop, so that they share syncs.
const STOPPING_MAX: usize = 256;
/// Time between two messages about the progress. Many large logs take minutes after a crash.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// A replica as the metadata defines it.
#[derive(Clone, Debug)]
pub struct Assignment {
    pub id: LogId,
    pub topic: String,
    /// The name of its storage engine.
    pub storage: String,
    pub second_engine: Option<SecondEngine>,
    pub metrics: Arc<TopicMetrics>,
    pub role_change: RoleChange,
    pub segment_bytes: u64,
    /// Another node is the leader, and this replica is neither in sync nor eligible: a damaged log may be replaced by
    /// an empty one.
    pub is_replaceable: bool,
    /// A missing log is created. Otherwise it is reported by [`OfflineReplicas::missing`].
    pub may_create: bool,
    /// The partition has no other replica.
    pub is_only_copy: bool,
    pub undo_state: UndoState,
    pub outcomes: Arc<Outcomes>,
    pub tier: Option<Pointer>,
    pub mirrored: Option<MirroredLog>,
}

/// Why a partition could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("partition {index} of topic {topic} cannot be opened")]
    Engine { topic: String, index: i32, source: LogError },
    #[error("the log of partition {index} of topic {topic} cannot be read back")]
    Log { topic: String, index: i32, source: WalError },
    #[error("partition {index} of topic {topic}: {what}")]
    NotBatches { topic: String, index: i32, what: batch::NotABatch },
    /// Found after the registration, in which a process reports its losses. The controller still counts this replica as
    /// complete.
    #[error("the log of partition {index} of topic {topic} was reopened without records that had been committed")]
    Lost { topic: String, index: i32 },
    /// The log was not to be created ([`Assignment::may_create`]).
    #[error("partition {index} of topic {topic} is assigned to this broker, but its log is missing")]
    Missing { topic: String, index: i32 },
}

impl OpenError {
    /// Whether the log is damaged or not the replica's, so that a retry will not help.
    fn is_damage(&self) -> bool {
        matches!(
            self,
            Self::Engine { source: LogError::Engine(EngineError::Corrupt { .. }), .. }
                | Self::Engine { source: LogError::Stray { .. } | LogError::Removed | LogError::Incomplete { .. }, .. }
                | Self::Log { source: WalError::Corrupt { .. }, .. }
                | Self::NotBatches { .. }
                | Self::Lost { .. }
        )
    }
}

/// The replicas of one broker.
pub struct PartitionTable {
    engines: Arc<Engines>,
    pub future_logs: Arc<FutureLogs>,
    pub soft_deleted: SoftDeletedLogs,
    pub redundancy_checker: Arc<RedundancyChecker>,
    pub(super) stale_copies: Arc<StaleCopies>,
    pub quarantine: super::quarantine::KnownQuarantinedLogs,
    context: PartitionContext,
    replicas: RwLock<OpenReplicas>,
    pub assignments: Assignments,
    pub offline_replicas: OfflineReplicas,
    backlog: Mutex<backlog::Backlog>,
    backlog_ended: tokio::sync::Notify,
    claim_ended: tokio::sync::Notify,
    /// Held while logs are opened and deleted, so that no log is opened twice.
    assigning: tokio::sync::Mutex<()>,
    /// [`Self::assign_within`] has returned, and continues in the background.
    is_checking: AtomicBool,
    /// No further log is opened.
    is_stopping: AtomicBool,
    /// See [`Self::end_fetch_waits`].
    may_fetches_wait: AtomicBool,
    /// Other nodes and the broker epochs of their sessions.
    sessions: Mutex<BTreeMap<NodeId, Offset>>,
}

impl PartitionTable {
    pub fn new(engines: Arc<Engines>, context: PartitionContext) -> Self {
        engines.runtime.get_or_init(|| context.runtime.clone());
        context.totals.engines.get_or_init(|| Arc::downgrade(&engines));
        let redundancy_checker =
            Arc::new(RedundancyChecker::new(engines.clone(), context.runtime.clone(), context.totals.clone()));
        let stale_copies = StaleCopies::new(
            engines.clone(),
            context.runtime.clone(),
            context.totals.clone(),
            redundancy_checker.clone(),
        );
        Self {
            future_logs: FutureLogs::new(engines.clone(), context.runtime.clone(), stale_copies.clone()),
            redundancy_checker,
            stale_copies,
            quarantine: Default::default(),
            engines,
            soft_deleted: SoftDeletedLogs::default(),
            offline_replicas: OfflineReplicas::new(context.runtime.clone()),
            context,
            replicas: RwLock::default(),
            assignments: Assignments::default(),
            backlog: Mutex::default(),
            backlog_ended: tokio::sync::Notify::new(),
            claim_ended: tokio::sync::Notify::new(),
            assigning: tokio::sync::Mutex::default(),
            is_checking: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            may_fetches_wait: AtomicBool::new(true),
            sessions: Mutex::default(),
        }
    }

    pub fn runtime(&self) -> &Runtime {
        &self.context.runtime
    }

    pub fn rack_traffic(&self) -> &chronik_runtime::metrics::racks::RackTraffic {
        &self.context.totals.racks
    }

    pub fn engines(&self) -> &Arc<Engines> {
        &self.engines
    }

    pub fn get(&self, topic: TopicId, partition: i32) -> Option<Arc<Partition>> {
        self.replicas.read().unwrap_or_else(PoisonError::into_inner).get(&LogId { topic, partition }).cloned()
    }

    /// Whether the replica is assigned, and its records may outlive this process.
    pub(super) fn is_persistent(&self, id: LogId) -> bool {
        let is_volatile =
            |engine: &str| self.engines.registry.stored(engine).is_some_and(|it| it.survives == Survives::Nothing);
        self.assignments.with(id, |it| it.second_engine.is_some() || !is_volatile(&it.storage)) == Some(true)
    }

    /// Whether replicas on this broker are being opened, lack committed records, or send records to replicas that are not
    /// in sync. Looks at all replicas.
    pub fn is_catching_up(&self) -> bool {
        self.assigning.try_lock().is_err() || self.all().iter().any(|partition| partition.is_catching_up())
    }

    /// The number of logs that [`Self::assign_within`] has yet to check in the background. `None` if it has ended.
    pub fn unchecked(&self) -> Option<usize> {
        self.is_checking.load(Ordering::Relaxed).then(|| {
            let (open, failed) = (self.len(), self.offline_replicas.unopened().len());
            self.assignments.len().saturating_sub(open + failed)
        })
    }

    /// The rate limits of throttled replicas.
    pub fn throttling(&self) -> &Throttling {
        &self.context.throttling
    }

    pub fn channel(&self) -> &dyn chronik_core::replication::ReplicationChannel {
        &*self.context.channel
    }

    pub fn totals(&self) -> &Totals {
        &self.context.totals
    }

    /// All replicas, ordered by id.
    pub fn all(&self) -> Vec<Arc<Partition>> {
        self.replicas.read().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    pub fn len(&self) -> usize {
        self.replicas.read().unwrap_or_else(PoisonError::into_inner).len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Like [`Self::assign`], but logs the failures, and returns after `wait` if there are more logs than are opened at a
    /// time. Each of the remaining replicas is then served as soon as its log is checked.
    pub async fn assign_within(self: &Arc<Self>, assignments: Vec<Assignment>, wait: Option<Duration>) {
        let (table, wait) = (self.clone(), wait.filter(|_| assignments.len() > OPENING_MAX));
        let mut assigning = Box::pin(async move { backlog::report(table.assign(assignments).await) });
        let Some(wait) = wait else { return assigning.await };
        if self.runtime().timeout(wait, &mut assigning).await.is_err() {
            self.is_checking.store(true, Ordering::Relaxed);
            let (table, logs) = (self.clone(), self.unchecked());
            tracing::info!(logs, "some logs are still being checked; their partitions are served one after the other");
            self.runtime().spawn(async move {
                assigning.await;
                table.is_checking.store(false, Ordering::Relaxed);
                tracing::info!("the check of the logs has ended");
            });
        }
    }

    /// Opens these logs, a few at a time. The caller holds `assigning`, and has claimed them.
    async fn open(&self, mut waiting: Vec<(Assignment, Opening)>) -> Vec<OpenError> {
        let mut opening = FuturesUnordered::new();
        let mut failures = Vec::new();
        let all = waiting.len();
        let mut next_message = self.context.runtime.monotonic() + PROGRESS_EVERY;
        loop {
            if self.is_stopping.load(Ordering::Relaxed) {
                waiting.clear();
            }
            while opening.len() < OPENING_MAX
                && let Some((mut wanted, how)) = waiting.pop()
            {
                wanted.may_create &= !self.offline_replicas.may_hide_loss(&wanted);
                wanted.is_replaceable &= !self.totals().damage.holds(wanted.id);
                let (id, engines) = (wanted.id, self.engines.clone());
                let terms = Terms {
                    may_lack_records: self.may_lack_records(&wanted),
                    awaits_repair: self.totals().damage.would_hold(id),
                    has_intact_leader: self.has_intact_leader(&wanted),
                    reason: self.reason_to_set_aside(&wanted),
                    is_stale: self.get(id.topic, id.partition).is_some_and(|partition| partition.health.is_stale()),
                };
                if let Opening::Replace = how {
                    if !terms.has_intact_leader {
                        continue;
                    }
                    self.remove(id);
                }
                let (soft_deleted, now) = (self.soft_deleted.get(id), self.context.runtime.wall());
                let known_end = self.known_end(id);
                let open = async move {
                    known_end.reach(open_log(engines, wanted, how, soft_deleted, terms, now).await?, now).await
                };
                opening.push(self.context.runtime.spawn_with_result(async move { (id, open.await) }));
            }
            let now = self.context.runtime.monotonic();
            if now >= next_message {
                next_message = now + PROGRESS_EVERY;
                let done = all - waiting.len() - opening.len();
                tracing::info!("opening the logs of partitions: {done} of {all} are done");
            }
            match opening.next().await {
                None => return failures,
                Some(Ok((id, Ok(opened)))) => self.add_opened(id, opened),
                Some(Ok((id, Err(missing @ OpenError::Missing { .. }))))
                    if self.get(id.topic, id.partition).is_none() && !self.offline_replicas.awaits_engine(id) =>
                {
                    self.report_missing(id, &missing);
                    self.offline_replicas.add_missing(id);
                }
                Some(Ok((id, Err(failure)))) => {
                    self.record_failure(id, &failure);
                    failures.push(failure);
                }
                // The task's own message has been printed.
                Some(Err(_)) => panic!("a task that opens a log has panicked"),
            }
        }
    }

    /// Logs a warning, unless the start finds a replica whose log this data directory has never had.
    fn report_missing(&self, id: LogId, missing: &OpenError) {
        let at_start = self.assignments.get(id).filter(|wanted| !wanted.may_create).map(|it| it.topic);
        match at_start {
            Some(topic) if !self.engines.created.contains(id) => {
                tracing::info!(topic, partition = id.partition, "this replica is new on this node, and gets a log");
            }
            _ => tracing::warn!("{missing}"),
        }
    }

    /// Adds the transactions that the lost end of an only copy has aborted to the status.
    fn report_aborted(&self, wanted: &Assignment, all: &[(Offset, ProducerId)]) {
        let report = |(first, producer): &(Offset, ProducerId)| AbortedTransaction {
            topic: wanted.topic.clone(),
            partition: wanted.id.partition,
            producer: producer.0,
            first: first.0,
        };
        let (all, totals, engines) = (Vec::from_iter(all.iter().map(report)), &self.context.totals, &self.engines);
        if !all.is_empty() {
            let (totals, engines) = (totals.clone(), engines.clone());
            self.runtime().spawn(async move { totals.aborted.add(&engines, all).await });
        }
    }

    pub(super) fn node(&self) -> NodeId {
        self.context.node
    }

    /// Adds a replica with its opened log, and closes the replica whose log had failed.
    fn add_opened(&self, id: LogId, opened: Opened) {
        let Opened { wanted, log, mut recovered, replayed_bytes, skipped, mut offline_until, lost, former_end, .. } =
            opened;
        lock(&self.totals().lost_records).extend(lost.map(|lost| (id, lost)));
        if self.offline_replicas.is_refilling(id) {
            // The leader may still expect the records of the log on the offline disk.
            offline_until = Some(OfflineUntil::Attached);
        }
        self.totals().watermarks.apply(id, &mut recovered);
        self.report_aborted(&wanted, &opened.aborted);
        let has_lost = self.engines.absent.take_replacement(id)
            || recovered.is_damaged()
            || recovered.log.end < opened.confirmed_end;
        // A log that reaches its former end aborts its open transactions itself.
        let has_open = former_end.is_none() && recovered.checkpoint.producers.transactions().any_open();
        if has_lost
            && (has_open || wanted.topic == TRANSACTION_STATE)
            && let Some((_, image)) = self.engines.owner.metadata()
        {
            self.add_unrecorded_loss(id, &image);
        }
        if matches!(offline_until, Some(OfflineUntil::Attached)) && !opened.replaces_stale {
            self.record_refill(&wanted, recovered.log.end);
        }
        skipped.into_iter().for_each(|offset| self.totals().damage.report(id, offset, true));
        self.offline_replicas.forget(id);
        former_end.into_iter().for_each(|end| self.offline_replicas.add_former_end(id, end));
        self.soft_deleted.forget(id);
        if recovered.is_damaged() {
            tracing::error!(
                topic = wanted.topic,
                partition = wanted.id.partition,
                "the log was reopened without records that had been committed"
            );
            self.offline_replicas.add_damaged(wanted.id);
        }
        let mut backlog = lock(&self.backlog);
        let sessions = lock(&self.sessions);
        let Assignment { topic, storage, metrics, role_change, .. } = wanted.clone();
        let role_change = self.unless_promoted(id, role_change);
        let known = sessions.keys().copied().collect();
        let context = self.context.clone();
        // The lock is held until the replica is in the map, since a follower contacts its leader immediately and the
        // response must find it.
        let mut replicas = self.replicas.write().unwrap_or_else(PoisonError::into_inner);
        let topic = (topic, storage, metrics);
        let partition = Partition::open(id, topic, log, recovered, role_change, known, context);
        partition.add_uncheckpointed(replayed_bytes);
        partition.set_undo_state(wanted.undo_state, wanted.outcomes.clone());
        partition.set_tier(wanted.tier);
        partition.set_mirrored(wanted.mirrored);
        partition.record_missing_segments(wanted.is_only_copy);
        offline_until.into_iter().for_each(|until| partition.stay_offline(until));
        let previous = replicas.insert(id, partition.clone());
        drop(replicas);
        drop(sessions);
        partition.listed.list_watermark();
        partition.end_after_restore();
        self.future_logs.assign(&wanted, &partition);
        self.catch_up(&mut backlog, &partition, &wanted);
        drop(backlog);
        if let Some(previous) = previous {
            previous.close();
        }
    }

    /// Whether a log that lacks committed records may be opened as it is: the loss will be or has been reported to the
    /// controller, or no other replica has more records. Otherwise, a log that could not be opened before the
    /// registration, but can be now, would stay in the in-sync set without its lost records.
    fn may_lack_records(&self, wanted: &Assignment) -> bool {
        let is_idle = wanted.role_change.epoch < LeaderEpoch(0);
        let is_alone =
            matches!(&wanted.role_change.part, Part::Lead { membership, .. } if membership.in_sync.len() <= 1);
        is_idle || is_alone || self.engines.absent.is_given_up(wanted.id) || self.offline_replicas.is_damaged(wanted.id)
    }

    /// Handles an event of the replication channel.
    pub fn handle(&self, event: Event) {
        let Some(event) = self.context.channel.intercept(event) else { return };
        match event {
            Event::Message { from, log, message } => {
                if let Some(partition) = self.get(log.topic, log.partition) {
                    partition.received(from, message);
                } else if let chronik_core::replication::Message::Attach(attach) = message {
                    // The sender's metadata is newer or older than this broker's. It retries.
                    let answer = chronik_core::replication::Attached::NotYet { epoch: attach.epoch };
                    self.context.channel.send(from, log, chronik_core::replication::Message::Attached(answer));
                }
            }
            Event::Up { peer, broker_epoch } => {
                let mut sessions = lock(&self.sessions);
                sessions.insert(peer, broker_epoch);
                self.all().iter().for_each(|partition| partition.session_up(peer));
            }
            Event::Down { peer } => {
                let mut sessions = lock(&self.sessions);
                sessions.remove(&peer);
                self.all().iter().for_each(|partition| partition.session_down(peer));
            }
        }
    }

    /// Lets these logs get new checkpoints. Otherwise the next start would report their losses again.
    pub fn losses_are_reported(&self) {
        self.offline_replicas
            .damaged()
            .iter()
            .filter_map(|id| self.get(id.topic, id.partition))
            .for_each(|it| it.add_uncheckpointed(1));
    }

    /// Damaged logs, and logs that cannot be opened for another reason that a retry does not remove.
    pub fn unusable(&self) -> Vec<LogId> {
        let mut unusable = self.offline_replicas.unusable();
        unusable.extend(
            self.all().iter().filter(|partition| partition.health.is_damaged()).map(|partition| partition.id()),
        );
        unusable
    }

    /// Logs that have failed or could not be opened, ordered by id. The controller uses them to choose leaders.
    pub fn offline(&self) -> Vec<LogId> {
        let mut offline = BTreeSet::from_iter(self.offline_replicas.unopened());
        offline.extend(
            self.may_be_offline().iter().filter(|partition| partition.is_offline()).map(|partition| partition.id()),
        );
        offline.into_iter().collect()
    }

    /// Whether no record of the replica can be read or written. A log that has only failed still serves reads.
    pub fn has_no_log(&self, id: LogId) -> bool {
        match self.get(id.topic, id.partition) {
            Some(partition) => partition.listed.may_be_offline() && self.engines.waits_for_disk(id),
            None => self.offline_replicas.is_unopened(id),
        }
    }

    /// Replicas whose log has failed, or that are still offline after their log was reopened.
    fn may_be_offline(&self) -> Vec<Arc<Partition>> {
        self.listed(&self.totals().offline, |it| it.listed.may_be_offline())
    }

    /// The broker epoch of the session with a node, if there is one.
    pub fn session(&self, peer: NodeId) -> Option<Offset> {
        lock(&self.sessions).get(&peer).copied()
    }

    fn unassign(&self, id: LogId) {
        self.assignments.remove(id);
        self.offline_replicas.forget(id);
        self.future_logs.forget(id);
        self.totals().refusing.remove(id);
        self.totals().hiding.remove(id);
        self.totals().watermarks.forget(id);
        lock(&self.totals().lost_records).remove(&id);
        self.totals().damage.forget(id);
    }

    fn remove(&self, id: LogId) {
        let gone = self.replicas.write().unwrap_or_else(PoisonError::into_inner).remove(&id);
        if let Some(partition) = gone {
            partition.close();
        }
    }

    /// Lets all fetch requests answer at once. A stopping broker accepts no connections while it waits for their responses.
    pub fn end_fetch_waits(&self) {
        self.may_fetches_wait.store(false, Ordering::Release);
        self.all().iter().for_each(|partition| partition.wake_watchers());
    }

    /// Begin to watch the replicas first, so that [`Self::end_fetch_waits`] is not missed.
    pub fn may_fetches_wait(&self) -> bool {
        self.may_fetches_wait.load(Ordering::Acquire)
    }

    /// Saves checkpoints, which shorten the recovery at the next start, and closes the engines.
    pub fn shut_down(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        Box::pin(async move {
            // Logs that are being opened must not be changed after the engines have closed.
            self.is_stopping.store(true, Ordering::Relaxed);
            let _guard = self.assigning.lock().await;
            self.future_logs.forget_all();
            // The next start would keep those that have no identities yet.
            self.delete_next(usize::MAX).await;
            self.write_identities(self.engines.needing_identity(0), STOPPING_MAX).await;
            let save = |partition: Arc<Partition>| async move {
                if partition.checkpointer.uncheckpointed_bytes() > 0
                    && let Err(failure) = partition.save_checkpoint().await
                {
                    // The log is synced and closed below. Without a checkpoint, the next start only takes longer.
                    tracing::warn!(
                        topic = partition.topic(),
                        partition = partition.index(),
                        error = &failure as &dyn std::error::Error,
                        "no checkpoint was saved"
                    );
                }
            };
            futures_util::stream::iter(self.all()).for_each_concurrent(STOPPING_MAX, save).await;
            self.store_last_watermarks().await;
            self.engines.close().await
        })
    }
}
