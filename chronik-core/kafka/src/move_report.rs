//! The reports for `chronik cluster drain`, `chronik cluster rebalance` and `chronik topic replicas`: what other APIs do not
//! tell about the moves.

use crate::handler::Call;
use crate::operations::Outcome;
use chronik_core::ids::NodeId;
use chronik_core::metadata::controller::balance::Share;
use chronik_core::metadata::{Image, controller};
use chronik_core::security::{Operation, Resource};
use chronik_wire::operations::reports::{Counts, Moves, Proposal, ProposedNode, ProposedStep, RunningRebalance, Usage};
use chronik_wire::operations::{DescribeMoves, ProposeRebalance};
use std::collections::BTreeSet;

pub async fn moves(call: Call, _: DescribeMoves) -> Outcome<Moves> {
    let (mut image, mut voters) = (Image::clone(&call.broker.metadata.image()), BTreeSet::new());
    if let Some(cluster) = &call.broker.cluster {
        image.set_demotion_reasons(cluster.controller_client.demotion_reasons());
        image.set_cluster_space(cluster.controller_client.cluster_space());
        let status = cluster.status.borrow();
        voters.extend(status.members.iter().filter(|(_, votes)| *votes).map(|(member, _)| member.node()));
    }
    let open =
        image.rebalancing().steps(&image).filter(|(_, step, state)| step.is_waiting(state) || step.is_running(state));
    let copies = open.filter(|(_, step, _)| step.is_copy()).map(|(log, ..)| format!("{}/{}", log.topic, log.partition));
    Ok(Moves {
        nodes: image.brokers().keys().map(|node| node.0).collect(),
        drained: image.drained().iter().map(|node| node.0).collect(),
        departed: image.departed().keys().map(|node| node.0).collect(),
        disk_percent: image.disk_percent(),
        default_in_sync_min: image.effective_config(&Default::default()).min_insync_replicas.of(1),
        voters: voters.iter().map(|node| node.0).collect(),
        growing_topics: image.topics().filter(|topic| topic.config.replicas.is_some()).count(),
        default_replicas: usize::try_from(image.default_replication_factor()).unwrap_or(0),
        rate: image.move_rate().unwrap_or(0),
        rebalance: (!image.rebalancing().is_empty()).then_some(RunningRebalance { copies: copies.collect() }),
        counts: counts(&call, &image),
        hindrances: controller::blockers(&image, &voters),
    })
}

fn counts(call: &Call, image: &Image) -> Counts {
    let mut counts = Counts::default();
    for topic in image.topics() {
        let is_hidden = !call.shows(Operation::Describe, Resource::Topic(&topic.name));
        for partition in &topic.partitions {
            partition.replicas.iter().for_each(|node| *counts.replicas.entry(node.0).or_default() += 1);
            partition.leader.iter().for_each(|node| *counts.leaders.entry(node.0).or_default() += 1);
            let is_complete = |node: &&NodeId| image.broker(**node).is_some() && !partition.adding.contains(node);
            let complete = partition.replicas.iter().filter(is_complete).count();
            *counts.partitions.entry(complete).or_default() += 1;
            if is_hidden {
                *counts.hidden_partitions.entry(complete).or_default() += 1;
            }
        }
    }
    counts
}

pub async fn proposal(call: Call, _: ProposeRebalance) -> Outcome<Proposal> {
    let refused = |why: &str| Ok(Proposal { refusal: Some(why.to_owned()), ..Proposal::default() });
    let Some(balancing) = &call.broker.balancing else {
        return refused("this is a single broker. Add nodes first; the manual's page on clusters says how");
    };
    let (image, proposal) = match balancing.propose().await {
        Ok(proposed) => proposed,
        Err(why) => return refused(&why.to_string()),
    };
    let usage = |share: &Share, replicas| Usage {
        disk_percent: share.device.map(|it| it.percent()),
        traffic: share.traffic,
        replicas: Some(replicas),
    };
    let (replicas, copies) = (counts(&call, &image).replicas, || proposal.steps.iter().filter(|it| it.step.is_copy()));
    let nodes = proposal.nodes.iter().map(|(node, [before, after])| {
        let has = replicas.get(&node.0).copied().unwrap_or(0);
        let gets = copies().filter(|it| it.step.target() == *node).count();
        let gives = copies().filter(|it| it.from == *node).count();
        ProposedNode {
            node: node.0,
            before: usage(before, has),
            after: usage(after, (has + gets).saturating_sub(gives)),
        }
    });
    let is_shown = |name: &str| call.shows(Operation::DescribeConfigs, Resource::Topic(name));
    let steps = proposal.steps.iter().map(|proposed| ProposedStep {
        topic: image.topic_by_id(proposed.log.topic).map(|topic| topic.name.to_string()).filter(|name| is_shown(name)),
        partition: proposed.log.partition,
        moves: if proposed.step.is_copy() { "replica" } else { "leader" }.into(),
        from: proposed.from.0,
        to: proposed.step.target().0,
        bytes: proposed.bytes,
        traffic: proposed.traffic,
        reason: proposed.reason.name().into(),
    });
    let (mode, plan) = (balancing.mode(&image).name().into(), proposal.plan().to_string());
    let advice = proposal.advice.iter().cloned().chain(proposal.advice_on_racks(&image, is_shown)).collect();
    Ok(Proposal { refusal: None, mode, nodes: nodes.collect(), steps: steps.collect(), advice, plan })
}
