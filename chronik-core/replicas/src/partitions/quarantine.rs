//! Checks the quarantined logs of a node for redundancy, one at a time, and deletes those that are redundant or whose
//! topic was erased. [`chronik_core::copies::quarantine`] makes the decisions.

use super::PartitionTable;
use super::redundancy::Question;
use crate::engines::quarantine::{Folder, folders};
use crate::metadata::settings::absolute;
use chronik_core::causes::with_causes;
use chronik_core::copies::LogLocation;
use chronik_core::copies::quarantine::{Local, QuarantinedLog, Step, next_step};
use chronik_core::free_space::FreeSpace;
use chronik_core::problems::quarantine::{QuarantinedLogReport, Stays};
use chronik_core::time::Monotonic;
use chronik_core::wal::quarantine::Name;
use chronik_runtime::lock;
use futures_util::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How often the quarantined logs are listed. That needs no disk while there are none.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A check is repeated after this time, and after fifty times as long as it has taken.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_FACTOR: u32 = 50;
/// A quarantined log is reported after so many checks in a row have failed. One may fail because a leader has changed.
const FAILURES_MAX: u32 = 3;

#[derive(Default)]
struct Entry {
    quarantined: Option<QuarantinedLog>,
    stays: Option<Stays>,
    is_disk_full: bool,
    /// A redundancy check runs, or is about to, and none has found that the log is not redundant.
    may_go: bool,
    failures: u32,
    due_at: Option<Monotonic>,
}

/// What a node knows about its quarantined logs.
#[derive(Default)]
pub struct KnownQuarantinedLogs(Mutex<BTreeMap<(LogLocation, Name), Entry>>);

impl KnownQuarantinedLogs {
    fn update<T>(&self, folder: &Folder, change: impl FnOnce(&mut Entry) -> T) -> T {
        change(lock(&self.0).entry((folder.location.clone(), folder.name)).or_default())
    }

    /// Whether a redundancy check is about to delete a quarantined log in this location.
    pub(crate) fn may_free_space(&self, location: &LogLocation) -> bool {
        lock(&self.0).iter().any(|((at, _), entry)| at == location && entry.may_go)
    }
}

impl PartitionTable {
    pub fn quarantined_log_reports(&self, data_dir: &Path) -> Vec<QuarantinedLogReport> {
        let image = self.engines().owner.metadata().map(|(_, image)| image);
        let kept = |((location, name), entry): (&(LogLocation, Name), &Entry)| {
            let further =
                location.disk().and_then(|number| Some(self.engines().disks.state()?.path(number)?.to_owned()));
            let topic = image.as_ref().and_then(|image| image.existing_or_soft_deleted(name.log.topic));
            QuarantinedLogReport {
                log: name.log,
                topic: topic.map(|topic| topic.name.to_string()),
                path: format!("{}/logs/{name}", further.unwrap_or_else(|| absolute(data_dir))),
                bytes: entry.quarantined.as_ref().map_or(0, |quarantined| quarantined.bytes),
                is_disk_full: entry.is_disk_full,
                stays: entry.stays.clone(),
            }
        };
        lock(&self.quarantine.0).iter().map(kept).collect()
    }

    /// A further sentence for a wait for space. It names the largest quarantined log, if there is any.
    pub(crate) fn quarantine_in_words(&self, data_dir: &Path) -> String {
        let all = self.quarantined_log_reports(data_dir);
        let Some(largest) = all.iter().max_by_key(|quarantined| quarantined.bytes) else { return String::new() };
        let mebibytes = all.iter().map(|quarantined| quarantined.bytes).sum::<u64>().div_ceil(1 << 20);
        format!(
            ". Quarantined logs use {mebibytes} MiB, which `chronik log discard` frees. The largest is {}",
            largest.path
        )
    }
}

struct Task {
    table: Arc<PartitionTable>,
    /// `storage.segment.free_bytes_min`.
    reserved_bytes: u64,
}

impl Task {
    fn is_full(&self, location: &LogLocation) -> bool {
        let engines = self.table.engines();
        let has_refused =
            location.disk().zip(engines.disks.state()).is_some_and(|(number, state)| state.is_full(number));
        has_refused
            || engines.device_of(location).is_some_and(|device| !FreeSpace::new(self.reserved_bytes).has_margin(device))
    }

    fn step(&self, folder: &Folder, quarantined: &QuarantinedLog) -> Step {
        let (table, id) = (&self.table, folder.name.log);
        let Some((node, image)) = table.engines().owner.metadata() else { return Step::Wait };
        let lossy_epoch = table.engines().disks.state().and_then(|state| state.locations.lossy_epoch(id));
        let local = Local {
            works: table.get(id.topic, id.partition).is_some_and(|partition| !partition.is_offline()),
            lossy_epoch,
            serving_end: table
                .get(id.topic, id.partition)
                .map(|it| it.with_epochs(|epochs, end| (epochs.latest(), end))),
            lacks_space: self.is_full(&folder.location) || table.engines().waits_for_disk(id),
        };
        next_step(quarantined, (node, id), &image, local)
    }

    /// Does what needs no redundancy check. Returns whether one is due.
    async fn visit(&self, folder: &Folder) -> Result<bool, String> {
        let (known, engines) = (&self.table.quarantine, self.table.engines());
        let is_disk_full = self.is_full(&folder.location);
        let (quarantined, due_at) = known.update(folder, |entry| {
            entry.is_disk_full = is_disk_full;
            (entry.quarantined.clone(), entry.due_at)
        });
        let is_due = due_at <= Some(self.table.runtime().monotonic());
        let mut quarantined = match quarantined {
            Some(quarantined) => quarantined,
            None if is_due => folder.describe(engines).await.map_err(|why| with_causes(&why))?,
            None => return Ok(false),
        };
        let image = engines.owner.metadata().map(|(_, image)| image);
        quarantined.is_topic_known |=
            image.is_some_and(|image| image.existing_or_soft_deleted(folder.name.log.topic).is_some());
        let step = self.step(folder, &quarantined);
        let is_test_due = is_due && matches!(step, Step::Verify(..));
        known.update(folder, |entry| {
            let offsets = quarantined.copy.start..quarantined.to_test().end;
            if step == Step::Report {
                entry.stays = Some(Stays::Unrelated(offsets));
            } else if step == Step::ReportLastCopy {
                entry.stays = Some(Stays::NotRedundant(vec![offsets]));
            }
            entry.may_go = is_test_due && entry.stays.is_none() && entry.failures == 0;
            entry.quarantined = Some(quarantined.clone());
        });
        if step == Step::Erase && is_due {
            self.discard(folder, "its topic was erased").await?;
        }
        if step == Step::PutBack && is_due {
            self.table
                .put_back(folder, || self.step(folder, &quarantined) == Step::PutBack)
                .await
                .map_err(|why| with_causes(&why))?;
            // Another quarantined log may get this name.
            lock(&known.0).remove(&(folder.location.clone(), folder.name));
        }
        Ok(is_test_due)
    }

    async fn discard(&self, folder: &Folder, reason: &str) -> Result<(), String> {
        let discard = async { folder.store()?.discard(folder.name).await };
        discard.await.map_err(|why| with_causes(&why))?;
        tracing::info!(location = %folder.location, "the quarantined log {} was deleted: {reason}", folder.name);
        Ok(())
    }

    /// Deletes a quarantined log if it is redundant. Otherwise returns why it stays, unless the check has become
    /// outdated.
    async fn test(&self, folder: &Folder) -> Result<Option<Stays>, String> {
        let (table, id) = (&self.table, folder.name.log);
        let describe = || async { folder.describe(table.engines()).await.map_err(|why| with_causes(&why)) };
        let quarantined = describe().await?;
        let step @ Step::Verify(peer, basis) = self.step(folder, &quarantined) else { return Ok(None) };
        let copy = quarantined.to_test();
        let asked = Question { id, copy: &copy, log: None, from: copy.start, peer, basis };
        match table.redundancy_checker.test_from(asked, Some(folder)).await? {
            Err(not_redundant) => return Ok(Some(Stays::NotRedundant(not_redundant.ranges))),
            // An operator may have discarded it, and another quarantined log may have got its name.
            Ok(_) if describe().await?.copy != quarantined.copy => {}
            Ok(_) if self.step(folder, &quarantined) != step || peer.is_none() && table.totals().damage.holds(id) => {}
            Ok(_) => {
                self.discard(folder, "an in-sync replica has its records, or the partition has deleted those offsets")
                    .await?
            }
        }
        Ok(None)
    }

    async fn test_each(&self, folders: Vec<Folder>) {
        for folder in folders {
            let began = self.table.runtime().monotonic();
            self.record(&folder, self.test(&folder).await, began);
        }
    }

    fn record(&self, folder: &Folder, outcome: Result<Option<Stays>, String>, began: Monotonic) {
        let now = self.table.runtime().monotonic();
        self.table.quarantine.update(folder, |entry| {
            entry.failures = if outcome.is_ok() { 0 } else { entry.failures.saturating_add(1) };
            let factor = if matches!(outcome, Ok(Some(_))) { PAUSE_FACTOR } else { 1 };
            entry.due_at = Some(now + PAUSE_MIN.max(factor * now.0.saturating_sub(began.0)));
            entry.may_go = false;
            match outcome {
                Ok(Some(stays)) => entry.stays = Some(stays),
                Err(why) if entry.failures >= FAILURES_MAX => _ = entry.stays.get_or_insert(Stays::Untested(why)),
                Ok(None) | Err(_) => {}
            }
        });
    }
}

/// Runs forever.
pub async fn run(table: Arc<PartitionTable>, reserved_bytes: u64) {
    let runtime = table.runtime().clone();
    let task = &Task { table, reserved_bytes };
    let mut testing: Option<BoxFuture<'_, ()>> = None;
    loop {
        let (all, _are_listed_again) = folders(task.table.engines()).await;
        let names = BTreeSet::from_iter(all.iter().map(|folder| (folder.location.clone(), folder.name)));
        lock(&task.table.quarantine.0).retain(|key, _| names.contains(key));
        let mut due = Vec::new();
        // Whose they are is unknown before the registration.
        for folder in all.into_iter().filter(|_| task.table.engines().owner.metadata().is_some()) {
            let began = runtime.monotonic();
            match task.visit(&folder).await {
                Ok(is_due) => due.extend(is_due.then_some(folder)),
                Err(why) => task.record(&folder, Err(why), began),
            }
        }
        let next_look = runtime.monotonic() + LOOK_EVERY;
        // Each due folder has its check before another one has the next.
        let tests = testing.get_or_insert_with(|| Box::pin(task.test_each(due)));
        if runtime.timeout(LOOK_EVERY, tests).await.is_ok() {
            testing = None;
            runtime.sleep_until(next_look).await;
        }
    }
}
