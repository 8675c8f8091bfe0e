//! Makes logs durable: a queue of waiting logs and a few jobs that process it.
//!
//! **Group commit.** A log is in the queue or being synced at most once. Calls that arrive meanwhile wait for the next
//! round, which begins when the current one ends and covers all of them. The writes of logs that wait at the same time
//! are *coalesced*: one sync of the [`crate::journal`] makes the small rounds durable together. The other rounds are
//! synced in their own files, in parallel if there are enough threads. Only one job coalesces at a time, and logs that
//! arrive meanwhile form its next round. So the busier the logs are, the more of them share a sync. If the journal
//! cannot accept rounds, each log is synced individually or, if many logs wait and the options allow it, the whole file
//! system is synced. Jobs of the syncer wait only for the device.
//!
//! **Many threads.** Write coalescing is serial, so with many threads the coalescing job does only what it must. Other
//! jobs sync the large rounds meanwhile, and report the durable ones. The next coalescing begins when all are reported,
//! so that it covers these logs, too.

use crate::disk::{Disk, Shortage};
use crate::journal::{JournalOutcome, PendingRound};
use crate::log::SegmentLog;
use crate::options::SegmentOptions;
use crate::shared::{RETRY, Shared};
use crate::threads::{Job, Lane};
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub struct Syncer {
    threads_max: usize,
    coalesced_max: usize,
    /// `None` if the coalescing job reports all rounds itself.
    reports_per_job: Option<usize>,
    /// Time between a sync that many logs shared and the next write coalescing.
    coalesce_wait: Duration,
    /// Number of waiting logs from which the whole file system is synced; `None` if this is not allowed.
    filesystem_from_logs: Option<usize>,
    queue: Mutex<Queue>,
}

/// Maximum number of logs whose rounds begin together, for each unit of [`crate::SyncPolicy::scale`].
const COALESCED_MAX: usize = 256;

/// Number of logs in one sync of the journal from which the next sync is delayed. Smaller numbers occur when a few
/// producers each wait for their answers, and a delay does not help them.
const WAIT_FROM_LOGS: usize = 3;

/// Size of one sync of the journal from which the next sync is not delayed. Its bytes cost more than the sync itself, so a
/// larger one saves little.
const WAIT_BELOW_BYTES: u64 = 128 << 10;

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Arc<SegmentLog>>,
    /// Rounds that have begun and are to be synced in their own files.
    in_place: VecDeque<PendingRound>,
    /// Logs whose rounds begin with direct writes. These wait for the device, so they are not coalesced.
    direct: VecDeque<Arc<SegmentLog>>,
    /// `direct` and `waiting` take turns, so that neither waits for ever.
    has_direct_turn: bool,
    /// Rounds that the journal has made durable, in shares for one job each.
    to_report: VecDeque<Vec<PendingRound>>,
    /// Number of such shares that wait or are being reported.
    reporting: usize,
    /// A job is coalescing writes, or a delayed coalescing is scheduled.
    coalescing: bool,
    running: usize,
    /// Jobs of [`Syncer::run_beside`] and [`Syncer::set_timer`] that have not begun.
    other_jobs: usize,
}

impl Queue {
    /// Whether a job or a timer will take the waiting logs when the present coalescing is complete.
    fn is_coalescing(&self) -> bool {
        self.coalescing || self.reporting > 0
    }

    /// Whether a job could begin a sync now.
    fn has_syncs(&self) -> bool {
        let can_take_waiting = !self.waiting.is_empty() && !self.is_coalescing();
        can_take_waiting || !self.in_place.is_empty() || !self.direct.is_empty()
    }
}

/// Next step of a job.
enum Step {
    Report(Vec<PendingRound>),
    FileSystem(VecDeque<Arc<SegmentLog>>),
    InPlace(PendingRound),
    Coalesce(Vec<Arc<SegmentLog>>),
    Alone(Arc<SegmentLog>),
    Direct(Arc<SegmentLog>),
}

impl Syncer {
    pub fn new(options: &SegmentOptions, may_sync_filesystem: bool) -> Self {
        let policy = &options.sync;
        Self {
            threads_max: policy.threads,
            coalesced_max: COALESCED_MAX.saturating_mul(policy.scale()),
            reports_per_job: (policy.scale() > 1).then_some(options.reports_per_job),
            coalesce_wait: policy.coalesce_wait,
            filesystem_from_logs: may_sync_filesystem.then_some(policy.filesystem_from_logs),
            queue: Mutex::default(),
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        // Single pushes and pops leave the queue valid.
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a log. The caller ensures that it is not in the queue yet.
    pub fn add(&self, shared: &Arc<Shared>, log: Arc<SegmentLog>) {
        let mut queue = self.queue();
        queue.waiting.push_back(log);
        if !queue.is_coalescing() {
            self.start(shared, queue);
        }
    }

    /// Like [`Self::add`], for a log whose queued runs are to be written directly.
    pub fn add_direct(&self, shared: &Arc<Shared>, log: Arc<SegmentLog>) {
        let mut queue = self.queue();
        queue.direct.push_back(log);
        self.start(shared, queue);
    }

    /// Starts another job unless the maximum number is running.
    fn start(&self, shared: &Arc<Shared>, mut queue: MutexGuard<'_, Queue>) {
        if queue.running < self.threads_max {
            queue.running += 1;
            drop(queue);
            Self::add_job(shared);
        }
    }

    fn add_job(shared: &Arc<Shared>) {
        let own = shared.clone();
        shared.threads.run(Lane::Sync, Box::new(move || own.syncer.work(&own)));
    }

    /// Runs `job` in the lane of syncs, also if the syncer never runs out of work. Its jobs can occupy all threads of that lane.
    pub fn run_beside(&self, shared: &Arc<Shared>, job: Job) {
        shared.threads.run(Lane::Sync, self.counted(shared, job));
    }

    /// Like [`Self::run_beside`], after `wait`.
    pub fn set_timer(&self, shared: &Arc<Shared>, wait: Duration, job: Job) {
        shared.threads.run_after(wait, Lane::Sync, self.counted(shared, job));
    }

    fn counted(&self, shared: &Arc<Shared>, job: Job) -> Job {
        self.queue().other_jobs += 1;
        let own = shared.clone();
        Box::new(move || {
            own.syncer.queue().other_jobs -= 1;
            job();
        })
    }

    fn work(&self, shared: &Arc<Shared>) {
        while let Some(step) = self.next(shared) {
            match step {
                Step::Report(rounds) => {
                    Self::end_rounds(shared, rounds, Ok(()));
                    self.queue().reporting -= 1;
                }
                Step::FileSystem(logs) => Self::sync_all(shared, logs.into_iter().map(PendingRound::begin).collect()),
                Step::InPlace(mut pending) => {
                    pending.log.extend_round(&mut pending.round);
                    Self::sync_in_place(shared, pending);
                }
                Step::Coalesce(logs) => self.coalesce(shared, logs),
                Step::Alone(log) => Self::sync_in_place(shared, PendingRound::begin(log)),
                Step::Direct(log) => {
                    let round = log.begin_direct_round();
                    Self::sync_in_place(shared, PendingRound { log, round });
                }
            }
            let queue = self.queue();
            // A thread takes another job, or checks timers, only when its job has ended.
            if queue.other_jobs > 0 && queue.has_syncs() {
                drop(queue);
                return Self::add_job(shared);
            }
        }
    }

    fn next(&self, shared: &Arc<Shared>) -> Option<Step> {
        let mut queue = self.queue();
        if let Some(rounds) = queue.to_report.pop_front() {
            return Some(Step::Report(rounds));
        }
        if let Some(pending) = queue.in_place.pop_front() {
            return Some(Step::InPlace(pending));
        }
        queue.has_direct_turn = !queue.has_direct_turn;
        if queue.has_direct_turn
            && let Some(log) = queue.direct.pop_front()
        {
            return Some(Step::Direct(log));
        }
        let ready = shared.journal.is_ready();
        if !ready && self.is_many(queue.waiting.len()) {
            let logs = std::mem::take(&mut queue.waiting);
            drop(queue);
            shared.journal.request(shared);
            return Some(Step::FileSystem(logs));
        }
        if !queue.waiting.is_empty() && !queue.is_coalescing() && ready {
            queue.coalescing = true;
            let count = queue.waiting.len().min(self.coalesced_max);
            return Some(Step::Coalesce(queue.waiting.drain(..count).collect()));
        }
        let log = if queue.is_coalescing() { None } else { queue.waiting.pop_front() };
        if log.is_none()
            && let Some(log) = queue.direct.pop_front()
        {
            return Some(Step::Direct(log));
        }
        match log {
            Some(log) => {
                let more = !queue.waiting.is_empty();
                if more && self.reports_per_job.is_some() {
                    // Logs that arrived during the reports have started no job.
                    self.start(shared, queue);
                } else {
                    drop(queue);
                }
                if more && !ready {
                    shared.journal.request(shared);
                }
                Some(Step::Alone(log))
            }
            None => {
                queue.running -= 1;
                None
            }
        }
    }

    /// Begins the rounds of these logs, makes the small ones durable together, and queues the others to be synced in
    /// their own files.
    fn coalesce(&self, shared: &Arc<Shared>, logs: Vec<Arc<SegmentLog>>) {
        let rounds = logs.into_iter().map(PendingRound::begin).collect();
        // A sync of the file system also serves many medium rounds, and writes them only once.
        let (mut small, mut in_place) = shared.journal.choose(rounds, self.filesystem_from_logs.is_none());
        if self.reports_per_job.is_some() && !small.is_empty() {
            self.pass_on(shared, &mut in_place);
        }
        let (mut batches, mut many) = (0, false);
        while !small.is_empty() {
            let JournalOutcome { mut durable, left, next_batch } = shared.journal.write(shared, small);
            batches += 1;
            if durable.len() > 1 || batches > 1 {
                durable.iter_mut().for_each(|pending| pending.round.share());
            }
            let bytes: u64 = durable.iter().map(|pending| pending.round.bytes()).sum();
            many = batches == 1
                && durable.len() >= WAIT_FROM_LOGS
                && bytes < WAIT_BELOW_BYTES
                && !self.coalesce_wait.is_zero();
            self.report(shared, durable);
            in_place.extend(left);
            small = next_batch;
            if !small.is_empty() {
                self.pass_on(shared, &mut in_place);
            }
        }
        if self.is_many(in_place.len()) {
            Self::sync_all(shared, std::mem::take(&mut in_place));
        }
        let mut queue = self.queue();
        queue.in_place.extend(in_place);
        // If rounds must be synced in their own files, or the next batch is full, no extra delay is needed.
        let waits = many && queue.in_place.is_empty() && queue.waiting.len() < self.coalesced_max;
        queue.coalescing = waits;
        // This job continues with one of them or coalesces the writes of the waiting logs.
        let alone = if waits || shared.journal.is_ready() { 0 } else { queue.waiting.len() };
        let count = (queue.in_place.len() + alone).min(self.threads_max);
        drop(queue);
        if waits {
            let after = shared.clone();
            self.set_timer(shared, self.coalesce_wait, Box::new(move || after.syncer.coalesce_again(&after)));
        }
        (1..count).for_each(|_| self.start(shared, self.queue()));
    }

    /// Lets other jobs sync these rounds while batches are written, unless they are to share a sync of the file system.
    fn pass_on(&self, shared: &Arc<Shared>, in_place: &mut Vec<PendingRound>) {
        if self.is_many(in_place.len()) {
            return;
        }
        for round in in_place.drain(..) {
            let mut queue = self.queue();
            queue.in_place.push_back(round);
            self.start(shared, queue);
        }
    }

    /// Ends rounds that the journal has made durable. The calling job keeps one share of them.
    fn report(&self, shared: &Arc<Shared>, mut durable: Vec<PendingRound>) {
        while let Some(share) = self.reports_per_job.filter(|share| durable.len() > *share) {
            let rounds = durable.split_off(durable.len() - share);
            let mut queue = self.queue();
            queue.to_report.push_back(rounds);
            queue.reporting += 1;
            self.start(shared, queue);
        }
        Self::end_rounds(shared, durable, Ok(()));
    }

    /// Called after the delay, as a new job of the syncer.
    fn coalesce_again(&self, shared: &Arc<Shared>) {
        let mut queue = self.queue();
        queue.coalescing = false;
        queue.running += 1;
        drop(queue);
        self.work(shared);
    }

    /// Whether one sync of the file system is cheaper for this many logs.
    fn is_many(&self, logs: usize) -> bool {
        self.filesystem_from_logs.is_some_and(|from| logs >= from)
    }

    /// Syncs a log in its own files.
    fn sync_in_place(shared: &Arc<Shared>, pending: PendingRound) {
        let PendingRound { log, mut round } = pending;
        match round.sync_files(&*shared.disk) {
            Err(error) if Shortage::of(&error).is_some() => {
                let again = shared.clone();
                let resume = move || Self::sync_in_place(&again, PendingRound { log, round });
                shared.syncer.set_timer(shared, RETRY, Box::new(resume));
            }
            outcome => {
                log.report_round(&round, outcome.map_err(Arc::new));
                log.end_round(round);
            }
        }
    }

    /// Syncs the whole file system. That alone is not enough: the kernel may have reported a log's failed write to another such
    /// sync, and XFS does not flush the device after writes into allocated blocks.
    fn sync_all(shared: &Arc<Shared>, mut coalesced: Vec<PendingRound>) {
        coalesced.iter_mut().for_each(|coalesced| coalesced.round.share());
        if let Err(error) = shared.disk.sync_filesystem() {
            return Self::end_rounds(shared, coalesced, Err(Arc::new(error)));
        }
        let mut written = Vec::with_capacity(coalesced.len());
        for pending in coalesced {
            match pending.round.check_written() {
                Ok(()) => written.push(pending),
                Err(error) => Self::end_rounds(shared, vec![pending], Err(Arc::new(error))),
            }
        }
        match written.iter().find_map(|pending| pending.round.flush_device()) {
            Some(flushed) => Self::end_rounds(shared, written, flushed.map_err(Arc::new)),
            None => written.into_iter().for_each(|pending| Self::sync_in_place(shared, pending)),
        }
    }

    /// Ends the rounds of one sync. All are reported before any log writes its index.
    fn end_rounds(shared: &Shared, rounds: Vec<PendingRound>, outcome: Result<(), Arc<io::Error>>) {
        shared.threads.report_together(&mut || {
            rounds.iter().for_each(|PendingRound { log, round }| log.report_round(round, outcome.clone()));
        });
        rounds.into_iter().for_each(|PendingRound { log, round }| log.end_round(round));
    }
}
