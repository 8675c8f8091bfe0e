//! Tests of transactions over the network, with both generations of the protocol.

use crate::broker::*;
use crate::group_test::{at_once, on_disk};
use crate::producer::*;
use chronik_api::config::Millis;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::*;
use std::time::Duration;

#[tokio::test]
async fn records_are_invisible_until_their_transaction_is_committed() {
    for protocol in [Protocol::V1, Protocol::V2] {
        let broker = start(at_once).await;
        let mut reader = Client::to(&broker).await;
        reader.create_topic("t", 1, &[]).await;
        reader.create_topic("u", 1, &[]).await;
        let mut producer = Producer::new(&broker, protocol).await;
        producer.write("t", &["a", "b"]).await;
        producer.write("u", &["c"]).await;
        assert_eq!(producer.send("t", &["d"]).await, ErrorCode::NONE);
        assert_eq!(committed(&mut reader, "t").await, (0, vec![], 0), "{protocol:?}");
        assert_eq!(reader.fetch("t", 0, 0).await.high_watermark, 3);
        assert_eq!(producer.end(true).await, ErrorCode::NONE);
        assert_eq!(all_ended(&mut reader, "t", 4).await, [0i64; 0]);
        assert_eq!(all_ended(&mut reader, "u", 2).await, [0i64; 0]);

        producer.write("t", &["e"]).await;
        assert_eq!(producer.end(false).await, ErrorCode::NONE);
        assert_eq!(all_ended(&mut reader, "t", 6).await, [4], "{protocol:?}");
        producer.write("t", &["f"]).await;
        assert_eq!(producer.end(true).await, ErrorCode::NONE);
        assert_eq!(all_ended(&mut reader, "t", 8).await, [4], "{protocol:?}");
        broker.stop().await;
    }
}

#[tokio::test]
async fn offsets_take_effect_with_their_transaction() {
    for protocol in [Protocol::V1, Protocol::V2] {
        let broker = start(at_once).await;
        let mut reader = Client::to(&broker).await;
        reader.create_topic("t", 1, &[]).await;
        assert_eq!(coordinator(&mut reader, 0, GROUP).await, ErrorCode::NONE);
        let mut producer = Producer::new(&broker, protocol).await;
        let mut offset = async |require_stable| {
            let topic = offset_fetch::OffsetFetchRequestTopics {
                name: "t".into(),
                partition_indexes: vec![0],
                ..Default::default()
            };
            let group = offset_fetch::OffsetFetchRequestGroup {
                group_id: GROUP.into(),
                topics: Some(vec![topic]),
                ..Default::default()
            };
            let request =
                offset_fetch::OffsetFetchRequest { groups: vec![group], require_stable, ..Default::default() };
            let partition = reader.ask_in(9, request).await.groups.remove(0).topics.remove(0).partitions.remove(0);
            (ErrorCode(partition.error_code), partition.committed_offset)
        };
        for (commits, before, after) in [(true, -1, 5), (false, 5, 5)] {
            if protocol == Protocol::V1 {
                if commits {
                    // Earlier versions do not have the first error.
                    for (version, code) in [(4, ErrorCode::TRANSACTION_ABORTABLE), (3, ErrorCode::INVALID_TXN_STATE)] {
                        assert_eq!(producer.commit_offset_of("t", 9, version).await, code, "they were not added");
                    }
                }
                let request = add_offsets_to_txn::AddOffsetsToTxnRequest {
                    transactional_id: ID.into(),
                    producer_id: producer.id,
                    producer_epoch: producer.epoch,
                    group_id: GROUP.into(),
                };
                loop {
                    match ErrorCode(producer.client.ask(request.clone()).await.error_code) {
                        ErrorCode::CONCURRENT_TRANSACTIONS => tokio::time::sleep(Duration::from_millis(5)).await,
                        code => break assert_eq!(code, ErrorCode::NONE),
                    }
                }
            }
            assert_eq!(producer.commit_offset(after + i64::from(!commits)).await, ErrorCode::NONE, "{protocol:?}");
            assert_eq!(offset(false).await, (ErrorCode::NONE, before));
            assert_eq!(offset(true).await, (ErrorCode::UNSTABLE_OFFSET_COMMIT, -1));
            assert_eq!(producer.end(commits).await, ErrorCode::NONE);
            while offset(true).await.0 != ErrorCode::NONE {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            assert_eq!(offset(true).await, (ErrorCode::NONE, after));
        }
        broker.stop().await;
    }
}

#[tokio::test]
async fn a_new_producer_fences_the_former_one() {
    for protocol in [Protocol::V1, Protocol::V2] {
        let broker = start(at_once).await;
        let mut reader = Client::to(&broker).await;
        reader.create_topic("t", 1, &[]).await;
        assert_eq!(coordinator(&mut reader, 0, GROUP).await, ErrorCode::NONE);
        let mut former = Producer::new(&broker, protocol).await;
        former.write("t", &["a"]).await;
        let mut next = Producer::new(&broker, protocol).await;
        assert_eq!(next.id, former.id);
        assert_eq!(all_ended(&mut reader, "t", 2).await, [0], "its transaction is aborted");
        assert_eq!(former.send("t", &["b"]).await, ErrorCode::INVALID_PRODUCER_EPOCH);
        assert_eq!(former.commit_offset(1).await, ErrorCode::INVALID_PRODUCER_EPOCH);
        assert_eq!(former.end(true).await, ErrorCode::PRODUCER_FENCED);
        next.write("t", &["c"]).await;
        assert_eq!(next.end(true).await, ErrorCode::NONE);
        assert_eq!(all_ended(&mut reader, "t", 4).await, [0]);
        broker.stop().await;
    }
}

#[tokio::test]
async fn wrong_use_gets_kafkas_errors() {
    let broker = start(at_once).await;
    let mut other = Client::to(&broker).await;
    other.create_topic("t", 1, &[]).await;
    other.create_topic("gone", 1, &[]).await;
    let mut producer = Producer::new(&broker, Protocol::V1).await;
    assert_eq!(producer.send("t", &["a"]).await, ErrorCode::TRANSACTION_ABORTABLE, "the partition was not added");
    let codes = producer.add(3, &[("t", 0), ("t", 9), ("nowhere", 0), ("__consumer_offsets", 0)]).await;
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    assert_eq!(codes, [ErrorCode::OPERATION_NOT_ATTEMPTED, unknown, unknown, unknown]);
    assert_eq!(producer.end(true).await, ErrorCode::INVALID_TXN_STATE, "there is no transaction");
    producer.epoch += 1;
    assert_eq!(producer.add(3, &[("t", 0)]).await, [ErrorCode::PRODUCER_FENCED]);
    assert_eq!(producer.add(1, &[("t", 0)]).await, [ErrorCode::INVALID_PRODUCER_EPOCH], "in terms of the version");
    producer.epoch -= 1;
    producer.id += 1;
    assert_eq!(producer.add(3, &[("t", 0)]).await, [ErrorCode::INVALID_PRODUCER_ID_MAPPING]);
    producer.id -= 1;

    // A deleted partition does not keep the transaction open.
    producer.write("t", &["a"]).await;
    producer.write("gone", &["b"]).await;
    delete(&mut other, "gone").await;
    assert_eq!(producer.end(true).await, ErrorCode::NONE);
    assert_eq!(all_ended(&mut other, "t", 2).await, [0i64; 0]);
    producer.write("t", &["c"]).await;

    let too_long = init_producer_id::InitProducerIdRequest {
        transactional_id: Some("another".into()),
        transaction_timeout_ms: i32::MAX,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    assert_eq!(ErrorCode(other.ask(too_long).await.error_code), ErrorCode::INVALID_TRANSACTION_TIMEOUT);
    broker.stop().await;
}

async fn delete(client: &mut Client, topic: &str) {
    let topic = delete_topics::DeleteTopicState { name: Some(topic.into()), ..Default::default() };
    let deleted = client.ask(delete_topics::DeleteTopicsRequest { topics: vec![topic], ..Default::default() }).await;
    assert_eq!(deleted.responses[0].error_code, 0);
}

#[tokio::test]
async fn a_transaction_goes_on_after_one_of_its_topics_was_deleted() {
    for protocol in [Protocol::V1, Protocol::V2] {
        let broker = start(at_once).await;
        let mut other = Client::to(&broker).await;
        for topic in ["t", "gone", "new"] {
            other.create_topic(topic, 1, &[]).await;
        }
        assert_eq!(coordinator(&mut other, 0, GROUP).await, ErrorCode::NONE);
        let mut producer = Producer::new(&broker, protocol).await;
        for topic in ["t", "gone", "new"] {
            producer.write(topic, &["a"]).await;
        }
        delete(&mut other, "gone").await;
        delete(&mut other, "new").await;
        other.create_topic("new", 1, &[]).await;
        let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        assert_eq!(producer.send("gone", &["b"]).await, unknown, "{protocol:?}");
        assert_eq!(producer.commit_offset_of("gone", 1, 5).await, unknown, "{protocol:?}");
        assert_eq!(producer.send("t", &["b"]).await, ErrorCode::NONE);
        assert_eq!(producer.end(true).await, ErrorCode::NONE);
        assert_eq!(all_ended(&mut other, "t", 3).await, [0i64; 0]);
        // The new topic has the name, but not the records.
        assert_eq!(all_ended(&mut other, "new", 1).await, [0i64; 0], "only the marker");
        producer.sequences.clear();
        producer.write("new", &["c"]).await;
        assert_eq!(producer.end(true).await, ErrorCode::NONE);
        assert_eq!(all_ended(&mut other, "new", 3).await, [0i64; 0]);
        broker.stop().await;
    }
}

#[tokio::test]
async fn wrong_identities_get_kafkas_errors_and_change_nothing() {
    let broker = start(at_once).await;
    let mut other = Client::to(&broker).await;
    other.create_topic("t", 1, &[]).await;
    assert_eq!(coordinator(&mut other, 0, GROUP).await, ErrorCode::NONE);
    let mut producer = Producer::new(&broker, Protocol::V2).await;
    let stale = producer.epoch;
    assert_eq!(producer.end(true).await, ErrorCode::INVALID_TXN_STATE, "there is no transaction");
    assert_eq!(producer.end(false).await, ErrorCode::NONE, "the client may not know whether its first batch arrived");
    let (id, epoch) = (producer.id, producer.epoch);
    assert_eq!(epoch, stale + 1);
    producer.write("t", &["a"]).await;

    let (fenced, unknown) = (ErrorCode::INVALID_PRODUCER_EPOCH, ErrorCode::INVALID_PRODUCER_ID_MAPPING);
    for (wrong, refused, ended) in [
        ((id, stale), fenced, ErrorCode::PRODUCER_FENCED),
        ((id, epoch + 1), fenced, ErrorCode::PRODUCER_FENCED),
        ((id + 1, epoch), unknown, unknown),
    ] {
        (producer.id, producer.epoch) = wrong;
        assert_eq!(producer.send("t", &["b"]).await, refused, "{wrong:?}");
        assert_eq!(producer.commit_offset(1).await, refused, "{wrong:?}");
        assert_eq!(producer.end(true).await, ended, "{wrong:?}");
    }
    (producer.id, producer.epoch) = (id, epoch);
    assert_eq!(committed(&mut other, "t").await, (0, vec![], 0), "the transaction is open");
    assert_eq!(producer.end(true).await, ErrorCode::NONE);
    assert_eq!(all_ended(&mut other, "t", 2).await, [0i64; 0], "its record and its marker");
    broker.stop().await;
}

#[tokio::test]
async fn a_commit_that_arrives_before_its_records_can_be_repeated() {
    let broker = start(at_once).await;
    let mut other = Client::to(&broker).await;
    other.create_topic("t", 1, &[]).await;
    let mut producer = Producer::new(&broker, Protocol::V2).await;
    let early = end_txn::EndTxnRequest {
        transactional_id: ID.into(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        committed: true,
    };
    assert_eq!(ErrorCode(other.ask_in(5, early).await.error_code), ErrorCode::CONCURRENT_TRANSACTIONS);
    producer.write("t", &["a"]).await;
    assert_eq!(producer.end(true).await, ErrorCode::NONE);
    assert_eq!(all_ended(&mut other, "t", 2).await, [0i64; 0], "its record and its marker");
    broker.stop().await;
}

#[tokio::test]
async fn the_next_transaction_waits_until_the_previous_one_is_complete() {
    for protocol in [Protocol::V1, Protocol::V2] {
        let broker = start(at_once).await;
        let mut other = Client::to(&broker).await;
        other.create_topic("t", 1, &[]).await;
        let mut producer = Producer::new(&broker, protocol).await;
        for round in 0..30 {
            producer.write("t", &["a"]).await;
            assert_eq!(producer.end(true).await, ErrorCode::NONE);
            if protocol == Protocol::V2 {
                // The markers of the committed transaction are still being written.
                assert_eq!(producer.end(false).await, ErrorCode::NONE, "round {round}");
            }
        }
        let aborted = all_ended(&mut other, "t", 60).await;
        assert_eq!(aborted, [0i64; 0]);
        broker.stop().await;
    }
}

#[tokio::test]
async fn a_batch_does_not_overtake_one_that_was_not_verified() {
    let broker = start(at_once).await;
    Client::to(&broker).await.create_topic("t", 1, &[]).await;
    let mut producer = Producer::new(&broker, Protocol::V1).await;
    assert_eq!(producer.send("t", &["a"]).await, ErrorCode::TRANSACTION_ABORTABLE, "the partition was not added");
    assert_eq!(producer.add(3, &[("t", 0)]).await, [ErrorCode::NONE]);
    producer.sequences.insert("t".to_owned(), 1);
    assert_eq!(producer.send("t", &["b"]).await, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
    producer.sequences.clear();
    assert_eq!(producer.send("t", &["a"]).await, ErrorCode::NONE);
    assert_eq!(producer.send("t", &["b"]).await, ErrorCode::NONE);
    broker.stop().await;
}

/// Ends the producer's transaction in the partition, as the coordinator with this epoch does.
async fn write_marker(producer: &mut Producer, coordinator_epoch: i32) -> ErrorCode {
    let topic = write_txn_markers::WritableTxnMarkerTopic {
        name: "t".into(),
        partition_indexes: vec![0],
        ..Default::default()
    };
    let marker = write_txn_markers::WritableTxnMarker {
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        transaction_result: false,
        topics: vec![topic],
        coordinator_epoch,
        ..Default::default()
    };
    let request = write_txn_markers::WriteTxnMarkersRequest { markers: vec![marker] };
    let mut answer = producer.client.ask(request).await;
    ErrorCode(answer.markers.remove(0).topics.remove(0).partitions.remove(0).error_code)
}

#[tokio::test]
async fn a_late_marker_of_a_former_coordinator_does_not_end_the_next_transaction() {
    let broker = start(at_once).await;
    let mut other = Client::to(&broker).await;
    other.create_topic("t", 1, &[]).await;
    let mut producer = Producer::new(&broker, Protocol::V1).await;
    producer.write("t", &["a"]).await;
    for coordinator_epoch in [100, 200, 200] {
        assert_eq!(write_marker(&mut producer, coordinator_epoch).await, ErrorCode::NONE);
    }
    assert_eq!(all_ended(&mut other, "t", 4).await, [0]);
    assert_eq!(producer.send("t", &["b"]).await, ErrorCode::NONE, "the next transaction");
    assert_eq!(write_marker(&mut producer, 100).await, ErrorCode::TRANSACTION_COORDINATOR_FENCED);
    assert_eq!(committed(&mut other, "t").await.0, 4, "it is still open");
    assert_eq!(write_marker(&mut producer, 200).await, ErrorCode::NONE);
    assert_eq!(all_ended(&mut other, "t", 6).await, [0, 4]);
    broker.stop().await;
}

#[tokio::test]
async fn the_limit_of_transactional_ids_holds_for_the_whole_broker() {
    let broker = start(|config| {
        at_once(config);
        config.transactions.max_ids = 3;
        (config.admin.enabled, config.admin.listen.port) = (true, 0);
    })
    .await;
    let mut producer = Producer::new(&broker, Protocol::V2).await;
    for id in ["a", "b", "a"] {
        producer.become_producer(id).await;
    }
    crate::broker::warnings();
    let refused = initialise(&mut producer.client, "c").await;
    assert_eq!(ErrorCode(refused.error_code), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    assert!(broker.metrics().await.contains("chronik_transactional_ids_refused_total 1\n"));
    assert!(crate::broker::warnings().contains("as many ids as transactions.max_ids allows"));
    producer.become_producer(ID).await;
    broker.stop().await;
}

#[tokio::test]
async fn a_repeated_request_for_an_epoch_gets_the_same_answer_after_a_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = start(on_disk(dir.path())).await;
    let mut producer = Producer::new(&broker, Protocol::V1).await;
    let request = init_producer_id::InitProducerIdRequest {
        transactional_id: Some(ID.into()),
        transaction_timeout_ms: 60_000,
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        ..Default::default()
    };
    let given = producer.client.ask(request.clone()).await;
    assert_eq!((given.error_code, given.producer_epoch), (0, producer.epoch + 1));
    broker.stop().await;

    let broker = start(on_disk(dir.path())).await;
    let mut client = Client::to(&broker).await;
    assert_eq!(coordinator(&mut client, 1, ID).await, ErrorCode::NONE);
    assert_eq!(client.ask(request).await, given);
    broker.stop().await;
}

#[tokio::test]
async fn a_producer_of_which_only_a_marker_is_left_continues_in_order() {
    for protocol in [Protocol::V1, Protocol::V2] {
        let broker = start(|config| {
            config.topics.retention_check_interval_ms = Millis(20);
            config.limits.producer_id_expiration_ms = Millis::seconds(1);
        })
        .await;
        let mut client = Client::to(&broker).await;
        client.create_topic("t", 1, &[]).await;
        let mut producer = Producer::new(&broker, protocol).await;
        producer.write("t", &["a", "b"]).await;
        assert_eq!(producer.end(true).await, ErrorCode::NONE);
        all_ended(&mut client, "t", 3).await;
        let topics = vec![describe_producers::TopicRequest { name: "t".into(), partition_indexes: vec![0] }];
        let describe = describe_producers::DescribeProducersRequest { topics };
        let mut is_known =
            async || !client.ask(describe.clone()).await.topics[0].partitions[0].active_producers.is_empty();
        until("its state has expired", async || !is_known().await).await;
        crate::positions::delete_records(&mut producer.client, "t", 3).await;
        // This transaction writes only its marker.
        assert_eq!(producer.add(3, &[("t", 0)]).await, [ErrorCode::NONE]);
        assert_eq!(producer.end(false).await, ErrorCode::NONE);
        until("the marker is written", async || client.fetch("t", 3, 0).await.high_watermark == 4).await;
        if protocol == Protocol::V2 {
            producer.sequences.insert("t".into(), 1);
            assert_eq!(producer.send("t", &["second"]).await, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
            producer.sequences.clear();
        }
        producer.write("t", &["c"]).await;
        broker.stop().await;
    }
}
