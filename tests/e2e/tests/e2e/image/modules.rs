//! The modules of Testcontainers, and Quarkus. Those for Java, Python and Node run themselves. For the others, the test does what
//! they do: it starts a container that waits for a script, and writes that script.

use super::{Container, READY, image, succeed, try_run, write_and_read};
use chronik_e2e::broker::free_port;
use chronik_e2e::client::{cache, java_with, sources};

/// Runs a program that starts the image in these ways. Its times are printed, not asserted.
fn program_works(program: &[String], ways: &[&str]) {
    let Some(image) = image() else { return };
    let words: Vec<&str> = program.iter().chain([&image]).map(String::as_str).collect();
    // The module runs its script as soon as the file exists, which may be before podman has finished the copy. No program of
    // chronik has started then, so only this failure gets a second attempt.
    let too_early = ["testcontainers_start.sh: Permission denied", "Text file busy"];
    let mut ran = try_run(&words);
    if !ran.ok && too_early.iter().any(|message| ran.stderr.contains(message)) {
        ran = try_run(&words);
    }
    assert!(ran.ok, "{words:?}\n{}\n{}", ran.stdout, ran.stderr);
    let output = ran.stdout.trim();
    println!("{output}");
    let results: Vec<&str> = output.lines().filter_map(|line| Some(line.rsplit_once(' ')?.0)).collect();
    assert_eq!(results, ways.iter().map(|way| format!("{way} hello")).collect::<Vec<_>>());
}

#[test]
#[ignore = "run by tests/run"]
fn testcontainers_for_java() {
    if image().is_some() {
        program_works(
            &java_with("containers", "chronik.e2e.containers.Start"),
            &["older", "older-kraft", "confluent", "apache"],
        );
    }
}

#[test]
#[ignore = "run by tests/run"]
fn testcontainers_for_python() {
    let program = [cache().join("python/bin/python"), sources().join("python/containers.py")];
    program_works(&program.map(|path| path.display().to_string()), &["zookeeper", "kraft"]);
}

#[test]
#[ignore = "run by tests/run"]
fn testcontainers_for_node() {
    let modules = format!("NODE_PATH={}", cache().join("node/node_modules").display());
    let script = sources().join("node/containers.js").display().to_string();
    program_works(&["env".into(), modules, "node".into(), script], &["first", "second"]);
}

/// What a module does. `{port}` in the script is the port on the host.
struct Module {
    /// `NAME=value`, separated by spaces.
    variables: &'static str,
    port: u16,
    path: &'static str,
    /// Runs the script, which is `$0`.
    start: &'static str,
    /// With `\n` for line breaks.
    script: &'static str,
    ready: &'static str,
}

const KRAFT: &str = "KAFKA_PROCESS_ROLES=broker,controller KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER KAFKA_BROKER_ID=1 \
    KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:9094 KAFKA_INTER_BROKER_LISTENER_NAME=BROKER CLUSTER_ID=4L6g3nShT-eMCtK--X86sw \
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT \
    KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1 KAFKA_LOG_FLUSH_INTERVAL_MESSAGES=9223372036854775807";

fn module_works(Module { variables, port, path, start, script, ready }: Module) {
    let Some(image) = image() else { return };
    let host_port = free_port();
    let (published, waiting) =
        (format!("{host_port}:{port}"), format!("while [ ! -f $0 ]; do sleep 0.1; done; {start}"));
    let common = if variables.is_empty() { "" } else { KRAFT };
    let mut words: Vec<&str> =
        [variables, common].iter().flat_map(|it| it.split_whitespace()).flat_map(|it| ["-e", it]).collect();
    words.extend(["-p", &published, "--entrypoint", "sh", &image, "-c", &waiting, path]);
    let container = Container::start(&words);
    let script = script.replace("{port}", &host_port.to_string());
    // The script appears at once, as if it had been copied.
    let write = r#"echo -e "$1" >/tmp/draft && chmod 755 /tmp/draft && mv /tmp/draft "$0""#;
    succeed(&["podman", "exec", &container.0, "sh", "-c", write, path, &script]);
    container.wait_for_line(ready);
    write_and_read(host_port);
}

#[test]
#[ignore = "run by tests/run"]
fn the_script_of_testcontainers_for_go() {
    module_works(Module {
        variables: "KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092,CONTROLLER://0.0.0.0:9094",
        port: 9093,
        path: "/usr/sbin/testcontainers_start.sh",
        start: "bash $0",
        script: concat!(
            r"set -e\nsource /etc/confluent/docker/bash-config\n",
            r"export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:{port},BROKER://$(hostname):9092\n",
            r"sed -i /KAFKA_ZOOKEEPER_CONNECT/d /etc/confluent/docker/configure\n",
            r"echo 'kafka-storage format -t $(kafka-storage random-uuid) -c /etc/kafka/kafka.properties' >>/etc/confluent/docker/configure\n",
            r"echo >/etc/confluent/docker/ensure\n/etc/confluent/docker/configure\n/etc/confluent/docker/launch",
        ),
        ready: "Transitioning from RECOVERY to RUNNING",
    });
}

#[test]
#[ignore = "run by tests/run"]
fn the_script_of_testcontainers_for_dotnet() {
    module_works(Module {
        variables: "KAFKA_LISTENERS=PLAINTEXT://:9092,BROKER://:9093,CONTROLLER://:9094",
        port: 9092,
        path: "/testcontainers.sh",
        start: "$0",
        script: concat!(
            r"#!/bin/bash\nexport KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://127.0.0.1:{port},BROKER://$(hostname -i):9093,\n",
            "exec /etc/kafka/docker/run",
        ),
        ready: "Transitioning from RECOVERY to RUNNING",
    });
}

#[test]
#[ignore = "run by tests/run"]
fn the_script_of_testcontainers_for_rust() {
    module_works(Module {
        variables: "KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9092,BROKER://0.0.0.0:9093,CONTROLLER://0.0.0.0:9094",
        port: 9092,
        path: "/opt/kafka/testcontainers_start.sh",
        start: "chmod 755 $0 && $0",
        script: concat!(
            r"#!/usr/bin/env bash\nexport KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://127.0.0.1:{port},BROKER://localhost:9093\n",
            "/etc/kafka/docker/run",
        ),
        ready: READY,
    });
}

#[test]
#[ignore = "run by tests/run"]
fn the_scripts_of_quarkus() {
    let on_a_shared_network = concat!(
        r"#!/bin/bash\n/work/kafka -Dkafka.advertised.listeners=BROKER://kafka:9093,PLAINTEXT://localhost:{port}",
        " -Dkafka.listeners=BROKER://:9093,PLAINTEXT://:9092,CONTROLLER://:9094 -Dkafka.interbroker.listener.name=BROKER",
        " -Dkafka.controller.listener.names=CONTROLLER -Dkafka.early.start.listeners=BROKER,CONTROLLER,PLAINTEXT",
    );
    for script in
        [r"#!/bin/bash\n/work/kafka -Dkafka.advertised.listeners=PLAINTEXT://localhost:{port}", on_a_shared_network]
    {
        module_works(Module {
            variables: "",
            port: 9092,
            path: "/work/run.sh",
            start: "$0",
            script,
            ready: "Kafka broker started",
        });
    }
}
