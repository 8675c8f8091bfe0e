//! Tests of `chronik group` with share groups and streams groups, and of what the admin endpoint shows of them.

use crate::broker::*;
use crate::executable::{Ran, Run, program};
use crate::group_test::on_disk;
use crate::records_by_command::chronik;
use chronik_api::config::Millis;
use chronik_proto_kafka::api::streams_group_heartbeat::{StreamsGroupHeartbeatRequest, Subtopology, Topology};
use serde_json::{Value, json};
use std::path::Path;
use std::time::{Duration, Instant};

async fn start_in(dir: &Path) -> Running {
    start(|config| {
        on_disk(dir)(config);
        (config.admin.enabled, config.admin.listen.port) = (true, 0);
        (config.groups.offsets_partitions, config.groups.share.state_partitions) = (1, 1);
        config.groups.streams.initial_rebalance_delay_ms = Millis::seconds(0);
    })
    .await
}

/// Runs `chronik group` with these words.
fn group(broker: &Running, words: &str) -> Ran {
    chronik(broker, &["group"].into_iter().chain(words.split(' ')).collect::<Vec<_>>(), b"")
}

/// The output of a command that succeeds, with single spaces between its words.
fn printed(broker: &Running, words: &str) -> String {
    let printed = group(broker, words).ok().out;
    printed.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part} is not in {text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn share_groups_are_configured_reset_shown_and_deleted() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = start_in(dir.path()).await;
    let mut client = Client::to(&broker).await;
    let jobs = client.create_topic("jobs", 1, &[]).await;
    client.create_topic("dlq.jobs", 1, &[("errors.deadletterqueue.group.enable", "true")]).await;
    client.produce("jobs", -1, sealed(batch(&["0", "1", "2", "3", "4"]))).await;

    let set = printed(&broker, "configure w errors.deadletterqueue.topic.name=dlq.jobs");
    assert_eq!(set, "group w errors.deadletterqueue.topic.name = dlq.jobs");
    assert_has(&printed(&broker, "configure w"), "topic.name dlq.jobs changed for this group");
    assert_has(&group(&broker, "configure w share.auto.offset.reset=soon").err, "soon");
    let reset = printed(&broker, "reset-offsets w --share --topic jobs --to-offset 1");
    assert_eq!(reset, "TOPIC PARTITION START BEFORE START LAG jobs 0 - 1 4");
    assert_has(&printed(&broker, "list"), "w Empty share share");

    // Offset 1 stays locked. The others are accepted, released and rejected.
    client.work_on("w", jobs, 2, &[1, 2, 3]).await;
    let end = Instant::now() + Duration::from_secs(30);
    let shown = loop {
        let answer = broker.get("/cluster").await;
        let status: Value = serde_json::from_str(&answer[answer.find('{').expect("a body")..]).expect("JSON");
        if status["groups"][0]["lag"] == 2 && status["groups"][0]["share"]["records"]["dead_letter_written"] == 1 {
            break status["groups"][0]["share"].clone();
        }
        assert!(Instant::now() < end, "{status:#}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    assert_eq!((&shown["acquired"], &shown["failing"]), (&json!(1), &json!([{ "deliveries": 1, "records": 1 }])));
    let metrics = broker.metrics().await;
    assert_has(&metrics, r#"chronik_share_acquired_records{group="w",topic="jobs"} 1"#);
    assert_has(&metrics, r#"chronik_share_failing_records{group="w",topic="jobs",deliveries="1"} 1"#);
    assert_has(&metrics, r#"chronik_share_records_total{group="w",topic="jobs",event="rejected"} 1"#);
    let described = printed(&broker, "describe w");
    assert_eq!(described, "share group w: Empty, members: 0, lag: 2 TOPIC PARTITION START END LAG jobs 0 1 5 2");

    let mut records = String::new();
    for log in std::fs::read_dir(dir.path().join("logs")).expect("it exists").flatten().filter(|it| it.path().is_dir())
    {
        records += &program().args(["log", "dump", "--records"]).arg(log.path()).run().ok().out;
    }
    assert!(!records.contains("cannot be read"), "{records}");
    // The key of a ShareSnapshot: its type, and the group's name.
    // It is printed as text if the random id of the topic happens to be UTF-8.
    assert!(records.contains("key 0x0000000177") || records.contains(r#"key "\0\0\0\u{1}w"#), "{records}");

    assert_eq!(printed(&broker, "export-offsets w"), "jobs,0,1");
    assert_has(&printed(&broker, "reset-offsets w2 --to-group w"), "START LAG jobs 0 - 1 4");
    assert_has(&printed(&broker, "reset-offsets w --to-end --json"), r#""start": 5, "start_before": 1"#);
    assert_eq!(printed(&broker, "delete w"), "group w deleted");
    assert_has(&group(&broker, "describe w").err, "GROUP_ID_NOT_FOUND");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_groups_are_shown_with_their_tasks() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = start_in(dir.path()).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("words", 2, &[]).await;
    // This also waits for the coordinator.
    assert_has(&group(&broker, "describe app").err, "GROUP_ID_NOT_FOUND");
    let subtopology =
        Subtopology { subtopology_id: "0".into(), source_topics: vec!["words".into()], ..Default::default() };
    let join = StreamsGroupHeartbeatRequest {
        group_id: "app".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some("p".into()),
        ..Default::default()
    };
    assert_eq!(client.ask(join).await.error_code, 0);
    let described = printed(&broker, "describe app");
    for part in ["streams group app: Stable, members: 1", "0_0 0_1", "words 1 - 0 - m"] {
        assert_has(&described, part);
    }
    assert_has(&group(&broker, "reset-offsets app --topic words --to-end").err, "stop its consumers first");

    let (group_id, member_id) = ("app".into(), "m".into());
    let leave = StreamsGroupHeartbeatRequest { group_id, member_id, member_epoch: -1, ..Default::default() };
    assert_eq!(client.ask(leave).await.error_code, 0);
    assert_has(&group(&broker, "reset-offsets app --share --topic words --to-end").err, "is a streams group");
    printed(&broker, "reset-offsets app --topic words --to-end");
    assert_has(&printed(&broker, "describe app"), "streams group app: Empty, members: 0, lag: 0");
    assert_eq!(printed(&broker, "delete app"), "group app deleted");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_warn_of_jobs_that_a_queue_loses() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = start_in(dir.path()).await;
    let mut client = Client::to(&broker).await;
    let topic = |words: &str| chronik(&broker, &Vec::from_iter(["topic"].into_iter().chain(words.split(' '))), b"").err;
    client.create_topic("jobs", 1, &[]).await;
    client.produce("jobs", -1, sealed(batch(&["job"]))).await;
    printed(&broker, "reset-offsets w --share --topic jobs --to-end");
    topic("configure jobs retention.ms=1h");
    let configure = "configure w chronik.delivery.delay.ms=1h errors.deadletterqueue.topic.name=dlq.w";
    for words in [configure, "describe w", "pause w"] {
        let said = group(&broker, words).ok().err;
        assert_has(&said, "topic jobs keeps records for only 1h");
        assert_has(&said, "dlq.w of group w does not exist");
    }
    assert_has(&chronik(&broker, &["consume", "jobs", "--share-group", "w", "-n", "0"], b"").err, "is paused");
    assert_has(&topic("restore jobs"), "chronik group reset-offsets w --topic jobs --to-start");
    topic("create dlq.w");
    assert_has(&group(&broker, "describe w").err, "is not enabled");
    topic("configure dlq.w errors.deadletterqueue.group.enable=true");
    assert_eq!(group(&broker, "describe w").err, "");
    topic("create w-dlq");
    let said = group(&broker, "configure w errors.deadletterqueue.topic.name=w-dlq").err;
    assert_has(&said, "w-dlq of group w does not begin with `dlq.`");
    assert_has(&said, "w-dlq of group w is not enabled");
    printed(&broker, "configure w errors.deadletterqueue.topic.name=dlq.w");
    for name in ["__share_group_state", "__consumer_offsets"] {
        topic(&format!("configure {name} chronik.delete.protection=false"));
    }
    assert_has(&topic("delete __share_group_state --dry-run"), "the progress of all share groups");
    assert_has(&topic("delete __consumer_offsets --dry-run"), "cannot be restored");
    assert_has(&topic("delete dlq.w --dry-run"), "Group w uses it");
    printed(&broker, "delete-offsets w --topic jobs");
    assert_has(&group(&broker, "describe w").err, "If __share_group_state was deleted");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waits_and_pauses_of_share_groups_are_shown() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = start_in(dir.path()).await;
    let mut client = Client::to(&broker).await;
    let jobs = client.create_topic("jobs", 1, &[]).await;
    client.produce("jobs", -1, sealed(batch(&["job"; 100]))).await;
    printed(&broker, "configure w chronik.retry.backoff.ms=1h share.partition.max.record.locks=100");
    printed(&broker, "reset-offsets w --share --topic jobs --to-offset 0");
    printed(&broker, "reset-offsets readers --topic jobs --to-offset 0");
    let began = now_ms();
    client.work_on("w", jobs, 0, &[2; 100]).await;

    assert_has(&group(&broker, "pause readers").err, "is no share group");
    assert_ne!(group(&broker, "pause missing").code, Some(0));
    assert_eq!(printed(&broker, "pause w"), "share group w paused");
    let described = printed(&broker, "describe w");
    for part in ["paused: its workers", "back-off: 1h", "ALL DUE BY NOTE jobs 0 100 0", "no new records"] {
        assert_has(&described, part);
    }
    let metrics = broker.metrics().await;
    assert_has(&metrics, r#"chronik_share_paused{group="w"} 1"#);
    for (name, value) in [("backoff_records", 100), ("oldest_waits", 1), ("at_limit", 1)] {
        assert_has(&metrics, &format!(r#"chronik_share_{name}{{group="w",topic="jobs",partition="0"}} {value}"#));
    }
    until("the status shows it", async || {
        let status = broker.get("/cluster").await.replace(' ', "");
        ["queue_at_limit", r#""retries":100"#, r#""paused":true"#].into_iter().all(|part| status.contains(part))
    })
    .await;

    assert_eq!(printed(&broker, "resume w"), "share group w resumed");
    let described: Value = serde_json::from_str(&printed(&broker, "describe w --json")).expect("JSON");
    assert_eq!(described["waits"]["paused"], false);
    let due = described["waits"]["partitions"][0]["next_ms"].as_i64().expect("a time");
    assert!((began + 3_599_000..now_ms() + 3_601_000).contains(&due), "{described}");
    broker.stop().await;
}
