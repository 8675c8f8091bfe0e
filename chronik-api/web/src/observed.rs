//! The data of the health, status and metrics endpoints from the start of the process, so that a node that waits for
//! its cluster can report its state.

pub mod lacking_keys;

use async_trait::async_trait;
use chronik_core::problems::Quorum;
use chronik_core::time::Timestamp;
use chronik_kafka::broker::Broker;
use chronik_kafka::own_requests::OwnRequests;
use chronik_kafka::{group_lag, share_lag};
use chronik_node::certificates::{Certificates, Expiring, Fault};
use chronik_node::cluster::links::ClusterLinks;
use chronik_node::cluster::moves::Moves;
use chronik_node::cluster::node_requests::NodeRequests;
use chronik_node::cluster::quorum_monitor::QuorumMonitor;
use chronik_node::cluster::status;
use chronik_node::readiness::Readiness;
use chronik_node::upgrade::Upgrade;
use chronik_runtime::metrics::{MetricsSource, Snapshot};
use chronik_wire::status::{MirrorStatus, Status};
use lacking_keys::LackingKeys;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The data of `/readyz`, `/cluster` and `/metrics`, before and after the broker has started.
#[derive(Default)]
pub struct Observed {
    node: i32,
    pub upgrade: Arc<Upgrade>,
    /// `None` for a single broker without a cluster.
    quorum_monitor: Option<Arc<QuorumMonitor>>,
    /// The bound addresses of the listeners for clients.
    listeners: OnceLock<Vec<SocketAddr>>,
    /// Set when they are read.
    certificates: OnceLock<Certificates>,
    pub lacking_keys: Arc<LackingKeys>,
    /// The directories in which other users of the machine can read records.
    pub open_directories: std::sync::Mutex<Vec<String>>,
    /// Set when the broker has started.
    node_requests: OnceLock<Arc<NodeRequests>>,
    /// Set when the broker has started.
    broker: OnceLock<(Arc<Broker>, Option<ClusterLinks>)>,
    /// See [`crate::health::awaited_after_start`].
    pub(crate) was_in_sync: AtomicBool,
}

impl Observed {
    pub fn new(node: i32, quorum_monitor: Option<Arc<QuorumMonitor>>) -> Arc<Self> {
        Arc::new(Self { node, quorum_monitor, ..Self::default() })
    }

    pub fn node(&self) -> i32 {
        self.node
    }

    pub fn set_listeners(&self, addresses: Vec<SocketAddr>) {
        let _ = self.listeners.set(addresses);
    }

    /// See [`Status::client_addresses`].
    fn client_addresses(&self, broker: &Broker) -> Vec<String> {
        let mut all: BTreeSet<String> = self.listeners.get().into_iter().flatten().map(ToString::to_string).collect();
        let image = broker.metadata.image();
        for listener in image.brokers().values().flat_map(|node| &node.listeners) {
            let (host, port) = (&listener.host, listener.port);
            all.insert(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") });
        }
        all.into_iter().collect()
    }

    pub fn set_certificates(&self, certificates: Certificates) {
        let _ = self.certificates.set(certificates);
    }

    /// When each certificate of this process expires. Empty until they are read.
    pub fn certificates(&self, now: Timestamp) -> Vec<Expiring> {
        self.certificates.get().map(|certificates| certificates.expiring(now)).unwrap_or_default()
    }

    /// The certificates and files of Kerberos that cannot be used.
    pub(crate) fn security_faults(&self) -> Vec<Fault> {
        self.certificates.get().map(Certificates::faults).unwrap_or_default()
    }

    /// Why Kerberos logins fail, if several probes in a row have found that.
    pub fn lasting_login_fault(&self) -> Option<String> {
        self.certificates.get()?.lasting_probe_failure()
    }

    pub fn set_node_requests(&self, requests: Arc<NodeRequests>) {
        let _ = self.node_requests.set(requests);
    }

    /// Sends Kafka requests of this node itself. `None` until the broker has started.
    pub fn node_requests(&self) -> Option<&Arc<NodeRequests>> {
        self.node_requests.get()
    }

    /// `links` are the connections to other nodes, in a cluster.
    pub fn set_broker(&self, broker: Arc<Broker>, links: Option<ClusterLinks>) {
        let _ = self.broker.set((broker, links));
    }

    /// `None` until the broker has started.
    pub fn broker(&self) -> Option<&Arc<Broker>> {
        self.broker.get().map(|(broker, _)| broker)
    }

    /// The connections to other nodes, in a cluster whose broker has started.
    pub fn links(&self) -> Option<&ClusterLinks> {
        self.broker.get()?.1.as_ref()
    }

    /// `None` for a single broker without a cluster.
    pub fn quorum(&self) -> Option<Quorum> {
        self.quorum_monitor.as_ref().map(|quorum_monitor| quorum_monitor.quorum())
    }

    /// The broker is not ready until it serves, and while its cluster has no controller.
    pub fn readiness(&self) -> Readiness {
        let starting = Readiness::not_yet("starting");
        match self.quorum_monitor.clone() {
            Some(quorum_monitor) => starting.unless(move || quorum_monitor.trouble()),
            None => starting,
        }
    }

    /// A text for the logs that a broker which serves has yet to open.
    pub fn unchecked_logs(&self) -> Option<String> {
        let count = self.broker()?.replicas.partitions.unchecked()?;
        Some(format!("{count} partitions are not served until their logs are checked; their clients retry"))
    }

    /// Why other brokers should lead this one's partitions.
    pub fn demotion_reasons(&self) -> Vec<String> {
        let Some((broker, cluster)) = self.broker().and_then(|broker| Some((broker, broker.cluster.as_ref()?))) else {
            return Vec::new();
        };
        let (node, image) = (broker.node, broker.metadata.image());
        let with_remedy =
            |(reason, text): (&_, _)| format!("{text}. {}", chronik_core::problems::remedy_in(&image, *reason));
        let mut all: Vec<String> = cluster.demotion_reasons.subscribe().borrow().iter().map(with_remedy).collect();
        let demotion_reasons = cluster.controller_client.demotion_reasons();
        let cut = demotion_reasons.cut_links.iter().filter(|(one, other)| [*one, *other].contains(&node));
        all.extend(cut.map(|(one, other)| {
            let peer = if *one == node { other } else { one };
            format!("there is no replication connection to node {peer}: check the network and firewalls")
        }));
        all
    }

    /// The content of `/cluster`.
    pub fn status(&self) -> Value {
        json!(self.report())
    }

    /// The status without problems and groups. `None` until a single broker has started.
    pub fn report(&self) -> Option<Status> {
        let Some((broker, links)) = self.broker.get() else {
            let quorum = Some(self.quorum_monitor.as_ref()?.report());
            return Some(Status { node: self.node, quorum, ..Status::default() });
        };
        let upgrade = Some(self.upgrade.report(broker, links.as_ref()));
        Some(Status {
            upgrade,
            client_addresses: self.client_addresses(broker),
            ..status::report(broker, links.as_ref())
        })
    }
}

#[async_trait]
impl MetricsSource for Observed {
    async fn snapshot(&self) -> Snapshot {
        let Some((broker, links)) = self.broker.get() else { return Snapshot::default() };
        let now = broker.runtime.wall();
        let cluster = links.as_ref().map(|links| links.sample(broker));
        let certificates = self.certificates.get().map(|certificates| certificates.samples(now)).unwrap_or_default();
        let unfinalized_seconds = i64::try_from(self.upgrade.unfinalized_for(now).as_secs()).unwrap_or(i64::MAX);
        let mut snapshot = broker.snapshot();
        if let Some(listener) = self.node_requests().and_then(|it| it.serve.listeners.values().next()) {
            let own = OwnRequests::new(broker.clone(), listener.clone());
            snapshot.groups_without_lag = group_lag::complete(&own, &mut snapshot.groups).await;
            snapshot.share_lags = share_lag::collect(&own, &snapshot.groups).await;
        }
        let image = broker.metadata.image();
        snapshot.moves = Moves::of(broker, &image, self.quorum().as_ref()).sample();
        let age = |taken: Timestamp| Duration::from_millis(u64::try_from(now.0.saturating_sub(taken.0)).unwrap_or(0));
        snapshot.backup_age = image.last_backup().map(age);
        snapshot.mirrors = MirrorStatus::all(&image, now);
        snapshot.security_faults = self.security_faults().len() as u64;
        Snapshot { cluster, certificates, unfinalized_seconds, ..snapshot }
    }
}
