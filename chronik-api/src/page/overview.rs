//! The JSON data of all views of the page except the records.

use super::throughput::{self, ALL_TOPICS, Throughput};
use super::{Page, moves, racks};
use crate::cluster::moves::Moves;
use crate::cluster::status::{numbers, peer};
use crate::status::Recent;
use crate::status::cluster_snapshot::{BrokerData, ClusterSnapshot, Lag, Log};
use crate::status::history::{History, SAMPLE_EVERY};
use crate::status::problems::not_asked;
use crate::status::shares::{GROUPS_MAX, Shares, by_lag, group_summary};
use crate::status::uncommitted;
use chronik_client::offsets::Progress;
use chronik_client::status::MirrorStatus;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::describe_config::{topic_entries, with_real_sources};
use chronik_core::metadata::{ConfigResource, Image, Topic};
use chronik_core::problems::Quorum;
use chronik_core::remote::Pointer;
use chronik_host::kafka::broker::Broker;
use chronik_host::kafka::undo;
use chronik_host::runtime::lock;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of topics in a response, in the order of their names. More would be megabytes every two seconds.
/// The page can open other topics by name.
const TOPICS_MAX: usize = 1_000;
/// The maximum number of partitions in the list of those that are not in sync.
const NOT_IN_SYNC_MAX: usize = 25;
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
struct Rate {
    records: f64,
    bytes: f64,
}

/// Sums over the partitions of topics.
#[derive(Default)]
struct Totals {
    records: i64,
    bytes: i64,
    rate: Option<Rate>,
    /// The number of partitions whose data is missing, since they have no leader or it does not answer.
    missing: usize,
}

impl Recent {
    /// The write rate of a partition. `None` if the earlier snapshot has no data of the same leader.
    fn rate(&self, id: LogId, now: &Log) -> Option<Rate> {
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

    fn totals<'a>(&self, topics: impl IntoIterator<Item = &'a Topic>) -> Totals {
        let mut totals = Totals::default();
        let logs =
            |topic: &'a Topic| (0..).zip(&topic.partitions).map(|(partition, _)| LogId { topic: topic.id, partition });
        for id in topics.into_iter().flat_map(logs) {
            let Some(log) = self.now.cluster.log(id) else {
                totals.missing += 1;
                continue;
            };
            totals.records += (log.end - log.start).max(0);
            totals.bytes += log.bytes;
            if let Some(rate) = self.rate(id, log) {
                let sum = totals.rate.get_or_insert_default();
                *sum = Rate { records: sum.records + rate.records, bytes: sum.bytes + rate.bytes };
            }
        }
        totals
    }
}

impl Page {
    pub(super) async fn state(&self, broker: &Arc<Broker>) -> Value {
        let (observed, recent) = (&self.sampler.observed, self.sampler.samples(broker).await);
        let (snapshot, history) = (&recent.now.cluster, lock(&self.sampler.history));
        let quorum = observed.quorum();
        // `None` without a controller. The metadata about fenced brokers and in-sync replicas may then be out of date.
        let controller = quorum.as_ref().map_or(Some(broker.node), |quorum| quorum.controller);
        let not_ready = self.sampler.readiness.get().is_err().then_some(broker.node);
        let image = &snapshot.image;
        let (lags, shares) = (by_lag(snapshot), Shares::of(snapshot));
        let mut topics: Vec<_> = image.topics().collect();
        topics.sort_by(|a, b| (a.internal, &a.name).cmp(&(b.internal, &b.name)));
        let (of_users, internal) = topics.split_at(topics.partition_point(|topic| !topic.internal));
        let totals = recent.totals(of_users.iter().map(|topic| -> &Topic { topic }));
        let mut drawn_topics = 0;
        let summaries = Vec::from_iter(topics.iter().take(TOPICS_MAX).map(|topic| {
            let mut shown = topic_summary(&recent, &self.throughput, topic);
            if drawn_topics < DRAWN_MAX
                && let Some(points) = self.throughput.downsampled(&topic.name, DRAWN_POINTS)
            {
                drawn_topics += 1;
                shown["history"] = points.into();
            }
            shown
        }));
        let writes = json!({
            "records_per_second": totals.rate.map(|rate| rate.records).or_else(|| self.throughput.last(ALL_TOPICS)),
            "bytes_per_second": totals.rate.map(|rate| rate.bytes),
            "history": self.throughput.of(ALL_TOPICS),
            "sample_seconds": throughput::interval(image.partitions_count()).as_secs(),
        });
        let stored = json!({ "bytes": totals.bytes, "missing": totals.missing });
        let internal = json!({
            "topics": internal.len(),
            "partitions": internal.iter().map(|topic| topic.partitions.len()).sum::<usize>(),
        });
        let not_in_sync = controller.map(|_| not_in_sync(snapshot)).unwrap_or_default();
        let groups = lags.iter().take(GROUPS_MAX).enumerate().map(|(place, lag)| {
            let drawn = if place < DRAWN_MAX { history.downsampled(&lag.group.name, DRAWN_POINTS) } else { Vec::new() };
            let mut shown = group_summary(lag, &shares);
            let partitions = uncommitted::find(snapshot, lag.group, uncommitted::topics_of(lag.group));
            uncommitted::add_to_summary(&mut shown, &partitions);
            shown["history"] = drawn.into();
            shown
        });
        let mut replicas = BTreeMap::<NodeId, usize>::new();
        let all = image.topics().flat_map(|topic| &topic.partitions).flat_map(|partition| &partition.replicas);
        all.for_each(|node| *replicas.entry(*node).or_default() += 1);
        let nodes = snapshot.nodes.keys().map(|id| {
            let replicas = replicas.get(id).copied().unwrap_or(0);
            node(snapshot, *id, replicas, quorum.as_ref(), not_ready)
        });
        let peers = observed.links().map(|links| {
            let [raft, replication] = [links.raft.status(), links.replication.status()]
                .map(|peers| Vec::from_iter(peers.into_iter().filter(|it| image.broker(it.node).is_some()).map(peer)));
            json!({ "raft": raft, "replication": replication })
        });
        let mut deleted = undo::restorable(broker, image);
        deleted.sort_by_key(|kept| Reverse(kept.since_ms));
        let moves = Moves::of(broker, image, quorum.as_ref());
        let mirrors = MirrorStatus::all(image, broker.runtime.wall());
        json!({
            "now": broker.runtime.wall().0,
            "node": broker.node.0,
            "changes": self.allows_changes,
            "version": env!("CARGO_PKG_VERSION"),
            "cluster_id": image.cluster_id(),
            "problems": self.sampler.problems(broker, image, snapshot, &snapshot.answers, &history),
            "not_asked": not_asked(broker.node, &snapshot.image, &snapshot.answers),
            "nodes": nodes.collect::<Vec<_>>(),
            "disks": snapshot.answers.disks(),
            "links": observed.links().map(|links| links.listed(image)),
            "peers": peers,
            "racks": racks::to_json(&recent),
            "moves": moves::to_json(&moves, snapshot, &self.sampler.drain_starts),
            "mirrors": mirrors.iter().take(TOPICS_MAX).collect::<Vec<_>>(),
            "mirrors_count": mirrors.len(),
            "last_backup": image.last_backup().map(|taken| taken.0),
            "deleted": deleted.iter().take(DELETED_MAX).collect::<Vec<_>>(),
            "deleted_count": deleted.len(),
            "deleted_topics_count": deleted.iter().filter(|it| it.kept == "topic").count(),
            "upgrade": observed.upgrade.status(broker, observed.links()),
            "partitions": image.partitions_count(),
            "in_sync_known": controller.is_some(),
            "not_in_sync": not_in_sync.iter().take(NOT_IN_SYNC_MAX).collect::<Vec<_>>(),
            "not_in_sync_count": not_in_sync.len(),
            "topics": summaries,
            "internal": internal,
            "stored": stored,
            "writes": writes,
            "topics_count": topics.len(),
            "groups": groups.collect::<Vec<_>>(),
            "groups_count": lags.len(),
            "history_since": history.since(),
            "acks": recent.now.stages.to_json(recent.before.as_ref().map(|before| &before.stages)),
        })
    }
}

/// `quorum` is `None` for a single broker. `not_ready` is this broker, if it is not ready.
fn node(
    snapshot: &ClusterSnapshot,
    id: NodeId,
    replicas: usize,
    quorum: Option<&Quorum>,
    not_ready: Option<NodeId>,
) -> Value {
    let controller = quorum.map_or(Some(id), |quorum| quorum.controller);
    let (Some(node), Some(known)) = (snapshot.nodes.get(&id), snapshot.image.broker(id)) else { return Value::Null };
    let state = match &node.data {
        _ if not_ready == Some(id) => "not ready",
        _ if known.fenced && controller.is_some() => "down",
        Err(_) => "no answer",
        Ok(_) if known.in_controlled_shutdown => "stopping",
        Ok(_) => "serves",
    };
    let data: Option<&BrokerData> = node.data.as_ref().ok();
    let device = snapshot.answers.device_of_several(id).or(data.and_then(|data| data.device));
    json!({
        "node": id.0,
        "address": node.address,
        "state": state,
        "why": node.data.as_ref().err(),
        "controller": controller == Some(id),
        "votes": quorum.map(|quorum| quorum.voters.contains(&id)),
        "drained": snapshot.image.is_drained(id),
        "rack": known.rack,
        "replicas": replicas,
        "leads": data.map(|data| data.logs.len()),
        "scrub": snapshot.answers.findings.get(&id).map(|findings| &findings.scrub),
        "device_bytes": device.map(|(total, _)| total),
        "free_bytes": device.map(|(_, free)| free),
    })
}

/// All partitions that are not in sync: first those without a leader, then those that refuse acks=all, then the others.
/// Internal topics come last in each group.
fn not_in_sync(snapshot: &ClusterSnapshot) -> Vec<Value> {
    let mut found = Vec::new();
    for topic in snapshot.image.topics() {
        for (number, facts) in topic.partitions.iter().enumerate() {
            if facts.leader.is_some() && !facts.is_under_replicated() {
                continue;
            }
            let is_writable = facts.leader.is_some() && facts.isr.len() >= facts.in_sync_min(&topic.config);
            let shown = json!({
                "topic": &*topic.name,
                "partition": number,
                "leader": facts.leader.map(|leader| leader.0),
                "replicas": numbers(&facts.replicas),
                "in_sync": numbers(&facts.isr),
                "writable": is_writable,
            });
            found.push(((facts.leader.is_some(), is_writable, topic.internal), shown));
        }
    }
    found.sort_by_key(|(order, _)| *order);
    found.into_iter().map(|(_, shown)| shown).collect()
}

fn topic_summary(recent: &Recent, throughput: &Throughput, topic: &Topic) -> Value {
    let (totals, image) = (recent.totals([topic]), &recent.now.cluster.image);
    let tiers = (0..).zip(&topic.partitions).filter_map(|(partition, _)| image.tier(topic, partition));
    json!({
        "topic": &*topic.name,
        "internal": topic.internal,
        "partitions": topic.partitions.len(),
        "replicas": topic.replication_factor(),
        "records": totals.records,
        "bytes": totals.bytes,
        "remote_bytes": tiers.map(|tier| tier.head.bytes).reduce(|sum, bytes| sum + bytes),
        "records_per_second": totals.rate.map(|rate| rate.records).or_else(|| throughput.last(&topic.name)),
        "bytes_per_second": totals.rate.map(|rate| rate.bytes),
        "missing": totals.missing,
    })
}

/// The details of a topic: partitions, configurations, and the groups that have offsets for it.
pub(super) fn topic(recent: &Recent, throughput: &Throughput, name: &str) -> Option<Value> {
    let snapshot = &recent.now.cluster;
    let topic = snapshot.image.topic(name)?;
    let partitions = (0..).zip(&topic.partitions).map(|(partition, facts)| {
        let id = LogId { topic: topic.id, partition };
        let log = snapshot.log(id);
        let rate = log.and_then(|log| recent.rate(id, log));
        let error =
            facts.leader.and_then(|leader| snapshot.nodes.get(&leader)).and_then(|node| node.data.as_ref().err());
        json!({
            "partition": partition,
            "leader": facts.leader.map(|leader| leader.0),
            "replicas": numbers(&facts.replicas),
            "adding": numbers(&facts.adding),
            "in_sync": numbers(&facts.isr),
            "start": log.map(|log| log.start),
            "end": log.map(|log| log.end),
            "bytes": log.map(|log| log.bytes),
            "remote_bytes": snapshot.image.tier(topic, partition).map(|tier| tier.head.bytes),
            "records_per_second": rate.map(|rate| rate.records),
            "why": error,
        })
    });
    let groups = snapshot.lags().filter_map(|lag| {
        let of_topic: Vec<_> = lag.group.progress.iter().filter(|((topic, _), _)| topic == name).collect();
        let behind = |((topic, partition), progress): &(&(String, i32), &Progress)| {
            Some(progress.lag_to(snapshot.end(topic, *partition)??))
        };
        let known: Vec<i64> = of_topic.iter().filter_map(behind).collect();
        (!of_topic.is_empty()).then(|| {
            let mut shown = json!({
                "group": lag.group.name,
                "type": lag.group.kind,
                "state": lag.group.state,
                "lag": known.iter().sum::<i64>(),
                "unknown": of_topic.len() - known.len(),
            });
            uncommitted::add_to_summary(&mut shown, &uncommitted::find(snapshot, lag.group, [name]));
            shown
        })
    });
    Some(json!({
        "summary": topic_summary(recent, throughput, topic),
        "history": throughput.of(name),
        "partitions": partitions.collect::<Vec<_>>(),
        "configs": snapshot.image.overrides(&ConfigResource::Topic(name.to_owned())),
        "effective_configs": configs(&snapshot.image, name),
        "groups": groups.take(GROUPS_MAX).collect::<Vec<_>>(),
    }))
}

/// The effective configurations of a topic, with their sources.
fn configs(image: &Image, topic: &str) -> Vec<Value> {
    let entries = topic_entries(image, image.overrides(&ConfigResource::Topic(topic.to_owned())));
    let mut entries = with_real_sources(image, entries);
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    let shown = entries.iter().filter(|entry| entry.is_listed()).map(|entry| {
        let source = chronik_commands::configs::source(entry.source as i8);
        json!({ "name": entry.name, "value": entry.value, "source": source })
    });
    shown.collect()
}

/// The details of a group without its members: its offsets and the history of its lag. `assigned` has the topics of its
/// members.
pub(super) fn group(snapshot: &ClusterSnapshot, history: &History, lag: &Lag<'_>, assigned: BTreeSet<&str>) -> Value {
    let topics = &uncommitted::topics_of(lag.group) | &assigned;
    let without_offset = uncommitted::find(snapshot, lag.group, topics);
    let partitions = lag.group.progress.iter().filter_map(|((topic, partition), progress)| {
        let end = snapshot.end(topic, *partition)?;
        Some(json!({
            "topic": topic,
            "partition": partition,
            "committed": progress.offset,
            "end": end,
            "lag": end.map(|end| progress.lag_to(end)),
        }))
    });
    let mut rows: Vec<Value> = partitions.chain(without_offset.iter().map(|it| it.to_json())).collect();
    rows.sort_by_cached_key(|row| (row["topic"].as_str().map(str::to_owned), row["partition"].as_i64()));
    let mut shown = group_summary(lag, &Shares::of(snapshot));
    uncommitted::add_to_summary(&mut shown, &without_offset);
    shown["partitions"] = rows.into();
    shown["history"] = json!(history.of(&lag.group.name));
    shown["sample_seconds"] = SAMPLE_EVERY.as_secs().into();
    shown
}
