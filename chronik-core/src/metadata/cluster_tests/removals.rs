//! Reassignments that wait for a check of the remaining replicas.

use super::moves::set;
use super::*;
use crate::metadata::features::{RELEASE, RELEASE_0_6};
use crate::metadata::moves::REPLICAS;

fn finalized(replicas: &[i32]) -> (Cluster, LogId) {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.set_level(RELEASE, RELEASE_0_6, UpdateKind::Upgrade).expect("supported");
    let log = cluster.one(replicas, &[]);
    (cluster, log)
}

fn complete(cluster: &mut Cluster) {
    let due = Vec::from_iter(due_removals(&cluster.image));
    cluster.carry_out(complete_removals(&cluster.image, &due));
}

#[test]
fn a_removal_that_has_waited_needs_a_check_of_its_present_state() {
    let (mut cluster, log) = finalized(&[1, 2]);
    cluster.in_sync(log, &[1]);
    cluster.reassign("t0", Some(&[2])).expect("started");
    assert_eq!(due_removals(&cluster.image).count(), 0);
    cluster.in_sync(log, &[1, 2]);
    let outdated = Vec::from_iter(due_removals(&cluster.image));
    assert_eq!(outdated[0].goal.replicas, Some(nodes(&[2])));
    cluster.in_sync(log, &[1]);
    cluster.in_sync(log, &[1, 2]);
    assert!(complete_removals(&cluster.image, &outdated).records.is_empty());
    complete(&mut cluster);
    assert_eq!((&cluster.state(log).replicas, cluster.state(log).leader), (&nodes(&[2]), Some(NodeId(2))));
    assert_eq!(due_removals(&cluster.image).count(), 0);
}

#[test]
fn a_cancelled_move_keeps_a_complete_copy_until_the_check() {
    let (mut cluster, log) = finalized(&[1]);
    cluster.alter("t0", REPLICAS, set(3)).expect("accepted");
    cluster.reassign("t0", Some(&[1, 2, 3])).expect("started");
    cluster.in_sync(log, &[1, 2]);
    cluster.alter("t0", REPLICAS, AlterOp::Delete).expect("accepted");
    assert_eq!((&cluster.state(log).replicas, &cluster.state(log).isr), (&nodes(&[1, 2]), &nodes(&[1, 2])));
    complete(&mut cluster);
    assert_eq!(cluster.state(log).replicas, nodes(&[1]));
    cluster.check_replay(None);
}
