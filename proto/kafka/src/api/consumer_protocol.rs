//! The data that members of a consumer group exchange in JoinGroup and SyncGroup. The broker does not decode it; tools
//! do. On the wire each message is preceded by two bytes with its version.

use crate::wire::Str;
use bytes::Bytes;

message! {
    pub struct ConsumerProtocolSubscription flexible never;
    topics: Vec<Str> [since(0)];
    user_data: Option<Bytes> [since(0).null(0)];
    owned_partitions: Vec<TopicPartition> [since(1)];
    generation_id: i32 [since(2)] = -1;
    rack_id: Option<Str> [since(3).null(3)];
}

message! {
    pub struct TopicPartition flexible never;
    topic: Str [since(0)];
    partitions: Vec<i32> [since(0)];
}

message! {
    pub struct ConsumerProtocolAssignment flexible never;
    assigned_partitions: Vec<ResponseTopicPartition> [since(0)];
    user_data: Option<Bytes> [since(0).null(0)];
}

pub type ResponseTopicPartition = TopicPartition;
