//! Soft-deleted data, which stays so that the deletion of a topic, or a lower retention, can be undone.
//!
//! **A deleted topic** leaves the topics of the image and becomes a [`SoftDeletedTopic`]. No broker serves its partitions, but
//! the controller still tracks which replicas have all their records.
//!
//! **A lower retention** is recorded with the former limits ([`Lowered`]). Records that only the new limits remove stay
//! in the logs, and clients see a log that starts after them ([`Hidden`]). This offset is in the metadata, so that all
//! replicas agree on it.
//!
//! The decisions are in [`super::controller`].

mod command;
mod limits;
mod outcomes;

pub use command::{Command, NotACommand, Restore};
pub(super) use limits::is_below;
pub use limits::{FileRetention, Limits, RetentionRecord, StoredRetention};

use super::apply::{ApplyError, Change, Delta};
use super::features::{RELEASE, RELEASE_0_6};
use super::image::{Broker, ConfigResource, Image, Topic};
use super::records::Record;
use super::topic_config::{CleanupPolicy, TopicConfig};
use crate::ids::{LeaderEpoch, LogId, Offset, TopicId};
use crate::partition::outcomes::{Outcomes, OutcomesRecord};
use crate::partition::retention::Retention;
use crate::time::Timestamp;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The feature without which nothing is soft-deleted. Also the name under which IncrementalAlterConfigs takes a
/// [`Command`], and DescribeConfigs lists what can be restored.
pub const UNDO: &str = "chronik.undo";

/// The undo state of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Undo {
    pub deleted: Option<Timestamp>,
    pub lowered: Option<Lowered>,
    /// By partition. Has no empty values.
    pub state: BTreeMap<i32, UndoState>,
    pub outcomes: Arc<Outcomes>,
}

/// The limits that a topic had before they were lowered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lowered {
    /// The last time that they were lowered.
    pub at: Timestamp,
    /// Records beyond them are not soft-deleted, but erased.
    pub limits: Limits,
}

/// What the replicas of one partition must know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UndoState {
    pub hidden: Option<Hidden>,
    /// All records of earlier leader epochs were written before the topic was deleted. Transactions that are open since
    /// then may have missed their markers, so the leader ends them by their [`Outcomes`].
    pub restored: Option<LeaderEpoch>,
    /// The same for the deletion before the last one.
    pub formerly_restored: Option<LeaderEpoch>,
}

/// The records of a partition that clients do not see.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hidden {
    /// Records of later leader epochs are not hidden. They have offsets below `below` only if the log has lost records.
    pub epoch: LeaderEpoch,
    pub below: Offset,
}

/// A deleted topic that can be restored.
#[derive(Clone, Debug, PartialEq)]
pub struct SoftDeletedTopic {
    pub topic: Arc<Topic>,
    /// The configurations that were set for it.
    pub configs: Arc<BTreeMap<String, String>>,
}

/// A deleted topic, or the records that a lower retention has removed from a topic.
#[derive(Clone, Copy, Debug)]
pub struct Restorable<'a> {
    pub topic: &'a Arc<Topic>,
    pub since: Timestamp,
}

impl Restorable<'_> {
    pub fn is_topic(&self) -> bool {
        self.topic.undo.deleted.is_some()
    }

    /// When it is erased at the latest.
    pub fn until(&self) -> Timestamp {
        Timestamp(self.since.0.saturating_add(self.topic.config.undo_ms))
    }

    /// The command that erases it.
    pub fn erase(&self) -> Command {
        if self.is_topic() { Command::Erase(self.topic.id) } else { Command::EraseRecords(self.topic.id) }
    }
}

/// The complete [`Undo`] of a topic. With `deleted_ms` it deletes an existing topic, and without it restores a deleted one.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UndoRecord {
    #[prost(bytes = "vec", tag = "1")]
    pub topic_id: Vec<u8>,
    #[prost(int64, optional, tag = "2")]
    pub deleted_ms: Option<i64>,
    #[prost(message, optional, tag = "3")]
    pub lowered: Option<LoweredRecord>,
    #[prost(message, repeated, tag = "4")]
    pub marks: Vec<MarksRecord>,
    /// Waits for [`RELEASE_0_6`], and so does a record that changes a deleted topic.
    #[prost(message, optional, tag = "5")]
    pub outcomes: Option<OutcomesRecord>,
}

/// See [`Lowered`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LoweredRecord {
    #[prost(int64, tag = "1")]
    pub at_ms: i64,
    #[prost(int64, optional, tag = "2")]
    pub retention_ms: Option<i64>,
    #[prost(uint64, optional, tag = "3")]
    pub retention_bytes: Option<u64>,
    #[prost(bool, tag = "4")]
    pub deletes: bool,
    #[prost(bool, tag = "5")]
    pub compacts: bool,
}

/// See [`UndoState`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MarksRecord {
    #[prost(int32, tag = "1")]
    pub partition: i32,
    #[prost(int64, optional, tag = "2")]
    pub hidden_below: Option<i64>,
    #[prost(int32, tag = "3")]
    pub hidden_epoch: i32,
    #[prost(int32, optional, tag = "4")]
    pub restored_epoch: Option<i32>,
    /// Waits for [`RELEASE_0_6`].
    #[prost(int32, optional, tag = "5")]
    pub formerly_restored_epoch: Option<i32>,
}

impl Undo {
    pub fn state_of(&self, partition: i32) -> UndoState {
        self.state.get(&partition).copied().unwrap_or_default()
    }

    pub(super) fn to_record(&self, topic: TopicId) -> Record {
        let lowered = self.lowered.map(|Lowered { at, limits: Limits { retention, policy } }| LoweredRecord {
            at_ms: at.0,
            retention_ms: retention.age_ms_max,
            retention_bytes: retention.bytes_max,
            deletes: policy.delete,
            compacts: policy.compact,
        });
        let state = self.state.iter().filter(|(_, state)| **state != UndoState::default());
        let state = state.map(|(partition, state)| MarksRecord {
            partition: *partition,
            hidden_below: state.hidden.map(|hidden| hidden.below.0),
            hidden_epoch: state.hidden.map_or(0, |hidden| hidden.epoch.0),
            restored_epoch: state.restored.map(|epoch| epoch.0),
            formerly_restored_epoch: state.formerly_restored.map(|epoch| epoch.0),
        });
        let (deleted_ms, outcomes) = (self.deleted.map(|at| at.0), self.outcomes.to_record());
        Record::Undo(UndoRecord { topic_id: topic.0.to_vec(), deleted_ms, lowered, marks: state.collect(), outcomes })
    }

    fn of_record(record: &UndoRecord) -> Self {
        let lowered = record.lowered.as_ref().map(|lowered| Lowered {
            at: Timestamp(lowered.at_ms),
            limits: Limits {
                retention: Retention { age_ms_max: lowered.retention_ms, bytes_max: lowered.retention_bytes },
                policy: CleanupPolicy { delete: lowered.deletes, compact: lowered.compacts },
            },
        });
        let state = record.marks.iter().map(|state| {
            let epoch = LeaderEpoch(state.hidden_epoch);
            let hidden = state.hidden_below.map(|below| Hidden { epoch, below: Offset(below) });
            let [restored, formerly_restored] =
                [state.restored_epoch, state.formerly_restored_epoch].map(|it| it.map(LeaderEpoch));
            (state.partition, UndoState { hidden, restored, formerly_restored })
        });
        let outcomes = Arc::new(record.outcomes.as_ref().map(Outcomes::of_record).unwrap_or_default());
        Self { deleted: record.deleted_ms.map(Timestamp), lowered, state: state.collect(), outcomes }
    }
}

impl TopicConfig {
    /// `retention.ms` and `retention.bytes`, whatever the cleanup policy is.
    pub fn retention(&self) -> Retention {
        Retention { age_ms_max: self.retention_ms, bytes_max: self.retention_bytes }
    }
}

impl Image {
    /// The deleted topics that can be restored.
    pub fn soft_deleted_topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.soft_deleted.values().map(|soft_deleted| &soft_deleted.topic)
    }

    pub fn soft_deleted_topic(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.soft_deleted.get(id).map(|soft_deleted| &soft_deleted.topic)
    }

    /// The offline logs of a broker, without those of deleted topics. Those matter only to a restore.
    pub fn failed_logs<'a>(&'a self, broker: &'a Broker) -> impl Iterator<Item = &'a LogId> {
        broker.offline.iter().filter(|log| self.soft_deleted_topic(log.topic).is_none())
    }

    /// A topic that exists or can be restored.
    pub fn existing_or_soft_deleted(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topic_by_id(id).or_else(|| self.soft_deleted_topic(id))
    }

    /// Everything that can be restored, in no particular order.
    pub fn restorable(&self) -> impl Iterator<Item = Restorable<'_>> {
        self.soft_deleted_topics().chain(self.topics.lowered()).filter_map(|topic| {
            let since = topic.undo.deleted.or(topic.undo.lowered.map(|lowered| lowered.at))?;
            Some(Restorable { topic, since })
        })
    }

    /// Whether a topic has records in the object store. A full disk does not erase its soft-deleted data: these records
    /// use no space there.
    pub fn has_uploaded_records(&self, topic: &Topic) -> bool {
        let mut logs = (0..).zip(&topic.partitions).map(|(partition, _)| LogId { topic: topic.id, partition });
        logs.any(|log| self.pointer(log).is_some_and(|pointer| pointer.has_records()))
    }

    pub(super) fn apply_undo(&mut self, id: TopicId, record: &UndoRecord, delta: &mut Delta) -> Result<(), ApplyError> {
        if self.feature_level(UNDO) == 0 {
            return Err(ApplyError::Malformed("the undo state of a topic, while chronik.undo is not finalized"));
        }
        let was = self.existing_or_soft_deleted(id).ok_or_else(|| ApplyError::NoSuchTopic(id.to_string()))?.clone();
        let undo = Arc::new(Undo::of_record(record));
        let changed = |undo| Arc::new(Topic { undo, ..Topic::clone(&was) });
        let resource = ConfigResource::Topic(was.name.to_string());
        match (was.undo.deleted, undo.deleted) {
            (None, None) => {
                self.topics.change(id, |is| is.undo = undo);
                delta.changes.push(Change::TopicConfig(id));
            }
            (None, Some(_)) => {
                self.topics.remove(id);
                self.mirrors_seen.remove_mut(&id);
                let configs = self.configs.get(&resource).cloned().unwrap_or_default();
                self.configs.remove_mut(&resource);
                self.soft_deleted.insert(SoftDeletedTopic { topic: changed(undo), configs });
                delta.changes.push(Change::TopicDeleted(was));
            }
            (Some(_), None) => {
                let topic = changed(undo);
                if self.topic(&topic.name).is_some() {
                    return Err(ApplyError::TopicExists(topic.name.to_string()));
                }
                let soft_deleted = self.soft_deleted.remove(id);
                if let Some(soft_deleted) = soft_deleted.filter(|soft_deleted| !soft_deleted.configs.is_empty()) {
                    self.configs.insert_mut(resource, soft_deleted.configs);
                }
                delta.changes.push(Change::TopicCreated(id));
                let added = (0..).zip(&topic.partitions).map(|(partition, _)| partition);
                delta.changes.extend(added.map(|partition| Change::PartitionAdded { topic: id, partition }));
                delta.changes.push(Change::TopicConfig(id));
                self.topics.insert(topic);
            }
            (Some(_), Some(_)) if self.feature_level(RELEASE) >= RELEASE_0_6 => {
                let configs =
                    self.soft_deleted.get(id).map(|soft_deleted| soft_deleted.configs.clone()).unwrap_or_default();
                self.soft_deleted.insert(SoftDeletedTopic { topic: changed(undo), configs });
            }
            (Some(_), Some(_)) => return Err(ApplyError::NoSuchTopic(was.name.to_string())),
        }
        Ok(())
    }

    /// Resolves the configurations of the deleted topics again, after a default has changed.
    pub(super) fn refresh_soft_deleted_configs(&mut self) {
        let changed = self.soft_deleted.values().filter_map(|soft_deleted| {
            let config = Some(self.effective_config(&soft_deleted.configs))
                .filter(|config| *config != *soft_deleted.topic.config)?;
            let topic = Arc::new(Topic { config: Arc::new(config), ..Topic::clone(&soft_deleted.topic) });
            Some(SoftDeletedTopic { topic, configs: soft_deleted.configs.clone() })
        });
        let changed: Vec<_> = changed.collect();
        changed.into_iter().for_each(|soft_deleted| self.soft_deleted.insert(soft_deleted));
    }
}
