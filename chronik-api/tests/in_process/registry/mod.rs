//! What the schema registry answers, asked through the Kafka listener. `registry_routes` has the HTTP API.

mod cluster;
mod compatibility;
mod identity;

use crate::broker::{Client, Running, sealed, start, until};
use crate::group_test::on_disk;
use crate::registry_routes::switch_on;
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::names::SCHEMAS;
use chronik_core::time::Timestamp;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::metadata::{MetadataRequest, MetadataResponseTopic};
use chronik_wire::operations::{Operation as _, Schemas};
use chronik_wire::schemas::{Answer, Deleted, Error, LATEST, Page, Request, Schema, code};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// A connection to a node.
struct Registry(Client);

/// A schema from the body of a request.
fn body(json: Value) -> Schema {
    serde_json::from_value(json).expect("a schema")
}

/// An Avro record. A field is `name:type`, or `name:type=default`.
fn record(fields: &[&str]) -> Value {
    let field = |field: &&str| {
        let (name, rest) = field.split_once(':').expect("name:type");
        match rest.split_once('=') {
            Some((kind, default)) => {
                json!({"name": name, "type": kind, "default": default.parse::<i64>().expect("a number")})
            }
            None => json!({"name": name, "type": rest}),
        }
    };
    json!({"schema": json!({"type": "record", "name": "R", "fields": Vec::from_iter(fields.iter().map(field))}).to_string()})
}

fn with(mut json: Value, field: &str, value: Value) -> Value {
    json[field] = value;
    json
}

fn register(subject: &str, json: Value) -> Request {
    Request::Register { subject: subject.into(), schema: body(json), normalize: false, serialized: false, force: false }
}

fn find(subject: &str, json: Value) -> Request {
    Request::Find { subject: subject.into(), schema: body(json), normalize: false, deleted: false, serialized: false }
}

fn by_id(id: i32) -> Request {
    Request::ById { id, subject: String::new(), serialized: false, max_id: false }
}

fn version(subject: &str, version: i32) -> Request {
    Request::Version { subject: subject.into(), version, deleted: false, serialized: false }
}

fn subjects() -> Request {
    Request::Subjects { prefix: ":*:".into(), deleted: Deleted::Without, page: Page::default() }
}

fn delete(subject: &str, permanent: bool) -> Request {
    Request::DeleteSubject { subject: subject.into(), permanent }
}

fn set_mode(subject: &str, mode: &str) -> Request {
    Request::SetMode { subject: subject.into(), mode: mode.into(), force: true }
}

impl Registry {
    async fn start() -> (Running, Self) {
        let broker = start(switch_on).await;
        let registry = Self::at(&broker).await;
        (broker, registry)
    }

    async fn at(broker: &Running) -> Self {
        Self(Client::to(broker).await)
    }

    async fn ask_once(&mut self, request: &Request) -> Result<Answer, Error> {
        let response = self.0.ask(Schemas { request: request.clone(), client: None }.encode()).await;
        Schemas::decode(&response, "asking").expect("it is served")
    }

    /// Repeats the request after 503, as clients do.
    async fn ask(&mut self, request: Request) -> Result<Answer, Error> {
        let end = Instant::now() + Duration::from_secs(60);
        loop {
            match self.ask_once(&request).await {
                Err(why) if why.is_transient() => assert!(Instant::now() < end, "{why}"),
                answer => return answer,
            }
        }
    }

    /// The body of the answer in HTTP.
    async fn json(&mut self, request: Request) -> Value {
        serde_json::from_slice(&self.ask(request).await.expect("it is accepted").to_json()).expect("JSON")
    }

    async fn refusal(&mut self, request: Request) -> Error {
        self.ask(request).await.expect_err("it is refused")
    }

    /// The id and the version in the answer, or the error code.
    async fn id_and_version(&mut self, request: Request) -> Result<(i32, i32), u32> {
        match self.ask(request).await.map_err(|why| why.error_code)? {
            Answer::Schema(Schema { id: Some(id), version: Some(version), .. }) => Ok((id, version)),
            other => panic!("{other:?}"),
        }
    }

    async fn configure(&mut self, subject: &str, json: Value) {
        let config = serde_json::from_value(json).expect("a configuration");
        self.json(Request::SetConfig { subject: subject.into(), config }).await;
    }

    async fn topic(&mut self) -> Option<MetadataResponseTopic> {
        let all = self.0.ask(MetadataRequest { topics: None, ..Default::default() }).await.topics;
        all.into_iter().find(|topic| topic.name.as_deref() == Some(SCHEMAS))
    }
}

#[tokio::test]
async fn a_registry_that_is_off_names_its_key_and_refused_writes_create_no_topic() {
    let broker = start(|_| ()).await;
    let mut registry = Registry::at(&broker).await;
    let why = registry.refusal(register("a", record(&[]))).await;
    assert!(why.error_code == code::OFF && why.message.contains("registry.listen"), "{why}");
    assert_eq!(registry.topic().await, None);
    broker.stop().await;

    let (broker, mut registry) = Registry::start().await;
    assert_eq!(registry.json(subjects()).await, json!([]));
    assert_eq!(registry.id_and_version(register("a", json!({"schema": "{"}))).await, Err(code::INVALID_SCHEMA));
    assert_eq!(registry.refusal(delete("a", false)).await.error_code, code::SUBJECT_NOT_FOUND);
    assert_eq!(registry.topic().await, None);
    broker.stop().await;
}

#[tokio::test]
async fn schemas_and_settings_survive_a_restart_and_no_client_writes_to_their_topic() {
    let home = tempfile::tempdir().expect("a directory");
    let broker = start(|config| (on_disk(home.path())(config), switch_on(config)).1).await;
    let mut registry = Registry::at(&broker).await;
    let first = registry.json(register("a", record(&[]))).await;
    registry.configure("a", json!({"compatibility": "FULL"})).await;
    assert_eq!(registry.id_and_version(register("b", record(&["b:int"]))).await, Ok((2, 1)));
    for permanent in [false, true] {
        registry.json(delete("b", permanent)).await;
    }
    assert!(registry.topic().await.is_some_and(|topic| topic.is_internal && topic.partitions.len() == 1));
    let mut batch = Builder::new(Timestamp(1));
    batch.push(&RecordOut::default());
    let produced = registry.0.produce(SCHEMAS, -1, sealed(batch.build())).await;
    assert_eq!(ErrorCode(produced.error_code), ErrorCode::INVALID_TOPIC_EXCEPTION);
    broker.stop().await;

    // The topic keeps the registry on for commands and validation.
    let broker = start(on_disk(home.path())).await;
    let mut registry = Registry::at(&broker).await;
    assert_eq!(registry.json(version("a", LATEST)).await, first);
    let config = registry.json(Request::Config { subject: "a".into(), default_to_global: false }).await;
    assert_eq!(config, json!({"compatibilityLevel": "FULL"}));
    assert_eq!(registry.id_and_version(register("c", record(&["c:int"]))).await, Ok((3, 1)));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_concurrent_registrations_that_contradict_each_other_one_succeeds() {
    let (broker, mut registry) = Registry::start().await;
    let mut tasks = Vec::new();
    for client in 0..12 {
        let mut registry = Registry::at(&broker).await;
        let schema = record(&[&format!("f{}:int", client % 4)]);
        tasks.push(tokio::spawn(async move { registry.id_and_version(register("a", schema)).await }));
    }
    let mut results = Vec::new();
    for task in tasks {
        results.push(task.await.expect("it ends"));
    }
    results.sort_unstable();
    assert_eq!(
        results,
        [[Ok((1, 1)); 3], [Err(code::INCOMPATIBLE); 3], [Err(code::INCOMPATIBLE); 3], [Err(code::INCOMPATIBLE); 3]]
            .concat()
    );
    assert_eq!(registry.id_and_version(version("a", LATEST)).await, Ok((1, 1)));
    broker.stop().await;
}

#[tokio::test]
async fn the_metrics_count_versions_and_requests() {
    let broker = start(|config| {
        switch_on(config);
        (config.admin.enabled, config.admin.listen.port) = (true, 0);
    });
    let broker = broker.await;
    let mut registry = Registry::at(&broker).await;
    for (subject, field) in [("a", "x:int=0"), ("a", "y:int=0"), ("b", "x:int=0")] {
        registry.ask_once(&register(subject, record(&[field]))).await.expect("registered");
    }
    let metrics = broker.metrics().await;
    for line in ["chronik_schema_subjects 2", "chronik_schema_versions 3", "chronik_schema_requests_total 3"] {
        assert!(metrics.lines().any(|other| other == line), "{line}: {metrics}");
    }
    broker.stop().await;
}
