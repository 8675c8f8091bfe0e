//! Copies of a broker, one for each test.
//!
//! A copy is a whole broker in the same process and on the same threads. It starts on a copy of the memory engine, which has the
//! metadata, too. For the copy, that is a restart after a crash. Records are shared, not copied.

pub use chronik_node::fault_options::Shared;

use super::{Control, Options, Refusal, effects};
use crate::config::{AdvertisedAddress, Config, Kafka, ListenAddress, Millis, Registry};
use chronik_kafka::broker::Broker;
use chronik_kafka::context::ListenerContext;
use chronik_node::kafka::listener::stopped;
use chronik_runtime::lock;
use futures_util::future::BoxFuture;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::time::Instant;

/// Each copy has a socket and some memory. No suite runs so many tests at once.
const COPIES_MAX: usize = 1_000;
/// A copy ends after this time without a client, so that a test that crashed leaves nothing behind.
const IDLE: Duration = Duration::from_secs(60);
/// How often a copy looks whether it has clients.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Groups are loaded from memory, which takes less than this for millions of commits.
const LOADING_MAX: Duration = Duration::from_secs(30);

/// Runs a broker until the future ends. It calls the function when the broker serves clients.
pub(crate) type RunBroker =
    for<'a> fn(Config, Options, BoxFuture<'a, ()>, Announce<'a>) -> BoxFuture<'a, Result<(), Failed>>;
pub(crate) type Announce<'a> = Box<dyn FnOnce(Ready) + Send + 'a>;

/// A broker that serves clients.
pub(crate) struct Ready {
    pub control: Arc<Control>,
    pub bootstrap: String,
    pub port: u16,
    pub registry_port: Option<u16>,
}

/// Why a broker did not start, or had to stop.
pub(crate) struct Failed {
    pub why: String,
    /// Set if it could not listen on this address.
    pub address: Option<String>,
}

/// A copy as a test asks for it.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Wanted {
    /// One of `--copy-ports`.
    pub port: Option<u16>,
    /// The address for clients, if the port is published under another number.
    pub advertise: Option<String>,
    pub idle_ms: Option<u64>,
    /// Whether the copy has a port for the schema registry. By default it has one if the original has.
    pub registry: Option<bool>,
}

/// A running copy.
pub struct Copy {
    pub id: u64,
    pub bootstrap: String,
    pub port: u16,
    /// The URL of its schema registry, if it is on.
    pub registry: Option<String>,
    pub control: Arc<Control>,
    stop: Arc<Notify>,
    /// Its sender is dropped when the copy has ended.
    ended: watch::Receiver<()>,
}

impl Copy {
    pub fn listed(&self) -> Value {
        let mut listed = json!({ "id": self.id, "bootstrap": self.bootstrap, "port": self.port });
        if let Some(url) = &self.registry {
            listed["registry"] = url.as_str().into();
        }
        listed
    }

    /// Returns when the port is free.
    pub async fn stop(&self) {
        self.stop.notify_one();
        // Nothing is sent, so this waits for the error.
        let _ = self.ended.clone().changed().await;
    }
}

/// The copies of one broker.
pub struct Copies {
    run_broker: RunBroker,
    original: Arc<Broker>,
    shared: Shared,
    ports: Option<RangeInclusive<u16>>,
    /// True when the original stops.
    stopping: watch::Receiver<bool>,
    running: Mutex<BTreeMap<u64, Arc<Copy>>>,
    slots: Arc<Semaphore>,
    last_id: AtomicU64,
}

impl Copies {
    pub(crate) fn with(
        run_broker: RunBroker,
        original: Arc<Broker>,
        shared: Shared,
        ports: Option<RangeInclusive<u16>>,
        stopping: watch::Receiver<bool>,
    ) -> Arc<Self> {
        let (running, slots) = (Mutex::default(), Arc::new(Semaphore::new(COPIES_MAX)));
        Arc::new(Self { run_broker, original, shared, ports, stopping, running, slots, last_id: AtomicU64::new(0) })
    }

    pub fn running(&self) -> Vec<Arc<Copy>> {
        lock(&self.running).values().cloned().collect()
    }

    /// Starts a copy. It listens on the same host as `listener`, and advertises the same one.
    pub async fn start(self: &Arc<Self>, listener: &ListenerContext, wanted: Wanted) -> Result<Arc<Copy>, Refusal> {
        let advertise = match &wanted.advertise {
            Some(text) => text.parse().map_err(|why| Refusal::Invalid(format!("advertise is {text:?}, but {why}")))?,
            None => AdvertisedAddress { host: listener.advertised_host.clone(), port: None },
        };
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        let ports = self.ports_to_try(id, wanted.port)?;
        let too_many = |_| Refusal::Impossible(format!("{COPIES_MAX} copies are running. DELETE /copies/ID ends one"));
        let slot = self.slots.clone().try_acquire_owned().map_err(too_many)?;
        let mut config = self.original.config.clone();
        let listen = ListenAddress { host: listener.config.listen.host.clone(), port: 0 };
        let has_registry = wanted.registry.unwrap_or(config.registry.listen.is_some());
        // The registry takes the ports from the other end, since the copy tries the first one for Kafka.
        let mut registry_ports = self.ports_to_try(id, None)?;
        registry_ports.retain(|port| has_registry && Some(*port) != wanted.port);
        if has_registry && registry_ports.is_empty() {
            return Err(Refusal::Impossible("a copy with a registry needs two ports of --copy-ports".into()));
        }
        // It is as open as the copy's only listener.
        config.registry = Registry { listen: None, listener: None, tls: Default::default(), ..config.registry };
        config.kafka = Kafka { listen, advertise: Some(advertise), ..Kafka::default() };
        config.admin.enabled = false;
        config.http = Default::default();
        config.console = Default::default();
        config.audit = Default::default();
        config.remote = Default::default();
        config.topics.create = Default::default();
        config.limits.shutdown_ms = Millis(0);
        let idle = wanted.idle_ms.map_or(IDLE, Duration::from_millis);
        let (started, result) = oneshot::channel();
        self.original.runtime.spawn(self.clone().run(Start {
            id,
            config,
            ports,
            registry_ports,
            idle,
            started,
            _slot: slot,
        }));
        let copy = result.await.map_err(|_| Refusal::Impossible("the broker is stopping".into()))??;
        remove_members(copy.control.broker()).await;
        Ok(copy)
    }

    /// Each copy begins with the next port, so that a late client of an earlier copy does not find it.
    fn ports_to_try(&self, id: u64, wanted: Option<u16>) -> Result<Vec<u16>, Refusal> {
        let mut all: Vec<u16> = self.ports.clone().into_iter().flatten().collect();
        match wanted {
            Some(port) if all.contains(&port) => Ok(vec![port]),
            Some(port) => Err(Refusal::Invalid(format!("port {port} is none of the broker's --copy-ports"))),
            None if all.is_empty() => Ok(vec![0]),
            None => {
                let first = (id - 1) % all.len() as u64;
                all.rotate_left(first as usize);
                Ok(all)
            }
        }
    }

    /// Runs a copy until it ends.
    async fn run(self: Arc<Self>, start: Start) {
        let Start { id, mut config, ports, mut registry_ports, idle, started, _slot } = start;
        // With checkpoints, the copy need not read its logs. Without one, its start only takes longer.
        for partition in
            self.original.replicas.partitions.all().iter().filter(|it| it.checkpointer.uncheckpointed_bytes() > 0)
        {
            let _ = partition.save_checkpoint().await;
        }
        let shared = Shared { engine: Arc::new(self.shared.engine.copy()), ..self.shared.clone() };
        let (stop, (_ending, ended)) = (Arc::new(Notify::new()), watch::channel(()));
        let (mut started, mut failure, broker) = (Some(started), None, OnceLock::new());
        let mut ports = ports.into_iter().peekable();
        while let Some(&port) = ports.peek() {
            let registry_port = registry_ports.last().copied();
            config.kafka.listen.port = port;
            config.registry.listen = registry_port.map(|port| ListenAddress { port, ..config.kafka.listen.clone() });
            let faults = Options { copy_ports: None, shared: Some(shared.clone()) };
            let mut stopping = self.stopping.clone();
            let shutdown = async {
                tokio::select! {
                    () = stop.notified() => {}
                    () = stopped(&mut stopping) => {}
                    () = without_clients(&broker, idle) => {}
                }
            };
            let announce = |Ready { control, bootstrap, port, registry_port }| {
                broker.get_or_init(|| control.broker().clone());
                let host = bootstrap.rsplit_once(':').map_or("", |(host, _)| host);
                let registry = registry_port.map(|port| format!("http://{host}:{port}"));
                let (stop, ended) = (stop.clone(), ended.clone());
                let copy = Arc::new(Copy { id, bootstrap, port, registry, control, stop, ended });
                lock(&self.running).insert(id, copy.clone());
                // If the test has gone, the copy ends when it has been idle.
                let _ = started.take().map(|started| started.send(Ok(copy)));
            };
            failure = (self.run_broker)(config.clone(), faults, Box::pin(shutdown), Box::new(announce)).await.err();
            let Some(Failed { address: Some(address), .. }) = &failure else { break };
            if registry_port.is_none_or(|port| !address.ends_with(&format!(":{port}"))) {
                ports.next();
            } else if registry_ports.pop().is_some() && registry_ports.is_empty() {
                break;
            }
        }
        shared.engine.clear();
        lock(&self.running).remove(&id);
        let Some(failure) = failure else { return };
        let hint = match (&failure.address, &self.ports) {
            (Some(_), Some(_)) => ". No port of --copy-ports is free: DELETE /copies/ID ends a copy",
            _ => "",
        };
        let why = format!("copy {id} has failed: {}{hint}", failure.why);
        match started {
            Some(started) => drop(started.send(Err(Refusal::Impossible(why)))),
            None => tracing::warn!("{why}"),
        }
    }
}

/// What the task of a copy begins with.
struct Start {
    id: u64,
    config: Config,
    /// The first free one is used.
    ports: Vec<u16>,
    /// The last free one is used. Empty without a registry.
    registry_ports: Vec<u16>,
    idle: Duration,
    started: oneshot::Sender<Result<Arc<Copy>, Refusal>>,
    _slot: OwnedSemaphorePermit,
}

/// Returns when the broker has had no client for this time.
async fn without_clients(broker: &OnceLock<Arc<Broker>>, idle: Duration) {
    let (mut since, mut accepted) = (Instant::now(), 0);
    loop {
        tokio::time::sleep(IDLE_CHECK_INTERVAL).await;
        let Some(Broker { metrics, coordinators, .. }) = broker.get().map(|broker| &**broker) else { continue };
        // A request to the registry counts like a new connection.
        let visits = metrics.connections_accepted.get() + coordinators.schemas.sample().requests;
        let accepted_before = std::mem::replace(&mut accepted, visits);
        if metrics.connections.get() > 0 || accepted != accepted_before {
            since = Instant::now();
        } else if since.elapsed() >= idle {
            return;
        }
    }
}

/// The members of the original's groups never connect to the copy. Its own consumers would wait for their sessions to end.
async fn remove_members(broker: &Broker) {
    let until = Instant::now() + LOADING_MAX;
    for shard in broker.coordinators.groups.shards() {
        while !shard.is_loaded() && Instant::now() < until {
            // The tasks that load are ready to run, and mostly need less than a tick of the timer.
            tokio::task::yield_now().await;
        }
        effects::expire_all(broker, &shard);
    }
}
