//! The keys of objects, below a folder that is named after the cluster id.
//!
//! ```text
//! topics/TOPIC-ID/PARTITION/{records,pages,manifests}/END-VERSION-EPOCH-NONCE
//! owners/GENERATION-POSITION-NONCE-HISTORY
//! owners/node-NODE
//! earlier/GENERATION-TIME
//! state/check/NODE
//! state/metadata
//! state/offsets/PARTITION
//! state/schemas
//! state/shares/PARTITION
//! ```

use super::earlier::Earlier;
use crate::ids::{LeaderEpoch, LogId, Offset, TopicId};
use crate::metadata::ownership::{Claim, OWNERS};
use crate::metadata::remote::Stamp;
use crate::record_fields::structure;

/// The folder with what a restore needs besides the records. Only its objects are overwritten.
pub const STATE: &str = "state";
/// The folder in which each node writes and deletes an object when it starts.
pub const CHECK: &str = "state/check";
pub const METADATA: &str = "state/metadata";
pub const OFFSETS: &str = "state/offsets";
pub const SCHEMAS: &str = "state/schemas";
pub const SHARES: &str = "state/shares";
/// The folder of [`super::earlier`].
pub const EARLIER: &str = "earlier";
pub const TOPICS: &str = "topics";

/// The committed offsets of the groups in this partition of `__consumer_offsets`.
pub fn offsets(partition: i32) -> String {
    format!("{OFFSETS}/{partition}")
}

/// The start offsets of the share partitions in this partition of `__share_group_state`.
pub fn shares(partition: i32) -> String {
    format!("{SHARES}/{partition}")
}

pub fn topic_folder(topic: TopicId) -> String {
    format!("{TOPICS}/{topic}")
}

/// Whether the tier writes such keys. Other objects in its folders, such as a backup, are never deleted.
pub fn is_own(key: &str) -> bool {
    let is_numbered = |prefix: &str| {
        let number = key.strip_prefix(prefix).and_then(|number| number.parse::<i32>().ok());
        number.is_some_and(|number| key == format!("{prefix}{number}"))
    };
    let is_of_partition = |log| Kind::ALL.into_iter().any(|kind| Name::parse(log, kind, key).is_some());
    [METADATA, SCHEMAS].contains(&key)
        || [CHECK, OFFSETS, SHARES].iter().any(|folder| is_numbered(&format!("{folder}/")))
        || is_numbered(&format!("{OWNERS}/node-"))
        || Claim::parse(key).is_some()
        || Earlier::parse(key).is_some()
        || log_of(key).is_some_and(is_of_partition)
}

/// The partition that the folders of a key name.
fn log_of(key: &str) -> Option<LogId> {
    let mut parts = key.split('/').skip(1);
    let topic = TopicId(u128::from_str_radix(parts.next()?, 16).ok()?.to_be_bytes());
    Some(LogId { topic, partition: parts.next()?.parse().ok()? })
}

structure!(Stamp { epoch, version, nonce });

/// What an object of a partition contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Manifest,
    Page,
    Records,
}

impl Kind {
    /// Each kind comes before those that it names.
    pub const ALL: [Self; 3] = [Self::Manifest, Self::Page, Self::Records];

    pub fn folder(self, log: LogId) -> String {
        let name = match self {
            Self::Manifest => "manifests",
            Self::Page => "pages",
            Self::Records => "records",
        };
        format!("{}/{}/{name}", topic_folder(log.topic), log.partition)
    }
}

/// Identifies an object of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    pub kind: Kind,
    /// The offset after its last record. The keys of a folder are in this order.
    pub end: Offset,
    pub stamp: Stamp,
}

impl Name {
    pub fn key(&self, log: LogId) -> String {
        let Stamp { epoch, version, nonce } = self.stamp;
        format!("{}/{:020}-{version}-{epoch}-{nonce:016x}", self.kind.folder(log), self.end.0)
    }

    /// The partition and the name of the manifest with this key.
    pub fn of_manifest(key: &str) -> Option<(LogId, Self)> {
        let log = log_of(key)?;
        Some((log, Self::parse(log, Kind::Manifest, key)?))
    }

    /// `None` if [`Name::key`] does not return such a key.
    pub fn parse(log: LogId, kind: Kind, key: &str) -> Option<Self> {
        let mut parts = key.rsplit_once('/')?.1.split('-');
        let (end, version) = (Offset(parts.next()?.parse().ok()?), parts.next()?.parse().ok()?);
        let (epoch, nonce) = (LeaderEpoch(parts.next()?.parse().ok()?), u64::from_str_radix(parts.next()?, 16).ok()?);
        Some(Self { kind, end, stamp: Stamp { epoch, version, nonce } }).filter(|name| name.key(log) == key)
    }
}
