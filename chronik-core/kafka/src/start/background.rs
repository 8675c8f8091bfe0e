//! Starts the background tasks of a broker. [`chronik_runtime::tasks`] describes what happens if one panics.

use crate::authentication::{expiry, revocation};
use crate::broker::Broker;
use crate::undo;
use chronik_cluster::quorum::controller_client::ControllerClient;
use chronik_cluster::quorum::demotion_reasons::{OwnDemotionReasons, watch_free_space};
use chronik_cluster::quorum::heartbeat::{HeartbeatTask, RegistrationError};
use chronik_cluster::quorum::{alter_partition, log_ends};
use chronik_cluster::remote::stream;
use chronik_cluster::repair::{self, scrub};
use chronik_cluster::transactions::resolving;
use chronik_config::{Config, Engine};
use chronik_core::free_space::FreeSpace;
use chronik_core::ids::Offset;
use chronik_core::metadata::demotion_reasons::DemotionReason;
use chronik_core::metadata::requests::Request;
use chronik_core::receive_buffers;
use chronik_replicas::partitions::table::{identities, reopening, soft_deleted};
use chronik_replicas::partitions::{compaction, maintenance, removed, watermarks};
use chronik_runtime::TaskHandle;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// Moves between disks wait for so long if the controller does not answer.
const GIVE_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the node looks for logs that have lost records. Their partitions may have no leader meanwhile.
const LOSSES_EVERY: Duration = Duration::from_millis(500);
/// The pause after stale copies were offered. Their elections wait only for `cluster.log_comparison_timeout_ms`.
const PROMOTE_AFTER: Duration = Duration::from_millis(100);
/// A receive buffer is freed when it was unused for between one and two of these intervals.
const REVIEW_BUFFERS_EVERY: Duration = Duration::from_secs(2);
/// Free receive buffers take at most this fraction of `limits.memory_bytes`, whose default follows the container's memory.
const MEMORY_PER_FREE_BUFFERS: usize = 8;

/// Starts a task, and starts it again after each panic.
pub(super) fn restarting<F: Future<Output = ()> + Send + 'static>(
    broker: &Arc<Broker>,
    name: &'static str,
    start: impl Fn(Arc<Broker>) -> F + Send + 'static,
) -> TaskHandle {
    let owned = broker.clone();
    broker.runtime.spawn_restarting(name, move || start(owned.clone()))
}

pub(super) fn of_every_node(broker: &Arc<Broker>, timing: compaction::Timing) -> Vec<TaskHandle> {
    let expiry_every = broker.config.groups.offsets_retention_check_interval_ms.duration();
    let mut tasks = vec![
        restarting(broker, maintenance::TASK, maintain),
        restarting(broker, compaction::TASK, move |it| compact(it, timing)),
        restarting(broker, "reopening of logs", |it| {
            let alone = it.cluster.is_none().then(|| it.metadata.clone());
            reopening::run(it.replicas.partitions.clone(), alone)
        }),
        restarting(broker, "logs of deleted topics", |it| soft_deleted::run(it.replicas.partitions.clone())),
        restarting(broker, "removed records", |it| removed::run(it.replicas.partitions.clone())),
        restarting(broker, "quarantined logs", |it| {
            chronik_replicas::partitions::quarantine::run(
                it.replicas.partitions.clone(),
                it.config.storage.segment.free_bytes_min.as_u64(),
            )
        }),
        restarting(broker, "logs that cannot be opened", |it| repair::unopened::run(it.replicas.repairs.clone())),
        restarting(broker, "marking of logs", |it| identities::run(it.replicas.partitions.clone())),
        restarting(broker, "undo", undo::task::run),
        restarting(broker, "retention of the file", undo::retention::run),
        restarting(broker, "transactions in deleted topics", undo::task::store_outcomes),
        restarting(broker, repair::TASK, |it| repair::run(it.replicas.repairs.clone())),
        restarting(broker, "hand-over of damaged replicas", |it| {
            repair::handing_over::run(it.replicas.repairs.clone())
        }),
        restarting(broker, "removal of replicas", |it| repair::removals::run(it.replicas.repairs.clone())),
        restarting(broker, scrub::TASK, |it| {
            let storage = &it.config.storage;
            scrub::run(
                it.replicas.repairs.clone(),
                storage.scrub_bytes_per_second.as_u64(),
                storage.scrub_interval_ms.duration(),
            )
        }),
        restarting(broker, "object store", |it| {
            it.replicas
                .remote
                .clone()
                .run_with(it.coordinators.groups.clone(), Some(it.coordinators.share_states.clone()))
        }),
        restarting(broker, "expiry of offsets", move |it| {
            it.coordinators.groups.clone().run_expiry(expiry_every, it.metrics.clone())
        }),
        restarting(broker, "expiry of transactional ids", |it| it.coordinators.transactions.clone().run_expiry()),
        restarting(broker, "transactions after a loss", |it| {
            resolving::run(it.coordinators.transactions.clone(), it.replicas.partitions.clone())
        }),
        restarting(broker, "expiry of share states", move |it| {
            it.coordinators.share_states.clone().run_cleanup(expiry_every)
        }),
        restarting(broker, "time of expiry", |it| super::downtime::store(it.replicas.partitions.clone())),
        restarting(broker, "expiry of tokens", expiry::run),
        restarting(broker, "receive buffers", review_buffers),
    ];
    if broker.config.listeners().iter().any(|listener| listener.sasl.is_on()) {
        tasks.push(restarting(broker, "revoked logins", revocation::run));
    }
    if broker.replicas.disks.are_several() {
        tasks.push(restarting(broker, "replicas on disks", tend_disks));
    }
    if let Some(balancing) = &broker.balancing {
        balancing.source.get_or_init(|| Arc::<Broker>::downgrade(broker));
        let measuring = balancing.clone();
        tasks.push(
            broker
                .runtime
                .spawn_restarting("free space on the nodes", move || measuring.clone().measure_cluster_space()),
        );
        let planning = balancing.clone();
        tasks.push(broker.runtime.spawn_restarting("balancing", move || planning.clone().run()));
    }
    tasks
}

async fn review_buffers(broker: Arc<Broker>) {
    loop {
        receive_buffers::POOL.review(broker.config.limits.memory_bytes.as_usize() / MEMORY_PER_FREE_BUFFERS);
        broker.runtime.sleep(REVIEW_BUFFERS_EVERY).await;
    }
}

async fn tend_disks(broker: Arc<Broker>) {
    loop {
        let mut has_offered = false;
        for request in broker.replicas.disks.work().await {
            let Some(cluster) = &broker.cluster else { break };
            let _is_repeated = cluster.controller_client.send(&request, GIVE_UP_TIMEOUT).await;
            has_offered |= matches!(request, Request::OfferStaleCopies(_));
        }
        if has_offered {
            broker.runtime.sleep(PROMOTE_AFTER).await;
        } else {
            broker.replicas.disks.rest().await;
        }
    }
}

/// Tells the controller which logs have lost records since the registration, until the metadata shows it.
async fn report_losses(broker: Arc<Broker>, client: Arc<ControllerClient>, broker_epoch: Offset) {
    loop {
        broker.runtime.sleep(LOSSES_EVERY).await;
        let logs = broker.replicas.partitions.losses_to_report(&broker.metadata.image());
        if !logs.is_empty() {
            let _is_repeated = client.send(&Request::ShortenedLogs { broker_epoch, logs }, GIVE_UP_TIMEOUT).await;
        }
    }
}

async fn maintain(broker: Arc<Broker>) {
    let retention_every = broker.config.topics.retention_check_interval_ms.duration();
    let rules = |log| broker.replicas.remote.local_rules(log);
    maintenance::run(broker.replicas.partitions.clone(), retention_every, || broker.maintenance_settings(), rules)
        .await;
}

async fn compact(broker: Arc<Broker>, timing: compaction::Timing) {
    let rules = |topic| broker.compaction_rules(topic);
    broker
        .replicas
        .compactions
        .run(broker.replicas.partitions.clone(), timing, || broker.compaction_settings(), rules)
        .await;
}

/// `replaced` gets a value when another process has registered as this node.
pub(super) fn of_cluster_node(
    broker: &Arc<Broker>,
    heartbeats: HeartbeatTask,
    replaced: oneshot::Sender<RegistrationError>,
    demotion_reasons: Arc<OwnDemotionReasons>,
    no_space: Arc<Notify>,
) -> Vec<TaskHandle> {
    let client = heartbeats.controller_client.clone();
    let epoch = heartbeats.broker_epoch;
    let mut tasks = vec![
        restarting(broker, "high watermarks", |it| watermarks::run(it.replicas.partitions.clone())),
        restarting(broker, "free space", move |it| {
            // After a panic, the next refused write reports a full disk again.
            demotion_reasons.set(DemotionReason::NoSpace, None);
            let (free_space, full_message) = free_space(&it.config);
            let engines = it.replicas.partitions.engines().clone();
            watch_free_space(
                it.runtime.clone(),
                no_space.clone(),
                engines,
                free_space,
                full_message,
                demotion_reasons.clone(),
            )
        }),
    ];
    if broker.replicas.remote.has_stream_store() {
        tasks.push(restarting(broker, stream::TASK, |it| it.replicas.remote.clone().sweep_stream()));
    }
    // Heartbeats continue while the node closes its logs.
    broker.runtime.spawn(async move { drop(replaced.send(keep_sending(heartbeats).await)) });
    let reporting = client.clone();
    tasks.push(restarting(broker, "log ends", move |it| {
        log_ends::run(it.node, epoch, reporting.clone(), it.metadata.clone(), it.replicas.partitions.clone())
    }));
    let reporting = client.clone();
    tasks.push(restarting(broker, "shortened logs", move |it| report_losses(it, reporting.clone(), epoch)));
    // A new run would not know the outcome of the last request, and leaders would wait for it forever.
    let (Broker { node, metadata, metrics, .. }, partitions) = (&**broker, &broker.replicas.partitions);
    let altering = alter_partition::run(*node, epoch, client, metadata.clone(), partitions.clone(), metrics.clone());
    tasks.push(broker.runtime.spawn_essential("in-sync sets", altering));
    tasks
}

async fn keep_sending(heartbeats: HeartbeatTask) -> RegistrationError {
    // A longer pause would get the node fenced.
    let task = heartbeats.partitions.runtime().tasks().named("heartbeats").pausing_at_most(heartbeats.every);
    loop {
        match task.attempt(heartbeats.send_heartbeats()).await {
            Ok(why) => return why,
            Err(panicked) => panicked.wait().await,
        }
    }
}

/// The space for records according to the configuration, and a description for when there is none.
fn free_space(config: &Config) -> (FreeSpace, String) {
    let data_dir = config.node.data_dir.display();
    match &config.storage.engine {
        Engine::Segment => {
            let text = match config.further_disks().is_empty() {
                true => format!("the disk with {data_dir} is full"),
                false => "all its disks are full".to_owned(),
            };
            (FreeSpace::new(config.storage.segment.free_bytes_min.as_u64()), text)
        }
        other => (FreeSpace::new(0), format!("the storage engine {} has no room", other)),
    }
}
