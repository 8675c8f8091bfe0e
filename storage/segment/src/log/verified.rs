//! Verified ranges: bytes of a log's files that were written since the log was opened, from checked memory, or that
//! were read since and had valid checksums. Only these are sent directly from the files.
//!
//! This module does not know whether verified bytes are still in memory, and the device may change bytes that memory
//! has evicted. Callers must check that the bytes are still cached, and [`super::watched`] removes those that the kernel may
//! have read again. A segment that is shortened by a truncation gets a new number, so ranges of the old segment never apply
//! to new data. A truncation clears all ranges.

use std::ops::Range;

/// Usually a segment has one range, and two while data from before the last restart is read. If there are more ranges
/// than this, the shortest is removed, and its data is read again on request.
const RANGES_MAX: usize = 16;

/// Ranges with the numbers of their segments. Ranges of the same segment never touch.
#[derive(Debug, Default)]
pub(super) struct VerifiedRanges(Vec<(u64, Range<u64>)>);

impl VerifiedRanges {
    pub fn add(&mut self, segment: u64, range: Range<u64>) {
        let mut range = range;
        self.0.retain(|(number, known)| {
            let touches = *number == segment && known.start <= range.end && range.start <= known.end;
            if touches {
                range = range.start.min(known.start)..range.end.max(known.end);
            }
            !touches
        });
        self.0.push((segment, range));
        if self.0.len() > RANGES_MAX {
            let bytes = |(_, range): &(u64, Range<u64>)| range.end - range.start;
            let shortest = (0..self.0.len()).min_by_key(|place| bytes(&self.0[*place]));
            shortest.map(|place| self.0.swap_remove(place));
        }
    }

    pub fn remove(&mut self, segment: u64, range: Range<u64>) {
        let overlaps = |(number, known): &(u64, Range<u64>)| {
            *number == segment && known.start < range.end && range.start < known.end
        };
        while let Some(place) = self.0.iter().position(overlaps) {
            let (_, known) = self.0.swap_remove(place);
            for rest in [known.start..range.start, range.end..known.end] {
                if !rest.is_empty() {
                    self.add(segment, rest);
                }
            }
        }
    }

    /// End of the verified bytes that start at `position`.
    pub fn verified_end(&self, segment: u64, position: u64) -> u64 {
        let known = self.0.iter().find(|(number, range)| *number == segment && range.contains(&position));
        known.map_or(position, |(_, range)| range.end)
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_that_touch_become_one_and_others_stay_apart() {
        let mut verified = VerifiedRanges::default();
        verified.add(1, 0..10);
        verified.add(1, 20..30);
        verified.add(2, 10..20);
        assert_eq!(
            (verified.verified_end(1, 0), verified.verified_end(1, 10), verified.verified_end(2, 12)),
            (10, 10, 20)
        );
        verified.add(1, 10..20);
        assert_eq!(
            (verified.verified_end(1, 0), verified.verified_end(1, 29), verified.verified_end(1, 30)),
            (30, 30, 30)
        );
        assert_eq!(verified.0.len(), 2);
        verified.clear();
        assert_eq!(verified.verified_end(1, 5), 5);
    }

    #[test]
    fn a_removal_leaves_the_bytes_around_it_and_other_segments() {
        let mut verified = VerifiedRanges::default();
        for (segment, range) in [(1, 0..10), (1, 12..14), (1, 20..30), (1, 40..60), (2, 0..30)] {
            verified.add(segment, range);
        }
        verified.remove(1, 5..25);
        verified.remove(1, 45..50);
        verified.0.sort_by_key(|(segment, range)| (*segment, range.start));
        assert_eq!(verified.0, [(1, 0..5), (1, 25..30), (1, 40..45), (1, 50..60), (2, 0..30)]);
    }

    #[test]
    fn of_too_many_ranges_the_shortest_is_forgotten() {
        let mut verified = VerifiedRanges::default();
        for segment in 0..RANGES_MAX as u64 {
            verified.add(segment, 0..10 + segment);
        }
        verified.add(100, 0..1000);
        assert_eq!(verified.0.len(), RANGES_MAX);
        assert_eq!(
            (verified.verified_end(0, 0), verified.verified_end(1, 0), verified.verified_end(100, 0)),
            (0, 11, 1000)
        );
    }
}
