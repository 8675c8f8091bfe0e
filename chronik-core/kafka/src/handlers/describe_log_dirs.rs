//! DescribeLogDirs (35): the size of each log on each disk, and the size and free space of the disks (KIP-827).

pub use chronik_proto_kafka::api::describe_log_dirs::DescribeLogDirsRequest;

use crate::handler::{Call, Handler, Reply};
use chronik_core::disks::DiskState;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::describe_log_dirs::*;
use chronik_replicas::metadata::settings;
use chronik_replicas::partitions::Partition;
use chronik_replicas::partitions::disks::DiskReport;
use chronik_replicas::partitions::disks::Disks;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl Handler for DescribeLogDirsRequest {
    fn handle(self, call: Call) -> Reply<DescribeLogDirsResponse> {
        if let Err(code) = call.require(Operation::Describe, Resource::Cluster) {
            return Reply::Now(DescribeLogDirsResponse { error_code: code.0, ..Default::default() });
        }
        let wanted: Option<BTreeMap<&str, BTreeSet<i32>>> = self.topics.as_ref().map(|topics| {
            let mut wanted: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
            for topic in topics {
                wanted.entry(&topic.topic).or_default().extend(&topic.partitions);
            }
            wanted
        });
        let is_wanted = |topic: &str, partition: i32| {
            wanted.as_ref().is_none_or(|wanted| wanted.get(topic).is_some_and(|which| which.contains(&partition)))
        };
        // The status asks only for the devices.
        let wants_none = wanted.as_ref().is_some_and(BTreeMap::is_empty);
        let mut replicas = if wants_none { Vec::new() } else { call.broker.replicas.partitions.all() };
        replicas.retain(|replica| is_wanted(replica.topic(), replica.index()));
        let mut by_disk = logs_by_disk(&call.broker.replicas.disks, &replicas);
        // Like Kafka's `metadata.log.dir`, a data directory that is not for replicas is left out.
        let disks =
            call.broker.replicas.disks.report().into_iter().filter(|disk| disk.is_listed || !disk.replicas.is_empty());
        let results = disks.map(|disk| result(&disk, by_disk.remove(&disk.path).unwrap_or_default())).collect();
        Reply::Now(DescribeLogDirsResponse { results, ..Default::default() })
    }
}

/// The logs on one disk, by the names of their topics.
type Logs<'a> = BTreeMap<&'a str, Vec<DescribeLogDirsPartition>>;

/// A replica that moves is on both disks. `kafka-reassign-partitions.sh --verify` takes one without a future log for a finished
/// or cancelled move, so a move that has not begun has one, too.
fn logs_by_disk<'a>(disks: &Disks, replicas: &'a [Arc<Partition>]) -> BTreeMap<String, Logs<'a>> {
    // These are read first. A move that ends meanwhile is then found at its target.
    let mut moves = BTreeMap::from_iter(disks.moves().into_iter().map(|it| (it.log, it)));
    let mut by_disk: BTreeMap<String, Logs<'a>> = BTreeMap::new();
    for replica in replicas {
        let mut add = |path, bytes, offset_lag, is_future_key| {
            let partition_index = replica.index();
            let log =
                DescribeLogDirsPartition { partition_index, partition_size: size(bytes), offset_lag, is_future_key };
            by_disk.entry(path).or_default().entry(replica.topic()).or_default().push(log);
        };
        let path = disks.path_of(replica.id());
        if let Some(moving) = moves.remove(&replica.id()).filter(|moving| moving.to != path) {
            add(moving.to, moving.copied_bytes, moving.offset_lag, true);
        }
        add(path, replica.log_state().bytes, 0, false);
    }
    by_disk
}

fn result(disk: &DiskReport, logs: Logs<'_>) -> DescribeLogDirsResult {
    let log_dir = disk.path.as_str().into();
    if disk.state != DiskState::Online {
        return DescribeLogDirsResult { error_code: ErrorCode::KAFKA_STORAGE_ERROR.0, log_dir, ..Default::default() };
    }
    let topic = |(name, partitions): (&str, _)| DescribeLogDirsTopic { name: name.into(), partitions };
    DescribeLogDirsResult {
        error_code: ErrorCode::NONE.0,
        log_dir,
        topics: logs.into_iter().map(topic).collect(),
        total_bytes: disk.total_bytes.map_or(-1, size),
        usable_bytes: disk.free_bytes.map_or(-1, size),
        is_cordoned: disk.is_cordoned,
    }
}

fn size(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// The data directory as an absolute path. Admin tools compare it with other responses.
pub fn data_dir(call: &Call) -> String {
    settings::absolute(&call.broker.config.node.data_dir)
}
