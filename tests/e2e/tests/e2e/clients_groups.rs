//! Consumer groups of real clients in one language and in several, with the classic protocol and with the new one. Members
//! join and leave, topics change, and committed offsets are kept.

use chronik_e2e::broker::{Broker, SHORT_GROUP_TIMES};
use chronik_e2e::client::{Client, Running, TIMEOUT, chronik, client};
use rdkafka::admin::{AdminClient, AdminOptions, NewPartitions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::topic_partition_list::TopicPartitionList;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const TOPIC: &str = "work";
const PARTITIONS: usize = 4;
const RECORDS: usize = 400;

fn broker() -> Broker {
    broker_with(&[])
}

fn broker_with(more: &[&str]) -> Broker {
    let partitions = format!("topics.default_partitions={PARTITIONS}");
    Broker::with(&[&SHORT_GROUP_TIMES[..], &[&partitions, "groups.consumer.assignment_interval_ms=0"], more].concat())
}

fn fill(broker: &Broker) {
    fill_topic(broker, TOPIC);
}

fn fill_topic(broker: &Broker, topic: &str) {
    let writer = client("librdkafka").expect("built with these tests");
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock after 1970").as_millis().to_string();
    let count = RECORDS.to_string();
    let options =
        [("topic", topic), ("codec", "lz4"), ("prefix", "work"), ("count", &count), ("first-timestamp", &now)];
    writer.run("produce", &broker.bootstrap(), &options);
}

/// Starts a member. If the strategy begins with "broker:", the broker assigns the partitions, and the member uses the new
/// protocol.
fn join(client: &Client, broker: &Broker, group: &str, strategy: &str, more: &[(&str, &str)]) -> Running {
    join_topics(client, broker, group, TOPIC, strategy, more)
}

fn join_topics(
    client: &Client,
    broker: &Broker,
    group: &str,
    topics: &str,
    strategy: &str,
    more: &[(&str, &str)],
) -> Running {
    let of_broker = strategy.strip_prefix("broker:");
    let mut options = vec![("group", group), ("topics", topics), ("strategy", of_broker.unwrap_or(strategy))];
    options.extend(of_broker.map(|_| ("protocol", "consumer")));
    options.extend(more);
    client.start("group", &broker.bootstrap(), &options)
}

fn records(events: &[Value]) -> Vec<(i64, i64)> {
    let records = events.iter().filter(|event| event["event"] == "record");
    records.map(|r| (r["partition"].as_i64().unwrap_or(-1), r["offset"].as_i64().unwrap_or(-1))).collect()
}

fn wait_for_records(member: &Running, count: usize) {
    member.wait_for(&format!("{count} records"), |events| (records(events).len() >= count).then_some(()));
}

/// Waits until the group "g" has committed all records of a topic. Until then, a partition that moves is read again.
fn wait_until_committed(broker: &Broker, topic: &str) {
    let mut config = ClientConfig::new();
    let consumer: BaseConsumer =
        config.set("bootstrap.servers", broker.bootstrap()).set("group.id", "g").create().expect("a client");
    let end = Instant::now() + TIMEOUT;
    loop {
        let mut partitions = TopicPartitionList::new();
        partitions.add_partition_range(topic, 0, PARTITIONS as i32 - 1);
        let committed = consumer.committed_offsets(partitions, TIMEOUT).expect("an answer");
        let offsets: Vec<i64> = committed.elements().iter().filter_map(|one| one.offset().to_raw()).collect();
        if offsets.iter().map(|offset| offset.max(&0)).sum::<i64>() == RECORDS as i64 {
            return;
        }
        assert!(Instant::now() < end, "{topic} is committed up to {offsets:?}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Waits until these members together have all partitions. Each must have at least `least`, and no partition may have
/// two members.
fn wait_until_distributed(members: &[&Running], least: usize) {
    let end = Instant::now() + TIMEOUT;
    loop {
        let held: Vec<_> = members.iter().map(|member| member.partitions()).collect();
        let all: BTreeSet<_> = held.iter().flatten().collect();
        let total: usize = held.iter().map(BTreeSet::len).sum();
        if all.len() == PARTITIONS && total == PARTITIONS && held.iter().all(|one| one.len() >= least) {
            return;
        }
        assert!(Instant::now() < end, "the partitions are not distributed: {held:?}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// One member reads all records. A second member joins and gets some of the partitions. The first member leaves, and
/// the second gets all partitions. No committed record is read again.
fn members_join_and_leave(name: &'static str, strategy: &str) {
    let Some(client) = client(name) else { return };
    let broker = broker();
    fill(&broker);
    let first = join(&client, &broker, "g", strategy, &[]);
    first.wait_for_partitions(PARTITIONS);
    wait_for_records(&first, RECORDS);
    wait_until_committed(&broker, TOPIC);
    let second = join(&client, &broker, "g", strategy, &[]);
    wait_until_distributed(&[&first, &second], 2);
    let read = first.leave();
    assert_eq!(records(&read).into_iter().collect::<BTreeSet<_>>().len(), RECORDS, "{name}: every record once");
    second.wait_for_partitions(PARTITIONS);
    let again = records(&second.leave());
    assert!(again.is_empty(), "{name}: committed records were read again: {again:?}");
    committed_everything(&client, &broker, "g");
}

fn committed_everything(client: &Client, broker: &Broker, group: &str) {
    let total: i64 = (0..PARTITIONS)
        .map(|partition| {
            let partition = partition.to_string();
            let options = [("group", group), ("topic", TOPIC), ("partition", &partition)];
            client.run("committed", &broker.bootstrap(), &options)[0]["offset"].as_i64().unwrap_or(-1)
        })
        .sum();
    assert_eq!(total, RECORDS as i64, "{}: offsets are committed up to the end", client.name);
}

macro_rules! members_join_and_leave {
    ($($test:ident: $name:literal, $strategy:literal;)*) => {
        $(
            #[test]
            #[ignore = "run by tests/run"]
            fn $test() {
                members_join_and_leave($name, $strategy);
            }
        )*
    };
}

members_join_and_leave! {
    members_of_librdkafka_come_and_go: "librdkafka", "range";
    members_of_confluent_kafka_come_and_go: "confluent-kafka", "roundrobin";
    members_of_kafka_python_come_and_go: "kafka-python", "range";
    members_of_aiokafka_come_and_go: "aiokafka", "roundrobin";
    members_of_kafkajs_come_and_go: "kafkajs", "roundrobin";
    members_of_franz_go_come_and_go: "franz-go", "range";
    members_of_sarama_come_and_go: "sarama", "sticky";
    members_of_java_come_and_go: "java", "range";
    members_of_java_cooperate: "java", "cooperative-sticky";
    members_of_librdkafka_cooperate: "librdkafka", "cooperative-sticky";
    members_of_franz_go_cooperate: "franz-go", "cooperative-sticky";
    members_of_kafka_python_cooperate: "kafka-python", "cooperative-sticky";
    members_of_java_are_assigned_by_the_broker: "java", "broker:uniform";
    members_of_librdkafka_are_assigned_by_the_broker: "librdkafka", "broker:uniform";
    members_of_confluent_kafka_are_assigned_by_the_broker: "confluent-kafka", "broker:range";
    members_of_franz_go_are_assigned_by_the_broker: "franz-go", "broker:range";
}

/// Members in three languages in one group. Every partition is assigned, whichever client is the group's leader.
fn three_languages(names: [&'static str; 3], strategy: &str) {
    let clients: Vec<_> = names.into_iter().filter_map(client).collect();
    let broker = broker();
    fill(&broker);
    let mut members: Vec<_> = clients.iter().map(|client| join(client, &broker, "mixed", strategy, &[])).collect();
    wait_until_distributed(&members.iter().collect::<Vec<_>>(), 1);
    let mut read = Vec::new();
    while members.len() > 1 {
        read.extend(records(&members.remove(0).leave()));
        wait_until_distributed(&members.iter().collect::<Vec<_>>(), 1);
    }
    let last = members.remove(0);
    let seen: BTreeSet<_> = read.iter().copied().collect();
    last.wait_for("the rest of the records", |events| {
        let all: BTreeSet<_> = records(events).into_iter().chain(seen.iter().copied()).collect();
        (all.len() == RECORDS).then_some(())
    });
    last.leave();
}

#[test]
#[ignore = "run by tests/run"]
fn java_go_and_python_share_a_group() {
    three_languages(["java", "franz-go", "kafka-python"], "range");
}

#[test]
#[ignore = "run by tests/run"]
fn node_go_and_c_share_a_group() {
    three_languages(["kafkajs", "sarama", "librdkafka"], "range");
}

#[test]
#[ignore = "run by tests/run"]
fn java_c_and_go_cooperate_in_a_group() {
    three_languages(["java", "librdkafka", "franz-go"], "cooperative-sticky");
}

#[test]
#[ignore = "run by tests/run"]
fn java_c_and_go_are_assigned_by_the_broker() {
    three_languages(["java", "librdkafka", "franz-go"], "broker:uniform");
}

/// A static member that restarts with the same instance id gets its previous partitions back, without a rebalance for
/// the other member.
fn static_membership(name: &'static str) {
    let Some(client) = client(name) else { return };
    let broker = broker();
    fill(&broker);
    // The session must outlast the start of a program on a busy machine.
    let member =
        |instance| join(&client, &broker, "fixed", "range", &[("instance", instance), ("session-ms", "120000")]);
    let (one, two) = (member("one"), member("two"));
    wait_until_distributed(&[&one, &two], 2);
    let held = one.partitions();
    let rebalances = two.events().iter().filter(|event| event["event"] == "assigned").count();
    one.kill();
    let one = member("one");
    assert_eq!(one.wait_for_partitions(2), held, "{name}: the same partitions as before");
    let since = two.events().iter().filter(|event| event["event"] == "assigned").count();
    assert_eq!(since, rebalances, "{name}: no rebalance for the other member");
}

#[test]
#[ignore = "run by tests/run"]
fn a_static_member_of_java_returns() {
    static_membership("java");
}

#[test]
#[ignore = "run by tests/run"]
fn a_static_member_of_librdkafka_returns() {
    static_membership("librdkafka");
}

#[test]
#[ignore = "run by tests/run"]
fn a_static_member_of_franz_go_returns() {
    static_membership("franz-go");
}

#[test]
#[ignore = "run by tests/run"]
fn a_static_member_of_kafka_python_returns() {
    static_membership("kafka-python");
}

/// With the new protocol, a static member that has left for a short time gets its previous partitions back. The other member
/// keeps its own, and reads on.
fn static_member_of_the_new_protocol(name: &'static str) {
    let Some(client) = client(name) else { return };
    let broker = broker_with(&["groups.consumer.max_session_timeout_ms=120000"]);
    fill(&broker);
    let configure =
        |words: &[&str]| chronik(&broker.bootstrap(), &[&["group", "configure", "fixed"], words].concat(), "");
    // The session must outlast the start of a program on a busy machine.
    configure(&["consumer.session.timeout.ms=120000"]);
    let member = |instance| join(&client, &broker, "fixed", "broker:uniform", &[("instance", instance)]);
    let (one, two) = (member("one"), member("two"));
    wait_until_distributed(&[&one, &two], 2);
    let (held, of_two) = (one.partitions(), two.partitions());
    one.leave();
    // The running session keeps its end. The next one is short.
    configure(&["--reset", "consumer.session.timeout.ms"]);
    let one = member("one");
    assert_eq!(one.wait_for_partitions(2), held, "{name}: the same partitions as before");
    assert_eq!(two.partitions(), of_two, "{name}: the other member keeps its partitions");
    // A member that was killed cannot say that it has left. Its partitions are free when its session ends.
    one.kill();
    two.wait_for_partitions(PARTITIONS);
    two.leave();
}

#[test]
#[ignore = "run by tests/run"]
fn a_static_member_of_librdkafka_returns_with_the_new_protocol() {
    static_member_of_the_new_protocol("librdkafka");
}

#[test]
#[ignore = "run by tests/run"]
fn a_static_member_of_java_returns_with_the_new_protocol() {
    static_member_of_the_new_protocol("java");
}

#[test]
#[ignore = "run by tests/run"]
fn a_static_member_of_franz_go_returns_with_the_new_protocol() {
    static_member_of_the_new_protocol("franz-go");
}

/// The members follow their topics: one gets more partitions, one is new, and with `recreates` one is deleted and created
/// again. Records are written only while no partition moves.
fn topics_change(name: &'static str, topics: &str, recreates: bool) {
    let Some(client) = client(name) else { return };
    let broker = broker_with(&["topics.auto_create=false"]);
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", broker.bootstrap());
    let admin: AdminClient<DefaultClientContext> = config.create().expect("a client");
    let options = AdminOptions::new().operation_timeout(Some(TIMEOUT)).request_timeout(Some(TIMEOUT));
    let create = |topic: &str| {
        let topic = NewTopic::new(topic, PARTITIONS as i32, TopicReplication::Fixed(1));
        let created = futures::executor::block_on(admin.create_topics([&topic], &options)).expect("an answer");
        assert!(created.iter().all(Result::is_ok), "{created:?}");
    };
    create("work-a");
    let members: Vec<_> = (0..2).map(|_| join_topics(&client, &broker, "g", topics, "broker:uniform", &[])).collect();
    let wait_for = |what: &str, wanted: &[(&str, usize)]| {
        let end = Instant::now() + TIMEOUT;
        loop {
            let shares: Vec<_> = members.iter().map(Running::partitions).collect();
            let held: Vec<_> = shares.iter().flatten().collect();
            let count = |topic: &str| held.iter().filter(|(of, _)| of == topic).count();
            if held.len() == wanted.iter().map(|(_, count)| count).sum::<usize>()
                && shares[0].len() == shares[1].len()
                && shares[0].is_disjoint(&shares[1])
                && wanted.iter().all(|(topic, wanted)| count(topic) == *wanted)
            {
                return;
            }
            assert!(Instant::now() < end, "{name}: {what}: {held:?}");
            std::thread::sleep(Duration::from_millis(20));
        }
    };
    let read = || -> usize { members.iter().map(|member| records(&member.events()).len()).sum() };
    let fill_and_wait = |topic: &str, what: &str, count: usize| {
        fill_topic(&broker, topic);
        let end = Instant::now() + TIMEOUT;
        while read() < count {
            assert!(Instant::now() < end, "{name}: {what}: {} of {count} records", read());
            std::thread::sleep(Duration::from_millis(20));
        }
        wait_until_committed(&broker, topic);
        // Reading begins at offset 0, so these events show which partition was read again, and after which rebalance.
        let is_start = |event: &Value| event["event"] != "record" || event["offset"] == 0;
        let starts = || members.iter().flat_map(Running::events).filter(is_start).map(|event| format!("\n{event}"));
        assert_eq!(read(), count, "{name}: {what}: every record once{}", starts().collect::<String>());
    };
    wait_for("the partitions are distributed", &[("work-a", 4)]);
    fill_and_wait("work-a", "the first topic is read", RECORDS);
    let more = NewPartitions::new("work-a", 6);
    let added = futures::executor::block_on(admin.create_partitions([&more], &options)).expect("an answer");
    assert!(added.iter().all(Result::is_ok), "{added:?}");
    wait_for("the topic has more partitions", &[("work-a", 6)]);
    create("work-b");
    wait_for("there is another topic", &[("work-a", 6), ("work-b", 4)]);
    fill_and_wait("work-b", "the new topic is read", 2 * RECORDS);
    if recreates {
        let deleted = futures::executor::block_on(admin.delete_topics(&["work-a"], &options)).expect("an answer");
        assert!(deleted.iter().all(Result::is_ok), "{deleted:?}");
        wait_for("a topic is deleted", &[("work-b", 4)]);
        create("work-a");
        wait_for("the topic exists again", &[("work-a", 4), ("work-b", 4)]);
        fill_and_wait("work-a", "the topic is read from its beginning", 3 * RECORDS);
    }
    members.into_iter().for_each(|member| drop(member.leave()));
}

macro_rules! topics_change {
    ($($test:ident: $name:literal, $topics:literal, $recreates:literal;)*) => {
        $(
            #[test]
            #[ignore = "run by tests/run"]
            fn $test() {
                topics_change($name, $topics, $recreates);
            }
        )*
    };
}

topics_change! {
    members_of_librdkafka_follow_their_topics: "librdkafka", "work-a,work-b", true;
    members_of_confluent_kafka_follow_their_topics: "confluent-kafka", "work-a,work-b", true;
    members_of_java_follow_their_topics: "java", "work-a,work-b", true;
    members_of_librdkafka_follow_a_regular_expression: "librdkafka", "^work-.*", true;
    // These clients do not recover from the deletion of a topic: see compatibility.md.
    members_of_java_follow_a_regular_expression: "java", "^work-.*", false;
    members_of_franz_go_follow_a_regular_expression: "franz-go", "^work-.*", false;
}

#[test]
#[ignore = "run by tests/run"]
fn committed_offsets_are_readable_by_all_clients_and_survive_a_kill() {
    let mut broker = broker();
    fill(&broker);
    let clients = chronik_e2e::client::all();
    let mut groups = BTreeMap::new();
    for (n, writer) in clients.iter().enumerate() {
        let (group, offset, metadata) =
            (format!("of-{}", writer.name), (n + 1).to_string(), format!("by {}", writer.name));
        let options = [
            ("group", group.as_str()),
            ("topic", TOPIC),
            ("partition", "1"),
            ("offset", offset.as_str()),
            ("metadata", metadata.as_str()),
        ];
        writer.run("commit", &broker.bootstrap(), &options);
        groups.insert(group, (n as i64 + 1, metadata));
    }
    broker.kill();
    broker.restart();
    for reader in &clients {
        for (group, (offset, metadata)) in &groups {
            let options = [("group", group.as_str()), ("topic", TOPIC), ("partition", "1")];
            let found = &reader.run("committed", &broker.bootstrap(), &options)[0];
            assert_eq!(found["offset"].as_i64(), Some(*offset), "{} of {group}", reader.name);
            // The binding of confluent-kafka adds a byte to the metadata when it commits and when it reads.
            if let Some(text) = found["metadata"].as_str().filter(|_| group != "of-confluent-kafka") {
                assert_eq!(text, metadata, "{} of {group}", reader.name);
            }
        }
    }
}

#[test]
#[ignore = "run by tests/run"]
fn kcat_reads_in_a_group() {
    if chronik_e2e::client::is_missing("kcat") {
        return;
    }
    let broker = broker();
    fill(&broker);
    let bootstrap = broker.bootstrap();
    let read = |wanted: &str| {
        // kcat exits at the end of all partitions.
        let words =
            ["kcat", "-b", &bootstrap, "-G", "kcats", "-X", "auto.offset.reset=earliest", "-e", "-f", wanted, TOPIC];
        let output = chronik_e2e::client::run(&words.map(String::from), b"");
        assert!(output.ok, "{}", output.stderr);
        output.stdout.lines().count()
    };
    assert_eq!(read("%p %o\n"), RECORDS);
    assert_eq!(read("%p %o\n"), 0, "the second reading starts at what the first committed");
}
