//! Attempts to authenticate that wait until their password may be checked.
//!
//! After many wrong passwords ([`super::failures`]), further ones are checked slowly. An attempt waits in this login
//! throttle for a permit, so that a right password gets through while other clients still use a wrong one. A right
//! password costs nothing: the next attempt follows at once.
//!
//! **Order.** The newest and the oldest attempt at an address get the next permit alternately. So a client that comes
//! after many others is checked soon, and one that waits patiently is checked, too, while others try again and again.

use super::failures::{Failures, beginning, network};
use chronik_core::time::Monotonic;
use chronik_runtime::{Runtime, lock};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};
use tokio::sync::oneshot;

/// Attempts that wait at one address. Far more than can be checked in time if their passwords are wrong.
const WAITING_AT_ADDRESS_MAX: usize = 100;

/// The limits of wrong passwords, and the attempts that wait because of them.
pub struct LoginThrottle {
    runtime: Runtime,
    /// The maximum number of attempts that wait.
    waiting_max: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    failures: Failures,
    /// By network.
    queues: BTreeMap<IpAddr, Queue>,
    waiting: usize,
    next_number: u64,
}

#[derive(Default)]
struct Queue {
    /// Whether the oldest attempt gets the next permit.
    oldest_next: bool,
    /// In the order of arrival.
    attempts: BTreeMap<u64, Waiting>,
}

struct Waiting {
    user: Box<str>,
    permit: oneshot::Sender<()>,
}

/// A password was not checked, because too many were wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the password was not checked in time: too many were wrong for this user or from this address. Find the clients that still \
     use a wrong password"
)]
pub struct Unchecked;

/// The permit to check one password. It counts as a failure unless [`LoginPermit::was_right`] is called.
pub struct LoginPermit<'a> {
    throttle: &'a LoginThrottle,
    address: IpAddr,
    user: &'a str,
}

impl LoginPermit<'_> {
    pub(crate) fn was_right(self) {
        self.throttle.take_back(self.address, self.user);
    }
}

/// The entry of a waiting attempt in the queue.
struct Waiter<'a> {
    throttle: &'a LoginThrottle,
    address: IpAddr,
    user: &'a str,
    number: u64,
    permit: oneshot::Receiver<()>,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.throttle.state().remove(self.address, self.number);
        if self.permit.try_recv().is_ok() {
            // The client has gone before it could use its permit.
            self.throttle.take_back(self.address, self.user);
        }
    }
}

impl LoginThrottle {
    pub fn new(runtime: Runtime, waiting_max: usize) -> Self {
        Self { runtime, waiting_max, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Waits until a password of this user may be checked, but not longer than `until`. Cancellation safe.
    pub async fn next<'a>(
        &'a self,
        address: IpAddr,
        user: &'a str,
        until: Monotonic,
    ) -> Result<LoginPermit<'a>, Unchecked> {
        let (address, user) = (network(address), beginning(user));
        let permit = LoginPermit { throttle: self, address, user };
        let Some((number, receiver)) = self.state().enter(self.runtime.monotonic(), address, user, self.waiting_max)?
        else {
            return Ok(permit);
        };
        let mut waiter = Waiter { throttle: self, address, user, number, permit: receiver };
        tracing::warn!(
            client = %address,
            user,
            "logins of this user wait: many passwords from this address were wrong, so further ones are checked slowly. Find the \
             clients that still use a wrong password"
        );
        loop {
            let next = self.state().failures.next_check(address, user);
            match self.runtime.timeout_at(next.min(until), &mut waiter.permit).await {
                Ok(Ok(())) => return Ok(permit),
                // Newer attempts have filled the queue.
                Ok(Err(_)) => return Err(Unchecked),
                Err(_) => {}
            }
            let now = self.runtime.monotonic();
            self.state().hand_out(now, address);
            if now >= until {
                return waiter.permit.try_recv().map(|()| permit).map_err(|_| Unchecked);
            }
        }
    }

    fn take_back(&self, address: IpAddr, user: &str) {
        let now = self.runtime.monotonic();
        let mut state = self.state();
        state.failures.take_back(address, user);
        state.hand_out(now, address);
    }

    /// The users and addresses whose logins wait, or did a moment ago.
    pub fn delayed(&self) -> Vec<(IpAddr, Option<String>)> {
        self.state().failures.near_limit(self.runtime.monotonic())
    }
}

impl State {
    /// Counts a failure in advance if a password may be checked now. Otherwise the attempt is queued.
    fn enter(
        &mut self,
        now: Monotonic,
        address: IpAddr,
        user: &str,
        waiting_max: usize,
    ) -> Result<Option<(u64, oneshot::Receiver<()>)>, Unchecked> {
        if self.failures.next_check(address, user) <= now {
            self.failures.add(now, address, user);
            return Ok(None);
        }
        let oldest = self.queues.get(&address).and_then(|queue| {
            let is_full = queue.attempts.len() >= WAITING_AT_ADDRESS_MAX || self.waiting >= waiting_max;
            queue.attempts.keys().next().copied().filter(|_| is_full)
        });
        if let Some(oldest) = oldest {
            self.remove(address, oldest);
        }
        if self.waiting >= waiting_max {
            return Err(Unchecked);
        }
        let (permit, receiver) = oneshot::channel();
        let number = self.next_number;
        self.next_number += 1;
        self.waiting += 1;
        self.queues.entry(address).or_default().attempts.insert(number, Waiting { user: user.into(), permit });
        Ok(Some((number, receiver)))
    }

    fn remove(&mut self, address: IpAddr, number: u64) -> Option<Waiting> {
        let queue = self.queues.get_mut(&address)?;
        let waiting = queue.attempts.remove(&number)?;
        self.waiting -= 1;
        if queue.attempts.is_empty() {
            self.queues.remove(&address);
        }
        Some(waiting)
    }

    /// Gives permits to waiting attempts at an address, as long as passwords may be checked.
    fn hand_out(&mut self, now: Monotonic, address: IpAddr) {
        while let Some(queue) = self.queues.get_mut(&address) {
            let failures = &self.failures;
            let is_ready = |(_, waiting): &(&u64, &Waiting)| failures.next_check(address, &waiting.user) <= now;
            let found = match queue.oldest_next {
                true => queue.attempts.iter().find(is_ready),
                false => queue.attempts.iter().rev().find(is_ready),
            };
            let Some((&number, _)) = found else { return };
            queue.oldest_next = !queue.oldest_next;
            if let Some(Waiting { user, permit }) = self.remove(address, number)
                && permit.send(()).is_ok()
            {
                self.failures.add(now, address, &user);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_runtime::clock::Clock;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Duration;
    use tokio::task::JoinSet;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn throttle(waiting_max: usize) -> Arc<LoginThrottle> {
        Arc::new(LoginThrottle::new(Runtime::tokio_without_writes(Clock::start()), waiting_max))
    }

    impl LoginThrottle {
        fn after(&self, seconds: u64) -> Monotonic {
            self.runtime.monotonic() + Duration::from_secs(seconds)
        }

        async fn fail(&self, times: usize) {
            for _ in 0..times {
                self.next(HERE, "alice", self.after(0)).await.expect("it may be checked at once");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn many_connections_gain_no_guesses() {
        let (throttle, checked) = (throttle(1_000), Arc::new(AtomicU32::new(0)));
        let began = throttle.runtime.monotonic();
        let mut guessing = JoinSet::new();
        for _ in 0..120 {
            let (throttle, checked) = (throttle.clone(), checked.clone());
            guessing.spawn(async move {
                while throttle.runtime.monotonic().0 - began.0 < Duration::from_secs(100) {
                    if throttle.next(HERE, "alice", throttle.after(30)).await.is_ok() {
                        checked.fetch_add(1, Ordering::Relaxed);
                    }
                    throttle.runtime.sleep(Duration::from_millis(300)).await;
                }
            });
        }
        guessing.join_all().await;
        let seconds = (throttle.runtime.monotonic().0 - began.0).as_secs() as u32;
        let checked = checked.load(Ordering::Relaxed);
        assert!((140..=51 + seconds).contains(&checked), "{checked} in {seconds} s: 50 at once, then one per second");
        let state = throttle.state();
        assert_eq!((state.waiting, state.queues.len()), (0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_right_password_gets_through_while_others_are_wrong() {
        let throttle = throttle(1_000);
        throttle.fail(50).await;
        let mut guessing = JoinSet::new();
        for _ in 0..12 {
            let throttle = throttle.clone();
            guessing.spawn(async move {
                loop {
                    let _ = throttle.next(HERE, "alice", throttle.after(30)).await;
                    throttle.runtime.sleep(Duration::from_millis(300)).await;
                }
            });
        }
        throttle.runtime.sleep(Duration::from_millis(10_400)).await;
        for _ in 0..10 {
            throttle.next(HERE, "alice", throttle.after(30)).await.expect("it is checked in time").was_right();
            throttle.runtime.sleep(Duration::from_millis(730)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_right_password_the_next_attempt_follows_at_once() {
        let throttle = throttle(1_000);
        throttle.fail(50).await;
        let began = throttle.runtime.monotonic();
        let mut right = JoinSet::new();
        for _ in 0..90 {
            let throttle = throttle.clone();
            right.spawn(async move {
                throttle.next(HERE, "alice", throttle.after(30)).await.expect("a turn").was_right();
            });
        }
        right.join_all().await;
        assert!(throttle.runtime.monotonic().0 - began.0 < Duration::from_secs(2));
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_is_limited_in_number_and_time() {
        let throttle = throttle(2);
        throttle.fail(50).await;
        assert_eq!(throttle.next(HERE, "alice", throttle.after(0)).await.err(), Some(Unchecked));
        assert_eq!(throttle.delayed(), [(HERE, Some("alice".into()))]);
        let next = |seconds| {
            let throttle = throttle.clone();
            tokio::spawn(async move { throttle.next(HERE, "alice", throttle.after(seconds)).await.is_ok() })
        };
        let attempts = [next(30), next(30), next(30)];
        tokio::task::yield_now().await;
        // A client that disconnects leaves the queue.
        attempts[1].abort();
        let [oldest, _, newest] = attempts;
        assert!(!oldest.await.expect("ended"), "the oldest one has made room");
        assert!(newest.await.expect("ended"));
        let state = throttle.state();
        assert_eq!((state.waiting, state.queues.len()), (0, 0));
    }
}
