//! The operator's orders, which may accept a loss. Each records what it has named.

use super::faults::{FURTHER, Machine};
use super::records::{Number, batches_on};
use super::{NODES, Pair};
use crate::check::Violation;
use crate::clients::PATIENCE;
use crate::disk::SimDisk;
use crate::node::mount_point::path_of;
use chronik_core::copies::loss::Loss;
use chronik_core::disks::DiskState;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::controller::forecast::Order;
use chronik_core::problems::Remedy;
use chronik_runtime::lock;
use chronik_storage_segment::disk::Disk;
use chronik_wire::operations::{DescribeLoss, ForgetDisk, GiveUpDamage, GiveUpDamageNow, Operation, ReplaceDisk};
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

/// An order may wait for a node that does not answer.
const ORDER_TAKES: Duration = Duration::from_secs(30);

impl Pair {
    /// The batches of each log on the online disks of running nodes. `with` is a node whose further disk counts in any state.
    fn logs_at_hand(&self, log: LogId, with: Option<NodeId>) -> Vec<(NodeId, BTreeSet<Number>)> {
        let mut found = Vec::new();
        for node in self.replicas().iter().copied().filter(|node| self.run.broker(*node).is_some()) {
            let disks = self.run.disks(node);
            let is_online = self.run.simulation.disk_state(node, FURTHER) == Some(DiskState::Online);
            let further = disks.further[FURTHER].content().mounted.filter(|_| is_online || with == Some(node));
            for disk in further.into_iter().chain([disks.records]) {
                found.push((node, batches_on(&disk, &format!("{log}/"))));
            }
        }
        found
    }

    /// The batches of the log with the latest one, among those of the nodes that `counts`.
    fn best_log(&self, log: LogId, with: Option<NodeId>, counts: impl Fn(&Machine) -> bool) -> BTreeSet<Number> {
        let logs = self.logs_at_hand(log, with).into_iter().filter(|(node, _)| self.machine(*node, |it| counts(it)));
        logs.map(|(_, batches)| batches).max_by_key(|batches| batches.last().copied()).unwrap_or_default()
    }

    /// Like [`Self::logs_at_hand`], without the stale copies.
    fn serving_logs(&self, log: LogId) -> Vec<(NodeId, BTreeSet<Number>)> {
        let mut found = Vec::new();
        for node in self.replicas().iter().copied() {
            let Some(broker) = self.run.broker(node) else { continue };
            let reports = broker.replicas.disks.report();
            let Some(report) = reports.iter().find(|disk| disk.replicas.contains(&log)) else { continue };
            let disks = self.run.disks(node);
            let disk = if report.is_data_dir { Some(disks.records) } else { disks.further[FURTHER].content().mounted };
            if let Some(disk) = disk.filter(|_| report.state == DiskState::Online) {
                found.push((node, batches_on(&disk, &format!("{log}/"))));
            }
        }
        found
    }

    /// An election without promotions must keep what the best serving log without damage has.
    fn best_serving_log(&self, log: LogId) -> BTreeSet<Number> {
        let mut logs = self.serving_logs(log);
        logs.retain(|(node, _)| self.machine(*node, |it| !it.has_damaged_files));
        logs.into_iter().map(|(_, batches)| batches).max_by_key(|batches| batches.last().copied()).unwrap_or_default()
    }

    /// A stale copy that has missed a compaction may neither repair nor serve, because it would bring back deleted
    /// keys.
    fn in_usable_logs(&self, log: LogId) -> BTreeSet<Number> {
        let mut logs = self.logs_at_hand(log, None);
        if log != self.logs[0] {
            logs = self.serving_logs(log);
            // If the serving log was removed, the disk of the replica may have only a stale copy.
            logs.retain(|(node, _)| !self.machine(*node, |it| it.may_have_stale_copies && it.has_damaged_files));
        }
        logs.into_iter().flat_map(|(_, batches)| batches).collect()
    }

    /// The batches of these topics that an order may lose, because they are not among those that must `stay`.
    fn may_be_lost(
        &self,
        is_concerned: impl Fn(&str) -> bool,
        stay: impl Fn(LogId) -> BTreeSet<Number>,
    ) -> Vec<Number> {
        let mut lost = Vec::new();
        for log in self.logs.iter().copied().filter(|log| is_concerned(self.topic_of(*log))) {
            let staying = stay(log);
            let ledger = self.ledger.borrow();
            let written = ledger.acknowledged.iter().filter(|(_, it)| it.log == log).map(|(number, _)| *number);
            lost.extend(written.filter(|number| !staying.contains(number)));
        }
        lost
    }

    fn name(&self, batches: Vec<Number>) {
        self.record(|| format!("the order may lose the batches {batches:?}"));
        self.ledger.borrow_mut().named.extend(batches);
    }

    /// Takes the inventory that the command of an order prints first.
    async fn print_loss(&self, node: Option<NodeId>, order: Order) {
        let Some(node) = node.or(NODES.into_iter().find(|node| self.run.broker(*node).is_some())) else { return };
        let gives_up_damage = matches!(order, Order::GiveUpDamage { .. });
        let loss = self.operate_on(node, DescribeLoss { order }).await.unwrap_or_default();
        self.record_printed(&loss, Number::MAX, gives_up_damage);
    }

    /// Starts a node whose options accept a loss, and takes the inventory that it logs.
    async fn start_with_loss(&self, node: NodeId) {
        let last = self.ledger.borrow().acknowledged.keys().last().copied().unwrap_or_default();
        self.start(node);
        self.run.simulation.with_slot(node, |slot| slot.replaces = false);
        let began = self.run.now();
        while self.run.broker(node).is_none() && self.run.now() < began + ORDER_TAKES {
            self.run.sleep(Duration::from_millis(50)).await;
        }
        let loss = self.run.broker(node).and_then(|broker| broker.replicas.partitions.logged_loss());
        self.record_printed(&loss.unwrap_or_default(), last, false);
    }

    /// `last` is the last batch that was acknowledged before the order.
    fn record_printed(&self, loss: &Loss, last: Number, gives_up_damage: bool) {
        self.record(|| format!("the inventory has {loss:?}"));
        let ledger = &mut *self.ledger.borrow_mut();
        for (number, written) in ledger.acknowledged.range(..=last) {
            let name = format!("{}-0", self.topic_of(written.log));
            let Some(loss) = loss.partitions.iter().find(|it| it.name == name) else { continue };
            let is_in = |ranges: &[Range<i64>]| ranges.iter().any(|range| range.contains(&written.offset.0));
            ledger.declared_lost.extend(is_in(&loss.lost).then_some(number));
            let is_printed = is_in(&loss.lost) || is_in(&loss.doubtful);
            ledger.printed.extend(is_printed.then_some(number));
            // They then look like compacted records, so a stale copy that has them is redundant.
            ledger
                .may_be_destroyed
                .extend((is_printed && gives_up_damage && written.log == self.logs[1]).then_some(number));
            ledger.is_warned |= loss.deleted_can_return;
        }
    }

    /// For a loss that nothing shows.
    pub(super) fn name_without_inventory(&self, batches: Vec<Number>) {
        self.ledger.borrow_mut().printed.extend(&batches);
        self.name(batches);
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
                self.name(self.may_be_lost(|name| name == topic, |log| self.in_usable_logs(log)));
                self.print_loss(None, Order::GiveUpDamage { topic: topic.clone(), found: Vec::new() }).await;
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
                self.name(self.may_be_lost(|name| topics.contains(name), |log| self.best_serving_log(log)));
                for topic in topics {
                    self.print_loss(None, Order::ElectUnclean { topic: Some(topic.clone()) }).await;
                    simulation.configure(Some(topic), "unclean.leader.election.enable", Some("true".into()));
                }
                "remedy: unclean election"
            }
            Remedy::ServeCopy { node, topics } => {
                self.name(self.may_be_lost(|name| topics.contains(name), |log| self.in_usable_logs(log)));
                self.run.stop(*node).await?;
                lock(&self.run.drives).serve_copies.entry(*node).or_default().extend(topics.iter().cloned());
                self.start_with_loss(*node).await;
                "remedy: --serve-copy"
            }
            Remedy::ReplaceNode { node } => {
                self.name(self.may_be_lost(|_| true, |log| self.best_serving_log(log)));
                self.run.stop(*node).await?;
                simulation.with_slot(*node, |slot| slot.replaces = true);
                lock(&self.run.drives).replaced = Some(*node);
                self.start_with_loss(*node).await;
                "remedy: --replace"
            }
            Remedy::Discard { node, log, directory } => {
                self.discard(*node, log, directory);
                "remedy: discard"
            }
            other => unreachable!("{other:?} is not possible"),
        })
    }

    /// `None` if the node refuses, or does not answer.
    async fn operate_on<O: Operation>(&self, node: NodeId, operation: O) -> Option<O::Report> {
        let answer = self.client.call(node, 0, &operation.encode(), ORDER_TAKES).await?;
        O::decode(&answer, O::NAME).ok()
    }

    async fn give_up_disk(&self, node: NodeId, gives_up: bool, forgets: bool) -> &'static str {
        let with = (!forgets).then_some(node);
        let lost = self.may_be_lost(|_| true, |log| self.best_log(log, with, |it| !it.has_damaged_files));
        let path = path_of(FURTHER);
        if gives_up {
            let order = Order::GiveUpDisk { node: node.0, path: path.clone(), is_replaced: !forgets };
            self.print_loss(Some(node), order).await;
        }
        let outcome = match forgets {
            true => self.operate_on(node, ForgetDisk { path, gives_up, dry_run: false }).await,
            false => self.operate_on(node, ReplaceDisk { path, gives_up, dry_run: false }).await,
        };
        self.record(|| format!("the order ends with {outcome:?}"));
        if outcome.is_none() {
            return "remedy: refused for a disk";
        }
        self.machine(node, |it| it.lost_disk = None);
        if gives_up {
            self.name(lost);
            return "remedy: disk given up";
        }
        "remedy: disk replaced"
    }

    /// The files with the removed records of a log, or those of the quarantined log in this directory.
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
