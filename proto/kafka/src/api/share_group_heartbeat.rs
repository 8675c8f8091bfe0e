//! ShareGroupHeartbeat (key 76). Joins a share group, stays in it and leaves (KIP-932). Kafka has removed version 0.

use crate::wire::Str;

message! {
    pub struct ShareGroupHeartbeatRequest flexible 0;
    group_id: Str [since(0)];
    member_id: Str [since(0)];
    /// 0 joins, −1 leaves.
    member_epoch: i32 [since(0)];
    // Null means "unchanged since the last heartbeat".
    rack_id: Option<Str> [since(0).null(0)];
    subscribed_topic_names: Option<Vec<Str>> [since(0).null(0)];
}

pub type ShareGroupHeartbeatResponse = super::consumer_group_heartbeat::ConsumerGroupHeartbeatResponse;

api!(ShareGroupHeartbeatRequest => ShareGroupHeartbeatResponse, key 76, versions 1..=1);
