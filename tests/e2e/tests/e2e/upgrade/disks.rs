//! Release 0.3.0 knows only the data directory, and would take a log on another disk for lost. So it must never meet one.

use super::{UNKNOWN_TO_0_3, release};
use crate::several_disks::{
    WAIT, await_state, check_numbered, disks_setting, log_folders, move_to, must, partitions_on, write_numbered,
};
use chronik_e2e::broker::binary;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::mounts::MountPoint;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{PARTITIONS, TOPIC, check, create_topic};
use std::time::Duration;

const EARLIER: &str = "d2f03bd";

/// Restarts a node with this release and its disk, or with the earlier release, which refuses the key.
fn restart(cluster: &mut Cluster, id: usize, disk: Option<&MountPoint>) {
    if !cluster.has_ended(id) {
        cluster.kill(id);
    }
    match disk {
        Some(disk) => {
            cluster.install(id, &binary());
            cluster.set(id, &disks_setting([disk.path()]));
        }
        None => {
            cluster.install(id, &release(EARLIER));
            cluster.set(id, "storage.disks=");
        }
    }
    cluster.restart(id);
}

/// Starts the earlier release on a node that has logs on its disk, and then this release again.
fn check_refusal(cluster: &mut Cluster, id: usize, disk: &MountPoint) {
    cluster.terminate(id);
    let files = disk.files();
    let logs = log_folders(&cluster.data(id));
    restart(cluster, id, None);
    WAIT.until("the earlier release says why it does not serve", || cluster.log(id).contains(UNKNOWN_TO_0_3));
    assert!(!cluster.is_ready(id));
    assert_eq!(log_folders(&cluster.data(id)), logs, "it has created or deleted logs");
    assert_eq!(disk.files(), files);
    restart(cluster, id, Some(disk));
    await_state(cluster, id, disk, &["online"]);
}

#[test]
#[ignore = "run by tests/run"]
fn further_disks_stay_empty_while_an_earlier_release_may_return() {
    let Some(disks) = (0..3).map(|_| MountPoint::with_blank_disk()).collect::<Option<Vec<_>>>() else { return };
    let mut cluster = Cluster::start_release(3, &release(EARLIER));
    create_topic(&cluster);
    let writer = Writer::start_with_pause(&cluster, Duration::from_millis(50));
    let upgrade = |cluster: &mut Cluster, id: usize| {
        restart(cluster, id, Some(&disks[id - 1]));
        cluster.wait("the node is back and in sync", Cluster::is_whole);
        await_state(cluster, id, &disks[id - 1], &["not_finalized"]);
    };
    cluster.ids().for_each(|id| upgrade(&mut cluster, id));
    must(&cluster, 1, "topic create later --partitions 3 --replication-factor 3");
    write_numbered(&cluster.bootstrap(), "later", 3, 0..30);
    for disk in &disks {
        assert_eq!(disk.files(), []);
    }

    restart(&mut cluster, 2, None);
    cluster.wait("the earlier release has all its replicas", Cluster::is_whole);
    writer.goes_on("after the downgrade");
    upgrade(&mut cluster, 2);

    // The data directories are not in the list, so the nodes drain them.
    must(&cluster, 1, "cluster upgrade --finalize");
    for id in cluster.ids() {
        let moved = || partitions_on(&cluster.bootstrap_of(id), disks[id - 1].path(), TOPIC).len();
        WAIT.until("the replicas are on the disk", || moved() == PARTITIONS as usize);
    }
    check_refusal(&mut cluster, 2, &disks[1]);
    cluster.wait("the node is back and in sync", Cluster::is_whole);
    check(&cluster, &[writer.finish()]);
    check_numbered(&cluster.bootstrap(), "later", 30);
}

#[test]
#[ignore = "run by tests/run"]
fn an_earlier_release_refuses_a_single_broker_with_a_further_disk() {
    let Some(disk) = MountPoint::with_blank_disk() else { return };
    let mut cluster = Cluster::start_alone_with(None, &[&disks_setting([disk.path()])]);
    await_state(&cluster, 1, &disk, &["online"]);
    must(&cluster, 1, "topic create only --partitions 1");
    move_to(&cluster.bootstrap(), "only", disk.path());
    write_numbered(&cluster.bootstrap(), "only", 1, 0..30);
    check_refusal(&mut cluster, 1, &disk);
    check_numbered(&cluster.bootstrap(), "only", 30);
}
