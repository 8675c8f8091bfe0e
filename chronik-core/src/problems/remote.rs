//! The problems of this node with the object store.

use super::remedy::TOPICS_MAX;
use super::{Facts, Kind, Problem, Remedy};
use crate::remote::replace::Deletion;
use crate::remote::stream::lack_of_racks;
use std::collections::BTreeSet;
use std::time::Duration;

/// Shorter failures of an object store are usual, and are not reported.
pub const REMOTE_FAILING_MAX: Duration = Duration::from_secs(60);
/// A segment that has been due for its upload for longer is reported.
pub const UPLOAD_LAG_MAX: Duration = Duration::from_secs(900);

const STATUS: &str = "chronik remote status";

/// What this node knows about its use of the object store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteFacts {
    /// The failure that has lasted longest, with its description.
    pub failure: Option<(Duration, String)>,
    /// The longest time for which a segment has been due.
    pub upload_lag: Duration,
    /// Why records do not replicate through the store.
    pub stream_failure: Option<String>,
    /// The cause of `failure`, if the store works and lacks an object.
    pub lost: Option<LostObject>,
}

/// A missing or damaged object of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostObject {
    pub topic: String,
    pub partition: i32,
    /// The error, without advice.
    pub why: String,
    /// `None` if the lost offsets are unknown, or if the local log has them.
    pub deletion: Option<Deletion>,
    /// This node follows, and has kept records that the leader has trimmed.
    pub is_on_follower: bool,
}

impl LostObject {
    pub fn remedies(&self) -> [Remedy; 2] {
        let topic = self.topic.clone();
        let otherwise = match self.deletion {
            None if self.is_on_follower => Remedy::LeadFromFollower { topic, partition: self.partition },
            None => Remedy::VerifyStore { topic },
            Some(Deletion { log_start, first_lost, before }) => Remedy::DeleteRecords {
                topic,
                partition: self.partition,
                log_start: log_start.0,
                first_lost: first_lost.0,
                before: before.0,
            },
        };
        [Remedy::PutObjectBack, otherwise]
    }
}

fn remedies_of_stream(facts: &Facts<'_>) -> Vec<Remedy> {
    let node = facts.node;
    let own_rack = facts.image.broker(node).and_then(|broker| broker.rack.as_deref());
    let others = facts.image.brokers().values().filter(|broker| broker.id != node);
    let other_racks: Vec<Option<&str>> = others.map(|broker| broker.rack.as_deref()).collect();
    let mut remedies = Vec::new();
    if lack_of_racks(own_rack, &other_racks).is_some() {
        remedies.push(Remedy::configure(
            node,
            &["node.rack"],
            "Set node.rack to the zone of each node, and restart it.",
        ));
    } else {
        let advice = "If memory is used up, raise replication.store.memory_bytes.";
        remedies.extend([Remedy::TestStore, Remedy::configure(node, &["replication.store.memory_bytes"], advice)]);
    }
    let via_store = facts.image.topics().filter(|topic| topic.config.is_via_store);
    let topics: BTreeSet<String> = via_store.take(TOPICS_MAX).map(|topic| topic.name.to_string()).collect();
    if !topics.is_empty() {
        remedies.push(Remedy::UseLinks { topics });
    }
    remedies
}

pub(super) fn find(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    let node = facts.node;
    let RemoteFacts { failure, upload_lag, stream_failure, lost } = &facts.remote;
    if let Some(why) = stream_failure {
        let what = format!(
            "Node {node} replicates over the links instead of through the object store, which costs money: {why}"
        );
        let remedies = remedies_of_stream(facts);
        found.push(Problem::with_remedies(Kind::ReplicationStoreFails, false, what, remedies).with_command(STATUS));
    }
    if let Some((lasts, why)) = failure.as_ref().filter(|(lasts, _)| *lasts > REMOTE_FAILING_MAX) {
        let why = lost.as_ref().map_or(why, |lost| &lost.why);
        let what = format!("Tiered storage has failed on node {node} for {} s: {why}", lasts.as_secs());
        let remedies = lost.as_ref().map_or([Remedy::RepairStore, Remedy::AdoptStore], LostObject::remedies);
        found.push(Problem::with_remedies(Kind::RemoteFails, true, what, remedies).with_command(STATUS));
    } else if *upload_lag > UPLOAD_LAG_MAX {
        let what =
            format!("Segments on node {node} have waited {} minutes for their upload.", upload_lag.as_secs() / 60);
        let keys = ["remote.upload_bytes_per_second", "remote.memory_bytes"];
        let remedy = Remedy::configure(node, &keys, Kind::UploadsLate.remedy());
        found.push(Problem::with_remedies(Kind::UploadsLate, false, what, [remedy]).with_command(STATUS));
    }
}
