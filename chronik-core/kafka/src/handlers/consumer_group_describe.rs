//! ConsumerGroupDescribe (69): the state and members of consumer groups of the new protocol (KIP-848). Classic groups are reported as
//! missing; clients then ask for them with DescribeGroups.

use crate::coordination::{Refusal, describe};
use crate::handler::{Call, Handler, Reply};
use crate::{authorized, resolve};
use chronik_core::group::consumer::state::ConsumerGroup;
use chronik_core::group::group_members::records::Partitions;
use chronik_core::metadata::Image;
use chronik_core::metadata::group_config::GroupType;
use chronik_core::security::Resource;
use chronik_proto_kafka::Str;
use chronik_proto_kafka::api::consumer_group_describe::*;

pub use chronik_proto_kafka::api::consumer_group_describe::ConsumerGroupDescribeRequest;

impl Handler for ConsumerGroupDescribeRequest {
    fn handle(self, call: Call) -> Reply<ConsumerGroupDescribeResponse> {
        let image = call.broker.metadata.image();
        let groups = resolve::without_duplicates(self.group_ids, Str::clone).into_iter().map(|group_id| {
            let found = describe(&call, GroupType::Consumer, &group_id, |groups, group| {
                let (group, assignor_name) =
                    (&group.consumers, Str::from_static(groups.assignor(&group.consumers).name()));
                let topics = group.members().values().flat_map(|member| member.topics.iter().cloned()).collect();
                (DescribedGroup { assignor_name, ..described(group, &image) }, topics)
            });
            let (error_code, error_message) = Refusal::fields(&found);
            let wants_operations = self.include_authorized_operations && found.is_ok();
            let authorized_operations = authorized::operations(&call, Resource::Group(&group_id), wants_operations);
            DescribedGroup { error_code, error_message, group_id, authorized_operations, ..found.unwrap_or_default() }
        });
        Reply::Now(ConsumerGroupDescribeResponse { groups: groups.collect(), ..Default::default() })
    }
}

/// The partitions with the names of their topics.
pub(super) fn assignment(image: &Image, partitions: Partitions) -> Assignment {
    let topics = partitions.into_iter().filter_map(|(id, partitions)| {
        let topic_name = image.topic_by_id(id)?.name.as_ref().into();
        Some(TopicPartitions { topic_id: resolve::uuid(id), topic_name, partitions: partitions.into_iter().collect() })
    });
    Assignment { topic_partitions: topics.collect() }
}

fn described(group: &ConsumerGroup, image: &Image) -> DescribedGroup {
    let members = group.members().iter().map(|(id, member)| {
        let current = group.current(id);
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
            assignment: assignment(image, current.held()),
            target_assignment: assignment(image, target),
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
