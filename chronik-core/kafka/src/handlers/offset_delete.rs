//! OffsetDelete (47): deletes a group's offsets, except those of topics that the group is subscribed to (KIP-496).

use crate::coordination::{coordinator_of_members, if_any};
use crate::handler::{Call, Handler, Reply};
use chronik_cluster::groups::stored;
use chronik_core::metadata::Image;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::offset_delete::*;
use chronik_replicas::error_codes::KafkaError;
use std::collections::BTreeMap;

pub use chronik_proto_kafka::api::offset_delete::OffsetDeleteRequest;

impl Handler for OffsetDeleteRequest {
    fn handle(self, call: Call) -> Reply<OffsetDeleteResponse> {
        let refused = |code: ErrorCode| OffsetDeleteResponse { error_code: code.0, ..Default::default() };
        let shard = match if_any(&call, coordinator_of_members(&call, &self.group_id, Operation::Delete)) {
            Ok(Some(shard)) => shard,
            Ok(None) => return Reply::Now(refused(ErrorCode::GROUP_ID_NOT_FOUND)),
            Err(code) => return Reply::Now(refused(code)),
        };
        // The error of each partition, in request order. `NONE` for those that are passed to the coordinator.
        let image = call.broker.metadata.image();
        let mut codes = Vec::new();
        let mut partitions = Vec::new();
        // For each partition without an error, its index in `partitions`. A partition that is named twice is passed on
        // once.
        let mut indexes = Vec::new();
        let mut named = BTreeMap::new();
        for topic in &self.topics {
            for at in &topic.partitions {
                let own = check(&call, &image, &topic.name, at.partition_index);
                if !own.is_error() {
                    let which = *named.entry((&topic.name, at.partition_index)).or_insert(partitions.len());
                    if which == partitions.len() {
                        partitions.push((topic.name.to_string(), at.partition_index));
                    }
                    indexes.push(which);
                }
                codes.push(own);
            }
        }
        let mut outcome = Ok(Vec::new());
        let answer = shard.request(|coordinator, _, key| {
            outcome = coordinator.delete_offsets(&self.group_id, &partitions, key).map_err(|(error, _)| error.code());
        });
        let each = match outcome {
            Ok(each) => each,
            Err(code) => return Reply::Now(refused(code)),
        };
        Reply::later(async move {
            let whole = stored(answer).await;
            if whole.is_error() {
                return refused(whole);
            }
            let passed_on = codes.iter_mut().filter(|own| !own.is_error());
            for (own, which) in passed_on.zip(indexes) {
                *own = each.get(which).copied().flatten().map_or(ErrorCode::NONE, |error| error.code());
            }
            let mut codes = codes.into_iter();
            let topics = self.topics.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().zip(&mut codes);
                let partitions = partitions.map(|(at, own)| OffsetDeleteResponsePartition {
                    partition_index: at.partition_index,
                    error_code: own.0,
                });
                OffsetDeleteResponseTopic { partitions: partitions.collect(), name: topic.name }
            });
            OffsetDeleteResponse { topics: topics.collect(), ..Default::default() }
        })
    }
}

fn check(call: &Call, image: &Image, topic: &str, partition: i32) -> ErrorCode {
    if !call.allows(Operation::Read, Resource::Topic(topic)) {
        return ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    }
    match image.topic(topic).and_then(|topic| topic.partition(partition)) {
        Some(_) => ErrorCode::NONE,
        // The offsets of a deleted topic are deleted with it.
        None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    }
}
