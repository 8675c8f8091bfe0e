//! The reports for `chronik cluster drain`, `chronik cluster rebalance` and `chronik topic replicas`: what other APIs do not
//! tell about the moves.

use super::broker::Broker;
use super::handler::Call;
use chronik_core::ids::NodeId;
use chronik_core::metadata::controller::balance::{Proposal, Share};
use chronik_core::metadata::describe_config::ConfigEntry;
use chronik_core::metadata::moves::REPORT;
use chronik_core::metadata::rebalancing::PROPOSAL;
use chronik_core::metadata::{Image, controller};
use chronik_core::security::{Operation, Resource};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The bytes of a proposal in one entry. A string of Kafka's protocol has at most 32,767.
const ENTRY_BYTES: usize = 32_000;

/// The report, as an entry of DescribeConfigs.
pub fn entry(broker: &Broker, image: &Image) -> ConfigEntry {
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
        "hindrances": controller::hindrances(&image, &voters),
    });
    ConfigEntry::read_only(
        REPORT,
        report.to_string(),
        "The state of drains, rebalances and topics that get more replicas, as JSON.",
    )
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
