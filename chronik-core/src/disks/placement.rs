//! Which disk gets a replica, and which replicas move to even out the disks.
//!
//! Free space alone would put all new partitions on one disk, because they are empty at first. So among the disks that are about
//! as empty as the emptiest, the numbers of replicas decide.

use super::Number;
use crate::ids::LogId;
use std::cmp::Reverse;

/// Disks whose used parts differ by at most this many thousandths count as equally full.
const EQUAL_WITHIN: u64 = 100;
/// A disk that is fuller than this is relieved by one that is only [`RELIEF_FROM`] emptier.
const NEARLY_FULL: u64 = 800;
const RELIEF_FROM: u64 = 30;
/// A replica that is smaller than this part of its disk is not worth a move.
const SMALL_ONE_IN: u64 = 20_000;

/// A disk, with the bytes that running copies will still write counted as used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    pub number: Number,
    /// Zero if the file system has no size.
    pub total_bytes: u64,
    pub used_bytes: u64,
    pub replicas: usize,
    /// The replicas of the topic that is being placed.
    pub of_topic: usize,
}

impl Space {
    /// The used part in thousandths.
    fn fill(&self) -> u64 {
        (u128::from(self.used_bytes) * 1000).checked_div(self.total_bytes.into()).map_or(0, saturated)
    }

    /// How many more bytes keep the disk within this percentage. `None` if it is above that already.
    fn usable_space(&self, percent: u64) -> Option<u64> {
        if self.total_bytes == 0 {
            return Some(u64::MAX);
        }
        saturated(u128::from(self.total_bytes) * u128::from(percent) / 100).checked_sub(self.used_bytes)
    }
}

fn saturated(number: u128) -> u64 {
    number.try_into().unwrap_or(u64::MAX)
}

/// The disk for a replica of this size. It fills none beyond `percent`.
pub fn place(disks: &[Space], bytes: u64, percent: u64) -> Option<Number> {
    let fitting =
        || disks.iter().filter(|disk| disk.usable_space(percent).is_some_and(|usable_space| bytes <= usable_space));
    let emptiest = fitting().map(Space::fill).min()?;
    let equal = fitting().filter(|disk| disk.fill() <= emptiest + EQUAL_WITHIN);
    equal.min_by_key(|disk| (disk.of_topic, disk.replicas, Reverse(disk.usable_space(100)))).map(|disk| disk.number)
}

/// Two disks that differ too much.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Imbalance {
    pub from: Number,
    pub to: Number,
    /// Replicas of a size in this range may move, together at most the maximum. Then the disks differ less than before.
    pub bytes_min: u64,
    pub bytes_max: u64,
}

/// A replica that may move.
#[derive(Clone, Copy, Debug)]
pub struct Movable {
    pub log: LogId,
    pub bytes: u64,
    /// Its topic has more replicas on the fuller disk than on the emptier one.
    pub spreads_topic: bool,
}

/// The disks of `sources` that should give replicas to the emptiest of `targets`, the fullest first.
pub fn imbalances(sources: &[Space], targets: &[Space], percent: u64) -> Vec<Imbalance> {
    let Some(to) = targets.iter().filter(|disk| disk.total_bytes > 0).min_by_key(|disk| disk.fill()) else {
        return Vec::new();
    };
    let mut sources = sources.to_vec();
    sources.sort_by_key(|disk| Reverse(disk.fill()));
    let of_source = |from: &Space| {
        let allowed = if from.fill() > NEARLY_FULL { RELIEF_FROM } else { EQUAL_WITHIN };
        let gap = from.fill().checked_sub(to.fill()).filter(|gap| *gap > allowed)?;
        let (from_total, to_total) = (u128::from(from.total_bytes), u128::from(to.total_bytes));
        let equalizing = saturated(from_total * to_total / (from_total + to_total) * u128::from(gap) / 1000);
        // Twice as much would only reverse the difference.
        let bytes_max = equalizing.saturating_add(equalizing / 2).min(to.usable_space(percent)?);
        let bytes_min = (from.total_bytes / SMALL_ONE_IN).max(1);
        Some(Imbalance { from: from.number, to: to.number, bytes_min, bytes_max })
    };
    sources.iter().filter_map(of_source).collect()
}

impl Imbalance {
    /// The replicas to move, the most useful first.
    pub fn choose(&self, mut replicas: Vec<Movable>) -> Vec<LogId> {
        replicas.sort_by_key(|replica| Reverse((replica.spreads_topic, replica.bytes)));
        let mut left = self.bytes_max;
        let mut chosen = Vec::new();
        for replica in replicas {
            // The last third is only for a replica that begins before the disks are equal.
            if (self.bytes_min..=left).contains(&replica.bytes) && left > self.bytes_max / 3 {
                left -= replica.bytes;
                chosen.push(replica.log);
            }
        }
        chosen
    }
}
