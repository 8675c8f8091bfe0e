//! Tests every API in every version, in both directions, against the public `kafka-protocol` crate as the oracle.
//!
//! A random message is encoded by us, and decoded and encoded again by the oracle. The result must be identical, and
//! decoding it must return the original message. Then one byte is changed, and both codecs must agree on the result.

use crate::decode::Malformed;
use crate::encode::{Rope, in_memory};
use crate::message::{Message, Request};
use crate::wire::{Form, Records, Secret, Spec, Str, Uuid, Wire};
use crate::{
    DecodeError, Decoder, RequestHeader, api, decode_request, decode_response, encode_request, encode_response,
};
use bytes::{Buf, Bytes, BytesMut};
use chronik_base::rng::Rng;
use kafka_protocol::messages::{ApiKey, RequestHeader as TheirRequestHeader, ResponseHeader as TheirResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, Message as OracleMessage};
use proptest::prelude::*;

fn sample_bytes(draw: &mut Rng) -> Bytes {
    // Occasionally long enough to be added by reference.
    let len = if draw.once_in(20) { 700 } else { draw.index(12) };
    draw.bytes(len).into()
}

pub trait Sample {
    fn sample(draw: &mut Rng, form: Form) -> Self;
}

pub trait SampleField {
    fn sample_field(draw: &mut Rng, form: Form, spec: Spec) -> Self;
}

impl<T: Sample + Wire> SampleField for T {
    fn sample_field(draw: &mut Rng, form: Form, _: Spec) -> Self {
        T::sample(draw, form)
    }
}

impl<T: Sample + Wire> SampleField for Option<T> {
    fn sample_field(draw: &mut Rng, form: Form, spec: Spec) -> Self {
        let null = spec.may_be_null(form.version) && draw.below(4) == 0;
        (!null).then(|| T::sample(draw, form))
    }
}

macro_rules! sample_number {
    ($($type:ty),*) => {$(
        impl Sample for $type {
            fn sample(draw: &mut Rng, _: Form) -> Self {
                draw.draw() as $type
            }
        }
    )*};
}

sample_number!(i8, i16, u16, i32, u32, i64);

impl Sample for f64 {
    fn sample(draw: &mut Rng, _: Form) -> Self {
        draw.draw() as i32 as f64
    }
}

impl Sample for bool {
    fn sample(draw: &mut Rng, _: Form) -> Self {
        draw.below(2) == 1
    }
}

impl Sample for Uuid {
    fn sample(draw: &mut Rng, _: Form) -> Self {
        Uuid((u128::from(draw.draw()) << 64 | u128::from(draw.draw())).to_be_bytes())
    }
}

impl Sample for Str {
    fn sample(draw: &mut Rng, _: Form) -> Self {
        let len = draw.below(9);
        (0..len).map(|_| ['a', 'Z', '7', '.', 'é', '☃'][draw.below(6) as usize]).collect::<String>().into()
    }
}

impl Sample for Bytes {
    fn sample(draw: &mut Rng, _: Form) -> Self {
        sample_bytes(draw)
    }
}

impl Sample for Secret {
    fn sample(draw: &mut Rng, _: Form) -> Self {
        Secret(sample_bytes(draw))
    }
}

impl Sample for Records {
    fn sample(draw: &mut Rng, _: Form) -> Self {
        Records::from(sample_bytes(draw))
    }
}

impl<T: Sample> Sample for Vec<T> {
    fn sample(draw: &mut Rng, form: Form) -> Self {
        let len = draw.below(4);
        (0..len).map(|_| T::sample(draw, form)).collect()
    }
}

fn read<M: Message>(bytes: Bytes, version: i16) -> Result<M, DecodeError> {
    M::decode(&mut Decoder::new(bytes), version)
}

/// Decodes and encodes with the oracle; `None` if it refuses the bytes or does not read all of them.
fn oracle_again<Theirs: Encodable + Decodable>(mut bytes: Bytes, version: i16) -> Option<Bytes> {
    let theirs = Theirs::decode(&mut bytes, version).ok().filter(|_| bytes.is_empty())?;
    let mut again = BytesMut::new();
    theirs.encode(&mut again, version).ok()?;
    Some(again.freeze())
}

/// Checks a message with our codec alone: it must decode to itself, and every truncation must be an error without a
/// panic.
fn check_alone<Ours>(seed: u64, version: i16) -> Result<Bytes, TestCaseError>
where
    Ours: Message + Sample + PartialEq + std::fmt::Debug,
{
    let drawn = Ours::sample(&mut Rng::new(seed), Ours::form(version));
    let bytes = drawn.to_bytes(version);
    prop_assert_eq!(read::<Ours>(bytes.clone(), version), Ok(drawn), "version {}", version);
    for at in 0..bytes.len().min(200) {
        prop_assert!(read::<Ours>(bytes.slice(..at), version).is_err(), "version {} cut at {}", version, at);
    }
    Ok(bytes)
}

/// Checks a message in one version, also against the oracle if possible. Returns whether the oracle supports the
/// version.
fn check<Ours, Theirs>(seed: u64, version: i16) -> Result<bool, TestCaseError>
where
    Ours: Message + Sample + PartialEq + std::fmt::Debug,
    Theirs: Encodable + Decodable + OracleMessage,
{
    let bytes = check_alone::<Ours>(seed, version)?;
    let covered = (Theirs::VERSIONS.min..=Theirs::VERSIONS.max).contains(&version);
    if covered {
        let again = oracle_again::<Theirs>(bytes.clone(), version);
        prop_assert_eq!(again.as_ref(), Some(&bytes), "version {}", version);
        let mut draw = Rng::new(seed.rotate_left(32));
        for _ in 0..DAMAGES {
            check_damaged::<Ours, Theirs>(&mut draw, &bytes, version)?;
        }
    }
    Ok(covered)
}

/// A quarter of the default number of cases, since each covers all versions; `PROPTEST_CASES` sets more. A failing seed
/// is printed and not stored in a file.
fn config() -> ProptestConfig {
    let usual = ProptestConfig::default();
    ProptestConfig { cases: usual.cases.div_ceil(4), failure_persistence: None, ..usual }
}

/// Number of changed bytes that are tried for each message.
const DAMAGES: usize = 8;

/// Changes a byte, which may result in a null, another count, length or value, or an invalid message. Both codecs must
/// agree on whether it is valid, and on its content.
fn check_damaged<Ours, Theirs>(draw: &mut Rng, bytes: &Bytes, version: i16) -> Result<(), TestCaseError>
where
    Ours: Message,
    Theirs: Encodable + Decodable,
{
    // Here the oracle differs from Kafka: it accepts null in all versions of a field that may be null in some, and it
    // accepts only two markers for a nullable struct, where Kafka checks the sign.
    const NULLS_DIFFER: [&str; 9] = [
        "MetadataRequest",
        "MetadataResponse",
        "OffsetFetchRequest",
        "JoinGroupResponse",
        "DeleteTopicsResponse",
        "DescribeTopicPartitionsRequest",
        "DescribeTopicPartitionsResponse",
        "ConsumerGroupHeartbeatResponse",
        "ShareFetchResponse",
    ];
    // From these versions on, they have tagged fields that Kafka does not know, so the oracle does not check their content.
    const HAVE_OWN_FIELDS: [(&str, i16); 4] = [
        ("AddPartitionsToTxnRequest", 5),
        ("AlterUserScramCredentialsRequest", 0),
        ("DescribeUserScramCredentialsResponse", 0),
        ("WriteTxnMarkersRequest", 2),
    ];
    let name = std::any::type_name::<Ours>().rsplit("::").next().unwrap_or_default();
    let has_own_fields = HAVE_OWN_FIELDS.iter().any(|(own, since)| *own == name && version >= *since);
    if bytes.is_empty() || NULLS_DIFFER.contains(&name) || has_own_fields {
        return Ok(());
    }
    let at = draw.below(bytes.len() as u64) as usize;
    let mut damaged = BytesMut::from(&bytes[..]);
    damaged[at] = [0, 1, 2, 0x7f, 0x80, 0xff, draw.draw() as u8][draw.below(7) as usize];
    let damaged = damaged.freeze();
    let ours = read::<Ours>(damaged.clone(), version);
    match ours.map_err(|error| error.what) {
        Ok(ours) => {
            let theirs = oracle_again::<Theirs>(damaged.clone(), version);
            prop_assert!(theirs.is_some(), "version {}: only our codec accepts {:?}", version, damaged);
            // The oracle keeps unknown tagged fields and encodes them again; our codec drops them.
            let ours = ours.to_bytes(version);
            let theirs = theirs.filter(|theirs| theirs.len() == ours.len());
            prop_assert!(theirs.is_none_or(|theirs| theirs == ours), "version {}: {:?}", version, damaged);
        }
        Err(Malformed::Null | Malformed::NotUtf8 | Malformed::Trailing) => {
            let theirs = oracle_again::<Theirs>(damaged.clone(), version);
            prop_assert!(theirs.is_none(), "version {}: only the oracle accepts {:?}", version, damaged);
        }
        // The oracle allocates memory for counts before it checks the remaining bytes. It also accepts tagged fields
        // that are out of order or have the wrong size, and varints with more than 32 bits.
        Err(_) => {}
    }
    Ok(())
}

/// Checks an API's request and response in all supported versions, and that the oracle has each of them.
fn check_api<R, TheirRequest, TheirResponse>()
where
    R: Request + Sample,
    R::Response: Sample + std::fmt::Debug + PartialEq,
    R: std::fmt::Debug + PartialEq,
    TheirRequest: Encodable + Decodable + OracleMessage,
    TheirResponse: Encodable + Decodable + OracleMessage,
{
    proptest!(config(), |(seed: u64)| {
        for version in R::VERSIONS {
            let request = check::<R, TheirRequest>(seed, version)?;
            let response = check::<R::Response, TheirResponse>(seed, version)?;
            prop_assert!(request && response, "the oracle lacks version {}", version);
            check_headers::<R>(seed, version)?;
        }
    });
}

/// Checks complete frames of a request and its response: the oracle must decode the headers, and we must decode both
/// frames.
fn check_headers<R>(seed: u64, version: i16) -> Result<(), TestCaseError>
where
    R: Request + Sample + std::fmt::Debug + PartialEq,
    R::Response: Sample + std::fmt::Debug + PartialEq,
{
    let key = ApiKey::try_from(R::KEY).map_err(|()| TestCaseError::fail("the oracle does not know the key"))?;
    let draw = &mut Rng::new(seed);
    let correlation_id = draw.draw() as i32;
    let client_id = (draw.below(4) > 0).then(|| Str::sample(draw, R::form(version)));
    let unframed = |frame: Rope| {
        let mut bytes = Bytes::from(frame.concat());
        assert_eq!(bytes.get_i32() as usize, bytes.len());
        bytes
    };

    let request = R::sample(draw, R::form(version));
    let frame = unframed(encode_request(&request, version, correlation_id, client_id.as_deref()));
    let mut rest = frame.clone();
    let theirs = TheirRequestHeader::decode(&mut rest, key.request_header_version(version))
        .map_err(|why| TestCaseError::fail(format!("the oracle cannot read the header: {why}")))?;
    prop_assert_eq!((theirs.request_api_key, theirs.request_api_version), (R::KEY, version));
    prop_assert_eq!(theirs.correlation_id, correlation_id);
    prop_assert_eq!(theirs.client_id.as_deref(), client_id.as_deref());
    prop_assert_eq!(&rest, &request.to_bytes(version), "version {}", version);
    let mut input = Decoder::new(frame);
    let header = RequestHeader { api_key: R::KEY, api_version: version, correlation_id, client_id };
    prop_assert_eq!(RequestHeader::decode(&mut input), Ok(header));
    prop_assert_eq!(decode_request(&mut input, version), Ok(request));

    let response = R::Response::sample(draw, R::Response::form(version));
    let parts = encode_response::<R>(correlation_id, version, &response);
    let frame = unframed(in_memory(parts).expect("samples lie in memory"));
    let mut rest = frame.clone();
    let theirs = TheirResponseHeader::decode(&mut rest, key.response_header_version(version))
        .map_err(|why| TestCaseError::fail(format!("the oracle cannot read the header: {why}")))?;
    prop_assert_eq!(theirs.correlation_id, correlation_id);
    prop_assert_eq!(&rest, &response.to_bytes(version), "version {}", version);
    prop_assert_eq!(decode_response::<R>(frame, version), Ok((correlation_id, response)));
    Ok(())
}

macro_rules! apis {
    ($($module:ident $request:ident $response:ident;)*) => {$(
        #[test]
        fn $module() {
            check_api::<
                api::$module::$request,
                kafka_protocol::messages::$request,
                kafka_protocol::messages::$response,
            >();
        }
    )*};
}

apis! {
    add_offsets_to_txn AddOffsetsToTxnRequest AddOffsetsToTxnResponse;
    add_partitions_to_txn AddPartitionsToTxnRequest AddPartitionsToTxnResponse;
    add_raft_voter AddRaftVoterRequest AddRaftVoterResponse;
    alter_client_quotas AlterClientQuotasRequest AlterClientQuotasResponse;
    alter_configs AlterConfigsRequest AlterConfigsResponse;
    alter_partition_reassignments AlterPartitionReassignmentsRequest AlterPartitionReassignmentsResponse;
    alter_replica_log_dirs AlterReplicaLogDirsRequest AlterReplicaLogDirsResponse;
    alter_user_scram_credentials AlterUserScramCredentialsRequest AlterUserScramCredentialsResponse;
    api_versions ApiVersionsRequest ApiVersionsResponse;
    consumer_group_describe ConsumerGroupDescribeRequest ConsumerGroupDescribeResponse;
    consumer_group_heartbeat ConsumerGroupHeartbeatRequest ConsumerGroupHeartbeatResponse;
    create_acls CreateAclsRequest CreateAclsResponse;
    create_delegation_token CreateDelegationTokenRequest CreateDelegationTokenResponse;
    create_partitions CreatePartitionsRequest CreatePartitionsResponse;
    create_topics CreateTopicsRequest CreateTopicsResponse;
    delete_acls DeleteAclsRequest DeleteAclsResponse;
    delete_groups DeleteGroupsRequest DeleteGroupsResponse;
    delete_records DeleteRecordsRequest DeleteRecordsResponse;
    delete_topics DeleteTopicsRequest DeleteTopicsResponse;
    describe_acls DescribeAclsRequest DescribeAclsResponse;
    describe_client_quotas DescribeClientQuotasRequest DescribeClientQuotasResponse;
    describe_cluster DescribeClusterRequest DescribeClusterResponse;
    describe_configs DescribeConfigsRequest DescribeConfigsResponse;
    describe_delegation_token DescribeDelegationTokenRequest DescribeDelegationTokenResponse;
    describe_groups DescribeGroupsRequest DescribeGroupsResponse;
    describe_log_dirs DescribeLogDirsRequest DescribeLogDirsResponse;
    describe_producers DescribeProducersRequest DescribeProducersResponse;
    describe_quorum DescribeQuorumRequest DescribeQuorumResponse;
    describe_topic_partitions DescribeTopicPartitionsRequest DescribeTopicPartitionsResponse;
    describe_transactions DescribeTransactionsRequest DescribeTransactionsResponse;
    describe_user_scram_credentials DescribeUserScramCredentialsRequest DescribeUserScramCredentialsResponse;
    elect_leaders ElectLeadersRequest ElectLeadersResponse;
    end_txn EndTxnRequest EndTxnResponse;
    expire_delegation_token ExpireDelegationTokenRequest ExpireDelegationTokenResponse;
    fetch FetchRequest FetchResponse;
    find_coordinator FindCoordinatorRequest FindCoordinatorResponse;
    heartbeat HeartbeatRequest HeartbeatResponse;
    incremental_alter_configs IncrementalAlterConfigsRequest IncrementalAlterConfigsResponse;
    init_producer_id InitProducerIdRequest InitProducerIdResponse;
    join_group JoinGroupRequest JoinGroupResponse;
    leave_group LeaveGroupRequest LeaveGroupResponse;
    list_config_resources ListConfigResourcesRequest ListConfigResourcesResponse;
    list_groups ListGroupsRequest ListGroupsResponse;
    list_offsets ListOffsetsRequest ListOffsetsResponse;
    list_partition_reassignments ListPartitionReassignmentsRequest ListPartitionReassignmentsResponse;
    list_transactions ListTransactionsRequest ListTransactionsResponse;
    metadata MetadataRequest MetadataResponse;
    offset_commit OffsetCommitRequest OffsetCommitResponse;
    offset_delete OffsetDeleteRequest OffsetDeleteResponse;
    offset_fetch OffsetFetchRequest OffsetFetchResponse;
    offset_for_leader_epoch OffsetForLeaderEpochRequest OffsetForLeaderEpochResponse;
    produce ProduceRequest ProduceResponse;
    remove_raft_voter RemoveRaftVoterRequest RemoveRaftVoterResponse;
    renew_delegation_token RenewDelegationTokenRequest RenewDelegationTokenResponse;
    sasl_authenticate SaslAuthenticateRequest SaslAuthenticateResponse;
    sasl_handshake SaslHandshakeRequest SaslHandshakeResponse;
    share_acknowledge ShareAcknowledgeRequest ShareAcknowledgeResponse;
    share_fetch ShareFetchRequest ShareFetchResponse;
    share_group_describe ShareGroupDescribeRequest ShareGroupDescribeResponse;
    share_group_heartbeat ShareGroupHeartbeatRequest ShareGroupHeartbeatResponse;
    sync_group SyncGroupRequest SyncGroupResponse;
    txn_offset_commit TxnOffsetCommitRequest TxnOffsetCommitResponse;
    unregister_broker UnregisterBrokerRequest UnregisterBrokerResponse;
    update_features UpdateFeaturesRequest UpdateFeaturesResponse;
    write_txn_markers WriteTxnMarkersRequest WriteTxnMarkersResponse;
}

#[test]
fn states_and_offsets_of_share_groups() {
    use api::{share_group_offsets::*, share_group_state::*};
    use kafka_protocol::messages as theirs;
    macro_rules! check {
        ($($request:ident $response:ident;)*) => {$(
            check_api::<$request, theirs::$request, theirs::$response>();
        )*};
    }
    check! {
        InitializeShareGroupStateRequest InitializeShareGroupStateResponse;
        ReadShareGroupStateRequest ReadShareGroupStateResponse;
        WriteShareGroupStateRequest WriteShareGroupStateResponse;
        DeleteShareGroupStateRequest DeleteShareGroupStateResponse;
        ReadShareGroupStateSummaryRequest ReadShareGroupStateSummaryResponse;
        DescribeShareGroupOffsetsRequest DescribeShareGroupOffsetsResponse;
        AlterShareGroupOffsetsRequest AlterShareGroupOffsetsResponse;
        DeleteShareGroupOffsetsRequest DeleteShareGroupOffsetsResponse;
    }
}

#[test]
fn embedded_consumer_protocol() {
    use api::consumer_protocol::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
    use kafka_protocol::messages;
    proptest!(config(), |(seed: u64, version in 0..=3i16)| {
        let subscription = check::<ConsumerProtocolSubscription, messages::ConsumerProtocolSubscription>(seed, version)?;
        let assignment = check::<ConsumerProtocolAssignment, messages::ConsumerProtocolAssignment>(seed, version)?;
        prop_assert!(subscription && assignment);
    });
}

/// Checks in all versions that our encoding equals Kafka's, and that decoding returns the fields that the version has.
/// For messages that the oracle does not support.
pub fn check_written_by_kafka<M: Message + Clone + PartialEq + std::fmt::Debug>(
    written_by_kafka: &[&str],
    message: &M,
    readable: impl Fn(M, i16) -> M,
) {
    for (version, expected) in (0..).zip(written_by_kafka) {
        let bytes = message.to_bytes(version);
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, *expected, "version {version}");
        assert_eq!(read::<M>(bytes, version), Ok(readable(message.clone(), version)), "version {version}");
    }
}

/// The oracle does not support this API. The tests in [`api::streams_group_heartbeat`] compare it with bytes written by
/// Kafka.
#[test]
fn streams_group_heartbeat() {
    use api::streams_group_heartbeat::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
    proptest!(config(), |(seed: u64, version in StreamsGroupHeartbeatRequest::VERSIONS)| {
        check_alone::<StreamsGroupHeartbeatRequest>(seed, version)?;
        check_alone::<StreamsGroupHeartbeatResponse>(seed, version)?;
    });
}

/// The oracle does not support these. The tests in [`api::offsets_topic`] compare them with bytes written by Kafka.
#[test]
fn records_of_the_offsets_topic() {
    use api::offsets_topic::{GroupMetadataKey, GroupMetadataValue, OffsetCommitKey, OffsetCommitValue};
    proptest!(config(), |(seed: u64, version in 0..=4i16)| {
        check_alone::<OffsetCommitKey>(seed, version)?;
        check_alone::<OffsetCommitValue>(seed, version)?;
        check_alone::<GroupMetadataKey>(seed, version)?;
        check_alone::<GroupMetadataValue>(seed, version)?;
    });
}
