//! The replicas with records that cannot be read. Readers report offsets here, and the task that repairs them takes them.
//!
//! Such a replica stays online: it may have the only intact copy of other records.

use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::pending::Pending;
use chronik_core::repair::choice::Unrepaired;
use chronik_core::time::Monotonic;
use chronik_core::wal::repair::Repairable;
use chronik_core::wal::{Wal, WalError};
use chronik_runtime::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

/// The reported offsets, and the damaged ranges, of one replica. Further ones are found after these are repaired.
pub const DAMAGED_RANGES_MAX: usize = 1_000;

/// The value of a log with two offsets of 8 bytes each: see [`skipped`].
const SKIPPED_KEY: &str = "skipped.1";

/// A range in which a recovery has skipped damaged records. The replica does not know which transactions there were aborted.
pub async fn skipped(log: &dyn Wal) -> Result<Option<Range<Offset>>, WalError> {
    let value = Pending::start(|done| log.meta_get(SKIPPED_KEY, done)).await?.unwrap_or_default();
    let offset = |bytes: &[u8; 8]| Offset(i64::from_be_bytes(*bytes));
    Ok(value.first_chunk().zip(value.last_chunk()).map(|(start, end)| offset(start)..offset(end)))
}

pub(crate) async fn record_skipped(log: &dyn Wal, range: Range<Offset>) -> Result<(), WalError> {
    let known = skipped(log).await?.unwrap_or(range.clone());
    let value = [known.start.min(range.start), known.end.max(range.end)].map(|offset| offset.0.to_be_bytes()).concat();
    Pending::start(|done| log.meta_put(vec![(SKIPPED_KEY.into(), Some(value.into()))], done)).await
}

pub fn repairable(log: &dyn Wal) -> Option<Arc<dyn Repairable>> {
    log.segmented()?.repairable()
}

/// What is known about one replica.
#[derive(Clone, Debug, Default)]
pub struct Entry {
    /// All reported offsets, and those whose segments have not been checked since.
    pub reported: BTreeSet<Offset>,
    pub unchecked: BTreeSet<Offset>,
    pub ranges: Vec<Range<Offset>>,
    pub state: Unrepaired,
    /// The engine has reported damage, and not only an error.
    pub is_corrupt: bool,
    /// The device returns errors, and other replicas exist.
    pub has_read_errors: bool,
    /// A follower cannot catch up until another replica leads.
    pub stops_follower: bool,
    /// The intact replica that leads while the repair waits.
    pub successor: Option<NodeId>,
    /// The operator gives up these ranges in the next attempt.
    pub given_up: Vec<Range<Offset>>,
    /// That order does not wait for offline disks.
    pub ignores_offline_disks: bool,
    /// The number of attempts, and the time of the next one. `None`: at once.
    pub attempts: u32,
    pub retry_at: Option<Monotonic>,
    pub is_running: bool,
}

#[derive(Default)]
pub struct DamageList {
    /// A task repairs the damage. Without one, a damaged replica fails and is filled again.
    is_served: AtomicBool,
    pub entries: Mutex<BTreeMap<LogId, Entry>>,
    pub has_work: Notify,
    /// Wakes all waiting tasks when the last damaged range of a replica is gone.
    pub was_repaired: Notify,
}

impl DamageList {
    pub fn serve(&self) {
        self.is_served.store(true, Ordering::Relaxed);
    }

    pub fn is_served(&self) -> bool {
        self.is_served.load(Ordering::Relaxed)
    }

    /// A read at this offset has failed. Repeated reports cause no further work.
    pub fn report(&self, log: LogId, offset: Offset, is_corrupt: bool) {
        if !self.is_served() {
            return;
        }
        let mut entries = lock(&self.entries);
        let entry = entries.entry(log).or_default();
        entry.is_corrupt |= is_corrupt;
        let is_known = entry.ranges.iter().any(|range| range.contains(&offset));
        if !is_known && entry.reported.len() < DAMAGED_RANGES_MAX && entry.reported.insert(offset) {
            entry.unchecked.insert(offset);
            entry.retry_at = None;
            self.has_work.notify_one();
        }
    }

    pub(crate) fn record_waiting_follower(&self, log: LogId) {
        lock(&self.entries).entry(log).and_modify(|entry| entry.stops_follower = true);
    }

    /// Whether the log must not be replaced, because no other replica is known to be intact.
    pub fn holds(&self, log: LogId) -> bool {
        lock(&self.entries).get(&log).is_some_and(|entry| entry.state != Unrepaired::Refilling)
    }

    /// Like [`Self::holds`], if damage were reported now.
    pub(crate) fn would_hold(&self, log: LogId) -> bool {
        self.is_served() && lock(&self.entries).get(&log).is_none_or(|entry| entry.state != Unrepaired::Refilling)
    }

    pub fn forget(&self, log: LogId) {
        lock(&self.entries).remove(&log);
    }
}
