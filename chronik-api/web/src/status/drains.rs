//! The size of each drain at its start, from which the page computes its progress.

use crate::observed::Observed;
use chronik_core::ids::NodeId;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

/// How often [`DrainStarts`] checks whether the broker has started.
const START_CHECK_EVERY: Duration = Duration::from_millis(200);

/// The number of replicas that each drained node had when its drain began. The metadata does not keep it, so it is unknown
/// for a drain that is older than this process.
#[derive(Default)]
pub struct DrainStarts(Mutex<BTreeMap<NodeId, usize>>);

impl DrainStarts {
    pub fn of(&self, node: NodeId) -> Option<usize> {
        lock(&self.0).get(&node).copied()
    }

    /// Follows the metadata until it is cancelled.
    pub async fn record(&self, observed: &Observed) {
        let mut images = loop {
            match observed.broker() {
                Some(broker) => break broker.metadata.subscribe(),
                None => tokio::time::sleep(START_CHECK_EVERY).await,
            }
        };
        let mut before = images.borrow_and_update().clone();
        while images.changed().await.is_ok() {
            let image = images.borrow_and_update().clone();
            let mut starts = lock(&self.0);
            starts.retain(|node, _| image.is_drained(*node));
            for node in image.drained().difference(before.drained()) {
                let partitions = before.topics().flat_map(|topic| &topic.partitions);
                starts.insert(*node, partitions.filter(|partition| partition.replicas.contains(node)).count());
            }
            before = image;
        }
    }
}
