//! The stale copies of a node with several disks. [`LOG`] begins on the disk `a`.

use super::disks::{BOTH, copy, running, stopped};
use super::mounts::Node;
use super::*;
use chronik_core::copies::LogLocation;
use chronik_core::disks::DiskState;
use chronik_core::metadata::records::PartitionRecord;
use chronik_replicas::engines::copies::Copies;
use chronik_replicas::engines::disks::IDENTITY_FILE;
use std::fs;
use std::path::PathBuf;

impl Cluster {
    fn folder(&self, disk: &str) -> PathBuf {
        self.home.path().join(format!("{disk}/logs/{LOG}"))
    }

    /// Begins a new epoch, in which the first of the in-sync replicas leads.
    async fn set_state(&mut self, node: &Node, replicas: &[i32], in_sync: &[i32]) {
        let state = self.image.partition(TOPIC, 0).expect("it exists");
        let record = PartitionRecord {
            topic_id: TOPIC.0.to_vec(),
            replicas: replicas.to_vec(),
            isr: in_sync.to_vec(),
            leader: in_sync[0],
            leader_epoch: state.leader_epoch.0 + 1,
            partition_epoch: state.partition_epoch + 1,
            ..PartitionRecord::default()
        };
        let delta = self.apply(vec![Record::Partition(record)]);
        self.tell(&node.replicas, delta).await;
    }
}

/// Leaves the copy of a move with so many records on the disk `b`.
async fn copy_to_b(node: &Node, records: usize) {
    let engines = node.replicas.partitions.engines();
    let location = LogLocation::Disk(node.disk("b").number.expect("it is in use"));
    let serving = engines.paired_log(LOG).expect("open");
    let copy = Copies::of(engines, LOG).open_copy(&location, &serving, 1 << 20).await.expect("created");
    for _ in 0..records {
        append(&*copy.log).await;
    }
}

#[tokio::test]
async fn a_promoted_former_log_stays_only_if_it_leads() {
    for (leader, end) in [(1, 1), (2, 0)] {
        let mut cluster = stopped(&[2, 1]).await;
        cluster.rename("a", "unmounted");
        let node = cluster.start_on(BOTH).await;
        cluster.hear(&node).await;
        node.until("it gets a new log", |node| node.end().is_some()).await;
        cluster.rename("unmounted", "a");
        node.until("the disk returns", |node| node.disk("a").state == DiskState::Online).await;
        node.disks.promote(LOG, Offset::ZERO).await.expect("it is examined");
        assert_eq!(node.end(), Some(Offset(0)), "the partition has a leader");

        let fence = vec![(NodeId(2), cluster.image.broker(NodeId(2)).expect("registered").epoch)];
        let fencing = controller::update_broker_states(&cluster.image, &Verdict { fence, ..Verdict::default() });
        let delta = cluster.apply(fencing.records);
        cluster.tell(&node.replicas, delta).await;
        assert!(node.disks.without_leader(&cluster.path("b"), true, &cluster.image).is_empty(), "the disk is online");
        node.disks.promote(LOG, Offset::ZERO).await.expect("promoted");
        assert_eq!(node.end(), Some(Offset(1)));
        assert!(
            node.replicas.partitions.engines().disks.state().is_some_and(|state| !state.refills.contains_key(&LOG))
        );

        cluster.set_state(&node, &[2, 1], &[leader]).await;
        node.disks.work().await;
        node.until("it is open", |node| node.end().is_some()).await;
        assert_eq!(node.end(), Some(Offset(end)));
        assert!(cluster.holders(LOG).contains(&"a"));
    }
}

#[tokio::test]
async fn the_copy_of_a_failed_move_is_not_quarantined() {
    let (mut cluster, node) = running(&[2, 1]).await;
    copy_to_b(&node, 0).await;
    cluster.rename("a", "unmounted");
    node.until("it fails", |node| node.offline() == [LOG]).await;
    cluster.hear(&node).await;
    node.until("it gets a new log", |node| node.end() == Some(Offset(0))).await;
    assert!(!cluster.has("b/logs", ".damaged"));
}

/// The disk has three records, its snapshot has one, and a former log on the other disk has two.
#[tokio::test]
async fn an_only_copy_continues_with_its_best_log() {
    for (state, has_former_log, end) in [
        (DiskState::Absent, false, 0),
        (DiskState::Absent, true, 2),
        (DiskState::OlderCopy, false, 1),
        (DiskState::OlderCopy, true, 2),
        (DiskState::Unidentified, true, 3),
        (DiskState::Unlisted, true, 2),
    ] {
        let (mut cluster, node) = running(&[1]).await;
        copy(cluster.path("a").as_ref(), cluster.path("snapshot").as_ref());
        add_record(&node.replicas).await;
        node.stop().await;
        if has_former_log {
            copy(&cluster.folder("a"), &cluster.folder("b"));
        }
        cluster.write("a/logs", 1, None).await;
        if state == DiskState::Unidentified {
            fs::remove_file(cluster.home.path().join("a/logs").join(IDENTITY_FILE)).expect("removed");
        } else {
            cluster.rename("a", "unmounted");
        }
        if state == DiskState::OlderCopy {
            cluster.rename("snapshot", "a");
        }
        let node = cluster.start_on(if state == DiskState::Unlisted { &["b"] } else { BOTH }).await;
        node.disks.work().await;
        assert_eq!((node.disk("a").state, node.offline()), (state, vec![LOG]));
        let given_up = match state {
            DiskState::Unlisted => node.disks.forget(&cluster.path("a"), true).await,
            _ => node.disks.replace(&cluster.path("a"), true).await,
        };
        given_up.expect("it is given up");
        node.until("it continues", |node| node.offline().is_empty()).await;
        assert_eq!(node.end(), Some(Offset(end)), "{state:?}");
        node.stop().await;
    }
}

#[tokio::test]
async fn the_log_of_an_only_copy_that_was_given_up_is_kept_after_it_has_got_replicas() {
    let mut cluster = stopped(&[1]).await;
    cluster.rename("a", "unmounted");
    let node = cluster.start_on(BOTH).await;
    node.disks.forget(&cluster.path("a"), true).await.expect("it is given up");
    node.until("it continues", |node| node.end() == Some(Offset(0))).await;
    cluster.set_state(&node, &[1, 2], &[1, 2]).await;
    cluster.rename("unmounted", "a");
    node.disks.replace(&cluster.path("a"), false).await.expect("it is a new disk");
    node.until("the former log is gone", |_| !cluster.has("a/logs", "")).await;
    assert!(cluster.has("a/logs", ".damaged"));
}

#[tokio::test]
async fn a_former_log_that_a_start_finds_instead_of_the_serving_one_follows_no_leader() {
    let mut cluster = stopped(&[2, 1]).await;
    fs::rename(cluster.folder("a"), cluster.folder("b")).expect("moved");
    let node = cluster.start_on(BOTH).await;
    assert_eq!(node.end(), Some(Offset(1)));
    cluster.set_state(&node, &[2, 1], &[2]).await;
    node.until("it is filled again", |node| node.end() == Some(Offset(0))).await;
    assert_eq!(cluster.holders(LOG), ["a", "b"]);
}

#[tokio::test]
async fn the_copy_of_a_cancelled_move_stays_if_the_serving_log_has_unread_damage() {
    let mut cluster = stopped(&[1]).await;
    let node = cluster.start_on(BOTH).await;
    let damage = &node.replicas.partitions.totals().damage;
    damage.serve();
    copy_to_b(&node, 1).await;
    let files = fs::read_dir(cluster.folder("a")).expect("listed").flatten().map(|entry| entry.path());
    let segment = files.filter(|path| path.extension().is_some_and(|it| it == "log")).min().expect("a segment");
    let mut bytes = fs::read(&segment).expect("read");
    let value = bytes.iter().rposition(|byte| *byte == b'v').expect("the value of the record");
    bytes[value] ^= 1;
    fs::write(segment, bytes).expect("written");
    cluster.set_state(&node, &[1], &[1]).await;
    node.until("the logs are compared", |_| damage.holds(LOG) || cluster.holders(LOG) == ["a"]).await;
    node.disks.work().await;
    assert_eq!(cluster.holders(LOG), ["a", "b"]);
}

#[tokio::test]
async fn the_copy_of_a_move_is_not_truncated_if_an_only_copy_has_lost_its_end() {
    let (mut cluster, node) = running(&[1]).await;
    copy_to_b(&node, 2).await;
    node.disks.move_to(LOG, &cluster.path("b")).expect("ordered");
    node.stop().await;
    let node = cluster.start_on(BOTH).await;
    node.until("it has moved", |node| node.disk("b").replicas.contains(&LOG)).await;
    assert_eq!(node.end(), Some(Offset(1)));
    assert!(cluster.has("b/logs", ".damaged"));
}
