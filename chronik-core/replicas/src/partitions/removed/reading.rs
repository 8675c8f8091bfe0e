//! Reads the records for one file, also from a log with damage.

use chronik_core::ids::Offset;
use chronik_core::pending::Pending;
use chronik_core::wal::{Chunk, ReadRange, Wal, WalError};
use chronik_runtime::yield_now;
use std::ops::Range;

/// A file ends with the batch that reaches this size. It is held in memory, and costs two syncs.
const FILE_BYTES: usize = 4 << 20;
/// A search for the end of damage tries each of the first offsets, and then steps by this fraction of its distance. A missing
/// segment may have millions of offsets.
const STEP_DIVISOR: i64 = 1024;

/// The first records of a range.
pub(super) enum Portion {
    Intact { upto: Offset, batches: Vec<u8> },
    Damaged { upto: Offset },
}

/// `None` if the records are damaged.
async fn read(log: &dyn Wal, offsets: Range<Offset>, max_bytes: usize) -> Result<Option<Chunk>, WalError> {
    yield_now().await;
    let range = ReadRange { from: offsets.start, upto: offsets.end, max_bytes, min_one: true };
    match Pending::start(|done| log.read(range, done)).await {
        Err(WalError::Corrupt { .. }) => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// The range must not be empty. **Copies** the batches. Returns [`WalError::Corrupt`] if the log has failed because of damage, as that
/// of a plug-in does. It would fail again after each opening.
pub(super) async fn read_portion(log: &dyn Wal, offsets: Range<Offset>) -> Result<Portion, WalError> {
    let mut batches = Vec::new();
    let mut upto = offsets.start;
    let mut reads_singly = false;
    let mut has_damage = false;
    while upto < offsets.end && batches.len() < FILE_BYTES {
        let max_bytes = if reads_singly { 0 } else { FILE_BYTES - batches.len() };
        let outcome = read(log, upto..offsets.end, max_bytes).await;
        has_damage |= matches!(outcome, Ok(None));
        match outcome {
            Err(WalError::Failed(_)) if has_damage => return Err(WalError::Corrupt { offset: upto }),
            Ok(Some(chunk)) if chunk.bytes.is_empty() => upto = offsets.end,
            Ok(Some(chunk)) => {
                chunk.bytes.slices().for_each(|slice| batches.extend_from_slice(slice));
                upto = chunk.next_offset;
            }
            // The first batches of the failed read may be intact.
            _ if !reads_singly => reads_singly = true,
            _ if !batches.is_empty() => break,
            Ok(None) => return Ok(Portion::Damaged { upto: end_of_damage(log, offsets).await? }),
            Err(why) => return Err(why),
        }
    }
    Ok(Portion::Intact { upto, batches })
}

async fn end_of_damage(log: &dyn Wal, offsets: Range<Offset>) -> Result<Offset, WalError> {
    let mut at = offsets.start + 1;
    while at < offsets.end && read(log, at..offsets.end, 0).await?.is_none() {
        at = at + (1 + (at.0 - offsets.start.0) / STEP_DIVISOR);
    }
    Ok(at.min(offsets.end))
}
