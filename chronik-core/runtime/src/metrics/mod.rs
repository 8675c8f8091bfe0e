//! Values for monitoring.
//!
//! - [`counting`]: counters for the request paths: plain atomics, without lookups per request.
//! - [`snapshot`]: values that are only collected on request: partitions, groups, storage, the cluster.
//! - `http`: the counters of the HTTP API for records.
//! - `racks`: the bytes between racks.
//! - [`remote`]: the values of tiered storage.
//! - [`shares`]: how nodes tell each other the values of share groups.
//! - [`stages`]: durations of the stages of acknowledged requests.

pub mod counting;
pub mod http;
pub mod racks;
pub mod remote;
pub mod shares;
pub mod snapshot;
pub mod stages;

pub use counting::{ApiMetrics, Count, Gauge, Latency, Metrics, ThrottleCounts, Throttled, TopicMetrics};
pub use remote::StreamSample;
pub use remote::{RemoteRequests, RemoteSample};
pub use snapshot::{
    CertificateSample, ClusterSample, CompactionBlocker, CompactionSample, GroupSample, LinkSample, MetricsSource,
    MovesSample, PartitionLag, PartitionSample, RegistrySample, ShareLags, ShareSample, Snapshot, ThrottleSample,
    TransactionSample,
};
