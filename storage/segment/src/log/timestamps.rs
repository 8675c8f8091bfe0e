//! Finds the first run at or after a time, by the greatest timestamps of segments and blocks.

use super::SegmentLog;
use super::lookup::{LookupError, View, block_range};
use super::read::{ATTEMPTS_MAX, Try};
use crate::disk::Wait;
use crate::index::block_of;
use crate::segment::Segment;
use chronik_base::ids::Offset;
use chronik_base::time::Timestamp;
use chronik_base::wal::WalError;

impl SegmentLog {
    pub(super) fn try_offset_for_timestamp(&self, from: Offset, time: Timestamp, wait: Wait) -> Try<Option<Offset>> {
        let mut from = from;
        for _ in 0..ATTEMPTS_MAX {
            let inner = self.inner();
            if inner.closing.closed {
                return Try::Answer(Err(WalError::Closed));
            }
            let holds = |segment: &&Segment| segment.end > from && segment.live_max_timestamp >= time;
            let Some(segment) = inner.segments.iter().find(holds) else {
                return Try::Answer(Ok(None));
            };
            let (view, end) = (View::from(segment), segment.end);
            // A matching run may lie before `from`.
            let begins_before = segment.file.base < from && inner.offsets.start < from;
            let start = inner.offsets.start.max(from);
            drop(inner);
            match self.first_at(&view, start, time, wait) {
                Ok(None) if begins_before => from = end,
                Err(LookupError::Stale) | Ok(None) => {}
                // The start has moved during the read, and freed space reads as zeros.
                Err(LookupError::Damaged(_)) if start < self.inner().offsets.start => {}
                outcome => return outcome.into(),
            }
        }
        Err(LookupError::Stale).into()
    }

    /// The first run in the segment that extends past `start` and has a timestamp at or after `time`.
    fn first_at(&self, view: &View, start: Offset, time: Timestamp, wait: Wait) -> Result<Option<Offset>, LookupError> {
        let entries = self.all_entries(view, wait)?;
        for index in block_of(&entries, start).unwrap_or(0)..entries.len() {
            if entries[index].max_timestamp >= time {
                let runs = self.runs_in(&view.file, block_range(&entries, index, view.boundary.header), wait)?;
                let hit = runs.iter().find(|run| run.next_offset > start && run.max_timestamp >= time);
                if let Some(run) = hit {
                    return Ok(Some(run.base));
                }
            }
        }
        Ok(None)
    }
}
