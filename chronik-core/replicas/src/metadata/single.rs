//! The metadata log of a single broker that does not run, for the checks of a data directory and for growth into a cluster.

use super::log::{METADATA_LOG, OPEN_OPTIONS, OpenError, check_owner, stored_directory_id};
use super::runs::{self, Replayed};
use super::writer::{WriteError, try_to_write};
use chronik_core::ids::NodeId;
use chronik_core::metadata::{ClusterDefaults, Image};
use chronik_core::wal::{OpenMode, OpenOptions, Wal, WalEngine};
use chronik_runtime::Runtime;
use std::sync::Arc;

/// The replayed log.
pub struct SingleLog {
    wal: Arc<dyn Wal>,
    pub image: Image,
    pub directory_id: [u8; 16],
    /// The broker has grown into a cluster, and `image` is outdated.
    pub has_moved: bool,
}

impl SingleLog {
    /// Changes nothing. `None` if no single broker has served from this engine.
    pub async fn read(engine: &dyn WalEngine, defaults: ClusterDefaults) -> Result<Option<Self>, OpenError> {
        if !engine.list().await?.contains(&METADATA_LOG) {
            return Ok(None);
        }
        let wal = engine.open(METADATA_LOG, OpenOptions { mode: OpenMode::Existing, ..OPEN_OPTIONS }).await?;
        let Replayed { image, has_moved, .. } = runs::replay(&*wal, defaults).await?;
        if image.cluster_id().is_empty() {
            return Ok(None);
        }
        // The id is stored before the first record. Without it, a start would draw a new one.
        let registered = || image.brokers().values().next().map(|broker| broker.directory_id);
        let directory_id = stored_directory_id(&*wal).await?.or_else(registered);
        Ok(directory_id.map(|directory_id| Self { wal, image, directory_id, has_moved }))
    }

    /// Refuses the log of another node.
    pub fn check_owner(&self, configured: NodeId) -> Result<(), OpenError> {
        check_owner(&self.image, self.directory_id, configured)
    }

    /// Ends the log durably. No single broker starts from it afterwards.
    pub async fn end(self, runtime: &Runtime) -> Result<(), String> {
        try_to_write(runtime, &self.wal, &[runs::moved(&self.image, runtime.wall())]).await.map_err(|why| match why {
            WriteError::Refused(why) => why.to_string(),
            WriteError::Failed { why, .. } => why,
        })
    }
}
