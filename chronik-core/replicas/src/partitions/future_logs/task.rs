//! The task of a replica with a future or shadow log.
//!
//! It checks what that log already holds, copies the rest, pairs the logs, and is [`super::following`] from then on. A
//! move is tried again after a failure. A shadow ends, until its next command.

use super::copying::{ANSWER_WITHIN, Both, Stopped};
use super::report::{Phase, Progress};
use super::{FutureLogs, Patches, Rebuild, Wanted};
use crate::engines::ShadowStore;
use crate::engines::copies::Copies;
use crate::engines::paired_log::{NamedLog, PairedLog, joined};
use crate::engines::pairing::{Pairing, Timings};
use crate::partitions::Partition;
use chronik_core::causes::with_causes;
use chronik_core::copies::LogLocation;
use chronik_core::copies::choice::{Facts, Moving, Step, Wait};
use chronik_core::copies::redundancy::Redundant;
use chronik_core::ids::{LogId, Offset};
use chronik_core::metadata::engines::BUILT_IN;
use chronik_core::metadata::second_engine::{SecondEngine, Shadow};
use chronik_core::wal::{OpenMode, OpenOptions, Survives, Wal, WalEngine};
use chronik_runtime::lock;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How often an idle task looks for new records and for changes of the metadata.
pub(super) const TICK: Duration = Duration::from_millis(100);
/// The pause after a failure during a move, and the time that reads get to leave a log before it is deleted.
const PAUSE: Duration = Duration::from_secs(2);
/// How long the future log of a move may delay an acknowledgement. Then the replica continues without it, and copies
/// again.
pub(super) const DELAY_MAX: Duration = Duration::from_secs(2);
/// The time limit for starting a shadow's engine or opening its log, which includes the recovery after a kill.
const OPEN_WITHIN: Duration = Duration::from_secs(90);
/// A copy is synced after this many bytes, so that its sync does not delay those of other logs for long.
const SYNC_EVERY_BYTES: u64 = 8 << 20;

/// What a task keeps between the processes of a shadow.
pub(super) struct Shadowed {
    name: String,
    store: Arc<dyn ShadowStore>,
    pub engine: Option<Arc<dyn WalEngine>>,
}

pub(super) struct Task {
    pub all: Arc<FutureLogs>,
    pub id: LogId,
    pub shadowed: Option<Shadowed>,
    /// Set while the log is being rebuilt.
    pub patches: Option<Patches>,
    /// The engine or the disk that gets a copy in the present attempt.
    pub target: Option<LogLocation>,
    /// The present attempt is a move between disks.
    pub changes_disk: bool,
    /// The future or shadow log was found to have the records below this offset.
    pub compared: Offset,
    /// The highest `compared` before a replacement. A shadow must keep batches up to here, the old or the new ones.
    pub once_compared: Offset,
    /// The offsets that the serving log has replaced, and the future or shadow log has not. Nothing counts as compared
    /// meanwhile.
    pub missed: Option<Range<Offset>>,
    timings: Arc<Timings>,
}

pub(super) async fn keep_running(all: Arc<FutureLogs>, id: LogId) {
    while let Err(panicked) = all.runtime.tasks().named("future and shadow logs").attempt(run(all.clone(), id)).await {
        // Appends must not wait for a future or shadow log that nothing watches.
        if let Some(log) = all.engines.paired_log(id) {
            log.leave_second();
        }
        panicked.wait().await;
    }
}

async fn run(all: Arc<FutureLogs>, id: LogId) {
    let mut task = Task {
        all,
        id,
        shadowed: None,
        patches: None,
        target: None,
        changes_disk: false,
        compared: Offset::ZERO,
        once_compared: Offset::ZERO,
        missed: None,
        timings: Arc::default(),
    };
    let mut served: Option<Arc<PairedLog>> = None;
    while let Some(wanted) = task.next_wanted() {
        let rebuild = lock(&task.all.entries).get_mut(&id).and_then(|entry| entry.rebuild.take());
        let Some(log) = task.all.engines.paired_log(id).filter(|log| !log.is_retired()) else {
            task.all.runtime.sleep(TICK).await;
            continue;
        };
        if served.replace(log.clone()).is_some_and(|before| !Arc::ptr_eq(&before, &log)) {
            // A log that was opened again may have lost its end.
            task.forget_compared_from(Offset::ZERO);
        }
        if let Some(rebuild) = rebuild {
            task.rebuild(&wanted, &log, rebuild).await;
            continue;
        }
        let outcome = task.attempt(&wanted, &log).await;
        log.leave_second();
        if let Err(Stopped::Damaged(offset, _)) = &outcome
            && let Some(partition) = task.partition()
        {
            partition.health.report_unreadable(*offset);
        }
        if let Err(Stopped::Failed(why) | Stopped::Damaged(_, why)) = outcome {
            task.failed(&wanted, &log, why).await;
        }
    }
    if let Some(engine) = task.shadowed.as_ref().and_then(|shadowed| shadowed.engine.as_ref()) {
        // Other replicas may keep the store.
        let _not_trusted = task.all.runtime.timeout(ANSWER_WITHIN, engine.delete(id)).await;
    }
}

impl Task {
    /// What to work on. Removes the task's entry if nothing is left to do.
    fn next_wanted(&self) -> Option<Wanted> {
        let mut entries = lock(&self.all.entries);
        let entry = entries.get(&self.id)?;
        let has_work = |wanted: &Wanted| {
            entry.rebuild.is_some() || wanted.second.is_some() || !self.all.engines.is_settled(self.id, &wanted.storage)
        };
        let wanted = entry.wanted.clone().filter(has_work);
        if wanted.is_none() {
            entries.remove(&self.id);
        }
        wanted
    }

    /// `None` if the present work has to end.
    fn wanted(&self) -> Option<Wanted> {
        lock(&self.all.entries).get(&self.id).filter(|entry| entry.rebuild.is_none())?.wanted.clone()
    }

    fn partition(&self) -> Option<Arc<Partition>> {
        lock(&self.all.entries).get(&self.id)?.partition.upgrade()
    }

    pub(super) fn update_progress(&self, change: impl FnOnce(&mut Progress)) {
        lock(&self.all.entries).entry(self.id).and_modify(|entry| change(&mut entry.progress));
    }

    pub(super) fn record_move_failure(&self, why: Option<String>) {
        lock(&self.all.entries).entry(self.id).and_modify(|entry| entry.move_failure = why);
    }

    /// Checks that the work is still wanted, and returns the topic's engine. That may change without interrupting a move.
    pub(super) fn check(&self, wanted: &Wanted, log: &PairedLog) -> Result<String, Stopped> {
        let is_cancelled = self.changes_disk && self.all.engines.disks.move_target(self.id) != self.target;
        let now = self.wanted().filter(|now| now.second == wanted.second && !log.is_retired() && !is_cancelled);
        now.map(|now| now.storage).ok_or(Stopped::Outdated)
    }

    async fn attempt(&mut self, wanted: &Wanted, log: &Arc<PairedLog>) -> Result<(), Stopped> {
        let (engines, serving) = (self.all.engines.clone(), log.serving().location);
        let failed = |why| Stopped::Failed(with_causes(&why));
        let other_engine = match &wanted.second {
            _ if serving.engine() != wanted.storage => Some(wanted.storage.as_str()),
            Some(SecondEngine::Move(moves)) => Some(moves.other_than(serving.engine())),
            _ => None,
        };
        let shadow = match &wanted.second {
            Some(SecondEngine::Shadow(shadow)) if other_engine.is_none() => Some(shadow),
            _ => None,
        };
        self.begin(wanted, shadow);
        let location = match other_engine {
            Some(engine) => Some(Copies::of(&engines, self.id).location_for_log(engine).map_err(failed)?),
            None => engines.disks.move_target(self.id).filter(|target| *target != serving && shadow.is_none()),
        };
        self.changes_disk = location.is_some() && other_engine.is_none();
        self.target.clone_from(&location);
        let target = location.as_ref();
        let copies = Copies::of(&engines, self.id);
        if copies.listed().iter().any(|other| *other != serving && Some(other) != target) {
            self.all.runtime.sleep(PAUSE).await;
        }
        while !matches!(self.next_step(wanted, log, None).await?, Step::Serve | Step::Copy(_)) {}
        let second = match (target, shadow) {
            (Some(target), _) => {
                // An existing copy is opened even without free space, so that it can be flagged as incomplete.
                if !copies.listed().contains(target) {
                    self.check_space()?;
                }
                copies.open_copy(target, log, wanted.segment_bytes).await.map_err(failed)?
            }
            (None, Some(shadow)) => self.open_shadow(shadow, wanted.segment_bytes).await?,
            (None, None) => return Ok(()),
        };
        self.fill(wanted, log, second).await
    }

    /// Returns the next step for the replica's other logs, once no redundancy check runs. A step for a stale copy has
    /// been carried out.
    pub(super) async fn next_step(
        &self,
        wanted: &Wanted,
        log: &PairedLog,
        differs_from: Option<Offset>,
    ) -> Result<Step, Stopped> {
        loop {
            self.check(wanted, log)?;
            let Some(facts) = self.all.stale_copies.facts(self.id).await else {
                self.all.runtime.sleep(TICK).await;
                continue;
            };
            let works = facts.works && self.partition().is_none_or(|partition| !partition.has_failed());
            let facts = Facts { works, moving: Some(Moving { to: self.target.clone(), differs_from }), ..facts };
            let step = self.all.stale_copies.advance(self.id, &Facts { is_promoted: false, ..facts }).await;
            match step {
                Step::Wait(why @ (Wait::Failed(..) | Wait::CannotSetAside(_))) => {
                    return Err(Stopped::Failed(format!("the replica {why}")));
                }
                Step::Wait(Wait::Repair(_)) if differs_from.is_some() => {
                    return Err(Stopped::Failed(
                        "it is not truncated before the damage of the serving log is repaired".into(),
                    ));
                }
                Step::Verify(_) | Step::Wait(_) => self.all.runtime.sleep(TICK).await,
                Step::Delete(_) | Step::SetAside(_) | Step::Unlist(_) => {
                    // The step is repeated if it had no effect.
                    self.all.runtime.sleep(TICK / 10).await;
                    return Ok(step);
                }
                _ => return Ok(step),
            }
        }
    }

    /// Moves the replica to the built-in engine, and deletes the damaged log. The next [`Self::attempt`] moves it back.
    async fn rebuild(&mut self, wanted: &Wanted, log: &PairedLog, Rebuild { patches, done }: Rebuild) {
        let damaged = log.serving().location;
        let had_copy = Copies::of(&self.all.engines, self.id).listed().iter().any(|it| it.disk().is_some());
        if damaged.engine() == BUILT_IN {
            return;
        }
        self.begin(wanted, None);
        self.patches = Some(patches);
        let outcome = self.move_to_built_in(wanted, log).await;
        self.patches = None;
        log.leave_second();
        self.update_progress(|progress| progress.phase = Phase::Copying);
        match outcome {
            Ok(()) => drop(done.send(Ok(()))),
            Err(Stopped::Failed(why) | Stopped::Damaged(_, why)) => {
                drop(done.send(Err(format!("the copy to {BUILT_IN}: {why}"))))
            }
            Err(Stopped::Outdated) => drop(done),
        }
        let unused = match &self.target {
            _ if log.serving().location.engine() == BUILT_IN => &damaged,
            Some(target) if !had_copy => target,
            _ => return,
        };
        self.all.runtime.sleep(PAUSE).await;
        // The rebuild has read the one log to write the other.
        let copies = Copies::of(&self.all.engines, self.id);
        if let Some(copy) = copies.list().await.copies.iter().find(|copy| copy.location == *unused) {
            let _next_attempt_checks_it =
                copies.delete(copy, &Redundant::by_comparison(copy, Default::default())).await;
        }
    }

    async fn move_to_built_in(&mut self, wanted: &Wanted, log: &PairedLog) -> Result<(), Stopped> {
        let engines = &self.all.engines;
        if engines.registry.stored(BUILT_IN).is_none_or(|it| it.survives != Survives::PowerLoss) {
            return Err(Stopped::Failed("this broker has no data directory".into()));
        }
        let location = Copies::of(engines, self.id)
            .location_for_log(BUILT_IN)
            .map_err(|why| Stopped::Failed(with_causes(&why)))?;
        self.target = Some(location.clone());
        let needed = log.state().bytes.saturating_add(self.all.free_bytes_min.load(Ordering::Relaxed));
        if let Some((_, free)) = engines.device_of(&location).filter(|(_, free)| *free < needed) {
            let disk = if location == LogLocation::of_engine(BUILT_IN) {
                "the data directory".into()
            } else {
                location.to_string()
            };
            return Err(Stopped::Failed(format!(
                "it needs {needed} free bytes in {disk}, which has {free}: free up space"
            )));
        }
        let copy = Copies::of(engines, self.id).open_copy(&location, log, wanted.segment_bytes).await;
        self.fill(wanted, log, copy.map_err(|why| Stopped::Failed(with_causes(&why)))?).await
    }

    /// Brings the future or shadow log up to date, and keeps it so.
    async fn fill(&mut self, wanted: &Wanted, log: &PairedLog, second: NamedLog) -> Result<(), Stopped> {
        // No shadow is ever served, so it needs no flag.
        let copy = self.shadowed.is_none().then(|| second.log.clone());
        log.between_replacements().await.set_copy(copy);
        self.check_space()?;
        // The comparison of the leftovers finds the earlier replacements.
        self.settled(wanted, log).await?;
        self.missed = None;
        self.check_leftovers(wanted, log, &second).await?;
        self.all.stale_copies.forget(self.id, &second.location);
        let former = log.serving().location;
        let pairing = self.catch_up(wanted, log, &second).await?;
        let limit = if self.shadowed.is_some() { ANSWER_WITHIN } else { DELAY_MAX };
        let runtime = self.all.runtime.clone();
        let watched = pairing.clone();
        let watch = self.all.runtime.spawn_restarting("future and shadow logs", move || {
            let runtime = runtime.clone();
            let pairing = watched.clone();
            async move {
                while pairing.ended().is_none() {
                    runtime.sleep(TICK).await;
                    pairing.end_if_late(limit);
                }
            }
        });
        let outcome = self.follow(wanted, log, second, &pairing).await;
        watch.abort();
        if outcome.is_ok() && log.serving().location != former {
            self.all.stale_copies.record_compared(self.id, former);
        }
        outcome
    }

    /// Starts the report again, unless the same shadow or move continues.
    fn begin(&mut self, wanted: &Wanted, shadow: Option<&Shadow>) {
        self.target = None;
        self.changes_disk = false;
        self.shadowed.take_if(|shadowed| shadow.is_none_or(|shadow| shadow.engine != shadowed.name));
        if self.shadowed.is_none() {
            self.forget_compared_from(Offset::ZERO);
        }
        let mut entries = lock(&self.all.entries);
        let Some(entry) = entries.get_mut(&self.id) else { return };
        if self.shadowed.is_none() && entry.progress.of != wanted.second {
            (entry.progress, entry.timings) = Default::default();
        }
        (entry.progress.of, entry.progress.phase) = (wanted.second.clone(), Phase::Copying);
        self.timings = entry.timings.clone();
    }

    async fn open_shadow(&mut self, shadow: &Shadow, segment_bytes: u64) -> Result<NamedLog, Stopped> {
        let Some(shadows) = &self.all.engines.shadows else {
            return Err(Stopped::Failed("only the program `chronik` can start the process of a shadow".into()));
        };
        self.check_space()?;
        let (id, name) = (self.id, shadow.engine.clone());
        let store = shadows.store(id.topic, &name).map_err(Stopped::Failed)?;
        let shadowed = self.shadowed.get_or_insert(Shadowed { store, name: name.clone(), engine: None });
        let opened = async {
            let engine = shadowed.engine.insert(shadowed.store.engine(shadow).await?);
            let log = engine.open(id, OpenOptions { mode: OpenMode::CreateIfMissing, segment_bytes }).await;
            Ok((log.map_err(|why| with_causes(&why))?, engine.capabilities().survives))
        };
        let late = |_| Err(format!("it has not started and opened its log within {} s", OPEN_WITHIN.as_secs()));
        let (log, survives) =
            self.all.runtime.timeout(OPEN_WITHIN, opened).await.unwrap_or_else(late).map_err(Stopped::Failed)?;
        if survives == Survives::Nothing {
            self.forget_compared_from(Offset::ZERO);
        }
        Ok(NamedLog::new(LogLocation::of_engine(&name), log))
    }

    /// Does one piece of work and then rests as long, so that future and shadow logs take at most half of a processor
    /// or disk. Work that waits for a slow engine gives up its permit, so that it does not stop the other logs.
    pub(super) async fn paced<T>(&self, work: impl Future<Output = T>) -> T {
        let (runtime, mut work) = (&self.all.runtime, std::pin::pin!(work));
        let copy_permit = self.all.copy_permit.acquire().await;
        let began = runtime.monotonic();
        let Ok(result) = runtime.timeout(TICK, &mut work).await else {
            drop(copy_permit);
            return work.await;
        };
        runtime.sleep(runtime.monotonic().0.saturating_sub(began.0)).await;
        result
    }

    /// Waits until no change is in progress, and records replacements. Returns the number of changes, and the
    /// truncation since the last call.
    pub(super) async fn settled(&mut self, wanted: &Wanted, log: &PairedLog) -> Result<(u64, Option<Offset>), Stopped> {
        loop {
            self.check(wanted, log)?;
            if let Some(changes) = log.changes() {
                let cut = log.take_cut();
                if let Some(cut) = cut {
                    self.forget_compared_from(cut);
                }
                if let Some(replaced) = log.take_missed() {
                    self.once_compared = self.once_compared.max(self.compared);
                    self.missed = Some(joined(self.missed.take(), replaced));
                    self.compared = Offset::ZERO;
                }
                return Ok((changes, cut));
            }
            self.all.runtime.sleep(TICK / 10).await;
        }
    }

    pub(super) fn forget_compared_from(&mut self, offset: Offset) {
        self.compared = self.compared.min(offset);
        self.once_compared = self.once_compared.min(offset);
    }

    pub(super) fn both<'a>(&'a self, log: &'a PairedLog, second: &'a NamedLog) -> Both<'a> {
        Both {
            runtime: &self.all.runtime,
            serving: log,
            patches: self.patches.as_ref(),
            second,
            timings: &self.timings,
        }
    }

    /// Copies records until the future or shadow log has all, and pairs the logs.
    async fn catch_up(&mut self, wanted: &Wanted, log: &PairedLog, second: &NamedLog) -> Result<Arc<Pairing>, Stopped> {
        let (mut unsynced, mut moved_at) = (0, self.all.runtime.monotonic());
        let mut values_of = None;
        loop {
            let (changes, cut) = self.settled(wanted, log).await?;
            self.check_space()?;
            let both = self.both(log, second);
            both.check_flag()?;
            let before = second.log.state().end;
            let mut copied_bytes = 0;
            let round = async {
                both.align(log.state(), cut).await?;
                if values_of.replace(changes) != Some(changes) {
                    both.copy_values().await?;
                }
                let serving = log.collect();
                let left = serving.end.0 - second.log.state().end.0;
                self.update_progress(|progress| {
                    (progress.phase, progress.offsets_left) = (Phase::Copying, left.max(0))
                });
                if left > 0 {
                    copied_bytes = both.copy(serving.end).await?;
                    unsynced += copied_bytes;
                }
                let copied = second.log.state();
                if (copied.start, copied.end) == (serving.start, serving.end) {
                    let how = (self.all.runtime.clone(), self.shadowed.is_none(), self.timings.clone());
                    let pairing = log.pair(second.clone(), changes, how);
                    if pairing.is_some() {
                        both.write().await;
                        return Ok(pairing);
                    }
                }
                log.unpair();
                if unsynced >= SYNC_EVERY_BYTES {
                    unsynced = 0;
                    both.call(|log, done| log.sync(copied.end, done)).await?;
                }
                Ok::<_, Stopped>(None)
            };
            if let Some(pairing) = self.paced(round).await? {
                return Ok(pairing);
            }
            let kept = second.log.state();
            self.update_progress(|progress| progress.bytes = [log.state().bytes, kept.bytes]);
            self.keep_to_rate(wanted, log, copied_bytes).await?;
            let now = self.all.runtime.monotonic();
            if kept.end != before || log.changes() != Some(changes) {
                moved_at = now;
            } else if moved_at + ANSWER_WITHIN < now {
                return Err(Stopped::Failed(format!("its log has not grown beyond offset {before} for too long")));
            } else {
                self.all.runtime.sleep(TICK / 10).await;
            }
        }
    }

    async fn failed(&mut self, wanted: &Wanted, log: &PairedLog, why: String) {
        let runtime = self.all.runtime.clone();
        let is_in_own_engine = || log.serving().location.engine() == wanted.storage;
        let is_shadow = matches!(wanted.second, Some(SecondEngine::Shadow(_))) && is_in_own_engine();
        if is_shadow {
            // A command ends the process for all replicas at once, and this one may not know of the command yet.
            runtime.sleep(TICK * 3).await;
        }
        if let Some(partition) = self.partition().filter(|_| !is_shadow) {
            // A move also writes to the serving log. On a full disk, the check waits for space.
            let _may_be_late = runtime.timeout(DELAY_MAX, partition.check_log()).await;
        }
        if self.check(wanted, log).is_err() {
            return self.update_progress(|progress| progress.phase = Phase::Copying);
        }
        self.record_move_failure((!is_in_own_engine()).then(|| why.clone()));
        self.all.engines.disks.record_failed_move(self.id, &why);
        let (topic, partition, mut is_new) = (&wanted.topic, self.id.partition, false);
        self.update_progress(|progress| {
            progress.phase = Phase::Failed;
            is_new = progress.failure.replace(why.clone()).is_none_or(|before| before != why);
        });
        if !is_shadow {
            if is_new {
                tracing::warn!(topic, partition, "the future log of a move has failed and is copied again: {why}");
            }
            return runtime.sleep(PAUSE).await;
        }
        tracing::warn!(topic, partition, "the shadow has ended, and the partition continues without it: {why}");
        match self.check_space() {
            // Its files stay for the author of the engine.
            Ok(()) => self.shadowed.iter_mut().for_each(|shadowed| shadowed.engine = None),
            Err(_) => self.shadowed = None,
        }
        while self.wanted().is_some_and(|now| now.second == wanted.second) {
            runtime.sleep(TICK).await;
        }
    }
}
