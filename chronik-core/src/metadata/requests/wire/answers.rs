//! The controller's answers to the requests of other nodes, in Protocol Buffers.

use super::{ObstacleField, demotion_reason_fields, demotion_reasons_from, named_log, ordered};
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset, ProducerId};
use crate::metadata::controller::{AlterPartitionError, AlteredPartition, HeartbeatAnswer, ProducerIdBlock};
use crate::metadata::demotion_reasons::{BrokerDemotionReasons, DemotionReasons};
use crate::metadata::raft::{VoterChangeError, VoterDelay, VoterStep};
use crate::metadata::records::LogRecord;
use crate::metadata::requests::{Answer, NotARequest, RequestError};
use crate::metadata::snapshot::log_record;
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone, PartialEq, Message)]
pub struct AnswerEnvelope {
    #[prost(oneof = "Said", tags = "1, 2, 3, 4, 5, 6, 7, 9, 15")]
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
    #[prost(message, tag = "9")]
    RemoteBatch(RemoteBatchAnswer),
    #[prost(message, tag = "15")]
    Decided(()),
}

#[derive(Clone, PartialEq, Message)]
struct RemoteBatchAnswer {
    #[prost(bool, repeated, tag = "1")]
    hold: Vec<bool>,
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

impl From<&Answer> for AnswerEnvelope {
    fn from(answer: &Answer) -> Self {
        let said = match answer {
            Answer::Refused(refusal) => Said::Refused(refusal.into()),
            Answer::Registered { broker_epoch } => Said::Registered(broker_epoch.0),
            Answer::Heartbeat(HeartbeatAnswer { fenced, may_stop, demotion_reasons }) => {
                let broker = |(node, demotion_reasons): (&NodeId, &BrokerDemotionReasons)| BrokerSaid {
                    node: node.0,
                    obstacles: demotion_reason_fields(demotion_reasons),
                };
                let link = |(one, other): &(NodeId, NodeId)| LinkSaid { one: one.0, other: other.0 };
                Said::Heartbeat(HeartbeatSaid {
                    fenced: *fenced,
                    may_stop: *may_stop,
                    brokers: demotion_reasons.brokers.iter().map(broker).collect(),
                    cut_links: demotion_reasons.cut_links.iter().map(link).collect(),
                })
            }
            Answer::AlterPartitions(partitions) => Said::AlterPartitions(AlterPartitionsAnswer {
                partitions: partitions.iter().map(|(log, outcome)| altered_answer(log, outcome)).collect(),
            }),
            Answer::ProducerIds(block) => {
                Said::ProducerIds(ProducerIdsAnswer { first: block.first.0, count: block.count })
            }
            Answer::Forwarded { frame } => Said::Forwarded(frame.clone()),
            Answer::RemoteBatch(hold) => Said::RemoteBatch(RemoteBatchAnswer { hold: hold.clone() }),
            Answer::Decided => Said::Decided(()),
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
                    brokers.insert(NodeId(broker.node), demotion_reasons_from(broker.obstacles)?);
                }
                let links = cut_links.into_iter().map(|link| (NodeId(link.one), NodeId(link.other)));
                let cut_links = ordered(links, "the order of links")?;
                let demotion_reasons = Arc::new(DemotionReasons { brokers, cut_links });
                Answer::Heartbeat(HeartbeatAnswer { fenced, may_stop, demotion_reasons })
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
            Said::RemoteBatch(answer) => Answer::RemoteBatch(answer.hold),
            Said::Decided(()) => Answer::Decided,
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
