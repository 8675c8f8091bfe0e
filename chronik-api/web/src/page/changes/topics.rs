//! Creates, extends, deletes and restores topics.

use super::{Change, Done, Error, Work, configs};
use chronik_admin::amounts::amount_of_topic;
use chronik_admin::plans::Remark;
use chronik_admin::topic::create::NewTopic;
use chronik_admin::topic::{change, create, delete, undo};
use chronik_client::{Client, ClientError};
use chronik_core::metadata::undo::Restore;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::api::delete_topics::DeleteTopicState;
use chronik_proto_kafka::{ErrorCode, Uuid};
use serde::Deserialize;
use serde_json::{Value, json};

/// A change that is stored has succeeded, even if the wait for its effect fails.
pub(super) fn not_yet_visible<T>(waited: Result<T, ClientError>) -> Option<String> {
    waited.err().map(|why| format!("The change is stored, but this node does not show it yet: {why}"))
}

/// The id of the topic that has this name. It must be the one that the user has seen.
fn same_topic(client: &mut Client, name: &str, seen: &str) -> Result<Uuid, Error> {
    let id = client.describe_topic(name, false)?.topic_id;
    if id.to_string() != seen {
        return Err(Error::Failed(format!(
            "Nothing was changed: topic {name} was deleted and created again since the preview. Check the new topic first."
        )));
    }
    Ok(id)
}

/// For how long a topic can be restored after its deletion. `None` if the person may not read its configuration.
fn undo_ms(work: &Work, name: &str) -> Option<i64> {
    let resource = Resource::Topic(name);
    if work
        .person
        .as_ref()
        .is_some_and(|person| !person.allows(&work.broker.security, Operation::DescribeConfigs, resource))
    {
        return None;
    }
    let image = work.broker.metadata.image();
    let topic = image.topic(name)?;
    let is_restorable = !topic.internal && !topic.is_being_restored();
    Some(if is_restorable { topic.config.undo_ms } else { 0 })
}

/// Without a number, the broker's default applies.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CreateTopic {
    topic: String,
    partitions: Option<i32>,
    replicas: Option<i16>,
    /// Each is `NAME=VALUE`, with a unit or without.
    #[serde(default)]
    configs: Vec<String>,
}

impl Change for CreateTopic {
    fn resource(&self) -> (&'static str, String) {
        Resource::Topic(&self.topic).type_and_name()
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error> {
        let new = NewTopic {
            partitions: self.partitions.unwrap_or(-1),
            replication_factor: self.replicas.unwrap_or(-1),
            configs: configs::parse(&self.configs)?,
            if_not_exists: false,
        };
        new.check().map_err(Error::Invalid)?;
        let client = work.client()?;
        create::apply(client, &self.topic, &new).map_err(|why| match why.into() {
            Error::Denied(why) => Error::Denied(format!("This needs the right Create on topic {}: {why}", self.topic)),
            other => other,
        })?;
        let warning = match create::wait_for_leaders(client, &self.topic) {
            Ok(None) => Some("You lack the right Describe on it, so it is not shown.".to_owned()),
            waited => not_yet_visible(waited),
        };
        Ok(Done::new(format!("Topic {} was created.", self.topic)).with_warnings(warning))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AddPartitions {
    topic: String,
    total: i32,
}

impl Change for AddPartitions {
    fn resource(&self) -> (&'static str, String) {
        Resource::Topic(&self.topic).type_and_name()
    }

    fn target(&self) -> String {
        format!("{}: {} partitions", self.topic, self.total)
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error> {
        let Self { topic, total } = self;
        let client = work.client()?;
        change::apply_partitions(client, topic, *total, false)?;
        let waited = change::wait_for_partitions(client, topic, *total);
        Ok(Done::new(format!("Topic {topic} has {total} partitions.")).with_warnings(not_yet_visible(waited)))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DeleteTopic {
    topic: String,
    /// From the preview.
    #[serde(default)]
    id: String,
}

impl Change for DeleteTopic {
    fn resource(&self) -> (&'static str, String) {
        Resource::Topic(&self.topic).type_and_name()
    }

    fn target(&self) -> String {
        format!("{} with the id {}", self.topic, self.id)
    }

    fn preview(&self, work: &mut Work) -> Result<Value, Error> {
        let is_audit_log = work.broker.config.audit.topic.as_ref() == Some(&self.topic);
        let (client, name) = (work.client()?, &self.topic);
        let id = client.describe_topic(name, false)?.topic_id;
        let amount = amount_of_topic(client, name)?;
        let plan = delete::plan(client, name, true);
        // If the person may not read the guards, the deletion reports them.
        if let Ok(Some(why)) = plan.refusal {
            return Err(Error::Failed(format!("deleting topic {name} would be refused: {why}")));
        }
        let mut warnings: Vec<String> = plan.remarks.into_iter().map(Remark::into_text).collect();
        warnings.extend(delete::remaining_locks(client, name));
        if is_audit_log {
            warnings.push("This topic is the audit log (audit.topic). Its events of who did what are deleted.".into());
        }
        Ok(json!({ "id": id.to_string(), "amount": amount, "undo_ms": undo_ms(work, name), "warnings": warnings }))
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error> {
        let name = &self.topic;
        work.check_typed(name)?;
        if self.id.is_empty() {
            return Err(Error::Invalid("A deletion needs the id of the topic, which its preview has.".into()));
        }
        let client = work.client()?;
        let topic_id = same_topic(client, name, &self.id)?;
        let results = delete::apply(client, vec![DeleteTopicState { name: None, topic_id }])?;
        results.iter().try_for_each(|result| delete::outcome(result, name))?;
        delete::wait_until_gone(client, &results);
        Ok(Done::new(format!("Topic {name} was deleted.")))
    }
}

/// Restores a deleted topic, or the records that a lower retention has removed.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RestoreTopic {
    topic: String,
    /// That of the entry in the list of deleted topics.
    id: String,
    /// The id of the topic that has the name now, from the preview. That topic is deleted.
    replaces: Option<String>,
}

impl RestoreTopic {
    fn plan(&self, client: &mut Client, replaces: bool) -> Result<undo::Plan, Error> {
        Ok(undo::plan(client, &self.topic, Some(&self.id), Restore { replaces, allows_loss: false })?)
    }
}

impl Change for RestoreTopic {
    fn resource(&self) -> (&'static str, String) {
        Resource::Topic(&self.topic).type_and_name()
    }

    fn target(&self) -> String {
        let replaced = self.replaces.as_ref().map(|id| format!(", in place of {id}")).unwrap_or_default();
        format!("{} with the id {}{replaced}", self.topic, self.id)
    }

    fn preview(&self, work: &mut Work) -> Result<Value, Error> {
        let client = work.client()?;
        let other = match client.describe_topic(&self.topic, false) {
            Ok(present) => Some(present.topic_id.to_string()).filter(|id| *id != self.id),
            Err(why) if why.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => None,
            Err(why) => return Err(why.into()),
        };
        let plan = self.plan(client, other.is_some())?;
        let replaces = other.filter(|_| plan.soft_deleted.is_topic());
        plan.apply(client, true)?;
        let mut warnings: Vec<String> = plan.remarks.into_iter().map(Remark::into_text).collect();
        if replaces.is_some() {
            let amount = amount_of_topic(client, &self.topic)?;
            warnings.push(format!("Another topic has this name now. It is deleted, with {amount}."));
            warnings.extend(delete::plan(client, &self.topic, false).remarks.into_iter().map(Remark::into_text));
        }
        Ok(json!({ "replaces": replaces, "warnings": warnings }))
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error> {
        if let Some(id) = &self.replaces {
            work.check_typed(&self.topic)?;
            same_topic(work.client()?, &self.topic, id)?;
        }
        let client = work.client()?;
        let plan = self.plan(client, self.replaces.is_some())?;
        plan.apply(client, false)?;
        let done = Done::new(format!("Restored {}.", plan.what()));
        Ok(match plan.wait(client) {
            Ok(restored) => done
                .with_warnings(restored.without_leader())
                .with_warnings(restored.remarks.into_iter().map(Remark::into_text)),
            failed => done.with_warnings(not_yet_visible(failed)),
        })
    }
}
