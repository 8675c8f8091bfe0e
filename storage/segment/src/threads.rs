//! Interface between the engine and threads: work that waits for a device is a job in a lane.
//!
//! **Purpose.** Only [`ThreadPools`] starts threads or waits for time in this crate. A simulator can run the same jobs
//! one at a time, in an order that its seed determines.
//!
//! **Invariant.** A job never waits for another job. Work that must follow a job is added to a lane when it is due. So
//! one thread per lane, or one thread for all lanes, is enough to finish all jobs.

mod pool;

use pool::Pool;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Sender, SyncSender, channel, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

pub type Job = Box<dyn FnOnce() + Send>;

/// Jobs of different lanes do not delay each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Reads that wait for the device.
    Read,
    /// Syncs.
    Sync,
    /// All other work: truncations, small values, opening, deleting and writes that a caller has passed on.
    Work,
}

pub trait Threads: Send + Sync {
    fn run(&self, lane: Lane, job: Job);

    /// Runs a job after `wait`, as soon as a thread of the lane is free.
    fn run_after(&self, wait: Duration, lane: Lane, job: Job);

    /// The time since a fixed moment. Without a clock, a log never delays a sync to wait for further runs, and sends nothing
    /// from its files.
    fn now(&self) -> Option<Duration> {
        None
    }

    /// Whether callers must never wait for the device, because they also serve other devices. Their writes then go to
    /// [`Threads::run_write`].
    fn spares_callers(&self) -> bool {
        false
    }

    /// The number of engines that share the memory of the process.
    fn engines(&self) -> usize {
        1
    }

    /// Runs a write that its caller would otherwise make.
    fn run_write(&self, job: Job) {
        self.run(Lane::Work, job);
    }

    /// Calls `report` once. It reports the outcomes of one sync for many logs, and does not block. Their receiver may
    /// collect them, and process them together afterwards.
    fn report_together(&self, report: &mut dyn FnMut()) {
        report();
    }
}

/// Number of threads for work other than syncs and reads. They are rarely busy, except after a crash: each checks one log then,
/// and waits for the device if the data is no longer cached.
const WORK_THREADS: usize = 8;

/// The smallest share of these that an engine gets, so that one long job does not delay all others.
const WORK_THREADS_MIN: usize = 2;

/// Starts a thread with the given name. A program that embeds the engine may need special threads, for example threads
/// that receive no signals.
pub type StartThread = fn(&'static str, Job) -> io::Result<()>;

fn start_thread(name: &'static str, work: Job) -> io::Result<()> {
    thread::Builder::new().name(name.into()).spawn(work).map(drop)
}

/// Starts all threads from a thread of its own. A thread inherits the priority of the one that starts it, and a caller may
/// have a low one.
#[derive(Clone)]
struct Starter {
    start: StartThread,
    /// `None` if the system could not start this thread. Callers start threads themselves then.
    requests: Option<Sender<StartRequest>>,
}

struct StartRequest {
    name: &'static str,
    work: Job,
    answer: SyncSender<io::Result<()>>,
}

impl Starter {
    fn new(start: StartThread) -> Self {
        let (requests, received) = channel();
        let serve = move || {
            for StartRequest { name, work, answer } in received {
                // The caller waits for it.
                let _ = answer.send(start(name, work));
            }
        };
        let is_started = start("wal-start", Box::new(serve)).is_ok();
        Self { start, requests: is_started.then_some(requests) }
    }

    fn start(&self, name: &'static str, work: Job) -> io::Result<()> {
        let (answer, answered) = sync_channel(1);
        match &self.requests {
            None => (self.start)(name, work),
            // The thread only ends if `start` has panicked.
            Some(requests) => {
                let ended = || io::Error::other("the thread that starts other threads has ended");
                requests.send(StartRequest { name, work, answer }).map_err(|_| ended())?;
                answered.recv().map_err(|_| ended())?
            }
        }
    }
}

/// The threads of each lane. They are started when there is work, and end when they are idle.
pub struct ThreadPools {
    read: Arc<Pool>,
    sync: Arc<Pool>,
    work: Arc<Pool>,
    write: Option<Arc<Pool>>,
    engines: usize,
    started: Instant,
    report_together: fn(&mut dyn FnMut()),
}

impl ThreadPools {
    pub fn new(read_threads: usize, sync_threads: usize) -> Self {
        Self::started_by(start_thread, read_threads, sync_threads)
    }

    pub fn started_by(start: StartThread, read_threads: usize, sync_threads: usize) -> Self {
        let starter = Starter::new(start);
        Self {
            read: Pool::new("wal-read", read_threads, starter.clone()),
            sync: Pool::new("wal-sync", sync_threads, starter.clone()),
            work: Pool::new("wal-work", WORK_THREADS, starter),
            write: None,
            engines: 1,
            started: Instant::now(),
            report_together: |report| report(),
        }
    }

    /// Takes only a share of the threads for other work, because the process has so many engines.
    pub fn one_of(mut self, engines: usize) -> Self {
        self.engines = engines.max(1);
        self.work = self.work.resized("wal-work", (WORK_THREADS / self.engines).max(WORK_THREADS_MIN));
        self
    }

    /// See [`Threads::spares_callers`]. Up to half of the threads for other work then write. A write only copies to the page
    /// cache, and never waits for a sync.
    pub fn sparing_callers(mut self) -> Self {
        let writers = self.work.threads_max / 2;
        self.write = Some(self.work.resized("wal-write", writers));
        self.work = self.work.resized("wal-work", (self.work.threads_max - writers).max(WORK_THREADS_MIN));
        self
    }

    /// Replaces [`Threads::report_together`].
    pub fn reporting_with(mut self, report_together: fn(&mut dyn FnMut())) -> Self {
        self.report_together = report_together;
        self
    }

    fn pool(&self, lane: Lane) -> &Arc<Pool> {
        match lane {
            Lane::Read => &self.read,
            Lane::Sync => &self.sync,
            Lane::Work => &self.work,
        }
    }
}

impl Threads for ThreadPools {
    fn run(&self, lane: Lane, job: Job) {
        self.pool(lane).add(None, job);
    }

    fn run_after(&self, wait: Duration, lane: Lane, job: Job) {
        self.pool(lane).add(Some(Instant::now() + wait), job);
    }

    fn now(&self) -> Option<Duration> {
        Some(self.started.elapsed())
    }

    fn spares_callers(&self) -> bool {
        self.write.is_some()
    }

    fn engines(&self) -> usize {
        self.engines
    }

    fn run_write(&self, job: Job) {
        self.write.as_ref().unwrap_or(&self.work).add(None, job);
    }

    fn report_together(&self, report: &mut dyn FnMut()) {
        (self.report_together)(report);
    }
}

impl Drop for ThreadPools {
    fn drop(&mut self) {
        for pool in [&self.read, &self.sync, &self.work].into_iter().chain(&self.write) {
            pool.end();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Lane, ThreadPools, Threads};
    use std::sync::{Arc, mpsc};
    use std::time::Duration;

    /// Reached only if the test hangs.
    const SOON: Duration = Duration::from_secs(60);

    #[test]
    fn engines_share_the_threads_for_work_and_writes() {
        let threads_of = |engines| {
            let pools = ThreadPools::new(1, 1).one_of(engines).sparing_callers();
            (pools.work.threads_max, pools.write.as_ref().map(|pool| pool.threads_max))
        };
        assert_eq!([2, 3, 100].map(threads_of), [(2, Some(2)), (2, Some(1)), (2, Some(1))]);
        assert_eq!(ThreadPools::new(1, 1).one_of(1).work.threads_max, 8);
    }

    #[test]
    fn delayed_jobs_run_on_idle_busy_and_new_threads() {
        let threads = Arc::new(ThreadPools::new(1, 4));
        let (done, received) = mpsc::channel();
        let send = |what: &'static str| {
            let done = done.clone();
            Box::new(move || done.send(what).expect("the test waits"))
        };
        threads.run_after(Duration::from_millis(1), Lane::Sync, send("new thread"));
        assert_eq!(received.recv_timeout(SOON), Ok("new thread"));
        // The thread is idle now, or will be soon.
        threads.run_after(100 * SOON, Lane::Sync, send("much later"));
        threads.run_after(Duration::from_millis(1), Lane::Sync, send("idle"));
        assert_eq!(received.recv_timeout(SOON), Ok("idle"));
        let (pool, later) = (threads.clone(), send("busy"));
        threads.run(Lane::Sync, Box::new(move || pool.run_after(Duration::from_millis(1), Lane::Sync, later)));
        assert_eq!(received.recv_timeout(SOON), Ok("busy"));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn threads_do_not_inherit_the_priority_of_a_caller() {
        let own_priority = || rustix::process::getpriority_process(None).expect("known");
        let threads = ThreadPools::new(1, 1);
        let (done, received) = mpsc::channel();
        let usual = own_priority();
        let caller = std::thread::spawn(move || {
            rustix::process::setpriority_process(None, usual + 3).expect("a lower priority is always allowed");
            threads.run(Lane::Read, Box::new(move || done.send(own_priority()).expect("the test waits")));
            // The pools stay until the job has run.
            (received.recv_timeout(SOON), threads)
        });
        assert_eq!(caller.join().expect("no panic").0, Ok(usual));
    }

    #[test]
    fn a_delayed_job_does_not_wait_for_a_slow_one() {
        let threads = ThreadPools::new(1, 2);
        let (go, slow) = mpsc::channel::<()>();
        let (done, received) = mpsc::channel();
        // Starts two threads, which are then idle.
        let (meet, met) = mpsc::sync_channel(0);
        threads.run(Lane::Sync, Box::new(move || meet.send(()).expect("the other job must run")));
        threads.run(Lane::Sync, Box::new(move || met.recv().expect("the other job must run")));
        let waits = move || assert_eq!(slow.recv(), Err(mpsc::RecvError), "no message is sent");
        threads.run_after(Duration::from_millis(5), Lane::Sync, Box::new(waits));
        threads.run_after(
            Duration::from_millis(5),
            Lane::Sync,
            Box::new(move || done.send(()).expect("the test waits")),
        );
        assert_eq!(received.recv_timeout(SOON), Ok(()));
        drop(go);
    }
}
