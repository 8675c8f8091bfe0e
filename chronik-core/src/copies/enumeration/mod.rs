//! Tries all sequences of a few events on a [`World`]. Any steps may come between two events, and equal states are merged.

mod world;

use super::choice::{Facts, Leader, Step, Tried, Wait, next_step};
use super::cover::Covered;
use super::{Copy, Kind};
use crate::ids::Offset;
use std::collections::{BTreeMap, BTreeSet};
use world::{BOTH, Cell, Disk, Log, Node, OFFSETS, World, disk_of};

type Decide = fn(&Facts, &Tried) -> Step;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Violation {
    /// A step has destroyed the last intact copy of an acknowledged record.
    Destroyed,
    /// After an accepted loss, a worse log continues than the best one of the nodes that were asked.
    LostMore,
    /// A deleted key has returned without an accepted loss.
    KeyReturned,
    /// The steps do not end with one log, or with a wait that has a remedy.
    Stuck,
}

/// The numbers are a node and its disk.
#[derive(Clone, Copy, Debug)]
enum Event {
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
    GiveUpDisk(usize),
    BeginOrCancelMove(usize),
}

fn events() -> Vec<Event> {
    use Event::*;
    let mut all = vec![Write, WriteWithoutFollower, Compact, Upload, LoseObject, LoseEnd, AddReplica, GiveUpDamage];
    for node in BOTH {
        all.extend([GiveUpDisk(node), BeginOrCancelMove(node)]);
        all.extend(BOTH.into_iter().flat_map(|disk| [Damage(node, disk), Fail(node, disk), Return(node, disk)]));
    }
    all
}

impl World {
    fn in_sync_logs(&mut self) -> impl Iterator<Item = &mut Log> {
        self.nodes.iter_mut().filter(|node| node.is_in_sync).filter_map(|node| node.logs[node.serving].as_mut())
    }

    /// `None` if the event cannot happen now.
    fn happen(&mut self, event: Event, decide: Decide) -> Option<Result<(), Violation>> {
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
                let end = led.filter(|log| log.end() > 1 && self.replicas == 1)?.end();
                self.in_sync_logs().for_each(|log| log.truncate(end - 1));
                self.epoch += 1;
                self.has_lost_end_unnoticed = true;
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
                require(self.nodes[node].disks[disk] != Disk::Online)?;
                self.nodes[node].disks[disk] = Disk::Online;
            }
            Event::GiveUpDisk(index) => {
                let node = &mut self.nodes[index];
                require(node.disks[node.serving] == Disk::Offline)?;
                node.disks[node.serving] = Disk::GivenUp;
                node.is_given_up = true;
                if self.leader.is_none() {
                    self.was_warned = true;
                    return Some(self.promote(1 - index, decide));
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

    /// The operator's order reaches the other node.
    fn promote(&mut self, index: usize, decide: Decide) -> Result<(), Violation> {
        if index >= self.replicas || self.nodes[index].is_eligible {
            return Ok(());
        }
        let best = self.nodes[index].readable().map(|(_, log)| log.rank()).max();
        let facts = Facts { order: Some(Offset::ZERO), lost: None, ..self.facts(index, false) };
        self.step(index, facts, decide)?;
        if self.nodes[index].log().map(|log| log.rank()) < best { Err(Violation::LostMore) } else { Ok(()) }
    }

    /// Carries out one step of a node. A test for cover is followed at once by the step that uses it.
    fn step(&mut self, index: usize, mut facts: Facts, decide: Decide) -> Result<Step, Violation> {
        let mut step = decide(&facts, &Tried::default());
        if let Step::Verify(test) = step {
            let result = self.test(index, &facts, &test);
            facts.has_damage = self.nodes[index].knows_damage;
            step = decide(&facts, &Tried { tests: vec![(test, result)], ..Tried::default() });
        }
        let before = self.clone();
        let node = &mut self.nodes[index];
        let other = 1 - node.serving;
        match &step {
            Step::Serve | Step::Wait(_) | Step::Verify(_) => return Ok(step),
            Step::Leave(_) => node.is_eligible = false,
            Step::Confirm => node.promoted_from = None,
            Step::Unlist(_) => node.lists_other = false,
            Step::Refill(disks) => self.relocate(index, disks[0] as usize),
            Step::Promote(disk, _) => {
                let from = node.promoted_from.unwrap_or(node.serving);
                let was_given_up = node.is_given_up;
                self.relocate(index, *disk as usize);
                self.nodes[index].promoted_from = Some(from).filter(|_| self.replicas > 1);
                self.was_warned |= was_given_up;
            }
            Step::Demote => {
                let (promoted, from) = (node.serving, node.promoted_from.take().expect("it is promoted"));
                node.serving = from;
                node.is_given_up = from == promoted || node.disks[from] == Disk::GivenUp || node.logs[from].is_none();
            }
            Step::Delete(covered) => {
                node.logs[disk_of(covered.place())] = None;
                node.lists_other &= disk_of(covered.place()) != other;
            }
            Step::Truncate(covered) => {
                node.logs[other].iter_mut().for_each(|log| log.truncate(covered.from().0 as usize))
            }
            Step::SetAside(place) => {
                let log = node.logs[disk_of(place)].take().expect("it exists");
                node.lists_other &= disk_of(place) != other;
                self.keep(log);
            }
            Step::Copy(_) => {
                let log = node.log().expect("it works");
                node.lists_other = true;
                let copy = node.logs[other].get_or_insert_default();
                match log.0.get(copy.end()) {
                    None | Some(Cell::Absent) => (node.serving, node.moves) = (other, false),
                    Some(Cell::Damaged(_)) => node.knows_damage = true,
                    Some(cell) => copy.0[copy.end()] = *cell,
                }
            }
        }
        if before.acknowledged.iter().any(|record| before.has(*record) && !self.has(*record)) {
            return Err(Violation::Destroyed);
        }
        let best = before.nodes[index].readable().map(|(_, log)| log.rank()).max();
        let has_continued = self.replicas == 1 && !before.nodes[index].works() && self.nodes[index].works();
        if has_continued && self.nodes[index].log().map(|log| log.rank()) < best {
            return Err(Violation::LostMore);
        }
        Ok(step)
    }

    fn relocate(&mut self, index: usize, disk: usize) {
        let node = &mut self.nodes[index];
        *node =
            Node { serving: disk, lists_other: false, is_given_up: false, moves: false, knows_damage: false, ..*node };
        node.logs[disk].get_or_insert_default();
        if self.replicas == 1 {
            node.lossy_epoch = Some(self.epoch + 1);
        }
    }

    /// The states after each step that is possible. Also checks the state itself.
    fn after_steps(&self, decide: Decide) -> Result<Vec<Self>, Violation> {
        let has_deleted =
            |node: &Node| node.is_in_sync && node.log().map(|it| it.0[0]) == self.deleted.map(Cell::Intact);
        if !self.was_warned && self.deleted.is_some() && self.nodes.iter().any(has_deleted) {
            return Err(Violation::KeyReturned);
        }
        let (mut all, mut is_stuck) = (vec![self.clone(), self.clone()], false);
        all[0].elect();
        all[1].fetch();
        for (index, node) in self.nodes[..self.replicas].iter().enumerate() {
            let has_move = node.works() && (node.moves || node.lists_other) && node.promoted_from.is_none();
            let has_more_logs = !node.works() || node.readable().count() > 1 || node.promoted_from.is_some();
            let mut waits = false;
            for for_move in [has_more_logs.then_some(false), has_move.then_some(true)].into_iter().flatten() {
                let mut next = self.clone();
                if let Step::Wait(why) = next.step(index, self.facts(index, for_move), decide)? {
                    waits |= self.has_remedy(index, &why);
                }
                all.push(next);
            }
            // The election that follows ends a promotion. A move stops at damage, which is a problem of its own.
            is_stuck |= has_more_logs && !waits && node.promoted_from.is_none() && !(node.moves && node.knows_damage);
        }
        all.retain(|next| next != self);
        if all.is_empty() && is_stuck { Err(Violation::Stuck) } else { Ok(all) }
    }

    /// Whether the cause of a wait is there, and an operator can end it.
    fn has_remedy(&self, index: usize, why: &Wait) -> bool {
        let node = &self.nodes[index];
        let has_damage = self.nodes.iter().any(|node| node.knows_damage);
        match why {
            Wait::OnlyCopy => node.disks[node.serving] == Disk::Offline,
            Wait::NoLeader => self.nodes.iter().any(|node| !node.works()),
            Wait::NoRoom => !node.disks.contains(&Disk::Online),
            Wait::NotInSync(_) => self.leader.is_none() || has_damage,
            Wait::Repair(_) => has_damage,
            _ => false,
        }
    }
}

/// One or two replicas with two records. The last state has a refilled replica, whose former disk is offline.
fn first_states() -> Vec<World> {
    let log = Log([Cell::Intact(0), Cell::Intact(0), Cell::Absent]);
    let node = Node { logs: [Some(log), None], is_in_sync: true, ..Node::default() };
    let acknowledged = vec![(0, 0), (1, 0)];
    let two = World { nodes: [node; 2], replicas: 2, leader: Some(0), acknowledged, ..World::default() };
    let refilled = Node { logs: [Some(log); 2], disks: [Disk::Online, Disk::Offline], ..node };
    vec![
        World { nodes: [node, Node::default()], replicas: 1, ..two.clone() },
        World { nodes: [node, refilled], ..two.clone() },
        two,
    ]
}

/// The shortest sequence for each violation, with the number of its first state.
fn enumerate(depth: usize, decide: Decide) -> BTreeMap<Violation, (usize, Vec<Event>)> {
    let (events, mut seen, mut found) = (events(), BTreeSet::new(), BTreeMap::new());
    let mut level = Vec::from_iter(first_states().into_iter().zip((0..).map(|first| (first, Vec::new()))));
    for done in 0..=depth {
        let mut next_level = Vec::new();
        while let Some((world, path)) = level.pop() {
            if !seen.insert(world.clone()) {
                continue;
            }
            match world.after_steps(decide) {
                Ok(all) => level.extend(all.into_iter().map(|next| (next, path.clone()))),
                Err(violation) => drop(found.entry(violation).or_insert_with(|| path.clone())),
            }
            for event in events.iter().filter(|_| done < depth) {
                let mut next = world.clone();
                let Some(outcome) = next.happen(*event, decide) else { continue };
                let path = (path.0, [&path.1[..], &[*event]].concat());
                match outcome {
                    Ok(()) => next_level.push((next, path)),
                    Err(violation) => drop(found.entry(violation).or_insert(path)),
                }
            }
        }
        level = next_level;
    }
    println!("{} states; violations: {found:?}", seen.len());
    found
}

/// The decisions of release 0.4.0: a refill begins with any log that is left, and a log is deleted unless damage is known.
fn as_in_release_0_4(facts: &Facts, tried: &Tried) -> Step {
    let replica = &facts.replica;
    let spare = facts.copies.iter().find(|copy| copy.kind == Kind::Spare);
    let trusted = |copy: &Copy| Covered::by_comparison(copy, replica.leader_epoch);
    match (next_step(&Facts { order: None, ..facts.clone() }, tried), spare) {
        (step @ (Step::Leave(_) | Step::Unlist(_) | Step::Copy(_) | Step::Serve), _) | (step, None) => step,
        (_, Some(copy))
            if facts.lost.is_some_and(|it| it.is_given_up && replica.is_only_copy)
                || facts.lost.is_some() && matches!(replica.leader, Leader::Other(_)) =>
        {
            Step::Refill(Vec::from_iter(copy.place.disk()))
        }
        (step @ Step::Wait(_), _) => step,
        (_, Some(_)) if facts.lost.is_some() => Step::Wait(Wait::NoLeader),
        (_, Some(copy)) if !copy.is_listed && (replica.is_only_copy || replica.lossy_epoch.is_some()) => {
            Step::SetAside(copy.place.clone())
        }
        (_, Some(copy)) => Step::Delete(trusted(copy)),
    }
}

#[test]
fn no_sequence_of_four_events_loses_a_copy() {
    assert!(enumerate(4, next_step).is_empty());
}

#[test]
#[ignore = "takes minutes"]
fn no_sequence_of_six_events_loses_a_copy() {
    assert!(enumerate(6, next_step).is_empty());
}

#[test]
fn the_enumeration_finds_the_losses_of_release_0_4() {
    let found = enumerate(4, as_in_release_0_4);
    for violation in [Violation::Destroyed, Violation::LostMore, Violation::KeyReturned] {
        assert!(found.contains_key(&violation), "{violation:?}");
    }
}
