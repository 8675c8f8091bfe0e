//! ChronikMirror (key 20002). Appends batches of another cluster to mirrored topics, at their own offsets. Kafka does not have
//! this API, and ApiVersions does not list it.

use crate::wire::{Records, Str, Uuid};

message! {
    pub struct ChronikMirrorRequest flexible 0;
    /// How long the leader waits until the batches are committed.
    timeout_ms: i32 [since(0)];
    partitions: Vec<MirrorPartition> [since(0)];
}

message! {
    pub struct MirrorPartition flexible 0;
    topic_id: Uuid [since(0)];
    partition: i32 [since(0)];
    /// The leader must know at least this many changes of the topic's state.
    changes: i64 [since(0)];
    /// Records below this offset are deleted, as far as they are committed.
    log_start_offset: i64 [since(0)];
    /// Whole batches without gaps, or nothing. They are appended if the log ends at their first offset.
    records: Records [since(0)];
}

message! {
    pub struct ChronikMirrorResponse flexible 0;
    throttle_time_ms: i32 [since(0)];
    error_code: i16 [since(0)];
    /// In the order of the request.
    partitions: Vec<MirrorPartitionResponse> [since(0)];
}

message! {
    pub struct MirrorPartitionResponse flexible 0;
    error_code: i16 [since(0)];
    error_message: Option<Str> [since(0).null(0)];
    /// The log did not end where a batch begins, so that batch and the later ones were left out.
    is_misplaced: bool [since(0)];
    log_start_offset: i64 [since(0)] = -1;
    log_end_offset: i64 [since(0)] = -1;
    high_watermark: i64 [since(0)] = -1;
    last_stable_offset: i64 [since(0)] = -1;
}

api!(ChronikMirrorRequest => ChronikMirrorResponse, key 20002, versions 0..=0);
