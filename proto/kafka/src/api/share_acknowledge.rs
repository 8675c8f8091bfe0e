//! ShareAcknowledge (key 79). Acknowledges records of a share group (KIP-932). Kafka has removed version 0.
//!
//! | version | what changed |
//! |--:|---|
//! | 2 | locks can be renewed (KIP-1222) |

use crate::wire::{Str, Uuid};

message! {
    pub struct ShareAcknowledgeRequest flexible 0;
    group_id: Option<Str> [since(0).null(0)];
    member_id: Option<Str> [since(0).null(0)];
    /// −1 closes the session.
    share_session_epoch: i32 [since(0)];
    is_renew_ack: bool [since(2)];
    topics: Vec<AcknowledgeTopic> [since(0)];
}

message! {
    pub struct AcknowledgeTopic flexible 0;
    topic_id: Uuid [since(0)];
    partitions: Vec<AcknowledgePartition> [since(0)];
}

message! {
    pub struct AcknowledgePartition flexible 0;
    partition_index: i32 [since(0)];
    acknowledgement_batches: Vec<AcknowledgementBatch> [since(0)];
}

message! {
    pub struct AcknowledgementBatch flexible 0;
    first_offset: i64 [since(0)];
    last_offset: i64 [since(0)];
    /// One for all offsets, or one for each. 0: gap, 1: accept, 2: release, 3: reject, 4: renew.
    acknowledge_types: Vec<i8> [since(0)];
}

message! {
    pub struct ShareAcknowledgeResponse flexible 0;
    throttle_time_ms: i32 [since(0)];
    error_code: i16 [since(0)];
    error_message: Option<Str> [since(0).null(0)];
    acquisition_lock_timeout_ms: i32 [since(2)];
    responses: Vec<AcknowledgedTopic> [since(0)];
    node_endpoints: Vec<NodeEndpoint> [since(0)];
}

message! {
    pub struct AcknowledgedTopic flexible 0;
    topic_id: Uuid [since(0)];
    partitions: Vec<AcknowledgedPartition> [since(0)];
}

message! {
    pub struct AcknowledgedPartition flexible 0;
    partition_index: i32 [since(0)];
    error_code: i16 [since(0)];
    error_message: Option<Str> [since(0).null(0)];
    current_leader: LeaderIdAndEpoch [since(0)];
}

message! {
    pub struct LeaderIdAndEpoch flexible 0;
    leader_id: i32 [since(0)];
    leader_epoch: i32 [since(0)];
}

message! {
    pub struct NodeEndpoint flexible 0;
    node_id: i32 [since(0)];
    host: Str [since(0)];
    port: i32 [since(0)];
    rack: Option<Str> [since(0).null(0)];
}

api!(ShareAcknowledgeRequest => ShareAcknowledgeResponse, key 79, versions 1..=2);
