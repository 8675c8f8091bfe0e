//! Tests of the translation, with variables as compose files and Testcontainers write them.

use super::*;
use crate::{CleanupPolicy, Engine, Loaded, Millis, Sources};

/// `variables` are `NAME=value`, separated by spaces.
fn sources(variables: &str, mounts: &[&str]) -> Sources {
    let pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
    let variables: Vec<_> = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let (environment, variables) = variables.into_iter().partition(|(name, _)| name.starts_with("CHRONIK_"));
    let container = Container { variables, host_name: "box".into(), mounts: mounts.iter().map(Into::into).collect() };
    Sources { environment, container: Some(container), ..Sources::default() }
}

/// Loads the variables over a file like that of the image.
fn try_load(variables: &str, mounts: &[&str]) -> Result<Loaded, String> {
    crate::load_text("image", "storage.engine = \"memory\"", &sources(variables, mounts)).map_err(|why| why.to_string())
}

fn load(variables: &str) -> Loaded {
    try_load(variables, &["/", "/tmp", "/etc/hosts"]).unwrap_or_else(|why| panic!("{variables}: {why}"))
}

#[test]
fn listeners_are_translated_from_each_form() {
    for (variables, expected) in [
        ("", "0.0.0.0:9092 as localhost:9092"),
        ("KAFKA_PORT=tcp://10.0.0.1:9092", "0.0.0.0:9092 as localhost:9092"),
        ("KAFKA_ADVERTISED_HOST_NAME=kafka KAFKA_ADVERTISED_PORT=19092", "0.0.0.0:9092 as kafka:19092"),
        ("KAFKA_PORT=9095 CHRONIK_KAFKA__ADVERTISE=other:1", "0.0.0.0:9095 as other:1"),
        ("KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093", "0.0.0.0:9092 as localhost:9092"),
        ("KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://:9092", "0.0.0.0:9092 as box:9092"),
        (
            "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:29092,PLAINTEXT_HOST://localhost:9092,",
            "0.0.0.0:29092 as kafka:29092, 0.0.0.0:9092 as localhost:9092",
        ),
        (
            "KAFKA_LISTENERS=in://kafka:1,raft://:2,OUT://[::]:3 KAFKA_CONTROLLER_LISTENER_NAMES=RAFT \
             KAFKA_ADVERTISED_LISTENERS=OUT://[::1]:4,IN://kafka:1 KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=RAFT:SSL,IN:PLAINTEXT",
            "kafka:1 as kafka:1, [::]:3 as [::1]:4",
        ),
    ] {
        let listeners = load(variables).config.listeners().into_iter();
        let shown = listeners.map(|it| format!("{} as {}", it.listen, it.advertise.expect("advertised")));
        assert_eq!(shown.collect::<Vec<_>>().join(", "), expected, "{variables}");
    }
}

#[test]
fn values_keep_their_meaning() {
    let Loaded { config, notes, .. } = load(
        "KAFKA_BROKER_ID=-1 KAFKA_CFG_NODE_ID=0 KAFKA_AUTO_CREATE_TOPICS_ENABLE=FALSE KAFKA_CFG_NUM_PARTITIONS=4 \
         KAFKA_NUM_PARTITIONS=9 KAFKA_LOG_RETENTION_HOURS=1 KAFKA_LOG_RETENTION_MINUTES=5 KAFKA_LOG_ROLL_HOURS=2 \
         KAFKA_LOG_CLEANUP_POLICY=delete,compact KAFKA_GROUP_MIN_SESSION_TIMEOUT_MS=100 KAFKA_GROUP_SHARE_ENABLE=true \
         KAFKA_CREATE_TOPICS=a:3:2,b:1:1:compact KAFKA_MIN_INSYNC_REPLICAS=2 CLUSTER_ID=x KAFKA_BROKER_RACK=",
    );
    let topics = &config.topics;
    assert_eq!((config.node.id, topics.auto_create, topics.default_partitions), (0, false, 4));
    assert_eq!((topics.retention_ms, topics.segment_ms), (Millis::minutes(5), Millis::hours(2)));
    assert_eq!((topics.cleanup_policy, config.groups.min_session_timeout_ms.0), (CleanupPolicy::CompactDelete, 100));
    assert_eq!(topics.create.0.iter().map(ToString::to_string).collect::<Vec<_>>(), ["a:3", "b:1:compact"]);
    let ignored =
        "CLUSTER_ID, KAFKA_BROKER_ID, KAFKA_GROUP_SHARE_ENABLE, KAFKA_MIN_INSYNC_REPLICAS, KAFKA_NUM_PARTITIONS";
    assert_eq!(notes, [format!("these variables have no effect on this broker: {ignored}")]);
    assert_eq!(load("KAFKA_LOG_RETENTION_HOURS=-1").config.topics.retention_ms.0, -1);
    let separated = load("KAFKA_CREATE_TOPICS=a:1:1:compact,delete;b:2:1 KAFKA_CREATE_TOPICS_SEPARATOR=;");
    assert_eq!(separated.config.topics.create.0.len(), 2);
}

#[test]
fn each_listed_name_with_the_same_values_has_a_key() {
    for (name, _) in VARIABLES.iter().filter(|(name, how)| matches!(how, Same) && !name.ends_with('.')) {
        let key = kafka_names::key_and_unit(name).map(|(key, _)| key.to_owned());
        assert!(key.is_some_and(|key| crate::problem::all_keys().contains(&key)), "{name}");
    }
}

#[test]
fn sizes_that_kafka_accepts_are_made_to_fit() {
    let Config { topics, .. } = load("KAFKA_MESSAGE_MAX_BYTES=2147483647").config;
    assert_eq!(topics.max_message_bytes, ByteSize::mib(100));
    assert_eq!(load("KAFKA_LOG_SEGMENT_BYTES=1048576").config.topics.max_message_bytes, ByteSize::mib(1));
    let Config { topics, limits, .. } =
        load("KAFKA_MESSAGE_MAX_BYTES=500000000 KAFKA_SOCKET_REQUEST_MAX_BYTES=600000000").config;
    assert_eq!((topics.max_message_bytes.0, limits.memory_bytes.0), (500_000_000, 600_000_000));
}

#[test]
fn data_is_in_memory_unless_a_volume_is_mounted() {
    assert_eq!(load("KAFKA_LOG_DIRS=/tmp/kraft-combined-logs").config.storage.engine, Engine::Memory);
    for (variables, mount, directory) in [
        ("", "/var/lib/kafka", "/var/lib/kafka/data/chronik"),
        ("", "/bitnami", "/bitnami/kafka/data/chronik"),
        ("KAFKA_LOG_DIRS=/data/logs,/other", "/data", "/data/logs/chronik"),
        ("KAFKA_LOG_DIRS=/tmp/logs", "/var/lib/kafka/data", "/var/lib/kafka/data/chronik"),
    ] {
        let config = try_load(variables, &["/", mount]).expect(mount).config;
        assert_eq!((config.storage.engine, config.node.data_dir), (Engine::Segment, directory.into()));
    }
}

#[test]
fn what_the_image_cannot_do_is_refused_with_the_variable() {
    for (variables, said) in [
        ("KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1,2@b:1", "this image runs one broker"),
        ("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=3 KAFKA_ZOOKEEPER_CONNECT=z:1", "this image runs one broker"),
        ("KAFKA_PROCESS_ROLES=controller", "needs no separate controller"),
        ("KAFKA_ADVERTISED_LISTENERS=SSL://a:1", "listener SSL cannot use SSL"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A:SASL_SSL KAFKA_LISTENERS=A://:1", "listener A cannot use SASL_SSL"),
        ("KAFKA_AUTHORIZER_CLASS_NAME=x", "no TLS, logins or rights"),
        ("KAFKA_LISTENERS=localhost:9092", "NAME://HOST:PORT"),
        ("KAFKA_LISTENERS=CONTROLLER://:9093", "no listener is for clients"),
        ("KAFKA_LISTENERS=A://:1 KAFKA_ADVERTISED_LISTENERS=B://b:1", "listener B is advertised"),
        ("KAFKA_ADVERTISED_LISTENERS=A://0.0.0.0:1", "no client can connect"),
        ("KAFKA_NUM_PARTITIONS=many", "a whole number"),
        ("KAFKA_CREATE_TOPICS=a:x", "neither a number of partitions"),
    ] {
        let why = try_load(variables, &[]).expect_err(variables);
        let name = variables.split('=').next().expect("a name");
        assert!(why.contains(said) && why.contains(name), "{variables}: {why}");
    }
}
