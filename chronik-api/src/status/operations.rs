//! `/cluster` and `/cluster/links` as operations, for commands that log in at a listener for clients.
//!
//! They need Alter on the cluster. That right can create any ACL, so it is as strong as the token of the admin endpoint.

use super::Sampler;
use chronik_client::operations::{CheckLinks, ClusterStatus, DescribeFindings};
use chronik_client::status::{Problem, Status};
use chronik_core::security::acl::WILDCARD;
use chronik_core::security::{Operation, Resource};
use chronik_host::error_codes::with_message;
use chronik_host::kafka::broker::Broker;
use chronik_host::kafka::handler::Call;
use chronik_proto_kafka::ErrorCode;
use serde_json::Value;
use std::sync::Arc;

/// Stands for a name that the client may not describe. The entry stays, so that no cluster looks healthier than it is.
pub(crate) const HIDDEN: &str = "(hidden)";

impl Sampler {
    pub fn serve_operations(self: &Arc<Self>, broker: &Broker) {
        let stopping = || with_message(ErrorCode::BROKER_NOT_AVAILABLE, "this broker is stopping");
        // The sampler owns the broker.
        let (for_status, for_links) = (Arc::downgrade(self), Arc::downgrade(self));
        broker.operations.serve(move |call, ClusterStatus {}| {
            let sampler = for_status.upgrade();
            async move {
                let sampler = sampler.ok_or_else(stopping)?;
                let status = sampler.observed.report().ok_or_else(stopping)?;
                Ok(as_shown(sampler.assess().await.add_to(status), &call))
            }
        });
        let for_findings = Arc::downgrade(self);
        broker.operations.serve(move |call, DescribeFindings {}| {
            let sampler = for_findings.upgrade();
            async move { Ok(sampler.ok_or_else(stopping)?.own_findings(&call.broker)) }
        });
        broker.operations.serve(move |_, CheckLinks {}| {
            let sampler = for_links.upgrade();
            async move {
                match sampler.ok_or_else(stopping)?.observed.links() {
                    Some(links) => Ok(links.probe().await),
                    None => Err(with_message(ErrorCode::INVALID_REQUEST, "this broker is alone: it has no links")),
                }
            }
        });
    }
}

/// Removes the groups and the names of topics that the client may not describe. The texts of problems may contain any of them.
fn as_shown(mut status: Status, call: &Call) -> Status {
    let shows_topic = |name: &str| call.shows(Operation::Describe, Resource::Topic(name));
    let shows_group = |name: &str| call.shows(Operation::Describe, Resource::Group(name));
    let mut shows_all = shows_topic(WILDCARD)
        && shows_group(WILDCARD)
        && call.broker.metadata.image().topics().all(|topic| shows_topic(&topic.name));
    if let Some(groups) = &mut status.groups {
        let all = groups.len();
        groups.retain(|group| group["group"].as_str().is_some_and(shows_group));
        shows_all &= groups.len() == all;
    }
    status.mirrors.retain(|it| shows_topic(&it.topic));
    for groups in status.mirrors.iter_mut().map(|it| &mut it.groups_on_both_sides) {
        shows_all &= groups.iter().all(|group| shows_group(group));
        groups.retain(|group| shows_group(group));
    }
    if shows_all {
        return status;
    }
    let cluster = &mut status.cluster;
    cluster.not_in_sync.iter_mut().filter(|it| !shows_topic(&it.topic)).for_each(|it| it.topic = HIDDEN.into());
    cluster.unreplicated_examples.iter_mut().filter(|it| !shows_topic(it.as_str())).for_each(|it| *it = HIDDEN.into());
    let details = cluster.waiting_to_be_committed.iter_mut().chain(&mut cluster.not_following);
    for partition in details.filter(|it| !it["topic"].as_str().is_some_and(shows_topic)) {
        partition["topic"] = HIDDEN.into();
        // The reason may name a file of the topic.
        partition.get_mut("why").into_iter().for_each(|why| *why = Value::from(HIDDEN));
    }
    status.disks.iter_mut().flat_map(|disk| &mut disk.stuck).for_each(|why| *why = HIDDEN.into());
    status.problems.iter_mut().flatten().for_each(without_details);
    status
}

/// Leaves only the kind and the urgency of a problem.
pub(crate) fn without_details(problem: &mut Problem) {
    *problem = Problem {
        what: format!("The cluster has the problem {}.", problem.problem),
        todo: "Its details need the right Describe on all topics and groups, or --admin.".into(),
        problem: std::mem::take(&mut problem.problem),
        alert: problem.alert.take(),
        urgent: problem.urgent,
        ..Problem::default()
    };
}
