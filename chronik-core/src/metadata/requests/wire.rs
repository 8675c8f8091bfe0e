//! The encoding of requests and answers: Protocol Buffers, declared by derive macros.
//!
//! Tags are never reused. Node ids are `sint32`, so that −1 ("none") has a short encoding.

use super::{Answer, FORWARD_BYTES_MAX, ForwardedClient, NotARequest, REQUEST_BYTES_MAX, Request, RequestError};
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset, ProducerId, TopicId};
use crate::metadata::controller::{
    AlterPartitionError, AlterPartitions, AlteredPartition, Heartbeat, HeartbeatAnswer, Lost, ProducerIdBlock,
    Registration, WantedInSync,
};
use crate::metadata::image::Listener;
use crate::metadata::obstacles::{BrokerObstacles, Obstacle, Obstacles};
use crate::metadata::raft::{VoterChange, VoterChangeError, VoterDelay, VoterStep};
use crate::metadata::records::{FeatureRangeRecord, ListenerRecord, LogRecord, RemoteRecord};
use crate::metadata::snapshot::{feature_records, listener_records, log_record};
use bytes::Bytes;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

#[derive(Clone, PartialEq, Message)]
pub(super) struct RequestEnvelope {
    #[prost(oneof = "Ask", tags = "1, 2, 3, 4, 5, 6, 7")]
    ask: Option<Ask>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum Ask {
    #[prost(message, tag = "1")]
    Register(RegisterAsk),
    #[prost(message, tag = "2")]
    Heartbeat(HeartbeatAsk),
    #[prost(message, tag = "3")]
    AlterPartitions(AlterPartitionsAsk),
    #[prost(int64, tag = "4")]
    AllocateProducerIds(i64),
    #[prost(message, tag = "5")]
    Forward(ForwardAsk),
    #[prost(message, tag = "6")]
    Voter(VoterAsk),
    #[prost(message, tag = "7")]
    Remote(RemoteRecord),
}

#[derive(Clone, PartialEq, Message)]
struct RegisterAsk {
    #[prost(sint32, tag = "1")]
    node: i32,
    #[prost(bytes = "vec", tag = "2")]
    incarnation: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    directory_id: Vec<u8>,
    #[prost(string, optional, tag = "4")]
    rack: Option<String>,
    #[prost(message, repeated, tag = "5")]
    listeners: Vec<ListenerRecord>,
    #[prost(bool, tag = "6")]
    clean: bool,
    #[prost(message, repeated, tag = "7")]
    damaged: Vec<LogRecord>,
    #[prost(string, optional, tag = "8")]
    replication_address: Option<String>,
    #[prost(message, repeated, tag = "9")]
    features: Vec<FeatureRangeRecord>,
    /// The broker epoch of the previous registration.
    #[prost(int64, optional, tag = "10")]
    after: Option<i64>,
    #[prost(message, repeated, tag = "11")]
    missing: Vec<LogRecord>,
}

#[derive(Clone, PartialEq, Message)]
struct HeartbeatAsk {
    #[prost(int64, tag = "1")]
    broker_epoch: i64,
    #[prost(int64, tag = "2")]
    applied: i64,
    #[prost(message, repeated, tag = "3")]
    offline: Vec<LogRecord>,
    #[prost(bool, tag = "4")]
    wants_shutdown: bool,
    /// This and the next field are only for nodes whose revision of the protocol includes them.
    #[prost(message, repeated, tag = "5")]
    obstacles: Vec<ObstacleField>,
    #[prost(sint32, repeated, tag = "6")]
    unreachable: Vec<i32>,
}

#[derive(Clone, PartialEq, Message)]
struct ObstacleField {
    #[prost(enumeration = "ObstacleCode", tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    description: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
enum ObstacleCode {
    None = 0,
    NoRoom = 1,
    Certificate = 2,
}

#[derive(Clone, PartialEq, Message)]
struct AlterPartitionsAsk {
    #[prost(int64, tag = "1")]
    broker_epoch: i64,
    #[prost(int64, tag = "2")]
    seq: i64,
    #[prost(message, repeated, tag = "3")]
    partitions: Vec<WantedAsk>,
}

#[derive(Clone, PartialEq, Message)]
struct WantedAsk {
    #[prost(message, optional, tag = "1")]
    log: Option<LogRecord>,
    #[prost(int32, tag = "2")]
    leader_epoch: i32,
    #[prost(int32, tag = "3")]
    partition_epoch: i32,
    #[prost(message, repeated, tag = "4")]
    isr: Vec<MemberAsk>,
    #[prost(bool, tag = "5")]
    synced: bool,
}

#[derive(Clone, PartialEq, Message)]
struct MemberAsk {
    #[prost(sint32, tag = "1")]
    node: i32,
    #[prost(int64, tag = "2")]
    broker_epoch: i64,
}

#[derive(Clone, PartialEq, Message)]
struct ForwardAsk {
    #[prost(string, tag = "1")]
    listener: String,
    #[prost(bytes = "bytes", tag = "2")]
    frame: Bytes,
    /// Only for nodes whose revision of the protocol includes it.
    #[prost(message, optional, tag = "3")]
    client: Option<ClientAsk>,
}

#[derive(Clone, PartialEq, Message)]
struct ClientAsk {
    #[prost(string, tag = "1")]
    principal: String,
    #[prost(string, tag = "2")]
    method: String,
    /// 4 or 16 bytes.
    #[prost(bytes = "vec", tag = "3")]
    address: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct VoterAsk {
    #[prost(sint32, tag = "1")]
    node: i32,
    #[prost(bytes = "vec", tag = "2")]
    directory_id: Vec<u8>,
    #[prost(bool, tag = "3")]
    votes: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct AnswerEnvelope {
    #[prost(oneof = "Said", tags = "1, 2, 3, 4, 5, 6, 7, 8")]
    said: Option<Said>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum Said {
    #[prost(message, tag = "1")]
    Refused(RefusedAnswer),
    #[prost(int64, tag = "2")]
    Registered(i64),
    #[prost(message, tag = "3")]
    Heartbeat(HeartbeatSaid),
    #[prost(message, tag = "4")]
    AlterPartitions(AlterPartitionsAnswer),
    #[prost(bytes = "bytes", tag = "5")]
    Forwarded(Bytes),
    #[prost(message, tag = "6")]
    ProducerIds(ProducerIdsAnswer),
    #[prost(enumeration = "VoterCode", tag = "7")]
    Voter(i32),
    #[prost(bool, tag = "8")]
    Remote(bool),
}

#[derive(Clone, PartialEq, Message)]
struct RefusedAnswer {
    #[prost(enumeration = "RequestErrorCode", tag = "1")]
    code: i32,
    #[prost(sint32, optional, tag = "2")]
    leader: Option<i32>,
    #[prost(string, tag = "3")]
    why: String,
    /// The broker epoch of the current registration.
    #[prost(int64, optional, tag = "4")]
    broker_epoch: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
enum RequestErrorCode {
    None = 0,
    NotController = 1,
    NotRegistered = 2,
    StaleBrokerEpoch = 3,
    NotAdmitted = 4,
    Decided = 5,
    Unknown = 6,
    Invalid = 7,
    ProducerIdsExhausted = 8,
    RegisteredSince = 9,
}

#[derive(Clone, PartialEq, Message)]
struct HeartbeatSaid {
    #[prost(bool, tag = "1")]
    fenced: bool,
    #[prost(bool, tag = "2")]
    may_stop: bool,
    /// This and the next field are only for nodes whose revision of the protocol includes them.
    #[prost(message, repeated, tag = "3")]
    brokers: Vec<BrokerSaid>,
    #[prost(message, repeated, tag = "4")]
    cut_links: Vec<LinkSaid>,
}

#[derive(Clone, PartialEq, Message)]
struct BrokerSaid {
    #[prost(sint32, tag = "1")]
    node: i32,
    #[prost(message, repeated, tag = "2")]
    obstacles: Vec<ObstacleField>,
}

#[derive(Clone, PartialEq, Message)]
struct LinkSaid {
    #[prost(sint32, tag = "1")]
    one: i32,
    #[prost(sint32, tag = "2")]
    other: i32,
}

#[derive(Clone, PartialEq, Message)]
struct ProducerIdsAnswer {
    #[prost(int64, tag = "1")]
    first: i64,
    #[prost(int64, tag = "2")]
    count: i64,
}

#[derive(Clone, PartialEq, Message)]
struct AlterPartitionsAnswer {
    #[prost(message, repeated, tag = "1")]
    partitions: Vec<AlteredAnswer>,
}

#[derive(Clone, PartialEq, Message)]
struct AlteredAnswer {
    #[prost(message, optional, tag = "1")]
    log: Option<LogRecord>,
    #[prost(enumeration = "AlterCode", tag = "2")]
    code: i32,
    /// The leader, or the replica that is not eligible.
    #[prost(sint32, optional, tag = "3")]
    node: Option<i32>,
    #[prost(int32, tag = "4")]
    leader_epoch: i32,
    #[prost(int32, tag = "5")]
    partition_epoch: i32,
    #[prost(int32, repeated, tag = "6")]
    isr: Vec<i32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
enum AlterCode {
    Done = 0,
    StaleBrokerEpoch = 1,
    Decided = 2,
    UnknownTopicOrPartition = 3,
    FencedLeaderEpoch = 4,
    InvalidRequest = 5,
    InvalidUpdateVersion = 6,
    IneligibleReplica = 7,
    UnknownBrokerEpoch = 8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
enum VoterCode {
    Holds = 0,
    UnderWay = 1,
    Absent = 2,
    Behind = 3,
    Busy = 4,
    OtherDirectory = 5,
    LastVoter = 6,
    NoMajority = 7,
}

pub(super) fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

/// The first byte of forwarded messages in both directions: field 5, length-delimited.
const FORWARD: u8 = 0x2a;

pub(super) fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, NotARequest> {
    let had = bytes.len();
    let max = REQUEST_BYTES_MAX + if bytes.first() == Some(&FORWARD) { FORWARD_BYTES_MAX } else { 0 };
    if had > max {
        return Err(NotARequest::TooLarge { bytes: had, max });
    }
    let envelope = M::decode(bytes.clone()).map_err(|why| NotARequest::Malformed(why.to_string()))?;
    // Each message has exactly one encoding. A difference means that a field was skipped or changed when decoding.
    match envelope.encode_to_vec() {
        written if written.is_empty() => Err(NotARequest::UnknownKind),
        written if written == bytes => Ok(envelope),
        _ => Err(NotARequest::UnknownFields),
    }
}

fn obstacle_fields(obstacles: &BrokerObstacles) -> Vec<ObstacleField> {
    let field = |(obstacle, description): (&Obstacle, &String)| {
        let code = match obstacle {
            Obstacle::NoRoom => ObstacleCode::NoRoom,
            Obstacle::Certificate => ObstacleCode::Certificate,
        };
        ObstacleField { code: code.into(), description: description.clone() }
    };
    obstacles.iter().map(field).collect()
}

fn obstacles_from(fields: Vec<ObstacleField>) -> Result<BrokerObstacles, NotARequest> {
    let mut obstacles = BrokerObstacles::new();
    for field in fields {
        let obstacle = match field.code() {
            ObstacleCode::NoRoom => Obstacle::NoRoom,
            ObstacleCode::Certificate => Obstacle::Certificate,
            ObstacleCode::None => return Err(NotARequest::BadField("an obstacle")),
        };
        if obstacles.last_key_value().is_some_and(|(last, _)| *last >= obstacle) {
            return Err(NotARequest::BadField("the order of obstacles"));
        }
        obstacles.insert(obstacle, field.description);
    }
    Ok(obstacles)
}

/// A set that is encoded in ascending order.
fn ordered<T: Ord>(all: impl Iterator<Item = T>, what: &'static str) -> Result<BTreeSet<T>, NotARequest> {
    let mut set = BTreeSet::new();
    for one in all {
        if set.last().is_some_and(|last| *last >= one) {
            return Err(NotARequest::BadField(what));
        }
        set.insert(one);
    }
    Ok(set)
}

fn sixteen(bytes: &[u8], what: &'static str) -> Result<[u8; 16], NotARequest> {
    bytes.try_into().map_err(|_| NotARequest::BadField(what))
}

fn log_id(log: &LogRecord) -> Result<LogId, NotARequest> {
    Ok(LogId { topic: TopicId(sixteen(&log.topic_id, "a topic's id")?), partition: log.partition })
}

fn named_log(log: Option<&LogRecord>) -> Result<LogId, NotARequest> {
    log_id(log.ok_or(NotARequest::BadField("a partition"))?)
}

impl From<&Request> for RequestEnvelope {
    fn from(request: &Request) -> Self {
        let ask = match request {
            Request::Register(registration) => Ask::Register(registration.into()),
            Request::Heartbeat(heartbeat) => Ask::Heartbeat(HeartbeatAsk {
                broker_epoch: heartbeat.broker_epoch.0,
                applied: heartbeat.applied.0,
                offline: heartbeat.offline.iter().map(log_record).collect(),
                wants_shutdown: heartbeat.wants_shutdown,
                obstacles: obstacle_fields(&heartbeat.obstacles),
                unreachable: heartbeat.unreachable.iter().map(|node| node.0).collect(),
            }),
            Request::AlterPartitions(asked) => Ask::AlterPartitions(AlterPartitionsAsk {
                broker_epoch: asked.broker_epoch.0,
                seq: asked.seq,
                partitions: asked.partitions.iter().map(WantedAsk::from).collect(),
            }),
            Request::Remote(commit) => Ask::Remote(commit.into()),
            Request::AllocateProducerIds { broker_epoch } => Ask::AllocateProducerIds(broker_epoch.0),
            Request::Forward { listener, frame, client } => Ask::Forward(ForwardAsk {
                listener: listener.clone(),
                frame: frame.clone(),
                client: client.as_ref().map(ClientAsk::from),
            }),
            Request::Voter(VoterChange { node, directory_id, votes }) => {
                Ask::Voter(VoterAsk { node: node.0, directory_id: directory_id.to_vec(), votes: *votes })
            }
        };
        RequestEnvelope { ask: Some(ask) }
    }
}

impl TryFrom<RequestEnvelope> for Request {
    type Error = NotARequest;
    fn try_from(envelope: RequestEnvelope) -> Result<Self, NotARequest> {
        Ok(match envelope.ask.ok_or(NotARequest::UnknownKind)? {
            Ask::Register(registration) => Request::Register(registration.try_into()?),
            Ask::Heartbeat(asked) => Request::Heartbeat(Heartbeat {
                broker_epoch: Offset(asked.broker_epoch),
                applied: Offset(asked.applied),
                offline: asked.offline.iter().map(log_id).collect::<Result<_, _>>()?,
                wants_shutdown: asked.wants_shutdown,
                obstacles: obstacles_from(asked.obstacles)?,
                unreachable: ordered(asked.unreachable.into_iter().map(NodeId), "the unreachable nodes")?,
            }),
            Ask::AlterPartitions(asked) => Request::AlterPartitions(AlterPartitions {
                broker_epoch: Offset(asked.broker_epoch),
                seq: asked.seq,
                partitions: asked.partitions.into_iter().map(WantedInSync::try_from).collect::<Result<_, _>>()?,
            }),
            Ask::Remote(record) => Request::Remote(record.to_commit(log_id(&record.log)?)),
            Ask::AllocateProducerIds(epoch) => Request::AllocateProducerIds { broker_epoch: Offset(epoch) },
            Ask::Forward(ForwardAsk { listener, frame, client }) => {
                let client = client.map(ForwardedClient::try_from).transpose()?;
                Request::Forward { listener, frame, client }
            }
            Ask::Voter(VoterAsk { node, directory_id, votes }) => Request::Voter(VoterChange {
                node: NodeId(node),
                directory_id: sixteen(&directory_id, "a directory's id")?,
                votes,
            }),
        })
    }
}

impl From<&ForwardedClient> for ClientAsk {
    fn from(client: &ForwardedClient) -> Self {
        let address = match client.address {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        };
        ClientAsk { principal: client.principal.to_string(), method: client.method.clone(), address }
    }
}

impl TryFrom<ClientAsk> for ForwardedClient {
    type Error = NotARequest;
    fn try_from(asked: ClientAsk) -> Result<Self, NotARequest> {
        let address = match <[u8; 4]>::try_from(asked.address) {
            Ok(octets) => IpAddr::from(octets),
            Err(other) => IpAddr::from(sixteen(&other, "a client's address")?),
        };
        let principal = asked.principal.parse().map_err(|_| NotARequest::BadField("a client's principal"))?;
        Ok(ForwardedClient { principal, method: asked.method, address })
    }
}

impl From<&Registration> for RegisterAsk {
    fn from(registration: &Registration) -> Self {
        RegisterAsk {
            node: registration.node.0,
            incarnation: registration.incarnation.to_vec(),
            directory_id: registration.directory_id.to_vec(),
            rack: registration.rack.clone(),
            listeners: listener_records(&registration.listeners),
            clean: registration.clean,
            damaged: registration.lost.damaged.iter().map(log_record).collect(),
            missing: registration.lost.missing.iter().map(log_record).collect(),
            replication_address: registration.replication_address.clone(),
            features: feature_records(&registration.features),
            after: registration.after.map(|epoch| epoch.0),
        }
    }
}

impl TryFrom<RegisterAsk> for Registration {
    type Error = NotARequest;
    fn try_from(asked: RegisterAsk) -> Result<Self, NotARequest> {
        let listener = |listener: ListenerRecord| -> Result<Listener, NotARequest> {
            let port = u16::try_from(listener.port).map_err(|_| NotARequest::BadField("a listener's port"))?;
            Ok(Listener { name: listener.name, host: listener.host, port })
        };
        let level = |level: i32| i16::try_from(level).map_err(|_| NotARequest::BadField("a feature's level"));
        let mut features = BTreeMap::new();
        for range in asked.features {
            // The encoding has the features in ascending order.
            if features.last_key_value().is_some_and(|(last, _)| *last >= range.name) {
                return Err(NotARequest::BadField("the features' order"));
            }
            features.insert(range.name, level(range.min)?..=level(range.max)?);
        }
        Ok(Registration {
            node: NodeId(asked.node),
            incarnation: sixteen(&asked.incarnation, "an incarnation")?,
            directory_id: sixteen(&asked.directory_id, "a directory's id")?,
            rack: asked.rack,
            listeners: asked.listeners.into_iter().map(listener).collect::<Result<_, _>>()?,
            clean: asked.clean,
            lost: Lost {
                damaged: asked.damaged.iter().map(log_id).collect::<Result<_, _>>()?,
                missing: asked.missing.iter().map(log_id).collect::<Result<_, _>>()?,
            },
            replication_address: asked.replication_address,
            features,
            after: asked.after.map(Offset),
        })
    }
}

impl From<&WantedInSync> for WantedAsk {
    fn from(wanted: &WantedInSync) -> Self {
        let member = |(node, epoch): &(NodeId, Offset)| MemberAsk { node: node.0, broker_epoch: epoch.0 };
        WantedAsk {
            log: Some(log_record(&wanted.log)),
            leader_epoch: wanted.leader_epoch.0,
            partition_epoch: wanted.partition_epoch,
            isr: wanted.isr.iter().map(member).collect(),
            synced: wanted.synced,
        }
    }
}

impl TryFrom<WantedAsk> for WantedInSync {
    type Error = NotARequest;
    fn try_from(asked: WantedAsk) -> Result<Self, NotARequest> {
        Ok(WantedInSync {
            log: named_log(asked.log.as_ref())?,
            leader_epoch: LeaderEpoch(asked.leader_epoch),
            partition_epoch: asked.partition_epoch,
            isr: asked.isr.iter().map(|member| (NodeId(member.node), Offset(member.broker_epoch))).collect(),
            synced: asked.synced,
        })
    }
}

impl From<&Answer> for AnswerEnvelope {
    fn from(answer: &Answer) -> Self {
        let said = match answer {
            Answer::Refused(refusal) => Said::Refused(refusal.into()),
            Answer::Registered { broker_epoch } => Said::Registered(broker_epoch.0),
            Answer::Heartbeat(HeartbeatAnswer { fenced, may_stop, obstacles }) => {
                let broker = |(node, obstacles): (&NodeId, &BrokerObstacles)| BrokerSaid {
                    node: node.0,
                    obstacles: obstacle_fields(obstacles),
                };
                let link = |(one, other): &(NodeId, NodeId)| LinkSaid { one: one.0, other: other.0 };
                Said::Heartbeat(HeartbeatSaid {
                    fenced: *fenced,
                    may_stop: *may_stop,
                    brokers: obstacles.brokers.iter().map(broker).collect(),
                    cut_links: obstacles.cut_links.iter().map(link).collect(),
                })
            }
            Answer::AlterPartitions(partitions) => Said::AlterPartitions(AlterPartitionsAnswer {
                partitions: partitions.iter().map(|(log, outcome)| altered_answer(log, outcome)).collect(),
            }),
            Answer::ProducerIds(block) => {
                Said::ProducerIds(ProducerIdsAnswer { first: block.first.0, count: block.count })
            }
            Answer::Forwarded { frame } => Said::Forwarded(frame.clone()),
            Answer::Remote(holds) => Said::Remote(*holds),
            Answer::Voter(step) => Said::Voter(VoterCode::from(*step).into()),
        };
        AnswerEnvelope { said: Some(said) }
    }
}

impl TryFrom<AnswerEnvelope> for Answer {
    type Error = NotARequest;
    fn try_from(envelope: AnswerEnvelope) -> Result<Self, NotARequest> {
        Ok(match envelope.said.ok_or(NotARequest::UnknownKind)? {
            Said::Refused(refusal) => Answer::Refused(refusal.try_into()?),
            Said::Registered(epoch) => Answer::Registered { broker_epoch: Offset(epoch) },
            Said::Heartbeat(HeartbeatSaid { fenced, may_stop, brokers: said, cut_links }) => {
                let mut brokers = BTreeMap::new();
                for broker in said {
                    if brokers.last_key_value().is_some_and(|(last, _)| *last >= NodeId(broker.node)) {
                        return Err(NotARequest::BadField("the order of brokers"));
                    }
                    brokers.insert(NodeId(broker.node), obstacles_from(broker.obstacles)?);
                }
                let links = cut_links.into_iter().map(|link| (NodeId(link.one), NodeId(link.other)));
                let cut_links = ordered(links, "the order of links")?;
                let obstacles = Arc::new(Obstacles { brokers, cut_links });
                Answer::Heartbeat(HeartbeatAnswer { fenced, may_stop, obstacles })
            }
            Said::AlterPartitions(answer) => {
                Answer::AlterPartitions(answer.partitions.into_iter().map(altered).collect::<Result<_, _>>()?)
            }
            Said::Forwarded(frame) => Answer::Forwarded { frame },
            Said::Voter(code) => {
                let code =
                    VoterCode::try_from(code).map_err(|_| NotARequest::BadField("the state of a voter change"))?;
                Answer::Voter(code.into())
            }
            Said::Remote(holds) => Answer::Remote(holds),
            Said::ProducerIds(ProducerIdsAnswer { first, count }) => {
                Answer::ProducerIds(ProducerIdBlock { first: ProducerId(first), count })
            }
        })
    }
}

impl From<VoterStep> for VoterCode {
    fn from(step: VoterStep) -> Self {
        match step {
            VoterStep::Holds => VoterCode::Holds,
            VoterStep::UnderWay => VoterCode::UnderWay,
            VoterStep::NotYet(VoterDelay::Absent) => VoterCode::Absent,
            VoterStep::NotYet(VoterDelay::Behind) => VoterCode::Behind,
            VoterStep::NotYet(VoterDelay::Busy) => VoterCode::Busy,
            VoterStep::Refused(VoterChangeError::OtherDirectory) => VoterCode::OtherDirectory,
            VoterStep::Refused(VoterChangeError::LastVoter) => VoterCode::LastVoter,
            VoterStep::Refused(VoterChangeError::NoMajority) => VoterCode::NoMajority,
        }
    }
}

impl From<VoterCode> for VoterStep {
    fn from(code: VoterCode) -> Self {
        match code {
            VoterCode::Holds => VoterStep::Holds,
            VoterCode::UnderWay => VoterStep::UnderWay,
            VoterCode::Absent => VoterStep::NotYet(VoterDelay::Absent),
            VoterCode::Behind => VoterStep::NotYet(VoterDelay::Behind),
            VoterCode::Busy => VoterStep::NotYet(VoterDelay::Busy),
            VoterCode::OtherDirectory => VoterStep::Refused(VoterChangeError::OtherDirectory),
            VoterCode::LastVoter => VoterStep::Refused(VoterChangeError::LastVoter),
            VoterCode::NoMajority => VoterStep::Refused(VoterChangeError::NoMajority),
        }
    }
}

impl From<&RequestError> for RefusedAnswer {
    fn from(refusal: &RequestError) -> Self {
        let mut broker_epoch = None;
        let (code, leader, why) = match refusal {
            RequestError::NotController { leader } => (RequestErrorCode::NotController, leader.map(|node| node.0), ""),
            RequestError::NotRegistered => (RequestErrorCode::NotRegistered, None, ""),
            RequestError::StaleBrokerEpoch => (RequestErrorCode::StaleBrokerEpoch, None, ""),
            RequestError::NotAdmitted(why) => (RequestErrorCode::NotAdmitted, None, why.as_str()),
            RequestError::RegisteredSince { present } => {
                broker_epoch = present.map(|epoch| epoch.0);
                (RequestErrorCode::RegisteredSince, None, "")
            }
            RequestError::Decided => (RequestErrorCode::Decided, None, ""),
            RequestError::Unknown => (RequestErrorCode::Unknown, None, ""),
            RequestError::Invalid(why) => (RequestErrorCode::Invalid, None, why.as_str()),
            RequestError::ProducerIdsExhausted => (RequestErrorCode::ProducerIdsExhausted, None, ""),
        };
        RefusedAnswer { code: code.into(), leader, why: why.to_owned(), broker_epoch }
    }
}

impl TryFrom<RefusedAnswer> for RequestError {
    type Error = NotARequest;
    fn try_from(answer: RefusedAnswer) -> Result<Self, NotARequest> {
        let RefusedAnswer { code, leader, why, broker_epoch } = answer;
        let refusal = match RequestErrorCode::try_from(code) {
            Ok(RequestErrorCode::NotController) => RequestError::NotController { leader: leader.map(NodeId) },
            Ok(RequestErrorCode::NotRegistered) => RequestError::NotRegistered,
            Ok(RequestErrorCode::StaleBrokerEpoch) => RequestError::StaleBrokerEpoch,
            Ok(RequestErrorCode::NotAdmitted) => RequestError::NotAdmitted(why.clone()),
            Ok(RequestErrorCode::RegisteredSince) => {
                RequestError::RegisteredSince { present: broker_epoch.map(Offset) }
            }
            Ok(RequestErrorCode::Decided) => RequestError::Decided,
            Ok(RequestErrorCode::Unknown) => RequestError::Unknown,
            Ok(RequestErrorCode::Invalid) => RequestError::Invalid(why.clone()),
            Ok(RequestErrorCode::ProducerIdsExhausted) => RequestError::ProducerIdsExhausted,
            Ok(RequestErrorCode::None) | Err(_) => return Err(NotARequest::BadField("a refusal's code")),
        };
        // Fields that do not belong to this refusal would be ignored silently.
        if RefusedAnswer::from(&refusal) != (RefusedAnswer { code, leader, why, broker_epoch }) {
            return Err(NotARequest::UnknownFields);
        }
        Ok(refusal)
    }
}

fn altered_answer(log: &LogId, outcome: &Result<AlteredPartition, AlterPartitionError>) -> AlteredAnswer {
    let refused = |code: AlterCode, node: Option<NodeId>| AlteredAnswer {
        log: Some(log_record(log)),
        code: code.into(),
        node: node.map(|node| node.0),
        ..AlteredAnswer::default()
    };
    match outcome {
        Ok(done) => AlteredAnswer {
            leader_epoch: done.leader_epoch.0,
            partition_epoch: done.partition_epoch,
            isr: done.isr.iter().map(|node| node.0).collect(),
            ..refused(AlterCode::Done, done.leader)
        },
        Err(AlterPartitionError::StaleBrokerEpoch) => refused(AlterCode::StaleBrokerEpoch, None),
        Err(AlterPartitionError::UnknownBrokerEpoch) => refused(AlterCode::UnknownBrokerEpoch, None),
        Err(AlterPartitionError::Decided) => refused(AlterCode::Decided, None),
        Err(AlterPartitionError::UnknownTopicOrPartition) => refused(AlterCode::UnknownTopicOrPartition, None),
        Err(AlterPartitionError::FencedLeaderEpoch) => refused(AlterCode::FencedLeaderEpoch, None),
        Err(AlterPartitionError::InvalidRequest) => refused(AlterCode::InvalidRequest, None),
        Err(AlterPartitionError::InvalidUpdateVersion) => refused(AlterCode::InvalidUpdateVersion, None),
        Err(AlterPartitionError::IneligibleReplica(node)) => refused(AlterCode::IneligibleReplica, Some(*node)),
    }
}

fn altered(answer: AlteredAnswer) -> Result<(LogId, Result<AlteredPartition, AlterPartitionError>), NotARequest> {
    let log = named_log(answer.log.as_ref())?;
    let refusal = match AlterCode::try_from(answer.code).map_err(|_| NotARequest::BadField("an outcome's code"))? {
        AlterCode::Done => None,
        AlterCode::StaleBrokerEpoch => Some(AlterPartitionError::StaleBrokerEpoch),
        AlterCode::UnknownBrokerEpoch => Some(AlterPartitionError::UnknownBrokerEpoch),
        AlterCode::Decided => Some(AlterPartitionError::Decided),
        AlterCode::UnknownTopicOrPartition => Some(AlterPartitionError::UnknownTopicOrPartition),
        AlterCode::FencedLeaderEpoch => Some(AlterPartitionError::FencedLeaderEpoch),
        AlterCode::InvalidRequest => Some(AlterPartitionError::InvalidRequest),
        AlterCode::InvalidUpdateVersion => Some(AlterPartitionError::InvalidUpdateVersion),
        AlterCode::IneligibleReplica => {
            let node = answer.node.ok_or(NotARequest::BadField("the node that is not eligible"))?;
            Some(AlterPartitionError::IneligibleReplica(NodeId(node)))
        }
    };
    let done = AlteredPartition {
        leader: answer.node.map(NodeId),
        leader_epoch: LeaderEpoch(answer.leader_epoch),
        partition_epoch: answer.partition_epoch,
        isr: answer.isr.iter().copied().map(NodeId).collect(),
    };
    let outcome = refusal.map_or(Ok(done), Err);
    if altered_answer(&log, &outcome) != answer {
        return Err(NotARequest::UnknownFields);
    }
    Ok((log, outcome))
}
