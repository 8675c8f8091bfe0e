//! DeleteTopics (20): by name up to version 5, by name or id from version 6. When the response is sent, the logs are
//! deleted or soft-deleted, and waiting fetch requests have been woken.

pub use chronik_proto_kafka::api::delete_topics::DeleteTopicsRequest;

use crate::handler::{Call, Handler, Reply};
use crate::quotas::decide_within;
use crate::resolve;
use chronik_core::ids::TopicId;
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{self, DeleteTopicError, DeletedTopic, TopicRef};
use chronik_core::security::{Operation, Resource};
use chronik_core::wal::Refused;
use chronik_proto_kafka::api::delete_topics::*;
use chronik_proto_kafka::{ErrorCode, Str};
use chronik_replicas::error_codes::{KafkaError, code_and_message};
use chronik_replicas::metadata::ProposeError;
use std::convert::Infallible;

/// The first version with the error for an exceeded quota (KIP-599).
const QUOTA_ERROR_SINCE: i16 = 5;
/// The first version with TOPIC_DELETION_DISABLED.
const DISABLED_ERROR_SINCE: i16 = 3;

impl Handler for DeleteTopicsRequest {
    const BY_CONTROLLER: bool = true;

    fn handle(self, call: Call) -> Reply<DeleteTopicsResponse> {
        Reply::exclusive(async move {
            let by_name = |name: &Str| DeleteTopicState { name: Some(name.clone()), ..Default::default() };
            let requested =
                if call.version() >= 6 { self.topics } else { self.topic_names.iter().map(by_name).collect() };
            DeleteTopicsResponse { throttle_time_ms: 0, responses: delete(requested, &call).await }
        })
    }
}

async fn delete(requested: Vec<DeleteTopicState>, call: &Call) -> Vec<DeletableTopicResult> {
    let image = call.broker.metadata.image();
    let allows_all = call.suffices(Operation::Delete, Resource::Cluster);
    let (mut allowed, mut forbidden) = (Vec::new(), Vec::new());
    for topic in requested {
        match if allows_all { Ok(()) } else { authorize(call, &image, &topic) } {
            Ok(()) => allowed.push(topic),
            Err(name) => forbidden.push(DeleteTopicState { name, ..topic }),
        }
    }
    let result = |topic: DeleteTopicState, (error_code, error_message): (i16, Option<Str>)| DeletableTopicResult {
        name: topic.name,
        topic_id: topic.topic_id,
        error_code,
        error_message,
    };
    let forbidden: Vec<_> =
        forbidden.into_iter().map(|topic| result(topic, (ErrorCode::TOPIC_AUTHORIZATION_FAILED.0, None))).collect();
    // Such a node answers even if it is not the controller.
    if !call.broker.config.topics.allow_delete {
        let (code, message) = DeleteTopicError::Disabled.code_and_message();
        let code = if call.version() < DISABLED_ERROR_SINCE { ErrorCode::INVALID_REQUEST.0 } else { code };
        return allowed.into_iter().map(|topic| result(topic, (code, message.clone()))).chain(forbidden).collect();
    }
    let named: Vec<TopicRef> = allowed
        .iter()
        .map(|topic| TopicRef { name: topic.name.as_ref().map(|name| name.to_string()), id: TopicId(topic.topic_id.0) })
        .collect();
    let propose = |keeps: bool| {
        let (quota, named, now) = (call.mutation_quota(QUOTA_ERROR_SINCE), named.clone(), call.broker.runtime.wall());
        call.broker.metadata.propose_infallible::<_, Infallible>(move |image: &Image| {
            let partitions = |_: &TopicRef, deleted: &DeletedTopic| {
                image.topic_by_id(deleted.id).map_or(0, |topic| topic.partitions.len())
            };
            let decision =
                decide_within(quota.as_ref(), &named, |named| controller::delete_topics(image, named), partitions);
            if keeps { controller::soft_delete_topics(image, decision, now) } else { decision }
        })
    };
    let mut decided = propose(true).await;
    // A full disk could not store the soft deletion of the topics, and may still have space for the shorter records of
    // a final deletion. That would also delete uploaded records, which use no space on it.
    let is_uploaded = |named: &TopicRef| {
        let topic = named.name.as_ref().map_or_else(|| image.topic_by_id(named.id), |name| image.topic(name));
        topic.is_some_and(|topic| image.has_uploaded_records(topic))
    };
    if matches!(decided, Err(ProposeError::Unavailable(Refused::Full))) && !named.iter().any(is_uploaded) {
        decided = propose(false).await;
        let mut deleted = decided.iter().flatten().flatten();
        if let Some(first) = deleted.next() {
            let (topic, others) = (&*first.name, deleted.count());
            tracing::warn!(topic, others, "deleted topics cannot be restored: the disk of the metadata is full");
        }
    }
    let mut results: Vec<DeletableTopicResult> = match decided {
        Ok(outcomes) => allowed
            .into_iter()
            .zip(outcomes)
            .map(|(topic, outcome)| {
                let answer = result(topic, code_and_message(&outcome));
                match outcome {
                    Ok(deleted) => DeletableTopicResult {
                        name: Some(deleted.name.into()),
                        topic_id: resolve::uuid(deleted.id),
                        ..answer
                    },
                    Err(_) => answer,
                }
            })
            .collect(),
        Err(why) => allowed.into_iter().map(|topic| result(topic, why.code_and_message())).collect(),
    };
    results.extend(forbidden);
    results
}

/// Returns the name to report if the client may not delete the topic. The answer for a name does not depend on whether such
/// a topic exists, and that for an id has the name only if the client may describe the topic.
fn authorize(call: &Call, image: &Image, topic: &DeleteTopicState) -> Result<(), Option<Str>> {
    let may_describe = |name: &str| call.allows(Operation::Describe, Resource::Topic(name));
    let allows = |name: &str| call.allows(Operation::Delete, Resource::Topic(name));
    match &topic.name {
        Some(name) if may_describe(name) && (image.topic(name).is_none() || allows(name)) => Ok(()),
        Some(name) => Err(Some(name.clone())),
        None => match image.topic_by_id(resolve::topic_id(topic.topic_id)) {
            Some(known) if !allows(&known.name) => {
                let shows = call.shows(Operation::Describe, Resource::Topic(&known.name));
                Err(shows.then(|| (&*known.name).into()))
            }
            _ => Ok(()),
        },
    }
}
