//! Kafka's assignor `sticky`: the members' numbers of active tasks differ by at most one, and tasks stay where their state is.
//! The numbers of active tasks with state also differ by at most one.
//!
//! An active task goes, in this order of preference, to its previous member, to a member that has it as a standby task, to a
//! member whose process has its state, or to the member with the fewest tasks. Among those, the process with the fewest tasks
//! per thread gets it. Standby tasks go to other processes than the active one, in the same order of preference.

use super::TaskOffsets;
use super::records::{Role, Tasks};
use crate::group::roster::records::Partitions;
use std::cmp::Ordering;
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

/// A subtopology and a partition.
type Task<'a> = (&'a str, i32);

/// How near a member is to the state of a task; the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Nearness {
    Active,
    Standby,
    SameProcess,
}

struct Assignment<'a> {
    members: &'a [Candidate<'a>],
    /// For each task, the members that are near its state.
    near: BTreeMap<Task<'a>, BTreeMap<usize, Nearness>>,
    assigned: Vec<Partitions<Tasks>>,
    /// The tasks of each member.
    counts: Vec<usize>,
    /// The tasks and the threads of each process.
    loads: BTreeMap<&'a str, (usize, usize)>,
    /// The processes that have each task.
    processes: BTreeSet<(Task<'a>, &'a str)>,
}

/// Returns the tasks of the members, in their order.
pub fn assign(members: &[Candidate<'_>], work: &[Work<'_>], standbys: usize) -> Vec<Partitions<Tasks>> {
    let tasks = |has_state| {
        let of = work.iter().filter(move |one| one.has_state == has_state);
        of.flat_map(|one| (0..one.tasks).map(|partition| (one.subtopology, partition)))
    };
    let mut assignment = Assignment::new(members);
    // Separately, or the first members would keep all tasks with state, and new ones would get only the others.
    assignment.place(tasks(true).collect(), Role::Active);
    assignment.place(tasks(false).collect(), Role::Active);
    let copies = standbys.min(assignment.loads.len().saturating_sub(1));
    assignment.place(tasks(true).flat_map(|task| std::iter::repeat_n(task, copies)).collect(), Role::Standby);
    assignment.assigned
}

impl<'a> Assignment<'a> {
    fn new(members: &'a [Candidate<'a>]) -> Self {
        let mut threads: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        members.iter().enumerate().for_each(|(at, member)| threads.entry(member.process_id).or_default().push(at));
        let mut near: BTreeMap<Task<'a>, BTreeMap<usize, Nearness>> = BTreeMap::new();
        for (at, member) in members.iter().enumerate() {
            let previous = member.previous.into_iter().flatten().flat_map(|(tasks, partitions)| {
                let nearness = if tasks.role == Role::Active { Nearness::Active } else { Nearness::Standby };
                partitions.iter().map(move |partition| ((tasks.subtopology.as_str(), *partition), nearness))
            });
            let reported = member.states.into_iter().flat_map(|states| states.keys());
            let reported =
                reported.map(|(subtopology, partition)| ((subtopology.as_str(), *partition), Nearness::SameProcess));
            for (task, nearness) in previous.chain(reported) {
                let near = near.entry(task).or_default();
                for thread in &threads[member.process_id] {
                    let known = near.entry(*thread).or_insert(Nearness::SameProcess);
                    if *thread == at {
                        *known = nearness.min(*known);
                    }
                }
            }
        }
        let (assigned, counts) = (vec![Partitions::new(); members.len()], vec![0; members.len()]);
        let loads = threads.iter().map(|(process, threads)| (*process, (0, threads.len()))).collect();
        Self { members, near, assigned, counts, loads, processes: BTreeSet::new() }
    }

    /// Orders members by their tasks, then by the tasks per thread of their process.
    fn compare_loads(&self, one: usize, other: usize) -> Ordering {
        self.counts[one].cmp(&self.counts[other]).then_with(|| {
            let [(tasks, threads), (other_tasks, other_threads)] =
                [one, other].map(|at| self.loads[self.members[at].process_id]);
            (tasks * other_threads).cmp(&(other_tasks * threads))
        })
    }

    fn may_have(&self, at: usize, task: Task<'a>) -> bool {
        !self.processes.contains(&(task, self.members[at].process_id))
    }

    fn give(&mut self, at: usize, task: Task<'a>, role: Role) {
        self.assigned[at].entry(Tasks { role, subtopology: task.0.to_owned() }).or_default().insert(task.1);
        self.counts[at] += 1;
        self.loads.entry(self.members[at].process_id).or_default().0 += 1;
        self.processes.insert((task, self.members[at].process_id));
    }

    fn place(&mut self, mut tasks: Vec<Task<'a>>, role: Role) {
        let total = self.counts.iter().sum::<usize>() + tasks.len();
        let Some(quota) = total.checked_div(self.members.len()) else { return };
        // This many more members can have one task more than the quota.
        let above = self.counts.iter().filter(|count| **count > quota).count();
        let mut extra = (total % self.members.len()).saturating_sub(above);
        for nearness in [Nearness::Active, Nearness::Standby, Nearness::SameProcess] {
            tasks.retain(|task| {
                let near = self.near.get(task).into_iter().flatten().filter(|(_, is)| **is == nearness);
                let has_room =
                    |at: &usize| self.counts[*at] < quota + usize::from(extra > 0) && self.may_have(*at, *task);
                let Some(at) = near.map(|(at, _)| *at).filter(has_room).min_by_key(|at| self.counts[*at]) else {
                    return true;
                };
                extra -= usize::from(self.counts[at] == quota);
                self.give(at, *task, role);
                false
            });
        }
        for task in tasks {
            let able = (0..self.members.len()).filter(|at| self.may_have(*at, task));
            if let Some(at) = able.min_by(|one, other| self.compare_loads(*one, *other)) {
                self.give(at, task, role);
            }
        }
    }
}
