//! The acknowledgements in ShareFetch and ShareAcknowledge requests.

use crate::coordination::Refusal;
use crate::fetch_sessions::TopicRef;
use crate::handler::Call;
use crate::resolve;
use chronik_core::ids::{LogId, TopicId};
use chronik_core::security::Operation;
use chronik_core::share::partition::{Limits, Verdict};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::share_acknowledge::{AcknowledgeTopic, AcknowledgementBatch};
use chronik_replicas::error_codes::KafkaError;
use std::collections::BTreeMap;
use std::ops::Range;
use tokio::sync::oneshot;

/// Who acknowledges.
pub struct Acknowledger<'a> {
    pub group: &'a str,
    pub member: &'a str,
    pub limits: &'a Limits,
    /// Whether the request has announced renewals.
    pub renews: bool,
}

/// Acknowledgements that have taken effect or were refused, by partition.
pub struct Acknowledged(Vec<(LogId, Result<oneshot::Receiver<ErrorCode>, Refusal>)>);

impl Acknowledged {
    /// Waits until they are stored, or cannot be.
    pub async fn stored(self) -> BTreeMap<LogId, Result<(), Refusal>> {
        let mut results = BTreeMap::new();
        for (log, applied) in self.0 {
            let result = match applied {
                Ok(stored) => match stored.await.unwrap_or(ErrorCode::NOT_LEADER_OR_FOLLOWER) {
                    ErrorCode::NONE => Ok(()),
                    code => Err(code.into()),
                },
                Err(refusal) => Err(refusal),
            };
            results.insert(log, result);
        }
        results
    }
}

/// Applies the acknowledgements of a request. Those of a partition are applied together, also if it is named several times.
pub fn apply(call: &Call, by: &Acknowledger<'_>, topics: &[AcknowledgeTopic]) -> Acknowledged {
    let (image, now) = (call.broker.metadata.image(), call.broker.runtime.monotonic());
    let mut by_topic: BTreeMap<TopicId, BTreeMap<i32, Vec<&AcknowledgementBatch>>> = BTreeMap::new();
    for topic in topics {
        for it in topic.partitions.iter().filter(|it| !it.acknowledgement_batches.is_empty()) {
            let partitions = by_topic.entry(resolve::topic_id(topic.topic_id)).or_default();
            partitions.entry(it.partition_index).or_default().extend(&it.acknowledgement_batches);
        }
    }
    let mut all = Vec::new();
    for (id, partitions) in by_topic {
        let topic = resolve::authorized_topic(call, &image, &TopicRef::Id(id), Operation::Read);
        for (partition, batches) in partitions {
            let log = LogId { topic: id, partition };
            let apply = || {
                let verdicts = verdicts(batches, by.renews)?;
                let replica = resolve::leader(&call.broker, topic?, log.partition)?;
                let led = call.broker.coordinators.shares.find(by.group, log, replica.status().epoch);
                let changed =
                    led.and_then(|led| led.change_durably(|it| it.acknowledge(by.member, &verdicts, now, by.limits)));
                let message =
                    "The records are not acquired: the partition has a new leader, or the session was closed.";
                let changed = changed.ok_or_else(|| Refusal(ErrorCode::INVALID_RECORD_STATE, Some(message.into())))?;
                changed.map_err(|why| Refusal(why.code(), Some(why.to_string().into())))
            };
            all.push((log, apply()));
        }
    }
    Acknowledged(all)
}

/// Checks the batches of a partition. Returns ranges with the same verdict, in order.
fn verdicts<'a>(
    batches: impl IntoIterator<Item = &'a AcknowledgementBatch>,
    renews: bool,
) -> Result<Vec<(Range<i64>, Verdict)>, Refusal> {
    let mut all: Vec<(Range<i64>, Verdict)> = Vec::new();
    for AcknowledgementBatch { first_offset, last_offset, acknowledge_types } in batches {
        let after = all.last().map_or(0, |(offsets, _)| offsets.end);
        if *first_offset < after || first_offset > last_offset || *last_offset == i64::MAX {
            return Err(Refusal::invalid(
                "Acknowledgement batches must be in the order of their offsets, and must not overlap.",
            ));
        }
        let step = match acknowledge_types.len() {
            1 => last_offset - first_offset + 1,
            types if usize::try_from(last_offset - first_offset + 1) == Ok(types) => 1,
            _ => return Err(Refusal::invalid("An acknowledgement batch must have one type, or one for each offset.")),
        };
        let mut first = *first_offset;
        for kind in acknowledge_types {
            let verdict = match kind {
                0 => Verdict::Gap,
                1 => Verdict::Accept,
                2 => Verdict::Release,
                3 => Verdict::Reject,
                4 if renews => Verdict::Renew,
                _ => {
                    return Err(Refusal::invalid(
                        "The type of an acknowledgement must be 0 to 3, or 4 with IsRenewAck.",
                    ));
                }
            };
            match all.last_mut() {
                Some((offsets, same)) if offsets.end == first && *same == verdict => offsets.end += step,
                _ => all.push((first..first + step, verdict)),
            }
            first += step;
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(batches: &[(i64, i64, &[i8])]) -> Option<Vec<(Range<i64>, Verdict)>> {
        let batch = |&(first_offset, last_offset, types): &(i64, i64, &[i8])| AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: types.to_vec(),
        };
        verdicts(&batches.iter().map(batch).collect::<Vec<_>>(), false).ok()
    }

    #[test]
    fn equal_verdicts_are_joined_and_wrong_batches_are_refused() {
        let expected = [(0..6, Verdict::Accept), (6..7, Verdict::Reject), (9..10, Verdict::Reject)];
        assert_eq!(of(&[(0, 3, &[1]), (4, 6, &[1, 1, 3]), (9, 9, &[3])]), Some(expected.to_vec()));
        for wrong in [(1, 0, &[1][..]), (-1, 0, &[1]), (0, 1, &[]), (0, 2, &[1, 1]), (0, 0, &[4]), (0, i64::MAX, &[1])]
        {
            assert_eq!(of(&[wrong]), None, "{wrong:?}");
        }
        assert_eq!(of(&[(0, 3, &[1]), (3, 4, &[1])]), None);
    }
}
