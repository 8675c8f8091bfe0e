//! Starts the tasks that watch this node's clock, storage and links.

use super::background::restarting;
use crate::broker::Broker;
use chronik_cluster::quorum::large_packets;
use chronik_cluster::quorum::release::ReleaseTask;
use chronik_core::metadata::demotion_reasons::DemotionReason;
use chronik_core::outlier::clock::{self, Reading, Trouble};
use chronik_core::outlier::data_directory::Fault;
use chronik_core::time::Timestamp;
use chronik_replicas::engines::state_files::CLOCK;
use chronik_replicas::partitions::table::{PartitionTable, waits};
use chronik_runtime::{Runtime, TaskHandle, lock, watch};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Other voters that run answer within this time. If none runs, the logs are checked meanwhile.
const FIRST_COMPARISON_WITHIN: Duration = Duration::from_millis(500);
const CLOCK_LOOK_EVERY: Duration = Duration::from_secs(1);

/// Waits for the agreed time, which the producers of opened logs are stamped with.
pub(super) async fn first_comparison(runtime: &Runtime) {
    let until = runtime.monotonic() + FIRST_COMPARISON_WITHIN;
    while runtime.clocks() == Reading::UNKNOWN && runtime.monotonic() < until {
        runtime.sleep(FIRST_COMPARISON_WITHIN / 25).await;
    }
}

pub(super) async fn read_state_files(table: &PartitionTable) -> io::Result<()> {
    let mut behind_until = table.engines().state_files.read(CLOCK).await?;
    if table.engines().state_files.is_damaged(CLOCK) {
        // The clock may have been behind until now.
        behind_until = table.runtime().wall().0;
        let _stays_in_the_status = table.engines().state_files.write(CLOCK, behind_until).await;
    }
    *lock(&table.totals().clock_behind_until) = Timestamp(behind_until);
    table.engines().read_created().await
}

/// Runs forever, and stores [`clock::behind_until`].
async fn record_clock(table: Arc<PartitionTable>) {
    let (runtime, known) = (table.runtime(), &table.totals().clock_behind_until);
    let mut stored = *lock(known);
    loop {
        runtime.sleep(CLOCK_LOOK_EVERY).await;
        let (corrected, own) = (runtime.wall(), runtime.own_now().wall);
        if let Some(Trouble::Wrong { .. }) = runtime.clocks().trouble {
            let mut known = lock(known);
            *known = clock::behind_until(*known, own, corrected);
        }
        let until = *lock(known);
        let is_outdated = until != stored || table.engines().state_files.is_damaged(CLOCK);
        if is_outdated && table.engines().state_files.write(CLOCK, until.0).await.is_ok() {
            stored = until;
        }
    }
}

pub(super) fn spawn(broker: &Arc<Broker>, turns_away: watch::Sender<bool>) -> Vec<TaskHandle> {
    let Some(cluster) = &broker.cluster else {
        return vec![
            restarting(broker, "clock", |it| {
                it.runtime.clone().watch_own_clock(it.node, it.config.topics.undo_ms.duration())
            }),
            restarting(broker, "storage waits", |it| waits::run(it.replicas.partitions.clone(), |_, _| false)),
        ];
    };
    let client = cluster.controller_client.clone();
    let report_wait = {
        let (client, table) = (client.clone(), broker.replicas.partitions.clone());
        move |wait, ended| {
            *lock(&client.data_directory_error) = match table.totals().data_directory.fault() {
                Some(Fault::Failing(why)) => Some(why),
                Some(Fault::Full) | None => None,
            };
            *lock(&client.storage_wait) = wait;
            let (now, total_bytes) = (table.runtime().monotonic(), table.runtime().disk_bytes());
            lock(&client.disk_times).record(now, ended, total_bytes);
            client.own_demotion_reasons.has(|it| matches!(it, DemotionReason::SlowStorage | DemotionReason::SlowDisk))
        }
    };
    let release = Arc::new(ReleaseTask {
        client: client.clone(),
        status: cluster.status.clone(),
        metadata: broker.metadata.clone(),
        table: broker.replicas.partitions.clone(),
        session: broker.config.cluster.session_timeout_ms.duration(),
        turns_away,
    });
    vec![
        restarting(broker, "storage waits", move |it| waits::run(it.replicas.partitions.clone(), report_wait.clone())),
        restarting(broker, "clock", |it| record_clock(it.replicas.partitions.clone())),
        restarting(broker, "large packets", move |it| {
            client.own_demotion_reasons.set(DemotionReason::LargePackets, None);
            large_packets::run(client.clone(), it.metadata.clone(), it.replicas.partitions.clone())
        }),
        restarting(broker, "release of partitions", move |_| release.clone().run()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::ids::NodeId;
    use chronik_replicas::engines::Engines;
    use chronik_replicas::engines::state_files::StateFileStore;
    use chronik_replicas::partitions::NoPeers;
    use chronik_replicas::partitions::partition::PartitionContext;
    use chronik_runtime::Runtime;
    use chronik_runtime::clock::Clock;
    use chronik_storage_memory::MemoryEngine;
    use std::io;

    /// Has an empty file for the clock, and no other.
    struct EmptyClock;

    impl StateFileStore for EmptyClock {
        fn read(&self, name: &str) -> io::Result<Vec<u8>> {
            if name == CLOCK { Ok(Vec::new()) } else { Err(io::ErrorKind::NotFound.into()) }
        }

        fn write(&self, _: &str, _: &[u8]) -> io::Result<()> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn a_damaged_state_file_is_named_and_the_clock_counts_as_behind_until_the_start() {
        let engines = Engines::only("memory", Arc::new(MemoryEngine::new(1 << 20)));
        engines.state_files.keep_in(Arc::new(EmptyClock));
        let runtime = Runtime::tokio(Clock::start()).expect("a thread");
        let table =
            PartitionTable::new(Arc::new(engines), PartitionContext::new(NodeId(1), Arc::new(NoPeers), runtime));
        let started = table.runtime().wall();
        read_state_files(&table).await.expect("readable");
        assert_eq!(Vec::from_iter(table.engines().state_files.damaged().iter().map(|file| file.name)), [CLOCK]);
        assert!(*lock(&table.totals().clock_behind_until) >= started);
    }
}
