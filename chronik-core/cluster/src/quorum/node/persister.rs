//! Writes what Raft persists to the disk, one write at a time and in order.

use crate::quorum::disk::{Disk, DiskError};
use chronik_core::metadata::raft::Persist;
use chronik_core::time::Timestamp;
use futures_util::future::BoxFuture;
use std::collections::VecDeque;
use std::sync::Arc;

pub(super) struct Persister {
    pub disk: Arc<Disk>,
    waiting: VecDeque<Persist>,
    current: Option<BoxFuture<'static, Result<u64, DiskError>>>,
}

impl Persister {
    pub fn new(disk: Arc<Disk>) -> Self {
        Self { disk, waiting: VecDeque::new(), current: None }
    }

    pub fn push(&mut self, persist: Persist) {
        self.waiting.push_back(persist);
    }

    pub fn is_writing(&self) -> bool {
        self.current.is_some()
    }

    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Begins the next write. Call it only while none runs.
    pub fn begin(&mut self, now: Timestamp) {
        let Some(persist) = self.waiting.pop_front() else { return };
        let disk = self.disk.clone();
        self.current = Some(Box::pin(async move { disk.persist(&persist, now).await.map(|()| persist.number) }));
    }

    /// Returns the number of the current write when that has ended. Without one, it never returns. It may be cancelled.
    pub async fn written(&mut self) -> Result<u64, DiskError> {
        let Some(current) = &mut self.current else { return std::future::pending().await };
        let written = current.await;
        self.current = None;
        written
    }
}
