//! Disks of a cluster fail or are mixed up, while three clients write and two groups read.

use super::{Site, WAIT, check_numbered, command, listed, log_folders, must, partitions_on, write_numbered};
use chronik_e2e::mounts::Medium;
use chronik_e2e::workload::clients::Clients;
use chronik_e2e::workload::{TOPIC, leaders};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const SOON_REFILLED: &str = "storage.refill_after_ms=5s";
const NEVER_REFILLED: &str = "storage.refill_after_ms=1h";
/// The state depends on whether a call for an open file fails first.
pub const PULLED: &[&str] = &["absent", "failed"];

impl Site {
    /// Waits until other nodes lead these partitions, while all others have their leaders from `before`.
    fn await_other_leaders(&self, id: usize, partitions: &BTreeSet<i32>, before: &BTreeMap<i32, usize>) {
        WAIT.until("other nodes lead the partitions of the disk, and no more", || {
            let now = leaders(&self.cluster);
            let is_right = |(partition, former): (&i32, &usize)| match now.get(partition) {
                Some(leader) if partitions.contains(partition) => *leader != id,
                leader => leader == Some(former),
            };
            if before.iter().all(is_right) { Ok(()) } else { Err(format!("{before:?} became {now:?}")) }
        });
    }

    /// A disk on which the node leads a partition.
    pub(super) fn leading_disk(&self, id: usize) -> usize {
        let led = |disk: usize| {
            let leaders = leaders(&self.cluster);
            self.partitions(id, disk).iter().filter(|partition| leaders.get(*partition) == Some(&id)).count()
        };
        WAIT.until("the node leads", || (0..3).find(|disk| led(*disk) > 0))
    }
}

#[test]
#[ignore = "run by tests/run"]
fn the_replicas_of_a_pulled_disk_are_filled_again_and_the_disk_returns() {
    let Some(mut site) = Site::start(&[SOON_REFILLED]) else { return };
    let clients = Clients::start(&site.cluster);
    let disk = site.leading_disk(2);
    let lost = site.partitions(2, disk);
    let before = leaders(&site.cluster);
    let pulled = site.disk_mut(2, disk).pull();
    site.await_state(2, disk, PULLED);
    site.await_problem("disk_offline", 2, disk);
    site.await_other_leaders(2, &lost, &before);
    clients.go_on("without the disk");
    site.await_all_partitions(2);
    site.await_whole();

    // Now the node has records that only one other node has, too.
    site.cluster.kill(3);
    clients.go_on("with the refilled replicas, and without node 3");
    site.cluster.restart(3);
    site.await_whole();
    assert!(!site.cluster.has_ended(2), "the node has kept running");
    site.restart(2, |_| {});
    site.await_state(2, disk, &["absent"]);
    site.await_whole();
    assert!(site.disk(2, disk).is_empty(), "the mount point has {:?}", site.disk(2, disk).files());

    site.disk_mut(2, disk).mount(pulled);
    site.await_state(2, disk, &["online"]);
    clients.go_on("after the return of the disk");
    site.finish(clients);
}

#[test]
#[ignore = "run by tests/run"]
fn a_pulled_disk_that_returns_in_time_keeps_its_replicas() {
    let Some(mut site) = Site::start(&[NEVER_REFILLED]) else { return };
    let clients = Clients::start(&site.cluster);
    let disk = site.leading_disk(1);
    let partitions = site.partitions(1, disk);
    // A start that the disk misses does not make it old.
    for is_restarted in [false, true] {
        let pulled = site.disk_mut(1, disk).pull();
        site.await_state(1, disk, PULLED);
        clients.go_on("without the disk");
        if is_restarted {
            site.restart(1, |_| {});
            clients.go_on("after a start without the disk");
        }
        site.disk_mut(1, disk).mount(pulled);
        site.await_state(1, disk, &["online"]);
        site.await_whole();
        assert_eq!(site.partitions(1, disk), partitions);
    }
    site.finish(clients);
}

#[test]
#[ignore = "run by tests/run"]
fn a_failed_disk_can_be_mounted_again_while_its_node_runs() {
    let Some(mut site) = Site::start(&[NEVER_REFILLED]) else { return };
    let clients = Clients::start(&site.cluster);
    let disk = site.leading_disk(1);
    site.disk(1, disk).shut_down();
    site.await_state(1, disk, &["failed"]);
    let medium = WAIT.until("the node has closed its files", || site.disk_mut(1, disk).try_unmount());
    site.disk_mut(1, disk).mount(medium);
    site.await_state(1, disk, &["online"]);
    site.finish(clients);
}

#[test]
#[ignore = "run by tests/run"]
fn a_blank_disk_is_used_only_after_the_operator_has_replaced_the_former_one() {
    let Some(mut site) = Site::start(&[NEVER_REFILLED]) else { return };
    let clients = Clients::start(&site.cluster);
    let former_id = listed(&site.cluster, 3, site.disk(3, 0))["id"].take();
    drop(site.disk_mut(3, 0).pull());
    site.await_state(3, 0, PULLED);
    site.restart(3, |site| site.disk_mut(3, 0).mount(Medium::blank()));
    site.await_state(3, 0, &["absent"]);
    clients.go_on("with a blank disk");
    assert_eq!(site.disk(3, 0).files(), []);
    assert!(!command(&site.cluster, 1, "cluster health").0);

    must(&site.cluster, 1, &format!("disk replace 3 {}", site.disk(3, 0).name()));
    site.await_state(3, 0, &["online"]);
    assert_ne!(listed(&site.cluster, 3, site.disk(3, 0))["id"], former_id);
    site.await_all_partitions(3);
    assert!(!site.partitions(3, 0).is_empty(), "the emptiest disk gets replicas");
    must(&site.cluster, 1, "cluster health --wait");
    site.finish(clients);
}

#[test]
#[ignore = "run by tests/run"]
fn the_last_eligible_replicas_are_given_up_only_on_request_and_another_one_then_leads() {
    let Some(mut site) = Site::start(&[NEVER_REFILLED]) else { return };
    write_numbered(&site.cluster.bootstrap_of(1), TOPIC, 1, 0..10);
    let disk_of = |id| (0..3).find(|disk| site.partitions(id, *disk).contains(&0)).expect("it has the partition");
    let [first, second, third] = [1, 2, 3].map(disk_of);
    let await_set = |site: &Site, set: &str, nodes: &[u64]| {
        WAIT.until(&format!("{set} is {nodes:?}"), || {
            let rows = site.cluster.status(1).unwrap_or_default()["not_in_sync"].take();
            let is_it = |row: &Value| {
                let members = BTreeSet::from_iter(row[set].as_array().into_iter().flatten().filter_map(Value::as_u64));
                row["topic"] == TOPIC && row["partition"] == 0 && members.iter().eq(nodes)
            };
            if rows.as_array().is_some_and(|all| all.iter().any(is_it)) { Ok(()) } else { Err(rows) }
        });
    };
    let pulled = site.disk_mut(3, third).pull();
    await_set(&site, "in_sync", &[1, 2]);
    drop(site.disk_mut(2, second).pull());
    await_set(&site, "in_sync", &[1]);
    drop(site.disk_mut(1, first).pull());
    await_set(&site, "eligible", &[1, 2]);
    site.disk_mut(3, third).mount(pulled);
    site.await_state(3, third, &["online"]);

    for (id, disk) in [(1, first), (2, second)] {
        let forget = format!("disk forget {id} {} --no-wait", site.disk(id, disk).name());
        let (is_ok, said) = command(&site.cluster, id, &forget);
        assert!(!is_ok && said.contains("only copy"), "{said}");
        must(&site.cluster, id, &format!("{forget} --give-up"));
    }
    site.await_whole();
    check_numbered(&site.cluster.bootstrap_of(1), TOPIC, 10);
}

#[test]
#[ignore = "run by tests/run"]
fn a_snapshot_from_the_same_run_never_serves() {
    // Otherwise node 1 alone would have the last offsets of the groups, which would then wait for its disk.
    let settings = [SOON_REFILLED, "topics.default_replication_factor=3", "topics.min_insync_replicas=2"];
    let Some(mut site) = Site::start(&settings) else { return };
    let clients = Clients::start(&site.cluster);
    let disk = site.leading_disk(1);
    let snapshot = site.disk(1, disk).snapshot();
    site.await_whole();
    // The next records are only on nodes 1 and 2. Node 1 stops last, so it is the first choice for all partitions.
    site.cluster.terminate(3);
    clients.go_on("without node 3");
    site.cluster.terminate(2);
    site.cluster.terminate(1);
    drop(site.disk_mut(1, disk).unmount());
    site.disk_mut(1, disk).mount(snapshot);
    let files = site.disk(1, disk).files();
    site.cluster.restart(1);
    site.cluster.restart(3);
    site.await_state(1, disk, &["older_copy"]);
    site.cluster.restart(2);
    clients.go_on("with the older copy");
    site.await_problem("disk_offline", 1, disk);
    site.await_all_partitions(1);
    site.await_whole();
    assert_eq!(site.disk(1, disk).files(), files, "the older copy is left as it is");

    must(&site.cluster, 1, &format!("disk replace 1 {}", site.disk(1, disk).name()));
    site.await_state(1, disk, &["online"]);
    site.finish(clients);
}

#[test]
#[ignore = "run by tests/run"]
fn a_disk_that_returns_old_to_a_running_node_is_recognised() {
    let Some(mut site) = Site::start(&[NEVER_REFILLED]) else { return };
    let clients = Clients::start(&site.cluster);
    let disk = site.leading_disk(2);
    let snapshot = site.disk(2, disk).snapshot();
    // The node records a counter before it writes the next one.
    for _ in 0..3 {
        let identity = || std::fs::read(site.disk(2, disk).path().join("logs/disk.json")).expect("it exists");
        let before = identity();
        WAIT.until("the counter rises", || identity() != before);
    }
    drop(site.disk_mut(2, disk).pull());
    site.await_state(2, disk, PULLED);
    site.disk_mut(2, disk).mount(snapshot);
    site.await_state(2, disk, &["older_copy"]);
    clients.go_on("with the older copy");
    assert_eq!(site.partitions(2, disk), BTreeSet::new());

    must(&site.cluster, 2, &format!("disk replace 2 {}", site.disk(2, disk).name()));
    site.await_all_partitions(2);
    site.finish(clients);
}

#[test]
#[ignore = "run by tests/run"]
fn swapped_disks_work_and_foreign_disks_and_clones_are_left_alone() {
    let Some(mut site) = Site::start(&[NEVER_REFILLED]) else { return };
    let clients = Clients::start(&site.cluster);
    let before = [0, 1].map(|disk| site.partitions(2, disk));
    site.restart(2, |site| {
        let first = site.disk_mut(2, 0).unmount();
        let second = site.disk_mut(2, 1).unmount();
        site.disk_mut(2, 0).mount(second);
        site.disk_mut(2, 1).mount(first);
    });
    site.await_whole();
    assert_eq!([1, 0].map(|disk| site.partitions(2, disk)), before);
    clients.go_on("with swapped disks");

    // Both have logs with the names that the node expects.
    for (state, id, disk) in [("foreign", 1, 0), ("clone", 2, 1)] {
        site.cluster.terminate(2);
        let own = site.disk_mut(2, 0).unmount();
        let other = site.disk(id, disk).snapshot();
        site.disk_mut(2, 0).mount(other);
        let files = site.disk(2, 0).files();
        assert!(log_folders(site.disk(2, 0).path()) > 0);
        site.cluster.restart(2);
        site.await_state(2, 0, &[state]);
        site.await_state(2, 1, &["online"]);
        clients.go_on(&format!("with a disk in the state {state}"));
        assert_eq!(site.partitions(2, 0), BTreeSet::new());
        assert_eq!(site.disk(2, 0).files(), files);
        site.restart(2, |site| {
            drop(site.disk_mut(2, 0).unmount());
            site.disk_mut(2, 0).mount(own);
        });
        site.await_whole();
        assert_eq!([1, 0].map(|disk| site.partitions(2, disk)), before);
    }
    site.finish(clients);
}

#[test]
#[ignore = "run by tests/run"]
fn a_disk_that_hangs_affects_only_its_replicas() {
    let Some(site) = Site::start(&[NEVER_REFILLED]) else { return };
    let clients = Clients::start(&site.cluster);
    let disk = site.leading_disk(3);
    let partitions = site.partitions(3, disk);
    let before = leaders(&site.cluster);
    let hang = site.disk(3, disk).hang();
    site.await_state(3, disk, &["failed"]);
    site.await_problem("disk_offline", 3, disk);
    site.await_other_leaders(3, &partitions, &before);
    clients.go_on("while the disk hangs");
    drop(hang);
    site.await_state(3, disk, &["online"]);
    site.await_whole();
    assert_eq!(site.partitions(3, disk), partitions);
    site.finish(clients);
}

#[test]
#[ignore = "run by tests/run"]
fn a_full_disk_affects_only_its_replicas() {
    // Otherwise the node moves the replicas away.
    let Some(site) = Site::start(&[NEVER_REFILLED, "cluster.rebalance=off"]) else { return };
    let clients = Clients::start(&site.cluster);
    let disk = site.leading_disk(1);
    let partitions = site.partitions(1, disk);
    let before = leaders(&site.cluster);
    let filler = site.disk(1, disk).fill();
    site.await_problem("disk_full", 1, disk);
    site.await_other_leaders(1, &partitions, &before);
    clients.go_on("while the disk is full");
    assert_eq!(listed(&site.cluster, 1, site.disk(1, disk))["state"], "online");

    must(&site.cluster, 1, "topic create later --partitions 6 --replication-factor 3");
    let placed = |disk: usize| partitions_on(&site.cluster.bootstrap_of(1), site.disk(1, disk).path(), "later");
    WAIT.until("the new replicas are placed", || (0..3).map(|disk| placed(disk).len()).sum::<usize>() == 6);
    assert_eq!(placed(disk), BTreeSet::new());
    drop(filler);
    site.await_whole();
    assert_eq!(site.partitions(1, disk), partitions);
    site.finish(clients);
}
