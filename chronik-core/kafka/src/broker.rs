//! The state that all request handlers share.

use crate::authorizer::Authorizer;
use crate::callers::Callers;
use crate::commit_hold::CommitHold;
use crate::connections::Connections;
use crate::fetch_sessions::FetchSessions;
use crate::first_batches::FirstBatches;
use crate::operations::Operations;
use crate::quotas::Quotas;
use crate::shares::Shares;
use crate::validation::NotBefore;
use chronik_cluster::groups::Groups;
use chronik_cluster::quorum::balancing::Balancing;
use chronik_cluster::quorum::controller_client::ControllerClient;
use chronik_cluster::quorum::demotion_reasons::OwnDemotionReasons;
use chronik_cluster::quorum::forward::Peers;
use chronik_cluster::quorum::node::QuorumStatus;
use chronik_cluster::quorum::{ProducerIds, TopicCreator};
use chronik_cluster::remote::Remote;
use chronik_cluster::repair::Repairs;
use chronik_cluster::sasl::Authentication;
use chronik_cluster::schemas::Registry;
use chronik_cluster::share_states::ShareStates;
use chronik_cluster::transactions::Transactions;
use chronik_config::Config;
use chronik_core::ids::{NodeId, TopicId};
use chronik_core::metadata::Image;
use chronik_core::names::TRANSACTION_STATE;
use chronik_core::problems::coordinators::HangingTransaction;
use chronik_core::problems::findings::Findings;
use chronik_replicas::engines::hung::HungEngines;
use chronik_replicas::metadata::{MetadataLog, ProposeError};
use chronik_replicas::partitions::compaction::{self, Compactions};
use chronik_replicas::partitions::{PartitionTable, maintenance};
use chronik_runtime::audit::AuditLog;
use chronik_runtime::memory_budget::MemoryBudget;
use chronik_runtime::metrics::{Metrics, PartitionSample, Snapshot};
use chronik_runtime::{Runtime, lock, watch};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// How long a change of rights waits for brokers that have not applied it. Brokers that do not answer are fenced earlier. Less
/// than the time that a forwarded request may take.
const APPLIED_TIMEOUT: Duration = Duration::from_secs(20);

/// The state that all request handlers share. It has no lock: each part guards its own state.
pub struct Broker {
    pub config: Config,
    pub node: NodeId,
    pub runtime: Runtime,
    pub metadata: MetadataLog,
    pub replicas: BrokerReplicas,
    pub coordinators: BrokerCoordinators,
    pub security: BrokerSecurity,
    pub(crate) first_batches: FirstBatches,
    /// From when topics that only count invalid records ask the registry's leader again.
    pub(crate) counting_asks: NotBefore,
    pub creation: TopicCreator,
    pub(crate) commit_hold: CommitHold,
    pub operations: Operations,
    pub connections: Arc<Connections>,
    pub(crate) sessions: Arc<FetchSessions>,
    pub metrics: Arc<Metrics>,
    /// The additional parts of a broker in a cluster.
    pub cluster: Option<ClusterHandles>,
    /// `None` for a single broker.
    pub balancing: Option<Arc<Balancing>>,
    /// Memory for fetch responses until they are sent.
    pub answer_memory: MemoryBudget,
    pub callers: Callers,
    /// Permits for long computations: one per processor, since file reads need the same threads.
    pub(crate) computations: Arc<Semaphore>,
    /// True while the listeners must close all connections: see [`chronik_core::outlier::release`].
    pub turns_away: watch::Receiver<bool>,
}

/// The replicas of this broker, and the work on their logs.
pub struct BrokerReplicas {
    pub partitions: Arc<PartitionTable>,
    pub compactions: Arc<Compactions>,
    pub remote: Arc<Remote>,
    pub repairs: Arc<Repairs>,
    pub disks: Arc<chronik_replicas::partitions::disks::Disks>,
    /// Batches do not wait for these engines.
    pub(crate) hung_engines: HungEngines,
}

/// The coordinators of groups and transactions, and the schema registry.
pub struct BrokerCoordinators {
    pub groups: Arc<Groups>,
    pub transactions: Arc<Transactions>,
    pub share_states: Arc<ShareStates>,
    pub shares: Arc<Shares>,
    pub schemas: Arc<Registry>,
    pub(crate) producer_ids: ProducerIds,
}

/// Who a client is, what it may do, and the record of what it did.
pub struct BrokerSecurity {
    pub authentication: Arc<Authentication>,
    pub authorizer: Box<dyn Authorizer>,
    pub(crate) quotas: Arc<Quotas>,
    pub audit: Arc<dyn AuditLog>,
}

/// The parts of a broker in a cluster.
#[derive(Clone)]
pub struct ClusterHandles {
    pub controller_client: Arc<ControllerClient>,
    pub status: watch::Receiver<QuorumStatus>,
    /// Why this broker should not lead partitions.
    pub demotion_reasons: Arc<OwnDemotionReasons>,
}

impl Broker {
    /// The controller to report to clients. If clients cannot connect to it, another active broker, since all brokers
    /// forward. A client that gets no controller, or one that is not among the brokers, may not retry for minutes.
    pub fn controller(&self, image: &Image) -> Option<NodeId> {
        let Some(cluster) = &self.cluster else { return Some(self.node) };
        let named = cluster
            .controller_client
            .controller()
            .into_iter()
            .chain([self.node])
            .chain(image.brokers().keys().copied());
        named.into_iter().find(|node| image.is_active(*node))
    }

    pub fn peers(&self) -> Peers {
        Peers { own: self.node, controller_client: self.cluster.as_ref().map(|it| it.controller_client.clone()) }
    }

    /// Whether this node is the controller, as a single broker always is.
    pub(super) fn is_controller(&self) -> bool {
        self.cluster.as_ref().is_none_or(|cluster| cluster.controller_client.is_controller())
    }

    /// Returns the outcome of a change. If it succeeded, first waits until all active brokers have applied the metadata that
    /// this node has: changes of what clients may do are only acknowledged then. Called on the controller, which knows what
    /// the others have applied.
    pub async fn applied_by_all<T, E>(&self, changed: Result<T, ProposeError<E>>) -> Result<T, ProposeError<E>> {
        let changed = changed?;
        let Some(cluster) = &self.cluster else { return Ok(changed) };
        let upto = self.metadata.image().position().next;
        let mut status = cluster.status.clone();
        let applied = status.wait_for(|status| status.applied_by_all.is_none_or(|applied| applied >= upto));
        match self.runtime.timeout(APPLIED_TIMEOUT, applied).await {
            Ok(Ok(status)) if status.applied_by_all.is_some() => Ok(changed),
            // Another node is the controller, or a broker answers, but applies nothing. The client retries.
            _ => Err(ProposeError::Unknown),
        }
    }

    /// The settings of periodic maintenance. Dynamic settings take precedence over the configuration file.
    pub(crate) fn maintenance_settings(&self) -> maintenance::Settings {
        let limits = &self.config.limits;
        let altered = self.metadata.image().broker_config(self.node).producer_id_expiration_ms;
        maintenance::Settings {
            producer_expiration_ms: altered.unwrap_or_else(|| i64::from(limits.producer_id_expiration_ms.as_i32())),
            producers_per_partition_max: limits.producers_per_partition as usize,
        }
    }

    /// The limits of compaction. Dynamic settings take precedence over the configuration file.
    pub(crate) fn compaction_settings(&self) -> compaction::Settings {
        let (limits, image) = (&self.config.limits, self.metadata.image());
        let altered = image.broker_config(self.node);
        compaction::Settings {
            memory_bytes: altered.compaction_memory_bytes.unwrap_or_else(|| limits.compaction_memory_bytes.as_u64()),
            bytes_per_second: altered
                .compaction_rate
                .unwrap_or_else(|| u64::try_from(limits.compaction_bytes_per_second.0).ok()),
            inflated_bytes_max: limits.inflated_batch_bytes.as_usize(),
        }
    }

    /// How a topic is compacted; `None` if it is not, or does not exist.
    pub(crate) fn compaction_rules(&self, topic: TopicId) -> Option<compaction::Rules> {
        let image = self.metadata.image();
        let config = &image.topic_by_id(topic)?.config;
        config.cleanup_policy.compact.then(|| compaction::Rules {
            min_dirty_ratio: config.min_cleanable_dirty_ratio,
            min_lag_ms: config.min_compaction_lag_ms,
            max_lag_ms: config.max_compaction_lag_ms,
            delete_retention_ms: config.delete_retention_ms,
            segment_bytes: config.segment_bytes,
            request: config.compact_request,
            is_supported: self.replicas.partitions.engines().registry.replaces_segments(&config.storage),
        })
    }

    /// What only this node can find.
    pub fn findings(&self) -> Findings {
        let wait = lock(&self.replicas.partitions.totals().longest_wait).clone();
        let image = self.metadata.image();
        let missing = [
            self.coordinators.groups.lookup.missing(),
            self.coordinators.transactions.lookup.missing(),
            self.coordinators.share_states.lookup.missing(),
        ];
        let fault = self.replicas.partitions.totals().data_directory.fault();
        Findings {
            clock: self.runtime.clocks().trouble,
            storage_wait: wait.map(|wait| (wait.storage.clone(), wait.length())),
            removed: self.replicas.partitions.totals().removed.findings(
                &image,
                self.replicas.partitions.engines(),
                &self.config.node.data_dir,
            ),
            quarantine: self.replicas.partitions.quarantined_log_reports(&self.config.node.data_dir),
            diverged: self.replicas.partitions.all().iter().filter_map(|it| it.diverged(&image)).collect(),
            markers: self.coordinators.transactions.sender.stuck.all(self.runtime.monotonic()),
            damaged: self.replicas.repairs.damaged_logs(),
            lost: self.replicas.partitions.lost_records(self.node, &image),
            files: self.replicas.partitions.engines().state_files.damaged(),
            queues: self.coordinators.shares.waiting(None),
            tasks: self.runtime.tasks().failing(),
            missing_topics: missing.into_iter().flatten().collect(),
            aborted: self.replicas.partitions.totals().aborted.all(),
            hanging: self.hanging_transactions(&image),
            missing_states: self.coordinators.shares.missing_states(),
            deleted_jobs: self.coordinators.shares.deleted_jobs(self.runtime.monotonic()),
            waiting_letters: self.coordinators.shares.waiting_letters(&self.config.groups.share.dead_letter_prefix),
            lost_letters: self.coordinators.shares.lost_letters(self.runtime.monotonic()),
            disks: self.disk_facts(),
            data_directory: fault
                .map(|fault| (chronik_replicas::metadata::settings::absolute(&self.config.node.data_dir), fault)),
        }
    }

    /// In the partitions that this node leads. Those of a mirror end when their markers are copied.
    fn hanging_transactions(&self, image: &Image) -> Vec<HangingTransaction> {
        // A coordinator that is offline may have decided to commit. The remedy would then abort committed records.
        if image.topic(TRANSACTION_STATE).is_some_and(|topic| topic.partitions.iter().any(|it| it.leader.is_none())) {
            return Vec::new();
        }
        let timeout_max = self.config.transactions.max_timeout_ms.duration();
        let horizon = HangingTransaction::horizon(self.runtime.expiry_time_without_holds(), timeout_max);
        let mut hanging = Vec::new();
        for partition in self.replicas.partitions.all() {
            if let Some(first) = partition.with_leader(|leader| leader.producers().idle_transaction(horizon)).flatten()
                && !partition.mirrored().is_some_and(|log| log.is_copy())
            {
                let topic = partition.topic().to_owned();
                hanging.push(HangingTransaction { topic, partition: partition.index(), first });
            }
        }
        hanging
    }

    /// Collects the values of partitions, groups, transactions and storage.
    pub fn snapshot(&self) -> Snapshot {
        self.metrics.fetch_sessions.set(i64::try_from(self.sessions.len()).unwrap_or(i64::MAX));
        let (image, now) = (self.metadata.image(), self.runtime.monotonic());
        let sample = |partition: Arc<chronik_replicas::partitions::Partition>| {
            let status = partition.status();
            let log = partition.log_state();
            let under_min_isr =
                partition.with_leader(|leader| leader.replicas().check_min_in_sync().is_err()) == Some(true);
            let facts = image.partition(partition.id().topic, partition.id().partition);
            let lag = partition.with_leader(|leader| {
                let slowest = leader.replicas().followers().map(|(_, written, ..)| written).min();
                slowest.map_or(0, |slowest| leader.log_end().since(slowest))
            });
            PartitionSample {
                topic: partition.topic().to_owned(),
                partition: partition.index(),
                log_start: status.log_start.0,
                high_watermark: status.high_watermark.0,
                log_end: status.log_end.0,
                durable_end: log.durable_end.0,
                log_bytes: log.bytes,
                under_min_isr,
                offline: partition.is_offline(),
                leads: status.leads,
                under_replicated: status.leads && facts.is_some_and(|facts| facts.is_under_replicated()),
                leader_epoch: status.epoch.0,
                follower_lag: lag.unwrap_or(0),
                compaction: self.replicas.compactions.sample(partition.id(), now),
            }
        };
        let totals = self.replicas.partitions.totals();
        Snapshot {
            partitions: self.replicas.partitions.all().into_iter().map(sample).collect(),
            groups: self.coordinators.groups.samples(&image),
            groups_without_lag: 0,
            connections_by_software: self.connections.by_software(),
            shares: self.coordinators.shares.samples(),
            share_lags: Default::default(),
            transactions: self.coordinators.transactions.sample(),
            registry: self.coordinators.schemas.sample(),
            storage: Some(self.replicas.partitions.engines().usage()),
            soft_deleted_bytes: self
                .replicas
                .partitions
                .soft_deleted_bytes()
                .values()
                .flat_map(|topics| topics.values())
                .sum(),
            stray_logs: self.replicas.partitions.engines().owner.strays().len() as u64,
            sending_bytes: totals.sending_bytes(),
            producers_bytes: [totals.producers.bytes() as u64, totals.producers.bytes_max as u64],
            unmaintained: (totals.failures.lasting(now).len()
                + self.replicas.partitions.future_logs.failed_moves().len()) as u64,
            findings: self.findings(),
            disks: self.describe_disks(),
            scrub: self.replicas.repairs.sample(self.runtime.wall()),
            rack_bytes: self.replicas.partitions.rack_traffic().samples(),
            led_outside_racks: image.led_outside_racks(self.node),
            topics_with_empty_racks: image.topics_with_empty_racks().len(),
            future_logs: self.replicas.partitions.future_logs.phases(),
            remote: self.replicas.remote.sample(),
            throttles: self.replicas.partitions.throttling().samples().to_vec(),
            cluster: None,
            certificates: Vec::new(),
            security_faults: 0,
            unfinalized_seconds: 0,
            moves: Default::default(),
            backup_age: None,
            mirrors: Vec::new(),
        }
    }
}
