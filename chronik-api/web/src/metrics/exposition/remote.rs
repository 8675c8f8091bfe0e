//! The metrics of tiered storage. Those of topics are sums over the partitions that this broker leads.

use super::{Families, Series, worst};
use chronik_runtime::metrics::{RemoteRequests, RemoteSample, StreamSample};
use chronik_wire::operations::reports::RemotePartition;
use std::collections::BTreeMap;
use std::fmt;

/// The maximum number of topics with their own series.
const TOPICS_MAX: usize = 2_000;

pub(super) fn encode(sample: &RemoteSample, out: &mut Families<'_>) -> fmt::Result {
    let counters: [Series<RemoteRequests, u64>; 3] = [
        ("chronik_remote_requests", "Requests to the object store or its cache", |it| it.requests),
        ("chronik_remote_errors", "Requests to the object store that have failed", |it| it.errors),
        ("chronik_remote_bytes", "Bytes that were written to the object store, or read from it or its cache", |it| {
            it.bytes
        }),
    ];
    for (name, help, value) in counters {
        out.counters(name, help, sample.requests.iter().map(|it| ([("operation", it.operation)], value(it))))?;
    }
    let gauges: [Series<RemotePartition, u64>; 4] = [
        ("chronik_remote_log_size_bytes", "Records of a topic in the object store", |it| it.remote_bytes),
        ("chronik_remote_objects", "Objects with the records of a topic", |it| it.objects),
        ("chronik_remote_copy_lag_bytes", "Size of the sealed segments that are not uploaded", |it| it.lag_bytes),
        ("chronik_remote_copy_lag_segments", "Sealed segments that are not uploaded", |it| it.lag_segments),
    ];
    let mut topics = BTreeMap::<&str, Vec<&RemotePartition>>::new();
    sample.partitions.iter().for_each(|it| topics.entry(&it.topic).or_default().push(it));
    let sum = |of: &[&RemotePartition], value: fn(&RemotePartition) -> u64| of.iter().copied().map(value).sum::<u64>();
    let (shown, omitted) =
        worst(topics, TOPICS_MAX, |(_, of)| (sum(of, |it| it.lag_bytes), sum(of, |it| it.remote_bytes)));
    for (name, help, value) in gauges {
        out.gauges(name, help, shown.iter().map(|(topic, of)| ([("topic", *topic)], sum(of, value))))?;
    }
    out.gauge("chronik_remote_topics_omitted", "Tiered topics too many to be shown one by one", omitted)?;
    let facts = sample.facts();
    let [lag, failing] = [facts.upload_lag, facts.failure.unwrap_or_default().0].map(|it| it.as_secs());
    out.gauge("chronik_remote_copy_lag_seconds", "The longest time for which an upload has been due", lag)?;
    out.gauge(
        "chronik_remote_failing_seconds",
        "The longest time for which a use of the object store has failed",
        failing,
    )?;
    out.gauge("chronik_remote_erased_topics", "Erased topics whose objects are being deleted", sample.erased_topics)?;
    encode_stream(&sample.stream.clone().unwrap_or_default(), out)
}

fn encode_stream(sample: &StreamSample, out: &mut Families<'_>) -> fmt::Result {
    let counters: [Series<RemoteRequests, u64>; 2] = [
        ("chronik_replication_store_requests", "Requests of replication to the object store", |it| it.requests),
        ("chronik_replication_store_bytes", "Bytes that replication has written to the object store or read", |it| {
            it.bytes
        }),
    ];
    for (name, help, value) in counters {
        out.counters(name, help, sample.requests.iter().map(|it| ([("operation", it.operation)], value(it))))?;
    }
    let help = "Records of topics that use the object store, for followers in other racks, by the way that they took";
    let sent = sample.sent.iter().map(|(way, bytes)| ([("way", *way)], *bytes));
    out.counters("chronik_replication_store_sent_bytes", help, sent)?;
    let help = "Failures of this node's objects: writes, deletions, and reads by followers";
    out.counter("chronik_replication_store_failures", help, sample.failures)?;
    let help = "Whether records use the links because the object store fails, or memory or racks are missing";
    out.gauge("chronik_replication_store_failing", help, u64::from(sample.failure.is_some()))?;
    out.gauge(
        "chronik_replication_store_memory_bytes",
        "The used part of replication.store.memory_bytes",
        sample.memory_bytes,
    )
}
