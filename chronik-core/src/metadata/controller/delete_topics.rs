//! DeleteTopics: by name or by id (KIP-516). The deletion is final unless [`super::soft_delete_topics`] changes the decision.

use super::Decision;
use crate::ids::TopicId;
use crate::metadata::guards::DELETE_PROTECTION;
use crate::metadata::image::Image;
use crate::metadata::records::{Record, TopicDeletedRecord};
use crate::names;
use std::collections::BTreeMap;

/// A topic as identified in a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicRef {
    pub name: Option<String>,
    /// [`TopicId::NONE`] if the request contains the name.
    pub id: TopicId,
}

/// A deleted topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedTopic {
    pub name: String,
    pub id: TopicId,
}

/// Why a topic was not deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeleteTopicError {
    #[error("This server does not host this topic.")]
    UnknownName,
    #[error("This server does not host this topic ID.")]
    UnknownId,
    #[error("You may not specify both topic name and topic id.")]
    NameAndId,
    #[error("Neither topic name nor id were specified.")]
    NeitherNameNorId,
    #[error("Duplicate topic name or id.")]
    Duplicate,
    #[error(
        "This topic stores the schema registry, and cannot be deleted. Delete schemas with `chronik schema delete`."
    )]
    Registry,
    #[error(
        "A switch or a return of this mirrored topic is not complete, and its changes at the source would stay. Complete or \
         cancel it first; `chronik mirror status` says how."
    )]
    Mirror,
    #[error(
        "Topic deletion is disabled: topics.allow_delete (delete.topic.enable) is false in the configuration file."
    )]
    Disabled,
    #[error(
        "This topic has {DELETE_PROTECTION}=true. To delete it, first run `chronik topic configure NAME --reset \
         {DELETE_PROTECTION}`."
    )]
    Protected,
    #[error(
        "This internal topic has the state of all groups, transactions or queues, and its deletion cannot be undone. To delete it \
         anyway, first run `chronik topic configure NAME {DELETE_PROTECTION}=false`."
    )]
    Internal,
}

/// Refuses a deletion that the operator has forbidden.
pub(super) fn check_guards(image: &Image, topic: &str) -> Result<(), DeleteTopicError> {
    if !image.defaults().allows_deletion {
        return Err(DeleteTopicError::Disabled);
    }
    match image.delete_protection(topic) {
        None | Some(true) if names::is_internal(topic) => Err(DeleteTopicError::Internal),
        Some(true) => Err(DeleteTopicError::Protected),
        None | Some(false) => Ok(()),
    }
}

/// Returns the result for each topic, in the order of the request.
pub fn delete_topics(image: &Image, named: &[TopicRef]) -> Decision<Vec<Result<DeletedTopic, DeleteTopicError>>> {
    let found: Vec<_> = named.iter().map(|topic| find(image, topic)).collect();
    let mut times: BTreeMap<TopicId, usize> = BTreeMap::new();
    for topic in found.iter().flatten() {
        *times.entry(topic.id).or_default() += 1;
    }
    let once = |outcome: Result<DeletedTopic, DeleteTopicError>| match outcome {
        Ok(topic) if times[&topic.id] > 1 => Err(DeleteTopicError::Duplicate),
        outcome => outcome,
    };
    let reply: Vec<_> = found.into_iter().map(once).collect();
    let records = reply
        .iter()
        .flatten()
        .map(|topic: &DeletedTopic| Record::TopicDeleted(TopicDeletedRecord { topic_id: topic.id.0.to_vec() }));
    Decision::new(records.collect(), reply)
}

fn find(image: &Image, named: &TopicRef) -> Result<DeletedTopic, DeleteTopicError> {
    let topic = match (&named.name, named.id) {
        (None, TopicId::NONE) => return Err(DeleteTopicError::NeitherNameNorId),
        (Some(name), TopicId::NONE) => image.topic(name).ok_or(DeleteTopicError::UnknownName)?,
        (None, id) => image.topic_by_id(id).ok_or(DeleteTopicError::UnknownId)?,
        (Some(_), _) => return Err(DeleteTopicError::NameAndId),
    };
    if names::is_registry(&topic.name, topic.id) {
        return Err(DeleteTopicError::Registry);
    }
    if topic.mirror.as_ref().is_some_and(|mirror| mirror.is_in_procedure()) {
        return Err(DeleteTopicError::Mirror);
    }
    check_guards(image, &topic.name)?;
    Ok(DeletedTopic { name: topic.name.to_string(), id: topic.id })
}
