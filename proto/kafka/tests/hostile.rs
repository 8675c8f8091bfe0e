//! Malicious frames: each must be an error, and decoding must not allocate more than a small multiple of the frame's
//! size.
//!
//! A counting allocator measures the peak memory of each thread separately, since tests run in parallel.

use bytes::{BufMut, Bytes, BytesMut};
use chronik_proto_kafka::api::*;
use chronik_proto_kafka::decode::{MEMORY_BASE_BYTES, MEMORY_PER_FRAME_BYTE, Malformed, UNKNOWN_TAGS_MAX};
use chronik_proto_kafka::{DecodeError, Decoder, Message, Request, RequestHeader, decode_request, decode_response};
use proptest::prelude::*;
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    static IN_USE: Cell<usize> = const { Cell::new(0) };
    static PEAK: Cell<usize> = const { Cell::new(0) };
}

fn count(bytes: isize) {
    // The counters are not accessible while a thread ends. Nothing is measured then.
    let _ = IN_USE.try_with(|in_use| {
        let now = in_use.get().saturating_add_signed(bytes);
        in_use.set(now);
        PEAK.with(|peak| peak.set(peak.get().max(now)));
    });
}

struct Counting;

// SAFETY: every call is passed unchanged to the system allocator; counting neither allocates nor unwinds.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        // SAFETY: the caller fulfils the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        count(-(layout.size() as isize));
        // SAFETY: the caller fulfils the same contract.
        unsafe { System.dealloc(memory, layout) }
    }

    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // The old and the new block may exist at the same time.
        count(new_size as isize);
        // SAFETY: the caller fulfils the same contract.
        let moved = unsafe { System.realloc(memory, layout, new_size) };
        count(-(layout.size() as isize));
        moved
    }
}

#[global_allocator]
static COUNTING: Counting = Counting;

/// Runs `work` and returns its result and the peak memory.
fn measured<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let before = IN_USE.with(Cell::get);
    PEAK.with(|peak| peak.set(before));
    let result = work();
    (result, PEAK.with(Cell::get) - before)
}

/// The documented budget, doubled because an array may be reallocated as it grows.
fn memory_max(frame_bytes: usize) -> usize {
    (frame_bytes * MEMORY_PER_FRAME_BYTE + MEMORY_BASE_BYTES) * 2
}

/// Decodes a body as a request and as a response and checks the memory used. Returns the request's error.
fn attack<R: Request>(version: i16, body: &Bytes) -> Result<(), Malformed> {
    fn decode<M: Message>(version: i16, body: &Bytes) -> Result<(), DecodeError> {
        let (result, peak) = measured(|| M::decode(&mut Decoder::new(body.clone()), version).map(drop));
        let max = memory_max(body.len());
        assert!(peak <= max, "{} bytes made {} take {peak}, more than {max}", body.len(), std::any::type_name::<M>());
        result
    }
    let _ = decode::<R::Response>(version, body);
    decode::<R>(version, body).map_err(|error| error.what)
}

/// Calls a function for every API in every version.
macro_rules! every_api {
    ($attack:ident($body:expr)) => {
        every_api!(@of $attack($body)
            add_raft_voter::AddRaftVoterRequest alter_client_quotas::AlterClientQuotasRequest alter_configs::AlterConfigsRequest
            alter_partition_reassignments::AlterPartitionReassignmentsRequest
            alter_replica_log_dirs::AlterReplicaLogDirsRequest api_versions::ApiVersionsRequest
            consumer_group_describe::ConsumerGroupDescribeRequest
            consumer_group_heartbeat::ConsumerGroupHeartbeatRequest
            create_acls::CreateAclsRequest create_partitions::CreatePartitionsRequest create_topics::CreateTopicsRequest
            delete_acls::DeleteAclsRequest delete_groups::DeleteGroupsRequest delete_records::DeleteRecordsRequest
            delete_topics::DeleteTopicsRequest describe_acls::DescribeAclsRequest
            describe_client_quotas::DescribeClientQuotasRequest describe_cluster::DescribeClusterRequest
            describe_configs::DescribeConfigsRequest describe_groups::DescribeGroupsRequest
            describe_log_dirs::DescribeLogDirsRequest describe_producers::DescribeProducersRequest
            describe_quorum::DescribeQuorumRequest describe_topic_partitions::DescribeTopicPartitionsRequest
            elect_leaders::ElectLeadersRequest fetch::FetchRequest find_coordinator::FindCoordinatorRequest
            heartbeat::HeartbeatRequest incremental_alter_configs::IncrementalAlterConfigsRequest
            init_producer_id::InitProducerIdRequest join_group::JoinGroupRequest leave_group::LeaveGroupRequest
            list_config_resources::ListConfigResourcesRequest list_groups::ListGroupsRequest
            list_offsets::ListOffsetsRequest
            list_partition_reassignments::ListPartitionReassignmentsRequest metadata::MetadataRequest
            offset_commit::OffsetCommitRequest offset_delete::OffsetDeleteRequest offset_fetch::OffsetFetchRequest
            offset_for_leader_epoch::OffsetForLeaderEpochRequest produce::ProduceRequest
            remove_raft_voter::RemoveRaftVoterRequest share_group_heartbeat::ShareGroupHeartbeatRequest
            streams_group_heartbeat::StreamsGroupHeartbeatRequest sync_group::SyncGroupRequest
            unregister_broker::UnregisterBrokerRequest update_features::UpdateFeaturesRequest
        )
    };
    (@of $attack:ident($body:expr) $($module:ident::$request:ident)*) => {$(
        for version in $module::$request::VERSIONS {
            let _ = $attack::<$module::$request>(version, $body);
        }
    )*};
}

fn filled(byte: u8, bytes: usize) -> Bytes {
    vec![byte; bytes].into()
}

#[test]
fn a_million_equal_bytes_need_little_memory() {
    // Zeros are empty strings and nulls, ones are empty arrays and counts, and so on. These messages have the most
    // elements for their size.
    for byte in [0, 1, 2, 3, 0x7f, 0x80, 0xff] {
        every_api!(attack(&filled(byte, 1 << 20)));
    }
}

#[test]
fn a_count_of_half_a_million_empty_elements_is_refused() {
    for byte in [0, 1, 2] {
        let mut old = BytesMut::new();
        old.put_i32(500_000);
        old.put_bytes(byte, 1 << 20);
        let old = old.freeze();
        every_api!(attack(&old));
        // 500,001 as a varint.
        let mut compact = BytesMut::from(&b"\xa1\xc2\x1e"[..]);
        compact.put_bytes(byte, 1 << 20);
        let compact = compact.freeze();
        every_api!(attack(&compact));
    }
}

#[test]
fn many_topics_without_names_exceed_the_memory_budget() {
    // Two bytes on the wire and 48 in memory for each.
    let mut body = BytesMut::new();
    body.put_i32(500_000);
    body.put_bytes(0, 1_000_000);
    assert_eq!(attack::<metadata::MetadataRequest>(0, &body.freeze()), Err(Malformed::Memory));
}

#[test]
fn large_real_requests_fit_the_memory_budget() {
    // The highest ratio of memory to size that occurs in practice: very many topics with short names.
    let name = metadata::MetadataRequestTopic { name: Some("t123".into()), ..Default::default() };
    let request = metadata::MetadataRequest { topics: Some(vec![name; 100_000]), ..Default::default() };
    for version in [1, 9] {
        assert_eq!(attack::<metadata::MetadataRequest>(version, &request.to_bytes(version)), Ok(()));
    }
    let partition = fetch::FetchPartition::default();
    let topic = fetch::FetchTopic { topic: "t".into(), partitions: vec![partition; 100_000], ..Default::default() };
    let request = fetch::FetchRequest { topics: vec![topic], ..Default::default() };
    assert_eq!(attack::<fetch::FetchRequest>(4, &request.to_bytes(4)), Ok(()));
}

#[test]
fn counts_above_the_remaining_bytes_are_refused() {
    let refused = |version, body: &'static [u8]| {
        let (result, peak) = measured(|| {
            metadata::MetadataRequest::decode(&mut Decoder::new(Bytes::from_static(body)), version).map(drop)
        });
        assert!(peak <= 64, "took {peak} bytes");
        result.map_err(|error| error.what)
    };
    assert_eq!(refused(1, b"\x7f\xff\xff\xff\x00\x01a"), Err(Malformed::Count));
    assert_eq!(refused(9, b"\xff\xff\xff\xff\x0f\x02a\x00"), Err(Malformed::Count));
    assert_eq!(refused(9, b"\x80\x80\x80\x80\x10"), Err(Malformed::LongVarint));
    assert_eq!(refused(9, b"\x80\x80\x80\x80\x80\x01"), Err(Malformed::LongVarint));
}

#[test]
fn negative_lengths_and_unexpected_nulls_are_refused() {
    let request =
        |version, body: &'static [u8]| attack::<metadata::MetadataRequest>(version, &Bytes::from_static(body));
    // An array of −2 elements; one of −1, which is null, in version 0, which does not allow null; and in version 1,
    // which does.
    assert_eq!(request(1, b"\xff\xff\xff\xfe"), Err(Malformed::NegativeLength));
    assert_eq!(request(0, b"\xff\xff\xff\xff"), Err(Malformed::Null));
    assert_eq!(request(1, b"\xff\xff\xff\xff"), Ok(()));
    // A name of −2 bytes, and a null name.
    assert_eq!(request(1, b"\x00\x00\x00\x01\xff\xfe"), Err(Malformed::NegativeLength));
    assert_eq!(request(1, b"\x00\x00\x00\x01\xff\xff"), Err(Malformed::Null));
    // A name that is longer than the remaining bytes, and one that is not UTF-8.
    assert_eq!(request(1, b"\x00\x00\x00\x01\x7f\xffabc"), Err(Malformed::Truncated));
    assert_eq!(request(1, b"\x00\x00\x00\x01\x00\x02\xc3\x28"), Err(Malformed::NotUtf8));
    // One additional byte.
    assert_eq!(request(1, b"\xff\xff\xff\xff\x00"), Err(Malformed::Trailing));
    // A produce request whose records are −2 bytes long.
    let produce =
        b"\xff\xff\x00\x01\x00\x00\x00\x00\x00\x00\x00\x01\x00\x01t\x00\x00\x00\x01\x00\x00\x00\x00\xff\xff\xff\xfe";
    assert_eq!(attack::<produce::ProduceRequest>(3, &Bytes::from_static(produce)), Err(Malformed::NegativeLength));
}

/// Empty tagged fields with increasing tags.
fn tags(count: u32) -> BytesMut {
    fn put_varint(out: &mut BytesMut, mut value: u32) {
        while value >= 0x80 {
            out.put_u8(value as u8 | 0x80);
            value >>= 7;
        }
        out.put_u8(value as u8);
    }
    let mut out = BytesMut::new();
    put_varint(&mut out, count);
    for tag in 0..count {
        put_varint(&mut out, 1000 + tag);
        out.put_u8(0);
    }
    out
}

#[test]
fn millions_of_tagged_fields_are_refused_without_allocating() {
    let many = tags(5_000_000).freeze();
    let few = tags(UNKNOWN_TAGS_MAX).freeze();
    let one_too_many = tags(UNKNOWN_TAGS_MAX + 1).freeze();
    // A heartbeat of version 4: group, generation, member, instance, and then the tagged fields.
    let heartbeat = |tags: &Bytes| Bytes::from([b"\x02g\x00\x00\x00\x01\x02m\x00", &tags[..]].concat());
    for (tags, expected) in [(&many, Err(Malformed::Tags)), (&one_too_many, Err(Malformed::Tags)), (&few, Ok(()))] {
        assert_eq!(attack::<heartbeat::HeartbeatRequest>(4, &heartbeat(tags)), expected);
        let with_header = Bytes::from([&tags[..], &heartbeat(&Bytes::from_static(b"\x00"))].concat());
        let mut input = Decoder::new(with_header);
        let (result, peak) = measured(|| decode_request::<heartbeat::HeartbeatRequest>(&mut input, 4).map(drop));
        assert_eq!(result.map_err(|error| error.what), expected);
        assert!(peak <= 256, "took {peak} bytes");
    }
}

#[test]
fn nested_sections_of_tagged_fields_are_limited() {
    // Each of many groups has the maximum number of unknown fields. Their number is limited for each group, and their
    // size by the frame. None of them is stored.
    let tags = tags(UNKNOWN_TAGS_MAX).freeze();
    let mut body = BytesMut::new();
    // 10,001 as a varint: an OffsetFetch of 10,000 groups.
    body.put_slice(b"\x91\x4e");
    for _ in 0..10_000 {
        body.put_slice(b"\x02g\x01");
        body.put_slice(&tags);
    }
    body.put_slice(b"\x00\x00");
    let body = body.freeze();
    let decode = || offset_fetch::OffsetFetchRequest::decode(&mut Decoder::new(body.clone()), 8);
    let (result, peak) = measured(decode);
    assert_eq!(result.map(|request| request.groups.len()), Ok(10_000));
    assert!(peak < 3 * body.len(), "took {peak} of {}", body.len());
}

#[test]
fn truncated_and_invalid_headers_are_errors() {
    let whole = b"\x00\x12\x00\x03\x00\x00\x00\x07\x00\x03abc";
    for at in 0..whole.len() {
        assert!(RequestHeader::decode(&mut Decoder::new(Bytes::from_static(&whole[..at]))).is_err());
    }
    let lies = Bytes::from_static(b"\x00\x12\x00\x03\x00\x00\x00\x07\x7f\xffabc");
    assert_eq!(RequestHeader::decode(&mut Decoder::new(lies)).map_err(|error| error.what), Err(Malformed::Truncated));
    assert!(decode_response::<fetch::FetchRequest>(Bytes::from_static(b"\x00\x00\x00"), 12).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    /// Random bytes must not cause a panic or exceed the memory budget.
    #[test]
    fn random_bytes_stay_within_the_budget(
        body in proptest::collection::vec(prop_oneof![0u8..4, any::<u8>()], 0..300),
    ) {
        every_api!(attack(&body.clone().into()));
    }
}

fn string(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as i16).to_be_bytes(), bytes].concat()
}

/// The names that a DeleteGroups request with these bytes is decoded to.
fn group_names(names: &[&[u8]]) -> Result<Vec<String>, Malformed> {
    let mut body = (names.len() as i32).to_be_bytes().to_vec();
    body.extend(names.iter().flat_map(|name| string(name)));
    let request: delete_groups::DeleteGroupsRequest =
        decode_request(&mut Decoder::new(body.into()), 0).map_err(|error| error.what)?;
    Ok(request.groups_names.iter().map(ToString::to_string).collect())
}

#[test]
fn names_that_are_not_utf8_stay_different() {
    let names =
        group_names(&[b"b\xe4r", b"b\xf6r", b"b\xef\xbf\xbdr", b"\xe4\xff", b"\xef\xbf\xbdE4\xff", b"\xe2\x82"]);
    let expected = ["b?E4r", "b?F6r", "b?r", "?E4?FF", "??E4?FF", "?E2?82"].map(|name| name.replace('?', "\u{fffd}"));
    assert_eq!(names, Ok(expected.to_vec()));
}

#[test]
fn converted_strings_keep_the_limits_of_length_and_memory() {
    assert_eq!(group_names(&[&[0xff; 6553]]).map(|names| names[0].len()), Ok(32_765));
    assert_eq!(group_names(&[&[0xff; 6554]]), Err(Malformed::LongString));
    assert!(group_names(&vec![&b"ab"[..]; 10_000]).is_ok());
    assert_eq!(group_names(&vec![&b"\xff\xff"[..]; 10_000]), Err(Malformed::Memory));
    let header = [vec![0; 8], string(&[0xff; 20_000])].concat();
    let client_id = RequestHeader::decode(&mut Decoder::new(header.into())).map(|header| header.client_id);
    assert_eq!(client_id, Ok(Some("\u{fffd}".repeat(10_922).into())));
}
