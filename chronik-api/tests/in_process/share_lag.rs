//! Tests of the metrics of the lag of share groups.

use crate::broker::*;
use chronik_proto_kafka::api::find_coordinator::FindCoordinatorRequest;
use chronik_proto_kafka::api::share_group_offsets::{AlterPartition, AlterShareGroupOffsetsRequest, AlterTopic};

#[tokio::test]
async fn the_lag_counts_unfinished_records_also_without_workers() {
    let broker = start(|config| {
        (config.admin.enabled, config.admin.listen.port) = (true, 0);
        (config.groups.offsets_partitions, config.groups.share.state_partitions) = (1, 1);
    })
    .await;
    let mut client = Client::to(&broker).await;
    let jobs = client.create_topic("jobs", 1, &[]).await;
    client.produce("jobs", -1, sealed(batch(&["0", "1", "2", "3", "4"]))).await;
    let partitions = vec![AlterPartition { partition_index: 0, start_offset: 1 }];
    let topics = vec![AlterTopic { topic_name: "jobs".into(), partitions }];
    let reset = AlterShareGroupOffsetsRequest { group_id: "w".into(), topics };
    until("the start offset is set", async || {
        client.ask_in(1, FindCoordinatorRequest { key: "w".into(), ..Default::default() }).await;
        client.ask(reset.clone()).await.error_code == 0
    })
    .await;
    let shows = async |lag: i64, start: i64| {
        let (metrics, labels) = (broker.metrics().await, r#"{group="w",topic="jobs",partition="0"}"#);
        let lines = [
            format!("chronik_share_lag{labels} {lag}"),
            format!("chronik_share_start_offset{labels} {start}"),
            "chronik_share_groups_without_lag 0".to_owned(),
        ];
        lines.iter().all(|wanted| metrics.lines().any(|line| line == wanted))
    };
    until("the lag is shown", async || shows(4, 1).await).await;
    // Offsets 1 and 3 are accepted, and 2 is released.
    client.work_on("w", jobs, 1, &[1, 2, 1]).await;
    until("finished records do not count", async || shows(2, 2).await).await;
    broker.stop().await;
}
