//! Requests from brokers to the controller and its answers, encoded for [`crate::raft_transport::Message`].
//!
//! **At-least-once delivery.** Messages may be lost or duplicated, and a broker repeats a request until it gets an
//! answer. So all requests are idempotent:
//!
//! - A registration is identified by its incarnation and by the previous registration.
//! - A change of in-sync sets has a number.
//! - A pointer to a remote tier has a version.
//! - A report about a leader or about the end of a log names its epoch.
//! - A heartbeat contains the complete state.
//! - Producer ids that did not reach the broker are never used.
//! - The next step of a voter change depends on the current configuration.
//! - A forwarded client request is the same that the client itself would repeat.
//!
//! **Strict decoding.** As for records, bytes that this release would encode differently are refused, and so are
//! messages that exceed the maximum size for their type.

mod decide;
mod wire;

pub use decide::Outcome;

use super::controller::{
    AlterPartitions, AlterPartitionsReply, Heartbeat, HeartbeatAnswer, ProducerIdBlock, Registration, ShortenedLog,
};
use super::log_comparison::ReportedEnd;
use super::raft::{VoterChange, VoterStep};
use super::remote::Commit;
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset};
use crate::security::Principal;
use bytes::Bytes;
use std::net::IpAddr;

/// Maximum size of a forwarded client request or answer. Larger requests are refused by the broker that receives them.
pub const FORWARD_BYTES_MAX: usize = 8 << 20;
/// Maximum size of all other messages. Ten thousand partitions with their in-sync sets are well below this.
pub const REQUEST_BYTES_MAX: usize = 2 << 20;

/// A request of a broker. The transport provides the id of the sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// The broker process has started. `node` must be the sender.
    Register(Registration),
    /// Sent several times per session time-out.
    Heartbeat(Heartbeat),
    /// Sent by the leader of these partitions.
    AlterPartitions(AlterPartitions),
    /// Requests a block of producer ids (KIP-730).
    AllocateProducerIds { broker_epoch: Offset },
    /// A client request that the controller must decide (KIP-590): the request as it was received on `listener`,
    /// including its header, without the length prefix. A request without a listener is from the node itself.
    Forward {
        listener: String,
        frame: Bytes,
        /// `None` if the request is from the node itself.
        client: Option<ForwardedClient>,
    },
    /// Adds or removes a voter for an operator. Repeated until the change is complete.
    Voter(VoterChange),
    /// The leaders of these epochs lack records that are committed on the sender.
    LeadersLack(Vec<(LogId, LeaderEpoch)>),
    /// The sender gives up these offline logs, if their partitions still have the leaders of these epochs.
    GiveUpLogs(Vec<(LogId, LeaderEpoch)>),
    /// The same in partitions without a leader, whose elections also wait for the sender's stale copies.
    OfferStaleCopies(Vec<(LogId, LeaderEpoch)>),
    /// Where the sender's logs end, for elections that compare them.
    LogEnds { broker_epoch: Offset, ends: Vec<ReportedEnd> },
    /// Sent by the leader of these partitions with a remote tier.
    RemoteBatch(Vec<Commit>),
    /// These offline logs of the sender have lost records since its registration.
    ShortenedLogs { broker_epoch: Offset, logs: Vec<ShortenedLog> },
}

/// The client of a forwarded request, as the node that forwards it has authenticated it. The controller authorizes the
/// request for this client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardedClient {
    pub principal: Principal,
    /// The name of the authentication method.
    pub method: String,
    pub address: IpAddr,
}

/// The answer to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The request was not decided, or it is unknown whether it was.
    Refused(RequestError),
    Registered {
        broker_epoch: Offset,
    },
    Heartbeat(HeartbeatAnswer),
    AlterPartitions(AlterPartitionsReply),
    ProducerIds(ProducerIdBlock),
    /// The response for the client, including its header, without the length prefix.
    Forwarded {
        frame: Bytes,
    },
    Voter(VoterStep),
    /// The metadata shows the result.
    Decided,
    /// Whether each commit holds, in the order of the request.
    RemoteBatch(Vec<bool>),
}

/// Why a request as a whole was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The request can be sent to `leader`, or retried later.
    #[error("this node is not the controller")]
    NotController { leader: Option<NodeId> },
    #[error("the broker is not registered")]
    NotRegistered,
    /// A newer process of the broker has registered, so this one must stop.
    #[error("the broker has registered again since")]
    StaleBrokerEpoch,
    /// Contains the controller's reason.
    #[error("{0}")]
    NotAdmitted(String),
    /// The registration is not based on the current one. The broker must retry with the current epoch.
    #[error("the broker's current registration is a different one")]
    RegisteredSince { present: Option<Offset> },
    /// This request or a later one was already decided. The image shows the result.
    #[error("the request was decided before")]
    Decided,
    /// The metadata will show whether the request takes effect. The broker must retry.
    #[error("the outcome of the request is unknown")]
    Unknown,
    #[error("invalid request: {0}")]
    Invalid(String),
    #[error("there are no producer ids left")]
    ProducerIdsExhausted,
}

/// Why bytes are not a valid request or answer for this release.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotARequest {
    #[error("it has {bytes} bytes, more than {max}")]
    TooLarge { bytes: usize, max: usize },
    #[error("it cannot be read: {0}")]
    Malformed(String),
    #[error("its kind is not known to this release")]
    UnknownKind,
    #[error("it has fields that are not known to this release")]
    UnknownFields,
    #[error("invalid field: {0}")]
    BadField(&'static str),
}

impl Request {
    pub fn to_bytes(&self) -> Bytes {
        wire::encode(&wire::RequestEnvelope::from(self))
    }

    pub fn from_bytes(bytes: Bytes) -> Result<Request, NotARequest> {
        wire::decode::<wire::RequestEnvelope>(bytes)?.try_into()
    }
}

impl Answer {
    pub fn to_bytes(&self) -> Bytes {
        wire::encode(&wire::AnswerEnvelope::from(self))
    }

    pub fn from_bytes(bytes: Bytes) -> Result<Answer, NotARequest> {
        wire::decode::<wire::AnswerEnvelope>(bytes)?.try_into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{ProducerId, TopicId};
    use crate::metadata::controller::{AlterPartitionError, AlteredPartition, Lost, WantedInSync, supported_features};
    use crate::metadata::demotion_reasons::{BrokerDemotionReasons, DemotionReason, DemotionReasons};
    use crate::metadata::image::Listener;
    use crate::metadata::log_comparison::LogEnd;
    use crate::metadata::raft::{VoterChangeError, VoterDelay};
    use crate::partition::watermark::StoredWatermark;
    use std::sync::Arc;

    const LOG: LogId = LogId { topic: TopicId([7; 16]), partition: 3 };

    fn requests() -> Vec<Request> {
        let wanted = WantedInSync {
            log: LOG,
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 9,
            isr: vec![(NodeId(1), Offset(0)), (NodeId(0), Offset(44))],
            synced: true,
        };
        let end = |last_epoch| ReportedEnd {
            log: LOG,
            leader_epoch: LeaderEpoch(4),
            end: LogEnd { last_epoch, offset: Offset(7) },
        };
        vec![
            Request::Register(Registration {
                node: NodeId(0),
                incarnation: [1; 16],
                directory_id: [2; 16],
                rack: Some(String::new()),
                listeners: vec![Listener { name: "main".into(), host: "h".into(), port: 9092 }],
                clean: true,
                lost: Lost {
                    damaged: vec![LOG, LogId::default()],
                    missing: vec![LogId::default()],
                    short: vec![(LOG, StoredWatermark { offset: Offset(20), epoch: LeaderEpoch(0) })],
                },
                replication_address: Some("h:9192".into()),
                features: supported_features(),
                after: Some(Offset(0)),
            }),
            Request::Heartbeat(Heartbeat {
                broker_epoch: Offset(5),
                applied: Offset(0),
                offline: vec![LOG],
                wants_shutdown: true,
                demotion_reasons: full(),
                unreachable: [NodeId(-1), NodeId(0), NodeId(300)].into(),
            }),
            Request::Heartbeat(Heartbeat::default()),
            Request::LeadersLack(vec![(LOG, LeaderEpoch(4))]),
            Request::GiveUpLogs(vec![(LOG, LeaderEpoch(4))]),
            Request::OfferStaleCopies(vec![(LOG, LeaderEpoch(4))]),
            Request::LogEnds { broker_epoch: Offset(5), ends: vec![end(None), end(Some(LeaderEpoch(0)))] },
            Request::AlterPartitions(AlterPartitions { broker_epoch: Offset(5), seq: 1, partitions: vec![wanted] }),
            Request::AllocateProducerIds { broker_epoch: Offset(0) },
            Request::ShortenedLogs {
                broker_epoch: Offset(5),
                logs: vec![
                    ShortenedLog { log: LOG, leader_epoch: LeaderEpoch(4), is_whole: true, stored: None },
                    ShortenedLog {
                        log: LOG,
                        leader_epoch: LeaderEpoch(0),
                        is_whole: false,
                        stored: Some(StoredWatermark { offset: Offset(20), epoch: LeaderEpoch(3) }),
                    },
                ],
            },
            Request::RemoteBatch(vec![
                Commit { log: LOG, epoch: LeaderEpoch(2), start: Offset(7), head: None },
                Commit { log: LOG, epoch: LeaderEpoch(0), start: Offset(0), head: Some(Default::default()) },
            ]),
            Request::Forward { listener: "main".into(), frame: Bytes::from_static(b"\x00\x13"), client: None },
            forwarded(IpAddr::from([10, 0, 0, 1])),
            forwarded(IpAddr::from([1; 16])),
            Request::Voter(VoterChange { node: NodeId(0), directory_id: [4; 16], votes: true }),
            Request::Voter(VoterChange { node: NodeId(-1), directory_id: [0; 16], votes: false }),
        ]
    }

    fn full() -> BrokerDemotionReasons {
        [(DemotionReason::NoSpace, "/data".to_owned()), (DemotionReason::Certificate, String::new())].into()
    }

    fn forwarded(address: IpAddr) -> Request {
        let client = ForwardedClient { principal: Principal::user("CN=a:b"), method: "none".into(), address };
        Request::Forward { listener: "main".into(), frame: Bytes::from_static(b"\x00\x13"), client: Some(client) }
    }

    fn answers() -> Vec<Answer> {
        let altered = AlteredPartition {
            leader: None,
            leader_epoch: LeaderEpoch(2),
            partition_epoch: 10,
            isr: vec![NodeId(0), NodeId(2)],
        };
        let refusals = [
            RequestError::NotController { leader: None },
            RequestError::NotController { leader: Some(NodeId(0)) },
            RequestError::NotRegistered,
            RequestError::StaleBrokerEpoch,
            RequestError::NotAdmitted("why".into()),
            RequestError::RegisteredSince { present: None },
            RequestError::RegisteredSince { present: Some(Offset(0)) },
            RequestError::Decided,
            RequestError::Unknown,
            RequestError::Invalid("what".into()),
            RequestError::ProducerIdsExhausted,
        ];
        let errors = [
            AlterPartitionError::StaleBrokerEpoch,
            AlterPartitionError::UnknownBrokerEpoch,
            AlterPartitionError::Decided,
            AlterPartitionError::UnknownTopicOrPartition,
            AlterPartitionError::FencedLeaderEpoch,
            AlterPartitionError::InvalidRequest,
            AlterPartitionError::InvalidUpdateVersion,
            AlterPartitionError::IneligibleReplica(NodeId(0)),
        ];
        let outcomes = errors.into_iter().map(Err).chain([Ok(altered)]).map(|outcome| (LOG, outcome));
        let demotion_reasons = DemotionReasons {
            brokers: [(NodeId(0), full()), (NodeId(7), BrokerDemotionReasons::new())].into(),
            cut_links: [(NodeId(0), NodeId(2)), (NodeId(1), NodeId(2))].into(),
        };
        let others = [
            Answer::Registered { broker_epoch: Offset(0) },
            Answer::RemoteBatch(vec![false, true, false]),
            Answer::Heartbeat(HeartbeatAnswer::default()),
            Answer::Heartbeat(HeartbeatAnswer { fenced: true, may_stop: true, demotion_reasons: Arc::default() }),
            Answer::Heartbeat(HeartbeatAnswer {
                demotion_reasons: Arc::new(demotion_reasons),
                ..HeartbeatAnswer::default()
            }),
            Answer::AlterPartitions(outcomes.collect()),
            Answer::ProducerIds(ProducerIdBlock { first: ProducerId(0), count: 1_000 }),
            Answer::Forwarded { frame: Bytes::from_static(b"answer") },
        ];
        let steps = [
            VoterStep::Holds,
            VoterStep::UnderWay,
            VoterStep::NotYet(VoterDelay::Absent),
            VoterStep::NotYet(VoterDelay::Behind),
            VoterStep::NotYet(VoterDelay::Busy),
            VoterStep::Refused(VoterChangeError::OtherDirectory),
            VoterStep::Refused(VoterChangeError::LastVoter),
            VoterStep::Refused(VoterChangeError::NoMajority),
        ];
        let others = others.into_iter().chain(steps.map(Answer::Voter));
        refusals.into_iter().map(Answer::Refused).chain(others).collect()
    }

    #[test]
    fn requests_and_answers_round_trip() {
        for request in requests() {
            assert_eq!(Request::from_bytes(request.to_bytes()), Ok(request));
        }
        for answer in answers() {
            assert_eq!(Answer::from_bytes(answer.to_bytes()), Ok(answer));
        }
    }

    #[test]
    fn unknown_requests_and_fields_are_refused() {
        assert_eq!(Request::from_bytes(Bytes::new()), Err(NotARequest::UnknownKind));
        assert_eq!(Request::from_bytes(Bytes::from_static(&[0x9a, 0x06, 0])), Err(NotARequest::UnknownKind));
        // A heartbeat with an additional field 15.
        let later = Bytes::from_static(&[0x12, 0x02, 0x78, 0x01]);
        assert_eq!(Request::from_bytes(later), Err(NotARequest::UnknownFields));
        // A registration without an incarnation.
        let bare = Bytes::from_static(&[0x0a, 0x00]);
        assert!(matches!(Request::from_bytes(bare), Err(NotARequest::BadField(_))));
        assert!(matches!(Request::from_bytes(Bytes::from_static(&[0x0a, 0x7f])), Err(NotARequest::Malformed(_))));
    }

    #[test]
    fn only_forwarded_requests_may_be_large() {
        let sized = |bytes: usize| Bytes::from(vec![0; bytes]);
        let forward =
            |bytes| Request::Forward { listener: "main".into(), frame: sized(bytes), client: None }.to_bytes();
        assert!(Request::from_bytes(forward(FORWARD_BYTES_MAX)).is_ok());
        let large = Request::from_bytes(forward(FORWARD_BYTES_MAX + REQUEST_BYTES_MAX));
        assert!(matches!(large, Err(NotARequest::TooLarge { .. })));
        let answer = Answer::Forwarded { frame: sized(FORWARD_BYTES_MAX) };
        assert!(Answer::from_bytes(answer.to_bytes()).is_ok());
        // Many empty log ids: small in the message, but large in memory.
        let offline = vec![LogId::default(); 200_000];
        let heartbeat = Request::Heartbeat(Heartbeat { offline, ..Heartbeat::default() }).to_bytes();
        let max = REQUEST_BYTES_MAX;
        assert_eq!(Request::from_bytes(heartbeat.clone()), Err(NotARequest::TooLarge { bytes: heartbeat.len(), max }));
    }

    #[test]
    fn random_bytes_never_panic() {
        let mut rng = crate::rng::Rng(11);
        let good: Vec<Bytes> =
            requests().iter().map(Request::to_bytes).chain(answers().iter().map(Answer::to_bytes)).collect();
        for _ in 0..20_000 {
            let mut bytes = good[rng.below(good.len() as u64) as usize].to_vec();
            for _ in 0..=rng.below(3) {
                let at = rng.below(bytes.len() as u64) as usize;
                bytes[at] = rng.below(256) as u8;
            }
            let bytes = Bytes::from(bytes);
            if let Ok(request) = Request::from_bytes(bytes.clone()) {
                assert_eq!(request.to_bytes(), bytes, "the encoding is unique");
            }
            if let Ok(answer) = Answer::from_bytes(bytes.clone()) {
                assert_eq!(answer.to_bytes(), bytes, "the encoding is unique");
            }
        }
    }
}
