//! Topics that cannot be deleted, and the minimum of replicas.

use super::*;
use crate::metadata::guards::{DELETE_PROTECTION, MIN_REPLICAS};
use crate::metadata::moves::DEFAULT_REPLICAS;
use crate::metadata::undo::{Command, Restore};
use crate::names::CONSUMER_OFFSETS;
use std::sync::Arc;

fn set(value: &str) -> AlterOp {
    AlterOp::Set(Some(value.into()))
}

fn replicas_of(cluster: &Cluster, topic: NewTopic) -> Result<i16, CreateTopicError> {
    create_topics(&cluster.image, &[topic], || TopicId([77; 16])).reply.remove(0).1.map(|it| it.replication_factor)
}

#[test]
fn a_guarded_topic_is_neither_deleted_nor_replaced() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let former = cluster.topic("t", &[&[1]], &[]);
    cluster.delete("t", 0);
    let id = cluster.topic("t", &[&[1]], &[(DELETE_PROTECTION, " TRUE")]);
    let replace = || Command::Restore(former, Restore { replaces: true, allows_loss: false });
    // AlterConfigs of a tool that does not know the protection.
    let nothing = ResourceAlteration { resource: AlterResource { kind: 2, name: "t".into() }, configs: Vec::new() };
    cluster.carry_out(replace_configs(&cluster.image, &[nothing], SuperUsers::Any));
    let decision = delete_topics(&cluster.image, &[TopicRef { name: None, id }]);
    assert_eq!((decision.records.len(), decision.reply), (0, vec![Err(DeleteTopicError::Protected)]));
    assert_eq!(cluster.command("t", replace()), Err(UndoError::Guarded(DeleteTopicError::Protected)));
    cluster.configure("t", DELETE_PROTECTION, "false");

    let mut image = cluster.image.clone();
    Arc::make_mut(&mut image.defaults).allows_deletion = false;
    let decision = crate::metadata::controller::undo(&image, &[("t".into(), replace())], crate::time::Timestamp(1));
    assert_eq!(decision.reply, [Err(UndoError::Guarded(DeleteTopicError::Disabled))]);
    cluster.delete("t", 1);
}

#[test]
fn new_topics_have_the_minimum_of_replicas() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.alter("", MIN_REPLICAS, set("4")).expect_err("there are three nodes");
    cluster.alter("", MIN_REPLICAS, set("3")).expect("accepted");
    let with = |name: &str, replication_factor| NewTopic { replication_factor, ..NewTopic::with_defaults(name) };
    let assigned = NewTopic { assignments: vec![(0, nodes(&[1, 2]))], ..with("t", -1) };
    for topic in [with("t", 2), assigned] {
        assert_eq!(replicas_of(&cluster, topic), Err(CreateTopicError::TooFewReplicas { wanted: 2, min: 3 }));
    }
    for (topic, replicas) in [(with("t", 3), 3), (with("t", -1), 3), (with(CONSUMER_OFFSETS, 1), 1)] {
        assert_eq!(replicas_of(&cluster, topic), Ok(replicas));
    }
    assert!(cluster.alter("", DEFAULT_REPLICAS, set("2")).expect_err("too low").contains(MIN_REPLICAS));
    cluster.drain(3).expect_err("new topics need three nodes");
}
