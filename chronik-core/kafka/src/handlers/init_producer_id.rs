//! InitProducerId (22): the producer id and epoch of an idempotent or transactional producer (KIP-98, KIP-360).
//!
//! Ids come from durably reserved blocks, so none is used twice. The producer of a transactional id keeps its id and gets a
//! new epoch, which fences earlier producers. If they have left an open transaction, it is aborted first, and the
//! response waits for that.

pub use chronik_proto_kafka::api::init_producer_id::InitProducerIdRequest;

use crate::handler::{Call, Handler, Reply};
use crate::late_requests::{self, Kind};
use crate::limits::with_warning;
use crate::transactional::{check_id, fenced_code, fresh_producer_id, identity, next_producer_id};
use chronik_cluster::transactions::ask;
use chronik_core::security::{Operation, Resource, ResourceKind};
use chronik_core::txn::{Identity, Transaction};
use chronik_proto_kafka::api::init_producer_id::*;
use chronik_proto_kafka::{ErrorCode, Str};

/// The first version with PRODUCER_FENCED.
const FENCED_SINCE: i16 = 4;

impl Handler for InitProducerIdRequest {
    fn handle(self, call: Call) -> Reply<InitProducerIdResponse> {
        if let Some(id) = self.transactional_id.clone() {
            // Without an identity, a late copy looks like the request of a new producer.
            let sent = identity(self.producer_id, self.producer_epoch);
            if sent != Identity::NONE
                && let Err(close) = late_requests::admit(&call, Kind::Initialise, &id, sent)
            {
                return Reply::Close(close);
            }
            return Reply::exclusive(async move {
                match initialise(&call, &id, &self).await {
                    Ok(given) => InitProducerIdResponse {
                        producer_id: given.producer.0,
                        producer_epoch: given.epoch,
                        ..Default::default()
                    },
                    Err(code) => refused(fenced_code(&call, FENCED_SINCE, code)),
                }
            });
        }
        if !call.allows_somewhere(Operation::Write, ResourceKind::Topic)
            && !call.allows(Operation::IdempotentWrite, Resource::Cluster)
        {
            return Reply::Now(refused(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
        }
        Reply::later(async move {
            match next_producer_id(&call).await {
                Ok(id) => InitProducerIdResponse { producer_id: id.0, producer_epoch: 0, ..Default::default() },
                Err(code) => refused(code),
            }
        })
    }
}

/// Initialises the producer of a transactional id.
async fn initialise(call: &Call, id: &Str, request: &InitProducerIdRequest) -> Result<Identity, ErrorCode> {
    check_id(call, id)?;
    let sent = identity(request.producer_id, request.producer_epoch);
    let expected = match (sent.producer == Identity::NONE.producer, sent.epoch == Identity::NONE.epoch) {
        (true, true) => None,
        (false, false) => Some(sent),
        _ => return Err(ErrorCode::INVALID_REQUEST),
    };
    let shard = call.broker.coordinators.transactions.find(id)?;
    if shard.read(|coordinator| coordinator.get(id).is_none()) {
        call.broker.coordinators.transactions.check_room()?;
    }
    let is_needed = |current: Option<&Transaction>| current.is_none_or(Transaction::needs_producer_id);
    let fresh = fresh_producer_id(call, &shard, id, is_needed).await?;
    if expected.is_some_and(|sent| late_requests::is_late(call, Kind::Initialise, id, sent)) {
        return Err(ErrorCode::CONCURRENT_TRANSACTIONS);
    }
    let timeout_ms = request.transaction_timeout_ms;
    let answer =
        ask(shard, |coordinator, now, key| coordinator.initialise(now, id, timeout_ms, expected, fresh, key)).await;
    answer.map_err(|code| with_warning(&call.broker.config, code))
}

fn refused(code: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse { error_code: code.0, producer_id: -1, producer_epoch: -1, ..Default::default() }
}
