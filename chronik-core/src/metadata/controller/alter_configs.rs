//! AlterConfigs and IncrementalAlterConfigs (KIP-339).
//!
//! Topics accept all topic configurations. Brokers accept those declared in [`dynamic_broker_config`], and the defaults
//! of topic configurations under Kafka's broker names, for one broker or for all. All other broker settings are in the
//! configuration file. They are refused with the key that sets them, because a change would have no effect. Groups accept those
//! in [`group_config`], whether they exist or not.
//!
//! `super.users` gives all rights. [`SuperUsers`] says who may change it, and the configurations that move replicas.

use super::draft::Draft;
use super::partition_state::Lead;
use super::{Decision, moves, registry_topic};
use crate::ids::{LogId, NodeId};
use crate::metadata::access::parse_super_users;
use crate::metadata::apply::config_resource;
use crate::metadata::config_roles::Role;
use crate::metadata::engines::STORAGE;
use crate::metadata::image::{ConfigResource, Image, Partition};
use crate::metadata::leader_racks;
use crate::metadata::moves::NEED_ALTER;
use crate::metadata::records::Record;
use crate::metadata::second_engine;
use crate::metadata::snapshot::config_record;
use crate::metadata::topic_config::{self, Durability, InvalidConfig, Kind, TopicConfig, TopicConfigDef, Valid};
use crate::metadata::{broker_config, config_advice, cordons, dynamic_broker_config, group_config};
use crate::names::{self, BadTopicName};
use crate::security::SUPER_USERS;
use std::collections::{BTreeMap, BTreeSet};

/// Kafka's numbers for types of resources.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;

/// A resource as named in a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AlterResource {
    /// Kafka's number of the resource type.
    pub kind: i8,
    pub name: String,
}

/// A change of one configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AlterOp {
    Set(Option<String>),
    Delete,
    /// Adds the missing items to a list.
    Append(Option<String>),
    /// Removes items from a list.
    Subtract(Option<String>),
    /// An invalid operation number.
    Unknown(i8),
}

/// The changes of one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceAlteration<T> {
    pub resource: AlterResource,
    /// By the name of the configuration.
    pub configs: Vec<(String, T)>,
}

/// Why a resource was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AlterConfigError {
    #[error("Each resource must appear at most once.")]
    DuplicateResource,
    #[error("Error due to duplicate config keys")]
    DuplicateKeys,
    #[error("Null value not supported for : {0}")]
    NullValue(String),
    #[error("The topic '{0}' does not exist.")]
    UnknownTopic(String),
    #[error("{0}")]
    BadTopicName(#[from] BadTopicName),
    #[error("Node id must be an integer, but it is: {0}")]
    NotANode(String),
    #[error("No broker {0} is registered.")]
    UnknownBroker(NodeId),
    #[error(
        "{name} cannot be altered for one broker: all brokers must agree on it. Alter it for all brokers (the empty resource \
         name; kafka-configs --entity-default)."
    )]
    OneBrokerOnly { name: String },
    #[error(
        "{name} is read-only: set {key} in the broker's configuration file and restart the broker.{}",
        config_advice::of_renewal(key)
    )]
    ReadOnly { name: String, key: &'static str },
    #[error("{name} is read-only: this release has no other value for it.")]
    Fixed { name: String },
    #[error(
        "super.users gives all rights. Changing it needs the right to alter the cluster, as changing ACLs does: ask a super user."
    )]
    SuperUsersNeedAlter,
    #[error("{0} moves replicas between nodes. Changing it needs the right to alter the cluster: ask a super user.")]
    MovesNeedAlter(String),
    #[error("super.users would be empty, and no user could administer the cluster: name another super user first.")]
    LastSuperUser,
    #[error("Unknown broker config name: {0}{advice}", advice = config_advice::for_broker(.0))]
    UnknownBrokerConfig(String),
    #[error("Default group resources are not allowed.")]
    AllGroups,
    #[error("Unknown group config name: {0}{advice}", advice = group_config::advice(.0))]
    UnknownGroupConfig(String),
    #[error("Can't {operation} to key {name} because its type is not LIST.")]
    NotAList { operation: &'static str, name: String },
    #[error("Unknown operations type {0}")]
    UnknownOperation(i8),
    #[error("Configurations of {0} are not supported by this broker.")]
    Unsupported(&'static str),
    #[error("Unknown resource type {0}")]
    UnknownResource(i8),
    #[error("{0}")]
    Invalid(#[from] InvalidConfig),
    /// Like [`AlterConfigError::Invalid`], but for a broker, for which Kafka uses a different error code.
    #[error("{0}")]
    InvalidForBroker(InvalidConfig),
}

/// How a request may change `super.users`. The configuration gives all rights, so changing it needs the same right as
/// changing ACLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SuperUsers {
    /// The client has only the right to alter configurations. It cannot change [`NEED_ALTER`] either.
    Unchanged,
    /// One must remain, because authorization depends on the metadata.
    NotEmpty,
    Any,
}

impl SuperUsers {
    /// Checks the records of one resource.
    fn check(self, image: &Image, records: Vec<Record>) -> Result<Vec<Record>, AlterConfigError> {
        let configs =
            || records.iter().filter_map(|it| if let Record::Config(config) = it { Some(config) } else { None });
        if let Some(config) = configs().find(|config| self == Self::Unchanged && NEED_ALTER.contains(&&*config.name)) {
            return Err(AlterConfigError::MovesNeedAlter(config.name.clone()));
        }
        let changed = configs().find(|it| it.name == SUPER_USERS).map(|it| it.value.as_deref().unwrap_or_default());
        match (self, changed) {
            (Self::Unchanged, Some(_)) => Err(AlterConfigError::SuperUsersNeedAlter),
            (Self::NotEmpty, Some(text)) if parse_super_users(text).next().is_none() => {
                Err(AlterConfigError::LastSuperUser)
            }
            // Only new names are refused. A stored one stays valid.
            (_, Some(text)) => {
                let is_new = |user: &_| !image.access().super_users().contains(user);
                let refusal =
                    parse_super_users(text).flatten().filter(is_new).find_map(|it| it.check_super_user().err());
                if let Some(why) = refusal {
                    let invalid = InvalidConfig::BadValue { name: SUPER_USERS.into(), value: text.into(), why };
                    return Err(AlterConfigError::InvalidForBroker(invalid));
                }
                Ok(records)
            }
            _ => Ok(records),
        }
    }
}

/// A changed configuration, for the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigChange {
    pub resource: ConfigResource,
    pub name: String,
    /// `None`: the resource had no value of its own.
    pub before: Option<String>,
    pub after: Option<String>,
}

/// The configurations that these records will change in the image.
pub fn config_changes(image: &Image, records: &[Record]) -> Vec<ConfigChange> {
    let change = |record: &Record| {
        let Record::Config(config) = record else { return None };
        let resource = config_resource(config)?;
        let before = image.overrides(&resource).get(&config.name).cloned();
        Some(ConfigChange { resource, name: config.name.clone(), before, after: config.value.clone() })
    };
    records.iter().filter_map(change).collect()
}

/// The result of each resource, in the order of the request.
pub type AlterConfigsReply = Vec<(AlterResource, Result<(), AlterConfigError>)>;

/// Changes the given configurations and keeps all others (IncrementalAlterConfigs).
pub fn alter_configs(
    image: &Image,
    asked: &[ResourceAlteration<AlterOp>],
    super_users: SuperUsers,
) -> Decision<AlterConfigsReply> {
    decide(image, asked, super_users, |resource, configs| {
        let resource = resolve(image, resource)?;
        let nulls = configs
            .iter()
            .filter(|(_, op)| matches!(op, AlterOp::Set(None) | AlterOp::Append(None) | AlterOp::Subtract(None)));
        refuse_nulls(nulls.map(|(name, _)| name))?;
        let before = image.overrides(&resource);
        let mut after = before.clone();
        for (name, op) in configs {
            // Unknown names can be removed, because an earlier release may have set them.
            if *op == AlterOp::Delete && !before.contains_key(name) {
                continue;
            }
            let config = editable(image, &resource, name)?;
            let now = before.get(name).unwrap_or(&config.fallback);
            let text = match op {
                AlterOp::Set(text) => text.clone(),
                AlterOp::Delete => None,
                AlterOp::Append(more) => Some(config.edit_list(name, "APPEND", now, more.as_deref(), append)?),
                AlterOp::Subtract(less) => Some(config.edit_list(name, "SUBTRACT", now, less.as_deref(), subtract)?),
                AlterOp::Unknown(number) => return Err(AlterConfigError::UnknownOperation(*number)),
            };
            match text {
                Some(text) => {
                    config.check(name, &text)?;
                    after.insert(name.clone(), text);
                }
                None => drop(after.remove(name)),
            }
        }
        difference(image, &resource, before, &after)
    })
}

/// Replaces all configurations of a resource with the given ones (AlterConfigs). Those whose [`Role`] says so stay
/// if they are not among them, since clients that replace the others may not know them.
pub fn replace_configs(
    image: &Image,
    asked: &[ResourceAlteration<Option<String>>],
    super_users: SuperUsers,
) -> Decision<AlterConfigsReply> {
    decide(image, asked, super_users, |resource, configs| {
        let resource = resolve(image, resource)?;
        refuse_nulls(configs.iter().filter(|(_, value)| value.is_none()).map(|(name, _)| name))?;
        let before = image.overrides(&resource);
        let mut after = before.clone();
        after.retain(|name, _| Role::of(name).is_kept());
        for (name, text) in configs {
            let text = text.clone().unwrap_or_default();
            editable(image, &resource, name)?.check(name, &text)?;
            after.insert(name.clone(), text);
        }
        difference(image, &resource, before, &after)
    })
}

fn decide<T>(
    image: &Image,
    asked: &[ResourceAlteration<T>],
    super_users: SuperUsers,
    alter: impl Fn(&AlterResource, &[(String, T)]) -> Result<Vec<Record>, AlterConfigError>,
) -> Decision<AlterConfigsReply> {
    let mut times: BTreeMap<&AlterResource, usize> = BTreeMap::new();
    for alteration in asked {
        *times.entry(&alteration.resource).or_default() += 1;
    }
    let mut records = Vec::new();
    let outcome = |alteration: &ResourceAlteration<T>| {
        if times[&alteration.resource] > 1 {
            return Err(AlterConfigError::DuplicateResource);
        }
        let mut names = BTreeSet::new();
        if !alteration.configs.iter().all(|(name, _)| names.insert(name.as_str())) {
            return Err(AlterConfigError::DuplicateKeys);
        }
        super_users.check(image, alter(&alteration.resource, &alteration.configs)?)
    };
    let mut reply = Vec::with_capacity(asked.len());
    for alteration in asked {
        let done = outcome(alteration).map(|mut new| records.append(&mut new));
        reply.push((alteration.resource.clone(), done));
    }
    consequences(image, records).decide(reply)
}

/// Applies the effects of changed configurations on partitions in the same decision. If fewer in-sync replicas are
/// required, records are committed without the eligible leader replicas from now on, so these lose their eligibility
/// (KIP-966). A partition without a leader may get one. Records that were acknowledged without a sync stay marked until
/// they are known to be synced.
fn consequences(image: &Image, records: Vec<Record>) -> Draft {
    let mut draft = Draft::new(image);
    records.into_iter().for_each(|record| draft.push(record));
    let matters =
        |config: &TopicConfig| (config.min_insync_replicas, config.durability, config.unclean_leader_election_enable);
    for was in draft.reconfigured(image) {
        let Some(config) = draft.image().topic_by_id(was.id).map(|topic| topic.config.clone()) else { continue };
        if matters(&config) == matters(&was.config) {
            continue;
        }
        for (partition, state) in (0..).zip(&was.partitions) {
            let unsynced = state.is_unsynced(&was.config) && config.durability == Durability::Fsync;
            let target = Partition { unsynced, ..state.clone() };
            draft.update_from(LogId { topic: was.id, partition }, target, None, Lead::Keep);
        }
    }
    moves::cancel_withdrawn(image, &mut draft);
    draft
}

fn resolve(image: &Image, asked: &AlterResource) -> Result<ConfigResource, AlterConfigError> {
    match (asked.kind, asked.name.as_str()) {
        (TOPIC, name) => {
            names::check_topic_name(name)?;
            match image.topic(name) {
                Some(_) => Ok(ConfigResource::Topic(name.to_owned())),
                None => Err(AlterConfigError::UnknownTopic(name.to_owned())),
            }
        }
        (BROKER, "") => Ok(ConfigResource::AllBrokers),
        (BROKER, name) => {
            let id = NodeId(name.parse().map_err(|_| AlterConfigError::NotANode(name.to_owned()))?);
            match image.broker(id) {
                Some(_) => Ok(ConfigResource::Broker(id)),
                None => Err(AlterConfigError::UnknownBroker(id)),
            }
        }
        (BROKER_LOGGER, _) => Err(AlterConfigError::Unsupported("loggers")),
        (CLIENT_METRICS, _) => Err(AlterConfigError::Unsupported("client metrics")),
        (GROUP, "") => Err(AlterConfigError::AllGroups),
        (GROUP, name) => Ok(ConfigResource::Group(name.to_owned())),
        (kind, _) => Err(AlterConfigError::UnknownResource(kind)),
    }
}

fn refuse_nulls<'a>(names: impl Iterator<Item = &'a String>) -> Result<(), AlterConfigError> {
    let names: Vec<&str> = names.map(String::as_str).collect();
    if names.is_empty() { Ok(()) } else { Err(AlterConfigError::NullValue(names.join(", "))) }
}

/// The type and limits of a configuration, and the list that APPEND and SUBTRACT start from if the resource has no
/// value.
struct Editable {
    kind: Kind,
    valid: Valid,
    fallback: String,
    /// Whether the configuration is changed for brokers.
    of_brokers: bool,
}

/// Finds the configuration with this name, if it can be changed for this resource.
fn editable(image: &Image, resource: &ConfigResource, name: &str) -> Result<Editable, AlterConfigError> {
    // The run-time default for all brokers applies to topics and to single brokers. A value for all brokers only
    // overrides the configuration file.
    let of_all = |name: Option<&str>| match resource {
        ConfigResource::AllBrokers => None,
        _ => name.and_then(|name| image.overrides(&ConfigResource::AllBrokers).get(name)).cloned(),
    };
    let of_topics = |def: &TopicConfigDef, of_brokers| {
        let fallback = of_all(def.synonym()).unwrap_or_else(|| image.defaults().topic_or_table(def));
        Editable { kind: def.kind, valid: def.valid, fallback, of_brokers }
    };
    if let ConfigResource::Group(_) = resource {
        let def =
            group_config::definition(name).ok_or_else(|| AlterConfigError::UnknownGroupConfig(name.to_owned()))?;
        let fallback = def.default_text(&image.defaults().groups);
        return Ok(Editable { kind: def.kind, valid: def.valid, fallback, of_brokers: false });
    }
    if let ConfigResource::Topic(_) = resource {
        let def = topic_config::definition(name).ok_or_else(|| InvalidConfig::UnknownName(name.to_owned()))?;
        return Ok(of_topics(def, false));
    }
    if let Some(def) = topic_config::definition_by_synonym(name) {
        return match resource {
            ConfigResource::Broker(_) if def.cluster_wide => {
                Err(AlterConfigError::OneBrokerOnly { name: name.to_owned() })
            }
            _ => Ok(of_topics(def, true)),
        };
    }
    if let Some(def) = dynamic_broker_config::definition(name) {
        if def.is_cluster_wide() && *resource != ConfigResource::AllBrokers {
            return Err(AlterConfigError::OneBrokerOnly { name: name.to_owned() });
        }
        let fallback = of_all(Some(name)).unwrap_or_else(|| def.default.to_owned());
        return Ok(Editable { kind: def.kind, valid: def.valid, fallback, of_brokers: true });
    }
    let name = name.to_owned();
    Err(match config_advice::in_file(&name) {
        Some(key) => AlterConfigError::ReadOnly { name, key },
        None if broker_config::definition(&name).is_some() => AlterConfigError::Fixed { name },
        None => AlterConfigError::UnknownBrokerConfig(name),
    })
}

impl Editable {
    /// Validates a value. The error contains the name that the request used.
    fn check(&self, name: &str, text: &str) -> Result<(), AlterConfigError> {
        topic_config::check_length(name, text)?;
        match topic_config::parse(name, self.kind, self.valid, text) {
            Ok(_) => Ok(()),
            Err(why) if self.of_brokers => Err(AlterConfigError::InvalidForBroker(why)),
            Err(why) => Err(AlterConfigError::Invalid(why)),
        }
    }

    fn edit_list(
        &self,
        name: &str,
        operation: &'static str,
        now: &str,
        with: Option<&str>,
        edit: impl Fn(&mut Vec<String>, String),
    ) -> Result<String, AlterConfigError> {
        if self.kind != Kind::List {
            return Err(AlterConfigError::NotAList { operation, name: name.to_owned() });
        }
        let mut items = topic_config::split_list(now);
        topic_config::split_list(with.unwrap_or("")).into_iter().for_each(|item| edit(&mut items, item));
        Ok(items.join(","))
    }
}

fn append(items: &mut Vec<String>, item: String) {
    if !items.contains(&item) {
        items.push(item);
    }
}

fn subtract(items: &mut Vec<String>, item: String) {
    items.retain(|had| *had != item);
}

/// Validates the new configurations together and returns the records that change `before` to `after`.
fn difference(
    image: &Image,
    resource: &ConfigResource,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<Vec<Record>, AlterConfigError> {
    leader_racks::check_change(image, before, after)?;
    let engines = &image.defaults().storage;
    match resource {
        ConfigResource::Topic(name) => {
            let text_of =
                |def: &TopicConfigDef| after.get(def.name).cloned().unwrap_or_else(|| image.topic_default(def));
            registry_topic::check_change(image, name, before, after)?;
            second_engine::check_change(image, before, after)?;
            topic_config::check_together(text_of)?;
            topic_config::check_tiering(image, name, &image.effective_config(after))?;
            topic_config::check_schemas(image, name, after)?;
            topic_config::check_via(image, name, after)?;
            moves::check_replicas(image, before, after)?;
            let before =
                |def: &TopicConfigDef| before.get(def.name).cloned().unwrap_or_else(|| image.topic_default(def));
            engines.check_change(before, text_of)?;
        }
        ConfigResource::Group(_) => {
            group_config::check_change(&image.defaults().groups, before, after)?;
            group_config::check_waits(image, after)?;
        }
        ConfigResource::AllBrokers | ConfigResource::Broker(_) => {
            cordons::check_change(resource, after)?;
            if *resource == ConfigResource::AllBrokers {
                moves::check_cluster_change(image, before, after)?;
            }
            // Values for one broker take precedence over those for all brokers.
            let of_all = match resource {
                ConfigResource::Broker(_) => Some(image.overrides(&ConfigResource::AllBrokers)),
                _ => None,
            };
            let default_by = |own: &BTreeMap<String, String>, def: &TopicConfigDef| {
                let set = def.synonym().and_then(|name| own.get(name).or_else(|| of_all?.get(name))).cloned();
                set.unwrap_or_else(|| image.defaults().topic_or_table(def))
            };
            let default = |def: &TopicConfigDef| default_by(after, def);
            topic_config::check_together(default)?;
            engines.check_promises(|def| match def.name {
                STORAGE => engines.default_name().to_owned(),
                _ => default(def),
            })?;
            // Check the topics that use these defaults. If a configuration was already unsupported before, for example
            // because the name now refers to another engine, this change is not the reason and is not refused.
            let check = |own: &BTreeMap<String, String>| {
                let kept = |all: &BTreeMap<String, String>| {
                    let text_of =
                        |def: &TopicConfigDef| own.get(def.name).cloned().unwrap_or_else(|| default_by(all, def));
                    [engines.check_promises(text_of), second_engine::check_promises(image, own, text_of)]
                };
                std::iter::zip(kept(before), kept(after)).filter(|(was, _)| was.is_ok()).try_for_each(|(_, is)| is)
            };
            for topic in image.topics() {
                check(image.overrides(&ConfigResource::Topic(topic.name.to_string())))
                    .map_err(|why| InvalidConfig::Conflict(format!("for topic {}: {why}", topic.name)))?;
            }
            for deleted in image.soft_deleted.values() {
                let name = &deleted.topic.name;
                check(&deleted.configs).map_err(|why| {
                    InvalidConfig::Conflict(format!(
                        "for the deleted topic {name}: {why}. Restore and configure it, or run \
                         `chronik topic erase {name} --id ID` with its id from `chronik topic list --deleted`"
                    ))
                })?;
            }
        }
    }
    let removed = before.keys().filter(|name| !after.contains_key(*name));
    let removed = removed.map(|name| config_record(resource, name, None));
    let set = after.iter().filter(|(name, value)| before.get(*name) != Some(value));
    Ok(removed.chain(set.map(|(name, value)| config_record(resource, name, Some(value.clone())))).collect())
}
