//! Consumer groups of the new protocol on a cluster, while a client writes. Members and nodes fail, and a group changes its
//! protocol in both directions. The group reads every record, and each member reads in order.

use chronik_e2e::client::{Running, is_missing};
use chronik_e2e::cluster::Cluster;
use chronik_e2e::workload::readers::{Protocol, Readers, VERIFIABLE};
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{self, TOPIC, check, create_topic};
use rustix::process::Signal;
use serde_json::Value;
use std::time::Duration;

const PARTITIONS: usize = workload::PARTITIONS as usize;
/// Limits the writer to some hundred values per second, because the members print every record.
const WRITE_EVERY: Duration = Duration::from_millis(80);
/// A third of the session time-out.
const SHORT_PAUSE: Duration = Duration::from_secs(2);

fn start() -> (Cluster, Writer) {
    let cluster = Cluster::start(3, &chronik_e2e::broker::SHORT_GROUP_TIMES);
    create_topic(&cluster);
    let writer = Writer::start_with_pause(&cluster, WRITE_EVERY);
    (cluster, writer)
}

fn finish(cluster: &Cluster, writer: Writer, readers: Readers) {
    let written = [writer.finish()];
    check(cluster, &written);
    readers.finish(&written);
}

fn chronik(cluster: &Cluster, words: &[&str]) -> String {
    let (ok, said) = cluster.run(&[words, &["--bootstrap", &cluster.bootstrap()]].concat());
    assert!(ok, "{words:?}: {said}");
    said
}

#[test]
#[ignore = "run by tests/run"]
fn a_group_reads_everything_while_members_and_nodes_fail() {
    let (mut cluster, writer) = start();
    let mut readers = Readers::new(&cluster, "readers");
    let names = ["librdkafka", "java", "franz-go", "confluent-kafka", VERIFIABLE];
    for name in names {
        readers.join(name, Protocol::Consumer);
    }
    readers.go_on("with all members", PARTITIONS);

    readers.members().for_each(Running::close_connections);
    readers.go_on("with new connections", PARTITIONS);
    readers.members().for_each(|member| member.signal(Signal::STOP));
    std::thread::sleep(SHORT_PAUSE);
    readers.members().for_each(|member| member.signal(Signal::CONT));
    readers.go_on("after a short pause", PARTITIONS);
    // These members are removed from the group, and find that out when they continue.
    for paused in [&names[..2], &names[2..]] {
        readers.pause_until_replaced(paused, PARTITIONS);
        readers.go_on("after a long pause", PARTITIONS);
    }

    // One of the nodes is the coordinator. The group is rebalancing when it fails.
    for (id, (killed, leaving)) in cluster.ids().zip([(0, 1), (1, 4), (2, 3)]) {
        readers.kill(names[killed]);
        readers.leave(names[leaving]);
        cluster.kill(id);
        readers.join(names[killed], Protocol::Consumer);
        readers.join(names[leaving], Protocol::Consumer);
        readers.go_on("with one node down", PARTITIONS);
        cluster.restart(id);
        cluster.wait("the node is back and in sync", Cluster::is_whole);
    }

    let more = PARTITIONS + 2;
    chronik(&cluster, &["topic", "add-partitions", TOPIC, "--total", &more.to_string()]);
    cluster.kill_all_and_restart();
    readers.go_on("with more partitions, after all nodes were killed", more);
    finish(&cluster, writer, readers);
}

/// Each member is restarted with the new protocol, and then each with the classic one.
fn migrate(strategy: &'static str) {
    let names = ["librdkafka", "java", "franz-go"];
    if names.into_iter().any(is_missing) {
        return;
    }
    let (cluster, writer) = start();
    let mut readers = Readers::new(&cluster, "migrants");
    let group_type = || {
        let listed: Value = serde_json::from_str(&chronik(&cluster, &["group", "list", "--json"])).expect("JSON");
        listed[0]["type"].as_str().unwrap_or_else(|| panic!("{listed}")).to_lowercase()
    };
    for name in names {
        readers.join(name, Protocol::Classic(strategy));
    }
    readers.go_on("as a classic group", PARTITIONS);
    let mut types = vec![group_type()];
    for protocol in [Protocol::Consumer, Protocol::Classic(strategy)] {
        for name in names {
            readers.leave(name);
            readers.join(name, protocol);
            readers.go_on(&format!("{name} with {protocol:?}"), PARTITIONS);
            types.push(group_type());
        }
    }
    assert_eq!(types, ["classic", "consumer", "consumer", "consumer", "consumer", "consumer", "classic"]);
    finish(&cluster, writer, readers);
}

#[test]
#[ignore = "run by tests/run"]
fn a_group_with_eager_members_changes_its_protocol_and_back() {
    migrate("range");
}

#[test]
#[ignore = "run by tests/run"]
fn a_group_with_cooperative_members_changes_its_protocol_and_back() {
    migrate("cooperative-sticky");
}
