//! Counts the unfinished records that retention, or an operator, has deleted from the log.

use super::{SharePartition, State, len};
use crate::share::state::Delivery;

impl SharePartition {
    /// Gives up the available records before the start of the log. Returns how many of them waited for another delivery.
    /// Locked records are left to their members.
    pub fn skip_deleted(&mut self, log_start: i64) -> u64 {
        if log_start <= self.start {
            return 0;
        }
        let mut retries = 0;
        self.counts.deleted_unread += len(&(self.end()..log_start)).unsigned_abs();
        for span in self.spans.iter().take_while(|span| span.offsets.start < log_start) {
            if !matches!(span.state, State::Stored(Delivery::Available) | State::Waiting(_)) {
                continue;
            }
            let records = len(&(span.offsets.start..span.offsets.end.min(log_start))).unsigned_abs();
            if span.deliveries > 0 {
                retries += records;
            } else {
                self.counts.deleted_unread += records;
            }
        }
        self.counts.deleted_retries += retries;
        self.skip(0..log_start);
        retries
    }
}
