//! Makes a storage engine look like a plug-in with damaged records. It has no segments, so no range of a log can be replaced.

use async_trait::async_trait;
use bytes::Bytes;
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::pending::{Done, Started};
use chronik_core::time::Timestamp;
use chronik_core::wal::{
    Appended, Capabilities, Chunk, EngineError, LogState, OpenOptions, ReadRange, Rejected, Run, Usage, Wal, WalEngine,
    WalError,
};
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// What a test makes the plug-ins of all nodes do.
#[derive(Debug, Default)]
pub struct Faults {
    /// The offsets that cannot be read until they or their log are deleted. Each must be a batch of its own.
    pub damaged: BTreeMap<(NodeId, LogId), Vec<Offset>>,
    /// The reads of this node wait in `held_reads` until the test answers them.
    pub slow_node: Option<NodeId>,
    pub held_reads: Vec<(ReadRange, Done<Answer<Chunk>>)>,
}

pub type SharedFaults = Arc<Mutex<Faults>>;

type Answer<T> = Result<T, WalError>;

pub struct Plugin {
    pub inner: Arc<dyn WalEngine>,
    pub node: NodeId,
    pub faults: SharedFaults,
}

#[async_trait]
impl WalEngine for Plugin {
    fn capabilities(&self) -> Capabilities {
        Capabilities { segments: false, ..self.inner.capabilities() }
    }

    async fn open(&self, id: LogId, options: OpenOptions) -> Result<Arc<dyn Wal>, EngineError> {
        let inner = self.inner.open(id, options).await?;
        Ok(Arc::new(PluginLog { inner, replica: (self.node, id), faults: self.faults.clone() }))
    }

    async fn list(&self) -> Result<Vec<LogId>, EngineError> {
        self.inner.list().await
    }

    async fn delete(&self, id: LogId) -> Result<(), EngineError> {
        self.inner.delete(id).await?;
        lock(&self.faults).damaged.remove(&(self.node, id));
        Ok(())
    }

    async fn delete_moved(&self, id: LogId) -> Result<(), EngineError> {
        self.inner.delete_moved(id).await?;
        lock(&self.faults).damaged.remove(&(self.node, id));
        Ok(())
    }

    async fn set_aside(&self, id: LogId) -> Result<(), EngineError> {
        self.delete(id).await
    }

    fn usage(&self) -> Usage {
        self.inner.usage()
    }

    fn abandon(&self) {
        self.inner.abandon();
    }

    async fn close(&self) -> Result<(), EngineError> {
        self.inner.close().await
    }
}

struct PluginLog {
    inner: Arc<dyn Wal>,
    replica: (NodeId, LogId),
    faults: SharedFaults,
}

impl Wal for PluginLog {
    fn read(&self, range: ReadRange, done: Done<Answer<Chunk>>) -> Started<Answer<Chunk>> {
        let upto = if range.max_bytes == 0 { range.upto.min(range.from + 1) } else { range.upto };
        let is_read = |offset: &Offset| (range.from..upto).contains(offset);
        if lock(&self.faults).damaged.get(&self.replica).is_some_and(|offsets| offsets.iter().any(is_read)) {
            return Started::Now(Err(WalError::Corrupt { offset: range.from }));
        }
        if lock(&self.faults).slow_node == Some(self.replica.0) {
            lock(&self.faults).held_reads.push((range, done));
            return Started::Later;
        }
        self.inner.read(range, done)
    }

    fn state(&self) -> LogState {
        self.inner.state()
    }

    fn append(&self, run: Run, done: Done<Answer<Appended>>) -> Result<Started<Answer<Appended>>, Box<Rejected>> {
        self.inner.append(run, done)
    }

    fn write_queued(&self) {
        self.inner.write_queued();
    }

    fn sync(&self, upto: Offset, done: Done<Answer<Offset>>) -> Started<Answer<Offset>> {
        self.inner.sync(upto, done)
    }

    fn truncate_suffix(&self, from: Offset, done: Done<Answer<()>>) -> Started<Answer<()>> {
        lock(&self.faults).damaged.entry(self.replica).and_modify(|offsets| offsets.retain(|offset| *offset < from));
        self.inner.truncate_suffix(from, done)
    }

    fn truncate_prefix(&self, upto: Offset, done: Done<Answer<()>>) -> Started<Answer<()>> {
        self.inner.truncate_prefix(upto, done)
    }

    fn reset(&self, start: Offset, done: Done<Answer<()>>) -> Started<Answer<()>> {
        lock(&self.faults).damaged.remove(&self.replica);
        self.inner.reset(start, done)
    }

    fn offset_for_timestamp(
        &self,
        time: Timestamp,
        done: Done<Answer<Option<Offset>>>,
    ) -> Started<Answer<Option<Offset>>> {
        self.inner.offset_for_timestamp(time, done)
    }

    fn meta_put(&self, entries: Vec<(String, Option<Bytes>)>, done: Done<Answer<()>>) -> Started<Answer<()>> {
        self.inner.meta_put(entries, done)
    }

    fn meta_get(&self, key: &str, done: Done<Answer<Option<Bytes>>>) -> Started<Answer<Option<Bytes>>> {
        self.inner.meta_get(key, done)
    }

    fn close(&self, done: Done<Answer<()>>) -> Started<Answer<()>> {
        self.inner.close(done)
    }
}
