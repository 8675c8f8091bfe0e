//! Writes the identities of the replicas' logs, and settles the logs that the metadata does not name.

use super::{OPENING_MAX, PartitionTable};
use chronik_core::causes::with_causes;
use chronik_core::ids::LogId;
use futures_util::{StreamExt, stream};
use std::sync::Arc;
use std::time::Duration;

/// Logs whose identities are written concurrently. Each takes two syncs, and other logs wait for the same threads.
const WRITING_MAX: usize = 2;
/// Logs without records that get their identities in one round. Those with records do not wait for more of them.
const EMPTY_PER_ROUND_MAX: usize = 256;
/// The pause before each round, and the further ones while logs are being opened and after a failure.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_WHILE_BUSY: Duration = Duration::from_secs(1);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(5);

impl PartitionTable {
    /// Deletes or keeps the logs that the metadata does not name. Returns whether none has failed.
    pub async fn settle_unnamed(&self) -> bool {
        let settled =
            stream::iter(self.engines.owner.unsettled()).map(|id| self.engines.settle(id)).buffered(OPENING_MAX);
        let failures: Vec<_> = settled.collect::<Vec<_>>().await.into_iter().filter_map(Result::err).collect();
        if let Some(first) = failures.first() {
            let (logs, why) = (failures.len(), with_causes(first));
            tracing::warn!(logs, "logs that the metadata does not name cannot be checked or deleted; retrying: {why}");
        }
        failures.is_empty()
    }

    /// Writes the identities of these logs, `concurrent` at a time. Returns whether none has failed.
    pub(super) async fn write_identities(&self, logs: Vec<LogId>, concurrent: usize) -> bool {
        let writes = stream::iter(logs).map(|id| self.try_write_identity(id)).buffered(concurrent);
        let is_recorded = self.engines.created.record(None).await.is_ok();
        let is_written = writes.collect::<Vec<_>>().await.into_iter().all(|is_written| is_written);
        let are_ends_recorded = self.engines.lost_ends.write().await.is_ok();
        is_recorded && self.engines.record_identified().await.is_ok() && is_written && are_ends_recorded
    }

    async fn try_write_identity(&self, id: LogId) -> bool {
        let Err(why) = self.engines.write_log_identity(id).await else { return true };
        tracing::debug!(log = %id, "the identity of a log was not stored; retrying: {}", with_causes(&why));
        if let Some(partition) = self.get(id.topic, id.partition) {
            partition.check_log().await;
        }
        false
    }
}

/// Runs forever. It sleeps while there is nothing to do.
pub async fn run(table: Arc<PartitionTable>) {
    loop {
        table.runtime().sleep(PAUSE).await;
        // Logs that are being created go first.
        let free = async {
            table.wait_for_backlog().await;
            drop(table.assigning.lock().await);
        };
        let is_busy = table.runtime().timeout(PAUSE_WHILE_BUSY, free).await.is_err();
        let logs = table.engines.needing_identity(if is_busy { 0 } else { EMPTY_PER_ROUND_MAX });
        let is_done = logs.is_empty() && !is_busy;
        let is_written = table.write_identities(logs, WRITING_MAX).await;
        if !table.settle_unnamed().await || !is_written {
            table.runtime().sleep(PAUSE_AFTER_FAILURE).await;
        } else if is_done {
            table.engines.owner.wait_for_work().await;
        }
    }
}
