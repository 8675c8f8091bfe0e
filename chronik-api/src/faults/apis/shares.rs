//! ShareFetch and ShareAcknowledge. The broker also gets a request without partitions, since each request advances the epoch of its
//! session.

use super::{Names, Part, Reading, Selection, Subject, Target};
use chronik_proto_kafka::api::share_acknowledge::*;
use chronik_proto_kafka::api::share_fetch::*;
use chronik_proto_kafka::{ErrorCode, Str};

const NAMES: Names =
    Names { topics: true, partitions: true, groups: true, member: true, needs_leader: true, is_split: true };
/// Clients understand these errors only as that of the whole request.
const OF_REQUEST: [ErrorCode; 4] = [
    ErrorCode::SHARE_SESSION_NOT_FOUND,
    ErrorCode::INVALID_SHARE_SESSION_EPOCH,
    ErrorCode::SHARE_SESSION_LIMIT_REACHED,
    ErrorCode::GROUP_AUTHORIZATION_FAILED,
];
/// Makes the client ask for the metadata.
const UNKNOWN_LEADER: LeaderIdAndEpoch = LeaderIdAndEpoch { leader_id: -1, leader_epoch: -1 };

/// The partitions of a response, with the numbers of records that the member has acquired.
pub fn acquired(reading: Reading<'_>, response: &ShareFetchResponse) -> Vec<Part> {
    let count = |records: &AcquiredRecords| records.last_offset.abs_diff(records.first_offset) + 1;
    let mut parts = Vec::new();
    for topic in &response.responses {
        parts.extend(topic.partitions.iter().map(|at| Part {
            topic: reading.topic("", topic.topic_id),
            partition: Some(at.partition_index),
            records: at.acquired_records.iter().map(count).sum(),
        }));
    }
    parts
}

fn describe(
    reading: Reading<'_>,
    (group, member): (&Option<Str>, &Option<Str>),
    topics: &[AcknowledgeTopic],
    subject: &mut Subject,
) {
    subject.groups.extend(group.as_ref().map(Str::to_string));
    subject.member = member.as_ref().map(Str::to_string);
    for topic in topics {
        let name = reading.topic("", topic.topic_id);
        let part =
            |at: &AcknowledgePartition| Part { topic: name.clone(), partition: Some(at.partition_index), records: 0 };
        subject.parts.extend(topic.partitions.iter().map(part));
    }
}

/// Removes the selected partitions with their acknowledgements, and returns them.
fn take(reading: Reading<'_>, topics: &mut Vec<AcknowledgeTopic>, selection: &Selection) -> Vec<AcknowledgeTopic> {
    let mut taken = Vec::new();
    for topic in topics.iter_mut() {
        let name = reading.topic("", topic.topic_id);
        let selected = topic.partitions.extract_if(.., |at| selection.contains(&name, Some(at.partition_index)));
        taken.push(AcknowledgeTopic { topic_id: topic.topic_id, partitions: selected.collect() });
    }
    topics.retain(|topic| !topic.partitions.is_empty());
    taken.retain(|topic| !topic.partitions.is_empty());
    taken
}

/// Adds the topics of one response to another, unless that has failed as a whole.
macro_rules! merge {
    ($rest:ident, $refused:ident) => {
        for topic in $refused.responses.into_iter().filter(|_| $rest.error_code == 0) {
            match $rest.responses.iter_mut().find(|it| it.topic_id == topic.topic_id) {
                Some(same) => same.partitions.extend(topic.partitions),
                None => $rest.responses.push(topic),
            }
        }
    };
}

impl Target for ShareFetchRequest {
    const NAMES: Names = NAMES;

    fn describe(&self, reading: Reading<'_>, subject: &mut Subject) {
        describe(reading, (&self.group_id, &self.member_id), &self.topics, subject);
    }

    /// The selected partitions leave the session, so that the broker acquires none of their records.
    /// [`crate::faults::share_sessions`] adds them to the next request.
    fn refuse(&mut self, reading: Reading<'_>, selection: &Selection, error_code: i16) -> (ShareFetchResponse, bool) {
        if OF_REQUEST.contains(&ErrorCode(error_code)) {
            return (ShareFetchResponse { error_code, ..Default::default() }, false);
        }
        let refused = |at: &AcknowledgePartition| FetchedPartition {
            partition_index: at.partition_index,
            error_code,
            acknowledge_error_code: if at.acknowledgement_batches.is_empty() { 0 } else { error_code },
            current_leader: UNKNOWN_LEADER,
            ..Default::default()
        };
        let mut responses = Vec::new();
        for AcknowledgeTopic { topic_id, partitions } in take(reading, &mut self.topics, selection) {
            responses.push(FetchedTopic { topic_id, partitions: partitions.iter().map(refused).collect() });
            let partitions = partitions.iter().map(|at| at.partition_index).collect();
            self.forgotten_topics_data.push(ForgottenTopic { topic_id, partitions });
        }
        // An error ends the wait of a fetch.
        self.max_wait_ms = 0;
        (ShareFetchResponse { responses, ..Default::default() }, true)
    }

    fn merge(rest: &mut ShareFetchResponse, refused: ShareFetchResponse) {
        merge!(rest, refused);
    }
}

impl Target for ShareAcknowledgeRequest {
    const NAMES: Names = NAMES;

    fn describe(&self, reading: Reading<'_>, subject: &mut Subject) {
        describe(reading, (&self.group_id, &self.member_id), &self.topics, subject);
    }

    fn refuse(
        &mut self,
        reading: Reading<'_>,
        selection: &Selection,
        error_code: i16,
    ) -> (ShareAcknowledgeResponse, bool) {
        if OF_REQUEST.contains(&ErrorCode(error_code)) {
            return (ShareAcknowledgeResponse { error_code, ..Default::default() }, false);
        }
        let refused = |at: &AcknowledgePartition| AcknowledgedPartition {
            partition_index: at.partition_index,
            error_code,
            error_message: None,
            current_leader: UNKNOWN_LEADER,
        };
        let topic = |AcknowledgeTopic { topic_id, partitions }| AcknowledgedTopic {
            topic_id,
            partitions: partitions.iter().map(refused).collect(),
        };
        let responses = take(reading, &mut self.topics, selection).into_iter().map(topic).collect();
        (ShareAcknowledgeResponse { responses, ..Default::default() }, true)
    }

    fn merge(rest: &mut ShareAcknowledgeResponse, refused: ShareAcknowledgeResponse) {
        merge!(rest, refused);
    }
}
