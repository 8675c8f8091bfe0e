//! Rebalances: what is planned, when a plan begins, and how it is carried out.

use super::super::demotion_reasons::{DemotionReason, DemotionReasons};
use super::super::moves::MOVE_RATE;
use super::super::rebalancing::{DONE_MAX, Mode, PLAN, Plan, Step};
use super::balance_fixture::*;
use super::moves::set;
use super::*;
use crate::metadata::controller::balance::*;
use crate::rng::Rng;
use std::sync::Arc;

/// 85, 40 and 40 %, in partitions of one replica and of random sizes.
fn one_full_disk(seed: u64) -> World {
    let (mut world, mut rng) = (World::of(Cluster::of(&[1, 2, 3])), Rng(seed));
    for (node, percent) in [(1, 85), (2, 40), (3, 40)] {
        let (mut sizes, mut left) = (Vec::new(), percent * POINT);
        while left > 0 {
            sizes.push(left.min(POINT / 10 + rng.below(2 * POINT)));
            left -= sizes[sizes.len() - 1];
        }
        world.add(&sizes.iter().map(|size| (vec![node], *size, 0)).collect::<Vec<_>>());
    }
    world
}

#[test]
fn disks_are_levelled_with_few_bytes_and_each_partition_moves_once() {
    for seed in 0..20 {
        let mut world = one_full_disk(seed);
        let proposal = world.proposal();
        assert_eq!((proposal.steps[0].reason, &proposal.advice[..]), (Reason::FullDisk, &[][..]), "seed {seed}");
        world.run(Mode::Auto, 200);
        assert!(world.spread() <= 5.0, "seed {seed}: {}", world.spread());
        let copied: u64 = world.changed.iter().map(|log| world.sizes[log].0).sum();
        // 26.7 points are the least: 58.3, 53.3 and 53.3 %.
        assert!(copied <= 28 * POINT, "seed {seed}: {copied} bytes");
        assert_eq!(world.changed.len(), proposal.steps.len(), "seed {seed}: one plan, as it was shown");
        assert_eq!(world.proposal().steps, [], "seed {seed}");
    }
}

#[test]
fn leaders_are_levelled_after_ten_minutes_without_copies() {
    for seed in 0..20 {
        let (mut world, mut rng) = (World::of(Cluster::of(&[1, 2, 3])), Rng(seed));
        // Each node leads as many partitions, but node 1 the busy ones.
        let part = |number: usize| {
            let mut replicas = vec![1, 2, 3];
            replicas.rotate_left(number % 3);
            (replicas, POINT / 10, (1 + rng.below(5)) * if number.is_multiple_of(3) { 1_000_000 } else { 200_000 })
        };
        world.add(&(0..90).map(part).collect::<Vec<_>>());
        let before = world.traffic();
        world.run(Mode::Leaders, 29);
        assert_eq!(world.traffic(), before, "5 minutes after the start, and 10 of skewed traffic");
        world.run(Mode::Leaders, 200);
        let (after, total) = (world.traffic(), before.iter().sum::<u64>());
        let spread = after.iter().max().expect("nodes") - after.iter().min().expect("nodes");
        assert!(spread * 20 <= total, "seed {seed}: {after:?}");
        let moved: u64 = world.changed.iter().map(|log| world.sizes[log].1).sum();
        assert!(moved <= before[0] - total / 3, "seed {seed}: {moved} of {before:?}");
        assert_eq!(world.cluster.logs().iter().map(|log| world.cluster.state(*log).replicas.len()).max(), Some(3));
    }
}

#[test]
fn copies_are_only_recommended_by_default_and_small_differences_stay() {
    let mut world = one_full_disk(1);
    assert!(matches!(world.run(Mode::Leaders, 50), Some(Action::Recommend(_))));
    assert_eq!(world.run(Mode::Off, 50), None);
    assert_eq!(world.changed, BTreeSet::new());

    let mut world = World::of(Cluster::of(&[1, 2]));
    world.add(&vec![(vec![1], POINT, 0); 49]);
    world.add(&vec![(vec![2], POINT, 0); 40]);
    assert_eq!(world.run(Mode::Auto, 50), None, "9 points");
    assert_eq!(world.proposal().steps.len(), 3, "an operator's request corrects them");
}

#[test]
fn a_full_disk_is_emptied_but_fills_no_other() {
    let mut world = World::of(Cluster::of(&[1, 2, 3]));
    for (node, percent) in [(1, 81), (2, 72), (3, 72)] {
        world.add(&vec![(vec![node], POINT / 2, 0); 2 * percent]);
    }
    world.run(Mode::Auto, 50);
    assert_eq!(world.percents(), [75.0; 3], "although they were only 9 points apart");
    world.add(&vec![(vec![1], POINT, 0); 10]);
    let proposal = world.proposal();
    assert!(proposal.steps.is_empty() && proposal.advice[0].contains("above 80 % on node 1"), "{proposal:?}");
}

#[test]
fn racks_come_first_and_are_kept() {
    let mut world = World::of(Cluster::in_racks(&["a", "a", "b", "b"]));
    world.add(&[(vec![1, 2], POINT, 0)]);
    world.add(&vec![(vec![1, 3], POINT, 0); 40]);
    world.add(&vec![(vec![2], POINT, 0); 60]);
    assert_eq!(world.proposal().steps[0].reason, Reason::Racks);
    world.run(Mode::Auto, 50);
    for log in world.cluster.logs() {
        let replicas = &world.cluster.state(log).replicas;
        assert!(replicas.len() == 1 || (replicas[0].0 <= 2) != (replicas[1].0 <= 2), "{replicas:?}");
    }
    assert!(world.spread() <= 5.0, "{:?}", world.percents());
}

#[test]
fn what_cannot_be_corrected_is_explained() {
    let mut world = World::of(Cluster::of(&[1, 2]));
    world.add(&[(vec![1], 50 * POINT, 0)]);
    world.add(&[(vec![1, 2], 0, 50_000_000)]);
    let proposal = world.proposal();
    assert_eq!(proposal.steps, [], "each step would only exchange the roles of the nodes");
    assert!(
        proposal.advice[0].contains("50 points apart") && proposal.advice[1].contains("t1-0 alone"),
        "{proposal:?}"
    );
}

#[test]
fn moved_partitions_rest_for_an_hour() {
    let mut world = World::of(Cluster::of(&[1, 2]));
    world.add(&vec![(vec![1], 5 * POINT, 0); 8]);
    world.run(Mode::Auto, 20);
    assert_eq!(world.percents(), [20.0, 20.0]);
    world.foreign.insert(NodeId(2), 30 * POINT);
    world.run(Mode::Auto, 100);
    assert_eq!(world.percents(), [20.0, 50.0]);
    world.changed.clear();
    world.run(Mode::Auto, 20);
    assert_eq!(world.percents(), [35.0, 35.0]);
}

#[test]
fn nothing_begins_while_the_cluster_changes() {
    type Disturb = fn(&mut Cluster);
    let older: Disturb = |cluster| {
        let mut registration = cluster.registration(3, CLEAN);
        registration.features.insert(crate::metadata::features::RELEASE.into(), 0..=2);
        cluster.carry_out(admit_broker(&cluster.image, &registration).expect("admitted"));
        cluster.unfence(&[3]);
    };
    let disturbances: [(Disturb, &str); 4] = [
        (|cluster| cluster.fence(&[3]), "without node 3"),
        (|cluster| cluster.reassign("t1", Some(&[3])).expect("it begins"), "other replicas"),
        (|cluster| cluster.drain(3).expect("it begins"), "drains node 3"),
        (older, "different releases"),
    ];
    for (disturb, why) in disturbances {
        let mut world = one_full_disk(2);
        let plan = world.proposal().plan();
        disturb(&mut world.cluster);
        assert!((0..50).all(|_| world.look(Mode::Auto).is_none()), "{why}");
        assert!(!start_plan(&world.cluster.image, &plan).reply, "{why}");
        let refusal = world.cluster.alter("", PLAN, set(plan)).expect_err("refused");
        assert!(refusal.contains(why), "{refusal}");
    }
    let world = one_full_disk(2);
    let mut loads = world.loads();
    loads.entry(NodeId(2)).or_default().release = "other".into();
    assert_eq!(check_loads(&world.cluster.image, &loads), Err(NoRebalance::ReleasesDiffer));
    loads.remove(&NodeId(2));
    assert_eq!(check_loads(&world.cluster.image, &loads), Err(NoRebalance::NoLoad([NodeId(2)].into())));
}

/// A rebalance whose first copies are running.
fn begun() -> World {
    let mut world = one_full_disk(3);
    let plan = world.proposal().plan();
    world.cluster.alter("", PLAN, set(plan)).expect("accepted");
    assert_eq!(world.cluster.plan().steps, MOVES_OUT_MAX);
    world
}

fn running(cluster: &Cluster) -> Vec<LogId> {
    cluster.logs().into_iter().filter(|log| cluster.state(*log).is_reassigning()).collect()
}

#[test]
fn a_plan_waits_for_a_node_that_is_down() {
    let mut world = begun();
    let cluster = &mut world.cluster;
    running(cluster).into_iter().for_each(|log| assert!(cluster.catch_up(log)));
    cluster.fence(&[3]);
    assert_eq!(cluster.plan(), Planned::default());
    assert!(cluster.blockers().contains("The rebalance waits: the cluster is without node 3"));
    cluster.up(3, CLEAN);
    cluster.settle();
    assert!(cluster.image.rebalancing().is_empty() && world.spread() <= 5.0);
}

#[test]
fn a_plan_ends_early_for_other_moves_and_full_targets() {
    let mut world = begun();
    world.cluster.reassign("t1", Some(&[3])).expect("it begins");
    assert!(world.cluster.plan().cuts_rebalance);
    assert_eq!(world.cluster.image.rebalancing().0.len(), MOVES_OUT_MAX, "running copies keep their throttle");
    world.cluster.settle();
    assert!(world.cluster.image.rebalancing().is_empty() && world.spread() > 20.0);

    let mut world = begun();
    world.foreign.insert(NodeId(2), 45 * POINT);
    world.look(Mode::Off);
    assert_eq!(world.cluster.image.rebalancing().0.len(), MOVES_OUT_MAX);
    let brokers = [(NodeId(2), [(DemotionReason::NoSpace, String::new())].into())].into();
    world.cluster.image.set_demotion_reasons(Arc::new(DemotionReasons { brokers, ..DemotionReasons::default() }));
    world.cluster.plan();
    let targets: Vec<_> = running(&world.cluster).iter().map(|log| world.cluster.state(*log).adding[0].0).collect();
    assert!(!targets.is_empty() && !targets.contains(&2), "{targets:?}");
}

#[test]
fn a_partition_rests_also_if_an_operator_has_changed_it_during_the_plan() {
    let mut world = begun();
    let cluster = &mut world.cluster;
    let log = running(cluster)[0];
    assert!(cluster.catch_up(log));
    let replicas = [NodeId(1)].into_iter().chain(cluster.state(log).replicas.clone()).collect();
    let back = Reassignment { topic: "t0".into(), partition: log.partition, replicas: Some(replicas) };
    assert_eq!(cluster.carry_out(reassign_partitions(&cluster.image, &[back], true))[0].2, Ok(()));
    cluster.settle();
    assert!(cluster.image.rebalancing().is_empty() && cluster.image.resting().contains(&(log, true)));
}

#[test]
fn a_cancelled_plan_takes_its_copies_back() {
    let mut world = begun();
    let before = world.percents();
    assert!(world.cluster.alter("", PLAN, set("x")).expect_err("malformed").contains("1 to 400 steps"));
    world.cluster.alter("", PLAN, AlterOp::Delete).expect("accepted");
    assert_eq!((running(&world.cluster), before[0]), (Vec::new(), world.percents()[0]));
    assert_eq!(world.cluster.image.throttled_rates(NodeId(1)), [None; 2]);
}

#[test]
fn a_moved_partition_rests_for_an_hour_also_after_a_restart_and_a_cancelled_plan() {
    for is_cancelled in [false, true] {
        let mut world = begun();
        if is_cancelled {
            running(&world.cluster).into_iter().for_each(|log| assert!(world.cluster.catch_up(log)));
            world.cluster.alter("", PLAN, AlterOp::Delete).expect("accepted");
        }
        world.cluster.settle();
        let (cluster, topic) = (&world.cluster, world.cluster.image.topic("t0").expect("there").id);
        let has_moved = |log: &LogId| log.topic == topic && cluster.state(*log).replicas != [NodeId(1)];
        let moved: BTreeSet<LogId> = cluster.logs().into_iter().filter(has_moved).collect();
        // Only the partitions that have moved are worth moving, and their new nodes are too full.
        world.sizes.retain(|log, _| moved.contains(log));
        world.foreign.extend([(NodeId(2), 60 * POINT), (NodeId(3), 60 * POINT)]);
        let nothing =
            [ResourceAlteration { resource: AlterResource { kind: 4, name: String::new() }, configs: vec![] }];
        world.cluster.carry_out(replace_configs(&world.cluster.image, &nothing, SuperUsers::Any));
        world.restart();
        world.run(Mode::Off, 119);
        assert_eq!(world.proposal().steps, [], "cancelled: {is_cancelled}");
        assert!(Balancer::needs_look(&world.cluster.image, Mode::Off));
        world.run(Mode::Off, 1);
        assert!(!world.proposal().steps.is_empty() && !Balancer::needs_look(&world.cluster.image, Mode::Off));
    }
}

#[test]
fn only_the_newest_finished_plans_are_kept() {
    let mut cluster = Cluster::of(&[1, 2]);
    cluster.topic("t", &[&[1, 2][..]; DONE_MAX + 1], &[]);
    for log in cluster.logs() {
        cluster.alter("", PLAN, set(Plan([(log, Step::Lead { to: NodeId(2) })].into()))).expect("accepted");
        cluster.settle();
    }
    assert_eq!(cluster.image.resting(), cluster.logs()[1..].iter().map(|log| (*log, false)).collect());
}

#[test]
fn copies_are_throttled_but_faster_than_producers() {
    let mut world = begun();
    world.cluster.alter("", MOVE_RATE, set(1_000)).expect("accepted");
    for log in running(&world.cluster) {
        let image = &world.cluster.image;
        assert!(image.throttles_move(image.topic_by_id(log.topic).expect("a topic"), world.cluster.state(log)));
        world.sizes.entry(log).or_default().1 = 2_000;
    }
    assert_eq!(world.cluster.image.throttled_rates(NodeId(1)), [Some(1_000); 2]);
    world.look(Mode::Off);
    assert_eq!(world.cluster.image.move_rate(), Some(18_000), "node 1 sends four partitions");
    world.cluster.settle();
    world.look(Mode::Off);
    assert_eq!(world.cluster.image.move_rate(), Some(1_000));
}

#[test]
fn long_proposals_are_executed_in_parts_down_to_the_goal() {
    let mut world = World::of(Cluster::of(&[1, 2]));
    world.add(&vec![(vec![1], POINT / 150, 0); 1_600]);
    assert!(world.proposal().steps.len() > 400);
    world.run(Mode::Auto, 20);
    assert!(world.spread() <= 5.0, "after the first part they were 5.3 points apart: {:?}", world.percents());
}
