//! Plans other preferred leaders, so that all nodes serve the same traffic. Nothing is copied.
//!
//! Each step goes from the busiest node to an in-sync replica. Afterwards the source is at least as busy as the target, so no
//! later plan reverses it. No leader leaves the racks that its topic prefers.

use super::model::Model;
use crate::metadata::leader_racks::LEADER_RACKS;
use std::collections::BTreeSet;

/// The traffic is skewed if a node has more than this multiple of the mean.
const SKEWED: f64 = 1.25;
/// A plan brings each node down to this multiple of the mean. Three nodes then differ by at most 5 points of the total.
const GOAL: f64 = 1.05;
/// A step may pass the goal by this part of the mean. That saves a series of ever smaller steps.
const OVERSHOOT: f64 = 0.02;
/// Partitions with less than this part of the average of their leader's partitions stay: moving them changes little.
const PARTITION_MIN: f64 = 0.1;

fn mean(model: &Model<'_>) -> f64 {
    model.nodes.iter().map(|node| node.traffic as f64).sum::<f64>() / model.nodes.len().max(1) as f64
}

/// Whether a node has [`SKEWED`] times the mean, and `above` bytes per second more than the mean.
pub(super) fn is_skewed(model: &Model<'_>, above: u64) -> bool {
    let mean = mean(model);
    model.nodes.iter().any(|node| node.traffic as f64 > (mean * SKEWED).max(mean + above as f64))
}

pub(super) fn level(model: &mut Model<'_>) {
    let mean = mean(model);
    let mut led: Vec<Vec<usize>> = vec![Vec::new(); model.nodes.len()];
    for (at, part) in model.parts.iter().enumerate().filter(|(_, part)| part.traffic > 0) {
        part.nodes.first().into_iter().for_each(|leader| led[*leader].push(at));
    }
    for (node, parts) in model.nodes.iter().zip(&mut led) {
        let least = PARTITION_MIN * node.traffic as f64 / parts.len().max(1) as f64;
        parts.retain(|part| model.parts[*part].traffic as f64 >= least);
        parts.sort_by_key(|part| model.parts[*part].traffic);
    }
    let mut finished = BTreeSet::new();
    // A node without a step may have one after its followers have given up some of their own partitions.
    let mut steps_before = model.steps.len();
    while model.takes_steps() {
        let busy = |node: &usize| model.nodes[*node].traffic as f64 > mean * GOAL && !finished.contains(node);
        let Some(from) = (0..model.nodes.len()).filter(busy).max_by_key(|node| model.nodes[*node].traffic) else {
            if std::mem::replace(&mut steps_before, model.steps.len()) == model.steps.len() {
                return;
            }
            finished.clear();
            continue;
        };
        let wanted = model.nodes[from].traffic as f64 - mean * (GOAL - OVERSHOOT);
        let best = led[from].partition_point(|part| model.parts[*part].traffic as f64 <= wanted);
        let (smaller, larger) = led[from].split_at(best);
        // First only steps that do not make their target too busy, which would need another step.
        let step_within = |limit: f64| {
            smaller.iter().rev().chain(larger).find_map(|part| Some((*part, successor(model, *part, from, limit)?)))
        };
        match step_within(mean * GOAL).or_else(|| step_within(f64::MAX)) {
            Some((part, to)) => model.lead(part, from, to),
            None => drop(finished.insert(from)),
        }
    }
}

/// The least busy in-sync replica, if it stays within `limit` and below the present leader.
fn successor(model: &Model<'_>, at: usize, from: usize, limit: f64) -> Option<usize> {
    let part = Some(&model.parts[at]).filter(|part| part.may_change_leader)?;
    let is_able = |node: &&usize| {
        model.nodes[**node].can_lead
            && part.state.isr.contains(&model.nodes[**node].id)
            && (model.suits_leader(at, **node) || !model.suits_leader(at, from))
    };
    let to = *part.nodes.iter().skip(1).filter(is_able).min_by_key(|node| model.nodes[**node].traffic)?;
    let after = model.nodes[to].traffic.saturating_add(part.traffic);
    (after as f64 <= limit && after <= model.nodes[from].traffic.saturating_sub(part.traffic)).then_some(to)
}

/// Why the traffic remains skewed.
pub(super) fn advice(model: &Model<'_>) -> String {
    let mean = mean(model);
    let mut by_racks = vec![0.0; model.nodes.len()];
    for (at, part) in model.parts.iter().enumerate() {
        if let Some(leader) = part.nodes.first().filter(|leader| model.suits_leader(at, **leader)) {
            by_racks[*leader] += part.traffic as f64;
        }
    }
    if by_racks.iter().any(|traffic| *traffic > mean * SKEWED) {
        return format!(
            "The traffic stays uneven, because {LEADER_RACKS} keeps busy leaders in some racks. Add nodes there, or name more \
             racks."
        );
    }
    match model.parts.iter().max_by_key(|part| part.traffic).filter(|part| part.traffic as f64 > mean) {
        Some(part) => format!(
            "Partition {}-{} alone has more traffic than a node's even share. Add partitions to the topic, or spread its keys.",
            part.topic, part.log.partition
        ),
        None => {
            "The traffic stays uneven. The busy partitions have no in-sync replica on the other nodes, or were changed \
                 recently. Add replicas or partitions to their topics."
                .to_owned()
        }
    }
}
