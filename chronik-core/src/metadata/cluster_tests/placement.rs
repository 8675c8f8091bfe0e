//! Placement and reassignment of replicas.

use super::*;
use crate::metadata::demotion_reasons::{DemotionReason, DemotionReasons};
use crate::names;
use std::collections::BTreeSet;
use std::sync::Arc;

#[test]
fn a_reassignment_completes_when_the_new_replicas_are_in_sync() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4]);
    let log = cluster.one(&[1, 2], MIN_2);
    assert_eq!(cluster.reassign("t0", None), Err(ReassignError::NoneInProgress));
    assert_eq!(cluster.reassign("nothing", Some(&[1])), Err(ReassignError::UnknownTopicOrPartition));
    for bad in [&[][..], &[3, 3], &[9]] {
        assert!(matches!(cluster.reassign("t0", Some(bad)), Err(ReassignError::BadAssignment(_))));
    }
    let narrower = Reassignment { topic: "t0".into(), partition: 0, replicas: Some(nodes(&[1])) };
    let refused = reassign_partitions(&cluster.image, &[narrower], false).reply.remove(0).2;
    assert_eq!(refused, Err(ReassignError::ReplicationFactorChanged { has: 2, wanted: 1 }));

    cluster.reassign("t0", Some(&[3, 4])).expect("started");
    let state = cluster.state(log);
    assert_eq!(
        (&state.replicas, &state.adding, &state.removing),
        (&nodes(&[3, 4, 1, 2]), &nodes(&[3, 4]), &nodes(&[1, 2]))
    );
    assert_eq!((state.leader, &state.isr), (Some(NodeId(1)), &nodes(&[1, 2])));
    let listed = reassignments(&cluster.image, None);
    assert_eq!((listed.len(), &listed[0].adding, &listed[0].topic[..]), (1, &nodes(&[3, 4]), "t0"));
    assert_eq!(reassignments(&cluster.image, Some(&[("t0".into(), 0), ("t0".into(), 0), ("x".into(), 1)])), listed);
    cluster.in_sync(log, &[1, 2, 3]);
    assert!(cluster.state(log).is_reassigning(), "4 is missing");
    cluster.in_sync(log, &[1, 2, 3, 4]);
    let state = cluster.state(log);
    assert_eq!((&state.replicas, &state.isr, state.leader), (&nodes(&[3, 4]), &nodes(&[3, 4]), Some(NodeId(3))));
    assert!(!state.is_reassigning());
    assert_eq!(reassignments(&cluster.image, None), []);

    cluster.reassign("t0", Some(&[4, 3])).expect("another order");
    assert_eq!((&cluster.state(log).replicas, cluster.state(log).is_reassigning()), (&nodes(&[4, 3]), false));
}

#[test]
fn a_reassignment_waits_for_enough_remaining_in_sync_replicas() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 2], MIN_2);
    cluster.in_sync(log, &[1]);
    cluster.reassign("t0", Some(&[2, 3])).expect("started");
    cluster.in_sync(log, &[1, 3]);
    assert!(cluster.state(log).is_reassigning(), "3 alone is not enough");
    cluster.in_sync(log, &[1, 2, 3]);
    assert_eq!((&cluster.state(log).replicas, cluster.state(log).leader), (&nodes(&[2, 3]), Some(NodeId(2))));
}

#[test]
fn a_reassignment_can_be_cancelled_or_changed() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4]);
    let log = cluster.one(&[1, 2], &[]);
    cluster.reassign("t0", Some(&[3, 2])).expect("started");
    let epoch = cluster.state(log).leader_epoch;
    cluster.reassign("t0", Some(&[4, 2])).expect("a new target");
    let state = cluster.state(log);
    assert!(state.leader_epoch > epoch, "3 deletes its log, so its known progress must be reset");
    assert_eq!((&state.replicas, &state.adding, &state.removing), (&nodes(&[4, 2, 1]), &nodes(&[4]), &nodes(&[1])));
    cluster.reassign("t0", None).expect("cancelled");
    assert_eq!((&cluster.state(log).replicas, cluster.state(log).is_reassigning()), (&nodes(&[2, 1]), false));

    cluster.reassign("t0", Some(&[3, 4])).expect("started");
    cluster.in_sync(log, &[1, 3]);
    cluster.fence(&[1]);
    assert_eq!(cluster.state(log).leader, Some(NodeId(3)), "3 is a new replica");
    assert_eq!(cluster.reassign("t0", None), Err(ReassignError::NobodyInSync));
    assert_eq!(cluster.reassign("t0", Some(&[1, 2])), Err(ReassignError::NobodyInSync));
    cluster.reassign("t0", Some(&[3, 1])).expect("3 remains");
    cluster.check_replay(None);
}

#[test]
fn new_replicas_are_spread_over_racks_and_leaders_over_brokers() {
    let mut cluster = Cluster::of(&[]);
    for (id, rack) in [(1, "a"), (2, "a"), (3, "b"), (4, "b"), (5, "c"), (6, "c")] {
        cluster.up(id, Start { rack: Some(rack.into()), ..CLEAN });
    }
    let wide = NewTopic { partitions: 60, replication_factor: 3, ..NewTopic::with_defaults("wide") };
    let id = cluster.carry_out(create_topics(&cluster.image, &[wide], || TopicId([50; 16])))[0]
        .1
        .as_ref()
        .expect("created")
        .id;
    let (mut leads, mut has) = (BTreeMap::new(), BTreeMap::new());
    for partition in &cluster.image.topic_by_id(id).expect("there").partitions {
        *leads.entry(partition.leader).or_insert(0) += 1;
        let rack = |node: &NodeId| cluster.image.broker(*node).expect("registered").rack.clone();
        assert_eq!(partition.replicas.iter().map(rack).collect::<BTreeSet<_>>().len(), 3, "one in each rack");
        for node in &partition.replicas {
            *has.entry(*node).or_insert(0) += 1;
        }
    }
    assert_eq!(leads.into_values().collect::<Vec<_>>(), [10; 6]);
    assert!(has.values().all(|count| (25..=35).contains(count)), "{has:?}");
}

#[test]
fn inactive_brokers_get_replicas_only_if_necessary() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.fence(&[2]);
    let stopping = vec![cluster.at(3)];
    cluster.carry_out(update_broker_states(&cluster.image, &Verdict { stopping, ..Verdict::default() }));
    let topic =
        |partitions, replication_factor| NewTopic { partitions, replication_factor, ..NewTopic::with_defaults("t") };
    let made = create_topics(&cluster.image, &[topic(4, 1)], || TopicId([60; 16]));
    assert_eq!(made.records.len(), 5);
    for (factor, isr) in [(1, nodes(&[1])), (3, nodes(&[1]))] {
        let mut cluster =
            Cluster { image: cluster.image.clone(), entries: Vec::new(), seqs: BTreeMap::new(), starts: 0, topics: 0 };
        cluster.carry_out(create_topics(&cluster.image, &[topic(4, factor)], || TopicId([60; 16])));
        for partition in &cluster.image.topic("t").expect("created").partitions {
            assert_eq!((partition.replicas[0], &partition.isr), (NodeId(1), &isr));
            assert_eq!(partition.replicas.len(), factor as usize);
        }
    }
    let by_hand = NewTopic { assignments: vec![(0, nodes(&[2, 3]))], ..NewTopic::with_defaults("hand") };
    let refused = create_topics(&cluster.image, &[by_hand], || TopicId([61; 16])).reply.remove(0).1.unwrap_err();
    assert!(refused.to_string().contains("fenced or in controlled shutdown"), "{refused}");
    cluster.fence(&[1]);
    let refused = create_topics(&cluster.image, &[topic(1, 1)], || TopicId([62; 16])).reply.remove(0).1.unwrap_err();
    assert!(refused.to_string().contains("All brokers are currently fenced"), "{refused}");
}

fn replicas(factor: usize, cluster_size: usize) -> CoordinatorReplicas {
    CoordinatorReplicas {
        topic: names::CONSUMER_OFFSETS,
        key: "groups.offsets_replication_factor",
        factor,
        cluster_size,
    }
}

#[test]
fn the_offsets_topic_gets_its_replicas_when_brokers_are_available() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let wanted = replicas(3, 3);
    assert_eq!(cluster.carry_out(plan_moves(&cluster.image, &[wanted])).moves, 0, "the topic does not exist yet");
    cluster.fence(&[2]);
    let id = cluster.topic(names::CONSUMER_OFFSETS, &[&[1], &[3], &[1]], MIN_2);
    let log = |partition| LogId { topic: id, partition };
    let placed = |cluster: &Cluster| [0, 1, 2].map(|partition| cluster.state(log(partition)).replicas.clone());
    assert_eq!(cluster.carry_out(plan_moves(&cluster.image, &[wanted])).moves, 3);
    assert_eq!(placed(&mut cluster), [nodes(&[1, 3]), nodes(&[3, 1]), nodes(&[1, 3])], "2 is not available");
    cluster.unfence(&[2]);
    assert_eq!(
        cluster.carry_out(plan_moves(&cluster.image, &[wanted])).moves,
        0,
        "the previous reassignment is in progress"
    );
    for partition in [0, 1, 2] {
        cluster.in_sync(log(partition), &[1, 3]);
    }
    assert_eq!(cluster.carry_out(plan_moves(&cluster.image, &[wanted])).moves, 3);
    for partition in [0, 1, 2] {
        let all = [1, 2, 3];
        cluster.in_sync(log(partition), &all);
        let state = cluster.state(log(partition));
        assert_eq!((state.replicas.len(), state.isr.len(), state.is_reassigning()), (3, 3, false));
    }
    assert_eq!(cluster.carry_out(plan_moves(&cluster.image, &[wanted])).moves, 0);

    // An unregistered broker does not count and is replaced.
    cluster.carry_out(unregister_broker(&cluster.image, NodeId(2)).expect("registered"));
    assert_eq!(cluster.carry_out(plan_moves(&cluster.image, &[wanted])).moves, 0, "there is no other broker");
    cluster.up(4, CLEAN);
    assert_eq!(cluster.carry_out(plan_moves(&cluster.image, &[wanted])).moves, 3);
    cluster.in_sync(log(0), &[1, 3, 4]);
    let mut members = cluster.state(log(0)).replicas.clone();
    members.sort_unstable();
    assert_eq!(members, nodes(&[1, 3, 4]));
}

#[test]
fn the_replication_factor_of_the_offsets_topic_is_limited_by_the_cluster_size() {
    let (two, five) = (Cluster::of(&[1, 2]), Cluster::of(&[1, 2, 3, 4, 5]));
    let wanted = |factor, cluster_size, cluster: &Cluster| replicas(factor, cluster_size).wanted(&cluster.image);
    assert_eq!(wanted(3, 1, &Cluster::of(&[1])), 1);
    assert_eq!(wanted(3, 3, &two), 3, "the third broker has not registered yet");
    assert_eq!(wanted(2, 3, &two), 2);
    assert_eq!(wanted(5, 3, &five), 5, "brokers that joined later count");
}

#[test]
fn a_node_without_a_usable_disk_gets_a_replica_last_and_does_not_lead_first() {
    for reason in [DemotionReason::NoSpace, DemotionReason::NoDisk] {
        let mut cluster = Cluster::of(&[1, 2, 3, 4]);
        cluster.fence(&[4]);
        let set_faults = |cluster: &mut Cluster, all: &[(i32, DemotionReason)]| {
            let brokers = all.iter().map(|(node, it)| (NodeId(*node), [(*it, String::new())].into())).collect();
            cluster.image.set_demotion_reasons(Arc::new(DemotionReasons { brokers, ..DemotionReasons::default() }));
        };
        set_faults(&mut cluster, &[(2, reason)]);
        // The nodes that get replicas, and those that get the first ones.
        let placed = |cluster: &mut Cluster, factor| {
            let name = format!("placed-{}", cluster.topics);
            super::leader_racks::create(cluster, &name, factor, None).expect("created");
            let partitions = &cluster.image.topic(&name).expect("it exists").partitions;
            let all = Vec::from_iter(partitions.iter().map(|partition| &partition.replicas));
            let holders = BTreeSet::from_iter(all.iter().copied().flatten().map(|node| node.0));
            (Vec::from_iter(holders), Vec::from_iter(BTreeSet::from_iter(all.iter().map(|it| it[0].0))))
        };
        assert_eq!(placed(&mut cluster, 2), (vec![1, 3], vec![1, 3]), "{reason:?}");
        assert_eq!(placed(&mut cluster, 3), (vec![1, 3, 4], vec![1, 3]));
        assert_eq!(placed(&mut cluster, 4), (vec![1, 2, 3, 4], vec![1, 3]));

        set_faults(&mut cluster, &[(1, DemotionReason::Certificate), (2, reason)]);
        for (assigned, leader) in [(&[2, 3][..], 3), (&[2, 1], 1), (&[2], 2)] {
            let log = cluster.one(assigned, &[]);
            assert_eq!(
                (&cluster.state(log).replicas, cluster.state(log).leader),
                (&nodes(assigned), Some(NodeId(leader)))
            );
        }
        set_faults(&mut cluster, &[(1, reason), (2, reason), (3, reason)]);
        assert_eq!(placed(&mut cluster, 1), (vec![1, 2, 3], vec![1, 2, 3]));
    }
}

#[test]
fn a_drained_node_gets_a_replica_only_instead_of_one_without_a_usable_disk() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.drain(2).expect("two nodes remain");
    let holders = |cluster: &mut Cluster, name| {
        super::leader_racks::create(cluster, name, 2, None).expect("created");
        let partitions = &cluster.image.topic(name).expect("it exists").partitions;
        BTreeSet::from_iter(partitions.iter().flat_map(|partition| &partition.replicas).map(|node| node.0))
    };
    assert_eq!(holders(&mut cluster, "before"), [1, 3].into());

    let brokers = [(NodeId(3), [(DemotionReason::NoDisk, String::new())].into())].into();
    cluster.image.set_demotion_reasons(Arc::new(DemotionReasons { brokers, ..DemotionReasons::default() }));
    assert_eq!(holders(&mut cluster, "after"), [1, 2].into());
}
