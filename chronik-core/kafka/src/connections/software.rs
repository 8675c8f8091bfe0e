//! Counts the open connections by listener and software as they come and go, so that a scrape visits no connection.

use chronik_runtime::lock;
use chronik_wire::operations::connections::shown;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// The name and the version in the metrics for a client that has not sent them, as in Kafka.
pub(super) const UNKNOWN: &str = "unknown";

/// The listener, the software and its version. Connections with the same labels share them.
type Labels = Arc<[String; 3]>;
/// No count is zero, so `limits.connections` bounds the entries.
type Counts = Mutex<BTreeMap<Labels, u64>>;

#[derive(Debug, Default)]
pub(super) struct SoftwareCounts {
    /// One entry for each listener. A new connection needs only this lock.
    unnamed: Counts,
    named: Counts,
}

/// Counts a connection until it is dropped.
#[derive(Debug)]
pub(super) struct Counted {
    all: Arc<SoftwareCounts>,
    labels: Labels,
    is_named: bool,
}

impl SoftwareCounts {
    fn counts(&self, is_named: bool) -> &Counts {
        if is_named { &self.named } else { &self.unnamed }
    }

    pub fn add(self: &Arc<Self>, listener: &str, software: Option<&(String, String)>) -> Counted {
        let (name, version) = software.map_or((UNKNOWN, UNKNOWN), |(name, version)| (name.as_str(), version.as_str()));
        let labels = Arc::new([listener.to_owned(), shown(name), shown(version)]);
        let is_named = software.is_some();
        let mut counts = lock(self.counts(is_named));
        let entry = counts.entry(labels);
        let labels = entry.key().clone();
        *entry.or_default() += 1;
        Counted { all: self.clone(), labels, is_named }
    }

    pub fn read(&self) -> BTreeMap<[String; 3], u64> {
        let mut sums = BTreeMap::new();
        for counts in [&self.unnamed, &self.named] {
            // The texts are copied without the lock.
            let shared: Vec<(Labels, u64)> =
                lock(counts).iter().map(|(labels, count)| (labels.clone(), *count)).collect();
            for (labels, count) in shared {
                *sums.entry(Arc::unwrap_or_clone(labels)).or_default() += count;
            }
        }
        sums
    }
}

impl Counted {
    /// Counts the connection for this software instead.
    pub fn change(&mut self, software: Option<&(String, String)>) {
        *self = self.all.add(&self.labels[0], software);
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let mut counts = lock(self.all.counts(self.is_named));
        if let Some(count) = counts.get_mut(&self.labels) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.labels);
            }
        }
    }
}
