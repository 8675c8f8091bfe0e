//! Collects what [`chronik_core::metadata::health`] decides on: for `chronik cluster health`, `/cluster/health` and
//! `/readyz/replicas`.
//!
//! Nothing is cached. The node asks all nodes, then the controller, and then waits until its own metadata is as new as theirs.

use crate::observed::Observed;
use crate::status::{Sampler, findings};
use chronik_cluster::quorum::forward::Peers;
use chronik_core::ids::NodeId;
use chronik_core::metadata::health::{self, NodeAnswer, Reason, Survey, Voter};
use chronik_core::names::CLUSTER_METADATA;
use chronik_core::problems::Kind;
use chronik_core::security::acl::WILDCARD;
use chronik_core::security::{self, Resource};
use chronik_kafka::broker::Broker;
use chronik_node::readiness::Readiness;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::describe_quorum::{DescribeQuorumRequest, PartitionData, TopicData};
use chronik_replicas::error_codes::with_message;
use chronik_wire::health::{Health, NodeHealth};
use chronik_wire::operations::{ClusterHealth, DescribeHealth, Operation};
use futures_util::future::{BoxFuture, join_all};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The time for each of the three steps.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
const _: () = assert!(3 * STEP_TIMEOUT.as_secs() <= ClusterHealth::TAKES.as_secs());
const QUORUM_VERSION: i16 = 2;

/// Adds the handlers of the two operations.
pub fn serve_operations(broker: &Broker, sampler: &Arc<Sampler>) {
    let stopping = || with_message(ErrorCode::BROKER_NOT_AVAILABLE, "this broker is stopping");
    // The sampler owns the broker.
    let (for_node, for_cluster) = (Arc::downgrade(sampler), Arc::downgrade(sampler));
    broker.operations.serve(move |call, DescribeHealth {}| {
        let sampler = for_node.upgrade().ok_or_else(stopping);
        std::future::ready(sampler.map(|sampler| own_health(&call.broker, &sampler.readiness)))
    });
    broker.operations.serve(move |call, ClusterHealth { can_stop }| {
        let sampler = for_cluster.upgrade();
        async move {
            let sampler = sampler.ok_or_else(stopping)?;
            let shows = |topic: &str| call.shows(security::Operation::Describe, Resource::Topic(topic));
            Ok(check(&sampler.observed, &sampler.readiness, can_stop, &shows).await)
        }
    });
}

/// Answers whether the cluster is healthy, or whether a node can stop. Reasons name only the topics that `shows` accepts.
pub fn check<'a>(
    observed: &'a Observed,
    readiness: &'a Readiness,
    can_stop: Option<i32>,
    shows: &'a (dyn Fn(&str) -> bool + Sync),
) -> BoxFuture<'a, Health> {
    Box::pin(async move {
        let Some(broker) = observed.broker() else {
            let why = readiness.get().err().unwrap_or_else(|| "starting".into());
            let text = format!("Node {} is not ready, and does not know the cluster: {why}.", observed.node());
            return Health::new(Some(observed.node()), vec![Reason::unknown_state(text)]);
        };
        let peers = broker.peers();
        let mut asked = Vec::new();
        for other in broker.metadata.image().brokers().values().filter(|other| other.id != broker.node) {
            asked.push(ask(&peers, other.id));
        }
        let asked_for_findings = findings::others(broker);
        let (reports, findings) = tokio::join!(join_all(asked), findings::all(broker, STEP_TIMEOUT));
        let mut reports: BTreeMap<NodeId, NodeHealth> = reports.into_iter().flatten().collect();
        reports.insert(broker.node, own_health(broker, readiness));
        let is_silent = |node: &NodeId| {
            reports.contains_key(node) && !findings.contains_key(node) && can_stop.is_some_and(|id| id != node.0)
        };
        let silent = asked_for_findings.into_iter().find(is_silent);
        let applied = reports.values().map(|report| report.applied).max().unwrap_or_default();
        let (voters, doubt) = match catch_up(broker, &peers, applied).await {
            Ok(voters) => (voters, None),
            Err(why) => (known_voters(broker), Some(Reason::unknown_state(why))),
        };
        let answer = |(node, NodeHealth { not_ready, failed_logs, unreachable, keeps_up, .. })| {
            let unreachable = unreachable.into_iter().map(NodeId).collect();
            (node, NodeAnswer { not_ready, failed_logs, unreachable, keeps_up })
        };
        let image = broker.metadata.image();
        let mut demotion_reasons =
            peers.controller_client.as_ref().map(|client| client.demotion_reasons()).unwrap_or_default();
        if !shows(WILDCARD) {
            // An error of the storage may name a topic's file.
            let texts = Arc::make_mut(&mut demotion_reasons).brokers.values_mut().flat_map(|own| own.values_mut());
            texts.for_each(|text| *text = "see `chronik cluster status`".into());
        }
        let survey = Survey::new(&image, &voters, &reports.into_iter().map(answer).collect(), &demotion_reasons);
        let partitions = health::replicas(&image, &|topic| if shows(topic) { topic } else { "(hidden)" });
        let reasons = doubt.into_iter().chain(survey.reasons(&partitions, can_stop.map(NodeId)));
        // The node that is to stop may have the only intact copy of another node's damaged records.
        let others = findings.iter().filter(|(node, _)| Some(node.0) != can_stop);
        let findings = others.filter_map(|(node, findings)| {
            let counts = |name: &str| {
                can_stop.is_none() || [Kind::RecordsDamaged, Kind::SlowStorage].map(Kind::name).contains(&name)
            };
            let name = &findings.problems.iter().find(|it| it.urgent && counts(&it.problem))?.problem;
            Some(Reason {
                name: "node",
                text: format!("Node {node} has the problem {name}: see `chronik cluster status`."),
            })
        });
        let mut reasons = Vec::from_iter(reasons.chain(findings));
        if let Some(node) = silent.filter(|_| reasons.is_empty()) {
            reasons.push(Reason::unknown_state(format!(
                "Node {node} has not reported whether its records are intact. Ask again."
            )));
        }
        Health::new(Some(broker.node.0), reasons)
    })
}

fn own_health(broker: &Broker, readiness: &Readiness) -> NodeHealth {
    let image = broker.metadata.image();
    let others = image.brokers().keys().filter(|node| **node != broker.node);
    let unchecked = || broker.replicas.partitions.unchecked().map(|count| format!("{count} logs are not checked yet"));
    NodeHealth {
        applied: image.position().next.0,
        not_ready: readiness.get().err().or_else(unchecked),
        failed_logs: broker.replicas.partitions.offline().len(),
        unreachable: others
            .filter(|node| broker.replicas.partitions.session(**node).is_none())
            .map(|node| node.0)
            .collect(),
        keeps_up: keeps_up(broker),
    }
}

/// See [`NodeAnswer::keeps_up`].
fn keeps_up(broker: &Broker) -> bool {
    let known = broker.cluster.as_ref().map(|cluster| cluster.controller_client.demotion_reasons());
    let image = broker.metadata.image();
    known.is_some_and(|known| known.slow_disks().any(|node| node == broker.node))
        && image.topics().all(|topic| {
            let mut out = (0..).zip(&topic.partitions).filter(|(_, state)| health::lags(state, broker.node));
            out.all(|(number, _)| broker.replicas.partitions.get(topic.id, number).is_some_and(|it| it.keeps_up()))
        })
}

/// `None` if the node does not answer.
async fn ask(peers: &Peers, node: NodeId) -> Option<(NodeId, NodeHealth)> {
    Some((node, peers.operate(node, &DescribeHealth {}, STEP_TIMEOUT).await?))
}

/// Waits until this node has applied the metadata up to `applied`, and all that the controller has committed. Returns the voters.
async fn catch_up(broker: &Broker, peers: &Peers, applied: i64) -> Result<Vec<Voter>, String> {
    let Some(client) = &peers.controller_client else { return Ok(known_voters(broker)) };
    let own = broker.node;
    let no_controller = || format!("Node {own} reaches no controller, so its metadata may be old.");
    let topic =
        TopicData { topic_name: CLUSTER_METADATA.into(), partitions: vec![PartitionData { partition_index: 0 }] };
    let (controller, request) =
        (client.controller().ok_or_else(no_controller)?, DescribeQuorumRequest { topics: vec![topic] });
    let response = peers.call(controller, &request, QUORUM_VERSION, STEP_TIMEOUT).await;
    let quorum = response.and_then(|response| response.topics.into_iter().flat_map(|topic| topic.partitions).next());
    let quorum = quorum.filter(|quorum| quorum.leader_id == controller.0).ok_or_else(no_controller)?;
    let (mut images, position) = (broker.metadata.subscribe(), applied.max(quorum.high_watermark));
    let caught_up = tokio::time::timeout(STEP_TIMEOUT, images.wait_for(|image| image.position().next.0 >= position));
    if !caught_up.await.is_ok_and(|image| image.is_ok()) {
        return Err(format!("The metadata of node {own} is behind that of other nodes."));
    }
    Ok(quorum.current_voters.iter().map(|voter| (NodeId(voter.replica_id), voter.replica_directory_id.0)).collect())
}

/// The voters as this node knows them. A single broker is its own.
fn known_voters(broker: &Broker) -> Vec<Voter> {
    let Some(cluster) = &broker.cluster else {
        return Vec::from_iter(broker.metadata.image().broker(broker.node).map(|own| (own.id, own.directory_id)));
    };
    let status = cluster.status.borrow();
    status
        .members
        .iter()
        .filter(|(_, votes)| *votes)
        .map(|(member, _)| (member.node(), *member.directory_id()))
        .collect()
}

/// What this process waits for before the next node may be restarted. Once that was `None`, it stays so: a node that serves must
/// not become unready because it falls behind, or because a leader returns.
pub fn awaited_after_start(observed: &Observed) -> Option<String> {
    if observed.was_in_sync.load(Ordering::Relaxed) {
        return None;
    }
    let Some(broker) = observed.broker() else { return Some("starting".into()) };
    let awaited =
        health::awaited_after_start(&broker.metadata.image(), broker.node, &known_voters(broker), keeps_up(broker));
    observed.was_in_sync.fetch_or(awaited.is_none(), Ordering::Relaxed);
    awaited
}

/// Notices the end of [`awaited_after_start`] also if no probe asks for it.
pub fn follow_start(broker: &Broker, observed: &Arc<Observed>) {
    let (mut images, observed) = (broker.metadata.subscribe(), Arc::downgrade(observed));
    let waits = move || observed.upgrade().is_some_and(|observed| awaited_after_start(&observed).is_some());
    broker.runtime.spawn(async move { while waits() && images.changed().await.is_ok() {} });
}
