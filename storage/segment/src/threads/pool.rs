//! The threads of one lane. Their number follows the load, up to a maximum.
//!
//! A job wakes the thread that has been idle for the shortest time, or starts one if none is idle. So a light load stays on
//! few threads, whose memory is in the processor's cache, and the others end.

use super::{Job, Starter};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Time after which a thread without work ends. It is long enough for steady traffic and short enough that an idle
/// broker uses few resources.
const IDLE_STAY: Duration = Duration::from_secs(10);

pub struct Pool {
    name: &'static str,
    pub threads_max: usize,
    idle_stay: Duration,
    starter: Starter,
    jobs: Mutex<Jobs>,
}

#[derive(Default)]
struct Jobs {
    due: VecDeque<Job>,
    /// Jobs by due time, then in order of arrival.
    later: BTreeMap<(Instant, u64), Job>,
    arrivals: u64,
    /// Time at which an idle thread next checks `later`. One thread does this for all.
    next_check: Option<Instant>,
    threads: usize,
    /// Each wakes one idle thread. The last one is used first.
    idle: VecDeque<Arc<Condvar>>,
    ending: bool,
}

impl Pool {
    pub(super) fn new(name: &'static str, threads_max: usize, starter: Starter) -> Arc<Self> {
        Arc::new(Self { name, threads_max, idle_stay: IDLE_STAY, starter, jobs: Mutex::default() })
    }

    /// A new pool whose threads are started in the same way.
    pub fn resized(&self, name: &'static str, threads_max: usize) -> Arc<Self> {
        Self::new(name, threads_max, self.starter.clone())
    }

    fn jobs(&self) -> MutexGuard<'_, Jobs> {
        // No job runs under this lock, and single pushes and pops leave the queues valid.
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The threads end when no job is due.
    pub fn end(&self) {
        let mut jobs = self.jobs();
        jobs.ending = true;
        jobs.idle.drain(..).for_each(|wake| wake.notify_one());
    }

    pub fn add(self: &Arc<Self>, when: Option<Instant>, job: Job) {
        let mut jobs = self.jobs();
        match when {
            None => jobs.due.push_back(job),
            Some(when) => {
                jobs.arrivals += 1;
                let arrival = jobs.arrivals;
                jobs.later.insert((when, arrival), job);
                // A busy thread, often the caller itself, checks `later` when its job ends.
                if jobs.next_check.is_some_and(|at| at <= when) || jobs.threads > jobs.idle.len() {
                    return;
                }
            }
        }
        if let Some(wake) = jobs.idle.pop_back() {
            drop(jobs);
            wake.notify_one();
        } else if jobs.threads < self.threads_max {
            let thread = Counted::new(self, &mut jobs);
            drop(jobs);
            let started = self.starter.start(self.name, Box::new(move || thread.serve()));
            if started.is_err() {
                self.serve_if_alone();
            }
        }
    }

    /// Runs the jobs on the calling thread, if the system cannot start a thread and there is no other one.
    fn serve_if_alone(self: &Arc<Self>) {
        let mut jobs = self.jobs();
        if jobs.threads == 0 {
            let thread = Counted::new(self, &mut jobs);
            drop(jobs);
            thread.serve();
        }
    }

    /// Runs jobs until the thread is no longer needed. Returns with the lock, so that no job is left for this thread.
    fn serve(&self) -> MutexGuard<'_, Jobs> {
        let wake = Arc::new(Condvar::new());
        let mut jobs = self.jobs();
        loop {
            let now = Instant::now();
            jobs.make_due(now);
            if let Some(job) = jobs.due.pop_front() {
                drop(jobs);
                job();
                jobs = self.jobs();
                continue;
            }
            if jobs.ending {
                return jobs;
            }
            let first = jobs.later.first_key_value().map(|(&(when, _), _)| when);
            let next_check = first.filter(|first| jobs.next_check.is_none_or(|at| at > *first));
            if next_check.is_some() {
                jobs.next_check = next_check;
                // A job would keep this thread from checking, so it is the last to get one.
                jobs.idle.push_front(wake.clone());
            } else {
                jobs.idle.push_back(wake.clone());
            }
            let wait = next_check.map_or(self.idle_stay, |at| at - now);
            let (woken, outcome) = wake.wait_timeout(jobs, wait).unwrap_or_else(PoisonError::into_inner);
            jobs = woken;
            jobs.idle.retain(|other| !Arc::ptr_eq(other, &wake));
            if next_check.is_some() && jobs.next_check == next_check {
                jobs.next_check = None;
            }
            let kept = jobs.later.is_empty() || jobs.next_check.is_some();
            if outcome.timed_out() && next_check.is_none() && jobs.due.is_empty() && kept {
                return jobs;
            }
        }
    }
}

impl Jobs {
    /// Queues the delayed jobs whose time has come. The calling thread takes one job, and idle threads take the others.
    fn make_due(&mut self, now: Instant) {
        while let Some(first) = self.later.first_entry().filter(|first| first.key().0 <= now) {
            self.due.push_back(first.remove());
            if self.due.len() > 1
                && let Some(wake) = self.idle.pop_back()
            {
                wake.notify_one();
            }
        }
    }
}

/// A thread that counts towards the maximum until it ends, panics or cannot be started.
struct Counted {
    pool: Arc<Pool>,
    has_ended: bool,
}

impl Counted {
    fn new(pool: &Arc<Pool>, jobs: &mut Jobs) -> Self {
        jobs.threads += 1;
        Self { pool: pool.clone(), has_ended: false }
    }

    fn serve(mut self) {
        self.pool.serve().threads -= 1;
        self.has_ended = true;
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        if !self.has_ended {
            self.pool.jobs().threads -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::threads::start_thread;
    use std::sync::{RwLock, mpsc};

    /// Reached only if the test hangs.
    const SOON: Duration = Duration::from_secs(60);

    fn pool(threads_max: usize, idle_stay: Duration) -> Arc<Pool> {
        Arc::new(Pool {
            name: "test",
            threads_max,
            idle_stay,
            starter: Starter::new(start_thread),
            jobs: Mutex::default(),
        })
    }

    fn wait_until(mut is_reached: impl FnMut() -> bool) {
        let began = Instant::now();
        while !is_reached() {
            assert!(began.elapsed() < SOON, "the state was not reached");
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn run_one(pool: &Arc<Pool>) {
        let (done, received) = mpsc::channel();
        pool.add(None, Box::new(move || done.send(()).expect("the test waits")));
        received.recv_timeout(SOON).expect("the job runs");
        wait_until(|| {
            let jobs = pool.jobs();
            jobs.idle.len() == jobs.threads
        });
    }

    /// Adds jobs that wait for each other. Returns the number of threads when `running` of them have begun.
    fn burst(pool: &Arc<Pool>, jobs: usize, running: usize) -> usize {
        let gate = Arc::new(RwLock::new(()));
        let closed = gate.write().expect("it is new");
        let (begun, received) = mpsc::channel();
        for _ in 0..jobs {
            let gate = gate.clone();
            let begun = begun.clone();
            let job = move || {
                begun.send(()).expect("the test waits");
                drop(gate.read());
            };
            pool.add(None, Box::new(job));
        }
        (0..running).for_each(|_| received.recv_timeout(SOON).expect("each job gets a thread"));
        let threads = pool.jobs().threads;
        drop(closed);
        (running..jobs).for_each(|_| received.recv_timeout(SOON).expect("the others follow"));
        threads
    }

    #[test]
    fn a_burst_starts_threads_up_to_the_maximum_also_if_one_is_idle() {
        let pool = pool(16, SOON);
        (0..5).for_each(|_| run_one(&pool));
        assert_eq!(pool.jobs().threads, 1);
        assert_eq!(burst(&pool, 10, 10), 10);
        assert_eq!(burst(&pool, 40, 16), 16);
        pool.end();
    }

    #[test]
    fn spare_threads_end_while_a_light_load_continues() {
        let pool = pool(8, Duration::from_millis(300));
        assert_eq!(burst(&pool, 8, 8), 8);
        wait_until(|| {
            run_one(&pool);
            pool.jobs().threads <= 1
        });
        wait_until(|| pool.jobs().threads == 0);
    }

    #[test]
    fn no_job_is_left_for_a_thread_that_ends() {
        let pool = pool(1, Duration::ZERO);
        let (done, received) = mpsc::channel();
        for _ in 0..500 {
            let done = done.clone();
            pool.add(None, Box::new(move || done.send(()).expect("the test waits")));
            received.recv_timeout(SOON).expect("the job runs");
        }
    }
}
