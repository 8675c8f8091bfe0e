//! TxnOffsetCommit (key 28). Commits a group's offsets in a producer's transaction.
//!
//! | version | what changed |
//! |--:|---|
//! | 2 | leader epochs |
//! | 3 | flexible; the member and its generation (KIP-447) |
//! | 5 | also adds the offsets to the transaction (KIP-890) |
//! | 6 | topic ids instead of names (KIP-1319) |

use crate::wire::{Str, Uuid};

message! {
    pub struct TxnOffsetCommitRequest flexible 3;
    transactional_id: Str [since(0)];
    group_id: Str [since(0)];
    producer_id: i64 [since(0)];
    producer_epoch: i16 [since(0)];
    generation_id_or_member_epoch: i32 [since(3)] = -1;
    member_id: Str [since(3)];
    group_instance_id: Option<Str> [since(3).null(3)];
    topics: Vec<TxnOffsetCommitRequestTopic> [since(0)];
}

message! {
    pub struct TxnOffsetCommitRequestTopic flexible 3;
    name: Str [since(0).until(5)];
    topic_id: Uuid [since(6)];
    partitions: Vec<TxnOffsetCommitRequestPartition> [since(0)];
}

message! {
    pub struct TxnOffsetCommitRequestPartition flexible 3;
    partition_index: i32 [since(0)];
    committed_offset: i64 [since(0)];
    committed_leader_epoch: i32 [since(2)] = -1;
    committed_metadata: Option<Str> [since(0).null(0).free_text()];
}

message! {
    pub struct TxnOffsetCommitResponse flexible 3;
    throttle_time_ms: i32 [since(0)];
    topics: Vec<TxnOffsetCommitResponseTopic> [since(0)];
}

message! {
    pub struct TxnOffsetCommitResponseTopic flexible 3;
    name: Str [since(0).until(5)];
    topic_id: Uuid [since(6)];
    partitions: Vec<TxnOffsetCommitResponsePartition> [since(0)];
}

pub type TxnOffsetCommitResponsePartition = super::offset_commit::OffsetCommitResponsePartition;

api!(TxnOffsetCommitRequest => TxnOffsetCommitResponse, key 28, versions 0..=6);
