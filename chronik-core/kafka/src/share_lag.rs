//! The lag of share groups, for metrics.
//!
//! The coordinator of a group reports it, since the leaders of partitions do not know groups without members. It needs
//! the stored states and the ends of the logs, which may be on other nodes.

use crate::own_requests::OwnRequests;
use chronik_core::metadata::group_config::GroupType;
use chronik_proto_kafka::api::share_group_offsets::{DescribeGroup, DescribeShareGroupOffsetsRequest};
use chronik_runtime::metrics::{GroupSample, PartitionLag, ShareLags};
use futures_util::{StreamExt, stream};
use std::time::Duration;

/// How long a scrape waits for all groups together. The default time-out of Prometheus is 10 s.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The groups that are asked for at the same time.
const AT_ONCE_MAX: usize = 16;
/// The groups that are asked for in one scrape. Each needs requests of its own.
const GROUPS_MAX: usize = 1_000;

/// The lag of the share groups among these groups of this broker.
pub async fn collect(own: &OwnRequests, groups: &[GroupSample]) -> ShareLags {
    let shares = groups.iter().filter(|group| group.kind == GroupType::Share.name());
    let names: Vec<String> = shares.map(|group| group.group.clone()).collect();
    let image = own.broker.metadata.image();
    let paused = names.iter().filter(|group| image.share_group_config(group).limits.waits.is_paused).cloned().collect();
    let mut lags = ShareLags { groups: Default::default(), incomplete: names.len(), paused };
    let asked = names.into_iter().take(GROUPS_MAX).map(|group| of_group(own, group));
    let mut answers = stream::iter(asked).buffer_unordered(AT_ONCE_MAX);
    let all = async {
        while let Some((group, partitions, is_complete)) = answers.next().await {
            lags.incomplete -= usize::from(is_complete);
            lags.groups.insert(group, partitions);
        }
    };
    // The groups without an answer stay incomplete.
    let _ = own.broker.runtime.timeout(TIMEOUT, all).await;
    lags
}

/// The group, its partitions with a known lag, and whether these are all that have a start offset.
async fn of_group(own: &OwnRequests, group: String) -> (String, Vec<PartitionLag>, bool) {
    let groups = vec![DescribeGroup { group_id: group.as_str().into(), topics: None }];
    let response = own.send(own.broker.node, DescribeShareGroupOffsetsRequest { groups }, TIMEOUT).await;
    let described = response.and_then(|mut response| response.groups.pop()).filter(|it| it.error_code == 0);
    let (mut partitions, mut is_complete) = (Vec::new(), described.is_some());
    for topic in described.into_iter().flat_map(|it| it.topics) {
        for it in topic.partitions {
            if it.error_code != 0 || (it.start_offset >= 0 && it.lag < 0) {
                is_complete = false;
            } else if it.start_offset >= 0 {
                let (topic, partition) = (topic.topic_name.to_string(), it.partition_index);
                partitions.push(PartitionLag { topic, partition, committed: it.start_offset, lag: it.lag });
            }
        }
    }
    (group, partitions, is_complete)
}
