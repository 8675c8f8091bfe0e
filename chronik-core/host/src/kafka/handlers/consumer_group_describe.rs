//! ConsumerGroupDescribe (69): the state and members of consumer groups of the new protocol (KIP-848). Classic groups are reported as
//! missing; clients then ask for them with DescribeGroups.

use crate::kafka::authorized;
use crate::kafka::coordination::coordinator;
use crate::kafka::handler::{Call, Handler, Reply};
use crate::kafka::resolve;
use chronik_core::group::consumer::heartbeat::without_epochs;
use chronik_core::group::consumer::records::Partitions;
use chronik_core::group::consumer::state::ConsumerGroup;
use chronik_core::metadata::Image;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::api::consumer_group_describe::*;
use chronik_proto_kafka::{ErrorCode, Str};

pub use chronik_proto_kafka::api::consumer_group_describe::ConsumerGroupDescribeRequest;

impl Handler for ConsumerGroupDescribeRequest {
    fn handle(self, call: Call) -> Reply<ConsumerGroupDescribeResponse> {
        let wants_operations = self.include_authorized_operations;
        let groups = resolve::without_duplicates(self.group_ids, |id: &Str| id.clone()).into_iter().map(|id| {
            let described = describe(&call, id.clone());
            let is_found = described.error_code == ErrorCode::NONE.0;
            let operations = authorized::operations(&call, Resource::Group(&id), wants_operations && is_found);
            DescribedGroup { authorized_operations: operations, ..described }
        });
        Reply::Now(ConsumerGroupDescribeResponse { groups: groups.collect(), ..Default::default() })
    }
}

fn describe(call: &Call, group_id: Str) -> DescribedGroup {
    let image = call.broker.metadata.image();
    let refused = |code: ErrorCode, error_message: Option<Str>, group_id| DescribedGroup {
        error_code: code.0,
        error_message,
        group_id,
        ..Default::default()
    };
    if image.group_version() == 0 {
        return refused(ErrorCode::UNSUPPORTED_VERSION, None, group_id);
    }
    let found = match coordinator(call, &group_id, Operation::Describe) {
        Ok(shard) => shard.read(|groups| {
            let group = groups.group(&group_id).filter(|group| group.has_consumers())?;
            let assignor = groups.assignor(&group.consumers).name();
            Some((described(&group.consumers, &image), assignor))
        }),
        Err(ErrorCode::COORDINATOR_NOT_AVAILABLE) if !call.broker.groups.topic_exists() => None,
        Err(code) => return refused(code, None, group_id),
    };
    let Some((group, assignor)) = found else {
        let message = format!("Group {group_id} is not a consumer group.");
        return refused(ErrorCode::GROUP_ID_NOT_FOUND, Some(message.into()), group_id);
    };
    // As in Kafka, a group that consumes a topic that the client may not see is not described.
    let topics = group.members.iter().flat_map(|member| &member.subscribed_topic_names);
    if topics.into_iter().any(|topic| !call.shows(Operation::Describe, Resource::Topic(topic))) {
        let message = "The group has described topic(s) that the client is not authorized to describe.";
        return refused(ErrorCode::TOPIC_AUTHORIZATION_FAILED, Some(message.into()), group_id);
    }
    DescribedGroup { group_id, assignor_name: Str::from_static(assignor), ..group }
}

fn described(group: &ConsumerGroup, image: &Image) -> DescribedGroup {
    let assignment = |partitions: Partitions| Assignment {
        topic_partitions: partitions
            .into_iter()
            .filter_map(|(id, partitions)| {
                let topic_name = image.topic_by_id(id)?.name.as_ref().into();
                Some(TopicPartitions {
                    topic_id: resolve::uuid(id),
                    topic_name,
                    partitions: partitions.into_iter().collect(),
                })
            })
            .collect(),
    };
    let members = group.members().iter().map(|(id, member)| {
        let current = group.current(id);
        // The member has these partitions until it has revoked them.
        let mut has = without_epochs(&current.assigned);
        for (topic, partitions) in without_epochs(&current.revoking) {
            has.entry(topic).or_default().extend(partitions);
        }
        let target = group.targets().get(id).map(|target| target.partitions.clone()).unwrap_or_default();
        let text = |text: &Option<String>| text.as_deref().map(Into::into);
        Member {
            member_id: id.as_str().into(),
            instance_id: text(&member.instance_id),
            rack_id: text(&member.rack_id),
            member_epoch: current.epoch,
            client_id: member.client_id.as_str().into(),
            client_host: member.client_host.as_str().into(),
            subscribed_topic_names: member.topics.iter().map(|topic| topic.as_str().into()).collect(),
            subscribed_topic_regex: Some(text(&member.regex).unwrap_or_default()),
            assignment: assignment(has),
            target_assignment: assignment(target),
            member_type: i8::from(member.classic.is_none()),
        }
    });
    DescribedGroup {
        group_state: Str::from_static(group.state_name()),
        group_epoch: group.epoch().epoch,
        assignment_epoch: group.target_epoch().epoch,
        members: members.collect(),
        ..Default::default()
    }
}
