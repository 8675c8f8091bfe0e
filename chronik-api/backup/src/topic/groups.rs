//! The offsets that groups have in a topic of a backup. They are read as the coordinators would load them.

use crate::BackupError;
use crate::reading::Backup;
use chronik_admin::failure::note;
use chronik_admin::hints::explained;
use chronik_admin::topic::patterns::matches;
use chronik_client::offsets::{Committer, Offsets};
use chronik_client::{Client, ClientError, Role, groups};
use chronik_config::Config;
use chronik_core::coordinator::snapshot;
use chronik_core::metadata::Topic;
use chronik_core::names::{CONSUMER_OFFSETS, SHARE_GROUP_STATE};
use chronik_core::share::state::NOT_STARTED;
use chronik_core::{group, share};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::offset_commit::OffsetCommitRequestPartition;
use chronik_wire::printable;
use std::collections::BTreeMap;

/// A group with its offsets in the topic.
pub struct Group {
    pub name: String,
    kind: Offsets,
    offsets: Vec<OffsetCommitRequestPartition>,
}

/// The groups with offsets in this topic whose names match one of the patterns. A plain name must match.
pub fn chosen(backup: &Backup, topic: &Topic, patterns: &[String]) -> Result<Vec<Group>, BackupError> {
    if patterns.is_empty() {
        return Ok(Vec::new());
    }
    let mut found: BTreeMap<String, Group> = BTreeMap::new();
    let mut add = |name: &str, kind, partition_index, committed_offset, metadata: &str| {
        if patterns.iter().any(|pattern| matches(pattern, name)) {
            let new = || Group { name: name.to_owned(), kind, offsets: Vec::new() };
            // The topic has other leader epochs in this cluster.
            found.entry(name.to_owned()).or_insert_with(new).offsets.push(OffsetCommitRequestPartition {
                partition_index,
                committed_offset,
                committed_leader_epoch: -1,
                committed_metadata: Some(metadata.into()),
            });
        }
    };
    let settings = chronik_cluster::groups::settings(&Config::default(), snapshot::Settings::default());
    for log in backup.logs_of(CONSUMER_OFFSETS) {
        let coordinator = backup.replayed(log, group::Coordinator::<()>::new(settings.clone()))?;
        for (name, group) in coordinator.groups() {
            for partition in (0..).take(topic.partitions.len()) {
                if let Some(committed) = group.offsets.get_of(&topic.name, topic.id, partition) {
                    add(name, Offsets::Committed, partition, committed.offset, &committed.metadata);
                }
            }
        }
    }
    for log in backup.logs_of(SHARE_GROUP_STATE) {
        let coordinator = backup.replayed(log, share::coordinator::Coordinator::<()>::new(settings.snapshot))?;
        for (share, start) in coordinator.starts() {
            if share.log.topic == topic.id && start != NOT_STARTED {
                add(&share.group, Offsets::Start, share.log.partition, start, "");
            }
        }
    }
    for pattern in patterns.iter().filter(|pattern| !found.keys().any(|name| matches(pattern, name))) {
        let lack = format!("the backup has no group {} with offsets in topic {}", printable(pattern), topic.name);
        if !pattern.contains(['*', '?']) {
            return Err(BackupError::Refused(format!("{lack}: check --group, or leave it out")));
        }
        note(&format!("Note: {lack}."));
    }
    Ok(found.into_values().collect())
}

impl Group {
    fn refusal(&self, why: &str) -> BackupError {
        BackupError::Refused(format!(
            "group {} cannot get its offsets: {why}\n  Stop its consumers, or name only other groups with --group.",
            printable(&self.name)
        ))
    }

    /// Saves the operator a restore that fails at its end. Only the coordinator's check in [`Group::set`] is safe.
    pub(crate) fn check_is_empty(&self, client: &mut Client) -> Result<(), BackupError> {
        match client.retry_anywhere(|client| groups::find(client, &self.name)) {
            Ok(group) if Offsets::of(group.kind) != self.kind => Err(BackupError::Refused(format!(
                "group {} cannot get its offsets: it is a {} group here, and a {} group in the backup\n  Delete it with \
                 `chronik group delete`, or name only other groups with --group.",
                printable(&self.name),
                if group.kind == "classic" { "consumer" } else { group.kind },
                if self.kind == Offsets::Start { "share" } else { "consumer" }
            ))),
            Ok(group) if !group.members.is_empty() => Err(self.refusal("it has members")),
            Err(why) if why.code() != Some(ErrorCode::GROUP_ID_NOT_FOUND) => Err(why.into()),
            _ => Ok(()),
        }
    }

    /// Sets the offsets in the topic with this name. The coordinator refuses that if the group has members.
    pub fn set(&self, client: &mut Client, topic: &str) -> Result<(), BackupError> {
        let group = &*self.name;
        let set = client.retry_anywhere(|client| match self.kind {
            Offsets::Start => {
                let starts = self.offsets.iter().map(|it| (topic, it.partition_index, it.committed_offset));
                Offsets::Start.set(client, group, starts)
            }
            Offsets::Committed => {
                let offsets = Vec::from_iter(self.offsets.iter().map(|it| (topic, it.clone())));
                let committer = Committer { group, member_id: "", generation: -1 };
                client.retry_with(Role::Group(group), |client, to| committer.send(client, to, &offsets))
            }
        });
        set.map_err(|why: ClientError| if why.is_transient() { why.into() } else { self.refusal(&explained(&why)) })
    }
}
