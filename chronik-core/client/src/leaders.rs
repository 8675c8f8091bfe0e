//! Partitions with their leaders, and the offsets that the leaders report.

use crate::{Client, ClientError, Isolation, To, Topic, check};
use chronik_core::ids::{LogId, TopicId};
use chronik_core::metadata::Image;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use chronik_proto_kafka::api::metadata::{MetadataResponsePartition, MetadataResponseTopic};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

/// A partition with its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Led {
    pub id: LogId,
    pub topic: Arc<str>,
    /// −1 if there is none.
    pub leader: i32,
    /// Requests name it, so that no other leader answers them. −1 if it is unknown.
    pub epoch: i32,
}

/// The result for one of several partitions. They share the error of a request that has failed as a whole.
pub type OfPartition<T> = Result<T, Rc<ClientError>>;

impl Led {
    /// The destination of requests. Fails with a transient error if there is no leader.
    pub(crate) fn to(&self) -> Result<To, ClientError> {
        if self.leader < 0 { Err(ClientError::not_yet(&self.to_string())) } else { Ok(To::Node(self.leader)) }
    }
}

impl fmt::Display for Led {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} partition {}", self.topic, self.id.partition)
    }
}

impl Topic {
    /// Its partitions, without leader epochs.
    pub fn partitions(&self) -> Vec<Led> {
        let (id, topic) = (TopicId(self.id.0), Arc::<str>::from(&*self.name));
        let led =
            |(&partition, &leader)| Led { id: LogId { topic: id, partition }, topic: topic.clone(), leader, epoch: -1 };
        self.leaders.iter().map(led).collect()
    }
}

/// The partitions by their leaders, in the same order.
pub fn by_leader<'a>(partitions: impl IntoIterator<Item = &'a Led>) -> BTreeMap<i32, Vec<&'a Led>> {
    let mut by_leader: BTreeMap<i32, Vec<&Led>> = BTreeMap::new();
    partitions.into_iter().for_each(|partition| by_leader.entry(partition.leader).or_default().push(partition));
    by_leader
}

/// The partitions of a topic in the metadata, in order.
pub fn partitions_in(name: &str, metadata: &MetadataResponseTopic) -> Vec<Led> {
    let topic = Arc::<str>::from(name);
    let led = |at: &MetadataResponsePartition| {
        let id = LogId { topic: TopicId(metadata.topic_id.0), partition: at.partition_index };
        Led { id, topic: topic.clone(), leader: at.leader_id, epoch: at.leader_epoch }
    };
    let mut partitions: Vec<Led> = metadata.partitions.iter().map(led).collect();
    partitions.sort_unstable_by_key(|led| led.id);
    partitions
}

/// All partitions in an image of the metadata, by topic.
pub fn partitions_of(image: &Image) -> impl Iterator<Item = Led> {
    image.topics().flat_map(|topic| {
        (0..).zip(&topic.partitions).map(|(partition, state)| {
            let (id, leader) = (LogId { topic: topic.id, partition }, state.leader.map_or(-1, |node| node.0));
            Led { id, topic: topic.name.clone(), leader, epoch: state.leader_epoch.0 }
        })
    })
}

impl Client {
    /// All current partitions of the topics of these ones; `None` after a transient failure. Fails if a topic was deleted, also if
    /// another one has its name now: offsets in the former topic mean nothing there.
    pub fn look_up_again<'a>(
        &mut self,
        known: impl IntoIterator<Item = &'a Led>,
    ) -> Result<Option<Vec<Led>>, ClientError> {
        let ids: BTreeMap<&str, TopicId> = known.into_iter().map(|led| (&*led.topic, led.id.topic)).collect();
        let topics = match self.metadata(Some(&Vec::from_iter(ids.keys().copied())), false) {
            Err(why) if why.is_transient() => return Ok(None),
            answer => answer?.topics,
        };
        let mut partitions = Vec::new();
        for (name, id) in ids {
            let Some(topic) = topics.iter().find(|topic| topic.name.as_deref() == Some(name)) else { return Ok(None) };
            let (code, why) = match ErrorCode(topic.error_code) {
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => (topic.error_code, Some("it was deleted".into())),
                ErrorCode::NONE if topic.topic_id.0 != id.0 => {
                    (ErrorCode::UNKNOWN_TOPIC_ID.0, Some("it was deleted, and another topic has its name now".into()))
                }
                code if code.is_retriable() => return Ok(None),
                code => (code.0, None),
            };
            check(code, why.as_ref(), || format!("topic {name}"))?;
            partitions.extend(partitions_in(name, topic));
        }
        Ok(Some(partitions))
    }

    /// Asks the one leader of these partitions for an offset of each: [`crate::EARLIEST`], [`crate::LATEST`], or the first one
    /// at or after a timestamp, which is −1 if there is none. The results are in the same order.
    pub fn offsets_at(
        &mut self,
        partitions: &[&Led],
        timestamp: i64,
        isolation: Isolation,
    ) -> Result<Vec<Result<i64, ClientError>>, ClientError> {
        let doing = |led: &Led| format!("asking for the offsets of {led}");
        let Some(Ok(leader)) = partitions.first().map(|first| first.to()) else {
            let without_leader = |led: &&Led| Err(crate::fetcher::not_now(doing(led), "it has no leader"));
            return Ok(partitions.iter().map(without_leader).collect());
        };
        let wanted = |led: &&Led| ListOffsetsPartition {
            partition_index: led.id.partition,
            current_leader_epoch: led.epoch,
            timestamp,
        };
        let topics = partitions.chunk_by(|one, other| one.topic == other.topic).map(|of_topic| ListOffsetsTopic {
            name: (&*of_topic[0].topic).into(),
            partitions: of_topic.iter().map(wanted).collect(),
        });
        let (isolation_level, topics) = (isolation as i8, topics.collect());
        let answer =
            self.ask(leader, &ListOffsetsRequest { replica_id: -1, isolation_level, topics, timeout_ms: 30_000 })?;
        let found = answer.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|at| ((&*topic.name, at.partition_index), (at.error_code, at.offset)))
        });
        let found: BTreeMap<(&str, i32), _> = found.collect();
        let offset = |led: &&Led| {
            let missing = (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0, -1);
            let (code, offset) = found.get(&(&*led.topic, led.id.partition)).copied().unwrap_or(missing);
            check(code, None, || doing(led)).map(|()| offset)
        };
        Ok(partitions.iter().map(offset).collect())
    }

    /// Like [`Client::offsets_at`], with one request to each leader. A leader that fails does not affect the others.
    pub fn offsets_of(&mut self, partitions: &[Led], timestamp: i64, isolation: Isolation) -> Vec<OfPartition<i64>> {
        let mut results = BTreeMap::new();
        for (leader, of_leader) in by_leader(partitions) {
            let found: Vec<_> = match self.offsets_at(&of_leader, timestamp, isolation) {
                Ok(found) => found.into_iter().map(|offset| offset.map_err(Rc::new)).collect(),
                Err(why) => vec![Err(Rc::new(why)); of_leader.len()],
            };
            results.insert(leader, found.into_iter());
        }
        partitions.iter().filter_map(|led| results.get_mut(&led.leader)?.next()).collect()
    }

    /// An offset of each partition of a topic, as in [`Client::offsets_at`], with retries.
    pub fn offsets(&mut self, topic: &Topic, timestamp: i64) -> Result<BTreeMap<i32, i64>, ClientError> {
        let mut offsets = BTreeMap::new();
        for partitions in by_leader(&topic.partitions()).into_values() {
            let found: Vec<i64> = self.retry(|client| {
                client.offsets_at(&partitions, timestamp, Isolation::default())?.into_iter().collect()
            })?;
            offsets.extend(partitions.iter().map(|led| led.id.partition).zip(found));
        }
        Ok(offsets)
    }

    /// Like [`Client::offsets`], in a single attempt, without the partitions that fail.
    pub fn known_offsets(&mut self, topic: &Topic, timestamp: i64) -> BTreeMap<i32, i64> {
        let found = self.offsets_of(&topic.partitions(), timestamp, Isolation::default());
        topic.leaders.keys().zip(found).filter_map(|(partition, offset)| Some((*partition, offset.ok()?))).collect()
    }
}
