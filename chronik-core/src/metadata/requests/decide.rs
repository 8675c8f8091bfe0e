//! Decides the requests that write records, and determines the answer that follows when the records are applied.
//!
//! Other requests write no records themselves: heartbeats are handled by [`super::super::controller::Liveness`],
//! log ends by [`controller::Comparisons`], forwarded client requests by the broker, and voter changes by [`super::super::raft`].

use super::{Answer, Request, RequestError};
use crate::ids::{NodeId, Offset};
use crate::metadata::controller::{
    self, AdmitError, AlterPartitionError, Decision, HeartbeatError, Registration, admit_broker, registered_epoch,
};
use crate::metadata::image::Image;
use crate::metadata::remote;
use std::cmp::Ordering;

/// The answer to send when the records of the decision, and all earlier ones, are applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Answer(Answer),
    /// Answer with the broker epoch that the applied image contains for this process.
    Registered {
        node: NodeId,
        incarnation: [u8; 16],
    },
}

impl Outcome {
    pub fn answer(self, applied: &Image) -> Answer {
        match self {
            Outcome::Answer(answer) => answer,
            Outcome::Registered { node, incarnation } => match registered_epoch(applied, node, incarnation) {
                Some(broker_epoch) => Answer::Registered { broker_epoch },
                // A newer process of the node has registered in the meantime.
                None => Answer::Refused(RequestError::StaleBrokerEpoch),
            },
        }
    }
}

impl Request {
    /// Decides the request of broker `from`. `None` if this kind of request writes no records.
    pub fn decide(&self, image: &Image, from: NodeId) -> Option<Result<Decision<Outcome>, RequestError>> {
        match self {
            Request::Register(registration) => Some(register(image, from, registration)),
            Request::AlterPartitions(asked) => {
                let decided = controller::alter_partitions(image, from, asked).map_err(RequestError::from);
                Some(decided.map(|Decision { records, reply }| {
                    Decision::new(records, Outcome::Answer(Answer::AlterPartitions(reply)))
                }))
            }
            Request::AllocateProducerIds { broker_epoch } => Some(allocate(image, from, *broker_epoch)),
            Request::RemoteBatch(asked) => {
                let Decision { records, reply } = remote::commit_all(image, from, asked);
                Some(Ok(Decision::new(records, Outcome::Answer(Answer::RemoteBatch(reply)))))
            }
            Request::LeadersLack(lacking) => {
                let records = controller::replace_lacking_leaders(image, from, lacking).records;
                Some(Ok(Decision::new(records, Outcome::Answer(Answer::Decided))))
            }
            Request::GiveUpLogs(logs) => {
                let records = controller::give_up_logs(image, from, logs).records;
                Some(Ok(Decision::new(records, Outcome::Answer(Answer::Decided))))
            }
            Request::ShortenedLogs { broker_epoch, logs } => {
                let records = controller::record_shortened_logs(image, from, *broker_epoch, logs).records;
                Some(Ok(Decision::new(records, Outcome::Answer(Answer::Decided))))
            }
            Request::OfferStaleCopies(logs) => {
                let records = controller::offer_stale_copies(image, from, logs).records;
                Some(Ok(Decision::new(records, Outcome::Answer(Answer::Decided))))
            }
            Request::Heartbeat(_) | Request::Forward { .. } | Request::Voter(_) | Request::LogEnds { .. } => None,
        }
    }
}

fn register(image: &Image, from: NodeId, registration: &Registration) -> Result<Decision<Outcome>, RequestError> {
    if registration.node != from {
        let why = format!("node {from} cannot register as broker {}", registration.node);
        return Err(RequestError::Invalid(why));
    }
    let decision = admit_broker(image, registration)?;
    let outcome = Outcome::Registered { node: from, incarnation: registration.incarnation };
    Ok(Decision::new(decision.records, outcome))
}

fn allocate(image: &Image, from: NodeId, broker_epoch: Offset) -> Result<Decision<Outcome>, RequestError> {
    let broker = image.broker(from).ok_or(RequestError::NotRegistered)?;
    match broker.epoch.cmp(&broker_epoch) {
        Ordering::Greater => return Err(RequestError::StaleBrokerEpoch),
        Ordering::Less => return Err(RequestError::NotController { leader: None }),
        Ordering::Equal => {}
    }
    let Decision { records, reply } =
        controller::reserve_producer_ids(image).map_err(|_| RequestError::ProducerIdsExhausted)?;
    Ok(Decision::new(records, Outcome::Answer(Answer::ProducerIds(reply))))
}

impl From<AdmitError> for RequestError {
    fn from(why: AdmitError) -> Self {
        match why {
            AdmitError::RegisteredSince { present } => RequestError::RegisteredSince { present },
            AdmitError::Duplicate(_) | AdmitError::UnsupportedVersion { .. } => {
                RequestError::NotAdmitted(why.to_string())
            }
        }
    }
}

impl From<AlterPartitionError> for RequestError {
    /// Converts an error that concerns the whole request.
    fn from(why: AlterPartitionError) -> Self {
        match why {
            AlterPartitionError::StaleBrokerEpoch => RequestError::StaleBrokerEpoch,
            AlterPartitionError::UnknownBrokerEpoch => RequestError::NotController { leader: None },
            AlterPartitionError::Decided => RequestError::Decided,
            of_one_partition => RequestError::Invalid(of_one_partition.to_string()),
        }
    }
}

impl From<HeartbeatError> for RequestError {
    fn from(why: HeartbeatError) -> Self {
        match why {
            HeartbeatError::NotRegistered => RequestError::NotRegistered,
            HeartbeatError::StaleBrokerEpoch { .. } => RequestError::StaleBrokerEpoch,
            HeartbeatError::UnknownBrokerEpoch { .. } => RequestError::NotController { leader: None },
            HeartbeatError::TooManyOffline(_) => RequestError::Invalid(why.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::LeaderEpoch;
    use crate::metadata::controller::{
        AlterPartitions, FirstStart, Heartbeat, Liveness, Lost, SESSION_DEFAULT, bootstrap, supported_features,
    };
    use crate::metadata::{ClusterDefaults, Delta};
    use crate::time::Monotonic;

    const NODE: NodeId = NodeId(1);

    fn image() -> Image {
        let mut image = Image::empty(ClusterDefaults::default());
        let first = bootstrap(&image, FirstStart { cluster_id: [1; 16] });
        image.apply_entry(Offset(3), LeaderEpoch(1), &first.records, &mut Delta::default()).expect("the first entry");
        image
    }

    fn registration(incarnation: u8, after: Option<Offset>) -> Request {
        Request::Register(Registration {
            node: NODE,
            incarnation: [incarnation; 16],
            directory_id: [1; 16],
            rack: None,
            listeners: Vec::new(),
            clean: true,
            lost: Lost::NOTHING,
            replication_address: None,
            features: supported_features(),
            after,
        })
    }

    fn carry_out(image: &mut Image, request: &Request) -> Result<Answer, RequestError> {
        let Decision { records, reply } = request.decide(image, NODE).expect("the request writes records")?;
        let index = image.position().next + 4;
        image.apply_entry(index, LeaderEpoch(1), &records, &mut Delta::default()).expect("valid records");
        Ok(reply.answer(image))
    }

    #[test]
    fn repeated_registrations_return_the_same_epoch_until_the_next_process_registers() {
        let mut image = image();
        let broker_epoch = Offset(8);
        let (first, second) = (registration(1, None), registration(2, Some(broker_epoch)));
        assert_eq!(carry_out(&mut image, &first), Ok(Answer::Registered { broker_epoch }));
        assert_eq!(carry_out(&mut image, &first), Ok(Answer::Registered { broker_epoch }));
        let ids = Request::AllocateProducerIds { broker_epoch };
        assert!(matches!(carry_out(&mut image, &ids), Ok(Answer::ProducerIds(block)) if block.first.0 == 0));
        let before = first.decide(&image, NODE).expect("the request writes records").expect("decided").reply;
        let not_after = Err(RequestError::RegisteredSince { present: Some(broker_epoch) });
        assert_eq!(
            carry_out(&mut image, &registration(2, None)),
            not_after,
            "the broker must retry with the current epoch"
        );
        let next = carry_out(&mut image, &second);
        assert!(matches!(next, Ok(Answer::Registered { broker_epoch }) if broker_epoch > Offset(8)));
        assert_eq!(before.answer(&image), Answer::Refused(RequestError::StaleBrokerEpoch));
        assert_eq!(carry_out(&mut image, &ids), Err(RequestError::StaleBrokerEpoch));
        let asked = AlterPartitions { broker_epoch, seq: 1, partitions: Vec::new() };
        assert_eq!(carry_out(&mut image, &Request::AlterPartitions(asked)), Err(RequestError::StaleBrokerEpoch));
    }

    #[test]
    fn an_outdated_controller_refuses_unknown_broker_epochs() {
        let mut image = image();
        let broker_epoch = Offset(8);
        assert_eq!(carry_out(&mut image, &registration(1, None)), Ok(Answer::Registered { broker_epoch }));
        // The broker has registered again, and this image does not contain the registration yet.
        let (broker_epoch, refused) = (Offset(20), Err(RequestError::NotController { leader: None }));
        let ids = Request::AllocateProducerIds { broker_epoch };
        assert_eq!(carry_out(&mut image, &ids), refused);
        let asked = AlterPartitions { broker_epoch, seq: 1, partitions: Vec::new() };
        assert_eq!(carry_out(&mut image, &Request::AlterPartitions(asked)), refused);
        let now = Monotonic::default();
        let mut liveness = Liveness::new(now, SESSION_DEFAULT, &image, None, Default::default());
        let heartbeat = Heartbeat { broker_epoch, ..Heartbeat::default() };
        let heard = liveness.heartbeat(now, NODE, heartbeat, &image).map_err(RequestError::from);
        assert_eq!(heard, Err(RequestError::NotController { leader: None }));
    }

    #[test]
    fn a_node_can_only_register_itself() {
        let refused = registration(1, None).decide(&image(), NodeId(2)).expect("the request writes records");
        assert!(matches!(refused, Err(RequestError::Invalid(_))));
        assert_eq!(
            carry_out(&mut image(), &Request::AllocateProducerIds { broker_epoch: Offset(3) }),
            Err(RequestError::NotRegistered)
        );
    }
}
