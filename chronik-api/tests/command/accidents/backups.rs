//! Backups after a mistake, a restore, a rollback, a lost log or a lost object (`chronik-api/docs/backup.md`).

mod buckets;
mod expiry;

use super::requests::{EARLIEST_LOCAL, LATEST, LATEST_TIERED, Producer, TopicPartition};
use super::site::{Site, ensure, files, until};
use crate::broker::unpack;
use serde_json::{Value, json};
use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::process::Command;

/// The directories `data-1`, `store` and `backup` of release `8d91dee`, whose backups have format 1. Topic `cold` has 12,000
/// records, each with its number in 400 digits.
const FORMAT_1: &[u8] = include_bytes!("backup_format_1.zst");
/// The directory `backup` at the end of [`transactions_whose_markers_are_lost_keep_their_outcomes`].
pub(super) const FORMAT_2: &[u8] = include_bytes!("backup_format_2.zst");
const T: TopicPartition<'static> = ("t", 0);
const TIERED: &str = "topic create t --config remote.storage.enable=true";
/// A batch of this size fills a segment.
const LARGE: usize = 900;

fn write(site: &Site, target: TopicPartition<'_>, values: Range<u64>) {
    write_with(&mut Producer::new(site, None), site, target, values);
}

fn write_with(producer: &mut Producer, site: &Site, target: TopicPartition<'_>, values: Range<u64>) {
    values.for_each(|value| drop(producer.write(site, target, &[(0, Some(value))], LARGE)));
}

fn values(site: &Site, target: TopicPartition<'_>) -> Vec<u64> {
    site.read(target, site.offset(target, LATEST)).iter().filter_map(|record| record.value).collect()
}

fn until_offset(site: &Site, time: i64, least: i64) {
    until(|| ensure(site.offset(T, time) >= least, || format!("ListOffsets of {time} is below {least}")));
}

fn states(site: &Site) -> Vec<(u64, Value)> {
    let listed: Vec<Value> = serde_json::from_str(&site.run("backup list backup --json")).expect("JSON");
    listed.iter().map(|it| (it["state"].as_u64().expect("a number"), it["dropped_topics"].clone())).collect()
}

fn files_with(site: &Site, directory: &str, part: &str) -> Vec<PathBuf> {
    files(&site.path(directory)).into_iter().filter(|path| path.to_string_lossy().contains(part)).collect()
}

fn manifest(site: &Site) -> String {
    fs::read_to_string(site.path("backup/manifest")).expect("it is there")
}

/// The log of topic `t` is lost, and begins again after the uploaded records.
fn lose_log(site: &mut Site) {
    let id = chronik_core::ids::TopicId(site.topics()["t"].topic_id.0);
    site.kill(1);
    fs::remove_dir_all(site.path(&format!("data-1/logs/{id}-0"))).expect("removed");
    site.start(&[1], &["--serve-copy", "t"]);
}

#[test]
fn a_broker_that_is_restored_from_the_store_does_not_continue_the_backup() {
    let mut site = Site::started();
    site.admin(TIERED);
    site.admin("topic create plain");
    write(&site, ("plain", 0), 0..3);
    write(&site, T, 0..3);
    site.admin("backup create backup");
    let has_state = || files(&site.path("store")).iter().any(|path| path.ends_with("state/metadata"));
    until(|| ensure(has_state(), || "no state is uploaded".into()));
    site.restore_store();
    let before = manifest(&site);
    site.refused("backup create backup --timeout 60", "has the backup of another history");
    assert_eq!(manifest(&site), before);
    site.admin("backup create next");
    site.restore_backup("backup");
    assert_eq!(values(&site, ("plain", 0)), [0, 1, 2]);
}

#[test]
fn a_broker_from_an_older_disk_never_continues_the_backup() {
    let mut site = Site::started();
    site.admin("topic create t");
    site.kill(1);
    assert!(
        Command::new("cp").arg("-R").args(["data-1", "old"].map(|it| site.path(it))).status().expect("cp").success()
    );
    site.start(&[1], &[]);
    site.admin("topic create later");
    site.admin("backup create backup");
    let before = manifest(&site);
    site.kill(1);
    let exchange = |site: &Site| {
        for (from, to) in [("data-1", "aside"), ("old", "data-1"), ("aside", "old")] {
            fs::rename(site.path(from), site.path(to)).expect("moved");
        }
    };
    exchange(&site);
    site.start(&[1], &[]);
    site.refused("backup create backup --timeout 60", "runs from an older copy of its disks: its metadata is at");
    // Its metadata passes the position of the backup.
    (0..8).for_each(|number| drop(site.admin(&format!("topic create t{number}"))));
    site.refused("backup create backup --timeout 60", "an earlier run has found");
    assert_eq!(manifest(&site), before);
    site.kill(1);
    exchange(&site);
    site.start(&[1], &[]);
    fs::remove_file(site.path("backup/older-source")).expect("removed");
    site.admin("backup create backup");
}

#[test]
fn a_run_after_a_mistake_keeps_the_previous_state() {
    let mut site = Site::started();
    for topic in ["t", "gone"] {
        site.admin(&format!("topic create {topic}"));
        write(&site, (topic, 0), 0..3);
    }
    site.admin("backup create backup");
    site.admin("topic delete gone --now");
    site.admin("topic delete-records t --before-offset 3");
    assert!(site.admin("backup create backup").contains("State 1 is kept"));
    site.admin("backup create backup --keep 2");
    let dropped = json!(["gone", "t"]);
    assert_eq!(states(&site), [(1, dropped.clone()), (2, json!([]))], "a run without changes adds no state");
    for value in 3..6 {
        write(&site, T, value..value + 1);
        site.admin("backup create backup");
    }
    assert_eq!(states(&site), [(1, dropped), (4, json!([])), (5, json!([]))]);
    assert!(site.run("backup verify backup").contains("Earlier states checked: 2."));

    // Only state 1 has the files with the lowest numbers.
    let (file, state) = (files_with(&site, "backup/records", "/0.bin").remove(0), files(&site.path("backup/states")));
    for path in [&file, &state[0]] {
        let bytes = fs::read(path).expect("read");
        fs::write(path, vec![0; bytes.len()]).expect("damaged");
        site.refused("backup verify backup", "an earlier state cannot be restored");
        site.admin("backup create backup");
        fs::write(path, bytes).expect("repaired");
    }
    let mut restored = Site::new();
    let backup = site.path("backup").display().to_string();
    restored.refused(&format!("backup restore {backup} --data-dir data-1 --state 2"), "has no state 2");
    restored.restore_backup(&format!("{backup} --state 1"));
    assert_eq!([values(&restored, T), values(&restored, ("gone", 0))], [[0, 1, 2]; 2]);

    fs::remove_file(&file).expect("removed");
    site.admin("backup create backup");
    assert!(site.run("backup verify backup").contains("State 1 lacks files"));
    site.admin("backup create backup --keep 0");
    assert_eq!((states(&site).len(), files(&site.path("backup/records")).len()), (1, 3));
    site.restore_backup("backup");
    assert_eq!(values(&site, T), [3, 4, 5]);
}

#[test]
fn the_previous_state_replaces_a_damaged_manifest_after_files_were_joined() {
    let mut site = Site::started();
    site.admin("topic create t");
    let run = |value: u64| {
        write(&site, T, value..value + 1);
        site.admin("backup create backup");
        files(&site.path("backup/records")).len()
    };
    assert_eq!([0, 1, 2, 3].map(run), [1, 2, 3, 4], "the joined file lies beside the three of the previous state");
    // A run without changes adds no state.
    site.admin("backup create backup");
    assert!(
        Command::new("cp").arg("-R").args(["backup", "copy"].map(|it| site.path(it))).status().expect("cp").success()
    );
    assert_eq!(run(4), 2, "the next state needs only the joined file");

    fs::remove_file(site.path("copy/manifest")).expect("removed");
    site.refused("backup create copy", "it is missing. Put it back");
    fs::write(site.path("copy/manifest"), &manifest(&site)[..100]).expect("damaged");
    site.refused("backup verify copy", "of `states` that has the highest number");
    let number = |path: &PathBuf| path.file_stem()?.to_str()?.parse::<u64>().ok();
    let highest = files(&site.path("copy/states")).into_iter().max_by_key(number).expect("a state");
    fs::copy(highest, site.path("copy/manifest")).expect("copied");
    site.run("backup verify copy");
    site.restore_backup("copy");
    assert_eq!(values(&site, T), [0, 1, 2]);
}

#[test]
fn transactions_whose_markers_are_lost_keep_their_outcomes() {
    back_up_across_lost_markers(&mut Site::started(), |site, line| drop(site.admin(line)));
}

/// `run` runs the commands that create backups. The site is restored from them.
pub(super) fn back_up_across_lost_markers(site: &mut Site, run: impl Fn(&Site, &str)) {
    site.admin(TIERED);
    let mut producers = ["a", "b", "c"].map(|name| Producer::new(site, Some(name)));
    (0..).zip(&mut producers).for_each(|(value, producer)| write_with(producer, site, T, value..value + 1));
    // A run has met them while they were open.
    run(site, "backup create backup");
    producers.iter_mut().zip([false, true, true]).for_each(|(producer, commits)| producer.end(site, commits, &[T]));
    until_offset(site, LATEST_TIERED, 2);
    lose_log(site);
    assert_eq!(site.offset(T, LATEST), 3, "the markers are lost");
    // The next markers of two producers say the opposite, and the third has none.
    for (value, (producer, commits)) in (3..).zip(producers.iter_mut().zip([true, false])) {
        write_with(producer, site, T, value..value + 1);
        producer.end(site, commits, &[T]);
    }
    assert_eq!(values(site, T), [1, 2, 3]);
    run(site, "backup create backup");
    run(site, "backup create whole");
    for backup in ["backup", "whole"] {
        site.restore_backup(backup);
        assert_eq!(values(site, T), [1, 2, 3], "{backup}");
    }
}

#[test]
fn records_that_were_lost_and_whose_offsets_are_uploaded_again_leave_the_backup() {
    let mut site = Site::started();
    site.admin(TIERED);
    write(&site, T, 0..3);
    until_offset(&site, LATEST_TIERED, 1);
    site.admin("backup create backup");
    lose_log(&mut site);
    write(&site, T, 10..14);
    site.admin("topic configure t local.retention.bytes=0");
    until_offset(&site, EARLIEST_LOCAL, 6);
    assert_eq!(values(&site, T), [0, 1, 10, 11, 12, 13]);
    site.admin("backup create backup");
    site.restore_backup("backup");
    assert_eq!(values(&site, T), [0, 1, 10, 11, 12, 13]);
}

#[test]
fn lost_objects_are_named_and_all_other_records_are_kept() {
    let mut site = Site::started();
    site.admin(&format!("{TIERED} --config local.retention.bytes=0"));
    site.admin("topic create plain");
    write(&site, ("plain", 0), 0..1);
    write(&site, T, 0..1);
    // The marker at offset 2 is in an object that gets lost.
    let mut producer = Producer::new(&site, Some("a"));
    write_with(&mut producer, &site, T, 1..2);
    producer.end(&site, true, &[T]);
    write(&site, T, 3..7);
    until_offset(&site, EARLIEST_LOCAL, 7);
    let objects = files_with(&site, "store", "/records/");
    assert_eq!(objects.len(), 7);

    fs::rename(site.path("store"), site.path("away")).expect("moved");
    site.refused("backup create backup --timeout 3", "the object store fails");
    fs::rename(site.path("away"), site.path("store")).expect("moved");
    let contents = [0, 2, 5].map(|at| (&objects[at], fs::read(&objects[at]).expect("read")));
    contents[..2].iter().for_each(|(path, _)| fs::remove_file(path).expect("removed"));
    fs::write(&objects[5], [b"x", &contents[2].1[1..]].concat()).expect("damaged");
    for line in ["backup create backup --timeout 60", "backup verify backup", "backup create backup --timeout 60"] {
        let said = site.refused(line, "lacks records that the object store has lost");
        for at in [0, 2, 5] {
            let name = objects[at].file_name().expect("a name").to_string_lossy();
            let names_it = |line: &str| line.contains(&format!("t-0, offsets {at} to {at}: ")) && line.contains(&*name);
            assert!(said.lines().any(names_it), "{said}");
        }
    }
    assert_eq!(states(&site).len(), 1, "the second run has copied nothing again");
    let (mut restored, backup) = (Site::new(), site.path("backup").display().to_string());
    assert!(restored.restore_backup(&backup).contains("t-0, offsets 5 to 5"));
    assert_eq!((values(&restored, T), values(&restored, ("plain", 0))), (vec![1, 3, 4, 6], vec![0]));

    contents.iter().for_each(|(path, bytes)| fs::write(path, bytes).expect("put back"));
    // The backup has the last copy of offset 4, so it cannot fill its gaps yet.
    let fifth = fs::read(&objects[4]).expect("read");
    site.kill(1);
    fs::remove_file(&objects[4]).expect("removed");
    site.start(&[1], &[]);
    let said = site.refused("backup create backup --timeout 60", "lacks records that the object store has lost");
    assert!(said.contains("offsets 5 to 5") && !said.contains("offsets 4 to"), "{said}");
    fs::write(&objects[4], fifth).expect("put back");
    site.admin("backup create backup");
    site.run("backup verify backup");
    site.restore_backup("backup");
    assert_eq!(values(&site, T), [0, 1, 3, 4, 5, 6]);
}

#[test]
fn a_backup_of_format_1_is_restored_and_continued() {
    let mut site = Site::new();
    unpack(FORMAT_1, &site.path(""));
    site.run("backup verify backup");
    site.start(&[1], &[]);
    site.admin("topic create t");
    write(&site, T, 0..1);
    site.admin("backup create backup");
    assert!(manifest(&site).starts_with("chronik-backup 2 "), "the next state has the format of this release");
    assert_eq!(states(&site), [(0, json!([])), (1, json!([]))]);
    for state in [0, 1] {
        site.restore_backup(&format!("backup --state {state} --no-retention"));
        assert_eq!(site.admin("consume cold --from-beginning --exit-at-end").lines().count(), 12_000);
    }
    assert_eq!(values(&site, T), [0]);
}

#[test]
fn a_backup_of_format_2_is_restored() {
    let mut site = Site::new();
    unpack(FORMAT_2, &site.path(""));
    assert!(manifest(&site).starts_with("chronik-backup 2 "));
    site.run("backup verify backup");
    for (state, expected) in [(1, &[][..]), (2, &[1, 2, 3])] {
        site.restore_backup(&format!("backup --state {state}"));
        assert_eq!(values(&site, T), expected);
    }
}
