//! Unloads the share partitions with waiting records whose stored state an operator has set or deleted.
//!
//! Deliveries do not depend on this: a share partition notices the change by itself, within a minute or before its next delivery.
//! But until then, `group describe`, the status and the metrics would show its former waits.

use super::states;
use crate::own_requests::OwnRequests;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::names::SHARE_GROUP_STATE;
use chronik_core::share::state::NOT_STARTED;
use chronik_wire::operations::DescribeWaits;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;

/// Nodes answer from memory. One that hangs must not delay a command for long.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);

/// Compares the partitions of a group on this node.
pub(crate) async fn unload(own: &OwnRequests, group: &str) {
    let broker = &own.broker;
    let loaded = broker.coordinators.shares.with_waits(group);
    // A question must not create the topic of the states.
    if loaded.is_empty() || broker.metadata.image().topic(SHARE_GROUP_STATE).is_none() {
        return;
    }
    let logs = loaded.iter().map(|(led, _)| led.key.log).collect();
    let Ok(summaries) = broker.runtime.timeout(ANSWER_WITHIN, states::summaries(own, group, logs)).await else {
        return;
    };
    for (led, state_epoch) in loaded {
        if let Some(Ok(stored)) = summaries.get(&led.key.log)
            && (stored.state_epoch > state_epoch || stored.start_offset == NOT_STARTED)
        {
            broker.coordinators.shares.unload_if(&led, |_| true);
        }
    }
}

/// Lets the leaders of these partitions compare theirs. They do so before they describe the waits of a group.
pub(super) async fn unload_at_leaders(own: &OwnRequests, group: &str, logs: Vec<LogId>) {
    let image = own.broker.metadata.image();
    let leaders: BTreeSet<NodeId> =
        logs.iter().filter_map(|log| image.partition(log.topic, log.partition)?.leader).collect();
    let others = Vec::from_iter(leaders.into_iter().filter(|it| *it != own.broker.node));
    let peers = own.broker.peers();
    let request = DescribeWaits { group: group.to_owned() };
    let asked = Vec::from_iter(others.into_iter().map(|node| peers.operate(node, &request, 2 * ANSWER_WITHIN)));
    join_all(asked).await;
    unload(own, group).await;
}
