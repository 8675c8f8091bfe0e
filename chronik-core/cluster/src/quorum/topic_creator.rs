//! Creates topics on behalf of the broker: automatically created topics, and `__consumer_offsets`. In a cluster the
//! controller creates them, and this broker waits until its own metadata contains them.

use super::controller_client::ControllerClient;
use super::forward;
use chronik_core::metadata::controller::{self, NewTopic};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
};
use chronik_replicas::error_codes::KafkaError;
use chronik_replicas::metadata::MetadataLog;
use chronik_runtime::Runtime;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// How long to wait until a new topic is visible on this broker.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Creates topics, directly or through the controller.
#[derive(Clone)]
pub struct TopicCreator {
    runtime: Runtime,
    metadata: MetadataLog,
    controller_client: Option<Arc<ControllerClient>>,
}

impl TopicCreator {
    pub fn new(runtime: Runtime, metadata: MetadataLog, controller_client: Option<Arc<ControllerClient>>) -> Self {
        Self { runtime, metadata, controller_client }
    }

    /// Creates these topics. Returns the error of each topic that could not be created.
    pub async fn create(&self, wanted: Vec<NewTopic>) -> Vec<(String, ErrorCode)> {
        let names: Vec<String> = wanted.iter().map(|topic| topic.name.clone()).collect();
        let refused = match &self.controller_client {
            Some(controller_client) if !controller_client.is_controller() => {
                self.request(controller_client, wanted).await
            }
            _ => self.decide(wanted).await,
        };
        let expected = names.iter().filter(|name| !refused.iter().any(|(refused, _)| refused == *name));
        let mut images = self.metadata.subscribe();
        let known = images.wait_for(|image| expected.clone().all(|name| image.topic(name).is_some()));
        let is_known = self.runtime.timeout(VISIBLE_TIMEOUT, known).await.is_ok_and(|known| known.is_ok());
        if !is_known {
            tracing::warn!("topics that were just created are not visible on this broker yet");
        }
        refused.into_iter().filter(|(_, code)| *code != ErrorCode::TOPIC_ALREADY_EXISTS).collect()
    }

    async fn decide(&self, wanted: Vec<NewTopic>) -> Vec<(String, ErrorCode)> {
        let names: Vec<String> = wanted.iter().map(|topic| topic.name.clone()).collect();
        let runtime = self.runtime.clone();
        let created = self
            .metadata
            .propose_infallible::<_, Infallible>(move |image| {
                controller::create_topics(image, &wanted, || runtime.topic_id())
            })
            .await;
        match created {
            Ok(outcomes) => {
                outcomes.into_iter().filter_map(|(name, outcome)| Some((name, outcome.err()?.code()))).collect()
            }
            Err(why) => {
                tracing::warn!(%why, "topics cannot be created now");
                names.into_iter().map(|name| (name, why.code())).collect()
            }
        }
    }

    async fn request(&self, controller_client: &ControllerClient, wanted: Vec<NewTopic>) -> Vec<(String, ErrorCode)> {
        const VERSION: i16 = 7;
        let names: Vec<String> = wanted.iter().map(|topic| topic.name.clone()).collect();
        let topic = |topic: NewTopic| CreatableTopic {
            name: topic.name.into(),
            num_partitions: topic.partitions,
            replication_factor: topic.replication_factor,
            configs: topic
                .configs
                .into_iter()
                .map(|(name, value)| CreatableTopicConfig { name: name.into(), value: value.map(Into::into) })
                .collect(),
            ..CreatableTopic::default()
        };
        let timeout_ms = i32::try_from(VISIBLE_TIMEOUT.as_millis()).unwrap_or(i32::MAX);
        let topics = wanted.into_iter().map(topic).collect();
        let request = CreateTopicsRequest { topics, timeout_ms, ..CreateTopicsRequest::default() };
        match forward::call_controller(controller_client, &request, VERSION).await {
            Ok(CreateTopicsResponse { topics, .. }) => {
                let refused = topics.into_iter().filter(|topic| topic.error_code != 0);
                refused.map(|topic| (topic.name.to_string(), ErrorCode(topic.error_code))).collect()
            }
            Err(why) => {
                tracing::warn!("the controller cannot create topics now: {why}");
                names.into_iter().map(|name| (name, ErrorCode::REQUEST_TIMED_OUT)).collect()
            }
        }
    }
}
