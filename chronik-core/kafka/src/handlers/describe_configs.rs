//! DescribeConfigs (32): configurations of topics, groups and brokers with their sources, and optionally their synonyms and
//! documentation.
//!
//! A broker's configuration file is known only to that broker, so clients send the request to the broker that they ask
//! about, as in Kafka. Client metrics have no configurations.

pub use chronik_proto_kafka::api::describe_configs::DescribeConfigsRequest;

use crate::handler::{Call, Handler, Reply};
use crate::loggers::{self, BROKER_LOGGER, check_own_id};
use crate::resolve;
use chronik_core::ids::NodeId;
use chronik_core::metadata::broker_config::{self, BrokerSettings};
use chronik_core::metadata::controller::AlterResource;
use chronik_core::metadata::describe_config::{self, ConfigEntry};
use chronik_core::metadata::second_engine::{MOVE, SHADOW};
use chronik_core::metadata::{ConfigResource, Image};
use chronik_core::names;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::api::describe_configs::*;
use chronik_proto_kafka::{ErrorCode, Str};
use chronik_replicas::engines::EngineInfo;
use chronik_replicas::metadata::settings;
use std::borrow::Cow;

/// A broker setting that is also reported for topics. A request that sets it for a topic has no effect.
pub(super) const STORAGE_SURVIVES: &str = "chronik.storage.survives";
/// The value for a storage engine that this broker does not have.
const UNKNOWN: &str = "unknown";

/// Kafka's numbers for kinds of resources.
pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
pub(super) const CLIENT_METRICS: i8 = 16;
pub(super) const GROUP: i8 = 32;

/// What a client needs rights on for the configuration of a resource. All but topics and groups belong to the cluster.
pub(super) fn secured(kind: i8, name: &str) -> Resource<'_> {
    match kind {
        TOPIC => Resource::Topic(name),
        GROUP => Resource::Group(name),
        _ => Resource::Cluster,
    }
}

impl Handler for DescribeConfigsRequest {
    fn handle(self, call: Call) -> Reply<DescribeConfigsResponse> {
        Reply::Now(describe(self, &call))
    }
}

fn describe(mut request: DescribeConfigsRequest, call: &Call) -> DescribeConfigsResponse {
    let resources = std::mem::take(&mut request.resources);
    let resources =
        resolve::without_duplicates(resources, |requested| (requested.resource_type, requested.resource_name.clone()));
    let image = call.broker.metadata.image();
    let results = resources.iter().map(|resource| {
        let (entries, error_code, error_message) = match entries(call, &image, resource) {
            Ok(entries) if call.context.connection.is_own_command() => {
                (describe_config::with_real_sources(&image, entries), ErrorCode::NONE, None)
            }
            Ok(entries) => (entries, ErrorCode::NONE, None),
            Err((code, words)) => (Vec::new(), code, Some(words.into())),
        };
        // A missing or empty list of names selects all but private state.
        let names = resource.configuration_keys.as_ref().filter(|names| !names.is_empty());
        let wanted = |entry: &str| names.is_none_or(|names| names.iter().any(|name| **name == *entry));
        let is_listed = |entry: &ConfigEntry| {
            // A console would create the topic again with these, and a new topic cannot have a second engine.
            let is_of_second_engine = [MOVE, SHADOW].contains(&&*entry.name);
            entry.is_listed() && (!is_of_second_engine || call.context.connection.is_own_command())
        };
        let entries = entries.into_iter().filter(|entry| wanted(&entry.name) && (names.is_some() || is_listed(entry)));
        let mut configs: Vec<_> = entries.map(|entry| row(entry, &request)).collect();
        if resource.resource_type == BROKER_LOGGER && error_code == ErrorCode::NONE {
            configs.extend(loggers::describe().into_iter().filter(|row| wanted(&row.name)));
        }
        DescribeConfigsResult {
            error_code: error_code.0,
            error_message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            configs,
        }
    });
    DescribeConfigsResponse { throttle_time_ms: 0, results: results.collect() }
}

fn entries(
    call: &Call,
    image: &Image,
    requested: &DescribeConfigsResource,
) -> Result<Vec<ConfigEntry>, (ErrorCode, String)> {
    let invalid = |words: String| (ErrorCode::INVALID_REQUEST, words);
    let name = &*requested.resource_name;
    call.require_with_message(Operation::DescribeConfigs, secured(requested.resource_type, name))?;
    match requested.resource_type {
        TOPIC => topic_entries(call, image, name),
        BROKER if name.is_empty() => Ok(describe_config::all_brokers_entries(image)),
        BROKER => {
            check_own_id(call, name, " or empty string,")?;
            Ok(describe_config::broker_entries(image, call.broker.node, &own_settings(call, image)))
        }
        BROKER_LOGGER if name.is_empty() => Err(invalid("Broker id must not be empty".into())),
        // Their levels are added to the response by the handler.
        BROKER_LOGGER => check_own_id(call, name, "").map(|()| Vec::new()),
        CLIENT_METRICS => Err(invalid("Configurations of client metrics are not supported by this broker.".into())),
        GROUP if name.is_empty() => Err(invalid("Group name must not be empty".into())),
        GROUP => Ok(describe_config::group_entries(image, name)),
        kind => Err(invalid(format!("Unsupported resource type: {kind}"))),
    }
}

fn topic_entries(call: &Call, image: &Image, name: &str) -> Result<Vec<ConfigEntry>, (ErrorCode, String)> {
    names::check_topic_name(name).map_err(|why| (ErrorCode::INVALID_TOPIC_EXCEPTION, why.to_string()))?;
    let unknown = || (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, format!("This server does not host topic '{name}'."));
    let topic = image.topic(name).ok_or_else(unknown)?;
    let mut entries = describe_config::entries_of_topic(image, name);
    // This cannot be set for a topic, but it matters to users who check the topic's durability.
    let survives = call
        .broker
        .replicas
        .partitions
        .engines()
        .registry
        .stored(&topic.config.storage)
        .map_or(UNKNOWN, EngineInfo::survives);
    let def = broker_config::definition(STORAGE_SURVIVES);
    entries.extend(def.map(|def| ConfigEntry::read_only(def.name, survives.to_owned(), def.documentation)));
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(entries)
}

/// The described values that a resource has not set itself. Of a broker, only those that are not read-only. This broker's
/// configuration file stands for that of another broker.
pub(super) fn inherited(call: &Call, image: &Image, resource: &AlterResource) -> Vec<ConfigEntry> {
    let name = &resource.name;
    let (owner, mut entries) = match (resource.kind, name.parse().map(NodeId)) {
        (TOPIC, _) => (ConfigResource::Topic(name.clone()), describe_config::entries_of_topic(image, name)),
        (GROUP, _) => (ConfigResource::Group(name.clone()), describe_config::group_entries(image, name)),
        (BROKER, Ok(node)) if image.broker(node).is_some() => {
            let mut entries = describe_config::broker_entries(image, node, &own_settings(call, image));
            entries.retain(|entry| !entry.read_only);
            (ConfigResource::Broker(node), entries)
        }
        _ => return Vec::new(),
    };
    let own = image.overrides(&owner);
    entries.retain(|entry| !own.contains_key(&*entry.name));
    entries
}

fn own_settings(call: &Call, image: &Image) -> BrokerSettings {
    let config = &call.broker.config;
    let listens = config
        .listeners()
        .into_iter()
        .map(|listener| format!("{}://{}:{}", listener.name, listener.listen.host, listener.listen.port));
    let registered = image.broker(call.broker.node).map(|broker| broker.listeners.clone()).unwrap_or_default();
    let advertised = registered.iter().map(|to| format!("{}://{}:{}", to.name, to.host, to.port));
    settings::broker_settings(
        config,
        call.broker.replicas.partitions.engines(),
        &listens.collect::<Vec<_>>(),
        &advertised.collect::<Vec<_>>(),
    )
}

fn row(entry: ConfigEntry, request: &DescribeConfigsRequest) -> DescribeConfigsResourceResult {
    let is_sensitive = entry.is_sensitive();
    let text = |name: Cow<'static, str>| match name {
        Cow::Borrowed(name) => Str::from_static(name),
        Cow::Owned(name) => name.into(),
    };
    let synonyms =
        entry.synonyms.into_iter().filter(|_| request.include_synonyms).map(|synonym| DescribeConfigsSynonym {
            name: text(synonym.name),
            value: (!is_sensitive).then(|| synonym.value.into()),
            source: synonym.source as i8,
        });
    DescribeConfigsResourceResult {
        name: text(entry.name),
        value: entry.value.map(Into::into),
        read_only: entry.read_only,
        config_source: entry.source as i8,
        is_sensitive,
        synonyms: synonyms.collect(),
        config_type: entry.kind as i8,
        documentation: request.include_documentation.then(|| Str::from_static(entry.documentation)),
    }
}
