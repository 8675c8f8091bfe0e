//! StreamsGroupDescribe (key 89). The topology and the members of streams groups (KIP-1071).
//!
//! | version | what changed |
//! |--:|---|
//! | 1 | a description of the topology, if a plug-in has stored one (KIP-1331); the assignor |

use super::streams_group_heartbeat::{Endpoint, KeyValue, TaskIds, TaskOffset, TopicInfo};
use crate::wire::Str;

message! {
    pub struct StreamsGroupDescribeRequest flexible 0;
    group_ids: Vec<Str> [since(0)];
    include_authorized_operations: bool [since(0)];
    include_topology_description: bool [since(1)];
}

message! {
    pub struct StreamsGroupDescribeResponse flexible 0;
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
    topology: Option<Topology> [since(0).null(0)];
    members: Vec<Member> [since(0)];
    authorized_operations: i32 [since(0)] = i32::MIN;
    topology_description: Option<TopologyDescription> [since(1).null(1)];
    /// 0: not requested, 1: not stored, 2: error, 3: available.
    topology_description_status: i8 [since(1)];
    assignor_name: Option<Str> [since(1).null(1)];
}

message! {
    pub struct Topology flexible 0;
    epoch: i32 [since(0)];
    subtopologies: Option<Vec<Subtopology>> [since(0).null(0)];
}

message! {
    pub struct Subtopology flexible 0;
    subtopology_id: Str [since(0)];
    source_topics: Vec<Str> [since(0)];
    repartition_sink_topics: Vec<Str> [since(0)];
    state_changelog_topics: Vec<TopicInfo> [since(0)];
    repartition_source_topics: Vec<TopicInfo> [since(0)];
}

message! {
    pub struct Member flexible 0;
    member_id: Str [since(0)];
    member_epoch: i32 [since(0)];
    instance_id: Option<Str> [since(0).null(0)];
    rack_id: Option<Str> [since(0).null(0)];
    client_id: Str [since(0)];
    client_host: Str [since(0)];
    topology_epoch: i32 [since(0)];
    process_id: Str [since(0)];
    user_endpoint: Option<Endpoint> [since(0).null(0)];
    client_tags: Vec<KeyValue> [since(0)];
    task_offsets: Vec<TaskOffset> [since(0)];
    task_end_offsets: Vec<TaskOffset> [since(0)];
    assignment: Assignment [since(0)];
    target_assignment: Assignment [since(0)];
    is_classic: bool [since(0)];
}

message! {
    pub struct Assignment flexible 0;
    active_tasks: Vec<TaskIds> [since(0)];
    standby_tasks: Vec<TaskIds> [since(0)];
    warmup_tasks: Vec<TaskIds> [since(0)];
}

message! {
    pub struct TopologyDescription flexible 0;
    subtopologies: Vec<DescribedSubtopology> [since(0)];
    global_stores: Vec<GlobalStore> [since(0)];
}

message! {
    pub struct DescribedSubtopology flexible 0;
    subtopology_id: Str [since(0)];
    nodes: Vec<Node> [since(0)];
}

message! {
    pub struct GlobalStore flexible 0;
    source: Node [since(0)];
    processor: Node [since(0)];
}

message! {
    pub struct Node flexible 0;
    name: Str [since(0)];
    node_type: i8 [since(0)];
    source_topics: Vec<Str> [since(0)];
    sink_topic: Option<Str> [since(0).null(0)];
    stores: Vec<Str> [since(0)];
    successors: Vec<Str> [since(0)];
}

api!(StreamsGroupDescribeRequest => StreamsGroupDescribeResponse, key 89, versions 0..=1);
