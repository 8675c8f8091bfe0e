//! ChronikBackup (key 20000). What `chronik backup create` needs besides Kafka's APIs. Kafka does not have this API, and
//! ApiVersions does not list it.

use crate::wire::Secret;
use bytes::Bytes;

message! {
    pub struct ChronikBackupRequest flexible 0;
    /// For how long this broker delays commits of transactions. 0 ends the delay, and −1 changes nothing.
    hold_commits_ms: i32 [since(0)] = -1;
    include_metadata: bool [since(0)];
}

message! {
    pub struct ChronikBackupResponse flexible 0;
    throttle_time_ms: i32 [since(0)];
    error_code: i16 [since(0)];
    /// The records of the cluster's metadata. They contain the hashes of passwords.
    metadata: Secret [since(0)];
    /// The history and the position of that metadata.
    metadata_position: Bytes [since(0).tag(0)];
    /// No node has later metadata: this broker runs alone, or is the controller.
    is_latest: bool [since(0).tag(1)];
}

api!(ChronikBackupRequest => ChronikBackupResponse, key 20000, versions 0..=0);
