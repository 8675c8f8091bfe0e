//! Whether this node still leads a partition. [`chronik_core::outlier::confirmation`] has the rule.

use crate::quorum::controller_client::ControllerClient;
use chronik_core::ids::NodeId;
use chronik_core::outlier::confirmation::Followers;
use chronik_replicas::metadata::MetadataLog;
use chronik_replicas::partitions::Partition;
use std::time::Duration;

/// What a node of a cluster needs to answer that.
pub struct Leadership<'a> {
    pub node: NodeId,
    pub metadata: &'a MetadataLog,
    pub controller_client: &'a ControllerClient,
    /// `cluster.session_timeout_ms`
    pub session: Duration,
}

impl Leadership<'_> {
    /// False if another broker may lead the partition by now.
    pub fn is_confirmed(&self, partition: &Partition) -> bool {
        let image = self.metadata.image();
        let Some(topic) = image.topic_by_id(partition.id().topic) else { return false };
        let Some(state) = topic.partition(partition.index()) else { return false };
        let is_electable = |node| state.elr.contains(node) || topic.config.unclean_leader_election_enable;
        let has_successor_out_of_sync = state.replicas.iter().any(|node| *node != self.node && is_electable(node));
        let followers = partition.with_leader(|leader| Followers::of(leader.replicas(), has_successor_out_of_sync));
        followers.is_some_and(|followers| self.controller_client.confirms_leader(followers, self.session))
    }
}
