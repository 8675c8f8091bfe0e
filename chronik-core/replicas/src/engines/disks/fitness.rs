//! Which disks of this node can take new replicas. [`chronik_core::disks::fitness`] judges each one.
//!
//! This also works on a node that has only its data directory.

use super::is_shortage;
use super::state::{Disk, State, is_among};
use crate::engines::disks::DiskManager;
use crate::engines::logs::{Found, Unsynced};
use crate::engines::{Engines, LogError};
use chronik_core::causes::with_causes;
use chronik_core::copies::LogLocation;
use chronik_core::disks::fitness::{Fitness, Lack};
use chronik_core::disks::identity::Verdict;
use chronik_core::disks::{DATA_DIRECTORY, Number};
use chronik_core::ids::LogId;
use chronik_core::metadata::engines::BUILT_IN;
use chronik_core::wal::{EngineError, OpenOptions, Usage};
use chronik_runtime::lock;
use std::io;

/// Whether a write has failed for lack of bytes or inodes, on the device or in a quota.
fn is_lack_of_space(why: &io::Error) -> bool {
    matches!(why.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether another disk might not have failed. A lack of descriptors or memory concerns the whole process.
fn is_caused_by_disk(error: &LogError) -> bool {
    match error {
        LogError::Engine(EngineError::Full) => true,
        LogError::Engine(EngineError::Io { source, .. }) => {
            source.get().downcast_ref::<io::Error>().is_none_or(|why| is_lack_of_space(why) || !is_shortage(why))
        }
        _ => false,
    }
}

impl Disk {
    /// Records what a test of a further disk has found. `counter` is the one that it has stored.
    pub(super) fn record_test_result(
        &mut self,
        counter: &io::Result<u64>,
        usage: Usage,
        inodes: Option<u64>,
        reserved_bytes: u64,
    ) {
        self.stored_counter = self.stored_counter.max(counter.as_ref().ok().copied());
        self.usage = usage;
        self.fitness.measured(self.device(), reserved_bytes, inodes);
        self.fitness.tested(!counter.as_ref().is_err_and(is_lack_of_space));
    }
}

impl State {
    /// Why a disk takes no new replicas. `None` if it does, or will as soon as it has started.
    fn why_unusable(&self, disk: &Disk, cordoned: &[String]) -> Option<String> {
        let number = disk.known.number;
        let why = if self.is_cordoned(number, cordoned) {
            "it is cordoned or drained".to_owned()
        } else if disk.is_starting() && self.rows.iter().any(|row| row.verdict == Verdict::Own(number)) {
            return None;
        } else if !self.is_online(number) {
            "it is offline".to_owned()
        } else {
            disk.fitness.lasting_lack().or(disk.space.is_full().then_some(Lack::Space))?.to_string()
        };
        Some(format!("{}: {why}", self.path(number)?))
    }
}

impl DiskManager {
    fn with_fitness<T>(&self, number: Number, act: impl FnOnce(&mut Fitness) -> T) -> Option<T> {
        match self.state() {
            Some(mut state) => state.disks.get_mut(&number).map(|disk| act(&mut disk.fitness)),
            None => Some(act(&mut lock(&self.only_disk))),
        }
    }
}

impl Engines {
    /// Runs a test write to the data directory, and records what it shows. It may block.
    pub fn test_data_directory(&self, reserved_bytes: u64, test: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let outcome = test();
        self.disks
            .with_fitness(DATA_DIRECTORY, |fitness| fitness.tested(!outcome.as_ref().is_err_and(is_lack_of_space)));
        if self.disks.set.is_none() {
            let device = self.device(BUILT_IN);
            let free_inodes = self.registry.for_metadata().free_inodes();
            lock(&self.disks.only_disk).measured(device, reserved_bytes, free_inodes);
        }
        outcome
    }

    /// Opens a log that may have to be created, and records whether its disk could do that.
    pub(in crate::engines) async fn create_in(
        &self,
        location: &LogLocation,
        id: LogId,
        options: OpenOptions,
        unsynced: Unsynced,
    ) -> Result<Found, LogError> {
        let created = self.open_with_role(location, id, options, unsynced).await;
        let Some((number, runtime)) = location.disk().zip(self.runtime.get()) else { return created };
        let now = runtime.monotonic();
        self.disks.with_fitness(number, |fitness| match &created {
            Ok(_) => fitness.created(),
            Err(why) if is_caused_by_disk(why) => fitness.creation_failed(now, with_causes(why)),
            Err(_) => {}
        });
        created
    }

    /// Whether a creation that has failed in this location should be repeated at once on another disk.
    pub(super) fn has_better_disk(&self, id: LogId, failed: &LogLocation) -> bool {
        let cordoned = self.owner.cordoned();
        let Some((state, number)) = self.disks.state().zip(failed.disk()) else { return false };
        let has_failed = |number| state.disks.get(&number).is_some_and(|disk| disk.fitness.failures() > 0);
        has_failed(number) && state.disk_for_new_log(id, &cordoned).is_some_and(|next| !has_failed(next))
    }

    /// What the data directory of a node without further disks knows. `None` if new topics use another engine.
    pub(crate) fn fitness_of_only_disk(&self) -> Option<Fitness> {
        let now = self.runtime.get().filter(|_| self.registry.default_name() == BUILT_IN)?.monotonic();
        let mut fitness = lock(&self.disks.only_disk);
        fitness.forget_old_failure(now);
        Some(fitness.clone())
    }

    /// Why no disk takes new replicas. `None` if one does, or if `cordoned.log.dirs` has all: the controller knows that.
    pub fn why_no_disk(&self) -> Option<String> {
        let cordoned = self.owner.cordoned();
        let Some(state) = self.disks.state() else {
            let lack = self.fitness_of_only_disk()?.lasting_lack()?;
            return Some(format!("its disk takes no new replicas: {lack}"));
        };
        let listed = Vec::from_iter(state.disks.values().filter(|disk| state.is_listed(disk.known.number)));
        let is_cordoned = |disk: &&Disk| state.path(disk.known.number).is_some_and(|path| is_among(path, &cordoned));
        if !listed.is_empty() && listed.iter().all(is_cordoned) {
            return None;
        }
        let reasons: Option<Vec<String>> = listed.iter().map(|disk| state.why_unusable(disk, &cordoned)).collect();
        Some(format!("none of its disks takes new replicas ({})", reasons?.join("; ")))
    }
}
