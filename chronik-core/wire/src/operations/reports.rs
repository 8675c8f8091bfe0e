//! The reports of the operations. Commands print them with `--json`, and nodes of other releases read them. So fields are only
//! added, and a missing field has its default.

use chronik_core::ids::TopicId;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

/// Declares the structs of reports.
#[macro_export]
macro_rules! reports {
    ($($item:item)*) => {$(
        #[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
        #[serde(default)]
        $item
    )*};
}

/// What a node has found at an advertised address of another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reach {
    /// The expected node has answered.
    Node,
    /// Something else has taken the connection.
    Other,
    NoConnection,
}

/// A value that is sent as its text.
#[derive(Clone, Copy, Debug, Default)]
pub struct Text<T>(pub T);

impl<T: Display> Serialize for Text<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de, T: FromStr<Err: Display>> Deserialize<'de> for Text<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map(Self).map_err(de::Error::custom)
    }
}

/// A duration is sent as its whole seconds.
mod seconds {
    use super::*;

    pub fn serialize<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(duration.as_secs())
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
        u64::deserialize(deserializer).map(Duration::from_secs)
    }
}

/// The release, the device's total and used bytes, and for each replica: topic id, partition, bytes, written and read. The fields
/// have no names, which would double the size.
pub type Load = (String, Option<(u64, u64)>, Vec<(Text<TopicId>, i32, u64, u64, u64)>);

/// Likewise for a share group: its name, a topic, the records that are acquired, failing and being archived, and counts by name.
pub type Shares = (String, String, u64, BTreeMap<i16, u64>, u64, BTreeMap<String, u64>);

reports! {
    /// The future or shadow logs of a topic on one node. In a pair, the serving log comes first.
    pub struct SecondLogs {
        /// The shadow or move that the node has begun, as in the topic's configuration.
        pub of: Option<String>,
        /// The number of replicas in each phase, and the number that each engine serves.
        pub phases: BTreeMap<String, u64>,
        pub serving: BTreeMap<String, u64>,
        pub offsets_left: u64,
        pub compared_bytes: u64,
        pub bytes: [u64; 2],
        pub failures: Vec<LogFailure>,
        pub append: [Durations; 2],
        pub sync: [Durations; 2],
        pub read: [Durations; 2],
    }

    /// The settings of a share group as a node knows them, and its partitions there in which records wait.
    pub struct GroupWaits {
        pub paused: bool,
        pub backoff_ms: u64,
        pub backoff_max_ms: u64,
        pub delay_ms: u64,
        pub partitions: Vec<PartitionWaits>,
    }

    /// The times are those at which the first and the last wait end, in milliseconds since 1970.
    pub struct PartitionWaits {
        pub topic: String,
        pub partition: i32,
        pub retries: u64,
        pub delayed: u64,
        pub next_ms: u64,
        pub last_ms: u64,
        pub at_limit: bool,
    }

    pub struct LogFailure { pub partition: i32, pub why: String }

    /// The number of calls, their mean, and the bound below which 99 % lie; `None` if it is above all bounds.
    pub struct Durations { pub calls: u64, pub mean_ms: f64, pub p99_below_ms: Option<f64> }

    /// A deleted topic, or the records that a lower retention has removed from a topic.
    pub struct SoftDeleted {
        pub topic: String,
        /// The topic's id as Kafka's tools show it, and as commands name it.
        pub id: String,
        pub key: Text<TopicId>,
        /// `topic` or `records`.
        pub kept: String,
        pub partitions: usize,
        pub since_ms: i64,
        pub until_ms: i64,
    }

    /// What other APIs do not tell about the moves of replicas.
    pub struct Moves {
        /// The registered nodes.
        pub nodes: BTreeSet<i32>,
        pub drained: BTreeSet<i32>,
        /// The drained nodes that have left the cluster. They are drained again if they return.
        pub departed: BTreeSet<i32>,
        pub voters: BTreeSet<i32>,
        /// The number of topics that wait for more replicas.
        pub growing_topics: usize,
        pub default_replicas: usize,
        /// The `min.insync.replicas` that new topics have with any number of replicas.
        pub default_in_sync_min: usize,
        pub rate: u64,
        /// How full copies may make a disk.
        pub disk_percent: u64,
        pub rebalance: Option<RunningRebalance>,
        pub counts: Counts,
        pub hindrances: Vec<String>,
    }

    /// The partitions that a rebalance has still to copy, as `TOPIC-ID/NUMBER`.
    pub struct RunningRebalance { pub copies: BTreeSet<String> }

    /// Counts over all topics, so that no command concludes from a list that lacks those which its user may not describe.
    pub struct Counts {
        /// By node.
        pub replicas: BTreeMap<i32, usize>,
        pub leaders: BTreeMap<i32, usize>,
        /// By the number of their complete replicas on registered nodes.
        pub partitions: BTreeMap<usize, usize>,
        /// The part of `partitions` that the user may not describe.
        pub hidden_partitions: BTreeMap<usize, usize>,
    }

    /// A proposed rebalance, or the reason why none is possible now.
    pub struct Proposal {
        #[serde(skip_serializing_if = "Option::is_none")]
        pub refusal: Option<String>,
        pub mode: String,
        pub nodes: Vec<ProposedNode>,
        pub steps: Vec<ProposedStep>,
        pub advice: Vec<String>,
        /// The first steps, for [`super::Rebalance`].
        #[serde(skip_serializing_if = "String::is_empty")]
        pub plan: String,
    }

    pub struct ProposedNode { pub node: i32, pub before: Usage, pub after: Usage }

    pub struct Usage { pub disk_percent: Option<f64>, pub traffic: u64, pub replicas: Option<usize> }

    pub struct ProposedStep {
        /// `None` if the user may not describe its configurations.
        pub topic: Option<String>,
        pub partition: i32,
        /// `replica` or `leader`.
        pub moves: String,
        pub from: i32,
        pub to: i32,
        pub bytes: u64,
        pub traffic: u64,
        pub reason: String,
    }

    /// The replicas that a topic had too many. With `continues`, another request must remove the rest.
    pub struct Reduced { pub surplus: usize, pub continues: bool, pub note: Option<String> }

    /// A node's part of a bundle.
    pub struct NodeFiles {
        pub node: i32,
        /// The other nodes that it knows of.
        pub others: BTreeSet<i32>,
        /// Why the node that was asked cannot get the files of this one.
        pub missing: Option<String>,
        /// The texts by their names, each compressed with gzip and in Base64. They travel beside the heartbeats between nodes.
        pub files: BTreeMap<String, String>,
    }

    pub struct Remote { pub node: RemoteNode, pub partitions: Vec<RemotePartition> }

    /// A node's use of the object store.
    pub struct RemoteNode {
        pub cluster_id: String,
        pub node: i32,
        pub url: Option<String>,
        pub read_only: bool,
        pub generation: u32,
        /// Whether the node accepts the store as that of its cluster; `None` until it has checked.
        pub owner: Option<bool>,
        /// The key of the cluster's claim, and of the grant that `chronik remote adopt` writes with the next generation.
        pub claim: Option<String>,
        pub grant: Option<String>,
        /// The longest one of each activity.
        pub failures: Vec<RemoteFailure>,
        /// The topics whose objects are being deleted.
        pub erased_topics: usize,
    }

    /// An activity that has failed in its last attempts.
    pub struct RemoteFailure { pub activity: String, #[serde(rename = "seconds", with = "seconds")] pub lasts: Duration, pub why: String }

    /// A partition with a remote tier.
    pub struct RemotePartition {
        pub topic: String,
        pub partition: i32,
        pub leader: i32,
        /// The key of its manifest.
        pub manifest: Option<String>,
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
        #[serde(rename = "lag_seconds", with = "seconds")]
        pub lag: Duration,
    }

    /// How far a node has compacted its replicas of a topic.
    pub struct Compaction {
        /// The value of `chronik.compact.request` that the node knows.
        pub request: i64,
        pub unfinished: Vec<UncompactedLog>,
    }

    pub struct UncompactedLog {
        pub partition: i32,
        /// Why it does not advance, if that is known.
        pub cause: Option<String>,
        /// The cause does not end by itself.
        pub is_blocked: bool,
    }

    /// `lost_until` is the end of the records that are lost with a missing or damaged object; `None` if the store itself fails.
    pub struct Unreadable { pub why: String, pub lost_until: Option<i64> }
}

impl SoftDeleted {
    pub fn is_topic(&self) -> bool {
        self.kept == "topic"
    }
}
