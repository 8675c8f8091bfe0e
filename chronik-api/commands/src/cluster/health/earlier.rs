//! The health of a cluster whose running nodes all have an earlier release, as before the first restart of an upgrade.
//!
//! The command collects the state with Kafka's APIs. A node counts if it answers, and all must have the same metadata.

use crate::cluster::voters::Quorum;
use crate::configs::{self, Owner};
use chronik_client::health::Health;
use chronik_client::{Client, ClientError, To, check as check_code};
use chronik_core::ids::NodeId;
use chronik_core::metadata::health::{Reason, Replicas, Survey, Trouble};
use chronik_core::metadata::image::Partition;
use chronik_proto_kafka::api::describe_log_dirs::DescribeLogDirsRequest;
use chronik_proto_kafka::api::metadata::{MetadataRequest, MetadataResponse};
use std::collections::{BTreeMap, BTreeSet};

/// The partitions by topic and number.
type Partitions = BTreeMap<(String, i32), Partition>;

pub(super) fn check(client: &mut Client, can_stop: Option<i32>) -> Result<Health, ClientError> {
    let metadata = client.retry_anywhere(|client| client.metadata(None, false))?;
    let partitions = partitions_of(&metadata);
    let topics: BTreeSet<&str> = partitions.keys().map(|(topic, _)| topic.as_str()).collect();
    let (mut survey, mut doubts) = (Survey::default(), BTreeSet::new());
    for node in metadata.brokers.iter().map(|broker| broker.node_id) {
        match look(client, To::Node(node)) {
            Ok((theirs, logs)) => {
                survey.nodes.insert(NodeId(node), None);
                if theirs != partitions {
                    doubts.insert("The nodes have different metadata.");
                } else if logs.iter().any(|topic| !topics.contains(topic.as_str())) {
                    doubts.insert(
                        "The user may not describe all topics, which nodes of an earlier release need for this.",
                    );
                }
            }
            Err(why) if why.is_transient() => drop(survey.nodes.insert(NodeId(node), Some(Trouble::Silent))),
            Err(why) => return Err(why),
        }
    }
    let mut members: Vec<NodeId> = partitions.values().flat_map(|state| state.replicas.iter().copied()).collect();
    match Quorum::fetch(client) {
        Ok(Quorum { voters, observers, .. }) => {
            // A node with a new data directory is an observer beside its former directory.
            let has_vote = |node| observers.iter().all(|observer| observer.replica_id != node);
            survey.voters = voters.iter().map(|voter| (NodeId(voter.replica_id), has_vote(voter.replica_id))).collect();
            members.extend(voters.iter().chain(&observers).map(|member| NodeId(member.replica_id)));
        }
        Err(why) if why.is_transient() => {
            return Ok(Health::new(None, vec![Reason::unknown_state("No controller answers.")]));
        }
        Err(why) => return Err(why),
    }
    for node in members {
        // Fenced nodes are not in the metadata for clients.
        survey.nodes.entry(node).or_insert(Some(Trouble::Silent));
    }
    let mut in_sync_min: BTreeMap<&str, usize> = BTreeMap::new();
    for topic in topics.into_iter().filter(|_| can_stop.is_some()) {
        let doing = format!("asking for the configuration of topic {topic}");
        let value = configs::value(client, To::Any, Owner::Topic(topic), "min.insync.replicas", &doing)?;
        in_sync_min.extend(value.parse::<usize>().map(|count| (topic, count)));
    }
    let mut replicas = Vec::new();
    for ((topic, number), state) in &partitions {
        let in_sync_min = in_sync_min.get(topic.as_str()).copied().unwrap_or(usize::MAX).min(state.replicas.len());
        replicas.push(Replicas { topic, number: *number, state, in_sync_min });
    }
    let reasons = doubts.into_iter().map(Reason::unknown_state).chain(survey.reasons(&replicas, can_stop.map(NodeId)));
    Ok(Health::new(None, reasons.collect()))
}

/// The partitions as a node sees them, and the topics of its logs, which include those that the user may not describe.
fn look(client: &mut Client, node: To) -> Result<(Partitions, Vec<String>), ClientError> {
    let metadata = client.ask(node, &MetadataRequest { topics: None, ..Default::default() })?;
    let logs = client.ask(node, &DescribeLogDirsRequest { topics: None })?;
    check_code(logs.error_code, None, || "asking for the logs of a node".into())?;
    let topics = logs.results.iter().flat_map(|directory| &directory.topics).map(|topic| topic.name.to_string());
    Ok((partitions_of(&metadata), topics.collect()))
}

fn partitions_of(metadata: &MetadataResponse) -> Partitions {
    let nodes = |ids: &[i32]| ids.iter().copied().map(NodeId).collect();
    let mut all = Partitions::new();
    for topic in &metadata.topics {
        for it in &topic.partitions {
            let leader = (it.leader_id >= 0).then_some(NodeId(it.leader_id));
            let state = Partition {
                leader,
                replicas: nodes(&it.replica_nodes),
                isr: nodes(&it.isr_nodes),
                ..Default::default()
            };
            all.insert((topic.name.as_deref().unwrap_or_default().to_owned(), it.partition_index), state);
        }
    }
    all
}
