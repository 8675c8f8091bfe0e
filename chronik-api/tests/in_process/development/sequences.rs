//! Tests of a known producer's sequence numbers after a refused batch, and after the end of a transaction.

use super::{for_tests, http};
use crate::broker::*;
use crate::first_batches::send;
use crate::producer::{ID, Producer, Protocol, initialise};
use chronik_api::config::{Config, Engine};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::{create_topics, delete_records, find_coordinator, produce};
use serde_json::json;

const STORED: ErrorCode = ErrorCode::NONE;
const RETRY: ErrorCode = ErrorCode::NOT_ENOUGH_REPLICAS;
const NOT_LEADER: ErrorCode = ErrorCode::NOT_LEADER_OR_FOLLOWER;
const OUT_OF_ORDER: ErrorCode = ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;
const REUSED: ErrorCode = ErrorCode::UNKNOWN_PRODUCER_ID;

async fn refuse_next(broker: &Running, code: ErrorCode) {
    let rule = json!({"api": "Produce", "topic": "orders", "times": 1, "error": code.0});
    http(broker.address, "POST /faults", rule).await;
}

async fn answer(producer: &mut Producer, sequence: i32) -> produce::PartitionProduceResponse {
    let mut batch = idempotent(producer.id, producer.epoch, sequence, &["v"]);
    batch.header.attributes = batch.header.attributes.with_transactional();
    let request =
        produce::ProduceRequest { transactional_id: Some(ID.into()), ..produce_to("orders", -1, sealed(batch)) };
    producer.client.ask_in(10, request).await.responses.remove(0).partition_responses.remove(0)
}

async fn send_in_transaction(producer: &mut Producer, sequences: &[i32]) -> Vec<ErrorCode> {
    let mut codes = Vec::new();
    for sequence in sequences {
        codes.push(ErrorCode(answer(producer, *sequence).await.error_code));
    }
    codes
}

async fn begin(producer: &mut Producer) {
    until("the partition is added", async || producer.add(3, &[("orders", 0)]).await == [ErrorCode::NONE]).await;
}

/// Aborts a transaction with sequence numbers 0 to 7, and begins the next one.
async fn after_an_abort(broker: &Running) -> Producer {
    let mut producer = Producer::new(broker, Protocol::V1).await;
    begin(&mut producer).await;
    assert_eq!(send_in_transaction(&mut producer, &[0, 1, 2, 3, 4, 5, 6, 7, 7]).await, [STORED; 9]);
    assert_eq!(producer.end(false).await, ErrorCode::NONE);
    begin(&mut producer).await;
    producer
}

#[tokio::test]
async fn batches_behind_a_refused_one_are_retried_once_and_the_log_decides_first() {
    let broker = for_tests().await;
    let mut client = Client::to(&broker).await;
    let invalid = ErrorCode::INVALID_RECORD;
    let cases: [(ErrorCode, &[i32], &[ErrorCode]); 5] = [
        (NOT_LEADER, &[2, 3, 4, 2, 3, 4], &[NOT_LEADER, RETRY, RETRY, STORED, STORED, STORED]),
        // The client has given up the refused batch.
        (RETRY, &[2, 3, 4, 3, 4], &[RETRY, RETRY, RETRY, OUT_OF_ORDER, OUT_OF_ORDER]),
        (invalid, &[2, 3], &[invalid, OUT_OF_ORDER]),
        // The refused batch is a duplicate. Another duplicate and the next batch follow.
        (RETRY, &[0, 1, 2], &[RETRY, STORED, STORED]),
        // The second gap has no refusal.
        (RETRY, &[2, 2, 4], &[RETRY, STORED, OUT_OF_ORDER]),
    ];
    for (producer, (error, sequences, codes)) in (7..).zip(cases) {
        assert_eq!(send(&mut client, "orders", producer, &[0, 1]).await, [STORED; 2]);
        refuse_next(&broker, error).await;
        assert_eq!(send(&mut client, "orders", producer, sequences).await, codes, "{sequences:?}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn batches_of_a_transaction_are_retried_after_each_refusal() {
    let broker = for_tests().await;
    let mut producer = after_an_abort(&broker).await;
    // The first batch of the transaction, and a later one.
    for first in [8, 10] {
        for _ in 0..2 {
            refuse_next(&broker, NOT_LEADER).await;
            assert_eq!(send_in_transaction(&mut producer, &[first, first + 1]).await, [NOT_LEADER, RETRY]);
        }
        assert_eq!(send_in_transaction(&mut producer, &[first, first + 1]).await, [STORED; 2]);
    }
    broker.stop().await;
}

#[tokio::test]
async fn sequences_of_an_ended_transaction_are_refused_with_the_log_start_also_after_a_restart() {
    let home = tempfile::tempdir().expect("a directory");
    let on_disk = |config: &mut Config| {
        config.storage.engine = Engine::Segment;
        config.node.data_dir = home.path().into();
        config.transactions.state_partitions = 1;
    };
    let broker = start(on_disk).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("orders", 1, &[]).await;
    let mut producer = after_an_abort(&broker).await;
    let partitions = vec![delete_records::DeleteRecordsPartition { partition_index: 0, offset: 3 }];
    let topics = vec![delete_records::DeleteRecordsTopic { name: "orders".into(), partitions }];
    let deleted = client.ask(delete_records::DeleteRecordsRequest { topics, timeout_ms: 60_000 }).await;
    assert_eq!(deleted.topics[0].partitions[0].error_code, 0);
    let refused = answer(&mut producer, 7).await;
    assert_eq!((ErrorCode(refused.error_code), refused.log_start_offset), (REUSED, 3));
    assert_eq!(send_in_transaction(&mut producer, &[0, 8, 8, 7]).await, [REUSED, STORED, STORED, REUSED]);
    broker.stop().await;

    let broker = start(on_disk).await;
    producer.client = Client::to(&broker).await;
    begin(&mut producer).await;
    assert_eq!(send_in_transaction(&mut producer, &[0, 7, 8]).await, [REUSED, REUSED, STORED]);
    producer.become_producer(ID).await;
    producer.write("orders", &["v"]).await;
    assert_eq!(producer.end(true).await, ErrorCode::NONE);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_new_leader_refuses_sequences_of_an_ended_transaction() {
    let home = tempfile::tempdir().expect("a directory");
    let mut brokers = crate::new_leader::three(home.path()).await;
    let mut client = Client::to(&brokers[0]).await;
    let coordinator_keys = vec![ID.into()];
    let find = find_coordinator::FindCoordinatorRequest { key_type: 1, coordinator_keys, ..Default::default() };
    let mut coordinator = -1;
    until("there is a coordinator", async || {
        coordinator = client.ask(find.clone()).await.coordinators[0].node_id;
        coordinator > 0
    })
    .await;
    // The coordinator's node follows, and then leads.
    let leader = coordinator % 3 + 1;
    let topic = crate::broker::assigned("orders", &[&[leader, coordinator]], &[("min.insync.replicas", "1")]);
    let request = create_topics::CreateTopicsRequest { topics: vec![topic], timeout_ms: 60_000, ..Default::default() };
    assert_eq!(client.ask(request).await.topics[0].error_code, 0);
    let [leader, coordinator] = [leader, coordinator].map(|node| node as usize - 1);
    let mut client = Client::to(&brokers[coordinator]).await;
    until("the coordinator is loaded", async || initialise(&mut client, ID).await.error_code == 0).await;
    let mut producer = Producer::of(client, Protocol::V1).await;
    begin(&mut producer).await;
    let of_coordinator = std::mem::replace(&mut producer.client, Client::to(&brokers[leader]).await);
    assert_eq!(final_error(&mut producer, 0).await, STORED);
    producer.client = of_coordinator;
    assert_eq!(producer.end(false).await, ErrorCode::NONE);
    begin(&mut producer).await;

    brokers.remove(leader).stop().await;
    assert_eq!(final_error(&mut producer, 0).await, REUSED);
    assert_eq!(final_error(&mut producer, 1).await, STORED);
}

/// Repeats a batch while its error is retriable.
async fn final_error(producer: &mut Producer, sequence: i32) -> ErrorCode {
    let mut code = RETRY;
    until("the answer is final", async || {
        code = ErrorCode(answer(producer, sequence).await.error_code);
        !code.is_retriable()
    })
    .await;
    code
}

/// After a success of the second batch, librdkafka would not send the first one again.
#[tokio::test]
async fn no_batch_succeeds_behind_a_reused_sequence_that_waits_for_its_retry() {
    let broker = for_tests().await;
    let mut producer = after_an_abort(&broker).await;
    refuse_next(&broker, NOT_LEADER).await;
    let codes = send_in_transaction(&mut producer, &[7, 8, 9, 7, 8]).await;
    assert_eq!(codes, [NOT_LEADER, RETRY, RETRY, REUSED, STORED]);
    // The second batch is a duplicate now.
    refuse_next(&broker, NOT_LEADER).await;
    assert_eq!(send_in_transaction(&mut producer, &[7, 8, 7]).await, [NOT_LEADER, RETRY, REUSED]);
    broker.stop().await;
}

#[tokio::test]
async fn a_refused_retry_does_not_delay_the_next_transaction() {
    let broker = for_tests().await;
    let mut producer = after_an_abort(&broker).await;
    assert_eq!(send_in_transaction(&mut producer, &[8]).await, [STORED]);
    refuse_next(&broker, RETRY).await;
    assert_eq!(send_in_transaction(&mut producer, &[8]).await, [RETRY]);
    assert_eq!(producer.end(false).await, ErrorCode::NONE);
    begin(&mut producer).await;
    assert_eq!(send_in_transaction(&mut producer, &[9]).await, [STORED]);
    broker.stop().await;
}
