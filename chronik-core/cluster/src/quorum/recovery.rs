//! Makes a stopped node a cluster of one, after the majority of its cluster was lost. The logs of its topics stay as they are.
//!
//! One atomic write decides. Before it, the node is a member of the former cluster, and the recovery can be repeated.

use super::disk::{Disk, DiskError, Start};
use super::node::{self, NodeError};
use chronik_core::ids::NodeId;
use chronik_core::metadata::raft::{Content, EntryId, Member, Members, Recovered, Settings, directory_id};
use chronik_core::metadata::records::Facts;
use chronik_core::metadata::survivor::{Survivor, continue_alone};
use chronik_core::metadata::{ApplyError, ClusterDefaults, Delta, Image};
use chronik_runtime::Runtime;

/// The indexes and terms that the lost nodes may have used after the survivor's last entry. Broker epochs are indexes, and
/// clients must not see them fall.
const INDEXES_SKIPPED: u64 = 1 << 24;
const TERMS_SKIPPED: u64 = 10_000;

/// Why a node cannot continue alone.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error("it has no metadata of a cluster: run the command on a node that has kept its data directory")]
    Blank,
    #[error("its metadata cannot be read: run the command on another node, or restore a backup")]
    Unreadable(#[from] NodeError),
    #[error("internal error: the recovered metadata is inconsistent; nothing was changed")]
    Inconsistent(#[from] ApplyError),
    #[error("the recovered metadata has {bytes} bytes, and that of a cluster may have {max}; nothing was changed")]
    TooLarge { bytes: usize, max: usize },
    #[error("node {node} cannot be a voter at the address {address:?}: correct it in cluster.voters or raft.advertise")]
    Address { node: NodeId, address: String },
    #[error("its metadata was not written; run the command again when its disk is in order")]
    Disk(#[from] DiskError),
}

/// What a node has of its cluster's metadata.
pub struct LocalMetadata {
    /// With all entries of the node's log. It cannot know which of the last ones are committed, and a client may rely on any.
    pub image: Image,
    pub directory_id: [u8; 16],
    /// All nodes that its log names.
    pub members: Members,
    recovered: Recovered,
}

impl LocalMetadata {
    pub fn of(start: Start, defaults: &ClusterDefaults) -> Result<Self, RecoveryError> {
        let Start { recovered, directory_id, .. } = start;
        let snapshot = recovered.snapshot.as_ref().ok_or(RecoveryError::Blank)?;
        let mut image = node::restore(defaults, snapshot)?;
        for entry in recovered.entries.iter().filter(|entry| entry.at.index > snapshot.at.index) {
            let EntryId { index, term } = entry.at;
            let facts = match &entry.content {
                Content::Data(data) => Facts::from_bytes(data).map_err(|why| node::not_understood(index, &why))?,
                Content::Empty | Content::Membership(_) => Facts { term, records: Vec::new() },
            };
            let applied = image.apply_facts(node::offset_and_epoch(entry.at).0, term, &facts, &mut Delta::default());
            applied.map_err(|source| NodeError::Contradiction { index, source })?;
        }
        if image.cluster_id().is_empty() {
            return Err(RecoveryError::Blank);
        }
        Ok(Self { image, directory_id, members: recovered.members(), recovered })
    }

    /// Writes the state of the cluster of one to the disk that this local metadata was read from. Returns its metadata.
    /// `address` is that of the node's Raft plane.
    pub async fn recover(
        self,
        runtime: &Runtime,
        disk: &Disk,
        (node, address): (NodeId, String),
        settings: &Settings,
    ) -> Result<Image, RecoveryError> {
        let Self { mut image, recovered, .. } = self;
        let survivor =
            Survivor { node, directory_id: directory_id(|| runtime.identity()), history_id: runtime.identity() };
        let own =
            Member::new(node, survivor.directory_id, &*address).ok_or(RecoveryError::Address { node, address })?;
        let index = image.position().next.0.unsigned_abs() + INDEXES_SKIPPED;
        let at = EntryId { index, term: recovered.hard_state.term + TERMS_SKIPPED };
        let (offset, epoch) = node::offset_and_epoch(at);
        image.apply_entry(offset, epoch, &continue_alone(&image, &survivor), &mut Delta::default())?;
        let snapshot = node::encode(&image, at.term);
        if snapshot.len() > settings.snapshot_bytes_max {
            return Err(RecoveryError::TooLarge { bytes: snapshot.len(), max: settings.snapshot_bytes_max });
        }
        let persist = recovered.alone_persist(own.clone(), at, snapshot);
        disk.write_recovered(&own, &image.id_among_nodes(), &persist).await?;
        Ok(image)
    }
}
