//! Carries out the changes of states that a group coordinator has decided.

use super::outdated;
use super::states::{self, Results, Start};
use crate::coordination::Refusal;
use crate::own_requests::OwnRequests;
use chronik_cluster::groups::stored;
use chronik_core::group::Reply;
use chronik_core::group::share::states::StateChanges;
use chronik_core::ids::LogId;
use chronik_core::share::coordinator::FIRST_STATE_EPOCH;
use chronik_core::share::state::NOT_STARTED;
use chronik_proto_kafka::ErrorCode;
use chronik_replicas::error_codes::KafkaError;
use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// Waits until the group coordinator has stored its decision.
pub async fn decided(answer: oneshot::Receiver<Reply>) -> Result<StateChanges, Refusal> {
    match answer.await {
        Ok(Reply::ShareStates(decided)) => decided.map_err(|why| Refusal(why.code(), Some(why.to_string().into()))),
        Ok(_) | Err(_) => Err(ErrorCode::COORDINATOR_NOT_AVAILABLE.into()),
    }
}

/// Asks the share coordinators, and reports to the group's coordinator what they have done. `starts` has the start offsets that
/// an operator has chosen.
pub async fn carry_out(
    own: &OwnRequests,
    group: &str,
    mut changes: StateChanges,
    starts: &BTreeMap<LogId, i64>,
) -> Result<Results<()>, ErrorCode> {
    let start = |log: LogId| match starts.get(&log) {
        Some(offset) => Start { state_epoch: changes.state_epoch, offset: *offset },
        None if changes.grown.contains(&log.topic) => Start { state_epoch: FIRST_STATE_EPOCH, offset: 0 },
        None => Start { state_epoch: changes.state_epoch, offset: NOT_STARTED },
    };
    let all = states::logs(&changes.initialize).into_iter().map(|log| (log, start(log))).collect();
    let mut results = states::initialize(own, group, &all).await;
    results.extend(states::delete(own, group, states::logs(&changes.delete)).await);
    let mut replaced = states::logs(&changes.delete);
    replaced.extend(starts.keys());
    if !replaced.is_empty() {
        outdated::unload_at_leaders(own, group, replaced).await;
    }
    for (log, _) in results.iter().filter(|(_, result)| result.is_err()) {
        changes.leave_out(*log, starts.contains_key(log));
    }
    let shard = own
        .broker
        .coordinators
        .groups
        .find(group)
        .ok()
        .filter(|shard| shard.is_loaded())
        .ok_or(ErrorCode::NOT_COORDINATOR)?;
    let answer = shard.request(|groups, _, key| groups.share_states_changed(group, &changes, key));
    drop(shard);
    match stored(answer).await {
        ErrorCode::NONE => Ok(results),
        code => Err(code),
    }
}
