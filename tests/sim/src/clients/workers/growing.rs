//! Adds partitions to the topics of the share group, and writes to them at once.

use crate::rng::Rng;
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use chronik_core::ids::LogId;
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{self, MorePartitions};
use std::rc::Rc;
use std::time::Duration;

/// Separates the random numbers of this fault from all others.
const STREAM: u64 = 0x6164_6465_645f_7061;
/// The most partitions that a run adds. Each has producers, which cost time.
const ADDED_MAX: usize = 3;
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// How long the operator waits for a new partition.
const PATIENCE: Duration = Duration::from_secs(3);

/// The seed of the added partitions, in the runs that have them.
pub fn seed_of(rng: &Rng) -> Option<u64> {
    let mut rng = Rng::new(rng.clone().draw() ^ STREAM);
    (!rng.once_in(4)).then(|| rng.draw())
}

impl Simulation {
    pub(super) async fn add_partitions(self: Rc<Self>, mut rng: Rng) {
        for _ in 0..ADDED_MAX {
            self.sim.sleep(SIMULATION, rng.span(Duration::from_secs(1), Duration::from_secs(8))).await;
            let (Some(node), Some(image), false) = (self.controller(), self.image(), self.is_ending()) else {
                continue;
            };
            let topics: Vec<_> = image.topics().filter(|topic| topic.name.starts_with("topic-")).collect();
            let Some(topic) = rng.pick(&topics) else { continue };
            let log = LogId { topic: topic.id, partition: i32::try_from(topic.partitions.len()).unwrap_or(0) };
            let more = MorePartitions { topic: topic.name.to_string(), count: log.partition + 1, assignments: None };
            self.sim.log(|| format!("add {log} for the share group"));
            self.decide(&node, move |image| controller::create_partitions(image, &[more]), |_| {});
            let exists = |image: &Image| image.partition(log.topic, log.partition).is_some();
            let until = self.sim.elapsed() + PATIENCE;
            while self.sim.elapsed() < until && !self.is_ending() {
                if self.image().is_some_and(|image| exists(&image)) {
                    self.rules.borrow_mut().count("partition added for the share group");
                    self.begin_clients(log, 1, 0);
                    break;
                }
                self.sim.sleep(SIMULATION, LOOK_EVERY).await;
            }
        }
    }
}
