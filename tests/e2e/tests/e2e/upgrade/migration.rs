//! Data of releases before 0.5.0 is migrated when no node of an earlier release runs. A rolling upgrade by mistake changes nothing.

use super::{FIRST, PREVIOUS, RELEASE_0_4, release};
use crate::several_disks::{check_numbered, must, write_numbered};
use chronik_base::rng::Rng;
use chronik_core::ids::{LogId, TopicId};
use chronik_e2e::broker::binary;
use chronik_e2e::cluster::Cluster;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

const MIGRATES: &str = "migrating the metadata";
const REMEDY: &str = "Nothing was migrated. Stop all nodes, and start them with";
/// Longer than a controller waits for absent nodes.
const WATCHED_FOR: Duration = Duration::from_secs(8);

/// Writes 30 records to the new topic `t`.
fn fill(cluster: Cluster) -> Cluster {
    must(&cluster, 1, &format!("topic create t --partitions 3 --replication-factor {}", cluster.ids().count()));
    write_numbered(&cluster.bootstrap(), "t", 3, 0..30);
    cluster
}

fn cluster_of(commit: &str) -> Cluster {
    let cluster = fill(Cluster::start_release(3, &release(commit)));
    cluster.wait("all replicas have the records", Cluster::is_whole);
    cluster
}

fn single_broker_of(commit: &str) -> Cluster {
    let mut cluster = Cluster::start_alone();
    cluster.terminate(1);
    fs::remove_dir_all(cluster.data(1)).expect("removed");
    cluster.install(1, &release(commit));
    cluster.restart(1);
    cluster.wait("the broker serves", |cluster| cluster.is_ready(1));
    fill(cluster)
}

/// Stops the nodes, and then starts them with a program.
fn switch(cluster: &mut Cluster, ids: &[usize], program: &Path) {
    ids.iter().for_each(|id| cluster.terminate(*id));
    for id in ids {
        cluster.install(*id, program);
        cluster.restart(*id);
    }
}

/// The topic has its `count` records, and takes 30 more.
fn check_topic(cluster: &Cluster, count: i32) {
    write_numbered(&cluster.bootstrap(), "t", 3, count..count + 30);
    check_numbered(&cluster.bootstrap(), "t", count + 30);
}

fn check_migrated(cluster: &Cluster, count: i32) {
    cluster.wait("all nodes serve", Cluster::is_whole);
    check_topic(cluster, count);
    let said = must(cluster, 1, "cluster upgrade --finalize");
    assert!(said.contains("chronik.release 3.") && !said.contains("metadata.version"), "{said}");
}

fn check_waiting(cluster: &Cluster, ids: &[usize], advice: &str) {
    for id in ids {
        let trouble = |cluster: &Cluster| cluster.http(*id, "/readyz").unwrap_or_default();
        cluster.wait("the node names the remedy", |it| trouble(it).contains(REMEDY) && trouble(it).contains(advice));
    }
    std::thread::sleep(WATCHED_FOR);
    for id in ids {
        let log = cluster.log(*id);
        assert!(!cluster.is_ready(*id) && log.contains(REMEDY) && !log.contains(MIGRATES), "{log}");
    }
}

/// The segments of all logs in a data directory.
fn segments(data: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let logs = fs::read_dir(data.join("logs")).expect("a directory").flatten();
    let files = logs.flat_map(|log| fs::read_dir(log.path()).into_iter().flatten().flatten()).map(|it| it.path());
    let segments = files.filter(|path| path.extension().is_some_and(|it| it == "log"));
    segments.map(|path| (path.clone(), fs::read(path).expect("read"))).collect()
}

#[test]
#[ignore = "run by tests/run"]
fn kills_during_the_migration_lose_nothing() {
    let seed = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    println!("seed {seed}");
    let mut rng = Rng::new(seed);
    let mut kill_after = |cluster: &mut Cluster, limits_ms: &[u64]| {
        for limit_ms in limits_ms {
            std::thread::sleep(Duration::from_millis(rng.below(*limit_ms)));
            cluster.kill_all_and_restart();
        }
    };
    for commit in [FIRST, RELEASE_0_4] {
        let mut cluster = cluster_of(commit);
        switch(&mut cluster, &[1, 2, 3], &binary());
        cluster.wait("a controller migrates", |cluster| cluster.ids().any(|id| cluster.log(id).contains(MIGRATES)));
        // The entry, the registrations and the log identities follow within seconds.
        kill_after(&mut cluster, &[1, 1_000, 2_000, 3_000, 4_000]);
        check_migrated(&cluster, 30);

        let mut alone = single_broker_of(commit);
        switch(&mut alone, &[1], &binary());
        kill_after(&mut alone, &Vec::from_iter((1..20).map(|step| step * 25)));
        alone.wait("the broker serves", |alone| alone.is_ready(1));
        check_topic(&alone, 30);
    }
}

#[test]
#[ignore = "run by tests/run"]
fn new_nodes_in_a_running_cluster_of_0_4_migrate_nothing_and_can_return() {
    let mut cluster = cluster_of(RELEASE_0_4);
    assert!(must(&cluster, 1, "cluster upgrade").contains("0.4.0 cannot be upgraded node by node"));
    switch(&mut cluster, &[3], &binary());
    check_waiting(&cluster, &[3], "node 1 runs 0.4.0");
    let (_, status) = cluster.run(&["cluster", "status", "--admin", &cluster.admin(3)]);
    assert!(status.contains(REMEDY) && !status.contains("cluster recover"), "{status}");
    assert!(cluster.run(&["cluster", "upgrade", "--admin", &cluster.admin(3)]).1.contains(REMEDY));
    check_topic(&cluster, 30);
    // They are a majority, and elect a controller.
    switch(&mut cluster, &[2], &binary());
    cluster
        .wait("one is the controller", |it| it.status(2).is_some_and(|it| it["quorum"]["without_controller_ms"] == 0));
    // A pause is no time in which node 1 was absent.
    [2, 3].into_iter().for_each(|id| cluster.pause(id));
    std::thread::sleep(Duration::from_secs(11));
    [2, 3].into_iter().for_each(|id| cluster.resume(id));
    check_waiting(&cluster, &[2, 3], "node 1 runs 0.4.0");
    switch(&mut cluster, &[2, 3], &release(RELEASE_0_4));
    cluster.wait("all nodes serve", Cluster::is_whole);
    check_topic(&cluster, 60);
}

#[test]
#[ignore = "run by tests/run"]
fn new_nodes_in_a_cluster_that_0_5_has_not_finalized_migrate_nothing_until_all_are_stopped() {
    let mut cluster = cluster_of(RELEASE_0_4);
    switch(&mut cluster, &[1, 2, 3], &release(PREVIOUS));
    cluster.wait("all nodes serve", Cluster::is_whole);
    switch(&mut cluster, &[3], &binary());
    check_waiting(&cluster, &[3], "`chronik cluster upgrade --finalize` of that release");
    // Node 3 wins about half of the elections, and hands its role back.
    while !cluster.log(3).contains("whose release works with this metadata") {
        let controller = |cluster: &Cluster| cluster.status(1)?["controller"].as_u64().filter(|id| *id != 3);
        cluster.wait("the earlier release controls", |cluster| controller(cluster).is_some());
        let Some(id) = controller(&cluster).map(|id| id as usize) else { continue };
        cluster.kill(id);
        cluster.wait("the other one controls", |it| it.status(3 - id).is_some_and(|it| it["controller"] == 3 - id));
        cluster.restart(id);
        cluster.wait("the node is back", |cluster| cluster.is_ready(id));
    }
    assert!(!cluster.log(3).contains(MIGRATES));
    check_topic(&cluster, 30);
    switch(&mut cluster, &[3], &release(PREVIOUS));
    cluster.wait("all nodes serve", Cluster::is_whole);
    switch(&mut cluster, &[1, 2, 3], &binary());
    check_migrated(&cluster, 60);
}

#[test]
#[ignore = "run by tests/run"]
fn a_node_of_0_4_that_returns_is_refused_and_keeps_its_data() {
    let mut cluster = cluster_of(RELEASE_0_4);
    cluster.terminate(3);
    switch(&mut cluster, &[1, 2], &binary());
    cluster.wait("a majority serves", |cluster| cluster.is_ready(1) && cluster.is_ready(2));
    check_topic(&cluster, 30);

    let before = segments(&cluster.data(3));
    cluster.restart(3);
    cluster.wait("node 3 logs its refusal", |it| it.log(3).contains("which works only with 0.5.0 or later: stop all"));
    std::thread::sleep(WATCHED_FOR);
    assert!(!cluster.is_ready(3) && cluster.is_ready(1) && cluster.is_ready(2));
    cluster.kill(3);
    assert!(before.len() >= 3 && segments(&cluster.data(3)) == before, "its logs have changed");
    cluster.install(3, &binary());
    cluster.restart(3);
    check_migrated(&cluster, 60);
}

/// Puts the folder with the metadata back to its state before the migration. That lacks a topic, whose log must stay.
fn check_older_metadata(mut cluster: Cluster, folder: &str) {
    let [metadata, copy] = [cluster.data(1).join(folder), cluster.home().join("copy")];
    cluster.terminate(1);
    assert!(Command::new("cp").arg("-a").args([&metadata, &copy]).status().expect("cp runs").success());
    cluster.install(1, &binary());
    cluster.restart(1);
    cluster.wait("the node serves", |cluster| cluster.is_ready(1));
    must(&cluster, 1, "topic create later --partitions 1");
    write_numbered(&cluster.bootstrap(), "later", 1, 777..778);
    cluster.terminate(1);
    fs::remove_dir_all(&metadata).expect("removed");
    fs::rename(copy, metadata).expect("put back");
    for _ in 0..2 {
        cluster.restart(1);
        cluster.wait("the node serves", |cluster| cluster.is_ready(1));
        assert!(!must(&cluster, 1, "topic list").contains("later"));
        check_numbered(&cluster.bootstrap(), "t", 30);
        cluster.terminate(1);
        let is_of_later = |segment: &Vec<u8>| segment.windows(16).any(|it| it == b"0000077700000777");
        assert!(segments(&cluster.data(1)).values().any(is_of_later), "its records were deleted");
    }
}

#[test]
#[ignore = "run by tests/run"]
fn an_older_copy_of_the_metadata_of_a_single_broker_deletes_no_log() {
    let folder = format!("logs/{}", LogId { topic: TopicId::METADATA, partition: 0 });
    check_older_metadata(single_broker_of(RELEASE_0_4), &folder);
}

#[test]
#[ignore = "run by tests/run"]
fn an_older_copy_of_the_metadata_of_an_only_voter_deletes_no_log() {
    check_older_metadata(fill(Cluster::start_release(1, &release(RELEASE_0_4))), "metadata");
}

#[test]
#[ignore = "run by tests/run"]
fn a_broker_of_the_first_release_grows_at_its_first_start() {
    let mut cluster = single_broker_of(FIRST);
    cluster.name_voters(1);
    switch(&mut cluster, &[1], &binary());
    check_migrated(&cluster, 30);
    assert!(!cluster.log(1).contains(MIGRATES), "the first snapshot has the levels");
}
