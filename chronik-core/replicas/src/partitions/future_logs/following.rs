//! What the task does while the logs are paired: it repeats replacements, compares the logs, and hands the replica over.
//!
//! After a replacement, the logs are compared from their beginning. A replica is handed over only after that, and before the
//! next replacement. So both logs have the same batches then, and the checkpoint and the progress of compaction fit both.

use super::Wanted;
use super::copying::{Compared, Stopped};
use super::replacing::Piece;
use super::report::Phase;
use super::task::{DELAY_MAX, TICK, Task};
use crate::engines::disks::takeover::cannot_store_role;
use crate::engines::paired_log::{BetweenReplacements, NamedLog, PairedLog};
use crate::engines::pairing::Pairing;
use chronik_core::ids::Offset;
use chronik_core::metadata::second_engine::SecondEngine;
use chronik_core::wal::Wal;
use std::ops::Range;

impl Task {
    pub(super) async fn follow(
        &mut self,
        wanted: &Wanted,
        log: &PairedLog,
        mut second: NamedLog,
        pairing: &Pairing,
    ) -> Result<(), Stopped> {
        let is_shadow = self.shadowed.is_some();
        // The records below this offset were copied, and the later ones were appended to both logs.
        let mut copied_end = log.state().end;
        self.both(log, &second).call(|log, done| log.sync(copied_end, done)).await?;
        let is_stalled = !is_shadow && !self.converge_unless_full(log).await?;
        // The report stays "equal" during later compactions. With many partitions, one is always being compacted.
        let mut was_equal = false;
        // A shadow is not clean while its first replacement is unchecked.
        let mut has_replaced = false;
        // The missed offsets that are being replaced. Further ones wait in `self.missed`, so that the end is reached.
        let mut replacing: Option<Range<Offset>> = None;
        let mut held_permit = None;
        loop {
            let (changes, cut) = self.settled(wanted, log).await?;
            pairing.ended().map_or(Ok(()), |why| Err(Stopped::Failed(why)))?;
            self.check_space()?;
            replacing = replacing.or_else(|| self.missed.take());
            copied_end = copied_end.min(cut.unwrap_or(copied_end));
            let serving = log.state();
            let kept = second.log.state();
            let from = self.compared.max(serving.start);
            let upto = serving.end.min(kept.written_end);
            let is_equal = replacing.is_none() && from >= copied_end;
            was_equal |= is_equal;
            if is_shadow && replacing.is_some() && !has_replaced {
                has_replaced = true;
                was_equal = false;
            }
            self.update_progress(|progress| {
                progress.phase = if was_equal { Phase::Equal } else { Phase::Comparing };
                progress.offsets_left = (serving.end.0 - from.0).max(0);
                progress.bytes = [serving.bytes, kept.bytes];
                if is_equal && !is_shadow {
                    progress.failure = None;
                }
            });
            // Each compaction makes the comparison begin again. So it is paused, or the logs might never become equal.
            let pauses = self.is_handover_wanted(wanted, log, &second)? || !is_shadow && !was_equal;

            if let Some(missed) = replacing.clone() {
                self.check_replaces(&second)?;
                let permit = match held_permit.take() {
                    Some(permit) => permit,
                    None => self.wait_for_permit(wanted, log, pairing).await?,
                };
                // A replica whose compaction is paused does all its pieces with one permit. A wait would end the pause.
                held_permit = pauses.then(|| permit.clone());
                log.pause_compaction(pauses);
                let piece = Piece { task: self, wanted, log, second: &second, pairing, permit };
                let replaced_end = piece.replace_first(missed.clone()).await?;
                drop(piece);
                match replaced_end {
                    Some(end) => replacing = Some(end..missed.end).filter(|rest| !rest.is_empty()),
                    None => self.all.runtime.sleep(TICK).await,
                }
                copied_end = log.state().end;
                continue;
            }
            held_permit = None;
            log.pause_compaction(pauses);

            if !is_shadow && is_equal {
                let mut between = log.between_replacements().await;
                if between.has_missed() {
                    continue;
                }
                between.clear_incomplete(&self.all.runtime).await.map_err(Stopped::Failed)?;
                if self.is_handover_wanted(wanted, log, &second)? {
                    if is_stalled || self.changes_disk && cannot_store_role(&*log.serving().log).await {
                        return self.take_over(wanted, log, &second, pairing, between).await;
                    }
                    second = self.hand_over(wanted, log, &second, pairing, between).await?;
                    if self.patches.is_some() || !matches!(wanted.second, Some(SecondEngine::Move(_))) {
                        return Ok(());
                    }
                    continue;
                }
            }
            if from < upto {
                match self.paced(self.both(log, &second).compare(from, upto)).await? {
                    _ if log.changes() != Some(changes) || pairing.ended().is_some() => {}
                    Compared::Equal(next, bytes) => {
                        self.compared = next;
                        self.update_progress(|progress| progress.compared_bytes += bytes);
                    }
                    Compared::Differs(at, why) => return Err(Stopped::Failed(format!("at offset {at}, {why}"))),
                }
            }
            if self.compared >= upto || from >= upto {
                self.all.runtime.sleep(TICK).await;
            }
        }
    }

    /// Also checks that the work is still wanted.
    pub(super) fn is_handover_wanted(
        &self,
        wanted: &Wanted,
        log: &PairedLog,
        second: &NamedLog,
    ) -> Result<bool, Stopped> {
        let storage = self.check(wanted, log)?;
        Ok(self.shadowed.is_none() && (storage == second.location.engine() || self.patches.is_some()))
    }

    /// Ends the attempt if the second engine cannot repeat a replacement.
    fn check_replaces(&self, second: &NamedLog) -> Result<(), Stopped> {
        match &self.shadowed {
            Some(shadowed) if shadowed.engine.as_ref().is_some_and(|engine| engine.replaces_segments()) => Ok(()),
            Some(_) => Err(Stopped::Failed(
                "it cannot replace segments, which compaction needs: try it on a topic with cleanup.policy=delete"
                    .into(),
            )),
            None if self.all.engines.registry.replaces_segments(second.location.engine()) => Ok(()),
            // The next attempt copies the log again from the first difference.
            None => Err(Stopped::Outdated),
        }
    }

    /// Lets the future log serve, and returns the log that has served.
    async fn hand_over(
        &self,
        wanted: &Wanted,
        log: &PairedLog,
        second: &NamedLog,
        pairing: &Pairing,
        mut between: BetweenReplacements<'_>,
    ) -> Result<NamedLog, Stopped> {
        let former = log.serving();
        let limit = (&self.all.runtime, DELAY_MAX);
        if let Err(why) = self.all.engines.hand_over(self.id, (log, second, pairing), limit).await {
            // Either log may serve now. The other one gets nothing from after the next replacement.
            log.unpair();
            between.set_copy(None);
            return Err(Stopped::Failed(why));
        }
        between.set_copy(Some(former.log.clone()));
        tracing::info!(topic = wanted.topic, partition = self.id.partition, "{} serves the log", second.engine);
        self.record_move_failure(None);
        Ok(former)
    }
}
