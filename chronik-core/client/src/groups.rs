//! Descriptions of groups of all types.

use super::{Client, ClientError, Role, To, check};
use crate::member::assigned;
use chronik_proto_kafka::api::consumer_group_describe::{self as described, ConsumerGroupDescribeRequest};
use chronik_proto_kafka::api::describe_groups::{DescribeGroupsRequest, DescribedGroupMember};
use chronik_proto_kafka::api::share_group_describe::{self as share, ShareGroupDescribeRequest};
use chronik_proto_kafka::api::streams_group_describe::{self as streams, StreamsGroupDescribeRequest};
use chronik_proto_kafka::api::streams_group_heartbeat::TaskIds;
use chronik_proto_kafka::{ErrorCode, Str};

/// A group with its members.
pub struct Group {
    pub name: String,
    pub state: String,
    /// "classic", "consumer", "share" or "streams".
    pub kind: &'static str,
    pub protocol_type: String,
    /// How partitions are assigned.
    pub assignor: String,
    pub members: Vec<GroupMember>,
}

pub struct GroupMember {
    pub id: String,
    pub instance: Option<String>,
    pub client: String,
    pub host: String,
    /// Topic and partition. None if the group does not consist of consumers.
    pub partitions: Vec<(String, i32)>,
    /// Only in a streams group. The partitions are those that its active tasks read.
    pub tasks: Option<Tasks>,
}

/// The tasks of a member, by the names that Kafka Streams gives them: `SUBTOPOLOGY_PARTITION`.
#[derive(serde::Serialize)]
pub struct Tasks {
    pub process: String,
    pub active: Vec<String>,
    pub standby: Vec<String>,
}

/// Repeats an attempt at the group's coordinator after transient failures. `known` is looked up again then, or if it is [`To::Any`].
pub fn at_coordinator<T>(
    client: &mut Client,
    group: &str,
    known: &mut To,
    mut attempt: impl FnMut(&mut Client, To) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let mut is_known = *known != To::Any;
    client.retry_anywhere(|client| {
        if !std::mem::take(&mut is_known) {
            *known = client.find(Role::Group(group))?;
        }
        attempt(client, *known)
    })
}

/// Like [`describe`], at the group's coordinator.
pub fn find(client: &mut Client, name: &str) -> Result<Group, ClientError> {
    client.retry_with(Role::Group(name), |client, to| describe(client, to, name))
}

/// Describes a group. A missing group is an error, also in old versions, which report it as `Dead`.
pub fn describe(client: &mut Client, to: To, name: &str) -> Result<Group, ClientError> {
    for of_type in [of_consumers, of_shares, of_streams] {
        match of_type(client, to, name) {
            // The group has another type, or the broker does not know this one.
            Err(ClientError::NotServed { .. }) => {}
            Err(why) if matches!(why.code(), Some(ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::UNSUPPORTED_VERSION)) => {}
            described => return described,
        }
    }
    let request = DescribeGroupsRequest { groups: vec![name.into()], include_authorized_operations: false };
    let group = client.ask(to, &request)?.groups.into_iter().next().unwrap_or_default();
    let unknown = group.error_code == 0 && group.group_state == "Dead";
    let code = if unknown { ErrorCode::GROUP_ID_NOT_FOUND.0 } else { group.error_code };
    check(code, group.error_message.as_ref(), || format!("group {name}"))?;
    let member = |member: &DescribedGroupMember| GroupMember {
        id: member.member_id.to_string(),
        instance: member.group_instance_id.as_ref().map(Str::to_string),
        client: member.client_id.to_string(),
        host: member.client_host.to_string(),
        partitions: assigned(&member.member_assignment),
        tasks: None,
    };
    let members = group.members.iter().map(member).collect();
    let described = Group::of_type("classic", name, &group.group_state, &group.protocol_data, members);
    Ok(Group { protocol_type: group.protocol_type.to_string(), ..described })
}

impl Group {
    /// Its protocol type is its type, as in all groups whose coordinator computes the assignment.
    fn of_type(kind: &'static str, name: &str, state: &str, assignor: &str, members: Vec<GroupMember>) -> Self {
        let (name, state, assignor) = (name.to_owned(), state.to_owned(), assignor.to_owned());
        Self { name, state, kind, protocol_type: kind.to_owned(), assignor, members }
    }
}

fn partitions(assignment: &described::Assignment) -> Vec<(String, i32)> {
    let topics = assignment.topic_partitions.iter();
    topics.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_name.to_string(), *index))).collect()
}

fn of_consumers(client: &mut Client, to: To, name: &str) -> Result<Group, ClientError> {
    let request = ConsumerGroupDescribeRequest { group_ids: vec![name.into()], include_authorized_operations: false };
    let group = client.ask(to, &request)?.groups.into_iter().next().unwrap_or_default();
    check(group.error_code, group.error_message.as_ref(), || format!("group {name}"))?;
    let member = |member: &described::Member| GroupMember {
        id: member.member_id.to_string(),
        instance: member.instance_id.as_ref().map(Str::to_string),
        client: member.client_id.to_string(),
        host: member.client_host.to_string(),
        partitions: partitions(&member.assignment),
        tasks: None,
    };
    let members = group.members.iter().map(member).collect();
    Ok(Group::of_type("consumer", name, &group.group_state, &group.assignor_name, members))
}

fn of_shares(client: &mut Client, to: To, name: &str) -> Result<Group, ClientError> {
    let request = ShareGroupDescribeRequest { group_ids: vec![name.into()], include_authorized_operations: false };
    let group = client.ask(to, &request)?.groups.into_iter().next().unwrap_or_default();
    check(group.error_code, group.error_message.as_ref(), || format!("group {name}"))?;
    let member = |member: &share::Member| GroupMember {
        id: member.member_id.to_string(),
        instance: None,
        client: member.client_id.to_string(),
        host: member.client_host.to_string(),
        partitions: partitions(&member.assignment),
        tasks: None,
    };
    let members = group.members.iter().map(member).collect();
    Ok(Group::of_type("share", name, &group.group_state, &group.assignor_name, members))
}

fn of_streams(client: &mut Client, to: To, name: &str) -> Result<Group, ClientError> {
    let request = StreamsGroupDescribeRequest { group_ids: vec![name.into()], ..Default::default() };
    let group = client.ask(to, &request)?.groups.into_iter().next().unwrap_or_default();
    check(group.error_code, group.error_message.as_ref(), || format!("group {name}"))?;
    let subtopologies = group.topology.and_then(|topology| topology.subtopologies).unwrap_or_default();
    let read_by = |tasks: &TaskIds| {
        let own = subtopologies.iter().filter(|it| it.subtopology_id == tasks.subtopology_id);
        let topics = own
            .flat_map(|it| it.source_topics.iter().chain(it.repartition_source_topics.iter().map(|topic| &topic.name)));
        topics.flat_map(|topic| tasks.partitions.iter().map(|index| (topic.to_string(), *index))).collect::<Vec<_>>()
    };
    let names = |all: &[TaskIds]| {
        all.iter().flat_map(|it| it.partitions.iter().map(|index| format!("{}_{index}", it.subtopology_id))).collect()
    };
    let member = |member: &streams::Member| GroupMember {
        id: member.member_id.to_string(),
        instance: member.instance_id.as_ref().map(Str::to_string),
        client: member.client_id.to_string(),
        host: member.client_host.to_string(),
        partitions: member.assignment.active_tasks.iter().flat_map(read_by).collect(),
        tasks: Some(Tasks {
            process: member.process_id.to_string(),
            active: names(&member.assignment.active_tasks),
            standby: names(&member.assignment.standby_tasks),
        }),
    };
    let members = group.members.iter().map(member).collect();
    Ok(Group::of_type("streams", name, &group.group_state, group.assignor_name.as_deref().unwrap_or_default(), members))
}
