//! `chronik bench cluster` with real nodes. These tests check what it reports and leaves behind, not its speed.

use crate::changing_transports::bench;
use chronik_e2e::dev::Dev;
use chronik_e2e::http::request;
use serde_json::{Value, json};

/// The report of one short round.
fn report(words: &[&str]) -> Value {
    let common = ["cluster", "--quick", "--rounds", "1", "--seconds", "2", "--partitions", "6", "--json", "-"];
    let output = bench(&[&common, words].concat()).output().expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("it is one JSON document")
}

/// The median of the first side.
fn figure(case: &Value, name: &str) -> f64 {
    figure_of(case, 0, name)
}

fn figure_of(case: &Value, side: usize, name: &str) -> f64 {
    let figures = case["candidates"][side]["figures"].as_array().expect("a list");
    let found = figures.iter().find(|figure| figure["name"] == name);
    found.and_then(|figure| figure["median"].as_f64()).unwrap_or_else(|| panic!("no figure {name} in {case}"))
}

#[test]
#[ignore = "run by tests/run"]
fn each_size_of_batches_and_the_backlog_are_written_and_read() {
    let report = report(&["--batch-kib", "1,64", "--unacknowledged", "1024", "--catch-up"]);
    let cases = report["cases"].as_array().expect("a list");
    let names: Vec<_> = cases.iter().map(|case| &case["name"]).collect();
    assert_eq!(names, ["6 partitions, 1 KiB", "6 partitions, 64 KiB", "6 partitions with a backlog"]);
    // Each producer sends at least its window.
    assert!(figure(&cases[0], "checked") >= 1024.0 && figure(&cases[1], "checked") >= 16.0, "{report}");
    assert!(figure(&cases[2], "catch-up") > 0.0, "{report}");
    assert_eq!(report["decision"]["sweep"]["values"], json!(["1", "64"]));
}

#[test]
#[ignore = "run by tests/run"]
fn compressed_batches_are_read_from_volumes_that_are_left_empty() {
    let volumes = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let created = std::time::SystemTime::now();
    let named = volumes.each_ref().map(|volume| volume.path().to_str().expect("words")).join(",");
    let batches = ["--batch-kib", "64", "--unacknowledged", "1024", "--compression", "lz4,zstd"];
    let report = report(&[&batches[..], &["--default-segments", "--volumes", &named]].concat());
    let cases = report["cases"].as_array().expect("a list");
    let names: Vec<_> = cases.iter().map(|case| &case["name"]).collect();
    assert_eq!(names, ["6 partitions, 64 KiB, lz4", "6 partitions, 64 KiB, zstd"]);
    for case in cases {
        assert!(figure(case, "checked") >= 16.0, "{case}");
        assert!(figure(case, "throughput after compression") <= figure(case, "throughput") / 2.0, "{case}");
    }
    for volume in &volumes {
        assert_eq!(volume.path().read_dir().expect("it stays").count(), 0);
        assert!(volume.path().metadata().and_then(|it| it.modified()).ok() > Some(created), "it was not used");
    }
}

#[test]
#[ignore = "run by tests/run"]
fn a_model_sees_the_syncs_and_each_serial_task() {
    let report = report(&["--batch-kib", "1", "--model-cores", "4"]);
    let case = &report["cases"][0];
    assert!(figure(case, "a node's syncs at the same time") > 0.0, "{case}");
    for task in ["the journal", "a lane's receiver", "a lane's sender"] {
        assert!(figure(case, &format!("limit of {task}")) > 1.0, "{case}");
    }
}

/// The case has a candidate that uses the link, and then one that uses the store. A GiB is free.
fn check_costs(case: &Value) {
    let both = |name| [0, 1].map(|side| figure_of(case, side, name));
    let [over_link, via_store] = both("bytes between racks");
    assert!(over_link > 100.0 && via_store < over_link / 2.0, "{case}");
    for name in ["writes and listings of the store", "reads of the store", "cost of replication"] {
        let [over_link, via_store] = both(name);
        assert!(over_link == 0.0 && via_store > 0.0, "{name}: {case}");
    }
}

#[test]
#[ignore = "run by tests/run"]
fn the_store_is_compared_with_the_link_at_the_given_prices() {
    let both = ["--layers", "tcp,tcp+store", "--store-delay", "20ms", "--price-gib", "0"];
    let of_cluster = report(&[&both[..], &["--batch-kib", "64", "--unacknowledged", "1024"]].concat());
    check_costs(&of_cluster["cases"][0]);

    let words = ["transports", "--quick", "--seconds", "2", "--cases", "produce", "--json", "-"];
    let output = bench(&[&words[..], &both].concat()).output().expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let of_transports: Value = serde_json::from_slice(&output.stdout).expect("it is one JSON document");
    check_costs(&of_transports["cases"][0]);
}

#[test]
#[ignore = "run by tests/run"]
fn a_running_cluster_gets_the_planned_records_and_loses_the_topic_in_the_end() {
    let cluster = chronik_e2e::cluster::Cluster::start(3, &[]);
    let against = format!("other={}", cluster.bootstrap());
    let report = report(&["--against", &against, "--rates", "50", "--rate-max", "50", "--p99-max", "30000"]);
    // A warm-up of 1 s, and the span.
    assert_eq!(figure(&report["cases"][1], "checked"), 150.0);
    let topics = chronik_e2e::client::chronik(&cluster.bootstrap(), &["topic", "list"], "");
    assert!(!topics.contains("bench-cluster"), "{topics}");
}

#[test]
#[ignore = "run by tests/run"]
fn a_new_topic_that_loses_a_leader_is_replaced() {
    let dev = Dev::start(&["--faults"]);
    let node = dev.nodes()[0];
    request(node, "POST /faults", &json!({"api": "Produce", "error": "NOT_LEADER_OR_FOLLOWER", "times": 1}));
    let against = format!("other={node}");
    let rates = ["--rates", "50", "--rate-max", "50", "--p99-max", "30000"];
    let report = report(&[&["--against", &against, "--warm-up-max", "0"][..], &rates].concat());
    assert_eq!(figure(&report["cases"][1], "checked"), 150.0);
    assert_eq!(request(node, "GET /faults", &Value::Null)[0]["hits"], 1);
}

#[test]
#[ignore = "run by tests/run"]
fn an_unknown_engine_is_refused_before_a_running_cluster_is_warmed() {
    let cluster = chronik_e2e::cluster::Cluster::start(3, &[]);
    let against = format!("other={}", cluster.bootstrap());
    let output = bench(&["cluster", "--quick", "--against", &against, "--engines", "rocks"]).output().expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.starts_with("chronik-bench: the broker ended at once"), "{said}");
}
