//! Checks requests to drain nodes, to add replicas and to rebalance, and ends the moves of requests that are taken back.

use super::super::draft::Draft;
use super::super::partition_state::Lead;
use super::super::reassign::taken_back;
use super::rebalance::{check_rebalance, record_done};
use crate::ids::{LogId, NodeId};
use crate::metadata::guards::MIN_REPLICAS;
use crate::metadata::image::{Image, Partition, Topic};
use crate::metadata::moves::{DEFAULT_REPLICAS, DRAIN, REPLICAS, drained_nodes};
use crate::metadata::rebalancing::{PLAN, Plan, STEPS_MAX};
use crate::metadata::topic_config::InvalidConfig;
use std::collections::{BTreeMap, BTreeSet};

type Configs = BTreeMap<String, String>;

fn number(configs: &Configs, name: &str) -> Option<usize> {
    configs.get(name)?.trim().parse().ok()
}

/// Refuses a changed number of replicas that is higher than the number of nodes.
fn check_count(name: &str, before: &Configs, after: &Configs, nodes: usize) -> Result<(), InvalidConfig> {
    match number(after, name).filter(|wanted| *wanted > nodes && number(before, name) != Some(*wanted)) {
        None => Ok(()),
        Some(wanted) => Err(InvalidConfig::Conflict(format!(
            "{name} cannot be {wanted}: each replica needs its own node, and the cluster has {nodes} that {} not drained. \
             Add nodes first, or ask for at most {nodes}",
            if nodes == 1 { "is" } else { "are" }
        ))),
    }
}

/// Checks a change of a topic's configurations.
pub fn check_replicas(image: &Image, before: &Configs, after: &Configs) -> Result<(), InvalidConfig> {
    check_count(REPLICAS, before, after, image.staying_brokers().count())
}

/// Checks a change of the configurations of all brokers.
pub fn check_cluster_change(image: &Image, before: &Configs, after: &Configs) -> Result<(), InvalidConfig> {
    let drained = drained_nodes(after.get(DRAIN).map(String::as_str));
    check_count(DEFAULT_REPLICAS, before, after, remaining(image, &drained))?;
    check_count(MIN_REPLICAS, before, after, remaining(image, &drained))?;
    // A default that nobody has configured follows the number of nodes.
    let of_file = image.defaults().replication_factor.and_then(|factor| usize::try_from(factor).ok()).unwrap_or(1);
    let min = number(after, MIN_REPLICAS).unwrap_or(1);
    let default = number(after, DEFAULT_REPLICAS).unwrap_or(of_file.max(min));
    if default < min {
        return Err(InvalidConfig::Conflict(format!(
            "{DEFAULT_REPLICAS}={default} would be below {MIN_REPLICAS}={min}. Change both with `chronik broker configure`"
        )));
    }
    for node in drained.difference(image.drained()) {
        if let Some(why) = refusal(image, *node, &drained, default) {
            return Err(InvalidConfig::Conflict(format!("node {node} cannot be drained: {why}")));
        }
    }
    match after.get(PLAN) {
        Some(text) if before.get(PLAN) != Some(text) => check_plan(image, text).map_err(InvalidConfig::Conflict),
        _ => Ok(()),
    }
}

fn check_plan(image: &Image, text: &str) -> Result<(), String> {
    if Plan::parse(text).is_none_or(|plan| plan.is_empty()) {
        return Err(format!(
            "{PLAN} must have 1 to {STEPS_MAX} steps for different partitions. `chronik cluster rebalance --execute` sets it"
        ));
    }
    check_rebalance(image).map_err(|why| format!("a rebalance cannot begin: {why}"))
}

fn remaining(image: &Image, drained: &BTreeSet<NodeId>) -> usize {
    image.brokers().keys().filter(|node| !drained.contains(node)).count()
}

/// Why a node cannot be one of the `drained` nodes, if new topics get `default` replicas.
fn refusal(image: &Image, node: NodeId, drained: &BTreeSet<NodeId>, default: usize) -> Option<String> {
    let remaining = remaining(image, drained);
    let has_replica = |partition: &Partition| partition.replicas.contains(&node);
    if image.broker(node).is_none() && !image.topics().any(|topic| topic.partitions.iter().any(has_replica)) {
        return Some(
            "it is not in the cluster, or has left it already. `chronik cluster status` shows the nodes".into(),
        );
    }
    let remain = match remaining {
        0 => return Some("no other node remains. Add a node first".into()),
        1 => "1 other node remains".to_owned(),
        count => format!("{count} other nodes remain"),
    };
    // Earlier drains may need this node as their target.
    let must_move = |partition: &&Partition| partition.replicas.iter().any(|node| drained.contains(node));
    let needs = |topic: &Topic| {
        let counts = topic.partitions.iter().filter(must_move).map(|partition| partition.staying().count());
        counts.chain(topic.config.replicas).max().unwrap_or(0)
    };
    let too_wide: Vec<_> = image.topics().filter(|topic| needs(topic) > remaining).collect();
    if let Some(widest) = too_wide.iter().max_by_key(|topic| (needs(topic), !topic.internal)) {
        let others = match too_wide.len() - 1 {
            0 => String::new(),
            count => format!(" In total, {} topics have more than {remaining}.", count + 1),
        };
        return Some(format!(
            "topic {} has {} replicas, and {remain}.{others} Add a node first, or remove replicas with `chronik topic \
             replicas --reduce`",
            widest.name,
            needs(widest)
        ));
    }
    (default > remaining).then(|| {
        let is_below = usize::try_from(image.min_replication_factor()).is_ok_and(|min| remaining < min);
        let also = if is_below { format!(" {MIN_REPLICAS}={remaining}") } else { String::new() };
        format!(
            "new topics get {default} replicas, and {remain}. Add a node first, or run `chronik broker configure \
             {DEFAULT_REPLICAS}={remaining}{also}`"
        )
    })
}

/// Cancels the running moves whose reason the draft has removed. They would continue without their throttle.
pub fn cancel_withdrawn(before: &Image, draft: &mut Draft) {
    let undrained: Vec<NodeId> = before.drained().difference(draft.image().drained()).copied().collect();
    let stops_rebalance = draft.image().rebalancing().is_empty();
    for (log, step, state) in before.rebalancing().steps(before) {
        if stops_rebalance
            && step.is_running(state)
            && let Some(target) = taken_back(draft.image(), log)
        {
            draft.update_from(log, target, None, Lead::Keep);
        }
    }
    if stops_rebalance {
        record_done(before.rebalancing(), draft);
    }
    let concerned: Vec<_> =
        if undrained.is_empty() { before.topics.growing().collect() } else { before.topics().collect() };
    for was in concerned {
        let is_requested = draft.image().topic_by_id(was.id).is_some_and(|is| is.config.replicas.is_some());
        let stops_growing = was.config.replicas.is_some() && !is_requested;
        if !stops_growing && undrained.is_empty() {
            continue;
        }
        for (partition, _) in (0..).zip(&was.partitions) {
            let Some(state) = draft.image().partition(was.id, partition) else { continue };
            let grows = !state.adding.is_empty() && state.removing.is_empty();
            let is_withdrawn = stops_growing && grows || state.removing.iter().any(|node| undrained.contains(node));
            let log = LogId { topic: was.id, partition };
            if is_withdrawn && let Some(target) = taken_back(draft.image(), log) {
                draft.update_from(log, target, None, Lead::Keep);
            }
        }
    }
}
