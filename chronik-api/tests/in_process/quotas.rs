//! Client quotas over the network: who is slowed down, and who is not.

use crate::broker::{Client, NAMED_FETCH, NAMED_PRODUCE, Running, batch, fetch_from, produce_to, sealed, start};
use crate::producer::{ID, Producer, Protocol, all_ended};
use chronik_proto_kafka::api::*;
use chronik_proto_kafka::{ErrorCode, Request, decode_response, encode_request};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpSocket;

/// A client with an id of its own.
struct Named {
    client: Client,
    id: &'static str,
}

impl Named {
    async fn to(broker: &Running, id: &'static str) -> Self {
        Self { client: Client::to(broker).await, id }
    }

    async fn send<R: Request>(&mut self, version: i16, request: &R) {
        let frame = encode_request(request, version, 0, Some(self.id)).concat();
        self.client.0.write_all(&frame).await.expect("sent");
    }

    async fn receive<R: Request>(&mut self, version: i16) -> R::Response {
        let frame = self.client.frame().await.expect("an answer comes");
        decode_response::<R>(frame, version).expect("it can be read").1
    }

    async fn ask<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        self.send(version, request).await;
        self.receive::<R>(version).await
    }

    /// Produces a record of this size, and returns the pause that the response imposes.
    async fn produce(&mut self, bytes: usize) -> i32 {
        let records = sealed(batch(&[&"x".repeat(bytes)]));
        let produced = self.ask(NAMED_PRODUCE, &produce_to("t", 1, records)).await;
        assert_eq!(produced.responses[0].partition_responses[0].error_code, 0);
        produced.throttle_time_ms
    }
}

type Parts<'a> = &'a [(&'a str, Option<&'a str>)];

fn quota(entity: Parts<'_>, key: &str, value: Option<f64>) -> alter_client_quotas::AlterClientQuotasRequest {
    use alter_client_quotas::{AlterClientQuotasRequest, EntityData, EntryData, OpData};
    let part = |(kind, name): &(&str, Option<&str>)| EntityData {
        entity_type: (*kind).into(),
        entity_name: name.map(Into::into),
    };
    let op = OpData { key: key.into(), value: value.unwrap_or(0.0), remove: value.is_none() };
    let entry = EntryData { entity: entity.iter().map(part).collect(), ops: vec![op] };
    AlterClientQuotasRequest { entries: vec![entry], validate_only: false }
}

/// Sets a quota for the client id `greedy`.
async fn limit_greedy(broker: &Running, key: &str, value: f64) {
    let set = quota(&[("client-id", Some("greedy"))], key, Some(value));
    let altered = Client::to(broker).await.ask(set).await;
    assert_eq!(altered.entries[0].error_code, 0, "{:?}", altered.entries[0].error_message);
}

async fn start_with_topic() -> Running {
    let broker = start(|_| {}).await;
    Client::to(&broker).await.create_topic("t", 1, &[]).await;
    broker
}

#[tokio::test]
async fn a_greedy_producer_is_not_read_for_a_while_and_others_are_served() {
    let broker = start_with_topic().await;
    limit_greedy(&broker, "producer_byte_rate", 1_000.0).await;
    let (mut greedy, mut modest) = (Named::to(&broker, "greedy").await, Named::to(&broker, "modest").await);
    assert_eq!(greedy.produce(5_000).await, 0, "ten seconds of the limit may be used at once");

    let began = Instant::now();
    let pause = greedy.produce(7_000).await;
    assert!((300..2_500).contains(&pause), "{pause} ms for about 2,100 bytes too many");
    // The client does not wait, although the response told it to.
    greedy.produce(1).await;
    assert!(began.elapsed() >= Duration::from_millis(pause as u64 - 1), "only after {:?}", began.elapsed());

    let pause = greedy.produce(100_000).await;
    assert!(pause > 90_000, "{pause}");
    greedy.send(NAMED_PRODUCE, &produce_to("t", 1, sealed(batch(&["late"])))).await;
    for _ in 0..10 {
        assert_eq!(modest.produce(10_000).await, 0);
    }
    let unread = tokio::time::timeout(Duration::from_millis(50), greedy.client.frame()).await;
    assert!(unread.is_err(), "the request is not read during the pause");
    // A new connection of the same client has the same quota.
    assert!(Named::to(&broker, "greedy").await.produce(1).await > 90_000);
    broker.stop().await;
}

#[tokio::test]
async fn a_fetch_above_the_quota_returns_nothing_and_later_ones_continue() {
    let broker = start_with_topic().await;
    let mut producer = Named::to(&broker, "producer").await;
    for _ in 0..3 {
        producer.produce(4_000).await;
    }
    limit_greedy(&broker, "consumer_byte_rate", 1_000.0).await;
    let mut greedy = Named::to(&broker, "greedy").await;
    let records = |response: &fetch::FetchResponse| {
        let partition = response.responses.first().and_then(|topic| topic.partitions.first());
        partition.and_then(|partition| partition.records.as_ref()).map_or(0, |records| records.len())
    };
    let with_session = fetch::FetchRequest { session_epoch: 0, ..fetch_from("t", 0, 0) };
    let first = greedy.ask(NAMED_FETCH, &with_session).await;
    assert!((4_000..10_000).contains(&records(&first)), "at most what the quota allows at once");
    assert_eq!(first.throttle_time_ms, 0);
    let second = greedy.ask(NAMED_FETCH, &with_session).await;
    assert_eq!((records(&second), second.session_id, second.responses.len()), (0, 0, 0));
    assert!(second.throttle_time_ms > 0);
    let mut modest = Named::to(&broker, "modest").await;
    let all = modest.ask(NAMED_FETCH, &with_session).await;
    assert!(records(&all) > 12_000 && all.throttle_time_ms == 0);

    // Without the quota, the next fetch of a new connection returns the records.
    let lift = quota(&[("client-id", Some("greedy"))], "consumer_byte_rate", None);
    Client::to(&broker).await.ask(lift).await;
    let again = Named::to(&broker, "greedy").await.ask(NAMED_FETCH, &with_session).await;
    assert!(records(&again) > 12_000);
    broker.stop().await;
}

#[tokio::test]
async fn processing_time_is_limited() {
    let broker = start_with_topic().await;
    limit_greedy(&broker, "request_percentage", 1e-6).await;
    let metadata = metadata::MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    let pause = Named::to(&broker, "greedy").await.ask(12, &metadata).await.throttle_time_ms;
    assert!((1..=1_000).contains(&pause), "{pause}");
    assert_eq!(Named::to(&broker, "modest").await.ask(12, &metadata).await.throttle_time_ms, 0);
    broker.stop().await;
}

#[tokio::test]
async fn changes_of_topics_above_the_quota_are_refused() {
    let broker = start(|_| {}).await;
    limit_greedy(&broker, "controller_mutation_rate", 1.0).await;
    let mut greedy = Named::to(&broker, "greedy").await;
    let create = |names: &[&str], num_partitions| {
        let topic = |name: &&str| create_topics::CreatableTopic {
            name: (*name).into(),
            num_partitions,
            replication_factor: 1,
            ..Default::default()
        };
        create_topics::CreateTopicsRequest { topics: names.iter().map(topic).collect(), ..Default::default() }
    };
    let created = greedy.ask(7, &create(&["a", "b", "c"], 12)).await;
    let codes: Vec<_> = created.topics.iter().map(|topic| (&*topic.name, ErrorCode(topic.error_code))).collect();
    let refused = ErrorCode::THROTTLING_QUOTA_EXCEEDED;
    assert_eq!(codes, [("a", ErrorCode::NONE), ("b", refused), ("c", refused)], "eleven were saved up");
    assert!(created.throttle_time_ms > 0);
    // This version does not know the error. The request is carried out, and the client pauses longer.
    let mut old = Named::to(&broker, "greedy").await;
    let created = old.ask(5, &create(&["d"], 20)).await;
    assert_eq!(created.topics[0].error_code, 0);
    assert!(created.throttle_time_ms > 10_000);
    let delete = delete_topics::DeleteTopicsRequest {
        topics: vec![delete_topics::DeleteTopicState { name: Some("a".into()), ..Default::default() }],
        ..Default::default()
    };
    let deleted = Named::to(&broker, "greedy").await.ask(6, &delete).await;
    assert_eq!(ErrorCode(deleted.responses[0].error_code), refused);
    assert_eq!(Named::to(&broker, "modest").await.ask(6, &delete).await.responses[0].error_code, 0);
    broker.stop().await;
}

#[tokio::test]
async fn internal_topics_of_streams_groups_count_for_the_quota_and_errors_name_the_setting() {
    use streams_group_heartbeat::{KeyValue, StreamsGroupHeartbeatRequest, Subtopology, TopicInfo, Topology};
    let broker = start(|config| config.groups.offsets_partitions = 1).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("in", 100, &[]).await;
    crate::group_test::find(&mut client, 0, &["app"]).await;
    limit_greedy(&broker, "controller_mutation_rate", 1.0).await;
    let mut greedy = Named::to(&broker, "greedy").await;
    let mut join = async |group: &str, retention: &str| {
        let topic_configs = vec![KeyValue { key: "retention.ms".into(), value: retention.into() }];
        let changelog = |n| TopicInfo {
            name: format!("{group}-{n}").into(),
            topic_configs: topic_configs.clone(),
            ..Default::default()
        };
        let state_changelog_topics = vec![changelog(1), changelog(2)];
        let subtopologies =
            vec![Subtopology { source_topics: vec!["in".into()], state_changelog_topics, ..Default::default() }];
        let request = StreamsGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: "m".into(),
            rebalance_timeout_ms: 60_000,
            topology: Some(Topology { epoch: 0, subtopologies }),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            ..Default::default()
        };
        loop {
            let answer = greedy.ask(0, &request).await;
            if ErrorCode(answer.error_code) != ErrorCode::COORDINATOR_LOAD_IN_PROGRESS {
                assert_eq!((answer.error_code, answer.throttle_time_ms), (0, 0), "heartbeats do not pause");
                return answer.status.iter().flatten().map(|status| status.status_detail.as_str()).collect::<String>();
            }
        }
    };
    let status = join("wrong", "soon").await;
    assert!(status.contains("wrong-1") && status.contains("retention.ms") && status.contains("soon"), "{status}");
    let status = join("app", "1000").await;
    assert!(status.contains("Creation failed: app-2") && status.contains("controller_mutation_rate"), "{status}");
    broker.stop().await;
}

#[tokio::test]
async fn quotas_are_described_as_they_were_set() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    let alice: Parts<'_> = &[("user", Some("alice")), ("client-id", None)];
    assert_eq!(client.ask(quota(alice, "request_percentage", Some(0.5))).await.entries[0].error_code, 0);
    let validate_only = alter_client_quotas::AlterClientQuotasRequest {
        validate_only: true,
        ..quota(&[("user", None)], "request_percentage", Some(1.0))
    };
    assert_eq!(client.ask(validate_only).await.entries[0].error_code, 0);
    let wrong = client.ask(quota(alice, "connection_creation_rate", Some(1.0))).await;
    assert_eq!(ErrorCode(wrong.entries[0].error_code), ErrorCode::INVALID_REQUEST);
    assert_eq!(wrong.entries[0].entity.len(), 2, "the response names the entity");

    let component = |kind: &str, match_type, name: Option<&str>| describe_client_quotas::ComponentData {
        entity_type: kind.into(),
        match_type,
        matching: name.map(Into::into),
    };
    let mut described = async |components, strict| {
        let request = describe_client_quotas::DescribeClientQuotasRequest { components, strict };
        client.ask(request).await
    };
    let all = described(Vec::new(), false).await.entries.expect("no error");
    assert_eq!(all.len(), 1, "{all:?}");
    let entity: Vec<_> = all[0].entity.iter().map(|part| (&*part.entity_type, part.entity_name.as_deref())).collect();
    assert_eq!((entity.as_slice(), all[0].values[0].value), (alice, 0.5));
    let of_user = vec![component("user", 0, Some("alice"))];
    assert_eq!(described(of_user.clone(), true).await.entries.map(|entries| entries.len()), Some(0));
    assert_eq!(described(of_user, false).await.entries.map(|entries| entries.len()), Some(1));
    let unknown = described(vec![component("group", 2, None)], false).await;
    assert_eq!(ErrorCode(unknown.error_code), ErrorCode::UNSUPPORTED_VERSION);
    let without_name = described(vec![component("user", 0, None)], false).await;
    assert_eq!(ErrorCode(without_name.error_code), ErrorCode::INVALID_REQUEST);
    broker.stop().await;
}

/// Connects from this loopback address, and returns whether the broker serves the connection.
async fn is_served(from: &str, broker: SocketAddr) -> bool {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(from.parse().expect("an address")).expect("a loopback address");
    let mut client = Client(socket.connect(broker).await.expect("it listens"));
    client.send(0, 0, &api_versions::ApiVersionsRequest::default()).await;
    client.frame().await.is_some()
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the loopback addresses 127.0.0.2 and 127.0.0.3")]
async fn an_address_that_connects_too_often_is_refused() {
    let broker = start(|_| {}).await;
    let set = quota(&[("ip", Some("127.0.0.2"))], "connection_creation_rate", Some(1.0));
    assert_eq!(Client::to(&broker).await.ask(set).await.entries[0].error_code, 0);
    let mut served = 0;
    while is_served("127.0.0.2:0", broker.address).await {
        served += 1;
        assert!(served < 100, "one connection a second is allowed");
    }
    assert!(served >= 10, "ten seconds of the limit may be used at once: {served}");
    assert!(is_served("127.0.0.3:0", broker.address).await);
    broker.stop().await;
}

#[tokio::test]
async fn a_listener_has_a_limit_of_its_own() {
    use chronik_api::config::{ListenAddress, Listener};
    let listener = |name: &str, connections| Listener {
        name: name.into(),
        listen: ListenAddress { host: "127.0.0.1".into(), port: 0 },
        connections,
        ..Default::default()
    };
    let broker = start(|config| config.kafka.listeners = vec![listener("clients", 2), listener("operators", 10)]).await;
    let (clients, operators) = (broker.addresses[0], broker.addresses[1]);
    let held = [Client::at(clients).await, Client::at(clients).await];
    while is_served("127.0.0.1:0", clients).await {
        // The two connections may not be accepted yet.
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(is_served("127.0.0.1:0", operators).await);
    drop(held);
    broker.stop().await;
}

#[tokio::test]
async fn a_commit_that_waited_for_a_pause_does_not_end_the_next_transaction() {
    let broker = start_with_topic().await;
    limit_greedy(&broker, "producer_byte_rate", 1_000.0).await;
    let (mut producer, mut paused) = (Producer::new(&broker, Protocol::V1).await, Named::to(&broker, "greedy").await);
    let (transactional_id, producer_id, producer_epoch) = (ID.into(), producer.id, producer.epoch);
    let commit = end_txn::EndTxnRequest { transactional_id, producer_id, producer_epoch, committed: true };
    producer.write("t", &["committed"]).await;
    paused.produce(13_000).await;
    paused.send(4, &commit).await;
    // The client gives up, and continues on another connection.
    assert_eq!(producer.end(true).await, ErrorCode::NONE);
    producer.write("t", &["aborted"]).await;
    let late = paused.receive::<end_txn::EndTxnRequest>(4).await;
    assert_eq!(ErrorCode(late.error_code), ErrorCode::CONCURRENT_TRANSACTIONS);
    assert_eq!(paused.ask(4, &end_txn::EndTxnRequest { committed: false, ..commit }).await.error_code, 0);
    assert_eq!(all_ended(&mut producer.client, "t", 5).await, [3]);
    broker.stop().await;
}
