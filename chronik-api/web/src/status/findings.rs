//! Collects the problems that only each node itself can find.

use super::problems::report;
use chronik_core::ids::NodeId;
use chronik_kafka::broker::Broker;
use chronik_wire::operations::DescribeFindings;
use chronik_wire::operations::disks::Disk;
use chronik_wire::operations::repair::NodeFindings;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The problems of this node that count for the health of the cluster. [`super::Sampler::own_findings`] adds the others.
pub(super) fn own(broker: &Broker) -> NodeFindings {
    let failed_moves = broker.replicas.partitions.future_logs.problem(broker.node);
    let problems = broker.findings().problems(broker.node).into_iter().chain(failed_moves).map(report).collect();
    let scrub = broker.replicas.repairs.sample(broker.runtime.wall());
    let rack_bytes = broker.replicas.partitions.rack_traffic().samples();
    NodeFindings { problems, further_problems: None, scrub, disks: broker.describe_disks(), rack_bytes }
}

/// The other active nodes.
pub(crate) fn others(broker: &Broker) -> Vec<NodeId> {
    let image = broker.metadata.image();
    let is_other = |node: &NodeId| *node != broker.node && image.is_active(*node);
    image.brokers().keys().copied().filter(is_other).collect()
}

/// Of this node, and of the other active ones that answer in time.
pub(crate) async fn all(broker: &Broker, within: Duration) -> BTreeMap<NodeId, NodeFindings> {
    let mut all = ask(broker, others(broker), within).await;
    all.insert(broker.node, own(broker));
    all
}

async fn ask(broker: &Broker, nodes: Vec<NodeId>, within: Duration) -> BTreeMap<NodeId, NodeFindings> {
    let peers = &broker.peers();
    let ask = |node| async move { Some((node, peers.operate(node, &DescribeFindings {}, within).await?)) };
    join_all(nodes.into_iter().map(ask)).await.into_iter().flatten().collect()
}

/// What the nodes have answered for a status.
#[derive(Default)]
pub struct Answers {
    pub findings: BTreeMap<NodeId, NodeFindings>,
    /// The nodes that were active when they were asked, and have not answered.
    pub silent: BTreeSet<NodeId>,
}

impl Answers {
    pub fn disks(&self) -> Vec<Disk> {
        self.findings.values().flat_map(|findings| findings.disks.clone()).collect()
    }

    /// The total and the free bytes of a node that has several disks. Each file system counts once.
    pub(crate) fn device_of_several(&self, node: NodeId) -> Option<(u64, u64)> {
        let disks = &self.findings.get(&node).filter(|findings| findings.disks.len() > 1)?.disks;
        let devices = disks.iter().filter(|disk| disk.same_file_system_as.is_none()).filter_map(Disk::device);
        devices.reduce(|sum, one| (sum.0.saturating_add(one.0), sum.1.saturating_add(one.1)))
    }

    /// Also asks fenced nodes: one that runs may know why it is fenced.
    pub(super) async fn collect(broker: &Broker, within: Duration) -> Self {
        let image = broker.metadata.image();
        let is_other = |node: &NodeId| *node != broker.node;
        let asked = Vec::from_iter(image.brokers().keys().copied().filter(is_other));
        let mut findings = ask(broker, asked.clone(), within).await;
        let silent = asked.into_iter().filter(|node| image.is_active(*node) && !findings.contains_key(node)).collect();
        findings.insert(broker.node, own(broker));
        Self { findings, silent }
    }
}
