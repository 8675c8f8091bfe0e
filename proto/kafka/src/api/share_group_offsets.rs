//! The start offsets of share groups (KIP-932): DescribeShareGroupOffsets (key 90), AlterShareGroupOffsets (91) and
//! DeleteShareGroupOffsets (92).
//!
//! | version | what changed |
//! |--:|---|
//! | 1 of 90 | the lag (KIP-1226) |

use crate::wire::{Str, Uuid};

message! {
    pub struct DescribeShareGroupOffsetsRequest flexible 0;
    groups: Vec<DescribeGroup> [since(0)];
}

message! {
    pub struct DescribeGroup flexible 0;
    group_id: Str [since(0)];
    /// Null for all.
    topics: Option<Vec<DescribeTopic>> [since(0).null(0)];
}

message! {
    pub struct DescribeTopic flexible 0;
    topic_name: Str [since(0)];
    partitions: Vec<i32> [since(0)];
}

message! {
    pub struct DescribeShareGroupOffsetsResponse flexible 0;
    throttle_time_ms: i32 [since(0)];
    groups: Vec<DescribedGroup> [since(0)];
}

message! {
    pub struct DescribedGroup flexible 0;
    group_id: Str [since(0)];
    topics: Vec<DescribedTopic> [since(0)];
    error_code: i16 [since(0)];
    error_message: Option<Str> [since(0).null(0)];
}

message! {
    pub struct DescribedTopic flexible 0;
    topic_name: Str [since(0)];
    topic_id: Uuid [since(0)];
    partitions: Vec<DescribedPartition> [since(0)];
}

message! {
    pub struct DescribedPartition flexible 0;
    partition_index: i32 [since(0)];
    start_offset: i64 [since(0)];
    leader_epoch: i32 [since(0)];
    lag: i64 [since(1)] = -1;
    error_code: i16 [since(0)];
    error_message: Option<Str> [since(0).null(0)];
}

message! {
    pub struct AlterShareGroupOffsetsRequest flexible 0;
    group_id: Str [since(0)];
    topics: Vec<AlterTopic> [since(0)];
}

message! {
    pub struct AlterTopic flexible 0;
    topic_name: Str [since(0)];
    partitions: Vec<AlterPartition> [since(0)];
}

message! {
    pub struct AlterPartition flexible 0;
    partition_index: i32 [since(0)];
    start_offset: i64 [since(0)];
}

message! {
    pub struct AlterShareGroupOffsetsResponse flexible 0;
    throttle_time_ms: i32 [since(0)];
    error_code: i16 [since(0)];
    error_message: Option<Str> [since(0).null(0)];
    responses: Vec<AlteredTopic> [since(0)];
}

message! {
    pub struct AlteredTopic flexible 0;
    topic_name: Str [since(0)];
    topic_id: Uuid [since(0)];
    partitions: Vec<AlteredPartition> [since(0)];
}

message! {
    pub struct AlteredPartition flexible 0;
    partition_index: i32 [since(0)];
    error_code: i16 [since(0)];
    error_message: Option<Str> [since(0).null(0)];
}

message! {
    pub struct DeleteShareGroupOffsetsRequest flexible 0;
    group_id: Str [since(0)];
    topics: Vec<DeleteTopic> [since(0)];
}

message! {
    pub struct DeleteTopic flexible 0;
    topic_name: Str [since(0)];
}

message! {
    pub struct DeleteShareGroupOffsetsResponse flexible 0;
    throttle_time_ms: i32 [since(0)];
    error_code: i16 [since(0)];
    error_message: Option<Str> [since(0).null(0)];
    responses: Vec<DeletedTopic> [since(0)];
}

message! {
    pub struct DeletedTopic flexible 0;
    topic_name: Str [since(0)];
    topic_id: Uuid [since(0)];
    error_code: i16 [since(0)];
    error_message: Option<Str> [since(0).null(0)];
}

api!(DescribeShareGroupOffsetsRequest => DescribeShareGroupOffsetsResponse, key 90, versions 0..=1);
api!(AlterShareGroupOffsetsRequest => AlterShareGroupOffsetsResponse, key 91, versions 0..=0);
api!(DeleteShareGroupOffsetsRequest => DeleteShareGroupOffsetsResponse, key 92, versions 0..=0);
