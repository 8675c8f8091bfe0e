//! `chronik produce` in pipes that stay open, and with its options for keys, headers, times and JSON.

use crate::any_broker;
use crate::broker::*;
use crate::executable::{PROGRAM, Ran, Run, program};
use crate::group_test::at_once;
use crate::records_by_command::chronik;
use chronik_client::partitioner::partition_of_key;
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::time::Timestamp;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Longer than the producer keeps what it knows of its topic.
const TOPIC_AGE: Duration = Duration::from_millis(2_100);

/// The output of a command that succeeds.
fn run(broker: &Running, line: &str, input: &str) -> String {
    chronik(broker, &line.split(' ').collect::<Vec<_>>(), input.as_bytes()).ok().out
}

fn read(broker: &Running, topic: &str, format: &str) -> String {
    run(broker, &format!(r"consume {topic} --from-beginning --exit-at-end --format {format}\n"), "")
}

/// Waits until the topic has this many records, and returns them.
async fn awaited(broker: &Running, topic: &str, format: &str, count: usize) -> String {
    let is_complete = async || {
        let printed = chronik(broker, &["consume", topic, "--from-beginning", "--exit-at-end"], b"").out;
        printed.lines().count() >= count
    };
    until("the records are written", is_complete).await;
    read(broker, topic, format)
}

/// `chronik produce` with an open standard input.
struct Pipe(Child);

impl Pipe {
    fn open(broker: &Running, words: &str) -> Self {
        let mut command = program();
        command.arg("produce").args(words.split(' ')).args(["--bootstrap", &broker.address.to_string()]);
        Self(command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it starts"))
    }

    fn write(&mut self, lines: &str) {
        // The command may have ended.
        let _ = self.0.stdin.as_mut().expect("piped").write_all(lines.as_bytes());
    }

    /// Ends the input, checks the exit code, and returns standard error.
    fn end(self, code: i32) -> String {
        let output = self.0.wait_with_output().expect("it ends");
        let said = String::from_utf8(output.stderr).expect("text");
        assert_eq!(output.status.code(), Some(code), "{said}");
        said
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_line_is_lost_after_the_broker_has_closed_an_idle_connection() {
    let broker = start(|config| config.limits.connection_idle_ms.0 = 1_000).await;
    let mut pipes = ["0", "1", "all"].map(|acks| (acks, Pipe::open(&broker, &format!("{acks} --acks {acks}"))));
    for (topic, pipe) in &mut pipes {
        pipe.write("one\n");
        awaited(&broker, topic, "%v", 1).await;
    }
    // This connection is younger than those of the commands.
    assert!(Client::to(&broker).await.is_closed().await);
    for (topic, mut pipe) in pipes {
        pipe.write("two\n");
        pipe.end(0);
        assert_eq!(awaited(&broker, topic, "%v", 2).await, "one\ntwo\n");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_acks_0_the_command_does_not_go_on_while_all_lines_are_refused() {
    let broker = any_broker::start().await;
    run(&broker, "topic create table --config cleanup.policy=compact", "");
    let mut pipe = Pipe::open(&broker, "table --acks 0");
    let has_ended = async || {
        pipe.write("no key\n");
        pipe.0.try_wait().expect("it is known").is_some()
    };
    until("the command ends", has_ended).await;
    let said = pipe.end(1);
    assert!(said.contains("INVALID_RECORD") && said.contains("some of them may be lost"), "{said}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_follow_added_partitions_and_a_topic_that_was_created_again() {
    let broker = any_broker::start().await;
    let lines = |value: &str| (0..20).map(|key| format!("{key}:{value}\n")).collect::<String>();
    let assert_placed = |records: String, value: &str, partitions| {
        let found: BTreeSet<_> = records.lines().filter(|line| line.ends_with(value)).map(str::to_owned).collect();
        let line_of = |key: i32| format!("{},{key},{value}", partition_of_key(key.to_string().as_bytes(), partitions));
        assert_eq!(found, (0..20).map(line_of).collect());
    };
    run(&broker, "topic create t --partitions 1", "");
    let mut pipe = Pipe::open(&broker, "t -k :");
    pipe.write(&lines("first"));
    awaited(&broker, "t", "%v", 20).await;
    run(&broker, "topic add-partitions t --total 5", "");
    tokio::time::sleep(TOPIC_AGE).await;
    pipe.write(&lines("grown"));
    assert_placed(awaited(&broker, "t", "%p,%k,%v", 40).await, "grown", 5);

    run(&broker, "topic delete t", "");
    run(&broker, "topic create t --partitions 2", "");
    pipe.write(&lines("again"));
    let said = pipe.end(0);
    assert!(said.contains("deleted and created again") && said.contains("records 60"), "{said}");
    assert_placed(read(&broker, "t", "%p,%k,%v"), "again", 2);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_fails_after_its_topic_was_deleted() {
    let broker = any_broker::start().await;
    run(&broker, "topic create t", "");
    let mut pipe = Pipe::open(&broker, "t --acks 0 --timeout 5");
    pipe.write("one\n");
    awaited(&broker, "t", "%v", 1).await;
    run(&broker, "topic delete t", "");
    tokio::time::sleep(TOPIC_AGE).await;
    pipe.write("two\n");
    let said = pipe.end(1);
    assert!(said.contains("line 2 of standard input was not written") && said.contains("was deleted"), "{said}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_follow_a_changed_limit() {
    let broker = any_broker::start().await;
    // Less than a pipe passes in one piece.
    let lines = format!("{}\n", "x".repeat(99)).repeat(5);
    for (topic, acks, before, after, batches) in [("lowered", 0, 100_000, 250, 6), ("raised", 1, 250, 100_000, 2)] {
        run(&broker, &format!("topic create {topic} --config max.message.bytes={before}"), "");
        let mut pipe = Pipe::open(&broker, &format!("{topic} --acks {acks}"));
        pipe.write("first\n");
        awaited(&broker, topic, "%v", 1).await;
        run(&broker, &format!("topic configure {topic} max.message.bytes={after}"), "");
        tokio::time::sleep(TOPIC_AGE).await;
        pipe.write(&lines);
        let said = pipe.end(0);
        assert!(said.contains(&format!("records 6, batches {batches}")), "{said}");
        assert_eq!(awaited(&broker, topic, "%v", 6).await, format!("first\n{lines}"));
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn short_runs_without_keys_use_several_partitions() {
    let broker = any_broker::start().await;
    run(&broker, "topic create t --partitions 8", "");
    // They all choose the same one with a probability of 2^-33.
    (0..12).for_each(|_| drop(run(&broker, "produce t", "line\n")));
    assert!(read(&broker, "t", "%p").lines().collect::<BTreeSet<_>>().len() > 1);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_line_without_the_separator_is_reported() {
    let broker = any_broker::start().await;
    let Ran { code, err: said, .. } = chronik(&broker, &["produce", "t", "-k", ":"], b"a:1\nb\nc\n");
    assert!(code == Some(0) && said.contains(r#"line 2 of standard input lacks the separator ":""#), "{said}");
    assert_eq!((said.matches("warning").count(), read(&broker, "t", "%k=%v")), (1, "a=1\n=b\n=c\n".into()));
    assert!(!chronik(&broker, &["produce", "t", "-k", ":"], b"a:1\n\n").err.contains("warning"));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_arguments_create_no_topic() {
    let broker = any_broker::start().await;
    for (words, code, reason) in [
        ("--file missing", 1, "cannot read missing"),
        ("--file .", 1, "is a directory"),
        ("--partition=-1", 2, "--partition"),
        ("--timestamp soon", 2, "--timestamp: soon"),
        ("--record-key a -k :", 2, "cannot be used with"),
        ("--input json -k :", 2, "--key-separator is for text"),
        ("--input json --null-marker N", 2, "--null-marker is for text"),
        ("--input whole -k :", 2, "--key-separator is for lines"),
        ("--input whole --null-marker N", 2, "--null-marker is for lines"),
        ("--input whole --file /dev/zero", 1, "larger than 64 MiB"),
        ("--keep-partitions", 2, "needs --input json"),
    ] {
        let said = Pipe::open(&broker, &format!("typo {words}")).end(code);
        assert!(said.contains(reason), "{words}: {said}");
    }
    assert!(!run(&broker, "topic list", "").contains("typo"));
    broker.stop().await;
}

/// The records of a topic as JSON Lines.
fn dump(broker: &Running, topic: &str) -> String {
    run(broker, &format!("consume {topic} --from-beginning --exit-at-end --json"), "")
}

/// Some fields of each record of a topic.
fn fields(broker: &Running, topic: &str, names: &[&str]) -> Vec<Value> {
    let parse = |line| serde_json::from_str::<Value>(line).expect("JSON");
    dump(broker, topic).lines().map(parse).map(|one| names.iter().map(|name| one[name].clone()).collect()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn options_give_every_record_a_key_headers_and_a_time() {
    let broker = any_broker::start().await;
    run(&broker, "topic create t --config retention.ms=-1", "");
    let options = "--record-key user1 -H a=b=c --header empty= -H null --timestamp 2020-01-02T03:04:05Z";
    run(&broker, &format!("produce t {options}"), "k:text\n");
    let line = r#"{"key":"own","value":"json","timestamp_ms":5,"headers":[{"key":"own","value":"x"}]}"#;
    run(&broker, &format!("produce t --input json {options}"), line);
    let header = |key: &str, value: Option<&str>| json!({ "key": key, "value": value });
    let headers = [header("own", Some("x")), header("a", Some("b=c")), header("empty", Some("")), header("null", None)];
    let time = 1_577_934_245_000_i64;
    let expected = [json!(["user1", "k:text", time, headers[1..]]), json!(["user1", "json", time, headers])];
    assert_eq!(fields(&broker, "t", &["key", "value", "timestamp_ms", "headers"]), expected);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipe_of_json_copies_records_exactly() {
    let broker = any_broker::start().await;
    ["from", "to"].map(|topic| run(&broker, &format!("topic create {topic} --config retention.ms=-1"), "")).concat();
    let all: [Option<&[u8]>; 5] = [None, Some(b""), Some(b"null"), Some(b"\xff\0\n"), Some("ä\"\\\r\n\0".as_bytes())];
    let mut builder = Builder::new(Timestamp(9));
    for (index, (key, value)) in all.iter().flat_map(|key| all.map(|value| (*key, value))).enumerate() {
        let timestamp = Some(Timestamp([9, -1, 0, 1_500_000_000_000][index % 4]));
        // Kafka refuses names of headers that are not UTF-8.
        let name = key.filter(|key| !any_broker::is_kafka() || str::from_utf8(key).is_ok()).unwrap_or(b"twice");
        builder.push(&RecordOut { timestamp, key, value, headers: &[(name, value), (b"twice", key)][..index % 3] });
    }
    let (original, mut client) = (builder.build(), Client::to(&broker).await);
    assert_eq!(client.produce("from", -1, sealed(original.clone())).await.error_code, 0);
    let scratch = tempfile::tempdir().expect("a directory");
    let file = scratch.path().join("records");
    std::fs::write(&file, dump(&broker, "from")).expect("written");
    run(&broker, &format!("produce to --input json --file {}", file.display()), "");
    let mut copy = client.fetch("to", 0, 0).await.records.expect("there are records").to_bytes();
    let copy = chronik_core::batch::Batch::split_from(&mut copy).expect("a batch");
    assert_eq!((copy.header.base_timestamp, copy.records), (original.header.base_timestamp, original.records));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn json_keeps_partitions_on_request_and_ends_at_a_wrong_line() {
    let broker = any_broker::start().await;
    run(&broker, "topic create t --partitions 3", "");
    let other = (partition_of_key(b"k", 3) + 1) % 3;
    let line = |value: &str, partition| format!("{}\n", json!({ "key": "k", "value": value, "partition": partition }));
    run(&broker, "produce t --input json", &line("by-key", other));
    for (wrong, reason) in [(line("lost", 3), "only the partitions 0 to 2"), ("{\"id\":1}\n".into(), "unknown field")] {
        let input = format!("{}\n{wrong}", line("kept", other));
        let Ran { code, err: said, .. } =
            chronik(&broker, &["produce", "t", "--input", "json", "--keep-partitions"], input.as_bytes());
        assert!(
            code == Some(1) && said.contains("line 3 of standard input was not") && said.contains(reason),
            "{said}"
        );
    }
    let mut records: Vec<_> = read(&broker, "t", "%v,%p").lines().map(str::to_owned).collect();
    records.sort();
    assert_eq!(
        records,
        [format!("by-key,{}", partition_of_key(b"k", 3)), format!("kept,{other}"), format!("kept,{other}")]
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_split_batch_keeps_its_headers_and_times() {
    let broker = any_broker::start().await;
    run(&broker, "topic create t --config cleanup.policy=compact", "");
    let headers = json!([{ "key": "h", "value": "1" }]);
    let line = |key: Option<&str>, time| {
        format!("{}\n", json!({ "key": key, "value": "v", "timestamp_ms": time, "headers": headers }))
    };
    let input = [line(Some("a"), 7), line(Some("b"), 5), line(None, 9)].concat();
    let Ran { code, err: said, .. } = chronik(&broker, &["produce", "t", "--input", "json"], input.as_bytes());
    assert!(code == Some(1) && said.contains("line 3 of standard input was not written"), "{said}");
    assert_eq!(fields(&broker, "t", &["timestamp_ms", "headers"]), [json!([7, headers]), json!([5, headers])]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_manual_replay_each_dead_letter_once() {
    const REJECT: i8 = 3;
    let broker = start(at_once).await;
    let mut client = Client::to(&broker).await;
    let jobs = client.create_topic("jobs", 1, &[]).await;
    client.create_topic("dlq.jobs", 1, &[("errors.deadletterqueue.group.enable", "true")]).await;
    let letters = "errors.deadletterqueue.topic.name=dlq.jobs errors.deadletterqueue.copy.record.enable=true";
    run(&broker, &format!("group configure workers {letters}"), "");
    run(&broker, "produce jobs -k :", "a:fine\nb:fails\n");
    run(&broker, "group reset-offsets workers --share --topic jobs --to-start", "");
    client.work_on("workers", jobs, 0, &[1, REJECT]).await;
    awaited(&broker, "dlq.jobs", "%v", 1).await;

    let section = include_str!("../../docs/produce.md").split_once("## Replay dead letters").expect("a section").1;
    let script = section.split("```").nth(1).and_then(|block| block.strip_prefix("sh")).expect("a script");
    let script = format!("set -e; chronik() {{ \"$BINARY\" \"$@\" --bootstrap {}; }}{script}", broker.address);
    let scratch = tempfile::tempdir().expect("a directory");
    for _ in 0..2 {
        let mut shell = Command::new("sh");
        shell.args(["-c", &script]).env("BINARY", PROGRAM).current_dir(scratch.path());
        shell.run().ok();
    }
    assert_eq!(read(&broker, "jobs", "%k=%v"), "a=fine\nb=fails\nb=fails\n");
    assert_eq!(read(&broker, "jobs", "%h"), "\n\n\n", "the record lacks the letter's headers");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_letter_without_a_copy_is_not_replayed_but_can_be_copied() {
    const REJECT: i8 = 3;
    let broker = start(at_once).await;
    let mut client = Client::to(&broker).await;
    let jobs = client.create_topic("jobs", 1, &[]).await;
    client.create_topic("dlq.jobs", 1, &[("errors.deadletterqueue.group.enable", "true")]).await;
    run(&broker, "group configure workers errors.deadletterqueue.topic.name=dlq.jobs", "");
    run(&broker, "produce jobs -k : -H trace=1", "a:fails\n");
    run(&broker, "group reset-offsets workers --share --topic jobs --to-start", "");
    client.work_on("workers", jobs, 0, &[REJECT]).await;
    let headers = awaited(&broker, "dlq.jobs", "%h", 1).await;
    let letter = run(&broker, "consume dlq.jobs -o 0 -e --json", "");
    let refusal = |topic| chronik(&broker, &["produce", topic, "--input", "json"], letter.as_bytes()).exits(1).err;
    let said = refusal("jobs");
    let remedy = said.lines().find_map(|line| line.split_once("instead: chronik ")).expect(&said).1;
    run(&broker, "produce jobs --input json --timestamp now", &run(&broker, remedy, ""));
    assert_eq!(read(&broker, "jobs", "%k=%v,%h"), "a=fails,trace=1\n".repeat(2));

    assert!(refusal("saved").contains("--keep-dead-letters"));
    run(&broker, "produce saved --input json --keep-dead-letters", &letter);
    assert_eq!(read(&broker, "saved", "%h"), headers);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_keeps_the_headers_that_name_the_schemas_of_its_key_and_value() {
    const REJECT: i8 = 3;
    let broker = start(at_once).await;
    let mut client = Client::to(&broker).await;
    let jobs = client.create_topic("jobs", 1, &[]).await;
    client.create_topic("dlq.jobs", 1, &[("errors.deadletterqueue.group.enable", "true")]).await;
    let letters = "errors.deadletterqueue.topic.name=dlq.jobs errors.deadletterqueue.copy.record.enable=true";
    run(&broker, &format!("group configure workers {letters}"), "");
    let headers = "-H __value_schema_id=u -H __value_schema_id=v -H __key_schema_id=k -H __dlq.errors.group=dropped";
    run(&broker, &format!("produce jobs -k : {headers}"), "a:fails\n");
    run(&broker, "group reset-offsets workers --share --topic jobs --to-start", "");
    client.work_on("workers", jobs, 0, &[REJECT]).await;
    let kept = awaited(&broker, "dlq.jobs", "%h", 1).await;
    let has = ["__value_schema_id=u,__value_schema_id=v,__key_schema_id=k", "dropped"].map(|part| kept.contains(part));
    assert_eq!(has, [true, false], "{kept}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn complete_lines_do_not_wait_for_a_partial_one_and_survive_a_signal() {
    let broker = any_broker::start().await;
    for topic in ["open", "closed"] {
        let mut pipe = Pipe::open(&broker, topic);
        pipe.write("one\ntw");
        assert_eq!(awaited(&broker, topic, "%v", 1).await, "one\n");
        pipe.write("o\nthree\nfo");
        kill_process(Pid::from_child(&pipe.0), Signal::TERM).expect("it runs");
        // Ctrl-C also ends the program that writes.
        let _input = pipe.0.stdin.take().filter(|_| topic == "open");
        let output = pipe.0.wait_with_output().expect("it ends");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.signal(), Some(libc::SIGTERM), "{said}");
        assert!(said.contains("line 4 of standard input was read only in part"), "{said}");
        assert_eq!(read(&broker, topic, "%v"), "one\ntwo\nthree\n");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ignored_signal_does_not_end_the_input() {
    let broker = any_broker::start().await;
    let mut command = Command::new("nohup");
    command.args([PROGRAM, "produce", "t", "--bootstrap", &broker.address.to_string()]);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut pipe = Pipe(command.spawn().expect("it starts"));
    pipe.write("one\ntwo");
    awaited(&broker, "t", "%v", 1).await;
    kill_process(Pid::from_child(&pipe.0), Signal::HUP).expect("it runs");
    pipe.end(0);
    assert_eq!(read(&broker, "t", "%v"), "one\ntwo\n");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_input_is_one_record() {
    let broker = any_broker::start().await;
    let values = ["\u{feff}a\r\n\0\n\n", ""];
    for value in values {
        run(&broker, "produce t --input whole --record-key k", value);
    }
    assert_eq!(fields(&broker, "t", &["key", "value"]), values.map(|value| json!(["k", value])));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unlikely_time_in_json_is_kept_with_one_warning() {
    let broker = any_broker::start().await;
    run(&broker, "topic create t --config retention.ms=-1", "");
    let mut pipe = Pipe::open(&broker, "t --input json");
    pipe.write(&"{\"value\":\"v\",\"timestamp_ms\":1577934245}\n".repeat(2));
    let said = pipe.end(0);
    assert!(said.contains("line 1 of standard input") && said.contains("may be in seconds"), "{said}");
    assert_eq!(said.matches("warning").count(), 1, "{said}");
    let mut pipe = Pipe::open(&broker, "t --input json --keep-partitions");
    pipe.write("{\"value\":\"v\",\"partition\":-1}\n");
    assert!(pipe.end(1).contains("was not written"));
    assert_eq!(fields(&broker, "t", &["timestamp_ms"]), [json!([1_577_934_245]), json!([1_577_934_245])]);
    broker.stop().await;
}
