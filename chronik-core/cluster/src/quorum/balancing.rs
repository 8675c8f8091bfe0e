//! Collects the loads of all nodes, starts the rebalances that [`Balancer`] decides, and measures the [`ClusterSpace`] for copies.
//!
//! The controller asks for the loads when it needs them, so no plan is based on an old report. Plans are computed outside the
//! thread of the Raft group.

use super::controller_client::ControllerClient;
use super::load::Traffic;
use async_trait::async_trait;
use chronik_config::{Config, Rebalance};
use chronik_core::ids::NodeId;
use chronik_core::metadata::cluster_space::ClusterSpace;
use chronik_core::metadata::controller::balance::{self, Action, Balancer, Load, Loads, Proposal};
use chronik_core::metadata::controller::{Decision, NoRebalance, check_rebalance};
use chronik_core::metadata::rebalancing::Mode;
use chronik_core::metadata::{Change, Delta, Image};
use chronik_replicas::metadata::{MetadataListener, MetadataLog};
use chronik_replicas::partitions::PartitionTable;
use chronik_runtime::{Runtime, lock};
use futures_util::{StreamExt, stream};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

/// How long a node may take to report its load.
const LOAD_TIMEOUT: Duration = Duration::from_secs(5);
/// The nodes that are asked at a time, so that their reports do not delay Raft's messages.
const ASKED_MAX: usize = 8;
/// How often the disks are measured while replicas are copied.
const MEASURE_SPACE_EVERY: Duration = Duration::from_secs(5);
/// How often a node checks meanwhile whether it is the controller, and whether other nodes are active.
const SPACE_CHECK_EVERY: Duration = Duration::from_millis(250);

/// Asks nodes for their loads.
#[async_trait]
pub trait LoadSource: Send + Sync {
    /// `None` if the node does not answer in time.
    async fn load(&self, node: NodeId, timeout: Duration) -> Option<Load>;
}

pub struct Balancing {
    runtime: Runtime,
    metadata: MetadataLog,
    partitions: Arc<PartitionTable>,
    controller_client: Arc<ControllerClient>,
    /// The mode in the configuration file.
    configured: Mode,
    interval: Duration,
    traffic: Mutex<Traffic>,
    memory: Arc<Memory>,
    /// The broker, which is built later.
    pub source: OnceLock<Weak<dyn LoadSource>>,
    /// Held while loads are collected and a plan is computed: one at a time, however many clients ask.
    looking: tokio::sync::Mutex<()>,
}

/// Passes the changes of the metadata to the [`Balancer`].
pub struct Memory {
    runtime: Runtime,
    balancer: Mutex<Balancer>,
}

#[async_trait]
impl MetadataListener for Memory {
    async fn begin(&self, image: &Arc<Image>) {
        lock(&self.balancer).applied(self.runtime.monotonic(), image);
    }

    async fn applied(&self, image: &Arc<Image>, delta: &Delta) {
        let (now, mut balancer) = (self.runtime.monotonic(), lock(&self.balancer));
        for change in &delta.changes {
            match change {
                Change::BrokerRegistered(_) | Change::BrokerState(_) | Change::BrokerUnregistered(_) => {
                    balancer.disturbed(now)
                }
                Change::BrokerConfig => balancer.applied(now, image),
                _ => {}
            }
        }
    }
}

fn active_nodes(image: &Image) -> Vec<NodeId> {
    image.brokers().keys().copied().filter(|node| image.is_active(*node)).collect()
}

impl Balancing {
    pub fn new(
        config: &Config,
        metadata: MetadataLog,
        partitions: Arc<PartitionTable>,
        controller_client: Arc<ControllerClient>,
    ) -> Arc<Self> {
        let (runtime, interval) = (partitions.runtime().clone(), config.cluster.rebalance_interval_ms.duration());
        let configured = match config.cluster.rebalance {
            Rebalance::Off => Mode::Off,
            Rebalance::Leaders => Mode::Leaders,
            Rebalance::Auto => Mode::Auto,
        };
        let balancer = Mutex::new(Balancer::new(runtime.monotonic(), interval));
        let memory = Arc::new(Memory { runtime: runtime.clone(), balancer });
        let (traffic, source, looking) = Default::default();
        Arc::new(Self {
            runtime,
            metadata,
            partitions,
            controller_client,
            configured,
            interval,
            traffic,
            memory,
            source,
            looking,
        })
    }

    /// The listener that must be registered with the metadata.
    pub fn memory(&self) -> Arc<Memory> {
        self.memory.clone()
    }

    pub fn mode(&self, image: &Image) -> Mode {
        image.rebalance_mode().unwrap_or(self.configured)
    }

    pub fn own_load(&self) -> Load {
        lock(&self.traffic).load(&self.partitions, &self.metadata.image())
    }

    /// The loads of the active nodes that answer.
    async fn loads(&self) -> Loads {
        let nodes = active_nodes(&self.metadata.image());
        let ask =
            |node: NodeId| async move { Some((node, self.source.get()?.upgrade()?.load(node, LOAD_TIMEOUT).await?)) };
        stream::iter(nodes).map(ask).buffered(ASKED_MAX).filter_map(std::future::ready).collect().await
    }

    /// The newest image, with the demotion reasons of the brokers.
    fn image(&self) -> Arc<Image> {
        let mut image = Image::clone(&self.metadata.image());
        image.set_demotion_reasons(self.controller_client.demotion_reasons());
        Arc::new(image)
    }

    /// Proposes a rebalance for an operator, with the image that it is based on.
    pub async fn propose(&self) -> Result<(Arc<Image>, Proposal), NoRebalance> {
        let _looking = self.looking.lock().await;
        check_rebalance(&self.metadata.image())?;
        let (loads, image) = (self.loads().await, self.image());
        check_rebalance(&image).and_then(|()| balance::check_loads(&image, &loads))?;
        let propose = move || {
            let proposal = balance::propose_on_request(&image, &loads);
            (image, proposal)
        };
        Ok(self.runtime.blocking(propose).await)
    }

    /// Measures the disks while this node is the controller and replicas are copied on request.
    pub async fn measure_cluster_space(self: Arc<Self>) {
        let mut images = self.metadata.subscribe();
        while images.wait_for(|image| image.needs_cluster_space()).await.is_ok() {
            let (mut due, mut measured) = (self.runtime.monotonic(), Vec::new());
            while self.controller_client.is_controller() && self.metadata.image().needs_cluster_space() {
                let image = self.metadata.image();
                let nodes = active_nodes(&image);
                if nodes != measured || self.runtime.monotonic() >= due {
                    let mut loads = self.loads().await;
                    // A node without an answer gets no limit, since its release may report no load.
                    if loads.len() < nodes.len() {
                        self.runtime.sleep(SPACE_CHECK_EVERY).await;
                        loads.extend(self.loads().await);
                    }
                    let cluster_space = Arc::new(ClusterSpace::new(&image, &loads));
                    *lock(&self.controller_client.cluster_space) = cluster_space;
                    (due, measured) = (self.runtime.monotonic() + MEASURE_SPACE_EVERY, nodes);
                }
                self.runtime.sleep(SPACE_CHECK_EVERY).await;
            }
            *lock(&self.controller_client.cluster_space) = Arc::default();
            self.runtime.sleep(SPACE_CHECK_EVERY).await;
        }
    }

    /// Samples the traffic once per interval, and balances while this node is the controller.
    pub async fn run(self: Arc<Self>) {
        let (mut sampled_at, mut has_recommended) = (self.runtime.monotonic(), false);
        loop {
            self.runtime.sleep(self.interval).await;
            let now = self.runtime.monotonic();
            lock(&self.traffic).sample(&self.partitions, now.0.saturating_sub(sampled_at.0));
            sampled_at = now;
            match self.look().await {
                Some(Action::Start(proposal)) => self.start(&proposal).await,
                Some(Action::Adjust(records, why)) => {
                    tracing::info!("{why}");
                    // A failure is repaired at the next look.
                    let write = |_: &Image| Decision::new(records, ());
                    let _ = self.metadata.propose_infallible::<_, Infallible>(write).await;
                }
                Some(Action::Recommend(proposal)) if !std::mem::replace(&mut has_recommended, true) => tracing::warn!(
                    "the disks or racks are not balanced: `chronik cluster rebalance` shows a plan with {} steps, and \
                     cluster.rebalance = \"auto\" executes such plans",
                    proposal.steps.len()
                ),
                Some(Action::Recommend(_)) => {}
                None => has_recommended = false,
            }
        }
    }

    async fn look(&self) -> Option<Action> {
        let image = self.metadata.image();
        let mode = self.mode(&image);
        if !self.controller_client.is_controller() || !Balancer::needs_look(&image, mode) {
            lock(&self.memory.balancer).disturbed(self.runtime.monotonic());
            return None;
        }
        let _looking = self.looking.lock().await;
        let (loads, image) = (self.loads().await, self.image());
        let (now, mut balancer) = (self.runtime.monotonic(), lock(&self.memory.balancer).clone());
        let look = move || (balancer.look(now, &image, &loads, mode), balancer);
        let (action, balancer) = self.runtime.blocking(look).await;
        lock(&self.memory.balancer).looked(&balancer);
        action
    }

    async fn start(&self, proposal: &Proposal) {
        let plan = proposal.plan();
        let copies = proposal.steps.iter().take(plan.0.len()).filter(|proposed| proposed.step.is_copy());
        let (replicas, bytes) =
            copies.fold((0, 0u64), |(count, bytes), it| (count + 1, bytes.saturating_add(it.bytes)));
        let leaders = plan.0.len() - replicas;
        let start = move |image: &Image| balance::start_plan(image, &plan);
        if let Ok(true) = self.metadata.propose_infallible::<_, Infallible>(start).await {
            tracing::info!(
                replicas,
                bytes,
                leaders,
                "a rebalance begins; `chronik cluster rebalance --cancel` stops it"
            );
        }
    }
}
