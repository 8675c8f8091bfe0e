//! The disk of each replica.
//!
//! **Invariant.** Only a log on a disk that the durable list names for the replica is ever served. Any other log of the replica is
//! a *former* one. So a returning disk cannot bring back a log that another one has replaced, whichever disks are missing.
//!
//! | Change | Step | A crash leaves |
//! |---|---|---|
//! | a new log | 1. The list names its disk | A missing log, as on a node with one disk |
//! | | 2. The log is created | The log |
//! | a refill | 1. The replica leaves the in-sync and eligible sets | The first log. Nothing depends on it |
//! | | 2. The list names only the new disk | A missing or incomplete log. The first one is a former log |
//! | | 3. The replica is in sync, and the former log is deleted or quarantined | The new log, and perhaps the former one |
//! | a move | 1. The serving log gets the copy role `serves` | That log |
//! | | 2. The list names both disks | That log, even if the other disk is missing |
//! | | 3. The copy and the handover (`copies::role`) | The copy roles decide. `hands-over` needs both disks |
//! | | 4. The first log is deleted, or its disk is offline | The new log, with the copy role `serves` |
//! | | 5. The list names only the new disk | The same |
//!
//! A move from a full disk skips step 1, and ends with a [`super::takeover`].

use super::state::{Disk, State};
use crate::engines::copies::Copies;
use crate::engines::disks::DiskManager;
use crate::engines::logs::{Found, Replica, Unsynced};
use crate::engines::state_files::DISKS;
use crate::engines::{Engines, LogError};
use chronik_core::copies::LogLocation;
use chronik_core::disks::Number;
use chronik_core::ids::{LogId, Offset, TopicId};
use chronik_core::metadata::engines::BUILT_IN;
use chronik_core::partition::parts::is_checkpoint_log;
use chronik_core::time::Monotonic;
use chronik_core::wal::{Cause, EngineError, OpenOptions, WalError};
use chronik_runtime::lock;

const NO_DISK: &str = "no disk of this node that takes replicas is online";

/// The data directory has other logs, too.
pub(super) fn is_of_replica(id: LogId) -> bool {
    id.topic != TopicId::METADATA && !is_checkpoint_log(id)
}

impl State {
    /// Records the former logs among those of a disk that goes online, and returns the others.
    pub(super) fn sort_logs(&mut self, number: Number, logs: &[LogId]) -> Vec<LogId> {
        let logs = logs.iter().copied().filter(|id| is_of_replica(*id));
        let (named, former): (Vec<_>, Vec<_>) = logs.partition(|id| self.locations.disks(*id).contains(&number));
        self.former.extend(former.into_iter().map(|id| (id, number)));
        named
    }
}

impl DiskManager {
    /// The locations in which an engine may have a log of the replica.
    pub(in crate::engines) fn locations_in(&self, engine: &str, id: LogId) -> Vec<LogLocation> {
        match self.state().filter(|_| engine == BUILT_IN) {
            Some(state) => state.locations.disks(id).iter().copied().map(LogLocation::Disk).collect(),
            None => vec![LogLocation::of_engine(engine)],
        }
    }

    /// Whether a log of the replica is on a disk that is offline or was given up. It may be the one with its records.
    pub(crate) fn lacks_disk(&self, id: LogId) -> bool {
        self.state().is_some_and(|state| state.locations.disks(id).iter().any(|number| !state.is_online(*number)))
    }

    /// The location to which the replica moves.
    pub(crate) fn move_target(&self, id: LogId) -> Option<LogLocation> {
        self.state()?.moves.get(&id).map(|running| LogLocation::Disk(running.to))
    }

    pub(crate) fn record_failed_move(&self, id: LogId, why: &str) {
        if let Some(running) = self.state().as_mut().and_then(|state| state.moves.get_mut(&id)) {
            running.failures += 1;
            running.failure = Some(why.to_owned());
        }
    }

    /// Whether a copy must stop, so that the replicas of its disk keep some space. `None` unless the location is one of
    /// several disks.
    pub(crate) fn is_nearly_full(&self, location: &LogLocation) -> Option<bool> {
        let state = self.state()?;
        let disk = state.disks.get(&location.disk()?)?;
        Some(disk.space.is_full() || disk.device().is_some_and(|(_, free)| free / 2 < state.reserved_bytes))
    }
}

impl Engines {
    /// The location of the log that serves a replica whose topic has this engine, or that probably would.
    pub fn location(&self, id: LogId, engine: &str) -> LogLocation {
        let serving =
            self.paired_log(id).map(|log| log.serving().location).filter(|location| location.engine() == engine);
        serving
            .or_else(|| self.disks.locations_in(engine, id).into_iter().next())
            .unwrap_or_else(|| LogLocation::of_engine(engine))
    }

    /// Whether the replica has no other log than one in its topic's engine, and is not to get one on another disk.
    pub fn is_settled(&self, id: LogId, engine: &str) -> bool {
        let locations = Copies::of(self, id).listed();
        locations.len() <= 1
            && locations.iter().all(|location| location.engine() == engine)
            && self.disks.move_target(id).is_none_or(|target| locations.contains(&target))
    }

    /// Whether all logs of the replica are on offline disks.
    pub fn waits_for_disk(&self, id: LogId) -> bool {
        let locations = if self.disks.set.is_some() { Copies::of(self, id).listed() } else { Vec::new() };
        let Some(state) = self.disks.state().filter(|_| !locations.is_empty()) else { return false };
        locations.iter().all(|location| location.disk().is_some_and(|number| !state.is_online(number)))
    }

    /// Forgets the replicas that the metadata does not name. Their logs on offline disks are found when those return.
    pub(in crate::engines) fn forget_unnamed_locations(&self, is_named: impl Fn(LogId) -> bool) {
        let Some(state) = self.disks.state() else { return };
        let unnamed = Vec::from_iter(state.locations.iter().map(|(id, _)| id).filter(|id| !is_named(*id)));
        drop(state);
        for id in unnamed {
            if self.disks.lacks_disk(id) {
                self.observer.iter().for_each(|observer| observer.removed(id));
            }
            self.disks
                .locations_in(BUILT_IN, id)
                .iter()
                .for_each(|location| Copies::of(self, id).leave(&self.replica(id), location));
            Copies::of(self, id).forget_locations(true);
        }
    }

    pub(crate) fn serving_disk(&self, id: LogId) -> Option<Number> {
        self.disks.set.as_ref()?;
        self.paired_log(id)?.serving().location.disk()
    }

    /// Stops waiting for work with a replica's files when its disk goes offline. A call to a disk that hangs never returns, and
    /// the task that waits for it may also serve the replicas of other disks.
    pub async fn unless_disk_fails<T>(&self, id: LogId, work: impl Future<Output = T>) -> Result<T, WalError> {
        let failure = async {
            let Some((disks, number)) = self.disks.set.as_ref().zip(self.serving_disk(id)) else {
                return std::future::pending().await;
            };
            loop {
                let went_offline = disks.went_offline.notified();
                if !lock(&disks.state).is_online(number) {
                    return;
                }
                went_offline.await;
            }
        };
        tokio::select! {
            biased;
            outcome = work => Ok(outcome),
            () = failure => Err(WalError::Failed(Cause::new("its disk is offline"))),
        }
    }

    /// A log has refused records for lack of space. Returns whether that concerns the whole node.
    pub fn record_refusal(&self, id: LogId, now: Monotonic) -> bool {
        let Some((number, mut state)) = self.serving_disk(id).zip(self.disks.state()) else { return true };
        if let Some(disk) = state.disks.get_mut(&number) {
            if !disk.space.is_full() {
                tracing::error!(path = disk.known.path, "a disk is full: other nodes take over its partitions");
            }
            disk.space.refused(now);
        }
        state.refusing.insert(id, number);
        state.online().all(|disk| disk.space.is_full() || !state.is_listed(disk.known.number))
    }

    /// Whether the replica waits for a disk that is full or seems to hang. Then the node as a whole is not slow.
    pub(crate) fn is_disk_to_blame(&self, id: LogId) -> bool {
        let Some((number, state)) = self.serving_disk(id).zip(self.disks.state()) else { return false };
        let is_bad = |disk: &Disk| disk.engine.is_none() || disk.late_rounds > 0 || disk.space.is_full();
        state.disks.get(&number).is_none_or(is_bad)
    }
}

impl Copies<'_> {
    /// Whether an engine other than the built-in one may have a log of the replica.
    pub(super) fn is_in_other_engine(self) -> bool {
        self.listed().iter().any(|location| location.engine() != BUILT_IN)
    }

    /// The location in which the replica has or gets its log in this engine.
    pub(crate) fn location_for_log(self, engine: &str) -> Result<LogLocation, LogError> {
        let Self { engines, id } = self;
        if engines.disks.set.is_none() || engine != BUILT_IN {
            return Ok(LogLocation::of_engine(engine));
        }
        let cordoned = engines.owner.cordoned();
        let number = engines.disks.state().and_then(|state| {
            let named = state.locations.disks(id).iter().copied().find(|number| state.is_online(*number));
            named.or_else(|| state.disk_for_new_log(id, &cordoned))
        });
        number.map(LogLocation::Disk).ok_or_else(|| LogError::DiskOffline(NO_DISK.into()))
    }

    /// Chooses and names the disk of a new log in one step, so that logs which are created together count each other.
    fn claim_disk(self) {
        let Self { engines, id } = self;
        let cordoned = engines.owner.cordoned();
        let Some(mut state) = engines.disks.state() else { return };
        if let Some(number) = state.disk_for_new_log(id, &cordoned).filter(|it| !state.former.contains(&(id, *it))) {
            state.locations.change_before_use(id, |entry| entry.disks.push(number));
            state.disks.entry(number).and_modify(|disk| disk.fitness.claimed());
        }
    }

    /// Creates the log of a replica that has none. If a disk cannot do that, the next best one is tried.
    pub(in crate::engines) async fn create(
        self,
        engine: &str,
        options: OpenOptions,
        unsynced: Unsynced,
    ) -> Result<Found, LogError> {
        let Self { engines, id } = self;
        engines.await_new_disks().await;
        let is_new = engines.disks.locations_in(engine, id).is_empty();
        loop {
            if is_new {
                self.claim_disk();
            }
            let location = self.location_for_log(engine)?;
            let named = self.list_location(&location).await;
            let is_named = named.is_ok();
            let created = match named {
                Ok(()) => engines.create_in(&location, id, options, unsynced).await,
                Err(why) => Err(why),
            };
            if !is_new || created.is_ok() {
                return created;
            }
            // The log was never used, so the replica need not wait for this disk.
            self.leave_behind(&engines.replica(id), &location);
            if !is_named || !engines.has_better_disk(id, &location) {
                return created;
            }
        }
    }

    /// Adds a location to those of the replica. Durable on return.
    pub(in crate::engines) async fn list_location(self, location: &LogLocation) -> Result<(), LogError> {
        let Self { engines, id } = self;
        let Some(number) = location.disk() else { return Ok(()) };
        let has_former = engines.disks.state().is_some_and(|state| state.former.contains(&(id, number)));
        if has_former {
            // It would be taken for the new log.
            let is_empty = self.open_locked(location).await.is_ok_and(|log| log.named.log.state().end == Offset::ZERO);
            self.remove_locked(&engines.replica(id), location, !is_empty).await?;
        }
        if let Some(mut state) = engines.disks.state().filter(|state| !state.locations.disks(id).contains(&number)) {
            // The former logs of an offline disk are unknown.
            if !state.is_online(number) || state.former.contains(&(id, number)) {
                return Err(LogError::DiskOffline(state.why_offline(number)));
            }
            state.locations.change_before_use(id, |entry| entry.disks.push(number));
        }
        self.persist_locations().await
    }

    /// Returns when the replica's disks are durably recorded.
    pub(in crate::engines) async fn persist_locations(self) -> Result<(), LogError> {
        let Self { engines, id } = self;
        let failure =
            |why| EngineError::Io { doing: format!("writing {DISKS} in the data directory"), source: Cause::new(why) };
        Ok(engines.disks.record(Some(id)).await.map_err(failure)?)
    }

    /// The replica has no log in this location any more.
    pub(in crate::engines) fn leave(self, replica: &Replica, location: &LogLocation) {
        let Self { engines, id } = self;
        lock(&replica.kept_by).remove(location);
        if let Some((mut state, number)) = engines.disks.state().zip(location.disk()) {
            state.locations.change(id, |entry| entry.disks.retain(|other| *other != number));
            state.former.remove(&(id, number));
        }
    }

    /// Like [`Self::leave`], if a log may still be there. On a disk, it becomes a former one.
    pub(in crate::engines) fn leave_behind(self, replica: &Replica, location: &LogLocation) {
        let Self { engines, id } = self;
        self.leave(replica, location);
        if let Some((mut state, number)) = engines.disks.state().zip(location.disk())
            && state.is_online(number)
        {
            state.former.insert((id, number));
        }
    }

    /// Forgets the disks of a replica whose logs were removed. `is_gone`: the node no longer has the replica.
    pub(in crate::engines) fn forget_locations(self, is_gone: bool) {
        let Self { engines, id } = self;
        let Some(mut state) = engines.disks.state() else { return };
        state.moves.remove(&id);
        state.locations.change(id, |entry| {
            entry.disks.clear();
            entry.takeover_number = None;
            entry.ordered.take_if(|_| is_gone);
        });
    }
}
