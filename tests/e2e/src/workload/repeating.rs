//! A thread that repeats a piece of work at a steady rate.

use crate::cluster::TIMEOUT;
use chronik_kit::wait::Wait;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The thread also ends when this value is dropped.
pub struct Repeating<S> {
    name: &'static str,
    successes: Arc<AtomicU64>,
    running: Sender<()>,
    thread: JoinHandle<S>,
}

impl<S: Send + 'static> Repeating<S> {
    /// `work` gets the state and the number of the attempt, and returns whether it has succeeded.
    pub fn start(
        name: &'static str,
        every: Duration,
        mut state: S,
        mut work: impl FnMut(&mut S, u64) -> bool + Send + 'static,
    ) -> Self {
        let (successes, (running, stopped)) = (Arc::<AtomicU64>::default(), channel());
        let counted = successes.clone();
        let thread = std::thread::spawn(move || {
            for attempt in 0.. {
                let began = Instant::now();
                counted.fetch_add(work(&mut state, attempt).into(), Relaxed);
                if stopped.recv_timeout(every.saturating_sub(began.elapsed())) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
            state
        });
        Self { name, successes, running, thread }
    }

    pub fn successes(&self) -> u64 {
        self.successes.load(Relaxed)
    }

    /// Waits for a further success.
    pub fn goes_on(&self) {
        let before = self.successes();
        Wait::at_most(TIMEOUT).until(&format!("{} go on", self.name), || {
            assert!(!self.thread.is_finished(), "{} have failed", self.name);
            self.successes() > before
        });
    }

    pub fn finish(self) -> S {
        drop(self.running);
        self.thread.join().unwrap_or_else(|_| panic!("{} have failed", self.name))
    }
}
