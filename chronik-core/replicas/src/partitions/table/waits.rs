//! Finds the longest wait for a write or a sync: that of a replica, or of the test of the data directory. It also
//! collects the waits that have ended, for [`chronik_core::outlier::slow_disk`].

use super::PartitionTable;
use chronik_core::ids::LogId;
use chronik_core::metadata::engines::BUILT_IN;
use chronik_core::outlier::storage::STALLED;
use chronik_core::time::{Monotonic, PauseDetector};
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A wait is seen this much shorter than it is, at most.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// A longer time between two looks means that the process was paused. The storage is not to blame for that time.
const LOOK_GAP_MAX: Duration = Duration::from_secs(5);
/// One look samples the ended waits of at most so many replicas.
const SAMPLES_MAX: usize = 500;

/// The waits that have ended since the last look, by what they were for, such as "a sync of its disk /mnt/a".
pub type EndedWaits = BTreeMap<String, Vec<Duration>>;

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
    fn look(&self, is_impaired: bool) -> (Option<Wait>, EndedWaits) {
        let (now, mut running, mut ended) = (self.runtime().monotonic(), Vec::new(), Vec::new());
        for replica in self.totals().waiting.take().into_iter().filter_map(|id| self.get(id.topic, id.partition)) {
            running.extend(replica.listed.check_wait().map(|since| (since, replica.id())));
            ended.push((replica.listed.take_ended_waits(), replica.id()));
        }
        (self.longest_wait(running, now, is_impaired), self.by_disk(&ended))
    }

    /// A plug-in for a few topics may be slow by design.
    fn is_usual(&self, engine: &str) -> bool {
        engine == BUILT_IN || self.engines.registry.names().first() == Some(&engine)
    }

    /// Writes and syncs are apart, since many fast writes would hide the syncs.
    fn by_disk(&self, ended: &[([Duration; 2], LogId)]) -> EndedWaits {
        let mut grouped: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (waits, id) in ended.iter().step_by(ended.len() / SAMPLES_MAX + 1) {
            let Some(engine) = self.assignments.with(*id, |it| it.storage.clone()) else { continue };
            grouped.entry((engine, self.engines.serving_disk(*id))).or_default().push(waits);
        }
        let mut named = EndedWaits::new();
        for ((engine, disk), waits) in grouped.into_iter().filter(|((engine, _), _)| self.is_usual(engine)) {
            let of_disk = disk.and_then(|disk| Some(format!("disk {}", self.engines.disks.state()?.path(disk)?)));
            let storage = of_disk.unwrap_or_else(|| match engine == BUILT_IN {
                true => "data directory".to_owned(),
                false => format!("storage engine {engine}"),
            });
            for (at, call) in ["a write to", "a sync of"].into_iter().enumerate() {
                let waits = waits.iter().map(|both| both[at]).filter(|wait| !wait.is_zero());
                named.insert(format!("{call} its {storage}"), waits.collect());
            }
        }
        named
    }

    /// Replicas that catch up write as fast as they can. So their waits, and those for unusual engines, count only if they are long
    /// enough for a hang. An impaired node is behind in all partitions, and has not recovered while they wait.
    fn longest_wait(&self, mut waits: Vec<(Monotonic, LogId)>, now: Monotonic, is_impaired: bool) -> Option<Wait> {
        waits.sort_unstable();
        waits.into_iter().filter(|(_, id)| !self.engines.is_disk_to_blame(*id)).find_map(|(since, id)| {
            let (engine, is_behind) = self.assignments.with(id, |it| (it.storage.clone(), it.is_replaceable))?;
            (self.is_usual(&engine) && (is_impaired || !is_behind) || since + STALLED <= now).then(|| {
                match engine == BUILT_IN {
                    true => Wait::of_disk(since..now),
                    false => Wait { during: since..now, storage: format!("storage engine {engine}") },
                }
            })
        })
    }
}

/// Runs forever, and passes the result of each look to `report`, which returns whether slow storage or a slow disk
/// is a demotion reason.
pub async fn run(table: Arc<PartitionTable>, report: impl Fn(Option<Wait>, EndedWaits) -> bool) {
    let mut is_impaired = false;
    let mut pauses = PauseDetector::default();
    let mut runs_since = Monotonic::default();
    loop {
        table.runtime().sleep(LOOK_EVERY).await;
        let of_test = table.totals().data_directory.wait(table.runtime().monotonic());
        let (of_replicas, ended) = table.look(is_impaired);
        let wait = of_replicas.into_iter().chain(of_test).max_by_key(Wait::length);
        let now = wait.as_ref().map_or_else(|| table.runtime().monotonic(), |wait| wait.during.end);
        if !pauses.missed(now, LOOK_GAP_MAX).is_zero() {
            runs_since = now;
        }
        let while_running = |wait: Wait| Wait { during: wait.during.start.max(runs_since)..now, ..wait };
        *lock(&table.totals().longest_wait) = wait.clone().map(while_running);
        is_impaired = report(wait, ended);
    }
}
