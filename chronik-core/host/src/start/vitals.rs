//! Starts the tasks that watch this node's clock, storage and links.

use crate::cluster::large_packets;
use crate::cluster::release::ReleaseTask;
use crate::kafka::broker::Broker;
use crate::partitions::table::waits;
use crate::runtime::{Runtime, TaskHandle, lock, watch};
use chronik_core::metadata::obstacles::Obstacle;
use chronik_core::vitals::clock::Reading;
use std::time::Duration;

/// Other voters that run answer within this time. If none runs, the logs are checked meanwhile.
const FIRST_COMPARISON_WITHIN: Duration = Duration::from_millis(500);

/// Waits for the agreed time, which the producers of opened logs are stamped with.
pub(super) async fn first_comparison(runtime: &Runtime) {
    let until = runtime.monotonic() + FIRST_COMPARISON_WITHIN;
    while runtime.clocks() == Reading::UNKNOWN && runtime.monotonic() < until {
        runtime.sleep(FIRST_COMPARISON_WITHIN / 25).await;
    }
}

pub(super) fn spawn(broker: &Broker, turns_away: watch::Sender<bool>) -> Vec<TaskHandle> {
    let (runtime, table, metadata) = (&broker.runtime, broker.partitions.clone(), broker.metadata.clone());
    let Some(cluster) = &broker.cluster else {
        let clock = runtime.clone().watch_own_clock(broker.node, broker.config.topics.undo_ms.duration());
        return vec![runtime.spawn_abortable(clock), runtime.spawn_abortable(waits::run(table, |_| false))];
    };
    let (client, status) = (cluster.controller_client.clone(), cluster.status.clone());
    let (reporting, session) = (client.clone(), broker.config.cluster.session_timeout_ms.duration());
    vec![
        runtime.spawn_abortable(waits::run(table.clone(), move |wait| {
            *lock(&reporting.storage_wait) = wait;
            reporting.own_obstacles.has(|it| it == Obstacle::SlowStorage)
        })),
        runtime.spawn_abortable(large_packets::run(client.clone(), metadata.clone(), table.clone())),
        runtime.spawn_abortable(ReleaseTask { client, status, metadata, table, session, turns_away }.run()),
    ]
}
