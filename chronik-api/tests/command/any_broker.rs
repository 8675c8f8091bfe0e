//! An empty broker for tests of commands that must also work with Apache Kafka.
//!
//! It is chronik, or Kafka if `CHRONIK_TEST_KAFKA` is set. Kafka takes long to start, so the tests of a process use one in turn.
//! Each begins with the deletion of all groups and topics.

use crate::broker::{self, Client, Running, until};
use crate::executable::run;
use crate::group_test::at_once;
use crate::producer::coordinator;
use chronik_proto_kafka::ErrorCode;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use tokio::sync::Mutex;

pub use crate::broker::is_kafka;

/// The script stops Kafka when its standard input closes, which is at the end of this process.
static KAFKA: LazyLock<Mutex<(SocketAddr, Child)>> = LazyLock::new(|| {
    let port = chronik_kit::ports::free_block().expect("free ports").start.to_string();
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/bench/kafka"));
    script.args(["--port", &port, "--heap", "384m", "--set", "auto.create.topics.enable=true"]);
    for topic in ["offsets.topic", "transaction.state.log", "share.coordinator.state.topic"] {
        script.args(["--set", &format!("{topic}.num.partitions=1")]);
    }
    script.env("JAVA_TOOL_OPTIONS", "-XX:TieredStopAtLevel=1").stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut script = script.spawn().expect("the script starts");
    let mut lines = BufReader::new(script.stdout.take().expect("piped")).lines().map_while(Result::ok);
    let address = lines.find_map(|line| line.strip_prefix("kafka ")?.parse().ok()).expect("Kafka starts");
    std::thread::spawn(move || lines.for_each(drop));
    Mutex::new((address, script))
});

pub async fn start() -> Running {
    if !is_kafka() {
        return broker::start(at_once).await;
    }
    let kafka = KAFKA.lock().await;
    let command = |line: String| run(Path::new("."), &[], &format!("{line} --timeout 60 --bootstrap {}", kafka.0));
    for kind in ["group", "topic"] {
        // A group can be deleted when the sessions of its members have ended.
        until(&format!("Kafka has no {kind}"), async || {
            let listed = command(format!("{kind} list --json")).ok().out;
            let listed: Vec<serde_json::Value> = serde_json::from_str(&listed).expect("JSON");
            listed.iter().for_each(|it| drop(command(format!("{kind} delete {}", it[kind].as_str().expect("a name")))));
            listed.is_empty()
        })
        .await;
    }
    let mut client = Client::at(kafka.0).await;
    for key_type in [0, 1] {
        until("Kafka has coordinators", async || coordinator(&mut client, key_type, "a").await == ErrorCode::NONE)
            .await;
    }
    command("transaction list".into()).ok();
    Running::elsewhere(kafka.0, kafka)
}
