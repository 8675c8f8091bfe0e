//! The operator's orders, which may accept a loss. Each notes what it has named.

use super::faults::FURTHER;
use super::records::batches_on;
use super::{NODES, Pair};
use crate::check::Violation;
use crate::clients::PATIENCE;
use crate::disk::SimDisk;
use crate::node::mount_point::path_of;
use chronik_client::operations::{GiveUpDamage, GiveUpDamageNow, Operation};
use chronik_core::ids::NodeId;
use chronik_core::problems::Remedy;
use chronik_host::runtime::lock;
use chronik_storage_segment::disk::Disk;
use std::path::PathBuf;

impl Pair {
    /// For an order without an inventory, whose remedy only says that records of these topics may be lost.
    fn name_all_of(&self, is_concerned: impl Fn(&str) -> bool) {
        let ledger = &mut *self.ledger.borrow_mut();
        let concerned = ledger.acknowledged.iter().filter(|(_, it)| is_concerned(self.topic_of(it.log)));
        ledger.named.extend(concerned.map(|(number, _)| *number));
    }

    /// Returns the name of the event.
    pub(super) async fn give_order(&self, remedy: &Remedy) -> Result<&'static str, Violation> {
        let simulation = &self.run.simulation;
        Ok(match remedy {
            Remedy::ReplaceDisk { node, gives_up, keeps_logs, .. } => {
                if !keeps_logs {
                    self.move_disk_away(*node);
                    self.mount(*node, SimDisk::default());
                }
                self.give_up_disk(*node, *gives_up, false).await
            }
            Remedy::ForgetDisk { node, gives_up, .. } => self.give_up_disk(*node, *gives_up, true).await,
            Remedy::GiveUp { topic, ignores_offline_disks } => {
                self.name_all_of(|name| name == topic);
                for node in NODES {
                    let topic = topic.clone();
                    let request = match ignores_offline_disks {
                        true => GiveUpDamageNow { topic }.encode(),
                        false => GiveUpDamage { topic }.encode(),
                    };
                    self.client.call(node, 0, &request, PATIENCE).await;
                }
                "remedy: give up"
            }
            Remedy::ElectUnclean { topics } => {
                self.name_all_of(|name| topics.contains(name));
                for topic in topics {
                    simulation.configure(Some(topic), "unclean.leader.election.enable", Some("true".into()));
                }
                "remedy: unclean election"
            }
            Remedy::ServeCopy { node, topics } => {
                self.name_all_of(|name| topics.contains(name));
                self.run.stop(*node).await?;
                lock(&self.run.drives).serve_copies.entry(*node).or_default().extend(topics.iter().cloned());
                self.start(*node);
                "remedy: --serve-copy"
            }
            Remedy::ReplaceNode { node } => {
                self.name_all_of(|_| true);
                self.run.stop(*node).await?;
                simulation.with_slot(*node, |slot| slot.replaces = true);
                self.start(*node);
                simulation.with_slot(*node, |slot| slot.replaces = false);
                "remedy: --replace"
            }
            Remedy::Discard { node, log, directory } => {
                self.discard(*node, log, directory);
                "remedy: discard"
            }
            other => unreachable!("{other:?} is not possible"),
        })
    }

    async fn give_up_disk(&self, node: NodeId, gives_up: bool, forgets: bool) -> &'static str {
        let order = self.run.simulation.order(node, async move |disks| match forgets {
            true => disks.forget(&path_of(FURTHER), gives_up).await.map_err(|why| why.to_string()),
            false => disks.replace(&path_of(FURTHER), gives_up).await.map_err(|why| why.to_string()),
        });
        let outcome = order.await;
        self.note(|| format!("the order ends with {outcome:?}"));
        if outcome != Some(Ok(())) {
            return "remedy: refused for a disk";
        }
        self.machine(node, |it| it.lost_disk = None);
        if gives_up {
            self.name_all_of(|_| true);
            return "remedy: disk given up";
        }
        "remedy: disk replaced"
    }

    /// The files with the removed records of a log, or those of the remains in this directory.
    pub(super) fn unused_files(&self, node: NodeId, log: &str, directory: &str) -> Vec<(SimDisk, PathBuf)> {
        let is_unused = |path: &PathBuf| {
            let name = path.to_string_lossy();
            if let Some((_, folder)) = directory.rsplit_once('/').filter(|_| directory.ends_with(".damaged")) {
                return path.starts_with(folder);
            }
            name.contains(log) && [".kept", ".lost"].iter().any(|suffix| name.contains(suffix))
        };
        let mut found = Vec::new();
        for disk in self.run.disks(node).of_records() {
            found.extend(disk.files().into_iter().filter(is_unused).map(|path| (disk.clone(), path)));
        }
        found
    }

    /// Deletes them, as `chronik log discard` does.
    fn discard(&self, node: NodeId, log: &str, directory: &str) {
        for (disk, path) in self.unused_files(node, log, directory) {
            self.ledger.borrow_mut().may_be_destroyed.extend(batches_on(&disk, &path.to_string_lossy()));
            disk.remove_file(&path).expect("it was listed");
            if let Some(folder) = path.parent().filter(|_| directory.ends_with(".damaged"))
                && disk.entries(folder).is_ok_and(|left| left.is_empty())
            {
                disk.remove_dir(folder).expect("it is empty");
            }
        }
    }
}
