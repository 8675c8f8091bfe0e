//! AddPartitionsToTxn (key 24). Adds partitions to a producer's transaction, or checks that they belong to it.
//!
//! | version | what changed |
//! |--:|---|
//! | 3 | flexible |
//! | 4 | sent by brokers only: several transactions at once, and checks (KIP-890) |
//! | 5 | `TRANSACTION_ABORTABLE` (KIP-890) |

use crate::wire::Str;

message! {
    pub struct AddPartitionsToTxnRequest flexible 3;
    transactions: Vec<AddPartitionsToTxnTransaction> [since(4)];
    /// This and the following fields are those of a client's only transaction.
    transactional_id: Str [since(0).until(3)];
    producer_id: i64 [since(0).until(3)];
    producer_epoch: i16 [since(0).until(3)];
    topics: Vec<AddPartitionsToTxnTopic> [since(0).until(3)];
}

message! {
    pub struct AddPartitionsToTxnTransaction flexible 3;
    transactional_id: Str [since(4)];
    producer_id: i64 [since(4)];
    producer_epoch: i16 [since(4)];
    /// Adds nothing, and reports whether the partitions belong to the transaction.
    verify_only: bool [since(4)];
    topics: Vec<AddPartitionsToTxnTopic> [since(4)];
    /// Not in Kafka: the leader epoch and the log end of each partition, in their order. They may be empty.
    leader_epochs: Vec<i32> [since(5).tag(10_000)];
    log_ends: Vec<i64> [since(5).tag(10_001)];
}

message! {
    pub struct AddPartitionsToTxnTopic flexible 3;
    name: Str [since(0)];
    partitions: Vec<i32> [since(0)];
}

message! {
    pub struct AddPartitionsToTxnResponse flexible 3;
    throttle_time_ms: i32 [since(0)];
    error_code: i16 [since(4)];
    results_by_transaction: Vec<AddPartitionsToTxnResult> [since(4)];
    results_by_topic: Vec<AddPartitionsToTxnTopicResult> [since(0).until(3)];
}

message! {
    pub struct AddPartitionsToTxnResult flexible 3;
    transactional_id: Str [since(4)];
    topic_results: Vec<AddPartitionsToTxnTopicResult> [since(4)];
}

message! {
    pub struct AddPartitionsToTxnTopicResult flexible 3;
    name: Str [since(0)];
    results_by_partition: Vec<AddPartitionsToTxnPartitionResult> [since(0)];
}

message! {
    pub struct AddPartitionsToTxnPartitionResult flexible 3;
    partition_index: i32 [since(0)];
    partition_error_code: i16 [since(0)];
}

api!(AddPartitionsToTxnRequest => AddPartitionsToTxnResponse, key 24, versions 0..=5);
