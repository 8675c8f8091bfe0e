//! Kafka's record formats in `__consumer_offsets`. A null value is a tombstone. Supported versions:
//!
//! | key | value | written | read |
//! |---|---|---|---|
//! | 1: group, topic, partition | offset, leader epoch, metadata, commit timestamp, topic id (tag 0) | 4; 1 with an expiry | 0 to 4 |
//! | 2: group | protocol type, generation, protocol, leader, state timestamp, members | 3 | 0 to 4 |
//!
//! [`super::group_members::records`] has those of the other types of groups.
//! [`crate::record_fields`] describes the encoding of the fields.

use super::group_members::records::{self as group_members, AnyChange};
use crate::coordinator::journal;
use crate::coordinator::{NotARecord, RawRecord};
use crate::ids::TopicId;
use crate::metadata::group_config::GroupType;
use crate::record_fields::{Field, Reader, Writer, decode, key, structure, value};
use crate::time::Timestamp;
use bytes::Bytes;

const OFFSET_KEY: i16 = 1;
const GROUP_KEY: i16 = 2;
/// The only version with an expiry. It has no leader epoch and no topic id.
const OFFSET_VALUE_WITH_EXPIRY: i16 = 1;
const OFFSET_VALUE: i16 = 4;
const GROUP_VALUE: i16 = 3;
/// The first flexible version of both values, which is also the latest supported one.
const FLEXIBLE: i16 = 4;

/// The change that a record makes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// `None` deletes the offset.
    Offset { group: String, topic: String, partition: i32, committed: Option<CommittedOffset> },
    /// `None` deletes the group.
    Generation { group: String, stored: Option<Box<StoredGroup>> },
    /// A record of a consumer group of the new protocol, a share group or a streams group.
    GroupMembers { group: String, change: AnyChange },
}

/// Identifies a record. The records of each group follow each other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub group: String,
    pub entry: Entry,
}

/// Identifies a record of a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Entry {
    Generation,
    /// Topic and partition.
    Offset(String, i32),
    GroupMembers((GroupType, group_members::Key)),
}

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    pub offset: i64,
    /// −1 if the client did not send it.
    pub leader_epoch: i32,
    pub metadata: String,
    pub committed: Timestamp,
    /// The expiry that the client requested (OffsetCommit versions 2 to 4).
    pub expires: Option<Timestamp>,
    /// [`TopicId::NONE`] if the record does not contain it.
    pub topic: TopicId,
}

/// A finished generation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredGroup {
    pub protocol_type: String,
    pub generation: i32,
    pub protocol: Option<String>,
    pub leader: Option<String>,
    /// When the group entered its state; −1 if the record's version does not contain it.
    pub state_since: Timestamp,
    pub members: Vec<StoredMember>,
}

/// A member of a finished generation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredMember {
    pub member_id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    pub subscription: Bytes,
    pub assignment: Bytes,
}

structure!(StoredMember {
    member_id,
    instance_id (3, None),
    client_id,
    client_host,
    rebalance_timeout_ms (1, -1),
    session_timeout_ms,
    subscription,
    assignment
});

structure!(StoredGroup { protocol_type, generation, protocol, leader, state_since (2, Timestamp::NONE), members });

impl Change {
    pub fn group(&self) -> &str {
        match self {
            Change::Offset { group, .. } | Change::Generation { group, .. } | Change::GroupMembers { group, .. } => {
                group
            }
        }
    }

    pub fn decode(key: Bytes, value: Option<Bytes>) -> Result<Change, NotARecord> {
        let mut key = Reader::of_key(key);
        match i16::take(&mut key)? {
            0..=OFFSET_KEY => Ok(Change::Offset {
                group: Field::take(&mut key)?,
                topic: Field::take(&mut key)?,
                partition: Field::take(&mut key)?,
                committed: value.map(|value| decode(value, FLEXIBLE)).transpose()?,
            }),
            GROUP_KEY => Ok(Change::Generation {
                group: Field::take(&mut key)?,
                stored: value.map(StoredGroup::decode).transpose()?.map(Box::new),
            }),
            kind => {
                AnyChange::decode(kind, &mut key, value).map(|(group, change)| Change::GroupMembers { group, change })
            }
        }
    }
}

impl journal::Change for Change {
    type Key = Key;

    fn key(&self) -> Key {
        let entry = match self {
            Change::Offset { topic, partition, .. } => Entry::Offset(topic.clone(), *partition),
            Change::Generation { .. } => Entry::Generation,
            Change::GroupMembers { change, .. } => Entry::GroupMembers(change.key()),
        };
        Key { group: self.group().to_owned(), entry }
    }

    fn is_deletion(&self) -> bool {
        match self {
            Change::Offset { committed, .. } => committed.is_none(),
            Change::Generation { stored, .. } => stored.is_none(),
            Change::GroupMembers { change, .. } => change.is_deletion(),
        }
    }

    fn weight_bytes(&self) -> u64 {
        /// The record's framing, the versions and lengths of its key and value, and the numbers of an offset.
        const FIXED_BYTES: usize = 64;
        let variable = match self {
            Change::Offset { group, topic, committed, .. } => {
                group.len() + topic.len() + committed.as_ref().map_or(0, |committed| committed.metadata.len())
            }
            Change::Generation { group, stored } => {
                group.len() + stored.as_ref().map_or(0, |stored| stored.members.iter().map(StoredMember::weight).sum())
            }
            Change::GroupMembers { group, change } => group.len() + change.weight(),
        };
        (FIXED_BYTES + variable) as u64
    }

    fn encode(&self) -> RawRecord {
        match self {
            Change::Offset { group, topic, partition, committed } => {
                let key = key(OFFSET_KEY, |out| {
                    group.put(out);
                    topic.put(out);
                    partition.put(out);
                });
                (key, committed.as_ref().map(CommittedOffset::encode))
            }
            Change::Generation { group, stored } => {
                let stored = stored.as_ref().map(|stored| value(GROUP_VALUE, FLEXIBLE, &**stored));
                (key(GROUP_KEY, |out| group.put(out)), stored)
            }
            Change::GroupMembers { group, change } => change.encode(group),
        }
    }

    fn filler() -> Self {
        // A group without a name has no members.
        Change::Generation { group: String::new(), stored: None }
    }
}

impl CommittedOffset {
    /// The same commit, as if it were made now. Its retention begins anew.
    #[must_use]
    pub fn renewed(self, now: Timestamp) -> Self {
        let retention_ms = self.expires.map(|expires| expires.0.saturating_sub(self.committed.0));
        Self { committed: now, expires: retention_ms.map(|ms| Timestamp(now.0.saturating_add(ms))), ..self }
    }

    pub fn encode(&self) -> Bytes {
        let version = if self.expires.is_some() { OFFSET_VALUE_WITH_EXPIRY } else { OFFSET_VALUE };
        value(version, FLEXIBLE, self)
    }
}

impl Field for CommittedOffset {
    fn put(&self, out: &mut Writer) {
        self.offset.put(out);
        if out.version >= 3 {
            self.leader_epoch.put(out);
        }
        self.metadata.put(out);
        self.committed.put(out);
        if out.version == OFFSET_VALUE_WITH_EXPIRY {
            self.expires.unwrap_or(Timestamp::NONE).put(out);
        }
        out.tagged([(self.topic != TopicId::NONE).then_some(&|out| self.topic.put(out))]);
    }

    fn take(input: &mut Reader) -> Result<Self, NotARecord> {
        let mut committed = Self {
            offset: Field::take(input)?,
            leader_epoch: if input.version >= 3 { Field::take(input)? } else { -1 },
            metadata: Field::take(input)?,
            committed: Field::take(input)?,
            expires: None,
            topic: TopicId::NONE,
        };
        if input.version == OFFSET_VALUE_WITH_EXPIRY {
            // −1 if the client did not request an expiry.
            committed.expires = Some(Timestamp::take(input)?).filter(|expires| *expires != Timestamp::NONE);
        }
        input.tagged(|tag, field| {
            if tag == 0 {
                committed.topic = Field::take(field)?;
            }
            Ok(())
        })?;
        Ok(committed)
    }
}

impl StoredMember {
    fn weight(&self) -> usize {
        let instance = self.instance_id.as_ref().map_or(0, String::len);
        let text = self.member_id.len() + instance + self.client_id.len() + self.client_host.len();
        text + self.subscription.len() + self.assignment.len() + 24
    }
}

impl StoredGroup {
    pub fn decode(bytes: Bytes) -> Result<Self, NotARecord> {
        let mut stored: Self = decode(bytes, FLEXIBLE)?;
        // The first version has only one time-out.
        for member in stored.members.iter_mut().filter(|member| member.rebalance_timeout_ms < 0) {
            member.rebalance_timeout_ms = member.session_timeout_ms;
        }
        Ok(stored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::journal::Change as _;
    use crate::record_fields::TEXT_BYTES_MAX;

    fn offset() -> CommittedOffset {
        CommittedOffset {
            offset: 42,
            leader_epoch: 5,
            metadata: "m".into(),
            committed: Timestamp(1000),
            expires: None,
            topic: TopicId([0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2]),
        }
    }

    fn group() -> StoredGroup {
        StoredGroup {
            protocol_type: "consumer".into(),
            generation: 3,
            protocol: Some("range".into()),
            leader: None,
            state_since: Timestamp(9),
            members: vec![StoredMember {
                member_id: "m1".into(),
                instance_id: Some("i".into()),
                client_id: "c".into(),
                client_host: "/h".into(),
                rebalance_timeout_ms: 300,
                session_timeout_ms: 100,
                subscription: Bytes::from_static(&[1, 2]),
                assignment: Bytes::from_static(&[3]),
            }],
        }
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    fn unhex(digits: &str) -> Bytes {
        let byte = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16).expect("two digits");
        (0..digits.len()).step_by(2).map(byte).collect::<Vec<_>>().into()
    }

    // The expected bytes were written by the classes of Kafka's own group coordinator (4.3; 4.4 writes the same).

    #[test]
    fn encoding_matches_kafka() {
        let committed = Some(offset());
        let (key, value) = Change::Offset { group: "g".into(), topic: "t".into(), partition: 7, committed }.encode();
        assert_eq!(hex(&key), "000100016700017400000007");
        let flexible = "0004000000000000002a00000005026d00000000000003e801001000000000000000010000000000000002";
        assert_eq!(value.map(|value| hex(&value)).as_deref(), Some(flexible));
        let unnamed = CommittedOffset { topic: TopicId::NONE, ..offset() }.encode();
        assert_eq!(hex(&unnamed), "0004000000000000002a00000005026d00000000000003e800");
        let expiring = CommittedOffset { expires: Some(Timestamp(2000)), ..offset() }.encode();
        assert_eq!(hex(&expiring), "0001000000000000002a00016d00000000000003e800000000000007d0");

        let (key, value) = Change::Generation { group: "grp".into(), stored: Some(Box::new(group())) }.encode();
        assert_eq!(hex(&key), "00020003677270");
        let stored = "00030008636f6e73756d657200000003000572616e6765ffff00000000000000090000000100026d31000169000163\
                      00022f680000012c000000640000000201020000000103";
        assert_eq!(value.map(|value| hex(&value)), Some(stored.replace(' ', "")));
        let (_, tombstone) = Change::Generation { group: "grp".into(), stored: None }.encode();
        assert_eq!(tombstone, None);
    }

    #[test]
    fn all_versions_that_kafka_has_written_can_be_read() {
        let plain = CommittedOffset { leader_epoch: -1, topic: TopicId::NONE, ..offset() };
        let offsets = [
            ("0000000000000000002a00016d00000000000003e8", plain.clone()),
            (
                "0001000000000000002a00016d00000000000003e800000000000007d0",
                CommittedOffset { expires: Some(Timestamp(2000)), ..plain.clone() },
            ),
            ("0001000000000000002a00016d00000000000003e8ffffffffffffffff", plain.clone()),
            ("0002000000000000002a00016d00000000000003e8", plain.clone()),
            ("0003000000000000002a0000000500016d00000000000003e8", CommittedOffset { leader_epoch: 5, ..plain }),
            ("0004000000000000002a00000005026d00000000000003e801001000000000000000010000000000000002", offset()),
        ];
        for (written, expected) in offsets {
            assert_eq!(decode(unhex(written), FLEXIBLE), Ok(expected), "{written}");
        }
        let old = |mut group: StoredGroup, version: i16| {
            group.state_since = if version >= 2 { group.state_since } else { Timestamp(-1) };
            group.members[0].rebalance_timeout_ms = if version >= 1 { 300 } else { 100 };
            group.members[0].instance_id.take_if(|_| version < 3);
            group
        };
        let groups = [
            "0008636f6e73756d657200000003000572616e6765ffff0000000100026d3100016300022f68000000640000000201020000000103",
            "0008636f6e73756d657200000003000572616e6765ffff0000000100026d3100016300022f680000012c000000640000000201020000\
             000103",
            "0008636f6e73756d657200000003000572616e6765ffff00000000000000090000000100026d3100016300022f680000012c00000064\
             0000000201020000000103",
            "0008636f6e73756d657200000003000572616e6765ffff00000000000000090000000100026d3100016900016300022f680000012c00\
             0000640000000201020000000103",
            "09636f6e73756d6572000000030672616e676500000000000000000902036d3102690263032f680000012c0000006403010202030000",
        ];
        for (version, fields) in (0..).zip(groups) {
            let written = format!("{version:04x}{fields}").replace(' ', "");
            assert_eq!(StoredGroup::decode(unhex(&written)), Ok(old(group(), version)), "version {version}");
        }
    }

    #[test]
    fn truncated_records_and_unknown_versions_are_refused() {
        let (key, _) = Change::Generation { group: "group".into(), stored: None }.encode();
        for at in 0..key.len() {
            assert!(Change::decode(key.slice(..at), None).is_err());
        }
        assert_eq!(Change::decode(Bytes::from_static(b"\x00\x09"), None), Err(NotARecord::Version(9)));
        for whole in [offset().encode(), CommittedOffset { expires: Some(Timestamp(1)), ..offset() }.encode()] {
            for at in 0..whole.len() {
                assert!(decode::<CommittedOffset>(whole.slice(..at), FLEXIBLE).is_err());
            }
        }
        let whole = value(GROUP_VALUE, FLEXIBLE, &group());
        for at in 0..whole.len() {
            assert!(StoredGroup::decode(whole.slice(..at)).is_err());
        }
    }

    #[test]
    fn long_text_is_truncated_at_a_character_boundary() {
        let member_id = "é".repeat(TEXT_BYTES_MAX);
        let stored = StoredGroup { members: vec![StoredMember { member_id, ..Default::default() }], ..group() };
        let read = StoredGroup::decode(value(GROUP_VALUE, FLEXIBLE, &stored)).expect("the record is valid");
        assert_eq!(read.members[0].member_id.len(), TEXT_BYTES_MAX - 1);
    }

    #[test]
    fn a_renewed_offset_keeps_the_retention_that_its_client_has_requested() {
        let at = |committed, expires: Option<i64>| CommittedOffset {
            committed: Timestamp(committed),
            expires: expires.map(Timestamp),
            ..offset()
        };
        assert_eq!(at(100, None).renewed(Timestamp(5_000)), at(5_000, None));
        assert_eq!(at(100, Some(130)).renewed(Timestamp(5_000)), at(5_000, Some(5_030)));
    }
}
