//! What the brokers of a cluster report about each other: leaders, and brokers that clients cannot reach.
//!
//! There is no replication between these brokers, since their replication address does not answer. Followers stay in
//! the in-sync set because the lag limit is ten minutes, and requests that wait for them do not complete.

use crate::broker::*;
use crate::cluster::{Cluster, loopback};
use chronik_api::config::{AdvertisedAddress, Engine, Listener, Millis};
use chronik_kit::wait::Wait;
use chronik_proto_kafka::api::*;
use chronik_proto_kafka::{ErrorCode, Request};
use std::net::TcpListener;
use std::time::Duration;

/// No step takes this long, unless the test fails.
const TIMEOUT: Duration = Duration::from_secs(120);
const LONG_MS: i32 = 600_000;

/// Starts three brokers with the listener "clients". The first one also has "inside". The socket accepts their
/// replication connections and never answers.
async fn start_nodes() -> (TcpListener, Cluster) {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = silent.local_addr().expect("it is bound").port();
    let nodes = Cluster::start(|config| {
        config.storage.engine = Engine::Memory;
        let names = if config.node.id == 1 { vec!["clients", "inside"] } else { vec!["clients"] };
        let listener = |name: &str| Listener { name: name.into(), listen: loopback(0), ..Listener::default() };
        config.kafka.listeners = names.into_iter().map(listener).collect();
        config.replication.advertise = Some(AdvertisedAddress { host: "127.0.0.1".into(), port: Some(port) });
        config.replication.replica_lag_max_ms = Millis::seconds(600);
        config.limits.shutdown_ms = Millis::seconds(1);
    });
    (silent, nodes.await)
}

async fn create_topic(nodes: &Cluster, name: &str, replicas: &[&[i32]], configs: &[(&str, &str)]) {
    nodes.client(1).await.create(assigned(name, replicas, configs)).await;
}

/// Repeats a request until the response is as expected, since brokers apply changes a little after the controller.
async fn comes_to_say<R: Request + Clone, T: PartialEq + std::fmt::Debug>(
    client: &mut Client,
    version: i16,
    request: R,
    reported: impl Fn(R::Response) -> T,
    wanted: T,
) {
    let attempt = async || {
        let message = reported(client.ask_in(version, request.clone()).await);
        if message == wanted { Ok(()) } else { Err(format!("it returns {message:?}")) }
    };
    Wait::at_most(TIMEOUT).until_async(&format!("{wanted:?} in version {version}"), attempt).await;
}

fn metadata_of(topic: &str) -> metadata::MetadataRequest {
    let topic = metadata::MetadataRequestTopic { name: Some(topic.into()), ..Default::default() };
    metadata::MetadataRequest { topics: Some(vec![topic]), allow_auto_topic_creation: false, ..Default::default() }
}

fn description_of(topic: &str) -> describe_topic_partitions::DescribeTopicPartitionsRequest {
    let topics = vec![describe_topic_partitions::TopicRequest { name: topic.into() }];
    describe_topic_partitions::DescribeTopicPartitionsRequest { topics, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_fetch_from_the_wrong_broker_returns_the_leader_and_its_address() {
    let (_silent, nodes) = start_nodes().await;
    create_topic(&nodes, "t", &[&[2], &[1], &[2]], &[]).await;
    let mut client = nodes.client(1).await;
    let topic_id = {
        let leaders = |answer: metadata::MetadataResponse| {
            answer.topics[0].partitions.iter().map(|partition| partition.leader_id).collect::<Vec<_>>()
        };
        comes_to_say(&mut client, 12, metadata_of("t"), leaders, vec![2, 1, 2]).await;
        client.ask_in(12, metadata_of("t")).await.topics[0].topic_id
    };
    let fetch = |partitions: &[i32]| {
        let mut request = fetch_from("", 0, 0);
        request.topics[0].topic_id = topic_id;
        let one = request.topics[0].partitions[0].clone();
        let partition = |partition: &i32| fetch::FetchPartition { partition: *partition, ..one.clone() };
        request.topics[0].partitions = partitions.iter().map(partition).collect();
        request
    };
    let port = i32::from(nodes.running[&2].address.port());
    for version in 13..=*fetch::FetchRequest::VERSIONS.end() {
        let answer = client.ask_in(version, fetch(&[0, 1, 2])).await;
        let reported = answer.responses[0].partitions.iter().map(|partition| {
            let leader = &partition.current_leader;
            (ErrorCode(partition.error_code), leader.leader_id, leader.leader_epoch)
        });
        let elsewhere = if version < 16 { (-1, -1) } else { (2, 0) };
        let elsewhere = (ErrorCode::NOT_LEADER_OR_FOLLOWER, elsewhere.0, elsewhere.1);
        let here = (ErrorCode::NONE, -1, -1);
        assert_eq!(reported.collect::<Vec<_>>(), [elsewhere, here, elsewhere], "version {version}");
        let endpoints = answer.node_endpoints.iter().map(|node| (node.node_id, &*node.host, node.port));
        let wanted = if version < 16 { vec![] } else { vec![(2, "127.0.0.1", port)] };
        assert_eq!(endpoints.collect::<Vec<_>>(), wanted, "version {version}");
    }
    // A leader with another epoch than in the request returns itself.
    let mut stale = fetch(&[1]);
    stale.topics[0].partitions[0].current_leader_epoch = 7;
    let answer = client.ask_in(18, stale).await;
    let partition = &answer.responses[0].partitions[0];
    assert_eq!((partition.error_code, partition.current_leader.leader_id), (ErrorCode::UNKNOWN_LEADER_EPOCH.0, -1));
    assert!(answer.node_endpoints.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn brokers_without_the_clients_listener_are_reported_as_unreachable() {
    let (_silent, nodes) = start_nodes().await;
    create_topic(&nodes, "t", &[&[2, 1], &[1, 3]], &[]).await;
    let mut inside = Client::at(nodes.running[&1].addresses[1]).await;
    for version in 0..=*metadata::MetadataRequest::VERSIONS.end() {
        let reported = |answer: metadata::MetadataResponse| {
            assert_eq!(answer.brokers.iter().map(|broker| broker.node_id).collect::<Vec<_>>(), [1]);
            let partitions = answer.topics.into_iter().flat_map(|topic| topic.partitions);
            let reported =
                partitions.map(|it| (ErrorCode(it.error_code), it.leader_id, it.replica_nodes, it.offline_replicas));
            reported.collect::<Vec<_>>()
        };
        let wanted = match version {
            0 => vec![
                (ErrorCode::LEADER_NOT_AVAILABLE, -1, vec![1], vec![]),
                (ErrorCode::REPLICA_NOT_AVAILABLE, 1, vec![1], vec![]),
            ],
            1..=4 => vec![
                (ErrorCode::LEADER_NOT_AVAILABLE, -1, vec![2, 1], vec![]),
                (ErrorCode::NONE, 1, vec![1, 3], vec![]),
            ],
            5 => vec![
                (ErrorCode::LEADER_NOT_AVAILABLE, -1, vec![2, 1], vec![2]),
                (ErrorCode::NONE, 1, vec![1, 3], vec![3]),
            ],
            _ => vec![
                (ErrorCode::LISTENER_NOT_FOUND, -1, vec![2, 1], vec![2]),
                (ErrorCode::NONE, 1, vec![1, 3], vec![3]),
            ],
        };
        comes_to_say(&mut inside, version, metadata_of("t"), reported, wanted).await;
    }
    let reported = |answer: describe_topic_partitions::DescribeTopicPartitionsResponse| {
        let partitions = answer.topics[0].partitions.iter();
        partitions.map(|it| (it.error_code, it.leader_id, it.offline_replicas.clone())).collect::<Vec<_>>()
    };
    comes_to_say(&mut inside, 0, description_of("t"), reported, vec![(0, -1, vec![2]), (0, 1, vec![3])]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn descriptions_contain_offline_and_eligible_replicas() {
    let (_silent, mut nodes) = start_nodes().await;
    create_topic(&nodes, "t", &[&[3, 2]], &[("min.insync.replicas", "2")]).await;
    let reported = |answer: describe_topic_partitions::DescribeTopicPartitionsResponse| {
        let partition = answer.topics.into_iter().next().and_then(|topic| topic.partitions.into_iter().next());
        partition
            .map(|it| (it.leader_id, it.isr_nodes, it.eligible_leader_replicas, it.last_known_elr, it.offline_replicas))
    };
    let mut client = nodes.client(1).await;
    let all = Some((3, vec![3, 2], Some(vec![]), Some(vec![]), vec![]));
    comes_to_say(&mut client, 0, description_of("t"), reported, all).await;
    nodes.stop(2).await;
    let one_away = Some((3, vec![3], Some(vec![2]), Some(vec![]), vec![2]));
    comes_to_say(&mut client, 0, description_of("t"), reported, one_away).await;
    nodes.stop(3).await;
    // Its records were in memory and are lost, so it must not lead, not even after an unclean election.
    nodes.start_again(2).await;
    let one_lost = Some((-1, vec![], Some(vec![3]), Some(vec![]), vec![3]));
    comes_to_say(&mut client, 0, description_of("t"), reported, one_lost).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn requests_that_wait_for_a_deleted_topic_get_unknown_topic() {
    let (_silent, nodes) = start_nodes().await;
    create_topic(&nodes, "t", &[&[1, 2]], &[]).await;
    let mut client = nodes.client(1).await;
    let leader = |answer: metadata::MetadataResponse| answer.topics[0].partitions.first().map(|it| it.leader_id);
    comes_to_say(&mut client, 12, metadata_of("t"), leader, Some(1)).await;
    // The other replica never receives the records, so with acks=all they are neither acknowledged nor readable.
    let mut producer = nodes.client(1).await;
    let mut request = produce_to("t", -1, sealed(batch(&["v"])));
    request.timeout_ms = LONG_MS;
    producer.send(NAMED_PRODUCE, 1, &request).await;
    let mut consumer = nodes.client(1).await;
    consumer.send(NAMED_FETCH, 2, &fetch_from("t", 0, LONG_MS)).await;
    // Both requests are waiting once these later ones are answered.
    for mut waiting in [nodes.client(1).await, nodes.client(1).await] {
        assert_eq!(waiting.offset_at(11, "t", -1).await.offset, 0);
    }
    let request = delete_topics::DeleteTopicsRequest { topic_names: vec!["t".into()], ..Default::default() };
    assert_eq!(client.ask_in(5, request).await.responses[0].error_code, 0);
    let (_, answer) = producer.receive::<produce::ProduceRequest>(NAMED_PRODUCE).await;
    let refused = &answer.responses[0].partition_responses[0];
    assert_eq!(ErrorCode(refused.error_code), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "{:?}", refused.error_message);
    let (_, answer) = consumer.receive::<fetch::FetchRequest>(NAMED_FETCH).await;
    let code = ErrorCode(answer.responses[0].partitions[0].error_code);
    assert_eq!(code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn uncommitted_records_are_reported_only_to_debugging_clients() {
    let (_silent, nodes) = start_nodes().await;
    create_topic(&nodes, "t", &[&[1, 2]], &[]).await;
    let (mut leader, mut follower) = (nodes.client(1).await, nodes.client(2).await);
    let known = |answer: metadata::MetadataResponse| answer.topics[0].partitions.first().map(|it| it.leader_id);
    for client in [&mut leader, &mut follower] {
        comes_to_say(client, 12, metadata_of("t"), known, Some(1)).await;
    }
    assert_eq!(leader.produce("t", 1, sealed(batch_at(7, &["v"]))).await.error_code, 0);
    let ask = async |client: &mut Client, replica_id: i32, timestamp: i64| {
        let partition = list_offsets::ListOffsetsPartition { timestamp, ..Default::default() };
        let topic = list_offsets::ListOffsetsTopic { name: "t".into(), partitions: vec![partition] };
        let request = list_offsets::ListOffsetsRequest { replica_id, topics: vec![topic], ..Default::default() };
        let found = client.ask(request).await.topics.remove(0).partitions.remove(0);
        (ErrorCode(found.error_code), found.offset)
    };
    let (consumer, debugger) = (-1, -2);
    for (timestamp, readable, written) in [(-1, 0, 1), (-3, -1, 0), (7, -1, 0)] {
        assert_eq!(ask(&mut leader, consumer, timestamp).await, (ErrorCode::NONE, readable), "{timestamp}");
        assert_eq!(ask(&mut leader, debugger, timestamp).await, (ErrorCode::NONE, written), "{timestamp}");
    }
    assert_eq!(ask(&mut follower, consumer, -1).await, (ErrorCode::NOT_LEADER_OR_FOLLOWER, -1));
    assert_eq!(ask(&mut follower, debugger, -1).await, (ErrorCode::NONE, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_node_that_guards_topics_does_not_forward_their_deletion() {
    let (_silent, mut nodes) = start_nodes().await;
    create_topic(&nodes, "t", &[&[1]], &[]).await;
    nodes.stop(3).await;
    nodes.configs[2].topics.allow_delete = false;
    nodes.start_again(3).await;
    let request = delete_topics::DeleteTopicsRequest { topic_names: vec!["t".into()], ..Default::default() };
    let answer = nodes.client(3).await.ask_in(5, request).await;
    assert_eq!(answer.responses[0].error_code, ErrorCode::TOPIC_DELETION_DISABLED.0);
}
