//! Turns the metadata of a single broker into that of a cluster with one voter. The logs of its topics stay as they are.
//!
//! 1. The ids of the data directory, the node and the cluster are stored with the Raft log.
//! 2. The migrated image is written as the first Raft snapshot, with this node as the only voter.
//! 3. A record ends the log of the single broker.
//!
//! **The third step decides.** Before it, the Raft state is only a copy. Nothing runs on it, the broker may still start alone,
//! and the next growth writes it again. Afterwards no release starts alone. So there are never two histories of the metadata.

use super::disk::{Disk, DiskError, Reserve, StoredQuorum};
use super::node;
use chronik_core::ids::NodeId;
use chronik_core::metadata::raft::{FIRST_TERM, Member, Persist, Recovered, Settings, SnapshotChange};
use chronik_core::wal::WalEngine;
use chronik_replicas::metadata::OpenError;
use chronik_replicas::metadata::single::SingleLog;
use chronik_runtime::Runtime;
use std::sync::Arc;

/// Where the valid metadata of a data directory is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetadataLocation {
    /// In the log of a single broker, if there is one. `is_copied`: a growth was interrupted.
    Alone { is_copied: bool },
    /// In the Raft state, which began as that of the single broker.
    Grown,
    /// It was in the Raft state, which is missing.
    GrownAndLost,
    /// In the Raft state. A log of a single broker has nothing to do with it.
    InCluster,
}

impl MetadataLocation {
    pub fn of(single: Option<&SingleLog>, stored: StoredQuorum) -> Self {
        let has_moved = single.is_some_and(|single| single.has_moved);
        let is_copied = single.is_some_and(|single| stored.directory_id == Some(single.directory_id));
        match (has_moved, stored.has_state) {
            (true, true) => Self::Grown,
            (true, false) => Self::GrownAndLost,
            // The old log has lost its end, or is from a backup. The state of the cluster is never overwritten.
            _ if is_copied && stored.has_run => Self::Grown,
            (false, true) if !is_copied => Self::InCluster,
            (false, _) => Self::Alone { is_copied },
        }
    }
}

/// Why a broker does not grow.
#[derive(Debug, thiserror::Error)]
pub enum GrowthError {
    #[error(transparent)]
    Owner(#[from] OpenError),
    #[error(
        "its metadata has {bytes} bytes, and that of a cluster may have {max}: remove cluster.voters, and delete topics that are \
         not needed"
    )]
    TooLarge { bytes: usize, max: usize },
    #[error("node {node} cannot be a voter at the address {address:?}: correct it in cluster.voters or raft.advertise")]
    Address { node: NodeId, address: String },
    #[error(
        "internal error: a copy of its metadata differs from the original; remove cluster.voters to run it as before"
    )]
    Differs,
    #[error("its metadata was not copied; start it again when its disk is in order, or remove cluster.voters")]
    Copy(#[from] DiskError),
    #[error("its former metadata log was not ended ({0}); start it again when its disk is in order")]
    End(String),
}

/// A growth that has passed all checks. Nothing was written yet.
pub struct Growth {
    single: SingleLog,
    own: Member,
    first: Persist,
}

impl Growth {
    /// Only for a directory that is [`MetadataLocation::Alone`]. `address` is that of this node's Raft plane.
    pub fn prepare(single: SingleLog, node: NodeId, address: String, settings: &Settings) -> Result<Self, GrowthError> {
        single.check_owner(node)?;
        let own = Member::new(node, single.directory_id, &*address).ok_or(GrowthError::Address { node, address })?;
        // An entry before the registration would hide that the metadata is an older copy.
        let migrated = single.image.migrated().map_err(|_| GrowthError::Differs)?;
        let image = node::encode(&migrated, FIRST_TERM);
        if image.len() > settings.snapshot_bytes_max {
            return Err(GrowthError::TooLarge { bytes: image.len(), max: settings.snapshot_bytes_max });
        }
        let last = u64::try_from(single.image.position().next.0 - 1).unwrap_or(0);
        let first = Recovered::grown_persist(own.clone(), last, image);
        let restored = match &first.snapshot {
            Some(SnapshotChange::Received(snapshot)) => node::restore(single.image.defaults(), snapshot).ok(),
            _ => None,
        };
        if !restored.is_some_and(|restored| restored.has_same_content(&migrated)) {
            return Err(GrowthError::Differs);
        }
        Ok(Self { single, own, first })
    }

    /// Carries out the steps. `engine` is that of the Raft state, which [`Disk::open`] then reads.
    pub async fn carry_out(
        self,
        runtime: &Runtime,
        engine: Arc<dyn WalEngine>,
        reserve: Arc<dyn Reserve>,
    ) -> Result<(), GrowthError> {
        let Self { single, own, first } = self;
        Disk::write_grown(runtime.clone(), engine, reserve, &own, &single.image.id_among_nodes(), &first).await?;
        let topics = single.image.topics_count();
        single.end(runtime).await.map_err(GrowthError::End)?;
        tracing::info!(
            "this broker has grown into a cluster of one node, with its {topics} topics; the next two nodes that join get a vote"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests;
