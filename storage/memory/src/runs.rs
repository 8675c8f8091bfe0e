//! The runs of one log, stored in segments, and the rules for changing them. This module has no locks and no
//! completions.
//!
//! Segments exist only so that retention deletes data in the same steps as in an engine that stores files. The last
//! segment is the one that receives appends; it may be empty.

use crate::budget::{Budget, occupies};
use crate::list::RunList;
use chronik_base::ids::{LeaderEpoch, Offset};
use chronik_base::time::Timestamp;
use chronik_base::wal::{Chunk, LogState, ReadRange, Run, SegmentInfo};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

#[derive(Clone, Debug, Default)]
struct Segment {
    /// Unique in this log. Changes when runs of the segment are removed.
    number: u64,
    base: Offset,
    runs: RunList,
}

impl Segment {
    fn at(base: Offset) -> Self {
        Self { base, ..Self::default() }
    }
}

/// A clone shares the runs.
#[derive(Clone, Debug)]
pub struct Runs {
    start: Offset,
    end: Offset,
    /// Leader epoch to report when no run extends past `start`.
    epoch_before_start: LeaderEpoch,
    /// Never empty.
    segments: VecDeque<Segment>,
    segment_bytes: u64,
    bytes: u64,
    last_epoch: LeaderEpoch,
    max_timestamp: Timestamp,
    next_number: u64,
}

/// Sealed segments that are to be replaced.
#[derive(Debug)]
pub struct Replaced {
    numbers: Vec<u64>,
    pub range: Range<Offset>,
    pub last_epoch: LeaderEpoch,
}

/// The log does not contain the requested range.
#[derive(Debug, PartialEq, Eq)]
pub struct OutOfRange;

impl Runs {
    pub fn new(segment_bytes: u64) -> Self {
        Self {
            start: Offset::ZERO,
            end: Offset::ZERO,
            epoch_before_start: LeaderEpoch::default(),
            segments: [Segment::default()].into(),
            segment_bytes,
            bytes: 0,
            last_epoch: LeaderEpoch::default(),
            max_timestamp: Timestamp::NONE,
            next_number: 1,
        }
    }

    fn new_segment(&mut self, base: Offset) -> Segment {
        self.next_number += 1;
        Segment { number: self.next_number, ..Segment::at(base) }
    }

    /// The runs that extend past `offset`, in order.
    fn past(&self, offset: Offset) -> impl Iterator<Item = &Run> {
        let below = |segment: &Segment| segment.runs.last().is_some_and(|run| run.next_offset <= offset);
        let first = self.segments.partition_point(below);
        self.segments.range(first..).flat_map(move |segment| segment.runs.past(offset))
    }

    pub fn state(&self) -> LogState {
        LogState {
            start: self.start,
            end: self.end,
            written_end: self.end,
            durable_end: self.end,
            bytes: self.bytes,
            last_epoch: self.last_epoch,
            max_timestamp: self.max_timestamp,
        }
    }

    /// Recomputes, after a truncation, the totals that `append` maintains.
    fn count(&mut self) {
        if self.segments.is_empty() {
            let empty = self.new_segment(self.end);
            self.segments.push_back(empty);
        }
        self.bytes = self.segments.iter().map(|segment| segment.runs.bytes()).sum();
        self.max_timestamp = self.past(self.start).map(|run| run.max_timestamp).max().unwrap_or(Timestamp::NONE);
        self.last_epoch = self.past(self.start).last().map_or(self.epoch_before_start, |run| run.epoch);
    }

    fn last(&mut self) -> &mut Segment {
        let last = self.segments.len() - 1;
        &mut self.segments[last]
    }

    /// The caller has checked that the run is in order, and has taken its bytes from `budget`.
    pub fn append(&mut self, run: Run, budget: &Arc<Budget>) {
        let (bytes, segment_bytes) = (occupies(&run), self.segment_bytes);
        let last = self.last();
        if !last.runs.is_empty() && last.runs.bytes() + bytes > segment_bytes {
            self.roll();
        }
        self.end = run.next_offset;
        self.bytes += bytes;
        self.last_epoch = run.epoch;
        self.max_timestamp = self.max_timestamp.max(run.max_timestamp);
        let last = self.last();
        if last.runs.is_empty() {
            last.base = run.base;
        }
        last.runs.push(run, budget);
    }

    pub fn read(&self, range: ReadRange) -> Result<Chunk, OutOfRange> {
        if range.from < self.start || range.from > self.end {
            return Err(OutOfRange);
        }
        let mut chunk = Chunk { base: range.from, next_offset: range.from, ..Chunk::default() };
        for run in self.past(range.from) {
            let first = chunk.bytes.is_empty() && chunk.base == chunk.next_offset;
            let fits = chunk.bytes.len() + run.bytes.len() <= range.max_bytes;
            if run.next_offset > range.upto || !(fits || first && range.min_one) {
                break;
            }
            if first {
                chunk.base = run.base;
            }
            chunk.next_offset = run.next_offset;
            chunk.bytes.append(run.bytes.clone());
        }
        Ok(chunk)
    }

    pub fn truncate_suffix(&mut self, from: Offset) -> Result<(), OutOfRange> {
        let inside = self.past(from).next().is_some_and(|run| run.base < from);
        if from < self.start || from > self.end || from > self.start && inside {
            return Err(OutOfRange);
        }
        for segment in &mut self.segments {
            if segment.runs.truncate(from) {
                self.next_number += 1;
                segment.number = self.next_number;
            }
        }
        while self.segments.back().is_some_and(|last| last.runs.is_empty()) {
            self.segments.pop_back();
        }
        self.end = self.segments.back().and_then(|last| last.runs.last()).map_or(self.start, |run| run.next_offset);
        self.end = self.end.max(self.start);
        self.count();
        Ok(())
    }

    pub fn truncate_prefix(&mut self, upto: Offset) -> Result<(), OutOfRange> {
        if upto > self.end {
            return Err(OutOfRange);
        }
        if upto > self.start {
            let runs = self.segments.iter().flat_map(|segment| segment.runs.iter());
            let before = runs.take_while(|run| run.base < upto).last();
            self.epoch_before_start = before.map_or(self.epoch_before_start, |run| run.epoch);
            self.start = upto;
            while self.segments.front().and_then(|first| first.runs.last()).is_some_and(|run| run.next_offset <= upto) {
                self.segments.pop_front();
            }
            self.count();
        }
        Ok(())
    }

    pub fn reset(&mut self, start: Offset) {
        let empty = self.new_segment(start);
        let next_number = self.next_number;
        *self = Self { start, end: start, segments: [empty].into(), next_number, ..Self::new(self.segment_bytes) };
    }

    pub fn offset_for_timestamp(&self, from: Offset, time: Timestamp) -> Option<Offset> {
        self.past(self.start.max(from)).find(|run| run.max_timestamp >= time).map(|run| run.base)
    }

    pub fn segments(&self) -> Vec<SegmentInfo> {
        let last = self.segments.len().saturating_sub(1);
        let info = |(index, segment): (usize, &Segment)| SegmentInfo {
            base: segment.base,
            end: segment.runs.last().map_or(segment.base, |run| run.next_offset),
            bytes: segment.runs.bytes(),
            max_timestamp: segment.runs.iter().map(|run| run.max_timestamp).max().unwrap_or(Timestamp::NONE),
            sealed: index < last,
        };
        self.segments.iter().enumerate().map(info).collect()
    }

    pub fn roll(&mut self) {
        if !self.last().runs.is_empty() {
            let empty = self.new_segment(self.end);
            self.segments.push_back(empty);
        }
    }

    /// The sealed segments that begin and end with this range.
    pub fn sealed(&self, range: Range<Offset>) -> Result<Replaced, OutOfRange> {
        let sealed = self.segments.range(..self.segments.len().saturating_sub(1));
        let (mut numbers, mut last_epoch, mut end) = (Vec::new(), LeaderEpoch::default(), None);
        for segment in sealed.skip_while(|segment| segment.base < range.start) {
            let Some(last) = segment.runs.last().filter(|last| last.next_offset <= range.end) else { break };
            if numbers.is_empty() && segment.base != range.start {
                return Err(OutOfRange);
            }
            numbers.push(segment.number);
            (last_epoch, end) = (last.epoch, Some(last.next_offset));
        }
        if end == Some(range.end) { Ok(Replaced { numbers, range, last_epoch }) } else { Err(OutOfRange) }
    }

    /// Puts these runs in the place of the segments, if they are still there.
    pub fn replace(&mut self, replaced: &Replaced, runs: RunList) -> Result<(), OutOfRange> {
        let numbers = &replaced.numbers;
        let index = self.segments.iter().position(|segment| Some(&segment.number) == numbers.first());
        let index = index.ok_or(OutOfRange)?;
        let there = self.segments.range(index..).take(numbers.len()).map(|segment| &segment.number);
        if !there.eq(numbers) {
            return Err(OutOfRange);
        }
        self.segments.drain(index..index + numbers.len());
        let segment = Segment { runs, ..self.new_segment(replaced.range.start) };
        self.segments.insert(index, segment);
        self.count();
        Ok(())
    }

    pub fn set_segment_bytes(&mut self, segment_bytes: u64) {
        self.segment_bytes = segment_bytes;
    }
}
