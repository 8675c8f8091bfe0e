//! Elections after a crash of all nodes.

use super::removed::{kill, started, until_alone_in_sync};
use super::{NO_SCRUB, healthy, position_of, records, shorten, spoil, write};
use crate::isolation::nodes::Nodes;
use std::fs;
use std::time::{Duration, Instant};

#[tokio::test]
async fn a_damaged_last_batch_makes_no_intact_replica_truncate() {
    let mut nodes = Nodes::new(3);
    // A journal would restore the batch.
    nodes.configure(&format!("{NO_SCRUB}\nstorage.segment.sync_journal_bytes = 0"), None);
    nodes.start_all();
    nodes.run("topic create t --partitions 1", "");
    healthy(&nodes);
    let preferred = nodes.partition(1, "t").await.replica_nodes[0] as usize;
    let mut written = String::new();
    for (record, change) in [spoil, shorten].into_iter().enumerate() {
        let line = format!("record-{record:02}\n");
        nodes.run("produce t", &line);
        written += &line;
        nodes.ids().for_each(|node| nodes.process(node).signal(rustix::process::Signal::KILL));
        nodes.wait("all nodes have ended", || nodes.ids().all(|node| nodes.process(node).has_ended()));
        change(position_of(&nodes, preferred, record));
        // A stored high watermark would protect the record, too. The nodes may not have written one yet.
        nodes.ids().for_each(|node| _ = fs::remove_file(nodes.path(node, "data/watermarks.json")));
        nodes.start_all();
        healthy(&nodes);
        assert_eq!(nodes.records("t"), written);
    }
}

#[tokio::test]
async fn the_status_names_a_replica_that_lacks_records_and_its_remedy_elects_the_best_log() {
    let mut nodes = started(2);
    nodes.run("topic create t --partitions 1", "");
    healthy(&nodes);
    nodes.run("produce t", "record-00\n");
    let watermarks = nodes.path(1, "data/watermarks.json");
    nodes.wait("the watermark is stored", || fs::read_to_string(&watermarks).is_ok_and(|it| it.contains(",1]]")));
    kill(&nodes, 3);
    let began = Instant::now();
    while nodes.partition(1, "t").await.isr_nodes.contains(&3) {
        nodes.check_time(began, "node 3 is not in sync");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    kill(&nodes, 1);
    kill(&nodes, 2);
    spoil(position_of(&nodes, 1, 0));
    nodes.start(1);
    nodes.start(3);
    let what =
        "Partition t-0 has no leader: committed records are missing on node 1, and the election waits for node 2";
    nodes.wait("both replicas are named", || nodes.status(1).contains(what));
    nodes.wait_for_log(1, "logs lack records that were committed before the start");
    let remedy = "topic configure t unclean.leader.election.enable=true";
    let status = nodes.status(1);
    assert!(
        status.contains(&format!("Start node 2. Only if the missing logs are lost, run `chronik {remedy}`")),
        "{status}"
    );
    nodes.run(remedy, "");
    nodes.wait("there is a leader", || {
        let status = nodes.status(1);
        status.contains("node_down") && !status.contains("no_leader")
    });
    assert_eq!(nodes.records("t"), "record-00\n");
}

#[tokio::test]
async fn a_damaged_last_leader_without_syncs_advises_the_election_of_an_intact_replica() {
    let mut nodes = started(2);
    let config = "--config chronik.durability=replicated --config segment.bytes=1048576";
    nodes.run(&format!("topic create t --partitions 1 --replication-factor 2 {config}"), "");
    write(&nodes, 0..25);
    let partition = nodes.partition(1, "t").await;
    let leader = partition.leader_id as usize;
    let follower = partition.replica_nodes.iter().sum::<i32>() as usize - leader;
    kill(&nodes, follower);
    until_alone_in_sync(&nodes, leader).await;
    kill(&nodes, leader);
    // Without the segment, no checksum proves a copy identical.
    fs::remove_file(position_of(&nodes, leader, 14).0).expect("removed");
    nodes.start(follower);
    nodes.wait("it is ready again", || nodes.log(follower).matches(" is ready\n").count() == 2);
    nodes.start(leader);
    nodes.wait_for_log(leader, "`chronik topic configure t unclean.leader.election.enable=true`");
    nodes.run("topic configure t unclean.leader.election.enable=true", "");
    nodes.wait_for_log(leader, "the log was quarantined, and is filled anew by its leader");
    healthy(&nodes);
    assert!(nodes.records("t") == records(0..25));
}
