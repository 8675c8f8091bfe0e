//! Lists soft-deleted topics and records, and plans and applies their restore.

use crate::acl;
use crate::failure::Failure;
use crate::plans::{Refusal, Remark};
use crate::text::{counted, date};
use chronik_client::{Client, ClientError, To};
use chronik_core::metadata::undo::{Command, Restore, UNDO};
use chronik_proto_kafka::ErrorCode;
use chronik_wire::operations::reports::{SoftDeleted, Text};
use chronik_wire::operations::{ListKept, Operation, Undo};

pub fn describe(soft_deleted: &SoftDeleted) -> String {
    match soft_deleted.is_topic() {
        true => format!("topic {}, deleted at {}", soft_deleted.topic, date(soft_deleted.since_ms)),
        false => format!("the records that a lower retention has removed from topic {}", soft_deleted.topic),
    }
}

pub fn with_amount(soft_deleted: &SoftDeleted) -> String {
    format!("{} ({})", describe(soft_deleted), counted(soft_deleted.partitions, "partition"))
}

/// Runs an operation on soft-deleted data. Apache Kafka has none.
pub fn operate_on_soft_deleted<O: Operation<Report: Default>>(
    client: &mut Client,
    request: &O,
    doing: &str,
) -> Result<O::Report, ClientError> {
    match client.operate(request, doing) {
        Err(why)
            if why.code() == Some(ErrorCode::UNSUPPORTED_VERSION) && !client.supports_feature(To::Any, UNDO)? =>
        {
            Ok(Default::default())
        }
        outcome => outcome,
    }
}

/// Everything that can be restored, by name, and the newest first. The controller knows of the latest deletions.
pub fn all_soft_deleted(client: &mut Client) -> Result<Vec<SoftDeleted>, ClientError> {
    let mut all = operate_on_soft_deleted(client, &ListKept {}, "listing deleted topics")?;
    all.sort_by(|one, other| one.topic.cmp(&other.topic).then(other.since_ms.cmp(&one.since_ms)));
    Ok(all)
}

/// The entries with this name and id. There is at least one.
pub fn select(client: &mut Client, name: &str, id: Option<&str>) -> Result<Vec<SoftDeleted>, Refusal> {
    let mut soft_deleted = all_soft_deleted(client)?;
    soft_deleted.retain(|soft_deleted| soft_deleted.topic == name && id.is_none_or(|id| id == soft_deleted.id));
    if soft_deleted.is_empty() {
        let with_id = id.map(|id| format!(" with the id {id}")).unwrap_or_default();
        let hidden = if acl::may_hide(client) { ", or this user may not describe it" } else { "" };
        return Err(Failure::failed(format!(
            "there is no soft-deleted data of topic {name}{with_id}{hidden}. `chronik topic list --deleted` shows what can be restored"
        )).into());
    }
    Ok(soft_deleted)
}

pub fn send(client: &mut Client, name: &str, command: Command, dry_run: bool, doing: &str) -> Result<(), ClientError> {
    client.operate(&Undo { commands: vec![(name.to_owned(), Text(command))], dry_run }, doing)
}

/// A restore that is not sent yet.
pub struct Plan {
    pub soft_deleted: SoftDeleted,
    /// The number of earlier entries with its name.
    pub earlier: usize,
    how: Restore,
    /// The topic follows the source of its mirror, so only its retention returns.
    pub is_copy: bool,
    pub remarks: Vec<Remark>,
}

/// Without an id, it takes the newest entry of the name.
pub fn plan(client: &mut Client, name: &str, id: Option<&str>, how: Restore) -> Result<Plan, Refusal> {
    let mut all = select(client, name, id)?;
    if how.replaces && all.iter().any(SoftDeleted::is_topic) {
        all.retain(SoftDeleted::is_topic);
    }
    let soft_deleted = all.remove(0);
    let mirrored =
        if soft_deleted.is_topic() { None } else { crate::mirror_locks::among(client, &[name.to_owned()]).pop() };
    let is_copy = mirrored.as_ref().is_some_and(|topic| topic.mirror.state.is_before_switch());
    let mut remarks = Vec::new();
    if is_copy {
        remarks.push(Remark::Note(format!(
            "Topic {name} is a mirror: records that its source has removed are erased here, and the copier sets the source's \
             retention again. Restore the records at the source. When it has them, `chronik topic delete {name}` here lets \
             `chronik mirror run` copy them again."
        )));
    } else if mirrored.is_some() {
        let text = "Records that were removed while the topic followed its source can only be restored there.";
        remarks.push(Remark::Note(text.into()));
    }
    Ok(Plan { soft_deleted, earlier: all.len(), how, is_copy, remarks })
}

/// A topic after its restore.
pub struct Restored {
    pub replicas: usize,
    pub offline: usize,
    pub remarks: Vec<Remark>,
}

impl Restored {
    /// Says how many partitions have no leader, if any.
    pub fn without_leader(&self) -> Option<String> {
        let offline = self.offline;
        (offline > 0).then(|| format!("{offline} partitions have no leader until a node with their records returns"))
    }
}

impl Plan {
    /// What is restored, like "topic orders, deleted at … (3 partitions)".
    pub fn what(&self) -> String {
        if self.is_copy {
            format!("only the former retention of topic {}", self.soft_deleted.topic)
        } else {
            with_amount(&self.soft_deleted)
        }
    }

    pub fn apply(&self, client: &mut Client, dry_run: bool) -> Result<(), ClientError> {
        let SoftDeleted { topic, key, .. } = &self.soft_deleted;
        let command = if self.soft_deleted.is_topic() {
            Command::Restore(key.0, self.how)
        } else {
            Command::RestoreRecords(key.0)
        };
        send(client, topic, command, dry_run, &format!("restoring topic {topic}"))
    }

    /// Waits until the client's broker knows the topic, so that scripts can use it immediately.
    pub fn wait(&self, client: &mut Client) -> Result<Restored, ClientError> {
        let SoftDeleted { topic, key, .. } = &self.soft_deleted;
        let described = client.retry(|client| match client.describe_topic(topic, false)? {
            described if described.topic_id.0 == key.0.0 => Ok(described),
            _ => Err(ClientError::not_yet("waiting for the restored topic")),
        })?;
        let has_only_records = !self.soft_deleted.is_topic() && !self.is_copy;
        Ok(Restored {
            replicas: described.partitions.iter().map(|partition| partition.replica_nodes.len()).min().unwrap_or(0),
            offline: described.partitions.iter().filter(|partition| partition.leader_id < 0).count(),
            remarks: if has_only_records { crate::group::losses::check_restored(client, topic) } else { Vec::new() },
        })
    }
}
