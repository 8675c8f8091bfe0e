//! Releases a plug-in's buffers and logs on a separate thread if one of its callbacks is running on the current one. A
//! plug-in may make a callback while holding its own locks, and calling into it then could deadlock.
//!
//! The same thread enforces the deadlines of calls.

use crate::numbers;
use crate::slots;
use crate::stuck::{Function, Watched};
use std::cell::Cell;
use std::ffi::c_void;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// Interval between checks for overdue calls. Deadlines are in seconds.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

thread_local! {
    static IN_CALLBACK: Cell<u32> = const { Cell::new(0) };
}

/// A plug-in's function that releases a buffer or a log.
pub(crate) type Release = unsafe extern "C" fn(*mut c_void);

/// A buffer or log to release.
struct Task {
    release: Release,
    token: *mut c_void,
}

// SAFETY: only `release` uses the token, and the contract allows calling it from any thread.
unsafe impl Send for Task {}

impl Task {
    fn hand_back(self) {
        // SAFETY: guaranteed by the caller of `hand_back`; the task is consumed, so this runs once.
        Watched::ANY.call(Function::Release, || unsafe { (self.release)(self.token) });
    }
}

static REAPER: LazyLock<Mutex<Sender<Task>>> = LazyLock::new(|| {
    let (tasks, wait) = channel::<Task>();
    let work = move || {
        let mut next_check = Instant::now() + CHECK_INTERVAL;
        loop {
            match wait.recv_timeout(next_check.saturating_duration_since(Instant::now())) {
                Ok(task) => task.hand_back(),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if Instant::now() >= next_check {
                let tick = TICKS.fetch_add(1, Ordering::Relaxed) + 1;
                slots::give_up(|op| op.overdue(tick));
                numbers::open_logs().iter().for_each(|log| log.give_up_ready(tick));
                next_check = Instant::now() + CHECK_INTERVAL;
            }
        }
    };
    if let Err(error) = thread::Builder::new().name("plugin-reaper".into()).spawn(work) {
        tracing::error!(%error, "no thread watches over plug-ins: their buffers are not released");
    }
    Mutex::new(tasks)
});

/// Number of [`CHECK_INTERVAL`] intervals since the start: a clock that is very cheap to read.
static TICKS: AtomicU64 = AtomicU64::new(0);

pub(crate) fn tick() -> u64 {
    TICKS.load(Ordering::Relaxed)
}

/// The number of ticks that cover at least `time`.
pub(crate) fn ticks_in(time: Duration) -> u64 {
    u64::try_from(time.as_nanos() / CHECK_INTERVAL.as_nanos()).unwrap_or(u64::MAX).saturating_add(1)
}

/// Starts the thread that enforces deadlines.
pub(crate) fn start() {
    LazyLock::force(&REAPER);
}

/// Runs `work` as part of a plug-in's callback.
#[inline(always)]
pub(crate) fn in_callback<R>(work: impl FnOnce() -> R) -> R {
    struct Leave;
    impl Drop for Leave {
        #[inline(always)]
        fn drop(&mut self) {
            IN_CALLBACK.set(IN_CALLBACK.get() - 1);
        }
    }
    IN_CALLBACK.set(IN_CALLBACK.get() + 1);
    let _leave = Leave;
    work()
}

/// Releases a buffer or log: on this thread, or on another one if a callback is running on this thread.
///
/// # Safety
/// The plug-in passed both values together, and they are released only once.
pub(crate) unsafe fn hand_back(release: Release, token: *mut c_void) {
    let task = Task { release, token };
    if IN_CALLBACK.with(Cell::get) == 0 {
        return task.hand_back();
    }
    let tasks = REAPER.lock().unwrap_or_else(PoisonError::into_inner);
    let _gone_only_with_the_process = tasks.send(task);
}
