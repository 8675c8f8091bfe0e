//! Repeats in a future or shadow log the replacements that it has missed, with the batches that the serving log has
//! now.
//!
//! The segments of the two logs end at different offsets, and a log replaces only whole segments of its own. So a
//! *piece* is a range of segments of the future or shadow log that begins and ends where a batch of the serving log
//! does. It becomes one segment. If that would be too large, the rest of the log is copied again instead.

use super::copying::{Both, CHUNK_BYTES, Stopped};
use super::task::{TICK, Task};
use super::{FutureLogs, Wanted};
use crate::engines::paired_log::{NamedLog, PairedLog};
use crate::engines::pairing::{Pairing, in_words};
use chronik_core::batch::batches;
use chronik_core::ids::{Offset, TopicId};
use chronik_core::wal::{Cause, Run, SegmentInfo, Segmented, Wal, WalError};
use chronik_runtime::lock;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The time limit for one call of a replacement. Its commit makes a whole segment durable.
const CALL_WITHIN: Duration = Duration::from_secs(300);
/// A piece may be this many times as large as a serving segment. It overlaps two of them, unless fillers hide its borders.
const PIECE_SEGMENTS_MAX: u64 = 3;
/// A piece may always be this large, so that logs with small segments are rarely copied again.
const PIECE_BYTES_ALLOWED: u64 = if cfg!(test) { 0 } else { 64 << 20 };

/// The right to replace segments in a future or shadow log of a topic. These calls block a thread, and the engine may
/// never answer. So each topic has one permit, which is released when its last call has returned.
pub(super) type ReplacePermit = OwnedSemaphorePermit;

impl FutureLogs {
    /// Waits for the topic's permit. Replicas get it in the order in which they ask.
    async fn permit_to_replace(&self, topic: TopicId) -> ReplacePermit {
        let queue = {
            let mut queues = lock(&self.replacing);
            queues.retain(|_, queue| queue.strong_count() > 0);
            let queue = queues.get(&topic).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(Semaphore::new(1)));
            queues.insert(topic, Arc::downgrade(&queue));
            queue
        };
        queue.acquire_owned().await.expect("the semaphore is never closed")
    }
}

impl Task {
    /// The replica's compaction continues while it waits for other replicas.
    pub(super) async fn wait_for_permit(
        &self,
        wanted: &Wanted,
        log: &PairedLog,
        pairing: &Pairing,
    ) -> Result<Arc<ReplacePermit>, Stopped> {
        let mut permit = std::pin::pin!(self.all.permit_to_replace(self.id.topic));
        loop {
            if let Ok(permit) = self.all.runtime.timeout(TICK, &mut permit).await {
                return Ok(Arc::new(permit));
            }
            log.pause_compaction(false);
            self.check(wanted, log)?;
            self.check_space()?;
            pairing.ended().map_or(Ok(()), |why| Err(Stopped::Failed(why)))?;
        }
    }
}

/// The work on one piece. Its methods return `None` if the serving log has changed meanwhile.
pub(super) struct Piece<'a> {
    pub task: &'a Task,
    pub wanted: &'a Wanted,
    pub log: &'a PairedLog,
    pub second: &'a NamedLog,
    pub pairing: &'a Pairing,
    pub permit: Arc<ReplacePermit>,
}

/// The first segment that ends above this offset.
fn segment_with(segments: &[SegmentInfo], offset: Offset) -> Option<&SegmentInfo> {
    segments.iter().find(|segment| segment.end > offset)
}

fn lacks_segment(offset: Offset) -> Stopped {
    Stopped::Failed(format!("it lists no sealed segment with offset {offset}"))
}

impl Piece<'_> {
    /// Replaces the first piece of the missed offsets, and returns its end.
    pub(crate) async fn replace_first(&self, missed: Range<Offset>) -> Result<Option<Offset>, Stopped> {
        let truncations = self.log.truncations();
        // The future or shadow log may still list segments that it is about to remove.
        if self.log.changes().is_none() || self.pairing.is_changing() {
            return Ok(None);
        }
        let state = self.log.state();
        let stored = missed.start.max(state.start)..missed.end.min(state.end);
        if stored.is_empty() {
            return Ok(Some(missed.end));
        }
        let replaced = async {
            let Some(range) = self.first_of(stored, state.start).await? else { return Ok(None) };
            self.replace(range, state.start).await
        };
        match replaced.await {
            // An engine refuses to replace segments that were truncated or deleted.
            Err(Stopped::Failed(_)) if self.log.truncations() != truncations => Ok(None),
            outcome => outcome,
        }
    }

    fn both(&self) -> Both<'_> {
        self.task.both(self.log, self.second)
    }

    fn segments_of_second(&self) -> Vec<SegmentInfo> {
        self.second.log.segmented().map(Segmented::segments).unwrap_or_default()
    }

    async fn sync(&self, upto: Offset) -> Result<(), Stopped> {
        self.both().call(|log, done| log.sync(upto, done)).await.map(drop)
    }

    /// Where the serving log's batch with this offset begins.
    async fn batch_start(&self, offset: Offset) -> Result<Option<Offset>, Stopped> {
        let end = self.log.state().end;
        let Some(chunk) = self.both().read(offset, end, 1).await? else { return Ok(None) };
        let first = batches(&chunk.bytes).next().and_then(Result::ok);
        Ok(Some(first.map_or(offset, |batch| batch.header.base_offset)))
    }

    /// The first piece of these offsets, in logs that begin at `start`.
    async fn first_of(&self, missed: Range<Offset>, start: Offset) -> Result<Option<Range<Offset>>, Stopped> {
        let Some(from) = self.piece_start(missed.start, start).await? else { return Ok(None) };
        // It has at least the offsets of one serving segment, so that small segments are merged in both logs.
        let serving = self.log.segments();
        let serving_end = segment_with(&serving, from.max(start)).map_or(missed.end, |segment| segment.end);
        let last_offset = serving_end.min(missed.end).0 - 1;
        let upto = self.piece_end(Offset(last_offset).max(missed.start)).await?;
        Ok(upto.map(|upto| from..upto))
    }

    /// The last possible beginning of a piece with this offset.
    async fn piece_start(&self, mut offset: Offset, start: Offset) -> Result<Option<Offset>, Stopped> {
        let segments = self.segments_of_second();
        loop {
            let segment = segment_with(&segments, offset).filter(|segment| segment.base <= offset);
            let base = segment.ok_or_else(|| lacks_segment(offset))?.base;
            if base <= start {
                return Ok(Some(base));
            }
            let Some(batch_start) = self.batch_start(base).await? else { return Ok(None) };
            if batch_start >= base {
                return Ok(Some(base));
            }
            offset = batch_start.max(start);
        }
    }

    /// The first possible end of a piece with this offset. It is durable.
    async fn piece_end(&self, mut offset: Offset) -> Result<Option<Offset>, Stopped> {
        loop {
            if segment_with(&self.segments_of_second(), offset).is_none_or(|segment| !segment.sealed) {
                self.log.roll_second();
                self.sync(self.second.log.state().end).await?;
            }
            let segments = self.segments_of_second();
            let sealed = segment_with(&segments, offset).filter(|segment| segment.sealed);
            let upto = sealed.ok_or_else(|| lacks_segment(offset))?.end;
            let Some(batch_start) = self.batch_start(upto).await? else { return Ok(None) };
            if batch_start >= upto {
                self.sync(upto).await?;
                return Ok(Some(upto));
            }
            offset = upto;
        }
    }

    async fn replace(&self, range: Range<Offset>, start: Offset) -> Result<Option<Offset>, Stopped> {
        let log = self.second.log.clone();
        let replaced = range.clone();
        let begin = move || match log.segmented() {
            Some(segmented) => segmented.replace(replaced),
            None => Err(WalError::Io(Cause::new("it keeps no segments"))),
        };
        let mut replacement = self.call(&range, begin).await?;
        let mut end = range.start;
        let mut bytes_left = self.bytes_max();
        while end < range.end {
            let runs = match self.task.paced(self.next_runs(end..range.end, start, &mut bytes_left)).await {
                Ok(Some(runs)) => runs,
                failed_or_changed => {
                    let release = move || {
                        drop(replacement);
                        Ok(())
                    };
                    self.call(&range, release).await?;
                    return failed_or_changed.map(|_| None);
                }
            };
            end = runs.last().map_or(end, |run| run.next_offset);
            let append = move || {
                runs.into_iter().try_for_each(|run| replacement.append(run))?;
                Ok(replacement)
            };
            replacement = self.task.paced(self.call(&range, append)).await?;
        }
        self.call(&range, move || replacement.commit()).await?;
        Ok(Some(range.end))
    }

    #[cfg_attr(test, allow(clippy::unnecessary_min_or_max, reason = "PIECE_BYTES_ALLOWED is zero in tests"))]
    fn bytes_max(&self) -> u64 {
        let largest = self.log.segments().iter().map(|segment| segment.bytes).max().unwrap_or(0);
        largest.max(self.wanted.segment_bytes).saturating_mul(PIECE_SEGMENTS_MAX).max(PIECE_BYTES_ALLOWED)
    }

    /// The serving log's first runs in this range: at least one. Their size is taken from `bytes_left`.
    async fn next_runs(
        &self,
        range: Range<Offset>,
        start: Offset,
        bytes_left: &mut u64,
    ) -> Result<Option<Vec<Run>>, Stopped> {
        self.check()?;
        let from = range.start.max(start);
        let Some(chunk) = self.both().read(from, range.end, CHUNK_BYTES).await? else { return Ok(None) };
        // The next attempt copies the log again from the first difference, into segments of the usual size.
        *bytes_left = bytes_left.checked_sub(chunk.bytes.len() as u64).ok_or(Stopped::Outdated)?;
        let mut runs = Vec::new();
        let mut end = range.start;
        for batch in batches(&chunk.bytes) {
            let Some(batch) = batch.ok().filter(|batch| batch.is_intact()) else {
                let at = end.max(from);
                return Err(Stopped::Damaged(at, format!("the serving log has a damaged batch at offset {at}")));
            };
            // Only the log may begin inside a batch. Otherwise a later compaction has joined this batch with earlier ones.
            if batch.header.base_offset < from && from > start {
                return Ok(None);
            }
            runs.push(batch.to_run(end));
            end = batch.header.next_offset();
        }
        Ok((!runs.is_empty()).then_some(runs))
    }

    /// Checks that the work is still wanted. A handover that is ordered meanwhile pauses compaction at once.
    fn check(&self) -> Result<(), Stopped> {
        if self.task.is_handover_wanted(self.wanted, self.log, self.second)? {
            self.log.pause_compaction(true);
        }
        self.task.check_space()?;
        self.pairing.ended().map_or(Ok(()), |why| Err(Stopped::Failed(why)))
    }

    /// Makes a call of the replacement of this range, on a thread that may block.
    async fn call<T: Send + 'static>(
        &self,
        range: &Range<Offset>,
        call: impl FnOnce() -> Result<T, WalError> + Send + 'static,
    ) -> Result<T, Stopped> {
        let failed = |why: String| {
            Stopped::Failed(format!(
                "it has not replaced its segments from offset {} up to {}: {why}",
                range.start, range.end
            ))
        };
        let runtime = &self.task.all.runtime;
        let deadline = runtime.monotonic() + CALL_WITHIN;
        let permit = self.permit.clone();
        let mut answer = std::pin::pin!(runtime.blocking(move || (call(), permit)));
        while runtime.monotonic() < deadline {
            if let Ok((result, _permit)) = runtime.timeout(TICK, &mut answer).await {
                return result.map_err(|why| failed(in_words(&why)));
            }
            self.check()?;
        }
        Err(failed(format!("a call has not returned within {} s", CALL_WITHIN.as_secs())))
    }
}
