//! The JSON data that all views share: the lists of topics and groups, and their sums.

use super::rows::{GroupRow, Rows, TopicRow};
use super::throughput::{self, ALL_TOPICS};
use super::view::View;
use crate::status::Recent;
use crate::status::cluster_snapshot::{ClusterSnapshot, Lag, Log};
use crate::status::history::Point;
use crate::status::shares::{GROUPS_MAX, Shares, greatest_lag_first, group_summary};
use crate::status::uncommitted::{self, Uncommitted};
use chronik_core::ids::LogId;
use chronik_core::metadata::Topic;
use chronik_core::metadata::remote::Pointer;
use chronik_core::security::Resource;
use chronik_core::security::acl::WILDCARD;
use chronik_kafka::undo;
use chronik_runtime::lock;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::cmp::Reverse;

/// The maximum number of topics in a response, in the order of their names. More would be megabytes every two seconds.
/// The page can open other topics by name.
const TOPICS_MAX: usize = 1_000;
/// The maximum number of deleted topics in a response, the newest first.
const DELETED_MAX: usize = 100;
/// The maximum number of groups, and of topics, in a response that have a small chart …
const DRAWN_MAX: usize = 100;
/// … and the number of points in this chart.
const DRAWN_POINTS: usize = 60;
/// Snapshots are taken only for visitors. One that is older belongs to an earlier visit, and says nothing about the present rate.
const RATE_SECONDS_MAX: f64 = 60.0;

/// The write rate of a partition, per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Rate {
    pub records: f64,
    bytes: f64,
}

/// Sums over the partitions of topics.
#[derive(Default)]
pub(super) struct Totals {
    records: i64,
    bytes: i64,
    rate: Option<Rate>,
    /// The number of partitions whose data is missing, since they have no leader or it does not answer.
    missing: usize,
}

impl Totals {
    fn add(&mut self, other: &Self) {
        self.records += other.records;
        self.bytes += other.bytes;
        self.missing += other.missing;
        if let Some(rate) = other.rate {
            let sum = self.rate.get_or_insert_default();
            *sum = Rate { records: sum.records + rate.records, bytes: sum.bytes + rate.bytes };
        }
    }
}

impl Recent {
    /// The write rate of a partition. `None` if the earlier snapshot has no data of the same leader.
    pub(super) fn rate(&self, id: LogId, now: &Log) -> Option<Rate> {
        let (newest, before) = (&self.now.cluster, &self.before.as_ref()?.cluster);
        let leader = |snapshot: &ClusterSnapshot| {
            snapshot.image.partition(id.topic, id.partition).and_then(|facts| facts.leader)
        };
        let then = before.log(id).filter(|_| leader(before) == leader(newest))?;
        let seconds = newest.at.duration_since(before.at).as_secs_f64();
        if seconds <= 0.0 || seconds > RATE_SECONDS_MAX {
            return None;
        }
        let records = (now.end - then.end).max(0) as f64;
        let count = (now.end - now.start).max(1) as f64;
        // If records were deleted in the meantime, the size does not show how much was written. Estimate it from the
        // mean size of a record.
        let bytes = match newest.image.pointer(id).filter(|pointer| pointer.has_records()) {
            Some(Pointer { head, .. }) => head.bytes as f64 / head.end.since(head.start) as f64 * records,
            None if now.start == then.start => (now.bytes - then.bytes).max(0) as f64,
            None => now.bytes as f64 / count * records,
        };
        Some(Rate { records: records / seconds, bytes: bytes / seconds })
    }

    pub(super) fn totals(&self, topic: &Topic) -> Totals {
        let mut totals = Totals::default();
        for (partition, _) in (0..).zip(&topic.partitions) {
            let id = LogId { topic: topic.id, partition };
            let Some(log) = self.now.cluster.log(id) else {
                totals.missing += 1;
                continue;
            };
            let records = (log.end - log.start).max(0);
            totals.add(&Totals { records, bytes: log.bytes, rate: self.rate(id, log), missing: 0 });
        }
        totals
    }
}

impl View {
    /// Returns JSON.
    pub(super) fn state(&self, may_change: bool) -> String {
        let broker = &self.view_filter.broker;
        let mut state = self.cluster();
        state["now"] = broker.runtime.wall().0.into();
        state["node"] = broker.node.0.into();
        state["changes"] = may_change.into();
        state["changes_need_development"] =
            (!may_change && self.view_filter.person.is_none() && super::is_open(&broker.config)).into();
        state["version"] = env!("CARGO_PKG_VERSION").into();
        state["cluster_id"] = json!(self.recent.now.cluster.image.cluster_id());
        self.view_filter.add_person(&mut state);
        self.add_deleted(&mut state);
        let rows = self.rows.get_or_init(|| Rows::of(&self.recent));
        let shown = Vec::from_iter(rows.topics.iter().filter(|row| self.view_filter.shows_topic(&row.topic.name)));
        self.add_sums(&mut state, &shown);
        let topics = self.topics(&shown);
        let groups = self.groups(&mut state, rows);
        // The two lists are text already. They go behind the brace that opens the other fields.
        format!(r#"{{"topics":[{topics}],"groups":[{groups}],{}"#, &state.to_string()[1..])
    }

    fn add_sums(&self, state: &mut Value, topics: &[&TopicRow]) {
        let image = &self.recent.now.cluster.image;
        let (of_users, internal) = topics.split_at(topics.partition_point(|row| !row.topic.internal));
        let partitions = |rows: &[&TopicRow]| rows.iter().map(|row| row.topic.partitions.len()).sum::<usize>();
        let mut totals = Totals::default();
        of_users.iter().for_each(|row| totals.add(&row.totals));
        // The series of all topics also counts those that were deleted.
        let shows_sum = self.view_filter.shows_topic(WILDCARD)
            && of_users.len() == image.topics().filter(|it| !it.internal).count();
        let series = if shows_sum { vec![ALL_TOPICS] } else { of_users.iter().map(|row| &*row.topic.name).collect() };
        let last = || series.iter().filter_map(|name| self.throughput.last(name)).reduce(|sum, rate| sum + rate);
        state["topics_count"] = topics.len().into();
        state["partitions"] = partitions(topics).into();
        state["internal"] = json!({ "topics": internal.len(), "partitions": partitions(internal) });
        state["stored"] = json!({ "bytes": self.view_filter.bytes(Some(totals.bytes)), "missing": totals.missing });
        state["writes"] = json!({
            "records_per_second": totals.rate.map(|rate| rate.records).or_else(last),
            "bytes_per_second": self.view_filter.bytes(totals.rate.map(|rate| rate.bytes)),
            "history": self.throughput.sum(&series),
            "sample_seconds": throughput::interval(image.partitions_count()).as_secs(),
        });
    }

    /// The elements of the list of topics, as JSON.
    fn topics(&self, rows: &[&TopicRow]) -> String {
        let mut drawn = 0;
        let texts = rows.iter().take(TOPICS_MAX).map(|TopicRow { topic, totals, texts }| {
            let has_chart = drawn < DRAWN_MAX && self.throughput.was_written(&topic.name);
            drawn += usize::from(has_chart);
            texts[usize::from(self.view_filter.describes_cluster)].get(has_chart, || {
                let mut shown = self.topic_summary(topic, totals);
                if has_chart {
                    shown["history"] = self.throughput.downsampled(&topic.name, DRAWN_POINTS).into();
                }
                shown
            })
        });
        Vec::from_iter(texts).join(",")
    }

    /// Visitors share it, so it may depend on no right but Describe on the cluster.
    pub(super) fn topic_summary(&self, topic: &Topic, totals: &Totals) -> Value {
        let image = &self.recent.now.cluster.image;
        let tiers = (0..).zip(&topic.partitions).filter_map(|(partition, _)| image.tier(topic, partition));
        json!({
            "topic": &*topic.name,
            "internal": topic.internal,
            "partitions": topic.partitions.len(),
            "replicas": topic.replication_factor(),
            "records": totals.records,
            "bytes": self.view_filter.bytes(Some(totals.bytes)),
            "remote_bytes": self.view_filter.bytes(tiers.map(|tier| tier.head.bytes).reduce(|sum, bytes| sum + bytes)),
            "records_per_second": totals.rate.map(|rate| rate.records).or_else(|| self.throughput.last(&topic.name)),
            "bytes_per_second": self.view_filter.bytes(totals.rate.map(|rate| rate.bytes)),
            "missing": totals.missing,
        })
    }

    fn add_deleted(&self, state: &mut Value) {
        let mut deleted = undo::restorable(&self.view_filter.broker, &self.recent.now.cluster.image);
        deleted.retain(|entry| self.view_filter.shows_topic(&entry.topic));
        deleted.sort_by_key(|entry| Reverse(entry.since_ms));
        let listed = deleted.iter().take(DELETED_MAX).map(|entry| {
            let mut shown = json!(entry);
            self.view_filter.add_rights(&mut shown, Resource::Topic(&entry.topic));
            shown
        });
        state["deleted"] = listed.collect();
        state["deleted_count"] = deleted.len().into();
        state["deleted_topics_count"] = deleted.iter().filter(|it| it.kept == "topic").count().into();
    }

    /// Adds the number of groups to the state, and returns the elements of their list as JSON.
    fn groups(&self, state: &mut Value, rows: &Rows) -> String {
        let snapshot = &self.recent.now.cluster;
        let mut seen = Vec::new();
        // `chronik group list` names all groups to those who may describe the cluster.
        let mut named = Vec::new();
        for ((coordinator, group), row) in snapshot.groups().zip(&rows.groups) {
            match self.view_filter.group(coordinator, group) {
                Some(group) => seen.push((group, row)),
                None if self.view_filter.describes_cluster => named.push(group),
                None => {}
            }
        }
        let mut lags = Vec::new();
        for (seen, row) in &seen {
            let (group, coordinator) = (&*seen.group, seen.coordinator);
            if seen.is_whole() {
                lags.push((Lag { group, coordinator, records: row.lag, unknown: row.unknown }, Some(*row)));
            } else {
                lags.push((snapshot.lag(coordinator, group), None));
            }
        }
        lags.sort_by(|(one, _), (other, _)| greatest_lag_first(one, other));
        named.sort_by_key(|group| &group.name);
        state["groups_count"] = (lags.len() + named.len()).into();
        state["history_since"] = lock(&self.sampler.history).since().into();
        let shares = self.shares();
        let summaries = lags.iter().enumerate().map(|(index, (lag, whole))| {
            let chart = whole.filter(|_| index < DRAWN_MAX).and_then(|row| self.chart(row, &lag.group.name));
            let row = || self.group_row(lag, &shares, chart.unwrap_or_default());
            // The values of a share group may come from topics in which it has no offsets yet.
            match whole.filter(|_| !lag.group.is_share()) {
                Some(shared) => Cow::Borrowed(shared.text.get(chart.is_some(), row)),
                None => Cow::Owned(row().to_string()),
            }
        });
        let names = named.iter().map(|it| json!({ "group": it.name, "type": it.kind, "state": it.state, "lag": null }));
        Vec::from_iter(summaries.chain(names.map(|row| row.to_string().into())).take(GROUPS_MAX)).join(",")
    }

    /// The small chart of a group, unless it counts a topic that is not shown.
    fn chart<'a>(&self, row: &'a GroupRow, group: &str) -> Option<&'a [Point]> {
        let (points, topics) = row.chart.get_or_init(|| {
            let history = lock(&self.sampler.history);
            (history.downsampled(group, DRAWN_POINTS), history.parts(group))
        });
        self.view_filter.shows_topics(topics).then_some(points)
    }

    fn group_row(&self, lag: &Lag<'_>, shares: &Shares<'_>, chart: &[Point]) -> Value {
        let partitions = uncommitted::find(&self.recent.now.cluster, lag.group, uncommitted::topics_of(lag.group));
        let mut shown = self.summary_of(lag, shares, &partitions);
        shown["history"] = json!(chart);
        shown
    }

    /// What the list of groups and the view of one group both show.
    pub(super) fn summary_of(&self, lag: &Lag<'_>, shares: &Shares<'_>, without_offset: &[Uncommitted<'_>]) -> Value {
        let mut shown = group_summary(lag, shares);
        uncommitted::add_to_summary(&mut shown, without_offset);
        let deleted = lag.group.progress.iter().map(|(at, it)| self.recent.now.cluster.deleted_unread(at, it));
        shown["deleted"] = deleted.fold(0, i64::saturating_add).into();
        shown["has_no_commit"] = lag.group.has_no_commit.into();
        shown
    }

    pub(super) fn shares(&self) -> Shares<'_> {
        Shares::of(&self.recent.now.cluster, |topic| self.view_filter.shows_topic(topic))
    }
}
