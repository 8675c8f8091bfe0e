//! OffsetCommit (8): stores a group's offsets. The response is sent when they are committed. From version 10 topics are
//! named by id.

use crate::committing::{CheckedOffsets, SentOffset};
use crate::coordination::{coordinator, with_room};
use crate::handler::{Call, Handler, Reply};
use crate::resolve;
use chronik_cluster::groups::stored;
use chronik_core::group::GroupError;
use chronik_core::group::offsets::Commit;
use chronik_core::security::Operation;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::offset_commit::*;
use chronik_replicas::error_codes::KafkaError;

pub use chronik_proto_kafka::api::offset_commit::OffsetCommitRequest;

const TOPIC_IDS_SINCE: i16 = 10;
/// The first version in which a missing group is reported as such. Earlier versions get ILLEGAL_GENERATION.
const NOT_FOUND_SINCE: i16 = 9;

/// The first version for members of the new protocol.
const MEMBER_EPOCHS_SINCE: i16 = 9;

impl Handler for OffsetCommitRequest {
    fn handle(self, call: Call) -> Reply<OffsetCommitResponse> {
        let shard = match coordinator(&call, &self.group_id, Operation::Read)
            .and_then(|shard| with_room(&call, shard, &self.group_id, self.generation_id_or_member_epoch < 0))
        {
            Ok(shard) => shard,
            Err(code) => return Reply::Now(respond(self, |_, _| code)),
        };
        let topics = self.topics.iter().map(|topic| {
            let offsets = topic.partitions.iter().map(|partition| SentOffset {
                partition: partition.partition_index,
                offset: partition.committed_offset,
                leader_epoch: partition.committed_leader_epoch,
                metadata: &partition.committed_metadata,
            });
            (resolve::topic_ref(&topic.name, topic.topic_id, call.version() >= TOPIC_IDS_SINCE), offsets)
        });
        let mut checked = CheckedOffsets::new(&call, topics);
        let commit = Commit {
            group: self.group_id.to_string(),
            member_id: self.member_id.to_string(),
            instance_id: self.group_instance_id.as_ref().map(|id| id.to_string()),
            generation: self.generation_id_or_member_epoch,
            knows_member_epochs: call.version() >= MEMBER_EPOCHS_SINCE,
            // −1 if the version has no retention time, or if the client leaves it to the broker.
            retention_ms: Some(self.retention_time_ms).filter(|ms| *ms >= 0),
            transaction: None,
            offsets: std::mem::take(&mut checked.offsets),
        };
        let version = call.version();
        let code = |error| match error {
            GroupError::NotFound if version < NOT_FOUND_SINCE => ErrorCode::ILLEGAL_GENERATION,
            other => other.code(),
        };
        match checked.commit(&call, &shard, commit, code) {
            Err(whole) => Reply::Now(respond(self, |at, index| checked.code(at, index, whole))),
            Ok(answer) => Reply::later(async move {
                let whole = stored(answer).await;
                respond(self, |at, index| checked.code(at, index, whole))
            }),
        }
    }
}

fn respond(request: OffsetCommitRequest, code: impl Fn(usize, usize) -> ErrorCode) -> OffsetCommitResponse {
    let topics = request.topics.into_iter().enumerate().map(|(at, topic)| OffsetCommitResponseTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .iter()
            .enumerate()
            .map(|(index, partition)| OffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: code(at, index).0,
            })
            .collect(),
    });
    OffsetCommitResponse { topics: topics.collect(), ..Default::default() }
}
