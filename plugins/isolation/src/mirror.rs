//! What the broker knows of a log in another process: its last reported state, and the changes that were sent since.
//!
//! Invariant: the state includes each append and each truncation of the suffix from its call on, as the contract requires. The
//! written and the durable end rise only with a report, or with a reset.

use crate::failure::Failure;
use chronik_base::ids::{LeaderEpoch, Offset};
use chronik_base::time::Timestamp;
use chronik_base::wal::{LogState, SegmentInfo};
use std::collections::VecDeque;

/// A call that takes effect in the order of the calls.
#[derive(Clone, Copy)]
pub(crate) enum Change {
    Append { next_offset: Offset, epoch: LeaderEpoch, max_timestamp: Timestamp, bytes: u64 },
    TruncateSuffix(Offset),
    Reset(Offset),
    Roll,
}

#[derive(Default)]
pub(crate) struct Mirror {
    reported: LogState,
    segments: Vec<SegmentInfo>,
    /// The changes that the report lacks, with the numbers of their requests. The queue to the process bounds them.
    unreported: VecDeque<(u64, Change)>,
    /// The reported state with these changes.
    state: LogState,
    /// Why the log takes no changes until it is opened again.
    pub failed: Option<Failure>,
    pub is_closed: bool,
}

impl Change {
    fn apply(self, state: &mut LogState) {
        match self {
            Self::Append { next_offset, epoch, max_timestamp, bytes } => {
                (state.end, state.last_epoch) = (next_offset, epoch);
                state.max_timestamp = state.max_timestamp.max(max_timestamp);
                state.bytes = state.bytes.saturating_add(bytes);
            }
            Self::TruncateSuffix(from) if (state.start..state.end).contains(&from) => {
                // Only the engine knows the epoch of the last remaining run. The lowest one refuses no valid append.
                (state.end, state.last_epoch) = (from, LeaderEpoch(0));
                (state.written_end, state.durable_end) = (state.written_end.min(from), state.durable_end.min(from));
            }
            Self::Reset(start) => {
                let (end, written_end, durable_end, max_timestamp) = (start, start, start, Timestamp::NONE);
                *state = LogState { start, end, written_end, durable_end, max_timestamp, ..LogState::default() };
            }
            Self::TruncateSuffix(_) | Self::Roll => {}
        }
    }
}

/// Adds the records up to the log's end to the last segment. Its timestamp may become too high, so that it is deleted later.
fn extend_last(segments: &mut [SegmentInfo], state: &LogState) {
    if let [others @ .., last] = segments
        && !last.sealed
        && last.end < state.end
    {
        (last.end, last.max_timestamp) = (state.end, state.max_timestamp);
        last.bytes = others.iter().fold(state.bytes, |rest, segment| rest.saturating_sub(segment.bytes));
    }
}

impl Mirror {
    pub fn state(&self) -> LogState {
        self.state
    }

    pub fn sent(&mut self, number: u64, change: Change) {
        change.apply(&mut self.state);
        self.unreported.push_back((number, change));
    }

    /// The log had this state after the request with this number.
    pub fn report_state(&mut self, number: u64, state: LogState) {
        let reported = self.unreported.partition_point(|(sent, _)| *sent <= number);
        self.unreported.drain(..reported);
        (self.reported, self.state) = (state, state);
        self.unreported.iter().for_each(|(_, change)| change.apply(&mut self.state));
    }

    pub fn report_segments(&mut self, (unchanged, others): (usize, Vec<SegmentInfo>)) {
        self.segments.truncate(unchanged);
        self.segments.extend(others);
    }

    /// Empty during a truncation of the suffix or a reset, since only the engine knows what remains.
    pub fn segments(&self) -> Vec<SegmentInfo> {
        let (mut segments, mut state) = (self.segments.clone(), self.reported);
        for (_, change) in &self.unreported {
            change.apply(&mut state);
            match change {
                Change::Append { .. } => {}
                Change::TruncateSuffix(_) | Change::Reset(_) => return Vec::new(),
                Change::Roll => {
                    extend_last(&mut segments, &state);
                    let Some(last) = segments.last_mut().filter(|last| !last.sealed && last.base < last.end) else {
                        continue;
                    };
                    last.sealed = true;
                    let (base, max_timestamp) = (last.end, Timestamp::NONE);
                    segments.push(SegmentInfo { base, end: base, bytes: 0, max_timestamp, sealed: false });
                }
            }
        }
        extend_last(&mut segments, &state);
        segments
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_from_before_a_truncation_does_not_make_later_records_durable() {
        let append = |next| Change::Append {
            next_offset: Offset(next),
            epoch: LeaderEpoch(1),
            max_timestamp: Timestamp(5),
            bytes: 10,
        };
        let ends = |mirror: &Mirror| [mirror.state.durable_end.0, mirror.state.written_end.0, mirror.state.end.0];
        let all_at = |end| LogState { end, written_end: end, durable_end: end, ..LogState::default() };
        let mut mirror = Mirror::default();
        for (number, change) in [(1, append(10)), (2, Change::TruncateSuffix(Offset(4))), (3, append(12))] {
            mirror.sent(number, change);
        }
        assert_eq!(ends(&mirror), [0, 0, 12]);
        mirror.report_state(1, all_at(Offset(10)));
        assert_eq!(ends(&mirror), [4, 4, 12]);
        mirror.report_state(3, all_at(Offset(12)));
        assert_eq!(ends(&mirror), [12, 12, 12]);
    }
}
