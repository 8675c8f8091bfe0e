//! Collects the problems that only each node itself can find.

use super::problems::report;
use chronik_client::operations::DescribeFindings;
use chronik_client::operations::repair::NodeFindings;
use chronik_core::ids::NodeId;
use chronik_host::kafka::broker::Broker;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) fn own(broker: &Broker) -> NodeFindings {
    let failed_moves = broker.partitions.second_logs.problem(broker.node);
    let problems = broker.findings().problems(broker.node).into_iter().chain(failed_moves).map(report).collect();
    NodeFindings { problems, scrub: broker.repairs.sample(broker.runtime.wall()) }
}

/// The other nodes that can report findings.
pub(crate) fn others(broker: &Broker) -> Vec<NodeId> {
    let image = broker.metadata.image();
    let can_report = |node: &NodeId| *node != broker.node && image.is_active(*node) && image.compares_with_peers(*node);
    image.brokers().keys().copied().filter(can_report).collect()
}

/// Of this node, and of the others that answer in time.
pub(crate) async fn all(broker: &Broker, within: Duration) -> BTreeMap<NodeId, NodeFindings> {
    let (others, peers) = (others(broker), &broker.peers());
    let ask = |node| async move { Some((node, peers.operate(node, &DescribeFindings {}, within).await?)) };
    join_all(others.into_iter().map(ask)).await.into_iter().flatten().chain([(broker.node, own(broker))]).collect()
}
