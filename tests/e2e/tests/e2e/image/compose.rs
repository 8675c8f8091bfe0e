//! Compose files in the forms that people write for the images of Apache, Bitnami, Confluent and wurstmeister. `{port}` is the
//! port on the host.

use super::{image, succeed, try_run, wait, write_and_read};
use chronik_e2e::broker::free_port;
use chronik_e2e::client::chronik;

/// The service `kafka` of a compose file.
#[derive(Clone, Copy, Default)]
struct Service {
    /// Lists of `NAME=value`, separated by spaces.
    variables: &'static [&'static str],
    /// The port in the container, if it is not `{port}`.
    port: Option<u16>,
    check: &'static str,
    /// Further lines of the service.
    more: &'static str,
    /// The command of a second service with the same image, which waits for the health check.
    init: &'static str,
    /// Topics that must exist.
    topics: &'static [&'static str],
}

/// The forms of the `environment` key alternate.
fn file(image: &str, service: Service, port: u16) -> String {
    let Service { variables, check, more, init, .. } = service;
    let variable = |pair: &str| match pair.split_once('=').filter(|_| port.is_multiple_of(2)) {
        Some((name, value)) => format!("      {name}: '{value}'\n"),
        None => format!("      - {pair}\n"),
    };
    let variables: String = variables.iter().flat_map(|list| list.split_whitespace()).map(variable).collect();
    let inner = service.port.unwrap_or(port);
    let mut text = format!(
        "services:\n  kafka:\n    image: {image}\n    ports: ['{port}:{inner}']\n    environment:\n{variables}"
    );
    text += &format!("    healthcheck:\n      test: {check}\n      interval: 5s\n");
    text.extend(more.lines().map(|line| format!("    {line}\n")));
    if !init.is_empty() {
        text += &format!("  init:\n    image: {image}\n    depends_on: {{kafka: {{condition: service_healthy}}}}\n");
        text += &format!("    entrypoint: [/bin/sh, -c]\n    command: ['{init}']\n");
    }
    (text + "volumes:\n  data:\n").replace("{port}", &port.to_string())
}

fn works(name: &str, service: Service) {
    let Some(image) = image() else { return };
    let (port, home) = (free_port(), tempfile::tempdir().expect("a directory"));
    let path = home.path().join("compose.yaml").display().to_string();
    std::fs::write(&path, file(&image, service, port)).expect("written");
    let container = format!("{name}_kafka_1");
    std::thread::scope(|scope| {
        let up =
            scope.spawn(|| succeed(&["docker-compose", "--project-name", name, "--file", &path, "up", "--detach"]));
        // Without systemd, podman runs health checks only when it is asked to.
        wait(|| {
            let is_up = up.is_finished();
            if (is_up || !service.init.is_empty()) && try_run(&["podman", "healthcheck", "run", &container]).ok {
                return Ok(());
            }
            std::thread::sleep(std::time::Duration::from_millis(200));
            let log = is_up.then(|| try_run(&["podman", "logs", &container]).stderr);
            Err(format!("{name} is not healthy: {log:?}"))
        });
    });
    if !service.init.is_empty() {
        let init = format!("{name}_init_1");
        assert_eq!(succeed(&["podman", "wait", &init]), "0", "{:?}", try_run(&["podman", "logs", &init]));
    }
    write_and_read(port);
    for topic in service.topics {
        chronik(&format!("localhost:{port}"), &["topic", "describe", topic], "");
    }
    succeed(&["podman", "kill", &container]);
}

macro_rules! files {
    ($($name:ident { $($field:ident: $value:expr),* $(,)? })*) => {$(
        #[test]
        #[ignore = "run by tests/run"]
        fn $name() {
            works(stringify!($name), Service { $($field: $value,)* ..Service::default() });
        }
    )*};
}

const KRAFT: &str = "KAFKA_NODE_ID=1 KAFKA_PROCESS_ROLES=broker,controller KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER \
    KAFKA_CONTROLLER_QUORUM_VOTERS=1@kafka:9093 KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1 KAFKA_TRANSACTION_STATE_LOG_MIN_ISR=1";
const ONE_LISTENER: &str =
    "KAFKA_LISTENERS=PLAINTEXT://:{port},CONTROLLER://:9093 KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:{port}";
const INSIDE_AND_OUTSIDE: &str = "KAFKA_LISTENERS=INSIDE://:9092,OUTSIDE://:{port},CONTROLLER://:9093 \
    KAFKA_ADVERTISED_LISTENERS=INSIDE://kafka:9092,OUTSIDE://localhost:{port} KAFKA_INTER_BROKER_LISTENER_NAME=INSIDE \
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT";
const ZOOKEEPER: &str =
    "KAFKA_BROKER_ID=1 KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181 KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1";
/// Confluent's examples have no `KAFKA_LISTENERS`.
const ONLY_ADVERTISED: &str = "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:9092,PLAINTEXT_HOST://localhost:{port} \
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT";
const BITNAMI_KRAFT: &str = "KAFKA_CFG_NODE_ID=0 KAFKA_CFG_PROCESS_ROLES=controller,broker KAFKA_ENABLE_KRAFT=yes \
    KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@kafka:9093 KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER ALLOW_PLAINTEXT_LISTENER=yes";
const BITNAMI_EXTERNAL: &str = "KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093,EXTERNAL://:{port} \
    KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://kafka:9092,EXTERNAL://localhost:{port} \
    KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,EXTERNAL:PLAINTEXT,PLAINTEXT:PLAINTEXT";

files! {
    apache_one_listener {
        variables: &[KRAFT, ONE_LISTENER],
        check: "/opt/kafka/bin/kafka-topics.sh --bootstrap-server localhost:{port} --list || exit 1",
    }
    apache_two_listeners {
        variables: &[KRAFT, INSIDE_AND_OUTSIDE, "KAFKA_NUM_PARTITIONS=1 KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=0"],
        check: "[CMD, /opt/kafka/bin/kafka-broker-api-versions.sh, --bootstrap-server, 'kafka:9092']",
    }
    apache_other_port_inside {
        variables: &[KRAFT, "KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093",
            "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://127.0.0.1:{port}"],
        port: Some(9092),
        check: "nc -z localhost 9092",
    }
    apache_with_a_volume {
        variables: &[KRAFT, INSIDE_AND_OUTSIDE, "KAFKA_LOG_DIRS=/var/kafka/logs CLUSTER_ID=4L6g3nShT-eMCtK--X86sw"],
        check: "/opt/kafka/bin/kafka-cluster.sh cluster-id --bootstrap-server kafka:9092 && test -d /var/kafka/logs/chronik/logs",
        more: "volumes: ['data:/var/kafka']",
    }
    apache_with_a_service_that_creates_topics {
        variables: &[KRAFT, INSIDE_AND_OUTSIDE, "KAFKA_AUTO_CREATE_TOPICS_ENABLE=false"],
        check: "[CMD-SHELL, '/opt/kafka/bin/kafka-topics.sh --bootstrap-server=localhost:9092 --list > /dev/null 2>&1']",
        init: "/opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:9092 --create --if-not-exists --topic orders \
            --partitions 3 --replication-factor 1 --config retention.ms=60000",
        topics: &["orders"],
    }
    bitnami_one_listener {
        variables: &[BITNAMI_KRAFT, "KAFKA_CFG_LISTENERS=PLAINTEXT://:{port},CONTROLLER://:9093",
            "KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://127.0.0.1:{port} KAFKA_KRAFT_CLUSTER_ID=abcdefghijklmnopqrstuv"],
        check: "kafka-topics.sh --list --bootstrap-server localhost:{port}",
    }
    bitnami_external_listener {
        variables: &[BITNAMI_KRAFT, BITNAMI_EXTERNAL, "KAFKA_CFG_AUTO_CREATE_TOPICS_ENABLE=true"],
        check: "[CMD, /opt/bitnami/kafka/bin/kafka-broker-api-versions.sh, '--bootstrap-server=localhost:9092']",
    }
    bitnami_with_a_volume {
        variables: &[BITNAMI_KRAFT, BITNAMI_EXTERNAL],
        check: "kafka-topics.sh --bootstrap-server kafka:9092 --describe && test -d /bitnami/kafka/data/chronik/logs",
        more: "volumes: ['data:/bitnami']",
    }
    bitnami_with_its_entry_script {
        variables: &[BITNAMI_KRAFT, BITNAMI_EXTERNAL],
        check: "kafka-topics.sh --bootstrap-server :9092 --list",
        more: "command: [/opt/bitnami/scripts/kafka/entrypoint.sh, /opt/bitnami/scripts/kafka/run.sh]",
    }
    bitnami_with_zookeeper {
        variables: &["KAFKA_CFG_ZOOKEEPER_CONNECT=zookeeper:2181 ALLOW_PLAINTEXT_LISTENER=yes",
            "KAFKA_CFG_LISTENERS=CLIENT://:9092,EXTERNAL://:{port} KAFKA_INTER_BROKER_LISTENER_NAME=CLIENT",
            "KAFKA_CFG_ADVERTISED_LISTENERS=CLIENT://kafka:9092,EXTERNAL://localhost:{port}"],
        check: "kafka-topics.sh --create --topic health --if-not-exists --bootstrap-server kafka:9092",
        topics: &["health"],
    }
    bitnami_with_large_records_as_another_user {
        variables: &[BITNAMI_KRAFT, BITNAMI_EXTERNAL, "KAFKA_CFG_MESSAGE_MAX_BYTES=2000000000 KAFKA_CFG_LOG_RETENTION_HOURS=-1"],
        check: "[CMD, bash, -c, 'echo > /dev/tcp/localhost/9092']",
        more: "user: '1001'",
    }
    confluent_with_zookeeper {
        variables: &[ZOOKEEPER, ONLY_ADVERTISED, "KAFKA_JMX_PORT=9101 KAFKA_CONFLUENT_LICENSE_TOPIC_REPLICATION_FACTOR=1"],
        check: "[CMD, kafka-topics, --bootstrap-server, 'localhost:9092', --list]",
    }
    confluent_one_listener {
        variables: &[ZOOKEEPER, "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:{port}"],
        check: "[CMD, nc, -vz, localhost, '{port}']",
    }
    confluent_listeners_on_host_names {
        variables: &[KRAFT, ONLY_ADVERTISED, "KAFKA_LOG_DIRS=/tmp/kraft-combined-logs",
            "KAFKA_LISTENERS=PLAINTEXT://kafka:9092,CONTROLLER://kafka:9093,PLAINTEXT_HOST://0.0.0.0:{port}"],
        check: "kafka-broker-api-versions --bootstrap-server kafka:9092",
        more: "hostname: kafka",
    }
    confluent_with_a_volume_and_a_command {
        variables: &[KRAFT, INSIDE_AND_OUTSIDE],
        check: "[CMD, cub, kafka-ready, -b, 'localhost:9092', '1', '20']",
        more: "volumes: ['data:/var/lib/kafka/data']\n\
            command: bash -c 'sed -i s/cub.zk-ready/echo/ /etc/confluent/docker/ensure && /etc/confluent/docker/run'",
    }
    confluent_with_a_service_that_creates_topics {
        variables: &[ZOOKEEPER, ONLY_ADVERTISED],
        check: "nc -z -w 2 kafka 9092 || exit -1",
        init: "cub kafka-ready -b kafka:9092 1 30 && kafka-topics --bootstrap-server PLAINTEXT://kafka:9092 --create --topic a && \
            kafka-topics --bootstrap-server kafka:9092 --alter --topic a --partitions 2 && \
            kafka-topics --bootstrap-server kafka:9092 --list | grep -x a",
        topics: &["a"],
    }
    wurstmeister_host_name {
        variables: &["KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181 KAFKA_ADVERTISED_HOST_NAME=localhost KAFKA_ADVERTISED_PORT={port}"],
        port: Some(9092),
        check: "nc -z localhost 9092",
    }
    wurstmeister_own_port {
        variables: &[ZOOKEEPER, "KAFKA_ADVERTISED_HOST_NAME=127.0.0.1 KAFKA_PORT={port} KAFKA_DELETE_TOPIC_ENABLE=true"],
        check: "kafka-topics.sh --list --bootstrap-server localhost:{port}",
        more: "command: start-kafka.sh",
    }
    wurstmeister_topics {
        variables: &[ZOOKEEPER, INSIDE_AND_OUTSIDE, "KAFKA_CREATE_TOPICS=orders:3:1,customers:1:1:compact"],
        check: "kafka-topics.sh --bootstrap-server kafka:9092 --topic customers --describe | grep compact",
        topics: &["orders", "customers"],
    }
    wurstmeister_topics_with_a_separator {
        variables: &[ZOOKEEPER, ONE_LISTENER, "KAFKA_CREATE_TOPICS=a:1:3;b:2:1:compact,delete KAFKA_CREATE_TOPICS_SEPARATOR=;"],
        check: "kafka-topics.sh --bootstrap-server localhost:{port} --list | grep -q b",
        topics: &["a", "b"],
    }
    wurstmeister_with_a_volume {
        variables: &[ZOOKEEPER, INSIDE_AND_OUTSIDE, "KAFKA_LOG_RETENTION_BYTES=1073741824 KAFKA_HEAP_OPTS=-Xmx256m"],
        check: "[CMD-SHELL, 'nc -z localhost 9092 && test -d /kafka/chronik/logs']",
        more: "volumes: ['data:/kafka']",
    }
}
