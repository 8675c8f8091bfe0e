//! Whether a node's storage hangs, or is much slower than that of its peers.

use super::SAMPLE_AGE_MAX;
use crate::ids::NodeId;
use crate::time::{Monotonic, PauseDetector};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

/// A write or a sync that takes this long is slow.
pub const SLOW: Duration = Duration::from_secs(1);
/// Storage is slow if slow calls have filled this much of the last [`WINDOW`].
pub const STALLED: Duration = Duration::from_secs(5);
const WINDOW: Duration = Duration::from_secs(10);
/// A peer is faster if its longest wait is this many times shorter.
const FASTER: u32 = 4;
/// A longer time between two looks means that the process was paused, or had no processor.
const LOOK_GAP_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Look {
    at: Monotonic,
    waited: Duration,
    /// The part of a slow wait that no earlier look has counted.
    stalled: Duration,
}

/// The recent waits of this node, and the reports of its peers.
#[derive(Debug, Default)]
pub struct Waits {
    looks: VecDeque<Look>,
    counted_until: Monotonic,
    pauses: PauseDetector,
    runs_since: Monotonic,
    reports: BTreeMap<NodeId, (Monotonic, Duration)>,
}

impl Waits {
    /// Call it several times a second, with the longest wait that has not ended.
    pub fn look(&mut self, now: Monotonic, wait: Option<Range<Monotonic>>) {
        if !self.pauses.missed(now, LOOK_GAP_MAX).is_zero() {
            self.runs_since = now;
        }
        while self.looks.pop_front_if(|look| look.at + WINDOW < now).is_some() {}
        self.reports.retain(|_, (at, _)| now <= *at + SAMPLE_AGE_MAX);
        let Some(Range { start, end }) = wait else { return };
        let waited = end.0.saturating_sub(start.max(self.runs_since).0);
        let mut stalled = Duration::ZERO;
        if waited >= SLOW {
            stalled = waited.min(end.0.saturating_sub(self.counted_until.0));
            self.counted_until = self.counted_until.max(end);
        }
        self.looks.push_back(Look { at: now, waited, stalled });
    }

    /// The longest recent wait.
    pub fn longest(&self) -> Duration {
        self.looks.iter().map(|look| look.waited).max().unwrap_or_default()
    }

    fn stalled(&self) -> Duration {
        self.looks.iter().map(|look| look.stalled).sum()
    }

    /// The peers should test their disks now, since an idle one has no waits.
    pub fn needs_reports(&self) -> bool {
        self.stalled() >= STALLED / 2
    }

    pub fn is_slow(&self) -> bool {
        self.stalled() >= STALLED
    }

    pub fn reported(&mut self, now: Monotonic, node: NodeId, longest: Duration) {
        self.reports.insert(node, (now, longest));
    }

    /// Whether most of these peers are faster. One without a report is not.
    pub fn is_slower_than(&self, peers: &[NodeId]) -> bool {
        let fast = (self.longest() / FASTER).min(SLOW);
        let faster = peers.iter().filter(|node| self.reports.get(node).is_some_and(|(_, longest)| *longest < fast));
        2 * faster.count() > peers.len()
    }
}
