//! Random clients, lost responses, growing topics, refused writes, and coordinators that stop.
//!
//! Checks that no partition has two owners at any time, that the state always matches the log, and that all partitions are
//! assigned in the end. A failed run prints its seed; `run(seed)` repeats it.

use super::*;
use crate::rng::{Rng, Seed};

const STEPS: usize = 300;
const SEEDS: u64 = 60;

fn members_of(world: &World) -> BTreeSet<String> {
    let group = world.sim.coordinator.group(GROUP);
    group.map(|group| group.consumers.members().keys().cloned().collect()).unwrap_or_default()
}

fn step(world: &mut World, clients: &mut Vec<Client>, rng: &mut Rng, joined: &mut usize) {
    let at = rng.below(clients.len().max(1) as u64) as usize;
    match rng.below(40) {
        0..=2 if clients.len() < 6 => {
            *joined += 1;
            let topics: &[&str] = if rng.once_in(3) { &["alpha"] } else { &["alpha", "beta"] };
            let mut client = Client::new(&format!("m{joined}"), topics);
            client.regex = rng.once_in(4).then(|| "g.*".to_owned());
            clients.push(client);
        }
        3 if !clients.is_empty() => {
            // A client that has not joined cannot leave.
            let client = clients.remove(at);
            if client.epoch > 0 {
                let _ = world.beat(Heartbeat { epoch: LEAVE, ..client.request() });
            }
        }
        // A killed client.
        4 if !clients.is_empty() => drop(clients.remove(at)),
        5 => world.restart(),
        6 => {
            let partitions = 1 + rng.below(8) as i32;
            let name = ["alpha", "beta", "gamma"][rng.below(3) as usize];
            world.image = grow(&world.image, &[(name, partitions)]);
        }
        7 => world.sim.refuses = rng.once_in(2).then(|| Rng(rng.below(u64::MAX))),
        // The response is lost, so the client reports everything next time.
        8..=11 if !clients.is_empty() => {
            let _ = world.beat(clients[at].request());
            clients[at].must_repeat = true;
        }
        // The client has not adopted its assignment yet.
        12..=15 if !clients.is_empty() => {
            let answer = world.beat(clients[at].request());
            clients[at].receive(answer);
        }
        16..=20 => world.sim.pass(rng.below(4_000)),
        _ if !clients.is_empty() => clients[at].turn(world),
        _ => {}
    }
    if rng.once_in(4) {
        world.sim.finish_trim(!rng.once_in(4));
    }
}

fn run(seed: u64) {
    let _seed = Seed(seed);
    let mut rng = Rng(seed);
    let mut world = World::new(&[("alpha", 3), ("beta", 5)]);
    let (mut clients, mut joined) = (Vec::new(), 0);
    for _ in 0..STEPS {
        step(&mut world, &mut clients, &mut rng, &mut joined);
        // A client that was removed learns it with its next heartbeat. Until then, its commits are refused.
        let members = members_of(&world);
        let present: Vec<Client> = clients.iter().filter(|client| members.contains(&client.id)).cloned().collect();
        let known: Vec<Client> = present.into_iter().filter(|client| client.epoch > 0).collect();
        owned(&known);
    }
    world.sim.refuses = None;
    clients.push(Client::new("last", &["alpha", "beta"]));
    for _ in 0..12 {
        world.sim.pass(4_000);
        world.settle(&mut clients);
    }
    let is_wanted = |id: TopicId| {
        let name = |topic: &str| clients.iter().any(|client| client.topics.contains(topic));
        let regex = clients.iter().any(|client| client.regex.is_some());
        id == topic("alpha") || id == topic("beta") && name("beta") || id == topic("gamma") && regex
    };
    let wanted = world.image.topics().filter(|topic| is_wanted(topic.id)).map(|topic| topic.partitions.len());
    assert_eq!((owned(&clients).len(), world.state()), (wanted.sum(), "Stable"));
}

#[test]
fn no_partition_has_two_owners_and_all_are_assigned() {
    (0..SEEDS).for_each(run);
}
