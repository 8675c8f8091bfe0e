//! Requests of transactions that arrive on a connection which their client has given up, and late markers.

use crate::broker::*;
use crate::group_test::at_once;
use crate::producer::*;
use chronik_proto_kafka::api::*;
use chronik_proto_kafka::{ErrorCode, Request};

/// A broker with the topics `t` and `u`, a producer, and a connection for the test's own requests.
async fn begin(protocol: Protocol) -> (Running, Producer, Client) {
    let broker = start(at_once).await;
    let mut reader = Client::to(&broker).await;
    reader.create_topic("t", 1, &[]).await;
    reader.create_topic("u", 1, &[]).await;
    assert_eq!(coordinator(&mut reader, 0, GROUP).await, ErrorCode::NONE);
    let producer = Producer::new(&broker, protocol).await;
    (broker, producer, reader)
}

/// A connection that the broker has accepted.
async fn connect(broker: &Running) -> Client {
    let mut client = Client::to(broker).await;
    assert_eq!(coordinator(&mut client, 1, ID).await, ErrorCode::NONE);
    client
}

/// Continues on a new connection, and returns the old one.
async fn reconnect(producer: &mut Producer, broker: &Running) -> Client {
    std::mem::replace(&mut producer.client, connect(broker).await)
}

async fn assert_closes<R: Request>(mut old: Client, version: i16, request: &R) {
    old.send(version, 1, request).await;
    assert!(old.is_closed().await, "{} is answered", R::NAME);
}

fn end(producer: &Producer, committed: bool) -> end_txn::EndTxnRequest {
    let (producer_id, producer_epoch) = (producer.id, producer.epoch);
    end_txn::EndTxnRequest { transactional_id: ID.into(), producer_id, producer_epoch, committed }
}

fn records(producer: &Producer, sequence: i32, value: &str) -> produce::ProduceRequest {
    let mut batch = idempotent(producer.id, producer.epoch, sequence, &[value]);
    batch.header.attributes = batch.header.attributes.with_transactional();
    produce::ProduceRequest { transactional_id: Some(ID.into()), ..produce_to("t", -1, sealed(batch)) }
}

fn offsets_addition(producer: &Producer) -> add_offsets_to_txn::AddOffsetsToTxnRequest {
    add_offsets_to_txn::AddOffsetsToTxnRequest {
        transactional_id: ID.into(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        group_id: GROUP.into(),
    }
}

async fn add_offsets(producer: &mut Producer) {
    let request = offsets_addition(producer);
    until("the offsets are added", async || producer.client.ask(request.clone()).await.error_code == 0).await;
}

fn offset(producer: &Producer, topic: &str, committed_offset: i64) -> txn_offset_commit::TxnOffsetCommitRequest {
    use txn_offset_commit::*;
    let partitions = vec![TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() }];
    TxnOffsetCommitRequest {
        transactional_id: ID.into(),
        group_id: GROUP.into(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        generation_id_or_member_epoch: -1,
        topics: vec![TxnOffsetCommitRequestTopic { name: topic.into(), partitions, ..Default::default() }],
        ..Default::default()
    }
}

/// Waits until the coordinator has completed the transaction, and returns the name of its state.
async fn completed(reader: &mut Client) -> String {
    let request = describe_transactions::DescribeTransactionsRequest { transactional_ids: vec![ID.into()] };
    let mut state = String::new();
    until("the markers are written", async || {
        state = reader.ask(request.clone()).await.transaction_states[0].transaction_state.to_string();
        !state.starts_with("Prepare")
    })
    .await;
    state
}

/// The group's offset in partition 0 of a topic.
async fn committed_offset(reader: &mut Client, topic: &str) -> i64 {
    use offset_fetch::*;
    let topic = OffsetFetchRequestTopics { name: topic.into(), partition_indexes: vec![0], ..Default::default() };
    let group = OffsetFetchRequestGroup { group_id: GROUP.into(), topics: Some(vec![topic]), ..Default::default() };
    let request = OffsetFetchRequest { groups: vec![group], ..Default::default() };
    reader.ask_in(9, request).await.groups[0].topics[0].partitions[0].committed_offset
}

#[tokio::test]
async fn a_late_end_spares_the_next_transaction() {
    for commits in [false, true] {
        let (broker, mut producer, mut reader) = begin(Protocol::V1).await;
        producer.write("t", &["first"]).await;
        let old = reconnect(&mut producer, &broker).await;
        assert_eq!(producer.end(commits).await, ErrorCode::NONE);
        producer.write("t", &["debit"]).await;
        assert_closes(old, 4, &end(&producer, commits)).await;
        assert_eq!(completed(&mut reader).await, "Ongoing");
        producer.write("u", &["credit"]).await;
        assert_eq!(producer.end(!commits).await, ErrorCode::NONE);
        assert_eq!(all_ended(&mut reader, "t", 4).await, [if commits { 2 } else { 0 }]);
        assert_eq!(all_ended(&mut reader, "u", 2).await.len(), usize::from(commits));
        broker.stop().await;
    }
}

#[tokio::test]
async fn a_repeated_end_with_its_own_epoch_is_answered_on_any_connection() {
    let (broker, mut producer, _) = begin(Protocol::V2).await;
    producer.write("t", &["a"]).await;
    let (mut old, commit) = (reconnect(&mut producer, &broker).await, end(&producer, true));
    assert_eq!(producer.end(true).await, ErrorCode::NONE);
    until("it is answered", async || old.ask_in(5, commit.clone()).await.error_code == 0).await;
    broker.stop().await;
}

#[tokio::test]
async fn late_additions_begin_no_transaction() {
    for adds_offsets in [false, true] {
        let (broker, mut producer, mut reader) = begin(Protocol::V1).await;
        let old = reconnect(&mut producer, &broker).await;
        producer.write("t", &["a"]).await;
        add_offsets(&mut producer).await;
        assert_eq!(producer.end(true).await, ErrorCode::NONE);
        assert_eq!(completed(&mut reader).await, "CompleteCommit");
        if adds_offsets {
            assert_closes(old, 3, &offsets_addition(&producer)).await;
        } else {
            let request = add_partitions_to_txn::AddPartitionsToTxnRequest {
                transactional_id: ID.into(),
                producer_id: producer.id,
                producer_epoch: producer.epoch,
                topics: vec![add_partitions_to_txn::AddPartitionsToTxnTopic { name: "t".into(), partitions: vec![0] }],
                ..Default::default()
            };
            assert_closes(old, 3, &request).await;
        }
        assert_eq!(completed(&mut reader).await, "CompleteCommit");
        producer.write("t", &["b"]).await;
        assert_eq!(producer.end(true).await, ErrorCode::NONE);
        assert_eq!(all_ended(&mut reader, "t", 4).await, [0i64; 0]);
        broker.stop().await;
    }
}

#[tokio::test]
async fn late_records_do_not_enter_the_next_transaction() {
    let (broker, mut producer, mut reader) = begin(Protocol::V1).await;
    assert_eq!(producer.add(3, &[("t", 0)]).await, [ErrorCode::NONE]);
    let old = reconnect(&mut producer, &broker).await;
    assert_eq!(producer.end(false).await, ErrorCode::NONE);
    // The client uses the sequence numbers of its unanswered batches again.
    producer.write("t", &["debit"]).await;
    assert_closes(old, 11, &records(&producer, 1, "aborted")).await;
    assert_eq!(producer.send("t", &["credit"]).await, ErrorCode::NONE);
    assert_eq!(producer.end(true).await, ErrorCode::NONE);
    assert_eq!(all_ended(&mut reader, "t", 4).await, [0i64; 0]);
    let read = reader.consume("t", 4).await;
    assert_eq!([&read[1].2, &read[2].2].map(Option::as_deref), [Some("debit"), Some("credit")]);
    broker.stop().await;
}

#[tokio::test]
async fn late_offsets_replace_no_later_ones() {
    for (protocol, version) in [(Protocol::V1, 4), (Protocol::V2, 5)] {
        let (broker, mut producer, mut reader) = begin(protocol).await;
        let old = reconnect(&mut producer, &broker).await;
        if protocol == Protocol::V1 {
            add_offsets(&mut producer).await;
        }
        assert_eq!(producer.commit_offset(5).await, ErrorCode::NONE);
        assert_eq!(producer.commit_offset(9).await, ErrorCode::NONE);
        assert_closes(old, version, &offset(&producer, "t", 5)).await;
        assert_eq!(producer.end(true).await, ErrorCode::NONE);
        assert_eq!(completed(&mut reader).await, "CompleteCommit");
        assert_eq!(committed_offset(&mut reader, "t").await, 9, "{protocol:?}");
        broker.stop().await;
    }
}

#[tokio::test]
async fn a_closed_connection_adds_nothing_to_a_transaction_but_writes_outside_of_it() {
    let (broker, mut producer, mut reader) = begin(Protocol::V1).await;
    let mut old = reconnect(&mut producer, &broker).await;
    assert_eq!(producer.add(3, &[("t", 0)]).await, [ErrorCode::NONE]);
    add_offsets(&mut producer).await;
    // The broker runs in this thread, so it gets the requests together with the end of the connection.
    old.send(11, 1, &records(&producer, 0, "aborted")).await;
    old.send(4, 2, &offset(&producer, "u", 5)).await;
    old.send(11, 3, &produce_to("u", 0, sealed(batch(&["plain"])))).await;
    drop(old);
    until("the last request is handled", async || reader.fetch("u", 0, 0).await.high_watermark == 1).await;
    assert_eq!(producer.send("t", &["committed"]).await, ErrorCode::NONE);
    assert_eq!(producer.end(true).await, ErrorCode::NONE);
    assert_eq!(completed(&mut reader).await, "CompleteCommit");
    assert_eq!(reader.consume("t", 1).await[0].2.as_deref(), Some("committed"));
    assert_eq!(committed_offset(&mut reader, "u").await, -1);
    broker.stop().await;
}

#[tokio::test]
async fn a_late_request_for_the_next_epoch_spares_its_transaction() {
    let (broker, mut producer, mut reader) = begin(Protocol::V1).await;
    let old = reconnect(&mut producer, &broker).await;
    let request = init_producer_id::InitProducerIdRequest {
        transactional_id: Some(ID.into()),
        transaction_timeout_ms: 60_000,
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        ..Default::default()
    };
    producer.epoch = producer.client.ask_in(4, request.clone()).await.producer_epoch;
    producer.write("t", &["a"]).await;
    assert_closes(old, 4, &request).await;
    assert_eq!(producer.end(true).await, ErrorCode::NONE);
    assert_eq!(all_ended(&mut reader, "t", 2).await, [0i64; 0]);
    broker.stop().await;
}

/// As franz-go writes on a connection of its own, and Flink commits with another producer.
#[tokio::test]
async fn each_kind_of_request_may_have_its_own_connection() {
    for is_reversed in [false, true] {
        let (broker, mut producer, mut reader) = begin(Protocol::V1).await;
        let mut connections = [connect(&broker).await, connect(&broker).await, connect(&broker).await];
        if is_reversed {
            connections.reverse();
        }
        let [writing, committing, ending] = &mut connections;
        for sequence in 0..3 {
            until("it is added", async || producer.add(3, &[("t", 0)]).await == [ErrorCode::NONE]).await;
            add_offsets(&mut producer).await;
            let written = writing.ask_in(11, records(&producer, sequence, "a")).await;
            let committed = committing.ask_in(4, offset(&producer, "t", sequence.into())).await;
            assert_eq!(written.responses[0].partition_responses[0].error_code, 0);
            assert_eq!(committed.topics[0].partitions[0].error_code, 0);
            assert_eq!(ending.ask_in(4, end(&producer, true)).await.error_code, 0);
        }
        assert_eq!(all_ended(&mut reader, "t", 6).await, [0i64; 0]);
        broker.stop().await;
    }
}

#[tokio::test]
async fn an_older_connection_serves_the_next_epoch_and_a_fenced_producer_gets_its_error() {
    let (broker, mut first, mut reader) = begin(Protocol::V1).await;
    let mut second = Producer::new(&broker, Protocol::V1).await;
    second.write("t", &["a"]).await;
    assert_eq!(second.end(true).await, ErrorCode::NONE);
    assert_eq!(first.end(true).await, ErrorCode::PRODUCER_FENCED);
    first.become_producer(ID).await;
    first.write("t", &["b"]).await;
    assert_eq!(second.end(false).await, ErrorCode::PRODUCER_FENCED);
    assert_eq!(first.end(true).await, ErrorCode::NONE);
    assert_eq!(all_ended(&mut reader, "t", 4).await, [0i64; 0]);
    broker.stop().await;
}

#[tokio::test]
async fn a_marker_for_another_leader_epoch_ends_no_transaction() {
    use write_txn_markers::*;
    let (broker, mut producer, mut reader) = begin(Protocol::V1).await;
    producer.write("t", &["a"]).await;
    add_offsets(&mut producer).await;
    assert_eq!(producer.commit_offset(5).await, ErrorCode::NONE);
    let request = describe_transactions::DescribeTransactionsRequest { transactional_ids: vec![ID.into()] };
    let added = reader.ask(request).await.transaction_states.remove(0).topics;
    assert_eq!(added.len(), 2, "records and offsets");
    // The partitions have their first leader epoch, which is 0.
    for (epoch, code, stable, offset) in [(1, ErrorCode::NOT_LEADER_OR_FOLLOWER, 0, -1), (0, ErrorCode::NONE, 2, 5)] {
        let topics = added.iter().map(|it| WritableTxnMarkerTopic {
            name: it.topic.clone(),
            partition_indexes: it.partitions.clone(),
            leader_epochs: vec![epoch],
        });
        let marker = WritableTxnMarker {
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            transaction_result: true,
            topics: topics.collect(),
            ..Default::default()
        };
        let written = reader.ask(WriteTxnMarkersRequest { markers: vec![marker] }).await.markers.remove(0);
        let codes = Vec::from_iter(written.topics.iter().map(|topic| ErrorCode(topic.partitions[0].error_code)));
        assert_eq!(codes, [code; 2]);
        assert_eq!((committed(&mut reader, "t").await.0, committed_offset(&mut reader, "t").await), (stable, offset));
    }
    broker.stop().await;
}
