//! Tests of offset lookups: the ends of a log, by timestamp, and by leader epoch.

use crate::broker::*;
use chronik_api::config::{Config, Engine};
use chronik_core::batch::{Batch, Builder, Compression, RecordOut};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::*;
use chronik_wire::compression::deflate;
use std::path::Path;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const NEWEST: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;

type Adjust = Box<dyn FnOnce(&mut Config)>;

fn in_memory(_: &mut Config) {}

/// A directory on a real disk, whose syncs are slower than in a file system for temporary files.
fn on_disk(home: &Path) -> impl Fn(&mut Config) + use<> {
    let data_dir = home.to_owned();
    move |config| {
        config.storage.engine = Engine::Segment;
        config.node.data_dir = data_dir.clone();
    }
}

fn home() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory")
}

/// A batch of records with these timestamps.
fn at_times(times: &[i64]) -> Batch {
    let mut builder = Builder::new(Timestamp(times[0]));
    for time in times {
        builder.push(&RecordOut { timestamp: Some(Timestamp(*time)), value: Some(b"v"), ..RecordOut::default() });
    }
    builder.build()
}

fn packed(batch: Batch) -> Batch {
    let records = deflate(Compression::Lz4, &batch.records, None).expect("it compresses");
    batch.with_records(Compression::Lz4, records)
}

/// Deletes the records of partition 0 below an offset; −1 deletes all.
pub async fn delete_records(client: &mut Client, topic: &str, offset: i64) {
    let partition = delete_records::DeleteRecordsPartition { partition_index: 0, offset };
    let topic = delete_records::DeleteRecordsTopic { name: topic.into(), partitions: vec![partition] };
    let request = delete_records::DeleteRecordsRequest { topics: vec![topic], timeout_ms: 10_000 };
    assert_eq!(client.ask(request).await.topics[0].partitions[0].error_code, 0);
}

async fn offset_and_time(client: &mut Client, topic: &str, time: i64) -> (i64, i64) {
    let found = client.offset_at(11, topic, time).await;
    assert_eq!(found.error_code, 0, "time {time}");
    (found.offset, found.timestamp)
}

#[tokio::test]
async fn lookups_by_timestamp_skip_deleted_records_of_a_batch() {
    let (home, began) = (home(), now_ms() - 60_000);
    let brokers: [Adjust; 2] = [Box::new(in_memory), Box::new(on_disk(home.path()))];
    for adjust in brokers {
        let broker = start(adjust).await;
        let mut client = Client::to(&broker).await;
        for (topic, pack) in [("plain", false), ("packed", true)] {
            let pack = |batch| sealed(if pack { packed(batch) } else { batch });
            client.create_topic(topic, 1, &[("message.timestamp.after.max.ms", "9223372036854775807")]).await;
            let times: Vec<_> = (0..10).map(|step| began + step).collect();
            assert_eq!(client.produce(topic, -1, pack(at_times(&times))).await.error_code, 0);
            delete_records(&mut client, topic, 6).await;
            assert_eq!(offset_and_time(&mut client, topic, began).await, (6, began + 6));
            assert_eq!(offset_and_time(&mut client, topic, began + 8).await, (8, began + 8));
            assert_eq!(offset_and_time(&mut client, topic, began + 10).await, (-1, -1));
            assert_eq!(offset_and_time(&mut client, topic, NEWEST).await, (9, began + 9));

            // A record with a future timestamp is deleted together with earlier ones. The header of its batch still
            // contains the timestamp, which must not hide other records.
            let future = now_ms() + 1_000_000_000;
            client.produce(topic, -1, pack(at_times(&[began + 20, future, began + 30]))).await;
            for step in 0..50 {
                client.produce(topic, -1, pack(at_times(&[began + 100 + 2 * step, began + 99]))).await;
            }
            assert_eq!(offset_and_time(&mut client, topic, NEWEST).await, (11, future));
            delete_records(&mut client, topic, 12).await;
            assert_eq!(offset_and_time(&mut client, topic, began + 25).await, (12, began + 30));
            assert_eq!(offset_and_time(&mut client, topic, began + 101).await, (15, began + 102));
            assert_eq!(offset_and_time(&mut client, topic, began + 198).await, (111, began + 198));
            assert_eq!(offset_and_time(&mut client, topic, began + 199).await, (-1, -1));
            assert_eq!(offset_and_time(&mut client, topic, NEWEST).await, (111, began + 198));

            delete_records(&mut client, topic, -1).await;
            for time in [NEWEST, began] {
                assert_eq!(offset_and_time(&mut client, topic, time).await, (-1, -1), "an empty log");
            }
            for time in [LATEST, EARLIEST, EARLIEST_LOCAL] {
                assert_eq!(offset_and_time(&mut client, topic, time).await, (113, -1), "pseudo-time {time}");
            }
        }
        broker.stop().await;
    }
}

#[tokio::test]
async fn records_acknowledged_with_acks_1_are_found_immediately() {
    let home = home();
    let broker = start(on_disk(home.path())).await;
    let mut client = Client::to(&broker).await;
    let mut other = Client::to(&broker).await;
    client.create_topic("t", 2, &[]).await;
    let partition = |partition_index, timestamp| list_offsets::ListOffsetsPartition {
        partition_index,
        timestamp,
        ..Default::default()
    };
    let began = now_ms();
    for count in 1..=200 {
        let time = began + count;
        let stored = client.produce("t", 1, sealed(at_times(&[time]))).await;
        assert_eq!((stored.error_code, stored.base_offset), (0, count - 1));
        // All ways to look up the newest record in turns, together with a partition without writes.
        let (asked, wanted) = match count % 3 {
            0 => (LATEST, (count, -1)),
            1 => (NEWEST, (count - 1, time)),
            _ => (time, (count - 1, time)),
        };
        let partitions = vec![partition(1, LATEST), partition(0, asked)];
        let topic = list_offsets::ListOffsetsTopic { name: "t".into(), partitions };
        let request = list_offsets::ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
        let found = other.ask(request).await.topics.remove(0).partitions;
        assert_eq!((found[0].offset, found[0].error_code), (0, 0));
        assert_eq!((found[1].offset, found[1].timestamp), wanted, "pseudo-time {asked}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn a_repeated_partition_is_refused_and_reported_once() {
    let broker = start(in_memory).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 2, &[]).await;
    let partition = |partition_index, timestamp| list_offsets::ListOffsetsPartition {
        partition_index,
        timestamp,
        ..Default::default()
    };
    let topic = |partitions| list_offsets::ListOffsetsTopic { name: "t".into(), partitions };
    for version in 1..=11 {
        let topics = vec![
            topic(vec![partition(0, LATEST), partition(1, EARLIEST), partition(0, EARLIEST)]),
            topic(vec![partition(0, LATEST)]),
        ];
        let request = list_offsets::ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let answer = client.ask_in(version, request).await;
        assert_eq!(answer.topics.len(), 1, "version {version}");
        let reported =
            answer.topics[0].partitions.iter().map(|it| (it.partition_index, ErrorCode(it.error_code), it.offset));
        assert_eq!(reported.collect::<Vec<_>>(), [(0, ErrorCode::INVALID_REQUEST, -1), (1, ErrorCode::NONE, 0)]);
    }
    broker.stop().await;
}

/// The epoch and end offset that the leader returns for an epoch of partition 0.
async fn end_of(client: &mut Client, epoch: i32) -> (i32, i64) {
    let partition = offset_for_leader_epoch::OffsetForLeaderPartition { leader_epoch: epoch, ..Default::default() };
    let topic = offset_for_leader_epoch::OffsetForLeaderTopic { topic: "t".into(), partitions: vec![partition] };
    let request = offset_for_leader_epoch::OffsetForLeaderEpochRequest { topics: vec![topic], ..Default::default() };
    let mut reported = Vec::new();
    for version in 2..=4 {
        let end = client.ask_in(version, request.clone()).await.topics.remove(0).partitions.remove(0);
        assert_eq!(end.error_code, 0);
        reported.push((end.leader_epoch, end.end_offset));
    }
    assert!(reported.iter().all(|one| *one == reported[0]), "all versions return the same: {reported:?}");
    reported[0]
}

/// The result of a fetch with the epoch of the last read record: the error, the diverging epoch and its end.
async fn fetch_after(client: &mut Client, offset: i64, last_fetched_epoch: i32) -> (ErrorCode, i32, i64) {
    let mut request = fetch_from("t", offset, 0);
    request.topics[0].partitions[0].last_fetched_epoch = last_fetched_epoch;
    let answer = client.ask_in(NAMED_FETCH, request).await.responses.remove(0).partitions.remove(0);
    (ErrorCode(answer.error_code), answer.diverging_epoch.epoch, answer.diverging_epoch.end_offset)
}

#[tokio::test]
async fn consumers_detect_truncation_by_leader_epochs() {
    const FOLLOWS: (ErrorCode, i32, i64) = (ErrorCode::NONE, -1, -1);
    const OUT_OF_RANGE: (ErrorCode, i32, i64) = (ErrorCode::OFFSET_OUT_OF_RANGE, -1, -1);
    let home = home();
    let broker = start(on_disk(home.path())).await;
    let mut client = Client::to(&broker).await;
    let topic_id = client.create_topic("t", 1, &[]).await;
    let first = client.offset_at(11, "t", LATEST).await.leader_epoch;
    assert_eq!(end_of(&mut client, first).await, (first, 0), "the leader's own epoch is known before it writes");
    assert_eq!(end_of(&mut client, first + 1).await, (-1, -1), "an epoch of another log, as of a topic created again");
    assert_eq!(end_of(&mut client, -1).await, (-1, -1));
    for _ in 0..3 {
        client.produce("t", -1, sealed(batch(&["v"]))).await;
    }
    assert_eq!(end_of(&mut client, first).await, (first, 3));
    assert_eq!(fetch_after(&mut client, 3, first).await, FOLLOWS);
    assert_eq!(fetch_after(&mut client, 1, first + 1).await, OUT_OF_RANGE);
    broker.stop().await;

    // Each start begins a new epoch. Nothing is written in the second one.
    let broker = start(on_disk(home.path())).await;
    let mut client = Client::to(&broker).await;
    let second = client.offset_at(11, "t", LATEST).await.leader_epoch;
    assert!(second > first);
    assert_eq!(end_of(&mut client, first).await, (first, 3));
    assert_eq!(end_of(&mut client, second).await, (second, 3));
    assert_eq!(end_of(&mut client, second + 1).await, (-1, -1));
    assert_eq!(client.offset_at(11, "t", EARLIEST).await.leader_epoch, first);
    // A consumer that has missed the restart gets the new epoch.
    let mut request = fetch_from("", 0, 0);
    request.topics[0].topic_id = topic_id;
    request.topics[0].partitions[0].current_leader_epoch = first;
    let answer = client.ask_in(18, request).await;
    let partition = &answer.responses[0].partitions[0];
    let leader = (partition.current_leader.leader_id, partition.current_leader.leader_epoch);
    assert_eq!((ErrorCode(partition.error_code), leader), (ErrorCode::FENCED_LEADER_EPOCH, (1, second)));
    assert_eq!(answer.node_endpoints[0].port, i32::from(broker.address.port()));
    broker.stop().await;

    let broker = start(on_disk(home.path())).await;
    let mut client = Client::to(&broker).await;
    let third = client.offset_at(11, "t", LATEST).await.leader_epoch;
    assert_eq!(end_of(&mut client, second).await, (first, 3), "the second epoch has no records");
    for _ in 0..2 {
        client.produce("t", -1, sealed(batch(&["v"]))).await;
    }
    assert_eq!(
        fetch_after(&mut client, 4, first).await,
        (ErrorCode::NONE, first, 3),
        "it has read records that this log does not have"
    );
    assert_eq!(fetch_after(&mut client, 3, second).await, (ErrorCode::NONE, first, 3));
    // Delete all records of the first epoch, and then all records.
    delete_records(&mut client, "t", 4).await;
    assert_eq!(end_of(&mut client, first).await, (first, 4), "it ends where the first known epoch begins");
    assert_eq!(fetch_after(&mut client, 4, first).await, FOLLOWS);
    assert_eq!(fetch_after(&mut client, 3, first).await, OUT_OF_RANGE);
    delete_records(&mut client, "t", -1).await;
    broker.stop().await;

    let broker = start(on_disk(home.path())).await;
    let mut client = Client::to(&broker).await;
    let fourth = client.offset_at(11, "t", LATEST).await.leader_epoch;
    for epoch in [first, second, third] {
        assert_eq!(
            end_of(&mut client, epoch).await,
            (epoch, 5),
            "of an empty log every earlier epoch ends at its start"
        );
    }
    assert_eq!(fetch_after(&mut client, 5, first).await, FOLLOWS);
    assert_eq!(client.offset_at(11, "t", EARLIEST).await.leader_epoch, fourth);
    broker.stop().await;
}
