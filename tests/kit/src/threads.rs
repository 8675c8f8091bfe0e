//! Simulated threads for the segment engine.

use chronik_base::rng::Rng;
use chronik_storage_segment::threads::{Job, Lane, Threads};
use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Maximum number of jobs for a future. A log of a few files needs some dozens.
const JOBS_MAX: usize = 100_000;

/// Runs jobs one at a time when the test requests it. By default they run in the order of their arrival.
#[derive(Clone, Default)]
pub struct SimThreads(Arc<Mutex<Jobs>>);

#[derive(Default)]
struct Jobs {
    due: VecDeque<Job>,
    later: VecDeque<Job>,
    rng: Option<Rng>,
    /// The time, and how much each reading advances it.
    clock: Option<(Duration, Duration)>,
}

impl SimThreads {
    /// Runs the jobs in a random order.
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Jobs { rng: Some(Rng(seed)), ..Jobs::default() })))
    }

    /// Starts a clock that each reading advances by `step`.
    pub fn set_clock_step(&self, step: Duration) {
        self.jobs().clock = Some((Duration::ZERO, step));
    }

    fn jobs(&self) -> MutexGuard<'_, Jobs> {
        self.0.lock().expect("no job runs under this lock")
    }

    /// Runs one job and returns whether there was one. Delayed jobs run only when no other job is due.
    pub fn step(&self) -> bool {
        let job = {
            let mut jobs = self.jobs();
            let count = jobs.due.len();
            let pick = jobs.rng.as_mut().map_or(0, |rng| rng.index(count));
            jobs.due.remove(pick).or_else(|| jobs.later.pop_front())
        };
        job.map(|job| job()).is_some()
    }

    /// Runs all due jobs, but no delayed ones.
    pub fn settle(&self) {
        while !self.jobs().due.is_empty() {
            self.step();
        }
    }

    /// Runs jobs until `future` is complete.
    pub fn drive<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        for _ in 0..JOBS_MAX {
            if let Poll::Ready(outcome) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return outcome;
            }
            assert!(self.step(), "no jobs are left, but the future is not complete");
        }
        panic!("{JOBS_MAX} jobs did not complete the future");
    }
}

impl Threads for SimThreads {
    fn run(&self, _lane: Lane, job: Job) {
        self.jobs().due.push_back(job);
    }

    fn run_after(&self, _wait: Duration, _lane: Lane, job: Job) {
        self.jobs().later.push_back(job);
    }

    fn now(&self) -> Option<Duration> {
        self.jobs().clock.as_mut().map(|(now, step)| {
            *now += *step;
            *now
        })
    }
}
