//! The acknowledged records that the storage of an only copy has lost. The log keeps their offsets until an operator has run a scrub.

use super::PartitionTable;
use bytes::Bytes;
use chronik_core::copies::Kind;
use chronik_core::copies::loss::{Continues, PartitionLoss};
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::metadata::Image;
use chronik_core::pending::Pending;
use chronik_core::wal::{Wal, WalError};
use chronik_runtime::lock;
use std::ops::Range;

/// The value has two offsets of 8 bytes each.
const KEY: &str = "lost.1";

async fn put(log: &dyn Wal, range: Option<&Range<Offset>>) -> Result<(), WalError> {
    let value = range.map(|range| Bytes::from([range.start, range.end].map(|offset| offset.0.to_be_bytes()).concat()));
    Pending::start(|done| log.meta_put(vec![(KEY.into(), value)], done)).await
}

/// Adds `found` to the stored range, and returns that. If the storage refuses it, only this process reports the loss.
pub(super) async fn with_stored(log: &dyn Wal, found: Range<Offset>) -> Option<Range<Offset>> {
    let value = Pending::start(|done| log.meta_get(KEY, done)).await.ok().flatten().unwrap_or_default();
    let offset = |bytes: &[u8; 8]| Offset(i64::from_be_bytes(*bytes));
    let stored = value.first_chunk().zip(value.last_chunk()).map(|(start, end)| offset(start)..offset(end));
    if found.is_empty() {
        return stored;
    }
    let all = stored.map_or(found.clone(), |stored| stored.start.min(found.start)..stored.end.max(found.end));
    let _is_reported_anyway = put(log, Some(&all)).await;
    Some(all)
}

impl PartitionTable {
    pub fn lost_records(&self, node: NodeId, image: &Image) -> Vec<PartitionLoss> {
        let all = lock(&self.totals().lost_records).clone();
        let describe = |(id, range): (LogId, Range<Offset>)| {
            let topic = image.topic_by_id(id.topic)?;
            let location = self.name_of(&self.engines().location(id, &topic.config.storage));
            Some(PartitionLoss {
                name: format!("{}-{}", topic.name, id.partition),
                continues: Continues::Copy { node: node.0, location, kind: Kind::Serving },
                lost: std::iter::once(range.start.0..range.end.0).collect(),
                reuses_offsets: !self.assignments.fills_lost_offsets(id, &range),
                deleted_can_return: topic.config.cleanup_policy.compact,
                ..PartitionLoss::default()
            })
        };
        // No scrub can end the report of a log on an offline disk. The report returns with the disk.
        all.into_iter().filter(|(id, _)| !self.engines().waits_for_disk(*id)).filter_map(describe).collect()
    }

    /// Ends the reports. That of a log which refuses the change stays.
    pub async fn forget_lost_records(&self) {
        let all = Vec::from_iter(lock(&self.totals().lost_records).keys().copied());
        for id in all {
            let Some(log) = self.engines().paired_log(id) else { continue };
            if put(&*log, None).await.is_ok() {
                lock(&self.totals().lost_records).remove(&id);
            }
        }
    }
}
