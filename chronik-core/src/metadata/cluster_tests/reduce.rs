//! Topics that get fewer replicas.

use super::super::moves::REPLICAS;
use super::*;
use crate::names::CONSUMER_OFFSETS as INTERNAL;

impl Cluster {
    fn reduce(&mut self, topic: &str, replicas: usize, is_for_all: bool) -> Result<Reduced, String> {
        let kept = CoordinatorReplicas { topic: INTERNAL, key: "its.key", factor: 3, cluster_size: 3 };
        let decision = reduce_replicas(&self.image, &Reduction { topic: topic.into(), replicas, is_for_all }, &[kept])?;
        Ok(self.carry_out(decision))
    }
}

#[test]
fn the_leader_the_replicas_in_sync_and_the_racks_stay() {
    let mut cluster = Cluster::in_racks(&["a", "a", "b", "b"]);
    let [behind, crowded, led] = [(); 3].map(|()| cluster.one(&[1, 2, 3], MIN_2));
    cluster.in_sync(behind, &[1, 2]);
    cluster.in_sync(led, &[1, 3]);
    for topic in ["t0", "t1"] {
        assert_eq!(cluster.reduce(topic, 2, false), Ok(Reduced { surplus: 1, ..Reduced::default() }));
    }
    assert_eq!([behind, crowded].map(|log| cluster.state(log).replicas.clone()), [nodes(&[1, 2]), nodes(&[1, 3])]);
    assert_eq!(cluster.reduce("t0", 2, false), Ok(Reduced::default()), "it can be repeated");
    cluster.configure("t2", "min.insync.replicas", "1");
    cluster.fence(&[1]);
    cluster.reduce("t2", 1, false).expect("one is in sync");
    assert_eq!((cluster.state(led).replicas.clone(), cluster.state(led).leader), (nodes(&[3]), Some(NodeId(3))));
}

#[test]
fn all_nodes_give_up_as_many_replicas_in_entries_of_limited_size() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let orders: [&[i32]; 3] = [&[1, 2, 3], &[2, 1, 3], &[3, 1, 2]];
    cluster.topic("t", &orders.repeat(400), &[]);
    assert_eq!(cluster.reduce("t", 2, false), Ok(Reduced { surplus: 1_200, continues: true, note: None }));
    assert_eq!(cluster.reduce("t", 2, false), Ok(Reduced { surplus: 200, continues: false, note: None }));
    for node in nodes(&[1, 2, 3]) {
        let has = cluster.logs().into_iter().filter(|log| cluster.state(*log).replicas.contains(&node)).count();
        assert!(has.abs_diff(800) <= 1, "node {node} has {has}");
    }
}

#[test]
fn what_would_endanger_records_or_be_reversed_is_refused() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4]);
    let refused = |cluster: &mut Cluster, topic: &str, replicas, words: &str| {
        let why = cluster.reduce(topic, replicas, false).expect_err("refused");
        assert!(why.contains(words), "{why}");
    };
    let log = cluster.one(&[1, 2, 3], MIN_2);
    refused(&mut cluster, "t0", 1, "min.insync.replicas, which is 2");
    cluster.in_sync(log, &[1]);
    refused(&mut cluster, "t0", 2, "t0-0 has 1 in sync, and needs 2");
    cluster.one(&[1, 2], &[]);
    refused(&mut cluster, "t1", 0, "which is 1");
    cluster.reassign("t1", Some(&[1, 4])).expect("it begins");
    refused(&mut cluster, "t1", 1, "are being moved");
    cluster.one(&[1, 2], &[(REPLICAS, "3")]);
    refused(&mut cluster, "t2", 2, "is getting more replicas");
    refused(&mut cluster, "absent", 1, "does not exist");
    let topic = cluster.topic(INTERNAL, &[&[1, 2, 3, 4]], &[]);
    refused(&mut cluster, INTERNAL, 2, "keeps 3 replicas. For fewer, lower its.key");
    assert!(cluster.reduce(INTERNAL, 2, true).is_ok_and(|reduced| reduced.note.is_some()));
    assert_eq!(cluster.state(LogId { topic, partition: 0 }).replicas.len(), 3);
}
