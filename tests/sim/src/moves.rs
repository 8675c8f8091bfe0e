//! Moves topics between two storage engines, also compacted and internal ones. Unlike the command, it does not wait for the
//! replicas between the steps.

use crate::node::{ENGINE, SECOND_ENGINE};
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::Topic;
use chronik_core::metadata::controller::{self, AlterOp, AlterResource, ResourceAlteration, SuperUsers};
use chronik_core::metadata::engines::STORAGE;
use chronik_core::metadata::second_engine::{MOVE, Move, SecondEngine};
use chronik_replicas::engines::engine_of;
use std::rc::Rc;
use std::time::Duration;

impl Simulation {
    pub async fn move_topics(self: Rc<Self>) {
        loop {
            let pause = self.sim.roll(|rng| rng.span(Duration::from_millis(50), Duration::from_secs(2)));
            self.sim.sleep(SIMULATION, pause).await;
            if self.is_ending() {
                return;
            }
            let (Some(node), Some(image)) = (self.controller(), self.image()) else { continue };
            let topics: Vec<_> = image.topics().collect();
            let Some(topic) = self.sim.roll(|rng| rng.pick(&topics)) else { continue };
            let from = topic.config.storage.clone();
            let to = if from == ENGINE { SECOND_ENGINE } else { ENGINE }.to_owned();
            let (what, change) = match &topic.config.second_engine {
                None => ("move begun", (MOVE, AlterOp::Set(Some(Move { from, to }.to_string())))),
                Some(_) if self.sim.roll(|rng| rng.once_in(4)) => ("move ended", (MOVE, AlterOp::Delete)),
                Some(_) if topic.config.cleanup_policy.compact => {
                    ("engine of a compacted topic changed", (STORAGE, AlterOp::Set(Some(to))))
                }
                Some(_) => ("engine changed", (STORAGE, AlterOp::Set(Some(to)))),
            };
            self.sim.log(|| format!("{what} for {}: {change:?}", topic.name));
            self.rules.borrow_mut().count(what);
            let resource = AlterResource { kind: 2, name: topic.name.to_string() };
            let alteration = ResourceAlteration { resource, configs: vec![(change.0.to_owned(), change.1)] };
            self.decide(&node, move |image| controller::alter_configs(image, &[alteration], SuperUsers::Any), |_| {});
        }
    }

    /// In the end, the topic's engine serves each replica. Its future log is equal during a move, and deleted
    /// afterwards.
    pub fn unfinished_move(&self, node: NodeId, topic: &Topic, log: LogId) -> Option<String> {
        let partitions = self.node(node).filter(|_| self.scenario.node.moves)?.broker()?.replicas.partitions.clone();
        let (engines, storage) = (partitions.engines(), &topic.config.storage);
        let serving = engine_of(&engines.paired_log(log)?.serving().engine).to_owned();
        let report = partitions.describe_future_logs(topic.id);
        let is_settled = match topic.config.second_engine {
            Some(SecondEngine::Move(_)) => ["copying", "comparing", "failed"].iter().all(|it| report.phases[*it] == 0),
            _ => engines.is_settled(log, storage),
        };
        (serving != *storage || !is_settled)
            .then(|| format!("n{node} serves {log} from {serving}, for {storage}: {report:?}"))
    }
}
