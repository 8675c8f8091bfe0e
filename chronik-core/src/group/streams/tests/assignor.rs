//! Balance, stickiness and standby tasks.

use super::*;
use crate::group::streams::TaskOffsets;
use crate::group::streams::assignor::{Candidate, Work, assign};
use crate::rng::{Rng, Seed};

/// Members with their processes and tasks.
type Members = Vec<(&'static str, Partitions<Tasks>)>;

fn members(processes: &[&'static str]) -> Members {
    processes.iter().map(|process| (*process, Partitions::new())).collect()
}

fn work(without_state: i32, with_state: i32) -> [Work<'static>; 2] {
    [
        Work { subtopology: "0", tasks: without_state, has_state: false },
        Work { subtopology: "1", tasks: with_state, has_state: true },
    ]
}

fn next(members: &Members, work: &[Work<'_>], standbys: usize) -> Members {
    let candidates = members.iter().map(|(process_id, it)| Candidate { process_id, previous: Some(it), states: None });
    let assigned = assign(&candidates.collect::<Vec<_>>(), work, standbys);
    members.iter().map(|(process, _)| *process).zip(assigned).collect()
}

fn active(members: &Members) -> Vec<BTreeSet<(String, i32)>> {
    members.iter().map(|(_, tasks)| in_role(tasks, Role::Active)).collect()
}

/// The numbers of active tasks of the subtopologies whose ids begin with this.
fn counts(members: &Members, subtopology: &str) -> Vec<usize> {
    active(members).iter().map(|tasks| tasks.iter().filter(|(id, _)| id.starts_with(subtopology)).count()).collect()
}

#[test]
fn a_new_member_gets_its_share_of_the_tasks_with_state() {
    let before = next(&members(&["a"]), &work(4, 4), 0);
    let after = next(&[before, members(&["b"])].concat(), &work(4, 4), 0);
    assert_eq!((counts(&after, "0"), counts(&after, "1")), (vec![2, 2], vec![2, 2]));
}

#[test]
fn a_second_instance_gets_half_of_each_subtopology() {
    for (threads, tasks, has_state) in [(1, 6, false), (1, 6, true), (4, 4, false), (4, 12, true), (3, 2, false)] {
        let work = ["0", "1", "2", "3"].map(|subtopology| Work { subtopology, tasks, has_state });
        let first = next(&members(&vec!["a"; threads]), &work, 0);
        let at_once = next(&[first.clone(), members(&vec!["b"; threads])].concat(), &work, 0);
        let in_turn = (0..threads).fold(first, |all, _| next(&[all, members(&["b"])].concat(), &work, 0));
        for (all, one) in [&at_once, &in_turn].into_iter().flat_map(|all| work.map(|one| (all, one))) {
            let of_first: usize = counts(all, one.subtopology)[..threads].iter().sum();
            assert_eq!(2 * of_first, tasks as usize, "{threads} threads, {one:?}");
        }
    }
}

#[test]
fn few_tasks_are_spread_over_the_processes() {
    let assigned = next(&members(&["a", "a", "a", "b", "b", "b"]), &work(0, 2), 0);
    assert_eq!(counts(&assigned, ""), [1, 0, 0, 1, 0, 0]);
}

#[test]
fn only_the_tasks_of_a_new_member_move() {
    let before = next(&members(&["a", "b", "c"]), &work(12, 12), 0);
    let after = next(&[members(&["d"]), before.clone()].concat(), &work(12, 12), 0);
    assert_eq!(counts(&after, ""), [6; 4]);
    assert!(active(&after)[1..].iter().zip(active(&before)).all(|(now, then)| now.is_subset(&then)));
}

#[test]
fn the_member_with_the_standby_task_takes_over() {
    let before = next(&members(&["a", "b", "c", "d"]), &work(0, 4), 1);
    for gone in 0..before.len() {
        let mut rest = before.clone();
        let orphans = in_role(&rest.remove(gone).1, Role::Active);
        let heir = rest.iter().position(|(_, tasks)| in_role(tasks, Role::Standby).is_superset(&orphans));
        assert!(active(&next(&rest, &work(0, 4), 1))[heir.expect("a standby task")].is_superset(&orphans));
    }
}

#[test]
fn a_task_goes_to_the_process_that_has_reported_its_state() {
    let states = TaskOffsets::from([(("1".into(), 0), 7)]);
    let candidate = |process_id, states| Candidate { process_id, previous: None, states };
    let assigned = assign(&[candidate("a", None), candidate("b", Some(&states))], &work(0, 2), 0);
    assert_eq!(in_role(&assigned[1], Role::Active), [("1".into(), 0)].into());
}

/// A failed run prints its seed.
#[test]
fn random_changes_keep_the_assignment_complete_and_balanced() {
    for seed in 0..300 {
        let (_seed, mut rng) = (Seed(seed), Rng(seed));
        let (mut all, standbys) = (Members::new(), rng.below(3) as usize);
        // The first character of an id says whether the subtopology has state.
        let mut work = ["0a", "0b", "0c", "1a", "1b", "1c", "1d"].map(|id| Work {
            subtopology: id,
            tasks: rng.below(12) as i32,
            has_state: id.starts_with('1'),
        });
        for _ in 0..12 {
            match rng.below(5) {
                0 if all.len() > 1 => drop(all.remove(rng.below(all.len() as u64) as usize)),
                1 if !all.is_empty() => work[rng.below(7) as usize].tasks += 1,
                _ => {
                    let process = ["a", "b", "c", "d"][rng.below(4) as usize];
                    all.insert(rng.below(all.len() as u64 + 1) as usize, (process, Partitions::new()));
                }
            }
            let [without_state, with_state] = [false, true].map(|has_state| {
                work.iter().filter(|it| it.has_state == has_state).map(|it| it.tasks as usize).sum::<usize>()
            });
            all = next(&all, &work, standbys);
            let copies = standbys.min(BTreeSet::from_iter(all.iter().map(|(process, _)| process)).len() - 1);
            let found = count_tasks(all.iter().map(|(process, tasks)| (*process, tasks)));
            assert_eq!(found, (without_state + with_state, with_state * copies));
            for counts in ["", "1"].into_iter().chain(work.map(|it| it.subtopology)).map(|id| counts(&all, id)) {
                assert!(counts.iter().all(|one| counts.iter().all(|other| *one <= other + 1)), "{counts:?}");
            }
            assert_eq!(active(&next(&all, &work, standbys)), active(&all), "nothing moves without a reason");
        }
    }
}
