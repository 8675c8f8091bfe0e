//! Shadows and moves of compacted and internal topics.

use super::*;
use crate::metadata::engines::{EngineTraits, STORAGE, StorageEngines};
use crate::metadata::second_engine::{MOVE, SHADOW};
use crate::names::{self, CONSUMER_OFFSETS, SHARE_GROUP_STATE};
use crate::wal::Survives;

/// The plug-in "cold" is the default engine. "older" cannot replace segments.
fn engines(cold_compacts: bool) -> StorageEngines {
    let engine = |name: &str, replaces_segments| {
        let traits =
            EngineTraits { label: name.into(), survives: Survives::PowerLoss, segments: true, replaces_segments };
        (name.to_owned(), Ok(traits))
    };
    StorageEngines::new("cold", [engine("segment", true), engine("cold", cold_compacts), engine("older", false)].into())
}

/// The same records, on a node with these engines.
fn with_engines(earlier: &Cluster, engines: StorageEngines) -> Cluster {
    let mut defaults = ClusterDefaults::default();
    defaults.storage = engines;
    let mut cluster = Cluster { image: Image::empty(defaults), log: Vec::new(), next_id: earlier.next_id };
    cluster.carry_out(Decision::new(earlier.log.clone(), ()));
    cluster
}

fn compacted(name: &str) -> NewTopic {
    NewTopic { configs: vec![("cleanup.policy".to_owned(), Some("compact".to_owned()))], ..named(name) }
}

fn refusal(cluster: &mut Cluster, topic: &str, name: &str, value: &str) -> String {
    cluster.alter(2, topic, &[(name, set(value))]).expect_err("refused").to_string()
}

#[test]
fn compacted_and_internal_topics_get_a_second_engine() {
    let mut cluster = with_engines(&Cluster::of(&[1]), engines(true));
    cluster.create(compacted(CONSUMER_OFFSETS)).expect("created");
    let replicas = CoordinatorReplicas { topic: names::SCHEMAS, key: "the.key", factor: 1, cluster_size: 1 };
    cluster.carry_out(create_registry_topic(&cluster.image, replicas, TopicId([200; 16])).expect("created"));
    let moves = [(CONSUMER_OFFSETS, "cold", "segment"), (names::SCHEMAS, "segment", "cold")];
    cluster.create(named("t")).expect("created");
    cluster.alter(2, "t", &[(MOVE, set("cold,segment"))]).expect("it is not compacted");
    cluster.alter(2, "t", &[("cleanup.policy", set("compact"))]).expect("both engines can compact");
    for (topic, from, to) in moves {
        cluster.alter(2, topic, &[(SHADOW, set(to))]).expect("the shadow begins");
        cluster.alter(2, topic, &[(SHADOW, AlterOp::Delete), (MOVE, set(&format!("{from},{to}")))]).expect("begun");
        cluster.alter(2, topic, &[(STORAGE, set(to))]).expect("the engine changes");
        cluster.alter(2, topic, &[(MOVE, AlterOp::Delete)]).expect("confirmed");
        assert_eq!(cluster.image.topic(topic).expect("it exists").config.storage, to);
    }
}

#[test]
fn a_compacted_topic_can_leave_an_engine_that_cannot_compact_and_does_not_get_one() {
    let mut cluster = with_engines(&Cluster::of(&[1]), engines(true));
    cluster.create(compacted("t")).expect("created");
    assert!(refusal(&mut cluster, "t", SHADOW, "older").contains("cannot replace segments"));
    assert!(refusal(&mut cluster, "t", MOVE, "cold,older").contains("cannot replace segments"));

    let mut cluster = with_engines(&cluster, engines(false));
    cluster.alter(2, "t", &[(MOVE, set("cold,segment"))]).expect("the move begins");
    cluster.alter(2, "t", &[(STORAGE, set("segment"))]).expect("the engine changes");
    cluster.alter(2, "t", &[(MOVE, AlterOp::Delete)]).expect("confirmed");
}

#[test]
fn only_internal_topics_get_the_engine_for_them() {
    let mut cluster = with_engines(&Cluster::of(&[1]), engines(true).with_internal(Some("segment".into())));
    for (topic, engine) in
        [(compacted(CONSUMER_OFFSETS), "segment"), (named(SHARE_GROUP_STATE), "segment"), (compacted("t"), "cold")]
    {
        let name = topic.name.clone();
        cluster.create(topic).expect("created");
        assert_eq!(cluster.image.topic(&name).expect("it exists").config.storage, engine, "{name}");
    }
}
