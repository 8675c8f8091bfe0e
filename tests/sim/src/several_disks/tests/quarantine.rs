//! Logs that cannot be opened, and what becomes of them in quarantine. The replica of [`NODE`] is on its first further
//! disk.

use super::*;
use crate::single_faults::operator::status_of;
use chronik_core::ids::Offset;
use chronik_core::metadata::controller::{Reassignment, TopicRef};
use chronik_core::problems::{Kind, Problem, Remedy};
use chronik_core::wal::quarantine::Name;
use chronik_storage_segment::disk::write_all;

const OTHER: NodeId = OTHERS[0];

impl Script {
    fn pulled_disk(&self) -> SimDisk {
        self.simulation.mount_point(NODE, 0).content().pulled.expect("it is unmounted")
    }

    /// The numbers of the quarantined logs on all disks.
    fn quarantined(&self) -> Vec<u32> {
        let mut entries = Vec::new();
        let list = |disk: SimDisk| disk.entries(Path::new("")).expect("listed");
        self.simulation.with_disks(NODE, |disks| entries.extend(disks.of_records().flat_map(list)));
        entries.iter().filter_map(|entry| Some(Name::parse(&entry.name)?.number)).collect()
    }

    fn problem(&self, kind: Kind) -> Option<Problem> {
        status_of(&self.simulation, NODE).into_iter().find(|problem| problem.kind == kind)
    }

    fn end_on(&self, node: NodeId, log: LogId) -> Offset {
        let partition = self.simulation.node(node).and_then(|it| it.broker()?.replicas.partitions.get(log.topic, 0));
        partition.expect("it is open").log_state().end
    }

    /// Returns the disk of the log while the node is stopped, and the files of the log there.
    fn files(&self, node: NodeId, log: LogId) -> (SimDisk, Vec<std::path::PathBuf>) {
        let mut found = None;
        let of_log = |disk: SimDisk| {
            let files = Vec::from_iter(disk.files().into_iter().filter(|file| file.starts_with(log.to_string())));
            (!files.is_empty()).then_some((disk, files))
        };
        self.simulation.with_disks(node, |disks| found = disks.of_records().find_map(of_log));
        found.expect("the node has the log")
    }

    /// Stops the node, and damages the control file of its log.
    fn make_unopenable(&self, log: LogId) {
        self.simulation.end(NODE, false, false, true);
        self.files(NODE, log).0.put_file(Path::new(&format!("{log}/control")), vec![0xff; 100]);
    }

    /// Flips a bit in the first header of a log.
    fn flip(&self, node: NodeId, log: LogId) {
        let (disk, files) = self.files(node, log);
        let path = files.iter().find(|file| file.extension().is_some_and(|it| it == "log")).expect("a segment");
        let byte = disk.file(path).expect("it exists")[8] ^ 1;
        write_all(&*disk.open(path).expect("it exists"), &[byte], 8).expect("written");
    }

    /// Only [`NODE`] gets further records, and [`OTHER`] is stopped. Returns the words for their offsets.
    async fn write_alone(&self, log: LogId) -> String {
        self.simulation.configure(Some("t"), "min.insync.replicas", Some("1".into()));
        self.simulation.configure(Some("t"), "unclean.leader.election.enable", Some("true".into()));
        self.sleep(Duration::from_secs(1)).await;
        self.simulation.end(OTHER, false, false, true);
        self.until("it is alone", || self.state(log).isr == [NODE]).await;
        let from = self.end_on(NODE, log);
        self.write(log, 5).await;
        format!("the last copy of offsets {from} to {}.", self.end_on(NODE, log).0 - 1)
    }

    async fn remove_replica(&self, log: LogId) {
        self.simulation.rules.borrow_mut().cluster.is_reassigned = true;
        let wanted = [Reassignment { topic: "t".into(), partition: 0, replicas: Some(vec![OTHER]) }];
        let node = self.simulation.controller().expect("a majority runs");
        self.simulation.decide(&node, move |image| controller::reassign_partitions(image, &wanted, true), drop);
        self.until("the replica is removed", || self.state(log).replicas == [OTHER]).await;
    }

    fn delete(&self, log: LogId, keeps: bool) {
        let node = self.simulation.controller().expect("a majority runs");
        let now = node.broker().expect("it runs").runtime.wall();
        let delete = move |image: &Image| {
            let deletion = controller::delete_topics(image, &[TopicRef { name: None, id: log.topic }]);
            if keeps { controller::soft_delete_topics(image, deletion, now) } else { deletion }
        };
        self.simulation.decide(&node, delete, drop);
    }
}

#[test]
fn a_log_that_cannot_be_opened_is_filled_beside_one_leader_once_that_is_intact() {
    // The leader would repair itself from its memory.
    let without_cache = |scenario: &mut Scenario| scenario.node.engine.tail_cache_bytes = 0;
    run_with(without_cache, async |script| {
        let log = script.create_on(0, "t", &[OTHER, NODE]).await;
        script.simulation.configure(Some("t"), "min.insync.replicas", Some("2".into()));
        script.sleep(Duration::from_secs(1)).await;
        script.make_unopenable(log);
        script.flip(OTHER, log);
        script.cut_for_records(NODE);
        script.simulation.start(NODE);
        script.sleep(LONG).await;
        assert_eq!(
            (script.quarantined(), script.copies(log)),
            (vec![], 1),
            "the log stays while its leader is damaged"
        );
        let remedy = Remedy::MoveLogAway { node: NODE, log: log.to_string() };
        let status = status_of(&script.simulation, NODE);
        assert!(status.iter().any(|problem| problem.remedies.contains(&remedy)), "{status:?}");
        assert!(script.state(log).depends_on(NODE), "it may still be elected, if its files are put back");

        script.flip(OTHER, log);
        script.until("it is set aside", || script.quarantined() == [0]).await;
        script.sleep(LONG).await;
        assert_eq!(script.quarantined(), [0], "the remains stay until the replica is in sync");
        script.simulation.net.mend_all();
        script.write(log, 1).await;
        script.until("the remains are covered", || script.quarantined().is_empty()).await;
    });
}

#[test]
fn removed_records_stay_on_the_disk_of_their_log_and_are_named_while_it_is_online() {
    run(async |script| {
        let log = script.create_on(0, "t", &[NODE, OTHER]).await;
        script.write_alone(log).await;
        script.simulation.end(NODE, false, false, true);
        script.simulation.start(OTHER);
        script.until("the other node leads", || script.state(log).leader == Some(OTHER)).await;
        script.simulation.start(NODE);
        script.until_in_sync(log).await;
        let directory = format!("{}/logs/removed-records", path_of(0));
        let discard = Remedy::Discard { node: NODE, log: log.to_string(), directory };
        let is_named = || script.problem(Kind::RecordsRemoved).is_some_and(|it| it.remedies.contains(&discard));
        script.until("they are named", is_named).await;
        let reports = script.simulation.disk_reports(NODE);
        assert!(reports.iter().any(|disk| disk.path == path_of(0) && disk.set_aside == ["removed-records"]));

        script.simulation.pull_disk(NODE, 0);
        script.until("no remedy names the disk", || script.problem(Kind::RecordsRemoved).is_none()).await;
        script.simulation.mount_point(NODE, 0).put_back();
        script.until("they are named again", is_named).await;
    });
}

#[test]
fn a_quarantined_last_copy_outlives_a_second_repair_and_its_replica() {
    run(async |script| {
        let log = script.create_on(0, "t", &[NODE, OTHER]).await;
        let offsets = script.write_alone(log).await;
        script.make_unopenable(log);
        script.simulation.start(OTHER);
        script.until("the other node leads", || script.state(log).leader == Some(OTHER)).await;
        script.simulation.start(NODE);
        let is_named = || script.problem(Kind::LogQuarantined).is_some_and(|problem| problem.what.ends_with(&offsets));
        script.until(&offsets, is_named).await;

        script.write(log, 1).await;
        assert!(script.simulation.move_replica(NODE, log, &path_of(0)).await);
        script.until("it has moved", || script.path_of(log) == Some(path_of(0)) && script.copies(log) == 1).await;
        script.make_unopenable(log);
        script.cut_for_records(NODE);
        script.simulation.start(NODE);
        script.until("both remains exist", || script.quarantined().len() == 2).await;
        script.simulation.net.mend_all();
        script.until("the second ones are covered", || script.quarantined() == [0]).await;

        script.remove_replica(log).await;
        script.until("the log is deleted", || script.copies(log) == 0).await;
        script.restart().await;
        script.until(&offsets, is_named).await;
        script.delete(log, false);
        script.until("they are erased", || script.quarantined().is_empty()).await;
    });
}

#[test]
fn a_stale_copy_outlives_its_replica_unless_the_leader_makes_it_redundant() {
    for is_redundant in [false, true] {
        run(async move |script| {
            let log = script.create_on(0, "t", &[NODE, OTHER]).await;
            let offsets = if is_redundant { None } else { Some(script.write_alone(log).await) };
            script.simulation.pull_disk(NODE, 0);
            if !is_redundant {
                script.simulation.start(OTHER);
            }
            script.until("the other node leads", || script.state(log).leader == Some(OTHER)).await;
            script.remove_replica(log).await;
            script.simulation.mount_point(NODE, 0).put_back();
            script.until_disk_is(0, DiskState::Online).await;
            script.sleep(LONG).await;
            assert_eq!((script.copies(log), script.quarantined().len()), (0, usize::from(!is_redundant)));
            let named = script.problem(Kind::LogQuarantined).map(|problem| problem.what);
            assert_eq!(named.is_some(), offsets.is_some(), "{named:?}");
            assert!(named.zip(offsets).is_none_or(|(what, offsets)| what.ends_with(&offsets)));
        });
    }
}

#[test]
fn a_redundant_stale_copy_frees_space_before_a_deleted_topic_is_erased() {
    run(async |script| {
        let deleted = script.create_on(0, "deleted", &[NODE]).await;
        let log = script.create_on(0, "t", &[OTHER, OTHERS[1], NODE]).await;
        script.write(log, 100).await;
        script.simulation.configure(Some("deleted"), "chronik.undo.ms", Some("3600000".into()));
        script.sleep(Duration::from_secs(1)).await;
        script.delete(deleted, true);
        let is_soft_deleted =
            || script.simulation.image().is_some_and(|image| image.soft_deleted_topic(deleted.topic).is_some());
        script.until("the topic is kept", is_soft_deleted).await;
        script.sleep(Duration::from_secs(1)).await;
        script.simulation.pull_disk(NODE, 0);
        script.until("it is filled again", || script.path_of(log) != Some(path_of(0))).await;
        script.until_in_sync(log).await;

        // A fifth must be free. It is, once half of the stale copy is gone.
        let disk = script.pulled_disk();
        let bytes_in = |folder: String| {
            let files = disk.files().into_iter().filter(|file| file.starts_with(&folder));
            files.map(|file| disk.file(&file).map_or(0, |bytes| bytes.len() as u64)).sum::<u64>()
        };
        let broker = script.simulation.node(NODE).and_then(|node| node.broker()).expect("it runs");
        let reserved = broker.config.storage.segment.free_bytes_min.as_u64();
        disk.set_capacity(Some((bytes_in(String::new()) - bytes_in(log.to_string()) / 2 + reserved) * 5 / 4));
        script.simulation.mount_point(NODE, 0).put_back();
        script.until_disk_is(0, DiskState::Online).await;
        script.sleep(LONG).await;
        assert_eq!((script.copies(log), is_soft_deleted()), (1, true));
    });
}
