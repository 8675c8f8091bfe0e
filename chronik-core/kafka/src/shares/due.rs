//! Decides which partitions a share fetch reads.
//!
//! A partition without available records is idle. It is read again when its replica, its share partition or the [`View`] has
//! changed. A fetch takes this state from its session, and returns it at its end. A fetch that finds none reads all partitions.

use crate::fetch_sessions::View;
use chronik_core::ids::LogId;
use chronik_core::metadata::group_config::ShareGroupConfig;
use chronik_core::time::Monotonic;
use chronik_replicas::partitions::watch::{Watch, Watchers};
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// All partitions are read this often, since a share partition without fetches is unloaded after a minute.
const READ_ALL_EVERY: Duration = Duration::from_secs(20);

/// The partitions of a session, and those of them that are not idle.
pub(super) struct Due {
    /// The set from which `logs` was copied. A changed set has another address.
    of: Weak<BTreeSet<LogId>>,
    logs: Vec<LogId>,
    /// Indexes in `logs`. These are also the keys of the watch.
    indexes: BTreeSet<usize>,
    pub watch: Arc<Watch>,
    /// With what and when all partitions were last read.
    read_all: Option<(View, Arc<ShareGroupConfig>, Monotonic)>,
}

impl Due {
    /// Continues with `earlier` if it has the same partitions.
    pub fn new(partitions: &Arc<BTreeSet<LogId>>, earlier: Option<Self>) -> Self {
        earlier.filter(|earlier| earlier.of.as_ptr() == Arc::as_ptr(partitions)).unwrap_or_else(|| Self {
            of: Arc::downgrade(partitions),
            logs: partitions.iter().copied().collect(),
            indexes: BTreeSet::new(),
            watch: Arc::default(),
            read_all: None,
        })
    }

    /// The partitions to read with their indexes, beginning at `first`.
    pub fn select(
        &mut self,
        view: View,
        config: &Arc<ShareGroupConfig>,
        now: Monotonic,
        first: LogId,
    ) -> Vec<(usize, LogId)> {
        self.indexes.extend(self.watch.take().into_iter().map(|key| key as usize));
        self.read_all
            .take_if(|(seen, with, at)| *seen != view || !Arc::ptr_eq(with, config) || now >= *at + READ_ALL_EVERY);
        if self.read_all.is_none() {
            self.indexes = (0..self.logs.len()).collect();
            self.read_all = Some((view, config.clone(), now));
        }
        let first = self.logs.partition_point(|log| *log < first);
        self.indexes.range(first..).chain(self.indexes.range(..first)).map(|&index| (index, self.logs[index])).collect()
    }

    /// Must precede the read of the watched state, so that no change is missed.
    pub fn watch(&self, index: usize, watchers: &Watchers) {
        watchers.watch(&self.watch, index as u64, watchers.seen());
    }

    pub(crate) fn set_idle(&mut self, index: usize) {
        self.indexes.remove(&index);
    }
}
