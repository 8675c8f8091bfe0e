//! Reports where this broker's logs end, for the elections that compare them ([`chronik_core::metadata::log_comparison`]).

use super::controller_client::ControllerClient;
use chronik_core::ids::{NodeId, Offset};
use chronik_core::metadata::log_comparison::ReportedEnd;
use chronik_core::metadata::requests::Request;
use chronik_replicas::metadata::MetadataLog;
use chronik_replicas::partitions::PartitionTable;
use std::sync::Arc;
use std::time::Duration;

/// Partitions of one request. Each takes at most 60 bytes, so the request stays small beside heartbeats.
const PARTITIONS_PER_REQUEST: usize = 2_000;
/// The shortest pause between two reports, also while the metadata changes or replicas are not ready.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The pause before an unchanged report is repeated. It may have been lost, or the controller may have changed.
const REPEAT_AFTER: Duration = Duration::from_millis(500);
/// Timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs until the metadata log stops.
pub async fn run(
    node: NodeId,
    broker_epoch: Offset,
    controller_client: Arc<ControllerClient>,
    metadata: MetadataLog,
    partitions: Arc<PartitionTable>,
) {
    let runtime = partitions.runtime();
    let mut images = metadata.subscribe();
    let mut sent = Vec::new();
    let mut repeat_at = runtime.monotonic();
    while images.wait_for(|image| image.pending_comparisons().next().is_some()).await.is_ok() {
        let mut ends = Vec::new();
        for (log, state) in metadata.image().pending_comparisons() {
            if state.comparison.candidates.contains(&node)
                && let Some(replica) = partitions.get(log.topic, log.partition)
                && let Some(end) = replica.idle_log_end(state.leader_epoch)
            {
                ends.push(ReportedEnd { log, leader_epoch: state.leader_epoch, end });
            }
        }
        if ends != sent || repeat_at <= runtime.monotonic() {
            for ends in ends.chunks(PARTITIONS_PER_REQUEST) {
                let request = Request::LogEnds { broker_epoch, ends: ends.to_vec() };
                if controller_client.send(&request, REQUEST_TIMEOUT).await.is_err() {
                    break;
                }
            }
            sent = ends;
            repeat_at = runtime.monotonic() + REPEAT_AFTER;
        }
        runtime.sleep(PAUSE_MIN).await;
    }
}
