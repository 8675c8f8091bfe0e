//! ShareGroupDescribe (key 77). The members of share groups (KIP-932). Kafka has removed version 0.

use super::consumer_group_describe::Assignment;
use crate::wire::Str;

message! {
    pub struct ShareGroupDescribeRequest flexible 0;
    group_ids: Vec<Str> [since(0)];
    include_authorized_operations: bool [since(0)];
}

message! {
    pub struct ShareGroupDescribeResponse flexible 0;
    throttle_time_ms: i32 [since(0)];
    groups: Vec<DescribedGroup> [since(0)];
}

message! {
    pub struct DescribedGroup flexible 0;
    error_code: i16 [since(0)];
    error_message: Option<Str> [since(0).null(0)];
    group_id: Str [since(0)];
    group_state: Str [since(0)];
    group_epoch: i32 [since(0)];
    assignment_epoch: i32 [since(0)];
    assignor_name: Str [since(0)];
    members: Vec<Member> [since(0)];
    authorized_operations: i32 [since(0)] = i32::MIN;
}

message! {
    pub struct Member flexible 0;
    member_id: Str [since(0)];
    rack_id: Option<Str> [since(0).null(0)];
    member_epoch: i32 [since(0)];
    client_id: Str [since(0)];
    client_host: Str [since(0)];
    subscribed_topic_names: Vec<Str> [since(0)];
    assignment: Assignment [since(0)];
}

api!(ShareGroupDescribeRequest => ShareGroupDescribeResponse, key 77, versions 1..=1);
