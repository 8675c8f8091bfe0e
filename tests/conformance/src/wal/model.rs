//! A simple and slow model of a log, a list of runs. Tests compare it with the log after every step of a history.

use super::driver::{Log, everything, run_of};
use super::expect::{Shown, fails, holds, ok, same, same_bytes, wrong};
use chronik_base::ids::Offset;
use chronik_base::payload::Payload;
pub use chronik_base::rng::Rng;
use chronik_base::time::Timestamp;
use chronik_base::wal::{ReadRange, Run, WalError};

/// How much of a run's content a message shows.
const SHOWN_BYTES: usize = 16;

#[derive(Clone, Debug, Default)]
pub struct Model {
    pub start: i64,
    pub end: i64,
    pub epoch_before_start: i32,
    pub runs: Vec<Run>,
    /// The engine replaces segments, so that histories contain compactions.
    pub compacts: bool,
}

impl Model {
    /// The runs that reach past the start.
    pub fn live(&self) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(|run| run.next_offset.0 > self.start)
    }

    pub fn last_epoch(&self) -> i32 {
        self.live().last().map_or(self.epoch_before_start, |run| run.epoch.0)
    }

    pub fn append(&mut self, run: Run) {
        self.end = run.next_offset.0;
        self.runs.push(run);
    }

    /// Whether the log may be truncated at this offset.
    pub fn is_boundary(&self, at: i64) -> bool {
        let inside = |run: &Run| run.base.0 < at && at < run.next_offset.0;
        at == self.start || self.start <= at && at <= self.end && !self.live().any(inside)
    }

    pub fn truncate_suffix(&mut self, from: i64) {
        if from < self.end {
            self.runs.retain(|run| run.next_offset.0 <= from);
            self.end = self.live().last().map_or(self.start, |run| run.next_offset.0);
        }
    }

    pub fn truncate_prefix(&mut self, upto: i64) {
        if upto > self.start {
            let before = self.live().filter(|run| run.base.0 < upto).last();
            self.epoch_before_start = before.map_or(self.epoch_before_start, |run| run.epoch.0);
            self.start = upto;
        }
    }

    pub fn reset(&mut self, start: i64) {
        *self = Self { start, end: start, compacts: self.compacts, ..Self::default() };
    }

    /// Replaces some sealed and durable segments of the log by a part of their runs, and removes the other runs from the
    /// model. `None` if there are no such segments.
    pub fn compact(&mut self, log: &Log, rng: &mut Rng) -> Option<Result<(), WalError>> {
        let segmented = log.segmented().filter(|_| self.compacts)?;
        let durable_end = log.state().durable_end;
        let mut segments = segmented.segments();
        segments.retain(|segment| segment.sealed && segment.end <= durable_end);
        let first = rng.below(segments.len() as u64) as usize;
        let last = (first + rng.below(3) as usize).min(segments.len().checked_sub(1)?);
        let (base, end) = (segments[first].base, segments[last].end);
        let goes = |run: &Run, rng: &mut Rng| {
            let inside = base <= run.base && run.next_offset < end;
            inside && rng.below(2) == 0 || run.next_offset.0 <= self.start
        };
        let mut left = self.runs.clone();
        left.retain(|run| !goes(run, rng));
        let outcome = segmented.replace(base..end).and_then(|mut replacement| {
            let new = left.iter().filter(|run| base <= run.base && run.next_offset <= end);
            new.cloned().try_for_each(|run| replacement.append(run))?;
            replacement.commit()
        });
        self.runs = left;
        Some(outcome)
    }

    /// Makes the same random change to the log and the model.
    pub async fn step(&mut self, log: &Log, rng: &mut Rng) {
        match rng.below(20) {
            0 => {
                let from = self.start + rng.below((self.end - self.start + 1) as u64) as i64;
                let outcome = log.truncate_suffix(from).await;
                if self.is_boundary(from) {
                    self.truncate_suffix(from);
                    ok(outcome, format_args!("truncate_suffix(offset={from}), between runs"));
                } else {
                    fails(outcome, "CK_OUT_OF_RANGE", format_args!("truncate_suffix(offset={from}), inside a run"));
                }
            }
            1 => {
                let upto = self.start + rng.below((self.end - self.start + 1) as u64) as i64;
                let outcome = log.truncate_prefix(upto).await;
                ok(outcome, format_args!("truncate_prefix(offset={upto})"));
                self.truncate_prefix(upto);
            }
            2 if rng.below(10) == 0 => {
                let start = rng.below(10_000) as i64;
                let outcome = log.reset(start).await;
                ok(outcome, format_args!("reset(offset={start})"));
                self.reset(start);
            }
            3 => {
                log.sync().await;
            }
            4 => {
                if let Some(segmented) = log.segmented() {
                    segmented.roll();
                }
            }
            5 if self.compacts => {
                log.sync().await;
                let outcome = self.compact(log, rng);
                ok(outcome.transpose(), "the replacement of sealed and durable segments");
            }
            _ => {
                let gap = if rng.below(8) == 0 { rng.below(50) as i64 } else { 0 };
                let epoch = self.last_epoch() + i32::from(rng.below(16) == 0);
                let timestamp = if rng.below(10) == 0 { -1 } else { rng.below(1000) as i64 };
                let bytes = if rng.below(30) == 0 { 6000 } else { rng.below(300) as usize };
                let run = run_of(self.end + gap, 1 + rng.below(5) as i64, epoch, timestamp, bytes);
                self.append(run.clone());
                log.append(run).await;
            }
        }
    }

    /// Where the result of reading everything first differs from the model.
    fn difference(&self, read: &Payload) -> String {
        let read = read.to_bytes();
        let mut rest = &read[..];
        for run in self.live() {
            let (expected, offset) = (run.bytes.to_bytes(), run.base);
            let Some(after) = rest.strip_prefix(&expected[..]) else {
                // The content of a run begins with its own offsets.
                let found = String::from_utf8_lossy(&rest[..rest.len().min(SHOWN_BYTES)]);
                let expected = String::from_utf8_lossy(&expected[..expected.len().min(SHOWN_BYTES)]).into_owned();
                return format!(
                    "the run with offset {offset} ({expected:?} …) is expected, but {found:?} … is returned"
                );
            };
            rest = after;
        }
        format!("the log returns {} bytes after its last run", rest.len())
    }

    fn expect_all(&self, read: &Payload, all: &Payload, size: &str) {
        if read != all {
            panic!("the log in {size} reads: {}", self.difference(read));
        }
    }

    /// Compares the whole observable state.
    pub async fn compare(&self, log: &Log, rng: &mut Rng) {
        let state = log.state();
        same((state.start.0, state.end.0), (self.start, self.end), "ck_state.start and end");
        same(state.last_epoch.0, self.last_epoch(), "ck_state.last_epoch");
        let greatest = self.live().map(|run| run.max_timestamp).max().unwrap_or(Timestamp::NONE);
        same(state.max_timestamp, greatest, "ck_state.max_timestamp");

        let all: Payload = self.live().flat_map(|run| run.bytes.clone()).collect();
        if self.start < self.end {
            let read = log.read(everything(Offset(self.start))).await.bytes;
            self.expect_all(&read, &all, "large");
        }
        let read = log.read_all(Offset(self.start)).await;
        self.expect_all(&read, &all, "small");

        let from = self.start + rng.below((self.end - self.start + 1) as u64) as i64;
        let range = ReadRange {
            from: Offset(from),
            upto: Offset(from + rng.below(100) as i64),
            max_bytes: rng.below(2000) as usize,
            min_one: rng.below(2) == 0,
        };
        let chunk = log.read(range).await;
        let call = range.shown();
        let mut expected = self.live().filter(|run| run.next_offset.0 > from);
        let (mut at, mut bytes) = (Offset(from), Payload::new());
        while at < chunk.next_offset {
            let run = expected
                .next()
                .unwrap_or_else(|| wrong(chunk.next_offset, at, format_args!("ck_result.next_offset of {call}")));
            if bytes.is_empty() && at == range.from {
                same(chunk.base, run.base, format_args!("ck_result.offset of {call}"));
            }
            at = run.next_offset;
            bytes.append(run.bytes.clone());
        }
        same_bytes(&chunk.bytes, &bytes, &call);
        let is_within = chunk.next_offset <= range.upto || chunk.next_offset == range.from;
        holds(is_within, chunk.next_offset, "at most `upto`", format_args!("ck_result.next_offset of {call}"));
        if let Some(first) = self.live().find(|run| run.next_offset.0 > from) {
            let fits = first.next_offset <= range.upto && (range.min_one || first.bytes.len() <= range.max_bytes);
            same(chunk.next_offset > range.from, fits, format_args!("whether {call} returns a run"));
            let over = chunk.bytes.len() > range.max_bytes;
            // Runs without bytes may follow.
            let is_first_alone = range.min_one && chunk.bytes.len() == first.bytes.len();
            holds(!over || is_first_alone, chunk.bytes.len(), "at most max_bytes", format_args!("the bytes of {call}"));
        }

        let time = rng.below(1100) as i64;
        let found = self.live().find(|run| run.max_timestamp.0 >= time).map(|run| run.base);
        same(log.offset_for_timestamp(time).await, found, format_args!("offset_for_timestamp(time={time})"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_names_the_first_run_that_is_wrong() {
        let mut model = Model::default();
        [(0, 2), (2, 1), (3, 2)].iter().for_each(|&(base, count)| model.append(run_of(base, count, 0, 0, 40)));
        let read = |order: &[usize]| order.iter().flat_map(|&at| model.runs[at].bytes.clone()).collect::<Payload>();
        let reordered = model.difference(&read(&[0, 2, 1]));
        assert!(reordered.contains("the run with offset 2") && reordered.contains("<3+2@0>"), "{reordered}");
        assert!(model.difference(&read(&[0, 1])).contains("the run with offset 3"));
        assert_eq!(model.difference(&read(&[0, 1, 2, 2])), "the log returns 40 bytes after its last run");
    }
}
