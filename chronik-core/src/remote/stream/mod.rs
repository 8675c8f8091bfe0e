//! Replication through the object store: records for followers in other racks travel in short-lived objects.
//!
//! ```text
//! leader ── one object for all partitions ──▶ store ── one read ──▶ follower
//!    └───────────── over the link: references with a SHA-256 ──────────▶┘
//! ```
//!
//! Invariants:
//!
//! - **The store never has the only copy.** A follower that cannot read its records attaches again, and gets them from the log. So
//!   an object may be deleted at any time, and no metadata names it.
//! - **The link vouches for the bytes.** A follower uses nothing that does not match the digest in a reference.
//! - **The records of a partition keep their order**, whichever way each takes. Only a high watermark overtakes them.
//! - **No message waits for memory.** What does not fit uses the link.
//!
//! [`outbox`]: which way a leader's records take. [`layout`]: the content of an object. [`slowness`]: when the store is too slow.

pub mod layout;
pub mod outbox;
pub mod slowness;
#[cfg(test)]
mod tests;

use crate::ids::{LogId, NodeId, Offset};
use crate::replication::{Account, ObjectId, Permit, Records};
use crate::time::Timestamp;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The folder of the objects, beside those of [`super::keys`].
pub const FOLDER: &str = "stream";

/// What a waiting message counts in addition to its batches, so that small ones are bounded, too.
pub const MESSAGE_BYTES: u64 = 256;

/// A partition, and the other node of its stream.
pub type StreamId = (LogId, NodeId);

/// The key has the time, because listings have none.
pub fn key(writer: NodeId, object: ObjectId) -> String {
    format!("{FOLDER}/{:013}-{writer}-{:016x}", object.time.0, object.nonce)
}

/// When the object was written. `None` for other keys.
pub fn written_at(key: &str) -> Option<Timestamp> {
    let (time, _) = key.strip_prefix(FOLDER)?.strip_prefix('/')?.split_once('-')?;
    time.parse().ok().map(Timestamp)
}

/// Why a node in this rack can use the store for none of the other nodes, which are in these racks.
pub fn lack_of_racks(own: Option<&str>, others: &[Option<&str>]) -> Option<&'static str> {
    if others.is_empty() {
        None
    } else if own.is_none() {
        Some("it has no node.rack")
    } else if others.iter().all(|rack| rack.is_none() || *rack == own) {
        Some("no node has another node.rack")
    } else {
        None
    }
}

pub fn bytes_of(records: &Records) -> u64 {
    records.batches.iter().map(|batch| batch.header.size_bytes() as u64).sum()
}

/// The part of a message that may overtake records. A later log start would make the follower attach again.
pub fn only_watermark(records: &Records) -> Records {
    let Records { epoch, high_watermark, .. } = *records;
    Records { epoch, high_watermark, log_start: Offset::ZERO, batches: Vec::new() }
}

/// A limit of memory that refuses, and never waits.
pub struct Memory {
    used: AtomicU64,
    max: u64,
}

impl Memory {
    pub fn new(max: u64) -> Arc<Self> {
        Arc::new(Self { used: AtomicU64::new(0), max })
    }

    pub fn used_bytes(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// The callers hold one lock, so two of them cannot take the same budget.
    pub fn reserve(self: &Arc<Self>, bytes: u64) -> Option<Permit> {
        let fits = self.used_bytes().saturating_add(bytes) <= self.max;
        fits.then(|| Permit::new(self.clone(), bytes, false))
    }
}

impl Account for Memory {
    fn take(&self, bytes: u64) {
        self.used.fetch_add(bytes, Ordering::Relaxed);
    }

    fn give_back(&self, bytes: u64) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}
