//! The stored forms of mirrored topics, and how they are applied. The operations send the same encodings ([`Encoded`]).

use super::{
    Ends, MIRROR, Mirror, MirrorChange, Mirrored, MirroredPartition, NewMirror, NewSourceEpochs, SOURCE_EPOCHS_MAX,
    Seen, Source, SourceChange, SourceEpoch,
};
use crate::ids::{LeaderEpoch, Offset, TopicId};
use crate::metadata::access::{AclRecord, acl, acl_record};
use crate::metadata::apply::{ApplyError, Change, Delta, topic_id};
use crate::metadata::image::Image;
use crate::metadata::records::{NotARecord, Record};
use crate::partition::mirrored::State;
use crate::time::Timestamp;
use prost::Message;
use std::sync::Arc;

/// The complete [`Mirror`] of an existing topic.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MirrorRecord {
    #[prost(bytes = "vec", tag = "1")]
    topic_id: Vec<u8>,
    /// The position in [`State::ALL`].
    #[prost(uint32, tag = "2")]
    state: u32,
    #[prost(string, tag = "3")]
    reason: String,
    #[prost(uint64, tag = "4")]
    version: u64,
    #[prost(int64, tag = "5")]
    since_ms: i64,
    #[prost(message, required, tag = "6")]
    source: SourceRecord,
    #[prost(message, repeated, tag = "7")]
    source_changes: Vec<SourceChangeRecord>,
    #[prost(message, repeated, tag = "8")]
    partitions: Vec<MirroredPartitionRecord>,
    #[prost(int64, tag = "9")]
    created_ms: i64,
    #[prost(bool, tag = "10")]
    is_of_backup: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct SourceRecord {
    #[prost(string, tag = "1")]
    cluster_id: String,
    #[prost(bytes = "vec", tag = "2")]
    topic_id: Vec<u8>,
    #[prost(string, tag = "3")]
    addresses: String,
}

/// A rule if it has one, and otherwise a configuration.
#[derive(Clone, PartialEq, Eq, Message)]
struct SourceChangeRecord {
    #[prost(message, optional, tag = "1")]
    added_acl: Option<AclRecord>,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, tag = "3")]
    value: String,
    #[prost(string, optional, tag = "4")]
    earlier: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct MirroredPartitionRecord {
    #[prost(int32, tag = "1")]
    base_epoch: i32,
    #[prost(int64, optional, tag = "2")]
    switch_offset: Option<i64>,
    #[prost(int32, optional, tag = "3")]
    own_epoch: Option<i32>,
    #[prost(message, repeated, tag = "4")]
    source_epochs: Vec<SourceEpochRecord>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct SourceEpochRecord {
    #[prost(int32, tag = "1")]
    epoch: i32,
    #[prost(int64, tag = "2")]
    first: i64,
    /// Only set in a [`SourceEpochsRecord`].
    #[prost(int32, tag = "3")]
    partition: i32,
}

/// Adds source epochs to partitions. Beyond [`SOURCE_EPOCHS_MAX`], a partition forgets its oldest one.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SourceEpochsRecord {
    #[prost(bytes = "vec", tag = "1")]
    topic_id: Vec<u8>,
    #[prost(message, repeated, tag = "2")]
    epochs: Vec<SourceEpochRecord>,
    #[prost(uint64, tag = "3")]
    version: u64,
}

/// See [`Seen`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SeenRecord {
    #[prost(bytes = "vec", tag = "1")]
    topic_id: Vec<u8>,
    #[prost(int64, tag = "2")]
    at_ms: i64,
    #[prost(uint64, tag = "3")]
    version: u64,
    #[prost(message, repeated, tag = "4")]
    ends: Vec<EndsRecord>,
    #[prost(string, repeated, tag = "5")]
    groups_on_both_sides: Vec<String>,
    #[prost(string, tag = "6")]
    trouble: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct EndsRecord {
    #[prost(int64, tag = "1")]
    source: i64,
    #[prost(int64, tag = "2")]
    copied: i64,
    #[prost(int64, optional, tag = "3")]
    caught_up_ms: Option<i64>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct MirroredMessage {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, required, tag = "2")]
    mirror: MirrorRecord,
    #[prost(message, optional, tag = "3")]
    seen: Option<SeenRecord>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct NewMirrorMessage {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, required, tag = "2")]
    source: SourceRecord,
    #[prost(sint32, repeated, tag = "3")]
    leader_epochs: Vec<i32>,
    #[prost(sint32, tag = "4")]
    replication_factor: i32,
    #[prost(string, repeated, tag = "5")]
    config_names: Vec<String>,
    #[prost(string, repeated, tag = "6")]
    config_values: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct MirrorChangeMessage {
    #[prost(bytes = "vec", tag = "1")]
    topic_id: Vec<u8>,
    #[prost(uint64, tag = "2")]
    version: u64,
    #[prost(uint32, tag = "3")]
    state: u32,
    #[prost(string, tag = "4")]
    reason: String,
    #[prost(message, repeated, tag = "5")]
    source_changes: Vec<SourceChangeRecord>,
    #[prost(int64, repeated, tag = "6")]
    switch_offsets: Vec<i64>,
}

fn state(number: u32) -> Result<State, ApplyError> {
    State::ALL.get(number as usize).copied().ok_or(ApplyError::Malformed("the state of a mirrored topic"))
}

impl SourceRecord {
    fn of(source: &Source) -> Self {
        let Source { cluster_id, topic_id, addresses } = source.clone();
        Self { cluster_id, topic_id: topic_id.0.to_vec(), addresses }
    }

    fn read(&self) -> Result<Source, ApplyError> {
        let Self { cluster_id, topic_id: id, addresses } = self.clone();
        Ok(Source { cluster_id, topic_id: topic_id(&id)?, addresses })
    }
}

impl SourceChangeRecord {
    fn of(change: &SourceChange) -> Self {
        match change.clone() {
            SourceChange::AddedAcl(rule) => Self { added_acl: Some(acl_record(&rule)), ..Self::default() },
            SourceChange::Config { name, value, earlier } => Self { added_acl: None, name, value, earlier },
        }
    }

    fn read(&self) -> Result<SourceChange, ApplyError> {
        match self.clone() {
            Self { added_acl: Some(rule), .. } => acl(&rule).map(SourceChange::AddedAcl),
            Self { name, value, earlier, .. } => Ok(SourceChange::Config { name, value, earlier }),
        }
    }
}

impl SourceEpochRecord {
    fn of(partition: i32, it: &SourceEpoch) -> Self {
        Self { epoch: it.epoch.0, first: it.first.0, partition }
    }

    fn read(&self) -> SourceEpoch {
        SourceEpoch { epoch: LeaderEpoch(self.epoch), first: Offset(self.first) }
    }
}

impl MirrorRecord {
    fn of(topic: TopicId, mirror: &Mirror) -> Self {
        let partition = |it: &MirroredPartition| MirroredPartitionRecord {
            base_epoch: it.base_epoch.0,
            switch_offset: it.switch_offset.map(|offset| offset.0),
            own_epoch: it.own_epoch.map(|epoch| epoch.0),
            source_epochs: it.source_epochs.iter().map(|epoch| SourceEpochRecord::of(0, epoch)).collect(),
        };
        Self {
            topic_id: topic.0.to_vec(),
            state: mirror.state as u32,
            reason: mirror.reason.clone(),
            version: mirror.version,
            since_ms: mirror.since.0,
            created_ms: mirror.created.0,
            is_of_backup: mirror.is_of_backup,
            source: SourceRecord::of(&mirror.source),
            source_changes: mirror.source_changes.iter().map(SourceChangeRecord::of).collect(),
            partitions: mirror.partitions.iter().map(partition).collect(),
        }
    }

    fn read(&self) -> Result<(TopicId, Mirror), ApplyError> {
        let partition = |it: &MirroredPartitionRecord| MirroredPartition {
            base_epoch: LeaderEpoch(it.base_epoch),
            switch_offset: it.switch_offset.map(Offset),
            own_epoch: it.own_epoch.map(LeaderEpoch),
            source_epochs: it.source_epochs.iter().map(SourceEpochRecord::read).collect(),
        };
        let mirror = Mirror {
            state: state(self.state)?,
            reason: self.reason.clone(),
            version: self.version,
            since: Timestamp(self.since_ms),
            created: Timestamp(self.created_ms),
            is_of_backup: self.is_of_backup,
            source: self.source.read()?,
            source_changes: self.source_changes.iter().map(SourceChangeRecord::read).collect::<Result<_, _>>()?,
            partitions: self.partitions.iter().map(partition).collect(),
        };
        Ok((topic_id(&self.topic_id)?, mirror))
    }
}

impl SourceEpochsRecord {
    fn of(new: &NewSourceEpochs) -> Self {
        let epochs = new.epochs.iter().map(|(partition, epoch)| SourceEpochRecord::of(*partition, epoch));
        Self { topic_id: new.topic.0.to_vec(), epochs: epochs.collect(), version: new.version }
    }

    fn read(&self) -> Result<NewSourceEpochs, ApplyError> {
        let epochs = self.epochs.iter().map(|it| (it.partition, it.read())).collect();
        Ok(NewSourceEpochs { topic: topic_id(&self.topic_id)?, version: self.version, epochs })
    }
}

impl SeenRecord {
    fn of(topic: TopicId, seen: &Seen) -> Self {
        let ends = |it: &Ends| EndsRecord {
            source: it.source.0,
            copied: it.copied.0,
            caught_up_ms: it.caught_up.map(|at| at.0),
        };
        Self {
            topic_id: topic.0.to_vec(),
            at_ms: seen.at.0,
            version: seen.version,
            ends: seen.ends.iter().map(ends).collect(),
            trouble: seen.trouble.clone(),
            groups_on_both_sides: seen.groups_on_both_sides.clone(),
        }
    }

    fn read(&self) -> Result<(TopicId, Seen), ApplyError> {
        let ends = |it: &EndsRecord| Ends {
            source: Offset(it.source),
            copied: Offset(it.copied),
            caught_up: it.caught_up_ms.map(Timestamp),
        };
        let seen = Seen {
            at: Timestamp(self.at_ms),
            version: self.version,
            ends: self.ends.iter().map(ends).collect(),
            trouble: self.trouble.clone(),
            groups_on_both_sides: self.groups_on_both_sides.clone(),
        };
        Ok((topic_id(&self.topic_id)?, seen))
    }
}

impl Mirror {
    pub(in crate::metadata) fn to_record(&self, topic: TopicId) -> Record {
        Record::Mirror(MirrorRecord::of(topic, self))
    }
}

impl NewSourceEpochs {
    pub(in crate::metadata) fn to_record(&self) -> Record {
        Record::SourceEpochs(SourceEpochsRecord::of(self))
    }
}

impl Seen {
    pub(in crate::metadata) fn to_record(&self, topic: TopicId) -> Record {
        Record::MirrorSeen(SeenRecord::of(topic, self))
    }
}

impl Image {
    pub(in crate::metadata) fn apply_mirror(
        &mut self,
        record: &MirrorRecord,
        delta: &mut Delta,
    ) -> Result<(), ApplyError> {
        if self.feature_level(MIRROR) == 0 {
            return Err(ApplyError::Malformed("a mirrored topic, while chronik.mirror is not finalized"));
        }
        let (id, mirror) = record.read()?;
        self.set_mirror(id, mirror)?;
        delta.changes.push(Change::TopicConfig(id));
        Ok(())
    }

    /// No broker reacts to source epochs, so this is no [`Change`].
    pub(in crate::metadata) fn apply_source_epochs(&mut self, record: &SourceEpochsRecord) -> Result<(), ApplyError> {
        let NewSourceEpochs { topic, epochs, .. } = record.read()?;
        let mut mirror = Mirror::clone(self.mirror_of(topic)?);
        for (number, epoch) in epochs {
            let partition = usize::try_from(number).ok().and_then(|number| mirror.partitions.get_mut(number));
            let known = &mut partition.ok_or(ApplyError::Malformed("the partition of a source epoch"))?.source_epochs;
            known.push(epoch);
            known.drain(..known.len().saturating_sub(SOURCE_EPOCHS_MAX));
        }
        self.set_mirror(topic, mirror)
    }

    pub(in crate::metadata) fn apply_seen(&mut self, record: &SeenRecord) -> Result<(), ApplyError> {
        let (id, seen) = record.read()?;
        self.mirror_of(id)?;
        self.mirrors_seen.insert_mut(id, Arc::new(seen));
        Ok(())
    }

    fn mirror_of(&self, id: TopicId) -> Result<&Mirror, ApplyError> {
        let mirror = self.topic_by_id(id).and_then(|topic| topic.mirror.as_deref());
        mirror.ok_or_else(|| ApplyError::NoSuchTopic(id.to_string()))
    }

    fn set_mirror(&mut self, id: TopicId, mirror: Mirror) -> Result<(), ApplyError> {
        let changed = self.topics.change(id, |topic| topic.mirror = Some(Arc::new(mirror)));
        changed.ok_or_else(|| ApplyError::NoSuchTopic(id.to_string()))
    }
}

/// A value that the operations on mirrored topics send.
pub trait Encoded: Sized {
    fn to_bytes(&self) -> Vec<u8>;

    /// Refuses unknown fields, as records do: a command that dropped one would change the topic without knowing all of it.
    fn from_bytes(bytes: &[u8]) -> Result<Self, NotARecord>;
}

fn decode<M: Message + Default, T>(bytes: &[u8], read: impl Fn(M) -> Result<T, ApplyError>) -> Result<T, NotARecord> {
    let message = M::decode(bytes).map_err(|why| NotARecord::Malformed(why.to_string()))?;
    if message.encoded_len() != bytes.len() {
        return Err(NotARecord::UnknownFields);
    }
    read(message).map_err(|why| NotARecord::Malformed(why.to_string()))
}

impl Encoded for Mirrored {
    fn to_bytes(&self) -> Vec<u8> {
        let seen = self.seen.as_ref().map(|seen| SeenRecord::of(self.id, seen));
        MirroredMessage { name: self.name.clone(), mirror: MirrorRecord::of(self.id, &self.mirror), seen }
            .encode_to_vec()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, NotARecord> {
        decode(bytes, |MirroredMessage { name, mirror, seen }| {
            let (id, mirror) = mirror.read()?;
            let seen = seen.as_ref().map(SeenRecord::read).transpose()?.map(|(_, seen)| seen);
            Ok(Self { name, id, mirror, seen })
        })
    }
}

impl Encoded for NewMirror {
    fn to_bytes(&self) -> Vec<u8> {
        let (config_names, config_values) = self.configs.iter().cloned().unzip();
        let message = NewMirrorMessage {
            name: self.name.clone(),
            source: SourceRecord::of(&self.source),
            leader_epochs: self.leader_epochs.iter().map(|epoch| epoch.0).collect(),
            replication_factor: self.replication_factor.into(),
            config_names,
            config_values,
        };
        message.encode_to_vec()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, NotARecord> {
        decode(bytes, |it: NewMirrorMessage| {
            Ok(Self {
                name: it.name,
                source: it.source.read()?,
                leader_epochs: it.leader_epochs.into_iter().map(LeaderEpoch).collect(),
                replication_factor: i16::try_from(it.replication_factor).unwrap_or(i16::MAX),
                configs: it.config_names.into_iter().zip(it.config_values).collect(),
            })
        })
    }
}

impl Encoded for MirrorChange {
    fn to_bytes(&self) -> Vec<u8> {
        let message = MirrorChangeMessage {
            topic_id: self.topic.0.to_vec(),
            version: self.version,
            state: self.state as u32,
            reason: self.reason.clone(),
            source_changes: self.source_changes.iter().map(SourceChangeRecord::of).collect(),
            switch_offsets: self.switch_offsets.iter().map(|offset| offset.0).collect(),
        };
        message.encode_to_vec()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, NotARecord> {
        decode(bytes, |it: MirrorChangeMessage| {
            Ok(Self {
                topic: topic_id(&it.topic_id)?,
                version: it.version,
                state: state(it.state)?,
                reason: it.reason,
                source_changes: it.source_changes.iter().map(SourceChangeRecord::read).collect::<Result<_, _>>()?,
                switch_offsets: it.switch_offsets.into_iter().map(Offset).collect(),
            })
        })
    }
}

impl Encoded for NewSourceEpochs {
    fn to_bytes(&self) -> Vec<u8> {
        SourceEpochsRecord::of(self).encode_to_vec()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, NotARecord> {
        decode(bytes, |record: SourceEpochsRecord| record.read())
    }
}

impl Encoded for (TopicId, Seen) {
    fn to_bytes(&self) -> Vec<u8> {
        SeenRecord::of(self.0, &self.1).encode_to_vec()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, NotARecord> {
        decode(bytes, |record: SeenRecord| record.read())
    }
}
