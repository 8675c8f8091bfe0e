//! Plans the restore of a deleted topic or of deleted records.

use crate::acl;
use crate::failure::Failure;
use crate::plans::{Refusal, Remark};
use crate::text::{counted, date};
use chronik_client::{Client, ClientError, To};
use chronik_core::metadata::undo::{Command, Restore, UNDO};
use chronik_proto_kafka::ErrorCode;
use chronik_wire::operations::reports::{Kept, Text};
use chronik_wire::operations::{ListKept, Operation, Undo};

pub fn describe(kept: &Kept) -> String {
    match kept.is_topic() {
        true => format!("topic {}, deleted at {}", kept.topic, date(kept.since_ms)),
        false => format!("the records that a lower retention has removed from topic {}", kept.topic),
    }
}

pub fn with_amount(kept: &Kept) -> String {
    format!("{} ({})", describe(kept), counted(kept.partitions, "partition"))
}

/// Runs an operation on soft-deleted data. Apache Kafka has none.
pub fn on_kept<O: Operation<Report: Default>>(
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
pub fn all_kept(client: &mut Client) -> Result<Vec<Kept>, ClientError> {
    let mut all = on_kept(client, &ListKept {}, "listing deleted topics")?;
    all.sort_by(|one, other| one.topic.cmp(&other.topic).then(other.since_ms.cmp(&one.since_ms)));
    Ok(all)
}

/// The entries with this name and id. There is at least one.
pub fn select(client: &mut Client, name: &str, id: Option<&str>) -> Result<Vec<Kept>, Refusal> {
    let mut kept = all_kept(client)?;
    kept.retain(|kept| kept.topic == name && id.is_none_or(|id| id == kept.id));
    if kept.is_empty() {
        let with_id = id.map(|id| format!(" with the id {id}")).unwrap_or_default();
        let hidden = if acl::may_hide(client) { ", or this user may not describe it" } else { "" };
        return Err(Failure::failed(format!(
            "there is no soft-deleted data of topic {name}{with_id}{hidden}. `chronik topic list --deleted` shows what can be restored"
        )).into());
    }
    Ok(kept)
}

pub fn send(client: &mut Client, name: &str, command: Command, dry_run: bool, doing: &str) -> Result<(), ClientError> {
    client.operate(&Undo { commands: vec![(name.to_owned(), Text(command))], dry_run }, doing)
}

/// A restore that is not sent yet.
pub struct Plan {
    pub kept: Kept,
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
    if how.replaces && all.iter().any(Kept::is_topic) {
        all.retain(Kept::is_topic);
    }
    let kept = all.remove(0);
    let mirrored = if kept.is_topic() { None } else { crate::mirror_locks::among(client, &[name.to_owned()]).pop() };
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
    Ok(Plan { kept, earlier: all.len(), how, is_copy, remarks })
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
            format!("only the former retention of topic {}", self.kept.topic)
        } else {
            with_amount(&self.kept)
        }
    }

    pub fn apply(&self, client: &mut Client, dry_run: bool) -> Result<(), ClientError> {
        let Kept { topic, key, .. } = &self.kept;
        let command =
            if self.kept.is_topic() { Command::Restore(key.0, self.how) } else { Command::RestoreRecords(key.0) };
        send(client, topic, command, dry_run, &format!("restoring topic {topic}"))
    }

    /// Waits until the client's broker knows the topic, so that scripts can use it immediately.
    pub fn wait(&self, client: &mut Client) -> Result<Restored, ClientError> {
        let Kept { topic, key, .. } = &self.kept;
        let described = client.retry(|client| match client.describe_topic(topic, false)? {
            described if described.topic_id.0 == key.0.0 => Ok(described),
            _ => Err(ClientError::not_yet("waiting for the restored topic")),
        })?;
        let has_only_records = !self.kept.is_topic() && !self.is_copy;
        Ok(Restored {
            replicas: described.partitions.iter().map(|partition| partition.replica_nodes.len()).min().unwrap_or(0),
            offline: described.partitions.iter().filter(|partition| partition.leader_id < 0).count(),
            remarks: if has_only_records { crate::group::losses::check_restored(client, topic) } else { Vec::new() },
        })
    }
}
