//! Plans and applies the deletion of topics.

use crate::plans::Remark;
use crate::topic::guards;
use crate::{configs, mirror_locks};
use chronik_client::{Client, ClientError, Retries, Role, check, fetcher};
use chronik_core::metadata::controller::DeleteTopicError;
use chronik_proto_kafka::api::delete_topics::{DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest};
use chronik_proto_kafka::api::metadata::MetadataResponseTopic;
use std::collections::BTreeSet;

/// What is known about the deletion of a topic before it is sent.
pub struct Plan {
    /// Why the cluster would refuse it. An error if that could not be read.
    pub refusal: Result<Option<DeleteTopicError>, ClientError>,
    pub remarks: Vec<Remark>,
}

/// Without `reads_guards`, the plan has no refusal: the deletion itself will report it.
pub fn plan(client: &mut Client, name: &str, reads_guards: bool) -> Plan {
    let refusal = if reads_guards { guards::refusal(client, name) } else { Ok(None) };
    Plan { refusal, remarks: guards::remarks(client, name) }
}

/// What the deletion of a mirrored topic leaves at its source.
pub fn remaining_locks(client: &mut Client, name: &str) -> Vec<String> {
    mirror_locks::remaining_locks(&mirror_locks::among(client, &[name.to_owned()]))
}

/// Deletes topics, each by its name or by its id. [`outcome`] reads a result.
pub fn apply(client: &mut Client, topics: Vec<DeleteTopicState>) -> Result<Vec<DeletableTopicResult>, ClientError> {
    let topic_names = topics.iter().filter_map(|topic| topic.name.clone()).collect();
    let request = DeleteTopicsRequest { topics, topic_names, timeout_ms: fetcher::millis(client.timeout()) };
    client.call(Role::Controller, &request, |answer| Ok(answer.responses))
}

pub fn outcome(result: &DeletableTopicResult, name: &str) -> Result<(), ClientError> {
    check(result.error_code, result.error_message.as_ref(), || format!("deleting topic {name}"))
}

/// Waits for a short time until the broker knows of the deletions, so that the next command of a script does not see the topics.
pub fn wait_until_gone(client: &mut Client, results: &[DeletableTopicResult]) {
    let deleted: Vec<_> = results.iter().filter(|result| result.error_code == 0).collect();
    let names: Vec<&str> = deleted.iter().filter_map(|result| result.name.as_deref()).collect();
    let ids: BTreeSet<_> = deleted.iter().map(|result| result.topic_id.0).collect();
    let is_left = |topic: &MetadataResponseTopic| topic.error_code == 0 && ids.contains(&topic.topic_id.0);
    let mut retries = Retries::within(configs::BROKERS_LAG_MAX);
    while client.metadata(Some(&names), false).is_ok_and(|known| known.topics.iter().any(is_left)) && retries.pause() {}
}
