//! Waits for the acknowledgements of a request, and builds its response.

use super::{Entry, NEW_LEADERS_SINCE, Names, PartitionError, Slot, Stored, topic_ref};
use crate::answer::Close;
use crate::fetch_sessions::TopicRef;
use crate::handler::Call;
use crate::{nodes, resolve};
use chronik_core::partition::leader::Abandoned;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::produce::*;
use chronik_replicas::error_codes::KafkaError;
use std::time::Duration;
use tokio::sync::oneshot::error::TryRecvError;

/// A request with acks=0 has no response. The client learns of an error by a closed connection.
pub(crate) fn close_on_error(entries: &[Entry]) -> Result<(), Close> {
    let failed = entries.iter().find_map(|entry| match &entry.slot {
        Slot::Done(Err(refusal)) => Some((entry, refusal)),
        _ => None,
    });
    match failed {
        Some((entry, refusal)) => Err(Close(format!(
            "produce with acks=0 to partition {} failed: {} {}",
            entry.index,
            refusal.code,
            refusal.words.as_deref().unwrap_or_default()
        ))),
        None => Ok(()),
    }
}

/// Collects the completed acknowledgements. Returns true if none is pending.
pub(crate) fn take_acks(entries: &mut [Entry]) -> bool {
    let mut all = true;
    for entry in entries {
        let Slot::Done(outcome) = &mut entry.slot else { continue };
        let Ok(Stored { ack: Some(ack), .. }) = outcome else { continue };
        match ack.try_recv() {
            Ok(Ok(())) => {
                if let Ok(stored) = outcome {
                    stored.ack = None;
                }
            }
            Ok(Err(why)) => *outcome = Err(why.into()),
            Err(TryRecvError::Empty) => all = false,
            Err(TryRecvError::Closed) => *outcome = Err(Abandoned::LogFailed.into()),
        }
    }
    all
}

impl From<Abandoned> for PartitionError {
    fn from(why: Abandoned) -> Self {
        PartitionError::new(why.code(), why.to_string())
    }
}

pub(crate) async fn answer_when_stored(
    names: Names,
    mut entries: Vec<Entry>,
    timeout: Duration,
    call: &Call,
) -> ProduceResponse {
    let all = async {
        for entry in &mut entries {
            let Slot::Done(outcome) = &mut entry.slot else { continue };
            let Ok(Stored { ack: Some(ack), .. }) = outcome else { continue };
            match ack.await.unwrap_or(Err(Abandoned::LogFailed)) {
                Err(why) => *outcome = Err(why.into()),
                Ok(()) => {
                    if let Ok(stored) = outcome {
                        stored.ack = None;
                    }
                }
            }
        }
    };
    if call.broker.runtime.timeout(timeout, all).await.is_err() {
        for entry in &mut entries {
            if let Slot::Done(outcome @ Ok(Stored { ack: Some(_), .. })) = &mut entry.slot {
                let words = "the records are appended but were not committed in the time that the request allows";
                *outcome = Err(PartitionError::new(ErrorCode::REQUEST_TIMED_OUT, words));
            }
        }
    }
    respond(names, entries, call)
}

pub fn respond(names: Names, entries: Vec<Entry>, call: &Call) -> ProduceResponse {
    let mut responses: Vec<TopicProduceResponse> = names
        .0
        .into_iter()
        .map(|(name, topic_id)| TopicProduceResponse { name, topic_id, partition_responses: Vec::new() })
        .collect();
    let mut node_endpoints = Vec::new();
    for Entry { topic, index, slot } in entries {
        let mut response = PartitionProduceResponse { index, base_offset: -1, ..Default::default() };
        match slot {
            Slot::Done(Ok(stored)) => {
                if !stored.has_offset {
                    // Clients treat this as success with an unknown offset.
                    response.error_code = ErrorCode::DUPLICATE_SEQUENCE_NUMBER.0;
                }
                response.base_offset = stored.base_offset;
                response.log_append_time_ms = stored.log_append_time_ms;
                response.log_start_offset = stored.log_start;
            }
            Slot::Done(Err(mut refusal)) => {
                let wanted = topic_ref(call, &responses[topic].name, responses[topic].topic_id);
                if refusal.code == ErrorCode::NOT_LEADER_OR_FOLLOWER {
                    refusal.code = not_leader_error(call, &wanted, index);
                }
                call.broker.metrics.api(0).error(refusal.code.0);
                response.error_code = refusal.code.0;
                if call.version() >= NEW_LEADERS_SINCE
                    && let Some(new) = nodes::new_leader(call, &wanted, index, refusal.code)
                {
                    response.current_leader =
                        LeaderIdAndEpoch { leader_id: new.leader_id, leader_epoch: new.leader_epoch };
                    node_endpoints.extend(new.endpoint.map(endpoint));
                }
                if let Some(log_start) = refusal.log_start {
                    response.log_start_offset = log_start;
                }
                response.error_message = refusal.words.map(Into::into);
                response.record_errors = refusal.records.into_iter().map(record_error).collect();
            }
            // All slots are done before the response is built.
            Slot::Ready(..) | Slot::Recode(..) | Slot::Unvalidated(_) | Slot::Waiting(_) => {
                response.error_code = ErrorCode::UNKNOWN_SERVER_ERROR.0
            }
        }
        responses[topic].partition_responses.push(response);
    }
    let node_endpoints = resolve::without_duplicates(node_endpoints, |node: &NodeEndpoint| node.node_id);
    ProduceResponse { responses, node_endpoints, ..Default::default() }
}

fn endpoint(node: nodes::Address) -> NodeEndpoint {
    NodeEndpoint { node_id: node.id.0, host: node.host, port: node.port, rack: node.rack }
}

/// The error for a partition that this broker does not lead. The topic may have been deleted.
fn not_leader_error(call: &Call, topic: &TopicRef, index: i32) -> ErrorCode {
    let known = resolve::partition(&call.broker.metadata.image(), topic, index).map(|_| ());
    known.err().unwrap_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)
}

fn record_error((batch_index, words): (i32, String)) -> BatchIndexAndErrorMessage {
    BatchIndexAndErrorMessage { batch_index, batch_index_error_message: Some(words.into()) }
}

pub(crate) fn refuse_all(request: &ProduceRequest, code: ErrorCode) -> ProduceResponse {
    let topic = |data: &TopicProduceData| TopicProduceResponse {
        name: data.name.clone(),
        topic_id: data.topic_id,
        partition_responses: data
            .partition_data
            .iter()
            .map(|partition| PartitionProduceResponse {
                index: partition.index,
                error_code: code.0,
                base_offset: -1,
                ..Default::default()
            })
            .collect(),
    };
    ProduceResponse { responses: request.topic_data.iter().map(topic).collect(), ..Default::default() }
}
