//! Disks that lose or corrupt data: a leader restarts at once without its unsynced records, and a node restarts with
//! flipped bits. No acknowledged record is lost or changed, and all replicas are equal in the end.
//!
//! `CHRONIK_CHAOS_ROUNDS` is the number of rounds (default: a few). `CHRONIK_CHAOS_SEED` and
//! `CHRONIK_CLUSTER_TRANSPORT`: see `chaos.rs`.

use chronik_core::ids::{LogId, Offset, TopicId};
use chronik_e2e::cluster::Cluster;
use chronik_e2e::relay::{Plane, Rule};
use chronik_e2e::workload::replicas::replicas_are_the_same;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{Rng, check, create_topic, leaders, number, seeded};
use chronik_storage_segment::extent::Boundary;
use chronik_storage_segment::frame::{FrameHeader, HEADER_BYTES, salt};
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The directories of a node's logs of the test's topic, by partition. It is the topic with the most non-empty
/// partitions.
fn logs(cluster: &Cluster, id: usize) -> BTreeMap<i32, PathBuf> {
    let mut by_topic: BTreeMap<String, BTreeMap<i32, PathBuf>> = BTreeMap::new();
    for entry in fs::read_dir(cluster.data(id).join("logs")).expect("the logs").flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if let Some((topic, partition)) = name.split_once('-')
            // The name of a quarantined log has a suffix.
            && let Ok(partition) = partition.parse()
            && newest(&entry.path()).is_some()
        {
            by_topic.entry(topic.to_owned()).or_default().insert(partition, entry.path());
        }
    }
    by_topic.into_values().max_by_key(BTreeMap::len).unwrap_or_default()
}

/// The last segment that is not empty.
fn newest(log: &Path) -> Option<PathBuf> {
    let files = fs::read_dir(log).ok()?.flatten().map(|entry| entry.path());
    let segments = files.filter(|path| path.extension().is_some_and(|kind| kind == "log"));
    segments.filter(|path| path.metadata().is_ok_and(|data| data.len() > 0)).max()
}

/// Truncates the newest segment at a random position after the frames below `floor`, often inside a frame. Returns the
/// number of removed bytes.
fn cut_tail(log: &Path, floor: Offset, rng: &mut Rng) -> u64 {
    let Some(path) = newest(log) else { return 0 };
    let name = log.file_name().expect("a name").to_string_lossy().into_owned();
    let (topic, partition) = name.split_once('-').expect("topic-partition");
    let topic: TopicId = topic.parse().expect("a topic's id");
    let id = LogId { topic, partition: partition.parse().expect("a number") };
    let base = path.file_stem().expect("a name").to_string_lossy().parse().expect("an offset");
    let salt = salt(id, Offset(base));
    let file = OpenOptions::new().read(true).write(true).open(&path).expect("the segment");
    let length = file.metadata().expect("its length").len();
    let mut keep = 0;
    let mut end = Boundary::default();
    let mut head = [0; HEADER_BYTES];
    while file.read_exact_at(&mut head, end.header).is_ok()
        && let Some(frame) = FrameHeader::decode(&head, salt)
        && frame.span(end.header).end() <= length
    {
        end = frame.span(end.header).after();
        if frame.next_offset <= floor {
            keep = end.data;
        }
    }
    let cut = keep + rng.index((end.data - keep) as usize + 1) as u64;
    file.set_len(cut).expect("it is cut");
    file.sync_all().expect("it is synced");
    end.data - cut
}

/// In each round a leader is cut off from its followers, killed, and loses records that were not replicated and not
/// acknowledged. It restarts before or shortly after another replica becomes the leader.
#[test]
#[ignore = "run by tests/run"]
fn a_leader_that_restarts_without_its_unsynced_tail_never_changes_an_acknowledged_offset() {
    let rounds = number("CHRONIK_CHAOS_ROUNDS", 4);
    let mut rng = seeded(21);
    let mut cluster = Cluster::start_on_relays(3, &[]);
    create_topic(&cluster);
    let writer = Writer::start(&cluster);
    let cut = Rule { cut: true, ..Rule::default() };
    let mut bytes = 0;
    for round in 0..rounds {
        cluster.wait("all are in sync", Cluster::is_whole);
        writer.goes_on("between rounds");
        let id = 1 + rng.index(3);
        cluster.network().set_outbound(&[Plane::Replication], id, cut);
        cluster.network().set_inbound(&[Plane::Replication], id, cut);
        // Everything committed before the cut is acknowledged within this time. Records appended after the cut exist
        // only on this leader.
        std::thread::sleep(Duration::from_millis(400 + rng.below(400)));
        let leads = leaders(&cluster);
        let mut floors: BTreeMap<i32, i64> = BTreeMap::new();
        for (partition, offset) in writer.acknowledged().into_values() {
            let floor = floors.entry(partition).or_default();
            *floor = (offset + 1).max(*floor);
        }
        cluster.kill(id);
        for (partition, log) in logs(&cluster, id) {
            if leads.get(&partition) == Some(&id) {
                let floor = Offset(floors.get(&partition).copied().unwrap_or_default());
                bytes += cut_tail(&log, floor, &mut rng);
            }
        }
        std::thread::sleep(Duration::from_millis(rng.below(500)));
        cluster.network().heal();
        cluster.restart(id);
        eprintln!("round {round}: node {id}, {bytes} bytes lost in total");
    }
    assert!(bytes > 0, "no bytes were lost");
    cluster.wait("all replicas are in sync at the end", Cluster::is_whole);
    writer.goes_on("at the end");
    check(&cluster, &[writer.finish()]);
    replicas_are_the_same(&mut cluster);
}

/// The non-empty files of a node's logs and metadata, each with its kind.
fn files(cluster: &Cluster, id: usize) -> Vec<(String, PathBuf)> {
    let mut files = Vec::new();
    let mut directories: Vec<PathBuf> = logs(cluster, id).into_values().collect();
    let metadata = fs::read_dir(cluster.data(id).join("metadata")).expect("the metadata").flatten();
    directories.extend(metadata.map(|entry| entry.path()).filter(|path| path.is_dir()));
    for directory in directories {
        let of = if directory.starts_with(cluster.data(id).join("metadata")) { "metadata" } else { "records" };
        for entry in fs::read_dir(&directory).expect("a log").flatten() {
            let path = entry.path();
            let kind = path.extension().or(path.file_name()).expect("a name").to_string_lossy().into_owned();
            if path.metadata().is_ok_and(|data| data.len() > 0) {
                files.push((format!("{of} {kind}"), path));
            }
        }
    }
    files.sort();
    files
}

/// In each round one bit in a file of a stopped node is flipped. When it restarts, the node may repair the file, take
/// the replica offline or refuse to start. It must not serve damaged data or block the other nodes.
#[test]
#[ignore = "run by tests/run"]
fn damaged_data_is_never_served() {
    let rounds = number("CHRONIK_CHAOS_ROUNDS", 6);
    let mut rng = seeded(77622);
    let mut cluster = Cluster::start(3, &[]);
    create_topic(&cluster);
    let writer = Writer::start(&cluster);
    for round in 0..rounds {
        wait_until_in_sync(&mut cluster);
        writer.goes_on("between rounds");
        let id = 1 + rng.index(3);
        let in_order = rng.index(2) == 0;
        match in_order {
            true => cluster.terminate(id),
            false => cluster.kill(id),
        }
        let all = files(&cluster, id);
        let kinds: Vec<&String> =
            all.iter().map(|(kind, _)| kind).collect::<std::collections::BTreeSet<_>>().into_iter().collect();
        let kind = kinds[rng.index(kinds.len())];
        let of_kind: Vec<&PathBuf> = all.iter().filter(|(one, _)| one == kind).map(|(_, path)| path).collect();
        let path = of_kind[rng.index(of_kind.len())];
        let length = path.metadata().expect("its length").len();
        let (at, bit) = (rng.index(length as usize) as u64, rng.index(8));
        let file = OpenOptions::new().read(true).write(true).open(path).expect("the file");
        let mut byte = [0];
        file.read_exact_at(&mut byte, at).expect("a byte");
        let mut around = [0; 64];
        let count = file.read_at(&mut around, at.saturating_sub(32)).expect("the surrounding bytes");
        let unused = around[..count].iter().all(|byte| *byte == 0);
        byte[0] ^= 1 << bit;
        file.write_all_at(&byte, at).expect("the changed byte is written");
        drop(file);
        let shown =
            path.strip_prefix(cluster.home()).expect("the file is in the cluster's directory").display().to_string();
        let logged = cluster.log(id).len();
        cluster.restart(id);
        let outcome = wait_for_outcome(&mut cluster, id);
        let said = cluster.log(id).split_off(logged);
        let said: Vec<&str> =
            said.lines().filter(|line| line.contains("ERROR") || line.contains("damaged")).take(3).collect();
        eprintln!(
            "round {round}: bit {bit} of byte {at} of {length} of {shown} ({kind}, unused: {unused}), orderly stop: {in_order}: {outcome}"
        );
        eprintln!("    {}", said.join("\n    "));
        writer.goes_on("after a flipped bit");
        // After an orderly stop a node does not check its records before they are read, so the damage can remain
        // undetected. The other two replicas can compensate for only one damaged disk at a time, so the disk is emptied
        // before the next round.
        if outcome != "all are in sync" || kind == "records log" {
            replace_disk(&mut cluster, id);
        }
    }
    wait_until_in_sync(&mut cluster);
    let written = [writer.finish()];
    // Reading everything may reveal damage in old records of a leader. Then another node takes over the leadership, and
    // the second check must pass.
    check(&cluster, &written);
    wait_until_in_sync(&mut cluster);
    check(&cluster, &written);
    replicas_are_the_same(&mut cluster);
}

/// Waits until all replicas are in sync. Empties nodes with a failed log: damage in old records is detected only when
/// they are read, by a follower that catches up or by a client.
fn wait_until_in_sync(cluster: &mut Cluster) {
    for _ in 0..2_400 {
        if cluster.is_whole() {
            return;
        }
        if let Some(id) = cluster.ids().find(|id| has_failed(cluster, *id)) {
            eprintln!("    node {id} has detected the damage only now; its disk is emptied");
            replace_disk(cluster, id);
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    panic!("timed out waiting until all replicas are in sync");
}

/// Replaces a node's data directory by an empty one, as an operator does when the node cannot continue. Then waits
/// until the other nodes no longer report the failed logs of the old directory: otherwise a caller of [`has_failed`]
/// would empty the node again.
fn replace_disk(cluster: &mut Cluster, id: usize) {
    if cluster.is_running(id) {
        cluster.kill(id);
    }
    fs::remove_dir_all(cluster.data(id)).expect("its disk is emptied");
    cluster.restart(id);
    cluster.wait("the node is ready and reports no failed log", |cluster| {
        cluster.is_ready(id) && !has_failed(cluster, id)
    });
}

/// Whether another node reports failed logs of this node.
fn has_failed(cluster: &Cluster, id: usize) -> bool {
    let other = 1 + id % 3;
    let status = cluster.status(other).unwrap_or_default();
    let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
    nodes.iter().any(|node| node["node"] == id && node["failed_logs"] != 0)
}

/// Waits some time for the node to be in sync again, and returns the outcome.
fn wait_for_outcome(cluster: &mut Cluster, id: usize) -> &'static str {
    for _ in 0..200 {
        if cluster.has_ended(id) {
            return "it does not start";
        }
        if cluster.is_whole() {
            return "all are in sync";
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    "it is not in sync again"
}
