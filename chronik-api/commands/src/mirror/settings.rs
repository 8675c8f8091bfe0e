//! Copies the configurations of topics, and reads those of groups.
//!
//! A topic gets the values that are in effect at the source, also those that come from its brokers' defaults. Otherwise a
//! shorter default here would delete records.

use super::source::{api_versions, at_source};
use crate::configs;
use chronik_admin::configs::{DEFAULT, Described, OF_GROUP, OF_TOPIC, Operation, Owner};
use chronik_admin::failure::Failure;
use chronik_client::{Client, ClientError, To, check};
use chronik_core::metadata::broker_config;
use chronik_core::metadata::config_roles::Role;
use chronik_core::metadata::guards::DELETE_PROTECTION;
use chronik_core::metadata::mirror::{Mirrored, SourceChange};
use chronik_core::metadata::topic_config::{self, MIN_INSYNC_REPLICAS, REMOTE_ENABLE, TopicConfigDef, normalised};
use chronik_core::mirror::comparison::Limits;
use chronik_proto_kafka::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use chronik_proto_kafka::api::metadata::MetadataRequest;
use chronik_proto_kafka::{ErrorCode, Request};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The response for a topic has about 2 KB.
const OWNERS_PER_REQUEST_MAX: usize = 500;
/// The version of Metadata in Kafka 4.0, the first release with configurations of groups.
const GROUP_CONFIGS_SINCE: i16 = 13;

/// These decide which records stay. A new topic sets them even if they have Kafka's defaults, since this cluster may have others.
const KEEP_RECORDS: [&str; 5] =
    ["cleanup.policy", "delete.retention.ms", "min.compaction.lag.ms", "retention.bytes", "retention.ms"];

/// The configuration of a share group that names its dead-letter topic.
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// Kafka 3 applies the first where the others have no limit.
const TIME_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIME_LIMITS: [&str; 2] = ["message.timestamp.after.max.ms", "message.timestamp.before.max.ms"];

/// The limits of brokers on which clients rely, each with the direction in which a value allows more.
const BROKER_LIMITS: [(&str, Ordering); 7] = [
    ("group.max.session.timeout.ms", Ordering::Greater),
    ("group.min.session.timeout.ms", Ordering::Less),
    ("offset.metadata.max.bytes", Ordering::Greater),
    ("offsets.retention.minutes", Ordering::Greater),
    ("socket.request.max.bytes", Ordering::Greater),
    ("transaction.max.timeout.ms", Ordering::Greater),
    ("transactional.id.expiration.ms", Ordering::Greater),
];

/// All configurations of each owner, in the same order.
pub fn describe(
    client: &mut Client,
    owners: &[Owner<'_>],
) -> Result<Vec<Result<Vec<Described>, ClientError>>, ClientError> {
    let mut all = Vec::new();
    for some in owners.chunks(OWNERS_PER_REQUEST_MAX) {
        let resource = |owner: &Owner<'_>| {
            let (resource_type, resource_name) = owner.type_and_name();
            DescribeConfigsResource { resource_type, resource_name, configuration_keys: None }
        };
        let request = DescribeConfigsRequest { resources: some.iter().map(resource).collect(), ..Default::default() };
        let results = client.retry_anywhere(|client| client.ask(To::Any, &request))?.results;
        // Kafka puts the refused ones last.
        let by_name = results.into_iter().map(|it| ((it.resource_type, it.resource_name.to_string()), it));
        let by_name: BTreeMap<_, _> = by_name.collect();
        for (owner, asked) in some.iter().zip(&request.resources) {
            let doing = || format!("asking for the configuration of {owner}");
            all.push(match by_name.get(&(asked.resource_type, asked.resource_name.to_string())) {
                Some(it) => check(it.error_code, it.error_message.as_ref(), doing).map(|()| it.configs.clone()),
                None => Err(ClientError::not_yet(&doing())),
            });
        }
    }
    Ok(all)
}

/// Like [`describe`] for topics, with retries. Fails with the first refusal.
pub fn of_topics(client: &mut Client, names: &[&str]) -> Result<Vec<Vec<Described>>, ClientError> {
    let owners = Vec::from_iter(names.iter().copied().map(Owner::Topic));
    client.retry(|client| describe(client, &owners)?.into_iter().collect())
}

pub fn value<'a>(configs: &'a [Described], name: &str) -> Option<&'a str> {
    configs.iter().find(|config| config.name == name)?.value.as_deref()
}

pub fn is_compacted(configs: &[Described]) -> bool {
    value(configs, "cleanup.policy").is_some_and(|policy| policy.contains("compact"))
}

pub fn number(configs: &[Described], name: &str) -> Option<i64> {
    value(configs, name)?.parse().ok()
}

pub fn limits(configs: &[Described]) -> Limits {
    let limit = |policy, name| {
        let applies = value(configs, "cleanup.policy").is_some_and(|it| it.contains::<&str>(policy));
        Some(number(configs, name).unwrap_or(0)).filter(|limit| applies && *limit >= 0).unwrap_or(i64::MAX)
    };
    Limits {
        age_ms: limit("delete", "retention.ms"),
        bytes: limit("delete", "retention.bytes"),
        compacts_after_ms: limit("compact", "min.compaction.lag.ms"),
        tombstones_ms: limit("compact", "delete.retention.ms"),
    }
}

/// The configurations of one broker. Empty if the user may not read them.
pub fn of_a_broker(client: &mut Client) -> Result<Vec<Described>, ClientError> {
    let Some(&to @ To::Node(node)) = client.all_nodes().first() else { return Ok(Vec::new()) };
    Owner::Broker(node)
        .describe(client, to, &[])
        .or_else(|why| if why.is_transient() { Err(why) } else { Ok(Vec::new()) })
}

/// A note for each limit that is wider at a broker of the source than `here`, or else than chronik's default. Another one if only
/// the source forbids deleting topics.
pub fn wider_limits(source: &[Described], here: &[Described]) -> Vec<String> {
    let note = |(name, wider)| {
        let (def, theirs) = (broker_config::definition(name)?, number(source, name)?);
        let (own, key): (i64, _) = (value(here, name).or(def.default)?.parse().ok()?, def.key?);
        (theirs.cmp(&own) == wider).then(|| format!("{name} is {theirs} at the source, and {own} in chronik. It is not copied: set {key} if clients rely on it"))
    };
    let forbids = |configs: &[Described]| value(configs, "delete.topic.enable") == Some("false");
    let guard = "delete.topic.enable is false at the source. It is not copied: set topics.allow_delete = false";
    let guard = (forbids(source) && !forbids(here)).then(|| guard.to_owned());
    BROKER_LIMITS.into_iter().filter_map(note).chain(guard).collect()
}

/// Like [`describe`], for groups. Kafka 3 has no configurations of groups. It is not asked, since it would log an error each
/// time. During an upgrade, the request may still reach such a broker, which refuses it as invalid.
pub fn describe_groups(
    client: &mut Client,
    groups: &[&str],
) -> Result<Vec<Result<Vec<Described>, ClientError>>, ClientError> {
    let served = client.retry_anywhere(|client| api_versions(client, To::Any))?.api_keys;
    if !served.iter().any(|api| api.api_key == MetadataRequest::KEY && api.max_version >= GROUP_CONFIGS_SINCE) {
        return Ok(groups.iter().map(|_| Ok(Vec::new())).collect());
    }
    let all = describe(client, &Vec::from_iter(groups.iter().copied().map(Owner::Group)))?.into_iter();
    let is_unknown = |why: &ClientError| why.code() == Some(ErrorCode::INVALID_REQUEST);
    Ok(all.map(|configs| configs.or_else(|why| if is_unknown(&why) { Ok(Vec::new()) } else { Err(why) })).collect())
}

/// What a mirror takes of the configurations of a topic at the source.
#[derive(Default)]
pub struct Wanted {
    /// Each with its value, and whether the topic has set it itself.
    values: Vec<(&'static TopicConfigDef, String, bool)>,
    /// What chronik refuses.
    pub refused: Vec<String>,
    /// What is left out on purpose, but changes how safe or how large the topic is.
    pub left_out: Vec<String>,
}

impl Wanted {
    pub fn of(configs: &[Described]) -> Self {
        let mut wanted = Self::default();
        let difference = configs.iter().find(|it| it.name == TIME_DIFFERENCE).and_then(|it| it.value.as_deref());
        // Before Kafka 3.6, only the difference exists.
        let absent = TIME_LIMITS.into_iter().filter(|name| value(configs, name).is_none());
        let added = Vec::from_iter(absent.map(|name| Described {
            name: name.into(),
            value: difference.map(Into::into),
            ..Default::default()
        }));
        for config in configs.iter().chain(&added) {
            let (name, is_own) = (&*config.name, config.config_source == OF_TOPIC);
            let Some(mut value) = config.value.as_deref() else { continue };
            if TIME_LIMITS.contains(&name) && value.parse() == Ok(i64::MAX) {
                value = difference.unwrap_or(value);
            }
            match topic_config::definition(name) {
                // These depend on the nodes and the object store of a cluster.
                _ if name == MIN_INSYNC_REPLICAS || name.starts_with("remote.") || name.starts_with("local.") => {
                    let is_raised = value != "1" && config.config_source != DEFAULT;
                    let matters =
                        (name == MIN_INSYNC_REPLICAS && is_raised) || (name == REMOTE_ENABLE && value == "true");
                    wanted.left_out.extend(matters.then(|| format!("{name}={value}")));
                }
                Some(def) if def.role != Role::Setting && name != DELETE_PROTECTION => {}
                Some(def) if !is_own && (def.cluster_wide || def.internal) => {}
                None if !is_own || name == TIME_DIFFERENCE => {}
                def => match (def, topic_config::check_one(name, value)) {
                    (_, Err(why)) => wanted.refused.push(why.to_string()),
                    (def, Ok(())) => wanted.values.extend(def.map(|def| (def, normalised(def.kind, value), is_own))),
                },
            }
        }
        wanted
    }

    /// The configurations of a new topic. [`follow`] then sets those for which this cluster has other defaults.
    pub fn at_creation(&self) -> Vec<(String, String)> {
        let is_needed = |(def, value, is_own): &&(&TopicConfigDef, String, bool)| {
            *is_own || KEEP_RECORDS.contains(&def.name) || *value != normalised(def.kind, def.default)
        };
        self.values.iter().filter(is_needed).map(|(def, value, _)| (def.name.to_owned(), value.clone())).collect()
    }

    /// The values that a topic with these configurations lacks.
    fn missing_in(&self, configs: &[Described]) -> Vec<(&str, &str)> {
        let has = |def: &TopicConfigDef, value: &str| {
            let shown = configs.iter().find(|it| it.name == def.name).and_then(|it| it.value.as_deref());
            shown.is_some_and(|shown| normalised(def.kind, shown) == value)
        };
        self.values
            .iter()
            .filter(|(def, value, _)| !has(def, value))
            .map(|(def, value, _)| (def.name, &**value))
            .collect()
    }
}

/// Gives mirrored topics the values that are in effect at the source. Returns a line for each topic that keeps another retention.
/// With `validate_only`, it changes nothing.
pub fn follow(
    source: &mut Client,
    target: &mut Client,
    topics: &[&Mirrored],
    validate_only: bool,
    notes: &mut Vec<String>,
) -> Result<Vec<String>, Failure> {
    let mut differing = Vec::new();
    let owners = Vec::from_iter(topics.iter().map(|topic| Owner::Topic(&topic.name)));
    let both = describe(source, &owners).map_err(at_source)?.into_iter().zip(describe(target, &owners)?);
    for ((topic, owner), (there, here)) in topics.iter().zip(owners).zip(both) {
        let Some((there, here)) = of_both(there, here, owner, notes) else { continue };
        let wanted = Wanted::of(&there);
        notes.extend(wanted.refused.iter().map(|why| format!("a configuration of {owner} is not copied: {why}")));
        let kept_ms = limits(&here).tombstones_ms;
        if limits(&there).tombstones_ms > kept_ms
            && let Err(why) = super::tombstones::check_backlog(source, target, topic, kept_ms, validate_only)
        {
            let why = why.text();
            differing
                .push(format!("{owner} keeps its earlier configuration, with a shorter time for tombstones: {why}"));
            continue;
        }
        if topic.seen.is_some() && is_compacted(&here) && !is_compacted(&there) {
            notes.push(format!(
                "the source no longer compacts {owner}. The copy was compacted until now, and may lack records: run `chronik \
                 mirror verify {}`",
                topic.name
            ));
        }
        // A return changes some values at the source for a while.
        let is_changed = |config: &str| {
            let is_it = |it: &SourceChange| matches!(it, SourceChange::Config { name, .. } if name == config);
            topic.mirror.source_changes.iter().any(is_it)
        };
        let mut missing = wanted.missing_in(&here);
        missing.retain(|(name, _)| !is_changed(name));
        let refused = set(target, owner, &missing, validate_only, notes)?
            .into_iter()
            .filter(|(name, _)| KEEP_RECORDS.contains(name));
        differing.extend(refused.map(|(_, why)| {
            format!("{owner} cannot get the retention of the source, and could lose records after a switch: {why}")
        }));
    }
    Ok(differing)
}

/// The values that a group has set.
pub fn own_values(configs: &[Described]) -> BTreeMap<&str, &str> {
    let own = configs.iter().filter(|it| it.config_source == OF_GROUP);
    own.filter_map(|it| Some((&*it.name, it.value.as_deref()?))).collect()
}

/// `None` if a cluster does not answer for this owner. A broker that does not know a new topic yet needs no note.
pub fn of_both<T>(
    there: Result<T, ClientError>,
    here: Result<T, ClientError>,
    owner: Owner<'_>,
    notes: &mut Vec<String>,
) -> Option<(T, T)> {
    let both = there.and_then(|there| Ok((there, here?)));
    let lasting = both.as_ref().err().filter(|why| !why.is_transient());
    notes.extend(lasting.map(|why| format!("the configuration of {owner} is not copied: {why}")));
    both.ok()
}

/// Sets values. Some are only valid together, and a refused one must not keep out the others: so it tries both ways. Returns the
/// refused ones.
pub fn set<'a>(
    target: &mut Client,
    owner: Owner<'_>,
    values: &[(&'a str, &str)],
    validate_only: bool,
    notes: &mut Vec<String>,
) -> Result<Vec<(&'a str, ClientError)>, ClientError> {
    let mut attempt = |values: &[(&str, &str)]| {
        let changes = Vec::from_iter(values.iter().map(|(name, value)| (*name, Operation::Set(value))));
        let doing = format!("setting {} of {owner}", changes[0].0);
        match configs::alter_at_controller(target, &[owner], &changes, validate_only, &doing) {
            Err(why) if !why.is_transient() => Ok(Some(why)),
            done => done.map(|()| None),
        }
    };
    let mut refused = Vec::new();
    if !values.is_empty() && attempt(values)?.is_some() {
        for value in values.chunks(1) {
            refused.extend(attempt(value)?.map(|why| (value[0].0, why)));
        }
    }
    notes.extend(refused.iter().map(|(_, why)| format!("a configuration is not copied: {why}")));
    Ok(refused)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF_FILE: i8 = 4;

    fn described(all: &[(&str, &str, i8)]) -> Vec<Described> {
        let one = |&(name, value, config_source): &(&str, &str, i8)| Described {
            name: name.into(),
            value: Some(value.into()),
            config_source,
            ..Default::default()
        };
        all.iter().map(one).collect()
    }

    fn at_creation(wanted: &Wanted) -> Vec<String> {
        wanted.at_creation().iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    #[test]
    fn a_new_topic_gets_the_values_in_effect_but_none_about_nodes() {
        let wanted = Wanted::of(&described(&[
            ("retention.ms", "-1", OF_FILE),
            ("cleanup.policy", "delete", DEFAULT),
            ("segment.ms", "604800000", DEFAULT),
            ("compression.type", "producer", OF_TOPIC),
            ("min.insync.replicas", "2", OF_FILE),
            ("remote.storage.enable", "true", OF_TOPIC),
            ("local.retention.ms", "1000", OF_TOPIC),
            ("leader.replication.throttled.replicas", "*", OF_TOPIC),
            ("chronik.storage", "memory", OF_TOPIC),
            ("chronik.durability", "replicated", OF_FILE),
        ]));
        assert_eq!(at_creation(&wanted), ["retention.ms=-1", "cleanup.policy=delete", "compression.type=producer"]);
        assert_eq!(wanted.left_out, ["min.insync.replicas=2", "remote.storage.enable=true"]);
        assert_eq!(wanted.refused, [""; 0]);
        let here = described(&[
            ("retention.ms", "-1", OF_TOPIC),
            ("cleanup.policy", "delete", OF_TOPIC),
            ("segment.ms", "5", OF_FILE),
        ]);
        assert_eq!(wanted.missing_in(&here), [("segment.ms", "604800000"), ("compression.type", "producer")]);
    }

    #[test]
    fn guards_of_the_source_are_copied_or_named() {
        let wanted = Wanted::of(&described(&[(DELETE_PROTECTION, "true", OF_TOPIC)]));
        assert_eq!(at_creation(&wanted), ["chronik.delete.protection=true"]);
        let source = described(&[("delete.topic.enable", "false", OF_FILE)]);
        assert!(wider_limits(&source, &[])[0].contains("topics.allow_delete"));
        assert!(wider_limits(&source, &source).is_empty());
    }

    #[test]
    fn the_configurations_of_kafka_3_are_translated_or_named() {
        let wanted = Wanted::of(&described(&[
            ("message.timestamp.difference.max.ms", "1000", OF_TOPIC),
            ("message.timestamp.after.max.ms", "9223372036854775807", DEFAULT),
            ("message.timestamp.before.max.ms", "5", OF_TOPIC),
            ("message.downconversion.enable", "true", DEFAULT),
            ("message.format.version", "0.10.2", OF_TOPIC),
            ("segment.bytes", "1000", OF_FILE),
        ]));
        assert_eq!(at_creation(&wanted), ["message.timestamp.after.max.ms=1000", "message.timestamp.before.max.ms=5"]);
        let of_kafka_2 = at_creation(&Wanted::of(&described(&[(TIME_DIFFERENCE, "1000", OF_TOPIC)])));
        assert_eq!(of_kafka_2, TIME_LIMITS.map(|name| format!("{name}=1000")));
        let [format, segments] = &wanted.refused[..] else { panic!("{:?}", wanted.refused) };
        assert!(format.contains("message.format.version") && segments.contains("segment.bytes"));
    }
}
