//! Release 0.4.0 leaves former logs and unfinished moves.

use super::release;
use crate::several_disks::{
    WAIT, begin_move, check_numbered, disks_setting, log_folders, move_to, must, partitions_on, write_numbered,
};
use chronik_e2e::broker::binary;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::workload::client_of;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use std::fs;
use std::path::Path;

/// 3 MB, which a move copies in 30 s at the first rate.
const RECORDS: i32 = 300;
const FEW: i32 = 10;

fn bytes_below(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_below(&entry.path())).sum(),
        Err(_) if path.extension().is_some_and(|it| it == "log") => fs::metadata(path).map_or(0, |it| it.len()),
        Err(_) => 0,
    }
}

/// Kills node 1, and starts this program after the change.
fn restart(cluster: &mut Cluster, program: &Path, change: impl FnOnce()) {
    cluster.kill(1);
    change();
    cluster.install(1, program);
    cluster.restart(1);
    cluster.wait("the node serves", |cluster| cluster.is_ready(1));
}

#[test]
#[ignore = "run by tests/run"]
fn a_former_log_and_an_unfinished_move_of_release_0_4_lose_nothing() {
    let earlier = release(super::RELEASE_0_4);
    let settings = ["storage.refill_after_ms=1s", "storage.move_bytes_per_second=100KiB", "cluster.rebalance=off"];
    let mut cluster = Cluster::start_release_with(3, &earlier, &settings);
    let bootstrap = cluster.bootstrap_of(1);
    let [first, second, third, away] = ["first", "second", "third", "away"].map(|name| cluster.home().join(name));
    let serves = |disk: &Path, topic| partitions_on(&bootstrap, disk, topic).contains(&0);
    let admin: AdminClient<DefaultClientContext> = client_of(&bootstrap).create().expect("a client");
    let topics = [
        NewTopic::new("shared", 1, TopicReplication::Fixed(3)),
        NewTopic::new("only", 1, TopicReplication::Variable(&[&[1]])),
    ];
    let created = futures::executor::block_on(admin.create_topics(&topics, &AdminOptions::new())).expect("an answer");
    assert!(created.iter().all(Result::is_ok), "{created:?}");
    cluster.set(1, &disks_setting([&*cluster.data(1), &first, &second, &third]));
    restart(&mut cluster, &earlier, || {
        [&first, &second, &third].iter().for_each(|it| fs::create_dir(it).expect("new"))
    });
    for (topic, disk, records) in [("shared", &first, FEW), ("only", &second, RECORDS)] {
        move_to(&bootstrap, topic, disk);
        write_numbered(&bootstrap, topic, 1, 0..records);
    }
    // A refill would quarantine the source of a move, and 0.4.0 never deletes that.
    WAIT.until("the sources of the moves are deleted", || {
        [&first, &second, &third].map(|disk| log_folders(disk)) == [1, 1, 0]
    });
    restart(&mut cluster, &earlier, || fs::rename(&first, &away).expect("unmounted"));
    cluster.wait("the replica is filled again", |cluster| cluster.is_whole() && !serves(&first, "shared"));
    move_to(&bootstrap, "shared", &cluster.data(1));
    WAIT.until("the third disk is empty", || log_folders(&third) == 0);
    begin_move(&bootstrap, "only", &third);
    WAIT.until("a part is copied", || log_folders(&third) == 1 && bytes_below(&third) > 100_000);

    cluster.set(1, "storage.move_bytes_per_second=100MiB");
    for id in [2, 3] {
        cluster.kill(id);
        cluster.install(id, &binary());
        cluster.restart(id);
    }
    restart(&mut cluster, &binary(), || {
        fs::rename(&away, &first).expect("mounted");
        assert_eq!([&first, &second, &third].map(|disk| log_folders(disk)), [1, 1, 1]);
    });
    WAIT.until("only the moved log is left", || {
        let folders = [&first, &second, &third].map(|disk| log_folders(disk));
        if folders == [0, 0, 1] { Ok(()) } else { Err(format!("{folders:?}")) }
    });
    cluster.wait("all replicas are in sync", Cluster::is_whole);
    check_numbered(&bootstrap, "shared", FEW);
    check_numbered(&bootstrap, "only", RECORDS);

    // The list of the disks records that the only copy was given up.
    restart(&mut cluster, &binary(), || fs::remove_file(third.join("logs/disk.json")).expect("removed"));
    must(&cluster, 1, &format!("disk replace 1 {} --give-up", third.display()));
    WAIT.until("it continues with its log", || serves(&third, "only"));
    check_numbered(&bootstrap, "only", RECORDS);
    assert!(fs::read_to_string(cluster.data(1).join("disks.json")).expect("read").contains("lossy_epoch"));
}
