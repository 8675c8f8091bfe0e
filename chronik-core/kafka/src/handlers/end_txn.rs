//! EndTxn (26): commits or aborts a producer's transaction. The response is sent when the decision is stored; the markers are
//! written afterwards. From version 5 on, the producer continues with a new epoch, which the response contains (KIP-890).

pub use chronik_proto_kafka::api::end_txn::EndTxnRequest;

use crate::handler::{Call, Handler, Reply};
use crate::late_requests::{self, Kind};
use crate::transactional::{check_id, fenced_code, fresh_producer_id, identity};
use chronik_cluster::transactions::ask;
use chronik_core::txn::transitions::EPOCH_PER_TRANSACTION;
use chronik_core::txn::{Decision, EndRequest, Identity, Transaction, TransactionError};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::end_txn::*;

/// The first version of clients with transactions V2.
const V2_SINCE: i16 = 5;
/// The first version with PRODUCER_FENCED.
const FENCED_SINCE: i16 = 2;

impl Handler for EndTxnRequest {
    fn handle(self, call: Call) -> Reply<EndTxnResponse> {
        let producer = identity(self.producer_id, self.producer_epoch);
        if call.version() < V2_SINCE
            && let Err(close) = late_requests::admit(&call, Kind::End, &self.transactional_id, producer)
        {
            return Reply::Close(close);
        }
        Reply::later(async move {
            match end(&call, &self).await {
                Ok(next) => {
                    EndTxnResponse { producer_id: next.producer.0, producer_epoch: next.epoch, ..Default::default() }
                }
                Err(code) => {
                    EndTxnResponse { error_code: fenced_code(&call, FENCED_SINCE, code).0, ..Default::default() }
                }
            }
        })
    }
}

async fn end(call: &Call, request: &EndTxnRequest) -> Result<Identity, ErrorCode> {
    let id = &request.transactional_id;
    check_id(call, id)?;
    if call.version() < V2_SINCE && call.context.connection.quotas.take_long_pause() {
        // The client may have repeated the request on another connection, and this copy would end its next transaction.
        // A client that still waits sends it again.
        return Err(ErrorCode::CONCURRENT_TRANSACTIONS);
    }
    if request.committed {
        call.broker.commit_hold.pass(&call.broker.runtime).await;
    }
    let shard = call.broker.coordinators.transactions.find(id)?;
    let client_version = if call.version() >= V2_SINCE { EPOCH_PER_TRANSACTION } else { 0 };
    let is_needed =
        |current: Option<&Transaction>| client_version > 0 && current.is_some_and(Transaction::is_exhausted);
    let fresh = fresh_producer_id(call, &shard, id, is_needed).await?;
    let producer = identity(request.producer_id, request.producer_epoch);
    let decision = if request.committed { Decision::Commit } else { Decision::Abort };
    let end = EndRequest { producer, decision, client_version };
    let answer = ask(shard, |coordinator, now, key| {
        // Under the coordinator's lock, so that the next transaction cannot begin between the check and the decision.
        if call.version() < V2_SINCE && late_requests::is_late(call, Kind::End, id, producer) {
            let _ = key.send(Err(TransactionError::Concurrent));
        } else {
            coordinator.end(now, id, end, fresh, key);
        }
    });
    answer.await
}
