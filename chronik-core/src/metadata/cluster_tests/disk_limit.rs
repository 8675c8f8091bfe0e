//! The limit of the disks that receive replicas.

use super::super::cluster_space::ClusterSpace;
use super::super::moves::{DISK_PERCENT, REPLICAS};
use super::super::rebalancing::{PLAN, Plan, Step};
use super::balance_fixture::*;
use super::moves::set;
use super::*;
use std::sync::Arc;

impl World {
    fn measure(&mut self) {
        let cluster_space = ClusterSpace::new(&self.cluster.image, &self.loads());
        self.cluster.image.set_cluster_space(Arc::new(cluster_space));
    }
}

/// Node 1 has 20 points in ten partitions, and other files fill the other disks.
fn beside(percents: [u64; 2]) -> World {
    let mut world = World::of(Cluster::of(&[1, 2, 3]));
    world.add(&vec![(vec![1], 2 * POINT, 0); 10]);
    world.foreign.extend(nodes(&[2, 3]).into_iter().zip(percents.map(|percent| percent * POINT)));
    world
}

#[test]
fn a_drain_waits_for_a_measurement_and_fills_the_disks_up_to_the_limit() {
    let mut world = beside([80, 75]);
    world.cluster.image.set_cluster_space(Arc::default());
    world.cluster.drain(1).expect("two nodes remain");
    assert_eq!((world.cluster.plan(), world.cluster.blockers()), (Planned::default(), String::new()));
    // Several rounds use one measurement, and later ones find running copies.
    world.measure();
    world.cluster.plan();
    world.measure();
    world.cluster.settle();
    assert_eq!(world.percents(), [6.0, 84.0, 85.0]);
    world.measure();
    assert_eq!(world.cluster.plan(), Planned::default());
    let why = world.cluster.blockers();
    assert!(why.contains("beyond 85 %") && why.contains(DISK_PERCENT), "{why}");
    world.cluster.alter("", DISK_PERCENT, set(90)).expect("accepted");
    world.cluster.settle();
    assert_eq!(world.percents()[0], 0.0);
}

#[test]
fn new_replicas_avoid_a_full_disk() {
    let mut world = beside([90, 10]);
    world.cluster.configure("t0", REPLICAS, "3");
    world.measure();
    world.cluster.settle();
    assert_eq!(world.percents(), [20.0, 90.0, 30.0]);
    assert!(world.cluster.blockers().contains("the disk of node 2 beyond"), "{}", world.cluster.blockers());
    world.sizes.values_mut().for_each(|size| size.0 = POINT / 100);
    world.measure();
    world.cluster.settle();
    assert!(!world.cluster.image.has_moves(), "a tenth of a point is not held back");
}

#[test]
fn a_plan_ends_at_the_limit() {
    let mut world = beside([79, 0]);
    let copy = Step::Copy { from: NodeId(1), to: NodeId(2) };
    let plan = Plan(world.cluster.logs().into_iter().map(|log| (log, copy)).collect());
    world.cluster.alter("", PLAN, set(plan)).expect("accepted");
    world.measure();
    world.cluster.settle();
    assert_eq!((world.percents(), world.cluster.image.has_moves()), (vec![14.0, 85.0, 0.0], false));
}
