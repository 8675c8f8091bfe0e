//! One broker grows into three nodes while a client writes.

use chronik_e2e::broker::free_port;
use chronik_e2e::cluster::{Cluster, TIMEOUT};
use chronik_e2e::request::ask;
use chronik_e2e::workload::replicas::replicas_are_the_same;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{self, PARTITIONS, TOPIC, check};
use chronik_proto_kafka::api::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::Message;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use std::time::{Duration, Instant};

const PAYMENTS: &str = "payments";
const COMPACTED: &str = "compacted";
/// Many times the interval at which the controller looks at the voters.
const SEVERAL_ROUNDS: Duration = Duration::from_millis(700);
const WRITER_PAUSE: Duration = Duration::from_millis(40);

/// Runs a command that must succeed, with this node as its broker.
fn run(cluster: &Cluster, id: usize, line: &str) -> String {
    let bootstrap = cluster.bootstrap_of(id);
    let (ok, said) = cluster.run(&line.split(' ').chain(["--bootstrap", &bootstrap]).collect::<Vec<_>>());
    assert!(ok, "{line}: {said}");
    said
}

fn consumer(cluster: &Cluster) -> BaseConsumer {
    let mut config = workload::client(cluster);
    config.set("group.id", "idle").set("enable.auto.commit", "false").set("enable.partition.eof", "true");
    config.set("isolation.level", "read_committed").set("fetch.wait.max.ms", "10").create().expect("a consumer")
}

fn place(topic: &str, offset: Offset) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, 0, offset).expect("an offset");
    list
}

/// The committed values of a topic with one partition, with their offsets.
fn read(cluster: &Cluster, topic: &str) -> Vec<(i64, String)> {
    let (consumer, mut values) = (consumer(cluster), Vec::new());
    consumer.assign(&place(topic, Offset::Beginning)).expect("assigned");
    loop {
        match consumer.poll(TIMEOUT).expect("a record or the end") {
            Ok(record) => {
                values.push((record.offset(), String::from_utf8_lossy(record.payload().expect("a value")).into()))
            }
            Err(KafkaError::PartitionEOF(_)) => return values,
            Err(_) => {}
        }
    }
}

/// Begins a transaction with these keys and values.
fn begin(producer: &BaseProducer, topic: &str, records: &[(&str, &str)]) {
    producer.begin_transaction().expect("it begins");
    for (key, value) in records {
        producer.send(BaseRecord::to(topic).key(*key).payload(*value)).map_err(|(why, _)| why).expect("there is room");
    }
    producer.flush(TIMEOUT).expect("it is written");
}

/// Writes the compacted topic, a group's offset and three transactions. Returns the producer, whose last one is open.
fn fill(cluster: &Cluster) -> BaseProducer {
    run(cluster, 1, &format!("topic create {TOPIC} --partitions {PARTITIONS} --config min.insync.replicas=2"));
    run(cluster, 1, &format!("topic create {PAYMENTS} --partitions 1"));
    run(cluster, 1, &format!("topic create {COMPACTED} --partitions 1 --config cleanup.policy=compact"));
    let mut config = workload::client(cluster);
    config.set("transactional.id", "payer").set("transaction.timeout.ms", TIMEOUT.as_millis().to_string());
    let producer: BaseProducer = config.create().expect("a producer");
    producer.init_transactions(TIMEOUT).expect("it gets its identity");
    begin(&producer, COMPACTED, &[("a", "old"), ("b", "only"), ("a", "new")]);
    producer.commit_transaction(TIMEOUT).expect("committed");
    cluster.wait("the transaction has ended", |cluster| read(cluster, COMPACTED).len() == 3);
    run(cluster, 1, &format!("topic configure {COMPACTED} chronik.compact.request=1"));
    cluster.wait("the topic is compacted", |cluster| read(cluster, COMPACTED).len() == 2);
    begin(&producer, PAYMENTS, &[("", "committed")]);
    producer.commit_transaction(TIMEOUT).expect("committed");
    begin(&producer, PAYMENTS, &[("", "aborted")]);
    producer.abort_transaction(TIMEOUT).expect("aborted");
    begin(&producer, PAYMENTS, &[("", "open")]);
    consumer(cluster).commit(&place(PAYMENTS, Offset::Offset(1)), CommitMode::Sync).expect("committed");
    producer
}

fn voters(cluster: &Cluster) -> String {
    cluster.status(1).unwrap_or_default()["quorum"]["voters"].to_string()
}

/// Checks that votes which an operator takes away do not come back by themselves, not even after a restart.
fn votes_stay_removed(cluster: &mut Cluster) {
    let stays_alone = |cluster: &Cluster| {
        cluster.wait("the first node hears all nodes", |cluster| {
            let members = cluster.status(1).and_then(|status| status["raft"].as_array().cloned());
            members.is_some_and(|members| members.iter().all(|member| member["active"] == true))
        });
        std::thread::sleep(SEVERAL_ROUNDS);
        assert_eq!(voters(cluster), "[1]");
    };
    run(cluster, 1, "cluster remove-voter 3");
    run(cluster, 1, "cluster remove-voter 2");
    stays_alone(cluster);
    cluster.kill(1);
    cluster.start_node(1, &[]);
    stays_alone(cluster);
    run(cluster, 1, "cluster add-voter 2");
    run(cluster, 1, "cluster add-voter 3");
    cluster.wait("three nodes vote again", Cluster::is_whole);
}

/// Gives the topics of the test a replica on each node. The controller does that for the internal ones.
fn replicate(cluster: &Cluster) {
    let topic = |(name, partitions): (&str, i32)| {
        let on_all = |partition_index| ReassignablePartition { partition_index, replicas: Some(vec![1, 2, 3]) };
        ReassignableTopic { name: name.into(), partitions: (0..partitions).map(on_all).collect() }
    };
    let topics = [(TOPIC, PARTITIONS), (PAYMENTS, 1), (COMPACTED, 1)].map(topic).into();
    let answer = ask(&cluster.bootstrap_of(1), 1, &AlterPartitionReassignmentsRequest { topics, ..Default::default() });
    assert_eq!(answer.error_code, 0, "{answer:?}");
    let consumer = consumer(cluster);
    cluster.wait("all partitions have three replicas", |_| {
        let metadata = consumer.fetch_metadata(None, TIMEOUT).expect("an answer");
        metadata.topics().iter().flat_map(|topic| topic.partitions()).all(|partition| partition.isr().len() == 3)
    });
    cluster.wait("all nodes know that", Cluster::is_whole);
}

#[test]
#[ignore = "run by tests/run"]
fn one_broker_grows_into_three_nodes_and_may_then_fail() {
    let mut cluster = Cluster::start_alone();
    let payer = fill(&cluster);
    let password = cluster.home().join("password").display().to_string();
    std::fs::write(&password, "secret\n").expect("written");
    run(&cluster, 1, &format!("user create alice --new-password-file {password}"));
    let cluster_id = cluster.status(1).expect("a status")["cluster_id"].clone();
    let writer = Writer::start_with_pause(&cluster, WRITER_PAUSE);
    writer.goes_on("alone");

    let began = Instant::now();
    cluster.name_voters(1);
    cluster.terminate(1);
    cluster.start_node(1, &[]);
    writer.goes_on("in a cluster of one");
    assert_eq!(cluster.status(1).expect("a status")["cluster_id"], cluster_id);

    // The second node knows only the first. The third has the voters that all will have.
    let logins = format!("127.0.0.1:{}", free_port());
    let second = cluster.add(&["kafka.listen="]);
    let listeners = format!(
        "kafka.listeners=[{{ name = \"kafka\", listen = {:?} }}, \
         {{ name = \"scram\", listen = {logins:?}, sasl = {{ mechanisms = [\"SCRAM-SHA-512\"] }} }}]",
        cluster.bootstrap_of(second)
    );
    cluster.set(second, &listeners);
    cluster.start_node(second, &[]);
    cluster.wait("the second node serves", |cluster| cluster.is_ready(second));
    std::thread::sleep(SEVERAL_ROUNDS);
    assert_eq!(voters(&cluster), "[1]", "with two voters, either could stop the cluster");
    let third = cluster.add(&[]);
    cluster.name_voters(3);
    cluster.start_node(third, &[]);
    cluster.wait("three nodes vote", Cluster::is_whole);
    replicate(&cluster);
    // One link of this node was dialled by the other node, and one by itself.
    let releases = run(&cluster, second, &format!("cluster upgrade --admin {}", cluster.admin(second)));
    assert_eq!(releases.matches(env!("CARGO_PKG_VERSION")).count(), 3, "{releases}");
    eprintln!("the longest pause while the broker grew: {:?}", writer.gaps(began).into_values().max());
    votes_stay_removed(&mut cluster);

    cluster.kill(1);
    writer.goes_on("without the first node");
    payer.commit_transaction(TIMEOUT).expect("the transaction from before the growth is committed");
    cluster.wait("the transaction has ended", |cluster| read(cluster, PAYMENTS).len() > 1);
    assert_eq!(read(&cluster, PAYMENTS), [(0, "committed".into()), (4, "open".into())]);
    assert_eq!(read(&cluster, COMPACTED), [(1, "only".into()), (2, "new".into())]);
    let committed = consumer(&cluster).committed_offsets(place(PAYMENTS, Offset::Invalid), TIMEOUT).expect("an answer");
    assert_eq!(committed.elements()[0].offset(), Offset::Offset(1));
    let (ok, said) =
        cluster.run(&["topic", "list", "--bootstrap", &logins, "--user", "alice", "--password-file", &password]);
    assert!(ok && said.contains(PAYMENTS), "{said}");
    cluster.start_node(1, &[]);
    cluster.wait("the first node is back", Cluster::is_whole);
    check(&cluster, &[writer.finish()]);
    replicas_are_the_same(&mut cluster);
}
