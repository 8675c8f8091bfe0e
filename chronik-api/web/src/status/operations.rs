//! `/cluster` and `/cluster/links` as operations, for commands that log in at a listener for clients.
//!
//! They need Alter on the cluster. That right can create any ACL, so it is as strong as the token of the admin endpoint.

use super::Sampler;
use chronik_core::metadata::Image;
use chronik_core::security::acl::WILDCARD;
use chronik_core::security::{Operation, Resource};
use chronik_kafka::broker::Broker;
use chronik_kafka::handler::Call;
use chronik_proto_kafka::ErrorCode;
use chronik_replicas::error_codes::with_message;
use chronik_wire::operations::disks::Disk;
use chronik_wire::operations::{CheckLinks, ClusterStatus, DescribeFindings};
use chronik_wire::status::{MirrorStatus, Problem, Status};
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

/// The parts of the status that may name any topic or group. The command and the console show them alike.
pub(crate) struct Texts<'a> {
    pub problems: &'a mut [Problem],
    pub disks: &'a mut [Disk],
    pub mirrors: &'a mut Vec<MirrorStatus>,
}

impl Texts<'_> {
    /// Removes what a client may not see. Returns whether it may describe all topics, deleted ones too, and all groups.
    pub fn limit<'a>(
        self,
        image: &Image,
        mut groups: impl Iterator<Item = &'a str>,
        shows: impl Fn(Resource<'_>) -> bool,
    ) -> bool {
        let mut shows_all = shows(Resource::Topic(WILDCARD))
            && shows(Resource::Group(WILDCARD))
            && image.topics().chain(image.soft_deleted_topics()).all(|topic| shows(Resource::Topic(&topic.name)))
            && groups.all(|group| shows(Resource::Group(group)));
        self.mirrors.retain(|it| shows(Resource::Topic(&it.topic)));
        for groups in self.mirrors.iter_mut().map(|it| &mut it.groups_on_both_sides) {
            shows_all &= groups.iter().all(|group| shows(Resource::Group(group)));
            groups.retain(|group| shows(Resource::Group(group)));
        }
        if !shows_all {
            self.disks.iter_mut().flat_map(|disk| &mut disk.stuck).for_each(|why| *why = HIDDEN.into());
            self.problems.iter_mut().for_each(without_details);
        }
        shows_all
    }
}

/// Removes the groups and the names of topics that the client may not describe.
fn as_shown(mut status: Status, call: &Call) -> Status {
    let shows = |resource: Resource<'_>| call.shows(Operation::Describe, resource);
    let shows_topic = |name: &str| shows(Resource::Topic(name));
    let problems = status.problems.as_deref_mut().unwrap_or_default();
    let groups = status.groups.iter().flatten().filter_map(|group| group["group"].as_str());
    let texts = Texts { problems, disks: &mut status.disks, mirrors: &mut status.mirrors };
    if texts.limit(&call.broker.metadata.image(), groups, shows) {
        return status;
    }
    if let Some(groups) = &mut status.groups {
        groups.retain(|group| group["group"].as_str().is_some_and(|name| shows(Resource::Group(name))));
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
    status
}

/// Leaves only the kind and the urgency of a problem.
fn without_details(problem: &mut Problem) {
    *problem = Problem {
        what: format!("The cluster has the problem {}.", problem.problem),
        todo: "Its details need the right Describe on all topics and groups, or --admin.".into(),
        problem: std::mem::take(&mut problem.problem),
        alert: problem.alert.take(),
        urgent: problem.urgent,
        ..Problem::default()
    };
}
