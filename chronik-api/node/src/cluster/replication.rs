//! Replication sessions with other brokers.

use super::certificates::NodeCertificates;
use super::listeners::{self, Configured, Listeners};
use super::{ClusterError, advertised_text};
use async_trait::async_trait;
use bytes::Bytes;
use chronik_config::Config;
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::metadata::{Change, Delta, Image};
use chronik_core::pending::{Done, Started};
use chronik_core::replication::{Event, Message, Permit, ReplicationChannel};
use chronik_kafka::callers::{CallChannel, Exchange, Slices};
use chronik_link::Endpoint;
use chronik_link::handshake::{Identity, Plane};
use chronik_link::hub::Hub;
use chronik_link::replication::{Events, ReplicationLanes};
use chronik_link::session::PeerStatus;
use chronik_replicas::metadata::{MetadataListener, MetadataLog};
use chronik_replicas::partitions::PartitionTable;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock, Weak};

/// The channel that partitions are created with. Its lanes are set by [`Replication::start`], before the first session
/// exists. Partitions send only to nodes with a session.
#[derive(Default)]
pub struct Channel(OnceLock<Arc<ReplicationLanes>>);

impl ReplicationChannel for Channel {
    fn send(&self, to: NodeId, log: LogId, message: Message) {
        // Panic instead of dropping the message: its sender would wait for the answer until the session ends.
        let lanes = self.0.get().expect("there are lanes before there is a session");
        lanes.send(to, log, message);
    }

    fn send_with_permit(&self, to: NodeId, log: LogId, message: Message, permit: Permit) {
        self.0.get().expect("there are lanes before there is a session").send_with_permit(to, log, message, permit);
    }

    fn round_trip(&self, to: NodeId) -> Option<std::time::Duration> {
        self.0.get()?.round_trip(to)
    }

    fn passes_large_packets(&self, to: NodeId, done: Done<Option<bool>>) -> Started<Option<bool>> {
        self.0.get().map_or(Started::Now(None), |lanes| lanes.passes_large_packets(to, done))
    }
}

/// The lanes for the requests of callers. They own the receiver of these requests, so the reference is weak.
#[derive(Default)]
struct CallLanes(OnceLock<Weak<ReplicationLanes>>);

impl CallChannel for CallLanes {
    fn send(&self, to: NodeId, kind: u8, number: u64, body: Slices) -> bool {
        self.0.get().and_then(Weak::upgrade).is_some_and(|lanes| lanes.send_call(to, kind, number, body))
    }
}

/// The listener of the replication plane, bound but not serving yet.
pub struct Bound {
    configured: Configured,
    listeners: Listeners,
    /// The address for other brokers.
    pub advertised: String,
}

/// Binds the listener of the replication plane.
pub async fn bind(config: &Config, certificates: &NodeCertificates) -> Result<Bound, ClusterError> {
    let (configured, listeners) = listeners::bind(config, Plane::Replication, certificates).await?;
    let bound = listeners.address;
    let advertised = match &config.replication.advertise {
        Some(advertised) => advertised_text(advertised, bound.port()),
        None => chronik_config::ListenAddress { host: config.replication.listen.host.clone(), port: bound.port() }
            .to_string(),
    };
    Ok(Bound { configured, listeners, advertised })
}

/// The running replication plane.
pub struct Replication {
    node: NodeId,
    lanes: Arc<ReplicationLanes>,
    pub calls: Arc<Exchange>,
}

impl Replication {
    /// Starts the plane. Sessions are opened and closed once it is registered as a listener of the metadata.
    /// `broker_epoch` is the registration of this process.
    pub fn start(
        bound: Bound,
        config: &Config,
        directory_id: [u8; 16],
        broker_epoch: Offset,
        metadata: &MetadataLog,
        partitions: Arc<PartitionTable>,
        channel: &Channel,
    ) -> Arc<Self> {
        let node = NodeId(config.node.id);
        let image = metadata.image();
        let Bound { configured: Configured { link, incoming }, listeners, .. } = bound;
        let cluster_id = image.id_among_nodes();
        let own = Identity::new(node, directory_id, Plane::Replication, cluster_id, Some(broker_epoch));
        let mut settings = chronik_link::replication::settings(config.replication.lanes);
        settings.falls_back = config.replication.fallback;
        let tasks = partitions.runtime().tasks().clone();
        let call_lanes = Arc::new(CallLanes::default());
        let calls = Exchange::new(call_lanes.clone(), partitions.runtime().seed());
        let events = Arc::new(Host { metadata: metadata.clone(), partitions, calls: calls.clone() });
        let lanes = ReplicationLanes::new(link, own, settings, events);
        // Set before the listener accepts sessions: peers may already be waiting to connect.
        let _ = channel.0.set(lanes.clone());
        let _ = call_lanes.0.set(Arc::downgrade(&lanes));
        super::links::report_panics(lanes.hub(), tasks);
        listeners.serve(lanes.hub());
        lanes.listen(incoming);
        Arc::new(Self { node, lanes, calls })
    }

    /// Keeps sessions with all registered brokers.
    fn set_peers(&self, image: &Image) {
        let others = image.brokers().values().filter(|broker| broker.id != self.node);
        let endpoint = |address: &str, node| Endpoint::parse(node, address);
        let endpoints = others.filter_map(|broker| endpoint(broker.replication_address.as_deref()?, broker.id));
        self.lanes.set_peers(endpoints.collect());
    }

    pub fn hub(&self) -> &Arc<Hub> {
        self.lanes.hub()
    }

    pub fn status(&self) -> Vec<PeerStatus> {
        self.lanes.status()
    }

    pub fn stop(&self) {
        self.lanes.stop();
    }
}

#[async_trait]
impl MetadataListener for Replication {
    async fn begin(&self, image: &Arc<Image>) {
        self.set_peers(image);
    }

    async fn applied(&self, image: &Arc<Image>, delta: &Delta) {
        let changes_brokers =
            |change: &Change| matches!(change, Change::BrokerRegistered(_) | Change::BrokerUnregistered(_));
        if delta.changes.iter().any(changes_brokers) {
            self.set_peers(image);
        }
    }
}

struct Host {
    metadata: MetadataLog,
    partitions: Arc<PartitionTable>,
    calls: Arc<Exchange>,
}

impl Events for Host {
    fn take(&self, event: Event) {
        if let Event::Down { peer } = &event {
            self.calls.session_ended(*peer);
        }
        self.partitions.handle(event);
    }

    fn take_call(&self, from: NodeId, kind: u8, number: u64, body: Bytes) {
        self.calls.receive(from, kind, number, body);
    }

    fn awaits_watermarks(&self, peer: NodeId) -> bool {
        // A rack changes only with a new registration, which has a new session.
        self.metadata.image().broker(peer).is_none_or(|broker| broker.rack.is_some())
    }

    fn byte_counter(&self, peer: NodeId) -> Option<Arc<AtomicU64>> {
        let image = self.metadata.image();
        self.partitions.rack_traffic().replication_counter(image.broker(peer).and_then(|it| it.rack.as_deref()))
    }

    fn admits(&self, peer: NodeId, broker_epoch: Offset) -> Result<(), String> {
        let image = self.metadata.image();
        match image.broker(peer) {
            None => Err(format!("node {peer} is no broker of this cluster, as far as is known here yet")),
            Some(broker) if broker.epoch > broker_epoch => {
                Err(format!("node {peer} has registered anew since, in epoch {}", broker.epoch))
            }
            Some(broker) if broker.epoch < broker_epoch => {
                Err(format!("the registration of node {peer} in epoch {broker_epoch} is not known here yet"))
            }
            Some(_) => Ok(()),
        }
    }
}
