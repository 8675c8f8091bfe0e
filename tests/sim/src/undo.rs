//! Restores and erases deleted topics. The rules go on with what they know of their logs and offsets.

use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use chronik_core::ids::TopicId;
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{self, TopicRef};
use chronik_core::metadata::undo::{Command, Restore};
use std::rc::Rc;
use std::time::Duration;

impl Simulation {
    /// Deletes a topic like DeleteTopics. Mostly, tries to restore or erase it later.
    pub(crate) fn delete_with_undo(self: &Rc<Self>, name: String) {
        let Some(node) = self.controller() else { return };
        let now = self.sim.now(node.context.process).wall;
        let wanted = [TopicRef { name: Some(name), id: TopicId::NONE }];
        let delete =
            move |image: &Image| controller::soft_delete_topics(image, controller::delete_topics(image, &wanted), now);
        let simulation = self.clone();
        self.decide(&node, delete, move |reply| {
            for deleted in reply.into_iter().flatten() {
                simulation.sim.spawn(SIMULATION, simulation.clone().undo_later(deleted.name, deleted.id));
            }
        });
    }

    async fn undo_later(self: Rc<Self>, name: String, id: TopicId) {
        let command = match self.sim.roll(|rng| rng.below(6)) {
            0 => return,
            1 => Command::Erase(id),
            _ => Command::Restore(id, Restore { replaces: true, allows_loss: false }),
        };
        // A restore is refused while the replicas with all records are down.
        loop {
            let pause = self.sim.roll(|rng| rng.span(Duration::from_millis(20), Duration::from_secs(4)));
            self.sim.sleep(SIMULATION, pause).await;
            let Some(topic) = self.image().and_then(|image| image.soft_deleted_topic(id).cloned()) else { return };
            if self.is_ending() {
                return;
            }
            let Some(node) = self.controller() else { continue };
            self.sim.log(|| format!("{name}: {command}"));
            let (commands, now) = ([(name.clone(), command.clone())], self.sim.now(node.context.process).wall);
            let (simulation, restores) = (self.clone(), matches!(command, Command::Restore(..)));
            self.decide(
                &node,
                move |image| controller::undo(image, &commands, now),
                move |reply| {
                    let event = match reply[..] {
                        [Ok(())] if restores => {
                            simulation.use_topic(id, i32::try_from(topic.partitions.len()).unwrap_or(0));
                            "topic restored"
                        }
                        [Ok(())] => "deleted topic erased",
                        _ => "restore refused",
                    };
                    simulation.rules.borrow_mut().count(event);
                },
            );
        }
    }
}
