//! Chooses the replica that a consumer should read from instead of this one (KIP-392).
//!
//! A leader sends consumers to a follower in their rack. They stay there for minutes, and some also after errors. So a follower
//! that gets no new records names the leader as the preferred replica. It does so only if it has no records for the consumer,
//! which may have returned because it cannot reach the leader.
//!
//! The conditions of the two sides are opposites, so that a consumer is not sent back and forth.

use super::Outcome;
use crate::fetch_sessions::Target;
use crate::handler::Call;
use crate::{nodes, resolve};
use chronik_core::ids::{NodeId, Offset};
use chronik_core::partition::leader::Leader;
use chronik_proto_kafka::ErrorCode;
use chronik_replicas::partitions::Partition;
use chronik_runtime::lock;
use std::cmp::Reverse;
use std::sync::atomic::Ordering;

/// The first version whose consumers can read from followers. Earlier consumers would not look up the leader again.
pub(super) const FOLLOWERS_SERVE_SINCE: i16 = 11;

/// Whether this node may lack changes of leaders and in-sync sets.
pub(super) fn has_lost_controller(call: &Call) -> bool {
    call.broker.replicas.partitions.totals().has_lost_controller.load(Ordering::Acquire)
}

/// The replica to read from instead of this leader, if this broker is in another rack: it must be in the consumer's rack, in
/// sync, attached, active, reachable through the consumer's listener, and have the next records. Of several, the one with the
/// most records is chosen.
pub(super) fn nearer(call: &Call, partition: &Partition, from: Offset, rack: &str) -> Option<NodeId> {
    if rack.is_empty() || call.version() < FOLLOWERS_SERVE_SINCE || has_lost_controller(call) {
        return None;
    }
    let image = call.broker.metadata.image();
    let is_there = |node: &NodeId| {
        let broker = image.broker(*node).filter(|it| it.is_active() && it.rack.as_deref() == Some(rack));
        broker.is_some_and(|broker| nodes::is_reachable(call, broker))
    };
    if is_there(&call.broker.node) {
        return None;
    }
    let id = partition.id();
    let in_sync = &image.partition(id.topic, id.partition)?.isr;
    let candidates = |leader: &Leader<_>| {
        let attached = leader.replicas().followers().filter(|(.., has_stream)| *has_stream);
        let near = attached.filter(|(node, written, ..)| in_sync.contains(node) && *written >= from && is_there(node));
        near.max_by_key(|(node, written, ..)| (*written, Reverse(*node))).map(|(node, ..)| node)
    };
    let follower = partition.with_leader(candidates)??;
    let unread = (from < partition.status().high_watermark).then_some(from);
    lock(&call.context.connection.redirects).permit(id, unread, call.broker.runtime.monotonic()).then_some(follower)
}

/// The leader, if it may commit records that this follower does not get.
pub(super) fn leader_if_behind(call: &Call, partition: &Partition) -> Option<NodeId> {
    let image = call.broker.metadata.image();
    let state = image.partition(partition.id().topic, partition.index())?;
    if partition.keeps_up() && state.isr.contains(&call.broker.node) && !has_lost_controller(call) {
        return None;
    }
    state.leader.filter(|leader| *leader != call.broker.node && nodes::is_alive(call, &image, *leader))
}

/// The outcome if this node has no usable replica, for example after a reassignment. kafkajs and librdkafka 2.0 stay with their
/// preferred replica after an error, so their version of the request gets the leader instead.
pub(super) fn without_replica(call: &Call, target: &Target, rack: &str, code: ErrorCode) -> Result<Outcome, ErrorCode> {
    // The right to read is checked before these errors.
    let lacks_replica = code == ErrorCode::NOT_LEADER_OR_FOLLOWER || code == ErrorCode::KAFKA_STORAGE_ERROR;
    if !lacks_replica || rack.is_empty() || call.version() != FOLLOWERS_SERVE_SINCE {
        return Err(code);
    }
    let image = call.broker.metadata.image();
    let topic = resolve::topic_if(&image, &target.topic, |_| true)?;
    match topic.partition(target.partition).and_then(|state| state.leader) {
        Some(leader) if leader != call.broker.node && nodes::is_alive(call, &image, leader) => {
            Ok(Outcome { leader: Some(leader), ..Outcome::error(ErrorCode::NONE) })
        }
        _ => Err(code),
    }
}
