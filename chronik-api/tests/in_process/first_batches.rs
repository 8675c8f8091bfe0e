//! Tests of the first batch of a producer in a partition: later ones do not overtake it, and running producers go on.

use crate::broker::*;
use chronik_api::config::{ByteSize, Millis};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::*;

const STORED: ErrorCode = ErrorCode::NONE;
const OUT_OF_ORDER: ErrorCode = ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;
/// After `OUT_OF_ORDER`, librdkafka would send stored batches of other partitions again in a new epoch.
const RETRY: ErrorCode = ErrorCode::NOT_ENOUGH_REPLICAS;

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
async fn at_the_total_of_producers_new_ones_retry_in_order_and_known_ones_go_on() {
    let broker = start(|config| config.limits.producers_memory_bytes = ByteSize::mib(1)).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    client.create_topic("crowd", 1, &[("chronik.durability", "replicated")]).await;
    assert_eq!(send(&mut client, "t", 0, &[0]).await, [STORED]);
    for producer in 1..2_048 {
        assert_eq!(send(&mut client, "crowd", producer, &[0]).await, [STORED]);
    }
    assert_eq!(send(&mut client, "t", 1, &[0]).await, [ErrorCode::REQUEST_TIMED_OUT]);
    assert_eq!(send(&mut client, "t", 0, &[1]).await, [STORED]);
    delete(&mut client, "crowd").await;
    assert_eq!(send(&mut client, "t", 1, &[1, 0, 1]).await, [RETRY, STORED, STORED]);
    broker.stop().await;
}

#[tokio::test]
async fn a_later_batch_waits_for_one_that_the_client_sends_again() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    let producer = new_producer(&mut client).await;
    assert_eq!(send(&mut client, "t", producer, &[0]).await, [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION]);
    client.create_topic("t", 1, &[("max.message.bytes", "200")]).await;
    assert_eq!(send(&mut client, "t", producer, &[1, 2, 0, 1]).await, [RETRY, RETRY, STORED, STORED]);

    let producer = new_producer(&mut client).await;
    assert_eq!(send_value(&mut client, "t", producer, 5, &"v".repeat(200)).await, ErrorCode::MESSAGE_TOO_LARGE);
    assert_eq!(send(&mut client, "t", producer, &[6, 5, 6]).await, [OUT_OF_ORDER, STORED, STORED]);
    broker.stop().await;
}

#[tokio::test]
async fn after_a_refusal_a_new_epoch_begins_with_sequence_0() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[("max.message.bytes", "200")]).await;
    assert_eq!(send_value(&mut client, "t", 7, 5, &"v".repeat(200)).await, ErrorCode::MESSAGE_TOO_LARGE);
    for (epoch, sequence, code) in [(0, 6, OUT_OF_ORDER), (1, 1, OUT_OF_ORDER), (1, 0, STORED), (1, 1, STORED)] {
        let answer = client.produce("t", -1, sealed(idempotent(7, epoch, sequence, &["v"]))).await;
        assert_eq!(ErrorCode(answer.error_code), code, "epoch {epoch}, sequence {sequence}");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_leader_recognises_a_new_id_of_another_broker() {
    let home = tempfile::tempdir().expect("a directory");
    let brokers = crate::new_leader::three(home.path()).await;
    let (mut leader, mut other) = (Client::to(&brokers[0]).await, Client::to(&brokers[1]).await);
    let older = new_producer(&mut other).await;
    let topics = vec![assigned("a", &[&[1]], &[]), assigned("b", &[&[1]], &[])];
    let request = create_topics::CreateTopicsRequest { topics, timeout_ms: 60_000, ..Default::default() };
    assert!(other.ask(request).await.topics.iter().all(|created| created.error_code == 0));
    let knows = async |client: &mut Client, count| {
        let all = metadata::MetadataRequest { topics: None, ..Default::default() };
        client.ask(all).await.topics.len() == count
    };
    until("both know the topics", async || knows(&mut leader, 2).await && knows(&mut other, 2).await).await;
    let newer = new_producer(&mut other).await;
    // The leader applies the reservation of the id before this topic.
    other.create_topic("c", 1, &[]).await;
    until("the leader knows the id", async || knows(&mut leader, 3).await).await;
    assert_eq!(send(&mut leader, "a", older, &[1]).await, [STORED]);
    assert_eq!(send(&mut leader, "b", newer, &[1, 0]).await, [OUT_OF_ORDER, STORED]);
    for broker in brokers {
        broker.stop().await;
    }
}

#[tokio::test]
async fn a_later_batch_waits_for_one_that_the_log_has_refused() {
    let broker = start(|config| config.storage.memory.bytes = chronik_api::config::ByteSize::mib(1)).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    let (producer, large) = (new_producer(&mut client).await, "v".repeat(600_000));
    assert_eq!(client.produce("t", -1, sealed(batch(&[&large]))).await.error_code, 0);
    assert_eq!(send_value(&mut client, "t", producer, 0, &large).await, ErrorCode::KAFKA_STORAGE_ERROR);
    assert_eq!(send(&mut client, "t", producer, &[1, 0, 1]).await, [RETRY, STORED, STORED]);
    broker.stop().await;
}
