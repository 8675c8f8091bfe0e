//! OffsetForLeaderEpoch (23): the end offset of a leader epoch. Consumers use it to detect a truncated log (KIP-101,
//! KIP-320).

pub use chronik_proto_kafka::api::offset_for_leader_epoch::OffsetForLeaderEpochRequest;

use crate::fetch_sessions::TopicRef;
use crate::handler::{Call, Handler, Reply};
use crate::reading::{end_of_source_epochs, with_uploaded_epochs};
use crate::resolve;
use chronik_core::ids::LeaderEpoch;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::offset_for_leader_epoch::*;

impl Handler for OffsetForLeaderEpochRequest {
    fn handle(self, call: Call) -> Reply<OffsetForLeaderEpochResponse> {
        // Kafka's brokers use this API among themselves, with a right on the whole cluster.
        let allows_all = call.suffices(Operation::ClusterAction, Resource::Cluster);
        let topics = self.topics.into_iter().map(|topic| {
            let allowed =
                if allows_all { Ok(()) } else { call.require(Operation::Describe, Resource::Topic(&topic.topic)) };
            let found = |requested| allowed.and_then(|()| find(&call, &topic.topic, requested));
            let partitions = topic.partitions.iter().map(|requested| {
                found(requested).unwrap_or_else(|code| EpochEndOffset {
                    error_code: code.0,
                    partition: requested.partition,
                    ..Default::default()
                })
            });
            OffsetForLeaderTopicResult { partitions: partitions.collect(), topic: topic.topic }
        });
        Reply::Now(OffsetForLeaderEpochResponse { topics: topics.collect(), ..Default::default() })
    }
}

fn find(call: &Call, topic: &str, requested: &OffsetForLeaderPartition) -> Result<EpochEndOffset, ErrorCode> {
    let image = call.broker.metadata.image();
    let topic = resolve::topic(&image, &TopicRef::Name(topic.into()))?;
    resolve::check_readable(topic)?;
    let partition = resolve::leader(&call.broker, topic, requested.partition)?;
    let known = partition.with_leader(|leader| (leader.epoch(), leader.known_epochs(), leader.log_end()));
    let (current, epochs, log_end) = known.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    resolve::check_leader_epoch(requested.current_leader_epoch, current.0)?;
    let asked = LeaderEpoch(requested.leader_epoch);
    let end = match partition.mirrored().filter(|log| log.is_of_source(asked)) {
        Some(log) => end_of_source_epochs(&call.broker, &partition, log).map(|end| Some((asked, end))),
        None => with_uploaded_epochs(&call.broker.replicas, &partition, asked, epochs)
            .map(|it| it.end_for_client(asked, log_end)),
    };
    let end = end.ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?;
    let (leader_epoch, end_offset) = end.map_or((-1, -1), |(epoch, end)| (epoch.0, end.0));
    Ok(EpochEndOffset { error_code: 0, partition: requested.partition, leader_epoch, end_offset })
}
