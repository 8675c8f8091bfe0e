//! Shared parts of the tests: a broker in this process, and a simple client.
//!
//! Requests and responses pass through the codec and a socket.

#![allow(dead_code, reason = "each test uses a part")]

use bytes::Bytes;
use chronik_api::config::{Config, Durability, Engine};
use chronik_api::server;
use chronik_core::batch::{Batch, Builder, RecordOut, Records, batches};
use chronik_core::ids::ProducerId;
use chronik_core::payload::Payload;
use chronik_core::time::Timestamp;
use chronik_kit::http;
use chronik_kit::wait::Wait;
use chronik_node::cluster::StartOptions;
use chronik_proto_kafka::api::*;
use chronik_proto_kafka::{Request, Uuid, decode_response, encode_request};
use chronik_wire::compression::inflate;
use std::fs::File;
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// A broker in this process, with the memory engine and a free port.
pub struct Running {
    pub address: SocketAddr,
    /// The addresses of all listeners, in the order of the configuration.
    pub addresses: Vec<SocketAddr>,
    /// The admin address; `None` unless it is enabled.
    pub admin: Option<SocketAddr>,
    /// The address of the schema registry; `None` unless it is on.
    pub registry: Option<SocketAddr>,
    /// The address of the HTTP API for records; `None` unless it is on.
    pub http: Option<SocketAddr>,
    /// The part of the web page's address that contains the key for records.
    pub page_key: Option<String>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<(), server::ServeError>>,
}

/// Whether the tests of commands use Apache Kafka where they can.
pub fn is_kafka() -> bool {
    std::env::var_os("CHRONIK_TEST_KAFKA").is_some()
}

pub async fn start(adjust: impl FnOnce(&mut Config)) -> Running {
    run(adjusted(adjust)).await
}

pub fn adjusted(adjust: impl FnOnce(&mut Config)) -> Config {
    let mut config = Config::default();
    config.storage.engine = Engine::Memory;
    config.kafka.listen.port = 0;
    config.admin.enabled = false;
    adjust(&mut config);
    config
}

/// Starts a broker with this configuration. A node of a cluster creates it together with the others, or joins it again.
pub async fn run(mut config: Config) -> Running {
    // Like the configuration loader: the memory engine does not support fsync.
    if config.storage.engine == Engine::Memory {
        config.topics.durability = Durability::Replicated;
    }
    let bootstrap = config.is_cluster();
    match try_run(config, bootstrap).await {
        Ok(running) => running,
        Err(why) => panic!("the broker does not start: {why:?}"),
    }
}

/// Starts a broker and waits until it serves, or returns the error. `bootstrap` creates the configured cluster.
pub async fn try_run(config: Config, bootstrap: bool) -> Result<Running, server::ServeError> {
    try_run_with(config, StartOptions { bootstrap, ..StartOptions::default() }).await
}

/// Like [`try_run`], with any options.
pub async fn try_run_with(config: Config, options: StartOptions) -> Result<Running, server::ServeError> {
    let (stop, stopped) = oneshot::channel();
    let (up, address) = oneshot::channel();
    let task = tokio::spawn(async move {
        let stopped = async {
            let _ = stopped.await;
        };
        server::run(config, options, stopped, |config, now| {
            let addresses: Vec<_> = now.listeners.iter().map(|(_, bound, _)| *bound).collect();
            let http = config.http.listen.as_ref().map(|listen| SocketAddr::from(([127, 0, 0, 1], listen.port)));
            let _ = up.send((addresses, now.admin, now.registry, http, now.page_key.clone()));
        })
        .await
    });
    match address.await {
        Ok((addresses, admin, registry, http, page_key)) => {
            Ok(Running { address: addresses[0], addresses, admin, registry, http, page_key, stop, task })
        }
        Err(_) => Err(task.await.expect("it does not panic").expect_err("it has not served")),
    }
}

impl Running {
    /// A broker in another process. `held` is dropped at the end of the test.
    pub fn elsewhere(address: SocketAddr, held: impl Send + 'static) -> Self {
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(async move {
            drop((stopped.await, held));
            Ok(())
        });
        Self { address, addresses: vec![address], admin: None, registry: None, http: None, page_key: None, stop, task }
    }

    /// All metrics, as they are exposed.
    pub async fn metrics(&self) -> String {
        self.get("/metrics").await
    }

    /// What the admin endpoint answers.
    pub async fn get(&self, path: &str) -> String {
        send_http(self.admin.expect("it has one"), http::Request::get(path)).await.expect("an answer").to_string()
    }

    pub async fn stop(self) {
        let _ = self.stop.send(());
        self.task.await.expect("it does not panic").expect("it stops in order");
    }
}

/// One connection.
pub struct Client(pub TcpStream);

impl Client {
    pub async fn to(broker: &Running) -> Client {
        Client::at(broker.address).await
    }

    pub async fn at(address: SocketAddr) -> Client {
        Client(TcpStream::connect(address).await.expect("it listens"))
    }

    pub async fn ask_in<R: Request>(&mut self, version: i16, request: R) -> R::Response {
        let frame = encode_request(&request, version, 7, Some("admin-story")).concat();
        self.0.write_all(&frame).await.expect("sent");
        let length = self.0.read_i32().await.expect("an answer comes");
        let mut body = vec![0; usize::try_from(length).expect("a length")];
        self.0.read_exact(&mut body).await.expect("all of it");
        let (correlation_id, response) = decode_response::<R>(body.into(), version).expect("it can be read");
        assert_eq!(correlation_id, 7);
        response
    }

    /// Sends a request in the latest version.
    pub async fn ask<R: Request>(&mut self, request: R) -> R::Response {
        self.ask_in(*R::VERSIONS.end(), request).await
    }
}

impl Client {
    /// Sends a request without waiting for its answer.
    pub async fn send<R: Request>(&mut self, version: i16, correlation_id: i32, request: &R) {
        let frame = encode_request(request, version, correlation_id, Some("story")).concat();
        self.0.write_all(&frame).await.expect("sent");
    }

    /// The bytes of the next response; `None` if the broker has closed the connection.
    pub async fn frame(&mut self) -> Option<Bytes> {
        let length = self.0.read_i32().await.ok()?;
        let mut body = vec![0; usize::try_from(length).expect("a length")];
        self.0.read_exact(&mut body).await.ok()?;
        Some(body.into())
    }

    pub async fn receive<R: Request>(&mut self, version: i16) -> (i32, R::Response) {
        let frame = self.frame().await.expect("an answer comes");
        decode_response::<R>(frame, version).expect("it can be read")
    }

    /// Whether the broker closes the connection without a response.
    pub async fn is_closed(&mut self) -> bool {
        let mut byte = [0];
        !matches!(self.0.read(&mut byte).await, Ok(1..))
    }

    pub async fn create_topic(&mut self, name: &str, partitions: i32, configs: &[(&str, &str)]) -> Uuid {
        let topic = create_topics::CreatableTopic {
            num_partitions: partitions,
            replication_factor: 1,
            ..assigned(name, &[], configs)
        };
        let id = self.create(topic).await;
        if is_kafka() {
            // Kafka answers before its broker knows the topic.
            until("the topic has a leader", async || self.offset_at(7, name, -1).await.error_code == 0).await;
        }
        id
    }

    /// Creates a topic, and returns its id.
    pub async fn create(&mut self, topic: create_topics::CreatableTopic) -> Uuid {
        let request = create_topics::CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let created = self.ask(request).await.topics.remove(0);
        assert_eq!(created.error_code, 0, "{:?}", created.error_message);
        created.topic_id
    }

    /// Sets a configuration of a topic.
    pub async fn alter_topic(&mut self, topic: &str, name: &str, value: &str) {
        use incremental_alter_configs::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest};
        let set = AlterableConfig { name: name.into(), config_operation: 0, value: Some(value.into()) };
        let resource = AlterConfigsResource { resource_type: 2, resource_name: topic.into(), configs: vec![set] };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        let altered = self.ask(request).await.responses.remove(0);
        assert_eq!(altered.error_code, 0, "{:?}", altered.error_message);
    }

    /// Produces to partition 0 of a topic, by name.
    pub async fn produce(&mut self, topic: &str, acks: i16, records: Bytes) -> produce::PartitionProduceResponse {
        let mut answer = self.ask_in(NAMED_PRODUCE, produce_to(topic, acks, records)).await;
        answer.responses.remove(0).partition_responses.remove(0)
    }

    /// Fetches from partition 0 of a topic, by name, without a session.
    /// Acquires the records of partition 0 for a share group, and acknowledges those from offset `first` with these types.
    pub async fn work_on(&mut self, group: &str, topic_id: Uuid, first: i64, types: &[i8]) {
        use share_acknowledge::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch};
        let (group_id, member_id) = (Some(group.into()), Some("worker".into()));
        let topics = |acknowledgement_batches| {
            let partitions = vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches }];
            vec![AcknowledgeTopic { topic_id, partitions }]
        };
        let fetch = share_fetch::ShareFetchRequest {
            group_id,
            member_id,
            max_wait_ms: 20_000,
            min_bytes: 1,
            max_records: 100,
            topics: topics(Vec::new()),
            ..Default::default()
        };
        let fetched = self.ask(fetch.clone()).await;
        assert!(!fetched.responses[0].partitions[0].acquired_records.is_empty(), "{fetched:?}");
        let last_offset = first + types.len() as i64 - 1;
        let acknowledge = share_acknowledge::ShareAcknowledgeRequest {
            group_id: fetch.group_id,
            member_id: fetch.member_id,
            share_session_epoch: 1,
            is_renew_ack: false,
            topics: topics(vec![AcknowledgementBatch {
                first_offset: first,
                last_offset,
                acknowledge_types: types.to_vec(),
            }]),
        };
        assert_eq!(self.ask(acknowledge).await.responses[0].partitions[0].error_code, 0);
    }

    pub async fn fetch(&mut self, topic: &str, offset: i64, max_wait_ms: i32) -> fetch::PartitionData {
        let mut answer = self.ask_in(NAMED_FETCH, fetch_from(topic, offset, max_wait_ms)).await;
        assert_eq!(answer.error_code, 0);
        answer.responses.remove(0).partitions.remove(0)
    }

    /// Offset, key and value of all records that a consumer gets below `upto`.
    pub async fn consume(&mut self, topic: &str, upto: i64) -> Vec<(i64, Option<String>, Option<String>)> {
        let (mut all, mut from) = (Vec::new(), 0);
        while from < upto {
            let fetched = self.fetch(topic, from, 0).await;
            assert_eq!(fetched.error_code, 0);
            let mut bytes = fetched.records.map(|records| records.to_bytes()).unwrap_or_default();
            assert!(!bytes.is_empty(), "every offset below the end belongs to a batch");
            while let Ok(Batch { header, records }) = Batch::split_from(&mut bytes) {
                let codec = header.attributes.compression().expect("a known codec");
                for record in Records::new(&inflate(codec, &records, 1 << 20).expect("decompressed")) {
                    let record = record.expect("valid");
                    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
                    let offset = header.base_offset.0 + i64::from(record.offset_delta);
                    all.push((offset, record.key.map(text), record.value.map(text)));
                }
                from = header.next_offset().0;
            }
        }
        all
    }

    pub async fn offset_at(
        &mut self,
        version: i16,
        topic: &str,
        timestamp: i64,
    ) -> list_offsets::ListOffsetsPartitionResponse {
        let partition = list_offsets::ListOffsetsPartition { timestamp, ..Default::default() };
        let topic = list_offsets::ListOffsetsTopic { name: topic.into(), partitions: vec![partition] };
        let request = list_offsets::ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
        self.ask_in(version, request).await.topics.remove(0).partitions.remove(0)
    }
}

/// The last versions with topic names instead of ids.
pub const NAMED_PRODUCE: i16 = 12;
pub const NAMED_FETCH: i16 = 12;

pub async fn until(what: &str, is_so: impl AsyncFnMut() -> bool) {
    Wait::at_most(Duration::from_secs(60)).pause_ms(10).until_async(what, is_so).await;
}

/// Writes the files of a data set. It is compressed with zstd; a line with path and length precedes the content of each file.
pub fn unpack(packed: &[u8], into: &Path) {
    let all = zstd::decode_all(packed).expect("zstd");
    let mut rest = &all[..];
    while let Some(line_end) = rest.iter().position(|byte| *byte == b'\n') {
        let line = std::str::from_utf8(&rest[..line_end]).expect("a line of text");
        let (path, length) = line.rsplit_once(' ').expect("PATH LENGTH");
        let (content, after) = rest[line_end + 1..].split_at(length.parse().expect("a number"));
        let path = into.join(path);
        std::fs::create_dir_all(path.parent().expect("a directory")).expect("created");
        std::fs::write(path, content).expect("written");
        rest = after;
    }
}

pub fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as i64
}

/// A new topic with these replicas for each partition. The first of each is the preferred leader.
pub fn assigned(name: &str, replicas: &[&[i32]], configs: &[(&str, &str)]) -> create_topics::CreatableTopic {
    use create_topics::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig};
    let assignment = |(partition_index, nodes): (i32, &&[i32])| CreatableReplicaAssignment {
        partition_index,
        broker_ids: nodes.to_vec(),
    };
    let config =
        |(name, value): &(&str, &str)| CreatableTopicConfig { name: (*name).into(), value: Some((*value).into()) };
    CreatableTopic {
        name: name.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: (0..).zip(replicas).map(assignment).collect(),
        configs: configs.iter().map(config).collect(),
    }
}

pub fn produce_to(topic: &str, acks: i16, records: Bytes) -> produce::ProduceRequest {
    let partition = produce::PartitionProduceData { index: 0, records: Some(records.into()) };
    produce::ProduceRequest {
        acks,
        timeout_ms: 10_000,
        topic_data: vec![produce::TopicProduceData {
            name: topic.into(),
            partition_data: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

pub fn fetch_from(topic: &str, fetch_offset: i64, max_wait_ms: i32) -> fetch::FetchRequest {
    let partition = fetch::FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() };
    fetch::FetchRequest {
        max_wait_ms,
        min_bytes: 1,
        max_bytes: 1 << 20,
        topics: vec![fetch::FetchTopic { topic: topic.into(), partitions: vec![partition], ..Default::default() }],
        ..Default::default()
    }
}

/// A batch with these values and the current time.
pub fn batch(values: &[&str]) -> Batch {
    batch_at(now_ms(), values)
}

pub fn batch_at(timestamp: i64, values: &[&str]) -> Batch {
    let mut builder = Builder::new(Timestamp(timestamp));
    for value in values {
        builder.push(&RecordOut { value: Some(value.as_bytes()), ..RecordOut::default() });
    }
    builder.build()
}

/// A batch of an idempotent producer.
pub fn idempotent(producer: i64, epoch: i16, sequence: i32, values: &[&str]) -> Batch {
    let mut builder = Builder::new(Timestamp(now_ms())).idempotent(ProducerId(producer), epoch, sequence);
    for value in values {
        builder.push(&RecordOut { value: Some(value.as_bytes()), ..RecordOut::default() });
    }
    builder.build()
}

/// Encodes a batch with a correct checksum for its current content.
pub fn sealed(mut batch: Batch) -> Bytes {
    batch.header.crc = batch.header.checksum(&batch.records);
    batch.to_payload().to_bytes()
}

/// The values of the fetched records, as text.
pub fn values(fetched: &fetch::PartitionData) -> Vec<String> {
    let bytes = fetched.records.as_ref().map(|records| records.to_bytes()).unwrap_or_default();
    let mut values = Vec::new();
    for batch in batches(&Payload::from(bytes)) {
        let batch = batch.expect("whole batches");
        for record in Records::new(&batch.records) {
            values.push(String::from_utf8_lossy(record.expect("a record").value.unwrap_or_default()).into_owned());
        }
    }
    values
}

/// The warnings and errors of all brokers in this process, from the first call on.
pub fn warnings() -> String {
    static LOG: LazyLock<File> = LazyLock::new(|| {
        let log = tempfile::tempfile().expect("a file");
        let writer = log.try_clone().expect("a descriptor");
        tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_writer(writer).init();
        log
    });
    let mut text = vec![0; LOG.metadata().expect("the log").len() as usize];
    LOG.read_exact_at(&mut text, 0).expect("the log");
    String::from_utf8_lossy(&text).into_owned()
}

/// Sends the request from another thread, since the broker may run on this one.
pub async fn send_http(address: SocketAddr, request: http::Request) -> std::io::Result<http::Response> {
    tokio::task::spawn_blocking(move || request.send(address)).await?
}
