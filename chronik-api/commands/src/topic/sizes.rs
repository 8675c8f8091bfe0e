//! The bytes of topics on the disks of the brokers, for `chronik topic list --sizes`.
//!
//! **Invariant:** a sum that lacks a replica is unknown, and never shown as a smaller size.

use chronik_admin::failure::{self, Failure};
use chronik_admin::text;
use chronik_client::{Client, ClientError, To, check};
use chronik_proto_kafka::api::describe_log_dirs::DescribeLogDirsRequest;
use chronik_proto_kafka::api::metadata::MetadataResponseTopic;
use chronik_proto_kafka::{ErrorCode, Str};
use std::collections::{BTreeMap, BTreeSet};

/// The bytes of replicas, by topic, partition and node.
type Replicas = BTreeMap<(Str, i32, i32), u64>;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Size {
    /// One copy of the records.
    pub of_leaders: Option<u64>,
    pub of_all_replicas: Option<u64>,
}

/// The size of each topic, in the same order. It asks each node once.
pub(super) fn read(client: &mut Client, topics: &[MetadataResponseTopic]) -> Result<Vec<Size>, Failure> {
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let nodes: BTreeSet<i32> = partitions.flat_map(|at| at.replica_nodes.iter().copied()).collect();
    let mut replicas = Replicas::new();
    for node in nodes {
        match add_replicas(client, node, &mut replicas) {
            Ok(()) => {}
            Err(why) if why.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                return Err(Failure::from(why).with_hint(
                    "--sizes needs the right to describe the cluster. Allow it with `chronik acl add`, or leave the option out.",
                ));
            }
            Err(why) => failure::note(&format!("chronik: warning: the sizes on node {node} are unknown: {why}")),
        }
    }
    let sizes: Vec<Size> = topics.iter().map(|topic| Size::of(topic, &replicas)).collect();
    let unknown = sizes.iter().filter(|size| size.of_leaders.is_none() || size.of_all_replicas.is_none()).count();
    if unknown > 0 {
        failure::note(&format!(
            "A size is unknown for {}: a replica is offline or not created yet, or a partition has no leader. \
             `chronik topic describe` shows the partitions.",
            text::counted(unknown, "topic")
        ));
    }
    Ok(sizes)
}

fn add_replicas(client: &mut Client, node: i32, replicas: &mut Replicas) -> Result<(), ClientError> {
    let answer = client.ask(To::Node(node), &DescribeLogDirsRequest { topics: None })?;
    check(answer.error_code, None, || "asking for the sizes of logs".into())?;
    for topic in answer.results.iter().flat_map(|directory| &directory.topics) {
        // A replica that moves between disks also has an incomplete future log.
        for log in topic.partitions.iter().filter(|log| !log.is_future_key) {
            if let Ok(bytes) = u64::try_from(log.partition_size) {
                replicas.insert((topic.name.clone(), log.partition_index, node), bytes);
            }
        }
    }
    Ok(())
}

impl Size {
    fn of(topic: &MetadataResponseTopic, replicas: &Replicas) -> Self {
        let name = topic.name.clone().unwrap_or_default();
        let add = |sum: u64, (partition, node): (i32, i32)| {
            replicas.get(&(name.clone(), partition, node)).map(|bytes| sum.saturating_add(*bytes))
        };
        let mut leaders = topic.partitions.iter().map(|at| (at.partition_index, at.leader_id));
        let mut all =
            topic.partitions.iter().flat_map(|at| at.replica_nodes.iter().map(|node| (at.partition_index, *node)));
        Self { of_leaders: leaders.try_fold(0, add), of_all_replicas: all.try_fold(0, add) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_proto_kafka::api::metadata::MetadataResponsePartition;

    #[test]
    fn a_sum_that_lacks_a_replica_is_unknown() {
        let size = |leaders: [i32; 2], silent_node: i32| {
            let partition = |(partition_index, leader_id)| MetadataResponsePartition {
                partition_index,
                leader_id,
                replica_nodes: vec![1, 2],
                ..Default::default()
            };
            let partitions = (0..).zip(leaders).map(partition).collect();
            let topic = MetadataResponseTopic { name: Some("t".into()), partitions, ..Default::default() };
            let logs = [("t", 0, 1, 1), ("t", 0, 2, 20), ("t", 1, 1, 300), ("t", 1, 2, 4_000), ("u", 0, 1, 50_000)];
            let logs = logs.into_iter().filter(|log| log.2 != silent_node);
            let replicas = logs.map(|(topic, partition, node, bytes)| ((topic.into(), partition, node), bytes));
            let size = Size::of(&topic, &replicas.collect());
            (size.of_leaders, size.of_all_replicas)
        };
        assert_eq!(size([1, 2], 0), (Some(4_001), Some(4_321)));
        assert_eq!(size([1, 1], 2), (Some(301), None));
        assert_eq!(size([1, 2], 2), (None, None));
        assert_eq!(size([1, -1], 0), (None, Some(4_321)));
    }
}
