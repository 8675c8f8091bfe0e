//! A node: the broker's host on simulated disks, clocks and connections.
//!
//! - [`observed`], [`new_segments`]: report what happens in it to the rules. [`network`]: its connections.
//! - [`alone`]: its metadata as a single broker. [`sized`]: the size of its disk.
//! - [`disks`]: all its disks. [`mount_point`]: a further one.

mod alone;
mod disks;
pub mod mount_point;
pub mod network;
pub mod new_segments;
pub mod observed;
pub mod plugin;
mod replica_files;
pub mod sized;
pub(crate) mod state_files;

pub use disks::Disks;

use crate::check::Rules;
use crate::clients::connection::ELEMENTS_MAX;
use crate::clients::rights;
use crate::disk::SimDisk;
use crate::net::Net;
use crate::rt::{Process, Sim};
use crate::several_disks::SeveralDisks;
use crate::single_faults::Setup;
use crate::tiers::Tiers;
use crate::tiers::store::{self, SimStore};
use alone::Directory;
use chronik_cluster::quorum::disk::{Disk, NoReserve};
use chronik_cluster::quorum::node::{Forwarded, QuorumStatus};
use chronik_cluster::quorum::opening::{self, EVENTS_MAX, Opening, OpeningError};
use chronik_config::{ByteSize, Config, Durability, Millis, Principals, Voter, Voters};
use chronik_core::coordinator::snapshot;
use chronik_core::ids::{NodeId, Offset};
use chronik_core::metadata::controller::supported_features;
use chronik_core::metadata::features::{Feature, RELEASE, RELEASE_0_5};
use chronik_core::metadata::raft::{Member, Settings};
use chronik_core::metadata::{EngineTraits, Image, Listener, StorageEngines};
use chronik_core::problems::remedy::{Refused, Remedy, remedies_of};
use chronik_core::replication::ReplicationChannel;
use chronik_core::security::Principal;
use chronik_core::wal::WalEngine;
use chronik_kafka::authorizer;
use chronik_kafka::broker::{Broker, ClusterHandles};
use chronik_kafka::context::ListenerContext;
use chronik_kafka::forwarded::{Serve, is_for_controller};
use chronik_kafka::start::{self, ClusterParts, Parts, Running};
use chronik_replicas::engines::Engines;
use chronik_replicas::metadata::MetadataLog;
use chronik_replicas::metadata::settings::cluster_defaults;
use chronik_replicas::partitions::NoPeers;
use chronik_replicas::partitions::compaction::Timing;
use chronik_runtime::audit::NoAudit;
use chronik_runtime::metrics::Metrics;
use chronik_runtime::{Runtime, lock, watch};
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use network::{SimChannel, SimNetwork};
use observed::{NodeObserver, ObservedLogs, RecordsObserver, Reporter};
use sized::{DiskSizes, SizedEngine};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};

/// The name of the storage engine of new topics.
pub const ENGINE: &str = "segment";
/// The engine that topics move to: the built-in one on another disk.
pub const SECOND_ENGINE: &str = "second";
/// The name of a storage engine that is tested.
const OWN_ENGINE: &str = "plugin";
/// The members' minimum session time-out. Short, so that members time out within a run.
pub const SESSION_MS: i32 = 1_500;
/// The shortest time between two assignments. Short, so that a run has many.
const ASSIGNMENT_INTERVAL: Millis = Millis(200);
/// How long a worker of the share group has a record, and how often a record is delivered at most.
pub const LOCK: Duration = Duration::from_secs(1);
pub const DELIVERIES_MAX: i16 = 4;
/// `cluster.rebalance_interval_ms` if disks are balanced. Short, so that a run has several plans.
pub const REBALANCE_INTERVAL: Duration = Duration::from_millis(300);
/// Time after which an unreachable data directory may be replaced. Shorter than in production, because runs are short.
const REPLACE_AFTER: Millis = Millis(3_000);

/// Data shared by all parts of a process.
#[derive(Clone)]
pub struct ProcessContext {
    pub sim: Sim,
    pub net: Rc<Net>,
    pub rules: Rc<RefCell<Rules>>,
    pub node: NodeId,
    pub process: Process,
    pub reporter: Reporter,
    /// Set by a process that cannot continue. The simulation then ends it.
    pub gave_up: Rc<RefCell<Option<String>>>,
    /// The remedies of that error.
    pub remedies: Rc<RefCell<Vec<Remedy>>>,
    /// The number of machines that the node has had.
    pub machine: u32,
}

impl ProcessContext {
    pub fn give_up(&self, why: &str) {
        self.sim.log(|| format!("n{} cannot go on: {why}", self.node));
        self.gave_up.borrow_mut().get_or_insert_with(|| why.to_owned());
    }
}

/// The settings of all nodes in a run.
#[derive(Clone, Debug)]
pub struct NodeSettings {
    pub raft: Settings,
    pub session: Duration,
    pub lag_max: Duration,
    pub heartbeat: Duration,
    pub checkpoint_every: Duration,
    /// Each node has a rack, whose name is its id.
    pub has_own_rack: bool,
    pub segment_bytes: u64,
    pub engine: SegmentOptions,
    /// The default of `chronik.durability`.
    pub durability: Durability,
    pub compaction: Timing,
    /// How often retention is applied, if that is within a run.
    pub retention_every: Option<Duration>,
    /// All records are checked every few seconds.
    pub scrubs: bool,
    /// Users have only the rights that they were given, and quotas.
    pub authorizes: bool,
    /// Clients use the schema registry.
    pub has_registry: bool,
    /// Topics move between two storage engines.
    pub moves: bool,
    /// Set if [`SECOND_ENGINE`] is a [`plugin`].
    pub plugin: Option<plugin::SharedFaults>,
    /// The levels with which the cluster begins.
    pub first_level: fn(&Feature) -> i16,
    /// The nodes that are started without [`SECOND_ENGINE`] at present.
    pub without_second_engine: Arc<Mutex<BTreeSet<NodeId>>>,
    /// Set if disks are balanced.
    pub disk_sizes: Option<DiskSizes>,
    pub several_disks: SeveralDisks,
    pub tiers: Tiers,
    /// The scale of the node's budgets, if they are so small that a run reaches them.
    pub tiny_bytes: Option<i64>,
    pub single_fault: Option<Setup>,
    /// See [`replica_files::SelectedStateFiles`]. A run with a single fault always keeps all.
    pub keeps_all_state_files: bool,
}

impl NodeSettings {
    /// A disk as the node's process sees it.
    fn drive(&self, node: NodeId, disk: SimDisk) -> Arc<dyn chronik_storage_segment::disk::Disk> {
        match &self.single_fault {
            Some(setup) => setup.drive(node, disk),
            None => Arc::new(disk),
        }
    }
}

/// The machine on which a node runs at first.
pub const FIRST_MACHINE: u32 = 1;

/// The address of a node. It changes when the node is replaced while it runs.
pub fn address(node: NodeId, machine: u32) -> String {
    format!("n{node}-{machine}:9093")
}

/// The listener for clients.
pub fn listener(node: NodeId) -> Arc<ListenerContext> {
    let config = Config::default().listeners().remove(0);
    Arc::new(ListenerContext { config, advertised_host: format!("n{node}"), advertised_port: 9092 })
}

fn registered_listener(node: NodeId) -> Listener {
    Listener { name: listener(node).config.name.clone(), host: format!("n{node}"), port: 9092 }
}

fn config(node: NodeId, settings: &NodeSettings, nodes: &[NodeId]) -> Config {
    let millis = |span: Duration| Millis(i64::try_from(span.as_millis()).unwrap_or(i64::MAX));
    let mut config = Config::default();
    config.node.id = node.0;
    config.node.rack = settings.has_own_rack.then(|| node.to_string());
    let voter = |node: &NodeId| format!("{node}@{}", address(*node, FIRST_MACHINE)).parse::<Voter>().expect("a voter");
    config.cluster.voters = Voters(nodes.iter().map(voter).collect());
    config.cluster.session_timeout_ms = millis(settings.session);
    config.cluster.heartbeat_ms = millis(settings.heartbeat);
    config.cluster.replace_after_ms = REPLACE_AFTER;
    settings.several_disks.configure(&mut config);
    if settings.disk_sizes.is_some() || settings.several_disks.sizes().is_some() {
        config.cluster.rebalance_interval_ms = millis(REBALANCE_INTERVAL);
        config.storage.segment.free_bytes_min = ByteSize(0);
    }
    settings.tiers.stream.configure(node, &mut config);
    if settings.tiers.has_store() {
        let remote = &mut config.remote;
        (remote.url, remote.memory_bytes) = (Some("memory".into()), ByteSize(settings.tiers.memory_bytes));
        (remote.request_timeout_ms, remote.delete_delay_ms) =
            (millis(store::TIMEOUT), millis(settings.tiers.delete_delay));
    }
    if settings.tiers.is_on {
        // Records have the timestamp 1, so only their size makes them expire.
        (config.topics.retention_ms, config.topics.retention_check_interval_ms) = (Millis(-1), Millis(3_000));
    }
    if settings.scrubs {
        (config.storage.scrub_interval_ms, config.storage.scrub_bytes_per_second) = (Millis(3_000), ByteSize(64 << 20));
    }
    if let Some(every) = settings.retention_every {
        config.topics.retention_check_interval_ms = millis(every);
    }
    config.replication.replica_lag_max_ms = millis(settings.lag_max);
    if let Some(bytes) = settings.tiny_bytes {
        config.replication.memory_bytes = ByteSize(16 * bytes);
    }
    config.groups.offsets_partitions = 2;
    config.transactions.state_partitions = 2;
    config.topics.min_insync_replicas = Some(2);
    config.topics.durability = settings.durability;
    config.groups.min_session_timeout_ms = Millis(100);
    let (session, heartbeat) = (Millis(SESSION_MS.into()), Millis((SESSION_MS / 3).into()));
    let consumer = &mut config.groups.consumer;
    (consumer.session_timeout_ms, consumer.min_session_timeout_ms) = (session, session);
    (consumer.heartbeat_interval_ms, consumer.min_heartbeat_interval_ms) = (heartbeat, heartbeat);
    consumer.assignment_interval_ms = ASSIGNMENT_INTERVAL;
    let share = &mut config.groups.share;
    (share.session_timeout_ms, share.min_session_timeout_ms) = (session, session);
    (share.heartbeat_interval_ms, share.min_heartbeat_interval_ms) = (heartbeat, heartbeat);
    (share.record_lock_duration_ms, share.min_record_lock_duration_ms) = (millis(LOCK), millis(LOCK));
    (share.assignment_interval_ms, share.delivery_count_limit) = (ASSIGNMENT_INTERVAL, DELIVERIES_MAX.into());
    share.state_partitions = 2;
    // Only the broker's executable opens this port.
    config.registry.listen = settings.has_registry.then(|| config.kafka.listen.clone());
    config.authorization.enabled = settings.authorizes;
    config.authorization.super_users = Principals(vec![Principal::anonymous(), rights::administrator()]);
    config.groups.initial_rebalance_delay_ms = Millis(200);
    if let Some(setup) = &settings.single_fault {
        setup.configure(&mut config);
    }
    config
}

/// How an operator starts a process.
#[derive(Clone, Debug)]
pub struct Launch {
    /// `cluster.voters`; empty for a single broker.
    pub voters: Vec<NodeId>,
    /// `--bootstrap`: it creates the cluster with these voters.
    pub begins: bool,
    /// `--replace`.
    pub replaces: bool,
    /// It supports only the feature levels of release 0.5.0.
    pub has_earlier_release: bool,
}

/// A node that takes part in its cluster.
struct Joined {
    parts: ClusterParts,
    forwarded: watch::Sender<Option<Arc<dyn Forwarded>>>,
}

/// What a process has started so far.
#[derive(Clone, Default)]
struct Started {
    network: Option<Arc<SimNetwork>>,
    metadata: Option<MetadataLog>,
    cluster: Option<ClusterHandles>,
    raft_disk: Option<Arc<Disk>>,
    broker: Option<Arc<Broker>>,
}

/// A running process of a node.
pub struct Node {
    pub context: ProcessContext,
    observer: Arc<NodeObserver>,
    started: RefCell<Started>,
    wants_stop: Notify,
    has_stopped: Cell<bool>,
}

impl Node {
    /// Starts a process with the content of the disks.
    pub fn start(context: ProcessContext, disks: Disks, settings: NodeSettings, launch: Launch) -> Rc<Self> {
        let observer = Arc::new(NodeObserver {
            reporter: context.reporter.clone(),
            logs: Arc::<ObservedLogs>::default(),
            persists: AtomicBool::new(false),
        });
        let node = Rc::new(Self {
            context,
            observer,
            started: RefCell::default(),
            wants_stop: Notify::new(),
            has_stopped: Cell::new(false),
        });
        let (sim, process) = (node.context.sim.clone(), node.context.process);
        let starting = node.clone();
        sim.spawn(process, async move {
            if let Err(why) = starting.clone().run(disks, settings, launch).await {
                starting.context.remedies.replace(remedies_of(&*why));
                starting.context.give_up(&text(&*why));
            }
        });
        node
    }

    /// Begins a stop in order.
    pub fn stop(&self) {
        self.wants_stop.notify_one();
    }

    pub fn has_stopped(&self) -> bool {
        self.has_stopped.get()
    }

    /// The steps of the broker's executable after SIGTERM.
    async fn shut_down(&self, running: &mut Running) {
        running.hand_over().await;
        running.stop().await;
        let closed = running.broker.replicas.partitions.shut_down().await;
        running.broker.metadata.close().await;
        let disk = self.started.borrow().raft_disk.clone();
        if let Some(disk) = disk {
            let _next_start_is_unclean = disk.close(closed.is_ok()).await;
        }
        self.has_stopped.set(true);
    }

    /// The newest metadata that was applied completely.
    pub fn image(&self) -> Option<Arc<Image>> {
        self.started.borrow().metadata.as_ref().map(MetadataLog::image)
    }

    pub fn metadata(&self) -> Option<MetadataLog> {
        self.started.borrow().metadata.clone()
    }

    pub fn network(&self) -> Option<Arc<SimNetwork>> {
        self.started.borrow().network.clone()
    }

    /// The state of the metadata's Raft group, as this node sees it.
    pub fn quorum(&self) -> Option<QuorumStatus> {
        self.started.borrow().cluster.as_ref().map(|cluster| cluster.status.borrow().clone())
    }

    /// Whether it is the controller, or a single broker that has started.
    pub fn controls(&self) -> bool {
        let Started { cluster, broker, .. } = &*self.started.borrow();
        cluster.as_ref().map_or(broker.is_some(), |cluster| cluster.controller_client.is_controller())
    }

    /// Whether a write of the metadata is in progress.
    pub fn is_persisting(&self) -> bool {
        self.observer.persists.load(Ordering::Relaxed)
    }

    /// The broker, once it has started completely.
    pub fn broker(&self) -> Option<Arc<Broker>> {
        self.started.borrow().broker.clone()
    }

    /// The names of all open logs with the committed offsets in their last checkpoints.
    pub fn checkpoints(&self) -> Vec<(String, Offset)> {
        let Some(broker) = self.broker() else { return Vec::new() };
        let logs = broker
            .replicas
            .partitions
            .all()
            .into_iter()
            .filter_map(|partition| self.observer.logs.get(partition.id()).map(|log| (partition.id(), log)));
        logs.map(|(id, log)| (id.to_string(), log.checkpointed_watermark())).collect()
    }

    /// Starts the storage engines for records.
    async fn engines(&self, disks: Disks, settings: &NodeSettings) -> Result<Engines, Box<dyn Error>> {
        let (context, sim) = (&self.context, &self.context.sim);
        let lanes = sim.lanes(context.process);
        let drive = settings.drive(context.node, disks.records.clone());
        let records = SegmentEngine::over(drive.clone(), lanes.clone(), settings.engine.clone())?;
        let mut records: Arc<dyn WalEngine> = Arc::new(records);
        if let Some(sizes) = settings.disk_sizes.clone() {
            let fill_percent = DiskSizes::fill_percent_of(context.node);
            records = Arc::new(SizedEngine { inner: records, sizes, fill_percent });
        } else if let Some((sizes, fill_percent)) = settings.several_disks.size_of(0) {
            records = Arc::new(SizedEngine { inner: records, sizes, fill_percent });
        }
        let mut engines = Engines::only(ENGINE, records);
        engines.removed_files = Some(Arc::new(state_files::DiskStateFiles(drive.clone())));
        if let Some(bytes) = settings.tiny_bytes {
            engines.set_whole_checkpoint_bytes_max(bytes as usize / 4);
        }
        if settings.keeps_all_state_files || settings.single_fault.is_some() {
            let state_files = state_files::DiskStateFiles(drive);
            chronik_replicas::engines::state_files::check_formats(&state_files)?;
            engines.state_files.keep_in(Arc::new(state_files));
        } else {
            engines
                .state_files
                .keep_in(Arc::new(replica_files::SelectedStateFiles(state_files::DiskStateFiles(drive))));
        }
        if let Some(setup) = &settings.single_fault {
            setup.configure_engines(context.node, &mut engines);
        }
        if let Some(setup) = disks.for_host(context, settings) {
            engines.set_disks(setup);
        }
        engines.observer = Some(Box::new(RecordsObserver {
            reporter: context.reporter.clone(),
            logs: self.observer.logs.clone(),
            lanes: lanes.clone(),
            segment_bytes: settings.segment_bytes,
            rng: Mutex::new(sim.roll(crate::rng::Rng::fork)),
        }));
        if lock(&settings.without_second_engine).contains(&context.node) {
            engines.absent.add(SECOND_ENGINE);
        } else if let Some(disk) = disks.second {
            let second = SegmentEngine::over(Arc::new(disk), lanes.clone(), settings.engine.clone())?;
            engines.set_found(SECOND_ENGINE, second.list().await?);
            engines.set_found(ENGINE, engines.registry.for_metadata().list().await?);
            let mut second: Arc<dyn WalEngine> = Arc::new(second);
            if let Some(faults) = settings.plugin.clone() {
                second = Arc::new(plugin::Plugin { inner: second, node: context.node, faults });
            }
            engines.registry.add(SECOND_ENGINE, SECOND_ENGINE.to_owned(), second);
        }
        if let Some(own) = &disks.own {
            // Topics that need segments stay in the built-in engine.
            engines.registry.add(OWN_ENGINE, OWN_ENGINE.to_owned(), own.start(lanes.clone())?);
            engines.registry.set_default(OWN_ENGINE);
        }
        Ok(engines)
    }

    /// Starts the node's member of the Raft group. Returns when it is in its cluster.
    async fn join(
        &self,
        directory: Directory,
        config: &Config,
        settings: &NodeSettings,
        launch: &Launch,
        metrics: &Arc<Metrics>,
    ) -> Result<(MetadataLog, Joined), Box<dyn Error>> {
        let context = self.context.clone();
        let (sim, process) = (context.sim.clone(), context.process);
        if settings.single_fault.is_none() {
            directory.grow(context.machine, &settings.raft).await?;
        }
        let Directory { runtime, node, defaults, raft, .. } = directory;
        let (disk, start) = Disk::open(runtime.clone(), raft, Arc::new(NoReserve), node).await.map_err(advised)?;
        let (directory_id, incarnation, clean) = (start.directory_id, start.starts.incarnation(), start.clean);
        let at = address(node, context.machine);
        let own = Member::new(node, directory_id, at.clone()).ok_or("no member")?;
        let reachable = context.net.reachable();
        let network = SimNetwork::new(context.reporter.clone(), reachable, runtime.clone(), own.clone());
        self.started.borrow_mut().network = Some(network.clone());
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        context.net.join((node, directory_id, at), process, Rc::new(move |event| drop(sender.try_send(event))));
        let (channels, handle) = opening::channels();
        let opening = Opening {
            has_logs: false,
            runtime: runtime.clone(),
            serving: runtime.clone(),
            settings: settings.raft.clone(),
            config: config.clone(),
            defaults,
            disk,
            start,
            own,
            network,
            events,
            channels,
            bootstrap: launch.begins,
            first_user: None,
            first_level: settings.first_level,
            replace: launch.replaces,
            is_for_controller,
            metrics: metrics.clone(),
            observer: Some(self.observer.clone()),
        };
        let opened = opening::open(opening, &|_| {}).await.map_err(advised)?;
        self.started.borrow_mut().raft_disk = Some(opened.disk);
        runtime.spawn(opened.publisher_task.run());
        let ended = context.clone();
        sim.spawn(process, async move {
            if let Err(why) = opened.node.run().await {
                ended.give_up(&text(&why));
            }
        });
        let (_fail, failures) = watch::channel(None);
        let metadata =
            MetadataLog::of_cluster(runtime.clone(), node, directory_id, handle.commands, opened.images, failures);
        let handles = ClusterHandles {
            demotion_reasons: opened.controller_client.own_demotion_reasons.clone(),
            controller_client: opened.controller_client,
            status: handle.status,
        };
        self.started.borrow_mut().cluster = Some(handles.clone());
        let mut features = supported_features();
        if launch.has_earlier_release {
            features.insert(RELEASE.to_owned(), 0..=RELEASE_0_5);
        }
        let parts = ClusterParts {
            handles,
            directory_id,
            incarnation,
            clean,
            listeners: vec![registered_listener(node)],
            replication_address: Some(format!("n{node}:9192")),
            features,
        };
        Ok((metadata, Joined { parts, forwarded: handle.forwarded }))
    }

    async fn run(self: Rc<Self>, disks: Disks, settings: NodeSettings, launch: Launch) -> Result<(), Box<dyn Error>> {
        let context = self.context.clone();
        let (sim, node, process) = (context.sim.clone(), context.node, context.process);
        let runtime = Runtime::new(sim.platform(process));
        let config = config(node, &settings, &launch.voters);
        let drive = settings.drive(node, disks.metadata.clone());
        let raft = SegmentEngine::over(drive, sim.lanes(process), settings.engine.clone())?;
        let engines = Arc::new(self.engines(disks, &settings).await?);
        // The images of all nodes are compared.
        let mut defaults = cluster_defaults(&config, &engines);
        defaults.node = None;
        defaults.voters.clear();
        if let Some(traits) = defaults.storage.traits(ENGINE).filter(|_| settings.moves) {
            let named = |name: &str| (name.to_owned(), Ok(EngineTraits { label: name.to_owned(), ..traits.clone() }));
            defaults.storage = StorageEngines::new(ENGINE, [ENGINE, SECOND_ENGINE].map(named).into());
        }
        let records = engines.registry.for_metadata().clone();
        let directory = Directory { runtime: runtime.clone(), node, defaults, records, raft: Arc::new(raft) };
        let metrics = Arc::new(Metrics::default());
        let (mut cluster, mut forwarded, mut channel): (_, _, Arc<dyn ReplicationChannel>) =
            (None, None, Arc::new(NoPeers));
        let metadata = if launch.voters.is_empty() {
            directory.open_alone(context.reporter.clone()).await?
        } else {
            let (metadata, joined) = self.join(directory, &config, &settings, &launch, &metrics).await?;
            (cluster, forwarded) = (Some(joined.parts), Some(joined.forwarded));
            channel = Arc::new(SimChannel {
                reporter: context.reporter.clone(),
                reachable: context.net.reachable(),
                runtime: settings.tiny_bytes.map(|_| runtime.clone()),
            });
            metadata
        };
        self.started.borrow_mut().metadata = Some(metadata.clone());
        let authorizer = authorizer::of(&config.authorization, &metadata);
        let store = Arc::new(SimStore::new(settings.tiers.model.clone(), runtime.clone()));
        let begun = start::begin(Parts {
            remote_store: settings.tiers.has_store().then(|| store.clone() as _),
            stream_store: settings.tiers.stream.is_on.then(|| store.clone() as _),
            config,
            runtime,
            engines,
            metadata: metadata.clone(),
            metrics,
            channel,
            authorizer,
            audit: Arc::new(NoAudit),
            cluster,
            observer: Some(self.observer.clone()),
            // Small, so that there are several snapshots in a run.
            coordinator_snapshots: snapshot::Settings { log_bytes_min: 6 << 10, part_bytes: 1 << 10 },
            compaction: settings.compaction,
        })
        .await?;
        if let Some(broker_epoch) = begun.broker_epoch {
            sim.log(|| format!("n{node} is registered in epoch {broker_epoch}"));
            let admits =
                Rc::new(move |peer, epoch| metadata.image().broker(peer).is_some_and(|broker| broker.epoch == epoch));
            let partitions = begun.partitions.clone();
            context.net.replicate(node, broker_epoch, admits, Rc::new(move |event| partitions.handle(event)));
        }
        let mut running = begun.finish().await;
        let broker = running.broker.clone();
        self.started.borrow_mut().broker = Some(broker.clone());
        let listener = listener(node);
        let listeners = BTreeMap::from([(listener.config.name.clone(), listener)]);
        let serve = Serve { broker: broker.clone(), listeners, elements_max: ELEMENTS_MAX };
        if let Some(forwarded) = &forwarded {
            forwarded.send_replace(Some(Arc::new(serve)));
        }
        let (failing, metadata) = (context.clone(), broker.metadata.clone());
        sim.spawn(process, async move { failing.give_up(&metadata.failed().await) });
        let own = self.clone();
        sim.spawn(process, async move {
            tokio::select! {
                biased;
                why = running.replaced() => own.context.give_up(&why.to_string()),
                () = own.wants_stop.notified() => own.shut_down(&mut running).await,
            }
        });
        // The broker saves checkpoints after much more data than there is in a run.
        let every = settings.checkpoint_every;
        loop {
            sim.sleep(process, sim.roll(|rng| rng.span(every / 2, every * 2))).await;
            for partition in broker.replicas.partitions.all() {
                let _tried_again_later = partition.save_checkpoint().await;
            }
        }
    }
}

/// The error of a start, as the broker's executable prints it.
fn advised(error: impl Into<OpeningError>) -> Refused {
    let error = error.into();
    Refused::new(text(&error), error.remedy().unwrap_or_default())
}

fn text(error: &dyn Error) -> String {
    chronik_core::causes::with_causes(error)
}
