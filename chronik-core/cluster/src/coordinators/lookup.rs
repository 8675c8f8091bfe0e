//! Finds the coordinator of a group or transactional id: the leader of its partition of the internal topic, once it serves
//! requests.
//!
//! The first lookup creates the topic with the configured number of replicas. Until enough brokers are registered,
//! there is no coordinator: a topic with fewer replicas would lose its coordinator as soon as one node stops.
//!
//! **Another node is returned only after it has confirmed that it is the coordinator.** Its metadata may be older than
//! this node's, and some clients give up if the coordinator refuses them. This node sends it a request that changes
//! nothing ([`Kind::confirmation`]).

pub use crate::quorum::forward::frame;

use super::topic::InternalTopic;
use super::{Coordinators, Kind, partitions_of};
use crate::quorum::TopicCreator;
use crate::quorum::controller_client::ControllerClient;
use crate::quorum::forward::Peers;
use chronik_core::coordinator::coordinator_partition;
use chronik_core::ids::{LeaderEpoch, NodeId, TopicId};
use chronik_core::metadata::controller::{CoordinatorReplicas, NewTopic};
use chronik_core::metadata::requests::Answer;
use chronik_core::problems::coordinators::MissingTopic;
use chronik_core::time::Monotonic;
use chronik_proto_kafka::ErrorCode;
use chronik_replicas::metadata::MetadataLog;
use chronik_runtime::Runtime;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// How long one request waits for a coordinator that is about to start, for example after the topic was created.
pub const READY_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between checks.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// The timeout of a confirmation. It is requested again afterwards.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(300);

/// What a lookup needs from the broker.
#[derive(Clone)]
pub struct LookupContext {
    pub node: NodeId,
    pub runtime: Runtime,
    pub metadata: MetadataLog,
    pub creation: TopicCreator,
    /// The client for requests to other nodes; `None` on a single broker.
    pub controller_client: Option<Arc<ControllerClient>>,
}

/// Finds the coordinators of one kind.
pub struct CoordinatorLookup<K: Kind> {
    context: LookupContext,
    coordinators: Arc<Coordinators<K>>,
    topic: Arc<InternalTopic>,
    /// Partitions whose leader has confirmed in this epoch that it is the coordinator.
    confirmed: Mutex<BTreeMap<i32, (TopicId, LeaderEpoch)>>,
}

/// A partition of the internal topic, and the number of partitions.
struct Partition {
    topic: TopicId,
    index: i32,
    count: i32,
    epoch: LeaderEpoch,
}

impl<K: Kind> CoordinatorLookup<K> {
    pub fn new(
        context: LookupContext,
        coordinators: Arc<Coordinators<K>>,
        topic: NewTopic,
        replicas: CoordinatorReplicas,
    ) -> Self {
        let topic = Arc::new(InternalTopic::new(context.clone(), K::WHAT, topic, replicas));
        Self { context, coordinators, topic, confirmed: Mutex::default() }
    }

    /// The node that coordinates a group or transactional id. Creates the topic if necessary. Waits until `deadline` for a
    /// coordinator that is about to start.
    pub async fn coordinator(&self, id: &str, deadline: Monotonic) -> Result<NodeId, ErrorCode> {
        if self.context.metadata.image().topic(K::TOPIC).is_none() {
            self.topic.create().await?;
        }
        loop {
            if let Some(node) = self.serving(id, deadline).await {
                return Ok(node);
            }
            if self.context.runtime.monotonic() + RETRY_PAUSE >= deadline {
                return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
            }
            self.context.runtime.sleep(RETRY_PAUSE).await;
        }
    }

    /// The coordinator, if it serves requests already.
    async fn serving(&self, id: &str, deadline: Monotonic) -> Option<NodeId> {
        let image = self.context.metadata.image();
        let topic = image.topic(K::TOPIC)?;
        let count = partitions_of(topic);
        let index = coordinator_partition(id, count);
        let facts = topic.partition(index)?;
        let leader = facts.leader?;
        if leader != self.context.node {
            let partition = Partition { topic: topic.id, index, count, epoch: facts.leader_epoch };
            return self.is_confirmed(leader, partition, deadline).await.then_some(leader);
        }
        if self.coordinators.find(id).is_err() {
            // The log may have just been opened, or a client may have created the topic.
            self.coordinators.update(image.clone());
        }
        self.coordinators.find(id).is_ok_and(|shard| shard.is_loaded()).then_some(leader)
    }

    /// Whether the leader of a partition confirms that it is the coordinator.
    async fn is_confirmed(&self, node: NodeId, partition: Partition, deadline: Monotonic) -> bool {
        let Partition { topic, index, count, epoch } = partition;
        let confirmed = || self.confirmed.lock().unwrap_or_else(PoisonError::into_inner);
        if confirmed().get(&index) == Some(&(topic, epoch)) {
            return true;
        }
        let Some(frame) = K::confirmation(id_in(index, count)) else { return true };
        let timeout = deadline.0.saturating_sub(self.context.runtime.monotonic().0).min(ANSWER_TIMEOUT);
        if timeout.is_zero() {
            return false;
        }
        let peers = Peers { own: self.context.node, controller_client: self.context.controller_client.clone() };
        let coordinates = match peers.send(node, frame, timeout).await {
            Some(Answer::Forwarded { frame }) => K::is_confirmed(frame),
            _ => false,
        };
        if coordinates {
            confirmed().insert(index, (topic, epoch));
        }
        coordinates
    }

    /// Creates the topic again in the background, after its deletion.
    pub(crate) fn create_again(&self) {
        self.topic.clone().create_again();
    }

    /// Set while the topic is needed and cannot be created.
    pub fn missing(&self) -> Option<MissingTopic> {
        self.topic.missing()
    }
}

/// A group or transactional id in this partition: the hash of a name with one character is the code of that character.
fn id_in(index: i32, count: i32) -> char {
    const FIRST: i32 = 'A' as i32;
    let code = FIRST + (index - FIRST).rem_euclid(count.max(1));
    // With the possible numbers of partitions, this is always a valid character.
    u32::try_from(code).ok().and_then(char::from_u32).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_has_an_id() {
        for count in [1, 2, 31, 50, 64, 65, 66, 10_000] {
            for index in 0..count {
                let id = id_in(index, count).to_string();
                assert_eq!(coordinator_partition(&id, count), index, "of {count}");
            }
        }
    }
}
