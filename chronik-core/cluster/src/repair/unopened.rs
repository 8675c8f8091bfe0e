//! Lets a log that cannot be opened be filled again, once its leader has verified its own whole log.
//!
//! While too few replicas are in sync, the controller still counts on such a log. Two replicas would never be enough
//! again. So the node also tells the controller to stop that. The log is quarantined, and nothing is deleted here.

use super::Repairs;
use super::sources::ANSWER_WITHIN;
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::metadata::requests::Request;
use chronik_replicas::partitions::table::refused::Unopened;
use chronik_wire::operations::ReadCopy;
use chronik_wire::operations::repair::{Offer, Position};
use futures_util::{StreamExt, stream};
use std::sync::Arc;
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Logs whose leaders read at the same time.
const CHECKS_MAX: usize = 4;
/// A damaged leader is asked again after this time, and after four times as long as it has read.
const PAUSE_MIN: Duration = Duration::from_secs(3);

/// `None` if the node does not answer.
async fn is_intact(repairs: &Repairs, node: NodeId, log: LogId) -> Option<bool> {
    let mut from = Offset::ZERO;
    loop {
        let request = ReadCopy { from: Position::new(log, from), upto: None };
        match repairs.peers.operate(node, &request, ANSWER_WITHIN).await? {
            Offer { is_damaged: true, .. } => return Some(false),
            Offer { next: Some(next), .. } => from = Offset(next),
            Offer { next: None, .. } => return Some(true),
        }
    }
}

async fn advance(repairs: &Repairs, log: Unopened) {
    let (table, Unopened { id, leader, epoch, .. }) = (&repairs.partitions, log);
    let is_leader_intact = match table.offline_replicas.is_leader_intact(id, epoch) {
        Some(is_intact) => is_intact,
        None => {
            let began = repairs.runtime.monotonic();
            let Some(is_intact) = is_intact(repairs, leader, id).await else { return };
            let now = repairs.runtime.monotonic();
            table.record_leader(id, epoch, is_intact, now + PAUSE_MIN.max(4 * now.0.saturating_sub(began.0)));
            is_intact
        }
    };
    // A log whose end is damaged opens after its truncation, and may then repair its leader.
    if log.is_counted_on
        && (is_leader_intact || log.has_damaged_end)
        && let Some(client) = &repairs.peers.controller_client
    {
        let _is_repeated = client.send(&Request::GiveUpLogs(vec![(id, epoch)]), ANSWER_WITHIN).await;
    }
}

/// Runs forever.
pub async fn run(repairs: Arc<Repairs>) {
    loop {
        repairs.runtime.sleep(LOOK_EVERY).await;
        let logs = repairs.partitions.awaiting_leaders();
        stream::iter(logs).for_each_concurrent(CHECKS_MAX, |log| advance(&repairs, log)).await;
    }
}
