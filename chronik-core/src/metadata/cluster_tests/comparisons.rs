//! Elections that compare the logs of their candidates.

use super::*;
use crate::metadata::demotion_reasons::DemotionReasons;
use crate::metadata::features::{RELEASE, RELEASE_0_6};
use crate::metadata::log_comparison::{Comparison, LogEnd, ReportedEnd};
use crate::metadata::undo::{Command, Restore};
use crate::time::Monotonic;
use std::time::Duration;

mod lacking;

const TIMEOUT: Duration = Duration::from_secs(5);
const START: Monotonic = Monotonic(Duration::ZERO);
const DEADLINE: Monotonic = Monotonic(TIMEOUT);

/// A node, the leader epoch of its last record, and its log end.
type End = (i32, i32, i64);

/// A cluster at the latest feature levels, with one partition on its three nodes. Unless `configs` say otherwise, one
/// replica commits alone.
fn finalized(configs: &[(&str, &str)]) -> (Cluster, LogId) {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.set_level(RELEASE, RELEASE_0_6, UpdateKind::Upgrade).expect("supported");
    let log = cluster.one(&[1, 2, 3], &[&[("min.insync.replicas", "1")], configs].concat());
    (cluster, log)
}

/// All nodes have crashed, and these have returned.
fn crashed(returned: &[i32]) -> (Cluster, LogId) {
    let (mut cluster, log) = finalized(MIN_2);
    cluster.fence(&[1, 2, 3]);
    returned.iter().for_each(|id| cluster.up(*id, CRASHED));
    (cluster, log)
}

impl Partition {
    /// The last leader epoch whose leader may lack committed records that this replica has.
    fn lossy_epoch(&self, node: NodeId) -> Option<LeaderEpoch> {
        self.unclean_epoch.max(self.uncompared.get(&node).copied())
    }
}

impl Cluster {
    fn answers(&self, log: LogId, ends: &[End]) -> Comparisons {
        let mut comparisons = Comparisons::new(TIMEOUT);
        for &(id, last_epoch, offset) in ends {
            let end = LogEnd { last_epoch: Some(LeaderEpoch(last_epoch)), offset: Offset(offset) };
            let reported = ReportedEnd { log, leader_epoch: self.state(log).leader_epoch, end };
            comparisons.report(START, &self.image, NodeId(id), self.at(id).1, &[reported]);
        }
        comparisons
    }

    /// Ends a comparison in which the active brokers have equal logs.
    pub(super) fn compare_equal_logs(&mut self, log: LogId) {
        let active = self.image.brokers().values().filter(|broker| broker.is_active());
        let ends = Vec::from_iter(active.map(|broker| (broker.id.0, 0, 10)));
        self.compare(log, &ends, DEADLINE);
    }

    /// The leader at `now`, if these answers arrived at the start.
    fn compare(&mut self, log: LogId, ends: &[End], now: Monotonic) -> Option<i32> {
        self.carry_out(self.answers(log, ends).elect(now, &self.image));
        self.check_replay(Some((&self.image, self.entries.len())));
        self.state(log).leader.map(|leader| leader.0)
    }
}

#[test]
fn the_highest_epoch_leads_and_then_the_highest_end() {
    let cases = [
        ([(1, 0, 30), (2, 0, 40), (3, 0, 40)], 2),
        ([(1, 0, 90), (2, 0, 40), (3, 1, 41)], 3),
        ([(1, 0, 40), (2, 0, 40), (3, 0, 40)], 1),
    ];
    for (ends, best) in cases {
        let (mut cluster, log) = crashed(&[1, 2, 3]);
        assert_eq!(cluster.compare(log, &ends[..2], START), None, "node 3 has not answered");
        assert_eq!(cluster.compare(log, &ends, START), Some(best));
        assert_eq!([1, 2, 3].map(|id| cluster.state(log).lossy_epoch(NodeId(id))), [None; 3]);
        cluster.in_sync(log, &[1, 2, 3]);
        assert_eq!(cluster.state(log).comparison, Comparison::default());
    }
}

#[test]
fn a_replica_that_has_not_crashed_leads_at_once() {
    let (mut cluster, log) = crashed(&[1]);
    cluster.up(1, CLEAN);
    assert_eq!(cluster.state(log).leader, None, "a clean restart does not verify a log");
    cluster.up(3, CLEAN);
    assert_eq!(cluster.state(log).leader, Some(NodeId(3)));
    assert_eq!(cluster.image.pending_comparisons().count(), 0);
}

#[test]
fn a_shorter_log_does_not_take_over_from_the_best_one_without_a_comparison() {
    let (mut cluster, log) = crashed(&[1, 2, 3]);
    assert_eq!(cluster.compare(log, &[(1, 0, 30), (2, 0, 40), (3, 0, 40)], START), Some(2));
    cluster.fence(&[2]);
    assert_eq!(cluster.state(log).leader, Some(NodeId(3)));
    cluster.fence(&[3]);
    assert_eq!(cluster.state(log).leader, None);
}

#[test]
fn a_majority_resumes_at_the_time_limit() {
    let (mut cluster, log) = crashed(&[1, 2]);
    assert_eq!(cluster.compare(log, &[(1, 0, 30), (2, 0, 40)], START), None, "node 3 may still return");
    assert_eq!(cluster.compare(log, &[(1, 0, 30), (2, 0, 40)], DEADLINE), Some(2));
    let elected = cluster.state(log).clone();
    assert_eq!([1, 3].map(|id| elected.lossy_epoch(NodeId(id))), [None, Some(elected.leader_epoch)]);
    assert_eq!([1, 3].map(|id| elected.leader_to_follow(NodeId(id))), [Some(NodeId(2)), None]);
    cluster.in_sync(log, &[1, 2]);
    cluster.up(3, CRASHED);
    let state = cluster.state(log);
    assert_eq!(state.leader_to_follow(NodeId(3)), Some(NodeId(2)));
    assert!(state.leader_epoch > elected.leader_epoch, "a follower gets its leader with a new epoch");
    assert_eq!(state.lossy_epoch(NodeId(3)), Some(elected.leader_epoch));
    cluster.in_sync(log, &[1, 2, 3]);
    assert_eq!(cluster.state(log).lossy_epoch(NodeId(3)), None);
}

#[test]
fn a_late_candidate_repeats_the_election_while_nothing_was_committed() {
    // The last epoch and the end of node 1; the next leader; whether node 3 may have committed records that this one lacks.
    for (last_epoch, end, leader, is_lossy) in [(0, 30, 3, false), (0, 41, 1, false), (2, 31, 1, true)] {
        let (mut cluster, log) = crashed(&[1]);
        assert_eq!(cluster.compare(log, &[(1, 0, end)], DEADLINE), Some(1));
        assert_eq!(cluster.state(log).leader_epoch, LeaderEpoch(2));
        cluster.up(3, CRASHED);
        assert_eq!(cluster.state(log).leader, None);
        assert_eq!(cluster.compare(log, &[(1, last_epoch, end), (3, 0, 40)], START), Some(leader));
        assert_eq!(cluster.state(log).lossy_epoch(NodeId(3)).is_some(), is_lossy);
        assert_eq!(cluster.state(log).comparison.awaited, [NodeId(2)].into());
    }
}

#[test]
fn outdated_answers_do_not_count() {
    let ends = [(1, 0, 30), (2, 0, 40), (3, 0, 50)];
    let (mut cluster, log) = crashed(&[1, 2, 3]);
    let mut answers = cluster.answers(log, &ends);
    cluster.up(3, CRASHED);
    assert_eq!(answers.elect(DEADLINE, &cluster.image).records, [], "node 3 has restarted, and gets more time");
    let compared = cluster.carry_out(answers.elect(DEADLINE + TIMEOUT, &cluster.image));
    assert_eq!(compared, Compared { partitions: 1, absent: [NodeId(3)].into() });
    assert_eq!(cluster.state(log).leader_to_follow(NodeId(3)), Some(NodeId(2)));
    cluster.fence(&[2]);
    assert!(cluster.state(log).comparison.is_pending());
    assert_eq!(answers.elect(DEADLINE + TIMEOUT * 2, &cluster.image).records, [], "there was a leader since");
}

#[test]
fn a_comparison_adds_no_candidate() {
    let (mut cluster, log) = finalized(MIN_2);
    cluster.fence(&[3]);
    cluster.fence(&[1, 2]);
    cluster.up(3, CRASHED);
    assert_eq!(cluster.compare(log, &[(3, 0, 90)], DEADLINE), None);
    cluster.up(2, CRASHED);
    assert_eq!(cluster.compare(log, &[(2, 0, 40), (3, 0, 90)], DEADLINE), Some(2));
}

#[test]
fn unclean_elections_compare_the_running_replicas() {
    for is_enabled in ["true", "false"] {
        let (mut cluster, log) = finalized(&[("unclean.leader.election.enable", is_enabled)]);
        cluster.in_sync(log, &[1]);
        cluster.fence(&[1]);
        if is_enabled == "false" {
            assert_eq!(cluster.elect(ElectionKind::Unclean, "t0"), Ok(()));
        }
        assert_eq!(cluster.state(log).unclean_epoch, None);
        assert_eq!(cluster.compare(log, &[(2, 0, 30), (3, 0, 40)], START), Some(3));
        assert_eq!(cluster.state(log).unclean_epoch, Some(cluster.state(log).leader_epoch));
        assert_eq!(cluster.state(log).comparison, Comparison::default());
    }
}

#[test]
fn the_best_log_follows_a_last_leader_whose_disk_is_replaced() {
    let (mut cluster, log) = finalized(&[]);
    [2, 3, 1].into_iter().for_each(|id| cluster.fence(&[id]));
    cluster.up_with_new_directory(1, &[log]);
    cluster.up(2, CLEAN);
    cluster.up(3, CLEAN);
    assert_eq!(cluster.compare(log, &[(2, 0, 330), (3, 0, 600)], START), Some(3));
}

#[test]
fn a_log_that_has_outlived_its_data_directory_is_compared() {
    for (end, leader) in [(700, 1), (500, 3)] {
        let (mut cluster, log) = finalized(&[]);
        [2, 3, 1].into_iter().for_each(|id| cluster.fence(&[id]));
        cluster.up_with_new_directory(1, &[]);
        cluster.up(2, CLEAN);
        cluster.up(3, CLEAN);
        assert_eq!(cluster.compare(log, &[(1, 0, end), (2, 0, 330), (3, 0, 600)], START), Some(leader));
    }
}

#[test]
fn an_older_replica_leads_if_the_only_fallback_has_a_new_directory_without_the_log() {
    let (mut cluster, log) = finalized(&[("min.insync.replicas", "1")]);
    [2, 3, 1].into_iter().for_each(|id| cluster.fence(&[id]));
    cluster.start(1, Start { lost: Lost { damaged: vec![log], ..Lost::NOTHING }, ..CRASHED }).expect("admitted");
    cluster.up_with_new_directory(1, &[log]);
    assert_eq!(cluster.state(log).leader, None);
    cluster.up(2, CLEAN);
    cluster.up(3, CLEAN);
    assert_eq!(cluster.compare(log, &[(2, 0, 330), (3, 0, 600)], START), Some(3));
}

#[test]
fn all_in_sync_replicas_stay_candidates_when_all_nodes_return() {
    let (mut cluster, log) = finalized(&[]);
    let mut liveness = Liveness::new(START, SESSION_DEFAULT, &cluster.image, None, Default::default());
    for id in [1, 2, 3] {
        assert!(liveness.verdict(START, &cluster.image).is_empty());
        assert!(liveness.defers_registration(START, NodeId(id), &cluster.image));
    }
    cluster.carry_out(update_broker_states(&cluster.image, &liveness.verdict(START, &cluster.image)));
    for id in [1, 2, 3] {
        assert!(!liveness.defers_registration(START, NodeId(id), &cluster.image));
        cluster.up(id, CRASHED);
    }
    assert_eq!(cluster.compare(log, &[(1, 0, 40), (2, 0, 30), (3, 0, 30)], START), Some(1));
}

#[test]
fn an_operator_can_end_the_wait() {
    let (mut cluster, log) = crashed(&[1, 2]);
    assert_eq!(cluster.elect(ElectionKind::Unclean, "t0"), Ok(()));
    assert_eq!(cluster.compare(log, &[(1, 0, 30), (2, 0, 40)], START), Some(2));
    assert_eq!(cluster.state(log).comparison.awaited, [NodeId(3)].into());
}

#[test]
fn a_leader_that_is_cut_off_does_not_hand_over_to_a_shorter_log() {
    for (end, leader) in [(30, 1), (40, 3)] {
        let (mut cluster, log) = crashed(&[1, 2, 3]);
        assert_eq!(cluster.compare(log, &[(1, 0, 40), (2, 0, 30), (3, 0, end)], START), Some(1));
        let cut_links = [(NodeId(1), NodeId(2)), (NodeId(1), NodeId(3))].into();
        cluster.image.set_demotion_reasons(DemotionReasons { cut_links, ..DemotionReasons::default() }.into());
        cluster.carry_out(hand_over_leaders(&cluster.image, 1));
        assert_eq!(cluster.state(log).leader, Some(NodeId(leader)));
    }
}

#[test]
fn a_deleted_topic_is_restored_with_the_best_log() {
    let (mut cluster, log) = finalized(MIN_2);
    cluster.delete("t0", 0);
    [1, 2, 3].into_iter().for_each(|id| cluster.up(id, CRASHED));
    let restore = Command::Restore(log.topic, Restore { replaces: false, allows_loss: false });
    assert_eq!(cluster.command("t0", restore), Ok(()));
    assert_eq!(cluster.compare(log, &[(1, 0, 30), (2, 0, 40), (3, 0, 40)], START), Some(2));
}

#[test]
fn the_registry_skips_ids_unless_a_second_log_was_compared() {
    for answers in [1, 2] {
        let (mut cluster, _) = finalized(MIN_2);
        let topic = crate::names::SCHEMAS;
        let replicas = CoordinatorReplicas { topic, key: "the.key", factor: 3, cluster_size: 3 };
        cluster.carry_out(create_registry_topic(&cluster.image, replicas, TopicId([200; 16])).expect("created"));
        let log = cluster.image.schemas_log().expect("created");
        let ends = &[(1, 0, 40), (2, 0, 30)][..answers];
        cluster.fence(&[1, 2, 3]);
        ends.iter().for_each(|(id, ..)| cluster.up(*id, CRASHED));
        assert_eq!(cluster.compare(log, ends, DEADLINE), Some(1));
        assert_eq!(cluster.image.schema_ids_skipped() > 0, answers == 1);
    }
}

/// Node 1 was elected with these answers, and the absent node 3 is to be removed.
fn removing_an_absent_candidate(ends: &[End]) -> (Cluster, LogId) {
    let (mut cluster, log) = crashed(&Vec::from_iter(ends.iter().map(|end| end.0)));
    assert_eq!(cluster.compare(log, ends, DEADLINE), Some(1));
    if ends.len() == 1 {
        cluster.up(2, CRASHED);
        // Node 1 has written meanwhile, so its log wins whatever it lacks.
        assert_eq!(cluster.compare(log, &[(1, 9, 31), (2, 0, 10)], START), Some(1));
    }
    cluster.in_sync(log, &[1, 2]);
    cluster.reassign("t0", Some(&[1, 2])).expect("started");
    (cluster, log)
}

#[test]
fn an_absent_candidate_is_removed_at_once_only_if_two_logs_were_compared() {
    let (cluster, log) = removing_an_absent_candidate(&[(1, 0, 30), (2, 0, 30)]);
    assert_eq!(cluster.state(log).replicas, nodes(&[1, 2]));

    let (mut cluster, log) = removing_an_absent_candidate(&[(1, 0, 30)]);
    assert_eq!(cluster.state(log).replicas, nodes(&[1, 2, 3]));
    cluster.up(3, CRASHED);
    assert_eq!(due_removals(&cluster.image).count(), 0, "node 3 has not kept its records aside yet");
    cluster.in_sync(log, &[1, 2, 3]);
    assert_eq!(due_removals(&cluster.image).count(), 1);
}

#[test]
fn no_removal_waits_for_an_unregistered_candidate() {
    let (mut cluster, _) = removing_an_absent_candidate(&[(1, 0, 30)]);
    cluster.carry_out(unregister_broker(&cluster.image, NodeId(3)).expect("registered"));
    assert_eq!(due_removals(&cluster.image).count(), 1);
}
