//! One row for each way in which the rights of a client allow an API.

use super::broker::TestBroker;
use bytes::Bytes;
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::ids::ProducerId;
use chronik_core::security::Operation::{self, *};
use chronik_core::security::Resource::{self, *};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::api::*;
use chronik_proto_kafka::{ErrorCode, Request, Str};
use std::future::Future;
use std::pin::Pin;

pub struct Row {
    /// The name of the API.
    pub name: &'static str,
    /// Everything that the request needs.
    pub needs: Vec<Need>,
    /// The result with these rights.
    pub done: ErrorCode,
    pub ask: Ask,
}

pub struct Need {
    pub operation: Operation,
    pub resource: Resource<'static>,
    /// The result without this right.
    pub refused: ErrorCode,
}

type Outcome<'a> = Pin<Box<dyn Future<Output = ErrorCode> + 'a>>;
type Ask = Box<dyn for<'a> Fn(&'a TestBroker) -> Outcome<'a>>;
type AskFor = Box<dyn for<'a> Fn(&'static str, &'a TestBroker) -> Outcome<'a>>;

pub const NO_TOPIC: ErrorCode = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
pub const NO_GROUP: ErrorCode = ErrorCode::GROUP_AUTHORIZATION_FAILED;
pub const NO_CLUSTER: ErrorCode = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
const NO_ID: ErrorCode = ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;

pub const T: Resource<'static> = Topic("t");
const G: Resource<'static> = Group("g");
const X: Resource<'static> = TransactionalId("tx");

/// Sends a request of the user `tester`. `code` finds the result in the response.
pub fn row<R: Request + 'static>(
    needs: &[(Operation, Resource<'static>, ErrorCode)],
    version: i16,
    request: R,
    code: fn(R::Response) -> i16,
    done: ErrorCode,
) -> Row {
    let request = std::rc::Rc::new(request);
    let need = |(operation, resource, refused): &(_, _, _)| Need {
        operation: *operation,
        resource: *resource,
        refused: *refused,
    };
    Row {
        name: R::NAME,
        needs: needs.iter().map(need).collect(),
        done,
        ask: Box::new(move |broker| {
            let request = request.clone();
            Box::pin(async move { ErrorCode(code(broker.ask("tester", version, &*request).await)) })
        }),
    }
}

/// The code for a resource that is shown or omitted.
pub fn shown(is_shown: bool, refused: ErrorCode) -> i16 {
    if is_shown { 0 } else { refused.0 }
}

pub fn name(text: &str) -> Str {
    text.into()
}

pub fn rows() -> Vec<Row> {
    let mut rows = vec![row(
        &[],
        3,
        api_versions::ApiVersionsRequest {
            client_software_name: name("test"),
            client_software_version: name("1"),
            ..Default::default()
        },
        |answer| answer.error_code,
        ErrorCode::NONE,
    )];
    let handshake = sasl_handshake::SaslHandshakeRequest::default();
    rows.push(row(&[], 1, handshake, |answer| answer.error_code, ErrorCode::ILLEGAL_SASL_STATE));
    let authenticate = sasl_authenticate::SaslAuthenticateRequest::default();
    rows.push(row(&[], 2, authenticate, |answer| answer.error_code, ErrorCode::ILLEGAL_SASL_STATE));
    let users = describe_user_scram_credentials::DescribeUserScramCredentialsRequest::default();
    rows.push(row(&[(Describe, Cluster, NO_CLUSTER)], 0, users, |answer| answer.error_code, ErrorCode::NONE));
    let deletion = alter_user_scram_credentials::ScramCredentialDeletion { name: name("nobody"), mechanism: 1 };
    let delete_user = alter_user_scram_credentials::AlterUserScramCredentialsRequest {
        deletions: vec![deletion],
        ..Default::default()
    };
    rows.push(row(
        &[(Alter, Cluster, NO_CLUSTER)],
        0,
        delete_user,
        |answer| answer.results[0].error_code,
        ErrorCode::RESOURCE_NOT_FOUND,
    ));
    rows.extend(tokens());
    rows.extend(records());
    rows.extend(groups());
    rows.extend(transactions());
    rows.extend(topics());
    rows.extend(configurations());
    rows.extend(cluster());
    rows
}

fn tokens() -> Vec<Row> {
    let refused = ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED;
    let create = create_delegation_token::CreateDelegationTokenRequest {
        owner_principal_type: Some(name("User")),
        owner_principal_name: Some(name("alice")),
        ..Default::default()
    };
    let renew = renew_delegation_token::RenewDelegationTokenRequest::default();
    let expire = expire_delegation_token::ExpireDelegationTokenRequest::default();
    let describe = |right| {
        let bob = describe_delegation_token::DescribeDelegationTokenOwner {
            principal_type: name("User"),
            principal_name: name("bob"),
        };
        row(
            &[right],
            3,
            describe_delegation_token::DescribeDelegationTokenRequest { owners: Some(vec![bob]) },
            |answer| shown(!answer.tokens.is_empty(), ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED),
            ErrorCode::NONE,
        )
    };
    vec![
        row(&[(CreateTokens, User("User:alice"), refused)], 3, create, |answer| answer.error_code, ErrorCode::NONE),
        row(&[], 2, renew, |answer| answer.error_code, ErrorCode::DELEGATION_TOKEN_NOT_FOUND),
        row(&[], 2, expire, |answer| answer.error_code, ErrorCode::DELEGATION_TOKEN_NOT_FOUND),
        describe((Describe, DelegationToken("*"), refused)),
        describe((DescribeTokens, User("User:bob"), refused)),
    ]
}

fn produce(topic: &str) -> produce::ProduceRequest {
    let partition_data = vec![produce::PartitionProduceData::default()];
    let topic_data = vec![produce::TopicProduceData { name: name(topic), partition_data, ..Default::default() }];
    produce::ProduceRequest { acks: 1, topic_data, ..Default::default() }
}

fn fetch(topic: &str) -> fetch::FetchRequest {
    let partitions = vec![fetch::FetchPartition { partition_max_bytes: 1, ..Default::default() }];
    let topics = vec![fetch::FetchTopic { topic: name(topic), partitions, ..Default::default() }];
    fetch::FetchRequest { topics, ..Default::default() }
}

fn list_offsets(topic: &str) -> list_offsets::ListOffsetsRequest {
    let partitions = vec![list_offsets::ListOffsetsPartition { timestamp: -2, ..Default::default() }];
    let topics = vec![list_offsets::ListOffsetsTopic { name: name(topic), partitions }];
    list_offsets::ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }
}

fn epochs(topic: &str) -> offset_for_leader_epoch::OffsetForLeaderEpochRequest {
    let partitions = vec![offset_for_leader_epoch::OffsetForLeaderPartition::default()];
    let topics = vec![offset_for_leader_epoch::OffsetForLeaderTopic { topic: name(topic), partitions }];
    offset_for_leader_epoch::OffsetForLeaderEpochRequest { topics, ..Default::default() }
}

fn delete_records(topic: &str) -> delete_records::DeleteRecordsRequest {
    let partitions = vec![delete_records::DeleteRecordsPartition::default()];
    let topics = vec![delete_records::DeleteRecordsTopic { name: name(topic), partitions }];
    delete_records::DeleteRecordsRequest { topics, timeout_ms: 1_000 }
}

fn producers(topic: &str) -> describe_producers::DescribeProducersRequest {
    let topics = vec![describe_producers::TopicRequest { name: name(topic), partition_indexes: vec![0] }];
    describe_producers::DescribeProducersRequest { topics }
}

/// Requests of the user `tester` that name a topic, each with the code for the topic.
pub fn of_topics() -> Vec<AskFor> {
    fn of<R: Request + 'static>(version: i16, request: fn(&str) -> R, code: fn(R::Response) -> i16) -> AskFor {
        Box::new(move |topic, broker| {
            Box::pin(async move { ErrorCode(code(broker.ask("tester", version, &request(topic)).await)) })
        })
    }
    vec![
        of(12, produce, |answer| answer.responses[0].partition_responses[0].error_code),
        of(12, fetch, |answer| answer.responses[0].partitions[0].error_code),
        of(11, list_offsets, |answer| answer.topics[0].partitions[0].error_code),
        of(4, epochs, |answer| answer.topics[0].partitions[0].error_code),
        of(2, delete_records, |answer| answer.topics[0].partitions[0].error_code),
        of(0, producers, |answer| answer.topics[0].partitions[0].error_code),
        of(6, delete_topic, |answer| answer.responses[0].error_code),
        of(4, |topic| describe_configs(2, topic), |answer| answer.results[0].error_code),
        of(1, |topic| alter_configs(2, topic), |answer| answer.responses[0].error_code),
        of(3, create_partitions, |answer| answer.results[0].error_code),
        of(0, describe_partitions, |answer| answer.topics[0].error_code),
    ]
}

fn records() -> Vec<Row> {
    let init = || init_producer_id::InitProducerIdRequest::default();
    vec![
        row(
            &[(Write, T, NO_TOPIC)],
            12,
            produce("t"),
            |answer| answer.responses[0].partition_responses[0].error_code,
            ErrorCode::INVALID_RECORD,
        ),
        row(
            &[(Read, T, NO_TOPIC)],
            12,
            fetch("t"),
            |answer| answer.responses[0].partitions[0].error_code,
            ErrorCode::NONE,
        ),
        row(
            &[(Describe, T, NO_TOPIC)],
            11,
            list_offsets("t"),
            |answer| answer.topics[0].partitions[0].error_code,
            ErrorCode::NONE,
        ),
        row(
            &[(Describe, T, NO_TOPIC)],
            4,
            epochs("t"),
            |answer| answer.topics[0].partitions[0].error_code,
            ErrorCode::NONE,
        ),
        row(
            &[(ClusterAction, Cluster, NO_TOPIC)],
            4,
            epochs("t"),
            |answer| answer.topics[0].partitions[0].error_code,
            ErrorCode::NONE,
        ),
        row(
            &[(Delete, T, NO_TOPIC)],
            2,
            delete_records("t"),
            |answer| answer.topics[0].partitions[0].error_code,
            ErrorCode::NONE,
        ),
        row(
            &[(Read, T, NO_TOPIC)],
            0,
            producers("t"),
            |answer| answer.topics[0].partitions[0].error_code,
            ErrorCode::NONE,
        ),
        row(&[(IdempotentWrite, Cluster, NO_CLUSTER)], 5, init(), |answer| answer.error_code, ErrorCode::NONE),
        row(&[(Write, T, NO_CLUSTER)], 5, init(), |answer| answer.error_code, ErrorCode::NONE),
    ]
}

fn groups() -> Vec<Row> {
    let commit = offset_commit::OffsetCommitRequest {
        group_id: name("g"),
        topics: vec![offset_commit::OffsetCommitRequestTopic {
            name: name("t"),
            partitions: vec![Default::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let offsets = offset_fetch::OffsetFetchRequest {
        groups: vec![offset_fetch::OffsetFetchRequestGroup {
            group_id: name("g"),
            topics: Some(vec![offset_fetch::OffsetFetchRequestTopics {
                name: name("t"),
                partition_indexes: vec![0],
                ..Default::default()
            }]),
            ..Default::default()
        }],
        ..Default::default()
    };
    let delete_offsets = offset_delete::OffsetDeleteRequest {
        group_id: name("g"),
        topics: vec![offset_delete::OffsetDeleteRequestTopic { name: name("t"), partitions: vec![Default::default()] }],
    };
    let find = find_coordinator::FindCoordinatorRequest { coordinator_keys: vec![name("g")], ..Default::default() };
    let join = join_group::JoinGroupRequest {
        group_id: name("g"),
        session_timeout_ms: 10_000,
        protocol_type: name("consumer"),
        protocols: vec![join_group::JoinGroupRequestProtocol { name: name("range"), ..Default::default() }],
        ..Default::default()
    };
    let heartbeat = heartbeat::HeartbeatRequest { group_id: name("g"), member_id: name("m"), ..Default::default() };
    let sync = sync_group::SyncGroupRequest {
        group_id: name("g"),
        member_id: name("m"),
        protocol_type: Some(name("consumer")),
        protocol_name: Some(name("range")),
        ..Default::default()
    };
    let list = || list_groups::ListGroupsRequest::default();
    let join_consumers = consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {
        group_id: name("consumers"),
        member_id: name("m"),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![name("t")]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let consumers = Group("consumers");
    vec![
        row(
            &[(Read, consumers, NO_GROUP), (Describe, T, NO_TOPIC)],
            1,
            join_consumers,
            |answer| answer.error_code,
            ErrorCode::NONE,
        ),
        row(
            &[(Describe, consumers, NO_GROUP), (Describe, T, NO_TOPIC)],
            1,
            consumer_group_describe::ConsumerGroupDescribeRequest {
                group_ids: vec![name("consumers")],
                ..Default::default()
            },
            |answer| answer.groups[0].error_code,
            ErrorCode::NONE,
        ),
        row(
            &[(Read, G, NO_GROUP), (Read, T, NO_TOPIC)],
            9,
            commit,
            |answer| answer.topics[0].partitions[0].error_code,
            ErrorCode::NONE,
        ),
        row(
            &[(Describe, G, NO_GROUP), (Describe, T, NO_TOPIC)],
            9,
            offsets,
            |answer| match answer.groups[0].error_code {
                0 => answer.groups[0].topics[0].partitions[0].error_code,
                code => code,
            },
            ErrorCode::NONE,
        ),
        row(&[(Describe, G, NO_GROUP)], 6, find, |answer| answer.coordinators[0].error_code, ErrorCode::NONE),
        row(&[(Read, G, NO_GROUP)], 9, join, |answer| answer.error_code, ErrorCode::MEMBER_ID_REQUIRED),
        row(&[(Read, G, NO_GROUP)], 4, heartbeat, |answer| answer.error_code, ErrorCode::UNKNOWN_MEMBER_ID),
        row(
            &[(Read, G, NO_GROUP)],
            5,
            leave_group::LeaveGroupRequest { group_id: name("g"), ..Default::default() },
            |answer| answer.error_code,
            ErrorCode::NONE,
        ),
        row(&[(Read, G, NO_GROUP)], 5, sync, |answer| answer.error_code, ErrorCode::UNKNOWN_MEMBER_ID),
        row(
            &[(Describe, G, NO_GROUP)],
            6,
            describe_groups::DescribeGroupsRequest { groups: vec![name("g")], ..Default::default() },
            |answer| answer.groups[0].error_code,
            ErrorCode::NONE,
        ),
        row(
            &[(Describe, G, NO_GROUP)],
            5,
            list(),
            |answer| shown(!answer.groups.is_empty(), NO_GROUP),
            ErrorCode::NONE,
        ),
        row(
            &[(Describe, Cluster, NO_GROUP)],
            5,
            list(),
            |answer| shown(!answer.groups.is_empty(), NO_GROUP),
            ErrorCode::NONE,
        ),
        row(
            &[(Delete, G, NO_GROUP), (Read, T, NO_TOPIC)],
            0,
            delete_offsets,
            |answer| match answer.error_code {
                0 => answer.topics[0].partitions[0].error_code,
                code => code,
            },
            ErrorCode::NONE,
        ),
        row(
            &[(Delete, Group("absent"), NO_GROUP)],
            3,
            delete_groups::DeleteGroupsRequest { groups_names: vec![name("absent")] },
            |answer| answer.results[0].error_code,
            ErrorCode::GROUP_ID_NOT_FOUND,
        ),
    ]
}

fn transactions() -> Vec<Row> {
    // The producer's id is not the right one, which is checked after the rights.
    let wrong = ErrorCode::INVALID_PRODUCER_ID_MAPPING;
    let initialise = init_producer_id::InitProducerIdRequest {
        transactional_id: Some(name("another")),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    let find = find_coordinator::FindCoordinatorRequest {
        key_type: 1,
        coordinator_keys: vec![name("tx")],
        ..Default::default()
    };
    let add = add_partitions_to_txn::AddPartitionsToTxnRequest {
        transactional_id: name("tx"),
        producer_id: 77,
        topics: vec![add_partitions_to_txn::AddPartitionsToTxnTopic { name: name("t"), partitions: vec![0] }],
        ..Default::default()
    };
    let mut batch = Builder::new(Timestamp(1)).idempotent(ProducerId(77), 0, 0).transactional();
    batch.push(&RecordOut { value: Some(b"a"), ..RecordOut::default() });
    let batch = batch.build();
    let records: Bytes = [&batch.header.to_bytes()[..], &batch.records].concat().into();
    let mut write = produce("t");
    write.transactional_id = Some(name("tx"));
    write.topic_data[0].partition_data[0].records = Some(std::iter::once(records).collect());
    let add_offsets = add_offsets_to_txn::AddOffsetsToTxnRequest {
        transactional_id: name("tx"),
        producer_id: 77,
        group_id: name("g"),
        ..Default::default()
    };
    let commit = txn_offset_commit::TxnOffsetCommitRequest {
        transactional_id: name("tx"),
        producer_id: 77,
        group_id: name("g"),
        topics: vec![txn_offset_commit::TxnOffsetCommitRequestTopic {
            name: name("t"),
            partitions: vec![Default::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let end = end_txn::EndTxnRequest { transactional_id: name("tx"), producer_id: 77, ..Default::default() };
    let markers = || write_txn_markers::WriteTxnMarkersRequest {
        markers: vec![write_txn_markers::WritableTxnMarker {
            producer_id: 77,
            topics: vec![write_txn_markers::WritableTxnMarkerTopic {
                name: name("secret"),
                partition_indexes: vec![0],
                ..Default::default()
            }],
            ..Default::default()
        }],
    };
    let of_marker =
        |answer: write_txn_markers::WriteTxnMarkersResponse| answer.markers[0].topics[0].partitions[0].error_code;
    vec![
        row(&[(Describe, X, NO_ID)], 6, find, |answer| answer.coordinators[0].error_code, ErrorCode::NONE),
        row(&[(Write, TransactionalId("another"), NO_ID)], 5, initialise, |answer| answer.error_code, ErrorCode::NONE),
        row(
            &[(Write, X, NO_ID), (Write, T, NO_TOPIC)],
            3,
            add,
            |answer| answer.results_by_topic[0].results_by_partition[0].partition_error_code,
            wrong,
        ),
        row(
            &[(ClusterAction, Cluster, NO_CLUSTER)],
            5,
            add_partitions_to_txn::AddPartitionsToTxnRequest::default(),
            |answer| answer.error_code,
            ErrorCode::NONE,
        ),
        row(
            &[(Write, T, NO_TOPIC), (Write, X, NO_ID)],
            12,
            write,
            |answer| answer.responses[0].partition_responses[0].error_code,
            wrong,
        ),
        row(&[(Write, X, NO_ID), (Read, G, NO_GROUP)], 4, add_offsets, |answer| answer.error_code, wrong),
        row(
            &[(Write, X, NO_ID), (Read, G, NO_GROUP), (Read, T, NO_TOPIC)],
            5,
            commit,
            |answer| answer.topics[0].partitions[0].error_code,
            wrong,
        ),
        row(&[(Write, X, NO_ID)], 5, end, |answer| answer.error_code, wrong),
        row(&[(Alter, Cluster, NO_CLUSTER)], 1, markers(), of_marker, ErrorCode::NONE),
        row(&[(ClusterAction, Cluster, NO_CLUSTER)], 1, markers(), of_marker, ErrorCode::NONE),
        row(
            &[(Describe, X, NO_ID), (Describe, T, NO_TOPIC)],
            0,
            describe_transactions::DescribeTransactionsRequest { transactional_ids: vec![name("tx")] },
            |answer| match answer.transaction_states[0].error_code {
                0 => shown(!answer.transaction_states[0].topics.is_empty(), NO_TOPIC),
                code => code,
            },
            ErrorCode::NONE,
        ),
        row(
            &[(Describe, X, NO_ID)],
            1,
            list_transactions::ListTransactionsRequest::default(),
            |answer| shown(!answer.transaction_states.is_empty(), NO_ID),
            ErrorCode::NONE,
        ),
    ]
}

fn delete_topic(topic: &str) -> delete_topics::DeleteTopicsRequest {
    let topics = vec![delete_topics::DeleteTopicState { name: Some(name(topic)), ..Default::default() }];
    delete_topics::DeleteTopicsRequest { topics, timeout_ms: 1_000, ..Default::default() }
}

fn create_partitions(topic: &str) -> create_partitions::CreatePartitionsRequest {
    let topics = vec![create_partitions::CreatePartitionsTopic { name: name(topic), count: 2, assignments: None }];
    create_partitions::CreatePartitionsRequest { topics, timeout_ms: 1_000, validate_only: true }
}

fn describe_partitions(topic: &str) -> describe_topic_partitions::DescribeTopicPartitionsRequest {
    let topics = vec![describe_topic_partitions::TopicRequest { name: name(topic) }];
    describe_topic_partitions::DescribeTopicPartitionsRequest { topics, ..Default::default() }
}

fn topics() -> Vec<Row> {
    let metadata = |topic: &str| metadata::MetadataRequest {
        topics: Some(vec![metadata::MetadataRequestTopic { name: Some(name(topic)), ..Default::default() }]),
        ..Default::default()
    };
    let create = || create_topics::CreateTopicsRequest {
        topics: vec![create_topics::CreatableTopic {
            name: name("new"),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        }],
        validate_only: true,
        ..Default::default()
    };
    let code = |answer: metadata::MetadataResponse| answer.topics[0].error_code;
    let operations = metadata::MetadataRequest {
        topics: Some(Vec::new()),
        include_cluster_authorized_operations: true,
        ..Default::default()
    };
    vec![
        row(&[(Describe, T, NO_TOPIC)], 13, metadata("t"), code, ErrorCode::NONE),
        row(
            &[(Describe, Topic("first"), NO_TOPIC), (Create, Cluster, NO_TOPIC)],
            13,
            metadata("first"),
            code,
            ErrorCode::NONE,
        ),
        row(
            &[(Describe, Topic("second"), NO_TOPIC), (Create, Topic("second"), NO_TOPIC)],
            13,
            metadata("second"),
            code,
            ErrorCode::NONE,
        ),
        row(
            &[(Describe, Cluster, NO_CLUSTER)],
            10,
            operations,
            |answer| shown(answer.cluster_authorized_operations != 0, NO_CLUSTER),
            ErrorCode::NONE,
        ),
        row(&[(Create, Cluster, NO_TOPIC)], 7, create(), |answer| answer.topics[0].error_code, ErrorCode::NONE),
        row(&[(Create, Topic("new"), NO_TOPIC)], 7, create(), |answer| answer.topics[0].error_code, ErrorCode::NONE),
        row(
            &[(Create, Cluster, NO_TOPIC), (DescribeConfigs, Topic("new"), NO_TOPIC)],
            7,
            create(),
            |answer| answer.topics[0].error_code.max(answer.topics[0].topic_config_error_code),
            ErrorCode::NONE,
        ),
        row(
            &[(Delete, Topic("doomed"), NO_TOPIC)],
            6,
            delete_topic("doomed"),
            |answer| answer.responses[0].error_code,
            ErrorCode::NONE,
        ),
        row(
            &[(Delete, Cluster, NO_TOPIC)],
            6,
            delete_topic("also-doomed"),
            |answer| answer.responses[0].error_code,
            ErrorCode::NONE,
        ),
        row(
            &[(Describe, Topic("absent"), NO_TOPIC)],
            6,
            delete_topic("absent"),
            |answer| answer.responses[0].error_code,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ),
        row(&[(Alter, T, NO_TOPIC)], 3, create_partitions("t"), |answer| answer.results[0].error_code, ErrorCode::NONE),
        row(
            &[(Describe, T, NO_TOPIC)],
            0,
            describe_partitions("t"),
            |answer| answer.topics[0].error_code,
            ErrorCode::NONE,
        ),
    ]
}

fn describe_configs(kind: i8, of: &str) -> describe_configs::DescribeConfigsRequest {
    let resource = describe_configs::DescribeConfigsResource {
        resource_type: kind,
        resource_name: name(of),
        ..Default::default()
    };
    describe_configs::DescribeConfigsRequest { resources: vec![resource], ..Default::default() }
}

fn alter_configs(kind: i8, of: &str) -> incremental_alter_configs::IncrementalAlterConfigsRequest {
    let resource = incremental_alter_configs::AlterConfigsResource {
        resource_type: kind,
        resource_name: name(of),
        ..Default::default()
    };
    incremental_alter_configs::IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: true }
}

fn configurations() -> Vec<Row> {
    let replace = |kind: i8, of: &str| alter_configs::AlterConfigsRequest {
        resources: vec![alter_configs::AlterConfigsResource {
            resource_type: kind,
            resource_name: name(of),
            ..Default::default()
        }],
        validate_only: true,
    };
    // Kafka's numbers for topics, brokers and groups.
    let kinds = [
        (2, "t", T, NO_TOPIC, ErrorCode::NONE),
        (4, "", Cluster, NO_CLUSTER, ErrorCode::NONE),
        (32, "g", G, NO_GROUP, ErrorCode::NONE),
    ];
    let of_kind = |(kind, of, resource, refused, done)| {
        [
            row(
                &[(DescribeConfigs, resource, refused)],
                4,
                describe_configs(kind, of),
                |answer| answer.results[0].error_code,
                done,
            ),
            row(
                &[(AlterConfigs, resource, refused)],
                2,
                replace(kind, of),
                |answer| answer.responses[0].error_code,
                done,
            ),
            row(
                &[(AlterConfigs, resource, refused)],
                1,
                alter_configs(kind, of),
                |answer| answer.responses[0].error_code,
                done,
            ),
        ]
    };
    let mut rows: Vec<Row> = kinds.into_iter().flat_map(of_kind).collect();
    // Super users may do everything, so this needs the same right as ACLs.
    let rights = [(AlterConfigs, Cluster, NO_CLUSTER), (Alter, Cluster, NO_CLUSTER)];
    let mut request = replace(4, "");
    let users = alter_configs::AlterableConfig { name: name("super.users"), value: Some(name("User:tester")) };
    request.resources[0].configs = vec![users];
    rows.push(row(&rights, 2, request, |answer| answer.responses[0].error_code, ErrorCode::NONE));
    let mut request = alter_configs(4, "");
    let users = incremental_alter_configs::AlterableConfig {
        name: name("super.users"),
        value: Some(name("User:tester")),
        ..Default::default()
    };
    request.resources[0].configs = vec![users];
    rows.push(row(&rights, 1, request, |answer| answer.responses[0].error_code, ErrorCode::NONE));
    rows
}

fn cluster() -> Vec<Row> {
    let describe = |refused| [(Describe, Cluster, refused)];
    let alter = |refused| [(Alter, Cluster, refused)];
    let dirs = alter_replica_log_dirs::AlterReplicaLogDirsRequest {
        dirs: vec![alter_replica_log_dirs::AlterReplicaLogDir {
            path: name("/nowhere"),
            topics: vec![alter_replica_log_dirs::AlterReplicaLogDirTopic { name: name("t"), partitions: vec![0] }],
        }],
    };
    let elect = elect_leaders::ElectLeadersRequest {
        topic_partitions: Some(vec![elect_leaders::TopicPartitions { topic: name("t"), partitions: vec![0] }]),
        ..Default::default()
    };
    let acls = |kind: i8| describe_acls::DescribeAclsRequest {
        resource_type_filter: kind,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    let create_acl = create_acls::AclCreation {
        resource_type: 2,
        resource_name: name("x"),
        principal: name("User:x"),
        host: name("*"),
        operation: 2,
        permission_type: 3,
        ..Default::default()
    };
    let delete_acls = delete_acls::DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: Some(name("x")),
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    let operations =
        describe_cluster::DescribeClusterRequest { include_cluster_authorized_operations: true, ..Default::default() };
    let log_dirs = describe_log_dirs::DescribeLogDirsRequest::default();
    let quotas = describe_client_quotas::DescribeClientQuotasRequest::default();
    let alter_quotas = alter_client_quotas::AlterClientQuotasRequest {
        entries: vec![alter_client_quotas::EntryData {
            entity: vec![alter_client_quotas::EntityData {
                entity_type: name("user"),
                entity_name: Some(name("alice")),
            }],
            ops: vec![alter_client_quotas::OpData { key: name("producer_byte_rate"), value: 1e6, remove: false }],
        }],
        validate_only: true,
    };
    let reassign = alter_partition_reassignments::AlterPartitionReassignmentsRequest::default();
    let reassigning = list_partition_reassignments::ListPartitionReassignmentsRequest::default();
    let features = update_features::UpdateFeaturesRequest::default();
    let unregister = unregister_broker::UnregisterBrokerRequest { broker_id: 99 };
    let resources = list_config_resources::ListConfigResourcesRequest::default();
    let quorum = describe_quorum::DescribeQuorumRequest::default();
    let add_voter = add_raft_voter::AddRaftVoterRequest::default();
    let remove_voter = remove_raft_voter::RemoveRaftVoterRequest::default();
    let describe_configs = [(DescribeConfigs, Cluster, NO_CLUSTER)];
    vec![
        row(&describe(NO_CLUSTER), 3, acls(1), |answer| answer.error_code, ErrorCode::NONE),
        row(
            &alter(NO_CLUSTER),
            3,
            create_acls::CreateAclsRequest { creations: vec![create_acl] },
            |answer| answer.results[0].error_code,
            ErrorCode::NONE,
        ),
        row(
            &alter(NO_CLUSTER),
            3,
            delete_acls::DeleteAclsRequest { filters: vec![delete_acls] },
            |answer| answer.filter_results[0].error_code,
            ErrorCode::NONE,
        ),
        row(
            &alter(NO_CLUSTER),
            2,
            dirs,
            |answer| answer.results[0].partitions[0].error_code,
            ErrorCode::LOG_DIR_NOT_FOUND,
        ),
        row(&describe(NO_CLUSTER), 5, log_dirs, |answer| answer.error_code, ErrorCode::NONE),
        row(
            &alter(NO_CLUSTER),
            0,
            elect,
            |answer| answer.replica_election_results[0].partition_result[0].error_code,
            ErrorCode::ELECTION_NOT_NEEDED,
        ),
        row(&alter(NO_CLUSTER), 1, reassign, |answer| answer.error_code, ErrorCode::NONE),
        row(&describe(NO_CLUSTER), 0, reassigning, |answer| answer.error_code, ErrorCode::NONE),
        row(&describe_configs, 1, quotas, |answer| answer.error_code, ErrorCode::NONE),
        row(
            &[(AlterConfigs, Cluster, NO_CLUSTER)],
            1,
            alter_quotas,
            |answer| answer.entries[0].error_code,
            ErrorCode::NONE,
        ),
        row(&describe(NO_CLUSTER), 2, quorum, |answer| answer.error_code, ErrorCode::NONE),
        row(&alter(NO_CLUSTER), 2, features, |answer| answer.error_code, ErrorCode::NONE),
        row(
            &describe(NO_CLUSTER),
            2,
            operations,
            |answer| shown(answer.cluster_authorized_operations != 0, NO_CLUSTER),
            ErrorCode::NONE,
        ),
        row(&alter(NO_CLUSTER), 0, unregister, |answer| answer.error_code, ErrorCode::BROKER_ID_NOT_REGISTERED),
        row(&describe_configs, 1, resources, |answer| answer.error_code, ErrorCode::NONE),
        row(&alter(NO_CLUSTER), 1, add_voter, |answer| answer.error_code, ErrorCode::UNSUPPORTED_VERSION),
        row(&alter(NO_CLUSTER), 0, remove_voter, |answer| answer.error_code, ErrorCode::UNSUPPORTED_VERSION),
    ]
}
