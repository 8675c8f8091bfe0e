//! The faults that change the state of the broker: expired members and leader changes.

use super::apis;
use super::rule::Selection;
use chronik_cluster::groups::GroupShard;
use chronik_core::group::state::Group;
use chronik_core::ids::{LeaderEpoch, LogId, NodeId};
use chronik_core::metadata::controller;
use chronik_core::metadata::group_config::GroupType;
use chronik_core::metadata::leader_racks::LEADER_RACKS;
use chronik_kafka::broker::Broker;
use chronik_kafka::broker::BrokerCoordinators;
use chronik_node::cluster::node_requests::NodeRequests;
use chronik_proto_kafka::api::alter_partition_reassignments::*;
use chronik_proto_kafka::api::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use chronik_proto_kafka::{Request, RequestHeader};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// For each step of a leader change. Longer than the election of a controller.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The group with this member: the named one, or any that this broker coordinates.
pub fn group_of(coordinators: &BrokerCoordinators, named: Option<&str>, member: &str) -> Option<String> {
    let has = |group: &Group<_>| group.member_ids().any(|id| id == member);
    match named {
        Some(id) => {
            coordinators.groups.find(id).ok()?.read(|all| all.group(id).is_some_and(has)).then(|| id.to_owned())
        }
        None => coordinators.groups.shards().iter().find_map(|shard| {
            shard.read(|all| all.groups().find(|(_, group)| has(group)).map(|(id, _)| id.to_owned()))
        }),
    }
}

/// The type of a group, which is `None` for a classic one. Unknown if it has no members here, since it may then get another.
pub fn type_of(coordinators: &BrokerCoordinators, id: &str) -> Option<Option<GroupType>> {
    let shard = coordinators.groups.find(id).ok()?;
    shard.read(|all| all.group(id).filter(|group| group.member_ids().next().is_some()).map(|group| group.group_type()))
}

/// Removes members from their group, without telling them.
pub fn expire(coordinators: &BrokerCoordinators, group: &str, members: Vec<String>) {
    if let Ok(shard) = coordinators.groups.find(group) {
        shard.if_loaded(|coordinator, now| coordinator.expel(now, group, members));
    }
}

/// Removes the members of all groups of a loaded coordinator.
pub fn expire_all(broker: &Broker, shard: &GroupShard) {
    let groups: Vec<(String, Vec<String>)> = shard.read(|coordinator| {
        coordinator
            .groups()
            .map(|(id, group)| (id.to_owned(), group.member_ids().map(str::to_owned).collect()))
            .collect()
    });
    for (group, members) in groups.into_iter().filter(|(_, members)| !members.is_empty()) {
        expire(&broker.coordinators, &group, members);
    }
}

/// Refuses a leader change for a named topic if each selected partition has only one replica in its preferred racks. The controller
/// would elect no other.
pub(super) fn check_leader_racks(broker: &Broker, selection: &Selection) -> Result<(), String> {
    let image = broker.metadata.image();
    let Some(topic) = selection.topic.as_deref().and_then(|name| image.topic(name)) else { return Ok(()) };
    let is_in_racks = |replica: &NodeId| topic.config.leader_racks.contains(&image, *replica);
    let mut selected =
        (0..).zip(&topic.partitions).filter(|(at, _)| selection.contains(&topic.name, Some(*at))).peekable();
    let is_fixed = selected.peek().is_some()
        && selected.all(|(_, it)| it.replicas.len() > 1 && it.staying().filter(is_in_racks).count() == 1);
    if is_fixed {
        return Err(format!(
            "the leader cannot change, because only one replica is in the racks of {LEADER_RACKS}. Name more racks, or run \
             `chronik topic configure {} {LEADER_RACKS}=`",
            topic.name
        ));
    }
    Ok(())
}

/// A single broker begins a new leader epoch for these partitions. In a cluster, the next in-sync replica becomes the leader.
pub async fn change_leaders(requests: Arc<NodeRequests>, partitions: Vec<(String, i32)>) {
    let broker = &requests.serve.broker;
    for (name, partition) in partitions {
        let image = broker.metadata.image();
        let Some((topic, state)) = image.topic(&name).and_then(|it| Some((it, it.partition(partition)?))) else {
            continue;
        };
        let (log, epoch, node) = (LogId { topic: topic.id, partition }, state.leader_epoch, broker.node);
        let changed = if broker.cluster.is_none() {
            let decide = move |image: &_| controller::start_leader_epochs(image, node, &[(log, epoch)]);
            broker.metadata.propose_infallible::<_, Infallible>(decide).await.map_err(|why| why.to_string())
        } else if state.leader == Some(node) {
            let is_in_racks = |replica: &NodeId| topic.config.leader_racks.contains(&image, *replica);
            let mut replicas = state.replicas.to_vec();
            // The order of the others stays, so that repeated changes reach each of them.
            replicas.sort_by_key(|replica| (*replica == node, !state.isr.contains(replica), !is_in_racks(replica)));
            match replicas.first().filter(|next| **next != node && state.isr.contains(*next)) {
                None => Err("no other replica is in sync".into()),
                Some(next) if !is_in_racks(next) && replicas.iter().any(is_in_racks) => {
                    Err(format!("no other replica in the racks of {LEADER_RACKS} is in sync"))
                }
                Some(_) => hand_over(&requests, &name, log, epoch, &replicas).await,
            }
        } else {
            Ok(())
        };
        if let Err(why) = changed {
            tracing::warn!(topic = name, partition, "a rule of /faults cannot change the leader: {why}");
        }
    }
}

/// Gives the replicas this order, and elects the first one.
async fn hand_over(
    requests: &NodeRequests,
    topic: &str,
    log: LogId,
    epoch: LeaderEpoch,
    replicas: &[NodeId],
) -> Result<(), String> {
    let replicas = Some(replicas.iter().map(|node| node.0).collect());
    let partitions = vec![ReassignablePartition { partition_index: log.partition, replicas }];
    let topics = vec![ReassignableTopic { name: topic.into(), partitions }];
    to_controller(requests, &AlterPartitionReassignmentsRequest { topics, ..Default::default() }).await?;
    let topic_partitions = Some(vec![TopicPartitions { topic: topic.into(), partitions: vec![log.partition] }]);
    to_controller(requests, &ElectLeadersRequest { topic_partitions, ..Default::default() }).await?;
    let mut images = requests.serve.broker.metadata.subscribe();
    let elected =
        images.wait_for(|it| it.partition(log.topic, log.partition).is_none_or(|now| now.leader_epoch > epoch));
    match tokio::time::timeout(CHANGE_TIMEOUT, elected).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err("the controller has elected no other".into()),
    }
}

/// The caller sees the result in the metadata.
async fn to_controller<R: Request>(requests: &NodeRequests, request: &R) -> Result<(), String> {
    let controller = requests.others.as_ref().and_then(|others| others.controller()).ok_or("there is no controller")?;
    let header = RequestHeader { api_key: R::KEY, api_version: *R::VERSIONS.end(), ..RequestHeader::default() };
    requests
        .ask(controller, apis::frame(&header, request), CHANGE_TIMEOUT)
        .await
        .map(drop)
        .map_err(|why| why.to_string())
}
