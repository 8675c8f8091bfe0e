//! Collects what the problems of the cluster are found from. [`chronik_core::problems`] decides.

use super::Sampler;
use super::cluster_snapshot::{ClusterSnapshot, address};
use super::findings::{self, Answers};
use super::history::History;
use crate::metrics::process::ProcessSample;
use chronik_core::ids::NodeId;
use chronik_core::metadata::Image;
use chronik_core::problems::{
    CertificateFacts, CompactionFacts, Facts, GroupFacts, Kind, NodeFacts, Problem, not_ready, of_cluster, of_node,
    security,
};
use chronik_kafka::broker::Broker;
use chronik_node::certificates::{Expiring, Fault};
use chronik_replicas::partitions::Partition;
use chronik_runtime::lock;
use chronik_wire::operations::repair::NodeFindings;
use chronik_wire::status::{self, NotAsked};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub(super) fn report(Problem { kind, urgent, what, todo, command, remedies }: Problem) -> status::Problem {
    let remedies = remedies.iter().filter_map(|remedy| serde_json::to_value(remedy).ok()).collect();
    status::Problem {
        problem: kind.name().into(),
        alert: kind.alert().map(Into::into),
        urgent,
        what,
        todo,
        command,
        remedies,
    }
}

impl Sampler {
    /// The problem of a broker that has not started.
    pub(crate) fn problem_at_start(&self) -> Option<status::Problem> {
        let why = self.readiness.get().err()?;
        Some(report(not_ready(&why, self.observed.quorum().as_ref(), &self.status_command)))
    }

    /// The answer to another node that collects the problems of all.
    pub(super) fn own_findings(&self, broker: &Broker) -> NodeFindings {
        let sample = lock(&self.samples).of_lags.clone();
        let groups = sample.map_or_else(Vec::new, |sample| groups(&sample.cluster, &lock(&self.history)));
        let image = broker.metadata.image();
        let found = self.own_problems(&self.facts(broker, &image, BTreeMap::new(), groups));
        NodeFindings { further_problems: Some(found), ..findings::own(broker) }
    }

    fn own_problems(&self, facts: &Facts<'_>) -> Vec<status::Problem> {
        let faults = self.observed.security_faults().into_iter();
        let of_files = faults.filter_map(|Fault { what, stops_logins }| security::of_files(facts, &what, stops_logins));
        let of_keys = self.observed.lacking_keys.all().into_iter().map(|key| key.problem(facts.node));
        let open = security::of_open_directories(facts.node, &lock(&self.observed.open_directories));
        of_node(facts).into_iter().chain(of_files).chain(of_keys).chain(open).map(report).collect()
    }

    /// All problems, from what this broker knows now and what the others have answered. `image` may be newer than the
    /// snapshot.
    pub fn problems(
        &self,
        broker: &Broker,
        image: &Image,
        snapshot: &ClusterSnapshot,
        answers: &Answers,
        history: &History,
    ) -> Vec<status::Problem> {
        let facts = self.facts(broker, image, self.nodes(image, snapshot, answers), groups(snapshot, history));
        let mut by_node = answers.findings.clone();
        let own = self.own_problems(&facts);
        by_node.insert(broker.node, NodeFindings { further_problems: Some(own), ..findings::own(broker) });
        let reporting = by_node.iter().filter(|(_, it)| it.further_problems.is_some()).map(|(node, _)| *node).collect();
        let mut all = Vec::from_iter(of_cluster(&facts, &reporting).into_iter().map(report));
        for findings in by_node.into_values() {
            all.extend(findings.further_problems.into_iter().flatten());
            all.extend(findings.problems);
        }
        in_order(all)
    }

    fn nodes(&self, image: &Image, snapshot: &ClusterSnapshot, answers: &Answers) -> BTreeMap<NodeId, NodeFacts> {
        let mut nodes = BTreeMap::new();
        for (id, known) in image.brokers() {
            let data = snapshot.nodes.get(id).map(|node| &node.data);
            let is_silent = answers.silent.contains(id) && image.is_active(*id);
            let silent = is_silent.then(|| "its report has not arrived in time".to_owned());
            let device = data.and_then(|data| data.as_ref().ok()?.device);
            nodes.insert(*id, NodeFacts { address: address(known, &self.listener), silent, device });
        }
        nodes
    }

    fn facts<'a>(
        &self,
        broker: &Broker,
        image: &'a Image,
        mut nodes: BTreeMap<NodeId, NodeFacts>,
        groups: Vec<GroupFacts>,
    ) -> Facts<'a> {
        let usage = broker.replicas.partitions.engines().usage();
        nodes.entry(broker.node).or_default().device = usage.device_total_bytes.zip(usage.device_free_bytes);
        let now = broker.runtime.wall();
        let quorum = self.observed.quorum();
        let links = self.observed.links().zip(quorum.as_ref());
        let process = ProcessSample::now();
        let transactions = &broker.config.transactions;
        Facts {
            node: broker.node,
            now_ms: now.0,
            image,
            not_ready: self.readiness.get().err(),
            unconnected: links.map_or_else(Vec::new, |(links, quorum)| links.unconnected(image, quorum)),
            other_transports: self.observed.links().map_or_else(Vec::new, |links| links.other_transports(image)),
            replication_transport: self.observed.links().map_or("tcp", |links| links.replication_transport(broker)),
            demotion_reasons: broker
                .cluster
                .as_ref()
                .map(|cluster| cluster.controller_client.demotion_reasons())
                .unwrap_or_default(),
            quorum,
            nodes,
            logs: broker.replicas.partitions.facts(),
            groups,
            compactions: compactions(broker),
            remote: broker.replicas.remote.sample().facts(),
            certificates: self.observed.certificates(now).into_iter().map(certificate).collect(),
            oldest_transaction: millis(broker.coordinators.transactions.sample().oldest_ms),
            transaction_max: transactions.max_timeout_ms.duration(),
            waiting_logins: broker.security.authentication.login_throttle.delayed(),
            unfinalized_for: self.observed.upgrade.unfinalized_for(now),
            descriptors: process.open_fds.zip(process.max_fds),
            free_bytes_min: broker.config.storage.segment.free_bytes_min.as_u64(),
            status_command: self.status_command.clone(),
        }
    }
}

/// Puts urgent problems first, and keeps the first of several reports of one problem.
fn in_order(mut all: Vec<status::Problem>) -> Vec<status::Problem> {
    let mut seen = BTreeSet::new();
    all.retain(|it| seen.insert((it.problem.clone(), subject(it))));
    // Kinds of a later release come last.
    let rank = |name: &str| Kind::ALL.iter().position(|kind| kind.name() == name).unwrap_or(usize::MAX);
    all.sort_by_cached_key(|it| (!it.urgent, rank(&it.problem)));
    all
}

/// What distinguishes two problems of one kind. Each node measures lags and the age of an upgrade itself, so these texts differ.
fn subject(problem: &status::Problem) -> String {
    let is_measured = [Kind::GroupFallsBehind, Kind::NotFinalized].map(Kind::name).contains(&problem.problem.as_str());
    if is_measured { problem.command.clone().unwrap_or_default() } else { format!("{} {}", problem.what, problem.todo) }
}

/// The nodes whose own problems are missing in the status of node `own`, wholly or in part.
pub fn not_asked(own: NodeId, image: &Image, answers: &Answers) -> Vec<NotAsked> {
    let mut missing = Vec::new();
    for (id, known) in image.brokers().iter().filter(|(id, _)| **id != own) {
        let why = match answers.findings.get(id) {
            Some(_) => continue,
            None if known.fenced => "it is down, starting, or not connected",
            None => "it does not answer",
        };
        missing.push(NotAsked { node: id.0, why: why.into() });
    }
    missing
}

fn millis(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

/// Groups whose lag is known completely.
fn groups(snapshot: &ClusterSnapshot, history: &History) -> Vec<GroupFacts> {
    let known = snapshot.lags().filter(|lag| lag.unknown == 0);
    let facts = known.map(|lag| GroupFacts {
        name: lag.group.name.clone(),
        has_members: lag.group.state != "Empty",
        lag: lag.records,
        history: history.of(&lag.group.name),
    });
    facts.collect()
}

fn compactions(broker: &Broker) -> Vec<CompactionFacts> {
    let now = broker.runtime.monotonic();
    let of = |partition: Arc<Partition>| {
        let sample = broker.replicas.compactions.sample(partition.id(), now)?;
        Some(CompactionFacts {
            partition: format!("{}-{}", partition.topic(), partition.index()),
            due_for: sample.due_for.unwrap_or_default(),
            is_blocked: sample.blocker.is_some(),
            has_invalid_batch: sample.blocker == Some(chronik_runtime::metrics::CompactionBlocker::UnreadableBatch),
        })
    };
    broker.replicas.partitions.all().into_iter().filter_map(of).collect()
}

fn certificate(Expiring { certificate, days_left, .. }: Expiring) -> CertificateFacts {
    CertificateFacts {
        key: format!("{}.{}", certificate.section, certificate.key),
        for_clients: certificate.listener.is_some(),
        days_left,
        consequence: certificate.consequence,
        subject: certificate.subject,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(name: &str, urgent: bool, what: &str, command: &str) -> status::Problem {
        let command = Some(command.into());
        status::Problem { problem: name.into(), urgent, what: what.into(), command, ..Default::default() }
    }

    #[test]
    fn remedies_of_other_releases_are_passed_on() {
        let mount = chronik_core::problems::Remedy::Mount { node: NodeId(3), path: "/a".into() };
        let sent = report(Problem::with_remedies(Kind::DiskOffline, true, String::new(), [mount.clone()]));
        let known = serde_json::json!({ "remedy": "mount", "node": 3, "path": "/a" });
        assert_eq!(sent.remedies, std::slice::from_ref(&known));
        let later = serde_json::json!([{ "remedy": "of_a_later_release" }, known]);
        let read = |json| serde_json::from_value::<status::Problem>(json).expect("it can be read");
        let received = read(serde_json::json!({ "todo": "Mount it.", "remedies": later }));
        assert_eq!(received.known_remedies(), [mount]);
        assert_eq!(serde_json::json!(received)["remedies"], later);
        assert_eq!(read(serde_json::json!({ "todo": "Mount it." })).known_remedies(), []);
    }

    #[test]
    fn reports_of_one_problem_are_merged_and_urgent_ones_come_first() {
        let all = in_order(vec![
            problem("of_a_later_release", false, "unknown", ""),
            problem("group_falls_behind", false, "a has 10", "describe a"),
            problem("no_voter_to_spare", false, "voter", "ask node 1"),
            problem("group_falls_behind", false, "a has 11", "describe a"),
            problem("group_falls_behind", false, "b has 11", "describe b"),
            problem("no_voter_to_spare", false, "voter", "ask node 2"),
            problem("remote_fails", true, "on node 2", ""),
            problem("remote_fails", true, "on node 3", ""),
        ]);
        let texts = Vec::from_iter(all.iter().map(|it| it.what.as_str()));
        assert_eq!(texts, ["on node 2", "on node 3", "voter", "a has 10", "b has 11", "unknown"]);
    }
}
