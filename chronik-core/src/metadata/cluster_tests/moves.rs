//! Drains, and topics that get more replicas: a test for each rule.

use super::super::ConfigResource;
use super::super::demotion_reasons::{DemotionReason, DemotionReasons};
use super::super::moves::{DEFAULT_REPLICAS, DEPARTED, DRAIN, MOVE_RATE, REPLICAS};
use super::*;
use crate::names;
use std::sync::Arc;

pub(super) fn set(value: impl ToString) -> AlterOp {
    AlterOp::Set(Some(value.to_string()))
}

fn ids(nodes: &[i32]) -> BTreeSet<NodeId> {
    nodes.iter().copied().map(NodeId).collect()
}

impl Cluster {
    /// Changes a configuration of a topic, or of all brokers if the name is empty.
    pub(super) fn alter(&mut self, topic: &str, name: &str, op: AlterOp) -> Result<(), String> {
        let resource = AlterResource { kind: if topic.is_empty() { 4 } else { 2 }, name: topic.into() };
        let alteration = ResourceAlteration { resource, configs: vec![(name.into(), op)] };
        let mut reply = self.carry_out(alter_configs(&self.image, &[alteration], SuperUsers::Any));
        reply.remove(0).1.map_err(|why| why.to_string())
    }

    pub(super) fn drain(&mut self, node: i32) -> Result<(), String> {
        self.alter("", DRAIN, AlterOp::Append(Some(node.to_string())))
    }

    pub(super) fn plan(&mut self) -> Planned {
        self.carry_out(plan_moves(&self.image, &[]))
    }

    pub(super) fn logs(&self) -> Vec<LogId> {
        let of = |topic: &Arc<Topic>| {
            let (topic, count) = (topic.id, topic.partitions.len() as i32);
            (0..count).map(move |partition| LogId { topic, partition })
        };
        self.image.topics().flat_map(of).collect()
    }

    /// All replicas on active brokers catch up. Returns whether one was behind.
    pub(super) fn catch_up(&mut self, log: LogId) -> bool {
        let state = self.state(log);
        let active = state.replicas.iter().filter(|node| self.image.is_active(**node));
        let active: Vec<i32> = active.map(|node| node.0).collect();
        let was_behind = state.leader.is_some() && state.isr.len() < active.len();
        if was_behind {
            self.in_sync(log, &active);
        }
        was_behind
    }

    /// Plans and copies until nothing changes.
    pub(super) fn settle(&mut self) {
        for _ in 0..1_000 {
            let planned = self.plan();
            let copied = self.logs().into_iter().filter(|log| self.catch_up(*log)).count();
            if planned == Planned::default() && copied == 0 {
                return;
            }
        }
        panic!("the moves do not end");
    }

    pub(super) fn blockers(&self) -> String {
        blockers(&self.image, &BTreeSet::new()).join("\n")
    }

    pub(super) fn in_racks(racks: &[&str]) -> Self {
        let mut cluster = Cluster::of(&[]);
        (1..).zip(racks).for_each(|(id, rack)| cluster.up(id, Start { rack: Some((*rack).into()), ..CLEAN }));
        cluster
    }
}

#[test]
fn a_drain_moves_leaders_then_replicas_then_the_vote() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4]);
    let (log, voters) = (cluster.one(&[1, 2, 3], MIN_2), ids(&[1, 2, 3]));
    cluster.drain(1).expect("three nodes remain");
    assert_eq!(cluster.plan(), Planned { leaders: 1, ..Planned::default() });
    assert_eq!(cluster.state(log).leader, Some(NodeId(2)));
    assert_eq!(cluster.carry_out(balance_leaders(&cluster.image, 10)), 0, "the leadership does not return");
    assert!(cluster.elect(ElectionKind::Preferred, "t0").is_err());
    assert_eq!(cluster.plan().moves, 1);
    assert_eq!(cluster.plan(), Planned::default(), "the move is running");
    assert_eq!(next_vote_move(&cluster.image, &voters), None, "the node is not empty");
    cluster.catch_up(log);
    assert_eq!(cluster.state(log).replicas, nodes(&[4, 2, 3]), "node 4 is the preferred leader in place of node 1");
    assert_eq!(next_vote_move(&cluster.image, &voters), Some(VoteMove::Give(NodeId(4))));
    cluster.up(5, CLEAN);
    assert_eq!(next_vote_move(&cluster.image, &ids(&[1, 2, 3, 4])), Some(VoteMove::Take(NodeId(1))));
    assert_eq!(remove_drained(&cluster.image, &ids(&[2, 3, 4])), None, "the node runs");
    cluster.fence(&[1]);
    assert_eq!(remove_drained(&cluster.image, &voters), None, "the node votes");
    assert_eq!(cluster.carry_out(remove_drained(&cluster.image, &ids(&[2, 3, 4])).expect("it leaves")), NodeId(1));
    assert!(cluster.image.broker(NodeId(1)).is_none() && cluster.image.drained().is_empty());
    assert_eq!(Vec::from_iter(cluster.image.overrides(&ConfigResource::AllBrokers).keys()), [DEPARTED]);
}

#[test]
fn drains_that_cannot_finish_are_refused() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let refused = |cluster: &mut Cluster, node, words: &str| {
        let why = cluster.drain(node).expect_err("refused");
        assert!(why.contains(words), "{why}");
    };
    refused(&mut cluster, 9, "node 9 cannot be drained: it is not in the cluster");
    refused(&mut Cluster::of(&[1]), 1, "no other node remains");
    cluster.alter("", DEFAULT_REPLICAS, set(3)).expect("there are three nodes");
    refused(&mut cluster, 3, "new topics get 3 replicas, and 2 other nodes remain");
    cluster.one(&[1, 2, 3], &[]);
    cluster.one(&[1], &[(REPLICAS, "3")]);
    refused(&mut cluster, 3, "has 3 replicas, and 2 other nodes remain. In total, 2 topics");
    cluster.up(4, CLEAN);
    cluster.drain(3).expect("three nodes remain");
    cluster.drain(3).expect("it can be repeated");
    refused(&mut cluster, 2, "and 2 other nodes remain");
    let mut two_drains = Cluster::of(&[1, 2, 3]);
    two_drains.one(&[1, 2], &[]);
    two_drains.drain(1).expect("node 3 takes over");
    refused(&mut two_drains, 3, "topic t0 has 2 replicas, and 1 other node remains");
    for (topic, name) in [("t0", REPLICAS), ("", DEFAULT_REPLICAS)] {
        let why = cluster.alter(topic, name, set(4)).expect_err("refused");
        assert!(why.contains("cannot be 4") && why.contains("has 3 that are not drained"), "{why}");
    }
    assert!(cluster.alter("", DRAIN, set("3,x")).is_err_and(|why| why.contains("list of node ids")));
}

#[test]
fn a_drain_needs_the_right_to_alter_the_cluster_and_survives_replaced_configurations() {
    let mut cluster = Cluster::of(&[1, 2]);
    let resource = AlterResource { kind: 4, name: String::new() };
    let asked = [ResourceAlteration { resource: resource.clone(), configs: vec![(DRAIN.into(), set(1))] }];
    let reply = alter_configs(&cluster.image, &asked, SuperUsers::Unchanged).reply;
    assert_eq!(reply[0].1, Err(AlterConfigError::MovesNeedAlter(DRAIN.into())));
    cluster.drain(1).expect("one node remains");
    let nothing = [ResourceAlteration { resource, configs: Vec::new() }];
    cluster.carry_out(replace_configs(&cluster.image, &nothing, SuperUsers::Any));
    assert!(cluster.image.is_drained(NodeId(1)));
}

#[test]
fn new_topics_follow_the_cluster_and_avoid_drained_nodes() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4]);
    cluster.alter("", DEFAULT_REPLICAS, set(3)).expect("accepted");
    cluster.drain(2).expect("accepted");
    cluster.fence(&[4]);
    let topic = NewTopic { partitions: 12, ..NewTopic::with_defaults("t") };
    cluster.carry_out(create_topics(&cluster.image, &[topic], || TopicId([7; 16])));
    for log in cluster.logs() {
        assert_eq!(BTreeSet::from_iter(cluster.state(log).replicas.clone()), ids(&[1, 3, 4]));
    }
    let offsets = CoordinatorReplicas { topic: names::CONSUMER_OFFSETS, key: "key", factor: 1, cluster_size: 1 };
    assert_eq!(offsets.wanted(&cluster.image), 3);
    assert_eq!(CoordinatorReplicas { factor: 5, ..offsets }.wanted(&cluster.image), 3, "node 2 does not count");
}

#[test]
fn replicas_are_added_evenly_and_within_the_limits() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4, 5]);
    cluster.topic("t", &[&[1][..]; 20], MIN_2);
    let other = cluster.one(&[1], &[]);
    cluster.configure("t", REPLICAS, "3");
    assert_eq!(cluster.plan().moves, MOVES_OUT_MAX);
    assert_eq!(cluster.plan().moves, 0);
    let first = cluster.logs()[0];
    assert_eq!(cluster.state(first).in_sync_min(&cluster.image.topic("t").expect("there").config), 1, "writes go on");
    cluster.catch_up(first);
    assert_eq!(cluster.plan().moves, 1, "each finished move is followed by another");
    cluster.settle();
    let on = |id| cluster.logs().into_iter().filter(|log| cluster.state(*log).replicas.contains(&NodeId(id))).count();
    assert_eq!([2, 3, 4, 5].map(on), [10; 4]);
    let prefer = |id| cluster.logs().into_iter().filter(|log| cluster.state(*log).replicas[0] == NodeId(id)).count();
    assert_eq!([1, 2, 3, 4, 5].map(prefer), [5, 4, 4, 4, 4]);
    assert_eq!(cluster.state(other).replicas.len(), 1);
    assert_eq!(cluster.image.topic("t").expect("there").config.replicas, None, "the request is removed");
}

#[test]
fn the_leaders_of_each_topic_are_spread_when_replicas_are_added() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let topics = [("large", 30), ("small", 3), ("a", 1), ("b", 1), ("c", 1)];
    for (name, partitions) in topics {
        cluster.topic(name, &vec![&[1][..]; partitions], &[]);
        cluster.configure(name, REPLICAS, "3");
    }
    cluster.settle();
    let preferred = |name| {
        let partitions = &cluster.image.topic(name).expect("there").partitions;
        [1, 2, 3].map(|id| partitions.iter().filter(|partition| partition.replicas[0] == NodeId(id)).count())
    };
    assert_eq!(["large", "small"].map(preferred), [[10; 3], [1; 3]]);
    assert_ne!(["a", "b", "c"].map(preferred), [[1, 0, 0]; 3], "topics of one partition are spread, too");
}

#[test]
fn even_leaders_stay_when_replicas_are_added() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.topic("t", &[&[1], &[2], &[3], &[1]], &[]);
    cluster.configure("t", REPLICAS, "3");
    cluster.settle();
    let preferred: Vec<_> = cluster.logs().into_iter().map(|log| cluster.state(log).replicas[0].0).collect();
    assert_eq!(preferred, [1, 2, 3, 1]);
}

#[test]
fn a_partition_waits_for_its_rack() {
    let mut cluster = Cluster::in_racks(&["a", "b", "c", "a", "b", "c"]);
    let placed: Vec<&[i32]> = (0..12).map(|number| if number % 2 == 0 { &[2, 3, 1][..] } else { &[3, 2, 1] }).collect();
    cluster.topic("t", &placed, MIN_2);
    cluster.drain(1).expect("accepted");
    assert_eq!(cluster.plan().moves, MOVES_IN_MAX, "nodes 5 and 6 are idle, but in racks that have a replica");
    cluster.settle();
    assert!(cluster.logs().into_iter().all(|log| cluster.state(log).replicas.contains(&NodeId(4))));
}

#[test]
fn only_requested_moves_are_throttled_and_they_end_with_their_request() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4]);
    let [drained, raised, manual] = [&[2, 1][..], &[2], &[2]].map(|replicas| cluster.one(replicas, &[]));
    cluster.reassign("t2", Some(&[3])).expect("accepted");
    cluster.alter("", MOVE_RATE, set(5_000)).expect("accepted");
    cluster.alter("", "leader.replication.throttled.rate", set(9_000)).expect("accepted");
    assert_eq!(cluster.image.throttled_rates(NodeId(2)), [Some(9_000), None]);
    cluster.drain(1).expect("accepted");
    cluster.configure("t1", REPLICAS, "2");
    assert_eq!(cluster.plan().moves, 2);
    let topic = |log: LogId| cluster.image.topic_by_id(log.topic).expect("there");
    let throttled = [drained, raised, manual].map(|log| cluster.image.throttles_move(topic(log), cluster.state(log)));
    assert_eq!(throttled, [true, true, false]);
    assert_eq!(cluster.image.throttled_rates(NodeId(2)), [Some(5_000); 2]);

    let moving = |cluster: &Cluster| [drained, raised, manual].map(|log| cluster.state(log).is_reassigning());
    cluster.alter("", DRAIN, AlterOp::Subtract(Some("1".into()))).expect("accepted");
    assert_eq!(moving(&cluster), [false, true, true]);
    cluster.alter("t1", REPLICAS, AlterOp::Delete).expect("accepted");
    assert_eq!(moving(&cluster), [false, false, true]);
    assert_eq!([drained, raised].map(|log| cluster.state(log).replicas.clone()), [nodes(&[2, 1]), nodes(&[2])]);
    assert_eq!(cluster.image.throttled_rates(NodeId(2)), [Some(9_000), None]);
}

#[test]
fn each_cause_that_stops_a_drain_is_named() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4]);
    let says = |cluster: &Cluster, words: &str| assert!(cluster.blockers().contains(words), "{}", cluster.blockers());
    let log = cluster.one(&[2, 1, 3], &[("min.insync.replicas", "3")]);
    cluster.drain(1).expect("accepted");
    assert_eq!(cluster.blockers(), "", "the move only has not begun");
    cluster.fence(&[4]);
    assert_eq!(cluster.plan().moves, 0);
    says(&cluster, "Partition t0-0 cannot get another replica: all nodes without one are down or full. Start node 4");
    cluster.unfence(&[4]);
    assert_eq!((cluster.plan().moves, cluster.blockers()), (1, String::new()));
    let full = [(NodeId(4), [(DemotionReason::NoSpace, String::new())].into())].into();
    cluster.image.set_demotion_reasons(Arc::new(DemotionReasons { brokers: full, ..DemotionReasons::default() }));
    says(&cluster, "Free up space on node 4");
    let cut_links = [(NodeId(2), NodeId(4))].into();
    cluster.image.set_demotion_reasons(Arc::new(DemotionReasons { cut_links, ..DemotionReasons::default() }));
    says(&cluster, "no replication connection to node 4");
    cluster.image.set_demotion_reasons(Arc::default());
    cluster.fence(&[4]);
    says(&cluster, "Start or drain node 4");
    cluster.unfence(&[4]);
    cluster.fence(&[3]);
    cluster.catch_up(log);
    says(&cluster, "Bring node 3 back in sync");

    // The second drain changes the running move, and keeps what it has copied.
    cluster.up(5, CLEAN);
    cluster.drain(3).expect("accepted");
    cluster.settle();
    assert_eq!((cluster.state(log).replicas.clone(), cluster.blockers()), (nodes(&[2, 4, 5]), String::new()));
    cluster.fence(&[4, 5]);
    assert!(blockers(&cluster.image, &ids(&[1, 2, 3]))[0].contains("Node 4 is to get the vote"));
    assert!(blockers(&cluster.image, &ids(&[1, 2, 4, 5]))[0].contains("no majority. Start nodes 4 and 5"));
}

#[test]
fn a_move_to_a_drained_node_keeps_the_replica_that_it_would_remove() {
    for brokers in [&[1, 2, 3, 4][..], &[1, 2, 3, 4, 5]] {
        let mut cluster = Cluster::of(brokers);
        let log = cluster.one(&[1, 2, 4], &[]);
        let onto_three = Reassignment { topic: "t0".into(), partition: 0, replicas: Some(nodes(&[1, 2, 3])) };
        cluster.carry_out(reassign_partitions(&cluster.image, &[onto_three], false));
        cluster.fence(&[3]);
        cluster.drain(3).expect("accepted");
        cluster.settle();
        assert_eq!((cluster.state(log).replicas.clone(), cluster.blockers()), (nodes(&[1, 2, 4]), String::new()));
    }
}

#[test]
fn the_only_copy_on_a_dead_node_is_not_given_up() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let (only, replicated) = (cluster.one(&[1], &[]), cluster.one(&[1, 2], &[]));
    cluster.fence(&[1]);
    cluster.drain(1).expect("accepted");
    cluster.settle();
    assert_eq!([only, replicated].map(|log| cluster.state(log).replicas.clone()), [nodes(&[1]), nodes(&[3, 2])]);
    assert!(cluster.blockers().contains("Partition t0-0 has no leader to copy from. Start node 1."));
    assert_eq!(remove_drained(&cluster.image, &BTreeSet::new()), None);
    cluster.up(1, CLEAN);
    cluster.settle();
    assert!(!cluster.state(only).replicas.contains(&NodeId(1)) && cluster.state(only).unclean_epoch.is_none());
}

#[test]
fn a_cancelled_drain_keeps_a_new_replica_that_min_insync_replicas_needs() {
    for (in_sync, replicas) in [(&[1, 4][..], [2, 3, 4]), (&[1], [1, 2, 3]), (&[1, 2], [1, 2, 3])] {
        let mut cluster = Cluster::of(&[1, 2, 3, 4]);
        let log = cluster.one(&[1, 2, 3], MIN_2);
        cluster.in_sync(log, &[1]);
        cluster.drain(1).expect("accepted");
        cluster.plan();
        assert_eq!(cluster.state(log).adding, nodes(&[4]));
        cluster.in_sync(log, in_sync);
        cluster.alter("", DRAIN, AlterOp::Delete).expect("accepted");
        assert_eq!(cluster.state(log).isr, nodes(in_sync));
        cluster.settle();
        assert_eq!(cluster.state(log).replicas.iter().copied().collect::<BTreeSet<_>>(), ids(&replicas));
    }
}
