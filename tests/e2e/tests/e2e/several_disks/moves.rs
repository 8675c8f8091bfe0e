//! Replicas move between the disks of a node while clients write and read.

use super::{
    Site, WAIT, await_state, check_numbered, command, disks_setting, listed, log_folders, must, partitions_on,
    write_numbered,
};
use chronik_e2e::cluster::Cluster;
use chronik_e2e::mounts::MountPoint;
use chronik_e2e::workload::clients::Clients;
use chronik_e2e::workload::{PARTITIONS, seeded, sleep_up_to};

/// About 3 MB for each partition.
const BALLAST_RECORDS: i32 = 300 * PARTITIONS;

fn create_numbered(cluster: &Cluster, topic: &str, records: i32) {
    must(cluster, 1, &format!("topic create {topic} --partitions {PARTITIONS} --replication-factor 3"));
    write_numbered(&cluster.bootstrap(), topic, PARTITIONS, 0..records);
}

#[test]
#[ignore = "run by tests/run"]
fn a_disk_is_drained_while_nodes_are_killed_and_is_then_removed() {
    // The ballast of the disk needs a minute at this rate, so the kills interrupt the drain.
    let Some(mut site) = Site::start(&["storage.move_bytes_per_second=200KiB"]) else { return };
    let mut rng = seeded(110);
    create_numbered(&site.cluster, "ballast", BALLAST_RECORDS);
    create_numbered(&site.cluster, "deleted", PARTITIONS);
    must(&site.cluster, 1, "topic delete deleted");
    // Their groups add a compacted topic.
    let clients = Clients::start(&site.cluster);
    let drain = format!("disk drain 2 {}", site.disk(2, 1).name());
    let (is_drained, said) = command(&site.cluster, 1, &format!("{drain} --check"));
    assert!(!is_drained, "{said}");

    must(&site.cluster, 1, &format!("{drain} --no-wait"));
    for victims in [&[2][..], &[1], &[2], &[1, 2, 3]] {
        WAIT.until("a replica moves, or all have moved", || {
            let row = listed(&site.cluster, 2, site.disk(2, 1));
            row["moves_out"].as_u64() > Some(0) || row["left_to_drain"] == 0
        });
        sleep_up_to(&mut rng, 1_500);
        victims.iter().for_each(|id| site.cluster.kill(*id));
        sleep_up_to(&mut rng, 2_000);
        victims.iter().for_each(|id| site.cluster.restart(*id));
        site.await_whole();
        clients.go_on(&format!("after the kill of {victims:?}"));
    }
    must(&site.cluster, 1, &format!("{drain} --rate 50MiB"));
    must(&site.cluster, 1, &format!("{drain} --check"));
    assert_eq!(log_folders(site.disk(2, 1).path()), 0, "{:?}", site.disk(2, 1).files());

    site.restart(2, |site| {
        drop(site.disks[1].remove(1).unmount());
        site.cluster.set(2, &disks_setting(site.disks[1].iter().map(MountPoint::path)));
    });
    must(&site.cluster, 1, "topic restore deleted");
    must(&site.cluster, 1, "cluster health --wait");
    site.await_all_partitions(2);
    check_numbered(&site.cluster.bootstrap(), "ballast", BALLAST_RECORDS);
    check_numbered(&site.cluster.bootstrap(), "deleted", PARTITIONS);
    site.finish(clients);
}

#[test]
#[ignore = "run by tests/run"]
fn a_node_balances_its_disks_when_it_gets_another_one() {
    /// About half of a disk.
    const RECORDS: i32 = 2_000 * PARTITIONS;
    let Some(disks) = (0..2).map(|_| MountPoint::with_blank_disk()).collect::<Option<Vec<_>>>() else { return };
    let first = disks_setting([disks[0].path()]);
    let mut cluster = Cluster::start(1, &[&first, "cluster.rebalance_interval_ms=500"]);
    await_state(&cluster, 1, &disks[0], &["online"]);
    must(&cluster, 1, &format!("topic create ballast --partitions {PARTITIONS}"));
    write_numbered(&cluster.bootstrap(), "ballast", PARTITIONS, 0..RECORDS);

    cluster.terminate(1);
    cluster.set(1, &disks_setting(disks.iter().map(MountPoint::path)));
    cluster.restart(1);
    await_state(&cluster, 1, &disks[1], &["online"]);
    let count = |disk: &MountPoint| partitions_on(&cluster.bootstrap(), disk.path(), "ballast").len();
    WAIT.until("each disk has at least a third of the replicas", || {
        let counts = [count(&disks[0]), count(&disks[1])];
        if counts.iter().all(|count| *count >= PARTITIONS as usize / 3) { Ok(()) } else { Err(format!("{counts:?}")) }
    });
    check_numbered(&cluster.bootstrap(), "ballast", RECORDS);
}
