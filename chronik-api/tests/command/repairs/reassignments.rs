//! Reassignments through the Kafka API while damaged records cannot be repaired, because a node is stopped.

use super::*;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::alter_partition_reassignments::*;

/// Sends one request with these goals for `t`, and returns the code and the message for each.
async fn reassign(nodes: &Nodes, goals: &[Option<&[i32]>]) -> Vec<(i16, String)> {
    let began = Instant::now();
    loop {
        let partitions =
            goals.iter().map(|goal| ReassignablePartition { partition_index: 0, replicas: goal.map(Vec::from) });
        let topics = vec![ReassignableTopic { name: "t".into(), partitions: partitions.collect() }];
        let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        if let Some(topic) = nodes.client(1).await.ask_in(0, request).await.responses.pop() {
            let results = topic.partitions.into_iter();
            return results
                .map(|it| (it.error_code, it.error_message.as_deref().unwrap_or_default().to_owned()))
                .collect();
        }
        nodes.check_time(began, "a controller answers");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn accepted(nodes: &Nodes, goal: Option<&[i32]>) {
    assert_eq!(reassign(nodes, &[goal]).await, [(0, String::new())]);
}

async fn wait_for_replicas(nodes: &Nodes, replicas: &[i32]) {
    let began = Instant::now();
    while nodes.partition(1, "t").await.replica_nodes != replicas {
        nodes.check_time(began, "the reassignment has ended");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn wait_for_two_in_sync(nodes: &Nodes) {
    let began = Instant::now();
    while nodes.partition(1, "t").await.isr_nodes.len() < 2 {
        nodes.check_time(began, "two replicas are in sync");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn without_node_2(replicas: &[i32]) -> Nodes {
    let nodes = filled(3, NO_SCRUB, "segment.bytes=1048576 --config min.insync.replicas=1");
    accepted(&nodes, Some(replicas)).await;
    wait_for_replicas(&nodes, replicas).await;
    assert!(nodes.process(2).terminate(TIMEOUT).is_some());
    nodes
}

/// Damages the fifth record on these nodes, and lets them find that.
fn damage_on(nodes: &mut Nodes, damaged: &[usize], damage: fn((PathBuf, usize))) {
    for &node in damaged {
        assert!(nodes.process(node).terminate(TIMEOUT).is_some());
        damage(position_of(nodes, node, 4));
        nodes.start(node);
        nodes.wait("it is ready again", || nodes.log(node).matches(" is ready\n").count() == 2);
    }
    for &node in damaged {
        nodes.wait("the damage is known", || {
            nodes.try_run("cluster scrub t", "").is_err()
                && nodes.status(node).contains(&format!("missing on node {node}"))
        });
    }
}

#[tokio::test]
async fn replicas_are_not_removed_while_a_remaining_one_is_damaged() {
    let mut nodes = without_node_2(&[1, 2, 3]).await;
    damage_on(&mut nodes, &[1, 3], spoil);
    // One of the damaged nodes is the controller.
    let results = reassign(&nodes, &[Some(&[1]), Some(&[3, 2, 1]), Some(&[3])]).await;
    assert_eq!(results[1].0, 0);
    for (node, (code, why)) in [(1, &results[0]), (3, &results[2])] {
        assert_eq!(*code, ErrorCode::INVALID_REPLICA_ASSIGNMENT.0);
        assert!(why.contains(&format!("on node {node}")) && why.contains("`chronik cluster scrub t`"), "{why}");
    }
    wait_for_replicas(&nodes, &[3, 2, 1]).await;
    // A remaining node that is down prevents nothing.
    accepted(&nodes, Some(&[2])).await;
    accepted(&nodes, None).await;

    nodes.start(2);
    nodes.wait("all are repaired", || nodes.try_run("cluster scrub t", "").is_ok());
    accepted(&nodes, Some(&[1])).await;
    wait_for_replicas(&nodes, &[1]).await;
    assert!(nodes.records("t") == records(0..25));
}

#[tokio::test]
async fn a_complete_copy_is_not_cancelled_while_the_original_is_damaged() {
    let mut nodes = without_node_2(&[1]).await;
    accepted(&nodes, Some(&[2, 3])).await;
    wait_for_two_in_sync(&nodes).await;
    damage_on(&mut nodes, &[1, 3], spoil);
    wait_for_two_in_sync(&nodes).await;
    for goal in [None, Some(&[2][..])] {
        assert!(reassign(&nodes, &[goal]).await[0].1.contains("missing on node 1"), "{goal:?}");
    }
}

#[tokio::test]
async fn a_removal_waits_if_the_remaining_replica_returns_with_damage() {
    let mut nodes = without_node_2(&[1, 2]).await;
    // One record has no copy, so the repair of the missing segment does not end.
    damage_on(&mut nodes, &[1], spoil);
    fs::remove_file(position_of(&nodes, 2, 4).0).expect("removed");
    accepted(&nodes, Some(&[2])).await;
    nodes.start(2);
    wait_for_two_in_sync(&nodes).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(nodes.partition(1, "t").await.replica_nodes, [2, 1]);
    // Until it is fenced, the node is in sync and does not answer.
    nodes.process(2).kill();
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(nodes.partition(1, "t").await.replica_nodes, [2, 1]);
    nodes.start(2);
    wait_for_two_in_sync(&nodes).await;
    nodes.wait("the record is given up", || nodes.try_run("cluster scrub t --give-up", "").is_ok());
    wait_for_replicas(&nodes, &[2]).await;
    assert!(nodes.records("t") == records(0..4) + &records(5..25));
}

async fn a_move_waits_for_the_intact_copy(damage: fn((PathBuf, usize))) {
    let mut nodes = without_node_2(&[1, 2]).await;
    damage_on(&mut nodes, &[1], damage);
    accepted(&nodes, Some(&[1, 3])).await;
    tokio::time::sleep(Duration::from_secs(8)).await;
    assert_eq!(nodes.partition(1, "t").await.replica_nodes, [1, 3, 2]);
    accepted(&nodes, None).await;
    accepted(&nodes, Some(&[3])).await;
    nodes.start(2);
    wait_for_replicas(&nodes, &[3]).await;
    assert!(nodes.records("t") == records(0..25));
}

#[tokio::test]
async fn a_move_waits_for_the_intact_copy_of_a_damaged_batch() {
    a_move_waits_for_the_intact_copy(spoil).await;
}

#[tokio::test]
async fn a_move_waits_for_the_intact_copy_of_a_missing_first_segment() {
    a_move_waits_for_the_intact_copy(|(path, _)| fs::remove_file(path).expect("removed")).await;
}
