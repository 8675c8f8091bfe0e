//! The runtime of a process's host: its clock, timers and tasks. What the host asks for is done after the current step.

use super::{Process, Put, Shared};
use crate::rng::Rng;
use chronik_core::time::{Monotonic, Now, Timestamp};
use chronik_runtime::{Platform, TaskHandle, Work, lock};
use chronik_storage_segment::threads::Lane;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Wall-clock time at the beginning of every run.
const WALL_BEGIN_MS: i64 = 1_700_000_000_000;

/// A process's clock relative to the simulated time.
#[derive(Debug, Default)]
pub(super) struct Clock {
    /// Drift of the monotonic clock in parts per million.
    pub(super) drift_ppm: i64,
    pub(super) wall_offset_ms: AtomicI64,
}

impl Clock {
    pub(super) fn now(&self, now_us: u64) -> Now {
        let us = i64::try_from(now_us).unwrap_or(i64::MAX);
        let own = us + us / 1_000 * self.drift_ppm / 1_000;
        Now {
            monotonic: Monotonic(Duration::from_micros(own.unsigned_abs())),
            wall: Timestamp(WALL_BEGIN_MS + own / 1_000 + self.wall_offset_ms.load(Ordering::Relaxed)),
        }
    }

    /// Converts a duration on this clock to simulated time.
    pub(super) fn true_span(&self, span: Duration) -> Duration {
        let us = i64::try_from(span.as_micros()).unwrap_or(i64::MAX);
        Duration::from_micros((us - us / 1_000 * self.drift_ppm / 1_000).unsigned_abs())
    }
}

/// What a process's host has asked for.
pub(super) enum Asked {
    Spawn { of: Process, task: Work },
    Wake { of: Process, at_us: u64, waker: Waker, waits: Arc<AtomicBool> },
}

/// The runtime of a process's host.
pub(super) struct SimPlatform {
    pub(super) shared: Arc<Shared>,
    pub(super) of: Process,
    pub(super) clock: Arc<Clock>,
    pub(super) rng: Mutex<Rng>,
}

impl SimPlatform {
    fn now_us(&self) -> u64 {
        self.shared.now_us.load(Ordering::Relaxed)
    }
}

impl Platform for SimPlatform {
    fn now(&self) -> Now {
        self.clock.now(self.now_us())
    }

    fn sleep_until(&self, at: Monotonic) -> Work {
        let left = at.0.saturating_sub(self.now().monotonic.0);
        // The time advances in microseconds. A task that waits for less would otherwise be woken at once, again and again.
        let span = self.clock.true_span(left).max(Duration::from_micros((!left.is_zero()).into()));
        let until_us = self.now_us().saturating_add(u64::try_from(span.as_micros()).unwrap_or(u64::MAX / 2));
        Box::pin(HostSleep { shared: self.shared.clone(), of: self.of, until_us, wakes: None })
    }

    fn spawn(&self, task: Work) {
        lock(&self.shared.queues).asked.push(Asked::Spawn { of: self.of, task });
    }

    fn spawn_abortable(&self, task: Work) -> TaskHandle {
        let aborted = Arc::new(Aborted::default());
        self.spawn(Box::pin(Abortable { task: Some(task), aborted: aborted.clone() }));
        TaskHandle::new(move || {
            aborted.is_set.store(true, Ordering::Relaxed);
            let waker = lock(&aborted.waker).take();
            waker.into_iter().for_each(Waker::wake);
        })
    }

    fn run_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        lock(&self.shared.queues).put.push(Put { of: self.of, lane: Lane::Work, wait: None, job });
    }

    fn write(&self, write: &mut dyn FnMut()) {
        write();
    }

    fn random(&self) -> [u8; 16] {
        lock(&self.rng).identity()
    }
}

#[derive(Default)]
struct Aborted {
    is_set: AtomicBool,
    waker: Mutex<Option<Waker>>,
}

/// A task that ends at its next step after it was aborted.
struct Abortable {
    task: Option<Work>,
    aborted: Arc<Aborted>,
}

impl Future for Abortable {
    type Output = ();
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.aborted.is_set.load(Ordering::Relaxed) {
            self.task = None;
        }
        *lock(&self.aborted.waker) = Some(cx.waker().clone());
        match &mut self.task {
            Some(task) => task.as_mut().poll(cx),
            None => Poll::Ready(()),
        }
    }
}

/// Waits for a time, in a process's host.
struct HostSleep {
    shared: Arc<Shared>,
    of: Process,
    until_us: u64,
    /// Whom the timer wakes, and whether it is still waited for.
    wakes: Option<(Waker, Arc<AtomicBool>)>,
}

impl HostSleep {
    fn cancel(&mut self) {
        if let Some((_, waits)) = self.wakes.take() {
            waits.store(false, Ordering::Relaxed);
        }
    }
}

impl Drop for HostSleep {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl Future for HostSleep {
    type Output = ();
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.shared.now_us.load(Ordering::Relaxed) >= self.until_us {
            return Poll::Ready(());
        }
        // The host polls a new request once before its task waits for it.
        if !self.wakes.as_ref().is_some_and(|(waker, _)| waker.will_wake(cx.waker())) {
            self.cancel();
            let waits = Arc::new(AtomicBool::new(true));
            let (of, at_us, waker) = (self.of, self.until_us, cx.waker().clone());
            self.wakes = Some((waker.clone(), waits.clone()));
            lock(&self.shared.queues).asked.push(Asked::Wake { of, at_us, waker, waits });
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rt::{SIMULATION, Sim};
    use crate::trace::{Trace, TraceOutput};

    #[test]
    fn a_timer_wakes_the_task_that_has_polled_it_last() {
        let sim = Sim::new(Rng::new(1), Trace::new(TraceOutput::Silent));
        let platform = sim.platform(SIMULATION);
        let mut sleep = platform.sleep_until(platform.now().monotonic + Duration::from_secs(1));
        assert!(sleep.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        let has_woken = Arc::new(AtomicBool::new(false));
        let woken = has_woken.clone();
        sim.spawn(SIMULATION, async move {
            sleep.await;
            woken.store(true, Ordering::Relaxed);
        });
        while sim.step(Duration::from_secs(2)) {}
        assert!(has_woken.load(Ordering::Relaxed));
    }
}
