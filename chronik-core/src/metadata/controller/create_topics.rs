//! CreateTopics and automatic topic creation: names, placement and configurations.

use super::placement::{self, BadAssignment, BadReplication};
use super::{Decision, moves, partition_limit_message};
use crate::ids::{NodeId, TopicId};
use crate::metadata::engines::{BUILT_IN, STORAGE};
use crate::metadata::guards::MIN_REPLICAS;
use crate::metadata::image::{ConfigResource, Image};
use crate::metadata::leader_racks::{self, LeaderRacks};
use crate::metadata::moves::REPLICAS;
use crate::metadata::second_engine;
use crate::metadata::snapshot::{config_record, partition_record, topic_record};
use crate::metadata::topic_config::{self, InvalidConfig, TopicConfigDef};
use crate::names::{self, BadTopicName};
use crate::wal::Survives;
use std::collections::{BTreeMap, BTreeSet};

const DURABILITY: &str = "chronik.durability";

/// A topic to be created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewTopic {
    pub name: String,
    /// −1: the cluster's default.
    pub partitions: i32,
    /// −1: the cluster's default.
    pub replication_factor: i16,
    /// The replicas by partition, if they are assigned manually. The two numbers above must then be −1.
    pub assignments: Vec<(i32, Vec<NodeId>)>,
    pub configs: Vec<(String, Option<String>)>,
}

impl NewTopic {
    /// A topic with default values.
    pub fn with_defaults(name: impl Into<String>) -> Self {
        NewTopic { name: name.into(), partitions: -1, replication_factor: -1, ..NewTopic::default() }
    }
}

/// The properties of a created topic. It exists when the decision is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    pub id: TopicId,
    pub partitions: i32,
    pub replication_factor: i16,
    /// The configurations that are set for the topic itself.
    pub configs: BTreeMap<String, String>,
}

/// Why a topic was not created.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CreateTopicError {
    #[error("{0}")]
    BadName(#[from] BadTopicName),
    #[error("Topic '{name}' collides with existing topic: {existing}")]
    Collides { name: String, existing: String },
    #[error("Duplicate topic name.")]
    Duplicate,
    #[error("Creation of internal topic {0} is prohibited.")]
    Prohibited(String),
    #[error("Topic '{0}' already exists.")]
    Exists(String),
    #[error("Number of partitions was set to an invalid non-positive value.")]
    BadPartitions,
    /// The limit of a request or of the cluster is exceeded.
    #[error("{0}")]
    TooManyPartitions(String),
    #[error("{0}")]
    BadReplication(#[from] BadReplication),
    #[error("{0}")]
    BadAssignment(#[from] BadAssignment),
    #[error("A manual partition assignment was specified, but {0} was not set to -1.")]
    AssignmentAndNumber(&'static str),
    #[error("{0}")]
    InvalidConfig(#[from] InvalidConfig),
    #[error(
        "The topic would have {wanted} replica(s), but {MIN_REPLICAS} is {min}. Ask for at least {min}, or leave the number \
         to the broker."
    )]
    TooFewReplicas { wanted: usize, min: usize },
}

/// The result for each topic, in the order of the request.
pub type CreateTopicsReply = Vec<(String, Result<CreatedTopic, CreateTopicError>)>;

/// Decides each topic individually. `new_id` generates random ids; it is called again if [`names::is_usable_topic_id`]
/// refuses an id or the id is in use.
pub fn create_topics(
    image: &Image,
    wanted: &[NewTopic],
    new_id: impl FnMut() -> TopicId,
) -> Decision<CreateTopicsReply> {
    create_any(image, wanted, false, new_id)
}

/// Like [`create_topics`]. Only with `is_for_registry` can a topic get the name of the registry's.
pub(super) fn create_any(
    image: &Image,
    wanted: &[NewTopic],
    is_for_registry: bool,
    mut new_id: impl FnMut() -> TopicId,
) -> Decision<CreateTopicsReply> {
    let mut repeated = BTreeMap::new();
    for topic in wanted {
        *repeated.entry(topic.name.as_str()).or_insert(0usize) += 1;
    }
    let mut records = Vec::new();
    let mut reply = Vec::with_capacity(wanted.len());
    let mut made = BTreeSet::new();
    let mut partitions_left = image.partitions_left();
    // The names that this request has taken, by their names in metrics.
    let mut keys: BTreeMap<String, String> = BTreeMap::new();
    for topic in wanted {
        let mut create = || -> Result<CreatedTopic, CreateTopicError> {
            if repeated[topic.name.as_str()] > 1 {
                return Err(CreateTopicError::Duplicate);
            }
            check_name(image, &topic.name)?;
            if topic.name == names::SCHEMAS && !is_for_registry {
                return Err(CreateTopicError::Prohibited(topic.name.clone()));
            }
            let key = names::collision_key(&topic.name);
            if let Some(existing) = image.topics.with_key(&key).or(keys.get(&key).map(String::as_str)) {
                return Err(CreateTopicError::Collides { name: topic.name.clone(), existing: existing.to_owned() });
            }
            let id = std::iter::repeat_with(&mut new_id)
                .find(|&id| {
                    names::is_usable_topic_id(id) && image.existing_or_soft_deleted(id).is_none() && !made.contains(&id)
                })
                .expect("the iterator never ends");
            let racks = LeaderRacks::of_new_topic(image, &topic.configs);
            let placed = placement_of(image, topic, id, &racks, partitions_left)?;
            // Internal topics have their own settings, and the controller adds replicas to them.
            if !is_for_registry && !names::is_internal(&topic.name) {
                check_minimum(image, &placed)?;
            }
            let mut configs = check_configs(image, topic)?;
            let states = placement::all_fresh(image, &image.effective_config(&configs), 0, placed)?;
            if let Some(wanted) = replicas_to_reach(image, topic) {
                configs.entry(REPLICAS.to_owned()).or_insert_with(|| wanted.to_string());
            }
            partitions_left -= states.len();
            made.insert(id);
            // Only names with a '.' or '_' can collide.
            if key.contains('_') {
                keys.insert(key, topic.name.clone());
            }
            let created = CreatedTopic {
                id,
                partitions: i32::try_from(states.len()).unwrap_or(i32::MAX),
                replication_factor: states
                    .first()
                    .map_or(0, |(_, state)| i16::try_from(state.replicas.len()).unwrap_or(i16::MAX)),
                configs,
            };
            let resource = ConfigResource::Topic(topic.name.clone());
            records.push(topic_record(id, &topic.name));
            for (name, value) in &created.configs {
                records.push(config_record(&resource, name, Some(value.clone())));
            }
            records.extend(states.iter().map(|(number, state)| partition_record(id, *number, state)));
            Ok(created)
        };
        let outcome = create();
        reply.push((topic.name.clone(), outcome));
    }
    Decision::new(records, reply)
}

fn check_name(image: &Image, name: &str) -> Result<(), CreateTopicError> {
    names::check_topic_name(name)?;
    if name == names::CLUSTER_METADATA {
        return Err(CreateTopicError::Prohibited(name.to_owned()));
    }
    if image.topic(name).is_some() {
        return Err(CreateTopicError::Exists(name.to_owned()));
    }
    Ok(())
}

fn check_minimum(image: &Image, placed: &[Vec<NodeId>]) -> Result<(), CreateTopicError> {
    let min = usize::try_from(image.min_replication_factor()).unwrap_or(1);
    match placed.iter().find(|replicas| replicas.len() < min) {
        Some(replicas) => Err(CreateTopicError::TooFewReplicas { wanted: replicas.len(), min }),
        None => Ok(()),
    }
}

/// The default number of replicas, if the topic is to have it and begins with fewer.
fn replicas_to_reach(image: &Image, topic: &NewTopic) -> Option<i16> {
    let default =
        (topic.replication_factor == -1 && topic.assignments.is_empty()).then(|| image.default_replication_factor());
    default.filter(|default| *default > image.initial_replication_factor())
}

fn placement_of(
    image: &Image,
    topic: &NewTopic,
    id: TopicId,
    racks: &LeaderRacks,
    partitions_left: usize,
) -> Result<Vec<Vec<NodeId>>, CreateTopicError> {
    if !topic.assignments.is_empty() {
        return assigned(image, topic, partitions_left);
    }
    let defaults = image.defaults();
    let partitions = if topic.partitions == -1 { defaults.partitions } else { topic.partitions };
    let partitions =
        usize::try_from(partitions).ok().filter(|&count| count > 0).ok_or(CreateTopicError::BadPartitions)?;
    if partitions > partitions_left {
        return Err(CreateTopicError::TooManyPartitions(partition_limit_message(image)));
    }
    let factor = topic.replication_factor;
    let factor = if factor == -1 { image.initial_replication_factor() } else { factor };
    Ok(placement::place(image, id, racks, 0, partitions, factor)?)
}

fn assigned(image: &Image, topic: &NewTopic, partitions_left: usize) -> Result<Vec<Vec<NodeId>>, CreateTopicError> {
    if topic.partitions != -1 {
        return Err(CreateTopicError::AssignmentAndNumber("numPartitions"));
    }
    if topic.replication_factor != -1 {
        return Err(CreateTopicError::AssignmentAndNumber("replicationFactor"));
    }
    if topic.assignments.len() > partitions_left {
        return Err(CreateTopicError::TooManyPartitions(partition_limit_message(image)));
    }
    let mut by_partition = BTreeMap::new();
    for (partition, replicas) in &topic.assignments {
        let had = topic.assignments.first().map(|(_, replicas)| replicas.len());
        placement::check_replicas(image, replicas, had)?;
        placement::check_cordons(image, replicas)?;
        if by_partition.insert(*partition, replicas.clone()).is_some() {
            return Err(BadAssignment::RepeatedPartition(*partition).into());
        }
    }
    if !(0..).zip(by_partition.keys()).all(|(number, &partition)| number == partition) {
        return Err(BadAssignment::NotConsecutive.into());
    }
    Ok(by_partition.into_values().collect())
}

/// If a configuration is given several times, the last value is used, as in Kafka.
///
/// The storage engine is stored with the topic unless it is the built-in one, because the default may change later. A topic in an
/// engine that keeps nothing across a restart does not get the default `fsync`.
fn check_configs(image: &Image, topic: &NewTopic) -> Result<BTreeMap<String, String>, InvalidConfig> {
    let mut configs = BTreeMap::new();
    for (name, value) in &topic.configs {
        let value = value.as_ref().ok_or_else(|| InvalidConfig::NullValue(name.clone()))?;
        configs.insert(name.clone(), value.clone());
    }
    let text_of = |configs: &BTreeMap<String, String>, def: &TopicConfigDef| {
        configs.get(def.name).cloned().unwrap_or_else(|| image.topic_default(def))
    };
    let engines = &image.defaults().storage;
    if !configs.contains_key(STORAGE) {
        let compacts = topic_config::definition("cleanup.policy")
            .is_some_and(|def| topic_config::split_list(&text_of(&configs, def)).iter().any(|item| item == "compact"));
        let engine =
            if names::is_internal(&topic.name) { engines.for_internal_topic(compacts) } else { engines.default_name() };
        if engine != BUILT_IN {
            configs.insert(STORAGE.to_owned(), engine.to_owned());
        }
    }
    let engine = configs.get(STORAGE).and_then(|name| engines.traits(name.trim()));
    if engine.is_some_and(|engine| engine.survives == Survives::Nothing)
        && topic_config::definition(DURABILITY).is_some_and(|def| image.topic_default(def) == "fsync")
    {
        configs.entry(DURABILITY.to_owned()).or_insert_with(|| "replicated".to_owned());
    }
    topic_config::check(&configs, |def| image.topic_default(def))?;
    topic_config::check_tiering(image, &topic.name, &image.effective_config(&configs))?;
    topic_config::check_schemas(image, &topic.name, &configs)?;
    topic_config::check_via(image, &topic.name, &configs)?;
    leader_racks::check_change(image, &BTreeMap::new(), &configs)?;
    second_engine::check_new(&configs)?;
    moves::check_replicas(image, &BTreeMap::new(), &configs)?;
    engines.check_is_there(configs.get(STORAGE).map_or(BUILT_IN, |name| name.trim()))?;
    engines.check_promises(|def| text_of(&configs, def))?;
    Ok(configs)
}
