//! What the node does with its disks, and what operators can ask of them. [`crate::engines::disks`] watches them.
//!
//! - `refills`: fills the replicas of offline disks again, removes the logs that they have left, and promotes those.
//! - `moves`: decides which replicas move between disks. [`super::future_logs`] copies them.
//! - `orders`: the commands of operators. `report`: the state for them.
//!
//! A node with only its data directory has no task for this. It reports that directory as its one disk.

mod moves;
mod orders;
mod refills;
mod report;

pub use orders::Refusal;
pub use report::{DiskReport, MoveReport};

use super::PartitionTable;
use crate::engines::Engines;
use crate::engines::disks::state::ROUNDS_PER_TIMEOUT;
use crate::metadata::settings::absolute;
use chronik_config::{Config, Rebalance};
use chronik_core::disks::Number;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::requests::Request;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

/// The longest pause while replicas move. The next ones begin only in a round.
const BUSY_ROUND: Duration = Duration::from_millis(250);

/// The longest pause at all. The result of a redundancy check counts only for a minute.
const ROUND_MAX: Duration = Duration::from_secs(20);

/// The disks of a node.
pub struct Disks {
    table: Arc<PartitionTable>,
    node: NodeId,
    data_dir: String,
    round: Duration,
    refill_after: Duration,
    /// `None`: no limit.
    move_rate: Option<u64>,
    balances: bool,
    balance_every: Duration,
    /// Why the drain or the refill of a disk has not advanced in the last round.
    stuck: Mutex<BTreeMap<Number, String>>,
    /// Locked only by the task.
    mover: tokio::sync::Mutex<moves::Mover>,
    has_order: Notify,
    /// The last replica whose former logs were looked at. It is locked during each step for a replica's logs.
    last_visited: tokio::sync::Mutex<LogId>,
}

impl Disks {
    pub fn new(config: &Config, table: Arc<PartitionTable>) -> Arc<Self> {
        let storage = &config.storage;
        Arc::new(Self {
            table,
            node: NodeId(config.node.id),
            data_dir: absolute(&config.node.data_dir),
            round: storage.disk_timeout_ms.duration() / ROUNDS_PER_TIMEOUT,
            refill_after: storage.refill_after_ms.duration(),
            move_rate: Some(storage.move_bytes_per_second.as_u64()).filter(|rate| *rate > 0),
            balances: config.cluster.rebalance != Rebalance::Off,
            balance_every: config.cluster.rebalance_interval_ms.duration(),
            stuck: Mutex::default(),
            mover: Default::default(),
            has_order: Notify::new(),
            last_visited: Default::default(),
        })
    }

    fn engines(&self) -> &Engines {
        self.table.engines()
    }

    /// Whether the node has more than its data directory, or had.
    pub fn are_several(&self) -> bool {
        self.engines().disks.state().is_some()
    }

    /// The time after which the reported free space shows a deletion.
    pub fn measuring_time(&self) -> Duration {
        if self.are_several() { 2 * self.round } else { Duration::ZERO }
    }

    /// Does what is due. Returns the requests for the controller, which still counts on logs that are given up.
    pub async fn work(&self) -> Vec<Request> {
        let Some((_, image)) = self.engines().owner.metadata() else { return Vec::new() };
        let mut stuck = BTreeMap::new();
        let requests = self.refill(&image, &mut stuck).await;
        self.remove_former_logs(&image, &mut stuck).await;
        self.advance_moves(&image, &mut stuck).await;
        *lock(&self.stuck) = stuck;
        requests
    }

    /// Returns when [`Self::work`] is due again.
    pub async fn rest(&self) {
        let is_busy = self.engines().disks.state().is_some_and(|state| !state.moves.is_empty());
        let pause = self.round.min(if is_busy { BUSY_ROUND } else { ROUND_MAX });
        let _is_due = self.table.runtime().timeout(pause, self.has_order.notified()).await;
    }
}
