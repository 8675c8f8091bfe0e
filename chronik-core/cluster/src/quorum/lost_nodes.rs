//! The nodes that this node has lost, and how long Metadata responses wait for them to be fenced.

use chronik_core::ids::NodeId;
use chronik_core::time::Monotonic;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long after the loss of a node responses wait. This suffices for the election of a controller. It is short, since
/// later responses of the same connection wait too, and the node may only be cut off from this one.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// The nodes with which this node has no session, and since when.
#[derive(Clone, Debug, Default)]
pub struct LostNodes(BTreeMap<NodeId, Monotonic>);

impl LostNodes {
    /// Returns whether the loss is new. Further failures to reach a node do not extend the wait.
    pub(super) fn add(&mut self, now: Monotonic, node: NodeId) -> bool {
        let is_new = !self.0.contains_key(&node);
        self.0.entry(node).or_insert(now);
        is_new
    }

    pub(super) fn retain(&mut self, is_lost: impl Fn(NodeId) -> bool) {
        self.0.retain(|node, _| is_lost(*node));
    }

    /// Until when responses wait at most, or `None` if they do not wait.
    pub fn wait_until(&self, now: Monotonic, is_active: impl Fn(NodeId) -> bool) -> Option<Monotonic> {
        let ends = self.0.iter().filter(|(node, _)| is_active(**node)).map(|(_, since)| *since + WAIT_MAX);
        ends.max().filter(|end| *end > now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_wait_once_for_each_loss_of_an_active_node() {
        let at = |ms| Monotonic(Duration::from_millis(ms));
        let mut lost = LostNodes::default();
        assert!(lost.add(at(1_000), NodeId(2)));
        assert!(!lost.add(at(1_400), NodeId(2)));
        assert_eq!([1_400, 1_500].map(|ms| lost.wait_until(at(ms), |_| true)), [Some(at(1_500)), None]);
        assert_eq!(lost.wait_until(at(1_100), |_| false), None, "the node is fenced");
        lost.retain(|_| false);
        assert_eq!(lost.wait_until(at(1_100), |_| true), None, "the node is back");
        assert!(lost.add(at(2_000), NodeId(2)));
        assert_eq!(lost.wait_until(at(2_000), |_| true), Some(at(2_500)));
    }
}
