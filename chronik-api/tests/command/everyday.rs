//! The commands for topics, groups and brokers that must also work with Apache Kafka.

use crate::any_broker;
use crate::broker::{Running, until};
use crate::executable::{Ran, program, run};
use crate::records_by_command::chronik;
use chronik_kit::broker::Process;
use serde_json::{Value, json};
use std::path::Path;
use std::process::Stdio;

fn command(broker: &Running, line: &str) -> Ran {
    run(Path::new("."), &[], &format!("{line} --timeout 1m --bootstrap-server PLAINTEXT://{}", broker.address))
}

#[track_caller]
fn json(broker: &Running, line: &str) -> Value {
    command(broker, &format!("{line} --json")).ok().json()
}

/// The topics in which a group has offsets, once for each partition.
fn topics_of(broker: &Running, group: &str) -> Vec<Value> {
    let described = json(broker, &format!("group describe {group}"));
    described["partitions"].as_array().expect("a list").iter().map(|at| at["topic"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_described_with_effective_values_and_their_sources() {
    let broker = any_broker::start().await;
    command(&broker, "topic create t --config retention.ms=1h30m --config segment.bytes=64MiB").ok();
    assert_eq!(json(&broker, "topic configure t retention.bytes=1GiB"), json!({ "retention.bytes": "1073741824" }));
    command(&broker, "broker configure log.cleaner.delete.retention.ms=2d").ok();
    let effective = |name: &str| json(&broker, "topic describe t")["effective_configs"][name].clone();
    let of_brokers = json!({ "value": "172800000", "source": "changed for all brokers" });
    until("the topic has the value", async || effective("delete.retention.ms") == of_brokers).await;
    assert_eq!(effective("retention.ms"), json!({ "value": "5400000", "source": "changed for this topic" }));
    assert_eq!(effective("segment.ms"), json!({ "value": "604800000", "source": "default" }));
    let own = &json(&broker, "topic describe t")["configs"];
    assert_eq!((&own["segment.bytes"], own.get("delete.retention.ms")), (&json!("67108864"), None));

    let shown = command(&broker, "topic describe t").ok().out;
    for line in [
        "  cleanup.policy = delete (default)\n",
        "  delete.retention.ms = 172800000 (2d, changed for all brokers)\n",
        "  retention.bytes = 1073741824 (1GiB, changed for this topic)\n",
    ] {
        assert!(shown.contains(line) && !shown.contains("segment.ms"), "{line} in {shown}");
    }
    assert!(command(&broker, "topic describe t --all").ok().out.contains("  segment.ms = 604800000 (7d, default)\n"));
    command(&broker, "broker configure --reset log.cleaner.delete.retention.ms").ok();
    command(&broker, "topic delete t --now").ok();
    assert_eq!(json(&broker, "topic list"), json!([]));
    broker.stop().await;
}

/// Kafka confirms a change before its broker knows it.
#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_visible_when_its_command_ends() {
    let broker = any_broker::start().await;
    for round in 1..=10 {
        command(&broker, "topic create t").ok();
        assert_eq!(json(&broker, &format!("topic configure t flush.ms={round}s"))["flush.ms"], format!("{round}000"));
        assert_eq!(json(&broker, "topic configure t --reset flush.ms")["flush.ms"], i64::MAX.to_string());
        command(&broker, "topic delete t").ok();
        assert_eq!(json(&broker, "topic list"), json!([]));
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_are_listed() {
    let broker = any_broker::start().await;
    let address = broker.address.to_string();
    assert_eq!(
        json(&broker, "broker list"),
        json!([{ "node": 1, "address": address, "rack": null, "state": "active" }])
    );
    let shown = command(&broker, "broker list").ok().out;
    assert_eq!(shown.split_whitespace().collect::<Vec<_>>()[4..], ["1", &address, "-", "active"]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_offsets_of_one_topic_are_deleted_while_the_group_reads_another() {
    let broker = any_broker::start().await;
    command(&broker, "topic create old -p 2").ok();
    command(&broker, "topic create new").ok();
    command(&broker, "group reset-offsets g -t old -t new --to-time 2020-01-01").ok();
    let mut consume = program();
    consume.args(["consume", "new", "-g", "g", "-b", &broker.address.to_string()]).stdout(Stdio::null());
    let consumer = Process::spawn(&mut consume).expect("it starts");
    until("it reads", async || json(&broker, "group describe g")["partitions"][0]["member"].is_string()).await;

    command(&broker, "group delete-offsets g -t new --dry-run").fails_with("stop them first");
    command(&broker, "group delete-offsets g -t other").fails_with("no offsets of topic other");
    assert_eq!(json(&broker, "group delete-offsets g -t old --dry-run")["deleted"], false);
    assert_eq!(topics_of(&broker, "g"), ["new", "old", "old"]);
    let deleted = json!({ "group": "g", "topic": "old", "partitions": [0, 1], "deleted": true });
    assert_eq!(json(&broker, "group delete-offsets g -t old"), deleted);
    assert_eq!(topics_of(&broker, "g"), ["new"]);
    consumer.terminate(crate::executable::TIMEOUT).expect("it ends");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_group_is_configured_and_its_offsets_are_set_and_deleted() {
    let broker = any_broker::start().await;
    for topic in ["a", "b"] {
        chronik(&broker, &["produce", topic], b"0\n1\n2\n").ok();
    }
    let set = json(&broker, "group configure w share.record.lock.duration.ms=45s");
    assert_eq!(set, json!({ "share.record.lock.duration.ms": "45000" }));
    assert_eq!(json(&broker, "group configure w")["share.record.lock.duration.ms"]["source"], "changed for this group");
    command(&broker, "group configure w --reset share.record.lock.duration.ms").ok();
    command(&broker, "group reset-offsets w --share -t a -t b --to-offset 1").ok();
    let described = json(&broker, "group describe w");
    assert_eq!((&described["type"], &described["partitions"][1]["start"]), (&json!("share"), &json!(1)), "{described}");
    command(&broker, "group delete-offsets w --topic a").ok();
    assert_eq!(topics_of(&broker, "w"), ["b"]);
    assert_eq!(command(&broker, "group delete w").ok().out, "group w deleted\n");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_may_be_a_word() {
    let broker = any_broker::start().await;
    chronik(&broker, &["produce", "t"], b"0\n1\n2\n").ok();
    let read = |offset| command(&broker, &format!("consume t -e -o {offset}")).ok().out;
    assert_eq!(["beginning", "end", "1", "-1"].map(read), ["0\n1\n2\n", "", "1\n2\n", "2\n"]);
    broker.stop().await;
}

#[test]
fn help_is_a_command() {
    let help = |line| run(Path::new("."), &[], line).ok().out;
    assert_eq!(help("help topic describe"), help("topic describe --help"));
    assert!(help("help").contains("profile"));
}

/// The names in a JSON list of topics.
fn names(topics: &Value) -> Vec<&str> {
    topics.as_array().expect("a list").iter().map(|it| it["topic"].as_str().expect("a name")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn several_topics_are_created_listed_and_described() {
    let broker = any_broker::start().await;
    command(&broker, "topic create a retention.ms=1").fails_with("Write --config");
    assert_eq!(json(&broker, "topic list"), json!([]));
    let created = json(&broker, "topic create orders-us orders-eu orders-us -p 2 -r 1 -c retention.ms=1h");
    assert_eq!((names(&created), &created[1]["partitions"]), (vec!["orders-us", "orders-eu"], &json!(2)));
    let partly = command(&broker, "topic create orders-eu old-orders").fails_with("TOPIC_ALREADY_EXISTS");
    assert_eq!(partly.out, "topic old-orders created, partitions: 1\n");
    assert_eq!(json(&broker, "topic create old-orders --if-not-exists")["created"], false);

    assert_eq!(names(&json(&broker, "topic list --regex orders.*")), ["orders-eu", "orders-us"]);
    assert_eq!(names(&json(&broker, "topic list -r .*us old.*")), ["old-orders", "orders-us"]);
    assert_eq!(json(&broker, "topic list -r orders"), json!([]));
    assert!(command(&broker, "topic list old-orders none").fails_with("topic none").out.contains("old-orders"));
    command(&broker, "topic list orders*").fails_with("--regex");
    command(&broker, "topic list -r *orders").fails_with("is not valid");

    let one = json(&broker, "topic describe orders-eu");
    assert_eq!(one["configs"]["retention.ms"], "3600000");
    assert_eq!(json(&broker, "topic describe -r .*eu"), json!([one]));
    assert_eq!(names(&json(&broker, "topic describe orders-us old-orders")), ["orders-us", "old-orders"]);
    assert!(command(&broker, "topic describe none orders-us").fails_with("topic none").out.contains("topic orders-us"));
    command(&broker, "topic describe -r orders").fails_with("must match the whole name");
    command(&broker, "topic delete orders* --if-exists").fails_with("patterns delete nothing");
    assert_eq!(names(&json(&broker, "topic delete old-orders old-orders")), ["old-orders"]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_saved_and_set_from_a_file_or_another_group() {
    let broker = any_broker::start().await;
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("offsets.csv").display().to_string();
    let offsets = |group: &str| command(&broker, &format!("group export-offsets {group}")).ok().out;
    let from_input = |text: &str| chronik(&broker, &["group", "reset-offsets", "g", "--to-file", "-"], text.as_bytes());
    command(&broker, "topic create a b -p 2").ok();
    for (topic, partition) in [("a", "0"), ("a", "1"), ("b", "0")] {
        chronik(&broker, &["produce", topic, "--partition", partition], b"0\n1\n2\n").ok();
    }
    assert_eq!(from_input("a 0 1\na 1 2\nb 0 3\nb 1 0\n").code, Some(0));
    let saved = "a,0,1\na,1,2\nb,0,3\nb,1,0\n";
    command(&broker, &format!("group export-offsets g --file {file}")).ok();
    assert_eq!(std::fs::read_to_string(&file).expect("written"), saved);
    assert_eq!(offsets("g -t b"), "b,0,3\nb,1,0\n");

    command(&broker, "group reset-offsets g --to-start").ok();
    command(&broker, &format!("group reset-offsets g --to-file {file} --dry-run")).ok();
    command(&broker, &format!("group reset-offsets g --from-file {file} -t a -p 1")).ok();
    assert_eq!(offsets("g"), "a,0,0\na,1,2\nb,0,0\nb,1,0\n");
    command(&broker, &format!("group reset-offsets g --to-file {file}")).ok();
    assert_eq!(offsets("g"), saved);

    command(&broker, "group reset-offsets copy --to-group g -t a").ok();
    assert_eq!(offsets("copy"), "a,0,1\na,1,2\n");
    command(&broker, "group reset-offsets copy --to-group none").fails_with("GROUP_ID_NOT_FOUND");
    command(&broker, "group reset-offsets g --to-group copy -t b").fails_with("group copy has no offsets of topic b");
    for printed in ["group describe g", "group describe g --json", "group export-offsets g --json"] {
        let text = command(&broker, printed).ok().out;
        command(&broker, "group reset-offsets g --to-start").ok();
        assert_eq!((from_input(&text).code, &*offsets("g")), (Some(0), saved), "{text}");
    }

    for (text, said) in
        [("a,0,0\nc,0,0", "topic c, which"), ("a,0,0\nb,2,0", "no partition 2"), ("a,0,0\nb,0,x", "line 2")]
    {
        let refused = from_input(text);
        assert!(refused.code != Some(0) && refused.err.contains(said), "{text}: {}", refused.err);
    }
    assert_eq!(offsets("g"), saved, "a refused file changes nothing");
    let warnings = from_input("a,0,9").err;
    assert!(
        warnings.contains("offset 9 is after the end") && warnings.contains("no offset for 1 partition"),
        "{warnings}"
    );
    assert_eq!(offsets("g"), "a,0,3\na,1,2\nb,0,3\nb,1,0\n");
    broker.stop().await;
}
