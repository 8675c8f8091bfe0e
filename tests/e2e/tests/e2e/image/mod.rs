//! Tests of the image `dev` with podman. They run in `tests/e2e/with-image`.

mod compose;
mod modules;

use chronik_e2e::broker::free_port;
use chronik_e2e::client::{Output, chronik, is_missing, run, values};
use chronik_e2e::http::request;
use chronik_kit::wait::Wait;
use serde_json::json;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
/// A part of the line that the image prints when it is ready.
const READY: &str = "Kafka Server started";

/// The name of the image; `None` if this machine cannot run it.
fn image() -> Option<String> {
    let image = || std::env::var("CHRONIK_IMAGE").expect("run this test with tests/e2e/with-image");
    (!is_missing("containers")).then(image)
}

fn try_run(words: &[&str]) -> Output {
    run(&words.iter().map(ToString::to_string).collect::<Vec<_>>(), b"")
}

/// Runs a program that must succeed, and returns its output.
fn succeed(words: &[&str]) -> String {
    let output = try_run(words);
    assert!(output.ok, "{words:?}\n{}\n{}", output.stdout, output.stderr);
    output.stdout.trim().to_owned()
}

/// Repeats a check until it succeeds. Its error is shown if it never does.
fn wait(check: impl FnMut() -> Result<(), String>) {
    Wait::at_most(TIMEOUT).pause_ms(50).until("success", check);
}

/// A running container, which is removed when it is dropped.
struct Container(String);

impl Container {
    /// `words` are those of `podman run`.
    fn start(words: &[&str]) -> Self {
        Self(succeed(&[&["podman", "run", "--detach"], words].concat()))
    }

    fn wait_for_line(&self, part: &str) {
        wait(|| {
            let Output { stdout, stderr, .. } = try_run(&["podman", "logs", &self.0]);
            if stdout.contains(part) { Ok(()) } else { Err(format!("{part:?} is not in:\n{stdout}\n{stderr}")) }
        });
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        try_run(&["podman", "rm", "--force", "--time", "0", &self.0]);
    }
}

/// Writes a record at this port of the host, and reads it.
fn write_and_read(port: u16) {
    let bootstrap = format!("localhost:{port}");
    chronik(&bootstrap, &["topic", "create", "trial"], "");
    chronik(&bootstrap, &["produce", "trial"], "hello\n");
    assert_eq!(values(&bootstrap, "trial"), "hello\n");
}

/// Starts the image with its port published, and waits until it is ready.
fn start_at(image: &str, port: u16, options: &[&str]) -> Container {
    let (published, advertised) = (format!("{port}:9092"), format!("KAFKA_ADVERTISED_PORT={port}"));
    let container = Container::start(&[options, &["-p", &published, "-e", &advertised, image]].concat());
    container.wait_for_line(READY);
    container
}

#[test]
#[ignore = "run by tests/run"]
fn data_stays_only_in_a_volume() {
    let Some(image) = image() else { return };
    for (options, kept) in [(&["-v", "kept:/var/lib/kafka/data"][..], "trial\n"), (&[], "")] {
        let port = free_port();
        let container = start_at(&image, port, options);
        write_and_read(port);
        succeed(&["podman", "stop", &container.0]);
        assert_eq!(succeed(&["podman", "wait", &container.0]), "0", "the broker gets the signal");
        drop(container);
        let again = start_at(&image, port, options);
        let listed =
            succeed(&["podman", "exec", &again.0, "kafka-topics.sh", "--bootstrap-server=localhost:9092", "--list"]);
        assert_eq!(listed, kept.trim());
    }
}

#[test]
#[ignore = "run by tests/run"]
fn faults_and_copies_are_reached_from_the_host() {
    let Some(image) = image() else { return };
    let (port, for_copy) = (free_port(), free_port());
    let (published, ports) = (format!("{for_copy}:{for_copy}"), format!("CHRONIK_COPY_PORTS={for_copy}-{for_copy}"));
    let container = start_at(&image, port, &["-p", &published, "-e", &ports]);
    let original = format!("localhost:{port}");
    request(&original, "POST /faults", &json!({"api": "Produce", "error": "NOT_ENOUGH_REPLICAS"}));
    write_and_read(port);
    assert_eq!(request(&original, "GET /faults", &json!({}))[0]["hits"], 1);
    let copy = request(&original, "POST /copies", &json!({}));
    assert_eq!(copy["bootstrap"], format!("localhost:{for_copy}"));
    assert_eq!(values(&format!("localhost:{for_copy}"), "trial"), "hello\n");

    // Health checks fail while the broker does not answer, and what the tools cannot do is an error.
    request(&original, "POST /faults", &json!({"lose": "request", "for_ms": 600_000}));
    succeed(&["podman", "exec", &container.0, "sh", "-c", "echo default.api.timeout.ms=1000 >/tmp/short"]);
    for check in [
        "kafka-topics --list --bootstrap-server localhost:9092 --command-config /tmp/short",
        "kafka-broker-api-versions --bootstrap-server localhost:9092",
        "kafka-cluster cluster-id --bootstrap-server localhost:9092 --config /tmp/short",
        "cub kafka-ready -b localhost:9092 1 1",
        "nc -z localhost 1",
        "kafka-console-consumer --topic trial",
    ] {
        assert!(!try_run(&["podman", "exec", &container.0, "sh", "-c", check]).ok, "{check}");
    }
}

#[test]
#[ignore = "run by tests/run"]
fn what_it_cannot_do_ends_the_container_with_the_reason() {
    let Some(image) = image() else { return };
    for (variable, said) in [
        ("KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:9093,2@b:9093,3@c:9093", "runs one broker"),
        ("KAFKA_ADVERTISED_LISTENERS=SSL://localhost:9093", "no TLS"),
    ] {
        let output = try_run(&["podman", "run", "--rm", "-e", variable, &image]);
        assert!(!output.ok && output.stderr.contains(said), "{variable}: {}", output.stderr);
    }
}
