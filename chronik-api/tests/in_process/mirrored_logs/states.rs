//! What a mirrored topic accepts in each state, and what it tells clients that come from its source.

use super::*;
use crate::producer::{Producer, Protocol};
use chronik_api::config::Principals;
use chronik_core::partition::mirrored::copied_id;
use chronik_core::security::Principal;

const FAR: i64 = 5_000_000_000;

async fn delete_records(client: &mut Client, offset: i64) -> ErrorCode {
    let partitions = vec![delete_records::DeleteRecordsPartition { partition_index: 0, offset }];
    let topics = vec![delete_records::DeleteRecordsTopic { name: "t".into(), partitions }];
    let deleted = client.ask(delete_records::DeleteRecordsRequest { topics, timeout_ms: 30_000 }).await;
    ErrorCode(deleted.topics[0].partitions[0].error_code)
}

/// The error and the diverging offset for a consumer that has read up to this offset at the source.
async fn continue_at(client: &mut Client, offset: i64) -> (ErrorCode, i64) {
    let mut request = fetch_from("t", offset, 0);
    request.topics[0].partitions[0].last_fetched_epoch = SOURCE_EPOCH;
    let data = client.ask_in(NAMED_FETCH, request).await.responses.remove(0).partitions.remove(0);
    (ErrorCode(data.error_code), data.diverging_epoch.end_offset)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_keep_their_offsets_and_transactions_also_after_a_restart() {
    let home = tempfile::tempdir().expect("a directory");
    let broker = start(on_disk(home.path())).await;
    let mut mirror = Mirror::create(&broker, "t", &[("max.message.bytes", "100"), ("retention.ms", "-1")]);
    let large = "x".repeat(1_000);
    // The source's log begins inside its first batch, and compaction has removed sequence numbers and offsets.
    let before = [gap(0, 2_000_000_000), gap(0, 2_000_000_000), gap(0, 999_999_999)];
    let batches = [
        idempotent(1, 0, 70, &["deleted", "a"]),
        idempotent(1, 0, 90, &[&large]),
        gap(0, 5),
        in_transaction(2, 9, "aborted"),
        in_transaction(3, 0, "b"),
        marker(2, false),
        marker(3, true),
        in_transaction(4, 0, "open"),
    ];
    let batches = from(0, before.into_iter().chain(batches));
    let ends = Ends { log_start: FAR, log_end: FAR + 12, high_watermark: FAR + 12, last_stable: FAR + 11 };
    assert_eq!(mirror.copy(&batches, FAR), ends);
    for again in [&batches[..], &batches[10..], &[at(FAR + 13, batch(&["later"]))]] {
        assert_eq!(mirror.send(again, 0).ok(), Some(Appended { is_misplaced: true, ends }));
    }
    let with_gap = [at(FAR + 12, batch(&["c"])), at(FAR + 14, batch(&["d"]))];
    assert_eq!(mirror.refusal(&with_gap, 0), Some(ErrorCode::INVALID_RECORD));
    broker.stop().await;

    let broker = start(on_disk(home.path())).await;
    let (mut mirror, mut client) = (Mirror::of(&broker, "t"), Client::to(&broker).await);
    assert_eq!(mirror.ends(), ends);
    mirror.copy(&from(FAR + 12, [marker(4, true)]), FAR);
    assert_eq!(committed_values(&mut client, "t", FAR + 1).await, [&large, "b", "open"]);
    let first = Batch::split_from(&mut client.fetch("t", FAR, 0).await.records.expect("records").to_bytes());
    let header = first.expect("a batch").header;
    assert_eq!((header.leader_epoch.0, header.producer_id), (BASE_EPOCH, copied_id(ProducerId(1))));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_in_flight_are_appended_in_their_order() {
    let broker = start(|_| ()).await;
    let mut mirror = Mirror::create(&broker, "t", &[]);
    let partition = &Mirror::led(&mut mirror.client, "t").expect("it has a leader");
    let batches = from(0, (0..3_000).map(|number| idempotent(1, 0, number, &[&number.to_string()])));
    let send = |batches| mirror.client.send_copies(&[Append { partition, changes: 0, batches, log_start: 0 }]);
    for sent in Vec::from_iter(batches.chunks(700).map(send)) {
        let appended = mirror.client.receive_copies(sent.expect("sent")).expect("answered").remove(0);
        assert!(!appended.expect("appended").is_misplaced);
    }
    let values = committed_values(&mut Client::to(&broker).await, "t", 0).await;
    assert_eq!(values, Vec::from_iter((0..3_000).map(|number| number.to_string())));

    let too_early = mirror.attempt(1, &[], 0).expect_err("there was no change");
    assert!(too_early.is_transient(), "{too_early}");
    Client::to(&broker).await.create_topic("ordinary", 1, &[]).await;
    let refused = Mirror::of(&broker, "ordinary").attempt(0, &batches[..1], 0).expect_err("it is not mirrored");
    assert_eq!(refused.code(), Some(ErrorCode::POLICY_VIOLATION));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_super_users_copy() {
    let broker = start(|config| {
        (config.authorization.enabled, config.authorization.allow_everyone_if_no_acl_found) = (true, true);
        config.authorization.super_users = Principals(vec![Principal::user("admin")]);
    })
    .await;
    let answer = Client::to(&broker).await.ask(chronik_mirror::ChronikMirrorRequest::default()).await;
    assert_eq!(ErrorCode(answer.error_code), ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_state_has_its_writers() {
    use State::*;
    let broker = start(|_| ()).await;
    let (mut mirror, mut client) = (Mirror::create(&broker, "t", &[]), Client::to(&broker).await);
    let back_and_forth = [Following, Switching, Switched, Returning, EndingReturn, Following, Stopped, FailedOver];
    for (end, state) in (0..).zip(back_and_forth).map(|(nth, state)| ([0, 1, 2, 3, 4, 4, 5, 5][nth], state)) {
        mirror.change(&[state]);
        let (copies, writes) =
            (matches!(state, Following | Switching), matches!(state, Switched | Returning | FailedOver));
        // Producers of both clusters have the same id and sequence numbers.
        let copied = mirror.send(&[at(end, idempotent(0, 0, end as i32, &["copied"]))], 0).map_err(|why| why.code());
        assert_eq!(copied.err(), (!copies).then_some(Some(ErrorCode::POLICY_VIOLATION)), "{state}");
        let produced = client.produce("t", -1, sealed(idempotent(0, end as i16, 0, &["own"]))).await;
        if writes {
            assert_eq!((produced.error_code, produced.base_offset), (0, end), "{state}");
        } else {
            assert_eq!(ErrorCode(produced.error_code), ErrorCode::NOT_ENOUGH_REPLICAS, "{state}");
            assert!(produced.error_message.is_some_and(|why| why.contains(state.name())));
        }
        if !copies {
            assert_eq!(mirror.refusal(&[], 1), Some(ErrorCode::POLICY_VIOLATION), "{state}");
        }
        let refusal = if state == FailedOver { ErrorCode::NONE } else { ErrorCode::POLICY_VIOLATION };
        assert_eq!(delete_records(&mut client, 0).await, refusal, "{state}");
    }
    assert_eq!(committed_values(&mut client, "t", 0).await, ["copied", "copied", "own", "own", "copied", "own"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_of_this_cluster_end_without_taking_offsets_of_the_source() {
    for protocol in [Protocol::V1, Protocol::V2] {
        let broker = start(|config| config.transactions.state_partitions = 1).await;
        let (mut mirror, mut producer) = (Mirror::create(&broker, "t", &[]), Producer::new(&broker, protocol).await);
        producer.client.create_topic("other", 1, &[]).await;
        producer.write("other", &["aborted"]).await;
        assert_eq!(producer.add(3, &[("t", 0)]).await, [ErrorCode::NONE]);
        assert_eq!(producer.send("t", &["too early"]).await, ErrorCode::NOT_ENOUGH_REPLICAS);
        assert_eq!(producer.end(false).await, ErrorCode::NONE);
        // The next transaction only begins when all markers are acknowledged.
        producer.write("other", &["committed"]).await;
        assert_eq!(mirror.ends().log_end, 0);

        mirror.switch();
        producer.write("t", &["before the return"]).await;
        mirror.change(&[State::Returning, State::EndingReturn]);
        assert_eq!(producer.send("t", &["too late"]).await, ErrorCode::NOT_ENOUGH_REPLICAS);
        assert_eq!(mirror.ends().last_stable, 0);
        assert_eq!(producer.end(true).await, ErrorCode::NONE);
        mirror.until_stable(2).await;
        assert_eq!(committed_values(&mut producer.client, "t", 0).await, ["before the return"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_aborts_copied_transactions_and_nothing_else_does() {
    use write_txn_markers::*;
    let broker = start(|_| ()).await;
    let (mut mirror, mut client) = (Mirror::create(&broker, "t", &[]), Client::to(&broker).await);
    mirror.copy(&from(0, [in_transaction(1, 0, "lost"), in_transaction(2, 0, "lost"), batch(&["a"])]), 0);
    let topics = vec![WritableTxnMarkerTopic { name: "t".into(), partition_indexes: vec![0], ..Default::default() }];
    let abort = WritableTxnMarker { producer_id: copied_id(ProducerId(1)).0, topics, ..Default::default() };
    let written = client.ask(WriteTxnMarkersRequest { markers: vec![abort] }).await;
    assert_eq!(ErrorCode(written.markers[0].topics[0].partitions[0].error_code), ErrorCode::POLICY_VIOLATION);
    mirror.change(&[State::Stopped]);
    assert_eq!(mirror.ends().log_end, 3);
    mirror.change(&[State::FailedOver]);
    mirror.until_stable(5).await;
    assert_eq!(committed_values(&mut client, "t", 0).await, ["a"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_whose_marker_the_source_has_deleted_stops_no_consumer() {
    let broker = start(|_| ()).await;
    let (mut mirror, mut client) = (Mirror::create(&broker, "t", &[]), Client::to(&broker).await);
    mirror.copy(&from(0, [in_transaction(1, 0, "aborted"), in_transaction(2, 0, "aborted")]), 0);
    let ends = mirror.copy(&from(2, [gap(2, 10), in_transaction(2, 8, "a"), marker(2, true), batch(&["b"])]), 10);
    assert_eq!((ends.log_start, ends.last_stable), (10, 13));
    assert_eq!(committed_values(&mut client, "t", 10).await, ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumers_from_the_source_keep_their_position_unless_it_is_beyond_a_failover() {
    let broker = start(|_| ()).await;
    let (mut mirror, mut client) = (Mirror::create(&broker, "t", &[]), Client::to(&broker).await);
    mirror.copy(&from(0, [batch(&["0", "1", "2"])]), 0);
    assert_eq!(end_of_epoch(&mut client, SOURCE_EPOCH + 1).await, (SOURCE_EPOCH + 1, i64::MAX));
    assert_eq!(end_of_epoch(&mut client, BASE_EPOCH).await, (BASE_EPOCH, 3));
    for offset in [2, 3, 5] {
        assert_eq!(continue_at(&mut client, offset).await, (ErrorCode::NONE, -1), "offset {offset}");
    }
    mirror.fail_over();
    assert_eq!(end_of_epoch(&mut client, SOURCE_EPOCH).await, (SOURCE_EPOCH, 3));
    assert_eq!(client.produce("t", -1, sealed(batch(&["3", "4", "5"]))).await.base_offset, 3);
    assert_eq!(end_of_epoch(&mut client, SOURCE_EPOCH).await, (SOURCE_EPOCH, 3));
    assert_eq!(continue_at(&mut client, 3).await, (ErrorCode::NONE, -1));
    assert_eq!(continue_at(&mut client, 5).await, (ErrorCode::NONE, 3), "it has read other records there");
    assert_eq!(ErrorCode(client.fetch("t", 7, 0).await.error_code), ErrorCode::OFFSET_OUT_OF_RANGE);
}
