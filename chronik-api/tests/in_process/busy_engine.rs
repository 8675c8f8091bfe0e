//! Tests of producers whose batches exceed the bytes that may wait to be written.

use crate::broker::*;
use chronik_api::config::{ByteSize, Engine};
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest};

const PARTITIONS: i32 = 4;

/// A batch for each partition. The engine has space for only one of them.
fn large_request(acks: i16) -> ProduceRequest {
    let records = sealed(batch(&[&"x".repeat(700_000)]));
    let data = |index| PartitionProduceData { index, records: Some(records.clone().into()) };
    let mut request = produce_to("t", acks, records.clone());
    request.topic_data[0].partition_data = (0..PARTITIONS).rev().map(data).collect();
    request
}

#[tokio::test]
async fn batches_wait_for_a_busy_engine_and_keep_their_order() {
    let home = tempfile::tempdir().expect("a directory");
    let broker = start(|config| {
        config.node.data_dir = home.path().into();
        config.storage.engine = Engine::Segment;
        config.storage.segment.unwritten_bytes = ByteSize::mib(1);
    })
    .await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", PARTITIONS, &[]).await;
    for (offset, acks) in [(0, 1), (1, -1)] {
        let response = client.ask_in(9, large_request(acks)).await;
        let results = response.responses[0].partition_responses.iter().map(|it| (it.error_code, it.base_offset));
        assert_eq!(Vec::from_iter(results), [(0, offset); PARTITIONS as usize], "acks={acks}");
    }
    client.send(9, 1, &large_request(0)).await;
    let next = client.produce("t", 1, sealed(batch(&["next"]))).await;
    assert_eq!((next.error_code, next.base_offset), (0, 3), "it follows the batch with acks=0");
    broker.stop().await;
}
