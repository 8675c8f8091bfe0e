//! Validation on three nodes, of which only one can lead the registry.

use super::*;
use crate::cluster::{configs, start_all};
use chronik_api::config::Millis;
use std::path::Path;

async fn start_three(home: &Path, session: Millis) -> Vec<Running> {
    let adjust = |config: &mut Config| {
        with_registry(config);
        (config.limits.shutdown_ms, config.cluster.session_timeout_ms) = (Millis::seconds(1), session);
    };
    start_all(configs(home, 3, adjust)).await
}

/// Creates a topic whose first replica is on the client's node, and waits until it is served.
async fn create(client: &mut Client, name: &str, broker_ids: Vec<i32>, mode: &str) {
    let configs = [(VALUES, "full"), (MODE, mode), ("min.insync.replicas", "1")];
    client.create(crate::broker::assigned(name, &[&broker_ids], &configs)).await;
    until("the topic is served", async || client.offset_at(7, name, -1).await.error_code == 0).await;
}

/// Produces like a client, which repeats a batch while the registry does not answer.
async fn produce(client: &mut Client, topic: &str, records: Bytes) -> PartitionProduceResponse {
    let mut answer = PartitionProduceResponse::default();
    until("the registry answers", async || {
        answer = client.produce(topic, -1, records.clone()).await;
        ErrorCode(answer.error_code) != ErrorCode::NOT_ENOUGH_REPLICAS
    })
    .await;
    answer
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_validates_and_a_new_leader_recognises_a_stored_batch() {
    let home = tempfile::tempdir().expect("a directory");
    let mut brokers = start_three(home.path(), Config::default().cluster.session_timeout_ms).await;
    let mut id = SchemaId::Number(1);
    for (node, broker) in (1..).zip(&brokers) {
        let (mut client, topic) = (Client::to(broker).await, format!("on-{node}"));
        create(&mut client, &topic, vec![node, node % 3 + 1], "refuse").await;
        let numbered = |size| sealed(idempotent(7, 0, 0, &[text(&order(SchemaId::Number(1), size))]));
        let why = if node == 1 { "has no schema 1" } else { "is not a version of subject" };
        assert_refused(&produce(&mut client, &topic, numbered(0)).await, &[(0, why)]);
        // Another node takes the registration, and this one knows it at once.
        id = register(&brokers[node as usize % 3], &format!("{topic}-value"), "AVRO", ORDER).await;
        assert_refused(&produce(&mut client, &topic, numbered(5)).await, &[(0, "in field size")]);
        assert_stored(&produce(&mut client, &topic, numbered(0)).await, 0);
    }

    // Node 2 has the batch of `on-1` as a follower.
    delete(&brokers[1], "on-1-value", false).await;
    brokers.remove(0).stop().await;
    let mut client = Client::to(&brokers[0]).await;
    until("node 2 leads", async || client.offset_at(7, "on-1", -1).await.error_code == 0).await;
    let numbered = |sequence| sealed(idempotent(7, 0, sequence, &[text(&order(id, 0))]));
    assert_stored(&produce(&mut client, "on-1", numbered(0)).await, 0);
    assert_refused(&produce(&mut client, "on-1", numbered(1)).await, &[(0, "or was deleted there")]);
    for broker in brokers {
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_registry_known_schemas_pass_and_others_are_retried_or_counted() {
    let home = tempfile::tempdir().expect("a directory");
    // After a session, the last node would close the connections of its clients if it leads the registry.
    let mut brokers = start_three(home.path(), Millis::minutes(1)).await;
    let mut client = Client::to(&brokers[0]).await;
    create(&mut client, "strict", vec![1], "refuse").await;
    create(&mut client, "counting", vec![1], "count").await;
    let known = sealed(of_values(&[order(register(&brokers[0], "strict-value", "AVRO", ORDER).await, 0)]));
    assert_stored(&produce(&mut client, "strict", known.clone()).await, 0);
    for broker in brokers.split_off(1) {
        broker.stop().await;
    }

    let unknown = order(SchemaId::Number(2), 0);
    for offset in 0..20 {
        assert_stored(&client.produce("counting", 1, sealed(of_values(&[&unknown]))).await, offset);
    }
    assert_eq!(counted(&brokers[0], "counting").await, [0, 0, 20, 0]);
    assert_stored(&client.produce("strict", 1, known).await, 1);

    // The producer's second batch needs no schema, but must not overtake the first.
    let mut second = Builder::new(Timestamp(now_ms())).idempotent(chronik_core::ids::ProducerId(7), 0, 1);
    second.push(&RecordOut::default());
    for batch in [idempotent(7, 0, 0, &[text(&unknown)]), second.build()] {
        client.send(NAMED_PRODUCE, 1, &produce_to("strict", 1, sealed(batch))).await;
    }
    for (code, why) in
        [(ErrorCode::NOT_ENOUGH_REPLICAS, "schema registry"), (ErrorCode::NOT_ENOUGH_REPLICAS, "an earlier batch")]
    {
        let (_, answer) = client.receive::<ProduceRequest>(NAMED_PRODUCE).await;
        let answer = &answer.responses[0].partition_responses[0];
        assert_eq!(ErrorCode(answer.error_code), code, "{answer:?}");
        assert!(answer.error_message.as_deref().is_some_and(|message| message.contains(why)), "{answer:?}");
    }
    brokers.remove(0).stop().await;
}
