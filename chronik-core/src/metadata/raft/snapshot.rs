//! Snapshots, which replace the removed entries of the log.
//!
//! A snapshot is sent in one Raft message, and all nodes that can become leader keep it in memory, so its size is
//! limited ([`super::Settings::snapshot_bytes_max`]). It contains the configuration *and* the table of members, so that
//! a node with a blank disk knows the addresses of the others.

use super::configuration::Configuration;
use super::entries::EntryId;
use super::members::Members;
use bytes::Bytes;
use prost::Message;
use raft::eraftpb;

/// The term of the first state of a cluster. It has no leader: the first election begins a later term.
pub const FIRST_TERM: u64 = 1;

/// The state after the entry at [`Snapshot::at`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    pub at: EntryId,
    pub configuration: Configuration,
    /// Contains at least the members of the configuration.
    pub members: Members,
    /// The image of the applied state. Empty before the first entry was applied.
    pub image: Bytes,
}

/// The content of Raft's `Snapshot.data`.
#[derive(Clone, PartialEq, Eq, Message)]
struct Manifest {
    #[prost(bytes = "vec", tag = "1")]
    members: Vec<u8>,
    #[prost(bytes = "bytes", tag = "2")]
    image: Bytes,
}

impl Snapshot {
    /// The first state of a cluster, at index 1 of term 1, the same on all voters. No log contains an entry for index
    /// 1, which represents the first configuration. So a node that joins later cannot start with an empty log, but gets
    /// a snapshot with this configuration.
    pub fn genesis(voters: &Members) -> Snapshot {
        Snapshot {
            at: EntryId { index: 1, term: FIRST_TERM },
            configuration: Configuration::of_voters(voters.iter().map(|member| member.id())),
            members: voters.clone(),
            image: Bytes::new(),
        }
    }

    /// Whether the snapshot can be restored. Raft would end the process for an invalid one.
    pub fn is_sound(&self) -> bool {
        let known = self.configuration.all().iter().all(|id| self.members.get(*id).is_some());
        self.at.index > 0 && self.at.term > 0 && self.configuration.is_sound() && known
    }

    pub(super) fn to_raft(&self) -> eraftpb::Snapshot {
        let mut snapshot = eraftpb::Snapshot::default();
        let manifest = Manifest { members: self.members.to_bytes(), image: self.image.clone() };
        snapshot.data = manifest.encode_to_vec().into();
        let metadata = snapshot.mut_metadata();
        metadata.index = self.at.index;
        metadata.term = self.at.term;
        metadata.set_conf_state(self.configuration.to_raft());
        snapshot
    }

    /// `None` if the snapshot cannot be restored.
    pub(super) fn from_raft(snapshot: &eraftpb::Snapshot) -> Option<Snapshot> {
        let metadata = snapshot.get_metadata();
        let manifest = Manifest::decode(snapshot.data.clone()).ok()?;
        let snapshot = Snapshot {
            at: EntryId { index: metadata.index, term: metadata.term },
            configuration: Configuration::from_raft(metadata.get_conf_state())?,
            members: Members::from_bytes(&manifest.members)?,
            image: manifest.image,
        };
        snapshot.is_sound().then_some(snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::NodeId;
    use crate::metadata::raft::members::Member;

    #[test]
    fn snapshots_round_trip_and_need_all_members() {
        let voters: Members = (1..=3).filter_map(|n: u8| Member::new(NodeId(n.into()), [n; 16], "host:1")).collect();
        let snapshot = Snapshot { image: Bytes::from_static(b"image"), ..Snapshot::genesis(&voters) };
        assert_eq!(Snapshot::from_raft(&snapshot.to_raft()), Some(snapshot.clone()));
        let first = voters.iter().next().map(Member::id).expect("three voters");
        let mut fewer = snapshot.clone();
        fewer.members.remove(first);
        assert_eq!(Snapshot::from_raft(&fewer.to_raft()), None);
    }
}
