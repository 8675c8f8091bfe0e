//! Selects the records of the next delivery, by Kafka's rules.
//!
//! The records that one fetch has delivered first form a **lot**. A record is **suspect** after half of its deliveries have
//! failed. A lot with a suspect record is delivered without other lots, and in portions: half of its size, then a quarter, and
//! so on. A last delivery has one record. So a record that ends its worker does not use up the deliveries of its neighbours.

use super::partition::Delivered;
use std::collections::VecDeque;
use std::ops::Range;

/// The offsets at which lots begin and end, in order.
#[derive(Debug)]
pub(super) struct Lots(VecDeque<i64>);

/// The records of a delivery.
pub(super) struct Selection {
    pub records: Vec<Range<i64>>,
    /// The end of their lot, if they are a portion of it.
    pub lot_end: Option<i64>,
}

impl Lots {
    pub fn new(start: i64) -> Self {
        Self([start].into())
    }

    /// No lot has this offset, or a later one.
    pub fn end(&self) -> i64 {
        self.0.back().copied().unwrap_or_default()
    }

    /// Makes a lot of those of these offsets that are after all others.
    pub fn add(&mut self, offsets: Range<i64>) {
        for border in [offsets.start, offsets.end] {
            if border > self.end() {
                self.0.push_back(border);
            }
        }
    }

    pub fn forget_before(&mut self, start: i64) {
        while self.0.get(1).is_some_and(|end| *end <= start) {
            self.0.pop_front();
        }
        self.0.shrink_to((2 * self.0.len()).max(16));
    }

    /// Joins the lots that lie wholly in one of these ranges, which are in order.
    pub fn forget_within(&mut self, finished: impl Iterator<Item = Range<i64>>) {
        for offsets in finished {
            let first = self.0.partition_point(|border| *border < offsets.start);
            let after = self.0.partition_point(|border| *border <= offsets.end);
            if after > first + 2 {
                self.0.drain(first + 1..after - 1);
            }
        }
    }

    fn of(&self, offset: i64) -> Range<i64> {
        let after = self.0.partition_point(|border| *border <= offset);
        let start = after.checked_sub(1).map_or(offset, |at| self.0[at]);
        start..self.0.get(after).copied().unwrap_or(offset + 1)
    }

    /// Selects at most `wanted` of the first available records in a range.
    pub fn select(
        &self,
        available: impl Iterator<Item = Delivered> + Clone,
        within: Range<i64>,
        wanted: i64,
        deliveries_max: i16,
    ) -> Selection {
        let inside = |range: Range<i64>| {
            let cut = move |it: Delivered| Delivered {
                offsets: it.offsets.start.max(range.start)..it.offsets.end.min(range.end),
                ..it
            };
            available.clone().map(cut).filter(|it| !it.offsets.is_empty())
        };
        let suspect_from = (deliveries_max.saturating_add(1) / 2).max(2);
        let suspect = inside(within.clone()).find(|it| it.deliveries >= suspect_from);
        let lot = suspect.map(|it| self.of(it.offsets.start));
        let (mut records, mut count) = (Vec::new(), 0);
        for it in inside(within.start..lot.as_ref().map_or(within.end, |lot| lot.start)) {
            if !take(&mut records, &mut count, it.offsets, wanted) {
                break;
            }
        }
        let Some(lot) = lot.filter(|_| count == 0) else { return Selection { records, lot_end: None } };
        let mut portion = None;
        for Delivered { offsets, deliveries } in inside(within.start.max(lot.start)..within.end.min(lot.end)) {
            if deliveries_max > 2 && deliveries >= deliveries_max - 1 {
                take(&mut records, &mut count, offsets, wanted.min(1));
                break;
            }
            if deliveries >= suspect_from {
                portion.get_or_insert(((lot.end - lot.start) >> (deliveries - suspect_from + 1).min(62)).max(1));
            }
            if !take(&mut records, &mut count, offsets, wanted.min(portion.unwrap_or(wanted))) {
                break;
            }
        }
        Selection { records, lot_end: Some(lot.end) }
    }
}

/// Adds the first of these offsets to `records` while `count` is below `count_max`. Returns whether it still is.
fn take(records: &mut Vec<Range<i64>>, count: &mut i64, offsets: Range<i64>, count_max: i64) -> bool {
    let taken = (offsets.end - offsets.start).min(count_max.saturating_sub(*count));
    if taken > 0 {
        records.push(offsets.start..offsets.start + taken);
        *count += taken;
    }
    *count < count_max
}
