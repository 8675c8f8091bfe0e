//! Tests with a cluster in this process: group coordinators, data directories in the wrong mode, and growth.

use crate::broker::*;
use crate::cluster::{Cluster, Thread, configs, free_address, loopback};
use chronik_api::config::units::Millis;
use chronik_api::config::{Config, Durability, Engine};
use chronik_api::server::ServeError;
use chronik_node::cluster::directory::DirectoryError;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::*;
use chronik_replicas::metadata::OpenError;
use std::collections::BTreeMap;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::Instant;

/// No step takes this long, unless the test fails.
const TIMEOUT: Duration = Duration::from_secs(120);
const OFFSETS: &str = "__consumer_offsets";

fn for_groups(config: &mut Config) {
    config.replication.listen = free_address();
    config.groups.initial_rebalance_delay_ms = Millis(0);
}

async fn find(client: &mut Client, groups: &[String]) -> Vec<find_coordinator::Coordinator> {
    let coordinator_keys = groups.iter().map(|group| group.as_str().into()).collect();
    client.ask(find_coordinator::FindCoordinatorRequest { coordinator_keys, ..Default::default() }).await.coordinators
}

/// The coordinator of a group. Waits until there is one.
async fn coordinator(client: &mut Client, group: &str) -> usize {
    let end = Instant::now() + TIMEOUT;
    loop {
        let found = find(client, &[group.to_owned()]).await.remove(0);
        match ErrorCode(found.error_code) {
            ErrorCode::NONE => return usize::try_from(found.node_id).expect("a node's number"),
            ErrorCode::COORDINATOR_NOT_AVAILABLE => {}
            other => panic!("{other}: {:?}", found.error_message),
        }
        assert!(Instant::now() < end, "{group} has no coordinator");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The number of replicas of each partition of `__consumer_offsets`, as this node sees it.
async fn replicas(client: &mut Client) -> Vec<usize> {
    let topic = metadata::MetadataRequestTopic { name: Some(OFFSETS.into()), ..Default::default() };
    let request = metadata::MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
    let mut answer = client.ask(request).await;
    answer.topics.remove(0).partitions.iter().map(|partition| partition.replica_nodes.len()).collect()
}

/// Three nodes with a runtime each, and a client for each.
struct SeparateNodes {
    clients: BTreeMap<i32, Client>,
    running: Vec<Running>,
    threads: [Thread; 3],
    _home: TempDir,
}

impl SeparateNodes {
    async fn start(configure: impl Fn(&mut Config)) -> Self {
        let threads = [(); 3].map(|()| Thread::start());
        let home = tempfile::tempdir().expect("a temporary directory");
        let mut configs = configs(home.path(), 3, for_groups);
        configs.iter_mut().for_each(configure);
        let starting =
            configs.iter().zip(&threads).map(|(config, thread)| thread.runtime().spawn(try_run(config.clone(), true)));
        let (mut clients, mut running) = (BTreeMap::new(), Vec::new());
        for (id, node) in (1..).zip(starting.collect::<Vec<_>>()) {
            let node = node.await.expect("it does not panic").expect("it starts");
            clients.insert(id, Client::to(&node).await);
            running.push(node);
        }
        Self { clients, running, threads, _home: home }
    }
}

/// The records of a failed join stay in the log. A coordinator that continued without them would write records that contradict
/// them, and its successor would load both.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_coordinator_has_the_state_of_its_log_after_a_write_failed_for_lack_of_replicas() {
    let nodes = SeparateNodes::start(|config| config.topics.min_insync_replicas = Some(3)).await;
    let id = coordinator(&mut Client::to(&nodes.running[0]).await, "g").await;
    let mut client = Client::to(&nodes.running[id - 1]).await;
    let join = |member: &str| consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let members = async |client: &mut Client| -> Vec<String> {
        let group_ids = vec!["g".into()];
        let request = consumer_group_describe::ConsumerGroupDescribeRequest { group_ids, ..Default::default() };
        client.ask(request).await.groups.remove(0).members.iter().map(|member| member.member_id.to_string()).collect()
    };
    let end = Instant::now() + TIMEOUT;
    while client.ask(join("first")).await.error_code != 0 {
        assert!(Instant::now() < end, "the first member cannot join");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    let controller = client.ask(metadata::MetadataRequest::default()).await.controller_id;
    let follower = (1..=3).find(|other| *other != id && *other as i32 != controller).expect("a third node");
    let held = nodes.threads[follower - 1].hold().await;
    assert_eq!(ErrorCode(client.ask(join("second")).await.error_code), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    assert_eq!(members(&mut client).await, ["first"], "the coordinator answers with what is committed");
    drop(held);
    let end = Instant::now() + TIMEOUT;
    while members(&mut client).await != ["first", "second"] {
        assert!(Instant::now() < end, "the coordinator lacks a member that its log has");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(client.ask(join("third")).await.error_code, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_coordinator_is_returned_only_once_it_serves() {
    // On a busy machine, another node may become the controller while the others are blocked. Then the test starts
    // again.
    for _ in 0..5 {
        if names_coordinators_once_they_serve().await.is_some() {
            return;
        }
    }
    panic!("the controller changed in every attempt");
}

/// Sends the request, unless the node is blocked because another one has become the controller.
async fn find_now(client: &mut Client, groups: &[String]) -> Option<Vec<find_coordinator::Coordinator>> {
    tokio::time::timeout(Duration::from_secs(20), find(client, groups)).await.ok()
}

/// Whether the leader of the group's partition has changed since the topic was created.
async fn has_had_an_election(client: &mut Client, group: &str) -> bool {
    let topics = client.ask(metadata::MetadataRequest { topics: None, ..Default::default() }).await.topics;
    let partitions = &topics.first().expect("the topic of the groups").partitions;
    let index = chronik_core::coordinator::coordinator_partition(group, partitions.len() as i32);
    partitions.iter().any(|it| it.partition_index == index && it.leader_epoch > 0)
}

/// Returns `None` if the controller has changed.
async fn names_coordinators_once_they_serve() -> Option<()> {
    let mut nodes = SeparateNodes::start(|config| {
        // Blocked brokers must not be fenced.
        config.cluster.session_timeout_ms = Millis::minutes(5);
        config.raft.election_timeout_ms = Millis::seconds(3);
    })
    .await;
    let SeparateNodes { clients, running, threads, .. } = &mut nodes;
    let controller_of =
        async |client: &mut Client| client.ask(metadata::MetadataRequest::default()).await.controller_id;
    let controller = controller_of(clients.get_mut(&1).expect("node 1")).await;
    let mut asks = Client::to(running.get(usize::try_from(controller).ok()?.checked_sub(1)?)?).await;

    // The first request creates the topic. Only the controller applies that, while other nodes lead most partitions.
    let mut held = Vec::new();
    for (_, thread) in (1..).zip(threads.iter()).filter(|(id, _)| *id != controller) {
        held.push(thread.hold().await);
    }
    let mut groups: Vec<String> = (0..200).map(|number| format!("group-{number}")).collect();
    let end = Instant::now() + TIMEOUT;
    loop {
        let found = find_now(&mut asks, &groups).await?;
        if controller_of(&mut asks).await != controller {
            return None;
        }
        let (named, others): (Vec<_>, Vec<_>) = found.iter().partition(|found| found.error_code == 0);
        assert!(named.iter().all(|found| found.node_id == controller), "a node that knows of no topic is named");
        assert!(others.iter().all(|found| ErrorCode(found.error_code) == ErrorCode::COORDINATOR_NOT_AVAILABLE));
        if !named.is_empty() {
            assert!(!others.is_empty(), "the others lead partitions, too");
            break;
        }
        assert!(Instant::now() < end, "the controller coordinates no group");
    }
    drop(held);

    let end = Instant::now() + TIMEOUT;
    while !groups.is_empty() {
        assert!(Instant::now() < end, "these have no coordinator: {groups:?}");
        for found in find_now(&mut asks, &groups).await?.into_iter().filter(|found| found.error_code == 0) {
            let request = heartbeat::HeartbeatRequest { group_id: found.key.clone(), ..Default::default() };
            let named = clients.get_mut(&found.node_id).expect("one of three");
            let code = ErrorCode(named.ask(request).await.error_code);
            // A node that was blocked may count as impaired, and hand over after it was named.
            if code == ErrorCode::NOT_COORDINATOR && has_had_an_election(named, &found.key).await {
                continue;
            }
            assert_eq!(code, ErrorCode::UNKNOWN_MEMBER_ID, "{} at node {}", &*found.key, found.node_id);
            groups.retain(|group| **group != *found.key);
        }
    }
    Some(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_need_enough_registered_brokers_and_survive_the_stop_of_one() {
    let mut nodes = Cluster::start(for_groups).await;
    let mut client = nodes.client(1).await;
    // Unregister a running broker, as Kafka allows.
    let unregister = unregister_broker::UnregisterBrokerRequest { broker_id: 3 };
    assert_eq!(client.ask(unregister.clone()).await.error_code, 0);
    assert_eq!(ErrorCode(client.ask(unregister).await.error_code), ErrorCode::BROKER_ID_NOT_REGISTERED);
    let refused = find(&mut client, &["early".to_owned()]).await.remove(0);
    assert_eq!(ErrorCode(refused.error_code), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    assert!(replicas(&mut client).await.is_empty(), "a topic with two replicas is not created");
    // It registers again when it is restarted. A stopped broker still counts.
    nodes.stop(3).await;
    nodes.rejoin(3).await;
    nodes.stop(3).await;
    let first = coordinator(&mut client, "group").await;
    assert!(replicas(&mut client).await.iter().all(|count| *count == 3));
    nodes.rejoin(3).await;
    let mut other = nodes.client(if first == 1 { 2 } else { 1 }).await;
    // Wait until all replicas are in sync before another node stops.
    let end = Instant::now() + TIMEOUT;
    loop {
        let all = metadata::MetadataRequest { topics: None, ..Default::default() };
        let topics = other.ask(all).await.topics;
        let partitions: Vec<_> = topics.iter().flat_map(|topic| &topic.partitions).collect();
        if partitions.iter().all(|partition| partition.isr_nodes.len() == 3) {
            break;
        }
        assert!(Instant::now() < end, "{partitions:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    nodes.stop(first as i32).await;
    assert_ne!(coordinator(&mut other, "group").await, first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_are_added_to_an_offsets_topic_with_too_few() {
    let nodes = Cluster::start(for_groups).await;
    let mut client = nodes.client(2).await;
    // The topic has one replica per partition.
    client.create_topic(OFFSETS, 5, &[("cleanup.policy", "compact")]).await;
    let end = Instant::now() + TIMEOUT;
    while replicas(&mut client).await != [3; 5] {
        assert!(Instant::now() < end, "{:?}", replicas(&mut client).await);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    coordinator(&mut client, "group").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_directory_is_refused_in_a_mode_that_would_hide_its_topics() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let node = configs(home.path(), 1, for_groups).remove(0);
    let mut alone = node.clone();
    alone.cluster = Config::default().cluster;
    let refusal = |started: Result<Running, ServeError>| match started {
        Err(ServeError::Directory(why)) => why,
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("it serves"),
    };

    // A directory without topics is accepted.
    try_run(alone.clone(), false).await.expect("it starts").stop().await;
    let broker = try_run(node.clone(), true).await.expect("it begins a cluster");
    Client::to(&broker).await.create_topic("of-the-cluster", 1, &[]).await;
    broker.stop().await;
    let why = refusal(try_run(alone.clone(), false).await);
    assert!(matches!(why, DirectoryError::InCluster { .. }), "{why}");
    try_run(node.clone(), false).await.expect("it goes on as before").stop().await;

    let (mut node, mut alone) = (node, alone);
    node.node.data_dir = home.path().join("another");
    alone.node.data_dir = node.node.data_dir.clone();
    let broker = try_run(alone.clone(), false).await.expect("it starts");
    Client::to(&broker).await.create_topic("of-one-broker", 1, &[]).await;
    broker.stop().await;
    let mut among_others = node.clone();
    among_others.cluster.voters.0.push("2@127.0.0.1:1".parse().expect("well formed"));
    let why = refusal(try_run(among_others, true).await);
    assert!(matches!(why, DirectoryError::RanAlone { topics: 1, .. }), "{why}");
    assert!(why.to_string().contains("name only node 1 in cluster.voters"), "{why}");
    (node.storage.engine, node.topics.durability) = (Engine::Memory, Durability::Replicated);
    let why = refusal(try_run(node, false).await);
    assert!(matches!(why, DirectoryError::InMemory { topics: 1, .. }), "{why}");
    try_run(alone.clone(), false).await.expect("it goes on as before").stop().await;
    assert!(!alone.node.data_dir.join("metadata").exists(), "a broker that has not grown has no Raft state");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_grows_into_a_cluster_of_one_and_never_runs_alone_again() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let mut node = configs(home.path(), 1, for_groups).remove(0);
    // It would not serve in time if it waited for an election.
    node.raft.election_timeout_ms = Millis::seconds(60);
    let start = async |config: &Config| {
        tokio::time::timeout(Duration::from_secs(50), try_run(config.clone(), false)).await.expect("no waiting")
    };
    let mut alone = node.clone();
    alone.cluster = Config::default().cluster;
    let broker = start(&alone).await.expect("it starts");
    let mut client = Client::to(&broker).await;
    // A replica of such a topic is not trusted after a stop that was not clean, or in another directory.
    client.create_topic("kept", 1, &[("chronik.durability", "replicated")]).await;
    client.create_topic("synced", 1, &[]).await;
    for topic in ["kept", "synced"] {
        client.produce(topic, -1, sealed(batch(&["0"]))).await;
    }
    broker.stop().await;

    // A start that fails at its ports has not grown.
    let taken = std::net::TcpListener::bind(node.raft.listen.pair()).expect("the port is free");
    assert!(matches!(start(&node).await, Err(ServeError::Cluster(_))));
    drop(taken);
    start(&alone).await.expect("it still runs alone").stop().await;

    node.admin.enabled = true;
    node.admin.listen = loopback(0);
    for end in 1..3 {
        let broker = start(&node).await.expect("it is a node");
        let mut client = Client::to(&broker).await;
        for topic in ["kept", "synced"] {
            assert_eq!(client.produce(topic, -1, sealed(batch(&["more"]))).await.base_offset, end);
            assert_eq!(client.consume(topic, 1).await[0], (0, None, Some("0".into())));
        }
        assert!(broker.metrics().await.contains("chronik_unclean_leader_elections_total 0"));
        broker.stop().await;
    }
    assert!(matches!(start(&alone).await, Err(ServeError::Directory(DirectoryError::InCluster { .. }))));
    std::fs::remove_dir_all(node.node.data_dir.join("metadata")).expect("removed");
    assert!(matches!(start(&node).await, Err(ServeError::Directory(DirectoryError::MetadataLost { .. }))));
    assert!(matches!(start(&alone).await, Err(ServeError::Metadata(OpenError::Moved))));
}
