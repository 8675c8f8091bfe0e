//! The registry on three nodes, of which only the first has its listener.

use super::*;
use crate::cluster::{Cluster, loopback};
use chronik_api::config::{Config, Millis};

async fn with_session(session: Millis) -> Cluster {
    Cluster::start(|config| {
        config.registry.listen = (config.node.id == 1).then(|| loopback(0));
        (config.limits.shutdown_ms, config.cluster.session_timeout_ms) = (Millis::seconds(1), session);
    })
    .await
}

async fn start_cluster() -> Cluster {
    with_session(Config::default().cluster.session_timeout_ms).await
}

impl Cluster {
    async fn at(&self, node: i32) -> Registry {
        Registry::at(&self.running[&node]).await
    }

    /// Registers a first schema, and returns the leader and the other nodes.
    async fn roles(&self) -> [i32; 3] {
        let mut first = self.at(1).await;
        assert_eq!(first.id_and_version(register("first", record(&[]))).await, Ok((1, 1)));
        let mut leader = -1;
        until("all replicas are in sync", async || {
            let partition = first.topic().await.and_then(|mut topic| topic.partitions.pop()).unwrap_or_default();
            leader = partition.leader_id;
            partition.isr_nodes.len() == 3
        })
        .await;
        [leader, leader % 3 + 1, (leader + 1) % 3 + 1]
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_finds_a_new_schema_at_once_and_another_one_takes_over() {
    let mut cluster = start_cluster().await;
    assert_eq!(cluster.at(1).await.refusal(by_id(1)).await.error_code, code::SCHEMA_NOT_FOUND);
    let [leader, second, third] = cluster.roles().await;
    for (id, writer) in (2..).zip([leader, second, third]) {
        let (mut readers, subject) =
            ([cluster.at(1).await, cluster.at(2).await, cluster.at(3).await], format!("s{id}"));
        for reader in &mut readers {
            assert_eq!(reader.refusal(by_id(id)).await.error_code, code::SCHEMA_NOT_FOUND, "a miss is not cached");
        }
        let registered = cluster.at(writer).await.json(register(&subject, record(&[&format!("f{id}:int")]))).await;
        for reader in &mut readers {
            assert_eq!(reader.json(by_id(id)).await["schema"], registered["schema"]);
            assert_eq!(reader.id_and_version(version(&subject, LATEST)).await, Ok((id, 1)));
        }
    }
    let mut registry = cluster.at(second).await;
    for permanent in [false, true] {
        registry.json(delete("s4", permanent)).await;
    }
    assert_eq!(
        registry.refusal(by_id(4)).await.error_code,
        code::SCHEMA_NOT_FOUND,
        "the deletion has cleared the cache"
    );

    cluster.stop(leader).await;
    assert_eq!(registry.id_and_version(register("later", record(&["later:int"]))).await, Ok((5, 1)));
    assert_eq!(cluster.at(third).await.json(subjects()).await, json!(["first", "later", "s2", "s3"]));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_finds_an_id_in_the_context_that_has_its_subject() {
    let cluster = start_cluster().await;
    let [leader, follower, _] = cluster.roles().await;
    let of = |subject: &str, id| Request::ById { id, subject: subject.into(), serialized: false, max_id: false };
    let mut registry = cluster.at(follower).await;
    assert_eq!(registry.json(of("paid", 1)).await["subject"], "first", "this answer must not stay in the cache");
    for (subject, field) in [
        (":.shop:paid", "cents:int"),
        (":.shop:first", "cents:int"),
        (":.shop:both", "cents:int"),
        (":.farm:both", "eggs:int"),
        (":.farm:first", "hens:int"),
        ("first", "erased:int=0"),
    ] {
        registry.json(register(subject, record(&[field]))).await;
    }
    for permanent in [false, true] {
        cluster.at(leader).await.json(Request::DeleteVersion { subject: "first".into(), version: 2, permanent }).await;
    }
    for node in [leader, follower, follower] {
        let mut registry = cluster.at(node).await;
        for (subject, owner) in [
            ("paid", ":.shop:paid"),
            ("", "first"),
            ("first", "first"),
            ("copy", "first"),
            (":.:paid", "first"),
            (":.farm:paid", ":.farm:both"),
        ] {
            assert_eq!(
                registry.json(of(subject, 1)).await,
                registry.json(version(owner, 1)).await,
                "{subject} on {node}"
            );
        }
        assert_eq!(registry.refusal(of("both", 1)).await.error_code, code::INVALID_SUBJECT);
        assert_eq!(registry.refusal(of("first", 2)).await.error_code, code::SCHEMA_NOT_FOUND);
        // Nodes cache this answer under the default context.
        let resolve = Request::Resolve { id: Some(1), guid: None, subject: "paid".into(), with_references: false };
        assert_eq!(registry.json(resolve).await["subjects"], json!(["first"]));
    }
    cluster.end().await;
}

/// Stops two nodes. The third one must serve the schema that it has, and must not say that another one does not exist.
async fn leave_alone(is_leader: bool) {
    // After a session, the leader would close the connections of its clients.
    let mut cluster = with_session(Millis::minutes(1)).await;
    let [leader, second, third] = cluster.roles().await;
    for node in [leader, second] {
        cluster.at(node).await.json(by_id(1)).await;
    }
    cluster.stop(third).await;
    let (stays, stops) = if is_leader { (leader, second) } else { (second, leader) };
    cluster.stop(stops).await;
    assert_eq!(cluster.at(stays).await.json(by_id(1)).await["id"], 1, "node {stays}, leader {leader}");
    let mut tasks = Vec::new();
    for request in [by_id(2), version("absent", 1), version("first", LATEST), subjects(), register("new", record(&[]))]
    {
        let mut registry = cluster.at(stays).await;
        tasks.push(tokio::spawn(
            async move { (registry.ask_once(&request).await.map_err(|why| why.error_code), request) },
        ));
    }
    for task in tasks {
        let (answer, request) = task.await.expect("it ends");
        assert_eq!(answer, Err(code::UNAVAILABLE), "{request:?} on node {stays}, leader {leader}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_alone_serves_what_exists_and_never_says_that_something_does_not() {
    // Each waits 10 seconds for the other nodes.
    tokio::join!(leave_alone(true), leave_alone(false));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_that_exceed_a_message_between_nodes_come_in_parts() {
    let cluster = start_cluster().await;
    let [_, follower, _] = cluster.roles().await;
    let mut registry = cluster.at(follower).await;
    // Each takes 1.8 MB in JSON. They are imported, so that nothing parses them.
    let large = |id: i32| format!("{id}{}", "\"".repeat(900_000));
    let references = Vec::from_iter(
        (11..=15).map(|id| json!({"name": format!("r{id}"), "subject": format!("r{id}"), "version": 1})),
    );
    let all = (11..=15)
        .map(|id| json!({"id": id, "schema": large(id)}))
        .chain([json!({"id": 16, "schema": "top", "references": references})]);
    registry.json(set_mode("", "IMPORT")).await;
    for schema in all.map(body) {
        let subject = format!("r{}", schema.id.expect("it has one"));
        registry
            .ask(Request::Register { subject, schema, normalize: false, serialized: false, force: true })
            .await
            .expect("imported");
    }
    let resolve = Request::Resolve { id: Some(16), guid: None, subject: String::new(), with_references: true };
    let Ok(Answer::Resolved(resolved)) = registry.ask(resolve).await else { panic!("it is not resolved") };
    assert!(resolved.references == Ok(Vec::from_iter((11..=15).map(|id| (format!("r{id}"), large(id))))));

    let list = |offset| Request::Schemas {
        prefix: "r".into(),
        deleted: false,
        latest_only: false,
        page: Page { offset, limit: None },
    };
    let why = registry.refusal(list(0)).await;
    assert!(why.error_code == code::TOO_LARGE && why.message.contains("a limit of at most 4"), "{why}");
    assert!(matches!(registry.ask(list(4)).await, Ok(Answer::Schemas(rest)) if rest.len() == 2));
    cluster.end().await;
}
