//! Reads and recovers the data directory of a stopped node, for `chronik cluster recover`.

use super::certificates::NodeCertificates;
use super::{ClusterError, METADATA_DIRECTORY, metadata_engine, own_address};
use crate::assemble::{self, LOGS_DIRECTORY, LinkSetupError, Purpose};
use chronik_cluster::quorum::disk::{Disk, DiskError, NoReserve};
use chronik_cluster::quorum::opening;
use chronik_cluster::quorum::recovery::{LocalMetadata, RecoveryError};
use chronik_config::{Config, Engine};
use chronik_core::disks::DiskState;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::survivor::Holding;
use chronik_core::metadata::{ClusterDefaults, Image, Topic};
use chronik_core::wal::{EngineError, WalEngine};
use chronik_link::Endpoint;
use chronik_link::handshake::{Identity, Peer, Plane};
use chronik_link::hub::Hub;
use chronik_link::link::Frame;
use chronik_link::session::{Owner, Session};
use chronik_replicas::engines::state_files;
use chronik_runtime::Runtime;
use chronik_runtime::clock::Clock;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Why a node's directory cannot be read or recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error("a broker uses it: stop the node first")]
    InUse,
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("its logs cannot be listed")]
    Logs(#[from] EngineError),
    #[error("its list of logs cannot be written")]
    StateFile(#[source] std::io::Error),
    #[error("{0}")]
    Disks(String),
}

/// The open metadata of a stopped node.
pub struct StoppedNode<'a> {
    config: &'a Config,
    runtime: Runtime,
    disk: Disk,
    pub local_metadata: LocalMetadata,
    /// The logs of the built-in engine, on all disks that are online.
    segment_logs: BTreeSet<LogId>,
    /// The paths of the other disks, each with the reason.
    pub offline_disks: Vec<(String, String)>,
}

impl<'a> StoppedNode<'a> {
    /// With [`Purpose::Trial`], nothing changes on the disk.
    pub async fn open(config: &'a Config, purpose: Purpose) -> Result<Self, RecoverError> {
        let directory = config.node.data_dir.join(METADATA_DIRECTORY);
        if assemble::is_in_use(config) {
            return Err(RecoverError::InUse);
        }
        if !directory.exists() {
            return Err(RecoveryError::Blank.into());
        }
        let runtime = Runtime::tokio_without_writes(Clock::start());
        let engine = Arc::new(metadata_engine(&directory, purpose).map_err(ClusterError::from)?);
        let (disk, start) = Disk::open(runtime.clone(), engine, Arc::new(NoReserve), NodeId(config.node.id)).await?;
        let local_metadata = LocalMetadata::of(start, &ClusterDefaults::default())?;
        let options = assemble::segment_options(config);
        let logs = assemble::segment_engine(config.node.data_dir.join(LOGS_DIRECTORY), options, Purpose::Trial);
        let mut segment_logs = BTreeSet::from_iter(logs.map_err(ClusterError::from)?.list().await?);
        let mut offline_disks = Vec::new();
        for further in assemble::disks::examine(config).map_err(|why| RecoverError::Disks(why.to_string()))? {
            if !further.is_new && !matches!(further.state, DiskState::Online | DiskState::Unused) {
                offline_disks.push((further.path.display().to_string(), further.why));
            }
            segment_logs.extend(further.logs);
        }
        Ok(Self { config, runtime, disk, local_metadata, segment_logs, offline_disks })
    }

    /// What the node has of each partition of a topic. The logs of plug-ins are assumed to exist.
    pub fn holdings(&self, topic: &Topic) -> Vec<Holding> {
        let has_log = |partition| match topic.config.storage.as_str() {
            _ if topic.config.second_engine.is_some() => true,
            name if name == Engine::Segment.word() => self.segment_logs.contains(&LogId { topic: topic.id, partition }),
            name => name != Engine::Memory.word(),
        };
        let holding = |(number, partition)| match has_log(number) {
            true => Holding::of(partition, NodeId(self.config.node.id)),
            false => Holding::Absent,
        };
        (0..).zip(&topic.partitions).map(holding).collect()
    }

    /// The other nodes of this cluster that answer at the addresses that the metadata and the configuration name.
    pub async fn running_nodes(&self) -> Result<BTreeSet<NodeId>, ClusterError> {
        let (config, node, id) = (self.config, NodeId(self.config.node.id), self.local_metadata.image.id_among_nodes());
        let tls = NodeCertificates::of(config).and_then(|it| it.tls()).map_err(LinkSetupError::from)?;
        let own = Identity::new(node, self.local_metadata.directory_id, Plane::Raft, id.clone(), None);
        let stored = self.local_metadata.members.iter().map(|member| (member.node(), member.address().to_owned()));
        let configured = config.cluster.voters.0.iter().map(|voter| (NodeId(voter.node), voter.address.to_string()));
        let addresses: BTreeSet<_> = stored.chain(configured).filter(|(other, _)| *other != node).collect();
        // A firewall may let only some transports through.
        let hubs = assemble::links(config, Plane::Raft, tls.as_ref())?.into_iter();
        let hubs: Vec<_> = hubs
            .map(|link| Hub::new(link, own.clone(), chronik_link::raft::settings(), Arc::new(NoSessions)))
            .collect();
        let endpoints: Vec<_> = addresses.iter().filter_map(|(node, at)| Endpoint::parse(*node, at)).collect();
        let found = join_all(hubs.iter().flat_map(|hub| endpoints.iter().map(|at| hub.identify(at)))).await;
        hubs.iter().for_each(|hub| hub.stop());
        Ok(found.into_iter().flatten().filter(|peer| peer.cluster_id == id).map(|peer| peer.node).collect())
    }

    /// Makes the node a cluster of one, and returns its metadata.
    pub async fn recover(self) -> Result<Image, RecoverError> {
        // The operator has confirmed that missing logs are given up. The next start records the others again.
        let state_files = assemble::state_files::StateFileDirectory(self.config.node.data_dir.clone());
        state_files::forget_created(&state_files).map_err(RecoverError::StateFile)?;
        let own = (NodeId(self.config.node.id), own_address(self.config));
        let image =
            self.local_metadata.recover(&self.runtime, &self.disk, own, &opening::settings(self.config)).await?;
        self.disk.close(false).await?;
        Ok(image)
    }
}

/// The owner of a hub that only asks nodes who they are.
struct NoSessions;

impl Owner for NoSessions {
    fn admits(&self, _: &Peer) -> Result<(), String> {
        Err("this node is stopped".into())
    }

    fn up(&self, _: &Arc<Session>) {}

    fn frame(&self, _: &Arc<Session>, _: usize, _: Frame) {}

    fn down(&self, _: &Arc<Session>) {}
}
