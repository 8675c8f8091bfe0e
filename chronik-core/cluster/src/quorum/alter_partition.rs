//! AlterPartition: sends the in-sync sets that the leaders on this broker request to the controller.
//!
//! There is one request at a time, with a growing sequence number. It is repeated under the same number until the
//! metadata contains that number. Only then do partitions whose metadata has not changed discard the requested set. So
//! the metadata decides the outcome, not a response that may be lost.
//!
//! Followers whose leader lacks committed records are found in the same round, and ask for an election.
//! After a change of the durability to `fsync`, leaders also report when the earlier records are synced.
//!
//! **Each change of an in-sync set is logged once**, with its reason: by this broker if its leader requested the
//! change, otherwise by the controller.

use super::controller_client::ControllerClient;
use super::large_packets;
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset, TopicId};
use chronik_core::metadata::controller::{AlterPartitions, WantedInSync, can_replace_leader};
use chronik_core::metadata::demotion_reasons::{DemotionReason, DemotionReasons};
use chronik_core::metadata::requests::{Answer, Request, RequestError};
use chronik_core::metadata::{Broker, Image};
use chronik_core::partition::in_sync::{InSyncCause, InSyncMove};
use chronik_core::partition::leader::Durability;
use chronik_core::partition::replicas::InSyncRequest;
use chronik_replicas::metadata::MetadataLog;
use chronik_replicas::partitions::PartitionTable;
use chronik_runtime::lock;
use chronik_runtime::metrics::Metrics;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How often the leaders that are not settled are checked for requested changes.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Every so many checks, the metadata of all partitions is searched for changes of the durability.
const CHECKS_PER_SEARCH: u64 = 10;
/// Partitions of one request. Others follow in the next one.
const PARTITIONS_PER_REQUEST: usize = 5_000;
/// Partitions that one log line names.
const PARTITIONS_PER_LINE: usize = 500;
/// Timeout of one request. Afterwards the metadata is checked for its sequence number.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs for as long as this process is registered.
pub async fn run(
    node: NodeId,
    broker_epoch: Offset,
    controller_client: Arc<ControllerClient>,
    metadata: MetadataLog,
    partitions: Arc<PartitionTable>,
    metrics: Arc<Metrics>,
) {
    let mut seq = 0;
    for check in 0u64.. {
        partitions.runtime().sleep(CHECK_INTERVAL).await;
        let unsettled = partitions.totals().unsettled.take();
        let unsynced = if check % CHECKS_PER_SEARCH == 0 { unsynced_logs(&metadata.image(), node) } else { Vec::new() };
        if unsettled.is_empty() && unsynced.is_empty() {
            continue;
        }
        let mut requested: BTreeMap<LogId, InSyncRequest> = BTreeMap::new();
        let demotion_reasons = controller_client.demotion_reasons();
        let blocked = demotion_reasons.blocked_followers(node);
        let image = metadata.image();
        // Determined here, because `may_join` runs under the lock of a partition.
        let is_current = |broker: &Broker| partitions.session(broker.id).is_none_or(|epoch| epoch == broker.epoch);
        let eligible: BTreeMap<_, _> =
            image.brokers().iter().filter(|(_, it)| it.is_active() && is_current(it)).collect();
        let (mut lacking, mut lagging, now) = (Vec::new(), BTreeSet::new(), partitions.runtime().monotonic());
        for partition in unsettled.into_iter().filter_map(|id| partitions.get(id.topic, id.partition)) {
            if requested.len() + lacking.len() >= PARTITIONS_PER_REQUEST {
                partition.end_in_sync_check();
                continue;
            }
            let log = partition.id();
            let may_join = |follower| {
                eligible.get(&follower).is_some_and(|broker| broker.serves(log))
                    && (!demotion_reasons.has(follower, DemotionReason::delays_acknowledgements)
                        || is_needed(&image, &demotion_reasons, log, follower))
            };
            if let Some(mut in_sync_request) = partition.next_in_sync_request(&blocked, may_join) {
                in_sync_request.moves.iter_mut().for_each(|moved| demotion_reasons.explain(moved));
                requested.insert(log, in_sync_request);
            }
            if check % CHECKS_PER_SEARCH == 0 {
                partition.with_leader(|leader| lagging.extend(leader.replicas().lagging(now, large_packets::LAG)));
            }
            let epoch = partition.epoch_of_lacking_leader();
            lacking
                .extend(epoch.filter(|epoch| can_replace_leader(&image, node, log, *epoch)).map(|epoch| (log, epoch)));
            partition.end_in_sync_check();
        }
        lock(&controller_client.lagging).extend(lagging);
        let report = |log: LogId| Some((log, partitions.get(log.topic, log.partition)?.next_synced_request()?));
        let unsynced = unsynced.into_iter().filter(|log| !requested.contains_key(log));
        let synced: BTreeMap<_, _> =
            unsynced.filter_map(report).take(PARTITIONS_PER_REQUEST - requested.len()).collect();
        requested.extend(synced.clone());
        report_lacking_leaders(&controller_client, lacking).await;
        if requested.is_empty() {
            continue;
        }
        seq += 1;
        let image = metadata.image();
        let wanted = |(log, in_sync_request): (&LogId, &InSyncRequest)| {
            let epoch = |member: &NodeId| {
                let known = || image.broker(*member).map(|broker| broker.epoch);
                let epoch =
                    if *member == node { Some(broker_epoch) } else { partitions.session(*member).or_else(known) };
                // An unknown broker cannot be in sync. The controller refuses epoch −1.
                (*member, epoch.unwrap_or(Offset(-1)))
            };
            WantedInSync {
                log: *log,
                leader_epoch: in_sync_request.leader_epoch,
                partition_epoch: in_sync_request.partition_epoch,
                isr: in_sync_request.in_sync.iter().map(epoch).collect(),
                synced: synced.contains_key(log),
            }
        };
        let request = AlterPartitions { broker_epoch, seq, partitions: requested.iter().map(wanted).collect() };
        let request = Request::AlterPartitions(request);
        let is_over =
            |image: &Image| image.broker(node).is_none_or(|own| own.epoch != broker_epoch || own.last_seq >= seq);
        let mut images = metadata.subscribe();
        let mut answer = None;
        loop {
            match controller_client.send(&request, REQUEST_TIMEOUT).await {
                // Another process has registered as this node. The heartbeat task reports that.
                Ok(Answer::Refused(RequestError::StaleBrokerEpoch)) => return,
                Ok(Answer::AlterPartitions(decided)) => {
                    answer =
                        Some(BTreeSet::from_iter(decided.into_iter().filter(|(_, it)| it.is_ok()).map(|(log, _)| log)));
                }
                Ok(_) | Err(_) => {}
            }
            // Wait for the decision in the metadata. If it does not arrive, repeat the request.
            match partitions.runtime().timeout(REQUEST_TIMEOUT, images.wait_for(|image| is_over(image))).await {
                Ok(Ok(_)) => break,
                // The metadata log has ended. The request may have been carried out, so the requested sets stay in effect.
                Ok(Err(_)) => return,
                Err(_) => {}
            }
        }
        let image = metadata.image();
        let decided = |log: &LogId, in_sync_request: &InSyncRequest| match &answer {
            Some(accepted) => accepted.contains(log),
            // The response was lost; the metadata shows the decision.
            None => image.partition(log.topic, log.partition).is_some_and(|now| {
                now.partition_epoch != in_sync_request.partition_epoch
                    && now.isr.iter().copied().collect::<BTreeSet<_>>() == in_sync_request.in_sync
            }),
        };
        let carried_out = requested.iter().filter(|(log, in_sync_request)| decided(log, in_sync_request));
        let moves =
            carried_out.flat_map(|(log, in_sync_request)| in_sync_request.moves.iter().map(|moved| (*log, *moved)));
        log_moves(&image, moves, &metrics);
        for (log, in_sync_request) in requested {
            let now = image.partition(log.topic, log.partition).map(|partition| partition.partition_epoch);
            if now == Some(in_sync_request.partition_epoch)
                && let Some(partition) = partitions.get(log.topic, log.partition)
            {
                partition.in_sync_request_refused(&in_sync_request);
            }
        }
    }
}

/// Whether the partition needs this replica in its in-sync set, although its broker delays acknowledgements.
fn is_needed(image: &Image, demotion_reasons: &DemotionReasons, log: LogId, node: NodeId) -> bool {
    let known = image.topic_by_id(log.topic).zip(image.partition(log.topic, log.partition));
    known.is_some_and(|(topic, state)| demotion_reasons.let_join(node, state, &topic.config))
}

/// The partitions that this node leads, and whose change to `fsync` is not complete.
fn unsynced_logs(image: &Image, node: NodeId) -> Vec<LogId> {
    let topics = image.topics().filter(|topic| topic.config.durability == Durability::Fsync);
    let all = topics.flat_map(|topic| {
        (0..).zip(&topic.partitions).map(|(partition, state)| (LogId { topic: topic.id, partition }, state))
    });
    all.filter(|(_, state)| state.unsynced && state.leader == Some(node)).map(|(log, _)| log).collect()
}

/// Asks the controller for elections. The next round repeats the request until the metadata shows them.
async fn report_lacking_leaders(controller_client: &ControllerClient, lacking: Vec<(LogId, LeaderEpoch)>) {
    let count = lacking.len();
    if count > 0 && controller_client.send(&Request::LeadersLack(lacking), REQUEST_TIMEOUT).await == Ok(Answer::Decided)
    {
        tracing::warn!("the leaders of {count} partitions lack committed records that this node has: it takes over");
    }
}

/// Logs and counts replicas that joined or left in-sync sets: one line for each replica, cause and topic.
pub(crate) fn log_moves(image: &Image, moves: impl IntoIterator<Item = (LogId, InSyncMove)>, metrics: &Metrics) {
    let mut lines: BTreeMap<(InSyncMove, TopicId), Vec<i32>> = BTreeMap::new();
    for (log, moved) in moves {
        let count = if moved.joins { &metrics.in_sync_joined } else { &metrics.in_sync_left };
        count.add(1);
        if moved.cause == InSyncCause::ElectedUnclean {
            metrics.unclean_elections.add(1);
        }
        lines.entry((moved, log.topic)).or_default().push(log.partition);
    }
    for ((InSyncMove { node, joins, cause }, topic), mut partitions) in lines {
        partitions.sort_unstable();
        let name = image.topic_by_id(topic).map_or_else(|| topic.to_string(), |topic| topic.name.to_string());
        let is_planned = match cause {
            InSyncCause::ElectedUnclean => false,
            InSyncCause::Stopping | InSyncCause::Reassigned => true,
            _ => joins,
        };
        let verb = if joins { "joined" } else { "left" };
        for partitions in partitions.chunks(PARTITIONS_PER_LINE).map(ranges) {
            if is_planned {
                tracing::info!(topic = name, partitions, "replica {node} {verb} the in-sync set: {cause}");
            } else {
                tracing::warn!(topic = name, partitions, "replica {node} {verb} the in-sync set: {cause}");
            }
        }
    }
}

/// Formats sorted numbers, with ranges for consecutive ones: `0-3,7`.
fn ranges(numbers: &[i32]) -> String {
    let runs = numbers.chunk_by(|one, next| next - one == 1);
    let text = runs.map(|run| match run {
        [one] => one.to_string(),
        _ => format!("{}-{}", run[0], run[run.len() - 1]),
    });
    text.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_partitions_are_formatted_as_ranges() {
        assert_eq!(ranges(&[0, 1, 2, 4, 7, 8]), "0-2,4,7-8");
        assert_eq!(ranges(&[5]), "5");
    }
}
