//! Compacted and internal topics get shadows in a plug-in, and leave it. The plug-in is the built-in engine behind the C interface.

use crate::executable::{Run, TIMEOUT, program};
use crate::isolation::nodes::{ISOLATED, Nodes, segment_plugin};
use serde_json::Value;

const FEW_PARTITIONS: &str = "groups.offsets_partitions = 2";
const GROUPS: &str = "__consumer_offsets";

fn start(keys: &str, keys_of_plugin: &str) -> Nodes {
    let mut nodes = Nodes::new(1);
    nodes.configure(&format!("{FEW_PARTITIONS}\n{keys}"), Some((&segment_plugin(), keys_of_plugin)));
    nodes.start_all();
    nodes
}

/// Creates the topic `t`, whose tombstones expire at once. It has the keys a and b, and has had the key d.
fn create_compacted(nodes: &Nodes) {
    nodes.run("topic create t --config cleanup.policy=compact --config delete.retention.ms=0", "");
    nodes.run("produce t --key-separator :", "d:1\na:1\n");
    nodes.run("produce t --input json", r#"{"key": "d", "value": null}"#);
    // The last record of a log is never removed.
    nodes.run("produce t --key-separator :", "b:1\na:2\n");
}

fn compact_twice(nodes: &Nodes, topic: &str) {
    for _ in 0..2 {
        nodes.run(&format!("topic compact {topic} --wait"), "");
    }
}

fn records(nodes: &Nodes) -> String {
    nodes.run(r"consume t --from-beginning --exit-at-end --format %k=%v\n", "")
}

/// The number of records that the group gets, and commits.
fn read_by_group(nodes: &Nodes) -> usize {
    nodes.run("consume t --group g -o beginning -e", "").lines().count()
}

#[test]
fn new_internal_topics_stay_in_segment_if_a_plugin_is_the_default() {
    let nodes = start("storage.engine = 'cold'", "");
    create_compacted(&nodes);
    read_by_group(&nodes);
    assert!(nodes.run("topic move-storage t", "").contains("is kept by cold"));
    assert!(nodes.run(&format!("topic move-storage {GROUPS}"), "").contains("is kept by segment"));
}

#[test]
fn an_engine_that_cannot_compact_is_refused_for_internal_topics() {
    let mut nodes = Nodes::new(1);
    let library = nodes.compile(&["-DVERSION=1"]);
    nodes.configure("storage.internal_engine = 'cold'", Some((&library, "")));
    nodes.start(1);
    nodes.wait("the broker ends", || !nodes.is_running(1));
    assert!(
        nodes.log(1).contains("which cannot replace segments, but internal topics are compacted"),
        "{}",
        nodes.log(1)
    );
}

#[test]
fn groups_and_compacted_topics_leave_a_plugin() {
    for keys_of_plugin in ["", ISOLATED] {
        let mut nodes = start("storage.engine = 'cold'\nstorage.internal_engine = 'cold'", keys_of_plugin);
        create_compacted(&nodes);
        assert_eq!(read_by_group(&nodes), 5);
        for topic in ["t", GROUPS] {
            for engine in ["segment", "cold", "segment"] {
                let said = nodes.run(&format!("topic move-storage {topic} {engine} --without-shadow"), "");
                assert!(said.contains(&format!("is served by {engine}")), "{said}");
                compact_twice(&nodes, topic);
                assert_eq!(records(&nodes), "b=1\na=2\n", "{topic} in {engine}");
            }
            nodes.run(&format!("topic move-storage {topic} --confirm"), "");
        }
        // A new copy would hide these failures.
        for failure in ["has not replaced its segments", "lists no sealed segment", "returns other bytes"] {
            assert!(!nodes.log(1).contains(failure), "{}", nodes.log(1));
        }
        assert!(nodes.process(1).terminate(TIMEOUT).is_some(), "it stops");
        nodes.configure(FEW_PARTITIONS, None);
        nodes.start_all();
        nodes.run("produce t --key-separator :", "c:1\n");
        assert_eq!(read_by_group(&nodes), 1);
        assert_eq!(records(&nodes), "b=1\na=2\nc=1\n");
    }
}

#[test]
fn a_shadow_gets_the_replacements_of_a_compacted_topic() {
    let nodes = start("", "shadow_only = true");
    create_compacted(&nodes);
    let report = || {
        let report: Value = serde_json::from_str(&nodes.run("topic shadow t --json", "")).expect("JSON");
        report["brokers"][0]["report"].clone()
    };
    let wait_until_compared_beyond = |bytes: u64| {
        nodes.wait("the shadow is compared", || {
            let report = report();
            report["phases"]["equal"] == 1
                && report["offsets_left"] == 0
                && report["compared_bytes"].as_u64() > Some(bytes)
        });
        report()["compared_bytes"].as_u64().expect("a number")
    };
    nodes.run("topic shadow t cold", "");
    let compared = wait_until_compared_beyond(0);
    compact_twice(&nodes, "t");
    // No record was added, so these bytes are those of the replaced segments.
    let compared = wait_until_compared_beyond(compared);
    nodes.run("topic shadow t --kill", "");
    nodes.run("produce t --key-separator :", "c:1\n");
    let compared = wait_until_compared_beyond(compared);
    // The killed process may have got the former record. Only the new process gets this one.
    nodes.run("produce t --key-separator :", "e:1\n");
    wait_until_compared_beyond(compared);
    nodes.wait("the shadow is equal", || nodes.run("topic shadow t", "").contains("No differences"));
}

#[test]
fn a_shadow_that_cannot_replace_segments_fails_at_the_first_compaction() {
    let mut nodes = Nodes::new(1);
    let library = nodes.compile(&["-DVERSION=1"]);
    nodes.configure("", Some((&library, "shadow_only = true")));
    nodes.start_all();
    create_compacted(&nodes);
    nodes.run("topic shadow t cold", "");
    nodes.wait("the shadow is equal", || nodes.run("topic shadow t", "").contains("No differences"));
    compact_twice(&nodes, "t");
    nodes.wait("the shadow fails", || nodes.log(1).contains("it cannot replace segments, which compaction needs"));
    assert_eq!(records(&nodes), "b=1\na=2\n");
}

#[test]
fn groups_continue_without_their_offsets_if_the_plugin_is_gone() {
    let mut nodes = start("storage.internal_engine = 'cold'", "");
    create_compacted(&nodes);
    assert_eq!(read_by_group(&nodes), 5);
    assert!(nodes.process(1).terminate(TIMEOUT).is_some(), "it stops");
    nodes.configure(FEW_PARTITIONS, None);
    nodes.start(1);
    nodes.wait("the list says that it is incomplete", || {
        let said = nodes.command("group list").run().err;
        said.contains("is offline in 2 of its partitions") && !said.contains("There are no groups")
    });

    nodes.run(&format!("topic configure {GROUPS} chronik.storage.move=cold,segment"), "");
    nodes.run(&format!("topic configure {GROUPS} chronik.storage=segment"), "");
    assert!(nodes.process(1).terminate(TIMEOUT).is_some(), "it stops");
    nodes.start_with(1, &["--serve-copy", GROUPS]);
    nodes.wait("the move ends", || nodes.try_run(&format!("topic move-storage {GROUPS} --confirm"), "").is_ok());
    assert_eq!(read_by_group(&nodes), 5);
    assert_eq!(read_by_group(&nodes), 0);
}

#[test]
fn the_wrong_end_of_a_move_back_names_the_right_one() {
    let nodes = start("", "");
    create_compacted(&nodes);
    for engine in ["cold", "segment"] {
        nodes.run(&format!("topic move-storage t {engine} --without-shadow"), "");
    }
    let refusal = nodes.try_run("topic move-storage t --confirm", "").expect_err("that would delete the serving log");
    assert!(refusal.contains("To keep it there: chronik topic move-storage t --cancel"), "{refusal}");
}

#[test]
fn a_check_of_a_rule_that_does_not_exist_fails() {
    for rule in ["zz", "K08", "u01"] {
        let ran = program().args(["plugin", "check", "--rule", rule]).arg(segment_plugin()).run();
        ran.exits(2).fails_with("selects no rule");
    }
}

#[test]
fn a_rule_that_does_not_exist_is_a_warning_beside_one_that_exists() {
    let mut check = program();
    check.args(["plugin", "check", "--no-bench", "--rule", "zz", "--rule", "g01"]).arg(segment_plugin());
    let ran = check.run().ok();
    assert!(ran.out.contains("g01 ") && ran.err.contains("warning: --rule zz selects no rule"), "{ran:?}");
}
