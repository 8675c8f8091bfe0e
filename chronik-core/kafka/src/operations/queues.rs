//! The operations on share groups.

use super::Outcome;
use super::handlers::set_in;
use crate::handler::Call;
use crate::own_requests::OwnRequests;
use crate::shares::outdated;
use chronik_core::metadata::apply::RESOURCE_GROUP;
use chronik_core::metadata::controller::AlterResource;
use chronik_core::metadata::group_config::table::PAUSED;
use chronik_core::security::{Operation, Resource};
use chronik_core::share::waits::{Waiting, WaitingPartition};
use chronik_wire::operations::reports::{GroupWaits, PartitionWaits};
use chronik_wire::operations::{DescribeWaits, PauseGroup};

pub(super) async fn pause(call: Call, PauseGroup { group, pauses }: PauseGroup) -> Outcome<()> {
    let resource = AlterResource { kind: RESOURCE_GROUP as i8, name: group };
    set_in(call, resource, PAUSED.name, pauses.then(|| "true".to_owned())).await
}

pub(super) async fn describe(call: Call, DescribeWaits { group }: DescribeWaits) -> Outcome<GroupWaits> {
    outdated::unload(&OwnRequests::of(&call), &group).await;
    let waits = call.broker.metadata.image().share_group_config(&group).limits.waits;
    let all = call.broker.coordinators.shares.waiting(Some(group.as_str())).into_iter();
    let shown = all.filter(|it| call.shows(Operation::Describe, Resource::Topic(&it.topic)));
    let partitions = shown.map(|WaitingPartition { topic, partition, waiting, .. }| {
        let Waiting { retries, delayed, next_ms, last_ms, full, .. } = waiting;
        PartitionWaits { topic, partition, retries, delayed, next_ms, last_ms, at_limit: full > 0 }
    });
    let [backoff_ms, backoff_max_ms, delay_ms] =
        [waits.backoff, waits.backoff_max, waits.delay].map(|time| time.as_millis() as u64);
    Ok(GroupWaits { paused: waits.is_paused, backoff_ms, backoff_max_ms, delay_ms, partitions: partitions.collect() })
}
