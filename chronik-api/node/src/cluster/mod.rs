//! A node of a cluster: the metadata's Raft group, requests to the controller, and replication.
//!
//! The Raft group and the duties of a broker are in [`chronik_cluster::quorum`]. This module gives them threads, sockets and
//! disks.
//!
//! - [`reserve`]: disk space that is reserved for the metadata log.
//! - [`directory`]: checks whether a data directory was used by a single broker or in a cluster.
//! - [`replication`]: sessions with other brokers. [`links`]: all connections to other nodes.
//! - `listeners`: the ports of a plane, for all transports.
//! - [`node_requests`]: Kafka requests of the node itself.
//! - [`quorum_monitor`]: whether there is a controller, and why not; [`certificates`]: the certificates between nodes.
//! - [`recovery`]: makes a stopped node a cluster of one.
//! - [`status`]: the response of `/cluster`. `moves`: what is left of drains, rebalances and requests for more replicas.

pub mod certificates;
pub mod directory;
pub mod links;
mod listeners;
pub mod moves;
pub mod node_requests;
pub mod node_stream;
pub mod quorum_monitor;
pub mod recovery;
pub mod replication;
mod reserve;
pub mod status;

use crate::assemble::{self, Purpose};
use crate::certificates::Certificates;
use crate::service_manager::ServiceManager;
use certificates::NodeCertificates;
use chronik_cluster::quorum::controller_client::ControllerClient;
use chronik_cluster::quorum::disk::{Disk, DiskError};
use chronik_cluster::quorum::growth::{Growth, GrowthError};
use chronik_cluster::quorum::node::{Forwarded, Node, NodeError, QuorumStatus};
use chronik_cluster::quorum::opening::{self, EVENTS_MAX, Opening, OpeningError};
use chronik_cluster::quorum::publisher::PublisherTask;
use chronik_config::{Config, ListenAddress};
use chronik_core::causes::with_causes;
use chronik_core::ids::NodeId;
use chronik_core::metadata::ClusterDefaults;
use chronik_core::metadata::controller::FirstUser;
use chronik_core::metadata::raft::{Member, Role};
use chronik_core::problems::Refused;
use chronik_kafka::forwarded::is_for_controller;
use chronik_link::LinkError;
use chronik_link::handshake::{Identity, Plane};
use chronik_link::raft::RaftLanes;
use chronik_replicas::metadata::MetadataLog;
use chronik_replicas::metadata::writer::Command;
use chronik_runtime::clock::Clock;
use chronik_runtime::metrics::Metrics;
use chronik_runtime::tasks::Tasks;
use chronik_runtime::{Runtime, watch};
use chronik_storage_segment::{SegmentEngine, SegmentOptions, StartError};
use listeners::Configured;
use quorum_monitor::QuorumMonitor;
use reserve::ReservedFile;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The directory of the metadata log in the data directory.
const METADATA_DIRECTORY: &str = "metadata";
/// How long a shutdown waits for the Raft thread.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Command-line options of a node's start, and the service manager that gets its state.
#[derive(Clone, Default)]
pub struct StartOptions {
    /// `--bootstrap`: create the configured cluster.
    pub bootstrap: bool,
    /// The node has logs of partitions, so it must not create a cluster.
    pub has_logs: bool,
    /// `--first-user`: the first user of a new cluster.
    pub first_user: Option<FirstUser>,
    /// `--replace`: the node's previous data directory is lost for good.
    pub replace: bool,
    /// `--serve-copy` and `--delete-log`.
    pub orders: chronik_replicas::engines::Orders,
    /// `--faults`: the broker is for tests.
    pub faults: Option<crate::fault_options::Options>,
    /// `--kafka-variables`: the users and the configurations of topics that the variables name.
    pub additions: chronik_config::kafka_variables::Additions,
    /// `--development`: the page may change topics and groups.
    pub development: bool,
    /// The configuration has an explicit `authorization.enabled = false`, so stored ACLs do not stop the node.
    pub ignores_acls: bool,
    pub manager: ServiceManager,
    /// The executable `chronik`, which runs the engines of shadows and of isolated plug-ins.
    pub program: Option<std::path::PathBuf>,
    /// Set at the start to the storage plug-ins, so that a reload of the configuration can add and upgrade them.
    pub plugins: Arc<OnceLock<Arc<assemble::isolated::Plugins>>>,
    /// Set at the start to the certificates, so that a reload of the configuration can read them again.
    pub certificates: Arc<OnceLock<Certificates>>,
    /// Those between nodes, which a reload of the configuration may add.
    pub node_certificates: NodeCertificates,
    /// Set when the broker ends because its data directory is an older copy. The caller must start it again.
    pub must_start_again: Arc<AtomicBool>,
    /// Receives the panics of the broker's tasks. The caller may run its own tasks with it.
    pub tasks: Tasks,
}

/// Why a node cannot start in its cluster.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error(transparent)]
    Link(#[from] assemble::LinkSetupError),
    #[error("{plane} cannot listen on {address}")]
    Listen { plane: &'static str, address: String, source: LinkError },
    #[error("{address} has no address")]
    Resolve { address: String, source: std::io::Error },
    #[error("the engine of the metadata log does not start")]
    Engine(#[from] StartError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("this broker cannot grow into a cluster")]
    Growth(#[from] GrowthError),
    #[error(transparent)]
    Opening(#[from] OpeningError),
    #[error("the address {0} of this node is too long")]
    Address(String),
    #[error("a thread cannot be started")]
    Thread(#[from] std::io::Error),
    #[error("the metadata thread has ended")]
    Ended,
    #[error("{0}")]
    Damaged(String),
}

impl ClusterError {
    /// Adds the remedy if the metadata log is damaged or unreadable.
    fn advised(self) -> Self {
        let remedy = match &self {
            Self::Disk(why) => why.remedy(),
            Self::Opening(why) => why.remedy(),
            _ => None,
        };
        match remedy {
            Some(remedy) => Self::Damaged(Refused::new(with_causes(&self), remedy).to_string()),
            None => self,
        }
    }
}

/// A running node of the cluster.
pub struct Cluster {
    pub metadata: MetadataLog,
    pub controller_client: Arc<ControllerClient>,
    pub roles: watch::Receiver<Role>,
    pub status: watch::Receiver<QuorumStatus>,
    pub transport: Arc<RaftLanes>,
    pub directory_id: [u8; 16],
    pub incarnation: [u8; 16],
    /// The previous process stopped cleanly.
    pub clean: bool,
    forwarded: watch::Sender<Option<Arc<dyn Forwarded>>>,
    stop: mpsc::Sender<Command>,
    disk: Arc<Disk>,
}

impl Cluster {
    /// Serves requests that other nodes forward, from now on.
    pub fn serve_forwarded(&self, forwarded: Arc<dyn Forwarded>) {
        self.forwarded.send_replace(Some(forwarded));
    }

    /// Stops the Raft thread. `clean`: everything else has been closed and synced.
    pub async fn stop(self, clean: bool) {
        let (reply, answer) = oneshot::channel();
        if self.stop.send(Command::Close(reply)).await.is_ok() {
            let _ = tokio::time::timeout(STOP_TIMEOUT, answer).await;
        }
        self.transport.stop();
        if let Err(why) = self.disk.close(clean).await {
            tracing::warn!(error = &why as &dyn std::error::Error, "the metadata log was not closed cleanly");
        }
    }
}

/// Resolves a listen address to its first socket address.
pub async fn resolve(at: &ListenAddress) -> Result<SocketAddr, ClusterError> {
    let found = tokio::net::lookup_host(at.pair()).await;
    let first = found.and_then(|mut all| all.next().ok_or_else(|| std::io::ErrorKind::NotFound.into()));
    first.map_err(|source| ClusterError::Resolve { address: format!("{}:{}", at.host, at.port), source })
}

/// Starts the storage engine of the Raft group, which has its own sync thread. It may fill the device completely: deleting
/// a topic, which frees space, needs a metadata entry.
///
/// It has no tail cache: Raft keeps the entries in memory, and the log is read only at a start.
fn metadata_engine(directory: &Path, purpose: Purpose) -> Result<SegmentEngine, StartError> {
    let options = SegmentOptions { free_bytes_min: 0, tail_cache_bytes: 0, ..SegmentOptions::default() };
    assemble::segment_engine(directory.to_owned(), options, purpose)
}

/// What all parts of the process share.
pub struct ProcessContext {
    pub clock: Clock,
    /// The runtime that serves clients.
    pub serving: Runtime,
    pub metrics: Arc<Metrics>,
}

/// Starts this node in the configured cluster. Returns when the node has created or joined it, which may take until
/// other nodes are reachable.
///
/// `defaults` are the topic defaults of this node's configuration. `growth` is from [`directory::check`].
pub async fn start(
    config: &Config,
    defaults: ClusterDefaults,
    growth: Option<Growth>,
    context: ProcessContext,
    options: StartOptions,
    quorum_monitor: Arc<QuorumMonitor>,
) -> Result<Cluster, ClusterError> {
    let (fail, failures) = watch::channel(None);
    let (send_started, started) = oneshot::channel();
    let must_start_again = options.must_start_again.clone();
    let config = config.clone();
    let serving = context.serving.clone();
    let tasks = serving.tasks().clone();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // Not joined: the thread holds no resources, and the process exits.
    std::thread::Builder::new().name("chronik-raft".into()).spawn(move || {
        let ended = runtime.block_on(tasks.named("Raft").once().attempt(async {
            match set_up(config, defaults, growth, context, options, quorum_monitor, failures).await {
                Err(why) => {
                    let _ = send_started.send(Err(why.advised()));
                    Ok(())
                }
                Ok((node, cluster, publisher_task)) => {
                    let _ = send_started.send(Ok((cluster, publisher_task)));
                    node.run().await
                }
            }
        }));
        match ended {
            Ok(Ok(())) => {}
            Ok(Err(why)) => {
                must_start_again.store(matches!(why, NodeError::OlderCopy { .. }), Ordering::Release);
                let words = with_causes(&why);
                tracing::error!("{words}");
                fail.send_replace(Some(words));
            }
            // Without Raft, the node cannot ask for a hand-over. The controller fences it when its session ends.
            Err(panicked) => drop(fail.send_replace(Some(format!("{panicked}. Start the broker again")))),
        }
        // Drops connections without waiting for their peers.
        runtime.shutdown_background();
    })?;
    let (cluster, publisher_task) = started.await.map_err(|_| ClusterError::Ended)??;
    // Its listeners have applied only a part of a change after a panic.
    serving.spawn_essential("metadata changes", publisher_task.run());
    Ok(cluster)
}

/// Runs on the Raft thread, which keeps the node. Returns once the node is in its cluster.
async fn set_up(
    config: Config,
    defaults: ClusterDefaults,
    growth: Option<Growth>,
    ProcessContext { clock, serving, metrics }: ProcessContext,
    options: StartOptions,
    quorum_monitor: Arc<QuorumMonitor>,
    failures: watch::Receiver<Option<String>>,
) -> Result<(Node, Cluster, PublisherTask), ClusterError> {
    let (channels, handle) = opening::channels();
    // The Raft thread has a runtime of its own, and passes all writes to other threads.
    let runtime = Runtime::tokio_without_writes(clock).with_tasks(serving.tasks().clone());
    let node = NodeId(config.node.id);
    let (Configured { link, incoming }, listeners) =
        listeners::bind(&config, Plane::Raft, &options.node_certificates).await?;
    let engine = Arc::new(metadata_engine(&config.node.data_dir.join(METADATA_DIRECTORY), Purpose::Serve)?);
    let reserve = Arc::new(ReservedFile::new(&config.node.data_dir));
    // It cannot be undone, so it comes after the ports and the certificates, which a new configuration may have wrong.
    if let Some(growth) = growth {
        growth.carry_out(&runtime, engine.clone(), reserve.clone()).await?;
    }
    let (disk, start) = Disk::open(runtime.clone(), engine, reserve, node).await?;
    // What follows may wait for other nodes.
    options.manager.ready();
    let address = own_address(&config);
    let own = Member::new(node, start.directory_id, address.clone()).ok_or(ClusterError::Address(address))?;
    let cluster_id = start.cluster_id.clone();
    let identity = Identity::new(node, start.directory_id, Plane::Raft, cluster_id, None).at(own.address().to_owned());
    let (directory_id, incarnation, clean) = (start.directory_id, start.starts.incarnation(), start.clean);
    let (sender, events) = mpsc::channel(EVENTS_MAX);
    let mut settings = chronik_link::raft::settings();
    settings.falls_back = config.raft.fallback;
    let transport = RaftLanes::start(link, incoming, identity, settings, sender);
    links::report_panics(transport.hub(), runtime.tasks().clone());
    listeners.serve(transport.hub());
    quorum_monitor.set_sources(transport.clone(), handle.status.clone());
    let opening = Opening {
        runtime,
        serving: serving.clone(),
        settings: opening::settings(&config),
        config,
        defaults,
        disk,
        own,
        network: transport.clone(),
        events,
        channels,
        bootstrap: options.bootstrap,
        has_logs: options.has_logs,
        first_user: options.first_user,
        first_level: |feature| feature.latest,
        replace: options.replace,
        is_for_controller,
        metrics,
        observer: None,
        start,
    };
    let waits_for = |what| quorum_monitor.set_waits_for(what);
    let opened = opening::open(opening, &waits_for).await?;
    let cluster = Cluster {
        metadata: MetadataLog::of_cluster(
            serving,
            node,
            directory_id,
            handle.commands.clone(),
            opened.images,
            failures,
        ),
        controller_client: opened.controller_client,
        roles: handle.roles,
        status: handle.status,
        transport,
        directory_id,
        incarnation,
        clean,
        forwarded: handle.forwarded,
        stop: handle.commands,
        disk: opened.disk,
    };
    Ok((opened.node, cluster, opened.publisher_task))
}

/// The address at which other nodes reach this node's Raft plane.
fn own_address(config: &Config) -> String {
    let configured = config.cluster.voters.0.iter().find(|voter| voter.node == config.node.id);
    match (&config.raft.advertise, configured) {
        (Some(advertised), _) => advertised_text(advertised, config.raft.listen.port),
        (None, Some(voter)) => voter.address.to_string(),
        (None, None) => config.raft.listen.to_string(),
    }
}

/// Formats an advertised address. The default port is `port`.
pub(crate) fn advertised_text(advertised: &chronik_config::AdvertisedAddress, port: u16) -> String {
    ListenAddress { host: advertised.host.clone(), port: advertised.port.unwrap_or(port) }.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::batch::{Builder, RecordOut};
    use chronik_core::ids::{LeaderEpoch, Offset};
    use chronik_core::metadata::raft::store::ENTRIES_LOG;
    use chronik_core::pending::{Done, Pending};
    use chronik_core::time::Timestamp;
    use chronik_core::wal::{OpenMode, OpenOptions, Run, WalEngine};
    use chronik_kit::wait::Wait;

    #[tokio::test]
    async fn the_metadata_engine_keeps_no_written_entry_in_memory() {
        let directory = tempfile::tempdir().expect("a directory");
        let engine = metadata_engine(&directory.path().join("raft"), Purpose::Serve).expect("it starts");
        let options = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 1 << 20 };
        let log = engine.open(ENTRIES_LOG, options).await.expect("it opens");
        let mut batch = Builder::new(Timestamp(0));
        batch.push(&RecordOut::default());
        let bytes = batch.build().to_payload();
        let run =
            Run { base: Offset(0), next_offset: Offset(1), epoch: LeaderEpoch(1), max_timestamp: Timestamp(0), bytes };
        assert!(log.append(run, Done::ignored()).is_ok());
        log.write_queued();
        Pending::start(|done| log.sync(Offset(1), done)).await.expect("it is synced");
        Wait::at_most(Duration::from_secs(30))
            .until("the entry has left the memory", || engine.usage().memory_bytes == 0);
        engine.close().await.expect("it closes");
    }
}
