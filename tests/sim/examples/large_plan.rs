//! Measures how long the balancer plans for 200 nodes and 100,000 partitions with three replicas.
//!
//! `cargo run --release -p chronik-sim --example large_plan`

use chronik_core::ids::{LeaderEpoch, LogId, NodeId, TopicId};
use chronik_core::metadata::controller::balance::{Device, Loads, ON_REQUEST, Proposal, ReplicaLoad, propose};
use chronik_core::metadata::controller::{self, Decision, FirstStart, Lost, NewTopic, Registration, Verdict};
use chronik_core::metadata::{ClusterDefaults, Delta, Image};
use std::time::Instant;

const NODES: u8 = 200;
const TOPICS: u8 = 100;
const PARTITIONS_PER_TOPIC: i32 = 1_000;

fn apply<R>(image: &mut Image, decision: Decision<R>) {
    image.apply_entry(image.position().next, LeaderEpoch(1), &decision.records, &mut Delta::default()).expect("valid");
}

fn cluster(racks: u8) -> Image {
    let mut image = Image::empty(ClusterDefaults::default());
    let first = controller::bootstrap(&image, FirstStart { cluster_id: [1; 16] });
    apply(&mut image, first);
    for id in 1..=NODES {
        let registration = Registration {
            node: NodeId(id.into()),
            incarnation: [id; 16],
            directory_id: [id; 16],
            rack: Some(format!("rack-{}", id % racks)),
            listeners: Vec::new(),
            clean: true,
            lost: Lost::NOTHING,
            replication_address: None,
            features: controller::supported_features(),
            after: None,
        };
        let admitted = controller::admit_broker(&image, &registration).expect("admitted");
        apply(&mut image, admitted);
    }
    let unfence = image.brokers().values().map(|broker| (broker.id, broker.epoch)).collect();
    let unfenced = controller::update_broker_states(&image, &Verdict { unfence, ..Verdict::default() });
    apply(&mut image, unfenced);
    for id in 1..=TOPICS {
        let defaults = NewTopic::with_defaults(format!("topic-{id}"));
        let topic = NewTopic { partitions: PARTITIONS_PER_TOPIC, replication_factor: 3, ..defaults };
        let created = controller::create_topics(&image, &[topic], || TopicId([id; 16]));
        apply(&mut image, created);
    }
    assert_eq!(image.partitions_count(), 100_000);
    image
}

/// Every `period`th node is at 85 % and has three times the traffic. The others are at 40 %.
fn loads(image: &Image, period: i32) -> Loads {
    let mut loads = Loads::new();
    for topic in image.topics() {
        for (partition, state) in (0..).zip(&topic.partitions) {
            // Sizes and rates differ by a factor of 100.
            let weight = 1 + (u64::from(topic.id.0[0]) * 7_919 + partition as u64 * 104_729) % 100;
            for node in &state.replicas {
                let rate = weight * if node.0 % period == 0 { 12_000 } else { 4_000 };
                let written = if state.leader == Some(*node) { rate } else { 0 };
                let replica =
                    ReplicaLoad { log: LogId { topic: topic.id, partition }, bytes: weight << 26, written, read: 0 };
                loads.entry(*node).or_default().replicas.push(replica);
            }
        }
    }
    for (node, load) in &mut loads {
        let used: u64 = load.replicas.iter().map(|replica| replica.bytes).sum();
        load.device = Some(Device { total: used * 100 / if node.0 % period == 0 { 85 } else { 40 }, used });
    }
    loads
}

/// The points between the fullest and the emptiest disk, and the highest traffic as a multiple of the mean.
fn imbalance(proposal: &Proposal, when: usize) -> String {
    let shares = || proposal.nodes.values().map(|shares| shares[when]);
    let percents = || shares().filter_map(|share| share.device).map(Device::percent);
    let spread = percents().fold(0.0, f64::max) - percents().fold(100.0, f64::min);
    let mean = shares().map(|share| share.traffic).sum::<u64>() as f64 / f64::from(NODES);
    format!("{spread:.1} points, {:.2} times", shares().map(|share| share.traffic).max().unwrap_or(0) as f64 / mean)
}

fn main() {
    for racks in [1, 3] {
        let image = cluster(racks);
        for period in [200, 20, 3] {
            let (loads, began) = (loads(&image, period), Instant::now());
            let proposal = propose(&image, &loads, &ON_REQUEST);
            println!(
                "racks: {racks}, full and busy nodes: {}. {} steps in {} ms. Before: {}. Afterwards: {}.",
                i32::from(NODES) / period,
                proposal.steps.len(),
                began.elapsed().as_millis(),
                imbalance(&proposal, 0),
                imbalance(&proposal, 1)
            );
        }
    }
}
