//! Plug-ins that block, stop, or have no free space.

use super::nodes::{ISOLATED, Nodes, segment_plugin};
use crate::broker::{batch, sealed};
use crate::executable::TIMEOUT;
use rustix::process::Signal;
use serde_json::Value;
use std::fs;

const VERSION: &[&str] = &["-DVERSION=1"];

#[tokio::test]
async fn a_plugin_that_blocks_in_the_broker_ends_it() {
    let mut nodes = Nodes::with_topics(1, VERSION, "call_timeout_ms = '2s'");
    nodes.run("produce s", "before\n");
    fs::write(nodes.path(1, "block"), "").expect("written");
    let mut client = nodes.client(1).await;
    client.send(12, 1, &crate::broker::produce_to("p", -1, sealed(batch(&["x"])))).await;
    nodes.wait("the broker ends", || nodes.process(1).has_ended());
    assert_eq!(nodes.process(1).status().and_then(|status| status.code()), Some(1));
    nodes.wait_for_log(1, "the storage plug-in plain-c 1 has not returned from `append` within 5s");
    nodes.start_all();
    assert_eq!(nodes.records("s"), "before\n");
}

#[tokio::test]
async fn a_process_that_blocks_in_append_is_replaced() {
    let nodes = Nodes::with_topics(1, VERSION, &format!("{ISOLATED}\ncall_timeout_ms = '4s'"));
    nodes.run("produce p", "before\n");
    fs::write(nodes.path(1, "block"), "").expect("written");
    let mut client = nodes.client(1).await;
    client.send(12, 1, &crate::broker::produce_to("p", -1, sealed(batch(&["lost"])))).await;
    nodes.wait("the append has begun", || !nodes.path(1, "block").exists());
    assert_eq!(nodes.client(1).await.produce("s", -1, sealed(batch(&["x"]))).await.error_code, 0);
    nodes.wait_for_log(1, "its process was killed, because it has not answered the call Append within 4s");
    nodes.run("produce p", "after\n");
    assert_eq!(nodes.records("p"), "before\nafter\n");
}

#[test]
fn a_second_engine_that_blocks_does_not_stop_its_topic() {
    let nodes = Nodes::with_topics(1, VERSION, &format!("{ISOLATED}\ncall_timeout_ms = '4s'"));
    nodes.run("produce s", "before\n");
    nodes.run("topic move-storage s cold --without-shadow", "");
    nodes.run("topic move-storage s segment", "");
    fs::write(nodes.path(1, "block"), "").expect("written");
    nodes.run("produce s", "during\n");
    nodes.wait_for_log(1, "a storage plug-in runs again");
    nodes.run("topic move-storage s cold", "");
    assert_eq!(nodes.records("s"), "before\nduring\n");
}

#[test]
fn an_idle_process_that_stops_is_replaced_and_each_one_ends_with_the_broker() {
    let mut nodes = Nodes::with_topics(1, VERSION, ISOLATED);
    nodes.run("produce p", "before\n");
    nodes.signal_plugin(1, Signal::STOP);
    nodes.wait_for_log(1, "its process was killed, because it has sent nothing for 10s");
    nodes.wait_for_log(1, "the log was checked and is open again");
    assert_eq!(nodes.records("p"), "before\n");

    // As a service manager does.
    nodes.signal_plugin(1, Signal::TERM);
    assert!(nodes.process(1).terminate(TIMEOUT).is_some_and(|status| status.success()), "{}", nodes.log(1));
    assert_eq!(nodes.plugin(1), None);
    nodes.start_all();
    // Only Linux ends a process that is stopped.
    if cfg!(all(target_os = "linux", not(feature = "portable"))) {
        nodes.signal_plugin(1, Signal::STOP);
    }
    nodes.process(1).kill();
    nodes.wait("the plug-in ends", || nodes.plugin(1).is_none());
}

#[test]
fn the_background_check_waits_for_a_log_that_is_being_opened() {
    let mut nodes = Nodes::new(3);
    let library = nodes.compile(VERSION);
    nodes.configure("storage.scrub_interval_ms = 1000", Some((&library, "")));
    nodes.start_all();
    fs::write(nodes.path(1, "opens-slowly"), "").expect("written");
    nodes.run("topic create p --config chronik.storage=cold", "");
    nodes.run("produce p", "one\n");
    assert!(!nodes.path(1, "opens-slowly").exists());
    assert!(!nodes.log(1).contains("has left out"), "{}", nodes.log(1));
}

#[tokio::test]
async fn a_later_request_does_not_overtake_a_batch_that_waits_for_a_busy_plugin() {
    let nodes = Nodes::with_topics(1, VERSION, "");
    nodes.run("produce p", "before\n");
    fs::write(nodes.path(1, "busy"), "").expect("written");
    let mut client = nodes.client(1).await;
    client.send(12, 1, &crate::broker::produce_to("p", 0, sealed(batch(&["a", "b"])))).await;
    let next = client.produce("p", -1, sealed(batch(&["next"]))).await;
    assert_eq!((next.error_code, next.base_offset), (0, 3));
    assert_eq!(nodes.records("p"), "before\na\nb\nnext\n");
}

#[tokio::test]
async fn an_append_without_space_leaves_no_gap() {
    let nodes = Nodes::with_topics(1, VERSION, ISOLATED);
    nodes.run("produce p", "before\n");
    let process = nodes.signal_plugin(1, Signal::STOP);
    fs::write(nodes.path(1, "full-once"), "").expect("written");
    let mut client = nodes.client(1).await;
    for number in 0..2 {
        client.send(12, number, &crate::broker::produce_to("p", -1, sealed(batch(&["refused"])))).await;
    }
    nodes.run("produce s", "the broker has had time to read the requests\n");
    nodes.signal_plugin(1, Signal::CONT);
    nodes.wait_for_log(1, "its engine has refused an append: no space left");
    nodes.run("produce p", "after\n");
    assert_eq!(nodes.records("p"), "before\nafter\n");
    assert_eq!(nodes.plugin(1), Some(process));
}

#[test]
fn a_plugin_with_segments_has_compaction_tiered_storage_and_retention_by_size() {
    for isolation in ["", ISOLATED] {
        let mut nodes = Nodes::new(1);
        let store = nodes.path(1, "store");
        fs::create_dir(&store).expect("created");
        let keys = format!(
            "storage.engine = 'cold'\nremote.url = 'file://{}'\ntopics.retention_check_interval_ms = 200",
            store.display()
        );
        nodes.configure(&keys, Some((&segment_plugin(), isolation)));
        nodes.start_all();
        nodes.run("topic create compacted --config cleanup.policy=compact", "");
        nodes.run("topic create tiered --config remote.storage.enable=true --config local.retention.bytes=0", "");
        nodes.run("topic create limited --config retention.bytes=1000 --config segment.ms=100", "");

        nodes.run("produce compacted --key-separator =", "a=1\nb=2\na=3\n");
        nodes.run("topic compact compacted", "");
        nodes.wait("the topic is compacted", || nodes.records("compacted") == "2\n3\n");

        nodes.run("produce tiered", "a\nb\n");
        nodes.wait("the records are only in the store", || {
            let status: Value = serde_json::from_str(&nodes.run("remote status tiered --json", "")).expect("JSON");
            status["partitions"][0]["local_start"] == 2
        });
        assert_eq!(nodes.records("tiered"), "a\nb\n");

        nodes.run("produce limited", "old\n");
        nodes.wait("the oldest record is deleted", || {
            nodes.run("produce limited", &format!("{:02000}\n", 7));
            nodes.records("limited").starts_with('0')
        });
    }
}
