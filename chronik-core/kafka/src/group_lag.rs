//! The lag of groups in partitions of which their coordinator has no replica, for metrics.

use crate::own_requests::OwnRequests;
use crate::shares::states::{LATEST, Results, list_offsets};
use chronik_core::ids::{LogId, NodeId};
use chronik_runtime::metrics::{GroupSample, PartitionLag};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a scrape waits for the leaders. The default time-out of Prometheus is 10 s.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Adds these partitions to the groups of this broker. Returns the number of groups whose lag stays incomplete.
pub async fn complete(own: &OwnRequests, groups: &mut Vec<GroupSample>) -> usize {
    let (broker, image) = (&own.broker, own.broker.metadata.image());
    if broker.cluster.is_none() {
        return 0;
    }
    *groups = broker.coordinators.groups.committed();
    let log_of = |it: &PartitionLag| Some(LogId { topic: image.topic(&it.topic)?.id, partition: it.partition });
    let logs: BTreeSet<LogId> = groups.iter().flat_map(|group| &group.partitions).filter_map(log_of).collect();
    let (mut ends, mut by_leader) = (Results::new(), BTreeMap::<NodeId, Vec<LogId>>::new());
    for log in logs {
        if let Some(replica) = broker.replicas.partitions.get(log.topic, log.partition) {
            ends.insert(log, Ok(replica.status().high_watermark.0));
        } else if let Some(leader) = image.partition(log.topic, log.partition).and_then(|it| it.leader) {
            by_leader.entry(leader).or_default().push(log);
        }
    }
    let mut requests = Vec::new();
    for logs in by_leader.values() {
        requests.push(broker.runtime.timeout(TIMEOUT, list_offsets(own, logs, LATEST, false)));
    }
    ends.extend(join_all(requests).await.into_iter().flatten().flatten());
    let mut incomplete = 0;
    for group in groups {
        let mut lacks_an_end = false;
        group.partitions.retain_mut(|partition| {
            let Some(log) = log_of(partition) else { return false };
            let end = ends.get(&log).and_then(|end| end.ok());
            lacks_an_end |= end.is_none();
            partition.lag = end.map_or(0, |end| end.saturating_sub(partition.committed).max(0));
            end.is_some()
        });
        incomplete += usize::from(lacks_an_end);
    }
    incomplete
}
