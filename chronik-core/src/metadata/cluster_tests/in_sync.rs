//! In-sync replicas, eligible leader replicas and elections.

use super::*;
use crate::metadata::apply::Change;
use crate::metadata::in_sync_changes::in_sync_changes;
use crate::partition::in_sync::{InSyncCause, InSyncMove};

const REPLICATED: &[(&str, &str)] = &[("chronik.durability", "replicated")];

#[test]
fn a_fenced_leader_is_replaced_by_an_in_sync_replica() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 2, 3], &[]);
    cluster.in_sync(log, &[1, 3]);
    let epoch = cluster.state(log).leader_epoch;
    cluster.fence(&[1]);
    let state = cluster.state(log);
    assert_eq!((state.leader, &state.isr[..]), (Some(NodeId(3)), &nodes(&[3])[..]), "2 is preferred but not in sync");
    assert!(state.leader_epoch > epoch && state.elr.is_empty());
    cluster.unfence(&[1]);
    assert_eq!(cluster.state(log).leader, Some(NodeId(3)), "an unfenced broker must catch up first");
    assert_eq!(cluster.state(log).isr, nodes(&[3]));
}

#[test]
fn eligible_replicas_keep_all_committed_records() {
    // Last replica standing (KIP-966): the in-sync set has 3 members, then 2, then 1, then none.
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 2, 3], MIN_2);
    cluster.fence(&[3]);
    assert_eq!(cluster.state(log).elr, [], "two replicas are enough to commit");
    cluster.fence(&[2]);
    assert_eq!((&cluster.state(log).isr, &cluster.state(log).elr), (&nodes(&[1]), &nodes(&[2])));
    cluster.fence(&[1]);
    let state = cluster.state(log).clone();
    assert_eq!((state.leader, &state.elr, state.last_known_leader), (None, &nodes(&[1, 2]), Some(NodeId(1))));
    cluster.unfence(&[3]);
    assert_eq!(cluster.state(log).leader, None, "3 may lack records");
    cluster.unfence(&[2]);
    let state = cluster.state(log);
    assert_eq!((state.leader, &state.isr, &state.elr), (Some(NodeId(2)), &nodes(&[2]), &nodes(&[1])));
    assert_eq!((state.unclean_epoch, state.last_known_leader), (None, None));
    cluster.in_sync(log, &[2, 3]);
    assert_eq!(cluster.state(log).elr, [], "1 may lack committed records now");
}

#[test]
fn replicas_that_are_being_added_do_not_count_for_the_minimum() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1], MIN_2);
    let min = |cluster: &Cluster| {
        let config = &cluster.image.topic_by_id(log.topic).expect("there").config;
        (cluster.state(log).in_sync_min(config), cluster.state(log).is_under_replicated())
    };
    assert_eq!(min(&cluster), (1, false));
    let topic = cluster.image.topic_by_id(log.topic).expect("there").name.to_string();
    cluster.reassign(&topic, Some(&[1, 2, 3])).expect("accepted");
    assert_eq!(min(&cluster), (1, false), "acks=all would be refused until a copy is complete");
    assert!(cluster.state(log).is_only_copy(NodeId(1)));
    cluster.in_sync(log, &[1, 2]);
    assert!(!cluster.state(log).is_only_copy(NodeId(1)));
    cluster.in_sync(log, &[1]);
    assert_eq!((min(&cluster).0, &cluster.state(log).elr[..]), (1, &[][..]), "2 lacks what is committed without it");
    // A controller of an earlier release counts them, and may elect 2: nothing may be committed without it.
    let config = cluster.image.topic_by_id(log.topic).expect("there").config.clone();
    let of_earlier = Partition { elr: nodes(&[2]), ..cluster.state(log).clone() };
    assert_eq!(of_earlier.in_sync_min(&config), 2);
    cluster.in_sync(log, &[1, 2, 3]);
    assert_eq!(min(&cluster), (2, false), "the reassignment is complete");
    assert_eq!(cluster.image.topic(&topic).expect("there").replication_factor(), 3);
}

#[test]
fn replicas_fenced_together_are_all_eligible() {
    let mut cluster = Cluster::of(&[1, 2]);
    let log = cluster.one(&[1, 2], &[]);
    cluster.fence(&[1, 2]);
    assert_eq!(cluster.state(log).elr, nodes(&[1, 2]));
    cluster.unfence(&[2]);
    assert_eq!(cluster.state(log).leader, Some(NodeId(2)));
}

#[test]
fn a_crashed_replica_stays_eligible_if_records_are_synced() {
    let mut cluster = Cluster::of(&[1, 2]);
    let log = cluster.one(&[1, 2], MIN_2);
    cluster.start(1, CRASHED).expect("admitted");
    let state = cluster.state(log);
    assert_eq!((state.leader, &state.isr, &state.elr), (Some(NodeId(2)), &nodes(&[2]), &nodes(&[1])));
    cluster.fence(&[2]);
    cluster.unfence(&[1]);
    cluster.compare_equal_logs(log);
    assert_eq!(cluster.state(log).leader, Some(NodeId(1)));
    assert_eq!(cluster.state(log).unclean_epoch, None);
}

#[test]
fn a_missing_log_ends_eligibility_unless_it_is_the_last() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 2], MIN_2);
    cluster.start(1, Start { lost: Lost { missing: vec![log], ..Lost::NOTHING }, ..CRASHED }).expect("admitted");
    let state = cluster.state(log);
    assert_eq!((&state.isr, &state.elr, &state.last_known_elr), (&nodes(&[2]), &vec![], &vec![]));
    // Both processes were killed before they had created the log. It was empty, so the partition must become available
    // again.
    cluster.start(2, Start { lost: Lost { missing: vec![log], ..Lost::NOTHING }, ..CRASHED }).expect("admitted");
    cluster.unfence(&[1, 2]);
    let state = cluster.state(log);
    assert_eq!((state.leader, state.unclean_epoch), (Some(NodeId(2)), None));
}

/// The other replicas truncate their logs to the leader's, so they would delete what is left.
#[test]
fn a_replica_without_its_log_does_not_lead_those_that_have_one() {
    for (durability, config) in [("replicated", REPLICATED), ("fsync", &[])] {
        let config = [MIN_2, config].concat();
        let mut cluster = Cluster::of(&[1, 2, 3]);
        let log = cluster.one(&[2, 1, 3], &config);
        // 1 and 3 may lack the last records, so 2 has the only complete copy. Then its disk is replaced.
        for id in [1, 3] {
            cluster
                .start(id, Start { lost: Lost { damaged: vec![log], ..Lost::NOTHING }, ..CRASHED })
                .expect("admitted");
        }
        cluster.fence(&[2]);
        assert_eq!((cluster.state(log).leader, holders(cluster.state(log))), (None, [NodeId(2)].into()));
        let epoch = cluster.state(log).leader_epoch;
        cluster.up_with_new_directory(2, &[log]);
        assert_eq!(cluster.state(log).leader, None, "{durability}: the others are not back yet");
        cluster.unfence(&[1, 3]);
        let state = cluster.state(log);
        assert_eq!(state.leader, Some(NodeId(3)), "{durability}: {state:?}");
        assert!(state.was_unclean_since(epoch), "{durability}: {state:?}");
    }
}

/// The log of the last leader was deleted, or its engine keeps nothing.
#[test]
fn a_last_leader_without_its_log_is_forgotten() {
    let config = [MIN_2, REPLICATED].concat();
    for damaged in [false, true] {
        let mut cluster = Cluster::of(&[1, 2, 3]);
        let log = cluster.one(&[2, 1, 3], &config);
        cluster.start(1, CRASHED).expect("admitted");
        cluster.start(3, CRASHED).expect("admitted");
        assert_eq!(cluster.state(log).last_known_elr, nodes(&[3]));
        let damaged = if damaged { vec![log] } else { Vec::new() };
        cluster
            .start(2, Start { lost: Lost { damaged, missing: vec![log], ..Lost::NOTHING }, ..CRASHED })
            .expect("admitted");
        cluster.unfence(&[1, 2, 3]);
        let state = cluster.state(log);
        assert_eq!((state.leader, state.unclean_epoch), (Some(NodeId(3)), Some(state.leader_epoch)));
    }
}

/// Nothing is left of the partition, so any of its replicas may lead it.
#[test]
fn a_partition_without_any_log_is_available_again() {
    let mut cluster = Cluster::of(&[1, 2]);
    let alone = cluster.one(&[2], &[]);
    cluster.fence(&[2]);
    cluster.start(2, Start { directory: 77, ..CLEAN }).expect("admitted");
    let before = cluster.image.clone();
    cluster.unfence(&[2]);
    let state = cluster.state(alone);
    assert_eq!((state.leader, state.unclean_epoch), (Some(NodeId(2)), Some(state.leader_epoch)));
    let delta = Delta { changes: vec![Change::PartitionChanged { topic: alone.topic, partition: 0 }] };
    let elected = InSyncMove { node: NodeId(2), joins: true, cause: InSyncCause::ElectedUnclean };
    assert_eq!(in_sync_changes(&before, &cluster.image, &delta), [(alone, elected)]);
}

#[test]
fn a_replica_that_lost_records_is_not_eligible() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 2], MIN_2);
    let other = cluster.one(&[1, 2], MIN_2);
    cluster.start(1, Start { lost: Lost { damaged: vec![log], ..Lost::NOTHING }, ..CRASHED }).expect("admitted");
    assert_eq!((&cluster.state(log).elr, &cluster.state(log).last_known_elr), (&vec![], &nodes(&[1])));
    assert_eq!(cluster.state(other).elr, nodes(&[1]), "the other log is complete");
    cluster.start(2, Start { lost: Lost { damaged: vec![log], ..Lost::NOTHING }, ..CRASHED }).expect("admitted");
    assert_eq!(holders(cluster.state(log)).len(), 0);
    cluster.unfence(&[1, 2]);
    assert_eq!(cluster.state(log).leader, None, "no replica has all committed records, so an operator must decide");
    cluster.compare_equal_logs(other);
    assert_eq!(cluster.state(other).leader, Some(NodeId(1)));
    let epoch = cluster.state(log).leader_epoch;
    assert_eq!(cluster.elect(ElectionKind::Unclean, "t0"), Ok(()));
    cluster.compare_equal_logs(log);
    let state = cluster.state(log);
    assert_eq!(state.leader, Some(NodeId(2)), "the last leader probably has the most records");
    assert_eq!(state.unclean_epoch, Some(state.leader_epoch));
    assert!(state.was_unclean_since(epoch) && !state.was_unclean_since(state.leader_epoch));
    assert_eq!((&state.elr, &state.last_known_elr), (&vec![], &nodes(&[1])), "the next best replica stays known");
}

#[test]
fn a_broker_with_a_new_disk_does_not_join_by_an_old_request() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 2, 3], MIN_2);
    // Broker 1 requests an in-sync set with 2. Before the request arrives, 2 returns with a new disk.
    let wanted = cluster.wanted(log, &[1, 2]);
    cluster.fence(&[2]);
    cluster.start(2, Start { directory: 77, ..CLEAN }).expect("the previous process is fenced");
    cluster.unfence(&[2]);
    let late = cluster.ask(1, wanted.clone());
    assert_eq!(late, Err(AlterPartitionError::InvalidUpdateVersion));
    let late = WantedInSync { partition_epoch: cluster.state(log).partition_epoch, ..wanted };
    assert_eq!(
        cluster.ask(1, late),
        Err(AlterPartitionError::IneligibleReplica(NodeId(2))),
        "the broker epoch is that of the old process"
    );
    cluster.fence(&[3]);
    assert_eq!(cluster.state(log).elr, nodes(&[3]), "2 is not eligible");
    // A second machine with the id of a running broker.
    let second = cluster.start(1, Start { directory: 78, ..CLEAN });
    assert_eq!(second, Err(AdmitError::Duplicate(NodeId(1))));
}

#[test]
fn without_syncs_a_crash_ends_eligibility_and_the_last_leader_returns_uncleanly() {
    let mut cluster = Cluster::of(&[1, 2]);
    let log = cluster.one(&[1, 2], REPLICATED);
    cluster.start(1, CRASHED).expect("admitted");
    assert_eq!(cluster.state(log).isr, nodes(&[2]));
    cluster.start(2, CLEAN).expect("admitted");
    assert_eq!(cluster.state(log).elr, nodes(&[2]), "2 was shut down cleanly");
    cluster.start(2, CRASHED).expect("admitted");
    assert_eq!(cluster.state(log).elr, []);
    cluster.unfence(&[1]);
    assert_eq!(cluster.state(log).leader, None, "1 was out of sync before");
    cluster.unfence(&[2]);
    let state = cluster.state(log);
    assert_eq!((state.leader, state.unclean_epoch), (Some(NodeId(2)), Some(state.leader_epoch)));

    let mut cluster = Cluster::of(&[1, 2]);
    let log = cluster.one(&[1, 2], REPLICATED);
    cluster.fence(&[1, 2]);
    cluster.start(1, CRASHED).expect("admitted");
    cluster.unfence(&[1]);
    assert_eq!(cluster.state(log).leader, None, "2 is still eligible, so 1 is not elected");
    cluster.unfence(&[2]);
    assert_eq!((cluster.state(log).leader, cluster.state(log).unclean_epoch), (Some(NodeId(2)), None));
}

#[test]
fn unsynced_partitions_stay_marked_until_the_leader_reports_a_sync() {
    let mut cluster = Cluster::of(&[1, 2]);
    let log = cluster.one(&[1, 2], REPLICATED);
    cluster.configure("t0", "chronik.durability", "fsync");
    assert!(cluster.state(log).unsynced);
    cluster.start(1, CRASHED).expect("admitted");
    assert_eq!(cluster.state(log).isr, nodes(&[2]));
    cluster.unfence(&[1]);
    cluster.configure("t0", "min.insync.replicas", "2");
    let wanted = WantedInSync { synced: true, ..cluster.wanted(log, &[2]) };
    cluster.ask(2, wanted).expect("the request is valid");
    assert!(cluster.state(log).unsynced, "the leader does not know the state of eligible replicas");
    cluster.configure("t0", "min.insync.replicas", "1");
    let wanted = WantedInSync { synced: true, ..cluster.wanted(log, &[2, 1]) };
    cluster.ask(2, wanted).expect("the request is valid");
    assert!(!cluster.state(log).unsynced);
    cluster.start(1, CRASHED).expect("admitted");
    cluster.start(2, CRASHED).expect("admitted");
    assert_eq!(cluster.state(log).elr, nodes(&[2]), "the last in-sync replica has synced all records");
}

#[test]
fn unclean_elections_must_be_enabled() {
    let mut cluster = Cluster::of(&[1, 2]);
    let clean = cluster.one(&[1, 2], &[]);
    let unclean = cluster.one(&[1, 2], &[("unclean.leader.election.enable", "true")]);
    for log in [clean, unclean] {
        cluster.in_sync(log, &[1]);
    }
    cluster.fence(&[1]);
    assert_eq!(cluster.state(clean).leader, None);
    let state = cluster.state(unclean);
    assert_eq!((state.leader, state.unclean_epoch), (Some(NodeId(2)), Some(state.leader_epoch)));
    cluster.configure("t0", "unclean.leader.election.enable", "true");
    cluster.compare_equal_logs(clean);
    assert_eq!(cluster.state(clean).leader, Some(NodeId(2)), "elected when the configuration changes");
}

#[test]
fn outdated_in_sync_requests_are_refused() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4]);
    let log = cluster.one(&[1, 2, 3], &[]);
    cluster.in_sync(log, &[1]);
    let wanted = cluster.wanted(log, &[1, 2]);
    use AlterPartitionError::*;
    let missing = LogId { topic: TopicId([99; 16]), partition: 0 };
    assert_eq!(cluster.ask(1, WantedInSync { log: missing, ..wanted.clone() }), Err(UnknownTopicOrPartition));
    let epoch = LeaderEpoch(7);
    assert_eq!(cluster.ask(1, WantedInSync { leader_epoch: epoch, ..wanted.clone() }), Err(FencedLeaderEpoch));
    assert_eq!(cluster.ask(2, wanted.clone()), Err(InvalidRequest), "2 does not lead");
    let old = WantedInSync { partition_epoch: wanted.partition_epoch - 1, ..wanted.clone() };
    assert_eq!(cluster.ask(1, old), Err(InvalidUpdateVersion));
    for set in [&[2][..], &[1, 4], &[1, 2, 2]] {
        let set = cluster.wanted(log, set);
        assert_eq!(cluster.ask(1, set), Err(InvalidRequest));
    }
    cluster.fence(&[2]);
    let wanted = cluster.wanted(log, &[1, 2]);
    assert_eq!(cluster.ask(1, wanted), Err(IneligibleReplica(NodeId(2))), "fenced");
    let stopping = vec![cluster.at(3)];
    cluster.carry_out(update_broker_states(&cluster.image, &Verdict { stopping, ..Verdict::default() }));
    let wanted = cluster.wanted(log, &[1, 3]);
    assert_eq!(cluster.ask(1, wanted), Err(IneligibleReplica(NodeId(3))), "shutting down");
    let stale = AlterPartitions { broker_epoch: Offset(0), seq: 99, partitions: Vec::new() };
    assert_eq!(alter_partitions(&cluster.image, NodeId(1), &stale), Err(StaleBrokerEpoch));
}

#[test]
fn a_request_decided_twice_takes_effect_once() {
    let mut cluster = Cluster::of(&[1, 2]);
    let log = cluster.one(&[1, 2], &[]);
    let asked = AlterPartitions { broker_epoch: cluster.at(1).1, seq: 1, partitions: vec![cluster.wanted(log, &[1])] };
    // Two controllers decide the same request one after the other, and both entries are committed.
    let decision = alter_partitions(&cluster.image, NodeId(1), &asked).expect("decided");
    cluster.carry_out(decision.clone());
    let index = cluster.image.position().next;
    let before = cluster.image.clone();
    let second = cluster.image.apply_entry(index, LeaderEpoch(2), &decision.records, &mut Delta::default());
    assert!(matches!(second, Ok(Entry::Discarded(_))));
    assert!(cluster.image.has_same_content(&before));
}

#[test]
fn eligibility_depends_on_min_insync_replicas() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 2, 3], MIN_2);
    cluster.in_sync(log, &[1]);
    assert_eq!(cluster.state(log).elr, nodes(&[2, 3]));
    cluster.configure("t0", "min.insync.replicas", "3");
    assert_eq!(cluster.state(log).elr, nodes(&[2, 3]), "still nothing is committed without them");
    cluster.configure("t0", "min.insync.replicas", "1");
    assert_eq!(cluster.state(log).elr, [], "1 commits alone from now on");
    cluster.configure("t0", "min.insync.replicas", "2");
    assert_eq!(cluster.state(log).elr, []);

    let without_leader = cluster.one(&[1, 2], MIN_2);
    cluster.fence(&[1, 2]);
    let all_brokers = ResourceAlteration {
        resource: AlterResource { kind: 4, name: String::new() },
        configs: vec![("min.insync.replicas".to_owned(), AlterOp::Set(Some("1".into())))],
    };
    cluster.carry_out(alter_configs(&cluster.image, &[all_brokers], SuperUsers::Any));
    cluster.configure("t1", "min.insync.replicas", "1");
    assert_eq!(cluster.state(without_leader).elr, nodes(&[1, 2]), "nothing is committed without a leader");
}

#[test]
fn eligibility_depends_on_cluster_wide_defaults_as_well() {
    let mut cluster = Cluster::of(&[1, 2]);
    let set = |value: &str| ResourceAlteration {
        resource: AlterResource { kind: 4, name: String::new() },
        configs: vec![("min.insync.replicas".to_owned(), AlterOp::Set(Some(value.into())))],
    };
    cluster.carry_out(alter_configs(&cluster.image, &[set("2")], SuperUsers::Any));
    let log = cluster.one(&[1, 2], &[]);
    cluster.in_sync(log, &[1]);
    assert_eq!(cluster.state(log).elr, nodes(&[2]));
    cluster.carry_out(alter_configs(&cluster.image, &[set("1")], SuperUsers::Any));
    assert_eq!(cluster.state(log).elr, []);
}

#[test]
fn in_sync_changes_have_a_reason_unless_the_leader_requested_them() {
    use InSyncCause::*;
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 2, 3], MIN_2);
    let change = |cluster: &mut Cluster, act: &mut dyn FnMut(&mut Cluster)| {
        let before = cluster.image.clone();
        act(cluster);
        let delta = Delta { changes: vec![Change::PartitionChanged { topic: log.topic, partition: 0 }] };
        let found = in_sync_changes(&before, &cluster.image, &delta);
        found.iter().map(|(_, moved)| (moved.node.0, moved.joins, moved.cause)).collect::<Vec<_>>()
    };
    assert_eq!(change(&mut cluster, &mut |cluster| cluster.fence(&[3])), [(3, false, Fenced)]);
    assert_eq!(change(&mut cluster, &mut |cluster| cluster.unfence(&[3])), []);
    assert_eq!(change(&mut cluster, &mut |cluster| cluster.in_sync(log, &[1, 2, 3])), [], "requested by the leader");
    assert_eq!(change(&mut cluster, &mut |cluster| cluster.in_sync(log, &[1, 2])), []);
    let restarted = |cluster: &mut Cluster| cluster.start(2, CRASHED).expect("admitted");
    assert_eq!(change(&mut cluster, &mut |cluster| restarted(cluster)), [(2, false, Restarted)]);
    cluster.unfence(&[2]);
    assert_eq!(change(&mut cluster, &mut |cluster| cluster.fence(&[1])), [(1, false, Fenced)]);
    assert_eq!(change(&mut cluster, &mut |cluster| cluster.compare_equal_logs(log)), [(2, true, Elected)]);
    cluster.unfence(&[1]);
    cluster.compare_equal_logs(log);
    cluster.in_sync(log, &[1, 2, 3]);
    let fail = |cluster: &mut Cluster| {
        let verdict = Verdict { offline: vec![(cluster.at(3), vec![log])], ..Verdict::default() };
        cluster.carry_out(update_broker_states(&cluster.image, &verdict));
    };
    assert_eq!(change(&mut cluster, &mut |cluster| fail(cluster)), [(3, false, LogFailed)]);
    let stop = |cluster: &mut Cluster| {
        let verdict = Verdict { stopping: vec![cluster.at(1)], ..Verdict::default() };
        cluster.carry_out(update_broker_states(&cluster.image, &verdict));
    };
    assert_eq!(change(&mut cluster, &mut |cluster| stop(cluster)), [(1, false, Stopping)]);
}

#[test]
fn an_unclean_election_prefers_an_older_replica_to_one_that_is_being_added() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = LogId { topic: cluster.topic("t", &[&[1, 2]], &[]), partition: 0 };
    cluster.in_sync(log, &[1]);
    cluster.reassign("t", Some(&[3, 2])).expect("it begins");
    cluster.fence(&[1]);
    cluster.elect(ElectionKind::Unclean, "t").expect("elected");
    cluster.compare_equal_logs(log);
    assert_eq!(cluster.state(log).leader, Some(NodeId(2)));
}

#[test]
fn a_reassignment_does_not_delete_the_second_live_copy() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 2], &[]);
    cluster.fence(&[2]);
    cluster.reassign("t0", Some(&[3, 2])).expect("accepted");
    cluster.in_sync(log, &[1, 3]);
    assert_eq!(cluster.state(log).isr, nodes(&[1, 3]));
    cluster.up(1, CLEAN);
    assert!(cluster.state(log).is_reassigning(), "a restart does not complete it");
    cluster.unfence(&[2]);
    cluster.in_sync(log, &[1, 2, 3]);
    assert_eq!(cluster.state(log).replicas, nodes(&[3, 2]));
}
