//! Leaders in preferred racks: placement, elections, moves and balance.

use super::balance_fixture::{POINT, World};
use super::moves::set;
use super::*;
use crate::metadata::controller::balance::{Reason, propose_on_request};
use crate::metadata::demotion_reasons::{DemotionReason, DemotionReasons};
use crate::metadata::leader_racks::LEADER_RACKS;
use crate::metadata::rebalancing::{Mode, Step};
use std::sync::Arc;

fn leader(cluster: &Cluster, log: LogId) -> i32 {
    cluster.state(log).leader.expect("led").0
}

/// Returns the number of leaders that have changed.
fn rebalance(cluster: &mut Cluster) -> usize {
    cluster.carry_out(balance_leaders(&cluster.image, LEADER_MOVES_PER_ROUND))
}

fn fill_disk(cluster: &mut Cluster, node: i32) {
    let brokers = BTreeMap::from([(NodeId(node), [(DemotionReason::NoSpace, "the disk is full".to_owned())].into())]);
    cluster.image.set_demotion_reasons(Arc::new(DemotionReasons { brokers, ..DemotionReasons::default() }));
    cluster.carry_out(hand_over_leaders(&cluster.image, LEADER_MOVES_PER_ROUND));
}

/// Creates a topic with 12 partitions.
pub(super) fn create(
    cluster: &mut Cluster,
    name: &str,
    replication_factor: i16,
    racks: Option<&str>,
) -> Result<(), String> {
    cluster.topics += 1;
    let id = TopicId([cluster.topics; 16]);
    let configs = Vec::from_iter(racks.map(|racks| (LEADER_RACKS.to_owned(), Some(racks.to_owned()))));
    let topic = NewTopic { partitions: 12, replication_factor, configs, ..NewTopic::with_defaults(name) };
    let mut reply = cluster.carry_out(create_topics(&cluster.image, &[topic], || id));
    reply.remove(0).1.map(drop).map_err(|why| why.to_string())
}

/// The number of the topic's partitions that each node leads.
fn leads(cluster: &Cluster, name: &str) -> Vec<usize> {
    let partitions = &cluster.image.topic(name).expect("created").partitions;
    let of_node = |node: &NodeId| partitions.iter().filter(|it| it.leader == Some(*node)).count();
    cluster.image.brokers().keys().map(of_node).collect()
}

#[test]
fn new_leaders_are_spread_over_the_preferred_racks_and_their_followers_over_all() {
    let mut cluster = Cluster::in_racks(&["a", "a", "b", "b", "c", "c"]);
    cluster.alter("", LEADER_RACKS, set("a, c")).expect("these racks exist");
    for (name, racks) in [("own", Some("b")), ("default", None), ("none", Some(""))] {
        create(&mut cluster, name, 3, racks).expect("created");
    }
    assert_eq!(leads(&cluster, "own"), [0, 0, 6, 6, 0, 0]);
    assert_eq!(leads(&cluster, "default"), [3, 3, 0, 0, 3, 3]);
    assert_eq!(leads(&cluster, "none"), [2; 6]);
    let more = MorePartitions { topic: "own".into(), count: 20, assignments: None };
    cluster.carry_out(create_partitions(&cluster.image, &[more]));
    assert_eq!(leads(&cluster, "own"), [0, 0, 10, 10, 0, 0]);
    for log in cluster.logs() {
        let rack = |node: &NodeId| cluster.image.broker(*node).expect("registered").rack.clone();
        assert_eq!(BTreeSet::from_iter(cluster.state(log).replicas.iter().map(rack)).len(), 3, "{log}");
    }
    let assigned = cluster.one(&[3, 5, 1], &[]);
    assert_eq!(leader(&cluster, assigned), 5);
    assert_eq!(rebalance(&mut cluster), 0);
}

#[test]
fn a_topic_is_placed_elsewhere_while_its_rack_takes_no_records() {
    let mut cluster = Cluster::in_racks(&["a", "b", "c"]);
    cluster.fence(&[1]);
    create(&mut cluster, "down", 1, Some("a")).expect("created");
    assert_eq!(leads(&cluster, "down"), [0, 6, 6]);
    fill_disk(&mut cluster, 2);
    create(&mut cluster, "full", 1, Some("b,c")).expect("created");
    assert_eq!(leads(&cluster, "full"), [0, 0, 12]);
}

#[test]
fn the_leader_goes_to_the_rack_whenever_a_replica_there_can_lead() {
    let mut cluster = Cluster::in_racks(&["a", "b", "c"]);
    let log = cluster.one(&[1, 2, 3], MIN_2);
    cluster.configure("t0", LEADER_RACKS, "c");
    assert_eq!(cluster.image.led_outside_racks(NodeId(1)), 1);
    assert_eq!(rebalance(&mut cluster), 1);
    assert_eq!((leader(&cluster, log), &cluster.state(log).replicas), (3, &nodes(&[1, 2, 3])));
    assert_eq!(rebalance(&mut cluster), 0, "the first replica does not take it back");
    assert_eq!([1, 3].map(|node| cluster.image.led_outside_racks(NodeId(node))), [0, 0]);
    assert_eq!(cluster.elect(ElectionKind::Preferred, "t0"), Err(ElectLeaderError::NotNeeded));

    cluster.fence(&[3]);
    assert_eq!(leader(&cluster, log), 1);
    cluster.unfence(&[3]);
    assert_eq!(rebalance(&mut cluster), 0, "3 is not in sync");
    assert_eq!(cluster.elect(ElectionKind::Preferred, "t0"), Err(ElectLeaderError::PreferredNotAvailable));
    cluster.catch_up(log);
    let others = BTreeSet::from([NodeId(1), NodeId(2)]);
    assert_eq!(cluster.carry_out(return_leaders(&cluster.image, &others, 10)), 0, "the delay of 3 has not passed");
    assert_eq!(cluster.elect(ElectionKind::Preferred, "t0"), Ok(()));
    assert_eq!(leader(&cluster, log), 3);

    cluster.alter("t0", LEADER_RACKS, AlterOp::Delete).expect("removed");
    assert_eq!(rebalance(&mut cluster), 1);
    assert_eq!(leader(&cluster, log), 1);
    cluster.check_replay(None);
}

#[test]
fn elections_prefer_the_rack_only_among_fit_replicas() {
    let mut cluster = Cluster::in_racks(&["a", "b", "a"]);
    let log = cluster.one(&[1, 2, 3], &[(LEADER_RACKS, "a")]);
    let behind = cluster.one(&[1, 2, 3], &[(LEADER_RACKS, "a")]);
    cluster.in_sync(behind, &[1, 2]);
    cluster.fence(&[1]);
    assert_eq!([log, behind].map(|log| leader(&cluster, log)), [3, 2]);
    fill_disk(&mut cluster, 3);
    assert_eq!(rebalance(&mut cluster), 0);
    assert_eq!(leader(&cluster, log), 2);
    cluster.image.set_demotion_reasons(Arc::default());
    assert_eq!(rebalance(&mut cluster), 1);
    assert_eq!(leader(&cluster, log), 3, "it does not wait for the first replica in the rack");
    cluster.carry_out(replace_damaged_leader(&cluster.image, NodeId(3), &[(log, NodeId(2))]));
    assert_eq!(leader(&cluster, log), 2, "the intact replica is in another rack");
}

#[test]
fn unknown_racks_are_refused() {
    let mut cluster = Cluster::in_racks(&["a", "b"]);
    let why = create(&mut cluster, "t", 1, Some("a,x")).expect_err("refused");
    assert!(why.contains("'x'") && why.contains("The racks are: a, b."), "{why}");
    create(&mut cluster, "t", 2, Some("b")).expect("created");
    assert!(cluster.alter("t", LEADER_RACKS, set("x")).is_err());
    cluster.carry_out(unregister_broker(&cluster.image, NodeId(2)).expect("registered"));
    cluster.alter("t", "retention.ms", set(1)).expect("a rack that has left blocks no other change");
}

#[test]
fn a_rack_is_empty_when_its_nodes_leave_and_not_while_they_are_down() {
    let mut cluster = Cluster::in_racks(&["a", "b", "c"]);
    cluster.one(&[1, 2], &[(LEADER_RACKS, "a")]);
    cluster.one(&[1, 2], &[(LEADER_RACKS, "a,b")]);
    cluster.fence(&[1]);
    assert_eq!(cluster.image.topics_with_empty_racks().len(), 0);
    cluster.unfence(&[1]);
    cluster.drain(1).expect("two nodes remain");
    assert_eq!(Vec::from_iter(cluster.image.topics_with_empty_racks().iter().map(|it| &*it.name)), ["t0"]);
}

#[test]
fn drains_and_reductions_keep_a_replica_in_the_rack() {
    let mut cluster = Cluster::in_racks(&["a", "b", "c", "a"]);
    let log = cluster.one(&[1, 2], &[(LEADER_RACKS, "a")]);
    cluster.drain(1).expect("three nodes remain");
    cluster.settle();
    rebalance(&mut cluster);
    assert_eq!((leader(&cluster, log), &cluster.state(log).replicas), (4, &nodes(&[4, 2])));

    let mut cluster = Cluster::in_racks(&["a", "b", "c"]);
    let log = cluster.one(&[1, 2, 3], &[]);
    cluster.configure("t0", LEADER_RACKS, "c");
    let asked = Reduction { topic: "t0".into(), replicas: 2, is_for_all: false };
    cluster.carry_out(reduce_replicas(&cluster.image, &asked, &[]).expect("all are in sync"));
    assert_eq!(cluster.state(log).replicas, nodes(&[1, 3]));
}

/// Three racks, and a topic with `count` equal partitions that prefers `racks`.
fn world_of(racks: &str, count: usize, partition: (Vec<i32>, u64, u64)) -> World {
    let mut world = World::of(Cluster::in_racks(&["a", "b", "c"]));
    world.add(&vec![partition; count]);
    world.cluster.configure("t0", LEADER_RACKS, racks);
    rebalance(&mut world.cluster);
    world
}

#[test]
fn traffic_is_levelled_only_within_the_racks() {
    let busy = || (vec![3, 1, 2], 0, 1_000_000);
    let proposal = world_of("a", 30, busy()).proposal();
    assert_eq!(proposal.steps, []);
    assert!(proposal.advice.iter().any(|advice| advice.contains(LEADER_RACKS)), "{:?}", proposal.advice);

    let mut world = world_of("a,b", 30, busy());
    assert_eq!(world.traffic(), [30_000_000, 0, 0]);
    world.run(Mode::Leaders, 200);
    assert_eq!(rebalance(&mut world.cluster), 0);
    assert_eq!(world.traffic(), [15_000_000, 15_000_000, 0]);
}

#[test]
fn a_rebalance_brings_a_replica_into_the_rack() {
    let mut world = world_of("c", 1, (vec![1, 2], POINT, 0));
    let steps = Vec::from_iter(world.proposal().steps.iter().map(|it| (it.step, it.reason)));
    assert_eq!(steps, [(Step::Copy { from: NodeId(2), to: NodeId(3) }, Reason::Racks)]);
    world.run(Mode::Auto, 20);
    rebalance(&mut world.cluster);
    assert_eq!(leads(&world.cluster, "t0"), [0, 0, 1]);
}

#[test]
fn a_rebalance_names_the_partitions_that_stay_outside_their_racks() {
    let advice = |world: &World, is_shown: bool| world.proposal().advice_on_racks(&world.cluster.image, |_| is_shown);
    let mut world = world_of("c", 2, (vec![1, 2], POINT, 0));
    assert_eq!(advice(&world, true), None, "the plan moves a replica of each there");
    fill_disk(&mut world.cluster, 3);
    for (is_shown, names) in [(true, "t0-0, t0-1"), (false, "(hidden)-0, (hidden)-1")] {
        let text = advice(&world, is_shown).expect("node 3 cannot lead");
        assert!(text.starts_with(&format!("Partitions {names} have no replica")), "{text}");
    }
}

#[test]
fn only_a_full_disk_moves_the_last_replica_out_of_the_rack() {
    let reasons = |racks: &str, percent: usize| {
        let world = world_of(racks, percent, (vec![1], POINT, 0));
        let proposal = propose_on_request(&world.cluster.image, &world.loads());
        BTreeSet::from_iter(proposal.steps.iter().map(|it| it.reason))
    };
    assert!(reasons("", 40).contains(&Reason::Disks));
    assert_eq!(reasons("a", 40), BTreeSet::new());
    assert_eq!(reasons("a", 85), BTreeSet::from([Reason::FullDisk]));
}
