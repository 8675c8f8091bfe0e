//! StreamsGroupDescribe (89): the topology, the members and the tasks of streams groups (KIP-1071).

use super::streams_group_heartbeat::{endpoint, task_ids};
use crate::coordination::{Refusal, describe};
use crate::handler::{Call, Handler, Reply};
use crate::{authorized, resolve};
use chronik_core::group::group_members::records::Partitions;
use chronik_core::group::streams::records::{self, InternalTopic, Role, Tasks};
use chronik_core::group::streams::{StreamsGroup, TaskOffsets, assignor};
use chronik_core::metadata::Image;
use chronik_core::metadata::group_config::GroupType;
use chronik_core::security::Resource;
use chronik_proto_kafka::Str;
use chronik_proto_kafka::api::streams_group_describe::*;
use chronik_proto_kafka::api::streams_group_heartbeat::{KeyValue, TaskOffset, TopicInfo};

pub use chronik_proto_kafka::api::streams_group_describe::StreamsGroupDescribeRequest;

/// No description of the topology is stored. Kafka needs a plug-in for that.
const NOT_STORED: i8 = 1;

impl Handler for StreamsGroupDescribeRequest {
    fn handle(self, call: Call) -> Reply<StreamsGroupDescribeResponse> {
        let image = call.broker.metadata.image();
        let groups = resolve::without_duplicates(self.group_ids, Str::clone).into_iter().map(|group_id| {
            let found = describe(&call, GroupType::Streams, &group_id, |_, group| {
                let described = DescribedGroup {
                    group_state: Str::from_static(group.state_name()),
                    topology_description_status: if self.include_topology_description { NOT_STORED } else { 0 },
                    ..described(&group.streams, &image)
                };
                (described, group.streams.topology().into_iter().flat_map(records::Topology::topics).cloned().collect())
            });
            let (error_code, error_message) = Refusal::fields(&found);
            let wants_operations = self.include_authorized_operations && found.is_ok();
            let authorized_operations = authorized::operations(&call, Resource::Group(&group_id), wants_operations);
            DescribedGroup { error_code, error_message, group_id, authorized_operations, ..found.unwrap_or_default() }
        });
        Reply::Now(StreamsGroupDescribeResponse { groups: groups.collect(), ..Default::default() })
    }
}

fn key_values(all: &[records::KeyValue]) -> Vec<KeyValue> {
    all.iter().map(|it| KeyValue { key: it.key.as_str().into(), value: it.value.as_str().into() }).collect()
}

fn topology(topology: &records::Topology, image: &Image) -> Topology {
    let layout = topology.layout(image);
    let names = |names: &[String]| names.iter().map(|name| name.as_str().into()).collect();
    let internal = |topics: &[InternalTopic]| {
        let info = |topic: &InternalTopic| TopicInfo {
            name: topic.name.as_str().into(),
            partitions: layout.partitions.get(&topic.name).copied().unwrap_or(topic.partitions),
            replication_factor: topic.replication_factor,
            topic_configs: key_values(&topic.configs),
        };
        topics.iter().map(info).collect()
    };
    let subtopologies = topology.subtopologies.iter().map(|one| Subtopology {
        subtopology_id: one.id.as_str().into(),
        source_topics: names(&one.sources),
        repartition_sink_topics: names(&one.repartition_sinks),
        state_changelog_topics: internal(&one.changelogs),
        repartition_source_topics: internal(&one.repartition_sources),
    });
    Topology { epoch: topology.epoch, subtopologies: Some(subtopologies.collect()) }
}

fn assignment(tasks: &Partitions<Tasks>) -> Assignment {
    let (active_tasks, standby_tasks) = (task_ids(tasks, Role::Active), task_ids(tasks, Role::Standby));
    Assignment { active_tasks, standby_tasks, warmup_tasks: Vec::new() }
}

fn offsets(offsets: TaskOffsets) -> Vec<TaskOffset> {
    let offset =
        |((id, partition), offset): ((String, i32), i64)| TaskOffset { subtopology_id: id.into(), partition, offset };
    offsets.into_iter().map(offset).collect()
}

fn described(group: &StreamsGroup, image: &Image) -> DescribedGroup {
    let members = group.members().iter().map(|(id, member)| {
        let [task_offsets, task_end_offsets] = group.volatile.offsets.get(id).cloned().unwrap_or_default().map(offsets);
        Member {
            member_id: id.as_str().into(),
            member_epoch: group.current(id).epoch,
            instance_id: member.instance_id.as_deref().map(Into::into),
            rack_id: member.rack_id.as_deref().map(Into::into),
            client_id: member.client_id.as_str().into(),
            client_host: member.client_host.as_str().into(),
            topology_epoch: member.topology_epoch,
            process_id: member.process_id.as_str().into(),
            user_endpoint: member.endpoint.as_ref().map(endpoint),
            client_tags: key_values(&member.tags),
            task_offsets,
            task_end_offsets,
            assignment: assignment(&group.current(id).held()),
            target_assignment: group.targets().get(id).map(|target| assignment(&target.partitions)).unwrap_or_default(),
            is_classic: false,
        }
    });
    DescribedGroup {
        group_epoch: group.epoch().epoch,
        assignment_epoch: group.target_epoch().epoch,
        topology: group.topology().map(|it| topology(it, image)),
        members: members.collect(),
        assignor_name: Some(Str::from_static(assignor::NAME)),
        ..Default::default()
    }
}
