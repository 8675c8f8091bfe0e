//! Runs a broker in phases. Each returns what it has opened, and closes it with `close`:
//!
//! 1. [`bind`]: the listeners and the admin endpoint. Binding first lets the start fail immediately if a port is in use.
//! 2. [`open`]: storage, metadata, the node's part in its cluster, partitions and coordinators. The metadata is read and this
//!    process registered before any replica gets a role.
//! 3. [`serve`]: the [`users`] and [`topics`] of the configuration, and then clients.
//!
//! At shutdown, other brokers of a cluster take over the leadership first. Then the broker stops reading requests, answers the
//! pending ones, and syncs and closes everything. The panic of a task that cannot restart has the same effect, and ends in an error.

mod bind;
mod client_port;
mod clients;
mod copies;
mod data_directory;
mod kerberos;
mod monitoring;
mod open;
mod open_directories;
pub(crate) mod outgoing;
mod serve;
mod stored_acls;
mod topics;
pub mod trial;
mod users;

use crate::config::reach::Advertised;
use crate::config::{Config, Listener};
use crate::faults::{self, Control};
use chronik_cluster::quorum::heartbeat::RegistrationError;
use chronik_core::problems::Refused;
use chronik_kafka::start::StartError;
use chronik_link::tls::TlsError;
use chronik_node::assemble;
use chronik_node::assemble::engines::Engines;
use chronik_node::audit::AuditError;
use chronik_node::cluster::directory::DirectoryError;
use chronik_node::cluster::{self, StartOptions};
use chronik_replicas::metadata;
use chronik_replicas::metadata::super_users::NoSuperUser;
use chronik_runtime::tasks::Panicked;
use chronik_web::admin::access::TokenError;
use futures_util::future::{BoxFuture, join};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long the logs may take to close after a fatal panic. Closing may wait for the task that has ended.
const CLOSE_AFTER_PANIC_WITHIN: Duration = Duration::from_secs(30);

/// Why a broker did not start, or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("{name} cannot listen on {address}")]
    Listen { name: String, address: String, source: std::io::Error },
    #[error("the storage engine does not start")]
    Engine(#[from] assemble::StorageError),
    #[error(transparent)]
    Remote(#[from] chronik_storage_remote::OpenError),
    #[error("the data directory cannot be used")]
    Directory(#[from] DirectoryError),
    #[error("the metadata cannot be opened")]
    Metadata(#[from] metadata::OpenError),
    #[error("this broker cannot be registered: {0}")]
    Register(String),
    #[error("the broker stops: {0}")]
    MetadataFailed(String),
    #[error("this node cannot take part in the cluster")]
    Cluster(#[from] cluster::ClusterError),
    #[error("the broker stops")]
    Life(#[source] RegistrationError),
    #[error("the broker cannot start")]
    Start(#[from] StartError),
    #[error("the certificates between nodes cannot be read")]
    Certificates(#[from] TlsError),
    #[error("the certificates in {section} cannot be used")]
    ClientCertificates { section: String, source: TlsError },
    #[error(transparent)]
    Audit(#[from] AuditError),
    #[error("the admin endpoint has no usable token")]
    Token(#[from] TokenError),
    #[error(transparent)]
    Webhook(#[from] chronik_web::records::write::signature::SecretError),
    #[error(transparent)]
    NoSuperUser(#[from] NoSuperUser),
    #[error(transparent)]
    IgnoredAcls(#[from] stored_acls::IgnoredAcls),
    #[error(transparent)]
    Faults(#[from] faults::guard::GuardError),
    #[error("topic {name} of topics.create cannot be created: {why}")]
    Topic { name: String, why: String },
    #[error("the users in the variables of Kafka cannot be created: {0}")]
    Users(String),
    #[error("a thread cannot be started")]
    Thread(#[source] std::io::Error),
    #[error("the logs were not closed cleanly")]
    Close(#[from] chronik_core::wal::EngineError),
    #[error("the broker stops and must be started again, because one of its tasks cannot restart safely")]
    Task(#[source] Panicked),
    #[error("{0}")]
    Kerberos(String),
    #[error("the disks cannot be used")]
    Disks(#[source] Refused),
    #[error("the broker stops")]
    DataDirectory(#[source] Refused),
}

/// The running parts, for the message at startup.
pub struct Up {
    /// Each listener with its bound and its advertised address. Never empty.
    pub listeners: Vec<(Listener, SocketAddr, Advertised)>,
    /// `None` if it is disabled.
    pub admin: Option<SocketAddr>,
    /// The address of the schema registry; `None` if it is off.
    pub registry: Option<SocketAddr>,
    /// The part of the web page's address that contains the key for records; `None` if browsers need no key.
    pub page_key: Option<String>,
    /// Whether `--development` would let the web page change topics and groups.
    pub changes_need_development: bool,
    /// The storage engines.
    pub engines: Arc<Engines>,
    /// The faults and the copies of a broker for tests.
    pub control: Option<Arc<Control>>,
    /// The bound ports of `http.listen` and `console.listen`.
    pub http_port: Option<u16>,
    pub console_port: Option<u16>,
}

/// Starts the threads that serve requests.
pub fn threads(config: &Config) -> std::io::Result<tokio::runtime::Runtime> {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.enable_all().thread_name("chronik");
    if let threads @ 1.. = config.node.worker_threads {
        runtime.worker_threads(usize::try_from(threads).unwrap_or(1));
    }
    runtime.build()
}

/// Runs a broker until `shutdown`. `announce` is called once, when clients are served. In its configuration,
/// `http.listen` and `console.listen` have the bound ports.
pub async fn run(
    config: Config,
    options: StartOptions,
    shutdown: impl Future<Output = ()>,
    announce: impl FnOnce(&Config, &Up),
) -> Result<(), ServeError> {
    let (config, second_names) = assemble::disks::without_second_names(&config);
    second_names.iter().for_each(|name| tracing::warn!("storage.disks {name}"));
    let (stop, stopped) = oneshot::channel();
    let (ready, up) = oneshot::channel::<Up>();
    let stopping = async {
        shutdown.await;
        drop(stop);
    };
    let announcing = async {
        if let Ok(up) = up.await {
            let mut config = config.clone();
            if let Some((listen, port)) = config.http.listen.as_mut().zip(up.http_port) {
                listen.port = port;
            }
            if let Some((listen, port)) = config.console.listen.as_mut().zip(up.console_port) {
                listen.port = port;
            }
            announce(&config, &up);
        }
    };
    let mut phases = boxed_phases(&config, options, stopped, ready);
    tokio::select! {
        biased;
        _ = join(stopping, announcing) => phases.await,
        ended = &mut phases => ended,
    }
}

/// Boxed and not generic, so that the phases are compiled once, and not for each caller of [`run`].
fn boxed_phases(
    config: &Config,
    options: StartOptions,
    stopped: oneshot::Receiver<()>,
    ready: oneshot::Sender<Up>,
) -> BoxFuture<'_, Result<(), ServeError>> {
    Box::pin(async move {
        let tasks = options.tasks.clone();
        let shutdown = async {
            tokio::select! {
                _ = stopped => {}
                () = tasks.until_fatal() => {}
            }
        };
        let overdue = async {
            tasks.until_fatal().await;
            // The hand-over and the pending requests each have this limit.
            tokio::time::sleep(2 * config.limits.shutdown_ms.duration() + CLOSE_AFTER_PANIC_WITHIN).await;
        };
        let ended = tokio::select! {
            ended = Box::pin(phases(config, options, shutdown, ready)) => ended,
            () = overdue => Ok(()),
        };
        // Other errors may be consequences of the panic.
        tasks.fatal().map(ServeError::Task).map_or(ended, Err)
    })
}

async fn phases(
    config: &Config,
    options: StartOptions,
    shutdown: impl Future<Output = ()>,
    ready: oneshot::Sender<Up>,
) -> Result<(), ServeError> {
    let mut shutdown = pin!(shutdown);
    if options.faults.is_some() {
        faults::guard::check(config)?;
    }
    outgoing::warn_of_skipped(config);
    let mut bound = bind::bind(config, options).await?;
    let Some(mut opened) = open::open(config, &bound, shutdown.as_mut()).await? else { return Ok(()) };
    let mut serving = serve::serve(config, &mut bound, &opened, shutdown.as_mut(), ready).await;
    let is_chosen = config.authorization.enabled || bound.options.ignores_acls;
    let failure = serving.until_stopped(&mut opened, is_chosen, shutdown).await;
    if failure.is_none() {
        opened.hand_over().await;
    }
    let is_clean =
        matches!(failure, None | Some(ServeError::IgnoredAcls(_))) && bound.runtime.tasks().fatal().is_none();
    opened.running.broker.replicas.partitions.end_fetch_waits();
    serving.close(config, &mut bound).await;
    if let Err(why) = opened.close(is_clean).await {
        // A failed disk also fails the closing.
        return Err(failure.unwrap_or(why));
    }
    bound.close().await;
    failure.map_or(Ok(()), Err)
}
