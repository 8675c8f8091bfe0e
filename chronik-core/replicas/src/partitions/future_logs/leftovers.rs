//! Checks the records that a future or shadow log has from earlier, before more are copied to it.

use super::Wanted;
use super::copying::{Compared, Stopped};
use super::report::Phase;
use super::task::Task;
use crate::engines::paired_log::{NamedLog, PairedLog};
use chronik_core::copies::choice::Step;
use chronik_core::ids::Offset;
use chronik_core::wal::Wal;

fn lacks_after_restart(from: Offset, why: &str) -> Stopped {
    Stopped::Failed(format!("after its restart, it lacks the records from offset {from}: {why}"))
}

impl Task {
    /// Keeps the records that the future or shadow log has from earlier, as far as they are right. A shadow must still
    /// have those that were compared before it was restarted or killed.
    pub(super) async fn check_leftovers(
        &mut self,
        wanted: &Wanted,
        log: &PairedLog,
        second: &NamedLog,
    ) -> Result<(), Stopped> {
        let mut from = Offset::ZERO;
        let why = loop {
            let (changes, cut) = self.settled(wanted, log).await?;
            let (serving, kept) = (log.state(), second.log.state());
            from = from.min(cut.unwrap_or(from)).max(serving.start);
            let upto = serving.end.min(kept.end);
            if kept.start > serving.start || from >= upto {
                break format!("it holds the offsets from {} up to {}", kept.start, kept.end);
            }
            self.update_progress(|progress| {
                (progress.phase, progress.offsets_left) = (Phase::Comparing, upto.0 - from.0)
            });
            match self.paced(self.both(log, second).compare(from, upto)).await? {
                _ if log.changes() != Some(changes) => {}
                Compared::Equal(next, bytes) => {
                    from = next;
                    self.update_progress(|progress| progress.compared_bytes += bytes);
                }
                Compared::Differs(at, why) => {
                    from = at;
                    break why;
                }
            }
        };
        if self.shadowed.is_some() && from < self.compared {
            return Err(lacks_after_restart(from, &why));
        }
        if self.shadowed.is_some() {
            from = self.check_replaced_leftovers(wanted, log, second, from).await?;
        } else if self.patches.is_none() && from.max(second.log.state().start) < second.log.state().end {
            // It may have the only intact copy of records.
            let Step::Truncate(_) = self.next_step(wanted, log, Some(from)).await? else {
                return Err(Stopped::Outdated);
            };
        }
        self.forget_compared_from(from);
        if self.missed.is_none() {
            self.compared = from;
        }
        self.both(log, second).align(log.state(), Some(from)).await
    }

    /// Checks the batches beyond `equal_end` of a shadow that was restarted or killed before a replacement was compared. Returns
    /// `equal_end`, or a lower offset at which the serving log was truncated meanwhile.
    async fn check_replaced_leftovers(
        &mut self,
        wanted: &Wanted,
        log: &PairedLog,
        second: &NamedLog,
        mut equal_end: Offset,
    ) -> Result<Offset, Stopped> {
        let mut from = equal_end;
        loop {
            let (_, cut) = self.settled(wanted, log).await?;
            equal_end = equal_end.min(cut.unwrap_or(equal_end));
            from = from.max(log.state().start);
            if from >= self.once_compared {
                return Ok(equal_end);
            }
            match self.paced(self.both(log, second).read_back(from)).await? {
                Compared::Equal(next, _) => from = next,
                Compared::Differs(at, _) if at >= self.once_compared => return Ok(equal_end),
                Compared::Differs(at, why) => return Err(lacks_after_restart(at, &why)),
            }
        }
    }
}
