//! Reads and sets the offsets of groups.

use super::{Client, ClientError, Role, To, check, shares};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use chronik_proto_kafka::api::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponsePartition,
};
use std::collections::BTreeMap;
use std::time::Duration;

/// The last version of both requests with topic names instead of ids.
pub const BY_NAME: i16 = 9;

/// How far a group has come in a partition.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// The committed offset, or the start offset of a share group.
    pub offset: i64,
    /// The unfinished records of a share group, which may have finished some after its start offset.
    pub lag: Option<i64>,
}

/// By topic and partition.
pub type ProgressByPartition = BTreeMap<(String, i32), Progress>;

impl Progress {
    pub fn committed(offset: i64) -> Self {
        Self { offset, lag: None }
    }

    /// The lag in a partition with this end.
    pub fn lag_to(self, end: i64) -> i64 {
        self.lag.unwrap_or(end.saturating_sub(self.offset).max(0))
    }
}

/// The offsets that a group has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offsets {
    Committed,
    /// Those of a share group: all records before them are finished.
    Start,
}

impl Offsets {
    /// `kind` is Kafka's name of the group's type.
    pub fn of(kind: &str) -> Self {
        if kind == "share" { Self::Start } else { Self::Committed }
    }

    /// The name in JSON and in messages.
    pub fn name(self) -> &'static str {
        if self == Self::Start { "start" } else { "committed" }
    }

    pub fn read(self, client: &mut Client, group: &str) -> Result<ProgressByPartition, ClientError> {
        if self == Self::Committed {
            let offsets = committed(client, group)?.into_iter();
            return Ok(offsets.map(|(partition, offset)| (partition, Progress::committed(offset))).collect());
        }
        client.retry_with(Role::Group(group), |client, to| shares::starts(client, to, group))
    }

    /// Sets offsets, each with its topic and partition, for a group without members.
    pub fn set<'a>(
        self,
        client: &mut Client,
        group: &str,
        offsets: impl Iterator<Item = (&'a str, i32, i64)>,
    ) -> Result<(), ClientError> {
        if self == Self::Start {
            return shares::set_starts(client, group, offsets);
        }
        // Without a member, the coordinator accepts offsets only while the group is empty.
        let (by, offsets) = (Committer { group, member_id: "", generation: -1 }, Vec::from_iter(offsets));
        client.retry_with(Role::Group(group), |client, to| by.commit(client, to, &offsets))
    }
}

/// The committed offsets of a group.
pub fn committed(client: &mut Client, group: &str) -> Result<BTreeMap<(String, i32), i64>, ClientError> {
    // Versions before 8 contain one group, later ones several.
    let groups = vec![OffsetFetchRequestGroup { group_id: group.into(), topics: None, ..Default::default() }];
    let request = OffsetFetchRequest { group_id: group.into(), topics: None, groups, require_stable: false };
    client.retry_with(Role::Group(group), |client, to| {
        let answer = client.ask_waiting(to, &request, BY_NAME, Duration::ZERO)?;
        let doing = || format!("asking for the offsets of group {group}");
        check(answer.error_code, None, doing)?;
        answer.groups.iter().try_for_each(|group| check(group.error_code, None, doing))?;
        let of_groups = answer.groups.iter().flat_map(|group| &group.topics).map(|it| (&*it.name, &it.partitions));
        let topics = of_groups.chain(answer.topics.iter().map(|it| (&*it.name, &it.partitions)));
        Ok(topics.flat_map(|(topic, partitions)| offsets_in(topic, partitions)).collect())
    })
}

/// The committed offsets in a response about one topic.
pub fn offsets_in(
    topic: &str,
    partitions: &[OffsetFetchResponsePartition],
) -> impl Iterator<Item = ((String, i32), i64)> {
    let committed = partitions.iter().filter(|at| at.committed_offset >= 0);
    committed.map(move |at| ((topic.to_owned(), at.partition_index), at.committed_offset))
}

/// Who commits offsets.
pub struct Committer<'a> {
    pub group: &'a str,
    pub member_id: &'a str,
    pub generation: i32,
}

impl Committer<'_> {
    /// Sends the offsets to this coordinator, if there are any.
    pub fn commit<'a>(&self, client: &mut Client, to: To, offsets: &[(&'a str, i32, i64)]) -> Result<(), ClientError> {
        let partition = |&(topic, partition_index, committed_offset): &(&'a str, i32, i64)| {
            let (committed_leader_epoch, committed_metadata) = (-1, Some("".into()));
            (
                topic,
                OffsetCommitRequestPartition {
                    partition_index,
                    committed_offset,
                    committed_leader_epoch,
                    committed_metadata,
                },
            )
        };
        self.send(client, to, &Vec::from_iter(offsets.iter().map(partition)))
    }

    /// Like [`Committer::commit`], with the leader epochs and the metadata of the offsets.
    pub fn send(
        &self,
        client: &mut Client,
        to: To,
        offsets: &[(&str, OffsetCommitRequestPartition)],
    ) -> Result<(), ClientError> {
        if offsets.is_empty() {
            return Ok(());
        }
        let topics = offsets.chunk_by(|one, other| one.0 == other.0).map(|of_topic| OffsetCommitRequestTopic {
            name: of_topic[0].0.into(),
            partitions: of_topic.iter().map(|(_, partition)| partition.clone()).collect(),
            ..Default::default()
        });
        let request = OffsetCommitRequest {
            group_id: self.group.into(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.member_id.into(),
            topics: topics.collect(),
            ..Default::default()
        };
        for topic in client.ask_waiting(to, &request, BY_NAME, Duration::ZERO)?.topics {
            for at in &topic.partitions {
                let joined = (ErrorCode(at.error_code) == ErrorCode::UNKNOWN_MEMBER_ID)
                    .then(|| "the group has members; stop its consumers first".into());
                let doing = || format!("setting the offset of {} partition {}", topic.name, at.partition_index);
                check(at.error_code, joined.as_ref(), doing)?;
            }
        }
        Ok(())
    }
}
