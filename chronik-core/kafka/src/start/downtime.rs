//! Passes the time of expiry from one process of a single voter to the next ([`chronik_core::outlier::downtime`]).

use chronik_config::Config;
use chronik_core::ids::NodeId;
use chronik_core::outlier::downtime::{STORE_EVERY, Stored};
use chronik_core::time::Timestamp;
use chronik_replicas::engines::state_files::EXPIRY;
use chronik_replicas::partitions::PartitionTable;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// See [`Stored`].
#[derive(Default, Serialize, Deserialize)]
struct ExpiryState {
    time_ms: i64,
    holds: Vec<Hold>,
}

#[derive(Serialize, Deserialize)]
struct Hold {
    left_ms: u64,
    time_ms: i64,
}

/// Without `has_data`, there is nothing that a wrong date could delete.
pub(super) async fn resume(table: &PartitionTable, config: &Config, has_data: bool) -> io::Result<()> {
    let state: Option<ExpiryState> = table.engines().state_files.read(EXPIRY).await?;
    // A damaged state file may have had any time.
    let state = state.or_else(|| table.engines().state_files.is_damaged(EXPIRY).then(ExpiryState::default));
    if let Some(ExpiryState { time_ms, holds }) = state.filter(|_| has_data) {
        let holds = holds.iter().map(|hold| (Duration::from_millis(hold.left_ms), Timestamp(hold.time_ms)));
        let stored = Stored { time: Timestamp(time_ms), holds: holds.collect() };
        table.runtime().resume_expiry(NodeId(config.node.id), &stored, config.topics.undo_ms.duration());
    }
    Ok(())
}

/// Runs forever. An outdated state file only makes the next process wait.
pub(super) async fn store(table: Arc<PartitionTable>) {
    let (runtime, engines) = (table.runtime(), table.engines());
    let (mut due_at, mut holds_before) = (runtime.monotonic(), 0);
    loop {
        // A voter that has got others only replaces a damaged state file.
        let damaged =
            || engines.state_files.is_damaged(EXPIRY).then(|| Stored { time: Timestamp(0), holds: Vec::new() });
        if let Some(Stored { time, holds }) = runtime.expiry_to_store().or_else(damaged)
            && (due_at <= runtime.monotonic() || holds.len() != holds_before)
        {
            holds_before = holds.len();
            let hold = |(left, time): (Duration, Timestamp)| Hold {
                left_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX),
                time_ms: time.0,
            };
            let state = ExpiryState { time_ms: time.0, holds: holds.into_iter().map(hold).collect() };
            let is_stored = engines.state_files.write(EXPIRY, state).await.is_ok();
            due_at = runtime.monotonic() + if is_stored { STORE_EVERY } else { RETRY_AFTER };
        }
        runtime.sleep(LOOK_EVERY).await;
    }
}
