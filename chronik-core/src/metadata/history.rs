//! Histories of the metadata, and the metadata positions that say whose data a storage location holds and how new it
//! is.
//!
//! A **history** is one sequence of metadata records. A cluster begins with generation 0. A restore or a recovery keeps the
//! cluster's id and begins another history, because its records differ from those that the former nodes have or still write.
//!
//! A **storage location** is a log, an engine's directory, a prefix in an object store or a backup. It stores the
//! [`MetadataPosition`] of the metadata that wrote to it. Before a broker serves from such a location, writes to it or deletes in
//! it, it asks [`Image::standing`].

use super::apply::ApplyError;
use super::controller::{Decision, feature_level};
use super::features::GROUPS_SINCE;
use super::image::Image;
use super::records::{METADATA_VERSION, Record};
use crate::ids::Offset;
use crate::names;
use prost::Message;
use std::fmt;

/// The feature from which on metadata and storage locations may have metadata positions that earlier releases cannot
/// read or would not maintain.
pub const MARKS: &str = "chronik.marks";

/// Identifies a history among those of one cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct History {
    /// Higher than that of the history from which this one was made.
    pub generation: u32,
    /// Random, and zero in generation 0. Two restores of the same state differ only in this.
    pub id: [u8; 16],
}

/// The present history, and the part that it shares with the one before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Lineage {
    present: History,
    /// The former history, and the position up to which both have the same records.
    shared: Option<(History, Offset)>,
}

/// The state of the metadata that has written to a storage location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetadataPosition {
    pub cluster_id: String,
    pub history: History,
    /// The metadata had all records before this offset.
    pub position: Offset,
}

/// How a metadata position relates to the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The metadata has all records that the writer had. So whatever the writer knew and the metadata lacks was deleted.
    Known,
    /// The writer had later records of the same history. The metadata lags, or is an older copy.
    Newer,
    /// The writer belonged to an earlier generation of this cluster, and had records that this history lacks.
    Former,
    /// The writer belonged to another history of this cluster, of the same or a later generation.
    Rival,
    /// The writer belonged to another cluster.
    Foreign,
}

/// A history, as records and metadata positions store it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HistoryId {
    #[prost(uint32, tag = "1")]
    pub generation: u32,
    #[prost(bytes = "vec", tag = "2")]
    pub id: Vec<u8>,
}

/// Another history begins.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HistoryRecord {
    #[prost(message, required, tag = "1")]
    pub history: HistoryId,
    /// The history whose log this one continues. Absent if the log is new.
    #[prost(message, optional, tag = "2")]
    pub former: Option<HistoryId>,
    /// Both have the same records before this offset.
    #[prost(int64, tag = "3")]
    pub shared_until: i64,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct StoredMark {
    #[prost(string, tag = "1")]
    cluster_id: String,
    #[prost(message, required, tag = "2")]
    history: HistoryId,
    #[prost(int64, tag = "3")]
    position: i64,
}

impl History {
    /// The history after this one. `id` is random.
    pub fn next(self, id: [u8; 16]) -> Self {
        Self { generation: self.generation.saturating_add(1), id }
    }

    /// The record that begins this history in a new log.
    pub fn to_record(self) -> Record {
        Lineage { present: self, shared: None }.to_record()
    }

    fn stored(self) -> HistoryId {
        HistoryId { generation: self.generation, id: self.id.to_vec() }
    }

    fn of(stored: &HistoryId) -> Option<Self> {
        Some(Self { generation: stored.generation, id: stored.id.as_slice().try_into().ok()? })
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.generation {
            0 => f.write_str("generation 0"),
            generation => write!(f, "generation {generation} ({})", names::cluster_id_text(self.id)),
        }
    }
}

impl Lineage {
    fn to_record(self) -> Record {
        Record::History(HistoryRecord {
            history: self.present.stored(),
            former: self.shared.map(|(former, _)| former.stored()),
            shared_until: self.shared.map_or(0, |(_, until)| until.0),
        })
    }
}

impl MetadataPosition {
    pub fn to_bytes(&self) -> Vec<u8> {
        let (cluster_id, history) = (self.cluster_id.clone(), self.history.stored());
        StoredMark { cluster_id, history, position: self.position.0 }.encode_to_vec()
    }

    /// `None` if the bytes are not a metadata position. Fields that later releases add are skipped.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let StoredMark { cluster_id, history, position } = StoredMark::decode(bytes).ok()?;
        Some(Self { cluster_id, history: History::of(&history)?, position: Offset(position) })
    }
}

impl fmt::Display for MetadataPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cluster {}, {}, metadata offset {}", self.cluster_id, self.history, self.position)
    }
}

impl Image {
    pub fn history(&self) -> History {
        self.lineage.present
    }

    /// The id by which the nodes of a cluster recognise each other: that of the cluster, and after generation 0 also the
    /// history. So nodes of all releases refuse those of another history, and only a single node may begin one.
    pub fn id_among_nodes(&self) -> String {
        match self.history() {
            History { generation: 0, .. } => self.cluster_id.to_string(),
            history => format!("{}, {history}", self.cluster_id),
        }
    }

    /// Whether [`MARKS`] is finalized.
    pub fn has_marks(&self) -> bool {
        self.feature_level(MARKS) > 0
    }

    /// The metadata position for a storage location that is written on the basis of this image, which must be
    /// committed.
    pub fn metadata_position(&self) -> MetadataPosition {
        MetadataPosition {
            cluster_id: self.cluster_id.to_string(),
            history: self.history(),
            position: self.position.next,
        }
    }

    /// Compares the metadata position of a storage location with this image.
    pub fn standing(&self, written_at: &MetadataPosition) -> Standing {
        let Lineage { present, shared } = self.lineage;
        if written_at.cluster_id != *self.cluster_id {
            Standing::Foreign
        } else if written_at.history == present {
            if written_at.position <= self.position.next { Standing::Known } else { Standing::Newer }
        } else if shared.is_some_and(|(former, until)| written_at.history == former && written_at.position <= until) {
            Standing::Known
        } else if written_at.history.generation < present.generation {
            Standing::Former
        } else {
            Standing::Rival
        }
    }

    /// The record of the history, unless it is the first one.
    pub(super) fn history_record(&self) -> Option<Record> {
        (self.lineage != Lineage::default()).then(|| self.lineage.to_record())
    }

    pub(super) fn apply_history(&mut self, record: &HistoryRecord) -> Result<(), ApplyError> {
        if !self.has_marks() {
            return Err(ApplyError::Malformed("a history, while chronik.marks is not finalized"));
        }
        let of = |stored| History::of(stored).ok_or(ApplyError::Malformed("the id of a history"));
        let former = record.former.as_ref().map(of).transpose()?;
        let shared = former.map(|former| (former, Offset(record.shared_until)));
        self.lineage = Lineage { present: of(&record.history)?, shared };
        Ok(())
    }
}

/// The records that finalize [`MARKS`], if it is not finalized. Only for metadata whose single node runs this release.
pub fn finalize_marks(image: &Image) -> Vec<Record> {
    let level = (image.metadata_version() < GROUPS_SINCE).then(|| feature_level(METADATA_VERSION, GROUPS_SINCE));
    level.into_iter().chain((!image.has_marks()).then(|| feature_level(MARKS, 1))).collect()
}

/// Continues the log of `image` as another history. `id` is random. [`MARKS`] must be finalized before these records.
pub fn branch(image: &Image, id: [u8; 16]) -> Decision<()> {
    let former = image.history();
    let lineage = Lineage { present: former.next(id), shared: Some((former, image.position.next)) };
    Decision::new(vec![lineage.to_record()], ())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::LeaderEpoch;
    use crate::metadata::controller::{FirstStart, bootstrap, bootstrap_at};
    use crate::metadata::{ClusterDefaults, Delta};

    fn after(image: &Image, records: &[Record]) -> Image {
        let mut next = image.clone();
        next.apply_entry(image.position.next, LeaderEpoch(1), records, &mut Delta::default()).expect("consistent");
        next
    }

    fn cluster(id: u8) -> Image {
        let empty = Image::empty(ClusterDefaults::default());
        after(&empty, &bootstrap(&empty, FirstStart { cluster_id: [id; 16] }).records)
    }

    #[test]
    fn a_position_is_known_only_to_metadata_that_has_its_records() {
        let old = cluster(1);
        let new = after(&old, &[]);
        let [branched, twin] = [2, 3].map(|id| after(&old, &branch(&old, [id; 16]).records));
        let standing = |image: &Image, writer: &Image| {
            image.standing(&MetadataPosition::from_bytes(&writer.metadata_position().to_bytes()).expect("it is read"))
        };
        assert_eq!([standing(&new, &old), standing(&new, &new)], [Standing::Known; 2]);
        assert_eq!(standing(&old, &new), Standing::Newer);
        assert_eq!(standing(&branched, &old), Standing::Known);
        assert_eq!(standing(&after(&branched, &[]), &new), Standing::Former);
        assert_eq!([standing(&new, &branched), standing(&twin, &branched)], [Standing::Rival; 2]);
        assert_eq!(standing(&new, &cluster(9)), Standing::Foreign);
        assert_eq!(MetadataPosition::from_bytes(&[]), None);
    }

    #[test]
    fn a_history_needs_its_feature_and_is_part_of_snapshots() {
        let empty = Image::empty(ClusterDefaults::default());
        let first = after(&empty, &bootstrap_at(&empty, FirstStart { cluster_id: [1; 16] }, |it| it.min).records);
        let records = branch(&first, [2; 16]).records;
        assert!(first.clone().apply_entry(Offset(1), LeaderEpoch(1), &records, &mut Delta::default()).is_err());
        let branched = after(&first, &[finalize_marks(&first), records].concat());
        assert_eq!(branched.history(), History { generation: 1, id: [2; 16] });
        assert!(after(&empty, &branched.to_records()).has_same_content(&branched));
    }
}
