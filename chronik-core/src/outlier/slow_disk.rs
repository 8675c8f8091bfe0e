//! Whether a node's writes and syncs take much longer than those of its peers, although they complete.
//!
//! The comparison favours the node. It counts its own shortest recent wait, and the longer waits of its peers. So a single
//! pause has no effect, and neither has a load that reaches all nodes within a second.

use crate::ids::NodeId;
use crate::metadata::demotion_reasons::{DemotionReason, DemotionReasons};
use crate::time::Monotonic;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A disk is judged by its latest samples: at least so many, which span at least this time.
const SAMPLES_MIN: usize = 5;
const SPAN_MIN: Duration = Duration::from_millis(1_500);
/// Samples are kept for this time.
const WINDOW: Duration = Duration::from_secs(10);
/// The traffic is the mean of this time.
const TRAFFIC_WINDOW: Duration = Duration::from_secs(3);
/// Peers report every second. An older report may be from before a load that all nodes have.
const REPORT_AGE_MAX: Duration = Duration::from_millis(1_200);
/// A peer is faster if its waits are this many times shorter.
const FASTER: u32 = 4;
/// A node has more work than a peer if its traffic is higher by a quarter, and by this.
const TRAFFIC_MARGIN: u64 = 1 << 20;

/// What a node reports about its disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskReport {
    /// The usual wait for a write or a sync on its slowest disk.
    pub wait: Duration,
    /// What it reads from its disks and writes to them.
    pub bytes_per_second: u64,
}

/// Writes or syncs of a disk that are slower than those of the peers.
#[derive(Debug, PartialEq, Eq)]
pub struct Outlier<'a> {
    /// See [`DiskTimes::record`].
    pub call: &'a str,
    pub wait: Duration,
    /// The longest wait of the faster peers.
    pub wait_of_peers: Duration,
}

/// The median of the waits that have ended before a look, and the traffic at that time.
type Samples = VecDeque<(Monotonic, DiskReport)>;

/// The recent waits for each disk of this node, and the reports of its peers.
#[derive(Debug, Default)]
pub struct DiskTimes {
    samples: BTreeMap<String, Samples>,
    /// The bytes that this process had read and written at each time.
    traffic: VecDeque<(Monotonic, u64)>,
    reports: BTreeMap<NodeId, (Monotonic, DiskReport)>,
}

impl DiskTimes {
    /// Call it several times a second. `waits` has the waits that have ended since the last call, by a description of the call and
    /// its disk.
    pub fn record(&mut self, now: Monotonic, waits: BTreeMap<String, Vec<Duration>>, total_bytes: u64) {
        self.traffic.push_back((now, total_bytes));
        while self.traffic.pop_front_if(|(at, _)| *at + TRAFFIC_WINDOW < now).is_some() {}
        let bytes_per_second = self.bytes_per_second();
        for (call, waits) in waits {
            let sample = median(waits).map(|wait| (now, DiskReport { wait, bytes_per_second }));
            self.samples.entry(call).or_default().extend(sample);
        }
        self.samples.retain(|_, samples| {
            while samples.pop_front_if(|(at, _)| *at + WINDOW < now).is_some() {}
            !samples.is_empty()
        });
        self.reports.retain(|_, (at, _)| now <= *at + REPORT_AGE_MAX);
    }

    /// `None` if this node has not waited recently.
    pub fn report(&self) -> Option<DiskReport> {
        let usual = |samples: &Samples| {
            median(latest(samples).map(|it| it.wait).collect()).max(samples.back().map(|(_, it)| it.wait))
        };
        let wait = self.samples.values().filter_map(usual).max()?;
        Some(DiskReport { wait, bytes_per_second: self.bytes_per_second() })
    }

    pub fn reported(&mut self, now: Monotonic, node: NodeId, report: DiskReport) {
        self.reports.insert(node, (now, report));
    }

    /// The slowest call with enough samples: its shortest recent wait, and the highest traffic during these waits.
    pub fn slowest(&self) -> Option<(&str, DiskReport)> {
        let judged = self.samples.iter().filter(|(_, samples)| are_enough(samples, 0)).filter_map(|(call, all)| {
            let wait = latest(all).map(|it| it.wait).min()?;
            Some((&**call, DiskReport { wait, bytes_per_second: latest(all).map(|it| it.bytes_per_second).max()? }))
        });
        judged.max_by_key(|(_, it)| it.wait)
    }

    /// The slowest call, if most peers that report are faster by `threshold` with as much work. These must be two, unless the node
    /// `is_out` already: it has not recovered because a peer restarts.
    pub fn outlier(&self, threshold: Duration, is_out: bool) -> Option<Outlier<'_>> {
        let (call, DiskReport { wait, bytes_per_second: traffic }) = self.slowest()?;
        let is_faster = |peer: &&DiskReport| {
            let traffic_max = peer.bytes_per_second.saturating_add(peer.bytes_per_second / 4 + TRAFFIC_MARGIN);
            peer.wait <= wait / FASTER && wait - peer.wait >= threshold && traffic <= traffic_max
        };
        let faster = Vec::from_iter(self.reports.values().map(|(_, report)| report).filter(is_faster));
        let wait_of_peers = faster.iter().map(|peer| peer.wait).max()?;
        let are_most = 2 * faster.len() > self.reports.len() && (is_out || faster.len() >= 2);
        are_most.then_some(Outlier { call, wait, wait_of_peers })
    }

    fn bytes_per_second(&self) -> u64 {
        let Some(((from, before), (until, after))) = self.traffic.front().zip(self.traffic.back()) else { return 0 };
        let millis = until.0.saturating_sub(from.0).as_millis() as u64;
        after.saturating_sub(*before).saturating_mul(1_000).checked_div(millis).unwrap_or(0)
    }
}

/// Whether a node with a slow disk may be out of the in-sync sets: at most a third of the nodes are. Of several that have left at
/// the same time, those with the lowest ids stay out.
pub fn may_be_out(node: NodeId, node_count: usize, known: &DemotionReasons) -> bool {
    let is_out = known.has(node, |it| it == DemotionReason::SlowDisk);
    let goes_first = |other: &&NodeId| {
        let has_slow_disk = known.has(**other, |it| it == DemotionReason::SlowDisk);
        known.has(**other, DemotionReason::impairs) || has_slow_disk && (!is_out || **other < node)
    };
    known.brokers.keys().filter(|other| **other != node).filter(goes_first).count() < node_count / 3
}

fn are_enough(samples: &Samples, from: usize) -> bool {
    let span = samples.get(from).zip(samples.back());
    samples.len() - from >= SAMPLES_MIN && span.is_some_and(|((first, _), (last, _))| *first + SPAN_MIN <= *last)
}

/// The fewest latest samples that are enough, or all.
fn latest(samples: &Samples) -> impl Iterator<Item = &DiskReport> {
    samples.range((0..samples.len()).rfind(|from| are_enough(samples, *from)).unwrap_or(0)..).map(|(_, it)| it)
}

fn median(mut waits: Vec<Duration>) -> Option<Duration> {
    waits.sort_unstable();
    waits.get(waits.len() / 2).copied()
}

#[cfg(test)]
mod tests;
