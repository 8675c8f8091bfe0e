//! JoinGroup (11): joins a classic group or its next generation. The response is sent when the rebalance is complete.

use crate::coordination::{coordinator_of_members, with_room};
use crate::handler::{Call, Handler, Reply};
use crate::limits::with_warning;
use chronik_core::group::Reply as GroupReply;
use chronik_core::group::joining::Join;
use chronik_core::group::members::Protocol;
use chronik_core::security::Operation;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::join_group::*;
use chronik_replicas::error_codes::KafkaError;

pub use chronik_proto_kafka::api::join_group::JoinGroupRequest;

/// The first versions with a separate rebalance timeout, with required member ids (KIP-394), and with `skip_assignment`
/// (KIP-814).
const REBALANCE_TIMEOUT_SINCE: i16 = 1;
const KNOWN_MEMBER_ID_SINCE: i16 = 4;
const SKIP_ASSIGNMENT_SINCE: i16 = 9;
/// The first version in which a missing protocol is null instead of empty.
const NULL_PROTOCOL_SINCE: i16 = 7;

impl Handler for JoinGroupRequest {
    fn handle(self, call: Call) -> Reply<JoinGroupResponse> {
        let version = call.version();
        let refused = move |code: ErrorCode, member_id| JoinGroupResponse {
            error_code: code.0,
            member_id,
            protocol_name: (version < NULL_PROTOCOL_SINCE).then(Default::default),
            ..Default::default()
        };
        let shard = match coordinator_of_members(&call, &self.group_id, Operation::Read)
            .and_then(|shard| with_room(&call, shard, &self.group_id, self.member_id.is_empty()))
        {
            Ok(shard) => shard,
            Err(code) => return Reply::Now(refused(code, self.member_id)),
        };
        let member_id = self.member_id.clone();
        let join = join_of(self, &call);
        let answer = shard.request(|coordinator, now, key| coordinator.join(now, join, key));
        let broker = call.broker.clone();
        Reply::later(async move {
            let joined = match answer.await {
                Ok(GroupReply::Joined(joined)) => joined,
                Ok(_) | Err(_) => return refused(ErrorCode::COORDINATOR_NOT_AVAILABLE, member_id),
            };
            let protocol_name = joined.protocol.map(Into::into);
            let protocol_name =
                if version < NULL_PROTOCOL_SINCE { Some(protocol_name.unwrap_or_default()) } else { protocol_name };
            let member = |member: chronik_core::group::coordinator::JoinedMember| JoinGroupResponseMember {
                member_id: member.member_id.into(),
                group_instance_id: member.instance_id.map(Into::into),
                metadata: member.metadata,
            };
            JoinGroupResponse {
                error_code: joined.error.map_or(ErrorCode::NONE, |error| with_warning(&broker.config, error.code())).0,
                generation_id: joined.generation,
                protocol_type: joined.protocol_type.map(Into::into),
                protocol_name,
                leader: joined.leader.into(),
                skip_assignment: joined.skip_assignment,
                member_id: joined.member_id.into(),
                members: joined.members.into_iter().map(member).collect(),
                ..Default::default()
            }
        })
    }
}

fn join_of(request: JoinGroupRequest, call: &Call) -> Join {
    let (client_id, client_host) = call.context.client();
    let instance_id = request.group_instance_id.map(|id| id.to_string());
    let version = call.version();
    let rebalance_timeout_ms =
        if version >= REBALANCE_TIMEOUT_SINCE { request.rebalance_timeout_ms } else { request.session_timeout_ms };
    let protocols = request.protocols.into_iter();
    Join {
        group: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        fresh: u128::from_be_bytes(call.broker.runtime.identity()),
        instance_id,
        client_id,
        client_host,
        protocol_type: request.protocol_type.to_string(),
        protocols: protocols
            // Copied, so that the group does not keep the whole request in memory.
            .map(|protocol| Protocol {
                name: protocol.name.to_string(),
                metadata: bytes::Bytes::copy_from_slice(&protocol.metadata),
            })
            .collect(),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms,
        requires_known_member_id: version >= KNOWN_MEMBER_ID_SINCE,
        supports_skip_assignment: version >= SKIP_ASSIGNMENT_SINCE,
    }
}
