//! The records of the metadata log.
//!
//! They are encoded with Protocol Buffers (declared by derive macros, without a compiler), one message per record of a
//! Kafka record batch. So the same tools can read this log and all others. Tags are never reused.
//!
//! **Versions.** [`Record::since`] is the `metadata.version` from which on a record may be written. [`super::apply`]
//! refuses records above the finalized level. So a cluster of different releases writes only records that all members
//! can read.
//!
//! **Unknown data is refused.** [`Record::from_bytes`] refuses unknown kinds of records *and unknown fields*. Protocol
//! Buffers skips unknown fields silently, but the length then differs.

pub use super::access::AclRecord;
use super::apply::RESOURCE_GROUP;
pub use super::credentials::{
    ClusterSecretRecord, DelegationTokenRecord, DelegationTokenRemovedRecord, OldScramCredentialRecord,
    ScramCredentialRecord, ScramCredentialRemovedRecord,
};
use super::features;
pub use super::history::HistoryRecord;
use super::log_comparison::ComparisonRecord;
pub use super::mirror::records::{MirrorRecord, SeenRecord, SourceEpochsRecord};
pub use super::ownership::OwnershipRecord;
pub use super::remote::RemoteRecord;
use super::sessions::{SessionRecord, SessionRemovedRecord};
pub use super::undo::{RetentionRecord, UndoRecord};
use prost::Message;

/// The highest level that this release supports. Up to 33 (4.4-IV2), the levels have Kafka's numbers.
pub const METADATA_VERSION_LATEST: i16 = 34;
/// The lowest level that this release can read (4.3-IV0). It is the only level of the first release.
pub const METADATA_VERSION_MIN: i16 = 30;
/// The level from which on there are transactions. The first release supports only the level below, so that none of its
/// brokers is in a cluster with transactions: its leaders refuse transactional batches, and its followers ignore markers.
pub const TRANSACTIONS_SINCE: i16 = 31;
/// The lowest level with ACLs.
pub const ACLS_SINCE: i16 = 31;
/// The level from which on a user's old password can stay valid after a change.
pub const OLD_PASSWORDS_SINCE: i16 = 34;
/// The feature that determines the record formats.
pub const METADATA_VERSION: &str = "metadata.version";
/// The feature that determines how clients use transactions: with level 2, each transaction has its own producer epoch, and
/// the leaders of partitions add them to transactions (KIP-890). Lower levels are the protocol before.
pub const TRANSACTION_VERSION: &str = "transaction.version";
pub const TRANSACTION_VERSION_LATEST: i16 = 2;

/// The id of the cluster. The first record of every log.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ClusterRecord {
    /// 22 characters, base64url.
    #[prost(string, tag = "1")]
    pub cluster_id: String,
}

/// A feature's finalized level (KIP-584).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FeatureLevelRecord {
    #[prost(string, tag = "1")]
    pub name: String,
    /// Zero removes the feature.
    #[prost(int32, tag = "2")]
    pub level: i32,
    /// Only set in snapshots: the epoch of the finalized features. Otherwise the record's own offset is used.
    #[prost(int64, optional, tag = "3")]
    pub features_epoch: Option<i64>,
}

/// An address at which clients can reach a broker.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ListenerRecord {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub host: String,
    #[prost(uint32, tag = "3")]
    pub port: u32,
}

/// Identifies the log of a partition.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LogRecord {
    #[prost(bytes = "vec", tag = "1")]
    pub topic_id: Vec<u8>,
    #[prost(int32, tag = "2")]
    pub partition: i32,
}

/// The levels of a feature that a broker's release supports (KIP-584).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FeatureRangeRecord {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(int32, tag = "2")]
    pub min: i32,
    #[prost(int32, tag = "3")]
    pub max: i32,
}

/// A broker process has started. When it is applied, the leader epoch of all partitions that the broker leads
/// increases.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RegisterBrokerRecord {
    #[prost(int32, tag = "1")]
    pub node_id: i32,
    /// Random; generated at each start of the process.
    #[prost(bytes = "vec", tag = "2")]
    pub incarnation: Vec<u8>,
    /// Random; generated once for each data directory.
    #[prost(bytes = "vec", tag = "3")]
    pub directory_id: Vec<u8>,
    #[prost(string, optional, tag = "4")]
    pub rack: Option<String>,
    #[prost(message, repeated, tag = "5")]
    pub listeners: Vec<ListenerRecord>,
    /// The previous process was shut down cleanly, with everything synced.
    #[prost(bool, tag = "6")]
    pub clean: bool,
    /// Logs that have lost records.
    #[prost(message, repeated, tag = "7")]
    pub damaged: Vec<LogRecord>,
    /// Only set in snapshots. Otherwise the record's own offset is the broker epoch.
    #[prost(int64, optional, tag = "8")]
    pub broker_epoch: Option<i64>,
    /// The broker stays fenced until a [`BrokerStateRecord`] reports that it has caught up.
    #[prost(bool, tag = "9")]
    pub fenced: bool,
    /// The address at which other brokers open sessions with this one, `host:port`. Absent for a single broker.
    #[prost(string, optional, tag = "10")]
    pub replication_address: Option<String>,
    /// If empty, the broker only supports `metadata.version` at [`METADATA_VERSION_MIN`].
    #[prost(message, repeated, tag = "11")]
    pub features: Vec<FeatureRangeRecord>,
    /// Only set in snapshots: the last decided request of this process. Otherwise there has been none.
    #[prost(int64, optional, tag = "12")]
    pub last_seq: Option<i64>,
}

/// The complete state of a registered broker.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BrokerStateRecord {
    #[prost(int32, tag = "1")]
    pub node_id: i32,
    #[prost(int64, tag = "2")]
    pub broker_epoch: i64,
    /// The broker leads no partition and is in no in-sync set.
    #[prost(bool, tag = "3")]
    pub fenced: bool,
    /// The broker is shutting down. It does not become leader and joins no in-sync set.
    #[prost(bool, tag = "4")]
    pub in_controlled_shutdown: bool,
    /// Logs that have failed on the broker.
    #[prost(message, repeated, tag = "5")]
    pub offline: Vec<LogRecord>,
}

/// The broker was removed from the cluster. It can register again.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BrokerUnregisteredRecord {
    #[prost(int32, tag = "1")]
    pub node_id: i32,
    #[prost(int64, tag = "2")]
    pub broker_epoch: i64,
}

/// The records that follow in the same entry are the decision on this request of a broker. The whole entry is discarded
/// if this request or a later one of the broker was already decided, or if the broker has registered again.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RequestRecord {
    #[prost(int32, tag = "1")]
    pub node_id: i32,
    #[prost(int64, tag = "2")]
    pub broker_epoch: i64,
    #[prost(int64, tag = "3")]
    pub seq: i64,
}

/// A new topic. Records of its partitions follow.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TopicRecord {
    #[prost(bytes = "vec", tag = "1")]
    pub topic_id: Vec<u8>,
    #[prost(string, tag = "2")]
    pub name: String,
}

/// The complete state of a partition. A record with the next unused number adds a partition to the topic.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PartitionRecord {
    #[prost(bytes = "vec", tag = "1")]
    pub topic_id: Vec<u8>,
    #[prost(int32, tag = "2")]
    pub partition: i32,
    /// In order of preference.
    #[prost(int32, repeated, tag = "3")]
    pub replicas: Vec<i32>,
    #[prost(int32, repeated, tag = "4")]
    pub isr: Vec<i32>,
    /// −1: none.
    #[prost(sint32, tag = "5")]
    pub leader: i32,
    #[prost(int32, tag = "6")]
    pub leader_epoch: i32,
    #[prost(int32, tag = "7")]
    pub partition_epoch: i32,
    /// Eligible leader replicas (KIP-966).
    #[prost(int32, repeated, tag = "8")]
    pub elr: Vec<i32>,
    /// Replicas that were in the in-sync set or in `elr` since the in-sync set became too small, and are in neither now
    /// (KIP-966).
    #[prost(int32, repeated, tag = "9")]
    pub last_known_elr: Vec<i32>,
    /// The last leader, if the partition has no leader now.
    #[prost(int32, optional, tag = "10")]
    pub last_known_leader: Option<i32>,
    /// Replicas that a reassignment adds (KIP-455).
    #[prost(int32, repeated, tag = "11")]
    pub adding_replicas: Vec<i32>,
    /// Replicas that a reassignment removes when the added ones are in sync.
    #[prost(int32, repeated, tag = "12")]
    pub removing_replicas: Vec<i32>,
    /// The last leader epoch whose leader may lack committed records. Absent if there was none.
    #[prost(int32, optional, tag = "13")]
    pub unclean_epoch: Option<i32>,
    /// Records were acknowledged with a different durability and may not be synced on all in-sync replicas.
    #[prost(bool, tag = "14")]
    pub unsynced: bool,
    /// For each of `adding_replicas`, the partition epoch in which it was added, or zero. Empty before `chronik.marks`.
    #[prost(int32, repeated, tag = "15")]
    pub adding_since: Vec<i32>,
    /// Absent if it is empty, and so before `chronik.release`.
    #[prost(message, optional, boxed, tag = "16")]
    pub comparison: Option<Box<ComparisonRecord>>,
}

/// A topic was deleted for good, with its partitions and its configuration. It may have been soft-deleted before
/// ([`UndoRecord`]).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TopicDeletedRecord {
    #[prost(bytes = "vec", tag = "1")]
    pub topic_id: Vec<u8>,
}

/// One configuration of one resource.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ConfigRecord {
    /// Kafka's number for the type of resource: 2 topic, 4 broker, 32 group.
    #[prost(int32, tag = "1")]
    pub resource_type: i32,
    /// A topic name, a group id, a broker id, or empty for all brokers.
    #[prost(string, tag = "2")]
    pub resource_name: String,
    #[prost(string, tag = "3")]
    pub name: String,
    /// Absent: the configuration was removed.
    #[prost(string, optional, tag = "4")]
    pub value: Option<String>,
}

/// All producer ids below `next` have been assigned to brokers.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ProducerIdsRecord {
    #[prost(int64, tag = "1")]
    pub next: i64,
}

/// One quota of one entity (KIP-546). The entity has the parts that are present. An empty name is the default.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ClientQuotaRecord {
    #[prost(string, optional, tag = "1")]
    pub user: Option<String>,
    #[prost(string, optional, tag = "2")]
    pub client_id: Option<String>,
    #[prost(string, optional, tag = "3")]
    pub address: Option<String>,
    /// Kafka's name of the quota.
    #[prost(string, tag = "4")]
    pub key: String,
    /// The bits of an IEEE 754 double. Absent: the quota was removed.
    #[prost(fixed64, optional, tag = "5")]
    pub value: Option<u64>,
}

/// A record of the metadata log.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum Record {
    #[prost(message, tag = "1")]
    Cluster(ClusterRecord),
    #[prost(message, tag = "2")]
    FeatureLevel(FeatureLevelRecord),
    #[prost(message, tag = "3")]
    RegisterBroker(RegisterBrokerRecord),
    #[prost(message, tag = "4")]
    Topic(TopicRecord),
    #[prost(message, tag = "5")]
    Partition(PartitionRecord),
    #[prost(message, tag = "6")]
    TopicDeleted(TopicDeletedRecord),
    #[prost(message, tag = "7")]
    Config(ConfigRecord),
    #[prost(message, tag = "8")]
    ProducerIds(ProducerIdsRecord),
    #[prost(message, tag = "9")]
    BrokerState(BrokerStateRecord),
    #[prost(message, tag = "10")]
    BrokerUnregistered(BrokerUnregisteredRecord),
    #[prost(message, tag = "11")]
    Request(RequestRecord),
    #[prost(message, tag = "12")]
    ScramCredential(ScramCredentialRecord),
    #[prost(message, tag = "13")]
    ScramCredentialRemoved(ScramCredentialRemovedRecord),
    #[prost(message, tag = "16")]
    ClientQuota(ClientQuotaRecord),
    #[prost(message, tag = "17")]
    DelegationToken(DelegationTokenRecord),
    #[prost(message, tag = "18")]
    DelegationTokenRemoved(DelegationTokenRemovedRecord),
    #[prost(message, tag = "19")]
    ClusterSecret(ClusterSecretRecord),
    #[prost(message, tag = "14")]
    Acl(AclRecord),
    /// The rule was removed.
    #[prost(message, tag = "15")]
    AclRemoved(AclRecord),
    #[prost(message, tag = "20")]
    OldScramCredential(OldScramCredentialRecord),
    #[prost(message, tag = "21")]
    Undo(UndoRecord),
    #[prost(message, tag = "22")]
    Remote(RemoteRecord),
    /// All objects of an erased topic are deleted.
    #[prost(message, tag = "23")]
    RemotePurged(TopicDeletedRecord),
    #[prost(message, tag = "24")]
    History(HistoryRecord),
    #[prost(message, tag = "25")]
    Ownership(OwnershipRecord),
    #[prost(message, tag = "26")]
    Mirror(MirrorRecord),
    #[prost(message, tag = "27")]
    SourceEpochs(SourceEpochsRecord),
    #[prost(message, tag = "28")]
    MirrorSeen(SeenRecord),
    #[prost(message, tag = "29")]
    Session(SessionRecord),
    #[prost(message, tag = "30")]
    SessionRemoved(SessionRemovedRecord),
    /// Waits for [`features::RELEASE_0_6`].
    #[prost(message, tag = "31")]
    Retention(RetentionRecord),
    /// Waits for [`features::RELEASE_0_6`].
    #[prost(message, tag = "32")]
    MirroredSetting(super::mirror::settings::MirroredSettingRecord),
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Envelope {
    #[prost(
        oneof = "Record",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30, 31, 32"
    )]
    record: Option<Record>,
}

/// The content of an entry in the Raft log. Its records take effect together or not at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// The term in which the records were decided. The decision is based on the state of the controller of that term,
    /// so the records are ignored if the entry has another term.
    pub term: u64,
    pub records: Vec<Record>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct FactsEnvelope {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(message, repeated, tag = "2")]
    records: Vec<Envelope>,
}

impl Facts {
    pub fn to_bytes(&self) -> Vec<u8> {
        let records = self.records.iter().map(|record| Envelope { record: Some(record.clone()) });
        FactsEnvelope { term: self.term, records: records.collect() }.encode_to_vec()
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Facts, NotARecord> {
        let envelope = FactsEnvelope::decode(bytes).map_err(|cause| NotARecord::Malformed(cause.to_string()))?;
        // As in [`Record::from_bytes`].
        let encoded_bytes = envelope.encoded_len();
        let records = envelope.records.into_iter().map(|envelope| envelope.record.ok_or(NotARecord::UnknownKind));
        let facts = Facts { term: envelope.term, records: records.collect::<Result<_, _>>()? };
        if encoded_bytes != bytes.len() {
            return Err(NotARecord::UnknownFields);
        }
        Ok(facts)
    }
}

/// Why bytes are not a valid record for this release.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotARecord {
    #[error("it cannot be read: {0}")]
    Malformed(String),
    #[error("its kind is not known to this release; a later one has written it")]
    UnknownKind,
    #[error("it has fields that are not known to this release; a later one has written it")]
    UnknownFields,
}

impl Record {
    /// The lowest `metadata.version` at which this record may be written.
    pub fn since(&self) -> i16 {
        match self {
            Record::FeatureLevel(record) => {
                features::feature(&record.name).map_or(METADATA_VERSION_MIN, |feature| feature.requires)
            }
            Record::Config(config) if config.resource_type == RESOURCE_GROUP => features::GROUPS_SINCE,
            Record::Cluster(_)
            | Record::RegisterBroker(_)
            | Record::Topic(_)
            | Record::Partition(_)
            | Record::TopicDeleted(_)
            | Record::Config(_)
            | Record::ProducerIds(_)
            | Record::BrokerState(_)
            | Record::BrokerUnregistered(_)
            | Record::Request(_) => 30,
            Record::ScramCredential(_)
            | Record::ScramCredentialRemoved(_)
            | Record::ClientQuota(_)
            | Record::DelegationToken(_)
            | Record::DelegationTokenRemoved(_)
            | Record::ClusterSecret(_) => 31,
            Record::Acl(_) | Record::AclRemoved(_) => ACLS_SINCE,
            Record::OldScramCredential(_) => OLD_PASSWORDS_SINCE,
            Record::Undo(_)
            | Record::Retention(_)
            | Record::MirroredSetting(_)
            | Record::Remote(_)
            | Record::RemotePurged(_)
            | Record::History(_)
            | Record::Ownership(_)
            | Record::Mirror(_)
            | Record::SourceEpochs(_)
            | Record::MirrorSeen(_)
            | Record::Session(_)
            | Record::SessionRemoved(_) => features::GROUPS_SINCE,
        }
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        Envelope { record: Some(self.clone()) }.encode_to_vec()
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Record, NotARecord> {
        let envelope = Envelope::decode(bytes).map_err(|cause| NotARecord::Malformed(cause.to_string()))?;
        let encoded_bytes = envelope.encoded_len();
        let record = envelope.record.ok_or(NotARecord::UnknownKind)?;
        // Each record has exactly one encoding, so a different length means that a field was skipped.
        if encoded_bytes != bytes.len() {
            return Err(NotARecord::UnknownFields);
        }
        Ok(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_round_trip() {
        let record = Record::Partition(PartitionRecord {
            topic_id: vec![7; 16],
            partition: 3,
            replicas: vec![1, 2],
            isr: vec![1],
            leader: -1,
            leader_epoch: 4,
            partition_epoch: 9,
            elr: vec![2],
            last_known_elr: vec![3],
            last_known_leader: Some(1),
            adding_replicas: vec![4],
            adding_since: vec![8],
            removing_replicas: vec![1],
            unclean_epoch: Some(0),
            unsynced: true,
            comparison: Some(Box::new(ComparisonRecord { awaited: vec![2], ..Default::default() })),
        });
        assert_eq!(Record::from_bytes(&record.to_bytes()), Ok(record));
    }

    #[test]
    fn entries_round_trip_and_unknown_content_is_refused() {
        let facts = Facts {
            term: 7,
            records: vec![
                Record::ProducerIds(ProducerIdsRecord { next: 0 }),
                Record::Cluster(ClusterRecord { cluster_id: "c".into() }),
            ],
        };
        let bytes = facts.to_bytes();
        assert_eq!(Facts::from_bytes(&bytes), Ok(facts));
        // An additional record of an unknown kind, and an additional field 15.
        let with = |more: &[u8]| [&bytes[..], more].concat();
        assert_eq!(Facts::from_bytes(&with(&[0x12, 0x03, 0x9a, 0x06, 0x00])), Err(NotARecord::UnknownKind));
        assert_eq!(Facts::from_bytes(&with(&[0x78, 0x01])), Err(NotARecord::UnknownFields));
    }

    #[test]
    fn unknown_records_and_fields_are_refused() {
        assert_eq!(Record::from_bytes(&[]), Err(NotARecord::UnknownKind));
        // Field 99 with an empty message: an unknown kind of record.
        assert_eq!(Record::from_bytes(&[0x9a, 0x06, 0x00]), Err(NotARecord::UnknownKind));
        // A known kind of record with an additional field 15, a varint.
        let mut with_more = Record::Cluster(ClusterRecord { cluster_id: "c".into() }).to_bytes();
        with_more.extend([0x78, 0x01]);
        with_more[1] += 2;
        assert_eq!(Record::from_bytes(&with_more), Err(NotARecord::UnknownFields));
        assert!(matches!(Record::from_bytes(&[0x0a, 0x7f, 0x01]), Err(NotARecord::Malformed(_))));
    }
}
