//! The handle on the cluster's metadata.
//!
//! Readers get an `Arc` of the newest image. A change is proposed as a *decision*: a pure function from the newest
//! image to records. Decisions run one after the other, and each sees the results of the earlier ones. A proposal is
//! answered when its records are durable and applied **and all listeners have run**. So when a client learns that a
//! topic was created, its logs are open.
//!
//! A single broker writes the records to its own log ([`MetadataLog::open`]). In a cluster Raft replicates them, and
//! only the controller decides ([`MetadataLog::of_cluster`]). Both behave the same for readers and callers.

use super::runs::{self, ReplayError};
use super::super_users::{self, NoSuperUser};
use super::writer::{Command, DecisionProposal, Storage, Writer};
use async_trait::async_trait;
use bytes::Bytes;
use chronik_config::Authorization;
use chronik_core::ids::{LogId, NodeId, Offset, TopicId};
use chronik_core::metadata::controller::{self, Decision, FirstStart, FirstUser, Lost, Registration};
use chronik_core::metadata::migration::migration;
use chronik_core::metadata::{ApplyError, ClusterDefaults, Delta, Image, Listener};
use chronik_core::pending::Pending;
use chronik_core::wal::{EngineError, OpenMode, OpenOptions, Refused, Wal, WalEngine, WalError};
use chronik_runtime::{Runtime, watch};
use futures_util::future::BoxFuture;
use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// The id of the metadata log.
pub const METADATA_LOG: LogId = LogId { topic: TopicId::METADATA, partition: 0 };
/// Small segments, so that space is freed soon after a snapshot.
const SEGMENT_BYTES: u64 = 8 << 20;
/// How the log is opened.
pub(super) const OPEN_OPTIONS: OpenOptions =
    OpenOptions { mode: OpenMode::CreateIfMissing, segment_bytes: SEGMENT_BYTES };
/// Queued proposals. Further callers wait while the queue is full.
const PROPOSALS_QUEUED_MAX: usize = 256;
/// The metadata key of the data directory's id.
const DIRECTORY_ID: &str = "directory.id";

/// How to open the metadata.
#[derive(Clone, Debug)]
pub struct Options {
    pub node: NodeId,
    pub defaults: ClusterDefaults,
    /// Number of records after which the log is replaced by a snapshot, unless the image itself is larger. This bounds
    /// the duration of a start.
    pub snapshot_after_facts: u64,
    /// The first user, if the cluster is new.
    pub first_user: Option<FirstUser>,
    /// With authorization, a new cluster needs a super user.
    pub authorization: Authorization,
    /// The broker has had logs of partitions, so it must not begin a new cluster.
    pub has_had_logs: bool,
}

impl Options {
    pub fn new(node: NodeId, defaults: ClusterDefaults) -> Self {
        // About 100 bytes each. About a million records are replayed per second.
        let authorization = Authorization::default();
        Self { node, defaults, snapshot_after_facts: 10_000, first_user: None, authorization, has_had_logs: false }
    }
}

/// Why the metadata could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("the metadata log cannot be opened")]
    Engine(#[from] EngineError),
    #[error("the metadata log is damaged or from a later release; nothing was changed")]
    Replay(#[source] ReplayError),
    #[error(
        "the data directory has only a part of a backup, because its restore has not finished: run `chronik backup restore` again, or \
         delete the directory"
    )]
    Restoring,
    #[error(
        "the data directory has had topics, but its metadata log logs/{METADATA_LOG} is missing or empty: put that folder back. If \
         it is lost, move the contents of the data directory and of each further disk away, and keep them: `chronik log dump \
         --records` reads their logs. Then restore a backup, or start without topics"
    )]
    Missing,
    #[error("the metadata log cannot be read or written")]
    Log(#[from] WalError),
    #[error(
        "the data directory belongs to node {owner}, and node {configured} is configured; start it as node {owner}, or give \
         node {configured} a directory of its own"
    )]
    OtherNode { owner: NodeId, configured: NodeId },
    #[error(
        "this broker has grown into a cluster, and cluster.voters is not set: set it as on the other nodes, or set node.data_dir to an \
         empty directory for a broker that is alone"
    )]
    Moved,
    #[error("the first records of the cluster cannot be written: {0}")]
    Bootstrap(String),
    #[error(transparent)]
    NoSuperUser(#[from] NoSuperUser),
}

impl From<ReplayError> for OpenError {
    fn from(why: ReplayError) -> Self {
        if matches!(why, ReplayError::Restoring) { Self::Restoring } else { Self::Replay(why) }
    }
}

pub(super) async fn store_directory_id(wal: &dyn Wal, id: [u8; 16]) -> Result<(), WalError> {
    let entry = vec![(DIRECTORY_ID.to_owned(), Some(Bytes::copy_from_slice(&id)))];
    Pending::start(|done| wal.meta_put(entry, done)).await
}

/// The id of the data directory, if it was stored with this log.
pub(super) async fn stored_directory_id(wal: &dyn Wal) -> Result<Option<[u8; 16]>, WalError> {
    let stored = Pending::start(|done| wal.meta_get(DIRECTORY_ID, done)).await?;
    Ok(stored.and_then(|id| id.as_ref().try_into().ok()))
}

/// Refuses a data directory with which another node has registered.
pub(super) fn check_owner(image: &Image, directory_id: [u8; 16], configured: NodeId) -> Result<(), OpenError> {
    match image.brokers().values().find(|broker| broker.directory_id == directory_id) {
        Some(owner) if owner.id != configured => Err(OpenError::OtherNode { owner: owner.id, configured }),
        _ => Ok(()),
    }
}

/// Why a proposal did not take effect.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError<E> {
    /// The decision itself was a refusal.
    #[error("{0}")]
    Refused(E),
    /// The log accepts no records now. Nothing has changed; retry later.
    #[error("the metadata log takes no records now: {0}")]
    Unavailable(Refused),
    /// The change has too many records.
    #[error("the change needs {bytes} bytes of records, and one change may have {max}")]
    TooLarge { bytes: usize, max: usize },
    /// The records are inconsistent with the image, which is a bug in the decision. Nothing has changed.
    #[error("internal error: the change is inconsistent with the metadata: {0}")]
    Flawed(ApplyError),
    /// Another node is the controller. Nothing has changed.
    #[error("this node does not control the cluster")]
    NotController { leader: Option<NodeId> },
    /// Nothing has changed; retry.
    #[error("the cluster takes no changes now: {0}")]
    NotNow(String),
    /// This node stopped being the controller. The metadata will show whether the change took effect.
    #[error("the outcome is unknown: the controller changed before the change was committed")]
    Unknown,
    /// The log failed, or the broker is stopping. Whether the change took effect is known after a restart.
    #[error("the metadata log has stopped")]
    Stopped,
}

impl<E> ProposeError<E> {
    /// Converts the error of a proposal that cannot be refused.
    pub(crate) fn from_infallible(error: ProposeError<Infallible>) -> Self {
        match error {
            ProposeError::Refused(never) => match never {},
            ProposeError::Unavailable(why) => ProposeError::Unavailable(why),
            ProposeError::TooLarge { bytes, max } => ProposeError::TooLarge { bytes, max },
            ProposeError::Flawed(why) => ProposeError::Flawed(why),
            ProposeError::NotController { leader } => ProposeError::NotController { leader },
            ProposeError::NotNow(why) => ProposeError::NotNow(why),
            ProposeError::Unknown => ProposeError::Unknown,
            ProposeError::Stopped => ProposeError::Stopped,
        }
    }
}

/// A listener for metadata changes, which for example opens and deletes logs.
///
/// First, [`MetadataListener::begin`] is called with the current image, then the other methods for each change. Calls
/// never overlap: a listener would otherwise apply an old image after a newer change.
///
/// Both calls for a change are awaited before its caller is answered, and before the next change. A listener must not
/// propose a change: the proposal would wait for the listener itself.
#[async_trait]
pub trait MetadataListener: Send + Sync {
    /// Called once with the current image, before any change.
    async fn begin(&self, image: &Arc<Image>);

    /// Called before the change is published, to open new logs.
    async fn applied(&self, image: &Arc<Image>, delta: &Delta);

    /// Called after the change was published, to close removed logs. Requests that use them then find the reason in the
    /// published image.
    async fn published(&self, _image: &Arc<Image>, _delta: &Delta) {}

    /// Returns when the logs are created and deleted that the other calls have left to the background. The caller may stop waiting.
    async fn wait_for_logs(&self) {}
}

/// A handle on the metadata. Clones share the same state.
#[derive(Clone)]
pub struct MetadataLog {
    runtime: Runtime,
    node: NodeId,
    directory_id: [u8; 16],
    commands: mpsc::Sender<Command>,
    images: watch::Receiver<Arc<Image>>,
    failures: watch::Receiver<Option<String>>,
}

impl MetadataLog {
    /// Opens and replays the log, writes the first records of a new cluster, and starts the task that owns the log.
    pub fn open(
        engine: Arc<dyn WalEngine>,
        options: Options,
        runtime: Runtime,
    ) -> BoxFuture<'static, Result<MetadataLog, OpenError>> {
        Box::pin(async move {
            if options.has_had_logs && !engine.list().await?.contains(&METADATA_LOG) {
                return Err(OpenError::Missing);
            }
            let wal = engine.open(METADATA_LOG, OPEN_OPTIONS).await?;
            let replayed = runs::replay(&*wal, options.defaults.clone()).await?;
            if replayed.has_moved {
                return Err(OpenError::Moved);
            }
            if replayed.image.cluster_id().is_empty() {
                if options.has_had_logs {
                    return Err(OpenError::Missing);
                }
                super_users::check_first_user(&options.authorization, options.first_user.as_ref())?;
            }
            let directory_id = match stored_directory_id(&*wal).await? {
                Some(known) => known,
                None => {
                    let id = runtime.identity();
                    store_directory_id(&*wal, id).await?;
                    id
                }
            };
            check_owner(&replayed.image, directory_id, options.node)?;
            let (commands, inbox) = mpsc::channel(PROPOSALS_QUEUED_MAX);
            let (publish, images) = watch::channel(Arc::new(replayed.image));
            let (fail, failures) = watch::channel(None);
            let run_bytes_max = engine.capabilities().run_bytes_max;
            let storage = Storage { engine, wal };
            let writer = Writer::new(
                storage,
                runtime.clone(),
                inbox,
                publish,
                fail,
                run_bytes_max,
                options.snapshot_after_facts,
                replayed.facts,
            );
            runtime.spawn_essential("metadata log", writer.run());
            let log = MetadataLog { runtime, node: options.node, directory_id, commands, images, failures };
            let first = FirstStart { cluster_id: log.runtime.identity() };
            // Drawn only if it is needed.
            let user = options.first_user.map(|user| (log.runtime.cluster_secret(), user));
            let decide = move |image: &Image| match &user {
                Some((secret, user)) => controller::add_first_user(controller::bootstrap(image, first), secret, user),
                None => controller::bootstrap(image, first),
            };
            log.propose_infallible(decide)
                .await
                .map_err(|why: ProposeError<Infallible>| OpenError::Bootstrap(why.to_string()))?;
            Ok(log)
        })
    }

    /// Creates a handle for metadata that the Raft thread owns.
    pub fn of_cluster(
        runtime: Runtime,
        node: NodeId,
        directory_id: [u8; 16],
        commands: mpsc::Sender<Command>,
        images: watch::Receiver<Arc<Image>>,
        failures: watch::Receiver<Option<String>>,
    ) -> Self {
        Self { runtime, node, directory_id, commands, images, failures }
    }

    /// Registers this process and returns its broker epoch. Everything that the node leads then gets a new leader
    /// epoch, and older metadata is migrated. So logs must be opened after this call.
    pub async fn register(
        &self,
        rack: Option<String>,
        listeners: Vec<Listener>,
        clean: bool,
        damaged: Vec<LogId>,
    ) -> Result<Offset, ProposeError<Infallible>> {
        let registration = Registration {
            node: self.node,
            incarnation: self.runtime.identity(),
            directory_id: self.directory_id,
            rack,
            listeners,
            clean,
            // No other replica could have the missing records.
            lost: Lost { damaged, ..Lost::NOTHING },
            replication_address: None,
            features: controller::supported_features(),
            after: None,
        };
        self.propose_infallible(move |image| {
            // In the same entry. An earlier one would move the broker epoch, beyond which logs are newer than the metadata.
            let records = [controller::register_broker(&registration).records, migration(image)].concat();
            Decision::new(records, ())
        })
        .await?;
        let image = self.image();
        Ok(image.broker(self.node).map_or(Offset::ZERO, |broker| broker.epoch))
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The id of the data directory, generated at its first start.
    pub fn directory_id(&self) -> [u8; 16] {
        self.directory_id
    }

    /// The newest image.
    pub fn image(&self) -> Arc<Image> {
        self.images.borrow().clone()
    }

    /// Returns a receiver that always has the newest image.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Image>> {
        self.images.clone()
    }

    /// Runs a decision on the newest image. Returns when its records are durable and applied and all listeners have
    /// run. The proposal is carried out even if the caller drops the future.
    pub async fn propose<R, E>(
        &self,
        decide: impl FnOnce(&Image) -> Result<Decision<R>, E> + Send + 'static,
    ) -> Result<R, ProposeError<E>>
    where
        R: Send + 'static,
        E: Send + 'static,
    {
        let (reply, answer) = oneshot::channel();
        let proposal = Box::new(DecisionProposal::new(decide, reply));
        self.commands.send(Command::Propose(proposal)).await.map_err(|_| ProposeError::Stopped)?;
        answer.await.unwrap_or(Err(ProposeError::Stopped))
    }

    /// Like [`MetadataLog::propose`], for decisions that cannot be refused as a whole.
    pub async fn propose_infallible<R: Send + 'static, E>(
        &self,
        decide: impl FnOnce(&Image) -> Decision<R> + Send + 'static,
    ) -> Result<R, ProposeError<E>> {
        let outcome = self.propose(move |image| Ok::<_, Infallible>(decide(image))).await;
        outcome.map_err(ProposeError::from_infallible)
    }

    /// Registers a listener. Its [`MetadataListener::begin`] has run when this returns. Listeners are called in the
    /// order of their registration.
    pub async fn listen(&self, listener: Arc<dyn MetadataListener>) -> Option<()> {
        let (reply, answer) = oneshot::channel();
        self.commands.send(Command::Listen(listener, reply)).await.ok()?;
        answer.await.ok()
    }

    /// Returns the reason when the log has failed. The process must exit then, since the content of the disk is unknown
    /// until a restart has read it. Never returns otherwise.
    pub async fn failed(&self) -> String {
        let mut failures = self.failures.clone();
        match failures.wait_for(Option::is_some).await.map(|why| why.clone()) {
            Ok(why) => why.unwrap_or_default(),
            // The task ended normally.
            Err(_) => std::future::pending().await,
        }
    }

    /// Carries out all proposals and stops the task. The log is closed with its engine.
    pub async fn close(&self) {
        let (reply, answer) = oneshot::channel();
        if self.commands.send(Command::Close(reply)).await.is_ok() {
            let _ = answer.await;
        }
    }
}
