//! Each test exceeds a limit of the manual, and puts the worst values last.

use super::*;
use chronik_runtime::metrics::{CompactionBlocker, CompactionSample, GroupSample, PartitionLag, ShareSample};
use chronik_wire::operations::reports::RemotePartition;
use chronik_wire::status::MirrorStatus;

struct Fixed(Snapshot);

#[async_trait::async_trait]
impl MetricsSource for Fixed {
    async fn snapshot(&self) -> Snapshot {
        self.0.clone()
    }
}

/// Checks that a scrape has these lines, and so many series of these families.
async fn check(snapshot: Snapshot, lines: &[&str], families: &[(&str, usize)]) {
    let exposition = Exposition::new(Arc::default(), Arc::new(Fixed(snapshot)), Names::default());
    let text = exposition.render(Format::OpenMetrics, true, true).await.expect("it is formatted");
    for line in lines {
        assert!(text.contains(&format!("\n{line}\n")), "{line} is missing");
    }
    for (name, series) in families {
        assert_eq!(text.matches(&format!("\n{name}{{")).count(), *series, "{name}");
    }
}

#[tokio::test]
async fn the_groups_with_the_greatest_lag_are_kept() {
    let group = |lag: i64| GroupSample {
        group: format!("g{lag}"),
        partitions: [0, 1].map(|partition| PartitionLag { topic: "t".into(), partition, committed: 7, lag }).into(),
        ..Default::default()
    };
    let lines = [
        r#"chronik_group_lag{group="g20000",topic="t",partition="1"} 20000"#,
        r#"chronik_group_committed_offset{group="g20000",topic="t",partition="1"} 7"#,
        r#"chronik_group_total_lag{group="g20000"} 40000"#,
        r#"chronik_group_total_lag{group="g1"} 2"#,
        "chronik_groups_omitted 1",
        "chronik_group_partitions_omitted 20002",
    ];
    let snapshot = Snapshot { groups: (0..=20_000).map(group).collect(), ..Default::default() };
    check(snapshot, &lines, &[("chronik_group_lag", 20_000), ("chronik_group_total_lag", 20_000)]).await;
}

#[tokio::test]
async fn partitions_in_trouble_are_kept() {
    let partition = |partition| PartitionSample { topic: "t".into(), partition, ..Default::default() };
    let mut partitions = Vec::from_iter((0..10_003).map(partition));
    partitions[10_000].offline = true;
    partitions[10_001].follower_lag = 5;
    let blocker = Some(CompactionBlocker::Storage);
    partitions[10_002].compaction = Some(CompactionSample { blocker, ..Default::default() });
    let lines = [
        r#"chronik_partition_offline{topic="t",partition="10000"} 1"#,
        r#"chronik_partition_follower_lag{topic="t",partition="10001"} 5"#,
        r#"chronik_compaction_blocked{topic="t",partition="10002",reason="storage_error"} 1"#,
        "chronik_partitions_omitted 3",
    ];
    check(Snapshot { partitions, ..Default::default() }, &lines, &[("chronik_partition_offline", 10_000)]).await;
}

#[tokio::test]
async fn mirrors_queues_and_tiered_topics_in_trouble_are_kept() {
    let topics = |last: usize| (0..=last).map(|number| format!("t{number:04}"));
    let mut snapshot = Snapshot::default();
    snapshot.mirrors.extend(topics(5_000).map(|topic| MirrorStatus { topic, ..Default::default() }));
    snapshot.mirrors[5_000].state = "stopped".into();
    snapshot.shares.extend(topics(2_000).map(|topic| ShareSample { group: "g".into(), topic, ..Default::default() }));
    snapshot.shares[2_000].archiving = 4;
    snapshot.remote.partitions.extend(topics(2_000).map(|topic| RemotePartition { topic, ..Default::default() }));
    snapshot.remote.partitions[2_000].lag_bytes = 9;
    let lines = [
        r#"chronik_mirror_state{topic="t5000",state="stopped"} 1"#,
        r#"chronik_share_dead_letters_waiting{group="g",topic="t2000"} 4"#,
        r#"chronik_remote_copy_lag_bytes{topic="t2000"} 9"#,
        "chronik_mirror_topics_omitted 1",
        "chronik_share_topics_omitted 1",
        "chronik_remote_topics_omitted 1",
    ];
    check(snapshot, &lines, &[("chronik_mirror_state", 5_000), ("chronik_remote_objects", 2_000)]).await;
}

#[tokio::test]
async fn the_versions_of_clients_with_the_most_connections_are_kept() {
    let version = |count: u64| (["kafka".to_owned(), "a\"}b".to_owned(), format!("v{count:03}")], count);
    let snapshot = Snapshot { connections_by_software: (1..=203).map(version).collect(), ..Default::default() };
    let lines = [
        r#"chronik_client_connections{listener="kafka",software="a\"}b",version="v203"} 203"#,
        "chronik_client_versions_omitted 3",
    ];
    check(snapshot, &lines, &[("chronik_client_connections", 200)]).await;
}
