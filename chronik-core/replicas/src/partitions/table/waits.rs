//! Finds the longest wait for a write or a sync: that of a replica, or of the test of the data directory.

use super::PartitionTable;
use chronik_core::metadata::engines::BUILT_IN;
use chronik_core::outlier::storage::STALLED;
use chronik_core::time::{Monotonic, PauseDetector};
use chronik_runtime::lock;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A wait is seen this much shorter than it is, at most.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// A longer time between two looks means that the process was paused. The storage is not to blame for that time.
const LOOK_GAP_MAX: Duration = Duration::from_secs(5);

/// A call that had not completed at the last look.
#[derive(Clone, Debug)]
pub struct Wait {
    pub during: Range<Monotonic>,
    /// The disk or the plug-in, for operators.
    pub storage: String,
}

impl Wait {
    pub fn of_disk(during: Range<Monotonic>) -> Self {
        Self { during, storage: "disk".into() }
    }

    pub fn length(&self) -> Duration {
        self.during.end.0.saturating_sub(self.during.start.0)
    }
}

impl PartitionTable {
    /// Replicas that catch up write as fast as they can, and a plug-in for a few topics may be slow by design. So their waits
    /// count only if they are long enough for a hang. An impaired node is behind in all partitions, and has not recovered while they wait.
    fn longest_wait(&self, is_impaired: bool) -> Option<Wait> {
        let (now, listed) = (self.runtime().monotonic(), self.totals().waiting.take().into_iter());
        let mut waits: Vec<_> =
            listed.filter_map(|id| Some((self.get(id.topic, id.partition)?.listed.check_wait()?, id))).collect();
        waits.sort_unstable();
        waits.into_iter().filter(|(_, id)| !self.engines.is_disk_to_blame(*id)).find_map(|(since, id)| {
            let (engine, is_behind) = self.assignments.with(id, |it| (it.storage.clone(), it.is_replaceable))?;
            let is_usual = engine == BUILT_IN || self.engines.registry.names().first() == Some(&&*engine);
            (is_usual && (is_impaired || !is_behind) || since + STALLED <= now).then(|| match engine == BUILT_IN {
                true => Wait::of_disk(since..now),
                false => Wait { during: since..now, storage: format!("storage engine {engine}") },
            })
        })
    }
}

/// Runs forever, and passes the result of each look to `report`, which returns whether slow storage is a demotion
/// reason.
pub async fn run(table: Arc<PartitionTable>, report: impl Fn(Option<Wait>) -> bool) {
    let mut is_impaired = false;
    let mut pauses = PauseDetector::default();
    let mut runs_since = Monotonic::default();
    loop {
        table.runtime().sleep(LOOK_EVERY).await;
        let of_test = table.totals().data_directory.wait(table.runtime().monotonic());
        let wait = table.longest_wait(is_impaired).into_iter().chain(of_test).max_by_key(Wait::length);
        let now = wait.as_ref().map_or_else(|| table.runtime().monotonic(), |wait| wait.during.end);
        if !pauses.missed(now, LOOK_GAP_MAX).is_zero() {
            runs_since = now;
        }
        let while_running = |wait: Wait| Wait { during: wait.during.start.max(runs_since)..now, ..wait };
        *lock(&table.totals().longest_wait) = wait.clone().map(while_running);
        is_impaired = report(wait);
    }
}
