//! TxnOffsetCommit (28): stores a group's offsets in a producer's transaction (KIP-447). They take effect when the transaction
//! is committed. From version 6 topics are named by id (KIP-1319).
//!
//! Clients with transactions V1 have added the offsets to the transaction before (AddOffsetsToTxn), which is checked here. For
//! clients with V2 (from version 5 on) the coordinator of the group adds them.

pub use chronik_proto_kafka::api::txn_offset_commit::TxnOffsetCommitRequest;

use crate::committing::{CheckedOffsets, SentOffset};
use crate::coordination::{coordinator_of_members, loaded, with_room};
use crate::handler::{Call, Handler, Reply};
use crate::late_requests::{self, Kind};
use crate::resolve;
use crate::transactional::{check_id, identity};
use chronik_cluster::groups::stored;
use chronik_cluster::transactions::adding::PartitionsOfTransaction;
use chronik_core::coordinator::WriteTransaction;
use chronik_core::group::GroupError;
use chronik_core::group::offsets::Commit;
use chronik_core::partition::verification::Unverified;
use chronik_core::security::Operation;
use chronik_core::txn::Identity;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::txn_offset_commit::*;
use chronik_replicas::error_codes::KafkaError;
use chronik_replicas::partitions::Partition;
use chronik_replicas::partitions::partition::append_queue::{AppendPermit, PermitError};
use std::sync::Arc;

const TOPIC_IDS_SINCE: i16 = 6;
/// The first version in which a missing group and an outdated member epoch are reported as such. Earlier versions get
/// ILLEGAL_GENERATION.
const NOT_FOUND_SINCE: i16 = 6;
/// The first version of clients with transactions V2.
const ENLISTS_SINCE: i16 = 5;
/// The first version with TRANSACTION_ABORTABLE.
const ABORTABLE_SINCE: i16 = 4;
/// Clients of earlier versions may crash after COORDINATOR_LOAD_IN_PROGRESS.
const LOADING_SINCE: i16 = 2;

impl Handler for TxnOffsetCommitRequest {
    fn handle(self, call: Call) -> Reply<TxnOffsetCommitResponse> {
        let version = call.version();
        let producer = identity(self.producer_id, self.producer_epoch);
        if let Err(close) = late_requests::admit(&call, Kind::CommitOffsets, &self.transactional_id, producer) {
            return Reply::Close(close);
        }
        let allowed = check_id(&call, &self.transactional_id);
        let shard = allowed.and_then(|()| coordinator_of_members(&call, &self.group_id, Operation::Read));
        let shard = match shard {
            Ok(shard) => shard,
            Err(code) => return Reply::Now(respond(self, version, |_, _| code)),
        };
        let topics = self.topics.iter().map(|topic| {
            let offsets = topic.partitions.iter().map(|partition| SentOffset {
                partition: partition.partition_index,
                offset: partition.committed_offset,
                leader_epoch: partition.committed_leader_epoch,
                metadata: &partition.committed_metadata,
            });
            (resolve::topic_ref(&topic.name, topic.topic_id, version >= TOPIC_IDS_SINCE), offsets)
        });
        let mut checked = CheckedOffsets::new(&call, topics);
        if checked.offsets.is_empty() {
            return Reply::Now(respond(self, version, |at, index| checked.code(at, index, ErrorCode::NONE)));
        }
        let partition = shard.partition().clone();
        let Identity { producer: id, epoch } = producer;
        let permit =
            partition.permit(Unverified { producer: id, epoch, sequence: -1, enlists: version >= ENLISTS_SINCE });
        Reply::later(async move {
            let whole = commit(&call, &self, &partition, permit, &mut checked).await.err().unwrap_or_default();
            respond(self, version, |at, index| checked.code(at, index, whole))
        })
    }
}

/// Stores the offsets in the transaction, after it was verified if necessary.
async fn commit(
    call: &Call,
    request: &TxnOffsetCommitRequest,
    partition: &Arc<Partition>,
    mut permit: Option<AppendPermit>,
    checked: &mut CheckedOffsets,
) -> Result<(), ErrorCode> {
    let producer = identity(request.producer_id, request.producer_epoch);
    let verified = match &mut permit {
        None => None,
        Some(permit) => {
            let asked = PartitionsOfTransaction {
                id: request.transactional_id.clone(),
                producer,
                partitions: vec![partition.clone()],
                enlists: call.version() >= ENLISTS_SINCE,
                knows_abortable: call.version() >= ABORTABLE_SINCE,
            };
            let ready = permit.ready(|| call.broker.coordinators.transactions.adder().confirm_one(asked)).await;
            ready.map_err(|error| match error {
                PermitError::Append(error) => coordinator_code(error.code()),
                PermitError::NotVerified(code) => coordinator_code(code),
            })?
        }
    };
    if late_requests::is_late(call, Kind::CommitOffsets, &request.transactional_id, producer) {
        return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    }
    let commit = Commit {
        group: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        instance_id: request.group_instance_id.as_ref().map(|id| id.to_string()),
        generation: request.generation_id_or_member_epoch,
        knows_member_epochs: true,
        retention_ms: None,
        transaction: Some(WriteTransaction { producer: producer.producer, epoch: producer.epoch, verified }),
        offsets: std::mem::take(&mut checked.offsets),
    };
    let code = |error| match error {
        GroupError::NotFound | GroupError::StaleMemberEpoch if call.version() < NOT_FOUND_SINCE => {
            ErrorCode::ILLEGAL_GENERATION
        }
        other => other.code(),
    };
    // Found only now, since a coordinator that is held cannot stop.
    let shard = with_room(call, loaded(call, &request.group_id)?, &request.group_id, commit.generation < 0)?;
    let answer = checked.commit(call, &shard, commit, code);
    drop(shard);
    // The records are appended, so the producer's next request can continue.
    drop(permit);
    match stored(answer?).await {
        ErrorCode::NONE => Ok(()),
        code => Err(code),
    }
}

/// What an error of the partition means for the clients of a coordinator.
fn coordinator_code(code: ErrorCode) -> ErrorCode {
    match code {
        // Clients retry without looking up the coordinator again.
        ErrorCode::NETWORK_EXCEPTION => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::NOT_ENOUGH_REPLICAS | ErrorCode::REQUEST_TIMED_OUT => {
            ErrorCode::COORDINATOR_NOT_AVAILABLE
        }
        ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::KAFKA_STORAGE_ERROR => ErrorCode::NOT_COORDINATOR,
        other => other,
    }
}

fn respond(
    request: TxnOffsetCommitRequest,
    version: i16,
    code: impl Fn(usize, usize) -> ErrorCode,
) -> TxnOffsetCommitResponse {
    let known = |code| match code {
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS if version < LOADING_SINCE => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        other => other,
    };
    let topics = request.topics.into_iter().enumerate().map(|(at, topic)| TxnOffsetCommitResponseTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .iter()
            .enumerate()
            .map(|(index, partition)| TxnOffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: known(code(at, index)).0,
            })
            .collect(),
    });
    TxnOffsetCommitResponse { topics: topics.collect(), ..Default::default() }
}
