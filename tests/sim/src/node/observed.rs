//! Reports what happens in a node to the rules: operations on logs, roles of replicas, and the metadata.

use super::new_segments::{ObservedFile, ObservedReplacement};
use crate::facts::{Fact, FactQueue, LoggedBatch, Replica};
use crate::keyed::hash;
use crate::rng::Rng;
use crate::rt::Lanes;
use async_trait::async_trait;
use bytes::Bytes;
use chronik_core::batch;
use chronik_core::driver::ReplicaStatus;
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::metadata::Image;
use chronik_core::metadata::raft::EntryId;
use chronik_core::partition::checkpoint::{Checkpoint, META_KEY};
use chronik_core::partition::flush::Flush;
use chronik_core::payload::Payload;
use chronik_core::pending::{Done, Inbox, Pending, Started};
use chronik_core::time::Timestamp;
use chronik_core::wal::repair::Repairable;
use chronik_core::wal::{
    Appended, Chunk, FileInfo, IncomingFile, LogState, OpenOptions, ReadRange, Rejected, Replacement, Run, SealedFile,
    SegmentInfo, SegmentTimes, Segmented, Wal, WalError,
};
use chronik_runtime::lock;
use chronik_runtime::observer::{LogObserver, Observer, ReplicaObserver};
use chronik_storage_segment::threads::{Lane, Threads};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

/// Maximum number of syncs of a log in one step. Code that requests more is in an endless loop, which no other rule would
/// detect because the clock stands still.
const SYNCS_PER_TURN_MAX: u64 = 10_000;

/// What a process reports, until another one replaces its node.
#[derive(Clone)]
pub struct Reporter {
    pub facts: FactQueue,
    pub node: NodeId,
    /// The run of the node's process.
    pub life: u64,
    /// Another process has replaced this node. Its events are ignored.
    pub is_former: Arc<AtomicBool>,
}

impl Reporter {
    pub fn report(&self, fact: Fact) {
        if !self.is_former.load(Ordering::Relaxed) {
            self.facts.push(fact);
        }
    }

    fn replica(&self, log: LogId) -> Replica {
        Replica { node: self.node, life: self.life, log }
    }
}

/// The batches of a run; `None` if its content is invalid.
pub fn logged_batches(bytes: &Payload) -> Option<Vec<LoggedBatch>> {
    let one = |batch: batch::Batch| {
        let header = batch.header;
        LoggedBatch {
            base: header.base_offset,
            next: header.next_offset(),
            epoch: header.leader_epoch,
            crc: header.crc,
            producer: header.producer_id.0,
            producer_epoch: header.producer_epoch,
            sequence: header.base_sequence,
            last_sequence: header.last_sequence(),
            is_filler: header.records_count == 0 && !header.is_idempotent(),
        }
    };
    batch::batches(bytes).map(|batch| batch.ok().filter(batch::Batch::is_intact).map(one)).collect()
}

/// Reads a whole log. If a part cannot be read now, also returns the offset where it begins.
async fn read_all(log: &dyn Wal) -> (Vec<LoggedBatch>, Option<Offset>) {
    let state = log.state();
    let mut all = Vec::new();
    let mut from = state.start;
    while from < state.end {
        let range = ReadRange { from, upto: state.end, max_bytes: 1 << 20, min_one: true };
        let chunk = Pending::start(|done| log.read(range, done)).await.ok();
        let Some((chunk, batches)) =
            chunk.and_then(|chunk| logged_batches(&chunk.bytes).map(|batches| (chunk, batches)))
        else {
            return (all, Some(from));
        };
        if batches.is_empty() {
            break;
        }
        from = chunk.next_offset;
        all.extend(batches);
    }
    (all, None)
}

/// Reports the operations on the logs of records, and gives them small segments.
pub struct RecordsObserver {
    pub reporter: Reporter,
    pub logs: Arc<ObservedLogs>,
    pub lanes: Arc<Lanes>,
    pub segment_bytes: u64,
    pub rng: Mutex<Rng>,
}

/// The open logs of a node.
#[derive(Default)]
pub struct ObservedLogs(Mutex<BTreeMap<LogId, Arc<ObservedLog>>>);

impl ObservedLogs {
    pub fn get(&self, id: LogId) -> Option<Arc<ObservedLog>> {
        lock(&self.0).get(&id).cloned()
    }
}

#[async_trait]
impl LogObserver for RecordsObserver {
    fn options(&self, options: OpenOptions) -> OpenOptions {
        OpenOptions { segment_bytes: options.segment_bytes.min(self.segment_bytes), ..options }
    }

    async fn opened(&self, id: LogId, inner: Arc<dyn Wal>) -> Arc<dyn Wal> {
        if let Some(open) = self.logs.get(id).filter(|open| Arc::ptr_eq(&open.inner, &inner)) {
            return open;
        }
        let content = read_all(&*inner).await;
        let log = Arc::new(ObservedLog {
            inner,
            replica: self.reporter.replica(id),
            reporter: self.reporter.clone(),
            content: Mutex::new(Some(content)),
            syncs: AtomicU64::new(0),
            turn: AtomicU64::new(0),
            checkpointed: Arc::new(AtomicI64::new(0)),
            lanes: self.lanes.clone(),
            rng: Mutex::new(lock(&self.rng).fork()),
        });
        lock(&self.logs.0).insert(id, log.clone());
        log
    }

    fn removed(&self, id: LogId) {
        lock(&self.logs.0).remove(&id);
        self.reporter.report(Fact::Deleted { replica: self.reporter.replica(id) });
    }
}

/// A log that reports its operations.
pub struct ObservedLog {
    inner: Arc<dyn Wal>,
    replica: Replica,
    reporter: Reporter,
    /// The content at the opening, until it was reported.
    content: Mutex<Option<(Vec<LoggedBatch>, Option<Offset>)>>,
    syncs: AtomicU64,
    /// The step in which `syncs` are counted.
    turn: AtomicU64,
    /// The high watermark in the stored checkpoint.
    checkpointed: Arc<AtomicI64>,
    lanes: Arc<Lanes>,
    rng: Mutex<Rng>,
}

impl ObservedLog {
    /// The committed offset in the last checkpoint. At least this is known when the log is opened again.
    pub fn checkpointed_watermark(&self) -> Offset {
        Offset(self.checkpointed.load(Ordering::Relaxed))
    }

    /// Reports the content that the log was opened with.
    fn report_content(&self) {
        let Some((runs, unreadable_from)) = lock(&self.content).take() else { return };
        let LogState { start, end, .. } = self.inner.state();
        self.reporter.report(Fact::Opened { replica: self.replica, start, end, runs, unreadable_from });
    }
}

/// Records the watermark of a checkpoint when it is durable.
struct Saved {
    watermark: i64,
    checkpointed: Arc<AtomicI64>,
    done: Mutex<Option<Done<Result<(), WalError>>>>,
}

impl Inbox<Result<(), WalError>> for Saved {
    fn deliver(&self, _: u64, outcome: Result<(), WalError>) {
        if outcome.is_ok() {
            self.checkpointed.store(self.watermark, Ordering::Relaxed);
        }
        if let Some(done) = lock(&self.done).take() {
            done.complete(outcome);
        }
    }
}

impl Wal for ObservedLog {
    fn state(&self) -> LogState {
        self.inner.state()
    }

    fn append(
        &self,
        run: Run,
        done: Done<Result<Appended, WalError>>,
    ) -> Result<Started<Result<Appended, WalError>>, Box<Rejected>> {
        let batches = logged_batches(&run.bytes).unwrap_or_default();
        let started = self.inner.append(run, done)?;
        let replica = self.replica;
        batches.into_iter().for_each(|run| self.reporter.report(Fact::Appended { replica, run }));
        Ok(started)
    }

    /// Often writes a little later, as if another thread had begun to write before.
    fn write_queued(&self) {
        if lock(&self.rng).once_in(4) {
            return self.inner.write_queued();
        }
        let log = self.inner.clone();
        self.lanes.run(Lane::Work, Box::new(move || log.write_queued()));
    }

    fn sync(&self, upto: Offset, done: Done<Result<Offset, WalError>>) -> Started<Result<Offset, WalError>> {
        let turn = self.reporter.facts.turn();
        if self.turn.swap(turn, Ordering::Relaxed) != turn {
            self.syncs.store(0, Ordering::Relaxed);
        }
        let before = self.syncs.fetch_add(1, Ordering::Relaxed);
        assert!(before < SYNCS_PER_TURN_MAX, "endless requests for a sync up to {upto}: {:?}", self.state());
        self.inner.sync(upto, done)
    }

    fn read(&self, range: ReadRange, done: Done<Result<Chunk, WalError>>) -> Started<Result<Chunk, WalError>> {
        self.inner.read(range, done)
    }

    fn truncate_suffix(&self, from: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.reporter.report(Fact::Cut { replica: self.replica, from });
        self.inner.truncate_suffix(from, done)
    }

    fn truncate_prefix(&self, upto: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.reporter.report(Fact::Trimmed { replica: self.replica, start: upto });
        self.inner.truncate_prefix(upto, done)
    }

    fn reset(&self, start: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.reporter.report(Fact::Reset { replica: self.replica, start });
        self.inner.reset(start, done)
    }

    fn offset_for_timestamp(
        &self,
        time: Timestamp,
        done: Done<Result<Option<Offset>, WalError>>,
    ) -> Started<Result<Option<Offset>, WalError>> {
        self.inner.offset_for_timestamp(time, done)
    }

    fn meta_put(
        &self,
        entries: Vec<(String, Option<Bytes>)>,
        done: Done<Result<(), WalError>>,
    ) -> Started<Result<(), WalError>> {
        let saved = entries.iter().find(|(key, _)| key == META_KEY).and_then(|(_, value)| value.clone());
        let Some(saved) = saved.and_then(|bytes| Checkpoint::decode(&bytes)) else {
            return self.inner.meta_put(entries, done);
        };
        let watermark = saved.high_watermark.0;
        // Until it is stored, either checkpoint may be found after a crash.
        self.checkpointed.fetch_min(watermark, Ordering::Relaxed);
        let checkpointed = self.checkpointed.clone();
        let inbox = Arc::new(Saved { watermark, checkpointed, done: Mutex::new(Some(done)) });
        let started = self.inner.meta_put(entries, Done::new(inbox.clone(), 0));
        if let Started::Now(Ok(())) = &started {
            self.checkpointed.store(watermark, Ordering::Relaxed);
        }
        started
    }

    fn meta_get(
        &self,
        key: &str,
        done: Done<Result<Option<Bytes>, WalError>>,
    ) -> Started<Result<Option<Bytes>, WalError>> {
        self.inner.meta_get(key, done)
    }

    fn segmented(&self) -> Option<&dyn Segmented> {
        self.inner.segmented().map(|_| self as &dyn Segmented)
    }

    fn close(&self, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.inner.close(done)
    }
}

impl Segmented for ObservedLog {
    fn segments(&self) -> Vec<SegmentInfo> {
        self.inner.segmented().map(Segmented::segments).unwrap_or_default()
    }

    fn times(&self, base: Offset) -> SegmentTimes {
        self.inner.segmented().map(|segmented| segmented.times(base)).unwrap_or_default()
    }

    fn roll(&self) {
        self.inner.segmented().into_iter().for_each(Segmented::roll);
    }

    fn set_segment_bytes(&self, segment_bytes: u64) {
        self.inner.segmented().into_iter().for_each(|segmented| segmented.set_segment_bytes(segment_bytes));
    }

    fn set_syncs_each_append(&self, syncs: bool) {
        self.inner.segmented().into_iter().for_each(|segmented| segmented.set_syncs_each_append(syncs));
    }

    fn allow_format(&self, format: i16) {
        self.inner.segmented().into_iter().for_each(|segmented| segmented.allow_format(format));
    }

    fn replace(&self, range: Range<Offset>) -> Result<Box<dyn Replacement>, WalError> {
        let inner = self.inner.segmented().ok_or(WalError::Closed)?.replace(range.clone())?;
        Ok(Box::new(ObservedReplacement::new(inner, self.replica, self.reporter.clone(), range)))
    }

    fn sealed_file(&self, from: Offset) -> Option<Box<dyn SealedFile>> {
        self.inner.segmented()?.sealed_file(from)
    }

    fn repairable(&self) -> Option<Arc<dyn Repairable>> {
        self.inner.segmented()?.repairable()
    }

    fn receives_files(&self) -> bool {
        self.inner.segmented().is_some_and(Segmented::receives_files)
    }

    fn receive_file(&self, file: FileInfo) -> Result<Box<dyn IncomingFile>, WalError> {
        let inner = self.inner.segmented().ok_or(WalError::Closed)?.receive_file(file)?;
        Ok(Box::new(ObservedFile {
            inner,
            replica: self.replica,
            reporter: self.reporter.clone(),
            batches: Vec::new(),
        }))
    }
}

/// Observes the host of a node.
pub struct NodeObserver {
    pub reporter: Reporter,
    pub logs: Arc<ObservedLogs>,
    pub persists: AtomicBool,
}

impl Observer for NodeObserver {
    fn replica_opened(&self, log: LogId) -> Box<dyn ReplicaObserver> {
        let open = self.logs.get(log);
        if let Some(open) = &open {
            open.report_content();
        }
        let (replica, reporter) = (self.reporter.replica(log), self.reporter.clone());
        Box::new(ObservedReplica { replica, reporter, log: open, last: Mutex::default(), flush: Mutex::default() })
    }

    fn metadata_applied(&self, at: EntryId, content: &Bytes, image: &Image) {
        let content = if content.is_empty() { 0 } else { hash(content) };
        let (node, image) = (self.reporter.node, Arc::new(image.clone()));
        self.reporter.report(Fact::Applied { node, index: at.index, term: at.term, content, image });
    }

    fn snapshot_installed(&self, at: EntryId, image: &Image) {
        let (node, image) = (self.reporter.node, Arc::new(image.clone()));
        self.reporter.report(Fact::Installed { node, index: at.index, image });
    }

    fn metadata_persists(&self, is_writing: bool) {
        self.persists.store(is_writing, Ordering::Relaxed);
    }

    fn controller_began(&self, term: u64) {
        let Reporter { node, life, .. } = self.reporter;
        self.reporter.report(Fact::Controls { node, life, term });
    }
}

struct ObservedReplica {
    replica: Replica,
    reporter: Reporter,
    log: Option<Arc<ObservedLog>>,
    last: Mutex<Option<(ReplicaStatus, Offset)>>,
    flush: Mutex<Option<Flush>>,
}

impl ReplicaObserver for ObservedReplica {
    fn kept_aside(&self, offsets: Range<Offset>) {
        self.reporter.report(Fact::KeptAside { replica: self.replica, from: offsets.start, upto: offsets.end });
    }

    fn changed(&self, status: ReplicaStatus) {
        let replica = self.replica;
        let end = self.log.as_ref().map_or(Offset::ZERO, |log| log.state().durable_end);
        let before = lock(&self.last).replace((status, end));
        if before.is_none_or(|(_, known)| known != end) {
            self.reporter.report(Fact::Durable { replica, end });
        }
        // New records change no role. The rules look at them when they are committed.
        let has_only_grown = |known: ReplicaStatus| {
            let ReplicaStatus { log_end, last_stable_offset, .. } = status;
            log_end >= known.log_end && status == ReplicaStatus { log_end, last_stable_offset, ..known }
        };
        if before.is_none_or(|(known, _)| !has_only_grown(known)) {
            self.reporter.report(Fact::Stands { replica, status });
        }
    }

    fn flush_set(&self, flush: Flush) {
        if lock(&self.flush).replace(flush) != Some(flush) {
            self.reporter.report(Fact::Flushes { replica: self.replica, messages: flush.messages });
        }
    }
}
