//! AddOffsetsToTxn (25): adds the offsets of a consumer group to a producer's transaction, that is, the group's partition of
//! `__consumer_offsets`.

pub use chronik_proto_kafka::api::add_offsets_to_txn::AddOffsetsToTxnRequest;

use crate::handler::{Call, Handler, Reply};
use crate::late_requests::{self, Kind};
use crate::transactional::{check_id, fenced_code, identity};
use chronik_cluster::coordinators::lookup::READY_TIMEOUT;
use chronik_cluster::coordinators::partitions_of;
use chronik_core::coordinator::coordinator_partition;
use chronik_core::names::CONSUMER_OFFSETS;
use chronik_core::security::{Operation, Resource};
use chronik_core::txn::Partitions;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::add_offsets_to_txn::*;

/// The first version with PRODUCER_FENCED.
const FENCED_SINCE: i16 = 2;

impl Handler for AddOffsetsToTxnRequest {
    fn handle(self, call: Call) -> Reply<AddOffsetsToTxnResponse> {
        let producer = identity(self.producer_id, self.producer_epoch);
        if let Err(close) = late_requests::admit(&call, Kind::AddOffsets, &self.transactional_id, producer) {
            return Reply::Close(close);
        }
        Reply::later(async move {
            let code = add(&call, &self).await.err().unwrap_or_default();
            AddOffsetsToTxnResponse { error_code: fenced_code(&call, FENCED_SINCE, code).0, ..Default::default() }
        })
    }
}

async fn add(call: &Call, request: &AddOffsetsToTxnRequest) -> Result<(), ErrorCode> {
    let AddOffsetsToTxnRequest { transactional_id: id, group_id, producer_id, producer_epoch } = request;
    check_id(call, id)?;
    call.require(Operation::Read, Resource::Group(group_id))?;
    call.broker.coordinators.transactions.find(id)?;
    if !call.broker.coordinators.groups.topic_exists() {
        // The group has no members, so nobody has looked up its coordinator. The lookup creates the topic.
        call.broker.coordinators.groups.coordinator(group_id, call.broker.runtime.monotonic() + READY_TIMEOUT).await?;
    }
    let image = call.broker.metadata.image();
    let topic = image.topic(CONSUMER_OFFSETS).ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
    let partition = coordinator_partition(group_id, partitions_of(topic));
    let partitions: Partitions = [(CONSUMER_OFFSETS, partition)].into_iter().collect();
    let producer = identity(*producer_id, *producer_epoch);
    if late_requests::is_late(call, Kind::AddOffsets, id, producer) {
        return Err(ErrorCode::CONCURRENT_TRANSACTIONS);
    }
    call.broker.coordinators.transactions.adder().add_for_client(id, producer, partitions).await
}
