//! Rebalances that level the numbers of replicas.

use super::super::ConfigResource;
use super::super::rebalancing::{DONE, Mode};
use super::super::snapshot::config_record;
use super::balance_fixture::*;
use super::*;
use crate::metadata::controller::balance::*;
use crate::rng::Rng;

impl World {
    /// Executes what an operator would be shown, and ends the rest of its partitions.
    fn rebalance(&mut self) -> Proposal {
        let proposal = propose_on_request(&self.cluster.image, &self.loads());
        self.cluster.carry_out(start_plan(&self.cluster.image, &proposal.plan()));
        self.cluster.settle();
        let done = config_record(&ConfigResource::AllBrokers, &format!("{DONE}{:020}", 0), None);
        self.cluster.carry_out(Decision::new(vec![done], ()));
        proposal
    }

    /// For each node, the partitions of a topic in which it has one of the first `places` replicas.
    fn counts(&self, topic: &str, replicas_max: usize) -> Vec<usize> {
        let partitions = &self.cluster.image.topic(topic).expect("a topic").partitions;
        let has =
            |node| partitions.iter().filter(|it| it.replicas.iter().take(replicas_max).any(|it| it == node)).count();
        self.cluster.image.brokers().keys().map(has).collect()
    }

    fn add_on_three(&mut self, partitions: usize, bytes: u64) {
        let replicas = |number: usize| (0..3).map(|index| ((number + index) % 3) as i32 + 1).collect();
        self.add(&(0..partitions).map(|number| (replicas(number), bytes, 0)).collect::<Vec<_>>());
    }
}

#[test]
fn a_new_node_gets_its_share_of_each_topic_and_of_the_leaders() {
    for percent in [10, 90] {
        let mut world = World::of(Cluster::of(&[1, 2, 3, 4]));
        world.add_on_three(60, 1_000);
        world.add_on_three(12, 0);
        world.foreign.extend(nodes(&[1, 2, 3, 4]).into_iter().map(|node| (node, percent * POINT)));
        world.run(Mode::Auto, 20);
        assert_eq!(world.changed, BTreeSet::new(), "only on request");
        let proposal = propose_on_request(&world.cluster.image, &world.loads());
        world.cluster.carry_out(start_plan(&world.cluster.image, &proposal.plan()));
        assert_eq!(world.look(Mode::Off), None, "so few bytes may go to a full disk");
        world.cluster.settle();
        assert!(proposal.steps.len() == 54 && proposal.steps.iter().all(|it| it.reason == Reason::Counts));
        assert_eq!([world.counts("t0", 3), world.counts("t1", 3)], [[45; 4], [9; 4]]);
        assert_eq!([world.counts("t0", 1), world.counts("t1", 1)], [[15; 4], [3; 4]]);
    }
}

#[test]
fn counts_yield_to_racks_and_disks() {
    let mut world = World::of(Cluster::in_racks(&["a", "b", "c", "a"]));
    world.add_on_three(60, 1_000);
    assert!(world.rebalance().advice[0].contains("stay 30 apart"));
    assert_eq!(world.counts("t0", 3), [30, 60, 60, 30]);

    for (foreign, counts) in [(19, [18, 2]), (74, [20, 0])] {
        let mut world = World::of(Cluster::of(&[1, 2]));
        world.add(&vec![(vec![1], POINT, 0); 20]);
        world.foreign.insert(NodeId(2), foreign * POINT);
        world.rebalance();
        assert_eq!(world.counts("t0", 1), counts, "{:?}", world.percents());
    }
}

#[test]
fn repeated_rebalances_come_to_an_end() {
    for seed in 0..100 {
        let (mut rng, racks) = (Rng(seed), ["a", "b", "a", "b", "c"]);
        let mut world =
            World::of(if seed % 2 == 0 { Cluster::of(&[1, 2, 3, 4, 5]) } else { Cluster::in_racks(&racks) });
        for _ in 0..3 {
            let (largest, replicas) = ([1_000, POINT / 100, 2 * POINT][rng.index(3)], 1 + rng.index(3));
            let mut partition = |_| {
                let first = rng.index(4);
                ((0..replicas).map(|index| ((first + index) % 4) as i32 + 1).collect(), rng.below(largest), 0)
            };
            world.add(&(0..15).map(&mut partition).collect::<Vec<_>>());
        }
        world.foreign.extend((1..=5).map(|node| (NodeId(node), rng.below(1 + seed % 3 * 10 * POINT))));
        // A plan moves one replica of each partition, so several may be needed. Steps that reverse each other would never end.
        let steps = std::iter::repeat_with(|| world.rebalance().steps.len()).take_while(|steps| *steps > 0);
        let plans: Vec<usize> = steps.take(20).collect();
        println!("seed {seed}: {plans:?}");
        assert!((1..20).contains(&plans.len()), "seed {seed}: {plans:?}");
    }
}
