//! Tests of requests that add several partitions to a transaction, or that meet a change of it in progress.

use crate::broker::*;
use crate::producer::*;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::*;

const NONE: ErrorCode = ErrorCode::NONE;

/// A broker with one coordinator, and the topics `t` and `u` with three partitions each.
async fn broker_and_client() -> (Running, Client) {
    let broker = start(|config| config.transactions.state_partitions = 1).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 3, &[]).await;
    client.create_topic("u", 3, &[]).await;
    (broker, client)
}

/// The topic, the partition, the producer's epoch and the sequence number of a batch.
type Sent = (&'static str, i32, i16, i32);

fn request(producer: &Producer, batches: &[Sent]) -> produce::ProduceRequest {
    let topic = |&(topic, partition, epoch, sequence): &Sent| {
        let mut batch = idempotent(producer.id, epoch, sequence, &["a"]);
        batch.header.attributes = batch.header.attributes.with_transactional();
        let mut data = produce_to(topic, -1, sealed(batch)).topic_data.remove(0);
        data.partition_data[0].index = partition;
        data
    };
    let topic_data = batches.iter().map(topic).collect();
    produce::ProduceRequest { transactional_id: Some(ID.into()), acks: -1, timeout_ms: 10_000, topic_data }
}

async fn send(producer: &mut Producer, version: i16, batches: &[Sent]) -> Vec<ErrorCode> {
    let request = request(producer, batches);
    let response = producer.client.ask_in(version, request).await;
    response.responses.iter().map(|topic| ErrorCode(topic.partition_responses[0].error_code)).collect()
}

async fn records_of_coordinator(client: &mut Client) -> i64 {
    let fetched = client.fetch("__transaction_state", 0, 0).await;
    assert_eq!(fetched.error_code, 0);
    fetched.high_watermark
}

#[tokio::test]
async fn the_partitions_of_a_request_are_added_with_one_record() {
    let (broker, mut other) = broker_and_client().await;
    let mut producer = Producer::new(&broker, Protocol::V2).await;
    let before = records_of_coordinator(&mut other).await;
    let batches = [("t", 2, 0, 0), ("u", 0, 0, 0), ("t", 1, 0, 0), ("t", 0, 0, 0)];
    assert_eq!(send(&mut producer, 12, &batches).await, [NONE; 4]);
    assert_eq!(records_of_coordinator(&mut other).await, before + 1);
    assert_eq!(producer.end(true).await, NONE);
    for topic in ["t", "u"] {
        assert_eq!(all_ended(&mut other, topic, 2).await, [0i64; 0]);
    }
    broker.stop().await;
}

#[tokio::test]
async fn each_partition_of_a_request_gets_its_own_result() {
    let (broker, _) = broker_and_client().await;
    let mut producer = Producer::new(&broker, Protocol::V1).await;
    assert_eq!(producer.add(3, &[("t", 2), ("u", 1), ("u", 2)]).await, [NONE; 3]);
    let not_added = ErrorCode::TRANSACTION_ABORTABLE;
    let (batches, results): (Vec<Sent>, Vec<ErrorCode>) = [
        (("t", 2, 0, 0), NONE),
        (("u", 0, 0, 0), not_added),
        (("t", 9, 0, 0), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        (("u", 2, 1, 0), ErrorCode::INVALID_PRODUCER_EPOCH),
        (("u", 1, 0, 0), NONE),
        (("t", 0, 0, 0), not_added),
        // These follow earlier batches of the same request.
        (("t", 2, 0, 1), NONE),
        (("t", 0, 0, 1), not_added),
    ]
    .into_iter()
    .unzip();
    assert_eq!(send(&mut producer, 11, &batches).await, results);
    broker.stop().await;
}

/// The coordinator holds a request only for a limited time, so a slow machine may need more than one attempt.
#[tokio::test]
async fn a_new_producer_need_not_repeat_its_request_for_an_open_transaction() {
    let (broker, mut other) = broker_and_client().await;
    let request = init_producer_id::InitProducerIdRequest {
        transactional_id: Some(ID.into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    for attempt in 1.. {
        Producer::new(&broker, Protocol::V2).await.write("t", &["a"]).await;
        let code = ErrorCode(other.ask(request.clone()).await.error_code);
        if code == NONE {
            assert_eq!(committed(&mut other, "t").await.0, 2 * attempt, "the transaction has ended");
            break;
        }
        assert!(code == ErrorCode::CONCURRENT_TRANSACTIONS && attempt < 10, "{code} in attempt {attempt}");
    }
    broker.stop().await;
}
