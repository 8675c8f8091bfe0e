//! Keeps slow writes, which run inside tasks, from delaying all connections.
//!
//! A worker of the runtime that blocks in a write may be the one that polls the sockets, while the other workers sleep.
//! Waking another worker before each write would cost more than most writes. So a thread checks periodically, and
//! wakes a worker with an empty task only if a write has lasted [`STALL`]. It checks more often after such a write: see
//! [`check_interval`]. After [`QUIET`] without a write the thread sleeps until the next one.
//!
//! This does not help if there is no other worker, or if all are blocked. So for [`SLOW_FOR`] after a write that has
//! lasted [`SLOW`], each write first hands the other tasks of its worker to another thread, since a slow disk usually
//! stays slow for a while. Shorter writes do not count: on a busy machine a thread may wait some milliseconds for a
//! processor, and the broker would then hand over at every write.

use crossbeam_utils::CachePadded;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::thread::Thread;
use std::time::{Duration, Instant};

/// Writes longer than this noticeably delay other connections.
const STALL: Duration = Duration::from_millis(2);
/// The interval of checks if writes stall from time to time.
const CHECK: Duration = Duration::from_millis(10);
/// The interval after [`CALM_AFTER`] without a stall. At low rates, more checks take a noticeable part of the processor time.
const CALM_CHECK: Duration = Duration::from_millis(40);
/// Longer than the intervals at which a file system commits its journal and writes back, which is when writes stall.
const CALM_AFTER: Duration = Duration::from_secs(40);
/// How long further stalls are expected. On a busy machine, some write waits for a processor several times a second, and
/// permanent frequent checks would take 3 % of the processor time.
const STALLS_FOR: Duration = Duration::from_millis(20);
/// Longer than any wait for a processor, and than any write to a healthy disk.
const SLOW: Duration = Duration::from_millis(100);
/// How long further slow writes are expected after a slow one.
const SLOW_FOR: Duration = Duration::from_secs(1);
/// The thread sleeps after this time without a write.
const QUIET: Duration = Duration::from_millis(100);
/// How soon the thread exits after the `StallWatch` was dropped.
const LEAVE_WITHIN: Duration = Duration::from_secs(1);
/// Slots for writing threads. More threads share slots, and a shared slot may hide a slow write.
const SLOTS: usize = 64;

/// Observes the writes of one runtime.
pub struct StallWatch {
    start: Instant,
    /// When each thread's current write began, in microseconds since `start`; zero if there is none.
    began_us: [CachePadded<AtomicU64>; SLOTS],
    /// A write has begun since the last check.
    has_written: AtomicBool,
    asleep: AtomicBool,
    /// Until when slow writes are expected, in microseconds since `start`.
    slow_until_us: AtomicU64,
    thread: Thread,
}

thread_local! {
    static SLOT: usize = {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        NEXT.fetch_add(1, Ordering::Relaxed) % SLOTS
    };
}

impl StallWatch {
    /// Starts the thread for this runtime.
    pub fn start(runtime: tokio::runtime::Handle) -> std::io::Result<Arc<Self>> {
        let (give, take) = std::sync::mpsc::channel::<Weak<Self>>();
        let thread = std::thread::Builder::new().name("stall-watch".into()).spawn(move || {
            if let Ok(watch) = take.recv() {
                look(&watch, &runtime);
            }
        })?;
        let watch = Arc::new(Self {
            start: Instant::now(),
            began_us: [const { CachePadded::new(AtomicU64::new(0)) }; SLOTS],
            has_written: AtomicBool::new(false),
            asleep: AtomicBool::new(false),
            slow_until_us: AtomicU64::new(0),
            thread: thread.thread().clone(),
        });
        // The thread waits for this message, so it is still running.
        let _ = give.send(Arc::downgrade(&watch));
        Ok(watch)
    }

    /// Runs `write` and observes its duration.
    pub fn during<R>(&self, write: impl FnOnce() -> R) -> R {
        let slot = SLOT.with(|slot| &self.began_us[*slot]);
        let now_us = self.now_us();
        slot.store(now_us.max(1), Ordering::SeqCst);
        if !self.has_written.load(Ordering::Relaxed) {
            self.has_written.store(true, Ordering::Relaxed);
        }
        if self.asleep.load(Ordering::SeqCst) && self.asleep.swap(false, Ordering::SeqCst) {
            self.thread.unpark();
        }
        let result = match now_us < self.slow_until_us.load(Ordering::Relaxed) && has_workers() {
            true => tokio::task::block_in_place(write),
            false => write(),
        };
        slot.store(0, Ordering::SeqCst);
        result
    }

    /// Expects slow writes for [`SLOW_FOR`].
    fn expect_slow_writes(&self) {
        let until = self.start.elapsed() + SLOW_FOR;
        self.slow_until_us.store(u64::try_from(until.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// The duration of the longest write in progress.
    fn longest(&self) -> Option<Duration> {
        let now = self.now_us();
        let began = self.began_us.iter().map(|began| began.load(Ordering::SeqCst)).filter(|began| *began > 0);
        began.map(|began| Duration::from_micros(now.saturating_sub(began))).max()
    }
}

/// Whether this thread belongs to a runtime with several workers.
fn has_workers() -> bool {
    let here = tokio::runtime::Handle::try_current();
    here.is_ok_and(|runtime| runtime.runtime_flavor() == tokio::runtime::RuntimeFlavor::MultiThread)
}

fn look(watch: &Weak<StallWatch>, runtime: &tokio::runtime::Handle) {
    let (mut last_write, mut last_stall) = (Instant::now(), None);
    loop {
        let Some(watch) = watch.upgrade() else { return };
        if watch.has_written.swap(false, Ordering::Relaxed) {
            last_write = Instant::now();
        }
        match watch.longest() {
            Some(lasted) => {
                last_write = Instant::now();
                if lasted >= SLOW {
                    watch.expect_slow_writes();
                }
                if lasted >= STALL {
                    last_stall = Some(last_write);
                    drop(runtime.spawn(async {}));
                }
            }
            None if last_write.elapsed() > QUIET => {
                watch.asleep.store(true, Ordering::SeqCst);
                // A write that began just before may have missed that the thread sleeps.
                if watch.longest().is_none() {
                    drop(watch);
                    std::thread::park_timeout(LEAVE_WITHIN);
                }
                continue;
            }
            None => {}
        }
        drop(watch);
        std::thread::sleep(check_interval(last_stall.map(|at| at.elapsed())));
    }
}

fn check_interval(since_stall: Option<Duration>) -> Duration {
    match since_stall {
        Some(since) if since < STALLS_FOR => STALL,
        Some(since) if since < CALM_AFTER => CHECK,
        _ => CALM_CHECK,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_write_wakes_another_worker() {
        // One worker is blocked in a write. A timer, which only the runtime's driver can fire, must still fire.
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let watch = StallWatch::start(runtime.handle().clone()).unwrap();
        let fired = Arc::new(AtomicBool::new(false));
        let seen = fired.clone();
        runtime.spawn(async move {
            tokio::time::sleep(Duration::from_millis(5)).await;
            seen.store(true, Ordering::SeqCst);
        });
        let writing = runtime.spawn(async move {
            let began = Instant::now();
            watch.during(|| {
                while !fired.load(Ordering::SeqCst) {
                    assert!(began.elapsed() < Duration::from_secs(60), "the timer never fires");
                    std::thread::sleep(Duration::from_millis(1));
                }
            });
        });
        runtime.block_on(writing).unwrap();
    }

    #[test]
    fn after_a_slow_write_the_next_one_hands_over_the_only_worker() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let watch = StallWatch::start(runtime.handle().clone()).unwrap();
        let writing = runtime.spawn(async move {
            let began = Instant::now();
            let wait = |what| {
                assert!(began.elapsed() < Duration::from_secs(60), "{what}");
                std::thread::sleep(Duration::from_millis(1));
            };
            watch.during(|| {
                while watch.slow_until_us.load(Ordering::SeqCst) == 0 {
                    wait("the slow write is not detected");
                }
            });
            let served = Arc::new(AtomicBool::new(false));
            let other = served.clone();
            tokio::spawn(async move { other.store(true, Ordering::SeqCst) });
            // The same state with a longer period, since the test machine may be slow.
            watch.slow_until_us.store(u64::MAX, Ordering::SeqCst);
            watch.during(|| {
                while !served.load(Ordering::SeqCst) {
                    wait("no other task runs");
                }
            });
        });
        runtime.block_on(writing).unwrap();
    }
}
