//! Tiered storage on a single broker, with a directory as its store.

use crate::broker::*;
use crate::data_sets;
use crate::producer::{Producer, Protocol, all_ended};
use crate::undo::{delete, restore, send};
use chronik_api::config::{ByteSize, Engine, Millis};
use chronik_core::ids::{LogId, TopicId};
use chronik_core::metadata::undo::Command;
use chronik_node::cluster::StartOptions;
use chronik_proto_kafka::api::*;
use chronik_proto_kafka::{ErrorCode, Uuid};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;

const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const PENDING_UPLOAD: i64 = -6;
/// A segment has four records.
const VALUE_BYTES: usize = 10_000;
/// Several times what retention, an upload and a sweep take.
const SETTLED: Duration = Duration::from_secs(3);

/// A broker whose topic `t` keeps no uploaded records on its disk.
struct Test {
    home: TempDir,
    broker: Running,
    client: Client,
    id: Uuid,
}

fn value(offset: i64) -> String {
    format!("{offset:0VALUE_BYTES$}")
}

pub fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut all: Vec<_> = paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    all.sort();
    all
}

impl Test {
    async fn new() -> Self {
        let home = tempfile::tempdir().expect("a directory");
        fs::create_dir(home.path().join("store")).expect("created");
        let mut test = Self::open(home, Uuid::ZERO).await;
        let configs = [("remote.storage.enable", "true"), ("local.retention.bytes", "0"), ("retention.ms", "-1")];
        test.id = test.client.create_topic("t", 1, &configs).await;
        test
    }

    async fn open(home: TempDir, id: Uuid) -> Self {
        Self::open_with(home, id, StartOptions::default()).await
    }

    async fn open_with(home: TempDir, id: Uuid, options: StartOptions) -> Self {
        let config = adjusted(|config| {
            (config.storage.engine, config.node.data_dir) = (Engine::Segment, home.path().join("data"));
            (config.topics.segment_bytes, config.topics.retention_check_interval_ms) = (ByteSize(45_000), Millis(300));
            (
                config.transactions.state_partitions,
                config.groups.offsets_partitions,
                config.groups.share.state_partitions,
            ) = (1, 1, 1);
            (config.admin.enabled, config.admin.listen.port) = (true, 0);
            let remote = &mut config.remote;
            remote.url = Some(format!("file://{}/store", home.path().display()));
            (remote.memory_bytes, remote.delete_delay_ms, remote.request_timeout_ms) =
                (ByteSize::mib(1), Millis(300), Millis(5_000));
        });
        let broker = try_run_with(config, options).await.expect("it starts");
        Self { client: Client::to(&broker).await, home, broker, id }
    }

    async fn restart(self, meanwhile: impl FnOnce(&Path)) -> Self {
        self.broker.stop().await;
        meanwhile(self.home.path());
        Self::open(self.home, self.id).await
    }

    /// Each record has ten times its offset as its timestamp.
    async fn write(&mut self, offsets: std::ops::Range<i64>) {
        for offset in offsets {
            let written = self.client.produce("t", 1, sealed(batch_at(offset * 10, &[&value(offset)]))).await;
            assert_eq!((written.error_code, written.base_offset), (0, offset));
        }
    }

    async fn offset(&mut self, time: i64) -> i64 {
        let found = self.client.offset_at(11, "t", time).await;
        if found.error_code == 0 { found.offset } else { i64::MIN }
    }

    async fn until_offset(&mut self, time: i64, offset: i64) {
        until(&format!("ListOffsets of {time} is {offset}"), async || self.offset(time).await == offset).await;
    }

    async fn upload(&mut self, offsets: std::ops::Range<i64>) {
        self.write(offsets.clone()).await;
        self.until_offset(EARLIEST_LOCAL, offsets.end).await;
    }

    async fn check(&mut self, mut offsets: std::ops::Range<i64>) {
        while !offsets.is_empty() {
            let fetched = self.client.fetch("t", offsets.start, 30_000).await;
            assert!(
                fetched.error_code == 0 && !values(&fetched).is_empty(),
                "{offsets:?}: error {}",
                fetched.error_code
            );
            values(&fetched)
                .into_iter()
                .zip(&mut offsets)
                .for_each(|(read, offset)| assert!(read == value(offset), "{offset}"));
        }
    }

    /// The files of the store whose paths contain this.
    fn objects(&self, part: &str) -> Vec<PathBuf> {
        files(&self.home.path().join("store"))
            .into_iter()
            .filter(|path| path.to_string_lossy().contains(part))
            .collect()
    }

    async fn delete_records(&mut self, offset: i64) {
        let partitions = vec![delete_records::DeleteRecordsPartition { partition_index: 0, offset }];
        let topics = vec![delete_records::DeleteRecordsTopic { name: "t".into(), partitions }];
        let deleted = self.client.ask(delete_records::DeleteRecordsRequest { topics, timeout_ms: 30_000 }).await;
        assert_eq!(deleted.topics[0].partitions[0].low_watermark, offset);
    }

    async fn end_of_epoch(&mut self, leader_epoch: i32) -> i64 {
        use offset_for_leader_epoch::*;
        let partitions = vec![OffsetForLeaderPartition { leader_epoch, ..Default::default() }];
        let request = OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics: vec![OffsetForLeaderTopic { topic: "t".into(), partitions }],
        };
        self.client.ask(request).await.topics[0].partitions[0].end_offset
    }
}

#[tokio::test]
async fn uploaded_records_are_found_by_offset_time_and_epoch() {
    let mut test = Test::new().await;
    assert_eq!([test.offset(LATEST_TIERED).await, test.offset(PENDING_UPLOAD).await], [-1, -1]);
    test.upload(0..30).await;
    assert_eq!([test.offset(LATEST_TIERED).await, test.offset(PENDING_UPLOAD).await], [29, -1]);
    let mut test = test.restart(|_| ()).await;
    test.upload(30..100).await;
    test.client.alter_topic("t", "local.retention.bytes", "-2").await;
    test.client.alter_topic("t", "remote.log.copy.disable", "true").await;
    let mut test = test.restart(|_| ()).await;
    test.write(100..110).await;
    until("the first epoch has its end", async || test.end_of_epoch(0).await == 30).await;
    test.check(0..110).await;
    tokio::time::sleep(SETTLED).await;
    let special =
        [(EARLIEST, 0), (EARLIEST_LOCAL, 100), (LATEST_TIERED, 99), (PENDING_UPLOAD, 100), (-1, 110), (-3, 109)];
    for (time, offset) in special.into_iter().chain([(0, 0), (371, 38), (990, 99), (991, 100), (1_091, -1)]) {
        assert_eq!(test.offset(time).await, offset, "time {time}");
    }
    assert_eq!(test.client.offset_at(11, "t", LATEST_TIERED).await.leader_epoch, 1);
    until("one manifest is left", async || test.objects("/manifests/").len() == 1).await;
    assert!(test.objects("/pages/").len() >= 6);
    assert!(test.broker.metrics().await.contains("chronik_remote_log_size_bytes{topic=\"t\"} 1007200\n"));
    test.broker.stop().await;
}

#[tokio::test]
async fn without_the_store_the_broker_starts_and_keeps_records_and_consumers_wait() {
    let mut test = Test::new().await;
    test.upload(0..8).await;
    let mut test = test.restart(|home| fs::rename(home.join("store"), home.join("away")).expect("moved")).await;
    test.write(8..20).await;
    test.client.create_topic("hot", 1, &[]).await;
    test.client.produce("hot", -1, sealed(batch(&["new"]))).await;
    let mut both = fetch_from("t", 0, 30_000);
    both.topics.extend(fetch_from("hot", 0, 0).topics);
    let both = test.client.ask_in(NAMED_FETCH, both).await.responses;
    assert_eq!((both[0].partitions[0].error_code, values(&both[1].partitions[0])), (0, vec!["new".to_owned()]));
    assert_eq!(ErrorCode(test.client.fetch("t", 1, 30_000).await.error_code), ErrorCode::KAFKA_STORAGE_ERROR);
    until("the failure is counted", async || {
        !test.broker.metrics().await.contains("chronik_remote_failing_seconds 0\n")
    })
    .await;
    test.delete_records(2).await;
    tokio::time::sleep(SETTLED).await;
    assert_eq!([test.offset(EARLIEST).await, test.offset(EARLIEST_LOCAL).await, test.offset(95).await], [2, 8, 10]);
    fs::rename(test.home.path().join("away"), test.home.path().join("store")).expect("moved");
    test.until_offset(EARLIEST_LOCAL, 20).await;
    test.check(2..20).await;
    test.broker.stop().await;
}

#[tokio::test]
async fn damage_is_not_served_and_a_lost_manifest_can_be_given_up() {
    let mut test = Test::new().await;
    test.upload(0..8).await;
    let first = test.objects("/records/").remove(0);
    let mut content = fs::read(&first).expect("an object");
    // The offset of the first batch, which its own checksum omits.
    content[7] ^= 1;
    fs::write(first, content).expect("damaged");
    assert_eq!(ErrorCode(test.client.fetch("t", 0, 30_000).await.error_code), ErrorCode::KAFKA_STORAGE_ERROR);
    test.check(1..8).await;
    let (records, manifests) = (test.objects("/records/"), test.objects("/manifests/"));
    let mut test = test.restart(|_| manifests.iter().for_each(|path| drop(fs::remove_file(path)))).await;
    test.write(8..12).await;
    tokio::time::sleep(SETTLED).await;
    assert_eq!((test.objects("/records/"), test.offset(EARLIEST_LOCAL).await), (records, 8), "nothing is deleted");
    test.delete_records(8).await;
    test.until_offset(EARLIEST_LOCAL, 12).await;
    test.check(8..12).await;
    test.broker.stop().await;
}

/// The number of reads that the broker has sent to its store.
async fn reads(test: &Test) -> u64 {
    let metrics = test.broker.metrics().await;
    let count =
        metrics.lines().find_map(|line| line.strip_prefix("chronik_remote_requests_total{operation=\"read\"} "));
    count.and_then(|count| count.parse().ok()).expect("a counter")
}

/// Twelve records are in three objects, and still on the disk.
async fn with_both_copies() -> Test {
    let mut test = Test::new().await;
    test.client.alter_topic("t", "local.retention.bytes", "-2").await;
    test.write(0..13).await;
    test.until_offset(LATEST_TIERED, 11).await;
    test
}

#[tokio::test]
async fn local_records_stay_until_the_store_returns_a_range_of_their_object() {
    let mut test = with_both_copies().await;
    let (object, kept) = (test.objects("/records/").remove(1), test.home.path().join("kept"));
    // The store lists it, and each read fails.
    fs::rename(&object, &kept).expect("moved");
    std::os::unix::fs::symlink(&object, &object).expect("a link to itself");
    test.client.alter_topic("t", "local.retention.bytes", "0").await;
    test.until_offset(EARLIEST_LOCAL, 4).await;
    tokio::time::sleep(SETTLED).await;
    assert_eq!(test.offset(EARLIEST_LOCAL).await, 4);
    assert!(!test.broker.metrics().await.contains("chronik_remote_failing_seconds 0\n"));
    test.check(4..13).await;
    fs::rename(kept, object).expect("moved");
    test.until_offset(EARLIEST_LOCAL, 13).await;
    until("the failure has ended", async || test.broker.metrics().await.contains("chronik_remote_failing_seconds 0\n"))
        .await;
    test.check(0..13).await;
    test.broker.stop().await;
}

#[tokio::test]
async fn a_lost_or_short_object_is_uploaded_again_before_its_local_records_are_deleted() {
    for is_short in [false, true] {
        let mut test = with_both_copies().await;
        let objects = test.objects("/records/");
        if is_short { fs::write(&objects[1], "short") } else { fs::remove_file(&objects[1]) }.expect("lost");
        test.client.alter_topic("t", "local.retention.bytes", "0").await;
        test.until_offset(EARLIEST_LOCAL, 13).await;
        until("the replaced object is deleted", async || !objects[1].exists()).await;
        assert!(objects[0].exists() && objects[2].exists());
        let mut test = test.restart(|_| ()).await;
        test.check(0..13).await;
        test.broker.stop().await;
    }
}

#[tokio::test]
async fn a_replacement_needs_only_the_local_records_of_the_lost_object() {
    let test = with_both_copies().await;
    let objects = test.objects("/records/");
    fs::remove_file(&objects[0]).expect("removed");
    damage_record(&test, b"00000006");
    // The newest records are also in memory.
    let mut test = test.restart(|_| ()).await;
    test.client.alter_topic("t", "local.retention.bytes", "0").await;
    test.until_offset(EARLIEST_LOCAL, 13).await;
    test.check(0..13).await;
    assert!(objects[1].exists());
    test.broker.stop().await;
}

#[tokio::test]
async fn intact_objects_stay_readable_if_the_log_is_lost_during_a_replacement() {
    let test = with_both_copies().await;
    let objects = test.objects("/records/");
    fs::remove_file(&objects[0]).expect("removed");
    // The replacement cannot end.
    damage_third_record(&test);
    let mut test = test.restart(|_| ()).await;
    test.client.alter_topic("t", "local.retention.bytes", "0").await;
    until("the failure lasts", async || !test.broker.metrics().await.contains("chronik_remote_failing_seconds 0\n"))
        .await;
    assert_eq!(test.offset(EARLIEST_LOCAL).await, 0);
    test.broker.stop().await;
    let log = LogId { topic: TopicId(test.id.0), partition: 0 };
    fs::remove_dir_all(test.home.path().join(format!("data/logs/{log}"))).expect("removed");
    let mut options = StartOptions::default();
    options.orders.serve_copies.push("t".into());
    let mut test = Test::open_with(test.home, test.id, options).await;
    // The last record may have been uploaded before the stop.
    until("the log begins after the uploads", async || (12..=13).contains(&test.offset(EARLIEST_LOCAL).await)).await;
    let uploaded_end = test.offset(EARLIEST_LOCAL).await;
    test.check(4..uploaded_end).await;
    test.broker.stop().await;
}

#[tokio::test]
async fn lost_pages_their_objects_and_manifests_are_replaced() {
    for (folder, nth) in [("/pages/", 0), ("/records/", 0), ("/records/", 2), ("/manifests/", 0)] {
        let mut test = Test::new().await;
        test.client.alter_topic("t", "local.retention.bytes", "-2").await;
        test.write(0..25).await;
        test.until_offset(LATEST_TIERED, 23).await;
        until("one manifest is left", async || test.objects("/manifests/").len() == 1).await;
        let lost = test.objects(folder).remove(nth);
        let mut test = test.restart(|_| fs::remove_file(lost).expect("removed")).await;
        if folder != "/manifests/" {
            test.delete_records(1).await;
        }
        test.client.alter_topic("t", "local.retention.bytes", "0").await;
        test.until_offset(EARLIEST_LOCAL, 25).await;
        let mut test = test.restart(|_| ()).await;
        test.check(1..25).await;
        test.broker.stop().await;
    }
}

#[tokio::test]
async fn a_log_behind_the_uploads_keeps_the_records_of_lost_objects_aside() {
    let copy = |from: &Path, to: &Path| {
        assert!(std::process::Command::new("cp").arg("-a").args([from, to]).status().expect("cp").success());
    };
    let test = with_both_copies().await;
    let (lost, older) = (test.objects("/records/").remove(1), test.home.path().join("older"));
    let log = test.home.path().join(format!("data/logs/{}", LogId { topic: TopicId(test.id.0), partition: 0 }));
    let mut test = test.restart(|_| copy(&log, &older)).await;
    test.client.alter_topic("t", "local.retention.bytes", "0").await;
    test.upload(13..20).await;
    test.broker.stop().await;
    fs::remove_file(lost).expect("removed");
    fs::remove_dir_all(&log).expect("removed");
    copy(&older, &log);
    let mut options = StartOptions::default();
    options.orders.serve_copies.push("t".into());
    let mut test = Test::open_with(test.home, test.id, options).await;
    test.until_offset(EARLIEST_LOCAL, 20).await;
    let kept = files(&test.home.path().join("data/removed-records"));
    assert!(matches!(&kept[..], [file] if file.to_string_lossy().ends_with("_4_7.kept")), "{kept:?}");
    let content = String::from_utf8_lossy(&fs::read(&kept[0]).expect("a file")).into_owned();
    assert!((4..8).all(|offset| content.contains(&value(offset))));
    test.broker.stop().await;
}

#[tokio::test]
async fn retention_reads_each_object_once_and_only_for_its_trim() {
    let test = with_both_copies().await;
    let mut test = test.restart(|_| ()).await;
    // The first sweep reads the manifest, too.
    tokio::time::sleep(SETTLED).await;
    let before = reads(&test).await;
    for local_start in [4, 8] {
        let bytes = (13 - local_start) * VALUE_BYTES as i64;
        test.client.alter_topic("t", "local.retention.bytes", &bytes.to_string()).await;
        test.until_offset(EARLIEST_LOCAL, local_start).await;
    }
    tokio::time::sleep(SETTLED).await;
    assert_eq!(reads(&test).await - before, 4, "the manifest is read with each of two objects");
    test.broker.stop().await;
}

fn damage_third_record(test: &Test) {
    damage_record(test, b"00000002");
}

/// Damages the local record whose value ends like this.
fn damage_record(test: &Test, end: &[u8; 8]) {
    let with_record = |path: PathBuf| {
        let at = fs::read(&path).ok()?.windows(8).position(|bytes| bytes == end)?;
        Some((fs::File::options().write(true).open(path).ok()?, at as u64))
    };
    let (file, at) = files(&test.home.path().join("data/logs")).into_iter().find_map(with_record).expect("a segment");
    file.write_all_at(b"x", at).expect("damaged");
}

#[tokio::test]
async fn local_records_before_damage_are_deleted_only_if_the_store_has_them() {
    warnings();
    let mut test = Test::new().await;
    test.client.alter_topic("t", "local.retention.bytes", "-2").await;
    test.write(0..9).await;
    until("they are uploaded", async || test.offset(LATEST_TIERED).await >= 7).await;
    let (object, kept) = (test.objects("/records/").remove(0), test.home.path().join("kept"));
    fs::rename(&object, &kept).expect("moved");
    damage_third_record(&test);
    let mut test = test.restart(|_| ()).await;
    test.client.fetch("t", 2, 0).await;
    until("the repair has ended", async || warnings().contains("No replica has a usable copy")).await;
    assert_eq!(test.offset(EARLIEST_LOCAL).await, 0);
    fs::rename(kept, object).expect("moved");
    test.until_offset(EARLIEST_LOCAL, 3).await;
    test.check(0..9).await;
    test.broker.stop().await;
}

#[tokio::test]
async fn a_record_that_is_damaged_after_its_verification_is_not_uploaded() {
    warnings();
    let mut test = Test::new().await;
    test.client.alter_topic("t", "local.retention.bytes", "-2").await;
    test.client.alter_topic("t", "remote.log.copy.disable", "true").await;
    test.write(0..9).await;
    let mut test = test.restart(|_| ()).await;
    test.check(0..9).await;
    damage_third_record(&test);
    test.client.alter_topic("t", "remote.log.copy.disable", "false").await;
    until("the upload fails", async || !test.broker.metrics().await.contains("chronik_remote_failing_seconds 0\n"))
        .await;
    assert_eq!(test.offset(LATEST_TIERED).await, -1);
    assert!(warnings().contains("t-0: the local batch at offset 2 is damaged"), "{}", warnings());
    test.delete_records(3).await;
    until("the rest is uploaded", async || test.offset(LATEST_TIERED).await >= 7).await;
    test.broker.stop().await;
}

#[tokio::test]
async fn objects_are_deleted_only_when_no_undo_is_possible() {
    let mut test = Test::new().await;
    for end in [20, 40] {
        test.upload(end - 20..end).await;
    }
    let (all, id) = (test.objects("/records/"), TopicId(test.id.0));
    test.client.alter_topic("t", "retention.bytes", "201440").await;
    test.until_offset(EARLIEST, 20).await;
    assert_eq!(ErrorCode(test.client.fetch("t", 19, 0).await.error_code), ErrorCode::OFFSET_OUT_OF_RANGE);
    tokio::time::sleep(SETTLED).await;
    delete(&mut test.client, "t").await;
    tokio::time::sleep(SETTLED).await;
    restore(&mut test.client, "t", test.id).await;
    send(&mut test.client, "t", Command::RestoreRecords(id)).await;
    test.check(0..40).await;

    test.client.alter_topic("t", "retention.bytes", "201440").await;
    test.until_offset(EARLIEST, 20).await;
    send(&mut test.client, "t", Command::EraseRecords(id)).await;
    let newer = all.rsplit(|path| path.to_string_lossy().contains("/00000000000000000020-")).next().expect("objects");
    until("the older objects are deleted", async || test.objects("/records/") == newer).await;
    test.check(20..40).await;
    assert_eq!(test.objects("/state/metadata").len(), 1);
    delete(&mut test.client, "t").await;
    send(&mut test.client, "t", Command::Erase(id)).await;
    until("no object is left", async || test.objects("").is_empty()).await;
    test.broker.stop().await;
}

#[tokio::test]
async fn a_remote_tier_is_switched_off_and_on_and_expires_by_age() {
    let mut test = Test::new().await;
    test.upload(0..8).await;
    test.check(0..8).await;
    for (name, value) in
        [("remote.log.delete.on.disable", "true"), ("remote.storage.enable", "false"), ("chronik.undo.ms", "0")]
    {
        test.client.alter_topic("t", name, value).await;
    }
    test.write(8..16).await;
    until("the objects are deleted", async || test.objects("/topics/").is_empty()).await;
    assert_eq!(
        [test.offset(EARLIEST).await, test.offset(EARLIEST_LOCAL).await, test.offset(PENDING_UPLOAD).await],
        [8, 8, -1]
    );
    test.delete_records(9).await;
    test.client.alter_topic("t", "remote.storage.enable", "true").await;
    test.until_offset(EARLIEST_LOCAL, 16).await;
    assert_eq!(test.offset(EARLIEST).await, 9);
    test.check(9..16).await;
    test.client.produce("t", -1, sealed(batch_at(now_ms(), &[&value(16)]))).await;
    test.until_offset(EARLIEST_LOCAL, 17).await;
    test.client.alter_topic("t", "retention.ms", "3600000").await;
    test.until_offset(EARLIEST, 16).await;
    test.check(16..17).await;
    test.broker.stop().await;
}

#[tokio::test]
async fn open_transactions_are_not_uploaded_and_aborted_ones_stay_hidden() {
    let mut test = Test::new().await;
    let mut producer = Producer::new(&test.broker, Protocol::V2).await;
    test.upload(0..1).await;
    producer.write("t", &["aborted"]).await;
    test.write(2..12).await;
    tokio::time::sleep(SETTLED).await;
    assert_eq!(test.offset(PENDING_UPLOAD).await, 1);
    assert_eq!(producer.end(false).await, ErrorCode::NONE);
    all_ended(&mut test.client, "t", 13).await;
    test.until_offset(EARLIEST_LOCAL, 13).await;
    let mut test = test.restart(|_| ()).await;
    let request = fetch::FetchRequest { isolation_level: 1, ..fetch_from("t", 1, 30_000) };
    let fetched = test.client.ask_in(NAMED_FETCH, request).await.responses.remove(0).partitions.remove(0);
    assert!(fetched.aborted_transactions.iter().flatten().map(|it| it.first_offset).eq([1]));
    test.broker.stop().await;
}

#[tokio::test]
async fn a_lost_log_begins_again_after_the_uploaded_records() {
    let mut test = Test::new().await;
    test.write(0..7).await;
    let last = || sealed(idempotent(5, 0, 0, &[&value(7)]));
    test.client.produce("t", -1, last()).await;
    test.until_offset(EARLIEST_LOCAL, 8).await;
    let log = LogId { topic: TopicId(test.id.0), partition: 0 }.to_string();
    test.broker.stop().await;
    fs::remove_dir_all(test.home.path().join("data/logs").join(log)).expect("removed");
    // Records that were not uploaded must be given up.
    let mut options = StartOptions::default();
    options.orders.serve_copies.push("t".into());
    let mut test = Test::open_with(test.home, test.id, options).await;
    test.until_offset(-1, 8).await;
    assert_eq!(test.client.produce("t", -1, last()).await.base_offset, 7, "a retry is recognised");
    test.upload(8..12).await;
    test.check(0..12).await;
    test.broker.stop().await;
}

#[tokio::test]
async fn the_objects_of_the_data_sets_are_read_and_continued() {
    for data_set in [data_sets::TIERS, data_sets::OWNERS] {
        let home = tempfile::tempdir().expect("a directory");
        data_sets::unpack(data_set, home.path());
        let mut test = Test::open(home, Uuid::ZERO).await;
        test.upload(40..44).await;
        test.check(0..44).await;
        test.broker.stop().await;
    }
}
