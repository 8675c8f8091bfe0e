//! Internal topics that were deleted. [`super::queues`] has the consequences for share groups.

use super::clients::run_its_command;
use super::*;
use crate::broker::until;
use crate::producer::{Producer, Protocol, all_ended, committed, coordinator};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::alter_partition_reassignments::*;

impl Nodes {
    pub(super) fn delete_internal(&self, name: &str) {
        self.run(&format!("topic configure {name} chronik.delete.protection=false"), "");
        self.run(&format!("topic delete {name}"), "");
    }
}

fn has_topic(nodes: &Nodes, name: &str) -> bool {
    nodes.try_run(&format!("topic describe {name}"), "").is_ok()
}

#[test]
fn deleted_topics_are_created_again_without_a_client() {
    let mut nodes = Nodes::first_of_pair("");
    nodes.join(OTHER);
    for name in ["__consumer_offsets", "__transaction_state", "__share_group_state"] {
        assert!(!has_topic(&nodes, name));
        nodes.run(&format!("topic create {name}"), "");
        for flag in ["", " --dry-run"] {
            let refusal = nodes.try_run(&format!("topic delete {name}{flag}"), "").expect_err("it is protected");
            assert!(refusal.contains("chronik.delete.protection=false"), "{refusal}");
        }
        nodes.delete_internal(name);
        nodes.wait("the topic exists again", || has_topic(&nodes, name));
        nodes.wait_for_log(OTHER, &format!("{name} was deleted"));
    }
    nodes.ends(Kind::InternalTopicMissing);
}

#[tokio::test]
async fn a_deleted_topic_is_named_until_there_is_room_to_create_it_again() {
    let mut nodes = Nodes::pair("limits.partitions = 4");
    nodes.edit_all("offsets_partitions = 1", "offsets_partitions = 3");
    nodes.start_first();
    nodes.run("topic create __consumer_offsets --partitions 1", "");
    nodes.run("topic create large --partitions 3 --config chronik.undo.ms=0", "");
    nodes.delete_internal("__consumer_offsets");
    nodes.join(OTHER);
    let problem = nodes.shows(OTHER, Kind::InternalTopicMissing, "delete topics to get below limits.partitions");
    assert!(problem["what"].as_str().is_some_and(|what| what.contains("__consumer_offsets")), "{problem}");
    assert!(nodes.try_run("cluster health", "").is_err());
    // After a restart, only the lookups of clients show that the topic is needed.
    nodes.stop(OTHER);
    nodes.restart(1, &[]);
    nodes.join(OTHER);
    let mut client = nodes.client(1).await;
    assert_eq!(coordinator(&mut client, 0, "readers").await, ErrorCode::COORDINATOR_NOT_AVAILABLE);
    nodes.shows(OTHER, Kind::InternalTopicMissing, "delete topics to get below limits.partitions");
    nodes.run("topic delete large", "");
    until("the group has a coordinator", async || coordinator(&mut client, 0, "readers").await == ErrorCode::NONE)
        .await;
    nodes.ends(Kind::InternalTopicMissing);
    assert!(has_topic(&nodes, "__consumer_offsets"));
}

#[tokio::test]
async fn a_transaction_without_a_coordinator_is_named_until_it_is_aborted() {
    let mut nodes = Nodes::first_of_pair("");
    nodes.run("topic create t", "");
    Producer::of(nodes.client(1).await, Protocol::V1).await.write("t", &["open"]).await;
    nodes.delete_internal("__transaction_state");
    nodes.restart(1, &["--set", "transactions.max_timeout_ms=1000"]);
    nodes.join(OTHER);
    nodes.shows(OTHER, Kind::TransactionHangs, "Solve all other problems first");

    // A coordinator that is offline may have decided to commit.
    let mut client = nodes.client(1).await;
    let partitions = vec![ReassignablePartition { partition_index: 0, replicas: Some(vec![2]) }];
    let topics = vec![ReassignableTopic { name: "__transaction_state".into(), partitions }];
    client.ask(AlterPartitionReassignmentsRequest { topics, ..Default::default() }).await;
    until("it has moved", async || nodes.partition(1, "__transaction_state").await.replica_nodes == [2]).await;
    nodes.stop(OTHER);
    nodes.ends(Kind::TransactionHangs);
    nodes.join(OTHER);

    let problem = nodes.shows(OTHER, Kind::TransactionHangs, "abort it in this partition");
    assert_eq!(committed(&mut client, "t").await.0, 0);
    run_its_command(&nodes, &problem);
    nodes.ends(Kind::TransactionHangs);
    assert_eq!(all_ended(&mut client, "t", 2).await, [0]);
}
