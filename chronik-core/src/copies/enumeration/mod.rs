//! Tries all sequences of a few events on a [`World`]. Any steps may come between two events, and equal states are merged.

mod earlier;
mod events;
mod world;

use super::choice::{Facts, Step, Tried, Wait, next_step};
use events::Event;
use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use world::{Cell, Disk, Log, Node, World, disk_of};

#[derive(Clone, Copy)]
struct Decisions {
    step: fn(&World, &Facts, &Tried) -> Step,
    /// A former log that a start finds instead of the serving one counts as promoted.
    promotes_found_log: bool,
}

const PRESENT: Decisions = Decisions { step: |_, facts, tried| next_step(facts, tried), promotes_found_log: true };

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Violation {
    /// A step has destroyed the last intact copy of an acknowledged record.
    Destroyed,
    /// After an accepted loss, another log continues than the one that was named.
    LostMore,
    /// A deleted key has returned without an accepted loss.
    KeyReturned,
    /// The steps do not end with one log, or with a wait that has a remedy.
    Stuck,
}

impl World {
    /// Carries out one step of a node. A redundancy check is followed at once by the step that uses it.
    fn step(&mut self, index: usize, mut facts: Facts, decide: Decisions) -> Result<Step, Violation> {
        let mut step = (decide.step)(self, &facts, &Tried::default());
        if let Step::Verify(test) = step {
            let result = self.test(index, &facts, &test);
            facts.has_damage = self.nodes[index].knows_damage;
            step = (decide.step)(self, &facts, &Tried { tests: vec![(test, result)], ..Tried::default() });
        }
        let before = self.clone();
        let node = &mut self.nodes[index];
        let other = 1 - node.serving;
        match &step {
            Step::Serve | Step::Wait(_) | Step::Verify(_) => return Ok(step),
            Step::Leave(_) => self.count_as_lost(index, false),
            Step::Offer(_) => self.count_as_lost(index, true),
            Step::Confirm => node.promoted_from = None,
            Step::Unlist(_) => node.lists_other = false,
            Step::Refill(disks) => self.relocate(index, disks[0] as usize),
            Step::Promote(disk, _) => {
                let from = node.promoted_from.unwrap_or((node.serving, node.is_given_up));
                let was_given_up = node.is_given_up;
                self.relocate(index, *disk as usize);
                self.nodes[index].promoted_from = (self.replicas > 1).then_some(from);
                self.was_warned |= was_given_up;
            }
            Step::Demote => {
                (node.serving, node.is_given_up) = node.promoted_from.take().expect("it is promoted");
            }
            Step::Delete(redundant) => {
                node.logs[disk_of(redundant.location())] = None;
                node.lists_other &= disk_of(redundant.location()) != other;
            }
            Step::Truncate(redundant) => {
                node.logs[other].iter_mut().for_each(|log| log.truncate(redundant.from().0 as usize))
            }
            Step::SetAside(location) => {
                let log = node.logs[disk_of(location)].take().expect("it exists");
                node.lists_other &= disk_of(location) != other;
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
    fn after_steps(&self, decide: Decisions) -> Result<Vec<Self>, Violation> {
        let has_deleted =
            |node: &Node| node.is_in_sync && node.log().map(|it| it.0[0]) == self.deleted.map(Cell::Intact);
        if !self.was_warned && self.deleted.is_some() && self.nodes.iter().any(has_deleted) {
            return Err(Violation::KeyReturned);
        }
        let (mut all, mut is_stuck) = (vec![self.clone(), self.clone()], false);
        all[0].elect();
        if let Some(leader) = all[0].leader
            && let Some(promised) = all[0].promised.take()
            && all[0].nodes[leader].log().map(|log| log.rank()) != Some(promised.rank())
        {
            return Err(Violation::LostMore);
        }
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
            Wait::OnlyCopy => matches!(node.disks[node.serving], Disk::Offline | Disk::Refused),
            Wait::NoLeader => self.nodes.iter().any(|node| !node.works() && !node.is_given_up || node.lacks_disk()),
            Wait::NoSpace => node.lacks_disk(),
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

/// The number of a first state, and the events since.
type Path = (usize, Vec<Event>);

/// The states that steps reach from this one, and that are new. `seen` has only hashes, because six events reach millions.
fn new_states(world: World, decide: Decisions, seen: &mut BTreeSet<u64>) -> Result<Vec<World>, Violation> {
    let mut new = Vec::new();
    let mut due = vec![world];
    while let Some(world) = due.pop() {
        if seen.insert(BuildHasherDefault::<DefaultHasher>::new().hash_one(&world)) {
            due.extend(world.after_steps(decide)?);
            new.push(world);
        }
    }
    Ok(new)
}

/// Returns the number of states, or a violation with the shortest sequence.
fn enumerate(depth: usize, decide: Decisions) -> Result<usize, String> {
    let events = events::all();
    let described = |violation: Violation, (first, events): &Path| format!("{violation:?}: {first} {events:?}");
    let mut seen = BTreeSet::new();
    let mut level = Vec::new();
    for (first, world) in first_states().into_iter().enumerate() {
        let path = (first, Vec::new());
        let states = new_states(world, decide, &mut seen).map_err(|violation| described(violation, &path))?;
        level.push((states, path));
    }
    for done in 1..=depth {
        for (states, (first, earlier)) in std::mem::take(&mut level) {
            for (world, event) in states.iter().flat_map(|world| events.iter().map(move |event| (world, *event))) {
                let mut next = World { promised: None, ..world.clone() };
                let Some(outcome) = next.happen(event, decide) else { continue };
                let path = (first, [&earlier[..], &[event]].concat());
                let states = outcome.and_then(|()| new_states(next, decide, &mut seen));
                let states = states.map_err(|violation| described(violation, &path))?;
                if done < depth && !states.is_empty() {
                    level.push((states, path));
                }
            }
        }
    }
    Ok(seen.len())
}

#[test]
fn no_sequence_of_four_events_loses_a_copy() {
    let states = enumerate(4, PRESENT).expect("no violation");
    assert!(states > 100_000, "{states}");
}

#[test]
#[ignore = "takes minutes"]
fn no_sequence_of_six_events_loses_a_copy() {
    println!("{} states", enumerate(6, PRESENT).expect("no violation"));
}
