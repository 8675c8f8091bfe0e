//! A timer for a changing deadline. The earliest deadline counts.
//!
//! A partition sets its deadline after each change. It is usually unchanged or later, which costs one comparison. An
//! earlier deadline replaces the timer, since short deadlines (sending the high watermark to followers, in
//! milliseconds) must not wait for long ones (a throttled replica, in about a second). When the timer fires, the
//! partition computes its deadline again.

use chronik_core::time::Monotonic;
use chronik_runtime::{TaskHandle, lock};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

const UNSET: u64 = u64::MAX;

/// A timer that fires at the earliest deadline that was set.
#[derive(Debug)]
pub struct Timer {
    /// When the timer fires, in nanoseconds. Changed only under the lock.
    at: AtomicU64,
    task: Mutex<Option<TaskHandle>>,
}

impl Default for Timer {
    fn default() -> Self {
        Self { at: AtomicU64::new(UNSET), task: Mutex::default() }
    }
}

fn nanos(at: Monotonic) -> u64 {
    // Later deadlines, centuries away, are never reached.
    u64::try_from(at.0.as_nanos()).unwrap_or(UNSET - 1).min(UNSET - 1)
}

impl Timer {
    /// Makes sure that the timer fires at `at` or earlier. `spawn` starts a task that waits until `at` and calls
    /// [`Timer::fired`] before it checks what is due.
    pub fn set(&self, at: Monotonic, spawn: impl FnOnce() -> TaskHandle) {
        let at = nanos(at);
        // If the timer has fired in the meantime, its task sees the caller's change and sets the next timer.
        if self.at.load(Ordering::Acquire) <= at {
            return;
        }
        let mut task = lock(&self.task);
        if self.at.load(Ordering::Acquire) <= at {
            return;
        }
        if let Some(later) = task.replace(spawn()) {
            later.abort();
        }
        self.at.store(at, Ordering::Release);
    }

    /// The timer for `at` has fired. Another timer may have replaced it at the same moment; then both tasks check what
    /// is due, which is harmless.
    pub fn fired(&self, at: Monotonic) {
        let mut task = lock(&self.task);
        if self.at.load(Ordering::Acquire) == nanos(at) {
            self.at.store(UNSET, Ordering::Release);
            *task = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::time::Duration;
    use tokio::sync::mpsc;

    #[tokio::test(start_paused = true)]
    async fn the_earliest_deadline_counts_and_each_timer_fires_once() {
        let start = tokio::time::Instant::now();
        let timer = Arc::new(Timer::default());
        let (sender, mut fired_at) = mpsc::unbounded_channel();
        let set = |ms: u64| {
            let at = Monotonic(Duration::from_millis(ms));
            timer.set(at, || {
                let (timer, sender) = (timer.clone(), sender.clone());
                let wait = async move {
                    tokio::time::sleep_until(start + at.0).await;
                    timer.fired(at);
                    let _ = sender.send(ms);
                };
                let task = tokio::spawn(wait);
                TaskHandle::new(move || task.abort())
            });
        };
        [1_000, 2_000, 1_000, 5, 7, 1_000].into_iter().for_each(&set);
        assert_eq!(fired_at.recv().await, Some(5));
        set(1_000);
        set(1_500);
        assert_eq!(fired_at.recv().await, Some(1_000));
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert!(fired_at.try_recv().is_err(), "nothing else was set");
    }
}
