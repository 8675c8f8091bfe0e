//! Drains and added replicas in random clusters, while brokers fail and the controller changes, and in a large cluster.

use super::super::ConfigResource;
use super::super::moves::REPLICAS;
use super::super::snapshot::config_record;
use super::moves::set;
use super::*;
use crate::rng::{Rng, Seed};
use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

fn create(cluster: &Cluster, number: u8, partitions: i32, replication_factor: i16, min: u64) -> Decision<()> {
    let configs = vec![("min.insync.replicas".into(), Some(min.to_string()))];
    let topic = NewTopic { partitions, replication_factor, configs, ..NewTopic::with_defaults(format!("t{number}")) };
    Decision::new(create_topics(&cluster.image, &[topic], || TopicId([number; 16])).records, ())
}

/// The replicas that each broker receives, and the partitions that each sends.
fn copies(image: &Image) -> [BTreeMap<NodeId, usize>; 2] {
    let [mut incoming, mut outgoing] = [BTreeMap::new(), BTreeMap::new()];
    for partition in image.topics().flat_map(|topic| &topic.partitions) {
        let copying = partition.adding.iter().filter(|node| image.is_active(**node) && !partition.isr.contains(node));
        let Some(leader) = partition.leader.filter(|_| copying.clone().count() > 0) else { continue };
        *outgoing.entry(leader).or_default() += 1;
        copying.for_each(|node| *incoming.entry(*node).or_default() += 1);
    }
    [incoming, outgoing]
}

/// Plans a round and checks it. `begun`: all replicas that were ever added.
fn plan_and_check(cluster: &mut Cluster, begun: &mut BTreeSet<(LogId, NodeId)>) {
    let before = cluster.image.clone();
    // A new controller knows only the records.
    let mut restored = Image::empty(ClusterDefaults::default());
    restored.apply_entry(Offset(0), LeaderEpoch(1), &before.to_records(), &mut Delta::default()).expect("a snapshot");
    assert_eq!(plan_moves(&restored.at(before.position()), &[]), plan_moves(&before, &[]));
    if cluster.plan().leaders > 0 {
        return;
    }
    for (side, max) in [MOVES_IN_MAX, MOVES_OUT_MAX].into_iter().enumerate() {
        // Changes of leaders, and brokers that return, can exceed a limit. The planner must not.
        let had = &copies(&before)[side];
        for (node, count) in &copies(&cluster.image)[side] {
            assert!(*count <= max.max(had.get(node).copied().unwrap_or(0)), "{count} copies at node {node}");
        }
    }
    for log in cluster.logs() {
        let (was, is) = (before.partition(log.topic, log.partition).expect("there"), cluster.state(log));
        for node in is.replicas.iter().filter(|node| !was.replicas.contains(node)) {
            assert!(!before.is_drained(*node), "{log} moves to drained node {node}");
            assert!(begun.insert((log, *node)), "{log} is copied to node {node} twice");
        }
        assert!(
            was.staying().all(|node| is.staying().any(|it| it == node) || before.is_drained(node)),
            "{log}: {is:?}"
        );
    }
}

fn run(seed: u64) {
    let (_seed, mut rng) = (Seed(seed), Rng(seed));
    let mut cluster = Cluster::of(&[]);
    let (count, racks) = (4 + rng.below(4) as i32, 1 + rng.below(3) as i32);
    let start = |id: i32| Start { rack: Some((id % racks).to_string()), ..CLEAN };
    (1..=count).for_each(|id| cluster.up(id, start(id)));
    let mut wanted = BTreeMap::new();
    for number in 1..=3 {
        let factor = 1 + rng.below(3) as usize;
        let created = create(&cluster, number, 1 + rng.below(12) as i32, factor as i16, 1 + rng.below(3));
        cluster.carry_out(created);
        wanted.insert(format!("t{number}"), factor);
    }
    let (logs, mut begun) = (cluster.logs(), BTreeSet::new());
    for _ in 0..60 {
        let node = 1 + rng.below(count as u64) as i32;
        match rng.below(12) {
            0 => drop(cluster.drain(node)),
            1 => {
                let (topic, factor) = (format!("t{}", 1 + rng.below(3)), 1 + rng.below(4) as usize);
                if factor > wanted[&topic] && cluster.alter(&topic, REPLICAS, set(factor)).is_ok() {
                    wanted.insert(topic, factor);
                }
            }
            2 => cluster.fence(&[node]),
            3 | 4 if !cluster.image.is_active(NodeId(node)) => cluster.up(node, start(node)),
            5..=8 => drop(cluster.catch_up(logs[rng.below(logs.len() as u64) as usize])),
            _ => plan_and_check(&mut cluster, &mut begun),
        }
    }
    // Drained nodes that are down stay down, unless a partition has no leader without them.
    for id in 1..=count {
        let is_needed = logs.iter().any(|log| cluster.state(*log).leader.is_none());
        if !cluster.image.is_active(NodeId(id)) && (is_needed || !cluster.image.is_drained(NodeId(id))) {
            cluster.up(id, start(id));
        }
    }
    // Each round finishes a move or hands over leaders.
    for _ in 0..logs.len() + 2 {
        plan_and_check(&mut cluster, &mut begun);
        if logs.iter().filter(|log| cluster.catch_up(**log)).count() == 0
            && plan_moves(&cluster.image, &[]).records.is_empty()
        {
            break;
        }
    }
    for topic in cluster.image.topics() {
        assert_eq!(topic.config.replicas, None, "{}", topic.name);
        for partition in &topic.partitions {
            assert_eq!([partition.replicas.len(), partition.isr.len()], [wanted[&*topic.name]; 2], "{partition:?}");
            assert!(!partition.replicas.iter().any(|node| cluster.image.is_drained(*node)), "{partition:?}");
            assert_eq!(partition.unclean_epoch, None);
        }
    }
    assert_eq!(blockers(&cluster.image, &BTreeSet::new()), [""; 0]);
}

#[test]
fn random_drains_and_added_replicas_end_and_copy_each_replica_once() {
    (0..100).for_each(run);
}

#[test]
fn rounds_with_200_nodes_and_100_000_partitions_are_cheap() {
    let mut cluster = Cluster::of(&(1..200).collect::<Vec<_>>());
    // The checks of `carry_out` would take most of the time.
    let apply = |cluster: &mut Cluster, records: &[Record]| {
        let index = cluster.image.position().next;
        cluster.image.apply_entry(index, LeaderEpoch(1), records, &mut Delta::default()).expect("valid");
    };
    for number in 1..=10 {
        let created = create(&cluster, number, 10_000, 1, 1);
        apply(&mut cluster, &created.records);
        apply(&mut cluster, &[config_record(&ConfigResource::Topic(format!("t{number}")), REPLICAS, Some("2".into()))]);
    }
    let round = |cluster: &Cluster| {
        // Processor time, which other work on the machine does not lengthen.
        let used = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("it is positive");
        let before = used();
        let moves = plan_moves(&cluster.image, &[]).reply.moves;
        let took = used() - before;
        eprintln!("a round took {took:?}");
        // It takes a tenth of a second, and would take much longer if each partition considered all brokers.
        assert!(took < Duration::from_secs(5), "{took:?}");
        moves
    };
    assert_eq!(round(&cluster), MOVES_MAX);
    // All new replicas belong into the rack of this node, so nearly all partitions find their target busy.
    let registration = cluster.registration(200, Start { rack: Some("other".into()), ..CLEAN });
    apply(&mut cluster, &register_broker(&registration).records);
    assert_eq!(round(&cluster), MOVES_IN_MAX);
}
