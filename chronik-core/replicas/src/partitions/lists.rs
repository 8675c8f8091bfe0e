//! Lists of the replicas that need attention, so that no periodic task visits the others.

use super::{Partition, PartitionTable};
use chronik_core::ids::LogId;
use chronik_runtime::lock;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

/// Parts of a list, each with its own lock. With many partitions, most batches enter their replica in a list.
const PARTS: usize = 16;

/// Has at most one entry for each replica. Each of its locks is held with no other one.
#[derive(Default)]
pub struct List([Mutex<BTreeSet<LogId>>; PARTS]);

impl List {
    fn part(&self, id: LogId) -> MutexGuard<'_, BTreeSet<LogId>> {
        lock(&self.0[usize::from(id.topic.0[15]).wrapping_add(id.partition as usize) % PARTS])
    }

    pub fn add(&self, id: LogId) {
        self.part(id).insert(id);
    }

    /// Adds a replica unless its flag is set. Whoever takes the replica clears the flag.
    #[inline]
    pub(crate) fn add_once(&self, id: LogId, is_listed: &AtomicBool) {
        if !is_listed.load(Ordering::SeqCst) && !is_listed.swap(true, Ordering::SeqCst) {
            self.add(id);
        }
    }

    pub fn remove(&self, id: LogId) {
        self.part(id).remove(&id);
    }

    pub fn take(&self) -> BTreeSet<LogId> {
        self.0.iter().flat_map(|part| std::mem::take(&mut *lock(part))).collect()
    }
}

impl PartitionTable {
    /// The listed replicas for which `holds`. Removes the others. A replica must be added after `holds` has become true.
    pub fn listed(&self, list: &List, holds: impl Fn(&Partition) -> bool) -> Vec<Arc<Partition>> {
        let find = |id: LogId| self.get(id.topic, id.partition).filter(|partition| holds(partition));
        let find_or_remove = |id| {
            find(id).or_else(|| {
                list.remove(id);
                // It may have been added in between.
                find(id).inspect(|_| list.add(id))
            })
        };
        let ids: BTreeSet<LogId> = list.0.iter().flat_map(|part| lock(part).clone()).collect();
        ids.into_iter().filter_map(find_or_remove).collect()
    }
}
