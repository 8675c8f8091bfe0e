//! Tests of waiting fetch requests: their memory, and their effect on other requests.

use crate::broker::*;
use chronik_api::config::Config;
use chronik_api::config::units::ByteSize;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::*;
use std::time::Duration;

const MIB: usize = 1 << 20;
/// No test waits for this timeout, unless it fails.
const LONG_MS: i32 = 300_000;

/// Half of the memory is for responses, which is enough for four fetches of these tests.
fn little_memory(config: &mut Config) {
    config.limits.memory_bytes = ByteSize::mib(8);
}

/// Creates a topic with a batch of one megabyte in each partition.
async fn full_topic(client: &mut Client, name: &str, partitions: i32) {
    client.create_topic(name, partitions, &[("max.message.bytes", "2000000")]).await;
    let records = sealed(batch(&[&"x".repeat(MIB - 1000)]));
    for index in 0..partitions {
        let mut request = produce_to(name, 1, records.clone());
        request.topic_data[0].partition_data[0].index = index;
        let answer = client.ask_in(NAMED_PRODUCE, request).await;
        assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
    }
}

/// A request for one megabyte of each of these partitions.
fn fetch_of(topic: &str, partitions: i32, min_bytes: i32) -> fetch::FetchRequest {
    let mut request = fetch_from(topic, 0, LONG_MS);
    request.min_bytes = min_bytes;
    request.max_bytes = i32::MAX;
    let one = request.topics[0].partitions[0].clone();
    request.topics[0].partitions =
        (0..partitions).map(|partition| fetch::FetchPartition { partition, ..one.clone() }).collect();
    request
}

fn bytes_of(answer: &fetch::FetchResponse) -> usize {
    let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|partition| partition.records.as_ref().map_or(0, |records| records.to_bytes().len())).sum()
}

async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(Duration::from_secs(60), future).await {
        Ok(output) => output,
        Err(_) => panic!("{what} does not complete"),
    }
}

#[tokio::test]
async fn fetches_above_the_memory_limit_return_partial_results() {
    let broker = start(little_memory).await;
    let mut client = Client::to(&broker).await;
    full_topic(&mut client, "t", 8).await;
    // A single fetch and several concurrent ones: each returns records, and none waits for memory that a waiting fetch
    // holds.
    let answer = soon("one fetch", client.ask_in(NAMED_FETCH, fetch_of("t", 8, 1))).await;
    assert!((MIB - 1000..=4 * MIB).contains(&bytes_of(&answer)), "{} bytes", bytes_of(&answer));
    assert_eq!(answer.responses[0].partitions.len(), 8, "the other partitions are returned without records");
    let mut others = Vec::new();
    for _ in 0..8 {
        let mut other = Client::to(&broker).await;
        other.send(NAMED_FETCH, 1, &fetch_of("t", 8, 1)).await;
        others.push(other);
    }
    for mut other in others {
        let (_, answer) = soon("one fetch of several", other.receive::<fetch::FetchRequest>(NAMED_FETCH)).await;
        assert!(bytes_of(&answer) >= MIB - 1000);
    }
    broker.stop().await;
}

#[tokio::test]
async fn a_waiting_fetch_holds_no_memory() {
    let broker = start(little_memory).await;
    let mut client = Client::to(&broker).await;
    full_topic(&mut client, "t", 4).await;
    let mut patient = Client::to(&broker).await;
    patient.send(NAMED_FETCH, 1, &fetch_of("t", 4, i32::MAX)).await;
    let answer = soon("a fetch beside a patient one", client.ask_in(NAMED_FETCH, fetch_of("t", 1, 1))).await;
    assert!(bytes_of(&answer) >= MIB - 1000);
    drop(patient);
    broker.stop().await;
}

#[tokio::test]
async fn a_fetch_does_not_wait_for_more_than_its_limits_allow() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    // Batches do not fill the limit exactly.
    client.create_topic("small", 1, &[]).await;
    for _ in 0..30 {
        client.produce("small", 1, sealed(batch(&[&"x".repeat(100_000)]))).await;
    }
    let mib = i32::try_from(MIB).expect("it is small");
    let as_the_partition = fetch_of("small", 1, mib);
    let as_the_answer = fetch::FetchRequest { max_bytes: mib, ..fetch_of("small", 1, i32::MAX) };
    for request in [as_the_partition, as_the_answer] {
        let answer = soon("a poll for all that it may have", client.ask_in(NAMED_FETCH, request)).await;
        assert!((MIB - 110_000..=MIB).contains(&bytes_of(&answer)), "{} bytes", bytes_of(&answer));
    }
    // Several partitions together have more than the response limit, although none exceeds its own limit.
    full_topic(&mut client, "t", 4).await;
    let together = fetch::FetchRequest { max_bytes: 2 * mib, ..fetch_of("t", 4, 2 * mib) };
    let answer = soon("a poll of several partitions", client.ask_in(NAMED_FETCH, together)).await;
    assert!((2 * MIB - 3_000..=2 * MIB).contains(&bytes_of(&answer)), "{} bytes", bytes_of(&answer));
    broker.stop().await;
}

#[tokio::test]
async fn responses_behind_a_waiting_one_are_not_read_early() {
    let broker = start(little_memory).await;
    let mut client = Client::to(&broker).await;
    full_topic(&mut client, "t", 1).await;
    client.create_topic("empty", 1, &[]).await;
    let mut greedy = Client::to(&broker).await;
    greedy.send(NAMED_FETCH, 0, &fetch_of("empty", 1, 1)).await;
    for correlation_id in 1..=8 {
        greedy.send(NAMED_FETCH, correlation_id, &fetch_of("t", 1, 1)).await;
    }
    let answer = soon("a fetch beside a greedy one", client.ask_in(NAMED_FETCH, fetch_of("t", 1, 1))).await;
    assert!(bytes_of(&answer) >= MIB - 1000);
    // All responses arrive in order.
    client.produce("empty", 1, sealed(batch(&["at last"]))).await;
    for expected in 0..=8 {
        let (correlation_id, answer) = soon("its turn", greedy.receive::<fetch::FetchRequest>(NAMED_FETCH)).await;
        assert_eq!(correlation_id, expected);
        assert!(bytes_of(&answer) > 0);
    }
    broker.stop().await;
}

#[tokio::test]
async fn a_deleted_topic_is_reported_in_sessions_and_by_id() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    let topic_id = client.create_topic("t", 1, &[]).await;
    let newest = *<fetch::FetchRequest as chronik_proto_kafka::Request>::VERSIONS.end();
    let mut request = fetch_from("", 0, 0);
    request.topics[0].topic_id = topic_id;
    request.session_epoch = 0;
    let mut waiting = Client::to(&broker).await;
    let session = waiting.ask_in(newest, request).await.session_id;
    assert_ne!(session, 0);
    let waits = fetch::FetchRequest {
        session_id: session,
        session_epoch: 1,
        max_wait_ms: LONG_MS,
        min_bytes: 1,
        max_bytes: 1 << 20,
        ..Default::default()
    };
    waiting.send(newest, 1, &waits).await;
    let topics = vec![delete_topics::DeleteTopicState { name: Some("t".into()), ..Default::default() }];
    let request = delete_topics::DeleteTopicsRequest { topics, timeout_ms: 1_000, ..Default::default() };
    assert_eq!(client.ask(request).await.responses[0].error_code, 0);
    let (_, woken) = soon("a poll of a deleted topic", waiting.receive::<fetch::FetchRequest>(newest)).await;
    assert_eq!(woken.error_code, 0);
    assert_eq!(woken.responses[0].topic_id, topic_id);
    assert_eq!(woken.responses[0].partitions[0].error_code, ErrorCode::UNKNOWN_TOPIC_ID.0);
    broker.stop().await;
}
