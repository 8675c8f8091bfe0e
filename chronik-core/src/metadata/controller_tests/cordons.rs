//! Cordoned directories, and the rate of moves between disks.

use super::*;
use crate::metadata::ConfigResource;
use crate::metadata::cordons::{CORDONED, DISK_MOVE_RATE, NewCordons};

const BROKER: i8 = 4;

fn change(before: &str, after: &str) -> Option<NewCordons> {
    NewCordons::of(&ConfigChange {
        resource: ConfigResource::Broker(NodeId(1)),
        name: CORDONED.into(),
        before: Some(before.into()),
        after: Some(after.into()),
    })
}

#[test]
fn a_cordoned_node_gets_no_new_replicas() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.alter(BROKER, "2", &[(CORDONED, set("*"))]).expect("valid");
    let id = cluster.create(NewTopic { partitions: 6, replication_factor: 2, ..named("two") }).expect("created").id;
    let partitions = &cluster.image.topic_by_id(id).expect("there").partitions;
    assert!(partitions.iter().all(|it| !it.replicas.contains(&NodeId(2))));

    let three = cluster.create(NewTopic { replication_factor: 3, ..named("three") });
    assert_eq!(three.err(), Some(BadReplication::Cordoned { wanted: 3, brokers: 2 }.into()));
    let assigned = cluster.create(NewTopic { assignments: vec![(0, vec![NodeId(2)])], ..named("assigned") });
    assert_eq!(assigned.err(), Some(BadAssignment::Cordoned(NodeId(2)).into()));
}

#[test]
fn a_node_is_cordoned_while_the_list_has_all_its_disks() {
    let mut cluster = Cluster::of(&[1]);
    let disks = ["/a", "/b"].map(String::from);
    let known = change("", "/a").expect("it adds one").check(Some(&disks[..])).expect("it is a disk");
    cluster.carry_out(Decision::new(vec![known], ()));
    for (value, is_cordoned) in [("/a", false), ("/b, /a", true), ("/b", false), ("", false)] {
        cluster.alter(BROKER, "1", &[(CORDONED, set(value))]).expect("valid");
        assert_eq!(cluster.image.is_cordoned(NodeId(1)), is_cordoned, "{value}");
    }
}

#[test]
fn a_cordon_needs_one_broker() {
    let refusal = |cluster: &mut Cluster, broker: &str, value: &str| {
        cluster.alter(BROKER, broker, &[(CORDONED, set(value))]).expect_err("it is refused").to_string()
    };
    let mut cluster = Cluster::of(&[1]);
    assert!(refusal(&mut cluster, "", "/a").contains("only be set for one broker"));
    assert!(refusal(&mut cluster, "1", "/a,*").contains("nothing else"));
}

#[test]
fn only_added_paths_are_compared_with_the_disks_of_the_node() {
    assert_eq!((change("/gone,/a", "/gone"), change("/a", "*")), (None, None));
    let disks = ["/a", "/b"].map(String::from);
    let check = |after, disks| change("/gone", after).expect("it adds one").check(disks).map_err(|why| why.to_string());
    assert!(check("/gone,/a", Some(&disks[..])).is_ok());
    for (after, disks, why) in
        [("/c", Some(&disks[..]), "/c is not in log.dirs of node 1, which has /a,/b"), ("/a", None, "does not answer")]
    {
        assert!(check(after, disks).expect_err("it is refused").contains(why), "{after}");
    }
}

#[test]
fn the_rate_of_one_broker_precedes_that_of_all() {
    let mut cluster = Cluster::of(&[1, 2]);
    assert_eq!(cluster.image.disk_move_rate(NodeId(1)), None);
    cluster.alter(BROKER, "", &[(DISK_MOVE_RATE, set("500"))]).expect("valid");
    cluster.alter(BROKER, "2", &[(DISK_MOVE_RATE, set("0"))]).expect("valid");
    assert_eq!([1, 2].map(|node| cluster.image.disk_move_rate(NodeId(node))), [Some(500), Some(1)]);
}
