//! The budgets and lists that all replicas of a node have together.

use super::damage::DamageList;
use super::lists::List;
use super::maintenance::Failures;
use super::removed::Removed;
use super::send_budget::Budget;
use super::table::waits::Wait;
use super::watermarks::Watermarks;
use crate::engines::Engines;
use chronik_config::Config;
use chronik_core::copies::loss::Loss;
use chronik_core::ids::{LogId, Offset};
use chronik_core::time::Timestamp;
use chronik_runtime::metrics::racks::RackTraffic;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

/// The memory that one producer uses in one replica.
const PRODUCER_BYTES: usize = 512;
/// Producers that have been idle for this time are forgotten near the total. Clients retry a batch for 2 to 5 minutes.
pub(super) const PRODUCER_IDLE_MIN: Duration = Duration::from_mins(15);

pub struct Totals {
    pub(super) sending: Arc<Budget>,
    pub producers: ProducerTotal,
    /// The replicas that have changed since the maintenance has visited them.
    pub(super) changed: List,
    /// See [`chronik_core::driver::PartitionDriver::is_settled`].
    pub unsettled: List,
    /// The replicas that may be offline, that hide records, and whose logs have refused records for lack of space.
    pub(super) offline: List,
    pub(super) hiding: List,
    pub refusing: List,
    pub failures: Failures,
    pub damage: DamageList,
    /// See [`super::lost_records`].
    pub(super) lost_records: Mutex<BTreeMap<LogId, Range<Offset>>>,
    pub(super) unrecorded_losses: super::unrecorded_losses::UnrecordedLosses,
    pub aborted: super::aborted::Aborted,
    pub(super) logged_loss: Mutex<Option<Loss>>,
    pub removed: Removed,
    pub(super) watermarks: Watermarks,
    pub(super) racks: RackTraffic,
    /// The replicas that may wait for a write or a sync, and the longest of these waits at the last look.
    pub(super) waiting: List,
    pub longest_wait: Mutex<Option<Wait>>,
    pub data_directory: super::data_directory::DataDirectory,
    /// See [`chronik_core::outlier::clock::behind_until`].
    pub clock_behind_until: Mutex<Timestamp>,
    /// See [`chronik_core::outlier::release::Doubt::has_lost_controller`].
    pub has_lost_controller: AtomicBool,
    /// For the checkpoint logs. Set by the table of the replicas.
    pub(super) engines: OnceLock<Weak<Engines>>,
    /// Set by `chronik_cluster::remote`.
    pub uploads: OnceLock<Weak<dyn super::Uploaded>>,
}

impl Totals {
    pub fn new(config: &Config) -> Self {
        Self {
            sending: Arc::new(Budget::new(config.replication.memory_bytes.as_u64())),
            producers: ProducerTotal { count: 0.into(), bytes_max: config.limits.producers_memory_bytes.as_usize() },
            changed: List::default(),
            unsettled: List::default(),
            offline: List::default(),
            hiding: List::default(),
            refusing: List::default(),
            failures: Failures::default(),
            damage: DamageList::default(),
            lost_records: Mutex::default(),
            unrecorded_losses: Default::default(),
            aborted: Default::default(),
            logged_loss: Mutex::default(),
            // Half, so that a disk that takes no more records can still keep some.
            removed: Removed::new(config.storage.segment.free_bytes_min.as_u64() / 2),
            watermarks: Watermarks::default(),
            racks: RackTraffic::new(config.node.rack.clone()),
            waiting: List::default(),
            longest_wait: Mutex::default(),
            data_directory: Default::default(),
            clock_behind_until: Mutex::new(Timestamp(0)),
            has_lost_controller: AtomicBool::new(false),
            uploads: OnceLock::new(),
            engines: OnceLock::new(),
        }
    }

    pub(super) fn engines(&self) -> Option<Arc<Engines>> {
        self.engines.get()?.upgrade()
    }

    /// The bytes of `replication.memory_bytes` that are in use.
    pub fn sending_bytes(&self) -> u64 {
        self.sending.used_bytes()
    }
}

impl Default for Totals {
    fn default() -> Self {
        Self::new(&Config::default())
    }
}

/// The producers of all replicas. Followers, recovery and mirrors add to it without a limit.
pub struct ProducerTotal {
    count: AtomicUsize,
    pub bytes_max: usize,
}

impl ProducerTotal {
    pub(super) fn replace(&self, before: usize, now: usize) {
        self.count.fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
    }

    pub fn bytes(&self) -> usize {
        self.count.load(Ordering::Relaxed) * PRODUCER_BYTES
    }

    /// Idle producers are forgotten. That begins below the total, so that no producer is refused while there are idle ones.
    pub(super) fn is_nearly_full(&self) -> bool {
        self.bytes() >= self.bytes_max / 10 * 9
    }

    /// Leaders refuse new producers.
    pub fn is_full(&self) -> bool {
        self.bytes() >= self.bytes_max
    }
}
