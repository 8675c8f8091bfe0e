//! Tests of the first batch of a producer in a partition: later ones do not overtake it, and running producers go on.

use crate::broker::*;
use chronik_api::config::Millis;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::*;

const STORED: ErrorCode = ErrorCode::NONE;
const OUT_OF_ORDER: ErrorCode = ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;

async fn new_producer(client: &mut Client) -> i64 {
    let request = init_producer_id::InitProducerIdRequest { producer_id: -1, producer_epoch: -1, ..Default::default() };
    let given = client.ask(request).await;
    assert_eq!(given.error_code, 0);
    given.producer_id
}

async fn send_value(client: &mut Client, topic: &str, producer: i64, sequence: i32, value: &str) -> ErrorCode {
    ErrorCode(client.produce(topic, -1, sealed(idempotent(producer, 0, sequence, &[value]))).await.error_code)
}

pub async fn send(client: &mut Client, topic: &str, producer: i64, sequences: &[i32]) -> Vec<ErrorCode> {
    let mut codes = Vec::new();
    for sequence in sequences {
        codes.push(send_value(client, topic, producer, *sequence, "v").await);
    }
    codes
}

async fn delete(client: &mut Client, topic: &str) {
    let request = delete_topics::DeleteTopicsRequest { topic_names: vec![topic.into()], ..Default::default() };
    assert_eq!(client.ask_in(5, request).await.responses[0].error_code, 0);
}

#[tokio::test]
async fn a_producer_that_is_newer_than_an_unused_partition_begins_with_sequence_0() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    // The broker has ids left when the second topic is created.
    for topic in ["first", "second"] {
        client.create_topic(topic, 1, &[]).await;
        let (one, other) = (new_producer(&mut client).await, new_producer(&mut client).await);
        assert_eq!(send(&mut client, topic, one, &[1, 0, 1]).await, [OUT_OF_ORDER, STORED, STORED], "{topic}");
        assert_eq!(send(&mut client, topic, other, &[7]).await, [STORED], "its state may have expired");
    }
    client.create_topic("third", 1, &[]).await;
    assert_eq!(send(&mut client, "third", 1 << 40, &[7]).await, [STORED], "the id is from another cluster");
    broker.stop().await;
}

#[tokio::test]
async fn a_running_producer_goes_on_after_its_topic_was_created_again_and_after_its_state_expired() {
    let broker = start(|config| {
        config.topics.retention_check_interval_ms = Millis(20);
        config.limits.producer_id_expiration_ms = Millis(1);
    })
    .await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    let producer = new_producer(&mut client).await;
    assert_eq!(send(&mut client, "t", producer, &[0, 1]).await, [STORED; 2]);
    delete(&mut client, "t").await;
    assert_eq!(send(&mut client, "t", producer, &[2]).await, [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION]);
    client.create_topic("t", 1, &[]).await;
    assert_eq!(send(&mut client, "t", producer, &[3]).await, [STORED], "the client has dropped a batch");
    until("its state has expired", async || send(&mut client, "t", producer, &[9]).await == [STORED]).await;
    broker.stop().await;
}

#[tokio::test]
async fn a_later_batch_waits_for_one_that_the_client_sends_again() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    let producer = new_producer(&mut client).await;
    assert_eq!(send(&mut client, "t", producer, &[0]).await, [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION]);
    client.create_topic("t", 1, &[("max.message.bytes", "200")]).await;
    assert_eq!(send(&mut client, "t", producer, &[1, 2, 0, 1]).await, [OUT_OF_ORDER, OUT_OF_ORDER, STORED, STORED]);

    let producer = new_producer(&mut client).await;
    assert_eq!(send_value(&mut client, "t", producer, 5, &"v".repeat(200)).await, ErrorCode::MESSAGE_TOO_LARGE);
    assert_eq!(send(&mut client, "t", producer, &[6, 5, 6]).await, [OUT_OF_ORDER, STORED, STORED]);
    broker.stop().await;
}

#[tokio::test]
async fn a_later_batch_waits_for_one_that_the_log_has_refused() {
    let broker = start(|config| config.storage.memory.bytes = chronik_api::config::ByteSize::mib(1)).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    let (producer, large) = (new_producer(&mut client).await, "v".repeat(600_000));
    assert_eq!(client.produce("t", -1, sealed(batch(&[&large]))).await.error_code, 0);
    assert_eq!(send_value(&mut client, "t", producer, 0, &large).await, ErrorCode::KAFKA_STORAGE_ERROR);
    assert_eq!(send(&mut client, "t", producer, &[1, 0, 1]).await, [OUT_OF_ORDER, STORED, STORED]);
    broker.stop().await;
}
