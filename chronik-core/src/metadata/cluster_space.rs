//! The limit of the disks that receive replicas: no drain, rebalance or request for replicas fills one beyond [`DISK_PERCENT`].
//!
//! The controller measures the disks and the replicas every few seconds while such copies are needed ([`ClusterSpace`]). Each round of
//! moves adds what the copies that have begun will still write ([`Budget`]). So copies that begin between two measurements do not
//! pass the limit together. No copy begins before the first measurement.

use super::controller::balance::{Device, Loads};
use super::dynamic_broker_config::definition;
use super::image::{ConfigResource, Image, Unrecorded};
use super::moves::DISK_PERCENT;
use crate::ids::{LogId, NodeId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The value of [`DISK_PERCENT`] that means no limit.
const UNLIMITED: u64 = 100;
/// Copies that together need less than this part of a disk are not held back, even if the disk is above its limit already.
const NEGLIGIBLE_ONE_IN: u64 = 1_000;

impl Device {
    /// Whether so many more bytes make no difference.
    pub(super) fn is_negligible(self, bytes: u64) -> bool {
        bytes <= self.total / NEGLIGIBLE_ONE_IN
    }
}

/// One measurement of the cluster. The default has no node, so all copies wait.
#[derive(Clone, Debug, Default)]
pub struct ClusterSpace {
    /// The nodes that were asked. One without a device or without an answer has no limit.
    disks: BTreeMap<NodeId, Option<Device>>,
    /// Without empty partitions.
    sizes: BTreeMap<LogId, Size>,
}

#[derive(Clone, Debug, Default)]
struct Size {
    /// Of the largest replica.
    bytes: u64,
    /// The nodes that had a complete replica.
    complete: Vec<NodeId>,
    /// What the other nodes had of it.
    copied: Vec<(NodeId, u64)>,
}

impl ClusterSpace {
    /// `image` must not be newer than `loads`, which are the answers of its active nodes.
    pub fn new(image: &Image, loads: &Loads) -> Self {
        let device = |node: &NodeId| loads.get(node).and_then(|load| load.device).filter(|device| device.total > 0);
        let active = image.brokers().keys().filter(|node| image.is_active(**node));
        let mut sizes = BTreeMap::<LogId, Size>::new();
        for (node, replica) in loads.iter().flat_map(|(node, load)| load.replicas.iter().map(move |it| (*node, it))) {
            let Some(state) = image.partition(replica.log.topic, replica.log.partition) else { continue };
            let size = sizes.entry(replica.log).or_insert_with(|| Size {
                complete: state.replicas.iter().copied().filter(|node| !state.adding.contains(node)).collect(),
                ..Size::default()
            });
            size.bytes = size.bytes.max(replica.bytes);
            if !size.complete.contains(&node) {
                size.copied.push((node, replica.bytes));
            }
        }
        Self { disks: active.map(|node| (*node, device(node))).collect(), sizes }
    }

    fn bytes(&self, log: LogId) -> u64 {
        self.sizes.get(&log).map_or(0, |size| size.bytes)
    }
}

/// Whether a node has space for a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fit {
    Yes,
    No,
    NotMeasured,
}

/// The disks after the running copies.
pub(super) struct Budget<'a> {
    cluster_space: &'a ClusterSpace,
    percent: u64,
    disks: BTreeMap<NodeId, Option<Device>>,
    /// The size of all copies that run or wait.
    requested: u64,
}

impl<'a> Budget<'a> {
    /// `None` if no limit applies.
    pub fn new(image: &'a Image) -> Option<Self> {
        let cluster_space = image.cluster_space().filter(|_| image.needs_cluster_space())?;
        let mut budget =
            Self { cluster_space, percent: image.disk_percent(), disks: cluster_space.disks.clone(), requested: 0 };
        for (log, size) in &cluster_space.sizes {
            let Some(topic) = image.topic_by_id(log.topic) else { continue };
            let Some(state) = topic.partition(log.partition) else { continue };
            for node in state.replicas.iter().filter(|node| !size.complete.contains(node)) {
                let copied = size.copied.iter().find(|(other, _)| other == node).map_or(0, |(_, bytes)| *bytes);
                budget.add(*node, size.bytes.saturating_sub(copied));
            }
            let leaving = state.staying().filter(|node| image.is_drained(*node)).count();
            let missing = topic.config.replicas.unwrap_or(0).saturating_sub(state.staying().count());
            let planned = image.rebalancing().0.get(log).is_some_and(|step| step.is_copy() && step.is_waiting(state));
            let copies = state.adding.len() + leaving + missing + usize::from(planned);
            budget.requested = budget.requested.saturating_add(size.bytes.saturating_mul(copies as u64));
        }
        Some(budget)
    }

    pub fn fit(&self, log: LogId, node: NodeId) -> Fit {
        let Some(device) = self.disks.get(&node) else { return Fit::NotMeasured };
        let fits = |device: Device| {
            let after = device.used.saturating_add(self.cluster_space.bytes(log));
            after <= device.total / 100 * self.percent || device.is_negligible(self.requested)
        };
        if device.is_none_or(fits) { Fit::Yes } else { Fit::No }
    }

    /// A copy begins.
    pub fn take(&mut self, log: LogId, node: NodeId) {
        self.add(node, self.cluster_space.bytes(log));
    }

    fn add(&mut self, node: NodeId, bytes: u64) {
        if let Some(Some(device)) = self.disks.get_mut(&node) {
            device.used = device.used.saturating_add(bytes);
        }
    }
}

impl Image {
    /// The last measurement. Only the controller's image has one. Without it, no limit applies.
    pub fn cluster_space(&self) -> Option<&Arc<ClusterSpace>> {
        Option::as_ref(&self.cluster_space.0)
    }

    pub fn set_cluster_space(&mut self, cluster_space: Arc<ClusterSpace>) {
        self.cluster_space = Unrecorded(Arc::new(Some(cluster_space)));
    }

    /// The value of [`DISK_PERCENT`].
    pub fn disk_percent(&self) -> u64 {
        let set = self.overrides(&ConfigResource::AllBrokers).get(DISK_PERCENT).and_then(|it| it.trim().parse().ok());
        set.or_else(|| definition(DISK_PERCENT)?.default.parse().ok()).unwrap_or(UNLIMITED)
    }

    /// Whether copies run or wait to which the limit applies.
    pub fn needs_cluster_space(&self) -> bool {
        let grows = || self.topics.growing().next().is_some();
        (self.rebalancing().0.values().any(|step| step.is_copy()) || self.has_drained_replicas() || grows())
            && self.disk_percent() < UNLIMITED
    }
}
