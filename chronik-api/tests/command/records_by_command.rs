//! Tests of `chronik produce` and `chronik consume` with a broker in this process. Those with [`any_broker`] also run with
//! Apache Kafka.

use crate::any_broker;
use crate::broker::*;
use crate::executable::{Ran, Run, program};
use crate::group_test::{at_once, on_disk};
use crate::producer::{Producer, Protocol};
use chronik_proto_kafka::api::produce::ProduceRequest;
use chronik_proto_kafka::{ErrorCode, Request, decode_response, encode_response, in_memory};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// Runs a command against the broker, with this standard input.
pub fn chronik(broker: &Running, words: &[&str], input: &[u8]) -> Ran {
    program().args(words).args(["--bootstrap", &broker.address.to_string()]).offer(input).text()
}

/// All records of a topic in this format.
fn read(broker: &Running, topic: &str, more: &[&str]) -> String {
    chronik(broker, &[&["consume", topic, "--from-beginning", "--exit-at-end"], more].concat(), b"").ok().out
}

#[tokio::test(flavor = "multi_thread")]
async fn all_lines_before_a_bad_one_are_written() {
    let broker = any_broker::start().await;
    let mut client = Client::to(&broker).await;
    client.create_topic("table", 1, &[("cleanup.policy", "compact")]).await;
    client.create_topic("tables", 4, &[("cleanup.policy", "compact")]).await;
    client.create_topic("small", 1, &[("max.message.bytes", "1000")]).await;
    let keyed: String = (1..=100).map(|number| format!("{number}:x\n")).collect();
    for (topic, codec) in [("table", "none"), ("tables", "ZSTD")] {
        let input = format!("{keyed}no key\nlater:x\n");
        let produce = ["produce", topic, "-k", ":", "--compression", codec];
        let said = chronik(&broker, &produce, input.as_bytes()).exits(1).err;
        assert!(
            said.contains("line 101 of standard input was not written") && said.contains("INVALID_RECORD"),
            "{said}"
        );
        assert!(said.contains("All lines before it were written"), "{said}");
        let mut keys: Vec<u32> =
            read(&broker, topic, &["-f", "%k\n"]).lines().filter_map(|key| key.parse().ok()).collect();
        keys.sort_unstable();
        assert_eq!(keys, (1..=100).collect::<Vec<_>>(), "{topic}: {said}");
    }
    let scratch = tempfile::tempdir().expect("a directory");
    let file = scratch.path().join("lines").display().to_string();
    std::fs::write(&file, format!("a\n{}\nb\n", "x".repeat(2_000))).expect("written");
    let said = chronik(&broker, &["produce", "small", "--file", &file], b"").exits(1).err;
    assert!(said.contains(&format!("line 2 of {file} was not written")) && said.contains("TOO_LARGE"), "{said}");
    assert_eq!(read(&broker, "small", &[]), "a\n");
    broker.stop().await;
}

/// What happens to the response to the first produce request, which the broker has carried out.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Lost,
    StorageError,
}

fn frame(from: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let mut body = vec![0; i32::from_be_bytes(length) as usize];
    from.read_exact(&mut body)?;
    Ok(body)
}

/// Passes the requests of one connection to the broker.
fn relay(mut client: TcpStream, broker: SocketAddr, faults: &Mutex<Vec<Fault>>) -> std::io::Result<()> {
    let mut broker = TcpStream::connect(broker)?;
    loop {
        let request = frame(&mut client)?;
        broker.write_all(&(request.len() as i32).to_be_bytes())?;
        broker.write_all(&request)?;
        let answer = frame(&mut broker)?;
        let [key, version] = [0, 2].map(|at| i16::from_be_bytes([request[at], request[at + 1]]));
        let fault = if key == ProduceRequest::KEY { faults.lock().expect("no panic").pop() } else { None };
        match fault {
            Some(Fault::Lost) => return Ok(()),
            Some(Fault::StorageError) => {
                let (id, mut answer) = decode_response::<ProduceRequest>(answer.into(), version).expect("it is valid");
                answer.responses[0].partition_responses[0].error_code = ErrorCode::KAFKA_STORAGE_ERROR.0;
                let parts = encode_response::<ProduceRequest>(id, version, &answer);
                client.write_all(&in_memory(parts).expect("no files").concat())?;
            }
            None => {
                client.write_all(&(answer.len() as i32).to_be_bytes())?;
                client.write_all(&answer)?;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_that_are_sent_again_are_written_once() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let broker = start(|config| {
        at_once(config);
        config.kafka.advertise = Some(format!("127.0.0.1:{port}").parse().expect("an address"));
    })
    .await;
    let (faults, address) = (Arc::new(Mutex::new(Vec::new())), broker.address);
    let planned = faults.clone();
    std::thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let planned = planned.clone();
            std::thread::spawn(move || relay(client, address, &planned));
        }
    });
    let mut client = Client::to(&broker).await;
    for (topic, fault) in [("lost", Fault::Lost), ("storage", Fault::StorageError)] {
        client.create_topic(topic, 1, &[]).await;
        faults.lock().expect("no panic").push(fault);
        let Ran { code, err: said, .. } = chronik(&broker, &["produce", topic], b"a\nb\n");
        assert_eq!((code, faults.lock().expect("no panic").len()), (Some(0), 0), "{said}");
        assert_eq!(read(&broker, topic, &[]), "a\nb\n", "{fault:?}");

        // Without idempotence, the command does not know.
        faults.lock().expect("no panic").push(fault);
        chronik(&broker, &["produce", topic, "--acks", "1"], b"c\n")
            .exits(1)
            .fails_with("line 1 of standard input may not have been written");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_respect_the_limit_of_the_topic() {
    let broker = any_broker::start().await;
    let mut client = Client::to(&broker).await;
    client.create_topic("low", 1, &[("max.message.bytes", "20000")]).await;
    client.create_topic("usual", 1, &[]).await;
    let many: String = (0..3_000).map(|number| format!("{number:0>100}\n")).collect();
    let long = ["a".repeat(400_000), "b".repeat(900_000), "c\n".into()].join("\n");
    for (topic, lines) in [("low", many), ("usual", long)] {
        chronik(&broker, &["produce", topic], lines.as_bytes()).ok();
        assert!(read(&broker, topic, &[]) == lines, "{topic}: other lines were read");
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_can_be_deleted_and_separators_escaped() {
    let broker = any_broker::start().await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    // As Windows saves it.
    let lines = "\u{feff}a\t1\r\nb\t\\N\r\nc\t\r\n\r\n\r\n";
    chronik(&broker, &["produce", "t", "-k", r"\t", "--null-marker", r"\N"], lines.as_bytes()).ok();
    assert_eq!(read(&broker, "t", &["-f", r"%k=%v|", "--null-marker", "null"]), "a=1|b=null|c=|");
    assert_eq!(read(&broker, "t", &["-f", r"%k=%v\x7c"]), "a=1|b=|c=|");
    let json = read(&broker, "t", &["--json"]);
    assert!(json.lines().nth(1).is_some_and(|line| line.contains(r#""value":null"#)), "{json}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_of_committed_records_see_no_others() {
    let broker = any_broker::start().await;
    Client::to(&broker).await.create_topic("t", 1, &[]).await;
    let mut producer = Producer::new(&broker, Protocol::V2).await;
    for (value, commits) in [("kept", true), ("aborted", false), ("kept too", true)] {
        producer.write("t", &[value]).await;
        assert_eq!(producer.end(commits).await, ErrorCode::NONE);
    }
    producer.write("t", &["open"]).await;
    assert_eq!(read(&broker, "t", &[]), "kept\nkept too\n");
    assert_eq!(read(&broker, "t", &["--isolation-level", "READ_UNCOMMITTED"]), "kept\naborted\nkept too\nopen\n");
    broker.stop().await;
}

/// The segment file in which a record has this value.
fn segment_with(folder: &Path, value: &str) -> Option<PathBuf> {
    let mut paths = std::fs::read_dir(folder).expect("a folder").flatten().map(|entry| entry.path());
    paths.find_map(|path| match path.is_dir() {
        true => segment_with(&path, value),
        false => {
            let is_segment = path.extension().is_some_and(|extension| extension == "log");
            let content = if is_segment { std::fs::read(&path).expect("readable") } else { Vec::new() };
            content.windows(value.len()).any(|part| part == value.as_bytes()).then_some(path)
        }
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_cannot_be_read_does_not_stop_the_others() {
    let scratch = tempfile::tempdir().expect("a directory");
    let broker = start(on_disk(scratch.path())).await;
    Client::to(&broker).await.create_topic("t", 3, &[]).await;
    for (partition, value) in [("0", "left"), ("1", "broken"), ("1", "broken"), ("1", "broken"), ("2", "right")] {
        chronik(&broker, &["produce", "t", "-p", partition], value.as_bytes()).ok();
    }
    broker.stop().await;
    let segment = segment_with(scratch.path(), "broken").expect("its file");
    let mut bytes = std::fs::read(&segment).expect("readable");
    // In the engine's header before the last of three equal records, which is verified when the log is opened.
    let at = bytes.len() - bytes.len() / 3 + 10;
    bytes[at] ^= 1;
    std::fs::write(&segment, bytes).expect("written");

    let broker = start(on_disk(scratch.path())).await;
    let all = ["consume", "t", "--from-beginning", "--exit-at-end", "--timeout", "2"];
    for more in [&[][..], &["--group", "readers"]] {
        let Ran { code, out: printed, err: said, .. } = chronik(&broker, &[&all[..], more].concat(), b"");
        let mut lines: Vec<&str> = printed.lines().collect();
        lines.sort_unstable();
        assert_eq!((code, &lines[..]), (Some(1), &["left", "right"][..]), "{more:?}: {said}");
        assert!(said.contains("t partition 1") && said.contains("it has no leader"), "{said}");
    }
    broker.stop().await;
}
