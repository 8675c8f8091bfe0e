//! Whether the cluster would refuse to delete a topic. DeleteTopics cannot only validate, so a dry run reads the guards itself.

use crate::configs::Owner;
use crate::plans::Remark;
use chronik_client::{Client, ClientError, To};
use chronik_core::ids::TopicId;
use chronik_core::metadata::controller::DeleteTopicError;
use chronik_core::metadata::guards::DELETE_PROTECTION;
use chronik_core::names;

/// The first guard that refuses, in the broker's order. Fails if there is none, and one could not be read.
pub(super) fn refusal(client: &mut Client, name: &str) -> Result<Option<DeleteTopicError>, ClientError> {
    let to @ To::Node(node) = client.confirmed_controller()? else {
        return Err(ClientError::not_yet("finding the controller"));
    };
    let mut has = |owner: Owner<'_>, config: &str, value: &str| -> Result<bool, ClientError> {
        let described = owner.describe(client, to, &[config])?;
        let shown = described.iter().find(|it| it.name == config).and_then(|it| it.value.as_deref());
        Ok(shown.is_some_and(|shown| shown.trim().eq_ignore_ascii_case(value)))
    };
    let is_disabled = has(Owner::Broker(node), "delete.topic.enable", "false");
    let (is_protected, protection) = match names::is_internal(name) {
        true => (has(Owner::Topic(name), DELETE_PROTECTION, "false").map(|is_off| !is_off), DeleteTopicError::Internal),
        false => (has(Owner::Topic(name), DELETE_PROTECTION, "true"), DeleteTopicError::Protected),
    };
    let is_registry = client.describe_topic(name, false).map(|it| names::is_registry(name, TopicId(it.topic_id.0)));
    let is_switching = match client.describe_mirrors() {
        Ok(topics) => Ok(topics.iter().any(|topic| topic.name == name && topic.mirror.is_in_procedure())),
        Err(why) if why.is_transient() => Err(why),
        // Kafka and early releases have no mirrors.
        Err(_) => Ok(false),
    };
    let mut outcome = Ok(None);
    for (applies, guard) in [
        (is_disabled, DeleteTopicError::Disabled),
        (is_registry, DeleteTopicError::Registry),
        (is_switching, DeleteTopicError::Mirror),
        (is_protected, protection),
    ] {
        match applies {
            Ok(true) => return Ok(Some(guard)),
            Ok(false) => {}
            Err(why) => outcome = Err(why),
        }
    }
    outcome
}

/// Warns if groups or transactions need a topic that is about to be deleted.
pub(super) fn remarks(client: &mut Client, name: &str) -> Vec<Remark> {
    let content = match name {
        names::SHARE_GROUP_STATE => {
            "the progress of all share groups. Without it, each of them gets no records until you stop its workers and run \
             `chronik group reset-offsets GROUP --topic TOPIC --to-start`"
        }
        names::CONSUMER_OFFSETS => "all groups and their committed offsets",
        names::TRANSACTION_STATE => "the state of all transactions",
        _ => return crate::group::losses::check_deleted(client, name),
    };
    vec![Remark::Warning(format!("the internal topic {name} cannot be restored. It holds {content}."))]
}
