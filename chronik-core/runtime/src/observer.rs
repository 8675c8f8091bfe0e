//! What the simulator learns from the host, to check its rules. The broker has no observer.

use async_trait::async_trait;
use bytes::Bytes;
use chronik_core::driver::ReplicaStatus;
use chronik_core::ids::{LogId, Offset};
use chronik_core::metadata::Image;
use chronik_core::metadata::raft::EntryId;
use chronik_core::partition::flush::Flush;
use chronik_core::wal::{OpenOptions, Wal};
use std::ops::Range;
use std::sync::Arc;

/// Observes a node. The calls are made in the order of the events, some of them under locks: they must not block or call
/// the host.
pub trait Observer: Send + Sync {
    /// A replica begins with a log that was just opened.
    fn replica_opened(&self, log: LogId) -> Box<dyn ReplicaObserver>;
    /// An entry of the metadata log was applied. `content` is empty for entries without records.
    fn metadata_applied(&self, at: EntryId, content: &Bytes, image: &Image);
    fn snapshot_installed(&self, at: EntryId, image: &Image);
    /// Whether the node writes to its metadata log now.
    fn metadata_persists(&self, is_writing: bool);
    /// This node is the controller in this term.
    fn controller_began(&self, term: u64);
}

/// Observes one replica, until it is closed.
pub trait ReplicaObserver: Send + Sync {
    /// The replica's role, offsets or log may have changed.
    fn changed(&self, status: ReplicaStatus);
    /// From now on the replica uses these settings.
    fn flush_set(&self, flush: Flush);
    /// These records are saved as far as that is possible, and are truncated next.
    fn kept_aside(&self, _offsets: Range<Offset>) {}
}

/// Observes the logs of replicas, whichever engine keeps them.
#[async_trait]
pub trait LogObserver: Send + Sync {
    /// The options with which a log is opened instead of these.
    fn options(&self, options: OpenOptions) -> OpenOptions;
    /// Returns the log that the replica uses instead of this one.
    async fn opened(&self, id: LogId, log: Arc<dyn Wal>) -> Arc<dyn Wal>;
    /// The log is about to be deleted or quarantined, or is left on an offline disk.
    fn removed(&self, id: LogId);
}
