//! Values that DescribeConfigs has reported, and that a client sends back unchanged.
//!
//! Consoles send a whole description back to change one value, or to create a topic again. Some described values cannot be stored
//! for their resource: a broker shows values that only all brokers together can have, and the configuration file allows smaller
//! segments than a request does. Such a value is left out of the request, and stays in effect. Any other value is refused as usual.
//!
//! The default of `min.insync.replicas` follows the number of replicas, and a stored value does not. So it is left out, too, if the
//! request has the topic's whole description.
//!
//! chronik's own commands send only what their user has typed, so they get the refusal.

use super::describe_configs::{self, STORAGE_SURVIVES, TOPIC, secured};
use crate::handler::Call;
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{self, AlterOp, AlterResource, ResourceAlteration, SuperUsers};
use chronik_core::metadata::describe_config::{self, ConfigEntry};
use chronik_core::metadata::topic_config::{self, MIN_INSYNC_REPLICAS};
use chronik_core::security::Operation;
use chronik_proto_kafka::api::create_topics::CreatableTopic;
use std::collections::{BTreeMap, BTreeSet};

fn find<'a>(described: &'a [ConfigEntry], name: &str, value: &str) -> Option<&'a ConfigEntry> {
    described.iter().find(|entry| entry.name == name && entry.value.as_deref() == Some(value))
}

/// Removes the described values that a new topic cannot store.
pub(super) fn clean_new_topics(call: &Call, topics: &mut [CreatableTopic]) {
    if call.context.connection.is_own_command() {
        return;
    }
    let mut unstorable = describe_config::topic_entries(&call.broker.metadata.image(), &BTreeMap::new(), 1);
    unstorable.retain(|entry| {
        entry.value.as_deref().is_some_and(|value| topic_config::check_one(&entry.name, value).is_err())
    });
    for topic in topics {
        topic.configs.retain(|config| {
            let value = config.value.as_deref();
            config.name != STORAGE_SURVIVES
                && value.is_none_or(|value| find(&unstorable, &config.name, value).is_none())
        });
    }
}

/// Removes the described values that their resources cannot store. `value_of` returns the value that a change sets.
pub(super) fn clean_alterations<T>(
    call: &Call,
    alterations: &mut [ResourceAlteration<T>],
    value_of: impl Fn(&T) -> Option<&str>,
) {
    if call.context.connection.is_own_command() {
        return;
    }
    let image = call.broker.metadata.image();
    // A request that repeats a resource is refused, so it needs no further work.
    let mut seen = BTreeSet::new();
    for ResourceAlteration { resource, configs } in alterations {
        let is_allowed = call.shows(Operation::AlterConfigs, secured(resource.kind, &resource.name));
        if !is_allowed || !seen.insert(resource.clone()) {
            continue;
        }
        if resource.kind == TOPIC {
            configs.retain(|(name, _)| name != STORAGE_SURVIVES);
        }
        let inherited = describe_configs::inherited(call, &image, resource);
        if resource.kind == TOPIC && !image.configures_min_in_sync(&BTreeMap::new()) && names_all(configs, &inherited) {
            configs.retain(|(name, change)| {
                name != MIN_INSYNC_REPLICAS
                    || value_of(change).is_none_or(|value| find(&inherited, name, value).is_none())
            });
        }
        let mut unchanged = BTreeMap::new();
        for (name, change) in configs.iter() {
            if let Some(value) = value_of(change).filter(|value| find(&inherited, name, value).is_some()) {
                unchanged.insert(name.clone(), value.to_owned());
            }
        }
        if unchanged.is_empty() || is_accepted(&image, resource, unchanged.iter()) {
            continue;
        }
        unchanged.retain(|name, value| !is_accepted(&image, resource, [(name, &*value)].into_iter()));
        configs.retain(|(name, change)| unchanged.get(name).is_none_or(|value| value_of(change) != Some(value)));
    }
}

/// Whether the changes name each of the described configurations that a client is shown and can alter.
fn names_all<T>(changes: &[(String, T)], described: &[ConfigEntry]) -> bool {
    let mut alterable = described.iter().filter(|entry| entry.is_listed() && !entry.read_only);
    alterable.all(|entry| changes.iter().any(|(name, _)| *name == entry.name))
}

/// Whether the controller would store these values.
fn is_accepted<'a>(
    image: &Image,
    resource: &AlterResource,
    values: impl Iterator<Item = (&'a String, &'a String)>,
) -> bool {
    let configs = values.map(|(name, value)| (name.clone(), AlterOp::Set(Some(value.clone())))).collect();
    let alteration = ResourceAlteration { resource: resource.clone(), configs };
    let reply = controller::alter_configs(image, &[alteration], SuperUsers::Any).reply;
    reply.iter().all(|(_, outcome)| outcome.is_ok())
}
