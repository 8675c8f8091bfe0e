//! Tiered storage, replication through the store and backups with MinIO and with Azurite. `tiers` and `via_store` have the faults.

use crate::tiers::records::{self, PARTITIONS};
use crate::tiers::store::Store;
use crate::tiers::{on_store, run, until_all};
use crate::via_store::{ALL_AMOUNTS, FOLDER, start, total};
use chronik_e2e::cluster::Cluster;
use chronik_e2e::workload::{self, TOPIC};
use std::cell::Cell;
use std::fs;
use std::time::Duration;

const BYTES_READ_BY_FOLLOWERS: &str = "chronik_replication_store_bytes_total{operation=\"read\"}";

/// Runs `chronik backup` with a prefix in the store. It must succeed.
fn backup(cluster: &Cluster, store: &Store, verb: &str, options: &str) {
    let url = store.settings.iter().find_map(|setting| setting.strip_prefix("remote.url=")).expect("a URL");
    let line = format!("backup {verb} {url}/backup {options} --config {}", cluster.config_path(1).display());
    let (has_succeeded, said) = cluster.run(&line.split_whitespace().collect::<Vec<_>>());
    assert!(has_succeeded && !said.contains("Warning"), "{line}: {said}");
}

/// Writes further records until followers have read some from the store. Returns the new end of each partition.
fn write_through_store(cluster: &Cluster, end: i64) -> i64 {
    let end = Cell::new(end);
    let before = total(cluster, BYTES_READ_BY_FOLLOWERS);
    cluster.wait("followers read records from the store", |cluster| {
        let start = end.replace(end.get() + records::count(3));
        records::write(workload::client(cluster), TOPIC, start..end.get(), Duration::ZERO);
        total(cluster, BYTES_READ_BY_FOLLOWERS) > before
    });
    end.get()
}

/// Kills the nodes that run, and starts node 1 alone with what `restore` writes to its empty directory.
fn lose_all_disks(cluster: &mut Cluster, restore: impl FnOnce(&Cluster)) {
    for id in cluster.ids() {
        if cluster.is_running(id) {
            cluster.kill(id);
            fs::remove_dir_all(cluster.data(id)).expect("removed");
        }
    }
    cluster.name_voters(1);
    restore(cluster);
    cluster.start_node(1, &[]);
    cluster.wait("the restored broker serves", |cluster| cluster.is_ready(1));
}

fn use_all_features(store: &Store) {
    let mut cluster =
        start(store, &[ALL_AMOUNTS, "remote.state_interval_ms=1000", "topics.retention_check_interval_ms=500"]);
    let of_cluster = format!("--timeout 60 --bootstrap {}", cluster.bootstrap());
    let via_store = "--config chronik.replication.via=store";
    run(&cluster, &format!("topic create {TOPIC} --partitions {PARTITIONS} --replication-factor 3 {via_store}"));
    cluster.wait("all replicas are in sync", Cluster::is_whole);
    let first_end = write_through_store(&cluster, 0);
    backup(&cluster, store, "create", &of_cluster);
    let end = write_through_store(&cluster, first_end);
    run(&cluster, &format!("topic configure {TOPIC} chronik.replication.via=link"));
    cluster.wait("the objects of replication are deleted", |_| store.keys(FOLDER).is_empty());
    backup(&cluster, store, "create", &format!("--delete-after 0s {of_cluster}"));
    assert_eq!(store.keys("backup/manifests/").len(), 1);
    backup(&cluster, store, "verify", "");
    backup(&cluster, store, "restore-topic", &format!("{TOPIC} --as copy {of_cluster}"));
    records::read(workload::client(&cluster), "copy", [end; _]);

    run(&cluster, &format!("topic configure {TOPIC} remote.storage.enable=true local.retention.bytes=0"));
    until_all(&cluster, "local_start", |start| start == end);
    records::read(workload::client(&cluster), TOPIC, [end; _]);
    run(&cluster, "remote status");
    let (is_intact, said) = on_store(&cluster, "verify");
    assert!(is_intact, "{said}");

    cluster.wait("the state is uploaded", |_| !store.keys("state/metadata").is_empty());
    lose_all_disks(&mut cluster, |cluster| {
        let (has_succeeded, said) = on_store(cluster, "restore --old-cluster-is-gone");
        assert!(has_succeeded, "{said}");
    });
    records::read(workload::client(&cluster), TOPIC, [end; _]);
    run(&cluster, &format!("topic delete {TOPIC} --now"));
    cluster.wait("the objects of the topic are deleted", |_| store.keys("/topics/").is_empty());

    lose_all_disks(&mut cluster, |cluster| {
        backup(cluster, store, "restore", &format!("--data-dir {}", cluster.data(1).display()))
    });
    records::read(workload::client(&cluster), TOPIC, [end; _]);
}

#[test]
#[ignore = "run by tests/run"]
fn tiers_replication_and_backups_work_with_minio() {
    Store::minio().iter().for_each(use_all_features);
}

#[test]
#[ignore = "run by tests/run"]
fn tiers_replication_and_backups_work_with_azurite() {
    Store::azurite().iter().for_each(use_all_features);
}
