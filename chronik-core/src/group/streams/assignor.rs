//! Kafka's assignor `sticky`: tasks stay where their state is, as far as the balance allows. The members' numbers of active tasks
//! differ by at most one: in total, among the tasks with state, and in each subtopology, because subtopologies differ in cost.
//!
//! Each member gets the same number of a subtopology's tasks. The remainder are *extra* tasks, of which a member gets at most one.
//! They are spread over the processes in proportion to their threads, unless all can stay with their members.
//!
//! An active task goes, in this order of preference, to its previous member, to a member that has it as a standby task, to a
//! member whose process has its state, or to the member with the fewest tasks. Standby tasks go to other processes than the active
//! one, in the same order of preference.

use super::TaskOffsets;
use super::records::{Role, Tasks};
use crate::group::group_members::records::Partitions;
use std::collections::{BTreeMap, BTreeSet};

/// The name that tools show.
pub const NAME: &str = "sticky";

/// A member.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    pub process_id: &'a str,
    pub previous: Option<&'a Partitions<Tasks>>,
    /// The tasks whose state the member has reported.
    pub states: Option<&'a TaskOffsets>,
}

/// A subtopology.
#[derive(Clone, Copy, Debug)]
pub struct Work<'a> {
    pub subtopology: &'a str,
    pub tasks: i32,
    pub has_state: bool,
}

/// How near a member is to the state of a task; the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Nearness {
    Active,
    Standby,
    SameProcess,
}

const BY_PREFERENCE: [Nearness; 3] = [Nearness::Active, Nearness::Standby, Nearness::SameProcess];

/// For one subtopology: a nearness, a partition, and the member that is so near to it. With [`Nearness::SameProcess`], the last
/// number is that of a process.
type Claims = BTreeSet<(Nearness, usize, usize)>;

/// Members and processes are numbered.
struct Processes {
    of_member: Vec<usize>,
    threads: Vec<Vec<usize>>,
}

impl Processes {
    fn new(members: &[Candidate<'_>]) -> Self {
        let (mut numbers, mut all) = (BTreeMap::new(), Self { of_member: Vec::new(), threads: Vec::new() });
        for (at, member) in members.iter().enumerate() {
            let process = *numbers.entry(member.process_id).or_insert(all.threads.len());
            all.threads.resize_with(numbers.len(), Vec::new);
            all.threads[process].push(at);
            all.of_member.push(process);
        }
        all
    }

    /// Partitions, and the members that have this nearness to them.
    fn near<'a>(&'a self, claims: &'a Claims, nearness: Nearness) -> impl Iterator<Item = (usize, &'a [usize])> {
        claims.range((nearness, 0, 0)..(nearness, usize::MAX, 0)).map(move |(_, partition, who)| match nearness {
            Nearness::SameProcess => (*partition, self.threads[*who].as_slice()),
            Nearness::Active | Nearness::Standby => (*partition, std::slice::from_ref(who)),
        })
    }
}

/// Returns the tasks of the members, in their order.
pub fn assign(members: &[Candidate<'_>], work: &[Work<'_>], standbys: usize) -> Vec<Partitions<Tasks>> {
    let mut assigned = vec![Partitions::<Tasks>::new(); members.len()];
    if members.is_empty() {
        return assigned;
    }
    let processes = Processes::new(members);
    let claims = claims(members, work, &processes);
    let mut give = |member: usize, role, of: usize, partition: usize| {
        let tasks = Tasks { role, subtopology: work[of].subtopology.to_owned() };
        assigned[member].entry(tasks).or_default().insert(partition as i32);
    };
    let spreads = |has_state: bool| {
        let of = (0..work.len()).filter(|of| work[*of].has_state == has_state);
        of.map(|of| Spread::new(of, work[of].tasks, &claims[of], members.len())).collect::<Vec<_>>()
    };
    // Separately, or the first members could get all extra tasks with state.
    let mut loads = vec![0; members.len()];
    let [with_state, without_state] = [true, false].map(|has_state| place(spreads(has_state), &processes, &mut loads));
    loads.fill(0);
    for spread in with_state.iter().chain(&without_state) {
        for (partition, member) in spread.owners.iter().enumerate().filter_map(|(at, owner)| Some((at, (*owner)?))) {
            give(member, Role::Active, spread.of, partition);
            loads[member] += 1;
        }
    }
    let copies = standbys.min(processes.threads.len() - 1);
    for (member, of, partition) in place_standbys(&with_state, copies, &processes, loads) {
        give(member, Role::Standby, of, partition);
    }
    assigned
}

fn claims(members: &[Candidate<'_>], work: &[Work<'_>], processes: &Processes) -> Vec<Claims> {
    let numbers: BTreeMap<&str, usize> = work.iter().enumerate().map(|(of, one)| (one.subtopology, of)).collect();
    let mut claims = vec![Claims::new(); work.len()];
    let mut claim = |subtopology: &str, nearness, partition: i32, who| {
        if let Some(of) = numbers.get(subtopology).filter(|of| (0..work[**of].tasks).contains(&partition)) {
            claims[*of].insert((nearness, partition as usize, who));
        }
    };
    for (at, (member, process)) in members.iter().zip(&processes.of_member).enumerate() {
        for (tasks, partitions) in member.previous.into_iter().flatten() {
            let nearness = if tasks.role == Role::Active { Nearness::Active } else { Nearness::Standby };
            for partition in partitions {
                claim(&tasks.subtopology, nearness, *partition, at);
                claim(&tasks.subtopology, Nearness::SameProcess, *partition, *process);
            }
        }
        for (subtopology, partition) in member.states.into_iter().flat_map(TaskOffsets::keys) {
            claim(subtopology, Nearness::SameProcess, *partition, *process);
        }
    }
    claims
}

/// The loads of the members, and how far they may increase.
#[derive(Clone)]
struct Loads {
    of_member: Vec<usize>,
    quota: usize,
    /// This many more members can have one task more than the quota.
    spare: usize,
}

impl Loads {
    fn new(of_member: Vec<usize>, more: usize) -> Self {
        let total = of_member.iter().sum::<usize>() + more;
        let quota = total / of_member.len();
        let above = of_member.iter().filter(|load| **load > quota).count();
        Self { quota, spare: (total % of_member.len()).saturating_sub(above), of_member }
    }

    fn has_room(&self, member: usize) -> bool {
        self.of_member[member] < self.quota + usize::from(self.spare > 0)
    }

    fn add(&mut self, member: usize) {
        self.spare = self.spare.saturating_sub(usize::from(self.of_member[member] == self.quota));
        self.of_member[member] += 1;
    }
}

/// The active tasks of a subtopology.
#[derive(Clone)]
struct Spread<'a> {
    /// The number of the subtopology.
    of: usize,
    claims: &'a Claims,
    /// The member of each partition.
    owners: Vec<Option<usize>>,
    /// The tasks that each member gets, the extra tasks, and how many of those have no member yet.
    each: usize,
    extras: usize,
    free_extras: usize,
    counts: BTreeMap<usize, usize>,
    extras_of_process: BTreeMap<usize, usize>,
}

impl<'a> Spread<'a> {
    fn new(of: usize, tasks: i32, claims: &'a Claims, members: usize) -> Self {
        let tasks = usize::try_from(tasks).unwrap_or(0);
        let (each, extras, owners) = (tasks / members, tasks % members, vec![None; tasks]);
        let (counts, extras_of_process) = (BTreeMap::new(), BTreeMap::new());
        Self { of, claims, owners, each, extras, free_extras: extras, counts, extras_of_process }
    }

    fn count(&self, member: usize) -> usize {
        self.counts.get(&member).copied().unwrap_or(0)
    }

    fn extras_of(&self, process: usize) -> usize {
        self.extras_of_process.get(&process).copied().unwrap_or(0)
    }

    fn give(&mut self, partition: usize, member: usize, processes: &Processes, loads: &mut Loads) {
        if self.count(member) == self.each {
            self.free_extras -= 1;
            *self.extras_of_process.entry(processes.of_member[member]).or_default() += 1;
            loads.add(member);
        }
        *self.counts.entry(member).or_default() += 1;
        self.owners[partition] = Some(member);
    }

    /// Gives tasks to members with this nearness. `limits_processes`: no process gets more than its part of the extra tasks.
    fn follow(&mut self, nearness: Nearness, limits_processes: bool, processes: &Processes, loads: &mut Loads) {
        for (partition, near) in processes.near(self.claims, nearness) {
            if self.owners[partition].is_some() {
                continue;
            }
            let may_have_extra = |member: usize| {
                let process = processes.of_member[member];
                let part = (self.extras * processes.threads[process].len()).div_ceil(processes.of_member.len());
                self.free_extras > 0 && loads.has_room(member) && (!limits_processes || self.extras_of(process) < part)
            };
            let able = near.iter().map(|member| (self.count(*member), loads.of_member[*member], *member));
            let able = able.filter(|(count, _, it)| *count < self.each || *count == self.each && may_have_extra(*it));
            if let Some((.., member)) = able.min() {
                self.give(partition, member, processes, loads);
            }
        }
    }

    /// Gives the remaining tasks to members. An extra task goes to the member with the lowest load; among those, to the process with
    /// the fewest tasks per thread.
    fn fill(&mut self, processes: &Processes, loads: &mut Loads) {
        let free: Vec<usize> = (0..self.owners.len()).filter(|partition| self.owners[*partition].is_none()).collect();
        if free.is_empty() {
            return;
        }
        let lacking = |member| std::iter::repeat_n(member, self.each.saturating_sub(self.count(member)));
        let mut takers: Vec<usize> = (0..processes.of_member.len()).flat_map(lacking).collect();
        let mut able = Vec::new();
        for (process, threads) in processes.threads.iter().enumerate() {
            let (own, total) = (self.extras_of(process), threads.iter().map(|it| loads.of_member[*it]).sum::<usize>());
            let without = threads.iter().filter(|it| self.count(**it) <= self.each);
            let mut without: Vec<_> = without.map(|it| (loads.of_member[*it], *it)).collect();
            without.sort_unstable();
            // A fraction with 20 binary places.
            let per_thread = |tasks: usize| ((tasks as u64) << 20) / threads.len() as u64;
            let key = |(before, (load, it))| (load, per_thread(own + before), per_thread(total + before), it);
            able.extend(without.into_iter().enumerate().map(key));
        }
        able.sort_unstable();
        takers.extend(able.into_iter().take(self.free_extras).map(|(.., member)| member));
        free.into_iter().zip(takers).for_each(|(partition, member)| self.give(partition, member, processes, loads));
    }

    /// A task that can move between two members, and whether it would leave its previous member.
    fn movable(&self, from: usize, to: usize) -> Option<(bool, usize)> {
        if self.count(from) <= self.count(to) {
            return None;
        }
        let own = (0..self.owners.len()).filter(|partition| self.owners[*partition] == Some(from));
        own.map(|partition| (self.claims.contains(&(Nearness::Active, partition, from)), partition)).min()
    }
}

/// Places active tasks. `extras` has the extra tasks of each member. They differ by at most one, before and afterwards.
fn place<'a>(unplaced: Vec<Spread<'a>>, processes: &Processes, extras: &mut Vec<usize>) -> Vec<Spread<'a>> {
    let before = Loads::new(std::mem::take(extras), unplaced.iter().map(|spread| spread.extras).sum());
    let (mut spreads, mut loads) = (unplaced.clone(), before.clone());
    spreads.iter_mut().for_each(|spread| spread.follow(Nearness::Active, false, processes, &mut loads));
    if spreads.iter().any(|spread| spread.free_extras > 0) {
        (spreads, loads) = (unplaced, before);
    }
    for nearness in BY_PREFERENCE {
        spreads.iter_mut().for_each(|spread| spread.follow(nearness, true, processes, &mut loads));
    }
    spreads.iter_mut().for_each(|spread| spread.fill(processes, &mut loads));
    *extras = loads.of_member;
    // The members with capacity may have had an extra task of the last subtopologies already. A member with two tasks
    // more than another has an extra task in some subtopology in which the other has none.
    let mut by_load: BTreeSet<(usize, usize)> = extras.iter().copied().zip(0..).collect();
    while let (Some((fewest, to)), Some((most, from))) = (by_load.pop_first(), by_load.pop_last())
        && most > fewest + 1
    {
        let movable = spreads.iter_mut().filter_map(|spread| Some((spread.movable(from, to)?, spread)));
        let Some(((_, partition), spread)) = movable.min_by_key(|((leaves, _), _)| *leaves) else { break };
        spread.owners[partition] = Some(to);
        spread.counts.extend([(from, spread.each), (to, spread.each + 1)]);
        (extras[from], extras[to]) = (most - 1, fewest + 1);
        by_load.extend([(most - 1, from), (fewest + 1, to)]);
    }
    spreads
}

/// Returns the member, the subtopology and the partition of each standby task. `tasks` has the active tasks of each member.
fn place_standbys(
    spreads: &[Spread<'_>],
    copies: usize,
    processes: &Processes,
    tasks: Vec<usize>,
) -> Vec<(usize, usize, usize)> {
    if copies == 0 {
        return Vec::new();
    }
    let mut loads = Loads::new(tasks, copies * spreads.iter().map(|spread| spread.owners.len()).sum::<usize>());
    // The members of each task, the active one first.
    let mut holders: Vec<Vec<Vec<usize>>> =
        spreads.iter().map(|spread| spread.owners.iter().map(|owner| Vec::from_iter(*owner)).collect()).collect();
    let may_have = |holders: &[usize], member: usize| {
        holders.iter().all(|holder| processes.of_member[*holder] != processes.of_member[member])
    };
    for nearness in BY_PREFERENCE {
        for (spread, holders) in spreads.iter().zip(&mut holders) {
            for (partition, near) in processes.near(spread.claims, nearness) {
                let holders = &mut holders[partition];
                if holders.len() > copies || !may_have(holders, near[0]) {
                    continue;
                }
                let able = near.iter().copied().filter(|member| loads.has_room(*member));
                if let Some(member) = able.min_by_key(|member| loads.of_member[*member]) {
                    loads.add(member);
                    holders.push(member);
                }
            }
        }
    }
    // Among members with the same load, the first threads of all processes come before their second ones.
    let threads = processes.threads.iter().flat_map(|threads| threads.iter().enumerate());
    let mut by_load: BTreeSet<_> = threads.map(|(nth, member)| (loads.of_member[*member], nth, *member)).collect();
    let mut placed = Vec::new();
    for (spread, holders) in spreads.iter().zip(holders) {
        for (partition, mut holders) in holders.into_iter().enumerate() {
            while holders.len() <= copies
                && let Some((load, nth, member)) = by_load.iter().copied().find(|(.., it)| may_have(&holders, *it))
            {
                by_load.remove(&(load, nth, member));
                by_load.insert((load + 1, nth, member));
                holders.push(member);
            }
            placed.extend(holders.into_iter().skip(1).map(|member| (member, spread.of, partition)));
        }
    }
    placed
}
