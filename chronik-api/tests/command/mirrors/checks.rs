//! `chronik mirror check`.

use super::*;
use crate::broker::{idempotent, now_ms, produce_to, sealed};
use crate::producer::{ID, Producer, Protocol};
use chronik_proto_kafka::api::produce::ProduceRequest;
use serde_json::json;

/// Runs the command without a cluster of its own.
fn check(source: &Side, words: &str) -> Ran {
    let line = format!("mirror check --from {} --timeout 60 {words}", source.address);
    source.command(line.trim_end()).env_remove("CHRONIK_BOOTSTRAP").run().text()
}

/// The names of the finding whose text has this part.
#[track_caller]
fn names<'a>(report: &'a Value, kind: &str, part: &str) -> &'a Value {
    let mut findings = report[kind].as_array().expect("a list").iter();
    let found = findings.find(|finding| finding["text"].as_str().is_some_and(|text| text.contains(part)));
    &found.unwrap_or_else(|| panic!("{part:?} is not among the {kind}: {report:#}"))["names"]
}

fn all_topics(side: &Side) -> usize {
    side.client().metadata(None, false).expect("answered").topics.len()
}

#[test]
fn a_check_counts_what_there_is_to_copy_and_changes_nothing() {
    let source = Side::start(&[]);
    source.run("topic create t --partitions 2").ok();
    source.produce("t --partition 1", "a\nb\nc\n").ok();
    source.run("topic configure t min.insync.replicas=2").ok();
    check(&source, "")
        .ends(0, "The cluster can move")
        .ends(0, "1 broker of chronik")
        .ends(0, "1 topic, 2 partitions, 3 offsets");
    check(&source, "t missing").ends(3, "missing: the source has no such topic");
    assert_eq!(all_topics(&source), 1, "neither the missing topic nor an internal one was created");

    source.run("group reset-offsets g --topic t --to-start").ok();
    source.run("quota set user=bob --produce 1000").ok();
    std::fs::write(source.home.path().join("password"), "a long password").expect("written");
    source.run("user create bob --new-password-file password --iterations 4096").ok();
    let report = check(&source, "--json").ok().json();
    let topic = &report["topics"][0];
    assert_eq!([&topic["copy"], &topic["lock"], &topic["way_back"]], [true, false, true]);
    assert!(topic["bytes"].as_u64() > Some(61), "{topic}");
    assert_eq!([&report["offsets"], &report["groups"], &report["quotas"], &report["acls"]], [3, 1, 1, 0]);
    assert_eq!((&report["can_move"], &report["unknown"]), (&json!(true), &json!([])));
    assert_eq!(names(&report, "notes", "--producers-are-stopped"), &json!(["t"]));
    assert_eq!(names(&report, "notes", "min.insync.replicas=2 is not copied"), &json!(["t"]));
    assert_eq!(names(&report, "notes", "chronik user create"), &json!(["bob"]));
}

#[test]
fn missing_rights_are_problems_or_unknown_and_never_fine() {
    let source = Side::start(&WITH_ACLS);
    for topic in ["open", "unreadable"] {
        source.run(&format!("topic create {topic}")).ok();
    }
    source.run("acl add --principal * --operation describe --operation describe-configs --topic unreadable").ok();
    let report = check(&source, "--json").exits(3).json();
    let steps = |report: &Value, at: usize| json!(["copy", "lock", "way_back"].map(|step| &report["topics"][at][step]));
    assert_eq!([steps(&report, 0), steps(&report, 1)], [json!([true, true, true]), json!([false, true, false])]);
    assert_eq!(names(&report, "problems", "lacks the right READ"), &json!(["unreadable"]));
    assert_eq!(names(&report, "notes", "WRITE on the topic"), &json!(["unreadable"]));

    // The first rule for the cluster takes all rights on it from the others.
    source.run("acl add --principal admin --operation all --cluster").ok();
    let report = check(&source, "open --json").ok().json();
    assert_eq!(steps(&report, 0), json!([true, false, false]));
    assert!(["can_move", "bytes", "acls", "quotas"].iter().all(|field| report[field].is_null()), "{report:#}");
    for part in ["the ACLs", "the quotas", "the sizes", "the users", "groups that", "configurations of the brokers"] {
        names(&report, "unknown", part);
    }
    check(&source, "open").ends(0, "Nothing that could be seen prevents the move");
}

#[test]
fn a_broker_that_advertises_a_wrong_address_is_a_problem() {
    let other = Side::start(&[]);
    let source = Side::start(&[&format!("kafka.advertise={}", other.address)]);
    check(&source, "").ends(3, "where another cluster answers").ends(3, "only checked when all brokers can be reached");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_with_old_records_hangs_only_if_no_coordinator_lists_it() {
    let source = Side::start(&WITH_ACLS);
    source.run("topic create t --partitions 1").ok();
    let mut producer = Producer::new(&source.running(), Protocol::V2).await;
    let mut old = idempotent(producer.id, producer.epoch, 0, &["open"]);
    old.header.attributes = old.header.attributes.with_transactional();
    (old.header.base_timestamp.0, old.header.max_timestamp.0) = (now_ms() - 3_600_000, now_ms() - 3_600_000);
    let request = ProduceRequest { transactional_id: Some(ID.into()), ..produce_to("t", -1, sealed(old)) };
    assert_eq!(producer.client.ask_in(12, request).await.responses[0].partition_responses[0].error_code, 0);
    check(&source, "").ends(0, "The cluster can move");

    // This hides the transactional id, as if its coordinator had lost it.
    source.run(&format!("acl add --principal other --operation all --transactional-id {ID}")).ok();
    check(&source, "").ends(3, "a transaction hangs at offset 0 of partition 0");
}
