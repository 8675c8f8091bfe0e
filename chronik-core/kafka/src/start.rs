//! Starts the tasks of a broker, in the order in which they depend on each other.
//!
//! [`begin`] opens the logs and registers this process. Then the caller connects the broker to other nodes, and
//! [`Begun::finish`] starts everything else. Only then may clients be served.

mod background;
mod downtime;
mod lost_schemas;
mod older_metadata;
mod outlier;

use crate::authorizer::Authorizer;
use crate::broker::{Broker, BrokerCoordinators, BrokerReplicas, BrokerSecurity, ClusterHandles};
use crate::callers::Callers;
use crate::fetch_sessions::FetchSessions;
use crate::quotas::Quotas;
use crate::shares::Shares;
use chronik_cluster::broker::ReplicaManager;
use chronik_cluster::coordinators::lookup::LookupContext;
use chronik_cluster::groups::Groups;
use chronik_cluster::quorum::balancing::Balancing;
use chronik_cluster::quorum::heartbeat::{self, HeartbeatTask, RegistrationError};
use chronik_cluster::quorum::{ProducerIds, TopicCreator};
use chronik_cluster::remote::Remote;
use chronik_cluster::remote::stream::StoreChannel;
use chronik_cluster::repair::Repairs;
use chronik_cluster::sasl::Authentication;
use chronik_cluster::schemas::Registry;
use chronik_cluster::share_states::ShareStates;
use chronik_cluster::transactions::Transactions;
use chronik_config::Config;
use chronik_core::coordinator::snapshot;
use chronik_core::ids::{NodeId, Offset};
use chronik_core::metadata::controller::{Lost, Registration};
use chronik_core::metadata::starts::next_incarnation;
use chronik_core::metadata::{Image, Listener};
use chronik_core::problems::Refused;
use chronik_core::remote::store::RemoteStore;
use chronik_core::replication::ReplicationChannel;
use chronik_replicas::engines::Engines;
use chronik_replicas::metadata::MetadataLog;
use chronik_replicas::partitions::ack_latency::Sampling;
use chronik_replicas::partitions::disks::Disks;
use chronik_replicas::partitions::partition::PartitionContext;
use chronik_replicas::partitions::totals::Totals;
use chronik_replicas::partitions::{PartitionTable, compaction};
use chronik_runtime::audit::AuditLog;
use chronik_runtime::memory_budget::MemoryBudget;
use chronik_runtime::metrics::Metrics;
use chronik_runtime::observer::Observer;
use chronik_runtime::{Runtime, TaskHandle, watch};
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};
use tokio::sync::{Notify, Semaphore, oneshot};

/// What a broker is started with.
pub struct Parts {
    pub config: Config,
    pub runtime: Runtime,
    pub engines: Arc<Engines>,
    /// The store of `remote.url`.
    pub remote_store: Option<Arc<dyn RemoteStore>>,
    /// Another client of that store, for replication through it.
    pub stream_store: Option<Arc<dyn RemoteStore>>,
    pub metadata: MetadataLog,
    pub metrics: Arc<Metrics>,
    pub channel: Arc<dyn ReplicationChannel>,
    pub authorizer: Box<dyn Authorizer>,
    pub audit: Arc<dyn AuditLog>,
    /// `None` for a single broker, which has registered itself.
    pub cluster: Option<ClusterParts>,
    pub observer: Option<Arc<dyn Observer>>,
    /// When coordinators write snapshots.
    pub coordinator_snapshots: snapshot::Settings,
    /// When logs are compacted.
    pub compaction: compaction::Timing,
}

/// What a broker in a cluster registers with, and its connection to the controller.
pub struct ClusterParts {
    pub handles: ClusterHandles,
    pub directory_id: [u8; 16],
    /// See [`chronik_core::metadata::starts::Starts::incarnation`].
    pub incarnation: [u8; 16],
    /// The previous process stopped cleanly.
    pub clean: bool,
    pub listeners: Vec<Listener>,
    /// The address for other brokers.
    pub replication_address: Option<String>,
    /// The feature levels that this release supports.
    pub features: BTreeMap<String, RangeInclusive<i16>>,
}

/// Why a broker cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Registration(#[from] RegistrationError),
    #[error("the metadata log has stopped")]
    MetadataStopped,
    #[error("the log of the schema registry has lost records, and that cannot be written to the metadata: {0}")]
    LostSchemas(String),
    #[error("a file in the data directory cannot be read")]
    StateFiles(#[source] std::io::Error),
    #[error("the disks cannot be used: {0}")]
    Disks(String),
    #[error("the disks cannot be used")]
    DisksRefused(#[source] Refused),
    #[error("the metadata may be older than the logs, and new leader epochs cannot be written: {0}")]
    OlderMetadata(String),
}

/// A registered broker whose replicas have their roles.
pub struct Begun {
    config: Config,
    runtime: Runtime,
    pub metadata: MetadataLog,
    metrics: Arc<Metrics>,
    authorizer: Box<dyn Authorizer>,
    audit: Arc<dyn AuditLog>,
    cluster: Option<ClusterHandles>,
    pub partitions: Arc<PartitionTable>,
    replicas: Arc<ReplicaManager>,
    remote: Arc<Remote>,
    /// The registration of this process, in a cluster.
    pub broker_epoch: Option<Offset>,
    /// Notified when a log has refused records because there is no free space.
    no_space: Arc<Notify>,
    coordinator_snapshots: snapshot::Settings,
    compaction: compaction::Timing,
}

/// Opens all logs, registers this process with the controller, and gives the replicas their roles.
pub fn begin(parts: Parts) -> BoxFuture<'static, Result<Begun, StartError>> {
    Box::pin(async move {
        let Parts {
            config,
            runtime,
            engines,
            remote_store,
            stream_store,
            metadata,
            metrics,
            mut channel,
            authorizer,
            audit,
            cluster,
            observer,
            coordinator_snapshots,
            compaction,
        } = parts;
        // Only the Raft log is written before that, so the node can return to its earlier release.
        metadata.subscribe().wait_for(|image| image.is_migrated()).await.map_err(|_| StartError::MetadataStopped)?;
        let node = NodeId(config.node.id);
        let no_space = Arc::new(Notify::new());
        let store_channel = cluster.is_some().then(|| StoreChannel::new(&config, runtime.clone(), channel.clone()));
        if let Some(store_channel) = &store_channel {
            channel = store_channel.clone();
        }
        let context = PartitionContext {
            totals: Arc::new(Totals::new(&config)),
            sampling: Arc::new(Sampling::new(metrics.ack_stages.clone())),
            no_space: no_space.clone(),
            observer,
            ..PartitionContext::new(node, channel, runtime.clone())
        };
        let partitions = Arc::new(PartitionTable::new(engines, context));
        outlier::read_state_files(&partitions).await.map_err(StartError::StateFiles)?;
        // The metadata of a cluster's node may not be complete yet.
        let has_data = cluster.is_some() || metadata.image().topics_and_partitions() > 0;
        downtime::resume(&partitions, &config, has_data).await.map_err(StartError::StateFiles)?;
        partitions.totals().damage.serve();
        partitions.future_logs.reserve_space(config.storage.segment.free_bytes_min.as_u64());
        let replicas = Arc::new(ReplicaManager {
            node,
            is_alone: cluster.is_none(),
            replica_lag_max: config.replication.replica_lag_max_ms.duration(),
            partitions: partitions.clone(),
            metrics: metrics.clone(),
            compactions: Arc::default(),
            groups: OnceLock::new(),
            transactions: OnceLock::new(),
            share_states: OnceLock::new(),
            schemas: OnceLock::new(),
        });
        let engines = partitions.engines();
        let mut broker_epoch = None;
        let mut handles = None;
        if let Some(cluster) = cluster {
            outlier::first_comparison(&runtime).await;
            partitions.read_watermarks(cluster.directory_id).await;
            let mut losses = find_losses(&config, &replicas, &metadata.image(), cluster.clean).await?;
            let mut incarnation = cluster.incarnation;
            loop {
                incarnation = next_incarnation(incarnation);
                let registration = Registration {
                    node,
                    incarnation,
                    directory_id: cluster.directory_id,
                    rack: config.node.rack.clone(),
                    listeners: cluster.listeners.clone(),
                    clean: cluster.clean && losses.are_disks_clean,
                    lost: losses.lost.clone(),
                    replication_address: cluster.replication_address.clone(),
                    features: cluster.features.clone(),
                    after: metadata.image().broker(node).map(|before| before.epoch),
                };
                let controller_client = &cluster.handles.controller_client;
                broker_epoch = Some(heartbeat::register(&runtime, controller_client, &metadata, registration).await?);
                // The registration waits until the metadata of this node is up to date. Before, it may have lacked some or
                // all of the logs of this node. Lost data in these logs must be reported before other brokers rely on them,
                // which they do only after the first heartbeat.
                let found = find_losses(&config, &replicas, &metadata.image(), cluster.clean).await?;
                if found == losses {
                    break;
                }
                losses = found;
            }
            partitions.warn_of_short_logs(&losses.lost);
            handles = Some(cluster.handles);
        }
        engines
            .start_disks(node, replicas.is_alone, &config.storage, &metadata.image(), &runtime)
            .await
            .map_err(StartError::DisksRefused)?;
        let own_schemas = metadata.image().schemas_log().filter(|_| replicas.is_alone);
        if let Some(log) = own_schemas
            && (engines.disks.doubted().contains(&log) || lost_schemas::is_missing(engines, log).await)
        {
            lost_schemas::skip_ids(&metadata).await.map_err(StartError::LostSchemas)?;
        }
        partitions.add_losses_of_start(&metadata.image());
        engines.disks.doubts_are_reported();
        metadata.listen(replicas.clone()).await.ok_or(StartError::MetadataStopped)?;
        if own_schemas.is_some_and(|log| partitions.offline_replicas.damaged().contains(&log)) {
            lost_schemas::skip_ids(&metadata).await.map_err(StartError::LostSchemas)?;
        }
        partitions.losses_are_reported();
        if replicas.is_alone {
            older_metadata::skip_numbers(&metadata, &partitions).await.map_err(StartError::OlderMetadata)?;
        }
        let cluster = handles;
        let controller_client = cluster.as_ref().map(|cluster| cluster.controller_client.clone());
        let remote = Remote::new(&config, remote_store, metadata.clone(), controller_client, partitions.clone());
        if let Some(store_channel) = store_channel {
            // A node that has a rack tries the store, and so reports a missing one.
            let follows_topics = stream_store.is_some() || config.node.rack.is_some();
            store_channel.start(&remote, stream_store);
            if follows_topics {
                metadata.listen(store_channel).await.ok_or(StartError::MetadataStopped)?;
            }
        }
        Ok(Begun {
            config,
            runtime,
            metadata,
            metrics,
            authorizer,
            audit,
            cluster,
            partitions,
            replicas,
            remote,
            broker_epoch,
            no_space,
            coordinator_snapshots,
            compaction,
        })
    })
}

/// What a registration tells the controller about the logs.
#[derive(PartialEq)]
struct Losses {
    lost: Lost,
    are_disks_clean: bool,
}

/// Opens the logs that this image names, and the disks before them.
async fn find_losses(
    config: &Config,
    replicas: &ReplicaManager,
    image: &Image,
    was_stop_clean: bool,
) -> Result<Losses, StartError> {
    let (engines, runtime) = (replicas.partitions.engines(), replicas.partitions.runtime());
    // Metadata without the cluster's id has no replicas yet, and cannot tell whose a disk is.
    if !image.cluster_id().is_empty() {
        engines
            .start_disks(replicas.node, replicas.is_alone, &config.storage, image, runtime)
            .await
            .map_err(StartError::DisksRefused)?;
    }
    let mut lost = replicas.open_without_role(image).await;
    let are_disks_clean = engines.disks.were_clean();
    lost.short = replicas.partitions.short_logs(replicas.node, image, was_stop_clean && are_disks_clean);
    Ok(Losses { lost, are_disks_clean })
}

impl Begun {
    /// Starts the coordinators, the periodic work and the heartbeats.
    pub fn finish(self) -> BoxFuture<'static, Running> {
        Box::pin(async move {
            let Self {
                config,
                runtime,
                metadata,
                metrics,
                authorizer,
                audit,
                cluster,
                partitions,
                replicas,
                remote,
                broker_epoch,
                no_space,
                coordinator_snapshots,
                compaction,
            } = self;
            let node = NodeId(config.node.id);
            let controller_client = cluster.as_ref().map(|cluster| cluster.controller_client.clone());
            let demotion_reasons = cluster.as_ref().map(|cluster| cluster.demotion_reasons.clone()).unwrap_or_default();
            let creation = TopicCreator::new(runtime.clone(), metadata.clone(), controller_client.clone());
            let context = LookupContext {
                node,
                runtime: runtime.clone(),
                metadata: metadata.clone(),
                creation: creation.clone(),
                controller_client: controller_client.clone(),
            };
            let groups = Groups::start(&config, context.clone(), partitions.clone(), coordinator_snapshots);
            let share_states = ShareStates::start(&config, context.clone(), partitions.clone(), coordinator_snapshots);
            let schemas = Registry::start(&config, context.clone(), partitions.clone(), coordinator_snapshots);
            let transactions =
                Transactions::start(&config, context, partitions.clone(), groups.clone(), coordinator_snapshots);
            // This is the only place that sets them.
            let _ = replicas.groups.set(groups.clone());
            let _ = replicas.transactions.set(transactions.clone());
            let _ = replicas.share_states.set(share_states.clone());
            let _ = replicas.schemas.set(schemas.clone());
            // Apply changes of their topics that happened before.
            groups.update_shards(metadata.image());
            transactions.update_shards(metadata.image());
            share_states.coordinators.update(metadata.image());
            schemas.coordinators.update(metadata.image());
            let limits = &config.limits;
            let sessions = FetchSessions::new(
                limits.fetch_sessions as usize,
                limits.fetch_session_partitions as usize,
                runtime.seed() as u32,
            );
            let quotas = Quotas::new(runtime.clone(), metrics.clone());
            // Fails only if the metadata log has stopped, which ends the broker.
            let _ = metadata.listen(quotas.clone()).await;
            let balancing =
                controller_client.clone().map(|it| Balancing::new(&config, metadata.clone(), partitions.clone(), it));
            if let Some(balancing) = &balancing {
                let _ = metadata.listen(balancing.memory()).await;
            }
            let producer_ids =
                ProducerIds::new(runtime.clone(), metadata.clone(), controller_client.clone().zip(broker_epoch));
            let _ = metadata.listen(producer_ids.listener()).await;
            let processors = std::thread::available_parallelism().map_or(1, usize::from);
            let (turn_away, turns_away) = watch::channel(false);
            let broker = Arc::new(Broker {
                node,
                turns_away,
                runtime: runtime.clone(),
                first_batches: Default::default(),
                counting_asks: Default::default(),
                creation,
                cluster,
                balancing: balancing.clone(),
                metadata: metadata.clone(),
                commit_hold: Default::default(),
                operations: Default::default(),
                connections: Default::default(),
                sessions,
                metrics: metrics.clone(),
                // Requests use the other half, so that requests and responses cannot exhaust the memory of each other.
                answer_memory: MemoryBudget::new(limits.memory_bytes.as_usize() / 2),
                callers: Callers::new(limits),
                computations: Arc::new(Semaphore::new(processors)),
                replicas: BrokerReplicas {
                    partitions: partitions.clone(),
                    compactions: replicas.compactions.clone(),
                    remote: remote.clone(),
                    repairs: Repairs::new(
                        metadata.clone(),
                        partitions.clone(),
                        remote.clone(),
                        controller_client.clone(),
                    ),
                    disks: Disks::new(&config, partitions.clone()),
                    hung_engines: Default::default(),
                },
                coordinators: BrokerCoordinators {
                    groups: groups.clone(),
                    transactions: transactions.clone(),
                    share_states: share_states.clone(),
                    shares: Shares::new(&config.groups.share, metadata.clone()),
                    schemas,
                    producer_ids,
                },
                security: BrokerSecurity {
                    authentication: Authentication::new(&config, runtime.clone(), metadata.clone()),
                    authorizer,
                    quotas,
                    audit,
                },
                config,
            });
            let mut tasks = outlier::spawn(&broker, turn_away);
            tasks.extend(background::of_every_node(&broker, compaction));
            let (wants_shutdown, wanted) = watch::channel(false);
            let (allow, may_stop) = watch::channel(false);
            let mut replaced = None;
            if let Some((controller_client, broker_epoch)) = controller_client.zip(broker_epoch) {
                let heartbeats = HeartbeatTask {
                    controller_client,
                    metadata,
                    partitions,
                    node,
                    broker_epoch,
                    every: broker.config.cluster.heartbeat_ms.duration(),
                    wants_shutdown: wanted,
                    demotion_reasons: demotion_reasons.subscribe(),
                    may_stop: allow,
                };
                let (report, reported) = oneshot::channel();
                tasks.extend(background::of_cluster_node(&broker, heartbeats, report, demotion_reasons, no_space));
                replaced = Some(reported);
            }
            Running { broker, tasks, replaced, wants_shutdown, may_stop }
        })
    }
}

/// A running broker.
pub struct Running {
    pub broker: Arc<Broker>,
    tasks: Vec<TaskHandle>,
    /// Completes when another process has registered as this node.
    replaced: Option<oneshot::Receiver<RegistrationError>>,
    wants_shutdown: watch::Sender<bool>,
    may_stop: watch::Receiver<bool>,
}

impl Running {
    /// Returns when another process has registered as this node. Never returns otherwise.
    pub async fn replaced(&mut self) -> RegistrationError {
        match &mut self.replaced {
            Some(replaced) => match replaced.await {
                Ok(why) => why,
                // The runtime is stopping. The task does not end with a panic.
                Err(_) => std::future::pending().await,
            },
            None => std::future::pending().await,
        }
    }

    /// Asks the controller to give this broker's partitions to other leaders. Returns whether that was done in time.
    pub async fn hand_over(&mut self) -> bool {
        self.broker.replicas.remote.stop_stream().await;
        self.wants_shutdown.send_replace(true);
        let Broker { runtime, config, .. } = &*self.broker;
        let handed_over = self.may_stop.wait_for(|may_stop| *may_stop);
        runtime.timeout(config.limits.shutdown_ms.duration(), handed_over).await.is_ok_and(|done| done.is_ok())
    }

    /// Stops the periodic work and the coordinators.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.tasks.iter().for_each(TaskHandle::abort);
            self.broker.coordinators.shares.stop();
            self.broker.coordinators.schemas.coordinators.stop().await;
            self.broker.coordinators.share_states.coordinators.stop().await;
            self.broker.coordinators.transactions.stop().await;
            self.broker.coordinators.groups.stop().await;
        })
    }
}
