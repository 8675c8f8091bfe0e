//! The inventory of the commands that accept a loss, and the repairs from stale copies. The disks are plain
//! directories.

use super::disks::{column, parsed};
use super::*;
use crate::executable::{Run, program};
use crate::repairs::{find, spoil};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A [`Nodes::pair`] whose node 1 is ready, with the disks `a` and `b`.
pub(super) fn with_disks() -> (Nodes, [String; 2]) {
    let mut nodes = Nodes::pair("storage.disk_timeout_ms = 4000\nstorage.scrub_bytes_per_second = 0");
    let disks = ["a", "b"].map(|name| nodes.path(1, name).display().to_string());
    nodes.edit(1, "kafka.listen", &format!("storage.disks = {disks:?}\nkafka.listen"));
    nodes.start_first();
    nodes.wait("both disks are online", || column(&nodes, "state") == json!(["online", "online"]));
    // The file system of the tests may be nearly full.
    nodes.run("broker configure chronik.move.disk.percent=100", "");
    (nodes, disks)
}

/// Creates a topic with one partition, which node 1 does not put on this disk. It gets the records number 0 to 2.
pub(super) fn create_beside(nodes: &Nodes, disk: &str, topic: &str, replicas: usize) {
    nodes.run(&format!("broker configure --node 1 cordoned.log.dirs={disk}"), "");
    let options = format!("--partitions 1 --replication-factor {replicas} --config min.insync.replicas=1");
    nodes.run(&format!("topic create {topic} {options}"), "");
    write(nodes, topic, 0..3);
    nodes.run("broker configure --node 1 --reset cordoned.log.dirs", "");
}

pub(super) fn write(nodes: &Nodes, topic: &str, numbers: std::ops::Range<usize>) {
    numbers.for_each(|number| _ = nodes.run(&format!("produce {topic}"), &format!("{topic}-record-{number}\n")));
}

pub(super) fn records(topic: &str, numbers: &[usize]) -> String {
    numbers.iter().map(|number| format!("{topic}-record-{number}\n")).collect()
}

pub(super) fn position_of(directory: impl AsRef<Path>, topic: &str, number: usize) -> (PathBuf, usize) {
    find(directory.as_ref(), &format!("{topic}-record-{number}")).expect("the record is there")
}

fn folder(disk: &str, topic: &str) -> PathBuf {
    position_of(disk, topic, 0).0.parent().expect("a segment is in a folder").to_owned()
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-R").args([from, to]).status().is_ok_and(|status| status.success()));
}

/// Standard output and standard error of a command that succeeds.
pub(super) fn outputs(mut command: Command) -> [String; 2] {
    let ran = command.run().ok();
    [ran.out, ran.err]
}

#[test]
fn each_command_that_accepts_a_loss_prints_it_first_and_has_a_dry_run() {
    let (mut nodes, [a, b]) = with_disks();
    create_beside(&nodes, &b, "rotten", 1);
    nodes.join(OTHER);
    ["t", "gone"].iter().for_each(|topic| create_beside(&nodes, &a, topic, 2));
    nodes.run("cluster health --wait 60s", "");
    nodes.stop(OTHER);
    ["t", "gone"].iter().for_each(|topic| write(&nodes, topic, 3..5));
    nodes.run("topic delete gone", "");
    nodes.stop(1);
    spoil(position_of(&a, "rotten", 1));
    nodes.join(1);
    fs::rename(&b, format!("{b}-away")).expect("moved");
    nodes.wait("the disk is absent", || column(&nodes, "state") == json!(["online", "absent"]));
    nodes.join(OTHER);

    let behind = format!(
        "t-0
  serving log   node 2, data directory: offsets 0 to 2, last epoch EPOCH
  not examined  node 1, {b}: the disk is offline. It had offsets 0 to 4, last epoch EPOCH
  continues     the serving log on node 2, data directory
  lost          offsets 3 to 4
  warning       new records get offsets that were used before
"
    );
    let table = [
        (format!("disk replace 1 {b} --give-up"), behind.as_str()),
        (format!("disk forget 1 {b} --give-up"), &behind),
        ("topic configure t unclean.leader.election.enable=true".into(), &behind),
        ("broker configure unclean.leader.election.enable=true".into(), &behind),
        ("topic restore gone --allow-loss".into(), "  continues     the serving log on node 2, data directory\n"),
        ("cluster unregister 2".into(), "  continues     no copy yet: a later election decides\n"),
        ("cluster scrub rotten --give-up".into(), "  may be lost   offsets 1 to 1\n"),
    ];
    let state = || {
        let words = ["topic describe t", "topic list --deleted", "broker list", "broker describe"];
        (words.map(|words| nodes.run(&format!("{words} --json"), "")), column(&nodes, "state"))
    };
    let before = state();
    for (words, expected) in &table {
        let [out, errors] = outputs(nodes.command(&format!("{words} --dry-run --json")));
        parsed(&out);
        let (inventory, _) = errors.split_once("Nothing is changed, because of --dry-run").expect(&errors);
        assert!(expected.split("EPOCH").all(|part| inventory.contains(part)), "{words}: {errors}");
        assert_eq!(state(), before, "{words}");
    }

    // The offline disk may have a stale copy.
    let refusal = nodes.try_run("cluster scrub rotten --give-up", "").expect_err("it waits");
    assert!(refusal.contains(&format!("the disk {b} of node 1 is offline")), "{refusal}");
    nodes.shows(OTHER, Kind::RecordsDamaged, "`chronik cluster scrub rotten --give-up --ignore-offline-disks`");
    nodes.run("cluster scrub rotten --give-up --ignore-offline-disks", "");
    assert_eq!(nodes.records("rotten"), records("rotten", &[0, 2]));

    let [_, errors] = outputs(nodes.command(&table[0].0));
    assert!(errors.starts_with("Inventory: 2 offsets are lost in 1 partition"), "{errors}");
    assert_eq!(nodes.records("t"), records("t", &[0, 1, 2]));

    nodes.ids().for_each(|node| nodes.stop(node));
    let recover = |options: &[&str]| {
        let mut command = program();
        command.current_dir(nodes.path(1, "")).args(["cluster", "recover", "--config", "chronik.toml", "--json"]);
        command.args(options);
        outputs(command)
    };
    let [plan, errors] = recover(&[]);
    assert!(errors.contains("  not examined  node 2: keep its disks"), "{errors}");
    let directory = parsed(&plan)["directory_id"].as_str().expect("an id").to_owned();
    assert_eq!(recover(&["--confirm", &directory, "--dry-run"]), [plan.clone(), errors]);
    assert_eq!(recover(&[])[0], plan);
}

#[test]
fn a_stale_copy_repairs_another_node_although_its_replica_is_offline() {
    let (mut nodes, [a, b]) = with_disks();
    nodes.join(OTHER);
    create_beside(&nodes, &a, "t", 2);
    nodes.run("cluster health --wait 60s", "");
    let log = folder(&b, "t");
    nodes.stop(1);
    copy(&log, &Path::new(&a).join("logs"));
    fs::rename(&b, format!("{b}-away")).expect("moved");
    nodes.stop(OTHER);
    spoil(position_of(nodes.path(OTHER, "data"), "t", 1));
    nodes.join(1);
    nodes.join(OTHER);
    assert_eq!(nodes.records("t"), records("t", &[0, 1, 2]));
}

#[test]
fn records_that_a_returned_disk_lacks_are_named_until_a_scrub() {
    let (mut nodes, [a, b]) = with_disks();
    ["short", "missing"].iter().for_each(|topic| create_beside(&nodes, &a, topic, 1));
    nodes.stop(1);
    let (short, missing) = (folder(&b, "short"), folder(&b, "missing"));
    let (older, away) = (nodes.path(1, "older"), format!("{b}-away"));
    copy(&short, &older);
    nodes.join(1);
    write(&nodes, "short", 3..5);
    fs::rename(&b, &away).expect("moved");
    nodes.shows(1, Kind::DiskOffline, "");
    let moved = |folder: &Path| Path::new(&away).join(folder.strip_prefix(&b).expect("it is on the disk"));
    [&short, &missing].iter().for_each(|folder| fs::remove_dir_all(moved(folder)).expect("removed"));
    fs::rename(older, moved(&short)).and_then(|()| fs::rename(&away, &b)).expect("moved");

    nodes.join(OTHER);
    let problem = nodes.shows(OTHER, Kind::RecordsLost, "`chronik cluster scrub`, which ends the report");
    let line = format!("short-0 continues: the serving log on node 1, {b}; lost: offsets 3 to 4.");
    assert!(problem["what"].to_string().contains(&line), "{problem}");
    write(&nodes, "short", 5..6);
    assert_eq!(nodes.run("consume short -o 5 -e", ""), records("short", &[5]), "a group at the former end gets it");
    assert_eq!(nodes.records("short"), records("short", &[0, 1, 2, 5]));
    let problem = nodes.shows(1, Kind::LogsFailed, "--serve-copy=missing");
    assert!(problem["what"].to_string().contains("missing-0"), "{problem}");

    nodes.run("cluster scrub short --give-up --dry-run", "");
    nodes.stop(1);
    let mut dry_run = program();
    dry_run.current_dir(nodes.path(1, "")).args([
        "serve",
        "--config=chronik.toml",
        "--serve-copy=missing",
        "--dry-run",
    ]);
    let [_, errors] = outputs(dry_run);
    assert!(errors.contains("missing-0\n  continues     an empty log on node 1\n") && !missing.exists(), "{errors}");
    nodes.start_without_bootstrap(1, &["--serve-copy=missing"]);
    nodes.wait_until_ready(1);
    nodes.wait_for_log(1, "continues     an empty log on node 1");
    nodes.shows(OTHER, Kind::RecordsLost, "`chronik cluster scrub`");
    nodes.ends(Kind::LogsFailed);
    nodes.run("cluster scrub", "");
    nodes.ends(Kind::RecordsLost);
    nodes.restart(1, &[]);
    nodes.ends(Kind::RecordsLost);
}

#[test]
fn a_disk_that_fails_during_a_move_shows_what_it_had() {
    let (nodes, [a, b]) = with_disks();
    create_beside(&nodes, &a, "t", 1);
    nodes.run("produce t", &format!("{}\n", "x".repeat(500_000)).repeat(6));
    nodes.run(&format!("disk drain 1 {b} --rate 1KiB --no-wait"), "");
    nodes.wait("the copy has begun", || find(Path::new(&a), "t-record-0").is_some());
    fs::rename(&b, format!("{b}-away")).expect("moved");
    nodes.wait_for_log(1, "could not be opened: they are tried again");
    let errors = |words: &str| {
        let mut command = nodes.command(words);
        command.arg("--dry-run");
        let [_, errors] = outputs(command);
        errors
    };
    let forget = format!("disk forget 1 {b} --give-up");
    let inventory = errors(&forget);
    assert!(inventory.contains("It had offsets 0 to 8") && inventory.contains("\n  lost "), "{inventory}");
    assert!(!inventory.contains("offsets that were used before"), "{inventory}");

    nodes.run("topic delete t", "");
    nodes.run(&forget, "");
    let inventory = errors("topic restore t --allow-loss");
    assert!(inventory.contains(&format!("continues     the spare on node 1, {a}\n  may be lost ")), "{inventory}");
    nodes.run("topic restore t --allow-loss", "");
    nodes.wait("the spare serves", || nodes.try_run("produce t", "later\n").is_ok());
    assert!(nodes.records("t").starts_with("t-record-0\n"));
}

#[test]
fn a_disk_stays_needed_while_it_or_its_only_copy_is_missing() {
    let (mut nodes, [a, b]) = with_disks();
    create_beside(&nodes, &a, "t", 1);
    nodes.stop(1);
    let (log, away) = (folder(&b, "t"), nodes.path(1, "away"));
    fs::rename(&b, &away).expect("moved");
    let waits = format!("continues     not known: the replica on node 1 may wait for {b}\n  may be lost ");
    let mut dry_run = program();
    dry_run.current_dir(nodes.path(1, "")).args(["serve", "--config=chronik.toml", "--serve-copy=t", "--dry-run"]);
    let [_, errors] = outputs(dry_run);
    assert!(errors.contains(&waits), "{errors}");
    nodes.start_without_bootstrap(1, &["--serve-copy=t"]);
    nodes.wait_until_ready(1);
    nodes.wait_for_log(1, &format!("not known: the replica on node 1 may wait for {b}"));

    nodes.stop(1);
    fs::rename(&away, &b).and_then(|()| fs::rename(&log, &away)).expect("moved");
    nodes.join(1);
    assert_eq!(column(&nodes, "replicas"), json!([0, 1]));
    nodes.run(&format!("disk drain 1 {b} --no-wait"), "");
    let refusal = nodes.try_run(&format!("disk drain 1 {b} --check"), "").expect_err("the log may be put back");
    assert!(refusal.contains("it has 1 replica"), "{refusal}");

    // Quarantined logs and logs that the metadata does not name need not be damaged.
    fs::create_dir(format!("{a}/logs/former.damaged")).expect("created");
    nodes.wait("the folder is listed", || nodes.run("disk list 1", "").contains("1 log that no replica uses"));

    nodes.stop(1);
    fs::rename(&away, &log).expect("moved");
    nodes.join(1);
    nodes.run(&format!("disk drain 1 {b}"), "");
    assert_eq!(nodes.records("t"), records("t", &[0, 1, 2]));
}
