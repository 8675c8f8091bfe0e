//! The replicas of topics, and `min.insync.replicas`, if nothing configures them.

use super::moves::set;
use super::*;
use crate::metadata::Change;
use crate::metadata::cordons::CORDONED;
use crate::metadata::describe_config::{
    ConfigEntry, ConfigSource, all_brokers_entries, broker_entries, entries_of_topic,
};
use crate::metadata::features::{RELEASE, RELEASE_0_5, RELEASE_0_6};
use crate::metadata::moves::{DEFAULT_REPLICAS, REPLICAS};
use crate::metadata::topic_config::MIN_INSYNC_REPLICAS;
use crate::names;
use std::sync::Arc;

impl Cluster {
    fn at_release(ids: &[i32], level: i16) -> Self {
        let mut cluster = Cluster::of(ids);
        cluster.set_level(RELEASE, level, UpdateKind::Upgrade).expect("supported");
        cluster
    }

    fn file(&mut self) -> &mut ClusterDefaults {
        Arc::make_mut(&mut self.image.defaults)
    }

    fn try_topic(&mut self, name: &str, replication_factor: i16) -> Result<i16, CreateTopicError> {
        self.topics += 1;
        let (id, topic) = (TopicId([self.topics; 16]), NewTopic::with_defaults(name));
        let decision = create_topics(&self.image, &[NewTopic { partitions: 2, replication_factor, ..topic }], || id);
        self.carry_out(decision).remove(0).1.map(|created| created.replication_factor)
    }

    /// The replicas of each partition, and the number that is still requested.
    fn replica_counts(&self, name: &str) -> (Vec<usize>, Option<usize>) {
        let topic = self.image.topic(name).expect("it exists");
        (topic.partitions.iter().map(|it| it.replicas.len()).collect(), topic.config.replicas)
    }

    fn cordon(&mut self, node: i32, op: AlterOp) {
        let resource = AlterResource { kind: 4, name: node.to_string() };
        let alteration = ResourceAlteration { resource, configs: vec![(CORDONED.into(), op)] };
        assert_eq!(self.carry_out(alter_configs(&self.image, &[alteration], SuperUsers::Any))[0].1, Ok(()));
    }

    /// The minimum of a partition. Its topic must be described with the same one.
    fn minimum(&self, log: LogId) -> usize {
        let topic = self.image.topic_by_id(log.topic).expect("it exists");
        let min = self.state(log).in_sync_min(&topic.config);
        let described = find(&entries_of_topic(&self.image, &topic.name), MIN_INSYNC_REPLICAS);
        assert_eq!(described.map(|(value, _)| value), Some(min.to_string()));
        min
    }
}

fn find(entries: &[ConfigEntry], name: &str) -> Option<(String, ConfigSource)> {
    entries.iter().find(|entry| entry.name == name).and_then(|entry| Some((entry.value.clone()?, entry.source)))
}

#[test]
fn a_new_topic_gets_three_replicas_or_one_for_each_node() {
    for (ids, wanted) in [(&[1][..], 1), (&[1, 2], 2), (&[1, 2, 3], 3), (&[1, 2, 3, 4, 5], 3)] {
        let mut cluster = Cluster::of(ids);
        assert_eq!(cluster.try_topic("t", -1), Ok(wanted));
        assert_eq!(cluster.replica_counts("t").1, None);
        let described = broker_entries(&cluster.image, NodeId(1), &Default::default());
        assert_eq!(find(&described, DEFAULT_REPLICAS).map(|(value, _)| value), Some(wanted.to_string()));
    }
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.fence(&[3]);
    assert_eq!(cluster.try_topic("t", -1), Ok(3), "a node that is down gets its replica");
}

#[test]
fn a_topic_gets_the_replica_of_a_voter_that_registers_later() {
    let mut cluster = Cluster::of(&[1, 2]);
    cluster.file().voters = nodes(&[1, 2, 3]).into_iter().collect();
    assert_eq!([("default", -1), ("chosen", 2)].map(|(name, factor)| cluster.try_topic(name, factor)), [Ok(2), Ok(2)]);
    cluster.topic("assigned", &[&[1]], &[]);
    cluster.settle();
    assert_eq!(cluster.replica_counts("default"), (vec![2, 2], Some(3)));
    assert!(cluster.blockers().contains("Start or add a node"), "{}", cluster.blockers());
    cluster.up(3, CLEAN);
    cluster.settle();
    assert_eq!(cluster.replica_counts("default"), (vec![3, 3], None));
    assert_eq!(cluster.replica_counts("chosen"), (vec![2, 2], None));
    assert_eq!(cluster.replica_counts("assigned"), (vec![1], None));
}

#[test]
fn a_topic_gets_the_replica_of_a_cordoned_node_when_the_cordon_ends() {
    let mut cluster = Cluster::at_release(&[1, 2, 3], RELEASE_0_6);
    cluster.cordon(2, set("*"));
    assert_eq!(cluster.try_topic("t", -1), Ok(2));
    cluster.settle();
    assert_eq!(cluster.replica_counts("t"), (vec![2, 2], Some(3)));
    assert!(cluster.blockers().contains("--node 2 --reset cordoned.log.dirs"), "{}", cluster.blockers());
    cluster.cordon(2, AlterOp::Delete);
    cluster.settle();
    assert_eq!(cluster.replica_counts("t"), (vec![3, 3], None));
}

#[test]
fn an_internal_topic_begins_without_a_cordoned_node() {
    let mut cluster = Cluster::at_release(&[1, 2, 3], RELEASE_0_6);
    cluster.cordon(2, set("*"));
    let replicas = CoordinatorReplicas { topic: names::SCHEMAS, key: "the.key", factor: 3, cluster_size: 3 };
    cluster.carry_out(create_registry_topic(&cluster.image, replicas, TopicId([7; 16])).expect("created"));
    cluster.carry_out(plan_moves(&cluster.image, &[replicas]));
    assert_eq!(cluster.replica_counts(names::SCHEMAS).0, [2]);
    cluster.cordon(2, AlterOp::Delete);
    cluster.carry_out(plan_moves(&cluster.image, &[replicas]));
    assert_eq!(cluster.replica_counts(names::SCHEMAS).0, [3]);
}

#[test]
fn a_drain_may_use_a_cordoned_node_but_adds_no_further_replica_there() {
    let mut cluster = Cluster::at_release(&[1, 2, 3], RELEASE_0_6);
    let log = cluster.one(&[1], &[]);
    [2, 3].into_iter().for_each(|node| cluster.cordon(node, set("*")));
    cluster.configure("t0", REPLICAS, "2");
    cluster.drain(1).expect("two nodes remain");
    cluster.settle();
    assert_eq!(cluster.state(log).replicas, nodes(&[2]));
}

#[test]
fn a_configured_default_is_met_or_refused() {
    let mut cluster = Cluster::at_release(&[1, 2, 3], RELEASE_0_6);
    cluster.file().replication_factor = Some(1);
    assert_eq!(cluster.try_topic("one", -1), Ok(1));
    assert_eq!(cluster.replica_counts("one").1, None);
    cluster.alter("", DEFAULT_REPLICAS, set(3)).expect("valid");
    cluster.cordon(2, set("*"));
    assert_eq!(cluster.try_topic("three", -1), Err(BadReplication::Cordoned { wanted: 3, brokers: 2 }.into()));
}

#[test]
fn the_default_follows_a_cluster_that_shrinks() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.file().voters = nodes(&[1, 2, 3]).into_iter().collect();
    cluster.drain(3).expect("nothing needs three nodes");
    assert_eq!(cluster.try_topic("during", -1), Ok(2));
    cluster.fence(&[3]);
    cluster.carry_out(remove_drained(&cluster.image, &BTreeSet::new()).expect("it is empty"));
    assert_eq!(cluster.try_topic("after", -1), Ok(2));
    assert!(cluster.image.broker(NodeId(3)).is_none() && !cluster.image.has_moves());
}

#[test]
fn existing_partitions_with_three_replicas_need_two_in_sync_once_the_release_is_finalized() {
    let mut cluster = Cluster::at_release(&[1, 2, 3, 4], RELEASE_0_5);
    let [one, two, three, four] = [&[1][..], &[1, 2], &[1, 2, 3], &[1, 2, 3, 4]].map(|ids| cluster.one(ids, &[]));
    let chosen = cluster.one(&[1, 2, 3], &[(MIN_INSYNC_REPLICAS, "1")]);
    let logs = [one, two, three, four, chosen];
    cluster.in_sync(three, &[1]);
    assert_eq!(logs.map(|log| cluster.minimum(log)), [1; 5]);

    let (mut of_leader, mut delta) = (cluster.image.clone(), Delta::default());
    cluster.set_level(RELEASE, RELEASE_0_6, UpdateKind::Upgrade).expect("supported");
    assert_eq!(logs.map(|log| cluster.minimum(log)), [1, 1, 2, 2, 1]);
    let entry = cluster.entries.last().expect("written");
    of_leader.apply_entry(of_leader.position().next, LeaderEpoch(1), entry, &mut delta).expect("valid");
    assert!(delta.changes.contains(&Change::TopicConfig(three.topic)), "the leader is told");
    cluster.check_replay(Some((&cluster.image, cluster.entries.len())));

    assert_eq!(cluster.state(three).elr, [], "records were committed without the others");
    cluster.in_sync(four, &[1, 2]);
    cluster.in_sync(four, &[1]);
    assert_eq!(cluster.state(four).elr, nodes(&[2]));
}

#[test]
fn a_deleted_topic_is_restored_with_the_minimum_of_the_present_level() {
    let mut cluster = Cluster::at_release(&[1, 2, 3], RELEASE_0_5);
    cluster.one(&[1, 2, 3], &[]);
    let deleted = Record::TopicDeleted(crate::metadata::records::TopicDeletedRecord { topic_id: vec![1; 16] });
    cluster.carry_out(soft_delete_topics(&cluster.image, Decision::new(vec![deleted], ()), crate::time::Timestamp(1)));
    cluster.set_level(RELEASE, RELEASE_0_6, UpdateKind::Upgrade).expect("supported");
    let soft_deleted = cluster.image.soft_deleted_topics().next().expect("it is kept");
    assert_eq!(soft_deleted.partitions[0].in_sync_min(&soft_deleted.config), 2);
}

#[test]
fn the_minimum_follows_the_complete_replicas() {
    let mut cluster = Cluster::at_release(&[1, 2, 3], RELEASE_0_6);
    let log = cluster.one(&[1, 2], &[]);
    cluster.reassign("t0", Some(&[1, 2, 3])).expect("accepted");
    cluster.in_sync(log, &[1]);
    assert_eq!((cluster.minimum(log), &cluster.state(log).elr[..]), (1, &[][..]), "3 is still being added");
    cluster.in_sync(log, &[1, 3]);
    assert_eq!((cluster.minimum(log), cluster.state(log).is_reassigning()), (2, false));

    let reduction = Reduction { topic: "t0".into(), replicas: 1, is_for_all: false };
    cluster.in_sync(log, &[1]);
    assert_eq!(cluster.state(log).elr, nodes(&[3]));
    let refused = reduce_replicas(&cluster.image, &reduction, &[]).expect_err("3 may be needed");
    assert!(refused.contains("has 1 in sync, and needs 2"), "{refused}");
    cluster.in_sync(log, &[1, 2]);
    cluster.carry_out(reduce_replicas(&cluster.image, &reduction, &[]).expect("no minimum is configured"));
    cluster.carry_out(complete_removals(&cluster.image, &Vec::from_iter(due_removals(&cluster.image))));
    assert_eq!((cluster.minimum(log), &cluster.state(log).replicas), (1, &nodes(&[1])));
}

#[test]
fn a_minimum_of_one_in_the_file_or_for_all_brokers_ends_the_default() {
    let mut cluster = Cluster::at_release(&[1, 2, 3], RELEASE_0_6);
    let log = cluster.one(&[1, 2, 3], &[]);
    cluster.in_sync(log, &[1]);
    assert_eq!(cluster.state(log).elr, nodes(&[2, 3]));
    cluster.alter("", MIN_INSYNC_REPLICAS, set(1)).expect("valid");
    assert_eq!((cluster.minimum(log), &cluster.state(log).elr[..]), (1, &[][..]));
    cluster.alter("", MIN_INSYNC_REPLICAS, AlterOp::Delete).expect("valid");
    assert_eq!(cluster.minimum(log), 2);
    cluster.file().set(MIN_INSYNC_REPLICAS, "1").expect("valid");
    let later = cluster.one(&[1, 2, 3], &[]);
    assert_eq!(cluster.minimum(later), 1);
}

#[test]
fn a_cluster_describes_no_minimum_that_a_tool_would_store_for_all_topics() {
    for (level, value) in [(RELEASE_0_5, "1"), (RELEASE_0_6, "2")] {
        let mut cluster = Cluster::at_release(&[1, 2, 3], level);
        cluster.one(&[1, 2, 3], &[]);
        assert_eq!(find(&all_brokers_entries(&cluster.image), MIN_INSYNC_REPLICAS), None);
        let of_broker = broker_entries(&cluster.image, NodeId(1), &Default::default());
        for entries in [entries_of_topic(&cluster.image, "t0"), of_broker] {
            assert_eq!(find(&entries, MIN_INSYNC_REPLICAS), Some((value.to_owned(), ConfigSource::Default)));
        }
    }
}
