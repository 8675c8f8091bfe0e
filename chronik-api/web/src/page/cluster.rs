//! The JSON data of the nodes and of the cluster as a whole.

use super::view::View;
use super::{moves, racks};
use crate::status::cluster_snapshot::{BrokerData, Node, address};
use crate::status::operations::Texts;
use crate::status::problems::not_asked;
use chronik_core::ids::NodeId;
use chronik_core::problems::Quorum;
use chronik_core::security::{Operation, Resource};
use chronik_node::cluster::moves::Moves;
use chronik_node::cluster::status::{numbers, peer};
use chronik_runtime::lock;
use chronik_wire::status::MirrorStatus;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The maximum number of partitions in the list of those that are not in sync.
const NOT_IN_SYNC_MAX: usize = 25;
/// The maximum number of mirrored topics in a response.
const MIRRORS_MAX: usize = 1_000;

impl View {
    /// The part of the state that is not about topics and groups.
    pub(super) fn cluster(&self) -> Value {
        let quorum = self.sampler.observed.quorum();
        // Without a controller, the metadata about fenced brokers and in-sync replicas may be out of date.
        let has_controller = quorum.as_ref().is_none_or(|quorum| quorum.controller.is_some());
        let shows_status = self.view_filter.shows_status();
        let mut shown = if shows_status { self.status(quorum.as_ref()) } else { self.addresses() };
        let not_in_sync = if has_controller { self.not_in_sync(shows_status) } else { Vec::new() };
        shown["in_sync_known"] = has_controller.into();
        shown["not_in_sync_count"] = not_in_sync.len().into();
        shown["not_in_sync"] = not_in_sync.into_iter().take(NOT_IN_SYNC_MAX).collect();
        shown
    }

    /// The addresses of the nodes. Each Kafka client gets them too, so they need no right.
    fn addresses(&self) -> Value {
        let nodes = self.recent.now.cluster.nodes.iter().map(
            |(id, node)| json!({ "node": id.0, "address": self.address(*id, node), "why": self.why_silent(node) }),
        );
        json!({ "problems": [], "nodes": Vec::from_iter(nodes) })
    }

    /// What `chronik cluster status` tells, and the latencies.
    fn status(&self, quorum: Option<&Quorum>) -> Value {
        let (view_filter, broker, observed) = (&self.view_filter, &self.view_filter.broker, &self.sampler.observed);
        let sample = &self.recent.now;
        let snapshot = &sample.cluster;
        let image = &snapshot.image;
        let find = || self.sampler.problems(broker, image, snapshot, &snapshot.answers, &lock(&self.sampler.history));
        let mut problems = sample.problems.get_or_init(find).clone();
        let mut disks = snapshot.answers.disks();
        let mut moves = Moves::of(broker, image, quorum);
        let mut mirrors = MirrorStatus::all(image, broker.runtime.wall());
        let groups = snapshot.groups().map(|(_, group)| group.name.as_str());
        let shows = |resource: Resource<'_>| view_filter.allows(Operation::Describe, resource);
        let texts = Texts { problems: &mut problems, disks: &mut disks, mirrors: &mut mirrors };
        if !texts.limit(image, groups, shows) {
            moves.blockers.truncate(1);
            moves.blockers.fill("A move waits. The reason needs the right Describe on all topics and groups.".into());
        }
        let mut replicas = BTreeMap::<NodeId, usize>::new();
        let all = image.topics().flat_map(|topic| &topic.partitions).flat_map(|partition| &partition.replicas);
        all.for_each(|node| *replicas.entry(*node).or_default() += 1);
        let nodes = snapshot.nodes.keys().map(|id| self.node(*id, replicas.get(id).copied().unwrap_or(0), quorum));
        let peers = observed.links().map(|links| {
            let [raft, replication] = [links.raft.status(), links.replication.status()]
                .map(|peers| Vec::from_iter(peers.into_iter().filter(|it| image.broker(it.node).is_some()).map(peer)));
            json!({ "raft": raft, "replication": replication })
        });
        json!({
            "problems": problems,
            "not_asked": not_asked(broker.node, image, &snapshot.answers),
            "nodes": nodes.collect::<Vec<_>>(),
            "disks": disks,
            "links": observed.links().map(|links| links.listed(image)),
            "peers": peers,
            "racks": racks::to_json(&self.recent),
            "moves": moves::to_json(&moves, snapshot, &self.sampler.drain_starts, view_filter),
            "mirrors": mirrors.iter().take(MIRRORS_MAX).collect::<Vec<_>>(),
            "mirrors_count": mirrors.len(),
            "last_backup": image.last_backup().map(|taken| taken.0),
            "upgrade": observed.upgrade.status(broker, observed.links()),
            "acks": sample.stages.to_json(self.recent.before.as_ref().map(|before| &before.stages)),
        })
    }

    /// A person gets the address at which their login works.
    fn address(&self, id: NodeId, node: &Node) -> String {
        match (&self.view_filter.person, self.recent.now.cluster.image.broker(id)) {
            (Some(person), Some(known)) => address(known, &person.kafka_listener),
            _ => node.address.clone(),
        }
    }

    /// Why the data of a node is missing.
    pub(super) fn why_silent<'a>(&self, node: &'a Node) -> Option<&'a str> {
        node.data.as_ref().err().map(|why| self.view_filter.failure(why, "it does not answer"))
    }

    /// `quorum` is `None` for a single broker.
    fn node(&self, id: NodeId, replicas: usize, quorum: Option<&Quorum>) -> Value {
        let snapshot = &self.recent.now.cluster;
        let controller = quorum.map_or(Some(id), |quorum| quorum.controller);
        let (Some(node), Some(known)) = (snapshot.nodes.get(&id), snapshot.image.broker(id)) else {
            return Value::Null;
        };
        let state = match &node.data {
            _ if id == self.view_filter.broker.node && self.sampler.readiness.get().is_err() => "not ready",
            _ if known.fenced && controller.is_some() => "down",
            Err(_) => "no answer",
            Ok(_) if known.in_controlled_shutdown => "stopping",
            Ok(_) => "serves",
        };
        let data: Option<&BrokerData> = node.data.as_ref().ok();
        let device = snapshot.answers.device_of_several(id).or(data.and_then(|data| data.device));
        json!({
            "node": id.0,
            "address": self.address(id, node),
            "state": state,
            "why": self.why_silent(node),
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

    /// The partitions that are not in sync: first those without a leader, then those that refuse acks=all, then the others.
    /// Internal topics come last in each group. The status also has those of hidden topics, without their names.
    fn not_in_sync(&self, shows_status: bool) -> Vec<Value> {
        let mut found = Vec::new();
        for topic in self.recent.now.cluster.image.topics() {
            for (number, facts) in topic.partitions.iter().enumerate() {
                let is_in_sync = facts.leader.is_some() && !facts.is_under_replicated();
                if is_in_sync || !(shows_status || self.view_filter.shows_topic(&topic.name)) {
                    continue;
                }
                let is_writable = facts.leader.is_some() && facts.isr.len() >= facts.in_sync_min(&topic.config);
                let shown = json!({
                    "topic": self.view_filter.name_of(&topic.name),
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
}
