//! Delays the commits of transactions for a moment, while a backup reads the ends of all partitions.
//!
//! Nothing depends on the delay: the backup checks in `__transaction_state` that no commit was decided meanwhile. The delay
//! only lets that check succeed in a busy cluster.

use chronik_core::time::Monotonic;
use chronik_runtime::{Runtime, lock};
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::Notify;

/// The longest delay of a commit, also if the backup is killed. Well below the usual time-outs of transactions and requests.
pub const HOLD_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub struct CommitHold {
    until: Mutex<Option<Monotonic>>,
    released: Notify,
}

impl CommitHold {
    /// Begins a delay of at most [`HOLD_MAX`]. Zero ends it.
    pub fn set(&self, runtime: &Runtime, span: Duration) {
        *lock(&self.until) = (!span.is_zero()).then(|| runtime.monotonic() + span.min(HOLD_MAX));
        if span.is_zero() {
            self.released.notify_waiters();
        }
    }

    /// Waits for the end of the current delay, if there is one. A later delay does not prolong the wait.
    pub async fn pass(&self, runtime: &Runtime) {
        // Created first, so that no release is missed.
        let released = self.released.notified();
        let until = *lock(&self.until);
        if let Some(until) = until.filter(|until| runtime.monotonic() < *until) {
            let _released_or_over = runtime.timeout_at(until, released).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_runtime::clock::Clock;
    use tokio::time::{Instant, sleep};

    #[tokio::test(start_paused = true)]
    async fn a_commit_waits_until_the_release_or_the_limit() {
        let (runtime, hold) = (Runtime::tokio_without_writes(Clock::start()), CommitHold::default());
        let waited = async || {
            let began = Instant::now();
            hold.pass(&runtime).await;
            began.elapsed().as_secs()
        };
        assert_eq!(waited().await, 0);
        hold.set(&runtime, Duration::from_secs(1_000));
        assert_eq!(waited().await, HOLD_MAX.as_secs());
        assert_eq!(waited().await, 0);
        hold.set(&runtime, HOLD_MAX);
        let release = async {
            sleep(Duration::from_secs(1)).await;
            hold.set(&runtime, Duration::ZERO);
        };
        assert_eq!(tokio::join!(waited(), release).0, 1);
    }
}
