//! Asks all nodes for their copies before an operator accepts a loss.

use super::Repairs;
use chronik_core::copies::inventory::{Holding, Inventory};
use chronik_core::copies::loss::{Loss, loss};
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::metadata::controller::forecast::Order;
use chronik_wire::operations::ListCopies;
use chronik_wire::operations::repair::Position;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;

/// It is longer than a node works on a request, and shorter than the time of the operator's request.
const ANSWER_WITHIN: Duration = Duration::from_secs(8);
/// The partitions of one request. Its answer must fit into a message between nodes.
const LOGS_MAX: usize = 1_000;

impl Repairs {
    /// Whether another node may be asked for its stale copies and other copies.
    pub(super) fn can_list_copies(&self, node: NodeId) -> bool {
        self.metadata.image().broker(node).is_some_and(|broker| !broker.fenced)
    }

    /// It changes nothing, and never fails: what cannot be asked counts as not examined.
    pub async fn loss(&self, order: &Order) -> Loss {
        let image = self.metadata.image();
        let mut inventory = Inventory::without_nodes(&image, order, "the node has not answered");
        if let Order::GiveUpDisk { node, path, .. } = order
            && *node == self.node.0
        {
            let state = self.partitions.engines().disks.state();
            let is_on_disk = |log: LogId| {
                let state = state.as_ref()?;
                let disk = state.find(path)?.1.filter(|disk| !state.is_online(*disk))?;
                Some(state.locations.disks(log).contains(&disk))
            };
            inventory.partitions.retain(|log, _| is_on_disk(*log) == Some(true));
        }
        let mut by_node = BTreeMap::<NodeId, Vec<LogId>>::new();
        for (log, holdings) in &inventory.partitions {
            holdings.keys().for_each(|node| by_node.entry(*node).or_default().push(*log));
        }
        let mut parts = Vec::new();
        for (node, logs) in &by_node {
            parts.extend(logs.chunks(LOGS_MAX).map(|logs| (*node, logs)));
        }
        let answers = join_all(parts.iter().map(|(node, logs)| self.holdings_of(*node, logs))).await;
        for ((node, logs), holdings) in parts.into_iter().zip(answers) {
            inventory.add(node, logs, holdings);
        }
        inventory.store_failure = self.remote.report().node.failures.pop().map(|failure| failure.why);
        loss(&inventory)
    }

    /// Empty if the node does not answer.
    async fn holdings_of(&self, node: NodeId, logs: &[LogId]) -> Vec<Holding> {
        if node == self.node {
            return self.partitions.holdings(logs).await;
        }
        if !self.can_list_copies(node) {
            return vec![Holding::unknown("the node is down"); logs.len()];
        }
        let request = ListCopies { logs: logs.iter().map(|log| Position::new(*log, Offset::ZERO)).collect() };
        self.peers.operate(node, &request, ANSWER_WITHIN).await.unwrap_or_default()
    }
}
