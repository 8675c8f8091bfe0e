//! Disks that hang, or that come after the start. [`LOG`] is on the disk `a`.

use super::disks::{BOTH, running, stopped};
use super::mounts::{Call, Stall};
use super::*;
use chronik_core::disks::DiskState;
use chronik_core::metadata::records::PartitionRecord;
use chronik_core::metadata::requests::Request;
use chronik_core::partition::checkpoint::{Checkpoint, META_KEY};
use chronik_runtime::lock;
use std::fs;
use std::path::Path;
use std::sync::atomic::AtomicBool;

#[tokio::test]
async fn a_start_waits_longer_than_one_time_out_only_for_a_disk_that_accepts_writes() {
    for (call, state) in [(Call::WriteIdentity, DiskState::Failed), (Call::StartEngine, DiskState::Online)] {
        let mut cluster = stopped(&[1]).await;
        let stall = Arc::new(Stall { disk: "a", call, is_released: AtomicBool::new(false) });
        cluster.stall = Some(stall.clone());
        let release = async {
            // Four of the eight time-outs.
            tokio::time::sleep(Duration::from_millis(800)).await;
            stall.is_released.store(true, Ordering::Relaxed);
        };
        let start = async {
            let node = cluster.start_on(BOTH).await;
            assert_eq!([node.disk("a").state, node.disk("b").state], [state, DiskState::Online]);
            let why = (state == DiskState::Failed).then(|| "it has completed no write for 0.2 s".to_owned());
            assert_eq!(node.disk("a").why, why);
            node
        };
        let (node, ()) = tokio::join!(start, release);
        node.until("it serves", |node| node.end() == Some(Offset(1))).await;
    }
}

#[tokio::test]
async fn while_the_data_directory_hangs_a_disk_goes_offline_if_it_fails_but_not_if_it_hangs_too() {
    let (cluster, node) = running(&[1]).await;
    fs::write(cluster.path("data/hangs"), "").expect("written");
    while !Path::new(&cluster.path("data/waits")).exists() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    *lock(&node.mounts[1].hung) = Some(Vec::new());
    cluster.rename("a", "unmounted");
    // Four time-outs.
    tokio::time::sleep(Duration::from_millis(800)).await;
    assert_eq!([node.disk("a").state, node.disk("b").state].map(|it| it == DiskState::Online), [false, true]);

    let late = lock(&node.mounts[1].hung).take().unwrap_or_default();
    assert_eq!(late.len(), 1, "a disk that hangs keeps one thread");
    late.into_iter().for_each(|job| job());
    fs::remove_file(cluster.path("data/hangs")).expect("removed");
    cluster.rename("unmounted", "a");
    node.until("it returns", |node| node.disk("a").state == DiskState::Online && node.end() == Some(Offset(1))).await;
    assert_eq!(node.disk("b").state, DiskState::Online);
}

#[tokio::test]
async fn a_disk_that_hangs_is_replaced_only_when_another_one_is_mounted() {
    let (cluster, node) = running(&[1]).await;
    let (mount, path) = (&node.mounts[0], cluster.path("a"));
    *lock(&mount.hung) = Some(Vec::new());
    node.until("it fails", |node| node.offline() == [LOG]).await;
    let refusal = node.disks.replace(&path, true).await.expect_err("reads hang, too");
    assert!(refusal.contains("umount --lazy"), "{refusal}");
    let late = lock(&mount.hung).take();
    let refusal = node.disks.replace(&path, true).await.expect_err("it is still mounted");
    assert!(refusal.contains("mount an empty disk"), "{refusal}");

    cluster.rename("a", "unmounted");
    node.disks.replace(&path, true).await.expect("replaced");
    node.until("it gets a new log", |node| node.end() == Some(Offset(0))).await;
    late.into_iter().flatten().for_each(|job| job());
    node.disks.rest().await;
    assert_eq!((node.disk("a").state, node.end()), (DiskState::Online, Some(Offset(0))));
}

#[tokio::test]
async fn a_late_disk_with_a_shortened_log_serves_when_the_replica_is_no_longer_eligible() {
    let mut cluster = stopped(&[2, 1]).await;
    let checkpoint = Checkpoint { high_watermark: Offset(2), ..Checkpoint::default() };
    cluster.put_value("a/logs", META_KEY, checkpoint.encode()).await;
    cluster.rename("a", "unmounted");
    let node = cluster.start_on(BOTH).await;
    cluster.hear(&node).await;
    let state = cluster.image.partition(TOPIC, 0).expect("it exists");
    let only_eligible = PartitionRecord {
        topic_id: TOPIC.0.to_vec(),
        replicas: vec![2, 1],
        elr: vec![1],
        leader: -1,
        leader_epoch: state.leader_epoch.0 + 1,
        partition_epoch: state.partition_epoch + 1,
        ..PartitionRecord::default()
    };
    let delta = cluster.apply(vec![Record::Partition(only_eligible)]);
    cluster.tell(&node.replicas, delta).await;
    cluster.rename("unmounted", "a");
    let table = &node.replicas.partitions;
    node.until("the loss is found", |_| !table.losses_to_report(&cluster.image).is_empty()).await;
    assert_eq!((node.offline(), node.end()), (vec![LOG], None));

    let broker_epoch = cluster.image.broker(ME).expect("registered").epoch;
    let report = Request::ShortenedLogs { broker_epoch, logs: table.losses_to_report(&cluster.image) };
    let decision = report.decide(&cluster.image, ME).expect("it writes records").expect("it is valid");
    let delta = cluster.apply(decision.records);
    cluster.tell(&node.replicas, delta).await;
    node.until("it takes part in elections", |node| node.offline().is_empty()).await;
    assert_eq!((node.end(), table.losses_to_report(&cluster.image)), (Some(Offset(1)), Vec::new()));
}
