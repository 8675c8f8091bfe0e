//! Functions that the handlers of transactions share.

use crate::handler::Call;
use chronik_cluster::transactions::TransactionShard;
use chronik_core::ids::ProducerId;
use chronik_core::security::{Operation, Resource};
use chronik_core::txn::{Identity, Transaction};
use chronik_proto_kafka::ErrorCode;

/// The identity of a producer in a request.
pub fn identity(producer_id: i64, epoch: i16) -> Identity {
    Identity { producer: ProducerId(producer_id), epoch }
}

/// Whether the client is authorized to write in transactions with this id.
pub(crate) fn check_id(call: &Call, id: &str) -> Result<(), ErrorCode> {
    call.require(Operation::Write, Resource::TransactionalId(id))
}

/// The error code for a client that knows PRODUCER_FENCED only from version `since` on.
pub(crate) fn fenced_code(call: &Call, since: i16, code: ErrorCode) -> ErrorCode {
    if code == ErrorCode::PRODUCER_FENCED && call.version() < since { ErrorCode::INVALID_PRODUCER_EPOCH } else { code }
}

/// An unused producer id, if the next epoch of this transactional id may need one. `None` is an id that does not exist.
pub(crate) async fn fresh_producer_id(
    call: &Call,
    shard: &TransactionShard,
    id: &str,
    is_needed: impl FnOnce(Option<&Transaction>) -> bool,
) -> Result<Option<ProducerId>, ErrorCode> {
    if !shard.read(|coordinator| is_needed(coordinator.get(id))) {
        return Ok(None);
    }
    next_producer_id(call).await.map(Some)
}

/// An unused producer id. The error is Kafka's: after COORDINATOR_NOT_AVAILABLE, Java's idempotent producer looks for a
/// coordinator that it does not have, and throws.
pub(crate) async fn next_producer_id(call: &Call) -> Result<ProducerId, ErrorCode> {
    call.broker.coordinators.producer_ids.next().await.map_err(|cause| {
        tracing::warn!(%cause, "no producer id can be given out");
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
    })
}
