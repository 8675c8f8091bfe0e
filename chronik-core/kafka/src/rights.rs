//! The rights that clients need, by API: the table that the documentation shows.
//!
//! [`crate::handler::Call::allows`] checks in debug builds that handlers ask for nothing else. `tests/authorization` runs each API
//! without its rights, with them, and with rules that deny them.

use chronik_core::security::Operation::{self, *};
use chronik_core::security::ResourceKind::{self, *};
use chronik_proto_kafka::Request;
use chronik_proto_kafka::api::{
    add_offsets_to_txn::AddOffsetsToTxnRequest, add_partitions_to_txn::AddPartitionsToTxnRequest,
    add_raft_voter::AddRaftVoterRequest, alter_client_quotas::AlterClientQuotasRequest,
    alter_configs::AlterConfigsRequest, alter_partition_reassignments::AlterPartitionReassignmentsRequest,
    alter_replica_log_dirs::AlterReplicaLogDirsRequest, alter_user_scram_credentials::AlterUserScramCredentialsRequest,
    api_versions::ApiVersionsRequest, chronik_operation::ChronikOperationRequest,
    consumer_group_describe::ConsumerGroupDescribeRequest, consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
    create_acls::CreateAclsRequest, create_delegation_token::CreateDelegationTokenRequest,
    create_partitions::CreatePartitionsRequest, create_topics::CreateTopicsRequest, delete_acls::DeleteAclsRequest,
    delete_groups::DeleteGroupsRequest, delete_records::DeleteRecordsRequest, delete_topics::DeleteTopicsRequest,
    describe_acls::DescribeAclsRequest, describe_client_quotas::DescribeClientQuotasRequest,
    describe_cluster::DescribeClusterRequest, describe_configs::DescribeConfigsRequest,
    describe_delegation_token::DescribeDelegationTokenRequest, describe_groups::DescribeGroupsRequest,
    describe_log_dirs::DescribeLogDirsRequest, describe_producers::DescribeProducersRequest,
    describe_quorum::DescribeQuorumRequest, describe_topic_partitions::DescribeTopicPartitionsRequest,
    describe_transactions::DescribeTransactionsRequest,
    describe_user_scram_credentials::DescribeUserScramCredentialsRequest, elect_leaders::ElectLeadersRequest,
    end_txn::EndTxnRequest, expire_delegation_token::ExpireDelegationTokenRequest, fetch::FetchRequest,
    find_coordinator::FindCoordinatorRequest, heartbeat::HeartbeatRequest,
    incremental_alter_configs::IncrementalAlterConfigsRequest, init_producer_id::InitProducerIdRequest,
    join_group::JoinGroupRequest, leave_group::LeaveGroupRequest, list_config_resources::ListConfigResourcesRequest,
    list_groups::ListGroupsRequest, list_offsets::ListOffsetsRequest,
    list_partition_reassignments::ListPartitionReassignmentsRequest, list_transactions::ListTransactionsRequest,
    metadata::MetadataRequest, offset_commit::OffsetCommitRequest, offset_delete::OffsetDeleteRequest,
    offset_fetch::OffsetFetchRequest, offset_for_leader_epoch::OffsetForLeaderEpochRequest, produce::ProduceRequest,
    remove_raft_voter::RemoveRaftVoterRequest, renew_delegation_token::RenewDelegationTokenRequest,
    sasl_authenticate::SaslAuthenticateRequest, sasl_handshake::SaslHandshakeRequest,
    share_acknowledge::ShareAcknowledgeRequest, share_fetch::ShareFetchRequest,
    share_group_describe::ShareGroupDescribeRequest, share_group_heartbeat::ShareGroupHeartbeatRequest,
    share_group_offsets, share_group_state, streams_group_describe::StreamsGroupDescribeRequest,
    streams_group_heartbeat::StreamsGroupHeartbeatRequest, sync_group::SyncGroupRequest,
    txn_offset_commit::TxnOffsetCommitRequest, unregister_broker::UnregisterBrokerRequest,
    update_features::UpdateFeaturesRequest, write_txn_markers::WriteTxnMarkersRequest,
};

/// The right to carry out an operation on a kind of resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Right {
    pub operation: Operation,
    pub kind: ResourceKind,
    /// When it is needed, if not always.
    pub remark: &'static str,
}

const fn to(operation: Operation, kind: ResourceKind) -> Right {
    Right { operation, kind, remark: "" }
}

const fn when(operation: Operation, kind: ResourceKind, remark: &'static str) -> Right {
    Right { operation, kind, remark }
}

/// By the keys of the APIs, in ascending order. An API without rights is open to every client.
pub static RIGHTS: &[(i16, &[Right])] = &[
    (ProduceRequest::KEY, &[to(Write, Topic), when(Write, TransactionalId, "for transactions")]),
    (FetchRequest::KEY, &[to(Read, Topic)]),
    (ListOffsetsRequest::KEY, &[to(Describe, Topic)]),
    (
        MetadataRequest::KEY,
        &[
            to(Describe, Topic),
            when(Create, Cluster, "to create missing topics"),
            when(Create, Topic, "to create missing topics, instead of the right on the cluster"),
            when(Describe, Cluster, "to learn the authorized operations on the cluster"),
        ],
    ),
    (OffsetCommitRequest::KEY, &[to(Read, Group), to(Read, Topic)]),
    (OffsetFetchRequest::KEY, &[to(Describe, Group), to(Describe, Topic)]),
    (
        FindCoordinatorRequest::KEY,
        &[
            when(Describe, Group, "for groups"),
            when(Describe, TransactionalId, "for transactional ids"),
            when(ClusterAction, Cluster, "for share partitions"),
        ],
    ),
    (JoinGroupRequest::KEY, &[to(Read, Group)]),
    (HeartbeatRequest::KEY, &[to(Read, Group)]),
    (LeaveGroupRequest::KEY, &[to(Read, Group)]),
    (SyncGroupRequest::KEY, &[to(Read, Group)]),
    (DescribeGroupsRequest::KEY, &[to(Describe, Group)]),
    (ListGroupsRequest::KEY, &[when(Describe, Cluster, "for all groups"), when(Describe, Group, "for single groups")]),
    (SaslHandshakeRequest::KEY, &[]),
    (ApiVersionsRequest::KEY, &[]),
    (
        CreateTopicsRequest::KEY,
        &[
            to(Create, Cluster),
            when(Create, Topic, "instead of the right on the cluster"),
            when(DescribeConfigs, Topic, "to learn the new topic's configuration"),
        ],
    ),
    (
        DeleteTopicsRequest::KEY,
        &[
            to(Delete, Cluster),
            when(Delete, Topic, "instead of the right on the cluster"),
            when(Describe, Topic, "to learn whether the topic exists"),
        ],
    ),
    (DeleteRecordsRequest::KEY, &[to(Delete, Topic)]),
    (
        InitProducerIdRequest::KEY,
        &[
            when(Write, TransactionalId, "for transactions"),
            when(IdempotentWrite, Cluster, "without transactions"),
            when(Write, Topic, "on any topic, instead of the right on the cluster"),
        ],
    ),
    (
        OffsetForLeaderEpochRequest::KEY,
        &[to(Describe, Topic), when(ClusterAction, Cluster, "instead of the rights on the topics")],
    ),
    (
        AddPartitionsToTxnRequest::KEY,
        &[
            when(Write, TransactionalId, "up to version 3"),
            when(Write, Topic, "up to version 3"),
            when(ClusterAction, Cluster, "for several transactions, from version 4 on"),
        ],
    ),
    (AddOffsetsToTxnRequest::KEY, &[to(Write, TransactionalId), to(Read, Group)]),
    (EndTxnRequest::KEY, &[to(Write, TransactionalId)]),
    (
        WriteTxnMarkersRequest::KEY,
        &[to(Alter, Cluster), when(ClusterAction, Cluster, "instead of the right to alter the cluster")],
    ),
    (TxnOffsetCommitRequest::KEY, &[to(Write, TransactionalId), to(Read, Group), to(Read, Topic)]),
    (DescribeAclsRequest::KEY, &[to(Describe, Cluster)]),
    (CreateAclsRequest::KEY, &[to(Alter, Cluster)]),
    (DeleteAclsRequest::KEY, &[to(Alter, Cluster)]),
    (
        DescribeConfigsRequest::KEY,
        &[
            when(DescribeConfigs, Topic, "for topics"),
            when(DescribeConfigs, Cluster, "for brokers, loggers and client metrics"),
            when(DescribeConfigs, Group, "for groups"),
        ],
    ),
    (
        AlterConfigsRequest::KEY,
        &[
            when(AlterConfigs, Topic, "for topics"),
            when(AlterConfigs, Cluster, "for brokers and client metrics"),
            when(Alter, Cluster, "to change super.users, chronik.drain or chronik.rebalance and its plan"),
            when(AlterConfigs, Group, "for groups"),
        ],
    ),
    (AlterReplicaLogDirsRequest::KEY, &[to(Alter, Cluster)]),
    (DescribeLogDirsRequest::KEY, &[to(Describe, Cluster)]),
    (SaslAuthenticateRequest::KEY, &[]),
    (CreatePartitionsRequest::KEY, &[to(Alter, Topic)]),
    (CreateDelegationTokenRequest::KEY, &[when(CreateTokens, User, "for tokens of other users")]),
    (RenewDelegationTokenRequest::KEY, &[]),
    (ExpireDelegationTokenRequest::KEY, &[]),
    (
        DescribeDelegationTokenRequest::KEY,
        &[
            when(Describe, DelegationToken, "for tokens of other users"),
            when(DescribeTokens, User, "for tokens of other users, instead of the right on the token"),
        ],
    ),
    (DeleteGroupsRequest::KEY, &[to(Delete, Group)]),
    (ElectLeadersRequest::KEY, &[to(Alter, Cluster)]),
    (
        IncrementalAlterConfigsRequest::KEY,
        &[
            when(AlterConfigs, Topic, "for topics"),
            when(AlterConfigs, Cluster, "for brokers, loggers and client metrics"),
            when(Alter, Cluster, "to change super.users, chronik.drain or chronik.rebalance and its plan"),
            when(AlterConfigs, Group, "for groups"),
        ],
    ),
    (AlterPartitionReassignmentsRequest::KEY, &[to(Alter, Cluster)]),
    (ListPartitionReassignmentsRequest::KEY, &[to(Describe, Cluster)]),
    (OffsetDeleteRequest::KEY, &[to(Delete, Group), to(Read, Topic)]),
    (DescribeClientQuotasRequest::KEY, &[to(DescribeConfigs, Cluster)]),
    (AlterClientQuotasRequest::KEY, &[to(AlterConfigs, Cluster)]),
    (DescribeUserScramCredentialsRequest::KEY, &[to(Describe, Cluster)]),
    (AlterUserScramCredentialsRequest::KEY, &[to(Alter, Cluster)]),
    (DescribeQuorumRequest::KEY, &[to(Describe, Cluster)]),
    (UpdateFeaturesRequest::KEY, &[to(Alter, Cluster)]),
    (DescribeClusterRequest::KEY, &[when(Describe, Cluster, "to learn the authorized operations on the cluster")]),
    (DescribeProducersRequest::KEY, &[to(Read, Topic)]),
    (UnregisterBrokerRequest::KEY, &[to(Alter, Cluster)]),
    (DescribeTransactionsRequest::KEY, &[to(Describe, TransactionalId), to(Describe, Topic)]),
    (ListTransactionsRequest::KEY, &[to(Describe, TransactionalId)]),
    (ConsumerGroupHeartbeatRequest::KEY, &[to(Read, Group), to(Describe, Topic)]),
    (ConsumerGroupDescribeRequest::KEY, &[to(Describe, Group), to(Describe, Topic)]),
    (ListConfigResourcesRequest::KEY, &[to(DescribeConfigs, Cluster)]),
    (DescribeTopicPartitionsRequest::KEY, &[to(Describe, Topic)]),
    (ShareGroupHeartbeatRequest::KEY, &[to(Read, Group), to(Describe, Topic)]),
    (ShareGroupDescribeRequest::KEY, &[to(Describe, Group), to(Describe, Topic)]),
    (ShareFetchRequest::KEY, &[to(Read, Group), to(Read, Topic)]),
    (ShareAcknowledgeRequest::KEY, &[to(Read, Group), to(Read, Topic)]),
    (AddRaftVoterRequest::KEY, &[to(Alter, Cluster)]),
    (RemoveRaftVoterRequest::KEY, &[to(Alter, Cluster)]),
    (share_group_state::InitializeShareGroupStateRequest::KEY, &[to(ClusterAction, Cluster)]),
    (share_group_state::ReadShareGroupStateRequest::KEY, &[to(ClusterAction, Cluster)]),
    (share_group_state::WriteShareGroupStateRequest::KEY, &[to(ClusterAction, Cluster)]),
    (share_group_state::DeleteShareGroupStateRequest::KEY, &[to(ClusterAction, Cluster)]),
    (share_group_state::ReadShareGroupStateSummaryRequest::KEY, &[to(ClusterAction, Cluster)]),
    (
        StreamsGroupHeartbeatRequest::KEY,
        &[
            to(Read, Group),
            to(Describe, Topic),
            when(Create, Cluster, "to create internal topics"),
            when(Create, Topic, "to create internal topics, instead of the right on the cluster"),
        ],
    ),
    (StreamsGroupDescribeRequest::KEY, &[to(Describe, Group), to(Describe, Topic)]),
    (share_group_offsets::DescribeShareGroupOffsetsRequest::KEY, &[to(Describe, Group), to(Describe, Topic)]),
    (share_group_offsets::AlterShareGroupOffsetsRequest::KEY, &[to(Read, Group), to(Read, Topic)]),
    (share_group_offsets::DeleteShareGroupOffsetsRequest::KEY, &[to(Delete, Group), to(Read, Topic)]),
];

/// The rights of an API; `None` if the table lacks it.
pub fn of_api(key: i16) -> Option<&'static [Right]> {
    RIGHTS.binary_search_by_key(&key, |(key, _)| *key).ok().map(|at| RIGHTS[at].1)
}

/// Whether the table has this right of an API. The rights of operations are in their own table.
pub fn contains(key: i16, operation: Operation, kind: ResourceKind) -> bool {
    key == ChronikOperationRequest::KEY
        || of_api(key)
            .is_some_and(|rights| rights.iter().any(|right| (right.operation, right.kind) == (operation, kind)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handlers::APIS;

    #[test]
    fn every_api_is_in_the_table() {
        let keys = |keys: &mut dyn Iterator<Item = i16>| keys.collect::<Vec<_>>();
        assert_eq!(keys(&mut RIGHTS.iter().map(|(key, _)| *key)), keys(&mut APIS.iter().map(|api| api.key)));
    }
}
