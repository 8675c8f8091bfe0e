//! Functions that the handlers of group APIs share: finding the coordinator and converting its errors.

use super::handler::Call;
use crate::groups::GroupShard;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::ErrorCode;
use std::sync::Arc;

/// Whether the client may carry out an operation on a group.
pub fn authorize(call: &Call, group: &str, operation: Operation) -> Result<(), ErrorCode> {
    if call.allows(operation, Resource::Group(group)) { Ok(()) } else { Err(ErrorCode::GROUP_AUTHORIZATION_FAILED) }
}

/// The group's coordinator, if the client is authorized and the groups are loaded.
pub fn coordinator(call: &Call, group: &str, operation: Operation) -> Result<Arc<GroupShard>, ErrorCode> {
    authorize(call, group, operation)?;
    loaded(call, group)
}

/// The group's coordinator, for callers that have checked the client's rights.
pub fn loaded(call: &Call, group: &str) -> Result<Arc<GroupShard>, ErrorCode> {
    let shard = call.broker.groups.find(group)?;
    if shard.is_loaded() { Ok(shard) } else { Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS) }
}

/// Like [`coordinator`], for operations on members. A group with an empty name can have offsets (KIP-289 keeps those of
/// old consumers readable), and can be described and deleted, but it cannot have members.
pub fn coordinator_of_members(call: &Call, group: &str, operation: Operation) -> Result<Arc<GroupShard>, ErrorCode> {
    authorize(call, group, operation)?;
    if group.is_empty() {
        return Err(ErrorCode::INVALID_GROUP_ID);
    }
    let (shard, image) = (loaded(call, group)?, call.broker.metadata.image());
    // In a group of the new protocol, the coordinator assigns the partitions of classic members, too.
    shard.with(|coordinator, _| coordinator.set_image(&image));
    Ok(shard)
}

/// Refuses a request that would create the group, if this broker coordinates as many groups as it may. Requests at the same time
/// can exceed the limit by their number. The client retries, since groups expire.
pub fn with_room(
    call: &Call,
    shard: Arc<GroupShard>,
    group: &str,
    may_create: bool,
) -> Result<Arc<GroupShard>, ErrorCode> {
    if !may_create {
        return Ok(shard);
    }
    let groups_max = call.broker.config.groups.max_groups as usize;
    let count = |shard: &Arc<GroupShard>| shard.read(|coordinator| coordinator.groups().len());
    let exists = shard.read(|coordinator| coordinator.group(group).is_some());
    if exists || call.broker.groups.shards().iter().map(count).sum::<usize>() < groups_max {
        return Ok(shard);
    }
    tracing::warn!(
        "a new group must wait: this broker coordinates as many groups as groups.max_groups allows ({groups_max}). Raise it, or \
         delete groups"
    );
    Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)
}
