//! Connections whose clients have not authenticated yet.
//!
//! Their number, time and memory have limits of their own, so that clients that do not authenticate cannot keep others out.
//! If there are too many, the oldest connection that waits for its client is closed.

use chronik_core::time::Monotonic;
use chronik_runtime::memory_budget::MemoryBudget;
use chronik_runtime::{Runtime, lock};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::oneshot;

/// The largest request before the authentication. Kafka's default.
pub const REQUEST_BYTES_MAX: usize = 512 * 1024;
/// Memory for requests above 16 KiB of all unauthenticated connections. Only OAuth tokens and Kerberos tickets may be
/// that large.
const MEMORY_BYTES: usize = 16 * REQUEST_BYTES_MAX;
/// A connection is not closed in favour of others before this time has passed. It is enough to authenticate.
const PLACE_KEPT: Duration = Duration::from_secs(1);

/// All connections of a broker whose clients have not authenticated.
pub struct Newcomers {
    runtime: Runtime,
    count_max: usize,
    within: Duration,
    memory: MemoryBudget,
    places: Mutex<Places>,
}

#[derive(Default)]
struct Places {
    next: u64,
    /// In the order of arrival.
    taken: BTreeMap<u64, Place>,
}

struct Place {
    since: Monotonic,
    /// All requests are answered, and the next one has not arrived.
    waits_for_client: bool,
    leave: oneshot::Sender<()>,
}

/// There are too many connections without authentication, and none of them can be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} clients are authenticating, as many as limits.unauthenticated_connections allows")]
pub struct TooManyNewcomers(usize);

/// A connection whose client has not authenticated. Dropped when it has.
pub struct Newcomer {
    newcomers: Arc<Newcomers>,
    number: u64,
    until: Monotonic,
    must_leave: oneshot::Receiver<()>,
}

impl Newcomers {
    /// A client must authenticate `within` this time.
    pub fn new(runtime: Runtime, count_max: usize, within: Duration) -> Arc<Self> {
        let memory = MemoryBudget::new(MEMORY_BYTES);
        Arc::new(Self { runtime, count_max, within, memory, places: Mutex::default() })
    }

    /// The time in which a client must authenticate.
    pub fn within(&self) -> Duration {
        self.within
    }

    fn places(&self) -> MutexGuard<'_, Places> {
        lock(&self.places)
    }

    /// Admits a connection, and closes another one if there are too many.
    pub fn enter(self: &Arc<Self>) -> Result<Newcomer, TooManyNewcomers> {
        let since = self.runtime.monotonic();
        let mut places = self.places();
        if places.taken.len() >= self.count_max {
            let is_old = |place: &Place| place.since + PLACE_KEPT <= since;
            let mut old = places.taken.iter().take_while(|(_, place)| is_old(place));
            let (slowest, _) = old.find(|(_, place)| place.waits_for_client).ok_or(TooManyNewcomers(self.count_max))?;
            let slowest = *slowest;
            if let Some(place) = places.taken.remove(&slowest) {
                let _ = place.leave.send(());
            }
        }
        let number = places.next;
        places.next += 1;
        let (leave, must_leave) = oneshot::channel();
        places.taken.insert(number, Place { since, waits_for_client: false, leave });
        Ok(Newcomer { newcomers: self.clone(), number, until: since + self.within, must_leave })
    }
}

impl Newcomer {
    /// The memory for requests of clients that have not authenticated.
    pub fn memory(&self) -> &MemoryBudget {
        &self.newcomers.memory
    }

    /// When the client must have authenticated.
    pub fn until(&self) -> Monotonic {
        self.until
    }

    /// Returns when the connection must be closed, with the reason. Must be awaited only while the broker waits for a request. Cancellation
    /// safe.
    pub async fn overdue(&mut self) -> String {
        let _waiting = Waiting::begin(&self.newcomers, self.number);
        match self.newcomers.runtime.timeout_at(self.until, &mut self.must_leave).await {
            Ok(_) => "others wait to authenticate, and this client was slow".into(),
            Err(_) => {
                let seconds = self.newcomers.within.as_secs_f32();
                format!("the client has not authenticated within limits.authentication_ms, which is {seconds} s")
            }
        }
    }
}

impl Drop for Newcomer {
    fn drop(&mut self) {
        self.newcomers.places().taken.remove(&self.number);
    }
}

/// Marks an unauthenticated connection as waiting for its client.
struct Waiting<'a>(&'a Newcomers, u64);

impl<'a> Waiting<'a> {
    fn begin(newcomers: &'a Newcomers, number: u64) -> Self {
        let waiting = Self(newcomers, number);
        waiting.set(true);
        waiting
    }

    fn set(&self, waits: bool) {
        if let Some(place) = self.0.places().taken.get_mut(&self.1) {
            place.waits_for_client = waits;
        }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.set(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_runtime::clock::Clock;
    use std::pin::pin;
    use std::task::{Context, Waker};

    /// Polls once.
    fn begin(future: std::pin::Pin<&mut impl Future>) -> bool {
        future.poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[tokio::test(start_paused = true)]
    async fn the_slowest_client_makes_room_and_busy_ones_do_not() {
        let runtime = Runtime::tokio_without_writes(Clock::start());
        let newcomers = Newcomers::new(runtime, 2, Duration::from_secs(5));
        let _busy = newcomers.enter().expect("there is room");
        let mut slow = newcomers.enter().expect("there is room");
        let mut overdue = pin!(slow.overdue());
        assert!(!begin(overdue.as_mut()));
        assert_eq!(newcomers.enter().err(), Some(TooManyNewcomers(2)), "both have just come");
        tokio::time::advance(PLACE_KEPT).await;
        let new = newcomers.enter().expect("the slow one leaves");
        assert!(overdue.await.contains("slow"));
        assert_eq!(newcomers.enter().err(), Some(TooManyNewcomers(2)));
        drop(new);
        assert!(newcomers.enter().is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn clients_must_authenticate_in_time() {
        let runtime = Runtime::tokio_without_writes(Clock::start());
        let newcomers = Newcomers::new(runtime.clone(), 1, Duration::from_secs(5));
        let mut newcomer = newcomers.enter().expect("there is room");
        let began = runtime.monotonic();
        assert!(newcomer.overdue().await.contains("within"));
        assert!(runtime.monotonic().0 - began.0 >= Duration::from_secs(5));
    }
}
