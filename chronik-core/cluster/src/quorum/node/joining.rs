//! The requests of this node to become a member of the Raft group, and why they are refused.

use chronik_core::time::Monotonic;
use std::time::Duration;

const ASK_EVERY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct JoinState {
    /// This node is no member yet.
    pub is_joining: bool,
    pub is_older_copy: bool,
    /// `--replace`.
    pub replaces: bool,
    ask_at: Monotonic,
    /// The reason, and [`super::QuorumStatus::lacks_only_copy`].
    refusal: Option<(String, bool)>,
}

impl JoinState {
    pub fn new(is_joining: bool, is_older_copy: bool, replaces: bool) -> Self {
        Self { is_joining: is_joining || is_older_copy, is_older_copy, replaces, ..Self::default() }
    }

    /// Whether a request is to be sent now. A member forgets why it was refused.
    pub fn poll_request(&mut self, now: Monotonic) -> bool {
        if !self.is_joining {
            (self.refusal, self.is_older_copy) = (None, false);
        }
        let is_due = self.is_joining && self.ask_at <= now;
        if is_due {
            self.ask_at = now + ASK_EVERY;
        }
        is_due
    }

    pub fn record_refusal(&mut self, why: String, lacks_only_copy: bool) {
        if self.refusal() != Some(&why) {
            tracing::error!("this node may not join the cluster: {why}");
        }
        self.refusal = Some((why, lacks_only_copy));
    }

    pub fn refusal(&self) -> Option<&String> {
        self.refusal.as_ref().map(|(why, _)| why)
    }

    pub fn lacks_only_copy(&self) -> bool {
        matches!(self.refusal, Some((_, true)))
    }
}
