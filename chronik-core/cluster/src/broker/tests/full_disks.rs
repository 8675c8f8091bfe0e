//! Disks that are full, or cannot take a replica for another cause.

use super::disks::{BOTH, OTHER, running};
use super::mounts::Node;
use super::*;
use chronik_core::disks::fitness::Lack;
use chronik_runtime::lock;
use std::fs;
use std::path::Path;

/// From now on, and after each start, the disk `a` stores no value of a log.
fn fill_a(cluster: &Cluster, node: &Node) {
    fs::write(Path::new(&cluster.path("a")).join("full"), "").expect("written");
    node.mounts[0].own.writes_of_values.store(true, Ordering::Relaxed);
}

#[tokio::test]
async fn a_move_from_a_full_disk_that_is_interrupted_at_any_write_loses_nothing() {
    for writes in 0.. {
        let (mut cluster, node) = running(&[1]).await;
        fill_a(&cluster, &node);
        node.disks.move_to(LOG, &cluster.path("b")).expect("ordered");
        node.disks.record().await.expect("recorded");
        *lock(&cluster.failures.writes_left) = Some(writes);
        let has_ended = || *lock(&cluster.failures.writes_left) == Some(0);
        node.until("it moves or ends", |_| has_ended() || cluster.holders(LOG) == ["b"]).await;
        let is_complete = !has_ended();
        node.stop().await;
        *lock(&cluster.failures.writes_left) = None;
        // Whichever log serves gets a record, which no later start may lack.
        let mut end = Offset(1);
        for missing in ["b", "a"] {
            cluster.rename(missing, "unmounted");
            let node = cluster.start_on(BOTH).await;
            if let Some(found) = node.end() {
                assert_eq!(found, end, "{writes} writes, without {missing}");
                add_record(&node.replicas).await;
                end = end + 1;
            }
            node.stop().await;
            cluster.rename("unmounted", missing);
        }
        assert_eq!(end, Offset(2), "after {writes} writes, exactly one of the logs serves");
        let node = cluster.start_on(BOTH).await;
        assert_eq!((node.end(), &node.lost), (Some(end), &Lost::NOTHING), "{writes} writes");
        node.until("the move continues", |_| cluster.holders(LOG) == ["b"]).await;
        assert_eq!(node.end(), Some(end));
        node.stop().await;
        assert!(!Path::new(&cluster.path("a")).join(format!("logs/{LOG}.damaged")).exists(), "{writes} writes");
        if is_complete {
            assert!(writes >= 7, "the list, the copy and its marks were written");
            break;
        }
    }
}

#[tokio::test]
async fn a_log_whose_sync_waits_for_space_leaves_its_disk() {
    let (mut cluster, node) = running(&[1]).await;
    fill_a(&cluster, &node);
    *lock(&node.mounts[0].own.held_syncs) = Some(Vec::new());
    node.disks.drain(&cluster.path("a"), true).await.expect("there is another");
    node.until("it is drained", |_| cluster.holders(LOG) == ["b"]).await;
    add_record(&node.replicas).await;
    node.stop().await;
    cluster.rename("a", "unmounted");
    assert_eq!(cluster.start_on(BOTH).await.end(), Some(Offset(2)));
}

#[tokio::test]
async fn a_drain_that_is_taken_back_has_ended_the_orders_of_a_full_disk() {
    let (cluster, node) = running(&[1]).await;
    node.disks.move_to(LOG, &cluster.path("a")).expect("ordered");
    fill_a(&cluster, &node);
    assert_eq!([node.disk("a").ordered, node.disk("b").ordered], [1, 0]);
    node.disks.drain(&cluster.path("a"), true).await.expect("there is another");
    node.until("it is drained", |node| node.disk("a").left_to_drain == 0).await;
    node.disks.drain(&cluster.path("a"), false).await.expect("taken back");
    node.disks.work().await;
    assert!(node.disks.moves().is_empty());
    assert_eq!((cluster.holders(LOG), node.disk("a").ordered, node.end()), (vec!["b"], 0, Some(Offset(1))));
}

#[tokio::test]
async fn a_new_replica_avoids_a_disk_that_cannot_take_it() {
    for lacks_inodes in [true, false] {
        let mut cluster = Cluster::new(&[2]);
        let node = cluster.start_on(BOTH).await;
        node.until("both are online", |node| node.disk("b").total_bytes.is_some()).await;
        // Without a cause, the replica would go to the emptier disk.
        let (bad, good) = if cluster.holders(OTHER) == ["a"] { (1, 0) } else { (0, 1) };
        node.disks.move_to(LOG, &cluster.path(BOTH[bad])).expect_err("it is not here yet");
        let break_disk = async |disk: usize| {
            let own = &node.mounts[disk].own;
            own.creations.store(!lacks_inodes, Ordering::Relaxed);
            *lock(&own.free_inodes) = lacks_inodes.then_some(100);
            node.until("it is measured", |node| !lacks_inodes || node.disk(BOTH[disk]).lack.is_some()).await;
        };
        break_disk(bad).await;
        let delta = cluster.reassign(&[2, 1]);
        cluster.tell(&node.replicas, delta).await;
        assert_eq!((cluster.holders(LOG), node.end()), (vec![BOTH[good]], Some(Offset(0))));
        let expected = if lacks_inodes { Lack::Inodes } else { Lack::Creation("no space left on the device".into()) };
        assert_eq!((node.disk(BOTH[bad]).lack, node.disk(BOTH[good]).lack), (Some(expected), None));
        node.disks.work().await;
        assert!(node.disks.moves().iter().all(|it| !it.is_running), "the order waits");

        let engines = node.replicas.partitions.engines();
        assert_eq!(engines.why_no_disk(), None);
        if lacks_inodes {
            break_disk(good).await;
            assert!(engines.why_no_disk().is_some_and(|why| why.matches("too few free inodes").count() == 2));
        }
    }
}

#[tokio::test]
async fn one_failed_creation_does_not_send_a_replica_to_a_disk_without_inodes() {
    let mut cluster = Cluster::new(&[2]);
    let node = cluster.start_on(BOTH).await;
    *lock(&node.mounts[1].own.free_inodes) = Some(100);
    node.until("it is measured", |node| node.disk("a").total_bytes.is_some() && node.disk("b").lack.is_some()).await;
    node.mounts[0].own.creations.store(true, Ordering::Relaxed);
    let delta = cluster.reassign(&[2, 1]);
    cluster.tell(&node.replicas, delta).await;
    assert_eq!(node.end(), None);
    node.mounts[0].own.creations.store(false, Ordering::Relaxed);
    node.until("it is created", |node| node.end().is_some()).await;
    assert_eq!((cluster.holders(LOG), node.disk("a").lack), (vec!["a"], None));
}
