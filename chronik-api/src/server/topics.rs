//! Creates the topics of `topics.create`.

use super::ServeError;
use crate::config::TopicAtStart;
use crate::config::kafka_variables::Additions;
use chronik_core::metadata::controller::{self, NewTopic};
use chronik_kafka::broker::Broker;
use chronik_node::readiness::Readiness;
use chronik_proto_kafka::ErrorCode;
use std::collections::BTreeMap;
use std::time::Duration;

/// The longest pause between two attempts. A change of the metadata, such as a broker that joins, ends it.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

fn new_topic(topic: &TopicAtStart, additions: &Additions) -> NewTopic {
    let policy = topic.cleanup_policy.map(|policy| ("cleanup.policy".to_owned(), policy.to_string()));
    let added = additions.topic_configs.get(&topic.name).into_iter().flatten().cloned();
    // Of two values, the later one counts.
    let configs: BTreeMap<String, String> = policy.into_iter().chain(added).collect();
    NewTopic {
        partitions: topic.partitions.unwrap_or(-1),
        replication_factor: topic.replicas.unwrap_or(-1),
        configs: configs.into_iter().map(|(name, value)| (name, Some(value))).collect(),
        ..NewTopic::with_defaults(&topic.name)
    }
}

/// Returns when all topics exist. In a cluster, it waits for a controller and for enough brokers.
pub async fn create(broker: &Broker, additions: &Additions, readiness: &Readiness) -> Result<(), ServeError> {
    let mut images = broker.metadata.subscribe();
    loop {
        let image = broker.metadata.image();
        let missing = broker.config.topics.create.0.iter().filter(|topic| image.topic(&topic.name).is_none());
        let missing: Vec<NewTopic> = missing.map(|topic| new_topic(topic, additions)).collect();
        if missing.is_empty() {
            return Ok(());
        }
        for (name, code) in broker.creation.create(missing.clone()).await {
            // The code alone does not say which limit is exceeded. This decision is not applied.
            let tried = controller::create_topics(&broker.metadata.image(), &missing, || broker.runtime.topic_id());
            let reason = tried.reply.into_iter().find(|(tried, _)| *tried == name).and_then(|(_, it)| it.err());
            let why = reason.map_or(code.to_string(), |why| why.to_string());
            if broker.cluster.is_none() || !code.is_retriable() && code != ErrorCode::INVALID_REPLICATION_FACTOR {
                return Err(ServeError::Topic { name, why });
            }
            let waits = format!("waiting until topic {name} of topics.create can be created: {why}");
            // The probes show the reason to everyone.
            let shown = match broker.config.authorization.enabled {
                true => "waiting until a topic of topics.create can be created: see the log",
                false => &waits,
            };
            if readiness.get() != Err(shown.to_owned()) {
                tracing::warn!("clients are not served yet: {waits}");
            }
            readiness.set_not_ready(shown);
        }
        let newer = images.wait_for(|now| now.position() != image.position());
        // Both a change and the end of the pause lead to the next attempt.
        let _ = tokio::time::timeout(RETRY_PAUSE, newer).await.map(drop);
    }
}
