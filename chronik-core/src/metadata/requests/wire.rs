//! The encoding of requests and answers: Protocol Buffers, declared by derive macros.
//!
//! Tags are never reused. Node ids are `sint32`, so that −1 ("none") has a short encoding.

mod answers;

pub(super) use answers::AnswerEnvelope;

use super::{FORWARD_BYTES_MAX, ForwardedClient, NotARequest, REQUEST_BYTES_MAX, Request};
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset, TopicId};
use crate::metadata::controller::{AlterPartitions, Heartbeat, Lost, Registration, ShortenedLog, WantedInSync};
use crate::metadata::demotion_reasons::{BrokerDemotionReasons, DemotionReason};
use crate::metadata::image::Listener;
use crate::metadata::log_comparison::{LogEnd, ReportedEnd, WatermarkRecord};
use crate::metadata::raft::VoterChange;
use crate::metadata::records::{FeatureRangeRecord, ListenerRecord, LogRecord, RemoteRecord};
use crate::metadata::snapshot::{feature_records, listener_records, log_record};
use crate::partition::watermark::StoredWatermark;
use bytes::Bytes;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

#[derive(Clone, PartialEq, Message)]
pub(super) struct RequestEnvelope {
    #[prost(oneof = "Ask", tags = "1, 2, 3, 4, 5, 6, 8, 9, 10, 11, 14, 15")]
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
    #[prost(message, tag = "8")]
    LogEnds(LogEndsAsk),
    #[prost(message, tag = "9")]
    GiveUpLogs(LeadersAsk),
    #[prost(message, tag = "10")]
    RemoteBatch(RemoteBatchAsk),
    #[prost(message, tag = "11")]
    OfferSpares(LeadersAsk),
    #[prost(message, tag = "14")]
    ShortenedLogs(ShortenedLogsAsk),
    #[prost(message, tag = "15")]
    LeadersLack(LeadersAsk),
}

#[derive(Clone, PartialEq, Message)]
struct ShortenedLogsAsk {
    #[prost(int64, tag = "1")]
    broker_epoch: i64,
    #[prost(message, repeated, tag = "2")]
    logs: Vec<ShortenedLogAsk>,
}

#[derive(Clone, PartialEq, Message)]
struct ShortenedLogAsk {
    #[prost(message, optional, tag = "1")]
    log: Option<LogRecord>,
    #[prost(int32, tag = "2")]
    leader_epoch: i32,
    #[prost(bool, tag = "3")]
    is_whole: bool,
    #[prost(message, optional, tag = "4")]
    stored: Option<WatermarkRecord>,
}

impl ShortenedLogAsk {
    fn of(shortened: &ShortenedLog) -> Self {
        Self {
            log: Some(log_record(&shortened.log)),
            leader_epoch: shortened.leader_epoch.0,
            is_whole: shortened.is_whole,
            stored: shortened.stored.map(WatermarkRecord::of),
        }
    }

    fn to_shortened(&self) -> Result<ShortenedLog, NotARequest> {
        Ok(ShortenedLog {
            log: named_log(self.log.as_ref())?,
            leader_epoch: LeaderEpoch(self.leader_epoch),
            is_whole: self.is_whole,
            stored: self.stored.map(WatermarkRecord::to_watermark),
        })
    }
}

#[derive(Clone, PartialEq, Message)]
struct RemoteBatchAsk {
    #[prost(message, repeated, tag = "1")]
    commits: Vec<RemoteRecord>,
}

#[derive(Clone, PartialEq, Message)]
struct LeadersAsk {
    #[prost(message, repeated, tag = "1")]
    leaders: Vec<LeaderAsk>,
}

impl LeadersAsk {
    fn of(epochs: &[(LogId, LeaderEpoch)]) -> Self {
        let one = |(log, epoch): &(_, LeaderEpoch)| LeaderAsk { log: Some(log_record(log)), leader_epoch: epoch.0 };
        Self { leaders: epochs.iter().map(one).collect() }
    }

    fn epochs(&self) -> Result<Vec<(LogId, LeaderEpoch)>, NotARequest> {
        self.leaders.iter().map(|it| Ok((named_log(it.log.as_ref())?, LeaderEpoch(it.leader_epoch)))).collect()
    }
}

#[derive(Clone, PartialEq, Message)]
struct LeaderAsk {
    #[prost(message, optional, tag = "1")]
    log: Option<LogRecord>,
    #[prost(int32, tag = "2")]
    leader_epoch: i32,
}

#[derive(Clone, PartialEq, Message)]
struct LogEndsAsk {
    #[prost(int64, tag = "1")]
    broker_epoch: i64,
    #[prost(message, repeated, tag = "2")]
    ends: Vec<LogEndAsk>,
}

#[derive(Clone, PartialEq, Message)]
struct LogEndAsk {
    #[prost(message, optional, tag = "1")]
    log: Option<LogRecord>,
    #[prost(int32, tag = "2")]
    leader_epoch: i32,
    #[prost(int32, optional, tag = "3")]
    last_epoch: Option<i32>,
    #[prost(int64, tag = "4")]
    end_offset: i64,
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
    #[prost(message, repeated, tag = "12")]
    short: Vec<ShortLogAsk>,
}

#[derive(Clone, PartialEq, Message)]
struct ShortLogAsk {
    #[prost(message, optional, tag = "1")]
    log: Option<LogRecord>,
    #[prost(message, optional, tag = "2")]
    stored: Option<WatermarkRecord>,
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
    Clock = 3,
    SlowStorage = 4,
    LargePackets = 5,
    ClientPort = 6,
    ReadErrors = 7,
    NoDisk = 8,
    Kerberos = 9,
    SlowDisk = 10,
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

fn demotion_reason_fields(demotion_reasons: &BrokerDemotionReasons) -> Vec<ObstacleField> {
    let field = |(reason, description): (&DemotionReason, &String)| {
        let code = match reason {
            DemotionReason::NoSpace => ObstacleCode::NoRoom,
            DemotionReason::Certificate => ObstacleCode::Certificate,
            DemotionReason::Clock => ObstacleCode::Clock,
            DemotionReason::SlowStorage => ObstacleCode::SlowStorage,
            DemotionReason::LargePackets => ObstacleCode::LargePackets,
            DemotionReason::ClientPort => ObstacleCode::ClientPort,
            DemotionReason::ReadErrors => ObstacleCode::ReadErrors,
            DemotionReason::NoDisk => ObstacleCode::NoDisk,
            DemotionReason::Kerberos => ObstacleCode::Kerberos,
            DemotionReason::SlowDisk => ObstacleCode::SlowDisk,
        };
        ObstacleField { code: code.into(), description: description.clone() }
    };
    demotion_reasons.iter().map(field).collect()
}

fn demotion_reasons_from(fields: Vec<ObstacleField>) -> Result<BrokerDemotionReasons, NotARequest> {
    let mut demotion_reasons = BrokerDemotionReasons::new();
    for field in fields {
        let reason = match field.code() {
            ObstacleCode::NoRoom => DemotionReason::NoSpace,
            ObstacleCode::Certificate => DemotionReason::Certificate,
            ObstacleCode::Clock => DemotionReason::Clock,
            ObstacleCode::SlowStorage => DemotionReason::SlowStorage,
            ObstacleCode::LargePackets => DemotionReason::LargePackets,
            ObstacleCode::ClientPort => DemotionReason::ClientPort,
            ObstacleCode::ReadErrors => DemotionReason::ReadErrors,
            ObstacleCode::NoDisk => DemotionReason::NoDisk,
            ObstacleCode::Kerberos => DemotionReason::Kerberos,
            ObstacleCode::SlowDisk => DemotionReason::SlowDisk,
            ObstacleCode::None => return Err(NotARequest::BadField("a demotion reason")),
        };
        if demotion_reasons.last_key_value().is_some_and(|(last, _)| *last >= reason) {
            return Err(NotARequest::BadField("the order of demotion reasons"));
        }
        demotion_reasons.insert(reason, field.description);
    }
    Ok(demotion_reasons)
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
                obstacles: demotion_reason_fields(&heartbeat.demotion_reasons),
                unreachable: heartbeat.unreachable.iter().map(|node| node.0).collect(),
            }),
            Request::AlterPartitions(asked) => Ask::AlterPartitions(AlterPartitionsAsk {
                broker_epoch: asked.broker_epoch.0,
                seq: asked.seq,
                partitions: asked.partitions.iter().map(WantedAsk::from).collect(),
            }),
            Request::LeadersLack(lacking) => Ask::LeadersLack(LeadersAsk::of(lacking)),
            Request::GiveUpLogs(logs) => Ask::GiveUpLogs(LeadersAsk::of(logs)),
            Request::OfferStaleCopies(logs) => Ask::OfferSpares(LeadersAsk::of(logs)),
            Request::LogEnds { broker_epoch, ends } => {
                let one = |it: &ReportedEnd| LogEndAsk {
                    log: Some(log_record(&it.log)),
                    leader_epoch: it.leader_epoch.0,
                    last_epoch: it.end.last_epoch.map(|epoch| epoch.0),
                    end_offset: it.end.offset.0,
                };
                Ask::LogEnds(LogEndsAsk { broker_epoch: broker_epoch.0, ends: ends.iter().map(one).collect() })
            }
            Request::ShortenedLogs { broker_epoch, logs } => Ask::ShortenedLogs(ShortenedLogsAsk {
                broker_epoch: broker_epoch.0,
                logs: logs.iter().map(ShortenedLogAsk::of).collect(),
            }),
            Request::RemoteBatch(commits) => {
                Ask::RemoteBatch(RemoteBatchAsk { commits: commits.iter().map(RemoteRecord::from).collect() })
            }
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
                demotion_reasons: demotion_reasons_from(asked.obstacles)?,
                unreachable: ordered(asked.unreachable.into_iter().map(NodeId), "the unreachable nodes")?,
            }),
            Ask::AlterPartitions(asked) => Request::AlterPartitions(AlterPartitions {
                broker_epoch: Offset(asked.broker_epoch),
                seq: asked.seq,
                partitions: asked.partitions.into_iter().map(WantedInSync::try_from).collect::<Result<_, _>>()?,
            }),
            Ask::ShortenedLogs(asked) => Request::ShortenedLogs {
                broker_epoch: Offset(asked.broker_epoch),
                logs: asked.logs.iter().map(ShortenedLogAsk::to_shortened).collect::<Result<_, _>>()?,
            },
            Ask::LeadersLack(asked) => Request::LeadersLack(asked.epochs()?),
            Ask::GiveUpLogs(asked) => Request::GiveUpLogs(asked.epochs()?),
            Ask::OfferSpares(asked) => Request::OfferStaleCopies(asked.epochs()?),
            Ask::LogEnds(asked) => {
                let one = |it: &LogEndAsk| {
                    let end = LogEnd { last_epoch: it.last_epoch.map(LeaderEpoch), offset: Offset(it.end_offset) };
                    Ok(ReportedEnd {
                        log: named_log(it.log.as_ref())?,
                        leader_epoch: LeaderEpoch(it.leader_epoch),
                        end,
                    })
                };
                let ends = asked.ends.iter().map(one).collect::<Result<_, NotARequest>>()?;
                Request::LogEnds { broker_epoch: Offset(asked.broker_epoch), ends }
            }
            Ask::RemoteBatch(asked) => {
                let one = |record: &RemoteRecord| log_id(&record.log).map(|log| record.to_commit(log));
                Request::RemoteBatch(asked.commits.iter().map(one).collect::<Result<_, _>>()?)
            }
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
        let short = |(log, stored): &(LogId, StoredWatermark)| ShortLogAsk {
            log: Some(log_record(log)),
            stored: Some(WatermarkRecord::of(*stored)),
        };
        RegisterAsk {
            node: registration.node.0,
            incarnation: registration.incarnation.to_vec(),
            directory_id: registration.directory_id.to_vec(),
            rack: registration.rack.clone(),
            listeners: listener_records(&registration.listeners),
            clean: registration.clean,
            damaged: registration.lost.damaged.iter().map(log_record).collect(),
            missing: registration.lost.missing.iter().map(log_record).collect(),
            short: registration.lost.short.iter().map(short).collect(),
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
        let short = |asked: &ShortLogAsk| -> Result<(LogId, StoredWatermark), NotARequest> {
            let stored = asked.stored.ok_or(NotARequest::BadField("a stored high watermark"))?;
            Ok((named_log(asked.log.as_ref())?, stored.to_watermark()))
        };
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
                short: asked.short.iter().map(short).collect::<Result<_, _>>()?,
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
