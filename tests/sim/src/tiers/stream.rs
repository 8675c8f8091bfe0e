//! Runs in which topics replicate through the object store: the nodes' settings, an operator who switches topics between the
//! store and the link and chooses racks for their leaders, and faults of the store that concern only these objects.
//!
//! The last fault lasts until the cluster has recovered, because the store is never needed.

#[cfg(test)]
mod tests;

use crate::rng::Rng;
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use bytes::Bytes;
use chronik_config::{ByteSize, Config, Millis};
use chronik_core::ids::NodeId;
use chronik_core::metadata::controller::{self, AlterOp, AlterResource, ResourceAlteration, SuperUsers};
use chronik_core::metadata::leader_racks::LEADER_RACKS;
use chronik_core::metadata::topic_config::REPLICATION_VIA;
use chronik_core::remote::store::StoreError;
use chronik_core::remote::stream::FOLDER;
use chronik_runtime::lock;
use std::rc::Rc;
use std::time::Duration;

/// The longest pause between two changes of a topic, and between two changes of the store's fault.
const SWITCH_MAX: Duration = Duration::from_secs(2);
const FAULT_MAX: Duration = Duration::from_secs(8);

/// The settings of such a run.
#[derive(Clone, Debug)]
pub struct Stream {
    /// Only with `--without link-only-runs`.
    pub is_on: bool,
    /// The first two nodes are in one rack. Otherwise each node has its own.
    pub shares_rack: bool,
    pub has_faults: bool,
    interval: Millis,
    bytes_min: ByteSize,
    memory_bytes: ByteSize,
}

/// What happens to each request for an object of the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamFault {
    Refuses,
    /// A write or a deletion takes effect, and no request is answered.
    Hangs,
    /// Only reads hang.
    ReadsHang,
    Loses,
    Shortens,
    FlipsBit,
}

impl StreamFault {
    pub const ALL: [Self; 6] =
        [Self::Refuses, Self::Hangs, Self::ReadsHang, Self::Loses, Self::Shortens, Self::FlipsBit];

    pub fn name(self) -> &'static str {
        match self {
            Self::Refuses => "store refuses the stream",
            Self::Hangs => "store hangs for the stream",
            Self::ReadsHang => "reads of the stream hang",
            Self::Loses => "store loses the stream",
            Self::Shortens => "store shortens the stream",
            Self::FlipsBit => "store changes the stream",
        }
    }

    /// What a read of these bytes returns.
    pub(super) fn spoil(self, bytes: Bytes, rng: &mut Rng) -> Result<Bytes, StoreError> {
        match self {
            Self::Loses => Err(StoreError::NotFound),
            Self::Shortens if !bytes.is_empty() => Ok(bytes.slice(..rng.index(bytes.len()))),
            Self::FlipsBit if !bytes.is_empty() => {
                let mut changed = bytes.to_vec();
                changed[rng.index(bytes.len())] ^= 1 << rng.below(8);
                Ok(changed.into())
            }
            _ => Ok(bytes),
        }
    }
}

/// Whether this key or folder of a cluster belongs to the stream.
pub(super) fn is_of_stream(key: &str) -> bool {
    key.split('/').nth(1) == Some(FOLDER)
}

impl Stream {
    pub fn of(mut rng: Rng) -> Self {
        Self {
            is_on: false,
            shares_rack: rng.once_in(3),
            has_faults: !rng.once_in(3),
            interval: Millis(rng.between(10, 250).cast_signed()),
            // Simulated batches are small. With the second value, some intervals use the link.
            bytes_min: ByteSize(if rng.once_in(3) { 400 } else { 0 }),
            memory_bytes: ByteSize(if rng.once_in(3) { 12 << 10 } else { 1 << 20 }),
        }
    }

    pub fn configure(&self, node: NodeId, config: &mut Config) {
        if !self.is_on {
            return;
        }
        let rack = if self.shares_rack { node.0.max(2) } else { node.0 };
        config.node.rack = Some(rack.to_string());
        let store = &mut config.replication.store;
        store.interval_ms = self.interval;
        store.bytes_min = self.bytes_min;
        store.memory_bytes = self.memory_bytes;
    }
}

impl Simulation {
    fn set_config(&self, name: String, key: &str, value: &str) {
        let Some(node) = self.controller() else { return };
        self.sim.log(|| format!("set {key}={value} for {name}"));
        let configs = vec![(key.to_owned(), AlterOp::Set(Some(value.to_owned())))];
        let alteration = ResourceAlteration { resource: AlterResource { kind: 2, name }, configs };
        self.decide(&node, move |image| controller::alter_configs(image, &[alteration], SuperUsers::Any), |_| {});
    }

    pub(super) async fn switch_ways(self: Rc<Self>) {
        while !self.is_ending() {
            if let Some(image) = self.image() {
                let topics: Vec<_> = image.topics().filter(|topic| !topic.internal).collect();
                let (key, value) = match self.sim.roll(|rng| rng.below(8)) {
                    0 => (LEADER_RACKS, "2"),
                    1 => (LEADER_RACKS, "3"),
                    2..=3 => (REPLICATION_VIA, "link"),
                    _ => (REPLICATION_VIA, "store"),
                };
                if let Some(name) = self.sim.roll(|rng| rng.pick(&topics).map(|topic| topic.name.to_string())) {
                    self.set_config(name, key, value);
                }
            }
            self.sim.sleep(SIMULATION, self.sim.roll(|rng| rng.span(Duration::ZERO, SWITCH_MAX))).await;
        }
    }

    pub(super) async fn disturb_stream(self: Rc<Self>) {
        self.sim.sleep(SIMULATION, self.scenario.quiet_until).await;
        loop {
            self.sim.sleep(SIMULATION, self.sim.roll(|rng| rng.span(Duration::ZERO, FAULT_MAX))).await;
            if self.is_ending() {
                return;
            }
            let fault = self.sim.roll(|rng| rng.pick(&StreamFault::ALL).copied().filter(|_| rng.once_in(3)));
            self.sim.log(|| fault.map_or("store carries the stream", StreamFault::name).to_owned());
            if let Some(fault) = fault {
                self.count_fault(fault.name());
            }
            lock(&self.scenario.node.tiers.model).stream_fault = fault;
        }
    }

    /// Describes a node that keeps records for the store, or from it.
    pub(super) fn stream_in_memory(&self) -> Option<String> {
        self.running().into_iter().find_map(|node| {
            let bytes = node.broker()?.replicas.remote.sample().stream?.memory_bytes;
            (bytes > 0).then(|| format!("n{} keeps {bytes} bytes", node.context.node))
        })
    }
}
