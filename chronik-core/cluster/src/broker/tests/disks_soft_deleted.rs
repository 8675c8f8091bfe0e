//! Soft-deleted topics on further disks.

use super::mounts::Node;
use super::*;
use chronik_core::copies::LogLocation;
use chronik_core::disks::DiskState;
use chronik_core::metadata::controller::UndoError;
use chronik_core::metadata::undo::{Command, Restore};

const BOTH: &[&str] = &["a", "b"];

/// A running node with one record in [`LOG`], the disk of that log, and the other disk.
async fn running(replicas: &[i32]) -> (Cluster, Node, &'static str, &'static str) {
    let mut cluster = Cluster::new(replicas);
    let node = cluster.start_on(BOTH).await;
    add_record(&node.replicas).await;
    let own = cluster.holders(LOG)[0];
    (cluster, node, own, if own == "a" { "b" } else { "a" })
}

async fn delete(cluster: &mut Cluster, node: &Node) {
    let deletion = controller::delete_topics(&cluster.image, &[controller::TopicRef { name: None, id: TOPIC }]);
    let delta = cluster.apply(controller::soft_delete_topics(&cluster.image, deletion, Timestamp(1)).records);
    cluster.tell(&node.replicas, delta).await;
}

async fn restore(cluster: &mut Cluster, node: &Node, allows_loss: bool) -> Result<(), UndoError> {
    let command = Command::Restore(TOPIC, Restore { replaces: false, allows_loss });
    let mut decision = controller::undo(&cluster.image, &[("t".to_owned(), command)], Timestamp(2));
    decision.reply.remove(0)?;
    let delta = cluster.apply(decision.records);
    cluster.tell(&node.replicas, delta).await;
    Ok(())
}

async fn unmount(cluster: &Cluster, node: &Node, disk: &str) {
    cluster.rename(disk, "unmounted");
    node.until("it is offline", |node| node.disk(disk).state != DiskState::Online).await;
}

async fn mount(cluster: &Cluster, node: &Node, disk: &str) {
    cluster.rename("unmounted", disk);
    node.until("it returns", |node| node.disk(disk).state == DiskState::Online).await;
}

#[tokio::test]
async fn the_copy_of_a_move_that_has_ended_before_the_deletion_is_deleted() {
    for is_unmounted in [false, true] {
        let (mut cluster, node, own, other) = running(&[1]).await;
        let engines = node.replicas.partitions.engines();
        let location = LogLocation::Disk(node.disk(other).number.expect("it is in use"));
        Copies::of(engines, LOG)
            .open_copy(&location, &engines.paired_log(LOG).expect("open"), 1 << 20)
            .await
            .expect("created");
        delete(&mut cluster, &node).await;
        if is_unmounted {
            unmount(&cluster, &node, other).await;
            node.until("only the copy is offline", |node| !node.replicas.partitions.lacks_soft_deleted_log(LOG)).await;
            mount(&cluster, &node, other).await;
        }
        node.until("the copy is deleted", |node| node.disk(other).copies == 0).await;
        assert_eq!(cluster.holders(LOG), [own]);
        restore(&mut cluster, &node, false).await.expect("it has its logs");
        assert_eq!(node.end(), Some(Offset(1)));
    }
}

#[tokio::test]
async fn the_former_log_of_a_replica_that_has_not_caught_up_is_set_aside() {
    let (mut cluster, node, own, other) = running(&[2, 1]).await;
    node.stop().await;
    cluster.rename(own, "unmounted");
    let node = cluster.start_on(BOTH).await;
    cluster.hear(&node).await;
    node.until("it gets a new log", |node| node.end().is_some()).await;
    let fence = vec![(NodeId(2), cluster.image.broker(NodeId(2)).expect("registered").epoch)];
    let fencing = controller::update_broker_states(&cluster.image, &Verdict { fence, ..Verdict::default() });
    let delta = cluster.apply(fencing.records);
    cluster.tell(&node.replicas, delta).await;
    delete(&mut cluster, &node).await;
    mount(&cluster, &node, own).await;
    node.until("it is set aside", |node| node.disk(own).set_aside == [format!("{LOG}.damaged")]).await;
    assert_eq!((cluster.holders(LOG), node.disk(own).copies), (vec![other], 0));
}

#[tokio::test]
async fn a_restore_without_a_disk_must_be_allowed_and_continues_when_that_is_given_up() {
    for is_given_up_first in [false, true] {
        let (mut cluster, node, own, _) = running(&[1]).await;
        delete(&mut cluster, &node).await;
        unmount(&cluster, &node, own).await;
        if is_given_up_first {
            node.disks.forget(&cluster.path(own), true).await.expect("given up");
        }
        cluster.hear(&node).await;
        let refusal = restore(&mut cluster, &node, false).await.expect_err("a log is offline").to_string();
        assert!(refusal.contains("t-0") && !refusal.contains("t-1") && refusal.contains("--allow-loss"), "{refusal}");
        restore(&mut cluster, &node, true).await.expect("it is allowed");
        if !is_given_up_first {
            assert_eq!((node.disk(own).replicas, node.disk(own).soft_deleted), (vec![LOG], 0));
            node.disks.forget(&cluster.path(own), true).await.expect("given up");
        }
        node.until("it continues", |node| node.end().is_some()).await;
        assert_eq!((node.end(), node.offline()), (Some(Offset(0)), Vec::new()));
    }
}

#[tokio::test]
async fn a_log_that_is_missing_on_a_returned_disk_is_not_restored_as_an_empty_one() {
    let (mut cluster, node, own, _) = running(&[1, 2]).await;
    node.stop().await;
    cluster.rename(own, "unmounted");
    let node = cluster.start_on(BOTH).await;
    delete(&mut cluster, &node).await;
    cluster.rename(&format!("unmounted/logs/{LOG}"), "elsewhere");
    mount(&cluster, &node, own).await;
    restore(&mut cluster, &node, false).await.expect("node 2 has its logs");
    assert_eq!((node.end(), node.offline()), (None, vec![LOG]));
}
