//! The load of this broker: its disk, and the sizes and the traffic of its replicas. The controller asks for it.

use chronik_core::RELEASE;
use chronik_core::ids::LogId;
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::balance::{Device, Load, ReplicaLoad};
use chronik_replicas::partitions::{Partition, PartitionTable};
use chronik_wire::operations::reports::{self, Text};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A report has at most this many of the largest replicas, and as many of the busiest. That keeps it below 1 MB, since a
/// large response delays the heartbeats between nodes.
const REPLICAS_MAX: usize = 5_000;
/// The averages follow a change of the traffic over this many samples: 5 minutes by default.
const AVERAGED_SAMPLES: f64 = 10.0;

/// The average traffic of the replicas on this broker: written and read.
#[derive(Default)]
pub struct Traffic(BTreeMap<LogId, Averages>);

#[derive(Clone, Copy, Default)]
struct Averages {
    /// The counters at the last sample.
    counted: [u64; 2],
    rates: [f64; 2],
}

impl Traffic {
    /// Takes a sample, `elapsed` after the last one. Reads from followers do not count: another leader does not change them.
    pub fn sample(&mut self, partitions: &PartitionTable, elapsed: Duration) {
        let mut next = BTreeMap::new();
        for partition in partitions.all() {
            let was = self.0.get(&partition.id()).copied().unwrap_or_default();
            let (counted, leads) = (partition.traffic(), partition.with_leader(|_| ()).is_some());
            let rates = [0, 1].map(|side| {
                let bytes = if leads { counted[side].saturating_sub(was.counted[side]) } else { 0 };
                let rate = bytes as f64 / elapsed.as_secs_f64().max(0.001);
                was.rates[side] + (rate - was.rates[side]) / AVERAGED_SAMPLES
            });
            if counted != [0; 2] {
                next.insert(partition.id(), Averages { counted, rates });
            }
        }
        self.0 = next;
    }

    pub fn load(&self, partitions: &PartitionTable, image: &Image) -> Load {
        let engine = image.defaults().storage.default_name();
        // Soft-deleted topics are erased when the space is needed.
        let soft_deleted = partitions.soft_deleted.deleted_bytes(engine);
        let used =
            |(total, free): (u64, u64)| Device { total, used: total.saturating_sub(free.saturating_add(soft_deleted)) };
        let engines = partitions.engines();
        let device = engines.disks.sum(engine).or_else(|| engines.device(engine)).map(used);
        let replica = |partition: &Arc<Partition>| {
            let log = partition.id();
            // The device is that of the default engine.
            let topic = image.topic_by_id(log.topic);
            let is_on_device = topic.is_some_and(|it| it.config.storage == engine);
            let [written, read] = self.0.get(&log).map_or([0; 2], |averages| averages.rates.map(|rate| rate as u64));
            let bytes = if is_on_device { partition.log_state().bytes } else { 0 };
            (bytes > 0 || written > 0 || read > 0).then_some(ReplicaLoad { log, bytes, written, read })
        };
        let mut replicas: Vec<ReplicaLoad> = partitions.all().iter().filter_map(replica).collect();
        replicas.sort_by_key(|replica| Reverse(replica.bytes));
        if let Some(smaller) = replicas.get_mut(REPLICAS_MAX..) {
            smaller.sort_by_key(|replica| Reverse(replica.written.saturating_add(replica.read)));
        }
        replicas.truncate(2 * REPLICAS_MAX);
        Load { release: RELEASE.into(), device, replicas }
    }
}

pub fn report(Load { release, device, replicas }: Load) -> reports::Load {
    let replicas = replicas.iter().map(|it| (Text(it.log.topic), it.log.partition, it.bytes, it.written, it.read));
    (release, device.map(|device| (device.total, device.used)), replicas.collect())
}

pub fn of_report((release, device, replicas): reports::Load) -> Load {
    let replica = |(Text(topic), partition, bytes, written, read)| ReplicaLoad {
        log: LogId { topic, partition },
        bytes,
        written,
        read,
    };
    let device = device.map(|(total, used)| Device { total, used });
    Load { release, device, replicas: replicas.into_iter().map(replica).collect() }
}
