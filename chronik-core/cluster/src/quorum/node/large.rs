//! Snapshots and entries that grow with the cluster.
//!
//! A change is one entry at any size. So no node and no later controller sees half of a fencing or of a registration.

use super::{Node, encode};
use bytes::Bytes;
use chronik_core::metadata::raft::{Input, Settings};
use futures_util::future::BoxFuture;

pub(super) struct Large {
    entry_bytes_max: usize,
    /// The snapshot that is being encoded, with its index.
    encoding: Option<BoxFuture<'static, (u64, Bytes)>>,
}

impl Large {
    pub(super) fn new(settings: &Settings) -> Self {
        Self { entry_bytes_max: settings.entry_bytes_max, encoding: None }
    }

    /// Waits for the next snapshot. May be cancelled.
    pub(super) async fn encoded(&mut self) -> (u64, Bytes) {
        let Some(encoding) = &mut self.encoding else { return std::future::pending().await };
        let encoded = encoding.await;
        self.encoding = None;
        encoded
    }
}

impl Node {
    pub(super) fn entry_bytes_max(&self) -> usize {
        self.large.entry_bytes_max
    }

    /// Encodes the image on another thread, so that Raft's heartbeats do not wait for it.
    pub(super) fn take_snapshot(&mut self) {
        let (runtime, image, position) = (self.runtime.clone(), self.image.clone(), self.image.position());
        let Ok(index) = u64::try_from(position.next.0 - 1) else {
            return self.raft.handle(self.now(), Input::SnapshotFailed);
        };
        let job = move || (index, encode(&image, u64::try_from(position.epoch.0).unwrap_or(0)));
        self.large.encoding = Some(Box::pin(async move { runtime.blocking(job).await }));
    }

    pub(super) fn snapshot_encoded(&mut self, index: u64, image: Bytes) {
        self.raft.handle(self.now(), Input::SnapshotTaken { index, image });
    }
}
