//! The third phase: serves clients.

use super::bind::Bound;
use super::open::Opened;
use super::{ServeError, Up, clients, topics, users};
use super::{client_port, data_directory, kerberos};
use crate::config::{Config, Engine, Listener, reach};
use crate::faults::copies::{self, Copies};
use crate::faults::{self, Control};
use chronik_cluster::quorum::demotion_reasons::OwnDemotionReasons;
use chronik_core::metadata::demotion_reasons::DemotionReason;
use chronik_kafka::broker::Broker;
use chronik_kafka::callers::Callers;
use chronik_kafka::forwarded::Serve;
use chronik_node::cluster::node_requests::NodeRequests;
use chronik_node::jwks;
use chronik_node::kafka::admission::Admission;
use chronik_node::kafka::listener::Shared;
use chronik_node::readiness::Readiness;
use chronik_node::tls::credentials::ServerCredentials;
use chronik_runtime::watch;
use chronik_web::health;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};

/// How often a stopping broker checks whether its connections are closed.
const CONNECTIONS_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// A broker that serves clients.
pub struct Serving {
    /// The tasks that accept connections.
    accepting: Vec<JoinHandle<()>>,
    admission: Arc<Admission>,
    readiness: Readiness,
    /// `shutdown` came before clients could be served.
    stops_early: bool,
    /// Why clients are not served.
    failure: Option<ServeError>,
    /// Read the keys of OAuth providers, and watch the listeners. Dropping them stops the tasks.
    tasks: JoinSet<()>,
}

/// Accepts clients, once the cluster knows this broker.
pub async fn serve(
    config: &Config,
    bound: &mut Bound,
    opened: &Opened,
    mut shutdown: Pin<&mut impl Future<Output = ()>>,
    ready: oneshot::Sender<Up>,
) -> Serving {
    let broker = &opened.running.broker;
    let mut providers = JoinSet::new();
    for wanted in broker.security.authentication.take_keys_wanted() {
        providers.spawn(jwks::provide(wanted, broker.runtime.tasks().clone()));
    }
    let membership = opened.membership.as_ref();
    let (monitoring, readiness) = (&bound.monitoring, bound.monitoring.readiness.clone());
    providers.spawn(super::open_directories::close_and_watch(broker.clone(), monitoring.observed.clone()));
    monitoring.observed.upgrade.clone().follow(broker).await;
    monitoring.observed.set_broker(broker.clone(), membership.map(|membership| membership.links.clone()));
    monitoring.sampler.serve_operations(broker);
    health::serve_operations(broker, &monitoring.sampler);
    monitoring.bundle.serve_operation(broker);
    client_port::serve_operations(broker, opened.admission.clone());

    let contexts = clients::contexts(&bound.listeners);
    let mut stops_early = false;
    let elements_max = clients::elements_max(config);
    let serve = Arc::new(Serve { broker: broker.clone(), listeners: contexts.clone(), elements_max });
    let others = broker.cluster.as_ref().map(|cluster| cluster.controller_client.clone());
    let node_requests = Arc::new(NodeRequests { serve: serve.clone(), others });
    bound.audit.begin(&node_requests);
    monitoring.observed.set_node_requests(node_requests.clone());
    if let Some(membership) = membership {
        membership.cluster.serve_forwarded(serve);
        // A client that connects earlier would get metadata without this broker, perhaps without any broker, and may
        // not retry for minutes. Until then, connections wait in the queues of the sockets.
        let mut images = broker.metadata.subscribe();
        tokio::select! {
            () = &mut shutdown => stops_early = true,
            // It fails only if the metadata has failed, which is checked below.
            _ = images.wait_for(|image| image.is_active(broker.node)) => {}
        }
    }
    let mut failure = None;
    if !stops_early {
        let create = async {
            let is_chosen = config.authorization.enabled || bound.options.ignores_acls;
            super::stored_acls::check(is_chosen, &broker.metadata.image())?;
            users::create(broker, &bound.options.additions).await.map_err(ServeError::Users)?;
            topics::create(broker, &bound.options.additions, &readiness).await
        };
        tokio::select! {
            biased;
            created = create => failure = created.err(),
            () = &mut shutdown => stops_early = true,
        }
    }
    let admission = opened.admission.clone();
    let mut serving = Serving { accepting: Vec::new(), admission, readiness, stops_early, failure, tasks: providers };
    if serving.stops_early || serving.failure.is_some() {
        return serving;
    }
    let exchange = membership.map(|membership| membership.links.replication.calls.clone());
    Callers::open(broker, contexts.clone(), elements_max, exchange);
    let faults = bound.options.faults.as_ref();
    let control = faults.map(|faults| Control::new(node_requests, copies(bound, faults, broker)));
    let shared = Shared {
        limits: clients::limits(config),
        memory: broker.callers.request_memory.clone(),
        metrics: bound.metrics.clone(),
        audit: bound.audit.log.clone(),
        admission: opened.admission.clone(),
        connections: broker.connections.clone(),
        shutdown: bound.stop.subscribe(),
    };
    let listeners = std::mem::take(&mut bound.listeners);
    let up = Up {
        listeners: listeners.iter().map(|it| (it.config.clone(), it.address, it.advertised.clone())).collect(),
        admin: monitoring.address,
        registry: bound.registry.as_ref().map(|registry| registry.address),
        page_key: monitoring.open_page_key(config),
        changes_need_development: monitoring.changes_need_development(config),
        engines: broker.replicas.partitions.engines().clone(),
        control,
        http_port: bound.http.as_ref().map(|http| http.address.port()),
        console_port: bound.console.as_ref().map(|console| console.address.port()),
    };
    if let Some(cluster) = &broker.cluster {
        let hosts = clients::tls_hosts(&listeners);
        serving.watch_listeners(broker, hosts, &cluster.demotion_reasons);
    }
    if !kerberos::listeners(config).is_empty() {
        let observed = monitoring.observed.clone();
        let watched = broker.clone();
        let watch = move || kerberos::watch(watched.clone(), observed.clone());
        serving.tasks.spawn(broker.runtime.tasks().restarting("Kerberos logins", watch));
    }
    serving.accepting = clients::accept(listeners, &contexts, &shared, broker, up.control.as_ref());
    serving.accepting.extend(bound.registry.take().map(|registry| registry.serve(broker.clone())));
    serving.accepting.extend(bound.http.take().map(|http| http.serve(broker.clone())));
    serving.accepting.extend(bound.console.take().map(|console| console.serve(broker.clone())));
    health::follow_start(broker, &monitoring.observed);
    serving.readiness.set_ready();
    bound.options.manager.ready();
    if membership.is_some() {
        if broker.metadata.image().is_drained(broker.node) {
            let node = broker.node;
            tracing::warn!(
                "this node is drained and gets no replicas: `chronik cluster drain {node} --cancel` ends that"
            );
        }
        broker.runtime.spawn(notice_removal(broker.clone(), serving.readiness.clone()));
    }
    match faults {
        None => broker.runtime.spawn(warn_about_addresses(up.listeners.clone())),
        // Tests advertise ports that only their own machine reaches, so warnings about the addresses would be wrong.
        Some(faults::Options { shared: None, .. }) => tracing::warn!(
            "this broker is for tests (--faults): everyone who can connect to it can make it refuse, delay and lose requests"
        ),
        Some(_) => {}
    }
    let _ = ready.send(up);
    serving
}

/// The copies of a broker for tests, or why it has none.
fn copies(bound: &Bound, faults: &faults::Options, broker: &Arc<Broker>) -> Result<Arc<Copies>, &'static str> {
    if faults.shared.is_some() {
        return Err("this broker is a copy. Send the request to the original");
    }
    if broker.cluster.is_some() || broker.config.storage.engine != Engine::Memory {
        return Err(
            "copies need a single broker with its data in memory. Start it with --set storage.engine=memory, or the \
                    container without a volume",
        );
    }
    let shared = copies::Shared { engine: bound.memory.clone(), runtime: bound.runtime.clone(), clock: bound.clock };
    Ok(Copies::new(broker.clone(), shared, faults.copy_ports.clone(), bound.stop.subscribe()))
}

impl Serving {
    /// Starts the tasks by which a node of a cluster notices that it cannot serve clients.
    fn watch_listeners(
        &mut self,
        broker: &Arc<Broker>,
        hosts: Vec<(ServerCredentials, String)>,
        demotion_reasons: &Arc<OwnDemotionReasons>,
    ) {
        let tasks = broker.runtime.tasks();
        self.tasks.spawn(tasks.restarting("host names of certificates", {
            let demotion_reasons = demotion_reasons.clone();
            move || clients::watch_hosts(hosts.clone(), demotion_reasons.clone())
        }));
        self.tasks.spawn(tasks.restarting("turning clients away", {
            let turns_away = broker.turns_away.clone();
            let admission = self.admission.clone();
            move || turn_away(turns_away.clone(), admission.clone())
        }));
        self.tasks.spawn(tasks.restarting("test of the client port", {
            let broker = broker.clone();
            let demotion_reasons = demotion_reasons.clone();
            let admission = self.admission.clone();
            move || {
                // A run that has panicked may have left it.
                demotion_reasons.set(DemotionReason::ClientPort, None);
                client_port::watch(broker.clone(), demotion_reasons.clone(), admission.clone())
            }
        }));
    }

    /// Returns when the broker has to stop: after `shutdown`, or with the reason if it cannot continue.
    pub async fn until_stopped(
        &mut self,
        opened: &mut Opened,
        is_authorization_chosen: bool,
        shutdown: Pin<&mut impl Future<Output = ()>>,
    ) -> Option<ServeError> {
        let broker = opened.running.broker.clone();
        let metadata = broker.metadata.clone();
        let never_served = self.stops_early || self.failure.is_some();
        let failure = tokio::select! {
            () = std::future::ready(()), if never_served => self.failure.take(),
            () = shutdown, if !never_served => None,
            why = metadata.failed() => Some(ServeError::MetadataFailed(why)),
            why = data_directory::until_failed(broker), if !never_served => Some(why),
            why = super::stored_acls::until_ignored(is_authorization_chosen, &metadata) => Some(why.into()),
            why = opened.running.replaced() => Some(ServeError::Life(why)),
        };
        self.readiness.set_not_ready("stopping");
        failure
    }

    /// Stops reading requests, and waits until the pending ones are answered.
    pub async fn close(self, config: &Config, bound: &mut Bound) {
        // Sending fails only if nothing serves any more.
        let _ = bound.stop.send(true);
        for task in self.accepting {
            let _ = task.await;
        }
        let deadline = tokio::time::Instant::now() + config.limits.shutdown_ms.duration();
        while self.admission.total() > 0 && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(CONNECTIONS_CHECK_INTERVAL).await;
        }
        bound.audit.end_topic().await;
    }
}

async fn turn_away(mut wanted: watch::Receiver<bool>, admission: Arc<Admission>) {
    while wanted.changed().await.is_ok() {
        admission.turns_away.send_replace(*wanted.borrow());
    }
}

/// Reports that the broker was unregistered while it runs.
async fn notice_removal(broker: Arc<Broker>, readiness: Readiness) {
    let (mut images, node) = (broker.metadata.subscribe(), broker.node);
    if images.wait_for(|image| image.broker(node).is_none()).await.is_ok() {
        tracing::warn!("this broker was unregistered: it leads no partitions until it is started again");
        readiness.set_not_ready("the broker was unregistered; start it again to register it");
    }
}

async fn warn_about_addresses(listeners: Vec<(Listener, SocketAddr, reach::Advertised)>) {
    for (config, _, advertised) in listeners {
        for warning in reach::warnings(&config, &advertised).await {
            tracing::warn!("{warning}");
        }
    }
}
