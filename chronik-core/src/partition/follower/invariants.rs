//! The invariants of a follower, checked in debug builds.
//!
//! They hold whatever the log reports or the leader sends. So the order of the log's ends is not among them.

use super::{Effect, Follower, Phase};
use crate::ids::Offset;

impl Follower {
    /// Holds between any two calls.
    pub(super) fn assert_invariants(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        let Self { phase, epoch, log_start, log_end, high_watermark, .. } = *self;
        debug_assert!(log_start <= high_watermark, "high watermark {high_watermark} is below the start {log_start}");
        match phase {
            Phase::Detached => debug_assert!(!self.session, "the follower has a session and does not attach"),
            Phase::Attaching | Phase::Waiting { .. } | Phase::Streaming => {
                debug_assert!(self.session, "the follower is in the phase {phase:?} without a session");
            }
            Phase::Cutting => debug_assert!(self.cut_at.is_some(), "the truncation has no offset"),
            Phase::Installing | Phase::Offline(_) => {}
        }
        if matches!(phase, Phase::Streaming | Phase::Installing) {
            debug_assert_eq!(self.agreed_epoch, Some(epoch), "the leader has not confirmed that the logs match");
        } else {
            debug_assert!(self.receiving.is_none(), "a file is being received in the phase {phase:?}");
        }

        let Self { credit_bytes, reported_credit_bytes: reported, unwritten_bytes, .. } = *self;
        debug_assert!(reported <= credit_bytes, "a credit of {reported} bytes was reported, but it is {credit_bytes}");
        if let Some((end, bytes)) = self.unwritten.back() {
            debug_assert!(*end <= log_end, "an unwritten append ends at {end}, after the log's end {log_end}");
            debug_assert!(
                *bytes <= unwritten_bytes,
                "{unwritten_bytes} bytes are unwritten, but one append has {bytes}"
            );
        } else if self.receiving.is_none() {
            debug_assert_eq!(unwritten_bytes, 0, "all is written, but bytes still reduce the credit");
        }
    }

    /// The leader's answer leads to this effect, which removes the records from `from` on.
    pub(super) fn assert_cut(&self, from: Offset, effect: &Effect) {
        let Self { log_start, log_end, high_watermark, .. } = *self;
        debug_assert!(
            from >= high_watermark || self.keep_from == Some(from),
            "the committed offsets {from} to {high_watermark} are removed and not kept aside"
        );
        debug_assert!(
            !matches!(effect, Effect::Truncate { .. }) || (log_start..log_end).contains(&from),
            "the log has offsets {log_start} to {log_end}, and is truncated at {from}"
        );
    }
}
