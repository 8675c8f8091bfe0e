//! A rolling update with the chart's defaults, while clients with their default time-outs write. The controller of Kubernetes
//! decides which pod stops when.

use super::CLUSTER;
use super::network::{OUTSIDE, isolate};
use super::pods::{Pods, host};
use super::release::{NAME, items};
use chronik_e2e::client::{self, is_missing};
use chronik_e2e::debian::succeeds;
use chronik_e2e::workload::client_writers;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{self, PARTITIONS, TOPIC};
use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Caches of DNS keep the former address of a pod for this time.
const STALE: Duration = Duration::from_secs(25);
/// The pause of each writer after a round of records. The waits that the test prints include up to two of them.
const PAUSE: Duration = Duration::from_millis(200);

fn config() -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", [1, 2, 3].map(|node| format!("{}:9092", host(node))).join(","));
    config
}

/// Whether all replicas of the topic are in sync, as this node sees it. Panics if a partition has fewer than two.
fn is_in_sync(pods: &Pods, node: u32) -> bool {
    let status = pods.status(node);
    let behind: Vec<_> = items(&status["not_in_sync"]).iter().filter(|it| it["topic"] == TOPIC).collect();
    assert!(behind.iter().all(|partition| items(&partition["in_sync"]).len() >= 2), "{behind:?}");
    status["not_in_sync"].is_array() && behind.is_empty()
}

fn leaders() -> BTreeSet<i32> {
    let consumer: BaseConsumer = config().create().expect("a client");
    let metadata = consumer.fetch_metadata(Some(TOPIC), client::TIMEOUT).expect("an answer");
    metadata.topics()[0].partitions().iter().map(|partition| partition.leader()).collect()
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn an_update_with_stale_names_loses_nothing() {
    if is_missing("java") {
        return;
    }
    let Some(isolated) = isolate(module_path!(), "an_update_with_stale_names_loses_nothing") else { return };
    let outside = "external.type=NodePort,external.allowWithoutFirstUser=true";
    // A busy machine must not fence a second node. Nodes that stop in order do not wait for this time.
    let values = format!("{CLUSTER},{outside},config=cluster.session_timeout_ms = 10000");
    let mut pods = Pods::install(isolated, &values);
    let mut known = pods.kubernetes.pods(NAME);
    pods.start(&[1, 2, 3]);
    pods.wait_until_ready(&[1, 2, 3]);
    pods.kubernetes.report_ready(NAME, &[1, 2, 3]);
    pods.command(1, &format!("topic create {TOPIC} --partitions {PARTITIONS}"));
    let bootstrap = config().get("bootstrap.servers").expect("it is set").to_owned();
    let java = client_writers::start_at(&bootstrap, &["java"], PAUSE, "30000").remove(0);
    let librdkafka = Writer::start_with_config(config(), PAUSE);
    librdkafka.goes_on("at the start");

    pods.stale = STALE;
    pods.upgrade(&format!("{values},image=chronik:next")).expect("all pods are ready");
    let delay = pods.manifests.broker()["readinessProbe"]["initialDelaySeconds"].as_u64();
    let delay = Duration::from_secs(delay.expect("the pause between two pods"));
    let mut outdated = BTreeSet::from([1, 2, 3]);
    while !outdated.is_empty() {
        let node = pods.kubernetes.next_replaced(NAME, &mut known);
        assert!(outdated.remove(&node), "node {node} restarts twice");
        let (began, other) = (Instant::now(), node % 3 + 1);
        pods.start(&[node]);
        let started = Instant::now();
        pods.wait("the probe would pass", |pods| {
            is_in_sync(pods, other);
            pods.passes(node, "readinessProbe")
        });
        let ready = Instant::now();
        assert!(is_in_sync(&pods, node), "node {node} is ready before its replicas");
        pods.wait("a kubelet would begin to probe", |pods| {
            std::thread::sleep(Duration::from_millis(500));
            is_in_sync(pods, other);
            assert!(pods.passes(node, "readinessProbe") && pods.passes(node, "livenessProbe"), "node {node}");
            started.elapsed() >= delay
        });
        assert_eq!(pods.kubernetes.pods(NAME), known, "a pod stops before node {node} is ready");
        pods.kubernetes.report_ready(NAME, &[node]);
        if outdated.is_empty() {
            pods.wait("all nodes lead", |_| leaders().len() == 3);
        }
        librdkafka.goes_on("after a restart");
        let of_java = workload::gaps(began, java.running().wait_for_each_partition("acknowledged", PARTITIONS));
        let [of_java, of_librdkafka] =
            [of_java, librdkafka.gaps(began)].map(|gaps| gaps.into_values().max().unwrap_or_default().as_millis());
        let ready = (ready - began).as_millis();
        eprintln!(
            "node {node}: in sync after {ready} ms; longest wait of a write: Java {of_java} ms, librdkafka {of_librdkafka} ms"
        );
    }
    let written = [java.finish(), librdkafka.finish()];
    workload::check_with_config(config(), &written);

    // All three nodes lead partitions, and each partition has records.
    let count = written.iter().map(|writer| writer.acknowledged.len()).sum::<usize>();
    let (words, at) = (client::java("chronik.e2e.JavaClient"), format!("{}:30090", pods.network.machine()));
    let mut outside = pods.network.command(OUTSIDE, &words[0]);
    outside.args(&words[1..]).args(["consume", "--bootstrap", &at, "--topics", TOPIC, "--count", &count.to_string()]);
    let read = succeeds(&mut outside);
    assert!(read.matches(r#""event":"record""#).count() >= count, "{:?}", read.lines().last());

    // A single copy is not enough.
    pods.stop(3);
    pods.begin_to_stop(2);
    pods.wait("only node 1 is in sync", |pods| {
        items(&pods.status(1)["not_in_sync"]).iter().any(|it| it["topic"] == TOPIC && it["in_sync"] == json!([1]))
    });
    std::fs::write(pods.path("value"), "alone\n").expect("written");
    let words = format!("produce {TOPIC} --partition 0 --file value --timeout 2");
    let why = pods.run(std::process::Command::new(chronik_e2e::broker::binary()), &format!("{}:9092", host(1)), &words);
    assert!(why.as_ref().is_err_and(|why| why.contains("NOT_ENOUGH_REPLICAS")), "{why:?}");
}
