//! Disks, logs and files of one node.

use super::*;
use crate::broker::{batch, sealed};
use crate::isolation::nodes::ISOLATED;
use crate::repairs::{position_of, spoil, write};
use bytes::Bytes;
use chronik_core::batch::Attributes;
use chronik_replicas::engines::state_files::SCRUB;
use rustix::process::Signal;
use std::path::PathBuf;

/// Adds the plug-in `cold` to the configuration files.
fn add_plugin(nodes: &Nodes, keys: &str) {
    let library = nodes.compile(&["-DVERSION=1"]);
    for path in nodes.ids().map(|node| nodes.path(node, "chronik.toml")) {
        let before = fs::read_to_string(&path).expect("it was written");
        fs::write(path, format!("{before}[[storage.plugins]]\nname = 'cold'\npath = {library:?}\n{keys}\n"))
            .expect("written");
    }
}

#[test]
fn a_disk_that_fills_is_named_until_it_is_enlarged() {
    const GIB: u64 = 1 << 30;
    let mut nodes = Nodes::pair("storage.engine = 'cold'");
    add_plugin(&nodes, "");
    nodes.start_first();
    nodes.join(OTHER);
    let set_disk =
        |total: u64, free: u64| fs::write(nodes.path(1, "device"), format!("{total} {free}")).expect("written");
    fs::write(nodes.path(OTHER, "device"), format!("{GIB} {GIB}")).expect("written");
    set_disk(100 * GIB, 9 * GIB);
    nodes.shows(OTHER, Kind::DiskNearlyFull, "enlarge the disk");
    set_disk(100 * GIB, 0);
    nodes.shows(OTHER, Kind::DiskFull, "enlarge the disk");
    set_disk(200 * GIB, 100 * GIB);
    nodes.ends(Kind::DiskFull);
    nodes.ends(Kind::DiskNearlyFull);
}

#[test]
fn a_missing_plugin_is_named_until_it_is_configured() {
    let mut nodes = Nodes::pair("");
    let file = nodes.path(1, "chronik.toml");
    let without_plugin = fs::read(&file).expect("it was written");
    add_plugin(&nodes, ISOLATED);
    let with_plugin = fs::read(&file).expect("it was written");
    nodes.start_first();
    nodes.run("topic create p --config chronik.storage=cold", "");
    nodes.run("produce p", "kept\n");
    fs::write(&file, without_plugin).expect("written");
    nodes.restart(1, &[]);
    nodes.join(OTHER);
    nodes.shows(OTHER, Kind::LogsFailed, "a reload is enough");
    nodes.agree();
    fs::write(&file, with_plugin).expect("written");
    nodes.process(1).signal(Signal::HUP);
    nodes.ends(Kind::LogsFailed);
    assert_eq!(nodes.records("p"), "kept\n");
}

/// The directory of the only log of a topic.
fn only_log(nodes: &Nodes) -> PathBuf {
    let paths = fs::read_dir(nodes.path(1, "data/logs")).expect("it exists").flatten().map(|entry| entry.path());
    let has_record = |log: &PathBuf| {
        let mut files = fs::read_dir(log).into_iter().flatten().flatten();
        files.any(|file| String::from_utf8_lossy(&fs::read(file.path()).unwrap_or_default()).contains("a record"))
    };
    paths.into_iter().find(has_record).expect("a log has the record")
}

#[test]
fn a_log_of_another_cluster_is_named_until_it_is_deleted() {
    let foreign = Nodes::first_of_pair("");
    foreign.run("produce t", "a record\n");
    foreign.stop(1);
    let log = only_log(&foreign);
    let id = log.file_name().expect("a name").to_string_lossy().into_owned();

    let mut nodes = Nodes::first_of_pair("");
    nodes.stop(1);
    fs::rename(&log, nodes.path(1, "data/logs").join(&id)).expect("moved");
    nodes.join(1);
    nodes.join(OTHER);
    let problem = nodes.shows(OTHER, Kind::StrayLogs, "start the node with --delete-log ID");
    assert!(problem["what"].to_string().contains(&id), "{problem}");
    nodes.restart(1, &["--delete-log", &id]);
    nodes.ends(Kind::StrayLogs);
}

#[test]
fn a_damaged_file_is_named_until_the_records_are_checked() {
    let mut nodes = Nodes::first_of_pair("");
    nodes.run("produce t", "a record\n");
    nodes.stop(1);
    fs::write(nodes.path(1, "data").join(SCRUB), "").expect("emptied");
    nodes.join(1);
    nodes.join(OTHER);
    let problem = nodes.shows(OTHER, Kind::FileDamaged, "The node has written it again.");
    assert_eq!(problem["command"], "chronik cluster scrub");
    nodes.run("cluster scrub", "");
    nodes.ends(Kind::FileDamaged);
}

#[test]
fn a_failing_move_is_named_until_its_cause_is_removed() {
    let mut nodes = Nodes::pair("storage.scrub_bytes_per_second = 0");
    add_plugin(&nodes, ISOLATED);
    nodes.start_first();
    nodes.run("topic create t --config chronik.storage=cold", "");
    write(&nodes, 0..25);
    nodes.join(OTHER);
    // The log is rebuilt in the built-in engine, and then cannot move back.
    spoil(position_of(&nodes, 1, 4));
    fs::write(nodes.path(1, "opens-nothing"), "").expect("written");
    nodes.run("cluster scrub t --give-up", "");
    nodes.shows(OTHER, Kind::MaintenanceFails, "Remove the cause");
    fs::remove_file(nodes.path(1, "opens-nothing")).expect("removed");
    nodes.ends(Kind::MaintenanceFails);
}

#[tokio::test]
async fn a_batch_that_blocks_compaction_is_named_until_it_is_deleted() {
    const GZIP: i16 = 1;
    let mut nodes = Nodes::first_of_pair("");
    let mut client = nodes.client(1).await;
    client.create_topic("t", 1, &[("chronik.validation", "header")]).await;
    let mut unreadable = batch(&["value"]);
    unreadable.header.attributes = Attributes(GZIP);
    unreadable.records = Bytes::from(vec![7; unreadable.records.len()]);
    assert_eq!(client.produce("t", -1, sealed(unreadable)).await.error_code, 0);
    // A compacted topic would have refused the batch.
    nodes.run("topic configure t cleanup.policy=compact", "");
    nodes.run("topic compact t", "");
    nodes.join(OTHER);
    nodes.shows(OTHER, Kind::CompactionBlocked, "Set cleanup.policy=compact,delete");
    nodes.run("topic configure t cleanup.policy=compact,delete", "");
    nodes.run("topic delete-records t --partition 0 --before-offset 1", "");
    nodes.ends(Kind::CompactionBlocked);
}
