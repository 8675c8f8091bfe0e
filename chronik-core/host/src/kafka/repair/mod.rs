//! Finds damaged records, and repairs them from other replicas. [`chronik_core::repair`] decides which batches may be used.
//!
//! - [`scrub`]: checks all logs, in the background or for a command. [`inspecting`]: checks a part of one.
//! - [`attempt`]: repairs one replica. [`rewriting`]: writes a segment again.
//! - [`sources`]: the copies of other replicas.

mod attempt;
mod inspecting;
mod rewriting;
pub(crate) mod scrub;
pub(super) mod sources;

use super::broker::Broker;
use super::handler::Call;
use super::operations::Outcome;
use crate::metrics::Count;
use crate::partitions::damage::Entry;
use crate::runtime::lock;
use chronik_client::operations::repair::{Damaged, Totals};
use chronik_client::operations::{DescribeDamage, GiveUpDamage};
use chronik_core::ids::LogId;
use chronik_core::metadata::obstacles::Obstacle;
use chronik_core::problems::findings::DamagedLog;
use chronik_core::time::Timestamp;
use chronik_core::vitals::Episode;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Replicas that are repaired at a time. Each needs a few MiB, and room for one segment.
const ATTEMPTS_MAX: usize = 2;
/// How often waiting repairs are looked at.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The checks and repairs of this node.
#[derive(Default)]
pub struct Repairs {
    checked_bytes: Count,
    found: Count,
    repaired: Count,
    /// The end of the last complete check.
    checked_at: Mutex<Option<Timestamp>>,
}

impl Repairs {
    pub fn sample(&self, now: Timestamp) -> Totals {
        let age_seconds = lock(&self.checked_at).map(|at| now.0.saturating_sub(at.0).max(0).unsigned_abs() / 1_000);
        Totals {
            checked_bytes: self.checked_bytes.get(),
            found: self.found.get(),
            repaired: self.repaired.get(),
            age_seconds,
        }
    }
}

/// Runs forever. It sleeps while nothing is damaged.
pub(crate) async fn run(broker: Arc<Broker>) {
    let (list, mut read_errors) = (&broker.partitions.totals().damage, Episode::new(Duration::ZERO));
    let mut attempts = FuturesUnordered::new();
    loop {
        let now = broker.runtime.monotonic();
        let (is_idle, has_read_errors) = {
            let mut entries = lock(&list.entries);
            let mut due =
                Vec::from_iter(entries.iter_mut().filter(|(_, it)| !it.is_running && it.retry_at <= Some(now)));
            due.sort_by_key(|(_, entry)| entry.retry_at);
            for (id, entry) in due.into_iter().take(ATTEMPTS_MAX - attempts.len()) {
                (entry.is_running, entry.retry_at) = (true, Some(now));
                attempts.push(Box::pin(attempt::run(&broker, *id, entry.clone())));
                entry.given_up.clear();
            }
            (entries.is_empty(), entries.values().any(|entry| entry.has_read_errors))
        };
        if let Some(cluster) = &broker.cluster {
            let fault = has_read_errors.then(|| "its storage returns errors for reads".to_owned());
            cluster.obstacles.observe(Obstacle::ReadErrors, &mut read_errors, now, fault);
        }
        tokio::select! {
            biased;
            Some(()) = attempts.next() => {}
            () = list.has_work.notified() => {}
            () = broker.runtime.sleep(LOOK_EVERY), if !is_idle || read_errors.is_on() => {}
        }
    }
}

/// Visits the entries of one topic, or of all.
fn each_entry(broker: &Broker, topic: Option<&str>, mut visit: impl FnMut(DamagedLog, &mut Entry)) {
    let image = broker.metadata.image();
    for (&LogId { topic: id, partition }, entry) in &mut *lock(&broker.partitions.totals().damage.entries) {
        if let Some(known) = image.topic_by_id(id).filter(|known| topic.is_none_or(|name| *known.name == *name)) {
            let (ranges, state) = (entry.ranges.clone(), entry.state.clone());
            visit(DamagedLog { topic: known.name.to_string(), partition, ranges, state }, entry);
        }
    }
}

pub(super) fn damaged_logs(broker: &Broker) -> Vec<DamagedLog> {
    let mut all = Vec::new();
    each_entry(broker, None, |log, _| all.extend(Some(log).filter(|log| !log.ranges.is_empty())));
    all
}

pub(super) async fn describe(call: Call, DescribeDamage { topic, retries }: DescribeDamage) -> Outcome<Vec<Damaged>> {
    let mut all = Vec::new();
    each_entry(&call.broker, topic.as_deref(), |log, entry| {
        if retries {
            (entry.retry_at, entry.attempts) = (None, 0);
        }
        let is_pending = entry.is_running || entry.retry_at.is_none() || attempt::is_early(entry);
        all.push(Damaged { is_pending, todo: log.todo(), ..Damaged::new(&log.topic, log.partition, &log.ranges) });
    });
    Ok(all)
}

pub(super) async fn give_up(call: Call, GiveUpDamage { topic }: GiveUpDamage) -> Outcome<()> {
    each_entry(&call.broker, Some(&topic), |log, entry| (entry.given_up, entry.retry_at) = (log.ranges, None));
    Ok(())
}
