//! Snapshots and entries that grow with the cluster.
//!
//! A change is one entry at any size. So no node and no later controller sees half of a fencing or of a registration.
//!
//! Nodes before [`LARGE_METADATA_SINCE`] drop large entries and snapshots. While one is connected, none is made. A node that
//! is away does not count, since it must not prevent its own fencing. If it then needs a large one, it must be upgraded.

use super::{Node, encode};
use bytes::Bytes;
use chronik_core::ids::NodeId;
use chronik_core::metadata::raft::{Input, Settings};
use chronik_core::raft_transport::Message;
use chronik_core::time::Monotonic;
use chronik_proto_cluster::greeting::LARGE_METADATA_SINCE;
use futures_util::future::BoxFuture;
use std::time::Duration;

/// The largest change and the largest image that earlier releases make.
const EARLIER_BYTES_MAX: usize = 8 << 20;
/// What they accept: an entry with its framing, and a snapshot with its members.
const EARLIER_ENTRY_BYTES_MAX: usize = EARLIER_BYTES_MAX + (64 << 10);
const EARLIER_SNAPSHOT_BYTES_MAX: usize = EARLIER_BYTES_MAX + (1 << 20);
/// Raft repeats a message after each heartbeat, which is too often for the log.
const LOG_EVERY: Duration = Duration::from_secs(30);

pub(super) struct Large {
    entry_bytes_max: usize,
    /// The snapshot that is being encoded, with its index.
    encoding: Option<BoxFuture<'static, (u64, Bytes)>>,
    log_at: Monotonic,
}

impl Large {
    pub(super) fn new(settings: &Settings) -> Self {
        Self { entry_bytes_max: settings.entry_bytes_max, encoding: None, log_at: Monotonic::default() }
    }

    /// Waits for the next snapshot. May be cancelled.
    pub(super) async fn encoded(&mut self) -> (u64, Bytes) {
        let Some(encoding) = &mut self.encoding else { return std::future::pending().await };
        let encoded = encoding.await;
        self.encoding = None;
        encoded
    }
}

/// Whether an earlier release would drop the message.
fn is_large(message: &Message) -> bool {
    let Message::Raft(message) = message else { return false };
    message.get_snapshot().data.len() > EARLIER_SNAPSHOT_BYTES_MAX
        || message.entries.iter().any(|entry| entry.data.len() > EARLIER_ENTRY_BYTES_MAX)
}

impl Node {
    fn is_earlier(&self, node: NodeId) -> bool {
        self.transport.is_up(node) && self.transport.revision(node) < LARGE_METADATA_SINCE
    }

    fn earlier_member(&self) -> Option<NodeId> {
        self.raft.membership().members.iter().map(|member| member.node()).find(|node| self.is_earlier(*node))
    }

    pub(super) fn entry_bytes_max(&self) -> usize {
        self.earlier_member().map_or(self.large.entry_bytes_max, |_| EARLIER_BYTES_MAX)
    }

    pub(super) fn send_if_accepted(&mut self, to: NodeId, message: Message) {
        if is_large(&message) && self.is_earlier(to) {
            return self.log_earlier(to, "it cannot catch up");
        }
        self.transport.send(to, message);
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
        let input = match self.earlier_member().filter(|_| image.len() > EARLIER_BYTES_MAX) {
            Some(node) => {
                self.log_earlier(node, "the metadata log stays long, and no node can join");
                Input::SnapshotFailed
            }
            None => Input::SnapshotTaken { index, image },
        };
        self.raft.handle(self.now(), input);
    }

    fn log_earlier(&mut self, node: NodeId, consequence: &str) {
        if self.large.log_at <= self.now() {
            self.large.log_at = self.now() + LOG_EVERY;
            tracing::error!(
                node = node.0,
                "the metadata is too large for the release of node {node}: {consequence}. Upgrade that node"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_large_if_earlier_releases_drop_them() {
        for (entry, snapshot, expected) in [(8, 9, false), (9, 0, true), (0, 10, true)] {
            let mut message = Message::Raft(Box::default());
            if let Message::Raft(raft) = &mut message {
                raft.mut_snapshot().data = vec![0; snapshot << 20].into();
                raft.mut_entries().push(Default::default());
                raft.entries[0].data = vec![0; entry << 20].into();
            }
            assert_eq!(is_large(&message), expected);
        }
    }
}
