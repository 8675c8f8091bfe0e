//! Share groups with Kafka's tools and with the share consumers of librdkafka and franz-go, on one node and on three. Then with
//! workers and nodes that are killed: `CHRONIK_RECORDS` is the number of jobs, and `CHRONIK_KILLS` that of the killed nodes.

mod waits;

use chronik_e2e::broker::Broker;
use chronik_e2e::client::{self, Client, Running, chronik, client, is_missing};
use chronik_e2e::cluster::Cluster;
use chronik_e2e::queue::{self, PARTITIONS, Queue};
use chronik_e2e::workload::number;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::Command;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

const SETTINGS: [&str; 8] = [
    "groups.offsets_partitions=3",
    "groups.share.state_partitions=3",
    "groups.share.min_heartbeat_interval_ms=300",
    "groups.share.heartbeat_interval_ms=300",
    "groups.share.min_session_timeout_ms=6000",
    "groups.share.session_timeout_ms=6000",
    "groups.share.assignment_interval_ms=0",
    "groups.share.min_record_lock_duration_ms=1000",
];
/// For tests in which no lock expires.
const LONG_LOCK: Duration = Duration::from_secs(60);
const JOBS: usize = 600;

fn three_nodes(more: &[&str]) -> Cluster {
    let replicas = ["topics.default_replication_factor=3", "topics.min_insync_replicas=2"];
    Cluster::start(3, &[&SETTINGS[..], &replicas, more].concat())
}

/// Kafka's tools in one JVM.
struct Tools {
    jvm: Running,
    runs: usize,
    bootstrap: String,
}

impl Tools {
    fn start(bootstrap: &str) -> Self {
        let words = client::java("chronik.e2e.Tools");
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        Self {
            jvm: Running::start("Kafka's tools".into(), command, |event| event),
            runs: 0,
            bootstrap: bootstrap.into(),
        }
    }

    /// Returns whether the tool has succeeded, and its output.
    fn try_run(&mut self, class: &str, arguments: &str) -> (bool, String) {
        let line = format!("org.apache.kafka.tools.{class} --bootstrap-server {} {arguments}", self.bootstrap);
        self.jvm.send(&json!(line.split_whitespace().collect::<Vec<_>>()).to_string());
        let ran = self.jvm.wait_for(&line, |events| events.get(self.runs).cloned());
        self.runs += 1;
        (ran["ok"] == true, ran["output"].as_str().expect("text").to_owned())
    }

    fn run(&mut self, class: &str, arguments: &str) -> String {
        let (ok, output) = self.try_run(class, arguments);
        assert!(ok, "{class} {arguments}:\n{output}");
        output
    }

    /// The words of each line of `kafka-share-groups.sh`. It exits with 0 also after an error.
    fn groups(&mut self, arguments: &str) -> Vec<Vec<String>> {
        let (_, output) = self.try_run("consumer.group.ShareGroupCommand", &format!("--timeout 100000 {arguments}"));
        output
            .lines()
            .filter(|line| !line.is_empty())
            .map(|line| line.split_whitespace().map(String::from).collect())
            .collect()
    }

    /// Repeats `kafka-share-groups.sh` until its output has this text, with single spaces between the words.
    fn wait_for_groups(&mut self, arguments: &str, text: &str) {
        let end = Instant::now() + client::TIMEOUT;
        loop {
            let output = self.groups(arguments).concat().join(" ");
            if output.contains(text) {
                return;
            }
            assert!(Instant::now() < end, "{arguments}: {text:?} is not in {output:?}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Waits until `--describe` shows this start offset and its lag in all partitions.
    fn wait_for_offsets(&mut self, start: usize) {
        let rows =
            (0..PARTITIONS).map(|partition| format!("tools tools {partition} {start} {}", JOBS / PARTITIONS - start));
        self.wait_for_groups("--describe --group tools --offsets", &rows.collect::<Vec<_>>().join(" "));
    }

    fn reset(&mut self, to: &str, start: usize) {
        self.wait_for_groups("--describe --group tools --state", "Empty 0");
        self.groups(&format!("--reset-offsets --group tools --topic tools {to} --execute"));
        self.wait_for_offsets(start);
    }

    /// The records of an internal topic, as a formatter of Kafka prints them.
    fn formatted(&mut self, topic: &str, formatter: &str) -> Vec<Value> {
        let all = chronik(&self.bootstrap, &["consume", topic, "--from-beginning", "--exit-at-end", "-f", "%p\\n"], "");
        let mut printed = String::new();
        for partition in all.lines().collect::<BTreeSet<_>>() {
            let count = all.lines().filter(|line| *line == partition).count();
            let arguments = format!(
                "--topic {topic} --partition {partition} --offset earliest --max-messages {count} \
                 --formatter org.apache.kafka.tools.consumer.{formatter}"
            );
            printed += &self.run("consumer.ConsoleConsumer", &arguments);
        }
        objects(&printed)
    }
}

fn objects(text: &str) -> Vec<Value> {
    serde_json::Deserializer::from_str(text).into_iter().map(|it| it.unwrap_or_else(|_| panic!("{text}"))).collect()
}

fn kafkas_tools_work(bootstrap: &str) {
    let Some(go) = client("franz-go").filter(|_| !is_missing("java")) else { return };
    let (mut tools, queue) = (Tools::start(bootstrap), Queue::create(&go, bootstrap, "tools", LONG_LOCK));
    let end = JOBS / PARTITIONS;
    queue.write(0..JOBS);

    let printed =
        tools.run("consumer.ConsoleShareConsumer", &format!("--topic tools --group tools --max-messages {JOBS}"));
    let jobs: BTreeSet<String> = (0..JOBS).map(|job| format!("{job} {}", queue::verdicts(job))).collect();
    assert_eq!(printed.lines().map(String::from).collect::<BTreeSet<_>>(), jobs);
    tools.wait_for_offsets(end);

    tools.reset("--to-earliest", 0);
    let arguments = format!("--topic tools --group tools --num-records {JOBS} --timeout 100000 --hide-header");
    let printed = tools.run("ShareConsumerPerformance", &arguments);
    assert_eq!(printed.split(", ").nth(5), Some(JOBS.to_string().as_str()), "{printed}");
    tools.wait_for_offsets(end);

    // This group has no dead-letter topic. The tool accepts a renewed record afterwards, and counts both answers.
    let arguments = format!(
        "--topic tools --group-id verifiable --offset-reset-strategy earliest --acknowledgement-mode sync \
         --ack-pattern renew,accept,reject,accept --max-messages {}",
        JOBS + JOBS / 4
    );
    let events = objects(&tools.run("VerifiableShareConsumer", &arguments));
    let answers = events.iter().filter(|event| event["name"] == "offsets_acknowledged" && event["success"] == true);
    let sum =
        |kind: &str| answers.clone().filter_map(|event| event["ackTypeCounts"][kind].as_u64()).sum::<u64>() as usize;
    assert_eq!(["ACCEPT", "REJECT", "RENEW"].map(sum), [3 * JOBS / 4, JOBS / 4, JOBS / 4], "{events:?}");
    let rows = (0..PARTITIONS).map(|partition| format!("verifiable tools {partition} {end} 0"));
    tools.wait_for_groups("--describe --group verifiable", &rows.collect::<Vec<_>>().join(" "));

    tools.reset("--to-earliest", 0);
    tools.reset("--to-latest", end);
    let member = queue.worker(&go, &[("work-ms", "0")]);
    tools.wait_for_groups("--describe --group tools --members", "/127.0.0.1 kgo 6 tools:0,1,2,3,4,5");
    tools.wait_for_groups("--describe --group tools --state", "Stable 1");
    tools.wait_for_groups("--list --state", "tools Stable");
    tools.wait_for_groups("--list --state", "verifiable Empty");
    for change in
        ["--reset-offsets --topic tools --to-earliest --execute", "--delete-offsets --topic tools", "--delete"]
    {
        let refused = tools.groups(&format!("{change} --group tools")).concat().join(" ");
        assert!(refused.to_lowercase().contains("empty"), "{change} needs a group without members: {refused}");
    }
    tools.wait_for_offsets(end);
    assert_eq!(member.leave(), [json!({"event": "left"})], "nothing is delivered after a reset to the end");

    tools.wait_for_groups("--describe --group tools --state", "Empty 0");
    tools.wait_for_groups("--delete-offsets --group tools --topic tools", "tools Successful");
    tools.wait_for_groups("--describe --group tools", "has no offset information");
    tools.wait_for_groups("--delete --group tools", "was successful");
    assert_eq!(tools.groups("--list"), [["verifiable"]]);

    let states = tools.formatted("__share_group_state", "group.share.ShareGroupStateMessageFormatter");
    for partition in 0..PARTITIONS {
        let last = |group: &str| {
            let is_its = |key: &Value| key["groupId"] == group && key["partition"] == partition;
            &states.iter().rfind(|record| is_its(&record["key"]["data"])).expect("the partition has records")["value"]
        };
        assert_eq!(last("verifiable")["data"]["startOffset"], end);
        assert_eq!(last("tools"), &Value::Null);
    }
    let groups = tools.formatted("__consumer_offsets", "ShareGroupMessageFormatter");
    let types = |is_tombstone: bool| -> BTreeSet<i64> {
        let of_group = groups.iter().filter(|record| record["key"]["data"]["groupId"] == "tools");
        of_group
            .filter(|it| it["value"].is_null() == is_tombstone)
            .filter_map(|it| it["key"]["type"].as_i64())
            .collect()
    };
    assert_eq!([types(false), types(true)], [(10..=15).collect(), (10..=15).collect()]);
    assert!(groups.iter().any(|record| record["value"]["data"]["subscribedTopicNames"] == json!(["tools"])));
}

/// Two workers of each client accept, release and reject jobs.
fn workers_work(bootstrap: &str) {
    let Some(go) = client("franz-go") else { return };
    for client in ["confluent-kafka", "franz-go"].into_iter().filter_map(client) {
        let queue = Queue::create(&go, bootstrap, client.name, LONG_LOCK);
        let workers = [(); 2].map(|()| queue.worker(&client, &[("work-ms", "0")]));
        // Jobs are written until both have joined.
        let (mut written, end) = (0, Instant::now() + client::TIMEOUT);
        while workers.iter().any(|worker| worker.read_events(<[Value]>::is_empty)) {
            assert!(Instant::now() < end, "{}: a worker gets no jobs", client.name);
            queue.write(written..written + JOBS);
            written += JOBS;
            queue.wait_until_finished(written);
        }
        let events = workers.map(Running::leave);
        let jobs = queue::deliveries(written, &events);
        queue.check(&jobs);
        for (job, deliveries) in jobs.iter().enumerate() {
            let expected = match queue::verdicts(job) {
                "release" => 5,
                verdicts => verdicts.split(' ').count() as i64,
            };
            let counts: BTreeSet<i64> = deliveries.iter().map(|it| it.count).collect();
            assert_eq!(counts, (1..=expected).collect(), "{}, job {job}: {deliveries:#?}", client.name);
        }
    }
}

#[test]
#[ignore = "run by tests/run"]
fn tools_and_clients_work_on_one_node() {
    let broker = Broker::with(&SETTINGS);
    kafkas_tools_work(&broker.bootstrap());
    workers_work(&broker.bootstrap());
}

#[test]
#[ignore = "run by tests/run"]
fn tools_and_clients_work_on_three_nodes() {
    // These checks expect that no leader changes, also on an overloaded machine.
    let cluster = three_nodes(&["cluster.session_timeout_ms=60000"]);
    kafkas_tools_work(&cluster.bootstrap());
    workers_work(&cluster.bootstrap());
}

const WORKERS: usize = 20;
const SHORT_LOCK: Duration = Duration::from_secs(3);

/// One in ten never answers. So each partition also has a worker that does.
fn worker(queue: &Queue, go: &Client, index: usize) -> Running {
    queue.worker(go, &[("work-ms", "200"), ("silent", &(index.is_multiple_of(10)).to_string())])
}

/// Replaces one worker each second, until the sender is dropped. Returns the events of all, in the order of their start.
fn kill_workers(queue: &Queue, go: &Client, mut workers: Vec<Running>, stop: &Receiver<()>) -> Vec<Vec<Value>> {
    let mut events = Vec::new();
    while stop.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
        events.push(workers.remove(0).kill());
        workers.push(worker(queue, go, events.len() - 1));
    }
    events.extend(workers.into_iter().map(Running::kill));
    events
}

#[test]
#[ignore = "run by tests/run"]
fn no_job_is_lost_while_workers_and_nodes_are_killed() {
    let Some(go) = client("franz-go") else { return };
    let total = number("CHRONIK_RECORDS", 24_000) as usize;
    let kills = number("CHRONIK_KILLS", (total as u64 / 100_000).max(3)) as usize;
    let (mut cluster, began) = (three_nodes(&["cluster.session_timeout_ms=6000"]), Instant::now());
    let queue = Queue::create(&go, &cluster.bootstrap(), "jobs", SHORT_LOCK);

    // Nothing is killed yet. So the jobs of the silent worker can only return when their locks expire.
    queue.write(0..JOBS);
    let mut workers = vec![worker(&queue, &go, 0)];
    workers[0].wait_for("jobs", |events| events.first().map(drop));
    workers.extend((1..WORKERS).map(|index| worker(&queue, &go, index)));
    queue.wait_until_finished(JOBS);

    let events = std::thread::scope(|scope| {
        let ((stop, stopped), queue, go) = (mpsc::channel(), &queue, &go);
        let killer = scope.spawn(move || kill_workers(queue, go, workers, &stopped));
        // Each node leads partitions of jobs, of letters, of groups and of their states.
        for (round, id) in (0..kills).zip([1, 2, 3].into_iter().cycle()) {
            let after = |quarters: usize| JOBS + (total - JOBS) * (4 * round + quarters) / (4 * kills);
            queue.write(after(0)..after(4));
            queue.wait_until_finished(after(1));
            cluster.kill(id);
            queue.wait_until_finished(after(3));
            cluster.restart(id);
            cluster.wait("the node is back and in sync", Cluster::is_whole);
        }
        queue.wait_until_finished(total);
        drop(stop);
        killer.join().expect("the workers are replaced")
    });

    let (took, jobs) = (began.elapsed(), queue::deliveries(total, &events));
    let counts = queue.check(&jobs);
    for deliveries in &jobs {
        let Some(silent) = deliveries.iter().find(|it| it.worker == 0) else { continue };
        // A new leader has no locks, and counts from the beginning. An overloaded cluster may elect one.
        if deliveries.iter().filter(|it| it.count == 1).count() > 1 {
            continue;
        }
        let expiry = silent.asked + SHORT_LOCK.as_millis() as i64;
        // The margin is for rounding, and for the time between sending a fetch and recording that.
        let is_early = |it: &queue::Delivery<'_>| it.worker != 0 && it.got < expiry - 1_000;
        assert!(!deliveries.iter().any(is_early), "delivered again before the lock has expired: {deliveries:#?}");
    }
    let (deliveries, again) = (jobs.iter().map(Vec::len).sum::<usize>(), jobs.iter().filter(|it| it.len() > 1).count());
    println!("{total} jobs in {took:.0?}; killed: {} workers, {kills} nodes", events.len() - WORKERS);
    println!("{deliveries} deliveries; {again} jobs were delivered again; {counts:#?}");
}
