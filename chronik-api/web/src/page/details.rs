//! The JSON data of one topic, and of one group.

use super::schemas;
use super::view::{Described, View};
use crate::status::cluster_snapshot::Group;
use crate::status::history::SAMPLE_EVERY;
use crate::status::shares::GROUPS_MAX;
use crate::status::uncommitted;
use chronik_client::groups::GroupMember;
use chronik_core::ids::LogId;
use chronik_core::metadata::dead_letters::{Blocker, LETTERS};
use chronik_core::metadata::describe_config::{entries_of_topic, with_real_sources};
use chronik_core::metadata::features::{DEAD_LETTERS_SINCE, SHARE_VERSION};
use chronik_core::metadata::{ConfigResource, Topic};
use chronik_core::security::{Operation, Resource};
use chronik_node::cluster::status::numbers;
use chronik_runtime::lock;
use serde_json::{Value, json};
use std::collections::BTreeSet;

impl View {
    /// The partitions and configurations of a topic, and the groups that have offsets for it.
    pub(super) fn topic(&self, name: &str) -> Option<Value> {
        let snapshot = &self.recent.now.cluster;
        let topic = snapshot.image.topic(name).filter(|_| self.view_filter.shows_topic(name))?;
        let groups = snapshot.groups().filter_map(|(_, group)| self.reader(group, name));
        let mut shown = json!({ "id": topic.id.to_string(), "history": self.throughput.of(name) });
        shown["summary"] = self.topic_summary(topic, &self.recent.totals(topic));
        shown["partitions"] = self.partitions(topic).into();
        shown["groups"] = groups.take(GROUPS_MAX).collect();
        if self.view_filter.allows(Operation::DescribeConfigs, Resource::Topic(name)) {
            self.add_configs(&mut shown, name);
        }
        self.view_filter.add_rights(&mut shown, Resource::Topic(name));
        Some(shown)
    }

    fn partitions(&self, topic: &Topic) -> Vec<Value> {
        let snapshot = &self.recent.now.cluster;
        let partitions = (0..).zip(&topic.partitions).map(|(partition, facts)| {
            let id = LogId { topic: topic.id, partition };
            let log = snapshot.log(id);
            let rate = log.and_then(|log| self.recent.rate(id, log));
            let leader = facts.leader.and_then(|leader| snapshot.nodes.get(&leader));
            json!({
                "partition": partition,
                "leader": facts.leader.map(|leader| leader.0),
                "replicas": numbers(&facts.replicas),
                "adding": numbers(facts.adding.iter().filter(|_| self.view_filter.describes_cluster)),
                "in_sync": numbers(&facts.isr),
                "start": log.map(|log| log.start),
                "end": log.map(|log| log.end),
                "bytes": self.view_filter.bytes(log.map(|log| log.bytes)),
                "remote_bytes": self.view_filter.bytes(snapshot.image.tier(topic, partition).map(|tier| tier.head.bytes)),
                "records_per_second": rate.map(|rate| rate.records),
                "why": leader.and_then(|node| self.why_silent(node)),
            })
        });
        partitions.collect()
    }

    /// The lag of a group in one topic. `None` if it has no offset there, or is not shown.
    fn reader(&self, group: &Group, topic: &str) -> Option<Value> {
        let snapshot = &self.recent.now.cluster;
        let of_topic = Vec::from_iter(group.progress.iter().filter(|((name, _), _)| name == topic));
        if of_topic.is_empty() || !self.view_filter.shows_group(&group.name) {
            return None;
        }
        let lags = of_topic.iter().map(|((_, partition), at)| Some(at.lag_to(snapshot.end(topic, *partition)??)));
        let known = Vec::from_iter(lags.flatten());
        let mut shown = json!({
            "group": group.name,
            "type": group.kind,
            "state": group.state,
            "lag": known.iter().sum::<i64>(),
            "unknown": of_topic.len() - known.len(),
            "deleted": of_topic.iter().map(|(at, progress)| snapshot.deleted_unread(at, progress)).sum::<i64>(),
        });
        uncommitted::add_to_summary(&mut shown, &uncommitted::find(snapshot, group, [topic]));
        Some(shown)
    }

    /// Adds the topic's own values, the effective ones with their sources, and what it validates.
    fn add_configs(&self, shown: &mut Value, topic: &str) {
        let image = &self.recent.now.cluster.image;
        let own = image.overrides(&ConfigResource::Topic(topic.to_owned()));
        let mut entries = with_real_sources(image, entries_of_topic(image, topic));
        entries.retain(|entry| entry.is_listed());
        entries.sort_by(|one, other| one.name.cmp(&other.name));
        // The metadata also has values that clients are not told.
        let is_shown =
            |name: &str| self.view_filter.person.is_none() || entries.iter().any(|entry| *entry.name == *name);
        let own = own.iter().filter(|(name, _)| is_shown(name));
        shown["configs"] = own.map(|(name, value)| (name.to_string(), json!(value))).collect();
        let effective = entries.iter().map(|entry| {
            let source = chronik_admin::configs::source(entry.source as i8);
            json!({ "name": entry.name, "value": entry.value, "source": source })
        });
        shown["effective_configs"] = effective.collect();
        let broker = &self.view_filter.broker;
        shown["validation"] = json!(broker.metadata.image().topic(topic).map(|it| schemas::validation(broker, it)));
    }

    /// The offsets of a group, the history of its lag, and its members.
    pub(super) fn group(&self, name: &str, described: &Described) -> Option<Value> {
        let snapshot = &self.recent.now.cluster;
        let (coordinator, whole) = snapshot.groups().find(|(_, group)| group.name == name)?;
        let seen = self.view_filter.group(coordinator, whole)?;
        let group = &*seen.group;
        let members = described.iter().flat_map(|members| &members.all);
        let assigned = members.flat_map(|member| &member.partitions).map(|(topic, _)| topic.as_str());
        let assigned = BTreeSet::from_iter(assigned.filter(|topic| self.view_filter.shows_topic(topic)));
        let without_offset = uncommitted::find(snapshot, group, &uncommitted::topics_of(group) | &assigned);
        let partitions = group.progress.iter().filter_map(|(at @ (topic, partition), progress)| {
            let end = snapshot.end(topic, *partition)?;
            Some(json!({
                "topic": topic,
                "partition": partition,
                "committed": progress.offset,
                "end": end,
                "lag": end.map(|end| progress.lag_to(end)),
                "deleted": snapshot.deleted_unread(at, progress),
            }))
        });
        let mut rows: Vec<Value> = partitions.chain(without_offset.iter().map(|it| it.to_json())).collect();
        rows.sort_by_cached_key(|row| (row["topic"].as_str().map(str::to_owned), row["partition"].as_i64()));
        let mut shown = self.summary_of(&snapshot.lag(coordinator, group), &self.shares(), &without_offset);
        shown["partitions"] = rows.into();
        shown["sample_seconds"] = SAMPLE_EVERY.as_secs().into();
        if seen.is_whole() {
            let history = lock(&self.sampler.history);
            let is_shown = self.view_filter.shows_topics(&history.parts(name));
            shown["history"] = json!(if is_shown { history.of(name) } else { Vec::new() });
        } else {
            shown["history"] = json!([]);
            shown["is_partial"] = true.into();
        }
        match described {
            Ok(members) if self.view_filter.shows_topics(&members.needed_topics) => {
                shown["members"] = members.all.iter().map(|it| member(it, &assigned)).collect();
            }
            Ok(_) => shown["members_why"] = "they use a topic on which you lack the right Describe.".into(),
            Err(why) => {
                shown["members_why"] = self.view_filter.failure(why, "the coordinator has not told them.").into()
            }
        }
        if group.is_share() && self.view_filter.allows(Operation::DescribeConfigs, Resource::Group(name)) {
            shown["dead_letters"] = self.dead_letters(name);
        }
        self.view_filter.add_rights(&mut shown, Resource::Group(name));
        Some(shown)
    }

    /// The dead-letter topic of a share group, and why it gets no letters.
    fn dead_letters(&self, group: &str) -> Value {
        let image = &self.recent.now.cluster.image;
        let own = image.overrides(&ConfigResource::Group(group.to_owned()));
        let Some(name) = own.get(LETTERS).map(|name| name.trim()).filter(|name| !name.is_empty()) else {
            return json!({ "topic": null, "hindrances": [] });
        };
        let settings = &self.view_filter.broker.config.groups.share;
        let mut found = Vec::new();
        if image.feature_level(SHARE_VERSION) < DEAD_LETTERS_SINCE {
            found.push(Blocker::FeatureLevel);
        }
        let is_visible = self.view_filter.allows(Operation::DescribeConfigs, Resource::Topic(name));
        let all = Blocker::all(name, image.topic(name).map(|topic| &**topic), &settings.dead_letter_prefix);
        found.extend(all.filter(|blocker| match blocker {
            Blocker::Prefix(_) => true,
            Blocker::Missing => is_visible && !settings.create_dead_letter_topics,
            _ => is_visible,
        }));
        let sentences = found.iter().map(|it| format!("The dead-letter topic {name} {}.", it.text(name)));
        json!({ "topic": name, "hindrances": Vec::from_iter(sentences) })
    }
}

/// A member with its partitions of these topics.
fn member(member: &GroupMember, topics: &BTreeSet<&str>) -> Value {
    let partitions = member.partitions.iter().filter(|(topic, _)| topics.contains(topic.as_str()));
    json!({
        "member": member.id,
        "client": member.client,
        "host": member.host,
        "partitions": Vec::from_iter(partitions.map(|(topic, partition)| format!("{topic}-{partition}"))),
        "tasks": member.tasks,
    })
}
