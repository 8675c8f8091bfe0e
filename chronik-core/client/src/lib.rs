//! A small Kafka client for the tools: blocking, with one request at a time, and optimized for correctness.
//!
//! - [`connection`]: one connection to a broker, with its [`stream`] and login ([`sasl`]).
//! - [`security`]: how to encrypt connections and log in.
//! - [`groups`], [`offsets`], [`shares`]: the members and the offsets of groups. [`partitioner`]: the partitions of keys.
//! - [`operations`]: the commands and reports for which Kafka has no API.
//! - [`compression`], [`scram`]: what clients and the broker both compute.
//!
//! It first requests each broker's versions (KIP-35), learns the leaders from metadata, sends each request to the right
//! broker, and retries retriable errors until its timeout. All waits are limited.

pub mod compression;
mod connection;
pub mod groups;
pub mod offsets;
pub mod operations;
pub mod partitioner;
mod sasl;
pub mod scram;
pub mod security;
pub mod shares;
mod stream;

pub use stream::{InProcess, TlsClient, connect_tls};

use connection::Connection;
use security::Security;

use chronik_core::time::Timestamp;
use chronik_proto_kafka::api::api_versions::ApiVersionsRequest;
use chronik_proto_kafka::api::find_coordinator::FindCoordinatorRequest;
use chronik_proto_kafka::api::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use chronik_proto_kafka::api::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseTopic,
};
use chronik_proto_kafka::api::produce::ProduceRequest;
use chronik_proto_kafka::{ErrorCode, Request, Str};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use stream::Stream;

/// The pause before a retry.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Special timestamps of ListOffsets for the ends of a log.
pub const LATEST: i64 = -1;
pub const EARLIEST: i64 = -2;

/// The name of the listener at which a voter is reached by the other voters.
pub const RAFT: &str = "RAFT";

/// Milliseconds since 1970, or zero if the clock is set to an earlier time.
pub fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("cannot connect to {address}: {why}")]
    Unreachable { address: String, why: io::Error },
    /// The advertised address of a node does not answer.
    #[error(
        "cannot connect to {address}, where the broker at {bootstrap} says that node {node} is: {why}\n  \
         Check what that broker advertises (kafka.advertise)."
    )]
    UnreachableNode { bootstrap: String, node: i32, address: String, why: io::Error },
    /// The metadata does not list the node, so the request was not sent.
    #[error("node {node} is down or does not exist: `chronik cluster status` shows the nodes")]
    NodeDown { node: i32 },
    #[error("{address} closed the connection during {api}{}", at_once(api))]
    Closed { address: String, api: &'static str },
    #[error("{address} did not answer {api} in time")]
    TimedOut { address: String, api: &'static str },
    #[error("reading {api} from {address} failed: {why}")]
    Broken { address: String, api: &'static str, why: io::Error },
    #[error("{address} sent an invalid {api} response: {why}\n  Is a Kafka broker listening there, without TLS?")]
    InvalidResponse { address: String, api: &'static str, why: String },
    #[error("the broker at {address} does not serve {api}")]
    NotServed { address: String, api: &'static str },
    #[error("{address} supports versions {theirs} of {api}, but this tool supports {ours}")]
    NoCommonVersion { address: String, api: &'static str, theirs: String, ours: String },
    #[error(
        "{address} uses TLS, and this command does not: add --ca FILE with the certificate of its authority, or --tls"
    )]
    NeedsTls { address: String },
    #[error("{address} closed the connection. It may expect a login: add --user NAME and --password-file FILE")]
    NeedsLogin { address: String },
    #[error("a secure connection to {address} failed: {why}")]
    Tls { address: String, why: String },
    #[error("{address} refused the login of {user}: {why}")]
    Login { address: String, user: String, why: String },
    /// The listener does not offer the mechanism.
    #[error(
        "{address} does not offer {mechanism}. It offers {}: choose one with --mechanism",
        if offered.is_empty() { "no login: leave out --user".to_owned() } else { offered.join(", ") }
    )]
    Mechanism { address: String, mechanism: &'static str, offered: Vec<String> },
    /// The settings for security cannot be used.
    #[error("{0}")]
    Security(String),
    /// An error code from the broker.
    #[error("{doing}: {code}{}", explain(*code, message.as_deref()))]
    Refused { doing: String, code: ErrorCode, message: Option<String> },
}

/// A hint for connections that were closed at the first request.
fn at_once(api: &str) -> &'static str {
    if api == ApiVersionsRequest::NAME {
        "\n  Perhaps the listener uses TLS: then add --ca FILE, or --tls."
    } else {
        ""
    }
}

/// The broker's message, and a hint for known errors.
fn explain(code: ErrorCode, message: Option<&str>) -> String {
    let hint = match code {
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
            "`chronik topic list` shows all topics, `chronik topic create` creates one."
        }
        ErrorCode::TOPIC_ALREADY_EXISTS => {
            "`chronik topic describe` shows it; with --if-not-exists, an existing topic is no error."
        }
        ErrorCode::MESSAGE_TOO_LARGE => "The topic's max.message.bytes bounds a batch.",
        ErrorCode::INVALID_TOPIC_EXCEPTION => "A name has 1 to 249 of the characters a-z A-Z 0-9 . _ -",
        ErrorCode::INVALID_REPLICATION_FACTOR => "Ask for at most one replica per node, or leave it to the broker.",
        ErrorCode::GROUP_ID_NOT_FOUND => "`chronik group list` shows all groups.",
        ErrorCode::TRANSACTIONAL_ID_NOT_FOUND => "`chronik transaction list` shows all transactional ids.",
        ErrorCode::REBALANCE_IN_PROGRESS => "The group is rebalancing; try again in a moment.",
        ErrorCode::NOT_ENOUGH_REPLICAS => "Fewer replicas are in sync than the topic's min.insync.replicas.",
        ErrorCode::KAFKA_STORAGE_ERROR => {
            "The leader of the partition cannot use its files. The messages that it writes to standard error say why."
        }
        ErrorCode::SECURITY_DISABLED => "Every client may do everything, unless authorization.enabled is true.",
        _ => "",
    };
    let message = message.filter(|message| !message.is_empty()).map(|message| format!(": {message}"));
    let hint = if hint.is_empty() { String::new() } else { format!("\n  {hint}") };
    printable(&message.unwrap_or_default()) + &hint
}

/// Escapes control characters, so that text from the network cannot control the terminal.
pub fn printable(text: &str) -> String {
    text.chars().flat_map(|c| if c.is_control() { c.escape_default().collect() } else { vec![c] }).collect()
}

/// Converts an error code to a result.
pub fn check(code: i16, message: Option<&Str>, doing: impl FnOnce() -> String) -> Result<(), ClientError> {
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(()),
        code => Err(ClientError::Refused { doing: doing(), code, message: message.map(|text| text.to_string()) }),
    }
}

impl ClientError {
    /// A condition that the client waits for does not hold yet.
    pub fn not_yet(doing: &str) -> Self {
        Self::Refused { doing: doing.into(), code: ErrorCode::LEADER_NOT_AVAILABLE, message: None }
    }

    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether another attempt may succeed, at this broker or at another one.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Refused { code, .. } => code.is_retriable(),
            Self::Unreachable { .. } | Self::UnreachableNode { .. } | Self::NodeDown { .. } => true,
            Self::Closed { .. } | Self::TimedOut { .. } | Self::Broken { .. } => true,
            _ => false,
        }
    }
}

/// The destination of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum To {
    /// Any broker.
    Any,
    /// A node: the partition's leader, the group's coordinator, or the controller.
    Node(i32),
}

/// Partitions, each with its offset, or why there is none.
type FoundOffsets = Vec<(i32, Result<i64, ClientError>)>;

/// A client for a cluster.
pub struct Client {
    bootstrap: Vec<String>,
    timeout: Duration,
    security: Security,
    /// A request was answered, so the brokers accept this client.
    is_accepted: bool,
    /// All requests go to the first broker, whatever their destination.
    is_of_one_broker: bool,
    /// The addresses of the nodes from the metadata.
    nodes: BTreeMap<i32, String>,
    connections: BTreeMap<String, Connection>,
    /// The bootstrap address that answered.
    bootstrapped_at: String,
    /// What this client reads, also when it asks for the end of a partition.
    pub isolation: Isolation,
}

/// Kafka's isolation levels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    #[default]
    ReadUncommitted = 0,
    /// Up to the first open transaction, without the records of aborted ones.
    ReadCommitted = 1,
}

impl Client {
    /// Connects to the first address that answers, in plain text. The addresses are separated by commas.
    pub fn connect(bootstrap: &str, timeout: Duration) -> Result<Self, ClientError> {
        Self::connect_with(bootstrap, timeout, Security::default())
    }

    /// Like [`Client::connect`], with encryption and a login.
    pub fn connect_with(bootstrap: &str, timeout: Duration, security: Security) -> Result<Self, ClientError> {
        let addresses = bootstrap.split(',').map(str::trim).filter(|address| !address.is_empty());
        let mut client = Self {
            bootstrap: addresses.map(str::to_owned).collect(),
            timeout,
            security,
            is_accepted: false,
            is_of_one_broker: false,
            nodes: BTreeMap::new(),
            connections: BTreeMap::new(),
            bootstrapped_at: String::new(),
            isolation: Isolation::default(),
        };
        client.connect_to_bootstrap()?;
        Ok(client)
    }

    /// A client whose requests all go to this address, also if the broker advertises another one.
    pub fn of_broker(address: &str, timeout: Duration) -> Result<Self, ClientError> {
        Ok(Self { is_of_one_broker: true, ..Self::connect(address, timeout)? })
    }

    /// A client for one node of the cluster that this process belongs to. All requests go to this node.
    pub fn of_node(node: impl InProcess + 'static) -> Result<Self, ClientError> {
        let (address, timeout) = (format!("node {}", node.node()), node.timeout());
        let security = Security::default();
        let connection = Connection::begin(&address, Stream::Node(Box::new(node)), timeout, &security)?;
        Ok(Self {
            bootstrap: Vec::new(),
            timeout,
            security,
            is_accepted: false,
            is_of_one_broker: true,
            nodes: BTreeMap::new(),
            connections: BTreeMap::from([(address.clone(), connection)]),
            bootstrapped_at: address,
            isolation: Isolation::default(),
        })
    }

    fn connect_to_bootstrap(&mut self) -> Result<(), ClientError> {
        let mut failed = None;
        // If no address answers any more, the other nodes of the cluster may.
        let others = self.nodes.values().filter(|_| !self.bootstrap.is_empty());
        for address in self.bootstrap.iter().chain(others) {
            match Connection::open(address, self.timeout, &self.security) {
                Ok(connection) => {
                    self.bootstrapped_at.clone_from(address);
                    self.connections.insert(address.clone(), connection);
                    return Ok(());
                }
                Err(why) => failed = Some(why),
            }
        }
        Err(failed.unwrap_or_else(|| ClientError::Unreachable {
            address: self.bootstrap.join(","),
            why: io::Error::new(io::ErrorKind::InvalidInput, "no address is given"),
        }))
    }

    /// The address of a node. No other broker answers in its place, since some responses describe the broker itself.
    fn address_of(&mut self, node: i32) -> Result<String, ClientError> {
        if !self.nodes.contains_key(&node) {
            self.metadata(Some(&[]), false)?;
        }
        self.nodes.get(&node).cloned().ok_or(ClientError::NodeDown { node })
    }

    fn connection(&mut self, to: To) -> Result<&mut Connection, ClientError> {
        let address = match to {
            To::Node(node) if !self.is_of_one_broker => self.address_of(node)?,
            _ => self.bootstrapped_at.clone(),
        };
        if !self.connections.contains_key(&address) {
            let opened = if to == To::Any {
                self.connect_to_bootstrap().map(|()| None)
            } else {
                Connection::open(&address, self.timeout, &self.security).map(Some)
            };
            match (opened, to) {
                (Ok(Some(connection)), _) => drop(self.connections.insert(address.clone(), connection)),
                (Ok(None), _) => return self.connection_at(&self.bootstrapped_at.clone()),
                (Err(ClientError::Unreachable { address, why }), To::Node(node)) => {
                    return Err(ClientError::UnreachableNode {
                        bootstrap: self.bootstrapped_at.clone(),
                        node,
                        address,
                        why,
                    });
                }
                (Err(why), _) => return Err(why),
            }
        }
        self.connection_at(&address)
    }

    fn connection_at(&mut self, address: &str) -> Result<&mut Connection, ClientError> {
        self.connections.get_mut(address).ok_or_else(|| ClientError::Unreachable {
            address: address.to_owned(),
            why: io::ErrorKind::NotConnected.into(),
        })
    }

    /// Sends a request in the latest common version.
    pub fn ask<R: Request>(&mut self, to: To, request: &R) -> Result<R::Response, ClientError> {
        self.ask_waiting(to, request, i16::MAX, Duration::ZERO)
    }

    /// Sends a request in a version up to `newest`. The broker may take `wait` in addition to the timeout.
    pub fn ask_waiting<R: Request>(
        &mut self,
        to: To,
        request: &R,
        newest: i16,
        wait: Duration,
    ) -> Result<R::Response, ClientError> {
        let timeout = self.timeout + wait;
        let mut connections_before = self.connections.len();
        loop {
            let connection = self.connection(to)?;
            let version = connection.version::<R>(newest)?;
            let address = connection.address.clone();
            let answer = connection.ask_in(request, version, timeout);
            let is_new = self.connections.len() > connections_before;
            if answer.as_ref().is_err_and(|why| why.code().is_none()) {
                // The response may still arrive, and must not be taken for that of another request.
                self.connections.remove(&address);
            }
            match answer {
                // An idle connection may have been closed. All requests except produce may be repeated.
                Err(ClientError::Closed { .. }) if !is_new && R::KEY != ProduceRequest::KEY => {
                    connections_before = self.connections.len();
                }
                Err(ClientError::Closed { address, .. }) if !self.is_accepted && self.security.login.is_none() => {
                    return Err(ClientError::NeedsLogin { address });
                }
                answer => {
                    self.is_accepted |= answer.is_ok();
                    return answer;
                }
            }
        }
    }

    /// Sends a request without a response: produce with acks=0.
    pub fn tell<R: Request>(&mut self, to: To, request: &R) -> Result<(), ClientError> {
        let connection = self.connection(to)?;
        let version = connection.version::<R>(i16::MAX)?;
        connection.send(request, version).map(drop)
    }

    /// Repeats `attempt` until it succeeds, its error is not retriable, or the timeout has passed. If a node of a cluster
    /// cannot be reached, the request was not sent, and another node soon takes over its role: that is repeated, too.
    pub fn retry<T>(&mut self, attempt: impl FnMut(&mut Self) -> Result<T, ClientError>) -> Result<T, ClientError> {
        let may_pass = |client: &Self, why: &ClientError| match why {
            ClientError::UnreachableNode { .. } => client.nodes.len() > 1,
            ClientError::NodeDown { .. } => true,
            _ => why.code().is_some_and(|code| code.is_retriable()),
        };
        self.retry_if(may_pass, attempt)
    }

    /// Like [`Client::retry`], and also if a broker does not answer. For requests that another broker can take over.
    pub fn retry_anywhere<T>(
        &mut self,
        attempt: impl FnMut(&mut Self) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        self.retry_if(|_, why| why.is_transient(), attempt)
    }

    fn retry_if<T>(
        &mut self,
        may_pass: impl Fn(&Self, &ClientError) -> bool,
        mut attempt: impl FnMut(&mut Self) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let until = Instant::now() + self.timeout;
        loop {
            match attempt(self) {
                Err(why) if may_pass(self, &why) && Instant::now() < until => std::thread::sleep(RETRY_PAUSE),
                done => return done,
            }
        }
    }

    /// Fetches the metadata of some topics or of all, and stores the addresses of the nodes.
    pub fn metadata(&mut self, topics: Option<&[&str]>, create: bool) -> Result<MetadataResponse, ClientError> {
        let named = |name: &&str| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() };
        let request = MetadataRequest {
            topics: topics.map(|topics| topics.iter().map(named).collect()),
            allow_auto_topic_creation: create,
            ..Default::default()
        };
        let answer = self.ask(To::Any, &request)?;
        check(answer.error_code, None, || "asking for metadata".into())?;
        let address =
            |host: &str, port| if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        self.nodes = answer.brokers.iter().map(|node| (node.node_id, address(&node.host, node.port))).collect();
        Ok(answer)
    }

    /// A topic with a leader for each partition. Waits for the leaders, and for the topic if it is being created.
    pub fn topic(&mut self, name: &str, create: bool) -> Result<Topic, ClientError> {
        Ok(Topic::new(name, &self.look_up(name, create, true)?))
    }

    /// The metadata of a topic, whose partitions may have no leader. Waits for the topic if it is being created.
    pub fn describe_topic(&mut self, name: &str, create: bool) -> Result<MetadataResponseTopic, ClientError> {
        self.look_up(name, create, false)
    }

    fn look_up(&mut self, name: &str, create: bool, with_leaders: bool) -> Result<MetadataResponseTopic, ClientError> {
        let doing = || format!("topic {name}");
        let looked_up = self.retry(|client| {
            let answer = client.metadata(Some(&[name]), create)?;
            let topic = answer.topics.into_iter().next();
            let code = topic.as_ref().map_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0, |topic| topic.error_code);
            // The error is retriable, since the topic may be being created. Without `create`, report it immediately.
            if ErrorCode(code) == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION && !create {
                return Ok(Err(code));
            }
            check(code, None, doing)?;
            let topic = topic.unwrap_or_default();
            for partition in topic.partitions.iter().filter(|_| with_leaders) {
                check(partition.error_code, None, || format!("topic {name}, partition {}", partition.partition_index))?;
            }
            Ok(Ok(topic))
        })?;
        looked_up.map_err(|code| ClientError::Refused { doing: doing(), code: ErrorCode(code), message: None })
    }

    /// The controller, or any broker if it is unknown, since brokers forward these requests.
    pub fn controller(&mut self) -> Result<To, ClientError> {
        let answer = self.metadata(Some(&[]), false)?;
        let known = self.nodes.contains_key(&answer.controller_id);
        Ok(if known { To::Node(answer.controller_id) } else { To::Any })
    }

    /// The node that coordinates a group.
    pub fn coordinator(&mut self, group: &str) -> Result<To, ClientError> {
        self.coordinator_of(0, "group", group)
    }

    /// The node that coordinates a transactional id.
    pub fn transaction_coordinator(&mut self, id: &str) -> Result<To, ClientError> {
        self.coordinator_of(1, "transactional id", id)
    }

    fn coordinator_of(&mut self, key_type: i8, what: &str, key: &str) -> Result<To, ClientError> {
        let request = FindCoordinatorRequest { key: key.into(), key_type, coordinator_keys: vec![key.into()] };
        self.retry(|client| {
            client.metadata(Some(&[]), false)?;
            let answer = client.ask(To::Any, &request)?;
            let doing = || format!("finding the coordinator of {what} {key}");
            match answer.coordinators.first() {
                Some(found) => {
                    check(found.error_code, found.error_message.as_ref(), doing)?;
                    Ok(To::Node(found.node_id))
                }
                None => {
                    check(answer.error_code, answer.error_message.as_ref(), doing)?;
                    Ok(To::Node(answer.node_id))
                }
            }
        })
    }

    /// The address through which the client has found the cluster.
    pub fn bootstrapped_at(&self) -> &str {
        &self.bootstrapped_at
    }

    /// How long the client waits for a broker, and repeats requests.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// All nodes in the latest metadata.
    pub fn all_nodes(&self) -> Vec<To> {
        self.nodes.keys().map(|node| To::Node(*node)).collect()
    }

    /// An offset of each partition of a topic: [`EARLIEST`], [`LATEST`], or the first one at or after a timestamp; −1
    /// if there is none.
    pub fn offsets(&mut self, topic: &Topic, timestamp: i64) -> Result<BTreeMap<i32, i64>, ClientError> {
        let mut offsets = BTreeMap::new();
        for (leader, partitions) in topic.by_leader() {
            offsets.extend(self.retry(|client| {
                let found = client.offsets_at(leader, topic, &partitions, timestamp)?.into_iter();
                found.map(|(partition, offset)| Ok((partition, offset?))).collect::<Result<BTreeMap<_, _>, _>>()
            })?);
        }
        Ok(offsets)
    }

    /// Like [`Client::offsets`], in a single attempt, with the partitions that fail.
    pub fn offsets_or_errors(&mut self, topic: &Topic, timestamp: i64) -> BTreeMap<i32, Result<i64, Rc<ClientError>>> {
        let mut offsets = BTreeMap::new();
        for (leader, partitions) in topic.by_leader() {
            match self.offsets_at(leader, topic, &partitions, timestamp) {
                Ok(found) => {
                    offsets.extend(found.into_iter().map(|(partition, offset)| (partition, offset.map_err(Rc::new))))
                }
                Err(why) => {
                    let why = Rc::new(why);
                    offsets.extend(partitions.iter().map(|partition| (*partition, Err(why.clone()))));
                }
            }
        }
        offsets
    }

    /// Asks the leader of these partitions for their offsets.
    fn offsets_at(
        &mut self,
        leader: i32,
        topic: &Topic,
        partitions: &[i32],
        timestamp: i64,
    ) -> Result<FoundOffsets, ClientError> {
        let doing = |partition: i32| format!("asking for offsets of {} partition {partition}", topic.name);
        if leader < 0 {
            let without_leader = |partition: &i32| (*partition, Err(ClientError::not_yet(&doing(*partition))));
            return Ok(partitions.iter().map(without_leader).collect());
        }
        let wanted = |partition_index: &i32| ListOffsetsPartition {
            partition_index: *partition_index,
            timestamp,
            ..Default::default()
        };
        let partitions = partitions.iter().map(wanted).collect();
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: self.isolation as i8,
            topics: vec![ListOffsetsTopic { name: topic.name.as_str().into(), partitions }],
            timeout_ms: 30_000,
        };
        let answer = self.ask(To::Node(leader), &request)?;
        let found = answer.topics.into_iter().flat_map(|topic| topic.partitions).map(|at| {
            let done = check(at.error_code, None, || doing(at.partition_index));
            (at.partition_index, done.map(|()| at.offset))
        });
        Ok(found.collect())
    }
}

/// The required metadata of a topic.
#[derive(Clone, Debug)]
pub struct Topic {
    pub name: String,
    pub id: chronik_proto_kafka::Uuid,
    /// Partition → leader; −1 if there is none.
    pub leaders: BTreeMap<i32, i32>,
}

impl Topic {
    pub fn new(name: &str, metadata: &MetadataResponseTopic) -> Self {
        let leader = |partition: &chronik_proto_kafka::api::metadata::MetadataResponsePartition| {
            (partition.partition_index, partition.leader_id)
        };
        Self { name: name.to_owned(), id: metadata.topic_id, leaders: metadata.partitions.iter().map(leader).collect() }
    }

    /// Removes all partitions but these. An empty list keeps all. Fails if the topic lacks one of them.
    pub fn keep(&mut self, partitions: &[i32]) -> Result<(), String> {
        if let Some(missing) = partitions.iter().find(|partition| !self.leaders.contains_key(partition)) {
            let last = self.leaders.len().saturating_sub(1);
            return Err(format!("topic {} has no partition {missing}, only 0 to {last}", self.name));
        }
        self.leaders.retain(|partition, _| partitions.is_empty() || partitions.contains(partition));
        Ok(())
    }

    /// Leader → its partitions.
    pub fn by_leader(&self) -> BTreeMap<i32, Vec<i32>> {
        let mut by_leader: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
        for (partition, leader) in &self.leaders {
            by_leader.entry(*leader).or_default().push(*partition);
        }
        by_leader
    }

    /// The same topic with some of its partitions.
    pub fn with(&self, is_wanted: impl Fn(i32) -> bool) -> Self {
        let leaders = self.leaders.iter().filter(|(partition, _)| is_wanted(**partition));
        Self { name: self.name.clone(), id: self.id, leaders: leaders.map(|(at, leader)| (*at, *leader)).collect() }
    }
}

#[cfg(test)]
mod tests;
