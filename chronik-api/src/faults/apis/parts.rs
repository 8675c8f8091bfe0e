//! The APIs whose errors are for single topics or partitions.

use super::{Names, Part, Reading, Selection, Subject, Target};
use chronik_core::batch::Header;
use chronik_proto_kafka::api::create_topics::{CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse};
use chronik_proto_kafka::api::delete_topics::{DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse};
use chronik_proto_kafka::api::metadata::{MetadataRequest, MetadataResponse, MetadataResponseTopic};
use chronik_proto_kafka::api::{
    fetch, list_offsets, offset_commit, offset_for_leader_epoch, produce, txn_offset_commit,
};
use chronik_proto_kafka::{Records, Uuid};

const TOPICS: Names = Names { topics: true, is_split: true, ..Names::NOTHING };
const FOR_LEADERS: Names = Names { partitions: true, needs_leader: true, ..TOPICS };
const COMMITS: Names = Names { partitions: true, groups: true, member: true, ..TOPICS };

/// The number of records in these batches, as their headers say. Markers of transactions do not count.
fn count(records: Option<&Records>) -> u64 {
    let bytes = records.and_then(Records::in_memory).unwrap_or_default();
    let (mut rest, mut count) = (&bytes[..], 0);
    while let Ok(header) = Header::parse(rest) {
        count += if header.attributes.is_control() { 0 } else { u64::try_from(header.records_count).unwrap_or(0) };
        rest = rest.get(header.size_bytes()..).unwrap_or_default();
    }
    count
}

/// The partitions of a fetch response, with their numbers of records.
pub fn fetched(reading: Reading<'_>, response: &fetch::FetchResponse) -> Vec<Part> {
    let of_topic = |topic: &fetch::FetchableTopicResponse| {
        let name = reading.topic(&topic.topic, topic.topic_id);
        let part = |at: &fetch::PartitionData| Part {
            topic: name.clone(),
            partition: Some(at.partition_index),
            records: count(at.records.as_ref()),
        };
        topic.partitions.iter().map(part).collect::<Vec<_>>()
    };
    response.responses.iter().flat_map(of_topic).collect()
}

/// Implements [`Target`] for a request with a list of topics, each with a list of partitions. `name` and `id` are the fields of
/// a topic in both messages. `rest` changes the request that the broker gets.
macro_rules! by_partition {
    (
        $request:ty, $names:expr, topic { $name:ident $(, $id:ident)? },
        request: $topics:ident[].$partitions:ident[].$index:ident $(, records: $records:ident)? $(, group: $group:ident)?,
        response: $results:ident[$topic_result:path].$partition_results:ident[] = $refused:expr
        $(, rest: $rest:expr)?
    ) => {
        impl Target for $request {
            const NAMES: Names = $names;

            fn describe(&self, reading: Reading<'_>, subject: &mut Subject) {
                for topic in &self.$topics {
                    let name = reading.topic(&topic.$name, by_partition!(@or Uuid::default() $(, topic.$id)?));
                    subject.parts.extend(topic.$partitions.iter().map(|at| Part {
                        topic: name.clone(),
                        partition: Some(at.$index),
                        records: by_partition!(@or 0 $(, count(at.$records.as_ref()))?),
                    }));
                }
                $(
                    subject.groups.push(self.$group.to_string());
                    subject.member = Some(self.member_id.to_string());
                )?
            }

            fn refuse(&mut self, reading: Reading<'_>, selection: &Selection, code: i16) -> (Self::Response, bool) {
                use $topic_result as TopicResult;
                let mut response = Self::Response::default();
                for topic in &mut self.$topics {
                    let name = reading.topic(&topic.$name, by_partition!(@or Uuid::default() $(, topic.$id)?));
                    let selected = topic.$partitions.extract_if(.., |at| selection.contains(&name, Some(at.$index)));
                    let $partition_results: Vec<_> = selected.map(|at| $refused(at.$index, code)).collect();
                    if !$partition_results.is_empty() {
                        let $name = topic.$name.clone();
                        response.$results.push(TopicResult { $name, $($id: topic.$id,)? $partition_results });
                    }
                }
                self.$topics.retain(|topic| !topic.$partitions.is_empty());
                $($rest(self);)?
                (response, !self.$topics.is_empty())
            }

            /// Some clients forget the first of two entries for one topic.
            fn merge(rest: &mut Self::Response, refused: Self::Response) {
                for topic in refused.$results {
                    match rest.$results.iter_mut().find(|it| it.$name == topic.$name $(&& it.$id == topic.$id)?) {
                        Some(same) => same.$partition_results.extend(topic.$partition_results),
                        None => rest.$results.push(topic),
                    }
                }
            }
        }
    };
    (@or $default:expr) => { $default };
    (@or $default:expr, $given:expr) => { $given };
}

by_partition! {
    produce::ProduceRequest, FOR_LEADERS, topic { name, topic_id },
    request: topic_data[].partition_data[].index, records: records,
    response: responses[produce::TopicProduceResponse].partition_responses[] = |index, error_code| {
        produce::PartitionProduceResponse { index, error_code, base_offset: -1, ..Default::default() }
    }
}

by_partition! {
    fetch::FetchRequest, FOR_LEADERS, topic { topic, topic_id },
    request: topics[].partitions[].partition,
    response: responses[fetch::FetchableTopicResponse].partitions[] = |partition_index, error_code| {
        let records = Some(Records::default());
        fetch::PartitionData { partition_index, error_code, high_watermark: -1, records, ..Default::default() }
    },
    // An error ends the wait of a fetch.
    rest: |request: &mut fetch::FetchRequest| request.max_wait_ms = 0
}

by_partition! {
    list_offsets::ListOffsetsRequest, FOR_LEADERS, topic { name },
    request: topics[].partitions[].partition_index,
    response: topics[list_offsets::ListOffsetsTopicResponse].partitions[] = |partition_index, error_code| {
        list_offsets::ListOffsetsPartitionResponse { partition_index, error_code, ..Default::default() }
    }
}

by_partition! {
    offset_for_leader_epoch::OffsetForLeaderEpochRequest, FOR_LEADERS, topic { topic },
    request: topics[].partitions[].partition,
    response: topics[offset_for_leader_epoch::OffsetForLeaderTopicResult].partitions[] = |partition, error_code| {
        offset_for_leader_epoch::EpochEndOffset { partition, error_code, ..Default::default() }
    }
}

by_partition! {
    offset_commit::OffsetCommitRequest, COMMITS, topic { name, topic_id },
    request: topics[].partitions[].partition_index, group: group_id,
    response: topics[offset_commit::OffsetCommitResponseTopic].partitions[] = |partition_index, error_code| {
        offset_commit::OffsetCommitResponsePartition { partition_index, error_code }
    }
}

by_partition! {
    txn_offset_commit::TxnOffsetCommitRequest, COMMITS, topic { name, topic_id },
    request: topics[].partitions[].partition_index, group: group_id,
    response: topics[txn_offset_commit::TxnOffsetCommitResponseTopic].partitions[] = |partition_index, error_code| {
        txn_offset_commit::TxnOffsetCommitResponsePartition { partition_index, error_code }
    }
}

fn whole_topic(topic: String) -> Part {
    Part { topic, partition: None, records: 0 }
}

impl Target for MetadataRequest {
    const NAMES: Names = TOPICS;

    /// A request for all topics concerns those that exist.
    fn describe(&self, reading: Reading<'_>, subject: &mut Subject) {
        match self.topics.as_ref().filter(|topics| !topics.is_empty() || reading.header.api_version > 0) {
            Some(topics) => {
                let names = topics.iter().map(|it| reading.topic(it.name.as_deref().unwrap_or_default(), it.topic_id));
                subject.parts.extend(names.map(whole_topic));
            }
            None => subject.parts.extend(reading.image.topics().map(|topic| whole_topic(topic.name.to_string()))),
        }
    }

    /// The broker always adds the nodes.
    fn refuse(&mut self, reading: Reading<'_>, selection: &Selection, error_code: i16) -> (MetadataResponse, bool) {
        let mut subject = Subject::default();
        self.describe(reading, &mut subject);
        let mut topics = Vec::new();
        for Part { topic, .. } in subject.parts.into_iter().filter(|part| selection.contains(&part.topic, None)) {
            let topic_id = reading.image.topic(&topic).map(|it| Uuid(it.id.0)).unwrap_or_default();
            topics.push(MetadataResponseTopic { error_code, name: Some(topic.into()), topic_id, ..Default::default() });
        }
        // In version 0, an empty list would ask for all topics.
        if let Some(named) = self.topics.as_mut().filter(|_| reading.header.api_version > 0) {
            named.retain(|it| {
                !selection.contains(&reading.topic(it.name.as_deref().unwrap_or_default(), it.topic_id), None)
            });
        }
        (MetadataResponse { topics, ..Default::default() }, true)
    }

    fn merge(rest: &mut MetadataResponse, refused: MetadataResponse) {
        rest.topics.retain(|topic| refused.topics.iter().all(|refused| refused.name != topic.name));
        rest.topics.extend(refused.topics);
    }
}

impl Target for CreateTopicsRequest {
    const NAMES: Names = TOPICS;

    fn describe(&self, _: Reading<'_>, subject: &mut Subject) {
        subject.parts.extend(self.topics.iter().map(|topic| whole_topic(topic.name.to_string())));
    }

    fn refuse(&mut self, _: Reading<'_>, selection: &Selection, error_code: i16) -> (CreateTopicsResponse, bool) {
        let selected = self.topics.extract_if(.., |topic| selection.contains(&topic.name, None));
        let topics =
            selected.map(|it| CreatableTopicResult { name: it.name, error_code, ..Default::default() }).collect();
        (CreateTopicsResponse { topics, ..Default::default() }, !self.topics.is_empty())
    }

    fn merge(rest: &mut CreateTopicsResponse, refused: CreateTopicsResponse) {
        rest.topics.extend(refused.topics);
    }
}

impl Target for DeleteTopicsRequest {
    const NAMES: Names = TOPICS;

    fn describe(&self, reading: Reading<'_>, subject: &mut Subject) {
        let newer = self.topics.iter().map(|it| reading.topic(it.name.as_deref().unwrap_or_default(), it.topic_id));
        subject.parts.extend(newer.chain(self.topic_names.iter().map(ToString::to_string)).map(whole_topic));
    }

    fn refuse(&mut self, reading: Reading<'_>, selection: &Selection, error_code: i16) -> (DeleteTopicsResponse, bool) {
        let newer = self.topics.extract_if(.., |it| {
            selection.contains(&reading.topic(it.name.as_deref().unwrap_or_default(), it.topic_id), None)
        });
        let older = self.topic_names.extract_if(.., |name| selection.contains(name, None));
        let selected = newer.map(|it| (it.name, it.topic_id)).chain(older.map(|name| (Some(name), Uuid::default())));
        let result = |(name, topic_id)| DeletableTopicResult { name, topic_id, error_code, error_message: None };
        let responses = selected.map(result).collect();
        (
            DeleteTopicsResponse { responses, ..Default::default() },
            !self.topics.is_empty() || !self.topic_names.is_empty(),
        )
    }

    fn merge(rest: &mut DeleteTopicsResponse, refused: DeleteTopicsResponse) {
        rest.responses.extend(refused.responses);
    }
}
