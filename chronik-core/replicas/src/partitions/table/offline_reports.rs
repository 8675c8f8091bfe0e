//! Which logs the heartbeats report as offline, and which of them the controller is known to treat as such.
//!
//! A node may empty a replica that the controller has recorded as offline, since that replica cannot join the in-sync replicas.
//! After the node has reported the log as online, that record is outdated, and the replica may be in sync again. So a heartbeat
//! changes the report of a log only after the metadata has shown the previous report.

use chronik_core::ids::LogId;
use chronik_core::metadata::controller::OFFLINE_LOGS_MAX;
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct OfflineReports {
    /// Offline in the last heartbeat.
    reported: BTreeSet<LogId>,
    /// Offline in the metadata.
    recorded: BTreeSet<LogId>,
    /// Those of `recorded` that a heartbeat has reported as online since.
    withdrawn: BTreeSet<LogId>,
}

impl OfflineReports {
    pub(crate) fn set_recorded(&mut self, logs: BTreeSet<LogId>) {
        self.withdrawn.retain(|id| logs.contains(id));
        self.recorded = logs;
    }

    /// The sorted logs for the next heartbeat, from those that are offline now.
    pub fn report(&mut self, offline: Vec<LogId>) -> Vec<LogId> {
        let mut next = BTreeSet::from_iter(offline.into_iter().filter(|id| !self.withdrawn.contains(id)));
        // The controller refuses a longer report, and would never record it.
        let room = OFFLINE_LOGS_MAX.saturating_sub(next.len());
        let unrecorded = Vec::from_iter(self.reported.difference(&self.recorded).filter(|id| !next.contains(id)));
        next.extend(unrecorded.into_iter().take(room));
        self.withdrawn.extend(self.reported.difference(&next).filter(|id| self.recorded.contains(id)));
        self.reported = next;
        self.reported.iter().copied().collect()
    }

    /// Whether the controller treats the log as offline, until this node reports something else.
    pub fn is_known_offline(&self, id: LogId) -> bool {
        self.recorded.contains(&id) && !self.is_withdrawn(id)
    }

    pub fn is_withdrawn(&self, id: LogId) -> bool {
        self.withdrawn.contains(&id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::ids::TopicId;

    const LOG: LogId = LogId { topic: TopicId([1; 16]), partition: 0 };

    #[test]
    fn the_record_of_an_earlier_failure_does_not_count_for_a_later_one() {
        let mut reports = OfflineReports::default();
        assert_eq!(reports.report(vec![LOG]), [LOG]);
        assert_eq!(reports.report(Vec::new()), [LOG], "its record may still arrive");
        reports.set_recorded([LOG].into());
        assert!(reports.is_known_offline(LOG));
        assert_eq!(reports.report(Vec::new()), []);
        assert_eq!(reports.report(vec![LOG]), [], "the metadata has not shown it online yet");
        assert!(!reports.is_known_offline(LOG));
        reports.set_recorded(BTreeSet::new());
        assert_eq!(reports.report(vec![LOG]), [LOG]);
        reports.set_recorded([LOG].into());
        assert!(reports.is_known_offline(LOG));
    }
}
