//! The second phase: opens storage and metadata, joins the cluster, and starts partitions and coordinators.

use super::ServeError;
use super::bind::Bound;
use super::clients::{self, BoundListener};
use super::{data_directory, kerberos};
use crate::config::Config;
use crate::shadow::ShadowProcesses;
use chronik_cluster::quorum::growth::Growth;
use chronik_core::ids::{NodeId, TopicId};
use chronik_core::metadata::ClusterDefaults;
use chronik_core::metadata::migration::MIGRATING;
use chronik_core::replication::ReplicationChannel;
use chronik_core::wal::Refused;
use chronik_kafka::authorizer;
use chronik_kafka::broker::ClusterHandles;
use chronik_kafka::start::{self, ClusterParts, Running, StartError};
use chronik_node::assemble::Purpose;
use chronik_node::assemble::engines::{self, Engines};
use chronik_node::assemble::isolated::Plugins;
use chronik_node::assemble::pinned::PinnedFiles;
use chronik_node::assemble::state_files::StateFileDirectory;
use chronik_node::certificates::{Certificates, Probe};
use chronik_node::cluster::links::ClusterLinks;
use chronik_node::cluster::quorum_monitor::QuorumMonitor;
use chronik_node::cluster::replication::{self, Replication};
use chronik_node::cluster::{self, Cluster, ProcessContext, directory};
use chronik_node::kafka::admission::{Admission, AlteredLimits};
use chronik_node::tls::credentials::ServerCredentials;
use chronik_replicas::metadata::{self, MetadataLog, OpenError, ProposeError, super_users};
use chronik_replicas::partitions::{NoPeers, PartitionTable};
use chronik_runtime::TaskHandle;
use std::pin::Pin;
use std::sync::Arc;

/// A running broker that serves no clients yet.
pub struct Opened {
    pub running: Running,
    pub admission: Arc<Admission>,
    /// `None` for a single broker.
    pub membership: Option<Membership>,
}

/// This node's part in its cluster.
pub struct Membership {
    pub cluster: Cluster,
    pub links: ClusterLinks,
    /// Watches the quorum.
    watching: TaskHandle,
}

/// A node of a cluster that does not replicate yet.
struct Joined {
    cluster: Cluster,
    replication: replication::Bound,
    quorum_monitor: Arc<QuorumMonitor>,
    watching: TaskHandle,
}

/// Opens everything. `None` if `shutdown` came first.
pub async fn open(
    config: &Config,
    bound: &Bound,
    mut shutdown: Pin<&mut impl Future<Output = ()>>,
) -> Result<Option<Opened>, ServeError> {
    let lacking_keys = bound.monitoring.observed.lacking_keys.clone();
    let logins = Arc::new(kerberos::Logins { lacking_keys, ..Default::default() });
    let kerberos_listeners = kerberos::load_all(config, &logins)?;
    let plugins = Arc::new(Plugins::new(config, bound.options.program.clone()).watched_by(bound.runtime.tasks()));
    let (engines, defaults, growth) = open_engines(&plugins, bound).await?;
    if let Err(why) = kerberos::create_replay_cache(config, &logins.cache) {
        // Frees the directory for a start with a corrected configuration.
        engines.close().await?;
        return Err(why.into());
    }
    if config.authorization.enabled {
        // A node may wait for its cluster for a long time, and its status needs the key.
        bound.monitoring.open_page_key(config);
    }
    let remote_store = chronik_node::assemble::remote::store(config, Purpose::Serve)?;
    let stream_store = chronik_node::assemble::remote::for_replication(config)?;
    bound.options.node_certificates.load(config)?;
    watch_certificates(config, bound, kerberos::probes(config, &logins));
    let registered: Vec<_> = bound.listeners.iter().map(BoundListener::registered).collect();
    let (joined, metadata) = if let Some(quorum_monitor) = &bound.monitoring.quorum_monitor {
        let joining = join(config, defaults, growth, &engines, bound, quorum_monitor);
        let joined = tokio::select! {
            () = &mut shutdown => return Ok(None),
            joined = joining => joined,
        };
        if joined.is_err() {
            // Frees the directory. The error of the join is the cause, so it is reported instead of one of closing.
            let _ = engines.close().await;
        }
        let joined = joined?;
        let metadata = joined.cluster.metadata.clone();
        (Some(joined), metadata)
    } else {
        (None, open_metadata(config, defaults, &engines, bound, registered.clone()).await?)
    };

    chronik_node::assemble::owners::check_cluster(config, &engines, metadata.image().cluster_id());
    let (mut cluster, mut channel): (_, Arc<dyn ReplicationChannel>) = (None, Arc::new(NoPeers));
    let lanes = Arc::new(replication::Channel::default());
    if let Some(joined) = &joined {
        channel = lanes.clone();
        cluster = Some(ClusterParts {
            handles: ClusterHandles {
                controller_client: joined.cluster.controller_client.clone(),
                status: joined.cluster.status.clone(),
                demotion_reasons: joined.cluster.controller_client.own_demotion_reasons.clone(),
            },
            directory_id: joined.cluster.directory_id,
            incarnation: joined.cluster.incarnation,
            clean: joined.cluster.clean,
            listeners: registered,
            replication_address: Some(joined.replication.advertised.clone()),
            features: chronik_core::metadata::controller::supported_features(),
        });
    }
    let begin = start::begin(start::Parts {
        config: config.clone(),
        runtime: bound.runtime.clone(),
        engines,
        remote_store,
        stream_store,
        metadata: metadata.clone(),
        metrics: bound.metrics.clone(),
        channel,
        authorizer: authorizer::of(&config.authorization, &metadata),
        audit: bound.audit.log.clone(),
        cluster,
        observer: None,
        coordinator_snapshots: Default::default(),
        compaction: Default::default(),
    });
    let begun = tokio::select! {
        () = &mut shutdown => return Ok(None),
        why = metadata.failed() => return Err(ServeError::MetadataFailed(why)),
        begun = begin => begun?,
    };
    if let Err(why) = super_users::check(&config.authorization, &metadata.image()) {
        // The missing user is the cause, so it is reported instead of an error of closing.
        let _ = close(&metadata, &begun.partitions, joined.map(|joined| joined.cluster), true).await;
        return Err(why.into());
    }
    plugins.serve(begun.partitions.engines(), metadata.image().cluster_id());
    bound.options.plugins.get_or_init(|| plugins);
    let admission = Admission::new(clients::admission(config));
    let altered = Arc::new(AlteredLimits { node: NodeId(config.node.id), admission: admission.clone() });
    metadata.listen(altered).await.ok_or(StartError::MetadataStopped)?;
    let mut membership = None;
    if let (Some(joined), Some(broker_epoch)) = (joined, begun.broker_epoch) {
        let Joined { cluster, replication, quorum_monitor, watching } = joined;
        let (id, partitions) = (cluster.directory_id, begun.partitions.clone());
        let replication = Replication::start(replication, config, id, broker_epoch, &metadata, partitions, &lanes);
        metadata.listen(replication.clone()).await.ok_or(StartError::MetadataStopped)?;
        let links = ClusterLinks { raft: cluster.transport.clone(), replication, quorum_monitor };
        links.follow_rules(&metadata, &cluster.status);
        membership = Some(Membership { cluster, links, watching });
    }
    let running = begun.finish().await;
    running.broker.security.authentication.accept_tickets(kerberos_listeners);
    Ok(Some(Opened { running, admission, membership }))
}

/// Starts the storage engines, and checks that the data directory fits the configuration.
async fn open_engines(
    plugins: &Arc<Plugins>,
    bound: &Bound,
) -> Result<(Arc<Engines>, ClusterDefaults, Option<Growth>), ServeError> {
    let config = &plugins.config;
    let state_files = config.has_data_dir().then(|| StateFileDirectory(config.node.data_dir.clone()));
    let disks = chronik_node::assemble::disks::setup(config).map_err(ServeError::Disks)?;
    // The engine refuses a directory that another process uses.
    if let Some(state_files) = state_files.as_ref().filter(|_| !chronik_node::assemble::is_in_use(config)) {
        chronik_replicas::engines::state_files::check_formats(state_files).map_err(StartError::StateFiles)?;
        state_files.remove_emptied_logs().map_err(StartError::StateFiles)?;
    }
    let mut engines = engines::start_all(plugins, Purpose::Serve, bound.memory.clone()).await?;
    let defaults = metadata::settings::cluster_defaults(config, &engines);
    let growth = directory::check(config, &engines, &defaults, Purpose::Serve).await;
    if growth.is_err() {
        // Close the engines, so that the directory is free when the operator corrects the configuration and restarts.
        engines.close().await?;
    }
    let growth = growth?;
    if config.has_data_dir() {
        let files = Arc::new(PinnedFiles::open(&config.node.data_dir).map_err(StartError::StateFiles)?);
        engines.removed_files = Some(files.clone());
        engines.state_files.keep_in(files);
    }
    if let Some(disks) = disks {
        chronik_node::assemble::disks::forget_mistaken_disk(config);
        engines.set_disks(disks);
    }
    engines.orders = bound.options.orders.clone();
    engines.replaces_directory = bound.options.replace;
    if let Some(program) = &bound.options.program {
        engines.shadows = Some(Box::new(ShadowProcesses::with(program.clone(), plugins.clone())));
    }
    Ok((Arc::new(engines), defaults, growth))
}

/// Reads all certificates again when they change, and repeats the probes.
fn watch_certificates(config: &Config, bound: &Bound, probes: Vec<Probe>) {
    let of_listeners = bound.listeners.iter().map(|listener| &listener.credentials);
    let for_http = [&bound.registry, &bound.http, &bound.console].into_iter().flatten();
    let of_listeners = of_listeners.chain(for_http.map(|listener| &listener.own_credentials));
    let for_clients = of_listeners.chain([&bound.monitoring.credentials]).flatten().map(ServerCredentials::renewable);
    let has_node_certificates = config.is_cluster() || config.cluster.tls.files().is_some();
    let for_nodes = has_node_certificates.then(|| bound.options.node_certificates.renewable());
    let certificates = Certificates::new(for_nodes.into_iter().chain(for_clients).collect()).with_probes(probes);
    certificates.warn_of_skipped();
    let _ = bound.options.certificates.set(certificates.clone());
    bound.monitoring.observed.set_certificates(certificates.clone());
    let clock = bound.clock;
    bound.runtime.spawn_restarting("certificates", move || certificates.clone().watch(clock));
}

/// Starts the node of a cluster. Returns when its metadata is up to date.
async fn join(
    config: &Config,
    defaults: ClusterDefaults,
    growth: Option<Growth>,
    engines: &Engines,
    bound: &Bound,
    quorum_monitor: &Arc<QuorumMonitor>,
) -> Result<Joined, ServeError> {
    let mut options = bound.options.clone();
    if options.bootstrap {
        let built_in = engines.registry.for_metadata().list().await?;
        options.has_logs = engines.has_found_logs()
            || built_in.iter().any(|log| log.topic != TopicId::METADATA)
            || chronik_node::assemble::disks::have_logs(config).map_err(StartError::Disks)?;
    }
    let replication = replication::bind(config, &options.node_certificates).await?;
    let monitor = quorum_monitor.clone();
    let watching = bound.runtime.spawn_restarting("quorum monitor", move || monitor.clone().watch());
    let context = ProcessContext { clock: bound.clock, serving: bound.runtime.clone(), metrics: bound.metrics.clone() };
    let cluster = cluster::start(config, defaults, growth, context, options, quorum_monitor.clone()).await?;
    Ok(Joined { cluster, replication, quorum_monitor: quorum_monitor.clone(), watching })
}

/// Opens the metadata of a single broker, and registers it.
async fn open_metadata(
    config: &Config,
    defaults: ClusterDefaults,
    engines: &Engines,
    bound: &Bound,
    listeners: Vec<chronik_core::metadata::Listener>,
) -> Result<MetadataLog, ServeError> {
    let options = metadata::Options {
        first_user: bound.options.first_user.clone(),
        authorization: config.authorization.clone(),
        has_had_logs: directory::has_had_logs(config, engines).await?,
        ..metadata::Options::new(NodeId(config.node.id), defaults)
    };
    let lacks_space = |partitions| data_directory::lacks_space(config, &**engines.registry.for_metadata(), partitions);
    let opened = MetadataLog::open(engines.registry.for_metadata().clone(), options, bound.runtime.clone()).await;
    let metadata = opened.map_err(|why| match why {
        OpenError::NoSuperUser(why) => ServeError::NoSuperUser(why),
        why @ OpenError::Bootstrap(_) => lacks_space(0).unwrap_or_else(|| why.into()),
        why => why.into(),
    })?;
    if !metadata.image().is_migrated() {
        // A start that is refused must leave the way back open.
        super::stored_acls::check(config.authorization.enabled || bound.options.ignores_acls, &metadata.image())?;
        tracing::info!("{MIGRATING}");
    }
    let registration = metadata.register(config.node.rack.clone(), listeners, false, Vec::new());
    registration.await.map_err(|why| {
        let is_full = matches!(why, ProposeError::Unavailable(Refused::Full));
        let refusal = lacks_space(metadata.image().topics_and_partitions()).filter(|_| is_full);
        refusal.unwrap_or_else(|| ServeError::Register(why.to_string()))
    })?;
    Ok(metadata)
}

impl Opened {
    /// In a cluster, lets other brokers take over first. Clients learn the new leaders while this broker still answers.
    pub async fn hand_over(&mut self) {
        let broker = &self.running.broker;
        // An unregistered broker has no leadership to hand over.
        let is_registered = broker.metadata.image().broker(broker.node).is_some();
        if self.membership.is_some() && is_registered && !self.running.hand_over().await {
            tracing::warn!(
                "stopping, although other brokers have not taken over all partitions that this broker leads"
            );
        }
    }

    /// Stops all work, and syncs and closes everything. `is_clean`: nothing has failed.
    pub async fn close(self, is_clean: bool) -> Result<(), ServeError> {
        self.running.stop().await;
        let cluster = self.membership.map(|Membership { cluster, links, watching }| {
            watching.abort();
            links.replication.stop();
            cluster
        });
        let broker = &self.running.broker;
        close(&broker.metadata, &broker.replicas.partitions, cluster, is_clean).await
    }
}

/// Closes the logs of the partitions and of the metadata.
async fn close(
    metadata: &MetadataLog,
    partitions: &PartitionTable,
    cluster: Option<Cluster>,
    is_clean: bool,
) -> Result<(), ServeError> {
    let Some(cluster) = cluster else {
        metadata.close().await;
        return Ok(partitions.shut_down().await?);
    };
    let closed = partitions.shut_down().await;
    cluster.stop(closed.is_ok() && is_clean).await;
    Ok(closed?)
}
