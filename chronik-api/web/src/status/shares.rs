//! The summaries of groups, with what share groups work on and what has failed. The leader of each partition knows the latter.

use super::cluster_snapshot::{ClusterSnapshot, Lag};
use super::uncommitted;
use chronik_core::metadata::Image;
use chronik_runtime::metrics::ShareSample;
use serde_json::{Value, json};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The maximum number of groups in a response, by descending lag.
pub const GROUPS_MAX: usize = 500;

/// The values of all brokers, by group.
pub struct Shares<'a> {
    groups: BTreeMap<&'a str, Vec<&'a ShareSample>>,
    /// The nodes whose values are missing.
    missing: Vec<i32>,
    image: &'a Image,
}

impl<'a> Shares<'a> {
    /// Only the values of the topics that are shown.
    pub fn of(snapshot: &'a ClusterSnapshot, shows_topic: impl Fn(&str) -> bool) -> Self {
        let mut shares = Self { groups: BTreeMap::new(), missing: Vec::new(), image: &snapshot.image };
        for id in snapshot.nodes.keys() {
            match snapshot.data_of(*id).and_then(|data| data.shares.as_ref()) {
                Some(samples) => {
                    for sample in samples.iter().filter(|sample| shows_topic(&sample.topic)) {
                        shares.groups.entry(&sample.group).or_default().push(sample);
                    }
                }
                None => shares.missing.push(id.0),
            }
        }
        shares
    }

    /// The sums of a group over its topics and over the nodes.
    pub fn to_json(&self, group: &str) -> Value {
        let mut sum = ShareSample::default();
        for sample in self.groups.get(group).into_iter().flatten() {
            sum.acquired += sample.acquired;
            sum.archiving += sample.archiving;
            sum.waiting.include(sample.waiting);
            sum.counts.add(sample.counts);
            for (deliveries, records) in &sample.failing {
                *sum.failing.entry(*deliveries).or_default() += records;
            }
        }
        let failing =
            sum.failing.iter().map(|(deliveries, records)| json!({ "deliveries": deliveries, "records": records }));
        let time = |ms: u64| (ms > 0).then_some(ms);
        json!({
            "acquired": sum.acquired,
            "failing": failing.collect::<Vec<_>>(),
            "dead_letters_waiting": sum.archiving,
            "records": BTreeMap::from(sum.counts.named().map(|(event, count)| (event, *count))),
            "waits": {
                "paused": self.image.share_group_config(group).limits.waits.is_paused,
                "retries": sum.waiting.retries,
                "delayed": sum.waiting.delayed,
                "next_ms": time(sum.waiting.next_ms),
                "last_ms": time(sum.waiting.last_ms),
                "partitions_at_limit": sum.waiting.full,
            },
            "missing_nodes": self.missing,
        })
    }
}

/// A group without a commit may have any lag.
pub(crate) fn greatest_lag_first(one: &Lag<'_>, other: &Lag<'_>) -> Ordering {
    let rank = |lag: &Lag<'_>| (lag.group.has_no_commit, lag.records);
    rank(other).cmp(&rank(one)).then_with(|| one.group.name.cmp(&other.group.name))
}

pub(crate) fn group_summary(lag: &Lag<'_>, shares: &Shares<'_>) -> Value {
    let group = lag.group;
    json!({
        "group": group.name,
        "type": group.kind,
        "state": group.state,
        "coordinator": lag.coordinator.0,
        "lag": lag.total(),
        "unknown": lag.unknown,
        "share": group.is_share().then(|| shares.to_json(&group.name)),
    })
}

/// The groups in `/cluster`.
pub fn groups(snapshot: &ClusterSnapshot) -> Vec<Value> {
    let shares = Shares::of(snapshot, |_| true);
    let summary = |lag: &Lag<'_>| {
        let mut summary = group_summary(lag, &shares);
        let partitions = uncommitted::find(snapshot, lag.group, uncommitted::topics_of(lag.group));
        uncommitted::add_to_summary(&mut summary, &partitions);
        summary
    };
    let mut lags = Vec::from_iter(snapshot.lags());
    lags.sort_by(greatest_lag_first);
    lags.iter().take(GROUPS_MAX).map(summary).collect()
}
