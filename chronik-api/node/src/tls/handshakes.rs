//! Bounds the handshakes in progress.
//!
//! A client that begins a handshake and does not finish it costs memory and a connection slot. An honest client
//! finishes within a few round trips. So if there are too many, the oldest one is given up, and new clients are served.

use super::refused::Refused;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::oneshot;

/// The maximum number of unfinished handshakes: about 20 MiB. A client whose round trips take 100 ms finishes as long as
/// fewer than 3,000 connections arrive per second.
pub const UNFINISHED_MAX: usize = 1_000;

/// The unfinished handshakes, by the order of their beginning.
#[derive(Debug)]
pub struct Handshakes {
    unfinished_max: usize,
    unfinished: Mutex<Unfinished>,
}

#[derive(Debug, Default)]
struct Unfinished {
    next: u64,
    /// Dropping a sender ends its handshake.
    by_age: BTreeMap<u64, oneshot::Sender<()>>,
}

/// Removes a handshake when it ends.
struct HandshakeSlot<'a> {
    all: &'a Handshakes,
    number: u64,
}

impl Drop for HandshakeSlot<'_> {
    fn drop(&mut self) {
        self.all.lock().by_age.remove(&self.number);
    }
}

impl Handshakes {
    pub fn new(unfinished_max: usize) -> Self {
        Self { unfinished_max: unfinished_max.max(1), unfinished: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Unfinished> {
        lock(&self.unfinished)
    }

    /// Runs a handshake, until `within` has passed or too many newer ones have begun.
    pub async fn run<T>(
        &self,
        within: Duration,
        handshake: impl Future<Output = Result<T, Refused>>,
    ) -> Result<T, Refused> {
        let (slot, given_up) = self.begin();
        let done = tokio::select! {
            biased;
            done = tokio::time::timeout(within, handshake) => done.unwrap_or(Err(Refused::TimedOut(within))),
            _ = given_up => Err(Refused::GivenUp),
        };
        drop(slot);
        done
    }

    fn begin(&self) -> (HandshakeSlot<'_>, oneshot::Receiver<()>) {
        let (end, given_up) = oneshot::channel();
        let mut unfinished = self.lock();
        if unfinished.by_age.len() >= self.unfinished_max {
            unfinished.by_age.pop_first();
        }
        let number = unfinished.next;
        unfinished.next += 1;
        unfinished.by_age.insert(number, end);
        (HandshakeSlot { all: self, number }, given_up)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};
    use std::sync::Arc;

    #[tokio::test(start_paused = true)]
    async fn the_oldest_handshake_is_given_up_for_a_new_one() {
        let all = Arc::new(Handshakes::new(2));
        let begin = || {
            let all = all.clone();
            tokio::spawn(async move { all.run(Duration::from_secs(10), pending::<Result<(), _>>()).await })
        };
        let (first, second) = (begin(), begin());
        tokio::task::yield_now().await;
        assert!(all.run(Duration::from_secs(10), ready(Ok(()))).await.is_ok());
        assert!(matches!(first.await.expect("it ends"), Err(Refused::GivenUp)));
        assert!(matches!(second.await.expect("it ends"), Err(Refused::TimedOut(_))));
        assert!(all.lock().by_age.is_empty());
    }
}
