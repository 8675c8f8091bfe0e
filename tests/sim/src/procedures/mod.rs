//! Changes of the cluster that an operator makes while clients work and faults occur.
//!
//! - [`growth`]: one broker becomes three nodes. [`drains`]: nodes are added, emptied and removed. [`upgrades`]: nodes get a
//!   new release, and its features are finalized. [`rebalances`]: the controller balances the disks.
//! - [`power_cuts`]: cuts the power at their steps.
//!
//! A procedure that has begun continues when the faults have ended, and must be complete when the cluster has recovered.

mod drains;
mod growth;
mod power_cuts;
mod rebalances;
mod upgrades;

pub use rebalances::PlannedCopy;

use crate::rng::Rng;
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use chronik_core::ids::NodeId;
use chronik_core::metadata::controller::{self, AlterOp, AlterResource, ResourceAlteration, SuperUsers};
use chronik_core::metadata::moves::MOVE_RATE;
use chronik_core::metadata::{ConfigResource, Image};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// The longest time until an operator looks at the cluster again.
const LOOK_EVERY: Duration = Duration::from_millis(300);
/// The types of resources in requests that change configurations.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;

/// The procedures of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Procedures {
    pub grows: bool,
    pub drains: bool,
    pub upgrades: bool,
    pub rebalances: bool,
    /// The power is cut at their steps, in addition to the faults of the run.
    pub cuts_power: bool,
}

impl Procedures {
    pub fn of(rng: &mut Rng) -> Self {
        let (grows, drains) = (rng.once_in(6), rng.once_in(5));
        // A new single broker has the latest features.
        Self {
            grows,
            drains,
            upgrades: rng.once_in(6) && !grows,
            cuts_power: !rng.once_in(4),
            rebalances: rng.once_in(6),
        }
    }

    fn is_any(&self) -> bool {
        self.moves_replicas() || self.upgrades
    }

    fn moves_replicas(&self) -> bool {
        self.grows || self.drains || self.rebalances
    }

    /// The number of nodes that are added: one before each drain, or one for the rebalance.
    pub fn spare_nodes(&self) -> i32 {
        if self.drains { 2 } else { self.rebalances.into() }
    }

    pub fn describe(&self) -> String {
        let parts = [
            (self.grows, "; they grow from one broker"),
            (self.drains, "; nodes are added and drained"),
            (self.upgrades, "; nodes are upgraded"),
            (self.rebalances, "; disks are balanced"),
            (self.cuts_power && self.is_any(), "; power cuts at these steps"),
        ];
        parts.into_iter().filter(|(is_so, _)| *is_so).map(|(_, text)| text).collect()
    }
}

impl Simulation {
    /// Begins the procedures of the scenario.
    pub fn begin_procedures(self: &Rc<Self>) {
        self.begin_accidents();
        let procedures = self.scenario.procedures;
        if procedures.grows {
            self.sim.spawn(SIMULATION, self.clone().grow());
        }
        if procedures.drains {
            self.sim.spawn(SIMULATION, self.clone().drain_nodes());
        }
        if procedures.upgrades {
            self.sim.spawn(SIMULATION, self.clone().upgrade());
        }
        if let Some(sizes) = &self.scenario.node.disk_sizes {
            self.sim.spawn(SIMULATION, self.clone().rebalance(sizes.clone()));
        }
        if procedures.moves_replicas() {
            self.sim.spawn(SIMULATION, self.clone().throttle_copies());
        }
        if procedures.cuts_power && procedures.is_any() {
            self.sim.spawn(SIMULATION, self.clone().cut_power_at_steps());
        }
    }

    /// What the procedures have not finished, as text.
    pub fn procedures_lack(&self, image: &Image) -> Option<String> {
        let procedures = self.scenario.procedures;
        let is_recovered = image.history().generation > 0;
        if procedures.moves_replicas() || is_recovered {
            let (voters, present) = (self.voters(), self.present());
            if !image.brokers().keys().eq(&present) || !image.drained().is_empty() {
                let (registered, why) = (image.brokers().keys(), controller::blockers(image, &voters));
                return Some(format!(
                    "{present:?} run, {registered:?} are registered, {:?} drained; {why:?}",
                    image.drained()
                ));
            }
            if voters.len() < self.scenario.voters().len() || voters.iter().any(|voter| !present.contains(voter)) {
                return Some(format!("{voters:?} vote, and {present:?} run"));
            }
        }
        let lacking = (procedures.grows || is_recovered).then(|| growth::lacks(image)).flatten();
        let lacking = lacking.or_else(|| procedures.upgrades.then(|| self.upgrade_lacks(image)).flatten());
        lacking.or_else(|| procedures.rebalances.then(|| self.rebalance_lacks(image)).flatten())
    }

    /// The voters, as the controller reports them; none without a controller.
    fn voters(&self) -> BTreeSet<NodeId> {
        let members = self.controller().and_then(|node| node.quorum()).into_iter().flat_map(|quorum| quorum.members);
        members.filter(|(_, votes)| *votes).map(|(member, _)| member.node()).collect()
    }

    /// Waits for a random time. After the faults, the operator loses no time.
    async fn wait_up_to(&self, most: Duration) {
        let most = if self.is_ending() { most.min(LOOK_EVERY) } else { most };
        let span = self.sim.roll(|rng| rng.span(Duration::from_millis(20), most));
        self.sim.sleep(SIMULATION, span).await;
    }

    async fn wait_until(&self, is_so: impl Fn(&Image) -> bool) {
        while !self.image().is_some_and(|image| is_so(&image)) {
            self.wait_up_to(LOOK_EVERY).await;
        }
    }

    fn record(&self, what: &'static str, node: NodeId) {
        self.sim.log(|| format!("{what}: n{node}"));
        self.rules.borrow_mut().count(what);
    }

    /// Starts a node that is absent.
    fn bring_in(&self, node: NodeId) {
        self.with_slot(node, |slot| slot.is_absent = false);
        self.start(node);
    }

    /// Asks the controller to set or delete a configuration of a topic, or of all brokers. It may refuse, or never answer.
    pub(crate) fn configure(&self, topic: Option<&str>, key: &str, value: Option<String>) {
        let Some(node) = self.controller() else { return };
        self.sim.log(|| format!("set {key} to {value:?} for {}", topic.unwrap_or("all brokers")));
        let resource = AlterResource {
            kind: if topic.is_some() { TOPIC } else { BROKER },
            name: topic.unwrap_or_default().into(),
        };
        let change = value.map_or(AlterOp::Delete, |value| AlterOp::Set(Some(value)));
        let alteration = ResourceAlteration { resource, configs: vec![(key.to_owned(), change)] };
        self.decide(&node, move |image| controller::alter_configs(image, &[alteration], SuperUsers::Any), |_| {});
    }

    /// Sets a low rate for copies now and then, so that faults occur while they run.
    async fn throttle_copies(self: Rc<Self>) {
        loop {
            let is_set =
                self.image().is_some_and(|it| it.overrides(&ConfigResource::AllBrokers).contains_key(MOVE_RATE));
            if is_set {
                self.configure(None, MOVE_RATE, None);
            } else if !self.is_ending() {
                self.configure(None, MOVE_RATE, Some(self.sim.roll(|rng| rng.between(2_000, 100_000)).to_string()));
            }
            self.wait_up_to(Duration::from_secs(5)).await;
        }
    }
}
