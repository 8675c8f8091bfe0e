//! Request handlers, one file per API. The table below is used both to serve requests and to advertise versions in
//! ApiVersions, so that nothing is advertised without a handler.

pub mod acls;
pub(super) mod actions;
pub mod add_offsets_to_txn;
pub mod add_partitions_to_txn;
pub mod alter_client_quotas;
pub mod alter_configs;
pub mod alter_partition_reassignments;
pub mod alter_replica_log_dirs;
pub mod api_versions;
pub mod chronik_backup;
mod chronik_mirror;
pub mod consumer_group_describe;
pub mod consumer_group_heartbeat;
pub mod create_partitions;
pub mod create_topics;
pub mod delegation_tokens;
pub mod delete_groups;
pub mod delete_records;
pub mod delete_topics;
pub mod describe_client_quotas;
pub mod describe_cluster;
pub mod describe_configs;
pub mod describe_groups;
pub mod describe_log_dirs;
pub mod describe_producers;
pub mod describe_quorum;
pub mod describe_topic_partitions;
pub mod describe_transactions;
pub mod elect_leaders;
pub mod end_txn;
pub mod fetch;
pub mod find_coordinator;
pub mod heartbeat;
pub mod incremental_alter_configs;
pub mod init_producer_id;
pub mod join_group;
pub mod leave_group;
pub mod list_config_resources;
pub mod list_groups;
pub mod list_offsets;
pub mod list_partition_reassignments;
pub mod list_transactions;
pub mod metadata;
pub mod offset_commit;
pub mod offset_delete;
pub mod offset_fetch;
pub mod offset_for_leader_epoch;
pub mod produce;
pub mod raft_voters;
pub mod sasl;
pub mod scram_credentials;
mod sent_back;
pub mod share_fetch;
pub mod share_group;
pub mod share_group_offsets;
pub mod share_group_state;
pub mod streams_group_describe;
pub mod streams_group_heartbeat;
pub mod sync_group;
pub mod txn_offset_commit;
pub mod unregister_broker;
pub mod update_features;
pub mod write_txn_markers;

use crate::handler::{Api, api};
use chronik_proto_kafka::api::chronik_operation::ChronikOperationRequest;

/// All supported APIs, ordered by key.
pub static APIS: &[Api] = &[
    api::<produce::ProduceRequest>(),
    api::<fetch::FetchRequest>(),
    api::<list_offsets::ListOffsetsRequest>(),
    api::<chronik_proto_kafka::api::metadata::MetadataRequest>(),
    api::<offset_commit::OffsetCommitRequest>(),
    api::<offset_fetch::OffsetFetchRequest>(),
    api::<find_coordinator::FindCoordinatorRequest>(),
    api::<join_group::JoinGroupRequest>(),
    api::<heartbeat::HeartbeatRequest>(),
    api::<leave_group::LeaveGroupRequest>(),
    api::<sync_group::SyncGroupRequest>(),
    api::<describe_groups::DescribeGroupsRequest>(),
    api::<list_groups::ListGroupsRequest>(),
    api::<sasl::SaslHandshakeRequest>(),
    api::<chronik_proto_kafka::api::api_versions::ApiVersionsRequest>(),
    api::<create_topics::CreateTopicsRequest>(),
    api::<delete_topics::DeleteTopicsRequest>(),
    api::<delete_records::DeleteRecordsRequest>(),
    api::<init_producer_id::InitProducerIdRequest>(),
    api::<offset_for_leader_epoch::OffsetForLeaderEpochRequest>(),
    api::<add_partitions_to_txn::AddPartitionsToTxnRequest>(),
    api::<add_offsets_to_txn::AddOffsetsToTxnRequest>(),
    api::<end_txn::EndTxnRequest>(),
    api::<write_txn_markers::WriteTxnMarkersRequest>(),
    api::<txn_offset_commit::TxnOffsetCommitRequest>(),
    api::<acls::DescribeAclsRequest>(),
    api::<acls::CreateAclsRequest>(),
    api::<acls::DeleteAclsRequest>(),
    api::<describe_configs::DescribeConfigsRequest>(),
    api::<alter_configs::AlterConfigsRequest>(),
    api::<alter_replica_log_dirs::AlterReplicaLogDirsRequest>(),
    api::<describe_log_dirs::DescribeLogDirsRequest>(),
    api::<sasl::SaslAuthenticateRequest>(),
    api::<create_partitions::CreatePartitionsRequest>(),
    api::<delegation_tokens::CreateDelegationTokenRequest>(),
    api::<delegation_tokens::RenewDelegationTokenRequest>(),
    api::<delegation_tokens::ExpireDelegationTokenRequest>(),
    api::<delegation_tokens::DescribeDelegationTokenRequest>(),
    api::<delete_groups::DeleteGroupsRequest>(),
    api::<elect_leaders::ElectLeadersRequest>(),
    api::<incremental_alter_configs::IncrementalAlterConfigsRequest>(),
    api::<alter_partition_reassignments::AlterPartitionReassignmentsRequest>(),
    api::<list_partition_reassignments::ListPartitionReassignmentsRequest>(),
    api::<offset_delete::OffsetDeleteRequest>(),
    api::<describe_client_quotas::DescribeClientQuotasRequest>(),
    api::<alter_client_quotas::AlterClientQuotasRequest>(),
    api::<scram_credentials::DescribeUserScramCredentialsRequest>(),
    api::<scram_credentials::AlterUserScramCredentialsRequest>(),
    api::<describe_quorum::DescribeQuorumRequest>(),
    api::<update_features::UpdateFeaturesRequest>(),
    api::<describe_cluster::DescribeClusterRequest>(),
    api::<describe_producers::DescribeProducersRequest>(),
    api::<unregister_broker::UnregisterBrokerRequest>(),
    api::<describe_transactions::DescribeTransactionsRequest>(),
    api::<list_transactions::ListTransactionsRequest>(),
    api::<consumer_group_heartbeat::ConsumerGroupHeartbeatRequest>(),
    api::<consumer_group_describe::ConsumerGroupDescribeRequest>(),
    api::<list_config_resources::ListConfigResourcesRequest>(),
    api::<describe_topic_partitions::DescribeTopicPartitionsRequest>(),
    api::<share_group::ShareGroupHeartbeatRequest>(),
    api::<share_group::ShareGroupDescribeRequest>(),
    api::<share_fetch::ShareFetchRequest>(),
    api::<share_fetch::ShareAcknowledgeRequest>(),
    api::<raft_voters::AddRaftVoterRequest>(),
    api::<raft_voters::RemoveRaftVoterRequest>(),
    api::<share_group_state::InitializeShareGroupStateRequest>(),
    api::<share_group_state::ReadShareGroupStateRequest>(),
    api::<share_group_state::WriteShareGroupStateRequest>(),
    api::<share_group_state::DeleteShareGroupStateRequest>(),
    api::<share_group_state::ReadShareGroupStateSummaryRequest>(),
    api::<streams_group_heartbeat::StreamsGroupHeartbeatRequest>(),
    api::<streams_group_describe::StreamsGroupDescribeRequest>(),
    api::<share_group_offsets::DescribeShareGroupOffsetsRequest>(),
    api::<share_group_offsets::AlterShareGroupOffsetsRequest>(),
    api::<share_group_offsets::DeleteShareGroupOffsetsRequest>(),
];

/// The APIs that Kafka does not have. They are not advertised, since only the commands and nodes use them.
pub static BACKUP: Api = api::<chronik_backup::ChronikBackupRequest>();
static OPERATION: Api = api::<ChronikOperationRequest>();
static MIRROR: Api = api::<chronik_mirror::ChronikMirrorRequest>();

/// Finds the API with this key.
pub fn find(key: i16) -> Option<&'static Api> {
    let of_kafka = APIS.binary_search_by_key(&key, |api| api.key).ok().map(|at| &APIS[at]);
    of_kafka.or_else(|| [&BACKUP, &OPERATION, &MIRROR].into_iter().find(|api| api.key == key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_every_api_is_found() {
        assert!(APIS.windows(2).all(|pair| pair[0].key < pair[1].key));
        assert!(APIS.iter().all(|api| find(api.key).is_some_and(|found| found.name == api.name)));
        assert!(find(-1).is_none());
    }
}
