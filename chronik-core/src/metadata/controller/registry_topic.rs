//! The topic of the schema registry. Only the registry creates it, and nothing may make it lose records: an id would then go to a
//! second schema.

use super::create_topics::{NewTopic, create_any};
use super::{CoordinatorReplicas, Decision};
use crate::ids::TopicId;
use crate::metadata::engines::{BUILT_IN, STORAGE};
use crate::metadata::image::Image;
use crate::metadata::moves::REPLICAS;
use crate::metadata::second_engine::{MOVE, SHADOW};
use crate::metadata::topic_config::{InvalidConfig, MIN_INSYNC_REPLICAS};
use crate::names::{self, SCHEMAS};
use crate::wal::Survives;
use std::collections::BTreeMap;

/// The configurations that operators may change.
const ALTERABLE: [&str; 5] = [
    MIN_INSYNC_REPLICAS,
    REPLICAS,
    "segment.bytes",
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
];

/// The configurations that shadows and moves change. The other engine must keep the topic's durability, as for any topic.
const OF_ENGINES: [&str; 3] = [STORAGE, MOVE, SHADOW];

/// Creates the topic unless it exists. The error is the reason, with the remedy.
pub fn create_registry_topic(
    image: &Image,
    replicas: CoordinatorReplicas,
    random: TopicId,
) -> Result<Decision<()>, String> {
    if image.registry_topic().is_some() {
        return Ok(Decision::new(Vec::new(), ()));
    }
    let (registered, wanted) = (image.brokers().len(), replicas.wanted(image));
    if registered < wanted {
        let why = format!("{SCHEMAS} is to have {wanted} replicas, and {registered} nodes are registered");
        return Err(format!("{why}; start the others, or lower {}", replicas.key));
    }
    // Records in any engine need their schemas, so these go into the engine that keeps the most.
    let engines = &image.defaults().storage;
    let engine = if engines.traits(BUILT_IN).is_some() { BUILT_IN } else { engines.default_name() };
    let is_durable = engines.traits(engine).is_some_and(|traits| traits.survives == Survives::PowerLoss);
    let configs = [
        (STORAGE, engine),
        ("chronik.durability", if is_durable { "fsync" } else { "replicated" }),
        ("cleanup.policy", "delete"),
        ("compression.type", "producer"),
        (MIN_INSYNC_REPLICAS, "2"),
        ("retention.bytes", "-1"),
        ("retention.ms", "-1"),
        // A snapshot frees whole segments.
        ("segment.bytes", "16777216"),
        ("unclean.leader.election.enable", "false"),
    ];
    let topic = NewTopic {
        partitions: 1,
        replication_factor: i16::try_from(image.placeable(wanted)).unwrap_or(i16::MAX),
        configs: configs.into_iter().map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).collect(),
        ..NewTopic::with_defaults(SCHEMAS)
    };
    let Decision { records, reply } = create_any(image, &[topic], true, || names::registry_id(random));
    match reply.into_iter().find_map(|(_, outcome)| outcome.err()) {
        Some(why) => Err(format!("{SCHEMAS} cannot be created: {why}")),
        None => Ok(Decision::new(records, ())),
    }
}

/// Refuses other changes of the topic's configurations than [`ALTERABLE`] and [`OF_ENGINES`].
pub(super) fn check_change(
    image: &Image,
    topic: &str,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), InvalidConfig> {
    if topic != SCHEMAS || image.registry_topic().is_none() {
        return Ok(());
    }
    for name in before.keys().chain(after.keys()).filter(|name| before.get(*name) != after.get(*name)) {
        if !OF_ENGINES.contains(&name.as_str()) && !ALTERABLE.contains(&name.as_str()) {
            return Err(InvalidConfig::Conflict(format!(
                "{name} cannot be changed for {SCHEMAS}, which stores the schema registry. These can: {}.",
                ALTERABLE.join(", ")
            )));
        }
    }
    Ok(())
}
