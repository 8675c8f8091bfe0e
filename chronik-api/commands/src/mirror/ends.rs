//! Reads where the logs of topics end, at the source and here, and which transactions can still write to them.

use chronik_client::fetcher::not_now;
use chronik_client::leaders::{Led, OfPartition, by_leader, partitions_in};
use chronik_client::mirrored::Ends;
use chronik_client::{Client, ClientError, Isolation, LATEST, To, check};
use chronik_core::ids::{LeaderEpoch, Offset, TopicId};
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::mirror::switching::{LogEnd, SourceTopic};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::describe_transactions::DescribeTransactionsRequest;
use chronik_proto_kafka::api::list_transactions::ListTransactionsRequest;
use chronik_proto_kafka::api::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The states of a transaction whose markers are not all written.
pub(super) const OPEN: [&str; 4] = ["Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];

pub(super) const NO_EPOCHS: &str =
    "the log has no leader epochs, as in message format 0 or 1. Raise message.format.version, and restart its leader";

/// Some topics of a cluster. Those that do not exist are left out.
pub(super) struct Found<T> {
    pub cluster_id: String,
    pub topics: BTreeMap<String, T>,
}

/// The partitions of topics, in one attempt. It creates no topic.
pub(super) fn look_up(client: &mut Client, names: &[&str]) -> Result<Found<Vec<Led>>, ClientError> {
    let answer = client.metadata(Some(names), false)?;
    let mut topics = BTreeMap::new();
    for topic in answer.topics.iter().filter(|it| ErrorCode(it.error_code) != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) {
        let name = topic.name.as_deref().unwrap_or_default();
        check(topic.error_code, None, || format!("topic {name}"))?;
        topics.insert(name.to_owned(), partitions_in(name, topic));
    }
    Ok(Found { cluster_id: answer.cluster_id.as_deref().unwrap_or_default().to_owned(), topics })
}

/// All values, or the first error.
pub(super) fn all<T>(results: Vec<OfPartition<T>>) -> Result<Vec<T>, ClientError> {
    let values: Result<Vec<T>, _> = results.into_iter().collect();
    // The other results are dropped, so nothing shares the error.
    values.map_err(|why| Rc::into_inner(why).unwrap_or_else(|| ClientError::not_yet("asking for the ends of logs")))
}

/// The error for a log whose leader knows no end of its own epoch.
pub(super) fn no_epochs(led: &Led) -> ClientError {
    not_now(format!("asking for the end of {led}"), NO_EPOCHS)
}

/// The ends of the leaders' logs, in the same order, in one attempt. ListOffsets would only give the high watermarks.
pub(super) fn log_ends(client: &mut Client, partitions: &[Led]) -> Vec<OfPartition<i64>> {
    let known = |(led, found): (&Led, OfPartition<(i32, i64)>)| match found? {
        (_, ..0) => Err(Rc::new(no_epochs(led))),
        (_, end) => Ok(end),
    };
    partitions.iter().zip(epoch_ends(client, partitions, |led| led.epoch)).map(known).collect()
}

/// For each partition, the leader's last epoch up to the given one, and where it ends. Both are −1 if the leader does not know.
pub(super) fn epoch_ends(
    client: &mut Client,
    partitions: &[Led],
    epoch_of: impl Fn(&Led) -> i32,
) -> Vec<OfPartition<(i32, i64)>> {
    let mut answers = BTreeMap::new();
    for (leader, of_leader) in by_leader(partitions).into_iter().filter(|(leader, _)| *leader >= 0) {
        let wanted = |led: &&Led| OffsetForLeaderPartition {
            partition: led.id.partition,
            current_leader_epoch: led.epoch,
            leader_epoch: epoch_of(led),
        };
        let topics = of_leader.chunk_by(|one, other| one.topic == other.topic).map(|of_topic| OffsetForLeaderTopic {
            topic: (&*of_topic[0].topic).into(),
            partitions: of_topic.iter().map(wanted).collect(),
        });
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics: topics.collect() };
        let found = client.ask(To::Node(leader), &request).map(|answer| {
            let of_topics = answer.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|at| {
                    ((topic.topic.to_string(), at.partition), (at.error_code, (at.leader_epoch, at.end_offset)))
                })
            });
            of_topics.collect::<BTreeMap<_, _>>()
        });
        answers.insert(leader, found.map_err(Rc::new));
    }
    let end = |led: &Led| {
        let doing = || format!("asking for the end of {led}");
        let found = answers.get(&led.leader).map(Result::as_ref).transpose().map_err(Rc::clone)?;
        let (code, end) = found
            .and_then(|it| it.get(&(led.topic.to_string(), led.id.partition)))
            .copied()
            .ok_or_else(|| ClientError::not_yet(&doing()))?;
        check(code, None, doing)?;
        Ok(end)
    };
    partitions.iter().map(end).collect()
}

/// The ids and the ends of topics, with retries. It works with any cluster.
pub(super) fn read(client: &mut Client, names: &[&str]) -> Result<Found<SourceTopic>, ClientError> {
    client.retry_anywhere(|client| {
        let Found { cluster_id, topics } = look_up(client, names)?;
        let partitions: Vec<Led> = topics.values().flatten().cloned().collect();
        let stable = all(client.offsets_of(&partitions, LATEST, Isolation::ReadCommitted))?;
        let ends = all(log_ends(client, &partitions))?.into_iter().zip(stable);
        let mut ends = ends.map(|(end, stable)| LogEnd { end: Offset(end), stable: Offset(stable) });
        let with_ends = |(name, partitions): (String, Vec<Led>)| {
            let id = partitions.first().map_or(TopicId::NONE, |led| led.id.topic);
            let epochs = partitions.iter().map(|led| LeaderEpoch(led.epoch)).collect();
            (name, SourceTopic { id, ends: ends.by_ref().take(partitions.len()).collect(), epochs })
        };
        Ok(Found { cluster_id, topics: topics.into_iter().map(with_ends).collect() })
    })
}

/// The ends of mirrored topics here, by topic and partition, in one attempt. Only leaders that know these states answer.
pub(super) fn here(target: &mut Client, topics: &[Mirrored]) -> Result<Vec<Vec<OfPartition<Ends>>>, ClientError> {
    let mut found = look_up(target, &names(topics))?.topics;
    let (mut partitions, mut counts) = (Vec::new(), Vec::new());
    for topic in topics {
        let is_current = |all: &Vec<Led>| {
            all.len() >= topic.mirror.partitions.len() && all.iter().all(|led| led.id.topic == topic.id)
        };
        let not_yet = || ClientError::not_yet(&format!("waiting for the metadata of topic {}", topic.name));
        let of_topic = found.remove(&topic.name).filter(is_current).ok_or_else(not_yet)?;
        counts.push(topic.mirror.partitions.len());
        partitions.extend(of_topic.into_iter().take(topic.mirror.partitions.len()));
    }
    let versions: BTreeMap<TopicId, u64> = topics.iter().map(|topic| (topic.id, topic.mirror.version)).collect();
    let version = |led: &Led| versions.get(&led.id.topic).copied().unwrap_or_default();
    let mut ends = target.mirrored_ends(&partitions, version).into_iter();
    Ok(counts.into_iter().map(|count| ends.by_ref().take(count).collect()).collect())
}

/// Like [`here`], with retries until all leaders have answered.
pub(super) fn all_here(target: &mut Client, topics: &[Mirrored]) -> Result<Vec<Vec<Ends>>, ClientError> {
    target.retry_anywhere(|target| {
        let ends = here(target, topics)?;
        let mut values = all(ends.into_iter().flatten().collect())?.into_iter();
        Ok(topics.iter().map(|topic| values.by_ref().take(topic.mirror.partitions.len()).collect()).collect())
    })
}

pub(super) fn names(topics: &[Mirrored]) -> Vec<&str> {
    topics.iter().map(|topic| topic.name.as_str()).collect()
}

/// The transactional ids whose open transactions have added a partition of these topics, as far as the user may describe
/// them. A partition does not know such a transaction until its first record.
pub(super) fn open_transactions(client: &mut Client, names: &[&str]) -> Result<Vec<String>, ClientError> {
    let names: BTreeSet<&str> = names.iter().copied().collect();
    let request = ListTransactionsRequest { state_filters: OPEN.map(Into::into).to_vec(), ..Default::default() };
    client.retry_anywhere(|client| {
        client.metadata(Some(&[]), false)?;
        let mut ids = Vec::new();
        for node in client.all_nodes() {
            let listed = match client.ask(node, &request) {
                Err(ClientError::NotServed { .. }) => continue,
                listed => listed?,
            };
            check(listed.error_code, None, || "listing transactions".into())?;
            let transactional_ids: Vec<_> =
                listed.transaction_states.into_iter().map(|it| it.transactional_id).collect();
            if transactional_ids.is_empty() {
                continue;
            }
            for state in client.ask(node, &DescribeTransactionsRequest { transactional_ids })?.transaction_states {
                // After other errors, the id has expired or may not be described.
                if ErrorCode(state.error_code).is_retriable() {
                    check(state.error_code, None, || format!("transactional id {}", state.transactional_id))?;
                }
                let is_open = OPEN.contains(&state.transaction_state.as_str());
                if is_open && state.topics.iter().any(|it| names.contains(&*it.topic)) {
                    ids.push(state.transactional_id.to_string());
                }
            }
        }
        ids.sort();
        Ok(ids)
    })
}
