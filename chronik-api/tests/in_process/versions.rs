//! Tests of the ApiVersions response, from which clients derive the versions and features that they use.

use crate::broker::{Client, Running, start};
use chronik_api::config::Engine;
use chronik_core::batch::Compression;
use chronik_proto_kafka::api::api_versions::*;
use chronik_proto_kafka::api::*;
use chronik_proto_kafka::{ErrorCode, Request, encode_request};
use std::path::Path;
use tokio::io::AsyncWriteExt;

async fn reported(client: &mut Client, version: i16) -> ApiVersionsResponse {
    let request = ApiVersionsRequest {
        client_software_name: "story".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    client.ask_in(version, request).await
}

/// A feature of librdkafka, with the APIs that it needs and their acceptable versions.
type Feature = (&'static str, &'static [(i16, i16, i16)]);

/// From librdkafka 2.0.2.
const LIBRDKAFKA_FEATURES: &[Feature] = &[
    ("MsgVer2", &[(0, 3, 3), (1, 4, 4)]),
    ("ApiVersion", &[(18, 0, 0)]),
    ("BrokerGroupCoordinator", &[(10, 0, 0)]),
    ("BrokerBalancedConsumer", &[(10, 0, 0), (8, 1, 2), (9, 1, 1), (11, 0, 0), (14, 0, 0), (12, 0, 0), (13, 0, 0)]),
    ("Sasl", &[(11, 0, 0)]),
    ("LZ4", &[(10, 0, 0)]),
    ("OffsetTime", &[(2, 1, 1)]),
    ("IdempotentProducer", &[(22, 0, 0)]),
    ("ZSTD", &[(0, 7, 7), (1, 10, 10)]),
];

/// Features that librdkafka must not detect, since this broker supports only the current record format: with the first
/// of them it would send messages in the old format.
const LIBRDKAFKA_FEATURES_OF_OLD: &[Feature] =
    &[("MsgVer1", &[(0, 2, 2), (1, 2, 2)]), ("ThrottleTime", &[(0, 1, 2), (1, 1, 2)])];

/// librdkafka compresses only if the broker supports a version of Produce from 0 up to this one.
const LIBRDKAFKA_COMPRESSES_UP_TO: &[(Compression, i16)] =
    &[(Compression::Gzip, 0), (Compression::Snappy, 0), (Compression::Lz4, 0), (Compression::Zstd, 7)];

/// The highest version that librdkafka can send of each API.
const LIBRDKAFKA_SENDS: &[(i16, i16)] =
    &[(0, 7), (1, 11), (2, 2), (3, 4), (8, 7), (9, 7), (10, 2), (11, 5), (12, 3), (13, 1), (14, 3), (22, 4)];

#[tokio::test]
async fn an_old_librdkafka_detects_all_required_features() {
    let broker = start(|_| {}).await;
    // It sends version 3, and version 0 after an error. Both responses must be equal.
    let mut client = Client::to(&broker).await;
    for version in [3, 0] {
        let answer = reported(&mut client, version).await;
        assert_eq!(answer.error_code, 0);
        let overlaps = |key: i16, lowest: i16, highest: i16| {
            let api = answer.api_keys.iter().find(|api| api.api_key == key);
            api.is_some_and(|api| lowest <= api.max_version && api.min_version <= highest)
        };
        let has = |needs: &[(i16, i16, i16)]| needs.iter().all(|(key, from, to)| overlaps(*key, *from, *to));
        for (feature, needs) in LIBRDKAFKA_FEATURES {
            assert!(has(needs), "{feature} would be disabled");
        }
        for (feature, needs) in LIBRDKAFKA_FEATURES_OF_OLD {
            assert!(!has(needs), "{feature} would be enabled");
        }
        for (codec, upto) in LIBRDKAFKA_COMPRESSES_UP_TO {
            assert!(overlaps(0, 0, *upto), "it would send {codec:?} uncompressed");
        }
        for (key, upto) in LIBRDKAFKA_SENDS {
            assert!(overlaps(*key, 0, *upto), "API {key} has no common version");
        }
    }
    broker.stop().await;
}

/// The APIs of Apache Kafka 4.4.0: key, lowest and highest version.
#[rustfmt::skip]
const KAFKA_4_4: &[(i16, i16, i16)] = &[
    (0, 0, 13), (1, 4, 18), (2, 1, 11), (3, 0, 13), (8, 2, 10), (9, 1, 10), (10, 0, 6), (11, 0, 9), (12, 0, 4),
    (13, 0, 5), (14, 0, 5), (15, 0, 6), (16, 0, 5), (17, 0, 1), (18, 0, 5), (19, 2, 7), (20, 1, 6), (21, 0, 2),
    (22, 0, 5), (23, 2, 4), (24, 0, 5), (25, 0, 4), (26, 0, 5), (27, 1, 2), (28, 0, 6), (29, 1, 3), (30, 1, 3),
    (31, 1, 3), (32, 1, 4), (33, 0, 2), (34, 1, 2), (35, 1, 5), (36, 0, 2), (37, 0, 3), (38, 1, 3), (39, 1, 2),
    (40, 1, 2), (41, 1, 3), (42, 0, 3), (43, 0, 2), (44, 0, 1), (45, 0, 1), (46, 0, 0), (47, 0, 0), (48, 0, 1),
    (49, 0, 1), (50, 0, 0), (51, 0, 0), (55, 0, 2), (57, 0, 2), (60, 0, 2), (61, 0, 0), (64, 0, 0), (65, 0, 0),
    (66, 0, 2), (68, 0, 1), (69, 0, 1), (74, 0, 1), (75, 0, 0), (76, 1, 1), (77, 1, 1), (78, 1, 2), (79, 1, 2),
    (80, 0, 1), (81, 0, 0), (83, 0, 0), (84, 0, 0), (85, 0, 1), (86, 0, 0), (87, 0, 1), (88, 0, 1), (89, 0, 1),
    (90, 0, 1), (91, 0, 0), (92, 0, 0), (93, 0, 0), (94, 0, 0),
];

#[tokio::test]
async fn supported_apis_have_the_versions_of_kafka_4_4() {
    let broker = start(|_| {}).await;
    let answer = reported(&mut Client::to(&broker).await, 5).await;
    for api in &answer.api_keys {
        let ours = (api.api_key, api.min_version, api.max_version);
        // Clients take the release of a broker from these numbers.
        assert!(KAFKA_4_4.contains(&ours), "{ours:?} is not what Kafka answers");
    }
    broker.stop().await;
}

#[tokio::test]
async fn clients_of_another_node_or_cluster_must_bootstrap_again() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    let cluster = client.ask(metadata::MetadataRequest::default()).await.cluster_id.expect("every cluster has an id");
    let (own, other) = (1, 2);
    let (fine, bad, elsewhere) = (ErrorCode::NONE, ErrorCode::INVALID_REQUEST, ErrorCode::REBOOTSTRAP_REQUIRED);
    for (cluster_id, node_id, expected) in [
        (None, -1, fine),
        (Some(&*cluster), own, fine),
        (Some(&*cluster), other, elsewhere),
        (Some("another-cluster-000000"), own, elsewhere),
        (Some(""), own, elsewhere),
        // The request must contain both or neither.
        (Some(&*cluster), -1, bad),
        (None, own, bad),
        (None, -2, bad),
    ] {
        let request = ApiVersionsRequest {
            client_software_name: "s".into(),
            client_software_version: "1".into(),
            cluster_id: cluster_id.map(Into::into),
            node_id,
        };
        let answer = client.ask_in(5, request.clone()).await;
        assert_eq!(ErrorCode(answer.error_code), expected, "{cluster_id:?} {node_id}");
        assert_eq!(answer.api_keys.is_empty(), expected != fine, "a response with an error contains nothing else");
        // Earlier versions do not have these fields.
        assert_eq!(client.ask_in(4, request).await.error_code, 0);
    }
    broker.stop().await;
}

#[tokio::test]
async fn all_versions_of_the_response_have_the_same_header_and_content() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    let mut ranges = Vec::new();
    for version in 0..=5 {
        let request = ApiVersionsRequest {
            client_software_name: "s".into(),
            client_software_version: "1".into(),
            ..Default::default()
        };
        client.send(version, 1_000_000, &request).await;
        let frame = client.frame().await.expect("an answer");
        // The error code follows the correlation id directly. This header has no tagged fields in any version, since
        // clients read it before they know the broker's versions.
        assert_eq!(frame[..4], 1_000_000i32.to_be_bytes());
        assert_eq!(frame[4..6], [0, 0], "version {version}");
        let answer = reported(&mut client, version).await;
        ranges.push(
            answer.api_keys.iter().map(|api| (api.api_key, api.min_version, api.max_version)).collect::<Vec<_>>(),
        );
    }
    assert!(ranges.windows(2).all(|pair| pair[0] == pair[1]));
    broker.stop().await;
}

/// Sends a request without content in all advertised versions, each on its own connection. Returns the API key.
async fn answers<R: Request>(broker: &Running, reported: &ApiVersionsResponse, nothing: R) -> i16 {
    let api = reported.api_keys.iter().find(|api| api.api_key == R::KEY).expect("it is told of");
    for version in api.min_version..=api.max_version {
        let mut own = Client::to(broker).await;
        // The header is written manually, since unsupported versions cannot be encoded.
        let request = encode_request(&nothing, version.max(*R::VERSIONS.start()), 7, Some("story")).concat();
        own.0.write_all(&request[..6]).await.expect("sent");
        own.0.write_all(&version.to_be_bytes()).await.expect("sent");
        own.0.write_all(&request[8..]).await.expect("sent");
        let answered = own.frame().await.is_some();
        // Advertised only for librdkafka, which needs it to compress. No client sends these versions.
        let is_only_advertised = R::KEY == 0 && version < 3;
        assert_eq!(answered, !is_only_advertised, "{} version {version}", R::NAME);
    }
    R::KEY
}

#[tokio::test]
async fn all_advertised_versions_are_answered_except_old_produce_versions() {
    let broker = start(|_| {}).await;
    let reported = reported(&mut Client::to(&broker).await, 4).await;
    // With acks=0 there would be no response.
    let quiet = produce::ProduceRequest { acks: 1, ..Default::default() };
    let mut answered = vec![answers(&broker, &reported, quiet).await];
    macro_rules! ask {
        ($($api:ident :: $request:ident),* $(,)?) => {
            $(answered.push(answers(&broker, &reported, $api::$request::default()).await);)*
        };
    }
    ask![
        fetch::FetchRequest,
        list_offsets::ListOffsetsRequest,
        metadata::MetadataRequest,
        offset_commit::OffsetCommitRequest,
        offset_fetch::OffsetFetchRequest,
        find_coordinator::FindCoordinatorRequest,
        join_group::JoinGroupRequest,
        heartbeat::HeartbeatRequest,
        leave_group::LeaveGroupRequest,
        sync_group::SyncGroupRequest,
        describe_groups::DescribeGroupsRequest,
        list_groups::ListGroupsRequest,
        sasl_handshake::SaslHandshakeRequest,
        api_versions::ApiVersionsRequest,
        create_topics::CreateTopicsRequest,
        delete_topics::DeleteTopicsRequest,
        delete_records::DeleteRecordsRequest,
        init_producer_id::InitProducerIdRequest,
        offset_for_leader_epoch::OffsetForLeaderEpochRequest,
        add_partitions_to_txn::AddPartitionsToTxnRequest,
        add_offsets_to_txn::AddOffsetsToTxnRequest,
        end_txn::EndTxnRequest,
        write_txn_markers::WriteTxnMarkersRequest,
        txn_offset_commit::TxnOffsetCommitRequest,
        describe_acls::DescribeAclsRequest,
        create_acls::CreateAclsRequest,
        delete_acls::DeleteAclsRequest,
        describe_configs::DescribeConfigsRequest,
        alter_configs::AlterConfigsRequest,
        alter_replica_log_dirs::AlterReplicaLogDirsRequest,
        describe_log_dirs::DescribeLogDirsRequest,
        sasl_authenticate::SaslAuthenticateRequest,
        create_partitions::CreatePartitionsRequest,
        create_delegation_token::CreateDelegationTokenRequest,
        renew_delegation_token::RenewDelegationTokenRequest,
        expire_delegation_token::ExpireDelegationTokenRequest,
        describe_delegation_token::DescribeDelegationTokenRequest,
        delete_groups::DeleteGroupsRequest,
        elect_leaders::ElectLeadersRequest,
        incremental_alter_configs::IncrementalAlterConfigsRequest,
        alter_partition_reassignments::AlterPartitionReassignmentsRequest,
        list_partition_reassignments::ListPartitionReassignmentsRequest,
        offset_delete::OffsetDeleteRequest,
        describe_client_quotas::DescribeClientQuotasRequest,
        alter_client_quotas::AlterClientQuotasRequest,
        describe_user_scram_credentials::DescribeUserScramCredentialsRequest,
        alter_user_scram_credentials::AlterUserScramCredentialsRequest,
        describe_quorum::DescribeQuorumRequest,
        update_features::UpdateFeaturesRequest,
        describe_cluster::DescribeClusterRequest,
        describe_producers::DescribeProducersRequest,
        unregister_broker::UnregisterBrokerRequest,
        describe_transactions::DescribeTransactionsRequest,
        list_transactions::ListTransactionsRequest,
        consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
        consumer_group_describe::ConsumerGroupDescribeRequest,
        list_config_resources::ListConfigResourcesRequest,
        describe_topic_partitions::DescribeTopicPartitionsRequest,
        share_group_heartbeat::ShareGroupHeartbeatRequest,
        share_group_describe::ShareGroupDescribeRequest,
        share_fetch::ShareFetchRequest,
        share_acknowledge::ShareAcknowledgeRequest,
        add_raft_voter::AddRaftVoterRequest,
        remove_raft_voter::RemoveRaftVoterRequest,
        share_group_state::InitializeShareGroupStateRequest,
        share_group_state::ReadShareGroupStateRequest,
        share_group_state::WriteShareGroupStateRequest,
        share_group_state::DeleteShareGroupStateRequest,
        share_group_state::ReadShareGroupStateSummaryRequest,
        streams_group_heartbeat::StreamsGroupHeartbeatRequest,
        streams_group_describe::StreamsGroupDescribeRequest,
        share_group_offsets::DescribeShareGroupOffsetsRequest,
        share_group_offsets::AlterShareGroupOffsetsRequest,
        share_group_offsets::DeleteShareGroupOffsetsRequest,
    ];
    assert_eq!(answered, reported.api_keys.iter().map(|api| api.api_key).collect::<Vec<_>>(), "all APIs are tested");
    broker.stop().await;
}

#[tokio::test]
async fn invalid_software_names_are_refused() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    let request = ApiVersionsRequest {
        client_software_name: "-\n".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    assert_eq!(client.ask_in(3, request).await.error_code, ErrorCode::INVALID_REQUEST.0);
    // The client can send another request.
    assert_eq!(reported(&mut client, 3).await.error_code, 0);
    broker.stop().await;
}

async fn on_disk(dir: &Path) -> Running {
    let dir = dir.to_owned();
    start(move |config| {
        config.storage.engine = Engine::Segment;
        config.node.data_dir = dir;
    })
    .await
}

#[tokio::test]
async fn the_epoch_of_finalized_features_never_decreases() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut before = (-1, Vec::new());
    for round in 0..4 {
        let broker = on_disk(dir.path()).await;
        let mut client = Client::to(&broker).await;
        let answer = reported(&mut client, 4).await;
        let epoch = answer.finalized_features_epoch;
        let levels: Vec<_> =
            answer.finalized_features.iter().map(|it| (it.name.clone(), it.max_version_level)).collect();
        assert!(epoch >= 0, "a client takes a negative epoch for none at all");
        assert!(epoch >= before.0, "round {round}: {epoch} after {}", before.0);
        assert!(round == 0 || levels == before.1, "levels do not change by themselves");
        assert!(levels.contains(&("eligible.leader.replicas.version".into(), 1)), "{levels:?}");
        // Finalized levels must be supported.
        for finalized in &answer.finalized_features {
            let supported = answer.supported_features.iter().find(|it| it.name == finalized.name);
            let supported = supported.expect("nothing is finalized that is not supported");
            assert!((supported.min_version..=supported.max_version).contains(&finalized.max_version_level));
        }
        let metadata = answer.finalized_features.iter().find(|it| it.name == "metadata.version").expect("finalized");
        assert!(metadata.max_version_level >= 7, "7 is 3.3, the first that Kafka without ZooKeeper could run at");
        // Other metadata changes must not change the finalized features.
        client.create_topic(&format!("t{round}"), 1, &[]).await;
        let later = reported(&mut client, 4).await;
        assert!(later.finalized_features_epoch >= epoch);
        before = (later.finalized_features_epoch, levels);
        broker.stop().await;
    }
}
