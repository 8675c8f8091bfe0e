//! A cluster with disks and traffic, for the tests of [`super::balance`].

use super::super::rebalancing::Mode;
use super::*;
use crate::metadata::controller::balance::*;
use crate::time::Monotonic;
use std::time::Duration;

/// A hundredth of each disk.
pub const POINT: u64 = 10_000_000_000;
const INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct World {
    pub(super) cluster: Cluster,
    /// The bytes and the traffic of each partition.
    pub sizes: BTreeMap<LogId, (u64, u64)>,
    /// The bytes of other files.
    pub foreign: BTreeMap<NodeId, u64>,
    /// The partitions of all plans. None may be in two.
    pub changed: BTreeSet<LogId>,
    balancer: Balancer,
    now: Monotonic,
}

impl World {
    pub fn of(cluster: Cluster) -> Self {
        let (now, (sizes, foreign, changed)) = (Monotonic::default(), Default::default());
        Self { cluster, sizes, foreign, changed, balancer: Balancer::new(now, INTERVAL), now }
    }

    /// Creates a topic. Each partition has its replicas, its bytes and its traffic.
    pub fn add(&mut self, partitions: &[(Vec<i32>, u64, u64)]) {
        let replicas: Vec<&[i32]> = partitions.iter().map(|(replicas, ..)| &replicas[..]).collect();
        let topic = self.cluster.topic(&format!("t{}", self.cluster.topics), &replicas, &[]);
        let sizes = (0..).zip(partitions).map(|(partition, it)| (LogId { topic, partition }, (it.1, it.2)));
        self.sizes.extend(sizes);
    }

    pub fn loads(&self) -> Loads {
        let load = |node: &NodeId| {
            let replica = |(log, (bytes, traffic)): (&LogId, &(u64, u64))| {
                let state = self.cluster.state(*log);
                let written = if state.leader == Some(*node) { *traffic } else { 0 };
                let is_complete = state.replicas.contains(node) && !state.adding.contains(node);
                is_complete.then_some(ReplicaLoad { log: *log, bytes: *bytes, written, read: 0 })
            };
            let replicas: Vec<ReplicaLoad> = self.sizes.iter().filter_map(replica).collect();
            let used = replicas.iter().map(|replica| replica.bytes).chain(self.foreign.get(node).copied()).sum();
            (*node, Load { release: String::new(), device: Some(Device { total: 100 * POINT, used }), replicas })
        };
        self.cluster.image.brokers().keys().map(load).collect()
    }

    pub fn percents(&self) -> Vec<f64> {
        self.loads().values().filter_map(|load| load.device).map(Device::percent).collect()
    }

    pub fn spread(&self) -> f64 {
        let percents = self.percents();
        percents.iter().copied().fold(0.0, f64::max) - percents.iter().copied().fold(100.0, f64::min)
    }

    /// The traffic of each node as a leader.
    pub fn traffic(&self) -> Vec<u64> {
        self.loads().values().map(|load| load.replicas.iter().map(|replica| replica.written).sum()).collect()
    }

    /// What an operator would be shown.
    pub fn proposal(&self) -> Proposal {
        propose(&self.cluster.image, &self.loads(), &ON_REQUEST)
    }

    /// The controller has restarted.
    pub fn restart(&mut self) {
        self.balancer = Balancer::new(self.now, INTERVAL);
        self.balancer.applied(self.now, &self.cluster.image);
    }

    /// Lets an interval pass, and writes what the balancer decides.
    pub fn look(&mut self, mode: Mode) -> Option<Action> {
        self.now = self.now + INTERVAL;
        let loads = self.loads();
        let action = self.balancer.look(self.now, &self.cluster.image, &loads, mode);
        match &action {
            Some(Action::Start(proposal)) => {
                let plan = proposal.plan();
                plan.0.keys().for_each(|log| assert!(self.changed.insert(*log), "{log} is changed twice"));
                assert!(self.cluster.carry_out(start_plan(&self.cluster.image, &plan)));
            }
            Some(Action::Adjust(records, _)) => self.cluster.carry_out(Decision::new(records.clone(), ())),
            Some(Action::Recommend(_)) | None => {}
        }
        self.balancer.applied(self.now, &self.cluster.image);
        action
    }

    /// Lets intervals pass, in which plans are carried out. Returns the last action.
    pub fn run(&mut self, mode: Mode, intervals: usize) -> Option<Action> {
        let mut last = None;
        for _ in 0..intervals {
            last = self.look(mode);
            if !self.cluster.image.rebalancing().is_empty() {
                self.cluster.settle();
                self.balancer.applied(self.now, &self.cluster.image);
            }
        }
        last
    }
}
