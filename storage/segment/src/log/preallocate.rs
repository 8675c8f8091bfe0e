//! Preallocation: zeros written after the log's end while its syncs are small.
//!
//! A sync of a file that has grown must also make the new length and blocks durable, through the journal of the file
//! system. A sync of existing blocks need not. Measured with 1 to 64 KiB per sync: 130 to 200 µs for a growing file, 80
//! to 125 µs for preallocated blocks. Writing zeros costs as much as writing data. Therefore only logs with frequent
//! small syncs are preallocated, where one range serves many syncs. The number of such logs is limited as well: with a
//! thousand, syncs became slower.
//!
//! Correctness does not depend on the zeros. Recovery treats them as the end of the log, and closing, sealing and
//! truncating remove them.

use crate::disk::DiskFile;
use crate::extent::Boundary;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Maximum number of preallocated logs per engine. At 64 logs, preallocation has neither a benefit nor a cost.
const LOGS_MAX: usize = 64;

/// Number of logs that are preallocated.
#[derive(Clone, Debug, Default)]
pub struct PreallocatedLogs(Arc<AtomicUsize>);

impl PreallocatedLogs {
    pub(super) fn enter(&self, logs_max: usize) -> Option<Permit> {
        let more = |logs| (logs < logs_max).then_some(logs + 1);
        let entered = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, more);
        entered.is_ok().then(|| Permit(self.clone()))
    }
}

/// Counts one log.
#[derive(Debug)]
pub(super) struct Permit(PreallocatedLogs);

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Largest sync that counts as small.
const SMALL_BYTES: u64 = 64 << 10;

/// Number of consecutive small syncs after which zeros are written.
const SMALL_ROUNDS: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct Preallocation {
    /// Number of the segment whose file is preallocated, and the end of its zeros.
    reach: Option<(u64, u64)>,
    small_rounds: u32,
    permit: Option<Permit>,
}

impl Preallocation {
    /// Records that a sync of this many bytes begins.
    pub(super) fn record_round(&mut self, bytes: u64) {
        self.small_rounds = match bytes {
            0 => self.small_rounds,
            1..=SMALL_BYTES => self.small_rounds.saturating_add(1),
            _ => 0,
        };
    }

    /// Records that the journal has made a round durable. Zeros do not make such a sync faster.
    pub(super) fn record_journal_round(&mut self) {
        self.small_rounds = 0;
    }

    /// Range to fill with zeros when the segment's data ends at `end`.
    pub(super) fn due(
        &mut self,
        logs: &PreallocatedLogs,
        segment: u64,
        end: u64,
        window_bytes: u64,
        segment_bytes: u64,
    ) -> Option<Range<u64>> {
        let there = self.reach.is_some_and(|(number, upto)| number == segment && end < upto);
        let upto = segment_bytes.min(end + window_bytes);
        if self.small_rounds < SMALL_ROUNDS || there || end >= upto {
            return None;
        }
        self.permit = self.permit.take().or_else(|| logs.enter(LOGS_MAX));
        self.permit.is_some().then_some(end..upto)
    }

    pub(super) fn wrote(&mut self, segment: u64, upto: u64) {
        self.reach = Some((segment, upto));
    }

    /// Whether zeros follow the data of the segment.
    pub(super) fn is_in(&self, segment: u64) -> bool {
        self.reach.is_some_and(|(number, _)| number == segment)
    }

    /// The zeros were removed, or the segment is no longer the last one.
    pub(super) fn forget(&mut self) {
        self.reach = None;
        self.permit = None;
    }
}

pub(super) static ZEROS: [u8; 32 << 10] = [0; 32 << 10];

/// Removes all frames after `end` from the file. This is neither atomic nor durable.
pub fn cut_file(file: &dyn DiskFile, end: Boundary) -> io::Result<()> {
    // In this order, so that a full disk has space for the zeros if the file system copies on write.
    file.set_len(end.data)?;
    write_zeros(file, end.free_slots())
}

/// Writes zeros to a range of the file.
pub fn write_zeros(file: &dyn DiskFile, range: Range<u64>) -> io::Result<()> {
    let mut position = range.start;
    while position < range.end {
        let mut left = (range.end - position) as usize;
        let mut slices = Vec::new();
        while left > 0 {
            let part = &ZEROS[..left.min(ZEROS.len())];
            slices.push(IoSlice::new(part));
            left -= part.len();
        }
        match file.write_at(&slices, position)? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => position += written as u64,
        }
    }
    Ok(())
}
