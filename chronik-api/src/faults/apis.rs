//! The APIs that rules look into: what a request concerns, and its response with an error.
//!
//! Requests for several topics or partitions are split. The broker handles the parts that a rule does not select, and the
//! response has both results. Other APIs can only be delayed and lost.

mod parts;
mod shares;
mod whole;

use super::rule::Selection;
use bytes::Bytes;
use chronik_core::metadata::Image;
use chronik_kafka::answer::Encoded;
use chronik_kafka::resolve;
use chronik_proto_kafka::api::*;
use chronik_proto_kafka::{
    Decoder, ErrorCode, Request, RequestHeader, Uuid, decode_request, decode_response, encode_request, encode_response,
};

pub use parts::fetched;
pub use shares::acquired;

/// A topic or a partition in a request.
#[derive(Clone, Debug)]
pub struct Part {
    pub topic: String,
    pub partition: Option<i32>,
    /// In a produce request, or in the response of a fetch or a share fetch.
    pub records: u64,
}

/// What rules compare with a request.
#[derive(Clone, Debug, Default)]
pub struct Subject {
    pub api: i16,
    pub client_id: String,
    pub groups: Vec<String>,
    /// The member of the first group that has sent the request.
    pub member: Option<String>,
    pub parts: Vec<Part>,
}

/// What the requests of an API name.
#[derive(Clone, Copy)]
pub struct Names {
    pub topics: bool,
    pub partitions: bool,
    pub groups: bool,
    pub member: bool,
    /// It is sent to the leaders of its partitions.
    pub needs_leader: bool,
    /// An error is for single topics or partitions.
    pub is_split: bool,
}

impl Names {
    const NOTHING: Self =
        Self { topics: false, partitions: false, groups: false, member: false, needs_leader: false, is_split: false };
}

/// What a request is read with.
#[derive(Clone, Copy)]
pub struct Reading<'a> {
    pub header: &'a RequestHeader,
    pub image: &'a Image,
}

impl Reading<'_> {
    /// The name of a topic that a message has by name or by id.
    fn topic(self, name: &str, id: Uuid) -> String {
        let by_id = self.image.topic_by_id(resolve::topic_id(id)).filter(|_| name.is_empty());
        by_id.map_or(name, |topic| &topic.name).to_owned()
    }
}

trait Target: Request<Response: Send + 'static> {
    const NAMES: Names;

    /// Adds the groups, the member and the parts.
    fn describe(&self, _: Reading<'_>, _: &mut Subject) {}

    /// Removes the selected parts from the request. Returns their response, and whether the broker must handle the rest.
    fn refuse(&mut self, reading: Reading<'_>, selection: &Selection, code: i16) -> (Self::Response, bool);

    /// Adds the refused parts to the response for the rest.
    fn merge(_rest: &mut Self::Response, _refused: Self::Response) {}
}

/// A request that gets an error.
pub struct Refused {
    /// The request that the broker must handle instead, without its length prefix.
    pub rest: Option<Bytes>,
    /// Makes the whole response, from the one for the rest without its length prefix. `None` if that cannot be read.
    pub respond: Box<dyn FnOnce(Option<Bytes>) -> Option<Encoded> + Send>,
}

/// An API. Its functions get the body of a request, and return `None` if it is malformed.
pub struct Api {
    pub key: i16,
    pub name: &'static str,
    pub names: Names,
    pub describe: fn(Reading<'_>, Decoder, &mut Subject) -> Option<()>,
    pub refuse: fn(Reading<'_>, Decoder, &Selection, ErrorCode) -> Option<Refused>,
}

const fn api<R: Target>() -> Api {
    Api {
        key: R::KEY,
        name: R::NAME,
        names: R::NAMES,
        describe: |reading, body, subject| read::<R>(reading.header, body).map(|it| it.describe(reading, subject)),
        refuse: refuse::<R>,
    }
}

pub static APIS: &[Api] = &[
    api::<produce::ProduceRequest>(),
    api::<fetch::FetchRequest>(),
    api::<list_offsets::ListOffsetsRequest>(),
    api::<metadata::MetadataRequest>(),
    api::<offset_commit::OffsetCommitRequest>(),
    api::<offset_fetch::OffsetFetchRequest>(),
    api::<find_coordinator::FindCoordinatorRequest>(),
    api::<join_group::JoinGroupRequest>(),
    api::<heartbeat::HeartbeatRequest>(),
    api::<leave_group::LeaveGroupRequest>(),
    api::<sync_group::SyncGroupRequest>(),
    api::<create_topics::CreateTopicsRequest>(),
    api::<delete_topics::DeleteTopicsRequest>(),
    api::<init_producer_id::InitProducerIdRequest>(),
    api::<offset_for_leader_epoch::OffsetForLeaderEpochRequest>(),
    api::<add_partitions_to_txn::AddPartitionsToTxnRequest>(),
    api::<add_offsets_to_txn::AddOffsetsToTxnRequest>(),
    api::<end_txn::EndTxnRequest>(),
    api::<txn_offset_commit::TxnOffsetCommitRequest>(),
    api::<consumer_group_heartbeat::ConsumerGroupHeartbeatRequest>(),
    api::<share_group_heartbeat::ShareGroupHeartbeatRequest>(),
    api::<share_fetch::ShareFetchRequest>(),
    api::<share_acknowledge::ShareAcknowledgeRequest>(),
    api::<streams_group_heartbeat::StreamsGroupHeartbeatRequest>(),
];

pub fn find(key: i16) -> Option<&'static Api> {
    APIS.iter().find(|api| api.key == key)
}

/// Decodes the body of a request. `None` if it is malformed, or has a version that the broker does not serve.
pub fn read<R: Request>(header: &RequestHeader, mut body: Decoder) -> Option<R> {
    R::VERSIONS.contains(&header.api_version).then(|| decode_request(&mut body, header.api_version).ok())?
}

/// Encodes a request with this header, without its length prefix. **Copies** its records.
pub fn frame<R: Request>(header: &RequestHeader, request: &R) -> Bytes {
    let encoded = encode_request(request, header.api_version, header.correlation_id, header.client_id.as_deref());
    Bytes::from(encoded.concat()).slice(4..)
}

fn refuse<R: Target>(reading: Reading<'_>, body: Decoder, selection: &Selection, code: ErrorCode) -> Option<Refused> {
    let mut request = read::<R>(reading.header, body)?;
    let (refused, has_rest) = request.refuse(reading, selection, code.0);
    let RequestHeader { api_version, correlation_id, .. } = *reading.header;
    let respond = move |rest: Option<Bytes>| {
        let Some(rest) = rest else { return Some(encode_response::<R>(correlation_id, api_version, &refused)) };
        let (_, mut response) = decode_response::<R>(rest, api_version).ok()?;
        R::merge(&mut response, refused);
        Some(encode_response::<R>(correlation_id, api_version, &response))
    };
    Some(Refused { rest: has_rest.then(|| frame(reading.header, &request)), respond: Box::new(respond) })
}
