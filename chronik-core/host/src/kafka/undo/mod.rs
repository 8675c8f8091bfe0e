//! The requests that list, restore and erase what is kept for undo ([`chronik_core::metadata::undo`]). Kafka has no API for
//! them, so they are part of DescribeConfigs and IncrementalAlterConfigs, under the name [`UNDO`].
//!
//! [`task`] erases what has expired or uses room that is needed.

pub mod task;

use super::broker::Broker;
use super::handler::Call;
use super::handlers::alter_configs::Outcome;
use super::resolve;
use crate::audit::{self, AuditEvent, Kind};
use crate::error_codes::{CodeAndMessage, KafkaError, code_and_message, with_message};
use chronik_core::ids::LogId;
use chronik_core::metadata::apply::RESOURCE_TOPIC;
use chronik_core::metadata::controller::{self, AlterResource, ConfigChange};
use chronik_core::metadata::describe_config::ConfigEntry;
use chronik_core::metadata::undo::{Command, NotACommand, Restorable, UNDO};
use chronik_core::metadata::{ConfigResource, Image};
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::incremental_alter_configs::AlterConfigsResource;
use serde_json::json;
use std::convert::Infallible;

const TOPIC: i8 = RESOURCE_TOPIC as i8;
/// Kafka's number for the operation that sets a value.
const SET: i8 = 0;

/// Whether this is a deleted topic of a single broker that has no logs. The metadata keeps it until there is room to erase it.
fn is_gone(broker: &Broker, kept: &Restorable<'_>) -> bool {
    let mut logs = (0..).zip(&kept.topic.partitions).map(|(partition, _)| LogId { topic: kept.topic.id, partition });
    kept.is_topic() && logs.all(|log| broker.partitions.kept.is_missing(log))
}

/// What can be restored of the topics that the client may describe, with one entry for each.
pub fn list(call: &Call, image: &Image) -> Vec<ConfigEntry> {
    let shown = image.restorable().filter(|kept| call.shows(Operation::Describe, Resource::Topic(&kept.topic.name)));
    let entries = shown.filter(|kept| !is_gone(&call.broker, kept)).map(|kept| {
        let value = json!({
            "topic": &*kept.topic.name,
            "id": resolve::uuid(kept.topic.id).to_string(),
            "kept": if kept.is_topic() { "topic" } else { "records" },
            "partitions": kept.topic.partitions.len(),
            "since_ms": kept.since.0,
            "until_ms": kept.until().0,
            "key": kept.topic.id.to_string(),
        });
        let documentation = "A deleted topic, or records that a lower retention has removed, as JSON.";
        ConfigEntry::read_only(UNDO, value.to_string(), documentation)
    });
    entries.collect()
}

/// Whether this part of a request is for [`carry_out`].
pub fn is_command(resource: &AlterConfigsResource) -> bool {
    resource.resource_type == TOPIC && resource.configs.iter().any(|config| *config.name == *UNDO)
}

/// Carries out the commands that the client has the rights for.
pub async fn carry_out(call: &Call, requested: Vec<AlterConfigsResource>, validate_only: bool) -> Vec<Outcome> {
    let outcome = |name: String, result: CodeAndMessage| (AlterResource { kind: TOPIC, name }, result);
    let (image, mut commands, mut outcomes) = (call.broker.metadata.image(), Vec::new(), Vec::new());
    for resource in requested {
        let name = resource.resource_name.to_string();
        match parse(&resource) {
            Err(why) => outcomes.push(outcome(name, with_message(ErrorCode::INVALID_REQUEST, why.to_string()))),
            Ok(command) if !is_allowed(call, &name, &command) => {
                outcomes.push(outcome(name, (ErrorCode::TOPIC_AUTHORIZATION_FAILED.0, None)))
            }
            Ok(Command::Restore(id, _))
                if image.restorable().any(|it| it.topic.id == id && is_gone(&call.broker, &it)) =>
            {
                let why = format!("topic {name} cannot be restored: its logs were deleted. Create it again");
                outcomes.push(outcome(name, with_message(ErrorCode::UNKNOWN_TOPIC_ID, why)))
            }
            Ok(command) => commands.push((name, command)),
        }
    }
    if commands.is_empty() {
        return outcomes;
    }
    let (asked, now) = (commands.clone(), call.broker.runtime.wall());
    let decided = call.broker.metadata.propose_infallible::<_, Infallible>(move |image| {
        let decision = controller::undo(image, &asked, now);
        if validate_only { decision.without_records() } else { decision }
    });
    match decided.await {
        Err(why) => outcomes.extend(commands.into_iter().map(|(name, _)| outcome(name, why.code_and_message()))),
        Ok(results) => {
            for ((name, command), result) in commands.into_iter().zip(results) {
                if result.is_ok() && !validate_only {
                    record(call, &name, &command);
                }
                outcomes.push(outcome(name, code_and_message(&result)));
            }
        }
    }
    outcomes
}

fn parse(resource: &AlterConfigsResource) -> Result<Command, NotACommand> {
    match &resource.configs[..] {
        [config] if config.config_operation == SET => config.value.as_deref().ok_or(NotACommand)?.parse(),
        _ => Err(NotACommand),
    }
}

/// A restore needs the right to create the topic, or to change its retention. Erasing needs the right to delete it.
fn is_allowed(call: &Call, name: &str, command: &Command) -> bool {
    let may = |operation| call.suffices(operation, Resource::Cluster) || call.allows(operation, Resource::Topic(name));
    match command {
        Command::Restore(_, how) => may(Operation::Create) && (!how.replaces || may(Operation::Delete)),
        Command::RestoreRecords(_) => call.allows(Operation::AlterConfigs, Resource::Topic(name)),
        Command::Erase(_) | Command::EraseRecords(_) => may(Operation::Delete),
        Command::Hide(..) => call.allows(Operation::ClusterAction, Resource::Cluster),
    }
}

/// Records a command in the audit log. Hiding is part of retention, and not recorded.
fn record(call: &Call, name: &str, command: &Command) {
    if !matches!(command, Command::Hide(..)) && call.broker.audit.wants(Kind::Other, audit::Outcome::Allowed) {
        let resource = ConfigResource::Topic(name.to_owned());
        let change = ConfigChange { resource, name: UNDO.into(), before: None, after: Some(command.to_string()) };
        call.broker.audit.record(AuditEvent::config_change(&call.context, change));
    }
}
