//! ShareFetch (key 78). Acquires records for a member of a share group, and acknowledges earlier ones (KIP-932). Kafka has removed
//! version 0.
//!
//! | version | what changed |
//! |--:|---|
//! | 2 | an exact limit of records (KIP-1206); locks can be renewed (KIP-1222) |

use super::share_acknowledge::{AcknowledgeTopic, LeaderIdAndEpoch, NodeEndpoint};
use crate::wire::{Records, Str, Uuid};

message! {
    pub struct ShareFetchRequest flexible 0;
    group_id: Option<Str> [since(0).null(0)];
    member_id: Option<Str> [since(0).null(0)];
    /// 0 opens the session, −1 closes it.
    share_session_epoch: i32 [since(0)];
    max_wait_ms: i32 [since(0)];
    min_bytes: i32 [since(0)];
    max_bytes: i32 [since(0)] = i32::MAX;
    max_records: i32 [since(0)];
    /// How many records the client prefers to acknowledge together.
    batch_size: i32 [since(0)];
    /// 0: whole batches, 1: at most `max_records`.
    share_acquire_mode: i8 [since(2)];
    is_renew_ack: bool [since(2)];
    /// Partitions to add to the session, or to acknowledge.
    topics: Vec<AcknowledgeTopic> [since(0)];
    forgotten_topics_data: Vec<ForgottenTopic> [since(0)];
}

message! {
    pub struct ForgottenTopic flexible 0;
    topic_id: Uuid [since(0)];
    partitions: Vec<i32> [since(0)];
}

message! {
    pub struct ShareFetchResponse flexible 0;
    throttle_time_ms: i32 [since(0)];
    error_code: i16 [since(0)];
    error_message: Option<Str> [since(0).null(0)];
    acquisition_lock_timeout_ms: i32 [since(0)];
    responses: Vec<FetchedTopic> [since(0)];
    node_endpoints: Vec<NodeEndpoint> [since(0)];
}

message! {
    pub struct FetchedTopic flexible 0;
    topic_id: Uuid [since(0)];
    partitions: Vec<FetchedPartition> [since(0)];
}

message! {
    pub struct FetchedPartition flexible 0;
    partition_index: i32 [since(0)];
    error_code: i16 [since(0)];
    error_message: Option<Str> [since(0).null(0)];
    acknowledge_error_code: i16 [since(0)];
    acknowledge_error_message: Option<Str> [since(0).null(0)];
    current_leader: LeaderIdAndEpoch [since(0)];
    records: Records [since(0)];
    /// The records that the member has locked. The batches may have others.
    acquired_records: Vec<AcquiredRecords> [since(0)];
}

message! {
    pub struct AcquiredRecords flexible 0;
    first_offset: i64 [since(0)];
    last_offset: i64 [since(0)];
    delivery_count: i16 [since(0)];
}

api!(ShareFetchRequest => ShareFetchResponse, key 78, versions 1..=2);
