//! The end of one log in memory: all runs that wait to be written, preceded by recently written runs.
//!
//! The tail is contiguous: it holds every run from `floor` on, so one comparison decides whether it can serve a read.

use crate::extent::Boundary;
use crate::frame::HEADER_BYTES;
use crate::segment::RunInfo;
use bytes::Bytes;
use chronik_base::ids::Offset;
use chronik_base::payload::Payload;
use smallvec::SmallVec;
use std::collections::VecDeque;

/// Memory of a run in addition to its payload: its entry here, its list of slices and its bookkeeping.
const RUN_OVERHEAD_BYTES: u64 = 256;

/// Shared buffers of evicted runs, for the caller to drop. Large runs, whose eviction takes the longest, need no
/// allocation here.
pub type Evicted = SmallVec<[Bytes; 16]>;

#[derive(Clone, Debug)]
pub struct TailRun {
    pub info: RunInfo,
    pub payload: Payload,
    /// The header of its frame, once that is written.
    pub header: Option<[u8; HEADER_BYTES]>,
    /// Number of the segment that contains the run.
    pub segment: u64,
    /// The log's number of truncations when the run was ordered.
    pub era: u64,
}

/// Where a run is, or will be, in the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilePosition {
    pub base: Offset,
    /// Number of the segment.
    pub segment: u64,
    pub before: Boundary,
}

impl TailRun {
    pub fn position(&self) -> FilePosition {
        FilePosition { base: self.info.base, segment: self.segment, before: self.info.span.before() }
    }

    pub fn memory_bytes(&self) -> u64 {
        self.payload.len() as u64 + RUN_OVERHEAD_BYTES
    }
}

#[derive(Debug, Default)]
pub struct Tail {
    runs: VecDeque<TailRun>,
    /// Number of `runs` from the front that are written.
    written: usize,
    floor: Offset,
}

impl Tail {
    /// Creates an empty tail. Everything below `floor` is on disk.
    pub fn new(floor: Offset) -> Self {
        Self { floor, ..Self::default() }
    }

    /// Whether the tail contains every run at or after `offset`.
    pub fn covers(&self, offset: Offset) -> bool {
        offset >= self.floor
    }

    /// The first run that reaches past `offset`, and those after it.
    pub fn past(&self, offset: Offset) -> impl Iterator<Item = &TailRun> {
        self.runs.range(self.index_past(offset)..)
    }

    /// Index of the first run that extends past `offset`. It is nearly always one of the last runs, and older entries
    /// are rarely in the processor's cache. So the search begins at the end with growing steps.
    fn index_past(&self, offset: Offset) -> usize {
        let is_past = |index: usize| self.runs.get(index).is_some_and(|run| run.info.next_offset > offset);
        let (mut below, mut past, mut step) = (0, self.runs.len(), 1);
        while past > step {
            if !is_past(past - step) {
                below = past - step + 1;
                break;
            }
            past -= step;
            step *= 2;
        }
        while below < past {
            let middle = below + (past - below) / 2;
            if is_past(middle) { past = middle } else { below = middle + 1 }
        }
        past
    }

    pub fn front(&self) -> Option<&TailRun> {
        self.runs.front()
    }

    pub fn unwritten_runs(&self) -> usize {
        self.runs.len() - self.written
    }

    pub fn push(&mut self, run: TailRun) {
        self.runs.push_back(run);
    }

    /// Marks runs up to `upto` as written if they were ordered in `era` or earlier. Returns their memory in bytes.
    pub fn mark_written(&mut self, upto: Offset, era: u64) -> u64 {
        let mut bytes = 0;
        while let Some(run) = self.runs.get(self.written).filter(|run| run.era <= era && run.info.next_offset <= upto) {
            bytes += run.memory_bytes();
            self.written += 1;
        }
        bytes
    }

    /// Keeps the header with which a run was written, unless the run was truncated meanwhile.
    pub fn keep_header(&mut self, base: Offset, era: u64, header: [u8; HEADER_BYTES]) {
        let index = self.index_past(base);
        if let Some(run) = self.runs.get_mut(index).filter(|run| run.info.base == base && run.era == era) {
            run.header = Some(header);
        }
    }

    /// Fills `buffer` with the bytes that the last written segment has from `position` on. Returns `false` if that is
    /// another segment, or if some of the bytes are not in memory. **Copies** them.
    pub fn copy_written(&self, segment: u64, position: u64, buffer: &mut [u8]) -> bool {
        let reaches = |run: &&TailRun| run.segment == segment && run.info.span.end() > position;
        let mut missing = buffer.len();
        for run in self.runs.range(..self.written).rev().take_while(reaches) {
            let Some(header) = &run.header else { return false };
            missing -= copy_overlap(header, run.info.span.header, buffer, position);
            let mut slice_at = run.info.span.payload;
            for slice in run.payload.slices() {
                missing -= copy_overlap(slice, slice_at, buffer, position);
                slice_at += slice.len() as u64;
            }
        }
        missing == 0
    }

    /// Removes written runs up to `upto` that were ordered in `era` or earlier, oldest first. Returns their memory in
    /// bytes and their shared buffers, which the caller must drop without holding a lock.
    pub fn evict(&mut self, upto: Offset, era: u64) -> (u64, Evicted) {
        let goes = |run: &TailRun| run.info.next_offset <= upto && run.era <= era;
        let reach = self.runs.partition_point(goes).min(self.written);
        let (mut bytes, mut gone) = (0, Evicted::new());
        for run in self.runs.range_mut(..reach) {
            bytes += run.memory_bytes();
            self.floor = run.info.next_offset;
            gone.extend(run.payload.take_shared());
        }
        self.runs.drain(..reach);
        self.written -= reach;
        (bytes, gone)
    }

    /// Removes the runs that extend past `from`, so that the log ends at `end`. Returns the memory in bytes of the
    /// written runs among them.
    pub fn cut(&mut self, from: Offset, end: Offset) -> u64 {
        let keep = self.runs.partition_point(|run| run.info.next_offset <= from);
        let bytes = self.runs.range(keep.min(self.written)..self.written).map(TailRun::memory_bytes).sum();
        self.runs.truncate(keep);
        self.written = self.written.min(keep);
        self.floor = self.floor.min(end);
        bytes
    }

    /// Changes the segment number of runs after their segment got a new one.
    pub fn renumber(&mut self, from: u64, to: u64) {
        self.runs.iter_mut().filter(|run| run.segment == from).for_each(|run| run.segment = to);
    }

    /// Removes the unwritten runs of a log that can no longer write. Returns the position of the first one.
    pub fn drop_unwritten(&mut self) -> Option<FilePosition> {
        let first = self.runs.get(self.written).map(TailRun::position);
        self.runs.truncate(self.written);
        first
    }

    /// Removes all runs. Everything below `floor` then counts as on disk. Returns the memory in bytes of the written
    /// runs.
    pub fn clear(&mut self, floor: Offset) -> u64 {
        let bytes = self.runs.range(..self.written).map(TailRun::memory_bytes).sum();
        *self = Self::new(floor);
        bytes
    }
}

/// Copies the bytes that two ranges of a file have in common, and returns their number.
fn copy_overlap(source: &[u8], source_at: u64, target: &mut [u8], target_at: u64) -> usize {
    let from = source_at.max(target_at);
    let upto = (source_at + source.len() as u64).min(target_at + target.len() as u64);
    if upto <= from {
        return 0;
    }
    let bytes = (upto - from) as usize;
    target[(from - target_at) as usize..][..bytes].copy_from_slice(&source[(from - source_at) as usize..][..bytes]);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_base::ids::LeaderEpoch;
    use chronik_base::time::Timestamp;

    #[test]
    fn the_first_run_past_an_offset_is_found_at_any_position() {
        for runs in 0..40 {
            let mut tail = Tail::new(Offset(5));
            let mut base = Offset(5);
            for number in 0..runs {
                // Runs of one, two and three offsets.
                let next_offset = base + (1 + number % 3);
                let span = Boundary::default().next_span(0, false);
                let info = RunInfo { base, next_offset, max_timestamp: Timestamp::NONE, epoch: LeaderEpoch(0), span };
                tail.push(TailRun { info, payload: Payload::default(), header: None, segment: 0, era: 0 });
                base = next_offset;
            }
            for offset in 0..base.0 + 3 {
                let found = tail.past(Offset(offset)).next().map(|run| run.info.base);
                let expected =
                    tail.runs.iter().find(|run| run.info.next_offset > Offset(offset)).map(|run| run.info.base);
                assert_eq!(found, expected, "{offset} among {runs} runs");
            }
        }
    }
}
