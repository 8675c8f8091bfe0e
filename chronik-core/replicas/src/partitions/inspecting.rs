//! Reads a range of a log to find damaged records, in any storage engine. [`StoredLog`] is the log that is read.

use crate::engines::Engines;
use crate::partitions::damage::{DAMAGED_RANGES_MAX, repairable};
use chronik_core::causes::with_causes;
use chronik_core::compaction::progress;
use chronik_core::ids::{LogId, Offset};
use chronik_core::pending::Pending;
use chronik_core::wal::repair::{CorruptData, Damage, Inspected};
use chronik_core::wal::{Chunk, ReadRange, Wal, WalError};
use chronik_runtime::Runtime;
use futures_util::FutureExt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Bytes that are checked at a time.
const PIECE_BYTES: usize = 1 << 20;
/// An error of input counts after so many attempts, with this pause between them.
const ATTEMPTS: u32 = 3;
const PAUSE: Duration = Duration::from_millis(200);

/// In a plug-in, so many damaged runs in a row are examined one by one. The end of a longer range is found by a binary search,
/// which may pass over intact runs.
const SINGLE_RUNS_MAX: usize = 100;

/// The log of a replica. It may be open although its replica is not, because the recovery has found damage.
#[derive(Clone)]
pub struct StoredLog {
    pub id: LogId,
    pub log: Arc<dyn Wal>,
    pub runtime: Runtime,
    pub engines: Arc<Engines>,
    /// The check gets only the processor time that everything else leaves.
    pub is_background: bool,
    /// The log is not on the disk of the serving one. The caller limits the time of its calls.
    pub is_stale_copy: bool,
}

/// Plug-ins report the causes of their errors as text.
fn lacks_resources(why: &WalError) -> bool {
    let text = with_causes(why).to_lowercase();
    ["memory", "open files", "temporarily"].iter().any(|words| text.contains(words))
}

impl StoredLog {
    /// Runs a job with the files of the log. It fails if their disk goes offline meanwhile.
    pub async fn blocking<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, WalError> + Send + 'static,
    ) -> Result<T, WalError> {
        let job = self.runtime.blocking(job);
        if self.is_stale_copy { job.await } else { self.engines.unless_disk_fails(self.id, job).await? }
    }

    /// `None` if the log was never compacted.
    pub async fn compacted_to(&self) -> Result<Option<Offset>, WalError> {
        let saved = Pending::start(|done| self.log.meta_get(progress::META_KEY, done)).await?;
        Ok(saved.map(|saved| progress::Progress::decode(&saved).map_or(Offset(i64::MAX), |it| it.upto)))
    }

    /// An ordinary read, which may be served from memory.
    pub async fn read(&self, range: Range<Offset>) -> Result<Chunk, WalError> {
        let range = ReadRange { from: range.start, upto: range.end, max_bytes: PIECE_BYTES, min_one: true };
        Pending::start(|done| self.log.read(range, done)).await
    }

    /// Checks the first piece of the range that is stored, and removes it from the range. `None` if there is none.
    pub async fn next(&self, range: &mut Range<Offset>) -> Result<Option<Inspected>, WalError> {
        let mut attempts = 1;
        loop {
            let state = self.log.state();
            let left = range.start.max(state.start)..range.end.min(state.written_end);
            if left.is_empty() {
                return Ok(None);
            }
            match self.inspect(left, attempts == ATTEMPTS).await {
                Ok(found) => {
                    range.start = match &found {
                        Inspected::Intact(chunk) if chunk.bytes.is_empty() => return Ok(None),
                        Inspected::Intact(chunk) => chunk.next_offset,
                        Inspected::Damaged(damage) => damage.offsets.end,
                    };
                    return Ok(Some(found));
                }
                Err(WalError::Io(_) | WalError::OutOfRange { .. }) if attempts < ATTEMPTS => attempts += 1,
                Err(why) => return Err(why),
            }
            self.runtime.sleep(PAUSE).await;
        }
    }

    /// The damage in a range, without the damaged bytes.
    pub async fn survey(&self, mut range: Range<Offset>) -> Result<Vec<Damage>, WalError> {
        let mut found = Vec::new();
        while found.len() < DAMAGED_RANGES_MAX
            && let Some(piece) = self.next(&mut range).await?
        {
            if let Inspected::Damaged(mut damage) = piece {
                if let CorruptData::Run { bytes, .. } = &mut damage.corrupt_data {
                    std::mem::take(bytes);
                }
                found.push(damage);
            }
        }
        Ok(found)
    }

    async fn inspect(&self, range: Range<Offset>, is_last_attempt: bool) -> Result<Inspected, WalError> {
        if let Some(log) = repairable(&*self.log) {
            let inspect = move || log.inspect(range, PIECE_BYTES);
            return match self.is_background {
                true => self.engines.unless_disk_fails(self.id, self.runtime.background(inspect)).await?,
                false => self.blocking(inspect).await,
            };
        }
        let end = self.log.state().written_end;
        // An engine may fail a whole read because of a later run.
        let corrupt_data = match self.read(range.start..end).await {
            Ok(chunk) => return Ok(Inspected::Intact(chunk)),
            Err(WalError::Corrupt { .. }) => CorruptData::Unknown,
            Err(why @ WalError::Io(_)) if is_last_attempt && !lacks_resources(&why) => CorruptData::Unreadable,
            Err(why) => return Err(why),
        };
        if let Ok(chunk) = self.read_one(range.start..end).await {
            return Ok(Inspected::Intact(chunk));
        }
        let mut bad = range.start;
        for _ in 0..if corrupt_data == CorruptData::Unknown { SINGLE_RUNS_MAX } else { 0 } {
            // A read that ends inside the damaged run returns nothing, and succeeds.
            let next = first_after(bad..end, |upto| self.read_one(bad..upto).map(|read| read.is_err())).await;
            if next == end || self.read_one(next..end).await.is_ok() {
                return Ok(Inspected::Damaged(Damage { offsets: range.start..next, corrupt_data }));
            }
            bad = next;
        }
        let good = first_after(bad..end, |from| self.read_one(from..end).map(|read| read.is_ok())).await;
        Ok(Inspected::Damaged(Damage { offsets: range.start..good, corrupt_data }))
    }

    /// Reads the first run, if it ends in the range.
    async fn read_one(&self, range: Range<Offset>) -> Result<Chunk, WalError> {
        let range = ReadRange { from: range.start, upto: range.end, max_bytes: 0, min_one: true };
        Pending::start(|done| self.log.read(range, done)).await
    }
}

/// The first offset after the start of the range from which on a condition holds, or else the end.
async fn first_after<F: Future<Output = bool>>(mut range: Range<Offset>, holds: impl Fn(Offset) -> F) -> Offset {
    let mut step = 1_u64;
    while range.end.since(range.start) > 1 {
        let tried = range.start + step.min(range.end.since(range.start) / 2) as i64;
        if holds(tried).await {
            range.end = tried;
        } else {
            range.start = tried;
        }
        step = step.saturating_mul(2);
    }
    range.end
}
