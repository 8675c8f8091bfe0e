//! Compactions of a log that may have a future or shadow log.
//!
//! A compaction replaces segments of the serving log only, and never waits until the future or shadow log has done the
//! same. The serving log records the *missed* offsets, and the task of the other log repeats the replacement there.
//! Until then, the future log of a move (the *copy*) has records that the serving log has removed. It also gets
//! checkpoints and progress that are not its own.
//!
//! | Step | A crash leaves this copy |
//! |---|---|
//! | 1. The copy gets the flag [`INCOMPLETE`] | An earlier state of the serving log, or a flagged one |
//! | 2. The serving log replaces its segments | A flagged one |
//! | 3. The copy replaces its segments | A flagged one |
//! | 4. The flag is removed | A flagged one, or the state of the serving log |
//!
//! If step 1 fails, the copy gets nothing more, so it stays an earlier state with its own values. A copy that has
//! fallen behind for another reason is still flagged. After any start, a copy is compared from its beginning before it
//! serves. Only `--serve-copy` serves one without that, and never a flagged one.
//!
//! Steps 1 and 2 together, step 4, and a handover exclude each other.

use super::{Changes, PairedLog, Second};
use crate::engines::pairing::in_words;
use crate::engines::role::INCOMPLETE;
use bytes::Bytes;
use chronik_core::ids::Offset;
use chronik_core::pending::Pending;
use chronik_core::wal::{Cause, Replacement, Run, Wal, WalError};
use chronik_runtime::{Runtime, lock};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{MutexGuard, OwnedMutexGuard};

/// How long the copy may take to store its flag. The compaction of all logs waits meanwhile.
const FLAG_WITHIN: Duration = Duration::from_secs(2);
/// How long a replacement waits for a handover, which writes four copy roles. The compaction of all logs waits
/// meanwhile.
const HANDOVER_WITHIN: Duration = Duration::from_secs(10);

/// What compactions and the task of the future or shadow log tell each other.
#[derive(Default)]
pub(super) struct Replacements {
    /// How often the serving log was exchanged or retired. A replacement is for the log in which it began.
    pub handovers: u64,
    /// Includes all offsets that were replaced since [`PairedLog::take_missed`].
    missed: Option<Range<Offset>>,
    /// An [`Announced`] exists.
    is_announced: bool,
    /// No new compaction begins.
    is_paused: bool,
    /// Why the copy could not be flagged as incomplete. Nothing that is read from now on may be written to it.
    pub flag_failure: Option<String>,
}

/// The smallest range that includes both.
pub(crate) fn joined(earlier: Option<Range<Offset>>, range: Range<Offset>) -> Range<Offset> {
    match earlier {
        Some(earlier) => earlier.start.min(range.start)..earlier.end.max(range.end),
        None => range,
    }
}

/// The future log of a move, from its opening until its deletion.
pub(super) struct CopyLog {
    log: Arc<dyn Wal>,
    /// `None` if that is unknown.
    is_flagged: Option<bool>,
}

impl CopyLog {
    /// Durable on return.
    async fn set_flag(&mut self, is_flagged: bool, runtime: &Runtime) -> Result<(), String> {
        if self.is_flagged == Some(is_flagged) {
            return Ok(());
        }
        self.is_flagged = None;
        let entries = vec![(INCOMPLETE.to_owned(), is_flagged.then_some(Bytes::from_static(b"compaction")))];
        match runtime.timeout(FLAG_WITHIN, Pending::start(|done| self.log.meta_put(entries, done))).await {
            Ok(Ok(())) => self.is_flagged = Some(is_flagged),
            Ok(Err(why)) => return Err(format!("it has not stored a value: {}", in_words(&why))),
            Err(_) => return Err(format!("it has not stored a value within {} s", FLAG_WITHIN.as_secs())),
        }
        Ok(())
    }
}

/// While this exists, a replacement can be committed although the log has a future or shadow log.
pub(crate) struct Announced {
    changes: Arc<Mutex<Changes>>,
    _copy: OwnedMutexGuard<Option<CopyLog>>,
}

impl Drop for Announced {
    fn drop(&mut self) {
        lock(&self.changes).replacements.is_announced = false;
    }
}

/// While this exists, no replacement is announced.
pub(crate) struct BetweenReplacements<'a> {
    changes: &'a Mutex<Changes>,
    copy: MutexGuard<'a, Option<CopyLog>>,
}

impl BetweenReplacements<'_> {
    /// Sets the log that is flagged as incomplete before each replacement. No other future log may be written.
    pub(crate) fn set_copy(&mut self, log: Option<Arc<dyn Wal>>) {
        *self.copy = log.map(|log| CopyLog { log, is_flagged: None });
        lock(self.changes).replacements.flag_failure = None;
    }

    /// Whether [`PairedLog::take_missed`] would return offsets.
    pub(crate) fn has_missed(&self) -> bool {
        lock(self.changes).replacements.missed.is_some()
    }

    /// Removes the flag [`INCOMPLETE`] from a copy that was compared after its last replacement.
    pub(crate) async fn clear_incomplete(&mut self, runtime: &Runtime) -> Result<(), String> {
        match &mut *self.copy {
            Some(copy) => copy.set_flag(false, runtime).await,
            None => Ok(()),
        }
    }
}

/// New segments for the serving log.
struct ServingReplacement {
    runs: Box<dyn Replacement>,
    range: Range<Offset>,
    changes: Arc<Mutex<Changes>>,
    /// The number of handovers at its beginning.
    handovers: u64,
    /// The number of pairings at its beginning; `None` if the log had a future or shadow log.
    pairings: Option<u64>,
}

impl Replacement for ServingReplacement {
    fn append(&mut self, run: Run) -> Result<(), WalError> {
        self.runs.append(run)
    }

    fn commit(self: Box<Self>) -> Result<(), WalError> {
        let Self { runs, range, changes, handovers, pairings } = *self;
        {
            let mut changes = lock(&changes);
            if changes.replacements.handovers != handovers {
                return Err(WalError::Io(Cause::new("the log was closed, or another storage engine serves it now")));
            }
            if !changes.replacements.is_announced && pairings != Some(changes.pairings) {
                return Err(WalError::Io(Cause::new("the log's second storage engine would miss the compaction")));
            }
            changes.begun += 1;
        }
        let committed = runs.commit();
        // Only now, or the future or shadow log might copy the former records. Also after a failure, whose effect may
        // be unknown.
        let mut changes = lock(&changes);
        changes.replacements.missed = Some(joined(changes.replacements.missed.take(), range));
        changes.ended += 1;
        committed
    }
}

impl PairedLog {
    pub(super) fn begin_replacement(&self, range: Range<Offset>) -> Result<Box<dyn Replacement>, WalError> {
        let handovers = self.handovers();
        let pairings = lock(&self.changes).pairings;
        let pairings = match &self.logs().second {
            Second::None | Second::Collecting(_) => Some(pairings),
            Second::Paired(..) => None,
            Second::Retired(_, error) => return Err(error.clone()),
        };
        let serving = self.serving_log();
        let Some(segmented) = serving.segmented() else {
            return Err(WalError::Io(Cause::new("the storage engine keeps no segments")));
        };
        let runs = segmented.replace(range.clone())?;
        Ok(Box::new(ServingReplacement { runs, range, changes: self.changes.clone(), handovers, pairings }))
    }

    /// Flags the copy as incomplete, if there is one. Keep the result until the replacement is committed.
    pub(crate) async fn announce_replacement(&self, runtime: &Runtime) -> Result<Announced, WalError> {
        let Ok(mut copy) = runtime.timeout(HANDOVER_WITHIN, self.copy.clone().lock_owned()).await else {
            let seconds = HANDOVER_WITHIN.as_secs();
            return Err(WalError::Io(Cause::new(format!("its change of engines has not ended within {seconds} s"))));
        };
        if let Some(written) = &mut *copy
            && let Err(why) = written.set_flag(true, runtime).await
        {
            // First, so that no pairing begins after the next step.
            lock(&self.changes).replacements.flag_failure = Some(why.clone());
            if let Second::Paired(_, pairing) = &self.logs().second {
                pairing.end(why);
            }
            *copy = None;
        }
        lock(&self.changes).replacements.is_announced = true;
        Ok(Announced { changes: self.changes.clone(), _copy: copy })
    }

    pub(crate) async fn between_replacements(&self) -> BetweenReplacements<'_> {
        BetweenReplacements { changes: &self.changes, copy: self.copy.lock().await }
    }

    /// Why the copy could not be flagged as incomplete. Ask after reading this log, and before writing the result to
    /// the copy.
    pub(crate) fn flag_failure(&self) -> Option<String> {
        lock(&self.changes).replacements.flag_failure.clone()
    }

    /// A range with all offsets that were replaced since the last call.
    pub(crate) fn take_missed(&self) -> Option<Range<Offset>> {
        lock(&self.changes).replacements.missed.take()
    }

    /// How often the serving log was exchanged or retired. Each log has other segments.
    pub(crate) fn handovers(&self) -> u64 {
        lock(&self.changes).replacements.handovers
    }

    /// Lets no new compaction begin, so that the copy can become equal. One that has begun continues.
    pub(crate) fn pause_compaction(&self, is_paused: bool) {
        lock(&self.changes).replacements.is_paused = is_paused;
    }

    pub(crate) fn is_compaction_paused(&self) -> bool {
        lock(&self.changes).replacements.is_paused
    }

    /// Seals the last segment of the future or shadow log, so that it can be replaced.
    pub(crate) fn roll_second(&self) {
        if let Second::Paired(second, _) = &self.logs_mut().second
            && let Some(segmented) = second.log.segmented()
        {
            segmented.roll();
        }
    }

    /// Like [`Self::unpair`], when no records are copied any more. A copy is still flagged as incomplete before each
    /// replacement.
    pub(crate) fn leave_second(&self) {
        self.unpair();
        self.pause_compaction(false);
    }

    /// Stops flagging a copy that will be deleted.
    pub(crate) async fn forget_copy(&self) {
        self.between_replacements().await.set_copy(None);
    }
}
