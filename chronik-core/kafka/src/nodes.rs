//! The addresses of brokers for clients: those of the listener that received the request.

use crate::fetch_sessions::TopicRef;
use crate::handler::Call;
use crate::resolve;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::{Broker, Image, Partition};
use chronik_proto_kafka::{ErrorCode, Str};
use std::borrow::Cow;

/// A broker's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub id: NodeId,
    pub host: Str,
    pub port: i32,
    pub rack: Option<Str>,
}

/// The brokers that clients may connect to. Fenced brokers lead no partitions and may be down.
pub fn alive(call: &Call, image: &Image) -> Vec<Address> {
    image.brokers().values().filter(|broker| !broker.fenced).filter_map(|broker| address(call, broker)).collect()
}

/// Whether clients may connect to a broker.
pub fn is_alive(call: &Call, image: &Image, node: NodeId) -> bool {
    image.broker(node).is_some_and(|broker| !broker.fenced && is_reachable(call, broker))
}

/// Whether this is a single broker that lacks the log. Unlike the metadata of a cluster, its own does not show that.
fn lacks_only_log(call: &Call, log: LogId) -> bool {
    call.broker.cluster.is_none() && call.broker.replicas.partitions.has_no_log(log)
}

/// The state of a partition for clients. If a single broker lacks the log, it is that which a controller would decide.
pub(super) fn shown_state<'a>(call: &Call, log: LogId, state: &'a Partition) -> Cow<'a, Partition> {
    if !lacks_only_log(call, log) {
        return Cow::Borrowed(state);
    }
    Cow::Owned(Partition { leader: None, isr: Vec::new(), elr: state.isr.clone(), ..state.clone() })
}

/// Replicas that clients cannot read from: the broker is fenced, has no listener with the caller's listener name, or
/// has lost the log.
pub fn offline(call: &Call, image: &Image, log: LogId, replicas: &[NodeId]) -> Vec<i32> {
    let has_log = !lacks_only_log(call, log);
    let serves = |node: &NodeId| {
        let broker = image.broker(*node).filter(|broker| has_log && broker.serves(log));
        broker.is_some_and(|broker| is_reachable(call, broker))
    };
    replicas.iter().filter(|node| !serves(node)).map(|node| node.0).collect()
}

/// All brokers with the caller's listener.
pub fn addresses(call: &Call, image: &Image) -> Vec<Address> {
    image.brokers().values().filter_map(|broker| address(call, broker)).collect()
}

/// Whether the broker has a listener with the same name as the caller's.
pub(crate) fn is_reachable(call: &Call, broker: &Broker) -> bool {
    let name = &call.context.connection.listener.config.name;
    broker.id == call.broker.node || broker.listeners.iter().any(|other| other.name == *name)
}

/// A broker's address for the caller's listener, if it has that listener.
fn address(call: &Call, broker: &Broker) -> Option<Address> {
    let listener = &call.context.connection.listener;
    let rack = broker.rack.as_deref().map(Str::from);
    if broker.id == call.broker.node {
        let (host, port) = (listener.advertised_host.as_str().into(), i32::from(listener.advertised_port));
        return Some(Address { id: broker.id, host, port, rack });
    }
    let same = broker.listeners.iter().find(|other| other.name == listener.config.name)?;
    Some(Address { id: broker.id, host: same.host.as_str().into(), port: i32::from(same.port), rack })
}

/// The current leader, for a client that has sent its request to another broker or with an old epoch (KIP-951).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewLeader {
    /// −1 if the partition has no leader.
    pub leader_id: i32,
    pub leader_epoch: i32,
    /// The address for the caller's listener; `None` if the leader does not have it.
    pub endpoint: Option<Address>,
}

/// The leader to report with this error; `None` for errors that are not caused by a change of the leader.
pub fn new_leader(call: &Call, topic: &TopicRef, partition: i32, code: ErrorCode) -> Option<NewLeader> {
    if !matches!(code, ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::FENCED_LEADER_EPOCH) {
        return None;
    }
    let image = call.broker.metadata.image();
    let partition = resolve::partition(&image, topic, partition).ok()?;
    let broker = partition.leader.and_then(|leader| image.broker(leader)).filter(|broker| !broker.fenced);
    Some(NewLeader {
        leader_id: partition.leader.map_or(-1, |leader| leader.0),
        leader_epoch: partition.leader_epoch.0,
        endpoint: broker.and_then(|broker| address(call, broker)),
    })
}
