//! AddPartitionsToTxn (24): adds partitions to a producer's transaction.
//!
//! Up to version 3, clients send it. From version 4 on, the leaders of partitions do, for several transactions at once: they
//! add their partitions for clients with transactions V2, and check for others that the client has added them (KIP-890).

pub use chronik_proto_kafka::api::add_partitions_to_txn::AddPartitionsToTxnRequest;

use crate::handler::{Call, Handler, Reply};
use crate::late_requests::{self, Kind};
use crate::transactional::{check_id, fenced_code, identity};
use chronik_cluster::transactions::adding::results;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::add_partitions_to_txn::*;
use futures_util::future::join_all;

/// The first version for brokers.
const BROKERS_SINCE: i16 = 4;
/// The first version with PRODUCER_FENCED.
const FENCED_SINCE: i16 = 2;

impl Handler for AddPartitionsToTxnRequest {
    fn handle(self, call: Call) -> Reply<AddPartitionsToTxnResponse> {
        if call.version() < BROKERS_SINCE {
            let producer = identity(self.producer_id, self.producer_epoch);
            if let Err(close) = late_requests::admit(&call, Kind::AddPartitions, &self.transactional_id, producer) {
                return Reply::Close(close);
            }
            return Reply::later(async move {
                let added = add(&call, &self).await;
                let results_by_topic = added.err().unwrap_or_else(|| results(&self.topics, |_, _| ErrorCode::NONE));
                AddPartitionsToTxnResponse { results_by_topic, ..Default::default() }
            });
        }
        if let Err(code) = call.require(Operation::ClusterAction, Resource::Cluster) {
            return Reply::Now(AddPartitionsToTxnResponse { error_code: code.0, ..Default::default() });
        }
        Reply::later(async move {
            let adder = call.broker.coordinators.transactions.adder();
            let all = self.transactions.into_iter().map(|transaction| adder.carry_out(transaction));
            AddPartitionsToTxnResponse { results_by_transaction: join_all(all).await, ..Default::default() }
        })
    }
}

/// Adds partitions for a client. If one of them cannot be added, none is.
async fn add(call: &Call, request: &AddPartitionsToTxnRequest) -> Result<(), Vec<AddPartitionsToTxnTopicResult>> {
    let AddPartitionsToTxnRequest { transactional_id: id, topics, .. } = request;
    let refuse = |code: ErrorCode| results(topics, |_, _| fenced_code(call, FENCED_SINCE, code));
    check_id(call, id).map_err(refuse)?;
    let image = call.broker.metadata.image();
    let check = |topic: &str, partition: i32| match image.topic(topic) {
        // Clients add offsets with AddOffsetsToTxn.
        Some(topic) if topic.internal => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        _ if !call.allows(Operation::Write, Resource::Topic(topic)) => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        Some(topic) if topic.partition(partition).is_some() => ErrorCode::OPERATION_NOT_ATTEMPTED,
        _ => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    };
    let checked = results(topics, check);
    let mut partitions = checked.iter().flat_map(|topic| &topic.results_by_partition);
    if !partitions.all(|partition| partition.partition_error_code == ErrorCode::OPERATION_NOT_ATTEMPTED.0) {
        return Err(checked);
    }
    let producer = identity(request.producer_id, request.producer_epoch);
    if late_requests::is_late(call, Kind::AddPartitions, id, producer) {
        return Err(refuse(ErrorCode::CONCURRENT_TRANSACTIONS));
    }
    let named = topics.iter().flat_map(|topic| topic.partitions.iter().map(|at| (&*topic.name, *at)));
    let added = call.broker.coordinators.transactions.adder().add_for_client(id, producer, named.collect()).await;
    added.map_err(refuse)
}
