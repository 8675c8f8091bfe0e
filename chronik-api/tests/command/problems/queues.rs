//! Share groups that lose their progress or their jobs, and those that only seem to wait.

use super::clients::run_its_command;
use super::*;
use crate::broker::{Client, batch, sealed, until};
use crate::executable::Run;
use chronik_kit::http::Request;
use chronik_proto_kafka::Uuid;
use chronik_proto_kafka::api::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use chronik_proto_kafka::api::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic};
use chronik_proto_kafka::api::share_fetch::ShareFetchRequest;

pub(super) const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const WITH_LETTERS: &str = "errors.deadletterqueue.topic.name=dlq.w errors.deadletterqueue.copy.record.enable=true";

/// Creates the topic `jobs` with five records, and the share group `w` with these settings.
async fn queue(nodes: &Nodes, settings: &str) -> Uuid {
    let mut client = nodes.client(1).await;
    let jobs = client.create_topic("jobs", 1, &[]).await;
    client.produce("jobs", -1, sealed(batch(&["job"; 5]))).await;
    nodes.run(&format!("group configure w {settings}"), "");
    nodes.run("group reset-offsets w --share --topic jobs --to-offset 0", "");
    jobs
}

/// Fetches in a new session, and must get no records.
pub(super) async fn fetch_nothing(worker: &mut Client, topic_id: Uuid) {
    let request = ShareFetchRequest {
        group_id: Some("w".into()),
        member_id: Some("worker".into()),
        max_wait_ms: 200,
        min_bytes: 1,
        max_records: 100,
        topics: vec![AcknowledgeTopic { topic_id, partitions: vec![AcknowledgePartition::default()] }],
        ..Default::default()
    };
    let fetched = worker.ask(request).await;
    assert_eq!(fetched.error_code, 0);
    assert!(fetched.responses.iter().all(|topic| topic.partitions[0].acquired_records.is_empty()), "{fetched:?}");
}

fn metrics(nodes: &Nodes) -> String {
    Request::get("/metrics").send(nodes.address(1, 1)).expect("it answers").body
}

#[tokio::test]
async fn a_queue_without_its_progress_is_named_until_its_offsets_are_set() {
    let mut nodes = Nodes::first_of_pair("");
    let jobs = queue(&nodes, "share.auto.offset.reset=earliest").await;
    nodes.delete_internal("__share_group_state");
    nodes.join(OTHER);
    let mut worker = nodes.client(1).await;
    until("the leader notices it", async || {
        fetch_nothing(&mut worker, jobs).await;
        metrics(&nodes).contains("chronik_share_states_missing 1")
    })
    .await;
    let problem = nodes.shows(OTHER, Kind::QueueStateMissing, "Stop its workers, set its start offsets");
    assert_eq!(problem["urgent"], false);
    drop(worker);
    run_its_command(&nodes, &problem);
    nodes.ends(Kind::QueueStateMissing);
    nodes.client(1).await.work_on("w", jobs, 0, &[ACCEPT; 5]).await;
}

#[tokio::test]
async fn jobs_that_retention_takes_are_counted_and_named_until_it_is_raised() {
    let mut nodes = Nodes::first_of_pair("");
    let jobs = queue(&nodes, "chronik.retry.backoff.ms=1h").await;
    nodes.client(1).await.work_on("w", jobs, 0, &[ACCEPT, RELEASE, RELEASE, ACCEPT, RELEASE]).await;
    let warnings = || nodes.command("group describe w").run().text().err;
    assert_eq!(warnings(), "");
    nodes.run("topic configure jobs retention.ms=1", "");
    assert!(warnings().contains("can wait for 4h until its last delivery"), "{:?}", warnings());
    nodes.join(OTHER);
    let mut worker = nodes.client(1).await;
    let counted = r#"chronik_share_records_total{group="w",topic="jobs",event="deleted_before_retry"} 3"#;
    until("the jobs are counted", async || {
        fetch_nothing(&mut worker, jobs).await;
        metrics(&nodes).contains(counted)
    })
    .await;
    let problem = nodes.shows(OTHER, Kind::QueueJobsDeleted, "Raise the topic's retention");
    assert!(problem["what"].as_str().is_some_and(|what| what.contains("3 waited for a retry")), "{problem}");
    nodes.wait("the sums of the cluster have them", || {
        nodes.report(OTHER)["groups"][0]["share"]["records"]["deleted_before_retry"] == 3
    });
    nodes.run("topic configure jobs retention.ms=1d", "");
    nodes.ends(Kind::QueueJobsDeleted);
}

/// The text of a problem.
fn what(problem: &Value) -> &str {
    problem["what"].as_str().unwrap_or_default()
}

#[tokio::test]
async fn failed_jobs_wait_and_are_named_until_their_topic_takes_letters() {
    let mut nodes = Nodes::first_of_pair("");
    let jobs = queue(&nodes, WITH_LETTERS).await;
    nodes.client(1).await.work_on("w", jobs, 0, &[ACCEPT, REJECT, REJECT, ACCEPT, ACCEPT]).await;
    nodes.restart(1, &[]);
    nodes.join(OTHER);
    let mut worker = nodes.client(1).await;
    until("the leader has loaded them", async || {
        fetch_nothing(&mut worker, jobs).await;
        metrics(&nodes).contains(r#"chronik_share_dead_letters_waiting{group="w",topic="jobs"} 2"#)
    })
    .await;
    drop(worker);
    let problem = nodes.shows(OTHER, Kind::DeadLettersWait, "Create or enable the topic");
    assert!(what(&problem).contains("2 on node 1. The dead-letter topic dlq.w does not exist"), "{problem}");
    run_its_command(&nodes, &problem);
    nodes.ends(Kind::DeadLettersWait);
    nodes.wait("the letters are written", || nodes.run("consume dlq.w --from-beginning -e", "") == "job\njob\n");
}

#[tokio::test]
async fn waiting_letters_are_not_shown_after_a_reset_or_without_a_topic() {
    let mut nodes = Nodes::first_of_pair("");
    let jobs = queue(&nodes, "errors.deadletterqueue.topic.name=letters").await;
    nodes.join(OTHER);
    for change in ["reset-offsets w --topic jobs --to-start", "configure w errors.deadletterqueue.topic.name="] {
        nodes.client(1).await.work_on("w", jobs, 0, &[REJECT; 5]).await;
        let problem = nodes.shows(OTHER, Kind::DeadLettersWait, "give the group another one");
        assert!(what(&problem).contains("5 on node 1. The dead-letter topic letters does not begin with"), "{problem}");
        nodes.run(&format!("group {change}"), "");
        nodes.ends(Kind::DeadLettersWait);
    }
    nodes.wait("the jobs are finished", || nodes.report(OTHER)["groups"][0]["lag"] == 0);
}

#[tokio::test]
async fn jobs_without_complete_letters_are_named_until_the_cause_is_removed() {
    let mut nodes = Nodes::first_of_pair("");
    let jobs = queue(&nodes, WITH_LETTERS).await;
    nodes.run("topic create dlq.w -c errors.deadletterqueue.group.enable=true -c cleanup.policy=compact", "");
    nodes.join(OTHER);
    let is_named = |text: &str| list(&nodes.report(OTHER)["problems"]).iter().any(|it| what(it).ends_with(text));
    nodes.client(1).await.work_on("w", jobs, 0, &[ACCEPT, REJECT, REJECT, ACCEPT, REJECT]).await;
    nodes.wait("all are named", || is_named("has refused their letters: jobs-0 offsets 1 to 2, jobs-0 offset 4."));
    let problem = nodes.shows(OTHER, Kind::DeadLettersLost, "First read these jobs");
    assert_eq!(run_its_command(&nodes, &problem).matches(r#""value":"job""#).count(), 2);
    nodes.wait("the jobs are finished", || nodes.report(OTHER)["groups"][0]["lag"] == 0);
    nodes.run("topic configure dlq.w cleanup.policy=delete max.message.bytes=1000", "");
    nodes.ends(Kind::DeadLettersLost);

    // A job is deleted while its letter waits.
    nodes.run("topic configure dlq.w errors.deadletterqueue.group.enable=false", "");
    nodes.client(1).await.produce("jobs", -1, sealed(batch(&["deleted", &"large".repeat(200)]))).await;
    nodes.client(1).await.work_on("w", jobs, 5, &[REJECT; 2]).await;
    let problem = nodes.shows(OTHER, Kind::DeadLettersWait, "Create or enable the topic");
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 6 }];
    let topics = vec![DeleteRecordsTopic { name: "jobs".into(), partitions }];
    let deleted = nodes.client(1).await.ask(DeleteRecordsRequest { topics, timeout_ms: 30_000 }).await;
    assert_eq!(deleted.topics[0].partitions[0].low_watermark, 6);
    run_its_command(&nodes, &problem);
    nodes.wait("the deleted one is named", || is_named("were deleted or cannot be decoded: jobs-0 offset 5."));
    nodes.wait("the large one is named", || is_named("are too large: jobs-0 offset 6."));
}

#[tokio::test]
async fn former_back_offs_are_not_shown_after_a_reset_or_a_deletion() {
    let mut nodes = Nodes::pair("");
    nodes.start_first();
    let jobs = nodes.client(1).await.create_topic("jobs", 1, &[]).await;
    nodes.client(1).await.produce("jobs", -1, sealed(batch(&["job"; 5]))).await;
    nodes.join(OTHER);
    // Node 1 leads the jobs, and learns of the changes from the other one.
    nodes.run("topic create __consumer_offsets --partitions 1 --replication-factor 1", "");
    nodes.run("group configure w chronik.retry.backoff.ms=1h", "");
    nodes.run("group reset-offsets w --share --topic jobs --to-offset 0", "");
    for change in ["reset-offsets w --topic jobs --to-start", "delete-offsets w --topic jobs"] {
        nodes.client(1).await.work_on("w", jobs, 0, &[RELEASE; 5]).await;
        assert!(nodes.run("group describe w", "").contains("IN BACK-OFF"));
        assert!(metrics(&nodes).contains("chronik_share_backoff_records{"));
        nodes.run(&format!("group {change}"), "");
        assert!(!metrics(&nodes).contains("chronik_share_backoff_records{"), "after {change}");
        assert!(!nodes.run("group describe w", "").contains("IN BACK-OFF"), "after {change}");
    }
}
