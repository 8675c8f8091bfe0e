//! Decides whether a log on a node is served (own), deleted (removed), or kept and reported (stray).
//!
//! A log stores a [`LogIdentity`] among its values. [`Image::judge_log`] compares it with the metadata:
//!
//! | The metadata | The log identity | Verdict |
//! |---|---|---|
//! | any | of another cluster, or of a rival history | stray |
//! | gives the node this replica | any other, or none | own |
//! | adds the replica to the node | written for this addition | own |
//! | adds it, or does not name it | of this node, and known to the metadata | removed |
//! | adds it, or does not name it | any other, or none | stray; removed if the log has no identity and has never had a record |

use super::history::{MetadataPosition, Standing};
use super::image::{Image, Partition};
use crate::ids::{LogId, NodeId};
use prost::Message;

/// The key of the log identity among the values of a log.
pub const META_KEY: &str = "log.mark";

/// The replica that a log was written for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogIdentity {
    pub metadata_position: MetadataPosition,
    pub node: NodeId,
    /// The process that has written the identity.
    incarnation: [u8; 16],
    /// See [`Partition::added_in`].
    added_in: i32,
    /// The log was found to be newer than the metadata, which may have passed its position since.
    pub was_newer: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct StoredLogMark {
    #[prost(bytes = "vec", tag = "1")]
    mark: Vec<u8>,
    #[prost(int32, tag = "2")]
    node: i32,
    #[prost(bytes = "vec", tag = "3")]
    incarnation: Vec<u8>,
    #[prost(int32, tag = "4")]
    added_in: i32,
    #[prost(bool, tag = "5")]
    was_newer: bool,
}

/// What a log is to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is the log of the node's replica.
    Own,
    /// Its replica was removed from the node, or its topic was erased.
    Removed,
    /// It is not the log of a replica, and nothing proves its deletion.
    Stray(Stray),
}

/// Why a log is neither served nor deleted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Stray {
    #[error("it has no log identity")]
    NoIdentity,
    #[error("it is newer than the metadata, which may be an older copy")]
    Newer,
    #[error("it is from before a recovery or a restore, and newer than the metadata that was kept")]
    Former,
    #[error("it belongs to another restore or recovery of this cluster")]
    Rival,
    #[error("it belongs to cluster {0}")]
    Foreign(String),
    #[error("it belongs to node {0}")]
    OtherNode(NodeId),
    #[error("its log identity cannot be read: {0}")]
    Unreadable(String),
}

impl LogIdentity {
    pub fn to_bytes(&self) -> Vec<u8> {
        let (mark, incarnation) = (self.metadata_position.to_bytes(), self.incarnation.to_vec());
        StoredLogMark { mark, node: self.node.0, incarnation, added_in: self.added_in, was_newer: self.was_newer }
            .encode_to_vec()
    }

    /// `None` if the bytes are not a log identity. Fields that later releases add are skipped.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let StoredLogMark { mark, node, incarnation, added_in, was_newer } = StoredLogMark::decode(bytes).ok()?;
        let (metadata_position, incarnation) = (MetadataPosition::from_bytes(&mark)?, incarnation.try_into().ok()?);
        Some(Self { metadata_position, node: NodeId(node), incarnation, added_in, was_newer })
    }

    /// Whether a log with this identity need not get the `present` one.
    pub fn is_as_good_as(&self, present: &Self) -> bool {
        (self.metadata_position.history, self.node, self.was_newer)
            == (present.metadata_position.history, present.node, false)
            && [0, self.added_in].contains(&present.added_in)
    }
}

impl Partition {
    /// The partition epoch in which a reassignment began to add this replica. Zero if the replica is complete, or if the
    /// reassignment began before `chronik.marks` was finalized.
    pub fn added_in(&self, node: NodeId) -> i32 {
        self.adding_since.get(&node).copied().unwrap_or(0)
    }
}

impl Image {
    /// The partition, if this node has a replica of it. Its topic may be soft-deleted.
    pub fn replica_of(&self, node: NodeId, log: LogId) -> Option<&Partition> {
        self.existing_or_soft_deleted(log.topic)?
            .partition(log.partition)
            .filter(|state| state.replicas.contains(&node))
    }

    /// Whether the node's replica is being added, nothing depends on it, and only a log whose identity was written for
    /// it is its own.
    pub fn is_new_replica(&self, node: NodeId, log: LogId) -> bool {
        self.replica_of(node, log).is_some_and(|state| state.added_in(node) > 0 && !state.depends_on(node))
    }

    /// The identity for the log of this node's replica. `None` if there is no such replica.
    pub fn log_identity(&self, node: NodeId, log: LogId) -> Option<LogIdentity> {
        let added_in = self.replica_of(node, log)?.added_in(node);
        let incarnation = self.broker(node)?.incarnation;
        Some(LogIdentity { metadata_position: self.metadata_position(), node, incarnation, added_in, was_newer: false })
    }

    /// Compares a log of this node with the metadata, which must contain the registration of the running process. `is_empty`:
    /// the log ends at offset 0.
    pub fn judge_log(&self, node: NodeId, log: LogId, found: Option<&LogIdentity>, is_empty: bool) -> Verdict {
        let replica = self.replica_of(node, log);
        let takes_any = replica.is_some() && !self.is_new_replica(node, log);
        let Some(found) = found else {
            return match (takes_any, is_empty) {
                (true, _) => Verdict::Own,
                (false, true) => Verdict::Removed,
                (false, false) => Verdict::Stray(Stray::NoIdentity),
            };
        };
        // An earlier process has seen no record from this registration on. An older copy of the metadata may have
        // reached the identity's position with such records.
        let is_after_registration = self.broker(node).is_some_and(|broker| {
            broker.incarnation != found.incarnation && found.metadata_position.position > broker.epoch
        });
        Verdict::Stray(match self.standing(&found.metadata_position) {
            Standing::Foreign => Stray::Foreign(found.metadata_position.cluster_id.clone()),
            Standing::Rival => Stray::Rival,
            _ if takes_any => return Verdict::Own,
            _ if found.node != node => Stray::OtherNode(found.node),
            Standing::Former => Stray::Former,
            Standing::Newer => Stray::Newer,
            Standing::Known if found.was_newer || is_after_registration => Stray::Newer,
            Standing::Known if replica.is_some_and(|it| it.added_in(node) == found.added_in) => return Verdict::Own,
            Standing::Known => return Verdict::Removed,
        })
    }
}
