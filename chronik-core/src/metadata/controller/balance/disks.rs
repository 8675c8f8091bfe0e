//! Plans copies: into the preferred racks of leaders, of replicas that share a rack, and from full disks to empty ones.
//!
//! **Fewest bytes.** The disks must end in a band of [`SPREAD_GOAL`] points. The band is placed where the bytes above
//! it equal the free space below it, since every other position needs more copying. Each step goes from the fullest
//! disk to the emptiest one that it may use, and takes the largest replica that does not pass the edge of the band.
//!
//! **No way back.** After a step its source is at least as full as its target, so no later plan reverses it.

use super::model::Model;
use super::{Device, Reason};
use crate::words::nodes;
use std::collections::BTreeSet;

/// A disk above this percentage is emptied down to [`FILL_MAX`], even if the disks are level.
pub(super) const FULL: f64 = 80.0;
/// No copy fills a disk beyond this percentage.
const FILL_MAX: f64 = 75.0;
/// The difference between the fullest and the emptiest disk that a plan reaches, in points.
pub(super) const SPREAD_GOAL: u64 = 5;
/// The goal with a margin, because the files of a copy differ a little in size from the original's.
pub(super) const BAND: f64 = SPREAD_GOAL as f64 - 0.25;
/// A step may pass the edge of the band by so many points. That saves a series of ever smaller steps.
const OVERSHOOT: f64 = 0.25;
/// Nothing moves between disks that are closer than this, in points, unless one is full.
const GAP_MIN: f64 = 1.0;
/// Replicas below this percentage of their disk stay: moving them changes nothing.
pub(super) const REPLICA_MIN: f64 = 0.001;

impl Device {
    pub fn percent(self) -> f64 {
        100.0 * self.used as f64 / self.total.max(1) as f64
    }

    pub(super) fn bytes(self, points: f64) -> f64 {
        points * self.total as f64 / 100.0
    }
}

/// The nodes with a device, the emptiest first.
fn by_fill(model: &Model<'_>) -> Vec<(usize, Device)> {
    let mut disks: Vec<_> = model.nodes.iter().enumerate().filter_map(|(at, node)| Some((at, node.device?))).collect();
    disks.sort_by(|one, other| one.1.percent().total_cmp(&other.1.percent()));
    disks
}

/// The bytes that a node may still receive.
pub(super) fn usable_space(model: &Model<'_>, node: usize) -> f64 {
    let node = &model.nodes[node];
    node.device.filter(|_| node.can_receive).map_or(-1.0, |device| device.bytes(FILL_MAX) - node.peak as f64)
}

fn fill(model: &Model<'_>, node: usize) -> f64 {
    model.nodes[node].device.map_or(0.0, Device::percent)
}

/// Moves one replica of each partition that has none in the racks that it prefers for its leader. Preferably that is one that
/// shares its rack.
pub(super) fn reach_leader_racks(model: &mut Model<'_>) {
    for part in 0..model.parts.len() {
        let holders = &model.parts[part].nodes;
        let is_needed =
            !model.parts[part].leader_racks.is_empty() && !holders.iter().any(|node| model.suits_leader(part, *node));
        if !is_needed || !model.parts[part].may_copy || !model.takes_steps() {
            continue;
        }
        let emptier = |one: &usize, other: &usize| fill(model, *one).total_cmp(&fill(model, *other));
        let beside = |node: &usize| model.in_rack(part, model.nodes[*node].rack, *node);
        let from =
            holders.iter().copied().max_by(|one, other| beside(one).cmp(&beside(other)).then(emptier(one, other)));
        let bytes = model.parts[part].bytes as f64;
        let free = (0..model.nodes.len())
            .filter(|node| model.suits_leader(part, *node) && usable_space(model, *node) >= bytes);
        if let Some((from, to)) = from.zip(free.min_by(emptier)) {
            model.copy(part, from, to, Reason::Racks);
        }
    }
}

/// Moves one replica of each partition that has two in one rack and none in another.
pub(super) fn spread_over_racks(model: &mut Model<'_>) {
    for part in 0..model.parts.len() {
        let holders = &model.parts[part].nodes;
        let has_rack = |rack: usize| holders.iter().any(|node| model.nodes[*node].rack == rack);
        let crowded = holders.iter().copied().filter(|node| model.in_rack(part, model.nodes[*node].rack, *node) > 0);
        let Some(from) = crowded.max_by(|one, other| fill(model, *one).total_cmp(&fill(model, *other))) else {
            continue;
        };
        if !model.parts[part].may_copy || !model.takes_steps() || (0..model.racks).all(has_rack) {
            continue;
        }
        let bytes = model.parts[part].bytes as f64;
        let free = (0..model.nodes.len())
            .filter(|node| !has_rack(model.nodes[*node].rack) && usable_space(model, *node) >= bytes);
        if let Some(to) = free.min_by(|one, other| fill(model, *one).total_cmp(&fill(model, *other))) {
            model.copy(part, from, to, Reason::Racks);
        }
    }
}

/// The lower edge of the band.
fn lower_edge(disks: &[(usize, Device)]) -> f64 {
    let (mut low, mut high) = (0.0, 100.0);
    while high - low > 0.001 {
        let edge = (low + high) / 2.0;
        let surplus =
            |disk: Device| disk.bytes((disk.percent() - edge - BAND).max(0.0) - (edge - disk.percent()).max(0.0));
        if disks.iter().map(|(_, disk)| surplus(*disk)).sum::<f64>() > 0.0 { low = edge } else { high = edge }
    }
    low
}

/// Levels the disks if two differ by more than `spread_above` points, or one is above [`FULL`].
pub(super) fn level(model: &mut Model<'_>, spread_above: u64) {
    let disks = by_fill(model);
    let full: BTreeSet<usize> = disks.iter().filter(|(_, disk)| disk.percent() > FULL).map(|(at, _)| *at).collect();
    if spread(&disks) <= spread_above as f64 && full.is_empty() {
        return;
    }
    let mut search = Search { edge: lower_edge(&disks), full, finished: BTreeSet::new(), closed: BTreeSet::new() };
    // A node without a step may have one after others have given up replicas.
    let mut steps_before = model.steps.len();
    while model.takes_steps() {
        let disks = by_fill(model);
        if spread(&disks) <= BAND && !disks.iter().any(|disk| search.must_shed(*disk)) {
            return;
        }
        let Some(source) = disks.iter().rev().find(|(node, _)| !search.finished.contains(node)) else {
            if std::mem::replace(&mut steps_before, model.steps.len()) == model.steps.len() {
                return;
            }
            search.finished.clear();
            continue;
        };
        match disks.iter().find_map(|target| Some((search.replica(model, *source, *target)?, target.0))) {
            Some((part, to)) => {
                let reason = if search.must_shed(*source) { Reason::FullDisk } else { Reason::Disks };
                model.copy(part, source.0, to, reason);
            }
            None => drop(search.finished.insert(source.0)),
        }
    }
}

fn spread(disks: &[(usize, Device)]) -> f64 {
    disks.first().zip(disks.last()).map_or(0.0, |(emptiest, fullest)| fullest.1.percent() - emptiest.1.percent())
}

struct Search {
    /// The lower edge of the band.
    edge: f64,
    /// The nodes that were above [`FULL`].
    full: BTreeSet<usize>,
    /// Nodes without a further step.
    finished: BTreeSet<usize>,
    /// Pairs of a node and a rack to which none of its replicas may go.
    closed: BTreeSet<(usize, usize)>,
}

impl Search {
    fn must_shed(&self, (node, disk): (usize, Device)) -> bool {
        disk.percent() > FILL_MAX && self.full.contains(&node)
    }

    /// The partition to move between these nodes, if that is needed and possible.
    fn replica(&mut self, model: &Model<'_>, source: (usize, Device), target: (usize, Device)) -> Option<usize> {
        let ((from, fuller), (to, emptier)) = (source, target);
        let gap = fuller.percent() - emptier.percent();
        // The bytes that narrow the gap by so many points.
        let narrowing = |points: f64| points / (1.0 / fuller.bytes(1.0) + 1.0 / emptier.bytes(1.0));
        let excess = fuller.bytes(fuller.percent() - self.edge - BAND);
        let wanted = if gap > BAND {
            let outside = [excess, emptier.bytes(self.edge - emptier.percent())];
            outside.into_iter().filter(|bytes| *bytes > 0.0).fold(narrowing(gap - BAND), f64::min)
        } else if self.must_shed(source) {
            fuller.bytes(fuller.percent() - FILL_MAX)
        } else if excess > 0.0 && gap > GAP_MIN {
            // The emptier disks cannot take these replicas. This one can, and may pass on some of its own.
            excess
        } else {
            return None;
        };
        let (own_rack, rack) = (model.nodes[from].rack, model.nodes[to].rack);
        if self.closed.contains(&(from, rack)) {
            return None;
        }
        let limit = narrowing(gap).min(usable_space(model, to));
        let replicas = &model.nodes[from].replicas;
        let upto = |bytes: f64| replicas.partition_point(|(size, _)| *size as f64 <= bytes);
        let (first, end) = (upto(fuller.bytes(REPLICA_MIN)), upto(limit));
        let fitting = replicas.get(first..end)?;
        let best = upto(wanted + fuller.bytes(OVERSHOOT).min(emptier.bytes(OVERSHOOT))).clamp(first, end);
        let (smaller, larger) = fitting.split_at(best - first);
        let keeps_racks = |part: usize| {
            model.parts[part].may_copy && model.in_rack(part, rack, from) <= model.in_rack(part, own_rack, from)
        };
        // A full disk would stop writes, so it ranks above the racks of leaders.
        let keeps_leader = |part: usize| self.must_shed(source) || !model.leaves_leader_racks(part, from, to);
        let fits = |part: &usize| {
            keeps_racks(*part)
                && keeps_leader(*part)
                && model.parts[*part].bytes as f64 <= limit
                && !model.parts[*part].nodes.contains(&to)
        };
        let found = smaller.iter().rev().chain(larger).map(|(_, part)| *part).find(fits);
        if found.is_none() && !replicas.iter().any(|(_, part)| keeps_racks(*part)) {
            self.closed.insert((from, rack));
        }
        found
    }
}

/// What remains wrong with the disks.
pub(super) fn advice(model: &Model<'_>) -> Option<String> {
    let disks = by_fill(model);
    let full: BTreeSet<_> = disks.iter().filter(|it| it.1.percent() > FULL).map(|it| model.nodes[it.0].id).collect();
    if !model.takes_steps() {
        None
    } else if !full.is_empty() {
        Some(format!(
            "The disk stays above {FULL} % on {}: no other node can take those replicas and stay below {FILL_MAX} %. Add a \
             node or disk space, or shorten the retention of topics.",
            nodes(&full)
        ))
    } else {
        (spread(&disks) > SPREAD_GOAL as f64).then(|| {
            format!(
                "The disks stay {:.0} points apart. The remaining replicas are too large, must stay in their racks, were \
                 moved recently, or exist on the emptier nodes already. Other files may use the disks, too.",
                spread(&disks)
            )
        })
    }
}
