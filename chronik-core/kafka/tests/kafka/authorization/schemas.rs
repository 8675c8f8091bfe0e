//! The rights on subjects, and on the topic that stores them.

use super::broker::{Rule, TestBroker};
use chronik_core::names::SCHEMAS;
use chronik_core::security::Operation::*;
use chronik_core::security::Resource::{Cluster, Topic};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use chronik_wire::operations::{Operation as _, Schemas};
use chronik_wire::schemas::{self as api, Answer, Config, Deleted, Forwarded, Page, Reference, Request, Schema, code};

async fn ask(broker: &TestBroker, user: &str, request: Request) -> Result<Answer, u32> {
    let response = broker.ask(user, 0, &Schemas { request, client: None }.encode()).await;
    Schemas::decode(&response, "asking").expect("it is served").map_err(|why| why.error_code)
}

fn schema(text: &str, references: &[&str]) -> Schema {
    let reference = |subject: &&str| Reference { name: "E".into(), subject: (*subject).into(), version: 1 };
    Schema { schema: text.into(), references: references.iter().map(reference).collect(), ..Schema::default() }
}

fn register(subject: &str, schema: Schema) -> Request {
    Request::Register { subject: subject.into(), schema, normalize: false, serialized: false, force: false }
}

fn by_id(id: i32) -> Request {
    Request::ById { id, subject: String::new(), serialized: false, max_id: false }
}

fn set_mode(subject: &str, mode: &str) -> Request {
    Request::SetMode { subject: subject.into(), mode: mode.into(), force: true }
}

const REFERRING: &str = r#"{"type":"array","items":"E"}"#;

/// `t-value` has the id 2 and refers to `base` with the id 1. `secret-value` has the id 3.
async fn with_schemas() -> TestBroker {
    let broker = TestBroker::start(false).await;
    for request in [
        register("base", schema(r#"{"type":"enum","name":"E","symbols":["A"]}"#, &[])),
        register("t-value", schema(REFERRING, &["base"])),
        register(":.c:secret-key", schema(r#""long""#, &[])),
        register("secret-value", schema(r#""int""#, &[])),
    ] {
        ask(&broker, "admin", request).await.expect("registered");
    }
    broker
}

#[tokio::test]
async fn each_request_needs_exactly_its_rights() {
    let broker = with_schemas().await;
    let (t, page) = (Topic("t"), Page::default());
    let (subject, full) =
        (|| "t-value".to_owned(), || Config { compatibility: Some("FULL".into()), ..Config::default() });
    let referring = || schema(REFERRING, &["base"]);
    let rows = [
        (&[(Describe, t)][..], Request::Version { subject: subject(), version: 1, deleted: false, serialized: false }),
        (&[(Describe, t)], Request::Versions { subject: subject(), deleted: Deleted::With, page }),
        (&[(Describe, t)], Request::ReferencedBy { subject: subject(), version: 1, page }),
        (&[(Describe, t)], Request::Config { subject: subject(), default_to_global: true }),
        (&[(Describe, t)], Request::Mode { subject: String::new(), default_to_global: true }),
        (&[(Describe, t)], by_id(2)),
        (&[(Describe, t)], by_id(1)),
        (&[(Describe, t)], Request::Resolve { id: Some(2), guid: None, subject: subject(), with_references: true }),
        (
            &[(Describe, t), (Describe, Topic("base"))],
            Request::Find {
                subject: subject(),
                schema: referring(),
                normalize: false,
                deleted: false,
                serialized: false,
            },
        ),
        (
            &[(Describe, t), (Describe, Topic("base"))],
            Request::Check { subject: subject(), version: None, schema: referring(), normalize: false, verbose: true },
        ),
        (&[(Write, t), (Describe, Topic("base"))], register("t-key", referring())),
        (&[(Write, t)], register(":.c:t-value", schema(r#""int""#, &[]))),
        (&[(Delete, t)], Request::DeleteVersion { subject: "t-key".into(), version: 1, permanent: false }),
        (&[(Delete, t)], Request::DeleteSubject { subject: "t-key".into(), permanent: true }),
        (&[(AlterConfigs, t)], Request::SetConfig { subject: subject(), config: full() }),
        (&[(AlterConfigs, t)], Request::DeleteConfig { subject: subject() }),
        (&[(AlterConfigs, t)], set_mode("t-value", "READONLY")),
        (&[(AlterConfigs, Cluster)], Request::SetConfig { subject: String::new(), config: full() }),
        (&[(AlterConfigs, Cluster)], Request::SetConfig { subject: ":.c:".into(), config: full() }),
        (&[(AlterConfigs, Cluster)], Request::ReserveIds { subject: subject(), upto: 50 }),
        (&[(AlterConfigs, Cluster)], set_mode("t-value", "import")),
        (
            &[(Write, t), (AlterConfigs, Cluster)],
            register("t-value", Schema { id: Some(40), ..schema(r#""int""#, &[]) }),
        ),
    ];
    for (needs, request) in rows {
        let all: Vec<Rule<'_>> = needs.iter().map(|&(operation, resource)| (true, operation, resource)).collect();
        for without in 0..all.len() {
            broker.set_rules("tester", &[&all[..without], &all[without + 1..]].concat()).await;
            assert_eq!(ask(&broker, "tester", request.clone()).await, Err(code::FORBIDDEN), "{request:?} {without}");
        }
        broker.set_rules("tester", &all).await;
        assert!(ask(&broker, "tester", request.clone()).await.is_ok(), "{request:?}");
    }
}

#[tokio::test]
async fn lists_and_ids_show_nothing_of_other_subjects() {
    let broker = with_schemas().await;
    broker.set_rules("tester", &[(true, Read, Topic("t"))]).await;
    let names = |names: &[&str]| Ok(Answer::Names(names.iter().map(ToString::to_string).collect()));
    let (ask, page) = (async |request| ask(&broker, "tester", request).await, Page { offset: 0, limit: Some(1) });
    assert_eq!(
        ask(Request::Subjects { prefix: ":*:".into(), deleted: Deleted::With, page }).await,
        names(&["t-value"])
    );
    assert_eq!(ask(Request::Contexts { page: Page::default() }).await, names(&["."]));
    assert_eq!(ask(Request::SubjectsOfId { id: 1, subject: String::new(), deleted: true, page }).await, names(&[]));
    let all = Request::Schemas { prefix: ":*:".into(), deleted: true, latest_only: false, page: Page::default() };
    assert!(matches!(ask(all).await, Ok(Answer::Schemas(all)) if all.len() == 1 && all[0].id == Some(2)));
    let Ok(Answer::Schema(api::Schema { guid: Some(guid), .. })) = self::ask(&broker, "admin", by_id(3)).await else {
        panic!()
    };
    for request in [
        by_id(3),
        Request::ById { id: 3, subject: "t-value".into(), serialized: false, max_id: false },
        Request::ByGuid { guid, serialized: false },
        Request::VersionsOfId { id: 3, subject: String::new(), deleted: true, page },
        Request::Versions { subject: "absent".into(), deleted: Deleted::With, page },
    ] {
        assert_eq!(ask(request.clone()).await, Err(code::FORBIDDEN), "{request:?}");
    }
}

#[tokio::test]
async fn the_audit_log_names_the_request_and_its_subject() {
    let broker = with_schemas().await;
    let request = Schemas { request: register("t-key", schema(r#""int""#, &[])), client: None }.encode();
    assert_eq!(broker.audited("tester", 0, &request).await, [(Write, "t-key".into(), false)]);
    let events = broker.events("admin", 0, &request).await;
    let [event] = &events[..] else { panic!("{events:?}") };
    assert_eq!((&*event.api, &*event.principal.name, &*event.listener), ("RegisterSchema", "admin", "kafka"));
}

#[tokio::test]
async fn no_client_can_ask_in_the_name_of_another() {
    let broker = with_schemas().await;
    broker.set_rules("tester", &[(true, ClusterAction, Cluster)]).await;
    let client = Forwarded {
        principal: ("User".into(), "admin".into()),
        method: "scram".into(),
        peer: ([127, 0, 0, 1], 1).into(),
        listener: String::new(),
        client_id: None,
        is_enabled: true,
        references_from: 0,
    };
    let response = broker.ask("tester", 0, &Schemas { request: by_id(3), client: Some(client) }.encode()).await;
    assert_eq!(ErrorCode(response.error_code), ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
}

#[tokio::test]
async fn reading_the_topic_also_needs_the_right_to_alter_the_cluster() {
    let broker = with_schemas().await;
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: SCHEMAS.into(), partitions, ..Default::default() }];
    let fetch = FetchRequest { topics, max_bytes: 1 << 20, ..Default::default() };
    let rules = [(true, Read, Topic("*")), (true, Alter, Cluster)];
    for (rules, code) in [(&rules[..1], ErrorCode::TOPIC_AUTHORIZATION_FAILED), (&rules, ErrorCode::NONE)] {
        broker.set_rules("tester", rules).await;
        assert_eq!(ErrorCode(broker.ask("tester", 12, &fetch).await.responses[0].partitions[0].error_code), code);
    }
}
