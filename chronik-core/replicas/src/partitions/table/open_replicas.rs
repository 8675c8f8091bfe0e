//! The open replicas of a broker, in the order of their ids and with a hash index.

use crate::partitions::Partition;
use chronik_core::ids::LogId;
use rustc_hash::FxHashMap;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default)]
pub struct OpenReplicas {
    ordered: BTreeMap<LogId, Arc<Partition>>,
    /// Each batch and each replication message looks up its replica here. Nothing iterates over it.
    index: FxHashMap<LogId, Arc<Partition>>,
}

impl OpenReplicas {
    pub fn get(&self, id: &LogId) -> Option<&Arc<Partition>> {
        self.index.get(id)
    }

    /// Ordered by id.
    pub fn values(&self) -> impl Iterator<Item = &Arc<Partition>> {
        self.ordered.values()
    }

    pub fn len(&self) -> usize {
        self.ordered.len()
    }

    /// Returns the replica that it replaces.
    pub fn insert(&mut self, id: LogId, partition: Arc<Partition>) -> Option<Arc<Partition>> {
        self.index.insert(id, partition.clone());
        self.ordered.insert(id, partition)
    }

    pub fn remove(&mut self, id: &LogId) -> Option<Arc<Partition>> {
        self.index.remove(id);
        self.ordered.remove(id)
    }
}
