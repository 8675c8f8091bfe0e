//! The transactions of this broker: those whose transactional ids are in the partitions of `__transaction_state` that it
//! leads, and those that write to its partitions.
//!
//! [`crate::coordinators`] runs the coordinators.
//!
//! - [`adding`]: adds partitions to transactions, for clients and for the partitions' leaders.
//! - [`markers`]: writes the markers that end transactions, on this broker and on others.
//! - [`outbox`]: combines requests to other brokers.
//! - `outcomes`: stand for the markers of deleted topics that can be restored.
//! - `resolving`: ends the transactions that a loss has left open.

pub mod adding;
pub mod markers;
mod outbox;
mod outcomes;
pub mod resolving;
mod stuck;

use self::adding::Adder;
use self::markers::{MarkerSender, MarkerWriter};
use crate::coordinators::leadership::Leadership;
use crate::coordinators::lookup::{self, CoordinatorLookup, LookupContext};
use crate::coordinators::shard::Shard;
use crate::coordinators::{Coordinators, Kind};
use crate::groups::Groups;
use crate::quorum::forward::Peers;
use bytes::Bytes;
use chronik_config::{ByteSize, Config};
use chronik_core::coordinator::snapshot;
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, TopicId};
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::NewTopic;
use chronik_core::metadata::features::{RELEASE, RELEASE_0_6};
use chronik_core::names::TRANSACTION_STATE;
use chronik_core::time::{Monotonic, Now};
use chronik_core::txn::{Coordinator, Identity, Markers, Settings, State, TransactionError};
use chronik_proto_kafka::api::describe_transactions::DescribeTransactionsRequest;
use chronik_proto_kafka::{ErrorCode, decode_response};
use chronik_replicas::error_codes::KafkaError;
use chronik_replicas::metadata::MetadataLog;
use chronik_replicas::metadata::settings::coordinator_replicas;
use chronik_replicas::partitions::PartitionTable;
use chronik_runtime::Runtime;
use chronik_runtime::metrics::{Count, TransactionSample};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

/// How often transactional ids are checked for their expiry. Kafka's default.
const EXPIRY_CHECK_EVERY: Duration = Duration::from_secs(3_600);

/// The coordinator of the transactional ids in one partition.
pub type TransactionShard = Shard<TransactionKind>;
type Reply = Result<Identity, TransactionError>;

/// The coordinators of transactions.
pub struct TransactionKind {
    settings: Settings,
    sender: Arc<MarkerSender>,
    peers: Peers,
    metadata: MetadataLog,
    /// `cluster.session_timeout_ms`
    session: Duration,
}

impl Kind for TransactionKind {
    type Reply = Reply;
    type Machine = Coordinator<oneshot::Sender<Reply>>;

    const TOPIC: &'static str = TRANSACTION_STATE;
    const WHAT: &'static str = "transactions";
    const HAS_DEPENDENT_RECORDS: bool = false;

    fn machine(&self) -> Self::Machine {
        let mut coordinator = Coordinator::new(self.settings);
        coordinator.store_last_epochs(self.metadata.image().feature_level(RELEASE) >= RELEASE_0_6);
        coordinator
    }

    fn loaded(&self, machine: &mut Self::Machine, now: Now) {
        machine.loaded(now);
    }

    fn act(&self, shard: &Arc<Shard<Self>>, markers: Markers) {
        self.sender.send(shard, markers);
    }

    fn confirmation(id: char) -> Option<Bytes> {
        let id = id.to_string();
        Some(lookup::frame(&DescribeTransactionsRequest { transactional_ids: vec![id.as_str().into()] }, 0))
    }

    fn is_confirmed(answer: Bytes) -> bool {
        let coordinates = |code| matches!(ErrorCode(code), ErrorCode::NONE | ErrorCode::TRANSACTIONAL_ID_NOT_FOUND);
        decode_response::<DescribeTransactionsRequest>(answer, 0).is_ok_and(|(_, answer)| {
            answer.transaction_states.first().is_some_and(|state| coordinates(state.error_code))
        })
    }
}

/// All transactions that this broker coordinates or takes part in.
pub struct Transactions {
    coordinators: Arc<Coordinators<TransactionKind>>,
    pub lookup: CoordinatorLookup<TransactionKind>,
    adder: Arc<Adder>,
    writer: Arc<MarkerWriter>,
    metadata: MetadataLog,
    runtime: Runtime,
    ids_max: usize,
    refused_ids: Count,
    peers: Peers,
    pub sender: Arc<MarkerSender>,
    /// The last unclean epoch of each partition that has had one.
    unclean_epochs: Mutex<BTreeMap<LogId, LeaderEpoch>>,
}

impl Transactions {
    /// Starts the coordinators for the existing partitions of `__transaction_state`. Their records are loaded in the
    /// background.
    pub fn start(
        config: &Config,
        context: LookupContext,
        partitions: Arc<PartitionTable>,
        groups: Arc<Groups>,
        snapshot: snapshot::Settings,
    ) -> Arc<Self> {
        let transactions = &config.transactions;
        let settings = Settings {
            timeout_ms_max: transactions.max_timeout_ms.as_i32(),
            expiration_ms: transactions.id_expiration_ms.0,
            snapshot,
        };
        let config_of = |name: &str, value: String| (name.to_owned(), Some(value));
        let configs = vec![
            config_of("cleanup.policy", "compact".to_owned()),
            config_of("compression.type", "uncompressed".to_owned()),
            config_of("unclean.leader.election.enable", "false".to_owned()),
            config_of("min.insync.replicas", transactions.state_min_insync_replicas.to_string()),
            config_of("segment.bytes", transactions.state_segment_bytes.max(ByteSize::mib(1)).as_u64().to_string()),
        ];
        let topic = NewTopic {
            partitions: transactions.state_partitions,
            configs,
            ..NewTopic::with_defaults(TRANSACTION_STATE)
        };
        let [_, replicas, _] = coordinator_replicas(config);
        let metadata = context.metadata.clone();
        let runtime = context.runtime.clone();
        let peers = Peers { own: context.node, controller_client: context.controller_client.clone() };
        let writer = Arc::new(MarkerWriter::new(metadata.clone(), partitions.clone(), groups));
        let sender = MarkerSender::new(runtime.clone(), metadata.clone(), peers.clone(), writer.clone());
        let kind = TransactionKind {
            settings,
            sender: sender.clone(),
            peers: peers.clone(),
            metadata: metadata.clone(),
            session: config.cluster.session_timeout_ms.duration(),
        };
        let coordinators = Coordinators::start(kind, context.node, metadata.clone(), partitions);
        let coordinators = Arc::new(coordinators);
        let adder = Adder::new(runtime.clone(), metadata.clone(), peers.clone(), coordinators.clone());
        let lookup = CoordinatorLookup::new(context, coordinators.clone(), topic, replicas);
        let (ids_max, refused_ids) = (transactions.max_ids as usize, Count::default());
        let unclean_epochs = Mutex::new(resolving::unclean_epochs(&metadata.image()));
        Arc::new(Self {
            coordinators,
            lookup,
            adder,
            writer,
            metadata,
            runtime,
            ids_max,
            refused_ids,
            peers,
            sender,
            unclean_epochs,
        })
    }

    /// The node that coordinates a transactional id; see [`CoordinatorLookup::coordinator`].
    pub async fn coordinator(&self, id: &str, deadline: Monotonic) -> Result<NodeId, ErrorCode> {
        self.lookup.coordinator(id, deadline).await
    }

    /// The coordinator of a transactional id, if it runs on this broker and its records are loaded.
    pub fn find(&self, id: &str) -> Result<Arc<TransactionShard>, ErrorCode> {
        find_loaded(&self.coordinators, id)
    }

    pub fn shards(&self) -> Vec<Arc<TransactionShard>> {
        self.coordinators.shards()
    }

    /// Refuses a new transactional id if this broker coordinates as many as it may. Requests at the same time can exceed the
    /// limit by their number. The client retries, since ids expire.
    pub fn check_room(&self) -> Result<(), ErrorCode> {
        let ids: usize = self.shards().iter().map(|shard| shard.read(|coordinator| coordinator.len())).sum();
        if ids < self.ids_max {
            return Ok(());
        }
        self.refused_ids.one();
        tracing::warn!(
            ids,
            "a producer with a new transactional id must wait: this broker coordinates as many ids as transactions.max_ids \
             allows. Raise it, or lower transactions.id_expiration_ms"
        );
        Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)
    }

    /// Adds partitions to transactions.
    pub fn adder(&self) -> &Arc<Adder> {
        &self.adder
    }

    /// Writes markers to the partitions of this broker.
    pub fn marker_writer(&self) -> &Arc<MarkerWriter> {
        &self.writer
    }

    /// Starts and stops coordinators according to the image; see [`Coordinators::update`].
    pub fn update_shards(&self, image: Arc<Image>) {
        self.coordinators.update(image);
    }

    /// Stops all coordinators if their topic was deleted.
    pub fn topic_deleted(&self, topic: &str, id: TopicId) {
        if topic == TRANSACTION_STATE {
            self.coordinators.topic_deleted(id);
            self.lookup.create_again();
        }
    }

    /// Stops all coordinators.
    pub async fn stop(&self) {
        self.coordinators.stop().await;
    }

    /// Deletes expired transactional ids periodically, forever.
    pub async fn run_expiry(self: Arc<Self>) {
        let mut timer = self.runtime.interval(self.runtime.monotonic(), EXPIRY_CHECK_EVERY);
        loop {
            timer.tick().await;
            for shard in self.shards() {
                shard.if_loaded(|coordinator, _| coordinator.expire(self.runtime.expiry_time()));
            }
        }
    }

    /// The transactions that this broker coordinates, for metrics.
    pub fn sample(&self) -> TransactionSample {
        let mut sample = TransactionSample { refused_ids: self.refused_ids.get(), ..Default::default() };
        let now = self.runtime.wall();
        for shard in self.shards().iter().filter(|shard| shard.is_loaded()) {
            shard.read(|coordinator| {
                sample.timed_out += coordinator.timed_out();
                for (_, transaction) in coordinator.iter() {
                    sample.ids += 1;
                    if transaction.state == State::Ongoing || transaction.state.prepares().is_some() {
                        sample.open += 1;
                        sample.oldest_ms = sample.oldest_ms.max(now.0.saturating_sub(transaction.started.0));
                    }
                }
            });
        }
        sample
    }
}

fn find_loaded(coordinators: &Coordinators<TransactionKind>, id: &str) -> Result<Arc<TransactionShard>, ErrorCode> {
    let shard = coordinators.find(id)?;
    if shard.is_loaded() { Ok(shard) } else { Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS) }
}

/// Whether another broker may coordinate the shard's transactions by now. The state here may then be outdated, and an answer that
/// depends only on it may end a producer, or confirm a commit that was not stored.
fn may_be_replaced(shard: &TransactionShard) -> bool {
    let TransactionKind { peers, metadata, session, .. } = shard.kind();
    let Some(controller_client) = &peers.controller_client else { return false };
    !Leadership { node: peers.own, metadata, controller_client, session: *session }.is_confirmed(shard.partition())
}

/// Sends a request to a coordinator, and waits for its answer. If the coordinator stops, the answer fails only after the last
/// reference to its shard was dropped. So this function takes the caller's reference, and drops it before it waits.
pub async fn ask(
    shard: Arc<TransactionShard>,
    command: impl FnOnce(&mut Coordinator<oneshot::Sender<Reply>>, Now, oneshot::Sender<Reply>),
) -> Result<Identity, ErrorCode> {
    let release = shard.kind().metadata.image().feature_level(RELEASE);
    let mut answer = shard.request(|coordinator, now, key| {
        coordinator.store_last_epochs(release >= RELEASE_0_6);
        command(coordinator, now, key);
    });
    // A later answer follows a committed write, which shows that this broker has led the partition.
    match answer.try_recv() {
        Ok(_) if may_be_replaced(&shard) => return Err(ErrorCode::NOT_COORDINATOR),
        Ok(reply) => return reply.map_err(|error| error.code()),
        Err(TryRecvError::Closed) => return Err(ErrorCode::NOT_COORDINATOR),
        Err(TryRecvError::Empty) => {}
    }
    drop(shard);
    match answer.await {
        Ok(reply) => reply.map_err(|error| error.code()),
        Err(_) => Err(ErrorCode::NOT_COORDINATOR),
    }
}
