//! Finds links that lose large packets. Heartbeats and pings still pass there, and records do not.
//!
//! Links are tested only after a sign of trouble. A lossy one is reported as cut. If several are lossy and none works, the fault is
//! this node's, and it hands over before it would remove its followers from the in-sync sets.

use super::controller_client::ControllerClient;
use chronik_core::ids::NodeId;
use chronik_core::metadata::demotion_reasons::DemotionReason;
use chronik_core::outlier::Episode;
use chronik_core::pending::Pending;
use chronik_replicas::metadata::MetadataLog;
use chronik_replicas::partitions::PartitionTable;
use chronik_runtime::lock;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The lag of an in-sync follower that causes a test.
pub(super) const LAG: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The pause after a test.
const PAUSE: Duration = Duration::from_secs(2);
/// The links that are tested at a time.
const LINKS_MAX: usize = 16;

/// Runs forever.
pub async fn run(client: Arc<ControllerClient>, metadata: MetadataLog, table: Arc<PartitionTable>) {
    let (own, runtime, mut episode) = (metadata.node(), table.runtime(), Episode::new(Duration::ZERO));
    loop {
        runtime.sleep(LOOK_EVERY).await;
        let mut peers = std::mem::take(&mut *lock(&client.lagging));
        peers.extend(&*lock(&client.lossy));
        let is_cut = client.demotion_reasons().cut_links.iter().any(|(one, other)| [*one, *other].contains(&own));
        let is_unanswered = lock(&client.answered_at).is_some_and(|at| at + PAUSE < runtime.monotonic());
        if peers.is_empty() && !is_cut && !is_unanswered && !episode.is_on() {
            continue;
        }
        let image = metadata.image();
        let others = image.brokers().keys().filter(|node| **node != own && image.is_active(**node));
        peers.extend(others.take(LINKS_MAX.saturating_sub(peers.len())));
        let results = join_all(peers.iter().take(LINKS_MAX).map(|peer| test(&table, *peer))).await;
        let lossy: BTreeSet<_> = peers.iter().zip(&results).filter(|it| *it.1 == Some(false)).map(|it| *it.0).collect();
        // One link does not show which end has the fault, and neither do peers that have it, too.
        let cut = &client.demotion_reasons().cut_links;
        let are_linked = lossy.iter().any(|one| lossy.range(..one).any(|lower| !cut.contains(&(*lower, *one))));
        let is_own = are_linked && !results.contains(&Some(true));
        for peer in lossy.difference(&lock(&client.lossy)) {
            tracing::warn!(
                "small packets reach node {peer} and return, but large ones do not: check the MTU of the path"
            );
        }
        *lock(&client.lossy) = lossy;
        let fault = is_own.then(|| "large packets are lost between it and the other nodes".to_owned());
        client.own_demotion_reasons.observe(DemotionReason::LargePackets, &mut episode, runtime.monotonic(), fault);
        runtime.sleep(PAUSE).await;
    }
}

/// A loss counts only if it repeats.
async fn test(table: &PartitionTable, peer: NodeId) -> Option<bool> {
    let once = || Pending::start(|done| table.channel().passes_large_packets(peer, done));
    Some(once().await? || once().await?)
}
