//! ShareGroupHeartbeat (76): a member of a share group joins, stays or leaves, and gets its assignment. ShareGroupDescribe (77): the
//! members of share groups (KIP-932).

use super::consumer_group_describe;
use super::consumer_group_heartbeat::{answered, refused};
use crate::coordination::{Refusal, check_subscription, coordinator_of_heartbeat, describe};
use crate::handler::{Call, Handler, Reply};
use crate::own_requests::OwnRequests;
use crate::shares::changes;
use crate::{authorized, resolve};
use chronik_core::group::group_members::members::LEAVE;
use chronik_core::group::share::heartbeat::Heartbeat;
use chronik_core::group::share::states::StateChanges;
use chronik_core::group::share::{ShareGroup, assignor};
use chronik_core::metadata::Image;
use chronik_core::metadata::group_config::GroupType;
use chronik_core::security::Resource;
use chronik_proto_kafka::Str;
use chronik_proto_kafka::api::share_group_describe::*;
use chronik_proto_kafka::api::share_group_heartbeat::ShareGroupHeartbeatResponse as Response;
use std::collections::BTreeMap;

pub use chronik_proto_kafka::api::share_group_describe::ShareGroupDescribeRequest;
pub use chronik_proto_kafka::api::share_group_heartbeat::ShareGroupHeartbeatRequest;

impl Handler for ShareGroupHeartbeatRequest {
    fn handle(self, call: Call) -> Reply<Response> {
        let (image, joins) = (call.broker.metadata.image(), self.member_epoch == 0);
        let shard =
            match coordinator_of_heartbeat(&call, GroupType::Share, &self.group_id, joins, || check(&self, &call)) {
                Ok(shard) => shard,
                Err(refusal) => return Reply::Now(refused(refusal)),
            };
        let (client_id, client_host) = call.context.client();
        let beat = Heartbeat {
            group: self.group_id.to_string(),
            member_id: self.member_id.to_string(),
            epoch: self.member_epoch,
            rack_id: self.rack_id.map(|rack| rack.to_string()),
            client_id,
            client_host,
            topics: self.subscribed_topic_names.map(|names| names.iter().map(Str::to_string).collect()),
        };
        let mut due = StateChanges::default();
        let answer = shard.request(|coordinator, now, key| due = coordinator.share_heartbeat(now, &image, beat, key));
        Reply::later(async move {
            let response = answered(&call.broker.config, answer).await;
            if response.is_ok() && !due.is_empty() {
                let (own, group) = (OwnRequests::of(&call), self.group_id);
                // A later heartbeat repeats what fails.
                call.broker
                    .runtime
                    .spawn(async move { drop(changes::carry_out(&own, &group, due, &BTreeMap::new()).await) });
            }
            response.unwrap_or_else(refused)
        })
    }
}

/// Refuses what is invalid by itself.
fn check(request: &ShareGroupHeartbeatRequest, call: &Call) -> Result<(), Refusal> {
    if [&request.member_id].into_iter().chain(&request.rack_id).any(|text| text.trim().is_empty()) {
        return Err(Refusal::invalid("MemberId and RackId can't be empty."));
    }
    if request.member_epoch == 0 && request.subscribed_topic_names.as_ref().is_none_or(Vec::is_empty) {
        return Err(Refusal::invalid("A member must name topics when it joins."));
    }
    if request.member_epoch < LEAVE {
        return Err(Refusal::invalid("MemberEpoch is invalid."));
    }
    check_subscription(call, request.subscribed_topic_names.as_deref())
}

impl Handler for ShareGroupDescribeRequest {
    fn handle(self, call: Call) -> Reply<ShareGroupDescribeResponse> {
        let image = call.broker.metadata.image();
        let groups = resolve::without_duplicates(self.group_ids, Str::clone).into_iter().map(|group_id| {
            let found = describe(&call, GroupType::Share, &group_id, |_, group| {
                let described = DescribedGroup {
                    group_state: Str::from_static(group.state_name()),
                    ..described(&group.share, &image)
                };
                (described, group.share.topics().into_iter().cloned().collect())
            });
            let (error_code, error_message) = Refusal::fields(&found);
            let wants_operations = self.include_authorized_operations && found.is_ok();
            let authorized_operations = authorized::operations(&call, Resource::Group(&group_id), wants_operations);
            DescribedGroup { error_code, error_message, group_id, authorized_operations, ..found.unwrap_or_default() }
        });
        Reply::Now(ShareGroupDescribeResponse { groups: groups.collect(), ..Default::default() })
    }
}

fn described(group: &ShareGroup, image: &Image) -> DescribedGroup {
    let members = group.members().iter().map(|(id, member)| Member {
        member_id: id.as_str().into(),
        rack_id: member.rack_id.as_deref().map(Into::into),
        member_epoch: group.current(id).epoch,
        client_id: member.client_id.as_str().into(),
        client_host: member.client_host.as_str().into(),
        subscribed_topic_names: member.topics.iter().map(|topic| topic.as_str().into()).collect(),
        assignment: consumer_group_describe::assignment(image, group.current(id).held()),
    });
    DescribedGroup {
        group_epoch: group.epoch().epoch,
        assignment_epoch: group.target_epoch().epoch,
        assignor_name: Str::from_static(assignor::NAME),
        members: members.collect(),
        ..Default::default()
    }
}
