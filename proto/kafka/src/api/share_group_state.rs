//! The requests of brokers to share coordinators (KIP-932): InitializeShareGroupState (key 83), ReadShareGroupState (84),
//! WriteShareGroupState (85), DeleteShareGroupState (86) and ReadShareGroupStateSummary (87).
//!
//! | version | what changed |
//! |--:|---|
//! | 1 of 85 and 87 | the number of complete records, for the lag (KIP-1226) |

use crate::wire::{Str, Uuid};

message! {
    pub struct InitializeShareGroupStateRequest flexible 0;
    group_id: Str [since(0)];
    topics: Vec<InitializeTopic> [since(0)];
}

message! {
    pub struct InitializeTopic flexible 0;
    topic_id: Uuid [since(0)];
    partitions: Vec<InitializePartition> [since(0)];
}

message! {
    pub struct InitializePartition flexible 0;
    partition: i32 [since(0)];
    state_epoch: i32 [since(0)];
    /// −1 if the leader is to choose it.
    start_offset: i64 [since(0)];
}

message! {
    pub struct ReadShareGroupStateRequest flexible 0;
    group_id: Str [since(0)];
    topics: Vec<ReadTopic> [since(0)];
}

message! {
    pub struct ReadShareGroupStateSummaryRequest flexible 0;
    group_id: Str [since(0)];
    topics: Vec<ReadTopic> [since(0)];
}

message! {
    pub struct ReadTopic flexible 0;
    topic_id: Uuid [since(0)];
    partitions: Vec<ReadPartition> [since(0)];
}

message! {
    pub struct ReadPartition flexible 0;
    partition: i32 [since(0)];
    leader_epoch: i32 [since(0)];
}

message! {
    pub struct WriteShareGroupStateRequest flexible 0;
    group_id: Str [since(0)];
    topics: Vec<WriteTopic> [since(0)];
}

message! {
    pub struct WriteTopic flexible 0;
    topic_id: Uuid [since(0)];
    partitions: Vec<WritePartition> [since(0)];
}

message! {
    pub struct WritePartition flexible 0;
    partition: i32 [since(0)];
    state_epoch: i32 [since(0)];
    leader_epoch: i32 [since(0)];
    start_offset: i64 [since(0)];
    delivery_complete_count: i32 [since(1)] = -1;
    state_batches: Vec<StateBatch> [since(0)];
}

message! {
    pub struct StateBatch flexible 0;
    first_offset: i64 [since(0)];
    last_offset: i64 [since(0)];
    /// 0: available, 2: acknowledged, 3: archiving, 4: archived.
    delivery_state: i8 [since(0)];
    delivery_count: i16 [since(0)];
}

message! {
    pub struct DeleteShareGroupStateRequest flexible 0;
    group_id: Str [since(0)];
    topics: Vec<DeleteTopic> [since(0)];
}

message! {
    pub struct DeleteTopic flexible 0;
    topic_id: Uuid [since(0)];
    partitions: Vec<DeletePartition> [since(0)];
}

message! {
    pub struct DeletePartition flexible 0;
    partition: i32 [since(0)];
}

message! {
    /// The response to the requests that initialise, write and delete.
    pub struct ChangeShareGroupStateResponse flexible 0;
    results: Vec<ChangedTopic> [since(0)];
}

message! {
    pub struct ChangedTopic flexible 0;
    topic_id: Uuid [since(0)];
    partitions: Vec<ChangedPartition> [since(0)];
}

message! {
    pub struct ChangedPartition flexible 0;
    partition: i32 [since(0)];
    error_code: i16 [since(0)];
    error_message: Option<Str> [since(0).null(0)];
}

message! {
    pub struct ReadShareGroupStateResponse flexible 0;
    results: Vec<TopicState> [since(0)];
}

message! {
    pub struct TopicState flexible 0;
    topic_id: Uuid [since(0)];
    partitions: Vec<PartitionState> [since(0)];
}

message! {
    pub struct PartitionState flexible 0;
    partition: i32 [since(0)];
    error_code: i16 [since(0)];
    error_message: Option<Str> [since(0).null(0)];
    state_epoch: i32 [since(0)];
    start_offset: i64 [since(0)];
    state_batches: Vec<StateBatch> [since(0)];
}

message! {
    pub struct ReadShareGroupStateSummaryResponse flexible 0;
    results: Vec<TopicSummary> [since(0)];
}

message! {
    pub struct TopicSummary flexible 0;
    topic_id: Uuid [since(0)];
    partitions: Vec<PartitionSummary> [since(0)];
}

message! {
    pub struct PartitionSummary flexible 0;
    partition: i32 [since(0)];
    error_code: i16 [since(0)];
    error_message: Option<Str> [since(0).null(0)];
    state_epoch: i32 [since(0)];
    leader_epoch: i32 [since(0)];
    start_offset: i64 [since(0)];
    delivery_complete_count: i32 [since(1)] = -1;
}

api!(InitializeShareGroupStateRequest => ChangeShareGroupStateResponse, key 83, versions 0..=0);
api!(ReadShareGroupStateRequest => ReadShareGroupStateResponse, key 84, versions 0..=0);
api!(WriteShareGroupStateRequest => ChangeShareGroupStateResponse, key 85, versions 0..=1);
api!(DeleteShareGroupStateRequest => ChangeShareGroupStateResponse, key 86, versions 0..=0);
api!(ReadShareGroupStateSummaryRequest => ReadShareGroupStateSummaryResponse, key 87, versions 0..=1);
