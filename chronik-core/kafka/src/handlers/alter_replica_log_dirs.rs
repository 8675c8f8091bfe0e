//! AlterReplicaLogDirs (34, KIP-113): moves replicas between the disks of this broker.

pub use chronik_proto_kafka::api::alter_replica_log_dirs::AlterReplicaLogDirsRequest;

use crate::broker::Broker;
use crate::handler::{Call, Handler, Reply};
use chronik_core::disks::DiskState;
use chronik_core::ids::LogId;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::api::alter_replica_log_dirs::*;
use chronik_proto_kafka::{ErrorCode, Str};
use chronik_replicas::partitions::disks::{DiskReport, Refusal};
use std::collections::BTreeMap;

impl Handler for AlterReplicaLogDirsRequest {
    fn handle(self, call: Call) -> Reply<AlterReplicaLogDirsResponse> {
        Reply::exclusive(async move {
            let is_allowed = call.allows(Operation::Alter, Resource::Cluster);
            // If a request names a partition twice, its last directory counts.
            let mut wanted: BTreeMap<Str, BTreeMap<i32, Str>> = BTreeMap::new();
            for dir in self.dirs {
                for topic in dir.topics {
                    let paths = topic.partitions.into_iter().map(|partition| (partition, dir.path.clone()));
                    wanted.entry(topic.name).or_default().extend(paths);
                }
            }
            let disks = call.broker.replicas.disks.report();
            let mut results = Vec::new();
            for (topic_name, paths) in wanted {
                let mut partitions = Vec::new();
                for (partition_index, path) in paths {
                    let code = if is_allowed {
                        order(&call.broker, disks.iter().find(|it| it.path == *path), &topic_name, partition_index)
                    } else {
                        ErrorCode::CLUSTER_AUTHORIZATION_FAILED
                    };
                    partitions.push(AlterReplicaLogDirPartitionResult { partition_index, error_code: code.0 });
                }
                results.push(AlterReplicaLogDirTopicResult { topic_name, partitions });
            }
            if is_allowed && let Err(why) = call.broker.replicas.disks.record().await {
                tracing::warn!("moves between disks were ordered, but {why}");
                let all = results.iter_mut().flat_map(|topic| &mut topic.partitions);
                for ordered in all.filter(|it| it.error_code == ErrorCode::NONE.0) {
                    ordered.error_code = ErrorCode::KAFKA_STORAGE_ERROR.0;
                }
            }
            AlterReplicaLogDirsResponse { throttle_time_ms: 0, results }
        })
    }
}

/// Orders one move. As in Kafka, an error of the directory precedes one of the partition.
fn order(broker: &Broker, disk: Option<&DiskReport>, topic: &str, partition: i32) -> ErrorCode {
    let Some(disk) = disk else { return ErrorCode::LOG_DIR_NOT_FOUND };
    if disk.state != DiskState::Online {
        return ErrorCode::KAFKA_STORAGE_ERROR;
    }
    let known = broker.metadata.image().topic(topic).filter(|it| it.partition(partition).is_some()).map(|it| it.id);
    let Some(topic) = known else {
        return if disk.is_cordoned {
            ErrorCode::INVALID_REPLICA_ASSIGNMENT
        } else {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        };
    };
    let log = LogId { topic, partition };
    let Err(refusal) = broker.replicas.disks.move_to(log, &disk.path) else { return ErrorCode::NONE };
    let code = match refusal {
        // `kafka-reassign-partitions.sh` repeats the request only for this code.
        Refusal::NotHere => return ErrorCode::REPLICA_NOT_AVAILABLE,
        Refusal::UnknownDisk => ErrorCode::LOG_DIR_NOT_FOUND,
        Refusal::Offline => ErrorCode::KAFKA_STORAGE_ERROR,
        Refusal::Cordoned | Refusal::OtherEngine => ErrorCode::INVALID_REPLICA_ASSIGNMENT,
    };
    // The response has no field for the reason.
    tracing::warn!("the log {log} is not moved to {}: {refusal}", disk.path);
    code
}
