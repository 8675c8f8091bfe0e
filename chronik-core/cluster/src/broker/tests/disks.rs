//! A node with several disks. [`LOG`] is on the disk `a`, unless a test says otherwise.

use super::mounts::Node;
use super::*;
use chronik_config::Rebalance;
use chronik_core::disks::DiskState;
use chronik_core::metadata::log_comparison::ComparisonRecord;
use chronik_core::metadata::records::PartitionRecord;
use chronik_replicas::engines::state_files::DISKS;
use chronik_replicas::partitions::disks::Refusal;
use chronik_runtime::lock;
use std::fs;
use std::path::Path;

pub(super) const OTHER: LogId = LogId { topic: TOPIC, partition: 1 };
pub(super) const BOTH: &[&str] = &["a", "b"];

/// A running node with one record in [`LOG`].
pub(super) async fn running(replicas: &[i32]) -> (Cluster, Node) {
    let mut cluster = Cluster::new(replicas);
    let mut node = cluster.start_on(BOTH).await;
    if cluster.holders(LOG) == ["b"] {
        node.stop().await;
        swap(&cluster);
        node = cluster.start_on(BOTH).await;
    }
    assert_eq!([cluster.holders(LOG), cluster.holders(OTHER)], [["a"], ["b"]]);
    add_record(&node.replicas).await;
    (cluster, node)
}

pub(super) async fn stopped(replicas: &[i32]) -> Cluster {
    let (cluster, node) = running(replicas).await;
    node.stop().await;
    cluster
}

fn swap(cluster: &Cluster) {
    [("a", "between"), ("b", "a"), ("between", "b")].iter().for_each(|(from, to)| cluster.rename(from, to));
}

pub(super) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("created");
    for entry in fs::read_dir(from).expect("listed").flatten() {
        match entry.path().is_dir() {
            true => copy(&entry.path(), &to.join(entry.file_name())),
            false => drop(fs::copy(entry.path(), to.join(entry.file_name())).expect("copied")),
        }
    }
}

#[tokio::test]
async fn swapped_mounts_are_served() {
    let mut cluster = stopped(&[1]).await;
    swap(&cluster);
    let node = cluster.start_on(BOTH).await;
    assert_eq!((node.end(), &node.lost, node.was_clean), (Some(Offset(1)), &Lost::NOTHING, true));
    assert_eq!(node.disks.path_of(LOG), cluster.path("b"));
}

#[tokio::test]
async fn an_only_copy_waits_for_its_disk_however_many_starts_that_misses() {
    let mut cluster = stopped(&[1]).await;
    cluster.rename("a", "unmounted");
    cluster.start_on(BOTH).await.stop().await;
    let node = cluster.start_on(BOTH).await;
    node.until("it is named", |node| node.disk("a").stuck.is_some()).await;
    assert_eq!((node.disk("a").state, node.disk("a").replicas), (DiskState::Absent, vec![LOG]));
    assert_eq!((node.offline(), &node.lost), (vec![LOG], &Lost::NOTHING));
    assert!(cluster.holders(LOG).is_empty() && !Path::new(&cluster.path("a")).exists());
    cluster.rename("unmounted", "a");
    node.until("it returns", |node| node.offline().is_empty()).await;
    assert_eq!(node.end(), Some(Offset(1)));
}

#[tokio::test]
async fn an_older_copy_is_served_only_when_the_later_records_are_given_up() {
    let (mut cluster, node) = running(&[1]).await;
    copy(Path::new(&cluster.path("a")), Path::new(&cluster.path("snapshot")));
    add_record(&node.replicas).await;
    node.stop().await;
    cluster.rename("a", "original");
    cluster.rename("snapshot", "a");
    let node = cluster.start_on(BOTH).await;
    assert_eq!((node.disk("a").state, node.offline()), (DiskState::OlderCopy, vec![LOG]));
    let refusal = node.disks.replace(&cluster.path("a"), false).await.expect_err("records would be lost");
    assert!(refusal.contains("t-0") && refusal.contains("--give-up"), "{refusal}");
    // The node works before each call to the disk, also while it does not know the logs there.
    let mount = &node.mounts[0];
    *lock(&mount.hung) = Some(Vec::new());
    let slow_disk = async {
        while node.disk("a").state != DiskState::Online {
            tokio::task::yield_now().await;
            node.disks.work().await;
            let jobs = lock(&mount.hung).replace(Vec::new());
            jobs.into_iter().flatten().for_each(|job| job());
        }
        let jobs = lock(&mount.hung).take();
        jobs.into_iter().flatten().for_each(|job| job());
    };
    let path = cluster.path("a");
    tokio::join!(node.disks.replace(&path, true), slow_disk).0.expect("replaced");
    node.until("it continues", |node| node.offline().is_empty()).await;
    assert_eq!((node.end(), cluster.holders(LOG)), (Some(Offset(1)), vec!["a"]));
}

#[tokio::test]
async fn what_may_be_a_second_name_of_a_used_directory_does_not_become_a_new_disk() {
    let (mut cluster, node) = running(&[1]).await;
    node.stop().await;
    fs::remove_dir_all(cluster.path("b")).expect("unmounted");
    copy(Path::new(&cluster.path("a")), Path::new(&cluster.path("b")));
    let node = cluster.start_on(BOTH).await;
    let refusal = node.disks.replace(&cluster.path("b"), true).await.expect_err("it may be the disk a");
    assert!(refusal.contains("identity of another disk"), "{refusal}");

    fs::remove_dir_all(cluster.path("b")).expect("unmounted");
    let metadata = format!("{}/logs/{}", cluster.path("b"), chronik_replicas::metadata::log::METADATA_LOG);
    fs::create_dir_all(metadata).expect("created");
    let refusal = node.disks.replace(&cluster.path("b"), true).await.expect_err("it may be the data directory");
    assert!(refusal.contains("metadata log"), "{refusal}");
    assert_eq!(node.disk("a").state, DiskState::Online);
}

#[tokio::test]
async fn a_disk_that_is_newer_than_the_data_directory_waits_for_a_restart() {
    let mut cluster = stopped(&[1]).await;
    copy(Path::new(&cluster.path("data")), Path::new(&cluster.path("snapshot")));
    let snapshot_of_b = cluster.path("snapshot-b");
    copy(Path::new(&cluster.path("b")), Path::new(&snapshot_of_b));
    cluster.start_on(BOTH).await.stop().await;
    for (disk, snapshot) in [("data", "snapshot"), ("b", "snapshot-b")] {
        fs::remove_dir_all(cluster.path(disk)).expect("removed");
        cluster.rename(snapshot, disk);
    }
    cluster.rename("a", "unmounted");
    let node = cluster.start_on(BOTH).await;
    cluster.rename("unmounted", "a");
    let is_refused = |node: &Node| node.disk("a").why.is_some_and(|why| why.contains("restart the node"));
    node.until("it is judged", |node| is_refused(node) || node.offline().is_empty()).await;
    assert_eq!(node.offline(), [LOG]);
    node.stop().await;
    let node = cluster.start_on(BOTH).await;
    assert_eq!((node.end(), node.was_clean), (Some(Offset(1)), false));
}

#[tokio::test]
async fn the_log_of_a_returned_plugin_waits_for_the_disk_that_may_have_replaced_it() {
    let mut cluster = stopped(&[2, 1]).await;
    cluster.write("cold", 3, Some("serves 3")).await;
    cluster.rename("a", "unmounted");
    let node = cluster.start_on(BOTH).await;
    assert_eq!((node.end(), node.offline()), (None, vec![LOG]));
}

#[tokio::test]
async fn a_log_that_was_moved_by_hand_during_a_move_to_a_plugin_is_used_when_it_is_back() {
    let mut cluster = stopped(&[1]).await;
    cluster.write("cold", 0, Some("copy")).await;
    for (from, to, end) in [("a", "b", None), ("b", "a", Some(Offset(1)))] {
        cluster.rename(&format!("{from}/logs/{LOG}"), &format!("{to}/logs/{LOG}"));
        let node = cluster.start_on(BOTH).await;
        assert_eq!(node.end(), end);
        node.stop().await;
    }
}

#[tokio::test]
async fn a_refill_takes_no_former_log_if_a_plugin_has_the_replica() {
    let mut cluster = stopped(&[2, 1]).await;
    cluster.write("a/logs", 0, Some("serves 4")).await;
    let folder = |disk| Path::new(&cluster.path(disk)).join(format!("logs/{LOG}"));
    copy(&folder("a"), &folder("b"));
    cluster.write("cold", 3, Some("serves 3")).await;
    cluster.rename("a", "unmounted");
    let node = cluster.start_on(BOTH).await;
    cluster.hear(&node).await;
    node.until("it continues", |node| node.end().is_some()).await;
    assert_eq!(node.end(), Some(Offset(3)), "the former log has the higher mark, but only one record");
}

#[tokio::test]
async fn a_move_keeps_the_log_that_was_set_aside() {
    let (cluster, node) = running(&[1]).await;
    let folder = format!("{LOG}.damaged");
    let aside = Path::new(&cluster.path("a")).join("logs").join(&folder);
    fs::create_dir(&aside).expect("created");
    node.disks.drain(&cluster.path("a"), true).await.expect("there is another");
    node.until("it is drained", |node| node.disk("a").left_to_drain == 0).await;
    assert!(aside.exists());
    node.until("it is named", |node| node.disk("a").set_aside == [folder.as_str()]).await;
    assert!(node.disks.forget(&cluster.path("a"), false).await.is_err_and(|why| why.contains(&folder)));
}

#[tokio::test]
async fn a_replica_that_may_be_ahead_of_its_leader_counts_as_an_only_copy() {
    let (mut cluster, node) = running(&[2, 1]).await;
    assert_eq!(node.disks.only_copies(&cluster.path("a")), Ok(Vec::new()));
    let state = cluster.image.partition(TOPIC, 0).expect("it exists");
    let uncompared = PartitionRecord {
        topic_id: TOPIC.0.to_vec(),
        replicas: vec![2, 1],
        isr: vec![2],
        leader: 2,
        leader_epoch: state.leader_epoch.0 + 1,
        partition_epoch: state.partition_epoch + 1,
        comparison: Some(Box::new(ComparisonRecord { awaited: vec![1], ..Default::default() })),
        ..PartitionRecord::default()
    };
    let delta = cluster.apply(vec![Record::Partition(uncompared)]);
    cluster.tell(&node.replicas, delta).await;
    assert_eq!(node.disks.only_copies(&cluster.path("a")), Ok(vec!["t-0".to_owned()]));
}

#[tokio::test]
async fn a_disk_that_was_given_up_stays_so_after_a_restart() {
    let mut cluster = stopped(&[1]).await;
    cluster.rename("a", "unmounted");
    let node = cluster.start_on(BOTH).await;
    assert!(node.disks.forget(&cluster.path("a"), false).await.is_err_and(|why| why.contains("t-0")));
    node.disks.forget(&cluster.path("a"), true).await.expect("given up");
    node.stop().await;
    cluster.rename("unmounted", "a");
    let node = cluster.start_on(BOTH).await;
    node.until("it continues", |node| node.offline().is_empty()).await;
    assert_eq!((node.end(), node.disk("a").state), (Some(Offset(0)), DiskState::Unused));
    assert_eq!(cluster.holders(LOG), ["a", "b"]);
}

#[tokio::test]
async fn a_failed_or_hung_disk_takes_only_its_replicas_offline_and_returns() {
    for hangs in [false, true] {
        let (mut cluster, node) = running(&[2, 1]).await;
        let mount = node.mounts[0].clone();
        mount.is_broken.store(!hangs, Ordering::Relaxed);
        *lock(&mount.hung) = hangs.then(Vec::new);
        node.until("it fails", |node| node.offline() == [LOG]).await;
        assert_eq!([node.disk("a").state, node.disk("b").state], [DiskState::Failed, DiskState::Online]);
        mount.is_broken.store(false, Ordering::Relaxed);
        let jobs = lock(&mount.hung).take();
        jobs.into_iter().flatten().for_each(|job| job());
        node.until("it returns", |node| node.offline().is_empty()).await;
        assert_eq!((node.end(), cluster.holders(LOG)), (Some(Offset(1)), vec!["a"]));
        node.stop().await;
        let node = cluster.start_on(BOTH).await;
        assert!(!node.was_clean, "the disk may have lost unsynced records");
        node.stop().await;
        assert!(cluster.start_on(BOTH).await.was_clean);
    }
}

#[tokio::test]
async fn a_replica_is_filled_again_when_nothing_depends_on_it_and_its_former_log_never_serves() {
    let mut cluster = stopped(&[2, 1]).await;
    cluster.rename("a", "unmounted");
    let node = cluster.start_on(BOTH).await;
    assert_eq!(node.disks.work().await.len(), 1, "the controller still counts on the log");
    assert!(cluster.holders(LOG).is_empty());
    cluster.hear(&node).await;
    node.until("it gets a new log", |node| node.end().is_some()).await;
    assert_eq!((node.end(), node.offline()), (Some(Offset(0)), vec![LOG]), "until its leader accepts it");
    node.stop().await;

    cluster.rename("unmounted", "a");
    cluster.rename("b", "unmounted");
    let node = cluster.start_on(BOTH).await;
    assert_eq!(node.end(), None);
    node.stop().await;

    cluster.rename("unmounted", "b");
    let node = cluster.start_on(BOTH).await;
    node.disks.work().await;
    assert_eq!((node.end(), cluster.holders(LOG)), (Some(Offset(0)), vec!["a", "b"]), "it is not in sync yet");
    let state = cluster.image.partition(TOPIC, 0).expect("it exists");
    let in_sync = PartitionRecord {
        topic_id: TOPIC.0.to_vec(),
        replicas: vec![2, 1],
        isr: vec![2, 1],
        leader: 2,
        leader_epoch: state.leader_epoch.0,
        partition_epoch: state.partition_epoch + 1,
        ..PartitionRecord::default()
    };
    let delta = cluster.apply(vec![Record::Partition(in_sync)]);
    cluster.tell(&node.replicas, delta).await;
    node.until("the former log is deleted", |_| cluster.holders(LOG) == ["b"]).await;
}

#[tokio::test]
async fn a_replica_that_fits_nowhere_gets_no_empty_log() {
    let mut cluster = stopped(&[2, 1]).await;
    cluster.rename("a", "unmounted");
    cluster.failures.device_bytes.store(10, Ordering::Relaxed);
    let node = cluster.start_on(BOTH).await;
    cluster.hear(&node).await;
    node.disks.work().await;
    assert!(node.disk("a").stuck.is_some_and(|why| why.contains("t-0 fits on no other disk")));
    assert!(cluster.holders(LOG).is_empty());
}

#[tokio::test]
async fn a_full_disk_gives_up_only_replicas_that_another_node_has_in_sync() {
    for (replicas, reported) in [(vec![2, 1], vec![LOG]), (vec![1], Vec::new())] {
        let (cluster, node) = running(&replicas).await;
        let table = &node.replicas.partitions;
        let refuse = |id| table.engines().record_refusal(id, table.runtime().monotonic());
        assert!(!refuse(LOG), "the other disk has room");
        assert_eq!(table.offline_or_full(&cluster.image), reported);
        assert!(node.disk("a").is_full && !node.disk("b").is_full && node.offline().is_empty());
        assert!(refuse(OTHER), "the whole node is full");
    }
}

#[tokio::test]
async fn a_move_that_is_interrupted_at_any_write_loses_nothing() {
    for writes in 0.. {
        let (mut cluster, node) = running(&[1]).await;
        node.disks.move_to(LOG, &cluster.path("b")).expect("ordered");
        node.disks.record().await.expect("recorded");
        *lock(&cluster.failures.writes_left) = Some(writes);
        let has_ended = || *lock(&cluster.failures.writes_left) == Some(0);
        node.until("it moves or ends", |node| has_ended() || node.disk("b").replicas.contains(&LOG)).await;
        let is_complete = !has_ended();
        node.stop().await;
        *lock(&cluster.failures.writes_left) = None;
        for missing in BOTH {
            cluster.rename(missing, "unmounted");
            let node = cluster.start_on(BOTH).await;
            assert!(node.end().is_none_or(|end| end == Offset(1)), "{writes} writes, without {missing}");
            node.stop().await;
            cluster.rename("unmounted", missing);
        }
        let node = cluster.start_on(BOTH).await;
        assert_eq!((node.end(), &node.lost), (Some(Offset(1)), &Lost::NOTHING), "{writes} writes");
        node.until("the move continues", |node| node.disk("b").replicas.contains(&LOG)).await;
        assert_eq!(node.end(), Some(Offset(1)));
        node.stop().await;
        if is_complete {
            assert!(writes >= 7, "the list, the copy and the marks were written");
            break;
        }
    }
}

#[tokio::test]
async fn orders_name_what_is_wrong_and_a_new_replica_gets_its_ordered_disk() {
    let mut cluster = Cluster::new(&[2]);
    let node = cluster.start_on(&["data", "a", "b"]).await;
    assert_eq!(node.disks.move_to(LOG, "/elsewhere"), Err(Refusal::UnknownDisk));
    node.disks.drain(&cluster.path("a"), true).await.expect("there are others");
    assert_eq!(node.disks.move_to(LOG, &cluster.path("a")), Err(Refusal::Cordoned));
    assert_eq!(node.disks.move_to(LOG, &cluster.path("b")), Err(Refusal::NotHere));
    let delta = cluster.reassign(&[2, 1]);
    cluster.tell(&node.replicas, delta).await;
    assert_eq!(cluster.holders(LOG), ["b"]);
    assert!(node.disks.forget(&cluster.path("b"), true).await.is_err_and(|why| why.contains("drain")));
    assert!(node.disks.replace(&cluster.path("b"), true).await.is_err_and(|why| why.contains("online")));
    assert!(node.disks.check_forget(&cluster.path("b")).is_err_and(|why| why.contains("drain")), "a dry run");
}

#[tokio::test]
async fn a_drain_continues_after_a_restart_and_moves_deleted_topics() {
    let (mut cluster, node) = running(&[1]).await;
    node.disks.drain(&cluster.path("a"), true).await.expect("there is another");
    node.stop().await;
    let deletion = controller::delete_topics(&cluster.image, &[controller::TopicRef { name: None, id: TOPIC }]);
    cluster.apply(controller::soft_delete_topics(&cluster.image, deletion, Timestamp(1)).records);
    let node = cluster.start_on(BOTH).await;
    assert!(node.replicas.partitions.soft_deleted.contains(LOG));
    node.until("it is drained", |node| node.disk("a").left_to_drain == 0).await;
    assert_eq!(cluster.holders(LOG), ["b"]);
    node.disks.forget(&cluster.path("a"), false).await.expect("it is empty");
    node.stop().await;
    fs::remove_dir_all(cluster.path("a")).expect("unmounted");
    let node = cluster.start_on(BOTH).await;
    assert_eq!((node.disk("a").state, node.disk("b").soft_deleted), (DiskState::Unused, 2));
    node.stop().await;
    let log = cluster.engine("b/logs").open(LOG, OPTIONS).await.expect("opened");
    assert_eq!(log.state().end, Offset(1));
}

#[tokio::test]
async fn a_new_disk_gets_replicas_unless_balancing_is_off() {
    let mut cluster = Cluster::new(&[1]);
    let node = cluster.start_on(&["data"]).await;
    for partition in node.replicas.partitions.all() {
        append(&**partition.log()).await;
    }
    cluster.failures.device_bytes.store(2 * node.replicas.partitions.engines().usage().bytes, Ordering::Relaxed);
    node.stop().await;
    let node = cluster.start_on(&["data", "a"]).await;
    node.until("it was measured", |node| node.disk("data").log_bytes > 0).await;
    node.disks.work().await;
    assert!(node.disks.moves().is_empty());
    node.stop().await;
    let node = cluster.try_start_on(&["data", "a"], Rebalance::Leaders).await.expect("it starts");
    node.until("one has moved", |node| ["data", "a"].map(|disk| node.disk(disk).replicas.len()) == [1, 1]).await;
}

#[tokio::test]
async fn a_damaged_list_is_written_anew_only_from_all_disks() {
    let mut cluster = stopped(&[2, 1]).await;
    fs::write(Path::new(&cluster.path("data")).join(DISKS), "").expect("damaged");
    cluster.rename("a", "unmounted");
    let refusal = cluster.try_start_on(BOTH, Rebalance::Off).await.err().expect("its replicas are unknown");
    assert!(refusal.contains(DISKS) && refusal.contains(&cluster.path("a")), "{refusal}");
    cluster.rename("unmounted", "a");
    let node = cluster.start_on(BOTH).await;
    assert_eq!((node.end(), &node.lost, node.was_clean), (Some(Offset(1)), &Lost::NOTHING, false));
}

#[tokio::test]
async fn a_log_that_was_moved_by_hand_is_used_and_reported_once() {
    let mut cluster = stopped(&[2, 1]).await;
    cluster.rename(&format!("a/logs/{LOG}"), &format!("b/logs/{LOG}"));
    for damaged in [vec![LOG], Vec::new()] {
        let node = cluster.start_on(BOTH).await;
        assert_eq!((node.end(), &node.lost), (Some(Offset(1)), &Lost { damaged, ..Lost::NOTHING }));
        node.stop().await;
    }
}

#[tokio::test]
async fn a_returning_disk_loses_the_logs_of_topics_that_were_erased_meanwhile() {
    let mut cluster = stopped(&[2, 1]).await;
    cluster.rename("a", "unmounted");
    cluster.erase();
    let node = cluster.start_on(BOTH).await;
    cluster.rename("unmounted", "a");
    node.until("its log is deleted", |_| cluster.holders(LOG).is_empty()).await;
}
