//! Counts bytes by the racks between which they travel. Clouds bill for those between zones.
//!
//! Each byte counts on one node: replication where it arrives, and records for consumers where they leave. A node without a rack
//! counts nothing. Producers do not tell their rack.

use chronik_core::metadata::Image;
use chronik_wire::operations::racks::RackBytes;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

/// Stands for all racks without a node. Clients choose their names, so they must not add series.
const OTHER_RACKS: &str = "(other)";

/// Counters by the rack at the other end, which is empty if it is unknown. The lock is written once for each rack.
#[derive(Debug, Default)]
struct ByRack(RwLock<BTreeMap<String, Arc<AtomicU64>>>);

impl ByRack {
    fn counter(&self, rack: &str) -> Arc<AtomicU64> {
        if let Some(known) = self.0.read().unwrap_or_else(PoisonError::into_inner).get(rack) {
            return known.clone();
        }
        self.0.write().unwrap_or_else(PoisonError::into_inner).entry(rack.to_owned()).or_default().clone()
    }

    fn values(&self) -> Vec<(String, u64)> {
        let counters = self.0.read().unwrap_or_else(PoisonError::into_inner);
        counters.iter().map(|(rack, bytes)| (rack.clone(), bytes.load(Ordering::Relaxed))).collect()
    }
}

/// The counters of one node.
#[derive(Debug)]
pub struct RackTraffic {
    own: Option<String>,
    replication: ByRack,
    consumers: ByRack,
}

impl RackTraffic {
    pub fn new(own: Option<String>) -> Self {
        Self { own, replication: ByRack::default(), consumers: ByRack::default() }
    }

    /// The counter for the bytes that arrive from a node in this rack.
    pub fn replication_counter(&self, rack: Option<&str>) -> Option<Arc<AtomicU64>> {
        self.own.is_some().then(|| self.replication.counter(rack.unwrap_or_default()))
    }

    /// Whether this node counts anything.
    pub fn is_on(&self) -> bool {
        self.own.is_some()
    }

    /// Counts records for a consumer. `rack` is empty if it names none.
    pub fn count_fetched(&self, image: &Image, rack: &str, bytes: usize) {
        let has_label = rack.is_empty() || image.brokers().values().any(|it| it.rack.as_deref() == Some(rack));
        let label = if has_label { rack } else { OTHER_RACKS };
        self.consumers.counter(label).fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub fn samples(&self) -> Vec<RackBytes> {
        let Some(own) = &self.own else { return Vec::new() };
        let mut samples = Vec::new();
        for (from, bytes) in self.replication.values() {
            samples.push(RackBytes { traffic: "replication".into(), from, to: own.clone(), bytes });
        }
        for (to, bytes) in self.consumers.values() {
            samples.push(RackBytes { traffic: "consumers".into(), from: own.clone(), to, bytes });
        }
        samples
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::metadata::ClusterDefaults;

    #[test]
    fn sessions_share_the_counter_of_their_rack_and_clients_add_no_series() {
        let traffic = RackTraffic::new(Some("a".into()));
        for rack in [Some("a"), Some("b"), Some("b"), None] {
            traffic.replication_counter(rack).expect("this node has a rack").fetch_add(10, Ordering::Relaxed);
        }
        let image = Image::empty(ClusterDefaults::default());
        for rack in ["", "x", "y", "z"] {
            traffic.count_fetched(&image, rack, 1);
        }
        let line = |it: &RackBytes| format!("{} {}>{} {} {}", it.traffic, it.from, it.to, it.racks(), it.bytes);
        let expected = [
            "replication >a unknown 10",
            "replication a>a same 10",
            "replication b>a different 20",
            "consumers a> unknown 1",
            "consumers a>(other) different 3",
        ];
        assert_eq!(Vec::from_iter(traffic.samples().iter().map(line)), expected);
        assert!(RackTraffic::new(None).replication_counter(Some("a")).is_none());
    }
}
