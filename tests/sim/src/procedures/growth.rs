//! A single broker is restarted as a cluster of one node, two nodes join, and all topics get three replicas.

use super::LOOK_EVERY;
use crate::disk::Power;
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use chronik_core::ids::NodeId;
use chronik_core::metadata::moves::REPLICAS;
use chronik_core::metadata::{Image, Topic};
use std::rc::Rc;
use std::time::Duration;

const FIRST: NodeId = NodeId(1);
const REPLICAS_WANTED: usize = 3;
/// More calls that change a disk than a start makes until the grown broker is the controller.
const CALLS_MAX: u64 = 80;
/// Interval of the checks whether the power has ended. Until then, the disks take no changes.
const POWER_LOOK_EVERY: Duration = Duration::from_micros(500);

fn has_too_few_replicas(topic: &Topic) -> bool {
    topic.partitions.iter().any(|partition| partition.staying().count() < REPLICAS_WANTED)
}

/// A topic that does not have its replicas yet, as text.
pub(super) fn lacks(image: &Image) -> Option<String> {
    let topic = image.topics().find(|topic| has_too_few_replicas(topic) || topic.config.replicas.is_some())?;
    Some(format!("{} is to have {:?} replicas, and has {:?}", topic.name, topic.config.replicas, topic.partitions))
}

impl Simulation {
    pub(super) async fn grow(self: Rc<Self>) {
        self.wait_up_to(Duration::from_secs(6)).await;
        loop {
            let has_grown = self.start_as_cluster().await;
            // Before the growth is complete, the broker must run alone again. Afterwards it must refuse to.
            if !self.is_ending() && self.sim.roll(|rng| rng.once_in(3)) {
                if has_grown {
                    self.wait_up_to(Duration::from_secs(1)).await;
                }
                self.record("started alone again", FIRST);
                self.restart_first(Vec::new(), None);
                self.wait_up_to(Duration::from_secs(1)).await;
            } else if has_grown {
                break;
            }
        }
        for node in self.scenario.voters().into_iter().filter(|node| *node != FIRST) {
            self.wait_up_to(Duration::from_secs(2)).await;
            if self.sim.roll(|rng| rng.once_in(2)) {
                self.with_slot(node, |slot| slot.voters = vec![FIRST]);
            }
            self.record("node added", node);
            self.bring_in(node);
        }
        self.wait_until(|image| image.brokers().len() >= REPLICAS_WANTED).await;
        // Topics may be created or reassigned later. The controller adds the replicas of internal ones by itself.
        while let Some(image) = self.image() {
            let is_due =
                |topic: &Topic| !topic.internal && topic.config.replicas.is_none() && has_too_few_replicas(topic);
            for topic in image.topics().filter(|topic| is_due(topic)) {
                self.rules.borrow_mut().count("replicas requested");
                self.configure(Some(&topic.name), REPLICAS, Some(REPLICAS_WANTED.to_string()));
            }
            self.wait_up_to(LOOK_EVERY * 3).await;
        }
    }

    /// Starts the broker as the only voter, and mostly cuts the power at one of the calls that change its disks. Returns
    /// whether it has become the controller instead.
    async fn start_as_cluster(&self) -> bool {
        let cuts = self.may_cut_power() && !self.sim.roll(|rng| rng.once_in(5));
        let power = cuts.then(|| Power::for_calls(self.sim.roll(|rng| rng.below(CALLS_MAX))));
        self.record("started as a cluster of one", FIRST);
        self.restart_first(vec![FIRST], power.clone());
        loop {
            self.sim.sleep(SIMULATION, POWER_LOOK_EVERY).await;
            if power.as_ref().is_some_and(Power::has_ended) {
                self.count_fault("power cut while a broker becomes a cluster");
                self.sim.log(|| format!("-- power cut at a write: n{FIRST}"));
                self.end(FIRST, true, false, false);
                return false;
            }
            if self.node(FIRST).is_some_and(|node| node.controls()) {
                self.with_disks(FIRST, |disks| disks.set_power(None));
                return true;
            }
        }
    }

    fn restart_first(&self, voters: Vec<NodeId>, power: Option<Power>) {
        self.end(FIRST, false, false, false);
        self.with_slot(FIRST, |slot| slot.voters = voters);
        self.with_disks(FIRST, |disks| disks.set_power(power));
        self.start(FIRST);
    }
}
