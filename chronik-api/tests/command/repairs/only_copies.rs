//! An only copy that has lost records gives their offsets to no new record.

use super::*;

/// The offsets and keys of the records from this offset on.
fn offsets(nodes: &Nodes, from: i64) -> Vec<(i64, String)> {
    let lines = nodes.run(&format!("consume t -o {from} -e --json"), "");
    let records = lines.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    records.map(|it| (it["offset"].as_i64().expect("a number"), it["key"].as_str().expect("text").into())).collect()
}

fn copy(from: &Path, to: &Path) {
    assert!(std::process::Command::new("cp").arg("-R").args([from, to]).status().is_ok_and(|it| it.success()));
}

/// Nodes with the topic `t`, and the node of its only replica.
fn with_only_copy(count: usize) -> (Nodes, usize) {
    let mut nodes = Nodes::new(count);
    nodes.configure(NO_SCRUB, None);
    nodes.start_all();
    nodes.run("topic create t --partitions 1 --replication-factor 1 --config min.insync.replicas=1", "");
    write(&nodes, 0..1);
    let node = nodes.ids().find(|node| find(&nodes.path(*node, "data"), "record-00").is_some());
    (nodes, node.expect("a node has the record"))
}

fn folder(nodes: &Nodes, node: usize) -> PathBuf {
    position_of(nodes, node, 0).0.parent().expect("a segment is in a folder").to_owned()
}

/// Puts the older segment back while the nodes are stopped. The checkpoint stays.
fn lose_end(nodes: &mut Nodes, older: &Path, log: &Path) {
    while_stopped(nodes, |_| {
        let segment = format!("{:020}.log", 0);
        fs::rename(older.join(&segment), log.join(&segment)).expect("moved");
        fs::remove_file(log.join(segment).with_extension("index")).expect("the stop has written it");
    });
}

#[tokio::test]
async fn a_log_that_ends_before_its_checkpoint_continues_after_it_and_aborts_its_open_transaction() {
    let (mut nodes, node) = with_only_copy(1);
    let (log, older) = (folder(&nodes, node), nodes.path(node, "older"));
    let mut producer = Producer::of(nodes.client(node).await, Protocol::V1).await;
    producer.write("t", &["aborted"]).await;
    copy(&log, &older);
    producer.end(false).await;
    all_ended(&mut nodes.client(node).await, "t", 3).await;
    write(&nodes, 3..6);
    lose_end(&mut nodes, &older, &log);
    write(&nodes, 6..7);
    for _ in 0..2 {
        assert_eq!(offsets(&nodes, 2), [(6, "6".into())]);
        let (stable, aborted, _) = committed(&mut nodes.client(node).await, "t").await;
        assert_eq!((stable, aborted), (7, vec![1]));
        nodes.wait("the loss is named", || nodes.status(node).contains("lost: offsets 2 to 5."));
        while_stopped(&mut nodes, |_| {});
    }
}

#[test]
fn a_node_of_a_cluster_fills_the_lost_offsets_before_it_leads() {
    let (mut nodes, node) = with_only_copy(2);
    let (log, older) = (folder(&nodes, node), nodes.path(node, "older"));
    copy(&log, &older);
    write(&nodes, 1..3);
    lose_end(&mut nodes, &older, &log);
    nodes.run("topic configure t unclean.leader.election.enable=true", "");
    write(&nodes, 3..4);
    assert_eq!(offsets(&nodes, 0), [(0, "0".into()), (3, "3".into())]);
    nodes.wait("the loss is named", || nodes.status(node).contains("lost: offsets 1 to 2."));
}

#[test]
fn an_older_or_empty_log_continues_after_the_high_watermark_that_its_node_has_stored() {
    let (mut nodes, node) = with_only_copy(2);
    let (log, older) = (folder(&nodes, node), nodes.path(node, "older"));
    while_stopped(&mut nodes, |_| copy(&log, &older));
    write(&nodes, 1..3);
    while_stopped(&mut nodes, |_| fs::remove_dir_all(&log).and_then(|()| fs::rename(&older, &log)).expect("moved"));
    write(&nodes, 3..4);
    assert_eq!(offsets(&nodes, 0), [(0, "0".into()), (3, "3".into())]);
    nodes.wait("the loss is named", || nodes.status(node).contains("lost: offsets 1 to 2."));

    while_stopped(&mut nodes, |_| fs::remove_dir_all(&log).expect("removed"));
    nodes.wait_for_log(node, "the log with its records is missing");
    assert!(nodes.process(node).terminate(TIMEOUT).is_some());
    nodes.start_with(node, &["--serve-copy", "t"]);
    nodes.wait("the first node answers", || nodes.try_run("topic list", "").is_ok());
    write(&nodes, 4..5);
    assert_eq!(offsets(&nodes, 0), [(4, "4".into())]);
}
