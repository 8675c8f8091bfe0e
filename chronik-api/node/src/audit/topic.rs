//! Writes events to a topic of this cluster, as requests of this node itself.

use crate::cluster::node_requests::NodeRequests;
use crate::cluster::node_stream;
use chronik_client::producer::{Acks, Origin, Producer, Unwritten};
use chronik_client::{Client, ClientError, Retries, Role, To};
use chronik_core::batch::{Compression, RecordOut};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::ErrorCode;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;
use tokio::runtime::Handle;

/// The timeout of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long events are written again after errors, which is longer than the election of a leader. Then they are dropped.
const WRITE_WITHIN: Duration = Duration::from_secs(15);

pub(super) struct TopicWriter {
    pub name: String,
    pub runtime: Handle,
    /// Receives one value when the broker serves requests.
    pub serving: Receiver<Arc<NodeRequests>>,
    pub requests: Option<Arc<NodeRequests>>,
    /// Kept until a write fails.
    pub producer: Option<(Client, Producer)>,
}

impl TopicWriter {
    /// Writes each line as a record. After an error, some of them may be in the topic.
    pub fn write(&mut self, lines: &[u8], time: Timestamp) -> io::Result<()> {
        self.requests = self.requests.take().or_else(|| self.serving.recv().ok());
        let requests = self.requests.clone().ok_or_else(|| io::Error::other("the broker has not started"))?;
        let mut lines: Vec<_> = lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).collect();
        let mut retries = Retries::within(WRITE_WITHIN);
        while let Err(why) = self.produce(&requests, &mut lines, time) {
            if !retries.pause() {
                return Err(io::Error::other(format!("topic {}: {why}", self.name)));
            }
        }
        Ok(())
    }

    /// After an error, only the lines that are not written remain.
    fn produce(
        &mut self,
        requests: &Arc<NodeRequests>,
        lines: &mut Vec<&[u8]>,
        time: Timestamp,
    ) -> Result<(), Arc<ClientError>> {
        let (mut client, mut producer) = self.producer.take().map_or_else(|| self.open(requests), Ok)?;
        // If this node leads a partition, the records cross the network only to its followers.
        let (own, leaders) = (requests.serve.broker.node.0, producer.topic().leaders.iter());
        let partition = leaders.min_by_key(|(_, leader)| (**leader != own, **leader < 0)).map(|(at, _)| *at);
        let pushed = (0..).zip(lines.iter()).try_for_each(|(number, line)| {
            let record = RecordOut { timestamp: Some(time), value: Some(line), ..RecordOut::default() };
            producer.push(&mut client, partition, &record, Origin { number, bytes: line.len() })
        });
        if let Err(Unwritten { number, why, .. }) = pushed.and_then(|()| producer.flush(&mut client)) {
            lines.drain(..number as usize);
            return Err(why);
        }
        self.producer = Some((client, producer));
        Ok(())
    }

    /// Creates the topic if it does not exist.
    fn open(&self, requests: &Arc<NodeRequests>) -> Result<(Client, Producer), ClientError> {
        let own = requests.serve.broker.node;
        let mut client = node_stream::client(requests.clone(), own, self.runtime.clone(), REQUEST_TIMEOUT)?;
        let found = client.describe_topic(&self.name, false);
        if found.is_err_and(|why| why.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)) {
            match client.create_topic(Role::Fixed(To::Any), &self.name, (-1, -1), Vec::new()) {
                // Another node may have created it.
                Err(why) if why.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {}
                created => created?,
            }
        }
        Producer::new(&mut client, &self.name, false, Compression::None, Acks::All).map(|producer| (client, producer))
    }
}
