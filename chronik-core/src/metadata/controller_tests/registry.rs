//! The topic of the schema registry.

use super::*;
use crate::metadata::undo::{Command, Restore};
use crate::names::SCHEMAS as TOPIC;
use crate::time::Timestamp;

fn create_registry(cluster: &mut Cluster) -> Result<(), String> {
    let replicas = CoordinatorReplicas { topic: TOPIC, key: "the.key", factor: 3, cluster_size: 3 };
    cluster.carry_out(create_registry_topic(&cluster.image, replicas, TopicId([200; 16]))?);
    Ok(())
}

fn delete(cluster: &mut Cluster) -> Result<DeletedTopic, DeleteTopicError> {
    let decision = delete_topics(&cluster.image, &[TopicRef { name: Some(TOPIC.into()), id: TopicId::NONE }]);
    cluster.carry_out(soft_delete_topics(&cluster.image, decision, Timestamp(1))).0.remove(0)
}

#[test]
fn only_the_registry_creates_its_topic_and_nothing_removes_its_records() {
    let mut cluster = Cluster::of(&[1, 2]);
    assert_eq!(cluster.create(named(TOPIC)), Err(CreateTopicError::Prohibited(TOPIC.into())));
    assert!(
        create_registry(&mut cluster)
            .is_err_and(|why| why.contains("2 nodes are registered") && why.contains("the.key"))
    );
    cluster.start_broker(3);
    let defaults = [("log.retention.ms", set("1")), ("unclean.leader.election.enable", set("true"))];
    cluster.alter(4, "", &defaults).expect("altered");
    assert_eq!((create_registry(&mut cluster), create_registry(&mut cluster)), (Ok(()), Ok(())));
    let topic = cluster.image.registry_topic().expect("it exists").clone();
    assert_eq!(Vec::from_iter(topic.partitions.iter().map(|it| it.replicas.len())), [3]);
    let config = &topic.config;
    assert_eq!(
        (config.retention_ms, config.unclean_leader_election_enable, config.min_insync_replicas.of(1)),
        (None, false, 2)
    );
    assert_eq!(config.durability, crate::metadata::topic_config::Durability::Fsync);

    assert_eq!(delete(&mut cluster), Err(DeleteTopicError::Registry));
    for (name, change) in [
        ("retention.ms", set("1")),
        ("retention.ms", AlterOp::Delete),
        ("cleanup.policy", set("compact")),
        ("chronik.durability", set("replicated")),
        ("unclean.leader.election.enable", set("true")),
        ("errors.deadletterqueue.group.enable", set("true")),
    ] {
        let refusal = cluster.alter(2, TOPIC, &[(name, change)]).expect_err(name).to_string();
        assert!(refusal.starts_with(&format!("{name} cannot be changed")), "{refusal}");
    }
    assert_eq!(cluster.alter(2, TOPIC, &[("min.insync.replicas", set("1"))]), Ok(()));
}

#[test]
fn a_topic_of_a_user_with_that_name_stays_an_ordinary_one() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    // A release without a registry has created it.
    let id = TopicId([77; 16]);
    let mut created = create_topics(&cluster.image, &[named("other")], || id);
    let Record::Topic(topic) = &mut created.records[0] else { panic!("{:?}", created.records) };
    topic.name = TOPIC.into();
    cluster.carry_out(created);
    assert!(!cluster.image.topic(TOPIC).expect("it exists").internal && cluster.image.registry_topic().is_none());
    assert!(create_registry(&mut cluster).is_err());
    assert_eq!(cluster.alter(2, TOPIC, &[("retention.bytes", set("1000000"))]), Ok(()));

    assert_eq!(delete(&mut cluster).map(|deleted| deleted.id), Ok(id));
    assert_eq!(create_registry(&mut cluster), Ok(()));
    let restore = Command::Restore(id, Restore { replaces: true, allows_loss: true });
    let refused = undo(&cluster.image, &[(TOPIC.into(), restore)], Timestamp(2)).reply;
    assert_eq!(refused, [Err(UndoError::NameOfRegistry(TOPIC.into()))]);
}
