//! Finds a topic and its leaders, as the caller sees them.

use super::refusal::{Refusal, code};
use chronik_core::ids::NodeId;
use chronik_core::security::Operation;
use chronik_kafka::callers::CallerRequests;
use chronik_proto_kafka::api::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponsePartition, MetadataResponseTopic,
};
use chronik_proto_kafka::{ErrorCode, Uuid};
use std::time::Duration;

const METADATA_VERSION: i16 = 12;
/// Just after the loss of a node, the answer waits for the new leaders.
const METADATA_WITHIN: Duration = Duration::from_secs(10);

pub struct Topic {
    pub name: String,
    pub id: Uuid,
    /// By index.
    pub partitions: Vec<MetadataResponsePartition>,
    /// Whether [`Topic::find`] has seen that the caller has the right Write.
    pub may_write: bool,
}

impl Topic {
    /// Asks this node. It never creates the topic.
    pub async fn find(requests: &CallerRequests, name: &str) -> Result<Self, Refusal> {
        // A longer name is invalid, too, and its first characters get the same answer.
        let name = &name[..name.floor_char_boundary(1_000)];
        let topics = Some(vec![MetadataRequestTopic { name: Some(name.into()), ..Default::default() }]);
        let request = MetadataRequest {
            topics,
            allow_auto_topic_creation: false,
            include_topic_authorized_operations: true,
            ..Default::default()
        };
        let mut response = requests.send(requests.broker.node, &request, METADATA_VERSION, METADATA_WITHIN).await?;
        Self::of(response.topics.pop().ok_or_else(|| Refusal::kafka(ErrorCode::UNKNOWN_SERVER_ERROR, None, name))?)
    }

    pub fn of(found: MetadataResponseTopic) -> Result<Self, Refusal> {
        let name = found.name.as_deref().unwrap_or_default();
        let may_write = found.topic_authorized_operations & (1 << Operation::Write.number()) != 0;
        match ErrorCode(found.error_code) {
            ErrorCode::NONE => {
                Ok(Self { name: name.to_owned(), id: found.topic_id, partitions: found.partitions, may_write })
            }
            // No topic can have this name.
            ErrorCode::INVALID_TOPIC_EXCEPTION => {
                Err(Refusal::kafka(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None, name))
            }
            error => Err(Refusal::kafka(error, None, name)),
        }
    }

    pub fn partition(&self, index: i32) -> Result<&MetadataResponsePartition, Refusal> {
        usize::try_from(index).ok().and_then(|index| self.partitions.get(index)).ok_or_else(|| {
            let last = self.partitions.len().saturating_sub(1);
            Refusal::new(code::NO_PARTITION, format!("Topic {} has no partition {index}. Use 0 to {last}.", self.name))
        })
    }

    pub fn leader(&self, index: i32) -> Result<NodeId, Refusal> {
        let leader = self.partition(index)?.leader_id;
        if leader < 0 {
            let why = format!("Partition {index} of topic {} has no leader.", self.name);
            return Err(Refusal::new(code::RETRY, format!("{why} Try again, and see `chronik cluster status`.")));
        }
        Ok(NodeId(leader))
    }
}
