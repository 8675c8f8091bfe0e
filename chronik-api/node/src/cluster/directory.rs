//! Checks whether a data directory was used by a single broker or by a node of a cluster.
//!
//! A single broker keeps its metadata among its logs. A node of a cluster keeps it in a separate directory. A broker
//! that is started in the other mode would find no metadata and would not serve the topics on its disk. So it is refused,
//! unless it is to grow into a cluster ([`chronik_cluster::quorum::growth`]).

use super::{METADATA_DIRECTORY, metadata_engine, own_address};
use crate::assemble::Purpose;
use crate::assemble::engines::Engines;
use crate::assemble::state_files::StateFileDirectory;
use chronik_cluster::quorum::disk::{Disk, DiskError, NoReserve, StoredQuorum};
use chronik_cluster::quorum::growth::{Growth, GrowthError, MetadataLocation};
use chronik_cluster::quorum::opening;
use chronik_config::{Config, Engine};
use chronik_core::causes::with_causes;
use chronik_core::ids::{NodeId, TopicId};
use chronik_core::metadata::ClusterDefaults;
use chronik_core::problems::Refused;
use chronik_core::wal::{EngineError, WalEngine};
use chronik_replicas::engines::state_files;
use chronik_replicas::metadata::OpenError;
use chronik_replicas::metadata::single::SingleLog;
use chronik_runtime::Runtime;
use chronik_storage_segment::StartError;
use std::path::Path;
use std::sync::Arc;

/// The metadata log of a single broker, in its data directory.
const FORMER_LOG: &str = "logs/00000000000000000000000000000001-0";

/// Why a data directory cannot be used in the configured mode. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    #[error(
        "{directory} has {topics} topics of a broker that ran without [cluster], and cluster.voters names other nodes: to grow this \
         broker into a cluster, name only node {node} in cluster.voters. To join an existing cluster, set node.data_dir to an empty \
         directory"
    )]
    RanAlone { directory: String, topics: usize, node: NodeId },
    #[error(
        "{directory} has {topics} topics of a broker that ran without [cluster], and storage.engine is \"memory\", whose topics do \
         not survive a restart: to grow this broker, set storage.engine as when it created them. For a new cluster, set \
         node.data_dir to an empty directory"
    )]
    InMemory { directory: String, topics: usize },
    #[error(
        "the broker in {directory} has grown into a cluster, and the metadata of that cluster is missing in its folder \
         {METADATA_DIRECTORY}: put the folder back if it is intact. Otherwise, if the other voters run with a majority, name them \
         in cluster.voters, and move {FORMER_LOG} out of the data directory: the node joins again and keeps its logs"
    )]
    MetadataLost { directory: String },
    #[error("this broker cannot grow into a cluster")]
    Growth(#[from] GrowthError),
    #[error(
        "{directory} belongs to a node of a cluster, and cluster.voters is not set, so that its topics would not be served: set \
         cluster.voters as on the other nodes, or set node.data_dir to an empty directory for a broker that is alone"
    )]
    InCluster { directory: String },
    #[error("the storage engine cannot say which logs there are")]
    Engine(#[from] EngineError),
    #[error("the metadata of this broker cannot be read")]
    Metadata(#[from] OpenError),
    #[error("the metadata of the cluster cannot be read")]
    Disk(#[from] DiskError),
    #[error("the engine of the metadata log does not start")]
    Start(#[from] StartError),
    #[error("{0}")]
    Damaged(String),
}

impl DirectoryError {
    /// Adds the remedy if the metadata of the cluster is damaged or unreadable.
    fn advised(self) -> Self {
        if let Self::Disk(why) = &self
            && let Some(remedy) = why.remedy()
        {
            return Self::Damaged(Refused::new(with_causes(&self), remedy).to_string());
        }
        self
    }
}

/// What this directory holds of a cluster's node. Changes nothing in it.
async fn stored(directory: &Path, purpose: Purpose) -> Result<StoredQuorum, DirectoryError> {
    if !directory.exists() {
        return Ok(StoredQuorum::default());
    }
    let engine = metadata_engine(directory, purpose)?;
    let stored = StoredQuorum::read(&engine).await?;
    engine.close().await?;
    Ok(stored)
}

/// Refuses a directory whose topics would not be served in the configured mode. A directory that has been used in both
/// modes is accepted. Returns the growth if a single broker is started as the only voter of a cluster. Changes nothing.
pub async fn check(
    config: &Config,
    engines: &Engines,
    defaults: &ClusterDefaults,
    purpose: Purpose,
) -> Result<Option<Growth>, DirectoryError> {
    let directory = config.node.data_dir.display().to_string();
    let metadata = config.node.data_dir.join(METADATA_DIRECTORY);
    if !config.is_cluster() && !metadata.exists() {
        return Ok(None);
    }
    let single = SingleLog::read(&**engines.registry.for_metadata(), defaults.clone()).await;
    if let Err(why) = &single
        && config.is_cluster()
        && stored(&metadata, purpose).await.is_ok_and(|stored| stored.has_run)
    {
        return Err(DirectoryError::Damaged(format!(
            "{}. That log is from before this broker was in a cluster, and the cluster does not need it. If the error stays, move \
             {FORMER_LOG} out of {directory}",
            with_causes(why)
        )));
    }
    let single = single?;
    if config.is_cluster() && single.is_none() {
        return Ok(None);
    }
    let location =
        MetadataLocation::of(single.as_ref(), stored(&metadata, purpose).await.map_err(DirectoryError::advised)?);
    // A broker without topics has nothing that could be hidden.
    let topics = single.as_ref().map_or(0, |single| single.image.topics_count());
    match (config.is_cluster(), location, topics) {
        (_, MetadataLocation::GrownAndLost, _) => Err(DirectoryError::MetadataLost { directory }),
        (false, MetadataLocation::Grown, _) | (false, MetadataLocation::InCluster, 0) => {
            Err(DirectoryError::InCluster { directory })
        }
        (false, MetadataLocation::InCluster, _) => {
            tracing::warn!(directory, "topics of the cluster that this broker was in are not served");
            Ok(None)
        }
        (true, MetadataLocation::InCluster, 1..) => {
            tracing::warn!(directory, "{topics} topics from before this broker was in a cluster are not served");
            Ok(None)
        }
        (false, MetadataLocation::Alone { .. }, _)
        | (true, MetadataLocation::Grown | MetadataLocation::InCluster, _) => Ok(None),
        (true, MetadataLocation::Alone { is_copied }, _) => {
            let node = NodeId(config.node.id);
            let refusal = if config.cluster.voters.0.iter().any(|voter| voter.node != node.0) {
                DirectoryError::RanAlone { directory, topics, node }
            } else if config.storage.engine == Engine::Memory {
                DirectoryError::InMemory { directory, topics }
            } else {
                let prepare = |single| Growth::prepare(single, node, own_address(config), &opening::settings(config));
                return Ok(single.map(prepare).transpose()?);
            };
            // No node may run on the copy that an interrupted growth has left.
            if topics > 0 || is_copied { Err(refusal) } else { Ok(None) }
        }
    }
}

/// Whether the data directory has logs of partitions, or has recorded some. The record also covers plug-ins and further disks.
pub async fn has_had_logs(config: &Config, engines: &Engines) -> Result<bool, DirectoryError> {
    if !config.has_data_dir() {
        return Ok(false);
    }
    let has_logs = engines.registry.for_metadata().list().await?.iter().any(|log| log.topic != TopicId::METADATA);
    Ok(has_logs || state_files::has_created(&StateFileDirectory(config.node.data_dir.clone())))
}

/// Checks whether the metadata of a node can be read, and belongs to the node of the configuration. Changes nothing.
pub async fn try_node(config: &Config, runtime: Runtime) -> Result<(), DirectoryError> {
    let engine = metadata_engine(&config.node.data_dir.join(METADATA_DIRECTORY), Purpose::Trial)?;
    Disk::open(runtime, Arc::new(engine), Arc::new(NoReserve), NodeId(config.node.id)).await?;
    Ok(())
}
