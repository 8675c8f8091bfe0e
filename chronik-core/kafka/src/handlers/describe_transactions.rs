//! DescribeTransactions (65): the state of transactional ids that this broker coordinates (KIP-664).

pub use chronik_proto_kafka::api::describe_transactions::DescribeTransactionsRequest;

use crate::handler::{Call, Handler, Reply};
use crate::resolve;
use chronik_core::security::{Operation, Resource};
use chronik_core::txn::Partitions;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::describe_transactions::*;

impl Handler for DescribeTransactionsRequest {
    fn handle(self, call: Call) -> Reply<DescribeTransactionsResponse> {
        let ids = resolve::without_duplicates(self.transactional_ids, |id| id.clone());
        let describe = |transactional_id: chronik_proto_kafka::Str| match state(&call, &transactional_id) {
            Ok(state) => TransactionState { transactional_id, ..state },
            Err(code) => TransactionState { transactional_id, error_code: code.0, ..Default::default() },
        };
        let transaction_states = ids.into_iter().map(describe).collect();
        Reply::Now(DescribeTransactionsResponse { transaction_states, ..Default::default() })
    }
}

fn state(call: &Call, id: &str) -> Result<TransactionState, ErrorCode> {
    call.require(Operation::Describe, Resource::TransactionalId(id))?;
    if id.is_empty() {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let shard = call.broker.coordinators.transactions.find(id)?;
    let mut state = shard.read(|coordinator| {
        let transaction = coordinator.get(id).ok_or(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND)?;
        let topics = coordinator.partitions(id).into_iter().flat_map(Partitions::topics);
        Ok::<_, ErrorCode>(TransactionState {
            transaction_state: transaction.state.name().into(),
            transaction_timeout_ms: transaction.timeout_ms,
            transaction_start_time_ms: transaction.started.0,
            producer_id: transaction.producer.0,
            producer_epoch: transaction.epoch,
            topics: topics
                .map(|(topic, partitions)| TopicData {
                    topic: topic.into(),
                    partitions: partitions.iter().copied().collect(),
                })
                .collect(),
            ..Default::default()
        })
    })?;
    state.topics.retain(|topic| call.shows(Operation::Describe, Resource::Topic(&topic.topic)));
    Ok(state)
}
