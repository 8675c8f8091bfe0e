//! Runs one coordinator.
//!
//! The records of the coordinator are appended under its lock, in the order of its effects, and written after the lock
//! is released. One task for each shard waits for the appends in the same order, and informs the coordinator when each
//! is committed; it then sends the replies. Concurrent commits share one sync.
//!
//! **Refused records.** If the partition refuses records because the disk is full or there are too few in-sync
//! replicas, the error is sent after [`REFUSED_PAUSE`], since many clients retry without a pause.
//!
//! **Appends with an unknown result.** An append fails if too few replicas stay in sync, and the coordinator undoes its changes.
//! But the records stay in the log, and are committed when the replicas return. Later records that are based on the undone
//! state would contradict them. So a shard with dependent records appends nothing more, and is replaced by a newly loaded one when
//! the whole log is committed. Until then it answers requests that change nothing, but gives no assignments in the
//! groups whose changes it has undone.
//!
//! **Why a lock.** Most commands are heartbeats and commits, which take about a microsecond. Passing each to a task
//! would cost the connection two context switches. Nothing is awaited under the lock. It may be taken before a
//! partition's lock, but not after.

use super::Kind;
use super::loading::{self, LoadError};
use chronik_core::batch::{Builder, CheckedBatch, RecordOut};
use chronik_core::coordinator::journal::APPEND_BYTES_MAX;
use chronik_core::coordinator::{Effect, RawRecord, StateMachine, WriteTransaction};
use chronik_core::driver::AppendError;
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::partition::leader::{self, Acks};
use chronik_core::partition::producers::MarkerRequest;
use chronik_core::partition::verification::VerificationToken;
use chronik_core::time::{Monotonic, Now};
use chronik_core::wal::WalError;
use chronik_replicas::partitions::Partition;
use chronik_replicas::partitions::partition::{AckReceiver, AppendOptions};
use chronik_runtime::lock;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// The pause before another attempt to load a partition. It starts at the first value and doubles up to the second: a
/// disk error may be short, or last until it is repaired.
const LOAD_PAUSE_FIRST: Duration = Duration::from_millis(500);
const LOAD_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Shorter than the time in which a disk usually gets free space or replicas become in-sync again, and much shorter
/// than request timeouts and the minimum session timeout (6 seconds by default).
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

/// A coordinator and its partition.
pub struct Shard<K: Kind> {
    own: Weak<Self>,
    partition: Arc<Partition>,
    /// The leader epoch for which the records were loaded. In a later one, another coordinator continues.
    epoch: LeaderEpoch,
    kind: Arc<K>,
    /// Changed under the lock of `state`.
    loaded: AtomicBool,
    state: Mutex<State<K::Machine>>,
    /// Wakes the task after a new append or an earlier deadline.
    changed: Notify,
}

struct State<M> {
    coordinator: M,
    /// Pending appends, in order.
    awaiting: VecDeque<Appended>,
    /// Writes that the partition has refused, in order. Until the coordinator has processed them, further writes are
    /// refused as well, since they may depend on these.
    refused: Vec<u64>,
    /// When the refused writes are reported to the coordinator.
    refused_until: Monotonic,
    /// The offset up to which the log is to be trimmed.
    trim: Option<Offset>,
    /// The log may have records that the coordinator has undone. All further writes are refused.
    is_outdated: bool,
}

/// A pending append: its ticket in the coordinator, its offset, and the receiver of its result.
struct Appended {
    ticket: u64,
    at: Offset,
    ack: Option<AckReceiver>,
}

/// What is appended to the partition.
enum Append {
    Batch(CheckedBatch, Option<VerificationToken>),
    Marker(MarkerRequest),
    /// A batch that replication could not send. Followers would never get past it.
    TooLarge,
}

fn build(mut builder: Builder, records: &[RawRecord], verified: Option<VerificationToken>) -> Append {
    for (key, value) in records {
        if builder.size_bytes() + key.len() + value.as_ref().map_or(0, |value| value.len()) > APPEND_BYTES_MAX {
            return Append::TooLarge;
        }
        builder.push(&RecordOut { key: Some(key), value: value.as_deref(), ..RecordOut::default() });
    }
    Append::Batch(CheckedBatch::trusted(builder.build()), verified)
}

/// The event that the task has waited for.
enum Event {
    Stored(bool),
    /// The pause after a refused write has passed.
    Refused,
    Trimmed(bool),
    /// A change, or a deadline.
    Look,
}

impl<K: Kind> Shard<K> {
    pub fn new(partition: Arc<Partition>, epoch: LeaderEpoch, kind: Arc<K>) -> Arc<Self> {
        Arc::new_cyclic(|own| Self {
            own: own.clone(),
            partition,
            epoch,
            loaded: AtomicBool::new(false),
            state: Mutex::new(State {
                coordinator: kind.machine(),
                awaiting: VecDeque::new(),
                refused: Vec::new(),
                refused_until: Monotonic::default(),
                trim: None,
                is_outdated: false,
            }),
            changed: Notify::new(),
            kind,
        })
    }

    /// The partition that stores the coordinator's records.
    pub fn partition(&self) -> &Arc<Partition> {
        &self.partition
    }

    pub fn kind(&self) -> &K {
        &self.kind
    }

    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Whether the records have been loaded.
    pub fn is_loaded(&self) -> bool {
        self.loaded.load(Ordering::Acquire)
    }

    fn lock(&self) -> MutexGuard<'_, State<K::Machine>> {
        lock(&self.state)
    }

    /// Reads the state under the lock: keep it short.
    pub fn read<R>(&self, look: impl FnOnce(&K::Machine) -> R) -> R {
        look(&self.lock().coordinator)
    }

    /// Runs a command on the coordinator and carries out its effects.
    pub fn with<R>(&self, command: impl FnOnce(&mut K::Machine, Now) -> R) -> R {
        self.with_state(|state, now| command(&mut state.coordinator, now))
    }

    fn with_state<R>(&self, change: impl FnOnce(&mut State<K::Machine>, Now) -> R) -> R {
        let now = self.partition.runtime().now();
        let mut actions = Vec::new();
        let (result, appended) = {
            let mut state = self.lock();
            let before = state.coordinator.deadline();
            let result = change(&mut state, now);
            let appended = self.run_effects(&mut state, &mut actions, now);
            let earlier = state.coordinator.deadline().is_some_and(|at| before.is_none_or(|before| at < before));
            if appended || earlier {
                self.changed.notify_one();
            }
            (result, appended)
        };
        if appended {
            self.partition.write();
        }
        if !actions.is_empty()
            && let Some(own) = self.own.upgrade()
        {
            actions.into_iter().for_each(|action| self.kind.act(&own, action));
        }
        result
    }

    /// Runs a command with an asynchronous reply. If the coordinator stops, the receiver fails only after the last
    /// reference to this shard was dropped, so drop yours before you wait.
    pub fn request(
        &self,
        command: impl FnOnce(&mut K::Machine, Now, oneshot::Sender<K::Reply>),
    ) -> oneshot::Receiver<K::Reply> {
        let (key, answer) = oneshot::channel();
        self.with(|coordinator, now| command(coordinator, now, key));
        answer
    }

    /// Like [`Shard::with`], but only if the records have been loaded.
    pub fn if_loaded<R>(&self, command: impl FnOnce(&mut K::Machine, Now) -> R) -> Option<R> {
        self.with(|coordinator, now| self.is_loaded().then(|| command(coordinator, now)))
    }

    /// Sends replies and appends records, in order. Returns whether the task has something new to wait for.
    fn run_effects(
        &self,
        state: &mut State<K::Machine>,
        actions: &mut Vec<<K::Machine as StateMachine>::Action>,
        now: Now,
    ) -> bool {
        let mut active = false;
        while let Some(effect) = state.coordinator.poll_effect() {
            match effect {
                // The client may have disconnected.
                Effect::Reply { key, reply } => drop(key.send(reply)),
                Effect::Write { ticket, records } => {
                    self.append(state, ticket, build(Builder::new(now.wall), &records, None), now);
                    active = true;
                }
                Effect::WriteInTransaction { ticket, transaction, records } => {
                    let WriteTransaction { producer, epoch, verified } = transaction;
                    let batch = build(Builder::new(now.wall).in_transaction(producer, epoch), &records, verified);
                    self.append(state, ticket, batch, now);
                    active = true;
                }
                Effect::WriteMarker { ticket, request } => {
                    self.append(state, ticket, Append::Marker(request), now);
                    active = true;
                }
                Effect::Act(action) => actions.push(action),
                Effect::Trim { upto } => {
                    state.trim = Some(upto);
                    active = true;
                }
            }
        }
        active
    }

    /// Appends records to the log, unless earlier ones were refused.
    fn append(&self, state: &mut State<K::Machine>, ticket: u64, what: Append, now: Now) {
        let is_refusing = !state.refused.is_empty();
        if !is_refusing && state.is_outdated {
            state.refused_until = now.monotonic + REFUSED_PAUSE;
        } else if !is_refusing {
            let appended = match what {
                Append::Batch(batch, verified) => {
                    let options = AppendOptions { verified, epoch: Some(self.epoch), ..Acks::All.into() };
                    self.partition.append(batch, options, now)
                }
                Append::Marker(request) => self.partition.append_marker(&request, Some(self.epoch), now),
                Append::TooLarge => {
                    let partition = self.partition.index();
                    tracing::warn!(
                        partition,
                        "records of {} cannot be stored: they exceed {APPEND_BYTES_MAX} bytes",
                        K::WHAT
                    );
                    state.refused_until = now.monotonic + REFUSED_PAUSE;
                    return state.refused.push(ticket);
                }
            };
            match appended {
                Ok((info, ack)) => {
                    return state.awaiting.push_back(Appended { ticket, at: info.base_offset, ack });
                }
                Err(AppendError::Leader(leader::Refused::Producer(why))) => {
                    return state.coordinator.refused(ticket, why, now);
                }
                Err(refused) => {
                    let partition = self.partition.index();
                    tracing::warn!(partition, %refused, "records of {} cannot be stored", K::WHAT);
                }
            }
            state.refused_until = now.monotonic + REFUSED_PAUSE;
        }
        state.refused.push(ticket);
    }

    /// Loads the records, and retries until that succeeds. The task is aborted if another broker becomes the leader.
    async fn load(&self) {
        if self.partition.has_unrecorded_loss() {
            // The record of the loss begins another leader epoch, which has another shard.
            std::future::pending::<()>().await;
        }
        let mut pause = LOAD_PAUSE_FIRST;
        loop {
            let repaired = self.partition.health.damage_list().was_repaired.notified();
            let with = |replay: &mut dyn FnMut(&mut K::Machine)| replay(&mut self.lock().coordinator);
            let Err(failure) = loading::load(&self.partition, with).await else { return };
            tracing::error!(
                partition = self.partition.index(),
                error = &failure as &dyn std::error::Error,
                again_in_ms = pause.as_millis() as u64,
                "{} cannot be loaded: they are unavailable until a retry succeeds or another replica leads",
                K::WHAT
            );
            if let LoadError::Log(WalError::Corrupt { offset }) = failure {
                self.partition.found_damaged(offset);
            }
            let _repaired_or_late = self.partition.runtime().timeout(pause, repaired).await;
            pause = (2 * pause).min(LOAD_PAUSE_MAX);
            // Start with an empty coordinator, since a part of the log was already replayed.
            self.lock().coordinator = self.kind.machine();
        }
    }

    /// Loads the records, then handles commits and deadlines. Returns a new shard when this one is outdated and its log can be
    /// loaded again.
    pub async fn run(self: Arc<Self>) -> Arc<Self> {
        self.load().await;
        self.with(|coordinator, now| {
            self.kind.loaded(coordinator, now);
            self.loaded.store(true, Ordering::Release);
        });
        let mut storing: Option<Appended> = None;
        let mut trimming: Option<Pin<Box<dyn Future<Output = bool> + Send + '_>>> = None;
        let mut can_load = std::pin::pin!(async {
            if loading::all_committed(&self.partition).await.is_err() {
                // The log is opened again in another leader epoch, which has another shard.
                std::future::pending::<()>().await;
            }
        });
        loop {
            let (deadline, refused_until, is_outdated) = {
                let mut state = self.lock();
                storing = storing.or_else(|| state.awaiting.pop_front());
                if trimming.is_none() {
                    trimming = state.trim.take().map(|upto| Box::pin(self.trim(upto)) as _);
                }
                let reports_refused = storing.is_none() && !state.refused.is_empty();
                (state.coordinator.deadline(), reports_refused.then_some(state.refused_until), state.is_outdated)
            };
            let stored = async {
                match storing.as_mut().map(|appended| appended.ack.as_mut()) {
                    Some(Some(ack)) => matches!(ack.await, Ok(Ok(()))),
                    Some(None) => true,
                    None => std::future::pending().await,
                }
            };
            let trimmed = async {
                match &mut trimming {
                    Some(trimming) => trimming.await,
                    None => std::future::pending().await,
                }
            };
            let runtime = self.partition.runtime();
            let time = |at: Option<Monotonic>| async move {
                match at {
                    Some(at) => runtime.sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            let event = tokio::select! {
                biased;
                stored = stored => Event::Stored(stored),
                trimmed = trimmed => Event::Trimmed(trimmed),
                () = &mut can_load, if is_outdated => return Self::new(self.partition.clone(), self.epoch, self.kind.clone()),
                () = self.changed.notified() => Event::Look,
                () = time(refused_until) => Event::Refused,
                () = time(deadline) => Event::Look,
            };
            match event {
                Event::Stored(stored) => {
                    if let Some(Appended { ticket, at, .. }) = storing.take() {
                        self.with_state(|state, now| {
                            state.is_outdated |= !stored && K::HAS_DEPENDENT_RECORDS;
                            match stored && !state.is_outdated {
                                true => state.coordinator.committed(ticket, at, now),
                                false => state.coordinator.unconfirmed(ticket, now),
                            }
                        });
                    }
                }
                Event::Refused => self.with_state(|state, now| {
                    // Report all refused writes together. Later requests write again, and may succeed.
                    let refused = std::mem::take(&mut state.refused);
                    refused.into_iter().for_each(|ticket| state.coordinator.failed(ticket, now));
                }),
                Event::Trimmed(dropped) => {
                    trimming = None;
                    self.with(|coordinator, _| coordinator.trimmed(dropped));
                }
                Event::Look => {}
            }
            self.tick();
        }
    }

    /// Refuses all further writes, since the state may be wrong after a panic. Returns a shard that is not loaded yet.
    pub(super) fn abandon(self: Arc<Self>) -> Arc<Self> {
        self.lock().is_outdated = true;
        Self::new(self.partition.clone(), self.epoch, self.kind.clone())
    }

    fn tick(&self) {
        let due = self.read(StateMachine::deadline).is_some_and(|at| at <= self.partition.runtime().monotonic());
        if due {
            self.with(|coordinator, now| coordinator.tick(now));
        }
    }

    /// Trims the log. Returns whether that succeeded.
    async fn trim(&self, upto: Offset) -> bool {
        match self.partition.trim(upto).await {
            Ok(_) => true,
            Err(failure) => {
                tracing::warn!(
                    partition = self.partition.index(),
                    error = &failure as &dyn std::error::Error,
                    "failed to trim the log of {} after a snapshot",
                    K::WHAT
                );
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use chronik_core::time::Timestamp;

    #[test]
    fn a_batch_that_replication_cannot_send_is_not_built() {
        let with = |bytes| build(Builder::new(Timestamp(0)), &[(Bytes::new(), Some(vec![0; bytes].into()))], None);
        assert!(matches!(with(1 << 20), Append::Batch(..)) && matches!(with(APPEND_BYTES_MAX), Append::TooLarge));
    }
}
