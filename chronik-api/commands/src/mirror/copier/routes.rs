//! Finds the leaders of mirrored partitions in both clusters, and stops topics.

use super::super::source::{Sides, at_source, by_name, followed_partitions};
use super::super::{settings, states};
use super::Trouble;
use chronik_admin::configs::{Described, Owner};
use chronik_admin::failure::Failure;
use chronik_client::leaders::{Led, partitions_in};
use chronik_core::ids::TopicId;
use chronik_core::metadata::mirror::{MirrorChange, Mirrored};
use chronik_core::mirror::copying::Reason;
use chronik_core::partition::mirrored::State;
use chronik_proto_kafka::api::metadata::MetadataResponseTopic;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long a topic's `delete.retention.ms` at the source is used before it is read again.
const RETENTION_AGE_MAX: Duration = Duration::from_secs(30);

/// The way of one partition's records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    pub source: Led,
    pub target: Led,
    /// That of the mirrored topic.
    pub version: u64,
    /// The source's `delete.retention.ms`, if the topic is compacted. The copy's counts if it is shorter: that is the
    /// source's earlier value, until `settings::follow` has checked the uncopied records.
    pub keeps_tombstones_ms: Option<i64>,
}

#[derive(Default)]
pub struct Router {
    /// [`Route::keeps_tombstones_ms`] by the topic's id here, and when it was read.
    retentions: BTreeMap<TopicId, (Option<i64>, Instant)>,
}

fn keeps_tombstones_ms(configs: &[Described]) -> Option<i64> {
    let kept = settings::value(configs, "delete.retention.ms").and_then(|ms| ms.parse().ok());
    settings::is_compacted(configs).then(|| kept.unwrap_or(0))
}

impl Router {
    /// The routes of each topic, by partition. Stops the topics that take copies and are gone at the source.
    pub fn look(
        &mut self,
        sides: &mut Sides,
        topics: &[Mirrored],
    ) -> Result<Vec<Result<Vec<Route>, Trouble>>, Failure> {
        let names = Vec::from_iter(topics.iter().map(|topic| &*topic.name));
        let (there, here) = (sides.source_metadata(&names)?, sides.target.metadata(Some(&names), false)?);
        let (there, here) = (by_name(&there), by_name(&here));
        let mut unread = self.read_retentions(sides, topics)?;
        let routes = |topic: &Mirrored| {
            let Mirrored { name, id, mirror, .. } = topic;
            let source = source_partitions(sides, topic, &there)?;
            let target = here.get(&**name).filter(|it| it.topic_id.0 == id.0).map(|it| partitions_in(name, it));
            let count = mirror.partitions.len();
            let Some(target) = target.filter(|target| target.len().min(source.len()) >= count) else {
                return Err(Trouble::passing(format!("a broker does not know all partitions of topic {name}")));
            };
            let keeps_tombstones_ms = match (self.retentions.get(id), unread.remove(id)) {
                (None, Some(why)) => return Err(why),
                (known, _) => known.and_then(|(ms, _)| *ms),
            };
            let route = |(source, target)| Route { source, target, version: mirror.version, keeps_tombstones_ms };
            Ok(source.into_iter().zip(target).take(count).map(route).collect())
        };
        Ok(topics.iter().map(routes).collect())
    }

    /// Returns the errors of the topics for which it fails.
    fn read_retentions(
        &mut self,
        sides: &mut Sides,
        topics: &[Mirrored],
    ) -> Result<BTreeMap<TopicId, Trouble>, Failure> {
        let copied = topics.iter().filter(|topic| topic.mirror.state.accepts_copies());
        let copied: BTreeMap<TopicId, &str> = copied.map(|topic| (topic.id, &*topic.name)).collect();
        self.retentions.retain(|id, _| copied.contains_key(id));
        let is_due = |id: &TopicId| self.retentions.get(id).is_none_or(|(_, at)| at.elapsed() >= RETENTION_AGE_MAX);
        let (ids, owners): (Vec<TopicId>, Vec<Owner<'_>>) =
            copied.iter().filter(|(id, _)| is_due(id)).map(|(id, name)| (*id, Owner::Topic(name))).unzip();
        let mut unread = BTreeMap::new();
        let there = settings::describe(&mut sides.source, &owners).map_err(at_source)?;
        let here = settings::describe(&mut sides.target, &owners)?;
        for (id, both) in ids.into_iter().zip(there.into_iter().zip(here)) {
            match both {
                (Err(why), _) => drop(unread.insert(id, Trouble::there(&why))),
                (_, Err(why)) if why.is_transient() => drop(unread.insert(id, Trouble::here(&why))),
                // Compaction here would remove records that the source keeps.
                (Ok(there), Ok(here)) if settings::is_compacted(&here) && !settings::is_compacted(&there) => {
                    self.retentions.remove(&id);
                    let why = format!(
                        "topic {} is compacted only here, and waits until `chronik mirror run` copies its cleanup.policy",
                        copied[&id]
                    );
                    unread.insert(id, Trouble { needs_policy: true, ..Trouble::passing(why) });
                }
                // Records are copied without the right to read configurations here.
                (Ok(there), here) => {
                    let kept = [there, here.unwrap_or_default()].map(|configs| keeps_tombstones_ms(&configs));
                    self.retentions.insert(id, (kept.into_iter().flatten().min(), Instant::now()));
                }
            }
        }
        Ok(unread)
    }
}

/// Stops a topic that takes copies and is gone at the source.
fn source_partitions(
    sides: &mut Sides,
    topic: &Mirrored,
    found: &BTreeMap<&str, &MetadataResponseTopic>,
) -> Result<Vec<Led>, Trouble> {
    if let Some(partitions) = followed_partitions(topic, found)? {
        return Ok(partitions);
    }
    if topic.mirror.state.accepts_copies()
        && let Some(reason) = sides.why_gone(topic)
    {
        store_stop(sides, topic, reason)?;
    }
    Err(Trouble::passing(format!("the source does not have the topic {} that was mirrored", topic.name)))
}

/// Does nothing if another command has changed the topic.
fn store_stop(sides: &mut Sides, topic: &Mirrored, reason: Reason) -> Result<(), Failure> {
    let change = MirrorChange { reason: reason.to_string(), ..topic.change_to(State::Stopped) };
    states::change(&mut sides.target, vec![change]).map(drop)
}

/// Stops the topic of a partition, if the reason was found for the log as it is: it ends at `end`, and its state is the same.
pub fn stop(sides: &mut Sides, route: &Route, end: i64, reason: Reason) -> Result<(), Trouble> {
    let ends = sides.target.mirrored_ends(std::slice::from_ref(&route.target), |_| route.version).pop();
    if ends.transpose().map_err(|why| Trouble::here(&why))?.is_none_or(|ends| ends.log_end != end) {
        return Ok(());
    }
    let is_it = |topic: &Mirrored| topic.id == route.target.id.topic && topic.mirror.version == route.version;
    let Some(topic) = sides.target.describe_mirrors()?.into_iter().find(is_it) else { return Ok(()) };
    // Some requests name topics, so a new topic at the source looks like a truncated one.
    let reason = sides.why_gone(&topic).unwrap_or(reason);
    Ok(store_stop(sides, &topic, reason)?)
}
