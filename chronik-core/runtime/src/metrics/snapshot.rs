//! Values that are collected when `/metrics` is requested.

use async_trait::async_trait;
use chronik_core::problems::findings::Findings;
use chronik_core::share::partition::Counts;
use chronik_core::share::waits::Waiting;
use chronik_core::time::Timestamp;
use chronik_core::wal::Usage;
use chronik_wire::operations::repair::Totals;
use std::collections::BTreeMap;
use std::time::Duration;

/// The source of the collected values.
#[async_trait]
pub trait MetricsSource: Send + Sync + 'static {
    /// Collects all values. The scrape waits for this, so it must not wait for clients.
    async fn snapshot(&self) -> Snapshot;
}

/// The collected values of a broker.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    pub partitions: Vec<PartitionSample>,
    pub groups: Vec<GroupSample>,
    /// The number of groups whose lag is unknown in some or all partitions.
    pub groups_without_lag: usize,
    /// The number of open connections for each listener, software and version.
    pub connections_by_software: BTreeMap<[String; 3], u64>,
    pub shares: Vec<ShareSample>,
    pub share_lags: ShareLags,
    pub transactions: TransactionSample,
    pub registry: RegistrySample,
    pub storage: Option<Usage>,
    /// The logs of deleted topics, and hidden records.
    pub soft_deleted_bytes: u64,
    /// The number of logs that are kept although the metadata does not name them.
    pub stray_logs: u64,
    /// The used part of `replication.memory_bytes`.
    pub sending_bytes: u64,
    /// The used part of `limits.producers_memory_bytes`, and that limit.
    pub producers_bytes: [u64; 2],
    /// The number of replicas whose maintenance keeps failing.
    pub unmaintained: u64,
    pub findings: Findings,
    pub disks: Vec<chronik_wire::operations::disks::Disk>,
    pub scrub: Totals,
    pub rack_bytes: Vec<chronik_wire::operations::racks::RackBytes>,
    /// The number of partitions that this node leads although their topics prefer other racks.
    pub led_outside_racks: usize,
    /// The topics whose preferred racks have no node.
    pub topics_with_empty_racks: usize,
    /// The number of shadows and copies of moves in each phase.
    pub future_logs: Vec<(&'static str, usize)>,
    pub remote: super::RemoteSample,
    pub throttles: Vec<ThrottleSample>,
    /// `None` for a single broker.
    pub cluster: Option<ClusterSample>,
    pub certificates: Vec<CertificateSample>,
    /// The number of failed reloads of certificates, and of files of Kerberos that cannot be used.
    pub security_faults: u64,
    /// How long this node has supported levels of features that are not finalized.
    pub unfinalized_seconds: i64,
    pub moves: MovesSample,
    /// `None` if the cluster knows of no backup.
    pub backup_age: Option<Duration>,
    pub mirrors: Vec<chronik_wire::status::MirrorStatus>,
}

/// The schema registry on this node.
#[derive(Clone, Copy, Debug, Default)]
pub struct RegistrySample {
    /// Zero unless this node leads the registry.
    pub size: chronik_core::schemas::Size,
    /// The requests of this node's clients, and those of them that have ended with 503.
    pub requests: u64,
    pub unavailable: u64,
}

/// What is left of the moves of replicas in the whole cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MovesSample {
    pub brokers_drained: usize,
    pub drain_replicas_left: usize,
    pub rebalance_steps_left: usize,
    /// The replicas that topics have requested and do not have yet.
    pub growth_replicas_left: usize,
    /// The partitions that are being reassigned, for any reason.
    pub partitions_moving: usize,
    /// The number of causes that stop moves.
    pub blockers: usize,
}

/// The cluster, as this node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterSample {
    pub controller_known: bool,
    pub voters: usize,
    /// The voters that this node is connected to, and itself if it is a voter.
    pub voters_reachable: usize,
    /// How many reachable voters may fail without loss of the majority.
    pub voters_to_spare: usize,
    pub brokers: usize,
    pub brokers_fenced: usize,
    /// Zero while there is no controller, since the metadata may then be out of date.
    pub partitions_without_leader: usize,
    /// Each reason why a broker should not lead partitions, and whether it applies to this one.
    pub demotion_reasons: Vec<(&'static str, bool)>,
    /// The number of nodes without a connection, by plane.
    pub sessions_down: Vec<(&'static str, usize)>,
    /// This node's connections to other nodes.
    pub links: Vec<LinkSample>,
    /// The transport of all replication links of this node, or "mixed".
    pub replication_transport: &'static str,
}

/// A connection to another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkSample {
    pub plane: &'static str,
    pub peer: String,
    pub transport: &'static str,
    pub is_encrypted: bool,
    /// It cannot use the transport or the encryption that it should.
    pub is_held_back: bool,
    pub path: Option<chronik_wire::status::Path>,
}

/// A certificate of this process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateSample {
    /// The listener whose clients get it; `None` between nodes.
    pub listener: Option<String>,
    /// Its configuration key, without the section.
    pub file: String,
    /// Days until it expires. Negative after that.
    pub days_left: i64,
}

/// One replica on this broker.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PartitionSample {
    pub topic: String,
    pub partition: i32,
    pub log_start: i64,
    pub high_watermark: i64,
    pub log_end: i64,
    /// All records below this offset survive a power failure.
    pub durable_end: i64,
    pub log_bytes: u64,
    /// There are fewer in-sync replicas than `min.insync.replicas`, so writes with `acks=all` are refused.
    pub under_min_isr: bool,
    /// This broker is the leader.
    pub leads: bool,
    /// This broker is the leader, and not all replicas are in sync.
    pub under_replicated: bool,
    /// Increases with each new leader.
    pub leader_epoch: i32,
    /// The lag of the slowest follower in records, as far as the leader knows.
    pub follower_lag: u64,
    /// The log has failed and accepts no records.
    pub offline: bool,
    /// `None` if the topic is not compacted.
    pub compaction: Option<CompactionSample>,
}

/// Why a log is not compacted, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionBlocker {
    /// A batch cannot be read.
    UnreadableBatch,
    /// The storage engine cannot replace segments.
    Engine,
    /// The disk is full, or the log could not be read or written. Retried.
    Storage,
}

impl CompactionBlocker {
    pub fn name(self) -> &'static str {
        match self {
            CompactionBlocker::UnreadableBatch => "unreadable_batch",
            CompactionBlocker::Engine => "storage_engine",
            CompactionBlocker::Storage => "storage_error",
        }
    }
}

/// The compaction of one log.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CompactionSample {
    /// The part of the log that could be compacted, from 0 to 1.
    pub dirty_ratio: f64,
    /// The end of the last compaction since the broker was started.
    pub last_run: Option<Timestamp>,
    /// By how many bytes the compactions since then have made the log smaller.
    pub saved_bytes: u64,
    pub blocker: Option<CompactionBlocker>,
    /// For how long the log has been due.
    pub due_for: Option<Duration>,
}

/// The throttled replication of one side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ThrottleSample {
    /// `leader` or `follower`.
    pub side: &'static str,
    /// Bytes per second; `None` without a limit.
    pub rate: Option<u64>,
    pub bytes: u64,
    pub waits: u64,
}

/// One group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupSample {
    pub group: String,
    /// `classic`, `consumer`, `share` or `streams`.
    pub kind: &'static str,
    /// What the members of a classic group are, such as `consumer` or `connect`.
    pub protocol_type: String,
    /// Kafka's name of the state: `Stable`, `Empty` …
    pub state: String,
    pub members: usize,
    pub partitions: Vec<PartitionLag>,
}

/// One share group in the partitions of one topic that this broker leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareSample {
    pub group: String,
    pub topic: String,
    /// Records that are locked by members.
    pub acquired: u64,
    /// Unfinished records whose delivery has failed, by the number of failed deliveries.
    pub failing: BTreeMap<i16, u64>,
    /// Failed records that are not in the dead-letter topic yet.
    pub archiving: u64,
    pub waiting: Waiting,
    /// Since the broker has started.
    pub counts: Counts,
}

/// The share groups that this broker coordinates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareLags {
    /// The unfinished records of each group. [`PartitionLag::committed`] is the start offset.
    pub groups: BTreeMap<String, Vec<PartitionLag>>,
    /// The number of groups whose lag is unknown in some or all partitions.
    pub incomplete: usize,
    pub paused: Vec<String>,
}

/// The transactions that this broker coordinates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionSample {
    /// The transactional ids.
    pub ids: usize,
    /// Requests for new ones that were refused because there were too many.
    pub refused_ids: u64,
    /// Transactions that have not ended, or whose end is not marked in all partitions.
    pub open: usize,
    /// The age of the oldest of them, or 0.
    pub oldest_ms: i64,
    /// Transactions that the coordinators of this broker have aborted because they took too long.
    pub timed_out: u64,
}

/// The committed offset of a group in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionLag {
    pub topic: String,
    pub partition: i32,
    pub committed: i64,
    /// High watermark minus `committed`. Zero if the committed offset is higher, which happens if records were lost.
    pub lag: i64,
}
