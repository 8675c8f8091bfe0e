//! Random threads of three processes, lost responses, refused writes, and coordinators that stop.
//!
//! Checks that no task is active twice and no process has a task twice at any time, that the state matches the log, and that
//! all tasks are assigned in the end. A failed run prints its seed; `run(seed)` repeats it.

use super::*;
use crate::rng::{Rng, Seed};

fn step(world: &mut World, clients: &mut Vec<Client>, rng: &mut Rng, nth: usize) {
    let at = rng.below(clients.len().max(1) as u64) as usize;
    match rng.below(40) {
        0..=2 if clients.len() < 6 => {
            clients.push(Client::new(&format!("{}{nth}", ["a", "b", "c"][rng.below(3) as usize])));
        }
        3 => world.restart(),
        4 => world.sim.refuses = rng.once_in(2).then(|| Rng(rng.below(u64::MAX))),
        5..=9 => world.sim.pass(rng.below(4_000)),
        _ if clients.is_empty() => {}
        10 => drop(world.beat(Heartbeat { epoch: LEAVE, ..clients.remove(at).request() })),
        // A killed thread.
        11 => drop(clients.remove(at)),
        // The response is lost.
        12..=15 => {
            let _ = world.beat(clients[at].request());
            clients[at].must_report = true;
        }
        16..=19 => drop(clients[at].beat(world)),
        _ => drop(clients[at].turn(world)),
    }
    if rng.once_in(4) {
        world.sim.finish_trim(!rng.once_in(4));
    }
}

fn run(seed: u64) {
    let (_seed, mut rng) = (Seed(seed), Rng(seed));
    let (mut world, mut clients) = (World::ready(2, 4), Vec::new());
    for nth in 0..300 {
        step(&mut world, &mut clients, &mut rng, nth);
        // A client that was removed learns it with its next heartbeat. Until then, its commits are refused.
        owned(clients.iter().filter(|it| world.group().is_some_and(|group| group.members().contains_key(&it.id))));
    }
    world.sim.refuses = None;
    clients.push(Client::new("a-last"));
    world.run(&mut clients, 50);
    world.settle(&mut clients);
    let processes = BTreeSet::from_iter(clients.iter().map(|client| &client.process)).len();
    assert_eq!(owned(&clients), (8, 4 * (processes - 1)));
}

#[test]
fn no_process_has_a_task_twice_and_all_are_assigned() {
    (0..60).for_each(run);
}
