//! The sections and keys of the configuration. The documentation of each limit contains its reason.

use super::address::{AdvertisedAddress, ListenAddress};
use super::audit::Audit;
use super::authorization::Authorization;
use super::cluster::{Cluster, Raft, Replication};
use super::console::Console;
use super::consumer_groups::ConsumerGroups;
use super::delegation_tokens::DelegationTokens;
use super::http::Http;
use super::registry::Registry;
use super::remote::Remote;
use super::sasl::{Names, Sasl};
use super::setting::{I32_MAX, I64_MAX, choice, section};
use super::share_groups::{ShareGroups, StreamsGroups};
use super::storage::Storage;
use super::tls::{HostCertificate, ServerTls};
use super::topics_at_start::TopicsAtStart;
use super::units::{ByteSize, Millis, Minutes};
use std::path::PathBuf;

section! {
    /// The configuration of a broker.
    pub struct Config {
        /// The identity of this broker, and its data directory.
        node: Node = Node::default();
        /// The listeners for Kafka clients.
        kafka: Kafka = Kafka::default();
        /// Health and metrics over HTTP.
        admin: Admin = Admin::default();
        /// The schema registry.
        registry: Registry = Registry::default();
        /// Writing and reading records over HTTP.
        http: Http = Http::default();
        /// A cluster of several nodes.
        cluster: Cluster = Cluster::default();
        /// The connections between nodes for metadata.
        raft: Raft = Raft::default();
        /// The connections between nodes for records.
        replication: Replication = Replication::default();
        /// The storage engines.
        storage: Storage = Storage::default();
        /// Tiered storage.
        remote: Remote = Remote::default();
        /// Topics: automatic creation, and the defaults of topic configurations.
        topics: Topics = Topics::default();
        /// Consumer groups and their offsets.
        groups: Groups = Groups::default();
        /// Transactions.
        transactions: Transactions = Transactions::default();
        /// What clients may do.
        authorization: Authorization = Authorization::default();
        /// Delegation tokens.
        delegation_tokens: DelegationTokens = DelegationTokens::default();
        /// The web page with personal logins.
        console: Console = Console::default();
        /// The limits of what clients can use.
        limits: Limits = Limits::default();
        /// The audit log.
        audit: Audit = Audit::default();
        /// The log that the broker writes to standard error.
        log: Log = Log::default();
    }
}

section! {
    /// The identity of this broker, and its data directory.
    pub struct Node {
        /// The broker's id, unique in its cluster.
        id: i32 = 1, 0..=I32_MAX;
        /// The directory for all data, except the logs on `storage.disks`. It is created at the first start.
        data_dir: PathBuf = PathBuf::from("./chronik-data");
        /// The rack or zone of the machine. Replicas are spread over racks, and consumers read from a replica in
        /// their own rack (KIP-392).
        rack: Option<String> = None;
        /// The number of threads that serve requests; 0 means one per processor, or as many as the processor limit of a
        /// container allows. Use fewer if several brokers share a machine.
        worker_threads: u32 = 0, 0..=1024;
    }
}

section! {
    /// The listeners for Kafka clients: `listen` and `advertise`, or a list of `[[kafka.listeners]]`.
    pub struct Kafka {
        /// The address to listen on. Port 0 takes a free port.
        listen: ListenAddress = ListenAddress { host: "127.0.0.1".into(), port: 9092 };
        /// The address that clients connect to, if it differs from the one listened on.
        advertise: Option<AdvertisedAddress> = None;
        /// TLS for clients.
        tls: ServerTls = ServerTls::default();
        /// SASL for clients.
        sasl: Sasl = Sasl::default();
        /// The name of the listener at `listen`. With a name, it exists in addition to `[[kafka.listeners]]`.
        name: Option<String> = None;
        /// A second listener with the same TLS and SASL.
        external: External = External::default();
        /// Several listeners, each with its own advertised address, instead of the keys above.
        listeners: Vec<Listener> = Vec::new();
    }
}

section! {
    /// The listener "external", for clients that reach the broker at another address.
    pub struct External {
        /// The address of a second listener, "external". It has the settings of `kafka.tls` and `kafka.sasl`.
        listen: Option<ListenAddress> = None;
        /// The address that this listener's clients connect to, if it differs from the one listened on.
        advertise: Option<AdvertisedAddress> = None;
        /// A certificate instead of those in `kafka.tls`.
        tls: HostCertificate = HostCertificate::default();
    }
}

section! {
    /// One of several listeners. Clients get the addresses of the listener that they connect to.
    pub struct Listener {
        /// The listener's name, for logs and metrics.
        name: String = String::new();
        /// The address to listen on. Port 0 takes a free port.
        listen: ListenAddress = ListenAddress { host: String::new(), port: 0 };
        /// The address that this listener's clients connect to, if it differs from the one listened on.
        advertise: Option<AdvertisedAddress> = None;
        /// TLS for the clients of this listener.
        tls: ServerTls = ServerTls::default();
        /// SASL for the clients of this listener.
        sasl: Sasl = Sasl::default();
        /// The maximum number of connections to this listener, in addition to `limits.connections`. It leaves slots for
        /// the clients of other listeners.
        connections: u32 = 1_000_000, 1..=1_000_000;
        /// New connections to this listener per second. Further ones wait. Default: no limit.
        connections_per_second: i32 = i32::MAX, 1..=I32_MAX;
    }
}

impl Listener {
    /// Whether it has neither TLS nor SASL.
    pub fn is_plain(&self) -> bool {
        !self.tls.is_on() && !self.sasl.is_on()
    }
}

choice! {
    /// Who can see records on the web page of the admin endpoint.
    pub enum AdminRecords {
        /// Browsers on the same machine that have the key.
        Local = "local",
        /// Everyone who can connect to the endpoint.
        All = "all",
        /// Nobody.
        Off = "off",
    }
}

section! {
    /// Health, metrics and a web page over HTTP. Without a token, client certificates or authorization, everyone who can
    /// connect may use it, so the default address is on loopback.
    pub struct Admin {
        /// Whether the broker serves `/healthz`, `/readyz`, `/metrics`, `/cluster`, and a web page at `/`.
        enabled: bool = true;
        /// The address to listen on. Port 0 takes a free port.
        listen: ListenAddress = ListenAddress { host: "127.0.0.1".into(), port: 9644 };
        /// Further host names under which the page and `/cluster` answer, for example that of a proxy.
        hosts: Names = Names::default();
        /// The maximum number of connections. The endpoint is for a scraper, probes and operators.
        connections: u32 = 64, 1..=I32_MAX;
        /// Who sees records on the web page: "local" (browsers on this machine, through the link printed at the
        /// start), "all" (whoever can connect) or "off". With authorization, they also need the token, the key, or a
        /// certificate whose user may read the topic.
        records: AdminRecords = AdminRecords::Local;
        /// A file with a token for all routes, one per line. Clients send `Authorization: Bearer TOKEN`; browsers ask for
        /// it as a password. `/healthz` and `/readyz` are always open.
        token_file: Option<PathBuf> = None;
        /// A file with a token for `/metrics` only.
        metrics_token_file: Option<PathBuf> = None;
        /// Whether `/metrics` needs no token, also for its series with names of topics and groups.
        open_metrics: bool = false;
        /// TLS for this endpoint. With `client_auth`, a valid certificate gives access to all routes, as the token does.
        tls: ServerTls = ServerTls::default();
    }
}

choice! {
    /// When a record counts as committed.
    pub enum Durability {
        /// When every in-sync replica has synced it, so that it survives a power cut.
        Fsync = "fsync",
        /// When every in-sync replica has written it, as in Kafka. On a single node: when the operating system has it,
        /// so that it survives a crash of the process, but not a power cut.
        Replicated = "replicated",
    }
}

choice! {
    /// The compression of stored batches.
    pub enum Compression {
        /// The codec of the producer.
        Producer = "producer",
        Uncompressed = "uncompressed",
        Gzip = "gzip",
        Snappy = "snappy",
        Lz4 = "lz4",
        Zstd = "zstd",
    }
}

choice! {
    /// The clock that sets the timestamps of records.
    pub enum TimestampType {
        /// The producer's.
        CreateTime = "CreateTime",
        /// The broker's, when it appends.
        LogAppendTime = "LogAppendTime",
    }
}

choice! {
    /// What happens to old records.
    pub enum CleanupPolicy {
        /// They are deleted by age and size.
        Delete = "delete",
        /// The last record of each key is kept.
        Compact = "compact",
        /// Both.
        CompactDelete = "compact,delete",
    }
}

section! {
    /// Topics: automatic creation, and the defaults of topic configurations.
    pub struct Topics {
        /// Whether a topic that a client asks for is created if it does not exist.
        auto_create: bool = true;
        /// `delete.topic.enable`: whether topics can be deleted. Give all nodes the same value.
        allow_delete: bool = true;
        /// Topics that each start creates if they do not exist, before it serves clients:
        /// `NAME[:PARTITIONS[:REPLICAS]][:POLICY]`, with a value of `cleanup.policy`. Existing topics stay as they are.
        create: TopicsAtStart = TopicsAtStart::default();
        /// Partitions of a topic if its creator does not specify them.
        default_partitions: i32 = 1, 1..=100_000;
        /// Replicas of a topic if its creator does not specify them. If not set: three, or one for each node of a smaller
        /// cluster. `chronik topic replicas --all` takes precedence.
        default_replication_factor: Option<i32> = None, 1..=I32_MAX;
        /// `min.insync.replicas`: with fewer in-sync replicas, `acks=all` is refused. If not set: 2 for a partition with three or
        /// more replicas, and else 1. Give all nodes the same value.
        min_insync_replicas: Option<i32> = None, 1..=I32_MAX;
        /// When a record counts as committed: "fsync" (survives a power cut) or "replicated" (what Kafka does).
        durability: Durability = Durability::Fsync;
        /// `cleanup.policy`: what happens to old records: they are deleted by age and size ("delete"), or the last record of
        /// each key is kept ("compact").
        cleanup_policy: CleanupPolicy = CleanupPolicy::Delete;
        /// `compression.type`: how the broker stores batches. "producer" keeps the producer's codec.
        compression_type: Compression = Compression::Producer;
        /// `max.message.bytes`: the largest batch. Kafka's default.
        max_message_bytes: ByteSize = ByteSize(1_048_588), 64..=I32_MAX;
        /// `message.timestamp.type`: whose clock sets a record's timestamp, the producer's ("CreateTime") or the
        /// broker's ("LogAppendTime").
        message_timestamp_type: TimestampType = TimestampType::CreateTime;
        /// `message.timestamp.before.max.ms`: how far a record's timestamp may lie in the past. Kafka's default: no
        /// limit.
        message_timestamp_before_max_ms: Millis = Millis(I64_MAX), 0..=I64_MAX;
        /// `message.timestamp.after.max.ms`: how far a record's timestamp may lie in the future. Kafka's default.
        message_timestamp_after_max_ms: Millis = Millis::hours(1), 0..=I64_MAX;
        /// `retention.ms`: the age at which records are deleted; −1 keeps them. Kafka's default.
        retention_ms: Millis = Millis::hours(168), -1..=I64_MAX;
        /// `retention.bytes`: the size of a partition above which its oldest records are deleted; −1 means no limit.
        retention_bytes: ByteSize = ByteSize(-1), -1..=I64_MAX;
        /// `segment.bytes`: the size at which a log begins a new segment. Kafka's default.
        segment_bytes: ByteSize = ByteSize::gib(1), ByteSize::KIB..=I32_MAX;
        /// `segment.ms`: the age at which a log begins a new segment. Kafka's default.
        segment_ms: Millis = Millis::hours(168), 1..=I64_MAX;
        /// `chronik.undo.ms`: for how long a deleted topic, or records that a lower retention has removed, can be restored.
        /// With 0, both are erased at once.
        undo_ms: Millis = Millis::hours(24), 0..=I64_MAX;
        /// How often the broker looks for records to delete. Kafka's default.
        retention_check_interval_ms: Millis = Millis::minutes(5), 1..=I64_MAX;
    }
}

section! {
    /// Consumer groups and their offsets.
    pub struct Groups {
        /// How long the first rebalance of an empty group waits for more members. Kafka's default.
        initial_rebalance_delay_ms: Millis = Millis::seconds(3), 0..=I32_MAX;
        /// The shortest session timeout that a member may request. Shorter ones cause a rebalance at every pause.
        /// Kafka's default.
        min_session_timeout_ms: Millis = Millis::seconds(6), 1..=I32_MAX;
        /// The longest session timeout that a member may request. A dead member keeps its partitions for this time.
        /// Kafka's default.
        max_session_timeout_ms: Millis = Millis::minutes(30), 1..=I32_MAX;
        /// Members of a group. Kafka's default: no limit.
        max_size: i32 = i32::MAX, 1..=I32_MAX;
        /// The maximum number of groups with members or committed offsets on one broker. Each uses memory until its offsets expire.
        max_groups: u32 = 100_000, 1..=I32_MAX;
        /// How long the offsets of a group without members are kept. Kafka's default.
        offsets_retention_minutes: Minutes = Minutes(10_080), 1..=I32_MAX;
        /// How often the broker looks for expired offsets. Kafka's default.
        offsets_retention_check_interval_ms: Millis = Millis::minutes(10), 1..=I64_MAX;
        /// Partitions of `__consumer_offsets`, fixed when the topic is created. Kafka's default.
        offsets_partitions: i32 = 50, 1..=10_000;
        /// Replicas of `__consumer_offsets`, at most one per node of the cluster. Groups have no coordinator until
        /// enough brokers are registered. A topic that has fewer replicas gets more. Kafka's default.
        offsets_replication_factor: i32 = 3, 1..=1_000;
        /// The segment size of `__consumer_offsets`. Smaller segments are recovered sooner. Less than 1 MiB counts as 1 MiB.
        /// Kafka's default.
        offsets_segment_bytes: ByteSize = ByteSize::mib(100), ByteSize::KIB..=I32_MAX;
        /// The longest text that a client may commit with an offset. Kafka's default.
        offset_metadata_bytes: ByteSize = ByteSize::kib(4), 0..=I32_MAX;
        /// Consumer groups of the new protocol.
        consumer: ConsumerGroups = ConsumerGroups::default();
        /// Share groups.
        share: ShareGroups = ShareGroups::default();
        /// Streams groups.
        streams: StreamsGroups = StreamsGroups::default();
    }
}

section! {
    /// Transactions.
    pub struct Transactions {
        /// The longest time-out that a producer may request for its transactions. Consumers of committed records wait for
        /// a transaction whose producer has failed until it times out. Kafka's default.
        max_timeout_ms: Millis = Millis::minutes(15), 1..=I32_MAX;
        /// How long a transactional id without transactions is remembered. Kafka's default.
        id_expiration_ms: Millis = Millis::hours(168), 1..=I32_MAX;
        /// The maximum number of transactional ids that a broker coordinates. Each uses memory until it expires. At the
        /// limit, producers with new ids wait.
        max_ids: u32 = 100_000, 1..=I32_MAX;
        /// Partitions of `__transaction_state`, fixed when the topic is created. Kafka's default.
        state_partitions: i32 = 50, 1..=10_000;
        /// Replicas of `__transaction_state`, at most one per node of the cluster. Transactions have no coordinator until
        /// enough brokers are registered. A topic that has fewer replicas gets more. Kafka's default.
        state_replication_factor: i32 = 3, 1..=1_000;
        /// `min.insync.replicas` of `__transaction_state`, set when the topic is created. Kafka's default.
        state_min_insync_replicas: i32 = 2, 1..=1_000;
        /// The segment size of `__transaction_state`. Smaller segments are recovered sooner. Less than 1 MiB counts as 1 MiB.
        /// Kafka's default.
        state_segment_bytes: ByteSize = ByteSize::mib(100), ByteSize::KIB..=I32_MAX;
    }
}

section! {
    /// The limits of what clients can use. At a limit, the broker stops reading or returns an error.
    pub struct Limits {
        /// The maximum number of Kafka connections. Each uses a file descriptor and about 10 KiB. Further ones are
        /// closed at once.
        connections: u32 = 10_000, 1..=1_000_000;
        /// The maximum number of connections from one address: half of all, so that one machine cannot lock out the
        /// others.
        connections_per_ip: u32 = 5_000, 1..=1_000_000;
        /// The maximum number of connections of one user, by login or certificate. Others are not counted. Default: no
        /// limit.
        connections_per_user: u32 = 1_000_000, 1..=1_000_000;
        /// New connections per second. Further ones wait. Kafka's default: no limit.
        connections_per_second: i32 = i32::MAX, 1..=I32_MAX;
        /// The maximum number of connections whose clients have not authenticated yet. Beyond it, the slowest one is
        /// closed.
        unauthenticated_connections: u32 = 2_000, 1..=1_000_000;
        /// The time in which a client must authenticate with SASL.
        authentication_ms: Millis = Millis::seconds(30), 100..=600_000;
        /// The largest request. Kafka's default.
        request_bytes: ByteSize = ByteSize::mib(100), ByteSize::KIB..=I32_MAX;
        /// Memory for the requests and responses of all connections. At this limit the broker stops reading from
        /// sockets. The default is at most a quarter of the available memory.
        memory_bytes: ByteSize = ByteSize::mib(256), ByteSize::MIB..=ByteSize::GIB << 10;
        /// Requests of one connection that may wait for their responses: enough for pipelined produce requests to
        /// share a sync, few enough to slow down a client that sends too much.
        pending_requests_per_connection: u32 = 64, 1..=10_000;
        /// The size of those requests together. A larger request is served alone.
        pending_bytes_per_connection: ByteSize = ByteSize::mib(16), ByteSize::KIB..=I32_MAX;
        /// A connection is closed if it sends nothing for this time. Kafka's default.
        connection_idle_ms: Millis = Millis::minutes(10), 1_000..=I64_MAX;
        /// The time in which a request must arrive completely, in addition to what `receive_bytes_per_second` allows
        /// for its size. It frees the memory of clients that stop in the middle.
        partial_request_ms: Millis = Millis::seconds(10), 100..=I64_MAX;
        /// The slowest rate at which a request may arrive.
        receive_bytes_per_second: ByteSize = ByteSize::kib(16), 1..=ByteSize::GIB;
        /// A client is disconnected if it reads nothing of its response for this time.
        stalled_send_ms: Millis = Millis::seconds(60), 100..=I64_MAX;
        /// The maximum number of partitions in one request. Kafka's default.
        request_partitions: u32 = 2_000, 1..=I32_MAX;
        /// The maximum size of one fetch response. Kafka's default.
        fetch_bytes: ByteSize = ByteSize::mib(55), ByteSize::KIB..=I32_MAX;
        /// The longest time that a fetch may wait for data.
        fetch_wait_ms: Millis = Millis::minutes(5), 0..=I32_MAX;
        /// The maximum number of fetch sessions (KIP-227). Each remembers its partitions. Kafka's default.
        fetch_sessions: u32 = 1_000, 0..=1_000_000;
        /// The maximum number of partitions in all fetch sessions; about 100 bytes each.
        fetch_session_partitions: u32 = 500_000, 0..=100_000_000;
        /// The maximum number of partitions of all topics. Each uses memory, and a file descriptor once it is
        /// written to: see the manual's page on sizes. 0: 5,000 for each node, and at least 20,000.
        partitions: u32 = 0, 0..=10_000_000;
        /// An idempotent producer is forgotten if it writes nothing for this time. Kafka's default.
        producer_id_expiration_ms: Millis = Millis::hours(24), 1..=I32_MAX;
        /// The maximum number of idempotent producers that a partition remembers. Beyond it, the one that was silent
        /// longest is forgotten.
        producers_per_partition: u32 = 10_000, 1..=10_000_000;
        /// Memory for the idempotent producers of all replicas: 512 bytes for each producer in each partition. Near the limit,
        /// producers are forgotten after 15 idle minutes. At the limit, producers that are new to a partition must retry.
        producers_memory_bytes: ByteSize = ByteSize::mib(512), ByteSize::MIB..=i64::MAX;
        /// The maximum decompressed size of a batch that the broker must hold in memory: to store it with another
        /// codec, or to look up a timestamp in it. Checking a batch needs no such memory.
        inflated_batch_bytes: ByteSize = ByteSize::mib(128), ByteSize::KIB..=I32_MAX;
        /// Memory for the keys of the log that is being compacted, 20 bytes each. A log with more keys is compacted in
        /// several passes. Kafka's default.
        compaction_memory_bytes: ByteSize = ByteSize::mib(128), ByteSize::MIB..=ByteSize::GIB << 10;
        /// How much compaction reads and writes per second; −1 means no limit. Kafka's default.
        compaction_bytes_per_second: ByteSize = ByteSize(-1), -1..=I64_MAX;
        /// How long a clean stop waits for requests in progress before it closes their connections.
        shutdown_ms: Millis = Millis::seconds(5), 0..=600_000;
    }
}

impl Limits {
    /// The partitions that a cluster of any size may have, and those that a larger one may have for each node.
    #[doc(hidden)]
    pub fn partitions_and_per_node(&self) -> (u32, u32) {
        /// A node with this many replicas needs about 300 MB.
        const AT_LEAST: u32 = 20_000;
        /// With three replicas, each node then has fewer than that.
        const PER_NODE: u32 = 5_000;
        if self.partitions == 0 { (AT_LEAST, PER_NODE) } else { (self.partitions, 0) }
    }
}

choice! {
    /// The format of log lines.
    pub enum LogFormat {
        /// For people.
        Human = "human",
        /// One JSON object a line.
        Json = "json",
    }
}

section! {
    /// The log that the broker writes to standard error.
    pub struct Log {
        /// The format of log lines: "human" or "json".
        format: LogFormat = LogFormat::Human;
        /// "error", "warn", "info", "debug", "trace", or directives like "info,chronik_api::groups=debug".
        level: String = "info".into();
    }
}
