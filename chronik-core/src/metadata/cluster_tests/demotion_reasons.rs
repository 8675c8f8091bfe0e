//! Brokers that should not lead: who takes over, and when leadership returns.

use super::*;
use crate::metadata::demotion_reasons::{BrokerDemotionReasons, DemotionReason, DemotionReasons, link};
use crate::time::Monotonic;
use std::sync::Arc;
use std::time::Duration;

fn full() -> BrokerDemotionReasons {
    [(DemotionReason::NoSpace, "the disk is full".to_owned())].into()
}

impl Cluster {
    /// Sets the demotion reasons, and moves the leaders as the controller does. Returns the number of moves.
    fn set_faults(&mut self, full_brokers: &[i32], cut_links: &[(i32, i32)]) -> usize {
        let brokers = full_brokers.iter().map(|id| (NodeId(*id), full())).collect();
        let cut_links = cut_links.iter().map(|(one, other)| link(NodeId(*one), NodeId(*other))).collect();
        self.image.set_demotion_reasons(Arc::new(DemotionReasons { brokers, cut_links }));
        self.carry_out(hand_over_leaders(&self.image, 100))
    }

    fn leader(&self, log: LogId) -> i32 {
        self.state(log).leader.expect("led").0
    }
}

#[test]
fn a_broker_with_a_wrong_certificate_leads_only_if_no_other_fits() {
    let mut cluster = Cluster::of(&[1, 2]);
    let log = cluster.one(&[1, 2], &[]);
    let mut leader_with = |wrong: &[i32]| {
        let reason = |id: &i32| (NodeId(*id), [(DemotionReason::Certificate, "for another host".to_owned())].into());
        cluster.image.set_demotion_reasons(Arc::new(DemotionReasons {
            brokers: wrong.iter().map(reason).collect(),
            ..DemotionReasons::default()
        }));
        cluster.carry_out(hand_over_leaders(&cluster.image, 100));
        cluster.leader(log)
    };
    assert_eq!([leader_with(&[1, 2]), leader_with(&[1])], [1, 2]);
}

#[test]
fn a_broker_without_space_hands_over_to_in_sync_replicas_and_leads_again_later() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 2, 3], MIN_2);
    let alone = cluster.one(&[1, 2], &[]);
    cluster.in_sync(alone, &[1]);
    assert_eq!(cluster.set_faults(&[1, 2], &[]), 1);
    assert_eq!((cluster.leader(log), cluster.leader(alone)), (3, 1), "the only in-sync replica stays the leader");
    assert_eq!(cluster.state(log).isr, nodes(&[1, 2, 3]), "the leader decides who is in sync");
    assert_eq!(cluster.carry_out(balance_leaders(&cluster.image, 100)), 0);
    assert_eq!(cluster.elect(ElectionKind::Preferred, "t0"), Err(ElectLeaderError::PreferredNotAvailable));
    let fresh = cluster.one(&[2, 1, 3], &[]);
    assert_eq!(cluster.leader(fresh), 3);

    assert_eq!(cluster.set_faults(&[1], &[]), 0);
    cluster.in_sync(alone, &[1, 2]);
    assert_eq!(cluster.leader(alone), 2, "2 takes over as soon as it is in sync");
    cluster.fence(&[3]);
    assert_eq!(cluster.leader(log), 2, "the election prefers a broker with room");
    cluster.fence(&[2]);
    assert_eq!((cluster.leader(log), cluster.leader(alone)), (1, 1), "there is no other");

    cluster.unfence(&[2, 3]);
    cluster.set_faults(&[], &[]);
    cluster.in_sync(log, &[1, 2, 3]);
    assert_eq!(cluster.leader(log), 1);
}

#[test]
fn a_leader_that_its_followers_cannot_reach_hands_over() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let in_sync = cluster.one(&[1, 2, 3], MIN_2);
    let eligible = cluster.one(&[1, 2, 3], MIN_2);
    cluster.in_sync(eligible, &[1]);
    let single = cluster.one(&[1, 2, 3], &[]);
    cluster.in_sync(single, &[1]);
    let pair = cluster.one(&[1, 2], &[]);
    assert_eq!(cluster.set_faults(&[], &[(1, 2)]), 0, "3 still replicates from 1");
    assert_eq!(cluster.set_faults(&[], &[(1, 2), (1, 3)]), 2);
    assert_eq!(cluster.leader(in_sync), 2);
    let state = cluster.state(eligible);
    assert_eq!((state.leader, &state.isr, &state.elr), (Some(NodeId(2)), &nodes(&[2]), &nodes(&[1, 3])));
    assert_eq!(cluster.leader(single), 1, "the others may lack committed records");
    assert_eq!(cluster.leader(pair), 1, "2 would be cut off from 1 as well");
    assert_eq!(cluster.set_faults(&[], &[(1, 2), (1, 3)]), 0, "the decision is stable");
}

#[test]
fn a_cut_off_leader_cannot_remove_the_replicas_that_can_take_over() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 2, 3], &[]);
    let cut_links = [link(NodeId(1), NodeId(2)), link(NodeId(1), NodeId(3))].into();
    cluster.image.set_demotion_reasons(Arc::new(DemotionReasons { cut_links, ..DemotionReasons::default() }));
    let wanted = cluster.wanted(log, &[1]);
    let altered = cluster.ask(1, wanted).expect("the request is valid");
    assert_eq!((altered.leader, altered.isr), (Some(NodeId(2)), nodes(&[2])));
}

#[test]
fn the_next_controller_keeps_demotion_reasons_until_brokers_report_others() {
    let cluster = Cluster::of(&[1, 2]);
    let at = |seconds| Monotonic(Duration::from_secs(seconds));
    let known =
        DemotionReasons { brokers: [(NodeId(1), full()), (NodeId(2), full())].into(), ..DemotionReasons::default() };
    let mut liveness = Liveness::new(at(0), SESSION_DEFAULT, &cluster.image, None, Arc::new(known.clone()));
    assert_eq!(**liveness.demotion_reasons(), known);
    let mut report = |id, demotion_reasons: BrokerDemotionReasons| {
        let (node, broker_epoch) = cluster.at(id);
        let heartbeat = Heartbeat { broker_epoch, demotion_reasons, ..Heartbeat::default() };
        let answer = liveness.heartbeat(at(0), node, heartbeat, &cluster.image).expect("known");
        answer.demotion_reasons.brokers.keys().map(|node| node.0).collect::<Vec<_>>()
    };
    assert_eq!(report(1, full()), [1, 2]);
    assert_eq!(report(2, BrokerDemotionReasons::new()), [1]);
    assert_eq!(report(1, BrokerDemotionReasons::new()), [0; 0]);
}

#[test]
fn a_cut_off_leader_hands_over_to_an_eligible_replica_with_more_links() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4]);
    let log = cluster.one(&[1, 2, 3, 4], MIN_2);
    cluster.in_sync(log, &[1, 2]);
    cluster.in_sync(log, &[1]);
    // 3 has the most links, but lacks records.
    let cut = [(1, 2), (1, 3), (1, 4), (2, 4)];
    assert_eq!(cluster.set_faults(&[2], &cut), 0, "the disk of 2 is full");
    assert_eq!((cluster.set_faults(&[], &cut), cluster.leader(log)), (1, 2));
    assert_eq!(cluster.set_faults(&[], &cut), 0, "the decision is stable");
    cluster.in_sync(log, &[2, 3]);
    assert_eq!(cluster.leader(log), 3);
}

#[test]
fn a_leader_with_another_demotion_reason_hands_over_to_an_in_sync_replica_with_a_wrong_clock() {
    for reason in DemotionReason::ALL {
        let mut cluster = Cluster::of(&[1, 2, 3, 4]);
        let log = cluster.one(&[1, 2, 3, 4], MIN_2);
        cluster.in_sync(log, &[1, 3, 4]);
        let all = [(1, reason), (3, DemotionReason::NoSpace), (4, DemotionReason::Clock)];
        let brokers = all.map(|(node, reason)| (NodeId(node), [(reason, String::new())].into())).into();
        cluster.image.set_demotion_reasons(Arc::new(DemotionReasons { brokers, ..DemotionReasons::default() }));
        cluster.carry_out(hand_over_leaders(&cluster.image, 100));
        assert_eq!(cluster.leader(log), if reason == DemotionReason::Clock { 1 } else { 4 }, "{reason:?}");
        assert_eq!(cluster.carry_out(hand_over_leaders(&cluster.image, 100)), 0, "the decision is stable");
    }
}

#[test]
fn a_cut_off_leader_hands_over_to_an_eligible_replica_with_a_wrong_clock() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 2, 3], MIN_2);
    cluster.in_sync(log, &[1, 2]);
    cluster.in_sync(log, &[1]);
    let brokers = [(NodeId(2), [(DemotionReason::Clock, "it is ahead".to_owned())].into())].into();
    let cut_links = [2, 3].map(|other| link(NodeId(1), NodeId(other))).into();
    cluster.image.set_demotion_reasons(Arc::new(DemotionReasons { brokers, cut_links }));
    cluster.carry_out(hand_over_leaders(&cluster.image, 100));
    assert_eq!(cluster.leader(log), 2);
}

#[test]
fn an_impaired_leader_expects_a_successor_with_a_wrong_clock() {
    let mut cluster = Cluster::of(&[1, 2]);
    let log = cluster.one(&[1, 2], &[]);
    let doubt = crate::outlier::release::Doubt { is_impaired: true, has_lost_controller: false };
    for (reason, takes_over) in [(DemotionReason::Clock, true), (DemotionReason::NoSpace, false)] {
        let demotion_reasons = DemotionReasons {
            brokers: [(NodeId(2), [(reason, String::new())].into())].into(),
            ..DemotionReasons::default()
        };
        assert_eq!(doubt.concerns(&cluster.image, &demotion_reasons, NodeId(1), log, &[]), takes_over, "{reason:?}");
    }
}

#[test]
fn a_broker_with_a_slow_disk_leaves_the_in_sync_sets_that_keep_two_others() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let min = |count| [("min.insync.replicas", count)];
    let logs = [
        cluster.one(&[1, 2, 3], &min("1")),
        cluster.one(&[1, 2, 3], &min("2")),
        cluster.one(&[1, 2, 3], &min("3")),
        cluster.one(&[1, 2], &min("1")),
    ];
    let reason = |node, reason| (NodeId(node), [(reason, String::new())].into());
    let mut known = DemotionReasons { brokers: [reason(1, DemotionReason::SlowDisk)].into(), ..Default::default() };
    cluster.image.set_demotion_reasons(Arc::new(known.clone()));
    assert_eq!(cluster.carry_out(hand_over_leaders(&cluster.image, 100)), 4);
    let has_slow_one = |log| (cluster.leader(log), cluster.state(log).isr.contains(&NodeId(1)));
    assert_eq!(logs.map(has_slow_one), [(2, false), (2, false), (2, true), (2, true)]);
    assert_eq!(cluster.carry_out(hand_over_leaders(&cluster.image, 100)), 0, "the decision is stable");

    let created = cluster.one(&[1, 2, 3], MIN_2);
    assert_eq!(cluster.state(created).isr, [NodeId(2), NodeId(3)]);

    let config = cluster.image.topic_by_id(logs[0].topic).expect("it exists").config.clone();
    let ids = |nodes: &[i32]| Vec::from_iter(nodes.iter().copied().map(NodeId));
    let state =
        |replicas: &[i32], isr: &[i32]| Partition { replicas: ids(replicas), isr: ids(isr), ..Default::default() };
    let joins = |state: Partition| known.let_join(NodeId(1), &state, &config);
    assert!(!joins(state(&[1, 2, 3], &[2, 3])) && joins(state(&[1, 2, 3], &[2])));
    let moving = |from, to, state| Partition { removing: ids(&[from]), adding: ids(&[to]), ..state };
    assert!(joins(moving(2, 3, state(&[1, 2, 3], &[2, 3]))), "only one other replica stays");
    assert!(joins(moving(4, 1, state(&[1, 2, 3, 4], &[2, 3, 4]))), "it is being added");
    assert!(!joins(moving(2, 4, state(&[1, 2, 3, 4], &[2, 3]))));
    // It replaces a broker whose storage hangs.
    known.brokers.extend([reason(3, DemotionReason::SlowStorage)]);
    assert!(known.let_join(NodeId(1), &state(&[1, 2, 3], &[2, 3]), &config));
    assert!(!known.let_join(NodeId(3), &state(&[1, 2, 3], &[1, 2]), &config));
}
