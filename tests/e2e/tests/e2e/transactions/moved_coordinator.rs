//! Every client commits a transaction that it has begun at another coordinator.
//!
//! The new coordinator knows none of the client's earlier connections. It must serve the first commit, since kafkajs sends no second one.

use chronik_e2e::client::{self, Client};
use chronik_e2e::cluster::Cluster;
use chronik_e2e::request::ask;
use chronik_proto_kafka::api::alter_partition_reassignments::*;
use chronik_proto_kafka::api::api_versions::ApiVersionsRequest;
use chronik_proto_kafka::api::describe_transactions::{DescribeTransactionsRequest, TransactionState};
use chronik_proto_kafka::api::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use chronik_proto_kafka::api::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};
use std::collections::BTreeMap;
use std::time::SystemTime;

const STATE_TOPIC: &str = "__transaction_state";
const FEATURE: &str = "transaction.version";
const RECORDS: usize = 30;

#[derive(Clone, Copy, Debug)]
enum Move {
    /// The former coordinator keeps its connections, and refuses the commit.
    Election,
    Kill,
}

/// The state of a transactional id on a node, if that node coordinates it and has loaded its records.
fn described(cluster: &Cluster, node: usize, id: &str) -> Option<TransactionState> {
    let request = DescribeTransactionsRequest { transactional_ids: vec![id.into()] };
    ask(&cluster.bootstrap_of(node), 0, &request).transaction_states.pop().filter(|state| state.error_code == 0)
}

fn coordinator(cluster: &Cluster, id: &str) -> Option<usize> {
    cluster.ids().find(|node| cluster.is_running(*node) && described(cluster, *node, id).is_some())
}

/// Makes a node the preferred leader of the only partition of transactions, and waits until it coordinates this id.
fn elect(cluster: &Cluster, node: usize, id: &str) {
    let replicas = [node].into_iter().chain(cluster.ids().filter(|other| *other != node));
    let replicas = Some(replicas.map(|node| node as i32).collect());
    let partitions = vec![ReassignablePartition { partition_index: 0, replicas }];
    let topics = vec![ReassignableTopic { name: STATE_TOPIC.into(), partitions }];
    let reassigned =
        ask(&cluster.bootstrap_of(node), 0, &AlterPartitionReassignmentsRequest { topics, ..Default::default() });
    assert_eq!((reassigned.error_code, reassigned.responses[0].partitions[0].error_code), (0, 0));
    let topic_partitions = Some(vec![TopicPartitions { topic: STATE_TOPIC.into(), partitions: vec![0] }]);
    let election = ElectLeadersRequest { topic_partitions, ..Default::default() };
    cluster.wait("the preferred node coordinates", |cluster| {
        ask(&cluster.bootstrap_of(node), 2, &election);
        described(cluster, node, id).is_some()
    });
}

fn lower_level(cluster: &Cluster, level: i16) {
    const SAFE_DOWNGRADE: i8 = 2;
    let update = FeatureUpdateKey {
        feature: FEATURE.into(),
        max_version_level: level,
        upgrade_type: SAFE_DOWNGRADE,
        ..Default::default()
    };
    let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
    let updated = ask(&cluster.bootstrap_of(1), 2, &request);
    assert_eq!(updated.error_code, 0, "{:?}", updated.error_message);
    let request = ApiVersionsRequest {
        client_software_name: "test".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    cluster.wait("all nodes have the level", |cluster| {
        cluster.ids().all(|node| {
            let features = ask(&cluster.bootstrap_of(node), 3, &request).finalized_features;
            features.iter().any(|feature| &*feature.name == FEATURE && feature.max_version_level == level)
        })
    });
}

/// Returns the producer epochs after the commits, by client.
fn commit_after(cluster: &mut Cluster, clients: &[Client], topic: &str, how: Move) -> BTreeMap<&'static str, i16> {
    let (ok, said) = cluster.run(&["topic", "create", topic, "--bootstrap", &cluster.bootstrap()]);
    assert!(ok, "{said}");
    // Some programs take only one address. This node is never killed.
    let bootstrap = cluster.bootstrap_of(1);
    let id = |client: &Client| format!("{topic}-{}", client.name);
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis().to_string();
    let start = |client: &Client| {
        let options = [
            ("topic", topic),
            ("codec", "none"),
            ("prefix", client.name),
            ("count", &RECORDS.to_string()),
            ("first-timestamp", &now),
            ("transaction", &id(client)),
            ("hold", "true"),
        ];
        client.start("produce", &bootstrap, &options)
    };
    let producers = Vec::from_iter(clients.iter().map(start));
    for producer in &producers {
        producer.wait_for("its records", |events| events.iter().any(|event| event["event"] == "written").then_some(()));
    }

    let any_id = id(&clients[0]);
    let former = coordinator(cluster, &any_id).expect("the transactions have a coordinator");
    match how {
        Move::Election => elect(cluster, if former == 2 { 3 } else { 2 }, &any_id),
        Move::Kill => cluster.kill(former),
    }
    cluster
        .wait("another node coordinates", |cluster| coordinator(cluster, &any_id).is_some_and(|node| node != former));
    producers.into_iter().for_each(|producer| drop(producer.finish()));

    let node = coordinator(cluster, &any_id).expect("the transactions have a coordinator");
    let state = |client| described(cluster, node, &id(client)).expect("the node still coordinates");
    for client in clients {
        let what = format!("the commit of {} is complete ({how:?})", client.name);
        cluster.wait(&what, |_| &*state(client).transaction_state == "CompleteCommit");
    }
    let count = (RECORDS * clients.len()).to_string();
    let read = clients[0].run("consume", &bootstrap, &[("topics", topic), ("count", &count), ("committed", "true")]);
    for client in clients {
        let origin = serde_json::json!(["origin", client.name]);
        let records = read.iter().filter(|event| event["headers"].as_array().is_some_and(|all| all.contains(&origin)));
        assert_eq!(records.count(), RECORDS, "the committed records of {} ({how:?})", client.name);
    }
    clients.iter().map(|client| (client.name, state(client).producer_epoch)).collect()
}

#[test]
#[ignore = "run by tests/run"]
fn every_client_commits_after_its_coordinator_has_moved() {
    let settings =
        ["topics.default_partitions=3", "topics.default_replication_factor=3", "transactions.state_partitions=1"];
    let (mut cluster, mut clients) = (Cluster::start(3, &settings), client::all());
    let epochs = commit_after(&mut cluster, &clients, "level-2", Move::Election);
    assert!(epochs.get("java").is_none_or(|epoch| *epoch == 1), "the commit begins an epoch: {epochs:?}");
    lower_level(&cluster, 1);
    let epochs = commit_after(&mut cluster, &clients, "level-1", Move::Election);
    assert!(epochs.values().all(|epoch| *epoch == 0), "all clients keep their epoch: {epochs:?}");
    // kafka-python 3.0 drops its commit if it cannot connect to the former coordinator, and then waits for ever.
    clients.retain(|client| client.name != "kafka-python");
    // After an election, node 2 or 3 coordinates.
    commit_after(&mut cluster, &clients, "killed", Move::Kill);
}
