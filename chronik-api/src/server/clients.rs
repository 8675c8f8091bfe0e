//! The listeners for clients: bound at the start, accepting connections when the broker is ready.

use super::ServeError;
use crate::config::reach::{self, Advertised};
use crate::config::{Config, HostCertificate, ListenAddress, Listener};
use crate::faults::dispatch::WithFaults;
use crate::faults::{Control, routes};
use chronik_cluster::quorum::demotion_reasons::OwnDemotionReasons;
use chronik_core::metadata;
use chronik_core::metadata::demotion_reasons::DemotionReason;
use chronik_kafka::authentication::session::Session;
use chronik_kafka::broker::Broker;
use chronik_kafka::connection::Limits;
use chronik_kafka::context::{ConnectionContext, ListenerContext};
use chronik_kafka::dispatch::Dispatcher;
use chronik_node::kafka::admission::{self, ListenerAdmission};
use chronik_node::kafka::listener::{self, Shared};
use chronik_node::tls::Acceptor;
use chronik_node::tls::credentials::ServerCredentials;
use chronik_node::tls::handshakes::{Handshakes, UNFINISHED_MAX};
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use chronik_web::http::listener::{Names, Port};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

/// The maximum number of elements per partition: a request may contain every partition with its topic and its replica …
const ELEMENTS_PER_PARTITION: usize = 3;
/// … and the minimum for brokers with few partitions, where groups may still have many members.
const PARTITIONS_MIN: usize = 20_000;

/// A listener with its socket, which does not accept connections yet.
pub struct BoundListener {
    pub config: Listener,
    pub address: SocketAddr,
    pub advertised: Advertised,
    /// `None` for plain text.
    pub credentials: Option<ServerCredentials>,
    socket: TcpListener,
}

/// New connections that wait in the queue of a socket. After a restart of the broker, all clients connect at once, and those that
/// find the queue full try again only after a second. Linux allows 4096 by default (net.core.somaxconn).
const BACKLOG: i32 = 4_096;

/// Reads the certificates of a listener.
pub fn credentials(listener: &Listener, section: &str) -> Result<Option<ServerCredentials>, ServeError> {
    let section = format!("{section}.tls");
    ServerCredentials::load(&listener.tls, &section, &listener.name)
        .map_err(|source| ServeError::ClientCertificates { section, source })
}

/// Binds all listeners. Connections wait in the queues of the sockets.
pub async fn bind(config: &Config) -> Result<Vec<BoundListener>, ServeError> {
    let mut listeners = Vec::new();
    for (section, config) in config.listeners_with_sections() {
        let credentials = credentials(&config, &section)?;
        let (address, socket) = listen(format!("listener {}", config.name), &config.listen).await?;
        let advertised = reach::advertised(&config, address);
        listeners.push(BoundListener { config, address, advertised, credentials, socket });
    }
    for credentials in listeners.iter().flat_map(|listener| &listener.credentials) {
        credentials.reserve_sso_names(config);
    }
    Ok(listeners)
}

/// `name` is for the error.
async fn listen(name: String, at: &ListenAddress) -> Result<(SocketAddr, TcpListener), ServeError> {
    let bind = TcpListener::bind(at.pair()).await;
    bind.and_then(|socket| {
        // Again, since Tokio's queue has room for 128.
        rustix::net::listen(&socket, BACKLOG)?;
        Ok((socket.local_addr()?, socket))
    })
    .map_err(|source| ServeError::Listen { name, address: format!("{}:{}", at.host, at.port), source })
}

/// Reads the certificates in the section of an HTTP listener. `None` if it has none of its own.
pub fn own_credentials(
    names: Names,
    own: &Listener,
    tls: &HostCertificate,
) -> Result<Option<ServerCredentials>, ServeError> {
    if tls.cert.is_none() {
        return Ok(None);
    }
    credentials(&Listener { name: names.section.into(), ..own.clone() }, names.section)
}

/// Binds an HTTP listener that is like one of the Kafka `listeners`. `tls` is that of its own section.
pub async fn bind_http(
    config: &Config,
    names: Names,
    own: &Listener,
    tls: &HostCertificate,
    listeners: &[BoundListener],
) -> Result<Port, ServeError> {
    let model = listeners.iter().find(|listener| listener.config.name == own.name);
    let shared_credentials = model.and_then(|model| model.credentials.clone());
    let own_credentials = own_credentials(names, own, tls)?;
    if let Some(credentials) = &own_credentials {
        credentials.reserve_sso_names(config);
    }
    let (address, socket) = listen(format!("{} ({}.listen)", names.title, names.section), &own.listen).await?;
    let connections_max = own.connections as usize;
    Ok(Port {
        names,
        address,
        socket,
        own_credentials,
        shared_credentials,
        connections_max,
        is_cluster: config.is_cluster(),
    })
}

impl BoundListener {
    /// The listener as the metadata stores it.
    pub fn registered(&self) -> metadata::Listener {
        let Advertised { host, port, .. } = &self.advertised;
        metadata::Listener { name: self.config.name.clone(), host: host.clone(), port: *port }
    }

    fn context(&self) -> ListenerContext {
        ListenerContext {
            config: self.config.clone(),
            advertised_host: self.advertised.host.clone(),
            advertised_port: self.advertised.port,
        }
    }
}

/// The contexts of all listeners, by name.
pub fn contexts(listeners: &[BoundListener]) -> BTreeMap<String, Arc<ListenerContext>> {
    listeners.iter().map(|listener| (listener.config.name.clone(), Arc::new(listener.context()))).collect()
}

/// Accepts connections on all listeners until the broker stops.
pub fn accept(
    listeners: Vec<BoundListener>,
    contexts: &BTreeMap<String, Arc<ListenerContext>>,
    shared: &Shared,
    broker: &Arc<Broker>,
    control: Option<&Arc<Control>>,
) -> Vec<JoinHandle<()>> {
    let elements_max = elements_max(&broker.config);
    let handshakes = Arc::new(Handshakes::new(UNFINISHED_MAX));
    let accept = |listener: BoundListener| {
        let context = contexts[&listener.config.name].clone();
        let with_http = control.filter(|_| listener.config.is_plain());
        let http = with_http.map(|control| routes::of_listener(control.clone(), context.clone()));
        let tasks = broker.runtime.tasks().clone();
        let broker = broker.clone();
        let dispatcher = move |peer: SocketAddr, identity: Arc<Identity>, number: u64| {
            let connection = Arc::new(ConnectionContext::new(context.clone(), peer, number));
            let session = Session::begin(&broker, &connection).map(Box::new);
            // With SASL, the client's user is not known yet.
            if session.is_none() && identity.method == AuthenticationMethod::Certificate {
                connection.count_user(&broker.security.authentication.user_connections, &identity.principal)?;
            }
            if session.is_none() {
                connection.activity.set_login(&identity, None, false);
            }
            let broker = broker.clone();
            Ok(Dispatcher { broker, connection, identity, elements_max, session, forwards_to_controller: true })
        };
        let within = shared.limits.frame_within;
        let acceptor = |credentials| Acceptor { credentials, handshakes: handshakes.clone(), within };
        let tls = listener.credentials.map(acceptor);
        let limits = admission::Limits {
            connections_max: listener.config.connections as usize,
            per_second: listener.config.connections_per_second as usize,
        };
        let admission = ListenerAdmission::new(shared.admission.clone(), limits);
        let listener = listener::Listener { name: listener.config.name, socket: listener.socket, tls, admission, http };
        let Some(control) = control.cloned() else {
            return tokio::spawn(listener::keep_running(tasks, listener, shared.clone(), dispatcher));
        };
        let with_faults =
            move |peer, identity, number| Ok(WithFaults::new(dispatcher(peer, identity, number)?, control.clone()));
        tokio::spawn(listener::keep_running(tasks, listener, shared.clone(), with_faults))
    };
    listeners.into_iter().map(accept).collect()
}

/// The maximum number of array elements in a request.
pub fn elements_max(config: &Config) -> usize {
    ELEMENTS_PER_PARTITION * (config.limits.partitions as usize).max(PARTITIONS_MIN)
}

/// The limits of connections to the broker.
pub fn admission(config: &Config) -> admission::BrokerLimits {
    let limits = &config.limits;
    admission::BrokerLimits {
        all: admission::Limits {
            connections_max: limits.connections as usize,
            per_second: limits.connections_per_second as usize,
        },
        per_address_max: limits.connections_per_ip as usize,
    }
}

pub fn limits(config: &Config) -> Limits {
    let limits = &config.limits;
    Limits {
        request_bytes_max: limits.request_bytes.as_usize(),
        pending_requests_max: limits.pending_requests_per_connection as usize,
        pending_bytes_max: limits.pending_bytes_per_connection.as_usize(),
        idle: limits.connection_idle_ms.duration(),
        frame_within: limits.partial_request_ms.duration(),
        receive_bytes_per_second: limits.receive_bytes_per_second.as_u64(),
        send_stall: limits.stalled_send_ms.duration(),
    }
}

/// How often the hosts are compared with the certificates, which may have been renewed.
const HOSTS_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The certificates of the listeners with TLS, and the host that each advertises.
pub fn tls_hosts(listeners: &[BoundListener]) -> Vec<(ServerCredentials, String)> {
    let with_tls = |listener: &BoundListener| Some((listener.credentials.clone()?, listener.advertised.host.clone()));
    listeners.iter().filter_map(with_tls).collect()
}

/// Reports while clients do not accept a certificate at the advertised host, so that other brokers lead.
pub async fn watch_hosts(listeners: Vec<(ServerCredentials, String)>, demotion_reasons: Arc<OwnDemotionReasons>) {
    // A run that has panicked may have left it.
    demotion_reasons.set(DemotionReason::Certificate, None);
    let mut before = None;
    while !listeners.is_empty() {
        let found = listeners.iter().find_map(|(credentials, host)| credentials.check_host(host).err());
        let text = found.map(|why| why.to_string());
        if text != before {
            match &text {
                Some(why) => tracing::error!(
                    "clients that check host names refuse this broker: {why}; install a certificate for this host, or correct \
                     kafka.advertise"
                ),
                None => tracing::info!("the certificates of all listeners are valid for the advertised hosts"),
            }
            demotion_reasons.set(DemotionReason::Certificate, text.clone());
            before = text;
        }
        tokio::time::sleep(HOSTS_CHECK_INTERVAL).await;
    }
}
