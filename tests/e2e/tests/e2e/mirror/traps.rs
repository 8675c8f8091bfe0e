//! What Kafka does differently from chronik, and what a mirror must do about it.

use super::kafka::{KAFKA_2, Kafka};
use super::{Mirror, assert_equal, chronik, connect, create, ends, librdkafka, read, wait, write};
use chronik_client::offsets::Offsets;
use chronik_core::partition::mirrored::State;
use chronik_e2e::broker::{Broker, binary};
use chronik_e2e::client::{self, TIMEOUT};
use chronik_e2e::cluster::Cluster;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::Value;

/// Begins a transaction with one record.
fn open_transaction(bootstrap: &str, topic: &str, value: &str) -> BaseProducer {
    let mut config = librdkafka(bootstrap);
    config.set("transactional.id", value).set("transaction.timeout.ms", "600000");
    let producer: BaseProducer = config.create().expect("a producer");
    producer.init_transactions(TIMEOUT).and_then(|()| producer.begin_transaction()).expect("a transaction");
    producer.send(BaseRecord::to(topic).key(value).payload(value)).expect("room in the queue");
    producer.flush(TIMEOUT).expect("it is written");
    producer
}

fn values(bootstrap: &str, topic: &str) -> Vec<String> {
    read(bootstrap, topic).concat().into_iter().filter_map(|record| record.value).collect()
}

fn numbers(range: std::ops::Range<i64>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

/// The configurations that the topic itself sets.
fn configs(bootstrap: &str, topic: &str) -> Value {
    let described = chronik(bootstrap, &format!("topic describe {topic} --json"), "");
    serde_json::from_str::<Value>(&described).expect("JSON")["configs"].take()
}

#[test]
#[ignore = "run by tests/run"]
fn gaps_cut_batches_defaults_and_share_groups_are_copied() {
    let kafka = Kafka::start(1, "--light --set auto.create.topics.enable=true --set log.retention.ms=-1");
    let broker = Broker::start();
    let (there, here) = (&kafka.bootstrap(), &broker.bootstrap());
    let mut mirror = Mirror::new(there, here);

    // The responses end inside a batch, and so does the log start. The records are older than chronik's default retention.
    create(there, "large", "");
    let lines = format!("{}\n", "x".repeat(999)).repeat(20_000);
    chronik(there, "produce large --timestamp 30d", &lines);
    chronik(there, "topic delete-records large --before-offset 5", "");

    // Kafka creates its internal topics, and the topics that a client names, at the first request for them.
    mirror.ok("check");
    mirror.run("check missing");
    assert_eq!(connect(there).metadata(None, false).expect("metadata").topics.len(), 1, "a check has created a topic");

    create(
        there,
        "compacted",
        "--config cleanup.policy=compact --config segment.ms=100 --config min.cleanable.dirty.ratio=0",
    );
    open_transaction(there, "compacted", "aborted").abort_transaction(TIMEOUT).expect("it ends");
    for codec in ["gzip", "snappy", "lz4", "zstd"] {
        let lines: String = (0..30).map(|number| format!("{codec}{}:{number}\n", number % 3)).collect();
        chronik(there, &format!("produce compacted -k : -c {codec}"), &lines);
    }
    // A later time begins a segment, so that Kafka compacts the earlier ones.
    chronik(there, &format!("produce compacted -k : --timestamp {}", chronik_wire::now().0 + 1000), "last:0\n");
    wait("the compaction", || (values(there, "compacted").len() == 4 * 3 + 1).then_some(()));
    chronik(there, "group reset-offsets workers --share --topic large --to-offset 700", "");
    chronik(there, "group configure workers share.record.lock.duration.ms=45000", "");
    chronik(there, "quota set user=alice --produce 1234567", "");

    mirror.copy("*");
    for (topic, count) in [("large", 19_995), ("compacted", 13)] {
        mirror.catch_up(there, topic);
        wait("the log start", || (read(here, topic).concat().len() == count).then_some(()));
        assert_eq!(assert_equal(there, here, topic), count);
    }
    assert_eq!(configs(here, "large")["retention.ms"], "-1");
    let start = || Some(Offsets::of("share").read(&mut connect(here), "workers").ok()?.pop_first()?.1.offset);
    assert_eq!(wait("the share group", start), 700);
    wait("its configuration", || chronik(here, "group configure workers", "").contains("45000").then_some(()));
    wait("the quota", || chronik(here, "quota list --json", "").contains("1234567").then_some(()));
    mirror.ok("verify");

    // This source has no authorizer, so it cannot be locked.
    assert!(mirror.refused("switch large").contains("--producers-are-stopped"));
    mirror.copier = None;
    write(there, "large", 0..10);
    mirror.ok("switch large --producers-are-stopped");
    write(here, "large", 10..20);
    mirror.ok("return large");
    assert_eq!(assert_equal(there, here, "large"), 20_015);

    // Kafka names no log start when it refuses an offset below it.
    write(there, "large", 20..40);
    chronik(there, "topic delete-records large --before-offset 20030", "");
    mirror.copy("*");
    assert!(mirror.wait_for_state("large", State::Stopped).mirror.reason.contains("20030"));
    chronik(here, "topic delete large", "");
    mirror.catch_up(there, "large");
    wait("the log start", || (values(here, "large") == numbers(30..40)).then_some(()));
}

#[test]
#[ignore = "run by tests/run"]
fn the_lock_stops_only_producers_and_a_return_keeps_times() {
    let (kafka, broker) = (Kafka::start(1, "--light --authorizer"), Broker::start());
    let (there, here) = (&kafka.bootstrap(), &broker.bootstrap());
    let mut mirror = Mirror::new(there, here);
    let topics = ["stamped", "strict"];
    create(there, "stamped", "--config message.timestamp.type=LogAppendTime");
    create(there, "strict", "--config message.timestamp.before.max.ms=1h");
    topics.iter().for_each(|topic| write(there, topic, 0..10));
    let state = || (chronik(there, "acl list", ""), topics.map(|topic| configs(there, topic)));
    let before = state();
    let open = open_transaction(there, "strict", "10");
    mirror.copy("*");
    topics.iter().for_each(|topic| mirror.catch_up(there, topic));
    mirror.ok("switch * --dry-run");
    assert_eq!(state(), before);

    // The open transaction can end in spite of the lock. A switch that does not wait for it is taken back.
    assert!(mirror.refused("switch * --wait 1s").contains("transaction"));
    assert_ne!(state(), before);
    mirror.ok("switch * --cancel");
    assert_eq!(state(), before);
    std::thread::scope(|scope| {
        let switch = scope.spawn(|| mirror.ok("switch *"));
        wait("the lock", || {
            chronik(there, "acl list --topic strict", "").to_lowercase().contains("deny").then_some(())
        });
        assert!(!switch.is_finished());
        open.commit_transaction(TIMEOUT).expect("it ends");
    });
    assert_eq!(values(here, "strict"), numbers(0..11));
    assert_eq!(values(there, "strict"), numbers(0..11), "the source can still be read");
    let produce = [&binary().display().to_string(), "produce", "strict", "--bootstrap", there].map(String::from);
    let refused = client::run(&produce, b"late\n");
    assert!(!refused.ok && refused.stderr.contains("TOPIC_AUTHORIZATION_FAILED"), "{refused:?}");

    // Kafka would replace the times of the first topic, and refuse those of the second.
    write(here, "stamped", 10..20);
    chronik(here, "topic configure strict --reset message.timestamp.before.max.ms", "");
    write(here, "strict --timestamp 2h", 11..20);
    // Transactions that overlap.
    let [first, aborted, last] = ["20", "aborted", "21"].map(|value| open_transaction(here, "strict", value));
    aborted.abort_transaction(TIMEOUT).expect("it ends");
    [last, first].iter().for_each(|producer| producer.commit_transaction(TIMEOUT).expect("it ends"));
    mirror.ok("return *");
    assert_eq!(state(), before);
    write(there, "strict", 22..30);
    mirror.catch_up(there, "strict");
    assert_eq!(topics.map(|topic| assert_equal(there, here, topic)), [20, 30]);
    assert_eq!(values(there, "strict"), numbers(0..30));
}

#[test]
#[ignore = "run by tests/run"]
fn a_source_loses_records_and_is_then_lost() {
    let (mut kafka, mut target) = (Kafka::start(1, "--light"), Cluster::start_alone());
    let (there, here) = (&kafka.bootstrap(), &target.bootstrap());
    let mut mirror = Mirror::new(there, here);
    let topics = ["cut", "recreated", "kept"];
    for topic in topics {
        create(there, topic, "");
        write(there, topic, 0..20);
    }
    let segment = kafka.file("data/node-1/cut-0/00000000000000000000.log");
    let length = segment.metadata().expect("the first segment").len();
    write(there, "cut", 20..40);
    mirror.copy("*");
    topics.iter().for_each(|topic| mirror.catch_up(there, topic));

    // Both topics are longer than their copies when the copier is back.
    mirror.copier = None;
    kafka.kill(1);
    std::fs::File::options().write(true).open(segment).and_then(|file| file.set_len(length)).expect("it is cut");
    kafka.restart(1);
    chronik(there, "topic delete recreated", "");
    create(there, "recreated", "");
    topics[..2].iter().for_each(|topic| write(there, topic, 100..200));
    mirror.copy("*");
    for (topic, end) in [("cut", 40), ("recreated", 20)] {
        let reason = mirror.wait_for_state(topic, State::Stopped).mirror.reason;
        assert!(!reason.is_empty() && mirror.ok("status").contains(&reason), "{reason}");
        assert_eq!(values(here, topic), numbers(0..end));
        mirror.refused(&format!("switch {topic} --producers-are-stopped"));
    }

    // The restart has begun a leader epoch. A consumer knows it when its address passes to chronik.
    write(there, "kept", 20..60);
    let java = client::client("java").expect("the part needs it");
    let consumer = java.start("consume", there, &[("topics", "kept"), ("count", "101")]);
    let open = open_transaction(there, "kept", "never committed");
    consumer.wait_for("the records", |events| (events.len() == 61).then_some(()));
    mirror.catch_up(there, "kept");
    kafka.kill(1);
    drop(open);
    mirror.copier = None;
    mirror.ok("failover kept");
    wait("the marker", || (ends(here, "kept")[&0] == 62).then_some(()));
    write(here, "kept", 60..100);
    assert_eq!(values(here, "kept"), numbers(0..100));
    target.terminate(1);
    target.set(1, &format!("kafka.listen={there}"));
    target.start_node(1, &[]);
    let events = consumer.wait_for("the end", |events| (events.last()?["event"] == "end").then(|| events.to_vec()));
    let offsets: Vec<i64> = events.iter().filter_map(|event| event["offset"].as_i64()).collect();
    assert_eq!(offsets, Vec::from_iter((0..61).chain(62..102)));
}

#[test]
#[ignore = "run by tests/run"]
fn kafka_2_has_old_formats_accepts_later_times_and_restarts_without_topics() {
    let (mut kafka, broker) = (Kafka::start(1, &format!("--light --authorizer {KAFKA_2}")), Broker::start());
    let (there, here) = (&kafka.bootstrap(), &broker.bootstrap());
    let mut mirror = Mirror::new(there, here);

    // No record shows the format of an empty topic.
    create(there, "old", "--config message.format.version=0.10.2");
    let checked = mirror.run("check old");
    assert!(!checked.ok && checked.stdout.contains("message format"), "{checked:?}");

    let a_day_ahead = format!("orders --timestamp {}", chronik_wire::now().0 + 24 * 60 * 60 * 1000);
    create(there, "orders", "");
    write(there, &a_day_ahead, 0..10);
    mirror.copy("orders");
    mirror.catch_up(there, "orders");

    // After its start, the node answers that it has no topics until the controller has sent them.
    kafka.kill(1);
    kafka.restart(1);
    write(there, "orders", 10..20);
    mirror.catch_up(there, "orders");
    assert_eq!(assert_equal(there, here, "orders"), 20);

    mirror.ok("switch orders");
    write(here, &a_day_ahead, 20..30);
    assert_eq!(values(here, "orders"), numbers(0..30));
}
