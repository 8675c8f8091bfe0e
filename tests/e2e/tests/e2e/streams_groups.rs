//! Kafka Streams with `group.protocol=streams`: an application that is killed, the programs of Kafka's system tests, and
//! `kafka-streams-groups.sh`.
//!
//! `CHRONIK_KILLS` is the number of killed processes. `CHRONIK_CLUSTER_TRANSPORT`: see `chaos.rs`.

use chronik_e2e::broker::Broker;
use chronik_e2e::client::{self, Running, TIMEOUT, is_missing};
use chronik_e2e::cluster::Cluster;
use chronik_e2e::words::{self, progress};
use chronik_e2e::workload::number;
use chronik_kit::wait::Wait;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::process::Command;
use tempfile::TempDir;

const SHORT_TIMES: [&str; 4] = [
    "groups.streams.min_heartbeat_interval_ms=200",
    "groups.streams.heartbeat_interval_ms=200",
    "groups.streams.assignment_interval_ms=0",
    "groups.streams.standby_replicas=1",
];

#[test]
#[ignore = "run by tests/run"]
fn two_processes_count_each_word_once_while_they_and_the_nodes_are_killed() {
    let (Some(java), Some(librdkafka)) = (client::client("java"), client::client("librdkafka")) else { return };
    let times = [
        "groups.streams.min_session_timeout_ms=6000",
        "groups.streams.session_timeout_ms=6000",
        "groups.streams.initial_rebalance_delay_ms=500",
    ];
    let (mut cluster, mut text) = words::prepare(&[&SHORT_TIMES[..], &times].concat());
    let start = |cluster: &Cluster, nth: usize| {
        let state = cluster.home().join(format!("state-{nth}")).display().to_string();
        words::start(&java, "count", cluster, &[("protocol", "streams"), ("state", &state)])
    };
    let mut processes = [0, 1].map(|nth| start(&cluster, nth));
    for process in &processes {
        process.wait_for("a task with state", |events| events.iter().any(|it| it["event"] == "restored").then_some(()));
    }
    let counted = |processes: &[Running]| processes.iter().map(|process| process.read_events(progress)).sum::<usize>();
    for nth in 0..number("CHRONIK_KILLS", 2) as usize {
        if nth > 0 && nth % 2 == 0 {
            // Otherwise a slow machine falls further behind with each kill.
            text.check_counts(&librdkafka, &cluster);
        }
        let before = counted(&processes);
        text.write(&librdkafka, &cluster);
        eventually(|| (counted(&processes) > before).then_some(()).ok_or("no word is counted".into()));
        if nth % 2 == 0 {
            let node = coordinator(&cluster);
            cluster.kill(node);
            cluster.restart(node);
            cluster.wait("all replicas are in sync again", Cluster::is_whole);
        } else {
            let killed = nth / 2 % 2;
            processes[killed].signal(Signal::KILL);
            processes[killed] = start(&cluster, killed);
        }
    }
    text.write(&librdkafka, &cluster);
    text.check_counts(&librdkafka, &cluster);
    for process in processes {
        process.leave();
    }
}

/// The node that coordinates the application's group.
fn coordinator(cluster: &Cluster) -> usize {
    let partition = "words".bytes().fold(0, |hash: usize, byte| hash * 31 + usize::from(byte)) % 3;
    let shown = client::chronik(&cluster.bootstrap(), &["topic", "describe", "__consumer_offsets", "--json"], "");
    let topic: Value = serde_json::from_str(&shown).expect("JSON");
    topic["partitions"][partition]["leader"].as_u64().unwrap_or_else(|| panic!("no leader in {shown}")) as usize
}

/// A broker, and one Java process for all programs. See `Programs.java`.
struct Programs {
    java: Running,
    broker: Broker,
    home: TempDir,
    started: Cell<usize>,
}

/// A program in that process.
struct Program<'a> {
    java: &'a Running,
    name: String,
}

impl Program<'_> {
    fn field<'v>(&self, events: &'v [Value], field: &str) -> Vec<&'v Value> {
        events.iter().filter(|event| event["program"] == self.name).filter_map(|event| event.get(field)).collect()
    }

    /// The lines that begin with this, without it, and with single spaces.
    fn lines_in(&self, events: &[Value], prefix: &str) -> Vec<String> {
        let lines = self.field(events, "line").into_iter().filter_map(|line| line.as_str()?.strip_prefix(prefix));
        lines.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
    }

    fn lines(&self, prefix: &str) -> Vec<String> {
        self.java.read_events(|events| self.lines_in(events, prefix))
    }

    fn wait_for(&self, prefix: &str, is_so: impl Fn(&[String]) -> bool) {
        let what = format!("lines of {} that begin with {prefix:?}", self.name);
        self.java.wait_for(&what, |events| is_so(&self.lines_in(events, prefix)).then_some(()));
    }

    /// Waits until the main method (0) or the shutdown hook (1) has returned.
    fn status(&self, call: usize) -> i64 {
        self.java
            .wait_for(&format!("the end of {}", self.name), |events| self.field(events, "status").get(call)?.as_i64())
    }

    fn output(&self) -> String {
        let (status, output) = (self.status(0), self.lines("").join("\n"));
        assert_eq!(status, 0, "{}: {output}", self.name);
        output
    }

    fn stop(&self) {
        self.output();
        self.java.send(&json!([self.name]).to_string());
        assert_eq!(self.status(1), 0, "{}", self.name);
    }
}

impl Programs {
    fn new() -> Self {
        let words = client::java("chronik.e2e.Programs");
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        let more = [
            "groups.streams.initial_rebalance_delay_ms=0",
            // A static member must be back in this time, also on a slow machine.
            "groups.streams.max_session_timeout_ms=600000",
            "groups.streams.session_timeout_ms=600000",
            "groups.offsets_partitions=1",
        ];
        Self {
            java: Running::start("Kafka's programs".into(), command, |event| event),
            broker: Broker::with(&[&SHORT_TIMES[..], &more].concat()),
            home: tempfile::Builder::new().prefix("chronik-e2e-").tempdir().expect("a temporary directory"),
            started: Cell::new(0),
        }
    }

    fn start(&self, class: &str, arguments: &[&str]) -> Program<'_> {
        let name =
            format!("{} {}", class.rsplit('.').next().unwrap_or(class), self.started.replace(self.started.get() + 1));
        self.java.send(&json!([&[name.as_str(), class], arguments].concat()).to_string());
        Program { java: &self.java, name }
    }

    /// Starts a program of Kafka's system tests. Those with the same `state` have the same process id.
    fn application(&self, class: &str, state: &str, settings: &[&str], more: &[&str]) -> Program<'_> {
        let state = self.home.path().join(state).display().to_string();
        let (file, bootstrap) = (format!("{state}.properties"), self.broker.bootstrap());
        let common = format!("bootstrap.servers={bootstrap}\nstate.dir={state}\ngroup.protocol=streams\n");
        std::fs::write(&file, common + &settings.join("\n")).expect("room for a file");
        self.start(&format!("org.apache.kafka.streams.tests.{class}"), &[&[file.as_str()], more].concat())
    }

    /// Starts `kafka-streams-groups.sh`.
    fn tool(&self, words: &str) -> Program<'_> {
        let words = format!("--bootstrap-server {} {words}", self.broker.bootstrap());
        self.start("org.apache.kafka.tools.streams.StreamsGroupCommand", &words.split(' ').collect::<Vec<_>>())
    }

    /// Runs the tool until its output has all of these texts.
    fn tool_shows(&self, words: &str, wanted: &[&str]) -> String {
        eventually(|| {
            let output = self.tool(words).output();
            if wanted.iter().all(|one| output.contains(one)) {
                Ok(output)
            } else {
                Err(format!("{wanted:?}\n{output}"))
            }
        })
    }

    fn chronik(&self, words: &str, input: &str) -> String {
        client::chronik(&self.broker.bootstrap(), &words.split(' ').collect::<Vec<_>>(), input)
    }

    /// Writes the record `n:n` for each of these numbers.
    fn feed(&self, topic: &str, numbers: std::ops::Range<usize>) {
        let lines: Vec<String> = numbers.map(|number| format!("{number}:{number}\n")).collect();
        self.chronik(&format!("produce {topic} --key-separator :"), &lines.concat());
    }

    /// Waits until a topic has this many records, and returns them as `key=value`.
    fn read(&self, topic: &str, count: usize) -> Vec<String> {
        let words = format!("consume {topic} --from-beginning --max-messages {count} --format %k=%v;");
        self.chronik(&words, "").split_terminator(';').map(String::from).collect()
    }
}

fn eventually<T>(attempt: impl FnMut() -> Result<T, String>) -> T {
    Wait::at_most(TIMEOUT).pause_ms(100).until("success", attempt)
}

#[test]
#[ignore = "run by tests/run"]
fn the_programs_and_the_tool_of_kafka_work() {
    if is_missing("java") {
        return;
    }
    let programs = Programs::new();
    standby_tasks_take_over(&programs);
    a_static_member_returns_to_its_task(&programs);
    an_application_keeps_its_named_topics_when_it_is_changed(&programs);
    the_tool_resets_and_deletes(&programs);
    kafka_decodes_the_records(&programs);
}

fn standby_tasks_take_over(programs: &Programs) {
    for topic in ["source", "sink-1", "sink-2"] {
        programs.chronik(&format!("topic create {topic} --partitions 4"), "");
    }
    let configs = "sourceTopic=source,sinkTopic1=sink-1,sinkTopic2=sink-2,consumer.max.poll.interval.ms=60000,\
                   producer.retries=100,producer.request.timeout.ms=30000,producer.max.block.ms=60000";
    let start = |state: &str, port: u16| {
        // No program listens there. The group only passes the address on.
        let settings = ["application.id=standby", &format!("application.server=127.0.0.1:{port}")];
        programs.application("StreamsStandByReplicaTest", state, &settings, &[configs])
    };
    let has_tasks = |program: &Program<'_>, tasks: &str| {
        program.wait_for("ACTIVE_TASKS:", |lines| lines.last().is_some_and(|last| last == tasks));
    };
    let counts_reach = |highest: usize| {
        programs.feed("source", 0..20);
        let wanted: BTreeSet<_> = (0..20).flat_map(|key| (1..=highest).map(move |n| format!("{key}={n}"))).collect();
        for sink in ["sink-1", "sink-2"] {
            assert_eq!(BTreeSet::from_iter(programs.read(sink, wanted.len())), wanted, "{sink}");
        }
    };
    let first = start("first", 1);
    has_tasks(&first, "4 STANDBY_TASKS:0");
    counts_reach(1);
    let second = start("second", 2);
    has_tasks(&first, "2 STANDBY_TASKS:2");
    has_tasks(&second, "2 STANDBY_TASKS:2");
    counts_reach(2);
    programs.tool_shows("--list --state", &["standby Stable"]);
    let describe = |what, wanted| programs.tool_shows(&format!("--describe --group standby --{what}"), wanted);
    describe("state", &["(1) sticky Stable 2"]);
    describe("members", &["ACTIVE: 0:[0,1]; STANDBY: 0:[2,3];", "ACTIVE: 0:[2,3]; STANDBY: 0:[0,1];"]);
    // The 40 records are in these partitions, and no partition has a lag.
    describe(
        "offsets --verbose",
        &["source 0 10 0 10 0", "source 1 4 0 4 0", "source 2 10 0 10 0", "source 3 16 0 16 0"],
    );
    first.stop();
    has_tasks(&second, "4 STANDBY_TASKS:0");
    counts_reach(3);
    second.stop();
}

fn a_static_member_returns_to_its_task(programs: &Programs) {
    programs.chronik("topic create static --partitions 2", "");
    let start = |instance: &str| {
        let settings = ["application.id=static", "input.topic=static", &format!("group.instance.id={instance}")];
        let program = programs.application("StaticMemberTestClient", instance, &settings, &[]);
        program.wait_for("REBALANCING -> RUNNING", |lines| !lines.is_empty());
        program
    };
    let (one, other) = (start("one"), start("other"));
    let state = "--describe --group static --state --verbose";
    let before = programs.tool_shows(state, &["Stable"]);
    programs.tool_shows("--delete --group static", &["GroupNotEmptyException"]);
    one.stop();
    programs.feed("static", 0..20);
    other.wait_for("PROCESSED ", |lines| !lines.is_empty());
    let absent = programs.tool(state).output();
    assert_eq!(absent, before.replace("Stable", "Reconciling"), "the member and the epochs stay");
    let successor = start("one");
    let processed = eventually(|| {
        let processed = [&successor, &other].map(|program| program.lines("PROCESSED "));
        if processed.concat().len() < 20 { Err(format!("{processed:?}")) } else { Ok(processed) }
    });
    assert!(processed.iter().all(|own| !own.is_empty()), "each has kept its task: {processed:?}");
    let wanted: BTreeSet<_> = (0..20).map(|n| format!("key={n} value={n}")).collect();
    assert_eq!(BTreeSet::from_iter(processed.concat()), wanted);
    successor.stop();
    other.stop();
}

fn an_application_keeps_its_named_topics_when_it_is_changed(programs: &Programs) {
    for topic in ["numbers", "sums"] {
        programs.chronik(&format!("topic create {topic} --partitions 2"), "");
    }
    // The program adds each value to the sum of its remainder modulo 9. Its second version adds 1 more each time.
    let mut sums = [0; 9];
    let mut written = BTreeSet::new();
    for (round, message) in ["REBALANCING -> RUNNING", "UPDATED Topology"].into_iter().enumerate() {
        let version = format!("add.operations={}", round == 1);
        let settings = ["application.id=named", "input.topic=numbers", "aggregation.topic=sums", &version];
        // The second version has no local state, so it reads the changelog.
        let program = programs.application("StreamsNamedRepartitionTest", &format!("named-{round}"), &settings, &[]);
        program.wait_for(message, |lines| !lines.is_empty());
        programs.feed("numbers", 0..9);
        sums.iter_mut().enumerate().for_each(|(key, sum)| *sum += key + round);
        program.wait_for("AGGREGATED ", |lines| lines.len() >= sums.len());
        let wanted: BTreeSet<_> = sums.iter().enumerate().map(|(key, sum)| format!("key={key} value={sum}")).collect();
        assert_eq!(BTreeSet::from_iter(program.lines("AGGREGATED ")), wanted);
        // The values are integers of four bytes.
        written.extend(sums.iter().enumerate().map(|(key, sum)| format!("{key}=\0\0\0{}", char::from(*sum as u8))));
        assert_eq!(BTreeSet::from_iter(programs.read("sums", written.len())), written);
        program.stop();
    }
}

fn the_tool_resets_and_deletes(programs: &Programs) {
    programs.tool_shows("--list --state", &["named Empty", "standby Empty"]);
    programs.tool_shows("--reset-offsets --group named --all-input-topics --to-offset 1 --execute", &["numbers 0 1"]);
    let shift = "--reset-offsets --group named --input-topic numbers --shift-by 1 --dry-run";
    programs.tool_shows(shift, &["named numbers 0 2", "named numbers 1 2"]);
    programs.tool_shows("--delete-offsets --group named --input-topic numbers", &["0 Successful", "1 Successful"]);
    let internal = ["named-count-store-changelog", "named-grouped-stream-repartition"];
    let topics = programs.chronik("topic list", "");
    assert!(internal.iter().all(|topic| topics.contains(topic)), "{topics}");
    programs.tool_shows("--delete --group named --delete-all-internal-topics", &["('named') was successful"]);
    let topics = programs.chronik("topic list", "");
    assert!(topics.contains("sums") && !topics.contains("named-"), "{topics}");
    assert_eq!(BTreeSet::from_iter(programs.tool("--list").output().lines()), ["standby", "static"].into());
}

fn kafka_decodes_the_records(programs: &Programs) {
    let records = programs.start("chronik.e2e.GroupRecords", &[&programs.broker.bootstrap()]).output();
    for wanted in [
        "StreamsGroupMetadataValue(epoch=3,",
        "StreamsGroupMemberMetadataValue(instanceId='one-1',",
        "userEndpoint=Endpoint(host='127.0.0.1', port=2)",
        "StreamsGroupTargetAssignmentMetadataValue(assignmentEpoch=3,",
        "MemberValue(activeTasks=[TaskIds(subtopologyId='0', partitions=[2, 3])], standbyTasks=[TaskIds(",
        "activeTasksPendingRevocation=[TaskIds(subtopologyId='0', partitions=[2, 3],",
        "sourceTopics=[numbers], sourceTopicRegex=[], stateChangelogTopics=[], repartitionSinkTopics=[named-grouped-",
        "TopicConfig(key='cleanup.policy', value='compact')",
        "OffsetCommitKey(group='named', topic='numbers', partition=1) null",
        "StreamsGroupTopologyKey(groupId='named') null",
    ] {
        assert!(records.contains(wanted), "{wanted:?} is not in:\n{records}");
    }
}
