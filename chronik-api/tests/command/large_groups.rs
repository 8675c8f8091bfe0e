//! Heartbeats at and above their limits, and groups of ten times the usual size. The executable must answer them in limited memory
//! and time.

use crate::broker::Client;
use crate::executable::Broker;
use chronik_core::coordinator::journal::APPEND_BYTES_MAX;
use chronik_proto_kafka::api::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use chronik_proto_kafka::api::find_coordinator::FindCoordinatorRequest;
use chronik_proto_kafka::api::share_group_heartbeat::ShareGroupHeartbeatRequest;
use chronik_proto_kafka::api::share_group_state::{DeletePartition, DeleteShareGroupStateRequest, DeleteTopic};
use chronik_proto_kafka::api::streams_group_heartbeat::*;
use chronik_proto_kafka::{ErrorCode, Str};
use std::time::{Duration, Instant};

/// The broker's processor time for a whole test, so that a busy machine does not fail it.
const TIME_MAX: Duration = Duration::from_secs(120);
const GROWTH_BYTES_MAX: u64 = 64 << 20;

struct Test {
    client: Client,
    broker: Broker,
    began: Instant,
    bytes_before: u64,
    _dir: tempfile::TempDir,
}

impl Test {
    /// The topics are named `t0`, `t1` and so on.
    async fn new(topics: usize, partitions: i32) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let settings = [
            "storage.engine=memory",
            "topics.durability=replicated",
            "groups.offsets_partitions=1",
            "groups.share.state_partitions=1",
            "groups.streams.initial_rebalance_delay_ms=0",
            // On a busy machine, a round of heartbeats can take longer than the default session.
            "groups.consumer.session_timeout_ms=5m",
            "groups.consumer.max_session_timeout_ms=5m",
            "groups.share.session_timeout_ms=5m",
            "groups.share.max_session_timeout_ms=5m",
            "groups.streams.session_timeout_ms=5m",
            "groups.streams.max_session_timeout_ms=5m",
        ];
        let broker = Broker::start(dir.path(), &settings);
        let mut client = Client::at(broker.address).await;
        for topic in 0..topics {
            client.create_topic(&format!("t{topic}"), partitions, &[]).await;
        }
        let find = FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
        while client.ask(find.clone()).await.coordinators[0].error_code != 0
            || client.ask(consumer("first", "m", Vec::new())).await.error_code != 0
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Self { client, began: Instant::now(), bytes_before: broker.resident_bytes(), broker, _dir: dir }
    }

    /// The broker's processor time. Without Linux's `/proc`, the time that has passed.
    fn took(&self) -> Duration {
        let Ok(stat) = std::fs::read_to_string(format!("/proc/{}/stat", self.broker.pid())) else {
            return self.began.elapsed();
        };
        // `utime` and `stime`, in hundredths of a second.
        let times = stat.rsplit_once(')').expect("a name").1.split_whitespace().skip(11).take(2);
        Duration::from_millis(10 * times.map(|ticks| ticks.parse::<u64>().expect("a number")).sum::<u64>())
    }

    fn check_costs(&self) {
        let (grown, took) = (self.broker.peak_bytes().saturating_sub(self.bytes_before), self.took());
        eprintln!("grown by {} MiB in {took:?}", grown >> 20);
        assert!(grown < GROWTH_BYTES_MAX && took < TIME_MAX, "grown by {grown} bytes in {took:?}");
    }
}

/// Names with this length.
fn names(count: usize, bytes: usize) -> Vec<Str> {
    (0..count).map(|n| format!("{n:x<bytes$}").into()).collect()
}

fn consumer(group: &str, member: &str, topics: Vec<Str>) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: member.into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(topics),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

fn worker(group: &str, member: &str, topics: Vec<Str>) -> ShareGroupHeartbeatRequest {
    let (group_id, member_id) = (group.into(), member.into());
    ShareGroupHeartbeatRequest { group_id, member_id, subscribed_topic_names: Some(topics), ..Default::default() }
}

fn thread(group: &str, member: &str, subtopologies: Vec<Subtopology>) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: member.into(),
        process_id: Some(member.into()),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    }
}

fn reading(subtopology_id: Str, topic: &str) -> Subtopology {
    Subtopology { subtopology_id, source_topics: vec![topic.into()], ..Default::default() }
}

fn tasks(answer: &StreamsGroupHeartbeatResponse) -> usize {
    answer.active_tasks.iter().flatten().map(|tasks| tasks.partitions.len()).sum()
}

#[track_caller]
fn assert_refused(code: i16, message: Option<Str>, expected: ErrorCode, part: &str) {
    let message = message.unwrap_or_default();
    assert!(ErrorCode(code) == expected && message.contains(part), "{code}: {message}");
}

#[test]
fn replication_carries_the_largest_batch_of_a_coordinator() {
    assert!(APPEND_BYTES_MAX + (1 << 20) <= chronik_link::replication::settings(1).frame_bytes_max);
}

#[tokio::test]
async fn requests_above_a_limit_are_refused_with_that_limit() {
    let mut test = Test::new(1, 1).await;
    let (client, invalid) = (&mut test.client, ErrorCode::INVALID_REQUEST);
    let answer = client.ask(consumer("c", "m", names(200, 20_000))).await;
    assert_refused(answer.error_code, answer.error_message, invalid, "4000800 bytes, and the limit is 1048576");
    let answer = client.ask(worker("w", "m", names(200, 20_000))).await;
    assert_refused(answer.error_code, answer.error_message, invalid, "the limit is 1048576");
    let answer = client.ask(worker(&"w".repeat(513), "m", names(1, 1))).await;
    assert_refused(answer.error_code, answer.error_message, invalid, "the limit is 512");
    let subscribed_topic_regex = Some("((.*){1000}){1000}".into());
    let answer =
        client.ask(ConsumerGroupHeartbeatRequest { subscribed_topic_regex, ..consumer("c", "m", vec![]) }).await;
    assert_refused(answer.error_code, answer.error_message, ErrorCode::INVALID_REGULAR_EXPRESSION, "more than 5000");

    let client_tags = Some(names(60, 20_000).into_iter().map(|key| KeyValue { key, value: "".into() }).collect());
    let tagged = StreamsGroupHeartbeatRequest { client_tags, ..thread("s", "m", vec![reading("0".into(), "t0")]) };
    let answer = client.ask(tagged).await;
    assert_refused(answer.error_code, answer.error_message, invalid, "client tags");
    for (ids, part) in [(names(4, 30_000), "the limit is 255"), (names(5_000, 255), "The topology has")] {
        let answer = client.ask(thread("s", "m", ids.into_iter().map(|id| reading(id, "t0")).collect())).await;
        assert_refused(answer.error_code, answer.error_message, ErrorCode::STREAMS_INVALID_TOPOLOGY, part);
    }

    for (id_bytes, step, part) in [(30_000, 1, "the limit is 4194304"), (1, 0, "twice")] {
        let partitions = (0..10_000).map(|n| DeletePartition { partition: n * step }).collect();
        let topics = vec![DeleteTopic { partitions, ..Default::default() }];
        let mut answer =
            client.ask(DeleteShareGroupStateRequest { group_id: "g".repeat(id_bytes).into(), topics }).await;
        let first = answer.results[0].partitions.remove(0);
        assert_refused(first.error_code, first.error_message, invalid, part);
    }
    test.check_costs();
}

#[tokio::test]
async fn heartbeats_at_the_limits_are_served() {
    let mut test = Test::new(1, 100).await;
    let client = &mut test.client;
    assert_eq!(client.ask(consumer("c", "m", names(4_000, 249))).await.error_code, 0);
    assert_eq!(client.ask(worker(&"w".repeat(512), "m", names(4_000, 249))).await.error_code, 0);

    // All read the same topic, so a small request has many tasks.
    let wide = |count| names(count, 255).into_iter().map(|id| reading(id, "t0")).collect();
    assert_eq!(tasks(&client.ask(thread("wide", "m", wide(501))).await), 50_100);
    let answer = client.ask(thread("wider", "m", wide(502))).await;
    assert!(tasks(&answer) == 0 && answer.status.iter().flatten().any(|it| it.status_detail.contains("50000")));

    // Each subtopology reads what the next one writes.
    let link = |n: usize| Subtopology {
        subtopology_id: format!("{n:04}").into(),
        repartition_source_topics: vec![TopicInfo {
            name: format!("app-repartition-{n}").into(),
            replication_factor: 9,
            ..Default::default()
        }],
        repartition_sink_topics: Vec::from_iter(
            n.checked_sub(1).map(|before| format!("app-repartition-{before}").into()),
        ),
        ..Default::default()
    };
    let first =
        Subtopology { repartition_sink_topics: vec!["app-repartition-7999".into()], ..reading("first".into(), "t0") };
    let answer = client.ask(thread("chain", "m", (0..8_000).map(link).chain([first]).collect())).await;
    assert!(answer.status.iter().flatten().any(|it| it.status_detail.contains("7997 additional")), "{answer:?}");
    test.check_costs();
}

/// Usual: 20 members, and 10 topics with 10 partitions each.
#[tokio::test]
async fn groups_of_ten_times_the_usual_size_get_their_assignments() {
    let mut test = Test::new(100, 10).await;
    let topics: Vec<Str> = (0..100).map(|topic| format!("t{topic}").into()).collect();
    let subtopologies: Vec<_> = topics.iter().map(|topic| reading(topic.clone(), topic)).collect();
    let members = names(200, 36);
    // Members that join again have given up their partitions, and get their whole assignment.
    let mut counts = Vec::new();
    while counts.len() != members.len() || counts.iter().any(|count| *count != [5, 100, 5]) {
        counts.clear();
        for member in &members {
            let consumed = test.client.ask(consumer("c", member, topics.clone())).await.assignment;
            let shared = test.client.ask(worker("w", member, topics.clone())).await.assignment;
            let [consumed, shared] = [consumed, shared].map(|it| {
                it.expect("an assignment").topic_partitions.iter().map(|it| it.partitions.len()).sum::<usize>()
            });
            counts.push([consumed, shared, tasks(&test.client.ask(thread("s", member, subtopologies.clone())).await)]);
        }
        assert!(test.took() < TIME_MAX, "{counts:?}");
    }
    test.check_costs();
}
