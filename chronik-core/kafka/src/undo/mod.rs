//! The operations that list, restore and erase soft-deleted data ([`chronik_core::metadata::undo`]).
//!
//! [`task`] erases what has expired or uses space that is needed. [`retention`] stores the retention of this node's
//! file.

pub mod retention;
pub mod task;

use crate::audited::config_change_event;
use crate::broker::Broker;
use crate::broker::BrokerReplicas;
use crate::handler::Call;
use crate::operations::Outcome;
use crate::resolve;
use chronik_core::ids::LogId;
use chronik_core::metadata::controller::{self, ConfigChange, UndoError};
use chronik_core::metadata::undo::{Command, Restorable, UNDO};
use chronik_core::metadata::{ConfigResource, Image};
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::ErrorCode;
use chronik_replicas::error_codes::{KafkaError, with_message};
use chronik_runtime::audit::{self, Kind};
use chronik_wire::operations::reports::{SoftDeleted, Text};
use chronik_wire::operations::{ListKept, Undo};
use std::convert::Infallible;

/// Whether this is a deleted topic of a single broker that has no logs. The metadata keeps it until there is space to
/// erase it.
fn is_gone(replicas: &BrokerReplicas, soft_deleted: &Restorable<'_>) -> bool {
    let mut logs = (0..)
        .zip(&soft_deleted.topic.partitions)
        .map(|(partition, _)| LogId { topic: soft_deleted.topic.id, partition });
    soft_deleted.is_topic() && logs.all(|log| replicas.partitions.soft_deleted.is_missing(log))
}

/// Refuses a restore on a single broker that lacks logs of the topic. In a cluster, the controller knows of such logs.
fn check_logs(broker: &Broker, name: &str, command: &Command) -> Result<(), UndoError> {
    let Command::Restore(id, how) = command else { return Ok(()) };
    if how.allows_loss || broker.cluster.is_some() {
        return Ok(());
    }
    let image = broker.metadata.image();
    let Some(topic) = image.soft_deleted_topic(*id).filter(|topic| *topic.name == *name) else { return Ok(()) };
    let logs = (0..).zip(&topic.partitions).map(|(partition, _)| LogId { topic: *id, partition });
    let lacking = logs.filter(|log| broker.replicas.partitions.lacks_soft_deleted_log(*log));
    let names = Vec::from_iter(lacking.map(|log| format!("{name}-{}", log.partition)));
    if names.is_empty() { Ok(()) } else { Err(UndoError::without_logs(&names)) }
}

pub(super) async fn list_kept(call: Call, _: ListKept) -> Outcome<Vec<SoftDeleted>> {
    Ok(list_visible(&call, &call.broker.metadata.image()))
}

pub(super) fn list_visible(call: &Call, image: &Image) -> Vec<SoftDeleted> {
    let mut all = restorable(&call.broker, image);
    all.retain(|it| call.shows(Operation::Describe, Resource::Topic(&it.topic)));
    all
}

/// What can be restored of all topics.
pub fn restorable(broker: &Broker, image: &Image) -> Vec<SoftDeleted> {
    let all = image.restorable().filter(|kept| !is_gone(&broker.replicas, kept)).map(|kept| SoftDeleted {
        topic: kept.topic.name.to_string(),
        id: resolve::uuid(kept.topic.id).to_string(),
        key: Text(kept.topic.id),
        kept: if kept.is_topic() { "topic" } else { "records" }.into(),
        partitions: kept.topic.partitions.len(),
        since_ms: kept.since.0,
        until_ms: kept.until().0,
    });
    all.collect()
}

pub(super) async fn run(call: Call, Undo { commands, dry_run }: Undo) -> Outcome<()> {
    let commands: Vec<_> = commands.into_iter().map(|(name, Text(command))| (name, command)).collect();
    let is_lost = |id| {
        call.broker.metadata.image().restorable().any(|it| it.topic.id == id && is_gone(&call.broker.replicas, &it))
    };
    if let Some((name, _)) = commands.iter().find(|(_, it)| matches!(it, Command::Restore(id, _) if is_lost(*id))) {
        let why = format!("topic {name} cannot be restored: its logs were deleted. Create it again");
        return Err(with_message(ErrorCode::UNKNOWN_TOPIC_ID, why));
    }
    for (name, command) in &commands {
        check_logs(&call.broker, name, command).map_err(|why| why.code_and_message())?;
    }
    let (asked, now) = (commands.clone(), call.broker.runtime.wall());
    let decided = call.broker.metadata.propose_infallible::<_, Infallible>(move |image| {
        let decision = controller::undo(image, &asked, now);
        if dry_run { decision.without_records() } else { decision }
    });
    let results = decided.await.map_err(|why| why.code_and_message())?;
    let done = commands.iter().zip(&results).filter(|(_, result)| result.is_ok() && !dry_run);
    done.for_each(|((name, command), _)| record(&call, name, command));
    results.into_iter().try_for_each(|result| result.map_err(|why| why.code_and_message()))
}

/// Records a command in the audit log. Those that nodes send by themselves are not recorded.
fn record(call: &Call, name: &str, command: &Command) {
    if !matches!(command, Command::Hide(..) | Command::StoreOutcomes(..))
        && call.broker.security.audit.wants(Kind::Other, audit::Outcome::Allowed)
    {
        let resource = ConfigResource::Topic(name.to_owned());
        let change = ConfigChange { resource, name: UNDO.into(), before: None, after: Some(command.to_string()) };
        call.broker.security.audit.record(config_change_event(&call.context, change));
    }
}
