//! Named series of numbers over time, since this process started: the lag of groups, or the writes to topics.
//!
//! The memory is limited. When all points are used, each two adjacent points are merged into one with the greater value,
//! so no peak is lost. Each new point then covers twice as many samples.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The interval between samples.
pub const SAMPLE_EVERY: Duration = Duration::from_secs(10);
/// The maximum number of points per series: one hour with one sample per point.
const POINTS_MAX: usize = 360;
/// The maximum number of samples per point. With it, the history covers 16 hours, and the oldest points are removed.
const SAMPLES_PER_POINT_MAX: u32 = 16;
/// The maximum number of series: those with the greatest values. With all points, they use 3 MB.
const SERIES_MAX: usize = 500;

/// The value at one time; `None` if it is unknown.
pub type Point = Option<i64>;

/// Series that share their times.
#[derive(Debug)]
pub struct History {
    /// The time of the last sample in each point, in milliseconds since 1970.
    times: VecDeque<i64>,
    /// Each series has one point for each element of `times`.
    series: BTreeMap<String, VecDeque<Point>>,
    /// The last sample of each series. The last point can cover earlier ones, too.
    newest: BTreeMap<String, i64>,
    /// For each series of a group's lag, the topics that its values include.
    parts: BTreeMap<String, Arc<BTreeSet<String>>>,
    samples_per_point: u32,
    /// The number of samples in the last point.
    samples_in_last: u32,
}

impl Default for History {
    fn default() -> Self {
        Self {
            times: VecDeque::new(),
            series: BTreeMap::new(),
            newest: BTreeMap::new(),
            parts: BTreeMap::new(),
            samples_per_point: 1,
            samples_in_last: 0,
        }
    }
}

impl History {
    /// Adds one sample of all series.
    pub fn add<'a>(&mut self, now_ms: i64, values: impl Iterator<Item = (&'a str, Point)>) {
        if self.times.is_empty() || self.samples_in_last >= self.samples_per_point {
            self.make_room();
            self.times.push_back(now_ms);
            self.series.values_mut().for_each(|points| points.push_back(None));
            self.samples_in_last = 0;
        }
        self.samples_in_last += 1;
        if let Some(last) = self.times.back_mut() {
            *last = now_ms;
        }
        let values = Vec::from_iter(values);
        let mut new = Vec::new();
        for &(name, value) in &values {
            match self.series.get_mut(name).and_then(VecDeque::back_mut) {
                Some(last) => *last = (*last).max(value),
                None => new.push((name, value)),
            }
        }
        self.admit(new);
        // Remove series without any known value. Their group or topic was deleted.
        self.series.retain(|_, points| points.iter().any(Option::is_some));
        self.parts.retain(|name, _| self.series.contains_key(name));
        let kept = values.into_iter().filter(|(name, _)| self.series.contains_key(*name));
        self.newest = kept.filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
    }

    /// Tells what the next value of a series is a sum of. If an earlier part is missing, the series begins again. So its points
    /// count nothing but its [`History::parts`]. Without any part, there is no value and nothing changes.
    pub(crate) fn set_parts(&mut self, name: &str, parts: &BTreeSet<&str>) {
        if parts.is_empty() {
            return;
        }
        if !self.parts(name).iter().all(|earlier| parts.contains(earlier.as_str())) {
            self.series.remove(name);
        }
        self.parts.insert(name.to_owned(), Arc::new(parts.iter().map(|part| (*part).to_owned()).collect()));
    }

    pub fn parts(&self, name: &str) -> Arc<BTreeSet<String>> {
        self.parts.get(name).cloned().unwrap_or_default()
    }

    /// Begins further series. At the limit, each replaces one with a lower value.
    fn admit(&mut self, mut new: Vec<(&str, Point)>) {
        new.sort_by_key(|(_, value)| Reverse(*value));
        for (name, value) in new {
            if self.series.len() >= SERIES_MAX {
                let least = self.series.iter().map(|(key, points)| (points.back().copied().flatten(), key)).min();
                let Some(key) = least.filter(|(least, _)| *least < value).map(|(_, key)| key.clone()) else { return };
                self.series.remove(&key);
            }
            self.series.insert(name.to_owned(), (1..self.times.len()).map(|_| None).chain([value]).collect());
        }
    }

    fn make_room(&mut self) {
        if self.times.len() < POINTS_MAX {
            return;
        }
        if self.samples_per_point >= SAMPLES_PER_POINT_MAX {
            self.times.pop_front();
            for points in self.series.values_mut() {
                points.pop_front();
            }
            return;
        }
        self.samples_per_point *= 2;
        self.times = merge_pairs(&self.times, |_, later| later);
        self.series.values_mut().for_each(|points| *points = merge_pairs(points, Ord::max));
    }

    /// The points of a series with their times, in milliseconds since 1970.
    pub fn of(&self, name: &str) -> Vec<(i64, Point)> {
        let points = self.series.get(name).into_iter().flatten().copied();
        self.times.iter().copied().zip(points).collect()
    }

    /// The sums of the known values of several series, with their times. Empty if there is none of them.
    pub fn sum(&self, names: &[&str]) -> Vec<(i64, Point)> {
        let mut sums = Vec::new();
        for points in names.iter().filter_map(|name| self.series.get(*name)) {
            sums.resize(points.len(), None);
            for (sum, point) in sums.iter_mut().zip(points) {
                *sum = point.map(|value| value.saturating_add(sum.unwrap_or(0))).or(*sum);
            }
        }
        self.times.iter().copied().zip(sums).collect()
    }

    /// Whether a series has a point above 0.
    pub(crate) fn has_risen(&self, name: &str) -> bool {
        self.series.get(name).is_some_and(|points| points.iter().any(|point| *point > Some(0)))
    }

    /// The newest sample of a series.
    pub fn last(&self, name: &str) -> Point {
        self.newest.get(name).copied()
    }

    /// The points of a series, merged to at most `count` points.
    pub(crate) fn downsampled(&self, name: &str, count: usize) -> Vec<Point> {
        let Some(points) = self.series.get(name) else { return Vec::new() };
        let points: Vec<Point> = points.iter().copied().collect();
        let per_point = points.len().div_ceil(count.max(1)).max(1);
        points.chunks(per_point).map(|some| some.iter().copied().max().flatten()).collect()
    }

    /// The time of the oldest point, in milliseconds since 1970.
    pub fn since(&self) -> Option<i64> {
        self.times.front().copied()
    }
}

/// Merges each two adjacent elements.
fn merge_pairs<T: Copy>(all: &VecDeque<T>, join: impl Fn(T, T) -> T) -> VecDeque<T> {
    let all: Vec<T> = all.iter().copied().collect();
    all.chunks(2).map(|pair| pair.iter().copied().reduce(&join).unwrap_or(pair[0])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_points_is_limited_and_peaks_are_kept() {
        let mut history = History::default();
        let peak = 50;
        for sample in 0..POINTS_MAX as i64 * 5 {
            let lag = if sample == peak { 1_000 } else { 1 };
            history.add(sample * 10_000, [("a", Some(lag))].into_iter());
            assert!(history.times.len() <= POINTS_MAX);
        }
        let points = history.of("a");
        assert_eq!(points.iter().filter(|(_, lag)| *lag == Some(1_000)).count(), 1);
        assert!(points.windows(2).all(|two| two[0].0 < two[1].0), "times grow");
        assert_eq!(points.last().map(|(time, _)| *time), Some((POINTS_MAX as i64 * 5 - 1) * 10_000));
        assert!(history.since().is_some_and(|since| since <= 80_000), "the beginning is still there");
        assert!(history.downsampled("a", 40).len() <= 40 && history.downsampled("a", 40).contains(&Some(1_000)));
        // The bound also holds when points have the maximum number of samples.
        for sample in 0..POINTS_MAX as i64 * i64::from(SAMPLES_PER_POINT_MAX) * 3 {
            history.add(sample, [("b", Some(1))].into_iter());
        }
        assert!(history.times.len() <= POINTS_MAX);
        assert_eq!(history.series.keys().collect::<Vec<_>>(), ["b"], "a deleted group is removed");
    }

    #[test]
    fn a_series_begins_again_when_it_loses_a_part() {
        let mut history = History::default();
        let mut add = |time, parts: &[&str], value| {
            history.set_parts("group", &parts.iter().copied().collect());
            history.add(time, [("group", value)].into_iter());
            (Vec::from_iter(history.of("group").into_iter().map(|(_, point)| point)), history.parts("group").len())
        };
        add(1, &["a"], Some(2));
        assert_eq!(add(2, &["a", "b"], Some(7)), (vec![Some(2), Some(7)], 2));
        assert_eq!(add(3, &[], None), (vec![Some(2), Some(7), None], 2));
        assert_eq!(add(4, &["a"], Some(2)), (vec![None, None, None, Some(2)], 1));
        assert_eq!(add(5, &["b"], None), (vec![], 0), "parts end with their series");
    }

    #[test]
    fn the_newest_sample_is_not_the_peak_of_its_point() {
        let mut history = History::default();
        for sample in 0..=POINTS_MAX as i64 {
            history.add(sample, [("a", Some(9))].into_iter());
        }
        history.add(1_000, [("a", Some(0))].into_iter());
        assert_eq!((history.of("a").last(), history.last("a")), (Some(&(1_000, Some(9))), Some(0)));
    }

    #[test]
    fn an_unknown_lag_is_a_gap_and_the_number_of_groups_is_limited() {
        let mut history = History::default();
        history.add(1, [("a", Some(3))].into_iter());
        history.add(2, [("a", None), ("b", Some(0))].into_iter());
        assert_eq!(history.of("a"), [(1, Some(3)), (2, None)]);
        assert_eq!(history.of("b"), [(1, None), (2, Some(0))]);
        assert_eq!(history.sum(&["a", "b", "missing"]), [(1, Some(3)), (2, Some(0))]);
        assert_eq!((history.sum(&["a", "a"]), history.sum(&[])), (vec![(1, Some(6)), (2, None)], vec![]));
        let names: Vec<String> = (0..SERIES_MAX + 5).map(|number| format!("group-{number}")).collect();
        history.add(3, names.iter().map(|name| (name.as_str(), Some(0))));
        history.add(4, names.iter().map(|name| (name.as_str(), Some(0))).chain([("slow", Some(9))]));
        assert_eq!(history.series.len(), SERIES_MAX);
        assert_eq!(history.of("slow"), [(1, None), (2, None), (3, None), (4, Some(9))]);
        assert_eq!(history.of("group-7")[2..], [(3, Some(0)), (4, Some(0))], "an equal lag replaces no group");
    }
}
