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
    let problems = broker.findings().problems(broker.node).into_iter().map(report).collect();
    NodeFindings { problems, scrub: broker.repairs.sample(broker.runtime.wall()) }
}

/// Of this node, and of the active ones that answer in time.
pub(crate) async fn all(broker: &Broker, within: Duration) -> BTreeMap<NodeId, NodeFindings> {
    let (image, peers) = (broker.metadata.image(), &broker.peers());
    let mut others = Vec::from_iter(image.brokers().keys().copied());
    others.retain(|node| *node != broker.node && image.is_active(*node) && image.compares_with_peers(*node));
    let ask = |node| async move { Some((node, peers.operate(node, &DescribeFindings {}, within).await?)) };
    join_all(others.into_iter().map(ask)).await.into_iter().flatten().chain([(broker.node, own(broker))]).collect()
}
