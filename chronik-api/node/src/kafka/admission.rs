//! Limits the number of connections, and how fast new ones are accepted.
//!
//! A connection above a limit is closed at once. New connections that come too fast wait: those of a listener or of the
//! whole broker before they are served, so that the following ones stay in the queue of the socket. Those of an address
//! with a quota are closed after the wait, so that a client that reconnects in a loop is slowed down.

use super::probe::Probes;
use async_trait::async_trait;
use chronik_core::ids::NodeId;
use chronik_core::metadata::client_quotas::ClientQuotas;
use chronik_core::metadata::{Change, Delta, Image};
use chronik_core::quota::{Rate, SAMPLE};
use chronik_core::time::Monotonic;
use chronik_kafka::quotas::UsageTable;
use chronik_replicas::metadata::MetadataListener;
use chronik_runtime::lock;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The longest wait of a new connection, as in Kafka.
const WAIT_MAX: Duration = SAMPLE;

/// The limits of a listener, or of the whole broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub connections_max: usize,
    /// New connections per second.
    pub per_second: usize,
}

/// Limits that can change, and what is used of them.
#[derive(Debug)]
struct Limited {
    connections_max: AtomicUsize,
    per_second: AtomicUsize,
    open: AtomicUsize,
    accepted: Mutex<Rate>,
}

impl Limited {
    fn new(limits: Limits) -> Self {
        Self {
            connections_max: AtomicUsize::new(limits.connections_max),
            per_second: AtomicUsize::new(limits.per_second),
            open: AtomicUsize::new(0),
            accepted: Mutex::default(),
        }
    }

    fn configure(&self, limits: Limits) {
        self.connections_max.store(limits.connections_max, Ordering::Relaxed);
        self.per_second.store(limits.per_second, Ordering::Relaxed);
    }

    /// The limit, if it is reached.
    fn exhausted(&self) -> Option<usize> {
        let max = self.connections_max.load(Ordering::Relaxed);
        (self.open.load(Ordering::Relaxed) >= max).then_some(max)
    }

    /// Counts a new connection, and returns how long it must wait.
    fn wait(&self, now: Monotonic) -> Duration {
        let per_second = self.per_second.load(Ordering::Relaxed);
        lock(&self.accepted).add(now, 1.0, per_second as f64).min(WAIT_MAX)
    }
}

/// Limits the number of connections: in total and by client address. [`ListenerAdmission`] adds the limits of a listener.
#[derive(Debug)]
pub struct Admission {
    began: Instant,
    configured: BrokerLimits,
    broker: Limited,
    per_address_max: AtomicUsize,
    by_address: Mutex<HashMap<IpAddr, usize>>,
    quotas: Mutex<Arc<ClientQuotas>>,
    accepted_by_address: UsageTable<IpAddr, Rate>,
    /// True while all connections are closed, so that clients ask other nodes.
    pub turns_away: tokio::sync::watch::Sender<bool>,
    /// Counts the connections that were closed at once, or had to wait.
    pub closed_or_delayed: AtomicUsize,
    pub probes: Probes,
}

/// The limits of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerLimits {
    pub all: Limits,
    pub per_address_max: usize,
}

/// The limits that were set at run time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DynamicLimits {
    pub connections_max: Option<usize>,
    pub per_second: Option<usize>,
    pub per_address_max: Option<usize>,
}

/// The part of [`Admission`] for one listener.
#[derive(Debug)]
pub struct ListenerAdmission {
    broker: Arc<Admission>,
    listener: Limited,
}

/// An admitted connection. Its slot is released when this is dropped.
#[derive(Debug)]
pub struct ConnectionSlot {
    admission: Arc<ListenerAdmission>,
    address: IpAddr,
}

/// Why a connection is refused.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
pub enum TooMany {
    #[error("{0} are open, as many as limits.connections, or max.connections altered at run time, allows")]
    InAll(usize),
    #[error(
        "{0} are open from its address, as many as limits.connections_per_ip, or max.connections.per.ip altered at run time, \
         allows"
    )]
    FromAddress(usize),
    #[error("{0} are open on the listener, as many as its key `connections` allows")]
    OnListener(usize),
    #[error("an address opens more than {per_second} a second, its quota connection_creation_rate")]
    TooFast {
        per_second: f64,
        /// The connection must be closed after this time.
        wait: Duration,
    },
}

impl Admission {
    pub fn new(configured: BrokerLimits) -> Arc<Self> {
        Arc::new(Self {
            began: Instant::now(),
            configured,
            broker: Limited::new(configured.all),
            per_address_max: AtomicUsize::new(configured.per_address_max),
            by_address: Mutex::default(),
            turns_away: Default::default(),
            closed_or_delayed: AtomicUsize::new(0),
            probes: Probes::default(),
            quotas: Mutex::default(),
            accepted_by_address: UsageTable::default(),
        })
    }

    /// Sets the dynamic limits. `None` selects the configuration file's. Open connections are not closed.
    pub fn configure(&self, limits: DynamicLimits) {
        let BrokerLimits { all, per_address_max } = self.configured;
        self.broker.configure(Limits {
            connections_max: limits.connections_max.unwrap_or(all.connections_max),
            per_second: limits.per_second.unwrap_or(all.per_second),
        });
        self.per_address_max.store(limits.per_address_max.unwrap_or(per_address_max), Ordering::Relaxed);
    }

    /// Open connections.
    pub fn total(&self) -> usize {
        self.broker.open.load(Ordering::Relaxed)
    }

    fn now(&self) -> Monotonic {
        Monotonic(self.began.elapsed())
    }

    /// Counts a new connection against the quota of its address.
    fn check_rate(&self, address: IpAddr) -> Result<(), TooMany> {
        let Some(per_second) = lock(&self.quotas).of_address(address) else { return Ok(()) };
        let now = self.now();
        let accepted = self.accepted_by_address.of(address, now);
        let counted = lock(&accepted).try_add(now, 1.0, per_second);
        counted.map(drop).map_err(|wait| TooMany::TooFast { per_second, wait: wait.min(WAIT_MAX) })
    }
}

impl ListenerAdmission {
    pub fn new(broker: Arc<Admission>, limits: Limits) -> Arc<Self> {
        Arc::new(Self { broker, listener: Limited::new(limits) })
    }

    /// Admits a connection, unless a limit is reached. It must wait for the returned time before it is served.
    pub fn admit(self: &Arc<Self>, address: IpAddr) -> Result<(ConnectionSlot, Duration), TooMany> {
        let broker = &self.broker;
        broker.check_rate(address)?;
        // The lock also protects the two other counts from concurrent admissions.
        let mut by_address = lock(&broker.by_address);
        if let Some(max) = broker.broker.exhausted() {
            return Err(TooMany::InAll(max));
        }
        if let Some(max) = self.listener.exhausted() {
            return Err(TooMany::OnListener(max));
        }
        let per_address_max = broker.per_address_max.load(Ordering::Relaxed);
        let count = by_address.entry(address).or_default();
        if *count >= per_address_max {
            return Err(TooMany::FromAddress(per_address_max));
        }
        *count += 1;
        broker.broker.open.fetch_add(1, Ordering::Relaxed);
        self.listener.open.fetch_add(1, Ordering::Relaxed);
        drop(by_address);
        let now = broker.now();
        let wait = broker.broker.wait(now).max(self.listener.wait(now));
        Ok((ConnectionSlot { admission: self.clone(), address }, wait))
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let ListenerAdmission { broker, listener } = &*self.admission;
        let mut by_address = lock(&broker.by_address);
        if let Some(count) = by_address.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                by_address.remove(&self.address);
            }
        }
        listener.open.fetch_sub(1, Ordering::Relaxed);
        broker.broker.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Passes changes of the dynamic limits and of the quotas to [`Admission`].
#[derive(Debug)]
pub struct AlteredLimits {
    pub node: NodeId,
    pub admission: Arc<Admission>,
}

#[async_trait]
impl MetadataListener for AlteredLimits {
    async fn begin(&self, image: &Arc<Image>) {
        let altered = image.broker_config(self.node);
        self.admission.configure(DynamicLimits {
            connections_max: altered.connections_max,
            per_second: altered.connections_per_second_max,
            per_address_max: altered.connections_per_ip_max,
        });
        *lock(&self.admission.quotas) = image.client_quotas().clone();
    }

    async fn applied(&self, image: &Arc<Image>, delta: &Delta) {
        if delta.changes.iter().any(|change| matches!(change, Change::BrokerConfig | Change::ClientQuotas)) {
            self.begin(image).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 1));
    const THERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 2));

    fn unlimited() -> Limits {
        Limits { connections_max: usize::MAX, per_second: usize::MAX }
    }

    #[test]
    fn connections_are_limited_in_total_and_per_address() {
        let all = Limits { connections_max: 3, ..unlimited() };
        let broker = Admission::new(BrokerLimits { all, per_address_max: 2 });
        let admission = ListenerAdmission::new(broker.clone(), unlimited());
        let first = admission.admit(HERE);
        let _second = admission.admit(HERE);
        assert_eq!(admission.admit(HERE).err(), Some(TooMany::FromAddress(2)));
        let _third = admission.admit(THERE);
        assert_eq!(admission.admit(THERE).err(), Some(TooMany::InAll(3)));
        drop(first);
        assert!(admission.admit(THERE).is_ok());
        broker.configure(DynamicLimits { per_address_max: Some(1), ..Default::default() });
        assert_eq!(admission.admit(THERE).err(), Some(TooMany::FromAddress(1)));
        broker.configure(DynamicLimits { connections_max: Some(0), ..Default::default() });
        assert_eq!(admission.admit(THERE).err(), Some(TooMany::InAll(0)));
        broker.configure(DynamicLimits::default());
        assert!(admission.admit(THERE).is_ok());
    }

    #[test]
    fn a_full_listener_leaves_room_for_the_others() {
        let broker = Admission::new(BrokerLimits { all: unlimited(), per_address_max: usize::MAX });
        let of_clients = ListenerAdmission::new(broker.clone(), Limits { connections_max: 1, ..unlimited() });
        let of_operators = ListenerAdmission::new(broker.clone(), unlimited());
        let first = of_clients.admit(HERE);
        assert_eq!(of_clients.admit(THERE).err(), Some(TooMany::OnListener(1)));
        assert!(of_operators.admit(THERE).is_ok());
        drop(first);
        assert!(of_clients.admit(THERE).is_ok());
        assert_eq!(broker.total(), 0);
    }

    #[test]
    fn a_refusal_names_the_key_and_the_value() {
        let too_fast = TooMany::TooFast { per_second: 1.5, wait: Duration::ZERO };
        for (reason, value, key) in [
            (TooMany::InAll(30), "30", "limits.connections"),
            (TooMany::FromAddress(40), "40", "limits.connections_per_ip"),
            (TooMany::OnListener(50), "50", "`connections`"),
            (too_fast, "1.5", "connection_creation_rate"),
        ] {
            let text = reason.to_string();
            assert!(text.contains(value) && text.contains(key), "{text}");
        }
    }

    #[test]
    fn new_connections_wait_if_they_come_too_fast() {
        let broker = Admission::new(BrokerLimits { all: unlimited(), per_address_max: usize::MAX });
        let admission = ListenerAdmission::new(broker, Limits { per_second: 1, ..unlimited() });
        let waits: Vec<_> = (0..12).map(|_| admission.admit(HERE).expect("there is room").1).collect();
        assert_eq!(waits[..10], [Duration::ZERO; 10], "ten seconds of the limit are accepted at once");
        assert!(waits[11] > Duration::from_millis(900), "{waits:?}");
    }
}
