//! Ordering an append: all checks and the assignment of the run's position, under the log's lock and without system
//! calls.

use super::in_files::RUN_BYTES_MIN;
use super::{Answer, Op, QueuedRun, SegmentLog, Tables};
use crate::disk_space::NoSpace;
use crate::extent::TABLE_RUN_BYTES_MAX;
use crate::frame::HEADER_BYTES;
use crate::segment::{RunInfo, Segment, SegmentFile};
use crate::tail::TailRun;
use chronik_base::ids::TopicId;
use chronik_base::pending::Done;
use chronik_base::wal::{Appended, Refused, Rejected, Run};
use std::sync::Arc;

/// A table costs each sync a further write of the device. If so few runs share a sync, those that can be sent from the file by
/// themselves begin no table.
const RUNS_OF_SMALL_SYNC: usize = 4;

impl QueuedRun {
    pub(super) fn frame_bytes(&self) -> u64 {
        (HEADER_BYTES + self.payload.len()) as u64
    }
}

impl SegmentLog {
    /// Whether a run of this size begins an extent with a table, if the log has format 2.
    pub(super) fn suits_table(&self, payload_bytes: u32) -> bool {
        (self.shared.options.table_from_bytes..=TABLE_RUN_BYTES_MAX).contains(&payload_bytes)
    }

    pub(super) fn order_append(&self, run: Run, done: Done<Answer<Appended>>) -> Result<(), Box<Rejected>> {
        let frame_bytes = (HEADER_BYTES + run.bytes.len()) as u64;
        let run_bytes_max = self.shared.options.run_bytes_max as usize;
        let mut inner = self.inner();
        let why = if inner.closing.closed {
            Some(Refused::Closed)
        } else if inner.failed.is_some() {
            Some(Refused::Failed)
        } else if inner.writer.is_adding_file {
            Some(Refused::Busy)
        } else if run.base < inner.offsets.end || run.next_offset <= run.base {
            Some(Refused::OutOfOrder { expected: inner.offsets.end })
        } else if run.epoch < inner.offsets.last_epoch {
            Some(Refused::Fenced { current: inner.offsets.last_epoch })
        } else if run.bytes.len() > run_bytes_max {
            Some(Refused::TooLarge { max: run_bytes_max })
        } else {
            // Logs with negative partitions have the checkpoints that are needed before records are deleted.
            match self
                .shared
                .space_budget
                .take(frame_bytes, self.id.topic == TopicId::METADATA || self.id.partition < 0)
            {
                Ok(()) => None,
                Err(NoSpace::Memory) => Some(Refused::Busy),
                Err(NoSpace::Device) => {
                    self.shared.probe_space();
                    Some(Refused::Full)
                }
            }
        };
        if let Some(why) = why {
            return Err(Box::new(Rejected { why, run }));
        }

        let (previous_end, era, segment_bytes) = (inner.offsets.end, inner.era, inner.segment_bytes);
        let fits = |last: &Segment| {
            !last.sealed && (last.is_empty() || last.boundary.used_bytes() + frame_bytes <= segment_bytes)
        };
        if !inner.segments.back().is_some_and(fits) {
            if let Some(last) = inner.segments.back_mut() {
                last.sealed = true;
            }
            let number = self.shared.next_segment_number();
            let file = SegmentFile::new(number, self.id, run.base, self.dir.clone());
            inner.segments.push_back(Segment::new(Arc::new(file), previous_end));
            inner.segments_changed();
        }
        // Fits: `run_bytes_max` is a `u32`.
        let payload_bytes = run.bytes.len() as u32;
        let slows_syncs = run.bytes.len() >= RUN_BYTES_MIN && inner.syncs.pacing.is_synced_every(RUNS_OF_SMALL_SYNC);
        let suits_table = self.suits_table(payload_bytes);
        let tables = inner.values.tables;
        // A table would add a buffered write to each direct one.
        let is_direct = self.direct_from_bytes(&inner).is_some_and(|from_bytes| frame_bytes >= from_bytes);
        let begins_table = suits_table && !slows_syncs && !is_direct && tables == Tables::Yes;
        let Some(last) = inner.segments.back_mut() else {
            unreachable!("a segment was added above if there was none");
        };
        let info = RunInfo::of(&run, last.boundary.next_span(payload_bytes, begins_table));
        last.push(info);
        let segment = last.file.clone();
        inner.offsets.end = run.next_offset;
        inner.offsets.last_epoch = run.epoch;
        inner.tail.push(TailRun { info, payload: run.bytes.clone(), header: None, segment: segment.number, era });
        inner.writer.queue.push_back(Op::Append(QueuedRun {
            segment,
            info,
            previous_end,
            payload: run.bytes,
            era,
            done,
        }));
        if suits_table && tables == Tables::Allowed {
            inner.values.tables = Tables::Requested;
            drop(inner);
            self.store_format();
        }
        Ok(())
    }
}
