//! Names the committed records that a replica has removed with a damaged log or end, and has not got back from its leader.
//!
//! Such a log cannot be compared with the leader's. So its stored high watermark is, when the replica is in sync again.

use super::Keeper;
use crate::partitions::PartitionTable;
use crate::partitions::table::Assignment;
use chronik_core::driver::Part;
use chronik_core::ids::Offset;
use chronik_core::partition::removed::RemovedRange;
use chronik_core::partition::watermark::StoredWatermark;
use chronik_runtime::lock;

const REASON: &str = "the leader lacks them, and the log was damaged. It is quarantined in a directory with the suffix .damaged, in \
    a file with the suffix .cut, or where its storage plug-in has put it";

/// A replica that is being filled by a leader that may lack committed records.
#[derive(Clone, Copy)]
pub(super) struct Refill {
    committed: StoredWatermark,
    /// The log still had the records below this offset, so a truncation saves those.
    from: Offset,
}

impl PartitionTable {
    /// A damaged log was replaced or truncated, and now ends at `from`.
    pub(in crate::partitions) fn record_refill(&self, wanted: &Assignment, from: Offset) {
        let Part::Follow { unclean_epoch, uncompared_epoch, .. } = wanted.role_change.part else { return };
        let Some(committed) = self.totals().watermarks.get(wanted.id) else { return };
        if Some(committed.epoch) < unclean_epoch.max(uncompared_epoch) {
            let removed = &self.totals().removed;
            lock(&removed.refills).entry(wanted.id).or_insert(Refill { committed, from });
            removed.added.notify_one();
        }
    }
}

impl Keeper<'_> {
    /// Compares the replicas that are in sync again.
    pub(crate) async fn check_refills(&self, table: &PartitionTable) {
        let mut refills = lock(&self.removed.refills).clone();
        for log in refills.keys().filter(|log| !table.assignments.contains(**log)) {
            lock(&self.removed.refills).remove(log);
        }
        // Unlike the published image, this one is not older than the assignments.
        let Some((node, image)) = self.engines.owner.metadata() else { return };
        refills.retain(|log, _| image.partition(log.topic, log.partition).is_some_and(|it| it.isr.contains(&node)));
        for (log, Refill { committed, from }) in refills {
            let Some(partition) = table.get(log.topic, log.partition) else { continue };
            let start = partition.log_state().start.max(from);
            let lacked = partition.with_epochs(|epochs, end| committed.lacked_by(epochs, start..end));
            if !lacked.is_empty() {
                let epoch = committed.epoch;
                let range = RemovedRange {
                    log,
                    epoch,
                    from: lacked.start,
                    upto: lacked.end,
                    is_kept: false,
                    has_markers: false,
                };
                let _permit = self.removed.writing.acquire().await;
                self.name_as_lost(range, REASON).await;
            }
            lock(&self.removed.refills).remove(&log);
        }
    }
}
