//! Records, segments and metadata that are damaged or missing on the disks of real nodes.

mod cursors;
mod elections;
mod grown;
mod only_copies;
mod reassignments;
mod rebuilding;
mod removed;
mod small_files;

use crate::executable::TIMEOUT;
use crate::isolation::nodes::{ISOLATED, Nodes};
use crate::producer::{Producer, Protocol, all_ended, committed};
use chronik_core::problems::Kind;
use serde_json::{Value, json};
use std::fs;
use std::io::BufRead;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The header of each frame begins with this, whether it is in a table or before its batch.
const FRAME_MAGIC: &[u8] = b"cRn";
const NO_SCRUB: &str = "storage.scrub_bytes_per_second = 0";

/// Ten records fill a segment.
fn records(numbers: Range<usize>) -> String {
    numbers.map(|number| format!("record-{number:02}{}\n", "x".repeat(100_000))).collect()
}

/// Writes a batch for each record.
pub fn write(nodes: &Nodes, numbers: Range<usize>) {
    numbers.for_each(|it| _ = nodes.run(&format!("produce t --record-key {it}"), &records(it..it + 1)));
}

fn healthy(nodes: &Nodes) {
    nodes.run("cluster health --wait 60s", "");
}

/// Nodes with 25 records in the topic `t`.
fn filled(count: usize, keys: &str, config: &str) -> Nodes {
    let mut nodes = Nodes::new(count);
    let library = config.ends_with("cold").then(|| nodes.compile(&["-DVERSION=1"]));
    nodes.configure(keys, library.as_deref().map(|library| (library, ISOLATED)));
    nodes.start_all();
    nodes.run(&format!("topic create t --partitions 1 --config {config}"), "");
    write(&nodes, 0..25);
    healthy(&nodes);
    nodes
}

fn in_segments(count: usize) -> Nodes {
    filled(count, NO_SCRUB, "segment.bytes=1048576")
}

/// The file with this text, and its position there.
pub fn find(path: &Path, text: &str) -> Option<(PathBuf, usize)> {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flatten().find_map(|entry| find(&entry.path(), text));
    }
    let bytes = path.extension().filter(|it| *it == "log").and_then(|_| fs::read(path).ok())?;
    // A search in windows takes seconds without optimisation.
    let (mut rest, text) = (&bytes[..], text.as_bytes());
    while !rest.starts_with(&text[1..]) {
        rest.skip_until(text[0]).ok().filter(|count| *count > 0)?;
    }
    Some((path.to_owned(), bytes.len() - rest.len() - 1))
}

pub fn position_of(nodes: &Nodes, node: usize, record: usize) -> (PathBuf, usize) {
    find(&nodes.path(node, "data"), &format!("record-{record:02}")).expect("the node has the record")
}

/// A byte in the header of a record's frame, after its magic and checksum. The record must be in the first segment.
fn in_header(nodes: &Nodes, node: usize, record: usize) -> (PathBuf, usize) {
    let path = position_of(nodes, node, record).0;
    let bytes = fs::read(&path).expect("it exists");
    let mut headers = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(FRAME_MAGIC));
    (path, headers.nth(record).expect("each record has a frame") + 8)
}

pub fn spoil((path, at): (PathBuf, usize)) {
    let wrong = fs::read(&path).expect("it exists")[at] ^ 1;
    fs::File::options()
        .write(true)
        .open(path)
        .and_then(|file| file.write_all_at(&[wrong], at as u64))
        .expect("written");
}

fn shorten((path, at): (PathBuf, usize)) {
    fs::File::options().write(true).open(path).and_then(|file| file.set_len(at as u64)).expect("shortened");
}

/// Changes the files while all nodes are stopped, so that no copy is in memory.
fn while_stopped(nodes: &mut Nodes, change: impl FnOnce(&Nodes)) {
    nodes.ids().for_each(|node| nodes.process(node).signal(rustix::process::Signal::TERM));
    nodes.wait("all nodes have stopped", || nodes.ids().all(|node| nodes.process(node).has_ended()));
    change(nodes);
    nodes.start_all();
}

/// The ranges that each node has found.
fn scrub(nodes: &Nodes) -> Value {
    let report: Vec<Value> = serde_json::from_str(&nodes.run("cluster scrub --json", "")).expect("JSON");
    let found = |node: &Value| {
        Vec::from_iter(node["found"].as_array().expect("a list").iter().map(|it| it["offsets"][0].clone()))
    };
    report.iter().map(found).collect()
}

fn assert_repaired(nodes: &Nodes) {
    assert!(nodes.records("t") == records(0..25));
    healthy(nodes);
    assert_eq!(scrub(nodes), json!([[], [], []]));
    nodes.ids().for_each(|node| (0..25).step_by(2).for_each(|record| _ = position_of(nodes, node, record)));
}

#[test]
fn three_replicas_that_are_damaged_in_one_segment_repair_each_other() {
    let mut nodes = in_segments(3);
    // A sealed segment, and the one that is written.
    for first in [2, 20] {
        while_stopped(&mut nodes, |nodes| {
            nodes.ids().for_each(|node| spoil(position_of(nodes, node, first + 2 * (node - 1))))
        });
        assert!(nodes.records("t") == records(0..25));
        scrub(&nodes);
        assert_repaired(&nodes);
    }
}

#[test]
fn replicas_are_removed_only_after_the_leader_is_intact() {
    let mut nodes = filled(3, NO_SCRUB, "segment.bytes=1048576 --config min.insync.replicas=1");
    while_stopped(&mut nodes, |nodes| nodes.ids().for_each(|node| spoil(position_of(nodes, node, 2 * node))));
    healthy(&nodes);
    nodes.run("topic replicas t 1 --reduce", "");
    assert!(nodes.records("t") == records(0..25));
}

fn compacted() -> Nodes {
    let nodes = filled(3, NO_SCRUB, "cleanup.policy=compact");
    nodes.run("topic compact t", "");
    nodes.ids().for_each(|node| nodes.wait_for_log(node, "upto=25"));
    nodes
}

#[test]
fn a_compacted_log_takes_other_batches_only_instead_of_giving_them_up() {
    let mut nodes = compacted();
    while_stopped(&mut nodes, |nodes| {
        for node in nodes.ids() {
            // The header of the frame has the checksum that could prove a batch identical.
            spoil(in_header(nodes, node, node + 2));
        }
    });
    assert!(nodes.try_run("cluster scrub t", "").is_err_and(|why| why.contains("--give-up")));
    assert!(nodes.try_run("topic replicas t 2 --reduce", "").is_err_and(|why| why.contains("no replica was removed")));
    // Once node 1 is intact, both others can be filled from it. If they begin together, one must wait for the other.
    if let Err(why) = nodes.try_run("cluster scrub t --give-up", "") {
        assert!(why.contains("too few replicas would be in sync meanwhile. Wait until all are in sync"), "{why}");
        nodes.wait("the other replica is filled", || nodes.try_run("cluster scrub t", "").is_ok());
    }
    assert_repaired(&nodes);
}

#[test]
fn a_compacted_log_takes_identical_batches() {
    let mut nodes = compacted();
    while_stopped(&mut nodes, |nodes| nodes.ids().for_each(|node| spoil(position_of(nodes, node, 2 * node))));
    scrub(&nodes);
    assert_repaired(&nodes);
}

#[tokio::test]
async fn a_leader_that_cannot_repair_itself_hands_over_and_stays_in_sync() {
    let mut nodes = filled(3, NO_SCRUB, "chronik.storage=cold");
    let leader = nodes.settled("t").await;
    let absent = if leader == 3 { 2 } else { 3 };
    assert!(nodes.process(absent).terminate(TIMEOUT).is_some());
    spoil(position_of(&nodes, leader, 4));
    assert!(nodes.records("t") == records(0..25));
    write(&nodes, 25..26);
    let before = nodes.partition(1, "t").await;
    assert_eq!((before.leader_id as usize, before.isr_nodes.len()), (6 - leader - absent, 2));
    // Leadership returns to preferred replicas every ten seconds.
    tokio::time::sleep(Duration::from_secs(12)).await;
    assert_eq!(nodes.partition(1, "t").await.leader_epoch, before.leader_epoch);
    nodes.start(absent);
    healthy(&nodes);
    assert_eq!(scrub(&nodes), json!([[], [], []]));
}

#[test]
fn groups_are_available_as_soon_as_their_damaged_records_are_given_up() {
    let mut nodes = filled(1, "groups.offsets_partitions = 1", "segment.bytes=1048576");
    for group in ["lost-group", "kept-group"] {
        nodes.run(&format!("consume t --group {group} --from-beginning -n 1"), "");
    }
    while_stopped(&mut nodes, |nodes| spoil(find(&nodes.path(1, "data"), "lost-group").expect("its record")));
    nodes.wait_for_log(1, "again_in_ms=16000");
    nodes.run("cluster scrub __consumer_offsets --give-up", "");
    let began = Instant::now();
    nodes.run("group describe kept-group", "");
    assert!(began.elapsed() < Duration::from_secs(8), "the coordinator has waited for its next retry");
}

#[test]
fn missing_segments_are_copied_from_other_replicas() {
    let mut nodes = in_segments(3);
    while_stopped(&mut nodes, |nodes| {
        for (node, record) in [(1, 0), (2, 15), (3, 0)] {
            fs::remove_file(position_of(nodes, node, record).0).expect("removed");
        }
    });
    scrub(&nodes);
    assert_repaired(&nodes);
    fs::remove_file(position_of(&nodes, 2, 0).0).expect("removed");
    scrub(&nodes);
    assert_repaired(&nodes);
}

#[test]
fn a_shortened_segment_keeps_its_only_copies() {
    let mut nodes = in_segments(3);
    while_stopped(&mut nodes, |nodes| {
        shorten(position_of(nodes, 1, 8));
        fs::write(position_of(nodes, 2, 15).0, "").expect("emptied");
        [2, 3].into_iter().for_each(|node| spoil(position_of(nodes, node, 2)));
    });
    assert!(nodes.records("t") == records(0..25));
    scrub(&nodes);
    assert_repaired(&nodes);
}

#[test]
fn a_log_with_a_damaged_end_keeps_its_only_copies() {
    let mut nodes = in_segments(3);
    let removal: fn((PathBuf, usize)) = |(path, _)| fs::remove_file(path).expect("removed");
    for (change, record) in [(removal, 20), (shorten, 23), (shorten, 20)] {
        while_stopped(&mut nodes, |nodes| {
            change(position_of(nodes, 2, record));
            [1, 3].into_iter().for_each(|node| spoil(position_of(nodes, node, 2)));
        });
        nodes.wait("all are repaired", || nodes.try_run("cluster scrub", "").is_ok());
        assert_repaired(&nodes);
    }
}

#[tokio::test]
async fn giving_up_the_end_of_an_only_copy_keeps_its_offsets_and_its_aborted_transactions() {
    let mut nodes = Nodes::new(1);
    nodes.configure("", None);
    nodes.start_all();
    nodes.run("topic create t", "");
    let mut producer = Producer::of(nodes.client(1).await, Protocol::V1).await;
    producer.write("t", &["aborted"]).await;
    write(&nodes, 1..3);
    producer.end(false).await;
    all_ended(&mut nodes.client(1).await, "t", 4).await;
    while_stopped(&mut nodes, |nodes| shorten(position_of(nodes, 1, 2)));
    nodes.wait_for_log(1, "`--serve-copy t` gives it up");
    assert!(nodes.process(1).terminate(TIMEOUT).is_some());
    nodes.start_with(1, &["--serve-copy", "t"]);
    nodes.shows(1, Kind::RecordsLost, "`chronik cluster scrub`");
    while_stopped(&mut nodes, |_| {});
    let problem = nodes.shows(1, Kind::RecordsLost, "`chronik cluster scrub`");
    assert!(problem["what"].to_string().contains("lost: offsets 2 to 3"), "{problem}");
    nodes.run("cluster scrub", "");
    healthy(&nodes);
    let (end, aborted, _) = committed(&mut nodes.client(1).await, "t").await;
    write(&nodes, 4..5);
    assert_eq!((end, aborted), (4, vec![0]));
    assert!(nodes.run("consume t -o 1 -e", "") == records(1..2) + &records(4..5));
}

#[tokio::test]
async fn a_log_that_writes_need_is_filled_again_after_the_advised_change() {
    let nodes = filled(3, NO_SCRUB, "min.insync.replicas=3 --config chronik.storage=cold");
    spoil(position_of(&nodes, nodes.settled("t").await, 4));
    assert!(nodes.try_run("cluster scrub t", "").is_err_and(|why| why.contains("lower min.insync.replicas")));
    nodes.run("topic configure t min.insync.replicas=2", "");
    assert_repaired(&nodes);
}

#[test]
fn the_background_check_repairs_records_that_no_client_reads() {
    let nodes = filled(3, "storage.scrub_interval_ms = 1000", "segment.bytes=1048576");
    spoil(position_of(&nodes, 2, 4));
    nodes.wait_for_log(2, "a damaged segment was repaired");
    assert_repaired(&nodes);
}

#[test]
fn the_log_of_a_plugin_is_filled_again() {
    let nodes = filled(3, NO_SCRUB, "chronik.storage=cold");
    spoil(position_of(&nodes, 2, 4));
    assert_eq!(scrub(&nodes), json!([[], [[4, 4]], []]));
    assert_repaired(&nodes);
}

#[test]
fn records_without_an_intact_copy_are_named_until_they_are_given_up() {
    for count in [1, 3] {
        let mut nodes = in_segments(count);
        while_stopped(&mut nodes, |nodes| nodes.ids().for_each(|node| spoil(position_of(nodes, node, 4))));
        let why = nodes.try_run("cluster scrub t", "").expect_err("damage is left");
        assert!(why.contains("chronik cluster scrub t --give-up"), "{why}");
        let problem = format!("Records of t-0 are damaged or missing on node {count}: offset");
        nodes.wait(&problem, || nodes.status(1).contains(&problem));
        assert!(nodes.try_run("cluster health", "").is_err());
        write(&nodes, 25..26);
        assert!(nodes.run("consume t -o 5 -e", "") == records(5..26));
        nodes.shows(1, Kind::RecordsDamaged, "chronik cluster scrub t --give-up");
        nodes.run("cluster scrub t --give-up", "");
        nodes.ends(Kind::RecordsDamaged);
        while_stopped(&mut nodes, |_| {});
        assert!(nodes.records("t") == records(0..4) + &records(5..26));
        assert_eq!(scrub(&nodes), json!(vec![json!([]); count]));
    }
}

#[test]
fn an_only_copy_without_its_first_segment_serves_the_rest_and_names_the_gap() {
    let mut nodes = in_segments(1);
    nodes.run("topic delete-records t --partition 0 --before-offset 5", "");
    let files = [0, 10].map(|first| (position_of(&nodes, 1, first + 9).0, nodes.path(1, &format!("kept-{first}"))));
    while_stopped(&mut nodes, |_| {
        for (file, kept) in &files {
            fs::rename(file, kept).and_then(|()| fs::remove_file(file.with_extension("index"))).expect("moved");
        }
    });
    // The segments return one at a time.
    for ((file, kept), start) in files.iter().zip([10, 20]).rev() {
        nodes.wait("the gap is named", || nodes.status(1).contains(&format!("on node 1: offsets 5 to {}", start - 1)));
        assert!(nodes.records("t") == records(start..25));
        while_stopped(&mut nodes, |_| fs::rename(kept, file).expect("moved"));
    }
    assert!(nodes.records("t") == records(5..25));
}

#[test]
#[cfg(target_os = "linux")]
fn followers_that_wait_at_damage_cause_few_reads_until_it_is_given_up() {
    let mut nodes = in_segments(3);
    [2, 3, 1].into_iter().for_each(|node| assert!(nodes.process(node).terminate(TIMEOUT).is_some()));
    spoil(position_of(&nodes, 1, 4));
    [2, 3].into_iter().for_each(|node| fs::remove_dir_all(nodes.path(node, "data/logs")).expect("removed"));
    nodes.start_all();
    nodes.wait_for_log(1, "No replica has a usable copy");
    let before = nodes.process(1).read_bytes();
    std::thread::sleep(std::time::Duration::from_secs(6));
    assert!(nodes.process(1).read_bytes() - before < 100 << 20);
    nodes.run("cluster scrub t --give-up", "");
    healthy(&nodes);
    assert!(nodes.records("t") == records(0..4) + &records(5..25));
}

#[tokio::test]
async fn a_damaged_leader_hands_over_to_fill_a_new_disk() {
    let mut nodes = filled(3, NO_SCRUB, "chronik.storage=cold");
    let leader = nodes.settled("t").await;
    let follower = if leader == 3 { 2 } else { 3 };
    assert!(nodes.process(follower).terminate(TIMEOUT).is_some());
    fs::remove_dir_all(nodes.path(follower, "data/plugins")).expect("removed");
    spoil(position_of(&nodes, leader, 4));
    nodes.start(follower);
    assert_repaired(&nodes);
}

#[test]
fn a_damaged_metadata_log_names_its_remedy_and_old_logs_prevent_a_new_cluster() {
    let mut nodes = in_segments(3);
    let stop = |nodes: &Nodes, node| assert!(nodes.process(node).terminate(TIMEOUT).is_some());
    stop(&nodes, 3);
    spoil(find(&nodes.path(3, "data/metadata"), "segment.bytes").expect("the record of the topic"));
    nodes.start(3);
    nodes.wait_for_log(3, "move the folder `metadata` out of the data directory of this node only");
    stop(&nodes, 3);
    fs::remove_dir_all(nodes.path(3, "data/metadata")).expect("removed");
    nodes.start(3);
    assert_repaired(&nodes);

    for node in nodes.ids() {
        nodes.process(node).kill();
        fs::remove_dir_all(nodes.path(node, "data/metadata")).expect("removed");
    }
    nodes.ids().for_each(|node| nodes.start(node));
    nodes.wait("a node refuses", || nodes.ids().any(|node| nodes.log(node).contains("would create an empty cluster")));
}

#[test]
fn the_last_electable_replica_does_not_lead_without_its_log() {
    let mut nodes = filled(3, NO_SCRUB, "min.insync.replicas=1");
    let stop = |nodes: &Nodes, node| assert!(nodes.process(node).terminate(TIMEOUT).is_some());
    [1, 2, 3].into_iter().for_each(|node| stop(&nodes, node));
    [2, 3].into_iter().for_each(|node| fs::remove_dir_all(nodes.path(node, "data/logs")).expect("removed"));
    nodes.start_all();
    nodes.wait("the partition is offline", || nodes.status(1).contains("logs have failed on node"));
    let empty = if nodes.status(1).contains("failed on node 2") { 3 } else { 2 };
    stop(&nodes, empty);
    nodes.run("topic configure t unclean.leader.election.enable=true", "");
    assert!(nodes.records("t") == records(0..25));
    nodes.start(empty);
    assert_repaired(&nodes);
}

#[test]
fn records_that_may_be_intact_behind_read_errors_are_not_given_up() {
    for count in [1, 3] {
        let mut nodes = in_segments(count);
        while_stopped(&mut nodes, |nodes| (2..=count).for_each(|node| spoil(position_of(nodes, node, 4))));
        healthy(&nodes);
        // A link to itself cannot be opened.
        let (file, kept) = (position_of(&nodes, 1, 4).0, nodes.path(1, "kept"));
        fs::rename(&file, &kept).and_then(|()| std::os::unix::fs::symlink(&file, &file)).expect("replaced");
        let why = nodes.try_run("cluster scrub t --give-up", "").expect_err("refused");
        assert!(why.contains("returns errors for reads"), "{why}");
        assert!(nodes.ids().all(|node| !nodes.log(node).contains("were given up")));
        fs::rename(kept, file).expect("moved");
        assert!(nodes.records("t") == records(0..25));
    }
}
