//! Reports events in a cluster by comparing successive snapshots of its metadata.

use chronik_client::security::Security;
use chronik_client::{Client, ClientError, To};
use chronik_proto_kafka::api::describe_quorum::{DescribeQuorumRequest, PartitionData, TopicData};
use chronik_proto_kafka::api::metadata::MetadataResponse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The timeout of one request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of lines per topic and snapshot. Further changes are summarized.
const LINES_MAX: usize = 6;

/// The state of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
struct PartitionState {
    leader: i32,
    in_sync: Vec<i32>,
    replicas: usize,
}

/// The state of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Snapshot {
    nodes: BTreeSet<i32>,
    controller: Option<(i32, i32)>,
    topics: BTreeMap<String, BTreeMap<i32, PartitionState>>,
}

/// Polls the cluster.
pub(super) struct Watch {
    bootstrap: String,
    security: Security,
    client: Option<Client>,
    last: Snapshot,
}

impl Watch {
    pub fn new(bootstrap: String, security: Security) -> Self {
        let security = Security { client_id: Some(crate::faults::OBSERVER), ..security };
        Self { bootstrap, security, client: None, last: Snapshot::default() }
    }

    /// The events since the last call; none while no node answers.
    pub fn look(&mut self) -> Vec<String> {
        let connect = || Client::connect_with(&self.bootstrap, STATUS_TIMEOUT, self.security.clone()).ok();
        let Some(mut client) = self.client.take().or_else(connect) else { return Vec::new() };
        // The node may be down. The next call connects to another one.
        let Ok(snapshot) = see(&mut client) else { return Vec::new() };
        let lines = changes(&self.last, &snapshot);
        (self.client, self.last) = (Some(client), snapshot);
        lines
    }
}

fn see(client: &mut Client) -> Result<Snapshot, ClientError> {
    let metadata = client.metadata(None, false)?;
    let asked = PartitionData { partition_index: 0 };
    let topic = TopicData { topic_name: "__cluster_metadata".into(), partitions: vec![asked] };
    let quorum = client.ask(To::Any, &DescribeQuorumRequest { topics: vec![topic] })?;
    let leads = quorum.topics.iter().flat_map(|topic| &topic.partitions).next();
    let controller = leads.filter(|quorum| quorum.leader_id >= 0).map(|quorum| (quorum.leader_id, quorum.leader_epoch));
    Ok(snapshot(&metadata, controller))
}

fn snapshot(metadata: &MetadataResponse, controller: Option<(i32, i32)>) -> Snapshot {
    let mut topics = BTreeMap::new();
    for topic in metadata.topics.iter().filter(|topic| !topic.is_internal) {
        let partition = |partition: &chronik_proto_kafka::api::metadata::MetadataResponsePartition| {
            let mut in_sync = partition.isr_nodes.clone();
            in_sync.sort_unstable();
            let seen = PartitionState { leader: partition.leader_id, in_sync, replicas: partition.replica_nodes.len() };
            (partition.partition_index, seen)
        };
        let name = topic.name.as_ref().map(ToString::to_string).unwrap_or_default();
        topics.insert(name, topic.partitions.iter().map(partition).collect());
    }
    Snapshot { nodes: metadata.brokers.iter().map(|node| node.node_id).collect(), controller, topics }
}

/// Describes the differences between two snapshots.
pub(super) fn changes(before: &Snapshot, now: &Snapshot) -> Vec<String> {
    let mut lines = Vec::new();
    let listed = |nodes: &[i32]| nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if now.controller != before.controller {
        match now.controller {
            Some((node, term)) => lines.push(format!("node {node} leads the metadata (term {term})")),
            None => lines.push("nobody leads the metadata".into()),
        }
    }
    for node in now.nodes.difference(&before.nodes) {
        lines.push(format!("node {node} serves"));
    }
    for node in before.nodes.difference(&now.nodes) {
        lines.push(format!("node {node} is fenced"));
    }
    for name in before.topics.keys().filter(|name| !now.topics.contains_key(*name)) {
        lines.push(format!("topic {name} is deleted"));
    }
    for (name, partitions) in &now.topics {
        let Some(known) = before.topics.get(name) else {
            let replicas = partitions.values().next().map_or(0, |seen| seen.replicas);
            lines.push(format!("topic {name}: {} partitions, {replicas} replicas each", partitions.len()));
            continue;
        };
        let mut changed = Vec::new();
        for (number, seen) in partitions {
            let Some(was) = known.get(number) else {
                changed.push(format!("{name}-{number}: new, led by node {}", seen.leader));
                continue;
            };
            if was.leader != seen.leader {
                changed.push(match seen.leader {
                    ..0 => format!("{name}-{number}: nobody leads it"),
                    leader => format!("{name}-{number}: node {leader} leads, in sync {}", listed(&seen.in_sync)),
                });
            } else if was.in_sync != seen.in_sync {
                changed.push(format!("{name}-{number}: in sync {}", listed(&seen.in_sync)));
            }
        }
        let more = changed.len().saturating_sub(LINES_MAX);
        lines.extend(changed.into_iter().take(LINES_MAX));
        if more > 0 {
            lines.push(format!("{name}: {more} more partitions changed"));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(leader: i32, in_sync: &[i32]) -> PartitionState {
        PartitionState { leader, in_sync: in_sync.to_vec(), replicas: 3 }
    }

    #[test]
    fn changes_are_reported_once_and_summarized() {
        let mut before = Snapshot { nodes: BTreeSet::from([1, 2, 3]), controller: Some((1, 4)), ..Snapshot::default() };
        before.topics.insert("t".into(), (0..12).map(|number| (number, seen(1, &[1, 2, 3]))).collect());
        before.topics.insert("gone".into(), BTreeMap::new());
        assert_eq!(changes(&before, &before), Vec::<String>::new());
        let mut now = Snapshot { nodes: BTreeSet::from([2, 3]), controller: Some((2, 5)), ..Snapshot::default() };
        now.topics.insert("t".into(), (0..12).map(|number| (number, seen(2, &[2, 3]))).collect());
        now.topics.insert("new".into(), BTreeMap::from([(0, seen(3, &[2, 3]))]));
        let lines = changes(&before, &now);
        for line in [
            "node 2 leads the metadata (term 5)",
            "node 1 is fenced",
            "topic gone is deleted",
            "topic new: 1 partitions, 3 replicas each",
            "t-0: node 2 leads, in sync 2, 3",
            "t: 6 more partitions changed",
        ] {
            assert!(lines.iter().any(|one| one == line), "{line:?} in {lines:#?}");
        }
        assert_eq!(lines.len(), 11);
    }
}
