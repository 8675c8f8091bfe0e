//! A drained node that starts again.

use super::*;

const NODE: NodeId = NodeId(3);

/// Node 3 is drained and empty, and has stopped.
fn stopped() -> Cluster {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.one(&[3, 1], &[]);
    cluster.drain(3).expect("two nodes remain");
    cluster.settle();
    cluster.fence(&[3]);
    cluster
}

fn leave(cluster: &mut Cluster) {
    cluster.carry_out(remove_drained(&cluster.image, &BTreeSet::new()).expect("it leaves"));
    assert_eq!((cluster.image.broker(NODE), cluster.image.departed()), (None, [(NODE, [3; 16])].into()));
}

#[test]
fn it_stays_drained_until_the_drain_is_taken_back() {
    let mut cluster = stopped();
    for has_left in [true, false, true] {
        if has_left {
            leave(&mut cluster);
        }
        cluster.start(3, CLEAN).expect("admitted");
        assert_eq!(remove_stopped(&cluster.image, &BTreeSet::new(), &|_| true), None, "it is fenced while it starts");
        cluster.unfence(&[3]);
        assert!(cluster.image.is_drained(NODE) && cluster.image.departed().is_empty(), "has left: {has_left}");
        cluster.fence(&[3]);
    }
    for has_left in [true, false] {
        let mut cluster = stopped();
        if has_left {
            leave(&mut cluster);
        }
        cluster.carry_out(cancel_drain(&cluster.image, NODE));
        cluster.up(3, CLEAN);
        assert!(cluster.image.drained().is_empty() && cluster.image.departed().is_empty(), "has left: {has_left}");
    }
}

#[test]
fn a_new_directory_is_a_new_node_unless_replicas_are_left() {
    let new = || Start { directory: 9, ..CLEAN };
    for has_left in [true, false] {
        let mut cluster = stopped();
        if has_left {
            leave(&mut cluster);
        }
        cluster.up(3, new());
        assert!(cluster.image.drained().is_empty() && cluster.image.departed().is_empty(), "has left: {has_left}");
    }
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 3], &[]);
    cluster.drain(3).expect("two nodes remain");
    cluster.plan();
    cluster.fence(&[3]);
    cluster.up(3, new());
    assert!(cluster.image.is_drained(NODE) && cluster.state(log).is_reassigning());
    cluster.carry_out(cancel_drain(&cluster.image, NODE));
    assert_eq!(cluster.state(log).replicas, nodes(&[1, 3]), "the copy is taken back");
}

#[test]
fn a_node_that_an_earlier_release_has_admitted_is_not_drained_later() {
    let mut cluster = stopped();
    leave(&mut cluster);
    let registration = cluster.registration(3, CLEAN);
    let mut earlier = admit_broker(&cluster.image, &registration).expect("admitted");
    earlier.records.retain(|record| !matches!(record, Record::Config(_)));
    cluster.carry_out(earlier);
    cluster.up(3, CLEAN);
    assert!(cluster.image.drained().is_empty() && cluster.image.departed().is_empty());
}
