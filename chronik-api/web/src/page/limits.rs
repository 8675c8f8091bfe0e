//! A limit for each person, so that one person cannot take all of a node's threads or downloads.

use chronik_runtime::lock;
use std::sync::{Arc, Mutex, Weak};
use tokio::sync::Semaphore;

pub(crate) struct LimitForEach<Who> {
    permits: usize,
    /// Those who have a permit or wait for one. It is locked only to find an entry.
    entries: Mutex<Vec<(Who, Weak<Semaphore>)>>,
}

impl<Who: Clone + PartialEq> LimitForEach<Who> {
    pub fn new(permits: usize) -> Self {
        Self { permits, entries: Mutex::default() }
    }

    pub fn of(&self, who: &Who) -> Arc<Semaphore> {
        let mut entries = lock(&self.entries);
        entries.retain(|(_, limit)| limit.strong_count() > 0);
        if let Some(limit) = entries.iter().filter(|(other, _)| other == who).find_map(|(_, limit)| limit.upgrade()) {
            return limit;
        }
        let limit = Arc::new(Semaphore::new(self.permits));
        entries.push((who.clone(), Arc::downgrade(&limit)));
        limit
    }

    #[cfg(test)]
    pub fn remembered(&self) -> usize {
        lock(&self.entries).len()
    }
}
