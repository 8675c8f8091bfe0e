//! DescribeGroups (15): the state and members of classic groups. A missing group is reported as `Dead`, and from
//! version 6 as an error (KIP-1043).

use crate::coordination::{coordinator, if_any};
use crate::handler::{Call, Handler, Reply};
use crate::{authorized, resolve};
use chronik_core::group::state::{Group, State};
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::api::describe_groups::*;
use chronik_proto_kafka::{ErrorCode, Str};

pub use chronik_proto_kafka::api::describe_groups::DescribeGroupsRequest;

const UNKNOWN_IS_AN_ERROR_SINCE: i16 = 6;

impl Handler for DescribeGroupsRequest {
    fn handle(self, call: Call) -> Reply<DescribeGroupsResponse> {
        let requested = self.include_authorized_operations;
        let groups = resolve::without_duplicates(self.groups, |id: &Str| id.clone()).into_iter().map(|id| {
            let described = describe(&call, id.clone());
            let operations =
                authorized::operations(&call, Resource::Group(&id), requested && described.error_code == 0);
            DescribedGroup { authorized_operations: operations, ..described }
        });
        Reply::Now(DescribeGroupsResponse { groups: groups.collect(), ..Default::default() })
    }
}

fn describe(call: &Call, group_id: Str) -> DescribedGroup {
    let found = match if_any(call, coordinator(call, &group_id, Operation::Describe)) {
        Ok(Some(shard)) => {
            shard.read(|groups| groups.group(&group_id).filter(|group| group.group_type().is_none()).map(described))
        }
        Ok(None) => None,
        Err(code) => return DescribedGroup { error_code: code.0, group_id, ..Default::default() },
    };
    match found {
        Some(group) => DescribedGroup { group_id, ..group },
        None if call.version() >= UNKNOWN_IS_AN_ERROR_SINCE => DescribedGroup {
            error_code: ErrorCode::GROUP_ID_NOT_FOUND.0,
            error_message: Some(format!("Group {group_id} not found.").into()),
            group_state: Str::from_static("Dead"),
            group_id,
            ..Default::default()
        },
        None => DescribedGroup { group_state: Str::from_static("Dead"), group_id, ..Default::default() },
    }
}

fn described<K>(group: &Group<K>) -> DescribedGroup {
    // Without a completed rebalance the members have no common protocol, so there is no metadata to report.
    let protocol = match group.state {
        State::Stable => group.protocol.clone().unwrap_or_default(),
        State::Empty | State::PreparingRebalance | State::CompletingRebalance => String::new(),
    };
    let members = group.members.iter().map(|(id, member)| DescribedGroupMember {
        member_id: id.into(),
        group_instance_id: member.instance_id.as_deref().map(Into::into),
        client_id: member.client_id.as_str().into(),
        client_host: member.client_host.as_str().into(),
        member_metadata: member.metadata(&protocol),
        member_assignment: member.assignment.clone(),
    });
    DescribedGroup {
        group_state: Str::from_static(group.state.name()),
        protocol_type: group.protocol_type.as_deref().unwrap_or_default().into(),
        members: members.collect(),
        protocol_data: protocol.into(),
        ..Default::default()
    }
}
