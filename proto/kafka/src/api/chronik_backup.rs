//! ChronikBackup (key 20000). What `chronik backup create` needs besides Kafka's APIs. Kafka does not have this API, and
//! ApiVersions does not list it.

use crate::wire::{Secret, Str, Uuid};
use bytes::Bytes;

message! {
    pub struct ChronikBackupRequest flexible 0;
    /// For how long this broker delays commits of transactions. 0 ends the delay, and −1 changes nothing.
    hold_commits_ms: i32 [since(0)] = -1;
    include_metadata: bool [since(0)];
    /// Asks why the record at this offset cannot be read from the object store; −1 asks nothing.
    offset: i64 [since(0).tag(0)] = -1;
    topic_id: Uuid [since(0).tag(1)];
    partition: i32 [since(0).tag(2)];
}

message! {
    pub struct ChronikBackupResponse flexible 0;
    throttle_time_ms: i32 [since(0)];
    error_code: i16 [since(0)];
    /// The records of the cluster's metadata. They contain the hashes of passwords.
    metadata: Secret [since(0)];
    /// The history and the position of that metadata.
    mark: Bytes [since(0).tag(0)];
    /// No node has later metadata: this broker runs alone, or is the controller.
    is_latest: bool [since(0).tag(1)];
    /// Why the object store does not return the record at `offset`. Empty if it does, or if the record is not read from there.
    store_failure: Str [since(0).tag(2)];
    /// The end of the records that are lost with a missing or damaged object; −1 if the store itself fails.
    lost_until: i64 [since(0).tag(3)] = -1;
}

api!(ChronikBackupRequest => ChronikBackupResponse, key 20000, versions 0..=0);
