//! A transaction whose marker a partition refuses, because an operator has written one with too high a coordinator epoch.

use crate::isolation::nodes::Nodes;
use crate::producer::{Producer, Protocol, all_ended};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest};

#[tokio::test]
async fn the_status_names_the_transaction_and_a_command_completes_it() {
    let mut nodes = Nodes::new(1);
    nodes.configure("", None);
    nodes.start_all();
    nodes.run("topic create t", "");
    let (mut client, mut producer) = (nodes.client(1).await, Producer::of(nodes.client(1).await, Protocol::V1).await);
    producer.write("t", &["aborted"]).await;
    let marker = WritableTxnMarker {
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        topics: vec![WritableTxnMarkerTopic { name: "t".into(), partition_indexes: vec![0], ..Default::default() }],
        coordinator_epoch: 1_000,
        ..Default::default()
    };
    client.ask(WriteTxnMarkersRequest { markers: vec![marker] }).await;
    producer.write("t", &["committed"]).await;
    assert!(nodes.try_run("transaction complete shop", "").is_err_and(|why| why.contains("nothing was changed")));
    assert_eq!(producer.end(true).await, ErrorCode::NONE);
    nodes.wait("the remedy is named", || nodes.status(1).contains("chronik transaction complete shop"));
    let abort = nodes.try_run("transaction abort --topic t --partition 0 --offset 2", "");
    assert!(abort.as_ref().is_err_and(|why| why.contains("shop is being committed")), "{abort:?}");
    nodes.run("transaction complete shop", "");
    assert_eq!(all_ended(&mut client, "t", 4).await, [0]);
    assert!(!nodes.status(1).contains("marker_not_written"));
}
