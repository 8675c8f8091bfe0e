//! What happens to a [`World`] between the steps of its nodes.

use super::world::{BOTH, Cell, Disk, Log, OFFSETS, World};
use super::{Decisions, Violation};
use crate::copies::choice::Facts;
use crate::ids::Offset;

/// The numbers are a node and its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Write,
    WriteWithoutFollower,
    Compact,
    Upload,
    LoseObject,
    LoseEnd,
    AddReplica,
    GiveUpDamage,
    Damage(usize, usize),
    Fail(usize, usize),
    Return(usize, usize),
    /// The offline disk of the serving log returns without its identity, and without so many records.
    ReturnOlder(usize, usize),
    Restart(usize),
    /// A start finds a former log instead of the serving one.
    LoseLog(usize),
    GiveUpDisk(usize),
    BeginOrCancelMove(usize),
}

pub fn all() -> Vec<Event> {
    use Event::*;
    let mut all = vec![Write, WriteWithoutFollower, Compact, Upload, LoseObject, LoseEnd, AddReplica, GiveUpDamage];
    for node in BOTH {
        all.extend([GiveUpDisk(node), BeginOrCancelMove(node), Restart(node), LoseLog(node)]);
        all.extend([ReturnOlder(node, 0), ReturnOlder(node, 1)]);
        all.extend(BOTH.into_iter().flat_map(|disk| [Damage(node, disk), Fail(node, disk), Return(node, disk)]));
    }
    all
}

impl World {
    fn in_sync_logs(&mut self) -> impl Iterator<Item = &mut Log> {
        self.nodes.iter_mut().filter(|node| node.is_in_sync).filter_map(|node| node.logs[node.serving].as_mut())
    }

    /// `None` if the event cannot happen now.
    pub(super) fn happen(&mut self, event: Event, decide: Decisions) -> Option<Result<(), Violation>> {
        let (epoch, led) = (self.epoch, self.leader.and_then(|leader| self.nodes[leader].log()));
        let require = |holds: bool| holds.then_some(());
        match event {
            Event::Write => {
                let log = led.filter(|log| log.end() < OFFSETS)?;
                require(self.in_sync_logs().all(|other| other.rank() == log.rank()))?;
                self.in_sync_logs().for_each(|other| other.0[log.end()] = Cell::Intact(epoch));
                let records = (0..log.end()).filter_map(|at| Some((at, log.0[at].epoch()?))).skip(1);
                self.acknowledged.extend(records.chain([(log.end(), epoch)]));
                self.acknowledged.sort_unstable();
                self.acknowledged.dedup();
            }
            Event::WriteWithoutFollower => {
                let end = led.filter(|log| log.end() < OFFSETS && self.replicas == 2)?.end();
                let node = &mut self.nodes[self.leader?];
                node.logs[node.serving].as_mut()?.0[end] = Cell::Intact(epoch);
            }
            Event::Compact => {
                let Cell::Intact(epoch) = led?.0[0] else { return None };
                require(!self.has_given_up)?;
                // A serving log that is away for too long brings keys back, as in Kafka.
                require(self.store.is_none() && self.nodes[..self.replicas].iter().all(|node| node.is_in_sync))?;
                self.in_sync_logs().for_each(|log| log.0[0] = Cell::Filler(epoch));
                self.acknowledged.retain(|record| *record != (0, epoch));
                self.deleted = Some(epoch);
            }
            Event::Upload => {
                require(self.store.is_none() && self.deleted.is_none())?;
                self.store = Some(led?.0[0]).filter(|cell| matches!(cell, Cell::Intact(_)));
            }
            Event::LoseObject => self.store = Some(Cell::Damaged(self.store?.epoch()?)),
            Event::LoseEnd => {
                let end = led.filter(|log| log.end() > 1)?.end();
                let index = self.leader?;
                let node = &mut self.nodes[index];
                node.logs[node.serving].as_mut()?.truncate(end - 1);
                self.stop(index);
                // With two replicas, the stored high watermark shows the loss.
                if self.replicas == 2 {
                    self.count_as_lost(index, true);
                } else {
                    self.has_lost_end_unnoticed = true;
                }
            }
            // Nothing shows later that a tail was acknowledged if its only copy has lost it unnoticed.
            Event::AddReplica => {
                require(self.replicas == 1 && led.is_some() && !self.has_lost_end_unnoticed)?;
                self.replicas = 2;
                self.nodes[1].logs[0] = Some(Log::default());
            }
            // In a compacted log, records that were given up look like compacted ones. So no sequence has both events.
            Event::GiveUpDamage => {
                require(self.deleted.is_none())?;
                self.has_given_up = true;
                let node = self.nodes.iter_mut().find(|node| node.knows_damage)?;
                node.knows_damage = false;
                for cell in &mut node.logs[node.serving].as_mut()?.0 {
                    if let Cell::Damaged(epoch) = *cell {
                        *cell = Cell::Filler(epoch);
                    }
                }
            }
            Event::Damage(node, disk) => {
                let cell = &mut self.nodes[node].logs[disk].as_mut()?.0[1];
                let Cell::Intact(epoch) = *cell else { return None };
                *cell = Cell::Damaged(epoch);
            }
            Event::Fail(index, disk) => {
                let node = &mut self.nodes[index];
                require(index < self.replicas && node.disks[disk] == Disk::Online && node.logs[disk].is_some())?;
                node.disks[disk] = Disk::Offline;
                node.moves = false;
                if !node.works() {
                    self.stop(index);
                }
            }
            Event::Return(node, disk) => {
                require(matches!(self.nodes[node].disks[disk], Disk::Offline | Disk::GivenUp))?;
                self.nodes[node].disks[disk] = Disk::Online;
            }
            Event::ReturnOlder(index, records) => {
                let node = &mut self.nodes[index];
                require(node.disks[node.serving] == Disk::Offline && !node.is_given_up)?;
                node.disks[node.serving] = Disk::Refused;
                let log = node.logs[node.serving].as_mut()?;
                log.truncate(log.end().checked_sub(records)?);
            }
            Event::Restart(index) => {
                require(index < self.replicas && self.nodes[index].works())?;
                self.stop(index);
            }
            Event::LoseLog(index) => {
                let node = &mut self.nodes[index];
                require(node.works() && node.readable().count() == 2 && !node.lists_other)?;
                require(node.promoted_from.is_none())?;
                let recorded = node.serving;
                node.logs[recorded] = None;
                node.serving = 1 - recorded;
                node.moves = false;
                node.promoted_from = (decide.promotes_found_log && self.replicas == 2).then_some((recorded, true));
                self.stop(index);
                // An only copy is served with a warning. Any other replica leads only after an operator's election.
                self.was_warned |= self.leader.is_none();
                if self.replicas == 2 {
                    self.count_as_lost(index, true);
                } else {
                    self.has_lost_end_unnoticed = true;
                }
            }
            Event::GiveUpDisk(index) => {
                let node = &mut self.nodes[index];
                node.disks[node.serving] = match node.disks[node.serving] {
                    Disk::Offline => Disk::GivenUp,
                    Disk::Refused => Disk::Online,
                    Disk::Online | Disk::GivenUp => return None,
                };
                node.is_given_up = true;
                let other = &self.nodes[1 - index];
                if self.leader.is_none() && !(other.is_eligible && other.works()) {
                    return Some(self.accept_loss(index, decide));
                }
            }
            Event::BeginOrCancelMove(index) => {
                let node = &mut self.nodes[index];
                require(index < self.replicas && node.works() && node.disks[1 - node.serving] == Disk::Online)?;
                require(node.moves || node.logs[1 - node.serving].is_none())?;
                node.moves = !node.moves;
            }
        }
        Some(Ok(()))
    }

    /// The operator accepts a loss. The order first reaches the other node.
    fn accept_loss(&mut self, index: usize, decide: Decisions) -> Result<(), Violation> {
        self.was_warned = true;
        let logs = self.nodes.iter().flat_map(|node| node.readable()).map(|(_, log)| log);
        self.promised = Some(logs.max_by_key(Log::rank).unwrap_or_default());
        if self.replicas == 2 && !self.nodes[1 - index].is_eligible {
            let facts = Facts { order: Some(Offset::ZERO), lost: None, ..self.facts(1 - index, false) };
            self.step(1 - index, facts, decide)?;
        }
        Ok(())
    }
}
