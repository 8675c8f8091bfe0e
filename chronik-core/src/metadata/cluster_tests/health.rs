//! Restarts: whether a node may stop, when it is back, and when it leads again.

use super::*;
use crate::metadata::demotion_reasons::{DemotionReason, DemotionReasons};
use crate::metadata::health::{self, NodeAnswer, Survey, Voter};
use crate::time::Monotonic;
use std::time::Duration;

const YES: [&str; 0] = [];

fn voters(ids: &[i32]) -> Vec<Voter> {
    ids.iter().map(|id| (NodeId(*id), [*id as u8; 16])).collect()
}

fn answers(ids: &[i32]) -> BTreeMap<NodeId, NodeAnswer> {
    ids.iter().map(|id| (NodeId(*id), NodeAnswer::default())).collect()
}

impl Cluster {
    /// The names of the reasons. Nodes 1 to 3 vote.
    fn reasons_with(
        &self,
        answers: &BTreeMap<NodeId, NodeAnswer>,
        demotion_reasons: &DemotionReasons,
        stopping: Option<i32>,
    ) -> Vec<&str> {
        let survey = Survey::new(&self.image, &voters(&[1, 2, 3]), answers, demotion_reasons);
        let reasons = survey.reasons(&health::replicas(&self.image, &|name| name), stopping.map(NodeId));
        reasons.into_iter().map(|reason| reason.name).collect()
    }

    fn reasons(&self, answering: &[i32], stopping: Option<i32>) -> Vec<&str> {
        self.reasons_with(&answers(answering), &DemotionReasons::default(), stopping)
    }

    fn awaited(&self, id: i32) -> Option<String> {
        health::awaited_after_start(&self.image, NodeId(id), &voters(&[1, 2, 3]), false)
    }
}

#[test]
fn the_next_node_may_stop_only_when_the_last_one_is_back_in_sync() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 2, 3], MIN_2);
    for stopping in [None, Some(1), Some(2), Some(3)] {
        assert_eq!(cluster.reasons(&[1, 2, 3], stopping), YES);
    }
    assert_eq!(cluster.reasons(&[1, 2, 3], Some(4)), ["unknown_node"]);
    // Node 3 was killed. The metadata still has it in sync.
    assert_eq!(cluster.reasons(&[1, 2], None), ["node"]);
    assert_eq!(cluster.reasons(&[1, 2], Some(2)), ["majority", "min_insync_replicas", "node"]);
    assert_eq!(cluster.reasons(&[1, 2], Some(3)), YES);
    cluster.start(3, CRASHED).expect("admitted");
    assert_eq!(cluster.reasons(&[1, 2, 3], Some(2)), ["majority", "min_insync_replicas", "node"]);
    assert_eq!(cluster.awaited(3).as_deref(), Some("this node is fenced or stopping"));
    cluster.unfence(&[3]);
    assert_eq!(cluster.reasons(&[1, 2, 3], None), ["not_in_sync"]);
    assert_eq!(cluster.reasons(&[1, 2, 3], Some(2)), ["min_insync_replicas"]);
    assert_eq!(cluster.awaited(3).as_deref(), Some("1 of the 1 replicas of this node are not in sync yet"));
    assert_eq!(cluster.awaited(1), None);
    cluster.in_sync(log, &[1, 2, 3]);
    assert_eq!((cluster.reasons(&[1, 2, 3], Some(2)), cluster.awaited(3)), (vec![], None));
}

#[test]
fn only_the_partitions_of_a_node_depend_on_it() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4, 5]);
    cluster.one(&[4], MIN_2);
    cluster.topic("__consumer_offsets", &[&[2, 5]], MIN_2);
    cluster.one(&[1, 3], &[]);
    let all = [1, 2, 3, 4, 5];
    assert_eq!(cluster.reasons(&all, Some(4)), ["only_copy"]);
    assert_eq!(cluster.reasons(&all, Some(5)), ["min_insync_replicas"]);
    assert_eq!(cluster.reasons(&all, Some(1)), YES, "one replica suffices for this topic");
    cluster.fence(&[4]);
    assert_eq!(cluster.reasons(&[1, 2, 3, 5], None), ["node", "no_leader"]);
    assert_eq!(cluster.reasons(&[1, 2, 3, 5], Some(1)), YES);
    assert_eq!(cluster.reasons(&[1, 2, 5], Some(1)), ["majority", "only_copy", "node", "node"]);
}

#[test]
fn a_node_does_not_count_if_it_knows_more_than_the_metadata() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4]);
    cluster.one(&[1, 2, 4], MIN_2);
    let (none, usual) = (DemotionReasons::default(), NodeAnswer::default());
    let full = BTreeMap::from([(NodeId(4), [(DemotionReason::NoSpace, String::new())].into())]);
    for (answer, demotion_reasons, cause) in [
        (NodeAnswer { not_ready: Some("stopping".into()), ..usual.clone() }, &none, "node"),
        (NodeAnswer { failed_logs: 1, ..usual.clone() }, &none, "node"),
        (NodeAnswer { unreachable: [NodeId(2)].into(), ..usual.clone() }, &none, "link"),
        (usual.clone(), &DemotionReasons { brokers: full, ..DemotionReasons::default() }, "node"),
    ] {
        let mut answers = answers(&[1, 2, 3]);
        answers.insert(NodeId(4), answer);
        assert_eq!(cluster.reasons_with(&answers, demotion_reasons, None), [cause]);
        assert_eq!(cluster.reasons_with(&answers, demotion_reasons, Some(1)), ["min_insync_replicas", cause]);
        assert_eq!(cluster.reasons_with(&answers, demotion_reasons, Some(4)), YES);
    }
}

#[test]
fn a_node_whose_disks_take_no_new_replicas_still_counts() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.one(&[1, 2, 3], MIN_2);
    let brokers = BTreeMap::from([(NodeId(3), [(DemotionReason::NoDisk, String::new())].into())]);
    let demotion_reasons = DemotionReasons { brokers, ..DemotionReasons::default() };
    assert_eq!(cluster.reasons_with(&answers(&[1, 2, 3]), &demotion_reasons, Some(1)), YES);
}

#[test]
fn a_new_disk_counts_when_it_has_the_vote() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.fence(&[3]);
    cluster.up(3, Start { directory: 9, ..CLEAN });
    assert_eq!(cluster.reasons(&[1, 2, 3], Some(1)), ["majority", "node"]);
    assert_eq!(cluster.awaited(3).as_deref(), Some("the new data directory of this node has no vote yet"));
    assert_eq!(health::awaited_after_start(&cluster.image, NodeId(3), &[(NodeId(3), [9; 16])], false), None);
}

#[test]
fn a_started_node_waits_neither_for_new_replicas_nor_for_partitions_without_a_leader() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4]);
    cluster.topic("moving", &[&[1]], &[]);
    cluster.reassign("moving", Some(&[1, 3])).expect("it begins");
    assert_eq!((cluster.reasons(&[1, 2, 3, 4], None), cluster.reasons(&[1, 2, 3, 4], Some(3))), (vec![], vec![]));
    let log = cluster.one(&[4, 3], &[]);
    cluster.fence(&[3]);
    cluster.fence(&[4]);
    cluster.up(3, CLEAN);
    assert_eq!((cluster.state(log).leader, cluster.awaited(3)), (None, None));
}

#[test]
fn leadership_returns_when_a_broker_has_been_active_for_the_delay() {
    let mut cluster = Cluster::of(&[1, 2]);
    let log = cluster.one(&[1, 2], &[]);
    let mut times = LeaderReturn::new(Duration::from_secs(45));
    // The seconds of the rounds that change a leader.
    let mut run = |cluster: &mut Cluster, seconds: std::ops::Range<u64>| {
        let moves = |second: &u64| {
            let due = times.due(Monotonic(Duration::from_secs(*second)), &cluster.image);
            due.is_some_and(|to| cluster.carry_out(return_leaders(&cluster.image, &to, 10)) > 0)
        };
        seconds.filter(moves).collect::<Vec<u64>>()
    };
    let restart = |cluster: &mut Cluster| {
        cluster.up(1, CLEAN);
        cluster.in_sync(log, &[2, 1]);
    };
    assert!(run(&mut cluster, 0..103).is_empty());
    restart(&mut cluster);
    assert!(run(&mut cluster, 103..131).is_empty());
    // Each start has the whole delay.
    restart(&mut cluster);
    assert_eq!(run(&mut cluster, 131..300), [176]);
    assert_eq!(cluster.state(log).leader, Some(NodeId(1)));
}

#[test]
fn a_node_with_a_slow_disk_counts_as_in_sync_while_it_keeps_up() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 2, 3], MIN_2);
    cluster.in_sync(log, &[1, 2]);
    let brokers = [(NodeId(3), [(DemotionReason::SlowDisk, String::new())].into())].into();
    let (known, mut answers) = (DemotionReasons { brokers, ..DemotionReasons::default() }, answers(&[1, 2, 3]));
    assert_eq!(cluster.reasons_with(&answers, &known, None), ["not_in_sync"]);
    assert_eq!(cluster.reasons_with(&answers, &known, Some(2)), ["min_insync_replicas"]);
    answers.insert(NodeId(3), NodeAnswer { keeps_up: true, ..NodeAnswer::default() });
    for stopping in [None, Some(1), Some(2), Some(3)] {
        assert_eq!(cluster.reasons_with(&answers, &known, stopping), YES);
    }
    assert_eq!(health::awaited_after_start(&cluster.image, NodeId(3), &voters(&[1, 2, 3]), true), None);
    cluster.in_sync(log, &[1]);
    assert_eq!(cluster.reasons_with(&answers, &known, Some(1)), ["only_copy"]);
}
