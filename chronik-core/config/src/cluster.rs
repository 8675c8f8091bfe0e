//! The configuration sections for clusters: the voters, and the connections between nodes.
//!
//! There are two planes, each with its own listener and transport: Raft (metadata, and requests to the controller) and
//! replication (records). So the transport of each can be chosen and measured separately.

use super::address::{AdvertisedAddress, ListenAddress};
use super::setting::{I32_MAX, Leaf, choice, section};
use super::units::{ByteSize, Millis};
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;

section! {
    /// Settings of a cluster. Without voters the broker runs alone and ignores them.
    pub struct Cluster {
        /// The nodes that vote on the metadata when the cluster is created, with their Raft addresses. The same on
        /// every node.
        voters: Voters = Voters(Vec::new());
        /// Certificates for the connections between nodes. Without them only loopback may be listened on.
        tls: Tls = Tls::default();
        /// Allows connections between machines without certificates. Everyone who reaches these ports can then read
        /// and change everything: use it on isolated networks only.
        unsafe_plaintext_beyond_loopback: bool = false;
        /// A broker is fenced if the controller receives no heartbeat from it for this time. Other brokers then lead
        /// its partitions.
        session_timeout_ms: Millis = Millis(1_500), 200..=600_000;
        /// A node with a new data directory replaces its previous data directory when that one has been silent for this
        /// time and nothing answers at its address. `chronik serve --replace` replaces it immediately.
        replace_after_ms: Millis = Millis::seconds(300), 1_000..=I32_MAX;
        /// How often a broker sends a heartbeat to the controller.
        heartbeat_ms: Millis = Millis(250), 20..=60_000;
        /// For how long a node must be active again before its partitions return to it. Raise it if clients need longer to
        /// reach a node that has started, for example because DNS caches still have its former address.
        leader_return_delay_ms: Millis = Millis::seconds(10), 0..=3_600_000;
        /// A node hands over its partitions if its writes and syncs take this much longer than those of its peers, and four
        /// times as long.
        slow_disk_ms: Millis = Millis(20), 1..=3_600_000;
        /// After an unclean stop, an election compares the logs of its candidates. It waits this long for those that
        /// do not answer. The partition has no leader meanwhile.
        log_comparison_timeout_ms: Millis = Millis::seconds(5), 1_000..=3_600_000;
        /// What the controller balances by itself. The configuration `chronik.rebalance` of all brokers takes precedence.
        rebalance: Rebalance = Rebalance::Leaders;
        /// How often the controller looks at the disks and the traffic of all nodes. The waiting times of the balancer are
        /// multiples of it.
        rebalance_interval_ms: Millis = Millis::seconds(30), 50..=3_600_000;
    }
}

choice! {
    /// What the controller balances by itself.
    pub enum Rebalance {
        /// Nothing.
        Off = "off",
        /// Leaders, by their traffic. Moves of replicas are only recommended in the log.
        Leaders = "leaders",
        /// Leaders, and replicas by racks and disks.
        Auto = "auto",
    }
}

section! {
    /// Certificates and keys as PEM files. A node's certificate names its id as the URI `urn:chronik:node:ID`;
    /// `chronik cluster certs` makes such.
    pub struct Tls {
        /// The node's certificate, with its intermediate certificates (PEM).
        cert: Option<PathBuf> = None;
        /// The private key of the node's certificate (PEM).
        key: Option<PathBuf> = None;
        /// The certificate authority that the nodes trust (PEM).
        ca: Option<PathBuf> = None;
        /// Also connects to nodes without certificates, and accepts them. Only while a running cluster changes to
        /// certificates: until it is false again, anyone can pose as a node.
        optional: bool = false;
    }
}

impl Tls {
    /// The three files, if TLS is configured.
    pub fn files(&self) -> Option<(&PathBuf, &PathBuf, &PathBuf)> {
        Some((self.cert.as_ref()?, self.key.as_ref()?, self.ca.as_ref()?))
    }
}

choice! {
    /// A transport between nodes.
    pub enum Transport {
        /// A connection per lane.
        Tcp = "tcp",
        /// A bidirectional stream of HTTP/2 per lane.
        Grpc = "grpc",
        /// A stream per lane of one connection; always encrypted.
        Quic = "quic",
    }
}

section! {
    /// The Raft plane: metadata, and requests to the controller.
    pub struct Raft {
        /// The address to listen on for metadata traffic.
        listen: ListenAddress = ListenAddress { host: "127.0.0.1".into(), port: 9093 };
        /// The address that other nodes connect to, if it differs from the one listened on.
        advertise: Option<AdvertisedAddress> = None;
        /// The transport for metadata traffic: "tcp", "grpc" or "quic". `chronik cluster transport` takes precedence.
        transport: Transport = Transport::Tcp;
        /// Whether a link whose transport fails may use another one. If false, it stays down until its transport works again.
        fallback: bool = true;
        /// The IP address of this machine that outgoing connections leave from. By default the operating system chooses it.
        local_address: Option<IpAddr> = None;
        /// Options of the transport "tcp".
        tcp: Tcp = Tcp::default();
        /// Options of the transport "grpc".
        grpc: Grpc = Grpc::default();
        /// Options of the transport "quic".
        quic: Quic = Quic::default();
        /// How often the Raft leader sends a heartbeat to the other nodes.
        heartbeat_ms: Millis = Millis(100), 10..=10_000;
        /// A voter starts an election if it hears nothing from a leader for this time, or up to twice this time.
        election_timeout_ms: Millis = Millis(1_000), 50..=60_000;
    }
}

section! {
    /// The replication plane: records from leaders to followers.
    pub struct Replication {
        /// The address to listen on for records from other nodes.
        listen: ListenAddress = ListenAddress { host: "127.0.0.1".into(), port: 9094 };
        /// The address that other nodes connect to, if it differs from the one listened on.
        advertise: Option<AdvertisedAddress> = None;
        /// The transport for records: "tcp", "grpc" or "quic". `chronik cluster transport` takes precedence.
        transport: Transport = Transport::Tcp;
        /// Whether a link whose transport fails may use another one. If false, it stays down until its transport works again.
        fallback: bool = true;
        /// The IP address of this machine that outgoing connections leave from. By default the operating system chooses it.
        local_address: Option<IpAddr> = None;
        /// Streams to each other node. Partitions are spread over them; one stream can use one core. If two nodes differ,
        /// the number of the one that dials applies. The default grows with `node.worker_threads`.
        lanes: u32 = 2, 1..=64;
        /// Memory for records that leaders have read for followers and not sent yet. A quarter is for followers that catch up. At
        /// the limit, leaders wait with further reads.
        memory_bytes: ByteSize = ByteSize::mib(128), ByteSize::MIB..=4096 * ByteSize::MIB;
        /// A replica leaves the in-sync set if it lacks records for this time.
        replica_lag_max_ms: Millis = Millis::seconds(10), 100..=I32_MAX;
        /// Options for topics with `chronik.replication.via=store`.
        store: ReplicationStore = ReplicationStore::default();
        /// Options of the transport "tcp".
        tcp: Tcp = Tcp::default();
        /// Options of the transport "grpc".
        grpc: Grpc = Grpc::default();
        /// Options of the transport "quic".
        quic: Quic = Quic::default();
    }
}

section! {
    /// Options of replication through the object store.
    pub struct ReplicationStore {
        /// How often a leader writes an object, unless it is full earlier. A shorter time lowers the latency, and costs more requests.
        interval_ms: Millis = Millis(250), 10..=500;
        /// Records use the links if all followers together would get less than this in an interval.
        bytes_min: ByteSize = ByteSize::kib(320), 0..=ByteSize::MIB * 8;
        /// Memory for records that wait for the store, for objects that are being written, and for those that are being read: a third
        /// for each. At the limit, records use the links.
        memory_bytes: ByteSize = ByteSize::mib(384), ByteSize::MIB..=ByteSize::GIB * 64;
    }
}

section! {
    /// Options of the transport "tcp".
    pub struct Tcp {
        /// The send buffer of each connection; 0 lets the operating system adapt it.
        send_buffer_bytes: ByteSize = ByteSize(0), 0..=ByteSize::GIB;
        /// The receive buffer of each connection; 0 lets the operating system adapt it.
        receive_buffer_bytes: ByteSize = ByteSize(0), 0..=ByteSize::GIB;
        /// The congestion control: "cubic", "new-reno" or "bbr". By default that of the operating system.
        congestion: Option<Congestion> = None;
    }
}

/// A voter of the metadata quorum, with its Raft address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    pub node: i32,
    pub address: ListenAddress,
}

impl FromStr for Voter {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (node, address) = text.trim().split_once('@').ok_or("there is no node id: write id@host:port")?;
        let node = node.parse().ok().filter(|node| *node >= 0).ok_or("the node id is not a number")?;
        let address: ListenAddress = address.parse().map_err(|why: super::NotAnAddress| why.to_string())?;
        if address.port == 0 {
            return Err("the port is not a number from 1 to 65535".into());
        }
        Ok(Self { node, address })
    }
}

impl fmt::Display for Voter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.node, self.address)
    }
}

/// A list of [`Voter`]s: an array of strings in a file, otherwise one string with commas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Voters(pub Vec<Voter>);

impl Leaf for Voters {
    const IS_LIST: bool = true;
    fn wanted() -> String {
        "a list like [\"1@host:9093\", \"2@host:9093\", \"3@host:9093\"]".into()
    }
    fn parse(text: &str) -> Result<Self, Option<String>> {
        Self::of_items(&Vec::from_iter(super::sasl::items(text)))
    }
    fn of_items(items: &[&str]) -> Result<Self, Option<String>> {
        let (mut voters, mut mistakes) = (Vec::new(), Vec::new());
        for one in items {
            match one.parse::<Voter>() {
                Ok(voter) => voters.push(voter),
                Err(why) => mistakes.push(format!("in {one:?} {why}")),
            }
        }
        let mistakes = mistakes.join(", and ");
        let refused = || Some(format!("must be {}, but {mistakes}", Self::wanted()));
        if mistakes.is_empty() { Ok(Self(voters)) } else { Err(refused()) }
    }
    fn json(&self) -> serde_json::Value {
        self.0.iter().map(ToString::to_string).collect()
    }
}

section! {
    /// Options of the transport "grpc".
    pub struct Grpc {
        /// What encodes and decodes gRPC's messages on this node: the library "tonic", or "direct", which copies less. Nodes
        /// with different codecs work together.
        codec: GrpcCodec = GrpcCodec::Tonic;
        /// Bytes that may be in flight on one lane. HTTP/2's default of 64 KiB would stall on every round trip.
        stream_window_bytes: ByteSize = ByteSize::mib(16), ByteSize::KIB * 64..=ByteSize::GIB;
        /// Bytes that may be in flight on all lanes of a connection.
        connection_window_bytes: ByteSize = ByteSize::mib(32), ByteSize::KIB * 64..=ByteSize::GIB;
        /// The largest HTTP/2 frame. Fewer, larger frames cost less.
        frame_bytes: ByteSize = ByteSize::mib(1), ByteSize::KIB * 16..=(ByteSize::MIB * 16) - 1;
        /// The congestion control: "cubic", "new-reno" or "bbr". By default that of the operating system.
        congestion: Option<Congestion> = None;
    }
}

choice! {
    /// An implementation of gRPC's calls and messages.
    #[non_exhaustive]
    pub enum GrpcCodec {
        Tonic = "tonic",
        Direct = "direct",
    }
}

choice! {
    /// An algorithm for congestion control.
    pub enum Congestion {
        Cubic = "cubic",
        NewReno = "new-reno",
        Bbr = "bbr",
    }
}

section! {
    /// Options of the transport "quic".
    pub struct Quic {
        /// The maximum datagram size. A connection starts with the size of its network interface, and grows it if the
        /// path allows. Segmentation offload needs ten datagrams to fit into 64 KiB.
        mtu_bytes: u32 = 6_000, 1_200..=6_500;
        /// Lets the operating system split large buffers into datagrams. Without it, each datagram costs a system
        /// call.
        segmentation_offload: bool = true;
        /// The congestion control: "cubic", "new-reno" or "bbr". QUIC's "bbr" is experimental: it is faster on a path that loses packets at
        /// random, but overloads a bottleneck.
        congestion: Congestion = Congestion::Cubic;
        /// Bytes that may be in flight on one lane.
        stream_window_bytes: ByteSize = ByteSize::mib(16), ByteSize::KIB * 64..=ByteSize::GIB;
        /// Bytes that may be in flight on all lanes of a connection.
        connection_window_bytes: ByteSize = ByteSize::mib(64), ByteSize::KIB * 64..=ByteSize::GIB;
        /// The round-trip time that is assumed before the first measurement.
        initial_rtt_ms: Millis = Millis(2), 1..=10_000;
        /// The send buffer and the receive buffer of the socket, each.
        socket_buffer_bytes: ByteSize = ByteSize::mib(8), ByteSize::KIB * 64..=ByteSize::GIB;
    }
}
