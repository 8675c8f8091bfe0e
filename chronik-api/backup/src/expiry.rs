//! Finds the topics that would lose records to their retention as soon as they are restored.
//!
//! Retention deletes a log from its start, and stops at the first records that it keeps. So the first records of each partition
//! decide.

use crate::manifest::LogCopy;
use crate::part::PartReader;
use crate::reading::Backup;
use crate::{BackupError, Progress, Report, some_of};
use chronik_core::metadata::Topic;
use chronik_core::time::Timestamp;
use std::collections::BTreeMap;

/// What a restore does if records are older than the retention of their topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// The user has not chosen, so the restore fails.
    Refused,
    Allowed,
    /// The topics get no retention.
    Disabled,
}

/// By topic, the time after which its oldest records expire.
pub(super) struct Deadlines {
    expiry: Expiry,
    by_topic: BTreeMap<String, Timestamp>,
}

impl Deadlines {
    pub fn new(expiry: Expiry) -> Self {
        Self { expiry, by_topic: BTreeMap::new() }
    }

    /// The age at which the records of this topic expire after the restore.
    pub fn retention_ms(&self, topic: &Topic) -> Option<i64> {
        let deletes = topic.config.cleanup_policy.delete && !topic.internal && self.expiry != Expiry::Disabled;
        topic.config.retention_ms.filter(|_| deletes)
    }

    /// A partition of this topic begins with records of this time.
    pub fn record(&mut self, topic: &Topic, first: Timestamp) {
        let Some(retention_ms) = self.retention_ms(topic) else { return };
        let deadline = Timestamp(first.0.saturating_add(retention_ms));
        self.by_topic.entry(topic.name.to_string()).and_modify(|it| *it = deadline.min(*it)).or_insert(deadline);
    }

    fn has_passed(&self, topic: &str, now: Timestamp) -> bool {
        self.by_topic.get(topic).is_some_and(|deadline| *deadline < now)
    }

    /// The topics with expired records. Fails if there are any, unless the user has allowed that.
    pub fn check(&self, now: Timestamp) -> Result<Vec<String>, BackupError> {
        let expired = Vec::from_iter(self.by_topic.keys().filter(|topic| self.has_passed(topic, now)).cloned());
        if expired.is_empty() || self.expiry == Expiry::Allowed {
            return Ok(expired);
        }
        Err(BackupError::Refused(format!(
            "records are older than the retention of their topic, and would be deleted at once, in: {}.\n  To keep \
             them, add --no-retention, which sets retention.ms and retention.bytes to -1. To let them expire, add --allow-expiry.",
            some_of(&expired, ", ")
        )))
    }
}

/// The time of the first records of a log that this reader has. Records without a timestamp count as written by the restore.
fn first_time(log: &LogCopy, mut reader: PartReader) -> Result<Option<Timestamp>, BackupError> {
    while let Some(batch) = reader.next_batch()? {
        let header = batch.header;
        let has_records = header.records_count > 0 && !header.attributes.is_control();
        if has_records && header.next_offset().0 > log.start && header.max_timestamp >= Timestamp(0) {
            return Ok(Some(header.max_timestamp));
        }
    }
    Ok(None)
}

impl Backup {
    /// Reads the first records of these logs. It skips the other partitions of a topic when one has expired records.
    pub(super) fn deadlines(
        &self,
        logs: &[LogCopy],
        expiry: Expiry,
        report: Report<'_>,
    ) -> Result<Deadlines, BackupError> {
        let (mut deadlines, now) = (Deadlines::new(expiry), chronik_wire::now());
        let partitions_left = logs.len();
        for logs in logs.chunk_by(|one, next| one.topic_id == next.topic_id) {
            let topic = self.image.topic_by_id(logs[0].topic_id);
            let Some(topic) = topic.filter(|topic| deadlines.retention_ms(topic).is_some()) else { continue };
            let logs = Vec::from_iter(logs.iter().filter(|log| !log.parts.is_empty()));
            let readers = self.store.readers(logs.iter().filter_map(|log| log.each_part().next()).collect());
            for (log, reader) in logs.iter().zip(readers) {
                let later = log.each_part().skip(1).flat_map(|part| self.store.readers(vec![part]));
                for reader in std::iter::once(reader).chain(later) {
                    if let Some(first) = first_time(log, reader?)? {
                        deadlines.record(topic, first);
                        break;
                    }
                }
                report(Progress::Working { bytes: 0, partitions_left });
                if deadlines.has_passed(&topic.name, now) {
                    break;
                }
            }
        }
        Ok(deadlines)
    }
}
