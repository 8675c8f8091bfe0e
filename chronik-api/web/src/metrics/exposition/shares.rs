//! The metrics of share groups, by group and topic, for the partitions that this broker leads, and the lag of the groups
//! that it coordinates.

use super::{Families, Series, worst};
use chronik_core::share::waits::{Waiting, WaitingPartition};
use chronik_runtime::metrics::{PartitionLag, ShareLags, ShareSample};
use std::fmt;

/// The maximum number of pairs of group and topic with their own series, about a dozen each.
const PAIRS_MAX: usize = 2_000;
/// The maximum number of partitions with waiting records that have their own series, six each.
const WAITING_MAX: usize = 5_000;

fn labels(sample: &ShareSample, more: Option<(&'static str, String)>) -> Vec<(&'static str, String)> {
    [("group", sample.group.clone()), ("topic", sample.topic.clone())].into_iter().chain(more).collect()
}

pub(super) fn encode(all: &[ShareSample], out: &mut Families<'_>) -> fmt::Result {
    let (shown, omitted) = worst(all, PAIRS_MAX, |it| {
        (
            it.counts.lost_letters + it.counts.deleted_retries,
            it.archiving,
            it.failing.values().sum::<u64>(),
            it.acquired,
        )
    });
    let shown = || shown.iter().copied();
    let gauges: [Series<ShareSample, u64>; 2] = [
        ("chronik_share_acquired_records", "Records that members of a share group have locked", |it| it.acquired),
        ("chronik_share_dead_letters_waiting", "Failed records that are not in their topic yet", |it| it.archiving),
    ];
    for (name, help, value) in gauges {
        out.gauges(name, help, shown().map(|sample| (labels(sample, None), value(sample))))?;
    }
    let failing = shown().flat_map(|sample| {
        let of = |deliveries: &i16| labels(sample, Some(("deliveries", deliveries.to_string())));
        sample.failing.iter().map(move |(deliveries, records)| (of(deliveries), *records))
    });
    out.gauges("chronik_share_failing_records", "Unfinished records, by their failed deliveries", failing)?;
    let events = shown().flat_map(|sample| {
        let mut counts = sample.counts;
        counts.named().map(|(event, count)| (labels(sample, Some(("event", event.to_owned()))), *count))
    });
    out.counters("chronik_share_records", "What has happened to the records of a share group", events)?;
    out.gauge("chronik_share_topics_omitted", "Topics of share groups too many to be shown one by one", omitted)
}

pub(super) fn encode_waits(all: &[WaitingPartition], out: &mut Families<'_>) -> fmt::Result {
    let (shown, omitted) = worst(all, WAITING_MAX, |it| (it.waiting.full, it.waiting.last_ms));
    let gauges: [Series<Waiting, u64>; 6] = [
        ("chronik_share_backoff_records", "Records that wait for a retry", |it| it.retries),
        ("chronik_share_delayed_records", "Records that wait for the delay of their group", |it| it.delayed),
        ("chronik_share_next_due_timestamp_seconds", "When the first wait ends", |it| it.next_ms.div_ceil(1_000)),
        ("chronik_share_all_due_timestamp_seconds", "When all waits have ended", |it| it.last_ms.div_ceil(1_000)),
        ("chronik_share_oldest_waits", "1 if the first unfinished record waits", |it| it.at_start),
        ("chronik_share_at_limit", "1 if too many records wait for a retry to deliver new ones", |it| it.full),
    ];
    for (name, help, value) in gauges {
        let series = shown.iter().map(|it| {
            let partition = it.partition.to_string();
            ([("group", it.group.clone()), ("topic", it.topic.clone()), ("partition", partition)], value(&it.waiting))
        });
        out.gauges(name, help, series)?;
    }
    out.gauge("chronik_share_waits_omitted", "Partitions with waiting records too many to be shown one by one", omitted)
}

pub(super) fn encode_lags(lags: &ShareLags, out: &mut Families<'_>) -> fmt::Result {
    let gauges: [Series<PartitionLag, i64>; 2] = [
        ("chronik_share_lag", "Records that a share group has not finished", |it| it.lag),
        ("chronik_share_start_offset", "Offset before which a share group has finished all records", |it| it.committed),
    ];
    let omitted = out.lags(gauges, lags.groups.iter())?;
    out.gauge(
        "chronik_share_partitions_omitted",
        "Partitions of share groups too many to be shown one by one",
        omitted,
    )?;
    let paused = lags.paused.iter().map(|group| ([("group", group.clone())], 1_u64));
    out.gauges("chronik_share_paused", "1 for each share group that is paused", paused)?;
    let help = "Share groups whose lag is unknown in some or all partitions";
    out.gauge("chronik_share_groups_without_lag", help, lags.incomplete)
}
