//! DeleteRecords (21): advances the log start of partitions; −1 stands for the high watermark (KIP-107).

pub use chronik_proto_kafka::api::delete_records::DeleteRecordsRequest;

use crate::broker::Broker;
use crate::fetch_sessions::TopicRef;
use crate::handler::{Call, Handler, Reply};
use crate::reading::read_error;
use crate::resolve;
use chronik_cluster::remote::RemoteError;
use chronik_core::ids::Offset;
use chronik_core::metadata::remote::Commit;
use chronik_core::security::Operation;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::delete_records::*;
use chronik_replicas::partitions::Partition;
use futures_util::future::join_all;
use std::sync::Arc;

const HIGH_WATERMARK: i64 = -1;
/// The partitions of a request whose log starts move at the same time. Those with a remote tier share a request to the controller.
const PARTITIONS_AT_ONCE: usize = 32;

impl Handler for DeleteRecordsRequest {
    fn handle(self, call: Call) -> Reply<DeleteRecordsResponse> {
        Reply::exclusive(async move {
            let mut all = Vec::new();
            for topic in &self.topics {
                all.extend(topic.partitions.iter().map(|requested| (&*topic.name, requested)));
            }
            let mut outcomes = Vec::with_capacity(all.len());
            for some in all.chunks(PARTITIONS_AT_ONCE) {
                outcomes.extend(join_all(some.iter().map(|(topic, requested)| delete(&call, topic, requested))).await);
            }
            let mut outcomes = outcomes.into_iter();
            let mut topics = Vec::with_capacity(self.topics.len());
            for topic in self.topics {
                let mut partitions = Vec::with_capacity(topic.partitions.len());
                for (requested, outcome) in topic.partitions.iter().zip(&mut outcomes) {
                    let (low_watermark, code) = match outcome {
                        Ok(start) => (start.0, ErrorCode::NONE),
                        Err(code) => (-1, code),
                    };
                    partitions.push(DeleteRecordsPartitionResult {
                        partition_index: requested.partition_index,
                        low_watermark,
                        error_code: code.0,
                    });
                }
                topics.push(DeleteRecordsTopicResult { name: topic.name, partitions });
            }
            DeleteRecordsResponse { topics, ..Default::default() }
        })
    }
}

async fn delete(call: &Call, topic: &str, requested: &DeleteRecordsPartition) -> Result<Offset, ErrorCode> {
    let partition = {
        let image = call.broker.metadata.image();
        let topic = resolve::authorized_topic(call, &image, &TopicRef::Name(topic.into()), Operation::Delete)?;
        // Internal topics contain the state of groups and transactions. Records of a topic that is only compacted
        // cannot be deleted. With an empty cleanup.policy this request is the only way to delete records.
        if topic.internal {
            return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
        }
        if topic.config.cleanup_policy.compact && !topic.config.cleanup_policy.delete {
            return Err(ErrorCode::POLICY_VIOLATION);
        }
        resolve::check_readable(topic)?;
        // Its log start follows that of the source, and a return needs all records since the switch.
        if topic.is_tied_to_source() {
            return Err(ErrorCode::POLICY_VIOLATION);
        }
        resolve::leader(&call.broker, topic, requested.partition_index)?
    };
    let position = partition.status();
    let upto = match requested.offset {
        HIGH_WATERMARK => position.high_watermark,
        offset if offset > position.high_watermark.0 && !resolve::is_confirmed_leader(&call.broker, &partition) => {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        offset if offset < 0 || offset > position.high_watermark.0 => return Err(ErrorCode::OFFSET_OUT_OF_RANGE),
        offset => Offset(offset),
    };
    move_start(&call.broker, &partition, upto).await
}

/// Deletes the records of a leader below `upto`, which is committed. Returns the new log start.
pub(super) async fn move_start(broker: &Broker, partition: &Arc<Partition>, upto: Offset) -> Result<Offset, ErrorCode> {
    let position = partition.status();
    // Records that a lower retention has hidden are deleted for good as well.
    if upto <= partition.whole_status().log_start {
        return Ok(position.log_start);
    }
    if partition.tier.pointer().is_some() {
        // The local log and the objects follow the new start.
        let commit = Commit { log: partition.id(), epoch: position.epoch, start: upto, head: None };
        return match broker.replicas.remote.commit(commit).await {
            Ok(()) => Ok(upto.max(position.log_start)),
            Err(RemoteError::Outdated) => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            Err(_) => Err(ErrorCode::REQUEST_TIMED_OUT),
        };
    }
    // A task of its own, since the partition is locked meanwhile: a connection does not run its requests while its client
    // is slow to receive, and drops them when it ends.
    let trimmed = {
        let partition = partition.clone();
        broker.runtime.spawn_with_result(async move { partition.trim(upto).await })
    };
    match trimmed.await {
        Ok(trimmed) => {
            trimmed.map(|start| start.max(position.log_start)).map_err(|failure| read_error(broker, partition, failure))
        }
        // The runtime is stopping.
        Err(_) => std::future::pending().await,
    }
}
