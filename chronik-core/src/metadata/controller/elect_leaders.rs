//! ElectLeaders (KIP-183, KIP-460): elects the preferred replica, or any available one, which may lose records.

use super::Decision;
use super::draft::Draft;
use super::partition_state::Lead;
use crate::ids::LogId;
use crate::metadata::image::{Image, Partition};

/// The type of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionKind {
    /// Elects the first replica in the preferred racks of the topic, or else the first one in the list.
    Preferred,
    /// Elects a replica that is not in sync if there is no other.
    Unclean,
}

/// Why there was no election.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ElectLeaderError {
    #[error("No such topic as {0}")]
    UnknownTopic(String),
    #[error("No such partition as {topic}-{partition}")]
    UnknownPartition { topic: String, partition: i32 },
    #[error("Leader election not needed for topic partition.")]
    NotNeeded,
    #[error("The preferred leader was not available.")]
    PreferredNotAvailable,
    #[error("Eligible topic partition leaders are not available.")]
    NoneEligible,
}

/// A partition by topic name and number, with the result of its election.
pub type Election = (String, i32, Result<(), ElectLeaderError>);

/// Elects leaders for these partitions and returns a result for each. An unclean election may still have to compare the logs of
/// its candidates.
pub fn elect_leaders(image: &Image, kind: ElectionKind, partitions: &[(String, i32)]) -> Decision<Vec<Election>> {
    let mut draft = Draft::new(image);
    let mut elect_one = |name: &String, number: i32| {
        let topic = image.topic(name).ok_or_else(|| ElectLeaderError::UnknownTopic(name.clone()))?;
        let unknown = || ElectLeaderError::UnknownPartition { topic: name.clone(), partition: number };
        let partition = topic.partition(number).ok_or_else(unknown)?;
        // A repeated partition has a result each time, but is elected only once.
        elect(&mut draft, kind, LogId { topic: topic.id, partition: number }, partition)
    };
    let reply = partitions.iter().map(|(name, number)| (name.clone(), *number, elect_one(name, *number))).collect();
    draft.decide(reply)
}

/// Elects leaders for all partitions. Partitions that need no election are not returned, as in Kafka.
pub fn elect_all_leaders(image: &Image, kind: ElectionKind) -> Decision<Vec<Election>> {
    let mut draft = Draft::new(image);
    let mut reply = Vec::new();
    for topic in image.topics() {
        for (number, partition) in (0..).zip(&topic.partitions) {
            match elect(&mut draft, kind, LogId { topic: topic.id, partition: number }, partition) {
                Err(ElectLeaderError::NotNeeded) => {}
                outcome => reply.push((topic.name.to_string(), number, outcome)),
            }
        }
    }
    draft.decide(reply)
}

fn elect(draft: &mut Draft, kind: ElectionKind, log: LogId, was: &Partition) -> Result<(), ElectLeaderError> {
    let image = draft.image();
    let preferred = image.topic_by_id(log.topic).and_then(|it| it.config.leader_racks.preferred(image, was).next());
    let (lead, needed, refusal) = match kind {
        ElectionKind::Preferred => (Lead::Prefer, was.leader != preferred, ElectLeaderError::PreferredNotAvailable),
        ElectionKind::Unclean => (Lead::AnyReplica, was.leader.is_none(), ElectLeaderError::NoneEligible),
    };
    if !needed {
        return Err(ElectLeaderError::NotNeeded);
    }
    let elected = |draft: &Draft| {
        let leader = draft.image().partition(log.topic, log.partition).and_then(|partition| partition.leader);
        match kind {
            ElectionKind::Preferred => leader == preferred,
            ElectionKind::Unclean => leader.is_some(),
        }
    };
    if !elected(draft) {
        draft.update(log, None, lead);
    }
    let is_comparing = draft.image().partition(log.topic, log.partition).is_some_and(|it| it.comparison.is_pending());
    if elected(draft) || kind == ElectionKind::Unclean && is_comparing { Ok(()) } else { Err(refusal) }
}
