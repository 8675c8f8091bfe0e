//! The listener of the schema registry in the executable: its memory, its port, and its speed.

use crate::broker::Client;
use crate::executable::{Broker, Run, program};
use chronik_kit::http::{Request, Response};
use chronik_kit::ports::free_port;
use chronik_proto_kafka::api::metadata::MetadataRequest;
use serde_json::{Value, json};
use std::io::{BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

const MIB: usize = 1 << 20;

fn free_address() -> SocketAddr {
    ([127, 0, 0, 1], free_port().expect("a free port")).into()
}

fn register(at: SocketAddr, subject: &str, body: &str) -> Response {
    Request::new(&format!("POST /subjects/{subject}/versions")).json(body).send(at).expect("a response")
}

fn body(format: &str, schema: &str) -> String {
    json!({"schemaType": format, "schema": schema}).to_string()
}

/// A JSON Schema of about this size.
fn large_schema(bytes: usize) -> String {
    body("JSON", &format!(r#"{{"description":"{}"}}"#, "x".repeat(bytes)))
}

/// Bodies beyond each limit, with a word that their refusal has.
fn too_large() -> Vec<(String, &'static str)> {
    let nested = |open: &str, inner: &str, close: &str| [&open.repeat(20_000), inner, &close.repeat(20_000)].concat();
    let list = |item: &str| format!("[{}{item}]", format!("{item},").repeat(MIB / 3));
    vec![
        (large_schema(5 * MIB), "at most 4194304 bytes"),
        (large_schema(MIB), "1048576"),
        (body("AVRO", &nested(r#"{"type":"array","items":"#, r#""int""#, "}")), "nested"),
        (body("JSON", &nested(r#"{"not":"#, "{}", "}")), "nested"),
        (body("PROTOBUF", &nested("message M {", "", "}")), "nested"),
        (format!(r#"{{"schema":"\"int\"","references":{}}}"#, list("{}")), "values"),
        (format!(r#"{{"schema":"\"int\"","ruleSet":{{"domainRules":{}}}}}"#, list(r#"{"a":1}"#)), "values"),
    ]
}

#[test]
fn requests_beyond_the_limits_are_refused_within_the_memory_of_a_small_container() {
    const CLIENTS: usize = 8;
    let (home, at) = (tempfile::tempdir().expect("a directory"), free_address());
    // The limit that a container of 192 MiB has by default, for machines without control groups.
    let settings = [
        &*format!("registry.listen={at}"),
        "limits.memory_bytes=48MiB",
        "limits.request_bytes=12MiB",
        "limits.fetch_bytes=12MiB",
    ];
    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    let group = crate::small_container::Group::named("registry");
    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    let processes = group.as_ref().map(|group| group.0.join("cgroup.procs"));
    #[cfg(not(all(target_os = "linux", not(feature = "portable"))))]
    let processes: Option<std::path::PathBuf> = None;
    let broker = match processes {
        Some(processes) => Broker::start_in_group(home.path(), &settings, &processes),
        None => Broker::start(home.path(), &settings),
    };
    assert_eq!(register(at, "large", &large_schema(MIB - 100)).status, 200);

    let bodies = too_large();
    for (body, part) in &bodies {
        let refused = register(at, "s", body);
        assert!(refused.body.contains("42209") && refused.body.contains(part), "{part}: {:.500}", refused.to_string());
    }
    // These get their answer without sending the body.
    for headers in ["expect: 100-continue", "x-waits: no"] {
        let claim =
            Request::new("POST /subjects/s/versions").headers("content-type: application/json").headers(headers);
        let refused = claim.headers("content-length: 1000000000000").send(at).expect("a response");
        assert!(refused.status == 422 && refused.body.contains("42209"), "{refused}");
    }

    // Clients that stop in the middle of a large body, and clients that never read their large answers.
    let head = "POST /subjects/s/versions HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: 4000000\r\n\r\n";
    let stalled =
        [format!("{head}{}", " ".repeat(3 * MIB)), "GET /schemas/ids/1 HTTP/1.1\r\nhost: localhost\r\n\r\n".repeat(2)];
    let stall = |request: &String| {
        let mut stream = TcpStream::connect(at).expect("it listens");
        // The broker may have refused it.
        let _ = stream.write_all(request.as_bytes());
        stream
    };
    let stalled: Vec<TcpStream> = [(&stalled[0], 70), (&stalled[1], 16)]
        .into_iter()
        .flat_map(|(it, count)| (0..count).map(move |_| it))
        .map(stall)
        .collect();
    assert_eq!(register(at, "small", &body("AVRO", r#""int""#)).status, 200, "small requests are not held up");
    drop(stalled);

    std::thread::scope(|scope| {
        for _ in 0..CLIENTS {
            scope.spawn(|| {
                for (body, _) in &bodies {
                    let refused = register(at, "s", body);
                    assert!(
                        ["42209", "50301"].iter().any(|code| refused.body.contains(code)),
                        "{:.500}",
                        refused.to_string()
                    );
                }
            });
        }
    });
    // All memory of the budget has been returned.
    assert_eq!(register(at, "large", &large_schema(MIB - 101)).status, 200);
    broker.serves();
    eprintln!("peak: {} MiB", broker.peak_bytes() >> 20);
    assert!(broker.peak_bytes() < 192 << 20);
}

/// The ports on which a process listens with TCP and IPv4.
#[cfg(target_os = "linux")]
fn listening_ports(pid: u32) -> Vec<u16> {
    let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("it runs").flatten();
    let sockets: Vec<_> = descriptors.filter_map(|entry| std::fs::read_link(entry.path()).ok()).collect();
    let table = std::fs::read_to_string(format!("/proc/{pid}/net/tcp")).expect("it runs");
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let own = rows.filter(|row| row[3] == "0A" && sockets.contains(&format!("socket:[{}]", row[9]).into()));
    own.filter_map(|row| u16::from_str_radix(row[1].split_once(':')?.1, 16).ok()).collect()
}

#[tokio::test]
async fn a_broker_without_the_key_opens_no_port_and_creates_nothing() {
    let home = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(home.path(), &["storage.engine=segment"]);
    #[cfg(target_os = "linux")]
    assert_eq!(listening_ports(broker.pid()), [broker.address.port()]);
    std::fs::write(home.path().join("s.avsc"), r#""int""#).expect("written");
    let mut command = program();
    command.args(["schema", "register", "s", "s.avsc", "--bootstrap", &broker.address.to_string()]);
    command.current_dir(home.path()).run().fails_with("registry.listen");
    let all_topics = MetadataRequest { topics: None, ..Default::default() };
    assert!(Client::at(broker.address).await.ask(all_topics).await.topics.is_empty());
}

#[test]
fn a_port_in_use_and_a_missing_certificate_are_reported_with_their_keys() {
    let home = tempfile::tempdir().expect("a directory");
    let other = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let taken = format!("registry.listen={}", other.local_addr().expect("bound"));
    let missing = ["registry.listen=127.0.0.1:0", "registry.tls.cert=missing.pem", "registry.tls.key=missing.key"];
    for (settings, key) in [(&[&*taken][..], "registry.listen"), (&missing, "registry.tls")] {
        for words in [&["config", "check"][..], &["serve"]] {
            let mut command = program();
            command.args(words);
            for setting in ["kafka.listen=127.0.0.1:0", "admin.enabled=false"].iter().chain(settings) {
                command.args(["--set", setting]);
            }
            let said = command.current_dir(home.path()).run().fails().all();
            assert!(said.contains(key), "{words:?} {settings:?}: {said}");
        }
    }
}

/// Prints the look-ups that a broker with one thread answers. The clients need about as much processor time.
#[test]
#[ignore = "a measurement: ./tests/run measurements"]
fn look_ups_per_second() {
    const CLIENTS: usize = 16;
    const SCHEMAS: usize = 200;
    const SPAN: Duration = Duration::from_secs(5);
    let (home, at, admin) = (tempfile::tempdir().expect("a directory"), free_address(), free_address());
    let settings = [
        &*format!("registry.listen={at}"),
        &format!("admin.listen={admin}"),
        "admin.enabled=true",
        "node.worker_threads=1",
    ];
    let _broker = Broker::start_optimised(home.path(), &settings);
    let schema = |number: usize| {
        let fields: Vec<Value> =
            (0..20).map(|field| json!({"name": format!("field_{field}"), "type": "long"})).collect();
        body("AVRO", &json!({"type": "record", "name": format!("R{number}"), "fields": fields}).to_string())
    };
    (1..=SCHEMAS).for_each(|number| assert_eq!(register(at, &format!("t{number}-value"), &schema(number)).status, 200));
    let processor_seconds = || {
        let metrics = Request::get("/metrics").send(admin).expect("metrics").body;
        let value = metrics.lines().find_map(|line| line.strip_prefix("process_cpu_seconds_total "));
        value.and_then(|value| value.parse::<f64>().ok()).expect("the metric")
    };
    let by_id = |number| Request::get(&format!("/schemas/ids/{number}?subject=t{number}-value"));
    let latest = |number| Request::get(&format!("/subjects/t{number}-value/versions/latest"));
    let by_text = |number| Request::new(&format!("POST /subjects/t{number}-value")).json(&schema(number));
    for (name, request) in [("by id", &by_id as &dyn Fn(usize) -> Request), ("latest", &latest), ("by text", &by_text)]
    {
        let requests: Vec<Request> = (1..=SCHEMAS).map(request).collect();
        let (before, began) = (processor_seconds(), Instant::now());
        let client = || {
            let mut stream = BufReader::new(TcpStream::connect(at).expect("it listens"));
            let sent = requests.iter().cycle().take_while(|_| began.elapsed() < SPAN);
            sent.inspect(|it| assert_eq!(it.send_and_keep_open(&mut stream).expect("a response").status, 200)).count()
        };
        let count: usize = std::thread::scope(|scope| {
            let clients: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(client)).collect();
            clients.into_iter().map(|client| client.join().expect("it ends")).sum()
        });
        let (count, seconds, used) = (count as f64, began.elapsed().as_secs_f64(), processor_seconds() - before);
        println!(
            "{name}: {:.0} look-ups a second, {:.0} for each processor second of the broker",
            count / seconds,
            count / used
        );
    }
}
