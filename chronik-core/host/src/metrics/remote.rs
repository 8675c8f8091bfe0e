//! The values of tiered storage on one node.

pub use chronik_client::operations::reports::{RemoteFailure, RemotePartition};

use chronik_core::problems::RemoteFacts;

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
            failure: self.failures.iter().map(|it| (it.lasts, it.why.clone())).max(),
            upload_lag: self.partitions.iter().map(|it| it.lag).max().unwrap_or_default(),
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
