//! The Kafka client of the commands, backups, the page and the audit log. It blocks. Only [`kerberos`] starts threads.
//!
//! It knows no command line and no part of the broker. Begin at [`Client`].
//!
//! - [`connection`]: one connection to a broker, with its login ([`sasl`]) and its requests in flight. [`stream`]: what
//!   carries them.
//! - [`security`]: how to encrypt connections and log in. `changes`: a client that repeats no change.
//! - `controller`: finds the controller.
//! - [`groups`], [`offsets`], [`shares`]: the members and the offsets of groups.
//! - [`producer`]: writes records. [`partitioner`]: the partitions of keys.
//! - `operations`, `mirrors`, `registry`: the requests for which Kafka has no API.
//! - [`leaders`]: the offsets of partitions. [`fetcher`]: their batches. [`records`]: the records in these. [`reader`]: follows
//!   topics. [`member`]: shares their partitions in a consumer group. [`worker`]: shares their records in a share group.
//!   [`uncommitted`]: which records are of aborted or open transactions.
//! - [`mirrored`]: writes copied batches to mirrored topics.
//!
//! It first requests each broker's versions (KIP-35), learns the leaders from metadata, sends each request to the right
//! broker, and retries retriable errors until its timeout. Before it sends, it waits as long as the broker throttles it,
//! replaces a connection that was closed, and logs in again if its session is about to end. All waits are limited.

mod changes;
mod connection;
mod controller;
pub mod fetcher;
pub mod groups;
mod kerberos;
pub mod leaders;
pub mod member;
pub mod mirrored;
mod mirrors;
pub mod offsets;
mod operations;
pub mod partitioner;
pub mod producer;
pub mod reader;
pub mod records;
mod registry;
mod sasl;
pub mod security;
pub mod shares;
mod stream;
pub mod uncommitted;
pub mod worker;

pub use chronik_wire::error::{ClientError, TlsFault, check};
pub use connection::Pending;
pub use stream::{Connector, Stream, TlsClient, connect_tls};

use connection::Connection;
use security::Security;
use stream::Sockets;

use chronik_core::time::Backoff;
use chronik_proto_kafka::api::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use chronik_proto_kafka::api::find_coordinator::FindCoordinatorRequest;
use chronik_proto_kafka::api::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseTopic,
};
use chronik_proto_kafka::api::produce::ProduceRequest;
use chronik_proto_kafka::{ErrorCode, Message, Request};
use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

/// The pauses before retries. The longest is short, since a new leader is elected within a fraction of a second.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_millis(250));

/// Special timestamps of ListOffsets for the ends of a log.
pub const LATEST: i64 = -1;
pub const EARLIEST: i64 = -2;

/// The destination of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum To {
    /// Any broker.
    Any,
    /// A node: the partition's leader, the group's coordinator, or the controller.
    Node(i32),
}

/// Who answers a request that is repeated. The node is looked up for each attempt, since another one may take over.
#[derive(Clone, Copy, Debug)]
pub enum Role<'a> {
    Fixed(To),
    Controller,
    /// The coordinator of this group.
    Group(&'a str),
    /// The coordinator of this transactional id.
    Transaction(&'a str),
}

/// A client for a cluster.
pub struct Client {
    connector: Box<dyn Connector>,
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
    changes: changes::Changes,
}

/// Kafka's isolation levels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Isolation {
    #[default]
    ReadUncommitted = 0,
    /// Up to the first open transaction, without the records of aborted ones.
    ReadCommitted = 1,
}

/// The pauses between the attempts at one task, and the time after which it is given up.
#[derive(Debug)]
pub struct Retries {
    until: Instant,
    backoff: Backoff,
}

impl Retries {
    pub fn within(timeout: Duration) -> Self {
        Self { until: Instant::now() + timeout, backoff: BACKOFF }
    }

    pub fn is_over(&self) -> bool {
        Instant::now() >= self.until
    }

    /// Sleeps before the next attempt. Returns false at once if the time is over.
    pub fn pause(&mut self) -> bool {
        let left = self.until.saturating_duration_since(Instant::now());
        std::thread::sleep(self.backoff.pause().min(left));
        !left.is_zero()
    }
}

impl Client {
    /// Connects to the first address that answers, in plain text. The addresses are separated by commas.
    pub fn connect(bootstrap: &str, timeout: Duration) -> Result<Self, ClientError> {
        Self::connect_with(bootstrap, timeout, Security::default())
    }

    /// Like [`Client::connect`], with encryption and a login.
    pub fn connect_with(bootstrap: &str, timeout: Duration, security: Security) -> Result<Self, ClientError> {
        Self::over(Sockets(security.tls.clone()), bootstrap, timeout, security)
    }

    /// Like [`Client::connect_with`], over the streams of a connector.
    pub fn over(
        connector: impl Connector + 'static,
        bootstrap: &str,
        timeout: Duration,
        security: Security,
    ) -> Result<Self, ClientError> {
        let addresses = bootstrap.split(',').map(str::trim).filter(|address| !address.is_empty());
        let mut client = Self {
            connector: Box::new(connector),
            bootstrap: addresses.map(str::to_owned).collect(),
            timeout,
            security,
            is_accepted: false,
            is_of_one_broker: false,
            nodes: BTreeMap::new(),
            connections: BTreeMap::new(),
            bootstrapped_at: String::new(),
            changes: changes::Changes::default(),
        };
        client.connection(To::Any)?;
        Ok(client)
    }

    /// Sends all requests to the bootstrap address, whatever their destination and whatever the broker advertises.
    pub fn pinned(self) -> Self {
        Self { is_of_one_broker: true, ..self }
    }

    /// Takes the connection to this address out of the client, or opens one.
    fn take(&mut self, address: &str) -> Result<Connection, ClientError> {
        let open = self.connections.remove(address).and_then(Connection::prepared);
        let connect = || self.connector.connect(address, self.timeout);
        let opened = open.map_or_else(|| Connection::open(address, connect, self.timeout, &self.security), Ok);
        opened.map_err(|why| if self.is_accepted { why.of_known_listener() } else { why })
    }

    fn take_any(&mut self) -> Result<Connection, ClientError> {
        if let Some(open) = self.connections.remove(&self.bootstrapped_at).and_then(Connection::prepared) {
            return Ok(open);
        }
        let why = io::Error::new(io::ErrorKind::InvalidInput, "no address is given");
        let mut found = Err(ClientError::Unreachable { address: String::new(), why });
        // If no address answers any more, the other nodes of the cluster may.
        let others = self.nodes.values().filter(|_| !self.is_of_one_broker);
        for address in self.bootstrap.iter().chain(others).cloned().collect::<Vec<_>>() {
            found = found.or_else(|_| self.take(&address));
        }
        found.inspect(|connection| self.bootstrapped_at.clone_from(&connection.address))
    }

    /// No other broker answers in place of a node, since some responses describe the broker itself.
    fn take_of_node(&mut self, node: i32) -> Result<Connection, ClientError> {
        if !self.nodes.contains_key(&node) {
            self.metadata(Some(&[]), false)?;
        }
        let address = self.nodes.get(&node).cloned().ok_or(ClientError::NodeDown { node })?;
        self.take(&address).map_err(|why| match why {
            ClientError::Unreachable { address, why } => {
                ClientError::UnreachableNode { bootstrap: self.bootstrapped_at.clone(), node, address, why }
            }
            why => why,
        })
    }

    /// A connection that can take a request now.
    fn connection(&mut self, to: To) -> Result<&mut Connection, ClientError> {
        let connection = match to {
            To::Node(node) if !self.is_of_one_broker => self.take_of_node(node)?,
            _ => self.take_any()?,
        };
        Ok(self.connections.entry(connection.address.clone()).or_insert(connection))
    }

    /// Connects, logs in and waits for the end of a throttle, so that the next request is sent at once.
    pub fn prepare(&mut self, to: To) -> Result<(), ClientError> {
        self.connection(to).map(drop)
    }

    /// Sends a request in the latest common version, and waits for its response.
    pub fn ask<R: Request>(&mut self, to: To, request: &R) -> Result<R::Response, ClientError> {
        self.ask_waiting(to, request, i16::MAX, Duration::ZERO)
    }

    /// Like [`Client::ask`], with another time-out for the response.
    pub fn ask_within<R: Request>(
        &mut self,
        to: To,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, ClientError> {
        let connection = self.connection(to)?;
        let pending = connection.send(request, connection.version::<R>(i16::MAX)?, timeout)?;
        self.changes.count(R::KEY);
        self.receive(pending)
    }

    /// Like [`Client::ask`], with the arguments of [`Client::send`].
    pub fn ask_waiting<R: Request>(
        &mut self,
        to: To,
        request: &R,
        newest: i16,
        wait: Duration,
    ) -> Result<R::Response, ClientError> {
        let attempt = |client: &mut Self| client.send(to, request, newest, wait).and_then(|sent| client.receive(sent));
        let before = self.changes;
        match attempt(self) {
            // The broker may have closed the connection as idle. All requests except produce may be repeated.
            Err(ClientError::Closed { .. } | ClientError::NeedsLogin { .. })
                if R::KEY != ProduceRequest::KEY && self.changes.may_repeat_since(before) =>
            {
                attempt(self)
            }
            answer => answer,
        }
    }

    /// Sends a request in a version up to `newest`, without waiting for its response. The broker may take `wait` in addition
    /// to the timeout. It answers the requests of a client in their order.
    pub fn send<R: Request>(
        &mut self,
        to: To,
        request: &R,
        newest: i16,
        wait: Duration,
    ) -> Result<Pending<R>, ClientError> {
        let timeout = self.timeout + wait;
        let connection = self.connection(to)?;
        let pending = connection.send(request, connection.version::<R>(newest)?, timeout)?;
        self.changes.count(R::KEY);
        Ok(pending)
    }

    /// Waits for a response. The responses to several requests may be taken in any order.
    pub fn receive<R: Request>(&mut self, pending: Pending<R>) -> Result<R::Response, ClientError> {
        let response = match self.connections.get_mut(&pending.address) {
            Some(connection) => {
                connection.read_while(|_| pending.is_in_flight());
                pending.response().inspect(|response| {
                    if !connection.stream.takes_pause(R::KEY, response.throttle_time_ms()) {
                        connection.pause(response.throttle_time_ms());
                    }
                })
            }
            None => pending.response(),
        };
        self.connections.retain(|_, connection| !connection.has_failed);
        self.is_accepted |= response.is_ok();
        match response {
            Err(ClientError::Closed { address, .. }) if !self.is_accepted && self.security.login.is_none() => {
                Err(ClientError::NeedsLogin { address })
            }
            response => response,
        }
    }

    /// Sends a request without a response: produce with acks=0.
    fn tell<R: Request>(&mut self, to: To, request: &R) -> Result<(), ClientError> {
        let timeout = self.timeout;
        let connection = self.connection(to)?;
        connection.write(request, connection.version::<R>(i16::MAX)?, timeout)
    }

    /// Repeats `attempt` until it succeeds, its error is not retriable, or the timeout has passed. If a node of a cluster
    /// cannot be reached, the request was not sent, and another node soon takes over its role: that is repeated, too.
    pub fn retry<T>(&mut self, attempt: impl FnMut(&mut Self) -> Result<T, ClientError>) -> Result<T, ClientError> {
        let may_pass = |client: &Self, why: &ClientError| match why {
            ClientError::UnreachableNode { .. } => client.nodes.len() > 1,
            ClientError::NodeDown { .. } => true,
            ClientError::Kerberos { is_transient, .. } => *is_transient,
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

    /// Like [`Client::retry`], with the node that has the role.
    pub fn retry_with<T>(
        &mut self,
        role: Role<'_>,
        attempt: impl Fn(&mut Self, To) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        self.retry(|client| client.find(role).and_then(|to| attempt(client, to)))
    }

    /// Like [`Client::retry_with`], for one request. `read` checks its response.
    pub fn call<R: Request, T>(
        &mut self,
        role: Role<'_>,
        request: &R,
        read: impl Fn(R::Response) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        self.retry_with(role, |client, to| read(client.ask(to, request)?))
    }

    fn retry_if<T>(
        &mut self,
        may_pass: impl Fn(&Self, &ClientError) -> bool,
        mut attempt: impl FnMut(&mut Self) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut retries = Retries::within(self.timeout);
        loop {
            let before = self.changes;
            match attempt(self) {
                Err(why) if may_pass(self, &why) && self.changes.may_repeat_since(before) && retries.pause() => {}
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
        self.nodes = answer.brokers.iter().map(|node| (node.node_id, self.connector.address(node))).collect();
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
        let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        self.retry(|client| {
            let topic = client.metadata(Some(&[name]), create)?.topics.into_iter().next();
            let topic = topic.unwrap_or_else(|| MetadataResponseTopic { error_code: unknown.0, ..Default::default() });
            match check(topic.error_code, None, || format!("topic {name}")) {
                // The error is retriable, since the topic may be being created. Without `create`, report it immediately.
                Err(why) if why.code() == Some(unknown) && !create => return Ok(Err(why)),
                checked => checked?,
            }
            for partition in topic.partitions.iter().filter(|_| with_leaders) {
                let why =
                    (partition.error_code == ErrorCode::LEADER_NOT_AVAILABLE.0).then(|| "it has no leader".into());
                let doing = || format!("topic {name}, partition {}", partition.partition_index);
                check(partition.error_code, why.as_ref(), doing)?;
            }
            Ok(Ok(topic))
        })?
    }

    /// Creates a topic. −1 partitions or replicas stand for the broker's default.
    pub fn create_topic(
        &mut self,
        role: Role<'_>,
        name: &str,
        (num_partitions, replication_factor): (i32, i16),
        configs: Vec<(String, String)>,
    ) -> Result<(), ClientError> {
        let config =
            |(name, value): (String, String)| CreatableTopicConfig { name: name.into(), value: Some(value.into()) };
        let configs = configs.into_iter().map(config).collect();
        let topic =
            CreatableTopic { name: name.into(), num_partitions, replication_factor, configs, ..Default::default() };
        let request = CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: fetcher::millis(self.timeout),
            validate_only: false,
        };
        self.call(role, &request, |answer| {
            let result = answer.topics.into_iter().next().unwrap_or_default();
            check(result.error_code, result.error_message.as_ref(), || format!("creating topic {name}"))
        })
    }

    /// The node that has the role now.
    fn find(&mut self, role: Role<'_>) -> Result<To, ClientError> {
        let (key_type, what, key) = match role {
            Role::Fixed(to) => return Ok(to),
            Role::Controller => return self.controller(),
            Role::Group(name) => (0, "group", name),
            Role::Transaction(id) => (1, "transactional id", id),
        };
        let request = FindCoordinatorRequest { key: key.into(), key_type, coordinator_keys: vec![key.into()] };
        self.retry(|client| {
            client.metadata(Some(&[]), false)?;
            let answer = client.ask(To::Any, &request)?;
            let doing = || format!("finding the coordinator of {what} {key}");
            let (code, message, node) = match answer.coordinators.first() {
                Some(found) => (found.error_code, &found.error_message, found.node_id),
                None => (answer.error_code, &answer.error_message, answer.node_id),
            };
            check(code, message.as_ref(), doing).map(|()| To::Node(node))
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
        let leaders = metadata.partitions.iter().map(|at| (at.partition_index, at.leader_id)).collect();
        Self { name: name.to_owned(), id: metadata.topic_id, leaders }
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
}

#[cfg(test)]
mod tests;
