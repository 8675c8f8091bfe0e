//! Visits each directory once in a round. An online disk is tested by raising its counter. Another directory is looked at, and
//! is taken into use if it has a disk of this node.
//!
//! A disk goes offline if its test fails. It also does if the test and its logs make no progress for a whole time-out. Only
//! rounds count in which the data directory has completed a write, so a pause of the whole machine takes no disk offline.
//! The tests continue while the data directory hangs, so a disk that fails then still goes offline.
//!
//! The engine of an offline disk is abandoned, as if its process had crashed. A returning disk gets a new one.

use super::jobs::NoResult;
use super::list::{decode_identity, encode_identity};
use super::state::{Disk, ROUNDS_PER_TIMEOUT, Row};
use super::{Directory, DiskSet, Folder};
use crate::engines::Engines;
use crate::engines::paired_log::PairedLog;
use chronik_core::copies::LogLocation;
use chronik_core::disks::identity::{Found, Identity, Known, Verdict};
use chronik_core::disks::{DATA_DIRECTORY, DiskState, Number};
use chronik_core::ids::{LogId, TopicId};
use chronik_core::wal::{Cause, Usage, Wal, WalError};
use chronik_runtime::{Runtime, lock};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;

/// The longest pause before a disk that keeps failing is used again. One that has worked for so long returns at once.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Changed sizes of replicas alone are recorded after so many rounds.
const SIZES_EVERY_ROUNDS: u64 = 150;
/// How often a new log looks whether the new disks are online.
const NEW_DISKS_EVERY: Duration = Duration::from_millis(10);
/// How the engine names the folders of quarantined logs.
const SET_ASIDE: &str = ".damaged";

/// The log that has a folder of this name.
pub(super) fn log_of(folder: &str) -> Option<LogId> {
    let (topic, partition) = folder.split_once('-')?;
    Some(LogId { topic: topic.parse().ok()?, partition: partition.parse().ok()? })
}

/// Whether the error says nothing about the disk's health.
pub(crate) fn is_shortage(why: &io::Error) -> bool {
    use io::ErrorKind::{Interrupted, OutOfMemory, QuotaExceeded, StorageFull, WouldBlock};
    matches!(why.kind(), StorageFull | QuotaExceeded | OutOfMemory | Interrupted | WouldBlock)
        || matches!(why.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

/// Changes nothing. It may block.
pub(super) fn look(directory: &dyn Directory) -> Found {
    let read = directory.read_identity().and_then(|bytes| Ok((bytes, directory.folders()?)));
    let (bytes, folders) = match read {
        Ok(read) => read,
        Err(why) => return Found::Unreadable(format!("it cannot be read: {why}")),
    };
    let has_logs = folders.iter().any(|folder| log_of(folder).is_some());
    match bytes.map(decode_identity) {
        Some(Some(identity)) => Found::Disk { identity, has_logs },
        None if !has_logs => Found::Empty,
        _ => Found::Unidentified,
    }
}

/// `None` if a shortage has prevented it.
fn open(directory: &dyn Directory) -> Result<Option<Box<dyn Folder>>, String> {
    match directory.open() {
        Ok(folder) => Ok(Some(folder)),
        Err(why) if why.kind() == io::ErrorKind::NotFound => Err(DiskState::Absent.meaning().into()),
        Err(why) if is_shortage(&why) => Ok(None),
        Err(why) => Err(format!("it cannot be read: {why}")),
    }
}

/// Checks that the directory still has this disk, and raises its counter. Returns the counter, or the shortage that has prevented that.
fn raise(
    directory: &dyn Directory,
    folder: &dyn Folder,
    known: &Known,
    own: Identity,
) -> Result<io::Result<u64>, String> {
    let found = match directory.read_identity() {
        Ok(Some(bytes)) => decode_identity(bytes).ok_or(DiskState::Unidentified.meaning())?,
        Ok(None) => return Err(DiskState::Absent.meaning().into()),
        Err(why) if is_shortage(&why) => return Ok(Err(why)),
        Err(why) => return Err(format!("it cannot be read: {why}")),
    };
    if found.id != known.id || known.is_older(&found) {
        return Err("another disk, or an older copy of it, was mounted in its place".into());
    }
    if known.is_outdated_by(&found) {
        return Err("it is newer than the data directory, which must be an older copy: restart the node".into());
    }
    let counter = known.next_counter(&found);
    match encode_identity(Identity { counter, ..own }).and_then(|bytes| folder.write_identity(&bytes)) {
        Ok(()) => Ok(Ok(counter)),
        Err(why) if is_shortage(&why) => Ok(Err(why)),
        Err(why) => Err(format!("it cannot be written: {why}")),
    }
}

/// Why a disk counts as hanging.
pub(super) fn no_write_for(timeout: Duration) -> String {
    format!("it has completed no write for {:.1} s", timeout.as_secs_f32())
}

fn set_aside(directory: &dyn Directory) -> Option<Vec<String>> {
    let mut folders = directory.folders().ok()?;
    folders.retain(|folder| folder.ends_with(SET_ASIDE));
    Some(folders)
}

impl DiskSet {
    /// What the node knows of a disk, and what that should store.
    fn expected(&self, number: Number) -> Option<(Known, Identity)> {
        let state = lock(&self.state);
        let known = state.disks.get(&number)?.known.clone();
        let (cluster, node) = state.owner.clone()?;
        let own = Identity { cluster, node, id: known.id.clone(), counter: 0 };
        Some((known, own))
    }

    /// Records what the directory has, unless its disk has gone online meanwhile.
    pub(super) async fn look(&self, row: usize) -> Result<(), NoResult> {
        let found = self.run(row, look).await?;
        let mut state = lock(&self.state);
        if state.online_at(row).is_none() {
            state.rows[row].found = found;
            state.judge();
        }
        Ok(())
    }

    /// Makes the directory a new disk, in the place of the one that is expected there.
    ///
    /// | Step | After a crash |
    /// |---|---|
    /// | 1. The directory gets an identity with a new id | A new path is new again. Another one is not used, as before |
    /// | 2. The list names it, and no longer the former disk | The disk is used. No log was put there before |
    pub(super) async fn add(&self, row: usize, runtime: &Runtime) -> Result<(), String> {
        let (cluster, node) = lock(&self.state).owner.clone().ok_or("the node has not started")?;
        let identity = Identity { cluster, node, id: TopicId(runtime.identity()).to_string(), counter: 0 };
        let stored = identity.clone();
        let write = move |directory: &dyn Directory| directory.create()?.write_identity(&encode_identity(stored)?);
        let written = self.run(row, write).await.map_err(|why| why.to_string())?;
        written.map_err(|why| format!("it cannot be written: {why}"))?;
        let mut state = lock(&self.state);
        if let Some(former) = state.rows[row].verdict.number().filter(|former| !state.is_online(*former)) {
            state.remove(former);
        }
        state.last_number += 1;
        let (number, path) = (state.last_number, state.rows[row].path.clone());
        tracing::info!(path, number, "a new disk was added");
        state.used_paths.insert(path.clone());
        let known = Known { number, id: identity.id.clone(), path, ..Known::default() };
        let disk = Disk::new(known, state.reserved_bytes, runtime.now());
        state.disks.insert(number, disk);
        state.rows[row].found = Found::Disk { identity, has_logs: false };
        state.locations.record_change();
        state.judge();
        Ok(())
    }
}

impl Engines {
    /// Runs until the engines are closed.
    pub(super) async fn watch_disks(self: Arc<Self>, runtime: Runtime) {
        let Some(disks) = &self.disks.set else { return };
        let round = lock(&disks.state).round;
        let mut have_sizes_changed = false;
        for count in 1_u64.. {
            let _is_due = runtime.timeout(round, disks.is_awaited.notified()).await;
            if lock(&disks.state).is_closed {
                return;
            }
            if count.is_multiple_of(SIZES_EVERY_ROUNDS) && std::mem::take(&mut have_sizes_changed) {
                lock(&disks.state).locations.record_change();
            }
            let just_tested = self.record_while_testing(disks, round, &runtime).await;
            let mut busy = Vec::new();
            for (row, visit_lock) in disks.visit_locks.iter().enumerate() {
                let Ok(visit_lock) = visit_lock.clone().try_lock_owned() else {
                    // Such a test may have begun a moment ago.
                    busy.extend(Some(row).filter(|row| !just_tested.contains(row)));
                    continue;
                };
                let (engines, own_runtime) = (self.clone(), runtime.clone());
                runtime.spawn(async move {
                    engines.visit(row, &own_runtime).await;
                    drop(visit_lock);
                });
            }
            have_sizes_changed |= self.measure(&busy, &runtime);
        }
    }

    /// Writes the state files, and tests the online disks after each `round` of that wait. Returns the directories
    /// whose tests it began. These raise no counter by more than one above the recorded one.
    async fn record_while_testing(
        self: &Arc<Self>,
        disks: &DiskSet,
        round: Duration,
        runtime: &Runtime,
    ) -> BTreeSet<usize> {
        let mut recording = pin!(async {
            let _is_repeated = self.disks.record(None).await;
            let _is_repeated = self.disks.record_counters().await;
        });
        let mut tested = BTreeSet::new();
        while runtime.timeout(round, &mut recording).await.is_err() {
            for (row, visit_lock) in disks.visit_locks.iter().enumerate() {
                let Ok(visit_lock) = visit_lock.clone().try_lock_owned() else { continue };
                let online = {
                    let state = lock(&disks.state);
                    state.online_at(row).filter(|_| !state.is_closing)
                };
                let Some(number) = online else { continue };
                tested.insert(row);
                let (engines, own_runtime) = (self.clone(), runtime.clone());
                runtime.spawn(async move {
                    if let Some(disks) = &engines.disks.set {
                        engines.test(disks, row, number, &own_runtime).await;
                    }
                    drop(visit_lock);
                });
            }
        }
        tested
    }

    /// Waits until the new disks are online. New logs would otherwise all be in the data directory.
    /// All calls together wait for one time-out at most.
    pub(super) async fn await_new_disks(&self) {
        let (Some(disks), Some(runtime)) = (&self.disks.set, self.runtime.get()) else { return };
        loop {
            let now = runtime.monotonic();
            {
                let mut state = lock(&disks.state);
                let is_coming = |row: &Row| match row.verdict {
                    Verdict::New => true,
                    Verdict::Own(number) => state.disks.get(&number).is_some_and(Disk::is_starting),
                    Verdict::Offline(..) => false,
                };
                if !state.rows.iter().any(is_coming) || state.awaits_new_until.is_some_and(|until| until <= now) {
                    return;
                }
                if state.awaits_new_until.is_none() {
                    state.awaits_new_until = Some(now + state.round * ROUNDS_PER_TIMEOUT);
                    disks.is_awaited.notify_one();
                }
            }
            runtime.sleep(NEW_DISKS_EVERY).await;
        }
    }

    /// The open logs that a disk serves.
    pub(super) fn logs_on_disks(&self) -> Vec<(LogId, Number, Arc<PairedLog>)> {
        let ids = Vec::from_iter(lock(&self.replicas).keys().copied());
        let on_disk = |id: LogId| {
            let log = self.paired_log(id).filter(|log| !log.is_retired())?;
            Some((id, log.serving().location.disk()?, log))
        };
        ids.into_iter().filter_map(on_disk).collect()
    }

    /// Records the sizes of the replicas and the free space on the disks, and takes the disks offline that hang. `busy`
    /// are the directories whose last visits have not ended. Returns whether a size has changed.
    pub(super) fn measure(&self, busy: &[usize], runtime: &Runtime) -> bool {
        let logs = Vec::from_iter(self.logs_on_disks().into_iter().map(|(id, number, log)| (id, number, log.state())));
        let (usage, now) = (self.registry.for_metadata().usage(), runtime.monotonic());
        let free_inodes = self.registry.for_metadata().free_inodes();
        let Some(mut guard) = self.disks.state() else { return false };
        let state = &mut *guard;
        let mut progress = BTreeMap::<Number, i64>::new();
        let mut has_changed = false;
        let was_refusing = std::mem::take(&mut state.refusing);
        for (id, number, log) in logs {
            has_changed |= state.locations.set_bytes(id, log.bytes);
            if was_refusing.get(&id) == Some(&number) && state.disks.get(&number).is_some_and(Disk::lacks_space) {
                state.refusing.insert(id, number);
            }
            let sum = progress.entry(number).or_default();
            *sum = sum.wrapping_add(log.durable_end.0);
        }
        let mut hung = Vec::new();
        for (number, disk) in state.disks.iter_mut().filter(|(_, disk)| disk.engine.is_some()) {
            if *number == DATA_DIRECTORY {
                disk.usage = usage;
                disk.fitness.measured(disk.device(), state.reserved_bytes, free_inodes);
            }
            disk.fitness.forget_old_failure(now);
            disk.space.measured(now, disk.device());
            let progress = progress.get(number).copied().unwrap_or(0);
            let is_late = disk.row.is_some_and(|row| busy.contains(&row)) && progress == disk.progress;
            disk.late_rounds = if is_late { disk.late_rounds + 1 } else { 0 };
            disk.progress = progress;
            hung.extend((disk.late_rounds >= ROUNDS_PER_TIMEOUT).then_some(*number));
        }
        let is_gone = |number: &Number| !state.is_listed(*number) && !state.is_online(*number);
        let is_drained = |number: &Number| state.is_draining(*number) && state.locations.count(*number) == 0;
        for number in Vec::from_iter(state.disks.keys().copied().filter(is_gone).filter(is_drained)) {
            tracing::info!(
                path = state.path(number),
                "a drained disk was removed from storage.disks, and is forgotten"
            );
            state.remove(number);
        }
        let timeout = state.round * ROUNDS_PER_TIMEOUT;
        drop(guard);
        for number in hung {
            self.take_offline(number, no_write_for(timeout), runtime);
        }
        has_changed
    }

    /// The caller holds the directory's permit.
    pub(super) async fn visit(&self, row: usize, runtime: &Runtime) {
        let Some(disks) = &self.disks.set else { return };
        let (online, is_closing) = {
            let state = lock(&disks.state);
            (state.online_at(row), state.is_closing)
        };
        if let Some(number) = online {
            self.test(disks, row, number, runtime).await;
        } else if !is_closing && disks.look(row).await.is_ok() {
            self.take_into_use(row, runtime).await;
        }
    }

    async fn test(&self, disks: &DiskSet, row: usize, number: Number, runtime: &Runtime) {
        let Some((known, own)) = disks.expected(number) else { return };
        let Ok(engine) = self.engine(&LogLocation::Disk(number)) else { return };
        let mounted = lock(&disks.state).disks.get(&number).and_then(|disk| disk.volume);
        let test = move |directory: &dyn Directory| {
            let folder = open(directory)?;
            // The engine still has its journal and its lock on the former mount.
            if mounted.zip(directory.volume()).is_some_and(|(before, now)| before != now) {
                return Err("it was mounted again while it was in use".to_owned());
            }
            let counter = match folder {
                Some(folder) => raise(directory, &*folder, &known, own)?,
                None => Err(io::ErrorKind::WouldBlock.into()),
            };
            Ok((counter, engine.usage(), engine.free_inodes(), set_aside(directory)))
        };
        let outcome: Option<Result<(io::Result<u64>, Usage, _, _), String>> = disks.run(row, test).await.ok();
        match outcome {
            None => {}
            Some(Err(why)) => self.take_offline(number, why, runtime),
            Some(Ok((counter, usage, free_inodes, folders))) => {
                let mut state = lock(&disks.state);
                let reserved_bytes = state.reserved_bytes;
                let Some(disk) = state.disks.get_mut(&number) else { return };
                disk.record_test_result(&counter, usage, free_inodes, reserved_bytes);
                if let Some(folders) = folders {
                    disk.set_aside = folders;
                }
            }
        }
    }

    /// Starts the engine in a directory that has a disk of this node, or may become one. The caller holds its permit.
    pub(super) async fn take_into_use(&self, row: usize, runtime: &Runtime) {
        let Some(disks) = &self.disks.set else { return };
        let is_new = lock(&disks.state).rows[row].verdict == Verdict::New;
        if is_new && let Err(why) = disks.add(row, runtime).await {
            let mut state = lock(&disks.state);
            state.rows[row].found = Found::Unreadable(why);
            state.judge();
        }
        let number = {
            let mut state = lock(&disks.state);
            let Verdict::Own(number) = state.rows[row].verdict else { return };
            let Some(disk) = state.disks.get_mut(&number) else { return };
            disk.closing.take_if(|closing| closing.try_recv() != Err(oneshot::error::TryRecvError::Empty));
            let must_wait = disk.closing.is_some() || runtime.monotonic() < disk.since.monotonic + disk.pause;
            if disk.engine.is_some() || must_wait {
                return;
            }
            number
        };
        if let Err(why) = self.start_disk(disks, row, number, runtime).await
            && let Some(disk) = lock(&disks.state).disks.get_mut(&number)
            && disk.failure.replace(why.clone()).is_none_or(|before| before != why)
        {
            tracing::error!(path = disks.directories[row].path(), "a disk cannot be used: {why}");
        }
    }

    async fn start_disk(&self, disks: &DiskSet, row: usize, number: Number, runtime: &Runtime) -> Result<(), String> {
        let Some((known, own)) = disks.expected(number) else { return Ok(()) };
        // No copy of a disk is newer than the one in use.
        let in_use = Found::Disk { identity: Identity { counter: u64::MAX, ..own.clone() }, has_logs: true };
        let jobs = disks.jobs[row].clone();
        let start = move |directory: &dyn Directory| {
            let folder = open(directory)?.ok_or("the node lacks file descriptors or memory")?;
            let counter = raise(directory, &*folder, &known, own)?;
            jobs.is_starting_engine.store(true, Ordering::Relaxed);
            let engine = folder.start_engine()?;
            let mount = (directory.file_system(), directory.volume());
            Ok::<_, String>((counter, (engine.usage(), engine.free_inodes()), mount, set_aside(directory), engine))
        };
        let started = disks.run(row, start).await;
        disks.jobs[row].is_starting_engine.store(false, Ordering::Relaxed);
        let (counter, (usage, free_inodes), (file_system, volume), folders, engine) =
            started.map_err(|why| why.to_string())??;
        let logs = engine.list().await.map_err(|why| format!("its logs cannot be listed: {why}"));
        let named = {
            let mut guard = lock(&disks.state);
            let state = &mut *guard;
            let path = state.rows[row].path.clone();
            let sharing = state.online().find(|disk| file_system.is_some() && disk.file_system == file_system);
            if let Some(other) = sharing {
                let other = &other.known.path;
                tracing::warn!("the disks {path} and {other} are on one file system: they fill and fail together");
            }
            match (&logs, state.disks.get_mut(&number)) {
                (Ok(logs), Some(disk)) if disk.engine.is_none() && !state.is_closing => {
                    tracing::info!(path, number, logs = logs.len(), "a disk is online");
                    let (pause, stored_counter) = (disk.pause, disk.stored_counter);
                    let known = Known { path: path.clone(), ..disk.known.clone() };
                    *disk = Disk {
                        engine: Some(engine.clone()),
                        row: Some(row),
                        file_system,
                        volume,
                        set_aside: folders.unwrap_or_default(),
                        stored_counter,
                        pause,
                        ..Disk::new(known, state.reserved_bytes, runtime.now())
                    };
                    disk.record_test_result(&counter, usage, free_inodes, state.reserved_bytes);
                    state.used_paths.insert(path);
                    state.locations.record_change();
                    state.rows[row].found = in_use;
                    state.judge();
                    Some(state.sort_logs(number, logs))
                }
                _ => None,
            }
        };
        let Some(named) = named else {
            let _was_not_used = engine.close().await;
            return logs.map(drop);
        };
        for id in named {
            lock(&self.replica(id).kept_by).insert(LogLocation::Disk(number));
        }
        lock(&self.registry.processes.changes).has_new_engine = true;
        Ok(())
    }

    /// Abandons the engine of a disk, and lets its replicas fail.
    fn take_offline(&self, number: Number, why: String, runtime: &Runtime) {
        let (engine, has_closed) = {
            let Some(mut guard) = self.disks.state() else { return };
            let state = &mut *guard;
            let Some(disk) = state.disks.get_mut(&number) else { return };
            let Some(engine) = disk.engine.take() else { return };
            let now = runtime.now();
            let has_worked = disk.since.monotonic + PAUSE_MAX <= now.monotonic;
            disk.pause = if has_worked { Duration::ZERO } else { (disk.pause * 2 + state.round).min(PAUSE_MAX) };
            disk.since = now;
            disk.failure = Some(why.clone());
            if let Some(row) = disk.row.take() {
                state.rows[row].found = Found::Unreadable(why.clone());
            }
            let (path, replicas) = (&disk.known.path, state.locations.count(number));
            tracing::error!(path, replicas, "a disk is offline, and so are its replicas: {why}");
            let (has_closed, closing) = oneshot::channel::<()>();
            disk.closing = Some(closing);
            state.has_failed = true;
            state.former.retain(|(_, on)| *on != number);
            state.locations.record_change();
            state.judge();
            (engine, has_closed)
        };
        engine.abandon();
        for (_, _, log) in self.logs_on_disks().into_iter().filter(|(_, on, _)| *on == number) {
            log.retire(WalError::Failed(Cause::new(format!("its disk has failed: {why}"))));
        }
        self.disks.set.iter().for_each(|disks| disks.went_offline.notify_waiters());
        runtime.leave_background_job_behind();
        self.forget_strays_in(&LogLocation::Disk(number));
        lock(&self.registry.processes.changes).restarted.insert(LogLocation::Disk(number).to_string());
        runtime.spawn(async move {
            let _its_logs_have_failed = engine.close().await;
            drop(has_closed);
        });
    }
}
