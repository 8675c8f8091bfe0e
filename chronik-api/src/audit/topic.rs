//! Writes events to a topic of this cluster, as requests of this node itself.

use crate::cluster::node_requests::NodeRequests;
use crate::cluster::node_stream;
use bytes::Bytes;
use chronik_client::{Client, ClientError, To, Topic, check};
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::ids::NodeId;
use chronik_core::time::Timestamp;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::create_topics::{CreatableTopic, CreateTopicsRequest};
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use std::io;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// The timeout of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long events are written again after errors, which is longer than the election of a leader. Then they are dropped.
const WRITE_WITHIN: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub(super) struct TopicWriter {
    pub name: String,
    pub runtime: Handle,
    /// Receives one value when the broker serves requests.
    pub serving: Receiver<Arc<NodeRequests>>,
    pub requests: Option<Arc<NodeRequests>>,
    /// The leaders, until a write fails.
    pub topic: Option<Topic>,
}

impl TopicWriter {
    /// Writes each line as a record. After an error, some of them may be in the topic.
    pub fn write(&mut self, lines: &[u8], time: Timestamp) -> io::Result<()> {
        let requests = match &self.requests {
            Some(requests) => requests.clone(),
            None => {
                let ended = |_| io::Error::other("the broker has not started");
                self.requests.insert(self.serving.recv().map_err(ended)?).clone()
            }
        };
        let mut builder = Builder::new(time);
        for line in lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            builder.push(&RecordOut { value: Some(line), ..RecordOut::default() });
        }
        let records = builder.build().to_payload().to_bytes();
        let until = Instant::now() + WRITE_WITHIN;
        loop {
            match self.produce(&requests, &records) {
                Ok(()) => return Ok(()),
                Err(why) if Instant::now() >= until => {
                    return Err(io::Error::other(format!("topic {}: {why}", self.name)));
                }
                Err(_) => std::thread::sleep(RETRY_PAUSE),
            }
        }
    }

    fn produce(&mut self, requests: &Arc<NodeRequests>, records: &Bytes) -> Result<(), ClientError> {
        let own = requests.serve.broker.node;
        let topic = match self.topic.take() {
            Some(topic) => topic,
            None => self.find(requests, own)?,
        };
        // If this node leads a partition, the records cross the network only to its followers.
        let leads = topic.leaders.iter().find(|(_, leader)| **leader == own.0);
        let Some((partition, leader)) = leads.or_else(|| topic.leaders.iter().next()) else {
            return Err(ClientError::not_yet("looking for a partition"));
        };
        let partition_data = vec![PartitionProduceData { index: *partition, records: Some(records.clone().into()) }];
        let topic_data = vec![TopicProduceData { name: (&*self.name).into(), topic_id: topic.id, partition_data }];
        let timeout_ms = i32::try_from(REQUEST_TIMEOUT.as_millis()).unwrap_or(i32::MAX);
        let request = ProduceRequest { transactional_id: None, acks: -1, timeout_ms, topic_data };
        let answer = self.client(requests, NodeId(*leader))?.ask(To::Any, &request)?;
        for written in answer.responses.iter().flat_map(|topic| &topic.partition_responses) {
            check(written.error_code, written.error_message.as_ref(), || "writing".into())?;
        }
        self.topic = Some(topic);
        Ok(())
    }

    fn client(&self, requests: &Arc<NodeRequests>, node: NodeId) -> Result<Client, ClientError> {
        node_stream::client(requests.clone(), node, self.runtime.clone(), REQUEST_TIMEOUT).map(Client::pinned)
    }

    /// Asks for the leaders of the topic, and creates it if it does not exist.
    fn find(&self, requests: &Arc<NodeRequests>, own: NodeId) -> Result<Topic, ClientError> {
        let mut client = self.client(requests, own)?;
        let found = client.topic(&self.name, false);
        if found.as_ref().is_err_and(|why| why.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)) {
            let topic = CreatableTopic {
                name: (&*self.name).into(),
                num_partitions: -1,
                replication_factor: -1,
                ..Default::default()
            };
            let timeout_ms = i32::try_from(REQUEST_TIMEOUT.as_millis()).unwrap_or(i32::MAX);
            let request = CreateTopicsRequest { topics: vec![topic], timeout_ms, ..Default::default() };
            for created in client.ask(To::Any, &request)?.topics {
                // Another node may have created it.
                if ErrorCode(created.error_code) != ErrorCode::TOPIC_ALREADY_EXISTS {
                    check(created.error_code, created.error_message.as_ref(), || "creating the topic".into())?;
                }
            }
            return client.topic(&self.name, false);
        }
        found
    }
}
