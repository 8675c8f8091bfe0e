//! Collects the facts about a replica's logs for [`chronik_core::copies::choice`], and carries out the steps for its
//! stale copies.

use super::redundancy::{Question, RedundancyChecker};
use super::totals::Totals;
use crate::engines::copies::{Copies, Listing};
use crate::engines::{Engines, LogError};
use chronik_core::causes::with_causes;
use chronik_core::copies::choice::{Facts, Replica, Step, Test, Tried, Wait, next_step};
use chronik_core::copies::redundancy::{NotRedundant, Redundant};
use chronik_core::copies::{Copy, LogLocation};
use chronik_core::disks::fitness::Lack;
use chronik_core::ids::{LeaderEpoch, LogId};
use chronik_core::time::Monotonic;
use chronik_core::wal::EngineError;
use chronik_runtime::{Runtime, lock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;

/// Redundancy checks that read at the same time. Each holds two pieces of 1 MiB.
const TESTS_MAX: usize = 4;
/// How long the result of a check counts, and how long a check waits after a failure or at damage.
const RESULT_LASTS: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_secs(3);

/// What is known about the redundancy of one stale copy.
enum Known {
    Testing,
    Tested(Test, Result<Redundant, NotRedundant>),
    Compared(LeaderEpoch),
    Failed(String),
}

type ByLocation = BTreeMap<LogLocation, (Known, Monotonic)>;

pub(crate) struct StaleCopies {
    engines: Arc<Engines>,
    runtime: Runtime,
    totals: Arc<Totals>,
    redundancy_checker: Arc<RedundancyChecker>,
    /// At most one entry for each stale copy, with the time at which it ends.
    known: Mutex<BTreeMap<LogId, ByLocation>>,
    without_quarantine: Mutex<BTreeSet<LogLocation>>,
    permits: Semaphore,
}

fn counts((known, until): &(Known, Monotonic), now: Monotonic) -> bool {
    matches!(known, Known::Testing) || now < *until
}

impl StaleCopies {
    pub(super) fn new(
        engines: Arc<Engines>,
        runtime: Runtime,
        totals: Arc<Totals>,
        redundancy_checker: Arc<RedundancyChecker>,
    ) -> Arc<Self> {
        let permits = Semaphore::new(TESTS_MAX);
        Arc::new(Self {
            engines,
            runtime,
            totals,
            redundancy_checker,
            known: Mutex::default(),
            without_quarantine: Mutex::default(),
            permits,
        })
    }

    /// `None` if the node no longer has the replica.
    fn replica(&self, id: LogId) -> Option<Replica> {
        match self.engines.owner.metadata() {
            Some((node, image)) => Replica::of(&image, node, id),
            None => Some(Replica { is_only_copy: true, is_in_sync: true, ..Replica::default() }),
        }
    }

    /// What the metadata, the disks and the logs show. The caller adds its own task, and whether the replica is offline.
    pub(super) async fn facts(&self, id: LogId) -> Option<Facts> {
        let logs = Copies::of(&self.engines, id);
        let mut gone = [logs.listed(), logs.former()].concat();
        let Listing { copies, mut unexamined } = logs.list().await;
        let mut facts = Facts { replica: self.replica(id)?, works: logs.serving().is_some(), ..Facts::default() };
        if let Some(state) = self.engines.disks.state() {
            unexamined.retain(|(location, _)| location.disk().is_none_or(|number| state.is_online(number)));
            let full =
                state.disks.iter().filter(|(_, it)| it.space.is_full() || it.fitness.lack() == Some(Lack::Space));
            facts.full.extend(full.map(|(number, _)| LogLocation::Disk(*number)));
            facts.is_promoted = state.locations.promoted_from(id).is_some();
            facts.replica.lossy_epoch = facts.replica.lossy_epoch.max(state.locations.lossy_epoch(id));
        }
        let locations =
            || copies.iter().map(|copy| &copy.location).chain(unexamined.iter().map(|(location, _)| location));
        gone.retain(|location| locations().all(|other| other != location));
        Some(Facts { copies, gone, unexamined: unexamined.pop(), has_damage: self.totals.damage.holds(id), ..facts })
    }

    fn tried(&self, id: LogId, has_damage: bool) -> Tried {
        let without_quarantine = Vec::from_iter(lock(&self.without_quarantine).iter().cloned());
        let mut tried = Tried { without_quarantine, ..Tried::default() };
        let (mut all, now) = (lock(&self.known), self.runtime.monotonic());
        let Some(known) = all.get_mut(&id) else { return tried };
        known.retain(|_, entry| counts(entry, now) && (!has_damage || matches!(entry.0, Known::Testing)));
        for (location, (known, _)) in known {
            match known {
                Known::Tested(test, result) => tried.tests.push((test.clone(), result.clone())),
                Known::Compared(epoch) => tried.compared = Some((location.clone(), *epoch)),
                Known::Testing | Known::Failed(_) => {}
            }
        }
        tried
    }

    /// Whether a redundancy check of one of the replica's stale copies has ended, and its result still counts.
    pub(crate) fn has_result(&self, id: LogId) -> bool {
        let now = self.runtime.monotonic();
        let is_result = |entry: &(Known, Monotonic)| matches!(entry.0, Known::Tested(..)) && counts(entry, now);
        lock(&self.known).get(&id).is_some_and(|known| known.values().any(is_result))
    }

    fn record(&self, id: LogId, location: LogLocation, known: Known, lasts: Duration) {
        let (mut all, now) = (lock(&self.known), self.runtime.monotonic());
        all.retain(|_, known| known.values().any(|entry| counts(entry, now)));
        all.entry(id).or_default().insert(location, (known, now + lasts));
    }

    /// A move has compared the log in this location with the serving one, and has handed over.
    pub(super) fn record_compared(&self, id: LogId, location: LogLocation) {
        if let Some(replica) = self.replica(id) {
            self.record(id, location, Known::Compared(replica.leader_epoch), RESULT_LASTS);
        }
    }

    /// Forgets the results for a log that is about to be written, or is gone.
    pub(super) fn forget(&self, id: LogId, location: &LogLocation) {
        if let Some(known) = lock(&self.known).get_mut(&id) {
            known.retain(|other, (known, _)| other != location || matches!(known, Known::Testing));
        }
    }

    /// Returns the next step. It has begun a [`Step::Verify`], and has done a [`Step::Unlist`], [`Step::Delete`] or
    /// [`Step::SetAside`]. The caller carries out the others.
    pub(super) async fn advance(self: &Arc<Self>, id: LogId, facts: &Facts) -> Step {
        let mut step = next_step(facts, &self.tried(id, facts.has_damage));
        if let Step::Wait(Wait::CannotSetAside(location)) = &step
            && let Some(copy) = facts.copies.iter().find(|copy| copy.location == *location)
            && self.engines.orders.delete_logs.contains(&id.to_string())
        {
            step = Step::Delete(Redundant::by_comparison(copy, facts.replica.leader_epoch));
        }
        let location = match &step {
            Step::Verify(Test { location, .. }) | Step::SetAside(location) | Step::Unlist(location) => location,
            Step::Delete(redundant) => redundant.location(),
            _ => return step,
        };
        let (logs, copy) = (Copies::of(&self.engines, id), facts.copies.iter().find(|copy| copy.location == *location));
        let done = match (&step, copy) {
            (Step::Verify(test), Some(copy)) => return self.verify(id, copy, test),
            (Step::Delete(redundant), Some(copy)) => logs.delete(copy, redundant).await,
            (Step::SetAside(_), Some(copy)) => logs.set_aside(copy).await,
            _ => logs.unlist(location).await,
        };
        match done {
            Ok(()) => self.forget(id, location),
            Err(LogError::Engine(EngineError::CannotSetAside)) => {
                lock(&self.without_quarantine).insert(location.clone());
            }
            Err(why) => return Step::Wait(Wait::Failed(location.clone(), with_causes(&why))),
        }
        step
    }

    /// Begins a redundancy check, unless one runs or has just failed.
    fn verify(self: &Arc<Self>, id: LogId, copy: &Copy, test: &Test) -> Step {
        match lock(&self.known).get(&id).and_then(|known| known.get(&test.location)) {
            Some((Known::Testing, _)) => return Step::Verify(test.clone()),
            Some((Known::Failed(why), _)) => return Step::Wait(Wait::Failed(test.location.clone(), why.clone())),
            _ => {}
        }
        self.record(id, test.location.clone(), Known::Testing, Duration::ZERO);
        let (stale_copies, copy, asked) = (self.clone(), copy.clone(), test.clone());
        self.runtime.spawn(async move {
            let outcome =
                stale_copies.runtime.tasks().named("stale copies").attempt(stale_copies.test(id, &copy, &asked)).await;
            let (known, lasts) = match outcome.unwrap_or_else(|_| Err("its test has panicked".into())) {
                Ok(Err(not_redundant)) if not_redundant.awaits_repair => {
                    (Known::Tested(asked, Err(not_redundant)), RETRY_AFTER)
                }
                Ok(result) => (Known::Tested(asked, result), RESULT_LASTS),
                Err(why) => (Known::Failed(why), RETRY_AFTER),
            };
            stale_copies.record(id, copy.location, known, lasts);
        });
        Step::Verify(test.clone())
    }

    async fn test(&self, id: LogId, copy: &Copy, test: &Test) -> Result<Result<Redundant, NotRedundant>, String> {
        let _permit = self.permits.acquire().await;
        let mut log = None;
        if copy.is_readable {
            log = Some(
                Copies::of(&self.engines, id).open_stale_copy(&copy.location).await.map_err(|why| with_causes(&why))?,
            );
        }
        self.redundancy_checker
            .test(Question { id, copy, log, from: test.from, peer: test.peer, basis: test.basis })
            .await
    }
}
