//! Tests of the translation, with variables as compose files and Testcontainers write them.

use super::*;
use crate::{AdminRecords, CleanupPolicy, Engine, Loaded, Sources};

/// `variables` are `NAME=value`, separated by spaces. A `~` stands for a space in a value.
fn sources(variables: &str, mounts: &[&str]) -> Sources {
    let pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
    let variables: Vec<_> = pairs.map(|(name, value)| (name.to_owned(), value.replace('~', " "))).collect();
    let (environment, variables) = variables.into_iter().partition(|(name, _)| name.starts_with("CHRONIK_"));
    let mounts = mounts.iter().map(Into::into).collect();
    let container = Container { variables, host_name: "box".into(), mounts, has_dual_stack: false };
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
        ("KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093", "0.0.0.0:9092 as box:9092"),
        ("KAFKA_CFG_ZOOKEEPER_CONNECT=z:1", "0.0.0.0:9092 as box:9092"),
        ("KAFKA_LISTENERS=PLAINTEXT://:9092 KAFKA_ADVERTISED_HOST_NAME=a", "0.0.0.0:9092 as a:9092"),
        ("KAFKA_LISTENERS=a://:1,B://0.0.0.0:2", "0.0.0.0:1 as box:1, 0.0.0.0:2 as localhost:2"),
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
    assert!(!load("KAFKA_DELETE_TOPIC_ENABLE=false").config.topics.allow_delete);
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
fn further_mounted_log_dirs_become_disks() {
    let config = try_load("KAFKA_LOG_DIRS=/a,/unmounted,/b/logs", &["/", "/a", "/b"]).expect("valid").config;
    assert_eq!(config.node.data_dir, Path::new("/a/chronik"));
    assert_eq!(config.storage.disks.0, ["/a/chronik", "/b/logs/chronik"].map(Path::new));
    let config = try_load("KAFKA_LOG_DIRS=/a,/unmounted", &["/", "/a"]).expect("valid").config;
    assert!(config.storage.disks.0.is_empty());
}

#[test]
fn log_dirs_do_not_become_disks_against_an_override() {
    let with = |variable: &str| try_load(&format!("KAFKA_LOG_DIRS=/a,/b {variable}"), &["/a", "/b"]).expect(variable);
    for variable in ["CHRONIK_NODE__DATA_DIR=/a", "CHRONIK_NODE__DATA_DIR=/c", "CHRONIK_STORAGE__ENGINE=memory"] {
        let loaded = with(variable);
        assert!(loaded.config.storage.disks.0.is_empty(), "{variable}");
        assert!(loaded.notes.iter().any(|note| note.contains("KAFKA_LOG_DIRS adds no disks")), "{variable}");
    }
    assert_eq!(with("CHRONIK_NODE__DATA_DIR=/a/chronik").config.storage.disks.0.len(), 2);
    let named = with("CHRONIK_NODE__DATA_DIR=/c CHRONIK_STORAGE__DISKS=/d");
    assert_eq!(named.config.storage.disks.0, [Path::new("/d")]);
    let sources = sources("KAFKA_LOG_DIRS=/a,/b CHRONIK_NODE__DATA_DIR=/c", &["/a", "/b"]);
    let of_file = crate::load_text("file", "storage.disks = ['/e']", &sources).expect("valid");
    assert_eq!(of_file.config.storage.disks.0, [Path::new("/e")]);
}

#[test]
fn a_log_dir_that_cannot_be_written_does_not_become_a_disk() {
    let volume = tempfile::tempdir().expect("a directory");
    let mount = volume.path().to_str().expect("text");
    // Not even root can create a directory in a file.
    std::fs::write(volume.path().join("file"), "").expect("written");
    let variable = format!("KAFKA_LOG_DIRS={mount}/a,{mount}/file,{mount}/b");
    let loaded = try_load(&variable, &[mount]).expect("valid");
    assert_eq!(loaded.config.storage.disks.0, ["a/chronik", "b/chronik"].map(|disk| volume.path().join(disk)));
    assert!(loaded.notes.iter().any(|note| note.contains("/file is not used as a disk")), "{:?}", loaded.notes);

    // What exists may have replicas. Nobody can create files in this.
    std::fs::create_dir(volume.path().join("b")).expect("created");
    std::fs::write(volume.path().join("b/chronik"), "").expect("written");
    assert_eq!(try_load(&variable, &[mount]).expect("valid").config.storage.disks.0, loaded.config.storage.disks.0);
}

#[test]
fn what_the_image_cannot_do_is_refused_with_the_variable() {
    for (variables, said) in [
        ("KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1,2@b:1", "this image runs one broker"),
        ("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=3 KAFKA_ZOOKEEPER_CONNECT=z:1", "this image runs one broker"),
        ("KAFKA_DEFAULT_REPLICATION_FACTOR=2 KAFKA_ZOOKEEPER_CONNECT=z:1", "this image runs one broker"),
        ("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=3 KAFKA_PROCESS_ROLES=broker", "this image runs one broker"),
        ("KAFKA_BROKER_ID=2 KAFKA_ZOOKEEPER_CONNECT=zoo1:1 KAFKA_ADVERTISED_LISTENERS=A://kafka2:1", "name kafka2"),
        ("KAFKA_NODE_ID=103 KAFKA_PROCESS_ROLES=broker KAFKA_ADVERTISED_HOST_NAME=b-3.test", "one of several"),
        ("KAFKA_INITIAL_CONTROLLERS=1@a:1:x,2@b:1:y", "this image runs one broker"),
        ("KAFKA_PROCESS_ROLES=controller", "needs no separate controller"),
        ("KAFKA_ADVERTISED_LISTENERS=SSL://a:1", "listener SSL cannot use SSL"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A:SASL_SSL KAFKA_LISTENERS=A://:1", "listener A cannot use SASL_SSL"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:SSL", "has no TLS"),
        ("KAFKA_AUTHORIZER_CLASS_NAME=x", "only the authorizer for Kafka's ACLs"),
        ("KAFKA_AUTHORIZER_CLASS_NAME=a.StandardAuthorizer", "Set KAFKA_SUPER_USERS"),
        ("KAFKA_CREATE_TOPICS=a:1:1~--config~x", "NAME=VALUE"),
        ("KAFKA_CREATE_TOPICS=a:1:1~--force", "--force is no option"),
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

#[test]
fn a_single_broker_is_not_taken_for_one_of_several() {
    for variables in [
        "KAFKA_PROCESS_ROLES=broker KAFKA_NODE_ID=2 KAFKA_ADVERTISED_LISTENERS=A://kafka:9092,B://10.0.0.2:2",
        "KAFKA_ZOOKEEPER_CONNECT=z:1 KAFKA_BROKER_ID=1 KAFKA_ADVERTISED_LISTENERS=A://kafka1:1",
        "KAFKA_ZOOKEEPER_CONNECT=zoo2:1 KAFKA_BROKER_ID=2 KAFKA_ADVERTISED_LISTENERS=A://kafka2:1",
        "KAFKA_PROCESS_ROLES=broker,controller KAFKA_NODE_ID=2 KAFKA_ADVERTISED_HOST_NAME=kafka2 KAFKA_DEFAULT_REPLICATION_FACTOR=3",
    ] {
        load(variables);
    }
}

#[test]
fn all_addresses_include_ipv6_if_the_container_has_it() {
    let mut sources = sources("KAFKA_LISTENERS=A://:1,B://0.0.0.0:2,C://127.0.0.1:3", &[]);
    sources.container.as_mut().expect("it was set").has_dual_stack = true;
    let listeners = crate::load(&sources).expect("valid").config.listeners();
    assert_eq!(
        listeners.iter().map(|it| it.listen.to_string()).collect::<Vec<_>>(),
        ["[::]:1", "[::]:2", "127.0.0.1:3"]
    );
}

#[test]
fn a_negative_idle_time_means_no_limit() {
    assert_eq!(load("KAFKA_CONNECTIONS_MAX_IDLE_MS=-1").config.limits.connection_idle_ms, IDLE_WITHOUT_LIMIT);
    assert_eq!(load("KAFKA_CONNECTIONS_MAX_IDLE_MS=5000").config.limits.connection_idle_ms, Millis(5_000));
}

#[test]
fn topics_are_read_in_each_form() {
    for (value, expected) in [
        (
            "a:1:1:delete~--config=retention.ms=6~--config~segment.ms=7,b:2:1",
            "a:1:delete retention.ms=6 segment.ms=7; b:2",
        ),
        ("a:1:1~--if-not-exists~--config=cleanup.policy=compact,delete,b", "a:1 cleanup.policy=compact,delete; b"),
        ("a:1:1:compact,delete,b:1:1,delete", "a:1:compact,delete; b:1; delete"),
        ("\"a:1:1:,~b:~2:~1~:~compact,\n~c:3:1,\"", "a:1; b:2:compact; c:3"),
        ("a:1:1~b:2:1,a:3:1~--config=x=y", "a:1; b:2"),
    ] {
        let Loaded { config, additions, .. } = load(&format!("KAFKA_CREATE_TOPICS={value}"));
        let shown = config.topics.create.0.iter().map(|topic| {
            let configs = additions.topic_configs[&topic.name].iter();
            configs.fold(topic.to_string(), |text, (name, value)| format!("{text} {name}={value}"))
        });
        assert_eq!(shown.collect::<Vec<_>>().join("; "), expected, "{value}");
    }
}

const SASL: &str = "KAFKA_LISTENERS=IN://:1,SASL_OUT://:2 KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=SASL_OUT:SASL_PLAINTEXT";

#[test]
fn users_are_read_from_each_source() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let text = "KafkaServer { x.PlainLoginModule required username=\"b\" password=\"c\"\n user_a=\"1\"; };\n\
                Client { x.PlainLoginModule required user_z=\"2\"; };";
    std::fs::write(file.path(), text).expect("written");
    let options = format!("KAFKA_OPTS=-Xmx1g~-Djava.security.auth.login.config={}", file.path().display());
    let all = "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512";
    for (variables, mechanisms, users) in [
        (&*options, all, "a=1"),
        (
            "KAFKA_CLIENT_USERS=a,b KAFKA_CLIENT_PASSWORDS=1;2 KAFKA_INTER_BROKER_USER=c KAFKA_INTER_BROKER_PASSWORD=3",
            all,
            "a=1 b=2 c=3",
        ),
        (
            "KAFKA_ADD_SCRAM=SCRAM-SHA-256=[name=a,password=1=]\nSCRAM-SHA-512=[name=\"b\",password=\"2\"]",
            all,
            "a=1= b=2",
        ),
        ("KAFKA_SASL_JAAS_CONFIG=x.PlainLoginModule~required~user_a=\\\"1\\\";", all, "a=1"),
        (
            "KAFKA_SASL_ENABLED_MECHANISMS=plain \
             KAFKA_LISTENER_NAME_SASL__OUT_PLAIN_SASL_JAAS_CONFIG=x.PlainLoginModule~required~\\\n~user_a=\"1~1\"~user_b_c=\"2\";",
            "PLAIN",
            "a=1 1 b_c=2",
        ),
        (
            "KAFKA_LISTENER_NAME_SASL_OUT_SASL_ENABLED_MECHANISMS=SCRAM-SHA-512 \
             KAFKA_LISTENER_NAME_SASL_OUT_SCRAM-SHA-512_SASL_JAAS_CONFIG=x.ScramLoginModule~required~username=a~password=1;",
            "SCRAM-SHA-512",
            "a=1",
        ),
    ] {
        let Loaded { config, additions, notes, .. } = load(&format!("{SASL} {variables}"));
        let offered: Vec<_> = config.listeners().iter().map(|it| it.sasl.mechanisms.to_string()).collect();
        let named: Vec<_> = additions.users.iter().map(|(name, password)| format!("{name}={}", password.0)).collect();
        assert_eq!((offered, named.join(" ")), (vec![String::new(), mechanisms.into()], users.into()), "{variables}");
        assert!(additions.is_secured && notes.is_empty(), "{variables}: {notes:?}");
    }
    let Loaded { additions, notes, .. } =
        load("KAFKA_CLIENT_USERS=a KAFKA_OPTS=-Djava.security.auth.login.config=/missing");
    assert!(!additions.is_secured && notes[0].ends_with("KAFKA_CLIENT_USERS, KAFKA_OPTS"), "without SASL: {notes:?}");
    assert!(load("KAFKA_LISTENERS=SASL_PLAINTEXT://:1").notes[0].contains("no user for SASL"));
}

#[test]
fn mistakes_with_users_are_refused_without_their_passwords() {
    for (variables, said) in [
        ("KAFKA_SASL_ENABLED_MECHANISMS=PLAIN,GSSAPI", "only PLAIN, SCRAM-SHA-256"),
        ("KAFKA_CLIENT_USERS=a,b KAFKA_CLIENT_PASSWORDS=hunter2", "there are 1 passwords"),
        ("KAFKA_CLIENT_USERS=a,a KAFKA_CLIENT_PASSWORDS=hunter2,hunter3", "a second password"),
        ("KAFKA_ADD_SCRAM=SCRAM-SHA-256=[name=a,saltedpassword=hunter2]", "needs a name and a password"),
        ("KAFKA_OPTS=-Dpassword=hunter2~-Djava.security.auth.login.config=/missing", "/missing, which cannot be read"),
        ("KAFKA_LISTENER_NAME_SASL_OUT_PLAIN_SASL_SERVER_CALLBACK_HANDLER_CLASS=x", "no Java classes"),
    ] {
        let why = try_load(&format!("{SASL} {variables}"), &[]).expect_err(variables);
        assert!(why.matches(said).count() == 1 && !why.contains("hunter"), "{variables}: {why}");
    }
}

#[test]
fn security_turns_on_the_authorizer_and_hides_the_records_on_the_page() {
    let class = "KAFKA_AUTHORIZER_CLASS_NAME=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    for (variables, super_users, allows) in
        [("KAFKA_SUPER_USERS=User:a;User:ANONYMOUS", 2, false), ("KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND=true", 1, true)]
    {
        let Loaded { config: Config { authorization: it, .. }, additions, .. } = load(&format!("{class} {variables}"));
        assert_eq!((it.super_users.0.len(), it.allow_everyone_if_no_acl_found), (super_users, allows));
        assert!(it.enabled && additions.is_secured);
    }
    for (variables, records) in [("KAFKA_SUPER_USERS=wrong", AdminRecords::All), (SASL, AdminRecords::Local)] {
        let loaded = crate::load_text("image", "admin.records = \"all\"", &sources(variables, &[])).expect(variables);
        assert_eq!(loaded.config.admin.records, records);
    }
}
