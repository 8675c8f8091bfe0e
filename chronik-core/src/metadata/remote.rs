//! The pointers of partitions to their manifests in the object store ([`crate::remote`]).
//!
//! A partition gets its pointer before its first object is written. The pointers outlive their topic until all its objects
//! are deleted. So objects are only deleted for a committed deletion, and none is forgotten.

use super::apply::{ApplyError, Change, Delta, log_id};
use super::controller::Decision;
use super::image::{Image, Topic};
use super::records::{LogRecord, Record, TopicDeletedRecord};
use super::snapshot::log_record;
use super::topics::{SharedMap, or_default};
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset, TopicId};
use crate::partition::recovery::Recovered;
use crate::time::Timestamp;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The feature without which no topic has a remote tier. Also the name under which DescribeConfigs reports a broker's uploads.
pub const REMOTE: &str = "chronik.remote";

/// By topic and partition.
pub(super) type Pointers = SharedMap<TopicId, SharedMap<i32, Pointer>>;

/// A leader's request to change the pointer of its partition. It may be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Commit {
    pub log: LogId,
    pub epoch: LeaderEpoch,
    /// The log start is raised to this offset.
    pub start: Offset,
    /// The next version of the manifest.
    pub head: Option<Head>,
}

/// The [`Pointer`] of a partition. Also the encoding of a [`Commit`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RemoteRecord {
    #[prost(message, required, tag = "1")]
    pub log: LogRecord,
    #[prost(int64, tag = "2")]
    pub start: i64,
    #[prost(message, optional, tag = "3")]
    pub head: Option<HeadRecord>,
    /// Only set in a commit.
    #[prost(int32, tag = "4")]
    pub leader_epoch: i32,
}

/// See [`Head`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct HeadRecord {
    #[prost(int32, tag = "1")]
    pub epoch: i32,
    #[prost(int64, tag = "2")]
    pub version: i64,
    #[prost(fixed64, tag = "3")]
    pub nonce: u64,
    #[prost(int64, tag = "4")]
    pub generation: i64,
    #[prost(int64, tag = "5")]
    pub start: i64,
    #[prost(int64, tag = "6")]
    pub end: i64,
    #[prost(int32, tag = "7")]
    pub last_epoch: i32,
    #[prost(sint64, tag = "8")]
    pub max_timestamp_ms: i64,
    #[prost(uint64, tag = "9")]
    pub bytes: u64,
    #[prost(uint64, tag = "10")]
    pub objects: u64,
}

impl From<&Commit> for RemoteRecord {
    fn from(commit: &Commit) -> Self {
        let head = commit.head.map(|head| HeadRecord {
            epoch: head.stamp.epoch.0,
            version: head.stamp.version,
            nonce: head.stamp.nonce,
            generation: head.generation,
            start: head.start.0,
            end: head.end.0,
            last_epoch: head.last_epoch.0,
            max_timestamp_ms: head.max_timestamp.0,
            bytes: head.bytes,
            objects: head.objects,
        });
        Self { log: log_record(&commit.log), start: commit.start.0, head, leader_epoch: commit.epoch.0 }
    }
}

impl RemoteRecord {
    /// `log` is the parsed field of that name.
    pub(super) fn to_commit(&self, log: LogId) -> Commit {
        let head = self.head.map(|head| Head {
            stamp: Stamp { epoch: LeaderEpoch(head.epoch), version: head.version, nonce: head.nonce },
            generation: head.generation,
            start: Offset(head.start),
            end: Offset(head.end),
            last_epoch: LeaderEpoch(head.last_epoch),
            max_timestamp: Timestamp(head.max_timestamp_ms),
            bytes: head.bytes,
            objects: head.objects,
        });
        Commit { log, epoch: LeaderEpoch(self.leader_epoch), start: Offset(self.start), head }
    }
}

pub(super) fn pointer_record((log, Pointer { start, head }): (LogId, Pointer)) -> Record {
    Record::Remote(RemoteRecord::from(&Commit { log, epoch: LeaderEpoch(0), start, head: Some(head) }))
}

/// Decides commits of the broker `from`, each on the result of the earlier ones. Replies for each whether it holds.
pub fn commit_all(image: &Image, from: NodeId, asked: &[Commit]) -> Decision<Vec<bool>> {
    let mut changed = BTreeMap::new();
    let mut hold = Vec::with_capacity(asked.len());
    for commit in asked {
        let was = changed.get(&commit.log).copied().or_else(|| image.pointer(commit.log)).unwrap_or_default();
        let is = after_commit(image, from, was, commit);
        changed.extend(is.filter(|is| *is != was).map(|is| (commit.log, is)));
        hold.push(is.is_some());
    }
    Decision::new(changed.into_iter().map(pointer_record).collect(), hold)
}

/// What the commit makes of the pointer. `None` if it does not hold.
fn after_commit(image: &Image, from: NodeId, was: Pointer, asked: &Commit) -> Option<Pointer> {
    let Commit { log, epoch, start, head } = *asked;
    let accepts = |topic: &Arc<Topic>| {
        let leads =
            topic.partition(log.partition).is_some_and(|it| (it.leader, it.leader_epoch) == (Some(from), epoch));
        let follows = |head: Head| {
            let is_next = (head.stamp.epoch, head.stamp.version) == (epoch, image.next_version(&was.head));
            head == was.head || is_next && (head.objects == 0 || topic.config.tiering.is_some())
        };
        leads && head.is_none_or(follows)
    };
    let holds = image.topic_by_id(log.topic).is_some_and(accepts);
    let head = head.unwrap_or(was.head);
    holds.then(|| Pointer { start: was.start.max(start).max(head.start), head })
}

/// Removes the pointers of an erased topic, all of whose objects are deleted.
pub fn purged(image: &Image, topic: TopicId) -> Decision<()> {
    let record = |id: TopicId| Record::RemotePurged(TopicDeletedRecord { topic_id: id.0.to_vec() });
    Decision::new(image.erased_remote_topics().filter(|id| *id == topic).map(record).collect(), ())
}

impl Image {
    pub fn pointer(&self, log: LogId) -> Option<Pointer> {
        self.remote.get(&log.topic)?.get(&log.partition).copied()
    }

    /// All pointers, also those of deleted topics.
    pub fn pointers(&self) -> impl Iterator<Item = (LogId, Pointer)> {
        self.remote.iter().flat_map(|(&topic, pointers)| {
            pointers.iter().map(move |(&partition, pointer)| (LogId { topic, partition }, *pointer))
        })
    }

    /// The pointer of a partition whose topic has a remote tier, or has had one that is not cleared yet.
    pub fn tier(&self, topic: &Topic, partition: i32) -> Option<Pointer> {
        let pointer = self.pointer(LogId { topic: topic.id, partition }).unwrap_or_default();
        (topic.config.tiering.is_some() || pointer.head.objects > 0).then_some(pointer)
    }

    /// What the log of the partition's leader must continue.
    pub fn floor(&self, log: LogId) -> Floor {
        let Some(pointer) = self.pointer(log) else { return Floor::default() };
        let partition = self.partition(log.topic, log.partition);
        let may_differ = partition.is_some_and(|partition| partition.was_unclean_since(pointer.head.stamp.epoch));
        let last_epoch = (may_differ && pointer.has_records()).then_some(pointer.head.last_epoch);
        Floor { offset: pointer.floor(), last_epoch }
    }

    /// Whether the topic has a remote tier, or may have objects from one.
    pub fn is_remote(&self, topic: &Topic) -> bool {
        topic.config.tiering.is_some() || self.remote.contains_key(&topic.id)
    }

    /// The topics that cannot be restored any more, and may still have objects.
    pub fn erased_remote_topics(&self) -> impl Iterator<Item = TopicId> {
        self.remote.keys().copied().filter(|id| self.existing_or_soft_deleted(*id).is_none())
    }

    /// Whether a topic that exists or can be restored has a pointer. The store then has the state of the cluster, too.
    pub fn has_remote_topics(&self) -> bool {
        self.remote.keys().any(|id| self.existing_or_soft_deleted(*id).is_some())
    }

    /// Whether the metadata needs the feature [`REMOTE`].
    pub(super) fn uses_remote(&self) -> bool {
        !self.remote.is_empty() || self.topics().chain(self.soft_deleted_topics()).any(|topic| self.is_remote(topic))
    }

    pub(super) fn apply_remote(&mut self, record: &RemoteRecord, delta: &mut Delta) -> Result<(), ApplyError> {
        if self.feature_level(REMOTE) == 0 {
            return Err(ApplyError::Malformed("the remote tier of a partition, while chronik.remote is not finalized"));
        }
        let Commit { log, start, head, .. } = record.to_commit(log_id(&record.log)?);
        let of_topic = or_default(&mut self.remote, &log.topic);
        of_topic.insert_mut(log.partition, Pointer { start, head: head.unwrap_or_default() });
        delta.changes.push(Change::Remote(log));
        Ok(())
    }
}

/// What the metadata contains of a partition's remote tier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pointer {
    /// The log start that clients see. It advances without the store, and may pass the end of the manifest.
    pub start: Offset,
    pub head: Head,
}

/// The summary of a manifest. A manifest without objects is not stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Head {
    pub stamp: Stamp,
    /// The last version without objects, or of a replacement. All versions since then have the same record at each offset.
    pub generation: i64,
    pub start: Offset,
    pub end: Offset,
    /// The leader epoch of the last record.
    pub last_epoch: LeaderEpoch,
    pub max_timestamp: Timestamp,
    /// The size of the batches.
    pub bytes: u64,
    pub objects: u64,
}

impl Pointer {
    /// All records below this offset are uploaded or deleted.
    pub fn floor(&self) -> Offset {
        self.start.max(self.head.end)
    }

    pub fn has_records(&self) -> bool {
        self.start < self.head.end
    }
}

/// What the log of a leader must continue. The default accepts all logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Floor {
    pub offset: Offset,
    /// The epoch of the record before `offset`, if the log may have another record there.
    pub last_epoch: Option<LeaderEpoch>,
}

impl Floor {
    pub fn is_continued_by(&self, Recovered { log, checkpoint, .. }: &Recovered) -> bool {
        let matches = |epoch| log.start >= self.offset || checkpoint.epochs.at(self.offset + -1) == Some(epoch);
        log.end >= self.offset && self.last_epoch.is_none_or(matches)
    }
}

/// One attempt of a leader to commit a version of the manifest. All objects of the attempt have it in their names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    pub epoch: LeaderEpoch,
    pub version: i64,
    /// Random.
    pub nonce: u64,
}
