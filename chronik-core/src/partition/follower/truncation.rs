//! Decides where a follower truncates its log, whether it may, and which of the removed records it saves.

use super::{APPEND_RETRY_DELAY, Effect, Follower, Offline, Phase};
use crate::ids::{LeaderEpoch, Offset};
use crate::partition::recovery::Recovered;
use crate::time::Now;
use bytes::Bytes;
use std::ops::Range;

impl Follower {
    pub(crate) fn set_uncompared_epoch(&mut self, epoch: Option<LeaderEpoch>) {
        self.uncompared_epoch = epoch;
    }

    /// Whether a truncation was requested and is not completed.
    pub fn is_cutting(&self) -> bool {
        self.phase == Phase::Cutting
    }

    /// The records that the truncation in progress removes although they may have been acknowledged. Excludes those below the
    /// leader's log start, which were deleted on purpose.
    pub fn to_keep_aside(&self) -> Option<Range<Offset>> {
        let from = self.keep_from?.max(self.log_start);
        (from < self.log_end).then_some(from..self.log_end)
    }

    /// The leader's records of `last_epoch` end at `end`, and this log differs from there on or earlier.
    pub(super) fn diverged(&mut self, now: Now, last_epoch: LeaderEpoch, end: Offset) {
        // The log may have fewer records of the leader's epoch `last_epoch` than the leader. Everything before
        // that epoch matches.
        let from = match self.epochs.end_of(last_epoch, self.log_end) {
            Some((ours, our_end)) if ours == last_epoch => end.min(our_end),
            Some((_, our_end)) => our_end,
            // All records here have later epochs than any that the leader has.
            None => self.log_start.min(end),
        };
        // In an empty log, the remembered last epoch may be one that the leader does not have.
        let is_empty = self.log_start == self.log_end;
        if (from >= self.log_end && !is_empty) || from < Offset::ZERO {
            // Nothing would be truncated, so the follower would attach and get the same answer in an endless
            // loop without a pause.
            return self.wait(now);
        }
        // A log cannot be truncated to before its start; it is reset instead.
        let nothing_stays = from < self.log_start || is_empty;
        let cut = if nothing_stays { Effect::Reset { start: from, known: None } } else { Effect::Truncate { from } };
        self.cut_from(from, cut);
    }

    /// The log, which ends at `end`, has refused an append. The state is recovered from the log, and the follower
    /// attaches again after a pause. An offline follower stays offline.
    pub fn refused(&mut self, now: Now, end: Offset) {
        if !matches!(self.phase, Phase::Cutting | Phase::Offline(_)) {
            self.discard_file();
            self.phase = Phase::Cutting;
            self.pause_until = Some(now.monotonic + APPEND_RETRY_DELAY);
            self.cut_at = Some(end);
            // Nothing can be trimmed during the truncation. `cut` asks for it again.
            self.effects.retain(|effect| !matches!(effect, Effect::Append { .. } | Effect::Trim { .. }));
            self.effects.push_back(Effect::Truncate { from: end });
        }
    }

    /// Removes all records, also committed ones. See [`Effect::Reset`].
    pub fn reset(&mut self, start: Offset, known: Bytes) {
        (self.phase, self.cut_at) = (Phase::Cutting, Some(self.log_start));
        // A log that reaches `start` is reset because it has diverged, at an unknown offset.
        self.keep_from = (self.log_end >= start).then_some(self.log_start);
        self.effects.push_back(Effect::Reset { start, known: Some(known) });
    }

    /// The log was truncated, and its state recovered.
    pub fn cut(&mut self, recovered: Recovered) {
        // The agreed epoch is unchanged, because only uncommitted records were truncated.
        let Recovered { checkpoint, log, agreed_epoch: _ } = recovered;
        let leader_start = self.trim_asked;
        self.restore_state(checkpoint, log);
        if self.is_cutting() {
            self.phase = Phase::Detached;
            if self.pause_until.is_some() {
                // The leader's start arrives with records, which a full disk refuses each time. So only this trim frees
                // space.
                self.ask_to_trim(leader_start);
            }
            match self.pause_until.take() {
                Some(until) if self.session => self.phase = Phase::Waiting { until },
                _ if self.session => self.attach(),
                _ => {}
            }
        }
        // Records written during the truncation were not synced, and there may be no further records to trigger a sync.
        self.sync_if_due();
    }

    /// Whether the leader may lack records that are committed here.
    fn leader_may_lack_committed(&self) -> bool {
        self.is_unsettled_since(self.unclean_epoch.max(self.uncompared_epoch))
    }

    /// Whether the log has yet to be truncated for the election that began this epoch. That is done if it has records of this
    /// epoch or a later one, or has matched the log of such a leader.
    pub(super) fn is_unsettled_since(&self, election: Option<LeaderEpoch>) -> bool {
        let settled = self.epochs.latest().max(self.agreed_epoch);
        settled < election
    }

    pub(super) fn cut_from(&mut self, from: Offset, effect: Effect) {
        if from < self.high_watermark && !self.leader_may_lack_committed() {
            let high_watermark = self.high_watermark;
            return self.go_offline(Offline::CommittedRecordsMissing { from, high_watermark });
        }
        self.phase = Phase::Cutting;
        self.cut_at = Some(if matches!(effect, Effect::Reset { .. }) { self.log_start } else { from });
        // The local high watermark lags, so records above it may have been acknowledged, too.
        self.keep_from = self.leader_may_lack_committed().then_some(from);
        self.assert_cut(from, &effect);
        self.effects.push_back(effect);
    }
}
