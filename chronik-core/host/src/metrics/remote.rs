//! The values of tiered storage on one node.

use chronik_core::problems::RemoteFacts;
use std::time::Duration;

/// The use of the object store.
#[derive(Clone, Debug, Default)]
pub struct RemoteSample {
    pub requests: Vec<RemoteRequests>,
    /// Those that this node leads.
    pub partitions: Vec<RemotePartition>,
    /// The longest one of each activity.
    pub failures: Vec<RemoteFailure>,
    /// The topics whose objects are being deleted.
    pub erased_topics: usize,
}

impl RemoteSample {
    /// What problems and alerts go by.
    pub fn facts(&self) -> RemoteFacts {
        RemoteFacts {
            failure: self.failures.iter().map(|failure| (failure.lasts, failure.why.clone())).max(),
            upload_lag: self.partitions.iter().map(|partition| partition.lag).max().unwrap_or_default(),
        }
    }
}

/// The requests of one kind since the start.
#[derive(Clone, Debug)]
pub struct RemoteRequests {
    pub operation: &'static str,
    pub requests: u64,
    pub errors: u64,
    pub bytes: u64,
}

/// A partition with a remote tier.
#[derive(Clone, Debug, Default)]
pub struct RemotePartition {
    pub topic: String,
    pub partition: i32,
    pub start: i64,
    pub local_start: i64,
    pub remote_end: i64,
    pub end: i64,
    pub local_bytes: u64,
    pub remote_bytes: u64,
    pub objects: u64,
    /// The sealed segments that are not uploaded.
    pub lag_bytes: u64,
    pub lag_segments: u64,
    /// For how long an upload has been due.
    pub lag: Duration,
}

/// An activity that has failed in its last attempts.
#[derive(Clone, Debug)]
pub struct RemoteFailure {
    pub activity: &'static str,
    pub lasts: Duration,
    pub why: String,
}
