//! Writes over HTTP in the executable: results that are unknown, and the speed.

use crate::broker::{Client, NAMED_PRODUCE, now_ms, produce_to, sealed, until};
use crate::executable::{Broker, program};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chronik_core::batch::{Batch, Builder, RecordOut, Records};
use chronik_core::time::Timestamp;
use chronik_kit::http::Request;
use chronik_kit::ports::free_port;
use chronik_proto_kafka::api::create_topics::CreateTopicsRequest;
use chronik_proto_kafka::api::produce::ProduceRequest;
use chronik_proto_kafka::{decode_response, encode_request};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

fn free_address() -> SocketAddr {
    ([127, 0, 0, 1], free_port().expect("a free port")).into()
}

/// The status of a write, and the result of its record.
fn write(at: SocketAddr, value: &str) -> (u16, Value) {
    let response = Request::new("POST /topics/t/records").body(value).send(at).expect("a response");
    (response.status, serde_json::from_str::<Value>(&response.body).expect("JSON")["offsets"][0]["result"].clone())
}

fn metric(admin: SocketAddr, name: &str) -> f64 {
    let metrics = Request::get("/metrics").send(admin).expect("metrics").body;
    metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).expect(name)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_begins_a_new_epoch_after_an_abandoned_request_and_after_an_unknown_result() {
    let home = tempfile::tempdir().expect("a directory");
    let [raft, http, admin] = [(); 3].map(|()| [(); 3].map(|()| free_address()));
    let start = |index: usize| {
        let settings = [
            &*format!("node.id={}", index + 1),
            &format!("node.data_dir=data-{index}"),
            &format!("cluster.voters=1@{},2@{},3@{}", raft[0], raft[1], raft[2]),
            &format!("raft.listen={}", raft[index]),
            &format!("http.listen={}", http[index]),
            &format!("admin.listen={}", admin[index]),
            "admin.enabled=true",
            "replication.listen=127.0.0.1:0",
            "storage.engine=segment",
            // The leader stays the leader while it is stopped.
            "cluster.session_timeout_ms=120000",
        ];
        Broker::start_with_flags(program(), home.path(), &settings, &["--bootstrap"])
    };
    let nodes = std::thread::scope(|scope| {
        [0, 1, 2].map(|index| scope.spawn(move || start(index))).map(|starting| starting.join().expect("it starts"))
    });
    let mut leader = Client::at(nodes[2].address).await;
    let [topic, other] = [("t", 3), ("other", 1)].map(|(name, node)| crate::broker::assigned(name, &[&[node]], &[]));
    let created = leader.ask(CreateTopicsRequest { topics: vec![topic, other], ..Default::default() }).await;
    assert_eq!(created.topics[0].error_code, 0);
    until("the first node stores a record", async || write(http[0], "first").0 == 200).await;
    let signal = |signal| nodes[2].signal(signal);

    signal(Signal::STOP);
    let received = || metric(admin[0], "chronik_http_received_bytes_total");
    let before = received();
    let mut stream = TcpStream::connect(http[0]).expect("it listens");
    let request = "POST /topics/t/records HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\n\r\nabandoned";
    stream.write_all(request.as_bytes()).expect("sent");
    until("the node has the request", async || received() > before).await;
    stream.shutdown(Shutdown::Write).expect("it is open");
    assert_eq!(stream.read(&mut [0]).expect("it is closed"), 0, "the request is dropped without an answer");
    signal(Signal::CONT);
    assert_eq!(write(http[0], "second"), (200, json!("stored")));

    signal(Signal::STOP);
    assert_eq!(write(http[0], "unknown"), (503, json!("unknown")));
    signal(Signal::CONT);
    until("the leader is back", async || write(http[0], "third").0 == 200).await;

    let mut bytes = leader.fetch("t", 0, 0).await.records.expect("records").to_bytes();
    let mut stored = Vec::new();
    while let Ok(Batch { header, records }) = Batch::split_from(&mut bytes) {
        let value = Records::new(&records).next().and_then(|record| record.ok()?.value).expect("a value");
        stored.push((String::from_utf8_lossy(value).into_owned(), header));
    }
    let of = |value: &str| Vec::from_iter(stored.iter().filter(|(known, _)| known == value).map(|(_, header)| *header));
    let [first, second, third] = ["first", "second", "third"].map(|value| *of(value).last().expect(value));
    assert_eq!([second.producer_id, third.producer_id], [first.producer_id; 2], "one producer has served all");
    assert!(first.producer_epoch < second.producer_epoch && second.producer_epoch < third.producer_epoch, "{stored:?}");
    assert_eq!([second.base_sequence, third.base_sequence], [0, 0]);
    assert!(of("abandoned").len() <= 1 && of("unknown").len() <= 1, "attempts store a batch once: {stored:?}");

    // More writes than there are producers wait for a leader that does not answer. Other leaders still get theirs.
    signal(Signal::STOP);
    let before = received();
    let waiting = [(); 400].map(|()| TcpStream::connect(http[0]).expect("it listens"));
    waiting.iter().for_each(|mut stream| stream.write_all(request.as_bytes()).expect("sent"));
    until("the node has the requests", async || received() - before >= 400.0 * 9.0).await;
    let unaffected = Request::new("POST /topics/other/records").send(http[0]).expect("a response");
    assert_eq!(unaffected.status, 200, "{unaffected}");
    for mut stream in waiting {
        stream.shutdown(Shutdown::Write).expect("it is open");
        stream.read_to_end(&mut Vec::new()).expect("the request ends");
    }

    // Of 100 writes, 48 wait for a leader that is gone. That leaves producers for other topics.
    signal(Signal::KILL);
    let unavailable = r#"chronik_http_errors_total{method="POST",route="/topics/{}/records",status="503"}"#;
    let before = metric(admin[0], unavailable);
    let refused = || metric(admin[0], unavailable) - before;
    let waiting = [(); 100].map(|()| TcpStream::connect(http[0]).expect("it listens"));
    waiting.iter().for_each(|mut stream| stream.write_all(request.as_bytes()).expect("sent"));
    until("the others are refused", async || refused() >= 52.0).await;
    let unaffected = Request::new("POST /topics/other/records").send(http[0]).expect("a response");
    assert_eq!((unaffected.status, refused()), (200, 52.0), "{unaffected}");
}

/// Both kinds of clients send the same prepared request again and again, so they take little processor time.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement: ./tests/run measurements"]
async fn records_per_second_beside_those_of_a_kafka_producer() {
    const CLIENTS: usize = 8;
    const RECORDS: usize = 100;
    const SPAN: Duration = Duration::from_secs(2);
    const ROUNDS: usize = 3;
    let value = format!(r#"{{"level":"info","time":1800000000000,"message":"{}"}}"#, "x".repeat(974));
    assert_eq!(value.len(), 1024);
    let mut builder = Builder::new(Timestamp(now_ms()));
    (0..RECORDS).for_each(|_| builder.push(&RecordOut { value: Some(value.as_bytes()), ..RecordOut::default() }));
    let produce = encode_request(&produce_to("t", -1, sealed(builder.build())), NAMED_PRODUCE, 0, None).concat();
    let post = |format: &str, value: &str| {
        let body = format!(r#"{{"records":[{}]}}"#, vec![format!(r#"{{"value":{value}}}"#); RECORDS].join(","));
        let kind = format!("content-type: application/vnd.kafka.{format}.v2+json");
        format!("POST /topics/t HTTP/1.1\r\nhost: localhost\r\n{kind}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
    };
    let (json, binary) = (post("json", &value), post("binary", &format!("\"{}\"", BASE64_STANDARD.encode(&value))));
    let sides = [("Kafka", &produce[..]), ("HTTP json", json.as_bytes()), ("HTTP binary", binary.as_bytes())];

    // For each side and round: the records in a second, and in a second of the broker's processor time.
    let mut rates = sides.map(|_| [Vec::new(), Vec::new()]);
    for _ in 0..ROUNDS {
        for ((name, request), rates) in sides.iter().zip(&mut rates) {
            // In the build directory, since the usual one for temporary files may be in memory.
            let home = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
            let (http, admin) = (free_address(), free_address());
            let listen = [format!("http.listen={http}"), format!("admin.listen={admin}")];
            let settings = [&*listen[0], &listen[1], "admin.enabled=true", "storage.engine=segment"];
            let broker = Broker::start_optimised(home.path(), &settings);
            Client::at(broker.address).await.create_topic("t", 1, &[]).await;
            let is_kafka = *name == "Kafka";
            let (before, began) = (metric(admin, "process_cpu_seconds_total"), Instant::now());
            let client = || {
                let stream = TcpStream::connect(if is_kafka { broker.address } else { http }).expect("it listens");
                stream.set_nodelay(true).expect("it is open");
                let mut stream = BufReader::new(stream);
                let exchange = |_: &usize| exchange(&mut stream, request, is_kafka);
                (0..).take_while(|_| began.elapsed() < SPAN).inspect(exchange).count()
            };
            let requests: usize = std::thread::scope(|scope| {
                [(); CLIENTS].map(|()| scope.spawn(client)).into_iter().map(|it| it.join().expect("it ends")).sum()
            });
            let records = (requests * RECORDS) as f64;
            rates[0].push(records / began.elapsed().as_secs_f64());
            rates[1].push(records / (metric(admin, "process_cpu_seconds_total") - before));
        }
    }
    rates.iter_mut().flatten().for_each(|rounds| rounds.sort_by(f64::total_cmp));
    let medians = rates.each_ref().map(|side| side.each_ref().map(|rounds| rounds[ROUNDS / 2]));
    for (side, (name, _)) in sides.iter().enumerate() {
        let [rate, of_processor] = medians[side];
        println!(
            "{name}: {rate:.0} records a second ({:.0} to {:.0}), {:.0} % of Kafka's; {of_processor:.0} for each processor \
             second of the broker",
            rates[side][0][0],
            rates[side][0][ROUNDS - 1],
            100.0 * rate / medians[0][0]
        );
    }
}

/// Sends a request, and checks that its records are stored.
fn exchange(stream: &mut BufReader<TcpStream>, request: &[u8], is_kafka: bool) {
    stream.get_mut().write_all(request).expect("sent");
    let mut length = [0; 4];
    if is_kafka {
        stream.read_exact(&mut length).expect("a response");
    } else {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).expect("a response") > 0 {}
        assert!(head.starts_with("HTTP/1.1 200"), "{head}");
        let named = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse::<u32>().ok());
        length = named.expect("a length").to_be_bytes();
    }
    let mut body = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut body).expect("a response");
    if is_kafka {
        let (_, response) = decode_response::<ProduceRequest>(body.into(), NAMED_PRODUCE).expect("a response");
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
}
