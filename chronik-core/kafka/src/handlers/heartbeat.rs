//! Heartbeat (12): keeps a member's session alive, and reports whether a rebalance has begun.

use crate::coordination::coordinator_of_members;
use crate::handler::{Call, Handler, Reply};
use chronik_core::security::Operation;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::heartbeat::*;
use chronik_replicas::error_codes::code_of;

pub use chronik_proto_kafka::api::heartbeat::HeartbeatRequest;

impl Handler for HeartbeatRequest {
    fn handle(self, call: Call) -> Reply<HeartbeatResponse> {
        let code = match coordinator_of_members(&call, &self.group_id, Operation::Read) {
            Ok(shard) => code_of(&shard.with(|coordinator, now| {
                let instance = self.group_instance_id.as_deref();
                coordinator.heartbeat(now, &self.group_id, &self.member_id, instance, self.generation_id)
            })),
            // The member is not loaded yet. An error would only make the client look up the coordinator again.
            Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS) => ErrorCode::NONE,
            Err(code) => code,
        };
        Reply::Now(HeartbeatResponse { error_code: code.0, ..Default::default() })
    }
}
