//! Lets a follower whose syncs are slower than those of the in-sync replicas join them.
//!
//! A follower joins when it has synced all committed records. While faster replicas commit a steady stream, a slow one never has.
//! So the high watermark waits for a follower that has written these records, and whose syncs complete.

use super::Replicas;
use crate::ids::{NodeId, Offset};
use crate::time::Monotonic;
use std::time::Duration;

/// Most followers join within this time without a wait.
const WAIT_AFTER: Duration = Duration::from_millis(200);
/// The high watermark waits only for a follower that syncs within this time.
const SYNC_MAX: Duration = Duration::from_secs(1);
/// The sync in progress may not cover the high watermark, so the follower needs two.
const WAIT_MAX: Duration = SYNC_MAX.saturating_mul(2);

/// A follower that could join if it had synced its records.
#[derive(Clone, Copy, Debug)]
pub(super) enum Joining {
    Observed { node: NodeId, since: Monotonic, high_watermark: Offset },
    Awaited { node: NodeId, until: Monotonic },
}

impl Replicas {
    /// Called in each check of the in-sync set, with a follower that lacks only a sync.
    pub(super) fn observe_joining(&mut self, now: Monotonic, node: NodeId, high_watermark: Offset) {
        match self.joining {
            Some(Joining::Awaited { .. }) => {}
            Some(Joining::Observed { node: observed, since, high_watermark })
                if observed == node && now <= since + SYNC_MAX =>
            {
                let has_synced = self.followers.get(&node).is_some_and(|it| it.durable_end >= high_watermark);
                if has_synced && since + WAIT_AFTER <= now {
                    self.joining = Some(Joining::Awaited { node, until: now + WAIT_MAX });
                }
            }
            _ => self.joining = Some(Joining::Observed { node, since: now, high_watermark }),
        }
    }

    /// The follower that the high watermark waits for before it joins, and the end of that wait.
    #[inline]
    pub(in crate::partition) fn awaited(&self) -> Option<(NodeId, Monotonic)> {
        if let Some(Joining::Awaited { node, until }) = self.joining { Some((node, until)) } else { None }
    }

    /// Returns whether that wait has ended now.
    #[inline]
    pub(in crate::partition) fn end_wait_if_due(&mut self, now: Monotonic) -> bool {
        self.joining.take_if(|it| matches!(it, Joining::Awaited { until, .. } if *until <= now)).is_some()
    }
}
