//! WriteTxnMarkers (key 27). Ends transactions in partitions. Sent by transaction coordinators, and by tools that abort a
//! hanging transaction.

use crate::wire::Str;

message! {
    pub struct WriteTxnMarkersRequest flexible 1;
    markers: Vec<WritableTxnMarker> [since(0)];
}

message! {
    pub struct WritableTxnMarker flexible 1;
    producer_id: i64 [since(0)];
    producer_epoch: i16 [since(0)];
    /// Whether the transaction was committed.
    transaction_result: bool [since(0)];
    topics: Vec<WritableTxnMarkerTopic> [since(0)];
    coordinator_epoch: i32 [since(0)];
    /// The client's level of `transaction.version` (KIP-1228).
    transaction_version: i8 [since(2)];
    /// Not in Kafka: nothing is written, and the marker is refused while its producer has an open transaction.
    only_waits: bool [since(2).tag(10_000)];
}

message! {
    pub struct WritableTxnMarkerTopic flexible 1;
    name: Str [since(0)];
    partition_indexes: Vec<i32> [since(0)];
    /// Not in Kafka: for each partition, the only leader epoch in which the marker may be written. Empty allows any.
    leader_epochs: Vec<i32> [since(2).tag(10_000)];
}

message! {
    pub struct WriteTxnMarkersResponse flexible 1;
    markers: Vec<WritableTxnMarkerResult> [since(0)];
}

message! {
    pub struct WritableTxnMarkerResult flexible 1;
    producer_id: i64 [since(0)];
    topics: Vec<WritableTxnMarkerTopicResult> [since(0)];
}

message! {
    pub struct WritableTxnMarkerTopicResult flexible 1;
    name: Str [since(0)];
    partitions: Vec<WritableTxnMarkerPartitionResult> [since(0)];
}

message! {
    pub struct WritableTxnMarkerPartitionResult flexible 1;
    partition_index: i32 [since(0)];
    error_code: i16 [since(0)];
}

api!(WriteTxnMarkersRequest => WriteTxnMarkersResponse, key 27, versions 1..=2);
