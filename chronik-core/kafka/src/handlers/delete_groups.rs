//! DeleteGroups (42): deletes groups without members, and their offsets (KIP-229). A share group is deleted after the states
//! of its partitions.

use crate::coordination::{coordinator, if_any, loaded};
use crate::handler::{Call, Handler, Reply};
use crate::own_requests::OwnRequests;
use crate::resolve::without_duplicates;
use crate::shares::changes::carry_out;
use chronik_cluster::groups::stored;
use chronik_core::group::Reply as GroupReply;
use chronik_core::security::Operation;
use chronik_proto_kafka::api::delete_groups::*;
use chronik_proto_kafka::{ErrorCode, Str};
use chronik_replicas::error_codes::{KafkaError, code_of};
use std::collections::BTreeMap;
use tokio::sync::oneshot;

pub use chronik_proto_kafka::api::delete_groups::DeleteGroupsRequest;

impl Handler for DeleteGroupsRequest {
    fn handle(self, call: Call) -> Reply<DeleteGroupsResponse> {
        // All deletions are started before the first is awaited, so that they share a sync.
        let image = call.broker.metadata.image();
        let delete = |group_id: Str| {
            let shard = if_any(&call, coordinator(&call, &group_id, Operation::Delete));
            let answer = shard.and_then(|shard| shard.ok_or(ErrorCode::GROUP_ID_NOT_FOUND)).map(|shard| {
                shard.request(|groups, now, key| match groups.group(&group_id) {
                    Some(group) if group.share.has_states() => {
                        groups.delete_share_states(now, &image, &group_id, None, key)
                    }
                    _ => groups.delete_group(&group_id, key),
                })
            });
            (group_id, answer)
        };
        // A group that is named twice is deleted and reported once.
        let requested: Vec<_> = without_duplicates(self.groups_names, Str::clone).into_iter().map(delete).collect();
        Reply::later(async move {
            let mut results = Vec::with_capacity(requested.len());
            for (group_id, answer) in requested {
                let code = match answer {
                    Ok(answer) => finish(&call, &group_id, answer).await.unwrap_or_else(|code| code),
                    Err(code) => code,
                };
                // Like Kafka, without a message.
                results.push(DeletableGroupResult { group_id, error_code: code.0, error_message: None });
            }
            DeleteGroupsResponse { results, ..Default::default() }
        })
    }
}

async fn finish(call: &Call, group: &str, answer: oneshot::Receiver<GroupReply>) -> Result<ErrorCode, ErrorCode> {
    match answer.await {
        Ok(GroupReply::Stored(outcome)) => Ok(code_of(&outcome)),
        Ok(GroupReply::ShareStates(decided)) => {
            let changes = decided.map_err(|why| why.code())?;
            carry_out(&OwnRequests::of(call), group, changes, &BTreeMap::new()).await?;
            // It is refused if a state is left. The client retries.
            let answer = loaded(call, group)?.request(|groups, _, key| groups.delete_group(group, key));
            Ok(stored(answer).await)
        }
        Ok(_) | Err(_) => Err(ErrorCode::COORDINATOR_NOT_AVAILABLE),
    }
}
