//! Tests of `chronik consume`: where it begins and ends, its groups, and changes while it runs.

use crate::any_broker;
use crate::broker::*;
use crate::executable::{Ran, Run, program};
use crate::group_test::{at_once, on_disk};
use crate::producer::{Producer, Protocol, all_ended};
use crate::records_by_command::chronik;
use chronik_kit::broker::Process;
use chronik_proto_kafka::api::fetch::{FetchRequest, PartitionData};
use chronik_proto_kafka::{ErrorCode, Request, decode_response, encode_response, in_memory};
use serde_json::json;
use std::fs::File;
use std::io::{self, BufRead, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::FromRawFd;
use std::process::Command;
use std::ptr::null_mut;

/// Runs a command that must succeed, and returns its output.
fn ok(broker: &Running, line: &str, input: &str) -> String {
    let words: Vec<&str> = line.split(' ').chain(["--timeout", "60"]).collect();
    chronik(broker, &words, input.as_bytes()).ok().out
}

/// A `chronik consume` that runs in the background.
struct Consumer {
    process: Process,
    /// It gets both standard output and standard error.
    log: tempfile::NamedTempFile,
}

impl Consumer {
    fn command(broker: &Running, line: &str) -> Command {
        let mut command = program();
        command.arg("consume").args(line.split(' ')).args(["--timeout", "60", "-b", &broker.address.to_string()]);
        command
    }

    fn start(broker: &Running, line: &str) -> Self {
        let log = tempfile::NamedTempFile::new().expect("a file");
        Self { process: Process::spawn_with_log(&mut Self::command(broker, line), log.path()).expect("it starts"), log }
    }

    fn text(&self) -> String {
        std::fs::read_to_string(self.log.path()).expect("text")
    }

    async fn prints(&self, line: &str) {
        let has_line = || self.text().lines().any(|printed| printed == line);
        until(&format!("it prints {line}"), async || has_line() || self.process.has_ended()).await;
        assert!(has_line(), "{}", self.text());
    }

    async fn fails_with(&self, why: &str) {
        until("it ends", async || self.process.has_ended()).await;
        let code = self.process.status().and_then(|status| status.code());
        assert!(code == Some(1) && self.text().contains(why), "{code:?}: {}", self.text());
    }

    fn stop(self) -> String {
        let status = self.process.terminate(crate::executable::TIMEOUT);
        assert_eq!(status.and_then(|status| status.code()), Some(0), "{}", self.text());
        self.text()
    }
}

/// Passes the requests of a connection to the broker, and changes the partitions in its responses to fetches.
fn relay(mut client: TcpStream, broker: SocketAddr, change: fn(&mut PartitionData)) -> io::Result<()> {
    let frame = |from: &mut TcpStream| {
        let mut frame = vec![0; 4];
        from.read_exact(&mut frame)?;
        frame.resize(4 + u32::from_be_bytes([frame[0], frame[1], frame[2], frame[3]]) as usize, 0);
        from.read_exact(&mut frame[4..]).map(|()| frame)
    };
    let mut broker = TcpStream::connect(broker)?;
    loop {
        let request = frame(&mut client)?;
        broker.write_all(&request)?;
        let mut answer = frame(&mut broker)?;
        let [key, version] = [4, 6].map(|at| i16::from_be_bytes([request[at], request[at + 1]]));
        if key == FetchRequest::KEY {
            let (id, mut fetched) =
                decode_response::<FetchRequest>(answer.split_off(4).into(), version).expect("valid");
            fetched.responses.iter_mut().flat_map(|topic| &mut topic.partitions).for_each(change);
            answer = in_memory(encode_response::<FetchRequest>(id, version, &fetched)).expect("no files").concat();
        }
        client.write_all(&answer)?;
    }
}

/// A broker whose fetches end inside a batch, and have no offsets if they fail, as those of Kafka.
async fn with_fetches_of_kafka() -> Running {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let advertised = listener.local_addr().expect("an address").to_string();
    let broker = start(|config| {
        at_once(config);
        config.kafka.advertise = Some(advertised.parse().expect("an address"));
    })
    .await;
    let change = |data: &mut PartitionData| {
        if data.error_code != 0 {
            (data.high_watermark, data.last_stable_offset, data.log_start_offset) = (-1, -1, -1);
        }
        let bytes = data.records.take().unwrap_or_default().to_bytes();
        let first = chronik_core::batch::Header::parse(&bytes).map_or(0, |header| header.size_bytes());
        data.records = Some(bytes.slice(..bytes.len().min(first + 65)).into());
    };
    let address = broker.address;
    std::thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            std::thread::spawn(move || relay(client, address, change));
        }
    });
    broker
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_outside_a_partition_are_reported() {
    let broker = if any_broker::is_kafka() { any_broker::start().await } else { with_fetches_of_kafka().await };
    ok(&broker, "topic create t", "");
    ok(&broker, "produce t", "a\nb\nc\n");
    let beyond = Consumer::start(&broker, "t --offset 100");
    beyond.fails_with("does not exist").await;
    assert_eq!(beyond.text(), "chronik: offset 100 of t partition 0 does not exist yet: it ends at 3\n");
    ok(&broker, "topic delete-records t --before-offset 2", "");
    let deleted = Consumer::start(&broker, "t --offset 0");
    deleted.prints("c").await;
    assert_eq!(deleted.stop(), "chronik: t partition 0 begins at 2 now; offset 0 is gone\nc\n");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_standard_error_does_not_end_the_reading() {
    let broker = start(at_once).await;
    ok(&broker, "produce t", "a\nb\n");
    ok(&broker, "topic delete-records t --before-offset 1", "");
    let (_, closed) = io::pipe().expect("a pipe");
    // The notice that offset 0 is gone comes before the record.
    let done = Consumer::command(&broker, "t -o 0 -e").stderr(closed).run().ok();
    assert_eq!(done.out, "b\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_last_batch_is_fetched_again() {
    let (broker, scratch) = (with_fetches_of_kafka().await, tempfile::tempdir().expect("a directory"));
    ok(&broker, "topic create t", "");
    for line in ["a\n", "b\n", "c\n"] {
        ok(&broker, "produce t", line);
    }
    assert_eq!(ok(&broker, "consume t --from-beginning -e", ""), "a\nb\nc\n");
    ok(&broker, &format!("backup create {}", scratch.path().join("backup").display()), "");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_negative_offset_counts_records_and_not_markers() {
    let broker = any_broker::start().await;
    ok(&broker, "topic create t", "");
    ok(&broker, "produce t", &"old\n".repeat(50));
    let mut producer = Producer::new(&broker, Protocol::V2).await;
    for (values, commits, end) in [(&["a", "b"][..], true, 53), (&["x"; 40], false, 94)] {
        producer.write("t", values).await;
        assert_eq!(producer.end(commits).await, ErrorCode::NONE);
        all_ended(&mut producer.client, "t", end).await;
    }
    let all = |last: i32| ok(&broker, &format!("consume t -o -{last} -e --isolation-level read_uncommitted"), "");
    assert_eq!(all(1), "x\n");
    assert_eq!(all(41), format!("b\n{}", "x\n".repeat(40)));
    assert_eq!(all(93).lines().count(), 92);
    assert_eq!(ok(&broker, "consume t -o -3 -e", ""), "old\na\nb\n");
    broker.stop().await;
}

/// Topic `t` with records of each state. The transaction at offset 6 is open.
async fn with_transactions() -> (Running, Producer) {
    let broker = any_broker::start().await;
    ok(&broker, "topic create t --partitions 2", "");
    ok(&broker, "produce t -p 0", "plain\n");
    let mut producer = Producer::new(&broker, Protocol::V2).await;
    for (values, commits, end) in [(&["aborted", "aborted too"][..], false, 4), (&["committed"], true, 6)] {
        producer.write("t", values).await;
        assert_eq!(producer.end(commits).await, ErrorCode::NONE);
        all_ended(&mut producer.client, "t", end).await;
    }
    producer.write("t", &["open"]).await;
    ok(&broker, "produce t -p 0", "behind\n");
    (broker, producer)
}

/// The value of each line of JSON, with the state of its transaction.
fn marked(lines: &str) -> String {
    let mark = |line: &str| {
        let line: serde_json::Value = serde_json::from_str(line).expect("JSON");
        let state = line.get("transaction").map(|state| format!(" ({})", state.as_str().expect("text")));
        format!("{}{}", line["value"].as_str().expect("text"), state.unwrap_or_default())
    };
    Vec::from_iter(lines.lines().map(mark)).join(", ")
}

const ALL_MARKED: &str = "plain, aborted (aborted), aborted too (aborted), committed, open (undecided), behind";

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_commits_no_record_of_an_aborted_or_open_transaction() {
    let (broker, mut producer) = with_transactions().await;
    let Ran { code, out: lines, err: said, .. } = chronik(&broker, &["consume", "t", "-o", "0", "-e", "--json"], b"");
    assert_eq!((code, &*marked(&lines)), (Some(0), "plain, committed"));
    assert!(said.contains("has ended before an open transaction at offset 6 of t partition 0. Later"), "{said}");
    let Ran { out: printed, err: said, .. } = chronik(&broker, &["consume", "t", "--until-offset", "6"], b"");
    assert_eq!((&*printed, &*said), ("plain\ncommitted\n", ""), "nothing that it asks for is missing");
    assert_eq!(ok(&broker, "consume t -o -1 -e", ""), "committed\n");

    let all =
        |from: i32| ok(&broker, &format!("consume t -p 0 -o {from} -e --json --isolation-level read_uncommitted"), "");
    assert_eq!(marked(&all(0)), ALL_MARKED);
    assert!(marked(&all(2)).starts_with("aborted too (aborted), committed"), "it begins inside a transaction");
    ok(&broker, "topic create copy", "");
    for (from, why) in
        [(0, "line 2 of standard input was not written: its transaction is aborted"), (6, "is undecided")]
    {
        chronik(&broker, &["produce", "copy", "--input", "json"], all(from).as_bytes()).exits(1).fails_with(why);
    }
    assert_eq!(ok(&broker, "consume copy -o 0 -e", ""), "plain\n");
    assert_eq!(producer.end(false).await, ErrorCode::NONE);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dead_letter_of_an_uncommitted_record_is_not_replayed() {
    let (broker, mut producer) = with_transactions().await;
    for (offset, refusal) in [(2, "is aborted"), (6, "is undecided"), (0, ""), (4, ""), (7, ""), (99, "")] {
        let origin = [("topic", "t".into()), ("partition", "0".into()), ("offset", offset.to_string())];
        let headers =
            origin.map(|(name, text): (_, String)| json!({ "key": format!("__dlq.errors.{name}"), "value": text }));
        let letter = json!({ "value": offset.to_string(), "headers": headers }).to_string();
        let Ran { code, err: said, .. } =
            chronik(&broker, &["produce", "t", "-p", "1", "--input", "json"], letter.as_bytes());
        assert!(code == Some(i32::from(!refusal.is_empty())) && said.contains(refusal), "{offset}: {said}");
    }
    assert_eq!(ok(&broker, "consume t -p 1 -o 0 -e", ""), "0\n4\n7\n99\n");
    assert_eq!(producer.end(false).await, ErrorCode::NONE);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_says_that_it_waits_behind_an_open_transaction() {
    let (broker, mut producer) = with_transactions().await;
    let follower = Consumer::start(&broker, "t");
    follower.prints("chronik: waiting behind an open transaction at offset 6 of t partition 0.").await;
    assert_eq!(producer.end(true).await, ErrorCode::NONE);
    follower.prints("behind").await;
    assert!(follower.stop().ends_with("reads past them.\nopen\nbehind\n"));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_marks_the_uncommitted_records_that_its_group_delivers() {
    let (broker, mut producer) = with_transactions().await;
    ok(&broker, "group configure workers share.auto.offset.reset=earliest", "");
    let words = ["consume", "t", "--share-group", "workers", "-n", "6", "--json", "--timeout", "60"];
    let Ran { code, out: lines, err: said, .. } = chronik(&broker, &words, b"");
    assert_eq!((code, &*marked(&lines)), (Some(0), ALL_MARKED), "{said}");
    assert_eq!(said.matches("share.isolation.level=read_committed").count(), 1, "{said}");
    assert_eq!(producer.end(false).await, ErrorCode::NONE);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_selects_records_within_the_bounds() {
    let broker = any_broker::start().await;
    ok(&broker, "topic create t", "");
    let line = |n: i32| {
        let value = json!({ "customer": { "id": n % 3 } }).to_string();
        let headers = json!([{ "key": "trace", "value": format!("t{}", n % 2) }]);
        format!("{}\n", json!({ "key": format!("order-{n}"), "value": value, "headers": headers }))
    };
    ok(&broker, "produce t --input json", &(0..12).map(line).collect::<String>());
    for (options, offsets) in [
        ("-o 0 --where key=order-1", "1,"),
        ("-o 0 --where header.trace=t1 --where value.customer.id=0", "3,9,"),
        ("-o 0 --where value.customer.id=2 -n 2", "2,5,"),
        ("-o 2 --until-offset 11 --grep ^order-1", "10,"),
        ("--where key=order-1", "1,"),
        ("-o -3 --where key=order-1", ""),
        ("--where value.customer.id>=1 --where header.trace!=t1 --where key<order-5", "2,4,10,"),
    ] {
        assert_eq!(ok(&broker, &format!("consume t -e -f %o, {options}"), ""), offsets, "{options}");
    }
    for (options, why) in [
        ("--where key=a --group g", "it would commit"),
        ("--grep a --share-group g", "it would commit"),
        ("--where id=1", "does not begin with key"),
        ("--grep (", "is not valid"),
        ("--where key=a --context x", "--decode"),
        ("--key-type long", "add %k to --format"),
        ("--value-type long --decode=values", "--decode has no effect"),
        ("( --regex", "is not valid"),
    ] {
        let words: Vec<&str> = ["consume", "t"].into_iter().chain(options.split(' ')).collect();
        chronik(&broker, &words, b"").exits(2).fails_with(why);
    }

    let follower = Consumer::start(&broker, "t -o 0 --where value=new");
    ok(&broker, "produce t", "other\nnew\n");
    follower.prints("new").await;
    assert_eq!(follower.stop(), "new\n", "only a terminal gets the progress");
    let (mut screen, mut terminal) = (0, 0);
    // SAFETY: the call writes two new descriptors, which nothing else owns.
    let (screen, terminal) = unsafe {
        assert_eq!(libc::openpty(&raw mut screen, &raw mut terminal, null_mut(), null_mut(), null_mut()), 0);
        (File::from_raw_fd(screen), File::from_raw_fd(terminal))
    };
    let mut command = Consumer::command(&broker, "t -o 0 -e --where value=new");
    assert_eq!(command.stderr(terminal).run().out, "new\n");
    let mut shown = String::new();
    io::BufReader::new(screen).read_line(&mut shown).expect("a line");
    assert!(shown.contains("%)") && shown.ends_with("chronik: 1 found in 14 records\r\n"), "{shown:?}");

    // This record names a schema, and the broker has no registry.
    ok(&broker, "produce t", "\0\0\0\0\x01a\n");
    Consumer::start(&broker, "t -o 0 -e --where value.id=1").fails_with("the search is incomplete").await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_path_that_no_record_has_gets_a_hint_and_no_failure() {
    let broker = any_broker::start().await;
    ok(&broker, "topic create t", "");
    ok(&broker, "produce t", "{\"name\": \"Zo\\u00eb\"}\n");
    let hint = "chronik: hint: no searched record has value.nmae. The nearest is value.name";
    for (condition, expected) in [("value.nmae=Zoë", format!("{hint}\n")), ("value.name=Ann", String::new())] {
        let Ran { code, out: printed, err: said, .. } =
            chronik(&broker, &["consume", "t", "-e", "--where", condition], b"");
        assert_eq!((code, printed, said), (Some(0), String::new(), expected));
    }
    assert_eq!(ok(&broker, "consume t -e -f %o --grep Zoë --where value.name=\"Zoë\"", ""), "0");
    let follower = Consumer::start(&broker, "t -o 0 --where value.nmae=Zoë");
    follower.prints(hint).await;
    assert_eq!(follower.stop(), format!("{hint}\n"), "it is printed once");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_types_of_java_are_written_printed_and_searched() {
    let broker = any_broker::start().await;
    ok(&broker, "topic create t", "");
    ok(&broker, "topic create copy", "");
    let types = "--key-type long --value-type double";
    let lines = "17:0.5\n9007199254740993:NaN\n-1:-\n";
    ok(&broker, &format!("produce t -k : --null-marker - {types}"), lines);
    assert_eq!(ok(&broker, "consume t -o 0 -n 1 -f %k", ""), "\0\0\0\0\0\0\0\x11");
    assert_eq!(ok(&broker, &format!(r"consume t -o 0 -e -f %k:%v\n --null-marker - {types}"), ""), lines);
    assert_eq!(ok(&broker, "consume t -e -f %o --key-type long --where key>9007199254740992", ""), "1");
    let json = ok(&broker, &format!("consume t -o 0 -e --json {types}"), "");
    assert!(json.contains(r#""key_decoded":9007199254740993,"value_decoded":"NaN""#), "{json}");
    ok(&broker, &format!("produce copy --input json {types}"), &json);
    let copied = ok(&broker, &format!("consume copy -o 0 -e --json {types}"), "");
    assert_eq!(copied.replace(r#""copy""#, r#""t""#), json);

    for (line, input, code, part) in [
        ("consume t -e --where key=17", "", 0, "choose its type with --key-type"),
        ("consume t -e --where key=17 --key-type integer", "", 0, "its length is 8, and the type Integer has 4 bytes"),
        ("produce t --value-type integer", "1\n2147483648\n", 1, "line 2 of standard input was not written"),
        ("produce t --key-type long", "", 2, "--key-type needs keys"),
    ] {
        let Ran { code: ended, err: said, .. } =
            chronik(&broker, &line.split(' ').collect::<Vec<_>>(), input.as_bytes());
        assert!(ended == Some(code) && said.contains(part), "{line}: {ended:?}: {said}");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_are_named_by_an_option_or_by_expressions() {
    let broker = any_broker::start().await;
    for topic in ["eu-orders", "us-orders", "us-orders-old"] {
        ok(&broker, &format!("topic create {topic}"), "");
        ok(&broker, &format!("produce {topic}"), "a\n");
    }
    for names in ["--topic eu-orders", "eu-orders --topic eu-orders", "-r eu.* --group g"] {
        assert_eq!(ok(&broker, &format!("consume {names} --from-beginning -e -f %t"), ""), "eu-orders", "{names}");
    }
    for names in ["us-orders --topic eu-orders", "--regex .*-orders eu.*"] {
        let printed = ok(&broker, &format!(r"consume {names} --from-beginning -e -f %t\n"), "");
        let mut topics: Vec<&str> = printed.lines().collect();
        topics.sort_unstable();
        assert_eq!(topics, ["eu-orders", "us-orders"], "{names}");
    }
    Consumer::start(&broker, "--regex orders").fails_with("no topic matches").await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn added_partitions_are_read_and_a_deleted_topic_ends_the_command() {
    let broker = any_broker::start().await;
    ok(&broker, "topic create t", "");
    ok(&broker, "produce t", "first\n");
    let consumers =
        ["", " --group g", " -p 0"].map(|more| Consumer::start(&broker, &format!("t --from-beginning{more}")));
    for consumer in &consumers {
        consumer.prints("first").await;
    }
    ok(&broker, "topic add-partitions t --total 2", "");
    ok(&broker, "produce t -p 1", "added\n");
    for consumer in &consumers[..2] {
        consumer.prints("added").await;
    }
    ok(&broker, "topic delete t", "");
    for consumer in &consumers {
        consumer.fails_with("UNKNOWN_TOPIC").await;
    }
    assert!(consumers[2].text().contains("it was deleted") && !consumers[2].text().contains("added"));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_is_created_again_is_not_read_from_the_former_offset() {
    let broker = any_broker::start().await;
    ok(&broker, "topic create t", "");
    ok(&broker, "produce t", "first\n");
    let consumer = Consumer::start(&broker, "t --from-beginning");
    consumer.prints("first").await;
    consumer.process.signal(rustix::process::Signal::STOP);
    ok(&broker, "topic delete t", "");
    ok(&broker, "topic create t", "");
    ok(&broker, "produce t", "skipped\nsecond\n");
    consumer.process.signal(rustix::process::Signal::CONT);
    consumer.fails_with("it was deleted").await;
    assert!(!consumer.text().contains("second"), "{}", consumer.text());
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_a_new_leader_has_replaced_are_read_again() {
    let scratch = tempfile::tempdir().expect("a directory");
    let [data, older] = ["data", "older"].map(|name| scratch.path().join(name));
    let port = chronik_kit::ports::free_port().expect("a port");
    let start_at = async |port| {
        start(|config| {
            on_disk(&data)(config);
            config.kafka.listen.port = port;
        })
        .await
    };
    let broker = start_at(0).await;
    ok(&broker, "produce t", "kept\n");
    broker.stop().await;
    assert!(Command::new("cp").arg("-a").args([&data, &older]).status().expect("it runs").success());
    let broker = start_at(port).await;
    ok(&broker, "produce t", "lost\n");
    let consumer = Consumer::start(&broker, "t --from-beginning");
    consumer.prints("lost").await;
    broker.stop().await;
    std::fs::remove_dir_all(&data).and_then(|()| std::fs::rename(&older, &data)).expect("replaced");
    // Each start begins a leader epoch. The second one has not been used before.
    start_at(0).await.stop().await;
    let broker = start_at(0).await;
    ok(&broker, "produce t", "new\nnewer\n");
    broker.stop().await;
    let broker = start_at(port).await;
    consumer.prints("newer").await;
    let said = "chronik: the new leader of t partition 0 lacks records that were read; reading continues at offset 1";
    assert_eq!(consumer.stop(), format!("kept\nlost\n{said}\nnew\nnewer\n"));
    broker.stop().await;
}

fn sorted(text: String) -> Vec<String> {
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    lines.sort_unstable();
    lines
}

#[tokio::test(flavor = "multi_thread")]
async fn several_topics_are_read_up_to_an_offset_or_a_time() {
    let broker = any_broker::start().await;
    let (mut client, then) = (Client::to(&broker).await, now_ms() - 600_000);
    for topic in ["a", "b"] {
        ok(&broker, &format!("topic create {topic} --partitions 2"), "");
        for (time, values) in [(then, ["0", "1"]), (then + 1_000, ["2", "3"]), (then + 2_000, ["4", "5"])] {
            let records = sealed(batch_at(time, &values));
            until("it is written", async || client.produce(topic, -1, records.clone()).await.error_code == 0).await;
        }
    }
    let read = |line: &str| sorted(ok(&broker, &format!("consume {line} -f %t%v\\n"), "")).join(" ");
    assert_eq!(read("a b a -o beginning -e"), "a0 a1 a2 a3 a4 a5 b0 b1 b2 b3 b4 b5");
    assert_eq!(read("a b -o 1 --until-offset 3"), "a1 a2 b1 b2");
    assert_eq!(read("a b -o -1 --until-offset 3 -p 0"), "a2 b2");
    assert_eq!(read(&format!("a --timestamp {} --until-time {}", then + 1, then + 2_000)), "a2 a3");
    assert_eq!(read("a --until-time 1m"), "a0 a1 a2 a3 a4 a5");
    assert_eq!(read(&format!("a --until-offset 3 --until-time {}", then + 1)), "a0 a1");
    // Timestamps need not rise.
    assert_eq!(client.produce("b", -1, sealed(batch_at(then, &["late"]))).await.error_code, 0);
    assert_eq!(read(&format!("b --until-time {}", then + 1)), "b0 b1 blate");
    assert_eq!(read(&format!("b --timestamp {} --until-time {}", then + 1, then + 2_000)), "b2 b3");
    assert_eq!(read(&format!("b -o -2 --until-time {}", then + 1)), "b1 blate");
    assert_eq!(read(&format!("b --group early --until-time {}", then + 1)), "b0 b1");
    // A group commits no further than it has printed, also inside a batch.
    assert_eq!(read("a b --group g --until-offset 3"), "a0 a1 a2 b0 b1 b2");
    assert_eq!(read("a b --group g --until-offset 100"), "a3 a4 a5 b3 b4 b5 blate");
    for wrong in ["a -o 3 --until-offset 1", "a -t 1h --until-time 2h", "a --share-group w -e", "a b -p 2"] {
        let words: Vec<&str> = ["consume"].into_iter().chain(wrong.split(' ')).collect();
        assert_eq!(chronik(&broker, &words, b"").code, Some(2), "{wrong}");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn json_has_all_bytes_of_a_record() {
    use chronik_core::batch::{Builder, RecordOut};
    let broker = any_broker::start().await;
    ok(&broker, "topic create t", "");
    let (mut client, time) = (Client::to(&broker).await, now_ms());
    let mut builder = Builder::new(chronik_core::time::Timestamp(time));
    let headers: &[(&[u8], Option<&[u8]>)] = &[(b"a", None), (b"a", Some(b"")), (b"\xfe", Some(b"\x80"))];
    builder.push(&RecordOut { timestamp: None, key: Some(b"\xff\0"), value: None, headers });
    let records = sealed(builder.build());
    until("it is written", async || client.produce("t", -1, records.clone()).await.error_code == 0).await;
    let printed: serde_json::Value = serde_json::from_str(&ok(&broker, "consume t -o 0 -e --json", "")).expect("JSON");
    let expected = serde_json::json!({
        "topic": "t", "partition": 0, "offset": 0, "timestamp_ms": time, "key_hex": "ff00", "value": null,
        "headers": [{"key": "a", "value": null}, {"key": "a", "value": ""}, {"key": "\u{fffd}", "key_hex": "fe", "value_hex": "80"}],
    });
    assert_eq!(printed, expected);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_accepts_only_what_it_has_printed_and_leaves_on_a_signal() {
    let broker = any_broker::start().await;
    for line in ["topic create jobs", "topic create more", "group configure workers share.auto.offset.reset=earliest"] {
        ok(&broker, line, "");
    }
    ok(&broker, "produce jobs", "a\nb\nc\nd\n");
    assert_eq!(ok(&broker, "consume jobs --share-group workers -n 2", ""), "a\nb\n");
    // The reader of its output has ended.
    let (reader, writer) = io::pipe().expect("a pipe");
    drop(reader);
    let mut unheard = Consumer::command(&broker, "jobs --share-group workers");
    unheard.stdout(writer).run().exits(1).fails_with("has used one delivery");

    let worker = Consumer::start(&broker, "jobs more --share-group workers");
    worker.prints("d").await;
    ok(&broker, "produce more", "e\n");
    worker.prints("e").await;
    assert_eq!(sorted(worker.stop()), ["c", "d", "e"]);
    let group: serde_json::Value =
        serde_json::from_str(&ok(&broker, "group describe workers --json", "")).expect("JSON");
    assert_eq!(group["state"], "Empty", "{group}");
    ok(&broker, "produce jobs", "f\n");
    assert_eq!(ok(&broker, "consume jobs more --share-group workers -n 1", ""), "f\n");
    broker.stop().await;
}
