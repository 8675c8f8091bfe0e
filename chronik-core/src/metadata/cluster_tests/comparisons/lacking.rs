//! Elections with replicas that know that they lack committed records.

use super::*;
use crate::metadata::controller::{ShortenedLog, record_shortened_logs};
use crate::partition::watermark::StoredWatermark;
use crate::rng::Rng;

const STORED: StoredWatermark = StoredWatermark { offset: Offset(100), epoch: LeaderEpoch(0) };
const UNCLEAN: &str = "unclean.leader.election.enable";

/// A start that finds the log shorter than [`STORED`].
fn short(log: LogId) -> Start {
    Start { lost: Lost { short: vec![(log, STORED)], ..Lost::NOTHING }, ..CRASHED }
}

/// A cluster, and a controller that keeps its answers while time passes.
struct Story {
    cluster: Cluster,
    log: LogId,
    comparisons: Comparisons,
    now: Monotonic,
}

impl Story {
    /// Node 3 has stopped, and then the others have crashed. Node 3 has returned, and node 1 with a short log.
    fn of((mut cluster, log): (Cluster, LogId)) -> Self {
        cluster.fence(&[3]);
        cluster.fence(&[1, 2]);
        cluster.up(3, CLEAN);
        cluster.up(1, short(log));
        Self { cluster, log, comparisons: Comparisons::new(TIMEOUT), now: START }
    }

    /// Like [`Story::of`], after a long wait for node 2.
    fn waiting() -> Self {
        let mut story = Self::of(finalized(MIN_2));
        assert_eq!(story.answer(&[(1, 0, 0), (3, 0, 90)], 60), None);
        story
    }

    fn state(&self) -> &Partition {
        self.cluster.state(self.log)
    }

    /// The leader after these nodes have repeated their answers for so many seconds.
    fn answer(&mut self, ends: &[End], seconds: u64) -> Option<i32> {
        for _ in 0..seconds * 5 {
            for &(id, last_epoch, offset) in ends {
                let end = LogEnd { last_epoch: Some(LeaderEpoch(last_epoch)), offset: Offset(offset) };
                let reported = ReportedEnd { log: self.log, leader_epoch: self.state().leader_epoch, end };
                let (node, broker_epoch) = self.cluster.at(id);
                self.comparisons.report(self.now, &self.cluster.image, node, broker_epoch, &[reported]);
            }
            let decision = self.comparisons.elect(self.now, &self.cluster.image);
            self.cluster.carry_out(decision);
            self.now = self.now + Duration::from_millis(200);
        }
        self.cluster.check_replay(Some((&self.cluster.image, self.cluster.entries.len())));
        self.state().leader.map(|leader| leader.0)
    }

    fn is_unclean(&self) -> bool {
        self.state().unclean_epoch == Some(self.state().leader_epoch)
    }
}

#[test]
fn a_log_is_compared_by_its_epoch_first() {
    let stored = StoredWatermark { offset: Offset(20), epoch: LeaderEpoch(3) };
    for (case, last_epoch, offset, lacks) in [
        ("complete", Some(3), 20, false),
        ("shorter", Some(3), 19, true),
        ("an older copy with uncommitted records", Some(1), 25, true),
        ("continued after a loss", Some(5), 8, false),
        ("empty", None, 0, true),
        ("deleted on purpose", None, 20, false),
    ] {
        let end = LogEnd { last_epoch: last_epoch.map(LeaderEpoch), offset: Offset(offset) };
        assert_eq!(end.lacks(stored), lacks, "{case}");
    }
}

#[test]
fn the_election_waits_for_the_eligible_replica_without_a_time_limit() {
    let mut story = Story::waiting();
    assert_eq!(story.state().comparison.lacking, [NodeId(1)].into());
    let written = story.cluster.entries.iter().flatten().count();
    assert_eq!(story.answer(&[(1, 0, 0)], 10), None);
    assert_eq!(story.cluster.entries.iter().flatten().count(), written, "the wait writes no records");
    story.cluster.up(2, CRASHED);
    assert_eq!(story.answer(&[(1, 0, 0), (2, 0, 100)], 1), Some(2));
    assert_eq!(story.state().unclean_epoch, None);
    story.cluster.in_sync(story.log, &[1, 2]);
    assert_eq!(story.state().comparison, Comparison::default());
}

#[test]
fn a_replica_that_has_not_caught_up_is_not_elected_when_its_leader_fails() {
    for (end, leader) in [(50, None), (100, Some(1))] {
        let mut story = Story::waiting();
        story.cluster.up(2, CLEAN);
        assert_eq!(story.state().leader, Some(NodeId(2)), "it has not crashed");
        story.cluster.fence(&[2]);
        assert_eq!(story.answer(&[(1, 0, end)], 20), leader);
    }
}

#[test]
fn a_clean_stop_does_not_verify_a_short_log() {
    let (mut cluster, log) = finalized(MIN_2);
    cluster.fence(&[1, 2, 3]);
    cluster.up(1, Start { clean: true, ..short(log) });
    assert_eq!(cluster.state(log).leader, None);
}

#[test]
fn a_restart_ends_the_wait_only_if_the_records_are_back() {
    for (end, leader) in [(0, None), (100, Some(1))] {
        let mut story = Story::waiting();
        story.cluster.up(1, CLEAN);
        assert_eq!(story.answer(&[(1, 0, end)], 20), leader);
    }
}

#[test]
fn the_best_running_log_leads_if_all_eligible_ones_lack_records() {
    for (end, leader) in [(80, 3), (95, 2)] {
        let mut story = Story::waiting();
        // Node 2 does not know of its loss.
        story.cluster.up(2, CRASHED);
        assert_eq!(story.answer(&[(1, 0, 0), (2, 0, end)], 4), None, "node 3 gets the whole time to answer");
        assert_eq!(story.answer(&[(1, 0, 0), (2, 0, end), (3, 0, 90)], 1), Some(leader));
        assert!(story.is_unclean());
        assert_eq!(story.state().comparison, Comparison::default());
    }
}

#[test]
fn the_only_eligible_replica_must_report_its_log() {
    for (end, leader) in [(0, 3), (100, 1)] {
        let (mut cluster, log) = finalized(&[("min.insync.replicas", "1")]);
        cluster.fence(&[2]);
        let mut story = Story::of((cluster, log));
        assert_eq!(story.answer(&[(1, 0, end), (3, 0, 90)], 10), Some(leader));
        assert_eq!(story.is_unclean(), leader == 3);
    }
}

/// Only node 1 was in sync, and the others are still down.
fn alone_with(end: i64) -> (Story, Option<i32>) {
    let (mut cluster, log) = finalized(&[("min.insync.replicas", "1")]);
    cluster.fence(&[2, 3]);
    cluster.fence(&[1]);
    cluster.up(1, short(log));
    let mut story = Story { cluster, log, comparisons: Comparisons::new(TIMEOUT), now: START };
    let leader = story.answer(&[(1, 0, end)], 60);
    (story, leader)
}

#[test]
fn an_empty_log_waits_for_stopped_replicas_that_are_not_eligible() {
    assert_eq!(alone_with(50).1, Some(1));

    let (mut story, leader) = alone_with(0);
    assert_eq!(leader, None);
    story.cluster.up(3, CLEAN);
    assert_eq!(story.answer(&[(1, 0, 0), (3, 0, 90)], 10), Some(3));

    let remedies: [fn(&mut Cluster); 2] = [
        |cluster| assert_eq!(cluster.elect(ElectionKind::Unclean, "t0"), Ok(())),
        |cluster| cluster.configure("t0", UNCLEAN, "true"),
    ];
    for (number, remedy) in remedies.into_iter().enumerate() {
        let (mut story, _) = alone_with(0);
        remedy(&mut story.cluster);
        assert_eq!(story.answer(&[(1, 0, 0)], 10), Some(1), "remedy {number}");
    }
}

#[test]
fn an_empty_log_waits_for_a_stopped_replica_that_lacks_only_some_records() {
    let mut story = Story::waiting();
    story.cluster.up(2, CRASHED);
    assert_eq!(story.answer(&[(1, 0, 0), (2, 0, 90)], 1), None);
    assert_eq!(story.state().comparison.lacking, [NodeId(1), NodeId(2)].into());
    story.cluster.fence(&[2]);
    assert_eq!(story.answer(&[(1, 0, 0), (3, 0, 0)], 60), None);
    story.cluster.up(2, CLEAN);
    assert_eq!(story.answer(&[(1, 0, 0), (2, 0, 90), (3, 0, 0)], 10), Some(2));
}

#[test]
fn the_value_of_a_damaged_log_counts_in_the_election_that_its_registration_causes() {
    let (mut cluster, log) = finalized(MIN_2);
    cluster.fence(&[3]);
    cluster.fence(&[1, 2]);
    [2, 3].into_iter().for_each(|id| cluster.up(id, CRASHED));
    let lost = Lost { damaged: vec![log], short: vec![(log, STORED)], ..Lost::NOTHING };
    cluster.up(1, Start { lost, ..CRASHED });
    let mut story = Story { cluster, log, comparisons: Comparisons::new(TIMEOUT), now: START };
    assert_eq!(story.answer(&[(1, 0, 0), (2, 0, 50), (3, 0, 90)], 1), Some(3));
}

#[test]
fn each_remedy_ends_the_wait_with_the_best_running_log() {
    let remedies: [fn(&mut Cluster); 4] = [
        |cluster| assert_eq!(cluster.elect(ElectionKind::Unclean, "t0"), Ok(())),
        |cluster| cluster.configure("t0", UNCLEAN, "true"),
        |cluster| cluster.carry_out(unregister_broker(&cluster.image, NodeId(2)).expect("registered")),
        |cluster| cluster.up(2, Start { directory: 77, ..CLEAN }),
    ];
    for (number, remedy) in remedies.into_iter().enumerate() {
        let mut story = Story::waiting();
        remedy(&mut story.cluster);
        assert_eq!(story.answer(&[(1, 0, 0), (3, 0, 90)], 10), Some(3), "remedy {number}");
        assert!(story.is_unclean(), "remedy {number}");
    }
}

#[test]
fn an_operator_can_end_the_wait_for_a_node_that_runs_and_does_not_answer() {
    let mut story = Story::waiting();
    story.cluster.up(2, CRASHED);
    assert_eq!(story.answer(&[(1, 0, 0)], 20), None);
    assert_eq!(story.cluster.elect(ElectionKind::Unclean, "t0"), Ok(()));
    assert_eq!(story.answer(&[(1, 0, 0), (3, 0, 90)], 10), Some(3));
}

#[test]
fn an_unclean_election_prefers_a_complete_replica_that_has_just_returned() {
    let mut story = Story::waiting();
    story.cluster.fence(&[3]);
    story.cluster.up(2, CRASHED);
    assert_eq!(story.cluster.elect(ElectionKind::Unclean, "t0"), Ok(()));
    assert_eq!(story.answer(&[(1, 0, 0)], 2), None);
    story.cluster.unfence(&[3]);
    assert_eq!(story.answer(&[(1, 0, 0), (2, 0, 100), (3, 0, 110)], 1), Some(2));
    assert_eq!(story.state().unclean_epoch, None);
}

#[test]
fn a_controller_with_another_default_asks_all_replicas_first() {
    let mut story = Story::waiting();
    let mut defaults = ClusterDefaults::default();
    defaults.set(UNCLEAN, "true").expect("a topic configuration");
    let mut image = Image::empty(defaults);
    let records = story.cluster.image.to_records();
    image.apply_entry(Offset(0), LeaderEpoch(1), &records, &mut Delta::default()).expect("a snapshot");
    story.cluster.image = image.at(story.cluster.image.position());
    let decision = story.cluster.answers(story.log, &[(1, 0, 0)]).elect(DEADLINE, &story.cluster.image);
    assert_eq!(story.cluster.carry_out(decision), Compared::default());
    assert_eq!(story.state().leader, None);
    assert_eq!(story.state().comparison.candidates.len(), 3);
}

#[test]
fn a_value_from_before_an_accepted_loss_is_ignored() {
    let mut story = Story::waiting();
    assert_eq!(story.cluster.elect(ElectionKind::Unclean, "t0"), Ok(()));
    assert_eq!(story.answer(&[(1, 0, 0), (3, 0, 90)], 1), Some(3));
    story.cluster.in_sync(story.log, &[1, 3]);
    story.cluster.fence(&[1, 3]);
    story.cluster.up(1, short(story.log));
    assert_eq!(story.answer(&[(1, 0, 90)], 6), Some(1));
}

#[test]
fn a_replica_that_was_passed_over_keeps_its_value_only_while_it_is_awaited() {
    let (mut cluster, log) = crashed(&[1, 2]);
    assert_eq!(cluster.compare(log, &[(1, 0, 90), (2, 0, 90)], DEADLINE), Some(1));
    assert!(cluster.image.expects_records(NodeId(3), log, STORED));
    cluster.in_sync(log, &[1, 2]);
    assert!(!cluster.image.expects_records(NodeId(3), log, STORED));
}

#[test]
fn a_late_replica_that_shows_a_loss_lets_all_replicas_take_part() {
    let (mut cluster, log) = finalized(MIN_2);
    cluster.fence(&[3]);
    cluster.fence(&[1, 2]);
    [2, 3].into_iter().for_each(|id| cluster.up(id, CRASHED));
    assert_eq!(cluster.compare(log, &[(2, 0, 50)], DEADLINE), Some(2));
    cluster.up(1, short(log));
    let mut story = Story { cluster, log, comparisons: Comparisons::new(TIMEOUT), now: START };
    assert_eq!(story.answer(&[(1, 0, 0), (2, 0, 50), (3, 0, 90)], 1), Some(3));
}

#[test]
fn nothing_changes_without_syncs_or_for_an_only_replica() {
    let (mut cluster, unsynced) = finalized(&[("chronik.durability", "replicated")]);
    let alone = cluster.one(&[1], &[]);
    cluster.fence(&[1, 2, 3]);
    let lost = Lost { short: vec![(unsynced, STORED), (alone, STORED)], ..Lost::NOTHING };
    cluster.up(1, Start { lost, ..CLEAN });
    assert_eq!([unsynced, alone].map(|log| cluster.state(log).leader), [Some(NodeId(1)); 2]);

    for record in cluster.entries.iter().flatten() {
        if let Record::Partition(partition) = record
            && let Some(comparison) = &partition.comparison
        {
            assert!(comparison.committed.is_none() && comparison.lacking.is_empty(), "{partition:?}");
        }
    }
}

#[test]
fn no_reported_value_leaves_a_partition_without_a_leader_when_all_nodes_run() {
    for seed in 0..150 {
        let mut rng = Rng::new(seed);
        let min = ["1", "2", "3"][rng.index(3)];
        let mut story = Story::of(finalized(&[("min.insync.replicas", min)]));
        let mut ends = [(1, 0, 0), (2, 0, 100), (3, 0, 90)];
        for _ in 0..20 {
            let before = story.state().clone();
            let (id, last_epoch, offset) = &mut ends[rng.index(3)];
            match rng.below(8) {
                0 | 1 => story.cluster.fence(&[*id]),
                2 | 3 => {
                    (*last_epoch, *offset) = (rng.below(3) as i32, rng.below(120) as i64);
                    let stored = StoredWatermark { epoch: LeaderEpoch(rng.below(9) as i32), ..STORED };
                    let short = Vec::from_iter(rng.once_in(2).then_some((story.log, stored)));
                    let lost = Lost { short, ..Lost::NOTHING };
                    story.cluster.up(*id, Start { clean: rng.once_in(3), lost, ..CLEAN });
                }
                4 if rng.once_in(4) => _ = story.cluster.elect(ElectionKind::Unclean, "t0"),
                _ => _ = story.answer(&ends[rng.index(2)..], rng.below(7)),
            }
            let is = story.state();
            if let Some(leader) = is.leader.filter(|leader| before.comparison.lacking.contains(leader)) {
                assert!(story.is_unclean(), "seed {seed}: node {leader} lacks records: {before:?} became {is:?}");
            }
        }
        story.cluster.unfence(&[1, 2, 3]);
        assert!(story.answer(&ends, 2).is_some(), "seed {seed}: {:?}", story.state());
    }
}

/// The log of node 1 has gone offline, and then node 2 has crashed and returned. Node 3 was behind.
fn with_offline_log(configs: &[(&str, &str)]) -> (Story, ShortenedLog) {
    let (mut cluster, log) = finalized(configs);
    cluster.fence(&[3]);
    let verdict = Verdict { offline: vec![(cluster.at(1), vec![log])], ..Verdict::default() };
    cluster.carry_out(update_broker_states(&cluster.image, &verdict));
    cluster.fence(&[2]);
    cluster.up(2, CRASHED);
    let leader_epoch = cluster.state(log).leader_epoch;
    let story = Story { cluster, log, comparisons: Comparisons::new(TIMEOUT), now: START };
    (story, ShortenedLog { log, leader_epoch, is_whole: false, stored: Some(STORED) })
}

#[test]
fn a_running_broker_that_reports_a_shortened_log_is_no_longer_waited_for() {
    let (Story { mut cluster, log, .. }, shortened) =
        with_offline_log(&[("min.insync.replicas", "2"), ("chronik.durability", "replicated")]);
    assert_eq!((cluster.state(log).leader, &cluster.state(log).elr), (None, &vec![NodeId(1)]));
    let (node, epoch) = cluster.at(1);
    let report = |epoch, shortened| record_shortened_logs(&cluster.image, node, epoch, &[shortened]).records;
    assert_eq!(report(epoch + 1, shortened), [], "another process has sent it");
    assert_eq!(report(epoch, ShortenedLog { leader_epoch: LeaderEpoch(0), ..shortened }), [], "it is late");
    cluster.carry_out(record_shortened_logs(&cluster.image, node, epoch, &[shortened]));
    let is = cluster.state(log);
    assert_eq!((is.leader, is.unclean_epoch), (Some(NodeId(2)), Some(is.leader_epoch)));
    assert!(is.elr.is_empty());
}

#[test]
fn the_other_eligible_log_must_reach_the_watermark_of_a_shortened_one() {
    for (end, is_clean) in [(100, true), (99, false)] {
        let (mut story, shortened) = with_offline_log(MIN_2);
        let (node, epoch) = story.cluster.at(1);
        story.cluster.apply(&record_shortened_logs(&story.cluster.image, node, epoch, &[shortened]).records);
        assert_eq!(story.state().leader, None);
        assert_eq!(story.answer(&[(2, 0, end)], 20), Some(2));
        assert_eq!(story.state().unclean_epoch.is_none(), is_clean, "{end}");
    }
}
