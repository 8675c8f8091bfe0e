//! The values of tiered storage on one node.

use chronik_wire::operations::reports::{RemoteFailure, RemotePartition};

use chronik_core::problems::{LostObject, RemoteFacts};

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
    /// `None` for a single broker.
    pub stream: Option<StreamSample>,
    /// The cause of the longest failure, if that is a lost object.
    pub lost: Option<LostObject>,
}

/// Replication through the store.
#[derive(Clone, Debug, Default)]
pub struct StreamSample {
    pub requests: Vec<RemoteRequests>,
    /// The bytes of such topics for followers in other racks, by the way that they took.
    pub sent: Vec<(&'static str, u64)>,
    pub failures: u64,
    /// Why the links are used at present.
    pub failure: Option<String>,
    pub memory_bytes: u64,
}

impl RemoteSample {
    /// What problems and alerts go by.
    pub fn facts(&self) -> RemoteFacts {
        RemoteFacts {
            failure: self.failures.iter().map(|it| (it.lasts, it.why.clone())).max(),
            upload_lag: self.partitions.iter().map(|it| it.lag).max().unwrap_or_default(),
            stream_failure: self.stream.as_ref().and_then(|stream| stream.failure.clone()),
            lost: self.lost.clone(),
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
