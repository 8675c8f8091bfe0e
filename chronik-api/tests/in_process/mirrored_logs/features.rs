//! Mirrored topics with retention, compaction, tiered storage, undo and share groups.

use super::*;
use crate::producer::coordinator;
use crate::undo::{delete, restore};
use chronik_api::config::ByteSize;

const EARLIEST_LOCAL: i64 = -4;
const REJECT: i8 = 3;

async fn until_start(mirror: &mut Mirror, start: i64) {
    until(&format!("the log starts at {start}"), async || mirror.ends().log_start == start).await;
}

/// Waits until retention has run for all topics, twice.
async fn retention_has_run(client: &mut Client, name: &str) {
    client.create_topic(name, 1, &[("retention.ms", "1")]).await;
    for end in 1..=2 {
        client.produce(name, -1, sealed(batch_at(1, &["old"]))).await;
        until("it is deleted", async || client.offset_at(8, name, chronik_client::EARLIEST).await.offset == end).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_spares_the_way_back_until_it_is_given_up() {
    let home = tempfile::tempdir().expect("a directory");
    let broker = start(on_disk(home.path())).await;
    let (mut mirror, mut client) = (Mirror::create(&broker, "t", &[("retention.ms", "-1")]), Client::to(&broker).await);
    mirror.copy(&from(0, [batch_at(1, &["0", "1"])]), 0);
    mirror.switch();
    client.produce("t", -1, sealed(batch_at(1, &["2", "3"]))).await;
    client.alter_topic("t", "retention.ms", "1000").await;
    until_start(&mut mirror, 2).await;
    retention_has_run(&mut client, "other").await;
    assert_eq!(committed_values(&mut client, "t", 2).await, ["2", "3"]);
    mirror.change(&[State::Finished]);
    until_start(&mut mirror, 4).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_deletes_nothing_before_the_switch() {
    let home = tempfile::tempdir().expect("a directory");
    let broker = start(on_disk(home.path())).await;
    let mut slow = Mirror::create(&broker, "slow", &[]);
    slow.copy(&from(0, [batch_at(1, &["old"])]), 0);
    let mut mirrors = ["retention.ms", "retention.bytes"].map(|limit| Mirror::create(&broker, limit, &[(limit, "0")]));
    mirrors.iter_mut().for_each(|mirror| _ = mirror.copy(&from(0, [batch_at(1, &["0", "1"]), batch_at(1, &["2"])]), 1));
    retention_has_run(&mut Client::to(&broker).await, "other").await;
    // Its old record shares a segment with a new one, as at the source.
    slow.copy(&from(1, [batch_at(crate::broker::now_ms(), &["new"])]), 0);
    slow.switch();
    retention_has_run(&mut Client::to(&broker).await, "third").await;
    assert_eq!(slow.ends().log_start, 0);
    for mirror in &mut mirrors {
        assert_eq!(mirror.ends().log_start, 1);
        mirror.switch();
        until("retention runs", async || mirror.ends().log_start > 1).await;
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_spares_the_way_back_until_it_is_given_up() {
    let broker = start(|_| ()).await;
    // Each batch has its own segment.
    let configs = [("cleanup.policy", "compact"), ("internal.segment.bytes", "100")];
    let (mut mirror, mut client) = (Mirror::create(&broker, "t", &configs), Client::to(&broker).await);
    mirror.copy(&from(0, [keyed("k", "0"), gap(1, 5), keyed("k", "5")]), 0);
    mirror.switch();
    for value in ["6", "7", "8"] {
        assert_eq!(client.produce("t", -1, sealed(keyed("k", value))).await.error_code, 0);
    }
    client.alter_topic("t", "chronik.compact.request", "1").await;
    until("the copies are compacted", async || committed_values(&mut client, "t", 0).await[0] != "0").await;
    assert_eq!(committed_values(&mut client, "t", 0).await, ["5", "6", "7", "8"]);
    mirror.change(&[State::Finished]);
    until("the request is completed", async || committed_values(&mut client, "t", 0).await == ["8"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tiered_storage_takes_copies_follows_the_start_and_spares_the_way_back() {
    let home = tempfile::tempdir().expect("a directory");
    std::fs::create_dir(home.path().join("store")).expect("created");
    let broker = start(|config| {
        on_disk(home.path())(config);
        config.topics.segment_bytes = ByteSize(45_000);
        config.remote.url = Some(format!("file://{}/store", home.path().display()));
    })
    .await;
    let configs = [("remote.storage.enable", "true"), ("local.retention.bytes", "0"), ("retention.ms", "-1")];
    let (mut mirror, mut client) = (Mirror::create(&broker, "t", &configs), Client::to(&broker).await);
    let value = |offset: i64| format!("{offset:010000}");
    let record = |offset| batch_at(1, &[&value(offset)]);
    let uploaded = async |client: &mut Client, end: i64| {
        until("all is uploaded", async || client.offset_at(11, "t", EARLIEST_LOCAL).await.offset == end).await;
    };
    let first = [gap(0, 100), in_transaction(1, 0, "aborted"), marker(1, false)];
    assert_eq!(mirror.copy(&from(0, first.into_iter().chain((102..110).map(record))), 100).log_start, 100);
    uploaded(&mut client, 110).await;
    assert_eq!(committed_values(&mut client, "t", 100).await, Vec::from_iter((102..110).map(value)));
    assert_eq!(mirror.copy(&[], 105).log_start, 105);

    mirror.switch();
    for offset in 110..114 {
        assert_eq!(client.produce("t", -1, sealed(record(offset))).await.base_offset, offset);
    }
    uploaded(&mut client, 114).await;
    until("the source's epochs end", async || end_of_epoch(&mut client, 0).await == (0, 110)).await;
    client.alter_topic("t", "retention.ms", "1000").await;
    until_start(&mut mirror, 110).await;
    assert_eq!(committed_values(&mut client, "t", 110).await, Vec::from_iter((110..114).map(value)));
    mirror.change(&[State::Finished]);
    until_start(&mut mirror, 114).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_topic_returns_without_its_open_transactions_and_never_follows_again() {
    let home = tempfile::tempdir().expect("a directory");
    let broker = start(on_disk(home.path())).await;
    let (mut mirror, mut client) = (Mirror::create(&broker, "t", &[]), Client::to(&broker).await);
    mirror.copy(&from(0, [batch(&["a"]), in_transaction(1, 0, "open")]), 0);
    let id = mirror.id();
    delete(&mut client, "t").await;
    restore(&mut client, "t", id).await;
    mirror.until_stable(3).await;
    assert_eq!(mirror.refusal(&from(3, [batch(&["b"])]), 0), Some(ErrorCode::POLICY_VIOLATION));
    assert_eq!(client.produce("t", -1, sealed(batch(&["own"]))).await.base_offset, 3);
    assert_eq!(committed_values(&mut client, "t", 0).await, ["a", "own"]);
    assert_eq!(end_of_epoch(&mut client, SOURCE_EPOCH).await, (SOURCE_EPOCH, 2));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn share_groups_read_copies_and_their_dead_letters_wait_for_the_switch() {
    use incremental_alter_configs::*;
    use share_group_offsets::*;
    let home = tempfile::tempdir().expect("a directory");
    let broker = start(on_disk(home.path())).await;
    let (mut mirror, mut client) = (Mirror::create(&broker, "t", &[]), Client::to(&broker).await);
    let mut letters = Mirror::create(&broker, "dlq.t", &[("errors.deadletterqueue.group.enable", "true")]);
    let jobs = [gap(0, 50), in_transaction(1, 0, "aborted"), marker(1, false), batch(&["job"]), gap(0, 9)];
    mirror.copy(&from(0, jobs), 50);
    let config = AlterableConfig {
        name: "errors.deadletterqueue.topic.name".into(),
        config_operation: 0,
        value: Some("dlq.t".into()),
    };
    let group = AlterConfigsResource { resource_type: 32, resource_name: "queue".into(), configs: vec![config] };
    let altered = client.ask(IncrementalAlterConfigsRequest { resources: vec![group], validate_only: false }).await;
    assert_eq!(altered.responses[0].error_code, 0);
    let partitions = vec![AlterPartition { partition_index: 0, start_offset: 50 }];
    let topics = vec![AlterTopic { topic_name: "t".into(), partitions }];
    let begin = AlterShareGroupOffsetsRequest { group_id: "queue".into(), topics };
    until("the group has its start", async || {
        coordinator(&mut client, 0, "queue").await;
        let begun = client.ask(begin.clone()).await;
        begun.error_code == 0 && begun.responses[0].partitions[0].error_code == 0
    })
    .await;
    warnings();
    client.work_on("queue", mirror.id(), 52, &[REJECT]).await;
    until("the letter is refused", async || warnings().contains("dlq.t is mirrored and takes no records now")).await;
    assert_eq!(letters.ends().log_end, 0);
    letters.switch();
    until("the letter is written", async || letters.ends().high_watermark == 1).await;
    broker.stop().await;
}
