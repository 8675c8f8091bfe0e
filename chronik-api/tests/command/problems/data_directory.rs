//! A data directory that fails, is missing, is an older copy, or has a second name.

use super::disks::{column, parsed, with_configuration};
use super::*;
use crate::executable::Run;
use serde_json::json;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

const TEST_FILE: &str = "data/test-write";
const TESTS_OFTEN: &str = "storage.disk_timeout_ms = 1000";

fn list_disks(nodes: &Nodes, names: &[&str]) -> Vec<String> {
    let disks = Vec::from_iter(names.iter().map(|name| nodes.path(1, name).display().to_string()));
    nodes.edit(1, "kafka.listen", &format!("storage.disks = {disks:?}\nkafka.listen"));
    disks
}

fn single(keys: &str) -> Nodes {
    let nodes = Nodes::new(1);
    nodes.configure(keys, None);
    nodes
}

/// A stopped single broker, whose topic `t` has a record on its further disk `a`.
fn single_with_disk() -> Nodes {
    let mut nodes = single("");
    list_disks(&nodes, &["a"]);
    nodes.start_first();
    nodes.run("topic create t --partitions 1", "");
    nodes.run("produce t", "0\n");
    assert_eq!(column(&nodes, "replicas"), json!([1]));
    nodes.stop(1);
    nodes
}

fn rename(nodes: &Nodes, from: &str, to: &str) {
    fs::rename(nodes.path(1, from), nodes.path(1, to)).expect("moved");
}

/// The files below a directory, with their content.
fn files(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let read = |path: PathBuf| fs::read(&path).map_or_else(|_| files(&path), |bytes| vec![(path.clone(), bytes)]);
    let mut all = Vec::from_iter(paths.flat_map(read));
    all.sort();
    all
}

/// Both `config check` and the start refuse with this text, and change nothing.
fn assert_refused(nodes: &mut Nodes, text: &str) {
    let all = |nodes: &Nodes| ["data", "a"].map(|name| files(&nodes.path(1, name)));
    let before = all(nodes);
    let checked = with_configuration(nodes, ["config", "check"]);
    assert!(checked["problems"].to_string().contains(text), "{checked}");
    nodes.start(1);
    nodes.wait("the start is refused", || !nodes.is_running(1));
    assert!(nodes.log(1).contains(text), "{}", nodes.log(1));
    assert!(all(nodes) == before, "a file has changed");
}

#[test]
fn an_idle_data_directory_that_refuses_writes_is_named_until_it_is_repaired() {
    let mut nodes = Nodes::pair("");
    fs::create_dir_all(nodes.path(1, TEST_FILE)).expect("created");
    nodes.start_first();
    nodes.join(OTHER);
    let problem = nodes.shows(OTHER, Kind::DataDirectoryUnwritable, "Mount or repair");
    assert!(problem["urgent"] == true && problem["what"].to_string().contains("1/data of node 1"), "{problem}");
    nodes.wait_for_log(1, "this node hands over its partitions: its data directory cannot be written");
    fs::remove_dir(nodes.path(1, TEST_FILE)).expect("removed");
    nodes.ends(Kind::DataDirectoryUnwritable);
}

#[cfg(target_os = "linux")]
#[test]
fn a_full_data_directory_demotes_its_node_until_it_has_space() {
    let mut nodes = Nodes::pair("");
    let file = nodes.path(1, TEST_FILE);
    fs::create_dir(nodes.path(1, "data")).and_then(|()| symlink("/dev/full", &file)).expect("linked");
    nodes.start_first();
    nodes.join(OTHER);
    nodes.shows(OTHER, Kind::DataDirectoryUnwritable, "Free up space");
    assert!(nodes.shows(OTHER, Kind::DiskFull, "")["what"].to_string().contains("on other nodes lead"));
    fs::remove_file(file).expect("removed");
    nodes.ends(Kind::DataDirectoryUnwritable);
    nodes.ends(Kind::DiskFull);
}

#[cfg(target_os = "linux")]
#[test]
fn a_single_broker_names_the_space_that_its_start_needs_and_then_deletes_topics() {
    struct Mounted(PathBuf);
    impl Drop for Mounted {
        fn drop(&mut self) {
            let _the_test_has_ended = Command::new("umount").arg("--lazy").arg(&self.0).status();
        }
    }

    let mut nodes = single("");
    let (data, filler) = (nodes.path(1, "data"), nodes.path(1, "data/filler"));
    fs::create_dir(&data).expect("created");
    let mount = Command::new("mount").args(["-t", "tmpfs", "-o", "size=24m", "chronik-full"]).arg(&data).output();
    if !mount.is_ok_and(|mount| mount.status.success()) {
        return eprintln!("NOT RUN: this test needs permission to mount file systems");
    }
    let _mounted = Mounted(data);
    nodes.start_first();
    nodes.run("produce t", "0\n");
    nodes.stop(1);
    fs::write(&filler, vec![0; 24 << 20]).expect_err("it fills the file system");
    nodes.start(1);
    nodes.wait("the start is refused", || !nodes.is_running(1));
    let text = "1/data is full: 0 KiB are free, and a start needs 1 MiB for the metadata. Free up that space";
    assert!(nodes.log(1).contains(text), "{}", nodes.log(1));

    let file = fs::File::options().write(true).open(filler).expect("opened");
    file.metadata().and_then(|it| file.set_len(it.len() - (1 << 20))).expect("shortened");
    drop(file);
    nodes.start_first();
    assert_eq!(nodes.records("t"), "0\n");
    nodes.run("topic delete t", "");
}

#[cfg(target_os = "linux")]
#[test]
fn a_start_tells_a_failed_data_directory_from_an_unreadable_file() {
    let mut nodes = single_with_disk();
    let all =
        fs::read_dir(nodes.path(1, "data")).expect("listed").flatten().flat_map(|it| it.file_name().into_string());
    let state_files = Vec::from_iter(all.filter(|name| name.ends_with(".json")));
    let one = ["disk-counters.json".to_owned()];
    for (unreadable, text) in [
        (&one[..], "move disk-counters.json away"),
        (&state_files[..], "1/data cannot be read: Input/output error (os error 5). Mount or repair"),
    ] {
        for name in unreadable {
            rename(&nodes, &format!("data/{name}"), name);
            // A read at its start fails with EIO.
            symlink("/proc/self/mem", nodes.path(1, "data").join(name)).expect("linked");
        }
        assert_refused(&mut nodes, text);
        unreadable.iter().for_each(|name| rename(&nodes, name, &format!("data/{name}")));
    }
    nodes.start_first();
    assert_eq!(nodes.records("t"), "0\n");
}

#[cfg(target_os = "linux")]
#[test]
fn a_start_recognizes_a_failed_data_directory_with_one_state_file_and_no_further_disk() {
    let mut nodes = single("");
    fs::create_dir_all(nodes.path(1, "data/logs")).expect("created");
    for name in ["data/created-logs.json", "data/logs/LOCK"] {
        symlink("/proc/self/mem", nodes.path(1, name)).expect("linked");
    }
    nodes.start(1);
    nodes.wait("the start is refused", || !nodes.is_running(1));
    assert!(nodes.log(1).contains("Mount or repair the node's own data directory"), "{}", nodes.log(1));
}

#[test]
fn a_hanging_data_directory_is_named_and_the_broker_continues() {
    let mut nodes = single(TESTS_OFTEN);
    nodes.start_first();
    nodes.run("produce t", "0\n");
    // The test waits for a reader of this pipe.
    let file = nodes.path(1, TEST_FILE);
    nodes.wait("no test runs", || Command::new("mkfifo").arg(&file).status().expect("it runs").success());
    assert!(nodes.shows(1, Kind::SlowStorage, "")["what"].to_string().contains("its data directory"));
    nodes.run("produce t", "1\n");
    rename(&nodes, TEST_FILE, "pipe");
    fs::read(nodes.path(1, "pipe")).expect("the test writes to it");
    nodes.ends(Kind::SlowStorage);
    assert_eq!(nodes.records("t").lines().count(), 2);
}

#[test]
fn an_idle_broker_stops_when_its_data_directory_is_gone() {
    let mut nodes = single(TESTS_OFTEN);
    nodes.start_first();
    nodes.run("produce t", "0\n");
    rename(&nodes, "data", "away");
    nodes.shows(1, Kind::DataDirectoryUnwritable, "Mount or repair");
    nodes.wait("it stops", || !nodes.is_running(1));
    assert_eq!(nodes.process(1).status().and_then(|status| status.code()), Some(1));
    assert!(nodes.log(1).contains("the broker stops: its data directory"), "{}", nodes.log(1));
    rename(&nodes, "away", "data");
    nodes.start_first();
    assert_eq!(nodes.records("t"), "0\n");
}

#[test]
fn a_single_broker_does_not_start_anew_beside_its_disks() {
    let mut nodes = single_with_disk();
    rename(&nodes, "data", "away");
    assert_refused(&mut nodes, "the data directory has no metadata");
    nodes.start_with(1, &["--wait-for-disks", "1h"]);
    nodes.wait_for_log(1, "for the disk data,");
    rename(&nodes, "away", "data");
    nodes.wait_until_ready(1);
    assert_eq!(nodes.records("t"), "0\n");

    nodes.stop(1);
    rename(&nodes, "data", "lost");
    // Release 0.4.0 writes its list into the mount point if the data directory is unmounted while it runs.
    fs::create_dir(nodes.path(1, "data")).expect("created");
    fs::copy(nodes.path(1, "lost/disks.json"), nodes.path(1, "data/disks.json")).expect("copied");
    assert_refused(&mut nodes, "the data directory has no metadata");
    rename(&nodes, "data", "mount-point");
    rename(&nodes, "a/logs", "kept");
    nodes.start_first();
    assert_eq!(column(&nodes, "state"), json!(["online"]));
}

#[test]
fn an_older_data_directory_is_refused_until_it_is_accepted_and_then_takes_records() {
    let mut nodes = single_with_disk();
    Command::new("cp").arg("-R").args(["data", "snapshot"].map(|name| nodes.path(1, name))).run().ok();
    for record in ["1\n", "2\n", "3\n"] {
        nodes.start_first();
        nodes.run("produce t", record);
        nodes.run(&format!("produce later-{}", record.trim()), record);
        nodes.stop(1);
    }
    rename(&nodes, "data", "lost");
    rename(&nodes, "snapshot", "data");
    assert_refused(&mut nodes, "move disks.json out of the data directory");
    rename(&nodes, "data/disks.json", "disks.json");
    rename(&nodes, "a", "unmounted");
    assert_refused(&mut nodes, "has no current disk of this node");
    rename(&nodes, "unmounted", "a");

    for record in ["4\n", "5\n"] {
        nodes.start_first();
        nodes.run("produce t", record);
        assert!(nodes.shows(1, Kind::StrayLogs, "")["what"].to_string().contains("3 logs"), "{}", nodes.status(1));
        nodes.stop(1);
    }
    nodes.start_first();
    assert_eq!(nodes.records("t"), "0\n1\n2\n3\n4\n5\n");
}

#[test]
fn starts_without_the_disk_do_not_make_newer_logs_count_as_deleted() {
    let mut nodes = single_with_disk();
    Command::new("cp").arg("-R").args(["data", "snapshot"].map(|name| nodes.path(1, name))).run().ok();
    nodes.start_first();
    nodes.run("produce later", "1\n");
    nodes.stop(1);
    rename(&nodes, "data", "lost");
    rename(&nodes, "snapshot", "data");
    rename(&nodes, "a", "unmounted");
    nodes.start_first();
    (1..12).for_each(|days| drop(nodes.run(&format!("topic configure t retention.ms={days}000000000"), "")));
    nodes.stop(1);
    rename(&nodes, "unmounted", "a");
    assert_refused(&mut nodes, "move disks.json out of the data directory");
    rename(&nodes, "data/disks.json", "disks.json");
    for _ in 0..2 {
        nodes.start_first();
        let problem = nodes.shows(1, Kind::StrayLogs, "");
        assert!(problem["what"].to_string().contains("it is newer than the metadata"), "{problem}");
        nodes.stop(1);
    }
    let list = fs::read_to_string(nodes.path(1, "data/disks.json")).expect("a list");
    assert!(!list.contains("doubts_metadata"), "{list}");
}

#[test]
fn second_names_are_ignored_and_reported() {
    let mut nodes = Nodes::pair("");
    fs::create_dir(nodes.path(1, "first")).expect("created");
    for (link, target) in [("data", "first"), ("also-a", "a")] {
        symlink(target, nodes.path(1, link)).expect("linked");
    }
    let disks = list_disks(&nodes, &["first", "a", "also-a"]);
    let warnings = with_configuration(&nodes, ["config", "check"])["warnings"].to_string();
    nodes.start_first();
    for ignored in [&disks[0], &disks[2]] {
        let text = format!("has {ignored}, which is a second name");
        assert!(warnings.contains(&text) && nodes.log(1).contains(&text), "{warnings}\n{}", nodes.log(1));
    }
    assert!(!nodes.log(1).contains("starts without this disk"));
    nodes.run("topic create t --partitions 2", "");
    nodes.run("produce t", "kept\n");
    nodes.restart(1, &[]);
    let all = parsed(&nodes.run("disk list 1 --json", ""));
    let states = Value::from_iter(list(&all).iter().map(|disk| json!([disk["state"], disk["replicas"]])));
    assert_eq!(states, json!([["online", 1], ["online", 1]]));
    assert_eq!(nodes.records("t"), "kept\n");
}

#[test]
fn a_disk_in_use_is_not_replaced_under_another_name() {
    let mut nodes = single("");
    let disks = list_disks(&nodes, &["a", "b"]);
    nodes.start_first();
    nodes.stop(1);
    rename(&nodes, "b", "away");
    for target in ["a", "data"] {
        symlink(target, nodes.path(1, "b")).expect("linked");
        nodes.start_first();
        let why = nodes.try_run(&format!("disk replace 1 {} --give-up", disks[1]), "").expect_err("it is in use");
        assert!(why.contains("under another name"), "{why}");
        nodes.stop(1);
        fs::remove_file(nodes.path(1, "b")).expect("removed");
    }
    rename(&nodes, "away", "b");
    nodes.start_first();
    assert_eq!(column(&nodes, "state"), json!(["online", "online"]));
}

/// Release 0.4.0 leaves these files.
#[test]
fn a_data_directory_that_was_also_added_as_a_disk_starts_again() {
    let mut nodes = single("");
    list_disks(&nodes, &["a"]);
    nodes.start_first();
    nodes.stop(1);
    rename(&nodes, "a/logs/disk.json", "data/logs/disk.json");
    rename(&nodes, "a", "away");
    symlink("data", nodes.path(1, "a")).expect("linked");
    for _ in 0..2 {
        nodes.start_first();
        nodes.run("produce t", "kept\n");
        assert_eq!(column(&nodes, "state"), json!([]));
        nodes.stop(1);
    }
}
