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
const SLOT_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// All connections of a broker whose clients have not authenticated.
pub struct UnauthenticatedConnections {
    runtime: Runtime,
    count_max: usize,
    within: Duration,
    memory: MemoryBudget,
    slots: Mutex<ConnectionSlots>,
}

#[derive(Default)]
struct ConnectionSlots {
    next: u64,
    /// In the order of arrival.
    taken: BTreeMap<u64, ConnectionSlot>,
}

struct ConnectionSlot {
    since: Monotonic,
    /// All requests are answered, and the next one has not arrived.
    waits_for_client: bool,
    leave: oneshot::Sender<()>,
}

/// There are too many connections without authentication, and none of them can be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} clients are authenticating, as many as limits.unauthenticated_connections allows")]
pub struct TooManyUnauthenticated(usize);

/// A connection whose client has not authenticated. Dropped when it has.
pub struct UnauthenticatedConnection {
    connections: Arc<UnauthenticatedConnections>,
    number: u64,
    until: Monotonic,
    must_leave: oneshot::Receiver<()>,
}

impl UnauthenticatedConnections {
    /// A client must authenticate `within` this time.
    pub fn new(runtime: Runtime, count_max: usize, within: Duration) -> Arc<Self> {
        let memory = MemoryBudget::new(MEMORY_BYTES);
        Arc::new(Self { runtime, count_max, within, memory, slots: Mutex::default() })
    }

    /// The time in which a client must authenticate.
    pub fn within(&self) -> Duration {
        self.within
    }

    fn slots(&self) -> MutexGuard<'_, ConnectionSlots> {
        lock(&self.slots)
    }

    /// Admits a connection, and closes another one if there are too many.
    pub fn enter(self: &Arc<Self>) -> Result<UnauthenticatedConnection, TooManyUnauthenticated> {
        let since = self.runtime.monotonic();
        let mut slots = self.slots();
        if slots.taken.len() >= self.count_max {
            let is_old = |slot: &ConnectionSlot| slot.since + SLOT_GRACE_PERIOD <= since;
            let mut old = slots.taken.iter().take_while(|(_, slot)| is_old(slot));
            let (slowest, _) =
                old.find(|(_, slot)| slot.waits_for_client).ok_or(TooManyUnauthenticated(self.count_max))?;
            let slowest = *slowest;
            if let Some(slot) = slots.taken.remove(&slowest) {
                let _ = slot.leave.send(());
            }
        }
        let number = slots.next;
        slots.next += 1;
        let (leave, must_leave) = oneshot::channel();
        slots.taken.insert(number, ConnectionSlot { since, waits_for_client: false, leave });
        Ok(UnauthenticatedConnection { connections: self.clone(), number, until: since + self.within, must_leave })
    }
}

impl UnauthenticatedConnection {
    /// The memory for requests of clients that have not authenticated.
    pub fn memory(&self) -> &MemoryBudget {
        &self.connections.memory
    }

    /// When the client must have authenticated.
    pub fn until(&self) -> Monotonic {
        self.until
    }

    /// Returns when the connection must be closed, with the reason. Must be awaited only while the broker waits for a request. Cancellation
    /// safe.
    pub async fn overdue(&mut self) -> String {
        let _waiting = Waiting::begin(&self.connections, self.number);
        match self.connections.runtime.timeout_at(self.until, &mut self.must_leave).await {
            Ok(_) => "others wait to authenticate, and this client was slow".into(),
            Err(_) => {
                let seconds = self.connections.within.as_secs_f32();
                format!("the client has not authenticated within limits.authentication_ms, which is {seconds} s")
            }
        }
    }
}

impl Drop for UnauthenticatedConnection {
    fn drop(&mut self) {
        self.connections.slots().taken.remove(&self.number);
    }
}

/// Marks an unauthenticated connection as waiting for its client.
struct Waiting<'a>(&'a UnauthenticatedConnections, u64);

impl<'a> Waiting<'a> {
    fn begin(connections: &'a UnauthenticatedConnections, number: u64) -> Self {
        let waiting = Self(connections, number);
        waiting.set(true);
        waiting
    }

    fn set(&self, waits: bool) {
        if let Some(slot) = self.0.slots().taken.get_mut(&self.1) {
            slot.waits_for_client = waits;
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
        let connections = UnauthenticatedConnections::new(runtime, 2, Duration::from_secs(5));
        let _busy = connections.enter().expect("there is room");
        let mut slow = connections.enter().expect("there is room");
        let mut overdue = pin!(slow.overdue());
        assert!(!begin(overdue.as_mut()));
        assert_eq!(connections.enter().err(), Some(TooManyUnauthenticated(2)), "both have just come");
        tokio::time::advance(SLOT_GRACE_PERIOD).await;
        let new = connections.enter().expect("the slow one leaves");
        assert!(overdue.await.contains("slow"));
        assert_eq!(connections.enter().err(), Some(TooManyUnauthenticated(2)));
        drop(new);
        assert!(connections.enter().is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn clients_must_authenticate_in_time() {
        let runtime = Runtime::tokio_without_writes(Clock::start());
        let connections = UnauthenticatedConnections::new(runtime.clone(), 1, Duration::from_secs(5));
        let mut connection = connections.enter().expect("there is room");
        let began = runtime.monotonic();
        assert!(connection.overdue().await.contains("within"));
        assert!(runtime.monotonic().0 - began.0 >= Duration::from_secs(5));
    }
}
