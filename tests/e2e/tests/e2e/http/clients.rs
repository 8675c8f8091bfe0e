//! curl, npm's `eventsource` and `cloudevents`, and schemathesis use the listener.

use chronik_e2e::broker::{Broker, binary, free_port};
use chronik_e2e::client::{self, Running, cache, chronik, sources};
use chronik_kit::broker::Process;
use chronik_kit::wait::Wait;
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

/// A broker with the topic `orders`, and the URL of its listener.
fn start(settings: &[&str]) -> (Broker, String) {
    let address = format!("127.0.0.1:{}", free_port());
    let broker = Broker::with(&[&[&*format!("http.listen={address}")], settings].concat());
    chronik(&broker.bootstrap(), &["topic", "create", "orders", "--partitions", "2"], "");
    (broker, format!("http://{address}"))
}

#[test]
#[ignore = "run by tests/run"]
fn the_curl_lines_of_the_manual_work() {
    let page = fs::read_to_string(chronik_kit::manual::root().join("chronik-api/docs/http.md")).expect("it is there");
    let page = page.replace("127.0.0.1:8082", &format!("127.0.0.1:{}", free_port()));
    let mut blocks = page.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let curls = Vec::from_iter(blocks.next().expect("the example").lines());
    let (serve, create) = blocks.next().and_then(|block| block.split_once('\n')).expect("the start");
    let broker = Broker::with(&[serve.strip_prefix("chronik --set ").expect("it starts a broker")]);
    let shell = |line: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-c", &line.replace("chronik ", "\"$0\" ").replace("curl ", "exec curl --silent ")]).arg(binary());
        shell.env("CHRONIK_BOOTSTRAP", broker.bootstrap()).env("no_proxy", "*");
        shell
    };
    let printed =
        |line: &str| serde_json::from_slice::<Value>(&shell(line).output().expect("it runs").stdout).expect(line);
    assert!(shell(create).status().expect("it runs").success());
    let [write, poll, follow] = curls[..] else { panic!("three lines: {curls:?}") };
    assert_eq!(printed(write)["offsets"][0]["offset"], 0);
    let mut record = printed(poll)["records"][0].take();
    let shown = page.lines().find(|line| line.starts_with(r#"{"partition""#)).expect("the page shows the record");
    let shown: Value = serde_json::from_str(shown.strip_suffix("]}").expect("the end of the page")).expect("JSON");
    record["timestamp"] = shown["timestamp"].clone();
    assert_eq!(record, shown);

    let output = tempfile::NamedTempFile::new().expect("a file");
    let _curl = Process::spawn_with_log(&mut shell(follow), output.path()).expect("it runs");
    let has = |offset: i32| {
        fs::read_to_string(output.path())
            .is_ok_and(|text| text.contains(&format!(r#"data: {{"partition":0,"offset":{offset},"#)))
    };
    Wait::at_most(client::TIMEOUT).until("the stream has the first record", || has(0));
    printed(write);
    Wait::at_most(client::TIMEOUT).until("the stream has the new record", || has(1));
}

#[test]
#[ignore = "run by tests/run"]
fn cloud_events_reach_an_event_source_once_although_the_broker_restarts() {
    let (mut broker, url) = start(&[]);
    let mut node = Command::new("node");
    node.arg(sources().join("http/events.js")).arg(format!("{url}/topics/orders/records"));
    node.env("NODE_PATH", cache().join("http/node_modules"));
    let node = Running::start("eventsource".into(), node, |line| line);
    let of_kind =
        |events: &[Value], kind: &str| Vec::from_iter(events.iter().filter_map(|event| event.get(kind).cloned()));
    let wait_for = |kind: &str, count: usize| {
        node.wait_for(kind, |events| Some(of_kind(events, kind)).filter(|found| found.len() >= count))
    };
    wait_for("cursor", 1);
    node.send("binary 1");
    wait_for("received", 1);
    assert!(broker.terminate().success());
    broker.restart();
    node.send("structured 2");
    wait_for("received", 2);
    broker.kill();
    broker.restart();
    node.send("binary 3");
    let event = |number: i32| json!({"id": number.to_string(), "type": "order.placed", "source": "/shop", "data": {"number": number, "name": "Zoë"}});
    assert_eq!(wait_for("received", 3), [event(1), event(2), event(3)]);
    assert_eq!(wait_for("status", 3), [200; 3]);
}

#[test]
#[ignore = "run by tests/run"]
fn schemathesis_finds_no_difference_from_the_openapi_file() {
    let registry = format!("registry.listen=127.0.0.1:{}", free_port());
    let (broker, url) = start(&[&registry, "http.wait_ms=10", "storage.engine=memory"]);
    // CI sets it, so that a random search fails no unrelated change.
    let seed = std::env::var("PROPTEST_RNG_SEED").unwrap_or_else(|_| std::process::id().to_string());
    let home = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(cache().join("schemathesis/bin/schemathesis"));
    command.arg("--config-file").arg(sources().join("http/schemathesis.toml"));
    command.args(["run", &format!("{url}/openapi.json"), "--url", &url, "--seed", &seed, "--no-color"]);
    let done = command.current_dir(home.path()).env("no_proxy", "*").output().expect("it runs");
    let printed = [done.stdout, done.stderr].concat();
    println!("PROPTEST_RNG_SEED={seed}\n{}", String::from_utf8_lossy(&printed));
    assert!(done.status.success());
    assert!(!client::values(&broker.bootstrap(), "orders").is_empty(), "its requests reach the topic");
    assert!(!broker.log().contains("panic"));
}
