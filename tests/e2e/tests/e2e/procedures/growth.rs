//! One broker grows into three nodes while clients write and read.

use chronik_e2e::broker::free_port;
use chronik_e2e::cluster::{Cluster, TIMEOUT};
use chronik_e2e::workload::clients::Clients;
use chronik_e2e::workload::replicas::replicas_are_the_same;
use chronik_e2e::workload::{self, PARTITIONS, TOPIC};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::Message;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

const PAYMENTS: &str = "payments";
const COMPACTED: &str = "compacted";
/// Many times the interval at which the controller looks at the voters.
const SEVERAL_ROUNDS: Duration = Duration::from_millis(700);
/// A topic whose records were all written before the growth.
const HISTORY: &str = "history";
const HISTORY_RECORDS: usize = 1_000_000;
/// The data directory of a broker of the first release, with these topics of 2,000 records each. They have batches of each codec.
const FIRST_RELEASE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/procedures/first_release.tar.gz");
const FIRST_TOPICS: [&str; 5] = ["plain", "keep", "small-segments", "written", "trimmed"];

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

fn offset_list(topic: &str, offset: Offset) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, 0, offset).expect("an offset");
    list
}

/// The committed values of a topic with one partition, with their offsets.
fn read(cluster: &Cluster, topic: &str) -> Vec<(i64, String)> {
    let (consumer, mut values) = (consumer(cluster), Vec::new());
    consumer.assign(&offset_list(topic, Offset::Beginning)).expect("assigned");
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
    consumer(cluster).commit(&offset_list(PAYMENTS, Offset::Offset(1)), CommitMode::Sync).expect("committed");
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

fn start_clients(cluster: &Cluster) -> Clients {
    run(cluster, 1, &format!("topic create {TOPIC} --partitions {PARTITIONS} --config min.insync.replicas=2"));
    Clients::start(cluster)
}

/// Restarts the broker as a cluster of one node.
fn become_cluster(cluster: &mut Cluster, clients: &Clients) {
    let cluster_id = cluster.status(1).expect("a status")["cluster_id"].clone();
    cluster.name_voters(1);
    cluster.terminate(1);
    cluster.start_node(1, &[]);
    clients.go_on("in a cluster of one");
    assert_eq!(cluster.status(1).expect("a status")["cluster_id"], cluster_id);
}

/// Gives all topics a replica on each node.
fn replicate(cluster: &Cluster) {
    cluster.wait("three nodes vote", Cluster::is_whole);
    run(cluster, 1, "topic replicas --all 3");
    let metadata = consumer(cluster).fetch_metadata(None, TIMEOUT).expect("an answer");
    for topic in metadata.topics() {
        assert!(topic.partitions().iter().all(|partition| partition.replicas().len() == 3), "{}", topic.name());
    }
    cluster.wait("all nodes know that", Cluster::is_whole);
    // Clients that began with one address learn the other nodes when leaders move.
    cluster.wait("each node leads a part of the topic", |cluster| {
        let metadata = consumer(cluster).fetch_metadata(Some(TOPIC), TIMEOUT).expect("an answer");
        let leaders: BTreeSet<i32> = metadata.topics()[0].partitions().iter().map(|it| it.leader()).collect();
        leaders == [1, 2, 3].into()
    });
}

/// Kills a node, and starts it again after `check`.
fn without_node(cluster: &mut Cluster, clients: &Clients, id: usize, check: impl FnOnce(&Cluster)) {
    let killed = Instant::now();
    cluster.kill(id);
    clients.print_pauses(&format!("when node {id} was killed"), killed);
    check(cluster);
    cluster.start_node(id, &[]);
    cluster.wait("the node is back", Cluster::is_whole);
}

#[test]
#[ignore = "run by tests/run"]
fn one_broker_grows_into_three_nodes_and_may_then_fail() {
    let mut cluster = Cluster::start_alone();
    let payer = fill(&cluster);
    let password = cluster.home().join("password").display().to_string();
    std::fs::write(&password, "secret\n").expect("written");
    run(&cluster, 1, &format!("user create alice --new-password-file {password}"));
    let history: String = (0..HISTORY_RECORDS).map(|number| format!("{number:050}\n")).collect();
    run(&cluster, 1, &format!("topic create {HISTORY} --partitions 1"));
    assert!(super::command(&cluster, &format!("produce {HISTORY}"), &history).ok);
    let (clients, began) = (start_clients(&cluster), Instant::now());
    become_cluster(&mut cluster, &clients);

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
    replicate(&cluster);
    clients.print_pauses("while the broker grew", began);
    // One link of this node was dialled by the other node, and one by itself.
    let releases = run(&cluster, second, &format!("cluster upgrade --admin {}", cluster.admin(second)));
    assert_eq!(releases.matches(env!("CARGO_PKG_VERSION")).count(), 3, "{releases}");

    without_node(&mut cluster, &clients, 1, |cluster| {
        payer.commit_transaction(TIMEOUT).expect("the transaction from before the growth is committed");
        cluster.wait("the transaction has ended", |cluster| read(cluster, PAYMENTS).len() > 1);
        assert_eq!(read(cluster, PAYMENTS), [(0, "committed".into()), (4, "open".into())]);
        assert_eq!(read(cluster, COMPACTED), [(1, "only".into()), (2, "new".into())]);
        let committed = consumer(cluster).committed_offsets(offset_list(PAYMENTS, Offset::Invalid), TIMEOUT);
        assert_eq!(committed.expect("an answer").elements()[0].offset(), Offset::Offset(1));
        let (ok, said) =
            cluster.run(&["topic", "list", "--bootstrap", &logins, "--user", "alice", "--password-file", &password]);
        assert!(ok && said.contains(PAYMENTS), "{said}");
        let read = super::must(cluster, &format!("consume {HISTORY} --from-beginning --exit-at-end"));
        assert!(read == history, "{} records, which are not those that were written", read.lines().count());
    });
    for id in [second, third] {
        without_node(&mut cluster, &clients, id, |_| {});
    }
    votes_stay_removed(&mut cluster);
    clients.finish(&cluster);
    replicas_are_the_same(&mut cluster);
}

/// The records of [`FIRST_TOPICS`] with their partitions and offsets, the last value of each compacted key, and the
/// offsets of the groups.
fn content_of_first_release(cluster: &Cluster) -> (Vec<String>, BTreeMap<String, String>, [i64; 2]) {
    let consume =
        |topic| super::must(cluster, &format!("consume {topic} --from-beginning -e -f %k:%t/%p/%o/%T/%h/%v\\n"));
    let mut records: Vec<String> = FIRST_TOPICS.map(consume).concat().lines().map(str::to_owned).collect();
    records.sort_unstable();
    let pair = |line: &str| line.split_once(':').map(|(key, rest)| (key.to_owned(), rest.to_owned()));
    let offsets = ["g-plain", "g-half"].map(|group| {
        let consumer: BaseConsumer = workload::client(cluster).set("group.id", group).create().expect("a consumer");
        let mut all = TopicPartitionList::new();
        all.add_partition_range("plain", 0, 2);
        let committed = consumer.committed_offsets(all, TIMEOUT).expect("an answer");
        committed.elements().iter().filter_map(|one| one.offset().to_raw()).filter(|offset| *offset > 0).sum()
    });
    (records, consume(COMPACTED).lines().filter_map(pair).collect(), offsets)
}

#[test]
#[ignore = "run by tests/run"]
fn a_broker_of_the_first_release_grows_into_three_nodes() {
    // The offsets of the groups would expire a week after the directory was written.
    const SETTINGS: &[&str] = &["groups.offsets_retention_minutes=2000000000"];
    let mut cluster = Cluster::start_alone_with(Some(Path::new(FIRST_RELEASE)), SETTINGS);
    let before = content_of_first_release(&cluster);
    // The first 777 records of one topic were deleted.
    assert_eq!((before.0.len(), before.1.len(), before.2), (FIRST_TOPICS.len() * 2_000 - 777, 50, [2_000, 900]));
    let (clients, began) = (start_clients(&cluster), Instant::now());
    become_cluster(&mut cluster, &clients);
    for id in [cluster.add(SETTINGS), cluster.add(SETTINGS)] {
        cluster.start_node(id, &[]);
    }
    replicate(&cluster);
    cluster.name_voters(3);
    clients.print_pauses("while the broker of the first release grew", began);
    without_node(&mut cluster, &clients, 1, |cluster| {
        assert!(content_of_first_release(cluster) == before, "records or offsets have changed");
    });
    clients.finish(&cluster);
}
