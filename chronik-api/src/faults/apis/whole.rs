//! The APIs whose requests fail as a whole.

use super::{Names, Part, Reading, Selection, Subject, Target};
use chronik_proto_kafka::api::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use chronik_proto_kafka::api::add_partitions_to_txn::*;
use chronik_proto_kafka::api::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use chronik_proto_kafka::api::end_txn::{EndTxnRequest, EndTxnResponse};
use chronik_proto_kafka::api::find_coordinator::{Coordinator, FindCoordinatorRequest, FindCoordinatorResponse};
use chronik_proto_kafka::api::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use chronik_proto_kafka::api::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use chronik_proto_kafka::api::join_group::{JoinGroupRequest, JoinGroupResponse};
use chronik_proto_kafka::api::leave_group::{LeaveGroupRequest, LeaveGroupResponse};
use chronik_proto_kafka::api::offset_fetch::*;
use chronik_proto_kafka::api::share_group_heartbeat::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use chronik_proto_kafka::api::streams_group_heartbeat::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use chronik_proto_kafka::api::sync_group::{SyncGroupRequest, SyncGroupResponse};

const GROUPS: Names = Names { groups: true, ..Names::NOTHING };

/// Implements [`Target`] for requests whose response has one error code. `group` and `member` are fields of the request.
macro_rules! one_error {
    ($($request:ty => $response:ident $(, group: $group:ident $(, member: $member:ident)?)?;)*) => {$(
        impl Target for $request {
            const NAMES: Names = Names {
                $(groups: !stringify!($group).is_empty(), $(member: !stringify!($member).is_empty(),)?)?
                ..Names::NOTHING
            };

            $(fn describe(&self, _: Reading<'_>, subject: &mut Subject) {
                subject.groups.push(self.$group.to_string());
                $(subject.member = Some(self.$member.to_string());)?
            })?

            fn refuse(&mut self, _: Reading<'_>, _: &Selection, error_code: i16) -> ($response, bool) {
                ($response { error_code, ..Default::default() }, false)
            }
        }
    )*};
}

one_error! {
    SyncGroupRequest => SyncGroupResponse, group: group_id, member: member_id;
    HeartbeatRequest => HeartbeatResponse, group: group_id, member: member_id;
    LeaveGroupRequest => LeaveGroupResponse, group: group_id;
    ConsumerGroupHeartbeatRequest => ConsumerGroupHeartbeatResponse, group: group_id, member: member_id;
    ShareGroupHeartbeatRequest => ShareGroupHeartbeatResponse, group: group_id, member: member_id;
    StreamsGroupHeartbeatRequest => StreamsGroupHeartbeatResponse, group: group_id, member: member_id;
    AddOffsetsToTxnRequest => AddOffsetsToTxnResponse, group: group_id;
    InitProducerIdRequest => InitProducerIdResponse;
    EndTxnRequest => EndTxnResponse;
}

impl Target for JoinGroupRequest {
    const NAMES: Names = GROUPS;

    fn describe(&self, _: Reading<'_>, subject: &mut Subject) {
        subject.groups.push(self.group_id.to_string());
    }

    /// Clients take their member id from the response.
    fn refuse(&mut self, _: Reading<'_>, _: &Selection, error_code: i16) -> (JoinGroupResponse, bool) {
        (JoinGroupResponse { error_code, member_id: self.member_id.clone(), ..Default::default() }, false)
    }
}

impl Target for OffsetFetchRequest {
    const NAMES: Names = GROUPS;

    fn describe(&self, _: Reading<'_>, subject: &mut Subject) {
        let older = self.groups.is_empty().then_some(&self.group_id);
        subject.groups.extend(self.groups.iter().map(|group| &group.group_id).chain(older).map(ToString::to_string));
    }

    /// Version 1 has errors only for partitions, and versions from 8 on only for groups.
    fn refuse(&mut self, reading: Reading<'_>, _: &Selection, error_code: i16) -> (OffsetFetchResponse, bool) {
        let partition = |partition_index: &i32| OffsetFetchResponsePartition {
            partition_index: *partition_index,
            committed_offset: -1,
            error_code,
            ..Default::default()
        };
        let topic = |topic: &OffsetFetchRequestTopic| OffsetFetchResponseTopic {
            name: topic.name.clone(),
            partitions: topic.partition_indexes.iter().map(partition).collect(),
        };
        let group = |group: OffsetFetchRequestGroup| OffsetFetchResponseGroup {
            group_id: group.group_id,
            topics: Vec::new(),
            error_code,
        };
        let topics = self.topics.iter().flatten().filter(|_| reading.header.api_version < 2).map(topic).collect();
        let groups = self.groups.drain(..).map(group).collect();
        (OffsetFetchResponse { topics, error_code, groups, ..Default::default() }, false)
    }
}

impl Target for FindCoordinatorRequest {
    const NAMES: Names = GROUPS;

    fn describe(&self, _: Reading<'_>, subject: &mut Subject) {
        const GROUP: i8 = 0;
        let keys = self.coordinator_keys.iter().chain(self.coordinator_keys.is_empty().then_some(&self.key));
        subject.groups.extend(keys.filter(|_| self.key_type == GROUP).map(ToString::to_string));
    }

    fn refuse(&mut self, _: Reading<'_>, _: &Selection, error_code: i16) -> (FindCoordinatorResponse, bool) {
        let none = |key| Coordinator { key, node_id: -1, port: -1, error_code, ..Default::default() };
        let coordinators = self.coordinator_keys.drain(..).map(none).collect();
        (FindCoordinatorResponse { error_code, node_id: -1, port: -1, coordinators, ..Default::default() }, false)
    }
}

/// Clients use the versions up to 3, with one transaction. It gets all partitions or none.
impl Target for AddPartitionsToTxnRequest {
    const NAMES: Names = Names { topics: true, partitions: true, ..Names::NOTHING };

    fn describe(&self, _: Reading<'_>, subject: &mut Subject) {
        for AddPartitionsToTxnTopic { name, partitions } in &self.topics {
            let part = |partition: &i32| Part { topic: name.to_string(), partition: Some(*partition), records: 0 };
            subject.parts.extend(partitions.iter().map(part));
        }
    }

    fn refuse(&mut self, _: Reading<'_>, _: &Selection, error_code: i16) -> (AddPartitionsToTxnResponse, bool) {
        let partition =
            |partition_index| AddPartitionsToTxnPartitionResult { partition_index, partition_error_code: error_code };
        let topic = |AddPartitionsToTxnTopic { name, partitions }| AddPartitionsToTxnTopicResult {
            name,
            results_by_partition: partitions.into_iter().map(partition).collect(),
        };
        let results_by_topic = self.topics.drain(..).map(topic).collect();
        (AddPartitionsToTxnResponse { error_code, results_by_topic, ..Default::default() }, false)
    }
}
