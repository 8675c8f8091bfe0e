//! The retention of topics on each node.
//!
//! It follows from the topic's configurations, the defaults that were set at run time, and the node's configuration file. Each node
//! stores the part of its file in the metadata ([`FileRetention`]). So the controller sees when a retention falls on any node, and for
//! whichever reason. Until a lower value is stored, the node applies the former one.

use crate::ids::NodeId;
use crate::metadata::apply::ApplyError;
use crate::metadata::features::{RELEASE, RELEASE_0_6};
use crate::metadata::image::{ClusterDefaults, ConfigResource, Image, Topic};
use crate::metadata::records::Record;
use crate::metadata::topic_config::{self, CleanupPolicy, TopicConfig, TopicConfigDef};
use crate::partition::retention::Retention;
use crate::time::Timestamp;
use prost::Message;
use std::sync::Arc;

/// The configurations that decide which records are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub retention: Retention,
    pub policy: CleanupPolicy,
}

/// Whether a limit is below another one. `None` means no limit.
pub(in crate::metadata) fn is_below<T: Ord>(limit: Option<T>, other: Option<T>) -> bool {
    limit.is_some_and(|limit| other.is_none_or(|other| limit < other))
}

fn higher<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    one.zip(other).map(|(one, other)| one.max(other))
}

impl Limits {
    pub fn of(config: &TopicConfig) -> Self {
        Self { retention: config.retention(), policy: config.cleanup_policy }
    }

    /// The limits that delete records. The default stands for none.
    pub fn deleting(&self) -> Retention {
        if self.policy.delete { self.retention } else { Retention::default() }
    }

    /// Whether they remove records that the former limits keep.
    pub fn remove_more_than(&self, former: &Self) -> bool {
        let (is, was) = (self.deleting(), former.deleting());
        is_below(is.age_ms_max, was.age_ms_max) || is_below(is.bytes_max, was.bytes_max)
    }

    /// Limits that keep what either keeps.
    pub fn highest(self, other: Self) -> Self {
        let retention = Retention {
            age_ms_max: higher(self.retention.age_ms_max, other.retention.age_ms_max),
            bytes_max: higher(self.retention.bytes_max, other.retention.bytes_max),
        };
        Self { retention, policy: if other.policy.delete { self.policy } else { other.policy } }
    }

    /// Replaces the values for which there is a text.
    fn with<'a>(mut self, text_of: impl Fn(&'static TopicConfigDef) -> Option<&'a str>) -> Self {
        let read = |name: &str| topic_config::definition(name).and_then(|def| def.parse(text_of(def)?).ok());
        if let Some(value) = read("retention.ms") {
            self.retention.age_ms_max = Some(value.as_i64()).filter(|ms| *ms >= 0);
        }
        if let Some(value) = read("retention.bytes") {
            self.retention.bytes_max = u64::try_from(value.as_i64()).ok();
        }
        if let Some(value) = read("cleanup.policy") {
            let has = |word: &str| value.as_list().iter().any(|item| item == word);
            self.policy = CleanupPolicy { delete: has("delete"), compact: has("compact") };
        }
        self
    }
}

/// The retention in the configuration file of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileRetention {
    pub limits: Limits,
    /// Of the offsets of groups.
    pub offsets_ms: i64,
}

/// What the metadata has of a node's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredRetention {
    pub file: FileRetention,
    /// A higher retention of offsets, and when it was lowered. Offsets cannot be hidden, so it applies for the time of an undo.
    pub former_offsets: Option<(i64, Timestamp)>,
}

/// See [`StoredRetention`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RetentionRecord {
    #[prost(int32, tag = "1")]
    pub node_id: i32,
    #[prost(int64, optional, tag = "2")]
    pub retention_ms: Option<i64>,
    #[prost(uint64, optional, tag = "3")]
    pub retention_bytes: Option<u64>,
    #[prost(bool, tag = "4")]
    pub deletes: bool,
    #[prost(bool, tag = "5")]
    pub compacts: bool,
    #[prost(int64, tag = "6")]
    pub offsets_ms: i64,
    #[prost(int64, optional, tag = "7")]
    pub former_offsets_ms: Option<i64>,
    #[prost(int64, tag = "8")]
    pub offsets_lowered_at_ms: i64,
}

impl StoredRetention {
    pub(in crate::metadata) fn to_record(self, node: NodeId) -> Record {
        let FileRetention { limits: Limits { retention, policy }, offsets_ms } = self.file;
        Record::Retention(RetentionRecord {
            node_id: node.0,
            retention_ms: retention.age_ms_max,
            retention_bytes: retention.bytes_max,
            deletes: policy.delete,
            compacts: policy.compact,
            offsets_ms,
            former_offsets_ms: self.former_offsets.map(|(ms, _)| ms),
            offsets_lowered_at_ms: self.former_offsets.map_or(0, |(_, at)| at.0),
        })
    }

    fn highest(self, other: Self) -> Self {
        let limits = self.file.limits.highest(other.file.limits);
        let file = FileRetention { limits, offsets_ms: self.file.offsets_ms.max(other.file.offsets_ms) };
        Self { file, former_offsets: self.former_offsets.max(other.former_offsets) }
    }
}

impl ClusterDefaults {
    pub fn retention(&self) -> FileRetention {
        let none = Limits { retention: Retention::default(), policy: CleanupPolicy { delete: false, compact: false } };
        let limits = none.with(|def| self.topic(def.name).or(Some(def.default)));
        FileRetention { limits, offsets_ms: self.offsets_retention_ms }
    }
}

impl Image {
    /// Whether nodes store the retention of their files.
    pub(in crate::metadata) fn stores_retention(&self) -> bool {
        self.feature_level(RELEASE) >= RELEASE_0_6
    }

    /// A new node has the highest retention of the others, until it has stored its own.
    pub fn stored_retention(&self, node: NodeId) -> Option<StoredRetention> {
        let highest = || self.retentions.values().copied().reduce(StoredRetention::highest);
        self.retentions.get(&node).copied().or_else(highest).filter(|_| self.stores_retention())
    }

    /// The retention of this node's file, if it must be stored.
    pub fn unstored_retention(&self) -> Option<FileRetention> {
        let node = self.defaults.node.filter(|node| self.stores_retention() && self.broker(*node).is_some())?;
        Some(self.defaults.retention()).filter(|own| self.retentions.get(&node).is_none_or(|it| it.file != *own))
    }

    /// The limits on a node for topics that set none. If no file is stored, all nodes count as having this node's file.
    pub(in crate::metadata) fn default_limits(&self, node: NodeId) -> Limits {
        let file = self.stored_retention(node).map_or_else(|| self.defaults.retention(), |stored| stored.file);
        file.limits.with(|def| self.altered_default_on(Some(node), def).map(String::as_str))
    }

    /// The limits of an existing or deleted topic on a node with these defaults.
    pub(in crate::metadata) fn limits_of(&self, topic: &Topic, defaults: Limits) -> Limits {
        let own = match self.soft_deleted.get(topic.id) {
            Some(soft_deleted) => &*soft_deleted.configs,
            None => self.overrides(&ConfigResource::Topic(topic.name.to_string())),
        };
        defaults.with(|def| own.get(def.name).map(String::as_str))
    }

    /// The limits by which this node deletes the records of a topic. Those of a lower file wait until they can be undone.
    pub fn limits_in_effect(&self, topic: &Topic) -> Limits {
        let own = Limits::of(&topic.config);
        let differs = |stored: StoredRetention| stored.file.limits != self.defaults.retention().limits;
        match self.defaults.node.filter(|node| self.stored_retention(*node).is_some_and(differs)) {
            Some(node) => own.highest(self.limits_of(topic, self.default_limits(node))),
            None => own,
        }
    }

    /// The former retention of offsets, unless its time has passed.
    pub(in crate::metadata) fn former_offsets(
        &self,
        stored: &StoredRetention,
        now: Timestamp,
    ) -> Option<(i64, Timestamp)> {
        let undo_ms = || self.effective_config(&Default::default()).undo_ms;
        stored.former_offsets.filter(|(_, at)| now.0 < at.0.saturating_add(undo_ms()))
    }

    /// How much longer than its file says this node keeps offsets now.
    pub fn offsets_kept_longer_ms(&self, now: Timestamp) -> i64 {
        let Some(stored) = self.defaults.node.and_then(|node| self.stored_retention(node)) else { return 0 };
        let kept_ms = self.former_offsets(&stored, now).map_or(0, |(ms, _)| ms).max(stored.file.offsets_ms);
        kept_ms.saturating_sub(self.defaults.offsets_retention_ms).max(0)
    }

    pub(in crate::metadata) fn apply_retention(&mut self, record: &RetentionRecord) -> Result<(), ApplyError> {
        if self.feature_level(RELEASE) < RELEASE_0_6 {
            return Err(ApplyError::Malformed("the retention of a node, while chronik.release is below level 3"));
        }
        let limits = Limits {
            retention: Retention { age_ms_max: record.retention_ms, bytes_max: record.retention_bytes },
            policy: CleanupPolicy { delete: record.deletes, compact: record.compacts },
        };
        let stored = StoredRetention {
            file: FileRetention { limits, offsets_ms: record.offsets_ms },
            former_offsets: record.former_offsets_ms.map(|ms| (ms, Timestamp(record.offsets_lowered_at_ms))),
        };
        Arc::make_mut(&mut self.retentions).insert(NodeId(record.node_id), stored);
        Ok(())
    }
}
