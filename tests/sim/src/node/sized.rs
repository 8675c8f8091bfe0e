//! Reports a disk that the few records of a run fill to a good part, so that there is something to balance.

use async_trait::async_trait;
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::wal::{Capabilities, EngineError, OpenOptions, Usage, Wal, WalEngine};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// How full one replica of each partition makes a disk, in percent: that of the first node, and the others.
const SMALL_DISK_FILL: u64 = 85;
const DISK_FILL: u64 = 50;

/// The sizes of all disks. They grow with the records, so that the disks stay about as full. Clones share the sizes.
#[derive(Clone, Debug, Default)]
pub struct DiskSizes(Arc<AtomicU64>);

impl DiskSizes {
    /// `bytes`: the size of one replica of each partition.
    pub fn grow_for(&self, bytes: u64) {
        self.0.fetch_max(bytes, Ordering::Relaxed);
    }

    /// The value of [`SizedEngine::fill_percent`] if the nodes are balanced.
    pub fn fill_percent_of(node: NodeId) -> u64 {
        if node == NodeId(1) { SMALL_DISK_FILL } else { DISK_FILL }
    }
}

/// An engine that differs only in its [`Usage`]. It refuses records only if the simulated disk is full.
pub struct SizedEngine {
    pub inner: Arc<dyn WalEngine>,
    pub sizes: DiskSizes,
    /// How full one replica of each partition makes the disk.
    pub fill_percent: u64,
}

#[async_trait]
impl WalEngine for SizedEngine {
    fn usage(&self) -> Usage {
        let usage = self.inner.usage();
        let planned = self.sizes.0.load(Ordering::Relaxed) * 100 / self.fill_percent;
        // A tenth stays free, since the sizes follow the records with a delay.
        let total = planned.max(usage.bytes + usage.bytes / 9 + 1);
        let device_free_bytes = usage.device_free_bytes.map(|free| free.min(total - usage.bytes));
        Usage { device_total_bytes: Some(total), device_free_bytes, ..usage }
    }

    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn replaces_segments(&self) -> bool {
        self.inner.replaces_segments()
    }

    async fn open(&self, id: LogId, options: OpenOptions) -> Result<Arc<dyn Wal>, EngineError> {
        self.inner.open(id, options).await
    }

    async fn open_unsynced(&self, id: LogId, options: OpenOptions) -> Result<Arc<dyn Wal>, EngineError> {
        self.inner.open_unsynced(id, options).await
    }

    async fn salvage(&self, id: LogId, offset: Offset, truncates: bool) -> Result<bool, EngineError> {
        self.inner.salvage(id, offset, truncates).await
    }

    async fn list(&self) -> Result<Vec<LogId>, EngineError> {
        self.inner.list().await
    }

    async fn delete(&self, id: LogId) -> Result<(), EngineError> {
        self.inner.delete(id).await
    }

    async fn delete_moved(&self, id: LogId) -> Result<(), EngineError> {
        self.inner.delete_moved(id).await
    }

    async fn set_aside(&self, id: LogId) -> Result<(), EngineError> {
        self.inner.set_aside(id).await
    }

    fn quarantine(&self) -> Option<&dyn chronik_core::wal::quarantine::QuarantineStore> {
        self.inner.quarantine()
    }

    fn abandon(&self) {
        self.inner.abandon();
    }

    async fn close(&self) -> Result<(), EngineError> {
        self.inner.close().await
    }
}
