//! What the user may do, as the broker reports it.

use chronik_client::{Client, ClientError, To};
use chronik_core::security::{Operation, ResourceKind};
use chronik_proto_kafka::api::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponseTopic};
use std::collections::BTreeMap;

/// The authorized operations in a response. Bit n stands for operation n.
#[derive(Clone, Copy, Debug)]
pub struct Rights(pub i32);

impl Rights {
    /// The broker has not named them.
    pub const UNKNOWN: Self = Self(i32::MIN);

    pub fn has(self, operation: Operation) -> Option<bool> {
        (self.0 != Self::UNKNOWN.0).then_some(self.0 >> operation.number() & 1 == 1)
    }

    pub fn lacks(self, operation: Operation) -> bool {
        self.has(operation) == Some(false)
    }

    pub fn lacks_any(self, kind: ResourceKind) -> bool {
        kind.operations().iter().any(|operation| self.lacks(*operation))
    }
}

/// Leaves out the topics that do not exist, or that the user may not describe.
pub fn on_topics(client: &mut Client, topics: &[&str]) -> Result<BTreeMap<String, Rights>, ClientError> {
    let named = |name: &&str| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() };
    let request = MetadataRequest {
        topics: Some(topics.iter().map(named).collect()),
        allow_auto_topic_creation: false,
        include_topic_authorized_operations: true,
        ..Default::default()
    };
    let described = client.ask(To::Any, &request)?.topics.into_iter().filter(|topic| topic.error_code == 0);
    let rights = |it: MetadataResponseTopic| Some((it.name?.to_string(), Rights(it.topic_authorized_operations)));
    Ok(described.filter_map(rights).collect())
}
