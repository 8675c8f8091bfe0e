//! Tiered storage on this broker. [`chronik_core::remote`] has the formats, the decisions and the invariants.
//!
//! - [`objects`]: requests to the store, with deadlines, at a [`pace`]. [`index`]: finds the chunk with an offset or a time.
//! - [`reads`]: downloads chunks for clients. [`chunks`]: which of them are in memory.
//! - [`leader`]: what the leader of a partition does. [`upload`] writes what [`log_reader`] reads, and [`sweep`] deletes.
//! - `redundancy`: reads objects back before their local copies are deleted. `replace`: uploads lost ones again.
//! - [`commits`]: sends the changes of all partitions to the controller.
//! - [`state`]: uploads the state of the cluster, and deletes the objects of erased topics. [`earlier`] keeps copies of the state.
//!   [`schemas`] uploads that of the schema registry.
//! - [`owner`]: whether this cluster may change the store. [`inherited`]: the last uploads of a former owner.
//! - [`health`]: what fails, and what lags. [`inspect`]: reads a store without a running cluster.
//! - [`check`]: tests the store.
//! - `stream`: replication through the same store.

mod cache_clearing;
mod check;
mod chunks;
mod commits;
mod earlier;
mod health;
mod index;
mod inherited;
pub mod inspect;
mod leader;
mod log_reader;
pub mod objects;
mod owner;
mod pace;
pub mod reads;
mod redundancy;
mod replace;
mod schemas;
mod state;
pub mod stream;
mod sweep;
mod unreadable;
mod upload;

use crate::groups::Groups;
use crate::quorum::controller_client::ControllerClient;
use crate::share_states::ShareStates;
use chronik_config::Config;
use chronik_core::ids::{LeaderEpoch, LogId, Offset};
use chronik_core::metadata::Image;
use chronik_core::remote::Damage;
use chronik_core::remote::owner::NotOwner;
use chronik_core::remote::store::{RemoteStore, StoreError};
use chronik_replicas::metadata::MetadataLog;
use chronik_replicas::partitions::PartitionTable;
use chronik_runtime::metrics::Count;
use chronik_runtime::{Runtime, TaskHandle};
use commits::Commits;
use health::Health;
use index::Index;
use leader::Leading;
use objects::Objects;
use owner::Owner;
use reads::Reads;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Semaphore;
use upload::Uploads;

/// The pause of tasks that have nothing to do, and after a first failure.
const PAUSE: Duration = Duration::from_secs(1);
/// Changes of the metadata within this time are looked at together, since that passes over all topics.
const CHANGES_EVERY: Duration = Duration::from_millis(100);

/// Why a use of the remote tier has failed. It can be tried again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemoteError {
    #[error("this node has no object store: set remote.url as on the other nodes")]
    NoStore,
    #[error("cannot {verb} {key}: {why}")]
    Store { verb: &'static str, key: String, why: StoreError },
    #[error("the object {key} is damaged: {why}")]
    Damaged { key: String, why: Damage },
    #[error("the local log cannot be read: {0}")]
    Log(String),
    #[error(
        "the local batch at offset {0} is damaged. The upload continues after its repair: see `chronik cluster scrub`"
    )]
    DamagedLog(Offset),
    /// The commit may still take effect.
    #[error("the metadata cannot be changed: {0}")]
    Metadata(String),
    #[error("the leader, the start or the configuration of the partition has changed")]
    Outdated,
    #[error(transparent)]
    NotOwner(NotOwner),
    /// A missing or damaged object, with the offsets of its records.
    #[error("offsets {} to {}: {why}", .offsets.start, .offsets.end.0 - 1)]
    Lost { offsets: Range<Offset>, why: Box<RemoteError> },
}

impl RemoteError {
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Store { why: StoreError::NotFound, .. })
    }

    /// Whether an object is missing or damaged, while the store works.
    pub fn is_loss(&self) -> bool {
        self.is_missing() || matches!(self, Self::Damaged { .. } | Self::Lost { .. })
    }

    /// Adds the offsets of the records that are lost with the object.
    pub fn at(self, offsets: Range<Offset>) -> Self {
        Self::Lost { offsets, why: Box::new(self) }
    }
}

/// The remote tier, as this broker uses it.
pub struct Remote {
    config: chronik_config::Remote,
    retention_every: Duration,
    runtime: Runtime,
    metadata: MetadataLog,
    /// `None` for a single broker.
    controller: Option<Arc<ControllerClient>>,
    partitions: Arc<PartitionTable>,
    objects: Arc<Objects>,
    uploads: Uploads,
    commits: Commits,
    /// One permit for each sweep that runs.
    sweeps: Semaphore,
    /// One permit for each partition whose objects are read back.
    read_backs: Semaphore,
    /// The objects that were read back since the start.
    read_back_count: Count,
    health: Arc<Health>,
    checks: check::Checks,
    owner: Owner,
    index: Arc<Index>,
    pub reads: Arc<Reads>,
    /// Set in a cluster.
    stream: OnceLock<Arc<stream::StoreChannel>>,
}

/// Aborts a task when it is dropped.
struct Owned(TaskHandle);

impl Drop for Owned {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Remote {
    pub fn new(
        config: &Config,
        store: Option<Arc<dyn RemoteStore>>,
        metadata: MetadataLog,
        controller: Option<Arc<ControllerClient>>,
        partitions: Arc<PartitionTable>,
    ) -> Arc<Self> {
        let (runtime, remote) = (partitions.runtime().clone(), &config.remote);
        let objects = Arc::new(Objects::new(store, metadata.image().cluster_id(), remote, runtime.clone()));
        let (index, health) = (Arc::new(Index::new(objects.clone())), Arc::new(Health::new(objects.clone())));
        let half = remote.memory_bytes.as_usize() / 2;
        let remote = Arc::new(Self {
            config: remote.clone(),
            retention_every: config.topics.retention_check_interval_ms.duration(),
            uploads: Uploads::new(half, u64::try_from(remote.upload_bytes_per_second.0).ok()),
            reads: Reads::new(index.clone(), health.clone(), half),
            commits: Commits::default(),
            sweeps: Semaphore::new(sweep::SWEEPS_MAX),
            read_backs: Semaphore::new(redundancy::READ_BACKS_MAX),
            read_back_count: Count::default(),
            checks: check::Checks::default(),
            owner: Owner::default(),
            stream: OnceLock::new(),
            runtime,
            metadata,
            controller,
            partitions,
            objects,
            health,
            index,
        });
        let _is_set_once = remote.partitions.totals().uploads.set(Arc::<Self>::downgrade(&remote));
        remote
    }

    /// Runs forever. A node without a store runs the tasks of its partitions, too, so that they report it.
    pub async fn run(self: Arc<Self>, groups: Arc<Groups>) {
        self.run_with(groups, None).await;
    }

    /// Like [`Remote::run`], and also uploads the progress of share groups.
    pub async fn run_with(self: Arc<Self>, groups: Arc<Groups>, share_states: Option<Arc<ShareStates>>) {
        let lead = futures_util::future::join(self.lead(), self.send_commits());
        if !self.objects.has_store() {
            lead.await;
            return;
        }
        let (check, purge) = (self.run_checks(), state::purge(&self));
        let save = state::save(&self, &groups, share_states.as_deref());
        let tidy = futures_util::future::join(self.release_idle(), cache_clearing::run(&self));
        let watch = futures_util::future::join3(self.watch_owner(), tidy, self.read_losses_again());
        futures_util::future::join5(lead, watch, check, purge, save).await;
    }

    async fn release_idle(&self) {
        loop {
            self.runtime.sleep(PAUSE).await;
            self.reads.release_idle(self.runtime.monotonic());
            self.uploads.release_idle(self.runtime.monotonic());
        }
    }

    /// Runs a task for each leader epoch of this broker in a partition with a remote tier.
    async fn lead(self: &Arc<Self>) {
        let (mut images, mut tasks) = (self.metadata.subscribe(), BTreeMap::new());
        loop {
            let image = images.borrow_and_update().clone();
            let led: BTreeMap<_, _> = self.led(&image).collect();
            drop(image);
            tasks.retain(|(log, epoch), _| led.get(log) == Some(epoch));
            self.health.keep(&led);
            for (log, epoch) in led {
                let start = || {
                    let remote = self.clone();
                    Owned(
                        self.runtime
                            .spawn_restarting("uploads", move || Leading::new(remote.clone(), log, epoch).run()),
                    )
                };
                tasks.entry((log, epoch)).or_insert_with(start);
            }
            self.runtime.sleep(CHANGES_EVERY).await;
            if images.changed().await.is_err() {
                return;
            }
        }
    }

    fn led(&self, image: &Image) -> impl Iterator<Item = (LogId, LeaderEpoch)> {
        image.topics().filter(|topic| image.is_remote(topic)).flat_map(|topic| {
            let led = (0..).zip(&topic.partitions).filter(|(_, state)| state.leader == Some(self.metadata.node()));
            led.map(|(partition, state)| (LogId { topic: topic.id, partition }, state.leader_epoch))
        })
    }

    fn is_controller(&self) -> bool {
        self.controller.as_ref().is_none_or(|controller| controller.is_controller())
    }
}
