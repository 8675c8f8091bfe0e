//! The reports for `chronik cluster drain`, `chronik cluster rebalance` and `chronik topic replicas`: what other APIs do not
//! tell about the moves.

use super::handler::Call;
use chronik_core::ids::NodeId;
use chronik_core::metadata::controller::balance::{Proposal, Share};
use chronik_core::metadata::describe_config::ConfigEntry;
use chronik_core::metadata::moves::REPORT;
use chronik_core::metadata::rebalancing::PROPOSAL;
use chronik_core::metadata::{Image, controller};
use chronik_core::security::{Operation, Resource};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The bytes of a proposal in one entry. A string of Kafka's protocol has at most 32,767.
const ENTRY_BYTES: usize = 32_000;

/// The report, as an entry of DescribeConfigs.
pub fn entry(call: &Call, image: &Image) -> ConfigEntry {
    let broker = &call.broker;
    let (mut image, mut voters) = (image.clone(), BTreeSet::new());
    if let Some(cluster) = &broker.cluster {
        image.set_obstacles(cluster.controller_client.obstacles());
        let status = cluster.status.borrow();
        voters.extend(status.members.iter().filter(|(_, votes)| *votes).map(|(member, _)| member.node()));
    }
    let ids = |nodes: &mut dyn Iterator<Item = &NodeId>| nodes.map(|node| node.0).collect::<Vec<_>>();
    let open =
        image.rebalancing().steps(&image).filter(|(_, step, state)| step.is_waiting(state) || step.is_running(state));
    let copies: Vec<String> = open
        .filter(|(_, step, _)| step.is_copy())
        .map(|(log, ..)| format!("{}/{}", log.topic, log.partition))
        .collect();
    let rebalance = json!({ "copies": copies });
    let report = json!({
        "nodes": ids(&mut image.brokers().keys()),
        "drained": ids(&mut image.drained().iter()),
        "voters": ids(&mut voters.iter()),
        "growing_topics": image.topics().filter(|topic| topic.config.replicas.is_some()).count(),
        "default_replicas": image.default_replication_factor(),
        "rate": image.move_rate(),
        "rebalance": (!image.rebalancing().is_empty()).then_some(rebalance),
        "counts": counts(call, &image),
        "hindrances": controller::hindrances(&image, &voters),
    });
    ConfigEntry::read_only(
        REPORT,
        report.to_string(),
        "The state of drains, rebalances and topics that get more replicas, as JSON.",
    )
}

/// Counts over all topics, so that no command concludes from a list that lacks those which its user may not describe.
fn counts(call: &Call, image: &Image) -> Value {
    let [mut replicas, mut leaders] = [(); 2].map(|()| BTreeMap::<i32, usize>::new());
    // The number of partitions for each number of complete replicas on registered nodes.
    let [mut all, mut hidden] = [(); 2].map(|()| BTreeMap::<usize, usize>::new());
    for topic in image.topics() {
        let is_hidden = !call.shows(Operation::Describe, Resource::Topic(&topic.name));
        for partition in &topic.partitions {
            partition.replicas.iter().for_each(|node| *replicas.entry(node.0).or_default() += 1);
            partition.leader.iter().for_each(|node| *leaders.entry(node.0).or_default() += 1);
            let is_complete = |node: &&NodeId| image.broker(**node).is_some() && !partition.adding.contains(node);
            let complete = partition.replicas.iter().filter(is_complete).count();
            *all.entry(complete).or_default() += 1;
            if is_hidden {
                *hidden.entry(complete).or_default() += 1;
            }
        }
    }
    json!({ "replicas": replicas, "leaders": leaders, "partitions": all, "hidden_partitions": hidden })
}

/// Measures the cluster and proposes a rebalance, as entries of DescribeConfigs.
pub async fn proposal(call: &Call) -> Vec<ConfigEntry> {
    let report = match &call.broker.balancing {
        None => {
            json!({ "refusal": "this is a single broker. Add nodes first; the manual's page on clusters says how" })
        }
        Some(balancing) => match balancing.propose().await {
            Ok((image, proposal)) => proposal_json(call, &image, &proposal, balancing.mode(&image).name()),
            Err(why) => json!({ "refusal": why.to_string() }),
        },
    };
    let mut rest = report.to_string();
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let part = rest.drain(..rest.floor_char_boundary(ENTRY_BYTES)).collect();
        entries.push(ConfigEntry::read_only(PROPOSAL, part, "A part of the proposal for a rebalance, as JSON."));
    }
    entries
}

fn proposal_json(call: &Call, image: &Image, proposal: &Proposal, mode: &str) -> Value {
    let share =
        |share: &Share| json!({ "disk_percent": share.device.map(|it| it.percent()), "traffic": share.traffic });
    let nodes = proposal.nodes.iter();
    let nodes =
        nodes.map(|(node, [before, after])| json!({ "node": node.0, "before": share(before), "after": share(after) }));
    let steps = proposal.steps.iter().map(|proposed| {
        let name = image.topic_by_id(proposed.log.topic).map(|topic| &*topic.name);
        json!({
            "topic": name.filter(|name| call.shows(Operation::DescribeConfigs, Resource::Topic(name))),
            "partition": proposed.log.partition,
            "moves": if proposed.step.is_copy() { "replica" } else { "leader" },
            "from": proposed.from.0,
            "to": proposed.step.target().0,
            "bytes": proposed.bytes,
            "traffic": proposed.traffic,
            "reason": proposed.reason.name(),
        })
    });
    json!({
        "mode": mode,
        "nodes": nodes.collect::<Vec<_>>(),
        "steps": steps.collect::<Vec<_>>(),
        "advice": proposal.advice,
        "plan": proposal.plan().to_string(),
    })
}
