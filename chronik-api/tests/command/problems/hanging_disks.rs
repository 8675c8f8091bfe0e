//! A single broker whose disk hangs or is gone. The disks are plain directories, and a named pipe makes a read hang.

use super::disks::column;
use super::*;
use chronik_proto_kafka::ErrorCode;
use serde_json::json;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A running broker, and its only further disk. That has the topic `t`.
fn with_disk() -> (Nodes, PathBuf) {
    let mut nodes = Nodes::new(1);
    let disk = nodes.path(1, "disk");
    nodes.configure(&format!("storage = {{ disks = [{disk:?}], disk_timeout_ms = 2000 }}"), None);
    nodes.start_first();
    nodes.run("topic create t --partitions 1", "");
    nodes.run("produce t", "before\n");
    assert_eq!(column(&nodes, "replicas"), json!([1]));
    (nodes, disk)
}

fn identity_file(disk: &Path) -> PathBuf {
    disk.join("logs/disk.json")
}

fn put_pipe(disk: &Path) {
    let pipe = disk.join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().expect("it runs").success());
    fs::rename(pipe, identity_file(disk)).expect("moved");
}

/// Lets the next test of the disk hang before its write. Returns what its read must get, and the pipe for that.
fn hang(disk: &Path) -> (Vec<u8>, fs::File) {
    let mut identity = Vec::new();
    let pipe = WAIT.until("the node reads the pipe", || {
        // A test that had begun before replaces the pipe.
        if identity_file(disk).is_file() {
            identity = fs::read(identity_file(disk)).expect("it exists");
            put_pipe(disk);
        }
        let pipe = fs::File::options().write(true).custom_flags(libc::O_NONBLOCK).open(identity_file(disk)).ok();
        pipe.filter(|pipe| pipe.metadata().is_ok_and(|it| !it.is_file()))
    });
    (identity, pipe)
}

fn id_of(disk: &Path) -> Value {
    let identity = fs::read(identity_file(disk)).expect("it exists");
    serde_json::from_slice::<Value>(&identity).expect("JSON")["content"]["id"].take()
}

#[test]
fn a_write_that_comes_after_the_replacement_does_not_reach_the_new_disk() {
    let (nodes, disk) = with_disk();
    let (former_identity, mut pipe) = hang(&disk);
    let command = format!("disk replace 1 {}", disk.display());
    nodes.shows(1, Kind::DiskOffline, &command);
    fs::rename(&disk, nodes.path(1, "unmounted")).and_then(|()| fs::create_dir(&disk)).expect("exchanged");
    nodes.run(&format!("{command} --give-up"), "");
    nodes.run("produce t", "after\n");

    let id = id_of(&disk);
    pipe.write_all(&former_identity).expect("the node still reads");
    drop(pipe);
    for _ in 0..2 {
        let before = fs::read(identity_file(&disk)).expect("it exists");
        WAIT.until("the counter rises", || {
            assert_eq!(id_of(&disk), id);
            fs::read(identity_file(&disk)).expect("it exists") != before
        });
    }
    nodes.ends(Kind::DiskOffline);
    assert_eq!(nodes.records("t"), "after\n");
}

#[test]
fn a_start_waits_for_the_mount_of_an_absent_disk_and_not_for_a_disk_that_hangs() {
    let (mut nodes, disk) = with_disk();
    let (late, unmounted) = (nodes.path(1, "late"), nodes.path(1, "unmounted"));
    nodes.edit(1, "disks = [", &format!("disks = [{late:?}, "));
    nodes.restart(1, &[]);
    nodes.wait("both are online", || column(&nodes, "state") == json!(["online", "online"]));
    nodes.stop(1);
    put_pipe(&disk);
    fs::rename(&late, &unmounted).expect("moved");
    nodes.start_without_bootstrap(1, &["--wait-for-disks", "1h"]);
    nodes.wait_for_log(1, &format!("for the disk {}", late.display()));
    fs::rename(&unmounted, &late).expect("moved");
    nodes.wait_until_ready(1);
    assert_eq!(column(&nodes, "state"), json!(["online", "failed"]));
}

#[tokio::test]
async fn a_partition_has_no_leader_while_its_disk_is_gone() {
    let (mut nodes, disk) = with_disk();
    let unmounted = nodes.path(1, "unmounted");
    let shows = async |nodes: &Nodes, expected: (ErrorCode, i32, &[i32], &[i32])| {
        let began = std::time::Instant::now();
        loop {
            let it = nodes.partition(1, "t").await;
            if (ErrorCode(it.error_code), it.leader_id, &it.isr_nodes[..], &it.offline_replicas[..]) == expected {
                return;
            }
            nodes.check_time(began, &format!("{expected:?}, and not {it:?}"));
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    for is_restarted in [false, true] {
        fs::rename(&disk, &unmounted).expect("moved");
        if is_restarted {
            nodes.restart(1, &[]);
            nodes.wait_until_ready(1);
        }
        shows(&nodes, (ErrorCode::LEADER_NOT_AVAILABLE, -1, &[], &[1])).await;
        fs::rename(&unmounted, &disk).expect("moved");
        shows(&nodes, (ErrorCode::NONE, 1, &[1], &[])).await;
        assert_eq!(nodes.records("t"), "before\n");
    }
}
