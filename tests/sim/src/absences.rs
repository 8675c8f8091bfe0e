//! A node that is away while topics are erased and its replicas move, and a node that runs without a storage engine.

use crate::node::SECOND_ENGINE;
use crate::rng::Rng;
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use chronik_core::ids::{LogId, NodeId, TopicId};
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{self, Reassignment, TopicRef};
use chronik_core::metadata::log_identity::Stray;
use chronik_core::partition::parts::counterpart;
use chronik_core::partition::removed;
use chronik_runtime::lock;
use chronik_storage_segment::disk::Disk;
use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

pub const NODE_AWAY: &str = "node away while topics are erased and moved";
pub const ENGINE_MISSING: &str = "storage engine missing";
/// Separates the random numbers of these faults from all others.
const STREAM: u64 = 0x6162_7365_6e63_6573;
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How long the operator waits for a replica to leave.
const LEAVES_WITHIN: Duration = Duration::from_secs(4);

/// Which of these faults a run has.
#[derive(Clone, Copy, Debug, Default)]
pub struct Absences {
    /// Only if topics and replicas change.
    pub of_nodes: bool,
    /// Only if topics move between storage engines.
    pub of_engines: bool,
    seed: u64,
}

impl Absences {
    pub fn of(rng: &Rng) -> Self {
        let mut rng = Rng::new(rng.clone().draw() ^ STREAM);
        Self { of_nodes: rng.once_in(3), of_engines: rng.once_in(2), seed: rng.draw() }
    }
}

impl Simulation {
    pub(crate) fn begin_absences(self: &Rc<Self>) {
        let mut rng = Rng::new(self.scenario.absences.seed);
        let (for_nodes, for_engines) = (rng.fork(), rng.fork());
        if self.scenario.absences.of_nodes && self.scenario.administers {
            self.sim.spawn(SIMULATION, self.clone().send_nodes_away(for_nodes));
        }
        if self.scenario.lacks_engines() {
            self.sim.spawn(SIMULATION, self.clone().take_engines_away(for_engines));
        }
    }

    /// Waits for this time, or until the faults end or `is_done`. Returns whether faults may still occur.
    pub(crate) async fn wait_during_faults(&self, span: Duration, is_done: impl Fn(&Image) -> bool) -> bool {
        let until = self.sim.elapsed() + span;
        while !self.is_ending() && self.sim.elapsed() < until && !self.image().is_some_and(|image| is_done(&image)) {
            self.sim.sleep(SIMULATION, LOOK_EVERY).await;
        }
        !self.is_ending()
    }

    /// A running node, after a pause. `None` when the faults have ended.
    async fn next_victim(&self, rng: &mut Rng) -> Option<NodeId> {
        while self.wait_during_faults(rng.span(Duration::from_secs(1), Duration::from_secs(6)), |_| false).await {
            let serving: Vec<_> = self.running().into_iter().filter(|node| node.broker().is_some()).collect();
            if let Some(node) = rng.pick(&serving).filter(|_| self.sim.elapsed() >= self.scenario.quiet_until) {
                return Some(node.context.node);
            }
        }
        None
    }

    async fn send_nodes_away(self: Rc<Self>, mut rng: Rng) {
        while let Some(node) = self.next_victim(&mut rng).await {
            self.count_fault(NODE_AWAY);
            self.sim.log(|| format!("-- {NODE_AWAY}: n{node}"));
            self.end(node, false, false, true);
            self.wait_during_faults(LEAVES_WITHIN, |image| !image.is_active(node)).await;
            let Some(image) = self.image() else { continue };
            let topics: Vec<_> = image.topics().filter(|topic| topic.name.starts_with("topic-")).collect();
            for topic in &topics {
                let (name, log) = (topic.name.to_string(), LogId { topic: topic.id, partition: 0 });
                let Some(replicas) = image.replica_of(node, log).map(|state| state.staying().collect::<Vec<_>>())
                else {
                    continue;
                };
                if topic.id != topics[0].id && rng.once_in(4) {
                    self.erase(name);
                } else if replicas.len() > 2 {
                    self.move_to(&name, replicas.iter().copied().filter(|other| *other != node).collect());
                    self.wait_during_faults(LEAVES_WITHIN, |image| image.replica_of(node, log).is_none()).await;
                    if !rng.once_in(3) {
                        self.move_to(&name, replicas);
                    }
                }
            }
            if self.wait_during_faults(rng.span(Duration::ZERO, Duration::from_secs(1)), |_| false).await {
                self.start(node);
            }
        }
    }

    fn erase(&self, name: String) {
        let Some(controller) = self.controller().filter(|_| !self.is_ending()) else { return };
        self.sim.log(|| format!("erase {name}"));
        let wanted = [TopicRef { name: Some(name), id: TopicId::NONE }];
        self.decide(&controller, move |image| controller::delete_topics(image, &wanted), |_| {});
    }

    fn move_to(&self, name: &str, replicas: Vec<NodeId>) {
        let Some(controller) = self.controller().filter(|_| !self.is_ending()) else { return };
        self.sim.log(|| format!("reassign {name} to {replicas:?}"));
        let wanted = [Reassignment { topic: name.to_owned(), partition: 0, replicas: Some(replicas) }];
        self.decide(&controller, move |image| controller::reassign_partitions(image, &wanted, true), |_| {});
    }

    /// Restarts nodes without the second engine, and later with it. The moves go on meanwhile.
    async fn take_engines_away(self: Rc<Self>, mut rng: Rng) {
        let lacking = &self.scenario.node.without_second_engine;
        let restart = |node| {
            if self.node(node).is_some() {
                self.end(node, false, false, false);
                self.start(node);
            }
        };
        while let Some(node) = self.next_victim(&mut rng).await {
            self.count_fault(ENGINE_MISSING);
            self.sim.log(|| format!("-- {ENGINE_MISSING}: {SECOND_ENGINE} of n{node}"));
            lock(lacking).insert(node);
            restart(node);
            self.wait_during_faults(rng.span(Duration::from_secs(2), Duration::from_secs(10)), |_| false).await;
            lock(lacking).remove(&node);
            restart(node);
        }
    }

    /// In the end, a node has only the logs of its replicas, and reports those whose deletion nothing proves.
    pub(crate) fn former_log(&self, node: NodeId, image: &Image) -> Option<String> {
        let strays = self.node(node)?.broker()?.replicas.partitions.engines().owner.strays();
        let is_unproved = |why: &Stray| matches!(why, Stray::NoIdentity | Stray::Former | Stray::Unreadable(_));
        let kept = strays.iter().filter(|(_, why)| is_unproved(why)).map(|(log, _)| *log);
        let logs = image
            .topics()
            .chain(image.soft_deleted_topics())
            .flat_map(|topic| (0..).zip(&topic.partitions).map(|(partition, _)| LogId { topic: topic.id, partition }));
        let own = logs.filter(|log| image.replica_of(node, *log).is_some());
        let metadata = LogId { topic: TopicId::METADATA, partition: 0 };
        let with_checkpoints = own.chain(kept).flat_map(|log| [log, counterpart(log)]);
        let mut allowed: BTreeSet<String> = with_checkpoints.chain([metadata]).map(|log| log.to_string()).collect();
        // The simulated disk has this directory beside the logs.
        allowed.insert(removed::DIRECTORY.to_owned());
        let mut former = None;
        self.with_disks(node, |disks| {
            let mut entries = disks.of_records().flat_map(|disk| disk.entries(Path::new("")).unwrap_or_default());
            former = entries.find(|it| it.is_dir && !it.name.contains('.') && !allowed.contains(&it.name));
        });
        former.map(|log| format!("n{node} keeps its former log {}; it reports {strays:?}", log.name))
    }
}
