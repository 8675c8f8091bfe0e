//! Producers, transactions and queues that stand still.

use super::*;
use crate::broker::{batch, idempotent, sealed};
use crate::producer::{ID, Producer, Protocol};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::init_producer_id::InitProducerIdRequest;
use chronik_proto_kafka::api::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest};

/// Runs the command that a problem names.
pub(super) fn run_its_command(nodes: &Nodes, problem: &Value) -> String {
    let command = problem["command"].as_str().and_then(|line| line.strip_prefix("chronik "));
    nodes.run(command.expect("it names a command"), "")
}

#[tokio::test]
async fn refused_producers_are_named_until_the_former_ones_expire() {
    let mut nodes = Nodes::first_of_pair("limits.producers_memory_bytes = '1MiB'");
    let mut client = nodes.client(1).await;
    client.create_topic("t", 1, &[("chronik.durability", "replicated")]).await;
    for producer in 0..2_048 {
        assert_eq!(client.produce("t", 1, sealed(idempotent(producer, 0, 0, &["v"]))).await.error_code, 0);
    }
    nodes.join(OTHER);
    nodes.shows(OTHER, Kind::TooManyProducers, "Lower producer.id.expiration.ms with `chronik broker configure`");
    // A restart is one of the remedies, so a rolling restart must not wait for the end of this problem.
    nodes.run("cluster health --wait 60s", "");
    nodes.run("broker configure producer.id.expiration.ms=1000", "");
    nodes.ends(Kind::TooManyProducers);
}

#[tokio::test]
async fn a_transaction_that_stays_open_is_named_until_it_is_aborted() {
    let mut nodes = Nodes::first_of_pair("");
    nodes.run("topic create t", "");
    let mut producer = Producer::of(nodes.client(1).await, Protocol::V1).await;
    let with_long_timeout = InitProducerIdRequest {
        transactional_id: Some(ID.into()),
        transaction_timeout_ms: 900_000,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    producer.epoch = producer.client.ask(with_long_timeout).await.producer_epoch;
    producer.write("t", &["open"]).await;
    nodes.restart(1, &["--set", "transactions.max_timeout_ms=1s"]);
    nodes.join(OTHER);
    let problem = nodes.shows(OTHER, Kind::TransactionStaysOpen, "abort it");
    assert!(run_its_command(&nodes, &problem).contains(ID));
    nodes.run(&format!("transaction abort {ID}"), "");
    nodes.ends(Kind::TransactionStaysOpen);
}

#[tokio::test]
async fn a_refused_marker_is_named_until_the_transaction_is_completed() {
    let mut nodes = Nodes::first_of_pair("");
    nodes.run("topic create t", "");
    let mut producer = Producer::of(nodes.client(1).await, Protocol::V1).await;
    producer.write("t", &["aborted"]).await;
    let marker = WritableTxnMarker {
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        topics: vec![WritableTxnMarkerTopic { name: "t".into(), partition_indexes: vec![0], ..Default::default() }],
        coordinator_epoch: 1_000,
        ..Default::default()
    };
    producer.client.ask(WriteTxnMarkersRequest { markers: vec![marker] }).await;
    producer.write("t", &["committed"]).await;
    assert_eq!(producer.end(true).await, ErrorCode::NONE);
    nodes.join(OTHER);
    let problem = nodes.shows(OTHER, Kind::MarkerNotWritten, "End the transaction with this command");
    run_its_command(&nodes, &problem);
    nodes.ends(Kind::MarkerNotWritten);
}

#[tokio::test]
async fn a_queue_at_its_limit_is_named_until_the_limit_is_raised() {
    const RELEASE: i8 = 2;
    let mut nodes = Nodes::first_of_pair("");
    let mut client = nodes.client(1).await;
    let jobs = client.create_topic("jobs", 1, &[]).await;
    client.produce("jobs", -1, sealed(batch(&["job"; 100]))).await;
    nodes.run("group configure w chronik.retry.backoff.ms=1h share.partition.max.record.locks=100", "");
    nodes.run("group reset-offsets w --share --topic jobs --to-offset 0", "");
    client.work_on("w", jobs, 0, &[RELEASE; 100]).await;
    nodes.join(OTHER);
    nodes.shows(OTHER, Kind::QueueAtLimit, "The limit is share.partition.max.record.locks.");
    nodes.run("group configure w share.partition.max.record.locks=200", "");
    nodes.ends(Kind::QueueAtLimit);
}
