//! Tests that a producer that sends to the wrong broker gets the leader and its address (KIP-951).

use crate::broker::*;
use crate::cluster::{configs, start_all};
use chronik_api::config::Engine;
use chronik_proto_kafka::api::*;
use chronik_proto_kafka::{ErrorCode, Request};
use std::time::Duration;

/// No step takes this long, unless the test fails.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Starts brokers 1 to 3 of one cluster with the memory engine.
pub async fn three(home: &std::path::Path) -> Vec<Running> {
    start_all(configs(home, 3, |config| config.storage.engine = Engine::Memory)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_produce_request_to_the_wrong_broker_returns_the_leader_and_its_address() {
    let home = tempfile::tempdir().expect("a directory");
    let brokers = three(home.path()).await;
    let mut client = Client::to(&brokers[0]).await;
    let topic_id = client.create(assigned("t", &[&[2], &[1], &[2]], &[])).await;

    let produce = |version: i16| {
        let mut request = produce_to("t", 1, sealed(batch(&["v"])));
        let data = &mut request.topic_data[0];
        if version >= 13 {
            (data.name, data.topic_id) = ("".into(), topic_id);
        }
        let one = data.partition_data.remove(0);
        data.partition_data = (0..3).map(|index| produce::PartitionProduceData { index, ..one.clone() }).collect();
        request
    };
    // Brokers apply the new topic a little after the controller.
    let end = tokio::time::Instant::now() + TIMEOUT;
    while client.ask_in(9, produce(9)).await.responses[0].partition_responses[1].error_code != 0 {
        assert!(tokio::time::Instant::now() < end, "broker 1 does not become the leader of partition 1");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let port = i32::from(brokers[1].address.port());
    for version in 9..=*produce::ProduceRequest::VERSIONS.end() {
        let answer = client.ask_in(version, produce(version)).await;
        let reported = answer.responses[0].partition_responses.iter().map(|partition| {
            let leader = &partition.current_leader;
            (ErrorCode(partition.error_code), leader.leader_id, leader.leader_epoch)
        });
        let (leader, epoch) = if version < 10 { (-1, -1) } else { (2, 0) };
        let elsewhere = (ErrorCode::NOT_LEADER_OR_FOLLOWER, leader, epoch);
        assert_eq!(
            reported.collect::<Vec<_>>(),
            [elsewhere, (ErrorCode::NONE, -1, -1), elsewhere],
            "version {version}"
        );
        let endpoints = answer.node_endpoints.iter().map(|node| (node.node_id, &*node.host, node.port));
        let wanted = if version < 10 { vec![] } else { vec![(2, "127.0.0.1", port)] };
        assert_eq!(endpoints.collect::<Vec<_>>(), wanted, "version {version}");
    }
}
