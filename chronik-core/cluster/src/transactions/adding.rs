//! Adds partitions to transactions, and checks that they belong to them.
//!
//! Clients with transactions V1 add partitions themselves (AddPartitionsToTxn up to version 3, AddOffsetsToTxn). The leader of
//! a partition checks that before it appends the first batch. For clients with V2, the leader adds its partition itself
//! (KIP-890). In both cases it asks the coordinator, which may be another broker. It asks once for all partitions of a
//! produce request.
//!
//! The coordinator holds an addition while the previous transaction is being completed ([`chronik_core::txn::held`]). A retry
//! by the client would take longer, and librdkafka fails for good if it aborts the transaction before such a retry (its issue
//! 4849).

use super::outbox::Outbox;
use super::{Peers, TransactionKind, ask, find_loaded, may_be_replaced};
use crate::coordinators::{Coordinators, partitions_of};
use chronik_core::coordinator::coordinator_partition;
use chronik_core::ids::NodeId;
use chronik_core::metadata::features::{RELEASE, RELEASE_0_6};
use chronik_core::names::TRANSACTION_STATE;
use chronik_core::txn::held::HOLD_MAX;
use chronik_core::txn::resolution::Start;
use chronik_core::txn::{Identity, Partitions, TransactionError, transitions};
use chronik_proto_kafka::api::add_partitions_to_txn::*;
use chronik_proto_kafka::{ErrorCode, Str};
use chronik_replicas::error_codes::code_of;
use chronik_replicas::metadata::MetadataLog;
use chronik_replicas::partitions::Partition;
use chronik_runtime::Runtime;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The version that brokers send to each other.
const VERSION: i16 = 5;
/// A broker that does not answer for this time is treated as unavailable. The client retries.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Requests to one coordinator that may be in progress. A response waits for all transactions of its request, and some may be
/// held. So transactions share a request only when this many are waiting. The requests use the lane of Raft's heartbeats, and
/// must not fill it.
const REQUESTS_MAX: usize = 16;
/// A coordinator may refuse an addition instead of holding it. This is the first pause before another
/// attempt. It doubles up to the second value.
const CONCURRENT_PAUSE_FIRST: Duration = Duration::from_millis(1);
const CONCURRENT_PAUSE_MAX: Duration = Duration::from_millis(20);

/// Partitions whose leader asks for their transaction.
pub struct PartitionsOfTransaction {
    pub id: Str,
    pub producer: Identity,
    pub partitions: Vec<Arc<Partition>>,
    /// Adds the partitions if necessary, for clients with V2.
    pub enlists: bool,
    /// The client knows TRANSACTION_ABORTABLE.
    pub knows_abortable: bool,
}

struct Entry {
    transaction: AddPartitionsToTxnTransaction,
    reply: oneshot::Sender<Result<AddPartitionsToTxnResult, ErrorCode>>,
}

/// Adds partitions to transactions.
pub struct Adder {
    runtime: Runtime,
    metadata: MetadataLog,
    peers: Peers,
    coordinators: Arc<Coordinators<TransactionKind>>,
    outbox: Outbox<Entry>,
}

impl Adder {
    pub fn new(
        runtime: Runtime,
        metadata: MetadataLog,
        peers: Peers,
        coordinators: Arc<Coordinators<TransactionKind>>,
    ) -> Arc<Self> {
        Arc::new(Self { runtime, metadata, peers, coordinators, outbox: Outbox::new(REQUESTS_MAX) })
    }

    /// Asks the coordinator whether partitions of this broker belong to a transaction, or adds them. Returns a result for each,
    /// in their order. The errors are those that the client of the partitions knows.
    pub async fn confirm(self: &Arc<Self>, asked: &PartitionsOfTransaction) -> Vec<Result<(), ErrorCode>> {
        let answer = self.ask(asked).await;
        let mut codes = answer.iter().flat_map(codes);
        let missing = answer.as_ref().err().copied().unwrap_or(ErrorCode::NETWORK_EXCEPTION);
        let outcome = |_| match codes.next().unwrap_or(missing) {
            ErrorCode::NONE => Ok(()),
            ErrorCode::PRODUCER_FENCED => Err(ErrorCode::INVALID_PRODUCER_EPOCH),
            ErrorCode::TRANSACTION_ABORTABLE if !asked.knows_abortable => Err(ErrorCode::INVALID_TXN_STATE),
            // The coordinator does not know another of the partitions. The client must retry this one.
            ErrorCode::OPERATION_NOT_ATTEMPTED => Err(ErrorCode::COORDINATOR_NOT_AVAILABLE),
            other => Err(other),
        };
        asked.partitions.iter().map(outcome).collect()
    }

    /// Like [`Adder::confirm`], for a single partition.
    pub async fn confirm_one(self: &Arc<Self>, asked: PartitionsOfTransaction) -> Result<(), ErrorCode> {
        self.confirm(&asked).await.pop().unwrap_or(Err(ErrorCode::NETWORK_EXCEPTION))
    }

    /// Adds partitions for a client with V1.
    pub async fn add_for_client(&self, id: &str, producer: Identity, partitions: Partitions) -> Result<(), ErrorCode> {
        self.store(id, producer, partitions, 0).await
    }

    async fn store(
        &self,
        id: &str,
        producer: Identity,
        partitions: Partitions,
        client_version: i16,
    ) -> Result<(), ErrorCode> {
        let shard = find_loaded(&self.coordinators, id)?;
        let added =
            ask(shard, |coordinator, now, key| coordinator.add(now, id, producer, partitions, client_version, key));
        added.await.map(|_| ())
    }

    async fn ask(self: &Arc<Self>, asked: &PartitionsOfTransaction) -> Result<AddPartitionsToTxnResult, ErrorCode> {
        let deadline = self.runtime.monotonic() + HOLD_MAX;
        let mut pause = CONCURRENT_PAUSE_FIRST;
        loop {
            let node = self.coordinator(&asked.id).ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
            if node == self.peers.own {
                return Ok(self.carry_out(self.transaction(asked)).await);
            }
            let result = self.send(node, self.transaction(asked)).await?;
            let is_refused = asked.enlists && codes(&result).any(|code| code == ErrorCode::CONCURRENT_TRANSACTIONS);
            // If the coordinator has held the addition, the deadline has passed.
            if !is_refused || self.runtime.monotonic() + pause > deadline {
                return Ok(result);
            }
            self.runtime.sleep(pause).await;
            pause = (2 * pause).min(CONCURRENT_PAUSE_MAX);
        }
    }

    fn transaction(&self, asked: &PartitionsOfTransaction) -> AddPartitionsToTxnTransaction {
        let topics = asked.partitions.chunk_by(|one, next| one.topic() == next.topic()).filter_map(|partitions| {
            let name = partitions.first()?.topic().into();
            Some(AddPartitionsToTxnTopic { name, partitions: partitions.iter().map(|one| one.index()).collect() })
        });
        let names_starts = !asked.enlists && self.metadata.image().feature_level(RELEASE) >= RELEASE_0_6;
        let ends = asked.partitions.iter().filter(|_| names_starts).map(|partition| partition.stored_status());
        let (leader_epochs, log_ends) = ends.map(|status| (status.epoch.0, status.log_end.0)).unzip();
        AddPartitionsToTxnTransaction {
            transactional_id: asked.id.clone(),
            producer_id: asked.producer.producer.0,
            producer_epoch: asked.producer.epoch,
            verify_only: !asked.enlists,
            topics: topics.collect(),
            leader_epochs,
            log_ends,
        }
    }

    fn coordinator(&self, id: &str) -> Option<NodeId> {
        let image = self.metadata.image();
        let topic = image.topic(TRANSACTION_STATE)?;
        topic.partition(coordinator_partition(id, partitions_of(topic)))?.leader
    }

    async fn send(
        self: &Arc<Self>,
        node: NodeId,
        transaction: AddPartitionsToTxnTransaction,
    ) -> Result<AddPartitionsToTxnResult, ErrorCode> {
        let (reply, answer) = oneshot::channel();
        if self.outbox.push(node, Entry { transaction, reply }) {
            let adder = self.clone();
            self.runtime.spawn_unwatched(async move {
                adder.runtime.tasks().named("transaction partitions").keep_running(|| adder.send_all(node)).await;
            });
        }
        answer.await.unwrap_or(Err(ErrorCode::NETWORK_EXCEPTION))
    }

    /// Sends the entries for a broker until there are no more.
    async fn send_all(&self, node: NodeId) {
        loop {
            let entries = self.outbox.take(node);
            if entries.is_empty() {
                return;
            }
            let (transactions, replies): (Vec<_>, Vec<_>) =
                entries.into_iter().map(|entry| (entry.transaction, entry.reply)).unzip();
            let request = AddPartitionsToTxnRequest { transactions, ..Default::default() };
            let (results, missing) = match self.peers.call(node, &request, VERSION, REQUEST_TIMEOUT).await {
                None => (Vec::new(), ErrorCode::NETWORK_EXCEPTION),
                Some(response) if response.error_code != 0 => (Vec::new(), ErrorCode(response.error_code)),
                Some(response) => (response.results_by_transaction, ErrorCode::NETWORK_EXCEPTION),
            };
            // The results have the order of the transactions.
            let mut results = results.into_iter();
            for reply in replies {
                let _ = reply.send(results.next().ok_or(missing));
            }
        }
    }

    /// Adds or checks the partitions of one transaction whose coordinator is on this broker.
    pub async fn carry_out(&self, transaction: AddPartitionsToTxnTransaction) -> AddPartitionsToTxnResult {
        let AddPartitionsToTxnTransaction {
            transactional_id, producer_id, producer_epoch, verify_only, topics, ..
        } = transaction;
        let ends = transaction.leader_epochs.into_iter().zip(transaction.log_ends);
        let starts = Vec::from_iter(ends.map(|(leader_epoch, offset)| Start { leader_epoch, offset }));
        let producer = Identity { producer: chronik_core::ids::ProducerId(producer_id), epoch: producer_epoch };
        let topic_results = if verify_only {
            self.verify(&transactional_id, producer, &topics, starts).await
        } else {
            let added = self.enlist(&transactional_id, producer, &topics).await;
            added.err().unwrap_or_else(|| results(&topics, |_, _| ErrorCode::NONE))
        };
        AddPartitionsToTxnResult { transactional_id, topic_results }
    }

    /// Checks the partitions of a client with V1. `starts` are empty, or have their order.
    async fn verify(
        &self,
        id: &str,
        producer: Identity,
        topics: &[AddPartitionsToTxnTopic],
        starts: Vec<Start>,
    ) -> Vec<AddPartitionsToTxnTopicResult> {
        let shard = match find_loaded(&self.coordinators, id) {
            Ok(shard) => shard,
            Err(code) => return results(topics, |_, _| code),
        };
        let (image, mut starts, mut must_store) = (self.metadata.image(), starts.into_iter(), false);
        let verified = results(topics, |topic, partition| {
            let start = starts.next();
            let verified = shard.with(|coordinator, _| {
                coordinator.verify(id, producer, topic, partition)?;
                start.into_iter().for_each(|it| coordinator.record_partition_start(id, topic, partition, it));
                Ok::<_, TransactionError>(())
            });
            // Without syncs, a crash of all nodes counts as a loss. The coordinator would forget the start in that crash.
            let is_unsynced = || {
                image
                    .topic(topic)
                    .is_some_and(|of| of.partition(partition).is_some_and(|it| it.is_unsynced(&of.config)))
            };
            must_store |= start.is_some() && verified.is_ok() && is_unsynced();
            match verified {
                Err(_) if may_be_replaced(&shard) => ErrorCode::NOT_COORDINATOR,
                verified => code_of(&verified),
            }
        });
        if must_store
            && let Err(code) =
                ask(shard, |coordinator, now, key| coordinator.store_starts(now, id, producer, key)).await
        {
            return results(topics, |_, _| code);
        }
        verified
    }

    /// Adds partitions for a client with V2. If one of them does not exist, none is added.
    async fn enlist(
        &self,
        id: &str,
        producer: Identity,
        topics: &[AddPartitionsToTxnTopic],
    ) -> Result<(), Vec<AddPartitionsToTxnTopicResult>> {
        let image = self.metadata.image();
        let exists =
            |topic: &str, partition| image.topic(topic).is_some_and(|topic| topic.partition(partition).is_some());
        let named = || topics.iter().flat_map(|topic| topic.partitions.iter().map(|at| (&*topic.name, *at)));
        if !named().all(|(topic, partition)| exists(topic, partition)) {
            return Err(results(topics, |topic, partition| match exists(topic, partition) {
                true => ErrorCode::OPERATION_NOT_ATTEMPTED,
                false => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            }));
        }
        let added = self.store(id, producer, named().collect(), transitions::EPOCH_PER_TRANSACTION).await;
        added.map_err(|code| results(topics, |_, _| code))
    }
}

/// The results of the partitions. They have the order of the request.
fn codes(result: &AddPartitionsToTxnResult) -> impl Iterator<Item = ErrorCode> + Send + '_ {
    let partitions = result.topic_results.iter().flat_map(|topic| &topic.results_by_partition);
    partitions.map(|partition| ErrorCode(partition.partition_error_code))
}

/// A result for each of these partitions.
pub fn results(
    topics: &[AddPartitionsToTxnTopic],
    mut code: impl FnMut(&str, i32) -> ErrorCode,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let topic = |topic: &AddPartitionsToTxnTopic| AddPartitionsToTxnTopicResult {
        name: topic.name.clone(),
        results_by_partition: topic
            .partitions
            .iter()
            .map(|partition| AddPartitionsToTxnPartitionResult {
                partition_index: *partition,
                partition_error_code: code(&topic.name, *partition).0,
            })
            .collect(),
    };
    topics.iter().map(topic).collect()
}
