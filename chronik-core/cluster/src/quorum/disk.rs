//! Storage of the metadata's Raft group: carries out the steps that [`chronik_core::metadata::raft::store`] plans, and
//! reads the state back.
//!
//! Raft state is always stored in files, whichever storage engine keeps the records: a vote must survive the process.
//! It has its own engine and thus its own sync thread, so that a burst of records does not delay an election.
//!
//! A failed step is retried together with the other steps of the same [`Persist`]. If the disk is full, there is no
//! limit on retries. After other errors the logs are opened again, which verifies their content. Nothing is confirmed
//! to other nodes before all steps succeed. If the device keeps failing, the process exits.

use bytes::Bytes;
use chronik_core::ids::{NodeId, Offset};
use chronik_core::metadata::raft::store::{self, Damage, ENTRIES_LOG, HARD_STATE, Log, SNAPSHOT, SNAPSHOTS_LOG, Step};
use chronik_core::metadata::raft::{FIRST_TERM, Found, Member, PREPARED, Persist, Plan, Recovered, directory_id};
use chronik_core::metadata::starts::Starts;
use chronik_core::payload::Payload;
use chronik_core::pending::{Pending, Started};
use chronik_core::problems::remedy::{Defect, Remedy};
use chronik_core::time::{Monotonic, Timestamp};
use chronik_core::wal::{EngineError, OpenMode, OpenOptions, ReadRange, Refused, Run, Wal, WalEngine, WalError};
use chronik_replicas::metadata::outage::{
    HAND_OVER_AFTER, Outage, Unwritable, is_engine_error_retriable, is_wal_error_retriable,
};
use chronik_runtime::{Runtime, lock};
use futures_util::future::BoxFuture;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Small segments, so that space is freed soon after a snapshot.
const SEGMENT_BYTES: u64 = 8 << 20;
/// Appends are queued up to this size, except for a single larger one. The engine refuses appends while too much is unwritten.
const QUEUED_BYTES_MAX: usize = 8 << 20;
/// Bytes read at a time.
const READ_BYTES: usize = 1 << 20;
/// If the disk fills up after the engine has accepted an append, the append waits for space without an error. Otherwise
/// it is complete when the queue has been written.
const STALLED_AFTER: Duration = Duration::from_secs(2);
const DIRECTORY_ID: &str = "directory.id";
/// The id of the node that owns the directory: four bytes, big-endian. Earlier releases do not write it.
const NODE_ID: &str = "node.id";
/// [`chronik_core::metadata::Image::id_among_nodes`], once it is known. Earlier releases do not write it.
const CLUSTER_ID: &str = "cluster.id";
/// Present if the previous process stopped cleanly. The next process removes it at its start.
const STOPPED_CLEANLY: &str = "broker.stopped-cleanly";
/// See [`Starts`]. Earlier releases do not write it.
const STARTS: &str = "directory.starts";
/// Present from the growth of a single broker or a recovery until its cluster has had a second voter.
const AWAITS_VOTERS: &str = "growth.awaits-voters";
const YES: Bytes = Bytes::from_static(b"yes");

/// Why the Raft state cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    #[error("the metadata log cannot be opened")]
    Open(#[from] EngineError),
    #[error("the metadata log cannot be read or written")]
    Log(#[from] WalError),
    #[error("nothing was changed")]
    Damaged(#[from] Damage),
    #[error("the metadata log took no more: {0}")]
    Refused(Refused),
    #[error("what this node prepared to begin a cluster with cannot be read")]
    Plan,
    #[error(
        "the data directory belongs to node {owner}, and node.id is {configured}: set node.id = {owner}, or set node.data_dir to a \
         directory of this node"
    )]
    OtherNode { owner: NodeId, configured: NodeId },
}

pub(super) const AFTER_DAMAGE: &[Remedy] = &[Remedy::MoveMetadataAway, Remedy::Recover, Remedy::RestoreBackup];
const AFTER_IO_ERROR: &[Remedy] = &[Remedy::Restart, Remedy::ExchangeDisk { node: None, defect: Defect::Unreadable }];

impl DiskError {
    /// What an operator does if this error ends a start.
    pub fn remedy(&self) -> Option<&'static [Remedy]> {
        match self {
            Self::Damaged(_) | Self::Open(EngineError::Corrupt { .. }) | Self::Log(WalError::Corrupt { .. }) => {
                Some(AFTER_DAMAGE)
            }
            Self::Open(EngineError::Io { .. }) | Self::Log(WalError::Io(_)) => Some(AFTER_IO_ERROR),
            _ => None,
        }
    }

    /// Whether a retry may succeed: `Some(true)` if the disk is full, `Some(false)` after another transient error,
    /// `None` if the error is permanent.
    fn is_retriable(&self) -> Option<bool> {
        match self {
            Self::Open(why) => is_engine_error_retriable(why),
            Self::Log(why) => is_wal_error_retriable(why),
            Self::Refused(Refused::Full | Refused::Busy) => Some(true),
            Self::Refused(Refused::Failed | Refused::Closed) => Some(false),
            Self::Refused(_) | Self::Damaged(_) | Self::Plan | Self::OtherNode { .. } => None,
        }
    }
}

/// Disk space that is reserved for the metadata log. Freeing space on a full disk needs a metadata change.
pub trait Reserve: Send + Sync {
    /// Whether the space should be reserved again now.
    fn is_due(&self) -> bool;
    /// Gives the space to the log. Returns `false` if none is reserved.
    fn release(&self) -> bool;
    /// Reserves the space again, if that is due. May block on the device.
    fn restore(&self);
}

/// No space is reserved: for trials, which write nothing, and for simulated disks.
pub struct NoReserve;

impl Reserve for NoReserve {
    fn is_due(&self) -> bool {
        false
    }
    fn release(&self) -> bool {
        false
    }
    fn restore(&self) {}
}

/// What an engine holds of a cluster's node.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoredQuorum {
    pub directory_id: Option<[u8; 16]>,
    /// The first state of the cluster, or a later one.
    pub has_state: bool,
    /// There has been an election, so the cluster may have changed its metadata.
    pub has_run: bool,
}

impl StoredQuorum {
    /// Changes nothing in the engine.
    pub async fn read(engine: &dyn WalEngine) -> Result<Self, DiskError> {
        let entries = match engine.open(ENTRIES_LOG, OpenOptions { mode: OpenMode::Existing, ..OPEN_OPTIONS }).await {
            Err(EngineError::NotFound(_)) => return Ok(Self::default()),
            opened => opened?,
        };
        let get = |key| Pending::start(|done| entries.meta_get(key, done));
        let directory_id = get(DIRECTORY_ID).await?.and_then(|id| id.as_ref().try_into().ok());
        let has_state = get(SNAPSHOT).await?.is_some();
        let term = store::hard_state(get(HARD_STATE).await?.as_deref())?.term;
        Ok(Self { directory_id, has_state, has_run: has_state && term > FIRST_TERM })
    }
}

#[derive(Clone)]
struct Logs {
    entries: Arc<dyn Wal>,
    snapshots: Arc<dyn Wal>,
}

/// The storage of the Raft state.
pub struct Disk {
    runtime: Runtime,
    reserve: Arc<dyn Reserve>,
    engine: Arc<dyn WalEngine>,
    logs: Mutex<Logs>,
    /// While a write is retried: when it first failed, and why it last failed.
    failed: Mutex<Option<(Monotonic, Unwritable)>>,
}

const OPEN_OPTIONS: OpenOptions = OpenOptions { mode: OpenMode::CreateIfMissing, segment_bytes: SEGMENT_BYTES };

/// The state that was found at the start.
pub struct Start {
    pub directory_id: [u8; 16],
    /// Empty if it is unknown.
    pub cluster_id: String,
    pub recovered: Recovered,
    /// The prepared bootstrap plan, if the cluster has not started yet.
    pub found: Found,
    /// The previous process stopped cleanly.
    pub clean: bool,
    /// The cluster has grown from this broker, and has never had another voter.
    pub awaits_voters: bool,
    /// With this start.
    pub starts: Starts,
}

impl Disk {
    async fn of(runtime: Runtime, engine: Arc<dyn WalEngine>, reserve: Arc<dyn Reserve>) -> Result<Self, DiskError> {
        let entries = engine.open(ENTRIES_LOG, OPEN_OPTIONS).await?;
        let snapshots = engine.open(SNAPSHOTS_LOG, OPEN_OPTIONS).await?;
        Ok(Self { runtime, reserve, engine, logs: Mutex::new(Logs { entries, snapshots }), failed: Mutex::default() })
    }

    /// Writes the first state of the cluster that a single broker grows into, in place of a state that has never run.
    /// Nothing is retried: the broker can still run alone.
    pub(super) async fn write_grown(
        runtime: Runtime,
        engine: Arc<dyn WalEngine>,
        reserve: Arc<dyn Reserve>,
        own: &Member,
        cluster_id: &str,
        first: &Persist,
    ) -> Result<(), DiskError> {
        let disk = Self::of(runtime, engine, reserve).await?;
        let values = [
            (SNAPSHOT, None),
            (PREPARED, None),
            // With another id, the controller would take all logs for lost.
            (DIRECTORY_ID, Some(Bytes::copy_from_slice(own.directory_id()))),
            (NODE_ID, Some(Bytes::copy_from_slice(&own.node().0.to_be_bytes()))),
            (CLUSTER_ID, Some(Bytes::copy_from_slice(cluster_id.as_bytes()))),
            // Even if it was killed: no other replica can have more records.
            (STOPPED_CLEANLY, Some(YES)),
            (AWAITS_VOTERS, Some(YES)),
        ];
        disk.put_all(values).await?;
        disk.try_to_persist(first, disk.runtime.wall()).await
    }

    /// Writes the first state of a recovered cluster. The ids change in the same write in which its snapshot takes effect.
    pub(super) async fn write_recovered(
        &self,
        own: &Member,
        cluster_id: &str,
        first: &Persist,
    ) -> Result<(), DiskError> {
        for step in store::plan(first, self.logs().snapshots.state().end, self.runtime.wall()) {
            match step {
                Step::Put { key: SNAPSHOT, value } => {
                    let ids = [(DIRECTORY_ID, &own.directory_id()[..]), (CLUSTER_ID, cluster_id.as_bytes())];
                    let ids = ids.map(|(key, id)| (key, Some(Bytes::copy_from_slice(id))));
                    self.put_all([(SNAPSHOT, Some(value)), (AWAITS_VOTERS, Some(YES))].into_iter().chain(ids)).await?;
                }
                step => self.step(step).await?,
            }
        }
        Ok(())
    }

    /// Gives the directory another id, so that it is another member at its next start.
    pub(super) async fn change_directory_id(&self) -> Result<[u8; 16], DiskError> {
        let drawn = directory_id(|| self.runtime.identity());
        self.put(DIRECTORY_ID, Some(Bytes::copy_from_slice(&drawn))).await?;
        Ok(drawn)
    }

    /// Records that the cluster has had a second voter.
    pub(super) async fn end_awaiting_voters(&self) -> Result<(), DiskError> {
        self.put(AWAITS_VOTERS, None).await
    }

    /// Opens or creates the storage of `node` in an engine of its own. Fails if it belongs to another node.
    pub fn open(
        runtime: Runtime,
        engine: Arc<dyn WalEngine>,
        reserve: Arc<dyn Reserve>,
        node: NodeId,
    ) -> BoxFuture<'static, Result<(Self, Start), DiskError>> {
        Box::pin(async move {
            let disk = Self::of(runtime, engine, reserve).await?;
            let directory_id = match disk.get(DIRECTORY_ID).await?.and_then(|id| id.as_ref().try_into().ok()) {
                Some(known) => known,
                None => disk.change_directory_id().await?,
            };
            let recovered = disk.recover().await?;
            let written = disk.get(NODE_ID).await?.and_then(|id| id.as_ref().try_into().ok());
            match written.map(i32::from_be_bytes).map(NodeId).or_else(|| recovered.node_of(&directory_id)) {
                Some(owner) if owner != node => {
                    // Close the engine, so that the directory is free when the operator corrects the configuration and
                    // restarts.
                    disk.engine.close().await?;
                    return Err(DiskError::OtherNode { owner, configured: node });
                }
                _ if written.is_none() => {
                    disk.put(NODE_ID, Some(Bytes::copy_from_slice(&node.0.to_be_bytes()))).await?
                }
                _ => {}
            }
            let cluster_id = disk.get(CLUSTER_ID).await?.and_then(|id| String::from_utf8(id.to_vec()).ok());
            let cluster_id = cluster_id.unwrap_or_default();
            let clean = disk.get(STOPPED_CLEANLY).await?.is_some();
            let starts = Starts::after(disk.get(STARTS).await?.as_deref(), disk.runtime.identity());
            disk.put_all([(STOPPED_CLEANLY, None), (STARTS, Some(starts.to_bytes().into()))]).await?;
            let found = match disk.get(PREPARED).await? {
                None => Found::Blank,
                Some(bytes) => Found::Prepared(Plan::from_bytes(&bytes).ok_or(DiskError::Plan)?),
            };
            let awaits_voters = disk.get(AWAITS_VOTERS).await?.is_some();
            Ok((disk, Start { directory_id, cluster_id, recovered, found, clean, awaits_voters, starts }))
        })
    }

    async fn recover(&self) -> Result<Recovered, DiskError> {
        let (hard_state, snapshot) = (self.get(HARD_STATE).await?, self.get(SNAPSHOT).await?);
        let logs = self.logs();
        let (entries, snapshots) = (logs.entries.state(), logs.snapshots.state());
        let mut survey = store::survey(hard_state.as_deref(), snapshot.as_deref(), &entries, &snapshots)?;
        for step in std::mem::take(&mut survey.finish) {
            self.step(step).await?;
        }
        let image = read(&*logs.snapshots, survey.image.clone()).await?;
        let held = read(&*logs.entries, survey.entries.clone()).await?;
        Ok(survey.recover(&image, &held)?)
    }

    /// Makes `persist` durable. Retries as described in the module documentation.
    pub async fn persist(&self, persist: &Persist, now: Timestamp) -> Result<(), DiskError> {
        let durable_end = self.logs().entries.state().durable_end;
        let mut outage = Outage::new(&self.runtime);
        let mut outcome = self.try_to_persist(persist, now).await;
        while let Err(why) = outcome {
            let Some(is_full) = why.is_retriable() else { return Err(why) };
            if is_full && self.release_reserve() {
                // Wait until the engine checks the free space again.
                outage.wait(is_full).await;
                outcome = self.repeat(persist, durable_end, now).await;
                continue;
            }
            tracing::error!(
                error = &why as &dyn std::error::Error,
                "the metadata log cannot be written: this node confirms no metadata change until it can"
            );
            self.record_failure(if is_full { Unwritable::Full } else { Unwritable::Failing });
            if !outage.wait(is_full).await {
                return Err(why);
            }
            outcome = self.repeat(persist, durable_end, now).await;
        }
        *lock(&self.failed) = None;
        if self.reserve.is_due() {
            let reserve = self.reserve.clone();
            self.runtime.spawn({
                let runtime = self.runtime.clone();
                async move { runtime.blocking(move || reserve.restore()).await }
            });
        }
        Ok(())
    }

    fn release_reserve(&self) -> bool {
        let is_released = self.reserve.release();
        if is_released {
            tracing::warn!("the disk is full: the metadata log uses its reserve; free up space on the disk soon");
        }
        is_released
    }

    fn record_failure(&self, why: Unwritable) {
        let mut failed = lock(&self.failed);
        *failed = Some((failed.map_or(self.runtime.monotonic(), |(since, _)| since), why));
    }

    pub(super) fn unwritable(&self) -> Option<Unwritable> {
        let (since, why) = (*lock(&self.failed))?;
        (since + HAND_OVER_AFTER <= self.runtime.monotonic()).then_some(why)
    }

    async fn repeat(&self, persist: &Persist, durable_end: Offset, now: Timestamp) -> Result<(), DiskError> {
        self.reopen(persist, durable_end).await?;
        self.try_to_persist(persist, now).await
    }

    /// Reopens failed logs, and undoes the steps of `persist` that will be repeated.
    async fn reopen(&self, persist: &Persist, durable_end: Offset) -> Result<(), DiskError> {
        let entries = self.engine.open(ENTRIES_LOG, OPEN_OPTIONS).await?;
        let snapshots = self.engine.open(SNAPSHOTS_LOG, OPEN_OPTIONS).await?;
        let state = entries.state();
        *lock(&self.logs) = Logs { entries, snapshots };
        if let Some(step) = store::step_before_retry(persist, durable_end, &state)? {
            self.step(step).await?;
        }
        Ok(())
    }

    async fn try_to_persist(&self, persist: &Persist, now: Timestamp) -> Result<(), DiskError> {
        let steps = store::plan(persist, self.logs().snapshots.state().end, now);
        let (mut appended, mut queued_bytes) = (Vec::new(), 0);
        for step in steps {
            match step {
                // Appends are queued in order. [`Self::written`] waits for all of them with one sync.
                Step::Append(log, run) => {
                    if queued_bytes + run.bytes.len() > QUEUED_BYTES_MAX {
                        self.written(&mut appended).await?;
                        queued_bytes = 0;
                    }
                    queued_bytes += run.bytes.len();
                    appended.push(self.append(log, run)?);
                }
                step => {
                    self.written(&mut appended).await?;
                    self.step(step).await?;
                }
            }
        }
        self.written(&mut appended).await
    }

    /// Stores the cluster id, so that the next process knows it from its start.
    pub async fn set_cluster_id(&self, id: String) -> Result<(), DiskError> {
        self.put(CLUSTER_ID, Some(id.into())).await
    }

    /// Writes the stored values again, to measure the disk. That takes two syncs.
    pub(super) async fn test(&self) -> Result<(), DiskError> {
        self.put_all([]).await
    }

    /// Stores this node's bootstrap plan.
    pub async fn prepare(&self, value: Bytes) -> Result<(), DiskError> {
        self.put(PREPARED, Some(value)).await
    }

    /// Closes the logs, after everything was synced. `clean` records a clean shutdown.
    pub async fn close(&self, clean: bool) -> Result<(), DiskError> {
        if clean {
            self.put(STOPPED_CLEANLY, Some(YES)).await?;
        }
        Ok(self.engine.close().await?)
    }

    fn logs(&self) -> Logs {
        lock(&self.logs).clone()
    }

    fn log(&self, log: Log) -> Arc<dyn Wal> {
        let Logs { entries, snapshots } = self.logs();
        match log {
            Log::Entries => entries,
            Log::Snapshots => snapshots,
        }
    }

    fn append(&self, log: Log, run: Run) -> Result<(Log, Appending), DiskError> {
        let mut refused = None;
        let appending = Pending::start(|done| match self.log(log).append(run, done) {
            Ok(started) => started,
            Err(rejected) => {
                refused = Some(rejected.why);
                Started::Later
            }
        });
        match refused {
            None => Ok((log, appending)),
            Some(why) => Err(DiskError::Refused(why)),
        }
    }

    async fn written(&self, appended: &mut Vec<(Log, Appending)>) -> Result<(), DiskError> {
        for log in [Log::Entries, Log::Snapshots] {
            if appended.iter().any(|(of, _)| *of == log) {
                // May block on the device, so it does not run on the thread of the Raft timers.
                let wal = self.log(log);
                self.runtime.blocking(move || wal.write_queued()).await;
            }
        }
        for (_, mut appending) in appended.drain(..) {
            let written = match self.runtime.timeout(STALLED_AFTER, &mut appending).await {
                Ok(written) => written,
                Err(_) => {
                    self.release_reserve();
                    self.record_failure(Unwritable::Full);
                    appending.await
                }
            };
            written?;
        }
        Ok(())
    }

    async fn step(&self, step: Step) -> Result<(), DiskError> {
        match step {
            Step::Put { key, value } => self.put(key, Some(value)).await?,
            Step::Append(log, run) => self.written(&mut vec![self.append(log, run)?]).await?,
            Step::Sync(log, upto) => drop(Pending::start(|done| self.log(log).sync(upto, done)).await?),
            Step::CutSuffix(log, from) => Pending::start(|done| self.log(log).truncate_suffix(from, done)).await?,
            Step::CutPrefix(log, upto) => Pending::start(|done| self.log(log).truncate_prefix(upto, done)).await?,
            Step::Reset(log, start) => Pending::start(|done| self.log(log).reset(start, done)).await?,
        }
        Ok(())
    }

    async fn get(&self, key: &str) -> Result<Option<Bytes>, WalError> {
        Pending::start(|done| self.log(Log::Entries).meta_get(key, done)).await
    }

    async fn put(&self, key: &'static str, value: Option<Bytes>) -> Result<(), DiskError> {
        self.put_all([(key, value)]).await
    }

    /// Writes all values or none.
    fn put_all(
        &self,
        values: impl IntoIterator<Item = (&'static str, Option<Bytes>)>,
    ) -> BoxFuture<'static, Result<(), DiskError>> {
        let values = values.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
        let put = Pending::start(|done| self.log(Log::Entries).meta_put(values, done));
        Box::pin(async move { Ok(put.await?) })
    }
}

type Appending = Pending<Result<chronik_core::wal::Appended, WalError>>;

async fn read(log: &dyn Wal, range: Range<Offset>) -> Result<Payload, WalError> {
    let mut all = Payload::new();
    let mut from = range.start;
    while from < range.end {
        let wanted = ReadRange { from, upto: range.end, max_bytes: READ_BYTES, min_one: true };
        let chunk = Pending::start(|done| log.read(wanted, done)).await?;
        if chunk.bytes.is_empty() {
            break;
        }
        from = chunk.next_offset;
        all.append(chunk.bytes);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_runtime::clock::Clock;
    use chronik_storage_segment::{SegmentEngine, SegmentOptions};

    #[tokio::test]
    async fn a_snapshot_may_be_larger_than_the_queue_of_the_engine() {
        let runtime = Runtime::tokio(Clock::start()).expect("a thread");
        let dir = tempfile::tempdir().expect("a directory");
        let options = SegmentOptions { unwritten_bytes_max: 2 * QUEUED_BYTES_MAX as u64, ..Default::default() };
        let engine = Arc::new(SegmentEngine::start(dir.path().join("raft"), options).expect("it opens"));
        let disk = Disk::of(runtime, engine, Arc::new(NoReserve)).await.expect("it opens");
        let own = Member::new(NodeId(1), [1; 16], "host:1").expect("a member");
        let image = Bytes::from(vec![7; 3 * QUEUED_BYTES_MAX]);
        disk.try_to_persist(&Recovered::grown_persist(own, 5, image.clone()), Timestamp(0)).await.expect("written");
        assert!(disk.recover().await.expect("read").snapshot.is_some_and(|snapshot| snapshot.image == image));
    }
}
