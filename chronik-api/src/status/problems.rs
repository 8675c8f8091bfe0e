//! Collects what the problems of the cluster are found from. [`chronik_core::problems`] decides.

use super::Sampler;
use super::cluster_snapshot::ClusterSnapshot;
use super::history::History;
use crate::certificates::Expiring;
use crate::metrics::process::ProcessSample;
use chronik_client::status;
use chronik_core::ids::NodeId;
use chronik_core::metadata::Image;
use chronik_core::problems::{
    CertificateFacts, CompactionFacts, Facts, GroupFacts, NodeFacts, Problem, find, not_ready,
};
use chronik_host::kafka::broker::Broker;
use chronik_host::partitions::Partition;
use std::sync::Arc;
use std::time::Duration;

pub(super) fn report(Problem { kind, urgent, what, todo, command }: Problem) -> status::Problem {
    status::Problem { problem: kind.name().into(), alert: kind.alert().map(Into::into), urgent, what, todo, command }
}

impl Sampler {
    /// The problem of a broker that has not started.
    pub fn problem_at_start(&self) -> Option<status::Problem> {
        let why = self.readiness.get().err()?;
        Some(report(not_ready(&why, self.observed.quorum().as_ref(), &self.status_command)))
    }

    /// All problems, from what this broker knows now and what the others have answered. `image` may be newer than the
    /// snapshot.
    pub fn problems(
        &self,
        broker: &Broker,
        image: &Image,
        snapshot: &ClusterSnapshot,
        history: &History,
    ) -> Vec<status::Problem> {
        let now = broker.runtime.wall();
        let quorum = self.observed.quorum();
        let links = self.observed.links().zip(quorum.as_ref());
        let process = ProcessSample::now();
        let transactions = &broker.config.transactions;
        let found = find(&Facts {
            node: broker.node,
            now_ms: now.0,
            image,
            not_ready: self.readiness.get().err(),
            unconnected: links.map_or_else(Vec::new, |(links, quorum)| links.unconnected(image, quorum)),
            other_transports: self.observed.links().map_or_else(Vec::new, |links| links.other_transports(image)),
            replication_transport: self.observed.links().map_or("tcp", |links| links.replication_transport(broker)),
            obstacles: broker.cluster.as_ref().map(|cluster| cluster.controller_client.obstacles()).unwrap_or_default(),
            quorum,
            nodes: nodes(snapshot).filter(|(id, _)| image.broker(*id).is_some()).collect(),
            logs: broker.partitions.facts(),
            groups: groups(snapshot, history),
            compactions: compactions(broker),
            remote: broker.remote.sample().facts(),
            certificates: self.observed.certificates(now).into_iter().map(certificate).collect(),
            oldest_transaction: millis(broker.transactions.sample().oldest_ms),
            transaction_max: transactions.max_timeout_ms.duration(),
            waiting_logins: broker.authentication.turns.delayed(),
            unfinalized_for: self.observed.upgrade.unfinalized_for(now),
            descriptors: process.open_fds.zip(process.max_fds),
            free_bytes_min: broker.config.storage.segment.free_bytes_min.as_u64(),
            status_command: self.status_command.clone(),
        });
        let others = snapshot.findings.iter().filter(|(node, _)| **node != broker.node);
        let mut all = Vec::from_iter(found.into_iter().map(report).chain(super::findings::own(broker).problems));
        all.extend(others.flat_map(|(_, findings)| findings.problems.clone()));
        all.sort_by_key(|problem| !problem.urgent);
        all
    }
}

fn millis(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

fn nodes(snapshot: &ClusterSnapshot) -> impl Iterator<Item = (NodeId, NodeFacts)> {
    snapshot.nodes.iter().map(|(id, node)| {
        let device = node.data.as_ref().ok().and_then(|data| data.device);
        (*id, NodeFacts { address: node.address.clone(), silent: node.data.as_ref().err().cloned(), device })
    })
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
        let sample = broker.compactions.sample(partition.id(), now)?;
        Some(CompactionFacts {
            partition: format!("{}-{}", partition.topic(), partition.index()),
            due_for: sample.due_for.unwrap_or_default(),
            is_blocked: sample.obstacle.is_some(),
        })
    };
    broker.partitions.all().into_iter().filter_map(of).collect()
}

fn certificate(Expiring { certificate, days_left, .. }: Expiring) -> CertificateFacts {
    CertificateFacts {
        key: format!("{}.{}", certificate.section, certificate.key),
        for_clients: certificate.listener.is_some(),
        days_left,
        consequence: certificate.consequence,
    }
}
