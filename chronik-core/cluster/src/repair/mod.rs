//! Finds damaged records, and repairs them from other replicas. [`chronik_core::repair`] makes the decisions.
//!
//! - [`scrub`]: checks all logs, in the background or for a command.
//! - [`attempt`]: repairs one replica. [`rewriting`]: writes a segment or a log again.
//! - [`sources`]: the copies of other replicas. [`handing_over`]: lets them lead while a repair waits.
//! - [`elsewhere`]: reads other replicas and the store for redundancy checks.
//! - [`inventory`]: asks all nodes for their copies before an operator accepts a loss.
//! - [`unopened`]: lets leaders fill the logs that cannot be opened.
//! - [`removals`]: keeps reassignments from deleting those copies.

mod attempt;
mod elsewhere;
pub mod handing_over;
mod inventory;
pub mod removals;
mod rewriting;
pub mod scrub;
pub mod sources;
pub mod unopened;

use crate::quorum::controller_client::ControllerClient;
use crate::quorum::forward::Peers;
use crate::remote::Remote;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::demotion_reasons::DemotionReason;
use chronik_core::outlier::Episode;
use chronik_core::problems::findings::DamagedLog;
use chronik_core::time::Timestamp;
use chronik_replicas::metadata::MetadataLog;
use chronik_replicas::partitions::PartitionTable;
use chronik_replicas::partitions::damage::{DamageList, Entry};
use chronik_replicas::partitions::inspecting::StoredLog;
use chronik_runtime::metrics::Count;
use chronik_runtime::{Runtime, lock};
use chronik_wire::operations::DescribeDamage;
use chronik_wire::operations::repair::{Damaged, Totals};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

/// The name of this task in the status.
pub const TASK: &str = "repair";
/// Replicas that are repaired at a time. Each needs a few MiB, and space for one segment. For a plug-in, see
/// [`rewriting::patches`].
const ATTEMPTS_MAX: usize = 2;
/// How often waiting repairs are looked at.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The checks and repairs of this node.
pub struct Repairs {
    node: NodeId,
    runtime: Runtime,
    metadata: MetadataLog,
    partitions: Arc<PartitionTable>,
    remote: Arc<Remote>,
    peers: Peers,
    /// Notified when an [`Entry::successor`] is set.
    has_successor: Notify,
    checked_bytes: Count,
    found: Count,
    repaired: Count,
    /// The end of the last complete check.
    checked_at: Mutex<Option<Timestamp>>,
}

impl Repairs {
    /// The log of an assigned replica.
    fn stored(&self, id: LogId) -> Option<StoredLog> {
        let log = self.partitions.engines().paired_log(id).filter(|_| self.partitions.assignments.contains(id))?;
        let engines = self.partitions.engines().clone();
        Some(StoredLog { id, log, runtime: self.runtime.clone(), engines, is_background: false, is_stale_copy: false })
    }

    pub fn new(
        metadata: MetadataLog,
        partitions: Arc<PartitionTable>,
        remote: Arc<Remote>,
        controller_client: Option<Arc<ControllerClient>>,
    ) -> Arc<Self> {
        let repairs = Arc::new(Self {
            node: metadata.node(),
            runtime: partitions.runtime().clone(),
            peers: Peers { own: metadata.node(), controller_client },
            metadata,
            partitions,
            remote,
            has_successor: Notify::new(),
            checked_bytes: Count::default(),
            found: Count::default(),
            repaired: Count::default(),
            checked_at: Mutex::default(),
        });
        repairs.partitions.redundancy_checker.elsewhere.get_or_init(|| Arc::<Self>::downgrade(&repairs));
        repairs
    }

    fn list(&self) -> &DamageList {
        &self.partitions.totals().damage
    }

    pub fn sample(&self, now: Timestamp) -> Totals {
        let age_seconds = lock(&self.checked_at).map(|at| now.0.saturating_sub(at.0).max(0).unsigned_abs() / 1_000);
        Totals {
            checked_bytes: self.checked_bytes.get(),
            found: self.found.get(),
            repaired: self.repaired.get(),
            age_seconds,
        }
    }

    /// Visits the entries of one topic, or of all.
    fn each_entry(&self, topic: Option<&str>, mut visit: impl FnMut(DamagedLog, &mut Entry)) {
        let image = self.metadata.image();
        for (&LogId { topic: id, partition }, entry) in &mut *lock(&self.list().entries) {
            if let Some(known) = image.topic_by_id(id).filter(|known| topic.is_none_or(|name| *known.name == *name)) {
                let (ranges, state) = (entry.ranges.clone(), entry.state.clone());
                visit(DamagedLog { topic: known.name.to_string(), partition, ranges, state }, entry);
            }
        }
    }

    pub fn damaged_logs(&self) -> Vec<DamagedLog> {
        let mut all = Vec::new();
        self.each_entry(None, |log, _| all.extend(Some(log).filter(|log| !log.ranges.is_empty())));
        all
    }

    pub fn describe(&self, DescribeDamage { topic, retries }: &DescribeDamage) -> Vec<Damaged> {
        let mut all = Vec::new();
        self.each_entry(topic.as_deref(), |log, entry| {
            if *retries {
                (entry.retry_at, entry.attempts) = (None, 0);
            }
            let is_pending = entry.is_running || entry.retry_at.is_none() || attempt::is_early(entry);
            let todo = log.state.todo(self.node, &log.topic);
            all.push(Damaged { is_pending, todo, ..Damaged::new(&log.topic, log.partition, &log.ranges) });
        });
        all
    }

    pub fn give_up(&self, topic: &str, ignores_offline_disks: bool) {
        self.each_entry(Some(topic), |log, entry| {
            entry.given_up = log.ranges;
            entry.ignores_offline_disks = ignores_offline_disks;
            entry.retry_at = None;
        });
    }
}

/// Runs forever. It sleeps while nothing is damaged.
pub async fn run(repairs: Arc<Repairs>) {
    let (list, mut read_errors) = (repairs.list(), Episode::new(Duration::ZERO));
    let mut attempts = FuturesUnordered::new();
    // A run that has panicked has left both.
    lock(&list.entries).values_mut().for_each(|entry| entry.is_running = false);
    if let Some(client) = &repairs.peers.controller_client {
        client.own_demotion_reasons.set(DemotionReason::ReadErrors, None);
    }
    loop {
        let now = repairs.runtime.monotonic();
        let (is_idle, has_read_errors) = {
            let mut entries = lock(&list.entries);
            let mut due =
                Vec::from_iter(entries.iter_mut().filter(|(_, it)| !it.is_running && it.retry_at <= Some(now)));
            due.sort_by_key(|(_, entry)| entry.retry_at);
            for (id, entry) in due.into_iter().take(ATTEMPTS_MAX - attempts.len()) {
                (entry.is_running, entry.retry_at) = (true, Some(now));
                attempts.push(Box::pin(attempt::run(&repairs, *id, entry.clone())));
                entry.given_up.clear();
                entry.ignores_offline_disks = false;
            }
            (entries.is_empty(), entries.values().any(|entry| entry.has_read_errors))
        };
        if let Some(client) = &repairs.peers.controller_client {
            let fault = has_read_errors.then(|| "its storage returns errors for reads".to_owned());
            client.own_demotion_reasons.observe(DemotionReason::ReadErrors, &mut read_errors, now, fault);
        }
        tokio::select! {
            biased;
            Some(()) = attempts.next() => {}
            () = list.has_work.notified() => {}
            () = repairs.runtime.sleep(LOOK_EVERY), if !is_idle || read_errors.is_on() => {}
        }
    }
}
