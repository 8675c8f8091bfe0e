//! Leaders that lack committed records, and the loss of the majority.

use super::*;
use crate::metadata::history::Standing;
use crate::metadata::schema_ids::{SCHEMA_IDS_SKIPPED, SCHEMA_IDS_SKIPPED_MAX};
use crate::metadata::snapshot::{partition_record, topic_record};
use crate::metadata::survivor::{Holding, Survivor, continue_alone};
use crate::names;

impl Cluster {
    /// The follower reports that the present leader lacks its committed records.
    fn report(&mut self, follower: i32, log: LogId, epoch: LeaderEpoch) {
        let records = replace_lacking_leaders(&self.image, NodeId(follower), &[(log, epoch); 2]).records;
        self.apply(&records);
    }

    /// Without the checks of [`Cluster::carry_out`], which allow no loss of a replica.
    pub(super) fn apply(&mut self, records: &[Record]) {
        let outcome =
            self.image.apply_entry(self.image.position().next, LeaderEpoch(1), records, &mut Delta::default());
        assert_eq!(outcome, Ok(Entry::Applied));
    }
}

#[test]
fn a_follower_with_committed_records_replaces_the_leader_that_lacks_them() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 2, 3], MIN_2);
    let epoch = cluster.state(log).leader_epoch;
    cluster.report(3, log, epoch);
    let is = cluster.state(log).clone();
    assert_eq!((is.leader, &is.isr, &is.elr, is.unclean_epoch), (Some(NodeId(3)), &nodes(&[3]), &nodes(&[]), None));
    cluster.in_sync(log, &[3, 2]);
    cluster.report(2, log, epoch);
    assert_eq!(cluster.state(log).leader, Some(NodeId(3)), "the report is about the former leader");
}

#[test]
fn only_an_in_sync_or_eligible_follower_replaces_a_leader() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 2, 3], MIN_2);
    cluster.in_sync(log, &[1, 2]);
    cluster.in_sync(log, &[1]);
    let was = cluster.state(log).clone();
    cluster.report(3, log, was.leader_epoch);
    assert_eq!(*cluster.state(log), was, "records may have been committed without node 3");
    cluster.report(2, log, was.leader_epoch);
    assert_eq!((cluster.state(log).leader, &cluster.state(log).elr), (Some(NodeId(2)), &nodes(&[])));
}

#[test]
fn a_damaged_leader_hands_over_only_to_its_successor_and_only_if_that_is_in_sync() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4]);
    let log = cluster.one(&[1, 2, 3, 4], MIN_2);
    cluster.in_sync(log, &[1, 2, 3]);
    let was = cluster.state(log).clone();
    for (sender, successor, leader) in [(1, 4, 1), (1, 9, 1), (2, 3, 1), (1, 3, 3), (1, 2, 3)] {
        let records = replace_damaged_leader(&cluster.image, NodeId(sender), &[(log, NodeId(successor))]).records;
        if !records.is_empty() {
            cluster.apply(&records);
        }
        let is = cluster.state(log);
        assert_eq!((is.leader, &is.replicas, &is.isr), (Some(NodeId(leader)), &was.replicas, &was.isr));
    }
    assert_eq!(cluster.state(log).leader_epoch.0, was.leader_epoch.0 + 1);
}

#[test]
fn a_replica_on_a_failed_disk_leaves_the_eligible_ones_only_in_the_epoch_that_it_has_seen() {
    let mut cluster = Cluster::of(&[1, 2]);
    let log = cluster.one(&[1, 2], MIN_2);
    let give_up = |cluster: &Cluster, epoch| give_up_logs(&cluster.image, NodeId(2), &[(log, epoch)]).records;
    let epoch = cluster.state(log).leader_epoch;
    assert_eq!(give_up(&cluster, epoch), [], "its log is online");
    let verdict = Verdict { offline: vec![(cluster.at(2), vec![log])], ..Verdict::default() };
    cluster.carry_out(update_broker_states(&cluster.image, &verdict));
    assert!(cluster.state(log).depends_on(NodeId(2)));
    cluster.fence(&[1]);
    assert_eq!(give_up(&cluster, epoch), [], "the leader that it has seen is lost");
    cluster.unfence(&[1]);
    assert_eq!(give_up(&cluster, epoch), [], "the request is late");
    cluster.apply(&give_up(&cluster, cluster.state(log).leader_epoch));
    assert!(!cluster.state(log).depends_on(NodeId(2)));
    assert_eq!(cluster.state(log).leader, Some(NodeId(1)));
}

#[test]
fn another_replica_leads_when_the_last_eligible_one_is_given_up() {
    let mut cluster = Cluster::of(&[1, 2]);
    let log = cluster.one(&[1, 2], &[]);
    cluster.fence(&[2]);
    let verdict = Verdict { offline: vec![(cluster.at(1), vec![log])], ..Verdict::default() };
    cluster.carry_out(update_broker_states(&cluster.image, &verdict));
    cluster.unfence(&[2]);
    assert_eq!(cluster.state(log).leader, None);
    let epoch = cluster.state(log).leader_epoch;
    cluster.apply(&give_up_logs(&cluster.image, NodeId(1), &[(log, epoch)]).records);
    let is = cluster.state(log);
    assert_eq!((is.leader, is.unclean_epoch), (Some(NodeId(2)), Some(is.leader_epoch)));
    assert!(!is.depends_on(NodeId(1)));
}

#[test]
fn an_empty_log_is_allowed_only_after_the_disks_of_all_replicas_were_given_up() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 2, 3], MIN_2);
    for node in [3, 2, 1] {
        let verdict = Verdict { offline: vec![(cluster.at(node), vec![log])], ..Verdict::default() };
        cluster.carry_out(update_broker_states(&cluster.image, &verdict));
    }
    let logs = [(log, cluster.state(log).leader_epoch)];
    // A node repeats its request while the partition counts on it. The last one is late.
    for (node, is_allowed) in [(1, false), (2, false), (1, false), (3, true), (3, true)] {
        cluster.apply(&give_up_logs(&cluster.image, NodeId(node), &logs).records);
        let replica = crate::copies::choice::Replica::of(&cluster.image, NodeId(1), log).expect("it exists");
        assert_eq!(replica.are_all_given_up, is_allowed, "after node {node}");
    }
}

#[test]
fn a_disk_that_failed_first_is_not_given_up_with_those_of_a_fallback_and_the_leader() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 2, 3], MIN_2);
    for node in [3, 2, 1] {
        let verdict = Verdict { offline: vec![(cluster.at(node), vec![log])], ..Verdict::default() };
        cluster.carry_out(update_broker_states(&cluster.image, &verdict));
    }
    // Node 2 had lost the end of its log before its disk failed.
    let mut state = cluster.state(log).clone();
    state.elr = vec![NodeId(1)];
    state.last_known_elr = vec![NodeId(2)];
    state.partition_epoch += 1;
    cluster.apply(&[partition_record(log.topic, log.partition, &state)]);
    let logs = [(log, cluster.state(log).leader_epoch)];
    for (node, is_allowed) in [(1, false), (2, false), (3, true)] {
        cluster.apply(&give_up_logs(&cluster.image, NodeId(node), &logs).records);
        let replica = crate::copies::choice::Replica::of(&cluster.image, NodeId(1), log).expect("it exists");
        assert_eq!(replica.are_all_given_up, is_allowed, "after node {node}");
    }
}

#[test]
fn the_election_waits_for_the_stale_copy_of_a_replica_that_is_given_up() {
    let mut cluster = Cluster::of(&[1, 2]);
    let log = cluster.one(&[1, 2], &[]);
    cluster.fence(&[2]);
    let verdict = Verdict { offline: vec![(cluster.at(1), vec![log])], ..Verdict::default() };
    cluster.carry_out(update_broker_states(&cluster.image, &verdict));
    cluster.unfence(&[2]);
    let offer = [(log, cluster.state(log).leader_epoch)];
    cluster.apply(&offer_stale_copies(&cluster.image, NodeId(1), &offer).records);
    let is = cluster.state(log);
    assert_eq!((is.leader, &is.elr, is.last_known_leader), (None, &Vec::new(), None));
    assert_eq!(is.comparison.candidates, [NodeId(1), NodeId(2)].into());
    assert_eq!(offer_stale_copies(&cluster.image, NodeId(1), &offer).records, [], "the request may be repeated");

    // Node 2 gives its log up, and finds a stale copy later.
    let verdict = Verdict { offline: vec![(cluster.at(2), vec![log])], ..Verdict::default() };
    cluster.carry_out(update_broker_states(&cluster.image, &verdict));
    cluster.apply(&give_up_logs(&cluster.image, NodeId(2), &offer).records);
    assert_eq!(cluster.state(log).last_known_elr, [NodeId(1)]);
    cluster.apply(&offer_stale_copies(&cluster.image, NodeId(1), &offer).records);
    assert_eq!(cluster.state(log).last_known_elr, [NodeId(1), NodeId(2)]);
}

#[test]
fn a_heartbeat_may_name_all_logs_of_a_large_disk() {
    let cluster = Cluster::of(&[1]);
    let (node, broker_epoch) = cluster.at(1);
    let offline = Vec::from_iter((0..50_000).map(|partition| LogId { partition, ..LogId::default() }));
    let heartbeat = Heartbeat { broker_epoch, offline, ..Heartbeat::default() };
    let request = crate::metadata::requests::Request::Heartbeat(heartbeat.clone());
    assert!(request.to_bytes().len() < crate::metadata::requests::REQUEST_BYTES_MAX);
    let now = crate::time::Monotonic::default();
    let mut liveness = Liveness::new(now, SESSION_DEFAULT, &cluster.image, None, Default::default());
    assert!(liveness.heartbeat(now, node, heartbeat, &cluster.image).is_ok());
}

#[test]
fn a_survivor_leads_everything_in_another_history() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let logs = [&[2, 1, 3][..], &[2, 3, 1], &[2, 3]].map(|replicas| cluster.one(replicas, MIN_2));
    cluster.in_sync(logs[1], &[2, 3]);
    let before = cluster.image.clone();
    let holdings = logs.map(|log| Holding::of(cluster.state(log), NodeId(1)));
    assert_eq!(holdings, [Holding::Complete, Holding::Behind, Holding::Absent]);
    cluster.apply(&continue_alone(&before, &Survivor { node: NodeId(1), directory_id: [7; 16], history_id: [8; 16] }));
    cluster.up(1, Start { directory: 7, lost: Lost { missing: vec![logs[2]], ..Lost::NOTHING }, ..CRASHED });
    for (log, holding) in logs.into_iter().zip(holdings) {
        let is = cluster.state(log);
        assert_eq!((is.leader, &is.replicas, is.leader_epoch), (Some(NodeId(1)), &nodes(&[1]), LeaderEpoch(10_001)));
        assert_eq!(is.unclean_epoch.is_none(), holding == Holding::Complete);
    }
    let after = &cluster.image;
    assert!(after.brokers().keys().eq(&[NodeId(1)]));
    assert_eq!((after.cluster_id(), after.next_producer_id()), (before.cluster_id(), 1 << 32));
    assert!((SCHEMA_IDS_SKIPPED..=SCHEMA_IDS_SKIPPED_MAX).contains(&after.schema_ids_skipped()));
    assert_eq!(
        [after.standing(&before.metadata_position()), before.standing(&after.metadata_position())],
        [Standing::Known, Standing::Rival]
    );
    assert_ne!(after.id_among_nodes(), before.id_among_nodes());
}

#[test]
fn each_unclean_election_skips_ids_of_schemas_if_it_is_in_the_topic_of_the_registry() {
    for (id, skipped) in [(names::registry_id(TopicId([7; 16])), SCHEMA_IDS_SKIPPED), (TopicId([7; 16]), 0)] {
        let mut cluster = Cluster::of(&[1, 2]);
        let log = LogId { topic: id, partition: 0 };
        let state = Partition {
            leader: Some(NodeId(1)),
            replicas: nodes(&[1, 2]),
            isr: nodes(&[1, 2]),
            ..Partition::default()
        };
        cluster.carry_out(Decision::new(vec![topic_record(id, names::SCHEMAS), partition_record(id, 0, &state)], ()));
        cluster.fence(&[1]);
        assert_eq!((cluster.state(log).leader, cluster.image.schema_ids_skipped()), (Some(NodeId(2)), 0));
        for (elections, (lost, behind)) in (1..).zip([(2, 1), (1, 2)]) {
            cluster.fence(&[lost]);
            cluster.unfence(&[behind]);
            cluster.elect(ElectionKind::Unclean, names::SCHEMAS).expect("elected");
            assert_eq!(cluster.image.schema_ids_skipped(), elections * skipped);
        }
        cluster.check_replay(Some((&cluster.image, cluster.entries.len())));
    }
}
