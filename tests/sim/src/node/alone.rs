//! The metadata of a single broker, and its growth into a cluster. The broker makes the same decisions when it checks its data
//! directory.

use super::observed::Reporter;
use super::{address, registered_listener};
use crate::facts::{ALONE, Fact};
use async_trait::async_trait;
use chronik_cluster::quorum::disk::{NoReserve, StoredQuorum};
use chronik_cluster::quorum::growth::{Growth, MetadataLocation};
use chronik_core::ids::NodeId;
use chronik_core::metadata::raft::Settings;
use chronik_core::metadata::{ClusterDefaults, Delta, Image};
use chronik_core::wal::WalEngine;
use chronik_replicas::metadata::single::SingleLog;
use chronik_replicas::metadata::{MetadataListener, MetadataLog, Options};
use chronik_runtime::Runtime;
use std::error::Error;
use std::sync::Arc;

/// Small, so that some brokers grow from a log with a snapshot.
const SNAPSHOT_AFTER_RECORDS: u64 = 30;

/// The two locations for metadata in a data directory.
pub(super) struct Directory {
    pub runtime: Runtime,
    pub node: NodeId,
    pub defaults: ClusterDefaults,
    pub records: Arc<dyn WalEngine>,
    pub raft: Arc<dyn WalEngine>,
}

impl Directory {
    /// The log of a single broker, if it is the valid metadata. Fails if the broker has grown and has lost its metadata.
    async fn look(&self) -> Result<(MetadataLocation, Option<SingleLog>), Box<dyn Error>> {
        let single = SingleLog::read(&*self.records, self.defaults.clone()).await?;
        match MetadataLocation::of(single.as_ref(), StoredQuorum::read(&*self.raft).await?) {
            MetadataLocation::GrownAndLost => Err("the metadata of the cluster is missing".into()),
            location @ MetadataLocation::Alone { .. } => Ok((location, single)),
            location => Ok((location, None)),
        }
    }

    /// Opens the metadata of a single broker, and registers it.
    pub async fn open_alone(&self, reporter: Reporter) -> Result<MetadataLog, Box<dyn Error>> {
        if !matches!(self.look().await?.0, MetadataLocation::Alone { .. }) {
            return Err("the directory belongs to a node of a cluster".into());
        }
        let options = Options::new(self.node, self.defaults.clone());
        let options = Options { snapshot_after_facts: SNAPSHOT_AFTER_RECORDS, ..options };
        let metadata = MetadataLog::open(self.records.clone(), options, self.runtime.clone()).await?;
        metadata.register(None, vec![registered_listener(self.node)], false, Vec::new()).await?;
        metadata.listen(Arc::new(reporter)).await.ok_or("the metadata has stopped")?;
        Ok(metadata)
    }

    /// Turns the metadata of a single broker into that of a cluster, if there is any.
    pub async fn grow(&self, machine: u32, settings: &Settings) -> Result<(), Box<dyn Error>> {
        let (_, Some(single)) = self.look().await? else { return Ok(()) };
        let growth = Growth::prepare(single, self.node, address(self.node, machine), settings)?;
        Ok(growth.carry_out(&self.runtime, self.raft.clone(), Arc::new(NoReserve)).await?)
    }
}

#[async_trait]
impl MetadataListener for Reporter {
    async fn begin(&self, image: &Arc<Image>) {
        let index = u64::try_from(image.position().next.0 - 1).unwrap_or(0);
        self.report(Fact::Applied { node: self.node, index, term: ALONE, content: 0, image: image.clone() });
    }

    async fn applied(&self, image: &Arc<Image>, _: &Delta) {
        self.begin(image).await;
    }
}
