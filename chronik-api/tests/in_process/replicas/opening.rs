//! Tests of a start that does not wait for all logs.

use super::*;

const LOGS: usize = 300;

/// A broker that has begun to open its logs. It continues only while the test waits, since both have one thread.
async fn opening(home: &std::path::Path) -> Cluster {
    let mut cluster = Cluster::new(1);
    cluster.start(1, Arc::new(SegmentEngine::start(home.to_owned(), SegmentOptions::default()).expect("starts")));
    let first = cluster.assignment(NodeId(1), Facts { epoch: 0, leader: 1, in_sync: &[1], in_sync_min: 1 });
    let all = (0..LOGS as i32).map(|partition| Assignment { id: LogId { partition, ..LOG }, ..first.clone() });
    cluster.nodes[&NodeId(1)].assign_within(all.collect(), Some(Duration::ZERO)).await;
    cluster
}

#[tokio::test]
async fn each_partition_is_served_when_its_log_is_open() {
    let home = tempfile::tempdir().expect("a directory");
    let cluster = opening(home.path()).await;
    let table = &cluster.nodes[&NodeId(1)];
    assert!(table.assignments.contains(LOG) && table.assign(Vec::new()).await.is_empty());
    while table.is_empty() {
        tokio::task::yield_now().await;
    }
    assert!(table.len() < LOGS && table.unchecked() == Some(LOGS - table.len()), "{} are open", table.len());
    table.all()[0].append(record("a"), Acks::Leader, cluster.clock.now()).expect("it is served");
    // A deletion waits for the log, which would otherwise be created afterwards.
    table.delete("segment", [LOG]).await.expect("deleted");
    assert_eq!((table.len(), table.unchecked()), (LOGS - 1, None));
    table.shut_down().await.expect("closed");
}

#[tokio::test]
async fn a_stop_does_not_wait_for_the_remaining_logs() {
    let home = tempfile::tempdir().expect("a directory");
    let cluster = opening(home.path()).await;
    let table = &cluster.nodes[&NodeId(1)];
    table.shut_down().await.expect("closed");
    assert!(
        table.len() < LOGS && table.unchecked().is_none() && table.offline().is_empty(),
        "{} are open",
        table.len()
    );
}
