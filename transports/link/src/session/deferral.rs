//! Decides which messages without records may wait for the next frame of their lane.
//!
//! A new high watermark may wait unless consumers wait for it at the follower. A new log start never waits: its deletion may be
//! acknowledged, and the follower may lead next.

use chronik_core::ids::{LogId, Offset};
use rustc_hash::FxHashMap;

/// About 1 MiB for each peer. At this number all logs are forgotten, which removes the deleted ones.
const LOGS_MAX: usize = 16 << 10;

#[derive(Debug, Default)]
pub(crate) struct Deferral {
    pub is_allowed: bool,
    /// The log start of the last such message of each log.
    starts: FxHashMap<LogId, Offset>,
}

impl Deferral {
    pub fn may_wait(&mut self, log: LogId, log_start: Offset) -> bool {
        if self.starts.len() >= LOGS_MAX {
            self.starts.clear();
        }
        self.is_allowed && self.starts.insert(log, log_start) == Some(log_start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::ids::TopicId;

    #[test]
    fn only_messages_with_a_known_log_start_wait() {
        let log = LogId { topic: TopicId([1; 16]), partition: 0 };
        let waits = |is_allowed| {
            let mut deferral = Deferral { is_allowed, ..Deferral::default() };
            [0, 0, 7, 7].map(|start| deferral.may_wait(log, Offset(start)))
        };
        assert_eq!(waits(true), [false, true, false, true]);
        assert_eq!(waits(false), [false; 4]);
    }
}
