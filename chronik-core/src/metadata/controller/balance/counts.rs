//! Plans copies that give all nodes the same number of replicas. Equally full disks do not show that a node has none.
//!
//! **Each topic.** Steps that also level their topic come first, so a new node gets its share of each topic, and not only of the
//! first ones. It becomes the preferred leader of its share, too.
//!
//! **No way back.** After a step its source has at least as many replicas as its target, so no later step of this kind reverses
//! it. Racks and disks rank higher: a step leaves nothing that [`super::disks`] would correct.

use super::disks::{BAND, REPLICA_MIN, SPREAD_GOAL, usable_space};
use super::model::Model;
use super::{Device, Reason};
use std::ops::Range;

/// Counts may differ by one, or by this part of their mean.
const TOLERANCE: f64 = 0.1;

/// The searches, in their order: by how many replicas of the topic the source must exceed the target, and whether the mean must
/// lie between them. Racks may prevent that all nodes reach the mean.
const PASSES: [(i64, bool); 4] = [(2, true), (1, true), (2, false), (i64::MIN, false)];

/// The replicas and the preferred leaders of each node, after the planned steps.
struct Counts {
    replicas: Vec<i64>,
    leaders: Vec<i64>,
}

impl Counts {
    fn of(model: &Model<'_>, parts: Range<usize>) -> Self {
        let mut counts = Self { replicas: vec![0; model.nodes.len()], leaders: vec![0; model.nodes.len()] };
        for part in &model.parts[parts] {
            part.nodes.iter().for_each(|node| counts.replicas[*node] += 1);
            part.nodes.iter().take(1).for_each(|node| counts.leaders[*node] += 1);
        }
        counts
    }

    fn mean(&self) -> f64 {
        self.replicas.iter().sum::<i64>() as f64 / self.replicas.len().max(1) as f64
    }

    fn spread(&self) -> i64 {
        self.replicas.iter().max().zip(self.replicas.iter().min()).map_or(0, |(most, fewest)| most - fewest)
    }

    fn is_uneven(&self) -> bool {
        self.spread() as f64 > (self.mean() * TOLERANCE).max(1.0)
    }

    fn copy(&mut self, from: usize, to: usize, leads: bool) {
        self.replicas[from] -= 1;
        self.replicas[to] += 1;
        self.leaders[from] -= i64::from(leads);
        self.leaders[to] += i64::from(leads);
    }
}

/// Levels the counts if they are uneven. Returns what remains wrong with them.
pub(super) fn level(model: &mut Model<'_>) -> Option<String> {
    let mut total = Counts::of(model, 0..model.parts.len());
    if !total.is_uneven() {
        return None;
    }
    let (mean, mut topics) = (total.mean(), Vec::<Range<usize>>::new());
    for topic in model.parts.chunk_by(|one, next| one.log.topic == next.log.topic) {
        let first = topics.last().map_or(0, |last| last.end);
        topics.push(first..first + topic.len());
    }
    let disks_before: Vec<Option<Device>> = model.nodes.iter().map(|node| node.device).collect();
    let mut band = Band::of(model);
    // A step may allow one that was not possible before.
    let mut steps_before = usize::MAX;
    while std::mem::replace(&mut steps_before, model.steps.len()) != model.steps.len() {
        for ((topic_gap, around_mean), parts) in PASSES.iter().flat_map(|pass| topics.iter().map(move |it| (*pass, it)))
        {
            if total.spread() <= 1 || !model.takes_steps() {
                break;
            }
            let mut topic = Counts::of(model, parts.clone());
            for part in parts.clone() {
                if !model.parts[part].may_copy || !model.takes_steps() {
                    continue;
                }
                let holders = &model.parts[part].nodes;
                let helps = |&(from, to): &(usize, usize)| {
                    let (more, fewer) = (total.replicas[from], total.replicas[to]);
                    more - fewer >= 2
                        && topic.replicas[from] - topic.replicas[to] >= topic_gap
                        && (!around_mean || more as f64 > mean && (fewer as f64) < mean)
                        && !holders.contains(&to)
                };
                let is_allowed = |&(from, to): &(usize, usize)| {
                    let in_rack = |node: usize| model.in_rack(part, model.nodes[node].rack, from);
                    in_rack(to) <= in_rack(from)
                        && !model.leaves_leader_racks(part, from, to)
                        && band.allows(model, part, from, to, disks_before[to])
                };
                let rank = |&(from, to): &(usize, usize)| {
                    let leads = |node: usize, more: i64| (topic.leaders[node] + more, total.leaders[node] + more);
                    let for_leaders = match holders[0] == from {
                        true if leads(to, 1) < leads(from, 0) => 0,
                        false => 1,
                        true => 2,
                    };
                    let gap = |counts: &Counts| counts.replicas[to] - counts.replicas[from];
                    (for_leaders, gap(&topic), gap(&total))
                };
                let pairs = holders.iter().flat_map(|from| (0..total.replicas.len()).map(move |to| (*from, to)));
                let Some((from, to)) = pairs.filter(helps).filter(is_allowed).min_by_key(rank) else { continue };
                let leads = holders[0] == from;
                total.copy(from, to, leads);
                topic.copy(from, to, leads);
                model.copy(part, from, to, Reason::Counts);
                band = Band::of(model);
            }
        }
    }
    (total.is_uneven() && model.takes_steps()).then(|| {
        let again = match model.steps.iter().any(|proposed| proposed.step.is_copy()) {
            true => " A plan moves one replica of each partition: a later one may move more.",
            false => "",
        };
        format!(
            "The numbers of replicas stay {} apart. The others must stay in their racks, were moved recently, or would fill \
             a disk or make the disks uneven.{again}",
            total.spread()
        )
    })
}

/// The emptiest and the fullest disk, in percent.
struct Band {
    low: f64,
    high: f64,
}

impl Band {
    fn of(model: &Model<'_>) -> Self {
        let percents = || model.nodes.iter().filter_map(|node| node.device).map(Device::percent);
        Self { low: percents().fold(f64::MAX, f64::min), high: percents().fold(0.0, f64::max) }
    }

    /// Whether the disks allow a copy. `target_before`: the target's disk before the first step for counts.
    fn allows(&self, model: &Model<'_>, part: usize, from: usize, to: usize, target_before: Option<Device>) -> bool {
        let (bytes, can_receive) = (model.parts[part].bytes, model.nodes[to].can_receive);
        let (Some(target), Some(before)) = (model.nodes[to].device, target_before) else { return can_receive };
        let target_after = Device { used: target.used.saturating_add(bytes), ..target };
        let source = model.nodes[from].device;
        let source_after = source.map(|source| Device { used: source.used.saturating_sub(bytes), ..source }.percent());
        let spread = self.high.max(target_after.percent()) - self.low.min(source_after.unwrap_or(f64::MAX));
        // No step for disks moves such a replica back.
        let is_tiny = bytes as f64 <= target.bytes(REPLICA_MIN)
            && target.is_negligible(target_after.used.saturating_sub(before.used));
        if is_tiny {
            let goal = SPREAD_GOAL as f64;
            return can_receive && (spread <= goal || self.high - self.low > goal);
        }
        let narrows = source_after.is_some_and(|source| target_after.percent() <= source);
        usable_space(model, to) >= bytes as f64 && (spread <= BAND || narrows)
    }
}
